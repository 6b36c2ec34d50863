//! Backfill: processes existing records in the background, for online index builds and migrations of collections.
//!
//! Each step scans a limited number of records in key order, and produces one transaction, which updates the records
//! that need it and stores the progress. The transaction is guarded by the definition, the progress record, and each
//! record that it updates. So it does not matter who runs a step or how often, and a new leader continues where the
//! last one stopped.
//!
//! *Why it terminates under concurrent writes*: a write that follows the new definition indexes or migrates its record itself. So
//! a record whose guard made a step fail needs no update when the step is retried. Retries also use smaller batches, so that less
//! work is lost.

use std::marker::PhantomData;

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Entry, Key, Record, ScopeId,
        transaction::{Compare, Operation, Transaction},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

use crate::{
    erasure_state::{Erasure, Progress},
    list::successor,
};

/// Pause before looking for new work, in milliseconds.
const PAUSE_MS: u64 = 1_000;
/// How many progress records are read at once.
const PROGRESS_BATCH: usize = 64;
/// How many records are read at once.
const READ_BATCH: usize = 32;
/// How many records a step scans, and how many of them it may update.
const MAX_RECORDS: usize = 2_048;
const MAX_UPDATES: usize = 256;
/// Size limits of a step, for the records read and the index entries written. The last record may exceed them.
const MAX_RECORD_BYTES: usize = 8 << 20;
const MAX_ENTRY_BYTES: usize = 1 << 20;

/// The progress of an unfinished index or migration.
pub(crate) struct Checkpoint {
    /// The name of its namespace or collection.
    pub(crate) target: String,
    /// How many records were processed.
    pub(crate) processed: u64,
    /// The key of the last processed record; empty if there is none yet.
    pub(crate) last_key: Bytes,
}

/// A record that prevents an index from being built, or a migration from taking effect.
pub(crate) struct Violation {
    /// The key of the progress record.
    pub(crate) progress: Key,
    /// The reason.
    pub(crate) reason: String,
}

/// A namespace or collection whose records need processing, for an index or a migration.
pub(crate) trait BackfillTarget: Sized {
    /// The scope of the progress records.
    const PROGRESS: ScopeId;

    /// Decodes a progress record; `None` if that work is finished, aborted or paused.
    fn checkpoint(view: &View, key: &Key, record: &Record) -> Result<Option<Checkpoint>>;
    /// Reads the namespace or collection `target`, if it still has the index or migration whose progress is stored under `key`.
    fn find(view: &View, key: &Key, target: &str) -> Result<Option<Self>>;
    /// Guards that the definition has not changed since it was read.
    fn guard(&self) -> Compare;
    /// The scope of the records to process.
    fn records(&self) -> ScopeId;
    /// The operation that updates a record, if it needs one, or the violation if the record cannot be indexed or
    /// migrated.
    fn process(
        &self,
        view: &View,
        key: &Key,
        record: &Record,
    ) -> Result<std::result::Result<Option<Operation>, Violation>>;
    /// Aborts the index build or migration because a record violates it.
    fn abort(&self, view: &View, violation: Violation) -> Result<(Vec<Compare>, Vec<Operation>)>;
    /// Stores the progress: the number of processed records and the last key, or no key if all are done.
    fn save_progress(
        &self,
        view: &View,
        progress: &Key,
        processed: u64,
        last_key: Option<Bytes>,
    ) -> Result<(Vec<Compare>, Vec<Operation>)>;
}

/// The operation that sets a record's index entries; `None` if it already has exactly these.
pub(crate) fn reindexed(key: &Key, record: &Record, entries: Vec<Entry>) -> Option<Operation> {
    (record.entries != entries).then(|| Operation::Reindex { key: key.clone(), entries })
}

/// The background job that works through unfinished index builds or migrations, one at a time.
#[derive(Debug)]
pub struct Build<T> {
    /// Set while there is nothing to do, to the revision of the last change to any progress record.
    idle_at: Option<u64>,
    /// Max records that the next step updates.
    max_updates: usize,
    target: PhantomData<fn() -> T>,
}

impl<T> Default for Build<T> {
    fn default() -> Self {
        Self { idle_at: None, max_updates: MAX_UPDATES, target: PhantomData }
    }
}

impl<T: BackfillTarget> Sweep for Build<T> {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let last_change = (context.account)(T::PROGRESS).last_revision;
        if self.idle_at == Some(last_change) {
            return Ok(Step::Rest(PAUSE_MS));
        }
        let view = (context.view)()?;
        let Some(ProgressRecord { key, checkpoint, revision }) = first_unfinished::<T>(&view)? else {
            // If this view does not include the last change yet, check again on the next step.
            self.idle_at = (last_change <= view.revision()).then_some(last_change);
            return Ok(Step::Rest(PAUSE_MS));
        };
        let max_updates = self.max_updates;
        self.max_updates = (max_updates * 2).min(MAX_UPDATES);
        let mut batch = Batch { compares: vec![Compare::written_at(key.clone(), revision)], operations: vec![] };
        batch.fill::<T>(&view, &key, checkpoint, max_updates)?;
        Ok(Step::Propose(batch.compares, Transaction::blind(batch.operations)))
    }

    fn after_failure(&mut self) {
        self.max_updates = (self.max_updates / 4).max(1);
    }
}

