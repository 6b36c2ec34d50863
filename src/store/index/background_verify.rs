//! Proves in steps that the index on disk is whole, while readers use [the data files](super::fallback).
//!
//! A key that the index has lost shows in no checksum, so nobody reads the index before all of it is counted. It gets the runs that
//! it lacked at the start, and then stands still while it is counted against the accounts of that moment. What was flushed since
//! is [added afterwards](super::background_build).

use std::{
    panic::{self, AssertUnwindSafe},
    sync::{Arc, PoisonError},
};

use meshstore_api::error::Fault;

use super::{
    build::{Batch, take_step},
    engine::Engine,
};
use crate::{
    files::{FileSet, disposable::Disposable, format::Reader},
    integrity::Audit,
    merge::Merge,
    recovery::verify::{IndexScan, panic_to_fault},
    shared::Shared,
};

/// The state of a step-by-step verification of the index on disk.
pub(crate) struct Verification {
    /// The number of the index.
    pub(crate) number: u64,
    /// The files as the manifest listed them at the start.
    pub(crate) set: Arc<FileSet>,
    /// `None` before the first step: sled takes long to open a large index.
    engine: Option<Box<dyn Engine>>,
    /// The pairs that the index may lack.
    missing: Merge<Reader>,
    audit: Box<dyn Audit>,
    revision: u64,
    counted: IndexScan,
    /// The first key that is not counted.
    next: Vec<u8>,
}

/// How a step has ended.
pub(crate) enum Verdict {
    InProgress(Box<Verification>),
    Intact(Box<dyn Engine>),
    /// The index cannot be trusted, and was removed.
    Discarded,
}

impl Verification {
    pub(crate) fn new(shared: &Shared, set: Arc<FileSet>) -> Result<Box<Self>, Fault> {
        let checkpoint = set.checkpoint.as_ref().ok_or_else(|| Fault::bug("files without a checkpoint"))?;
        let missing = set.newest_first().filter(|file| !file.indexed).map(|file| shared.files.read(file));
        Ok(Box::new(Self {
            number: shared.files.index(),
            engine: None,
            missing: Merge::new(missing.collect::<Result<Vec<_>, _>>()?),
            audit: shared.auditor.begin(&checkpoint.meta)?,
            revision: checkpoint.revision,
            counted: IndexScan::default(),
            next: Vec::new(),
            set,
        }))
    }

    /// Takes a step. Errors: damage in a data file.
    pub(crate) fn step(mut self: Box<Self>, shared: &Shared) -> Result<Verdict, Fault> {
        if self.engine.is_none()
            && let Some(reason) = shared.index_loader().unusable_reason(self.number, &self.set)?
        {
            tracing::info!(reason, "there is no index: building one");
            self.discard(shared);
            return Ok(Verdict::Discarded);
        }
        let proven = match panic_to_fault(panic::catch_unwind(AssertUnwindSafe(|| self.advance(shared)))) {
            Ok(true) => return Ok(Verdict::InProgress(self)),
            Ok(false) => self.audit.finish(),
            Err(fault) if fault.is_damage() => return Err(fault),
            Err(fault) => Err(fault.to_string()),
        };
        match (proven, self.engine) {
            (Ok(()), Some(engine)) => {
                tracing::info!(scanned = self.counted.pairs, "scanned the index");
                let mut reclaim = shared.reclaim.lock().unwrap_or_else(PoisonError::into_inner);
                self.counted.dropped.iter().for_each(|prefix| reclaim.add(*prefix, self.revision));
                Ok(Verdict::Intact(engine))
            }
            (proven, broken) => {
                tracing::warn!(reason = proven.err(), "the index may be damaged: rebuilding it");
                remove(shared, self.number, broken);
                Ok(Verdict::Discarded)
            }
        }
    }

    /// Removes the index, or what there is of it.
    pub(crate) fn discard(self, shared: &Shared) {
        remove(shared, self.number, self.engine);
    }

    /// Opens the index, adds some pairs or counts some; false when all are counted. May panic if the index is damaged.
    fn advance(&mut self, shared: &Shared) -> Result<bool, Fault> {
        let Some(engine) = self.engine.as_deref() else {
            self.engine = Some(shared.index_loader().open_engine(self.number)?);
            return Ok(true);
        };
        let missing = take_step(&mut self.missing)?;
        if !missing.is_empty() {
            let mut batch = Batch::new(engine, &shared.files);
            missing.into_iter().try_for_each(|pair| batch.push(pair))?;
            return batch.write().map(|()| true);
        }
        let Some(next) = self.counted.page(engine, &*self.audit, &self.next, None)? else { return Ok(false) };
        shared.note_index_progress(&next);
        self.next = next;
        Ok(true)
    }
}

fn remove(shared: &Shared, number: u64, engine: Option<Box<dyn Engine>>) {
    engine.into_iter().for_each(Engine::abandon);
    Disposable::directory(shared.files.disk.clone(), shared.index_loader().index_path(number)).dispose();
}
