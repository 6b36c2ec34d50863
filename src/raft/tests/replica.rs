//! A replica without a network: log, store and state machine, opened in the order in which a node opens them, on a disk that can
//! crash. The test steps the workers by hand, so a seed causes the same changes of the disk every time.

use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    path::Path,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream;
use meshstore_api::{
    error::Fault,
    model::{Position, key},
};
use meshstore_core::integrity::Accounts;
use meshstore_platform::{Clock, Environment, Step, Worker, executor::Tasks};
use meshstore_raft::{
    log::{
        Log,
        adapter::LogStore,
        {self},
    },
    monitor::divergence::Checks,
    network::snapshot::SnapshotSource,
    peer::{SnapshotReceiver, SnapshotSink},
    state_machine::{Machine, Observer, Snapshot, SnapshotData, SnapshotMeta, snapshot::Receiver},
    types::{LogEntry, StoredMembership, StoredVote, log_id_of, position_of},
    wire::SnapshotHead,
};
use meshstore_store::{EngineKind, Options, Store};
use meshstore_test_support::sim_disk::SimDisk;
use openraft::{
    StorageHelper,
    storage::{RaftLogStorage, RaftStateMachine},
};
use tokio::{runtime::Runtime, task::JoinHandle};

pub const CLUSTER: u128 = 0xC1;

/// The observable state, which must be equal on all replicas at the same index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedState {
    pub applied: Position,
    pub revision: u64,
    pub hash: u128,
    pub pairs: BTreeMap<Bytes, Bytes>,
}

/// A clock that only moves when a test advances it.
#[derive(Clone, Default)]
struct ManualClock(Arc<AtomicU64>);

impl Clock for ManualClock {
    fn wall_ms(&self) -> u64 {
        0
    }
    fn random(&self) -> u128 {
        0x1234_5678_9abc_def0
    }
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}

pub struct Replica {
    pub log: Log,
    pub machine: Machine,
    workers: Vec<Box<dyn Worker>>,
    clock: ManualClock,
    runtime: Arc<Runtime>,
}

impl Replica {
    /// Opens everything as `node::start` does. Limits are small, so that a few entries fill batches, segments and files.
    pub fn open(disk: &SimDisk) -> Result<Self, Fault> {
        Self::open_observed(disk, None)
    }

    pub fn open_observed(disk: &SimDisk, observer: Option<Arc<dyn Observer>>) -> Result<Self, Fault> {
        let clock = ManualClock::default();
        let environment = Environment {
            disk: Arc::new(disk.clone()),
            clock: Arc::new(clock.clone()),
            executor: Arc::new(Tasks::default()),
            ..Environment::real()
        };
        let small = log::Options { segment_bytes: 4096, batch_bytes: 1500, tail_bytes: 2000 };
        let (log, writer, _) = Log::open(&environment, Path::new("/data/mesh_consensus_log"), small)?;
        let options = Options {
            engine: EngineKind::Memory,
            merge_pairs: 4,
            compact_bytes: 800,
            compact_runs: 3,
            ..Options::new("/data/storage", CLUSTER)
        };
        let (store, workers) = Store::open(&environment, options, Arc::new(Accounts), log.durable_index())?;
        if let Some(checkpoint) = store.checkpoint() {
            log.set_purge_floor(checkpoint.position);
        }
        // Nothing needs to handle faults here, since callers get them, too.
        let machine = Machine::open(environment, store, Checks::new(4_096), observer, Arc::new(drop))?;
        let workers = [writer].into_iter().chain(workers.into_iter().map(|(_, worker, _)| worker)).collect();
        let runtime = Arc::new(tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap());
        Ok(Self { log, machine, workers, clock, runtime })
    }

    /// Does what openraft does with log and state machine at its start: compares them, reapplies committed entries, and purges
    /// what a snapshot has replaced.
    pub fn recover(&mut self) -> Result<(), Fault> {
        let mut log = LogStore::new(self.log.clone());
        let mut machine = self.machine.clone();
        let recovered = async move { StorageHelper::new(&mut log, &mut machine).with_id(1).get_initial_state().await };
        self.finish(recovered)?.map(drop).map_err(|error| Fault::new(error.to_string()))
    }

    /// Steps each worker once, and raises the purge floor after a flush, as a node does. Returns whether there was nothing to do.
    fn pass(&mut self) -> Result<bool, Fault> {
        let mut idle = true;
        for worker in &mut self.workers {
            idle &= worker.step()? != Step::Again;
        }
        if let Some(flushed) = *self.store().flushed().borrow() {
            self.log.set_purge_floor(flushed);
        }
        Ok(idle)
    }

    /// Steps all workers until none has anything to do.
    pub fn settle(&mut self) -> Result<(), Fault> {
        for _ in 0..10_000 {
            // A pass without work may still have raised the purge floor, so it takes two of them.
            if self.pass()? && self.pass()? {
                return Ok(());
            }
        }
        panic!("the workers never settle");
    }

    /// Lets enough time pass for the log to write a marker.
    pub fn idle(&mut self) -> Result<(), Fault> {
        self.settle()?;
        self.clock.0.fetch_add(20, Ordering::Relaxed);
        self.settle()
    }

    /// Steps the workers until the future is ready.
    pub fn finish<T>(&mut self, future: impl Future<Output = T>) -> Result<T, Fault> {
        let runtime = self.runtime.clone();
        runtime.block_on(async {
            let mut future = pin!(future);
            loop {
                if let Poll::Ready(done) = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await {
                    return Ok(done);
                }
                self.pass()?;
                tokio::task::yield_now().await;
            }
        })
    }

