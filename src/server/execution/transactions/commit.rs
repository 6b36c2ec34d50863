//! The end of a transaction: commit and rollback.
//!
//! A client that repeats a commit always learns its outcome: the state remembers the outcome of session calls across changes of
//! the leader. If the first attempt was not executed, the call is closed in the log, so that it never will be. Only a client
//! without a session may be left not knowing.

use std::sync::Arc;

use meshstore_api::{
    Error, Result,
    model::{Outcome, ReadMode, Refusal, ScopeId, key, lease::Fence, transaction::Compare},
};
use meshstore_core::{index_range, pending::CommittedState, results::CallResult, view::Source};
use meshstore_domain::{Meaning, lock as fencing, transaction};
use meshstore_node::Request;
use meshstore_platform::sabotage::Bug;

use super::{CallId, Ending, Lookup, OpenTransaction, Phase, TransactionHost, Transactions, ended_error, lock};
use crate::execution::{Caller, permissions::proposal_permit};

/// How often a commit is proposed at most if it keeps losing a race although none of its guards fails, which means that
/// the permissions have changed.
const MAX_PROPOSALS: usize = 4;

/// The result of a commit that no further attempt can change.
type FinalResult = Result<u64>;

/// How a transaction is committed.
#[derive(Clone, Debug, Default)]
pub struct CommitOptions {
    /// Whether it is committed although one of its calls was refused.
    pub despite_refusals: bool,
    /// What the session keeps for a retry.
    pub result: Option<CallResult>,
    /// Whether an earlier attempt of the call may have committed a transaction of its own.
    pub is_in_doubt: bool,
}

impl Transactions {
    /// Commits a transaction. Returns the revision that contains its writes, or the one that it read if it wrote nothing.
    ///
    /// Errors:
    /// * `TransactionAborted`: others have changed what it depends on, it has expired, or it was lost with its leader. Nothing
    ///   was written.
    /// * `Refused`: the state does not allow its writes, and it is ended. Or a call in it was refused, and `despite_refusals` is
    ///   not set; then it stays open.
    /// * `InvalidArgument`: there is no such transaction, or it is finished.
    /// * Any other error of a write: the transaction stays open, and the commit may be retried.
    pub async fn commit_transaction<H: TransactionHost>(
        &self,
        store: &H,
        caller: Caller,
        id: &str,
        CommitOptions { despite_refusals, result, is_in_doubt }: CommitOptions,
    ) -> Result<u64> {
        let lookup = self.find(store, id, &caller.principal)?;
        let Lookup::Open(slot) = lookup else { return self.resolve_repeated_commit(store, &caller, lookup, id).await };
        let _turn = self.wait_for_turn(&slot, caller.deadline).await?;
        let phase = lock(&slot.phase).clone();
        let call = call_id(&caller);
        match phase {
            Phase::Open => {
                if let Some(refused) = lock(&slot.first_refusal).as_ref().filter(|_| !despite_refusals) {
                    let text = format!(
                        "a call in the transaction was refused ({refused}), so the rest is not committed: roll the \
                         transaction back, or commit it despite refusals"
                    );
                    return Err(Error::Refused(text));
                }
            }
            Phase::InDoubt(earlier_call) if earlier_call.is_some() && earlier_call == call => {
                let closing_error = lock(&slot.closing_error).clone();
                if let Some(error) = closing_error {
                    return self.abort_after_race(store, &caller, &slot, error, true).await;
                }
            }
            Phase::InDoubt(_) => {
                let text =
                    "a commit of this transaction was already sent; repeat it in the same session to learn its outcome";
                return Err(Error::Unknown(text.into()));
            }
            Phase::Ended => {
                let lookup = self.find(store, id, &caller.principal)?;
                return self.resolve_repeated_commit(store, &caller, lookup, id).await;
            }
        }
        let read_only_revision = {
            let transaction = lock(&slot.transaction);
            transaction.is_read_only().then(|| transaction.revision())
        };
        if let Some(revision) = read_only_revision {
            if let Some(fence) = &caller.fence {
                let (view, _) = store.read(ReadMode::Linearizable, None, caller.deadline).await?;
                fencing::check_fence(&view, fence)?;
            }
            // A read-only transaction takes effect at the revision that it read, so nothing has to be checked.
            self.end(&slot, Ending::Committed { revision, proposed: false });
            return Ok(revision);
        }
        self.propose_commit(store, &caller, &slot, result, is_in_doubt || phase != Phase::Open).await
    }

