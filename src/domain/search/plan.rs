//! The query planner: chooses what a search scans.
//!
//! There are no statistics. The planner starts a scan that gives the wanted order, and makes every other way to find the records a
//! [rival](super::probe) of it. Rivals are read only while the scan wastes work, and the first to finish takes over. So a search costs
//! at most a few times its best plan, whatever the data are.
//!
//! The scan is the first of these that applies:
//! 1. single keys, if the filter names them;
//! 2. an index that narrows the search and has the wanted order;
//! 3. what a rival finds, if that is little;
//! 4. a range of keys, if the filter has one;
//! 5. a whole index that has the wanted order; or, if any order will do, the only index that narrows the search;
//! 6. all keys.

use std::{cmp::Reverse, sync::Arc};

use bytes::Bytes;
use meshstore_api::{Result, limits, model::query::Access};

use super::{
    Executor, SearchIndex, Searchable,
    probe::{Probe, Rivals},
    ranges::{IndexPath, Span, key_spans},
};
use crate::query::{
    Field,
    filter::{Check, Conditions, Test},
    order::By,
};

/// Most ranges in the unions of a search. Further alternatives are not served by indexes.
const MAX_UNION_RANGES: usize = 16 * limits::INDEX_RANGES;

/// What the caller needs of a scan.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'w> {
    /// The records in key order.
    KeyOrder,
    /// The records in this order; `None` if no index can have it.
    Sorted(Option<&'w [By]>),
    /// The records in any order that a cursor can continue.
    AnyOrder,
    /// A record for each value of this field.
    Distinct(&'w Field),
    /// The number of records.
    Count,
}

/// What a search reads.
pub(crate) enum Scan<'a> {
    /// The records in these ranges of keys.
    Keys(Vec<Span>),
    /// Records in the order of an index.
    Index(IndexPath<'a>),
    /// Records that were found beforehand.
    Candidates(Arc<Candidates>),
}

/// Existing records, among which are all matches.
pub(crate) struct Candidates {
    /// How they were found.
    pub(crate) access: Access,
    /// Their keys: in order of relevance if `ranked`, otherwise in key order.
    pub(crate) keys: Vec<Bytes>,
    pub(crate) ranked: bool,
}

impl Scan<'_> {
    /// The scan as an explanation for the caller.
    pub(crate) fn access(&self) -> Access {
        match self {
            Self::Keys(spans) if spans.iter().any(Span::is_all) => Access::Scan,
            Self::Keys(_) => Access::Keys,
            Self::Index(path) => path.access(),
            Self::Candidates(candidates) => candidates.access.clone(),
        }
    }
}

