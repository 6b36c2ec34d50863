//! `mesh_consensus_log`: the Raft log of this node, a segmented write-ahead log (WAL).
//!
//! Votes, entries, truncations, purges and the committed position are one sequence of records, written by one writer
//! ([`writer`]). What queues while an fsync runs becomes the next batch, with one fsync for all of it (group commit). So records
//! are never reordered (a vote among entries must not be), and a record costs less the more there are.
//!
//! * Appended entries can be read at once, from an in-memory tail ([`tail`]); the caller is notified when they are
//!   durable. Older ones are read from the segments through an index of four bytes per entry ([`index`]).
//! * Segments are files filled with zeros ahead of time ([`segment`]); their layout is described in [`mod@format`].
//!   Their entries may be encrypted ([`cipher`]).
//! * Data that is unreadable at startup is either the torn end of the last batch, which was never reported as durable
//!   and is truncated, or damage, which is a fault that names file and offset ([`recovery`]).
//! * Nothing is purged beyond the *purge floor*, even if Raft requests it. Storage raises the floor when one of its
//!   runs becomes durable, so every entry is always in the log or reflected in a run.
//! * The first write or sync that fails stops the log permanently. On a full disk it waits instead.
//!
//! The caller has to make sure that no other process uses the directory.

pub mod adapter;
mod cipher;
mod format;
mod index;
pub mod offline;
mod reader;
mod recovery;
mod segment;
mod state;
mod tail;
mod terms;
mod writer;

use std::{
    ops::Range,
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::{
    Environment, Signal, Worker,
    metrics::{Histogram, UnderWay},
    sabotage::Bug,
    timeline::Timeline,
};
use tokio::sync::{oneshot, watch};

use self::{
    format::{Checkpoint, index_of},
    state::{Callback, State, Written},
};
use crate::types::{LogEntry, StoredVote};

/// The log's segment and batch sizes and its memory limit. They may change between restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Size of new segments, in bytes; at least 4 KiB, at most 1 GiB. A batch that does not fit gets a larger segment.
    pub segment_bytes: u64,
    /// A batch is closed when it has this size, in bytes.
    pub batch_bytes: usize,
    /// Memory limit of the tail, in bytes. Entries that are not synced yet stay in it even beyond that.
    pub tail_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, batch_bytes: 4 << 20, tail_bytes: 16 << 20 }
    }
}

/// The log's counters since it was opened, and its current size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Batches written, including markers. Each took one sync.
    pub batches: u64,
    /// Bytes written in them.
    pub bytes: u64,
    /// Entries written.
    pub entries: u64,
    /// The current number of segments.
    pub segments: u64,
    /// Approximate memory that the tail uses now, in bytes.
    pub tail_bytes: u64,
}

/// Progress in removing [retired](Log::retire_segments) segments from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retirement {
    /// The writer has not begun a new segment yet.
    Rolling,
    /// The log has to be purged up to this index. The index may be beyond the last entry, if the retired segments hold
    /// truncated entries.
    AwaitsPurge(u64),
    /// The retired segments are durably removed.
    Done,
}

/// A handle on the log. Cheap to clone.
#[derive(Clone)]
pub struct Log(Arc<Shared>);

/// What the handles and the writer share.
struct Shared {
    options: Options,
    state: Mutex<State>,
    signal: Signal,
    /// The index of the entry that was appended last.
    appended: watch::Sender<u64>,
    /// The index up to which the log is synced.
    durable: watch::Sender<u64>,
    /// Notifies when the purge floor rises, and when the log stops.
    floor: watch::Sender<()>,
    /// Segments with lower sequence numbers are retired.
    first_retained_segment: AtomicU64,
    /// Entries up to this index must be purged, even if a member is still being sent them.
    overdue_index: watch::Sender<u64>,
    /// Segments with lower sequence numbers are removed, durably.
    first_stored_segment: AtomicU64,
    statistics: Counters,
    /// How long syncs take.
    syncs: Histogram,
    /// When entries were written and synced.
    timeline: Timeline,
    /// When the writer began its current step, if it is busy.
    busy: UnderWay,
}

#[derive(Default)]
struct Counters {
    batches: AtomicU64,
    bytes: AtomicU64,
    entries: AtomicU64,
}

