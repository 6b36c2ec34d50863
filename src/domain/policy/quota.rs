//! Quotas: how often a principal may call, and how much a service may store in all its collections.
//!
//! The most specific quota applies: that of `service/billing`, otherwise that of `service/*`, otherwise that of `*`. Each
//! principal has the full quota for himself; it is not shared.

use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, Principal, Record,
        key::prefix_end,
        kind,
        policy::Quota,
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{SCOPE, check_to, grantees};
use crate::{Write, check};

/// Prefix of the keys of quotas. The name of the principal or group follows.
const QUOTA: &[u8] = b"q";
/// Most quotas. They are listed in a single answer.
const QUOTAS: usize = 1_000;

/// A quota; 0 means unlimited. Frozen (kind `Quota`, version 1).
#[derive(Serialize, Deserialize)]
struct Stored {
    calls_per_second: u32,
    max_documents: u64,
    max_bytes: u64,
}

fn quota_key(of: &str) -> Key {
    SCOPE.key(&[QUOTA, of.as_bytes()].concat())
}

fn open(view: &View, key: &Key, record: &Record) -> Result<Quota> {
    let broken = |error| view.fault(Fault::bug(format!("the quota {key} cannot be read: {error}")));
    let Stored { calls_per_second, max_documents, max_bytes } =
        codec::decode(Kind::Quota, &record.value).map_err(broken)?;
    let bytes = key.user_bytes();
    let of = String::from_utf8_lossy(bytes.strip_prefix(QUOTA).unwrap_or_default()).into_owned();
    Ok(Quota { of, calls_per_second, max_documents, max_bytes })
}

/// Sets or replaces a quota. Errors: `InvalidArgument`; `Refused` if there are too many.
pub fn put(view: &View, quota: &Quota) -> Result<Write> {
    let Quota { of, calls_per_second, max_documents, max_bytes } = quota.clone();
    check_to(&of)?;
    if (calls_per_second, max_documents, max_bytes) == (0, 0, 0) {
        return Err(Error::invalid("quota", "", "must limit something; to remove the quota, delete it"));
    }
    let key = quota_key(&of);
    if view.record(&key)?.is_none() && all(view)?.len() >= QUOTAS {
        return Err(Error::Refused(format!("there are {QUOTAS} quotas, which is the limit; delete some first")));
    }
    let value = codec::encode(Kind::Quota, &Stored { calls_per_second, max_documents, max_bytes });
    Ok(Write::always(vec![Operation::Put { key, put: Put::value(value) }]))
}

/// Deletes a quota. Errors: `InvalidArgument`; `NotFound`.
pub fn delete(of: &str) -> Result<Write> {
    check_to(of)?;
    let key = quota_key(of);
    let missing = Error::NotFound { kind: kind::QUOTA, name: of.into() };
    Ok(Write::if_exists(key.clone(), vec![Operation::Delete { key }], missing))
}

/// All quotas, in order of their names.
pub fn all(view: &View) -> Result<Vec<Quota>> {
    let records = view.records(SCOPE, QUOTA, prefix_end(QUOTA).as_deref(), QUOTAS)?;
    records.iter().map(|(key, record)| open(view, key, record)).collect()
}

/// The quota that applies to a principal, if any.
pub fn of(view: &View, principal: &Principal) -> Result<Option<Quota>> {
    for of in grantees(principal) {
        let key = quota_key(&of);
        if let Some(record) = view.record(&key)? {
            return open(view, &key, &record).map(Some);
        }
    }
    Ok(None)
}

/// Checks that a service has room for `added` documents and bytes besides those that it `held`. A write that adds nothing always
/// passes. Errors: `ResourceExhausted`.
pub fn check_room(quota: &Quota, service: &str, held: (u64, u64), added: (u64, u64)) -> Result<()> {
    let Quota { max_documents, max_bytes, .. } = *quota;
    let fits = |most: u64, held: u64, added: u64| most == 0 || added == 0 || held + added <= most;
    if fits(max_documents, held.0, added.0) && fits(max_bytes, held.1, added.1) {
        return Ok(());
    }
    let bounds = [(max_documents, "documents"), (max_bytes, "bytes")];
    Err(check::full(
        &format!("service {service}, in all its collections,"),
        bounds,
        "delete documents, or ask for a higher quota",
    ))
}
