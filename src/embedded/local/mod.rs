//! A store without Raft: the core's state machine runs on a single copy of the key-value pairs, in memory or in a file.
//!
//! **Why it reuses the core's state machine** instead of reimplementing the interface: versions, history, conditions,
//! limits, cascades and expiry then behave the same on all backends, because they are the same code.
//!
//! **One thread writes** ([`writer`]). Like the proposer of a node, it takes the queued proposals as one batch and stamps it
//! with log time and wall time. The core applies the batch, the [`Keeper`] commits the pairs and the core's metadata
//! atomically, and only then do callers get their responses. So the writes of many callers share one fsync (group commit), and
//! in a file every acknowledged write is durable.
//!
//! **Readers** open an MVCC snapshot ([`Pairs`]) of one revision through a [`Reader`], and do not wait for the writer. The
//! revision of a list stays readable for a minute, as on a node, so that the next page can be read.
//!
//! **Log time** follows the monotonic clock while the store is open, and continues from its last value when the store is opened
//! again. Expiry is lazy: a read first expires what is due. So no timer is needed, and a store that is not used does nothing.
//!
//! **Indexes** on existing values or documents are built by the writer thread, one part with each batch. If the
//! store is closed in the meantime, the build continues when it is opened again.
//!
//! **A fault** (a disk that cannot be read or synced, or damaged data) stops the store: every later call fails with the reason.
//! A full disk is the exception: the batch is rolled back, and its callers may try again.

mod capacity;
mod index_builder;
mod queue;
mod writer;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::{Cause, Fault},
    model::{
        Outcome, ReadMode, ReadStamp, ScopeId,
        proposal::{Action, Call, Guards, Proposal},
        session::Attempt,
    },
};
use meshstore_core::{
    Base, Meta, State, View,
    scope::{Account, Scope},
    view::Source,
};
use meshstore_node::{IdGenerator, PagedViews, Request, check_size};
use meshstore_platform::Clock;
use meshstore_server::execution::{Core, Proposed, transactions::TransactionHost};
use tokio::time::Instant;

pub use self::writer::{Handle, start};
use self::{capacity::Capacity, queue::Queue};
use super::storage::Stamps;

/// How long callers should wait before retrying when the disk is full or too many views are open, in milliseconds.
const RETRY_AFTER_MS: u64 = 1_000;
/// The principal of the store's own proposals.
const STORE_PRINCIPAL: &str = "store";

/// Stores the pairs; only the writer thread uses it. [`Base`] reads uncommitted writes at once. They become visible to
/// readers, and survive a reopening of the store, only after the commit.
pub trait Keeper: Base + Send + 'static {
    /// Marks the pairs of a dropped scope for deletion. They are never read again, and [`reclaim`](Self::reclaim) deletes them
    /// part by part.
    fn forget(&mut self, prefix: &[u8]) -> Result<(), Fault>;
    /// Atomically commits all writes since the last commit, together with the core's metadata: makes them durable and visible
    /// to readers.
    fn commit(&mut self, meta: &Meta) -> Result<(), Fault>;
    /// Rolls back the uncommitted writes after a fault. Returns the last committed metadata if the store can continue from
    /// there, or `None` if it cannot.
    fn take_back(&mut self) -> Option<Meta>;
    /// Frees a limited part of the space that is no longer needed. Returns whether there is more to free.
    fn reclaim(&mut self) -> Result<bool, Fault>;
    /// Whether open views prevent so much space from being freed that they must be ended.
    fn is_held_up(&mut self) -> bool {
        false
    }
}

/// Opens snapshots for readers, independently of the writer.
pub trait Reader: Send + Sync + 'static {
    /// A snapshot of the last commit, and its revision.
    ///
    /// Errors: a corruption fault stops the store; any other means that no snapshot can be opened at the moment.
    fn newest(&self) -> Result<(u64, Box<dyn Pairs>), Fault>;
}

/// A snapshot of all pairs at one revision.
pub trait Pairs: Send + Sync {
    /// The stored value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault>;
    /// Up to `limit` pairs with `start <= key < end`, in ascending order. Without `end`, up to the last key.
    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault>;
    /// The last `limit` pairs of the same range, in descending order.
    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault>;
}

/// The state that the writer and all readers of a store share.
pub struct Local {
    /// `None` once the store is closed.
    reader: Mutex<Option<Arc<dyn Reader>>>,
    clock: Arc<dyn Clock>,
    /// A random number that is chosen each time the store is opened. Transactions carry it, since they end when the
    /// store is closed.
    epoch: u64,
    /// The log time when the store was opened.
    opened_log_time_ms: u64,
    /// The monotonic time when the store was opened.
    opened_at: Duration,
    state: Mutex<State>,
    /// The log time at which the next record expires; `u64::MAX` if none does.
    next_expiry_ms: AtomicU64,
    queue: Queue,
    pages: PagedViews<View>,
    open_snapshots: Arc<OpenSnapshots>,
    first_fault: Arc<OnceLock<Fault>>,
    scope_turn: tokio::sync::Mutex<()>,
    ids: IdGenerator,
    capacity: OnceLock<Capacity>,
}

