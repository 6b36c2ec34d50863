//! Keeps [key indexes](crate::key_index) up to date.

use meshstore_api::model::{Key, OperationResult, Record, Refusal, ScopeId};

use super::overlay::{Abort, Overlay, is_record_keyspace};
use crate::{base::Base, key_index, scope::is_permanent};

impl<B: Base> Overlay<'_, B> {
    pub(crate) fn index_keys(&mut self, scope: ScopeId) -> Result<OperationResult, Abort> {
        let records = self.scope(scope).filter(|_| is_record_keyspace(scope.keyspace) && !is_permanent(scope));
        // The count does not include this transaction's writes.
        if records.ok_or(Refusal::NoSuchScope(scope))?.account.count > 0 || self.has_key_index(scope) {
            return Ok(OperationResult::Changed(false));
        }
        self.ensure_derived_scope(scope, key_index::scope(scope));
        let written = self.changed_records.iter().filter(|(key, _)| key.scope() == scope);
        for (key, record) in written.map(|(key, change)| (key.clone(), change.new.clone())).collect::<Vec<_>>() {
            self.replace_indexed_key(&key, None, record.as_ref());
        }
        Ok(OperationResult::Changed(true))
    }

    pub(super) fn replace_indexed_key(&mut self, record_key: &Key, old: Option<&Record>, new: Option<&Record>) {
        let created = [old, new].map(|record| record.map(|record| record.create_revision));
        if created[0] != created[1] && self.has_key_index(record_key.scope()) {
            let [before, after] = created.map(|revision| revision.map(key_index::value));
            let pair_key = key_index::scope(record_key.scope()).key(&record_key.user_bytes());
            self.set_derived(pair_key.as_bytes().clone(), before.as_deref(), after);
        }
    }

    fn has_key_index(&self, scope: ScopeId) -> bool {
        !is_permanent(scope) && self.is_live(key_index::scope(scope))
    }
}
