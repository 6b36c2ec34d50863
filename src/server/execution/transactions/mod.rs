//! Interactive transactions, which the leader keeps open between the calls of a client.
//!
//! A client that begins a transaction gets an id, and sends it with each call that belongs to the transaction.
//! [`meshstore_domain::transaction`] knows what the transaction sees, has written and relies on. This module stores it, for a
//! limited time and for its owner only, and ends it. To the layers a transaction is a [`Core`] like any other store
//! ([`TransactionCall`]), so the same code executes calls inside and outside of transactions.
//!
//! **A transaction lives in its leader's memory and is lost with it.** Before the commit nothing of it is in the log, so there is
//! nothing to recover or clean up; clients have to handle a lost transaction anyway. The id names the node and its term, so a new
//! leader recognises ids that are not its own and reports the transaction as lost. The random part makes the id impossible to
//! guess.
//!
//! **The result of a commit is not lost.** Only a commit writes, and it is a call of the client's session, whose outcome every
//! leader finds in the state. If a commit is repeated and the first attempt did nothing, the call is closed in the log, so that
//! it never will ([`commit`]). Only a client without a session can be left with an unknown outcome.
//!
//! **One call at a time.** Calls of one transaction wait for each other. Two at once would be decided on the same view, and the
//! later one would not see what the earlier one wrote.
//!
//! **Limits** apply to the number of open transactions, in total and for each principal, to the memory they use, and to the time
//! that each may stay open. How a transaction ended is remembered for a while, so that a late call gets a useful response.

mod batch;
mod call;
mod commit;
mod expiry;
mod id;
mod key_turns;
mod target;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{
        ReadMode, ScopeId,
        isolation::{Isolation, TransactionStart},
        lease::Fence,
    },
};
use meshstore_core::{View, scope::Scope};
use meshstore_domain::{lock as fencing, transaction::Transaction};
use meshstore_node::Node;
use tokio::time::Instant;

pub(crate) use self::batch::{BatchProgress, FailedBatch};
use self::id::{Id, invalid};
use self::key_turns::KeyTurns;
pub use self::{call::TransactionCall, commit::CommitOptions, target::Target};
use super::{Core, audit::PendingEntry, permissions::Permit};

/// The retry delay for a caller that found too many transactions open, in milliseconds.
const RETRY_AFTER_MS: u64 = 200;

/// A store that hosts open transactions, with the operations that they need in addition to [`Core`].
pub trait TransactionHost: Core {
    /// This node's id.
    fn id(&self) -> u64;
    /// The term in which this node leads; `None` if it does not.
    fn leads(&self) -> Option<u64>;
    /// The time in milliseconds since 1970, and a random number.
    fn id_parts(&self) -> (u64, u128);
    /// The largest scope number in use, and the given scopes in the newest local state.
    fn scopes(&self, requested: &[ScopeId]) -> (u32, Vec<Option<Scope>>);
    /// Like [`id_parts`](Self::id_parts), for ids that sort in the order in which they are made.
    fn next_id_parts(&self) -> (u64, u128) {
        self.id_parts()
    }
    /// The revision of the newest local state.
    fn revision(&self) -> u64 {
        self.accounts(&[]).0
    }
    /// The log time, in milliseconds. By default it does not advance.
    fn log_time_ms(&self) -> u64 {
        0
    }
    /// The maximum number of values in all namespaces together, if the store has such a limit.
    fn capacity(&self) -> Option<u64> {
        None
    }
    /// Maximum bytes of uncommitted writes in all open transactions.
    fn max_pending_bytes(&self) -> usize {
        limits::OPEN_TRANSACTIONS_BYTES
    }
}

impl TransactionHost for Node {
    fn max_pending_bytes(&self) -> usize {
        self.memory_shares().transaction_bytes
    }

    fn id(&self) -> u64 {
        Self::id(self)
    }

    fn leads(&self) -> Option<u64> {
        Self::leads(self)
    }

    fn id_parts(&self) -> (u64, u128) {
        Self::id_parts(self)
    }

    fn scopes(&self, requested: &[ScopeId]) -> (u32, Vec<Option<Scope>>) {
        Self::scopes(self, requested)
    }

    fn next_id_parts(&self) -> (u64, u128) {
        Self::next_id_parts(self)
    }

    fn revision(&self) -> u64 {
        Self::revision(self)
    }

