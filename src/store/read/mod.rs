//! Snapshot reads (MVCC): reads at one revision.
//!
//! No lock is needed, because of the order in which a reader looks:
//!
//! 1. *The memtables, loaded before the index is read.* A table leaves the list only once the index holds its content. Versions
//!    newer than the reader's revision are skipped.
//! 2. *The index.*
//! 3. *The undo tables, loaded after the index was read.* A merge saves the old value of a key there before it changes the index,
//!    so a reader who saw the new value finds the old one here. Of several undo tables newer than the reader's revision the
//!    oldest decides: it holds the value from before the first merge that the reader must not see.
//! 4. *Whether the view is still open.* What a view needs is dropped only after the view was ended. So if it is still open after
//!    the read, nothing was missing.

pub(crate) mod open_views;
pub(crate) mod tables;
mod tombstones;
pub(crate) mod undo;
pub(crate) mod view;

use std::{collections::BTreeMap, ops::Bound, sync::Arc, vec};

use arc_swap::ArcSwap;
use bytes::Bytes;
use meshstore_api::{error::Fault, model::key::successor};

use self::{tables::Tables, tombstones::Tombstones};
use crate::{
    index::engine::{Page, Pair},
    merge::{Merge, Next},
};

/// Most pairs that are read from the index at once.
const PAGE_MAX: usize = 1_024;

/// The revision at which the writer reads: it sees everything written, and no undo table applies to it.
pub(crate) const LATEST: u64 = u64::MAX;

/// The value of a key at a revision.
pub(crate) fn get(tables: &ArcSwap<Tables>, key: &[u8], revision: u64) -> Result<Option<Bytes>, Fault> {
    let before = tables.load();
    if let Some(version) = before.memtable_value(key, revision) {
        return Ok(version);
    }
    let indexed = before.index.engine.get(key)?;
    Ok(tables.load().undo_value(key, revision).unwrap_or(indexed))
}

/// Up to `limit` pairs with `start <= key < end` at a revision, in order. With `back`, the last pairs in reverse order.
pub(crate) fn range(
    tables: &ArcSwap<Tables>,
    start: &[u8],
    end: Option<&[u8]>,
    limit: usize,
    revision: u64,
    back: bool,
) -> Result<Vec<(Bytes, Bytes)>, Fault> {
    let mut found = Vec::new();
    let before = tables.load_full();
    let mut tombstones = Tombstones::new(&before, revision);
    let mut start = Bytes::copy_from_slice(start);
    'seek: while found.len() < limit && end.is_none_or(|end| start[..] < *end) {
        let from = start.clone();
        for pair in merged(tables, &before, &from, end, limit - found.len(), revision, back) {
            match pair? {
                (key, Some(value)) => {
                    found.push((key, value));
                    if found.len() == limit {
                        break;
                    }
                    tombstones.end_run();
                }
                (_, None) if back => {}
                (key, None) => {
                    if let Some(next) = tombstones.pass(&key) {
                        start = next;
                        continue 'seek;
                    }
                }
            }
        }
        break;
    }
    Ok(found)
}

/// The pairs and tombstones of a range in all tables. `limit` is how many the caller expects to read.
fn merged<'a>(
    tables: &'a ArcSwap<Tables>,
    before: &'a Arc<Tables>,
    start: &'a [u8],
    end: Option<&'a [u8]>,
    limit: usize,
    revision: u64,
    back: bool,
) -> impl Iterator<Item = Result<Pair, Fault>> + 'a {
    let mut sources: Vec<Box<dyn Iterator<Item = Result<Next, Fault>> + '_>> = Vec::new();
    for table in before.memtables(revision).filter(|table| !table.is_empty()) {
        match back {
            false => sources.push(Box::new(table.scan(Bound::Included(start), end, revision).with_gaps().map(Ok))),
            true => sources.push(Box::new(table.scan_back(start, end, revision).with_gaps().map(Ok))),
        }
    }
    sources.push(Box::new(IndexCursor {
        tables,
        before: before.clone(),
        rest: Some((Bytes::copy_from_slice(start), end.map(Bytes::copy_from_slice))),
        back,
        revision,
        page: Vec::new().into_iter(),
        page_limit: limit.min(PAGE_MAX),
    }));
    if back { Merge::back(sources) } else { Merge::new(sources) }
}

/// The content of the index as of a revision, read page by page. A key that the index did not have at that revision is passed on
/// as deleted. If such keys were skipped, a range of only newer keys would be read to its end before the memtables could go on.
struct IndexCursor<'a> {
    tables: &'a ArcSwap<Tables>,
    before: Arc<Tables>,
    /// The part of the range that is still to be read; `None` at the end.
    rest: Option<(Bytes, Option<Bytes>)>,
    /// Whether the range is read backwards.
    back: bool,
    revision: u64,
    page: vec::IntoIter<Pair>,
    page_limit: usize,
}

