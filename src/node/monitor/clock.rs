//! Cluster time: the wall time that stamps writes, and drives age-based deletion.
//!
//! A single wall clock is not trusted for this. If it is ahead, everything looks old; if it is behind, new writes look
//! old once it is corrected. So a node keeps *bounds* of the true time, as offsets from its monotonic clock. It uses
//! the upper bound for timestamps and the lower bound for deletions, so that uncertainty can only delay a deletion.
//! While all clocks agree, both are the node's own clock.
//!
//! * **In a cluster** the bounds come from the clocks of a majority of the voters. One wrong clock moves neither bound,
//!   and clocks that agree after a month of downtime are trusted at once. If too few voters respond to outvote a wrong
//!   clock, the monotonic clock decides between them.
//! * **A single voter** has only its monotonic clock, and the timestamps in its log. A step away from these is trusted
//!   once it has persisted for as long as the size of the step, but after at most [`STEP_DISTRUST`], or
//!   [`START_DISTRUST`] if it happened while the node was down. The same holds among voters whose release does not
//!   report its clock.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::model::consensus_log::RaftPayload;
use meshstore_platform::{Clock, sabotage::Bug};
use meshstore_raft::log::Log;

use crate::Node;

/// Clocks that are at most this far apart agree.
const TOLERANCE_MS: u64 = 2_000;
/// A clock that is wrong by more than this raises an alarm.
const ALARM_MS: u64 = 60_000;
/// The longest time for which a running node distrusts a step of its clock.
const STEP_DISTRUST: Duration = Duration::from_secs(86_400);
/// The longest time for which a step is distrusted after a restart. Downtime looks like a step, so this only gives the
/// machine time to synchronise its clock.
const START_DISTRUST: Duration = Duration::from_secs(600);
/// How many entries at each end of the log are searched for a timestamp. Entries written for elections have none.
const SEARCHED_ENTRIES: usize = 64;

/// A wall time minus this node's monotonic time, in milliseconds. It stays the same until that clock is stepped.
pub(crate) type Offset = i64;

/// The offset of a wall clock that was read at a monotonic time.
pub(crate) fn offset(wall_ms: u64, monotonic: Duration) -> Offset {
    signed(wall_ms.into()).saturating_sub(signed(monotonic.as_millis()))
}

fn signed(ms: u128) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

fn agree(one: Offset, other: Offset) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS
}

/// Lower and upper bounds of the true time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    earliest: Offset,
    latest: Offset,
}

/// The source of the bounds.
#[derive(Clone, Copy, Debug)]
enum TimeSource {
    Majority(Bounds),
    /// This node's clock as it was last trusted, and a step away from that.
    Own {
        trusted: Offset,
        step: Option<Step>,
    },
}

#[derive(Clone, Copy, Debug)]
struct Step {
    to: Offset,
    /// The monotonic time from which it is trusted.
    trusted_at: Duration,
    /// Whether the time for which the node was idle or down would explain it.
    may_be_downtime: bool,
}

impl Step {
    fn new(from: Offset, to: Offset, now: Duration, max_distrust: Duration) -> Self {
        let distrust = Duration::from_millis(from.abs_diff(to)).min(max_distrust);
        Self { to, trusted_at: now + distrust, may_be_downtime: false }
    }
}

#[derive(Clone, Copy, Debug)]
struct State {
    source: TimeSource,
    /// Whether a majority of the voters has responded since the start.
    is_checked: bool,
}

/// The result of asking the other voters for their clocks, all at once.
#[derive(Debug, Default)]
pub(crate) struct Poll {
    /// How many voters there are.
    pub(crate) voters: usize,
    /// Whether this node is one of them.
    pub(crate) is_voter: bool,
    /// One for each other voter that has responded.
    pub(crate) offsets: Vec<Offset>,
}

/// How far this node's clock is from the time that it uses.
struct Skew {
    ahead_ms: i64,
    /// The reference time and the consequence, for the alarm.
    reference: &'static str,
}

/// The cluster time of a node. As a [`Clock`], it shows the time for timestamps.
pub(crate) struct ClusterClock {
    machine: Arc<dyn Clock>,
    state: Mutex<State>,
}

