//! Stalls of replication, as the leader sees them: entries that are not committed, and members that do not catch up.
//!
//! A position in the log is stalled while something waits for it and it does not move. So an idle cluster has no stall, and
//! neither has a slow one that advances. Stalls of a node's own disk and of apply are in [`super::health`]. This
//! module only reports; [`meshstore_raft::monitor::stall`] replaces a stalled leader, if it can, before these limits are reached.

use std::{collections::BTreeMap, sync::PoisonError, time::Duration};

use meshstore_raft::{
    consensus::RaftStatus,
    monitor::{space::Level, stall::is_reaching_quorum},
    types::NodeId,
};

use crate::Node;

/// How long a leader may commit nothing while writes wait.
const COMMIT_LIMIT: Duration = Duration::from_secs(10);
/// How long a member that lacks entries may acknowledge none.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(15);
/// A member that has responded to no poll for this long is down, which is reported as such.
const SILENCE_LIMIT: Duration = Duration::from_secs(8);

/// Measures how long a position has not advanced. It has to be sampled regularly.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StallTimer {
    position: Option<u64>,
    /// When it was last seen to have moved, or to have nothing to do.
    progressed_at: Duration,
}

impl StallTimer {
    /// Records a sample, and returns for how long the position has been stalled.
    pub(super) fn observe(&mut self, now: Duration, position: u64, has_work: bool) -> Duration {
        // A snapshot or a new leader may set a position back, which is progress as well.
        if !has_work || self.position != Some(position) {
            self.progressed_at = now;
        }
        self.position = Some(position);
        now.saturating_sub(self.progressed_at)
    }
}

/// The timers of one term of a leader.
#[derive(Debug, Default)]
pub(crate) struct ReplicationTimers {
    term: u64,
    commit: StallTimer,
    members: BTreeMap<NodeId, StallTimer>,
}

/// What a leader has measured, besides Raft's positions.
#[derive(Debug, Default)]
struct Sample {
    now: Duration,
    /// Whether proposals have no outcome yet. They may not even have reached the log.
    has_proposals: bool,
    sends_snapshot: bool,
    /// The other members that are not down.
    running: Vec<NodeId>,
    full_disks: Vec<NodeId>,
    /// The members to which entries are on their way. A large entry on a slow link moves no position for a long time.
    receiving: Vec<NodeId>,
}

/// The current replication stalls, each with its cause.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Stalls {
    /// Why this leader commits nothing.
    pub(crate) commit: Option<String>,
    /// An alarm for each member that does not catch up.
    pub(crate) members: Vec<String>,
}

impl ReplicationTimers {
    fn observe(&mut self, raft: &RaftStatus, sample: &Sample) -> Stalls {
        if raft.role != "leader" || raft.term != self.term {
            *self = Self { term: raft.term, ..Self::default() };
        }
        if raft.role != "leader" {
            return Stalls::default();
        }
        let is_replicating = is_reaching_quorum(raft, |id| sample.receiving.contains(&id));
        let has_work = !is_replicating && (sample.has_proposals || raft.last_log_index > raft.committed_index);
        let stalled = self.commit.observe(sample.now, raft.committed_index, has_work);
        let commit = (stalled >= COMMIT_LIMIT).then(|| commit_stall(raft, stalled));

        self.members.retain(|id, _| raft.members.iter().any(|(member, ..)| member == id));
        let mut members = Vec::new();
        for (id, member, _) in raft.members.iter().filter(|(id, ..)| Some(*id) != raft.leader_id) {
            let matched = raft.matched.get(id).copied().unwrap_or(0);
            let last = raft.last_log_index;
            let may_get_snapshot = sample.sends_snapshot && matched < raft.purged_index;
            let timer = self.members.entry(*id).or_default();
            let is_in_progress = may_get_snapshot || sample.receiving.contains(id);
            let stalled =
                timer.observe(sample.now, matched, matched < last && sample.running.contains(id) && !is_in_progress);
            if stalled < CATCH_UP_LIMIT {
                continue;
            }
            let cause = match sample.full_disks.contains(id) {
                true => "its disk is full".to_owned(),
                false => {
                    format!("it responds, so its disk hangs, or entries do not get through to {}", member.peer_address)
                }
            };
            let seconds = stalled.as_secs();
            members.push(format!(
                "node {id} does not catch up: it has been at entry {matched} of {last} for {seconds} s; {cause}"
            ));
        }
        Stalls { commit, members }
    }
}

