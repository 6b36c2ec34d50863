//! The differences between two versions of a contract.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The kind of a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum ChangeKind {
    SchemaAdded,
    SchemaRemoved,
    #[default]
    FieldAdded,
    FieldRemoved,
    FieldRenamed,
    TypeChanged,
    TypeWidened,
    BecameRequired,
    BecameOptional,
    ValuesAdded,
    ValuesRemoved,
    ConstraintTightened,
    ConstraintLoosened,
}

/// A structural change between two versions of a contract: to its schemas, fields, types or constraints.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The kind of the change.
    pub kind: ChangeKind,
    /// What has changed: `schema`, or `schema.field`.
    pub field: String,
    /// The old value.
    pub from: Value,
    /// The new value.
    pub to: Value,
    /// Whether the compatibility mode of the contract forbids the change.
    pub breaking: bool,
    /// How to avoid or handle the problem.
    pub hint: String,
}

/// A non-structural change, such as to a classification, a description or a quality rule. It is never breaking.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Detail {
    /// What has changed: `schema (description)`, or `schema.field (classification)`.
    pub field: String,
    /// The old value; for a list, the removed elements.
    pub from: Value,
    /// The new value; for a list, the added elements.
    pub to: Value,
}

/// All differences between two versions of a contract.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Difference {
    /// The first version.
    pub from: String,
    /// The second version.
    pub to: String,
    /// The structural changes.
    pub changes: Vec<Change>,
    /// The non-structural changes to schemas and fields.
    pub details: Vec<Detail>,
    /// The names of further sections that have changed. Contains `schema` if that has changed in a way that is not listed
    /// above.
    pub sections: Vec<String>,
}
