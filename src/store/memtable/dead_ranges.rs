//! Ranges of keys that are known to hold only tombstones, so that scans can jump over them.
//!
//! A queue is read at its head, where the consumed entries remain as tombstones until a compaction removes them.
//! Without this each read would walk over all of them.
//!
//! A reader that has passed many tombstones in a row reports their range, with its revision. The range is kept if the
//! active memtable has nothing in it that is newer, and from then on it is empty for all readers of that revision or a
//! later one. The writer maintains this invariant: it removes every key that it writes a value for from the ranges,
//! before that revision can be read. Either the reader's check sees such a key, or the writer sees the range, since the
//! writer inserts first and both take the lock.
//!
//! The ranges belong to the active memtable. When that is frozen, the next one inherits them.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::{Bound, Range},
};

use bytes::Bytes;
use meshstore_api::model::key::successor;
use meshstore_platform::sabotage::Bug;

/// Max ranges that a new memtable inherits. Each write looks its key up among them.
const INHERITED_RANGES: usize = 4_096;

/// Disjoint ranges without live keys, by their first key.
#[derive(Default)]
pub(super) struct DeadRanges(BTreeMap<Bytes, DeadRange>);

#[derive(Clone)]
struct DeadRange {
    /// The first key after the range.
    end: Bytes,
    /// The first revision at which the range is known to be empty.
    since: u64,
}

impl DeadRanges {
    fn around(&self, key: &[u8]) -> Option<(&Bytes, &DeadRange)> {
        let before = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.filter(|(_, range)| key < &range.end[..])
    }

    /// The range that contains a key, if that is empty at the revision.
    pub(super) fn containing(&self, key: &[u8], revision: u64) -> Option<Range<Bytes>> {
        let (start, range) = self.around(key).filter(|(_, range)| range.since <= revision)?;
        Some(start.clone()..range.end.clone())
    }

    /// The newest ranges, without those whose tombstones a base of this revision has removed.
    pub(super) fn newer_than(&self, base_revision: u64) -> Self {
        let mut ranges: Vec<_> = self.0.iter().filter(|(_, range)| range.since > base_revision).collect();
        ranges.sort_by_key(|(_, range)| Reverse(range.since));
        ranges.truncate(INHERITED_RANGES);
        Self(ranges.into_iter().map(|(start, range)| (start.clone(), range.clone())).collect())
    }

    /// Adds a range, and joins it with those that it touches.
    pub(super) fn add(&mut self, mut start: Bytes, mut end: Bytes, mut since: u64) {
        while let Some((first, overlapping)) =
            self.0.range(..=end.clone()).next_back().filter(|(_, range)| range.end >= start)
        {
            let first = first.clone();
            end = end.max(overlapping.end.clone());
            since = since.max(overlapping.since);
            self.0.remove(&first);
            start = start.min(first);
        }
        self.0.insert(start, DeadRange { end, since });
    }

    /// Cuts a key out of its range, if it is in one.
    pub(super) fn remove_key(&mut self, key: &[u8]) {
        let Some((start, range)) = self.around(key).filter(|_| !Bug::DeadRangeKept.is_on()) else { return };
        let start = start.clone();
        let range = range.clone();
        self.0.remove(&start);
        if start[..] < *key {
            self.0.insert(start, DeadRange { end: Bytes::copy_from_slice(key), since: range.since });
        }
        let next = Bytes::from(successor(key));
        if next < range.end {
            self.0.insert(next, range);
        }
    }
}