fn commit_stall(raft: &RaftStatus, stalled: Duration) -> String {
    let next = raft.committed_index + 1;
    let lacks_next = |id: &NodeId| raft.matched.get(id).is_none_or(|matched| *matched < next);
    let lagging_voters = raft.members.iter().filter(|(id, _, voter)| *voter && lacks_next(id));
    let lagging_voters: Vec<String> = lagging_voters.map(|(id, ..)| id.to_string()).collect();
    let cause = if raft.last_log_index < next {
        "they do not reach the log of this node".to_owned()
    } else {
        format!("entry {next} is not on the disk of node {}", lagging_voters.join(", "))
    };
    format!("this node is leader, but has committed nothing for {} s while writes wait: {cause}", stalled.as_secs())
}

impl Node {
    /// What has stalled; nothing unless this node leads. Has to be called regularly.
    pub(crate) fn stalls(&self) -> Stalls {
        let shared = &self.shared;
        let Ok(raft) = shared.consensus.status() else { return Stalls::default() };
        let disks = shared.network.space().others();
        let sample = Sample {
            now: shared.environment.clock.monotonic(),
            has_proposals: self.counts().waiting_bytes > 0,
            running: self.members_responding_within(SILENCE_LIMIT),
            receiving: raft
                .members
                .iter()
                .map(|(id, ..)| *id)
                .filter(|id| shared.watchdog.is_delivering(*id))
                .collect(),
            sends_snapshot: shared.network.installs(),
            full_disks: disks.iter().filter(|(_, disk)| disk.level == Level::Full).map(|(id, _)| *id).collect(),
        };
        shared.measures.replication_timers.lock().unwrap_or_else(PoisonError::into_inner).observe(&raft, &sample)
    }
}

#[cfg(test)]
mod tests {
    use meshstore_raft::types::Member;

    use super::*;

    /// Node 1 leads, and the nodes have the log up to these indexes.
    fn leader(matched: [u64; 3]) -> RaftStatus {
        let member = |id| Member { peer_address: format!("host-{id}:1"), client_address: String::new(), directory: 0 };
        RaftStatus {
            role: "leader",
            leader_id: Some(1),
            term: 1,
            last_log_index: matched[0],
            committed_index: matched[1].max(matched[2]),
            purged_index: 5,
            members: (1..=3).map(|id| (id, member(id), true)).collect(),
            matched: (1..).zip(matched).collect(),
        }
    }

    /// The stalls after a minute, with a sample each second. All nodes run.
    fn after_a_minute(raft: impl Fn(u64) -> RaftStatus, mut sample: Sample) -> Stalls {
        let mut timers = ReplicationTimers::default();
        sample.running = vec![2, 3];
        let observe = |second| {
            sample.now = Duration::from_secs(second);
            timers.observe(&raft(second), &sample)
        };
        (0..=60).map(observe).collect::<Vec<_>>().pop().unwrap()
    }

    #[test]
    fn an_idle_cluster_and_a_slow_one_have_no_stall() {
        let busy = || Sample { has_proposals: true, ..Sample::default() };
        assert_eq!(after_a_minute(|_| leader([9, 9, 9]), Sample::default()), Stalls::default());
        assert_eq!(after_a_minute(|second| leader([99, second / 9, second / 14]), busy()), Stalls::default());
        let follower = |_| RaftStatus { role: "follower", ..leader([99, 9, 9]) };
        assert_eq!(after_a_minute(follower, busy()), Stalls::default());
        let snapshot = Sample { sends_snapshot: true, ..Sample::default() };
        assert_eq!(after_a_minute(|_| leader([9, 9, 2]), snapshot), Stalls::default());
    }

    #[test]
    fn a_stall_is_reported_with_its_cause() {
        let stalls = after_a_minute(|_| leader([12, 9, 9]), Sample { full_disks: vec![3], ..Sample::default() });
        assert!(
            stalls.commit.unwrap().ends_with("for 60 s while writes wait: entry 10 is not on the disk of node 2, 3")
        );
        assert!(stalls.members[0].starts_with("node 2 does not catch up: it has been at entry 9 of 12 for 60 s"));
        assert!(stalls.members[0].ends_with("host-2:1") && stalls.members[1].ends_with("its disk is full"));

        let stalls = after_a_minute(|second| leader([second + 9, second + 9, 9]), Sample::default());
        assert_eq!((stalls.commit, stalls.members.len()), (None, 1));

        let stalls = after_a_minute(|_| leader([9, 9, 9]), Sample { has_proposals: true, ..Sample::default() });
        assert!(stalls.commit.unwrap().ends_with("they do not reach the log of this node"));
    }
}
