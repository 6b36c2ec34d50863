//! Log time at the leader: the time by which records and sessions expire.
//!
//! It starts at the state's log time when this leader has applied its first own entry, and passes while a quorum
//! responds. Without a leader, or while the leader reaches no quorum, no time passes: leases and sessions that cannot
//! be renewed in the meantime keep their remaining TTL. A leader cannot count the same time twice, since the clock is
//! bound to its term.
//!
//! Between two responses from a quorum log time advances by at most the maximum election timeout. If more time has
//! passed, the nodes were cut off from each other, or this process did not run. Log time may run slow, which only
//! delays expiry, but never fast.
//!
//! The clock also stops just before the expiry of a lease whose renewal is on its way through the log ([`Hold`]). So
//! however slow the log is, no lease expires whose renewal has arrived in time. The clock does not make up for the
//! stop, since catching up would shorten new leases.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use meshstore_platform::Clock;
use meshstore_raft::state_machine::Progress;

/// A renewal holds the clock only if its lease has more than this left to live, in milliseconds. So the clock advances at least
/// that far for each write, however many leases are renewed at their last moment.
const HOLD_MARGIN_MS: u64 = 100;

/// The log clock of this node, while it leads.
pub(crate) struct LogClock {
    reading: Mutex<Option<Reading>>,
    /// Log time advances by at most this much between two responses from a quorum.
    max_step: Duration,
}

struct Reading {
    term: u64,
    /// Log time when a quorum last responded.
    log_time: Duration,
    acked_at: Duration,
    /// For how long holds have stopped the clock, in milliseconds.
    held_ms: u64,
    /// The times that the clock must not pass, with the number of holds for each.
    limits_ms: BTreeMap<u64, usize>,
}

impl Reading {
    fn advance(&mut self, now: Duration, max_step: Duration) -> u64 {
        let time = self.log_time + now.saturating_sub(self.acked_at).min(max_step);
        let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX).saturating_sub(self.held_ms);
        let limited_ms = self.limits_ms.keys().next().map_or(time_ms, |limit_ms| time_ms.min(*limit_ms));
        self.held_ms += time_ms - limited_ms;
        limited_ms
    }
}

/// Keeps log time from passing a limit, until it is dropped.
pub(crate) struct Hold {
    log_clock: Arc<LogClock>,
    clock: Arc<dyn Clock>,
    term: u64,
    limit_ms: u64,
}

impl Hold {
    /// Holds the clock before the first of these expiries that is not imminent; `None` if there is none, or the clock does not run.
    pub(crate) fn before(log_clock: &Arc<LogClock>, clock: &Arc<dyn Clock>, expiries_ms: &[u64]) -> Option<Self> {
        let (term, limit_ms) = log_clock.add_limit(expiries_ms, clock.monotonic())?;
        Some(Self { log_clock: Arc::clone(log_clock), clock: Arc::clone(clock), term, limit_ms })
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.log_clock.remove_limit(self.term, self.limit_ms, self.clock.monotonic());
    }
}

impl LogClock {
    /// Creates a stopped clock. `longest_election` is how long followers may be without contact with a leader before
    /// another can be elected.
    pub(crate) fn new(longest_election: Duration) -> Self {
        Self { reading: Mutex::default(), max_step: longest_election }
    }

    fn reading(&self) -> std::sync::MutexGuard<'_, Option<Reading>> {
        self.reading.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// How often to call [`Self::record_quorum_ack`]: well within `max_step`, so that no time is lost.
    pub(crate) fn tick_interval(&self) -> Duration {
        self.max_step / 5
    }

    /// Starts the clock, if this leader has applied its first own entry. `now` is monotonic.
    pub(crate) fn start(&self, term: u64, progress: &Progress, now: Duration) {
        let mut reading = self.reading();
        if progress.position.term == term && reading.as_ref().is_none_or(|reading| reading.term != term) {
            *reading = Some(Reading {
                term,
                log_time: Duration::from_millis(progress.log_time_ms),
                acked_at: now,
                held_ms: 0,
                limits_ms: BTreeMap::new(),
            });
        }
    }

    /// Records that a quorum has responded to the leader of `term` at this monotonic time.
    pub(crate) fn record_quorum_ack(&self, term: u64, acked_at: Duration) {
        if let Some(reading) =
            self.reading().as_mut().filter(|reading| reading.term == term && reading.acked_at < acked_at)
        {
            reading.log_time += (acked_at - reading.acked_at).min(self.max_step);
            reading.acked_at = acked_at;
        }
    }

