//! The flusher: writes frozen memtables to disk as runs, oldest first.
//!
//! A run is written only once the log is durable up to the same position, so no run ever holds what the log could still lose. The
//! run and its directory entry are synced, then the manifest names it, and only then is the flush announced.
//!
//! On a full disk the flush waits: the table stays in memory and in the log, and its run is written from the start when there is
//! room.

use std::{
    ops::Bound,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::{Step, Worker};
use tokio::sync::watch;

use crate::{
    files::{
        StoredFile,
        format::{FileKind, Writer},
    },
    read::tables::FrozenTable,
    shared::{Shared, WorkerExitGuard},
};

/// Bytes of pairs that one step writes, about.
const STEP_BYTES: usize = 1 << 20;
/// How soon to check again whether the log is durable far enough. It nearly always is: entries are applied after a quorum has
/// synced them.
const DURABLE_POLL: Duration = Duration::from_millis(5);
/// How soon to check again whether there is room. Nothing signals that space was freed.
pub(crate) const DISK_FULL_RETRY: Duration = Duration::from_secs(1);
/// A run that took longer than this to write is logged.
const SLOW_FLUSH: Duration = Duration::from_secs(10);

/// The worker that writes frozen memtables as runs.
pub(crate) struct Flusher {
    shared: Arc<Shared>,
    durable: watch::Receiver<u64>,
    flush: Option<Flush>,
    /// Whether the last attempt found no room.
    disk_full: bool,
    _exit: WorkerExitGuard,
}

struct Flush {
    frozen: Arc<FrozenTable>,
    /// The number of the index when the flush began.
    index: u64,
    /// The number of the run file.
    number: u64,
    writer: Writer,
    last_key: Option<Bytes>,
    /// Whether the run deletes keys or drops a scope, so that a compaction would free space.
    has_tombstones: bool,
    began: Duration,
}

impl Flusher {
    pub(crate) fn new(shared: Arc<Shared>, durable: watch::Receiver<u64>) -> Self {
        let _exit = WorkerExitGuard(shared.clone());
        Self { shared, durable, flush: None, disk_full: false, _exit }
    }

    fn begin(&mut self) -> Result<Step, Fault> {
        let tables = self.shared.tables.load();
        let Some(frozen) = tables.next_to_flush() else { return Ok(Step::Wait) };
        // If the numbers differ, an install is replacing this table.
        if self.shared.files.index() != tables.index_number || *self.durable.borrow() < frozen.checkpoint.position.index
        {
            return Ok(Step::WaitFor(DURABLE_POLL));
        }
        let number = self.shared.files.new_number();
        let writer = self.shared.create_file(number, FileKind::Run, &frozen.checkpoint)?;
        self.flush = Some(Flush {
            frozen: frozen.clone(),
            index: tables.index_number,
            number,
            writer,
            last_key: None,
            has_tombstones: frozen.has_dropped_scope,
            began: self.shared.environment.clock.monotonic(),
        });
        Ok(Step::Again)
    }

    fn finish(&mut self, flush: Flush) -> Result<(), Fault> {
        let Flush { frozen, index, number, writer, began, has_tombstones, .. } = flush;
        let (bytes, guard) = writer.finish()?;
        let file = StoredFile { number, bytes, indexed: false, guard: Arc::new(guard) };
        let file = Arc::new(file);
        let committed = self.shared.files.commit(index, |set| {
            file.guard.keep();
            set.runs.push(file.clone());
            set.checkpoint = Some(Arc::new(frozen.checkpoint.clone()));
        });
        let committed = committed.inspect_err(|fault| file.dispose_if_full(fault))?;
        if !committed {
            return Ok(());
        }
        if has_tombstones {
            self.shared.has_tombstones.store(true, Ordering::Release);
        }
        if frozen.run.set(number).is_err() {
            return Err(Fault::bug("a memtable was flushed twice"));
        }
        let took = self.shared.environment.clock.monotonic().saturating_sub(began);
        if took > SLOW_FLUSH {
            tracing::warn!(bytes, took_ms = took.as_millis(), position = %frozen.checkpoint.position, "slow flush");
        }
        self.shared.merger.raise();
        self.shared.compactor.raise();
        Ok(())
    }

    fn write(&mut self) -> Result<Step, Fault> {
        let Some(mut flush) = self.flush.take() else { return self.begin() };
        let mut bytes = 0;
        let start = flush.last_key.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut last_key = None;
        for (key, value) in flush.frozen.table.scan(start, None, u64::MAX) {
            flush.writer.push(&key, value.as_deref())?;
            flush.has_tombstones |= value.is_none();
            bytes += key.len() + value.map_or(0, |value| value.len());
            last_key = Some(key);
            if bytes >= STEP_BYTES {
                break;
            }
        }
        if bytes >= STEP_BYTES {
            flush.last_key = last_key;
            self.flush = Some(flush);
        } else {
            self.finish(flush)?;
            self.disk_full = false;
        }
        Ok(Step::Again)
    }
}

impl Worker for Flusher {
    fn step(&mut self) -> Result<Step, Fault> {
        if self.shared.closing.load(Ordering::Acquire) {
            // Nothing is lost: the log holds all of it.
            self.flush = None;
            return Ok(Step::Done);
        }
        match self.write() {
            Err(fault) if fault.is_full() => {
                if !std::mem::replace(&mut self.disk_full, true) {
                    tracing::warn!(%fault, "a flush is waiting for room on the disk");
                }
                Ok(Step::WaitFor(DISK_FULL_RETRY))
            }
            done => done,
        }
    }
}
