//! A call inside a transaction. To the layers it is a store like any other: their reads show the transaction's own writes, and
//! what they propose is buffered until the commit. A serializable transaction records its read set, which the commit validates.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{Outcome, ReadMode, ReadStamp, Refusal, ScopeId, lease::Fence, session::Attempt, transaction as core},
};
use meshstore_core::{
    View,
    pending::CommittedState,
    scope::{Account, Scope},
    transaction_view::SharedReads,
    view::Source,
};
use meshstore_domain::{
    lock as fencing,
    transaction::{Transaction, bytes_of},
};
use meshstore_node::Request;
use tokio::{sync::OwnedMutexGuard, time::Instant};

use super::{Ending, OpenTransaction, TransactionHost, Transactions, exhausted, lock};
use crate::execution::{Core, Proposed, audit::PendingEntry, permissions::Permit};

/// A call inside a transaction.
pub struct TransactionCall<'a, H: TransactionHost> {
    store: &'a H,
    transactions: Transactions,
    slot: Arc<OpenTransaction>,
    /// The committed state that the call reads; `None` if each read shows the newest.
    snapshot: Option<Arc<View>>,
    /// A lock that must still be held when this call's writes are committed.
    fence: Option<Fence>,
    /// Reads since the last write.
    reads: std::sync::Mutex<Vec<SharedReads>>,
    /// Whether these reads join the read set even if a write is decided on them; see [`Core::counts_reads`].
    counts_reads: AtomicBool,
    /// Set if the revision that the transaction reads is no longer kept, which ends the transaction.
    abort_reason: Arc<OnceLock<String>>,
    _turn: OwnedMutexGuard<()>,
}

impl<'a, H: TransactionHost> TransactionCall<'a, H> {
    pub(super) fn new(
        store: &'a H,
        transactions: Transactions,
        slot: Arc<OpenTransaction>,
        fence: Option<Fence>,
        turn: OwnedMutexGuard<()>,
    ) -> Self {
        let reads = std::sync::Mutex::default();
        let abort_reason = Arc::default();
        let counts_reads = AtomicBool::new(false);
        let snapshot = slot.snapshot.clone();
        Self { store, transactions, slot, snapshot, fence, reads, counts_reads, abort_reason, _turn: turn }
    }

    /// The revision that all reads show; `None` if each shows the newest state.
    pub fn revision(&self) -> Option<u64> {
        self.snapshot.as_ref().map(|snapshot| snapshot.revision())
    }

    /// Makes this call decide on the newest state. That is for a write whose guards cover all that it reads, and which would be
    /// refused on an older state, such as an acknowledgement after its claim was extended.
    pub(crate) fn read_newest(&mut self) -> Result<()> {
        self.snapshot = Some(Arc::new(self.store.local_view()?));
        Ok(())
    }

    /// Makes the commit depend on the permissions of this call.
    pub fn rely_on(&self, permit: &Permit) {
        match &mut *lock(&self.slot.permit) {
            Some(all) => all.join(permit),
            none => *none = Some(permit.clone()),
        }
    }

    /// The committed state that the next call reads, unless it asks for a fresher one.
    fn base(&self) -> Result<Arc<View>> {
        match &self.snapshot {
            Some(snapshot) => Ok(Arc::clone(snapshot)),
            None => Ok(Arc::new(self.store.local_view()?)),
        }
    }

    /// The view of a call: the committed state with the transaction's writes over it.
    fn overlay(&self, base: Arc<View>) -> Result<View> {
        let mut transaction = lock(&self.slot.transaction);
        self.rebase(&mut transaction, &base)?;
        let left = self.store.max_pending_bytes().saturating_sub(self.pending_bytes());
        let (view, reads) = transaction.view(self.abort_if_too_old(base), left);
        lock(&self.reads).extend(reads);
        Ok(view)
    }

    /// Wraps the committed state of a serializable transaction, so that the transaction ends if its revision is no longer kept.
    fn abort_if_too_old(&self, base: Arc<View>) -> Arc<dyn Source> {
        match &self.slot.snapshot {
            Some(_) => Arc::new(SnapshotSource { base, abort_reason: Arc::clone(&self.abort_reason) }),
            None => base,
        }
    }

    /// Memory used by all open transactions, in bytes.
    fn pending_bytes(&self) -> usize {
        self.transactions.shared.bytes.load(Ordering::Relaxed)
    }

