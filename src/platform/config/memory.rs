//! Divides the memory of a node among its caches, buffers and calls.
//!
//! Each share is a fixed fraction of the limit, up to its default. With a limit of 2 GiB or more, all shares have their
//! defaults. A share that is set in the configuration file is never changed.

use meshstore_api::limits;

use super::Config;
use crate::os::MemoryLimit;

const MIB: usize = 1 << 20;
/// The smallest limit for which shares are derived. A lower limit is treated as this one.
pub(super) const MIN_LIMIT_MIB: u64 = 128;
/// The minimum budget for calls. It fits the largest aggregation, however low the memory limit is.
const MIN_CALL_BYTES: usize = 64 * MIB;

/// Which sizes are derived from the memory limit: those that the file leaves unset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemorySizing {
    /// `node_memory_mib`, or else the detected limit.
    pub(super) limit: Option<MemoryLimit>,
    pub(super) derives_cache: bool,
    pub(super) derives_memtable: bool,
    pub(super) derives_watches: bool,
    pub(super) derives_calls: bool,
}

/// How much memory each part of a node may take, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The caches of data files and index: `cache_mib`.
    pub cache_bytes: usize,
    /// A memtable: `flush_mib`.
    pub memtable_bytes: usize,
    /// Recent changes for watchers: `watch_mib`.
    pub watch_bytes: usize,
    /// All calls: `memory_mib`.
    pub call_bytes: usize,
    /// The newest entries of the log.
    pub log_tail_bytes: usize,
    /// The memory retained for open views, on top of one memtable.
    pub view_bytes: usize,
    /// Decoded settings, and the matches of text searches.
    pub search_cache_bytes: usize,
    /// The uncommitted writes of interactive transactions.
    pub transaction_bytes: usize,
}

impl MemoryShares {
    /// The shares of a node that may use this many bytes.
    fn of(limit_bytes: u64) -> Self {
        let limit = usize::try_from(limit_bytes.max(MIN_LIMIT_MIB << 20)).unwrap_or(usize::MAX);
        let share = |divisor: usize, default: usize| (limit / divisor / MIB * MIB).min(default);
        // The binary, the maps of the data files and the buffers of background work do not shrink with the limit.
        let for_calls = limit.saturating_sub(256 * MIB) / 5 * 3 / MIB * MIB;
        Self {
            cache_bytes: share(16, 64 * MIB),
            memtable_bytes: share(16, 64 * MIB),
            watch_bytes: share(32, 64 * MIB),
            call_bytes: for_calls.clamp(MIN_CALL_BYTES, limits::MEMORY_BYTES),
            log_tail_bytes: share(64, 16 * MIB),
            view_bytes: share(32, 64 * MIB),
            search_cache_bytes: share(64, limits::SEARCH_CACHE_BYTES),
            transaction_bytes: share(8, limits::OPEN_TRANSACTIONS_BYTES),
        }
    }
}

impl Default for MemoryShares {
    /// The shares on a large machine.
    fn default() -> Self {
        Self::of(u64::MAX)
    }
}

impl Config {
    /// Uses the limit of the container or machine, unless `node_memory_mib` is set.
    pub fn with_detected_memory(mut self, detected: Option<MemoryLimit>) -> Self {
        self.memory.limit = self.memory.limit.or(detected);
        self
    }

    /// Derives the sizes that the file leaves unset from the memory limit, if one is known. Logs and returns the effective shares.
    pub fn fit_to_memory(&mut self) -> MemoryShares {
        let Some(limit) = self.memory.limit else { return self.shares(MemoryShares::default()) };
        let derived = MemoryShares::of(limit.bytes);
        if self.memory.derives_cache {
            self.cluster.storage.cache_bytes = derived.cache_bytes as u64;
        }
        if self.memory.derives_memtable {
            self.cluster.storage.flush_bytes = derived.memtable_bytes as u64;
        }
        if self.memory.derives_watches {
            self.cluster.limits.watch_bytes = derived.watch_bytes;
        }
        if self.memory.derives_calls {
            self.memory_bytes = derived.call_bytes;
        }
        let shares = self.shares(derived);
        log(limit, &shares);
        shares
    }

    /// The sizes of this configuration, and those of `derived` that have no setting.
    fn shares(&self, derived: MemoryShares) -> MemoryShares {
        MemoryShares {
            cache_bytes: usize::try_from(self.cluster.storage.cache_bytes).unwrap_or(usize::MAX),
            memtable_bytes: usize::try_from(self.cluster.storage.flush_bytes).unwrap_or(usize::MAX),
            watch_bytes: self.cluster.limits.watch_bytes,
            call_bytes: self.memory_bytes,
            ..derived
        }
    }
}

fn log(limit: MemoryLimit, shares: &MemoryShares) {
    let limit_mib = limit.bytes >> 20;
    tracing::info!(
        limit_mib,
        source = %limit.source,
        cache_mib = shares.cache_bytes / MIB,
        flush_mib = shares.memtable_bytes / MIB,
        watch_mib = shares.watch_bytes / MIB,
        memory_mib = shares.call_bytes / MIB,
        log_tail_mib = shares.log_tail_bytes / MIB,
        views_mib = shares.view_bytes / MIB,
        search_cache_mib = shares.search_cache_bytes / MIB,
        transactions_mib = shares.transaction_bytes / MIB,
        "sized caches and buffers for the memory limit"
    );
    let settings = [shares.cache_bytes, shares.memtable_bytes, shares.watch_bytes, shares.call_bytes];
    let total_mib = settings.into_iter().map(|bytes| (bytes / MIB) as u64).sum::<u64>();
    if total_mib > limit_mib {
        tracing::warn!(
            "cache_mib, flush_mib, watch_mib and memory_mib add up to {total_mib} MiB, but the node has {limit_mib} MiB and may \
             run out of memory; remove these settings so that they are derived, or give the node more memory"
        );
    }
}
