//! The handle to a store, for the writer, the readers and the node.

use std::{
    path::PathBuf,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::Position};
use meshstore_platform::{Environment, Signal, Worker};
use tokio::sync::watch;

use crate::{
    checkpoint::Checkpoint,
    files::{
        compact::Compactor,
        rewrite::{Rewrite, RewriteProgress},
    },
    index::{engine::Pair, merger::Merger},
    integrity::Auditor,
    memtable::{
        Memtable,
        flush::Flusher,
        spill::{Spill, SpillSpace},
    },
    pace::pair_bytes,
    read::{
        self,
        tables::FrozenTable,
        view::{View, ViewError},
    },
    recovery::start::{OpenedFiles, is_small, start},
    shared::{MemtableAges, Shared},
    snapshot::{
        Snapshot,
        receive::{Built, Incoming, Received, Replaced},
    },
};

/// An empty memtable is frozen after this multiple of `flush_after`. That flush writes no data; it only moves the
/// checkpoint forward so that the log can be purged.
const EMPTY_AGE_FACTOR: u32 = 10;
/// The writer pauses when this many frozen tables wait to be flushed, whatever their size.
const MAX_FROZEN_TABLES: usize = 16;

/// From this many frozen tables on, no table is frozen because of its age alone: on a full disk, where none can be flushed,
/// their number would grow without end.
const MAX_TABLES_FROZEN_BY_AGE: usize = 4;

/// Superseded versions, kept for readers of slightly older revisions, may take up this fraction (1/4) of a memtable's size limit.
const SUPERSEDED_DIVISOR: usize = 4;
/// A memtable is also frozen when this many times its size limit was written into it, even if overwrites kept it small: all of
/// those writes are still in the log and would have to be replayed.
const WRITTEN_FACTOR: usize = 4;

/// The minimum memory budget of a log entry, so that an ordinary entry is not spilled however small the memtable is.
const MIN_ENTRY_MEMORY_BYTES: usize = 8 << 20;
/// Free space that spills leave on the disk, on top of its reserve.
const SPILL_FLOOR_BYTES: u64 = 16 << 20;

/// The index gets this fraction (1/4) of the memory for caches, the blocks of the data files the rest.
const INDEX_CACHE_DIVISOR: u64 = 4;

/// Where the index is kept: the copy of messages, state, node state, routing, runtime configuration and topology for reads by key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineKind {
    /// sled, on disk.
    Sled,
    /// In memory; rebuilt from the files at each start.
    Memory,
}

/// How a store is set up.
#[derive(Clone, Debug)]
pub struct Options {
    /// The store's directory; nothing else may use it.
    pub directory: PathBuf,
    /// Id of the cluster. Every file names it; files of another cluster are refused.
    pub cluster: u128,
    /// Which index to use.
    pub engine: EngineKind,
    /// Memory for caches, in bytes: three quarters for blocks of the data files, one for sled.
    pub cache_bytes: u64,
    /// The memtable is frozen and flushed when it holds this many bytes.
    pub flush_bytes: usize,
    /// The memtable is frozen and flushed when this much time has passed since its first write.
    pub flush_after: Duration,
    /// How much may be kept in memory for open views, in bytes, on top of one memtable.
    pub undo_bytes: usize,
    /// Pairs that the merger writes to the index in one step. Smaller steps delay its readers less.
    pub merge_pairs: usize,
    /// The runs are merged into the base once the runs or the garbage amount to a quarter of the live data, and either
    /// the runs have this many bytes or the garbage has half as many.
    pub compact_bytes: u64,
    /// Runs are also joined when there are more of them than this.
    pub compact_runs: usize,
    /// Free space that a compaction, or a snapshot being received, must leave on the disk, in bytes.
    pub floor_bytes: u64,
}