    fn log_time_ms(&self) -> u64 {
        Self::log_time_ms(self)
    }
}

/// The open transactions of a node. Clones share the same transactions.
#[derive(Clone, Default)]
pub struct Transactions {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    table: Mutex<Table>,
    /// Memory used by the pending writes and recorded reads of all transactions, in bytes.
    bytes: AtomicUsize,
    /// Whether a task is ending expired transactions.
    has_sweeper: AtomicBool,
    key_turns: KeyTurns,
}

#[derive(Default)]
struct Table {
    open: BTreeMap<Id, Arc<OpenTransaction>>,
    /// Ended transactions, with their owners.
    ended: BTreeMap<Id, (String, Ending)>,
    /// The ids in `ended`, oldest first.
    ended_order: VecDeque<Id>,
}

/// How a transaction ended.
#[derive(Clone, Debug, PartialEq)]
enum Ending {
    /// It was committed. `revision` contains its writes; `proposed` is false if it had none.
    Committed { revision: u64, proposed: bool },
    /// It was rolled back, by a call or for the failure of a batch. A retry of that batch gets the same failure.
    RolledBack(Option<FailedBatch>),
    /// It was aborted for this reason, and nothing of it was written.
    Aborted(String),
    /// Its commit failed permanently, and nothing of it was written. A retry of `call` gets the same error.
    CommitFailed { call: Option<CallId>, error: Error },
    /// The commit was proposed, as this call of a session, and the transaction expired before anybody asked for the outcome.
    Unknown(Option<CallId>),
}

/// Identifies a call of a session across its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CallId {
    session: u64,
    sequence: u64,
}

/// An open transaction.
struct OpenTransaction {
    id: Id,
    principal: String,
    deadline: Instant,
    timeout: Duration,
    /// The view that a serializable transaction reads. Holding it keeps its revision readable.
    snapshot: Option<Arc<View>>,
    /// Locks that must still be held at the commit.
    fences: Mutex<Vec<Fence>>,
    /// The permissions that its calls relied on; `None` if none was needed.
    permit: Mutex<Option<Permit>>,
    /// Entries for the audit trail, which the commit will write.
    audit_entries: Mutex<Vec<PendingEntry>>,
    /// Locked by the call that is being executed.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Locked by the batch that is being executed.
    batch: Arc<tokio::sync::Mutex<BatchProgress>>,
    transaction: Mutex<Transaction>,
    /// The first change in the transaction that was refused, and why. The commit is then refused, too, unless the
    /// client sets `despite_refusals`.
    first_refusal: Mutex<Option<String>>,
    /// The error with which its commit is being aborted. A retry needs it from here, since the log keeps only its text.
    closing_error: Mutex<Option<Error>>,
    phase: Mutex<Phase>,
    /// The memory counter of all transactions, and this one's share of it.
    shared: Weak<Shared>,
    counted_bytes: AtomicUsize,
}

/// The state of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The commit was proposed, as this call of a session, and its outcome is not known here.
    InDoubt(Option<CallId>),
    Ended,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds one of these locks, and none leaves a partial update.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Options for a new transaction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// How it is isolated from others.
    pub isolation: Isolation,
    /// How long it stays open, in milliseconds; 0: the default.
    pub timeout_ms: u64,
    /// Whether it begins without asking a quorum, and so may read a stale state. Then nothing that it has read may be shown before its
    /// commit was applied, or its leader was [confirmed](Transactions::confirm).
    pub is_provisional: bool,
}

/// The result of looking up a transaction by its id.
enum Lookup {
    Open(Arc<OpenTransaction>),
    Ended(Ending),
    /// It was hosted by another leader, or began in an earlier term.
    Lost,
    /// There is none with this id, or it belongs to another principal.
    Unknown,
}

impl Transactions {
    /// The locks that serialize read-modify-write calls on one key.
    pub(crate) fn key_turns(&self) -> &KeyTurns {
        &self.shared.key_turns
    }

