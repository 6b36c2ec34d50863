//! Leases: records with a time to live (TTL). When one expires or is revoked, all records attached to it are deleted.
//!
//! A record is attached to a lease by a cascading reference. So the core deletes all attached records in the same
//! transaction as the lease, whether it expires or is revoked, and the state machine needs no lease-specific code.
//! Keeping a lease alive overwrites its record with a new expiry; the record keeps its identity, so the references stay
//! valid. A `Put` replaces all of a record, references included: writing a key again without naming a lease detaches
//! it.
//!
//! How much may be attached is limited and counted; [`attachments`] says why.
//!
//! Lease ids are random. Revisions would be shorter, but a caller may choose the id, and could choose a future
//! revision.

pub(crate) mod attachments;
pub(crate) mod weight;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use attachments::CounterUpdate;
pub use attachments::{keep_leases, keys};
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, Reference, ReferenceMode, ScopeId, keyspace, kind,
        lease::{Lease, Renewals},
        mesh::{Page, PageRequest},
        transaction::{Compare, NumberField, Operation, Put, Relation},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{
    Kind, {self},
};
use serde::{Deserialize, Serialize};
pub(super) use weight::count_by_weight;

use super::{
    Write,
    check::check_nonempty_count,
    large_deletion,
    list::{Pager, Range, records},
};
pub use crate::write::Attachments;

pub(super) const SCOPE: ScopeId = ScopeId::new(keyspace::LEASES, keyspace::NO_SCOPE);
/// The largest generated id. Numbers up to 2^53 - 1 are exact in every JSON parser.
const MAX_GENERATED_ID: u64 = (1 << 53) - 1;

/// The value of a lease's record. Frozen (kind `Lease`, version 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredLease {
    ttl_ms: u64,
    /// The owner, who granted it.
    principal: String,
}

fn key(id: u64) -> Key {
    SCOPE.key(&id.to_be_bytes())
}

/// The id of a lease, if `key` is the key of one.
pub fn id_of_key(key: &Key) -> Option<u64> {
    let bytes = <[u8; 8]>::try_from(key.user_bytes().as_ref()).ok()?;
    (key.scope() == SCOPE).then(|| u64::from_be_bytes(bytes))
}

/// The lease to which a record is attached.
pub fn of_record(record: &Record) -> Option<u64> {
    record.references.iter().find_map(|reference| id_of_key(&reference.key))
}

pub(crate) fn missing(id: u64) -> Error {
    Error::NotFound { kind: kind::LEASE, name: id.to_string() }
}

fn decode(view: &View, id: u64, record: &Record) -> Result<StoredLease> {
    let corrupt = |error| view.fault(Fault::bug(format!("the lease {id} cannot be read: {error}")));
    codec::decode(Kind::Lease, &record.value).map_err(corrupt)
}

/// The reference that attaches a record to a lease.
pub(super) fn reference(lease: u64) -> Reference {
    Reference { key: key(lease), mode: ReferenceMode::Cascade }
}

/// Checks that a lease exists. Errors: `InvalidArgument`, `NotFound`.
pub fn check_exists(view: &View, id: u64) -> Result<()> {
    check_id("lease", id)?;
    if view.record(&key(id))?.is_some() { Ok(()) } else { Err(missing(id)) }
}

/// The condition that a lease exists.
pub(crate) fn exists_guard(id: u64) -> Compare {
    Compare::Exists { key: key(id), exists: true }
}

/// Whether a lease exists.
pub(crate) fn exists(view: &View, id: u64) -> Result<bool> {
    Ok(view.record(&key(id))?.is_some())
}

pub(crate) fn check_id(field: &str, id: u64) -> Result<()> {
    if id == 0 { Err(Error::invalid(field, "0", "must be the id of a lease")) } else { Ok(()) }
}

/// Makes a lease id from a random number.
pub fn generate_id(random: u128) -> u64 {
    (u64::try_from(random & u128::from(MAX_GENERATED_ID)).unwrap_or(MAX_GENERATED_ID)).max(1)
}

/// Grants a lease. `is_explicit_id` says whether the caller chose the id. Errors: `InvalidArgument`; `AlreadyExists` if
/// an id that the caller chose is taken; `Conflict` if a generated one is.
pub fn create(view: &View, principal: &str, id: u64, is_explicit_id: bool, ttl_ms: u64) -> Result<Write> {
    let bounds = limits::LEASE_TTL_MIN_MS..=limits::LEASE_TTL_MAX_MS;
    if !bounds.contains(&ttl_ms) {
        let rule = format!("must be from {} to {} milliseconds", bounds.start(), bounds.end());
        return Err(Error::invalid("ttl_ms", ttl_ms.to_string(), rule));
    }
    create_for_any_time(view, principal, id, is_explicit_id, ttl_ms)
}