/// The open snapshots by revision. While one is open, further views of its revision can share it, although it is no longer the
/// newest.
type OpenSnapshots = Mutex<BTreeMap<u64, Vec<Weak<Snapshot>>>>;

impl Local {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current log time.
    fn now_ms(&self) -> u64 {
        let elapsed_ms = self.clock.monotonic().saturating_sub(self.opened_at).as_millis();
        self.opened_log_time_ms.saturating_add(u64::try_from(elapsed_ms).unwrap_or(u64::MAX))
    }

    fn has_expired_records(&self) -> bool {
        self.next_expiry_ms.load(Ordering::Acquire) <= self.now_ms()
    }

    fn check_running(&self) -> Result<()> {
        match self.first_fault.get() {
            Some(fault) => Err(stopped(fault)),
            None if self.queue.is_closed() => Err(closed()),
            None => Ok(()),
        }
    }

    /// Opens a view of the newest revision, or of an older one if a snapshot of it is still open.
    fn view(&self, requested: Option<u64>) -> Result<View> {
        self.check_running()?;
        if let Some(revision) = requested
            && let Some(snapshot) = self.snapshot_at(revision)
        {
            return Ok(View::new(revision, Box::new(SnapshotSource(snapshot))));
        }
        let reader = self.reader.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (newest, pairs) = reader.ok_or_else(closed)?.newest().map_err(|fault| self.snapshot_error(fault))?;
        match requested {
            Some(revision) if revision > newest => Err(revision_not_reached(revision, newest)),
            Some(revision) if revision < newest => Err(Error::ViewTooOld { revision, oldest: newest }),
            _ => {
                let open_snapshots = Arc::clone(&self.open_snapshots);
                let first_fault = Arc::clone(&self.first_fault);
                let snapshot = Arc::new(Snapshot {
                    pairs: Mutex::new(Some(pairs)),
                    revision: newest,
                    open_snapshots,
                    first_fault,
                });
                lock(&self.open_snapshots).entry(newest).or_default().push(Arc::downgrade(&snapshot));
                Ok(View::new(newest, Box::new(SnapshotSource(snapshot))))
            }
        }
    }

    /// The error for a reader that could not open a snapshot. Corruption stops the store; too many open snapshots or
    /// files are a temporary problem.
    fn snapshot_error(&self, fault: Fault) -> Error {
        match fault.is_damage() {
            true => record_fault(&self.first_fault, fault),
            false => Error::ResourceExhausted {
                cause: Cause::DiskFull,
                reason: fault.to_string(),
                retry_after_ms: RETRY_AFTER_MS,
            },
        }
    }

    /// Ends all views of revisions before `newest`, so that the space that they hold can be freed.
    fn end_views(&self, newest: u64) {
        self.pages.clear();
        let open: Vec<Arc<Snapshot>> =
            lock(&self.open_snapshots).range(..newest).flat_map(|(_, all)| all).filter_map(Weak::upgrade).collect();
        for snapshot in open {
            snapshot.pairs().take();
        }
    }

    fn snapshot_at(&self, revision: u64) -> Option<Arc<Snapshot>> {
        let open: Vec<Arc<Snapshot>> =
            lock(&self.open_snapshots).get(&revision)?.iter().filter_map(Weak::upgrade).collect();
        open.into_iter().find(|snapshot| snapshot.pairs().is_some())
    }

    /// Queues a proposal, and waits for its outcome.
    async fn submit(&self, proposal: Proposal, deadline: Instant) -> Result<Outcome> {
        self.check_running()?;
        let budget = deadline.saturating_duration_since(Instant::now());
        let outcome = self.queue.push(proposal)?;
        match tokio::time::timeout_at(deadline, outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(Error::Unknown("the store stopped before it responded".into())),
            Err(_) => Err(Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: u64::try_from(budget.as_millis()).unwrap_or(u64::MAX),
                waiting_for: "the write to reach the disk".into(),
                may_have_applied: true,
            }),
        }
    }
}

/// Records the fault that stops the store, and returns the error for callers.
fn record_fault(first_fault: &OnceLock<Fault>, fault: Fault) -> Error {
    let fault = first_fault.get_or_init(|| {
        tracing::error!(%fault, "the store is stopping");
        fault
    });
    stopped(fault)
}

fn stopped(fault: &Fault) -> Error {
    Error::unavailable(Cause::Stopping, format!("the store has stopped: {fault}"))
}

fn closed() -> Error {
    Error::unavailable(Cause::Stopping, "the store is closed")
}

fn revision_not_reached(revision: u64, newest: u64) -> Error {
    let reason = format!("this store is at revision {newest} and has not reached {revision} yet");
    Error::unavailable(Cause::Other, reason)
}

fn lock(open: &OpenSnapshots) -> MutexGuard<'_, BTreeMap<u64, Vec<Weak<Snapshot>>>> {
    open.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A snapshot as a source for [`View`]. All views of its revision share it.
