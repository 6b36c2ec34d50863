//! The operations of a transaction.

use bytes::{BufMut, Bytes, BytesMut};
use meshstore_api::{
    error::Fault,
    model::{
        Entry, Key, OperationResult, Record, Refusal, ScopeId, key, keyspace,
        transaction::{Operation, Origin, Put, ScopeSettings},
    },
};

use super::overlay::{Abort, FIRST_PAGE, Overlay, is_pending, is_record_keyspace, next_page_size, record_key_of};
use crate::{
    base::Base,
    constants::{ANSWER_BYTES, HISTORY, RAISED_REVISION, RANGE_BYTES, RANGE_RECORDS},
    history,
    scope::{self, Scope},
    stored,
};

impl<B: Base> Overlay<'_, B> {
    /// Executes one operation.
    pub(crate) fn execute(&mut self, operation: &Operation, log_time_ms: u64) -> Result<OperationResult, Abort> {
        let result = self.dispatch(operation, log_time_ms)?;
        self.check_replaced_bytes()?;
        self.spill_if_large()?;
        Ok(result)
    }

    fn dispatch(&mut self, operation: &Operation, log_time_ms: u64) -> Result<OperationResult, Abort> {
        let expiry = |put: &Put| put.ttl_ms.map(|ttl_ms| log_time_ms.saturating_add(ttl_ms));
        match operation {
            Operation::Put { key, put } => self.put(key.clone(), put, None, expiry(put)),
            Operation::PutUntil { key, put, expires_at_ms } => self.put(key.clone(), put, None, Some(*expires_at_ms)),
            Operation::PutStamped { prefix, put } => {
                let stamped = self.stamped_key(prefix);
                self.put(stamped, put, None, expiry(put))
            }
            Operation::Add { key, delta, min, max } => self.add(key, *delta, *min, *max),
            Operation::Delete { key } => {
                check_writable(key)?;
                Ok(OperationResult::Deleted(self.delete(key)?))
            }
            Operation::DeleteRange { start, end } => self.delete_range(start, end),
            Operation::Reindex { key, entries } => self.reindex(key, entries),
            Operation::SetScope { scope, settings } => self.set_scope(*scope, *settings),
            Operation::DropScope { scope } => self.drop_scope(*scope),
            Operation::Get { key } => {
                let record = self.record(key)?;
                self.count_result_bytes(
                    record.as_ref().map_or(0, |record| scope::answer_bytes(key.as_bytes(), record)),
                )?;
                Ok(OperationResult::Record(record))
            }
            Operation::Range { start, end, limit } => self.range(start, end, *limit),
            Operation::Referrers { key, limit } => {
                let limit = usize::try_from(*limit).unwrap_or(usize::MAX).min(RANGE_RECORDS);
                let found = if limit == 0 { Vec::new() } else { self.referrers(key, limit)? };
                self.count_result_bytes(found.iter().map(|(referrer, _)| referrer.as_bytes().len() + 64).sum())?;
                Ok(OperationResult::Keys(found.into_iter().map(|(referrer, _)| referrer).collect()))
            }
            Operation::IndexKeys { scope } => self.index_keys(*scope),
            Operation::KeepChanges { scope, keep } => self.keep_changes(*scope, *keep),
            Operation::DropOrphans { pairs } => Ok(OperationResult::Deleted(self.drop_orphans(pairs)?)),
            Operation::DropVersions { key, until } => Ok(OperationResult::Deleted(self.drop_versions(key, *until)?)),
            Operation::DropChanges { scope, from, until } => self.drop_changes(*scope, *from, *until),
            Operation::RaiseLimits { deleted_records, replaced_bytes } => {
                self.max_deleted_records = self.max_deleted_records.max(*deleted_records as usize);
                self.max_replaced_bytes = self.max_replaced_bytes.max(*replaced_bytes as usize);
                Ok(OperationResult::Changed(false))
            }
            Operation::RaiseRevision { to } => {
                let raises = !self.has_changes() && (self.revision + 1..=RAISED_REVISION).contains(to);
                if raises {
                    self.revision = *to;
                }
                Ok(OperationResult::Changed(raises))
            }
            Operation::Import { key, origin, .. } if !origin.is_before(self.revision) => {
                Err(Refusal::NotWritable(key.clone()).into())
            }
            Operation::Import { key, put, origin } => self.put(key.clone(), put, Some(*origin), expiry(put)),
        }
    }

    /// Counts bytes of results. Refuses a transaction that returns more than fits in memory, or in a response, at once.
    fn count_result_bytes(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.result_bytes += bytes;
        if self.result_bytes > ANSWER_BYTES { Err(Refusal::AnswerTooLarge) } else { Ok(()) }
    }

    /// Refuses a transaction that replaces more than fits in memory at once.
    pub(crate) fn check_replaced_bytes(&self) -> Result<(), Refusal> {
        if self.replaced_bytes > self.max_replaced_bytes { Err(Refusal::TooManyBytes) } else { Ok(()) }
    }

    fn stamped_key(&mut self, prefix: &Key) -> Key {
        let mut bytes = BytesMut::from(prefix.user_bytes().as_ref());
        bytes.put_u64(self.revision);
        bytes.put_u32(self.stamped_keys);
        self.stamped_keys += 1;
        prefix.scope().key(&bytes)
    }

    fn put(
        &mut self,
        record_key: Key,
        put: &Put,
        origin: Option<Origin>,
        expires_at_ms: Option<u64>,
    ) -> Result<OperationResult, Abort> {
        let old = self.writable_record(&record_key)?;
        let Origin { create_revision, mod_revision, version } = origin.unwrap_or_else(|| Origin {
            create_revision: old.as_ref().map_or(self.revision, |old| old.create_revision),
            mod_revision: self.revision,
            version: old.as_ref().map_or(1, |old| old.version + u64::from(!is_pending(old))),
        });
        let record = Record {
            value: put.value.clone(),
            create_revision,
            mod_revision,
            version,
            created_at_ms: old.as_ref().map_or(self.wall_ms, |old| old.created_at_ms),
            updated_at_ms: self.wall_ms,
            expires_at_ms,
            entries: put.entries.clone(),
            references: put.references.clone(),
        };
        self.replace(&record_key, old, Some(record), true)?;
        Ok(OperationResult::Put { key: record_key, version })
    }

    fn add(&mut self, record_key: &Key, delta: i64, min: i64, max: i64) -> Result<OperationResult, Abort> {
        let old = self.writable_record(record_key)?;
        let current = match &old {
            None => 0,
            Some(old) => match <[u8; 8]>::try_from(old.value.as_ref()) {
                Ok(bytes) => i64::from_be_bytes(bytes),
                Err(_) => return Err(Refusal::NotANumber(record_key.clone()).into()),
            },
        };
        let sum = current
            .checked_add(delta)
            .filter(|sum| (min..=max).contains(sum))
            .ok_or_else(|| Refusal::OutOfBounds { key: record_key.clone(), current })?;
        let value = Bytes::copy_from_slice(&sum.to_be_bytes());
        let revision = self.revision;
        let wall_ms = self.wall_ms;
        let record = match old.clone() {
            Some(old) => {
                Record { value, mod_revision: revision, version: old.version + 1, updated_at_ms: wall_ms, ..old }
            }
            None => Record {
                value,
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                created_at_ms: wall_ms,
                updated_at_ms: wall_ms,
                expires_at_ms: None,
                entries: Vec::new(),
                references: Vec::new(),
            },
        };
        self.replace(record_key, old, Some(record), true)?;
        Ok(OperationResult::Sum(sum))
    }

    fn delete_range(&mut self, start: &Key, end: &Bytes) -> Result<OperationResult, Abort> {
        check_writable(start)?;
        self.check_single_scope(start, end)?;
        let mut total = 0;
        let mut from = self.is_live(start.scope()).then(|| start.as_bytes().to_vec());
        let mut page_size = FIRST_PAGE;
        // The loop is bounded: `delete` refuses the first record that exceeds the transaction's limit.
        while let Some(start) = from {
            let page = self.pairs_in(&start, Some(end), page_size)?;
            from = page.get(page_size - 1).map(|(last, _)| key::successor(last));
            page_size = next_page_size(&page);
            for (key_bytes, _) in page {
                // Copied, or its tombstone would keep the whole block in memory.
                total += self.delete(&record_key_of(Bytes::copy_from_slice(&key_bytes))?)?;
            }
        }
        Ok(OperationResult::Deleted(total))
    }

    fn reindex(&mut self, record_key: &Key, entries: &[Entry]) -> Result<OperationResult, Abort> {
        let Some(old) = self.writable_record(record_key)? else { return Ok(OperationResult::Changed(false)) };
        if old.entries == entries {
            return Ok(OperationResult::Changed(false));
        }
        let record =
            Record { value: old.value.clone(), entries: entries.to_vec(), references: old.references.clone(), ..old };
        self.replace(record_key, Some(old), Some(record), false)?;
        Ok(OperationResult::Changed(true))
    }

    fn set_scope(&mut self, scope: ScopeId, settings: ScopeSettings) -> Result<OperationResult, Abort> {
        let settings = ScopeSettings { history: settings.history.min(HISTORY), ..settings };
        if !may_have_scopes(scope.keyspace) {
            return Err(Refusal::ScopeNotNew(scope).into());
        }
        if let Some(existing) = self.scope(scope) {
            let changed = existing.settings != settings;
            if changed {
                self.scopes.insert(scope, Some(Scope { settings, ..existing }));
            }
            return Ok(OperationResult::Changed(changed));
        }
        if scope.scope <= self.last_scope {
            return Err(Refusal::ScopeNotNew(scope).into());
        }
        self.last_scope = scope.scope;
        self.scopes.insert(scope, Some(Scope { incarnation: self.revision, settings, ..Scope::default() }));
        Ok(OperationResult::Changed(true))
    }

    fn drop_scope(&mut self, scope: ScopeId) -> Result<OperationResult, Abort> {
        // Derived data is dropped only together with the records that it is derived from.
        if scope::is_permanent(scope) || !may_have_scopes(scope.keyspace) {
            return Err(Refusal::ScopePermanent(scope).into());
        }
        if self.scope(scope).is_none() {
            return Ok(OperationResult::Changed(false));
        }
        let first = scope.key(&[]);
        if is_record_keyspace(scope.keyspace)
            && let Some(end) = key::prefix_end(first.as_bytes())
            && let Some(written) = self.next_changed(first.as_bytes(), &end)?.into_iter().next()
        {
            return Err(Refusal::KeyWrittenTwice(written).into());
        }
        if self.is_live(history::changes_scope(scope)) {
            self.delete(&history::record_key(scope))?;
        }
        self.scopes.insert(scope, None);
        for derived_scope in scope.derived() {
            if self.is_live(derived_scope) {
                self.scopes.insert(derived_scope, None);
            }
        }
        Ok(OperationResult::Changed(true))
    }

    fn range(&mut self, start: &Key, end: &Bytes, limit: u32) -> Result<OperationResult, Abort> {
        self.check_single_scope(start, end)?;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX).min(RANGE_RECORDS);
        let mut records = Vec::new();
        let mut bytes = 0;
        if self.is_live(start.scope()) {
            self.scan(start.as_bytes(), end, limit, |found, value| {
                let record = stored::decode(&found, &value)?;
                bytes += scope::answer_bytes(&found, &record);
                let found = record_key_of(found)?;
                records.push((found, record));
                Ok::<_, Fault>(bytes < RANGE_BYTES)
            })?;
        }
        self.count_result_bytes(bytes)?;
        Ok(OperationResult::Records(records))
    }

    /// The current record of a key that is to be written. Refused if the key is not writable, its scope does not exist, or the
    /// transaction has written it already.
    fn writable_record(&mut self, record_key: &Key) -> Result<Option<Record>, Abort> {
        check_writable(record_key)?;
        if !self.is_live(record_key.scope()) {
            return Err(Refusal::NoSuchScope(record_key.scope()).into());
        }
        if self.has_changed(record_key)? {
            return Err(Refusal::KeyWrittenTwice(record_key.clone()).into());
        }
        Ok(self.take_record(record_key)?)
    }

    /// Refuses a range that is not within a single scope of records.
    pub(crate) fn check_single_scope(&self, start: &Key, end: &Bytes) -> Result<(), Refusal> {
        if start.is_well_formed() && is_record_keyspace(start.scope().keyspace) && ends_in_scope(start, end) {
            Ok(())
        } else {
            Err(Refusal::MalformedRange(start.clone()))
        }
    }
}

/// Whether a range ends in the scope in which it starts, or at the end of that scope.
pub(super) fn ends_in_scope(start: &Key, end: &Bytes) -> bool {
    let scope = start.scope();
    key::scope_of(end) == Some(scope) || key::prefix_end(&scope.prefix()).as_ref() == Some(end)
}

/// Whether transactions may create and drop scopes in a keyspace.
pub(crate) fn may_have_scopes(keyspace: keyspace::Keyspace) -> bool {
    is_record_keyspace(keyspace) || keyspace == keyspace::ENTRIES || keyspace == keyspace::UNIQUE
}

fn check_writable(record_key: &Key) -> Result<(), Refusal> {
    if record_key.is_well_formed() && is_record_keyspace(record_key.scope().keyspace) {
        Ok(())
    } else {
        Err(Refusal::NotWritable(record_key.clone()))
    }
}
