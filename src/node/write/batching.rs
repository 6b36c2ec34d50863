//! Decides how many proposals a log entry waits for.
//!
//! An entry costs each node as much as a few dozen small proposals. So while many callers write, an entry waits briefly
//! for half of them. They then take turns in two groups: one is replicated and synced while the other is applied and
//! makes its next calls. Waiting for all of them would leave disk and CPU idle in turn.
//!
//! The number of callers is estimated from the proposals that were recently pending at once. A pause, or a wait that times out,
//! resets the estimate, so a single caller does not keep waiting for others.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// Up to this many callers, no entry waits.
const FEW_CALLERS: usize = 8;
/// How long an entry waits for each proposal that it expects.
const WAIT_PER_PROPOSAL: Duration = Duration::from_micros(60);
/// The longest wait. It is small compared with a round trip between distant nodes.
const MAX_WAIT: Duration = Duration::from_millis(5);
/// The estimate loses this fraction (1/32) with each entry, so that it follows a falling load.
const DECAY_DIVISOR: usize = 32;

/// The batching policy of one proposer.
#[derive(Default)]
pub(super) struct Batching(Mutex<Load>);

#[derive(Default)]
struct Load {
    /// The proposals that have no outcome yet.
    pending: usize,
    /// The estimated number of callers.
    callers: usize,
    /// Set while nothing is pending.
    idle_since: Option<Instant>,
}

/// What the next entry waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchTarget {
    pub(super) proposals: usize,
    /// Counted from the arrival of its first proposal.
    pub(super) max_wait: Duration,
}

/// Counts a proposal as pending until it is dropped.
pub(super) struct Pending<'b>(&'b Batching);

impl Batching {
    /// Counts a new proposal.
    pub(super) fn begin(&self) -> Pending<'_> {
        let mut load = self.load();
        if load.idle_since.take().is_some_and(|since| since.elapsed() > MAX_WAIT) {
            load.callers = 0;
        }
        load.pending += 1;
        load.callers = load.callers.max(load.pending);
        Pending(self)
    }

    /// What the next entry should wait for; `None` if it should be submitted at once.
    pub(super) fn target(&self) -> Option<BatchTarget> {
        let callers = self.load().callers;
        let proposals = callers / 2;
        let max_wait = WAIT_PER_PROPOSAL.saturating_mul(u32::try_from(proposals).unwrap_or(u32::MAX)).min(MAX_WAIT);
        (callers > FEW_CALLERS).then_some(BatchTarget { proposals, max_wait })
    }

    /// Records that an entry is submitted with this many proposals.
    pub(super) fn packed(&self, target: BatchTarget, proposals: usize) {
        let mut load = self.load();
        let still_expected =
            if proposals >= target.proposals { load.callers - load.callers.div_ceil(DECAY_DIVISOR) } else { 0 };
        load.callers = load.pending.max(still_expected);
    }

    fn load(&self) -> MutexGuard<'_, Load> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let mut load = self.0.load();
        load.pending -= 1;
        load.idle_since = (load.pending == 0).then(Instant::now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The policy right after this many concurrent proposals have had their outcomes.
    fn after_burst(callers: usize) -> Batching {
        let batching = Batching::default();
        drop((0..callers).map(|_| batching.begin()).collect::<Vec<_>>());
        batching
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_waits_briefly_for_half_of_many_callers() {
        assert_eq!(after_burst(FEW_CALLERS).target(), None);
        assert_eq!(after_burst(64).target(), Some(BatchTarget { proposals: 32, max_wait: 32 * WAIT_PER_PROPOSAL }));
        assert_eq!(after_burst(10_000).target().unwrap().max_wait, MAX_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_caller_of_a_burst_waits_only_once() {
        let batching = after_burst(64);
        let _pending = batching.begin();
        batching.packed(batching.target().unwrap(), 32);
        batching.packed(batching.target().unwrap(), 1);
        assert_eq!(batching.target(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_estimate_follows_a_load_that_still_meets_its_target() {
        let batching = after_burst(2 * FEW_CALLERS);
        for _ in 0..FEW_CALLERS {
            batching.packed(batching.target().unwrap(), FEW_CALLERS);
        }
        assert_eq!(batching.target(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_after_a_pause_does_not_wait() {
        let batching = after_burst(64);
        tokio::time::advance(2 * MAX_WAIT).await;
        let _pending = batching.begin();
        assert_eq!(batching.target(), None);
    }
}