    /// `is_in_doubt`: whether an earlier attempt of the commit may have been applied.
    async fn propose_commit<H: TransactionHost>(
        &self,
        store: &H,
        caller: &Caller,
        slot: &Arc<OpenTransaction>,
        result: Option<CallResult>,
        mut is_in_doubt: bool,
    ) -> Result<u64> {
        let Caller { deadline, fence, .. } = caller.clone();
        let (mut guards, transaction) = lock(&slot.transaction).commit();
        guards.extend(fence.as_ref().map(fencing::guard));
        if Bug::RangeTooNarrow.is_on() {
            end_ranges_at_last_entry(&mut guards, slot);
        }
        for _ in 0..MAX_PROPOSALS {
            // Each call has applied the rules to its own writes. The commit depends on the permissions of them all.
            let permit = proposal_permit(lock(&slot.permit).as_ref());
            let request = caller.request(guards.clone(), transaction.clone());
            let request = Request { permit, term: Some(slot.id.term), result: result.clone(), ..request };
            // This is set before anything is sent, so that it is right if the caller gives up while waiting.
            *lock(&slot.phase) = Phase::InDoubt(call_id(caller));
            let outcome = match store.propose(request, deadline).await {
                Ok(proposed) => proposed.outcome,
                // A permission that the transaction relied on has been revoked.
                Err(error @ Error::PermissionDenied(_)) => {
                    return self.abort_after_race(store, caller, slot, error, is_in_doubt).await;
                }
                Err(error) => {
                    is_in_doubt |= error.may_have_applied();
                    if !is_in_doubt {
                        *lock(&slot.phase) = Phase::Open;
                    }
                    return Err(error);
                }
            };
            if !is_undecided(&outcome) {
                let result = commit_result(store, caller, &guards, outcome);
                self.end(slot, ending_of(caller, &result));
                return result;
            }
            if !is_in_doubt {
                *lock(&slot.phase) = Phase::Open;
            }
            if outcome != Outcome::Raced {
                return commit_result(store, caller, &guards, outcome);
            }
            if let Some(error) = self.find_conflict(store, slot, &guards, caller).await? {
                return self.abort_after_race(store, caller, slot, error, is_in_doubt).await;
            }
        }
        let error = aborted("the permissions were changed repeatedly during the commit");
        self.abort_after_race(store, caller, slot, error, is_in_doubt).await
    }

    /// Ends a transaction that lost a race. If an earlier attempt may have been executed, the call is closed in the log first. If
    /// that attempt was executed, its outcome is the result.
    async fn abort_after_race<H: TransactionHost>(
        &self,
        store: &H,
        caller: &Caller,
        slot: &Arc<OpenTransaction>,
        error: Error,
        is_in_doubt: bool,
    ) -> Result<u64> {
        let result = if is_in_doubt {
            *lock(&slot.closing_error) = Some(error.clone());
            close_call(store, caller, error).await?
        } else {
            Err(error)
        };
        self.end(slot, ending_of(caller, &result));
        result
    }

    /// Finds the conflicting change, by checking the transaction's guards against the newest state.
    async fn find_conflict<H: TransactionHost>(
        &self,
        store: &H,
        slot: &OpenTransaction,
        guards: &[Compare],
        caller: &Caller,
    ) -> Result<Option<Error>> {
        let (view, _) = store.read(ReadMode::Linearizable, None, caller.deadline).await?;
        let required_fences: Vec<Fence> = lock(&slot.fences).iter().chain(&caller.fence).cloned().collect();
        for fence in required_fences {
            match fencing::check_fence(&view, &fence) {
                Err(error @ Error::Fenced { .. }) => return Ok(Some(error)),
                other => other?,
            }
        }
        let since = lock(&slot.transaction).revision();
        let scopes = |requested: &[ScopeId]| store.scopes(requested);
        let base = CommittedState { source: &view as &dyn Source, scopes: &scopes, wall_ms: 0 };
        Ok(transaction::describe_conflict(&base, &view, &slot.principal, guards, since)?.map(|reason| aborted(&reason)))
    }

    /// Handles a commit of a transaction that is not open. If an earlier attempt may have committed it, only the log can tell.
    async fn resolve_repeated_commit<H: TransactionHost>(
        &self,
        store: &H,
        caller: &Caller,
        lookup: Lookup,
        id: &str,
    ) -> Result<u64> {
        let is_retry = caller.is_retry();
        match &lookup {
            Lookup::Ended(Ending::Committed { revision, proposed: false }) if is_retry => Ok(*revision),
            Lookup::Ended(Ending::CommitFailed { call, error }) if is_retry && *call == call_id(caller) => {
                Err(error.clone())
            }
            Lookup::Ended(Ending::Unknown(call)) if is_retry && *call == call_id(caller) => {
                let result = close_call(store, caller, aborted("it timed out before its commit was finished")).await?;
                self.set_ending(id, ending_of(caller, &result));
                result
            }
            _ if is_retry => close_call(store, caller, lookup.error(id)).await?,
            _ => Err(lookup.error(id)),
        }
    }

