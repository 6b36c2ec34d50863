//! Decides what a receive call does next, from a view and from what the owner knows of the other calls.

use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use meshstore_api::{
    Result,
    model::{
        Key, Principal,
        mailbox::ClaimedMessage,
        service::{self, Selector},
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    mesh::mailbox::{
        Now, handover,
        receive::{self, ClaimSurvey, Claimed, Claiming, Selection},
        settle::{self, Acknowledged, Claims},
    },
    presence::instances,
};
use meshstore_node::{Acceptance, Listener, Node, Offer};
use meshstore_platform::sabotage::Bug;
use tokio::sync::oneshot;

use super::{
    Owners, ReceiveCall,
    source::{Reservation, Source},
};

/// How many cancelled calls are remembered.
const MAX_CANCELLED: usize = 1_024;

/// Plans the calls of one mailbox.
pub(super) struct Planner {
    node: Arc<Node>,
    owners: Owners,
    pub(super) own: Arc<Source>,
    /// The services of the node's engine, each of which wakes this owner.
    services: Vec<(Arc<Source>, Listener)>,
    /// Where among its sources the next call begins, so that the mail of none waits behind that of another.
    turn: usize,
    /// The latest calls whose callers have stopped waiting.
    cancelled: VecDeque<u64>,
}

/// A call's next transaction, and its result. Both are empty if there is nothing to do.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) write: Write,
    /// The messages that it changes, apart from those that it acknowledges, and the source of `mail`.
    pub(super) reservation: Option<Reservation>,
    pub(super) mail: Vec<ClaimedMessage>,
    /// Whether the next message must be handled with no other.
    pub(super) is_exclusive: bool,
    /// The time until it may take a message that is waiting for a nearer instance.
    pub(super) deferred_for: Option<Duration>,
    /// Whether it requeues messages whose claims have ended.
    pub(super) requeues: bool,
    /// The ids of the messages that it cannot acknowledge.
    pub(super) lost: Vec<String>,
    /// The claims that the next step acknowledges.
    pub(super) to_acknowledge: Option<Claims>,
}

/// The state on which the calls are planned.
#[derive(Clone, Copy)]
pub(super) struct Snapshot<'a> {
    pub(super) view: &'a View,
    pub(super) now: Now,
    pub(super) term: u64,
}

impl Planner {
    pub(super) fn new(node: Arc<Node>, owners: Owners, mailbox: &str) -> Self {
        let own = owners.0.sources.open(&node, mailbox);
        Self { node, owners, own, services: Vec::new(), turn: 0, cancelled: VecDeque::new() }
    }

    pub(super) fn cancel(&mut self, request_id: u64) {
        if self.cancelled.len() == MAX_CANCELLED {
            self.cancelled.pop_front();
        }
        self.cancelled.push_back(request_id);
    }

    pub(super) fn is_cancelled(&self, call: &ReceiveCall) -> bool {
        self.cancelled.contains(&call.request.request_id)
    }

    /// The sources from which a call claims.
    pub(super) fn sources(&self, is_instance: bool) -> impl Iterator<Item = &Arc<Source>> {
        let services = if is_instance { self.services.as_slice() } else { &[] };
        services.iter().map(|(source, _)| source).chain([&self.own])
    }

    /// Errors: `Fenced`; `PermissionDenied`; `NotFound` for the lease.
    pub(super) fn plan(&mut self, snapshot: Snapshot<'_>, call: &mut ReceiveCall) -> Result<Plan> {
        let Snapshot { view, now, .. } = snapshot;
        call.caller.check_fence(view)?;
        if let Some(permit) = &call.caller.permit {
            permit.check_with_lease(view, call.request.lease)?;
        }
        let acknowledge = |claims| settle::ack_held(view, claims, now.log_time_ms);
        let Acknowledged { write: deletion, keys, lost, rest } =
            call.to_acknowledge.as_ref().map(acknowledge).transpose()?.unwrap_or_default();
        let mut plan = Plan::default();
        if call.request.max_messages > 0 && rest.is_none() && !self.is_cancelled(call) {
            call.is_instance = self.follow_services(view, call)?;
            plan = self.receive(snapshot, call, &keys)?;
        }
        Ok(Plan { write: deletion.with(plan.write), lost, to_acknowledge: rest, ..plan })
    }

    /// Follows the services that the caller advertises, and may. Returns whether there are any.
    fn follow_services(&mut self, view: &View, call: &ReceiveCall) -> Result<bool> {
        let Some(mut mailboxes) = instances::served_by(view, &self.own.mailbox, call.request.lease)? else {
            return Ok(false);
        };
        self.own.queue.note_demand();
        if let Some(permit) = &call.caller.permit {
            let is_granted = |Selector { name, .. }: Selector<'_>| permit.allows(&service::rule(name));
            mailboxes.retain(|mailbox| Selector::of_mailbox(mailbox).is_some_and(|(_, selector)| is_granted(selector)));
        }
        if !self.services.iter().map(|(source, _)| &source.mailbox).eq(&mailboxes) {
            let follow = |mailbox: &String| {
                let source = self.owners.0.sources.open(&self.node, mailbox);
                let listener = source.queue.listen(&self.own.queue);
                (source, listener)
            };
            self.services = mailboxes.iter().map(follow).collect();
            // What has arrived since the view was opened has woken nobody.
            self.own.queue.wake();
        }
        Ok(!mailboxes.is_empty())
    }

