//! The compare-and-write transaction: a compare-and-swap (CAS) over many keys, like etcd's `Txn`. Every change of data is one.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::{Entry, Key, Reference, ScopeId, keyspace, zero_copy};

/// Executes the operations in `then` if all `compares` hold, and those in `otherwise` if not. It is atomic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions that choose the branch. If there are none, `then` is executed.
    pub compares: Vec<Compare>,
    /// Executed if all compares hold.
    pub then: Vec<Operation>,
    /// Executed if any compare does not hold.
    pub otherwise: Vec<Operation>,
}

impl Transaction {
    /// A transaction without conditions.
    pub fn blind(then: Vec<Operation>) -> Self {
        Self { then, ..Self::default() }
    }

    /// Whether the transaction may increase the amount of data. If disk space is low, such transactions are refused. Deletions,
    /// dropping a scope and setting the retention of documents do not count. For a transaction that deletes, its audit records
    /// do not count, either: otherwise nothing could be deleted when the disk is full.
    pub fn grows(&self) -> bool {
        let drops = |operation: &Operation| matches!(operation, Operation::DropScope { .. });
        if self.then.iter().any(drops) && self.otherwise.is_empty() {
            return false;
        }
        let frees_space = self.then.iter().any(|operation| operation.deletes() || operation.writes_retention());
        let counts =
            |operation: &&Operation| !(frees_space && (operation.writes_audit_trail() || operation.writes_retention()));
        self.then.iter().chain(&self.otherwise).filter(counts).any(Operation::grows)
    }
}

/// A condition on the state before the transaction. Frozen: new variants go at the end, behind a feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compare {
    /// Whether the key has a record.
    Exists {
        /// The key.
        key: Key,
        /// Whether it must exist.
        exists: bool,
    },
    /// Compares a numeric field of the key's record. All fields are 0 if the record does not exist.
    Number {
        /// The key.
        key: Key,
        /// The field to compare.
        field: NumberField,
        /// The required relation.
        relation: Relation,
        /// The right side of the comparison.
        to: u64,
    },
    /// Compares the value of the key's record, byte by byte. If the record does not exist, only `NotEqual` holds.
    Value {
        /// The key.
        key: Key,
        /// The required relation.
        relation: Relation,
        /// The right side of the comparison.
        to: Bytes,
    },
    /// Checks that the records in `start..end` have not changed since `count` of them were read at revision `since`: there are
    /// still as many, and none was written later. If there are more than 1,000, the whole scope must be unchanged.
    /// From feature level 26 on the range can be in an index: then the index entries are counted, and their records
    /// must be unchanged.
    Unchanged {
        /// The first key of the range.
        start: Key,
        /// The first key after the range, in the same scope, or the end of that scope.
        end: Bytes,
        /// The number of records that were read.
        count: u64,
        /// The revision that was read.
        since: u64,
    },
    /// Compares a numeric field of a whole scope. All fields are 0 if the scope does not exist.
    Scope {
        /// The scope.
        scope: ScopeId,
        /// The field to compare.
        field: ScopeField,
        /// The required relation.
        relation: Relation,
        /// The right side of the comparison.
        to: u64,
    },
    /// Whether the key has a record with exactly this index entry. It detects `Reindex`, which changes neither the record's
    /// revisions nor its version.
    HasEntry {
        /// The key.
        key: Key,
        /// The entry.
        entry: Entry,
    },
    /// Whether a queue has at most this many entries, in all [queue indexes](keyspace::QUEUE_INDEXES) together.
    QueueLength {
        /// The name of the queue.
        queue: Bytes,
        /// The greatest length for which the condition holds.
        at_most: u64,
    },
}

impl Compare {
    /// The condition that a record was last written at this revision; 0 if it must not exist.
    pub fn written_at(key: Key, revision: u64) -> Self {
        Self::Number { key, field: NumberField::ModRevision, relation: Relation::Equal, to: revision }
    }

    /// The scope to which the condition refers.
    pub fn scope(&self) -> ScopeId {
        match self {
            Self::Exists { key, .. }
            | Self::Number { key, .. }
            | Self::Value { key, .. }
            | Self::HasEntry { key, .. } => key.scope(),
            Self::QueueLength { .. } => ScopeId::new(keyspace::QUEUE_LENGTHS, keyspace::NO_SCOPE),
            Self::Unchanged { start, .. } => start.scope(),
            Self::Scope { scope, .. } => *scope,
        }
    }

    /// The condition that nothing in a scope has changed since a revision.
    pub fn unchanged_since(scope: ScopeId, revision: u64) -> Self {
        Self::Scope { scope, field: ScopeField::LastRevision, relation: Relation::LessOrEqual, to: revision }
    }
}

