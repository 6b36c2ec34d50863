//! Compaction: joins files into fewer, so that a read has to check few of them, and disk usage stays in proportion to
//! the data.
//!
//! When runs or garbage have reached a share of the [live bytes](super::usage), the runs are
//! [merged into the base](super::compact_base). So write amplification is a constant factor. On a disk with little
//! spare space compaction starts sooner, at the price of more writing. Writes that outrun the compaction are slowed
//! down, or nothing would bound the space.
//!
//! When there are many small runs, only the newest are joined, as many as keep each file larger than all newer ones together. So a
//! store that is flushed often but changes little does not rewrite its base again and again. Such a join may interrupt the long work
//! on the base, during which runs would pile up otherwise. It begins only if its result fits on the disk.
//!
//! A base that is one large file or has large blocks, as earlier releases write it, is cut into parts at once.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use meshstore_api::error::Fault;
use meshstore_platform::{Step, Worker};

use super::{
    FileSet, Source, StoredFile,
    compact_base::{BaseCompaction, Outcome, SpaceTracker, needs_reshaping},
    format::{FileKind, Reader, Writer},
    scrub::Scrub,
    usage::{Usage, scale},
};
use crate::{
    checkpoint::Checkpoint,
    index::is_indexed,
    integrity::Audit,
    merge::Merge,
    pace::{DISK_FULL_RETRY, Pace, Progress, STEP_BYTES, pair_bytes},
    shared::{Shared, WorkerExitGuard},
};

/// How soon to check again whether readers have let go of replaced files.
const READERS_POLL: Duration = Duration::from_millis(50);
/// Bytes that may be written for each step of a compaction that has fallen behind.
const THROTTLED_STEP_BYTES: u64 = STEP_BYTES as u64 / 8;
/// Replaces `THROTTLED_STEP_BYTES` when the disk has too little space for that rate. A lower value would stall a large
/// write for seconds.
const LOW_SPACE_STEP_BYTES: u64 = THROTTLED_STEP_BYTES / 2;
/// Readers may pin this many times the spare bytes. Writes are not throttled while a compaction waits for readers, so a margin
/// of a few memtables may be used up before the readers finish.
const PINNED_FACTOR: u64 = 3;

/// How many of the newest runs to join, given the sizes of all (oldest first).
fn runs_to_join(runs: &[u64], max_runs: usize) -> usize {
    if runs.len() <= max_runs.max(1) {
        return 0;
    }
    // At least half of the runs, or they would soon have to be joined again.
    let at_least = runs.len().div_ceil(2).max(2);
    let mut joined = 0;
    for (count, bytes) in runs.iter().rev().enumerate() {
        if count >= at_least && *bytes > joined {
            return count;
        }
        joined += bytes;
    }
    runs.len()
}

/// The worker that compacts data files. It also runs the [`Scrub`] of a store that is already serving.
pub(crate) struct Compactor {
    shared: Arc<Shared>,
    scrub: Option<BackgroundScrub>,
    base: Option<(BaseCompaction, Backlog)>,
    /// A join of runs, which takes priority over `base`.
    join: Option<Join>,
    usage: Usage,
    /// The files that `usage` describes.
    measured: Weak<FileSet>,
    space: SpaceTracker,
    /// Set while the last compaction of the base has lacked space.
    stall: Option<Stall>,
    /// Whether the compaction of the base is urgent, because it is falling behind the writes or its space is needed.
    is_behind: bool,
    waits_for_readers_since: Option<Duration>,
    _exit: WorkerExitGuard,
}

struct BackgroundScrub {
    scrub: Scrub<Source>,
    generation: u64,
    raw_bytes: u64,
}

/// Bounds the bytes that are written during a compaction of the base. All sizes are before compression.
struct Backlog {
    max_bytes: u64,
    /// The size of the memtables when the compaction began.
    initial_bytes: u64,
    /// Whether the compaction began for lack of space.
    is_tight: bool,
}

