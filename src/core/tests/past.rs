//! Histories, compared with copies of each state and with the commits that apply has reported.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Error,
    error::Fault,
    model::{
        Key, OperationResult, Record, Refusal, ScopeId, features,
        transaction::{Operation, Origin, Put, ScopeSettings},
    },
};
use meshstore_core::{
    Change, Commit, View,
    constants::DELETES,
    history::{self, EPOCH_GAP, History, Past},
    key_index,
    view::Source,
};
use meshstore_test_support::state_machine::*;
use proptest::prelude::*;

fn present(store: &Store) -> View {
    View::new(store.revision(), Box::new(store.readable()))
}

fn keep(store: &mut Store, scope: ScopeId) {
    store.done(history::begin(scope, Default::default(), None).into());
}

fn history_of(store: &Store, scope: ScopeId) -> History {
    History::of(&present(store), scope).unwrap().unwrap()
}

fn all(view: &View, scope: ScopeId) -> Result<Vec<(Key, Record)>, Error> {
    view.records(scope, &[], None, usize::MAX)
}

/// One of the test keys. Some are prefixes of others, and contain bytes that need escaping.
fn nth_key(scope: ScopeId, n: u8) -> Key {
    scope.key(&[n / 4, 0, 0xFF, 0][..=usize::from(n % 4)])
}

const KEYS: u8 = 48;

#[derive(Clone, Debug)]
enum Step {
    /// Writes keys by number. `None` deletes the record; `Some` puts it, and says whether it expires.
    Write(BTreeMap<u8, Option<bool>>),
    Expire,
    /// Compacts the history up to `percent` of the revisions, and drops the changes if `drops` is set.
    Compact {
        percent: u64,
        drops: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        30 => prop::collection::btree_map(0..KEYS, prop::option::weighted(0.8, any::<bool>()), 1..30).prop_map(Step::Write),
        2 => Just(Step::Expire),
        1 => (0..60_u64, any::<bool>()).prop_map(|(percent, drops)| Step::Compact { percent, drops }),
    ]
}

fn take(store: &mut Store, scope: ScopeId, step: Step) {
    store.wall_ms += 10;
    match step {
        Step::Write(writes) => {
            let operation = |(n, write)| match write {
                None => delete(&nth_key(scope, n)),
                Some(true) => put_ttl(&nth_key(scope, n), 1, vec![]),
                Some(false) => put(&nth_key(scope, n), &store.revision().to_string().repeat(200)),
            };
            store.done(writes.into_iter().map(operation).collect());
        }
        Step::Expire => drop(store.pass(store.now_ms + 1)),
        Step::Compact { percent, drops } => {
            let until = store.revision() * percent / 100;
            let put = history_of(store, scope).compacted(&present(store), until).unwrap().put();
            store.done(
                [put].into_iter().chain(drops.then_some(Operation::DropChanges { scope, from: 0, until })).collect(),
            );
        }
    }
}

fn replay(view: &View, history: History, mut after: u64) -> Vec<Commit> {
    let mut commits = Vec::new();
    while after < view.revision() {
        let next = history::next_commits(view, &[history], after, |_| true, history::COMMITS_BYTES).unwrap();
        let history::NextCommits::Small(next) = next else {
            panic!("the revision after {after} does not fit in memory")
        };
        commits.extend(next.commits);
        after = next.until;
    }
    commits
}