impl Counters {
    fn count_batch(&self, bytes: u64) {
        self.batches.fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    fn count_entry(&self) {
        self.entries.fetch_add(1, Relaxed);
    }
}

impl Log {
    /// Opens the log in `directory`, which is created if it does not exist. The worker is its writer, to be started by
    /// the caller with the signal; until then nothing becomes durable.
    ///
    /// Errors: damage, with file and offset; a missing segment; a newer format; a failing disk.
    pub fn open(
        environment: &Environment,
        directory: &Path,
        options: Options,
    ) -> Result<(Self, Box<dyn Worker>, Signal), Fault> {
        let options = Options { segment_bytes: options.segment_bytes.clamp(4 << 10, 1 << 30), ..options };
        let recovered = recovery::recover(environment, directory, options)?;
        let durable = index_of(recovered.checkpoint.last).unwrap_or(0);
        let shared = Arc::new(Shared {
            options,
            state: Mutex::new(State::new(recovered.checkpoint, recovered.index, recovered.terms)),
            signal: Signal::default(),
            appended: watch::Sender::new(durable),
            durable: watch::Sender::new(durable),
            floor: watch::Sender::new(()),
            first_retained_segment: AtomicU64::new(0),
            overdue_index: watch::Sender::new(0),
            first_stored_segment: AtomicU64::new(0),
            statistics: Counters::default(),
            syncs: Histogram::default(),
            timeline: Timeline::default(),
            busy: UnderWay::default(),
        });
        let writer = writer::Writer {
            shared: shared.clone(),
            environment: environment.clone(),
            directory: directory.to_owned(),
            log: recovered.log,
            current: recovered.current,
            checkpoint: recovered.checkpoint,
            spare: None,
            disk_full: false,
            unmarked: recovered.unmarked,
            last_write_at: environment.clock.monotonic(),
            buffer: Vec::new(),
            entries: Vec::new(),
            callbacks: Vec::new(),
        };
        let signal = shared.signal.clone();
        Ok((Self(shared), Box::new(writer), signal))
    }

    /// The last durable vote.
    pub fn vote(&self) -> Option<StoredVote> {
        self.0.state().checkpoint.vote
    }

    /// The last position known to be committed; after a crash possibly an older one.
    pub fn committed(&self) -> Option<Position> {
        let Checkpoint { committed, last, .. } = self.0.state().checkpoint;
        if index_of(committed) > index_of(last) { last } else { committed }
    }

    /// The last purged position.
    pub fn purged(&self) -> Option<Position> {
        self.0.state().checkpoint.purged
    }

    /// The last entry; if there is none, the last purged position.
    pub fn last(&self) -> Option<Position> {
        self.0.state().checkpoint.last
    }

    /// [`Self::purged`] and [`Self::last`], read at the same moment.
    pub fn bounds(&self) -> (Option<Position>, Option<Position>) {
        let Checkpoint { purged, last, .. } = self.0.state().checkpoint;
        (purged, last)
    }

    /// The index of the first entry; if there is none, the index that the next entry will have.
    pub fn first_index(&self) -> u64 {
        self.0.state().first_index()
    }

    /// The position of the entry with this index (or of the purged position); `None` if it is not there.
    pub fn position_at(&self, index: u64) -> Option<Position> {
        self.0.state().position_at(index)
    }

    /// Whether the entry with this index and all that follow are read without going to disk.
    pub fn is_in_memory(&self, index: u64) -> bool {
        self.0.state().is_in_memory(index)
    }

