//! The write set of an interactive transaction, and the pairs that let it read its own writes.
//!
//! A transaction that stays open must be able to read its own writes. They are overlaid on a view as *stored pairs*,
//! below all layers, so every read works on them, through indexes and older versions as well. The pairs are made by the
//! core's own [`Overlay`], on a state that is only read, so they are what the commit will write. A second
//! implementation would have to repeat unique entries, cascades, older versions and the limits of scopes.
//!
//! A proposal writes each key at most once, so only the last write of a key is kept. Records deleted by a cascade are kept as
//! deletions of their own, because the write that caused the cascade may be replaced later. A record shows the version that the
//! commit will give it, however often it was written in between. A put replaces an earlier put in place; for any other second write
//! of a key, all pairs are rebuilt from the remaining writes.
//!
//! Only writes, deletions and new index entries of single keys, and new or changed scopes, can be staged. A deleted range or a dropped
//! scope could not be overlaid as pairs.
//!
//! Uncommitted records have the revision [`UNCOMMITTED`]. It cannot be 0, which means "there is no record" in every condition and
//! guard.

mod base;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Error,
    model::{
        Key, OperationResult, Record, Refusal, ScopeId,
        isolation::UNCOMMITTED,
        keyspace,
        transaction::{Compare, Operation, ScopeSettings},
    },
};
use meshstore_store::codec;

use self::base::{PendingBase, affected_scopes, compared_scopes};
use crate::{
    apply::overlay::{Abort, Overlay},
    constants::{DELETES, REPLACED_BYTES},
    meta::Meta,
    scope::Scope,
    view::Source,
};

/// Looks up scopes; see [`CommittedState::scopes`].
pub type Scopes<'a> = dyn Fn(&[ScopeId]) -> (u32, Vec<Option<Scope>>) + 'a;

/// The committed state under the pending writes.
pub struct CommittedState<'a> {
    /// The stored pairs of one revision.
    pub source: &'a dyn Source,
    /// Returns the highest scope number assigned so far, and each requested scope, or `None` if it does not exist.
    pub scopes: &'a Scopes<'a>,
    /// The wall time, in milliseconds since 1970.
    pub wall_ms: u64,
}

/// The pending writes, and the pairs that they result in.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The last write of each key: a put, a deletion, or new index entries.
    writes: BTreeMap<Key, Operation>,
    /// `PutStamped` operations, whose keys will contain the revision of the commit, in order.
    stamped: Vec<Operation>,
    /// Scopes to be created or changed, in the order of their numbers.
    scopes: BTreeMap<(u32, keyspace::Keyspace), ScopeSettings>,
    /// The stored pairs that result from the writes; `None` removes a key.
    pairs: BTreeMap<Bytes, Option<Bytes>>,
    /// The scopes looked up so far, as changed by these writes.
    meta: Meta,
    loaded_scopes: BTreeSet<ScopeId>,
    /// Encoded bytes of the writes.
    bytes: usize,
    /// Bytes of the pairs, which include older versions.
    pair_bytes: usize,
    /// Bytes and number of the records that the commit will replace or delete, as the core counts them.
    replaced_bytes: usize,
    deleted_records: usize,
}

/// Approximate memory overhead of a pair, excluding its key and value.
const PAIR_OVERHEAD_BYTES: usize = 64;

/// Limits for new writes.
#[derive(Clone, Copy)]
pub struct WriteLimits<'a> {
    /// Max encoded bytes of all pending writes together.
    pub bytes: usize,
    /// Called with the records that a cascade would delete. Returns whether the commit has capacity to guard them, too.
    pub with: &'a dyn Fn(&[Key]) -> bool,
}

/// The result of adding writes.
#[derive(Debug, PartialEq, Eq)]
pub enum StageOutcome {
    /// The writes were added. Holds their results, and the keys of the records that a cascade deletes with them.
    Taken(Vec<OperationResult>, Vec<Key>),
    /// A guard is false.
    Raced,
    /// A compare is false.
    Unmet,
    /// The state does not allow the writes, either now or together with the other writes at the commit.
    Refused(Refusal),
    /// All pending writes together would have this many encoded bytes, which is too many.
    TooLarge(usize),
}

