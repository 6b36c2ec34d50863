//! State shared by the handles, views and workers of one store.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use meshstore_api::error::Fault;
use meshstore_platform::{Environment, Signal};
use tokio::sync::watch;

use crate::{
    Options,
    files::{Files, rewrite::Rewrite},
    integrity::Auditor,
    pace::{Progress, Throttle},
    read::{last_writes::LastWrites, open_views::OpenViews, tables::Tables},
};

/// For this long after a start nothing is verified: replaying the log needs the CPU and the disk.
const VERIFICATION_DELAY: Duration = Duration::from_secs(2);

/// State shared by the handles, views and workers of one store.
pub(crate) struct Shared {
    pub(crate) environment: Environment,
    pub(crate) options: Options,
    pub(crate) auditor: Arc<dyn Auditor>,
    pub(crate) files: Files,
    /// The state that readers use. Only [`Shared::update`] replaces it.
    pub(crate) tables: ArcSwap<Tables>,
    update_lock: Mutex<()>,
    pub(crate) last_writes: LastWrites,
    views: Mutex<OpenViews>,
    /// Tables that were replaced. They stay here until no reader holds them, so that the flusher frees them rather than
    /// a reader.
    retired: Mutex<Vec<Arc<Tables>>>,
    /// The last rewrite that was requested.
    rewrite: Mutex<Rewrite>,
    /// Whether a flush was requested.
    pub(crate) flush_requested: AtomicBool,
    /// When the active memtable became active, and when it was first written to, on the monotonic clock.
    pub(crate) ages: Mutex<MemtableAges>,
    /// Whether the disk is short of space, so that all space that can be freed is freed at once.
    pub(crate) short_of_space: AtomicBool,
    /// Whether the index is being verified or built.
    pub(crate) index_pending: AtomicBool,
    /// How much of the files the scrub has read, in per cent.
    pub(crate) scrubbed_percent: AtomicU8,
    /// When the store was opened, on the monotonic clock.
    opened_at: Duration,
    /// Bytes written so far by the compaction in progress.
    pub(crate) compacting_bytes: AtomicU64,
    /// The temporary space that the next compaction needs, in bytes.
    pub(crate) compaction_bytes: AtomicU64,
    /// The free space that the store tries to leave on the disk, in bytes.
    pub(crate) min_free_bytes: AtomicU64,
    /// Whether the disk will run short of space unless a compaction can free the files that snapshots pin.
    pub(crate) needs_pinned_space: AtomicBool,
    pub(crate) throttle: Throttle,
    pub(crate) flusher: Signal,
    pub(crate) merger: Signal,
    pub(crate) compactor: Signal,
    pub(crate) closing: AtomicBool,
    /// The number of workers that have ended.
    pub(crate) ended_workers: watch::Sender<usize>,
}

/// When the active memtable became active and when it was first written to, on the monotonic clock.
#[derive(Clone, Copy, Default)]
pub(crate) struct MemtableAges {
    pub(crate) active_since: Duration,
    pub(crate) written_since: Option<Duration>,
}

impl Shared {
    /// A store whose initial content is that of the files.
    pub(crate) fn new(environment: Environment, options: Options, auditor: Arc<dyn Auditor>, files: Files) -> Self {
        let set = files.set();
        let active_since = environment.clock.monotonic();
        Self {
            environment,
            options,
            auditor,
            files,
            last_writes: LastWrites::new(set.revision()),
            views: Mutex::new(OpenViews::new(set.revision())),
            tables: ArcSwap::from_pointee(Tables::new(set)),
            update_lock: Mutex::default(),
            retired: Mutex::default(),
            rewrite: Mutex::default(),
            flush_requested: AtomicBool::new(false),
            ages: Mutex::new(MemtableAges { active_since, written_since: None }),
            short_of_space: AtomicBool::new(false),
            index_pending: AtomicBool::new(true),
            scrubbed_percent: AtomicU8::new(100),
            opened_at: active_since,
            compacting_bytes: AtomicU64::new(0),
            compaction_bytes: AtomicU64::new(0),
            min_free_bytes: AtomicU64::new(0),
            needs_pinned_space: AtomicBool::new(false),
            throttle: Throttle::lifted(),
            flusher: Signal::default(),
            merger: Signal::default(),
            compactor: Signal::default(),
            closing: AtomicBool::new(false),
            ended_workers: watch::Sender::new(0),
        }
    }

