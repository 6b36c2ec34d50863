//! The writes of an open transaction, and what a view would show with them.
//!
//! A transaction that stays open must be able to read its own writes. They are laid over a view as *stored pairs*, below all
//! layers, so every read works on them, through indexes and older versions as well. The pairs are made by the core's own
//! [`Overlay`], on a state that is only read, so they are what the commit will write. A second implementation would have to
//! repeat unique entries, cascades, older versions and the limits of scopes.
//!
//! A proposal writes each key at most once, so only the last write of a key is kept. Records deleted by a cascade are kept as
//! deletions of their own, because the write that caused the cascade may be replaced later. When a key is written again, all
//! pairs are made anew from the remaining writes. So a record shows the version that the commit will give it, however often it
//! was written in between.
//!
//! Only writes and deletions of single keys, and new or changed scopes, can wait for a commit. A deleted range or a dropped scope
//! could not be laid over as pairs.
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

use self::base::{Over, concerned};
use crate::{
    apply::overlay::{Overlay, Stop},
    constants::{DELETES, REPLACED_BYTES},
    meta::Meta,
    scope::Scope,
    view::Source,
};

/// Looks up scopes; see [`Ground::scopes`].
pub type Scopes<'a> = dyn Fn(&[ScopeId]) -> (u32, Vec<Option<Scope>>) + 'a;

/// The committed state under the pending writes.
pub struct Ground<'a> {
    /// The stored pairs of one revision.
    pub source: &'a dyn Source,
    /// Returns the highest scope number assigned so far, and the requested scopes, as far as they exist.
    pub scopes: &'a Scopes<'a>,
    /// The time of day, in milliseconds since 1970.
    pub wall_ms: u64,
}

/// The pending writes, and the pairs that they result in.
#[derive(Clone, Debug)]
pub struct Pending {
    /// The last write of each key: a `Put` or a `Delete`.
    writes: BTreeMap<Key, Operation>,
    /// `PutStamped` operations, whose keys will contain the revision of the commit, in order.
    stamped: Vec<Operation>,
    /// Scopes to be created or changed, in the order of their numbers.
    scopes: BTreeMap<(u32, keyspace::Keyspace), ScopeSettings>,
    /// The stored pairs that result from the writes; `None` removes a key.
    pairs: BTreeMap<Bytes, Option<Bytes>>,
    /// The scopes looked up so far, as changed by these writes.
    meta: Meta,
    asked: BTreeSet<ScopeId>,
    /// Encoded bytes of the writes.
    bytes: usize,
    /// Bytes of the pairs, which include older versions.
    held: usize,
    /// Bytes and number of the records that the commit will replace or delete, as the core counts them.
    replaced: usize,
    deleted: usize,
}

/// Approximate memory for a pair beyond its bytes.
const PAIR_BYTES: usize = 64;

/// Limits for new writes.
#[derive(Clone, Copy)]
pub struct Allowed<'a> {
    /// Most encoded bytes of all pending writes together.
    pub bytes: usize,
    /// Whether the commit can still be guarded on these records, too, which a cascade deletes.
    pub with: &'a dyn Fn(&[Key]) -> bool,
}

/// The result of adding writes.
#[derive(Debug, PartialEq, Eq)]
pub enum Taken {
    /// They are pending now. With their results, and the records that a cascade deletes with them.
    Taken(Vec<OperationResult>, Vec<Key>),
    /// A guard is false.
    Raced,
    /// A compare is false.
    Unmet,
    /// The state does not allow them, either now or together with the other writes at the commit.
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
            asked: BTreeSet::new(),
            bytes: 0,
            held: 0,
            replaced: 0,
            deleted: 0,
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
        self.held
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
        let stamps = |operation: &Operation| matches!(operation, Operation::PutStamped { prefix, .. } if prefix.scope() == scope);
        self.writes.range(scope.key(&[])..).next().is_some_and(|(key, _)| key.scope() == scope)
            || self.stamped.iter().any(stamps)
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
    pub fn record(&self, ground: &Ground<'_>, key: &Key) -> Result<Option<Record>> {
        let over = Over::of(ground.source, &self.pairs);
        over.record(key).map_err(|fault| over.error(fault))
    }

    /// Whether a compare is true in a state without pending writes. Errors: those of the source.
    pub fn holds(ground: &Ground<'_>, compare: &Compare) -> Result<bool> {
        let held = Self::default().take(
            ground,
            (std::slice::from_ref(compare), &[]),
            &[],
            Allowed { bytes: 0, with: &|_| false },
        )?;
        Ok(held != Taken::Raced)
    }

