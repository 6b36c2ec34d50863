//! Finds replicas whose state differs from the others'.
//!
//! Each replica records the hash of its state at the same log indexes. The leader collects the voters' hashes, and
//! writes the majority's hash to the log. A replica that recorded a different hash at that index has diverged.
//!
//! * The result goes through the log so that every replica learns it at the same index, before it serves anything
//!   later. The verdict is never delivered by a peer RPC, which could be lost, or forged to make a node rebuild its
//!   data.
//! * A majority of *all* voters is required, not just of the responding ones: two of five voters that agree on a wrong
//!   state must not outvote a third. Without a majority nothing is written, and no replica is marked as diverged.
//! * The hash covers all stored pairs, index entries included. It does not detect a bit flip in a record at rest until
//!   that record is written again; checksums detect the flip when the record is read.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use meshstore_api::model::{Key, ScopeId, keyspace};
use meshstore_core::{Change, Commit};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// How many hashes are kept: older indexes can no longer be compared.
const MAX_HASHES: usize = 64;

/// The hash of the state at a log index. Frozen (kind `StateCheck`, version 1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The log index.
    pub index: u64,
    /// The hash of the state after that entry.
    pub hash: u128,
}

/// A mismatch between this replica's state hash and the majority's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Diverged {
    /// The log index.
    pub index: u64,
    /// The hash of this replica.
    pub own: u128,
    /// The hash of the majority.
    pub agreed: u128,
}

/// The hashes that this replica has recorded, and whether it has diverged.
pub struct Checks {
    every: u64,
    hashes: Mutex<BTreeMap<u64, u128>>,
    diverged: watch::Sender<Option<Diverged>>,
}

impl Checks {
    /// Records the state hash at every index divisible by `every`.
    pub fn new(every: u64) -> Self {
        Self { every: every.max(1), hashes: Mutex::default(), diverged: watch::Sender::new(None) }
    }

    /// The last index up to `applied` at which the hash is recorded; `None` before the first.
    pub fn last_due(&self, applied: u64) -> Option<u64> {
        Some(applied - applied % self.every).filter(|index| *index > 0)
    }

    /// Whether the hash has to be recorded at this index.
    pub fn is_due(&self, index: u64) -> bool {
        index.is_multiple_of(self.every)
    }

    fn hashes(&self) -> MutexGuard<'_, BTreeMap<u64, u128>> {
        self.hashes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the hash at an index.
    pub fn note(&self, index: u64, hash: u128) {
        let mut hashes = self.hashes();
        hashes.insert(index, hash);
        while hashes.len() > MAX_HASHES {
            hashes.pop_first();
        }
    }

    /// The hash that was recorded at an index; `None` if that index is not applied yet, or its hash was evicted.
    pub fn noted(&self, index: u64) -> Option<u128> {
        self.hashes().get(&index).copied()
    }

    /// Searches an entry's commits for a hash that a majority agreed on, and compares it with this replica's.
    pub fn committed(&self, commits: &[Commit]) {
        for change in commits.iter().flat_map(|commit| &commit.changes) {
            if let Change::Record { key, new: Some(record), .. } = change
                && *key == Self::key()
                && let Ok(agreed) = codec::decode::<Check>(Kind::StateCheck, &record.value)
            {
                self.compare_with_majority(agreed);
            }
        }
    }

    fn compare_with_majority(&self, Check { index, hash }: Check) {
        let Some(local) = self.noted(index).filter(|local| *local != hash) else { return };
        // Only the first difference is kept: the later ones follow from it.
        self.diverged.send_if_modified(|diverged| {
            let first = diverged.is_none();
            diverged.get_or_insert(Diverged { index, own: local, agreed: hash });
            first
        });
    }

    /// A watch on whether this replica has diverged.
    pub fn diverged(&self) -> watch::Receiver<Option<Diverged>> {
        self.diverged.subscribe()
    }

    /// The key of the record that has the agreed hash.
    pub fn key() -> Key {
        ScopeId::new(keyspace::STATE_CHECKS, keyspace::NO_SCOPE).key(b"agreed")
    }

    /// Encodes an agreed hash as the value of the record at [`Self::key`].
    pub fn value(check: &Check) -> Bytes {
        codec::encode(Kind::StateCheck, check)
    }
}

/// The result of comparing the voters' hashes at one index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A majority of all voters has this hash.
    Agreed(u128),
    /// Too few have responded.
    Open,
    /// No hash can get a majority any more.
    Split,
}

/// Compares the hashes of those voters that have responded.
pub fn judge(voters: usize, hashes: impl IntoIterator<Item = u128>) -> Verdict {
    let mut counts: BTreeMap<u128, usize> = BTreeMap::new();
    let mut responded = 0;
    for hash in hashes {
        *counts.entry(hash).or_default() += 1;
        responded += 1;
    }
    let Some((hash, votes)) = counts.into_iter().max_by_key(|(_, count)| *count) else { return Verdict::Open };
    if votes > voters / 2 {
        Verdict::Agreed(hash)
    } else if votes + voters.saturating_sub(responded) > voters / 2 {
        Verdict::Open
    } else {
        Verdict::Split
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_of_all_voters_decides() {
        assert_eq!(judge(3, []), Verdict::Open);
        assert_eq!(judge(3, [7]), Verdict::Open);
        assert_eq!(judge(3, [7, 7]), Verdict::Agreed(7));
        assert_eq!(judge(3, [7, 8]), Verdict::Open);
        assert_eq!(judge(3, [7, 8, 7]), Verdict::Agreed(7));
        assert_eq!(judge(3, [7, 8, 9]), Verdict::Split);
        assert_eq!(judge(5, [7, 7, 8, 8]), Verdict::Open);
        assert_eq!(judge(5, [7, 7, 8, 8, 9]), Verdict::Split);
        assert_eq!(judge(2, [7, 8]), Verdict::Split);
        assert_eq!(judge(1, [7]), Verdict::Agreed(7));
    }

    #[test]
    fn a_node_that_recorded_a_different_hash_has_diverged() {
        let checks = Checks::new(10);
        assert!(checks.is_due(20) && !checks.is_due(21));
        assert_eq!((checks.last_due(9), checks.last_due(10), checks.last_due(29)), (None, Some(10), Some(20)));
        checks.note(10, 1);
        checks.note(20, 2);
        let mut diverged = checks.diverged();
        checks.compare_with_majority(Check { index: 10, hash: 1 });
        checks.compare_with_majority(Check { index: 30, hash: 9 });
        assert_eq!(*diverged.borrow_and_update(), None);
        checks.compare_with_majority(Check { index: 20, hash: 3 });
        checks.compare_with_majority(Check { index: 10, hash: 4 });
        assert_eq!(*diverged.borrow_and_update(), Some(Diverged { index: 20, own: 2, agreed: 3 }));
    }

    #[test]
    fn only_the_newest_hashes_are_kept() {
        let checks = Checks::new(1);
        for index in 1..=MAX_HASHES as u64 + 5 {
            checks.note(index, u128::from(index));
        }
        assert_eq!((checks.noted(5), checks.noted(6)), (None, Some(6)));
    }
}
