//! Random sequences of writes, freezes, worker steps, views and restarts: each read must equal the model.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use meshstore_platform::{Disk, disk::RealDisk};
use meshstore_store::{EngineKind, Options, View};
use meshstore_test_support::sim_disk::SimDisk;
use proptest::{collection::vec, prelude::*};

use super::{
    harness::{Bench, Model, latest, mixed_key, noise, options},
    parts::read_as_base_and_runs,
};

#[derive(Clone, Debug)]
enum Action {
    Write(Vec<(u32, bool)>),
    Freeze,
    /// Steps this worker several times.
    Step(usize, u8),
    /// Opens a view this many revisions back.
    Open(u64),
    Close(usize),
    /// Reads from an open view: view, start, end, limit.
    Read(usize, u32, u32, usize),
    Durable(u64),
    Restart(bool),
    /// Deletes this many keys from the first on, which empties whole parts.
    Clear(u32, u32),
    /// On a disk that is short of space, each flush is followed by a compaction of the parts that it changes.
    Short(bool),
    Rewrite,
}

const KEYS: u32 = 40;

fn key(number: u32) -> Bytes {
    mixed_key(number, KEYS / 2)
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => vec((0..KEYS, prop::bool::weighted(0.75)), 0..12).prop_map(Action::Write),
        3 => Just(Action::Freeze),
        12 => (0..3usize, 1..6u8).prop_map(|(worker, steps)| Action::Step(worker, steps)),
        4 => (0..3u64).prop_map(Action::Open),
        2 => (0..8usize).prop_map(Action::Close),
        8 => (0..8usize, 0..KEYS, 0..=KEYS, 0..30usize).prop_map(|(view, from, to, limit)| Action::Read(view, from, to, limit)),
        1 => (0..4u64).prop_map(Action::Durable),
        2 => any::<bool>().prop_map(Action::Restart),
        1 => (0..KEYS, 1..KEYS / 2).prop_map(|(first, count)| Action::Clear(first, count)),
        2 => prop::bool::weighted(0.7).prop_map(Action::Short),
        1 => Just(Action::Rewrite),
    ]
}

struct Run {
    bench: Bench,
    disk: Arc<dyn Disk>,
    options: Options,
    views: VecDeque<View>,
    is_short: bool,
}

impl Run {
    fn new(disk: Arc<dyn Disk>, options: Options) -> Self {
        let bench = Bench::open(disk.clone(), options.clone(), Model::default()).unwrap();
        Self { bench, disk, options, views: VecDeque::new(), is_short: false }
    }

    fn act(mut self, action: &Action) -> Self {
        match action {
            Action::Write(pairs) => {
                // Long enough that files have several blocks, and the base several parts.
                let value = |number: u32| noise(self.bench.model.revision << 32 | u64::from(number), 1_300);
                let pairs: Vec<_> =
                    pairs.iter().map(|(number, put)| (key(*number), put.then(|| value(*number)))).collect();
                self.bench.write(pairs);
            }
            Action::Clear(first, count) => self.bench.write((*first..first + count).map(|number| (key(number), None))),
            Action::Short(short) => {
                // A shortage of space would end the open views.
                self.views.clear();
                self.is_short = *short;
                self.bench.store.set_short_of_space(*short);
            }
            Action::Rewrite => {
                self.bench.store.rewrite();
            }
            Action::Freeze => self.bench.freeze(),
            Action::Step(worker, steps) => {
                for _ in 0..*steps {
                    self.bench.step(*worker).unwrap();
                }
            }
            Action::Open(_) if self.is_short => self.bench.check_latest(),
            Action::Open(back) => {
                let revision = self.bench.model.revision.saturating_sub(*back);
                match self.bench.store.view(revision) {
                    Ok(view) => self.views.push_back(view),
                    Err(error) => assert!(revision < self.bench.store.status().oldest_revision, "{error}"),
                }
            }
            Action::Close(view) => drop(self.views.remove(*view)),
            Action::Read(view, from, to, limit) => self.read(*view, *from, *to, *limit),
            Action::Durable(behind) => {
                let index = self.bench.model.index.saturating_sub(*behind);
                self.bench.durable.send_replace(index);
            }
            Action::Restart(clean) => return self.restart(*clean),
        }
        self
    }

    fn read(&self, view: usize, from: u32, to: u32, limit: usize) {
        let Some(view) = self.views.get(view) else { return };
        let content = self.bench.model.at(view.revision());
        for key in (0..KEYS).map(key) {
            assert_eq!(view.get(&key).unwrap(), content.get(&key).cloned(), "{key:?} at {}", view.revision());
        }
        let start = key(from);
        let end = key(to);
        let expected: Vec<_> = content
            .iter()
            .filter(|(key, _)| **key >= start && **key < end)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        let first: Vec<_> = expected.iter().take(limit).cloned().collect();
        assert_eq!(view.range(&start, Some(&end), limit).unwrap(), first, "revision {}", view.revision());
        let last: Vec<_> = expected.iter().rev().take(limit).cloned().collect();
        assert_eq!(view.range_back(&start, Some(&end), limit).unwrap(), last, "revision {}", view.revision());
    }

    /// Restarts from the newest checkpoint on disk, and replays the log after it.
    fn restart(mut self, clean: bool) -> Self {
        self.views.clear();
        let Self { bench, disk, options, views, .. } = self;
        let flushed = *bench.store.flushed().borrow();
        let model = if clean { bench.close().unwrap() } else { bench.model.clone() };
        let bench = Bench::open(disk.clone(), options.clone(), model).unwrap();
        let checkpoint = bench.store.checkpoint().unwrap_or_default();
        assert_eq!(flushed.unwrap_or_default(), checkpoint.position);
        assert_eq!(latest(&bench.store), bench.model.at(checkpoint.revision));
        assert_eq!(read_as_base_and_runs(&disk, &options.directory), (checkpoint.clone(), latest(&bench.store)));
        for (revision, pairs) in bench.model.writes.clone() {
            if revision > checkpoint.revision {
                bench.store.write(revision, pairs);
            }
        }
        bench.durable.send_replace(bench.model.index);
        Self { bench, disk, options, views, is_short: false }
    }

    fn end(mut self) {
        self.bench.check_latest();
        self.bench.durable.send_replace(u64::MAX);
        for view in 0..self.views.len() {
            self.read(view, 0, KEYS, usize::MAX);
        }
        self.bench.flush().unwrap();
        for view in 0..self.views.len() {
            self.read(view, 0, KEYS, usize::MAX);
        }
        self.views.clear();
        self.bench.settle().unwrap();
        self.bench.check_latest();
        self.bench.check_view(self.bench.model.revision);
        let status = self.bench.store.status();
        assert_eq!((status.frozen_tables, status.undo_bytes, status.open_views), (0, 0, 0));
    }
}

fn small(options: Options) -> Options {
    Options { flush_bytes: 8 << 10, compact_bytes: 2_000, compact_runs: 3, ..options }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn reads_are_what_the_model_says_in_memory(actions in vec(action(), 1..120)) {
        let disk = SimDisk::new(1);
        let run = Run::new(Arc::new(disk), small(options("/data/store", EngineKind::Memory)));
        actions.iter().fold(run, Run::act).end();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn reads_are_what_the_model_says_on_sled(actions in vec(action(), 1..120)) {
        let directory = tempfile::tempdir().unwrap();
        let run = Run::new(Arc::new(RealDisk), small(options(directory.path().join("store"), EngineKind::Sled)));
        actions.iter().fold(run, Run::act).end();
    }
}