    /// Adds operations, if `guards` and `compares` are true with the pending writes, and everything together can still be
    /// committed within `allowed`. Otherwise nothing changes.
    ///
    /// Errors: `Refused` for an operation that cannot be part of an open transaction; those of the source.
    pub fn take(
        &mut self,
        ground: &Ground<'_>,
        (guards, compares): (&[Compare], &[Compare]),
        operations: &[Operation],
        allowed: Allowed<'_>,
    ) -> Result<Taken> {
        let can_wait = |operation: &Operation| {
            matches!(
                operation,
                Operation::Put { .. }
                    | Operation::PutStamped { .. }
                    | Operation::Delete { .. }
                    | Operation::SetScope { .. }
            )
        };
        if !operations.iter().all(can_wait) {
            return Err(Error::Refused("a change of this kind cannot be part of an open transaction".into()));
        }
        let compared = guards.iter().chain(compares).map(Compare::scope).collect();
        let asked = self.ask(ground, operations, compared)?;
        let taken = self.take_asked(ground, (guards, compares), operations, allowed);
        if !matches!(taken, Ok(Taken::Taken(..))) {
            // Nothing was added, so these scopes must be looked up again next time.
            for scope in asked {
                self.asked.remove(&scope);
                self.meta.scopes.remove(&scope);
            }
        }
        taken
    }

    fn take_asked(
        &mut self,
        ground: &Ground<'_>,
        (guards, compares): (&[Compare], &[Compare]),
        operations: &[Operation],
        allowed: Allowed<'_>,
    ) -> Result<Taken> {
        let over = Over::of(ground.source, &self.pairs);
        let mut overlay = Overlay::new(&self.meta, &over, ground.wall_ms);
        overlay.stamped = u32::try_from(self.stamped.len()).unwrap_or(u32::MAX);
        if !overlay.all_hold(guards).map_err(|fault| over.error(fault))? {
            return Ok(Taken::Raced);
        }
        if !overlay.all_hold(compares).map_err(|fault| over.error(fault))? {
            return Ok(Taken::Unmet);
        }
        let results = match run(&mut overlay, operations) {
            Ok(results) => results,
            Err(Stop::Refused(refusal)) => return Ok(Taken::Refused(refusal)),
            Err(Stop::Fault(fault)) => return Err(over.error(fault)),
        };
        let gone: Vec<Key> =
            overlay.touched.iter().filter(|(_, touched)| touched.new.is_none()).map(|(key, _)| key.clone()).collect();
        let replaced = self.replaced + overlay.replaced_bytes;
        let deletions = self.deleted + overlay.deleted;
        let effect = overlay.into_effect();
        let named = deleted(operations);
        let with: Vec<Key> = gone.iter().filter(|key| !named.contains(key) && !self.writes(key)).cloned().collect();
        if let Some(first) = with.first().filter(|_| !(allowed.with)(&with)) {
            return Ok(Taken::Refused(Refusal::TooManyReferrers(first.clone())));
        }
        let again = gone.iter().any(|key| self.writes(key)) || operations.iter().any(|write| self.wrote(write));
        if again {
            let mut next = self.unlaid();
            next.note(operations, gone);
            if next.bytes > allowed.bytes {
                return Ok(Taken::TooLarge(next.bytes));
            }
            return Ok(match next.lay(ground)? {
                Some(refusal) => Taken::Refused(refusal),
                None => {
                    *self = next;
                    Taken::Taken(results, with)
                }
            });
        }
        let bytes = self.bytes + added(operations, &gone);
        if bytes > allowed.bytes {
            return Ok(Taken::TooLarge(bytes));
        }
        if replaced > REPLACED_BYTES {
            return Ok(Taken::Refused(Refusal::TooManyBytes));
        }
        if let Some(first) = gone.first().filter(|_| deletions > DELETES) {
            return Ok(Taken::Refused(Refusal::TooManyReferrers(first.clone())));
        }
        effect.apply_to(&mut self.meta);
        self.meta.revision = UNCOMMITTED - 1;
        (self.replaced, self.deleted) = (replaced, deletions);
        self.hold(effect.pairs);
        self.note(operations, gone);
        Ok(Taken::Taken(results, with))
    }

    /// The same writes on top of another state, or the refusal if that does not allow them. Errors: those of the source.
    pub fn laid_over(&self, ground: &Ground<'_>) -> Result<std::result::Result<Self, Refusal>> {
        let mut laid = self.unlaid();
        Ok(laid.lay(ground)?.map_or(Ok(laid), Err))
    }

    /// A copy of the writes without the resulting pairs.
    fn unlaid(&self) -> Self {
        Self {
            writes: self.writes.clone(),
            stamped: self.stamped.clone(),
            scopes: self.scopes.clone(),
            asked: self.asked.clone(),
            bytes: self.bytes,
            ..Self::default()
        }
    }

