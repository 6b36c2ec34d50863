//! The progress of apply, and the watch channels that publish it.

use meshstore_api::model::{Position, ScopeId, keyspace};
use meshstore_core::Meta;
use tokio::sync::watch;

/// How far the state is. Published after every entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last entry applied.
    pub position: Position,
    /// The revision that readers may open.
    pub revision: u64,
    /// Log time, in milliseconds.
    pub log_time_ms: u64,
    /// When the next record expires, in milliseconds of log time.
    pub next_expiry_ms: Option<u64>,
    /// The revision of the last change of permissions.
    pub security_revision: u64,
}

/// Publishes progress to those who wait for it.
pub(crate) struct ProgressPublisher {
    progress: watch::Sender<Progress>,
    /// The revision at which locks and their queues changed last. A watch of its own, so that those who wait for a lock are
    /// woken only by changes of locks, however busy the store is.
    locks: watch::Sender<u64>,
}

impl ProgressPublisher {
    pub(crate) fn new(progress: Progress) -> Self {
        Self { progress: watch::Sender::new(progress), locks: watch::Sender::new(0) }
    }

    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    pub(crate) fn locks(&self) -> watch::Receiver<u64> {
        self.locks.subscribe()
    }

    /// Publishes new progress, and the revision of the locks if that has changed.
    pub(crate) fn publish(&self, progress: Progress, meta: &Meta) {
        self.progress.send_replace(progress);
        let scope = meta.scopes.get(&ScopeId::new(keyspace::LOCKS, keyspace::NO_SCOPE));
        let revision = scope.map_or(0, |scope| scope.account.last_revision);
        self.locks.send_if_modified(|last| std::mem::replace(last, revision) != revision);
    }
}
