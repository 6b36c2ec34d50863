//! The log behind openraft's traits. This only converts types; [`crate::log`] does the work.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
};

use futures_util::{Stream, stream};
use meshstore_api::{error::Fault, limits};
use meshstore_platform::timeline::StageStart;
use openraft::{
    EntryPayload, OptionalSend,
    entry::RaftEntry,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
};

use super::Log;
use crate::types::{Command, LogEntry, LogId, StoredVote, TypeConfig, Vote, log_id_of, position_of};

/// How many bytes of writes one batch for apply holds in memory.
const APPLY_BATCH_BYTES: usize = 16 << 10;

/// [`Log`] behind openraft's traits. Its clones, and the readers it hands out, are handles on the same log.
#[derive(Clone)]
pub struct LogStore {
    log: Log,
}

impl LogStore {
    /// The log, for openraft.
    pub fn new(log: Log) -> Self {
        Self { log }
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    fn entries_for_apply(&self, mut unread: Range<u64>) -> Result<Vec<LogEntry>, Fault> {
        let mut entries: Vec<LogEntry> = Vec::new();
        let mut bytes = 0;
        while !unread.is_empty() {
            let read = self.log.entries(unread.clone(), limits::APPEND_BYTES)?;
            if !entries.is_empty() && read.first().is_some_and(|first| first.index() != unread.start) {
                return Err(Fault::bug(format!("log entry {} was purged before it was applied", unread.start)));
            }
            unread.start = read.last().map_or(unread.end, |last| last.index() + 1);
            for entry in read {
                // openraft itself reads the other kinds of entries.
                let batch =
                    if let EntryPayload::Normal(Command(batch)) = entry.payload() { Some(batch.len()) } else { None };
                bytes += batch.unwrap_or(0);
                let is_kept = batch.is_none() || bytes <= APPLY_BATCH_BYTES;
                entries.push(if is_kept { entry } else { LogEntry::placeholder(entry.log_id()) });
            }
        }
        Ok(entries)
    }

    /// The stored vote.
    pub fn vote(&self) -> Option<StoredVote> {
        self.log.vote()
    }
}

fn to_io_error(fault: Fault) -> io::Error {
    io::Error::other(fault)
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<LogEntry>> {
        self.log.entries(indexes(&range), usize::MAX).map_err(to_io_error)
    }

    /// Used for apply. openraft collects the stream, and queues up to 1,024 such batches while apply lags. So beyond
    /// [`APPLY_BATCH_BYTES`] writes are only [placeholders](LogEntry::placeholder), which the state machine reads when it gets to them.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<LogEntry>> + OptionalSend {
        stream::iter(match self.entries_for_apply(indexes(&range)) {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(fault) => vec![Err(to_io_error(fault))],
        })
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        // Entries that are read from disk go to a node that is catching up. They are sent in small batches, so that
        // writers wait less.
        let bytes = if self.log.is_in_memory(start) { limits::APPEND_BYTES } else { limits::CATCH_UP_BYTES };
        self.log.entries(start..end, bytes).map_err(to_io_error)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.vote().map(Into::into))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let (purged, last) = self.log.bounds();
        Ok(LogState { last_purged_log_id: purged.map(log_id_of), last_log_id: last.map(log_id_of) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.log.save_vote((*vote).into()).await.map_err(to_io_error)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.log.save_committed(committed.map(position_of)).map_err(to_io_error)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.committed().map(log_id_of))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        let position = |entry: Option<&LogEntry>| entry.map(|entry| position_of(entry.log_id())).unwrap_or_default();
        let first = position(entries.first());
        let last = position(entries.last());
        let _span = tracing::debug_span!("append", %first, %last).entered();
        tracing::debug!("appended to the log");
        let traced = StageStart::now().map(|started| (self.log.clone(), started));
        let done = move |result: Result<(), Fault>| {
            if result.is_ok() {
                tracing::debug!(%first, %last, "synced");
                if let Some((log, started)) = traced {
                    log.timeline().note(first.index..=last.index, started);
                }
            }
            callback.io_completed(result.map_err(to_io_error));
        };
        self.log.append(entries, done).map_err(to_io_error)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.log.truncate_after(last.map(position_of)).map_err(to_io_error)
    }

    async fn purge(&mut self, up_to: LogId) -> io::Result<()> {
        self.log.purge(position_of(up_to)).await.map_err(to_io_error)
    }
}
