//! The released types for migration files, which lack `renameCollection`. Only user programs use them: a migration
//! reaches the store as text, and is parsed into the types of the same names in [`migration`](super::migration).

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::migration::{NewCollection, Using, WrittenIndex, all, null_as_default};
use crate::model::schema::{CollectionSchema, FieldRules};

/// The file of a migration. It cannot hold `renameCollection`: pass such a migration as text.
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

impl MigrationFile {
    /// Whether the migration `json` is equivalent to `recorded_json`, which was stored when a migration began. Older
    /// versions rounded numbers when they stored a migration; in that case the numbers are compared after rounding.
    pub fn is_same(recorded_json: &str, json: &str) -> bool {
        super::migration::MigrationFile::is_same(recorded_json, json)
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
