//! Schema migrations: versioned changes to the collections of a service, and how to undo them.
//!
//! ```yaml
//! description: people are called by one name
//! up:
//!   - renameField: {collection: users, from: mail, to: email}
//!   - addField: {collection: users, field: name, rules: {type: string}, using: {template: "{first} {last}"}}
//!   - dropField: {collection: users, field: first}
//!   - changeField: {collection: users, field: age, rules: {type: integer, minimum: 0}}      # "42" becomes 42
//!   - addIndex: {collection: users, fields: [email], unique: true}
//!   - update: {collection: users, filter: {role: root}, update: {$set: {role: admin}}}
//! down:
//!   - ...                            # or, for what cannot be undone, `down: irreversible`
//! ```
//!
//! Further changes are `createCollection`, `renameCollection`, `dropCollection`, `setSchema`, `addCheck`, `dropCheck` and
//! `dropIndex`.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::model::{
    digits::Digits,
    json::{parsed, written},
    schema::{CollectionSchema, FieldRules, FieldType},
};

/// The file of a migration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MigrationFile {
    /// A description for human readers.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The changes, in order.
    #[serde(deserialize_with = "null_as_default")]
    pub up: Vec<Change>,
    /// How to undo the changes.
    #[serde(deserialize_with = "null_as_default")]
    pub down: Down,
}

/// Accepts a missing value (a key with nothing but comments below it) as an empty list.
pub(super) fn null_as_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    value: D,
) -> Result<T, D::Error> {
    Option::deserialize(value).map(Option::unwrap_or_default)
}

impl MigrationFile {
    /// Whether the migration `json` is equivalent to `recorded_json`, which was stored when a migration began. Older
    /// versions rounded numbers when they stored a migration; in that case the numbers are compared after rounding.
    pub fn is_same(recorded_json: &str, json: &str) -> bool {
        let mut digits = Digits::default();
        let mut read = |text: &str| digits.read::<Self>("migration", text).ok();
        let recorded = read(recorded_json);
        let provided = read(json);
        let rounded = || parsed::<Self>("migration", json).and_then(|file| written(&file)).ok();
        recorded.is_some() && (recorded == provided || recorded == rounded().and_then(|text| read(&text)))
    }
}

/// How to undo a migration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Down {
    /// Apply these changes, in order.
    Changes(Vec<Change>),
    /// The migration cannot be undone. The text must be `irreversible`.
    Never(String),
}

impl Default for Down {
    fn default() -> Self {
        Self::Changes(vec![])
    }
}

/// A single change. Names of collections do not include the service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[allow(missing_docs, reason = "the module's text shows them")]
pub enum Change {
    CreateCollection(NewCollection),
    DropCollection(String),
    /// Documents, indexes, grants and references follow the collection to its new name.
    RenameCollection {
        from: String,
        to: String,
    },
    /// Replaces the whole schema of a collection.
    SetSchema {
        collection: String,
        schema: CollectionSchema,
    },
    /// Documents without the field get its default value, or the value from `using`.
    AddField {
        collection: String,
        field: String,
        #[serde(default)]
        rules: FieldRules,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        using: Option<Using>,
    },
    RenameField {
        collection: String,
        from: String,
        to: String,
    },
    /// Changes the rules of a field, its values, or both. Without `using`, values are converted to the type in the rules.
    ChangeField {
        collection: String,
        field: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        rules: Option<FieldRules>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        using: Option<Using>,
    },
    /// Also drops the indexes that contain the field.
    DropField {
        collection: String,
        field: String,
    },
    AddIndex(WrittenIndex),
    DropIndex {
        collection: String,
        name: String,
    },
    AddCheck {
        collection: String,
        name: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        that: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        filter: Option<Value>,
    },
    DropCheck {
        collection: String,
        name: String,
    },
    /// Updates the documents that match a filter, like an ordinary update.
    Update {
        collection: String,
        #[serde(default = "all")]
        filter: Value,
        update: Value,
    },
}

