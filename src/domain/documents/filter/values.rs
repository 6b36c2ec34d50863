//! Filters on the values of a namespace: condition trees, and MongoDB's notation, which means the same as on documents.
//!
//! There are two differences from documents. Instead of built-in fields, a value has `$key`, `$value` and `$metadata`, and each parsed
//! path begins with one of these three. Also, object equality ignores member order.

use std::borrow::Cow;

use meshstore_api::{Result, model::filter::Filter};

use super::{
    Matcher,
    condition::Condition,
    covered::all_hold,
    parse::{Parser, Subject},
    tree,
};
use crate::{
    documents::json::path::{FoundValue, Path, filter_values},
    query::{
        Document, Field,
        filter::{Conditions, Test},
        order::IndexedValue,
        value::{self, Segment, Value},
    },
    search::{IndexedFields, SearchIndex},
};

const KEY: &str = "$key";
const VALUE: &str = "$value";
const METADATA: &str = "$metadata";

/// A parsed filter on values.
#[derive(Clone, Debug)]
pub struct ValueFilter {
    matcher: Matcher,
    /// The fields of all conditions.
    fields: Vec<Field>,
}

impl ValueFilter {
    /// The filter that matches what both a condition tree and a filter in MongoDB's notation match. Either may be empty.
    ///
    /// Errors: `InvalidArgument` naming the location.
    pub fn new(conditions: &Filter, notation: &str) -> Result<Self> {
        conditions.check()?;
        let matcher = Matcher { root: tree::lower(conditions, "filter")?, text: None };
        let matcher = matcher.and(Matcher::parse_with(Parser::new(Subject::Values), notation)?.without_text()?);
        let field = |path| if let Path::Member(path) = path { field_at(&path) } else { None };
        Ok(Self { fields: matcher.paths().into_iter().filter_map(field).collect(), matcher })
    }

    /// Whether a value matches.
    pub fn matches(&self, document: &Document<'_>) -> bool {
        self.matcher.root.holds(&|path, conditions, is_exact| {
            let holds = |found: &[FoundValue<'_>]| conditions.iter().all(|condition| condition.matches(found, false));
            match split_root(path) {
                Some((KEY, _)) => holds(&[FoundValue::expanded(Field::Key.value_in(document))]),
                Some((root, rest)) => {
                    let text = if root == METADATA { document.attributes } else { document.value };
                    match is_exact {
                        true => holds(exact_value(text, rest).as_slice()),
                        false => holds(&values_under(text, rest)),
                    }
                }
                None => false,
            }
        })
    }

    /// The approximate cost of evaluating the filter, in passes over a value.
    pub(crate) fn cost(&self) -> usize {
        self.matcher.cost()
    }

    /// Whether any condition concerns attributes.
    pub(crate) fn asks_for_attributes(&self) -> bool {
        self.fields.iter().any(|field| matches!(field, Field::Attributes(_)))
    }

    /// The conditions that an index can serve. None of them holds for a missing field.
    pub(crate) fn index_conditions(&self) -> Result<Conditions> {
        // An `$elemMatch` on `$value` itself tests the members of list elements, which the value does not have under
        // those paths.
        let tests_whole_value = self.fields.contains(&Field::Value(vec![]));
        let on_value = |test: Test| {
            let Field::Value(path) = &test.field else { return None };
            let field = field_at(path)?;
            let is_member = matches!(&field, Field::Value(path) if !path.is_empty());
            let is_unsafe = test.expands_lists && (test.check.holds(&Value::Null) || tests_whole_value && is_member);
            (!is_unsafe).then_some(Test { field, ..test })
        };
        self.matcher.index_conditions(&[]).weaken(&|test| Ok(on_value(test)))
    }

    /// The fields of the filter, if an index covers them all.
    pub(crate) fn fields_in(&self, index: &SearchIndex) -> Option<Vec<&Field>> {
        let is_covered = |field: &Field| *field == Field::Key || index.by.iter().any(|by| by.field == *field);
        self.fields.iter().all(is_covered).then(|| self.fields.iter().collect())
    }

    /// Whether the value with these indexed fields matches; `None` if they are not enough to decide.
    pub(crate) fn matches_fields(&self, fields: &IndexedFields<'_>) -> Option<bool> {
        self.matcher.root.decide(&|path, conditions, is_exact| decide_field(path, conditions, is_exact, fields))
    }
}

/// An index has the exact value of a field. MongoDB's rules find the same if it exists, and its path selects no element of a list.
fn decide_field(path: &Path, conditions: &[Condition], is_exact: bool, fields: &IndexedFields<'_>) -> Option<bool> {
    let rest = match split_root(path)? {
        (KEY, _) => return Some(all_hold(conditions, Some(&Value::Text(Cow::Borrowed(fields.key))), false)),
        (VALUE, rest) => rest,
        _ => return None,
    };
    match fields.iter().find(|(field, _)| matches!(field, Field::Value(indexed) if indexed == rest))?.1 {
        IndexedValue::Whole(value) if is_exact || rest.iter().all(|segment| segment.element().is_none()) => {
            Some(all_hold(conditions, Some(value), false))
        }
        IndexedValue::Missing if is_exact => Some(conditions.iter().all(|condition| condition.matches(&[], false))),
        _ => None,
    }
}

/// Whether a name that begins with `$` is that of a field, and not of an operator.
pub(super) fn is_field(name: &str) -> bool {
    name.split('.').next().is_some_and(|root| [KEY, VALUE, METADATA].contains(&root))
}

/// The path of a field, which begins with its root.
pub(super) fn path_of(field: Field) -> Path {
    let (root, rest) = match field {
        Field::Key => (KEY, vec![]),
        Field::Value(rest) => (VALUE, rest),
        Field::Attributes(rest) => (METADATA, rest),
    };
    Path::Member([Segment::named(root.into())].into_iter().chain(rest).collect())
}

fn field_at(path: &[Segment]) -> Option<Field> {
    let (root, rest) = path.split_first()?;
    match root.name() {
        KEY => rest.is_empty().then_some(Field::Key),
        METADATA => Some(Field::Attributes(rest.to_vec())),
        _ => Some(Field::Value(rest.to_vec())),
    }
}

fn split_root(path: &Path) -> Option<(&str, &[Segment])> {
    let Path::Member(path) = path else { return None };
    path.split_first().map(|(root, rest)| (root.name(), rest))
}

/// The value that a condition tree finds in a JSON text.
fn exact_value<'t>(text: Option<&'t str>, path: &[Segment]) -> Option<FoundValue<'t>> {
    Value::read(value::find(text?, path)?).map(FoundValue::unexpanded)
}

/// The values that MongoDB's rules find in a JSON text.
fn values_under<'t>(text: Option<&'t str>, path: &[Segment]) -> Vec<FoundValue<'t>> {
    match (text, path) {
        // A binary (non-JSON) value is neither null nor missing.
        (None, []) => vec![],
        (None, _) => vec![FoundValue::expanded(None)],
        (Some(text), []) => vec![FoundValue::expanded(Value::read(text))],
        (Some(text), path) => filter_values(text, path),
    }
}
