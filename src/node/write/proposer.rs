//! The proposer: batches queued proposals into log entries (group commit), and hands each caller its outcome.
//!
//! A proposal is encoded once, in its caller's task. If callers are few and nothing is in flight it is submitted at
//! once, from that task: a single caller waits for no other thread. Otherwise it queues, and an entry is the
//! concatenation of what has queued. With many callers an entry [waits a moment](super::batching) for more.
//!
//! Backpressure: the queue is bounded in proposals and bytes, and refuses more with `ResourceExhausted`.
//! [Urgent](super::urgency) proposals have queues of their own, and a share of every entry.

use std::{
    iter,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use meshstore_api::{
    error::{Cause, Error, Result},
    limits,
    model::{Outcome, Position, consensus_log::ProposalPosition, proposal::Proposal},
};
use meshstore_core::{
    batch::{self, Requests},
    results::CallResult,
};
use meshstore_platform::{Clock, sabotage::Bug};
use meshstore_raft::consensus::{Consensus, Leadership, quorum_wait::is_no_quorum};
use meshstore_store::codec::{
    Kind, {self},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::Instant,
};

use super::{
    batching::{BatchTarget, Batching},
    log_clock::{Hold, LogClock},
    urgency::Urgency,
};
use crate::monitor::metrics::Measures;

/// Maximum entries in flight.
const MAX_IN_FLIGHT: usize = 4;
/// Maximum bytes that are queued or in flight, for each of the urgent queues.
const URGENT_BYTES: usize = 2 * limits::TRANSACTION_BYTES;
/// The share of urgent proposals in an entry, in bytes. The last may exceed it.
const URGENT_ENTRY_BYTES: usize = 128 << 10;
/// When a caller that found the queue full should retry, in milliseconds.
const RETRY_AFTER_MS: u64 = 50;

/// A queue of proposals. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    bulk: Lane,
    observations: Lane,
    renewals: Lane,
    appender: Arc<Appender>,
}

/// The sending end of one queue.
#[derive(Clone)]
struct Lane {
    queue: mpsc::Sender<QueuedProposal>,
    max_bytes: usize,
    /// One permit for each byte that may be queued or in flight.
    byte_budget: Arc<Semaphore>,
}

/// The outcome of a proposal, and its position in the log.
#[derive(Clone, Debug)]
pub struct Receipt {
    /// What apply made of the proposal.
    pub outcome: Outcome,
    /// Where this attempt is in the log. The outcome may be that of an earlier one.
    pub location: ProposalPosition,
}

/// An encoded proposal.
struct EncodedProposal {
    bytes: Vec<u8>,
    /// The checksum of the request, from its [`Call`](meshstore_api::model::proposal::Call).
    request: Option<u64>,
    /// The result that the call's session stores for retries.
    result: Option<CallResult>,
    /// The only term in which it may be appended, or `None` for any term.
    term: Option<u64>,
    created_at: Instant,
    _reservation: OwnedSemaphorePermit,
}

impl EncodedProposal {
    /// What it adds to a log entry, in bytes.
    fn len(&self) -> usize {
        self.bytes.len() + self.result.as_ref().map_or(0, |result| result.found.len())
    }
}

/// A queued proposal.
struct QueuedProposal {
    encoded: EncodedProposal,
    reply: oneshot::Sender<Result<Receipt>>,
    /// Set for a renewal, which is then proposed even if its caller gives up.
    hold: Option<Arc<Hold>>,
}

/// The receiving end of the queues.
pub(crate) struct Packer {
    bulk: mpsc::Receiver<QueuedProposal>,
    observations: mpsc::Receiver<QueuedProposal>,
    renewals: mpsc::Receiver<QueuedProposal>,
    /// A proposal that was taken from the queue, but did not fit into the previous entry.
    leftover: Option<QueuedProposal>,
    appender: Arc<Appender>,
}

/// Makes log entries of proposals.
struct Appender {
    consensus: Consensus,
    clock: Arc<dyn Clock>,
    log_clock: Arc<LogClock>,
    measures: Arc<Measures>,
    /// One permit for each entry that may be in flight.
    in_flight: Arc<Semaphore>,
    batching: Batching,
}

