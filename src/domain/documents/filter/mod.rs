//! Filters in the language of MongoDB: which documents match, and which conditions an index can serve.
//!
//! ```json
//! { "status": "open", "price": {"$gte": 10, "$lt": 20}, "$or": [ {"tags": "new"}, {"seller.name": {"$regex": "^A"}} ] }
//! ```
//!
//! * **A condition** holds if it is met by one of the values under its path, or, if that value is a list, by one of its
//!   elements ([`path`](super::json::path)). `$size`, `$elemMatch` and `$contains` examine the list itself.
//! * **A missing value counts as null**: `{"a": null}` also matches a document without `a`. `$ne`, `$nin` and `$not` negate
//!   the opposite condition, so they match documents without the field, too.
//! * **Types are not converted**: a number is neither equal to a text, nor less or greater. Numbers are compared exactly, and
//!   objects with their members in order ([`compare`](super::json::compare)).
//! * **Datetimes** are compared by time, in fields that hold them, and wherever the filter says `{"$date": ...}`
//!   ([`datetime`](super::json::datetime)).
//! * **`$text`**, at the top level only, searches the text index of the collection ([`text`](super::text)).
//! * **Regular expressions** run in linear time. Look-around and back-references, which cannot, are refused.

mod condition;
mod covered;
mod dates;
mod ids;
mod index_conditions;
mod operand;
mod parse;
mod positional;
#[cfg(test)]
mod tests;
mod tree;
mod values;

use std::collections::BTreeMap;

use meshstore_api::{Error, Result, limits, model::json::describe_error_in};
use serde_json::value::RawValue;

pub(super) use self::condition::ElementMatcher;
pub use self::values::ValueFilter;
use self::{
    condition::Condition,
    operand::Operand,
    parse::{Parser, Subject},
};
use super::{
    json::path::{Document, Path},
    text::TextQuery,
};
use crate::{
    json,
    query::value::{Segment, Value},
};

/// A parsed filter.
#[derive(Clone, Debug)]
pub(super) struct Matcher {
    root: Node,
    /// The `$text` query, which is served by the collection's text index.
    text: Option<TextQuery>,
}

/// A field that a filter requires to be equal to a value.
pub(super) struct Equality<'m> {
    pub(super) path: &'m Path,
    pub(super) value: &'m Value<'static>,
    /// The value as it was written, which keeps its type.
    pub(super) json: &'m str,
}

/// A node of a filter's expression tree.
#[derive(Clone, Debug)]
enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    /// A field that meets all of these conditions.
    Field(Path, Vec<Condition>),
    /// Like `Field`, for a [condition tree](tree): the path leads to one value or to none, and no list is expanded.
    Exact(Path, Vec<Condition>),
}

/// Splits a JSON object into its members. Errors: `InvalidArgument` naming `location`.
pub(super) fn members<'a>(location: &str, text: &'a str) -> Result<BTreeMap<String, &'a RawValue>> {
    serde_json::from_str(text).map_err(|error| {
        Error::invalid(location, "", format!("must be a JSON object: {}", describe_error_in(text, &error)))
    })
}

impl Matcher {
    /// Parses a filter from JSON; an empty text matches everything. Errors: `InvalidArgument` naming the location.
    pub(super) fn parse(text: &str) -> Result<Self> {
        Self::parse_with(Parser::new(Subject::Documents), text)?.with_checked_dots()?.with_ids_as_text()
    }

    /// Parses the filter of an index, a check or a migration. Its meaning must never change, so ids are not converted
    /// to strings.
    pub(super) fn parse_stored(text: &str) -> Result<Self> {
        Self::parse_with(Parser::stored(Subject::Documents), text)
    }

    /// Parses a filter for objects that have no built-in fields.
    pub(super) fn parse_for_objects(text: &str) -> Result<Self> {
        Self::parse_with(Parser::new(Subject::Objects), text)?.with_checked_dots()
    }

    /// Errors: those of [`Path::check_dots`].
    fn with_checked_dots(self) -> Result<Self> {
        let mut checked = Ok(());
        self.root.any_field(&mut |path, _| {
            checked = path.check_dots("filter");
            checked.is_err()
        });
        checked.map(|()| self)
    }

    fn parse_with(mut parser: Parser, text: &str) -> Result<Self> {
        if text.len() > limits::FILTER_BYTES {
            let rule = format!("must be at most {} bytes long, is {}", limits::FILTER_BYTES, text.len());
            return Err(Error::invalid("filter", "", rule));
        }
        if text.trim().is_empty() {
            return Ok(Self { root: Node::All(vec![]), text: None });
        }
        json::check("filter", text)?;
        let root = parser.filter(text, "filter")?;
        Ok(Self { root, text: parser.text })
    }

    /// Errors: `InvalidArgument` if the filter uses `$text`.
    pub(super) fn without_text(self) -> Result<Self> {
        match self.text {
            Some(_) => Err(Error::invalid("filter.$text", "", "can only be used to search stored documents")),
            None => Ok(self),
        }
    }

