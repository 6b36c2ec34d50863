//! Compaction: joins files into fewer, so that disk usage and the time of a start or a snapshot stay in proportion to the data.
//!
//! When the runs have outgrown the base, everything becomes a new base. So the base is rewritten only after as much was written
//! as it holds, and write amplification is a constant factor. When there are many small runs, only the newest are joined, as many
//! as keep each file larger than all newer ones together. So a store that is flushed often but changes little does not rewrite
//! its base again and again.
//!
//! Tombstones are dropped only when the result is a base.
//!
//! A compaction begins only if its result fits on the disk. If that room is taken by others meanwhile, it is given up and starts
//! again when there is room.

use std::{
    ops::Range,
    sync::{Arc, PoisonError, atomic::Ordering},
};

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::{Step, Worker};

use super::{
    FileSet, StoredFile,
    format::{FileKind, Reader, Writer},
    scrub::Scrub,
};
use crate::{
    integrity::Audit,
    memtable::flush::DISK_FULL_RETRY,
    merge::Merge,
    pace::{Pace, Progress},
    shared::{Shared, WorkerExitGuard},
};

/// Bytes of pairs that one step copies, about.
const STEP_BYTES: usize = 1 << 20;

/// Which files to join.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Plan {
    /// The runs, by position, oldest first.
    runs: Range<usize>,
    /// Whether to include the base; then the result is a base, too.
    with_base: bool,
}

/// What to join, given the sizes of the base and of the runs (oldest first); `None` if nothing.
fn plan(base: u64, runs: &[u64], min_bytes: u64, max_runs: usize) -> Option<Plan> {
    let total: u64 = runs.iter().sum();
    let everything = Some(Plan { runs: 0..runs.len(), with_base: true });
    if total >= base.max(min_bytes) {
        return everything;
    }
    if runs.len() <= max_runs {
        return None;
    }
    // At least half of the runs, or they would soon have to be joined again.
    let at_least = runs.len().div_ceil(2).max(2);
    let mut joined = 0;
    for (count, bytes) in runs.iter().rev().enumerate() {
        if count >= at_least && *bytes > joined {
            return Some(Plan { runs: runs.len() - count..runs.len(), with_base: false });
        }
        joined += bytes;
    }
    if base > joined { Some(Plan { runs: 0..runs.len(), with_base: false }) } else { everything }
}

/// The worker that compacts data files. It also runs the [`Scrub`], which goes first.
pub(crate) struct Compactor {
    shared: Arc<Shared>,
    scrub: Scrub,
    compaction: Option<Compaction>,
    _exit: WorkerExitGuard,
}

struct Compaction {
    /// The number of the index when the compaction began.
    index: u64,
    /// The number of the output file.
    number: u64,
    kind: FileKind,
    /// The numbers of the input files.
    inputs: Vec<u64>,
    /// The revision of the result.
    revision: u64,
    pairs: Merge<Reader>,
    integrity_check: Box<dyn Audit>,
    writer: Writer,
}