/// The state in which a compaction ran out of space. A retry is pointless until more space is free or the data has
/// changed.
struct Stall {
    revision: u64,
    free_bytes: u64,
}

/// Joins the newest runs into one.
struct Join {
    /// The number of the output file.
    number: u64,
    checkpoint: Checkpoint,
    // Fields are dropped in this order: the inputs are closed before they are removed.
    pairs: Merge<Reader>,
    inputs: Vec<Arc<StoredFile>>,
    /// The files that are older than the inputs.
    older: FileSet,
    integrity_check: Box<dyn Audit>,
    writer: Writer,
}

impl Compactor {
    pub(crate) fn new(shared: Arc<Shared>) -> Result<Self, Fault> {
        let mut compactor = Self {
            _exit: WorkerExitGuard(shared.clone()),
            shared,
            scrub: None,
            base: None,
            join: None,
            usage: Usage::default(),
            measured: Weak::new(),
            space: SpaceTracker::new(),
            stall: None,
            is_behind: false,
            waits_for_readers_since: None,
        };
        compactor.measure()?;
        Ok(compactor)
    }

    /// Starts a background scrub of all files.
    pub(crate) fn begin_scrub(&mut self) -> Result<(), Fault> {
        let Shared { files, auditor, scrubbed_percent, .. } = &*self.shared;
        let set = files.set();
        let Some(checkpoint) = &set.checkpoint else { return Ok(()) };
        let scrub = Scrub::begin(files.read_set(&set), checkpoint, &**auditor)?;
        self.scrub = Some(BackgroundScrub { scrub, generation: set.generation, raw_bytes: set.raw_bytes() });
        scrubbed_percent.store(0, Ordering::Release);
        Ok(())
    }

    /// Takes a step of the scrub, if there is one. Installing a snapshot ends the scrub, since the snapshot was
    /// verified when it was received.
    fn scrub(&mut self) -> Result<Progress, Fault> {
        let Shared { files, scrubbed_percent, .. } = &*self.shared;
        let Some(mut running) = self.scrub.take() else { return Ok(Progress::Finished) };
        if running.generation == files.set().generation {
            if running.scrub.step()? == Progress::Unfinished {
                let percent = running.scrub.checked_bytes * 100 / running.raw_bytes.max(1);
                scrubbed_percent.store(percent.min(99) as u8, Ordering::Release);
                self.scrub = Some(running);
                return Ok(Progress::Unfinished);
            }
            running.scrub.finish(&files.directory)?;
            tracing::info!("verified the data files");
        }
        scrubbed_percent.store(100, Ordering::Release);
        Ok(Progress::Finished)
    }

    /// Brings the usage up to date, and returns the files that it describes.
    fn measure(&mut self) -> Result<Arc<FileSet>, Fault> {
        let Shared { files, options, auditor, compaction_bytes, .. } = &*self.shared;
        let set = files.set();
        if self.measured.as_ptr() != Arc::as_ptr(&set) {
            self.usage = Usage::of(&set, &**auditor)?;
            self.measured = Arc::downgrade(&set);
            compaction_bytes.store(self.usage.compaction_bytes(options), Ordering::Release);
        }
        Ok(set)
    }

    fn base_is_due(&self, set: &FileSet, spare_bytes: u64) -> bool {
        let options = &self.shared.options;
        let run_sizes: Vec<u64> = set.runs.iter().map(|run| run.bytes).collect();
        let would_join_all = runs_to_join(&run_sizes, options.compact_runs) == run_sizes.len().max(1);
        let part_bytes = self.usage.part_bytes(options);
        (self.usage.is_wasteful() && (would_join_all || !self.usage.is_negligible(options)))
            || self.usage.is_tight(spare_bytes)
            || self.shared.rewrite().needs_base(set)
            || set.runs.iter().any(|run| run.map().is_coarse)
            || set.parts.iter().any(|part| needs_reshaping(part, part_bytes))
    }

