//! The state shared by the log's handles and its writer: the accepted log, which can be read immediately, and the queue of
//! operations that the writer has yet to make durable.

use std::{collections::VecDeque, mem, ops::Range};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::Position};
use openraft::entry::RaftEntry;
use tokio::sync::oneshot;

use super::{
    format::{Checkpoint, index_of},
    index::{Index, Run},
    tail::Tail,
    terms::Terms,
};
use crate::types::{LogEntry, StoredVote};

/// The approximate size of a vote, a truncation or a purge, in bytes.
const CONTROL_RECORD_BYTES: usize = 64;

/// Called when everything that was queued before it is durable, or never will be.
pub(super) type Callback = Box<dyn FnOnce(Result<(), Fault>) + Send>;

/// One record to write, or a caller to notify.
pub(super) enum Operation {
    Entry(Position, Bytes),
    Vote(StoredVote),
    Truncate(Option<Position>),
    Purge(Position),
    Notify(Callback),
}

impl Operation {
    fn bytes(&self) -> usize {
        match self {
            Self::Entry(_, sealed) => sealed.len(),
            Self::Vote(_) | Self::Truncate(_) | Self::Purge(_) => CONTROL_RECORD_BYTES,
            Self::Notify(_) => 0,
        }
    }
}

/// A record that a batch has written: an entry with its offset, or a truncation.
pub(super) enum Written {
    Entry { index: u64, offset: u64 },
    Truncation,
}

/// The log as it was accepted, whether durable yet or not. Guarded by a mutex.
pub(super) struct State {
    /// The summary; its vote is the last *durable* one.
    pub(super) checkpoint: Checkpoint,
    pub(super) tail: Tail,
    pub(super) index: Index,
    terms: Terms,
    queue: VecDeque<Operation>,
    /// How many operations the writer has taken in total.
    operations_taken: u64,
    /// For each truncation that is not written yet: the last index that it keeps. Later entries that are written in the
    /// meantime are neither indexed nor reported as durable.
    pending_truncations: VecDeque<Option<u64>>,
    /// Set if the committed position is newer than the one in the log on disk: how many operations had been queued in total
    /// when it became known.
    committed_unsaved: Option<u64>,
    /// The purge floor: storage no longer needs the entries up to this position.
    pub(super) floor: Option<Position>,
    /// The position up to which entries should be purged once the floor allows it.
    purge_target: Option<Position>,
    /// Whether the writer is idle and must be woken for new work.
    pub(super) idle: bool,
    /// The fault that stopped the log. Once it is set, nothing is accepted.
    pub(super) ended: Option<Fault>,
    /// The callers waiting for the log to close; `Some` once a close was requested.
    pub(super) closing: Option<Vec<oneshot::Sender<Result<(), Fault>>>>,
}

impl State {
    /// A log that was read from disk.
    pub(super) fn new(checkpoint: Checkpoint, index: Index, terms: Terms) -> Self {
        Self {
            checkpoint,
            tail: Tail::default(),
            index,
            terms,
            queue: VecDeque::new(),
            operations_taken: 0,
            pending_truncations: VecDeque::new(),
            committed_unsaved: None,
            floor: None,
            purge_target: None,
            idle: false,
            ended: None,
            closing: None,
        }
    }

    /// Fails if the log no longer accepts changes.
    pub(super) fn check_open(&self) -> Result<(), Fault> {
        match (&self.ended, &self.closing) {
            (Some(fault), _) => Err(fault.clone()),
            (None, Some(_)) => Err(Fault::new("the log is closed")),
            (None, None) => Ok(()),
        }
    }

    /// Whether a close was requested.
    pub(super) fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    /// Appends entries, which can be read at once. If one does not follow the one before it, none is added.
    pub(super) fn append(&mut self, entries: Vec<LogEntry>, callback: Callback) -> Result<(), Fault> {
        let mut after = self.checkpoint;
        for entry in &entries {
            after.append(position(entry)).map_err(Fault::bug)?;
        }
        self.checkpoint = after;
        for mut entry in entries {
            let entry_position = position(&entry);
            let sealed = entry.sealed();
            self.terms.push(entry_position);
            self.tail.push(entry, sealed.len());
            self.queue.push_back(Operation::Entry(entry_position, sealed));
        }
        self.queue.push_back(Operation::Notify(callback));
        Ok(())
    }

