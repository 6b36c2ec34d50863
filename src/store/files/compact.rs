//! Compaction: joins files into fewer, so that a read looks into few of them, and disk usage stays in proportion to the data.
//!
//! When the runs have outgrown the base, everything becomes a new base. So the base is rewritten only after as much was written
//! as it holds, and write amplification is a constant factor. What deletions and dropped scopes have made garbage counts as
//! written, too. When there are many small runs, only the newest are joined, as many as keep each file larger than all newer ones
//! together. So a store that is flushed often but changes little does not rewrite its base again and again. Such a join may
//! interrupt the long work on a base, during which runs would pile up otherwise.
//!
//! Files with large blocks, as snapshots and backups have them, are rewritten at once. They grow then, since small blocks compress
//! less.
//!
//! A compaction begins only if its result fits on the disk. If that room is taken by others meanwhile, it is given up and starts
//! again when there is room.

use std::sync::{Arc, atomic::Ordering};

use meshstore_api::error::Fault;
use meshstore_platform::{Step, Worker};

use super::{
    FileSet, StoredFile,
    format::{FileKind, Reader, Writer},
    scrub::Scrub,
};
use crate::{
    index::is_resident,
    integrity::Audit,
    merge::Merge,
    pace::{DISK_FULL_RETRY, Pace, Progress, STEP_BYTES, pair_bytes},
    shared::{Shared, WorkerExitGuard},
};

/// A byte of garbage counts as this many bytes of runs: a base is rewritten when half of it is garbage.
const GARBAGE_WEIGHT: u64 = 2;
/// A file with large blocks is first assumed to grow by this factor when it is rewritten.
const COARSE_GROWTH: u64 = 2;

/// Whether everything should become a new base, given the sizes of the base, of the runs, and of the garbage in all of them.
fn base_is_due(base: u64, runs: &[u64], garbage: u64, min_bytes: u64, max_runs: usize) -> bool {
    let changed = runs.iter().sum::<u64>() + GARBAGE_WEIGHT * garbage;
    changed > 0 && changed >= base && (changed >= min_bytes || runs_to_join(runs, max_runs) == runs.len().max(1))
}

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

/// An estimate of the space that a new base would free: the pairs of dropped scopes, and for each tombstone an average pair of its
/// scope.
fn garbage_bytes(set: &FileSet, integrity_check: &dyn Audit) -> u64 {
    let raw_garbage = set.scopes().map(|scope| match integrity_check.is_live(&scope.prefix) {
        true => scope.raw_bytes / scope.pairs.max(1) * scope.deletions.min(scope.pairs),
        false => scope.raw_bytes,
    });
    let file_bytes: u64 = set.newest_first().map(|file| file.bytes).sum();
    let compressed = u128::from(raw_garbage.sum::<u64>()) * u128::from(file_bytes) / u128::from(set.raw_bytes().max(1));
    u64::try_from(compressed).unwrap_or(u64::MAX)
}

/// The worker that compacts data files. It also runs the [`Scrub`] of a store that serves already.
pub(crate) struct Compactor {
    shared: Arc<Shared>,
    scrub: Option<BackgroundScrub>,
    /// The last one is worked on. One before it is a base that it has interrupted.
    compactions: Vec<Compaction>,
    /// Doubles whenever a rewrite runs out of room, so that it does not fill the disk again and again.
    coarse_growth: u64,
    _exit: WorkerExitGuard,
}

struct BackgroundScrub {
    scrub: Scrub<Reader>,
    /// Keeps the files that it reads.
    set: Arc<FileSet>,
}

struct Compaction {
    /// The number of the output file.
    number: u64,
    kind: FileKind,
    /// The revision of the result.
    revision: u64,
    // Fields are dropped in this order: the inputs are closed before they are removed.
    pairs: Merge<Reader>,
    inputs: Vec<Arc<StoredFile>>,
    /// The files that are older than the inputs.
    older: FileSet,
    integrity_check: Box<dyn Audit>,
    writer: Writer,
}