    /// Ends a transaction without writing anything. Rolling back twice is not an error.
    ///
    /// Errors: those of [`begin_call`](Self::begin_call); also `InvalidArgument` if its commit was sent.
    pub async fn rollback<H: TransactionHost>(&self, store: &H, caller: Caller, id: &str) -> Result<()> {
        let lookup = self.find(store, id, &caller.principal)?;
        let Lookup::Open(slot) = lookup else {
            return match lookup {
                Lookup::Ended(Ending::RolledBack(_)) => Ok(()),
                lookup => Err(lookup.error(id)),
            };
        };
        let _turn = self.wait_for_turn(&slot, caller.deadline).await?;
        let phase = lock(&slot.phase).clone();
        match phase {
            Phase::Open => {
                self.end(&slot, Ending::RolledBack(None));
                Ok(())
            }
            Phase::InDoubt(call) => Err(ended_error(id, &Ending::Unknown(call))),
            Phase::Ended => match self.find(store, id, &caller.principal)? {
                Lookup::Ended(Ending::RolledBack(_)) => Ok(()),
                lookup => Err(lookup.error(id)),
            },
        }
    }
}

/// A deliberate bug: the gap after the last entry that was read is not guarded.
fn end_ranges_at_last_entry(guards: &mut [Compare], slot: &OpenTransaction) {
    for guard in guards.iter_mut().filter(|guard| index_range::is_guard(guard)) {
        let (Compare::Unchanged { start, end, .. }, Some(snapshot)) = (guard, &slot.snapshot) else { continue };
        if let Ok(entries) = snapshot.range(start.as_bytes(), Some(end), usize::MAX)
            && let Some((last, _)) = entries.last()
        {
            *end = key::successor(last).into();
        }
    }
}

/// Identifies a call by its session and sequence number.
pub(super) fn call_id(caller: &Caller) -> Option<CallId> {
    caller.attempt.map(|attempt| CallId { session: attempt.session, sequence: attempt.sequence })
}

fn aborted(reason: &str) -> Error {
    Error::TransactionAborted(format!("{reason}; nothing of it was written"))
}

/// Closes the call in the log, and returns `error` as its result; or that of an earlier attempt, if one was executed.
///
/// Errors: those of a write. Then the outcome of the commit is still not known.
pub(super) async fn close_call<H: TransactionHost>(store: &H, caller: &Caller, error: Error) -> Result<FinalResult> {
    let Caller { principal, attempt, deadline, .. } = caller.clone();
    let Some(attempt) = attempt else { return Ok(Err(error)) };
    match store.refuse(principal, attempt, error.to_string(), deadline).await? {
        Outcome::Refused { refusal: Refusal::Layer(_), .. } => Ok(Err(error)),
        outcome if is_undecided(&outcome) => commit_result(store, caller, &[], outcome).map(Ok),
        outcome => Ok(commit_result(store, caller, &[], outcome)),
    }
}

/// Whether a proposal had no effect, and was not recorded in the session as the outcome of its call.
fn is_undecided(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Raced | Outcome::SessionExpired | Outcome::Refused { refusal: Refusal::NumberUsed { .. }, .. }
    )
}

/// The client's result for an outcome. A refusal names only documents of the collections in `guards`.
fn commit_result<H: TransactionHost>(store: &H, caller: &Caller, guards: &[Compare], outcome: Outcome) -> Result<u64> {
    let Outcome::Refused { refusal, .. } = &outcome else {
        return Ok(Meaning::default().translate(outcome, caller.attempt.map(|attempt| attempt.session))?.revision);
    };
    let error =
        store.local_view().and_then(|view| transaction::commit_error(&view, &caller.principal, guards, refusal));
    Err(error.unwrap_or_else(|_| Error::Refused("its writes conflict with what others have written".into())))
}

fn ending_of(caller: &Caller, result: &FinalResult) -> Ending {
    match result {
        Ok(revision) => Ending::Committed { revision: *revision, proposed: true },
        Err(error) => Ending::CommitFailed { call: call_id(caller), error: error.clone() },
    }
}
