//! Executes calls whose writes a layer computes from the state that it reads, whether they come over gRPC or from a
//! program that embeds the store.
//!
//! [`change`] is the one path of a caller's write, and optimistic concurrency control: it lets the layer decide on a view, applies
//! the [`rules`] of all writes, proposes the result guarded by what it relied on, and decides again if a conflicting write was
//! applied first.
//!
//! The first decision is made on the local state, without asking a quorum, which saves every write a ReadIndex round. That state may
//! be stale, but then the guards fail and no harm is done. Only a refusal, or the finding that there is nothing to change, is checked
//! on the newest state before it is returned.
//!
//! Guards cannot protect against phantoms: a decision that depends on what a view *lacks* ("change all documents that
//! match"). It needs a state with every write that was visible on any node before the call:
//!
//! * A new leader reads linearizably until it has applied an entry of its own term.
//! * Any leader first applies what it has told its followers is committed, and proposes the change only in that same term. Writes
//!   that depend only on their guards skip this ([`DependsOn`]).
//!
//! All writes that create or drop scopes are guarded by one record, so of those that are in flight together only one can succeed.
//! They take turns instead ([`Core::scope_turn`]), and each is proposed once.
//!
//! This module knows neither gRPC nor Raft: it uses a store through [`Core`], which a node implements, and so does each backend
//! that needs no cluster.

pub mod audit;
pub mod fair_queue;
mod handover;
pub(crate) mod intercept;
pub mod permissions;
mod rate_limiter;
pub(crate) mod results;
mod rules;
pub mod searches;
mod store;
pub mod transactions;

use std::mem;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        Outcome, ReadMode,
        consensus_log::ProposalPosition,
        lease::Fence,
        session::Attempt,
        transaction::{Compare, Transaction},
    },
};
use meshstore_core::{
    View,
    results::{CallResult, detach},
};
use meshstore_domain::{Meaning, Write, WriteResult, audit::strip_result};
use meshstore_node::{Request, Source};
pub(crate) use meshstore_platform::executor::blocking;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, timeout_at},
};

pub use self::store::{Core, Proposed};
use self::{audit::PendingEntry, permissions::Permit};

/// The caller of a change, and the conditions that come with the call.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The principal, as it appears in proposals.
    pub principal: String,
    /// The connection of an anonymous caller; 0 for all others.
    pub connection: u64,
    /// The session, sequence number and attempt of the call, if it is made in a session.
    pub attempt: Option<Attempt>,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// A lock that the caller must still hold when the change is applied.
    pub fence: Option<Fence>,
    /// The entry for the audit trail, if the call is audited.
    pub audit_entry: Option<PendingEntry>,
    /// The permission to be checked again when the change is proposed; `None` if none is needed.
    pub permit: Option<Permit>,
}

impl Caller {
    /// A caller without session, fence or audit entry, who may do everything.
    pub fn new(principal: String, deadline: Instant) -> Self {
        Self { principal, connection: 0, attempt: None, deadline, fence: None, audit_entry: None, permit: None }
    }

    /// Whether an earlier attempt of the call may have been executed.
    pub(crate) fn is_retry(&self) -> bool {
        self.attempt.is_some_and(|attempt| attempt.attempt > 1)
    }

    /// The same caller, for a preparatory or partial write that is neither in its session nor audited.
    pub(crate) fn for_step(&self) -> Self {
        Self { attempt: None, audit_entry: None, ..self.clone() }
    }

    /// The request that proposes a transaction for this caller.
    pub(crate) fn request(&self, guards: Vec<Compare>, transaction: Transaction) -> Request {
        let permit = permissions::proposal_permit(self.permit.as_ref());
        let source = Source { connection: self.connection, consumes_mail: false };
        Request { source, attempt: self.attempt, permit, ..Request::new(self.principal.clone(), guards, transaction) }
    }

    /// Marks the call's audit entry as written if the change was applied, and removes the result of that record from the outcome.
    fn finish_audit<C: Core>(&self, core: &C, outcome: Outcome) -> Outcome {
        let Some(audit_entry) = &self.audit_entry else { return outcome };
        if matches!(outcome, Outcome::Applied { .. } | Outcome::AppliedEarlier { .. }) {
            core.mark_audited(audit_entry);
        }
        strip_result(outcome)
    }
}

