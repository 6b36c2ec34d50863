//! Reports the duplicate values of a unique index violation. They are decoded from the entry, which is all that the core reports.

use meshstore_api::{
    Error,
    model::{duplicate::Duplicate, kind},
};

use super::Index;
use crate::{
    documents::{collection::Collection, json::path},
    query::{
        Field,
        order::{self, By, IndexedValue},
    },
    write::UniqueIndex,
};

impl UniqueIndex {
    pub(crate) fn all_of(collection: &Collection) -> Vec<Self> {
        let describe = |index: &Index| {
            let spec = index.spec();
            Self {
                scope: index.definition.unique,
                name: spec.name,
                collection: collection.name().into(),
                fields: spec.fields,
            }
        };
        collection.all_indexes().filter(|index| index.definition.unique > 0).map(describe).collect()
    }

    /// The values in an entry, as JSON; `None` if one is an object, a list, or long.
    fn values(&self, entry: &[u8]) -> Option<Vec<String>> {
        // Decoding needs only the directions.
        let directions: Vec<By> =
            self.fields.iter().map(|by| By { field: Field::Key, descending: by.descending }).collect();
        let json = |value| if let IndexedValue::Whole(value) = value { Some(path::to_json(&value)) } else { None };
        order::decode_entry(entry, &directions)?.into_iter().map(json).collect()
    }
}

/// The error for a duplicate of an entry that the document `holder` already has in the unique index `scope`. If the
/// caller may not see the index, it is missing from `visible_indexes`; if it may not see the entry, `entry` is `None`.
pub(crate) fn duplicate_error(
    visible_indexes: &[UniqueIndex],
    scope: u32,
    entry: Option<&[u8]>,
    holder: &str,
) -> Error {
    let Some(index) = visible_indexes.iter().find(|index| index.scope == scope) else {
        let name = format!("{holder}, which has the same in the unique index of its collection");
        return Error::already_exists(kind::DOCUMENT, name);
    };
    let duplicate = Duplicate {
        collection: index.collection.clone(),
        fields: index.fields.iter().map(|by| by.field.clone()).collect(),
        values: entry.and_then(|entry| index.values(entry)).unwrap_or_default(),
    };
    duplicate.index_error(&index.name, holder)
}
