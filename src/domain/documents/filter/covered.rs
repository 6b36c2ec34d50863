//! Evaluates a filter on the fields that an index entry holds, without the document.
//!
//! This applies only to indexes that are not multikey, so that each path leads to exactly one value. Conditions are
//! evaluated by the same code as for documents. An entry loses three things, and a condition that depends on one of
//! them stays undecided:
//!
//! * the rest of a long text or number, and the content of an object;
//! * the difference between null and a missing value;
//! * the spelling of a datetime, in an index that orders by time.

use std::borrow::Cow;

use super::{Matcher, Node, condition::Condition};
use crate::{
    documents::json::path::{self, FoundValue, Path},
    query::{
        Field,
        order::IndexedValue,
        value::{Segment, Value},
    },
    search::{IndexedFields, SearchIndex},
};

impl Matcher {
    /// The fields of an index that cover all fields of the filter; `None` if the index lacks one.
    pub(in crate::documents) fn fields_in<'i>(&self, index: &'i SearchIndex) -> Option<Vec<&'i Field>> {
        let mut fields = Vec::new();
        let has_uncovered_field = self.root.any_field(&mut |path, _| {
            let field = match path {
                Path::Id => Some(&Field::Key),
                Path::Builtin(_) => None,
                Path::Member(path) => index.by.iter().map(|by| &by.field).find(|field| is_field_of(field, path)),
            };
            fields.extend(field);
            field.is_none()
        });
        (!has_uncovered_field && self.text.is_none()).then_some(fields)
    }

    /// Whether the document with these indexed fields matches; `None` if they are not enough to decide. `datetimes` are
    /// the fields that the schema declares as datetimes.
    pub(in crate::documents) fn matches_fields(
        &self,
        fields: &IndexedFields<'_>,
        datetimes: &[Vec<Segment>],
    ) -> Option<bool> {
        self.root.decide(&|path, conditions, _| decide_field(path, conditions, fields, datetimes))
    }
}

/// Whether an index field holds the values under `path`, either as written or as normalised datetimes.
fn is_field_of(field: &Field, path: &[Segment]) -> bool {
    matches!(field, Field::Value(indexed) if path::strip_datetime_prefix(indexed).unwrap_or(indexed) == path)
}

impl Node {
    /// Like [`Node::holds`], for a `test` that may be unable to decide.
    pub(super) fn decide(&self, test: &impl Fn(&Path, &[Condition], bool) -> Option<bool>) -> Option<bool> {
        match self {
            Self::All(nodes) => combine(nodes.iter().map(|node| node.decide(test)), false),
            Self::Any(nodes) => combine(nodes.iter().map(|node| node.decide(test)), true),
            Self::Not(node) => node.decide(test).map(|matches| !matches),
            Self::Field(path, conditions) => test(path, conditions, false),
            Self::Exact(path, conditions) => test(path, conditions, true),
        }
    }
}

fn decide_field(
    path: &Path,
    conditions: &[Condition],
    fields: &IndexedFields<'_>,
    datetimes: &[Vec<Segment>],
) -> Option<bool> {
    let path = match path {
        Path::Builtin(_) => return None,
        Path::Id => return Some(all_hold(conditions, Some(&Value::Text(Cow::Borrowed(fields.key))), false)),
        Path::Member(path) => path,
    };
    let (field, IndexedValue::Whole(value)) = fields.iter().find(|(field, _)| is_field_of(field, path))? else {
        return None;
    };
    let is_datetime = datetimes.contains(path);
    let is_normalized = !matches!(field, Field::Value(indexed) if indexed == path);
    if is_normalized && !(is_datetime && conditions.iter().all(is_comparison)) {
        return None;
    }
    let matches = all_hold(conditions, Some(value), is_datetime);
    let may_be_missing = matches!(value, Value::Null);
    (!may_be_missing || all_hold(conditions, None, is_datetime) == matches).then_some(matches)
}

/// Three-valued AND (if `decisive` is false) or OR (if true): any verdict equal to `decisive` is the result; otherwise
/// the result is known only if all verdicts are.
fn combine(verdicts: impl Iterator<Item = Option<bool>>, decisive: bool) -> Option<bool> {
    let mut combined = Some(!decisive);
    for verdict in verdicts {
        match verdict {
            Some(verdict) if verdict == decisive => return Some(decisive),
            Some(_) => {}
            None => combined = None,
        }
    }
    combined
}

/// Whether all conditions hold for a non-list value, which is `None` if it is missing.
pub(super) fn all_hold(conditions: &[Condition], value: Option<&Value<'_>>, is_datetime: bool) -> bool {
    let value = value.map(|value| match value {
        Value::Text(text) => Value::Text(Cow::Borrowed(text.as_ref())),
        value => value.clone(),
    });
    let found = [FoundValue { value, expands_lists: true }];
    conditions.iter().all(|condition| condition.matches(&found, is_datetime))
}

/// Whether a condition treats all spellings of a datetime alike.
fn is_comparison(condition: &Condition) -> bool {
    match condition {
        Condition::Equal(_) | Condition::In(_) | Condition::Relates(..) | Condition::Exists(_) => true,
        Condition::Not(conditions) | Condition::All(conditions) => conditions.iter().all(is_comparison),
        _ => false,
    }
}
