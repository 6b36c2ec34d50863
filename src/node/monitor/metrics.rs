//! A node's own metrics: commit and ReadIndex latency, and counters. The log and the state machine keep theirs themselves.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore_api::model::ReadMode;
use meshstore_platform::{Environment, metrics::Histogram};

use super::{health::ApplyTracker, shedding::Shedding, stalls::ReplicationTimers};
use crate::Node;

/// The histograms and counters of a node.
#[derive(Default)]
pub struct Measures {
    /// Commit latency: from when a proposal was queued here until it was applied here and its caller got the result.
    pub commit: Histogram,
    /// The latency of ReadIndex rounds: to a quorum on the leader, to the leader on other nodes.
    pub read_index: Histogram,
    /// The writes that this node refused as the leader, because of overload.
    pub shedding: Shedding,
    /// Log entries that this node proposed as the leader.
    pub(crate) entries: AtomicU64,
    /// Proposals in them.
    pub(crate) proposals: AtomicU64,
    /// Reads by mode: linearizable, at least, stale.
    reads: [AtomicU64; 3],
    /// When storage finished its last flush, in milliseconds of the monotonic clock.
    flushed_ms: AtomicU64,
    pub(crate) apply_tracker: Mutex<ApplyTracker>,
    pub(crate) replication_timers: Mutex<ReplicationTimers>,
}

/// The counters at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Log entries that this node proposed.
    pub entries: u64,
    /// Proposals in them.
    pub proposals: u64,
    /// Reads in the mode `linearizable`.
    pub linearizable: u64,
    /// Reads in the mode `at_least`.
    pub at_least: u64,
    /// Reads in the mode `stale`.
    pub stale: u64,
    /// Proposals that wait to be added to an entry.
    pub waiting: u64,
    /// Bytes of the proposals that wait or are in flight.
    pub waiting_bytes: u64,
    /// How long ago storage finished its last flush (or the node started), in milliseconds.
    pub since_flush_ms: u64,
}

impl Measures {
    /// Empty metrics. The time since the last flush counts from now.
    pub(crate) fn begin(environment: &Environment) -> Arc<Self> {
        let measures = Arc::<Self>::default();
        measures.record_flush(environment.clock.monotonic());
        measures
    }

    pub(crate) fn count_read(&self, mode: ReadMode) {
        let [linearizable, at_least, stale] = &self.reads;
        let counter = match mode {
            ReadMode::Linearizable => linearizable,
            ReadMode::AtLeast(_) => at_least,
            ReadMode::Stale(_) => stale,
        };
        counter.fetch_add(1, Relaxed);
    }

    pub(crate) fn record_flush(&self, now: Duration) {
        self.flushed_ms.store(u64::try_from(now.as_millis()).unwrap_or(u64::MAX), Relaxed);
    }
}

impl Node {
    /// The latency histograms of commits and read index rounds.
    pub fn measures(&self) -> &Measures {
        &self.shared.measures
    }

    /// The fsync latency of the log, for each batch.
    pub fn log_syncs(&self) -> &Histogram {
        self.shared.log.syncs()
    }

    /// How long entries took to be applied.
    pub fn applies(&self) -> &Histogram {
        self.shared.machine.applies()
    }

    /// The current counters, and the length of the proposal queue.
    pub fn counts(&self) -> Counts {
        let Measures { entries, proposals, reads, flushed_ms, .. } = &*self.shared.measures;
        let [linearizable, at_least, stale] = reads.each_ref().map(|counter| counter.load(Relaxed));
        let proposer = self.shared.proposer.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (waiting, waiting_bytes) = proposer.map_or((0, 0), |proposer| proposer.backlog());
        let now = self.shared.environment.clock.monotonic();
        let since_flush = now.saturating_sub(Duration::from_millis(flushed_ms.load(Relaxed)));
        Counts {
            entries: entries.load(Relaxed),
            proposals: proposals.load(Relaxed),
            linearizable,
            at_least,
            stale,
            waiting: waiting as u64,
            waiting_bytes: waiting_bytes as u64,
            since_flush_ms: u64::try_from(since_flush.as_millis()).unwrap_or(u64::MAX),
        }
    }
}
