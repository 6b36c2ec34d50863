//! Apply in bounded memory gives the same outcomes, changes, pairs and hash as apply in memory.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{
        Key, OperationResult, Refusal, ScopeId, features, keyspace,
        proposal::{Action, Batch},
        transaction::{Operation, Put, ScopeSettings, Transaction},
    },
};
use meshstore_core::{
    Base, BoundedApplied, Change, ChangedRecords, Commit, MemoryBound, State, View,
    constants::DELETES,
    history::{self, History, NextCommits},
};
use meshstore_store::{Pair, Spill, SpillSpace};
use meshstore_test_support::state_machine::*;

fn empty_view() -> View {
    View::new(0, Box::new(Store::new().readable()))
}

fn all_changes(commit: &dyn ChangedRecords, view: &View) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut collect = |change| {
        changes.push(change);
        Ok(true)
    };
    commit.scan(view, &[], None, &mut collect).unwrap();
    changes
}

/// Removes the entries of user-defined indexes, which a large commit leaves out.
fn without_user_indexes(mut changes: Vec<Change>) -> Vec<Change> {
    for change in &mut changes {
        let Change::Record { old, new, .. } = change else { continue };
        for record in old.iter_mut().chain(new) {
            record.entries.retain(|entry| entry.scope < keyspace::FIRST_DYNAMIC_SCOPE);
        }
    }
    changes
}

/// A base that asserts that each spill is sorted. A node searches and flushes a spill as it is, whereas a map would
/// sort it.
#[derive(Default)]
struct SortedSpills(Pairs);

impl Base for SortedSpills {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.0.get(key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        self.0.range(start, end, limit)
    }

    fn write(&mut self, revision: u64, pairs: Vec<Pair>) -> Result<(), Fault> {
        self.0.write(revision, pairs)
    }

    fn write_spill(&mut self, revision: u64, spill: Arc<Spill>) -> Result<(), Fault> {
        let pairs: Vec<Pair> = spill.range(&[], None, false).collect::<Result<_, _>>()?;
        assert!(pairs.is_sorted_by(|(a, _), (b, _)| a < b), "a spill is not sorted");
        self.write(revision, pairs)
    }
}

/// Applies a log in memory, and within this many bytes for each entry, and compares the two. Returns how many commits were large.
pub(crate) fn check_bounded_replay<'b>(log: impl IntoIterator<Item = &'b Batch>, bytes: usize) -> usize {
    let disk = Arc::new(meshstore_test_support::sim_disk::SimDisk::new(1));
    let space = SpillSpace { disk, directory: "/data".into(), floor_bytes: 0 };
    space.disk.create_dir_all(Path::new("/data")).unwrap();
    let bound = MemoryBound { bytes, space, is_watchable: &|_| true };
    let view = empty_view();
    let mut expected_state = State::default();
    let mut expected_pairs = Pairs::default();
    let mut state = State::default();
    let mut pairs = SortedSpills::default();
    let mut large_count = 0;
    for batch in log {
        let expected = expected_state.apply(&mut expected_pairs, batch).unwrap();
        let BoundedApplied { applied, large_commits } = state.apply_bounded(&mut pairs, batch, &[], &bound).unwrap();
        assert_eq!(applied.outcomes, expected.outcomes);
        assert_eq!(applied.commits.len(), expected.commits.len());
        for (commit, expected) in applied.commits.iter().zip(&expected.commits) {
            let Some(large) = large_commits.iter().find(|large| large.revision() == commit.revision) else {
                assert_eq!(commit, expected);
                continue;
            };
            assert_eq!(all_changes(large, &view), without_user_indexes(all_changes(expected, &view)));
            assert_eq!(*commit, outline(expected));
        }
        large_count += large_commits.len();
        assert_eq!(state.meta(), expected_state.meta());
        assert_eq!(state.next_expiry_ms(&pairs).unwrap(), expected_state.next_expiry_ms(&expected_pairs).unwrap());
    }
    assert!(pairs.0 == expected_pairs, "the pairs differ");
    large_count
}

fn outline(commit: &Commit) -> Commit {
    let of_change = |change: &Change| match change.clone() {
        Change::Record { key, new, .. } => new.is_some().then_some(Change::Record { key, old: None, new }),
        dropped => Some(dropped),
    };
    Commit { revision: commit.revision, changes: commit.changes.iter().filter_map(of_change).collect() }
}

fn nth(scope: ScopeId, n: usize) -> Key {
    scope.key(format!("{n:05}").as_bytes())
}

/// A scope with a history and an index of its keys.
fn scope_with_history(store: &mut Store) -> ScopeId {
    let scope = store.new_scope(ScopeSettings::default());
    store.done(vec![Operation::IndexKeys { scope }]);
    store.done(history::begin(scope, Default::default(), None).into());
    scope
}

