//! Bounds the total size of the changes that watchers have read from histories and not sent yet.
//!
//! A watcher over this limit does not wait, since the others may be slow forever. It reads a few changes at a time instead.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use meshstore_core::history::COMMITS_BYTES;

/// The minimum budget, however small the ring is, in bytes.
const MIN_TOTAL_BYTES: usize = 4 << 20;
/// How many bytes a watcher reads from a history at once if the limit is reached.
const MIN_READ_BYTES: u64 = 2 << 10;

/// The memory that is left for reading ahead.
pub(super) struct ReadAhead(Arc<AtomicUsize>);

/// A part of that memory, until it is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    free_bytes: Arc<AtomicUsize>,
    bytes: usize,
}

impl ReadAhead {
    /// Allows half as much as the ring holds.
    pub(super) fn new(ring_bytes: usize) -> Self {
        Self(Arc::new(AtomicUsize::new((ring_bytes / 2).max(MIN_TOTAL_BYTES))))
    }

    /// Reserves memory for one read of this many histories. The reservation is empty if the budget is exhausted.
    pub(super) fn reserve(&self, histories: usize) -> Reservation {
        let requested = histories * 2 * COMMITS_BYTES as usize;
        let is_granted = self.0.try_update(Relaxed, Relaxed, |free| free.checked_sub(requested)).is_ok();
        Reservation { free_bytes: Arc::clone(&self.0), bytes: if is_granted { requested } else { 0 } }
    }
}

impl Reservation {
    /// How much may be read from each history.
    pub(super) fn read_bytes(&self) -> u64 {
        if self.bytes > 0 { COMMITS_BYTES } else { MIN_READ_BYTES }
    }

    /// Releases what exceeds `bytes`.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        let unused = self.bytes.saturating_sub(bytes);
        self.bytes -= unused;
        self.free_bytes.fetch_add(unused, Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}
