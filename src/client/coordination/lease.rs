//! Leases, and the tasks that keep them alive.
//!
//! A client treats a lease as lost as soon as it may have expired. It counts by its own clock, from *before* it sent the last
//! acknowledged request, and includes time in which the machine was suspended. The store counts from when that request
//! reached the leader, so it never ends the lease earlier than the client thinks. The client therefore stops relying on the
//! lease while it still exists.

use std::{future::Future, pin::pin, sync::Arc, time::Duration};

use meshstore_api::{
    Error, Result,
    model::{
        kind,
        lease::{AttachedKey, Lease, Renewals},
        millis,
    },
    proto::v1,
};
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{
    clock::Timestamp,
    renewal_rounds::{Schedule, renew_with_others},
};
use crate::{Client, Page, PageRequest, ReadMode, Written, pages, transport::endpoints::Preference};

/// The store counts leases in whole milliseconds.
const RESOLUTION: Duration = Duration::from_millis(1);

/// Leases: keys that are attached to a lease are deleted when it ends; see [`Client::leases`].
///
/// ```no_run
/// use std::time::Duration;
///
/// use meshstore::Client;
///
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let lease = client.leases().grant(Duration::from_secs(10)).await?;
/// // The key is deleted within ten seconds after this process dies, or as soon as the lease is revoked.
/// client.with_lease(lease.id()).state().put("services/billing/7", "10.0.0.7:443").await?;
/// lease.lost().await;
/// println!("the lease may have expired, and the service must register again");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Leases {
    client: Client,
}

impl Leases {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Returns this handle with another read mode.
    #[must_use]
    pub fn with_read(self, mode: ReadMode) -> Self {
        Self { client: self.client.with_read(mode) }
    }

    /// Creates a lease, and keeps it alive until the returned [`LeaseHandle`] is dropped.
    ///
    /// Errors: `InvalidArgument` if `ttl` is less than a second or more than 30 days.
    pub async fn grant(&self, ttl: Duration) -> Result<LeaseHandle> {
        let sent_at = Timestamp::now(&self.client.shared.clock);
        let id = self.create(ttl, 0).await?;
        Ok(LeaseHandle::start(self.client.without_fence(), id, ttl, sent_at))
    }

    /// Creates a lease that is not kept alive automatically, and returns its id. If `id` is `None`, the store chooses
    /// the id.
    ///
    /// Errors: as for [`grant`](Self::grant); `AlreadyExists` if there is a lease with this id.
    pub async fn grant_only(&self, ttl: Duration, id: Option<u64>) -> Result<u64> {
        self.create(ttl, id.unwrap_or_default()).await
    }

    async fn create(&self, ttl: Duration, id: u64) -> Result<u64> {
        Ok(self.client.execute(v1::GrantLeaseRequest { attempt: None, ttl_ms: millis(ttl), id }).await?.id)
    }

    /// Renews a lease for its full time to live, which is returned.
    ///
    /// Errors: `NotFound` if it has expired.
    pub async fn keep_alive(&self, id: u64) -> Result<Duration> {
        keep_alive(&self.client, id, Instant::now() + self.client.deadline).await
    }

    /// Renews up to 1,000 leases at one revision. Returns which of them were renewed, and which have expired.
    ///
    /// Errors: `NotFound` if all of them have expired.
    pub async fn keep_all_alive(&self, ids: Vec<u64>) -> Result<Renewals> {
        Ok(self.client.call(Preference::Leader, v1::KeepAliveRequest { ids }).await?.into())
    }

    /// Ends a lease now, and deletes all keys that are attached to it.
    ///
    /// Errors: `NotFound` if the lease does not exist.
    pub async fn revoke(&self, id: u64) -> Result<Written> {
        self.client.write(v1::RevokeLeaseRequest { attempt: None, id }).await
    }

    /// A lease, and the keys that are attached to it.
    ///
    /// Errors: `NotFound` if the lease does not exist.
    pub async fn show(&self, id: u64) -> Result<(Lease, Vec<AttachedKey>)> {
        self.client.read(v1::ShowLeaseRequest { read: None, id }).await?.try_into()
    }

    /// A page of leases, in order of their ids.
    ///
    /// Errors: `InvalidArgument` if the cursor is not from this list.
    pub async fn list(&self, page: PageRequest) -> Result<Page<Lease>> {
        self.client.read(v1::ListLeasesRequest { read: None, page: Some(page.into()) }).await?.try_into()
    }

    /// All leases.
    ///
    /// Errors: as for [any read](crate::Client#errors).
    pub async fn list_all(&self) -> Result<Vec<Lease>> {
        pages::all(move |page| self.list(page)).await
    }
}

async fn keep_alive(client: &Client, id: u64, deadline: Instant) -> Result<Duration> {
    let response = client.call_until(deadline, Preference::Leader, v1::KeepAliveRequest { ids: vec![id] }).await?;
    let renewed = response.kept.first().ok_or_else(|| Error::NotFound { kind: kind::LEASE, name: id.to_string() })?;
    Ok(Duration::from_millis(renewed.ttl_ms))
}

/// A lease that is kept alive until this handle is dropped: it is renewed before a third of its time to live is over, in one
/// call with the client's other leases. After the drop it expires on its own. To end it at once, call [`revoke`](Self::revoke).
#[derive(Debug)]
pub struct LeaseHandle {
    client: Client,
    id: u64,
    ttl: Duration,
    expiry: watch::Receiver<Timestamp>,
    lost: watch::Receiver<Option<Loss>>,
    _renewal: Arc<RenewalTask>,
}