impl Proposer {
    pub(crate) fn new(
        consensus: Consensus,
        clock: Arc<dyn Clock>,
        log_clock: Arc<LogClock>,
        measures: Arc<Measures>,
    ) -> (Self, Packer) {
        let (bulk, bulk_queue) = Lane::new(limits::QUEUED_BYTES);
        let (observations, observation_queue) = Lane::new(URGENT_BYTES);
        let (renewals, renewal_queue) = Lane::new(URGENT_BYTES);
        let in_flight = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        let appender =
            Arc::new(Appender { consensus, clock, log_clock, measures, in_flight, batching: Batching::default() });
        (
            Self { bulk, observations, renewals, appender: Arc::clone(&appender) },
            Packer {
                bulk: bulk_queue,
                observations: observation_queue,
                renewals: renewal_queue,
                leftover: None,
                appender,
            },
        )
    }

    /// How many proposals wait to be added to an entry, and the bytes of all that have no outcome yet.
    pub(crate) fn backlog(&self) -> (usize, usize) {
        let lanes = [&self.bulk, &self.observations, &self.renewals];
        let waiting = lanes.iter().map(|lane| lane.queue.max_capacity().saturating_sub(lane.queue.capacity()));
        let bytes = lanes.iter().map(|lane| lane.max_bytes.saturating_sub(lane.byte_budget.available_permits()));
        (waiting.sum(), bytes.sum())
    }

    /// Makes a proposal, only in `term` if one is given, and waits for its outcome.
    pub(crate) async fn propose(
        &self,
        proposal: &Proposal,
        result: Option<&CallResult>,
        term: Option<u64>,
        hold: Option<&Arc<Hold>>,
        deadline: Instant,
    ) -> Result<Receipt> {
        let lane = match Urgency::of(proposal) {
            _ if Bug::UrgencyIgnored.is_on() => &self.bulk,
            Urgency::Renewal => &self.renewals,
            Urgency::Observation => &self.observations,
            Urgency::Bulk => &self.bulk,
        };
        let mut encoded = lane.encode(proposal, result, term)?;
        let budget = deadline.saturating_duration_since(encoded.created_at);
        let _pending = self.appender.batching.begin();
        // A write waits for a silent quorum for at most half of its time, so that its caller gets a refusal and not a timeout.
        let halfway = encoded.created_at + budget / 2;
        let outcome = tokio::time::timeout_at(deadline, async move {
            loop {
                let outcome = match self.appender.begin_alone().filter(|_| hold.is_none()) {
                    // Boxed, since futures of callers that contain it would nest too deeply for the compiler.
                    Some(_permit) => self.appender.submit_alone(encoded).boxed().await,
                    None => lane.enqueue(encoded, hold.cloned()).await,
                };
                if !outcome.as_ref().is_err_and(is_no_quorum) {
                    return outcome;
                }
                // Encoded before the wait, so that its bytes count against the limit meanwhile.
                encoded = lane.encode(proposal, result, term)?;
                if !self.appender.consensus.wait_for_quorum(halfway).boxed().await {
                    return outcome;
                }
            }
        });
        let outcome = outcome.await.unwrap_or_else(|_| {
            Err(Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: u64::try_from(budget.as_millis()).unwrap_or(u64::MAX),
                waiting_for: "the write to be acknowledged by a quorum".into(),
                may_have_applied: true,
            })
        });
        if let Ok(Receipt { location: ProposalPosition { position, ordinal }, .. }) = &outcome {
            // Connects a call with what the followers log about its entry.
            tracing::debug!(entry = %position, ordinal, "proposed, and applied here");
        }
        outcome
    }
}

impl Lane {
    fn new(max_bytes: usize) -> (Self, mpsc::Receiver<QueuedProposal>) {
        let (queue, receiver) = mpsc::channel(limits::QUEUED_PROPOSALS);
        (Self { queue, max_bytes, byte_budget: Arc::new(Semaphore::new(max_bytes)) }, receiver)
    }