impl Options {
    /// The default settings.
    pub fn new(directory: impl Into<PathBuf>, cluster: u128) -> Self {
        Self {
            directory: directory.into(),
            cluster,
            engine: EngineKind::Sled,
            cache_bytes: 64 << 20,
            flush_bytes: 64 << 20,
            flush_after: Duration::from_secs(30),
            undo_bytes: 64 << 20,
            merge_pairs: 256,
            compact_bytes: 64 << 20,
            compact_runs: 8,
            floor_bytes: 0,
        }
    }

    /// Size of a memtable that is due to be frozen, with its superseded versions.
    pub(crate) fn full_memtable_bytes(&self) -> usize {
        self.flush_bytes.saturating_add(self.flush_bytes / SUPERSEDED_DIVISOR)
    }

    pub(crate) fn index_cache_bytes(&self) -> u64 {
        self.cache_bytes / INDEX_CACHE_DIVISOR
    }

    pub(crate) fn block_cache_bytes(&self) -> u64 {
        self.cache_bytes - self.index_cache_bytes()
    }
}

/// State of a store, for status and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    /// Which index it uses.
    pub engine: EngineKind,
    /// Size of the active memtable, in bytes.
    pub memtable_bytes: usize,
    /// Memtables that wait to be flushed.
    pub frozen_tables: usize,
    /// Size of these memtables, in bytes.
    pub frozen_bytes: usize,
    /// Runs on disk.
    pub runs: usize,
    /// Size of the runs, in bytes.
    pub run_bytes: u64,
    /// Size of the base, in bytes.
    pub base_bytes: u64,
    /// Bytes written so far by the compaction in progress.
    pub compacting_bytes: u64,
    /// Memory held only for open views, in bytes.
    pub undo_bytes: usize,
    /// Open views.
    pub open_views: usize,
    /// The oldest revision at which a view can be opened.
    pub oldest_revision: u64,
    /// The log position of the newest file.
    pub flushed: Option<Position>,
    /// How much of the files and the index is verified. Reads do not wait for that.
    pub verified_percent: u8,
}

/// A store: bytes by key, versioned by revision. One writer, many readers. Cheap to clone.
///
/// Functions that return `Result<_, Fault>` may read a few blocks of files, if those are not cached.
#[derive(Clone)]
pub struct Store(Arc<Shared>);

/// A worker with its name and the signal that wakes it, for [`meshstore_platform::Executor::start`].
pub type NamedWorker = (&'static str, Box<dyn Worker>, Signal);

impl Store {
    /// Opens or creates a store. Its content is then the state at [`Store::checkpoint`], from which the writer continues.
    /// `durable` is the log index up to which the local log is synced; runs are written only up to it. The store works only while
    /// its workers run. Errors: damage in manifest, base or runs, with file and offset. A damaged index is rebuilt instead.
    pub fn open(
        environment: &Environment,
        options: Options,
        auditor: Arc<dyn Auditor>,
        durable: watch::Receiver<u64>,
    ) -> Result<(Self, Vec<NamedWorker>), Fault> {
        let OpenedFiles { files, is_scrubbed } = start(environment, &options, &*auditor)?;
        let shared = Arc::new(Shared::new(environment.clone(), options, auditor, files));
        let mut compactor = Compactor::new(shared.clone())?;
        if !is_scrubbed {
            compactor.begin_scrub()?;
        }
        let mut merger = Merger::new(shared.clone());
        if is_small(shared.files.set().raw_bytes(), &shared.options) {
            merger.prepare()?;
        } else {
            tracing::info!("reading directly from the files until the index is verified");
        }
        let workers: Vec<NamedWorker> = vec![
            ("storage-flush", Box::new(Flusher::new(shared.clone(), durable)), shared.flusher.clone()),
            ("storage-merge", Box::new(merger), shared.merger.clone()),
            ("storage-compact", Box::new(compactor), shared.compactor.clone()),
        ];
        Ok((Self(shared), workers))
    }

    /// The newest checkpoint on disk. Directly after a start or an install, this is also the applied state.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        self.0.files.set().checkpoint.as_deref().cloned()
    }

    /// State of the store, for status and metrics.
    pub fn status(&self) -> StoreStatus {
        let tables = self.0.tables.load();
        let set = self.0.files.set();
        let views = self.0.views();
        StoreStatus {
            engine: self.0.options.engine,
            memtable_bytes: tables.active.bytes(),
            frozen_tables: tables.frozen.len(),
            frozen_bytes: tables.frozen_bytes(),
            runs: set.runs.len(),
            run_bytes: set.runs.iter().map(|run| run.bytes).sum(),
            base_bytes: set.parts.iter().map(|part| part.bytes).sum(),
            compacting_bytes: self.0.compacting_bytes.load(Ordering::Acquire),
            undo_bytes: views.pinned_bytes(),
            open_views: views.count(),
            oldest_revision: views.oldest(),
            flushed: set.checkpoint.as_ref().map(|checkpoint| checkpoint.position),
            verified_percent: self.0.verified_percent(),
        }
    }

    /// Stops the workers and closes the index. Memtables are not flushed, since the log has their content. Later reads fail.
    /// Returns when the workers have ended, or were torn down with their runtime.
    pub async fn close(&self) {
        self.0.closing.store(true, Ordering::Release);
        self.0.wake_workers();
        // Cannot fail: the sender lives in `self`.
        let _ = self.0.ended_workers.subscribe().wait_for(|ended_workers| *ended_workers >= 3).await;
    }
}

