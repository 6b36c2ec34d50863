//! The only writer of the write-ahead log (WAL). Group commit: it takes what has queued, writes it as one batch, calls fsync
//! (`fdatasync`) once, and notifies the waiters.
//!
//! A failed write or fsync is never retried: after a failed fsync the state on disk is unknown, and the next one may succeed
//! without having written anything. The log stops permanently, and every waiter gets the fault.
//!
//! A full disk is not a failure. Before the writer takes anything from the queue it preallocates the blocks that it may
//! need, if necessary in a smaller segment than usual. If there is no free space, the operations stay queued.

use std::{
    mem,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::{Disk, Environment, Step, Worker, disk::File, encryption::Keyring};
use meshstore_store::codec::{self, Kind};

use super::{
    Shared,
    cipher::Cipher,
    format::{BATCH_BYTES, Batch, Checkpoint, Location, SegmentHeader, index_of, next_header_offset},
    index::Segment,
    segment::Spare,
    state::{Callback, Operation, Written},
};

/// A marker is written after this long without a batch. It says that everything before it is synced.
const MARKER_DELAY: Duration = Duration::from_millis(20);

/// How often a full disk is polled for free space.
const DISK_FULL_RETRY: Duration = Duration::from_millis(200);
/// The smallest segment, if there is no space for a whole one. In bytes.
const MIN_SEGMENT_BYTES: u64 = 1 << 20;
/// The bytes reserved per batch for headers, a committed position and a marker, in addition to its operations.
const BATCH_OVERHEAD_BYTES: u64 = 512;
/// Space for the segment header, in front of the first batch. In bytes.
const HEADER_BYTES: u64 = 512;

/// The writer of a log, as recovery left it.
pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) environment: Environment,
    pub(super) directory: PathBuf,
    /// The log's random id.
    pub(super) log: u128,
    /// The segment that is written to.
    pub(super) current: ActiveSegment,
    /// Summary of the log up to its end.
    pub(super) checkpoint: Checkpoint,
    /// The next segment, which may be prepared only in part.
    pub(super) spare: Option<Spare>,
    /// Whether the queue waits for disk space.
    pub(super) disk_full: bool,
    /// Whether no marker follows the last batch yet.
    pub(super) unmarked: bool,
    /// When the last batch was written.
    pub(super) last_write_at: Duration,
    /// The bytes of the batch being built.
    pub(super) buffer: Vec<u8>,
    /// The entries that belong in `buffer`.
    pub(super) entries: Vec<PlacedEntry>,
    /// The callbacks to run once the batch in `buffer` is durable.
    pub(super) callbacks: Vec<Callback>,
}

/// The segment that is written to. Between two steps everything before `end` is synced.
pub(super) struct ActiveSegment {
    pub(super) sequence: u64,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn File>,
    pub(super) cipher: Cipher,
    pub(super) bytes: u64,
    pub(super) end: u64,
}

impl ActiveSegment {
    pub(super) fn for_index(&self) -> Segment {
        Segment::new(self.sequence, self.path.clone(), self.file.clone(), self.cipher.clone())
    }
}

/// An entry, and the slot in the buffer that is reserved for it. It is put there once its segment, and so its key, is known.
pub(super) struct PlacedEntry {
    sealed: Bytes,
    range: Range<usize>,
}

impl Worker for Writer {
    fn step(&mut self) -> Result<Step, Fault> {
        self.shared.busy.begin(self.environment.clock.monotonic());
        let result = self.try_step();
        self.shared.busy.end();
        result.inspect_err(|fault| {
            let callbacks = mem::take(&mut self.callbacks);
            self.shared.end(fault, callbacks);
        })
    }
}

impl Drop for Writer {
    /// Fails all pending callbacks, so that no caller waits forever.
    fn drop(&mut self) {
        self.shared.end(&Fault::new("the log's writer is gone"), mem::take(&mut self.callbacks));
    }
}

