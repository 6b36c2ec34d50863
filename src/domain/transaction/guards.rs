//! The guards that a transaction's writes add to its commit.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::model::{
    Key,
    transaction::{Compare, NumberField, Relation},
};
use meshstore_core::index_range;
use meshstore_store::codec;

/// Upper bound on the encoded size of a compare without its key, in bytes.
const COMPARE_BYTES: usize = 32;

/// Conditions on committed records, merged by key.
#[derive(Clone, Debug, Default)]
pub(super) struct GuardSet {
    /// The expected `mod_revision` of each record; 0 means that it must not exist.
    pub(super) records: BTreeMap<Key, u64>,
    /// For each record whether it must exist.
    pub(super) exists: BTreeMap<Key, bool>,
    pub(super) others: Vec<Compare>,
    /// Approximate encoded size.
    pub(super) bytes: usize,
}

impl GuardSet {
    /// The number of compares, if the ranges of indexes are [widened](index_range::widen).
    pub(super) fn len(&self) -> usize {
        let (ranges, others): (Vec<_>, Vec<_>) = self.others.iter().partition(|guard| index_range::is_guard(guard));
        let indexes: BTreeSet<_> = ranges.into_iter().map(Compare::scope).collect();
        self.records.len() + self.exists.len() + others.len() + indexes.len()
    }

    /// Checks that `other` can be added. Errors: a key for which the two expect different states.
    pub(super) fn check(&self, other: &Self) -> Result<(), Key> {
        let differs = |key: &&Key| {
            let records = self.records.get(*key);
            let exists = self.exists.get(*key);
            records.zip(other.records.get(*key)).is_some_and(|(left, right)| left != right)
                || exists.zip(other.exists.get(*key)).is_some_and(|(left, right)| left != right)
        };
        match other.records.keys().chain(other.exists.keys()).find(differs) {
            Some(key) => Err(key.clone()),
            None => Ok(()),
        }
    }

    /// Adds conditions that [`check`](Self::check) has accepted.
    pub(super) fn merge(&mut self, other: Self) {
        let Self { records, exists, others, .. } = other;
        let records = records.into_iter().map(|(key, revision)| Compare::written_at(key, revision));
        let exists = exists.into_iter().map(|(key, exists)| Compare::Exists { key, exists });
        for compare in records.chain(exists).chain(others) {
            // It cannot fail: `check` has found no contradiction.
            let _ = self.add(compare);
        }
    }

    /// Adds a compare. Errors: the key for which another write expects a different state.
    pub(super) fn add(&mut self, compare: Compare) -> Result<(), Key> {
        match compare {
            Compare::Number { key, field: NumberField::ModRevision, relation: Relation::Equal, to } => {
                let bytes = key.as_bytes().len() + COMPARE_BYTES;
                match self.records.insert(key.clone(), to) {
                    Some(before) if before != to => return Err(key),
                    Some(_) => {}
                    None => self.bytes += bytes,
                }
            }
            Compare::Exists { key, exists } => {
                let bytes = key.as_bytes().len() + COMPARE_BYTES;
                match self.exists.insert(key.clone(), exists) {
                    Some(before) if before != exists => return Err(key),
                    Some(_) => {}
                    None => self.bytes += bytes,
                }
            }
            other if self.others.contains(&other) => {}
            other => {
                self.bytes += codec::payload_len(&other);
                self.others.push(other);
            }
        }
        Ok(())
    }
}