/// For the writer (apply), of which there is only one.
impl Store {
    /// Writes pairs (`None` deletes the key) at a revision. Revisions never decrease, and after a freeze they are greater than
    /// the checkpoint's. The pairs are visible at once to the writer, and to views of this revision and later ones.
    pub fn write(&self, revision: u64, pairs: Vec<Pair>) {
        if pairs.is_empty() {
            return;
        }
        let tables = self.0.tables.load();
        self.note_first_write(&tables.active);
        if self.0.throttle.spend(pairs.iter().map(pair_bytes).sum::<usize>() as u64) {
            // The compactor may be pausing between two steps.
            self.0.compactor.raise();
        }
        for (key, value) in pairs {
            self.0.last_writes.note(&key, revision);
            tables.active.insert(revision, key, value);
        }
    }

    /// Like [`Store::write`], for all pairs of a revision that is too large for memory.
    pub fn write_spill(&self, revision: u64, pairs: Arc<Spill>) -> Result<(), Fault> {
        let active = Arc::clone(&self.0.tables.load().active);
        self.note_first_write(&active);
        self.0.last_writes.note_all(revision);
        active.attach(revision, pairs)
    }

    fn note_first_write(&self, active: &Memtable) {
        if active.is_empty() {
            let now = self.0.environment.clock.monotonic();
            self.0.ages.lock().unwrap_or_else(PoisonError::into_inner).written_since = Some(now);
        }
    }

    /// Where the writer may spill.
    pub fn spill_space(&self) -> SpillSpace {
        let Shared { environment, options, .. } = &*self.0;
        let disk = Arc::clone(&environment.disk);
        SpillSpace { disk, directory: options.directory.clone(), floor_bytes: SPILL_FLOOR_BYTES }
    }

    /// How much of one log entry the writer should keep in memory before it spills, in bytes: half a memtable.
    pub fn entry_memory_bytes(&self) -> usize {
        (self.0.options.flush_bytes / 2).max(MIN_ENTRY_MEMORY_BYTES)
    }

    /// Declares `revision` readable. If superseded versions take more than their share of the memtable, those up to this revision
    /// that no open view needs are dropped; older revisions can then no longer be opened.
    pub fn settle(&self, revision: u64) {
        let tables = self.0.tables.load();
        let allowance = self.0.options.flush_bytes / SUPERSEDED_DIVISOR;
        if tables.active.superseded_bytes() <= allowance {
            return;
        }
        let Some(retire_up_to) = tables.active.to_retire(allowance - allowance / SUPERSEDED_DIVISOR) else { return };
        let oldest = self.0.views().settle(retire_up_to.min(revision));
        tables.active.retire(oldest);
    }