impl Writer {
    fn try_step(&mut self) -> Result<Step, Fault> {
        let must_roll = self.must_roll();
        match self.ensure_space(must_roll) {
            // The caller that closes the log waits until the queue is written, and would wait forever on a full disk.
            Err(fault) if fault.is_full() && !self.shared.state().is_closing() => {
                if !mem::replace(&mut self.disk_full, true) {
                    tracing::error!(%fault, "the log accepts no entries until the disk has free space");
                }
                return Ok(Step::WaitFor(DISK_FULL_RETRY));
            }
            result => result?,
        }
        self.disk_full = false;
        if must_roll {
            self.begin_segment(0, self.checkpoint)?;
            self.remove_purged()?;
            return Ok(Step::Again);
        }
        let (operations, committed, closing) = {
            let mut state = self.shared.state();
            state.idle = false;
            let operations = state.take(self.shared.options.batch_bytes);
            let committed = if operations.is_empty() { None } else { state.take_committed() };
            (operations, committed, state.closing.is_some())
        };
        if !operations.is_empty() {
            self.write(operations, committed)?;
            self.remove_purged()?;
            self.prefill_spare()?;
            return Ok(Step::Again);
        }
        if closing {
            self.write_marker()?;
            self.shared.finish_close();
            return Ok(Step::Done);
        }
        if self.needs_marker() {
            let idle = self.environment.clock.monotonic().saturating_sub(self.last_write_at);
            if let Some(remaining) = MARKER_DELAY.checked_sub(idle).filter(|remaining| !remaining.is_zero()) {
                return Ok(Step::WaitFor(remaining));
            }
            self.write_marker()?;
        }
        Ok(if self.shared.state().try_go_idle() { Step::Wait } else { Step::Again })
    }

    /// Whether the current segment has to end before it is full: it is retired, or not encrypted with the current
    /// master key.
    fn must_roll(&self) -> bool {
        self.current.sequence < self.shared.first_retained_segment.load(Relaxed)
            || self.current.cipher.master_key() != self.environment.disk.keyring().and_then(Keyring::current)
    }

    /// Prepares the next segment, if the current one must end, or what is queued may not fit into it.
    ///
    /// Errors: if [the disk is full](Fault::is_full) nothing was written and nothing taken from the queue.
    fn ensure_space(&mut self, must_roll: bool) -> Result<(), Fault> {
        let queued = self.shared.state().next_bytes(self.shared.options.batch_bytes);
        let needed = queued.saturating_add(BATCH_OVERHEAD_BYTES);
        let fits =
            (queued == 0 && !self.needs_marker()) || self.current.end.saturating_add(needed) <= self.current.bytes;
        if fits && !must_roll {
            return Ok(());
        }
        let disk = &*self.environment.disk;
        let min_bytes = (HEADER_BYTES + needed).next_multiple_of(4096);
        let mut spare = match self.spare.take() {
            Some(spare) if spare.bytes() >= min_bytes => spare,
            _ => Spare::begin(disk, &self.directory, self.shared.options.segment_bytes.max(min_bytes))?,
        };
        // Writes are blocked while the spare is filled, and on a forced roll most of it may still be unfilled.
        if must_roll || free_bytes(disk, &self.directory)? < spare.unfilled_bytes() {
            spare.shrink(min_bytes.max(MIN_SEGMENT_BYTES.min(self.shared.options.segment_bytes)))?;
        }
        let bytes = spare.bytes();
        // Stored before it is filled: if that fails, the next attempt reuses the blocks that it already has.
        self.spare.insert(spare).fill(bytes)
    }

    /// Writes and syncs one batch, and notifies its waiters.
    fn write(&mut self, operations: Vec<Operation>, committed: Option<Position>) -> Result<(), Fault> {
        let mut written = Vec::new();
        let before = self.checkpoint;
        self.begin_batch();
        for operation in operations {
            self.put(operation, &mut written)?;
        }
        self.put_committed(committed);
        let start = if self.buffer.len() as u64 == BATCH_BYTES { None } else { Some(self.allocate(&before)?) };
        if let Some(start) = start {
            for PlacedEntry { sealed, range } in self.entries.drain(..) {
                self.current.cipher.write(&sealed, self.buffer.get_mut(range).unwrap_or_default())?;
            }
            self.seal_batch(start);
            self.write_and_sync(start)?;
            self.unmarked = true;
            self.last_write_at = self.environment.clock.monotonic();
        }
        for entry in &mut written {
            if let Written::Entry { offset, .. } = entry {
                *offset += start.unwrap_or(0);
            }
        }
        self.shared.publish(written, &self.checkpoint)?;
        for done in mem::take(&mut self.callbacks) {
            done(Ok(()));
        }
        Ok(())
    }