/// Like [`create`], for a caller that has its own bounds for the time to live.
pub fn create_for_any_time(view: &View, principal: &str, id: u64, is_explicit_id: bool, ttl_ms: u64) -> Result<Write> {
    let key = key(id);
    if view.record(&key)?.is_some() {
        return Err(match is_explicit_id {
            true => Error::already_exists(kind::LEASE, id.to_string()),
            false => Error::Conflict(format!("the lease {id}, which should have been new,")),
        });
    }
    let guard = Compare::Exists { key: key.clone(), exists: false };
    Ok(Write::guarded(vec![guard], vec![put(key, &StoredLease { ttl_ms, principal: principal.into() }, vec![])]))
}

fn put(key: Key, stored: &StoredLease, references: Vec<Reference>) -> Operation {
    let put = Put { ttl_ms: Some(stored.ttl_ms), references, ..Put::value(codec::encode(Kind::Lease, stored)) };
    Operation::Put { key, put }
}

/// Resets the remaining time of leases to their full time to live. Errors: `InvalidArgument`; `NotFound` if none of them exists.
pub fn keep_alive(view: &View, ids: &[u64]) -> Result<(Write, Renewals)> {
    check_nonempty_count("ids", ids.len(), limits::LEASES)?;
    let mut guards = vec![];
    let mut operations = vec![];
    let mut response = Renewals::default();
    let mut missing_guards = vec![];
    for id in ids.iter().copied().collect::<BTreeSet<_>>() {
        check_id("ids", id)?;
        let key = key(id);
        let Some(record) = view.record(&key)? else {
            response.missing.push(id);
            // The lease may have been granted just now and not be in this view yet. The guard then fails, and the call
            // is retried.
            missing_guards.push(Compare::Exists { key, exists: false });
            continue;
        };
        let stored = decode(view, id, &record)?;
        response.kept.push((id, stored.ttl_ms));
        // The guard compares the lease's create revision, so another keep-alive in between does no harm.
        guards.push(unchanged(&key, &record));
        // Keep the references: a presence's lease references that presence, so that it is deleted with it.
        operations.push(put(key, &stored, record.references));
    }
    if response.kept.is_empty() {
        let names: Vec<String> = response.missing.iter().map(u64::to_string).collect();
        return Err(Error::NotFound { kind: kind::LEASE, name: names.join(", ") });
    }
    // These come last, so that each operation has the same position as its guard.
    guards.extend(missing_guards);
    Ok((Write::guarded(guards, operations), response))
}

/// Revokes a lease, which deletes everything attached to it. Errors: `InvalidArgument`, `NotFound`.
pub fn revoke(view: &View, id: u64) -> Result<Write> {
    check_id("id", id)?;
    let key = key(id);
    let record = view.record(&key)?.ok_or_else(|| missing(id))?;
    let guards = vec![unchanged(&key, &record)];
    let is_large = attachments::counts_more_than(view, id, limits::LEASE_KEYS)?;
    let raise_limits = is_large.then_some(large_deletion::RAISE_LIMITS);
    Ok(Write::guarded(guards, raise_limits.into_iter().chain([Operation::Delete { key }]).collect()))
}

/// A guard that fails unless this is still the same lease. After it has ended, a new lease may be granted with the same
/// id.
fn unchanged(key: &Key, record: &Record) -> Compare {
    let field = NumberField::CreateRevision;
    let relation = Relation::Equal;
    Compare::Number { key: key.clone(), field, relation, to: record.create_revision }
}

/// Maps the id of each lease that a write affects to its owner.
pub fn affected_owners(view: &View, write: &Write) -> Result<BTreeMap<u64, String>> {
    let mut touched: BTreeSet<u64> = write.attached.leases().collect();
    for operation in &write.transaction.then {
        match operation {
            Operation::Put { key, put }
            | Operation::PutStamped { prefix: key, put }
            | Operation::Import { key, put, .. } => {
                touched.extend(id_of_key(key));
                touched.extend(put.references.iter().filter_map(|reference| id_of_key(&reference.key)));
            }
            Operation::Delete { key } => {
                touched.extend(id_of_key(key));
                // Deleting a lock, or a slot in its queue, affects the lease that holds it.
                if key.scope().keyspace == keyspace::LOCKS
                    && let Some(record) = view.record(key)?
                {
                    touched.extend(record.references.iter().filter_map(|reference| id_of_key(&reference.key)));
                }
            }
            _ => {}
        }
    }
    let mut owners = BTreeMap::new();
    for id in touched {
        if let Some(record) = view.record(&key(id))?.filter(|record| !replaces_presence(write, record)) {
            owners.insert(id, decode(view, id, &record)?.principal);
        }
    }
    Ok(owners)
}

