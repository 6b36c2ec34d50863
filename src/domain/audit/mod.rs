//! The audit trail (audit log): who did what, with which data, and with what result.
//!
//! *A change and its audit record are written in the same transaction* ([`Write::audited`]). So no failure can leave
//! one without the other, and a retried request is recorded once. The state machine derives the record's key from the
//! revision, so concurrent writers do not conflict. Calls that change nothing (reads, rejected requests) are buffered
//! by the server, and stored in batches ([`record_batch`]).
//!
//! The two kinds of records are in separate [chains](Chain), each with its own seals and size limit, so that no number of
//! reads can push out the record of a change.
//!
//! [`seal`] protects the records against tampering and deletes old ones, [`verify`] checks the trail against its seals, and
//! [`list`] shows it.
//!
//! The trail contains names, ids and filters, but no documents. A filter may contain personal data, so long filters are
//! truncated, and only cluster administrators may read the trail. Operations are recorded as text, so that an older
//! release can read records of operations that it does not know.

pub mod erase;
pub mod list;
pub mod seal;
pub mod verify;

use bytes::{BufMut, Bytes};
use meshstore_api::model::{
    Key, OperationResult, Outcome, Record, ScopeId,
    audit::Entry,
    keyspace,
    text::shortened,
    transaction::{Compare, Operation, Put, Relation, Transaction},
};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{AffectedCollection, Write};

/// Length of the position of a record: its revision and ordinal.
const POSITION_BYTES: usize = 12;
/// Maximum length of a text field of an entry, in bytes. Longer values are truncated.
const TEXT_BYTES: usize = 512;
/// Max entries in one record.
const ENTRIES_PER_RECORD: usize = 128;

/// A part of the trail that is sealed, and deleted, on its own. Its number is its scope in the keyspaces of the trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chain {
    /// The records that changes wrote, and the batches from before the feature level of the other chain.
    Changes = 0,
    /// The batches of calls that changed nothing.
    Reads = 1,
}

impl Chain {
    const ALL: [Self; 2] = [Self::Changes, Self::Reads];

    fn records(self) -> ScopeId {
        ScopeId::new(keyspace::AUDIT, self as u32)
    }

    fn seals(self) -> ScopeId {
        ScopeId::new(keyspace::AUDIT_SEALS, self as u32)
    }

    fn marks(self) -> ScopeId {
        ScopeId::new(keyspace::AUDIT_MARKS, self as u32)
    }

    /// The operation that adds entries, at the revision of its transaction.
    fn record(self, entries: Vec<Entry>) -> Operation {
        let value = codec::encode(Kind::AuditRecord, &StoredRecord { entries });
        Operation::PutStamped { prefix: self.records().key(b""), put: Put::value(value) }
    }
}

/// A record of the trail. Its stored format is frozen (kind `AuditRecord`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredRecord {
    entries: Vec<Entry>,
}

/// Truncates a text to the maximum length of an entry's fields.
pub fn truncate(text: &str) -> String {
    shortened(text, TEXT_BYTES)
}

impl Write {
    /// Adds a record to the audit trail, in the same transaction, for each collection that the write changes. The number of
    /// changed records is taken from the operations.
    #[must_use]
    pub fn audited(mut self, entry: &Entry) -> Self {
        let operations = &mut self.transaction.then;
        operations.push(Chain::Changes.record(match self.affected.split_first() {
            None => vec![Entry { count: count_changes(operations), ..entry.clone() }],
            Some((first, others)) => entries_per_collection(entry, first, others),
        }));
        self
    }
}

/// How many documents, collections and values a transaction changes.
fn count_changes(operations: &[Operation]) -> u64 {
    let is_change = |operation: &&Operation| match operation {
        Operation::Put { key, .. } | Operation::PutUntil { key, .. } | Operation::Delete { key } => {
            matches!(key.scope().keyspace, keyspace::DOCUMENTS | keyspace::COLLECTIONS | keyspace::VALUES)
        }
        _ => false,
    };
    // Any other write counts as one change.
    operations.iter().filter(is_change).count().max(1) as u64
}

/// The entries of a change to several collections, each with its own count. The first collection is the one named in the request;
/// the others are changed because of references.
fn entries_per_collection(entry: &Entry, first: &AffectedCollection, others: &[AffectedCollection]) -> Vec<Entry> {
    let other = |AffectedCollection { collection, count, allowed_by }: &AffectedCollection| Entry {
        collection: truncate(collection),
        filter: truncate(&json!({ "with": first.collection }).to_string()),
        count: *count,
        allowed_by: (*allowed_by).into(),
        ..entry.clone()
    };
    let primary = Entry { count: first.count, ..entry.clone() };
    std::iter::once(primary).chain(others.iter().map(other)).collect()
}

/// Removes the result of writing the audit record from an outcome. It is the last result.
pub fn strip_result(mut outcome: Outcome) -> Outcome {
    if let Outcome::Applied { results, .. } = &mut outcome {
        results
            .pop_if(|last| matches!(last, OperationResult::Put { key, .. } if key.scope().keyspace == keyspace::AUDIT));
    }
    outcome
}

/// The transaction that stores a batch of entries that a node has buffered. It is idempotent.
///
/// `number` must be greater than that of every earlier batch from this node. The transaction stores it as the node's
/// high-water mark, and does nothing if the mark is already at least `number`.
pub fn record_batch(node: u64, number: u128, chain: Chain, entries: &[Entry]) -> Transaction {
    let key = Chain::Changes.marks().key(&node.to_be_bytes());
    let to = Bytes::copy_from_slice(&number.to_be_bytes());
    let mut operations: Vec<Operation> =
        entries.chunks(ENTRIES_PER_RECORD).map(|chunk| chain.record(chunk.to_vec())).collect();
    operations.push(Operation::Put { key: key.clone(), put: Put::value(to.clone()) });
    // A comparison with a missing record is false, so the first batch is written, too.
    let compares = vec![Compare::Value { key, relation: Relation::GreaterOrEqual, to }];
    Transaction { compares, then: vec![], otherwise: operations }
}

/// The entries of a record, with defaults filled in. For a damaged record it returns one "unreadable" entry: [`verify`]
/// reports the damage, so the node need not stop.
fn entries(key: &Key, record: &Record) -> Vec<Entry> {
    let stored = codec::decode(Kind::AuditRecord, &record.value);
    let unreadable = || Entry { operation: "unreadable".into(), ..Entry::default() };
    let mut entries = stored.map_or_else(|_| vec![unreadable()], |StoredRecord { entries }| entries);
    let (revision, _) = decode_position(&key.user_bytes());
    for entry in &mut entries {
        if entry.at_ms == 0 {
            entry.at_ms = record.created_at_ms;
        }
        if entry.revision == 0 {
            entry.revision = revision;
        }
        if entry.principal.is_empty() && !entry.service.is_empty() {
            entry.principal = format!("service/{}", entry.service);
        }
    }
    entries
}

/// The revision and ordinal in the key of a record or seal.
fn decode_position(position: &[u8]) -> (u64, u32) {
    let Some((revision, rest)) = position.split_first_chunk::<8>() else { return (0, 0) };
    let ordinal = rest.first_chunk::<4>().copied().unwrap_or_default();
    (u64::from_be_bytes(*revision), u32::from_be_bytes(ordinal))
}

/// The key of a record or seal within its scope.
fn encode_position(revision: u64, ordinal: u32) -> Vec<u8> {
    let mut position = Vec::with_capacity(POSITION_BYTES);
    position.put_u64(revision);
    position.put_u32(ordinal);
    position
}

#[cfg(test)]
mod tests;