    /// Leaves space for the batch's header, which is known once the batch is complete.
    fn begin_batch(&mut self) {
        self.buffer.clear();
        // One huge entry must not keep its memory forever.
        self.buffer.shrink_to(2 * self.shared.options.batch_bytes);
        self.buffer.resize(BATCH_BYTES as usize, 0);
    }

    fn put(&mut self, operation: Operation, written: &mut Vec<Written>) -> Result<(), Fault> {
        match operation {
            Operation::Entry(position, sealed) => {
                self.checkpoint.append(position).map_err(Fault::bug)?;
                written.push(Written::Entry { index: position.index, offset: self.buffer.len() as u64 });
                let range = self.buffer.len()..self.buffer.len() + self.current.cipher.record_bytes(&sealed);
                self.buffer.resize(range.end, 0);
                self.entries.push(PlacedEntry { sealed, range });
                self.shared.statistics.count_entry();
            }
            Operation::Vote(vote) => {
                self.checkpoint.vote = Some(vote);
                self.buffer.extend_from_slice(&codec::encode(Kind::LogVote, &vote));
            }
            Operation::Truncate(after) => {
                self.checkpoint.truncate(after);
                written.push(Written::Truncation);
                self.buffer.extend_from_slice(&codec::encode(Kind::LogTruncate, &after));
            }
            Operation::Purge(up_to) => {
                self.checkpoint.purge(up_to);
                self.buffer.extend_from_slice(&codec::encode(Kind::LogPurge, &up_to));
            }
            Operation::Notify(done) => self.callbacks.push(done),
        }
        Ok(())
    }

    /// Adds the committed position, if it has changed. It is written with other records and causes no sync of its own. It
    /// comes after the entries of the batch, so it never names an entry that is not there.
    fn put_committed(&mut self, committed: Option<Position>) {
        if let Some(committed) = committed {
            self.checkpoint.committed = Some(committed);
            self.buffer.extend_from_slice(&codec::encode(Kind::LogCommitted, &committed));
        }
    }

    /// Returns the offset at which to write the buffered batch: in the current segment, or, if it does not fit, in a
    /// new one.
    fn allocate(&mut self, before: &Checkpoint) -> Result<u64, Fault> {
        let bytes = self.buffer.len() as u64;
        let start = next_header_offset(self.current.end);
        // Space is reserved for a marker after it.
        let required_end = |start: u64| start.saturating_add(bytes).saturating_add(2 * BATCH_BYTES);
        if required_end(start) <= self.current.bytes {
            return Ok(start);
        }
        let needed = required_end(HEADER_BYTES).next_multiple_of(4096);
        self.begin_segment(needed, *before)?;
        Ok(next_header_offset(self.current.end))
    }

    fn begin_segment(&mut self, needed: u64, checkpoint: Checkpoint) -> Result<(), Fault> {
        let bytes = self.shared.options.segment_bytes.max(needed);
        let disk = &*self.environment.disk;
        let directory = &self.directory;
        let spare = match self.spare.take() {
            Some(spare) if spare.bytes() >= needed => spare,
            _ => Spare::begin(disk, directory, bytes)?,
        };
        let sequence = self.current.sequence + 1;
        let header =
            SegmentHeader { log: self.log, sequence, bytes: spare.bytes(), previous_end: self.current.end, checkpoint };
        self.current = spare.into_segment(disk, directory, &header)?;
        self.shared.state().index.add(self.current.for_index());
        Ok(())
    }

    fn header(&self, at: u64, bytes: u64) -> Batch {
        let segment = self.current.sequence;
        Batch {
            log: self.log,
            at: Location { segment, offset: at },
            bytes,
            synced: Location { segment, offset: self.current.end },
        }
    }

