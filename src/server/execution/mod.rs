//! Executes calls whose writes a layer computes from the state that it reads, whether they come over gRPC or from a
//! program that embeds the store.
//!
//! [`change`] is optimistic concurrency control: it lets the layer decide on a view, proposes the result guarded by
//! what it relied on, and decides again if a conflicting write was applied first. The first decision is made on the
//! local state, without asking a quorum, which saves every write a ReadIndex round. That state may be stale, but then
//! the guards fail and no harm is done. Only a refusal, or the finding that there is nothing to change, is checked on
//! the newest state before it is returned.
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
pub(crate) mod intercept;
pub mod permissions;
mod rate_limiter;
pub(crate) mod results;
pub mod searches;
pub mod transactions;

use std::mem;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{
        Outcome, ReadMode, ReadStamp, ScopeId, document::Permission, features, lease::Fence, proposal::Guards,
        session::Attempt, transaction::Transaction,
    },
};
use meshstore_core::{
    View, index_range,
    results::{CallResult, detach},
    scope::Account,
};
use meshstore_domain::{
    Meaning, Write, WriteResult,
    audit::strip_result,
    lease as leases, lease_keys, lock as fencing,
    mesh::{
        mailbox,
        message::{self, Parties},
    },
    policy::unchanged,
};
use meshstore_node::{Node, Request};
pub(crate) use meshstore_platform::executor::blocking;
use tokio::{
    sync::{Mutex, MutexGuard},
    time::{Instant, timeout_at},
};

use self::{audit::PendingEntry, permissions::Permit};

