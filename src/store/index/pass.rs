//! A pass over data files that brings the index to their revision, a few hundred pairs at a time and in the order of the keys.
//!
//! * If the index has caught up with the base, the runs that it lacks are *merged* into it, all at once: a key that is
//!   overwritten or deleted in a later one of them is written once or not at all.
//! * Otherwise it is *compared* with all files, side by side, and each difference is written. That builds an empty index. It also
//!   verifies one that was found at startup: no checksum would reveal a key that it has lost.
//!
//! A pass can *follow* the files when they change, so that it does not keep replaced ones on the disk. Later keys are then ahead of
//! the revision that the pass began with, which is harmless: the next pass writes whatever has changed since that revision.
//!
//! An encrypted index cannot list its keys, so it is compared only while it is empty. If it would need another
//! comparison, the merger replaces it.

use std::{
    collections::BTreeMap,
    iter::Peekable,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::key::successor};

use super::{
    INDEXED_KEYSPACES, Index,
    engine::{Page, Pair},
};
use crate::{
    files::{FileSet, Source, StoredFile, format::Caching},
    integrity::{Audit, Auditor},
    merge::Merge,
    pace::{Progress, STEP_BYTES, pair_bytes},
};

/// Whether merging runs brings an index from this revision to that of the files.
pub(super) fn can_merge(indexed_revision: u64, files: &FileSet) -> bool {
    // A base has no tombstones, so a newer one does not show what was deleted.
    files.base_revision() <= indexed_revision
}

/// A pass that is in progress.
pub(super) struct Pass {
    pairs: Peekable<Merge<Source>>,
    pub(super) files: Arc<FileSet>,
    /// The revision that the index has reached when the pass ends.
    pub(super) revision: u64,
    /// Identifies dropped scopes; `None` if there are no files.
    integrity_check: Option<Box<dyn Audit>>,
    /// The revision after which runs are merged; `None` for a comparison.
    merged_up_to: Option<u64>,
    /// The key at which it continues.
    next_key: Bytes,
    /// Pairs that were read from the index.
    pub(super) scanned: u64,
    /// Pairs that were written into the index or removed from it.
    pub(super) written: u64,
}

impl Pass {
    /// Begins a pass for an index that has the content of `indexed_revision`, if that is known.
    pub(super) fn begin(
        index: &Index,
        indexed_revision: Option<u64>,
        files: Arc<FileSet>,
        auditor: &dyn Auditor,
    ) -> Result<Self, Fault> {
        Self::begin_at(Bytes::new(), index, indexed_revision, files, auditor)
    }

    fn begin_at(
        next_key: Bytes,
        index: &Index,
        indexed_revision: Option<u64>,
        files: Arc<FileSet>,
        auditor: &dyn Auditor,
    ) -> Result<Self, Fault> {
        let merged_up_to = indexed_revision.filter(|indexed| can_merge(*indexed, &files));
        let start = next_key.clone().max(Bytes::from(vec![*INDEXED_KEYSPACES.start()]));
        let end = Bytes::from(vec![INDEXED_KEYSPACES.end() + 1]);
        // A merge need not read the base: whatever a part holds beyond the indexed revision is still in the runs, too.
        let parts = if merged_up_to.is_some() { Vec::new() } else { files.parts_within(&start, Some(&end)).to_vec() };
        let pairs_of = move |file: Arc<StoredFile>| file.sorted.range_of(&start, Some(&end), false, Caching::Bypass);
        let unmerged = files.runs.iter().rev().filter(|run| merged_up_to.is_none_or(|merged| run.revision > merged));
        let mut sources: Vec<Source> = unmerged.map(|run| Box::new(pairs_of(Arc::clone(run))) as Source).collect();
        sources.push(Box::new(parts.into_iter().flat_map(pairs_of)));
        let integrity_check =
            files.checkpoint.as_ref().map(|checkpoint| auditor.begin(&checkpoint.meta)).transpose()?;
        let revision = files.revision();
        index.horizon.store(revision, Ordering::SeqCst);
        let pairs = Merge::new(sources).peekable();
        Ok(Self { pairs, files, revision, integrity_check, merged_up_to, next_key, scanned: 0, written: 0 })
    }

