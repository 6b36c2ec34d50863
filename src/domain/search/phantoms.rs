//! Guards against phantoms, for a write that depends on no record matching a filter.

use meshstore_api::{
    Result,
    model::{
        ScopeId, keyspace,
        transaction::{Compare, NumberField, Relation},
    },
};
use meshstore_core::{View, constants::UNCHANGED_KEYS};

use super::{
    SearchIndex,
    ranges::{IndexPath, Span},
};
use crate::query::filter::Test;

/// Maximum number of entries in a range that the apply step examines.
const MAX_ENTRIES: usize = UNCHANGED_KEYS as usize;

/// Guards that fail if a concurrent write makes a record meet all `conjuncts`: the range of the most selective index must get
/// no new entry, and the records in it must not change, since they could begin to match by a field that is not indexed.
///
/// `None` if no index gives a single range, or if that has too many committed entries. Inside a transaction even one is too
/// many, because all its calls share the limit on guards.
pub(crate) fn phantom_guards(
    view: &View,
    mut indexes: Vec<SearchIndex>,
    conjuncts: &[&Test],
) -> Result<Option<Vec<Compare>>> {
    // The record that begins to match may be the first with a list in an indexed field.
    indexes.iter_mut().for_each(|index| index.multikey = true);
    let paths = indexes.iter().map(|index| IndexPath::new(index, conjuncts, None));
    let paths = paths.filter(|path| path.narrows() && path.spans.len() == 1);
    let Some(path) = paths.max_by_key(IndexPath::selectivity) else { return Ok(None) };
    let Some(Span { start, end: Some(end) }) = path.spans.first() else { return Ok(None) };
    let max_entries = if view.is_uncommitted() { 0 } else { MAX_ENTRIES };
    let entries = view.committed().entries(path.index.scope, start, Some(end), max_entries + 1)?;
    if entries.len() > max_entries {
        return Ok(None);
    }
    let scope = ScopeId::new(keyspace::ENTRIES, path.index.scope);
    let since = view.revision();
    let end = scope.key(end).as_bytes().clone();
    let range = Compare::Unchanged { start: scope.key(start), end, count: entries.len() as u64, since };
    let records = entries.into_iter().map(|entry| Compare::Number {
        key: entry.record_key,
        field: NumberField::ModRevision,
        relation: Relation::LessOrEqual,
        to: since,
    });
    Ok(Some(records.chain([range]).collect()))
}
