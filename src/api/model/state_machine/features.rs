//! Feature levels, which gate rolling upgrades: a level defines which data a binary can read. The cluster uses a feature only once
//! all members support its level; see `node::members::features`.

use bytes::Bytes;

use crate::{
    error::Fault,
    model::{Key, ScopeId, key::prefix_end, keyspace},
};

/// The scope with one record for each level that the cluster has reached.
pub const SCOPE: ScopeId = ScopeId::new(keyspace::FEATURES, keyspace::NO_SCOPE);
/// What each level introduced. Every binary supports level 1, even those that do not know about levels.
pub const LEVELS: &[(u32, &str)] = &[
    (1, "everything before"),
    (LARGE_MESSAGES, "large messages and retention"),
    (STORAGE, "the storage contract"),
    (VALUE_INDEXES, "indexes on values"),
    (LEASES, "leases and locks"),
    (TRANSACTIONS, "transactions that the leader keeps"),
    (DOCUMENTS, "collections of documents"),
    (AUDIT, "the audit trail"),
    (TEXT, "text indexes"),
    (POLICY, "roles and grants"),
    (BACKUPS, "scheduled backups"),
    (SCHEMAS, "schemas of collections"),
    (DATA_LAYER, "migrations and retention of documents"),
    (MOMENTS, "indexes on moments"),
    (REQUESTS, "sessions that know what was asked for"),
    (LEASE_READS, "reads under the leader's lease"),
    (ETCD, "etcd's API"),
    (ENGINES, "mailboxes and presence"),
    (HISTORY, "history, large deletions and users"),
    (APPLICATIONS, "expiring values, generated defaults, and the types uuid and decimal"),
    (ERASURE, "erasure"),
    (RESULTS, "results of any size for retried writes, and renaming fields whose value is null"),
    (BOUNDED_APPLY, "large deletions in bounded memory"),
    (MAIL, "envelopes, subjects and node names per mesh"),
    (SERVICES, "running engines, routed mail, requests and services"),
    (INDEX_RANGES, "conflicts by index range"),
];
/// Messages with large content, and retention rules for messages.
pub const LARGE_MESSAGES: u32 = 2;
/// Scopes that can be created and dropped and that keep older versions of records: the namespaces of the storage
/// contract.
pub const STORAGE: u32 = 3;
/// Namespaces with indexes.
pub const VALUE_INDEXES: u32 = 4;
/// Leases, and locks on them.
pub const LEASES: u32 = 5;
/// Calls that are part of a transaction. An older binary would ignore the transaction, and execute them directly.
pub const TRANSACTIONS: u32 = 6;
/// Collections of documents, their indexes and grants.
pub const DOCUMENTS: u32 = 7;
/// The audit trail and its seals.
pub const AUDIT: u32 = 8;
/// Collections with full-text indexes.
pub const TEXT: u32 = 9;
/// Roles, grants and quotas.
pub const POLICY: u32 = 10;
/// The schedule and state of the cluster's backups.
pub const BACKUPS: u32 = 11;
/// Collections with schemas.
pub const SCHEMAS: u32 = 12;
/// Migrations of collections, records of their growth, and retention of documents.
pub const DATA_LAYER: u32 = 13;
/// Indexes that compare dates as instants, whatever their notation. Also partial indexes and migration steps whose stored filters
/// and updates have the current semantics.
pub const MOMENTS: u32 = 14;
/// Session calls with a checksum of the request, so that a sequence number that is reused for another request is refused.
pub const REQUESTS: u32 = 15;
/// Reads under the leader's lease, which rely on every member delaying its votes after a restart.
pub const LEASE_READS: u32 = 16;
/// Values whose keys are not UTF-8, as etcd's API writes them.
pub const ETCD: u32 = 17;
/// What mesh engines use: queue indexes, settings of mailboxes, grants for single mailboxes, presence and link reports.
pub const ENGINES: u32 = 18;
/// Histories of scopes, transactions and expiries with raised limits, imports that keep revisions, users, rules for ranges of
/// etcd's keys, and announced members.
pub const HISTORY: u32 = 19;
/// Values with a time to live, writes that keep it, and schemas with generated defaults or the types `uuid` and `decimal`.
pub const APPLICATIONS: u32 = 20;
/// Erasures, which every member must take part in, and the dropping of older versions.
pub const ERASURE: u32 = 21;
/// Log entries that carry the results of their calls, which sessions retain for retries.
pub const RESULTS: u32 = 22;
/// Migration steps that keep a null when they rename its field.
pub const NULL_RENAMES: u32 = RESULTS;
/// Deletions of any size without reserving memory for their keys, since every member spills the keys to disk.
pub const BOUNDED_APPLY: u32 = 23;
/// Messages with envelopes or without list indexes, subscriptions, counters of discarded mail, and nodes whose address is not their
/// name.
pub const MAIL: u32 = 24;
/// Services, requests, parked mail, damped links, and the record of why a node is absent.
pub const SERVICES: u32 = 25;
/// Guards on ranges of indexes.
pub const INDEX_RANGES: u32 = 26;
/// Every message is stored with a queue entry. A leader of the previous release does so only if this very record exists, so the
/// floor includes it: otherwise messages that are stored after a rollback would never be delivered.
pub const QUEUES: u32 = 18;
/// The level that every member supports, and that a leader reaches before it accepts any other write.
pub const FLOOR: u32 = 26;
/// The highest level that this binary supports.
pub const LEVEL: u32 = INDEX_RANGES;

