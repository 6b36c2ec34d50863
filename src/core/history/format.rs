//! The pairs of a history. Frozen: the state hash covers their bytes.
//!
//! A *change* is ordered by revision, and holds the record that it replaced. A *replacement* is a small entry in an
//! index ordered by key; it gives the range of revisions in which the replaced record was current. A change that
//! creates a record has no replacement.

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{
        Key, Record, ScopeId,
        key::{self, PREFIX_BYTES},
        keyspace::{self, Keyspace},
    },
    redact,
};
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

/// The value of a change (kind `Change`, version 1).
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredChange {
    pub(crate) at_ms: u64,
    /// Empty for an expiry.
    pub(crate) principal: String,
    pub(crate) is_deletion: bool,
    pub(crate) old: Option<Record>,
}

impl StoredChange {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(Kind::Change, self)
    }

    pub(crate) fn decode(pair_key: &[u8], value: &Bytes) -> Result<Self, Fault> {
        codec::decode_shared(Kind::Change, value).map_err(|_| malformed(pair_key))
    }
}

/// The scope that holds the changes of a scope's records.
pub fn changes_scope(records: ScopeId) -> ScopeId {
    derived_scope(keyspace::CHANGES, records)
}

/// The scope that indexes the changes of a scope's records by key.
pub fn replacements_scope(records: ScopeId) -> ScopeId {
    derived_scope(keyspace::REPLACEMENTS, records)
}

/// Whether a scope has a unique number from which its scopes of changes and of replacements can be derived.
pub(crate) fn can_keep_changes(records: ScopeId) -> bool {
    records.scope == keyspace::NO_SCOPE || records.scope >= keyspace::FIRST_DYNAMIC_SCOPE
}

fn derived_scope(keyspace: Keyspace, records: ScopeId) -> ScopeId {
    ScopeId::new(keyspace, if records.scope == keyspace::NO_SCOPE { records.keyspace.into() } else { records.scope })
}

/// The position before the changes of a revision.
pub(crate) fn changes_from(records: ScopeId, revision: u64) -> Vec<u8> {
    [changes_scope(records).prefix().as_slice(), &revision.to_be_bytes()].concat()
}

pub(crate) fn change_key(record_key: &Key, revision: u64) -> Bytes {
    let scope = changes_scope(record_key.scope());
    [scope.prefix().as_slice(), &revision.to_be_bytes(), &record_key.user_bytes()].concat().into()
}

/// Parses the key of a change into its revision and the record key.
pub(crate) fn parse_change_key(records: ScopeId, pair_key: &[u8]) -> Result<(u64, Key), Fault> {
    let parts = pair_key.get(PREFIX_BYTES..).and_then(<[u8]>::split_first_chunk);
    let (revision, name) = parts.ok_or_else(|| malformed(pair_key))?;
    Ok((u64::from_be_bytes(*revision), records.key(name)))
}

/// The lifetime of a record that was overwritten or deleted.
pub(crate) struct Replacement {
    pub(crate) key: Key,
    pub(crate) written: u64,
    pub(crate) replaced: u64,
}

impl Replacement {
    /// The key of the pair for a record that was replaced at a revision.
    pub(crate) fn position(record_key: &Key, replaced: u64) -> Bytes {
        let mut bytes = Vec::with_capacity(record_key.as_bytes().len() + 10);
        bytes.extend_from_slice(&replacements_scope(record_key.scope()).prefix());
        key::escape(&mut bytes, &record_key.user_bytes());
        bytes.extend_from_slice(&replaced.to_be_bytes());
        bytes.into()
    }

    pub(crate) fn value(old: &Record) -> Bytes {
        Bytes::copy_from_slice(&old.mod_revision.to_be_bytes())
    }

    pub(crate) fn parse(records: ScopeId, pair_key: &[u8], value: &[u8]) -> Result<Self, Fault> {
        let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes).map_err(|_| malformed(pair_key));
        let (name, replaced) =
            pair_key.get(PREFIX_BYTES..).and_then(key::unescape).ok_or_else(|| malformed(pair_key))?;
        Ok(Self { key: records.key(&name), written: number(value)?, replaced: number(replaced)? })
    }

    /// Whether the record was the current one at a revision.
    pub(crate) fn spans(&self, revision: u64) -> bool {
        (self.written..self.replaced).contains(&revision)
    }
}

fn malformed(pair_key: &[u8]) -> Fault {
    Fault::new(format!("the entry {} of a history is malformed", redact::key(pair_key)))
}
