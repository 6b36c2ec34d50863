//! The proposer: batches queued proposals into log entries (group commit), and hands each caller its outcome.
//!
//! A proposal is encoded once, in its caller's task. If callers are few and the log is idle it is submitted at once, from that
//! task: a single caller waits for no other thread. Otherwise it enters the [backlog](super::backlog), from which the [`Packer`]
//! makes entries. With many callers an entry [waits a moment](super::batching) for more.
//!
//! A proposal leaves the backlog when its caller gives up, or has spent half of its time there. Then it is certain not to be applied.

use std::{
    iter,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use futures_util::FutureExt;
use meshstore_api::{
    error::{Cause, Error, Result},
    limits,
    model::{Outcome, Position, consensus_log::ProposalPosition, millis, proposal::Proposal},
};
use meshstore_core::results::CallResult;
use meshstore_platform::{Clock, sabotage::Bug};
use meshstore_raft::consensus::{Consensus, Leadership, quorum_wait::is_no_quorum};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, timeout_at},
};

use super::{
    backlog::{Backlog, Flight, QueuedProposal, Tenant},
    batching::{BatchTarget, Batching},
    entry::{EncodedProposal, Receipt, pack},
    fair_queue::Ticket,
    log_clock::{Hold, LogClock},
    request::Source,
    urgency::Urgency,
};
use crate::monitor::metrics::Measures;

/// A proposal, and how it is to be made.
#[derive(Clone, Copy)]
pub(crate) struct Submission<'s> {
    pub(crate) proposal: &'s Proposal,
    pub(crate) source: Source,
    /// What the call's session stores for retries.
    pub(crate) result: Option<&'s CallResult>,
    /// The only term in which it may be appended, or `None` for any term.
    pub(crate) term: Option<u64>,
    /// Set for a renewal, which is then proposed even if its caller gives up.
    pub(crate) hold: Option<&'s Arc<Hold>>,
}

impl<'s> From<&'s Proposal> for Submission<'s> {
    fn from(proposal: &'s Proposal) -> Self {
        Self { proposal, source: Source::default(), result: None, term: None, hold: None }
    }
}

/// Takes proposals. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    appender: Arc<Appender>,
    /// Wakes the packer. It ends when all senders are gone.
    arrivals: mpsc::Sender<()>,
}

/// The task that makes entries of the backlog.
pub(crate) struct Packer {
    appender: Arc<Appender>,
    arrivals: mpsc::Receiver<()>,
}

/// What proposer and packer share.
struct Appender {
    consensus: Consensus,
    clock: Arc<dyn Clock>,
    log_clock: Arc<LogClock>,
    measures: Arc<Measures>,
    backlog: Mutex<Backlog>,
    /// Wakes the packer when an entry is no longer in flight.
    flight_ended: Notify,
    batching: Batching,
}

/// Counts an entry as in flight until it is dropped.
struct InFlight {
    appender: Arc<Appender>,
    flight: Flight,
    is_applied: bool,
}

/// A proposal's place in the backlog. Dropping it withdraws the proposal.
struct Waiting<'w> {
    appender: &'w Appender,
    urgency: Urgency,
    tenant: &'w Tenant,
    /// `None` if it need not or must not be withdrawn.
    ticket: Option<Ticket>,
}

impl Proposer {
    pub(crate) fn new(
        consensus: Consensus,
        clock: Arc<dyn Clock>,
        log_clock: Arc<LogClock>,
        measures: Arc<Measures>,
    ) -> (Self, Packer) {
        let appender = Arc::new(Appender {
            consensus,
            clock,
            log_clock,
            measures,
            backlog: Mutex::default(),
            flight_ended: Notify::new(),
            batching: Batching::default(),
        });
        let (sender, receiver) = mpsc::channel(1);
        (Self { appender: Arc::clone(&appender), arrivals: sender }, Packer { appender, arrivals: receiver })
    }

    /// How many proposals wait to be added to an entry, and the bytes of all that have no outcome yet.
    pub(crate) fn backlog(&self) -> (usize, usize) {
        let backlog = self.appender.backlog();
        (backlog.len(), backlog.bytes())
    }

