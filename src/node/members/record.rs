//! The target state of a node: a record in the state for each id that was ever added or removed.
//!
//! It is written by an ordinary transaction, before Raft's membership is changed. So the current leader completes a change that
//! has begun ([`super::reconcile`]), and an id is known to be used even when no node has it any more. A node that founded the
//! cluster has no record until its target changes; until then Raft's membership shows that its id is used.

use std::collections::BTreeMap;

use meshstore_api::{
    error::{Fault, Result},
    model::{Key, ScopeId, key::successor, keyspace},
};
use meshstore_core::View;
use meshstore_raft::types::{Member, NodeId};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

/// The scope of the records.
pub(super) const SCOPE: ScopeId = ScopeId::new(keyspace::MEMBERS, keyspace::NO_SCOPE);
/// The directory of a member that is [announced](super::announce).
pub(super) const NO_DIRECTORY: u128 = 0;
/// How many records are read at once.
const PAGE_RECORDS: usize = 1_000;

/// The target state of a node. Frozen: new variants go at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Wish")]
pub(super) enum Target {
    /// It gets the log and does not vote.
    Learner,
    /// It votes, as soon as it has caught up.
    Voter,
    /// It is removed. The record stays as a tombstone, so that its id is not used again.
    Removed,
}

/// The target state of a node. Frozen (kind `MemberRecord`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The cluster in which this was decided. A recovery makes another cluster, in which this record is ignored.
    pub(super) cluster: u128,
    /// The data directory that owns the node id, and the node's addresses when it was added.
    pub(super) member: Member,
    /// The role that the node is to have.
    #[serde(rename = "wish")]
    pub(super) target: Target,
    /// The id of the request that set this target; 0 if it had none.
    pub(super) request: u128,
    /// The principal of that request.
    pub(super) by: String,
}

impl Record {
    /// Whether its node has not started yet.
    pub(super) fn is_announced(&self) -> bool {
        self.member.directory == NO_DIRECTORY
    }
}

/// A record with the revision and time of its last write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VersionedRecord {
    pub(super) record: Record,
    /// The revision of its last write, which guards the next update.
    pub(super) revision: u64,
    /// When it was written last, in milliseconds since 1970.
    pub(super) at_ms: u64,
}

/// The records of the nodes of a cluster.
pub(super) type Records = BTreeMap<NodeId, VersionedRecord>;

/// The key of a node's record.
pub(super) fn key(node: NodeId) -> Key {
    SCOPE.key(&node.to_be_bytes())
}

/// The value of a record.
pub(super) fn value(record: &Record) -> bytes::Bytes {
    codec::encode(Kind::MemberRecord, record)
}

/// Reads all records, including those of earlier clusters.
pub(super) fn read_all(view: &View) -> Result<Records> {
    let mut records = Records::new();
    let mut start = Vec::new();
    loop {
        let chunk = view.records(SCOPE, &start, None, PAGE_RECORDS)?;
        let count = chunk.len();
        for (key, found) in chunk {
            let user_bytes = key.user_bytes();
            let broken =
                |problem: &str| view.fault(Fault::damage(format!("the record {key} of a member is broken: {problem}")));
            let id = <[u8; 8]>::try_from(user_bytes.as_ref()).map_err(|_| broken("its key is not a node id"))?;
            let record = codec::decode(Kind::MemberRecord, &found.value).map_err(|error| broken(&error.to_string()))?;
            let versioned = VersionedRecord { record, revision: found.mod_revision, at_ms: found.updated_at_ms };
            records.insert(NodeId::from_be_bytes(id), versioned);
            start = successor(&user_bytes);
        }
        if count < PAGE_RECORDS {
            return Ok(records);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_exactly_these_bytes() {
        let member = Member { peer_address: "a:1".into(), client_address: "b:2".into(), directory: 300 };
        for (target, number) in [(Target::Learner, 0), (Target::Voter, 1), (Target::Removed, 2)] {
            let record = Record { cluster: 7, member: member.clone(), target, request: 9, by: "me".into() };
            let sealed = value(&record);
            let payload = [7, 3, b'a', b':', b'1', 3, b'b', b':', b'2', 251, 44, 1, number, 9, 2, b'm', b'e'];
            assert_eq!(sealed[..9], [0x4D, 0x53, 40, 1, 0, 17, 0, 0, 0]);
            assert_eq!(sealed[13..], payload);
            assert_eq!(codec::decode(Kind::MemberRecord, &sealed), Ok(record));
        }
        assert_eq!(key(258).as_bytes().as_ref(), [0x30, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2]);
    }
}
