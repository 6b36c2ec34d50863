//! The merger: keeps the index up to date with the data files, in small steps alongside readers.
//!
//! Readers get an index only after a [pass](super::pass) has compared it with the files. An index found at startup usually lacks
//! the newest runs; the differences are written, and a second pass must then find no difference. An index is discarded if it
//! breaks, if a snapshot or a rewrite has replaced the files, if it is encrypted and a compaction has overtaken it, or if the
//! disk has no space to spare. A new one is built when there is space for it.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use meshstore_api::error::Fault;
use meshstore_platform::{Step, Worker};

use super::{
    Index,
    engine::ROOM_BYTES,
    is_indexed,
    pass::{Pass, can_merge},
};
use crate::{
    EngineKind,
    files::{FileSet, disposable::Disposable},
    pace::{Pace, Progress},
    read::tables::ReadyIndex,
    shared::{Shared, WorkerExitGuard},
};

/// How soon to check again whether the last reader has released an index that is to be closed.
const CLOSE_POLL: Duration = Duration::from_millis(1);
/// How soon to try again to build an index.
const BUILD_RETRY: Duration = Duration::from_secs(5);
/// How much larger an index may be than the pairs in it.
const INDEX_GROWTH_FACTOR: u64 = 3;

/// The worker that maintains the index.
pub(crate) struct Merger {
    shared: Arc<Shared>,
    // Fields are dropped in this order: the index is closed before the worker counts as ended.
    current: Option<Current>,
    /// Whether the index that was on disk at startup, if any, has been tried.
    has_tried_existing: bool,
    /// Free space that an index must leave. It rises to what was free when the disk ran short of space, so that the next index
    /// does not cause another shortage.
    floor_bytes: u64,
    _exit: WorkerExitGuard,
}

/// The index that the merger works on.
struct Current {
    index: Arc<Index>,
    number: u64,
    /// The generation of the files that it copies.
    generation: u64,
    stage: Stage,
    pass: Option<Pass>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It is being built from scratch.
    Building,
    /// It was found on disk.
    Verifying,
    /// It was found on disk, and differed from the files.
    VerifyingAgain,
    /// Readers use it, and it has the content of this revision.
    Serving(u64),
}

impl Merger {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let _exit = WorkerExitGuard(shared.clone());
        let floor_bytes = shared.options.floor_bytes;
        Self { shared, current: None, has_tried_existing: false, floor_bytes, _exit }
    }

    /// Gets the index ready without a pause, unless there is no space for it.
    pub(crate) fn prepare(&mut self) -> Result<(), Fault> {
        while self.advance()? == Step::Again {}
        Ok(())
    }

    fn is_on_disk(&self) -> bool {
        self.shared.options.engine == EngineKind::Sled
    }

    /// Whether the index can grow by `bytes` without taking the space that a running node needs.
    fn has_free_space(&self, bytes: u64) -> Result<bool, Fault> {
        let needed = bytes.saturating_add(self.floor_bytes).saturating_add(2 * ROOM_BYTES);
        Ok(!self.is_on_disk()
            || (self.shared.spare_bytes()? > bytes && self.shared.files.unreserved_bytes()? >= needed))
    }

    /// Opens the index that was on disk at startup, or else creates one. `None` if there is no space.
    fn open(&mut self, set: &FileSet) -> Result<Option<Current>, Fault> {
        let files = &self.shared.files;
        let current = |stage| {
            let index = Arc::new(Index::open(&self.shared));
            Some(Current { index, number: files.index_number(), generation: set.generation, stage, pass: None })
        };
        let path = files.index_path();
        if !std::mem::replace(&mut self.has_tried_existing, true)
            && files.disk.exists(&path).map_err(|error| Fault::io("looking for", &path, &error))?
        {
            if self.is_on_disk() && set.generation == 0 && self.has_free_space(0)? {
                return Ok(current(Stage::Verifying));
            }
            Disposable::directory(files.disk.clone(), path).dispose();
        }
        if !self.has_free_space(indexed_bytes(set).saturating_mul(INDEX_GROWTH_FACTOR))? {
            return Ok(None);
        }
        match files.commit_new_index() {
            Err(fault) if fault.is_full() => Ok(None),
            committed => committed.map(|()| current(Stage::Building)),
        }
    }

    /// Withdraws the index from readers, and marks it for removal.
    fn discard(&self, current: Current) {
        current.index.discard();
        self.shared.index_pending.store(true, Ordering::Release);
        self.shared.update(|tables| tables.index = None);
    }

    /// Does the next piece of work. [`Step::Again`] if there is more.
    fn advance(&mut self) -> Result<Step, Fault> {
        let set = Arc::clone(&self.shared.tables.load().files);
        let Some(mut current) = self.current.take() else {
            self.current = self.open(&set)?;
            let was_pending = self.shared.index_pending.swap(self.current.is_some(), Ordering::AcqRel);
            if self.current.is_none() && was_pending {
                tracing::warn!("no disk space for the index: reading directly from the files until space is freed");
            }
            return Ok(if self.current.is_some() { Step::Again } else { Step::WaitFor(BUILD_RETRY) });
        };
        let uses_needed_space = self.is_on_disk() && self.shared.spare_bytes()? == 0;
        if uses_needed_space {
            self.floor_bytes = self.floor_bytes.max(self.shared.files.unreserved_bytes()?);
        }
        let is_replaced = current.generation != set.generation || current.number < self.shared.rewrite().first_number;
        if uses_needed_space || current.index.is_broken() || is_replaced || !current.can_catch_up(&set) {
            // If a new index broke while it was built, the next one may break too, so the retry is delayed.
            let has_build_failed = current.stage == Stage::Building && current.index.is_broken();
            self.discard(current);
            return Ok(if has_build_failed { Step::WaitFor(BUILD_RETRY) } else { Step::Again });
        }
        let next = current.advance(&self.shared, set);
        self.current = Some(current);
        next
    }

    /// Closes the index, and marks the store as closed cleanly for the next start.
    fn close(&mut self) -> Result<Step, Fault> {
        // This worker ends last, because any commit by the other two would clear that mark.
        if *self.shared.ended_workers.borrow() < 2 {
            return Ok(Step::WaitFor(CLOSE_POLL));
        }
        if !self.shared.tables.load().is_closed {
            self.shared.update(|tables| {
                tables.index = None;
                tables.is_closed = true;
            });
        }
        self.shared.release_unused();
        // A reader may still use the index, but only for the duration of one read.
        if self.current.as_ref().is_some_and(|current| Arc::strong_count(&current.index) > 1) {
            return Ok(Step::WaitFor(CLOSE_POLL));
        }
        let index = self.current.take().and_then(|current| Arc::into_inner(current.index));
        match index.map_or(Ok(()), Index::close).and_then(|()| self.shared.files.commit_clean()) {
            // The next start then sees an unclean shutdown, but no data is lost.
            Err(fault) if fault.is_full() => tracing::warn!(%fault, "the store is not marked as closed"),
            closed => closed?,
        }
        Ok(Step::Done)
    }
}