impl Compactor {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let _exit = WorkerExitGuard(shared.clone());
        Self { shared, scrub: None, compactions: Vec::new(), coarse_growth: COARSE_GROWTH, _exit }
    }

    /// Has all files scrubbed in the background.
    pub(crate) fn begin_scrub(&mut self) -> Result<(), Fault> {
        let Shared { files, auditor, scrubbed_percent, .. } = &*self.shared;
        let set = files.set();
        let Some(checkpoint) = &set.checkpoint else { return Ok(()) };
        let readers = set.newest_first().map(|file| files.read(file)).collect::<Result<Vec<_>, _>>()?;
        self.scrub = Some(BackgroundScrub { scrub: Scrub::begin(readers, checkpoint, &**auditor)?, set });
        scrubbed_percent.store(0, Ordering::Release);
        Ok(())
    }

    /// Takes a step of the scrub, if there is one. A snapshot ends it, since that was verified when it was received.
    fn scrub(&mut self) -> Result<Progress, Fault> {
        let Shared { files, scrubbed_percent, .. } = &*self.shared;
        let Some(mut running) = self.scrub.take() else { return Ok(Progress::Finished) };
        if running.set.generation == files.set().generation {
            if running.scrub.step()? == Progress::Unfinished {
                let percent = running.scrub.checked_bytes * 100 / running.set.raw_bytes().max(1);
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

    fn wants_base(&self, set: &FileSet, run_sizes: &[u64]) -> Result<bool, Fault> {
        let Shared { options, auditor, .. } = &*self.shared;
        let Some(checkpoint) = &set.checkpoint else { return Ok(false) };
        let garbage = garbage_bytes(set, &*auditor.begin(&checkpoint.meta)?);
        let base = set.base.as_ref().map_or(0, |base| base.bytes);
        Ok(base_is_due(base, run_sizes, garbage, options.compact_bytes, options.compact_runs)
            || self.shared.rewrite().needs_base(set)
            || (garbage > 0 && self.shared.is_short_of_space())
            || set.newest_first().any(|file| file.map().is_coarse))
    }

    /// Begins a compaction if one is due. Returns when to look again if none has begun.
    fn begin_if_due(&mut self) -> Result<Step, Fault> {
        let set = self.shared.files.set();
        self.compactions.retain(|compaction| compaction.older.generation == set.generation);
        let taken_runs = match self.compactions.last() {
            None => 0,
            Some(base) if base.kind == FileKind::Base => set.runs.iter().filter(|run| base.reads(run)).count(),
            Some(_) => return Ok(Step::Wait),
        };
        let run_sizes: Vec<u64> = set.runs.iter().skip(taken_runs).map(|run| run.bytes).collect();
        let mut next_look = Step::Wait;
        if self.compactions.is_empty() && self.wants_base(&set, &run_sizes)? {
            let nothing_older = FileSet { generation: set.generation, ..FileSet::default() };
            if self.begin(FileKind::Base, set.newest_first().cloned().collect(), nothing_older)? {
                return Ok(Step::Wait);
            }
            next_look = Step::WaitFor(DISK_FULL_RETRY);
        }
        let count = runs_to_join(&run_sizes, self.shared.options.compact_runs);
        if count > 0 {
            let mut older = FileSet::clone(&set);
            let inputs = older.runs.drain(set.runs.len() - count..).rev().collect();
            if !self.begin(FileKind::Run, inputs, older)? {
                next_look = Step::WaitFor(DISK_FULL_RETRY);
            }
        }
        Ok(next_look)
    }

    /// Begins to join files, which are given newest first. False if the disk has no room for a copy of them.
    fn begin(&mut self, kind: FileKind, inputs: Vec<Arc<StoredFile>>, older: FileSet) -> Result<bool, Fault> {
        let Shared { files, options, auditor, .. } = &*self.shared;
        let rewritten_bytes = |file: &Arc<StoredFile>| match file.map().is_coarse {
            true => file.bytes.saturating_mul(self.coarse_growth).min(file.map().raw_bytes).max(file.bytes),
            false => file.bytes,
        };
        let bytes: u64 = inputs.iter().map(rewritten_bytes).sum();
        if files.free_bytes()? < bytes.saturating_add(options.floor_bytes) {
            return Ok(false);
        }
        let readers = inputs.iter().map(|file| files.read(file)).collect::<Result<Vec<_>, _>>()?;
        let newest = readers.first().ok_or_else(|| Fault::bug("a compaction of no files"))?;
        let checkpoint = newest.header().checkpoint.clone();
        let number = files.new_number();
        self.compactions.push(Compaction {
            number,
            kind,
            revision: checkpoint.revision,
            pairs: Merge::new(readers),
            inputs,
            older,
            integrity_check: auditor.begin(&checkpoint.meta)?,
            writer: files.create(number, kind, &checkpoint)?,
        });
        Ok(true)
    }

    fn finish(&self, compaction: Compaction) -> Result<(), Fault> {
        let files = &self.shared.files;
        let Compaction { number, kind, revision, pairs, inputs, older, writer, .. } = compaction;
        drop(pairs);
        let file = files.open_new(number, revision, writer.finish_with_map()?)?;
        let is_input = |run: &Arc<StoredFile>| inputs.iter().any(|input| input.number == run.number);
        files.commit(older.generation, |set| {
            let first_input = set.runs.iter().position(is_input).unwrap_or(0);
            set.runs.retain(|run| !is_input(run));
            match kind {
                FileKind::Base => set.base = Some(file),
                FileKind::Run => set.runs.insert(first_input, file),
            }
        })?;
        self.shared.publish_files();
        Ok(())
    }

    /// Takes a step of a compaction, or says how long to wait if there is none.
    fn compact(&mut self) -> Result<Step, Fault> {
        let next_look = self.begin_if_due()?;
        let Some(mut compaction) = self.compactions.pop() else { return Ok(next_look) };
        let free = self.shared.files.free_bytes()?;
        if free < self.shared.options.floor_bytes {
            // The remaining space is reserved for writes that cannot wait.
            return Err(Fault::full(format!("only {} MiB are free", free >> 20)));
        }
        match compaction.copy_next_pairs()? {
            Progress::Unfinished => self.compactions.push(compaction),
            Progress::Finished => self.finish(compaction)?,
        }
        Ok(Step::Again)
    }

    /// Whether reads are slow until compaction has caught up.
    fn is_urgent(&self) -> bool {
        let set = self.shared.files.set();
        let has_too_many_runs = set.runs.len() > 2 * self.shared.options.compact_runs;
        !self.compactions.is_empty() && (has_too_many_runs || set.newest_first().any(|file| file.map().is_coarse))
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
                self.compactions.clear();
                self.coarse_growth = self.coarse_growth.saturating_mul(2);
                Step::WaitFor(DISK_FULL_RETRY)
            }
            next => next?,
        };
        let written = self.compactions.iter().map(|compaction| compaction.writer.written()).sum();
        self.shared.compacting_bytes.store(written, Ordering::Release);
        Ok(if scrub == Progress::Unfinished { Step::Again } else { next })
    }
}

