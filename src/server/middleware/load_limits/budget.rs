//! The node-wide memory budget, from which calls reserve memory before they allocate it.
//!
//! A principal's *share* is dynamic: it may hold no more than it leaves free, so some memory is always left for the
//! next principal. The larger a call is, the smaller the fraction of this share that it may fill, so a principal's
//! small calls proceed while its large ones wait.
//!
//! Calls that each hold a little and need more would block each other, and the largest calls fit into no share. So one
//! call per principal at a time may *overdraw* the share.
//!
//! A caller without credentials has a tiny share for each connection, regardless of what other callers hold. The
//! listener limits the number of such connections.

use std::{
    collections::HashMap,
    fmt,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore_api::{Error, Result, error::Cause, limits, model::Principal};
use tokio::{
    sync::Notify,
    time::{Instant, timeout, timeout_at},
};

/// When a refused caller should retry, in milliseconds.
pub(super) const RETRY_AFTER_MS: u64 = 100;
/// The minimum charged to every call. It covers the call's task, its headers, a short request and a short response.
pub(super) const CALL_BYTES: usize = 8 << 10;
/// A call up to this size may fill its principal's whole share.
const SMALL_BYTES: usize = 1 << 20;
/// The upper size of a medium call, which is enough for any response except an etcd range.
const MEDIUM_BYTES: usize = 2 * limits::ANSWER_BYTES;
/// How often a call that is not first in the queue tries to reserve anyway.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Whose share a call uses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    Principal(Principal),
    /// The renewals, joins and link reports of a principal, which its other calls must not crowd out.
    Urgent(Principal),
    /// A caller without credentials, by the number of its connection.
    Unauthenticated(u64),
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Principal(principal) | Self::Urgent(principal) => principal.fmt(f),
            Self::Unauthenticated(_) => f.write_str("a connection without credentials"),
        }
    }
}

/// The purpose for which a call holds memory.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    /// The request that is being read, converted or executed.
    Request,
    /// The response that is being built or sent.
    Response,
    /// The state that a stream keeps between its messages.
    State,
    /// The buffer in which a stream's requests are decoded.
    Buffer,
}

/// Where a call's memory is counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// In an edge, which translates the request into another call.
    Edge,
    /// In front of the handlers. Only here does it count as a call in flight.
    Handler,
}

pub(super) struct Budget {
    bytes: usize,
    calls_per_principal: usize,
    ledger: Mutex<Ledger>,
    freed: Notify,
}

#[derive(Default)]
struct Ledger {
    reserved: usize,
    /// Only owners that currently hold memory have an entry.
    accounts: HashMap<Owner, Account>,
}

#[derive(Default)]
struct Account {
    calls: usize,
    /// Bytes reserved by the owner's calls, excluding the call that overdraws.
    reserved: usize,
    is_overdrawn: bool,
    /// The queue of calls that wait for memory. Only the first one retries each time memory is freed.
    queue: Option<Arc<tokio::sync::Mutex<()>>>,
}

/// The bytes that one call holds, by purpose.
#[derive(Clone, Copy, Default)]
struct Usage {
    request: usize,
    response: usize,
    state: usize,
    buffer: usize,
    overdraws: bool,
}

impl Usage {
    fn with(self, part: Part, bytes: usize) -> Self {
        match part {
            Part::Request => Self { request: bytes, ..self },
            Part::Response => Self { response: bytes, ..self },
            Part::State => Self { state: bytes, ..self },
            Part::Buffer => Self { buffer: bytes, ..self },
        }
    }

    fn bytes(self) -> usize {
        (self.request + self.response + self.state + self.buffer).max(CALL_BYTES)
    }