    fn seal_batch(&mut self, start: u64) {
        let sealed = self.header(start, self.buffer.len() as u64 - BATCH_BYTES).encode(Kind::LogBatch);
        if let Some(front) = self.buffer.get_mut(..sealed.len()) {
            front.copy_from_slice(&sealed);
        }
    }

    fn write_and_sync(&mut self, start: u64) -> Result<(), Fault> {
        let ActiveSegment { file, path, end, .. } = &mut self.current;
        file.write_all_at(&self.buffer, start).map_err(|error| Fault::io("cannot write to", path, &error))?;
        let started_at = self.environment.clock.monotonic();
        file.sync().map_err(|error| Fault::io("cannot sync", path, &error))?;
        self.shared.syncs.note(self.environment.clock.monotonic().saturating_sub(started_at));
        *end = start + self.buffer.len() as u64;
        self.shared.statistics.count_batch(self.buffer.len() as u64);
        Ok(())
    }

    fn needs_marker(&self) -> bool {
        self.unmarked || self.shared.state().unsaved_committed().is_some()
    }

    /// Writes a marker, which says that everything before it was synced: at the next start, unreadable bytes there are
    /// damage, not a torn end. The committed position, if it has changed, is written in front of the marker, which does not
    /// vouch for it.
    fn write_marker(&mut self) -> Result<(), Fault> {
        if !self.needs_marker() {
            return Ok(());
        }
        let before = self.checkpoint;
        let committed = self.shared.state().take_committed();
        self.begin_batch();
        self.put_committed(committed);
        let mut start = self.allocate(&before)?;
        let mut marker_at = start;
        if self.buffer.len() as u64 > BATCH_BYTES {
            self.seal_batch(start);
            marker_at = next_header_offset(start + self.buffer.len() as u64);
        } else {
            self.buffer.clear();
        }
        start = start.min(marker_at);
        self.buffer.resize((marker_at - start) as usize, 0);
        self.buffer.extend_from_slice(&self.header(marker_at, 0).encode(Kind::LogSynced));
        self.write_and_sync(start)?;
        self.unmarked = false;
        Ok(())
    }

    /// Deletes the segments that are not needed, now that the last batch is durable with its purges. One by one, so that a
    /// crash leaves no gap between two segments.
    fn remove_purged(&mut self) -> Result<(), Fault> {
        loop {
            let mut state = self.shared.state();
            let Some(path) = state.index.remove_purged(index_of(self.checkpoint.purged)) else {
                self.shared.first_stored_segment.store(state.index.oldest_sequence().unwrap_or(0), Relaxed);
                return Ok(());
            };
            drop(state);
            let disk = &self.environment.disk;
            disk.remove_file(&path)
                .and_then(|()| disk.sync_dir(&self.directory))
                .map_err(|error| Fault::io("cannot remove", &path, &error))?;
        }
    }

    /// Prepares more of the next segment, so that it is ready when three quarters of the current one are used. Does
    /// nothing if the disk is full, since the segment is not needed yet.
    fn prefill_spare(&mut self) -> Result<(), Fault> {
        let bytes = self.shared.options.segment_bytes;
        let up_to = (self.current.end.saturating_mul(4) / 3).saturating_mul(bytes) / self.current.bytes.max(1);
        let disk = &*self.environment.disk;
        let directory = &self.directory;
        let spare = match &mut self.spare {
            Some(spare) => spare,
            None => match Spare::begin(disk, directory, bytes) {
                Err(fault) if fault.is_full() => return Ok(()),
                started => self.spare.insert(started?),
            },
        };
        if !spare.needs_fill(up_to) || free_bytes(disk, directory)? < spare.unfilled_bytes() {
            return Ok(());
        }
        match spare.fill(up_to) {
            Err(fault) if fault.is_full() => Ok(()),
            filled => filled,
        }
    }
}

/// Free bytes on the disk, without the node's reserve.
fn free_bytes(disk: &dyn Disk, directory: &Path) -> Result<u64, Fault> {
    let free = disk.unreserved_bytes(directory);
    free.map_err(|error| Fault::io("cannot measure the free space of", directory, &error))
}
