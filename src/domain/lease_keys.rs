//! Counts and lists the keys that are attached to a [lease](crate::lease). Both need the namespaces, since values in a dropped one
//! still refer to their lease.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key,
        key::unescape,
        keyspace,
        lease::{AttachedKey, Lease},
        mesh::RecordId,
        transaction::Operation,
    },
    redact,
};
use meshstore_core::View;

use crate::{
    Write, kv,
    lease::{
        attachments::{CounterUpdate, MAX_REFERRERS, keys, set_counter, try_increment},
        check_exists, check_id, find, missing, reference, weight,
    },
};

/// Returns a lease and its attached keys. `now_ms` is the current log time. Errors: `InvalidArgument`, `NotFound`. Log
/// time may lag on a follower, so the remaining time can be overstated, but never understated.
pub fn show(view: &View, id: u64, now_ms: u64) -> Result<(Lease, Vec<AttachedKey>)> {
    check_id("id", id)?;
    Ok((find(view, id, now_ms)?.ok_or_else(|| missing(id))?, describe_keys(view, id, keys(view, id)?)?))
}

/// Extends `write` to update the counters of the leases that it attaches records to. Errors: `NotFound` for a lease;
/// `Refused` if a lease would exceed its capacity.
pub fn update_counters(view: &View, mut write: Write) -> Result<Write> {
    let mut operations = Vec::new();
    for (lease, count) in std::mem::take(&mut write.attached.0) {
        check_exists(view, lease)?;
        let increment =
            if view.is_uncommitted() { None } else { try_increment(view, lease, count, limits::LEASE_KEYS)? };
        let update = match increment {
            Some(increment) => increment,
            None => recount_for_writes(view, lease, &write.transaction.then)?,
        };
        write.guards.extend(update.guards);
        operations.push(update.operation);
    }
    write.transaction.then.append(&mut operations);
    Ok(write)
}

/// Sets the counter to the number of keys that are attached once `writes` are applied. Keys that are attached already count once.
fn recount_for_writes(view: &View, lease: u64, writes: &[Operation]) -> Result<CounterUpdate> {
    let reference = reference(lease);
    let mut added = BTreeSet::new();
    for operation in writes {
        if let Operation::Put { key, put } = operation
            && put.references.contains(&reference)
        {
            added.insert(key);
        }
    }
    let referrers = keys(view, lease)?;
    for key in &referrers {
        added.remove(key);
    }
    let added_count = added.len();
    check_and_set_counter(view, lease, referrers, added_count)
}

/// Sets the counter to the number of attached keys plus `added_count`. If another write attaches something to this
/// lease in between, the guard fails and the call is retried. So the guard also protects any decision that depends on
/// the attached keys.
pub(crate) fn recount(view: &View, lease: u64, added_count: usize) -> Result<CounterUpdate> {
    check_and_set_counter(view, lease, keys(view, lease)?, added_count)
}

/// Checks that `added_count` keys fit alongside `referrers`, which [`keys`] returned, and sets the counter.
fn check_and_set_counter(view: &View, lease: u64, referrers: Vec<Key>, added_count: usize) -> Result<CounterUpdate> {
    let refuse = |text: String| Err(Error::Refused(format!("{text}: take another lease")));
    if referrers.len() + added_count > MAX_REFERRERS {
        return refuse(format!(
            "{referrers} keys have been attached to lease {lease}, of {MAX_REFERRERS} allowed, including those in namespaces \
             that were cleared or deleted",
            referrers = referrers.len()
        ));
    }
    let oversized_weight = weight::oversized_weight(view, &referrers)?;
    let mut attached = referrers.len();
    if attached + added_count > limits::LEASE_KEYS {
        // Keys in dropped namespaces do not count. Finding them reads the namespaces, so it is done only when it matters.
        attached = describe_keys(view, lease, referrers)?.len();
    }
    if attached + added_count > limits::LEASE_KEYS {
        let max = limits::LEASE_KEYS;
        return refuse(format!("at most {max} keys can be attached to a lease, and lease {lease} has {attached}"));
    }
    set_counter(view, lease, attached + added_count + oversized_weight)
}

