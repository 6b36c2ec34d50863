//! Guards against phantoms, for a write that depends on no record matching a filter.

use meshstore_api::{
    Result,
    model::{ScopeId, key::prefix_end, keyspace, transaction::Compare},
};
use meshstore_core::View;

use super::{
    SearchIndex,
    plan::{ENTRIES, IndexPath, Span},
};
use crate::query::filter::Test;

/// An index is guarded by at most this many ranges.
const MAX_RANGES: usize = 16;

/// Guards that fail if others make a record meet all `conjuncts`: on the ranges of the index that narrows them most, in the committed
/// state of the view. `None` if no index narrows them to few entries.
pub(crate) fn phantom_guards(
    view: &View,
    mut indexes: Vec<SearchIndex>,
    conjuncts: &[&Test],
) -> Result<Option<Vec<Compare>>> {
    // The record that begins to match may be the first with a list in an indexed field.
    indexes.iter_mut().for_each(|index| index.multikey = true);
    let paths = indexes.iter().map(|index| IndexPath::new(index, conjuncts, None));
    let paths = paths.filter(|path| path.constrained_fields > 0 && path.spans.len() <= MAX_RANGES);
    let Some(path) = paths.max_by_key(IndexPath::selectivity) else { return Ok(None) };
    let committed = view.committed();
    let scope = ScopeId::new(keyspace::ENTRIES, path.index.scope);
    let mut guards = Vec::new();
    for Span { start, end } in &path.spans {
        let count = committed.entries(scope.scope, start, end.as_deref(), ENTRIES)?.len();
        let end = end.as_ref().map(|end| scope.key(end).as_bytes().clone()).or_else(|| prefix_end(&scope.prefix()));
        let Some(end) = end.filter(|_| count < ENTRIES) else { return Ok(None) };
        guards.push(Compare::Unchanged { start: scope.key(start), end, count: count as u64, since: view.revision() });
    }
    Ok(Some(guards))
}
