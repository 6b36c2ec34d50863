//! Epochs: each restore or recovery begins a new epoch, at a revision above any that the lost cluster may have issued.
//!
//! A backup cannot know what happened after it, or how often it was restored. So the first revision of an epoch comes from the
//! wall clock, which advances faster than any cluster writes. A record of the skipped range lets reads and watches refuse its
//! revisions: they belong to a history that is lost.
//!
//! An import from etcd skips revisions, too. It loses nothing, so it begins no epoch, and its record only keeps the skipped range
//! from counting as writes.

use std::cmp::Reverse;

use bytes::Bytes;
use meshstore_api::{
    Result,
    model::{
        ScopeId,
        key::prefix_end,
        keyspace,
        transaction::{Operation, Put, Transaction},
    },
};

use crate::{View, constants::RAISED_REVISION};

/// The scope with a record for each epoch. Its last change is at the first revision of the current epoch.
pub const SCOPE: ScopeId = ScopeId::new(keyspace::EPOCHS, keyspace::NO_SCOPE);
/// The scope and the key prefix of a record for each import that has raised the revision.
const IMPORTS: ScopeId = ScopeId::new(keyspace::ETCD, keyspace::NO_SCOPE);
const IMPORT_PREFIX: &[u8] = b"import/";

/// 2020-01-01, in milliseconds since 1970. Frozen, like `REVISIONS_PER_MS`: together they order the epochs of all
/// releases.
const ORIGIN_MS: u64 = 1_577_836_800_000;
/// Exceeds the write rate of any cluster. Revisions stay below [`RAISED_REVISION`], and so exact in JSON, until the year 2162.
const REVISIONS_PER_MS: u64 = 1_000;
/// How far the revision jumps if the clock is unusable.
pub const JUMP_WITHOUT_CLOCK: u64 = 1 << 32;

/// The revision that corresponds to a time; `None` if the clock must be wrong.
pub fn revision_at(wall_ms: u64) -> Option<u64> {
    wall_ms.checked_sub(ORIGIN_MS)?.checked_mul(REVISIONS_PER_MS).filter(|revision| *revision < RAISED_REVISION)
}

/// The first revision of an epoch that begins now. `used` is the highest revision known to have been issued.
pub fn first_revision(used: u64, wall_ms: u64) -> u64 {
    // Deliberately not the maximum of the two: an epoch that began ahead of the clock would have higher revisions than
    // the next epoch.
    revision_at(wall_ms).filter(|revision| *revision > used).unwrap_or(used.saturating_add(JUMP_WITHOUT_CLOCK))
}

/// The first transaction of an epoch that continues from the revision `last_kept`.
pub fn begin(last_kept: u64) -> Transaction {
    let key = SCOPE.key(&last_kept.to_be_bytes());
    Transaction::blind(vec![Operation::Put { key, put: Put::value(Bytes::new()) }])
}

/// The operation that records an import, for the transaction that raises the revision from `last_used`.
pub fn record_import(last_used: u64) -> Operation {
    let key = IMPORTS.key(&[IMPORT_PREFIX, &last_used.to_be_bytes()].concat());
    Operation::Put { key, put: Put::value(Bytes::new()) }
}

/// The first revision of the current epoch; 0 if no restore or recovery is recorded.
pub fn start(view: &View) -> Result<u64> {
    Ok(view.records_back(SCOPE, &[], None, 1)?.first().map_or(0, |(_, record)| record.mod_revision))
}

/// The revision that lies `count` revisions before that of the view, not counting those that restores, recoveries and imports have
/// skipped.
pub fn revision_before(view: &View, count: u64) -> Result<u64> {
    let mut revision = view.revision().saturating_sub(count);
    let mut jumps = view.records(SCOPE, &[], None, usize::MAX)?;
    jumps.extend(view.records(IMPORTS, IMPORT_PREFIX, prefix_end(IMPORT_PREFIX).as_deref(), usize::MAX)?);
    jumps.sort_by_key(|(_, record)| Reverse(record.mod_revision));
    for (key, record) in jumps {
        if revision >= record.mod_revision {
            break;
        }
        let last_kept = key.user_bytes().last_chunk().copied().map_or(0, u64::from_be_bytes);
        revision = revision.saturating_sub(record.mod_revision.saturating_sub(last_kept + 1));
    }
    Ok(revision)
}

/// Whether a restore or a recovery has skipped a revision.
pub(crate) fn is_skipped(view: &View, revision: u64) -> Result<bool> {
    let begun_before = view.records_back(SCOPE, &[], Some(&revision.to_be_bytes()), 1)?;
    Ok(begun_before.first().is_some_and(|(_, record)| revision < record.mod_revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn a_later_epoch_is_above_an_earlier_one_whichever_backup_is_restored() {
        let first = first_revision(7, NOW_MS);
        let of_the_first = first_revision(first + 900, NOW_MS + 1);
        let of_the_same_backup = first_revision(7, NOW_MS + 2);
        assert_eq!([first, of_the_first, of_the_same_backup], [0, 1_000, 2_000].map(|more| 222_163_200_000_000 + more));
    }

    #[test]
    fn a_wrong_clock_never_lowers_the_revision() {
        let used = first_revision(7, NOW_MS);
        for wall_ms in [0, NOW_MS - 1, NOW_MS, NOW_MS * 100, u64::MAX] {
            assert_eq!(first_revision(used, wall_ms), used + JUMP_WITHOUT_CLOCK);
        }
    }
}
