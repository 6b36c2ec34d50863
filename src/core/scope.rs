//! Scopes and their accounts: number of keys, bytes, hash and last change.
//!
//! A dropped scope disappears at once, and its number is never reused. Its bytes are reclaimed later by each node on
//! its own, so they do not count in the state hash.

use std::cell::Cell;

use meshstore_api::model::{Record, ReferenceMode, ScopeId, key::PREFIX_BYTES, keyspace, transaction::ScopeSettings};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::constants::KEY_OVERHEAD_BYTES;

/// A scope, with its settings and account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The revision that created it; 0 for a permanent scope.
    pub incarnation: u64,
    /// Its settings.
    pub settings: ScopeSettings,
    /// Its account.
    pub account: Account,
}

/// Totals over the pairs of a scope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// Number of keys.
    pub count: u64,
    /// Bytes of keys and values, and 64 more for each key.
    pub bytes: u64,
    /// Wrapping sum of the hashes of all pairs, computed from their logical fields.
    pub hash: u128,
    /// The revision of the last change that readers can see.
    pub last_revision: u64,
}

/// The contribution of one pair to an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weight {
    /// Its bytes.
    pub bytes: u64,
    /// Its hash.
    pub hash: u128,
}

/// A change of an account.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delta {
    /// Keys added minus keys removed.
    pub count: i64,
    /// Bytes added minus bytes removed.
    pub bytes: i64,
    /// Hashes added minus hashes removed, wrapping.
    pub hash: u128,
    /// Whether readers can see the change.
    pub visible: bool,
}

impl Delta {
    /// Adds a pair.
    pub fn add(&mut self, weight: Weight) {
        self.count += 1;
        self.bytes += weight.bytes.cast_signed();
        self.hash = self.hash.wrapping_add(weight.hash);
    }

    /// Removes a pair.
    pub fn subtract(&mut self, weight: Weight) {
        self.count -= 1;
        self.bytes -= weight.bytes.cast_signed();
        self.hash = self.hash.wrapping_sub(weight.hash);
    }
}

impl Account {
    /// The account after a change at `revision`.
    pub fn changed(self, delta: &Delta, revision: u64) -> Self {
        Self {
            count: self.count.saturating_add_signed(delta.count),
            bytes: self.bytes.saturating_add_signed(delta.bytes),
            hash: self.hash.wrapping_add(delta.hash),
            last_revision: if delta.visible { revision } else { self.last_revision },
        }
    }
}

/// Whether a scope always exists, without being created.
pub fn is_permanent(scope: ScopeId) -> bool {
    scope.scope < keyspace::FIRST_DYNAMIC_SCOPE
}

/// The weight of a record. `key` is its full key, with the scope.
pub fn weigh_record(key: &[u8], record: &Record) -> Weight {
    let mut canonical = Canonical::new();
    canonical.bytes(key);
    canonical.bytes(&record.value);
    canonical.numbers([
        record.create_revision,
        record.mod_revision,
        record.version,
        record.created_at_ms,
        record.updated_at_ms,
        record.expires_at_ms.map_or(0, |at| at.saturating_add(1)),
        record.entries.len() as u64,
    ]);
    for entry in &record.entries {
        canonical.number(u64::from(entry.scope));
        canonical.bytes(&entry.key);
        canonical.bytes(&entry.payload);
        canonical.number(u64::from(entry.unique));
    }
    canonical.number(record.references.len() as u64);
    for reference in &record.references {
        canonical.bytes(reference.key.as_bytes());
        canonical.number(match reference.mode {
            ReferenceMode::Cascade => 0,
            ReferenceMode::Restrict => 1,
        });
    }
    canonical.weigh(key, record.value.len())
}

/// The size of a record in a result, in bytes. It does not depend on how the record is stored, so it is the same on every node.
pub fn answer_bytes(key: &[u8], record: &Record) -> usize {
    let entries = record.entries.iter().map(|entry| entry.key.len() + entry.payload.len() + 16);
    let references = record.references.iter().map(|reference| reference.key.as_bytes().len() + 16);
    key.len() + record.value.len() + 64 + entries.sum::<usize>() + references.sum::<usize>()
}

/// The weight of a derived pair: an index entry, a referrer or an expiry.
pub fn weigh_derived(key: &[u8], value: &[u8]) -> Weight {
    let mut canonical = Canonical::new();
    canonical.bytes(key);
    canonical.bytes(value);
    canonical.weigh(key, value.len())
}

/// The canonical form of a pair, which is hashed. Frozen: it may never change, or state hashes of different releases would
/// differ.
struct Canonical(Vec<u8>);

thread_local! {
    /// The reusable buffer of the thread's last [`Canonical`], unless it was larger than [`SCRATCH_BYTES`].
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}
const SCRATCH_BYTES: usize = 64 << 10;

impl Canonical {
    fn new() -> Self {
        let mut buffer = SCRATCH.take();
        buffer.clear();
        Self(buffer)
    }

    fn number(&mut self, number: u64) {
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        self.0.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    fn weigh(self, key: &[u8], value_bytes: usize) -> Weight {
        let key_bytes = key.len().saturating_sub(PREFIX_BYTES) as u64;
        let hash = xxh3_128(&self.0);
        if self.0.capacity() <= SCRATCH_BYTES {
            SCRATCH.set(self.0);
        }
        Weight { bytes: key_bytes + value_bytes as u64 + KEY_OVERHEAD_BYTES, hash }
    }
}
