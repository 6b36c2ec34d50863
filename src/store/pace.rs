//! Throttles background work: a steady share of a core instead of bursts.
//!
//! All nodes of a cluster flush at about the same log position, so without pauses the work that follows a flush would
//! slow down clients on all of them at once. So a worker pauses after each step, unless something is waiting for its
//! result.

use std::{
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use meshstore_platform::{Clock, Step};

use crate::index::engine::Pair;

/// The approximate number of bytes of pairs that a worker handles in one step.
pub(crate) const STEP_BYTES: usize = 1 << 20;
/// How soon to check again whether there is free space. Nothing signals that space was freed.
pub(crate) const DISK_FULL_RETRY: Duration = Duration::from_secs(1);
/// The pause after a step, as a multiple of the time that the step took: the worker uses a quarter of a core.
const PAUSE_FACTOR: u32 = 3;
/// The longest pause. A step that took very long was held up by a slow disk, or the machine was suspended.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The size of a pair as it is stored in a block: two lengths, key and value.
pub(crate) fn pair_bytes((key, value): &Pair) -> usize {
    2 * size_of::<u32>() + key.len() + value.as_ref().map_or(0, |value| value.len())
}

/// Whether work that is done in steps needs another one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Unfinished,
    Finished,
}

/// Measures the duration of a step.
pub(crate) struct Pace(Duration);

impl Pace {
    /// Starts measuring a step.
    pub(crate) fn begin(clock: &dyn Clock) -> Self {
        Self(clock.monotonic())
    }

    /// Ends the step. Returns when to take the next one: at once if `is_urgent`.
    pub(crate) fn next(&self, clock: &dyn Clock, is_urgent: bool) -> Step {
        let pause = clock.monotonic().saturating_sub(self.0).saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE);
        if is_urgent || pause.is_zero() { Step::Again } else { Step::WaitFor(pause) }
    }
}

/// Slows the writer down to the pace of a compaction. Holds the number of bytes that may still be written before the
/// compactor's next step.
pub(crate) struct Throttle(AtomicI64);

impl Throttle {
    pub(crate) fn lifted() -> Self {
        Self(AtomicI64::new(i64::MAX))
    }

    pub(crate) fn lift(&self) {
        self.0.store(i64::MAX, Ordering::Relaxed);
    }

    pub(crate) fn allow(&self, bytes: u64) {
        self.0.store(signed(bytes), Ordering::Relaxed);
    }

    /// Allows this many bytes, minus what the writer has written beyond its previous allowance.
    pub(crate) fn allow_more(&self, bytes: u64) {
        self.0.fetch_min(0, Ordering::Relaxed);
        self.0.fetch_add(signed(bytes), Ordering::Relaxed);
    }

    /// Counts written bytes. Returns whether the writer has to wait now.
    pub(crate) fn spend(&self, bytes: u64) -> bool {
        self.0.fetch_sub(signed(bytes), Ordering::Relaxed) <= signed(bytes)
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.0.load(Ordering::Relaxed) <= 0
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use meshstore_platform::clock::testing::ManualClock;

    use super::*;

    #[test]
    fn the_pause_is_capped_after_a_step_in_which_the_machine_slept() {
        let clock = ManualClock::default();
        let step = |took_ms: u64| {
            clock.set_ms(1_000);
            let pace = Pace::begin(&clock);
            clock.set_ms(1_000 + took_ms);
            (pace.next(&clock, false), pace.next(&clock, true))
        };
        assert_eq!(step(20), (Step::WaitFor(Duration::from_millis(60)), Step::Again));
        assert_eq!(step(8 * 3_600_000), (Step::WaitFor(MAX_PAUSE), Step::Again));
    }
}
