//! Raft's ReadIndex, batched: the log index that must be applied before a linearizable read is served.
//!
//! A linearizable read must see all that was read or written by calls that ended before it began, on any node. So it
//! needs the leader's commit index; the leader's applied index may be lower than what a follower has already served.
//!
//! The leader confirms its index by a round to a quorum, a follower asks the leader. One round serves all reads that arrived before
//! it *started*; later ones wait for the next. A round costs each node the same, however many reads it serves. So after a round
//! that served several, the next one waits a moment for most of those readers. A single reader never waits, and makes its round
//! itself, in its own task.
//!
//! Where [reads under the leader lease](super::leader_lease) are allowed, the leader needs no round.

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use meshstore_api::error::{Cause, Error, Result};
use meshstore_platform::sabotage::Bug;
use meshstore_raft::{
    consensus::{Consensus, Leadership},
    types::{Member, NodeId},
};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use super::{confirm::QuorumCheck, leader_lease::LeaseReads};
use crate::monitor::metrics::Measures;

/// How long a round waits for more reads at most.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(1);

/// How a follower asks the leader for a read index.
pub(crate) trait ReadIndexClient: Send + Sync + 'static {
    /// The leader's response to a ReadIndex call.
    fn read_index(&self, leader: NodeId, member: Member) -> BoxFuture<'static, Result<u64>>;
}

/// Collects reads that wait for a read index. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct ReadIndex {
    waiting: Arc<Mutex<Queue>>,
    wake: Arc<Notify>,
    /// Set when the node runs.
    rounds: Arc<OnceLock<Rounds>>,
}

/// The reads that wait for the next round.
#[derive(Default)]
struct Queue {
    reads: Vec<oneshot::Sender<Result<u64>>>,
    /// When this many reads wait, the next round begins at once.
    batch_target: usize,
    /// Whether a round is in flight.
    in_flight: bool,
    /// Whether the node has stopped, so that there are no more rounds.
    closed: bool,
}

/// What is needed to run a read index round, as leader or as follower.
pub(crate) struct Rounds {
    pub(crate) consensus: Consensus,
    pub(crate) leader_client: Arc<dyn ReadIndexClient>,
    pub(crate) quorum_check: QuorumCheck,
    pub(crate) lease: Option<LeaseReads>,
    /// How long a round may take.
    pub(crate) timeout: Duration,
    pub(crate) measures: Arc<Measures>,
}

/// A round that is in flight, until this is dropped.
struct RoundGuard<'r>(&'r ReadIndex);

impl Drop for RoundGuard<'_> {
    fn drop(&mut self) {
        let mut waiting = self.0.waiting();
        waiting.in_flight = false;
        if !waiting.reads.is_empty() {
            self.0.wake.notify_one();
        }
    }
}

impl ReadIndex {
    /// Waits for the next round, and returns its index.
    pub(crate) async fn get(&self) -> Result<u64> {
        if let Some(rounds) = self.rounds.get() {
            if let Some(index) = rounds.lease.as_ref().and_then(|lease| lease.index(&rounds.consensus)) {
                return Ok(index);
            }
            if let Some(_round) = self.begin_alone() {
                // Boxed, since futures of callers that contain it would nest too deeply for the compiler.
                return rounds.run_round().boxed().await;
            }
        }
        let (sender, receiver) = oneshot::channel();
        let enough = {
            let mut waiting = self.waiting();
            if waiting.closed {
                return Err(Error::stopping());
            }
            waiting.reads.push(sender);
            waiting.reads.len() >= waiting.batch_target
        };
        if enough {
            self.wake.notify_one();
        }
        receiver.await.unwrap_or_else(|_| Err(Error::stopping()))
    }

