//! The in-memory state that readers use: memtables, undo tables and the index. It is replaced as a whole, so a reader always has
//! a consistent set.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use bytes::Bytes;

use super::{
    checkpoint::Checkpoint,
    disposable::Disposable,
    engine::Engine,
    fallback_index::{Direct, Standby},
    memtable::Memtable,
    undo::Undo,
};

/// An index with its directory.
pub(super) struct Index {
    // Fields are dropped in this order: the engine closes its files before the directory is removed.
    pub(super) engine: Box<dyn Engine>,
    pub(super) place: Option<Disposable>,
    /// Reads the data files directly while there is no engine on disk that can be used.
    pub(super) standby: Arc<Standby>,
}

impl Index {
    /// An index that reads the data files directly.
    pub(super) fn direct(direct: Arc<Direct>) -> Self {
        let standby = Arc::new(Standby::with(Arc::clone(&direct)));
        Self { engine: Box::new(direct), place: None, standby }
    }
}

/// A memtable that is no longer written, on its way to disk.
pub(super) struct Frozen {
    pub(super) table: Arc<Memtable>,
    pub(super) checkpoint: Checkpoint,
    /// Whether a scope was dropped while it was active.
    pub(super) drops: bool,
    /// The number of its run file, once that is on disk.
    pub(super) run: OnceLock<u64>,
    /// How many of its keys were already written into the index.
    pub(super) merged_keys: AtomicUsize,
    /// Whether the index holds all of it, synced.
    pub(super) merged: AtomicBool,
}

impl Frozen {
    pub(super) fn new(table: Arc<Memtable>, checkpoint: Checkpoint, drops: bool) -> Self {
        Self {
            table,
            checkpoint,
            drops,
            run: OnceLock::new(),
            merged_keys: AtomicUsize::new(0),
            merged: AtomicBool::new(false),
        }
    }

    pub(super) fn is_merged(&self) -> bool {
        self.merged.load(Ordering::Acquire)
    }

    /// Approximate size of what is still to be written into the index, in bytes.
    fn unmerged_bytes(&self) -> usize {
        let keys = self.table.keys();
        let left = keys.saturating_sub(self.merged_keys.load(Ordering::Relaxed));
        self.table.bytes() / keys.max(1) * left
    }
}

/// The state that readers use; see the module's documentation.
#[derive(Clone)]
pub(super) struct Tables {
    /// Number of the index; see [`super::files::Files`].
    pub(super) number: u64,
    pub(super) active: Arc<Memtable>,
    /// Newest first. Merged tables stay while an open view needs a version in them.
    pub(super) frozen: Vec<Arc<Frozen>>,
    /// Undo tables, oldest first.
    pub(super) undo: Vec<Arc<Undo>>,
    pub(super) index: Arc<Index>,
}

impl Tables {
    /// A state with an index and empty memtables.
    pub(super) fn new(number: u64, index: Arc<Index>) -> Self {
        Self { number, active: Arc::default(), frozen: Vec::new(), undo: Vec::new(), index }
    }

    /// The memtables that a reader of `revision` must look at, newest first. A merged table is only for readers of revisions
    /// before its checkpoint. Later ones must skip it: the index holds its data, and may already hold newer values of tables that
    /// are no longer listed here.
    pub(super) fn memtables(&self, revision: u64) -> impl Iterator<Item = &Arc<Memtable>> {
        let frozen = self.frozen.iter();
        let needed = frozen.filter(move |frozen| !frozen.is_merged() || revision < frozen.checkpoint.revision);
        std::iter::once(&self.active).chain(needed.map(|frozen| &frozen.table))
    }

    /// The newest version of a key up to a revision, if it is in a memtable.
    pub(super) fn in_memory(&self, key: &[u8], revision: u64) -> Option<Option<Bytes>> {
        self.memtables(revision).find_map(|table| table.get(key, revision))
    }

    /// The value that the index held for a key at `revision`, if a later merge has changed it.
    pub(super) fn undone(&self, key: &[u8], revision: u64) -> Option<Option<Bytes>> {
        self.undo.iter().filter(|undo| undo.revision > revision).find_map(|undo| undo.get(key))
    }

    /// The frozen tables that are not merged into the index yet, oldest first.
    pub(super) fn unmerged(&self) -> impl Iterator<Item = &Arc<Frozen>> {
        self.frozen.iter().rev().filter(|frozen| !frozen.is_merged())
    }

    /// How far the writer is ahead of the index while a merge is pending, in bytes, approximately.
    pub(super) fn ahead_bytes(&self) -> usize {
        let frozen: usize = self.unmerged().map(|frozen| frozen.unmerged_bytes()).sum();
        // With nothing frozen, the merger has nothing to do and the writer need not wait for it.
        if frozen == 0 { 0 } else { frozen + self.active.bytes().saturating_sub(self.active.superseded_bytes()) }
    }

    /// The oldest frozen table that was not written as a run yet.
    pub(super) fn next_to_flush(&self) -> Option<&Arc<Frozen>> {
        self.frozen.iter().rev().find(|frozen| frozen.run.get().is_none())
    }

    /// Memory held only for open views: undo tables, and frozen tables that are merged already.
    pub(super) fn held_for_views(&self) -> usize {
        let undo = self.undo.iter().map(|undo| undo.bytes());
        undo.chain(self.frozen.iter().filter(|frozen| frozen.is_merged()).map(|frozen| frozen.table.bytes())).sum()
    }
}