/// Converts keys to the names that the API uses. Values in dropped namespaces are left out.
fn describe_keys(view: &View, lease: u64, keys: Vec<Key>) -> Result<Vec<AttachedKey>> {
    let scopes = keys.iter().map(Key::scope).filter(|scope| scope.keyspace == keyspace::VALUES).collect();
    let namespaces = kv::namespace::names_of(view, scopes)?;
    let mut described = Vec::with_capacity(keys.len());
    for key in keys {
        let corrupt =
            || view.fault(Fault::bug(format!("{} is attached to lease {lease}", redact::key(key.as_bytes()))));
        let text = || String::from_utf8(key.user_bytes().into()).map_err(|_| corrupt());
        described.push(match key.scope().keyspace {
            keyspace::MESSAGES => AttachedKey::Record(RecordId::Message(text()?)),
            keyspace::STATE => AttachedKey::Record(RecordId::State(text()?)),
            keyspace::NODE_STATE => AttachedKey::Record(RecordId::NodeState(text()?)),
            keyspace::ROUTING_TABLE => AttachedKey::Record(RecordId::Route(text()?)),
            keyspace::RUNTIME_CONFIG => AttachedKey::Record(RecordId::Config(text()?)),
            keyspace::VALUES => match namespaces.get(&key.scope()) {
                Some(namespace) => AttachedKey::Value { namespace: namespace.clone(), key: kv::key_text(&key) },
                None => continue,
            },
            keyspace::LOCKS => describe_lock(&key).ok_or_else(corrupt)?,
            _ => return Err(corrupt()),
        });
    }
    Ok(described)
}

/// Describes a lock or queue entry.
fn describe_lock(key: &Key) -> Option<AttachedKey> {
    let bytes = key.user_bytes();
    let (name, rest) = unescape(&bytes)?;
    let name = String::from_utf8(name).ok()?;
    Some(if rest.is_empty() { AttachedKey::Lock(name) } else { AttachedKey::WaitsFor(name) })
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::transaction::Put;

    use super::*;
    use crate::{lease::Attachments, testing::Pairs};

    #[test]
    fn a_counter_has_exactly_these_bytes() {
        let view = Pairs::default().view(1);
        let CounterUpdate { guards, operation: load } = recount(&view, 258, 3).unwrap();
        let Operation::Put { key, put } = load else { panic!("{load:?}") };
        assert_eq!(key.as_bytes().as_ref(), b"\x52\0\0\0\0\0\0\0\0\0\0\x01\x02");
        assert_eq!((put.value.as_ref(), put.references), (&b"\0\0\0\0\0\0\0\x03"[..], vec![reference(258)]));
        assert_eq!(guards.len(), 2, "that there is the lease, and no counter yet");
    }

    #[test]
    fn a_lock_is_distinguished_from_an_entry_of_its_queue() {
        let describe = |key: &[u8]| describe_lock(&crate::lock::SCOPE.key(key));
        assert_eq!(describe(b"n\0\x01"), Some(AttachedKey::Lock("n".into())));
        assert_eq!(describe(b"n\0\x01\0\0\0\0\0\0\0\x05\0\0\0\0"), Some(AttachedKey::WaitsFor("n".into())));
    }

    #[test]
    fn attachments_are_counted_and_bounded() {
        let value =
            |bytes| Write::always(vec![Operation::Put { key: reference(1).key, put: Put::value(vec![0; bytes]) }]);
        let attached = value(limits::LEASED_VALUE_BYTES).attached_to(7).unwrap();
        assert_eq!(attached.attached, Attachments([(7, 1)].into()));
        let Some(Operation::Put { put, .. }) = attached.transaction.then.first() else { panic!("{attached:?}") };
        assert_eq!(put.references, [reference(7)]);
        assert!(matches!(value(limits::LEASED_VALUE_BYTES + 1).attached_to(7), Err(Error::InvalidArgument { .. })));
        let detached = value(limits::VALUE_BYTES).attached_to(0).unwrap();
        assert!(detached.attached.is_empty());
        assert_eq!(update_counters(&Pairs::default().view(1), detached.clone()), Ok(detached));
        assert_eq!(update_counters(&Pairs::default().view(1), attached), Err(missing(7)));
    }
}