    /// Begins a compaction if one is due. Returns when to check again if none has begun.
    fn begin_if_due(&mut self) -> Result<Step, Fault> {
        let set = self.measure()?;
        self.base.take_if(|(base, _)| base.generation != set.generation);
        self.join.take_if(|join| join.older.generation != set.generation);
        if self.join.is_some() {
            return Ok(Step::Wait);
        }
        let mut next_check = Step::Wait;
        if self.base.is_none() && !self.begin_base_if_due(&set)? {
            next_check = Step::WaitFor(DISK_FULL_RETRY);
        }
        let runs_in_compaction = self.base.as_ref().map_or(0, |(base, _)| base.runs());
        let run_sizes: Vec<u64> = set.runs.iter().skip(runs_in_compaction).map(|run| run.bytes).collect();
        let count = runs_to_join(&run_sizes, self.shared.options.compact_runs);
        if count > 0 && !self.begin_join(&set, count)? {
            next_check = Step::WaitFor(DISK_FULL_RETRY);
        }
        Ok(next_check)
    }

    /// Begins a compaction of the base if one is due. Returns false if it has to wait for disk space.
    fn begin_base_if_due(&mut self, set: &FileSet) -> Result<bool, Fault> {
        let spare_bytes = self.shared.spare_bytes()?;
        if !self.base_is_due(set, spare_bytes) {
            return Ok(true);
        }
        let free_bytes = self.shared.files.free_bytes()?;
        if self.stall.as_ref().is_some_and(|stall| stall.revision == set.revision() && free_bytes <= stall.free_bytes) {
            return Ok(false);
        }
        let backlog_bytes = self.usage.backlog_bytes(&self.shared.options, spare_bytes);
        let backlog = Backlog {
            max_bytes: scale(backlog_bytes, set.raw_bytes(), set.bytes()).max(backlog_bytes),
            initial_bytes: self.shared.tables.load().memtable_bytes() as u64,
            is_tight: self.usage.is_tight(spare_bytes),
        };
        self.base = Some((BaseCompaction::begin(&self.shared, set, &self.usage)?, backlog));
        Ok(true)
    }

    /// Begins to join the newest runs. False if the disk has no space for a copy of them.
    fn begin_join(&mut self, set: &FileSet, count: usize) -> Result<bool, Fault> {
        let Shared { files, options, auditor, .. } = &*self.shared;
        let mut older = set.clone();
        let inputs: Vec<_> = older.runs.drain(set.runs.len() - count..).rev().collect();
        let bytes: u64 = inputs.iter().map(|run| self.space.rewritten_bytes(run)).sum();
        if files.free_bytes()? < bytes.saturating_add(options.floor_bytes) {
            return Ok(false);
        }
        let readers = inputs.iter().map(|file| files.read(file)).collect::<Result<Vec<_>, _>>()?;
        let newest = readers.first().ok_or_else(|| Fault::bug("a compaction of no files"))?;
        let checkpoint = newest.header().checkpoint.clone();
        let number = files.new_number();
        self.join = Some(Join {
            number,
            pairs: Merge::new(readers),
            inputs,
            older,
            integrity_check: auditor.begin(&checkpoint.meta)?,
            writer: files.create(number, FileKind::Run, &checkpoint)?,
            checkpoint,
        });
        Ok(true)
    }

