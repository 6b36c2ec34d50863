//! Detects that this node's log has stopped making progress, and replaces a leader that is stalled in this way.
//!
//! Raft replaces only a leader that is silent. A leader whose disk hangs, or whose large packets are lost, still sends
//! heartbeats. So the watchdog monitors progress, whatever the cause: the log is stalled if entries are waiting to be
//! synced, committed or applied, and none advances. A stage that is slow but advances is not stalled, and neither is an
//! entry that is still crossing a slow link.
//!
//! A stalled leader cannot bring a successor up to date. It asks the follower with the most complete log to stand for election at
//! once; the voters compare logs as always. Two rules keep leadership from going round in circles: the other voters must be a quorum
//! without this node, and a follower that is slow itself refuses.
//!
//! Writes that are lost on their way to the leader leave no entry waiting. So a follower whose forwarded call has
//! failed notifies the leader, which tests its links for a [black hole](crate::network::black_hole).

use std::{
    cmp::Reverse,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use meshstore_platform::sabotage::Bug;
use tokio::sync::watch;

use super::space::Level;
use crate::{
    consensus::{Consensus, RaftStatus, runtime::MIN_RPC_TIMEOUT},
    log::Log,
    network::Peers,
    state_machine::Progress,
    types::NodeId,
};

/// How often the positions of the log are read. Time is counted in these intervals, so a pause of the whole process is
/// not mistaken for a stall.
const INTERVAL: Duration = Duration::from_millis(250);
/// A stage that makes no progress for this long is stalled.
pub const STALL_TIME: Duration = Duration::from_secs(4);
/// A node that has waited this long for its disk or for apply is no better than a stalled leader.
const SLOW_TIME: Duration = Duration::from_secs(1);
/// A node that was stalled, or nearly so, is not fit to lead for this long.
const PROBATION: Duration = Duration::from_secs(20);
/// The pause between two tests for a black hole.
const BLACK_HOLE_PAUSE: Duration = Duration::from_secs(2);

/// A stage of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Writing entries to this node's disk.
    Sync,
    /// On the leader: getting entries to a quorum.
    Commit,
    /// Applying committed entries.
    Apply,
}

/// A stage at which entries are waiting and none advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stall {
    /// The first stage that is stalled.
    stage: Stage,
    /// For how long.
    duration: Duration,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.stage {
            Stage::Sync => "synced to its disk",
            Stage::Commit => "committed",
            Stage::Apply => "applied",
        };
        write!(f, "entries are waiting, but none was {verb} for {} s", self.duration.as_secs())
    }
}

/// The positions of the log at one moment.
#[derive(Clone, Copy, Default)]
struct Positions {
    appended: u64,
    synced: u64,
    committed: u64,
    applied: u64,
    /// Whether this node is the leader and no entries are in transit to a quorum, so that the commit index should
    /// advance.
    is_commit_expected: bool,
}

/// How long each stage has had entries waiting without making progress.
#[derive(Default)]
struct Waits {
    last: Positions,
    sync: Duration,
    commit: Duration,
    apply: Duration,
    /// What is left of the [`PROBATION`].
    probation: Duration,
}

impl Waits {
    /// Notes the positions after another [`INTERVAL`].
    fn observe(&mut self, now: Positions) {
        let last = std::mem::replace(&mut self.last, now);
        let next = |wait: Duration, is_stuck: bool| if is_stuck { wait + INTERVAL } else { Duration::ZERO };
        self.sync = next(self.sync, now.synced < now.appended && now.synced == last.synced);
        self.apply = next(self.apply, now.applied < now.committed && now.applied == last.applied);
        self.commit = next(
            self.commit,
            now.is_commit_expected && now.committed < now.appended && now.committed == last.committed,
        );
        let is_nearly_stalled = self.sync.max(self.apply) >= STALL_TIME - SLOW_TIME;
        self.probation = if is_nearly_stalled { PROBATION } else { self.probation.saturating_sub(INTERVAL) };
    }

    fn stall(&self) -> Option<Stall> {
        [(Stage::Sync, self.sync), (Stage::Commit, self.commit), (Stage::Apply, self.apply)]
            .into_iter()
            .map(|(stage, duration)| Stall { stage, duration })
            .find(|stall| stall.duration >= STALL_TIME)
    }