    /// Encodes a proposal, and reserves capacity for its bytes.
    fn encode(&self, proposal: &Proposal, result: Option<&CallResult>, term: Option<u64>) -> Result<EncodedProposal> {
        let bytes = codec::encode_payload(proposal);
        check_encoded(bytes.len())?;
        let size = u32::try_from(bytes.len() + result.map_or(0, |result| result.found.len())).unwrap_or(u32::MAX);
        let reservation = Arc::clone(&self.byte_budget).try_acquire_many_owned(size);
        let reservation = reservation.map_err(|_| queue_full(format!("{} MiB of writes", self.max_bytes >> 20)))?;
        let request = proposal.call.and_then(|call| call.request);
        let result = result.cloned();
        Ok(EncodedProposal { bytes, request, result, term, created_at: Instant::now(), _reservation: reservation })
    }

    /// Queues a proposal and waits for its outcome.
    async fn enqueue(&self, encoded: EncodedProposal, hold: Option<Arc<Hold>>) -> Result<Receipt> {
        let (reply, receiver) = oneshot::channel();
        self.queue.try_send(QueuedProposal { encoded, reply, hold }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => queue_full(format!("{} writes", limits::QUEUED_PROPOSALS)),
            mpsc::error::TrySendError::Closed(_) => Error::stopping(),
        })?;
        receiver.await.unwrap_or_else(|_| Err(Error::Unknown("the node stopped before it responded".into())))
    }
}

fn queue_full(limit: String) -> Error {
    let reason = format!("{limit} are waiting for the log, which is the limit");
    Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS }
}

impl Packer {
    /// Packs until all senders are gone.
    pub(crate) async fn run(mut self) {
        loop {
            let first = match self.leftover.take() {
                Some(leftover) => leftover,
                None => match self.next().await {
                    Some(next) => next,
                    None => break,
                },
            };
            // The batch is filled after this wait, so that it includes the proposals that arrive meanwhile.
            let Ok(permit) = Arc::clone(&self.appender.in_flight).acquire_owned().await else { return };
            let batch = self.fill(first).await;
            if batch.is_empty() {
                continue;
            }
            let appender = Arc::clone(&self.appender);
            // The entry is submitted here, and only the wait for its outcome is spawned, since spawned tasks may start
            // in any order and entries must stay in order.
            let submitted = match appender.prepare(batch.iter().map(|pending| &pending.encoded)) {
                Ok((entry, term)) => appender.consensus.begin_submit(entry, term).await,
                Err(error) => Err(error),
            };
            tokio::spawn(async move {
                let outcomes = async { submitted?.await }.await;
                appender.reply(batch, outcomes);
                drop(permit);
            });
        }
        // The node waits for this task, so this finishes what is in flight.
        self.appender.wait_until_idle().await;
    }

    /// Waits for a proposal; `None` once all senders are gone.
    async fn next(&mut self) -> Option<QueuedProposal> {
        tokio::select! {
            biased;
            Some(queued) = self.bulk.recv() => Some(queued),
            Some(queued) = self.observations.recv() => Some(queued),
            Some(queued) = self.renewals.recv() => Some(queued),
            else => None,
        }
    }

    fn try_next_urgent(&mut self) -> Result<QueuedProposal, mpsc::error::TryRecvError> {
        self.renewals.try_recv().or_else(|_| self.observations.try_recv())
    }

    /// Builds a batch from `first` and the proposals that are queued or arrive in time, up to the limits of an entry.
    /// Callers that have given up are left out: their proposals are certain not to be applied.
    async fn fill(&mut self, first: QueuedProposal) -> Vec<QueuedProposal> {
        let target = self.appender.batching.target();
        let began = first.encoded.created_at;
        let mut bytes = first.encoded.len();
        let mut batch = vec![first];
        // Urgent proposals are added even to a full entry, since large proposals could otherwise keep them out of every
        // one.
        let mut urgent_bytes = 0;
        while batch.len() < limits::ENTRY_PROPOSALS / 2
            && urgent_bytes < URGENT_ENTRY_BYTES
            && let Ok(urgent) = self.try_next_urgent()
        {
            urgent_bytes += urgent.encoded.len();
            batch.push(urgent);
        }
        bytes += urgent_bytes;
        while batch.len() < limits::ENTRY_PROPOSALS && bytes < limits::ENTRY_BYTES {
            let next = match (self.bulk.try_recv().or_else(|_| self.try_next_urgent()), target) {
                (Ok(queued), _) => Some(queued),
                (Err(_), Some(BatchTarget { proposals, max_wait })) if batch.len() < proposals => {
                    tokio::time::timeout_at(began + max_wait, self.next()).await.ok().flatten()
                }
                (Err(_), _) => None,
            };
            let Some(next) = next else { break };
            bytes += next.encoded.len();
            if bytes > limits::ENTRY_BYTES {
                self.leftover = Some(next);
                break;
            }
            batch.push(next);
        }
        if let Some(target) = target {
            self.appender.batching.packed(target, batch.len());
        }
        batch.retain(|pending| pending.hold.is_some() || !pending.reply.is_closed());
        batch
    }
}

