//! Receiving: a long poll on the leader.
//!
//! A call reads the local state, and proposes a claim on the messages that it finds. If there are none, it waits until
//! a message arrives, or a claim or delay expires. A new message wakes one call; a call that leaves messages unclaimed,
//! or ends, wakes the next. Before a call reports that there are no messages, it checks the newest state.
//!
//! Calls reserve the messages that they are about to claim, so many of them can be in the log at once without racing. A
//! call that ends while its claim is being proposed releases the messages, since nobody will receive them.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Result, limits,
    model::{
        Key, Principal,
        mailbox::{ClaimedMessage, Receive},
        transaction::Transaction,
    },
    redact,
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    mesh::mailbox::{
        receive::{self, ClaimSurvey, Claimed, Claiming, Selection},
        settle::{self, Acknowledged, Claimant, Claims},
    },
};
use meshstore_node::{Consumers, Node, Queue, Request};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    now,
    operations::{change_guarded, wait_for_queues},
};
use crate::{
    execution::{Caller, permissions::Permit},
    services::lock::operations::wait_deadline_within,
};

/// How often a waiting call checks whether a lease with claims has ended, and whether this node still leads.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a call polls while it waits for another call's proposal: a claim that this call retries or releases, or
/// the requeueing of overdue messages.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout for releasing the claims of a call that has ended.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a call.
#[derive(Default)]
pub(super) struct Received {
    pub(super) revision: u64,
    pub(super) mail: Vec<ClaimedMessage>,
    /// The ids of the messages that could not be acknowledged.
    pub(super) lost: Vec<String>,
}

/// Acknowledges the claims that have not expired, then claims up to `max_messages` messages, and waits for them if necessary.
///
/// Errors: `InvalidArgument`; `NotFound` for the lease; `PermissionDenied`, also for another principal's lease; those of a write.
pub(super) async fn receive(
    node: &Arc<Node>,
    caller: Caller,
    request: &Receive,
    mut to_acknowledge: Option<&Claims>,
) -> Result<Received> {
    receive::check(request)?;
    let wait = Duration::from_millis(request.wait_ms.min(limits::RECEIVE_WAIT_MAX_MS));
    let until = wait_deadline_within(caller.deadline, wait);
    wait_for_queues(node, caller.deadline).await?;
    let queue = node.watches().queues().open(request.mailbox.as_bytes());
    let mut consumer = Consumer::new(node, &queue, request, caller.permit.as_ref());
    if caller.principal.parse() != Ok(Principal::Anonymous) {
        consumer.principal = &caller.principal;
    }
    let mut received = Received::default();
    let mut may_requeue = true;
    loop {
        node.watches().check_open()?;
        node.check_leads()?;
        let view = node.local_view_until(caller.deadline)?;
        let (write, plan) = consumer.plan(&view, to_acknowledge, may_requeue)?;
        let is_timed_out = Instant::now() >= until;
        match plan.step {
            Step::AwaitEarlierAttempt => {
                drop(view);
                // Waiting for the queue's signal would take it from a call that can claim. This case is rare, and lasts one proposal.
                sleep(BUSY_INTERVAL).await;
                continue;
            }
            Step::Wait if !is_timed_out && to_acknowledge.is_none() => {
                let wake_at = consumer.next_check(&view)?.min(until);
                drop(view);
                // Whether woken or timed out, the loop checks again.
                let _ = timeout_at(wake_at, queue.woken()).await;
                may_requeue = true;
                continue;
            }
            _ => drop(view),
        }
        // A plan without a write has no guards, so it is made again on the view that is known to be current.
        let first_plan = Mutex::new(Some((write, plan)).filter(|(write, _)| !write.transaction.then.is_empty()));
        let decide = |view: &View| {
            let first = lock(&first_plan).take();
            first.map_or_else(|| consumer.plan(view, to_acknowledge, may_requeue), Ok)
        };
        let done = change_guarded(node, caller.clone(), decide).await?;
        consumer.end_claiming();
        received.revision = done.revision;
        let Some(Plan { step, acknowledged, lost }) = done.found else { continue };
        if !matches!(step, Step::AwaitEarlierAttempt) && to_acknowledge.take().is_some() {
            queue.consumers().activity().acknowledgements.add(acknowledged);
            received.lost = lost;
        }
        match step {
            Step::Deliver { mail, .. } => {
                consumer.count_deliveries(&mail);
                return Ok(Received { mail, ..received });
            }
            // A steady stream of expiring claims must not keep this call from claiming.
            Step::Requeue { .. } => may_requeue = false,
            Step::Return => return Ok(received),
            // An acknowledgement may have unblocked a message.
            Step::Wait if is_timed_out && acknowledged == 0 => return Ok(received),
            Step::CleanUp { .. } | Step::Wait | Step::AwaitEarlierAttempt => {}
        }
    }
}