    /// The entries of `range` that exist, up to `max_bytes` of envelopes, but at least one if there is any. Entries may be
    /// missing at both ends of the range, never in between. May read files.
    ///
    /// Errors: damage, with file and offset.
    pub fn entries(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<LogEntry>, Fault> {
        let (runs, tail) = self.0.state().plan(range, max_bytes)?;
        let mut entries = Vec::new();
        for run in runs {
            entries.extend(run.read()?);
        }
        entries.extend(tail);
        // The sizes above are estimated from offsets, which include other records, so the exact limit is applied here.
        let mut bytes = 0;
        let fits = |entry: &mut LogEntry| {
            bytes += entry.sealed().len();
            bytes <= max_bytes
        };
        let count = entries.iter_mut().map(fits).take_while(|fits| *fits).count();
        entries.truncate(count.max(1));
        Ok(entries)
    }

    /// Appends entries. When this returns they can be read. `callback` is called (from the writer's thread) when they are
    /// durable, or when they never will be.
    ///
    /// Errors: the log has stopped, or the entries do not follow the last one; then `callback` is dropped without being
    /// called.
    pub fn append(
        &self,
        entries: Vec<LogEntry>,
        callback: impl FnOnce(Result<(), Fault>) + Send + 'static,
    ) -> Result<(), Fault> {
        if Bug::AckBeforeSync.is_on() {
            self.change(|state| state.append(entries, Box::new(|_| ())))?;
            callback(Ok(()));
            return Ok(());
        }
        self.change(|state| {
            state.append(entries, Box::new(callback))?;
            self.0.appended.send_replace(index_of(state.checkpoint.last).unwrap_or(0));
            Ok(())
        })
    }

    /// Saves a vote; durable when this returns.
    pub async fn save_vote(&self, vote: StoredVote) -> Result<(), Fault> {
        let (sender, saved) = oneshot::channel();
        // Fails if the caller has stopped waiting.
        let callback = Box::new(move |result| drop(sender.send(result)));
        self.change(|state| {
            state.save_vote(vote, callback);
            Ok(())
        })?;
        if Bug::VoteNotSynced.is_on() {
            return Ok(());
        }
        saved.await.unwrap_or_else(|_| Err(Fault::bug("the log forgot a vote")))
    }

    /// Records the committed position. It becomes durable with the next batch, or when the log is idle or
    /// closed: a crash may lose it, which costs no more than applying some entries again.
    pub fn save_committed(&self, committed: Option<Position>) -> Result<(), Fault> {
        let mut state = self.0.state();
        state.check_open()?;
        state.save_committed(committed);
        if state.idle {
            self.0.signal.raise();
        }
        Ok(())
    }

    /// Removes the entries that follow `after` (`None`: all). Durable before anything that is appended later.
    pub fn truncate_after(&self, after: Option<Position>) -> Result<(), Fault> {
        self.change(|state| {
            state.truncate(after);
            self.0.durable.send_if_modified(|durable| {
                let last_index = index_of(state.checkpoint.last).unwrap_or(0);
                std::mem::replace(durable, last_index.min(*durable)) > last_index
            });
            Ok(())
        })
    }

    /// Removes all entries if the log has another entry at the index of `stored`, the position up to which storage has
    /// the state. This happens after a crash between installing a snapshot and making the corresponding truncation
    /// durable.
    pub fn truncate_if_conflicting(&self, stored: Position) -> Result<(), Fault> {
        let Some(found) = self.position_at(stored.index).filter(|found| *found != stored) else { return Ok(()) };
        tracing::warn!(position = %stored, %found, "the log differs from the committed state at an entry: that entry and all \
                                                    later ones were never committed");
        self.truncate_after(self.purged())
    }

    /// Purges entries up to `up_to`, as far as the purge floor allows, and the rest when the floor rises. If `up_to` is beyond
    /// the last entry (a snapshot was installed) it becomes the log's end. That cannot be done in part, so this waits until
    /// the floor reaches it.
    pub async fn purge(&self, up_to: Position) -> Result<(), Fault> {
        let mut floor_changes = self.0.floor.subscribe();
        loop {
            {
                let mut state = self.0.state();
                state.check_open()?;
                if !state.must_wait(up_to) {
                    state.request_purge(up_to);
                    self.0.signal.raise();
                    return Ok(());
                }
            }
            // Happens each time a snapshot was received.
            tracing::debug!(upto = %up_to, "postponing a purge beyond the end of the log until storage has these entries");
            if floor_changes.changed().await.is_err() {
                return Err(Fault::bug("the log was closed while it was in use"));
            }
        }
    }

    /// Allows purging up to `floor`: storage has everything up to there on disk. The floor never decreases.
    pub fn set_purge_floor(&self, floor: Position) {
        let mut state = self.0.state();
        if index_of(state.floor) < Some(floor.index) {
            state.floor = Some(floor);
            if state.check_open().is_ok() && state.purge_up_to_floor() {
                self.0.signal.raise();
            }
            self.0.floor.send_replace(());
        }
    }

    /// A watch on the index up to which the log is durable on this node, including purged entries; 0 if nothing is
    /// durable. It decreases only when entries are truncated.
    pub fn durable_index(&self) -> watch::Receiver<u64> {
        self.0.durable.subscribe()
    }

    /// A watch on the index of the entry that was appended last.
    pub(crate) fn appended_index(&self) -> watch::Receiver<u64> {
        self.0.appended.subscribe()
    }

    /// The size of new segments, in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.0.options.segment_bytes
    }

    /// The index up to which to purge in order to keep about `bytes` of full segments; `None` if it has no more than that.
    pub fn excess(&self, bytes: u64) -> Option<u64> {
        let full = usize::try_from(bytes.div_ceil(self.segment_bytes())).ok()?;
        self.0.state().index.last_before(full.saturating_add(1))
    }

    /// Sets the index up to which the log must be purged for lack of space; 0 for none. openraft postpones a purge for as long as
    /// a stream of appends reads those entries, so such a stream has to [end](Self::is_overdue).
    pub fn set_overdue(&self, index: u64) {
        self.0.overdue_index.send_if_modified(|overdue| std::mem::replace(overdue, index) != index);
    }

