//! The end of a transaction: commit and rollback.
//!
//! A client that repeats a commit always learns the truth: the state remembers the outcome of session calls across changes of the
//! leader. If the first attempt was not executed, the call is closed in the log, so that it never will be. Only a client without
//! a session may be left not knowing.

use std::sync::Arc;

use meshstore_api::{
    Error, Result,
    model::{Outcome, ReadMode, Refusal, ScopeId, lease::Fence, proposal::Guards, transaction::Compare},
};
use meshstore_core::{pending::Ground, view::Source};
use meshstore_domain::{Meaning, lock as fences, transaction};
use meshstore_node::Request;

use super::{Ending, Found, Home, Phase, Slot, Transactions, finished, lock};
use crate::execution::{Caller, permissions::relied_on};

/// How often a commit is proposed again if it raced although no guard fails. Then the permissions have changed.
const PROPOSED: usize = 4;

impl Transactions {
    /// Commits a transaction. Returns the revision that contains its writes, or the one that it read if it wrote nothing.
    ///
    /// Errors:
    /// * `TransactionAborted`: others have changed what it depends on, it has expired, or it was lost with its leader. Nothing
    ///   was written.
    /// * `Refused`: the state does not allow its writes, and it is ended. Or a call in it was refused, and `despite_refusals` is
    ///   not set; then it stays open.
    /// * `InvalidArgument`: there is no such transaction, or it is finished.
    /// * Others as of any write: it stays open, and the commit may be repeated.
    pub async fn commit<H: Home>(&self, home: &H, caller: Caller, (id, despite_refusals): (&str, bool)) -> Result<u64> {
        let found = self.find(home, id, &caller.principal)?;
        let Found::Open(slot) = found else { return self.earlier(home, &caller, found, id).await };
        let _turn = self.turn(&slot, caller.deadline).await?;
        let phase = lock(&slot.phase).clone();
        let place = place_of(&caller);
        match phase {
            Phase::Open => {
                if let Some(refused) = lock(&slot.refused).as_ref().filter(|_| !despite_refusals) {
                    let text = format!(
                        "a call in the transaction was refused ({refused}), so the rest is not committed: roll the \
                         transaction back, or commit it despite refusals"
                    );
                    return Err(Error::Refused(text));
                }
            }
            Phase::Doubtful(before) if before.is_some() && before == place => {}
            Phase::Doubtful(_) => {
                let text =
                    "a commit of this transaction was already sent; repeat it in the same session to learn its outcome";
                return Err(Error::Unknown(text.into()));
            }
            Phase::Ended => {
                let found = self.find(home, id, &caller.principal)?;
                return self.earlier(home, &caller, found, id).await;
            }
        }
        let (revision, read_only) = {
            let transaction = lock(&slot.transaction);
            (transaction.revision(), transaction.is_read_only())
        };
        if read_only {
            if let Some(fence) = &caller.fence {
                let (view, _) = home.read(ReadMode::Linearizable, None, caller.deadline).await?;
                fences::check_fence(&view, fence)?;
            }
            // A read-only transaction takes effect at the revision that it read, so nothing has to be checked.
            self.end(&slot, Ending::Committed { revision, proposed: false });
            return Ok(revision);
        }
        self.propose(home, &caller, &slot, phase != Phase::Open).await
    }

