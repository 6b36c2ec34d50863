//! The pairs that the core derives from records, for lookups in the other direction: secondary index entries, unique entries,
//! referrers, expiries and older versions.
//!
//! The older versions and the referrers of a scope's records are stored in scopes with the same number, so they are
//! dropped with that scope. The expiries of its records, and their references to other scopes, remain as *orphans*,
//! which readers skip.

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use meshstore_api::model::{
    Key, Record, ReferenceMode, ScopeId,
    key::{self, PREFIX_BYTES},
    keyspace,
};

use crate::queue;

/// The length of the marker that ends an [escaped](key::escape) part of a key.
const END_MARKER_BYTES: usize = 2;

/// A pair that is derived from a record. The derived pairs of two versions of a record can be compared without building
/// their keys.
pub(crate) struct DerivedPair<'r> {
    position: Position<'r>,
    pub(crate) value: &'r [u8],
}

/// What the key of a [`DerivedPair`] is made of, besides the key of its record. Different positions have different keys.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Position<'r> {
    Entry { index: u32, key: Cow<'r, [u8]> },
    Referrer { target: &'r Key },
    Expiry { at_ms: u64 },
}

impl DerivedPair<'_> {
    pub(crate) fn key(&self, record_key: &Key) -> Bytes {
        match &self.position {
            Position::Entry { index, key } => {
                composite_key(ScopeId::new(keyspace::ENTRIES, *index), key, record_key.as_bytes())
            }
            Position::Referrer { target } => {
                composite_key(referrers_scope(target.scope()), target.as_bytes(), record_key.as_bytes())
            }
            Position::Expiry { at_ms } => expiry(*at_ms, record_key),
        }
    }

    /// The value of the pair with the same key among the [`pairs`] of another version of the record.
    pub(crate) fn value_among<'o>(&self, others: &[DerivedPair<'o>]) -> Option<&'o [u8]> {
        let found = others.binary_search_by(|other| other.position.cmp(&self.position)).ok()?;
        others.get(found).map(|other| other.value)
    }

    /// If this is an entry of a queue: its index, and its key in that index.
    pub(crate) fn queue_entry(&self) -> Option<(u32, &[u8])> {
        match &self.position {
            Position::Entry { index, key } if keyspace::QUEUE_INDEXES.contains(index) => Some((*index, key)),
            _ => None,
        }
    }
}

/// All pairs derived from a record, except for unique entries, sorted. If there are duplicates, the last one wins.
pub(crate) fn pairs(record: &Record) -> Vec<DerivedPair<'_>> {
    let mut pairs = Vec::with_capacity(record.entries.len() + record.references.len());
    for entry in record.entries.iter().filter(|entry| !entry.unique) {
        let key = match entry.is_ordered_by_arrival() {
            true => Cow::Owned(queue::stamped(&entry.key, record.mod_revision)),
            false => Cow::Borrowed(entry.key.as_ref()),
        };
        pairs.push(DerivedPair { position: Position::Entry { index: entry.scope, key }, value: &entry.payload });
    }
    for reference in &record.references {
        let mode = match reference.mode {
            ReferenceMode::Cascade => &[0],
            ReferenceMode::Restrict => &[1],
        };
        pairs.push(DerivedPair { position: Position::Referrer { target: &reference.key }, value: mode });
    }
    if let Some(at_ms) = record.expires_at_ms {
        pairs.push(DerivedPair { position: Position::Expiry { at_ms }, value: &[] });
    }
    if !pairs.is_sorted_by(|a, b| a.position < b.position) {
        // The sort is stable, and `dedup_by` keeps the first.
        pairs.reverse();
        pairs.sort_by(|a, b| a.position.cmp(&b.position));
        pairs.dedup_by(|a, b| a.position == b.position);
    }
    pairs
}

/// The scope that lists the referrers of a scope's records. It is dropped with that scope; permanent scopes share one.
pub(crate) fn referrers_scope(target: ScopeId) -> ScopeId {
    let shared = target.scope < keyspace::FIRST_DYNAMIC_SCOPE;
    ScopeId::new(keyspace::REFERRERS, if shared { keyspace::NO_SCOPE } else { target.scope })
}

/// The scope of all expiries.
pub(crate) const EXPIRY: ScopeId = ScopeId::new(keyspace::EXPIRY, keyspace::NO_SCOPE);

fn composite_key(scope: ScopeId, first: &[u8], second: &[u8]) -> Bytes {
    // With exactly this capacity the buffer neither grows nor needs a second allocation to become `Bytes`. Escaping doubles each
    // zero.
    let zeros = first.iter().filter(|byte| **byte == 0).count();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + first.len() + zeros + END_MARKER_BYTES + second.len());
    bytes.extend_from_slice(&scope.prefix());
    key::escape(&mut bytes, first);
    bytes.extend_from_slice(second);
    bytes.into()
}

/// The key of the pair that makes a record expire.
pub(crate) fn expiry(at_ms: u64, record_key: &Key) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + 8 + record_key.as_bytes().len());
    bytes.put_slice(&EXPIRY.prefix());
    bytes.put_u64(at_ms);
    bytes.put_slice(record_key.as_bytes());
    bytes.freeze()
}