    /// Continues with newer files, unless the index is encrypted and the merge would become a comparison.
    pub(super) fn follow(self, index: &Index, files: Arc<FileSet>, auditor: &dyn Auditor) -> Result<Self, Fault> {
        let can_follow = index.is_ordered || self.merged_up_to.is_none_or(|merged| can_merge(merged, &files));
        if !can_follow || Arc::ptr_eq(&self.files, &files) {
            return Ok(self);
        }
        let Self { revision, merged_up_to, next_key, scanned, written, .. } = self;
        Ok(Self { revision, scanned, written, ..Self::begin_at(next_key, index, merged_up_to, files, auditor)? })
    }

    /// Handles up to `limit` pairs. If the index breaks, the pass is unfinished. Errors: damage in a data file.
    pub(super) fn step(&mut self, index: &Index, limit: usize) -> Result<Progress, Fault> {
        if self.merged_up_to.is_some() {
            let changes = self.next_pairs(None, limit)?;
            self.write(index, &changes);
            let Some((last_key, _)) = changes.last() else { return Ok(Progress::Finished) };
            self.next_key = successor(last_key).into();
            return Ok(Progress::Unfinished);
        }
        let page = match index.is_ordered {
            true => index.call(|engine| engine.range(&self.next_key, None, limit)),
            false => Some(Page { pairs: Vec::new(), complete: true }),
        };
        let Some(page) = page else { return Ok(Progress::Unfinished) };
        let page_end = page.pairs.last().filter(|_| !page.complete).map(|(last, _)| last.clone());
        let expected = self.next_pairs(page_end.as_ref(), limit)?;
        // Both sides are complete up to here; `None` if both have ended.
        let last_key = match self.has_pair_up_to(page_end.as_ref()) {
            true => expected.last().map(|(last, _)| last.clone()),
            false => page_end,
        };
        let is_compared = |(key, _): &(Bytes, Bytes)| last_key.as_ref().is_none_or(|last| key <= last);
        let mut found: BTreeMap<Bytes, Bytes> = page.pairs.into_iter().filter(is_compared).collect();
        self.scanned += found.len() as u64;
        let mut changes: Vec<Pair> = expected.into_iter().filter(|(key, value)| found.remove(key) != *value).collect();
        changes.extend(found.into_keys().map(|surplus| (surplus, None)));
        self.write(index, &changes);
        let Some(last_key) = last_key else { return Ok(Progress::Finished) };
        self.next_key = successor(&last_key).into();
        Ok(Progress::Unfinished)
    }

    /// Whether the files have another pair, or a fault, up to this key (`None`: at all).
    fn has_pair_up_to(&mut self, last_key: Option<&Bytes>) -> bool {
        match self.pairs.peek() {
            Some(Ok((key, _))) => last_key.is_none_or(|last| key <= last),
            next => next.is_some(),
        }
    }

    /// The next pairs of the files up to a key, as many as fit into a step. Pairs of dropped scopes count as deleted.
    fn next_pairs(&mut self, last_key: Option<&Bytes>, limit: usize) -> Result<Vec<Pair>, Fault> {
        let mut pairs = Vec::new();
        let mut bytes = 0;
        while pairs.len() < limit
            && bytes < STEP_BYTES
            && self.has_pair_up_to(last_key)
            && let Some(pair) = self.pairs.next().transpose()?
        {
            bytes += pair_bytes(&pair);
            let (key, value) = pair;
            let is_live = self.integrity_check.as_ref().is_some_and(|check| check.is_live(&key));
            pairs.push((key, value.filter(|_| is_live)));
        }
        Ok(pairs)
    }

    fn write(&mut self, index: &Index, changes: &[Pair]) {
        if !changes.is_empty() {
            index.call(|engine| engine.write(changes));
            self.written += changes.len() as u64;
        }
    }
}