    /// The filter that matches what both match.
    pub(super) fn and(self, other: Self) -> Self {
        let nodes = [self.root, other.root].into_iter().flat_map(|node| match node {
            Node::All(nodes) => nodes,
            node => vec![node],
        });
        Self { root: Node::All(nodes.collect()), text: self.text.or(other.text) }
    }

    /// Whether it has no conditions.
    pub(super) fn is_empty(&self) -> bool {
        self.text.is_none() && matches!(&self.root, Node::All(nodes) if nodes.is_empty())
    }

    /// The `$text` query, if the filter has one.
    pub(super) fn text(&self) -> Option<&TextQuery> {
        self.text.as_ref()
    }

    /// Whether a document matches, apart from `$text`.
    pub(super) fn matches(&self, document: &Document<'_>) -> bool {
        self.root.matches(document)
    }

    /// The approximate cost of evaluating the filter, in passes over a document.
    pub(super) fn cost(&self) -> usize {
        let mut cost = 0;
        self.root.any_field(&mut |_, conditions| {
            cost += conditions.iter().map(Condition::cost).sum::<usize>();
            false
        });
        cost
    }

    /// The fields that the filter requires to be equal to a value, with these values. An upsert builds the new document from
    /// them.
    pub(super) fn equalities(&self) -> Vec<Equality<'_>> {
        let mut found = Vec::new();
        self.root.equalities(&mut found);
        found
    }

    /// Whether it can be the filter of a partial index: it uses no `$text`, no built-in fields other than the id, and
    /// no regular expressions.
    pub(super) fn suits_partial_index(&self) -> bool {
        self.text.is_none() && self.root.suits_partial_index()
    }

    /// Whether every document that it matches is also matched by `other`. Conservative: false if that cannot be shown.
    pub(super) fn implies(&self, other: &Self) -> bool {
        let own_conjuncts = self.root.conjunction();
        let other_conjuncts = other.root.conjunction();
        // The comparison is syntactic: to use a partial index, a query must repeat the index's filter.
        other_conjuncts.iter().all(|node| own_conjuncts.iter().any(|own| format!("{own:?}") == format!("{node:?}")))
    }

    /// The fields that it has conditions on.
    pub(super) fn paths(&self) -> Vec<Path> {
        let mut found = Vec::new();
        self.root.any_field(&mut |path, _| {
            found.push(path.clone());
            false
        });
        found
    }

    /// Whether it has conditions on one of these fields.
    pub(super) fn mentions_any(&self, fields: &[Vec<Segment>]) -> bool {
        self.root.any_field(&mut |path, _| matches!(path, Path::Member(path) if fields.contains(path)))
    }
}

impl Node {
    /// The nodes that must all hold, however they are grouped.
    fn conjunction(&self) -> Vec<&Self> {
        match self {
            Self::All(nodes) => nodes.iter().flat_map(Self::conjunction).collect(),
            node => vec![node],
        }
    }

    fn matches(&self, document: &Document<'_>) -> bool {
        self.holds(&|path, conditions, _| {
            let found = path.filter_values(document);
            let is_datetime = path.is_datetime(document.metadata.datetimes);
            conditions.iter().all(|condition| condition.matches(&found, is_datetime))
        })
    }

    /// Evaluates the tree, using `test` to evaluate the conditions on each field, and telling it whether the node is `Exact`.
    fn holds(&self, test: &impl Fn(&Path, &[Condition], bool) -> bool) -> bool {
        match self {
            Self::All(nodes) => nodes.iter().all(|node| node.holds(test)),
            Self::Any(nodes) => nodes.iter().any(|node| node.holds(test)),
            Self::Not(node) => !node.holds(test),
            Self::Field(path, conditions) => test(path, conditions, false),
            Self::Exact(path, conditions) => test(path, conditions, true),
        }
    }

    /// Whether `predicate` holds for one of the conditions on fields.
    fn any_field(&self, predicate: &mut impl FnMut(&Path, &[Condition]) -> bool) -> bool {
        match self {
            Self::All(nodes) | Self::Any(nodes) => nodes.iter().any(|node| node.any_field(predicate)),
            Self::Not(node) => node.any_field(predicate),
            Self::Field(path, conditions) | Self::Exact(path, conditions) => predicate(path, conditions),
        }
    }

    fn suits_partial_index(&self) -> bool {
        !self.any_field(&mut |path, conditions| {
            matches!(path, Path::Builtin(_)) || !conditions.iter().all(Condition::suits_partial_index)
        })
    }

    fn equalities<'a>(&'a self, into: &mut Vec<Equality<'a>>) {
        match self {
            Self::All(nodes) => nodes.iter().for_each(|node| node.equalities(into)),
            Self::Field(path, conditions) => {
                let equality = |operand: &'a Operand| Equality { path, value: &operand.value, json: &operand.json.0 };
                into.extend(conditions.iter().filter_map(Condition::equality_operand).map(equality));
            }
            Self::Any(_) | Self::Not(_) | Self::Exact(..) => {}
        }
    }
}