fn changes(commit: &Commit, filter: impl Fn(&Key) -> bool) -> bool {
    commit.changes.iter().any(|change| matches!(change, Change::Record { key, .. } if filter(key)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_kept_revision_is_as_it_was(steps in prop::collection::vec(step(), 1..70), is_table: bool, from in 0..KEYS, to in 0..KEYS) {
        let mut store = Store::new();
        let scope = if is_table { STATE } else { store.new_scope(ScopeSettings::default()) };
        let index = (!is_table).then_some(Operation::IndexKeys { scope });
        store.done([put(&nth_key(scope, 5), "from before the history")].into_iter().chain(index).collect());
        keep(&mut store, scope);
        let mut states = BTreeMap::new();
        let mut revision_by_time = BTreeMap::new();
        let mut commits = Vec::new();
        for step in steps {
            take(&mut store, scope, step);
            states.insert(store.revision(), all(&present(&store), scope).unwrap());
            revision_by_time.insert(store.wall_ms, store.revision());
            commits.extend(store.applied.commits.iter().filter(|commit| changes(commit, |key| key.scope() == scope)).cloned());
        }

        crate::spills::check_bounded_replay(store.batches(), 20_000);
        let view = present(&store);
        let history = history_of(&store, scope);
        let at = |revision| Past::view(view.clone(), revision, |_| None).unwrap();
        let span = nth_key(scope, from)..nth_key(scope, to);
        for (&revision, state) in &states {
            let past = at(revision);
            if revision < history.start.revision {
                assert_eq!(all(&past, scope), Err(Error::ViewTooOld { revision, oldest: history.start.revision }));
                continue;
            }
            assert_eq!(&all(&past, scope).unwrap(), state);
            let part: Vec<_> = state.iter().filter(|(key, _)| span.contains(key)).take(9).cloned().collect();
            assert_eq!(past.records(scope, &span.start.user_bytes(), Some(&span.end.user_bytes()), 9).unwrap(), part);
            assert_eq!(key_index::count(&past, scope, &[], None).unwrap(), state.len() as u64);
            let count = key_index::count(&past, scope, &span.start.user_bytes(), Some(&span.end.user_bytes())).unwrap();
            assert_eq!(count, state.iter().filter(|(key, _)| span.contains(key)).count() as u64);
            let one = state.iter().find(|(key, _)| *key == span.start).map(|(_, record)| record.clone());
            assert_eq!(past.record(&span.start).unwrap(), one);
        }
        for (&at_ms, revision) in revision_by_time.iter().filter(|(_, revision)| **revision >= history.start.revision) {
            let found = history.revision_at(&view, at_ms).unwrap().unwrap();
            assert_eq!(all(&at(found), scope).unwrap(), states[revision]);
        }
        commits.retain(|commit| commit.revision > history.start.revision);
        assert_eq!(replay(&view, history, history.start.revision), commits);
        let last = |until| history.last_change_of(&view, &span.start, until).unwrap().map(|change| change.revision);
        let listed: Vec<_> = std::iter::successors(last(u64::MAX), |revision| last(revision - 1)).collect();
        let of_key = commits.iter().rev().filter(|commit| changes(commit, |key| *key == span.start));
        assert_eq!(listed, of_key.map(|commit| commit.revision).collect::<Vec<_>>());

        store.done(history.stop().into());
        store.done(vec![put(&span.start, "not kept"), Operation::DropChanges { scope, from: 0, until: u64::MAX }]);
        for derived in [history::changes_scope(scope), history::replacements_scope(scope)] {
            assert_eq!(store.account(derived).count, 0);
        }
    }
}

#[test]
fn the_pairs_of_a_change_are_frozen() {
    let mut store = Store::new();
    store.done_one(put(&key("k"), "old"));
    keep(&mut store, STATE);
    store.wall_ms = 7;
    store.done_one(delete(&key("k")));
    let pairs = [history::changes_scope(STATE), history::replacements_scope(STATE)];
    let pairs = pairs.map(|scope| store.derived(scope.keyspace, scope.scope).remove(0));
    let text = pairs.map(|(key, value)| format!("{key:x} {value:x}"));
    assert_eq!(
        text,
        [
            "00000000000000036b 4d535f01001600000022ac3c6507067465737465720101036f6c640101010000000000",
            "6b00010000000000000003 0000000000000001"
        ]
    );
}

#[test]
fn a_history_ends_with_its_scope() {
    let mut store = Store::new();
    let scope = store.new_scope(ScopeSettings::default());
    keep(&mut store, scope);
    store.done_one(put(&scope.key(b"k"), "v"));
    store.done_one(drop_scope(scope));
    assert_eq!(History::all(&present(&store)).unwrap(), []);
    assert!(!store.state.meta().is_live(history::changes_scope(scope)));
    assert_eq!(store.refused(vec![Operation::KeepChanges { scope, keep: true }]), Refusal::NoSuchScope(scope));
}

#[test]
fn revisions_that_a_restore_may_have_lost_are_not_served() {
    let mut store = Store::new();
    keep(&mut store, STATE);
    store.done_one(put(&key("k"), "in the backup"));
    let last = store.revision();
    store.wall_ms += 10;
    store.done(vec![Operation::RaiseRevision { to: 2 * EPOCH_GAP }, put(&key("k"), "after the restore")]);
    let read = |revision| Past::view(present(&store), revision, |_| None)?.record(&key("k"));
    assert_eq!(read(last).unwrap().unwrap().value, "in the backup");
    assert!(matches!(read(last + 1), Err(Error::ViewTooOld { .. })));
    assert!(!history_of(&store, STATE).covers(&present(&store), last + 1).unwrap());
    let compacted = history_of(&store, STATE).compacted(&present(&store), last + 1).unwrap();
    let revision = compacted.revision_at(&present(&store), store.wall_ms - 1).unwrap().unwrap();
    assert_eq!(read(revision).unwrap().unwrap().value, "in the backup");
}

#[test]
fn an_import_keeps_numbers_from_before_its_revision() {
    let mut store = Store::new();
    let origin = Origin { create_revision: 40, mod_revision: 90, version: 3 };
    let import = Operation::Import { key: key("k"), put: Put::default(), origin };
    assert_eq!(store.refused(vec![import.clone()]), Refusal::NotWritable(key("k")));
    store.done(vec![Operation::RaiseRevision { to: 100 }, import]);
    store.done(vec![Operation::RaiseRevision { to: 5 }, put(&key("k"), "v"), Operation::RaiseRevision { to: 900 }]);
    let record = store.record(&key("k")).unwrap();
    assert_eq!([record.create_revision, record.mod_revision, record.version, store.revision()], [40, 101, 4, 101]);
}

#[test]
fn a_large_deletion_or_expiry_is_one_revision() {
    let mut store = Store::new();
    let fill = |store: &mut Store| {
        store.done_one(put_ttl(&key("lease"), 1, vec![]));
        store
            .done((0..DELETES).map(|n| put_references(&key(&format!("k{n}")), vec![cascade(&key("lease"))])).collect());
    };
    fill(&mut store);
    let raise = |deleted_records| Operation::RaiseLimits { deleted_records, replaced_bytes: 0 };
    assert!(matches!(store.refused(vec![raise(4_096), delete_all(STATE)]), Refusal::TooManyReferrers(_)));
    assert_eq!(store.done(vec![raise(4_097), delete_all(STATE)])[1], OperationResult::Deleted(4_097));
    fill(&mut store);
    store.done_one(put(&features::key(features::HISTORY), ""));
    assert_eq!(store.pass(1).iter().map(|commit| commit.changes.len()).collect::<Vec<_>>(), [4_097]);
}

#[test]
fn a_version_that_is_imported_again_is_counted_once() {
    let mut store = Store::new();
    let scope = store.new_scope(ScopeSettings { history: 5, ..ScopeSettings::default() });
    let origin = Origin { create_revision: 1, mod_revision: 1, version: 1 };
    for _ in 0..3 {
        store.done_one(Operation::Import { key: scope.key(b"k"), put: Put::default(), origin });
    }
    let own = store.state.meta().scopes.iter().filter(|(id, _)| id.scope == scope.scope);
    assert_eq!(own.map(|(_, scope)| scope.account.count).sum::<u64>(), 2, "the record and one version");
}

/// A view that fails the test if the records of a scope are read.
struct Without(View, ScopeId);

impl Source for Without {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        assert!(!key.starts_with(&self.1.prefix()));
        Source::get(&self.0, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        assert!(!start.starts_with(&self.1.prefix()));
        self.0.range(start, end, limit)
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        assert!(!start.starts_with(&self.1.prefix()));
        self.0.range_back(start, end, limit)
    }

    fn fault(&self, fault: Fault) -> Error {
        self.0.fault(fault)
    }
}

#[test]
fn a_key_index_counts_without_the_records() {
    let mut store = Store::new();
    let scope = store.new_scope(ScopeSettings::default());
    let nth = |n: u16| scope.key(&n.to_be_bytes());
    store.done_one(Operation::IndexKeys { scope });
    keep(&mut store, scope);
    store.done((0..900).map(|n| put(&nth(n), "v")).collect());
    let before = store.revision();
    store.done((100..800).map(|n| delete(&nth(n))).collect());
    store.done((0..400).map(|n| put(&nth(n), "again")).collect());

    let view = View::new(store.revision(), Box::new(Without(present(&store), scope)));
    assert_eq!(key_index::count(&view, scope, &[], None), Ok(500));
    assert_eq!(key_index::count(&Past::view(view, before, |_| None).unwrap(), scope, &[], None), Ok(900));
    let index = key_index::scope(scope);
    let (key, created) = store.derived(index.keyspace, index.scope).remove(1);
    assert_eq!(format!("{key:x} {created:x}"), format!("0001 {before:016x}"));
    store.done_one(drop_scope(scope));
    assert!(!store.state.meta().is_live(index));
}

#[test]
fn a_scope_with_records_gets_no_key_index() {
    let mut store = Store::new();
    let scope = store.new_scope(ScopeSettings::default());
    store.done_one(put(&scope.key(b"a"), "v"));
    store.done(vec![Operation::IndexKeys { scope }, put(&scope.key(b"b"), "v")]);
    assert_eq!(key_index::count(&present(&store), scope, &[], None), Ok(2));
    assert_eq!(store.refused(vec![Operation::IndexKeys { scope: STATE }]), Refusal::NoSuchScope(STATE));
}