    /// Whether the entry with this index must not be sent any more.
    pub fn is_overdue(&self, index: u64) -> bool {
        index <= *self.0.overdue_index.borrow()
    }

    pub(crate) async fn until_overdue(&self, index: u64) {
        let mut changes = self.0.overdue_index.subscribe();
        while !self.is_overdue(index) && changes.changed().await.is_ok() {}
    }

    /// Makes the writer roll to a new segment, so that all existing ones can be removed once their entries are purged.
    pub fn retire_segments(&self) {
        let newest = self.0.state().index.newest_sequence().unwrap_or(0);
        self.0.first_retained_segment.store(newest + 1, Relaxed);
        self.0.signal.raise();
    }

    /// Progress in removing the retired segments from disk.
    pub fn retirement(&self) -> Retirement {
        let first_retained = self.0.first_retained_segment.load(Relaxed);
        let index = &self.0.state().index;
        if index.newest_sequence() < Some(first_retained) {
            Retirement::Rolling
        } else if self.0.first_stored_segment.load(Relaxed) < first_retained {
            Retirement::AwaitsPurge(index.highest_before(first_retained).unwrap_or(0))
        } else {
            Retirement::Done
        }
    }

    /// The log's counters since it was opened, and its current size.
    pub fn statistics(&self) -> Statistics {
        let (segments, tail_bytes) = {
            let state = self.0.state();
            (state.index.segments() as u64, state.tail.bytes() as u64)
        };
        let Counters { batches, bytes, entries } = &self.0.statistics;
        let batches = batches.load(Relaxed);
        let bytes = bytes.load(Relaxed);
        let entries = entries.load(Relaxed);
        Statistics { batches, bytes, entries, segments, tail_bytes }
    }

    /// How long each sync of a batch took.
    pub fn syncs(&self) -> &Histogram {
        &self.0.syncs
    }

    /// When the newest entries were written and synced.
    pub fn timeline(&self) -> &Timeline {
        &self.0.timeline
    }

    /// When the writer began its current step (writing, syncing or creating a segment), on the monotonic clock; `None`
    /// if it is idle. A time long in the past means that the disk is hung.
    pub fn busy_since(&self) -> Option<Duration> {
        self.0.busy.since()
    }

    /// Closes the log: writes what is queued, then a marker, and ends the worker. Nothing is accepted from now on.
    pub async fn close(&self) -> Result<(), Fault> {
        let (sender, closed) = oneshot::channel();
        {
            let mut state = self.0.state();
            if let Some(fault) = &state.ended {
                return Err(fault.clone());
            }
            state.closing.get_or_insert_default().push(sender);
        }
        self.0.signal.raise();
        closed.await.unwrap_or_else(|_| Err(Fault::bug("the log forgot that it is being closed")))
    }

    fn change(&self, change: impl FnOnce(&mut State) -> Result<(), Fault>) -> Result<(), Fault> {
        let mut state = self.0.state();
        state.check_open()?;
        change(&mut state)?;
        drop(state);
        self.0.signal.raise();
        Ok(())
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // Ignores poisoning: a panic stops the node anyway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, written: Vec<Written>, end: &Checkpoint) -> Result<(), Fault> {
        let mut state = self.state();
        let durable = state.publish(written, end, self.options.tail_bytes)?.unwrap_or(0);
        // Under the lock, so that no truncation comes in between.
        self.durable.send_if_modified(|known| std::mem::replace(known, durable) != durable);
        Ok(())
    }

    /// Marks the log as closed, and notifies the waiters.
    fn finish_close(&self) {
        let waiting = {
            let mut state = self.state();
            state.ended = Some(Fault::new("the log is closed"));
            state.closing.take()
        };
        for sender in waiting.into_iter().flatten() {
            // Fails if the caller has stopped waiting.
            drop(sender.send(Ok(())));
        }
    }

    /// Stops the log, and reports the fault to all waiters: those of the failed batch (`callbacks`), of queued
    /// operations, and of a pending close.
    fn end(&self, fault: &Fault, callbacks: Vec<Callback>) {
        let (queued, waiting) = {
            let mut state = self.state();
            (state.end(fault), state.closing.take())
        };
        for callback in callbacks.into_iter().chain(queued) {
            callback(Err(fault.clone()));
        }
        for sender in waiting.into_iter().flatten() {
            // Fails if the caller has stopped waiting.
            drop(sender.send(Err(fault.clone())));
        }
        self.floor.send_replace(());
    }
}
