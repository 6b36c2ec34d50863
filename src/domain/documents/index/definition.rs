//! The definition of an index, as it is stored in the record of its collection, and the rules by which new ones are made.

use meshstore_api::{
    Result,
    model::{features, query::SortField},
};
use meshstore_core::View;
use serde::{Deserialize, Serialize};

use super::Index;
use crate::{
    documents::{
        json::path::{self, MOMENTS, Path},
        schema::Schema,
    },
    query::value::Segment,
};

/// The prefix of the filter of an index that chose its documents by today's rules for filters. JSON text never needs it.
const SETTLED: char = ' ';

/// Frozen (in kind `Collection`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::documents) struct Definition {
    pub(super) name: String,
    /// The scope of its entries.
    pub(super) scope: u32,
    /// The scope of its unique entries; 0: it is not unique.
    pub(super) unique: u32,
    pub(super) fields: Vec<IndexedField>,
    /// JSON, or empty; with [`SETTLED`] in front if that applies.
    pub(super) filter: String,
    /// Whether it could not be built.
    pub(super) failed: bool,
}

/// Frozen (in kind `Collection`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IndexedField {
    /// The field's name, with `$date.` in front if the index orders its moments.
    field: String,
    pub(super) descending: bool,
}

impl Definition {
    pub(in crate::documents) fn name(&self) -> &str {
        &self.name
    }

    /// The filter as it was declared.
    pub(super) fn declared_filter(&self) -> &str {
        self.filter.trim_start_matches(SETTLED)
    }

    /// Whether the index chose its documents by today's rules for filters.
    pub(super) fn is_settled(&self) -> bool {
        self.filter.starts_with(SETTLED)
    }
}

impl IndexedField {
    /// The field's name in documents.
    pub(super) fn name(&self) -> &str {
        self.moments().unwrap_or(&self.field)
    }

    pub(super) fn knows_moments(&self) -> bool {
        self.moments().is_some()
    }

    fn moments(&self) -> Option<&str> {
        self.field.strip_prefix(MOMENTS)?.strip_prefix('.')
    }
}

/// How new indexes are made: these fields are ordered as moments. `None`: none are, since some member of the cluster could
/// not read such an index.
#[derive(Clone, Debug, Default)]
pub(in crate::documents) struct Making(Option<Vec<Vec<Segment>>>);

impl Making {
    /// For a collection with this schema. Errors: those of a read.
    pub(in crate::documents) fn of(view: &View, schema: Option<&Schema>) -> Result<Self> {
        let level = features::MOMENTS.to_be_bytes();
        if view.records(features::SCOPE, &level, None, 1)?.is_empty() {
            return Ok(Self(None));
        }
        Ok(Self(Some(schema.map(|schema| schema.moments().to_vec()).unwrap_or_default())))
    }

    /// The stored form of a field that is declared.
    pub(super) fn field(&self, SortField { field, descending }: SortField, is_text: bool) -> IndexedField {
        let is_moment = !is_text && path::segments("field", &field).is_ok_and(|path| self.knows(&path));
        IndexedField { field: if is_moment { format!("{MOMENTS}.{field}") } else { field }, descending }
    }

    /// The stored form of a filter that is declared.
    pub(super) fn filter(&self, filter: String) -> String {
        if self.0.is_some() && !filter.is_empty() { format!("{SETTLED}{filter}") } else { filter }
    }

    fn knows(&self, path: &[Segment]) -> bool {
        self.0.iter().flatten().any(|moment| moment.as_slice() == path)
    }

    /// Whether an existing index may stay, although a new one might be made differently. A unique index stays in any case: if
    /// it were replaced, it would not be enforced until the new one is built.
    pub(super) fn leaves(&self, index: &Index) -> bool {
        let is_same = |(path, _): &(Path, bool)| match path {
            Path::Of(path) => self.knows(path) == index.moments.contains(path),
            _ => true,
        };
        self.0.is_none()
            || index.text.is_some()
            || index.definition.unique > 0
            || index.fields.iter().all(is_same) && index.filter.as_ref().is_none_or(|filter| index.is_settled(filter))
    }
}