/// Releases claims without counting their deliveries. If `request_id` is not 0, also cancels the receive call with that
/// id, and releases everything it has claimed. Returns the revision. Errors: those of a write.
pub(super) async fn release(node: &Node, caller: Caller, claims: &Claims, request_id: u64) -> Result<u64> {
    let queue = node.watches().queues().open(claims.mailbox().as_bytes());
    let claimant = (request_id != 0).then_some(Claimant::Request(request_id));
    if claimant.is_some() {
        queue.consumers().cancel(request_id);
        while queue.consumers().claiming.contains(&request_id) && Instant::now() < caller.deadline {
            sleep(BUSY_INTERVAL).await;
        }
    }
    let decide = |view: &View| Ok((settle::release(view, claims, claimant, node.log_time_ms())?, ()));
    let done = change_guarded(node, caller, decide).await?;
    queue.wake_one();
    Ok(done.revision)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The state of one receive call.
struct Consumer<'a> {
    node: &'a Arc<Node>,
    queue: &'a Arc<Queue>,
    request: &'a Receive,
    /// `None` if the caller may do everything.
    permit: Option<&'a Permit>,
    /// Empty if the caller is not authenticated.
    principal: &'a str,
    /// The token of all its claims.
    token: u64,
    /// Set from the decision to claim until the outcome is known.
    claim_in_flight: Mutex<Option<ClaimInFlight>>,
}

/// The plan for a call's next transaction.
struct Plan<'a> {
    step: Step<'a>,
    /// The number of messages that it acknowledges.
    acknowledged: usize,
    /// The ids of the messages that it cannot acknowledge.
    lost: Vec<String>,
}

