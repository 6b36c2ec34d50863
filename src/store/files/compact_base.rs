//! Compacts the base: merges all runs into its [parts](super::parts), one key range at a time.
//!
//! Each range is committed on its own, which frees its old parts. So the temporary space is that of one range, not of the whole
//! base. Parts in which nothing has changed stay as they are.
//!
//! The runs are removed by the last commit, all together. Until then they also lie on top of parts that already hold their pairs.
//! That changes no read, because for each key the newest run that has it agrees with the new part. So a crash, or a compaction
//! that is abandoned, leaves a valid set of files, and the next compaction continues where this one stopped.
//!
//! A range that might not fit on the disk is first read once, to count its live bytes. If those do not fit either, it is skipped:
//! other ranges may free the space that it needs. The runs then stay.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::key::successor};

use super::{
    FileSet, Source, StoredFile,
    format::{Caching, FileKind},
    parts::{NewPart, PartWriter},
    usage::{BACKLOG_DIVISOR, Usage, scale},
};
use crate::{
    checkpoint::Checkpoint,
    integrity::Audit,
    merge::Merge,
    pace::{Progress, STEP_BYTES, pair_bytes},
    shared::Shared,
};

/// A file with large blocks is first assumed to grow by this factor when it is rewritten.
const COARSE_GROWTH: u64 = 2;
/// A part of less than this fraction (1/4) of the part size is always rewritten, which joins it with its neighbours.
const SMALL_PART_DIVISOR: u64 = 4;
/// Readers may keep replaced files up to this fraction (1/4) of the spare bytes without holding up a compaction.
const PINNED_DIVISOR: u64 = 4;

/// Whether a part must be rewritten although no run changes it: it is slow to read, or too large to be compacted in little space.
pub(super) fn needs_reshaping(part: &StoredFile, part_bytes: u64) -> bool {
    part.map().is_coarse || part.map().bytes_before_last_block() > 2 * part_bytes
}

/// Disk space estimates that carry over from one compaction to the next.
pub(super) struct SpaceTracker {
    /// Doubles whenever a range runs out of space, so that files with large blocks do not fill the disk again and again.
    coarse_growth: u64,
    /// Files that were replaced, but still take space as long as a view or a snapshot reads them.
    replaced: Vec<Weak<StoredFile>>,
}

impl SpaceTracker {
    pub(super) fn new() -> Self {
        Self { coarse_growth: COARSE_GROWTH, replaced: Vec::new() }
    }

    /// The size of a file after it was rewritten with all its pairs.
    pub(super) fn rewritten_bytes(&self, file: &StoredFile) -> u64 {
        match file.map().is_coarse {
            true => file.bytes.saturating_mul(self.coarse_growth).min(file.map().raw_bytes).max(file.bytes),
            false => file.bytes,
        }
    }

    pub(super) fn note_out_of_space(&mut self) {
        self.coarse_growth = self.coarse_growth.saturating_mul(2);
    }

    /// Size of the replaced files that are still on the disk.
    pub(super) fn pinned_bytes(&self) -> u64 {
        self.replaced.iter().filter_map(Weak::upgrade).map(|file| file.bytes).sum()
    }
}

/// The outcome of a step.
pub(super) enum Outcome {
    Unfinished,
    /// No progress: readers still hold replaced files, and continuing would use up the space that writes need.
    WaitsForReaders,
    Finished,
    /// The compaction has ended, but skipped a range when only `free_bytes` were free.
    OutOfSpace {
        free_bytes: u64,
    },
}

/// A compaction of the base that is in progress.
pub(super) struct BaseCompaction {
    pub(super) generation: u64,
    /// The checkpoint of the new parts.
    checkpoint: Arc<Checkpoint>,
    integrity_check: Box<dyn Audit>,
    /// All runs as of the start of the compaction, newest first.
    runs: Vec<Arc<StoredFile>>,
    part_bytes: u64,
    /// The ranges that are left, in key order. `stage` belongs to the first.
    ranges: VecDeque<KeyRange>,
    stage: Option<Stage>,
    /// The input size of all ranges, and of the finished ones, in bytes.
    total_bytes: u64,
    done_bytes: u64,
    /// The lowest free space at which a range was skipped.
    skipped_at_free_bytes: Option<u64>,
}

