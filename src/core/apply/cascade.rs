//! Cascading deletes: deletes a record together with all records that reference it with `cascade`.
//!
//! All of them are found before anything is deleted. Cycles are allowed, and a `restrict` reference counts only if it
//! comes from a record that is not being deleted. A deletion of more records than the transaction may delete is
//! refused.

use std::collections::{BTreeSet, VecDeque};

use meshstore_api::{
    error::Fault,
    model::{Key, Record, ReferenceMode, Refusal, ScopeId, key},
    redact,
};

use super::overlay::{Abort, Overlay};
use crate::{base::Base, derived};

/// The minimum number of referrers that are read at once, even if one would do: some may belong to dropped scopes and are skipped.
const MIN_PAGE: usize = 64;

/// The records that a deletion removes.
pub(crate) struct DeleteSet {
    /// The record and all records that cascade from it, breadth first.
    pub(crate) keys: Vec<Key>,
    /// Whether the cascade has more records than one transaction may delete. If so, `keys` is incomplete.
    pub(crate) too_many: bool,
    /// Records that reference one of `keys` with `restrict`. At most one more than a transaction may delete is kept.
    restricting: BTreeSet<Key>,
}

impl DeleteSet {
    /// Whether a `restrict` reference from a record outside this set prevents the deletion.
    pub(crate) fn is_restricted(&self) -> bool {
        let deleted: BTreeSet<&Key> = self.keys.iter().collect();
        self.restricting.iter().any(|referrer| !deleted.contains(referrer))
    }
}

impl<B: Base> Overlay<'_, B> {
    /// The records that reference `target`, without those of dropped scopes.
    pub(crate) fn referrers(&self, target: &Key, limit: usize) -> Result<Vec<(Key, ReferenceMode)>, Fault> {
        let prefix = derived::referrers_prefix(target);
        let end = key::prefix_end(&prefix);
        let mut found = Vec::new();
        let mut start = prefix.clone();
        loop {
            let page_limit = limit.max(MIN_PAGE);
            let page = self.pairs_in(&start, end.as_deref(), page_limit)?;
            let Some((last, _)) = page.last() else { return Ok(found) };
            let mut next = last.to_vec();
            next.push(0);
            let mut dropped_scope = None;
            for (pair_key, value) in &page {
                let (referrer, mode) = derived::parse_referrer(pair_key, value, prefix.len()).ok_or_else(|| {
                    Fault::new(format!("a referrer of {} is malformed", redact::key(target.as_bytes())))
                })?;
                let scope = referrer.scope();
                dropped_scope = (!self.is_live(scope)).then_some(scope);
                if dropped_scope.is_none() {
                    found.push((referrer, mode));
                }
                if found.len() >= limit {
                    return Ok(found);
                }
            }
            if page.len() < page_limit {
                return Ok(found);
            }
            start = match dropped_scope.map(|scope| key::prefix_end(&scope.prefix())) {
                None => next.into(),
                // Skips the rest of the dropped scope, which may have millions of referrers.
                Some(Some(scope_end)) => [prefix.as_ref(), scope_end.as_ref()].concat().into(),
                Some(None) => return Ok(found),
            };
        }
    }

    /// Finds the records that deleting `root` would remove. `root` must exist.
    pub(crate) fn delete_set(&self, root: &Key) -> Result<DeleteSet, Fault> {
        let mut seen = BTreeSet::from([root.clone()]);
        let mut keys = Vec::new();
        let mut restricting = BTreeSet::new();
        let mut queue = VecDeque::from([root.clone()]);
        while let Some(next) = queue.pop_front() {
            for (referrer, mode) in self.referrers(&next, self.max_deleted_records + 1)? {
                match mode {
                    ReferenceMode::Cascade if seen.insert(referrer.clone()) => queue.push_back(referrer),
                    ReferenceMode::Cascade => {}
                    // There are already more restricting referrers than the transaction could delete, which is enough
                    // to refuse the deletion.
                    ReferenceMode::Restrict if restricting.len() > self.max_deleted_records => {}
                    ReferenceMode::Restrict => {
                        restricting.insert(referrer);
                    }
                }
            }
            keys.push(next);
            if self.deleted_records + keys.len() + queue.len() > self.max_deleted_records {
                keys.extend(queue);
                keys.truncate(self.max_deleted_records + 1);
                return Ok(DeleteSet { keys, too_many: true, restricting });
            }
        }
        Ok(DeleteSet { keys, too_many: false, restricting })
    }

    /// Deletes a record and all that cascades from it. Returns how many records were deleted.
    pub(crate) fn delete(&mut self, root: &Key) -> Result<u64, Abort> {
        if let Some(change) = self.changed_records.get(root) {
            return if change.new.is_some() { Err(Refusal::KeyWrittenTwice(root.clone()).into()) } else { Ok(0) };
        }
        let Some(old) = self.take_record(root)? else { return Ok(0) };
        if self.deleted_records < self.max_deleted_records && !self.may_have_referrers(root.scope())? {
            self.remove(root, Some(old))?;
            self.check_replaced_bytes()?;
            return Ok(1);
        }
        let delete_set = self.delete_set(root)?;
        if delete_set.too_many {
            return Err(Refusal::TooManyReferrers(root.clone()).into());
        }
        self.has_seen_restrict |= !delete_set.restricting.is_empty();
        self.remove(root, Some(old))?;
        self.check_replaced_bytes()?;
        for record_key in delete_set.keys.iter().skip(1) {
            self.delete_one(record_key)?;
            self.check_replaced_bytes()?;
        }
        Ok(delete_set.keys.len() as u64)
    }

    /// False if no record of a scope has a referrer. The result is cached, so one lookup serves all deletions in that
    /// scope.
    fn may_have_referrers(&mut self, scope: ScopeId) -> Result<bool, Fault> {
        // Most transactions delete only one record, so the extra lookup would save nothing.
        if self.deleted_records == 0 {
            return Ok(true);
        }
        if let Some(cached) = self.referenced_scopes.get(&scope) {
            return Ok(*cached);
        }
        let prefix = derived::scope_referrers_prefix(scope);
        let is_referenced = !self.pairs_in(&prefix, key::prefix_end(&prefix).as_deref(), 1)?.is_empty();
        self.referenced_scopes.insert(scope, is_referenced);
        Ok(is_referenced)
    }

    /// Deletes a single record, without cascading.
    pub(crate) fn delete_one(&mut self, record_key: &Key) -> Result<(), Abort> {
        if self.has_changed(record_key)? {
            return Err(Refusal::KeyWrittenTwice(record_key.clone()).into());
        }
        let old = self.take_record(record_key)?;
        self.remove(record_key, old)
    }

    fn remove(&mut self, record_key: &Key, old: Option<Record>) -> Result<(), Abort> {
        self.replace(record_key, old, None, true)?;
        self.deleted_records += 1;
        Ok(())
    }
}