/// Whether a write replaces the presence to which a lease belongs. Whoever may join as a node may end that lease.
fn replaces_presence(write: &Write, lease: &Record) -> bool {
    write.transaction.then.iter().any(|operation| match operation {
        Operation::Put { key, .. } => {
            key.scope().keyspace == keyspace::PRESENCE && lease.references.iter().any(|owner| owner.key == *key)
        }
        _ => false,
    })
}

fn to_lease(view: &View, id: u64, record: &Record, now_ms: u64) -> Result<Lease> {
    let StoredLease { ttl_ms, principal } = decode(view, id, record)?;
    let Record { create_revision, mod_revision, version, .. } = *record;
    Ok(Lease {
        id,
        ttl_ms,
        remaining_ms: record.expires_at_ms.unwrap_or(u64::MAX).saturating_sub(now_ms).min(ttl_ms),
        principal,
        granted_at_ms: record.created_at_ms,
        kept_at_ms: record.updated_at_ms,
        create_revision,
        mod_revision,
        version,
    })
}

/// A lease; `None` if it does not exist. `now_ms` is the current log time.
pub fn find(view: &View, id: u64, now_ms: u64) -> Result<Option<Lease>> {
    view.record(&key(id))?.map(|record| to_lease(view, id, &record, now_ms)).transpose()
}

/// A request for a page of leases, in order of their ids.
#[derive(Debug)]
pub struct List {
    pager: Pager,
}

/// Requests a page of leases. Errors: `InvalidArgument`.
pub fn list(page: &PageRequest) -> Result<List> {
    let range = Range { start: vec![], end: None };
    Ok(List { pager: Pager::open(keyspace::LEASES, &"", range, page)? })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. `now_ms` is the current log time. If `owner` is given, only that principal's leases are listed.
    /// Errors: `InvalidArgument` for a cursor that this store did not issue.
    pub fn read(&self, view: &View, now_ms: u64, owner: Option<&str>) -> Result<Page<Lease>> {
        self.pager.read_filtered(view, records(view, SCOPE), |_, (key, record): (Key, Record)| {
            let size = record.value.len() + 64;
            let corrupt = || view.fault(Fault::damage(format!("{key} is not the key of a lease")));
            let lease = to_lease(view, id_of_key(&key).ok_or_else(corrupt)?, &record, now_ms)?;
            Ok(owner.is_none_or(|owner| lease.principal == owner).then_some((lease, size)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    #[test]
    fn a_lease_has_exactly_these_bytes() {
        let view = Pairs::default().view(1);
        let write = create(&view, "ada", 258, true, 60_000).unwrap();
        let [Operation::Put { key, put }] = write.transaction.then.as_slice() else { panic!("{write:?}") };
        assert_eq!(key.as_bytes().as_ref(), b"\x50\0\0\0\0\0\0\0\0\0\0\x01\x02");
        assert_eq!(put.value.as_ref(), b"MS\x3d\x01\0\x07\0\0\0\xe7\x36\x53\xe8\xfb\x60\xea\x03ada");
        assert_eq!((put.ttl_ms, &put.references), (Some(60_000), &vec![]));
    }

    #[test]
    fn a_lease_is_revoked_only_if_it_is_the_one_that_was_read() {
        let mut store = Pairs::default();
        assert!(matches!(revoke(&store.view(1), 7), Err(Error::NotFound { .. })), "it may be granted in a moment");
        store.put(create(&store.view(1), "ada", 7, true, 60_000).unwrap());
        let write = revoke(&store.view(2), 7).unwrap();
        let created = matches!(write.guards[..], [Compare::Number { field: NumberField::CreateRevision, .. }]);
        assert!(created, "{:?}", write.guards);
    }

    #[test]
    fn generated_ids_are_nonzero_and_exact_in_json() {
        assert_eq!([0, 1, u128::MAX].map(generate_id), [1, 1, (1 << 53) - 1]);
    }
}
