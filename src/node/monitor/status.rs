//! The status of a node and its view of the cluster.

use meshstore_api::model::keyspace;
use meshstore_core::Meta;
use meshstore_raft::{consensus::RaftStatus, monitor::space::DiskUsage};

use crate::Node;

/// What a node knows of itself and the cluster.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// This node.
    pub node_id: u64,
    /// Its cluster; `None` before it is initialised.
    pub cluster: Option<u128>,
    /// leader, follower, candidate, learner, or stopped.
    pub role: &'static str,
    /// The leader, where one is known.
    pub leader_id: Option<u64>,
    /// The term.
    pub term: u64,
    /// Index of the last entry in the log.
    pub last_log_index: u64,
    /// Index of the last entry known to be committed.
    pub committed_index: u64,
    /// Index of the last entry applied here.
    pub applied_index: u64,
    /// The log position up to which the newest run on disk reaches.
    pub flushed_index: u64,
    /// Index of the last entry that was purged.
    pub purged_index: u64,
    /// The revision.
    pub revision: u64,
    /// Log time, in milliseconds.
    pub log_time_ms: u64,
    /// Open sessions.
    pub sessions: u64,
    /// The state hash, if it was requested.
    pub state_hash: Option<u128>,
    /// The members.
    pub members: Vec<MemberStatus>,
    /// The space on this node's disk.
    pub disk: Option<DiskUsage>,
    /// On the leader: why writes that grow the data are refused.
    pub writes_refused: Option<String>,
    /// Whether this node leads, and no quorum has responded to it for so long that another may have been elected.
    pub without_quorum: bool,
    /// How the local state has diverged or, on the leader, how the replicas disagree.
    pub divergence: Option<String>,
    /// The feature level that the cluster has reached; `None` if that cannot be read, since the node is stopping.
    pub feature_level: Option<u32>,
    /// How far the verification of the storage is, in per cent; `None` when it is done.
    pub verifying_percent: Option<u8>,
    /// The id, record count and size in bytes of each keyspace that holds records.
    pub keyspaces: Vec<(u8, u64, u64)>,
}

/// A member, as this node knows it.
#[derive(Clone, Debug, Default)]
pub struct MemberStatus {
    /// Its id.
    pub node_id: u64,
    /// Where clients reach it.
    pub client_address: String,
    /// Where peers reach it.
    pub peer_address: String,
    /// Voter or learner.
    pub voter: bool,
    /// Whether it leads.
    pub leader: bool,
    /// On the leader: the last log index known to be on its disk.
    pub matched_index: Option<u64>,
    /// On the leader: the space on its disk, if it was reported recently.
    pub disk: Option<DiskUsage>,
}

/// The id, record count and size in bytes of the keyspaces that hold records.
pub(crate) fn keyspaces(meta: &Meta) -> Vec<(u8, u64, u64)> {
    let mut keyspaces: Vec<(u8, u64, u64)> = Vec::new();
    for (id, scope) in meta.scopes.iter().filter(|(id, _)| id.keyspace <= keyspace::LAST_RECORD) {
        match keyspaces.last_mut().filter(|(number, _, _)| *number == id.keyspace) {
            Some((_, count, bytes)) => {
                *count += scope.account.count;
                *bytes += scope.account.bytes;
            }
            None => keyspaces.push((id.keyspace, scope.account.count, scope.account.bytes)),
        }
    }
    keyspaces
}

impl Node {
    /// What this node knows of itself and the cluster. Computing the hash takes time proportional to the number of
    /// sessions.
    pub fn status(&self, with_hash: bool) -> Status {
        let shared = &self.shared;
        let raft =
            shared.consensus.status().unwrap_or_else(|_| RaftStatus { role: "stopped", ..RaftStatus::default() });
        let progress = *shared.machine.progress().borrow();
        let flushed = *shared.machine.store().flushed().borrow();
        // Read together, so that revision, index and hash belong to the same state.
        let applied = shared.machine.with_state(|position, meta| Status {
            applied_index: position.index,
            revision: meta.revision,
            log_time_ms: meta.log_time_ms,
            sessions: meta.sessions.len() as u64,
            state_hash: with_hash.then(|| meta.state_hash()),
            keyspaces: keyspaces(meta),
            ..Status::default()
        });
        let failover_ms = shared.elections.earliest_failover().as_millis();
        let space = shared.network.space();
        let leads = raft.role == "leader";
        let disk = space.own();
        let others = if leads { space.others() } else { Default::default() };
        let members = raft.members.iter().map(|(id, member, voter)| MemberStatus {
            node_id: *id,
            client_address: member.client_address.clone(),
            peer_address: member.peer_address.clone(),
            voter: *voter,
            leader: raft.leader_id == Some(*id),
            matched_index: raft.matched.get(id).copied(),
            disk: if *id == shared.node_id { disk } else { others.get(id).copied() },
        });
        Status {
            node_id: shared.node_id,
            cluster: shared.cluster(),
            role: raft.role,
            leader_id: raft.leader_id,
            term: raft.term,
            last_log_index: raft.last_log_index,
            committed_index: raft.committed_index.max(progress.position.index),
            flushed_index: flushed.map_or(0, |position| position.index),
            purged_index: raft.purged_index,
            members: members.collect(),
            disk,
            writes_refused: shared.writes_refused(),
            without_quorum: leads && shared.consensus.quorum_age_ms().is_some_and(|age| u128::from(age) > failover_ms),
            divergence: shared.divergence(),
            feature_level: self.feature_level().ok(),
            verifying_percent: Some(shared.machine.store().status().verified_percent).filter(|percent| *percent < 100),
            ..applied
        }
    }
}
