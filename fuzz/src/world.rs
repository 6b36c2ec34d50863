//! The environment of a case: an in-memory disk and a manual clock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore_platform::{Clock, Environment, executor::Threads, net::RealNet};
use meshstore_test_support::sim_disk::SimDisk;

/// The fixed value that the clock returns in place of a random number.
pub const CHANCE: u128 = 0x1234_5678_9abc_def0;

/// A manual clock: monotonic time, in milliseconds, moves only by `advance`. Wall time is always 0.
#[derive(Default)]
pub struct HandClock(AtomicU64);

impl HandClock {
    pub fn advance(&self, ms: u64) {
        self.0.fetch_add(ms, Relaxed);
    }
}

impl Clock for HandClock {
    fn wall_ms(&self) -> u64 {
        0
    }
    fn random(&self) -> u128 {
        CHANCE
    }
    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Relaxed))
    }
}

/// An environment with the given disk and clock. Its executor and network are real, but no target uses them.
pub fn environment(disk: &SimDisk, clock: Arc<HandClock>) -> Environment {
    Environment { disk: Arc::new(disk.clone()), clock, executor: Arc::new(Threads::default()), net: Arc::new(RealNet) }
}
