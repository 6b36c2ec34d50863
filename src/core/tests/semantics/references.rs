//! References are checked after the last operation. A deletion also deletes the records that reference its target by cascade.

use std::cell::Cell;

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{
        OperationResult, Refusal, keyspace,
        proposal::{Action, Batch},
        transaction::{ScopeSettings, Transaction},
    },
};
use meshstore_core::{Base, State};
use meshstore_test_support::state_machine::*;

#[test]
fn a_referenced_record_must_exist() {
    let mut store = Store::new();
    let a = key("a");
    let b = key("b");
    let missing = Refusal::MissingReference { referrer: a.clone(), missing: b.clone() };
    assert_eq!(store.refused(vec![put_references(&a, vec![cascade(&b)])]), missing);
    assert_eq!(store.refused(vec![put_references(&a, vec![restrict(&b)])]), missing);
}

#[test]
fn the_referrer_may_be_put_before_its_target() {
    let mut store = Store::new();
    let a = key("a");
    let b = key("b");
    store.done(vec![put_references(&a, vec![restrict(&b)]), put(&b, "")]);
    assert_eq!(store.done_one(referrers(&b, 10)), OperationResult::Keys(vec![a]));
}

#[test]
fn a_target_deleted_in_the_same_transaction_is_missing() {
    let mut store = Store::new();
    let a = key("a");
    let b = key("b");
    let c = key("c");
    store.done(vec![put(&b, "")]);
    let missing = |referrer: &_| Refusal::MissingReference { referrer: Clone::clone(referrer), missing: b.clone() };
    assert_eq!(store.refused(vec![delete(&b), put_references(&a, vec![restrict(&b)])]), missing(&a));
    assert_eq!(store.refused(vec![delete(&b), put_references(&c, vec![cascade(&b)])]), missing(&c));
}

#[test]
fn a_deletion_sees_a_referrer_that_was_put_after_earlier_deletions() {
    let mut store = Store::new();
    let [first, second, target, referrer] = ["first", "second", "target", "referrer"].map(key);
    store.done(vec![put(&first, ""), put(&second, ""), put(&target, "")]);
    let operations =
        vec![delete(&first), delete(&second), put_references(&referrer, vec![cascade(&target)]), delete(&target)];
    assert_eq!(store.refused(operations), Refusal::KeyWrittenTwice(referrer));
}

#[test]
fn a_cascade_deletes_all_transitive_referrers() {
    let mut store = Store::new();
    let root = key("root");
    let child = key("child");
    let grandchild = key("grandchild");
    let other = key("other");
    store.done(vec![
        put(&root, ""),
        put(&other, ""),
        put_references(&child, vec![cascade(&root), cascade(&other)]),
        put_references(&grandchild, vec![cascade(&child)]),
    ]);
    assert_eq!(store.done_one(delete(&root)), OperationResult::Deleted(3));
    assert!(store.exists(&other));
    assert_eq!(store.account(STATE).count, 1);
    assert_eq!(store.derived(keyspace::REFERRERS, 0), []);
}

#[test]
fn cycles_are_deleted_as_a_whole() {
    let mut store = Store::new();
    let a = key("a");
    let b = key("b");
    let c = key("c");
    store.done(vec![
        put_references(&a, vec![cascade(&c), cascade(&a)]),
        put_references(&b, vec![cascade(&a)]),
        put_references(&c, vec![cascade(&b)]),
    ]);
    assert_eq!(store.done_one(delete(&b)), OperationResult::Deleted(3));
    assert_eq!(store.account(STATE).count, 0);
}

#[test]
fn restrict_refuses_while_a_referrer_is_left() {
    let mut store = Store::new();
    let target = key("target");
    let referrer = key("referrer");
    store.done(vec![put(&target, ""), put_references(&referrer, vec![restrict(&target)])]);
    let held = Refusal::Restricted { key: target.clone(), referrer: referrer.clone() };
    assert_eq!(store.refused(vec![delete(&target)]), held);
    assert_eq!(store.refused(vec![delete_range(STATE, "t", "u")]), held);
    store.done(vec![put(&target, "overwriting is not deleting")]);
    store.done(vec![delete(&target), delete(&referrer)]);
}

#[test]
fn restrict_counts_only_from_outside_the_closure() {
    let mut store = Store::new();
    let root = key("root");
    let child = key("child");
    let holder = key("holder");
    store.done(vec![
        put(&root, ""),
        put_references(&child, vec![cascade(&root)]),
        put_references(&holder, vec![cascade(&child), restrict(&root)]),
    ]);
    assert_eq!(store.done_one(delete(&root)), OperationResult::Deleted(3));

    store.done(vec![put(&root, ""), put_references(&child, vec![cascade(&root)])]);
    store.done(vec![put_references(&holder, vec![restrict(&child)])]);
    assert_eq!(store.refused(vec![delete(&root)]), Refusal::Restricted { key: child, referrer: holder });
}