    /// Queues a vote.
    pub(super) fn save_vote(&mut self, vote: StoredVote, callback: Callback) {
        self.queue.push_back(Operation::Vote(vote));
        self.queue.push_back(Operation::Notify(callback));
    }

    /// Notes the committed position.
    pub(super) fn save_committed(&mut self, committed: Option<Position>) {
        if self.checkpoint.committed != committed {
            self.checkpoint.committed = committed;
            self.committed_unsaved = Some(self.operations_taken + self.queue.len() as u64);
        }
    }

    /// Removes the entries that follow `after`.
    pub(super) fn truncate(&mut self, after: Option<Position>) {
        self.checkpoint.truncate(after);
        let last_retained = index_of(self.checkpoint.last);
        self.tail.truncate(last_retained);
        self.index.truncate(last_retained);
        self.terms.truncate(last_retained);
        self.pending_truncations.push_back(last_retained);
        self.queue.push_back(Operation::Truncate(after));
    }

    /// Requests a purge up to `up_to`, and performs it now as far as the floor allows.
    pub(super) fn request_purge(&mut self, up_to: Position) {
        if index_of(self.purge_target) < Some(up_to.index) {
            self.purge_target = Some(up_to);
        }
        self.purge_up_to_floor();
    }

    /// Purges up to the requested position, as far as the floor allows. Returns whether anything was purged.
    pub(super) fn purge_up_to_floor(&mut self) -> bool {
        let Some(purge_target) = self.purge_target else { return false };
        let Some(floor) = self.floor else { return false };
        let up_to = if floor.index < purge_target.index { floor } else { purge_target };
        let purged = index_of(self.checkpoint.purged);
        let last = index_of(self.checkpoint.last);
        // A floor beyond the log's end does not purge that far: only an explicit purge (for a snapshot) does.
        if Some(up_to.index) <= purged || (Some(up_to.index) > last && up_to != purge_target) {
            return false;
        }
        self.checkpoint.purge(up_to);
        self.tail.purge(up_to.index);
        self.index.purge(up_to.index);
        self.terms.purge(up_to.index, index_of(self.checkpoint.last));
        self.queue.push_back(Operation::Purge(up_to));
        true
    }

    /// Whether a purge up to `up_to` would go beyond the log's end, while the floor does not allow it yet.
    pub(super) fn must_wait(&self, up_to: Position) -> bool {
        index_of(self.checkpoint.last) < Some(up_to.index) && index_of(self.floor) < Some(up_to.index)
    }

    /// The index of the first entry; if there is none, the index that the next one will have.
    pub(super) fn first_index(&self) -> u64 {
        match self.checkpoint.purged {
            Some(purged) => purged.index.saturating_add(1),
            None => self.terms.first().unwrap_or(0),
        }
    }

    /// The position of the entry with this index, or of the purged position.
    pub(super) fn position_at(&self, index: u64) -> Option<Position> {
        if let Some(purged) = self.checkpoint.purged.filter(|purged| purged.index == index) {
            return Some(purged);
        }
        if index < self.first_index() || Some(index) > index_of(self.checkpoint.last) {
            return None;
        }
        self.terms.at(index).map(|term| Position { term, index })
    }

    /// Whether the entry with this index and all that follow are in the tail.
    pub(super) fn is_in_memory(&self, index: u64) -> bool {
        self.tail.first().is_some_and(|first| first <= index)
    }

    /// Plans a read of the existing entries of `range`, up to about `max_bytes`: runs on disk, then entries from the
    /// tail. The plan is made under one lock, so it is a consistent view of the log.
    pub(super) fn plan(&self, range: Range<u64>, max_bytes: usize) -> Result<(Vec<Run>, Vec<LogEntry>), Fault> {
        let end = range.end.min(index_of(self.checkpoint.last).map_or(0, |last| last.saturating_add(1)));
        let start = range.start.max(self.first_index());
        let disk_end = self.tail.first().map_or(end, |first| first.min(end));
        let runs = self.index.runs(start..disk_end, max_bytes);
        let (runs, remaining) =
            runs.map_err(|at| Fault::bug(format!("log entry {at} is neither in memory nor on disk")))?;
        let at = runs.last().map_or(start, Run::end);
        let reaches_tail = at >= disk_end && at < end && (remaining > 0 || runs.is_empty());
        let tail = if reaches_tail { self.tail.read(at..end, remaining) } else { Vec::new() };
        Ok((runs, tail))
    }

