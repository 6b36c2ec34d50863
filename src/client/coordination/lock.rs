//! Distributed locks with fencing tokens.
//!
//! Each acquired lock has a lease of its own, which is granted before the lock is taken and revoked with it. So releasing a
//! lock is a single transaction, and a caller that stops waiting, for whatever reason, leaves nothing behind: the lease is
//! revoked when its [`LockLease`] is dropped, or otherwise expires.

use std::{future::Future, time::Duration};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Cause,
    limits,
    model::{
        kind,
        lease::{Fence, Holder},
        millis,
    },
    proto::{convert::expected, v1},
};
use tokio::time::{Instant, timeout_at};

use super::lease::{self, LeaseHandle};
use crate::{Client, ReadMode, Written, transport::endpoints::Preference};

/// How many calls of a client may wait at the leader at once. They are long polls, and must leave capacity on the connection for
/// the calls that keep leases alive.
pub(crate) const MAX_CONCURRENT_WAITS: usize = 50;
const _: () = assert!(MAX_CONCURRENT_WAITS < limits::STREAMS_PER_CONNECTION as usize);
/// Upper limit for waiting, so that adding it to the current time cannot overflow.
const MAX_WAIT: Duration = Duration::from_secs(366 * 86_400);
/// The default time to live of a lock's lease.
const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// A lock; see [`Client::lock`].
///
/// A lock alone does not guarantee mutual exclusion: if a holder is paused for longer than its lease lives, it continues while
/// another already holds the lock. So make the writes that the lock protects through [`LockGuard::client`]: the store refuses
/// them as soon as the lock is lost.
///
/// ```no_run
/// use std::time::Duration;
///
/// use meshstore::Client;
///
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let guard = client.lock("nightly-report").acquire(Duration::from_secs(30)).await?;
/// guard.client().state().put("report/last", "2026-01-01").await?;
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Lock {
    client: Client,
    name: String,
    ttl: Duration,
    value: Bytes,
}

