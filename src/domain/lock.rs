//! Distributed locks, which belong to leases, and leader elections, which are locks whose holder publishes a value.
//!
//! A held lock is a record under its name, and its create revision is the *fencing token*. So tokens grow from holder to holder.
//! A write that carries a token is guarded by a single comparison with that record, however many callers wait for the lock. (In
//! etcd the lock belongs to the lowest key of the queue. Apply would then have to search for it, past the tombstones of earlier
//! holders, for each fenced write.) A token that was lost never becomes valid again, so no delayed attempt can be executed later.
//!
//! Callers that have to wait get a slot in the queue: a record that sorts after the lock's record, and whose key
//! contains the revision that created it, so the order is fair. When the lock becomes free, the first waiter acquires
//! it with a transaction that creates the lock's record and deletes the slot. Nobody can jump the queue, since every
//! acquisition reads the queue first and is guarded by it. Lock and slot reference their lease, so a client that
//! disappears loses both.
//!
//! In each queue a lease has either one slot or the lock, never more, because the keys attached to the lease are guarded during
//! the decision ([`lease_keys::recount`]). So acquiring is idempotent. That is how a client continues to wait after a lost response
//! or a change of leader, and why acquiring needs no session.
//!
//! There is no separate interface for elections: campaigning, leading, resigning and observing are the same as waiting, holding,
//! releasing and watching.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, ScopeId,
        key::{self, prefix_end, successor},
        keyspace, kind,
        lease::{Fence, Holder},
        presence::fenced_node,
        transaction::{Compare, NumberField, Operation, Put, Relation},
    },
    redact,
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{
    Write,
    check::{check_length, check_name},
    lease, lease_keys, presence,
};

/// The scope of locks and their queues.
pub const SCOPE: ScopeId = ScopeId::new(keyspace::LOCKS, keyspace::NO_SCOPE);
/// Length of what follows the name in the key of a slot: revision and ordinal.
const WAITER_SUFFIX_BYTES: usize = 12;
/// Longer queues are reported with this length.
const MAX_COUNTED_WAITERS: usize = 1_000;

/// A lock or a slot in its queue. Frozen (kind `Lock`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredLock {
    lease: u64,
    /// The principal that requested it.
    principal: String,
    value: Bytes,
}

/// A request for a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The lock.
    pub name: String,
    /// The lease that is to hold it.
    pub lease: u64,
    /// A value that the holder publishes.
    pub value: Bytes,
    /// Whether to give up if the lock is not free.
    pub only_if_free: bool,
}

/// The result of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimStatus {
    /// The lease holds the lock already, with this token.
    Holds(u64),
    /// The prepared write acquires the lock for the lease. The token will be the revision of that write.
    Takes,
    /// Another lease holds the lock or is ahead in the queue.
    Waits,
}

fn key_prefix(name: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(name.len() + 2 + WAITER_SUFFIX_BYTES);
    key::escape(&mut bytes, name.as_bytes());
    bytes
}

fn lock_key(name: &str) -> Key {
    SCOPE.key(&key_prefix(name))
}

/// The range of the queue.
fn queue_range(name: &str) -> (Vec<u8>, Option<Bytes>) {
    let bytes = key_prefix(name);
    let end = prefix_end(&bytes);
    (successor(&bytes), end)
}

fn check_lock_name(name: &str) -> Result<()> {
    if fenced_node(name).is_some() {
        return Err(Error::invalid("name", name, "is the fence of a node's presence, and cannot name a lock"));
    }
    check_name("name", name, limits::ID_BYTES)
}

fn decode(view: &View, key: &Key, record: &Record) -> Result<StoredLock> {
    let corrupt =
        |error| view.fault(Fault::bug(format!("the lock {} cannot be read: {error}", redact::key(key.as_bytes()))));
    codec::decode(Kind::Lock, &record.value).map_err(corrupt)
}

fn put(key: Key, stored: &StoredLock) -> Operation {
    let references = vec![lease::reference(stored.lease)];
    Operation::Put { key, put: Put { references, ..Put::value(codec::encode(Kind::Lock, stored)) } }
}

/// The first slot in the queue.
fn first_waiter(view: &View, name: &str) -> Result<Option<Key>> {
    let (start, end) = queue_range(name);
    Ok(view.records(SCOPE, &start, end.as_deref(), 1)?.pop().map(|(key, _)| key))
}

/// The slot of a lease in the queue.
fn find_waiter(view: &View, name: &str, lease: u64) -> Result<Option<Key>> {
    let prefix = lock_key(name);
    let is_waiter = |key: &Key| key.as_bytes().starts_with(prefix.as_bytes()) && *key != prefix;
    Ok(lease::keys(view, lease)?.into_iter().find(is_waiter))
}

