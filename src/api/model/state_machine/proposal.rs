//! The contents of a log entry: a batch of proposals, with the times that the leader has set. Frozen: enums get new variants
//! at the end only, behind a feature level.

use serde::{Deserialize, Serialize};

use crate::model::{
    ScopeId,
    session::Attempt,
    transaction::{Compare, Transaction},
};

/// The part of a log entry that the core applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Log time at the leader, in milliseconds. Apply uses it unless its own log time is already later.
    pub log_time_ms: u64,
    /// Wall time at the leader, in milliseconds since 1970. It is only stored in records, and affects no decision.
    pub wall_ms: u64,
    /// The proposals, which are applied in order.
    pub proposals: Vec<Proposal>,
}

/// A change requested by a caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The principal that requested it, as verified by the leader.
    pub principal: String,
    /// The sequence number of the call in its session, which deduplicates retries. `None` without a session.
    pub call: Option<Call>,
    /// What was read to build this proposal, and must be unchanged when it is applied.
    pub guards: Guards,
    /// The change itself.
    pub action: Action,
}

/// The read set of a proposal, for optimistic concurrency control. If any of it has changed by the time of apply, the outcome
/// is `Raced`, and nothing is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guards {
    /// The revision of the keyspace `SECURITY` at which the caller's permission was checked.
    pub security_revision: u64,
    /// The scopes that were read, each with its incarnation: the revision that created it.
    pub incarnations: Vec<(ScopeId, u64)>,
    /// Conditions on records and ranges.
    pub compares: Vec<Compare>,
}

/// Identifies a call within its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// The session's id: the revision that opened it.
    pub session: u64,
    /// The sequence number of the call, which is the same for all its attempts.
    pub sequence: u64,
    /// All calls with lower sequence numbers have completed, so their outcomes can be discarded.
    pub answered_below: u64,
    /// A checksum of the request, by which a reused sequence number is detected; `None` if it is unknown. It is not part of
    /// this frozen struct's encoding, but stored after the proposals of the batch (`core/batch.rs`).
    #[serde(skip)]
    pub request: Option<u64>,
}

impl From<Attempt> for Call {
    fn from(attempt: Attempt) -> Self {
        let Attempt { session, sequence, answered_below, attempt: _, request } = attempt;
        Self { session, sequence, answered_below, request }
    }
}

/// The kinds of changes. Frozen: new variants go at the end, behind a feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A compare-and-write transaction.
    Transact(Transaction),
    /// Opens a session.
    OpenSession {
        /// How long the session is kept without a call, in milliseconds of log time.
        ttl_ms: u64,
    },
    /// Renews a session (a keep-alive).
    KeepSession {
        /// Its id.
        session: u64,
    },
    /// Ends a session.
    CloseSession {
        /// Its id.
        session: u64,
    },
    /// Records a layer's refusal as the outcome of a call, so that later attempts get the same response.
    Refuse {
        /// The layer's response.
        reason: String,
    },
    /// A no-op that advances log time, so that due records expire.
    Tick,
    /// Switches to another apply version, once every member supports it. Nothing proposes this yet, since there is only one.
    SetApplyVersion(u32),
}
