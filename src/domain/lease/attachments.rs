//! The records attached to a lease: their limits and their counter.
//!
//! **Why there are limits.** Everything attached must be deleted in one transaction with the lease. The core limits how many
//! records and bytes one transaction may delete, and lets larger ones expire in parts. A lease that expired in parts could be
//! kept alive halfway, with some of its keys gone permanently. [`limits::LEASE_KEYS`] and [`limits::LEASED_VALUE_BYTES`] keep a
//! lease of the native API below the core's limits, even with the largest attributes and all indexes that a namespace may have.
//! The compiler checks that below. A lease that is also used through etcd's API can exceed them: see [`mod@super::weight`].
//!
//! **Counting.** Each lease has a counter that holds an upper bound on the number of attached keys. A write that
//! attaches more keys increments it blindly, guarded by the limit. Detaching does not lower the counter, since a blind
//! write does not know what it overwrites. When the counter says that the lease is full, the attached keys are counted
//! and the counter is set to the result, guarded against concurrent changes. Inside an interactive transaction the keys
//! are always counted, because a blind increment cannot be deferred until the commit.

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, ScopeId, keyspace,
        transaction::{Compare, Operation, Put, Relation},
    },
};
use meshstore_core::{View, constants};

use super::{Attachments, key, of_record, reference};
use crate::{Write, query::order::INDEXED_LENGTH};

const COUNTERS: ScopeId = ScopeId::new(keyspace::LEASE_LOADS, keyspace::NO_SCOPE);
/// Max records that may refer to a lease, including those left in dropped namespaces, which stay until the lease ends. This
/// bounds the work of counting.
pub(crate) const MAX_REFERRERS: usize = 8 * limits::LEASE_KEYS;

// Each value of the storage contract may have a record of attributes. The lease and its counter are deleted, too, and so are a
// presence, its link reports, and subscriptions.
const _: () = assert!(2 * limits::LEASE_KEYS + 4 + limits::SUBSCRIPTIONS <= constants::DELETES);
/// Overhead of each value: three copies of its key, principals, envelopes, and what the core adds for a record.
const OVERHEAD_BYTES: usize = 3 * limits::KEY_BYTES + 1_024;
/// Size of a value's entries in all indexes of its namespace, which may also be created later. Escaping can double the
/// bytes of a text.
const ENTRIES_BYTES: usize = limits::INDEXES * (limits::INDEX_FIELDS * (2 * INDEXED_LENGTH + 8) + 64);
const _: () = assert!(
    limits::LEASE_KEYS * (limits::LEASED_VALUE_BYTES + limits::ATTRIBUTES_BYTES + OVERHEAD_BYTES + ENTRIES_BYTES)
        <= constants::REPLACED_BYTES
);

/// The operation that updates the counter of a lease, and the guards that it needs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CounterUpdate {
    pub(crate) guards: Vec<Compare>,
    pub(crate) operation: Operation,
}

impl Attachments {
    /// Whether nothing is to be attached.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The leases that something is attached to.
    pub(super) fn leases(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied()
    }

    /// Attaches the record that `put` writes to a lease. `bytes` is the size of its value. Errors: `InvalidArgument`
    /// naming `field` if the value is too large to be attached.
    pub(crate) fn attach(&mut self, lease: u64, field: &str, bytes: usize, put: &mut Put) -> Result<()> {
        let max = limits::LEASED_VALUE_BYTES;
        if bytes > max {
            let rule = format!("must be at most {max} bytes long to be attached to a lease, is {bytes}");
            return Err(Error::invalid(field, "", rule));
        }
        put.references.push(reference(lease));
        *self.0.entry(lease).or_default() += 1;
        Ok(())
    }

    /// Adds the attachments of another write in the same transaction.
    pub(crate) fn join(&mut self, other: Self) {
        for (lease, count) in other.0 {
            *self.0.entry(lease).or_default() += count;
        }
    }
}

impl Write {
    /// Attaches every record that this write puts to `lease`, so that it is deleted with the lease. 0 means no lease.
    /// Errors: `InvalidArgument` if a value is too large to be attached.
    pub fn attached_to(mut self, lease: u64) -> Result<Self> {
        if lease == 0 {
            return Ok(self);
        }
        for operation in &mut self.transaction.then {
            if let Operation::Put { put, .. } = operation {
                let bytes = put.value.len();
                self.attached.attach(lease, "value", bytes, put)?;
            }
        }
        Ok(self)
    }
}

