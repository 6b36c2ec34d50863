//! Stored records with JSON values.

pub use meshstore_api::model::stored_json::Json;
pub(crate) use meshstore_api::model::stored_json::text;

use crate::{Page, Stored};

/// Wraps the text of a record as [`Json`], without parsing it.
pub(crate) fn stored(stored: Stored<String>) -> Stored<Json> {
    let Stored { value, created_at_ms, updated_at_ms, create_revision, mod_revision, version } = stored;
    Stored { value: Json::of(value), created_at_ms, updated_at_ms, create_revision, mod_revision, version }
}

/// Wraps the text of each record on a page as [`Json`].
pub(crate) fn page(page: Page<(String, Stored<String>)>) -> Page<(String, Stored<Json>)> {
    let Page { items, next_cursor, revision } = page;
    Page { items: items.into_iter().map(|(key, item)| (key, stored(item))).collect(), next_cursor, revision }
}
