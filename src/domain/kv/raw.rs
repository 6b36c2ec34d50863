//! The values of a namespace under arbitrary binary keys, for a layer with rules of its own: etcd's API.
//!
//! The records are those of the storage contract, with its limits, indexes and leases. The contract's calls show a key that is
//! not UTF-8 with replacement characters.

use std::collections::BTreeSet;

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, Record, ScopeId, keyspace,
        kv::Value,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

use super::{
    StoredValue, encode, index,
    namespace::{self, Creation, Namespace, for_writing},
};
use crate::{Write, lease};

/// A namespace to write to. The first write creates it.
pub struct Raw(Creation);

impl Raw {
    /// Opens a namespace for writing. Errors: `Refused` if the namespace is new, and there are too many.
    pub fn open(view: &View, name: &str) -> Result<Self> {
        for_writing(view, name).map(Self)
    }

    /// The scope of its values.
    pub fn scope(&self) -> ScopeId {
        self.0.namespace.values()
    }

    /// The scopes of its values and of their attributes.
    pub fn scopes(&self) -> [ScopeId; 2] {
        [self.scope(), self.0.namespace.attributes()]
    }

    /// Whether the write creates it.
    pub fn is_new(&self) -> bool {
        !self.0.namespace.has_record()
    }

    /// The operation that writes a value. A `lease` of 0 means no lease.
    pub fn put(&self, key: &[u8], value: Bytes, principal: &str, lease: u64) -> Operation {
        let value = Value::Bytes(value);
        let entries = index::entries(&self.0.namespace, &value);
        let references = (lease != 0).then(|| lease::reference(lease)).into_iter().collect();
        let put = Put { entries, references, ..Put::value(encode(value, principal)) };
        Operation::Put { key: self.scope().key(key), put }
    }

    /// Builds a write from these operations. It also creates the namespace if that is new, and updates the leases'
    /// counters. Errors: `NotFound` for a lease; `Refused` if a lease would exceed its capacity.
    pub fn write(&self, view: &View, mut guards: Vec<Compare>, operations: Vec<Operation>) -> Result<Write> {
        let references = operations.iter().flat_map(|operation| match operation {
            Operation::Put { put, .. } => put.references.as_slice(),
            _ => &[],
        });
        let leases: BTreeSet<u64> = references.filter_map(|reference| lease::id_of_key(&reference.key)).collect();
        let mut all_operations = self.0.operations.clone();
        for id in leases {
            let counter = lease::count_by_weight(view, id, &operations)?;
            guards.extend(counter.guards);
            all_operations.push(counter.operation);
        }
        guards.extend(self.0.guards.iter().cloned());
        all_operations.extend(operations);
        Ok(Write::guarded(guards, all_operations))
    }
}

/// The scope of a namespace's values; `None` if it does not exist.
pub fn scope(view: &View, name: &str) -> Result<Option<ScopeId>> {
    Ok(Namespace::find(view, name)?.map(|namespace| namespace.values()))
}

/// The key of a namespace's own record.
pub fn record_key(name: &str) -> Key {
    namespace::record_key(name)
}

/// Whether a key is that of a namespace's own record.
pub fn is_record_of(name: &str, key: &Key) -> bool {
    key.scope().keyspace == keyspace::NAMESPACES && key.user_bytes() == name
}

/// The scope of a namespace's values, according to its record.
pub fn scope_in(view: &View, name: &str, record: &Record) -> Result<ScopeId> {
    Ok(namespace::decode(view, name, record.clone())?.values())
}

/// The bytes of a stored value; for JSON, its text.
pub fn value(view: &View, record: &Record) -> Result<Bytes> {
    let corrupt = |error| view.fault(Fault::bug(format!("a stored value is broken: {error}")));
    Ok(codec::decode::<StoredValue>(Kind::StoredValue, &record.value).map_err(corrupt)?.data)
}