/// Keeps the records that a write overwrites attached to their leases, unless it attaches them to others. Errors:
/// `InvalidArgument` if a new value is too large to be attached.
pub fn keep_leases(view: &View, mut write: Write) -> Result<Write> {
    for operation in &mut write.transaction.then {
        let Operation::Put { key, put } = operation else { continue };
        if put.references.iter().any(|reference| reference.key.scope() == super::SCOPE) {
            continue;
        }
        let record = view.record(key)?;
        write.guards.push(Compare::written_at(key.clone(), record.as_ref().map_or(0, |record| record.mod_revision)));
        if let Some(lease) = record.as_ref().and_then(of_record) {
            // The counter of the lease includes this record already.
            Attachments::default().attach(lease, "value", put.value.len(), put)?;
        }
    }
    Ok(write)
}

fn encode_count(count: usize) -> [u8; 8] {
    (count as u64).to_be_bytes()
}

/// Whether the counter of a lease is above a number.
pub(super) fn counts_more_than(view: &View, lease: u64, count: usize) -> Result<bool> {
    let counter = view.record(&COUNTERS.key(&lease.to_be_bytes()))?;
    Ok(counter.is_some_and(|record| record.value.as_ref() > encode_count(count).as_slice()))
}

/// Adds `added` to the counter blindly, with a guard that it stays within `limit`. `None` if it would not, or if there is no
/// counter yet.
pub(crate) fn try_increment(view: &View, lease: u64, added: usize, limit: usize) -> Result<Option<CounterUpdate>> {
    let key = COUNTERS.key(&lease.to_be_bytes());
    let Some(max) = limit.checked_sub(added) else { return Ok(None) };
    // The numbers are not negative, so their big-endian bytes have the same order.
    if view.record(&key)?.is_none_or(|record| record.value.as_ref() > encode_count(max).as_slice()) {
        return Ok(None);
    }
    let to = encode_count(max).to_vec().into();
    let guard = Compare::Value { key: key.clone(), relation: Relation::LessOrEqual, to };
    let add = Operation::Add {
        key,
        delta: i64::try_from(added).unwrap_or(i64::MAX),
        min: 0,
        max: i64::try_from(limit).unwrap_or(i64::MAX),
    };
    Ok(Some(CounterUpdate { guards: vec![guard], operation: add }))
}

/// Sets the counter, with a guard that it has not changed.
pub(crate) fn set_counter(view: &View, lease: u64, count: usize) -> Result<CounterUpdate> {
    let key = COUNTERS.key(&lease.to_be_bytes());
    let revision = view.record(&key)?.map_or(0, |record| record.mod_revision);
    let put = Put { references: vec![reference(lease)], ..Put::value(encode_count(count).to_vec()) };
    let exists = Compare::Exists { key: self::key(lease), exists: true };
    let guards = vec![exists, Compare::written_at(key.clone(), revision)];
    Ok(CounterUpdate { guards, operation: Operation::Put { key, put } })
}

/// The core's keys of all records that refer to a lease (its *referrers*), including those in dropped namespaces.
pub fn keys(view: &View, lease: u64) -> Result<Vec<Key>> {
    // Two more for the counter itself and a presence, and `LEASE_KEYS` for what was attached since the last count.
    let max = MAX_REFERRERS.max(limits::ETCD_LEASE_KEYS) + limits::LEASE_KEYS + 2;
    let mut keys = view.referrers(&key(lease), max + limits::SUBSCRIPTIONS)?;
    keys.retain(|key| {
        !matches!(key.scope().keyspace, keyspace::LEASE_LOADS | keyspace::PRESENCE | keyspace::SUBSCRIPTIONS)
    });
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    #[test]
    fn a_counter_is_incremented_while_it_is_within_the_limit() {
        let mut pairs = Pairs::default();
        let attached = |count: usize| Operation::Put {
            key: COUNTERS.key(&7u64.to_be_bytes()),
            put: Put::value(encode_count(count).to_vec()),
        };
        pairs.put(Write::always(vec![attached(limits::LEASE_KEYS - 2)]));
        let view = pairs.view(1);
        let CounterUpdate { guards, operation: add } = try_increment(&view, 7, 2, limits::LEASE_KEYS).unwrap().unwrap();
        assert!(matches!(add, Operation::Add { delta: 2, min: 0, max: 400, .. }), "{add:?}");
        let Some(Compare::Value { relation: Relation::LessOrEqual, to, .. }) = guards.first() else {
            panic!("{guards:?}")
        };
        assert_eq!(to.as_ref(), encode_count(limits::LEASE_KEYS - 2));
        assert_eq!(try_increment(&view, 7, 3, limits::LEASE_KEYS).unwrap(), None);
        assert_eq!(try_increment(&view, 7, limits::LEASE_KEYS + 1, limits::LEASE_KEYS).unwrap(), None);
        assert_eq!(try_increment(&view, 8, 1, limits::LEASE_KEYS).unwrap(), None, "nothing is counted yet");
    }
}