/// A numeric field of a record: its version or one of its revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NumberField {
    /// The number of writes, including the creation.
    Version,
    /// The revision that created it.
    CreateRevision,
    /// The revision of the last write.
    ModRevision,
}

/// A numeric field of a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScopeField {
    /// The number of keys.
    Count,
    /// The size in bytes, counted as key + value + 64 for each record.
    Bytes,
    /// The revision of the last change.
    LastRevision,
    /// The revision that created the scope; 0 for scopes that always exist.
    Incarnation,
}

/// The relation between the two sides of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// left = right
    Equal,
    /// left != right
    NotEqual,
    /// left < right
    Less,
    /// left <= right
    LessOrEqual,
    /// left > right
    Greater,
    /// left >= right
    GreaterOrEqual,
}

impl Relation {
    /// Whether the relation holds between `left` and `right`.
    pub fn holds<T: Ord + ?Sized>(self, left: &T, right: &T) -> bool {
        match self {
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Less => left < right,
            Self::LessOrEqual => left <= right,
            Self::Greater => left > right,
            Self::GreaterOrEqual => left >= right,
        }
    }
}

/// An operation of a transaction. Operations are executed in order, and each key can be written only once. Frozen: new variants
/// go at the end, behind a feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Creates or overwrites a record.
    Put {
        /// The key.
        key: Key,
        /// The new contents of the record.
        put: Put,
    },
    /// Creates a record with the key `prefix | revision u64 BE | ordinal u32 BE`. The ordinal is the position of the operation
    /// among those of this kind in the transaction.
    PutStamped {
        /// The beginning of the key.
        prefix: Key,
        /// The contents of the record.
        put: Put,
    },
    /// Adds to a number (i64, 8 bytes, big-endian; 0 if the record does not exist). Keeps the record's index entries,
    /// references and expiry.
    Add {
        /// The key.
        key: Key,
        /// The number to add.
        delta: i64,
        /// The minimum result.
        min: i64,
        /// The maximum result.
        max: i64,
    },
    /// Deletes a record, and the records that cascade from it. It is not an error if it does not exist.
    Delete {
        /// The key.
        key: Key,
    },
    /// Deletes all records in `start..end`, which must be in one scope, and the records that cascade from them.
    DeleteRange {
        /// The first key of the range.
        start: Key,
        /// The first key after the range.
        end: Bytes,
    },
    /// Replaces only the index entries of a record. This creates no event and no new `mod_revision`. Skipped if the record does
    /// not exist.
    Reindex {
        /// The key.
        key: Key,
        /// The new index entries.
        entries: Vec<Entry>,
    },
    /// Creates a scope, or changes its settings.
    SetScope {
        /// The scope. The number of a new scope must be higher than those of all earlier ones.
        scope: ScopeId,
        /// Its settings.
        settings: ScopeSettings,
    },
    /// Drops a scope and all its records at once.
    DropScope {
        /// The scope.
        scope: ScopeId,
    },
    /// Returns a record, including changes by earlier operations of the transaction.
    Get {
        /// The key.
        key: Key,
    },
    /// Returns the records in `start..end`, including changes by earlier operations of the transaction.
    Range {
        /// The first key of the range.
        start: Key,
        /// The first key after the range.
        end: Bytes,
        /// The maximum number of records.
        limit: u32,
    },
    /// Returns the keys of records that reference a record, including changes by earlier operations of the transaction.
    Referrers {
        /// The referenced key.
        key: Key,
        /// The maximum number of keys.
        limit: u32,
    },
    /// Starts or stops recording the changes of a scope. Recording begins with those of this transaction.
    KeepChanges {
        /// The scope of the records.
        scope: ScopeId,
        /// True to start recording, false to stop.
        keep: bool,
    },
    /// Drops the oldest recorded changes in a range of revisions, up to the limit for one transaction.
    DropChanges {
        /// The scope of the records.
        scope: ScopeId,
        /// The first revision.
        from: u64,
        /// The last revision.
        until: u64,
    },
    /// Lets the following operations delete more than a transaction usually may.
    RaiseLimits {
        /// The maximum number of deleted records, including cascades.
        deleted_records: u32,
        /// The most bytes of the records that are replaced or deleted.
        replaced_bytes: u32,
    },
    /// Commits the transaction at a revision higher than the next one. Skipped if the transaction has already changed
    /// something.
    RaiseRevision {
        /// The revision.
        to: u64,
    },
    /// Like `Put`, for a record that keeps the revisions and version that it had in another store. The same transaction must
    /// restart the history of its scope, which does not contain these revisions.
    Import {
        /// The key.
        key: Key,
        /// The new contents of the record.
        put: Put,
        /// Its revisions and version.
        origin: Origin,
    },
    /// Adds a key index to a dynamically created scope, for as long as the scope exists. Skipped if the scope had
    /// records before this transaction.
    IndexKeys {
        /// The scope of the records.
        scope: ScopeId,
    },
    /// Like `Put`, with an absolute expiry time that does not depend on when the operation is applied. Layers use it
    /// only to rewrite or move a record that exists and has no lease, so code that counts new records or leases can
    /// skip it.
    PutUntil {
        /// The key.
        key: Key,
        /// The new contents of the record. Its `ttl_ms` is ignored.
        put: Put,
        /// The log time at which it expires, in milliseconds.
        expires_at_ms: u64,
    },
    /// Drops older versions of a record, including its tombstones.
    DropVersions {
        /// The key.
        key: Key,
        /// The revision of the last version to drop.
        until: u64,
    },
    /// Drops the expiry entries and reverse references of records that were dropped with their scope.
    DropOrphans {
        /// The keys of these derived entries. Keys that are not orphans are ignored.
        pairs: Vec<Bytes>,
    },
}

