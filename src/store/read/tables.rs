//! Everything that a reader uses: memtables, files and the index. It is replaced as a whole, so a reader always has a consistent
//! set.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    checkpoint::Checkpoint,
    files::{FileSet, StoredFile, format::KeyHash},
    index::{Index, is_indexed},
    memtable::Memtable,
};

/// A memtable that is no longer written, on its way to disk.
pub(crate) struct FrozenTable {
    pub(crate) table: Arc<Memtable>,
    pub(crate) checkpoint: Checkpoint,
}

/// An index that readers may use.
#[derive(Clone)]
pub(crate) struct ReadyIndex {
    pub(crate) index: Arc<Index>,
    /// It has caught up with the files up to this revision.
    pub(crate) revision: u64,
}

/// A consistent set of memtables, files and index, for readers of the files' revision or a later one.
#[derive(Clone)]
pub(crate) struct Tables {
    pub(crate) active: Arc<Memtable>,
    /// Newest first.
    pub(crate) frozen: Vec<Arc<FrozenTable>>,
    pub(crate) files: Arc<FileSet>,
    pub(crate) index: Option<ReadyIndex>,
    /// Whether the store is closed, so that its files must not be read any more.
    pub(crate) is_closed: bool,
}

impl Tables {
    /// Files with an empty memtable and no index.
    pub(crate) fn new(files: Arc<FileSet>) -> Self {
        Self { active: Arc::default(), frozen: Vec::new(), files, index: None, is_closed: false }
    }

    /// The memtables, newest first.
    pub(crate) fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(self.frozen.iter().map(|frozen| &frozen.table))
    }

    /// Reads a key from the index, given that `file` is the newest file that may have it; `None` if the files must be
    /// read instead.
    pub(crate) fn index_value(&self, key: &[u8], hash: KeyHash, file: &StoredFile) -> Option<Bytes> {
        let ready = self.index.as_ref().filter(|ready| file.revision <= ready.revision && is_indexed(key))?;
        file.sorted.cached_value(key, hash, || ready.index.get(key, self.files.revision()))
    }

    /// Size of the frozen memtables, in bytes.
    pub(crate) fn frozen_bytes(&self) -> usize {
        self.frozen.iter().map(|frozen| frozen.table.bytes()).sum()
    }

    /// Size of all memtables, in bytes.
    pub(crate) fn memtable_bytes(&self) -> usize {
        self.active.bytes() + self.frozen_bytes()
    }
}