    /// Begins a transaction.
    ///
    /// Errors: `InvalidArgument` for a timeout that is too long; `ResourceExhausted` if too many are open;
    /// `Unavailable` if this node is not the leader; those of a read.
    pub async fn begin<H: TransactionHost>(
        &self,
        store: &H,
        principal: &str,
        Options { isolation, timeout_ms, is_provisional }: Options,
        deadline: Instant,
    ) -> Result<TransactionStart> {
        let timeout_ms = if timeout_ms == 0 { limits::TRANSACTION_TIMEOUT_DEFAULT_MS } else { timeout_ms };
        if timeout_ms > limits::TRANSACTION_TIMEOUT_MAX_MS {
            let rule = format!("must be at most {}", limits::TRANSACTION_TIMEOUT_MAX_MS);
            return Err(Error::invalid("timeout_ms", timeout_ms.to_string(), rule));
        }
        // The linearizable read ensures that the transaction sees every write acknowledged before. Its view expires at
        // the call's deadline, so a separate view is opened for the transaction.
        let term = if is_provisional && store.is_current() {
            store.catch_up(deadline).await?
        } else {
            store.read(ReadMode::Linearizable, None, deadline).await?;
            store.leads()
        };
        let base = store.local_view()?;
        let revision = base.revision();
        let timeout = Duration::from_millis(timeout_ms);
        let id = Id { node: store.id(), term: term.ok_or_else(not_leading)?, number: store.id_parts().1 };
        let slot = OpenTransaction {
            id,
            principal: principal.to_owned(),
            deadline: Instant::now() + timeout,
            timeout,
            snapshot: (isolation == Isolation::Serializable).then(|| Arc::new(base)),
            fences: Mutex::default(),
            permit: Mutex::default(),
            audit_entries: Mutex::default(),
            turn: Arc::default(),
            batch: Arc::default(),
            transaction: Mutex::new(Transaction::begin(isolation, revision)),
            first_refusal: Mutex::default(),
            closing_error: Mutex::default(),
            phase: Mutex::new(Phase::Open),
            shared: Arc::downgrade(&self.shared),
            counted_bytes: AtomicUsize::default(),
        };
        self.sweep(store.leads());
        let mut table = lock(&self.shared.table);
        let principal_count = table.open.values().filter(|slot| slot.principal == principal).count();
        if table.open.len() >= limits::OPEN_TRANSACTIONS || principal_count >= limits::OPEN_TRANSACTIONS_PER_PRINCIPAL {
            let max_total = limits::OPEN_TRANSACTIONS;
            let max_each = limits::OPEN_TRANSACTIONS_PER_PRINCIPAL;
            return Err(exhausted(format!(
                "too many transactions are open: at most {max_each} transactions for each principal, and {max_total} in total"
            )));
        }
        table.open.insert(id, Arc::new(slot));
        if store.leads().is_none() {
            // The node lost the leadership in between.
            table.open.remove(&id);
            return Err(not_leading());
        }
        Ok(TransactionStart { id: id.to_string(), revision, expires_in: timeout })
    }

    /// Records that a change inside a transaction was refused, since the other changes alone may not be what the client means to
    /// commit. Errors after which clients repeat the call do not count.
    pub fn refused(&self, id: &str, call: &str, error: &Error) {
        let Ok(id) = id.parse::<Id>() else { return };
        let slot = lock(&self.shared.table).open.get(&id).cloned();
        let will_be_retried = error.is_retryable() && !error.is_full() || matches!(error, Error::SessionExpired { .. });
        if let Some(slot) = slot.filter(|_| !will_be_retried) {
            lock(&slot.first_refusal).get_or_insert_with(|| format!("{call}: {error}"));
        }
    }

    /// The number of open transactions.
    pub fn open(&self) -> usize {
        lock(&self.shared.table).open.len()
    }

    /// Looks up a transaction. Errors: `InvalidArgument` if `id` is not an id; `Unavailable` if this node does not lead.
    fn find<H: TransactionHost>(&self, store: &H, id: &str, principal: &str) -> Result<Lookup> {
        let parsed_id: Id = id.parse()?;
        let term = store.leads().ok_or_else(not_leading)?;
        if (parsed_id.node, parsed_id.term) != (store.id(), term) {
            return Ok(Lookup::Lost);
        }
        let table = lock(&self.shared.table);
        if let Some(slot) = table.open.get(&parsed_id).filter(|slot| slot.principal == principal) {
            return Ok(Lookup::Open(Arc::clone(slot)));
        }
        let ended = table.ended.get(&parsed_id).filter(|(owner, _)| owner == principal);
        Ok(ended.map_or(Lookup::Unknown, |(_, ending)| Lookup::Ended(ending.clone())))
    }