/// The receive part of a plan.
enum Step<'a> {
    /// Requeues messages whose claim has ended.
    Requeue { _reservation: Reservation<'a> },
    /// Unblocks the queue: blocks messages, and deletes expired ones.
    CleanUp { _reservation: Option<Reservation<'a>> },
    /// Delivers these messages. Messages that an earlier attempt has claimed need no reservation.
    Deliver { mail: Vec<ClaimedMessage>, _reservation: Option<Reservation<'a>> },
    /// An earlier attempt of this call may have made claims that are not in the view yet. This attempt must return
    /// those messages, not later ones.
    AwaitEarlierAttempt,
    /// There is nothing to claim.
    Wait,
    /// The caller requested no messages, or has cancelled the call.
    Return,
}

impl<'a> Consumer<'a> {
    fn new(node: &'a Arc<Node>, queue: &'a Arc<Queue>, request: &'a Receive, permit: Option<&'a Permit>) -> Self {
        queue.consumers().activity().calls += 1;
        let token = receive::generate_token(node.id_parts().1);
        Self { node, queue, request, permit, principal: "", token, claim_in_flight: Mutex::default() }
    }

    /// Decides on the next transaction, and reserves its messages.
    fn plan(&self, view: &View, to_acknowledge: Option<&Claims>, may_requeue: bool) -> Result<(Write, Plan<'a>)> {
        // An earlier plan has lost its race.
        self.end_claiming();
        if let Some(permit) = self.permit {
            permit.check_with_lease(view, self.request.lease)?;
        }
        let acknowledge = |claims| settle::ack_held(view, claims, self.node.log_time_ms());
        let acknowledged = to_acknowledge.map(acknowledge).transpose()?.unwrap_or_default();
        let (write, step) = self.next_step(view, &acknowledged, may_requeue)?;
        let Acknowledged { write: deletion, keys, lost } = acknowledged;
        let write = if matches!(step, Step::AwaitEarlierAttempt) { write } else { deletion.with(write) };
        Ok((write, Plan { step, acknowledged: keys.len(), lost }))
    }

    fn next_step(&self, view: &View, acknowledged: &Acknowledged, may_requeue: bool) -> Result<(Write, Step<'a>)> {
        let Self { node, request, token, .. } = *self;
        let Receive { mailbox, request_id, .. } = request;
        let now = now(node);
        let mut consumers = self.queue.consumers();
        if request.max_messages == 0 || consumers.is_cancelled(*request_id) {
            return Ok((Write::default(), Step::Return));
        }
        if *request_id != 0 && consumers.claiming.contains(request_id) {
            return Ok((Write::default(), Step::AwaitEarlierAttempt));
        }
        let survey = if may_requeue { self.survey_if_due(view, &mut consumers)? } else { ClaimSurvey::default() };
        if *request_id != 0 && consumers.request_ids.contains(request_id) {
            let mail = receive::resume(view, request, now.log_time_ms)?;
            if !mail.is_empty() {
                return Ok((Write::default(), Step::Deliver { mail, _reservation: None }));
            }
            // The claim of an earlier attempt may have been applied since the view was opened.
            if self.is_stale(view) {
                return Ok((Write::default(), Step::AwaitEarlierAttempt));
            }
        }
        if may_requeue {
            let Selection { write, keys } = receive::requeue(view, mailbox, now, survey, &consumers.reserved)?;
            if keys.iter().any(|key| acknowledged.keys.contains(key)) {
                // The claim expired just after its acknowledgement was planned.
                return Ok((Write::default(), Step::CleanUp { _reservation: None }));
            }
            if !keys.is_empty() {
                return Ok((write, Step::Requeue { _reservation: self.reserve(&mut consumers, keys, None) }));
            }
        }
        let claiming = Claiming {
            request,
            now,
            token,
            consumer: self.principal,
            reserved: &consumers.reserved,
            acknowledged: &acknowledged.keys,
            delayed_first: consumers.is_turn_of_delayed(),
        };
        let Claimed { write, keys, mail, leaves_more } = claiming.decide(view)?;
        if keys.is_empty() {
            return Ok((Write::default(), Step::Wait));
        }
        consumers.end_turn();
        if mail.is_empty() {
            return Ok((write, Step::CleanUp { _reservation: Some(self.reserve(&mut consumers, keys, None)) }));
        }
        consumers.claiming.insert(*request_id);
        consumers.add_holder(*request_id, request.lease);
        let in_flight =
            ClaimInFlight { queue: Arc::clone(self.queue), request_id: *request_id, term: node.applied_term() };
        *lock(&self.claim_in_flight) = Some(in_flight);
        if leaves_more {
            self.queue.wake_one();
        }
        Ok((write, Step::Deliver { mail, _reservation: Some(self.reserve(&mut consumers, keys, Some(request))) }))
    }

    /// Records that this call has no claim in flight.
    fn end_claiming(&self) {
        let in_flight = lock(&self.claim_in_flight).take();
        drop(in_flight);
    }

    /// Whether this node has applied a write since the view was opened.
    fn is_stale(&self, view: &View) -> bool {
        view.revision() < self.node.revision()
    }

    fn count_deliveries(&self, mail: &[ClaimedMessage]) {
        let mut consumers = self.queue.consumers();
        let activity = consumers.activity();
        activity.deliveries.add(mail.len());
        activity.redeliveries.add(mail.iter().filter(|mail| mail.delivery_count > 1).count());
        let wall_ms = self.node.wall_ms();
        let first_deliveries = mail.iter().filter(|mail| mail.delivery_count == 1);
        activity.waited_ms +=
            first_deliveries.map(|mail| wall_ms.saturating_sub(mail.stored.updated_at_ms)).sum::<u64>();
    }

    /// Scans all claims of the mailbox, unless that was done recently and none of their leases has ended since.
    fn survey_if_due(&self, view: &View, consumers: &mut Consumers) -> Result<ClaimSurvey> {
        let term = self.node.applied_term();
        let mut is_due = consumers.needs_survey(term);
        for lease in &consumers.leases {
            is_due = is_due || receive::has_ended(view, *lease)?;
        }
        if !is_due {
            return Ok(ClaimSurvey::default());
        }
        // The survey sees neither the claims in flight nor those applied since the view was opened.
        if !self.is_stale(view) {
            consumers.request_ids.clone_from(&consumers.claiming);
        }
        let mut survey = receive::survey(view, &self.request.mailbox)?;
        consumers.request_ids.extend(survey.request_ids.drain());
        // One step may not requeue all orphaned claims, so the next step must scan again.
        if survey.has_orphans() {
            consumers.leases.extend(&survey.leases);
        } else {
            consumers.leases = std::mem::take(&mut survey.leases);
            consumers.set_surveyed(term);
        }
        Ok(survey)
    }

    fn reserve(&self, consumers: &mut Consumers, keys: Vec<Key>, claimant: Option<&'a Receive>) -> Reservation<'a> {
        consumers.reserved.extend(keys.iter().cloned());
        Reservation { queue: self.queue, keys, claimant }
    }

    /// When to check again if no message arrives.
    fn next_check(&self, view: &View) -> Result<Instant> {
        // Overdue messages are being requeued by another call, which then wakes this one.
        let due_in_ms = receive::next_due_in_ms(view, &self.request.mailbox, now(self.node))?;
        let pause = due_in_ms.map_or(CHECK_INTERVAL, |ms| Duration::from_millis(ms).max(BUSY_INTERVAL));
        Ok(Instant::now() + pause.min(CHECK_INTERVAL))
    }
}

impl Drop for Consumer<'_> {
    /// Wakes the next call, since this one may have been woken for a message that it did not claim, or have made a
    /// claim whose expiry others must wait for. Abandons a claim that is still in flight.
    fn drop(&mut self) {
        self.queue.consumers().activity().calls -= 1;
        self.queue.wake_one();
        let Some(in_flight) = lock(&self.claim_in_flight).take() else { return };
        // There is no runtime if the node is being stopped.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(in_flight.abandon(Arc::clone(self.node), self.request.mailbox.clone(), self.token));
    }
}

/// A claim that may or may not be applied. Until this is dropped, other attempts of its call wait, and so cannot take it over.
struct ClaimInFlight {
    queue: Arc<Queue>,
    request_id: u64,
    term: u64,
}

impl ClaimInFlight {
    /// Releases the messages if the claim was applied. If that fails, the claims expire like those of a dead consumer.
    async fn abandon(self, node: Arc<Node>, mailbox: String, token: u64) {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        let release = async {
            // Proposals are applied in order, so after this one the outcome of the claim is known.
            node.propose(Request::own(Vec::new(), Transaction::default()), deadline).await?;
            let view = node.local_view_until(deadline)?;
            let write = settle::release(&view, &Claims::new(mailbox, Vec::new())?, Some(Claimant::Token(token)), 0)?;
            drop(view);
            // Under another leader, a retry may have returned these messages.
            if !write.transaction.then.is_empty() {
                node.propose(
                    Request { term: Some(self.term), ..Request::own(write.guards, write.transaction) },
                    deadline,
                )
                .await?;
                self.queue.wake_one();
            }
            Result::<()>::Ok(())
        };
        if let Err(error) = release.await {
            tracing::debug!(error = redact::error(&error), "the claims of a call that has ended were not released");
        }
    }
}

impl Drop for ClaimInFlight {
    fn drop(&mut self) {
        self.queue.consumers().claiming.remove(&self.request_id);
    }
}

/// Reserved messages, which other calls skip until this is dropped.
struct Reservation<'a> {
    queue: &'a Queue,
    keys: Vec<Key>,
    /// The call that claims the messages; `None` if they are being requeued or cleaned up.
    claimant: Option<&'a Receive>,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut consumers = self.queue.consumers();
        for key in &self.keys {
            consumers.reserved.remove(key);
        }
        if let Some(request) = self.claimant {
            // A survey since the proposal has not seen these claims yet.
            consumers.add_holder(request.request_id, request.lease);
        }
    }
}

