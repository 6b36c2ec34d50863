//! Adds the changes of a transaction to the [histories](crate::history) of their scopes, and drops old ones.
//!
//! A scope keeps its changes while the setting `history` of its [`changes_scope`] is not 0.

use bytes::Bytes;
use meshstore_api::{
    error::Fault,
    model::{OperationResult, Record, Refusal, ScopeId, keyspace, transaction::ScopeSettings},
};

use super::overlay::{Abort, Overlay, is_record_keyspace};
use crate::{
    base::Base,
    constants::{DELETES, DROPPED_CHANGES_BYTES},
    history::{
        changes_scope,
        format::{self, Replacement, StoredChange},
        replacements_scope,
    },
    scope::Scope,
};

impl<B: Base> Overlay<'_, B> {
    /// Adds the visible changes of this transaction to the histories of their scopes. To be called once, after its last
    /// operation.
    pub(crate) fn record_changes(&mut self, principal: &str) -> Result<(), Fault> {
        self.for_each_change(Self::keeps_changes, |overlay, key, change| {
            if let Some(old) = &change.old {
                let position = Replacement::position(&key, overlay.revision);
                overlay.set_derived(position, None, Some(Replacement::value(old)));
            }
            let stored = StoredChange {
                at_ms: overlay.wall_ms,
                principal: principal.into(),
                is_deletion: change.new.is_none(),
                old: change.old.map(without_user_indexes),
            };
            overlay.set_derived(format::change_key(&key, overlay.revision), None, Some(stored.encode()));
            overlay.spill_if_large()
        })
    }

    fn keeps_changes(&self, scope: ScopeId) -> bool {
        format::can_keep_changes(scope)
            && self.scope(changes_scope(scope)).is_some_and(|changes| changes.settings.history > 0)
    }

    pub(crate) fn keep_changes(&mut self, scope: ScopeId, keep: bool) -> Result<OperationResult, Abort> {
        self.check_can_keep_changes(scope)?;
        if self.keeps_changes(scope) == keep {
            return Ok(OperationResult::Changed(false));
        }
        self.ensure_derived_scope(scope, changes_scope(scope));
        self.ensure_derived_scope(scope, replacements_scope(scope));
        let settings = ScopeSettings { history: keep.into(), ..ScopeSettings::default() };
        let changes = self.scope(changes_scope(scope)).map(|changes| Scope { settings, ..changes });
        self.scopes.insert(changes_scope(scope), changes);
        Ok(OperationResult::Changed(true))
    }

    pub(crate) fn drop_changes(&mut self, scope: ScopeId, from: u64, until: u64) -> Result<OperationResult, Abort> {
        self.check_can_keep_changes(scope)?;
        let start = format::changes_from(scope, from);
        let end = format::changes_from(scope, until.saturating_add(1));
        let mut pairs: Vec<(Bytes, Bytes)> = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        self.scan(&start, &end, DELETES, |pair_key, value| {
            let (revision, key) = format::parse_change_key(scope, &pair_key)?;
            if let Some(old) = StoredChange::decode(&pair_key, &value)?.old {
                pairs.push((Replacement::position(&key, revision), Replacement::value(&old)));
            }
            count += 1;
            bytes += pair_key.len() + value.len();
            // Copied, or its tombstone would keep the whole block in memory.
            pairs.push((Bytes::copy_from_slice(&pair_key), value));
            Ok::<_, Fault>(bytes < DROPPED_CHANGES_BYTES)
        })?;
        for (pair_key, value) in pairs {
            self.set_derived(pair_key, Some(&value), None);
        }
        Ok(OperationResult::Deleted(count))
    }

    fn check_can_keep_changes(&self, scope: ScopeId) -> Result<(), Refusal> {
        let can_keep = is_record_keyspace(scope.keyspace) && format::can_keep_changes(scope) && self.is_live(scope);
        if can_keep { Ok(()) } else { Err(Refusal::NoSuchScope(scope)) }
    }
}

/// Removes the entries of user-defined indexes. They can be larger than the value, and historical reads do not use
/// them.
pub(super) fn without_user_indexes(mut record: Record) -> Record {
    record.entries.retain(|entry| entry.scope < keyspace::FIRST_DYNAMIC_SCOPE);
    record
}
