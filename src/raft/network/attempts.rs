//! Limits log messages about snapshot transfers that are retried.
//!
//! A snapshot is sent again, twice per second, until its receiver accepts it. A node that has just joined refuses the first
//! attempts. So there is one warning, and only if the attempts fail for a while.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::types::NodeId;

/// How long attempts may fail without a warning, as they do at an ordinary start.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The attempts under way, by node.
#[derive(Default)]
pub(crate) struct Attempts(Mutex<BTreeMap<NodeId, Attempt>>);

struct Attempt {
    since: Instant,
    warned: bool,
}

impl Attempts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Attempt>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the start of an attempt. Returns whether it is the first since one succeeded.
    pub(crate) fn begin(&self, node: NodeId) -> bool {
        let mut attempts = self.lock();
        let is_first = !attempts.contains_key(&node);
        attempts.entry(node).or_insert_with(|| Attempt { since: Instant::now(), warned: false });
        is_first
    }

    /// Records a failed attempt. Returns whether to warn now.
    pub(crate) fn fail(&self, node: NodeId) -> bool {
        let mut attempts = self.lock();
        let Some(attempt) = attempts.get_mut(&node) else { return false };
        let should_warn = !attempt.warned && attempt.since.elapsed() >= WARN_AFTER;
        attempt.warned |= should_warn;
        should_warn
    }

    /// Forgets a node's attempts, because one has succeeded or no more are needed.
    pub(crate) fn end(&self, node: NodeId) {
        self.lock().remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_repeated_failure_is_logged_once() {
        let attempts = Attempts::default();
        let mut started = 0;
        let mut warned = 0;
        for _ in 0..100 {
            started += u32::from(attempts.begin(2));
            warned += u32::from(attempts.fail(2));
            tokio::time::advance(Duration::from_millis(500)).await;
        }
        assert_eq!((started, warned), (1, 1));
        attempts.end(2);
        assert!(attempts.begin(2) && !attempts.fail(2), "a new one may fail at first");
    }
}
