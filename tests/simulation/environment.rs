//! The environment of a simulated node: turmoil's network and clock, a simulated disk, and randomness from a seed.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use meshstore_api::error::Fault;
use meshstore_dev::node::Network;
use meshstore_platform::{
    Clock, Environment,
    executor::{Executor, Running, Signal, Step, Worker},
};
use meshstore_test_support::{sim_disk::SimDisk, simulated::SimNet};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::faults::DISK_STEP;

/// 2026-01-01, in milliseconds since 1970.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// How long a lagging node applies entries in each period, in milliseconds. It exceeds the interval between the node's
/// attempts to apply.
const APPLY_WINDOW_MS: u64 = 5;

/// How often a worker on a hung disk checks whether the disk has recovered.
const HUNG_POLL: Duration = Duration::from_millis(20);

/// Settings that faults change while a node runs.
pub struct Knobs {
    /// How far the wall clock is ahead, in milliseconds.
    clock_ms: AtomicI64,
    /// How long the machine has slept, in milliseconds: its clocks count that time, its timers do not.
    slept_ms: AtomicU64,
    /// Longest duration of a disk step, in microseconds.
    disk_step_us: AtomicU64,
    /// Entries are applied only once per this many milliseconds; 0 means immediately.
    apply_every_ms: AtomicU64,
    /// Whether storage loses the next record.
    loses_record: AtomicBool,
    is_disk_hung: AtomicBool,
    /// The names of the workers that have ever changed the disk.
    disk_writers: Mutex<BTreeSet<&'static str>>,
    /// The faults of the node's links, as `meshstore dev` injects them.
    pub network: Network,
}

impl Default for Knobs {
    fn default() -> Self {
        let knobs = Self {
            clock_ms: AtomicI64::new(0),
            slept_ms: AtomicU64::new(0),
            disk_step_us: AtomicU64::new(0),
            apply_every_ms: AtomicU64::new(0),
            loses_record: AtomicBool::new(false),
            is_disk_hung: AtomicBool::new(false),
            disk_writers: Mutex::default(),
            network: Network::default(),
        };
        knobs.set_disk_step(DISK_STEP);
        knobs
    }
}

impl Knobs {
    pub fn set_clock(&self, ahead_ms: i64) {
        self.clock_ms.store(ahead_ms, Ordering::SeqCst);
    }

    pub fn sleep(&self, time: Duration) {
        self.slept_ms.fetch_add(u64::try_from(time.as_millis()).unwrap(), Ordering::SeqCst);
    }

    pub fn set_disk_step(&self, max: Duration) {
        self.disk_step_us.store(u64::try_from(max.as_micros()).unwrap(), Ordering::SeqCst);
    }

    pub fn set_disk_hung(&self, is_hung: bool) {
        self.is_disk_hung.store(is_hung, Ordering::SeqCst);
    }

    /// Whether a worker is stuck. One thread runs all nodes, so a write cannot block; instead, a worker that writes is
    /// not scheduled.
    fn is_stuck(&self, worker: &str) -> bool {
        self.is_disk_hung.load(Ordering::SeqCst) && self.disk_writers.lock().unwrap().contains(worker)
    }

    pub fn set_apply_every(&self, period: Duration) {
        self.apply_every_ms.store(u64::try_from(period.as_millis()).unwrap(), Ordering::SeqCst);
    }

    pub fn holds_up_apply(&self) -> bool {
        let now_ms = u64::try_from(turmoil::sim_elapsed().unwrap_or_default().as_millis()).unwrap();
        let in_period = now_ms.checked_rem(self.apply_every_ms.load(Ordering::SeqCst));
        in_period.is_some_and(|in_period| in_period >= APPLY_WINDOW_MS)
    }

    pub fn lose_next_record(&self) {
        self.loses_record.store(true, Ordering::SeqCst);
    }

    /// Whether storage loses a record now.
    pub fn take_loss(&self) -> bool {
        self.loses_record.swap(false, Ordering::SeqCst)
    }
}

/// The environment of a node with this disk.
pub fn environment(disk: &SimDisk, knobs: &Arc<Knobs>, seed: u64) -> Environment {
    let rng = |salt| Mutex::new(StdRng::seed_from_u64(seed ^ salt));
    Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock { rng: rng(0), knobs: knobs.clone() }),
        executor: Arc::new(SlowTasks { rng: rng(1), knobs: knobs.clone(), disk: disk.clone() }),
        net: Arc::new(SimNet),
    }
}

/// An environment to read a disk after the run.
pub fn offline(disk: &SimDisk) -> Environment {
    environment(disk, &Arc::default(), 0)
}

struct SimClock {
    rng: Mutex<StdRng>,
    knobs: Arc<Knobs>,
}

impl Clock for SimClock {
    fn wall_ms(&self) -> u64 {
        let ahead_ms = self.knobs.clock_ms.load(Ordering::SeqCst);
        (EPOCH_MS + u64::try_from(self.monotonic().as_millis()).unwrap()).saturating_add_signed(ahead_ms)
    }

    fn random(&self) -> u128 {
        self.rng.lock().unwrap().random()
    }

    fn monotonic(&self) -> Duration {
        turmoil::sim_elapsed().unwrap_or_default() + Duration::from_millis(self.knobs.slept_ms.load(Ordering::SeqCst))
    }
}

/// Runs background tasks so that every step takes a while, as on a real disk. So a crash can hit a node whose disk lacks writes
/// that other nodes have seen.
struct SlowTasks {
    rng: Mutex<StdRng>,
    disk: SimDisk,
    knobs: Arc<Knobs>,
}

impl Executor for SlowTasks {
    fn start(&self, name: &'static str, worker: Box<dyn Worker>, signal: Signal) -> Running {
        let mut rng = StdRng::seed_from_u64(self.rng.lock().unwrap().random());
        let knobs = self.knobs.clone();
        let disk = self.disk.clone();
        let (sender, running) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            // The receiver is gone if the node has already stopped.
            let _ = sender.send(drive_slowly(name, worker, signal, &mut rng, &knobs, &disk).await);
        });
        running
    }
}

async fn drive_slowly(
    name: &'static str,
    mut worker: Box<dyn Worker>,
    signal: Signal,
    rng: &mut StdRng,
    knobs: &Knobs,
    disk: &SimDisk,
) -> Result<(), Fault> {
    loop {
        tokio::time::sleep(pause(rng, knobs)).await;
        while knobs.is_stuck(name) {
            tokio::time::sleep(HUNG_POLL).await;
        }
        let operations = disk.operations();
        let step = worker.step()?;
        if disk.operations() > operations {
            knobs.disk_writers.lock().unwrap().insert(name);
        }
        match step {
            Step::Again => {}
            Step::Wait => signal.raised().await,
            Step::WaitFor(time) => drop(tokio::time::timeout(time, signal.raised()).await),
            Step::Done => return Ok(()),
        }
    }
}

/// Usually up to a few milliseconds; now and then the disk stalls.
fn pause(rng: &mut StdRng, knobs: &Knobs) -> Duration {
    let step_us = knobs.disk_step_us.load(Ordering::SeqCst).max(1);
    let most_us = if rng.random_bool(0.01) { step_us * 20 } else { step_us };
    Duration::from_micros(rng.random_range(0..most_us))
}
