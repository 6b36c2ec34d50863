//! Withholds votes after a restart, to keep the leader lease safe.
//!
//! A node that has heard from a leader votes for no other candidate for a while. The leader relies on that when it
//! serves reads without contacting a quorum ([`Consensus::leased_index`](super::Consensus::leased_index)). But a node
//! that restarts does not know when it last heard from its leader. So it votes for nobody for the minimum election
//! timeout. The exceptions are that leader itself and a successor that it has named: in both cases the leader no longer
//! relies on its lease.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::{
    types::{NodeId, StoredVote},
    wire::VoteRequest,
};

/// Whom a restarted node may vote for, and from when on it may vote for others.
#[derive(Clone, Copy, Debug, Default)]
pub struct VoteHold(Option<Restriction>);

#[derive(Clone, Copy, Debug)]
struct Restriction {
    /// The leader that this node may have followed just before it stopped.
    leader: StoredVote,
    until: Instant,
}

impl VoteHold {
    /// Starts the hold, which lasts for `time`. `vote` is the vote that the node found in its log at startup.
    pub fn begin(vote: Option<StoredVote>, local_node: NodeId, time: Duration) -> Self {
        // Before a node votes for another candidate, it has heard from no leader for longer than `time`. So only a vote
        // for an elected leader matters.
        let followed = vote.filter(|vote| vote.committed && vote.node != local_node);
        Self(followed.map(|vote| Restriction { leader: vote, until: Instant::now() + time }))
    }

    /// Whether this request must be refused.
    pub fn refuses(&self, request: &VoteRequest) -> bool {
        self.0.is_some_and(|Restriction { leader, until }| {
            let is_by_leader = StoredVote::from(request.vote).node == leader.node || request.is_authorised_by(leader);
            !is_by_leader && Instant::now() < until
        })
    }

    /// Whether this node may vote for anybody, and so stand for election.
    pub fn is_over(&self) -> bool {
        self.0.is_none_or(|restriction| Instant::now() >= restriction.until)
    }

    /// Waits until this node may vote for anybody.
    pub async fn ended(&self) {
        if let Some(restriction) = &self.0 {
            sleep_until(restriction.until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_millis(300);

    fn request_from(node: NodeId) -> VoteRequest {
        VoteRequest {
            vote: StoredVote { term: 8, node, committed: false }.into(),
            last_log_id: None,
            leadership_transfer: false,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarted_node_votes_only_for_the_leader_that_it_followed() {
        let hold = VoteHold::begin(Some(StoredVote { term: 7, node: 1, committed: true }), 2, TIME);
        assert!(hold.refuses(&request_from(3)) && !hold.refuses(&request_from(1)));
        assert!(!hold.refuses(&VoteRequest { leadership_transfer: true, ..request_from(3) }));
        let of_later_leader = VoteHold::begin(Some(StoredVote { term: 8, node: 1, committed: true }), 2, TIME);
        assert!(of_later_leader.refuses(&VoteRequest { leadership_transfer: true, ..request_from(3) }));
        let started = Instant::now();
        hold.ended().await;
        assert_eq!(started.elapsed(), TIME);
        assert!(!hold.refuses(&request_from(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_followed_no_other_votes_at_once() {
        let vote = |node, committed| Some(StoredVote { term: 7, node, committed });
        for vote in [None, vote(2, true), vote(1, false)] {
            let hold = VoteHold::begin(vote, 2, TIME);
            assert!(!hold.refuses(&request_from(3)), "{vote:?}");
            let started = Instant::now();
            hold.ended().await;
            assert_eq!(started.elapsed(), Duration::ZERO);
        }
    }
}