    /// Whether the request and response alone make the call large. A stream's state and buffer are excluded, since they
    /// may be held indefinitely.
    fn is_temporarily_large(self) -> bool {
        self.request + self.response > SMALL_BYTES
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds one of these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Account {
    fn add(&mut self, usage: Usage) {
        match usage.overdraws {
            true => self.is_overdrawn = true,
            false => self.reserved += usage.bytes(),
        }
    }

    fn remove(&mut self, usage: Usage) {
        match usage.overdraws {
            true => self.is_overdrawn = false,
            false => self.reserved -= usage.bytes(),
        }
    }
}

impl Budget {
    pub(super) fn new(bytes: usize, calls_per_principal: usize) -> Self {
        Self { bytes, calls_per_principal, ledger: Mutex::default(), freed: Notify::new() }
    }

    /// Bytes that all calls have reserved.
    pub(super) fn reserved(&self) -> usize {
        lock(&self.ledger).reserved
    }

    /// The number of calls in flight.
    pub(super) fn calls(&self) -> usize {
        lock(&self.ledger).accounts.values().map(|account| account.calls).sum()
    }

    /// Admits a call. Errors: `ResourceExhausted`.
    pub(super) fn admit(self: &Arc<Self>, owner: Owner, stage: Stage) -> Result<Memory> {
        let mut ledger = lock(&self.ledger);
        let Ledger { reserved: total, accounts } = &mut *ledger;
        let account = accounts.entry(owner.clone()).or_default();
        let refusal = if stage == Stage::Handler && account.calls >= self.calls_per_principal {
            Some(too_many_calls(&owner, account))
        } else {
            (!self.is_within_share(&owner, account, *total, CALL_BYTES)).then(|| self.exhausted(&owner))
        };
        if let Some(refusal) = refusal {
            ledger.forget_if_empty(&owner);
            return Err(refusal);
        }
        account.calls += usize::from(stage == Stage::Handler);
        account.reserved += CALL_BYTES;
        *total += CALL_BYTES;
        let is_counted = AtomicBool::new(stage == Stage::Handler);
        Ok(Memory(Some(Arc::new(Reservation {
            budget: Arc::clone(self),
            owner,
            is_counted,
            reserved: Mutex::default(),
        }))))
    }

    /// Whether a call may hold `bytes`. `account` and the node's `total` must not include the call yet.
    fn is_within_share(&self, owner: &Owner, account: &Account, total: usize, bytes: usize) -> bool {
        if matches!(owner, Owner::Unauthenticated(_)) {
            return account.reserved + bytes <= limits::STRANGER_BYTES;
        }
        // After this call, `factor` times what the principal holds must still be free.
        let factor = match bytes {
            _ if matches!(owner, Owner::Urgent(_)) => 4,
            _ if bytes <= SMALL_BYTES => 1,
            _ if bytes <= MEDIUM_BYTES => 2,
            _ => 3,
        };
        (account.reserved + bytes) * factor <= self.bytes.saturating_sub(total + bytes)
    }

    /// Whether a call may exceed its principal's share. It must leave capacity for the small calls of its principal, and for other
    /// principals.
    fn may_overdraw(&self, owner: &Owner, account: &Account, total: usize, bytes: usize) -> bool {
        !account.is_overdrawn
            && total + bytes <= self.max_bytes(owner)
            && total + bytes + account.reserved <= self.bytes
            && !matches!(owner, Owner::Unauthenticated(_))
    }

    /// The most that one call can ever hold.
    fn max_bytes(&self, owner: &Owner) -> usize {
        match owner {
            Owner::Principal(_) | Owner::Urgent(_) => self.bytes - self.bytes / 8,
            Owner::Unauthenticated(_) => limits::STRANGER_BYTES,
        }
    }

    fn exhausted(&self, owner: &Owner) -> Error {
        let reason = match owner {
            Owner::Principal(_) | Owner::Urgent(_) => format!(
                "the calls of {owner} hold its share of the {} MiB that this node has for all callers ([limits] memory_mib)",
                self.bytes >> 20
            ),
            Owner::Unauthenticated(_) => format!("the calls of {owner} may hold {} KiB", limits::STRANGER_BYTES >> 10),
        };
        Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS }
    }

    fn too_large(&self, owner: &Owner, bytes: usize) -> Error {
        Error::Refused(match owner {
            Owner::Principal(_) | Owner::Urgent(_) => format!(
                "the call needs {} MiB of this node's memory, and one call may have {} MiB: send less at once, or raise \
                 [limits] memory_mib",
                bytes.div_ceil(1 << 20),
                self.max_bytes(owner) >> 20
            ),
            Owner::Unauthenticated(_) => format!(
                "the request is too large: without credentials it may take {} KiB of this node's memory",
                limits::STRANGER_BYTES >> 10
            ),
        })
    }
}

fn too_many_calls(owner: &Owner, account: &Account) -> Error {
    let reason = format!("{owner} has {} calls in progress on this node, which is the limit", account.calls);
    Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS }
}