/// The keys `start..end`, and the parts that hold them.
#[derive(Default)]
struct KeyRange {
    start: Bytes,
    end: Option<Bytes>,
    parts: Vec<Arc<StoredFile>>,
    /// Whether `parts` holds all parts of the base.
    is_whole_base: bool,
}

enum Stage {
    /// Checks whether the range fits on the disk, by subtracting the size of each live pair from `max_raw_bytes`.
    Measuring {
        pairs: Merge<Source>,
        max_raw_bytes: u64,
    },
    Copying {
        pairs: Merge<Source>,
        writer: Box<PartWriter>,
    },
}

impl BaseCompaction {
    pub(super) fn begin(shared: &Shared, set: &FileSet, usage: &Usage) -> Result<Self, Fault> {
        let checkpoint = set.checkpoint.clone().ok_or_else(|| Fault::bug("a compaction of no files"))?;
        let mut compaction = Self {
            generation: set.generation,
            integrity_check: shared.auditor.begin(&checkpoint.meta)?,
            checkpoint,
            runs: set.runs.iter().rev().cloned().collect(),
            part_bytes: usage.part_bytes(&shared.options),
            ranges: VecDeque::new(),
            stage: None,
            total_bytes: 0,
            done_bytes: 0,
            skipped_at_free_bytes: None,
        };
        compaction.ranges = compaction.plan(shared, set)?;
        compaction.total_bytes = compaction.ranges.iter().map(|range| compaction.input_bytes(range)).sum();
        Ok(compaction)
    }

    /// The ranges to rewrite; at least one. A part covers all keys up to the next part, and the first part also those before it.
    fn plan(&self, shared: &Shared, set: &FileSet) -> Result<VecDeque<KeyRange>, Fault> {
        let rewrite = *shared.rewrite();
        let mut ranges = VecDeque::<KeyRange>::new();
        let mut start = Bytes::new();
        let mut follows_range = false;
        for (number, part) in set.parts.iter().enumerate() {
            let end = set.parts.get(number + 1).map(|next| Bytes::copy_from_slice(next.map().first_key()));
            let is_rewritten = part.bytes < self.part_bytes / SMALL_PART_DIVISOR
                || needs_reshaping(part, self.part_bytes)
                || rewrite.is_old(part)
                || part.map().scopes.iter().any(|scope| !self.integrity_check.is_live(&scope.prefix))
                || self.has_unmerged_keys(part, &start, end.as_ref())?;
            let is_small = |range: &KeyRange| range.part_bytes() < self.part_bytes / 2;
            match ranges.back_mut().filter(|range| follows_range && is_small(range)) {
                _ if !is_rewritten => {}
                Some(range) => {
                    range.parts.push(Arc::clone(part));
                    range.end.clone_from(&end);
                }
                None => {
                    let parts = vec![Arc::clone(part)];
                    ranges.push_back(KeyRange { start, end: end.clone(), parts, is_whole_base: false });
                }
            }
            follows_range = is_rewritten;
            start = end.unwrap_or_default();
        }
        if ranges.is_empty() {
            // Without parts, this range has all keys. Otherwise it has none, and only its commit matters.
            let end = (!set.parts.is_empty()).then(Bytes::new);
            ranges.push_back(KeyRange { end, ..KeyRange::default() });
        }
        ranges.iter_mut().for_each(|range| range.is_whole_base = range.parts.len() == set.parts.len());
        Ok(ranges)
    }

