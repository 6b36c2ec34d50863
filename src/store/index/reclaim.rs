//! Garbage collection of dropped scopes: the queue of those whose pairs are still in the index. The merger removes them
//! gradually when it has nothing to merge.

use std::collections::VecDeque;

use meshstore_api::model::key::PREFIX_BYTES;

/// Dropped scopes whose pairs are still in the index.
#[derive(Default)]
pub(crate) struct Reclaim(VecDeque<DroppedScope>);

/// A dropped scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DroppedScope {
    /// The prefix of its keys.
    pub(crate) prefix: [u8; PREFIX_BYTES],
    /// The revision at which it was dropped.
    pub(crate) dropped_at: u64,
}

impl Reclaim {
    /// Notes a dropped scope.
    pub(crate) fn add(&mut self, prefix: [u8; PREFIX_BYTES], dropped_at: u64) {
        if !self.0.iter().any(|dropped| dropped.prefix == prefix) {
            self.0.push_back(DroppedScope { prefix, dropped_at });
        }
    }

    /// A scope for whose drop revision `ready` answers true, which means that nobody can read its pairs any more.
    pub(crate) fn next_ready(&self, ready: impl Fn(u64) -> bool) -> Option<DroppedScope> {
        self.0.iter().find(|scope| ready(scope.dropped_at)).copied()
    }

    /// The revision of the newest drop up to `revision`; 0 if there is none.
    pub(crate) fn newest_drop(&self, revision: u64) -> u64 {
        self.0.iter().map(|scope| scope.dropped_at).filter(|dropped_at| *dropped_at <= revision).max().unwrap_or(0)
    }

    /// Whether a key belongs to one of the scopes.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.0.iter().any(|dropped| key.starts_with(&dropped.prefix))
    }

    /// Removes a scope whose pairs are gone.
    pub(crate) fn remove(&mut self, prefix: [u8; PREFIX_BYTES]) {
        self.0.retain(|dropped| dropped.prefix != prefix);
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Empties the queue, because the index was replaced.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