pub(super) fn all() -> Value {
    Value::Object(serde_json::Map::new())
}

/// A collection to create.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewCollection {
    /// The name without the service.
    pub name: String,
    /// The purpose of the collection.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The schema to which documents must conform.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<CollectionSchema>,
    /// The indexes, in addition to those of unique fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<WrittenIndex>,
    /// How long a document is kept after its last write, in seconds; 0 for no limit.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub ttl_seconds: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The definition of an index in a migration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WrittenIndex {
    /// The collection of the index; empty within the definition of a new collection.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub collection: String,
    /// The name. If it is empty, it is derived from the fields, such as `type_1_timestamp_-1`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The indexed fields. A minus sign in front means descending order.
    pub fields: Vec<String>,
    /// Whether no two documents may have the same values in all fields.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unique: bool,
    /// Makes the index partial: it contains only documents that match this filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<Value>,
    /// Makes it a full-text index for this language, such as `english`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// The source of a field's new value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Using {
    /// The old value, converted to another type. It is never rounded or truncated.
    Type(FieldType),
    /// A constant.
    Value(Value),
    /// A mapping from old values, written as text, to new ones. The migration stops at an old value that is not in it.
    Values(BTreeMap<String, Value>),
    /// Other fields, named in braces, such as `{first} {last}`. No value is set if one of them is missing.
    Template(String),
}

/// How to control a running migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steer {
    /// Pauses it.
    Pause,
    /// Resumes it.
    Resume,
    /// Cancels it. The collections stay as they were.
    Cancel,
}

/// The state of a migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MigrationState {
    /// Documents are being checked.
    #[default]
    Running,
    /// Checking the documents is paused.
    Paused,
    /// It is in effect.
    Applied,
    /// It was undone, or was cancelled before it took effect.
    Withdrawn,
}

/// A migration that was begun.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Migration {
    /// The version number.
    pub version: u64,
    /// The name.
    pub name: String,
    /// The migration as JSON; see [`MigrationFile`].
    pub text: String,
    /// The principal who began it.
    pub author: String,
    /// The current state.
    pub state: MigrationState,
    /// Whether its latest run is the down migration, which undoes it.
    pub back: bool,
    /// Why the last attempt to apply or undo it failed; empty if it did not.
    pub failed: String,
    /// When it was first begun, in milliseconds since 1970.
    pub begun_at_ms: u64,
    /// When its state last changed, in milliseconds since 1970.
    pub changed_at_ms: u64,
    /// The collections whose documents are being checked.
    pub work: Vec<Progress>,
}

/// The progress for one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// `service.collection`.
    pub collection: String,
    /// How many documents have been checked.
    pub done: u64,
    /// The number of documents in the collection.
    pub documents: u64,
}

/// A change that a migration makes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// A description of the change.
    pub change: String,
    /// Whether the change may break programs that expect the collection as it was.
    pub breaking: bool,
}

/// A migration to begin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMigration {
    /// The version number.
    pub version: u64,
    /// The name.
    pub name: String,
    /// The version of the previous migration; 0 if this is the first.
    pub after: u64,
    /// The migration as YAML or JSON; see [`MigrationFile`].
    pub text: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_stored_with_rounded_numbers_matches_its_exact_file() {
        let migration_with = |number: &str| {
            format!(r#"{{"up":[{{"update":{{"collection":"a","update":{{"n":{number}}}}}}}],"down":[]}}"#)
        };
        let exact = migration_with("12345678901234567890123");
        let rounded = written(&parsed::<MigrationFile>("migration", &exact).unwrap()).unwrap();
        assert_ne!(exact, rounded);
        assert!(MigrationFile::is_same(&exact, &exact) && MigrationFile::is_same(&rounded, &exact));
        assert!(!MigrationFile::is_same(&exact, &migration_with("12345678901234567890124")));
        assert!(!MigrationFile::is_same(&rounded, &migration_with("22345678901234567890123")));
        assert!(!MigrationFile::is_same("", &exact));
    }
}
