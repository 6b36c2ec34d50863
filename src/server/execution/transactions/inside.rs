//! A call inside a transaction. To the layers it is a store like any other: their reads show the transaction's own writes, and
//! what they propose is kept until the commit.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{Outcome, ReadMode, ReadStamp, Refusal, ScopeId, lease::Fence, session::Attempt, transaction as core},
};
use meshstore_core::{
    View,
    pending::Ground,
    scope::{Account, Scope},
    transaction_view::Noted,
    view::Source,
};
use meshstore_domain::{
    lock as rules,
    transaction::{Transaction, bytes_of},
};
use meshstore_node::Request;
use tokio::{sync::OwnedMutexGuard, time::Instant};

use super::{Ending, Home, Slot, Transactions, full, lock};
use crate::execution::{Core, audit::Slip, permissions::Permit};

/// A call inside a transaction.
pub struct Inside<'a, H: Home> {
    home: &'a H,
    transactions: Transactions,
    slot: Arc<Slot>,
    /// A lock that must still be held when this call's writes are committed.
    fence: Option<Fence>,
    /// Reads since the last write.
    noted: std::sync::Mutex<Vec<Noted>>,
    /// Whether these reads count even if a write is decided on them; see [`Core::counts_reads`].
    counts_reads: AtomicBool,
    /// Set if the revision that the transaction reads is no longer kept, which ends the transaction.
    unreadable: Arc<OnceLock<String>>,
    _turn: OwnedMutexGuard<()>,
}

impl<'a, H: Home> Inside<'a, H> {
    pub(super) fn new(
        home: &'a H,
        (transactions, slot): (Transactions, Arc<Slot>),
        fence: Option<Fence>,
        turn: OwnedMutexGuard<()>,
    ) -> Self {
        let noted = std::sync::Mutex::default();
        let unreadable = Arc::default();
        let counts_reads = AtomicBool::new(false);
        Self { home, transactions, slot, fence, noted, counts_reads, unreadable, _turn: turn }
    }

    /// The revision that all reads show; `None` if each shows the newest state.
    pub fn revision(&self) -> Option<u64> {
        let transaction = lock(&self.slot.transaction);
        transaction.is_serializable().then(|| transaction.revision())
    }

    /// Makes the commit depend on the permissions of this call.
    pub fn rely_on(&self, permit: &Permit) {
        match &mut *lock(&self.slot.permit) {
            Some(all) => all.join(permit),
            none => *none = Some(permit.clone()),
        }
    }

    /// The committed state that the next call reads, unless it asks for a fresher one.
    fn ground(&self) -> Result<Arc<View>> {
        match &self.slot.ground {
            Some(kept) => Ok(Arc::clone(kept)),
            None => Ok(Arc::new(self.home.at_hand()?)),
        }
    }

    /// The view of a call: the committed state with the transaction's writes over it.
    fn show(&self, ground: Arc<View>) -> Result<View> {
        let mut transaction = lock(&self.slot.transaction);
        self.lay_over(&mut transaction, &ground)?;
        let left = limits::OPEN_TRANSACTIONS_BYTES.saturating_sub(self.waiting());
        let (view, noted) = transaction.show(self.readable(ground), left);
        lock(&self.noted).extend(noted);
        Ok(view)
    }

    /// Wraps the committed state of a serializable transaction, so that the transaction ends if its revision is no longer kept.
    fn readable(&self, ground: Arc<View>) -> Arc<dyn Source> {
        match &self.slot.ground {
            Some(_) => Arc::new(Readable { ground, unreadable: Arc::clone(&self.unreadable) }),
            None => ground,
        }
    }

    /// Memory used by all open transactions, in bytes.
    fn waiting(&self) -> usize {
        self.transactions.shared.bytes.load(Ordering::Relaxed)
    }

    fn lay_over(&self, transaction: &mut Transaction, ground: &Arc<View>) -> Result<()> {
        let laid = self.over(ground, |over| transaction.lay_over(over, ground.revision()));
        self.ended_by(laid)
    }

