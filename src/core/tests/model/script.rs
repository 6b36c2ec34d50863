//! Generates random histories. They refer to scopes and sessions by position, such as "the second open one", so that a history
//! still makes sense when proptest shrinks it. Positions are resolved against the naive model while the history runs.

use bytes::Bytes;
use meshstore_api::model::{
    Entry, Key, Reference, ReferenceMode, ScopeId, key, keyspace,
    proposal::{Action, Call, Guards, Proposal},
    transaction::{Compare, NumberField, Operation, Put, Relation, ScopeField, ScopeSettings, Transaction},
};
use proptest::{collection::vec, option, prelude::*, sample::select};

use super::naive::{Naive, is_stamped};

#[derive(Clone, Copy, Debug)]
pub(crate) enum ScopeChoice {
    /// A scope that always exists.
    Permanent(u8),
    /// One of the created scopes, if there are any.
    Open(u8),
    /// The next scope to be created.
    Next,
    /// A scope with this number, whether it exists or not.
    Number(u8),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum KeySpec {
    /// A name within a scope.
    Named(ScopeChoice, usize),
    /// The key of an existing record, if there is any.
    Existing(u8),
}

#[derive(Clone, Debug)]
pub(crate) struct PutSpec {
    value: usize,
    entries: Vec<EntrySpec>,
    references: Vec<(KeySpec, bool)>,
    ttl_ms: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) enum EntrySpec {
    /// The index, the key, whether it is unique, and the payload.
    Plain(ScopeChoice, usize, bool, usize),
    /// An index that is ordered by arrival, the name of the queue, the ordinal, and the payload.
    Queued(u32, usize, u32, usize),
    /// An entry that the record has now, if it has any, possibly with another payload.
    Kept(u8, Option<usize>),
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Put(KeySpec, PutSpec),
    /// The number is the time from the previous round until the expiry, in milliseconds. That time may have passed when
    /// the put is applied.
    PutUntil(KeySpec, PutSpec, u64),
    PutStamped(KeySpec, PutSpec),
    Add(KeySpec, i64, i64, i64),
    Delete(KeySpec),
    DeleteRange(KeySpec, KeySpec),
    Reindex(KeySpec, Vec<EntrySpec>),
    SetScope(ScopeChoice, Kind, ScopeSettings),
    DropScope(ScopeChoice, Kind),
    Get(KeySpec),
    Range(KeySpec, KeySpec, u32),
    Referrers(KeySpec, u32),
    DropVersions(KeySpec, u64),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Records,
    Entries,
    Unique,
}

#[derive(Clone, Debug)]
pub(crate) enum CompareSpec {
    Exists(KeySpec, bool),
    Number(KeySpec, NumberField, Relation, u64),
    Value(KeySpec, Relation, usize),
    Unchanged(KeySpec, KeySpec, u64, u64),
    Scope(ScopeChoice, ScopeField, Relation, u64),
    HasEntry(KeySpec, EntrySpec),
    QueueLength(usize, u64),
}

#[derive(Clone, Debug)]
pub(crate) enum ActionSpec {
    Transact(Vec<CompareSpec>, Vec<Step>, Vec<Step>),
    Open(u64),
    Keep(u8),
    Close(u8),
    Refuse,
    Tick,
}

#[derive(Clone, Debug)]
pub(crate) struct ProposalSpec {
    action_spec: ActionSpec,
    is_other_principal: bool,
    call: Option<(u8, u64, u64)>,
    stale_permission: bool,
    incarnation: Option<(ScopeChoice, bool)>,
    guard_specs: Vec<CompareSpec>,
    /// Whether guards that always hold read every record, so that the operations act on records that the compares have
    /// cached.
    reads_all: bool,
}

/// One batch, and what happens to the replica before it.
#[derive(Clone, Debug)]
pub(crate) struct Round {
    pub(crate) restart: bool,
    pub(crate) reclaim: bool,
    pub(crate) elapsed_ms: i64,
    pub(crate) wall_ms: u64,
    pub(crate) proposal_specs: Vec<ProposalSpec>,
}

const NAMES: [&[u8]; 7] = [b"", b"\0", b"\0\x01", b"a", b"a\0", b"b", b"\xFF"];
const VALUES: [&[u8]; 5] =
    [b"", b"value", b"\0\0\0\0\0\0\0\x05", b"\x7F\xFF\xFF\xFF\xFF\xFF\xFF\xFF", b"longer than the others"];

fn scope_choice() -> impl Strategy<Value = ScopeChoice> {
    prop_oneof![
        40 => (0..3u8).prop_map(ScopeChoice::Permanent),
        40 => any::<u8>().prop_map(ScopeChoice::Open),
        1 => Just(ScopeChoice::Next),
        1 => (0..8u8).prop_map(ScopeChoice::Number),
    ]
}

fn named() -> impl Strategy<Value = KeySpec> {
    (scope_choice(), 0..NAMES.len()).prop_map(|(choice, name)| KeySpec::Named(choice, name))
}

fn existing() -> impl Strategy<Value = KeySpec> {
    any::<u8>().prop_map(KeySpec::Existing)
}

fn key_spec() -> impl Strategy<Value = KeySpec> {
    prop_oneof![1 => named(), 1 => existing()]
}

fn entries() -> impl Strategy<Value = Vec<EntrySpec>> {
    vec(entry_spec(), 0..4)
}

fn entry_spec() -> impl Strategy<Value = EntrySpec> {
    let by_arrival =
        select(vec![keyspace::ARRIVAL_INDEXES.start, keyspace::QUEUE_INDEXES.start, keyspace::QUEUE_INDEXES.start + 1]);
    prop_oneof![
        3 => (scope_choice(), 0..NAMES.len(), any::<bool>(), 0..3usize)
            .prop_map(|(choice, name, unique, payload)| EntrySpec::Plain(choice, name, unique, payload)),
        2 => (by_arrival, 0..NAMES.len(), 0..2u32, 0..2usize)
            .prop_map(|(index, name, ordinal, payload)| EntrySpec::Queued(index, name, ordinal, payload)),
        3 => (any::<u8>(), option::of(0..3usize)).prop_map(|(nth, payload)| EntrySpec::Kept(nth, payload)),
    ]
}

fn put_spec() -> impl Strategy<Value = PutSpec> {
    let references =
        prop_oneof![2 => Just(vec![]), 3 => vec((prop_oneof![1 => named(), 15 => existing()], any::<bool>()), 0..4)];
    let ttl_ms = option::weighted(0.25, prop_oneof![4 => 0..200u64, 1 => Just(60_000), 2 => Just(500_000)]);
    let entries = prop_oneof![1 => Just(vec![]), 1 => entries()];
    (0..VALUES.len(), entries, references, ttl_ms).prop_map(|(value, entries, references, ttl_ms)| PutSpec {
        value,
        entries,
        references,
        ttl_ms,
    })
}

fn settings() -> impl Strategy<Value = ScopeSettings> {
    (0..4u32, select(vec![0, 0, 0, 2, 4]), select(vec![0, 0, 0, 150, 300]))
        .prop_map(|(history, max_keys, max_bytes)| ScopeSettings { history, max_keys, max_bytes })
}

fn kind() -> impl Strategy<Value = Kind> {
    prop_oneof![4 => Just(Kind::Records), 1 => Just(Kind::Entries), 1 => Just(Kind::Unique)]
}

fn step() -> impl Strategy<Value = Step> {
    let bound = |usual: i64| prop_oneof![4 => Just(usual), 1 => select(vec![0, 5])];
    prop_oneof![
        24 => (prop_oneof![3 => named(), 1 => existing()], put_spec()).prop_map(|(key, put)| Step::Put(key, put)),
        2 => (key_spec(), put_spec(), 0..200u64).prop_map(|(key, put, in_ms)| Step::PutUntil(key, put, in_ms)),
        2 => (key_spec(), put_spec()).prop_map(|(key, put)| Step::PutStamped(key, put)),
        4 => (key_spec(), prop_oneof![9 => -3..6i64, 1 => Just(i64::MIN)], bound(i64::MIN), bound(i64::MAX)).prop_map(|(key, delta, min, max)| Step::Add(key, delta, min, max)),
        5 => key_spec().prop_map(Step::Delete),
        1 => (key_spec(), key_spec()).prop_map(|(start, end)| Step::DeleteRange(start, end)),
        4 => (key_spec(), entries()).prop_map(|(key, entries)| Step::Reindex(key, entries)),
        4 => (prop_oneof![2 => Just(ScopeChoice::Next), 1 => scope_choice()], kind(), settings())
            .prop_map(|(choice, kind, settings)| Step::SetScope(choice, kind, settings)),
        1 => (prop_oneof![9 => any::<u8>().prop_map(ScopeChoice::Open), 1 => scope_choice()], kind())
            .prop_map(|(choice, kind)| Step::DropScope(choice, kind)),
        2 => key_spec().prop_map(Step::Get),
        3 => (key_spec(), key_spec(), 0..5u32).prop_map(|(start, end, limit)| Step::Range(start, end, limit)),
        2 => (key_spec(), 0..4u32).prop_map(|(key, limit)| Step::Referrers(key, limit)),
        2 => (key_spec(), 0..60u64).prop_map(|(key, until)| Step::DropVersions(key, until)),
    ]
}

fn relation() -> impl Strategy<Value = Relation> {
    select(vec![
        Relation::Equal,
        Relation::NotEqual,
        Relation::Less,
        Relation::LessOrEqual,
        Relation::Greater,
        Relation::GreaterOrEqual,
    ])
}

fn compare_spec() -> impl Strategy<Value = CompareSpec> {
    let number = select(vec![NumberField::Version, NumberField::CreateRevision, NumberField::ModRevision]);
    let of_scope =
        select(vec![ScopeField::Count, ScopeField::Bytes, ScopeField::LastRevision, ScopeField::Incarnation]);
    let count = prop_oneof![4 => 0..4u64, 1 => Just(1_001)];
    prop_oneof![
        (key_spec(), any::<bool>()).prop_map(|(key, exists)| CompareSpec::Exists(key, exists)),
        (key_spec(), number, relation(), 0..6u64)
            .prop_map(|(key, field, relation, to)| CompareSpec::Number(key, field, relation, to)),
        (key_spec(), relation(), 0..VALUES.len()).prop_map(|(key, relation, to)| CompareSpec::Value(key, relation, to)),
        (key_spec(), key_spec(), count, 0..5u64)
            .prop_map(|(start, end, count, ago)| CompareSpec::Unchanged(start, end, count, ago)),
        (scope_choice(), of_scope, relation(), 0..200u64)
            .prop_map(|(choice, field, relation, to)| CompareSpec::Scope(choice, field, relation, to)),
        (key_spec(), entry_spec()).prop_map(|(key, entry)| CompareSpec::HasEntry(key, entry)),
        (0..NAMES.len(), 0..3u64).prop_map(|(name, at_most)| CompareSpec::QueueLength(name, at_most)),
    ]
}

fn action_spec() -> impl Strategy<Value = ActionSpec> {
    let compare_specs = prop_oneof![3 => Just(vec![]), 1 => vec(compare_spec(), 0..3)];
    let transact = (compare_specs, vec(step(), 0..6), vec(step(), 0..3));
    prop_oneof![
        24 => transact.prop_map(|(compare_specs, then, otherwise)| ActionSpec::Transact(compare_specs, then, otherwise)),
        2 => vec(prop_oneof![3 => existing().prop_map(Step::Delete), 1 => step()], 3..7)
            .prop_map(|deletions| ActionSpec::Transact(vec![], deletions, vec![])),
        2 => (1..500u64).prop_map(ActionSpec::Open),
        1 => any::<u8>().prop_map(ActionSpec::Keep),
        1 => any::<u8>().prop_map(ActionSpec::Close),
        1 => Just(ActionSpec::Refuse),
        1 => Just(ActionSpec::Tick),
    ]
}

fn proposal_spec() -> impl Strategy<Value = ProposalSpec> {
    let call = option::weighted(0.4, (any::<u8>(), 0..9u64, prop_oneof![9 => 0..3u64, 1 => 0..9u64]));
    let incarnation = option::weighted(0.1, (scope_choice(), prop::bool::weighted(0.1)));
    let guard_specs = prop_oneof![19 => Just(vec![]), 1 => vec(compare_spec(), 1..2)];
    (
        action_spec(),
        prop::bool::weighted(0.02),
        call,
        prop::bool::weighted(0.02),
        incarnation,
        guard_specs,
        any::<bool>(),
    )
        .prop_map(
            |(action_spec, is_other_principal, call, stale_permission, incarnation, guard_specs, reads_all)| {
                ProposalSpec {
                    action_spec,
                    is_other_principal,
                    call,
                    stale_permission,
                    incarnation,
                    guard_specs,
                    reads_all,
                }
            },
        )
}

/// Generates a whole history.
pub(crate) fn rounds() -> impl Strategy<Value = Vec<Round>> {
    let elapsed = prop_oneof![20 => 0..25i64, 2 => -20..0i64, 1 => Just(60_000)];
    let round =
        (prop::bool::weighted(0.2), prop::bool::weighted(0.3), elapsed, 0..1_000u64, vec(proposal_spec(), 1..4))
            .prop_map(|(restart, reclaim, elapsed_ms, wall_ms, proposal_specs)| Round {
                restart,
                reclaim,
                elapsed_ms,
                wall_ms,
                proposal_specs,
            });
    vec(round, 1..40)
}

impl ScopeChoice {
    fn scope(self, naive: &Naive, kind: Kind) -> ScopeId {
        let keyspace = match kind {
            Kind::Records => 0x40,
            Kind::Entries => keyspace::ENTRIES,
            Kind::Unique => keyspace::UNIQUE,
        };
        let open: Vec<ScopeId> =
            naive.scopes.keys().copied().filter(|scope| scope.keyspace == keyspace && scope.scope >= 1_024).collect();
        match (self, kind) {
            (Self::Permanent(2), Kind::Records) => ScopeId::new(keyspace::SECURITY, 0),
            (Self::Permanent(nth), Kind::Records) => ScopeId::new(0x10 + nth, 0),
            (Self::Permanent(nth), _) => ScopeId::new(keyspace, 1 + u32::from(nth)),
            (Self::Open(_), _) if open.is_empty() => ScopeId::new(keyspace, 1),
            (Self::Open(nth), _) => open[nth as usize % open.len()],
            (Self::Next, _) => ScopeId::new(keyspace, naive.last_scope + 1),
            (Self::Number(number), _) => ScopeId::new(keyspace, 1_022 + u32::from(number)),
        }
    }
}

impl KeySpec {
    fn key(self, naive: &Naive) -> Key {
        match self {
            Self::Named(choice, name) => choice.scope(naive, Kind::Records).key(NAMES[name]),
            Self::Existing(_) if naive.records.is_empty() => ScopeId::new(0x10, 0).key(b"a"),
            Self::Existing(nth) => naive.records.keys().nth(nth as usize % naive.records.len()).unwrap().clone(),
        }
    }
}

impl PutSpec {
    fn put(&self, key: &Key, naive: &Naive) -> Put {
        let mode = |cascade| if cascade { ReferenceMode::Cascade } else { ReferenceMode::Restrict };
        let references = self.references.iter();
        let references = references.map(|(at, cascade)| Reference { key: at.key(naive), mode: mode(*cascade) });
        Put {
            value: Bytes::from_static(VALUES[self.value]),
            entries: entries_of(key, &self.entries, naive),
            references: references.collect(),
            ttl_ms: self.ttl_ms,
        }
    }
}

/// The index entries of a record. Only the records of permanent scopes may be in queues, and only with the key of a queue entry.
fn entries_of(key: &Key, entries: &[EntrySpec], naive: &Naive) -> Vec<Entry> {
    let is_permanent = key.scope().scope < keyspace::FIRST_DYNAMIC_SCOPE;
    let allowed = |choice: &EntrySpec| {
        let may_be_queued = is_permanent && !matches!(choice, EntrySpec::Plain(..));
        Some(choice.entry(key, naive)).filter(|entry| may_be_queued || !is_stamped(entry))
    };
    entries.iter().filter_map(allowed).collect()
}

impl EntrySpec {
    fn entry(&self, record_key: &Key, naive: &Naive) -> Entry {
        let bytes = |value: usize| Bytes::from_static(VALUES[value]);
        match *self {
            Self::Plain(choice, name, unique, payload) => {
                let scope = choice.scope(naive, if unique { Kind::Unique } else { Kind::Entries }).scope;
                Entry { scope, key: Bytes::from_static(NAMES[name]), payload: bytes(payload), unique }
            }
            Self::Queued(scope, name, ordinal, payload) => {
                let mut key = Vec::new();
                key::escape(&mut key, NAMES[name]);
                key.extend(ordinal.to_be_bytes());
                Entry { scope, key: key.into(), payload: bytes(payload), unique: false }
            }
            Self::Kept(nth, payload) => {
                let Some(record) = naive.records.get(record_key).filter(|record| !record.entries.is_empty()) else {
                    return Self::Queued(keyspace::QUEUE_INDEXES.start, 0, 0, payload.unwrap_or(0))
                        .entry(record_key, naive);
                };
                let kept = record.entries[nth as usize % record.entries.len()].clone();
                Entry { payload: payload.map_or(kept.payload, bytes), ..kept }
            }
        }
    }
}

/// The end of a range that begins at `start`: a key of the same scope, or the end of the scope.
fn end(start: &Key, at: KeySpec) -> Bytes {
    match at {
        KeySpec::Named(_, name) => start.scope().key(NAMES[name]).as_bytes().clone(),
        KeySpec::Existing(_) => key::prefix_end(&start.scope().prefix()).unwrap(),
    }
}

impl Step {
    fn operation(&self, naive: &Naive) -> Operation {
        let indexed = |key: &KeySpec, entries: &[EntrySpec]| entries_of(&key.key(naive), entries, naive);
        match self {
            Self::Put(key, put) => Operation::Put { key: key.key(naive), put: put.put(&key.key(naive), naive) },
            Self::PutUntil(key, put, in_ms) => Operation::PutUntil {
                key: key.key(naive),
                put: put.put(&key.key(naive), naive),
                expires_at_ms: naive.log_time_ms + in_ms,
            },
            Self::PutStamped(key, put) => {
                Operation::PutStamped { prefix: key.key(naive), put: put.put(&key.key(naive), naive) }
            }
            Self::Add(key, delta, min, max) => {
                Operation::Add { key: key.key(naive), delta: *delta, min: *min, max: *max }
            }
            Self::Delete(key) => Operation::Delete { key: key.key(naive) },
            Self::DeleteRange(from, to) => {
                let start = from.key(naive);
                Operation::DeleteRange { end: end(&start, *to), start }
            }
            Self::Reindex(key, entries) => Operation::Reindex { key: key.key(naive), entries: indexed(key, entries) },
            Self::SetScope(choice, kind, settings) => {
                // The naive model does not support limits for indexes.
                let settings = match kind {
                    Kind::Records => *settings,
                    _ => ScopeSettings { max_keys: 0, max_bytes: 0, ..*settings },
                };
                Operation::SetScope { scope: choice.scope(naive, *kind), settings }
            }
            Self::DropScope(choice, kind) => Operation::DropScope { scope: choice.scope(naive, *kind) },
            Self::Get(key) => Operation::Get { key: key.key(naive) },
            Self::Range(from, to, limit) => {
                let start = from.key(naive);
                Operation::Range { end: end(&start, *to), start, limit: *limit }
            }
            Self::DropVersions(key, until) => Operation::DropVersions { key: key.key(naive), until: *until },
            Self::Referrers(key, limit) => Operation::Referrers { key: key.key(naive), limit: *limit },
        }
    }
}

impl CompareSpec {
    fn compare(&self, naive: &Naive) -> Compare {
        match self {
            Self::Exists(key, exists) => Compare::Exists { key: key.key(naive), exists: *exists },
            Self::Number(key, field, relation, to) => {
                Compare::Number { key: key.key(naive), field: *field, relation: *relation, to: *to }
            }
            Self::Value(key, relation, to) => {
                Compare::Value { key: key.key(naive), relation: *relation, to: Bytes::from_static(VALUES[*to]) }
            }
            Self::Unchanged(from, to, count, ago) => {
                let start = from.key(naive);
                let since = naive.revision.saturating_sub(*ago);
                Compare::Unchanged { end: end(&start, *to), start, count: *count, since }
            }
            Self::Scope(choice, field, relation, to) => {
                let scope = choice.scope(naive, Kind::Records);
                Compare::Scope { scope, field: *field, relation: *relation, to: *to }
            }
            Self::HasEntry(key, entry) => {
                Compare::HasEntry { key: key.key(naive), entry: entry.entry(&key.key(naive), naive) }
            }
            Self::QueueLength(name, at_most) => {
                Compare::QueueLength { queue: Bytes::from_static(NAMES[*name]), at_most: *at_most }
            }
        }
    }
}

impl ProposalSpec {
    /// The proposal for the current state of the model.
    pub(crate) fn proposal(&self, naive: &Naive) -> Proposal {
        let session = |nth: u8| {
            let open: Vec<u64> = naive.sessions.keys().copied().collect();
            open.get(nth as usize % (open.len() * 16 + 1) / 16).copied().unwrap_or(u64::from(nth))
        };
        let steps = |steps: &[Step]| steps.iter().map(|step| step.operation(naive)).collect();
        let to_compares =
            |specs: &[CompareSpec]| -> Vec<Compare> { specs.iter().map(|spec| spec.compare(naive)).collect() };
        let action = match &self.action_spec {
            ActionSpec::Transact(compares, then, otherwise) => Action::Transact(Transaction {
                compares: to_compares(compares),
                then: steps(then),
                otherwise: steps(otherwise),
            }),
            ActionSpec::Open(ttl_ms) => Action::OpenSession { ttl_ms: *ttl_ms },
            ActionSpec::Keep(nth) => Action::KeepSession { session: session(*nth) },
            ActionSpec::Close(nth) => Action::CloseSession { session: session(*nth) },
            ActionSpec::Refuse => Action::Refuse { reason: "refused".to_owned() },
            ActionSpec::Tick => Action::Tick,
        };
        let security = naive.last_change(ScopeId::new(keyspace::SECURITY, 0));
        let incarnations = self.incarnation.iter().map(|(choice, stale)| {
            let scope = choice.scope(naive, Kind::Records);
            (scope, naive.incarnation(scope).unwrap_or(1) + u64::from(*stale))
        });
        let records = naive.records.iter().filter(|_| self.reads_all);
        let reads = records.map(|(key, record)| Compare::written_at(key.clone(), record.mod_revision));
        let guards = Guards {
            security_revision: security + u64::from(self.stale_permission),
            incarnations: incarnations.collect(),
            compares: reads.chain(to_compares(&self.guard_specs)).collect(),
        };
        let principal = if self.is_other_principal { "somebody else" } else { "tester" };
        let call = self.call.filter(|_| !naive.sessions.is_empty()).map(|(nth, sequence, answered_below)| Call {
            session: session(nth),
            sequence,
            answered_below,
            request: None,
        });
        Proposal { principal: principal.to_owned(), call, guards, action }
    }
}