    /// Begins a round for a single read, if nobody else waits or is expected, and no round is in flight.
    fn begin_alone(&self) -> Option<RoundGuard<'_>> {
        let mut waiting = self.waiting();
        if waiting.closed || waiting.in_flight || !waiting.reads.is_empty() || waiting.batch_target > 1 {
            return None;
        }
        waiting.in_flight = true;
        Some(RoundGuard(self))
    }

    /// Fails the reads that wait, and all that come later: the node stops.
    pub(crate) fn close(&self) {
        let mut waiting = self.waiting();
        waiting.closed = true;
        waiting.reads = Vec::new();
    }

    fn waiting(&self) -> MutexGuard<'_, Queue> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for reads, and until no round is in flight. Returns the reads that the next round serves, and begins it. If the last
    /// round served several reads (`last_size`), this waits a moment until three quarters of the expected reads have arrived.
    /// It expects as many as that round served, plus those that have arrived since.
    async fn gather(&self, last_size: usize) -> (Vec<oneshot::Sender<Result<u64>>>, RoundGuard<'_>) {
        if last_size > 1 {
            let until = Instant::now() + MAX_BATCH_DELAY;
            let batch_target = {
                let mut waiting = self.waiting();
                waiting.batch_target = (last_size + waiting.reads.len()) * 3 / 4;
                waiting.batch_target
            };
            while self.waiting().reads.len() < batch_target {
                if tokio::time::timeout_at(until, self.wake.notified()).await.is_err() {
                    break;
                }
            }
        }
        loop {
            {
                let mut waiting = self.waiting();
                waiting.batch_target = 0;
                if !waiting.reads.is_empty() && !waiting.in_flight {
                    waiting.in_flight = true;
                    return (std::mem::take(&mut waiting.reads), RoundGuard(self));
                }
            }
            self.wake.notified().await;
        }
    }

    /// Runs rounds for as long as the node lives.
    pub(crate) async fn run(self, rounds: Rounds) {
        let rounds = self.rounds.get_or_init(|| rounds);
        let mut last_size = 0;
        loop {
            let (reads, in_flight) = self.gather(last_size).await;
            last_size = reads.len();
            let index = rounds.run_round().await;
            drop(in_flight);
            for read in reads {
                // Fails if the caller has given up.
                let _ = read.send(index.clone());
            }
        }
    }
}

impl Rounds {
    async fn run_round(&self) -> Result<u64> {
        let began = Instant::now();
        let round = tokio::time::timeout(self.timeout, self.index()).await;
        self.measures.read_index.note(began.elapsed());
        round.unwrap_or_else(|_| Err(Error::unavailable(Cause::NoQuorum, "no quorum confirmed the leader in time")))
    }

    async fn index(&self) -> Result<u64> {
        match self.consensus.leadership() {
            Leadership::Me { .. } if Bug::NoReadIndex.is_on() => Ok(0),
            Leadership::Me { term } => match self.quorum_check.index(&self.consensus, term).await {
                Some(index) => Ok(index),
                None => self.consensus.read_index().await,
            },
            Leadership::Other { id, member } => self.leader_client.read_index(id, member).await,
            Leadership::Unknown => {
                Err(Error::unavailable(Cause::NoLeader, "no leader is known; an election may be under way"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_a_batched_round_the_next_waits_briefly_for_most_of_its_readers() {
        let reads = ReadIndex::default();
        let arrive = async |count: usize| {
            for _ in 0..count {
                let reads = reads.clone();
                tokio::spawn(async move { reads.get().await });
            }
            tokio::task::yield_now().await;
        };
        let began = Instant::now();
        arrive(1).await;
        assert_eq!(reads.gather(0).await.0.len(), 1);
        arrive(1).await;
        assert_eq!(reads.gather(1).await.0.len(), 1, "who reads alone does not wait");
        arrive(6).await;
        let ((waiting, _), ()) = tokio::join!(reads.gather(10), async {
            arrive(5).await;
            arrive(1).await;
        });
        assert_eq!((waiting.len(), began.elapsed()), (12, Duration::ZERO), "the twelfth of sixteen ends the wait");
        arrive(1).await;
        assert_eq!((reads.gather(10).await.0.len(), began.elapsed()), (1, MAX_BATCH_DELAY));
        let ((waiting, _), ()) = tokio::join!(reads.gather(10), async {
            tokio::time::sleep(2 * MAX_BATCH_DELAY).await;
            arrive(1).await;
        });
        assert_eq!(waiting.len(), 1, "nobody came in time, and who comes later is served at once");
    }
}