/// An entry, and the term in which it may be appended.
type PreparedEntry = Result<(Bytes, u64)>;

impl Appender {
    /// Waits until no entry is in flight.
    async fn wait_until_idle(&self) {
        drop(self.in_flight.acquire_many(u32::try_from(MAX_IN_FLIGHT).unwrap_or(u32::MAX)).await);
    }

    /// A permit for an entry, if none is in flight and no other proposals are expected.
    fn begin_alone(&self) -> Option<OwnedSemaphorePermit> {
        let is_idle = self.in_flight.available_permits() == MAX_IN_FLIGHT && self.batching.target().is_none();
        is_idle.then(|| Arc::clone(&self.in_flight).try_acquire_owned().ok()).flatten()
    }

    /// Packs an entry and stamps it with the time. Errors: this node does not lead, or not in the term that a proposal needs.
    fn prepare<'e>(&self, proposals: impl ExactSizeIterator<Item = &'e EncodedProposal> + Clone) -> PreparedEntry {
        match self.consensus.leadership() {
            Leadership::Me { term }
                if proposals.clone().any(|proposal| proposal.term.is_some_and(|own| own != term)) =>
            {
                Err(Error::unavailable(Cause::NotLeader, "the leader changed while the write waited"))
            }
            Leadership::Me { term } => {
                self.measures.entries.fetch_add(1, Relaxed);
                self.measures.proposals.fetch_add(proposals.len() as u64, Relaxed);
                let log_time_ms = self.log_clock.now_ms(term, self.clock.monotonic());
                Ok((pack(proposals, log_time_ms, self.clock.wall_ms()), term))
            }
            Leadership::Other { member, .. } => Err(not_leading(Some(member.client_address))),
            Leadership::Unknown => Err(not_leading(None)),
        }
    }

    /// Makes an entry of one proposal, and waits until it is applied.
    async fn submit_alone(&self, encoded: EncodedProposal) -> Result<Receipt> {
        let (entry, term) = self.prepare(iter::once(&encoded))?;
        let (position, outcomes) = self.consensus.submit(entry, term).await?;
        self.measures.commit.note(encoded.created_at.elapsed());
        let outcome = outcomes.into_iter().next();
        let outcome = outcome.ok_or_else(|| Error::Unknown("an entry was applied without an outcome".into()))?;
        Ok(Receipt { outcome, location: ProposalPosition { position, ordinal: 0 } })
    }

    /// Hands each caller of an entry its outcome.
    fn reply(&self, batch: Vec<QueuedProposal>, outcomes: Result<(Position, Vec<Outcome>)>) {
        match outcomes {
            Ok((position, outcomes)) => {
                let now = Instant::now();
                for (ordinal, (pending, outcome)) in (0..).zip(batch.into_iter().zip(outcomes)) {
                    self.measures.commit.note(now.saturating_duration_since(pending.encoded.created_at));
                    // Fails if the caller has given up. It already got an unknown-outcome error.
                    let _ =
                        pending.reply.send(Ok(Receipt { outcome, location: ProposalPosition { position, ordinal } }));
                }
            }
            Err(error) => {
                for pending in batch {
                    let _ = pending.reply.send(Err(error.clone()));
                }
            }
        }
    }
}

/// Checks that an encoded proposal is not too large. Errors: `InvalidArgument`.
pub fn check_encoded(bytes: usize) -> Result<()> {
    if bytes <= limits::TRANSACTION_BYTES {
        return Ok(());
    }
    let rule = format!("at most {} bytes encoded", limits::TRANSACTION_BYTES);
    Err(Error::invalid("transaction", format!("{bytes} bytes"), rule))
}

