//! The outcome of a proposal.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::{Key, Record, ScopeId};

/// The result of applying one proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The transaction took effect, possibly through its `otherwise` branch.
    Applied {
        /// The revision that contains it.
        revision: u64,
        /// Whether the compares held.
        succeeded: bool,
        /// The results of the operations in the branch that was executed, in order.
        results: Vec<OperationResult>,
    },
    /// An earlier attempt with the same session and sequence took effect. Its results were too large to be retained.
    AppliedEarlier {
        /// The revision that contains it.
        revision: u64,
        /// Whether the compares held.
        succeeded: bool,
    },
    /// A conflict: a guard did not hold. Nothing was changed or recorded in the session, and the layer must retry on the new state.
    Raced,
    /// The state does not permit the transaction. Nothing was changed.
    Refused {
        /// The revision at which it was refused.
        revision: u64,
        /// The reason.
        refusal: Refusal,
    },
    /// The session is unknown or has expired, or its outcomes for this sequence have been discarded. Not executed.
    SessionExpired,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    /// The result of `Put` and `PutStamped`.
    Put {
        /// The key, which `PutStamped` creates.
        key: Key,
        /// The new version of the record.
        version: u64,
    },
    /// The result of `Add`: the sum.
    Sum(i64),
    /// The result of `Delete` and `DeleteRange`: how many records were deleted, including cascades.
    Deleted(u64),
    /// The result of `Reindex`, `SetScope` and `DropScope`: whether anything changed.
    Changed(bool),
    /// The result of `Get`.
    Record(Option<Record>),
    /// The result of `Range`.
    Records(Vec<(Key, Record)>),
    /// The result of `Referrers`.
    Keys(Vec<Key>),
}

impl OperationResult {
    /// A copy that owns its memory. The original may be a slice of a larger buffer, which it keeps alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        match self {
            Self::Put { key, version } => Self::Put { key: key.detached(), version: *version },
            Self::Keys(keys) => Self::Keys(keys.iter().map(Key::detached).collect()),
            Self::Record(record) => Self::Record(record.as_ref().map(Record::detached)),
            Self::Records(records) => {
                Self::Records(records.iter().map(|(key, record)| (key.detached(), record.detached())).collect())
            }
            other => other.clone(),
        }
    }
}

/// Why the state does not permit a transaction. It is displayed with internal keys, for logs; `domain/refusal.rs` has the
/// messages for callers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// Two operations write the same key.
    #[error("the key {0} is written twice in one transaction")]
    KeyWrittenTwice(Key),
    /// Another record owns a unique entry.
    #[error("the unique entry {} of index {scope} is taken by {owner}", entry.escape_ascii())]
    UniqueTaken {
        /// The index.
        scope: u32,
        /// The entry key.
        entry: Bytes,
        /// The record that owns the entry.
        owner: Key,
    },
    /// A referenced record does not exist.
    #[error("{referrer} references {missing}, which does not exist")]
    MissingReference {
        /// The record with the reference.
        referrer: Key,
        /// The record that is missing.
        missing: Key,
    },
    /// A record cannot be deleted while another references it.
    #[error("{key} is still referenced by {referrer}")]
    Restricted {
        /// The record to be deleted.
        key: Key,
        /// The record that references it.
        referrer: Key,
    },
    /// The deletion would cascade to more records than one transaction may delete.
    #[error("deleting {0} would delete too many records at once")]
    TooManyReferrers(Key),
    /// The existing value for an `Add` is not 8 bytes long.
    #[error("the value of {0} is not a number")]
    NotANumber(Key),
    /// The result of an `Add` would be outside of its bounds.
    #[error("the sum for {key} would exceed its limits (it is now {current})")]
    OutOfBounds {
        /// The key.
        key: Key,
        /// The current number.
        current: i64,
    },
    /// The scope does not exist, or was dropped.
    #[error("scope {0} does not exist")]
    NoSuchScope(ScopeId),
    /// The number of a new scope is reserved, or not higher than all earlier ones.
    #[error("scope {0} cannot be created: its number is not new")]
    ScopeNotNew(ScopeId),
    /// A scope that always exists cannot be dropped.
    #[error("scope {0} cannot be dropped")]
    ScopePermanent(ScopeId),
    /// Records in other scopes reference records in the scope to be dropped.
    #[error("scope {0} is still referenced from {1}")]
    ScopeReferenced(ScopeId, ScopeId),
    /// The scope has reached its limit for records or bytes.
    #[error("scope {0} is full")]
    ScopeFull(ScopeId),
    /// Transactions may not write keys in this keyspace.
    #[error("the key {0} cannot be written by a transaction")]
    NotWritable(Key),
    /// The ends of a range are in different scopes, or a key is malformed.
    #[error("the range from {0} is malformed")]
    MalformedRange(Key),
    /// Too many sessions are open.
    #[error("too many sessions are open")]
    TooManySessions,
    /// The refusal of a layer, which was recorded in the log for this call.
    #[error("{0}")]
    Layer(String),
    /// `Get`, `Range` and `Referrers` would return more than one transaction may return.
    #[error("the results of the transaction would be too large; read less in it")]
    AnswerTooLarge,
    /// The transaction would replace or delete more bytes than allowed.
    #[error("the transaction would replace or delete too many bytes at once; split it")]
    TooManyBytes,
    /// The call's sequence number in its session was used for another request.
    #[error("the number {sequence} of the session was already used for another request")]
    NumberUsed {
        /// The sequence number.
        sequence: u64,
    },
}
