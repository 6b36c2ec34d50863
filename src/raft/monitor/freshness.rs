//! The age of this node's data, for reads with bounded staleness.
//!
//! The age is the time since the latest moment at which this node is *known* to have been up to date: it has now
//! applied everything that any node had applied by then. The arrival of a heartbeat does not prove that, since a
//! delayed heartbeat would make old data look fresh. So each response to an append carries a *pulse* (process id,
//! monotonic time), and the next append on that connection echoes it, which proves that the append was sent after the
//! pulse. The append also carries the leader's commit index at send time, and how long ago the leader last heard from a
//! quorum. (Otherwise a leader that is partitioned together with one follower would look fresh forever.) Once that
//! index is applied here, this node is up to date as of the pulse's time minus the quorum's age.
//!
//! Raft's commit index in the same message cannot be used: openraft may build a message, and then wait for the previous
//! response. The index would then be older than the pulse that is sent with it.
//!
//! A leader may apply later than its followers. Then its age is measured in the same way, from the send times of its
//! own appends.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};

use meshstore_api::proto::v1::Pulse;
use meshstore_platform::Clock;

/// The leader's commit index, and how recently a quorum has confirmed its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lead {
    /// How long ago it heard from a quorum, in milliseconds, rounded up.
    pub quorum_age_ms: u64,
    /// No node had applied more than this index when that quorum responded, under this leader or an earlier one. It is committed.
    pub applied_index: u64,
}

/// Measures the age of this node's data from the pulses that the leader echoes.
pub struct Freshness {
    clock: Arc<dyn Clock>,
    /// A random number for this process. Pulses of an earlier process are ignored, since its monotonic clock had another origin.
    process: u64,
    samples: Mutex<Samples>,
    /// Returns this node's [`Lead`] while it leads. Set once Raft runs.
    lead: OnceLock<Box<dyn Fn() -> Option<Lead> + Send + Sync>>,
}

#[derive(Default)]
struct Samples {
    /// The latest time (monotonic) as of which this node is known to be up to date.
    covered: Option<Duration>,
    /// (time, index) pairs, in order: each time becomes `covered` once its index is applied.
    pending: VecDeque<(Duration, u64)>,
}

/// The maximum number of pending samples. If there are more, every second one is dropped, so the age may look greater
/// than it is for a while. The newest is always kept, since the next query of the age may come much later.
const MAX_PENDING: usize = 64;

impl Freshness {
    /// Starts with an unknown age, and picks the random number of this process.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        // The low half of 128 random bits is random enough to tell one process from the next.
        let process = u64::try_from(clock.random() & u128::from(u64::MAX)).unwrap_or_default();
        Self { clock, process, samples: Mutex::default(), lead: OnceLock::new() }
    }

    /// The clock by which ages are measured.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// The random id of this process.
    pub fn process(&self) -> u64 {
        self.process
    }

    /// A pulse with the current time, to be sent in a response to the leader.
    pub fn pulse(&self) -> Pulse {
        let at_ms = u64::try_from(self.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        Pulse { life: self.process, at_ms }
    }

    /// Sets the function behind `lead`. Only the first call counts.
    pub fn set_lead(&self, source: impl Fn() -> Option<Lead> + Send + Sync + 'static) {
        let _ = self.lead.set(Box::new(source));
    }

    /// This node's [`Lead`]; `None` if it has not yet applied an entry of its own term, or does not lead. Also records
    /// a sample for the age of the leader's own data.
    pub fn lead(&self) -> Option<Lead> {
        let now = self.clock.monotonic();
        let leadership = self.lead.get()?()?;
        self.record_sample(now, leadership);
        Some(leadership)
    }

    /// Records an append from the leader. `echo` is the pulse that it echoes, so it was sent after that pulse.
    /// `leadership` is the leader's state at send time.
    pub fn heard(&self, echo: Option<Pulse>, leadership: Option<Lead>) {
        // A pulse from the future was never sent by this node.
        let is_from_this_process = |echo: &Pulse| echo.life == self.process && echo.at_ms <= self.pulse().at_ms;
        let Some(echo) = echo.filter(is_from_this_process) else { return };
        let Some(leadership) = leadership else { return };
        self.record_sample(Duration::from_millis(echo.at_ms), leadership);
    }

    /// Records a leader state that was read later than the time `after`.
    fn record_sample(&self, after: Duration, leadership: Lead) {
        let mut at = after.saturating_sub(Duration::from_millis(leadership.quorum_age_ms));
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((before, _)) = samples.pending.pop_back_if(|(_, index)| *index == leadership.applied_index) {
            at = at.max(before);
        }
        if samples.pending.len() >= MAX_PENDING {
            let mut keep = false;
            samples.pending.retain(|_| {
                keep = !keep;
                keep
            });
        }
        samples.pending.push_back((at, leadership.applied_index));
    }

    /// Whether this process has heard from a leader, or was one.
    pub fn has_heard(&self) -> bool {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.covered.is_some() || !samples.pending.is_empty()
    }

    /// The age of what is applied up to `applied_index`, in milliseconds, rounded up; `u64::MAX` if nothing is known.
    pub fn age_ms(&self, applied_index: u64) -> u64 {
        let now = self.clock.monotonic();
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some((at, _)) = samples.pending.front().copied().filter(|(_, index)| *index <= applied_index) {
            samples.pending.pop_front();
            samples.covered = samples.covered.max(Some(at));
        }
        samples.covered.map_or(u64::MAX, |at| whole_ms(now.saturating_sub(at)))
    }
}

