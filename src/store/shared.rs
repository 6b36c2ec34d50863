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
    EngineKind, Options,
    checkpoint::Checkpoint,
    files::{
        Files,
        format::{FileKind, Writer},
        scrub::ScrubQueue,
    },
    index::reclaim::Reclaim,
    integrity::Auditor,
    read::{open_views::OpenViews, tables::Tables},
    recovery::start::IndexLoader,
};

/// For this long after a start nothing is verified: replaying the log needs the processors and the disk.
const VERIFICATION_DELAY: Duration = Duration::from_secs(2);

/// State shared by the handles, views and workers of one store.
pub(crate) struct Shared {
    pub(crate) environment: Environment,
    pub(crate) options: Options,
    pub(crate) auditor: Arc<dyn Auditor>,
    pub(crate) files: Arc<Files>,
    /// The state that readers use. Only [`Shared::update`] replaces it.
    pub(crate) tables: ArcSwap<Tables>,
    update_lock: Mutex<()>,
    views: Mutex<OpenViews>,
    /// The highest revision that is merged into the index completely.
    pub(crate) merged_revision: AtomicU64,
    /// Dropped scopes whose pairs are still in the index.
    pub(crate) reclaim: Mutex<Reclaim>,
    /// The revision of the newest scope drop that a compaction has carried out. Older views find that scope only in the index.
    pub(crate) compacted_drop_revision: AtomicU64,
    /// Whether a flush was requested.
    pub(crate) flush_requested: AtomicBool,
    /// When the active memtable became active, and when it was first written to, on the monotonic clock.
    pub(crate) ages: Mutex<Ages>,
    /// Whether the disk is short of space, so that deletions are compacted at once.
    pub(crate) short_of_space: AtomicBool,
    /// Whether the runs may hold tombstones that no compaction has seen.
    pub(crate) has_tombstones: AtomicBool,
    /// Whether a scope was dropped since the memtable was last frozen.
    pub(crate) scope_dropped: AtomicBool,
    /// Whether an index is being verified or built beside the current one. Compaction pauses meanwhile.
    pub(crate) rebuilding: AtomicBool,
    /// Progress of the index verification or build, in per cent.
    pub(crate) index_percent: AtomicU8,
    pub(crate) scrub_queue: ScrubQueue,
    /// When the store was opened, on the monotonic clock.
    opened_at: Duration,
    /// Bytes written so far by the compaction under way.
    pub(crate) compacting_bytes: AtomicU64,
    pub(crate) flusher: Signal,
    pub(crate) merger: Signal,
    pub(crate) compactor: Signal,
    pub(crate) closing: AtomicBool,
    /// The number of workers that have ended.
    pub(crate) ended_workers: watch::Sender<usize>,
}

/// When the active memtable became active and when it was first written to, on the monotonic clock.
#[derive(Clone, Copy, Default)]
pub(crate) struct Ages {
    pub(crate) active_since: Duration,
    pub(crate) written_since: Option<Duration>,
}

