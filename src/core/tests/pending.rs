//! Buffered writes of an open transaction. A view that includes them must show what will be there after the commit, and the
//! result must be the same as if the calls had been committed one by one. Also tests the guards that protect the transaction's
//! reads.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{
        Entry, Key, Outcome, Record, ScopeId,
        isolation::UNCOMMITTED,
        key, keyspace,
        proposal::{Action, Guards, Proposal},
        transaction::{Compare, Operation, Put, ScopeSettings, Transaction},
    },
};
use meshstore_core::{
    Pending, View, index_range,
    pending::{CommittedState, StageOutcome, WriteLimits},
    stored,
    transaction_view::{ReadLimits, Reads, SharedReads, TransactionView},
    view::Source,
};
use meshstore_test_support::state_machine::{
    STATE, Store, cascade, delete, entry, key as state, put, put_entries, put_references, restrict, set_scope, unique,
};
use proptest::prelude::*;

/// Buffers operations on top of the current state of this store.
fn buffer(store: &Store, pending: &mut Pending, operations: &[Operation]) -> StageOutcome {
    buffer_on(store, &store.readable(), pending, operations)
}

fn buffer_on(store: &Store, source: &dyn Source, pending: &mut Pending, operations: &[Operation]) -> StageOutcome {
    let meta = store.state.meta();
    let scopes = |requested: &[ScopeId]| {
        (meta.last_scope, requested.iter().map(|scope| meta.scopes.get(scope).copied()).collect())
    };
    let ground = CommittedState { source, scopes: &scopes, wall_ms: store.wall_ms };
    pending.stage(&ground, &[], &[], operations, WriteLimits { bytes: usize::MAX, with: &|_| true }).unwrap()
}

fn source_with(store: &Store, pending: &Pending, compares: usize) -> (TransactionView, SharedReads) {
    let reads: SharedReads = Arc::new(Reads::new(ReadLimits { compares, bytes: 1 << 20 }).into());
    (TransactionView { reads: Some(Arc::clone(&reads)), ..untracked_view(store, pending) }, reads)
}

fn view_with(store: &Store, pending: &Pending) -> (View, SharedReads) {
    let (source, reads) = source_with(store, pending, 100);
    (View::new(store.revision(), Box::new(source)), reads)
}

/// Whether a proposal that is guarded by these reads is applied.
fn reads_hold(store: &mut Store, reads: &SharedReads, since: u64) -> bool {
    let reads = reads.lock().unwrap();
    let compares = reads.records().map(|(key, at)| Compare::written_at(key.clone(), at));
    let compares = compares.chain(reads.others(since)).collect();
    let guards = Guards { security_revision: store.state.meta().security_revision(), compares, ..Guards::default() };
    let action = Action::Transact(Transaction::default());
    match store.propose(Proposal { principal: "tester".into(), call: None, guards, action }) {
        Outcome::Applied { .. } => true,
        Outcome::Raced => false,
        other => panic!("{other:?}"),
    }
}

const KEYS: usize = 6;

/// One of a few keys, in a permanent scope and in two created ones.
fn nth_key(scopes: [ScopeId; 2], number: usize) -> Key {
    match number % 3 {
        0 => state(&format!("k{}", number / 3)),
        scope => scopes[scope - 1].key(format!("k{}", number / 3).as_bytes()),
    }
}

/// A write with numbers in place of keys: what it writes, with which references and entries.
#[derive(Clone, Debug)]
enum WriteSpec {
    Put { key: usize, value: u8, entry: Option<u8>, unique: Option<u8>, of: Option<(usize, bool)> },
    Delete { key: usize },
}

impl WriteSpec {
    fn operation(&self, scopes: [ScopeId; 2], index: u32) -> Operation {
        match self {
            Self::Delete { key } => delete(&nth_key(scopes, *key)),
            Self::Put { key, value, entry: shared, unique: own, of } => {
                let named = |name: u8| format!("e{name}");
                let mut entries: Vec<Entry> = Vec::new();
                entries.extend(shared.map(|name| entry(1, &named(name), "payload")));
                entries.extend(shared.map(|name| entry(index, &named(name), "")));
                entries.extend(own.map(|name| unique(1, &named(name))));
                let reference = |(target, held): (usize, bool)| {
                    let target = nth_key(scopes, target);
                    if held { restrict(&target) } else { cascade(&target) }
                };
                let references = of.map(reference).into_iter().collect();
                let value = Put { entries, references, ..Put::value(format!("v{value}")) };
                Operation::Put { key: nth_key(scopes, *key), put: value }
            }
        }
    }
}