#[test]
fn a_restrict_reference_to_itself_does_not_block_a_deletion() {
    let mut store = Store::new();
    let a = key("a");
    store.done(vec![put_references(&a, vec![restrict(&a)])]);
    assert_eq!(store.done_one(delete(&a)), OperationResult::Deleted(1));
}

#[test]
fn set_null_is_a_rewrite_of_the_referrer_together_with_the_delete() {
    let mut store = Store::new();
    let target = key("target");
    let referrer = key("referrer");
    for nulled_first in [true, false] {
        store.done(vec![put(&target, ""), put_references(&referrer, vec![restrict(&target)])]);
        let mut operations = vec![put(&referrer, "null"), delete(&target)];
        if !nulled_first {
            operations.reverse();
        }
        store.done(operations);
        assert_eq!((store.exists(&target), store.value(&referrer).as_deref()), (false, Some("null")));
    }
}

#[test]
fn deleting_4096_records_at_once_succeeds_and_4097_is_refused() {
    let mut store = Store::new();
    let root = key("root");
    let children: Vec<_> = (0..4_096).map(|n| key(&format!("child {n:04}"))).collect();
    store.done(vec![put(&root, "")]);
    store.done(children.iter().map(|child| put_references(child, vec![cascade(&root)])).collect());
    assert_eq!(store.refused(vec![delete(&root)]), Refusal::TooManyReferrers(root.clone()));
    assert_eq!(store.refused(vec![delete_all(STATE)]), Refusal::TooManyReferrers(root.clone()));
    store.done(vec![delete(&children[7])]);
    assert_eq!(store.done_one(delete(&root)), OperationResult::Deleted(4_096));
    assert_eq!(store.account(STATE).count, 0);
}

#[test]
fn all_deletions_of_a_transaction_share_one_limit() {
    let mut store = Store::new();
    let keys: Vec<_> = (0..4_097).map(|n| key(&format!("{n:04}"))).collect();
    store.done(keys.iter().map(|key| put(key, "")).collect());
    assert_eq!(store.refused(keys.iter().map(delete).collect()), Refusal::TooManyReferrers(keys[4_096].clone()));
    assert_eq!(store.refused(vec![delete_all(STATE)]), Refusal::TooManyReferrers(keys[4_096].clone()));
    store.done(keys.iter().skip(1).map(delete).collect());
}

#[test]
fn referrers_in_a_dropped_scope_are_ignored() {
    let mut store = Store::new();
    let target = key("target");
    let scope = store.new_scope(ScopeSettings::default());
    let in_scope = |n: usize| scope.key(format!("{n:03}").as_bytes());
    store.done(vec![put(&target, "")]);
    store.done((0..200).map(|n| put_references(&in_scope(n), vec![restrict(&target)])).collect());
    let last = key("zzz");
    store.done(vec![put_references(&last, vec![restrict(&target)])]);
    store.done(vec![drop_scope(scope)]);
    assert_eq!(store.done_one(referrers(&target, 1)), OperationResult::Keys(vec![last.clone()]).clone());
    store.done(vec![delete(&last), delete(&target)]);
}

#[test]
fn the_later_of_two_references_to_one_record_wins() {
    let mut store = Store::new();
    let target = key("target");
    let referrer = key("referrer");
    store.done(vec![put(&target, ""), put_references(&referrer, vec![restrict(&target), cascade(&target)])]);
    assert_eq!(store.done_one(referrers(&target, 9)), OperationResult::Keys(vec![referrer]));
    assert_eq!(store.done_one(delete(&target)), OperationResult::Deleted(2));
}

/// Counts the reads of apply.
struct Counting<'p> {
    pairs: &'p mut Pairs,
    gets: Cell<usize>,
    ranges: Cell<usize>,
}

impl Base for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.gets.set(self.gets.get() + 1);
        self.pairs.get(key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        self.ranges.set(self.ranges.get() + 1);
        self.pairs.range(start, end, limit)
    }

    fn write(&mut self, revision: u64, pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault> {
        self.pairs.write(revision, pairs)
    }
}

#[test]
fn a_deletion_reads_its_record_and_its_referrers_once() {
    let mut store = Store::new();
    store.done(vec![put(&key("a"), "")]);
    let proposals = vec![store.proposal(Action::Transact(Transaction::blind(vec![delete(&key("a"))])))];
    let mut pairs = store.pairs.clone();
    let mut base = Counting { pairs: &mut pairs, gets: Cell::new(0), ranges: Cell::new(0) };
    let mut state = State::from_meta(store.state.meta().clone());
    state.apply(&mut base, &Batch { log_time_ms: 0, wall_ms: 0, proposals }).unwrap();
    assert_eq!((base.gets.get(), base.ranges.get()), (1, 1));
    assert_eq!(pairs.get(key("a").as_bytes()).unwrap(), None);
}
