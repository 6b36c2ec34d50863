//! The in-memory state that readers use: memtables, undo tables and the index. It is replaced as a whole, so a reader always has
//! a consistent set.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use bytes::Bytes;

use super::undo::Undo;
use crate::{
    checkpoint::Checkpoint,
    files::disposable::Disposable,
    index::{
        engine::Engine,
        fallback::{DirectIndex, Standby},
    },
    memtable::Memtable,
};

/// An index with its directory.
pub(crate) struct Index {
    // Fields are dropped in this order: the engine closes its files before the directory is removed.
    pub(crate) engine: Box<dyn Engine>,
    pub(crate) guard: Option<Disposable>,
    /// Reads the data files directly while there is no engine on disk that can be used.
    pub(crate) standby: Arc<Standby>,
}

impl Index {
    /// An index that reads the data files directly.
    pub(crate) fn direct(direct: Arc<DirectIndex>) -> Self {
        let standby = Arc::new(Standby::with(Arc::clone(&direct)));
        Self { engine: Box::new(direct), guard: None, standby }
    }
}

/// A memtable that is no longer written, on its way to disk.
pub(crate) struct FrozenTable {
    pub(crate) table: Arc<Memtable>,
    pub(crate) checkpoint: Checkpoint,
    /// Whether a scope was dropped while it was active.
    pub(crate) has_dropped_scope: bool,
    /// The number of its run file, once that is on disk.
    pub(crate) run: OnceLock<u64>,
    /// How many of its keys were already written into the index.
    pub(crate) merged_keys: AtomicUsize,
    /// Whether the index holds all of it, synced.
    pub(crate) merged: AtomicBool,
}

impl FrozenTable {
    pub(crate) fn new(table: Arc<Memtable>, checkpoint: Checkpoint, has_dropped_scope: bool) -> Self {
        Self {
            table,
            checkpoint,
            has_dropped_scope,
            run: OnceLock::new(),
            merged_keys: AtomicUsize::new(0),
            merged: AtomicBool::new(false),
        }
    }

    pub(crate) fn is_merged(&self) -> bool {
        self.merged.load(Ordering::Acquire)
    }

    /// Approximate size of what is still to be written into the index, in bytes.
    fn unmerged_bytes(&self) -> usize {
        let keys = self.table.keys();
        let left = keys.saturating_sub(self.merged_keys.load(Ordering::Relaxed));
        self.table.bytes() / keys.max(1) * left
    }
}

/// A consistent set of memtables, undo tables and index.
#[derive(Clone)]
pub(crate) struct Tables {
    /// Number of the index; see [`crate::files::Files`].
    pub(crate) index_number: u64,
    pub(crate) active: Arc<Memtable>,
    /// Newest first. Merged tables stay while an open view needs a version in them.
    pub(crate) frozen: Vec<Arc<FrozenTable>>,
    /// Undo tables, oldest first.
    pub(crate) undo: Vec<Arc<Undo>>,
    pub(crate) index: Arc<Index>,
}

impl Tables {
    /// A state with an index and empty memtables.
    pub(crate) fn new(index_number: u64, index: Arc<Index>) -> Self {
        Self { index_number, active: Arc::default(), frozen: Vec::new(), undo: Vec::new(), index }
    }

    /// The memtables that a reader of `revision` must look at, newest first. A merged table is only for readers of revisions
    /// before its checkpoint. Later ones must skip it: the index holds its data, and may already hold newer values of tables that
    /// are no longer listed here.
    pub(crate) fn memtables(&self, revision: u64) -> impl Iterator<Item = &Arc<Memtable>> {
        let frozen = self.frozen.iter();
        let needed = frozen.filter(move |frozen| !frozen.is_merged() || revision < frozen.checkpoint.revision);
        std::iter::once(&self.active).chain(needed.map(|frozen| &frozen.table))
    }

    /// The newest version of a key up to a revision, if it is in a memtable.
    pub(crate) fn memtable_value(&self, key: &[u8], revision: u64) -> Option<Option<Bytes>> {
        self.memtables(revision).find_map(|table| table.get(key, revision))
    }

    /// The value that the index held for a key at `revision`, if a later merge has changed it.
    pub(crate) fn undo_value(&self, key: &[u8], revision: u64) -> Option<Option<Bytes>> {
        self.undo.iter().filter(|undo| undo.revision > revision).find_map(|undo| undo.get(key))
    }

    /// The frozen tables that are not merged into the index yet, oldest first.
    pub(crate) fn unmerged(&self) -> impl Iterator<Item = &Arc<FrozenTable>> {
        self.frozen.iter().rev().filter(|frozen| !frozen.is_merged())
    }

    /// How far the writer is ahead of the index while a merge is pending, in bytes, approximately.
    pub(crate) fn ahead_bytes(&self) -> usize {
        let frozen: usize = self.unmerged().map(|frozen| frozen.unmerged_bytes()).sum();
        // With nothing frozen, the merger has nothing to do and the writer need not wait for it.
        if frozen == 0 { 0 } else { frozen + self.active.bytes().saturating_sub(self.active.superseded_bytes()) }
    }

    /// The oldest frozen table that was not written as a run yet.
    pub(crate) fn next_to_flush(&self) -> Option<&Arc<FrozenTable>> {
        self.frozen.iter().rev().find(|frozen| frozen.run.get().is_none())
    }

    /// Memory held only for open views: undo tables, and frozen tables that are merged already.
    pub(crate) fn held_for_views(&self) -> usize {
        let undo = self.undo.iter().map(|undo| undo.bytes());
        undo.chain(self.frozen.iter().filter(|frozen| frozen.is_merged()).map(|frozen| frozen.table.bytes())).sum()
    }
}
