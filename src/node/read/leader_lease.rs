//! Lease reads: while its leader lease lasts, the leader serves linearizable reads without asking a quorum. The setting
//! `lease_reads` turns them on, and [`Consensus::leased_index`] says why they are safe.
//!
//! The leases that clients attach to keys and locks are something else: see `domain/lease`.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use meshstore_api::model::features;
use meshstore_raft::{consensus::Consensus, state_machine::Progress};
use tokio::sync::watch;

use crate::Node;

/// Whether reads may be served under the lease.
pub(crate) struct LeaseReads {
    allowed: AtomicBool,
    progress: watch::Receiver<Progress>,
}

impl LeaseReads {
    /// Lease reads start disabled; [`enable_when_supported`] enables them.
    pub(crate) fn new(progress: watch::Receiver<Progress>) -> Arc<Self> {
        Arc::new(Self { allowed: AtomicBool::new(false), progress })
    }

    /// The read index under the lease; `None` if a quorum must be asked.
    pub(crate) fn index(&self, consensus: &Consensus) -> Option<u64> {
        let applied = || self.progress.borrow().position;
        self.allowed.load(Ordering::Acquire).then(|| consensus.leased_index(applied)).flatten()
    }
}

/// Enables lease reads once the feature level guarantees that every member withholds its vote during a lease.
pub(crate) async fn enable_when_supported(node: Node, reads: Arc<LeaseReads>) {
    node.reach_when_supported(features::LEASE_READS).await;
    reads.allowed.store(true, Ordering::Release);
}
