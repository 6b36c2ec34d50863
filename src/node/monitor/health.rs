//! Readiness: whether a node makes progress, and if not, what has stalled. For `/readyz` and gRPC's health service.
//!
//! A process that responds may still be stuck. So a node is judged by signs of progress: contact with its leader, or as
//! the leader with its quorum; its applied index; the syncs of its log. [`Vitals::check`] is the rule, a pure function
//! of what was measured. A leader must also commit ([`super::stalls`]). Each reason says what to look for.

use std::{sync::PoisonError, time::Duration};

use meshstore_api::proto::v1::AlarmKind;
use meshstore_raft::{consensus::Leadership, monitor::space::Level};

use super::{elections::Elections, stalls::StallTimer};
use crate::Node;

/// A follower is ready if it has had contact with its cluster within this multiple of the maximum election timeout: an
/// election fits into that time, and calls wait meanwhile. A leader is ready as long as no other can be elected; after
/// that, calls to it may hang.
const READY_ELECTIONS: u32 = 10;
/// How long apply may stall or lag, and how long one write and sync of the log may take.
const STALL_LIMIT: Duration = Duration::from_secs(5);
/// How many committed entries may wait to be applied. A busy node applies this many in a second or two.
const MAX_APPLY_LAG: u64 = 20_000;

/// A node's health measurements at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vitals {
    /// Whether the state here differs from the majority's.
    pub diverged: bool,
    /// The leader, as far as this node knows.
    pub leader: Leader,
    /// The maximum staleness of the local state, in milliseconds: on a leader, the time since a quorum last responded;
    /// `u64::MAX` if there was no contact.
    pub age_ms: u64,
    /// The number of committed entries that are not applied yet.
    pub behind: u64,
    /// How long there has been something to apply while nothing was applied.
    pub stuck: Duration,
    /// How long the backlog of committed entries has been above its limit.
    pub lagging: Duration,
    /// How long the log has been writing and syncing, if it is.
    pub syncing: Option<Duration>,
    /// Why this leader refuses writes that grow the data.
    pub writes_refused: Option<String>,
    /// A description of the disk's state, if it is short of space or full.
    pub disk: Option<String>,
    /// Why the election timeouts are too short for the distance of the other nodes.
    pub too_far: Option<String>,
}

/// The leader, as far as a node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    /// This node.
    Me,
    /// The node with this id.
    Other(u64),
    /// There is no leader, or the node does not know it.
    Unknown,
}

impl Vitals {
    /// Whether calls will be served. Errors: why not.
    pub fn check(&self, elections: Elections) -> Result<(), String> {
        let with_distance = |reason: String| match &self.too_far {
            Some(too_far) => format!("{reason}; {too_far}"),
            None => reason,
        };
        if self.diverged {
            return Err("its state differs from the majority's".into());
        }
        if self.leader == Leader::Unknown {
            return Err(with_distance("no leader is known: an election is under way, or no quorum is reached".into()));
        }
        self.check_own_progress()?;
        let max_silence = match self.leader {
            Leader::Me => elections.earliest_failover(),
            _ => elections.max * READY_ELECTIONS,
        };
        match (self.leader, self.age_ms) {
            (_, age_ms) if u128::from(age_ms) <= max_silence.as_millis() => Ok(()),
            // The leader that a stored vote names may be long gone.
            (Leader::Me | Leader::Unknown, _) => {
                Err(with_distance("this node is leader, but no quorum responds to it in time".into()))
            }
            (Leader::Other(id), u64::MAX) => Err(format!("node {id}, the last known leader, has sent nothing yet")),
            (Leader::Other(id), age_ms) => {
                Err(format!("the newest data from node {id}, the last known leader, is {age_ms} ms old"))
            }
        }
    }

    /// Whether the node syncs and applies the entries that it has. Errors: what has stalled.
    fn check_own_progress(&self) -> Result<(), String> {
        if let Some(syncing) = self.syncing.filter(|syncing| *syncing >= STALL_LIMIT) {
            let seconds = syncing.as_secs();
            return Err(format!("the disk does not respond: a write to the log has not finished for {seconds} s"));
        }
        let apply_lag = self.behind;
        if self.stuck >= STALL_LIMIT {
            let seconds = self.stuck.as_secs();
            return Err(format!(
                "applying the log is stuck: nothing was applied for {seconds} s, and {apply_lag} committed entries are waiting"
            ));
        }
        if self.lagging >= STALL_LIMIT {
            let seconds = self.lagging.as_secs();
            return Err(format!(
                "applying the log is behind: {apply_lag} committed entries are waiting, and it has been more than \
                 {MAX_APPLY_LAG} for {seconds} s"
            ));
        }
        Ok(())
    }