impl Ledger {
    fn forget_if_empty(&mut self, owner: &Owner) {
        if self.accounts.get(owner).is_some_and(|account| account.reserved == 0 && !account.is_overdrawn) {
            self.accounts.remove(owner);
        }
    }
}

/// The memory reservation of one call, released when the last clone is dropped. The default value belongs to no budget.
#[derive(Clone, Default)]
pub(crate) struct Memory(Option<Arc<Reservation>>);

struct Reservation {
    budget: Arc<Budget>,
    owner: Owner,
    /// Whether it counts as a call in flight.
    is_counted: AtomicBool,
    reserved: Mutex<Usage>,
}

/// Whether a change of a reservation may be refused.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The memory is not allocated yet, so the change may be refused.
    Planned,
    /// The memory is already allocated, so the change is only recorded.
    Allocated,
}

impl Memory {
    /// Sets the reservation for `part` to `bytes`, before the memory is allocated.
    ///
    /// Errors: `ResourceExhausted`; `Refused` if it exceeds the limit for one call.
    pub(crate) fn reserve(&self, part: Part, bytes: usize) -> Result<()> {
        self.0.as_ref().map_or(Ok(()), |reservation| reservation.change(part, bytes, Need::Planned))
    }

    /// Records memory that is already allocated. It is never refused, but beyond the share it keeps the principal's other calls
    /// from growing.
    pub(crate) fn count(&self, part: Part, bytes: usize) {
        if let Some(reservation) = &self.0 {
            // Recording allocated memory cannot fail.
            let _ = reservation.change(part, bytes, Need::Allocated);
        }
    }

    /// Like [`Memory::reserve`], but waits for capacity. The request must have been read: unread bytes would hold up
    /// the other calls of an HTTP/2 connection, which may be the very calls whose memory this one waits for.
    ///
    /// Errors: `ResourceExhausted` at the deadline; `Refused` if it exceeds the limit for one call.
    pub(crate) async fn reserve_by(&self, part: Part, bytes: usize, deadline: Instant) -> Result<()> {
        match self.reserve(part, bytes) {
            Err(exhausted @ Error::ResourceExhausted { .. }) => {
                Box::pin(timeout_at(deadline, self.wait_for(part, bytes))).await.unwrap_or(Err(exhausted))
            }
            reserved => reserved,
        }
    }

    /// Reserves memory, and waits for it without a deadline.
    pub(super) async fn wait_for(&self, part: Part, bytes: usize) -> Result<()> {
        let Some(reservation) = &self.0 else { return Ok(()) };
        let queue = reservation.queue();
        let mut turn = pin!(queue.lock());
        // Retry periodically even while queued: the first call in the queue may need more memory than this one, may be
        // waiting for this one, or may be stalled because its caller is not reading.
        let _first = loop {
            if let Ok(first) = timeout(RETRY_INTERVAL, &mut turn).await {
                break first;
            }
            match self.reserve(part, bytes) {
                Err(Error::ResourceExhausted { .. }) => {}
                reserved => return reserved,
            }
        };
        loop {
            let freed = reservation.budget.freed.notified();
            match self.reserve(part, bytes) {
                Err(Error::ResourceExhausted { .. }) => freed.await,
                reserved => return reserved,
            }
        }
    }

    pub(super) fn is_budgeted(&self) -> bool {
        self.0.is_some()
    }

    /// Starts counting a call that an edge admitted as in flight. Errors: `ResourceExhausted`.
    pub(super) fn start_counting_call(&self) -> Result<()> {
        if let Some(reservation) = self.0.as_ref().filter(|reservation| !reservation.is_counted.load(Relaxed))
            && let Some(account) = lock(&reservation.budget.ledger).accounts.get_mut(&reservation.owner)
        {
            if account.calls >= reservation.budget.calls_per_principal {
                return Err(too_many_calls(&reservation.owner, account));
            }
            account.calls += usize::from(!reservation.is_counted.swap(true, Relaxed));
        }
        Ok(())
    }

