//! Queue indexes: indexes that are ordered by arrival, and counted.
//!
//! A layer cannot know the revision that its transaction will get, and a guarded counter would make all senders
//! conflict. So apply puts the revision of a record into the keys of its queue entries. The revision is that of the
//! record's last write: `Reindex` moves a record from one queue index to another and keeps its position.
//!
//! Apply also counts the entries of each queue. A layer could not do that, since records are also deleted by cascades
//! and expiry.

use bytes::{BufMut, Bytes};
use meshstore_api::model::{ScopeId, keyspace};

/// The scope of the lengths of all queues.
pub(crate) const LENGTHS: ScopeId = ScopeId::new(keyspace::QUEUE_LENGTHS, keyspace::NO_SCOPE);
const ORDINAL_BYTES: usize = 4;

/// How many entries a queue has in each queue index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueLengths(Vec<IndexLength>);

/// The number of entries that a queue has in one index. `QueueLengths` keeps these sorted by index number.
#[derive(Clone, Debug, PartialEq, Eq)]
struct IndexLength {
    index: u32,
    entries: u64,
}

impl QueueLengths {
    /// The number of entries in one index.
    pub fn of(&self, index: u32) -> u64 {
        self.0.iter().find(|length| length.index == index).map_or(0, |length| length.entries)
    }

    /// The number of entries in all indexes.
    pub fn total(&self) -> u64 {
        self.0.iter().map(|length| length.entries).sum()
    }

    pub(crate) fn add(&mut self, index: u32, delta: i64) {
        let position = self.0.partition_point(|length| length.index < index);
        match self.0.get_mut(position).filter(|length| length.index == index) {
            Some(length) => {
                length.entries = length.entries.saturating_add_signed(delta);
                if length.entries == 0 {
                    self.0.remove(position);
                }
            }
            None if delta > 0 => self.0.insert(position, IndexLength { index, entries: delta.unsigned_abs() }),
            None => {}
        }
    }

    pub(crate) fn decode(mut value: &[u8]) -> Self {
        let mut lengths = Vec::new();
        while let Some((index, rest)) = value.split_first_chunk()
            && let Some((entries, rest)) = rest.split_first_chunk()
        {
            lengths.push(IndexLength { index: u32::from_be_bytes(*index), entries: u64::from_be_bytes(*entries) });
            value = rest;
        }
        Self(lengths)
    }

    /// The stored value; `None` for an empty queue, which has none. Frozen.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        let mut value = Vec::with_capacity(12 * self.0.len());
        for length in &self.0 {
            value.put_u32(length.index);
            value.put_u64(length.entries);
        }
        (!value.is_empty()).then(|| value.into())
    }
}

/// The key of a queue entry as it is stored: with the revision before the ordinal.
pub(crate) fn stamped(entry_key: &[u8], revision: u64) -> Vec<u8> {
    let (prefix, ordinal) = entry_key.split_at(entry_key.len().saturating_sub(ORDINAL_BYTES));
    let mut key = Vec::with_capacity(entry_key.len() + size_of_val(&revision));
    key.put_slice(prefix);
    key.put_u64(revision);
    key.put_slice(ordinal);
    key
}

/// The key of the pair with the lengths of a queue.
pub(crate) fn lengths_key(queue: &[u8]) -> Bytes {
    [&LENGTHS.prefix(), queue].concat().into()
}
