//! Gets an index on disk ready while readers use [the data files](super::fallback): [verifies](super::background_verify) the one
//! that the start has found, or builds one when the disk has room for it.
//!
//! The merger does this in steps. Runs that are merged in the meantime are added afterwards. Compaction pauses meanwhile, so
//! that it is clear which ones the index still lacks. When it lacks none, it becomes the current index. Readers notice nothing,
//! since both have the same content.

use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use meshstore_api::error::Fault;
use meshstore_platform::Step;

use super::{
    background_verify::{Verdict, Verification},
    build::{Batch, next_pairs},
    engine::ROOM_BYTES,
    fallback::indexed_files,
};
use crate::{
    Options,
    files::{FileSet, Files, StoredFile, format::Reader},
    integrity::Audit,
    merge::Merge,
    pace::{Pace, Progress},
    read::tables::Index,
    shared::Shared,
};

/// How soon to check again whether there is room.
const DISK_FULL_RETRY: Duration = Duration::from_secs(5);
/// How much larger an index may be than the compressed files it is built from.
const INDEX_GROWTH_FACTOR: u64 = 4;

/// The background verification or build of an index, if one is under way.
#[derive(Default)]
pub(crate) struct Rebuild(Option<Stage>);

enum Stage {
    Verifying(Box<Verification>),
    Building(IndexBuild),
}

struct IndexBuild {
    /// The number of the index in use.
    replaces: u64,
    /// The number of the new index.
    number: u64,
    index: Index,
    /// The files whose content the index will have when the pass ends.
    file_numbers: BTreeSet<u64>,
    pass: Option<Pass>,
}

/// One pass over a set of files, which writes their pairs into the index.
struct Pass {
    pairs: Merge<Reader>,
    integrity_check: Box<dyn Audit>,
    /// Whether these are all files, so that their totals must match those in the checkpoint.
    covers_all_files: bool,
    /// Whether it is a single run. Merges wait for it, or under steady writes the index would always lack the newest one.
    is_last: bool,
}

impl Rebuild {
    /// Begins with the index that a start has found for these files.
    pub(crate) fn verifying(shared: &Shared, set: Arc<FileSet>) -> Result<Self, Fault> {
        shared.rebuilding.store(true, Ordering::Release);
        Ok(Self(Some(Stage::Verifying(Verification::new(shared, set)?))))
    }

    /// Whether the next merge must wait for the next step.
    pub(crate) fn blocks_merges(&self) -> bool {
        matches!(&self.0, Some(Stage::Building(building)) if building.pass.as_ref().is_none_or(|pass| pass.is_last))
    }

    /// Takes a step in the middle of a merge, unless that step could replace the index.
    pub(crate) fn step_beside_merge(&mut self, shared: &Shared) -> Result<(), Fault> {
        if self.0.is_none() || self.blocks_merges() { Ok(()) } else { self.step(shared).map(drop) }
    }

    /// Continues, or begins to build if there is room.
    pub(crate) fn step(&mut self, shared: &Shared) -> Result<Step, Fault> {
        if let Some(delay) = shared.verification_delay()
            && let Some(Stage::Verifying(_)) = &self.0
        {
            return Ok(Step::WaitFor(delay));
        }
        let clock = &*shared.environment.clock;
        let pace = Pace::begin(clock);
        let next_stage = match self.0.take() {
            Some(Stage::Verifying(verifying)) => verify(shared, verifying),
            Some(Stage::Building(building)) => building.advance(shared),
            None => IndexBuild::begin(shared),
        };
        match next_stage {
            Ok(Some(stage)) => {
                self.0 = Some(stage);
                return Ok(pace.next(clock, self.blocks_merges()));
            }
            Ok(None) => {}
            // A compaction or a snapshot has replaced its input files, which is normal.
            Err(fault) if fault.is_closed() => tracing::debug!(%fault, "building the index begins again"),
            Err(fault) if fault.is_damage() => return Err(shared.files.invalidate_maps(fault)),
            Err(fault) if shared.files.has_failed() => return Err(fault),
            // No reason to stop the node: readers have an index that works.
            Err(fault) => tracing::warn!(%fault, "the index is not built yet"),
        }
        resume_compaction(shared);
        Ok(Step::WaitFor(DISK_FULL_RETRY))
    }