    /// Waits until no other call of the transaction is in flight. Errors: `DeadlineExceeded`.
    async fn wait_for_turn(
        &self,
        slot: &Arc<OpenTransaction>,
        deadline: Instant,
    ) -> Result<tokio::sync::OwnedMutexGuard<()>> {
        let began = Instant::now();
        let turn = tokio::time::timeout_at(deadline, Arc::clone(&slot.turn).lock_owned()).await;
        let turn = turn.map_err(|_| Error::DeadlineExceeded {
            cause: Cause::Other,
            deadline_ms: u64::try_from(deadline.saturating_duration_since(began).as_millis()).unwrap_or(u64::MAX),
            waiting_for: "another call of the same transaction to finish".into(),
            may_have_applied: false,
        })?;
        if *lock(&slot.phase) == Phase::Open && Instant::now() >= slot.deadline {
            self.time_out(slot);
        }
        Ok(turn)
    }

    /// Begins a call inside a transaction. Other calls of the same transaction wait until the result is dropped. If the call
    /// carries a fence, the lock must be held now and at the commit. It is not looked up at the transaction's revision, since the
    /// lock may have been taken since.
    ///
    /// Errors: `InvalidArgument` if there is no such transaction, or it is finished; `TransactionAborted` if it ended without
    /// being committed; `DeadlineExceeded` if another call takes too long; `Fenced`.
    pub async fn begin_call<'a, H: TransactionHost>(
        &self,
        store: &'a H,
        id: &str,
        principal: &str,
        fence: Option<&Fence>,
        deadline: Instant,
    ) -> Result<TransactionCall<'a, H>> {
        if let Some(fence) = fence
            && fencing::check_fence(&store.local_view()?, fence).is_err()
        {
            fencing::check_fence(&store.read(ReadMode::Linearizable, None, deadline).await?.0, fence)?;
        }
        match self.find(store, id, principal)? {
            Lookup::Open(slot) => {
                let turn = self.wait_for_turn(&slot, deadline).await?;
                let phase = lock(&slot.phase).clone();
                match phase {
                    Phase::Open => Ok(TransactionCall::new(store, self.clone(), slot, fence.cloned(), turn)),
                    Phase::InDoubt(call) => Err(ended_error(id, &Ending::Unknown(call))),
                    Phase::Ended => Err(self.find(store, id, principal)?.error(id)),
                }
            }
            other => Err(other.error(id)),
        }
    }
}

impl Lookup {
    /// The error for a call in a transaction that is not open.
    fn error(&self, id: &str) -> Error {
        match self {
            Self::Ended(ending) => ended_error(id, ending),
            Self::Lost => lost_error(),
            Self::Open(_) | Self::Unknown => invalid(id, "names no open transaction of yours"),
        }
    }
}

/// The error for a call in a transaction that has ended.
fn ended_error(id: &str, ending: &Ending) -> Error {
    match ending {
        Ending::Committed { revision, .. } => invalid(id, &format!("has been committed, at revision {revision}")),
        Ending::RolledBack(_) => invalid(id, "has been rolled back"),
        Ending::Aborted(reason) => Error::TransactionAborted(reason.clone()),
        Ending::CommitFailed { error: error @ Error::TransactionAborted(_), .. } => error.clone(),
        Ending::CommitFailed { error, .. } => {
            Error::TransactionAborted(format!("its commit was refused ({error}); nothing of it was written"))
        }
        Ending::Unknown(_) => {
            invalid(id, "was sent to be committed; repeat the commit in the same session to learn its outcome")
        }
    }
}

fn lost_error() -> Error {
    let text = "it was lost with its leader; nothing of it was written, unless another commit of it was sent before; begin \
                another";
    Error::TransactionAborted(text.into())
}

fn not_leading() -> Error {
    Error::unavailable(Cause::NotLeader, "this node is not the leader, and only the leader keeps transactions")
}

fn exhausted(reason: String) -> Error {
    Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS }
}

impl OpenTransaction {
    /// Updates the memory counters to the transaction's current size.
    fn set_memory_bytes(&self, bytes: usize) {
        let before = self.counted_bytes.swap(bytes, Ordering::Relaxed);
        if let Some(shared) = self.shared.upgrade() {
            shared.bytes.fetch_add(bytes, Ordering::Relaxed);
            shared.bytes.fetch_sub(before, Ordering::Relaxed);
        }
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        self.set_memory_bytes(0);
    }
}
