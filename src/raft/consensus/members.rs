//! Membership changes, by joint consensus: the membership entries of the log.
//!
//! A learner is added or removed in one entry, since no quorum counts it. Voters are added and removed one at a time,
//! in two entries: first a joint membership, which needs a quorum of both the old and the new voters, then the new
//! membership alone. A leader that dies between the two leaves the joint membership in effect, and the next leader
//! continues from there ([`Consensus::settle`]). A second change waits for the first to be committed.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use meshstore_api::error::{Cause, Error, Fault, Result};
use openraft::{
    ChangeMembers,
    errors::{ChangeMembershipError, ClientWriteError, Fatal, RaftError},
};

use super::{Consensus, not_leader_error};
use crate::types::{Member, NodeId, TypeConfig};

/// The members as of the newest membership in this node's log, which may not be committed yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The voters; in a joint membership, the new ones.
    pub voters: BTreeSet<NodeId>,
    /// All members, including learners.
    pub all: BTreeMap<NodeId, Member>,
    /// Whether a joint membership is in effect, so that a quorum of the old voters is required as well.
    pub joint: bool,
}

impl Members {
    /// Whether this node is a member that does not vote, so that no write waits for it.
    pub fn is_learner(&self, node: NodeId) -> bool {
        !self.joint && !self.voters.contains(&node) && self.all.contains_key(&node)
    }

    /// The size of a majority of the voters.
    pub(crate) fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

type Changes = ChangeMembers<NodeId, Member>;

impl Consensus {
    /// The members.
    pub fn members(&self) -> Members {
        let metrics = self.raft().server_metrics();
        let metrics = openraft::async_runtime::watch::WatchReceiver::borrow_watched(&metrics);
        let membership = metrics.membership_config.membership();
        let configs = membership.get_joint_config();
        Members {
            voters: configs.last().cloned().unwrap_or_default(),
            all: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
            joint: configs.len() > 1,
        }
    }

    /// The members, once Raft has recovered them: just after its start it has not published them yet.
    ///
    /// Errors: Raft has stopped.
    pub async fn recovered_members(&self) -> Result<Members, Fault> {
        // Raft handles this request only after it has published its recovered state.
        let recovered = self.raft().with_raft_state(|_| ()).await;
        recovered.map_err(|fatal| Fault::new(format!("Raft has stopped: {fatal}")))?;
        Ok(self.members())
    }

    /// Adds a learner, a node that gets the log and does not vote.
    ///
    /// Errors (also for the methods below): `Unavailable` if this node is not the leader, or another change is in
    /// progress; `Unknown` if it lost leadership meanwhile.
    pub async fn add_learner(&self, node: NodeId, member: Member) -> Result<()> {
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(node, member)])), true).await
    }

    /// Makes a learner a voter.
    pub async fn promote(&self, node: NodeId) -> Result<()> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([node])), true).await
    }

    /// Removes a voter from the membership entirely.
    pub async fn remove_voter(&self, node: NodeId) -> Result<()> {
        self.change(ChangeMembers::RemoveVoters(BTreeSet::from([node])), false).await
    }

    /// Removes a learner.
    pub async fn remove_learner(&self, node: NodeId) -> Result<()> {
        self.change(ChangeMembers::RemoveNodes(BTreeSet::from([node])), false).await
    }

    /// Changes the addresses of members. Their data directory ids must not change, since a different directory is a
    /// different node.
    pub async fn replace_addresses(&self, members: BTreeMap<NodeId, Member>) -> Result<()> {
        self.change(ChangeMembers::SetNodes(members), true).await
    }

    /// Completes a joint membership that an earlier leader left behind.
    pub async fn settle(&self) -> Result<()> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await
    }

    fn change(&self, changes: Changes, retain: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.raft().change_membership(changes, retain).await.map(drop).map_err(change_error) })
    }
}

/// Translates openraft's error for a membership change.
fn change_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    let unavailable = |reason: String| Error::unavailable(Cause::Other, reason);
    match error {
        RaftError::Fatal(Fatal::Stopped) => Error::Unknown("the node stopped before it responded".into()),
        RaftError::Fatal(fatal) => Error::Unknown(format!("the node is stopping: {fatal}")),
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => not_leader_error(Some(&forward)),
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
            Error::Unknown("the leader changed before the change of the membership was acknowledged".into())
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => {
                unavailable("another change of the membership is under way".into())
            }
            other => Error::Refused(other.to_string()),
        },
        RaftError::APIError(other) => Error::Unknown(other.to_string()),
    }
}