    /// Gives up the work for an index that a snapshot has replaced by the index `current`.
    pub(crate) fn cancel_if_replaced(&mut self, shared: &Shared, current: u64) {
        let is_replaced = |stage: &mut Stage| match stage {
            Stage::Verifying(verifying) => verifying.index_number != current,
            Stage::Building(building) => building.replaces != current,
        };
        match self.0.take_if(is_replaced) {
            Some(Stage::Verifying(verifying)) => verifying.discard(shared),
            Some(Stage::Building(building)) => building.index.guard.iter().for_each(|guard| guard.dispose()),
            None => return,
        }
        resume_compaction(shared);
    }
}

/// Whether an index can be built without taking the room that a running node needs.
pub(crate) fn has_room(files: &Files, options: &Options) -> Result<bool, Fault> {
    let bytes: u64 = files.set().newest_first().map(|file| file.bytes).sum();
    let needed =
        bytes.saturating_mul(INDEX_GROWTH_FACTOR).saturating_add(options.floor_bytes).saturating_add(2 * ROOM_BYTES);
    Ok(files.unreserved_bytes()? >= needed)
}

fn resume_compaction(shared: &Shared) {
    shared.rebuilding.store(false, Ordering::Release);
    shared.index_percent.store(0, Ordering::Relaxed);
    shared.compactor.raise();
}

fn verify(shared: &Shared, verifying: Box<Verification>) -> Result<Option<Stage>, Fault> {
    let number = verifying.index_number;
    let set = Arc::clone(&verifying.files_at_start);
    match verifying.step(shared)? {
        Verdict::InProgress(verifying) => Ok(Some(Stage::Verifying(verifying))),
        Verdict::Intact(engine) => {
            let index = shared.index_loader().index(engine, number);
            let file_numbers = set.newest_first().map(|file| file.number).collect();
            Ok(Some(Stage::Building(IndexBuild { replaces: number, number, index, file_numbers, pass: None })))
        }
        Verdict::Discarded => {
            let advice = "the disk has no room to build it in the background; free some, or restart the node";
            IndexBuild::begin(shared)?.ok_or_else(|| Fault::full(advice)).map(Some)
        }
    }
}

impl IndexBuild {
    /// Begins to build; `None` if there is no room.
    fn begin(shared: &Shared) -> Result<Option<Stage>, Fault> {
        let Shared { files, options, .. } = shared;
        let replaces = files.index();
        let Some(set) = files.set_if_current(replaces) else { return Ok(None) };
        if indexed_files(&set).next().is_none() || !has_room(files, options)? {
            return Ok(None);
        }
        shared.rebuilding.store(true, Ordering::Release);
        let number = files.new_number();
        let index = shared.index_loader().create(number)?;
        // Its directory is removed when it is dropped, until it becomes the current index.
        index.guard.iter().for_each(|guard| guard.dispose());
        tracing::info!("building the index in the background");
        Ok(Some(Stage::Building(Self { replaces, number, index, file_numbers: BTreeSet::new(), pass: None })))
    }

    /// Takes a step; `None` when it has become the current index.
    fn advance(mut self, shared: &Shared) -> Result<Option<Stage>, Fault> {
        let progress = match self.pass.take() {
            Some(pass) => self.write(shared, pass).map(|()| Progress::Unfinished),
            None => self.catch_up(shared),
        };
        match progress {
            Ok(Progress::Unfinished) => return Ok(Some(Stage::Building(self))),
            Ok(Progress::Finished) => self.switch_readers(shared),
            Err(fault) => {
                self.index.guard.iter().for_each(|guard| guard.dispose());
                return Err(fault);
            }
        }
        Ok(None)
    }