    /// Problems that leave the node ready. It still serves reads and deletes, so a load balancer should not take it out.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let refused =
            self.writes_refused.as_ref().map(|reason| format!("writes that grow the data are refused: {reason}"));
        let disk = self.disk.as_ref().map(|disk| format!("the disk of this node is {disk}"));
        let too_far = self.too_far.as_ref().map(|too_far| format!("elections may fail: {too_far}"));
        refused.into_iter().chain(disk).chain(too_far)
    }
}

/// Tracks the progress of apply, sampled at each health check.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ApplyTracker {
    stall: StallTimer,
    /// When the apply lag was last seen within its limit.
    caught_up_at: Option<Duration>,
}

impl ApplyTracker {
    /// Records a sample. Returns how long apply has been stalled, and how long it has been lagging.
    fn observe(&mut self, now: Duration, applied: u64, committed: u64) -> (Duration, Duration) {
        let apply_lag = committed.saturating_sub(applied);
        let caught_up_at = self.caught_up_at.filter(|_| apply_lag > MAX_APPLY_LAG).unwrap_or(now);
        self.caught_up_at = Some(caught_up_at);
        (self.stall.observe(now, applied, apply_lag > 0), now.saturating_sub(caught_up_at))
    }
}

impl Node {
    /// Whether calls to this node will be served now. Errors: why not.
    pub fn check_ready(&self) -> Result<Vitals, String> {
        let vitals = self.vitals();
        // Sampled before either check can return, so that its timers miss nothing.
        let stalls = self.stalls();
        vitals.check(self.shared.elections)?;
        if vitals.leader == Leader::Me && !self.has_floor() {
            return Err("this node has only just become leader".into());
        }
        stalls.commit.map_or(Ok(vitals), Err)
    }

    /// Alarms for `meshstore status`: what has stalled here or, on the leader, in another member; a wrong clock; and members that are
    /// too old.
    pub fn health_alarms(&self) -> Vec<(AlarmKind, String)> {
        let stalls = self.stalls();
        let own = self.vitals().check_own_progress().err().or(stalls.commit);
        let mut alarms: Vec<(AlarmKind, String)> = Vec::new();
        alarms
            .extend(own.map(|reason| (AlarmKind::Stalled, format!("node {} makes no progress: {reason}", self.id()))));
        alarms.extend(stalls.members.into_iter().map(|text| (AlarmKind::MemberBehind, text)));
        alarms.extend(self.clock_alarm().map(|text| (AlarmKind::Clock, text)));
        alarms.extend(self.shared.network.outdated_members().into_iter().map(|text| (AlarmKind::MemberOutdated, text)));
        alarms
    }

