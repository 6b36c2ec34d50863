//! Scrubbing: reads all data files once after each start. That verifies every checksum and count, and compares key count, bytes
//! and hash of each scope with the newest checkpoint.
//!
//! It happens after a clean shutdown, too, since a bit on the disk may flip while the node is down. A small store is scrubbed
//! [before it serves](crate::recovery::start), a large one by the compactor while it serves.

use std::path::Path;

use meshstore_api::error::Fault;

use crate::{
    checkpoint::Checkpoint,
    index::engine::Pair,
    integrity::{Audit, Auditor},
    merge::Merge,
    pace::{Progress, STEP_BYTES, pair_bytes},
};

/// A scrub of a set of files, which are read through readers of type `R`.
pub(crate) struct Scrub<R> {
    pairs: Merge<R>,
    integrity_check: Box<dyn Audit>,
    /// The size of the pairs that were checked so far.
    pub(crate) checked_bytes: u64,
}

impl<R: Iterator<Item = Result<Pair, Fault>>> Scrub<R> {
    /// Begins to scrub the files of a store, given newest first, with the checkpoint of the newest.
    pub(crate) fn begin(
        readers: impl IntoIterator<Item = R>,
        checkpoint: &Checkpoint,
        auditor: &dyn Auditor,
    ) -> Result<Self, Fault> {
        Ok(Self { pairs: Merge::new(readers), integrity_check: auditor.begin(&checkpoint.meta)?, checked_bytes: 0 })
    }

    /// Checks some pairs. Errors: damage, with file and offset.
    pub(crate) fn step(&mut self) -> Result<Progress, Fault> {
        let step_end = self.checked_bytes + STEP_BYTES as u64;
        while self.checked_bytes < step_end {
            let Some(pair) = self.pairs.next().transpose()? else { return Ok(Progress::Finished) };
            self.checked_bytes += pair_bytes(&pair) as u64;
            if let (key, Some(value)) = pair
                && self.integrity_check.is_live(&key)
            {
                self.integrity_check.count(&key, &value)?;
            }
        }
        Ok(Progress::Unfinished)
    }

    /// Compares the totals, after the last step. Errors: how they differ.
    pub(crate) fn compare(self) -> Result<(), String> {
        self.integrity_check.finish()
    }

    /// Like [`Scrub::compare`]; a difference is damage of the files in this directory.
    pub(crate) fn finish(self, directory: &Path) -> Result<(), Fault> {
        self.compare().map_err(|difference| {
            let directory = directory.display();
            Fault::damage(format!(
                "the files in {directory} do not match their recorded counts and hashes: {difference}"
            ))
        })
    }
}