    /// Writes some pairs.
    fn write(&mut self, shared: &Shared, mut pass: Pass) -> Result<(), Fault> {
        let pairs = next_pairs(&mut pass.pairs)?;
        match pairs.last() {
            None if pass.covers_all_files => {
                pass.integrity_check.finish().map_err(|difference| shared.files.mismatch(&difference))?;
                tracing::info!("built the index");
                return Ok(());
            }
            None => return Ok(()),
            Some((key, _)) if pass.covers_all_files => shared.note_index_progress(key),
            Some(_) => {}
        }
        let mut batch = Batch::new(&*self.index.engine, &shared.files);
        for (key, value) in pairs {
            let is_live = pass.integrity_check.is_live(&key);
            if let Some(value) = value.as_ref().filter(|_| is_live && pass.covers_all_files) {
                pass.integrity_check.count(&key, value)?;
            }
            // An open view may still read a scope that was dropped since it was opened.
            if is_live || shared.reclaim.lock().unwrap_or_else(PoisonError::into_inner).covers(&key) {
                batch.push((key, value))?;
            }
        }
        self.pass = Some(pass);
        batch.write()
    }

    /// Begins a pass over the files that the index lacks. If there are none, commits the index, which finishes the build.
    fn catch_up(&mut self, shared: &Shared) -> Result<Progress, Fault> {
        let set = shared.files.set();
        let numbers: BTreeSet<u64> = indexed_files(&set).map(|file| file.number).collect();
        if !self.file_numbers.is_subset(&numbers) {
            // Files were replaced, by a compaction that had already begun or by a snapshot, so it is unknown which content the
            // index lacks.
            return Err(Fault::closed("the set of files from which it is built"));
        }
        let is_new = |file: &&Arc<StoredFile>| !self.file_numbers.contains(&file.number);
        let readers = indexed_files(&set).filter(is_new).map(|file| shared.files.read(file));
        let readers = readers.collect::<Result<Vec<_>, _>>()?;
        let Some(newest) = readers.first() else { return self.commit(shared).map(|()| Progress::Finished) };
        let integrity_check = shared.auditor.begin(&newest.header().checkpoint.meta)?;
        let covers_all_files = self.file_numbers.is_empty();
        let is_last = !covers_all_files && readers.len() == 1;
        self.pass = Some(Pass { pairs: Merge::new(readers), integrity_check, covers_all_files, is_last });
        self.file_numbers = numbers;
        Ok(Progress::Unfinished)
    }

    /// Syncs the index, and names it in the manifest.
    fn commit(&self, shared: &Shared) -> Result<(), Fault> {
        self.index.engine.sync()?;
        if self.index.standby.get().is_some() {
            // The new index has failed over to direct reads. It has ignored all writes since, and does not know the newer
            // files.
            return Err(Fault::new("it broke while it was built"));
        }
        let is_current = shared.files.commit_index(self.replaces, self.number)?;
        is_current.then_some(()).ok_or_else(|| Fault::closed("the index that it was to replace"))
    }

    /// Gives readers the index, which the manifest names already.
    fn switch_readers(self, shared: &Shared) {
        let Self { replaces, number, index, .. } = self;
        index.guard.iter().for_each(|guard| guard.keep());
        let index = Arc::new(index);
        shared.update(|tables| {
            if tables.index_number == replaces {
                tables.index.guard.iter().for_each(|guard| guard.dispose());
                tables.index_number = number;
                tables.index = Arc::clone(&index);
            }
        });
        // Any compaction that still works for the replaced index will be refused, so its deletions must be considered again.
        shared.has_tombstones.store(true, Ordering::Release);
        tracing::info!("reading from the index");
        shared.flusher.raise();
        shared.merger.raise();
    }
}
