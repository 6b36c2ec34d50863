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

use super::{Client, backoff, builder, clock, endpoints::Endpoints, session::Session};

/// How often the client asks the nodes for the list of members, in milliseconds.
const LEARN_EVERY_MS: u64 = 5_000;
/// The same while fewer than [`FEW`] endpoints are known: a new cluster grows quickly, and the client would lose it if these
/// few went away.
pub(super) const LEARN_EVERY_OF_FEW_MS: u64 = 1_000;
const FEW: usize = 3;

/// State shared by all clones of a client.
pub(super) struct Shared {
    pub(super) endpoints: Endpoints,
    /// The `authorization` header with the client's token.
    pub(super) authorization: Option<tonic::metadata::AsciiMetadataValue>,
    pub(super) session: Session,
    pub(super) jitter: backoff::Jitter,
    /// Generates the trace ids of calls. Separate from `jitter`, so that ids do not change the waits that follow from a seed.
    pub(super) names: backoff::Jitter,
    pub(super) failed_writes: super::transaction::FailedWrites,
    pub(super) exactly_once: bool,
    pub(super) deadline: Duration,
    pub(super) mode: ReadMode,
    pub(super) last_seen: AtomicU64,
    pub(super) begun: Instant,
    /// The clock by which leases expire; it also counts time in which the machine was suspended.
    pub(super) clock: clock::Clock,
    /// When the nodes are next asked for the list of members, in milliseconds since `begun`.
    pub(super) learn_at_ms: AtomicU64,
    pub(super) learning: tokio::sync::Mutex<()>,
    /// Limits the calls that wait at the leader for a lock.
    pub(super) waits: tokio::sync::Semaphore,
}

impl Shared {
    /// Notes the revision of an answer, and refreshes the list of members if it is due. That is done even while all calls
    /// succeed: all nodes that this client knows might be replaced in the meantime.
    pub(super) fn seen(self: &Arc<Self>, revision: u64) {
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
    pub(super) fn learn_later(self: &Arc<Self>) {
        let shared = self.clone();
        tokio::spawn(async move {
            if let Ok(_learning) = shared.learning.try_lock() {
                // A node that does not answer now is asked again at the next refresh.
                let _ = builder::probe(&Client::of(shared.clone())).await;
            }
        });
    }
}