    /// Keeps the memory, but no longer counts the call as in flight.
    pub(crate) fn stop_counting_call(&self) {
        if let Some(reservation) = &self.0
            && reservation.is_counted.swap(false, Relaxed)
            && let Some(account) = lock(&reservation.budget.ledger).accounts.get_mut(&reservation.owner)
        {
            account.calls -= 1;
        }
    }

    /// The most that this call can ever hold.
    pub(crate) fn max_bytes(&self) -> usize {
        self.0.as_ref().map_or(usize::MAX, |reservation| reservation.budget.max_bytes(&reservation.owner))
    }
}

impl Reservation {
    fn change(&self, part: Part, bytes: usize, need: Need) -> Result<()> {
        let Self { budget, owner, .. } = self;
        let mut reserved = lock(&self.reserved);
        let before = *reserved;
        let mut after = reserved.with(part, bytes);
        if after.bytes() == before.bytes() {
            *reserved = after;
            return Ok(());
        }
        let may_be_refused = need == Need::Planned && after.bytes() > before.bytes();
        if may_be_refused && after.bytes() > budget.max_bytes(owner) {
            return Err(budget.too_large(owner, after.bytes()));
        }
        let mut ledger = lock(&budget.ledger);
        let Ledger { reserved: total, accounts } = &mut *ledger;
        // The account exists for as long as this reservation does.
        let Some(account) = accounts.get_mut(owner) else { return Ok(()) };
        let total_of_others = *total - before.bytes();
        account.remove(before);
        let is_within_share = budget.is_within_share(owner, account, total_of_others, after.bytes());
        let may_overdraw =
            after.is_temporarily_large() && budget.may_overdraw(owner, account, total_of_others, after.bytes());
        // A stream grows its state and reads requests while it holds a reservation for its next response. That
        // reservation will be released, so it is left out here.
        let fits_without_response =
            || budget.is_within_share(owner, account, total_of_others, after.with(Part::Response, 0).bytes());
        let is_granted = match part {
            Part::State => fits_without_response(),
            Part::Request | Part::Buffer => is_within_share || may_overdraw || fits_without_response(),
            Part::Response => is_within_share || may_overdraw,
        };
        // A large call that has overdrawn goes on doing so, even if others have taken the capacity since.
        after.overdraws = !is_within_share && (may_overdraw || before.overdraws && after.is_temporarily_large());
        if may_be_refused && !is_granted {
            account.add(before);
            return Err(budget.exhausted(owner));
        }
        account.add(after);
        *total = total_of_others + after.bytes();
        *reserved = after;
        drop(ledger);
        if after.bytes() < before.bytes() {
            budget.freed.notify_waiters();
        }
        Ok(())
    }

