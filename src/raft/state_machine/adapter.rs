//! [`Machine`] behind openraft's traits.

use std::{io, vec};

use futures_util::{Stream, StreamExt};
use meshstore_api::{error::Fault, limits};
use meshstore_platform::executor;
use openraft::{
    RaftSnapshotBuilder,
    entry::RaftEntry,
    storage::{EntryResponder, RaftStateMachine},
};

use super::{Machine, Snapshot, SnapshotData, SnapshotMeta};
use crate::{
    log::Log,
    types::{LogEntry, LogId, StoredMembership, TypeConfig},
};

/// How many entries are read from the log at once, up to [`limits::APPEND_BYTES`].
const READ_AHEAD_ENTRIES: u64 = 64;

impl Machine {
    /// Sets the log from which the entries behind placeholders are read.
    pub(crate) fn read_entries_from(&self, log: Log) {
        self.inner.log.get_or_init(|| log);
    }

    /// Reads a committed entry. Those that were read ahead may have been replaced since, which their ids show.
    fn read_entry(&self, id: LogId, read_ahead: &mut vec::IntoIter<LogEntry>) -> Result<LogEntry, Fault> {
        if let Some(entry) = read_ahead.next().filter(|entry| entry.log_id() == id) {
            return Ok(entry);
        }
        let missing = || Fault::bug(format!("log entry {id} is gone before it was applied"));
        let log = self.inner.log.get().ok_or_else(missing)?;
        *read_ahead = log.entries(id.index..id.index + READ_AHEAD_ENTRIES, limits::APPEND_BYTES)?.into_iter();
        read_ahead.next().filter(|entry| entry.log_id() == id).ok_or_else(missing)
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let core = self.core();
        Ok((core.applied, core.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        let mut read_ahead = Vec::new().into_iter();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            // While flushing cannot keep up nothing is applied, so memory stays bounded. The wait ends, because a flush
            // depends only on the disk, not on what is applied.
            self.ready_for_writes().await;
            let entry =
                if entry.is_placeholder() { self.read_entry(entry.log_id(), &mut read_ahead) } else { Ok(entry) };
            let applied = entry.and_then(|entry| self.apply_entry(&entry)).map_err(|fault| self.report_fault(fault))?;
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        match snapshot {
            SnapshotData::Incoming(received) => {
                let machine = self.clone();
                let install = move || machine.install(received);
                let executor = self.inner.environment.executor.as_ref();
                let installed = executor::run_blocking(executor, "snapshot-install", install).await;
                installed.map_err(|fault| self.report_fault(fault))
            }
            // If a state machine has lost its state, openraft reinstalls its own snapshot. This state machine already
            // starts from that snapshot's files.
            SnapshotData::Outgoing(_) if meta.last_log_id <= self.core().applied => Ok(()),
            SnapshotData::Outgoing(_) => Err(self.report_fault(Fault::bug("the state is behind its own files"))),
        }
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        self.current_snapshot().map_err(|fault| self.report_fault(fault))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;

    /// There is nothing to build: a snapshot is the newest run and all files before it. If there is no run yet this waits for
    /// the first.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let mut flushed = self.inner.store.flushed();
        loop {
            if let Some(snapshot) = self.current_snapshot().map_err(|fault| self.report_fault(fault))? {
                return Ok(snapshot);
            }
            if self.core().applied.is_none() {
                // Without entries no flush would ever come. openraft requests a snapshot here only if the log was
                // purged.
                let reason = "the state is empty, but the log does not begin at its start: the storage was lost, or \
                              belongs to another node";
                return Err(self.report_fault(Fault::new(reason)));
            }
            self.freeze_now();
            flushed.changed().await.map_err(|_| io::Error::other("storage has stopped"))?;
        }
    }
}
