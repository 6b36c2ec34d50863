//! The loop of an owner: it takes commands and the ends of steps, and after each of them serves its waiting calls in order.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use meshstore_api::{
    Error, Result,
    model::{Key, mailbox::ClaimedMessage},
};
use meshstore_domain::mesh::mailbox::receive;
use meshstore_node::{Node, Queue};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};

use super::{
    Command, Owners, ReceiveCall, Received,
    plan::{Plan, Planner, Snapshot},
    step::{self, Ended},
};
use crate::services::mailbox::{now, sabotage};

/// How often a waiting call is planned, which finds out that its lease has ended, or that this node no longer leads.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long an owner outlives its last call.
const IDLE_LIFETIME: Duration = Duration::from_secs(5);

/// The task that serves the receive calls of one mailbox.
pub(super) struct Owner {
    node: Arc<Node>,
    mailbox: String,
    queue: Arc<Queue>,
    planner: Planner,
    waiting: VecDeque<Box<ReceiveCall>>,
    /// The waiting call whose claim is on offer.
    offering: Option<(Box<ReceiveCall>, oneshot::Receiver<Key>)>,
    steps: FuturesUnordered<BoxFuture<'static, Ended>>,
    /// The ids of the calls that have a step. Their other attempts wait, since they must return what that step claims.
    busy: HashSet<u64>,
    /// Those who wait for the end of a busy call that they have cancelled.
    cancelling: Vec<(u64, oneshot::Sender<()>)>,
}

impl Owner {
    pub(super) fn new(node: Arc<Node>, owners: Owners, mailbox: String) -> Self {
        let planner = Planner::new(Arc::clone(&node), owners, &mailbox);
        Self {
            queue: Arc::clone(&planner.own.queue),
            node,
            mailbox,
            planner,
            waiting: VecDeque::new(),
            offering: None,
            steps: FuturesUnordered::new(),
            busy: HashSet::new(),
            cancelling: Vec::new(),
        }
    }

    pub(super) async fn run(mut self, first: Command, mut commands: mpsc::UnboundedReceiver<Command>, owners: Owners) {
        self.accept(first);
        let mut idle_until = Instant::now() + IDLE_LIFETIME;
        loop {
            let next_check = self.serve();
            let calls = self.waiting.len() + self.steps.len() + usize::from(self.offering.is_some());
            self.queue.set_calls(calls as u64);
            if calls > 0 {
                idle_until = Instant::now() + IDLE_LIFETIME;
            } else if (idle_until <= Instant::now() || self.node.watches().check_open().is_err())
                && owners.retire(&self.mailbox, &commands)
            {
                return;
            }
            let offer_abandoned = self.offering.as_mut().map(|(call, _)| call.reply.closed());
            tokio::select! {
                biased;
                Some(ended) = self.steps.next() => self.end_step(ended),
                Some(command) = commands.recv() => self.accept(command),
                () = self.queue.woken() => {}
                Some(()) = futures_util::future::OptionFuture::from(offer_abandoned) => {}
                () = sleep_until(next_check.unwrap_or(idle_until)) => {}
            }
            while let Some(Some(ended)) = self.steps.next().now_or_never() {
                self.end_step(ended);
            }
            while let Ok(command) = commands.try_recv() {
                self.accept(command);
            }
        }
    }

    fn accept(&mut self, command: Command) {
        match command {
            Command::Receive(call) => self.waiting.push_back(call),
            Command::Cancel { request_id, ended } => {
                self.planner.cancel(request_id);
                self.cancelling.push((request_id, ended));
            }
        }
    }

    /// Serves the waiting calls. Returns when to do so again, if nothing else happens.
    fn serve(&mut self) -> Option<Instant> {
        self.withdraw_offer();
        let served = if self.waiting.is_empty() { Ok(None) } else { self.serve_waiting() };
        let next_check = served.unwrap_or_else(|error| {
            std::mem::take(&mut self.waiting).into_iter().for_each(|call| self.fail(*call, error.clone()));
            None
        });
        self.cancelling.retain(|(request_id, _)| self.busy.contains(request_id));
        next_check
    }