/// How a lease was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// The store has said that it has ended.
    Ended,
    /// It could not be renewed in time.
    TimedOut,
}

/// The task that keeps a lease alive. It is aborted when the handle is dropped.
#[derive(Debug)]
struct RenewalTask(AbortHandle);

impl Drop for RenewalTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl LeaseHandle {
    /// Starts to keep a lease alive. `sent_at` is the moment before the request that created or renewed it.
    pub(crate) fn start(client: Client, id: u64, ttl: Duration, sent_at: Timestamp) -> Self {
        // Rounded to milliseconds, as in the store.
        let ttl = Duration::from_millis(millis(ttl));
        let (expiry, expiry_receiver) = watch::channel(earliest_expiry(sent_at, ttl));
        let (lost, lost_receiver) = watch::channel(None);
        let task = tokio::spawn(renew_until_lost(client.clone(), id, ttl, expiry, lost));
        let renewal = Arc::new(RenewalTask(task.abort_handle()));
        Self { client, id, ttl, expiry: expiry_receiver, lost: lost_receiver, _renewal: renewal }
    }

    /// The id of the lease.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The time after which the lease expires if it is not renewed.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Whether the lease may have expired.
    pub fn is_lost(&self) -> bool {
        self.lost.borrow().is_some() || self.expiry.borrow().has_passed(&self.client.shared.clock)
    }

    /// Whether it is lost because it could not be renewed in time.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.is_lost() && *self.lost.borrow() != Some(Loss::Ended)
    }

    /// Waits until the lease may have expired, according to the store or to this client's clock. A lost lease does not come
    /// back.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut lost = self.lost.clone();
        async move {
            // The channel also closes when the handle is dropped: then nobody keeps the lease alive any more.
            let _ = lost.wait_for(Option::is_some).await;
        }
    }

    /// Ends the lease now, and deletes all keys that are attached to it. It is not an error if the lease has already expired.
    ///
    /// Errors: as for [any call](crate::Client#errors); the lease then expires on its own.
    pub async fn revoke(self) -> Result<()> {
        revoke(&self.client, self.id).await
    }
}

/// Ends a lease. It is not an error if the lease has already expired.
pub(crate) async fn revoke(client: &Client, id: u64) -> Result<()> {
    match client.write(v1::RevokeLeaseRequest { attempt: None, id }).await {
        Ok(_) | Err(Error::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The earliest time at which the store can expire a lease that was granted or renewed by a request sent at `sent_at`.
fn earliest_expiry(sent_at: Timestamp, ttl: Duration) -> Timestamp {
    sent_at.after(ttl.saturating_sub(RESOLUTION))
}

/// Renews a lease, and publishes each new expiry. Sets `lost` once the lease may have expired.
async fn renew_until_lost(
    client: Client,
    id: u64,
    ttl: Duration,
    expiry: watch::Sender<Timestamp>,
    lost: watch::Sender<Option<Loss>>,
) {
    let clock = &client.shared.clock;
    let loss = loop {
        let expires_at = *expiry.borrow();
        let renewal = tokio::select! {
            // Expiry is checked first: the lease may already have been reported as lost, and a later response must not
            // revive it.
            biased;
            () = expires_at.wait(clock) => break Loss::TimedOut,
            sent_at = renew_when_due(&client, id, ttl, expires_at.timer) => sent_at,
        };
        match renewal {
            Some(sent_at) => expiry.send_replace(earliest_expiry(sent_at, ttl)),
            None => break Loss::Ended,
        };
    };
    lost.send_replace(Some(loss));
}

/// Renews the lease when a third of its time to live is over, or earlier together with others. Returns when that request was sent;
/// `None` if the lease has expired.
async fn renew_when_due(client: &Client, id: u64, ttl: Duration, expires_at: Instant) -> Option<Timestamp> {
    let due_at = expires_at - (ttl - ttl / 3);
    // A round may call any node, which a pinned client must not.
    if client.pin.is_some() {
        sleep_until(due_at).await;
        return renew_alone(client, id, ttl, expires_at).await;
    }
    let mut round = pin!(renew_with_others(client, id, Schedule { earliest: due_at - ttl / 6, due_at, expires_at }));
    // This leaves a third of the time to live for a renewal of its own.
    match timeout_at(due_at + ttl / 3, &mut round).await {
        Ok(Some(sent_at)) => Some(sent_at),
        Ok(None) => renew_alone(client, id, ttl, expires_at).await,
        // Either the store is slow, or other leases keep the round in conflict.
        Err(_) => tokio::select! {
            biased;
            Some(sent_at) = round => Some(sent_at),
            sent_at = renew_alone(client, id, ttl, expires_at) => sent_at,
        },
    }
}

async fn renew_alone(client: &Client, id: u64, ttl: Duration, expires_at: Instant) -> Option<Timestamp> {
    loop {
        let sent_at = Timestamp::now(&client.shared.clock);
        match keep_alive(client, id, expires_at).await {
            Ok(_) => return Some(sent_at),
            Err(Error::NotFound { .. }) => return None,
            // Retryable errors are already retried within the call, until the lease ends.
            Err(error) => {
                tracing::debug!(lease = id, %error, "the lease could not be kept alive");
                sleep(ttl / 10).await;
            }
        }
    }
}
