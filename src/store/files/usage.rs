//! Space accounting: how much of the data files is live, and when it is worth compacting the base.
//!
//! The maps say how many pairs and bytes each scope has in the files, and the core's accounts say how many are live.
//! The rest is garbage, be it overwritten, deleted or dropped. The accounts count logical bytes, so the difference
//! between logical and stored size is measured on the base, which holds exactly the live pairs of its checkpoint.

use std::collections::BTreeMap;

use meshstore_api::error::Fault;

use super::{FileSet, format::ScopeSize, parts::part_bytes, set::scopes_of};
use crate::{
    Options,
    integrity::{Auditor, ScopeAccount},
};

/// The base is compacted when runs or garbage have reached this fraction (1/4) of the live bytes. A smaller fraction would save
/// space, but increase write amplification.
const CHANGED_DIVISOR: u64 = 4;
/// Writes during a compaction may add this fraction (1/8) of the live bytes.
pub(super) const BACKLOG_DIVISOR: u64 = 8;

/// The space that a set of files takes on disk, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    file_bytes: u64,
    run_bytes: u64,
    garbage_bytes: u64,
    largest_part_bytes: u64,
}

impl Usage {
    pub(crate) fn of(set: &FileSet, auditor: &dyn Auditor) -> Result<Self, Fault> {
        let file_bytes = set.bytes();
        Ok(Self {
            file_bytes,
            run_bytes: set.runs.iter().map(|run| run.bytes).sum(),
            garbage_bytes: scale(raw_garbage(set, auditor)?, file_bytes, set.raw_bytes()).min(file_bytes),
            largest_part_bytes: set.parts.iter().map(|part| part.bytes).max().unwrap_or(0),
        })
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.file_bytes - self.garbage_bytes
    }

    pub(crate) fn garbage_bytes(&self) -> u64 {
        self.garbage_bytes
    }

    /// The size at which new parts are cut.
    pub(crate) fn part_bytes(&self, options: &Options) -> u64 {
        part_bytes(options.flush_bytes, self.live_bytes())
    }

    /// The temporary space of a compaction: one key range, and what the runs add to the base, since they stay until the end.
    pub(crate) fn compaction_bytes(&self, options: &Options) -> u64 {
        let range_bytes = self.largest_part_bytes + self.part_bytes(options) / 2;
        let growth_bytes = self.run_bytes.saturating_sub(self.garbage_bytes);
        (range_bytes + growth_bytes).min(self.live_bytes())
    }

    /// Whether the base should be compacted to save space, regardless of how much disk space is free.
    pub(crate) fn is_wasteful(&self) -> bool {
        self.changed_bytes() > 0 && self.changed_bytes() >= self.live_bytes() / CHANGED_DIVISOR
    }

    /// Whether so little has changed that a compaction can wait in any case.
    pub(crate) fn is_negligible(&self, options: &Options) -> bool {
        self.run_bytes.max(2 * self.garbage_bytes) < options.compact_bytes
    }

    /// Whether the base must be compacted now, so that the spare bytes on the disk suffice for the writes that arrive meanwhile.
    pub(crate) fn is_tight(&self, spare_bytes: u64) -> bool {
        2 * self.changed_bytes() > spare_bytes
    }

    /// How much may be written during a compaction that begins with these spare bytes.
    pub(crate) fn backlog_bytes(&self, options: &Options, spare_bytes: u64) -> u64 {
        (self.live_bytes() / BACKLOG_DIVISOR).max(options.flush_bytes as u64).min(spare_bytes / 2)
    }

    fn changed_bytes(&self) -> u64 {
        self.run_bytes.max(self.garbage_bytes)
    }
}

/// `value * numerator / denominator`, without overflow.
pub(crate) fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(numerator) / u128::from(denominator.max(1))).unwrap_or(u64::MAX)
}

/// The size of all pairs that are not live, before compression.
fn raw_garbage(set: &FileSet, auditor: &dyn Auditor) -> Result<u64, Fault> {
    let Some(checkpoint) = &set.checkpoint else { return Ok(0) };
    let accounts = auditor.begin(&checkpoint.meta)?;
    let base_accounts = set.base_checkpoint.as_ref().map(|checkpoint| auditor.begin(&checkpoint.meta)).transpose()?;
    let in_base: BTreeMap<_, _> = scopes_of(set.parts.iter()).map(|scope| (scope.prefix.clone(), scope)).collect();
    let sample = |scope: &ScopeSize| {
        let stored = in_base.get(&scope.prefix)?;
        let account = base_accounts.as_ref()?.account(&scope.prefix)?;
        // The counts differ while the base is being compacted.
        (stored.pairs == account.pairs && account.pairs > 0).then_some(Sample { raw_bytes: stored.raw_bytes, account })
    };
    let garbage = |scope: ScopeSize| match accounts.account(&scope.prefix) {
        _ if !accounts.is_live(&scope.prefix) => scope.raw_bytes,
        // Only a run can supersede a pair.
        Some(live) if !set.runs.is_empty() => superseded_bytes(&scope, live, sample(&scope)),
        _ => 0,
    };
    Ok(set.scopes().map(garbage).sum())
}

/// The stored size and the accounted size of the same set of pairs.
#[derive(Clone, Copy)]
struct Sample {
    raw_bytes: u64,
    account: ScopeAccount,
}

/// The size of the overwritten and deleted pairs of a scope. Their number is exact; without a sample they are assumed
/// to be of average size.
fn superseded_bytes(stored: &ScopeSize, live: ScopeAccount, sample: Option<Sample>) -> u64 {
    let superseded = stored.pairs.saturating_sub(live.pairs);
    let Some(sample) = sample.filter(|_| superseded > 0) else {
        return scale(stored.raw_bytes, superseded, stored.pairs);
    };
    let for_live_pairs = |bytes| scale(bytes, live.pairs, sample.account.pairs);
    let live_bytes =
        (live.bytes + for_live_pairs(sample.raw_bytes)).saturating_sub(for_live_pairs(sample.account.bytes));
    stored.raw_bytes.saturating_sub(live_bytes).max(superseded)
}