    fn rebase(&self, transaction: &mut Transaction, base: &Arc<View>) -> Result<()> {
        let result = self.with_committed(base, |committed| transaction.rebase(committed, base.revision()));
        self.abort_on_error(result)
    }

    /// Calls `with` with the committed state in the form that pending writes need.
    fn with_committed<T>(&self, base: &Arc<View>, with: impl FnOnce(&CommittedState<'_>) -> T) -> T {
        let scopes = |requested: &[ScopeId]| self.store.scopes(requested);
        with(&CommittedState {
            source: base.as_ref() as &dyn Source,
            scopes: &scopes,
            wall_ms: self.store.id_parts().0,
        })
    }

    /// Ends the transaction if the result says that it cannot go on.
    fn abort_on_error<T>(&self, result: Result<T>) -> Result<T> {
        match result {
            Err(Error::TransactionAborted(reason)) => Err(self.abort(reason)),
            Err(Error::ViewTooOld { revision, .. }) if self.slot.snapshot.is_some() => {
                Err(self.abort(too_old(revision)))
            }
            result => result,
        }
    }

    /// Ends the transaction, and returns the error for its later calls.
    pub(crate) fn abort(&self, reason: String) -> Error {
        let reason = format!("{reason}; nothing of it was written");
        self.transactions.end(&self.slot, Ending::Aborted(reason.clone()));
        Error::TransactionAborted(reason)
    }

    /// Buffers a write in the transaction, and returns the outcome that it would have.
    fn stage(&self, request: &Request) -> Result<Outcome> {
        // The term does not matter: a transaction ends with its term.
        let Request { attempt, guards, transaction: requested, result, .. } = request;
        let mut transaction = lock(&self.slot.transaction);
        if let Some(outcome) = transaction.earlier_outcome(*attempt) {
            return Ok(outcome);
        }
        let base = self.base()?;
        self.rebase(&mut transaction, &base)?;
        if self.counts_reads.load(Ordering::Relaxed) {
            self.add_reads(&mut transaction);
        }
        self.check_capacity(requested)?;
        let staged = self.with_committed(&base, |committed| {
            let outcome = transaction.stage(committed, &guards.compares, requested, *attempt)?;
            self.rely_on_fence(&mut transaction)?;
            Ok(outcome)
        });
        let mut outcome = self.abort_on_error(staged)?;
        if let Some((attempt, result)) = attempt.zip(result.as_ref()) {
            transaction.keep_result(attempt, result, &mut outcome);
        }
        self.slot.set_memory_bytes(transaction.memory_bytes());
        // A write's own guards cover what it was decided on, and other reads of its layer do not matter. But a refused or
        // empty write leaves no guards, and its result reveals something, so the reads behind it are kept.
        if !matches!(outcome, Outcome::Refused { .. }) && !requested.then.is_empty() {
            lock(&self.reads).clear();
        }
        Ok(outcome)
    }

    /// Makes the commit depend on the reads of this call.
    fn add_reads(&self, transaction: &mut Transaction) {
        for reads in lock(&self.reads).drain(..) {
            transaction.add_reads(&mut lock(&reads));
        }
    }

    /// Makes the commit depend on the lock of this call's fence.
    fn rely_on_fence(&self, transaction: &mut Transaction) -> Result<()> {
        let Some(fence) = &self.fence else { return Ok(()) };
        let mut fences = lock(&self.slot.fences);
        if fences.contains(fence) {
            return Ok(());
        }
        transaction.add_guard(fencing::guard(fence))?;
        fences.push(fence.clone());
        Ok(())
    }

    fn check_capacity(&self, requested: &core::Transaction) -> Result<()> {
        let bytes = bytes_of(&requested.then);
        let pending_bytes = self.pending_bytes();
        let max = self.store.max_pending_bytes();
        if pending_bytes + bytes <= max {
            return Ok(());
        }
        Err(exhausted(format!(
            "the open transactions hold {pending_bytes} bytes that are not committed; the limit is {max}"
        )))
    }
}

fn too_old(revision: u64) -> String {
    format!("it has been open for too long: revision {revision} is no longer readable")
}

/// The committed state that a serializable transaction reads. If its revision is no longer kept the error is
/// `TransactionAborted`, not `ViewTooOld`, which would make the caller restart a listing.
struct SnapshotSource {
    base: Arc<View>,
    abort_reason: Arc<OnceLock<String>>,
}

impl SnapshotSource {
    fn translate_error<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| match error {
            Error::ViewTooOld { revision, .. } => {
                let reason =
                    self.abort_reason.get_or_init(|| format!("{}; nothing of it was written", too_old(revision)));
                Error::TransactionAborted(reason.clone())
            }
            error => error,
        })
    }
}

