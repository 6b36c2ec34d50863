//! A cache of the records that a transaction's compares have read. Most of them are compared again or replaced, and the
//! cache avoids decoding them twice.

use hashbrown::HashTable;
use meshstore_api::model::{Key, Record};
use xxhash_rust::xxh3::xxh3_64;

use crate::scope;

/// No further record is cached after this many bytes. That never changes what a transaction reads.
const MAX_BYTES: usize = 1 << 20;

/// Records as they were before the transaction. A record is removed from the cache before it is replaced, so none is
/// ever stale.
#[derive(Default)]
pub(crate) struct ComparedRecords {
    records: HashTable<Box<ComparedRecord>>,
    bytes: usize,
}

struct ComparedRecord {
    /// The hash of the key, kept for when the table grows.
    hash: u64,
    key: Key,
    record: Record,
}

impl ComparedRecords {
    pub(crate) fn get(&self, key: &Key) -> Option<&Record> {
        self.records.find(hash(key), |compared| compared.key == *key).map(|compared| &compared.record)
    }

    /// Caches a record that is not cached yet, unless the cache is full.
    pub(crate) fn keep(&mut self, key: &Key, record: Record) {
        self.bytes += size_of::<ComparedRecord>() + scope::answer_bytes(key.as_bytes(), &record);
        if self.bytes <= MAX_BYTES {
            let compared = Box::new(ComparedRecord { hash: hash(key), key: key.clone(), record });
            self.records.insert_unique(compared.hash, compared, |compared| compared.hash);
        }
    }

    pub(crate) fn take(&mut self, key: &Key) -> Option<Record> {
        let (compared, _) = self.records.find_entry(hash(key), |compared| compared.key == *key).ok()?.remove();
        Some(compared.record)
    }
}

fn hash(key: &Key) -> u64 {
    xxh3_64(key.as_bytes())
}
