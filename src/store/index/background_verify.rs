//! Verifies the index on disk in the background after a start, while reads use [the data files](super::fallback).
//!
//! No checksum reveals a key that the index has lost, so the index serves no read before a full scan has checked it:
//!
//! 1. Open it, and write into it the runs that it lacked at the start.
//! 2. Scan it, and recompute key count, bytes and hash of each scope. Nothing is written to it meanwhile.
//! 3. Compare these totals with those in the checkpoint of the start. If they differ, the index is removed.
//!
//! Runs that were flushed since the start are [added afterwards](super::background_build).

use std::{
    panic::{self, AssertUnwindSafe},
    sync::{Arc, PoisonError},
};

use meshstore_api::error::Fault;

use super::{
    build::{Batch, next_pairs},
    engine::Engine,
};
use crate::{
    files::{FileSet, disposable::Disposable, format::Reader},
    integrity::Audit,
    merge::Merge,
    pace::Progress,
    recovery::verify::{IndexScan, panic_to_fault},
    shared::Shared,
};

/// The state of a step-by-step verification of the index on disk.
pub(crate) struct Verification {
    pub(crate) index_number: u64,
    /// The files as the manifest listed them at the start.
    pub(crate) files_at_start: Arc<FileSet>,
    /// `None` before the first step: sled takes long to open a large index.
    engine: Option<Box<dyn Engine>>,
    /// The pairs of the runs that are not marked as indexed, as far as they are still to be written.
    unindexed_pairs: Merge<Reader>,
    integrity_check: Box<dyn Audit>,
    /// The revision of the checkpoint that the index is checked against.
    revision: u64,
    scan: IndexScan,
    /// The key at which the scan continues.
    next_key: Vec<u8>,
}

/// The result of a step.
pub(crate) enum Verdict {
    InProgress(Box<Verification>),
    Intact(Box<dyn Engine>),
    /// The index cannot be trusted, and was removed.
    Discarded,
}

impl Verification {
    pub(crate) fn new(shared: &Shared, files_at_start: Arc<FileSet>) -> Result<Box<Self>, Fault> {
        let checkpoint = files_at_start.checkpoint.as_ref().ok_or_else(|| Fault::bug("files without a checkpoint"))?;
        let readers = files_at_start.newest_first().filter(|file| !file.indexed).map(|file| shared.files.read(file));
        Ok(Box::new(Self {
            index_number: shared.files.index(),
            engine: None,
            unindexed_pairs: Merge::new(readers.collect::<Result<Vec<_>, _>>()?),
            integrity_check: shared.auditor.begin(&checkpoint.meta)?,
            revision: checkpoint.revision,
            scan: IndexScan::default(),
            next_key: Vec::new(),
            files_at_start,
        }))
    }

    /// Takes a step. Errors: damage in a data file.
    pub(crate) fn step(mut self: Box<Self>, shared: &Shared) -> Result<Verdict, Fault> {
        if self.engine.is_none()
            && let Some(reason) = shared.index_loader().unusable_reason(self.index_number, &self.files_at_start)?
        {
            tracing::info!(reason, "there is no index: building one");
            self.discard(shared);
            return Ok(Verdict::Discarded);
        }
        let check_result = match panic_to_fault(panic::catch_unwind(AssertUnwindSafe(|| self.advance(shared)))) {
            Ok(Progress::Unfinished) => return Ok(Verdict::InProgress(self)),
            Ok(Progress::Finished) => self.integrity_check.finish(),
            Err(fault) if fault.is_damage() => return Err(fault),
            Err(fault) => Err(fault.to_string()),
        };
        match (check_result, self.engine) {
            (Ok(()), Some(engine)) => {
                tracing::info!(scanned = self.scan.pairs, "scanned the index");
                let mut reclaim = shared.reclaim.lock().unwrap_or_else(PoisonError::into_inner);
                self.scan.dropped.iter().for_each(|prefix| reclaim.add(*prefix, self.revision));
                Ok(Verdict::Intact(engine))
            }
            (check_result, suspect_engine) => {
                tracing::warn!(reason = check_result.err(), "the index may be damaged: rebuilding it");
                remove(shared, self.index_number, suspect_engine);
                Ok(Verdict::Discarded)
            }
        }
    }

    /// Removes the index, or what there is of it.
    pub(crate) fn discard(self, shared: &Shared) {
        remove(shared, self.index_number, self.engine);
    }

    /// Opens the index, writes some unindexed pairs or scans a page. May panic if the index is damaged.
    fn advance(&mut self, shared: &Shared) -> Result<Progress, Fault> {
        let Some(engine) = self.engine.as_deref() else {
            self.engine = Some(shared.index_loader().open_engine(self.index_number)?);
            return Ok(Progress::Unfinished);
        };
        let pairs = next_pairs(&mut self.unindexed_pairs)?;
        if !pairs.is_empty() {
            let mut batch = Batch::new(engine, &shared.files);
            pairs.into_iter().try_for_each(|pair| batch.push(pair))?;
            return batch.write().map(|()| Progress::Unfinished);
        }
        let Some(next_key) = self.scan.check_page(engine, &*self.integrity_check, &self.next_key, None)? else {
            return Ok(Progress::Finished);
        };
        shared.note_index_progress(&next_key);
        self.next_key = next_key;
        Ok(Progress::Unfinished)
    }
}

fn remove(shared: &Shared, index_number: u64, engine: Option<Box<dyn Engine>>) {
    engine.into_iter().for_each(Engine::abandon);
    Disposable::directory(shared.files.disk.clone(), shared.index_loader().index_path(index_number)).dispose();
}
