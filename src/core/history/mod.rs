//! History (MVCC on disk): the changes of a scope, as part of the replicated state.
//!
//! It is an undo log. For each change, apply stores who made it, when, and the record that it replaced (`format`). The
//! present record is not stored again. [`Past`] reads the state at an earlier revision from that, and [`next_commits`]
//! reads the changes since then. A scope that keeps no history costs apply one lookup in memory.
//!
//! Apply only adds changes, and drops the ones that an operation names. The start and the retention limits of a history
//! are stored in an ordinary record ([`History`]). Readers rely on that record alone, so compaction first advances the
//! start in the record, and drops the changes later in small steps.

mod changes;
pub(crate) mod format;
mod past;

use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, Record, ScopeId,
        history::HistoryLimits,
        key, keyspace,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

pub(crate) use self::past::ReplacedSince;
pub use self::{
    changes::{COMMITS_BYTES, Commits, KeptChange, NextCommits, next_commits},
    format::{changes_scope, replacements_scope},
    past::Past,
};
use crate::{View, epoch};

/// The scope with a record for each history.
pub const SCOPE: ScopeId = ScopeId::new(keyspace::HISTORIES, keyspace::NO_SCOPE);

/// Revisions that are at least this far apart may belong to different epochs. A cluster that is restored or recovered
/// begins a new epoch by skipping ahead, past the lost revisions that its clients may have seen.
pub const EPOCH_GAP: u64 = 1 << 31;

/// The start of a history that was turned off, and whose changes are still being dropped.
const STOPPED: Start = Start { revision: u64::MAX, at_ms: u64::MAX };

/// The oldest state that can be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// Its revision. All changes after it are kept.
    pub revision: u64,
    /// A time at which it was the current state, in milliseconds since 1970.
    pub at_ms: u64,
}

/// Frozen (kind `History`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredHistory {
    /// `None` if the history starts at the revision that wrote this record.
    start: Option<Start>,
    limits: HistoryLimits,
}

/// The history of a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct History {
    /// The scope of the records.
    pub scope: ScopeId,
    /// How far back it reaches.
    pub start: Start,
    /// Its retention limits.
    pub limits: HistoryLimits,
}

/// The key of the record of a scope's history.
pub fn record_key(scope: ScopeId) -> Key {
    SCOPE.key(&scope.prefix())
}

/// A guard that fails if a scope's history is started, stopped, given new limits or compacted after `view`.
pub fn guard(view: &View, scope: ScopeId) -> Result<Compare> {
    let written = view.record(&record_key(scope))?.map_or(0, |record| record.mod_revision);
    Ok(Compare::written_at(record_key(scope), written))
}

/// The operations that begin a scope's history with the state after their transaction. If the scope is known to be unchanged
/// between an earlier state and that transaction, the history can `start` there.
pub fn begin(scope: ScopeId, limits: HistoryLimits, start: Option<Start>) -> [Operation; 2] {
    [Operation::KeepChanges { scope, keep: true }, put(scope, &StoredHistory { start, limits })]
}

fn put(scope: ScopeId, stored: &StoredHistory) -> Operation {
    Operation::Put { key: record_key(scope), put: Put::value(codec::encode(Kind::History, stored)) }
}

/// Whether a revision may have been lost in a restore: it belongs to an earlier epoch, and no change of that epoch at
/// or after the revision has survived.
fn may_be_lost(view: &View, revision: u64) -> Result<bool> {
    if epoch::is_skipped(view, revision)? {
        return Ok(true);
    }
    // Imports, and the restores of earlier releases, leave no epoch record, so they are detected by the gap in the
    // revisions.
    if view.revision().saturating_sub(revision) < EPOCH_GAP {
        return Ok(false);
    }
    for history in History::all(view)? {
        if history.first_change_from(view, revision)?.is_some_and(|change| change.revision - revision < EPOCH_GAP) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl History {
    /// The history of a scope, if it keeps one.
    pub fn of(view: &View, scope: ScopeId) -> Result<Option<Self>> {
        let key = record_key(scope);
        let history = view.setting(&key, |record| Self::decode(view, &key, &record))?;
        Ok(history.filter(|history| !history.is_stopped()))
    }

    /// All histories that are kept.
    pub fn all(view: &View) -> Result<Vec<Self>> {
        let records = view.records(SCOPE, &[], None, usize::MAX)?;
        let mut all =
            records.iter().map(|(key, record)| Self::decode(view, key, record)).collect::<Result<Vec<_>>>()?;
        all.retain(|history| !history.is_stopped());
        Ok(all)
    }

    /// Decodes a record of [`SCOPE`].
    pub fn decode(view: &View, key: &Key, record: &Record) -> Result<Self> {
        let broken = |reason: String| view.fault(Fault::bug(format!("the history {key} cannot be read: {reason}")));
        let scope = key::scope_of(&key.user_bytes()).ok_or_else(|| broken("its key names no scope".into()))?;
        let StoredHistory { start, limits } =
            codec::decode(Kind::History, &record.value).map_err(|error| broken(error.to_string()))?;
        let own_write = Start { revision: record.mod_revision, at_ms: record.updated_at_ms };
        Ok(Self { scope, start: start.unwrap_or(own_write), limits })
    }

    /// Whether it was turned off.
    pub fn is_stopped(&self) -> bool {
        self.start == STOPPED
    }

    /// Whether it has the state at a revision, and all changes since.
    pub fn covers(&self, view: &View, revision: u64) -> Result<bool> {
        Ok(revision >= self.start.revision && !may_be_lost(view, revision)?)
    }

    /// This history without the states before a revision.
    pub fn compacted(self, view: &View, revision: u64) -> Result<Self> {
        if revision <= self.start.revision {
            return Ok(self);
        }
        let changed_at_ms = self.last_change_until(view, revision)?.map_or(0, |change| change.at_ms);
        Ok(Self { start: Start { revision, at_ms: changed_at_ms.max(self.start.at_ms) }, ..self })
    }

    /// The operation that stores it.
    pub fn put(&self) -> Operation {
        put(self.scope, &StoredHistory { start: Some(self.start), limits: self.limits })
    }

    /// The operations that turn it off.
    pub fn stop(self) -> [Operation; 2] {
        [Operation::KeepChanges { scope: self.scope, keep: false }, Self { start: STOPPED, ..self }.put()]
    }
}
