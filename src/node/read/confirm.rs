//! The quick way to a read index: asks just enough followers whether they still follow this leader.
//!
//! Another leader needs the votes of a quorum for a later term, and a node stores its vote before it gives it away. So a node
//! whose stored vote is still for this leader has elected no other, and every quorum contains one of those that say so.
//!
//! openraft would send a heartbeat to all followers instead, which passes through several threads on each node and costs several
//! times as much. It is asked when a follower does not answer, and before this leader has applied an entry of its own term.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use meshstore_raft::{
    consensus::Consensus,
    log::Log,
    network::{Follows, Peers},
    state_machine::Progress,
};
use tokio::{sync::watch, time::Instant};

/// How long followers may take beyond twice the time in which they usually answer.
const LATE: Duration = Duration::from_millis(50);
/// How long openraft alone is asked after a follower has not answered.
const REST: Duration = Duration::from_secs(1);

/// Confirms that this node leads.
pub(crate) struct Confirm {
    peers: Arc<Peers>,
    follows: Arc<Follows>,
    log: Log,
    progress: watch::Receiver<Progress>,
    /// No follower is asked before this moment.
    rests_until: Mutex<Option<Instant>>,
}

impl Confirm {
    pub(crate) fn new(peers: Arc<Peers>, log: Log, progress: watch::Receiver<Progress>) -> Self {
        Self { follows: Follows::new(Arc::clone(&peers)), peers, log, progress, rests_until: Mutex::default() }
    }

    /// The leader's commit index, once a quorum has confirmed that it still leads; `None` if openraft must find it.
    pub(crate) async fn index(&self, consensus: &Consensus, term: u64) -> Option<u64> {
        let applied = self.progress.borrow().position;
        let votes_for_itself =
            self.log.vote().is_some_and(|vote| (vote.term, vote.node) == (term, self.peers.identity().node()));
        // With an entry of its own term, everything is applied that earlier leaders have committed.
        if applied.term < term || !votes_for_itself || self.rests() {
            return None;
        }
        let committed = consensus.commit_index(applied.index);
        let nearest = consensus.nearest_quorum()?;
        let time = consensus.quorum_distance().unwrap_or_default() * 2 + LATE;
        let answers = join_all(nearest.into_iter().map(|node| self.follows.ask(node, term, time))).await;
        let confirmed = answers.into_iter().all(|follows| follows == Some(true));
        if !confirmed {
            *self.rests_until.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now() + REST);
        }
        confirmed.then_some(committed)
    }

    fn rests(&self) -> bool {
        self.rests_until.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|until| Instant::now() < until)
    }
}
