//! Filters in MongoDB's notation on the values of a namespace. They mean the same as on documents.
//!
//! There are two differences. Instead of a document's built-in fields, a value has `$key`, `$value` and `$metadata`,
//! and each parsed path begins with one of these three. Also, object equality ignores member order, as in a namespace's
//! other filters.

use meshstore_api::{Error, Result};

use super::{
    Matcher,
    parse::{Parser, Subject},
};
use crate::{
    documents::json::path::{FoundValue, Path, filter_values},
    query::{
        Document, Field,
        filter::Test,
        value::{self, Segment},
    },
};

const KEY: &str = "$key";
const VALUE: &str = "$value";
const METADATA: &str = "$metadata";

/// A parsed filter on values. The default matches all.
#[derive(Clone, Debug, Default)]
pub(crate) struct ValueFilter(Option<Matcher>);

impl ValueFilter {
    /// Parses a filter from JSON; an empty text matches everything. Errors: `InvalidArgument` naming the location.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let matcher = Matcher::parse_with(Parser::new(Subject::Values), text)?.without_text()?;
        Ok(Self(Some(matcher).filter(|matcher| !matcher.is_empty())))
    }

    /// Whether it has no conditions.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn matches(&self, document: &Document<'_>) -> bool {
        let Some(matcher) = &self.0 else { return true };
        matcher.root.holds(&|path, conditions| {
            let found = values_under(path, document);
            conditions.iter().all(|condition| condition.matches(&found, false))
        })
    }

    /// The approximate cost of evaluating the filter, in passes over a value.
    pub(crate) fn cost(&self) -> usize {
        self.0.as_ref().map_or(0, Matcher::cost)
    }

    /// Whether any condition concerns attributes.
    pub(crate) fn asks_for_attributes(&self) -> bool {
        self.fields().iter().any(|field| matches!(field, Field::Attributes(_)))
    }

    /// Conditions that hold for every matching value, provided that it has no list on the path of their field.
    pub(crate) fn conjuncts_without_lists(&self) -> Vec<Test> {
        // An `$elemMatch` on `$value` itself tests the members of list elements, which the value does not have under
        // those paths.
        let tests_whole_value = self.fields().contains(&Field::Value(vec![]));
        let on_value = |Test { field, check }: Test| {
            let Field::Value(path) = field else { return None };
            let field = field_at(&path)?;
            let is_member = matches!(&field, Field::Value(path) if !path.is_empty());
            let may_be_missing = check.holds(&value::Value::Null);
            (!(may_be_missing || tests_whole_value && is_member)).then_some(Test { field, check })
        };
        self.0.iter().flat_map(|matcher| matcher.conjuncts(&[])).filter_map(on_value).collect()
    }

    fn fields(&self) -> Vec<Field> {
        let field = |path| if let Path::Member(path) = path { field_at(&path) } else { None };
        self.0.iter().flat_map(Matcher::paths).filter_map(field).collect()
    }
}

/// Whether a name that begins with `$` is that of a field, and not of an operator.
pub(super) fn is_field(name: &str) -> bool {
    name.split('.').next().is_some_and(|root| [KEY, VALUE, METADATA].contains(&root))
}

/// Errors: `InvalidArgument` naming `location`.
pub(super) fn parse_path(location: &str, name: &str) -> Result<Path> {
    let qualified = Field::parse(location, name)?.to_string();
    value::path(&qualified).map(Path::Member).map_err(|rule| Error::invalid(location, name, rule))
}

fn field_at(path: &[Segment]) -> Option<Field> {
    let (root, rest) = path.split_first()?;
    match root.name() {
        KEY => rest.is_empty().then_some(Field::Key),
        METADATA => Some(Field::Attributes(rest.to_vec())),
        _ => Some(Field::Value(rest.to_vec())),
    }
}

fn values_under<'d>(path: &Path, document: &Document<'d>) -> Vec<FoundValue<'d>> {
    let Path::Member(path) = path else { return vec![] };
    let Some((root, rest)) = path.split_first() else { return vec![] };
    let text = match root.name() {
        KEY => return vec![FoundValue::expanded(Field::Key.value_in(document))],
        METADATA => document.attributes,
        _ => document.value,
    };
    match (text, rest) {
        // A binary (non-JSON) value is neither null nor missing.
        (None, []) => vec![],
        (None, _) => vec![FoundValue::expanded(None)],
        (Some(text), []) => vec![FoundValue::expanded(value::Value::read(text))],
        (Some(text), path) => filter_values(text, path),
    }
}
