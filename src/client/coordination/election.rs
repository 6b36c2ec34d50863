//! Leader election among the users of a cluster. It is built on locks, and unrelated to Raft's own elections.

use std::time::Duration;

use bytes::Bytes;
use meshstore_api::Result;

use super::lock::{Lock, LockGuard, Observer};
use crate::{Client, Holder, Written};

/// An election; see [`Client::election`].
///
/// An election is a lock whose holder publishes a value: the leader holds the lock, and the other candidates wait for it. So a
/// leader has a fencing token, too.
///
/// ```no_run
/// # async fn example(client: meshstore::Client) -> meshstore::Result<()> {
/// let timeout = std::time::Duration::from_secs(60);
/// let leadership = client.election("scheduler").campaign("10.0.0.7:443", timeout).await?;
/// // Refused with `Fenced` if the leadership was lost in the meantime.
/// leadership.client().state().put("scheduler/next", "job-1").await?;
/// leadership.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    lock: Lock,
}

impl Election {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Self { lock: Lock::new(client, name) }
    }

    /// Returns this election with another time to live for its leases; see [`Lock::with_ttl`].
    #[must_use]
    pub fn with_ttl(self, ttl: Duration) -> Self {
        Self { lock: self.lock.with_ttl(ttl) }
    }

    /// Becomes a candidate, and waits until elected. Once elected, it publishes `value` (at most 56 KiB). The leader
    /// resigns by releasing or dropping the returned guard.
    ///
    /// Errors: as for [`Lock::acquire`].
    pub async fn campaign(&self, value: impl Into<Bytes>, timeout: Duration) -> Result<LockGuard> {
        self.candidate(value).acquire(timeout).await
    }

    /// The lock of a candidate who publishes this value. Its holder is the leader.
    pub fn candidate(&self, value: impl Into<Bytes>) -> Lock {
        self.lock.clone().with_value(value.into())
    }

    /// Ends the lease of a leader or candidate, who thereby loses leadership or candidacy.
    ///
    /// Errors: as for [`Lock::release_of`].
    pub async fn resign(&self, lease: u64) -> Result<Written> {
        self.lock.release_of(lease).await
    }

    /// The leader; `None` if there is none.
    ///
    /// Errors: as for [any read](crate::Client#errors).
    pub async fn leader(&self) -> Result<Option<Holder>> {
        self.lock.holder().await
    }

    /// Watches for changes of the leader.
    pub fn observe(&self) -> Observer {
        self.lock.observe()
    }
}
