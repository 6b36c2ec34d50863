//! The tombstones that a scan passes. Long runs of them are reported to the active memtable as dead ranges, and jumped over if
//! it knows them already (`memtable/dead_ranges.rs`).

use bytes::Bytes;
use meshstore_api::model::key::successor;

use super::{LATEST, tables::Tables};

/// After so many tombstones in a row a scan looks for a dead range, and reports what it has passed since it last looked.
const STRIDE: usize = 16;

/// Follows the runs of tombstones of one scan.
pub(super) struct Tombstones<'a> {
    tables: &'a Tables,
    revision: u64,
    /// The revision for which ranges are reported; `None` if newer versions may be outside of the active memtable.
    reported_revision: Option<u64>,
    /// Tombstones since the last live key or the last look.
    passed: usize,
    /// Where the unreported part of the run begins. `None` in its first stride, since short runs are not worth a report.
    unreported: Option<Bytes>,
}

impl<'a> Tombstones<'a> {
    pub(super) fn new(tables: &'a Tables, revision: u64) -> Self {
        let shown = if revision == LATEST { tables.active.highest() } else { revision };
        let reported_revision = tables.active.lowest().is_some_and(|lowest| lowest <= shown).then_some(shown);
        Self { tables, revision, reported_revision, passed: 0, unreported: None }
    }

    /// The scan has met a live key.
    pub(super) fn end_run(&mut self) {
        self.passed = 0;
        self.unreported = None;
    }

    /// The scan has met a tombstone. Returns the key at which it should go on, if it can jump.
    pub(super) fn pass(&mut self, key: &Bytes) -> Option<Bytes> {
        self.passed += 1;
        if self.passed < STRIDE {
            return None;
        }
        self.passed = 0;
        let active = &self.tables.active;
        let next = Bytes::from(successor(key));
        let jump = active.end_of_dead_range(key, self.revision);
        if let Some(start) = self.unreported.take()
            && let Some(revision) = self.reported_revision
        {
            active.add_dead_range(start, next.clone(), revision);
        }
        self.unreported = Some(jump.clone().unwrap_or(next));
        jump
    }
}