    /// The latest value of a key.
    pub fn get_latest(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        read::get(&self.0.tables.load(), key, read::LATEST)
    }

    /// Up to `limit` pairs with `start <= key < end` (`None`: to the last key), in order, with their latest values. Fewer only if
    /// there are no more.
    pub fn range_latest(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        read::range(&self.0.tables.load(), start, end, limit, read::LATEST, false)
    }

    /// Whether the writer should call [`Store::freeze`]: the memtable is large or old, or a flush was requested.
    pub fn freeze_due(&self) -> bool {
        let Shared { options, tables, ages, .. } = &*self.0;
        let tables = tables.load();
        let active = &tables.active;
        let superseded = active.superseded_bytes();
        let is_large = active.bytes().saturating_sub(superseded).max(superseded) >= options.flush_bytes;
        let log_is_long = active.written_bytes() >= options.flush_bytes.saturating_mul(WRITTEN_FACTOR);
        if self.0.flush_requested.load(Ordering::Acquire) || is_large || log_is_long {
            return true;
        }
        if tables.frozen.len() >= MAX_TABLES_FROZEN_BY_AGE {
            return false;
        }
        let MemtableAges { active_since, written_since } = *ages.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.0.environment.clock.monotonic();
        match written_since {
            Some(since) => now.saturating_sub(since) >= options.flush_after,
            None => now.saturating_sub(active_since) >= options.flush_after.saturating_mul(EMPTY_AGE_FACTOR),
        }
    }

    /// Freezes the memtable and schedules its flush, without waiting for it. Together with all older data, the memtable
    /// must hold the state at `checkpoint`.
    pub fn freeze(&self, checkpoint: Checkpoint) {
        self.0.flush_requested.store(false, Ordering::Release);
        let active_since = self.0.environment.clock.monotonic();
        *self.0.ages.lock().unwrap_or_else(PoisonError::into_inner) =
            MemtableAges { active_since, written_since: None };
        let tables = self.0.tables.load();
        let newest = match tables.frozen.first() {
            Some(frozen) => Some(frozen.checkpoint.position),
            None => self.0.files.set().checkpoint.as_ref().map(|checkpoint| checkpoint.position),
        };
        if tables.active.is_empty() && newest == Some(checkpoint.position) {
            // Nothing was applied since the last checkpoint.
            return;
        }
        self.0.update(|tables| {
            let next = Arc::new(tables.active.successor(checkpoint.revision, tables.files.base_revision()));
            let table = std::mem::replace(&mut tables.active, next);
            tables.frozen.insert(0, Arc::new(FrozenTable { table, checkpoint }));
        });
    }

    /// Backpressure: whether the writer is so far ahead of the flusher or the compactor that it should pause.
    pub fn is_backed_up(&self) -> bool {
        let tables = self.0.tables.load();
        let flush_bytes = self.0.options.flush_bytes;
        let unflushed_bytes = tables.memtable_bytes().saturating_sub(tables.active.superseded_bytes());
        // With nothing frozen, the flusher has nothing to do and the writer need not wait for it.
        let is_too_large = !tables.frozen.is_empty() && unflushed_bytes >= flush_bytes.saturating_add(flush_bytes / 2);
        is_too_large || tables.frozen.len() >= MAX_FROZEN_TABLES || self.0.throttle.is_exhausted()
    }

    /// Makes a received snapshot the newest data on disk. Syncs files: do not call this from an async task. Reads continue as
    /// before. Nothing may be written between this call and [`Store::install`].
    pub fn build(&self, received: Received) -> Result<Built, Fault> {
        received.build(&self.0)
    }