impl<'r, S: Searchable> Executor<'r, S> {
    /// Chooses the scan, and keeps its rivals.
    pub(crate) fn plan(
        &mut self,
        indexes: &'r [SearchIndex],
        conditions: &Conditions,
        wanted: Wanted<'_>,
    ) -> Result<Scan<'r>> {
        let scan = match self.cached_winner() {
            Some(winner) => winner,
            None => self.choose(indexes, conditions, wanted)?,
        };
        self.explanation.access = scan.access();
        Ok(scan)
    }

    fn choose(&mut self, indexes: &'r [SearchIndex], conditions: &Conditions, wanted: Wanted<'_>) -> Result<Scan<'r>> {
        let tests: Vec<&Test> = conditions.tests.iter().collect();
        let keys = key_spans(&tests);
        if keys.iter().all(Span::is_single_key) {
            return Ok(Scan::Keys(keys));
        }
        let key_range = keys.first().filter(|range| !range.is_all());
        let mut paths = self.paths(indexes, &tests, wanted)?;
        if let (Some(range), Wanted::KeyOrder | Wanted::AnyOrder | Wanted::Count) = (key_range, wanted) {
            paths.iter_mut().for_each(|path| path.restrict_to(self.source.records(), range));
        }
        let is_distinct = matches!(wanted, Wanted::Distinct(_));
        let ordered = paths.extract_if(.., |path| path.ordered && (path.narrows() || is_distinct)).next();

        let mut rivals: Vec<Probe<'r>> = paths.iter().filter(|path| path.narrows()).map(Probe::of_index).collect();
        rivals.extend(UnionBuilder { indexes, ranges_left: MAX_UNION_RANGES }.unions(conditions, &[]));
        if key_range.is_some() && (ordered.is_some() || !rivals.is_empty()) {
            rivals.push(Probe::of_keys(keys.clone()));
        }
        self.rivals = Rivals::new(rivals);
        if let Some(path) = ordered {
            return Ok(Scan::Index(path));
        }
        // Whether the order is that of an index must not depend on the page, or pages that are chosen by an offset would overlap.
        let may_impose_order = matches!(wanted, Wanted::AnyOrder) && self.rivals.len() == 1;
        self.give_rivals_a_head_start(if may_impose_order { usize::MAX } else { self.paging.size() })?;
        if let Some(winner) = self.take_winner() {
            return Ok(winner);
        }
        for path in paths.into_iter().filter(|_| key_range.is_none()) {
            let is_suitable = match may_impose_order {
                true => path.narrows() && path.index.has_sort_order && path.index.is_unmarked(self.view)?,
                false => matches!(wanted, Wanted::Sorted(_)) && path.ordered,
            };
            if is_suitable {
                self.rivals.dismiss(Some(path.index));
                return Ok(Scan::Index(path));
            }
        }
        self.rivals.dismiss(None);
        Ok(Scan::Keys(keys))
    }

    /// A path for each index, the most promising first.
    fn paths(&self, indexes: &'r [SearchIndex], tests: &[&Test], wanted: Wanted<'_>) -> Result<Vec<IndexPath<'r>>> {
        let sort = match wanted {
            Wanted::Sorted(sort) => sort,
            _ => Some([].as_slice()),
        };
        let covers = |index: &SearchIndex| self.source.fields_for_filter(self.view, index).is_some();
        let mut paths = Vec::new();
        for index in indexes {
            let mut path = IndexPath::new(index, tests, sort);
            path.ordered = !index.multikey
                && match wanted {
                    // A transaction can guard only so many records that are read one by one.
                    Wanted::Count if !self.view.is_uncommitted() || covers(index) => true,
                    Wanted::Distinct(field) => {
                        index.by.iter().take(path.constrained_fields + 1).any(|by| by.field == *field)
                            && (path.narrows() || covers(index))
                    }
                    Wanted::KeyOrder | Wanted::AnyOrder | Wanted::Sorted(_) | Wanted::Count => {
                        path.ordered
                            // A transaction records its range reads from the beginning of the range, which does not fit reading backwards.
                            && !(path.backward && self.view.is_uncommitted())
                            // A mark means that some entry is truncated or otherwise out of order.
                            && index.is_unmarked(self.view)?
                    }
                };
            paths.push(path);
        }
        // The sort is stable: of equally good indexes the first one is taken.
        paths.sort_by_key(|path| Reverse((path.selectivity(), matches!(wanted, Wanted::Count) && covers(path.index))));
        Ok(paths)
    }
}

/// Makes probes for the alternatives of a filter.
struct UnionBuilder<'a> {
    indexes: &'a [SearchIndex],
    ranges_left: usize,
}

impl<'a> UnionBuilder<'a> {
    /// A union for each set of alternatives that can all be narrowed. The `outer` conditions hold, too.
    fn unions(&mut self, conditions: &Conditions, outer: &[&Test]) -> Vec<Probe<'a>> {
        // A list would multiply the ranges of every alternative.
        let common = conditions.tests.iter().filter(|test| !matches!(test.check, Check::In(_)));
        let common: Vec<&Test> = common.chain(outer.iter().copied()).collect();
        let union = |alternatives: &Vec<Conditions>| {
            alternatives.iter().map(|one| self.race(one, &common)).collect::<Option<Vec<_>>>().map(Probe::union)
        };
        conditions.disjunctions.iter().filter_map(union).collect()
    }

    /// A race of all ways to narrow one alternative; `None` if there is none.
    fn race(&mut self, alternative: &Conditions, outer: &[&Test]) -> Option<Probe<'a>> {
        if self.ranges_left == 0 {
            return None;
        }
        let own: Vec<&Test> = alternative.tests.iter().collect();
        let keys = key_spans(&own);
        let tests = [own.as_slice(), outer].concat();
        let mut paths: Vec<_> = self.indexes.iter().map(|index| IndexPath::new(index, &tests, None)).collect();
        let ranges = keys.len() + paths.iter().map(|path| path.spans.len()).sum::<usize>();
        self.ranges_left = self.ranges_left.saturating_sub(ranges);
        paths.retain(|path| path.uses_any(&alternative.tests));
        paths.sort_by_key(|path| Reverse(path.selectivity()));

        let by_keys = (!keys.iter().any(Span::is_all)).then(|| Probe::of_keys(keys));
        let mut probes: Vec<Probe<'a>> = by_keys.into_iter().chain(paths.iter().map(Probe::of_index)).collect();
        probes.extend(self.unions(alternative, outer));
        (!probes.is_empty()).then(|| Probe::race(probes))
    }
}
