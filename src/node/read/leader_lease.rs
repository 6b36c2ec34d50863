//! Lease reads: while its leader lease lasts, the leader serves linearizable reads without asking a quorum. The setting
//! `lease_reads` turns them on, and [`Consensus::leased_index`] says why they are safe.
//!
//! The leases that clients attach to keys and locks are something else: see `domain/lease`.

use meshstore_raft::{consensus::Consensus, state_machine::Progress};
use tokio::sync::watch;

/// Serves reads under the lease.
pub(crate) struct LeaseReads {
    progress: watch::Receiver<Progress>,
}

impl LeaseReads {
    pub(crate) fn new(progress: watch::Receiver<Progress>) -> Self {
        Self { progress }
    }

    /// The read index under the lease; `None` if a quorum must be asked.
    pub(crate) fn index(&self, consensus: &Consensus) -> Option<u64> {
        consensus.leased_index(|| self.progress.borrow().position)
    }
}
