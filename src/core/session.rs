//! Client sessions. A session deduplicates retried writes (exactly once): it remembers the outcome of each call by its sequence
//! number, so a retry gets that outcome and is not executed again.
//!
//! The id of a session is the revision that opened it, and it exists only for its principal. It remembers the outcomes of calls
//! from `answered_below` on. A call below that, or of an unknown or expired session, gets `SessionExpired` and is not executed.
//!
//! Outcomes that are too large to be kept in memory are in [`results`](crate::results).
//!
//! A call may carry a hash of its request, made by the node that serves it. If a sequence number is used again for
//! another request, the call is refused. The hash is of the request and not of the transaction, because a layer that
//! handles a retry may produce a different transaction.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::model::{OperationResult, Outcome, Refusal, proposal::Call};
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use crate::constants::{OUTCOME_BYTES, SESSION_OUTCOMES};

/// One session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The principal who opened it. For others the session does not exist.
    pub principal: String,
    /// How long it lives without a call, in milliseconds of log time.
    pub ttl_ms: u64,
    /// The log time after which it expires.
    pub deadline_ms: u64,
    /// The outcomes of calls below this number are forgotten, and such calls are never executed (again).
    pub answered_below: u64,
    /// The outcomes of later calls, by sequence number.
    pub outcomes: BTreeMap<u64, RememberedCall>,
}

/// A remembered call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct RememberedCall {
    /// The hash of the request; `None` if the call had none.
    pub request: Option<u64>,
    /// The outcome of the call.
    pub outcome: Outcome,
}

/// The stored form of [`RememberedCall`]. Without a hash it is encoded exactly as an [`Outcome`], which older releases read.
/// Frozen: new variants are added at the end only.
#[derive(Clone, Serialize, Deserialize)]
enum Stored {
    Applied { revision: u64, succeeded: bool, results: Vec<OperationResult> },
    AppliedEarlier { revision: u64, succeeded: bool },
    Raced,
    Refused { revision: u64, refusal: Refusal },
    SessionExpired,
    Of { request: u64, outcome: Outcome },
}

impl From<RememberedCall> for Stored {
    fn from(RememberedCall { request, outcome }: RememberedCall) -> Self {
        match (request, outcome) {
            (Some(request), outcome) => Self::Of { request, outcome },
            (None, Outcome::Applied { revision, succeeded, results }) => Self::Applied { revision, succeeded, results },
            (None, Outcome::AppliedEarlier { revision, succeeded }) => Self::AppliedEarlier { revision, succeeded },
            (None, Outcome::Raced) => Self::Raced,
            (None, Outcome::Refused { revision, refusal }) => Self::Refused { revision, refusal },
            (None, Outcome::SessionExpired) => Self::SessionExpired,
        }
    }
}

impl From<Stored> for RememberedCall {
    fn from(stored: Stored) -> Self {
        let outcome = match stored {
            Stored::Of { request, outcome } => return Self { request: Some(request), outcome },
            Stored::Applied { revision, succeeded, results } => Outcome::Applied { revision, succeeded, results },
            Stored::AppliedEarlier { revision, succeeded } => Outcome::AppliedEarlier { revision, succeeded },
            Stored::Raced => Outcome::Raced,
            Stored::Refused { revision, refusal } => Outcome::Refused { revision, refusal },
            Stored::SessionExpired => Outcome::SessionExpired,
        };
        Self { request: None, outcome }
    }
}

/// All sessions, by id. `queue` orders them by deadline and is derived; its deadlines may be too early, never too late.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    by_id: BTreeMap<u64, Session>,
    /// (deadline, session id).
    queue: BTreeSet<(u64, u64)>,
}

impl PartialEq for Sessions {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl Eq for Sessions {}

/// The result of looking up a call in its session, before it is executed.
#[derive(Debug, PartialEq, Eq)]
pub enum CallStatus {
    /// The call is new. Execute it, then call [`Sessions::record`].
    New,
    /// The call was executed already, with this outcome.
    Answered(Outcome),
    /// The sequence number was used for another request.
    Another,
    /// The session does not exist, or no longer remembers the call.
    Expired,
}

impl Sessions {
    /// The number of open sessions.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether no session is open.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// All sessions, by id.
    pub fn all(&self) -> &BTreeMap<u64, Session> {
        &self.by_id
    }

    /// Restores the sessions of a checkpoint.
    pub fn from_all(by_id: BTreeMap<u64, Session>) -> Self {
        Self { queue: queue(&by_id), by_id }
    }

    /// Opens a session.
    pub fn open(&mut self, id: u64, principal: &str, ttl_ms: u64, now_ms: u64) {
        let deadline_ms = now_ms.saturating_add(ttl_ms);
        let principal = principal.to_owned();
        let session = Session { principal, ttl_ms, deadline_ms, answered_below: 1, outcomes: BTreeMap::new() };
        self.by_id.insert(id, session);
        self.queue.insert((deadline_ms, id));
    }

    /// Keep-alive: extends a principal's session. False if there is no such session.
    pub fn keep(&mut self, id: u64, principal: &str, now_ms: u64) -> bool {
        self.touch(id, principal, now_ms).is_some()
    }

    fn touch(&mut self, id: u64, principal: &str, now_ms: u64) -> Option<&mut Session> {
        let session = self.by_id.get_mut(&id).filter(|session| session.principal == principal)?;
        // The queue keeps the earlier deadline; `expire` corrects it when that time comes.
        session.deadline_ms = session.deadline_ms.max(now_ms.saturating_add(session.ttl_ms));
        Some(session)
    }