impl Default for Pending {
    fn default() -> Self {
        Self {
            writes: BTreeMap::new(),
            stamped: Vec::new(),
            scopes: BTreeMap::new(),
            pairs: BTreeMap::new(),
            meta: uncommitted(Meta::default()),
            loaded_scopes: BTreeSet::new(),
            bytes: 0,
            pair_bytes: 0,
            replaced_bytes: 0,
            deleted_records: 0,
        }
    }
}

/// Sets the revision so that the next one is [`UNCOMMITTED`].
fn uncommitted(meta: Meta) -> Meta {
    Meta { revision: UNCOMMITTED - 1, ..meta }
}

impl Pending {
    /// Whether there are no pending writes.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.stamped.is_empty() && self.scopes.is_empty()
    }

    /// The number of written records.
    pub fn len(&self) -> usize {
        self.writes.len() + self.stamped.len()
    }

    /// Encoded bytes of the writes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Memory used by the resulting pairs, in bytes.
    pub fn held(&self) -> usize {
        self.pair_bytes
    }

    /// Whether a key is written.
    pub fn writes(&self, key: &Key) -> bool {
        self.writes.contains_key(key)
    }

    /// Whether the last write of a key deletes it.
    pub fn deletes(&self, key: &Key) -> bool {
        matches!(self.writes.get(key), Some(Operation::Delete { .. }))
    }

    /// Whether any record of a scope is written.
    pub fn writes_in(&self, scope: ScopeId) -> bool {
        let is_stamped_in_scope = |operation: &Operation| matches!(operation, Operation::PutStamped { prefix, .. } if prefix.scope() == scope);
        self.writes.range(scope.key(&[])..).next().is_some_and(|(key, _)| key.scope() == scope)
            || self.stamped.iter().any(is_stamped_in_scope)
    }

    /// A scope as changed by these writes, if one of them affects it.
    pub fn scope(&self, scope: ScopeId) -> Option<&Scope> {
        self.meta.scopes.get(&scope)
    }

    pub(crate) fn pairs(&self) -> &BTreeMap<Bytes, Option<Bytes>> {
        &self.pairs
    }

    /// The operations that commit the writes. Scopes come first, then puts, then deletions: a deletion then does not cascade to a
    /// record that a put has detached.
    pub fn operations(&self) -> Vec<Operation> {
        let scopes = self.scopes.iter().map(|((number, keyspace), settings)| Operation::SetScope {
            scope: ScopeId::new(*keyspace, *number),
            settings: *settings,
        });
        let (deletes, puts): (Vec<_>, Vec<_>) =
            self.writes.values().partition(|write| matches!(write, Operation::Delete { .. }));
        let writes = puts.into_iter().chain(&self.stamped).chain(deletes);
        scopes.chain(writes.cloned()).collect()
    }

    /// The record of a key, with these writes. Errors: those of the source.
    pub fn record(&self, committed: &CommittedState<'_>, key: &Key) -> Result<Option<Record>> {
        let base = PendingBase::new(committed.source, &self.pairs);
        base.record(key).map_err(|fault| base.error(fault))
    }

    /// Whether a compare is true in a state without pending writes. Errors: those of the source.
    pub fn holds(committed: &CommittedState<'_>, compare: &Compare) -> Result<bool> {
        let outcome = Self::default().stage(
            committed,
            std::slice::from_ref(compare),
            &[],
            &[],
            WriteLimits { bytes: 0, with: &|_| false },
        )?;
        Ok(outcome != StageOutcome::Raced)
    }

    /// Adds operations, if `guards` and `compares` are true with the pending writes, and everything together can still be
    /// committed within `limits`. Otherwise nothing changes.
    ///
    /// Errors: `Refused` for an operation that cannot be part of an interactive transaction; those of the source.
    pub fn stage(
        &mut self,
        committed: &CommittedState<'_>,
        guards: &[Compare],
        compares: &[Compare],
        operations: &[Operation],
        limits: WriteLimits<'_>,
    ) -> Result<StageOutcome> {
        let can_stage = |operation: &Operation| match operation {
            Operation::Put { .. }
            | Operation::PutUntil { .. }
            | Operation::PutStamped { .. }
            | Operation::Delete { .. }
            | Operation::SetScope { .. } => true,
            // It would replace the earlier write, but has no value.
            Operation::Reindex { key, .. } => !self.writes(key),
            _ => false,
        };
        if !operations.iter().all(can_stage) {
            return Err(Error::Refused("a change of this kind cannot be part of an open transaction".into()));
        }
        let base = PendingBase::new(committed.source, &self.pairs);
        let mut compared = BTreeSet::new();
        for compare in guards.iter().chain(compares) {
            compared.extend(compared_scopes(&base, compare).map_err(|fault| base.error(fault))?);
        }
        let loaded_scopes = self.load_scopes(committed, operations, compared)?;
        let outcome = self.try_stage(committed, guards, compares, operations, limits);
        if !matches!(outcome, Ok(StageOutcome::Taken(..))) {
            // Nothing was added, so these scopes must be looked up again next time.
            for scope in loaded_scopes {
                self.loaded_scopes.remove(&scope);
                self.meta.scopes.remove(&scope);
            }
        }
        outcome
    }

    fn try_stage(
        &mut self,
        committed: &CommittedState<'_>,
        guards: &[Compare],
        compares: &[Compare],
        operations: &[Operation],
        limits: WriteLimits<'_>,
    ) -> Result<StageOutcome> {
        let base = PendingBase::new(committed.source, &self.pairs);
        let mut overlay = Overlay::new(&self.meta, &base, committed.wall_ms);
        overlay.stamped_keys = u32::try_from(self.stamped.len()).unwrap_or(u32::MAX);
        if !overlay.all_hold(guards).map_err(|fault| base.error(fault))? {
            return Ok(StageOutcome::Raced);
        }
        if !overlay.all_hold(compares).map_err(|fault| base.error(fault))? {
            return Ok(StageOutcome::Unmet);
        }
        let results = match run(&mut overlay, operations) {
            Ok(results) => results,
            Err(Abort::Refused(refusal)) => return Ok(StageOutcome::Refused(refusal)),
            Err(Abort::Fault(fault)) => return Err(base.error(fault)),
        };
        let removed: Vec<Key> = overlay
            .changed_records
            .iter()
            .filter(|(_, change)| change.new.is_none())
            .map(|(key, _)| key.clone())
            .collect();
        let replaced_bytes = self.replaced_bytes + overlay.replaced_bytes;
        let deleted_records = self.deleted_records + overlay.deleted_records;
        let effect = overlay.into_effect();
        let explicit = explicit_deletes(operations);
        let cascaded: Vec<Key> =
            removed.iter().filter(|key| !explicit.contains(key) && !self.writes(key)).cloned().collect();
        if let Some(first) = cascaded.first().filter(|_| !(limits.with)(&cascaded)) {
            return Ok(StageOutcome::Refused(Refusal::TooManyReferrers(first.clone())));
        }
        if removed.iter().any(|key| self.writes(key)) || operations.iter().any(|write| self.needs_rebuild(write)) {
            let mut next = self.without_pairs();
            next.record_writes(operations, removed);
            if next.bytes > limits.bytes {
                return Ok(StageOutcome::TooLarge(next.bytes));
            }
            return Ok(match next.materialize(committed)? {
                Some(refusal) => StageOutcome::Refused(refusal),
                None => {
                    *self = next;
                    StageOutcome::Taken(results, cascaded)
                }
            });
        }
        let replaced_puts = operations.iter().filter_map(|operation| self.writes.get(put_key(operation)?));
        let bytes =
            self.bytes + added_bytes(operations, &removed) - replaced_puts.map(codec::payload_len).sum::<usize>();
        if bytes > limits.bytes {
            return Ok(StageOutcome::TooLarge(bytes));
        }
        if replaced_bytes > REPLACED_BYTES {
            return Ok(StageOutcome::Refused(Refusal::TooManyBytes));
        }
        if let Some(first) = removed.first().filter(|_| deleted_records > DELETES) {
            return Ok(StageOutcome::Refused(Refusal::TooManyReferrers(first.clone())));
        }
        let withdrawn = self.withdrawn_pairs(committed, &effect.pairs)?;
        effect.apply_to(&mut self.meta);
        self.meta.revision = UNCOMMITTED - 1;
        self.replaced_bytes = replaced_bytes;
        self.deleted_records = deleted_records;
        self.insert_pairs(effect.pairs);
        for key in withdrawn {
            self.pairs.remove(&key);
            self.pair_bytes -= pair_bytes(&key, None);
        }
        self.record_writes(operations, removed);
        Ok(StageOutcome::Taken(results, cascaded))
    }

    /// Rebases these writes on another committed state. Returns the refusal if that state does not allow them. Errors: those of
    /// the source.
    pub fn laid_over(&self, committed: &CommittedState<'_>) -> Result<std::result::Result<Self, Refusal>> {
        let mut rebased = self.without_pairs();
        Ok(rebased.materialize(committed)?.map_or(Ok(rebased), Err))
    }

    /// A copy of the writes without the resulting pairs.
    fn without_pairs(&self) -> Self {
        Self {
            writes: self.writes.clone(),
            stamped: self.stamped.clone(),
            scopes: self.scopes.clone(),
            loaded_scopes: self.loaded_scopes.clone(),
            bytes: self.bytes,
            ..Self::default()
        }
    }

    /// Computes the resulting pairs on top of a state. Returns the refusal if the state does not allow the writes.
    fn materialize(&mut self, committed: &CommittedState<'_>) -> Result<Option<Refusal>> {
        let loaded_scopes = std::mem::take(&mut self.loaded_scopes);
        let operations = self.operations();
        self.load_scopes(committed, &operations, loaded_scopes)?;
        let empty = BTreeMap::new();
        let base = PendingBase::new(committed.source, &empty);
        let mut overlay = Overlay::new(&self.meta, &base, committed.wall_ms);
        match run(&mut overlay, &operations) {
            Ok(_) => {}
            Err(Abort::Refused(refusal)) => return Ok(Some(refusal)),
            Err(Abort::Fault(fault)) => return Err(base.error(fault)),
        }
        self.replaced_bytes = overlay.replaced_bytes;
        self.deleted_records = overlay.deleted_records;
        let effect = overlay.into_effect();
        effect.apply_to(&mut self.meta);
        self.meta.revision = UNCOMMITTED - 1;
        self.insert_pairs(effect.pairs);
        Ok(None)
    }

    fn insert_pairs(&mut self, pairs: impl IntoIterator<Item = (Bytes, Option<Bytes>)>) {
        for (key, value) in pairs {
            self.pair_bytes += pair_bytes(&key, value.as_ref());
            if let Some(before) = self.pairs.insert(key.clone(), value) {
                self.pair_bytes -= pair_bytes(&key, before.as_ref());
            }
        }
    }

    /// The keys that `changes` remove, and that only earlier writes had added. They must leave no tombstones, since a read that finds
    /// one is not validated. Errors: those of the source.
    fn withdrawn_pairs(
        &self,
        committed: &CommittedState<'_>,
        changes: &[(Bytes, Option<Bytes>)],
    ) -> Result<Vec<Bytes>> {
        let mut withdrawn = Vec::new();
        for (key, value) in changes {
            if value.is_none() && self.pairs.contains_key(key) && committed.source.get(key)?.is_none() {
                withdrawn.push(key.clone());
            }
        }
        Ok(withdrawn)
    }

    /// Whether an operation writes a key again, other than a put after a put, or changes a scope in which records may already be written.
    fn needs_rebuild(&self, operation: &Operation) -> bool {
        match operation {
            Operation::Put { key, .. } | Operation::PutUntil { key, .. } => {
                self.writes.get(key).is_some_and(|earlier| put_key(earlier).is_none())
            }
            Operation::Delete { key } => self.writes(key),
            Operation::SetScope { scope, .. } => {
                self.scopes.contains_key(&(scope.scope, scope.keyspace)) || self.writes_in(*scope)
            }
            _ => false,
        }
    }

    fn record_writes(&mut self, operations: &[Operation], removed: Vec<Key>) {
        for operation in operations {
            match operation {
                Operation::Put { key, .. }
                | Operation::PutUntil { key, .. }
                | Operation::Reindex { key, .. }
                | Operation::Delete { key } => self.write(key.clone(), operation.clone()),
                Operation::PutStamped { .. } => {
                    self.bytes += codec::payload_len(operation);
                    self.stamped.push(operation.clone());
                }
                Operation::SetScope { scope, settings } => {
                    let before = self.scopes.insert((scope.scope, scope.keyspace), *settings);
                    self.bytes += before.map_or_else(|| codec::payload_len(operation), |_| 0);
                }
                _ => {}
            }
        }
        for key in removed {
            self.write(key.clone(), Operation::Delete { key });
        }
    }

    fn write(&mut self, key: Key, operation: Operation) {
        self.bytes += codec::payload_len(&operation);
        if let Some(before) = self.writes.insert(key, operation) {
            self.bytes -= codec::payload_len(&before);
        }
    }

    /// Looks up the scopes that the operations affect, and those in `ids`, unless they are already loaded. Returns the
    /// newly loaded ones.
    fn load_scopes(
        &mut self,
        committed: &CommittedState<'_>,
        operations: &[Operation],
        mut ids: BTreeSet<ScopeId>,
    ) -> Result<Vec<ScopeId>> {
        let base = PendingBase::new(committed.source, &self.pairs);
        ids.extend(affected_scopes(&base, operations).map_err(|fault| base.error(fault))?);
        ids.retain(|scope| !self.loaded_scopes.contains(scope));
        let ids: Vec<ScopeId> = ids.into_iter().collect();
        let look_up = committed.scopes;
        let (last_scope, found) = look_up(&ids);
        self.meta.last_scope = self.meta.last_scope.max(last_scope);
        for (scope, found) in ids.iter().copied().zip(found) {
            self.loaded_scopes.insert(scope);
            // The committed view may be older than the scopes: it may still show an index that was dropped since. Reads of that
            // index must see these writes, though the commit will write nothing to it.
            let dropped = matches!(scope.keyspace, keyspace::ENTRIES | keyspace::UNIQUE) && scope.scope <= last_scope;
            let found = found.or_else(|| dropped.then(Scope::default));
            self.meta.scopes.extend(found.map(|found| (scope, found)));
        }
        Ok(ids)
    }
}

