//! The results of writes, kept so that a retry returns what the first attempt would have returned.
//!
//! An outcome has the results of operations, but not what the layer found while it prepared the transaction: how many
//! documents matched, or why an item of a batch was refused. So a proposal may carry a [`CallResult`], which apply
//! appends to the outcome. A small outcome stays in its session, in memory. A larger one is stored as a record by the
//! transaction itself, so the size of results does not affect the size of checkpoints. The leader deletes that record
//! once the session has forgotten the call.

use bytes::Bytes;
use meshstore_api::{
    error::{Cause, Error, Fault, Result},
    model::{Key, OperationResult, Outcome, Record, ScopeId, key::successor, keyspace, proposal::Call},
};
use meshstore_store::codec::{self, DecodeError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{View, session::Sessions};

/// The scope of the outcomes that are too large to be kept in their sessions.
pub const SCOPE: ScopeId = ScopeId::new(keyspace::RESULTS, keyspace::NO_SCOPE);

/// Max records that one cleanup transaction of the leader deletes.
const DELETION_RECORDS: usize = 1_024;
/// A cleanup transaction deletes no further record after this many bytes.
const DELETION_BYTES: usize = 16 << 20;
/// The retry-after for a write that is rejected because there is no space for its result, in milliseconds.
const RETRY_AFTER_MS: u64 = 250;

/// What a session stores for a call, in addition to the revision and which branch ran. Frozen (kind `Batch`, version
/// 3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallResult {
    /// What the layer found, in the layer's own encoding.
    pub found: Bytes,
    /// Whether the results of the operations are needed, too. If not, the outcome lacks them.
    pub keeps_operations: bool,
}

impl CallResult {
    /// Turns the results of a call's operations into the results of its outcome: clears them unless they are needed,
    /// and appends `found`.
    pub fn attach(&self, session: u64, sequence: u64, results: &mut Vec<OperationResult>) {
        if !self.keeps_operations {
            results.clear();
        }
        let record = Record {
            value: self.found.clone(),
            create_revision: 0,
            mod_revision: 0,
            version: 0,
            created_at_ms: 0,
            updated_at_ms: 0,
            expires_at_ms: None,
            entries: Vec::new(),
            references: Vec::new(),
        };
        results.push(OperationResult::Records(vec![(key(session, sequence), record)]));
    }
}

/// Encodes what a layer found, for [`CallResult::found`].
pub fn encode_found<T: Serialize>(found: &T) -> Bytes {
    codec::encode_payload(found).into()
}

/// Decodes what a layer found.
pub fn decode_found<T: DeserializeOwned>(found: &[u8]) -> Result<T, DecodeError> {
    codec::decode_payload(found)
}

/// Removes what [`CallResult::attach`] has added to an outcome, and returns what the layer found.
pub fn detach(outcome: &mut Outcome) -> Option<Bytes> {
    let Outcome::Applied { results, .. } = outcome else { return None };
    let Some(OperationResult::Records(records)) = results.last() else { return None };
    let (_, record) = records.first().filter(|(key, _)| key.scope() == SCOPE)?;
    let found = record.value.clone();
    results.pop();
    Some(found)
}

/// The key of a call's record.
pub(crate) fn key(session: u64, sequence: u64) -> Key {
    SCOPE.key(&position(session, sequence))
}

fn position(session: u64, sequence: u64) -> Vec<u8> {
    [session.to_be_bytes(), sequence.to_be_bytes()].concat()
}

/// Decodes the results that are stored in a call's record.
pub(crate) fn decode(record: &Record) -> Result<Vec<OperationResult>, Fault> {
    codec::decode_payload(&record.value)
        .map_err(|error| Fault::damage(format!("the stored result of a write cannot be read: {error}")))
}

/// The calls that may have a record: those whose session remembers only revision and branch.
pub struct RememberedCalls(Vec<Vec<u8>>);

impl RememberedCalls {
    /// Lists these calls, in key order.
    pub fn of(sessions: &Sessions) -> Self {
        let mut positions = Vec::new();
        for (id, session) in sessions.all() {
            let large =
                session.outcomes.iter().filter(|(_, call)| matches!(call.outcome, Outcome::AppliedEarlier { .. }));
            positions.extend(large.map(|(sequence, _)| position(*id, *sequence)));
        }
        Self(positions)
    }

    /// The keys of the records whose calls are no longer remembered, up to the limits of one cleanup transaction. The
    /// view must not be newer than the sessions. Only the gaps between the remembered calls are read, so large records
    /// that are still needed cost nothing.
    pub fn forgotten(&self, view: &View) -> Result<Vec<Key>> {
        let mut keys = Vec::new();
        let mut bytes = 0;
        let mut start = Vec::new();
        for end in self.0.iter().map(|position| Some(position.as_slice())).chain([None]) {
            while let Some((key, record)) = view.records(SCOPE, &start, end, 1)?.pop() {
                bytes += record.value.len();
                start = successor(&key.user_bytes());
                keys.push(key.detached());
                if keys.len() == DELETION_RECORDS || bytes >= DELETION_BYTES {
                    return Ok(keys);
                }
            }
            start = successor(end.unwrap_or_default());
        }
        Ok(keys)
    }
}

/// The size of the stored results, and its limits.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// The size of all records.
    pub stored_bytes: u64,
    /// From this size on, sessions that already have a stored result must wait. This keeps a session that never
    /// confirms its responses from blocking the others.
    pub soft_limit: u64,
    /// From this size on, all sessions wait.
    pub limit: u64,
}

impl Space {
    /// Backpressure: checks that a call may add a result. A retry whose result is stored needs no space. Below the hard limit the
    /// oldest unconfirmed call of a session is admitted, too, since the client can confirm no later one before it.
    ///
    /// Errors: `ResourceExhausted`.
    pub fn check(self, view: &View, call: &Call) -> Result<()> {
        let Self { stored_bytes, soft_limit, limit } = self;
        let Call { session, sequence, answered_below, .. } = *call;
        if stored_bytes < soft_limit || view.record(&key(session, sequence))?.is_some() {
            return Ok(());
        }
        if stored_bytes < limit {
            let end = position(session, u64::MAX);
            let is_oldest = sequence <= answered_below.max(1);
            if is_oldest || view.records(SCOPE, &position(session, answered_below), Some(&end), 1)?.is_empty() {
                return Ok(());
            }
        }
        let reason = format!(
            "{} MiB of results are kept for retries until their clients confirm them: wait for the responses to earlier writes \
             and confirm them (`attempt.answered_below`), or close idle sessions",
            stored_bytes >> 20
        );
        Err(Error::ResourceExhausted { cause: Cause::Overloaded, reason, retry_after_ms: RETRY_AFTER_MS })
    }
}
