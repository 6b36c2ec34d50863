//! What all clones of a client share, and the list of members that it keeps up to date.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use meshstore_api::model::ReadMode;
use tokio::time::Instant;

use crate::{
    Client, builder,
    coordination::clock,
    transport::{backoff, endpoints::Endpoints, session::Session},
};

/// How often the client asks the nodes for the list of members, in milliseconds.
const LEARN_EVERY_MS: u64 = 5_000;
/// The same while fewer than [`FEW`] endpoints are known: a new cluster grows quickly, and the client would lose it if these
/// few went away.
pub(crate) const LEARN_EVERY_OF_FEW_MS: u64 = 1_000;
const FEW: usize = 3;

/// State shared by all clones of a client.
pub(crate) struct Shared {
    pub(crate) endpoints: Endpoints,
    /// The `authorization` header with the client's token.
    pub(crate) authorization: Option<tonic::metadata::AsciiMetadataValue>,
    pub(crate) session: Session,
    pub(crate) jitter: backoff::Jitter,
    /// Generates the trace ids of calls. Separate from `jitter`, so that ids do not change the waits that follow from a seed.
    pub(crate) names: backoff::Jitter,
    pub(crate) failed_writes: super::transaction::FailedWrites,
    pub(crate) exactly_once: bool,
    pub(crate) deadline: Duration,
    pub(crate) mode: ReadMode,
    pub(crate) last_seen: AtomicU64,
    pub(crate) begun: Instant,
    /// The clock by which leases expire; it also counts time in which the machine was suspended.
    pub(crate) clock: clock::Clock,
    /// When the nodes are next asked for the list of members, in milliseconds since `begun`.
    pub(crate) learn_at_ms: AtomicU64,
    pub(crate) learning: tokio::sync::Mutex<()>,
    /// Limits the calls that wait at the leader for a lock.
    pub(crate) waits: tokio::sync::Semaphore,
}

impl Shared {
    /// Notes the revision of an answer, and refreshes the list of members if it is due. That is done even while all calls
    /// succeed: all nodes that this client knows might be replaced in the meantime.
    pub(crate) fn seen(self: &Arc<Self>, revision: u64) {
        self.last_seen.fetch_max(revision, Ordering::AcqRel);
        let now_ms = u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        let due_ms = self.learn_at_ms.load(Ordering::Relaxed);
        if now_ms < due_ms {
            return;
        }
        let every_ms = if self.endpoints.all().len() < FEW { LEARN_EVERY_OF_FEW_MS } else { LEARN_EVERY_MS };
        if self.learn_at_ms.compare_exchange(due_ms, now_ms + every_ms, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            self.learn_later();
        }
    }

    /// Asks the nodes for the list of members in the background, one refresh at a time.
    pub(crate) fn learn_later(self: &Arc<Self>) {
        let shared = self.clone();
        tokio::spawn(async move {
            if let Ok(_learning) = shared.learning.try_lock() {
                // A node that does not answer now is asked again at the next refresh.
                let _ = builder::probe(&Client::of(shared.clone())).await;
            }
        });
    }
}
