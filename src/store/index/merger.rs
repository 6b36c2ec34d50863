//! The merger: writes flushed memtables into the index, in small steps beside the readers.
//!
//! It merges one frozen table at a time, oldest first, once its run is on disk: plain writes of a few hundred pairs a step, with
//! pauses while the writer is not far ahead, then one sync, then the manifest says that the index holds the run. If a view older
//! than the table is open, the index's old value of each key is saved in an undo table first. When there is nothing to merge, it
//! drops memory that no view needs any more and removes the pairs of dropped scopes. At shutdown it closes the index.
//!
//! On a full disk the merge waits where it is, and readers go on using the memtable. While readers use the data files instead of
//! an index, the merger [gets one ready](super::background_build).

use std::{
    ops::Bound,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::key};
use meshstore_platform::{Step, Worker};

use super::{
    background_build::Rebuild,
    engine::{Closed, Pair},
    reclaim::DroppedScope,
};
use crate::{
    memtable::flush::DISK_FULL_RETRY,
    pace::{Pace, Progress},
    read::{
        tables::{FrozenTable, Index, Tables},
        undo::Undo,
    },
    shared::{Shared, WorkerExitGuard},
};

/// Bytes of pairs that one step writes, about.
const STEP_BYTES: usize = 1 << 20;
/// How soon to check again whether the last reader has released an index that is to be closed.
const CLOSE_POLL: Duration = Duration::from_millis(1);

/// The worker that writes frozen memtables into the index.
pub(crate) struct Merger {
    shared: Arc<Shared>,
    merging: Option<TableMerge>,
    closing: Option<Arc<Index>>,
    rebuild: Rebuild,
    /// Whether the last attempt found no room.
    disk_full: bool,
    _exit: WorkerExitGuard,
}

struct TableMerge {
    frozen: Arc<FrozenTable>,
    undo: Arc<Undo>,
    tables: Arc<Tables>,
    last_key: Option<Bytes>,
}

impl Merger {
    pub(crate) fn new(shared: Arc<Shared>, rebuild: Rebuild) -> Self {
        let _exit = WorkerExitGuard(shared.clone());
        Self { shared, merging: None, closing: None, rebuild, disk_full: false, _exit }
    }

    fn begin(&mut self) -> Result<Step, Fault> {
        let tables = self.shared.tables.load_full();
        if self.shared.files.index() != tables.index_number {
            // A snapshot is being installed; the install wakes this worker when it is done.
            return Ok(Step::Wait);
        }
        self.rebuild.cancel_if_replaced(&self.shared, tables.index_number);
        if self.rebuild.blocks_merges() {
            return self.rebuild.step(&self.shared).map(|_| Step::Again);
        }
        let Some(frozen) = tables.unmerged().next().filter(|frozen| frozen.run.get().is_some()) else {
            let reads_files = tables.index.standby.get().is_some();
            return if reads_files { self.rebuild.step(&self.shared) } else { self.reclaim(&tables) };
        };
        // From here on no view older than this table can be opened, so only the views that are open now can need the undo table.
        self.shared.views().raise_oldest(frozen.checkpoint.revision);
        frozen.merged_keys.store(0, Ordering::Relaxed);
        let undo = Arc::new(Undo::new(frozen.checkpoint.revision));
        let mut is_current = false;
        self.shared.update(|latest| {
            is_current = latest.index_number == tables.index_number;
            if is_current {
                latest.undo.push(undo.clone());
            }
        });
        if is_current {
            self.merging = Some(TableMerge { frozen: frozen.clone(), undo, tables, last_key: None });
        }
        Ok(Step::Again)
    }

    /// Continues a merge, and commits it after the last pair.
    fn merge(&self, merging: &mut TableMerge) -> Result<Progress, Fault> {
        if self.write_next_pairs(merging)? == Progress::Unfinished {
            return Ok(Progress::Unfinished);
        }
        self.finish(merging).map(|()| Progress::Finished)
    }

    /// Tries again later if there was no room. Errors: any other fault.
    fn wait_for_room(&mut self, fault: Fault) -> Result<Step, Fault> {
        if !fault.is_full() {
            return Err(fault);
        }
        if !std::mem::replace(&mut self.disk_full, true) {
            tracing::warn!(%fault, "the index is not updated until there is room on the disk");
        }
        Ok(Step::WaitFor(DISK_FULL_RETRY))
    }

    fn write_next_pairs(&self, merging: &mut TableMerge) -> Result<Progress, Fault> {
        let start = merging.last_key.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let limit = self.shared.options.merge_pairs.max(1);
        let mut pairs: Vec<Pair> = Vec::with_capacity(limit);
        let mut bytes = 0;
        for (key, value) in merging.frozen.table.scan(start, None, u64::MAX) {
            bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            pairs.push((key, value));
            if pairs.len() >= limit || bytes >= STEP_BYTES {
                break;
            }
        }
        let Some((last_key, _)) = pairs.last() else { return Ok(Progress::Finished) };
        let last_key = last_key.clone();
        let engine = &merging.tables.index.engine;
        if self.shared.views().any_within(0, merging.undo.revision) {
            for (key, _) in &pairs {
                merging.undo.save(key.clone(), engine.get(key)?);
            }
            self.shared.enforce_undo_limit();
        }
        self.shared.files.retry_with_reserve(|| engine.write(&pairs))?;
        merging.last_key = Some(last_key);
        merging.frozen.merged_keys.fetch_add(pairs.len(), Ordering::Relaxed);
        Ok(Progress::Unfinished)
    }