/// A layer's decision on a call.
pub struct Decision<T> {
    /// The change to propose; `None` if there is nothing to change.
    pub write: Option<Write>,
    /// What the layer computed while deciding, for the response.
    pub found: T,
}

/// The result of a change.
pub struct Done<T> {
    /// The revision that contains the change; the current one if there was nothing to change.
    pub revision: u64,
    /// The outcome of the transaction, if one was proposed.
    pub outcome: Option<Outcome>,
    /// What the layer computed while deciding; `None` if an earlier attempt was executed and only its outcome is known.
    pub found: Option<T>,
    /// Where this attempt is in the Raft log, if it was proposed to one.
    pub position: Option<ProposalPosition>,
}

impl<T> Done<T> {
    /// Takes what the layer found. Errors: `Unexpected` if an earlier attempt was executed, and its result was not kept.
    pub(crate) fn take_found(&mut self) -> Result<T> {
        let lost = || Error::Unexpected("it was not kept for a retry; read the data to see it".into());
        self.found.take().ok_or_else(|| result_lost(self.revision, &lost()))
    }

    /// Whether the compares of the transaction held, and at which revision.
    pub fn decided(&self) -> WriteResult {
        let succeeded = match &self.outcome {
            Some(Outcome::Applied { succeeded, .. } | Outcome::AppliedEarlier { succeeded, .. }) => *succeeded,
            _ => true,
        };
        WriteResult { revision: self.revision, succeeded }
    }
}

/// The error if a change took effect but its result cannot be returned. It must not look as if nothing had happened.
pub fn result_lost(revision: u64, error: &Error) -> Error {
    let message =
        format!("the change was made, at revision {revision} or before, but its result cannot be shown: {error}");
    if error.is_retryable() { Error::Unknown(message) } else { Error::Unexpected(message) }
}

/// The state that a decision depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependsOn {
    /// Only what its guards and constraints check again when it is applied.
    Guards,
    /// Possibly more, such as which records match a filter.
    View,
}

impl DependsOn {
    /// `View` if `write` needs a complete state, otherwise `Guards`. [`change`] would find that out by itself, but only by deciding
    /// twice.
    pub(crate) fn at_least_for(write: &Write) -> Self {
        if write.needs_complete_state() { Self::View } else { Self::Guards }
    }
}

/// Decides on a call and proposes the result, until it has taken effect or cannot.
///
/// Errors: those of `decide`; those of a write.
pub async fn change<C: Core, T>(
    core: &C,
    caller: Caller,
    depends_on: DependsOn,
    decide: impl Fn(&View) -> Result<Decision<T>>,
) -> Result<Done<T>> {
    decide_and_propose(core, caller, depends_on, decide, |_| None).await.map(|(done, _)| done)
}

/// [`change`] for a write that was built without reading anything, and so has no guards of its own that could fail again and again.
pub(crate) async fn write<C: Core>(core: &C, caller: Caller, write: Write) -> Result<Done<()>> {
    let decide = |_: &View| Ok(Decision { write: Some(write.clone()), found: () });
    // Boxed, since the futures around it would each copy it.
    let done = Box::pin(decide_and_propose(core, caller, DependsOn::at_least_for(&write), decide, |_| None));
    done.await.map(|(done, _)| done)
}

/// The loop of [`change`]. `encode` returns the result of a decision that the session should store. The second return
/// value is the stored result of the attempt that was executed.
async fn decide_and_propose<C: Core, T>(
    core: &C,
    caller: Caller,
    depends_on: DependsOn,
    decide: impl Fn(&View) -> Result<Decision<T>>,
    encode: impl Fn(&T) -> Option<CallResult>,
) -> Result<(Done<T>, Option<Bytes>)> {
    let mut change = Change::begin(core, caller, depends_on).await?;
    loop {
        let view = change.next_view().await?;
        let (decision, found) = match change.caller.check_fence(&view).and_then(|()| decide(&view)) {
            Ok(Decision { write, found }) => (Ok(write), Some(found)),
            Err(error) => (Err(error), None),
        };
        if change.must_catch_up_for(&decision) {
            drop(view);
            Box::pin(change.catch_up()).await?;
            continue;
        }
        let decision = decision.and_then(|write| write.map(|write| change.caller.complete(&view, write)).transpose());
        let found = found.filter(|_| decision.is_ok());
        let current_revision = view.revision();
        drop(view);
        let result = found.as_ref().and_then(&encode);
        match change.conclude(decision, result).await? {
            Conclusion::DecideAgain => {}
            Conclusion::Unchanged => {
                return Ok((Done { revision: current_revision, outcome: None, found, position: None }, None));
            }
            Conclusion::Applied { revision, proposed: Proposed { outcome, position }, stored_result } => {
                return Ok((Done { revision, outcome: Some(outcome), found, position }, stored_result));
            }
        }
    }
}