impl Lock {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Self { client, name, ttl: DEFAULT_TTL, value: Bytes::new() }
    }

    /// Returns this lock with another time to live for its leases, from 1 second to 30 days. If the holder vanishes, the lock
    /// stays taken for up to this time. Default: 10 seconds.
    #[must_use]
    pub fn with_ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Returns this lock with a value that its holder publishes.
    pub(super) fn with_value(self, value: Bytes) -> Self {
        Self { value, ..self }
    }

    /// Waits for the lock and takes it. Waiters are served first come, first served.
    ///
    /// Errors: `DeadlineExceeded` if the lock could not be taken within `timeout`, which may be longer than the client's
    /// deadline for a call; `InvalidArgument` if the name is empty or longer than 255 bytes. The position in the queue is given
    /// up in these cases.
    pub async fn acquire(&self, timeout: Duration) -> Result<LockGuard> {
        match self.acquire_unless(timeout, std::future::pending()).await? {
            Some(guard) => Ok(guard),
            None => Err(Error::Unexpected("the wait for the lock ended, but was not cancelled".into())),
        }
    }

    /// Like [`acquire`](Self::acquire), but returns `None` as soon as `cancelled` completes. The position in the queue is then
    /// given up.
    ///
    /// Errors: as for [`acquire`](Self::acquire).
    pub async fn acquire_unless(
        &self,
        timeout: Duration,
        cancelled: impl Future<Output = ()>,
    ) -> Result<Option<LockGuard>> {
        let give_up_at = Instant::now() + timeout.min(MAX_WAIT);
        let mut lock_lease = None;
        let outcome = tokio::select! {
            outcome = self.wait_for_token(&mut lock_lease, timeout, give_up_at) => outcome.map(Some),
            // If a lease is still being granted, it expires on its own.
            () = cancelled => Ok(None),
        };
        match (outcome, lock_lease) {
            (Ok(Some(token)), Some(lock_lease)) => Ok(Some(self.guard(lock_lease, token))),
            (Ok(_), Some(lock_lease)) => lock_lease.revoke().await.map(|()| None),
            (Ok(_), None) => Ok(None),
            (Err(error), Some(lock_lease)) => Err(lock_lease.revoke_after(error).await),
            (Err(error), None) => Err(error),
        }
    }

    /// Waits for the lock, and returns its fencing token. `lock_lease` is the lease with which the lock is taken or waited for.
    async fn wait_for_token(
        &self,
        lock_lease: &mut Option<LockLease>,
        timeout: Duration,
        give_up_at: Instant,
    ) -> Result<u64> {
        let mut failures = 0;
        loop {
            let outcome = match lock_lease.take_if(|lock_lease| lock_lease.is_lost()) {
                // The store may still know this lease, but it is no longer kept alive. So wait with a new one, at the end of
                // the queue.
                Some(_) => Ok(None),
                None => self.request_lock(lock_lease, give_up_at).await,
            };
            let transient_error = match outcome {
                Ok(Some(token)) if lock_lease.as_ref().is_some_and(|lock_lease| !lock_lease.is_lost()) => {
                    return Ok(token);
                }
                Ok(_) => None,
                // The lease has expired, and with it the position in the queue.
                Err(Error::NotFound { kind: kind::LEASE, .. }) => {
                    *lock_lease = None;
                    None
                }
                // The store may be unreachable for a while. The position in the queue is kept for as long as the lease lives.
                Err(error) if is_transient(&error) => Some(error),
                Err(error) => return Err(error),
            };
            if Instant::now() >= give_up_at {
                let (cause, reason) = match transient_error {
                    Some(error) => (error.cause(), error.to_string()),
                    None => (Cause::LockHeld, "which is held by others".into()),
                };
                return Err(Error::DeadlineExceeded {
                    cause,
                    deadline_ms: millis(timeout),
                    waiting_for: format!("the lock {}, {reason}", self.name),
                    may_have_applied: false,
                });
            }
            failures = if transient_error.is_some() { failures + 1 } else { 0 };
            if failures > 0 {
                let pause = self.client.shared.jitter.backoff(failures);
                tokio::time::sleep_until(give_up_at.min(Instant::now() + pause)).await;
            }
        }
    }

    /// Requests the lock once, and first grants a lease if there is none yet.
    async fn request_lock(&self, lock_lease: &mut Option<LockLease>, give_up_at: Instant) -> Result<Option<u64>> {
        let lock_lease = match lock_lease {
            Some(lock_lease) => lock_lease,
            None => match timeout_at(request_deadline(give_up_at), LockLease::grant(self)).await {
                Ok(granted) => lock_lease.insert(granted?),
                Err(_) => {
                    let reason = "the store has not granted a lease in time";
                    return Err(Error::unavailable(Cause::Other, reason));
                }
            },
        };
        lock_lease.request_lock(self, give_up_at, false).await
    }

    /// Takes the lock if it is free and nobody waits for it; otherwise returns `None`.
    ///
    /// Errors: as for [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Option<LockGuard>> {
        let lock_lease = LockLease::grant(self).await?;
        match lock_lease.request_lock(self, Instant::now() + self.client.deadline, true).await {
            Ok(Some(token)) if !lock_lease.is_lost() => Ok(Some(self.guard(lock_lease, token))),
            Ok(_) => lock_lease.revoke().await.map(|()| None),
            Err(error) => Err(lock_lease.revoke_after(error).await),
        }
    }

    fn guard(&self, lock_lease: LockLease, token: u64) -> LockGuard {
        let fence = Fence { lock: self.name.clone(), token };
        LockGuard { client: self.client.with_fence(fence.clone()), fence, lock_lease }
    }

    /// The holder of the lock; `None` if it is free.
    ///
    /// Errors: as for [any read](crate::Client#errors).
    pub async fn holder(&self) -> Result<Option<Holder>> {
        self.show().await.map(|(holder, _)| holder)
    }

    /// The holder of the lock, and how many wait for it, counted up to 1,000.
    ///
    /// Errors: as for [any read](crate::Client#errors).
    pub async fn show(&self) -> Result<(Option<Holder>, u64)> {
        Ok(self.client.read(v1::ShowLockRequest { read: None, name: self.name.clone() }).await?.into())
    }

    /// Ends a lease that holds the lock or waits for it, and so takes the lock or the position in the queue away. A
    /// former holder learns of this when it next renews its lease, at the latest after a third of the lease's time to
    /// live. Its fenced writes are refused at once. The lease is ended, and not only released from the lock, so that a
    /// waiting candidate cannot rejoin the queue through a request that is still in flight.
    ///
    /// Errors: `NotFound` if the lease neither holds the lock nor waits for it.
    pub async fn release_of(&self, lease: u64) -> Result<Written> {
        let name = self.name.clone();
        self.client.write(v1::ReleaseLockRequest { attempt: None, name, lease, end_lease: true }).await
    }

    /// Watches who holds the lock.
    pub fn observe(&self) -> Observer {
        Observer { client: self.client.clone(), name: self.name.clone(), last_token: None, revision: 0 }
    }
}

/// The lease with which a lock is held or waited for. If this is dropped, the lease is revoked in the background.
#[derive(Debug)]
struct LockLease {
    client: Client,
    /// `None` once the lease was revoked.
    lease: Option<LeaseHandle>,
    id: u64,
}

impl LockLease {
    async fn grant(lock: &Lock) -> Result<Self> {
        let lease = lock.client.leases().grant(lock.ttl).await?;
        // Without the client's fence: a lock that was taken while holding another must also be released when the other is lost.
        Ok(Self { client: lock.client.without_fence(), id: lease.id(), lease: Some(lease) })
    }

