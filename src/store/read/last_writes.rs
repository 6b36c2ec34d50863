//! The revision at which each scope was last written. Readers use it to check whether a cached result is still valid.

use std::sync::atomic::{AtomicU64, Ordering};

use meshstore_api::model::{ScopeId, key::scope_of};

/// Scopes that share a slot count each other's writes, which only costs their readers time.
const SLOTS: usize = 8_192;
/// Larger than the number of keyspaces, so that the fixed scopes, which have low numbers, share no slot.
const SCOPE_STRIDE: usize = 257;

/// An upper bound of the last write to each scope. The writer notes a revision before readers can open it.
pub(crate) struct LastWrites {
    slots: Box<[AtomicU64]>,
    /// The last revision that may have written any scope.
    any_scope: AtomicU64,
}

impl LastWrites {
    /// The initial state for a store whose files have this revision.
    pub(crate) fn new(revision: u64) -> Self {
        Self { slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(), any_scope: AtomicU64::new(revision) }
    }

    pub(crate) fn note(&self, key: &[u8], revision: u64) {
        if let Some(scope) = scope_of(key) {
            self.slot(scope).store(revision, Ordering::Release);
        }
    }

    /// Notes a revision whose keys are not known: a spill or a snapshot.
    pub(crate) fn note_all(&self, revision: u64) {
        self.any_scope.fetch_max(revision, Ordering::AcqRel);
    }

    pub(crate) fn of(&self, scope: ScopeId) -> u64 {
        self.slot(scope).load(Ordering::Acquire).max(self.any_scope.load(Ordering::Acquire))
    }

    fn slot(&self, ScopeId { keyspace, scope }: ScopeId) -> &AtomicU64 {
        let slot = (scope as usize).wrapping_mul(SCOPE_STRIDE).wrapping_add(keyspace.into()) % SLOTS;
        self.slots.get(slot).unwrap_or(&self.any_scope)
    }
}
