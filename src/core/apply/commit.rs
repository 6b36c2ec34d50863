//! Commits a transaction: turns its overlay into changes to the state.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::ScopeId};
use meshstore_store::Spill;

use super::{history::without_user_indexes, operation::may_have_scopes, overlay::Overlay};
use crate::{
    base::Base,
    change::{Change, Commit},
    large_commit::LargeCommit,
    meta::Meta,
    scope::{self, Scope},
};

/// The changes of a transaction. They are moved out of the overlay, because it borrows the state that they must modify.
pub(crate) struct Effect {
    pub(crate) pairs: Vec<(Bytes, Option<Bytes>)>,
    /// Holds all pairs, instead of `pairs`, if the transaction has spilled.
    pub(crate) spill: Option<Arc<Spill>>,
    pub(crate) commit: Commit,
    /// Holds the record changes if the transaction has spilled. `commit` then has only an outline of them.
    pub(crate) large_commit: Option<LargeCommit>,
    /// The memory of `pairs` and `commit`, in bytes.
    pub(crate) memory_bytes: usize,
    scopes: Vec<(ScopeId, Option<Scope>)>,
    links: Vec<((ScopeId, ScopeId), i64)>,
    last_scope: u32,
}

impl<B: Base> Overlay<'_, B> {
    /// Adds the transaction to the histories, and returns its changes. To be called after its last operation.
    pub(crate) fn finish(mut self, principal: &str) -> Result<Effect, Fault> {
        self.record_changes(principal)?;
        let large_commit = self.spill_changes()?;
        Ok(Effect { large_commit, ..self.into_effect() })
    }

    /// If the transaction is too large to stay in memory, spills all of its pairs, and writes its changes to a second
    /// spill for watchers.
    fn spill_changes(&mut self) -> Result<Option<LargeCommit>, Fault> {
        /// Changes are written in batches of this size.
        const BATCH_BYTES: usize = 256 << 10;
        let Some(memory) = self.memory else { return Ok(None) };
        if self.pairs.spill.is_none() && self.memory_bytes() <= memory.available_bytes() {
            return Ok(None);
        }
        self.spill()?;
        let mut spill = Spill::new(Arc::clone(&memory.changes_file));
        let mut scopes = BTreeSet::new();
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        self.for_each_change(
            |_, scope| (memory.bound.is_watchable)(scope),
            |_, key, change| {
                let [old, new] = [change.old, change.new].map(|record| record.map(without_user_indexes));
                let encoded = LargeCommit::encode(old.as_ref(), new.as_ref());
                scopes.insert(key.scope());
                batch_bytes += key.as_bytes().len() + encoded.len();
                batch.push((key.as_bytes().clone(), Some(encoded)));
                if batch_bytes >= BATCH_BYTES {
                    batch_bytes = 0;
                    spill.add(batch.drain(..))?;
                }
                Ok(())
            },
        )?;
        spill.add(batch)?;
        Ok(Some(LargeCommit::spilled(self.revision, scopes.into_iter().collect(), spill)))
    }

    /// The changes that this transaction makes to the state.
    pub(crate) fn into_effect(mut self) -> Effect {
        self.write_queue_lengths();
        let memory_bytes = self.memory_bytes();
        let mut scopes = Vec::with_capacity(self.scopes.len() + self.deltas.len());
        for (id, changed) in &self.scopes {
            if !self.deltas.contains_key(id) {
                scopes.push((*id, *changed));
            }
        }
        for (id, delta) in &self.deltas {
            let after =
                self.scope(*id).map(|scope| Scope { account: scope.account.changed(delta, self.revision), ..scope });
            scopes.push((*id, after));
        }
        // A scope of older versions is dropped with the scope of its records, which is reported as one event.
        let dropped = self
            .scopes
            .iter()
            .filter(|(id, scope)| scope.is_none() && self.meta.scopes.contains_key(id) && may_have_scopes(id.keyspace));
        let mut changes = Vec::with_capacity(self.changed_records.values().filter(|change| change.visible).count());
        for (key, change) in self.changed_records.into_iter().filter(|(_, change)| change.visible) {
            changes.push(Change::Record { key, old: change.old, new: change.new });
        }
        changes.extend(dropped.map(|(id, _)| Change::ScopeDropped { scope: *id }));
        Effect {
            pairs: self.pairs.take_pairs(),
            spill: self.pairs.spill,
            large_commit: None,
            memory_bytes,
            commit: Commit { revision: self.revision, changes },
            scopes,
            links: self.links.into_iter().collect(),
            last_scope: self.last_scope,
        }
    }
}

impl Effect {
    /// Applies the changes to `meta`. The caller writes the pairs.
    pub(crate) fn apply_to(&self, meta: &mut Meta) {
        meta.revision = self.commit.revision;
        meta.last_scope = self.last_scope;
        for (pair, step) in &self.links {
            let count = meta.links.entry(*pair).or_default();
            *count = count.saturating_add_signed(*step);
            if *count == 0 {
                meta.links.remove(pair);
            }
        }
        for (id, scope) in &self.scopes {
            match scope {
                Some(scope) => {
                    meta.scopes.insert(*id, *scope);
                }
                None if scope::is_permanent(*id) => {}
                None => {
                    meta.scopes.remove(id);
                }
            }
        }
        if self.scopes.iter().any(|(_, scope)| scope.is_none()) {
            let Meta { links, scopes, .. } = meta;
            links.retain(|(from, _), _| scope::is_permanent(*from) || scopes.contains_key(from));
        }
    }
}