    /// The operations of the next batch of about `max_bytes`, at least one if there is any.
    fn next_batch(&self, max_bytes: usize) -> impl Iterator<Item = &Operation> {
        let mut bytes = 0;
        self.queue.iter().take_while(move |operation| {
            let fits = bytes < max_bytes;
            bytes += operation.bytes();
            // Callers that wait for the last record of a batch are notified with it.
            fits || matches!(operation, Operation::Notify(_))
        })
    }

    /// An upper bound of the size of the batch that [`take`](Self::take) would return, in bytes; 0 if the queue is empty.
    pub(super) fn next_bytes(&self, max_bytes: usize) -> u64 {
        self.next_batch(max_bytes).map(|operation| (operation.bytes() + CONTROL_RECORD_BYTES) as u64).sum()
    }

    /// Takes operations for one batch of about `max_bytes`, at least one if there is any.
    pub(super) fn take(&mut self, max_bytes: usize) -> Vec<Operation> {
        let count = self.next_batch(max_bytes).count();
        self.operations_taken += count as u64;
        self.queue.drain(..count).collect()
    }

    /// The committed position, if it is unsaved and safe to write, which it is once the writer has taken every
    /// operation that was queued when the position became known. (Before that, the log on disk may have another entry
    /// at that index, which is yet to be truncated.)
    pub(super) fn unsaved_committed(&self) -> Option<Position> {
        self.checkpoint
            .committed
            .filter(|_| self.committed_unsaved.is_some_and(|queued| queued <= self.operations_taken))
    }

    /// Returns [`Self::unsaved_committed`] for the writer, which writes it now.
    pub(super) fn take_committed(&mut self) -> Option<Position> {
        let committed = self.unsaved_committed()?;
        self.committed_unsaved = None;
        Some(committed)
    }

    /// Marks the writer as idle if it has nothing to do, and returns whether it is idle. An idle writer must be woken
    /// for new work.
    pub(super) fn try_go_idle(&mut self) -> bool {
        self.idle = self.queue.is_empty() && self.closing.is_none() && self.unsaved_committed().is_none();
        self.idle
    }

    /// Publishes that a batch is durable: the locations of what was `written`, and the summary of the log's end. Returns the
    /// durable index.
    pub(super) fn publish(
        &mut self,
        written: Vec<Written>,
        end: &Checkpoint,
        tail_bytes: usize,
    ) -> Result<Option<u64>, Fault> {
        for written in written {
            match written {
                Written::Truncation => drop(self.pending_truncations.pop_front()),
                Written::Entry { index, offset } => {
                    self.index.note_written(index);
                    let is_truncated =
                        self.pending_truncations.iter().min().is_some_and(|last_retained| Some(index) > *last_retained);
                    if !is_truncated && Some(index) > index_of(self.checkpoint.purged) {
                        self.index.push(index, offset)?;
                    }
                }
            }
        }
        self.checkpoint.vote = end.vote;
        let durable = self.pending_truncations.iter().copied().fold(index_of(end.last), Ord::min);
        self.tail.evict(tail_bytes, durable.map_or(0, |durable| durable.saturating_add(1)));
        Ok(durable)
    }

    /// Stops the log: nothing is accepted from now on. Returns the queued callbacks, to be notified.
    pub(super) fn end(&mut self, fault: &Fault) -> Vec<Callback> {
        self.ended.get_or_insert_with(|| fault.clone());
        let callback = |operation| if let Operation::Notify(done) = operation { Some(done) } else { None };
        mem::take(&mut self.queue).into_iter().filter_map(callback).collect()
    }
}

/// An entry's position.
pub(super) fn position(entry: &LogEntry) -> Position {
    let (term, index) = entry.log_id_parts();
    Position { term: **term, index }
}
