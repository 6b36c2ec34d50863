//! Builds the index from the data files: at a start that cannot use the old one, and when the content of the store is replaced.

use std::{
    panic::{self, AssertUnwindSafe},
    sync::Arc,
};

use bytes::Bytes;
use meshstore_api::error::Fault;

use super::{
    engine::{Engine, Pair, ROOM_BYTES},
    fallback::DirectIndex,
};
use crate::{
    EngineKind,
    checkpoint::Checkpoint,
    files::{FileSet, Files, StoredFile, disposable::Disposable, format::Reader},
    integrity::Auditor,
    merge::Merge,
    read::tables::{Index, Tables},
    recovery::{start::IndexLoader, verify::panic_to_fault},
};

/// Most pairs in one write to an index that is being built.
const BATCH_PAIRS: usize = 512;
/// A batch is also written when it has this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// Batches in a step of background work: more than in a step of a merge, so that an index catches up under any load.
const STEP_BATCHES: usize = 4;

impl IndexLoader<'_> {
    /// Builds a new index from the files and makes it the current one. The files are checked against their recorded totals on the
    /// way; a difference there is damage that no rebuild can repair.
    pub(crate) fn rebuild(&self) -> Result<Tables, Fault> {
        let old_path = self.index_path(self.files.index());
        let number = self.files.commit_new_index(|set| {
            for file in set.runs.iter_mut().chain(&mut set.base) {
                let StoredFile { number, bytes, ref guard, .. } = **file;
                *file = Arc::new(StoredFile { number, bytes, indexed: false, guard: guard.clone() });
            }
        })?;
        // The old index goes first, since there may not be room for both.
        if self.files.disk.exists(&old_path).is_ok_and(|exists| exists) {
            Disposable::directory(self.files.disk.clone(), old_path).dispose();
        }
        let index = self.build(number)?;
        self.files.commit(number, |set| set.mark_indexed(|_| true))?;
        Ok(Tables::new(number, Arc::new(index)))
    }

    /// Builds the index with this number from the files. If the disk has no room for it, answers one that reads the files
    /// directly.
    pub(crate) fn build(&self, number: u64) -> Result<Index, Fault> {
        let set = self.files.set();
        let began = self.environment.clock.monotonic();
        // sled may panic on a full disk, too, so panics are caught here as for an existing index.
        let mut opened = None;
        let result = panic_to_fault(panic::catch_unwind(AssertUnwindSafe(|| {
            let engine = &**opened.insert(self.open_engine(number)?);
            self.fill(engine, &set)
        })));
        match (result, opened) {
            (Ok(pairs), Some(engine)) => {
                let took_ms = self.environment.clock.monotonic().saturating_sub(began).as_millis();
                tracing::info!(pairs, took_ms, "built the index");
                Ok(self.index(engine, number))
            }
            (Err(fault), failed_engine) if self.is_out_of_space(&fault) => {
                failed_engine.into_iter().for_each(Engine::abandon);
                Disposable::directory(self.files.disk.clone(), self.index_path(number)).dispose();
                tracing::warn!(%fault, "no room for the index: reading directly from the files until there is room");
                let direct = DirectIndex::open(self.files, set.newest_first())?;
                self.fill(&direct, &set)?;
                Ok(Index::direct(direct))
            }
            (result, _) => Err(result.err().unwrap_or_else(|| Fault::bug("the index was built, but is missing"))),
        }
    }

    /// Whether building the index failed for lack of space. sled does not always say so, so the free space is checked, too.
    fn is_out_of_space(&self, fault: &Fault) -> bool {
        let is_short = || self.files.unreserved_bytes().is_ok_and(|free| free < ROOM_BYTES);
        self.options.engine == EngineKind::Sled && !fault.is_damage() && (fault.is_full() || is_short())
    }

    /// Writes the content of all files into an index and syncs it. Returns the number of pairs.
    fn fill(&self, engine: &dyn Engine, set: &FileSet) -> Result<u64, Fault> {
        let Some(checkpoint) = &set.checkpoint else { return Ok(0) };
        let readers = set.newest_first().map(|file| self.files.read(file)).collect::<Result<Vec<_>, _>>()?;
        let built = build_from(Batch::new(engine, self.files), readers, &**self.auditor, checkpoint)?;
        let pairs = built.map_err(|difference| self.files.mismatch(&difference))?;
        self.files.retry_with_reserve(|| engine.sync())?;
        Ok(pairs)
    }
}

/// The pairs for a step of background work; none at the end.
pub(crate) fn next_pairs(pairs: &mut Merge<Reader>) -> Result<Vec<Pair>, Fault> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < STEP_BATCHES * BATCH_PAIRS
        && bytes < STEP_BATCHES * BATCH_BYTES
        && let Some(pair) = pairs.next().transpose()?
    {
        bytes += pair.0.len() + pair.1.as_ref().map_or(0, Bytes::len);
        batch.push(pair);
    }
    Ok(batch)
}

/// Collects pairs into larger writes to an index.
pub(crate) struct Batch<'a> {
    engine: &'a dyn Engine,
    files: &'a Files,
    pairs: Vec<Pair>,
    bytes: usize,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(engine: &'a dyn Engine, files: &'a Files) -> Self {
        Self { engine, files, pairs: Vec::with_capacity(BATCH_PAIRS), bytes: 0 }
    }

    /// Adds a pair, and writes the batch if it is full.
    pub(crate) fn push(&mut self, pair: Pair) -> Result<(), Fault> {
        self.bytes += pair.0.len() + pair.1.as_ref().map_or(0, Bytes::len);
        self.pairs.push(pair);
        if self.pairs.len() >= BATCH_PAIRS || self.bytes >= BATCH_BYTES { self.write() } else { Ok(()) }
    }

    /// Writes the collected pairs.
    pub(crate) fn write(&mut self) -> Result<(), Fault> {
        self.files.retry_with_reserve(|| self.engine.write(&self.pairs))?;
        self.pairs.clear();
        self.bytes = 0;
        Ok(())
    }
}

/// Fills an empty index from files (newest first). Returns the number of pairs, or how they differ from the recorded totals.
fn build_from(
    mut batch: Batch<'_>,
    readers: Vec<Reader>,
    auditor: &dyn Auditor,
    checkpoint: &Checkpoint,
) -> Result<Result<u64, String>, Fault> {
    let integrity_check = auditor.begin(&checkpoint.meta)?;
    let mut pairs = 0;
    for pair in Merge::new(readers) {
        let (key, Some(value)) = pair? else { continue };
        if !integrity_check.is_live(&key) {
            continue;
        }
        integrity_check.count(&key, &value)?;
        pairs += 1;
        batch.push((key, Some(value)))?;
    }
    batch.write()?;
    Ok(integrity_check.finish().map(|()| pairs))
}