fn write_spec() -> impl Strategy<Value = WriteSpec> {
    let number = 0..KEYS;
    let small = || prop::option::of(0..3u8);
    let written = (number.clone(), 0..9u8, small(), small(), prop::option::of((0..KEYS, any::<bool>())));
    prop_oneof![
        2 => written.prop_map(|(key, value, entry, unique, of)| WriteSpec::Put { key, value, entry, unique, of }),
        1 => number.prop_map(|key| WriteSpec::Delete { key }),
    ]
}

fn calls(max_calls: usize) -> impl Strategy<Value = Vec<Vec<WriteSpec>>> {
    prop::collection::vec(prop::collection::vec(write_spec(), 1..4), 0..max_calls)
}

/// A store with two scopes (one of which keeps history), an index, and the given earlier writes.
fn store(before: &[Vec<WriteSpec>]) -> (Store, [ScopeId; 2], u32) {
    let mut store = Store::new();
    let kept = store.new_scope(ScopeSettings { history: 2, ..ScopeSettings::default() });
    let plain = store.new_scope(ScopeSettings::default());
    let index = store.state.meta().last_scope + 1;
    let settings = ScopeSettings::default();
    store.done(vec![Operation::SetScope { scope: ScopeId::new(keyspace::ENTRIES, index), settings }]);
    for call in before {
        let operations = call.iter().map(|spec| spec.operation([kept, plain], index)).collect();
        store.wall_ms += 10;
        store.transact(Transaction::blind(operations));
    }
    store.wall_ms += 10;
    (store, [kept, plain], index)
}

/// All pairs of a source. Uncommitted ones get `revision` as their revision.
fn all(source: &dyn Source, revision: u64) -> BTreeMap<Bytes, Option<Record>> {
    let at = |number: u64| if number == UNCOMMITTED { revision } else { number };
    let pairs = source.range(&STATE.prefix()[..1], None, usize::MAX).unwrap();
    let normal = pairs.into_iter().map(|(pair_key, value)| {
        let scope = key::scope_of(&pair_key).unwrap();
        let is_record = scope.keyspace <= keyspace::LAST_RECORD || scope.keyspace == keyspace::HISTORY;
        if !is_record {
            return (pair_key, None);
        }
        let record = stored::decode(&pair_key, &value).unwrap();
        let create_revision = at(record.create_revision);
        let mod_revision = at(record.mod_revision);
        let pair_key = match pair_key.strip_suffix(&UNCOMMITTED.to_be_bytes()) {
            Some(front) if scope.keyspace == keyspace::HISTORY => [front, &revision.to_be_bytes()].concat().into(),
            _ => pair_key,
        };
        (pair_key, Some(Record { create_revision, mod_revision, ..record }))
    });
    normal.collect()
}

/// Leaves out everything that depends on the number of writes: history, versions, revisions and times.
fn without_write_metadata(all: BTreeMap<Bytes, Option<Record>>) -> BTreeMap<Bytes, Option<Record>> {
    let kept = all.into_iter().filter(|(pair_key, _)| pair_key[0] != keyspace::HISTORY);
    let normalised = kept.map(|(pair_key, record)| {
        let normalised = record.map(|record| Record {
            create_revision: 0,
            mod_revision: 0,
            version: 0,
            created_at_ms: 0,
            updated_at_ms: 0,
            ..record
        });
        (pair_key, normalised)
    });
    normalised.collect()
}

