//! The types that fields have in the stored documents. A table must keep them, or a filter would find only part of the rows.
//!
//! The caller looks the types up, since this crate does no I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::paths::Step;
use crate::syntax::{members, pattern};

/// The JSON type of the values of a field, null aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "they are the types of JSON")]
pub enum StoredType {
    String,
    /// Strings that are dates or times of RFC 3339.
    Date,
    Number,
    Boolean,
    Object,
    List,
    /// The field has several types already, so it takes any.
    Mixed,
}

/// The types of fields, by [`FieldPath::name`].
pub type StoredTypes = BTreeMap<String, StoredType>;

impl StoredType {
    /// The type of a JSON value, with dates as strings; `None` for null.
    pub(super) fn of(json: &str) -> Option<Self> {
        match json.chars().next()? {
            'n' => None,
            '"' => Some(Self::String),
            't' | 'f' => Some(Self::Boolean),
            '{' => Some(Self::Object),
            '[' => Some(Self::List),
            _ => Some(Self::Number),
        }
    }

    /// The type of a field that has values of both types.
    pub(super) fn and(self, other: Self) -> Self {
        match (self, other) {
            _ if self == other => self,
            (Self::String, Self::Date) | (Self::Date, Self::String) => Self::String,
            _ => Self::Mixed,
        }
    }

    pub(super) fn plural(self) -> &'static str {
        match self {
            Self::String | Self::Date => "text",
            Self::Number => "numbers",
            Self::Boolean => "booleans",
            Self::Object => "objects",
            Self::List => "lists",
            Self::Mixed => "several types",
        }
    }
}

/// The field that a column fills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FieldPath {
    /// Its path as a filter writes it.
    pub name: String,
    /// The names and list positions that lead to it.
    steps: Vec<String>,
}

impl FieldPath {
    /// `None` if a filter cannot name it as a member of a document.
    pub(super) fn new(path: &[Step]) -> Option<Self> {
        let step = |step: &Step| match step {
            Step::Name(name) => name.clone(),
            Step::Index(index) => index.to_string(),
        };
        let steps: Vec<String> = path.iter().map(step).collect();
        let escaped: Vec<String> = steps.iter().map(|step| step.replace('\\', "\\\\").replace('.', "\\.")).collect();
        let name = escaped.join(".");
        let is_member = steps.first().is_some_and(|first| first != "_id")
            && steps.iter().all(|step| !step.is_empty() && !step.starts_with('$'))
            && name.len() <= meshstore_api::limits::FIELD_BYTES;
        is_member.then_some(Self { name, steps })
    }

    /// Its type in these documents; `None` if none has a value for it.
    pub fn type_in<'d>(&self, documents: impl Iterator<Item = &'d str>) -> Option<StoredType> {
        let values =
            documents.filter_map(|document| self.steps.iter().try_fold(document, |json, step| part(json, step)));
        let is_date = |json: &str| pattern!(r#"^"[0-9]{4}-[0-9]{2}-[0-9]{2}["T]"#).is_match(json);
        let type_of = |json: &str| if is_date(json) { Some(StoredType::Date) } else { StoredType::of(json) };
        values.filter_map(type_of).reduce(StoredType::and)
    }
}

/// An object or a list that the field of a column is in: `a` for the columns `a.b` and `a[0]`.
pub(super) struct Parent {
    pub(super) field: FieldPath,
    pub(super) kind: StoredType,
}

impl Parent {
    /// Those that a path leads through, from the outermost.
    pub(super) fn all(path: &[Step]) -> Vec<Self> {
        let parent = |(depth, step): (usize, &Step)| {
            let kind = match step {
                Step::Name(_) => StoredType::Object,
                Step::Index(_) => StoredType::List,
            };
            Some(Self { field: FieldPath::new(path.get(..depth)?)?, kind })
        };
        path.iter().enumerate().skip(1).filter_map(parent).collect()
    }
}

/// A member of an object, or an element of a list.
fn part<'j>(json: &'j str, step: &str) -> Option<&'j str> {
    if let Some(members) = members(json) {
        return members.into_iter().rfind(|(name, _)| name == step).map(|(_, json)| json);
    }
    let elements: Vec<&'j RawValue> = serde_json::from_str(json).ok()?;
    elements.into_iter().nth(step.parse().ok()?).map(RawValue::get)
}
