//! The progress of apply, and the watch channels that publish it.

use meshstore_api::model::{Position, ScopeId, keyspace};
use meshstore_core::Meta;
use tokio::sync::watch;

use crate::monitor::divergence::Checks;

/// The progress of the state machine. Published after every entry.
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

/// Publishes progress to its waiters.
pub(crate) struct ProgressPublisher {
    progress: watch::Sender<Progress>,
    /// The revision at which locks and their queues changed last. A watch of its own, so that lock waiters are
    /// woken only by changes of locks, however busy the store is.
    locks: watch::Sender<u64>,
    milestones: watch::Sender<()>,
}

impl ProgressPublisher {
    pub(crate) fn new(progress: Progress) -> Self {
        Self {
            progress: watch::Sender::new(progress),
            locks: watch::Sender::new(0),
            milestones: watch::Sender::new(()),
        }
    }

    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    pub(crate) fn locks(&self) -> watch::Receiver<u64> {
        self.locks.subscribe()
    }

    pub(crate) fn milestones(&self) -> watch::Receiver<()> {
        self.milestones.subscribe()
    }

    /// Publishes new progress, and notifies the waiters for locks or for milestones only if it concerns them.
    pub(crate) fn publish(&self, progress: Progress, meta: &Meta, checks: &Checks) {
        let before = self.progress.send_replace(progress);
        let expiry = |progress: &Progress| progress.next_expiry_ms.unwrap_or(u64::MAX);
        if progress.position.term != before.position.term
            || expiry(&progress) < expiry(&before)
            || checks.last_due(progress.position.index) != checks.last_due(before.position.index)
        {
            self.milestones.send_replace(());
        }
        let scope = meta.scopes.get(&ScopeId::new(keyspace::LOCKS, keyspace::NO_SCOPE));
        let revision = scope.map_or(0, |scope| scope.account.last_revision);
        self.locks.send_if_modified(|last| std::mem::replace(last, revision) != revision);
    }
}