    fn is_fit_to_lead(&self) -> bool {
        self.sync.max(self.apply) < SLOW_TIME && self.probation.is_zero()
    }
}

/// On the leader: whether entries are in transit, and the next one commits once they arrive.
pub fn is_reaching_quorum(status: &RaftStatus, is_receiving: impl Fn(NodeId) -> bool) -> bool {
    let voters = || status.members.iter().filter(|(.., is_voter)| *is_voter).map(|(node, ..)| *node);
    let has_next = |node| status.leader_id == Some(node) || status.matched.get(&node) > Some(&status.committed_index);
    let reached = voters().filter(|node| has_next(*node) || is_receiving(*node)).count();
    voters().any(&is_receiving) && reached > voters().count() / 2
}

/// Watches the log of this node.
pub struct Watchdog {
    consensus: Consensus,
    log: Log,
    progress: watch::Receiver<Progress>,
    peers: Arc<Peers>,
    waits: Mutex<Waits>,
}

impl Watchdog {
    /// Creates a watchdog, which observes nothing until [`Watchdog::run`] is called.
    pub fn new(consensus: Consensus, log: Log, progress: watch::Receiver<Progress>, peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(Self { consensus, log, progress, peers, waits: Mutex::default() })
    }

    /// Whether entries are crossing the link to a node, however slowly.
    pub fn is_delivering(&self, node: NodeId) -> bool {
        self.peers.is_delivering(node, 2 * SLOW_TIME)
    }

    /// The current stall, if any.
    fn stall(&self) -> Option<Stall> {
        self.waits().stall()
    }

    /// Whether this node syncs and applies promptly, and has done so recently.
    pub fn is_fit_to_lead(&self) -> bool {
        self.waits().is_fit_to_lead()
    }

    /// Notes that a follower has failed to forward a call to this node.
    pub fn note_forward_failure(&self) {
        self.peers.forward_failed.notify_one();
    }

