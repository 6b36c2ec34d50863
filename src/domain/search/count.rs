//! Index-only scan: counts matching records by a covering index, without reading them.
//!
//! The filter is evaluated on the entries ([`EntryFilter`]). That takes time in proportion to the matches, and no memory.

use meshstore_api::{Result, model::query::Explanation};
use meshstore_core::View;

use super::{
    Executor, Paging, SearchIndex, Searchable,
    entry_filter::EntryFilter,
    plan::{IndexPath, narrows_keys},
};
use crate::query::filter::Test;

/// Counts the matching records. `conjuncts` are conditions that hold for all of them. `report` receives the
/// explanation, even if the count fails; its `values_examined` is the number of records that had to be read.
///
/// `None` if no index is suitable, and the records must be read. An index is suitable if it has all fields of the filter, and
/// narrows the search as much as any other. Also `None` if the filter narrows the range of keys, since scanning that range may
/// be cheaper.
pub(crate) fn count<S: Searchable>(
    source: &S,
    view: &View,
    indexes: &[SearchIndex],
    conjuncts: &[&Test],
    report: impl FnOnce(&Explanation),
) -> Result<Option<u64>> {
    if narrows_keys(conjuncts) {
        return Ok(None);
    }
    let paths: Vec<_> = indexes.iter().map(|index| IndexPath::new(index, conjuncts, None)).collect();
    let best = paths.iter().map(IndexPath::selectivity).max();
    let mut narrowest = paths.iter().filter(|path| path.constrained_fields > 0 && Some(path.selectivity()) == best);
    let covering = narrowest.find_map(|path| Some((path, EntryFilter::new(source, view, path.index)?)));
    let Some((path, mut filter)) = covering else { return Ok(None) };
    let paging = Paging::all();
    let explanation = Explanation { access: path.access(false), ..Explanation::default() };
    let mut executor = Executor::new(source, view, &paging, explanation);
    let counted = executor.scan_index(path, None, |executor, entry| {
        let matches = match executor.examine_entry(&mut filter, entry)? {
            Some(matches) => matches,
            None => executor.examine(&entry.record_key, &executor.record(&entry.record_key)?)?,
        };
        executor.explanation.returned += u64::from(matches);
        Ok(true)
    });
    report(executor.explanation());
    counted.map(|()| Some(executor.explanation.returned))
}
