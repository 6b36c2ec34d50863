//! Tracks the other nodes: when each of them last acknowledged this node as leader, their round-trip times, and how far they may
//! have applied the log.
//!
//! A node that accepts an append recognises this leader at that moment, so the append's creation time is a safe lower
//! bound. openraft records the same times, but on a clock that stops while the machine is suspended: a leader that was
//! deposed in the meantime would resume believing that its acknowledgements are recent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use meshstore_platform::Clock;

use crate::types::NodeId;

/// The last acknowledgement and the round-trip time of each other node.
pub struct Followers {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    /// The highest commit index that this node has sent to another.
    announced: AtomicU64,
}

#[derive(Default)]
struct State {
    /// The latest time (monotonic) at which each node is known to have acknowledged this leader.
    last_acked_at: BTreeMap<NodeId, Duration>,
    round_trips: BTreeMap<NodeId, RoundTrip>,
    /// The nodes that have accepted no entries since an append to them failed.
    failing: BTreeSet<NodeId>,
}

/// How long a node takes to respond.
struct RoundTrip {
    /// The shortest recent round-trip time; `None` until the second response, since the first may include connection
    /// setup.
    estimate: Option<Duration>,
    /// When the last response came.
    sampled_at: Duration,
}

/// A node that has acknowledged an append within this time will probably respond.
const ACTIVE_WITHIN: Duration = Duration::from_secs(1);
/// Older measurements are ignored. Only leaders and candidates send requests, so other nodes have no recent samples.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(10);

impl Followers {
    /// Starts without any measurements.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, state: Mutex::default(), announced: AtomicU64::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Poisoning is safe to ignore: values are replaced whole, so a panic cannot leave one partly updated.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current time, on the monotonic clock.
    pub fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Records a commit index before the append that carries it is sent.
    pub(crate) fn announce(&self, committed: u64) {
        self.announced.fetch_max(committed, Ordering::SeqCst);
    }

    /// The highest commit index that this node has sent to another.
    pub(crate) fn announced(&self) -> u64 {
        self.announced.load(Ordering::SeqCst)
    }

    /// Records that a node has acknowledged an append that was made at `created_at`.
    pub fn followed(&self, node: NodeId, created_at: Duration) {
        let mut state = self.state();
        let acked_at = state.last_acked_at.entry(node).or_default();
        *acked_at = created_at.max(*acked_at);
    }

    /// Records that an append to a node has failed.
    pub(crate) fn append_failed(&self, node: NodeId) {
        self.state().failing.insert(node);
    }

    /// Records that a node has accepted entries.
    pub(crate) fn entries_accepted(&self, node: NodeId) {
        self.state().failing.remove(&node);
    }

    /// Whether a node has accepted no entries since an append to it failed.
    pub(crate) fn is_failing(&self, node: NodeId) -> bool {
        self.state().failing.contains(&node)
    }

    /// Records a round-trip sample: a node has just responded to a small request that was sent at `sent_at`.
    pub fn answered(&self, node: NodeId, sent_at: Duration) {
        let now = self.now();
        let elapsed = now.saturating_sub(sent_at);
        // One late response (a busy node, a lost packet) changes little; if responses are consistently late, the
        // estimate rises.
        let next = |before: Option<Duration>| {
            before.map_or(elapsed, |before| elapsed.min(before + before / 8 + Duration::from_millis(1)))
        };
        let mut state = self.state();
        let estimate = state.round_trips.get(&node).map(|round_trip| next(round_trip.estimate));
        state.round_trips.insert(node, RoundTrip { estimate, sampled_at: now });
    }

    /// The time since a quorum of every voter set last acknowledged `local_node` as leader, as far as is known.
    /// `local_node` always counts as acknowledging itself.
    pub fn quorum_age(&self, local_node: NodeId, voters: &[BTreeSet<NodeId>]) -> Option<Duration> {
        let now = self.now();
        let state = self.state();
        let age = |id: &NodeId| match *id == local_node {
            true => Some(Duration::ZERO),
            false => state.last_acked_at.get(id).map(|acked_at| now.saturating_sub(*acked_at)),
        };
        slowest_quorum_time(voters, age)
    }

    /// The nodes with the lowest round-trip times that, together with `local_node`, form a quorum of every voter set;
    /// `None` if too few have acknowledged it recently.
    pub fn nearest_quorum(&self, local_node: NodeId, voters: &[BTreeSet<NodeId>]) -> Option<BTreeSet<NodeId>> {
        let now = self.now();
        let state = self.state();
        let mut nearest = BTreeSet::new();
        for voters in voters {
            let is_active = |id: &&NodeId| {
                state.last_acked_at.get(id).is_some_and(|acked_at| now.saturating_sub(*acked_at) <= ACTIVE_WITHIN)
            };
            let mut others: Vec<&NodeId> = voters.iter().filter(|id| **id != local_node).filter(is_active).collect();
            others.sort_by_key(|id| {
                state.round_trips.get(id).and_then(|round_trip| round_trip.estimate).unwrap_or(Duration::MAX)
            });
            let needed = voters.len() / 2 + usize::from(!voters.contains(&local_node));
            nearest.extend(others.get(..needed)?.iter().copied());
        }
        Some(nearest)
    }

