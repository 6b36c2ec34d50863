//! A small store for tests of the core, and short functions that create operations.
//!
//! Everything a test does is audited. At its end, the log is replayed on a second replica that restarts before every batch and
//! reclaims dropped scopes at once. Both must have the same hash.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{
        Entry, Key, OperationResult, Outcome, Record, Reference, ReferenceMode, Refusal, ScopeId, key, keyspace,
        proposal::{Action, Batch, Call, Guards, Proposal},
        transaction::{Compare, Operation, Put, ScopeSettings, Transaction},
    },
};
use meshstore_core::{
    Applied, Base, Change, Commit, Meta, State,
    batch::{
        Requests, Results, {self},
    },
    integrity::Accounts,
    scope::Account,
    stored,
    view::Source,
};
use meshstore_store::{
    codec::{
        Kind, {self},
    },
    integrity::Auditor,
};

/// Stored pairs in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pairs(pub BTreeMap<Bytes, Bytes>);

impl Base for Pairs {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.0.get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        let from = self.0.range::<[u8], _>((std::ops::Bound::Included(start), std::ops::Bound::Unbounded));
        let within = from.take_while(|(key, _)| end.is_none_or(|end| key.as_ref() < end));
        Ok(within.take(limit).map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn write(&mut self, _revision: u64, pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault> {
        for (key, value) in pairs {
            match value {
                Some(value) => self.0.insert(key, value),
                None => self.0.remove(&key),
            };
        }
        Ok(())
    }
}

impl Pairs {
    /// Removes what storage may remove: the pairs of dropped scopes.
    pub fn reclaim(&mut self, meta: &Meta) {
        self.0.retain(|key, _| meta.is_live(key::scope_of(key).unwrap()));
    }

    /// Checks the totals recorded for each scope against the live pairs.
    pub fn audit(&self, meta: &Meta) {
        let audit = Accounts.begin(&meta.encode()).unwrap();
        for (key, value) in &self.0 {
            if audit.is_live(key) {
                audit.count(key, value).unwrap();
            }
        }
        audit.finish().unwrap();
    }
}

/// The pairs as the source of a view.
#[derive(Debug)]
pub struct Readable(Pairs);

impl Source for Readable {
    fn get(&self, key: &[u8]) -> meshstore_api::Result<Option<Bytes>> {
        Ok(self.0.0.get(key).cloned())
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> meshstore_api::Result<Vec<(Bytes, Bytes)>> {
        let bounds = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        let pairs = self.0.0.range::<[u8], _>(bounds).take(limit);
        Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn fault(&self, fault: Fault) -> meshstore_api::Error {
        panic!("{fault}")
    }
}

/// Encodes and decodes a batch, as the log does. The hashes of requests are stored after the proposals.
pub fn logged(batch: &Batch) -> Batch {
    let request_of = |(position, proposal): (u32, &Proposal)| Some((position, proposal.call?.request?));
    let requests: Requests = (0..).zip(&batch.proposals).filter_map(request_of).collect();
    let mut payload = codec::encode_payload(batch);
    if !requests.is_empty() {
        payload.extend(codec::encode_payload(&requests));
    }
    batch::decode(&codec::seal(Kind::Batch, batch::version(&requests), 0, &payload)).unwrap()
}

/// A store with its log.
#[derive(Default)]
pub struct Store {
    pub state: State,
    pub pairs: Pairs,
    /// The result of the last batch.
    pub applied: Applied,
    /// Log time of the next batch.
    pub now_ms: u64,
    /// Wall time of the next batch.
    pub wall_ms: u64,
    /// Each batch with the results of its calls.
    log: Vec<(Batch, Results)>,
}

impl Store {
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies a batch and returns the outcomes.
    pub fn apply(&mut self, proposals: Vec<Proposal>) -> Vec<Outcome> {
        self.apply_with_results(proposals, Vec::new())
    }

    /// Like [`Store::apply`], with results for the sessions to keep.
    pub fn apply_with_results(&mut self, proposals: Vec<Proposal>, results: Results) -> Vec<Outcome> {
        let batch = Batch { log_time_ms: self.now_ms, wall_ms: self.wall_ms, proposals };
        self.applied = self.state.apply_with_results(&mut self.pairs, &batch, &results).unwrap();
        // Large stores are only audited at the end.
        if self.pairs.0.len() < 1_000 && self.pairs.0.values().all(|value| value.len() < 1 << 19) {
            self.pairs.audit(self.state.meta());
        }
        self.log.push((batch, results));
        self.applied.outcomes.clone()
    }

    pub fn propose(&mut self, proposal: Proposal) -> Outcome {
        self.apply(vec![proposal]).pop().unwrap()
    }

    pub fn transact(&mut self, transaction: Transaction) -> Outcome {
        let proposal = self.proposal(Action::Transact(transaction));
        self.propose(proposal)
    }

    /// A proposal that is guarded by the current permissions.
    pub fn proposal(&self, action: Action) -> Proposal {
        let guards = Guards { security_revision: self.state.meta().security_revision(), ..Guards::default() };
        Proposal { principal: "tester".to_owned(), call: None, guards, action }
    }

    /// Executes operations that must succeed, and returns their results.
    pub fn done(&mut self, operations: Vec<Operation>) -> Vec<OperationResult> {
        match self.transact(Transaction::blind(operations)) {
            Outcome::Applied { succeeded: true, results, .. } => results,
            other => panic!("not done: {other:?}"),
        }
    }

    /// Executes one operation that must succeed, and returns its result.
    pub fn done_one(&mut self, operation: Operation) -> OperationResult {
        self.done(vec![operation]).pop().unwrap()
    }

    /// Tries operations that must be refused without changing anything, and returns the reason.
    pub fn refused(&mut self, operations: Vec<Operation>) -> Refusal {
        let hash = self.hash();
        let pairs = self.pairs.clone();
        match self.transact(Transaction::blind(operations)) {
            Outcome::Refused { revision, refusal } => {
                assert_eq!(revision, self.revision());
                assert_eq!((hash, &pairs), (self.hash(), &self.pairs), "a refusal changed something");
                assert_eq!(self.applied.commits, []);
                refusal
            }
            other => panic!("not refused: {other:?}"),
        }
    }

    /// Whether these compares hold.
    pub fn holds(&mut self, compares: Vec<Compare>) -> bool {
        let revision = self.revision();
        match self.transact(Transaction { compares, ..Transaction::default() }) {
            Outcome::Applied { succeeded, revision: seen, .. } if seen == revision => succeeded,
            other => panic!("not asked: {other:?}"),
        }
    }

    /// Advances log time to `now_ms`, and returns the transactions that this caused.
    pub fn pass(&mut self, now_ms: u64) -> Vec<Commit> {
        self.now_ms = now_ms;
        let tick = self.proposal(Action::Tick);
        self.propose(tick);
        self.applied.commits.clone()
    }

    /// The batches that were applied.
    pub fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.log.iter().map(|(batch, _)| batch)
    }

    pub fn revision(&self) -> u64 {
        self.state.meta().revision
    }

    pub fn hash(&self) -> u128 {
        self.state.meta().state_hash()
    }

    pub fn record(&self, key: &Key) -> Option<Record> {
        let stored = self.pairs.0.get(key.as_bytes()).filter(|_| self.state.meta().is_live(key.scope()))?;
        Some(stored::decode(key.as_bytes(), stored).unwrap())
    }

    pub fn value(&self, key: &Key) -> Option<String> {
        self.record(key).map(|record| String::from_utf8(record.value.to_vec()).unwrap())
    }

    pub fn exists(&self, key: &Key) -> bool {
        self.record(key).is_some()
    }

    pub fn account(&self, scope: ScopeId) -> Account {
        self.state.meta().scopes.get(&scope).map(|scope| scope.account).unwrap_or_default()
    }

    /// The live pairs of a derived scope: their keys without the scope's prefix, and their values.
    pub fn derived(&self, keyspace: u8, scope: u32) -> Vec<(Bytes, Bytes)> {
        let prefix = ScopeId::new(keyspace, scope).prefix();
        let pairs = self.pairs.0.iter().filter(|(key, _)| key.starts_with(&prefix));
        pairs.map(|(key, value)| (key.slice(key::PREFIX_BYTES..), value.clone())).collect()
    }

    /// Creates a scope for records, with the next number.
    pub fn new_scope(&mut self, settings: ScopeSettings) -> ScopeId {
        let scope = ScopeId::new(0x40, self.state.meta().last_scope + 1);
        assert_eq!(self.done_one(set_scope(scope, settings)), OperationResult::Changed(true));
        scope
    }

    /// Opens a session that lives for a second, and returns its id.
    pub fn open_session(&mut self) -> u64 {
        let open = self.proposal(Action::OpenSession { ttl_ms: 1_000 });
        match self.propose(open) {
            Outcome::Applied { revision, .. } => revision,
            other => panic!("not opened: {other:?}"),
        }
    }

    /// The current pairs, as the source of a view.
    pub fn readable(&self) -> Readable {
        let mut pairs = self.pairs.clone();
        pairs.reclaim(self.state.meta());
        Readable(pairs)
    }

    /// A call in a session.
    pub fn call(&mut self, session: u64, sequence: u64, answered_below: u64, operations: Vec<Operation>) -> Outcome {
        let mut proposal = self.proposal(Action::Transact(Transaction::blind(operations)));
        proposal.call = Some(Call { session, sequence, answered_below, request: None });
        self.propose(proposal)
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        let mut state = State::default();
        let mut pairs = Pairs::default();
        for (batch, results) in &self.log {
            state = State::from_meta(Meta::decode(&state.meta().encode()).unwrap());
            state.apply_with_results(&mut pairs, &logged(batch), results).unwrap();
            pairs.reclaim(state.meta());
        }
        assert_eq!(state.meta(), self.state.meta(), "a replica that was restarted came to another state");
        self.pairs.reclaim(self.state.meta());
        self.pairs.audit(self.state.meta());
        assert_eq!(pairs, self.pairs, "a replica that was restarted came to other pairs");
    }
}

/// The key of a state value.
pub fn key(name: &str) -> Key {
    STATE.key(name.as_bytes())
}

/// The scope of [`key()`].
pub const STATE: ScopeId = ScopeId::new(keyspace::STATE, keyspace::NO_SCOPE);

pub fn put(key: &Key, value: &str) -> Operation {
    Operation::Put { key: key.clone(), put: Put::value(value.to_owned()) }
}

/// Puts a record with entries.
pub fn put_entries(key: &Key, entries: Vec<Entry>) -> Operation {
    Operation::Put { key: key.clone(), put: Put { entries, ..Put::value("indexed") } }
}

/// Puts a record with references.
pub fn put_references(key: &Key, references: Vec<Reference>) -> Operation {
    Operation::Put { key: key.clone(), put: Put { references, ..Put::value("referrer") } }
}

/// Puts a record with a TTL.
pub fn put_ttl(key: &Key, ttl_ms: u64, references: Vec<Reference>) -> Operation {
    Operation::Put { key: key.clone(), put: Put { ttl_ms: Some(ttl_ms), references, ..Put::value("mortal") } }
}

pub fn delete(key: &Key) -> Operation {
    Operation::Delete { key: key.clone() }
}

/// Deletes the keys from `start` up to `end` (exclusive) in a scope.
pub fn delete_range(scope: ScopeId, start: &str, end: &str) -> Operation {
    let start = scope.key(start.as_bytes());
    let end = scope.key(end.as_bytes());
    Operation::DeleteRange { start, end: end.as_bytes().clone() }
}

/// Deletes everything in a scope.
pub fn delete_all(scope: ScopeId) -> Operation {
    Operation::DeleteRange { start: scope.key(b""), end: key::prefix_end(&scope.prefix()).unwrap() }
}

pub fn get(key: &Key) -> Operation {
    Operation::Get { key: key.clone() }
}

pub fn range(scope: ScopeId, start: &str, end: &str, limit: u32) -> Operation {
    let start = scope.key(start.as_bytes());
    let end = scope.key(end.as_bytes());
    Operation::Range { start, end: end.as_bytes().clone(), limit }
}

/// Reads everything in a scope.
pub fn range_all(scope: ScopeId, limit: u32) -> Operation {
    Operation::Range { start: scope.key(b""), end: key::prefix_end(&scope.prefix()).unwrap(), limit }
}

pub fn referrers(key: &Key, limit: u32) -> Operation {
    Operation::Referrers { key: key.clone(), limit }
}

/// Adds to a number, without limits.
pub fn add(key: &Key, delta: i64) -> Operation {
    Operation::Add { key: key.clone(), delta, min: i64::MIN, max: i64::MAX }
}

pub fn set_scope(scope: ScopeId, settings: ScopeSettings) -> Operation {
    Operation::SetScope { scope, settings }
}

pub fn drop_scope(scope: ScopeId) -> Operation {
    Operation::DropScope { scope }
}

pub fn entry(scope: u32, key: &str, payload: &str) -> Entry {
    Entry { scope, key: key.to_owned().into(), payload: payload.to_owned().into(), unique: false }
}

pub fn unique(scope: u32, key: &str) -> Entry {
    Entry { scope, key: key.to_owned().into(), payload: Bytes::new(), unique: true }
}

pub fn cascade(key: &Key) -> Reference {
    Reference { key: key.clone(), mode: ReferenceMode::Cascade }
}

pub fn restrict(key: &Key) -> Reference {
    Reference { key: key.clone(), mode: ReferenceMode::Restrict }
}

/// The keys of deleted records in these commits, in order.
pub fn deleted(commits: &[Commit]) -> Vec<Key> {
    let changes = commits.iter().flat_map(|commit| &commit.changes);
    let deleted = changes.filter_map(|change| match change {
        Change::Record { key, new: None, .. } => Some(key.clone()),
        _ => None,
    });
    deleted.collect()
}
