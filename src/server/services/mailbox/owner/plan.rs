//! Decides what a receive call does next, from a view and from what the owner knows of the other calls.

use std::{
    collections::{HashSet, VecDeque},
    time::Duration,
};

use meshstore_api::{
    Result,
    model::{Key, Principal, mailbox::ClaimedMessage},
};
use meshstore_core::View;
use meshstore_domain::{
    Write,
    mesh::mailbox::{
        Now,
        receive::{self, ClaimSurvey, Claimed, Claiming, Selection},
        settle::{self, Acknowledged, Claims},
    },
};
use meshstore_platform::sabotage::Bug;
use tokio::time::Instant;

use super::ReceiveCall;

/// How long a survey (a scan of all claims) stays valid.
const SURVEY_LIFETIME: Duration = Duration::from_millis(500);
/// How many cancelled calls are remembered.
const MAX_CANCELLED: usize = 1_024;

/// What an owner knows of its mailbox beyond the stored state.
#[derive(Default)]
pub(super) struct Planner {
    /// The messages that a running step will change.
    pub(super) reserved: HashSet<Key>,
    /// The calls and the leases that may hold claims: those found by the last survey, and those added since.
    request_ids: HashSet<u64>,
    leases: HashSet<u64>,
    /// The term of the last survey, and its end of life.
    last_survey: Option<(u64, Instant)>,
    /// The latest calls whose callers have stopped waiting.
    cancelled: VecDeque<u64>,
    /// Whether the next claim begins with the delayed messages.
    delayed_first: bool,
}

/// A call's next transaction, and its result. Both are empty if there is nothing to do.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) write: Write,
    /// The messages that it changes, apart from those that it acknowledges.
    pub(super) keys: Vec<Key>,
    pub(super) mail: Vec<ClaimedMessage>,
    /// Whether the next message must be handled with no other.
    pub(super) is_exclusive: bool,
    /// Whether it requeues messages whose claims have ended.
    pub(super) requeues: bool,
    /// The number of messages that it acknowledges.
    pub(super) acknowledged: usize,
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
    /// Notes that a call may have claims.
    pub(super) fn add_holder(&mut self, call: &ReceiveCall) {
        self.request_ids.insert(call.request.request_id);
        self.leases.insert(call.request.lease);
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

    /// Errors: `Fenced`; `PermissionDenied`; `NotFound` for the lease.
    pub(super) fn plan(&mut self, snapshot: Snapshot<'_>, call: &ReceiveCall) -> Result<Plan> {
        let Snapshot { view, now, .. } = snapshot;
        call.caller.check_fence(view)?;
        if let Some(permit) = &call.caller.permit {
            permit.check_with_lease(view, call.request.lease)?;
        }
        let acknowledge = |claims| settle::ack_held(view, claims, now.log_time_ms);
        let Acknowledged { write: deletion, keys, lost, rest } =
            call.to_acknowledge.as_ref().map(acknowledge).transpose()?.unwrap_or_default();
        let receives = call.request.max_messages > 0 && rest.is_none() && !self.is_cancelled(call);
        let plan = if receives { self.receive(snapshot, call, &keys)? } else { Plan::default() };
        Ok(Plan { write: deletion.with(plan.write), acknowledged: keys.len(), lost, to_acknowledge: rest, ..plan })
    }

    fn receive(&mut self, snapshot: Snapshot<'_>, call: &ReceiveCall, acknowledged: &HashSet<Key>) -> Result<Plan> {
        let Snapshot { view, now, .. } = snapshot;
        let request = &call.request;
        let survey = self.survey_if_due(snapshot, &request.mailbox)?;
        let handed_over = call.handed_over.as_ref().map(|key| (key, call.token));
        if handed_over.is_some() || (request.request_id != 0 && self.request_ids.contains(&request.request_id)) {
            let mut resumed = receive::resume(view, request, handed_over, now)?;
            if let Some(withheld) = resumed.withheld.take().filter(|_| Bug::HandoverOutOfTurn.is_on()) {
                return Ok(Plan { mail: vec![withheld], ..Plan::default() });
            }
            if !resumed.keys.is_empty() || !resumed.mail.is_empty() {
                return Ok(resumed.into());
            }
        }
        if call.may_requeue {
            let Selection { write, keys } = receive::requeue(view, &request.mailbox, now, survey, &self.reserved)?;
            if !keys.is_empty() {
                return Ok(Plan { write, keys, requeues: true, ..Plan::default() });
            }
        }
        let claimed = self.claiming(call, now, acknowledged).decide(view)?;
        if claimed.keys.is_empty() {
            return Ok(Plan { is_exclusive: claimed.is_exclusive, ..Plan::default() });
        }
        self.delayed_first = !self.delayed_first;
        Ok(claimed.into())
    }

    pub(super) fn claiming<'a>(
        &'a self,
        call: &'a ReceiveCall,
        now: Now,
        acknowledged: &'a HashSet<Key>,
    ) -> Claiming<'a> {
        let principal = call.caller.principal.as_str();
        Claiming {
            request: &call.request,
            now,
            token: call.token,
            consumer: if principal.parse() == Ok(Principal::Anonymous) { "" } else { principal },
            reserved: &self.reserved,
            acknowledged,
            delayed_first: self.delayed_first,
        }
    }

    /// Scans all claims of the mailbox, unless that was done recently and none of their leases has ended since.
    fn survey_if_due(&mut self, Snapshot { view, term, .. }: Snapshot<'_>, mailbox: &str) -> Result<ClaimSurvey> {
        let mut is_due = self.last_survey.is_none_or(|(surveyed, until)| surveyed != term || until <= Instant::now());
        for lease in &self.leases {
            is_due = is_due || receive::has_ended(view, *lease)?;
        }
        if !is_due {
            return Ok(ClaimSurvey::default());
        }
        let mut survey = receive::survey(view, mailbox)?;
        self.request_ids = std::mem::take(&mut survey.request_ids);
        self.leases = std::mem::take(&mut survey.leases);
        // One step may not requeue all orphaned claims, so the next one must scan again.
        self.last_survey = (!survey.has_orphans()).then(|| (term, Instant::now() + SURVEY_LIFETIME));
        Ok(survey)
    }
}

impl From<Claimed> for Plan {
    fn from(Claimed { write, keys, mail, is_exclusive, .. }: Claimed) -> Self {
        Self { write, keys, mail, is_exclusive, ..Self::default() }
    }
}