fn not_leading(leader: Option<String>) -> Error {
    let (cause, reason) = match leader {
        Some(_) => (Cause::NotLeader, "this node is not the leader"),
        None => (Cause::NoLeader, "no leader is known; an election may be under way"),
    };
    Error::Unavailable { cause, reason: reason.into(), leader }
}

/// Makes a sealed batch of proposals that are encoded already. The codec encodes a struct or a vector as its parts one after
/// the other, so the result is that of encoding a [`meshstore_api::model::proposal::Batch`]. If calls have checksums of their
/// requests or results, these follow, as [`batch::decode_with_results`] reads them.
fn pack<'e>(
    batch: impl ExactSizeIterator<Item = &'e EncodedProposal> + Clone,
    log_time_ms: u64,
    wall_ms: u64,
) -> Bytes {
    let head = codec::encode_payload(&(log_time_ms, wall_ms, batch.len() as u64));
    let requests: Requests =
        (0..).zip(batch.clone()).filter_map(|(ordinal, encoded)| Some((ordinal, encoded.request?))).collect();
    let results: Vec<(u32, &CallResult)> =
        (0..).zip(batch.clone()).filter_map(|(ordinal, encoded)| Some((ordinal, encoded.result.as_ref()?))).collect();
    let version = if results.is_empty() { batch::version(&requests) } else { batch::VERSION_WITH_RESULTS };
    let tail = match version {
        1 => vec![],
        2 => codec::encode_payload(&requests),
        _ => codec::encode_payload(&(&requests, &results)),
    };
    let proposals = batch.map(|encoded| &encoded.bytes);
    let parts: Vec<&[u8]> = iter::once(&head).chain(proposals).chain([&tail]).map(Vec::as_slice).collect();
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    let mut sealed = BytesMut::with_capacity(codec::HEADER_BYTES + bytes);
    codec::seal_parts(&mut sealed, Kind::Batch, version, 0, &parts);
    sealed.freeze()
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::proposal::{Action, Batch, Call, Guards};

    use super::*;

    #[test]
    fn a_packed_batch_is_the_encoded_batch() {
        let proposal = |ttl_ms| Proposal {
            principal: "somebody".into(),
            call: None,
            guards: Guards::default(),
            action: Action::OpenSession { ttl_ms },
        };
        let proposals: Vec<Proposal> = (0..300).map(proposal).collect();
        let reservation = Arc::new(Semaphore::new(1_000));
        let encoded = |proposal: &Proposal| EncodedProposal {
            bytes: codec::encode_payload(proposal),
            request: None,
            result: None,
            term: None,
            created_at: Instant::now(),
            _reservation: Arc::clone(&reservation).try_acquire_owned().unwrap(),
        };
        let all: Vec<EncodedProposal> = proposals.iter().map(encoded).collect();
        let mut batch = Batch { log_time_ms: 70_000, wall_ms: 1 << 41, proposals };
        assert_eq!(pack(all.iter(), 70_000, 1 << 41), codec::encode(Kind::Batch, &batch));
        // Checksums of requests follow the proposals.
        let call = Call { session: 5, sequence: 6, answered_below: 4, request: Some(7) };
        batch.proposals[200].call = Some(call);
        let mut all: Vec<EncodedProposal> = batch.proposals.iter().map(encoded).collect();
        all[200].request = call.request;
        let sealed = pack(all.iter(), 70_000, 1 << 41);
        assert_eq!((sealed[3], &sealed[sealed.len() - 3..]), (2, [1, 200, 7].as_slice()));
        assert_eq!(batch::decode(&sealed).as_ref(), Ok(&batch));
        // Results follow the checksums.
        let result = CallResult { found: Bytes::from_static(&[9, 8]), keeps_operations: true };
        all[200].result = Some(result.clone());
        let sealed = pack(all.iter(), 70_000, 1 << 41);
        assert_eq!((sealed[3], &sealed[sealed.len() - 9..]), (3, [1, 200, 7, 1, 200, 2, 9, 8, 1].as_slice()));
        assert_eq!(batch::decode_with_results(&sealed), Ok((batch, vec![(200, result)])));
    }
}