    fn queue(&self) -> Arc<tokio::sync::Mutex<()>> {
        let mut ledger = lock(&self.budget.ledger);
        let account = ledger.accounts.get_mut(&self.owner);
        account.map(|account| Arc::clone(account.queue.get_or_insert_default())).unwrap_or_default()
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let reserved = *lock(&self.reserved);
        let mut ledger = lock(&self.budget.ledger);
        ledger.reserved -= reserved.bytes();
        if let Some(account) = ledger.accounts.get_mut(&self.owner) {
            account.remove(reserved);
            account.calls -= usize::from(*self.is_counted.get_mut());
        }
        ledger.forget_if_empty(&self.owner);
        drop(ledger);
        self.budget.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    fn budget() -> Arc<Budget> {
        Arc::new(Budget::new(1_024 * MIB, usize::MAX))
    }

    fn call(budget: &Arc<Budget>, name: &str) -> Memory {
        budget.admit(Owner::Principal(Principal::Service(name.into())), Stage::Handler).unwrap()
    }

    /// Makes calls of this size until one is refused.
    fn fill(budget: &Arc<Budget>, name: &str, bytes: usize) -> Vec<Memory> {
        let admit = || budget.admit(Owner::Principal(Principal::Service(name.into())), Stage::Handler).ok();
        let next = || admit().filter(|call| call.reserve(Part::Request, bytes).is_ok());
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn large_calls_leave_memory_for_small_ones_and_for_other_principals() {
        let budget = budget();
        let large = fill(&budget, "greedy", 16 * MIB);
        assert_eq!(large.len(), 17, "a quarter of the budget, and one call that overdraws");
        let small = fill(&budget, "greedy", MIB);
        assert!(!small.is_empty() && budget.reserved() <= 528 * MIB, "{} MiB", budget.reserved() / MIB);
        call(&budget, "modest").reserve(Part::Request, 100 * MIB).unwrap();
        drop((large, small));
        assert_eq!((budget.reserved(), budget.calls(), lock(&budget.ledger).accounts.len()), (0, 0, 0));
    }

    #[test]
    fn greedy_principals_stay_within_the_budget_and_anonymous_calls_are_admitted() {
        let budget = budget();
        let reserved: Vec<_> = (0..50).map(|number| fill(&budget, &number.to_string(), 10 * MIB)).collect();
        assert!(budget.reserved() <= 1_024 * MIB && !reserved[0].is_empty());
        call(&budget, "modest").reserve(Part::Response, MIB).unwrap();
        let unauthenticated = budget.admit(Owner::Unauthenticated(1), Stage::Handler).unwrap();
        unauthenticated.reserve(Part::Request, limits::STRANGER_BYTES).unwrap();
        assert!(matches!(unauthenticated.reserve(Part::Request, limits::STRANGER_BYTES + 1), Err(Error::Refused(_))));
        assert!(budget.admit(Owner::Unauthenticated(1), Stage::Handler).is_err());
        assert!(budget.admit(Owner::Unauthenticated(2), Stage::Handler).is_ok());
    }

    #[test]
    fn an_oversized_request_is_not_retryable() {
        let refused = call(&budget(), "a").reserve(Part::Request, 900 * MIB);
        assert!(matches!(&refused, Err(Error::Refused(why)) if why.contains("may have 896 MiB")), "{refused:?}");
    }

    #[test]
    fn the_state_of_a_stream_never_overdraws() {
        let budget = budget();
        let stream = call(&budget, "a");
        assert!(stream.reserve(Part::State, 300 * MIB).is_err());
        stream.reserve(Part::Response, 300 * MIB).unwrap();
        assert!(stream.reserve(Part::State, 300 * MIB).is_err());
        stream.reserve(Part::State, MIB).unwrap();
        let other = call(&budget, "a");
        assert!(other.reserve(Part::Response, 300 * MIB).is_err());
        stream.count(Part::Response, 0);
        other.reserve(Part::Response, 300 * MIB).unwrap();
    }

    #[test]
    fn a_stream_reads_a_small_request_while_other_responses_fill_the_share() {
        let budget = budget();
        let stream = call(&budget, "a");
        stream.reserve(Part::Response, limits::ANSWER_BYTES).unwrap();
        let others = fill(&budget, "a", limits::ANSWER_BYTES);
        others[0].count(Part::State, limits::ANSWER_BYTES);
        assert!(stream.reserve(Part::Response, limits::ANSWER_BYTES + 100).is_err());
        stream.reserve(Part::Request, 100).unwrap();
        assert!(stream.reserve(Part::Request, 16 * MIB).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_memory_until_its_deadline() {
        let budget = budget();
        let first = call(&budget, "a");
        first.reserve(Part::Response, 384 * MIB).unwrap();
        let second = call(&budget, "a");
        let soon = || Instant::now() + Duration::from_secs(1);
        let late = second.reserve_by(Part::Response, 384 * MIB, soon()).await;
        assert!(matches!(late, Err(Error::ResourceExhausted { retry_after_ms: RETRY_AFTER_MS, .. })), "{late:?}");
        let mut waiting = std::pin::pin!(second.reserve_by(Part::Response, 384 * MIB, soon()));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(first);
        waiting.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_that_is_not_polled_does_not_hold_up_the_next() {
        let budget = budget();
        let large = fill(&budget, "a", 16 * MIB);
        let stalled = call(&budget, "a");
        let next = call(&budget, "a");
        let mut stalled = pin!(stalled.wait_for(Part::Response, 100 * MIB));
        let mut next = pin!(next.reserve_by(Part::Response, 100 * MIB, Instant::now() + Duration::from_secs(1)));
        assert!(stalled.as_mut().now_or_never().is_none() && next.as_mut().now_or_never().is_none());
        drop(large);
        next.await.unwrap();
    }
}
