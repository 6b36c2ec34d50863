//! Receiving: a long poll on the leader.
//!
//! A call looks at the local state, and proposes what it finds. If there is nothing, it waits until a message arrives, or a claim or
//! delay runs out. A new message wakes one call; whoever takes something, or leaves, wakes the next. Before a call reports that
//! there is nothing, it looks at the newest state.
//!
//! Calls reserve what they are about to propose, so many of them can be in the log at once without racing.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Result, limits,
    model::{
        Key,
        mailbox::{ClaimedMessage, Receive},
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    mesh::mailbox::receive::{self, ClaimSurvey, Selection},
};
use meshstore_node::{Consumers, Node, Queue};
use tokio::time::{Instant, sleep, timeout_at};

use super::operations::{change_guarded, require_queues};
use crate::{
    execution::{Caller, permissions::Permit},
    services::lock::operations::wait_deadline_within,
};

/// How often a waiting call looks whether a lease with claims has ended, and whether this node still leads.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a repeated call looks whether its earlier attempt has ended, or a call whether overdue messages were put back.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);

/// Claims the next messages, and waits for them if necessary. Returns the revision, and the messages.
///
/// Errors: `InvalidArgument`; `NotFound` for the lease; `PermissionDenied`, also for another principal's lease; those of a write.
pub(super) async fn receive(node: &Node, caller: Caller, request: &Receive) -> Result<(u64, Vec<ClaimedMessage>)> {
    receive::check(request)?;
    let wait = Duration::from_millis(request.wait_ms.min(limits::RECEIVE_WAIT_MAX_MS));
    let until = wait_deadline_within(caller.deadline, wait);
    require_queues(node, caller.deadline).await?;
    let queue = node.watches().queues().open(request.mailbox.as_bytes());
    let consumer = Consumer { node, queue: &queue, request, permit: caller.permit.as_ref() };
    let mut may_requeue = true;
    loop {
        node.watches().check_open()?;
        node.check_leads()?;
        let view = node.local_view_until(caller.deadline)?;
        let (write, step) = consumer.next_step(&view, may_requeue)?;
        if matches!(step, Step::AwaitEarlierAttempt) {
            drop(view);
            // Waiting for the queue's signal would take it from a call that can claim. This case is rare, and lasts one proposal.
            sleep(BUSY_INTERVAL).await;
            continue;
        }
        let is_time_over = Instant::now() >= until;
        if matches!(step, Step::Wait) && !is_time_over {
            let wake_at = consumer.next_look(&view)?.min(until);
            drop(view);
            // Either way the loop looks again.
            let _ = timeout_at(wake_at, queue.woken()).await;
            may_requeue = true;
            continue;
        }
        drop(view);
        let first_decision = Mutex::new(Some((write, step)));
        let decide = |view: &View| {
            let first = first_decision.lock().unwrap_or_else(PoisonError::into_inner).take();
            first.map_or_else(|| consumer.next_step(view, may_requeue), Ok)
        };
        let done = change_guarded(node, caller.clone(), decide).await?;
        match done.found {
            Some(Step::Deliver { claimed, .. }) => return Ok((done.revision, claimed)),
            // Delays that keep running out must not keep this call from claiming.
            Some(Step::Requeue { .. }) => may_requeue = false,
            Some(Step::Wait) | None if is_time_over => return Ok((done.revision, Vec::new())),
            Some(Step::Wait | Step::AwaitEarlierAttempt) | None => {}
        }
    }
}

/// One call.
struct Consumer<'a> {
    node: &'a Node,
    queue: &'a Queue,
    request: &'a Receive,
    /// `None` if the caller may do everything.
    permit: Option<&'a Permit>,
}