    fn receive(&mut self, snapshot: Snapshot<'_>, call: &ReceiveCall, acknowledged: &HashSet<Key>) -> Result<Plan> {
        let mut sources = Vec::new();
        for source in self.sources(call.is_instance) {
            sources.push((Arc::clone(source), source.claims().survey_if_due(snapshot, &source.mailbox)?));
        }
        if let Some(resumed) = self.resume(snapshot, call)? {
            return Ok(resumed);
        }
        let first = self.turn % sources.len();
        sources.rotate_left(first);
        let mut deferred_for = None;
        for (passed, (source, survey)) in sources.into_iter().enumerate() {
            let plan = self.claim(snapshot, call, &source, survey, acknowledged)?;
            if plan.reservation.is_some() || plan.is_exclusive {
                // After a step that only prepares a claim, the source keeps its turn.
                self.turn = first + passed + usize::from(!plan.mail.is_empty());
                return Ok(plan);
            }
            deferred_for = deferred_for.into_iter().chain(plan.deferred_for).min();
        }
        Ok(Plan { deferred_for, ..Plan::default() })
    }

    /// The plan for the messages that were claimed for a call before, if there are any.
    fn resume(&self, Snapshot { view, now, .. }: Snapshot<'_>, call: &ReceiveCall) -> Result<Option<Plan>> {
        let request = &call.request;
        let handed_over = call.handed_over.as_ref().map(|key| (key, call.token));
        let may_have_claims = |source: &&Arc<Source>| {
            handed_over.is_some()
                || (request.request_id != 0 && source.claims().request_ids.contains(&request.request_id))
        };
        let mailboxes: Vec<&str> =
            self.sources(call.is_instance).filter(may_have_claims).map(|source| &*source.mailbox).collect();
        if mailboxes.is_empty() {
            return Ok(None);
        }
        let Some((mailbox, mut resumed)) = receive::resume(view, request, &mailboxes, handed_over, now)? else {
            return Ok(None);
        };
        if let Some(withheld) = resumed.withheld.take().filter(|_| Bug::HandoverOutOfTurn.is_on()) {
            resumed = Claimed { mail: vec![withheld], ..Claimed::default() };
        }
        let source = self.owners.0.sources.open(&self.node, &mailbox);
        let Claimed { write, keys, mail, is_exclusive, .. } = resumed;
        let reservation = Some(source.claims().reserve(&source, keys));
        Ok(Some(Plan { write, reservation, mail, is_exclusive, ..Plan::default() }))
    }

    /// The plan that requeues the ended claims of a source, or else claims its next messages.
    fn claim(
        &self,
        Snapshot { view, now, .. }: Snapshot<'_>,
        call: &ReceiveCall,
        source: &Arc<Source>,
        survey: ClaimSurvey,
        acknowledged: &HashSet<Key>,
    ) -> Result<Plan> {
        let mailbox = source.mailbox.as_str();
        let mut claims = source.claims();
        if call.may_requeue {
            let Selection { write, keys } = receive::requeue(view, mailbox, now, survey, &claims.reserved)?;
            if !keys.is_empty() {
                let reservation = Some(claims.reserve(source, keys));
                return Ok(Plan { write, reservation, requeues: true, ..Plan::default() });
            }
        }
        let rank = |sender: &str| self.owners.0.meshes.rank(&self.node, view, mailbox, &self.own.mailbox, sender);
        let claiming = Claiming {
            mailbox,
            rank: (mailbox != self.own.mailbox).then_some(&rank),
            delayed_first: claims.delayed_first,
            ..claiming(call, now, &claims.reserved, acknowledged)
        };
        let Claimed { write, keys, mail, is_exclusive, deferred_for, .. } = claiming.decide(view)?;
        if keys.is_empty() {
            return Ok(Plan { is_exclusive, deferred_for, ..Plan::default() });
        }
        claims.delayed_first = !claims.delayed_first;
        Ok(Plan { write, reservation: Some(claims.reserve(source, keys)), mail, is_exclusive, ..Plan::default() })
    }

    /// The offer of a call's claim, and the channel that gets the key of the message; `None` if the mailbox has no capacity for it.
    pub(super) fn offer(
        &self,
        Snapshot { view, now, .. }: Snapshot<'_>,
        call: &ReceiveCall,
    ) -> Result<Option<(Offer, oneshot::Receiver<Key>)>> {
        let offer = claiming(call, now, &self.own.claims().reserved, &HashSet::new()).offer(view)?;
        let Some((payload, claim_ms)) = offer else { return Ok(None) };
        let (meshes, instance) = (Arc::clone(&self.owners.0.meshes), self.own.mailbox.clone());
        let is_nearest = move |node: &Node, mailbox: &str, key: &Key, value: &bytes::Bytes| {
            let view = node.local_view()?;
            let Some(sender) = handover::sender_if_next(&view, mailbox, key, value)? else { return Ok(false) };
            Ok(meshes.rank(node, &view, mailbox, &instance, &sender)? == 0)
        };
        let (written, handover) = oneshot::channel();
        let takes_from_others = call.is_instance.then(|| Arc::new(is_nearest) as Acceptance);
        Ok(Some((Offer { payload, claim_ms, written, takes_from_others }, handover)))
    }
}

/// A call's attempt to claim messages of its own mailbox.
fn claiming<'a>(
    call: &'a ReceiveCall,
    now: Now,
    reserved: &'a HashSet<Key>,
    acknowledged: &'a HashSet<Key>,
) -> Claiming<'a> {
    let principal = call.caller.principal.as_str();
    Claiming {
        request: &call.request,
        mailbox: &call.request.mailbox,
        rank: None,
        now,
        token: call.token,
        consumer: if principal.parse() == Ok(Principal::Anonymous) { "" } else { principal },
        reserved,
        acknowledged,
        delayed_first: false,
    }
}
