//! Evaluates a filter on the entries of a covering index, one that has all fields of the filter.
//!
//! An index entry holds its record's indexed fields, which is enough to decide whether the record matches. The
//! exception is a field that the entry does not hold completely, such as a long text or a list: then the record has to
//! be read.

use meshstore_api::model::key::PREFIX_BYTES;
use meshstore_core::{View, view::IndexEntry};

use super::{SearchIndex, Searchable};
use crate::query::{
    Field,
    order::{self, By, IndexedValue},
};

/// The fields of a record, as far as an index entry holds them.
pub(crate) struct IndexedFields<'e> {
    /// The record's key within its scope.
    pub(crate) key: &'e [u8],
    by: &'e [By],
    values: &'e [IndexedValue],
}

impl IndexedFields<'_> {
    /// The fields with their values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Field, &IndexedValue)> {
        self.by.iter().map(|by| &by.field).zip(self.values)
    }
}

/// The filter of a search, applied to the entries of one index.
pub(super) struct EntryFilter<'f, S> {
    source: &'f S,
    /// The fields of the index, up to the last one that the filter needs.
    by: &'f [By],
    needs_key: bool,
    /// The encoding of these fields in the previous entry, cached along with their values and the verdict, since
    /// consecutive entries often have equal fields.
    last_encoded: Vec<u8>,
    values: Vec<IndexedValue>,
    last_verdict: Option<bool>,
}

impl<'f, S: Searchable> EntryFilter<'f, S> {
    /// `None` if the index does not cover the filter, or a record may have several entries in it.
    pub(super) fn new(source: &'f S, view: &View, index: &'f SearchIndex) -> Option<Self> {
        if index.multikey {
            return None;
        }
        let needed = source.fields_for_filter(view, index)?;
        let length = index.by.iter().rposition(|by| needed.contains(&&by.field)).map_or(0, |last| last + 1);
        Some(Self {
            source,
            by: index.by.get(..length)?,
            needs_key: needed.contains(&&Field::Key),
            last_encoded: Vec::new(),
            values: Vec::new(),
            last_verdict: None,
        })
    }

    /// Whether the record of an entry matches; `None` if the entry is not enough to decide.
    pub(super) fn matches(&mut self, IndexEntry { entry_key, record_key, .. }: &IndexEntry) -> Option<bool> {
        // No encoding is a prefix of another, so equal bytes are equal values.
        let is_repeated = !self.last_encoded.is_empty() && entry_key.starts_with(&self.last_encoded);
        if is_repeated && !self.needs_key {
            return self.last_verdict;
        }
        if !is_repeated {
            self.last_encoded.clear();
            let encoded = order::decode_fields(entry_key, self.by, &mut self.values)?;
            self.last_encoded.extend_from_slice(encoded);
        }
        let key = record_key.as_bytes().get(PREFIX_BYTES..).unwrap_or_default();
        self.last_verdict = self.source.matches_fields(&IndexedFields { key, by: self.by, values: &self.values });
        self.last_verdict
    }
}