    /// The current health measurements. Has to be called regularly: a stall is timed from the first call that saw it.
    pub fn vitals(&self) -> Vitals {
        let shared = &self.shared;
        let now = shared.environment.clock.monotonic();
        let committed = shared.consensus.status().map_or(0, |status| status.committed_index);
        let applied = shared.machine.progress().borrow().position.index;
        let (stuck, lagging) = shared
            .measures
            .apply_tracker
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .observe(now, applied, committed);
        let leader = match self.leadership() {
            Leadership::Me { .. } => Leader::Me,
            Leadership::Other { id, .. } => Leader::Other(id),
            Leadership::Unknown => Leader::Unknown,
        };
        Vitals {
            diverged: self.has_diverged(),
            leader,
            age_ms: match leader {
                Leader::Me => shared.network.freshness().lead().map_or(u64::MAX, |leadership| leadership.quorum_age_ms),
                Leader::Other(_) | Leader::Unknown => self.age_ms(),
            },
            behind: committed.saturating_sub(applied),
            stuck,
            lagging,
            syncing: shared.log.busy_since().map(|since| now.saturating_sub(since)),
            writes_refused: shared.writes_refused(),
            disk: shared.network.space().own().and_then(|usage| match usage.level {
                Level::Ample => None,
                Level::Short => Some(format!("short of space: {usage}")),
                Level::Full => Some(format!("full, so the node accepts no more entries: {usage}")),
            }),
            too_far: shared.distance_warning(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy() -> Vitals {
        Vitals {
            diverged: false,
            leader: Leader::Me,
            age_ms: 40,
            behind: 0,
            stuck: Duration::ZERO,
            lagging: Duration::ZERO,
            syncing: None,
            writes_refused: None,
            disk: None,
            too_far: None,
        }
    }

    #[test]
    fn a_node_is_ready_while_it_makes_progress_and_reports_stalls() {
        let s = Duration::from_secs;
        let follower = |age_ms| Vitals { leader: Leader::Other(2), age_ms, ..healthy() };
        let cases = [
            ("", healthy()),
            ("", follower(4_000)),
            ("", Vitals { age_ms: 700, ..healthy() }),
            ("", Vitals { behind: 1_000_000, stuck: s(4), lagging: s(4), ..healthy() }),
            ("", Vitals { syncing: Some(s(4)), ..healthy() }),
            ("", Vitals { writes_refused: Some("no room".into()), disk: Some("full".into()), ..healthy() }),
            ("differs from the majority", Vitals { diverged: true, ..healthy() }),
            ("no leader is known", Vitals { leader: Leader::Unknown, ..healthy() }),
            ("no quorum responds to it", Vitals { age_ms: 701, ..healthy() }),
            (
                "no quorum responds to it in time; too far",
                Vitals { age_ms: 701, too_far: Some("too far".into()), ..healthy() },
            ),
            (
                "no quorum is reached; too far",
                Vitals { leader: Leader::Unknown, too_far: Some("too far".into()), ..healthy() },
            ),
            ("", Vitals { too_far: Some("too far".into()), ..healthy() }),
            ("no quorum responds to it", Vitals { age_ms: u64::MAX, ..healthy() }),
            ("the last known leader, is 4001 ms old", follower(4_001)),
            ("node 2, the last known leader, has sent nothing yet", follower(u64::MAX)),
            (
                "the disk does not respond: a write to the log has not finished for 6 s",
                Vitals { syncing: Some(s(6)), ..healthy() },
            ),
            (
                "nothing was applied for 5 s, and 3 committed entries are waiting",
                Vitals { behind: 3, stuck: s(5), ..healthy() },
            ),
            (
                "applying the log is behind: 30000 committed entries",
                Vitals { behind: 30_000, lagging: s(9), ..healthy() },
            ),
        ];
        for (reason, vitals) in cases {
            let elections = Elections { min: Duration::from_millis(300), max: Duration::from_millis(400) };
            let message = vitals.check(elections).err().unwrap_or_default();
            assert!(message.contains(reason) && message.is_empty() == reason.is_empty(), "{message:?} of {vitals:?}");
        }
    }

    #[test]
    fn refused_writes_and_a_full_disk_are_reported_as_warnings() {
        assert_eq!(healthy().warnings().count(), 0);
        let full = Vitals { writes_refused: Some("no room".into()), disk: Some("full".into()), ..healthy() };
        let message: Vec<String> = full.warnings().collect();
        assert_eq!(message, ["writes that grow the data are refused: no room", "the disk of this node is full"]);
    }

    #[test]
    fn an_apply_stall_is_timed_from_its_first_observation() {
        let s = Duration::from_secs;
        let mut apply_tracker = ApplyTracker::default();
        assert_eq!(apply_tracker.observe(s(100), 10, 10), (s(0), s(0)), "nothing is to be done, however long");
        assert_eq!(apply_tracker.observe(s(200), 10, 10), (s(0), s(0)));
        assert_eq!(apply_tracker.observe(s(201), 10, 11), (s(1), s(0)));
        assert_eq!(apply_tracker.observe(s(205), 10, 500), (s(5), s(0)));
        assert_eq!(apply_tracker.observe(s(206), 11, 500), (s(0), s(0)), "it moves");
        let far = MAX_APPLY_LAG + 100;
        assert_eq!(apply_tracker.observe(s(208), 20, far), (s(0), s(2)), "it moves, but too slowly");
        assert_eq!(apply_tracker.observe(s(214), 21, far), (s(0), s(8)));
        assert_eq!(apply_tracker.observe(s(215), 200, far), (s(0), s(0)));
    }
}
