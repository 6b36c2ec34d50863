//! The data files of a store at one moment: the parts of the base, and the runs on top of them.

use std::{collections::BTreeMap, sync::Arc};

use meshstore_api::model::Position;

use super::{
    disposable::Disposable,
    format::{FileKind, KeyHash, MAPPED_BYTES, Map, ScopeSize, SortedFile},
};
use crate::checkpoint::Checkpoint;

/// An open file of the store. Once it was dropped from the set, it is removed when its last reader is done.
pub(crate) struct StoredFile {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    pub(crate) kind: FileKind,
    /// The revision and the log position of its checkpoint.
    pub(crate) revision: u64,
    pub(crate) position: Position,
    // Fields are dropped in this order: the file is closed before it is removed.
    pub(crate) sorted: Arc<SortedFile>,
    pub(super) map_guard: Disposable,
    pub(crate) guard: Disposable,
}

impl StoredFile {
    pub(crate) fn map(&self) -> &Map {
        &self.sorted.map
    }

    pub(crate) fn is_among(&self, files: &[Arc<StoredFile>]) -> bool {
        files.iter().any(|file| file.number == self.number)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.map().first_key() <= other.map().last_key() && other.map().first_key() <= self.map().last_key()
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
    /// The base, in key order. The key ranges of its parts do not overlap.
    pub(crate) parts: Vec<Arc<StoredFile>>,
    /// The checkpoint of the last complete compaction of the base. No remaining run records the deletions up to there.
    pub(crate) base_checkpoint: Option<Arc<Checkpoint>>,
    /// Oldest first.
    pub(crate) runs: Vec<Arc<StoredFile>>,
    /// The checkpoint of the newest file.
    pub(crate) checkpoint: Option<Arc<Checkpoint>>,
}

impl FileSet {
    /// Adds the next file of a manifest. The manifest does not say where the base ends, so the base is taken to be the
    /// oldest files, for as long as they do not overlap. A run that is mistaken for a part this way hides no older
    /// pair, so the mistake is harmless.
    pub(crate) fn push_listed(&mut self, file: Arc<StoredFile>, checkpoint: Checkpoint) {
        self.checkpoint = Some(Arc::new(checkpoint));
        if self.runs.is_empty() && !self.parts.iter().any(|part| part.overlaps(&file)) {
            self.insert_part(file);
            self.base_checkpoint.clone_from(&self.checkpoint);
        } else {
            // If this run is no newer than the base, the newest part may come from an unfinished compaction.
            self.base_checkpoint.take_if(|base| base.revision >= file.revision);
            self.runs.push(file);
        }
    }

    /// All files as a manifest lists them: oldest first, so that the last one has the checkpoint of the set.
    pub(super) fn listed(&self) -> Vec<&Arc<StoredFile>> {
        let mut files: Vec<_> = self.parts.iter().collect();
        files.sort_by_key(|part| (part.kind != FileKind::Base, part.revision, part.position));
        files.extend(&self.runs);
        files
    }

    /// Replaces parts with newer ones.
    pub(super) fn replace_parts(&mut self, old: &[Arc<StoredFile>], new: Vec<Arc<StoredFile>>) {
        // An empty part only records a checkpoint, which any new one does as well.
        let is_redundant = |part: &StoredFile| part.map().raw_bytes == 0 && !new.is_empty();
        self.parts.retain(|part| !part.is_among(old) && !is_redundant(part));
        new.into_iter().for_each(|part| self.insert_part(part));
    }

    fn insert_part(&mut self, part: Arc<StoredFile>) {
        let position = self.parts.partition_point(|other| other.map().last_key() < part.map().last_key());
        self.parts.insert(position, part);
    }

    /// All files, newest first, as [`crate::merge::Merge`] expects them.
    pub(crate) fn newest_first(&self) -> impl Iterator<Item = &Arc<StoredFile>> {
        self.runs.iter().rev().chain(&self.parts)
    }

    /// The files that can have a key, newest first.
    pub(crate) fn files_for<'s>(&'s self, key: &[u8]) -> impl Iterator<Item = &'s Arc<StoredFile>> + use<'s> {
        let part = self.parts.get(self.parts.partition_point(|part| part.map().last_key() < key));
        self.runs.iter().rev().chain(part)
    }

    /// The parts that can have keys in `start..end`.
    pub(crate) fn parts_within(&self, start: &[u8], end: Option<&[u8]>) -> &[Arc<StoredFile>] {
        let first = self.parts.partition_point(|part| part.map().last_key() < start);
        let after_last = self.parts.partition_point(|part| end.is_none_or(|end| part.map().first_key() < end));
        self.parts.get(first..after_last).unwrap_or_default()
    }

    /// The revision of [`FileSet::base_checkpoint`].
    pub(crate) fn base_revision(&self) -> u64 {
        self.base_checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.revision)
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
    pub(crate) fn may_contain(&self, key: &[u8]) -> bool {
        let hash = KeyHash::of(key);
        self.files_for(key).any(|file| file.sorted.block_of(key, hash).is_some())
    }

    /// The size of each scope, summed over all files.
    pub(crate) fn scopes(&self) -> impl Iterator<Item = ScopeSize> {
        scopes_of(self.newest_first())
    }

    /// Size of all files.
    pub(crate) fn bytes(&self) -> u64 {
        self.newest_first().map(|file| file.bytes).sum()
    }

    /// Size of all pairs before compression.
    pub(crate) fn raw_bytes(&self) -> u64 {
        self.newest_first().map(|file| file.map().raw_bytes).sum()
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.newest_first().any(|file| file.number == number)
    }
}

/// The size of each scope, summed over these files.
pub(super) fn scopes_of<'f>(files: impl Iterator<Item = &'f Arc<StoredFile>>) -> impl Iterator<Item = ScopeSize> {
    let mut totals = BTreeMap::new();
    for scope in files.flat_map(|file| &file.map().scopes) {
        let empty = || ScopeSize { prefix: scope.prefix.clone(), ..ScopeSize::default() };
        let total = totals.entry(&scope.prefix).or_insert_with(empty);
        total.pairs += scope.pairs;
        total.raw_bytes += scope.raw_bytes;
        total.deletions += scope.deletions;
    }
    totals.into_values()
}