fn untracked_view(store: &Store, pending: &Pending) -> TransactionView {
    TransactionView { ground: Arc::new(store.readable()), pending: Arc::new(pending.clone()), reads: None }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(512) })]

    #[test]
    fn what_is_shown_is_what_is_committed(before in calls(8), calls in calls(10)) {
        let (mut committed, scopes, index) = store(&before);
        let (mut one_by_one, ..) = store(&before);
        let mut pending = Pending::default();
        for call in &calls {
            let operations: Vec<Operation> = call.iter().map(|spec| spec.operation(scopes, index)).collect();
            let taken = buffer(&committed, &mut pending, &operations);
            let outcome = one_by_one.transact(Transaction::blind(operations));
            match (&taken, &outcome) {
                (StageOutcome::Taken(..), Outcome::Applied { .. }) => {}
                (StageOutcome::Refused(why), Outcome::Refused { refusal, .. }) => prop_assert_eq!(why, refusal),
                _ => prop_assert!(false, "{:?} and {:?}", taken, outcome),
            }
        }
        let visible = untracked_view(&committed, &pending);
        let revision = committed.revision() + 1;
        let before = all(&visible, revision);
        let mut rebuilt = Pending::default();
        buffer(&committed, &mut rebuilt, &pending.operations());
        prop_assert_eq!(pending.bytes(), rebuilt.bytes());
        committed.done(pending.operations());
        prop_assert_eq!(&before, &all(&committed.readable(), revision));
        prop_assert_eq!(without_write_metadata(before), without_write_metadata(all(&one_by_one.readable(), 0)));
        prop_assert!(pending.is_empty() || pending.bytes() > 0);
    }

    #[test]
    fn laid_over_another_ground_it_is_what_is_committed_there(before in calls(6), calls in calls(6), meanwhile in calls(6)) {
        let (mut store, scopes, index) = store(&before);
        let mut pending = Pending::default();
        for call in &calls {
            let operations: Vec<Operation> = call.iter().map(|spec| spec.operation(scopes, index)).collect();
            buffer(&store, &mut pending, &operations);
        }
        for call in &meanwhile {
            store.transact(Transaction::blind(call.iter().map(|spec| spec.operation(scopes, index)).collect()));
        }
        let readable = store.readable();
        let last = store.state.meta().last_scope;
        let known = store.state.meta().scopes.clone();
        let scopes = |wanted: &[ScopeId]| (last, wanted.iter().map(|scope| known.get(scope).copied()).collect());
        let ground = CommittedState { source: &readable, scopes: &scopes, wall_ms: store.wall_ms };
        let laid = pending.laid_over(&ground).unwrap();
        let revision = store.revision() + 1;
        let visible = laid.map(|laid| all(&untracked_view(&store, &laid), revision));
        match (visible, store.transact(Transaction::blind(pending.operations()))) {
            (Ok(visible), Outcome::Applied { .. }) => prop_assert_eq!(visible, all(&store.readable(), revision)),
            (Err(why), Outcome::Refused { refusal, .. }) => prop_assert_eq!(why, refusal),
            (laid, outcome) => prop_assert!(false, "{:?} and {:?}", laid, outcome),
        }
    }
}

type ReadFn<'a> = &'a dyn Fn(&View);