impl Compaction {
    fn reads(&self, file: &StoredFile) -> bool {
        self.inputs.iter().any(|input| input.number == file.number)
    }

    /// Whether a tombstone must stay: an older file may have the key, or the index, which learns of deletions from the runs.
    fn needs_tombstone(&self, key: &[u8]) -> bool {
        self.kind == FileKind::Run && (is_resident(key) || self.older.may_have(key))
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
}

impl Worker for Compactor {
    fn step(&mut self) -> Result<Step, Fault> {
        if self.shared.is_closing() {
            self.compactions.clear();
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

    const MIN: u64 = 64;

    #[test]
    fn a_base_is_rewritten_when_the_runs_have_outgrown_it() {
        assert!(!base_is_due(0, &[], 0, MIN, 8));
        assert!(!base_is_due(0, &[63], 0, MIN, 8));
        assert!(base_is_due(0, &[64], 0, MIN, 8));
        assert!(!base_is_due(1_000, &[500, 499], 0, MIN, 8));
        assert!(base_is_due(1_000, &[500, 500], 0, MIN, 8));
        assert!(base_is_due(5, &[1; 9], 0, MIN, 8), "all runs would be joined anyway");
    }

    #[test]
    fn a_base_is_rewritten_when_half_of_it_is_garbage() {
        assert!(!base_is_due(1_000, &[1], 499, MIN, 8));
        assert!(base_is_due(1_000, &[1], 500, MIN, 8));
    }

    #[test]
    fn many_small_runs_are_joined_without_the_base() {
        assert_eq!(runs_to_join(&[1; 8], 8), 0);
        assert_eq!(runs_to_join(&[1; 9], 8), 9);
        assert_eq!(runs_to_join(&[100, 30, 9, 1, 1, 1, 1, 1, 1], 8), 6);
    }

    #[test]
    fn joining_again_and_again_keeps_few_files_and_costs_little() {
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
