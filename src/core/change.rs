//! The changes of applied transactions, as a change stream that feeds watches, caches and metrics.

use meshstore_api::model::{Key, Record, ScopeId};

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
