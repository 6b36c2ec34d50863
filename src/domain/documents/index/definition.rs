//! Index definitions as stored in a collection's record, and the rules for creating new ones.

use meshstore_api::model::query::SortField;
use serde::{Deserialize, Serialize};

use super::Index;
use crate::{
    documents::{
        json::path::{self, DATETIME_PREFIX, Path, SortPath},
        schema::Schema,
    },
    query::value::Segment,
};

/// Prefix of the stored filter of a partial index that was built under the current filter rules. JSON parsers ignore it.
const CURRENT_RULES_MARK: char = ' ';

/// The stored definition of an index. Frozen (in kind `Collection`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::documents) struct Definition {
    pub(super) name: String,
    /// The scope of its entries.
    pub(super) scope: u32,
    /// The scope of its unique entries; 0 if the index is not unique.
    pub(super) unique: u32,
    pub(super) fields: Vec<IndexedField>,
    /// JSON, or empty. Prefixed with [`CURRENT_RULES_MARK`] if the index was built under the current filter rules.
    pub(super) filter: String,
    /// Whether it could not be built.
    pub(super) failed: bool,
}

/// Frozen (in kind `Collection`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IndexedField {
    /// The field's name, prefixed with `$date.` if the index orders its datetimes.
    field: String,
    pub(super) descending: bool,
}

impl Definition {
    pub(in crate::documents) fn name(&self) -> &str {
        &self.name
    }

    /// The filter as it was declared.
    pub(super) fn declared_filter(&self) -> &str {
        self.filter.trim_start_matches(CURRENT_RULES_MARK)
    }

    /// Whether the index was built under the current filter rules, not the legacy ones.
    pub(super) fn uses_current_rules(&self) -> bool {
        self.filter.starts_with(CURRENT_RULES_MARK)
    }
}

impl IndexedField {
    /// The field's name in documents.
    pub(super) fn name(&self) -> &str {
        self.without_datetime_prefix().unwrap_or(&self.field)
    }

    pub(super) fn is_datetime(&self) -> bool {
        self.without_datetime_prefix().is_some()
    }

    fn without_datetime_prefix(&self) -> Option<&str> {
        self.field.strip_prefix(DATETIME_PREFIX)?.strip_prefix('.')
    }
}

/// The rules by which the indexes of a collection are created.
#[derive(Clone, Debug)]
pub(in crate::documents) struct IndexRules {
    /// The fields that are ordered by time.
    datetimes: Vec<Vec<Segment>>,
}

impl IndexRules {
    /// The rules for a collection with this schema.
    pub(in crate::documents) fn for_schema(schema: Option<&Schema>) -> Self {
        Self { datetimes: schema.map(|schema| schema.datetimes().to_vec()).unwrap_or_default() }
    }

    /// The stored form of a declared field.
    pub(super) fn field(&self, SortField { field, descending }: SortField, is_text: bool) -> IndexedField {
        let is_datetime = !is_text && path::segments("field", &field).is_ok_and(|path| self.is_datetime_field(&path));
        IndexedField { field: if is_datetime { format!("{DATETIME_PREFIX}.{field}") } else { field }, descending }
    }

    /// The stored form of a declared filter.
    pub(super) fn filter(&self, filter: String) -> String {
        if filter.is_empty() { filter } else { format!("{CURRENT_RULES_MARK}{filter}") }
    }

    fn is_datetime_field(&self, path: &[Segment]) -> bool {
        self.datetimes.iter().any(|datetime| datetime.as_slice() == path)
    }

    /// Whether an existing index can be kept, as opposed to being rebuilt under these rules. A unique index is always
    /// kept: if it were replaced, uniqueness would not be enforced until the new one is built.
    pub(super) fn can_keep(&self, index: &Index) -> bool {
        let is_same = |SortPath { path, .. }: &SortPath| match path {
            Path::Member(path) => self.is_datetime_field(path) == index.datetimes.contains(path),
            _ => true,
        };
        index.text.is_some()
            || index.definition.unique > 0
            || index.fields.iter().all(is_same)
                && index.filter.as_ref().is_none_or(|filter| index.is_complete_for(filter))
    }
}