/// The progress record of an unfinished index or migration.
struct ProgressRecord {
    key: Key,
    checkpoint: Checkpoint,
    /// The revision of its last write.
    revision: u64,
}

/// The first unfinished index or migration.
fn first_unfinished<T: BackfillTarget>(view: &View) -> Result<Option<ProgressRecord>> {
    let mut start = Vec::new();
    loop {
        let page = view.records(T::PROGRESS, &start, None, PROGRESS_BATCH)?;
        let ended = page.len() < PROGRESS_BATCH;
        for (key, record) in page {
            if let Some(checkpoint) = T::checkpoint(view, &key, &record)? {
                return Ok(Some(ProgressRecord { key, checkpoint, revision: record.mod_revision }));
            }
            start = successor(&key.user_bytes());
        }
        if ended {
            return Ok(None);
        }
    }
}

/// An erasure step that moves one backfill cursor off the key of a deleted record, so that the key is no longer stored.
pub(crate) fn erase_cursors<T: BackfillTarget>(view: &View, _: &Erasure) -> Result<Progress> {
    for (key, record) in view.records(T::PROGRESS, &[], None, usize::MAX)? {
        if let Some(Checkpoint { target: name, processed, last_key }) = T::checkpoint(view, &key, &record)?
            && let Some(target) = T::find(view, &key, &name)?
            && let Some(moved) = moved_cursor(view, target.records(), &last_key)?
        {
            let (mut guards, operations) = target.save_progress(view, &key, processed, Some(moved))?;
            guards.extend([Compare::written_at(key, record.mod_revision), target.guard()]);
            return Ok(Progress::Write(guards, operations));
        }
    }
    Ok(Progress::Done)
}

/// If a cursor's record has been deleted, returns the key of the preceding record, from which the same records remain
/// to be processed. `None` if the cursor need not move.
pub(crate) fn moved_cursor(view: &View, records: ScopeId, last_key: &[u8]) -> Result<Option<Bytes>> {
    let last_processed = view.records_back(records, &[], Some(&successor(last_key)), 1)?;
    let moved = last_processed.first().map(|(key, _)| key.user_bytes()).unwrap_or_default();
    Ok((moved != last_key).then_some(moved))
}

/// The transaction of one step.
struct Batch {
    compares: Vec<Compare>,
    operations: Vec<Operation>,
}

impl Batch {
    /// Processes records from the checkpoint on, until `max` of them need an update or another limit is reached.
    fn fill<T: BackfillTarget>(
        &mut self,
        view: &View,
        progress: &Key,
        checkpoint: Checkpoint,
        max: usize,
    ) -> Result<()> {
        let Checkpoint { target: name, mut processed, mut last_key } = checkpoint;
        // The definition and its progress record are always deleted together.
        let Some(target) = T::find(view, progress, &name)? else {
            return Err(view.fault(Fault::bug(format!("the record {progress} belongs to no index"))));
        };
        self.compares.push(target.guard());
        let mut start = if last_key.is_empty() { vec![] } else { successor(&last_key) };
        let mut records = 0;
        let mut record_bytes = 0;
        let mut entry_bytes = 0;
        let is_full = |operations: usize, records: usize, record_bytes: usize, entry_bytes: usize| {
            operations >= max
                || records >= MAX_RECORDS
                || record_bytes >= MAX_RECORD_BYTES
                || entry_bytes >= MAX_ENTRY_BYTES
        };
        let ended = 'all: loop {
            let page = view.records(target.records(), &start, None, READ_BATCH)?;
            let is_last_batch = page.len() < READ_BATCH;
            for (key, record) in page {
                if is_full(self.operations.len(), records, record_bytes, entry_bytes) {
                    break 'all false;
                }
                last_key = key.user_bytes();
                records += 1;
                processed += 1;
                record_bytes += record.value.len();
                let update = match target.process(view, &key, &record)? {
                    Ok(update) => update,
                    Err(violation) => {
                        let (compares, operations) = target.abort(view, violation)?;
                        self.compares.extend(compares);
                        self.operations = operations;
                        return Ok(());
                    }
                };
                if let Some(operation) = update {
                    entry_bytes += match &operation {
                        Operation::Reindex { entries, .. } => entries.iter().map(|entry| entry.key.len()).sum(),
                        // Migrating a document writes all of it.
                        _ => record.value.len(),
                    };
                    self.compares.push(Compare::written_at(key, record.mod_revision));
                    self.operations.push(operation);
                }
            }
            if is_last_batch {
                break true;
            }
            start = successor(&last_key);
        };
        tracing::debug!(home = name, built = processed, done = ended, "going through records");
        let (compares, operations) = target.save_progress(view, progress, processed, (!ended).then_some(last_key))?;
        self.compares.extend(compares);
        self.operations.extend(operations);
        Ok(())
    }
}
