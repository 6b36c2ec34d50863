//! The records that the compares of a transaction have read. Most are compared again or replaced, and are decoded only once.

use hashbrown::HashTable;
use meshstore_api::model::{Key, Record};
use xxhash_rust::xxh3::xxh3_64;

use crate::scope;

/// No further record is kept after this many bytes. That never changes what a transaction reads.
const MAX_BYTES: usize = 1 << 20;

/// Records as they were before the transaction. One that is to be replaced is taken out, so none is ever outdated.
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

    /// Keeps a record that is not here yet, if there is memory for it.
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
