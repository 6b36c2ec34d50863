//! The last presence of each node: which process had it, and how and when it ended.
//!
//! A join writes the record, and revoking the lease marks it as left. No code runs when a lease expires, so the
//! leader's [upkeep](super::upkeep) records the remaining ends. Upkeep also deletes the records of
//! removed nodes, since a cascading reference would enlarge the transaction that removes a mesh.

use meshstore_api::{
    Result,
    model::{
        Key, Record, ScopeId, keyspace,
        topology::{Item, Node},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Write, lease,
    topology::{address, item},
};

pub(super) const SCOPE: ScopeId = ScopeId::new(keyspace::LAST_PRESENCES, keyspace::NO_SCOPE);

/// Identifies a process across its presences. Frozen. It is all zeros for a process that never rejoins automatically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// A random number.
    pub instance: u64,
    /// When it first tried to join, in milliseconds since 1970.
    pub started_at_ms: u64,
}

/// Frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum End {
    Left,
    Failed,
}

/// Frozen.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct StoredLastPresence {
    process: Process,
    /// Recognises a presence that a rename has ended, which is not a failure. Unlike the name, a hash needs no erasure.
    name_hash: u64,
    /// The presence's fencing token; 0 means the revision of this record.
    token: u64,
    end: Option<End>,
}

/// The record as read.
pub(super) struct LastPresence {
    key: Key,
    stored: StoredLastPresence,
    mod_revision: u64,
    /// When the presence began or ended, in milliseconds since 1970.
    pub(super) updated_at_ms: u64,
}

impl LastPresence {
    pub(super) fn read(view: &View, node_id: &str) -> Result<Option<Self>> {
        let key = SCOPE.key(node_id.as_bytes());
        view.record(&key)?.map(|record| Self::decode(view, &key, &record)).transpose()
    }

    pub(super) fn decode(view: &View, key: &Key, record: &Record) -> Result<Self> {
        let Record { mod_revision, updated_at_ms, .. } = *record;
        Ok(Self { key: key.clone(), stored: super::decode_payload(view, key, record)?, mod_revision, updated_at_ms })
    }

    pub(super) fn process(&self) -> Process {
        self.stored.process
    }

    pub(super) fn token(&self) -> u64 {
        if self.stored.token == 0 { self.mod_revision } else { self.stored.token }
    }

    pub(super) fn end(&self) -> Option<End> {
        self.stored.end
    }

    /// Whether the node had its present name.
    pub(super) fn was_as(&self, node: &Node, address: &str) -> bool {
        self.stored.name_hash == name_hash(node, address)
    }

    /// How a presence has ended without a revocation: by a rename, or else by a failure.
    pub(super) fn unrecorded_end(&self, node: &Node, address: &str) -> End {
        if self.was_as(node, address) { End::Failed } else { End::Left }
    }

    /// A guard that the node still has this record, or still has none.
    pub(super) fn guard(last: Option<&Self>, node_id: &str) -> Compare {
        Compare::written_at(SCOPE.key(node_id.as_bytes()), last.map_or(0, |last| last.mod_revision))
    }

    pub(super) fn ended(&self, end: End) -> Operation {
        put(self.key.clone(), &StoredLastPresence { token: self.token(), end: Some(end), ..self.stored })
    }
}

fn put(key: Key, stored: &StoredLastPresence) -> Operation {
    Operation::Put { key, put: Put::value(codec::encode_payload(stored)) }
}

/// The hash of a node's address, or of its name if it was renamed.
fn name_hash(node: &Node, address: &str) -> u64 {
    xxh3_64(if address::spells(address, &node.name) { address } else { &node.name }.as_bytes())
}

/// Records that a process is present.
pub(super) fn begin(node: &Node, address: &str, process: Process) -> Operation {
    let stored = StoredLastPresence { process, name_hash: name_hash(node, address), token: 0, end: None };
    put(SCOPE.key(node.id.as_bytes()), &stored)
}

/// Records a presence that has no such record, because it began under an earlier release.
pub(super) fn adopt(view: &View, node_id: &str) -> Result<Option<Operation>> {
    let Some(Item::Node(node)) = item::read(view, node_id)? else { return Ok(None) };
    Ok(address::stored(view, node_id)?.map(|address| begin(&node, &address, Process::default())))
}

/// Revokes a lease. If it is the lease of a presence, also records that the node has left. Errors: those of
/// [`lease::revoke`].
pub fn revoke(view: &View, lease_id: u64) -> Result<Write> {
    let mut write = lease::revoke(view, lease_id)?;
    let references = view.record(&lease::reference(lease_id).key)?.map(|record| record.references).unwrap_or_default();
    if let Some(node_id) = references.iter().find_map(|reference| super::node_of_key(&reference.key)) {
        let last = LastPresence::read(view, &node_id)?;
        write.guards.push(LastPresence::guard(last.as_ref(), &node_id));
        write.transaction.then.extend(last.map(|last| last.ended(End::Left)));
    }
    Ok(write)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_last_presence_has_exactly_these_bytes() {
        let process = Process { instance: 1, started_at_ms: 2 };
        let stored = StoredLastPresence { process, name_hash: 3, token: 4, end: Some(End::Failed) };
        assert_eq!(codec::encode_payload(&stored), [1, 2, 3, 4, 1, 1]);
    }
}