/// The common prefix of all expiries at one time.
pub(crate) fn expiry_prefix(at_ms: u64) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + 8);
    bytes.put_slice(&EXPIRY.prefix());
    bytes.put_u64(at_ms);
    bytes.freeze()
}

/// Parses the key of an expiry pair into the expiry time and the record key.
pub(crate) fn parse_expiry(pair_key: &Bytes) -> Option<(u64, Key)> {
    let (at, _) = pair_key.get(PREFIX_BYTES..)?.split_first_chunk::<8>()?;
    let record_key = Key::from_bytes(pair_key.slice(PREFIX_BYTES + 8..))?;
    Some((u64::from_be_bytes(*at), record_key))
}

/// The scope of the record that an expiry or a referrer is derived from; `None` for any other pair.
pub(crate) fn owner_scope(pair_key: &Bytes) -> Option<ScopeId> {
    match key::scope_of(pair_key)?.keyspace {
        keyspace::EXPIRY => parse_expiry(pair_key).map(|(_, record_key)| record_key.scope()),
        keyspace::REFERRERS => {
            key::unescape(pair_key.get(PREFIX_BYTES..)?).and_then(|(_, referrer)| key::scope_of(referrer))
        }
        _ => None,
    }
}

/// The common prefix of all referrers of a record.
pub(crate) fn referrers_prefix(target: &Key) -> Bytes {
    composite_key(referrers_scope(target.scope()), target.as_bytes(), &[])
}

/// The common prefix of all referrers of a scope's records.
pub(crate) fn scope_referrers_prefix(target: ScopeId) -> Bytes {
    let mut prefix = composite_key(referrers_scope(target), &target.prefix(), &[]);
    prefix.truncate(prefix.len() - END_MARKER_BYTES);
    prefix
}

/// Parses a referrer pair, whose key has a prefix of `prefix_bytes`, into the key of the referencing record and the
/// mode.
pub(crate) fn parse_referrer(pair_key: &Bytes, value: &[u8], prefix_bytes: usize) -> Option<(Key, ReferenceMode)> {
    let mode = match value {
        [0] => ReferenceMode::Cascade,
        [1] => ReferenceMode::Restrict,
        _ => return None,
    };
    (pair_key.len() >= prefix_bytes).then_some(())?;
    Some((Key::from_bytes(pair_key.slice(prefix_bytes..))?, mode))
}

/// The key of a unique entry.
pub(crate) fn unique_slot(index: u32, entry_key: &[u8]) -> Bytes {
    ScopeId::new(keyspace::UNIQUE, index).key(entry_key).as_bytes().clone()
}

/// The value of a unique entry: its owner and the payload.
pub(crate) fn unique_value(owner: &Key, payload: &[u8]) -> Bytes {
    let owner = owner.as_bytes();
    let mut bytes = BytesMut::with_capacity(4 + owner.len() + payload.len());
    bytes.put_u32_le(u32::try_from(owner.len()).unwrap_or(u32::MAX));
    bytes.put_slice(owner);
    bytes.put_slice(payload);
    bytes.freeze()
}

/// The owner of a unique entry, from its value.
pub(crate) fn parse_unique_owner(value: &Bytes) -> Option<Key> {
    let (length, _) = value.split_first_chunk::<4>()?;
    let end = usize::try_from(u32::from_le_bytes(*length)).ok()?.checked_add(4)?;
    (end <= value.len()).then_some(())?;
    Key::from_bytes(value.slice(4..end))
}

/// The scope that holds the older versions of a scope's records.
pub(crate) fn history_scope(scope: ScopeId) -> ScopeId {
    ScopeId::new(keyspace::HISTORY, scope.scope)
}

/// The marker for a deletion among the older versions of a record. It has version 0, which no record has.
pub(crate) fn deletion(revision: u64, wall_ms: u64) -> Record {
    Record {
        value: Bytes::new(),
        create_revision: 0,
        mod_revision: revision,
        version: 0,
        created_at_ms: wall_ms,
        updated_at_ms: wall_ms,
        expires_at_ms: None,
        entries: Vec::new(),
        references: Vec::new(),
    }
}

/// Whether an entry among the older versions is the marker of a deletion.
pub(crate) fn is_deletion(version: &Record) -> bool {
    version.version == 0
}

/// The common prefix of all older versions of a record.
pub(crate) fn history_prefix(record_key: &Key) -> Bytes {
    let scope = record_key.scope();
    let mut bytes = Vec::with_capacity(2 * PREFIX_BYTES + record_key.as_bytes().len());
    bytes.extend_from_slice(&history_scope(scope).prefix());
    bytes.push(scope.keyspace);
    key::escape(&mut bytes, &record_key.user_bytes());
    bytes.into()
}

/// The key of an older version.
pub(crate) fn history(record_key: &Key, mod_revision: u64) -> Bytes {
    let mut bytes = BytesMut::from(history_prefix(record_key).as_ref());
    bytes.put_u64(mod_revision);
    bytes.freeze()
}
