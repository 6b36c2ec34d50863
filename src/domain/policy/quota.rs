//! Quotas: how often a principal may call (rate limit), and how much a service may store in all its collections.
//!
//! The most specific quota applies: that of `service/billing`, otherwise that of `service/*`, otherwise that of `*`. Each principal
//! gets the full quota; it is not shared.

use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, Principal, Record,
        key::prefix_end,
        kind,
        policy::Quota,
        transaction::{Compare, Operation, Put},
        update_mask::UpdateMask,
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};
use serde::{Deserialize, Serialize};

use super::{SCOPE, check_expected, check_grantee_name, grantees};
use crate::{Write, check};

/// Prefix of the keys of quotas. The name of the principal or group follows.
const QUOTA_PREFIX: &[u8] = b"q";
/// Max quotas. They are listed in a single response.
const MAX_QUOTAS: usize = 1_000;

/// A quota; 0 means unlimited. Frozen (kind `Quota`, version 1).
#[derive(Serialize, Deserialize)]
struct StoredQuota {
    calls_per_second: u32,
    max_documents: u64,
    max_bytes: u64,
}

fn quota_key(grantee: &str) -> Key {
    SCOPE.key(&[QUOTA_PREFIX, grantee.as_bytes()].concat())
}

fn decode(view: &View, key: &Key, record: &Record) -> Result<Quota> {
    let corrupt = |error| view.fault(Fault::bug(format!("the quota {key} cannot be read: {error}")));
    let StoredQuota { calls_per_second, max_documents, max_bytes } =
        codec::decode(Kind::Quota, &record.value).map_err(corrupt)?;
    let bytes = key.user_bytes();
    let owner = String::from_utf8_lossy(bytes.strip_prefix(QUOTA_PREFIX).unwrap_or_default()).into_owned();
    Ok(Quota { of: owner, calls_per_second, max_documents, max_bytes })
}

/// Sets or replaces a quota. Errors: `InvalidArgument`; `Refused` if there are too many.
pub fn put(view: &View, quota: &Quota) -> Result<Write> {
    let Quota { of: owner, calls_per_second, max_documents, max_bytes } = quota.clone();
    check_grantee_name(&owner)?;
    if (calls_per_second, max_documents, max_bytes) == (0, 0, 0) {
        return Err(Error::invalid("quota", "", "must limit something; to remove the quota, delete it"));
    }
    let key = quota_key(&owner);
    if view.record(&key)?.is_none() && all(view)?.len() >= MAX_QUOTAS {
        return Err(Error::Refused(format!("there are {MAX_QUOTAS} quotas, which is the limit; delete some first")));
    }
    let value = codec::encode(Kind::Quota, &StoredQuota { calls_per_second, max_documents, max_bytes });
    Ok(Write::always(vec![Operation::Put { key, put: Put::value(value) }]))
}

/// Like [`put`], but the limits that the mask does not name stay as they are.
///
/// Errors: also `ConditionFailed` if the quota is not as `expected`; an empty quota expects that there is none.
pub fn edit(view: &View, quota: &Quota, mask: &UpdateMask, expected: Option<&Quota>) -> Result<Write> {
    check_grantee_name(&quota.of)?;
    let key = quota_key(&quota.of);
    let record = view.record(&key)?;
    let stored = record.as_ref().map(|record| decode(view, &key, record)).transpose()?;
    check_expected(&format!("the quota of {}", quota.of), stored.as_ref(), expected, mask)?;
    let guards = vec![Compare::written_at(key, record.map_or(0, |record| record.mod_revision))];
    Ok(Write { guards, ..put(view, &mask.merge(quota, stored.unwrap_or_default())?)? })
}

/// Deletes a quota. Errors: `InvalidArgument`; `NotFound`.
pub fn delete(grantee: &str) -> Result<Write> {
    check_grantee_name(grantee)?;
    let key = quota_key(grantee);
    let missing = Error::NotFound { kind: kind::QUOTA, name: grantee.into() };
    Ok(Write::if_exists(key.clone(), vec![Operation::Delete { key }], missing))
}

/// All quotas, in order of their names.
pub fn all(view: &View) -> Result<Vec<Quota>> {
    let records = view.records(SCOPE, QUOTA_PREFIX, prefix_end(QUOTA_PREFIX).as_deref(), MAX_QUOTAS)?;
    records.iter().map(|(key, record)| decode(view, key, record)).collect()
}

/// The quota that applies to a principal, if any.
pub fn for_principal(view: &View, principal: &Principal) -> Result<Option<Quota>> {
    for grantee in grantees(principal) {
        let key = quota_key(&grantee);
        if let Some(quota) = view.setting(&key, |record| decode(view, &key, &record))? {
            return Ok(Some(quota));
        }
    }
    Ok(None)
}

/// An amount of storage that counts towards a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of documents.
    pub documents: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

/// Checks that a service has quota for `added` documents and bytes besides those `used`. A write that adds nothing always passes.
/// Errors: `ResourceExhausted`.
pub fn check_capacity(quota: &Quota, service: &str, used: Usage, added: Usage) -> Result<()> {
    let Quota { max_documents, max_bytes, .. } = *quota;
    let fits = |max: u64, used: u64, added: u64| max == 0 || added == 0 || used + added <= max;
    if fits(max_documents, used.documents, added.documents) && fits(max_bytes, used.bytes, added.bytes) {
        return Ok(());
    }
    let bounds = [(max_documents, "documents"), (max_bytes, "bytes")];
    Err(check::full(
        &format!("service {service}, in all its collections,"),
        bounds,
        "delete documents, or ask for a higher quota",
    ))
}