    /// Runs the future as a task, and lets all tasks get as far as they can while the disk does nothing.
    pub fn begin<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let task = self.runtime.spawn(future);
        self.runtime.block_on(async {
            for _ in 0..1_000 {
                tokio::task::yield_now().await;
            }
        });
        task
    }

    pub fn store(&self) -> &Store {
        self.machine.store()
    }

    /// Appends entries, and returns when they are acknowledged.
    pub fn append(&mut self, entries: &[LogEntry]) -> Result<(), Fault> {
        let (sender, acknowledged) = tokio::sync::oneshot::channel();
        self.log.append(entries.to_vec(), |result| drop(sender.send(result)))?;
        self.finish(acknowledged)?.unwrap()
    }

    pub fn vote(&mut self, term: u64) -> Result<(), Fault> {
        let vote = StoredVote { term, node: 1, committed: true };
        let log = self.log.clone();
        self.finish(async move { log.save_vote(vote).await })?
    }

    /// Requests a purge up to this position. The log keeps what storage has not flushed yet.
    pub fn purge(&mut self, up_to: Position) -> Result<(), Fault> {
        let mut log = LogStore::new(self.log.clone());
        self.finish(async move { log.purge(log_id_of(up_to)).await })?.map_err(as_fault)?;
        self.settle()
    }

    pub fn apply(&mut self, entries: Vec<LogEntry>) -> Result<(), Fault> {
        let mut machine = self.machine.clone();
        let entries = stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
        self.finish(async move { machine.apply(entries).await })?.map_err(as_fault)
    }

    /// Freezes the memtable, and steps the workers until it is written, merged, and compacted if necessary.
    pub fn flush(&mut self) -> Result<(), Fault> {
        self.machine.freeze_now();
        self.settle()
    }

    pub fn snapshot(&mut self) -> Snapshot {
        let mut machine = self.machine.clone();
        self.finish(async move { machine.get_current_snapshot().await })
            .unwrap()
            .unwrap()
            .expect("something is flushed")
    }

    /// Receives and installs another replica's snapshot, and purges the log at the same time, as openraft does.
    pub fn install(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> Result<(), Fault> {
        let received = receive(self.store(), meta, data)?;
        let mut log = LogStore::new(self.log.clone());
        let mut machine = self.machine.clone();
        let both = async move {
            let purge = log.purge(meta.last_log_id.unwrap());
            let install = machine.install_snapshot(meta, received);
            futures_util::future::try_join(purge, install).await.map(drop)
        };
        self.finish(both)?.map_err(as_fault)?;
        self.settle()
    }

    /// Closes the replica cleanly, like a node that stops.
    pub fn close(mut self) -> Result<(), Fault> {
        let log = self.log.clone();
        let store = self.store().clone();
        let closing = self.runtime.spawn(async move { store.close().await });
        self.runtime.clone().block_on(tokio::task::yield_now());
        // Drops each worker as soon as it is done, as its thread would: others may wait for that.
        let mut working: Vec<_> = self.workers.drain(1..).collect();
        while !working.is_empty() {
            for mut worker in std::mem::take(&mut working) {
                if worker.step()? != Step::Done {
                    working.push(worker);
                }
            }
        }
        self.runtime.clone().block_on(closing).unwrap();
        let closing = self.runtime.spawn(async move { log.close().await });
        self.runtime.clone().block_on(tokio::task::yield_now());
        while self.workers[0].step()? != Step::Done {}
        self.runtime.clone().block_on(closing).unwrap()
    }

    /// The index of the next entry to apply.
    pub fn next_to_apply(&mut self) -> u64 {
        self.applied().map_or(0, |applied| applied.index + 1)
    }

    pub fn applied(&mut self) -> Option<Position> {
        self.applied_state().0
    }

    /// Applied position and membership, as openraft sees them.
    pub fn applied_state(&mut self) -> (Option<Position>, StoredMembership) {
        let mut machine = self.machine.clone();
        let (applied, membership) = self.finish(async move { machine.applied_state().await }).unwrap().unwrap();
        (applied.map(position_of), membership)
    }

    /// The index of the next entry in the log.
    pub fn next_index(&self) -> u64 {
        self.log.last().map_or(0, |last| last.index + 1)
    }

    pub fn seen(&self) -> ObservedState {
        let pairs = self.store().range_latest(b"", None, usize::MAX).unwrap();
        self.machine.with_state(|applied, meta| {
            let is_live = |key: &Bytes| key::scope_of(key).is_some_and(|scope| meta.is_live(scope));
            let pairs = pairs.into_iter().filter(|(key, _)| is_live(key)).collect();
            ObservedState { applied, revision: meta.revision, hash: meta.state_hash(), pairs }
        })
    }
}

fn as_fault(error: std::io::Error) -> Fault {
    Fault::new(error.to_string())
}

/// Sends a snapshot through bytes, as between nodes.
pub fn receive(store: &Store, meta: &SnapshotMeta, data: SnapshotData) -> Result<SnapshotData, Fault> {
    let mut sink = Receiver::new(store.clone(), Arc::new(drop)).receive()?;
    let mut reader = data.reader()?;
    while let Some(chunk) = reader.next_chunk()? {
        sink.push(&chunk)?;
    }
    let vote = StoredVote { term: u64::MAX, node: 1, committed: true }.into();
    sink.finish(&SnapshotHead { vote, transfer: 1, meta: meta.clone() })
}
