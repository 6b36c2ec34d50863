//! Attaches keys to a lease by their weight, for etcd's API: its users attach a thousand small keys, or a few large ones.
//!
//! This uses the counter of [`attachments`](super::attachments), but a key counts as its size in [`limits::ETCD_LEASE_UNIT_BYTES`],
//! rounded up. So the counter remains an upper bound of the keys, and everything attached can be deleted in one transaction.
//!
//! The bound leaves little room for what the native API may add to the same lease: large attributes, and more keys. A lease with
//! too much of both cannot be revoked, and expires in parts.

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

const _: () = assert!(2 * limits::ETCD_LEASE_KEYS + 2 <= constants::DELETES);
const _: () = assert!(2 * limits::ETCD_LEASE_KEYS * limits::ETCD_LEASE_UNIT_BYTES <= constants::REPLACED_BYTES);

fn weight(key: &Key, value: &[u8]) -> usize {
    (key.as_bytes().len() + value.len()).div_ceil(limits::ETCD_LEASE_UNIT_BYTES)
}

/// The total weight of the values that only etcd's API can attach, because of their size. The native API adds it when it recounts a
/// lease, since it would otherwise count each of them as one key.
pub(super) fn oversized_weight(view: &View, keys: &[Key]) -> Result<usize> {
    let mut total = 0;
    let largest = limits::LEASED_VALUE_BYTES + limits::KEY_BYTES;
    for key in keys.iter().filter(|key| key.scope().keyspace == keyspace::VALUES) {
        let large = view.record(key)?.filter(|record| record.value.len() > largest);
        total += large.map_or(0, |record| weight(key, &record.value));
    }
    Ok(total)
}

/// Adds the weight of what `writes` attach to a lease to its counter. Errors: `NotFound`; `Refused` if it would hold too much.
pub(crate) fn count_by_weight(view: &View, lease: u64, writes: &[Operation]) -> Result<CounterUpdate> {
    check_exists(view, lease)?;
    let reference = reference(lease);
    let max = limits::ETCD_LEASE_KEYS;
    let attached = writes.iter().filter_map(|operation| match operation {
        Operation::Put { key, put } if put.references.contains(&reference) => Some((key, weight(key, &put.value))),
        _ => None,
    });
    let attached: BTreeMap<&Key, usize> = attached.collect();
    let mut total = attached.values().sum();
    if let Some(increment) = try_increment(view, lease, total, max)? {
        return Ok(increment);
    }
    for key in keys(view, lease)?.iter().filter(|key| !attached.contains_key(key)) {
        total += view.record(key)?.map_or(1, |record| weight(key, &record.value));
    }
    if total > max {
        let unit = limits::ETCD_LEASE_UNIT_BYTES >> 10;
        return Err(Error::Refused(format!(
            "lease {lease:x} is full: it holds {max} keys, and a large one counts once for each {unit} KiB; take another lease"
        )));
    }
    set_counter(view, lease, total)
}