    /// Calls `with` with the committed state in the form that pending writes need.
    fn over<T>(&self, ground: &Arc<View>, with: impl FnOnce(&Ground<'_>) -> T) -> T {
        let scopes = |wanted: &[ScopeId]| self.home.scopes(wanted);
        with(&Ground { source: ground.as_ref() as &dyn Source, scopes: &scopes, wall_ms: self.home.id_parts().0 })
    }

    /// Ends the transaction if the answer says that it cannot go on.
    fn ended_by<T>(&self, answer: Result<T>) -> Result<T> {
        match answer {
            Err(Error::TransactionAborted(why)) => Err(self.abort(why)),
            Err(Error::ViewTooOld { revision, .. }) if self.slot.ground.is_some() => Err(self.abort(too_old(revision))),
            answer => answer,
        }
    }

    fn abort(&self, why: String) -> Error {
        let why = format!("{why}; nothing of it was written");
        self.transactions.end(&self.slot, Ending::Aborted(why.clone()));
        Error::TransactionAborted(why)
    }

    fn take(&self, request: &Request) -> Result<Outcome> {
        let Request { attempt, guards, transaction: wanted, .. } = request;
        let mut transaction = lock(&self.slot.transaction);
        if let Some(outcome) = transaction.answered(*attempt) {
            return Ok(outcome);
        }
        let ground = self.ground()?;
        self.lay_over(&mut transaction, &ground)?;
        if self.counts_reads.load(Ordering::Relaxed) {
            self.note(&mut transaction);
        }
        self.check_room(wanted)?;
        let taken = self.over(&ground, |over| {
            let outcome = transaction.take(over, (&guards.compares, wanted), *attempt)?;
            self.rely_on_fence(&mut transaction)?;
            Ok(outcome)
        });
        let outcome = self.ended_by(taken)?;
        self.slot.count(transaction.held_bytes());
        // A write's own guards cover what it was decided on, and other reads of its layer do not matter. But a refused write
        // leaves no guards, and its answer reveals something, so the reads behind it are kept.
        if !matches!(outcome, Outcome::Refused { .. }) {
            lock(&self.noted).clear();
        }
        Ok(outcome)
    }

    /// Makes the commit depend on the reads of this call.
    fn note(&self, transaction: &mut Transaction) {
        for noted in lock(&self.noted).drain(..) {
            transaction.note(&mut lock(&noted));
        }
    }

    /// Makes the commit depend on the lock of this call's fence.
    fn rely_on_fence(&self, transaction: &mut Transaction) -> Result<()> {
        let Some(fence) = &self.fence else { return Ok(()) };
        let mut fences = lock(&self.slot.fences);
        if fences.contains(fence) {
            return Ok(());
        }
        transaction.rely(rules::guard(fence))?;
        fences.push(fence.clone());
        Ok(())
    }

    fn check_room(&self, wanted: &core::Transaction) -> Result<()> {
        let bytes = bytes_of(&wanted.then);
        let waiting = self.waiting();
        if waiting + bytes <= limits::OPEN_TRANSACTIONS_BYTES {
            return Ok(());
        }
        let most = limits::OPEN_TRANSACTIONS_BYTES;
        Err(full(format!("the open transactions hold {waiting} bytes that are not committed; the limit is {most}")))
    }
}

fn too_old(revision: u64) -> String {
    format!("it has been open for too long: revision {revision} is no longer readable")
}

/// The committed state that a serializable transaction reads. If its revision is no longer kept the error is
/// `TransactionAborted`, not the `ViewTooOld` by which a caller would begin a list again.
struct Readable {
    ground: Arc<View>,
    unreadable: Arc<OnceLock<String>>,
}

impl Readable {
    fn read<T>(&self, read: Result<T>) -> Result<T> {
        read.map_err(|error| match error {
            Error::ViewTooOld { revision, .. } => {
                let why = self.unreadable.get_or_init(|| format!("{}; nothing of it was written", too_old(revision)));
                Error::TransactionAborted(why.clone())
            }
            error => error,
        })
    }
}

impl Source for Readable {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.read(self.ground.get(key))
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.read(self.ground.range(start, end, limit))
    }

    fn fault(&self, fault: Fault) -> Error {
        Source::fault(self.ground.as_ref(), fault)
    }

    fn check(&self) -> Result<()> {
        Source::check(self.ground.as_ref())
    }
}

impl<H: Home> Core for Inside<'_, H> {
    fn at_hand(&self) -> Result<View> {
        self.show(self.ground()?)
    }

    /// Always true: the transaction began with a linearizable read, and ends with the leader's term.
    fn is_current(&self) -> bool {
        true
    }

    async fn catch_up(&self, deadline: Instant) -> Result<Option<u64>> {
        self.home.catch_up(deadline).await
    }

    async fn read(&self, mode: ReadMode, revision: Option<u64>, deadline: Instant) -> Result<(View, ReadStamp)> {
        let began = self.revision();
        let fits = match (mode, began) {
            (ReadMode::Stale(_), _) => false,
            (ReadMode::AtLeast(least), Some(began)) => least <= began,
            (ReadMode::AtLeast(_) | ReadMode::Linearizable, _) => true,
        };
        if !fits {
            let rule = match began {
                Some(began) => format!("must be left out: the transaction reads revision {began}"),
                None => "must not be stale: the transaction reads committed data".into(),
            };
            return Err(Error::invalid("read.mode", "", rule));
        }
        let (ground, stamp) = match began {
            Some(began) if revision.is_some_and(|revision| revision != began) => {
                let rule = format!("must be {began}, the revision that the transaction reads, or left out");
                return Err(Error::invalid("read.revision", revision.unwrap_or_default().to_string(), rule));
            }
            // The view that is kept has no deadline. While it is open, another one of the same revision can always be opened.
            Some(began) => self.ended_by(self.home.read(ReadMode::AtLeast(began), Some(began), deadline).await)?,
            None => self.home.read(mode, revision, deadline).await?,
        };
        Ok((self.show(Arc::new(ground))?, stamp))
    }

    async fn propose(&self, request: Request, _deadline: Instant) -> Result<Outcome> {
        self.take(&request)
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
        Ok(transaction.answered(Some(attempt)).unwrap_or(refused))
    }

    fn accounts(&self, wanted: &[ScopeId]) -> (u64, Vec<Option<Account>>) {
        let (revision, mut accounts) = self.home.accounts(wanted);
        let transaction = lock(&self.slot.transaction);
        for (scope, account) in wanted.iter().zip(&mut accounts) {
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
        self.home.keep_for_pages(view);
    }

    fn counts_reads(&self) {
        self.counts_reads.store(true, Ordering::Relaxed);
    }

    fn written_down(&self, slip: &Slip) {
        slip.written();
        lock(&self.slot.slips).push(slip.clone());
    }

    fn is_healthy(&self) -> bool {
        self.home.is_healthy()
    }

    async fn require(&self, level: u32, deadline: Instant) -> Result<()> {
        self.home.require(level, deadline).await
    }
}

impl<H: Home> Drop for Inside<'_, H> {
    fn drop(&mut self) {
        let mut transaction = lock(&self.slot.transaction);
        self.note(&mut transaction);
        self.slot.count(transaction.held_bytes());
        drop(transaction);
        if let Some(why) = self.unreadable.get() {
            self.transactions.end(&self.slot, Ending::Aborted(why.clone()));
        }
    }
}
