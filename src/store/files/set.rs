//! The data files of a store at one moment: one base, and the runs on top of it.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    disposable::Disposable,
    format::{KeyHash, MAPPED_BYTES, Map, ScopeSize, SortedFile},
};
use crate::checkpoint::Checkpoint;

/// An open file of the store. Once it was dropped from the set, it is removed when its last reader is done.
pub(crate) struct StoredFile {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    /// The revision of its checkpoint.
    pub(crate) revision: u64,
    // Fields are dropped in this order: the file is closed before it is removed.
    pub(crate) sorted: Arc<SortedFile>,
    pub(super) map_guard: Disposable,
    pub(crate) guard: Disposable,
}

impl StoredFile {
    pub(crate) fn map(&self) -> &Map {
        &self.sorted.map
    }

    /// Whether it is large enough to have a saved [`Map`].
    pub(crate) fn is_mapped(&self) -> bool {
        self.bytes >= MAPPED_BYTES
    }
}

impl Drop for StoredFile {
    fn drop(&mut self) {
        if self.guard.is_disposed() && self.is_mapped() {
            self.map_guard.dispose();
        }
    }
}

/// The files as of one commit.
#[derive(Clone, Default)]
pub(crate) struct FileSet {
    /// How many snapshots have replaced all files since the start. Work that began in another generation is thrown away.
    pub(crate) generation: u64,
    pub(crate) base: Option<Arc<StoredFile>>,
    /// Oldest first.
    pub(crate) runs: Vec<Arc<StoredFile>>,
    /// The checkpoint of the newest file.
    pub(crate) checkpoint: Option<Arc<Checkpoint>>,
}

impl FileSet {
    /// All files, newest first, as [`crate::merge::Merge`] expects them.
    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Arc<StoredFile>> {
        self.runs.iter().rev().chain(&self.base)
    }

    /// The revision whose state the files hold.
    pub(crate) fn revision(&self) -> u64 {
        self.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.revision)
    }

    /// Whether the files hold all that was written up to a checkpoint.
    pub(crate) fn has_reached(&self, checkpoint: &Checkpoint) -> bool {
        let newest = self.checkpoint.as_ref();
        newest.is_some_and(|newest| newest.position >= checkpoint.position && newest.revision >= checkpoint.revision)
    }

    /// False if no file has a value or a tombstone of the key. Reads nothing.
    pub(crate) fn may_have(&self, key: &[u8]) -> bool {
        let hash = KeyHash::of(key);
        self.newest_first().any(|file| file.sorted.block_of(key, hash).is_some())
    }

    /// What each scope has in all files together.
    pub(crate) fn scopes(&self) -> impl Iterator<Item = ScopeSize> {
        let mut totals = BTreeMap::new();
        for scope in self.newest_first().flat_map(|file| &file.map().scopes) {
            let empty = || ScopeSize { prefix: scope.prefix.clone(), ..ScopeSize::default() };
            let total = totals.entry(&scope.prefix).or_insert_with(empty);
            total.pairs += scope.pairs;
            total.raw_bytes += scope.raw_bytes;
            total.deletions += scope.deletions;
        }
        totals.into_values()
    }

    /// Size of all pairs before compression.
    pub(crate) fn raw_bytes(&self) -> u64 {
        self.newest_first().map(|file| file.map().raw_bytes).sum()
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.newest_first().any(|file| file.number == number)
    }
}
