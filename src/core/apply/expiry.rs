//! Expiry of records with a time to live (TTL). Leases end here, too: a lease is such a record, and the records
//! attached to it reference it with `cascade`.
//!
//! A separate transaction deletes the records that are due, before the proposal that advanced log time. It takes effect
//! even if that proposal is refused.
//!
//! An expiry has no proposer, so it cannot be refused:
//!
//! * If a `restrict` reference prevents the deletion of a record, its expiry is postponed by [`EXPIRY_PUT_OFF_MS`].
//!   Readers see no change, and its `mod_revision` stays.
//! * If the cascade exceeds the records or bytes that one transaction may delete, the expiry is split. The deepest
//!   records are deleted first, and each part is a revision without dangling references. If no part can be deleted, the
//!   record is postponed.
//! * A record whose expiry is split gets a transaction to itself.
//!
//! The result includes the time at which the next record is due, which may be too early but never too late. A replica
//! that lost this value in a restart recomputes it and must arrive at the same expiries.

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{Key, Record, features, key},
    redact,
};

use super::{
    cascade::DeleteSet,
    overlay::{Abort, Overlay},
};
use crate::{
    base::Base,
    constants::{
        EXPIRIES, EXPIRY_PUT_OFF_MS, LARGE_EXPIRY_BYTES, LARGE_EXPIRY_RECORDS, PART_HOPS, PART_RECORDS, REPLACED_BYTES,
        UNWEIGHED_RECORDS,
    },
    derived, scope,
};

/// What happened to a record that is due.
enum ExpiryResult {
    /// It was deleted.
    Deleted,
    /// A `restrict` reference from outside the cascade points to it, or to a record that would be deleted with it.
    Restricted,
    /// It remains due: this transaction can delete no more of its cascade.
    StillDue,
}

