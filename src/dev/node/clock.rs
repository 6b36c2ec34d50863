//! A wall clock with skew and drift. The monotonic clock is unaffected, as it is when somebody sets the system time.

use std::{sync::Arc, time::Duration};

use meshstore_platform::Clock;

use super::Orders;

pub(super) struct FaultyClock {
    pub(super) real: Arc<dyn Clock>,
    pub(super) orders: Orders,
}

impl Clock for FaultyClock {
    fn wall_ms(&self) -> u64 {
        let now_ms = self.real.wall_ms();
        let faults = &self.orders.borrow().faults;
        let drift_ms =
            faults.drift.map_or(0.0, |drift| now_ms.saturating_sub(drift.since_ms) as f64 * (drift.rate - 1.0));
        now_ms.saturating_add_signed(faults.skew_ms).saturating_add_signed(drift_ms as i64)
    }

    fn random(&self) -> u128 {
        self.real.random()
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }
}