    /// Closes a principal's session. False if there is no such session.
    pub fn close(&mut self, id: u64, principal: &str) -> bool {
        if self.by_id.get(&id).is_none_or(|session| session.principal != principal) {
            return false;
        }
        self.by_id.remove(&id);
        // Its entry stays in the queue until its deadline, which may be far away. So the queue is rebuilt when it has become too
        // long.
        if self.queue.len() > 2 * self.by_id.len() + 64 {
            self.queue = queue(&self.by_id);
        }
        true
    }

    /// Removes the sessions whose deadline is before `now_ms`.
    pub fn expire(&mut self, now_ms: u64) {
        while let Some((queued, id)) = self.queue.first().copied().filter(|(queued, _)| *queued < now_ms) {
            self.queue.remove(&(queued, id));
            match self.by_id.get(&id).map(|session| session.deadline_ms) {
                Some(deadline) if deadline >= now_ms => {
                    self.queue.insert((deadline, id));
                }
                Some(_) => {
                    self.by_id.remove(&id);
                }
                None => {}
            }
        }
    }

    /// Looks up a call. Also extends its session, and forgets outcomes that the client has received.
    pub fn look_up(&mut self, call: &Call, principal: &str, now_ms: u64) -> CallStatus {
        let Some(session) = self.touch(call.session, principal, now_ms) else { return CallStatus::Expired };
        if call.answered_below > session.answered_below {
            session.answered_below = call.answered_below;
            while session.outcomes.first_key_value().is_some_and(|(sequence, _)| *sequence < call.answered_below) {
                session.outcomes.pop_first();
            }
        }
        if call.sequence < session.answered_below {
            return CallStatus::Expired;
        }
        match session.outcomes.get(&call.sequence) {
            None => CallStatus::New,
            Some(remembered) if remembered.request.zip(call.request).is_some_and(|(before, now)| before != now) => {
                CallStatus::Another
            }
            Some(remembered) => CallStatus::Answered(remembered.outcome.clone()),
        }
    }

    /// Remembers the outcome of a call.
    pub fn record(&mut self, call: &Call, outcome: &Outcome) {
        let Some(session) = self.by_id.get_mut(&call.session) else { return };
        session
            .outcomes
            .insert(call.sequence, RememberedCall { request: call.request, outcome: compact_outcome(outcome) });
        while session.outcomes.len() > SESSION_OUTCOMES {
            if let Some((sequence, _)) = session.outcomes.pop_first() {
                session.answered_below = session.answered_below.max(sequence.saturating_add(1));
            }
        }
    }
}

fn queue(by_id: &BTreeMap<u64, Session>) -> BTreeSet<(u64, u64)> {
    by_id.iter().map(|(id, session)| (session.deadline_ms, *id)).collect()
}

/// The form in which an outcome is remembered: without large results and reasons, and without slices of larger buffers.
fn compact_outcome(outcome: &Outcome) -> Outcome {
    match outcome {
        Outcome::Applied { revision, succeeded, results } if codec::payload_len(results) > OUTCOME_BYTES => {
            Outcome::AppliedEarlier { revision: *revision, succeeded: *succeeded }
        }
        Outcome::Applied { revision, succeeded, results } => {
            let results = results.iter().map(OperationResult::detached).collect();
            Outcome::Applied { revision: *revision, succeeded: *succeeded, results }
        }
        Outcome::Refused { revision, refusal } => {
            let payload = codec::encode_payload(refusal);
            let remembered = Some(payload).filter(|payload| payload.len() <= OUTCOME_BYTES);
            let reason = || "refused earlier, for a reason that was too large to keep".to_owned();
            let remembered = remembered.and_then(|payload| codec::decode_payload(&payload).ok());
            Outcome::Refused { revision: *revision, refusal: remembered.unwrap_or_else(|| Refusal::Layer(reason())) }
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(revision: u64) -> Outcome {
        Outcome::Applied { revision, succeeded: true, results: vec![] }
    }

    #[test]
    fn a_sequence_number_identifies_one_request() {
        let mut sessions = Sessions::default();
        sessions.open(5, "ada", 1_000, 0);
        let call = |sequence, request| Call { session: 5, sequence, answered_below: 1, request };
        assert_eq!(sessions.look_up(&call(1, Some(7)), "ada", 0), CallStatus::New);
        sessions.record(&call(1, Some(7)), &applied(9));
        assert_eq!(sessions.look_up(&call(1, Some(7)), "ada", 0), CallStatus::Answered(applied(9)));
        assert_eq!(sessions.look_up(&call(1, Some(8)), "ada", 0), CallStatus::Another);
        // Until all members support request hashes, calls do not carry them.
        assert_eq!(sessions.look_up(&call(1, None), "ada", 0), CallStatus::Answered(applied(9)));
        sessions.record(&call(2, None), &applied(10));
        assert_eq!(sessions.look_up(&call(2, Some(8)), "ada", 0), CallStatus::Answered(applied(10)));
    }

    #[test]
    fn a_call_without_a_request_hash_keeps_the_old_encoding() {
        let refused = Outcome::Refused { revision: 4, refusal: Refusal::Layer("no".into()) };
        let earlier = Outcome::AppliedEarlier { revision: 300, succeeded: false };
        for outcome in [applied(3), earlier, Outcome::Raced, refused, Outcome::SessionExpired] {
            let remembered = RememberedCall { request: None, outcome: outcome.clone() };
            let payload = codec::encode_payload(&remembered);
            assert_eq!(payload, codec::encode_payload(&outcome));
            assert_eq!(codec::decode_payload(&payload), Ok(remembered));
            let remembered = RememberedCall { request: Some(7), outcome };
            let payload = codec::encode_payload(&remembered);
            assert_eq!(payload.get(..2), Some([5, 7].as_slice()));
            assert_eq!(codec::decode_payload(&payload), Ok(remembered));
        }
    }
}