    /// Whether a run has a key in `start..end` that the part does not reflect yet.
    fn has_unmerged_keys(&self, part: &StoredFile, start: &Bytes, end: Option<&Bytes>) -> Result<bool, Fault> {
        let first_key = Bytes::copy_from_slice(part.map().first_key());
        let after_last_key = Bytes::from(successor(part.map().last_key()));
        for run in &self.runs {
            let has_key = |start: &Bytes, end: Option<&Bytes>| {
                let first = run.sorted.range_of(start, end, false, Caching::Bypass).next();
                first.transpose().map(|pair| pair.is_some())
            };
            let changes = match run.revision > part.revision {
                true => has_key(start, end)?,
                // An unfinished compaction has merged this run into the part, which says nothing about the keys around it.
                false => has_key(start, Some(&first_key))? || has_key(&after_last_key, end)?,
            };
            if changes {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The revision of the base after this compaction.
    pub(super) fn revision(&self) -> u64 {
        self.checkpoint.revision
    }

    /// How many of the oldest runs it merges.
    pub(super) fn runs(&self) -> usize {
        self.runs.len()
    }

    /// Bytes that are written, but not committed yet.
    pub(super) fn written(&self) -> u64 {
        match &self.stage {
            Some(Stage::Copying { writer, .. }) => writer.written(),
            _ => 0,
        }
    }

    /// The share of `bytes` that corresponds to the share of the work that is done.
    pub(super) fn pro_rata(&self, bytes: u64) -> u64 {
        scale(bytes, self.done_bytes + self.written(), self.total_bytes).min(bytes)
    }

    pub(super) fn step(&mut self, shared: &Shared, space: &mut SpaceTracker) -> Result<Outcome, Fault> {
        let Some(range) = self.ranges.front() else { return Ok(self.outcome()) };
        let free_bytes = shared.files.free_bytes()?;
        let stage = match self.stage.take() {
            Some(stage) => stage,
            None if self.must_wait_for_readers(shared, space)? => return Ok(Outcome::WaitsForReaders),
            None => self.first_stage(shared, space, range, free_bytes),
        };
        match stage {
            Stage::Measuring { mut pairs, max_raw_bytes } => {
                let mut raw_bytes = 0;
                let progress = self.next_pairs(&mut pairs, |key, value| {
                    raw_bytes += (2 * size_of::<u32>() + key.len() + value.len()) as u64;
                    Ok(())
                })?;
                match (max_raw_bytes.checked_sub(raw_bytes), progress) {
                    (None, _) => self.skip_range(free_bytes),
                    (Some(max_raw_bytes), Progress::Unfinished) => {
                        self.stage = Some(Stage::Measuring { pairs, max_raw_bytes })
                    }
                    (Some(_), Progress::Finished) => self.stage = Some(self.copying(shared, range)),
                }
            }
            // The remaining space is reserved for writes that cannot wait.
            Stage::Copying { writer, .. } if writer.written() > 0 && free_bytes < shared.options.floor_bytes => {
                space.note_out_of_space();
                self.skip_range(free_bytes + writer.written());
            }
            Stage::Copying { mut pairs, mut writer } => {
                match self.next_pairs(&mut pairs, |key, value| writer.push(key, value))? {
                    Progress::Unfinished => self.stage = Some(Stage::Copying { pairs, writer }),
                    Progress::Finished => {
                        drop(pairs);
                        self.commit_range(shared, space, *writer)?;
                    }
                }
            }
        }
        Ok(self.outcome())
    }

    fn outcome(&self) -> Outcome {
        match self.skipped_at_free_bytes {
            _ if !self.ranges.is_empty() => Outcome::Unfinished,
            Some(free_bytes) => Outcome::OutOfSpace { free_bytes },
            None => Outcome::Finished,
        }
    }

    /// Whether to pause until readers release the replaced files. Rewriting a part that a reader pins frees nothing. If
    /// the disk has no space for copies of all remaining parts, the spare bytes are left to writes instead, which gives
    /// the reader the most time.
    fn must_wait_for_readers(&self, shared: &Shared, space: &SpaceTracker) -> Result<bool, Fault> {
        let required_bytes = self.remaining_bytes().min(space.pinned_bytes() * PINNED_DIVISOR);
        Ok(required_bytes > 0 && shared.spare_bytes()? < required_bytes + self.headroom_bytes(shared))
    }

    /// The spare bytes that writes need until the compaction has freed its runs, even if they are throttled.
    pub(super) fn headroom_bytes(&self, shared: &Shared) -> u64 {
        (self.remaining_bytes() / BACKLOG_DIVISOR).max(shared.options.flush_bytes as u64)
    }

    fn remaining_bytes(&self) -> u64 {
        self.total_bytes - self.done_bytes
    }

    /// The first stage for a range: copying if it certainly fits on the disk, otherwise measuring.
    fn first_stage(&self, shared: &Shared, space: &SpaceTracker, range: &KeyRange, free_bytes: u64) -> Stage {
        let growth: u64 = range.parts.iter().map(|part| space.rewritten_bytes(part) - part.bytes).sum();
        let max_bytes = self.input_bytes(range) + growth;
        let usable_bytes = free_bytes.saturating_sub(shared.options.floor_bytes);
        if max_bytes <= usable_bytes {
            return self.copying(shared, range);
        }
        let inputs = || self.runs.iter().chain(&range.parts);
        let raw_bytes = inputs().map(|file| file.map().raw_bytes).sum();
        let max_raw_bytes = scale(usable_bytes, raw_bytes, inputs().map(|file| space.rewritten_bytes(file)).sum());
        Stage::Measuring { pairs: self.pairs(shared, range), max_raw_bytes }
    }

    fn copying(&self, shared: &Shared, range: &KeyRange) -> Stage {
        let kind = if range.is_whole_base { FileKind::Base } else { FileKind::Run };
        let writer = PartWriter::new(shared.files.destination(), Arc::clone(&self.checkpoint), kind, self.part_bytes);
        Stage::Copying { pairs: self.pairs(shared, range), writer: Box::new(writer) }
    }

    fn input_bytes(&self, range: &KeyRange) -> u64 {
        let in_runs = self.runs.iter().map(|run| run.map().bytes_within(&range.start, range.end.as_deref()));
        range.part_bytes() + in_runs.sum::<u64>()
    }

    fn pairs(&self, shared: &Shared, range: &KeyRange) -> Merge<Source> {
        let within = |run: &Arc<StoredFile>| -> Source {
            Box::new(run.sorted.range_of(&range.start, range.end.as_ref(), false, Caching::Bypass))
        };
        Merge::new(self.runs.iter().map(within).chain([shared.files.read_sequentially(range.parts.clone())]))
    }

    /// Reads the next pairs, and passes the live ones to `take`.
    fn next_pairs(
        &self,
        pairs: &mut Merge<Source>,
        mut take: impl FnMut(&[u8], &[u8]) -> Result<(), Fault>,
    ) -> Result<Progress, Fault> {
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let Some(pair) = pairs.next().transpose()? else { return Ok(Progress::Finished) };
            bytes += pair_bytes(&pair);
            if let (key, Some(value)) = pair
                && self.integrity_check.is_live(&key)
            {
                take(&key, &value)?;
            }
        }
        Ok(Progress::Unfinished)
    }

    fn take_range(&mut self) -> KeyRange {
        let range = self.ranges.pop_front().unwrap_or_default();
        self.done_bytes += self.input_bytes(&range);
        range
    }

    fn skip_range(&mut self, free_bytes: u64) {
        self.take_range();
        self.skipped_at_free_bytes = Some(self.skipped_at_free_bytes.map_or(free_bytes, |min| min.min(free_bytes)));
    }

    fn commit_range(&mut self, shared: &Shared, space: &mut SpaceTracker, writer: PartWriter) -> Result<(), Fault> {
        let replaced = self.take_range().parts;
        let is_complete = self.ranges.is_empty() && self.skipped_at_free_bytes.is_none();
        // At startup the checkpoint is read from the newest file. If no run remains, a new part must record it.
        let written =
            if is_complete || self.runs.is_empty() { writer.finish_with_checkpoint() } else { writer.finish() };
        let open = |part: NewPart| shared.files.open_new(part.number, part.kind, &self.checkpoint, part.file);
        let parts = written?.into_iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let merged_runs = if is_complete { std::mem::take(&mut self.runs) } else { Vec::new() };
        shared.files.commit(self.generation, |set| {
            set.replace_parts(&replaced, parts);
            if is_complete {
                set.runs.retain(|run| !run.is_among(&merged_runs));
                set.base_checkpoint = Some(Arc::clone(&self.checkpoint));
            }
        })?;
        space.replaced.retain(|file| file.strong_count() > 0);
        space.replaced.extend(replaced.into_iter().chain(merged_runs).map(|file| Arc::downgrade(&file)));
        shared.publish_files();
        // The next range may need this space at once.
        shared.release_unused();
        // The merger releases the old files at its next step.
        shared.merger.raise();
        Ok(())
    }
}

impl KeyRange {
    fn part_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }
}