    fn serve_waiting(&mut self) -> Result<Option<Instant>> {
        self.node.watches().check_open()?;
        self.node.check_leads()?;
        let view = self.node.local_view()?;
        let snapshot = Snapshot { view: &view, now: now(&self.node), term: self.node.applied_term() };
        let instant = Instant::now();
        let mut is_drained = false;
        for call in std::mem::take(&mut self.waiting) {
            let is_resting =
                instant < call.rests_until && !self.cancelling.iter().any(|(id, _)| *id == call.request.request_id);
            if call.reply.is_closed() {
                self.fail(*call, Error::stopping());
            } else if self.busy.contains(&call.request.request_id) || (is_drained && is_resting && !call.is_instance) {
                self.waiting.push_back(call);
            } else if let Some(mut call) = self.advance(snapshot, call, instant) {
                is_drained |= call.request.max_messages > 0;
                call.may_requeue = true;
                self.waiting.push_back(call);
            }
        }
        let idle_calls = self.waiting.iter().filter(|call| !self.busy.contains(&call.request.request_id));
        let mut next_check = idle_calls.map(|call| call.rests_until).min();
        if is_drained {
            let has_instance = self.waiting.iter().any(|call| call.is_instance);
            for source in self.planner.sources(has_instance) {
                // What is overdue is being requeued, and the end of that step comes first.
                let due_in_ms = receive::next_due_in_ms(&view, &source.mailbox, snapshot.now)?;
                let due_in_ms = due_in_ms.filter(|ms| *ms > 0 || self.steps.is_empty());
                next_check = next_check.into_iter().chain(due_in_ms.map(|ms| instant + pause(ms))).min();
            }
            self.make_offer(snapshot)?;
        }
        Ok(next_check)
    }

    /// Starts the next step of a call, or responds to it. Returns the call if it has to wait.
    fn advance(
        &mut self,
        snapshot: Snapshot<'_>,
        mut call: Box<ReceiveCall>,
        instant: Instant,
    ) -> Option<Box<ReceiveCall>> {
        let planned = self.planner.plan(snapshot, &mut call).and_then(|mut plan| {
            sabotage::damage(&mut plan.write);
            if !plan.write.transaction.then.is_empty() {
                plan.write = call.caller.complete(snapshot.view, plan.write)?;
            }
            Ok(plan)
        });
        let is_cancelled = self.planner.is_cancelled(&call);
        let node = Arc::clone(&self.node);
        match planned {
            Ok(plan) if !plan.write.transaction.then.is_empty() => {
                self.start(call.request.request_id, step::propose(node, call, Box::new(plan)));
            }
            Ok(plan) if plan.mail.is_empty() && !plan.is_exclusive && instant < call.until && !is_cancelled => {
                call.handed_over = None;
                call.rests_until = call.until.min(instant + plan.deferred_for.unwrap_or(CHECK_INTERVAL));
                // Acknowledgements of lost claims take no write, but the caller must learn of them.
                if call.to_acknowledge.take().is_some() {
                    call.lost = plan.lost;
                }
                return Some(call);
            }
            _ if !call.is_confirmed => self.start(call.request.request_id, step::confirm(node, call)),
            Ok(mut plan) => {
                call.lost.append(&mut plan.lost);
                self.respond(*call, snapshot.view.revision(), plan);
            }
            Err(error) => self.fail(*call, error),
        }
        None
    }

    fn start(&mut self, request_id: u64, step: impl Future<Output = Ended> + Send + 'static) {
        self.busy.extend((request_id != 0).then_some(request_id));
        self.steps.push(step.boxed());
    }

