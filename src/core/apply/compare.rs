//! Evaluates compares: conditions on the state before a transaction.

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{
        Key, Record,
        transaction::{Compare, Relation, ScopeField},
    },
};

use super::{operation::ends_in_scope, overlay::Overlay};
use crate::{
    base::Base,
    constants::UNCHANGED_KEYS,
    index_range,
    queue::{self, QueueLengths},
    stored,
};

impl<B: Base> Overlay<'_, B> {
    /// Whether all compares are true.
    pub(crate) fn all_hold(&mut self, compares: &[Compare]) -> Result<bool, Fault> {
        for compare in compares {
            if !self.holds(compare)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn holds(&mut self, compare: &Compare) -> Result<bool, Fault> {
        Ok(match compare {
            Compare::Exists { key, exists } => self.exists(key)? == *exists,
            Compare::Number { key, field, relation, to } => {
                let number = self.inspect(key, |record| record.number(*field))?;
                relation.holds(&number.unwrap_or(0), to)
            }
            Compare::Value { key, relation, to } => {
                let holds = self.inspect(key, |record| relation.holds(record.value.as_ref(), to.as_ref()))?;
                holds.unwrap_or(*relation == Relation::NotEqual)
            }
            Compare::Unchanged { start, end, count, since } => self.is_unchanged(start, end, *count, *since)?,
            Compare::Scope { scope, field, relation, to } => {
                let number = self.scope(*scope).map_or(0, |scope| match field {
                    ScopeField::Count => scope.account.count,
                    ScopeField::Bytes => scope.account.bytes,
                    ScopeField::LastRevision => scope.account.last_revision,
                    ScopeField::Incarnation => scope.incarnation,
                });
                relation.holds(&number, to)
            }
            Compare::HasEntry { key, entry } => {
                self.inspect(key, |record| record.entries.contains(entry))?.unwrap_or(false)
            }
            Compare::QueueLength { queue, at_most } => {
                let stored = self.pair(&queue::lengths_key(queue))?;
                QueueLengths::decode(stored.as_deref().unwrap_or_default()).total() <= *at_most
            }
        })
    }

    /// Calls `read` with the record of a key, if there is one, and caches the record for later compares and operations.
    fn inspect<T>(&mut self, key: &Key, read: impl FnOnce(&Record) -> T) -> Result<Option<T>, Fault> {
        if let Some(record) = self.compared_records.get(key) {
            return Ok(Some(read(record)));
        }
        let Some(record) = self.record(key)? else { return Ok(None) };
        let found = read(&record);
        self.compared_records.keep(key, record);
        Ok(Some(found))
    }

    /// Whether a range still has `count` records, none of them written after revision `since`. This detects phantoms.
    fn is_unchanged(&self, start: &Key, end: &Bytes, count: u64, since: u64) -> Result<bool, Fault> {
        if index_range::has_ranges(start.scope()) {
            return self.is_index_range_unchanged(start, end, count, since);
        }
        if self.check_single_scope(start, end).is_err() {
            return Ok(false);
        }
        let Some(scope) = self.scope(start.scope()) else { return Ok(count == 0) };
        if count > UNCHANGED_KEYS {
            return Ok(scope.account.last_revision <= since);
        }
        self.range_matches(start, end, count, |key, value| Ok(stored::decode(key, value)?.mod_revision <= since))
    }

    /// Whether a range of an index still has `count` pairs, and none of their records was written after revision `since`. If the
    /// whole index is unchanged, its records are not examined.
    fn is_index_range_unchanged(&self, start: &Key, end: &Bytes, count: u64, since: u64) -> Result<bool, Fault> {
        if !ends_in_scope(start, end) {
            return Ok(false);
        }
        let Some(scope) = self.scope(start.scope()) else { return Ok(count == 0) };
        if scope.account.last_revision <= since || count > UNCHANGED_KEYS {
            return Ok(scope.account.last_revision <= since);
        }
        self.range_matches(start, end, count, |key, value| {
            // A referrer may outlive its record. The record's last write is then unknown.
            let owner = index_range::owner(key, value).map_or(Ok(None), |owner| self.record(&owner))?;
            Ok(owner.is_some_and(|owner| owner.mod_revision <= since))
        })
    }

    /// Whether a range has `count` pairs, all of which satisfy `is_old`.
    fn range_matches(
        &self,
        start: &Key,
        end: &Bytes,
        count: u64,
        is_old: impl Fn(&Bytes, &Bytes) -> Result<bool, Fault>,
    ) -> Result<bool, Fault> {
        let limit = usize::try_from(count).unwrap_or(usize::MAX).saturating_add(1);
        let mut found = 0;
        let mut all_old = true;
        self.scan(start.as_bytes(), end, limit, |key, value| {
            found += 1;
            all_old &= is_old(&key, &value)?;
            Ok::<_, Fault>(all_old)
        })?;
        Ok(all_old && found == count)
    }
}