impl IndexCursor<'_> {
    fn fill(&mut self, start: Bytes, end: Option<Bytes>) -> Result<(), Fault> {
        let engine = &self.before.index.engine;
        let Page { pairs, complete } = match self.back {
            false => engine.range(&start, end.as_deref(), self.page_limit)?,
            true => engine.range_back(&start, end.as_deref(), self.page_limit)?,
        };
        // The part of the range that this page covers, and the rest.
        let last = pairs.last().map(|(last, _)| last.clone()).filter(|_| !complete);
        let (covered, rest) = match (last, self.back) {
            (None, _) => ((start, end), None),
            (Some(last), false) => ((start, Some(successor(&last).into())), Some((successor(&last).into(), end))),
            (Some(last), true) => ((last.clone(), end), Some((start, Some(last)))),
        };
        let after = self.tables.load();
        // A key that a merge has removed is missing from the page but is in an undo table. So the whole covered range is
        // looked up there, not only the keys of the page. Newest first, so that the oldest undo table overwrites the others.
        let mut undo_values = BTreeMap::new();
        for undo in after.undo.iter().rev().filter(|undo| undo.revision > self.revision) {
            undo_values.extend(undo.range(&covered.0, covered.1.as_deref()));
        }
        let mut pairs: Vec<Pair> = pairs.into_iter().map(|(key, value)| (key, Some(value))).collect();
        if !undo_values.is_empty() {
            let mut corrected: BTreeMap<Bytes, Option<Bytes>> = pairs.into_iter().collect();
            corrected.extend(undo_values);
            pairs = corrected.into_iter().collect();
            if self.back {
                pairs.reverse();
            }
        }
        self.page = pairs.into_iter();
        self.rest = rest;
        // If a page is not enough, many of the next keys may be deleted.
        self.page_limit = (self.page_limit * 2).min(PAGE_MAX);
        Ok(())
    }
}

impl Iterator for IndexCursor<'_> {
    type Item = Result<Next, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(pair) = self.page.next() {
                return Some(Ok(Next::Pair(pair)));
            }
            let (start, end) = self.rest.take()?;
            if let Err(fault) = self.fill(start, end) {
                return Some(Err(fault));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::{
        tables::{FrozenTable, Index},
        undo::Undo,
        *,
    };
    use crate::{
        checkpoint::Checkpoint,
        index::{engine::Engine, memory::Memory},
        memtable::Memtable,
    };

    const KEYS: usize = 5_000;
    const PAGE: usize = 50;

    /// An index that counts the pairs that were read from it.
    #[derive(Default)]
    struct Counting(Memory, Arc<AtomicUsize>);

    impl Counting {
        fn count(&self, page: Result<Page, Fault>) -> Result<Page, Fault> {
            self.1.fetch_add(page.as_ref().unwrap().pairs.len(), Ordering::Relaxed);
            page
        }
    }

    impl Engine for Counting {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
            self.0.get(key)
        }

        fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
            self.count(self.0.range(start, end, limit))
        }

        fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault> {
            self.count(self.0.range_back(start, end, limit))
        }

        fn write(&self, pairs: &[Pair]) -> Result<(), Fault> {
            self.0.write(pairs)
        }

        fn sync(&self) -> Result<(), Fault> {
            Ok(())
        }

        fn close(self: Box<Self>) -> Result<(), Fault> {
            Ok(())
        }
    }

    #[test]
    fn the_head_of_a_queue_is_found_without_passing_what_was_consumed() {
        let engine = Counting::default();
        let keys: Vec<Bytes> = (0..KEYS).map(|key| format!("{key:06}").into()).collect();
        engine.write(&keys.iter().map(|key| (key.clone(), Some(key.clone()))).collect::<Vec<_>>()).unwrap();
        let read = engine.1.clone();
        let index = Index { engine: Box::new(engine), guard: None, standby: Arc::default() };
        let tables = ArcSwap::from_pointee(Tables::new(1, Arc::new(index)));
        for (revision, key) in (1..).zip(&keys) {
            let head = range(&tables, b"", None, 1, revision - 1, false).unwrap();
            assert_eq!(head, [(key.clone(), key.clone())]);
            let read = read.swap(0, Ordering::Relaxed);
            assert!(read < 200, "{read} pairs of the index were read after {revision} were consumed");
            tables.load().active.insert(revision, key.clone(), None);
        }
    }

    #[test]
    fn pages_of_an_older_revision_read_the_index_once() {
        let engine = Counting::default();
        let table = Memtable::default();
        let undo = Undo::new(9);
        let keys: Vec<Bytes> = (0..KEYS).map(|key| format!("{key:06}").into()).collect();
        for key in &keys {
            table.insert(1, key.clone(), Some(key.clone()));
            undo.save(key.clone(), None);
            engine.write(&[(key.clone(), Some(key.clone()))]).unwrap();
        }
        let read = engine.1.clone();
        let index = Index { engine: Box::new(engine), guard: None, standby: Arc::default() };
        // The view is of revision 5; the table was written into the index at revision 9.
        let frozen = FrozenTable::new(Arc::new(table), Checkpoint { revision: 9, ..Checkpoint::default() }, false);
        frozen.merged.store(true, Ordering::Release);
        let tables =
            Tables { frozen: vec![Arc::new(frozen)], undo: vec![Arc::new(undo)], ..Tables::new(1, Arc::new(index)) };
        let tables = ArcSwap::from_pointee(tables);
        for back in [false, true] {
            let mut found = Vec::new();
            let mut start = Bytes::new();
            let mut end = None;
            loop {
                let page = range(&tables, &start[..], end.as_deref(), PAGE, 5, back).unwrap();
                let Some((last, _)) = page.last().cloned() else { break };
                if back {
                    end = Some(last)
                } else {
                    start = successor(&last).into()
                }
                found.extend(page.into_iter().map(|(key, _)| key));
            }
            if back {
                found.reverse();
            }
            assert_eq!(found, keys);
            let read = read.swap(0, Ordering::Relaxed);
            assert!(read <= KEYS + PAGE, "{read} pairs of the index were read for {KEYS}");
        }
    }
}
