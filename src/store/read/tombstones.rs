//! The tombstones that a scan passes. Long runs of them are reported to the active memtable as dead ranges, and jumped over if
//! it knows them already (`memtable/dead_ranges.rs`).

use bytes::Bytes;
use meshstore_api::model::key::successor;

use super::LATEST;
use crate::memtable::Memtable;

/// After this many tombstones in a row a scan looks up the dead range at its position, and reports the keys that it has
/// passed since the previous lookup.
const STRIDE: usize = 16;

/// Tracks the runs of tombstones of one scan. A *boundary* is a position between keys, named by the first key after it.
pub(super) struct Tombstones<'a> {
    active: &'a Memtable,
    revision: u64,
    /// The revision for which ranges are reported.
    reported_revision: u64,
    /// Whether the scan goes backwards.
    reverse: bool,
    /// Tombstones since the last live key or the last lookup of a dead range.
    passed: usize,
    /// The boundary up to which the run is reported. `None` in the first stride after a live key, since short runs are not worth a
    /// report.
    reported: Option<Bytes>,
}

impl<'a> Tombstones<'a> {
    pub(super) fn new(active: &'a Memtable, revision: u64, reverse: bool) -> Self {
        let reported_revision = if revision == LATEST { active.highest() } else { revision };
        Self { active, revision, reported_revision, reverse, passed: 0, reported: None }
    }

    /// Returns where an ascending scan from `start` should begin. A queue is read from the same key again and again, so the run
    /// that a scan begins with is reported whole.
    pub(super) fn begin_at(&mut self, start: Bytes) -> Bytes {
        let start = self.active.dead_range(&start, self.revision).map_or(start, |dead| dead.end);
        self.reported = Some(start.clone());
        start
    }

    /// To be called when the scan reaches a live key.
    pub(super) fn end_run(&mut self) {
        self.passed = 0;
        self.reported = None;
    }

    /// To be called when the scan reaches a tombstone. Returns the boundary at which to continue, if the scan can skip
    /// a dead range.
    pub(super) fn pass(&mut self, key: &[u8]) -> Option<Bytes> {
        self.passed += 1;
        if self.passed < STRIDE {
            return None;
        }
        self.passed = 0;
        // A copy, since the key may be a slice of a block.
        let reached = if self.reverse { Bytes::copy_from_slice(key) } else { successor(key).into() };
        let jump =
            self.active.dead_range(key, self.revision).map(|dead| if self.reverse { dead.start } else { dead.end });
        if let Some(reported) = self.reported.take() {
            let passed = if self.reverse { reached.clone()..reported } else { reported..reached.clone() };
            self.active.add_dead_range(passed, self.reported_revision);
        }
        self.reported = Some(jump.clone().unwrap_or(reached));
        jump
    }
}
