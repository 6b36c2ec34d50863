//! The flusher: writes frozen memtables to disk as runs, oldest first.
//!
//! A run is written only once the log is durable up to the same position, so no run ever holds what the log could still lose. The
//! run and its directory entry are synced, then the manifest names it, and only then is anybody told that it is there.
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
    read::tables::Frozen,
    shared::{EndOfWorker, Shared},
};

/// Bytes of pairs that one step writes, about.
const STEP_BYTES: usize = 1 << 20;
/// How soon to check again whether the log is durable far enough. It nearly always is: entries are applied after a quorum has
/// synced them.
const DURABLE_POLL: Duration = Duration::from_millis(5);
/// How soon to check again whether there is room. Nothing signals that space was freed.
pub(crate) const ROOM_CHECK: Duration = Duration::from_secs(1);
/// A run that took longer than this to write is logged.
const SLOW: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub(crate) struct Flusher {
    shared: Arc<Shared>,
    durable: watch::Receiver<u64>,
    writing: Option<Writing>,
    /// Whether the last attempt found no room.
    lacks_room: bool,
    _end: EndOfWorker,
}

struct Writing {
    frozen: Arc<Frozen>,
    index: u64,
    number: u64,
    writer: Writer,
    last_key: Option<Bytes>,
    deletes: bool,
    began: Duration,
}

impl Flusher {
    pub(crate) fn new(shared: Arc<Shared>, durable: watch::Receiver<u64>) -> Self {
        let _end = EndOfWorker(shared.clone());
        Self { shared, durable, writing: None, lacks_room: false, _end }
    }

    fn begin(&mut self) -> Result<Step, Fault> {
        let tables = self.shared.tables.load();
        let Some(frozen) = tables.next_to_flush() else { return Ok(Step::Wait) };
        // If the numbers differ, an install is replacing this table.
        if self.shared.files.index() != tables.number || *self.durable.borrow() < frozen.checkpoint.position.index {
            return Ok(Step::WaitFor(DURABLE_POLL));
        }
        let number = self.shared.files.new_number();
        let writer = self.shared.create_file(number, FileKind::Run, &frozen.checkpoint)?;
        self.writing = Some(Writing {
            frozen: frozen.clone(),
            index: tables.number,
            number,
            writer,
            last_key: None,
            deletes: frozen.drops,
            began: self.shared.environment.clock.monotonic(),
        });
        Ok(Step::Again)
    }

    fn finish(&mut self, writing: Writing) -> Result<(), Fault> {
        let Writing { frozen, index, number, writer, began, deletes, .. } = writing;
        let (bytes, place) = writer.finish()?;
        let file = StoredFile { number, bytes, indexed: false, place: Arc::new(place) };
        let file = Arc::new(file);
        let committed = self.shared.files.commit(index, |set| {
            file.place.keep();
            set.runs.push(file.clone());
            set.checkpoint = Some(Arc::new(frozen.checkpoint.clone()));
        });
        let committed = committed.inspect_err(|fault| file.dispose_if_full(fault))?;
        if !committed {
            return Ok(());
        }
        if deletes {
            self.shared.deletions.store(true, Ordering::Release);
        }
        if frozen.run.set(number).is_err() {
            return Err(Fault::bug("a memtable was flushed twice"));
        }
        let took = self.shared.environment.clock.monotonic().saturating_sub(began);
        if took > SLOW {
            tracing::warn!(bytes, took_ms = took.as_millis(), position = %frozen.checkpoint.position, "slow flush");
        }
        self.shared.merger.raise();
        self.shared.compactor.raise();
        Ok(())
    }

    fn write(&mut self) -> Result<Step, Fault> {
        let Some(mut writing) = self.writing.take() else { return self.begin() };
        let mut bytes = 0;
        let start = writing.last_key.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut last_key = None;
        for (key, value) in writing.frozen.table.scan(start, None, u64::MAX) {
            writing.writer.push(&key, value.as_deref())?;
            writing.deletes |= value.is_none();
            bytes += key.len() + value.map_or(0, |value| value.len());
            last_key = Some(key);
            if bytes >= STEP_BYTES {
                break;
            }
        }
        if bytes >= STEP_BYTES {
            writing.last_key = last_key;
            self.writing = Some(writing);
        } else {
            self.finish(writing)?;
            self.lacks_room = false;
        }
        Ok(Step::Again)
    }
}

impl Worker for Flusher {
    fn step(&mut self) -> Result<Step, Fault> {
        if self.shared.closing.load(Ordering::Acquire) {
            // Nothing is lost: the log holds all of it.
            self.writing = None;
            return Ok(Step::Done);
        }
        match self.write() {
            Err(fault) if fault.is_full() => {
                if !std::mem::replace(&mut self.lacks_room, true) {
                    tracing::warn!(%fault, "a flush is waiting for room on the disk");
                }
                Ok(Step::WaitFor(ROOM_CHECK))
            }
            done => done,
        }
    }
}
