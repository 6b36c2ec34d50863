//! Time and random numbers. No other part of a node gets them directly from the operating system.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meshstore_api::uptime::uptime;

/// A source of time and random numbers.
pub trait Clock: Send + Sync + 'static {
    /// Wall time, in milliseconds since 1970. It may jump.
    fn wall_ms(&self) -> u64;
    /// 128 random bits, for ids.
    fn random(&self) -> u128;
    /// Time since some fixed moment. It never goes back, and it keeps running while the machine is suspended, since
    /// leases expire and leaders are replaced during that time. Timers and tokio's `Instant` stop during a suspend. So
    /// use this clock to measure an age or to enforce a deadline, and use timers only for waiting.
    fn monotonic(&self) -> Duration;
}

/// The machine's clock and random numbers.
pub struct RealClock;

#[expect(clippy::disallowed_methods, reason = "this is the one place that asks the machine for time and chance")]
impl Clock for RealClock {
    fn wall_ms(&self) -> u64 {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }

    fn random(&self) -> u128 {
        rand::random()
    }

    fn monotonic(&self) -> Duration {
        uptime()
    }
}

/// A clock for tests.
#[cfg(any(test, feature = "testing"))]
pub mod testing {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::{Clock, Duration};

    /// A monotonic clock that a test sets, in milliseconds.
    #[derive(Default)]
    pub struct ManualClock(AtomicU64);

    impl ManualClock {
        /// Sets the time since the start.
        pub fn set_ms(&self, ms: u64) {
            self.0.store(ms, Relaxed);
        }
    }

    impl Clock for ManualClock {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn random(&self) -> u128 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.0.load(Relaxed))
        }
    }
}