/// The steps of [`change`] around a layer's decision. They do not depend on its types, so all calls share one compiled copy.
struct Change<'c, C> {
    core: &'c C,
    caller: Caller,
    depends_on: DependsOn,
    /// The term in which the local state was complete, if the decision needs that.
    term: Option<u64>,
    /// Whether the next view must be linearizable.
    needs_newest: bool,
    scope_lock: ScopeLock<'c>,
}

/// A change's state with respect to the lock of [`Core::scope_turn`].
enum ScopeLock<'c> {
    Unlocked,
    /// Another change held the lock, so this one waits for the lock before it decides again.
    Contended(&'c Mutex<()>),
    Locked(MutexGuard<'c, ()>),
}

/// The result of proposing a decision.
enum Conclusion {
    DecideAgain,
    Unchanged,
    /// `stored_result`: what the layer found in the attempt that was executed, if the session has kept it.
    Applied {
        revision: u64,
        proposed: Proposed,
        stored_result: Option<Bytes>,
    },
}

impl<'c, C: Core> Change<'c, C> {
    async fn begin(core: &'c C, caller: Caller, depends_on: DependsOn) -> Result<Self> {
        let needs_newest = !core.is_current();
        let mut change = Self { core, caller, depends_on, term: None, needs_newest, scope_lock: ScopeLock::Unlocked };
        if depends_on == DependsOn::View {
            change.catch_up().await?;
        }
        Ok(change)
    }

    /// Waits until the local state is complete. Guards do not detect phantoms, so a decision that depends on more needs this.
    async fn catch_up(&mut self) -> Result<()> {
        self.term = self.core.catch_up(self.caller.deadline).await?;
        self.depends_on = DependsOn::View;
        self.needs_newest = !self.core.is_current();
        Ok(())
    }

    /// Whether a write needs a more complete state than the one that it was decided on.
    fn must_catch_up_for(&self, decision: &Result<Option<Write>>) -> bool {
        self.depends_on == DependsOn::Guards && matches!(decision, Ok(Some(write)) if write.needs_complete_state())
    }

    /// Opens the view for the next decision.
    async fn next_view(&mut self) -> Result<View> {
        let deadline = self.caller.deadline;
        if let ScopeLock::Contended(lock) = self.scope_lock {
            let others = "other calls to create or delete their namespaces, collections or indexes";
            self.scope_lock = ScopeLock::Locked(wait_for_turn(lock, others, deadline).await?);
        }
        match self.needs_newest {
            true => Ok(Box::pin(self.core.read(ReadMode::Linearizable, None, deadline)).await?.0),
            false => self.core.local_view_until(deadline),
        }
    }

    /// Proposes a write, or makes sure that a refusal or a no-op is final.
    async fn conclude(&mut self, decision: Result<Option<Write>>, result: Option<CallResult>) -> Result<Conclusion> {
        let Self { core, term, .. } = *self;
        let Caller { attempt, deadline, .. } = self.caller;
        let changes_scopes = matches!(&decision, Ok(Some(write)) if write.changes_scopes());
        let needed_lock = core.scope_turn().filter(|_| changes_scopes);
        let _scope_guard = match (needed_lock, mem::replace(&mut self.scope_lock, ScopeLock::Unlocked)) {
            (None, _) => None,
            (Some(_), ScopeLock::Locked(guard)) => Some(guard),
            (Some(lock), _) => match lock.try_lock() {
                Ok(guard) => Some(guard),
                // The holder of the lock is about to make this decision obsolete.
                Err(_) => {
                    self.scope_lock = ScopeLock::Contended(lock);
                    return Ok(Conclusion::DecideAgain);
                }
            },
        };
        match decision {
            Ok(Some(Write { transaction, guards, meaning, .. })) => {
                let request = Request { term, result, ..self.caller.request(guards, transaction) };
                match core.propose(request, deadline).await? {
                    Proposed { outcome: Outcome::Raced, .. } => Ok(self.retry_on_newest()),
                    proposed => self.interpret(proposed, meaning),
                }
            }
            // A refusal or a no-op may be due to a stale state.
            _ if !self.needs_newest => Ok(self.retry_on_newest()),
            // Such an error is not final: the next attempt uses the same sequence number, and may succeed.
            Err(error) if error.is_retryable() && !error.is_full() => Err(error),
            // The decision may be due to what an earlier attempt did. If one was executed, its outcome is the result.
            decision => match attempt.filter(|_| self.caller.is_retry()) {
                Some(attempt) => Box::pin(self.close_call(attempt, decision.err(), result)).await,
                None => decision.map(|_| Conclusion::Unchanged),
            },
        }
    }

    /// Records in the session that the call is refused or changes nothing, so that no other attempt is executed later.
    async fn close_call(
        &self,
        attempt: Attempt,
        error: Option<Error>,
        result: Option<CallResult>,
    ) -> Result<Conclusion> {
        let principal = self.caller.principal.clone();
        let deadline = self.caller.deadline;
        let outcome = match result {
            Some(result) => {
                let empty = Request::new(principal, Vec::new(), Transaction::default());
                let request =
                    Request { attempt: Some(attempt), term: self.term, result: Some(result.clone()), ..empty };
                let Proposed { outcome, .. } = self.core.propose(request, deadline).await?;
                let mut own_results = Vec::new();
                result.attach(attempt.session, attempt.sequence, &mut own_results);
                // An empty transaction has no audit record, so the entry must not be marked as written.
                if let Outcome::Applied { revision, succeeded: true, results } = &outcome
                    && *results == own_results
                {
                    let outcome = Outcome::Applied { revision: *revision, succeeded: true, results: Vec::new() };
                    return Ok(Conclusion::Applied {
                        revision: *revision,
                        proposed: outcome.into(),
                        stored_result: Some(result.found),
                    });
                }
                outcome
            }
            None => {
                let unchanged =
                    || "an earlier attempt of this call found nothing to change: make the call again".into();
                let reason = error.as_ref().map_or_else(unchanged, ToString::to_string);
                self.core.refuse(principal, attempt, reason, deadline).await?
            }
        };
        match outcome {
            Outcome::Refused { .. } => error.map_or(Ok(Conclusion::Unchanged), Err),
            outcome => self.interpret(outcome.into(), Meaning::default()),
        }
    }

    fn retry_on_newest(&mut self) -> Conclusion {
        self.needs_newest = true;
        Conclusion::DecideAgain
    }

    fn interpret(&self, proposed: Proposed, meaning: Meaning) -> Result<Conclusion> {
        let Proposed { mut outcome, position } = proposed;
        let stored_result = detach(&mut outcome);
        let outcome = self.caller.finish_audit(self.core, outcome);
        let session = self.caller.attempt.map(|attempt| attempt.session);
        let WriteResult { revision, .. } = meaning.translate(outcome.clone(), session)?;
        Ok(Conclusion::Applied { revision, proposed: Proposed { outcome, position }, stored_result })
    }
}

/// Waits for `lock` until the deadline. Errors: `DeadlineExceeded`.
async fn wait_for_turn<'l>(lock: &'l Mutex<()>, waiting_for: &str, deadline: Instant) -> Result<MutexGuard<'l, ()>> {
    let budget = deadline.saturating_duration_since(Instant::now());
    timeout_at(deadline, lock.lock()).await.map_err(|_| Error::DeadlineExceeded {
        cause: Cause::Other,
        deadline_ms: u64::try_from(budget.as_millis()).unwrap_or(u64::MAX),
        waiting_for: waiting_for.into(),
        may_have_applied: false,
    })
}