    fn finish(&self, merging: &TableMerge) -> Result<(), Fault> {
        let TableMerge { frozen, undo, tables, .. } = merging;
        self.shared.files.retry_with_reserve(|| tables.index.engine.sync())?;
        let run = frozen.run.get().copied();
        if !self.shared.files.commit(tables.index_number, |set| set.mark_indexed(|number| Some(number) == run))? {
            // A snapshot was installed, which has replaced this index.
            return Ok(());
        }
        self.shared.refresh_files(tables.index_number)?;
        // In this order: the index must be complete before readers may skip the table.
        frozen.merged.store(true, Ordering::Release);
        undo.merging.store(false, Ordering::Release);
        self.shared.merged_revision.fetch_max(frozen.checkpoint.revision, Ordering::AcqRel);
        self.shared.release_unused();
        self.shared.compactor.raise();
        Ok(())
    }

    /// Removes some pairs of a dropped scope, once the index has reached the drop and no older view is open.
    fn reclaim(&self, tables: &Tables) -> Result<Step, Fault> {
        let merged_revision = self.shared.merged_revision.load(Ordering::Acquire);
        let queue = || self.shared.reclaim.lock().unwrap_or_else(PoisonError::into_inner);
        let ready = |dropped_at| dropped_at <= merged_revision && !self.shared.views().any_within(0, dropped_at);
        let Some(DroppedScope { prefix, .. }) = queue().next_ready(ready) else { return Ok(Step::Wait) };
        let end = key::prefix_end(&prefix);
        let page = tables.index.engine.range(&prefix, end.as_deref(), self.shared.options.merge_pairs.max(1))?;
        if page.pairs.is_empty() {
            queue().remove(prefix);
            if queue().is_empty() {
                // The engine removes files that hold only garbage when it is synced.
                tables.index.engine.sync()?;
            }
        } else {
            let removals: Vec<Pair> = page.pairs.into_iter().map(|(key, _)| (key, None)).collect();
            tables.index.engine.write(&removals)?;
        }
        Ok(Step::Again)
    }

    /// Closes the index, and marks it as closed cleanly for the next start.
    fn close(&mut self) -> Result<Step, Fault> {
        // This worker ends last, because any commit by the other two would clear that mark.
        if *self.shared.ended_workers.borrow() < 2 {
            return Ok(Step::WaitFor(CLOSE_POLL));
        }
        let index = match self.closing.take() {
            Some(index) => index,
            None => {
                let index = self.shared.tables.load().index.clone();
                let closed = Arc::new(Index { engine: Box::new(Closed), guard: None, standby: Arc::default() });
                self.shared.update(|tables| tables.index = closed);
                index
            }
        };
        match Arc::try_unwrap(index) {
            Err(index) => {
                // A reader still uses it, but only for the duration of one read.
                self.closing = Some(index);
                Ok(Step::WaitFor(CLOSE_POLL))
            }
            Ok(index) => {
                match index.engine.close().and_then(|()| self.shared.files.commit_clean(true)) {
                    // The next start then sees an unclean shutdown, but no data is lost.
                    Err(fault) if fault.is_full() => tracing::warn!(%fault, "the index is not closed in order"),
                    closed => closed?,
                }
                Ok(Step::Done)
            }
        }
    }
}

impl Worker for Merger {
    fn step(&mut self) -> Result<Step, Fault> {
        let clock = &*self.shared.environment.clock;
        let pace = Pace::begin(clock);
        self.shared.release_unused();
        let Some(mut merging) = self.merging.take() else {
            return if self.shared.is_closing() {
                self.close()
            } else {
                self.begin().or_else(|fault| self.wait_for_room(fault))
            };
        };
        let tables = self.shared.tables.load();
        if tables.index_number != merging.tables.index_number {
            // A snapshot was installed, which has replaced this index.
            return Ok(Step::Again);
        }
        match self.merge(&mut merging) {
            Ok(Progress::Unfinished) => self.merging = Some(merging),
            Ok(Progress::Finished) => self.disk_full = false,
            // The next start merges the rest.
            Err(fault) if fault.is_full() && self.shared.is_closing() => {}
            Err(fault) => {
                self.merging = Some(merging);
                return self.wait_for_room(fault);
            }
        }
        if !self.shared.is_closing() {
            self.rebuild.step_beside_merge(&self.shared)?;
        }
        let is_behind = tables.ahead_bytes() > self.shared.options.flush_bytes;
        Ok(pace.next(clock, self.shared.is_closing() || is_behind || tables.unmerged().nth(1).is_some()))
    }
}
