//! Leadership transfer to another voter.
//!
//! Once a transfer is requested, the leader accepts no writes, so that its successor can catch up. If the successor has
//! not taken over within an election timeout, the leader stands for election again.
//!
//! A leader that is stalled cannot bring a successor up to date, and uses [another mechanism](crate::monitor::stall).

use std::{sync::atomic::Ordering, time::Duration};

use openraft::{RaftMetrics, ServerState};

use super::{Consensus, Leadership};
use crate::types::{NodeId, TypeConfig};

/// The timeout for each wait in this module: for a successor to be found, to take over, or for a leader to be known.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

impl Consensus {
    /// On the leader, picks a successor with [`furthest_voter`](super::RaftStatus::furthest_voter). If no eligible
    /// voter is known to be nearly up to date, it waits up to three seconds for one: a leader that was just elected has
    /// yet to learn how much of the log the others have.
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

    /// Asks a member to become leader, and waits up to three seconds for this node's leadership to end.
    pub async fn hand_over(&self, to: NodeId) {
        let Leadership::Me { term } = self.leadership() else { return };
        self.relinquish_lease(term);
        // An error means that Raft has stopped.
        let _ = self.raft().trigger().transfer_leader(to).await;
        let replaced = move |metrics: &RaftMetrics<TypeConfig>| {
            metrics.state != ServerState::Leader || metrics.current_term > term
        };
        if self.raft().wait(Some(TRANSFER_TIMEOUT)).metrics(replaced, "leadership handed over").await.is_err() {
            // No warning: the successor may be stopping, too, as when the whole cluster is shut down.
            tracing::info!(to, "the leadership transfer timed out");
        }
    }

    /// Ends lease reads for this term. Must be called before another node is asked to become leader.
    pub(crate) fn relinquish_lease(&self, term: u64) {
        self.transfer_term.fetch_max(term, Ordering::AcqRel);
    }

    /// Records that this node has lost its quorum in `term`. openraft cannot detect that while it is blocked on a hung
    /// disk.
    pub(crate) fn note_deposed(&self, term: u64) {
        self.deposed_term.send_replace(term);
    }

    /// Waits up to three seconds for a leader to be known.
    pub async fn leader_known(&self) {
        let known = |metrics: &RaftMetrics<TypeConfig>| metrics.current_leader.is_some();
        let _ = self.raft().wait(Some(TRANSFER_TIMEOUT)).metrics(known, "the leader is known").await;
    }
}