/// When a record was created and written, and how many times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The revision that created it.
    pub create_revision: u64,
    /// The revision of the last write.
    pub mod_revision: u64,
    /// The number of writes, including the creation.
    pub version: u64,
}

impl Origin {
    /// Whether these revisions and this version are consistent, and precede `revision`.
    pub fn is_before(&self, revision: u64) -> bool {
        let possible = 1..=self.mod_revision;
        self.mod_revision < revision && possible.contains(&self.create_revision) && possible.contains(&self.version)
    }
}

impl Operation {
    fn deletes(&self) -> bool {
        matches!(self, Self::Delete { .. } | Self::DeleteRange { .. })
    }

    /// Whether the operation only writes to the audit trail.
    fn writes_audit_trail(&self) -> bool {
        let (Self::Put { key, .. } | Self::PutStamped { prefix: key, .. }) = self else { return false };
        (keyspace::AUDIT..=keyspace::AUDIT_MARKS).contains(&key.scope().keyspace)
    }

    /// Whether the operation sets the retention of documents, or counts what it has removed.
    fn writes_retention(&self) -> bool {
        matches!(self, Self::Put { key, .. } if key.scope().keyspace == keyspace::DOCUMENT_RETENTION)
    }

    fn grows(&self) -> bool {
        match self {
            // Consumers must be able to claim messages, or they could not free space.
            Self::Reindex { key, .. } if key.scope().keyspace == keyspace::MESSAGES => false,
            // A routed message replaces its previous hop, and a non-delivery notice replaces an expired message.
            // Refusing either would block the mailbox.
            Self::Put { key, put }
                if key.scope().keyspace == keyspace::MESSAGES
                    && put.entries.iter().any(|entry| entry.scope == keyspace::INDEX_MESSAGE_ROUTED) =>
            {
                false
            }
            // Deleting old mail must be able to count and record that.
            Self::Add { key, .. } | Self::PutStamped { prefix: key, .. }
                if key.scope().keyspace == keyspace::DISCARDED_MAIL =>
            {
                false
            }
            // Compacting a history, or erasing, frees space.
            Self::Put { key, .. }
                if matches!(key.scope().keyspace, keyspace::HISTORIES | keyspace::ETCD | keyspace::ERASURE) =>
            {
                false
            }
            Self::Put { .. }
            | Self::PutUntil { .. }
            | Self::Import { .. }
            | Self::PutStamped { .. }
            | Self::Add { .. }
            | Self::Reindex { .. }
            | Self::SetScope { .. } => true,
            Self::Delete { .. }
            | Self::DeleteRange { .. }
            | Self::DropScope { .. }
            | Self::Get { .. }
            | Self::Range { .. }
            | Self::KeepChanges { .. }
            | Self::DropChanges { .. }
            | Self::DropVersions { .. }
            | Self::DropOrphans { .. }
            | Self::IndexKeys { .. }
            | Self::RaiseLimits { .. }
            | Self::RaiseRevision { .. }
            | Self::Referrers { .. } => false,
        }
    }
}

/// The new contents of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The value.
    #[serde(deserialize_with = "zero_copy::deserialize")]
    pub value: Bytes,
    /// The index entries. They replace earlier ones.
    pub entries: Vec<Entry>,
    /// The references. They replace earlier ones.
    pub references: Vec<Reference>,
    /// The time until the record expires, in milliseconds of log time; `None` if it does not.
    pub ttl_ms: Option<u64>,
}

impl Put {
    /// A record with this value, and no index entries, references or expiry.
    pub fn value(value: impl Into<Bytes>) -> Self {
        Self { value: value.into(), ..Self::default() }
    }
}

/// The settings of a scope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScopeSettings {
    /// How many older versions of each record are kept.
    pub history: u32,
    /// The maximum number of keys; 0 for no limit.
    pub max_keys: u64,
    /// The maximum size in bytes, counted as key + value + 64 for each record; 0 for no limit.
    pub max_bytes: u64,
}
