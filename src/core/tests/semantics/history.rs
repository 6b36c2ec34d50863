//! Older versions: each scope sets how many are kept.

use meshstore_api::model::{
    Key, OperationResult, ScopeId, keyspace,
    transaction::{Operation, ScopeSettings},
};
use meshstore_core::stored;
use meshstore_test_support::state_machine::*;

const DELETED: &str = "(deleted)";

fn keep(history: u32) -> ScopeSettings {
    ScopeSettings { history, ..ScopeSettings::default() }
}

/// The older versions of a key, oldest first: revision and value, or a mark where it was deleted.
fn versions(store: &Store, key: &Key) -> Vec<(u64, String)> {
    let mut prefix = vec![key.scope().keyspace];
    meshstore_api::model::key::escape(&mut prefix, &key.user_bytes());
    let pairs = store.derived(keyspace::HISTORY, key.scope().scope).into_iter();
    let pairs = pairs.filter(|(pair_key, _)| pair_key.starts_with(&prefix));
    pairs
        .map(|(pair_key, value)| {
            let record = stored::decode(&pair_key, &value).unwrap();
            assert!(pair_key.ends_with(&record.mod_revision.to_be_bytes()));
            if record.version == 0 {
                assert!(record.value.is_empty() && record.create_revision == 0, "{record:?}");
                return (record.mod_revision, DELETED.to_owned());
            }
            (record.mod_revision, String::from_utf8(record.value.to_vec()).unwrap())
        })
        .collect()
}

fn of(pairs: &[(u64, &str)]) -> Vec<(u64, String)> {
    pairs.iter().map(|(revision, value)| (*revision, (*value).to_owned())).collect()
}

#[test]
fn the_newest_n_versions_are_kept() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(2));
    let a = scope.key(b"a");
    for (value, expected) in
        [("2", of(&[])), ("3", of(&[(2, "2")])), ("4", of(&[(2, "2"), (3, "3")])), ("5", of(&[(3, "3"), (4, "4")]))]
    {
        store.done(vec![put(&a, value)]);
        assert_eq!(versions(&store, &a), expected);
    }
    assert_eq!(store.account(scope).count, 1, "history is not counted with the records");
}

#[test]
fn history_records_a_deletion_and_its_time_and_continues_with_a_new_record() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(2));
    let a = scope.key(b"a");
    store.done(vec![put(&a, "2")]);
    store.done(vec![delete(&a)]);
    assert_eq!(versions(&store, &a), of(&[(2, "2"), (3, DELETED)]));
    store.done(vec![put(&a, "4")]);
    assert_eq!(versions(&store, &a), of(&[(2, "2"), (3, DELETED)]));
    store.done(vec![put(&a, "5")]);
    assert_eq!(versions(&store, &a), of(&[(2, "2"), (3, DELETED), (4, "4")]));
    store.done(vec![put(&a, "6")]);
    // The deletion is removed together with the version that it ended.
    assert_eq!(versions(&store, &a), of(&[(4, "4"), (5, "5")]));
}

#[test]
fn deletions_do_not_count_towards_the_version_limit() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(64));
    let a = scope.key(b"a");
    for _ in 0..70 {
        store.done(vec![put(&a, "x")]);
        store.done(vec![delete(&a)]);
    }
    let (values, deletions): (Vec<_>, Vec<_>) =
        versions(&store, &a).into_iter().partition(|(_, value)| value != DELETED);
    assert_eq!((values.len(), deletions.len()), (64, 64));
    assert_eq!((values[0].0, deletions[0].0), (14, 15));
    assert_eq!(store.account(ScopeId::new(keyspace::HISTORY, scope.scope)).count, 128);
}

#[test]
fn cascades_and_expiries_keep_history_too() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(1));
    let lease = scope.key(b"lease");
    let a = scope.key(b"a");
    store.done(vec![put_ttl(&lease, 10, vec![]), put_references(&a, vec![cascade(&lease)])]);
    store.pass(10);
    assert_eq!(versions(&store, &a), of(&[(2, "referrer"), (3, DELETED)]));
    assert_eq!(versions(&store, &lease), of(&[(2, "mortal"), (3, DELETED)]));
}

