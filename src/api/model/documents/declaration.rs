//! Builder methods for the declarations of collections and indexes.

use std::time::Duration;

use serde::Serialize;

use crate::model::{
    document::{Declaration, IndexSpec, TextIndex},
    millis,
    query::SortField,
};

impl Declaration {
    /// An empty declaration: it creates a collection without schema or indexes, or leaves an existing one as it is.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the description of the collection.
    #[must_use]
    pub fn description(self, description: impl Into<String>) -> Self {
        Self { description: description.into(), ..self }
    }

    /// Sets the schema to which documents must conform from now on: a
    /// [`CollectionSchema`](crate::model::schema::CollectionSchema), or anything that serializes to one, such as
    /// `serde_json::json!({"fields": {"email": {"required": true}}})`. If it cannot be serialized, the declaration is refused
    /// later.
    #[must_use]
    pub fn schema(self, schema: &impl Serialize) -> Self {
        Self { schema: Some(serde_json::to_string(schema).unwrap_or_else(|error| error.to_string())), ..self }
    }

    /// Adds an index. Existing indexes that are not declared remain.
    #[must_use]
    pub fn index(mut self, index: IndexSpec) -> Self {
        self.indexes.get_or_insert_default().push(index);
        self
    }

    /// Removes the rules of the current schema that the new one omits, and the uniqueness of an index that is declared without it.
    #[must_use]
    pub fn allow_removal(self) -> Self {
        Self { allow_removal: true, ..self }
    }

    /// Deletes each document after this time since its last write; zero keeps them. The other limits stay as they are.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.settings.ttl_ms = Some(millis(ttl));
        self
    }

    /// Limits the number of documents and their size in bytes; 0 for no limit. The time to live stays as it is.
    #[must_use]
    pub fn at_most(mut self, max_documents: u64, max_bytes: u64) -> Self {
        self.settings.max_documents = Some(max_documents);
        self.settings.max_bytes = Some(max_bytes);
        self
    }
}

impl IndexSpec {
    /// An index on these fields, in this order.
    pub fn of(fields: impl IntoIterator<Item = SortField>) -> Self {
        Self { fields: fields.into_iter().collect(), ..Self::default() }
    }

    /// An index on one field, in ascending order.
    pub fn ascending(field: impl Into<String>) -> Self {
        Self::of([SortField::ascending(field)])
    }

    /// An index on one field, in descending order.
    pub fn descending(field: impl Into<String>) -> Self {
        Self::of([SortField::descending(field)])
    }

    /// A full-text index on the words in these fields, for `$text`.
    pub fn text(fields: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { text: Some(TextIndex::default()), ..Self::of(fields.into_iter().map(SortField::ascending)) }
    }

    /// Makes the index unique: no two documents may have the same values in it.
    #[must_use]
    pub fn unique(self) -> Self {
        Self { unique: true, ..self }
    }

    /// Makes the index partial: it covers only documents that match this filter (JSON).
    #[must_use]
    pub fn only(self, filter: impl Into<String>) -> Self {
        Self { filter: filter.into(), ..self }
    }

    /// Sets the name of the index.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }
}
