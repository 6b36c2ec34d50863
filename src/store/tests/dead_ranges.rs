//! Scans jump over long runs of tombstones, and must still show every key that lives at their revision.
//!
//! With the feature `sabotage`, `MESHSTORE_SABOTAGE=dead-range-kept` makes both tests fail.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use meshstore_store::{EngineKind, Options, View};
use meshstore_test_support::sim_disk::SimDisk;
use proptest::{collection::vec, prelude::*};

use super::harness::{Bench, Model, key, options, value};

const KEYS: u32 = 300;

#[derive(Clone, Debug)]
enum Action {
    Put(u32),
    /// Deletes consecutive keys: the first key, and how many.
    DeleteRun(u32, u32),
    /// Like `DeleteRun`, and then puts a key, in one spilled revision.
    Spill(u32, u32, u32),
    Freeze,
    /// Steps this worker several times.
    Step(usize, u8),
    Open,
    /// Reads from an open view, and as the writer: view, start, limit.
    Read(usize, u32, usize),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => (0..KEYS).prop_map(Action::Put),
        5 => (0..KEYS, 1..KEYS).prop_map(|(start, length)| Action::DeleteRun(start, length)),
        4 => (0..KEYS, 0..KEYS, 0..KEYS).prop_map(|(start, length, live)| Action::Spill(start, length, live)),
        2 => Just(Action::Freeze),
        3 => (0..3usize, 1..6u8).prop_map(|(worker, steps)| Action::Step(worker, steps)),
        6 => Just(Action::Open),
        12 => (0..4usize, 0..KEYS / 2, 1..4usize).prop_map(|(view, start, limit)| Action::Read(view, start, limit)),
    ]
}

fn open() -> Bench {
    let options = Options { flush_bytes: 1 << 30, ..options("/data/store", EngineKind::Memory) };
    Bench::open(Arc::new(SimDisk::new(1)), options, Model::default()).unwrap()
}

fn check_read(bench: &Bench, view: Option<&View>, start_number: u32, limit: usize) {
    let start = key(start_number);
    let expected = |revision| -> Vec<_> {
        bench.model.at(revision).into_iter().filter(|(key, _)| *key >= start).take(limit).collect()
    };
    if let Some(view) = view {
        let end = key(KEYS - start_number);
        let last: Vec<_> =
            bench.model.at(view.revision()).into_iter().rev().filter(|(key, _)| *key < end).take(limit).collect();
        assert_eq!(view.range_back(b"", Some(&end), limit).unwrap(), last, "backwards at {}", view.revision());
        assert_eq!(view.range(&start, None, limit).unwrap(), expected(view.revision()), "revision {}", view.revision());
    }
    assert_eq!(bench.store.range_latest(&start, None, limit).unwrap(), expected(bench.model.revision));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn scans_over_runs_of_tombstones_are_what_the_model_says(actions in vec(action(), 1..80)) {
        let mut bench = open();
        // A flush keeps only tombstones of keys that are in a file.
        bench.write((0..KEYS).map(|number| (key(number), Some(value("first")))));
        bench.flush().unwrap();
        let mut views = Vec::new();
        for action in actions {
            match action {
                Action::Put(number) => bench.put(number, "live"),
                Action::DeleteRun(start, length) => bench.write((start..start + length).map(|number| (key(number), None))),
                Action::Spill(start, length, live) => {
                    let deletions = (start..start + length).map(|number| (key(number), None)).collect();
                    bench.spill(vec![deletions, vec![(key(live), Some(value("spilled")))]]);
                }
                Action::Freeze => bench.freeze(),
                Action::Step(worker, steps) => { for _ in 0..steps { bench.step(worker).unwrap(); } }
                Action::Open => views.insert(0, bench.store.view(bench.model.revision).unwrap()),
                Action::Read(view, start, limit) => check_read(&bench, views.get(view), start, limit),
            }
        }
    }
}

/// At each revision exactly one key lives, somewhere among the tombstones.
#[test]
#[ignore = "second tier"]
fn readers_find_the_live_key_while_the_writer_moves_it() {
    const REVISIONS: u64 = 20_000;
    let live_key = |revision: u64| key((revision * 37 % u64::from(KEYS)) as u32);
    let bench = open();
    let store = &bench.store;
    store.write(1, (0..KEYS).map(|number| (key(number), None)).chain([(live_key(1), Some(value("")))]).collect());
    let published = AtomicU64::new(1);
    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                loop {
                    let revision = published.load(Ordering::Acquire);
                    let found = store.view(revision).unwrap().range(&key(0), None, 2).unwrap();
                    assert_eq!(found, [(live_key(revision), value(""))], "revision {revision}");
                    if revision == REVISIONS {
                        return;
                    }
                }
            });
        }
        for revision in 2..=REVISIONS {
            store.write(revision, vec![(live_key(revision - 1), None), (live_key(revision), Some(value("")))]);
            published.store(revision, Ordering::Release);
            thread::yield_now();
        }
    });
}