fn pair_bytes(key: &Bytes, value: Option<&Bytes>) -> usize {
    key.len() + value.map_or(0, Bytes::len) + PAIR_OVERHEAD_BYTES
}

fn put_key(operation: &Operation) -> Option<&Key> {
    match operation {
        Operation::Put { key, .. } | Operation::PutUntil { key, .. } => Some(key),
        _ => None,
    }
}

/// The records that the operations delete explicitly.
fn explicit_deletes(operations: &[Operation]) -> BTreeSet<&Key> {
    let keys = operations.iter().filter_map(|operation| match operation {
        Operation::Delete { key } => Some(key),
        _ => None,
    });
    keys.collect()
}

/// Encoded bytes of operations, and of the deletions that a cascade adds.
fn added_bytes(operations: &[Operation], removed: &[Key]) -> usize {
    let deleted = explicit_deletes(operations);
    let cascaded = removed.iter().filter(|key| !deleted.contains(key));
    let cascaded = cascaded.map(|key| codec::payload_len(&Operation::Delete { key: key.clone() }));
    operations.iter().map(codec::payload_len).sum::<usize>() + cascaded.sum::<usize>()
}

fn run(overlay: &mut Overlay<'_, PendingBase<'_>>, operations: &[Operation]) -> Result<Vec<OperationResult>, Abort> {
    let results = operations.iter().map(|operation| overlay.execute(operation, 0)).collect::<Result<_, _>>()?;
    overlay.check_constraints()?;
    Ok(results)
}
