//! The changes of applied transactions, as a change stream that feeds watches, caches and metrics.

use bytes::Bytes;
use meshstore_api::model::{Key, Record, ScopeId, key};

/// All changes of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The revision.
    pub revision: u64,
    /// In order of keys; dropped scopes come last.
    pub changes: Vec<Change>,
}

/// A change that readers can see.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "almost every change is one of a record")]
pub enum Change {
    /// A record was created (`old` is `None`), overwritten, or deleted (`new` is `None`).
    Record {
        /// Its key.
        key: Key,
        /// Before the change.
        old: Option<Record>,
        /// After the change.
        new: Option<Record>,
    },
    /// A scope was dropped, with all its records.
    ScopeDropped {
        /// The scope.
        scope: ScopeId,
    },
}

/// Records whose changes a watcher subscribes to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// The record with this key.
    Key(Key),
    /// The records whose keys begin with this one.
    Prefix(Key),
    /// The records that have, before or after the change, an index entry whose key begins with `prefix`.
    Entries {
        /// The scope of the records.
        records: ScopeId,
        /// The index of messages by sender or by receiver. Retained changes have no entries of other indexes.
        index: u32,
        /// The beginning of the entry's key.
        prefix: Bytes,
    },
}

impl Interest {
    /// All records of a scope.
    pub fn all_of(scope: ScopeId) -> Self {
        Self::Prefix(scope.key(&[]))
    }

    /// Whether this interest may include a record, judging by the key alone.
    pub fn may_include(&self, key: &Key) -> bool {
        match self {
            Self::Key(one) => one == key,
            Self::Prefix(prefix) => key.as_bytes().starts_with(prefix.as_bytes()),
            Self::Entries { records, .. } => key.scope() == *records,
        }
    }

    /// The first key that this interest [may include](Self::may_include), and the key after the last.
    pub fn key_range(&self) -> (Bytes, Option<Bytes>) {
        let with_prefix = |prefix: &Key| (prefix.as_bytes().clone(), key::prefix_end(prefix.as_bytes()));
        match self {
            Self::Key(one) => (one.as_bytes().clone(), Some(key::successor(one.as_bytes()).into())),
            Self::Prefix(prefix) => with_prefix(prefix),
            Self::Entries { records, .. } => with_prefix(&records.key(&[])),
        }
    }

    /// The scope of the records.
    pub fn scope(&self) -> ScopeId {
        match self {
            Self::Key(key) | Self::Prefix(key) => key.scope(),
            Self::Entries { records, .. } => *records,
        }
    }
}