impl ClusterClock {
    /// `logged_ms`: see [`logged_time_ms`].
    pub(crate) fn new(machine: Arc<dyn Clock>, logged_ms: Option<u64>) -> Self {
        let now = machine.monotonic();
        let own = offset(machine.wall_ms(), now);
        let trusted = logged_ms.map_or(own, |stamp_ms| offset(stamp_ms, now));
        let step = Step { may_be_downtime: own > trusted, ..Step::new(trusted, own, now, START_DISTRUST) };
        let state = State { source: TimeSource::Own { trusted, step: Some(step) }, is_checked: false };
        Self { machine, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the bounds from the result of a poll.
    pub(crate) fn observe(&self, poll: &Poll) {
        let now = self.machine.monotonic();
        let own = offset(self.machine.wall_ms(), now);
        let majority = poll.voters / 2 + 1;
        if poll.offsets.len() + usize::from(poll.is_voter) < majority {
            return;
        }
        let mut clocks: Vec<Offset> = poll.offsets.iter().copied().chain(poll.is_voter.then_some(own)).collect();
        clocks.sort_unstable();
        let is_alone = poll.is_voter && poll.voters == 1;
        let reached_by_majority = clocks.iter().nth_back(majority - 1).filter(|_| !is_alone);
        let not_passed_by_majority = clocks.get(majority - 1);
        let mut state = self.state();
        state.is_checked = true;
        state.source = match (reached_by_majority.zip(not_passed_by_majority), state.source) {
            (Some((&earliest, &latest)), before) => TimeSource::Majority(narrow(Bounds { earliest, latest }, before)),
            (None, TimeSource::Own { trusted, step }) => follow(own, trusted, step, now),
            (None, TimeSource::Majority(Bounds { earliest, latest })) => {
                follow(own, own.max(earliest).min(latest), None, now)
            }
        };
    }

    /// Whether a majority has responded, and this node's clock agrees with both bounds.
    pub(crate) fn is_settled(&self) -> bool {
        let now = self.machine.monotonic();
        let Bounds { earliest, latest } = self.bounds(offset(self.machine.wall_ms(), now));
        self.state().is_checked && agree(earliest, latest) && self.skew().is_none()
    }

    fn bounds(&self, own: Offset) -> Bounds {
        let or_own = |bound: Offset| if agree(own, bound) || Bug::OwnClockTrusted.is_on() { own } else { bound };
        match self.state().source {
            TimeSource::Majority(Bounds { earliest, latest }) => {
                Bounds { earliest: or_own(earliest), latest: or_own(latest) }
            }
            TimeSource::Own { trusted, .. } => {
                Bounds { earliest: or_own(trusted).min(own), latest: or_own(trusted).max(own) }
            }
        }
    }

    /// One of the bounds, in milliseconds since 1970.
    fn read(&self, bound: fn(Bounds) -> Offset) -> u64 {
        let now = self.machine.monotonic();
        let bounds = self.bounds(offset(self.machine.wall_ms(), now));
        u64::try_from(signed(now.as_millis()).saturating_add(bound(bounds))).unwrap_or(0)
    }

    /// A lower bound of the true time; 0 until a majority has responded.
    pub(crate) fn earliest_ms(&self) -> u64 {
        let is_checked = self.state().is_checked;
        if is_checked { self.read(|bounds| bounds.earliest) } else { 0 }
    }

    fn skew(&self) -> Option<Skew> {
        let now = self.machine.monotonic();
        let own = offset(self.machine.wall_ms(), now);
        let source = self.state().source;
        let (from, reference) = match source {
            TimeSource::Majority(Bounds { earliest, latest }) if agree(earliest, latest) => {
                (earliest, "the majority's, whose time the node uses instead")
            }
            TimeSource::Majority(Bounds { earliest, latest }) => (
                if own.abs_diff(earliest) > own.abs_diff(latest) { earliest } else { latest },
                "that of another voter, and no majority agrees on the time, so deletions by age may be late",
            ),
            TimeSource::Own { step: Some(step), .. } if step.may_be_downtime && agree(own, step.to) => return None,
            TimeSource::Own { trusted, .. } => {
                (trusted, "its earlier time, and no other clock confirms the step, so deletions by age may be late")
            }
        };
        (!agree(own, from)).then(|| Skew { ahead_ms: own.saturating_sub(from), reference })
    }

    fn alarm(&self, node_id: u64) -> Option<String> {
        let Skew { ahead_ms, reference } = self.skew().filter(|skew| skew.ahead_ms.unsigned_abs() > ALARM_MS)?;
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let amount = match ahead_ms.unsigned_abs().saturating_add(30_000) / 60_000 {
            minutes @ ..120 => format!("{minutes} min"),
            minutes @ ..2_880 => format!("{} h", minutes / 60),
            minutes => format!("{} days", minutes / 1_440),
        };
        Some(format!("the clock of node {node_id} is {amount} {direction} {reference}"))
    }
}

impl Clock for ClusterClock {
    fn wall_ms(&self) -> u64 {
        self.read(|bounds| bounds.latest)
    }

    fn random(&self) -> u128 {
        self.machine.random()
    }

    fn monotonic(&self) -> Duration {
        self.machine.monotonic()
    }
}

/// The new bounds, given the bounds that a poll of a majority has `found` and the previous state.
fn narrow(found: Bounds, before: TimeSource) -> Bounds {
    let TimeSource::Majority(before) = before else { return found };
    if !agree(found.earliest, found.latest) && agree(before.earliest, before.latest) {
        // The voters that respond disagree, so the time on which they agreed before is kept.
        let carried = before.earliest.max(found.earliest).min(found.latest);
        return Bounds { earliest: carried, latest: carried };
    }
    // Each poll has its own delays. Jobs start again when the time goes back, so it must not jitter.
    let is_jitter = |old: Offset, new: Offset| old.abs_diff(new) <= TOLERANCE_MS / 2;
    if is_jitter(before.earliest, found.earliest) && is_jitter(before.latest, found.latest) { before } else { found }
}

/// Follows this node's own clock, but accepts a step only once it has persisted.
fn follow(own: Offset, trusted: Offset, step: Option<Step>, now: Duration) -> TimeSource {
    let step = step.filter(|step| agree(own, step.to)).unwrap_or_else(|| Step::new(trusted, own, now, STEP_DISTRUST));
    if agree(own, trusted) || now >= step.trusted_at {
        TimeSource::Own { trusted: own, step: None }
    } else {
        TimeSource::Own { trusted, step: Some(step) }
    }
}

/// A lower bound of the time, from the log's timestamps, for a node whose clock now reads `wall_ms`. Damage is left for Raft to
/// report.
pub(crate) fn logged_time_ms(log: &Log, wall_ms: u64) -> Option<u64> {
    let batch_at = |index| {
        let entry = log.entries(index..index + 1, 0).ok()?.pop()?.opened().ok()?;
        if let RaftPayload::Batch(batch) = entry.payload { Some(batch) } else { None }
    };
    let indexes = log.first_index()..=log.last()?.index;
    let last = indexes.clone().rev().take(SEARCHED_ENTRIES).find_map(batch_at)?;
    let Some(first) = indexes.take(SEARCHED_ENTRIES).find_map(batch_at).filter(|_| last.wall_ms <= wall_ms) else {
        return Some(last.wall_ms);
    };
    // The last entry may have been stamped after a forward step that was still in doubt. Log time does not step.
    let elapsed_ms = last.log_time_ms.saturating_sub(first.log_time_ms);
    Some(last.wall_ms.min(first.wall_ms.saturating_add(elapsed_ms)))
}

impl Node {
    /// The time to use for age-based deletion, in milliseconds since 1970. Unlike [`Node::wall_ms`], it is never ahead
    /// just because a single clock is. It is 0 until a majority of the voters has responded to this node.
    pub fn earliest_wall_ms(&self) -> u64 {
        self.shared.cluster_clock.earliest_ms()
    }

    /// How far the clock of this machine is from the time of the cluster, in milliseconds; 0 if they agree.
    pub fn clock_skew_ms(&self) -> u64 {
        self.shared.cluster_clock.skew().map_or(0, |skew| skew.ahead_ms.unsigned_abs())
    }

    /// The alarm about this machine's clock, if it is wrong.
    pub(crate) fn clock_alarm(&self) -> Option<String> {
        self.shared.cluster_clock.alarm(self.id())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

    use super::*;

    const START_MS: i64 = 1_800_000_000_000;
    const MINUTE: i64 = 60_000;
    const DAY: i64 = 86_400_000;
    const YEAR: i64 = 365 * DAY;

    #[derive(Default)]
    struct Machine {
        passed_ms: AtomicI64,
        ahead_ms: AtomicI64,
    }

    impl Clock for Machine {
        fn wall_ms(&self) -> u64 {
            (START_MS + self.passed_ms.load(Relaxed) + self.ahead_ms.load(Relaxed)).cast_unsigned()
        }

        fn random(&self) -> u128 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.passed_ms.load(Relaxed).cast_unsigned())
        }
    }

    /// A voter. All times are differences from the true time.
    struct Voter {
        machine: Arc<Machine>,
        clock: ClusterClock,
        voters: usize,
    }

    impl Voter {
        fn start(voters: usize, ahead_ms: i64, last_stamp: Option<i64>) -> Self {
            let machine = Arc::new(Machine { ahead_ms: ahead_ms.into(), ..Machine::default() });
            let logged_ms = last_stamp.map(|stamp| (START_MS + stamp).cast_unsigned());
            Self { clock: ClusterClock::new(Arc::<Machine>::clone(&machine), logged_ms), machine, voters }
        }

        fn set_clock(&self, ahead_ms: i64) {
            self.machine.ahead_ms.store(ahead_ms, Relaxed);
        }

        /// The errors of the times for deletions and for timestamps.
        fn errors(&self) -> [i64; 2] {
            let true_ms = START_MS + self.machine.passed_ms.load(Relaxed);
            [self.clock.earliest_ms(), self.clock.wall_ms()].map(|ms| ms.cast_signed() - true_ms)
        }

        fn poll_after(&self, ms: i64, others: &[i64]) -> [i64; 2] {
            self.machine.passed_ms.fetch_add(ms, Relaxed);
            let offsets = others.iter().map(|ahead_ms| START_MS + ahead_ms).collect();
            self.clock.observe(&Poll { voters: self.voters, is_voter: true, offsets });
            self.errors()
        }
    }

    #[test]
    fn one_wrong_clock_of_three_changes_nothing_however_long_it_is_wrong() {
        for (skew_ms, message) in
            [(YEAR, "365 days ahead of the majority's"), (-YEAR, "365 days behind the majority's")]
        {
            let voter = Voter::start(3, 0, None);
            assert_eq!(voter.poll_after(0, &[0, skew_ms]), [0, 0]);
            assert_eq!(voter.poll_after(DAY, &[skew_ms]), [0, 0], "the third voter is down");
            assert_eq!(voter.clock.alarm(1), None);
            voter.set_clock(skew_ms);
            assert_eq!(voter.errors(), [0, 0], "before the next poll");
            for others in [&[0, 0][..], &[0], &[]] {
                assert_eq!(voter.poll_after(2 * DAY, others), [0, 0]);
                assert!(voter.clock.alarm(1).unwrap().contains(message));
            }
            voter.set_clock(0);
            assert!(voter.clock.alarm(1).is_none() && voter.clock.is_settled());
        }
    }

    #[test]
    fn after_a_start_only_a_majority_sets_the_time() {
        let voter = Voter::start(3, YEAR, None);
        voter.poll_after(DAY, &[]);
        assert_eq!(voter.clock.earliest_ms(), 0);
        assert_eq!(voter.poll_after(0, &[0]), [0, YEAR]);
        assert!(voter.clock.alarm(1).unwrap().contains("no majority agrees"));
        assert_eq!(voter.poll_after(0, &[0, 0]), [0, 0]);

        assert_eq!(Voter::start(3, 0, Some(-30 * DAY)).poll_after(0, &[0]), [0, 0], "off for a month");
        assert_eq!(Voter::start(3, 0, Some(YEAR)).poll_after(0, &[0]), [0, 0], "the log is from the future");
    }

    #[test]
    fn a_single_voter_trusts_a_clock_step_only_after_it_has_persisted() {
        for (step, expected_errors) in [(YEAR, [0, YEAR]), (-YEAR, [-YEAR, 0])] {
            let voter = Voter::start(1, 0, None);
            assert_eq!(voter.poll_after(0, &[]), [0, 0]);
            voter.set_clock(step);
            assert_eq!(
                [voter.errors(), voter.poll_after(0, &[]), voter.poll_after(DAY - 1, &[])],
                [expected_errors; 3]
            );
            assert!(voter.clock.alarm(1).unwrap().contains("no other clock confirms"));
            voter.set_clock(0);
            assert_eq!(voter.poll_after(0, &[]), [0, 0]);
            voter.set_clock(step);
            assert_eq!(voter.poll_after(DAY, &[]), expected_errors, "a new step");
            assert_eq!(voter.poll_after(DAY, &[]), [step, step]);
            assert_eq!(voter.clock.alarm(1), None);
        }
    }

    #[test]
    fn a_single_voter_counts_its_downtime_after_ten_minutes() {
        let voter = Voter::start(1, 0, Some(-30 * DAY));
        assert_eq!(voter.poll_after(9 * MINUTE, &[]), [-30 * DAY, 0]);
        assert_eq!(voter.clock.alarm(1), None);
        assert_eq!(voter.poll_after(MINUTE, &[]), [0, 0]);

        let voter = Voter::start(1, -YEAR, Some(0));
        assert_eq!(voter.poll_after(MINUTE, &[]), [-YEAR, 0], "the machine has lost its time");
        assert!(voter.clock.alarm(1).is_some());
    }
}