/// Evaluates a claim: acquires the lock, joins its queue, or returns no write if there is nothing to change.
///
/// Errors: `InvalidArgument`; `NotFound` for the lease; `Refused` if too many keys are attached to the lease.
pub fn acquire(view: &View, principal: &str, claim: &Claim) -> Result<(Option<Write>, ClaimStatus)> {
    let Claim { name, lease, value, only_if_free } = claim;
    check_lock_name(name)?;
    check_length("value", value.len(), limits::LEASED_VALUE_BYTES)?;
    lease::check_exists(view, *lease)?;
    let key = lock_key(name);
    let current = view.record(&key)?;
    if let Some(record) = &current
        && decode(view, &key, record)?.lease == *lease
    {
        return Ok((None, ClaimStatus::Holds(record.create_revision)));
    }
    let stored = StoredLock { lease: *lease, principal: principal.into(), value: value.clone() };
    let first = first_waiter(view, name)?;
    let waiter = find_waiter(view, name, *lease)?;
    let free = Compare::Exists { key: key.clone(), exists: false };
    Ok(match (current.is_none(), first, waiter) {
        (true, Some(first), Some(waiter)) if first == waiter => {
            let queued = view.record(&waiter)?.map(|record| decode(view, &waiter, &record)).transpose()?;
            let guards = vec![free, Compare::Exists { key: waiter.clone(), exists: true }];
            // The lock replaces the slot, so the number of keys attached to the lease stays the same.
            let operations = vec![put(key, &queued.unwrap_or(stored)), Operation::Delete { key: waiter }];
            (Some(Write::guarded(guards, operations)), ClaimStatus::Takes)
        }
        (true, None, _) => {
            let lease::CounterUpdate { mut guards, operation: counter } = lease_keys::recount(view, *lease, 1)?;
            let (start, end) = queue_range(name);
            let start = SCOPE.key(&start);
            let end = end.map_or_else(Bytes::new, |end| SCOPE.key(&end).as_bytes().clone());
            guards.extend([free, Compare::Unchanged { start, end, count: 0, since: view.revision() }]);
            (Some(Write::guarded(guards, vec![put(key, &stored), counter])), ClaimStatus::Takes)
        }
        (_, _, Some(_)) => (None, ClaimStatus::Waits),
        (_, _, None) if *only_if_free => (None, ClaimStatus::Waits),
        (_, _, None) => {
            let lease::CounterUpdate { guards, operation: counter } = lease_keys::recount(view, *lease, 1)?;
            let Operation::Put { key: prefix, put } = put(key, &stored) else {
                return Err(view.fault(Fault::bug("the write of a lock is not a put")));
            };
            (Some(Write::guarded(guards, vec![Operation::PutStamped { prefix, put }, counter])), ClaimStatus::Waits)
        }
    })
}

/// Whether a waiting claim should be evaluated again, because its turn has come or its lease has ended.
pub fn is_due(view: &View, Claim { name, lease, .. }: &Claim) -> Result<bool> {
    let key = lock_key(name);
    match view.record(&key)? {
        Some(record) if decode(view, &key, &record)?.lease == *lease => Ok(true),
        Some(_) => Ok(lease::check_exists(view, *lease).is_err()),
        None => match first_waiter(view, name)? {
            None => Ok(true),
            Some(first) => Ok(find_waiter(view, name, *lease)?.is_none_or(|waiter| waiter == first)),
        },
    }
}

/// Releases a lock, or leaves its queue. With `end_lease`, revokes the lease instead, with everything attached to it.
/// That is how another client's lock is broken: the holder finds out at its next keep-alive, and none of its in-flight
/// calls can bring the lock back.
///
/// Errors: `InvalidArgument`; `NotFound` if the lease neither holds the lock nor waits for it.
pub fn release(view: &View, name: &str, lease: u64, end_lease: bool) -> Result<Write> {
    check_lock_name(name)?;
    let key = lock_key(name);
    let mut guards = vec![];
    let mut operations = vec![];
    if let Some(record) = view.record(&key)?
        && decode(view, &key, &record)?.lease == lease
    {
        guards.push(Compare::written_at(key.clone(), record.mod_revision));
        operations.push(Operation::Delete { key });
    }
    if let Some(key) = find_waiter(view, name, lease)? {
        guards.push(Compare::Exists { key: key.clone(), exists: true });
        operations.push(Operation::Delete { key });
    }
    if operations.is_empty() {
        return Err(Error::NotFound { kind: kind::LOCK, name: format!("{name}, held or waited for by lease {lease}") });
    }
    if end_lease {
        // Lock and slot are deleted with the lease.
        operations = vec![Operation::Delete { key: lease::reference(lease).key }];
    }
    Ok(Write::guarded(guards, operations))
}

/// The holder of a lock, and the length of its queue. Errors: `InvalidArgument`.
pub fn show(view: &View, name: &str) -> Result<(Option<Holder>, u64)> {
    let (start, end) = queue_range(name);
    let waiting = view.records(SCOPE, &start, end.as_deref(), MAX_COUNTED_WAITERS)?.len() as u64;
    Ok((holder(view, name)?, waiting))
}

