//! Timestamps for the expiry of leases, which stay correct if the machine was suspended.
//!
//! Timers do not advance while the machine is suspended, but leases expire. So a timestamp is kept twice: by a timer, which wakes
//! the waiting task, and by a clock that also counts suspended time, which decides whether the timestamp has passed.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

/// Returns the time since a fixed moment, including the time in which the machine was suspended.
pub(crate) type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// How often waiting tasks check the clock, in case the machine was suspended.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The machine's clock.
pub(crate) fn system() -> Clock {
    Arc::new(meshstore_api::uptime::uptime)
}

/// A point in time, on both tokio's timer and the clock that counts suspended time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timestamp {
    pub(crate) timer: Instant,
    clock: Duration,
}

impl Timestamp {
    pub(crate) fn now(clock: &Clock) -> Self {
        Self { timer: Instant::now(), clock: clock() }
    }

    pub(crate) fn after(self, time: Duration) -> Self {
        Self { timer: self.timer + time, clock: self.clock + time }
    }

    pub(crate) fn has_passed(self, clock: &Clock) -> bool {
        Instant::now() >= self.timer || clock() >= self.clock
    }

    /// Waits until the timestamp has passed. If the machine was suspended, this may return up to a second late.
    pub(crate) async fn wait(self, clock: &Clock) {
        while !self.has_passed(clock) {
            sleep_until(self.timer.min(Instant::now() + POLL_INTERVAL)).await;
        }
    }
}