impl Current {
    /// Whether a pass can bring the index to these files. Only a comparison finds the keys that a newer base has dropped.
    fn can_catch_up(&self, set: &FileSet) -> bool {
        match self.stage {
            _ if self.index.is_ordered || self.pass.is_some() => true,
            Stage::Building => true,
            Stage::Verifying | Stage::VerifyingAgain => false,
            Stage::Serving(revision) => can_merge(revision, set),
        }
    }

    /// Begins a pass to the revision of these files if the index is behind, or continues with the one in progress.
    fn advance(&mut self, shared: &Shared, set: Arc<FileSet>) -> Result<Step, Fault> {
        let Some(mut pass) = self.pass.take() else {
            let indexed_revision = match self.stage {
                Stage::Serving(revision) if revision == set.revision() => return Ok(Step::Wait),
                Stage::Serving(revision) => Some(revision),
                Stage::Building | Stage::Verifying | Stage::VerifyingAgain => None,
            };
            self.pass = Some(Pass::begin(&self.index, indexed_revision, set, &*shared.auditor)?);
            return Ok(Step::Again);
        };
        // A verification expects to find no difference, so its files must stay the same.
        if matches!(self.stage, Stage::Building | Stage::Serving(_)) {
            pass = pass.follow(&self.index, set, &*shared.auditor)?;
        }
        let progress = pass.step(&self.index, shared.options.merge_pairs.max(1))?;
        if self.index.call(|engine| Ok(engine.sync_frees_space())) == Some(true) {
            self.index.sync()?;
        }
        match progress {
            Progress::Unfinished => self.pass = Some(pass),
            Progress::Finished => self.finish(shared, pass)?,
        }
        Ok(Step::Again)
    }

    fn finish(&mut self, shared: &Shared, pass: Pass) -> Result<(), Fault> {
        let Pass { files, revision, scanned, written, .. } = pass;
        if written > 0 {
            // Not needed for correctness, but it saves work at the next start, and lets the engine free space.
            self.index.sync()?;
        }
        match self.stage {
            _ if self.index.is_broken() => {}
            Stage::Verifying if written > 0 => {
                tracing::info!(pairs = written, "brought the index up to date");
                self.stage = Stage::VerifyingAgain;
                self.pass = Some(Pass::begin(&self.index, None, files, &*shared.auditor)?);
            }
            Stage::VerifyingAgain if written > 0 => {
                self.index
                    .mark_broken(&Fault::new(format!("it has not kept {written} pairs that were written into it")));
            }
            Stage::Verifying | Stage::VerifyingAgain => {
                tracing::info!(scanned, "scanned the index");
                self.serve(shared, revision);
            }
            Stage::Building => {
                tracing::info!(pairs = written, "built the index");
                self.serve(shared, revision);
            }
            Stage::Serving(_) => self.serve(shared, revision),
        }
        Ok(())
    }

    /// Publishes the index to readers, as up to date at a revision.
    fn serve(&mut self, shared: &Shared, revision: u64) {
        self.stage = Stage::Serving(revision);
        shared.update(|tables| {
            if tables.files.generation == self.generation {
                tables.index = Some(ReadyIndex { index: Arc::clone(&self.index), revision });
                shared.index_pending.store(false, Ordering::Release);
            }
        });
    }
}

/// Size of the pairs that belong in the index, before compression.
fn indexed_bytes(set: &FileSet) -> u64 {
    set.scopes().filter(|scope| is_indexed(&scope.prefix)).map(|scope| scope.raw_bytes).sum()
}

impl Worker for Merger {
    fn step(&mut self) -> Result<Step, Fault> {
        if self.shared.is_closing() {
            return self.close();
        }
        if let Some(delay) = self.shared.verification_delay().filter(|_| !self.has_tried_existing) {
            return Ok(Step::WaitFor(delay));
        }
        let pace = Pace::begin(&*self.shared.environment.clock);
        match self.advance()? {
            Step::Again => Ok(pace.next(&*self.shared.environment.clock, false)),
            wait => Ok(wait),
        }
    }
}