impl Compactor {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let _exit = WorkerExitGuard(shared.clone());
        Self { shared, scrub: Scrub::default(), compaction: None, _exit }
    }

    /// The files to join, newest first, and the kind of the result. Only files that the index holds: the merger still has to mark
    /// the others in the manifest one by one.
    fn inputs(&self, set: &FileSet, has_tombstones: bool) -> Option<(Vec<Arc<StoredFile>>, FileKind)> {
        if set.base.as_ref().is_some_and(|base| !base.indexed) {
            return None;
        }
        let runs: Vec<_> = set.runs.iter().take_while(|run| run.indexed).cloned().collect();
        let lengths: Vec<u64> = runs.iter().map(|run| run.bytes).collect();
        let options = &self.shared.options;
        let base = set.base.as_ref().map_or(0, |base| base.bytes);
        let planned = plan(base, &lengths, options.compact_bytes, options.compact_runs);
        let Plan { runs: range, with_base } = planned.or_else(|| self.plan_for_space(lengths.len(), has_tombstones))?;
        let mut inputs: Vec<_> = runs.get(range)?.iter().rev().cloned().collect();
        if with_base {
            inputs.extend(set.base.clone());
        }
        Some((inputs, if with_base { FileKind::Base } else { FileKind::Run }))
    }

    /// What to join while the disk is short of space. Deletions free space only when everything is joined into a new base.
    fn plan_for_space(&self, runs: usize, has_tombstones: bool) -> Option<Plan> {
        let helps = runs > 0 && has_tombstones && self.shared.short_of_space.load(Ordering::Acquire);
        helps.then_some(Plan { runs: 0..runs, with_base: true })
    }

    /// Whether the disk has room for a copy of these files.
    fn fits(&self, inputs: &[Arc<StoredFile>]) -> Result<bool, Fault> {
        let bytes: u64 = inputs.iter().map(|file| file.bytes).sum();
        Ok(self.shared.files.free_bytes()? >= bytes.saturating_add(self.shared.options.floor_bytes))
    }

    fn begin(&mut self) -> Result<Step, Fault> {
        let Shared { files, has_tombstones, .. } = &*self.shared;
        if let Some(next) = self.scrub.step(&self.shared)? {
            return Ok(next);
        }
        if self.shared.rebuilding.load(Ordering::Acquire) {
            // The new index is being built from the current set of files.
            return Ok(Step::WaitFor(DISK_FULL_RETRY));
        }
        // Cleared before the files are looked at, so that a run that arrives now sets it again.
        let had_tombstones = has_tombstones.swap(false, Ordering::AcqRel);
        // In this order: if the index is replaced in between, the commit at the end fails.
        let index = files.index();
        let set = files.set();
        let selection = self.inputs(&set, had_tombstones);
        let fits = selection.as_ref().map_or(Ok(false), |(inputs, _)| self.fits(inputs))?;
        let is_full_compaction =
            |(inputs, kind): &(Vec<_>, _)| *kind == FileKind::Base && inputs.len() == set.newest_first().count();
        if had_tombstones && !(fits && selection.as_ref().is_some_and(is_full_compaction)) {
            // The deletions remain in the runs, since those are not joined into a base now.
            has_tombstones.store(true, Ordering::Release);
        }
        let Some((inputs, kind)) = selection else { return Ok(Step::Wait) };
        if !fits {
            return Ok(Step::WaitFor(DISK_FULL_RETRY));
        }
        let readers = inputs.iter().map(|file| files.read(file)).collect::<Result<Vec<_>, _>>()?;
        let Some(newest) = readers.first() else { return Ok(Step::Wait) };
        let checkpoint = newest.header().checkpoint.clone();
        let number = files.new_number();
        self.compaction = Some(Compaction {
            index,
            number,
            kind,
            inputs: inputs.iter().map(|file| file.number).collect(),
            revision: checkpoint.revision,
            pairs: Merge::new(readers),
            integrity_check: self.shared.auditor.begin(&checkpoint.meta)?,
            writer: self.shared.create_file(number, kind, &checkpoint)?,
        });
        Ok(Step::Again)
    }

    fn finish(&self, compaction: Compaction) -> Result<(), Fault> {
        let Compaction { index, number, kind, inputs, revision, writer, .. } = compaction;
        let dropped_at = self.shared.reclaim.lock().unwrap_or_else(PoisonError::into_inner).newest_drop(revision);
        self.shared.compacted_drop_revision.fetch_max(dropped_at, Ordering::AcqRel);
        let (bytes, guard) = writer.finish()?;
        let file = Arc::new(StoredFile { number, bytes, indexed: true, guard: Arc::new(guard) });
        let committed = self.shared.files.commit(index, |set| {
            file.guard.keep();
            let first_input = set.runs.iter().position(|run| inputs.contains(&run.number)).unwrap_or(0);
            set.runs.retain(|run| !inputs.contains(&run.number));
            match kind {
                FileKind::Base => set.base = Some(file.clone()),
                FileKind::Run => set.runs.insert(first_input, file.clone()),
            }
        });
        committed.inspect_err(|fault| file.dispose_if_full(fault))?;
        self.shared.refresh_files(index)
    }

    fn advance(&mut self) -> Result<Step, Fault> {
        let Some(mut compaction) = self.compaction.take() else { return self.begin() };
        let free = self.shared.files.free_bytes()?;
        if free < self.shared.options.floor_bytes {
            // The remaining space is reserved for writes that cannot wait.
            return Err(Fault::full(format!("only {} MiB are free", free >> 20)));
        }
        let clock = &*self.shared.environment.clock;
        let pace = Pace::begin(clock);
        if compaction.copy_next_pairs()? == Progress::Unfinished {
            self.shared.compacting_bytes.store(compaction.writer.written(), Ordering::Release);
            self.compaction = Some(compaction);
        } else {
            self.finish(compaction)?;
            self.shared.compacting_bytes.store(0, Ordering::Release);
        }
        Ok(pace.next(clock, false))
    }
}