/// The guards on reads: a list is guarded as far as it was read, a record by its last write, and a message index by its
/// scope.
#[test]
fn a_read_conflicts_with_later_changes_to_the_data_it_read() {
    let names = |view: &View, limit| -> Vec<Key> {
        view.records(STATE, b"a", Some(b"n"), limit).unwrap().into_iter().map(|(key, _)| key).collect()
    };
    let read_fns: [(&str, ReadFn<'_>); 4] = [
        ("record", &|view| drop(view.record(&state("c")).unwrap())),
        ("list", &|view| assert_eq!(names(view, 10).len(), 3)),
        ("beginning", &|view| assert_eq!(names(view, 2), [state("b"), state("c")])),
        ("index", &|view| drop(view.entries(1, b"", None, 10).unwrap())),
    ];
    let changes: [(&str, Operation, [bool; 4]); 7] = [
        ("nothing there", put(&state("z"), "1"), [false; 4]),
        ("in front", put(&state("a1"), "1"), [false, true, true, false]),
        ("behind the beginning", put(&state("e"), "1"), [false, true, false, false]),
        ("written again", put(&state("c"), "1"), [true, true, true, false]),
        ("gone", delete(&state("c")), [true, true, true, false]),
        ("another gone", delete(&state("d")), [false, true, false, false]),
        ("entered", put_entries(&state("z"), vec![entry(1, "e", "")]), [false, false, false, true]),
    ];
    for (change_name, change, conflicts) in changes {
        for ((read_name, read), conflict) in read_fns.iter().zip(conflicts) {
            let mut store = Store::new();
            store.done(vec![put(&state("b"), "0"), put(&state("c"), "0"), put(&state("d"), "0")]);
            let (view, reads) = view_with(&store, &Pending::default());
            read(&view);
            let since = store.revision();
            assert!(reads_hold(&mut store, &reads, since), "{read_name}: nothing has changed");
            store.done(vec![change.clone()]);
            assert_eq!(reads_hold(&mut store, &reads, since), !conflict, "{read_name}, {change_name}");
        }
    }
}

/// A range of an index, a unique entry and the referrers of a record are guarded as far as they were read. Widened, the guards
/// fail at least as often.
#[test]
fn a_range_of_an_index_conflicts_only_with_changes_in_it() {
    type Change = fn(&Indexed) -> Vec<Operation>;
    type IndexReadFn = fn(&Indexed, &View);
    let changes: [(&str, Change, [bool; 5]); 10] = [
        ("another key", |at| vec![at.put("z", "9")], [false; 5]),
        ("before the range", |at| vec![at.put("z", "1")], [false; 5]),
        ("before the first", |at| vec![at.put("z", "2")], [true, true, false, false, false]),
        ("after the last", |at| vec![at.put("z", "6")], [true, false, false, true, false]),
        ("at the end, which is outside", |at| vec![at.put("z", "7")], [false; 5]),
        ("moved out", |at| vec![at.put("b", "9")], [true, false, true, false, false]),
        ("deleted", |at| vec![delete(&at.key("a"))], [true, true, false, false, false]),
        ("exchanged", |at| vec![delete(&at.key("b")), at.put("z", "5")], [true, false, true, false, false]),
        (
            "a referrer",
            |at| vec![put_references(&at.key("z"), vec![cascade(&at.key("a"))])],
            [false, false, false, false, true],
        ),
        ("another's referrer", |at| vec![put_references(&at.key("z"), vec![cascade(&at.key("b"))])], [false; 5]),
    ];
    let read_fns: [(&str, IndexReadFn); 5] = [
        ("range", |at, view| assert_eq!(view.entries(at.index, b"2", Some(b"7"), 10).unwrap().len(), 2)),
        ("first", |at, view| assert_eq!(view.entries(at.index, b"2", Some(b"7"), 1).unwrap().len(), 1)),
        ("taken", |at, view| assert!(view.owner(at.unique, b"5").unwrap().is_some())),
        ("free", |at, view| assert!(view.owner(at.unique, b"6").unwrap().is_none())),
        ("referrers", |at, view| assert_eq!(view.referrers(&at.key("a"), 10).unwrap(), [])),
    ];
    for (change_name, change, conflicts) in changes {
        for ((read_name, read), conflict) in read_fns.into_iter().zip(conflicts) {
            let mut store = Store::new();
            let indexed = Indexed::create(&mut store);
            store.done(vec![indexed.put("a", "3"), indexed.put("b", "5")]);
            let (view, reads) = view_with(&store, &Pending::default());
            read(&indexed, &view);
            let since = store.revision();
            store.done(change(&indexed));
            assert_eq!(reads_hold(&mut store, &reads, since), !conflict, "{read_name}, {change_name}");
            let mut widened: Vec<_> = reads.lock().unwrap().others(since).collect();
            index_range::widen(&mut widened);
            assert!(matches!(widened[..], [Compare::Scope { .. }]), "{read_name}: {widened:?}");
            assert!(!(conflict && store.holds(widened)), "{read_name}, {change_name}");
        }
    }
}

/// Records with an index and a unique index on the same field.
struct Indexed {
    records: ScopeId,
    index: u32,
    unique: u32,
}

impl Indexed {
    fn create(store: &mut Store) -> Self {
        let records = store.new_scope(ScopeSettings::default());
        let indexed = Self { records, index: records.scope + 1, unique: records.scope + 2 };
        let scopes = [ScopeId::new(keyspace::ENTRIES, indexed.index), ScopeId::new(keyspace::UNIQUE, indexed.unique)];
        store.done(scopes.map(|scope| set_scope(scope, ScopeSettings::default())).into());
        indexed
    }

    fn key(&self, name: &str) -> Key {
        self.records.key(name.as_bytes())
    }

    fn put(&self, name: &str, field: &str) -> Operation {
        put_entries(&self.key(name), vec![entry(self.index, field, ""), unique(self.unique, field)])
    }
}

/// Reading one's own write needs no guard, unless the result depends on what was there before, as a version or a list does.
#[test]
fn reading_own_writes_needs_a_guard_only_if_it_depends_on_committed_data() {
    let mut store = Store::new();
    store.done(vec![put(&state("a"), "0"), put(&state("b"), "0")]);
    let mut pending = Pending::default();
    let written = [put(&state("a"), "1"), delete(&state("b")), put(&state("c"), "1")];
    assert!(matches!(buffer(&store, &mut pending, &written), StageOutcome::Taken(..)));
    let since = store.revision();
    let (view, reads) = view_with(&store, &pending);
    assert_eq!(view.record(&state("b")).unwrap(), None);
    assert!(reads.lock().unwrap().is_empty());
    let record = view.record(&state("a")).unwrap().unwrap();
    assert_eq!((record.version, record.create_revision, record.mod_revision), (2, 1, UNCOMMITTED));
    let (view, listed) = view_with(&store, &pending);
    assert_eq!(view.records(STATE, b"", None, 10).unwrap().len(), 2);
    store.done(vec![delete(&state("b"))]);
    assert!(reads_hold(&mut store, &reads, since));
    assert!(!reads_hold(&mut store, &listed, since));
    store.done(vec![put(&state("a"), "2")]);
    assert!(!reads_hold(&mut store, &reads, since));
}

/// Each write of a key again costs as much as the first, however many others are pending.
#[test]
fn a_put_replaces_a_pending_put_without_reading_the_other_records() {
    let store = Store::new();
    let reads_for_a_second_put = |others: usize| {
        let mut pending = Pending::default();
        let written: Vec<Operation> = (0..=others).map(|number| put(&state(&number.to_string()), "1")).collect();
        buffer(&store, &mut pending, &written);
        let (source, reads) = source_with(&store, &Pending::default(), others + 1);
        assert!(matches!(buffer_on(&store, &source, &mut pending, &[put(&state("0"), "2")]), StageOutcome::Taken(..)));
        reads.lock().unwrap().len()
    };
    assert_eq!(reads_for_a_second_put(100), reads_for_a_second_put(0));
}

#[test]
fn a_unique_entry_that_a_transaction_has_given_up_again_is_guarded_when_read() {
    let mut store = Store::new();
    let indexed = Indexed::create(&mut store);
    let mut pending = Pending::default();
    for field in ["first", "second"] {
        assert!(matches!(buffer(&store, &mut pending, &[indexed.put("mine", field)]), StageOutcome::Taken(..)));
    }
    let since = store.revision();
    let (view, reads) = view_with(&store, &pending);
    assert_eq!(view.owner(indexed.unique, b"first").unwrap(), None);
    store.done(vec![indexed.put("theirs", "first")]);
    assert!(!reads_hold(&mut store, &reads, since));
}

/// The pages of a list become one guarded range. If that is too long for a compare, the whole scope is guarded. Reads that need
/// too many guards are refused.
#[test]
fn tracked_reads_are_merged_and_bounded() {
    let mut store = Store::new();
    for hundred in 0..12 {
        store.done((0..100).map(|n| put(&state(&format!("{hundred:02}{n:02}")), "x")).collect());
    }
    let (view, reads) = view_with(&store, &Pending::default());
    let list = |view: &View, end: Option<&[u8]>| {
        let mut start = Vec::new();
        loop {
            let page = view.records(STATE, &start, end, 64).unwrap();
            let Some((last, _)) = page.last() else { break };
            start = [last.user_bytes().as_ref(), &[0]].concat();
        }
    };
    list(&view, Some(b"10"));
    let since = store.revision();
    let ranges = |reads: &SharedReads| {
        let tracked: Vec<Compare> = reads.lock().unwrap().others(since).collect();
        let of = |compare: &Compare| if let Compare::Unchanged { count, .. } = compare { Some(*count) } else { None };
        tracked.iter().map(of).collect::<Vec<_>>()
    };
    assert_eq!(ranges(&reads), [Some(1_000)], "joined");
    assert!(reads_hold(&mut store, &reads, since));
    list(&view, None);
    assert_eq!(ranges(&reads), [None], "the scope");
    assert_eq!(reads.lock().unwrap().len(), 1);
    assert!(reads_hold(&mut store, &reads, since));
    for n in 0..98 {
        view.record(&state(&format!("none{n}"))).unwrap();
    }
    view.record(&state("none0")).expect("asked again it takes no more room");
    let refused = (0..3).map(|n| view.record(&state(&format!("more{n}")))).find_map(Result::err);
    assert!(matches!(refused, Some(Error::Refused(why)) if why.contains("has read more than can be checked")));
}