    pub(crate) fn views(&self) -> MutexGuard<'_, OpenViews> {
        self.views.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn rewrite(&self) -> MutexGuard<'_, Rewrite> {
        self.rewrite.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn retired(&self) -> MutexGuard<'_, Vec<Arc<Tables>>> {
        self.retired.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long the verification still has to wait.
    pub(crate) fn verification_delay(&self) -> Option<Duration> {
        (self.opened_at + VERIFICATION_DELAY).checked_sub(self.environment.clock.monotonic())
    }

    /// How much of the files and the index has been verified, in per cent.
    pub(crate) fn verified_percent(&self) -> u8 {
        let max_percent = if self.index_pending.load(Ordering::Acquire) { 99 } else { 100 };
        self.scrubbed_percent.load(Ordering::Acquire).min(max_percent)
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    pub(crate) fn is_short_of_space(&self) -> bool {
        self.short_of_space.load(Ordering::Acquire)
    }

    pub(crate) fn min_free_bytes(&self) -> u64 {
        self.min_free_bytes.load(Ordering::Acquire).max(self.options.floor_bytes)
    }

    /// The free bytes that neither the node nor the next compaction needs. Garbage and the index may use them.
    pub(crate) fn spare_bytes(&self) -> Result<u64, Fault> {
        if self.is_short_of_space() {
            return Ok(0);
        }
        let needed = self.min_free_bytes().saturating_add(self.compaction_bytes.load(Ordering::Acquire));
        Ok(self.files.free_bytes()?.saturating_sub(needed))
    }

    pub(crate) fn wake_workers(&self) {
        for signal in [&self.flusher, &self.merger, &self.compactor] {
            signal.raise();
        }
    }

    /// Replaces the readers' state by a changed copy. Concurrent changes are serialized.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Tables)) {
        let _guard = self.update_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let mut tables = Tables::clone(&self.tables.load());
        change(&mut tables);
        let replaced = self.tables.swap(Arc::new(tables));
        self.retired().push(replaced);
        self.flusher.raise();
    }

    /// Publishes the files of the last commit to readers, replacing the memtables whose data they contain. Does nothing while a
    /// snapshot is being installed.
    pub(crate) fn publish_files(&self) {
        self.update(|tables| {
            let files = self.files.set();
            if files.generation == tables.files.generation {
                self.views().pin_before_publish(tables, files.revision());
                tables.frozen.retain(|frozen| !files.has_reached(&frozen.checkpoint));
                tables.files = files;
            }
        });
    }

    /// Frees the memtables, files and indexes that nobody needs any more. Unfinished if a reader still uses some of them.
    pub(crate) fn release_unused(&self) -> Progress {
        let mut retired = self.unpin();
        if self.is_short_of_space() {
            self.end_views_of_replaced_files();
        }
        retired.append(&mut self.retired());
        // No new references to retired tables can be taken, so a reference count of one stays one.
        retired.retain(|tables| Arc::strong_count(tables) > 1);
        if retired.is_empty() {
            return Progress::Finished;
        }
        self.retired().append(&mut retired);
        Progress::Unfinished
    }

    /// Ends the views that pin files which a compaction has replaced. [`Shared::release_unused`] then frees the files.
    pub(crate) fn end_views_of_replaced_files(&self) {
        let keeps_garbage = |tables: &Tables| tables.files.newest_first().any(|file| file.guard.is_disposed());
        let mut unpinned: Vec<_> = std::iter::from_fn(|| self.views().end_oldest(keeps_garbage)).collect();
        if !unpinned.is_empty() {
            tracing::warn!("old views kept files on a disk that is short of space; ended them");
            self.retired().append(&mut unpinned);
        }
    }

    /// Unpins and returns the tables that no view needs. While the rest exceed the memory bound, also unpins the oldest
    /// ones and ends their views.
    fn unpin(&self) -> Vec<Arc<Tables>> {
        let mut views = self.views();
        let mut unpinned = views.take_unused();
        let bound = self.options.undo_bytes.saturating_add(self.options.full_memtable_bytes());
        while views.pinned_bytes() > bound
            && let Some(tables) = views.end_oldest(|tables| tables.memtable_bytes() > 0)
        {
            tracing::warn!(bound, "old views kept too much data; ended the oldest ones");
            unpinned.push(tables);
        }
        unpinned
    }
}

/// Counts a worker as ended when dropped, so also after a panic or when its runtime is torn down.
pub(crate) struct WorkerExitGuard(pub(crate) Arc<Shared>);

impl Drop for WorkerExitGuard {
    fn drop(&mut self) {
        self.0.ended_workers.send_modify(|ended_workers| *ended_workers += 1);
    }
}