    async fn propose<H: Home>(&self, home: &H, caller: &Caller, slot: &Arc<Slot>, mut doubtful: bool) -> Result<u64> {
        let Caller { principal, attempt, deadline, fence, .. } = caller.clone();
        let (mut guards, transaction) = lock(&slot.transaction).commit();
        guards.extend(fence.as_ref().map(fences::guard));
        let session = attempt.map(|attempt| attempt.session);
        for _ in 0..PROPOSED {
            let compares = Guards { compares: guards.clone(), ..Guards::default() };
            let principal = principal.clone();
            let transaction = transaction.clone();
            let request = Request {
                principal,
                attempt,
                guards: compares,
                transaction,
                permit: relied_on(lock(&slot.permit).as_ref()),
            };
            // This is set before anything is sent, so that it is right if the caller gives up while waiting.
            *lock(&slot.phase) = Phase::Doubtful(place_of(caller));
            let outcome = match home.propose(request, deadline).await {
                Ok(outcome) => outcome,
                // A permission that the transaction relied on has been revoked.
                Err(error @ Error::PermissionDenied(_)) => {
                    return self.raced(home, caller, slot, (error, doubtful)).await;
                }
                Err(error) => {
                    doubtful |= error.may_have_applied();
                    if !doubtful {
                        *lock(&slot.phase) = Phase::Open;
                    }
                    return Err(error);
                }
            };
            match outcome {
                Outcome::Raced
                | Outcome::SessionExpired
                | Outcome::Refused { refusal: Refusal::NumberUsed { .. }, .. }
                    if !doubtful =>
                {
                    *lock(&slot.phase) = Phase::Open;
                }
                _ => {}
            }
            match outcome {
                Outcome::Raced => {}
                Outcome::SessionExpired | Outcome::Refused { refusal: Refusal::NumberUsed { .. }, .. } => {
                    return Meaning::default().of(outcome, session).map(|decided| decided.revision);
                }
                outcome => return self.ended(home, slot, &guards, outcome),
            }
            if let Some(error) = self.conflict(home, slot, &guards, caller).await? {
                return self.raced(home, caller, slot, (error, doubtful)).await;
            }
        }
        let error = aborted("the permissions were changed repeatedly during the commit");
        self.raced(home, caller, slot, (error, doubtful)).await
    }

    /// Ends a transaction that lost a race. If an earlier attempt may have been executed, the call is closed in the log first. If
    /// that attempt was executed, its outcome is the answer.
    async fn raced<H: Home>(
        &self,
        home: &H,
        caller: &Caller,
        slot: &Arc<Slot>,
        (error, doubtful): (Error, bool),
    ) -> Result<u64> {
        if doubtful && caller.attempt.is_some() {
            let answer = self.close(home, caller, error).await;
            if let Some(ending) = ending_of(&answer) {
                self.end(slot, ending);
            }
            return answer;
        }
        let answer = Err(error);
        if let Some(ending) = ending_of(&answer) {
            self.end(slot, ending);
        }
        answer
    }

    /// Ends a transaction whose commit was applied or refused by the core.
    fn ended<H: Home>(&self, home: &H, slot: &Slot, guards: &[Compare], outcome: Outcome) -> Result<u64> {
        let answer = match &outcome {
            Outcome::Refused { refusal, .. } => {
                let refused =
                    home.at_hand().and_then(|view| transaction::refused((&view, &slot.principal), guards, refusal));
                let text = "its writes conflict with what others have written";
                Err(refused.unwrap_or_else(|_| Error::Refused(text.into())))
            }
            _ => Meaning::default().of(outcome, None),
        };
        match answer {
            Ok(done) => {
                self.end(slot, Ending::Committed { revision: done.revision, proposed: true });
                Ok(done.revision)
            }
            Err(error) => {
                self.end(slot, Ending::Aborted(format!("its commit was refused ({error}); nothing of it was written")));
                Err(error)
            }
        }
    }

    /// Finds out on the newest state what others have changed of what the transaction depends on.
    async fn conflict<H: Home>(
        &self,
        home: &H,
        slot: &Slot,
        guards: &[Compare],
        caller: &Caller,
    ) -> Result<Option<Error>> {
        let (view, _) = home.read(ReadMode::Linearizable, None, caller.deadline).await?;
        let relied: Vec<Fence> = lock(&slot.fences).iter().chain(&caller.fence).cloned().collect();
        for fence in relied {
            match fences::check_fence(&view, &fence) {
                Err(error @ Error::Fenced { .. }) => return Ok(Some(error)),
                other => other?,
            }
        }
        let since = lock(&slot.transaction).revision();
        let scopes = |wanted: &[ScopeId]| home.scopes(wanted);
        let ground = Ground { source: &view as &dyn Source, scopes: &scopes, wall_ms: 0 };
        Ok(transaction::conflict(&ground, (&view, &slot.principal), guards, since)?.map(|why| aborted(&why)))
    }