#[test]
fn a_large_deletion_and_its_refusals_do_not_depend_on_the_memory() {
    let mut store = Store::new();
    let scope = scope_with_history(&mut store);
    // Some records cascade from earlier ones in the range, and some from later ones.
    let references = |n: usize| if n % 7 == 1 { vec![cascade(&nth(scope, n * 14 % 595))] } else { vec![] };
    store.done((0..600).map(|n| put_references(&nth(scope, n), references(n))).collect());
    store.done(vec![put_references(&key("holder"), vec![restrict(&nth(scope, 3))])]);

    assert!(matches!(store.refused(vec![delete_all(scope)]), Refusal::Restricted { .. }));
    let written_again = vec![delete_all(scope), put(&nth(scope, 5), "again")];
    assert_eq!(store.refused(written_again), Refusal::KeyWrittenTwice(nth(scope, 5)));
    assert_eq!(store.refused(vec![delete_all(scope), drop_scope(scope)]), Refusal::KeyWrittenTwice(nth(scope, 0)));
    let results = store.done(vec![
        put(&scope.key(b"new"), "stays"),
        delete_range(scope, "00000", "00590"),
        range_all(scope, 100),
        get(&nth(scope, 2)),
        delete(&key("holder")),
    ]);
    assert_eq!(results[3], OperationResult::Record(None));
    assert_eq!(check_bounded_replay(store.batches(), 40_000), 2);
}

#[test]
fn index_entries_are_spilled_in_the_order_of_their_keys() {
    let mut store = Store::new();
    let descending = |n: usize| entry(keyspace::INDEX_MESSAGE_TIME, &format!("{:05}", 600 - n), "");
    store.done((0..600).map(|n| put_entries(&nth(STATE, n), vec![descending(n)])).collect());
    assert_eq!(check_bounded_replay(store.batches(), 40_000), 1);
}

#[test]
fn an_expiry_beyond_the_usual_limits_does_not_depend_on_the_memory() {
    let mut store = Store::new();
    let scope = scope_with_history(&mut store);
    store.done(vec![put(&features::key(features::HISTORY), ""), put_ttl(&key("lease"), 5, vec![])]);
    store.done((0..=DELETES).map(|n| put_references(&nth(scope, n), vec![cascade(&key("lease"))])).collect());
    assert_eq!(deleted(&store.pass(5)).len(), DELETES + 2);
    assert_eq!(check_bounded_replay(store.batches(), 1 << 20), 2);
}

#[test]
fn the_transactions_of_an_entry_share_its_memory() {
    let mut store = Store::new();
    for n in 0..10 {
        store.done(vec![Operation::Put { key: nth(STATE, n), put: Put::value(vec![0; 30_000]) }]);
    }
    let deletion = |n| store.proposal(Action::Transact(Transaction::blind(vec![delete(&nth(STATE, n))])));
    let deletions = (0..10).map(deletion).collect();
    store.apply(deletions);
    assert_eq!(check_bounded_replay(store.batches(), 100_000), 7);
}

#[test]
fn a_history_returns_a_large_revision_in_pieces_until_it_is_compacted() {
    let mut store = Store::new();
    let scope = scope_with_history(&mut store);
    store.done((0..100).map(|n| put(&nth(scope, n), "value")).collect());
    let start = store.revision();
    store.done(vec![put(&nth(scope, 0), "small")]);
    store.done(vec![delete_all(scope)]);
    let deletion = store.applied.commits[0].clone();
    let present = |store: &Store| View::new(store.revision(), Box::new(store.readable()));
    let view = present(&store);
    let history = History::of(&view, scope).unwrap().unwrap();
    let next = |after| history::next_commits(&view, &[history], after, |_| true, 2_000).unwrap();

    assert!(matches!(next(start), NextCommits::Small(small) if small.until == start + 1 && small.commits.len() == 1));
    let NextCommits::Large(large) = next(start + 1) else { panic!("the deletion was read whole") };
    assert_eq!((large.revision(), all_changes(&large, &view)), (deletion.revision, deletion.changes.clone()));
    assert_eq!(large.find(&view, &nth(scope, 42)).unwrap().as_ref(), deletion.changes.get(42));
    assert_eq!(large.find(&view, &key("elsewhere")).unwrap(), None);

    store.done(vec![history.compacted(&view, deletion.revision).unwrap().put()]);
    let uncovered = meshstore_api::Error::NoLongerCovered { revision: start + 1, oldest: deletion.revision };
    assert_eq!(large.find(&present(&store), &nth(scope, 42)), Err(uncovered));
}