impl Source for SnapshotSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.translate_error(self.base.get(key))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.translate_error(self.base.range(start, end, limit))
    }

    fn fault(&self, fault: Fault) -> Error {
        Source::fault(self.base.as_ref(), fault)
    }

    fn check(&self) -> Result<()> {
        Source::check(self.base.as_ref())
    }
}

impl<H: TransactionHost> Core for TransactionCall<'_, H> {
    fn local_view(&self) -> Result<View> {
        self.overlay(self.base()?)
    }

    /// Always true: the transaction began with a linearizable read, and ends with the leader's term.
    fn is_current(&self) -> bool {
        true
    }

    async fn catch_up(&self, deadline: Instant) -> Result<Option<u64>> {
        self.store.catch_up(deadline).await
    }

    async fn read(&self, mode: ReadMode, revision: Option<u64>, deadline: Instant) -> Result<(View, ReadStamp)> {
        let snapshot_revision = self.revision();
        let is_mode_allowed = match (mode, snapshot_revision) {
            (ReadMode::Stale(_), _) => false,
            (ReadMode::AtLeast(min_revision), Some(snapshot_revision)) => min_revision <= snapshot_revision,
            (ReadMode::AtLeast(_) | ReadMode::Linearizable, _) => true,
        };
        if !is_mode_allowed {
            let rule = match snapshot_revision {
                Some(snapshot_revision) => {
                    format!("must be left out: the transaction reads revision {snapshot_revision}")
                }
                None => "must not be stale: the transaction reads committed data".into(),
            };
            return Err(Error::invalid("read.mode", "", rule));
        }
        let (base, stamp) = match snapshot_revision {
            Some(snapshot_revision) if revision.is_some_and(|revision| revision != snapshot_revision) => {
                let rule = format!("must be {snapshot_revision}, the revision that the transaction reads, or left out");
                return Err(Error::invalid("read.revision", revision.unwrap_or_default().to_string(), rule));
            }
            // The retained snapshot has no deadline. While it is open, another view of the same revision can always be
            // opened.
            Some(snapshot_revision) => self.abort_on_error(
                self.store.read(ReadMode::AtLeast(snapshot_revision), Some(snapshot_revision), deadline).await,
            )?,
            None => self.store.read(mode, revision, deadline).await?,
        };
        Ok((self.overlay(Arc::new(base))?, stamp))
    }

    async fn propose(&self, request: Request, _deadline: Instant) -> Result<Proposed> {
        self.stage(&request).map(Proposed::from)
    }

    async fn refuse(
        &self,
        _principal: String,
        attempt: Attempt,
        reason: String,
        _deadline: Instant,
    ) -> Result<Outcome> {
        let mut transaction = lock(&self.slot.transaction);
        let refused = Outcome::Refused { revision: transaction.revision(), refusal: Refusal::Layer(reason) };
        Ok(transaction.earlier_outcome(Some(attempt)).unwrap_or(refused))
    }

    fn accounts(&self, requested: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        let (revision, mut accounts) = self.store.accounts(requested);
        let transaction = lock(&self.slot.transaction);
        for (scope, account) in requested.iter().zip(&mut accounts) {
            if let Some(Scope { account: pending, .. }) = transaction.pending().scope(*scope) {
                *account = Some(*pending);
            }
        }
        (revision, accounts)
    }

    fn accounts_are_shown(&self) -> bool {
        false
    }

    fn keep_for_pages(&self, view: &View) {
        self.store.keep_for_pages(view);
    }

    fn counts_reads(&self) {
        self.counts_reads.store(true, Ordering::Relaxed);
    }

    fn mark_audited(&self, audit_entry: &PendingEntry) {
        audit_entry.mark_written();
        lock(&self.slot.audit_entries).push(audit_entry.clone());
    }

    fn is_healthy(&self) -> bool {
        self.store.is_healthy()
    }
}

impl<H: TransactionHost> Drop for TransactionCall<'_, H> {
    fn drop(&mut self) {
        let mut transaction = lock(&self.slot.transaction);
        self.add_reads(&mut transaction);
        self.slot.set_memory_bytes(transaction.memory_bytes());
        drop(transaction);
        if let Some(reason) = self.abort_reason.get() {
            self.transactions.end(&self.slot, Ending::Aborted(reason.clone()));
        }
    }
}