impl<B: Base> Overlay<'_, B> {
    /// Deletes the records that are due at `log_time_ms`, up to the limits of one transaction. Returns when the next
    /// record is due; `None` if not known or if none expires. Postponed records are not considered.
    pub(crate) fn expire(&mut self, log_time_ms: u64) -> Result<Option<u64>, Abort> {
        let mut restricted = Vec::new();
        let next = self.expire_due(log_time_ms, &mut restricted)?;
        for record_key in restricted {
            // It may have been deleted meanwhile, together with a record that came later in the list.
            if !self.has_changed(&record_key)? {
                self.postpone(&record_key, log_time_ms)?;
            }
        }
        Ok(next)
    }

    fn expire_due(&mut self, log_time_ms: u64, restricted: &mut Vec<Key>) -> Result<Option<u64>, Abort> {
        let start = Bytes::copy_from_slice(&derived::EXPIRY.prefix());
        let end = key::prefix_end(&start);
        let due_end = log_time_ms.checked_add(1).map(derived::expiry_prefix).or_else(|| end.clone());
        // One more than may be deleted, to see when the next one is due.
        let due = self.pairs_in(&start, due_end.as_deref(), EXPIRIES + 1)?;
        for (index, (pair_key, value)) in due.iter().enumerate() {
            let (at_ms, record_key) = parse_expiry_key(pair_key)?;
            if index == EXPIRIES
                || self.deleted_records >= self.max_deleted_records
                || self.replaced_bytes >= self.max_replaced_bytes
            {
                return Ok(Some(at_ms));
            }
            if self.has_changed(&record_key)? {
                continue;
            }
            if !self.exists(&record_key)? {
                // A leftover of a dropped scope.
                self.set_derived(pair_key.clone(), Some(value), None);
                continue;
            }
            match self.expire_record(&record_key)? {
                ExpiryResult::Deleted => {}
                ExpiryResult::Restricted => restricted.push(record_key),
                ExpiryResult::StillDue => return Ok(Some(at_ms)),
            }
        }
        let later = self.pairs_in(due_end.as_deref().unwrap_or(&start), end.as_deref(), 1)?;
        Ok(later.first().map(|(pair_key, _)| parse_expiry_key(pair_key)).transpose()?.map(|(at_ms, _)| at_ms))
    }

    fn expire_record(&mut self, record_key: &Key) -> Result<ExpiryResult, Abort> {
        let delete_set = self.delete_set(record_key)?;
        if delete_set.too_many || self.is_too_large(&delete_set)? {
            // Left for the next expiry, which has the whole limit to itself.
            return if self.deleted_records > 0 {
                Ok(ExpiryResult::StillDue)
            } else if self.raise_limits_for_expiry()? {
                self.expire_record(record_key)
            } else {
                self.expire_in_part(delete_set.keys)
            };
        }
        if delete_set.is_restricted() {
            return Ok(ExpiryResult::Restricted);
        }
        for member in &delete_set.keys {
            self.delete_one(member)?;
        }
        Ok(ExpiryResult::Deleted)
    }

    /// Raises the limits of this transaction, once, if the cluster's feature level guarantees that every replica does the same.
    fn raise_limits_for_expiry(&mut self) -> Result<bool, Fault> {
        let levels = self.pairs_in(features::key(features::HISTORY).as_bytes(), features::end().as_deref(), 1)?;
        if levels.is_empty() || self.max_replaced_bytes > REPLACED_BYTES {
            return Ok(false);
        }
        self.max_deleted_records = LARGE_EXPIRY_RECORDS;
        self.max_replaced_bytes = LARGE_EXPIRY_BYTES;
        Ok(true)
    }

    /// Deletes part of a cascade that is too large for one transaction. The deepest records go first, each with all
    /// that cascades from it. `candidates` is the beginning of the cascade, breadth first.
    fn expire_in_part(&mut self, mut candidates: Vec<Key>) -> Result<ExpiryResult, Abort> {
        for _ in 0..PART_HOPS {
            let Some(deepest) = candidates.last() else { break };
            let subtree = self.delete_set(deepest)?;
            if !subtree.too_many {
                break;
            }
            candidates = subtree.keys;
        }
        let mut examined = 0;
        for candidate in candidates.iter().rev() {
            if self.deleted_records >= self.max_deleted_records
                || self.replaced_bytes >= self.max_replaced_bytes
                || examined >= PART_RECORDS
            {
                break;
            }
            if self.has_changed(candidate)? {
                continue;
            }
            let delete_set = self.delete_set(candidate)?;
            examined += delete_set.keys.len();
            if delete_set.too_many || self.is_too_large(&delete_set)? || delete_set.is_restricted() {
                continue;
            }
            for member in &delete_set.keys {
                self.delete_one(member)?;
            }
        }
        Ok(if self.deleted_records > 0 { ExpiryResult::StillDue } else { ExpiryResult::Restricted })
    }

    /// Whether these records are too large to be in memory together.
    fn is_too_large(&self, delete_set: &DeleteSet) -> Result<bool, Fault> {
        if delete_set.too_many || delete_set.keys.len() <= UNWEIGHED_RECORDS {
            return Ok(false);
        }
        let mut bytes = self.replaced_bytes;
        for member in &delete_set.keys {
            bytes += self.record(member)?.map_or(0, |record| scope::answer_bytes(member.as_bytes(), &record));
            if bytes > self.max_replaced_bytes {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Postpones the expiry of a record whose deletion a `restrict` reference prevents. Readers see no change.
    fn postpone(&mut self, record_key: &Key, log_time_ms: u64) -> Result<(), Abort> {
        let Some(record) = self.take_record(record_key)? else { return Ok(()) };
        let expires_at_ms = Some(log_time_ms.saturating_add(EXPIRY_PUT_OFF_MS));
        let postponed = Record { expires_at_ms, ..record.clone() };
        self.replace(record_key, Some(record), Some(postponed), false)
    }
}

fn parse_expiry_key(pair_key: &Bytes) -> Result<(u64, Key), Fault> {
    derived::parse_expiry(pair_key)
        .ok_or_else(|| Fault::new(format!("the expiry {} is malformed", redact::key(pair_key))))
}