#[test]
fn an_invisible_write_creates_no_version() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(3));
    let a = scope.key(b"a");
    let holder = scope.key(b"holder");
    store.done(vec![put_ttl(&a, 10, vec![]), put_references(&holder, vec![restrict(&a)])]);
    store.done(vec![Operation::Reindex { key: a.clone(), entries: vec![entry(1, "e", "")] }]);
    store.pass(10);
    assert_eq!(store.record(&a).unwrap().expires_at_ms, Some(60_010));
    assert_eq!(versions(&store, &a), []);
}

#[test]
fn a_lowered_limit_trims_at_the_next_write_and_0_clears() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(3));
    let a = scope.key(b"a");
    let b = scope.key(b"b");
    for value in ["2", "3", "4"] {
        store.done(vec![put(&a, value), put(&b, value)]);
    }
    store.done(vec![set_scope(scope, keep(1))]);
    assert_eq!(versions(&store, &a).len(), 2);
    store.done(vec![put(&a, "6")]);
    assert_eq!(versions(&store, &a), of(&[(4, "4")]));
    store.done(vec![set_scope(scope, keep(0))]);
    store.done(vec![put(&a, "8"), delete(&b)]);
    assert_eq!((versions(&store, &a), versions(&store, &b)), (vec![], vec![]));
}

#[test]
fn at_most_64_versions_are_kept() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(u32::MAX));
    assert_eq!(store.state.meta().scopes[&scope].settings.history, 64);
    let a = scope.key(b"a");
    for value in 0..70 {
        store.done(vec![put(&a, &value.to_string())]);
    }
    let kept = versions(&store, &a);
    assert_eq!((kept.len(), kept[0].1.as_str(), kept[63].1.as_str()), (64, "5", "68"));
}

#[test]
fn keyspaces_with_the_same_scope_number_have_separate_histories() {
    let mut store = Store::new();
    let one = STATE.key(b"a");
    let other = ScopeId::new(0x14, 0).key(b"a");
    store.done(vec![set_scope(STATE, keep(1)), set_scope(other.scope(), keep(1))]);
    store.done(vec![put(&one, "one"), put(&other, "other")]);
    store.done(vec![put(&one, ""), put(&other, "")]);
    assert_eq!(versions(&store, &one), of(&[(2, "one")]));
    assert_eq!(versions(&store, &other), of(&[(2, "other")]));
    assert!(store.state.meta().is_live(ScopeId::new(keyspace::HISTORY, 0)));
}

#[test]
fn keys_that_are_prefixes_of_others_stay_distinct() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(1));
    let keys = [
        scope.key(b""),
        scope.key(b"\0"),
        scope.key(b"\0\x01"),
        scope.key(b"\0\xFF"),
        scope.key(b"a"),
        scope.key(b"a\0"),
    ];
    store.done(keys.iter().map(|key| put(key, "old")).collect());
    store.done(keys.iter().map(|key| put(key, "new")).collect());
    for key in &keys {
        assert_eq!(versions(&store, key).len(), 1, "{key}");
    }
    store.done(vec![set_scope(scope, keep(0))]);
    store.done(vec![delete(&keys[0])]);
    assert_eq!(store.account(ScopeId::new(keyspace::HISTORY, scope.scope)).count, 5);
}

#[test]
fn versions_are_dropped_up_to_and_including_a_revision() {
    let mut store = Store::new();
    let scope = store.new_scope(keep(5));
    let a = scope.key(b"a");
    for operation in [put(&a, "2"), delete(&a), put(&a, "4"), put(&a, "5")] {
        store.done(vec![operation]);
    }
    let drop_until = |until| Operation::DropVersions { key: a.clone(), until };
    assert_eq!(store.done_one(drop_until(3)), OperationResult::Deleted(2));
    assert_eq!(versions(&store, &a), of(&[(4, "4")]));
    // Replicas remove the pairs of a dropped scope at different times, so the result must not count them.
    store.done(vec![Operation::DropScope { scope }]);
    assert_eq!(store.done_one(drop_until(4)), OperationResult::Deleted(0));
}