    /// Computes the resulting pairs on top of a state. Returns the refusal if the state does not allow the writes.
    fn lay(&mut self, ground: &Ground<'_>) -> Result<Option<Refusal>> {
        let asked = std::mem::take(&mut self.asked);
        let operations = self.operations();
        self.ask(ground, &operations, asked)?;
        let nothing = BTreeMap::new();
        let over = Over::of(ground.source, &nothing);
        let mut overlay = Overlay::new(&self.meta, &over, ground.wall_ms);
        match run(&mut overlay, &operations) {
            Ok(_) => {}
            Err(Stop::Refused(refusal)) => return Ok(Some(refusal)),
            Err(Stop::Fault(fault)) => return Err(over.error(fault)),
        }
        (self.replaced, self.deleted) = (overlay.replaced_bytes, overlay.deleted);
        let effect = overlay.into_effect();
        effect.apply_to(&mut self.meta);
        self.meta.revision = UNCOMMITTED - 1;
        self.hold(effect.pairs);
        Ok(None)
    }

    fn hold(&mut self, pairs: impl IntoIterator<Item = (Bytes, Option<Bytes>)>) {
        let size = |key: &Bytes, value: &Option<Bytes>| key.len() + value.as_ref().map_or(0, Bytes::len) + PAIR_BYTES;
        for (key, value) in pairs {
            self.held += size(&key, &value);
            if let Some(before) = self.pairs.insert(key.clone(), value) {
                self.held -= size(&key, &before);
            }
        }
    }

    /// Whether an operation writes a key again, or changes a scope in which records may already be written.
    fn wrote(&self, operation: &Operation) -> bool {
        match operation {
            Operation::Put { key, .. } | Operation::Delete { key } => self.writes(key),
            Operation::SetScope { scope, .. } => {
                self.scopes.contains_key(&(scope.scope, scope.keyspace)) || self.writes_in(*scope)
            }
            _ => false,
        }
    }

    fn note(&mut self, operations: &[Operation], gone: Vec<Key>) {
        for operation in operations {
            match operation {
                Operation::Put { key, .. } | Operation::Delete { key } => self.write(key.clone(), operation.clone()),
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
        for key in gone {
            self.write(key.clone(), Operation::Delete { key });
        }
    }

    fn write(&mut self, key: Key, operation: Operation) {
        self.bytes += codec::payload_len(&operation);
        if let Some(before) = self.writes.insert(key, operation) {
            self.bytes -= codec::payload_len(&before);
        }
    }

    /// Looks up the scopes that the operations affect, and those in `wanted`, unless that was done before. Returns the new ones.
    fn ask(
        &mut self,
        ground: &Ground<'_>,
        operations: &[Operation],
        mut wanted: BTreeSet<ScopeId>,
    ) -> Result<Vec<ScopeId>> {
        let over = Over::of(ground.source, &self.pairs);
        wanted.extend(concerned(&over, operations).map_err(|fault| over.error(fault))?);
        wanted.retain(|scope| !self.asked.contains(scope));
        let wanted: Vec<ScopeId> = wanted.into_iter().collect();
        let (last_scope, found) = (ground.scopes)(&wanted);
        self.meta.last_scope = self.meta.last_scope.max(last_scope);
        for (scope, found) in wanted.iter().copied().zip(found) {
            self.asked.insert(scope);
            // The ground may be older than the scopes: it may still show an index that was dropped since. Reads of that index
            // must see these writes, though the commit will write nothing to it.
            let dropped = matches!(scope.keyspace, keyspace::ENTRIES | keyspace::UNIQUE) && scope.scope <= last_scope;
            let found = found.or_else(|| dropped.then(Scope::default));
            self.meta.scopes.extend(found.map(|found| (scope, found)));
        }
        Ok(wanted)
    }
}

/// The records that the operations delete explicitly.
fn deleted(operations: &[Operation]) -> BTreeSet<&Key> {
    let keys = operations.iter().filter_map(|operation| match operation {
        Operation::Delete { key } => Some(key),
        _ => None,
    });
    keys.collect()
}

/// Encoded bytes of operations, and of the deletions that a cascade adds.
fn added(operations: &[Operation], gone: &[Key]) -> usize {
    let deleted = deleted(operations);
    let with = gone.iter().filter(|key| !deleted.contains(key));
    let with = with.map(|key| codec::payload_len(&Operation::Delete { key: key.clone() }));
    operations.iter().map(codec::payload_len).sum::<usize>() + with.sum::<usize>()
}

fn run(overlay: &mut Overlay<'_, Over<'_>>, operations: &[Operation]) -> Result<Vec<OperationResult>, Stop> {
    let results = operations.iter().map(|operation| overlay.operate(operation, 0)).collect::<Result<_, _>>()?;
    overlay.check_constraints()?;
    Ok(results)
}
