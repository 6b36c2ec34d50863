//! Makes the state machine lag behind the log, as it does while storage cannot keep up.

use meshstore_api::model::Position;
use meshstore_core::Commit;
use meshstore_raft::state_machine::Observer;
use tokio::time::Instant;

use super::Orders;

/// How long apply may run between two stalls: long enough for the state machine, which polls, to notice.
const RUN_MS: u128 = 30;

pub(super) struct SlowApply {
    orders: Orders,
    started_at: Instant,
}

impl SlowApply {
    pub(super) fn new(orders: Orders) -> Self {
        Self { orders, started_at: Instant::now() }
    }
}

impl Observer for SlowApply {
    fn committed(&self, _: Position, _: &[Commit]) {}

    fn holds_up_apply(&self) -> bool {
        let stall_ms = self.orders.borrow().faults.apply_delay.as_millis();
        self.started_at.elapsed().as_millis() % (stall_ms + RUN_MS) < stall_ms
    }
}