    /// Makes a proposal, and waits for its outcome.
    pub(crate) async fn propose(&self, submission: Submission<'_>, deadline: Instant) -> Result<Receipt> {
        let began = Instant::now();
        let budget = deadline.saturating_duration_since(began);
        let _pending = self.appender.batching.begin();
        // A write waits for its turn or for a silent quorum for at most half of its time, so that its caller gets a refusal and
        // not a timeout.
        let halfway = began + budget / 2;
        let outcome = timeout_at(deadline, async move {
            loop {
                let encoded = EncodedProposal::new(submission.proposal, submission.result, submission.term)?;
                let alone = submission.hold.is_none().then(|| self.appender.begin_alone(&encoded)).flatten();
                let outcome = match alone {
                    // Boxed, since futures of callers that contain it would nest too deeply for the compiler.
                    Some(in_flight) => self.appender.submit_alone(encoded, in_flight).boxed().await,
                    None => self.enqueue(submission, encoded, halfway, deadline).await,
                };
                if !outcome.as_ref().is_err_and(is_no_quorum)
                    || !self.appender.consensus.wait_for_quorum(halfway).boxed().await
                {
                    return outcome;
                }
            }
        });
        let outcome = outcome.await.unwrap_or_else(|_| {
            Err(Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: millis(budget),
                waiting_for: "the write to be acknowledged by a quorum".into(),
                may_have_applied: true,
            })
        });
        match &outcome {
            // Connects a call with what the followers log about its entry.
            Ok(Receipt { location: ProposalPosition { position, ordinal }, .. }) => {
                tracing::debug!(entry = %position, ordinal, "proposed, and applied here");
            }
            Err(error) if error.cause() == Cause::Overloaded => {
                self.appender.measures.shedding.record(&submission.proposal.principal);
            }
            Err(_) => {}
        }
        outcome
    }

    /// Queues a proposal and waits for its outcome. A bulk proposal that is still queued `halfway` is refused.
    async fn enqueue(
        &self,
        submission: Submission<'_>,
        encoded: EncodedProposal,
        halfway: Instant,
        deadline: Instant,
    ) -> Result<Receipt> {
        let Submission { proposal, source, hold, .. } = submission;
        let appender = &*self.appender;
        let urgency = if Bug::UrgencyIgnored.is_on() { Urgency::Bulk } else { Urgency::of(proposal) };
        let tenant = match Bug::OneQueueForAll.is_on() {
            true => Tenant::default(),
            false => Tenant { principal: proposal.principal.clone(), source },
        };
        let queued_at = encoded.created_at;
        let (reply, mut outcome) = oneshot::channel();
        let queued = QueuedProposal { encoded, reply, _hold: hold.cloned() };
        let ticket = {
            let mut backlog = appender.backlog();
            if self.arrivals.is_closed() {
                return Err(Error::stopping());
            }
            let ticket = backlog.admit(urgency, &tenant, queued, deadline.saturating_duration_since(queued_at))?;
            if backlog.has_entry() {
                // If the channel is full, the packer is about to wake anyway.
                let _ = self.arrivals.try_send(());
            }
            ticket
        };
        let mut waiting = Waiting { appender, urgency, tenant: &tenant, ticket: hold.is_none().then_some(ticket) };
        let outcome = match timeout_at(halfway, &mut outcome).await {
            Ok(outcome) => outcome,
            Err(_) if urgency == Urgency::Bulk && !Bug::EverythingAdmitted.is_on() && waiting.withdraw() => {
                return Err(appender.backlog().timed_out(queued_at));
            }
            Err(_) => outcome.await,
        };
        waiting.ticket = None;
        outcome.unwrap_or_else(|_| Err(Error::Unknown("the node stopped before it responded".into())))
    }
}

impl Waiting<'_> {
    /// Returns whether the proposal was still queued.
    fn withdraw(&mut self) -> bool {
        self.ticket.take().is_some_and(|ticket| self.appender.backlog().withdraw(self.urgency, self.tenant, ticket))
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut backlog = self.appender.backlog();
        backlog.end_flight(self.flight, self.is_applied);
        if backlog.has_entry() {
            self.appender.flight_ended.notify_one();
        }
    }
}