impl Compaction {
    fn copy_next_pairs(&mut self) -> Result<Progress, Fault> {
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let Some(pair) = self.pairs.next() else { return Ok(Progress::Finished) };
            let (key, value) = pair?;
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            // A base keeps no tombstones, since nothing older lies below it.
            let needed = value.is_some() || self.kind == FileKind::Run;
            if needed && self.integrity_check.is_live(&key) {
                self.writer.push(&key, value.as_deref())?;
            }
        }
        Ok(Progress::Unfinished)
    }
}

impl Worker for Compactor {
    fn step(&mut self) -> Result<Step, Fault> {
        if self.shared.is_closing() {
            self.compaction = None;
            return Ok(Step::Done);
        }
        match self.advance() {
            Err(fault) if fault.is_full() => {
                tracing::info!(%fault, "a compaction was abandoned");
                self.shared.compacting_bytes.store(0, Ordering::Release);
                // The compaction given up may have been the one that would have removed deletions.
                self.shared.has_tombstones.store(true, Ordering::Release);
                Ok(Step::WaitFor(DISK_FULL_RETRY))
            }
            done => done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: u64 = 64;

    #[test]
    fn a_base_is_rewritten_when_the_runs_have_outgrown_it() {
        let everything = |runs| Some(Plan { runs: 0..runs, with_base: true });
        assert_eq!(plan(0, &[], MIN, 8), None);
        assert_eq!(plan(0, &[63], MIN, 8), None);
        assert_eq!(plan(0, &[64], MIN, 8), everything(1));
        assert_eq!(plan(1_000, &[500, 499], MIN, 8), None);
        assert_eq!(plan(1_000, &[500, 500], MIN, 8), everything(2));
    }

    #[test]
    fn many_small_runs_are_joined_without_the_base() {
        assert_eq!(plan(1_000, &[1; 8], MIN, 8), None);
        assert_eq!(plan(1_000, &[1; 9], MIN, 8), Some(Plan { runs: 0..9, with_base: false }));
        let grown = [100, 30, 9, 1, 1, 1, 1, 1, 1];
        assert_eq!(plan(1_000, &grown, MIN, 8), Some(Plan { runs: 3..9, with_base: false }));
        assert_eq!(plan(5, &[1; 9], MIN, 8), Some(Plan { runs: 0..9, with_base: true }));
    }

    #[test]
    fn joining_again_and_again_keeps_few_files_and_costs_little() {
        let mut runs = Vec::<u64>::new();
        let mut written = 0;
        let base = 1_000_000;
        for _ in 0..10_000 {
            runs.push(10);
            if let Some(Plan { runs: range, with_base }) = plan(base, &runs, MIN, 8) {
                assert!(!with_base);
                let joined: u64 = runs.drain(range.clone()).sum();
                runs.insert(range.start, joined);
                written += joined;
            }
            assert!(runs.len() <= 9);
        }
        // 100 kB came in; each byte was rewritten as often as sizes double on the way, and not 10,000 times.
        assert!(written < 100_000 * 20, "{written}");
    }
}