    /// Takes a step of a compaction, or says how long to wait if there is none.
    fn compact(&mut self) -> Result<Step, Fault> {
        let next_check = self.begin_if_due()?;
        let waits_since = self.waits_for_readers_since.take();
        if let Some(join) = self.join.take() {
            self.shared.throttle.lift();
            self.join = join.step(&self.shared)?;
            return Ok(Step::Again);
        }
        let Some((mut base, backlog)) = self.base.take() else {
            // Lifted only when no compaction follows, or writes would run unthrottled between two of them.
            self.shared.throttle.lift();
            return Ok(next_check);
        };
        let mut next = Step::Again;
        match base.step(&self.shared, &mut self.space)? {
            Outcome::Unfinished => {
                self.throttle(&base, &backlog)?;
                self.base = Some((base, backlog));
            }
            Outcome::WaitsForReaders => {
                let now = self.shared.environment.clock.monotonic();
                let since = waits_since.unwrap_or(now);
                // Most readers finish within one poll interval. Writes are not throttled while the compaction waits for
                // slower ones.
                if now >= since + READERS_POLL {
                    self.shared.throttle.lift();
                    self.reclaim_pinned_space(&base)?;
                }
                self.base = Some((base, backlog));
                self.is_behind = true;
                self.waits_for_readers_since = Some(since);
                next = Step::WaitFor(READERS_POLL);
            }
            Outcome::Finished => self.stall = None,
            Outcome::OutOfSpace { free_bytes } => {
                if self.stall.replace(Stall { revision: base.revision(), free_bytes }).is_none() {
                    tracing::warn!(free_mib = free_bytes >> 20, "a compaction is waiting for disk space");
                }
            }
        }
        Ok(next)
    }

