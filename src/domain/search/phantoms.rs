//! Guards against phantoms, for a write that depends on no record matching a filter.

use meshstore_api::{
    Result,
    model::{ScopeId, keyspace, transaction::Compare},
};
use meshstore_core::View;

use super::{
    SearchIndex,
    plan::{IndexPath, Span},
};
use crate::query::filter::Test;

/// A guard that fails if others make a record meet all `conjuncts`. It requires the range of the most selective index to stay empty.
///
/// `None` if no index gives a single range, or if that range has committed entries: their records could begin to match without a
/// change of the index.
pub(crate) fn phantom_guard(
    view: &View,
    mut indexes: Vec<SearchIndex>,
    conjuncts: &[&Test],
) -> Result<Option<Compare>> {
    // The record that begins to match may be the first with a list in an indexed field.
    indexes.iter_mut().for_each(|index| index.multikey = true);
    let paths = indexes.iter().map(|index| IndexPath::new(index, conjuncts, None));
    let paths = paths.filter(|path| path.constrained_fields > 0 && path.spans.len() == 1);
    let Some(path) = paths.max_by_key(IndexPath::selectivity) else { return Ok(None) };
    let Some(span @ Span { start, end: Some(end) }) = path.spans.first() else { return Ok(None) };
    if span.has_entries(&view.committed(), path.index)? {
        return Ok(None);
    }
    let scope = ScopeId::new(keyspace::ENTRIES, path.index.scope);
    let end = scope.key(end).as_bytes().clone();
    Ok(Some(Compare::Unchanged { start: scope.key(start), end, count: 0, since: view.revision() }))
}
