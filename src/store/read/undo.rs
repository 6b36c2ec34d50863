//! Undo tables: the values that the index held before a merge changed them, for the views open at that time.

use std::{
    ops::Bound,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
};

use bytes::Bytes;
use crossbeam_skiplist::SkipMap;

use crate::index::engine::Pair;

/// Memory for an entry beyond its key and value, in bytes.
const ENTRY_OVERHEAD: usize = 96;

/// The previous values of the keys that one merge writes. A view older than the merge's revision uses these instead of the index.
pub(crate) struct Undo {
    /// The revision of the index after the merge.
    pub(crate) revision: u64,
    /// Whether the merge is still under way.
    pub(crate) merging: AtomicBool,
    before: SkipMap<Bytes, Option<Bytes>>,
    bytes: AtomicUsize,
}

impl Undo {
    /// An undo table for a merge to `revision` that is about to begin.
    pub(crate) fn new(revision: u64) -> Self {
        Self { revision, merging: AtomicBool::new(true), before: SkipMap::new(), bytes: AtomicUsize::new(0) }
    }

    /// Saves the index's value of a key. This must happen before the index changes: readers look at the index first and at the
    /// undo tables second, so they find either the old value or its copy.
    pub(crate) fn save(&self, key: Bytes, value: Option<Bytes>) {
        let bytes = key.len() + value.as_ref().map_or(0, Bytes::len) + ENTRY_OVERHEAD;
        self.before.insert(key, value);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The value before the merge; `None` if the merge has not changed the key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.before.get(key).map(|entry| entry.value().clone())
    }

    /// The saved values of the keys in `start..end`.
    pub(crate) fn range(&self, start: &[u8], end: Option<&[u8]>) -> Vec<Pair> {
        let bounds = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        self.before.range::<[u8], _>(bounds).map(|entry| (entry.key().clone(), entry.value().clone())).collect()
    }

    /// Approximate memory use, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}
