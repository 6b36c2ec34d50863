//! The record that a removed node leaves under its address.
//!
//! It suspends the node's subscriptions and the mail that is routed to it, keeps others from its mailbox, and tells a rollback
//! which address to restore. After a day the suspension [ends](Tombstone::has_ended).

use meshstore_api::{
    Result,
    model::{
        Key, Record, ScopeId,
        keyspace::{self, INDEX_TOMBSTONE_NAME},
        topology::{Mesh, Node},
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    address::{Names, spells},
    draft::corrupt,
    item, owners,
};
use crate::list::successor;

pub(crate) const SCOPE: ScopeId = ScopeId::new(keyspace::MAIL_MOVES, keyspace::NO_SCOPE);
/// The key prefix of tombstones.
pub(crate) const PREFIX: &[u8] = b"\xFF";
/// The size of the operation that stores a tombstone, without its address, in bytes.
pub(super) const BYTES: usize = 128;

/// Frozen. Earlier releases stored an empty value, and only under addresses of the form `MESH/NAME`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct StoredTombstone {
    node_id: String,
    mesh_id: String,
    /// Recognises a mesh that was deleted and created again.
    mesh_name_hash: u64,
    /// The revision of the removal once the suspension has ended; until then 0, for the revision of this record.
    revision: u64,
}

/// The address of a removed node.
#[derive(Clone, Debug)]
pub(crate) struct Tombstone {
    pub(crate) address: String,
    stored: StoredTombstone,
    pub(crate) mod_revision: u64,
    /// When the record was written, in milliseconds since 1970.
    pub(crate) updated_at_ms: u64,
}

pub(crate) fn key(address: &str) -> Key {
    SCOPE.key(&[PREFIX, address.as_bytes()].concat())
}

/// The key in the index of names. Without a mesh, it is that of an alias.
fn name_key(mesh: Option<&Mesh>, name: &str) -> String {
    format!("{}/{name}", mesh.map_or("", |mesh| &mesh.id))
}

/// The operation that records the removal of a node.
pub(super) fn put(Names { address, alias, .. }: &Names, node: &Node, mesh: &Mesh) -> Operation {
    let mesh_name_hash = xxh3_64(mesh.name.as_bytes());
    let stored = StoredTombstone { node_id: node.id.clone(), mesh_id: mesh.id.clone(), mesh_name_hash, revision: 0 };
    let mut put = Put::value(codec::encode_payload(&stored));
    let in_mesh = (!spells(address, &node.name)).then(|| name_key(Some(mesh), &node.name));
    let names = in_mesh.into_iter().chain(alias.as_ref().map(|alias| name_key(None, alias)));
    put.entries.extend(names.map(|name| item::name_entry(INDEX_TOMBSTONE_NAME, &name)));
    Operation::Put { key: key(address), put }
}

impl Tombstone {
    /// The tombstone of the last node that was removed from an address. Another node may have the address now.
    pub(crate) fn at(view: &View, address: &str) -> Result<Option<Self>> {
        if !view.has_any(SCOPE, PREFIX, None)? {
            return Ok(None);
        }
        let key = key(address);
        match view.setting(&key, |record| Self::decode(view, &key, &record))? {
            Some(tombstone) if tombstone.is_void(view)? => Ok(None),
            found => Ok(found),
        }
    }

    /// Whether its node is back. Release 0.1 leaves the tombstone when it restores one.
    pub(crate) fn is_void(&self, view: &View) -> Result<bool> {
        Ok(owners::at(view, &self.address)?.is_some_and(|owner| owner.node_id == self.stored.node_id))
    }

    /// The tombstone of a suspended node to which a rename had given this name in a mesh, or else this alias. No other node has its
    /// address.
    pub(super) fn of_renamed(view: &View, mesh: Option<&Mesh>, name: &str) -> Result<Option<Self>> {
        if view.has_any(ScopeId::new(keyspace::ENTRIES, INDEX_TOMBSTONE_NAME), &[], None)?
            && let Some(key) = item::with_name(view, INDEX_TOMBSTONE_NAME, &name_key(mesh, name))?
            && let Some(record) = view.record(&key)?
        {
            let tombstone = Self::decode(view, &key, &record)?;
            return Ok(owners::at(view, &tombstone.address)?.is_none().then_some(tombstone));
        }
        Ok(None)
    }

    /// Up to `limit` tombstones after an address, in order.
    pub(crate) fn after(view: &View, address: &str, limit: usize) -> Result<Vec<Self>> {
        let records = view.records(SCOPE, &successor(&key(address).user_bytes()), None, limit)?;
        records.iter().map(|(key, record)| Self::decode(view, key, record)).collect()
    }

    fn decode(view: &View, key: &Key, record: &Record) -> Result<Self> {
        let address = String::from_utf8_lossy(&key.user_bytes().slice(PREFIX.len()..)).into_owned();
        let stored = match record.value.is_empty() {
            true => StoredTombstone { revision: record.mod_revision, ..StoredTombstone::default() },
            false => codec::decode_payload(&record.value).map_err(|error| corrupt(view, key, &error))?,
        };
        Ok(Self { address, stored, mod_revision: record.mod_revision, updated_at_ms: record.updated_at_ms })
    }

    pub(super) fn node_id(&self) -> &str {
        &self.stored.node_id
    }

    pub(crate) fn mesh_id(&self) -> &str {
        &self.stored.mesh_id
    }

    /// The revision of the removal.
    pub(crate) fn revision(&self) -> u64 {
        if self.has_ended() { self.stored.revision } else { self.mod_revision }
    }

    /// Whether the node was in this mesh, or in an earlier one with its name.
    pub(super) fn is_of(&self, mesh: &Mesh) -> bool {
        self.stored.mesh_id == mesh.id
            || self.stored.mesh_name_hash == xxh3_64(mesh.name.as_bytes())
            || self.address.strip_prefix(&mesh.name).is_some_and(|rest| rest.starts_with('/'))
    }

    /// Whether the suspension has ended: the node has no subscriptions left, and mail is no longer routed to it.
    pub(crate) fn has_ended(&self) -> bool {
        self.stored.revision != 0
    }

    /// The operation that ends the suspension.
    pub(crate) fn end(&self) -> Operation {
        let stored = StoredTombstone { revision: self.revision(), ..self.stored.clone() };
        Operation::Put { key: key(&self.address), put: Put::value(codec::encode_payload(&stored)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tombstone_has_exactly_these_bytes() {
        let stored = StoredTombstone { node_id: "n".into(), mesh_id: "m".into(), mesh_name_hash: 2, revision: 0 };
        let tombstone = Tombstone { address: "a".into(), stored, mod_revision: 7, updated_at_ms: 0 };
        let Operation::Put { key, put } = tombstone.end() else { panic!() };
        assert_eq!(key.as_bytes().as_ref(), b"\x58\0\0\0\0\xFFa");
        assert_eq!(put.value.as_ref(), b"\x01n\x01m\x02\x07");
    }
}