#[cfg(test)]
mod tests {
    //! Calls that are preempted between opening their view and planning on it.

    use meshstore_api::{
        model::mail::Mail,
        proto::v1::{CommitMailRequest, mailbox_client::MailboxClient},
    };

    use super::*;
    use crate::services::testing::SingleNode;

    const MAILBOX: &str = "inbox";

    async fn start_with_two_messages() -> SingleNode {
        let single = SingleNode::start().await;
        let mail = ["a", "b"].map(|content| Mail::new("ada", MAILBOX, content).into()).into();
        let request = CommitMailRequest { mail, ..CommitMailRequest::default() };
        MailboxClient::new(single.connect().await).commit(request).await.unwrap();
        single
    }

    fn request(request_id: u64) -> Receive {
        Receive { mailbox: MAILBOX.into(), max_messages: 1, claim_ms: 600_000, request_id, ..Receive::default() }
    }

    /// Makes one attempt of a call, and returns the token of its claim.
    async fn claim(node: &Arc<Node>, request: &Receive) -> u64 {
        let deadline = Instant::now() + Duration::from_secs(120);
        let caller =
            Caller { principal: "ada".into(), attempt: None, deadline, fence: None, audit_entry: None, permit: None };
        receive(node, caller, request, None).await.unwrap().mail[0].token
    }

    #[tokio::test]
    async fn a_retry_with_a_stale_view_claims_no_second_message() {
        let single = start_with_two_messages().await;
        let node = Arc::new(single.running.node.clone());
        let queue = node.watches().queues().open(MAILBOX.as_bytes());
        let request = request(7);
        let stale = node.local_view().unwrap();
        claim(&node, &request).await;

        let retry = Consumer::new(&node, &queue, &request, None);
        let (_, plan) = retry.plan(&stale, None, true).unwrap();
        assert!(matches!(plan.step, Step::AwaitEarlierAttempt));
        drop(stale);
        single.running.stop().await.unwrap();
    }

    #[tokio::test]
    async fn a_survey_of_a_stale_view_forgets_no_claim() {
        let single = start_with_two_messages().await;
        let node = Arc::new(single.running.node.clone());
        let queue = node.watches().queues().open(MAILBOX.as_bytes());
        let stale = node.local_view().unwrap();
        let token = claim(&node, &request(7)).await;

        // A survey is due if the last one was in another term.
        queue.consumers().set_surveyed(0);
        let other_request = request(8);
        let other = Consumer::new(&node, &queue, &other_request, None);
        other.survey_if_due(&stale, &mut queue.consumers()).unwrap();
        drop(stale);
        assert_eq!(claim(&node, &request(7)).await, token);
        single.running.stop().await.unwrap();
    }
}