    /// Answers a commit of a transaction that is not open. If an earlier attempt may have committed it, only the log can tell.
    async fn earlier<H: Home>(&self, home: &H, caller: &Caller, found: Found, id: &str) -> Result<u64> {
        let repeated = caller.attempt.is_some_and(|attempt| attempt.attempt > 1);
        match &found {
            Found::Ended(Ending::Committed { revision, proposed: false }) if repeated => Ok(*revision),
            Found::Ended(Ending::Unknown(call)) if repeated && *call == place_of(caller) => {
                let answer = self.close(home, caller, aborted("it timed out before its commit was finished")).await;
                if let Some(ending) = ending_of(&answer) {
                    self.known(id, ending);
                }
                answer
            }
            _ if repeated => self.close(home, caller, found.error(id)).await,
            _ => Err(found.error(id)),
        }
    }

    /// Closes the call in the log with `error`. If an earlier attempt was executed, returns its outcome instead.
    async fn close<H: Home>(&self, home: &H, caller: &Caller, error: Error) -> Result<u64> {
        let Caller { principal, attempt, deadline, .. } = caller.clone();
        let Some(attempt) = attempt else { return Err(error) };
        match home.refuse(principal, attempt, error.to_string(), deadline).await? {
            Outcome::Refused { refusal: Refusal::Layer(_), .. } => Err(error),
            outcome => Ok(Meaning::default().of(outcome, Some(attempt.session))?.revision),
        }
    }

    /// Ends a transaction without writing anything. Rolling back twice is no error.
    ///
    /// Errors: those of [`enter`](Self::enter); also `InvalidArgument` if its commit was sent.
    pub async fn rollback<H: Home>(&self, home: &H, caller: Caller, id: &str) -> Result<()> {
        let found = self.find(home, id, &caller.principal)?;
        let Found::Open(slot) = found else {
            return match found {
                Found::Ended(Ending::RolledBack) => Ok(()),
                found => Err(found.error(id)),
            };
        };
        let _turn = self.turn(&slot, caller.deadline).await?;
        let phase = lock(&slot.phase).clone();
        match phase {
            Phase::Open => {
                self.end(&slot, Ending::RolledBack);
                Ok(())
            }
            Phase::Doubtful(call) => Err(finished(id, &Ending::Unknown(call))),
            Phase::Ended => match self.find(home, id, &caller.principal)? {
                Found::Ended(Ending::RolledBack) => Ok(()),
                found => Err(found.error(id)),
            },
        }
    }
}

/// Identifies a call by its session and sequence number.
fn place_of(caller: &Caller) -> Option<(u64, u64)> {
    caller.attempt.map(|attempt| (attempt.session, attempt.sequence))
}

fn aborted(why: &str) -> Error {
    Error::TransactionAborted(format!("{why}; nothing of it was written"))
}

/// How a transaction has ended if this is the answer to its commit; `None` if the answer does not tell.
fn ending_of(answer: &Result<u64>) -> Option<Ending> {
    match answer {
        Ok(revision) => Some(Ending::Committed { revision: *revision, proposed: true }),
        Err(Error::TransactionAborted(why)) => Some(Ending::Aborted(why.clone())),
        Err(error @ (Error::Fenced { .. } | Error::PermissionDenied(_))) => {
            Some(Ending::Aborted(format!("{error}; nothing of it was written")))
        }
        Err(_) => None,
    }
}
