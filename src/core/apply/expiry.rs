//! Expiry: a transaction of its own deletes the records that are due, before the proposal that let log time advance. It takes
//! effect even if that proposal is refused.
//!
//! Nobody proposed an expiry, so it cannot be refused:
//!
//! * A record that a `restrict` reference holds is postponed by [`EXPIRY_PUT_OFF_MS`]. Readers see no change, and its
//!   `mod_revision` stays.
//! * If more records cascade than one transaction may delete, or larger ones, the expiry is split. The deepest records go first,
//!   and each part is a revision without dangling references. If no part can be deleted, the record is postponed.
//! * A record whose expiry is split gets a transaction to itself.
//!
//! The result includes when the next record is due, and that must never be too late. A replica that lost this value in a restart
//! computes it anew and must arrive at the same expiries.

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{Key, Record, key},
};

use super::{
    cascade::Closure,
    overlay::{Overlay, Stop},
};
use crate::{
    base::Base,
    constants::{DELETES, EXPIRIES, EXPIRY_PUT_OFF_MS, PART_HOPS, PART_RECORDS, REPLACED_BYTES, UNWEIGHED_RECORDS},
    derived, scope,
};

/// What happened to a record that is due.
enum Due {
    /// It was deleted.
    Gone,
    /// A `restrict` reference from outside holds it, or a record that would be deleted with it.
    Held,
    /// It remains due: this transaction can delete no more of it.
    Still,
}

impl<B: Base> Overlay<'_, B> {
    /// Deletes what is due at `log_time_ms`, as far as one transaction may. Returns when the next record is due; `None` if not
    /// known or if none expires. Postponed records are not considered.
    pub(crate) fn expire(&mut self, log_time_ms: u64) -> Result<Option<u64>, Stop> {
        let mut held = Vec::new();
        let next = self.expire_due(log_time_ms, &mut held)?;
        for record_key in held {
            // It may have been deleted meanwhile, together with a record that came later in the list.
            if !self.touched.contains_key(&record_key) {
                self.put_off(&record_key, log_time_ms)?;
            }
        }
        Ok(next)
    }

    fn expire_due(&mut self, log_time_ms: u64, held: &mut Vec<Key>) -> Result<Option<u64>, Stop> {
        let start = Bytes::copy_from_slice(&derived::EXPIRY.prefix());
        let end = key::prefix_end(&start);
        let behind = log_time_ms.checked_add(1).map(derived::expiry_prefix).or_else(|| end.clone());
        // One more than may be deleted, to see when the next one is due.
        let due = self.pairs_in(&start, behind.as_deref(), EXPIRIES + 1)?;
        for (index, (pair_key, value)) in due.iter().enumerate() {
            let (at_ms, record_key) = parse(pair_key)?;
            if index == EXPIRIES || self.deleted >= DELETES || self.replaced_bytes >= REPLACED_BYTES {
                return Ok(Some(at_ms));
            }
            if self.touched.contains_key(&record_key) {
                continue;
            }
            if !self.exists(&record_key)? {
                // A leftover of a dropped scope.
                self.set_derived(pair_key, Some(value), None);
                continue;
            }
            match self.expire_record(&record_key)? {
                Due::Gone => {}
                Due::Held => held.push(record_key),
                Due::Still => return Ok(Some(at_ms)),
            }
        }
        let later = self.pairs_in(behind.as_deref().unwrap_or(&start), end.as_deref(), 1)?;
        Ok(later.first().map(|(pair_key, _)| parse(pair_key)).transpose()?.map(|(at_ms, _)| at_ms))
    }

    fn expire_record(&mut self, record_key: &Key) -> Result<Due, Stop> {
        let closure = self.closure(record_key)?;
        if closure.too_many || self.is_heavy(&closure)? {
            // Left for the next expiry, which has the whole limit to itself.
            return if self.deleted > 0 { Ok(Due::Still) } else { self.expire_in_part(closure.keys) };
        }
        if closure.is_held() {
            return Ok(Due::Held);
        }
        for gone in &closure.keys {
            self.delete_one(gone)?;
        }
        Ok(Due::Gone)
    }

    /// Deletes a part of what cascades from a record, because all of it is too much for one transaction. The deepest records go
    /// first, each with all that cascades from it. `found` is the beginning of the cascade, breadth first.
    fn expire_in_part(&mut self, mut found: Vec<Key>) -> Result<Due, Stop> {
        for _ in 0..PART_HOPS {
            let Some(deepest) = found.last() else { break };
            let below = self.closure(deepest)?;
            if !below.too_many {
                break;
            }
            found = below.keys;
        }
        let mut looked_at = 0;
        for candidate in found.iter().rev() {
            if self.deleted >= DELETES || self.replaced_bytes >= REPLACED_BYTES || looked_at >= PART_RECORDS {
                break;
            }
            if self.touched.contains_key(candidate) {
                continue;
            }
            let closure = self.closure(candidate)?;
            looked_at += closure.keys.len();
            if closure.too_many || self.is_heavy(&closure)? || closure.is_held() {
                continue;
            }
            for gone in &closure.keys {
                self.delete_one(gone)?;
            }
        }
        Ok(if self.deleted > 0 { Due::Still } else { Due::Held })
    }

    /// Whether these records are too large to be in memory together.
    fn is_heavy(&self, closure: &Closure) -> Result<bool, Fault> {
        if closure.too_many || closure.keys.len() <= UNWEIGHED_RECORDS {
            return Ok(false);
        }
        let mut bytes = self.replaced_bytes;
        for going in &closure.keys {
            bytes += self.record(going)?.map_or(0, |record| scope::answer_bytes(going.as_bytes(), &record));
            if bytes > REPLACED_BYTES {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Postpones the expiry of a record that a reference holds. Readers see no change.
    fn put_off(&mut self, record_key: &Key, log_time_ms: u64) -> Result<(), Stop> {
        let Some(record) = self.record(record_key)? else { return Ok(()) };
        let expires_at_ms = Some(log_time_ms.saturating_add(EXPIRY_PUT_OFF_MS));
        let put_off = Record { expires_at_ms, ..record.clone() };
        self.replace(record_key, Some(record), Some(put_off), false)
    }
}

fn parse(pair_key: &Bytes) -> Result<(u64, Key), Fault> {
    derived::parse_expiry(pair_key)
        .ok_or_else(|| Fault::new(format!("the expiry {} is malformed", pair_key.escape_ascii())))
}
