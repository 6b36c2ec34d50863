//! The state that all clones of a client share, and the periodic refresh of its list of members.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use meshstore_api::model::{ReadMode, millis};
use tokio::time::Instant;

use crate::{
    Client, builder,
    cleanups::Cleanups,
    coordination::{clock, renewal_rounds::RenewalRounds},
    credentials::CredentialProvider,
    transport::{
        backoff,
        endpoints::{Endpoint, Endpoints},
        session::Session,
    },
};

/// How often the client polls a node for the list of members, in milliseconds.
const REFRESH_INTERVAL_MS: u64 = 5_000;
/// The refresh interval while fewer than [`FEW_ENDPOINTS`] endpoints are known: a new cluster grows quickly, and the client
/// would lose contact with it if these few nodes went away.
pub(crate) const FAST_REFRESH_INTERVAL_MS: u64 = 1_000;
const FEW_ENDPOINTS: usize = 3;

/// State shared by all clones of a client.
pub(crate) struct Shared {
    pub(crate) endpoints: Endpoints,
    pub(crate) credentials: Arc<CredentialProvider>,
    pub(crate) session: Session,
    pub(crate) jitter: backoff::Jitter,
    pub(crate) retry_budget: crate::transport::retry_budget::RetryBudget,
    /// Generates the trace ids of calls. Separate from `jitter`, so that generating ids does not alter seeded backoffs.
    pub(crate) trace_ids: backoff::Jitter,
    pub(crate) failed_writes: crate::transaction::FailedWrites,
    pub(crate) cleanups: Cleanups,
    pub(crate) exactly_once: bool,
    pub(crate) deadline: Duration,
    pub(crate) mode: ReadMode,
    /// The highest revision in any response.
    pub(crate) last_seen: AtomicU64,
    pub(crate) created_at: Instant,
    /// The clock used for lease expiry; it also counts time in which the machine was suspended.
    pub(crate) clock: clock::Clock,
    pub(crate) renewal_rounds: RenewalRounds,
    /// When the list of members is next refreshed, in milliseconds since `created_at`.
    pub(crate) next_refresh_ms: AtomicU64,
    /// Held while the list of members is being refreshed.
    pub(crate) refresh_lock: tokio::sync::Mutex<()>,
    /// Limits the calls that wait at the leader for a lock.
    pub(crate) lock_waits: tokio::sync::Semaphore,
}

impl Shared {
    /// Records the revision of a response, and refreshes the list of members if it is due. That is done even while all calls
    /// succeed: all nodes that this client knows might be replaced in the meantime.
    pub(crate) fn observe_revision(self: &Arc<Self>, revision: u64) {
        self.last_seen.fetch_max(revision, Ordering::AcqRel);
        let now_ms = millis(self.created_at.elapsed());
        let due_ms = self.next_refresh_ms.load(Ordering::Relaxed);
        if now_ms < due_ms {
            return;
        }
        let interval_ms =
            if self.endpoints.all().len() < FEW_ENDPOINTS { FAST_REFRESH_INTERVAL_MS } else { REFRESH_INTERVAL_MS };
        // Of concurrent callers, only the one that moves the due time starts the refresh.
        let claim =
            self.next_refresh_ms.compare_exchange(due_ms, now_ms + interval_ms, Ordering::Relaxed, Ordering::Relaxed);
        if claim.is_ok() {
            self.spawn_refresh_from(self.endpoints.next_to_poll());
        }
    }

    /// Refreshes the list of members from all nodes, in the background.
    pub(crate) fn spawn_member_refresh(self: &Arc<Self>) {
        self.spawn_refresh_from(self.endpoints.all());
    }

    /// Refreshes the list of members in the background, from the preferred endpoints, or from the others if none of
    /// them responds. One refresh runs at a time.
    fn spawn_refresh_from(self: &Arc<Self>, preferred: Vec<Arc<Endpoint>>) {
        let client = Client::new(self.clone());
        tokio::spawn(async move {
            let Ok(_guard) = client.shared.refresh_lock.try_lock() else { return };
            let mut others = client.shared.endpoints.all();
            others.retain(|other| preferred.iter().all(|endpoint| endpoint.address != other.address));
            if builder::discover_members(&client, preferred).await.is_err() {
                // A node that does not respond now is polled again at a later refresh.
                let _ = builder::discover_members(&client, others).await;
            }
        });
    }
}
