//! The flusher: writes frozen memtables to disk as runs, oldest first.
//!
//! A run is written only once the log is durable up to the same position, so no run ever holds what the log could still lose. The
//! run and its directory entry are synced, then the manifest names it, and only then is the flush announced.
//!
//! A tombstone is left out if no file has its key: a key that is written and deleted between two flushes never reaches the disk.
//!
//! The flusher also frees the memtables and files that readers no longer use, so that no reader and no writer waits for that.
//!
//! On a full disk the flush waits: the table stays in memory and in the log, and its run is written from the start when there is
//! free space.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::key::successor};
use meshstore_platform::{Step, Worker};
use tokio::sync::watch;

use crate::{
    files::{
        FileSet,
        format::{FileKind, Writer},
    },
    pace::{DISK_FULL_RETRY, Progress, STEP_BYTES, pair_bytes},
    read::tables::FrozenTable,
    shared::{Shared, WorkerExitGuard},
};

/// How soon to check again whether the log is durable far enough. It nearly always is: entries are applied after a quorum has
/// synced them.
const DURABLE_POLL: Duration = Duration::from_millis(5);
/// How soon to check again whether the last reader has released the tables that are to be freed.
const RELEASE_POLL: Duration = Duration::from_millis(100);
/// A run that took longer than this to write is logged.
const SLOW_FLUSH: Duration = Duration::from_secs(10);

/// The worker that writes frozen memtables as runs.
pub(crate) struct Flusher {
    shared: Arc<Shared>,
    durable: watch::Receiver<u64>,
    flush: Option<Flush>,
    /// Whether the last attempt found no space.
    disk_full: bool,
    _exit: WorkerExitGuard,
}

struct Flush {
    frozen: Arc<FrozenTable>,
    /// The generation of the files below the run.
    generation: u64,
    /// The number of the run file.
    number: u64,
    writer: Writer,
    last_key: Option<Bytes>,
    started_at: Duration,
}

impl Flusher {
    pub(crate) fn new(shared: Arc<Shared>, durable: watch::Receiver<u64>) -> Self {
        let _exit = WorkerExitGuard(shared.clone());
        Self { shared, durable, flush: None, disk_full: false, _exit }
    }

    fn begin(&mut self) -> Result<Step, Fault> {
        let tables = self.shared.tables.load();
        let files = &self.shared.files;
        let Some(frozen) = tables.frozen.last() else { return Ok(Step::Wait) };
        // If the generations differ, an install is replacing this table.
        if files.set().generation != tables.files.generation
            || *self.durable.borrow() < frozen.checkpoint.position.index
        {
            return Ok(Step::WaitFor(DURABLE_POLL));
        }
        let number = files.new_number();
        self.flush = Some(Flush {
            frozen: Arc::clone(frozen),
            generation: tables.files.generation,
            number,
            writer: files.create(number, FileKind::Run, &frozen.checkpoint)?,
            last_key: None,
            started_at: self.shared.environment.clock.monotonic(),
        });
        Ok(Step::Again)
    }

    fn finish(&mut self, flush: Flush) -> Result<(), Fault> {
        let Flush { frozen, generation, number, writer, started_at, .. } = flush;
        let files = &self.shared.files;
        let run = files.open_new(number, FileKind::Run, &frozen.checkpoint, writer.finish_with_map()?)?;
        let bytes = run.bytes;
        files.commit(generation, |set| {
            set.runs.push(run);
            set.checkpoint = Some(Arc::new(frozen.checkpoint.clone()));
        })?;
        self.shared.publish_files();
        let elapsed = self.shared.environment.clock.monotonic().saturating_sub(started_at);
        if elapsed > SLOW_FLUSH {
            tracing::warn!(bytes, took_ms = elapsed.as_millis(), position = %frozen.checkpoint.position, "slow flush");
        }
        self.shared.merger.raise();
        self.shared.compactor.raise();
        Ok(())
    }

    fn write(&mut self) -> Result<Step, Fault> {
        let Some(mut flush) = self.flush.take() else { return self.begin() };
        // Loaded again for each step, so that a flush does not pin the files that a compaction replaces meanwhile.
        let older = self.shared.files.set();
        match flush.write_next_pairs(&older)? {
            Progress::Unfinished => self.flush = Some(flush),
            Progress::Finished => {
                self.finish(flush)?;
                self.disk_full = false;
            }
        }
        Ok(Step::Again)
    }
}

impl Flush {
    fn write_next_pairs(&mut self, older: &FileSet) -> Result<Progress, Fault> {
        let mut bytes = 0;
        let start = self.last_key.as_deref().map(successor).unwrap_or_default();
        for pair in self.frozen.table.newest_from(&start) {
            let pair = pair?;
            bytes += pair_bytes(&pair);
            let (key, value) = pair;
            if value.is_some() || older.may_contain(&key) {
                self.writer.push(&key, value.as_deref())?;
            }
            if bytes >= STEP_BYTES {
                self.last_key = Some(key);
                return Ok(Progress::Unfinished);
            }
        }
        Ok(Progress::Finished)
    }
}

impl Worker for Flusher {
    fn step(&mut self) -> Result<Step, Fault> {
        if self.shared.is_closing() {
            // Nothing is lost: the log holds all of it.
            self.flush = None;
            return Ok(Step::Done);
        }
        let release = self.shared.release_unused();
        match self.write() {
            Ok(Step::Wait) if release == Progress::Unfinished => Ok(Step::WaitFor(RELEASE_POLL)),
            Err(fault) if fault.is_full() => {
                if !std::mem::replace(&mut self.disk_full, true) {
                    tracing::warn!(%fault, "a flush is waiting for disk space");
                }
                Ok(Step::WaitFor(DISK_FULL_RETRY))
            }
            result => result,
        }
    }
}