/// The holder of a lock. Errors: `InvalidArgument`.
pub fn holder(view: &View, name: &str) -> Result<Option<Holder>> {
    check_lock_name(name)?;
    let key = lock_key(name);
    let Some(record) = view.record(&key)? else { return Ok(None) };
    let StoredLock { lease, principal, value } = decode(view, &key, &record)?;
    Ok(Some(Holder { token: record.create_revision, lease, principal, value, since_ms: record.created_at_ms }))
}

/// The guard for a fenced write. It is a guard rather than a compare because a failed compare would be the call's
/// outcome, which its session caches, whereas a write with a stale token is not executed at all.
pub fn guard(Fence { lock, token }: &Fence) -> Compare {
    if let Some(node_id) = fenced_node(lock) {
        return presence::guard(node_id, *token);
    }
    let field = NumberField::CreateRevision;
    let relation = Relation::Equal;
    Compare::Number { key: lock_key(lock), field, relation, to: *token }
}

/// Checks that a fence is valid: the lock is still held, or the node is still present, with this token. Errors:
/// `InvalidArgument`, `Fenced`.
pub fn check_fence(view: &View, fence: &Fence) -> Result<()> {
    if let Some(node_id) = fenced_node(&fence.lock) {
        return presence::check_token(view, node_id, fence.token);
    }
    let newest = match view.record(&lock_key(&fence.lock))? {
        Some(record) if record.create_revision == fence.token => return Ok(()),
        record => record.map_or(0, |record| record.create_revision),
    };
    Err(Error::Fenced { lock: fence.lock.clone(), token: fence.token, newest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    fn claim(lease: u64, only_if_free: bool) -> Claim {
        Claim { name: "n".into(), lease, value: "v".into(), only_if_free }
    }

    /// A store with the lease 7.
    fn pairs() -> Pairs {
        let mut pairs = Pairs::default();
        let view = pairs.view(1);
        pairs.put(lease::create(&view, "ada", 7, true, 60_000).unwrap());
        pairs
    }

    #[test]
    fn a_lock_has_exactly_these_bytes() {
        let (write, status) = acquire(&pairs().view(1), "ada", &claim(7, true)).unwrap();
        assert_eq!(status, ClaimStatus::Takes);
        let write = write.unwrap();
        let Some(Operation::Put { key, put }) = write.transaction.then.first() else { panic!("{write:?}") };
        assert_eq!(key.as_bytes().as_ref(), b"\x51\0\0\0\0n\0\x01");
        assert_eq!(put.value.as_ref(), b"MS\x3e\x01\0\x07\0\0\0\x30\xe5\x57\xf1\x07\x03ada\x01v");
        assert_eq!(put.references, [lease::reference(7)]);
        let waiter = SCOPE.key(b"n\0\x01\0\0\0\0\0\0\0\x05\0\0\0\0");
        let (start, end) = queue_range("n");
        let inside = |key: &Key| key.user_bytes() >= start && end.as_ref().is_some_and(|end| key.user_bytes() < *end);
        assert!(inside(&waiter) && !inside(key) && !inside(&lock_key("n\0")) && !inside(&lock_key("o")));
    }

    #[test]
    fn a_claim_on_a_held_lock_queues_or_gives_up() {
        let mut pairs = pairs();
        let stored = StoredLock { lease: 8, principal: "bob".into(), value: Bytes::new() };
        pairs.put(Write::always(vec![put(lock_key("n"), &stored)]));
        let view = pairs.view(5);
        assert_eq!(acquire(&view, "ada", &claim(7, true)), Ok((None, ClaimStatus::Waits)));
        let (write, status) = acquire(&view, "ada", &claim(7, false)).unwrap();
        assert_eq!(status, ClaimStatus::Waits);
        let then = write.unwrap().transaction.then;
        assert!(
            matches!(then.first(), Some(Operation::PutStamped { prefix, .. }) if *prefix == lock_key("n")),
            "{then:?}"
        );
        assert!(!is_due(&view, &claim(7, false)).unwrap());
        assert!(is_due(&view, &claim(8, false)).unwrap(), "it holds the lock, or its lease is gone");
        assert!(matches!(release(&view, "n", 7, false), Err(Error::NotFound { kind: kind::LOCK, .. })));
        assert_eq!(holder(&view, "n").unwrap().map(|holder| (holder.token, holder.lease)), Some((3, 8)));
        assert_eq!(show(&view, "m"), Ok((None, 0)));
    }

    #[test]
    fn a_fence_names_the_newest_token() {
        let mut pairs = pairs();
        let fence = |token| Fence { lock: "n".into(), token };
        let fenced = |token, newest| Err(Error::Fenced { lock: "n".into(), token, newest });
        assert_eq!(check_fence(&pairs.view(5), &fence(3)), fenced(3, 0));
        let stored = StoredLock { lease: 7, principal: "ada".into(), value: Bytes::new() };
        pairs.put(Write::always(vec![put(lock_key("n"), &stored)]));
        assert_eq!(check_fence(&pairs.view(5), &fence(3)), Ok(()));
        assert_eq!(check_fence(&pairs.view(5), &fence(2)), fenced(2, 3));
    }
}
