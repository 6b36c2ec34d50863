//! Sorting without an index: a top-k sort over everything that the scan finds.
//!
//! A first page keeps only the keys that may appear on it. A client that requests a second page is likely to read them all, so
//! that page reads ahead and sorts as many keys as the node's cache accepts. Otherwise every page would read all records again.
//! The keys are cached under the query and its revision, so they are never out of date.

use std::{cmp::Ordering, collections::BinaryHeap, sync::Arc};

use bytes::Bytes;
use meshstore_api::{Error, Result, limits};
use meshstore_core::view::Source;

use super::{
    KEY_OVERHEAD_BYTES, Searchable,
    execute::{Executor, LastRecord},
    memory_bytes,
    plan::Scan,
    probe::RECORD_WORK,
};

impl<S: Searchable> Executor<'_, S> {
    /// Fills the page with the matching records in their order. `after`: the last record of the previous page.
    pub(super) fn fill_by_sorting(&mut self, scan: &Scan<'_>, after: Option<LastRecord>) -> Result<()> {
        self.explanation.sorted = true;
        // One extra record shows whether there is a next page.
        let needed = self.paging.size().saturating_add(1);
        let after = after.map(|last| SortEntry { sort_key: last.sort_key, key: last.user_key });
        let cache = after.as_ref().and_then(|_| self.view.cache(self.source.records()));
        let (Some(after), Some(cache), Some(query)) = (&after, cache, self.source.cache_name()) else {
            let sorted = self.sort(scan, after.as_ref(), TopK::new(needed))?;
            return self.push_keys(sorted.keys.get(self.paging.offset..).unwrap_or_default());
        };
        let name = format!("sorted at {} by {:?}: {query}", self.view.revision(), self.paging.index);
        let cached = cache.get::<SortedKeys>(&name);
        if let Some(keys) = cached.as_ref().and_then(|cached| cached.after(&after.key, needed)) {
            return self.push_keys(keys);
        }
        let top_k = TopK::reading_ahead(needed, cache.max_result_bytes());
        let sorted = Arc::new(self.sort(scan, Some(after), top_k)?);
        cache.put(name, Arc::clone(&sorted), memory_bytes(&sorted.keys));
        self.push_keys(&sorted.keys)
    }

    /// Offers all matching records that sort after `after` to `top_k`, and returns the keys that it has kept.
    fn sort(&mut self, scan: &Scan<'_>, after: Option<&SortEntry>, mut top_k: TopK) -> Result<SortedKeys> {
        self.for_each_candidate(scan, None, |executor, key, record| {
            executor.begin_examining(&record)?;
            let Some(sort_key) = executor.source.sort_key_if_match(executor.view, &key, &record)? else {
                return executor.waste(RECORD_WORK).map(|()| true);
            };
            // Most records sort after the page. Reject them before their keys are decoded.
            if top_k.excludes(&sort_key, || key.user_bytes()) {
                return Ok(true);
            }
            let entry = SortEntry { sort_key, key: key.user_bytes() };
            if after.is_none_or(|after| entry > *after) {
                top_k.push(entry)?;
            }
            Ok(true)
        })?;
        Ok(top_k.into_sorted())
    }

    fn push_keys(&mut self, keys: &[Bytes]) -> Result<()> {
        for key in keys {
            if !self.push(self.source.records().key(key), None)? {
                break;
            }
        }
        Ok(())
    }
}

/// The position of a record in the order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SortEntry {
    sort_key: Vec<u8>,
    /// The record's key within its scope.
    key: Bytes,
}

impl SortEntry {
    fn memory_bytes(&self) -> usize {
        self.sort_key.len() + self.key.len() + KEY_OVERHEAD_BYTES
    }
}

/// The smallest entries among those that were pushed.
struct TopK {
    heap: BinaryHeap<SortEntry>,
    bytes: usize,
    /// How many entries must be kept.
    needed: usize,
    /// How many are kept. It shrinks towards `needed` while they take more than `max_bytes`.
    capacity: usize,
    max_bytes: usize,
}

