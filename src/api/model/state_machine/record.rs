//! Records: values with the metadata that the core maintains: MVCC revisions, expiry (TTL), index entries and references.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::{Key, key::unescape, keyspace, transaction::NumberField, zero_copy};

/// A value with its versions, times, index entries and references.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The value.
    #[serde(deserialize_with = "zero_copy::deserialize")]
    pub value: Bytes,
    /// The revision of the transaction that created the record.
    pub create_revision: u64,
    /// The revision of the transaction that last wrote it.
    pub mod_revision: u64,
    /// 1 when it was created, and 1 more after each write.
    pub version: u64,
    /// Wall time of creation at the leader, in milliseconds since 1970.
    pub created_at_ms: u64,
    /// Wall time of the last write at the leader, in milliseconds since 1970.
    pub updated_at_ms: u64,
    /// Log time at which the record expires, in milliseconds; `None` if it does not.
    pub expires_at_ms: Option<u64>,
    /// The index entries that this record owns.
    pub entries: Vec<Entry>,
    /// The records that this one references.
    pub references: Vec<Reference>,
}

impl Record {
    /// One of the numbers that a transaction can compare.
    pub fn number(&self, field: NumberField) -> u64 {
        match field {
            NumberField::Version => self.version,
            NumberField::CreateRevision => self.create_revision,
            NumberField::ModRevision => self.mod_revision,
        }
    }

    /// A copy that owns its memory. The original may be a slice of a larger buffer, which it keeps alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        let reference = |reference: &Reference| Reference { key: reference.key.detached(), ..*reference };
        Self {
            value: Bytes::copy_from_slice(&self.value),
            entries: self.entries.iter().map(Entry::detached).collect(),
            references: self.references.iter().map(reference).collect(),
            ..*self
        }
    }
}

/// One index entry of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The index: a scope of `keyspace::ENTRIES`, or of `keyspace::UNIQUE` if unique.
    pub scope: u32,
    /// The key in the index.
    #[serde(deserialize_with = "zero_copy::deserialize")]
    pub key: Bytes,
    /// Data in the index itself, which an index read returns without reading the record.
    #[serde(deserialize_with = "zero_copy::deserialize")]
    pub payload: Bytes,
    /// Whether the transaction is refused if another record has an entry with the same key.
    pub unique: bool,
}

impl Entry {
    /// A copy that owns its memory.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self { key: Bytes::copy_from_slice(&self.key), payload: Bytes::copy_from_slice(&self.payload), ..*self }
    }

    /// Whether the entry belongs to one of the [`keyspace::QUEUE_INDEXES`].
    pub fn is_queued(&self) -> bool {
        !self.unique && keyspace::QUEUE_INDEXES.contains(&self.scope)
    }

    /// Whether the core orders the entry by the revision of its record.
    pub fn is_ordered_by_arrival(&self) -> bool {
        !self.unique && (keyspace::ARRIVAL_INDEXES.start..keyspace::QUEUE_INDEXES.end).contains(&self.scope)
    }

    /// The name of the queue that the entry is in; `None` for an entry of another kind of index.
    pub fn queue(&self) -> Option<Vec<u8>> {
        let (queue, _) = self.is_queued().then(|| unescape(&self.key))??;
        Some(queue)
    }

    /// The position of a queue entry among those written by one transaction; `None` for an entry of another kind of index.
    pub fn ordinal(&self) -> Option<u32> {
        self.key.last_chunk().filter(|_| self.is_queued()).copied().map(u32::from_be_bytes)
    }
}

/// A reference to a record that must exist as long as this one does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The referenced record.
    pub key: Key,
    /// What happens when the referenced record is deleted.
    pub mode: ReferenceMode,
}

/// What happens when a referenced record is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferenceMode {
    /// The referencing record is deleted, too.
    Cascade,
    /// The deletion is refused while the referencing record exists.
    Restrict,
}