    /// Watches until Raft stops.
    pub async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.observe() => {}
            () = self.replace_stalled_leader(), if !Bug::StalledLeaderStays.is_on() => {}
            () = self.replace_leader_in_black_hole(), if !Bug::StalledLeaderStays.is_on() => {}
        }
    }

    fn waits(&self) -> MutexGuard<'_, Waits> {
        // Nothing panics while it is held.
        self.waits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn observe(&self) {
        while let Ok(status) = self.consensus.status() {
            let positions = Positions {
                appended: self.log.last().map_or(0, |last| last.index),
                synced: *self.log.durable_index().borrow(),
                committed: status.committed_index,
                applied: self.progress.borrow().position.index,
                is_commit_expected: status.role == "leader"
                    && !is_reaching_quorum(&status, |node| self.is_delivering(node)),
            };
            self.waits().observe(positions);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn replace_stalled_leader(&self) {
        while let Ok(status) = self.consensus.status() {
            if let Some(stall) = self.stall().filter(|_| status.role == "leader") {
                self.seek_successor(&status, &stall.to_string()).await;
            }
            // A stall causes no event. The pause also spaces the requests to followers that refuse.
            tokio::time::sleep(INTERVAL * 2).await;
        }
    }

    /// Replaces a leader that is behind an MTU black hole. Leadership moves only if the follower's links carry large
    /// packets, and the leader's do not.
    async fn replace_leader_in_black_hole(&self) {
        loop {
            self.peers.forward_failed.notified().await;
            let reaches_quorum = self.peers.large_packets_reach_quorum().await;
            let Ok(status) = self.consensus.status() else { return };
            if status.role == "leader" {
                if !reaches_quorum {
                    self.seek_successor(&status, "its large packets do not reach a quorum").await;
                }
            } else if reaches_quorum && let Some(leader) = status.leader_id {
                self.peers.report_forward_failure(leader).await;
            }
            // Calls fail in bursts, and each test opens a connection to every voter.
            tokio::time::sleep(BLACK_HOLE_PAUSE).await;
        }
    }

    /// Asks a follower to take over, or records that this node was already deposed.
    async fn seek_successor(&self, status: &RaftStatus, reason: &str) {
        let term = status.term;
        let members = self.consensus.members();
        let quorum = members.quorum();
        let others = members.voters.iter().copied().filter(|node| *node != self.peers.identity().node());
        let ask = async |node: NodeId| (node, self.peers.confirm_leadership(node, term, MIN_RPC_TIMEOUT).await);
        let responses = join_all(others.map(ask)).await;
        let responders = |follows: bool| {
            responses.iter().filter(move |(_, response)| *response == Some(follows)).map(|(node, _)| *node)
        };
        // Too many voters reject this node, so a member of the quorum that elected it has cast a later vote. Votes
        // never go back, so this node is deposed.
        if !members.joint && members.voters.len() - responders(false).count() < quorum {
            return self.consensus.note_deposed(term);
        }
        let disks = self.peers.space().others();
        let mut candidates: Vec<NodeId> =
            responders(true).filter(|node| disks.get(node).is_none_or(|disk| disk.level < Level::Full)).collect();
        if candidates.len() < quorum {
            return;
        }
        // If the follower that is asked loses its election, this node may win the next, two terms on. So equals take turns.
        let turn = (term / 2) as usize % candidates.len();
        candidates.rotate_left(turn);
        // A leader that has been stalled since its election knows nothing of the logs, so any of them may be complete.
        let matched = |node: &NodeId| status.matched.get(node).copied().filter(|matched| *matched > 0);
        candidates.retain(|node| matched(node).is_none_or(|matched| matched >= status.committed_index));
        candidates.sort_by_key(|node| Reverse(matched(node)));
        for to in candidates {
            self.consensus.relinquish_lease(term);
            if self.peers.request_takeover(to, term, MIN_RPC_TIMEOUT).await {
                return tracing::warn!(to, "transferring leadership: {reason}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Positions = Positions { appended: 9, synced: 9, committed: 9, applied: 9, is_commit_expected: true };

    impl Waits {
        fn pass(&mut self, time: Duration, positions: Positions) -> Option<Stage> {
            (0..=time.as_millis() / INTERVAL.as_millis()).for_each(|_| self.observe(positions));
            self.stall().map(|stall| stall.stage)
        }
    }

    #[test]
    fn a_stall_names_the_first_stage_at_which_entries_wait() {
        let uncommitted = Positions { appended: 10, synced: 10, ..IDLE };
        for (positions, stage) in [
            (IDLE, None),
            (Positions { appended: 10, ..IDLE }, Some(Stage::Sync)),
            (uncommitted, Some(Stage::Commit)),
            (Positions { is_commit_expected: false, ..uncommitted }, None),
            (Positions { applied: 8, ..IDLE }, Some(Stage::Apply)),
        ] {
            let mut waits = Waits::default();
            assert_eq!(waits.pass(STALL_TIME / 2, positions), None);
            assert_eq!(waits.pass(STALL_TIME / 2, positions), stage);
            assert_eq!(waits.pass(Duration::ZERO, IDLE), None);
        }
    }

    #[test]
    fn entries_that_reach_only_a_minority_are_no_progress() {
        let members = (1..=5).map(|node| (node, crate::types::Member::default(), true)).collect();
        let mut status = RaftStatus { leader_id: Some(1), committed_index: 9, members, ..RaftStatus::default() };
        assert!(!is_reaching_quorum(&status, |node| node == 2));
        assert!(is_reaching_quorum(&status, |node| node == 2 || node == 3));
        status.matched.insert(3, 10);
        assert!(is_reaching_quorum(&status, |node| node == 2));
        assert!(!is_reaching_quorum(&status, |node| node == 3));
    }

    #[test]
    fn a_node_that_is_far_behind_but_advances_is_not_stalled() {
        let mut waits = Waits::default();
        for done in 1..100 {
            let positions = Positions { appended: 1_000, synced: done + 2, committed: done + 1, applied: done, ..IDLE };
            assert_eq!(waits.pass(STALL_TIME / 2, positions), None);
        }
    }

    #[test]
    fn a_node_is_unfit_while_it_waits_and_for_a_while_after_a_stall() {
        let unsynced = Positions { appended: 10, ..IDLE };
        let mut waits = Waits::default();
        waits.pass(SLOW_TIME, unsynced);
        assert!(!waits.is_fit_to_lead());
        waits.pass(Duration::ZERO, IDLE);
        assert!(waits.is_fit_to_lead());
        waits.pass(STALL_TIME, unsynced);
        waits.pass(PROBATION / 2, IDLE);
        assert!(!waits.is_fit_to_lead());
        waits.pass(PROBATION / 2, IDLE);
        assert!(waits.is_fit_to_lead());
    }
}