impl TopK {
    /// Keeps `needed` entries.
    fn new(needed: usize) -> Self {
        Self { heap: BinaryHeap::new(), bytes: 0, needed, capacity: needed, max_bytes: limits::SORT_BYTES }
    }

    /// Keeps more than `needed` entries, as long as all fit into `max_bytes`.
    fn reading_ahead(needed: usize, max_bytes: usize) -> Self {
        Self { capacity: usize::MAX, max_bytes: max_bytes.min(limits::SORT_BYTES), ..Self::new(needed) }
    }

    /// Whether the heap is full of entries that sort before this one.
    fn excludes(&self, sort_key: &[u8], key: impl FnOnce() -> Bytes) -> bool {
        let Some(last) = self.heap.peek().filter(|_| self.heap.len() >= self.capacity) else { return false };
        sort_key.cmp(&last.sort_key).then_with(|| key().cmp(&last.key)) == Ordering::Greater
    }

    /// Errors: `Refused` if the needed entries take too much memory.
    fn push(&mut self, entry: SortEntry) -> Result<()> {
        self.bytes += entry.memory_bytes();
        self.heap.push(entry);
        while self.heap.len() > self.capacity || (self.heap.len() > self.needed && self.bytes > self.max_bytes) {
            self.bytes -= self.heap.pop().as_ref().map_or(0, SortEntry::memory_bytes);
            // Shrink the capacity, so that a later entry cannot take the slot of a dropped one that sorts before it.
            self.capacity = self.heap.len();
        }
        if self.bytes > limits::SORT_BYTES { Err(sort_limit_exceeded()) } else { Ok(()) }
    }

    fn into_sorted(self) -> SortedKeys {
        let is_complete = self.heap.len() < self.capacity;
        // Copied, since a slice would keep a whole block in memory.
        let keys = self.heap.into_sorted_vec().iter().map(|entry| Bytes::copy_from_slice(&entry.key)).collect();
        SortedKeys { keys, is_complete }
    }
}

/// The keys of consecutive results of a query.
struct SortedKeys {
    keys: Vec<Bytes>,
    /// Whether no result follows them.
    is_complete: bool,
}

impl SortedKeys {
    /// The keys after `key`; `None` if it is not among them, or if fewer than `needed` follow and there may be more.
    fn after(&self, key: &[u8], needed: usize) -> Option<&[Bytes]> {
        let position = self.keys.iter().position(|sorted| sorted == key)?;
        self.keys.get(position + 1..).filter(|rest| self.is_complete || rest.len() >= needed)
    }
}

fn sort_limit_exceeded() -> Error {
    Error::Refused(format!(
        "the query would have to keep more than {} MiB of keys to sort them; narrow its filter, ask for a smaller limit or \
         offset (a cursor instead of it), or create an index with the fields that it sorts by",
        limits::SORT_BYTES >> 20
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An entry that sorts by its number, and takes about this share of the memory.
    fn entry(number: u8, share: usize) -> SortEntry {
        SortEntry { sort_key: vec![number; limits::SORT_BYTES / share], key: vec![number].into() }
    }

    #[test]
    fn read_ahead_respects_the_memory_limit_without_leaving_a_gap() {
        let mut top_k = TopK::reading_ahead(1, limits::SORT_BYTES);
        for entry in [entry(1, 3), entry(2, 3), entry(3, 3), entry(4, 1_000)] {
            top_k.push(entry).unwrap();
        }
        let sorted = top_k.into_sorted();
        assert_eq!(sorted.keys, [[1].as_slice(), &[2]]);
        assert_eq!(sorted.after(&[1], 1).unwrap(), [[2].as_slice()]);
        assert!(sorted.after(&[1], 2).is_none(), "more results follow");
    }

    #[test]
    fn the_needed_entries_are_not_dropped() {
        let mut top_k = TopK::reading_ahead(3, 1);
        top_k.push(entry(1, 3)).unwrap();
        top_k.push(entry(2, 3)).unwrap();
        assert!(matches!(top_k.push(entry(3, 3)), Err(Error::Refused(_))));
    }
}