    /// The round-trip time from `local_node` to a quorum of every voter set, if it was measured recently.
    pub fn quorum_distance(&self, local_node: NodeId, voters: &[BTreeSet<NodeId>]) -> Option<Duration> {
        let now = self.now();
        let state = self.state();
        let round_trip_time = |id: &NodeId| match state.round_trips.get(id) {
            _ if *id == local_node => Some(Duration::ZERO),
            Some(round_trip) if now.saturating_sub(round_trip.sampled_at) <= MAX_SAMPLE_AGE => round_trip.estimate,
            _ => None,
        };
        slowest_quorum_time(voters, round_trip_time)
    }
}

/// The greatest, over all voter sets, of the time that the fastest majority of a set needs; `None` if a set has too few known
/// times.
fn slowest_quorum_time(voters: &[BTreeSet<NodeId>], time: impl Fn(&NodeId) -> Option<Duration>) -> Option<Duration> {
    let quorum_time = |voters: &BTreeSet<NodeId>| {
        let mut times: Vec<Duration> = voters.iter().filter_map(&time).collect();
        times.sort_unstable();
        times.get(voters.len() / 2).copied()
    };
    voters.iter().map(quorum_time).try_fold(None, |slowest, time| Some(slowest.max(Some(time?)))).flatten()
}

#[cfg(test)]
mod tests {
    use meshstore_platform::clock::testing::ManualClock;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_nearest_active_followers_are_asked_first() {
        let clock = Arc::new(ManualClock::default());
        let followers = Followers::new(clock.clone());
        let three = BTreeSet::from([1, 2, 3]);
        let five = BTreeSet::from([1, 2, 3, 4, 5]);
        let nearest = |voters: &[&BTreeSet<NodeId>]| {
            let voters: Vec<BTreeSet<NodeId>> = voters.iter().copied().cloned().collect();
            followers.nearest_quorum(1, &voters).map(Vec::from_iter)
        };
        assert_eq!(nearest(&[&BTreeSet::from([1])]), Some(vec![]));
        assert_eq!(nearest(&[&three]), None, "nobody follows yet");
        for (node, estimate) in [(2, 40), (3, 10), (4, 20), (5, 30)] {
            followers.followed(node, clock.monotonic());
            // The first measurement does not count.
            for _ in 0..2 {
                clock.set_ms(1_000);
                let sent = ms(1_000 - estimate);
                followers.answered(node, sent);
            }
            followers.followed(node, ms(1_000));
        }
        assert_eq!(nearest(&[&three]), Some(vec![3]));
        assert_eq!(nearest(&[&five]), Some(vec![3, 4]));
        assert_eq!(
            nearest(&[&three, &BTreeSet::from([4, 5])]),
            Some(vec![3, 4, 5]),
            "it does not vote in the second set"
        );
        clock.set_ms(1_900);
        followers.followed(2, ms(1_900));
        clock.set_ms(2_100);
        assert_eq!(nearest(&[&three]), Some(vec![2]), "node 3 is silent");
        assert_eq!(nearest(&[&five]), None);
    }

    #[test]
    fn quorum_age_is_that_of_the_oldest_response_it_needs() {
        let clock = Arc::new(ManualClock::default());
        let followers = Followers::new(clock.clone());
        let three = BTreeSet::from([1, 2, 3]);
        let five = BTreeSet::from([1, 2, 3, 4, 5]);
        let age = |voters: &[&BTreeSet<NodeId>]| {
            let voters: Vec<BTreeSet<NodeId>> = voters.iter().copied().cloned().collect();
            followers.quorum_age(1, &voters)
        };
        assert_eq!(age(&[&BTreeSet::from([1])]), Some(ms(0)), "it is a quorum alone");
        assert_eq!(age(&[&three]), None, "nobody has answered");
        clock.set_ms(1_000);
        followers.followed(2, ms(900));
        followers.followed(3, ms(700));
        followers.followed(3, ms(600));
        assert_eq!((age(&[&three]), age(&[&five])), (Some(ms(100)), Some(ms(300))));
        assert_eq!(age(&[&three, &five]), Some(ms(300)), "while the voters change both sets count");
        assert_eq!(age(&[&three, &BTreeSet::from([4, 5, 6])]), None);
        assert_eq!(age(&[]), None, "no members are known");
        // The machine is suspended for an hour.
        clock.set_ms(3_601_000);
        assert_eq!(age(&[&three]), Some(ms(3_600_100)));
    }

    #[test]
    fn the_round_trip_estimate_follows_many_late_responses_but_not_one() {
        let clock = Arc::new(ManualClock::default());
        let followers = Followers::new(clock.clone());
        let voters = [BTreeSet::from([1, 2, 3])];
        let respond = |elapsed: u64| {
            clock.set_ms(10_000 + elapsed);
            followers.answered(2, ms(10_000));
            followers.quorum_distance(1, &voters).unwrap_or_default()
        };
        assert_eq!(respond(240), ms(0), "the connection was opened first");
        assert_eq!((respond(80), respond(40)), (ms(80), ms(40)));
        assert_eq!(respond(400), ms(46), "a lost packet");
        assert_eq!(respond(40), ms(40));
        let mut last = ms(0);
        for _ in 0..50 {
            last = respond(400);
        }
        assert_eq!(last, ms(400));
        clock.set_ms(30_000);
        assert_eq!(followers.quorum_distance(1, &voters), None, "it may have moved");
    }
}