/// The interface through which calls use a store.
pub trait Core: Send + Sync {
    /// A view of the local state: the newest that this node has applied, without a ReadIndex round. Errors: `Unavailable`.
    fn at_hand(&self) -> Result<View>;
    /// Like [`at_hand`](Self::at_hand), for a call whose response is useless after the deadline. Errors: `Unavailable`.
    fn at_hand_until(&self, _deadline: Instant) -> Result<View> {
        self.at_hand()
    }
    /// Whether the local state contains everything that was acknowledged before. It may not on a node that has just become
    /// leader.
    fn is_current(&self) -> bool;
    /// Waits until the local state also contains every write that may have been visible on another node. Returns the
    /// term for which that holds, if this is the leader of a cluster. Errors: those of a read.
    fn catch_up(&self, _deadline: Instant) -> impl Future<Output = Result<Option<u64>>> + Send {
        async { Ok(None) }
    }
    /// Opens a view that is as fresh as `mode` demands, at `revision` if one is given. Errors: those of a read.
    fn read(
        &self,
        mode: ReadMode,
        revision: Option<u64>,
        deadline: Instant,
    ) -> impl Future<Output = Result<(View, ReadStamp)>> + Send;
    /// Proposes a transaction. Errors: those of a write.
    fn propose(&self, request: Request, deadline: Instant) -> impl Future<Output = Result<Outcome>> + Send;
    /// Like [`propose`](Self::propose), but only in the term that [`catch_up`](Self::catch_up) has returned.
    fn propose_in(
        &self,
        _term: Option<u64>,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome>> + Send {
        self.propose(request, deadline)
    }
    /// Whether sessions keep the results of calls, so that [`propose_with_result`](Self::propose_with_result) may be used.
    #[doc(hidden)]
    fn keeps_results(&self, _deadline: Instant) -> impl Future<Output = bool> + Send {
        async { false }
    }
    /// Like [`propose_in`](Self::propose_in), but attaches `result` to the outcome of this attempt and of every later
    /// one.
    #[doc(hidden)]
    fn propose_with_result(
        &self,
        _term: Option<u64>,
        _request: Request,
        _result: &CallResult,
        _deadline: Instant,
    ) -> impl Future<Output = Result<Outcome>> + Send {
        async { Err(Error::Unexpected("this store does not keep the results of writes".into())) }
    }
    /// Whether proposals may have guards on ranges of indexes.
    #[doc(hidden)]
    fn checks_index_ranges(&self, _deadline: Instant) -> impl Future<Output = bool> + Send {
        async { false }
    }
    /// Closes a call of a session with a refusal, so that no late attempt can execute it. If it was executed already, returns its
    /// outcome. Errors: those of a write.
    fn refuse(
        &self,
        principal: String,
        attempt: Attempt,
        reason: String,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome>> + Send;
    /// The sizes of some scopes in the newest local state, `None` for those that do not exist; and the revision of that state.
    fn accounts(&self, requested: &[ScopeId]) -> (u64, Vec<Option<Account>>);
    /// Whether `accounts` describe the state that a view shows, or a newer committed one. False inside a transaction, which may
    /// have written something itself.
    fn accounts_are_shown(&self) -> bool {
        true
    }
    /// Whether reads and writes are served.
    fn is_healthy(&self) -> bool;
    /// Ensures that all nodes support a feature level. Errors: `Refused`, `Unavailable`.
    fn require(&self, level: u32, deadline: Instant) -> impl Future<Output = Result<()>> + Send;
    /// Keeps the revision of a view readable for some seconds, for the next page of a list.
    fn keep_for_pages(&self, view: &View);
    /// Announces a change that is decided by a filter. It also depends on records that did not match or do not exist,
    /// which its guards do not mention. So inside a serializable transaction everything that it examines is added to
    /// the read set.
    fn counts_reads(&self) {}
    /// The lock that a change holds while it creates or drops scopes; `None` if such changes do not race with each other.
    fn scope_turn(&self) -> Option<&Mutex<()>> {
        None
    }
    /// Reports that a change was applied together with its audit entry.
    fn written_down(&self, audit_entry: &PendingEntry) {
        audit_entry.mark_written();
    }
}

// These return the node's own futures: an `async fn` around one would hold a second copy of its arguments.
impl Core for Node {
    fn at_hand(&self) -> Result<View> {
        self.local_view()
    }

    fn at_hand_until(&self, deadline: Instant) -> Result<View> {
        self.local_view_until(deadline)
    }

    fn is_current(&self) -> bool {
        Self::is_current(self)
    }

    fn catch_up(&self, deadline: Instant) -> impl Future<Output = Result<Option<u64>>> + Send {
        Self::catch_up(self, deadline)
    }

    fn read(
        &self,
        mode: ReadMode,
        revision: Option<u64>,
        deadline: Instant,
    ) -> impl Future<Output = Result<(View, ReadStamp)>> + Send {
        Self::read(self, mode, revision, deadline)
    }

    fn propose(&self, request: Request, deadline: Instant) -> impl Future<Output = Result<Outcome>> + Send {
        Self::propose(self, request, deadline)
    }

    fn propose_in(
        &self,
        term: Option<u64>,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome>> + Send {
        Self::propose_in(self, term, request, deadline)
    }

    fn keeps_results(&self, deadline: Instant) -> impl Future<Output = bool> + Send {
        Self::keeps_results(self, deadline)
    }

    fn propose_with_result(
        &self,
        term: Option<u64>,
        request: Request,
        result: &CallResult,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome>> + Send {
        Self::propose_with_result(self, term, request, result, deadline)
    }

    fn checks_index_ranges(&self, deadline: Instant) -> impl Future<Output = bool> + Send {
        self.reach_unless_upgraded(features::INDEX_RANGES, deadline)
    }

    fn refuse(
        &self,
        principal: String,
        attempt: Attempt,
        reason: String,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome>> + Send {
        Self::refuse(self, principal, attempt, reason, deadline)
    }

    fn accounts(&self, requested: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        Self::accounts(self, requested)
    }

    fn is_healthy(&self) -> bool {
        Self::is_healthy(self)
    }

    fn require(&self, level: u32, deadline: Instant) -> impl Future<Output = Result<()>> + Send {
        Self::require(self, level, deadline)
    }

    fn keep_for_pages(&self, view: &View) {
        Self::keep_for_pages(self, view);
    }

    fn scope_turn(&self) -> Option<&Mutex<()>> {
        Some(Self::scope_turn(self))
    }
}

/// The caller of a change, and the conditions that come with the call.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The principal, as it appears in proposals.
    pub principal: String,
    /// The session, sequence number and attempt of the call, if it is made in a session.
    pub attempt: Option<Attempt>,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// A lock that the caller must still hold when the change is applied.
    pub fence: Option<Fence>,
    /// The entry for the audit trail, if the call is audited.
    pub slip: Option<PendingEntry>,
    /// The permission to be checked again when the change is proposed; `None` if none is needed.
    pub permit: Option<Permit>,
}

impl Caller {
    /// Whether an earlier attempt of the call may have been executed.
    pub(crate) fn is_retry(&self) -> bool {
        self.attempt.is_some_and(|attempt| attempt.attempt > 1)
    }

    /// Checks the fence, lets the layer decide, and adds the guards and records that fence, leases, queues and audit trail need.
    fn decide(&self, view: &View, decide: &mut dyn FnMut(&View) -> Result<Option<Write>>) -> Result<Option<Write>> {
        if let Some(fence) = &self.fence {
            fencing::check_fence(view, fence)?;
        }
        let mut write = decide(view)?;
        if let Some(write) = &mut write
            && let Some(permit) = &self.permit
        {
            let owners = leases::affected_owners(view, write)?;
            owners.iter().try_for_each(|(id, owner)| permit.check_lease_in(view, *id, owner))?;
            write.guards.extend(owners.values().any(|owner| *owner != self.principal).then(|| unchanged(view)));
        }
        if let Some(write) = &mut write
            && let Some(permit) = self.permit.as_ref().filter(|permit| permit.is_for_some_mailboxes())
        {
            message::check_replaced(view, write, |Parties { from, to }| {
                permit.check_message(Permission::Write, from, to)
            })?;
            write.guards.push(unchanged(view));
        }
        let complete = |write| lease_keys::update_counters(view, mailbox::enqueue(view, write)?);
        let mut write = write.map(complete).transpose()?;
        if let Some(write) = &mut write
            && let Some(fence) = &self.fence
        {
            write.guards.push(fencing::guard(fence));
        }
        if let Some(audit_entry) = &self.slip {
            write = write.map(|write| write.audited(audit_entry.entry()));
        }
        Ok(write)
    }

    /// Marks the call's audit entry as written if the change was applied, and removes the result of that record from the outcome.
    fn finish_audit<C: Core>(&self, core: &C, outcome: Outcome) -> Outcome {
        let Some(audit_entry) = &self.slip else { return outcome };
        if matches!(outcome, Outcome::Applied { .. } | Outcome::AppliedEarlier { .. }) {
            core.written_down(audit_entry);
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
}

impl<T> Done<T> {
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
pub(crate) enum DependsOn {
    /// Only what its guards and constraints check again when it is applied.
    Guards,
    /// Possibly more, such as which records match a filter.
    View,
}

/// Decides on a call and proposes the result, until it has taken effect or cannot.
///
/// Errors: those of `decide`; those of a write.
pub async fn change<C: Core, T>(
    core: &C,
    caller: Caller,
    decide: impl Fn(&View) -> Result<Decision<T>>,
) -> Result<Done<T>> {
    change_depending(core, caller, DependsOn::View, decide).await
}

/// Like [`change`], but a decision that depends only on its guards does not wait for the leader to catch up.
pub(crate) async fn change_depending<C: Core, T>(
    core: &C,
    caller: Caller,
    depends_on: DependsOn,
    decide: impl Fn(&View) -> Result<Decision<T>>,
) -> Result<Done<T>> {
    decide_and_propose(core, caller, depends_on, decide, |_| None).await.map(|(done, _)| done)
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
        let mut found = None;
        let decision = change.caller.decide(&view, &mut |view| {
            let decision = decide(view)?;
            found = Some(decision.found);
            Ok(decision.write)
        });
        let found = found.filter(|_| decision.is_ok());
        let current_revision = view.revision();
        drop(view);
        let result = found.as_ref().and_then(&encode);
        match change.conclude(decision, result).await? {
            Conclusion::DecideAgain => {}
            Conclusion::Unchanged => return Ok((Done { revision: current_revision, outcome: None, found }, None)),
            Conclusion::Applied { revision, outcome, stored_result } => {
                return Ok((Done { revision, outcome: Some(outcome), found }, stored_result));
            }
        }
    }
}

/// The steps of [`change`] around a layer's decision. They do not depend on its types, so all calls share one compiled copy.
struct Change<'c, C> {
    core: &'c C,
    caller: Caller,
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
        outcome: Outcome,
        stored_result: Option<Bytes>,
    },
}

impl<'c, C: Core> Change<'c, C> {
    async fn begin(core: &'c C, caller: Caller, depends_on: DependsOn) -> Result<Self> {
        // Guards do not detect phantoms, so such a decision waits until the local state is complete.
        let term = match depends_on {
            DependsOn::Guards => None,
            DependsOn::View => core.catch_up(caller.deadline).await?,
        };
        Ok(Self { core, caller, term, needs_newest: !core.is_current(), scope_lock: ScopeLock::Unlocked })
    }

    /// Opens the view for the next decision.
    async fn next_view(&mut self) -> Result<View> {
        let deadline = self.caller.deadline;
        if let ScopeLock::Contended(lock) = self.scope_lock {
            let others = "other calls to create or delete their namespaces, collections or indexes";
            self.scope_lock = ScopeLock::Locked(wait_for_turn(lock, others, deadline).await?);
        }
        match self.needs_newest {
            true => Ok(self.core.read(ReadMode::Linearizable, None, deadline).await?.0),
            false => self.core.at_hand_until(deadline),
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
        let principal = self.caller.principal.clone();
        match decision {
            Ok(Some(Write { transaction, guards: mut compares, meaning, .. })) => {
                if compares.iter().any(index_range::is_guard) && !Box::pin(core.checks_index_ranges(deadline)).await {
                    index_range::widen(&mut compares);
                }
                let guards = Guards { compares, ..Guards::default() };
                let permit = permissions::proposal_permit(self.caller.permit.as_ref());
                let request = Request { principal, attempt, guards, transaction, permit };
                let outcome = match &result {
                    // Boxed, so that the futures of all other writes stay small.
                    Some(result) => Box::pin(core.propose_with_result(term, request, result, deadline)).await?,
                    None => core.propose_in(term, request, deadline).await?,
                };
                match outcome {
                    Outcome::Raced => Ok(self.retry_on_newest()),
                    outcome => self.interpret(outcome, meaning),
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
                let transaction = Transaction::default();
                let request =
                    Request { principal, attempt: Some(attempt), guards: Guards::default(), transaction, permit: None };
                let outcome = self.core.propose_with_result(self.term, request, &result, deadline).await?;
                let mut own_results = Vec::new();
                result.attach(attempt.session, attempt.sequence, &mut own_results);
                // An empty transaction has no audit record, so the entry must not be marked as written.
                if let Outcome::Applied { revision, succeeded: true, results } = &outcome
                    && *results == own_results
                {
                    let outcome = Outcome::Applied { revision: *revision, succeeded: true, results: Vec::new() };
                    return Ok(Conclusion::Applied { revision: *revision, outcome, stored_result: Some(result.found) });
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
            outcome => self.interpret(outcome, Meaning::default()),
        }
    }

    fn retry_on_newest(&mut self) -> Conclusion {
        self.needs_newest = true;
        Conclusion::DecideAgain
    }

    fn interpret(&self, mut outcome: Outcome, meaning: Meaning) -> Result<Conclusion> {
        let stored_result = detach(&mut outcome);
        let outcome = self.caller.finish_audit(self.core, outcome);
        let session = self.caller.attempt.map(|attempt| attempt.session);
        let WriteResult { revision, .. } = meaning.translate(outcome.clone(), session)?;
        Ok(Conclusion::Applied { revision, outcome, stored_result })
    }
}

/// Waits for `lock` until the deadline. Errors: `DeadlineExceeded`.
async fn wait_for_turn<'l>(lock: &'l Mutex<()>, waiting_for: &str, deadline: Instant) -> Result<MutexGuard<'l, ()>> {
    let budget = deadline.saturating_duration_since(Instant::now());
    timeout_at(deadline, lock.lock()).await.map_err(|_| Error::DeadlineExceeded {
        deadline_ms: u64::try_from(budget.as_millis()).unwrap_or(u64::MAX),
        waiting_for: waiting_for.into(),
        may_have_applied: false,
    })
}

/// Checks a fence on the newest state, to tell why a write has lost a race. Errors: `Fenced`; those of a read.
pub async fn check_fence(node: &Node, fence: &Fence, deadline: Instant) -> Result<()> {
    let (view, _) = node.read(ReadMode::Linearizable, None, deadline).await?;
    fencing::check_fence(&view, fence)
}