    /// Log time for an entry of `term`; 0 (which lets no time pass) before the clock runs.
    pub(crate) fn now_ms(&self, term: u64, now: Duration) -> u64 {
        let mut reading = self.reading();
        reading.as_mut().filter(|reading| reading.term == term).map_or(0, |reading| reading.advance(now, self.max_step))
    }

    /// Adds a limit just before the first expiry that is not imminent. Returns the term and the limit.
    fn add_limit(&self, expiries_ms: &[u64], now: Duration) -> Option<(u64, u64)> {
        let mut reading = self.reading();
        let reading = reading.as_mut()?;
        let now_ms = reading.advance(now, self.max_step);
        let limit_ms = expiries_ms.iter().filter(|expiry_ms| **expiry_ms > now_ms + HOLD_MARGIN_MS).min()? - 1;
        *reading.limits_ms.entry(limit_ms).or_default() += 1;
        Some((reading.term, limit_ms))
    }

    fn remove_limit(&self, term: u64, limit_ms: u64, now: Duration) {
        let mut reading = self.reading();
        let Some(reading) = reading.as_mut().filter(|reading| reading.term == term) else { return };
        reading.advance(now, self.max_step);
        match reading.limits_ms.get_mut(&limit_ms) {
            Some(holds) if *holds > 1 => *holds -= 1,
            _ => drop(reading.limits_ms.remove(&limit_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::Position;

    use super::*;

    fn progress(term: u64, log_time_ms: u64) -> Progress {
        Progress { position: Position { term, index: 9 }, log_time_ms, ..Progress::default() }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn log_time_runs_from_the_leaders_first_entry_to_the_end_of_its_term() {
        let clock = LogClock::new(ms(500));
        clock.start(2, &progress(1, 500), ms(10_000));
        assert_eq!(clock.now_ms(2, ms(11_000)), 0, "nothing of term 2 is applied yet");
        clock.start(2, &progress(2, 500), ms(20_000));
        clock.start(2, &progress(2, 9_000), ms(20_100));
        assert_eq!(clock.now_ms(2, ms(20_400)), 900, "started once");
        assert_eq!(clock.now_ms(3, ms(20_400)), 0, "another term, another clock");
        clock.record_quorum_ack(3, ms(20_400));
        assert_eq!(clock.now_ms(2, ms(20_400)), 900, "heard by another leader");
    }

    #[test]
    fn time_stops_before_a_held_expiry_and_does_not_catch_up() {
        let clock = LogClock::new(ms(60_000));
        clock.start(1, &progress(1, 0), ms(0));
        assert_eq!(clock.add_limit(&[100], ms(100)), None, "it has expired");
        for _ in 0..2 {
            assert_eq!(clock.add_limit(&[50, 9_000, 1_000], ms(100)), Some((1, 999)));
        }
        assert_eq!([500, 5_000].map(|now| clock.now_ms(1, ms(now))), [500, 999]);
        assert_eq!(
            clock.add_limit(&[1_000, 1_001], ms(5_000)),
            None,
            "a chain of last-moment renewals would stop the clock"
        );
        clock.remove_limit(1, 999, ms(6_000));
        assert_eq!(clock.now_ms(1, ms(7_000)), 999);
        clock.remove_limit(1, 999, ms(8_000));
        assert_eq!(clock.now_ms(1, ms(8_100)), 1_099);
    }

    #[test]
    fn log_time_pauses_without_a_quorum_and_does_not_jump_afterwards() {
        let clock = LogClock::new(ms(500));
        clock.start(1, &progress(1, 0), ms(0));
        let mut before = 0;
        for passed in (0..=10_000).step_by(100) {
            clock.record_quorum_ack(1, ms(passed));
            assert_eq!(clock.now_ms(1, ms(passed)), passed);
            before = passed;
        }
        // Cut off for half a minute: the last quorum acknowledgement was at 10 s.
        assert_eq!(clock.now_ms(1, ms(10_300)), before + 300);
        assert_eq!(clock.now_ms(1, ms(40_000)), before + 500);
        clock.record_quorum_ack(1, ms(9_000));
        clock.record_quorum_ack(1, ms(40_000));
        assert_eq!(clock.now_ms(1, ms(40_000)), before + 500, "and not half a minute more");
        clock.record_quorum_ack(1, ms(40_100));
        assert_eq!(clock.now_ms(1, ms(40_150)), before + 650);
    }
}