    /// Replaces the whole content by the snapshot, atomically. When it returns, all reads show the snapshot, and views that were
    /// open have ended. The old files stay until `Replaced` is dropped.
    pub fn install(&self, built: Built) -> (Checkpoint, Replaced) {
        built.install(&self.0)
    }
}

/// For readers, snapshots and whoever requests flushes.
impl Store {
    /// Opens a view at a revision that was written, or the checkpoint's. Errors: `TooOld` if versions of that revision may be
    /// gone: a later revision was flushed, or superseded versions were dropped, and no view of it is open.
    pub fn view(&self, revision: u64) -> Result<View, ViewError> {
        View::open(self.0.clone(), revision)
    }

    /// A snapshot of the newest data on disk; `None` if nothing was flushed yet.
    pub fn snapshot(&self) -> Option<Snapshot> {
        Snapshot::newest(self.0.clone())
    }

    /// Begins to receive a snapshot.
    pub fn receive(&self) -> Result<Incoming, Fault> {
        Ok(Incoming::begin(self.0.clone()))
    }

    /// Requests a flush: [`Store::freeze_due`] returns true until the next freeze.
    pub fn request_flush(&self) {
        self.0.flush_requested.store(true, Ordering::Release);
    }

    /// Rewrites all flushed data and rebuilds the index, in the background. A restart forgets the request.
    pub fn rewrite(&self) -> Rewrite {
        let revision = self.0.files.set().revision();
        // The merger builds the index from the published files, so they must not be older than `revision`.
        self.0.publish_files();
        let rewrite = Rewrite { first_number: self.0.files.new_number(), revision };
        *self.0.rewrite() = rewrite;
        self.0.wake_workers();
        rewrite
    }

    /// The progress of a rewrite. Uses the disk: do not call this from an async task.
    pub fn rewrite_progress(&self, rewrite: Rewrite) -> Result<RewriteProgress, Fault> {
        if self.0.views().any_within(0, rewrite.revision) {
            return Ok(RewriteProgress::OldViews);
        }
        rewrite.progress(&self.0.files)
    }

    /// The revision below which open views block a rewrite; 0 if no view blocks it.
    pub fn views_holding_up(&self, rewrite: Rewrite) -> u64 {
        self.0.views().pinned_before(|tables| rewrite.is_blocked_by(&tables.files))
    }

    /// Ends the views that block a rewrite. Their readers get [`ViewError::TooOld`].
    pub fn end_views_holding_up(&self, rewrite: Rewrite) {
        let ended: Vec<_> = {
            let mut views = self.0.views();
            std::iter::from_fn(|| views.end_oldest(|tables| rewrite.is_blocked_by(&tables.files))).collect()
        };
        self.0.retired().extend(ended);
        self.0.wake_workers();
    }

    /// The temporary disk space that the next compaction needs, in bytes.
    pub fn compaction_bytes(&self) -> u64 {
        self.0.compaction_bytes.load(Ordering::Acquire)
    }

    /// Sets how many bytes must stay free on the store's disk for other uses. To keep them free, the store compacts
    /// sooner and drops its on-disk index.
    pub fn leave_free(&self, bytes: u64) {
        // Files grow in steps: by a run, and then by its copy in the index.
        let margin = (self.0.options.flush_bytes as u64).saturating_mul(2);
        self.0.min_free_bytes.store(bytes.saturating_add(margin), Ordering::Release);
    }

    /// Tells the store whether the disk is short of space. While it is, the store frees what it can: it compacts after
    /// every flush, drops its on-disk index, and ends views that pin old files.
    pub fn set_short_of_space(&self, short: bool) {
        if self.0.short_of_space.swap(short, Ordering::AcqRel) != short {
            self.0.wake_workers();
        }
    }

    /// The log position of the newest file. Everything up to it is synced on disk and no longer needs the log.
    pub fn flushed(&self) -> watch::Receiver<Option<Position>> {
        self.0.files.flushed()
    }
}
