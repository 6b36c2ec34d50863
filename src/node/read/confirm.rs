//! The quorum check of ReadIndex, fast path: asks just enough followers whether they still follow this leader.
//!
//! Another leader needs the votes of a quorum for a later term, and a node stores its vote before it grants it. So a
//! node whose stored vote is still for this leader has elected no other, and every quorum contains one of the nodes
//! that have confirmed this.
//!
//! openraft would send a heartbeat to all followers instead, which passes through several threads on each node and costs several
//! times as much. It is the fallback when a follower does not respond, and before this leader has applied an entry of its own
//! term.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use meshstore_raft::{
    consensus::Consensus,
    log::Log,
    network::{ConfirmStreams, Peers},
    state_machine::Progress,
};
use tokio::{sync::watch, time::Instant};

/// The margin added to twice the quorum's round-trip time to get the timeout of a confirmation.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(50);
/// How long reads fall back to openraft's heartbeat round after a follower has failed to confirm.
const BACKOFF: Duration = Duration::from_secs(1);

/// Confirms that this node leads.
pub(crate) struct QuorumCheck {
    peers: Arc<Peers>,
    streams: Arc<ConfirmStreams>,
    log: Log,
    progress: watch::Receiver<Progress>,
    /// No follower is asked before this moment.
    backoff_until: Mutex<Option<Instant>>,
}

impl QuorumCheck {
    pub(crate) fn new(peers: Arc<Peers>, log: Log, progress: watch::Receiver<Progress>) -> Self {
        Self { streams: ConfirmStreams::new(Arc::clone(&peers)), peers, log, progress, backoff_until: Mutex::default() }
    }

    /// The leader's commit index, once a quorum has confirmed that it still leads; `None` if the caller must fall back
    /// to openraft's ReadIndex.
    pub(crate) async fn index(&self, consensus: &Consensus, term: u64) -> Option<u64> {
        let applied = self.progress.borrow().position;
        let votes_for_itself =
            self.log.vote().is_some_and(|vote| (vote.term, vote.node) == (term, self.peers.identity().node()));
        // Once an entry of its own term is applied, so is everything that earlier leaders have committed.
        if applied.term < term || !votes_for_itself || self.is_backing_off() {
            return None;
        }
        let committed = consensus.commit_index(applied.index);
        let nearest = consensus.nearest_quorum()?;
        let timeout = consensus.quorum_distance().unwrap_or_default() * 2 + TIMEOUT_MARGIN;
        let responses = join_all(nearest.into_iter().map(|node| self.streams.ask(node, term, timeout))).await;
        let confirmed = responses.into_iter().all(|follows| follows == Some(true));
        if !confirmed {
            *self.backoff_until.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now() + BACKOFF);
        }
        confirmed.then_some(committed)
    }

    fn is_backing_off(&self) -> bool {
        self.backoff_until.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|until| Instant::now() < until)
    }
}
