//! Attaches keys to a lease by their weight, for etcd's API: its users attach thousands of small keys, or a few large ones.
//!
//! This uses the counter of [`attachments`](super::attachments), but a key counts as its size in [`limits::ETCD_LEASE_UNIT_BYTES`],
//! rounded up. So the counter remains an upper bound of the keys, and everything attached can be deleted in one transaction.
//!
//! The bound leaves little headroom for what the native API may add to the same lease: large attributes, and more keys. A lease
//! with too much of both cannot be revoked, and expires in parts.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result, limits,
    model::{Key, keyspace, transaction::Operation},
};
use meshstore_core::{View, constants};

use super::{
    attachments::{CounterUpdate, keys, set_counter, try_increment},
    check_exists, reference,
};

/// How many keys a lease can hold, and the bytes that count as one.
const MAX_KEYS: usize = limits::ETCD_LEASE_KEYS;
const UNIT_BYTES: usize = limits::ETCD_LEASE_UNIT_BYTES;

const _: () = assert!(fits(constants::LARGE_EXPIRY_RECORDS, constants::LARGE_EXPIRY_BYTES));
const _: () = assert!(fits(limits::LARGE_DELETION_RECORDS as usize, limits::LARGE_DELETION_BYTES as usize));

/// Whether a transaction with these limits can delete a full lease.
const fn fits(records: usize, bytes: usize) -> bool {
    2 * MAX_KEYS + 2 <= records && 2 * MAX_KEYS * UNIT_BYTES <= bytes
}

fn weight(key: &Key, value: &[u8]) -> usize {
    (key.as_bytes().len() + value.len()).div_ceil(UNIT_BYTES)
}

/// The total weight of the attached values that are too large for the native API, and so were attached through etcd's
/// API. The native API adds this when it recounts a lease, since it would otherwise count each of these values as one
/// key.
pub(crate) fn oversized_weight(view: &View, keys: &[Key]) -> Result<usize> {
    let mut total = 0;
    let largest = limits::LEASED_VALUE_BYTES + limits::KEY_BYTES;
    for key in keys.iter().filter(|key| key.scope().keyspace == keyspace::VALUES) {
        if let Some(large) = view.record(key)?.filter(|record| record.value.len() > largest) {
            total += weight(key, &large.value);
        }
    }
    Ok(total)
}

/// Adds the weight of what `writes` attach to a lease to its counter. Errors: `NotFound`; `Refused` if the lease would
/// exceed its capacity.
pub(crate) fn count_by_weight(view: &View, lease: u64, writes: &[Operation]) -> Result<CounterUpdate> {
    check_exists(view, lease)?;
    let reference = reference(lease);
    let attached = writes.iter().filter_map(|operation| match operation {
        Operation::Put { key, put } if put.references.contains(&reference) => Some((key, weight(key, &put.value))),
        _ => None,
    });
    let attached: BTreeMap<&Key, usize> = attached.collect();
    let mut total = attached.values().sum();
    if let Some(increment) = try_increment(view, lease, total, MAX_KEYS)? {
        return Ok(increment);
    }
    for key in keys(view, lease)?.iter().filter(|key| !attached.contains_key(key)) {
        total += view.record(key)?.map_or(1, |record| weight(key, &record.value));
    }
    if total > MAX_KEYS {
        let unit = UNIT_BYTES >> 10;
        return Err(Error::Refused(format!(
            "lease {lease:x} is full: it holds {MAX_KEYS} keys, and a large one counts once for each {unit} KiB; take another lease"
        )));
    }
    set_counter(view, lease, total)
}