impl Shared {
    /// A store whose initial content is `tables` and `files`.
    pub(crate) fn new(
        environment: Environment,
        options: Options,
        auditor: Arc<dyn Auditor>,
        files: Arc<Files>,
        tables: Tables,
        reclaim: Reclaim,
        merger: Signal,
    ) -> Self {
        let revision = files.set().checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.revision);
        let active_since = environment.clock.monotonic();
        Self {
            environment,
            options,
            auditor,
            files,
            tables: ArcSwap::from_pointee(tables),
            update_lock: Mutex::default(),
            views: Mutex::new(OpenViews::new(revision)),
            merged_revision: AtomicU64::new(revision),
            reclaim: Mutex::new(reclaim),
            compacted_drop_revision: AtomicU64::new(0),
            flush_requested: AtomicBool::new(false),
            ages: Mutex::new(Ages { active_since, written_since: None }),
            short_of_space: AtomicBool::new(false),
            has_tombstones: AtomicBool::new(true),
            scope_dropped: AtomicBool::new(false),
            rebuilding: AtomicBool::new(false),
            index_percent: AtomicU8::new(0),
            scrub_queue: ScrubQueue::default(),
            opened_at: active_since,
            compacting_bytes: AtomicU64::new(0),
            flusher: Signal::default(),
            merger,
            compactor: Signal::default(),
            closing: AtomicBool::new(false),
            ended_workers: watch::Sender::new(0),
        }
    }

    pub(crate) fn views(&self) -> MutexGuard<'_, OpenViews> {
        self.views.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What opens and builds indexes.
    pub(crate) fn index_loader(&self) -> IndexLoader<'_> {
        let Self { environment, options, auditor, files, merger, .. } = self;
        IndexLoader { environment, options, auditor, files, merger }
    }

    /// Begins a data file. An index in memory is built at each start, so only one on disk has a use for maps.
    pub(crate) fn create_file(&self, number: u64, kind: FileKind, checkpoint: &Checkpoint) -> Result<Writer, Fault> {
        let files = &self.files;
        let writer = Writer::create(&files.disk, &files.path(number, kind), kind, files.cluster, checkpoint)?;
        Ok(if self.options.engine == EngineKind::Sled { writer.with_map() } else { writer })
    }

    /// How long the verification still has to wait.
    pub(crate) fn verification_delay(&self) -> Option<Duration> {
        (self.opened_at + VERIFICATION_DELAY).checked_sub(self.environment.clock.monotonic())
    }

    /// Notes that the index is verified or built up to this key.
    pub(crate) fn note_index_progress(&self, key: &[u8]) {
        if let Some(direct) = self.tables.load().index.standby.get() {
            self.index_percent.store(direct.percent_before(key), Ordering::Relaxed);
        }
    }

    /// How much of the files and the index has been verified, in per cent.
    pub(crate) fn verified_percent(&self) -> u8 {
        match self.tables.load().index.standby.get() {
            Some(_) => self.index_percent.load(Ordering::Relaxed).min(99),
            None if self.scrub_queue.is_empty() => 100,
            None => 99,
        }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
    }

    /// Replaces the readers' state by a changed copy. Concurrent changes are serialized.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Tables)) {
        let _one_at_a_time = self.update_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let mut tables = Tables::clone(&self.tables.load());
        change(&mut tables);
        self.tables.store(Arc::new(tables));
    }

    /// Tells the index `index` that its files have changed, which matters if it reads them directly.
    pub(crate) fn refresh_files(&self, index: u64) -> Result<(), Fault> {
        let tables = self.tables.load();
        if tables.index_number == index { tables.index.standby.refresh_files(&self.files, index) } else { Ok(()) }
    }

    /// Drops merged memtables and undo tables that no open view needs.
    pub(crate) fn release_unused(&self) {
        let tables = self.tables.load();
        let views = self.views();
        // A merged table is needed by views of revisions within it, since the index no longer has their versions. An undo table
        // is needed by views older than its merge.
        let unused_tables: Vec<_> = tables
            .frozen
            .iter()
            .filter(|frozen| {
                let from = frozen.table.lowest().unwrap_or(u64::MAX);
                frozen.is_merged() && !views.any_within(from, frozen.checkpoint.revision)
            })
            .cloned()
            .collect();
        let unused_undo: Vec<_> = tables
            .undo
            .iter()
            .filter(|undo| !undo.merging.load(Ordering::Acquire) && !views.any_within(0, undo.revision))
            .cloned()
            .collect();
        drop(views);
        if unused_tables.is_empty() && unused_undo.is_empty() {
            return;
        }
        // No view can start to need them before the update: views of such old revisions can no longer be opened.
        self.update(|tables| {
            tables.frozen.retain(|frozen| !unused_tables.iter().any(|unused| Arc::ptr_eq(unused, frozen)));
            tables.undo.retain(|undo| !unused_undo.iter().any(|unused| Arc::ptr_eq(unused, undo)));
        });
    }

    /// Enforces the bound on memory held for views, by ending the oldest ones.
    pub(crate) fn enforce_undo_limit(&self) {
        let bound = self.options.undo_bytes.saturating_add(self.options.flush_bytes);
        loop {
            let newest = {
                let tables = self.tables.load();
                if tables.held_for_views() <= bound {
                    return;
                }
                let undo = tables.undo.iter().map(|undo| undo.revision);
                let merged = tables.frozen.iter().filter(|frozen| frozen.is_merged());
                undo.chain(merged.map(|frozen| frozen.checkpoint.revision)).max().unwrap_or(0)
            };
            if !self.views().end_oldest(newest) {
                return;
            }
            tracing::warn!(bound, "old views kept too much data; ended the oldest one");
            self.release_unused();
        }
    }
}

/// Counts a worker as ended when dropped, so also after a panic or when its runtime is torn down.
pub(crate) struct WorkerExitGuard(pub(crate) Arc<Shared>);

impl Drop for WorkerExitGuard {
    fn drop(&mut self) {
        self.0.ended_workers.send_modify(|ended_workers| *ended_workers += 1);
    }
}