struct Snapshot {
    /// `None` once the snapshot was ended.
    pairs: Mutex<Option<Box<dyn Pairs>>>,
    revision: u64,
    open_snapshots: Arc<OpenSnapshots>,
    first_fault: Arc<OnceLock<Fault>>,
}

impl Snapshot {
    fn pairs(&self) -> MutexGuard<'_, Option<Box<dyn Pairs>>> {
        self.pairs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read<T>(&self, read: impl FnOnce(&dyn Pairs) -> Result<T, Fault>) -> Result<T> {
        match self.pairs().as_deref() {
            Some(pairs) => read(pairs).map_err(|fault| record_fault(&self.first_fault, fault)),
            None => Err(Error::ViewTooOld { revision: self.revision, oldest: self.revision + 1 }),
        }
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let mut open = lock(&self.open_snapshots);
        if let Some(others) = open.get_mut(&self.revision) {
            others.retain(|other| other.strong_count() > 0);
            if others.is_empty() {
                open.remove(&self.revision);
            }
        }
    }
}

/// A reader's handle on a snapshot.
struct SnapshotSource(Arc<Snapshot>);

impl Source for SnapshotSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.read(|pairs| pairs.get(key))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.0.read(|pairs| pairs.range(start, end, limit))
    }

    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.0.read(|pairs| pairs.range_back(start, end, limit))
    }

    fn fault(&self, fault: Fault) -> Error {
        record_fault(&self.0.first_fault, fault)
    }
}

impl Stamps for Local {
    fn id_parts(&self) -> (u64, u128) {
        (self.clock.wall_ms(), self.clock.random())
    }
}

impl Core for Local {
    fn local_view(&self) -> Result<View> {
        self.view(None)
    }

    /// Always true: there is only this copy of the data.
    fn is_current(&self) -> bool {
        true
    }

    async fn read(&self, mode: ReadMode, revision: Option<u64>, deadline: Instant) -> Result<(View, ReadStamp)> {
        // One proposal expires only a limited number of records, so several may be needed.
        while self.has_expired_records() {
            let tick = Proposal {
                principal: STORE_PRINCIPAL.into(),
                call: None,
                guards: Guards::default(),
                action: Action::Tick,
            };
            self.submit(tick, deadline).await?;
        }
        let view = self.view(revision)?;
        match mode {
            ReadMode::AtLeast(min_revision) if view.revision() < min_revision && revision.is_none() => {
                Err(revision_not_reached(min_revision, view.revision()))
            }
            // There are no other replicas, so every read sees all acknowledged writes.
            _ => {
                let stamp = ReadStamp { revision: view.revision(), age_ms: 0 };
                Ok((view, stamp))
            }
        }
    }

    async fn propose(&self, request: Request, deadline: Instant) -> Result<Proposed> {
        // A store in the process has no permissions, no terms, and no retries whose result would have to be kept.
        let Request { principal, attempt, guards, transaction, .. } = request;
        check_size(&transaction)?;
        let _turn = self.check_capacity(&transaction, deadline).await?;
        let action = Action::Transact(transaction);
        self.submit(Proposal { principal, call: attempt.map(Call::from), guards, action }, deadline)
            .await
            .map(Proposed::from)
    }

    async fn refuse(&self, principal: String, attempt: Attempt, reason: String, deadline: Instant) -> Result<Outcome> {
        let action = Action::Refuse { reason };
        let call = Some(attempt.into());
        let guards = Guards::default();
        self.submit(Proposal { principal, call, guards, action }, deadline).await
    }

    fn accounts(&self, ids: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        let state = self.state();
        let account = |scope| state.meta().scopes.get(scope).map(|scope| scope.account);
        (state.meta().revision, ids.iter().map(account).collect())
    }

    /// Whether the store still works.
    fn is_healthy(&self) -> bool {
        self.check_running().is_ok()
    }

    fn scope_turn(&self) -> Option<&tokio::sync::Mutex<()>> {
        Some(&self.scope_turn)
    }

    fn keep_for_pages(&self, view: &View) {
        self.pages.keep(view.revision(), view.clone());
        // The store may have been closed since the view was opened, and must then keep nothing.
        if self.check_running().is_err() {
            self.pages.clear();
        }
    }
}

impl TransactionHost for Local {
    fn id(&self) -> u64 {
        1
    }

    fn leads(&self) -> Option<u64> {
        self.check_running().is_ok().then_some(self.epoch)
    }

    fn id_parts(&self) -> (u64, u128) {
        (self.clock.wall_ms(), self.clock.random())
    }

    fn next_id_parts(&self) -> (u64, u128) {
        self.ids.next(self.clock.wall_ms(), self.clock.random())
    }

    fn log_time_ms(&self) -> u64 {
        self.now_ms()
    }

    fn capacity(&self) -> Option<u64> {
        self.capacity.get().map(|capacity| capacity.max_values)
    }

    fn scopes(&self, ids: &[ScopeId]) -> (u32, Vec<Option<Scope>>) {
        let state = self.state();
        let meta = state.meta();
        (meta.last_scope, ids.iter().map(|scope| meta.scopes.get(scope).copied()).collect())
    }
}