    fn end_step(&mut self, ended: Ended) {
        let (mut call, mut plan, result) = match ended {
            Ended::Released { request_id } => {
                self.busy.remove(&request_id);
                return;
            }
            Ended::Waited { call, result } => (call, Box::default(), result.map(|()| None)),
            Ended::Proposed { call, plan, result } => (call, plan, result),
        };
        self.busy.remove(&call.request.request_id);
        // A message that was handed over can be in any source.
        let handed_over = self.planner.sources(call.is_instance).filter(|_| call.handed_over.is_some());
        let claimed = plan.reservation.iter().filter(|_| !plan.mail.is_empty()).map(|reservation| &reservation.source);
        handed_over.chain(claimed).for_each(|source| source.claims().add_holder(&call.request));
        call.rests_until = Instant::now();
        match result {
            Ok(Some(revision)) => {
                call.lost.append(&mut plan.lost);
                call.to_acknowledge = plan.to_acknowledge.take();
                call.is_confirmed = true;
                call.may_requeue = !plan.requeues;
                if plan.mail.is_empty() { self.waiting.push_front(call) } else { self.respond(*call, revision, *plan) }
            }
            Ok(None) => self.waiting.push_front(call),
            Err(error) => {
                if !plan.mail.is_empty() && error.may_have_applied() {
                    self.release(call.request.request_id, call.token);
                }
                self.fail(*call, error);
            }
        }
    }

    fn respond(&mut self, call: ReceiveCall, revision: u64, Plan { mail, is_exclusive, reservation, .. }: Plan) {
        let ReceiveCall { request, token, lost, reply, .. } = call;
        let has_claims = !mail.is_empty();
        if let Some(reservation) = reservation.filter(|_| !reply.is_closed()) {
            self.count_deliveries(&reservation.source.queue, &mail);
        }
        if reply.send(Ok(Received { revision, mail, is_exclusive, lost })).is_err() && has_claims {
            self.release(request.request_id, token);
        }
    }

    fn fail(&mut self, call: ReceiveCall, error: Error) {
        if call.handed_over.is_some() {
            self.release(call.request.request_id, call.token);
        }
        // The caller may be gone.
        let _ = call.reply.send(Err(error));
    }

    /// Releases what was claimed for a call that is gone.
    fn release(&mut self, request_id: u64, token: u64) {
        let (node, mailbox) = (Arc::clone(&self.node), self.mailbox.clone());
        self.start(request_id, async move {
            step::release(&node, mailbox, token).await;
            Ended::Released { request_id }
        });
    }

    /// Offers the claim of the first call that waits for messages.
    fn make_offer(&mut self, snapshot: Snapshot<'_>) -> Result<()> {
        let can_claim =
            |call: &ReceiveCall| call.request.max_messages > 0 && !self.busy.contains(&call.request.request_id);
        let Some((position, call)) = self.waiting.iter().enumerate().find(|(_, call)| can_claim(call)) else {
            return Ok(());
        };
        if let Some((offer, handover)) = self.planner.offer(snapshot, call)? {
            self.offering = self.waiting.remove(position).map(|call| (call, handover));
            self.queue.replace_offer(Some(offer));
        }
        Ok(())
    }

    /// Takes the offer back. If a write has taken it, the call waits for that.
    fn withdraw_offer(&mut self) {
        let Some((call, handover)) = self.offering.take() else { return };
        match self.queue.replace_offer(None) {
            Some(_) => self.waiting.push_front(call),
            None => self.start(call.request.request_id, step::await_handover(Arc::clone(&self.node), call, handover)),
        }
    }

    fn count_deliveries(&self, queue: &Queue, mail: &[ClaimedMessage]) {
        let wall_ms = self.node.wall_ms();
        let first_deliveries = mail.iter().filter(|mail| mail.delivery_count == 1);
        let mut activity = queue.activity();
        activity.deliveries.add(mail.len());
        activity.redeliveries.add(mail.iter().filter(|mail| mail.delivery_count > 1).count());
        let waited_ms: u64 = first_deliveries.map(|mail| wall_ms.saturating_sub(mail.stored.updated_at_ms)).sum();
        activity.waited_ms.add(waited_ms as usize);
    }
}

/// The time until something is due. If it is overdue, it could not be taken just now: the mailbox has too many claims, or log time
/// stands still.
fn pause(due_in_ms: u64) -> Duration {
    Duration::from_millis(due_in_ms.max(10))
}