    /// Requests the lock with a long poll, which waits at the leader for a few seconds. Returns the token if the lock
    /// is held. The position in the queue is kept between calls.
    async fn request_lock(&self, lock: &Lock, give_up_at: Instant, only_if_free: bool) -> Result<Option<u64>> {
        let name = lock.name.clone();
        let value = lock.value.clone();
        let request = v1::AcquireLockRequest { name, lease: self.id, value, only_if_free };
        let Ok(_permit) = timeout_at(give_up_at, lock.client.shared.lock_waits.acquire()).await else {
            return Ok(None);
        };
        let deadline = request_deadline(give_up_at).min(Instant::now() + lock.client.deadline);
        let response = lock.client.call_until(deadline, Preference::Leader, request).await?;
        lock.client.shared.observe_revision(response.revision);
        Ok(Some(response.token).filter(|token| *token > 0))
    }

    fn is_lost(&self) -> bool {
        self.lease.as_ref().is_none_or(LeaseHandle::is_lost)
    }

    async fn revoke(mut self) -> Result<()> {
        if self.lease.is_some() {
            // If the call fails or is cancelled, dropping `self` revokes the lease in the background.
            lease::revoke(&self.client, self.id).await?;
            self.lease = None;
        }
        Ok(())
    }

    /// Ends the lease after an error, and returns that error. If the lease cannot be revoked, it expires.
    async fn revoke_after(self, error: Error) -> Error {
        let _ = self.revoke().await;
        error
    }
}

/// The deadline of a single request: it gets at least half a second, even if less is left.
fn request_deadline(give_up_at: Instant) -> Instant {
    give_up_at.max(Instant::now() + Duration::from_millis(500))
}

/// Whether a later attempt may succeed.
fn is_transient(error: &Error) -> bool {
    error.is_retryable() || matches!(error, Error::DeadlineExceeded { .. })
}

impl Drop for LockLease {
    fn drop(&mut self) {
        if self.lease.take().is_none() {
            return;
        }
        let client = self.client.clone();
        let id = self.id;
        // Without a runtime the lease expires on its own.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                if let Err(error) = lease::revoke(&client, id).await {
                    tracing::debug!(lease = id, %error, "a lease could not be revoked; it will expire");
                }
            });
        }
    }
}

/// A held lock. When this is dropped, the lock is released in the background; [`release`](Self::release) waits until it is.
#[derive(Debug)]
pub struct LockGuard {
    client: Client,
    fence: Fence,
    lock_lease: LockLease,
}

impl LockGuard {
    /// The fencing token. It is greater than the tokens of all earlier holders.
    pub fn token(&self) -> u64 {
        self.fence.token
    }

    /// The fence that makes a write depend on this lock; see [`Client::with_fence`].
    pub fn fence(&self) -> Fence {
        self.fence.clone()
    }

    /// A client whose writes are refused with `Fenced` as soon as the lock is lost.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// The lease that holds the lock. Keys that are attached to it are deleted when the lock is released or lost.
    pub fn lease(&self) -> u64 {
        self.lock_lease.id
    }

    /// Whether the lock may have been lost.
    pub fn is_lost(&self) -> bool {
        self.lock_lease.is_lost()
    }

    /// Waits until the lock may have been lost; see [`LeaseHandle::lost`].
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let lost = self.lock_lease.lease.as_ref().map(LeaseHandle::lost);
        async move {
            if let Some(lost) = lost {
                lost.await;
            }
        }
    }

    /// Releases the lock. It is not an error if it has already been lost.
    ///
    /// Errors: as for [any call](crate::Client#errors); the lock is then free when its lease expires.
    pub async fn release(self) -> Result<()> {
        self.lock_lease.revoke().await
    }
}

/// Watches the holder of a lock, or the leader of an election.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    name: String,
    /// The fencing token that was last returned, 0 for a free lock; `None` before the first call.
    last_token: Option<u64>,
    revision: u64,
}

impl Observer {
    /// Returns the current holder at first, and on later calls waits until the holder changes; `None` if the lock is
    /// free. A holder who had the lock only briefly may be skipped.
    ///
    /// Errors: as for [any read](crate::Client#errors). The observer can still be used after an error.
    pub async fn next(&mut self) -> Result<Option<Holder>> {
        loop {
            // Never reads a revision older than the last one that was returned.
            let read = match self.last_token {
                None => self.client.mode,
                Some(_) => ReadMode::AtLeast(self.revision),
            };
            let name = self.name.clone();
            let known_token = self.last_token;
            let request = v1::ObserveLockRequest { read: Some(read.into()), name, known_token };
            let permit = self.client.shared.lock_waits.acquire().await;
            let response = self.client.call(Preference::Any, request).await?;
            drop(permit);
            self.revision = expected("header", response.header)?.revision.max(self.revision);
            let (holder, _) = <(Option<Holder>, u64)>::from(response);
            let token = holder.as_ref().map_or(0, |holder| holder.token);
            if self.last_token != Some(token) {
                self.last_token = Some(token);
                return Ok(holder);
            }
        }
    }
}