impl Packer {
    /// Packs until all proposers are gone, and everything has an outcome.
    pub(crate) async fn run(mut self) {
        let mut replies = tokio::task::JoinSet::new();
        while self.wait_for_entry().await {
            let target = self.appender.batching.target();
            if let Some(target) = target {
                self.wait_for_more(target).await;
            }
            let Some((batch, mut in_flight)) = self.appender.take_entry() else { continue };
            if let Some(target) = target {
                self.appender.batching.packed(target, batch.len());
            }
            let appender = Arc::clone(&self.appender);
            // The entry is submitted here, and only the wait for its outcome is spawned, since spawned tasks may start
            // in any order and entries must stay in order.
            let submitted = match appender.prepare(batch.iter().map(|pending| &pending.encoded)) {
                Ok((entry, term)) => appender.consensus.begin_submit(entry, term).await,
                Err(error) => Err(error),
            };
            while replies.try_join_next().is_some() {}
            replies.spawn(async move {
                let outcomes = async { submitted?.await }.await;
                in_flight.is_applied = outcomes.is_ok();
                appender.reply(batch, outcomes);
                drop(in_flight);
            });
        }
        // The node waits for this task, so this finishes what is in flight.
        while replies.join_next().await.is_some() {}
    }

    /// Waits until an entry can be made. Returns false once the backlog is empty and all proposers are gone.
    async fn wait_for_entry(&mut self) -> bool {
        while !self.appender.backlog().has_entry() {
            tokio::select! {
                biased;
                () = self.appender.flight_ended.notified() => {}
                arrival = self.arrivals.recv() => {
                    if arrival.is_none() {
                        if self.appender.backlog().len() == 0 {
                            return false;
                        }
                        self.appender.flight_ended.notified().await;
                    }
                }
            }
        }
        true
    }

    /// Waits briefly until the backlog has the proposals that the next entry expects, or is enough for a full one.
    async fn wait_for_more(&mut self, target: BatchTarget) {
        loop {
            let Some(since) = self.appender.backlog().short_since(target.proposals.min(limits::ENTRY_PROPOSALS)) else {
                return;
            };
            if !matches!(timeout_at(since + target.max_wait, self.arrivals.recv()).await, Ok(Some(()))) {
                return;
            }
        }
    }
}

impl Drop for Packer {
    fn drop(&mut self) {
        self.arrivals.close();
        self.appender.backlog().clear();
    }
}

impl Appender {
    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins the flight of an entry with only this proposal, if the log is idle and no other proposals are expected.
    fn begin_alone(self: &Arc<Self>, encoded: &EncodedProposal) -> Option<InFlight> {
        if self.batching.target().is_some() {
            return None;
        }
        let mut backlog = self.backlog();
        let flight = backlog.is_idle().then(|| backlog.begin_flight(encoded.cost()))?;
        Some(InFlight { appender: Arc::clone(self), flight, is_applied: false })
    }

    /// Takes the proposals of the next entry, and begins its flight. `None` if they were withdrawn meanwhile.
    fn take_entry(self: &Arc<Self>) -> Option<(Vec<QueuedProposal>, InFlight)> {
        let mut backlog = self.backlog();
        let batch = Some(backlog.take_entry()).filter(|batch| !batch.is_empty())?;
        let flight = backlog.begin_flight(batch.iter().map(|queued| queued.encoded.cost()).sum());
        Some((batch, InFlight { appender: Arc::clone(self), flight, is_applied: false }))
    }

    /// Packs an entry and stamps it with the time. Returns it with the term in which it may be appended.
    ///
    /// Errors: this node does not lead, or not in the term that a proposal needs.
    fn prepare<'e>(
        &self,
        proposals: impl ExactSizeIterator<Item = &'e EncodedProposal> + Clone,
    ) -> Result<(Bytes, u64)> {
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
    async fn submit_alone(&self, encoded: EncodedProposal, mut in_flight: InFlight) -> Result<Receipt> {
        let (entry, term) = self.prepare(iter::once(&encoded))?;
        let (position, outcomes) = self.consensus.submit(entry, term).await?;
        in_flight.is_applied = true;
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

fn not_leading(leader: Option<String>) -> Error {
    let (cause, reason) = match leader {
        Some(_) => (Cause::NotLeader, "this node is not the leader"),
        None => (Cause::NoLeader, "no leader is known; an election may be under way"),
    };
    Error::Unavailable { cause, reason: reason.into(), leader }
}