/// What a call does next.
enum Step<'a> {
    /// Puts messages back whose claim or delay is over.
    Requeue { _reservation: Reservation<'a> },
    /// Returns these messages. Those that an earlier attempt has claimed need no reservation.
    Deliver { claimed: Vec<ClaimedMessage>, _reservation: Option<Reservation<'a>> },
    /// An earlier attempt of this call is about to claim messages. This one must return those, not with later ones.
    AwaitEarlierAttempt,
    /// There is nothing to do.
    Wait,
}

impl<'a> Consumer<'a> {
    /// Decides on the next step, and reserves its messages.
    fn next_step(&self, view: &View, may_requeue: bool) -> Result<(Write, Step<'a>)> {
        let Self { node, request, permit, .. } = *self;
        if let Some(permit) = permit {
            permit.check_with_lease(view, request.lease)?;
        }
        let now_ms = node.log_time_ms();
        let mut consumers = self.queue.consumers();
        if request.request_id != 0 && consumers.claiming.contains(&request.request_id) {
            return Ok((Write::default(), Step::AwaitEarlierAttempt));
        }
        let survey = if may_requeue { self.survey_if_due(view, &mut consumers)? } else { ClaimSurvey::default() };
        if request.request_id != 0 && consumers.request_ids.contains(&request.request_id) {
            let claimed = receive::resume(view, request, now_ms)?;
            if !claimed.is_empty() {
                return Ok((Write::default(), Step::Deliver { claimed, _reservation: None }));
            }
        }
        if may_requeue {
            let Selection { write, keys, .. } =
                receive::requeue(view, &request.mailbox, now_ms, survey, &consumers.reserved)?;
            if !keys.is_empty() {
                return Ok((write, Step::Requeue { _reservation: self.reserve(&mut consumers, keys, None) }));
            }
        }
        let token = receive::generate_token(node.id_parts().1);
        let Selection { write, keys, claimed } = receive::claim(view, request, now_ms, token, &consumers.reserved)?;
        if claimed.is_empty() {
            return Ok((Write::default(), Step::Wait));
        }
        consumers.claiming.insert(request.request_id);
        consumers.add_holder(request.request_id, request.lease);
        self.queue.wake_one();
        Ok((write, Step::Deliver { claimed, _reservation: Some(self.reserve(&mut consumers, keys, Some(request))) }))
    }

    /// Looks at all claims, unless that was done a moment ago and none of their leases has ended since.
    fn survey_if_due(&self, view: &View, consumers: &mut Consumers) -> Result<ClaimSurvey> {
        let term = self.node.applied_term();
        let mut is_due = consumers.needs_survey(term);
        for lease in &consumers.leases {
            is_due = is_due || receive::has_ended(view, *lease)?;
        }
        if !is_due {
            return Ok(ClaimSurvey::default());
        }
        let mut survey = receive::survey(view, &self.request.mailbox)?;
        consumers.request_ids = std::mem::take(&mut survey.request_ids);
        // One step may not put back all orphans, and then the next must look again.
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

    /// When to look again if no message arrives.
    fn next_look(&self, view: &View) -> Result<Instant> {
        // What is overdue is being put back by another call, which then wakes this one.
        let due_in =
            |due_ms: u64| Duration::from_millis(due_ms.saturating_sub(self.node.log_time_ms())).max(BUSY_INTERVAL);
        let pause = receive::next_due_ms(view, &self.request.mailbox)?.map_or(CHECK_INTERVAL, due_in);
        Ok(Instant::now() + pause.min(CHECK_INTERVAL))
    }
}

impl Drop for Consumer<'_> {
    /// The call may have been woken for a message that it has not taken, or have made a claim whose end others must wait for.
    fn drop(&mut self) {
        self.queue.wake_one();
    }
}

/// Messages that other calls leave alone until this is dropped.
struct Reservation<'a> {
    queue: &'a Queue,
    keys: Vec<Key>,
    /// The call that claims them; `None` if they are put back.
    claimant: Option<&'a Receive>,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut consumers = self.queue.consumers();
        for key in &self.keys {
            consumers.reserved.remove(key);
        }
        if let Some(request) = self.claimant {
            consumers.claiming.remove(&request.request_id);
            // A survey since the proposal has not seen these claims yet.
            consumers.add_holder(request.request_id, request.lease);
        }
    }
}