    /// Ends the views that pin replaced files, and makes snapshot transfers fail until the compaction is over. Does so
    /// only if the disk is about to run short of space and reclaiming these files would prevent that.
    fn reclaim_pinned_space(&self, base: &BaseCompaction) -> Result<(), Fault> {
        let missing = self.shared.min_free_bytes().saturating_sub(self.shared.files.free_bytes()?);
        let reclaimable = self.space.pinned_bytes() + self.usage.garbage_bytes();
        let is_needed = self.is_nearly_out_of_space(base)? || self.shared.spare_bytes()? < reclaimable / PINNED_FACTOR;
        if is_needed && missing <= reclaimable {
            self.shared.end_views_of_replaced_files();
            self.shared.release_unused();
            self.shared.needs_pinned_space.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Releases the write allowance in step with the compaction: a quarter at once, and the rest in proportion to its
    /// progress.
    fn throttle(&mut self, base: &BaseCompaction, backlog: &Backlog) -> Result<(), Fault> {
        let tables = self.shared.tables.load();
        let in_runs: u64 = tables.files.runs.iter().skip(base.runs()).map(|run| run.map().raw_bytes).sum();
        let written = (in_runs + tables.memtable_bytes() as u64).saturating_sub(backlog.initial_bytes);
        let at_once = backlog.max_bytes / 4;
        let allowed = at_once + base.pro_rata(backlog.max_bytes - at_once);
        self.is_behind = backlog.is_tight || written > allowed / 2;
        match allowed.checked_sub(written).filter(|left| *left > THROTTLED_STEP_BYTES) {
            Some(left) => self.shared.throttle.allow(left),
            None if self.is_nearly_out_of_space(base)? => self.shared.throttle.allow_more(LOW_SPACE_STEP_BYTES),
            None => self.shared.throttle.allow_more(THROTTLED_STEP_BYTES),
        }
        Ok(())
    }

    /// Whether even throttled writes would use up the spare bytes before the compaction ends.
    fn is_nearly_out_of_space(&self, base: &BaseCompaction) -> Result<bool, Fault> {
        Ok(self.shared.spare_bytes()? < base.headroom_bytes(&self.shared))
    }

    /// Whether reads are slow, or writes are at risk, until compaction has caught up.
    fn is_urgent(&self) -> bool {
        if self.shared.throttle.is_exhausted() {
            return true;
        }
        let set = self.shared.files.set();
        let has_too_many_runs = set.runs.len() > 2 * self.shared.options.compact_runs;
        (self.base.is_some() || self.join.is_some())
            && (self.is_behind || has_too_many_runs || set.newest_first().any(|file| file.map().is_coarse))
    }

    fn advance(&mut self) -> Result<Step, Fault> {
        if self.scrub.is_some()
            && let Some(delay) = self.shared.verification_delay()
        {
            return Ok(Step::WaitFor(delay));
        }
        let scrub = self.scrub()?;
        let next = match self.compact() {
            Err(fault) if fault.is_full() => {
                tracing::info!(%fault, "a compaction was abandoned");
                self.base = None;
                self.space.note_out_of_space();
                self.shared.throttle.lift();
                Step::WaitFor(DISK_FULL_RETRY)
            }
            next => next?,
        };
        if self.base.is_none() {
            self.is_behind = false;
            self.shared.needs_pinned_space.store(false, Ordering::Release);
        }
        let joined = self.join.as_ref().map_or(0, |join| join.writer.written());
        let written = joined + self.base.as_ref().map_or(0, |(base, _)| base.written());
        self.shared.compacting_bytes.store(written, Ordering::Release);
        Ok(if scrub == Progress::Unfinished { Step::Again } else { next })
    }
}

impl Join {
    /// Takes one step. Returns the join, or `None` once it has finished.
    fn step(mut self, shared: &Shared) -> Result<Option<Self>, Fault> {
        let free = shared.files.free_bytes()?;
        if free < shared.options.floor_bytes {
            // The remaining space is reserved for writes that cannot wait.
            return Err(Fault::full(format!("only {} MiB are free", free >> 20)));
        }
        match self.copy_next_pairs()? {
            Progress::Unfinished => Ok(Some(self)),
            Progress::Finished => self.finish(shared).map(|()| None),
        }
    }

    /// Whether a tombstone must stay: an older file may have the key, or the index, which learns of deletions from the runs.
    fn needs_tombstone(&self, key: &[u8]) -> bool {
        is_indexed(key) || self.older.may_contain(key)
    }

    fn copy_next_pairs(&mut self) -> Result<Progress, Fault> {
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let Some(pair) = self.pairs.next().transpose()? else { return Ok(Progress::Finished) };
            bytes += pair_bytes(&pair);
            let (key, value) = pair;
            if (value.is_some() || self.needs_tombstone(&key)) && self.integrity_check.is_live(&key) {
                self.writer.push(&key, value.as_deref())?;
            }
        }
        Ok(Progress::Unfinished)
    }

    fn finish(self, shared: &Shared) -> Result<(), Fault> {
        let Self { number, checkpoint, pairs, inputs, older, writer, .. } = self;
        drop(pairs);
        let file = shared.files.open_new(number, FileKind::Run, &checkpoint, writer.finish_with_map()?)?;
        shared.files.commit(older.generation, |set| {
            let first_input = set.runs.iter().position(|run| run.is_among(&inputs)).unwrap_or(0);
            set.runs.retain(|run| !run.is_among(&inputs));
            set.runs.insert(first_input, file);
        })?;
        shared.publish_files();
        Ok(())
    }
}

impl Worker for Compactor {
    fn step(&mut self) -> Result<Step, Fault> {
        if self.shared.is_closing() {
            self.base = None;
            self.join = None;
            self.shared.throttle.lift();
            return Ok(Step::Done);
        }
        let pace = Pace::begin(&*self.shared.environment.clock);
        match self.advance().map_err(|fault| self.shared.files.invalidate_maps(fault))? {
            Step::Again => Ok(pace.next(&*self.shared.environment.clock, self.is_urgent())),
            wait => Ok(wait),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_runs_are_joined_without_the_base() {
        assert_eq!(runs_to_join(&[1; 8], 8), 0);
        assert_eq!(runs_to_join(&[1; 9], 8), 9);
        assert_eq!(runs_to_join(&[100, 30, 9, 1, 1, 1, 1, 1, 1], 8), 6);
    }

    #[test]
    fn repeated_joins_keep_few_files_and_cost_little() {
        let mut runs = Vec::<u64>::new();
        let mut written = 0;
        for _ in 0..10_000 {
            runs.push(10);
            let count = runs_to_join(&runs, 8);
            if count > 0 {
                let joined: u64 = runs.drain(runs.len() - count..).sum();
                runs.push(joined);
                written += joined;
            }
            assert!(runs.len() <= 8);
        }
        // 100 kB came in; each byte was rewritten as often as sizes double on the way, and not 10,000 times.
        assert!(written < 100_000 * 20, "{written}");
    }
}
