//! Leadership transfer to another voter.
//!
//! From the moment openraft is asked for this, the leader takes no writes and sends no heartbeats, and openraft never calls the
//! handover off. If no other node can win the election, for example because only this one has the newest entries, the cluster
//! would be unavailable for good. So a leader that is not replaced in time steps down, and stands for election like everybody else.

use std::{sync::atomic::Ordering, time::Duration};

use openraft::{RaftMetrics, RaftState, ServerState};

use super::{Consensus, Leadership};
use crate::{
    types::{NodeId, StoredVote, TypeConfig},
    wire::VoteRequest,
};

/// How long the waits below take at most: until a leader is known, or until another node has become leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

impl Consensus {
    /// On the leader: [`furthest_voter`](super::RaftStatus::furthest_voter). If no eligible voter is known to be close
    /// it waits a while: a leader that was just elected has yet to learn how much of the log the others have.
    pub async fn voter_to_lead(&self, eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let mut watch = self.watch();
        let found = async {
            loop {
                let status = self.status().ok().filter(|status| status.role == "leader")?;
                status.members.iter().find(|(id, _, voter)| *voter && eligible(*id))?;
                if let Some(voter) = status.furthest_voter(&eligible) {
                    return Some(voter);
                }
                self.changed(&mut watch).await.ok()?;
            }
        };
        tokio::time::timeout(TRANSFER_TIMEOUT, found).await.ok().flatten()
    }

    /// Asks a member to take the lead, and waits a while until this node no longer has it. Then it gives up the lead in any case.
    pub async fn hand_over(&self, to: NodeId) {
        let Leadership::Me { term } = self.leadership() else { return };
        self.transfer_term.fetch_max(term, Ordering::AcqRel);
        // Here and below an error means that Raft has stopped.
        let _ = self.raft().trigger().transfer_leader(to).await;
        if !self.is_replaced_in_time(term).await {
            // No warning: the successor may be stopping, too, as when the whole cluster is shut down.
            tracing::info!(to, "the lead was not taken over in time: stepping down for an election");
            self.step_down(term, to).await;
            self.is_replaced_in_time(term).await;
        }
    }

    /// Waits a while until this node no longer leads in `term`.
    async fn is_replaced_in_time(&self, term: u64) -> bool {
        let replaced = move |metrics: &RaftMetrics<TypeConfig>| {
            metrics.state != ServerState::Leader || metrics.current_term > term
        };
        self.raft().wait(Some(TRANSFER_TIMEOUT)).metrics(replaced, "leadership handed over").await.is_ok()
    }

    /// openraft has no call for stepping down. So this node votes for its successor in the next term, as if that had asked. Such a
    /// vote elects nobody: a candidate gets it only by asking, and then its log is compared as always.
    async fn step_down(&self, term: u64, successor: NodeId) {
        let last = |state: &RaftState<TypeConfig>| state.log_ids.last().copied();
        let Ok(last_log_id) = self.raft().with_raft_state(last).await else { return };
        let vote = StoredVote { term: term + 1, node: successor, committed: false }.into();
        let _ = self.raft().vote(VoteRequest { vote, last_log_id, leadership_transfer: true }).await;
    }

    /// Waits a while until it is known who leads.
    pub async fn leader_known(&self) {
        let known = |metrics: &RaftMetrics<TypeConfig>| metrics.current_leader.is_some();
        let _ = self.raft().wait(Some(TRANSFER_TIMEOUT)).metrics(known, "the leader is known").await;
    }
}