/// A short description of what a level introduced.
pub fn describe_level(level: u32) -> &'static str {
    LEVELS.iter().find(|(number, _)| *number == level).map_or("what is newer", |(_, description)| description)
}

/// The key of the record for a level.
pub fn key(level: u32) -> Key {
    SCOPE.key(&level.to_be_bytes())
}

/// The key of the marker that every stored message has a queue entry.
pub fn queues_complete_key() -> Key {
    ScopeId::new(keyspace::QUEUE_BACKFILL, keyspace::NO_SCOPE).key(b"done")
}

/// The first key after the records of all levels.
pub fn end() -> Option<Bytes> {
    prefix_end(&SCOPE.prefix())
}

/// The feature level that a key encodes; `None` if it is not the key of a level's record.
pub fn level_at(key: &Key) -> Option<u32> {
    let bytes = (key.scope() == SCOPE).then(|| key.user_bytes())?;
    bytes.as_ref().try_into().ok().map(u32::from_be_bytes)
}

/// Checks that this binary supports a level that the cluster has reached. Errors: the binary is too old.
pub fn check_known(reached: u32) -> Result<(), Fault> {
    if reached <= LEVEL {
        return Ok(());
    }
    Err(Fault::new(format!(
        "the cluster has reached feature level {reached}, but this program (meshstore {}) knows only up to level \
         {LEVEL}: install the version that the other nodes run",
        env!("CARGO_PKG_VERSION")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_a_higher_level_is_refused() {
        assert!(check_known(LEVEL).is_ok() && check_known(1).is_ok());
        let message = check_known(LEVEL + 1).unwrap_err().to_string();
        assert!(
            message.contains(&format!("feature level {}", LEVEL + 1)) && message.contains("knows only up to level"),
            "{message}"
        );
    }

    #[test]
    fn a_level_has_exactly_these_bytes() {
        assert_eq!(key(258).as_bytes().as_ref(), [0x31, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(level_at(&key(258)), Some(258));
        assert_eq!(level_at(&SCOPE.key(b"258")), None);
    }

    #[test]
    fn every_level_has_a_description() {
        let numbers: Vec<u32> = LEVELS.iter().map(|(number, _)| *number).collect();
        assert_eq!(numbers, (1..=LEVEL).collect::<Vec<_>>());
        assert_eq!(describe_level(LARGE_MESSAGES), "large messages and retention");
    }
}