/// A duration in milliseconds, rounded up, so that no age looks smaller than it is.
pub fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use meshstore_platform::clock::testing::ManualClock;

    use super::*;

    fn lead(quorum_age_ms: u64, applied_index: u64) -> Option<Lead> {
        Some(Lead { quorum_age_ms, applied_index })
    }

    #[test]
    fn age_counts_from_the_response_before_a_heartbeat_whose_index_is_applied() {
        let clock = Arc::new(ManualClock::default());
        let freshness = Freshness::new(clock.clone());
        let at = |at_ms| {
            clock.set_ms(at_ms);
            Some(freshness.pulse())
        };
        freshness.heard(None, lead(0, 10));
        freshness.heard(Some(Pulse { life: 9, at_ms: 1 }), lead(0, 10));
        freshness.heard(Some(Pulse { at_ms: freshness.pulse().at_ms + 1, ..freshness.pulse() }), lead(0, 10));
        assert_eq!(freshness.age_ms(100), u64::MAX, "no heartbeat is known to be recent");
        freshness.heard(at(1_000), lead(40, 10));
        freshness.heard(at(1_050), None);
        freshness.heard(at(1_100), lead(0, 20));
        clock.set_ms(1_200);
        assert_eq!(freshness.age_ms(9), u64::MAX, "index 10 is not applied yet");
        assert_eq!(freshness.age_ms(10), 240, "the first heartbeat, and the leader's own age");
        assert_eq!(freshness.age_ms(25), 100);
        clock.set_ms(3_200);
        assert_eq!(freshness.age_ms(25), 2_100);
    }

    #[test]
    fn the_latest_heartbeat_counts_however_many_are_pending() {
        let clock = Arc::new(ManualClock::default());
        let freshness = Freshness::new(clock.clone());
        for (heartbeat, index) in
            (1..=1_000).map(|heartbeat| (heartbeat, 5)).chain((1_001..=2_000).map(|heartbeat| (heartbeat, heartbeat)))
        {
            clock.set_ms(heartbeat * 100);
            freshness.heard(Some(freshness.pulse()), lead(0, index));
        }
        assert!(freshness.samples.lock().unwrap().pending.len() <= MAX_PENDING);
        assert_eq!(freshness.age_ms(5), 100_000, "the last heartbeat with this index");
        assert!(freshness.age_ms(1_900) < 20_000, "not all moments are kept, but some are");
        assert_eq!(freshness.age_ms(2_000), 0);
    }
}
