//! The schema of a collection, which its owner declares: types, constraints and foreign keys that its documents must satisfy.
//!
//! ```yaml
//! level: strict                      # or warn: violations are accepted and logged; or off
//! closed: true                       # no other fields
//! primaryKey: email                  # its value is the document's id
//! ownerField: email                  # callers who do not administer the collection see only their own documents
//! fields:
//!   email:   {type: string, required: true, maxLength: 200, pattern: "@"}
//!   name:    {type: string, unique: true}
//!   role:    {enum: [admin, user], default: user}
//!   team_id: {references: teams, onDelete: setNull}
//!   address.city: {type: string}
//! checks:
//!   - {name: dates, that: starts_at <= ends_at}
//!   - {name: adults, that: age >= 18}
//!   - {name: admins have names, filter: {$or: [{role: user}, {name: {$exists: true}}]}}
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

/// Whether a value equals the default, and is therefore left out of the JSON.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What happens to a document that does not conform to the schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// It is refused.
    #[default]
    Strict,
    /// It is accepted, and the node logs a warning. References are not enforced.
    Warn,
    /// It is accepted.
    Off,
}

/// The schema of a collection: rules for its fields, and conditions on whole documents.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct CollectionSchema {
    /// What happens to a document that does not conform.
    #[serde(skip_serializing_if = "is_default")]
    pub level: Level,
    /// Whether fields that are not declared are forbidden.
    #[serde(skip_serializing_if = "is_default")]
    pub closed: bool,
    /// The field whose value is the id of the document; it must be a string or an integer. Empty if ids are independent of the
    /// fields.
    #[serde(skip_serializing_if = "is_default")]
    pub primary_key: String,
    /// The field with the owner of a document. Callers who may not administer the collection see only their own documents.
    /// Empty if all documents are visible.
    #[serde(skip_serializing_if = "is_default")]
    pub owner_field: String,
    /// The rules for fields, by path.
    #[serde(skip_serializing_if = "is_default")]
    pub fields: BTreeMap<String, FieldRules>,
    /// Conditions on the whole document.
    #[serde(skip_serializing_if = "is_default")]
    pub checks: Vec<Rule>,
}

/// The type of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "the names say it")]
pub enum FieldType {
    #[default]
    Any,
    String,
    Integer,
    Number,
    Boolean,
    Object,
    Array,
    /// A string such as `2026-12-20`.
    Date,
    /// A string such as `2026-12-20T12:00:00Z`.
    Datetime,
    /// A number that clients read with all its digits.
    Decimal,
    /// A string such as `123e4567-e89b-42d3-a456-426614174000`, in lower case.
    Uuid,
}

/// A field with a type that JSON lacks: a date, a datetime, a decimal or a UUID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypedField {
    /// The path of the field. Where the path reaches a list, it applies to each element.
    pub path: Vec<String>,
    /// Its type.
    pub kind: FieldType,
}

impl TypedField {
    /// The field with its path relative to `member`; `None` if it is not inside that member.
    pub fn within(&self, member: &str) -> Option<Self> {
        let (_, rest) = self.path.split_first().filter(|(first, _)| *first == member)?;
        Some(Self { path: rest.to_vec(), kind: self.kind })
    }

    /// The field with `member` prepended to its path, for a document that is nested in another object.
    #[must_use]
    pub fn under(mut self, member: &str) -> Self {
        self.path.insert(0, member.into());
        self
    }
}

/// A default that the store generates for each document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GeneratedDefault {
    /// `now`, for a date or a datetime: when the document is inserted, in UTC.
    Now,
    /// `random`, for a UUID: a random (version 4) UUID.
    Random,
}

/// What happens to a document when a document that it references is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum OnDelete {
    /// The referenced document cannot be deleted.
    #[default]
    Restrict,
    /// This document is deleted, too.
    Cascade,
    /// The field becomes null.
    SetNull,
}

/// The rules for a field. Unset rules do not apply. Limits have the same meaning as in JSON Schema.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[allow(missing_docs, reason = "the others are called as in JSON Schema")]
pub struct FieldRules {
    #[serde(rename = "type")]
    #[serde(skip_serializing_if = "is_default")]
    pub kind: FieldType,
    /// A description for human readers.
    #[serde(skip_serializing_if = "is_default")]
    pub description: String,
    /// Whether the field must exist, and not be null.
    #[serde(skip_serializing_if = "is_default")]
    pub required: bool,
    /// Whether no two documents may have the same value.
    #[serde(skip_serializing_if = "is_default")]
    pub unique: bool,
    /// The value for documents that are inserted without the field.
    #[serde(skip_serializing_if = "is_default")]
    pub default: Option<Value>,
    #[serde(rename = "enum")]
    #[serde(skip_serializing_if = "is_default")]
    pub values: Option<Vec<Value>>,
    #[serde(skip_serializing_if = "is_default")]
    pub minimum: Option<Number>,
    #[serde(skip_serializing_if = "is_default")]
    pub maximum: Option<Number>,
    #[serde(skip_serializing_if = "is_default")]
    pub exclusive_minimum: Option<Number>,
    #[serde(skip_serializing_if = "is_default")]
    pub exclusive_maximum: Option<Number>,
    #[serde(skip_serializing_if = "is_default")]
    pub min_length: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub max_length: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub pattern: String,
    #[serde(skip_serializing_if = "is_default")]
    pub min_items: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub max_items: Option<u64>,
    /// A JSON Schema for the elements of a list.
    #[serde(skip_serializing_if = "is_default")]
    pub items: Option<Value>,
    /// The referenced collection: `service.collection`, or the bare name of a collection of the same service. It must
    /// contain a document whose id is the field's value, or one for each element if the field is a list.
    #[serde(skip_serializing_if = "is_default")]
    pub references: String,
    /// What happens to this document when the one to which it refers is deleted.
    #[serde(skip_serializing_if = "is_default")]
    pub on_delete: OnDelete,
}

impl FieldRules {
    /// The generator that the default names; `None` for a constant. `now` and `random` are not valid constants of these types.
    pub fn generated_default(&self) -> Option<GeneratedDefault> {
        match (self.kind, self.default.as_ref()?.as_str()?) {
            (FieldType::Date | FieldType::Datetime, "now") => Some(GeneratedDefault::Now),
            (FieldType::Uuid, "random") => Some(GeneratedDefault::Random),
            _ => None,
        }
    }
}

/// A condition on the whole document: either `that` or `filter`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Rule {
    /// The name, which is used in error messages.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// A comparison of a field with another field or a constant, such as `starts_at <= ends_at`, `age >= 18` or `state !=
    /// 'closed'`. It holds if one of the fields is missing.
    #[serde(skip_serializing_if = "is_default")]
    pub that: String,
    /// A filter that the document must match.
    #[serde(skip_serializing_if = "is_default")]
    pub filter: Option<Value>,
}

/// A document that does not conform to the schema of its collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Misfit {
    /// The id of the document.
    pub id: String,
    /// The field, or the name of the condition.
    pub field: String,
    /// The rule that is violated.
    pub rule: String,
}
