//! The end of a transaction: its changes to the state.

use bytes::Bytes;
use meshstore_api::model::ScopeId;

use super::{operation::may_have_scopes, overlay::Overlay};
use crate::{
    base::Base,
    change::{Change, Commit},
    meta::Meta,
    scope::{self, Scope},
};

/// The changes of a transaction, separated from the overlay, which borrows the state to be changed.
pub(crate) struct Effect {
    pub(crate) pairs: Vec<(Bytes, Option<Bytes>)>,
    pub(crate) commit: Commit,
    scopes: Vec<(ScopeId, Option<Scope>)>,
    links: Vec<((ScopeId, ScopeId), i64)>,
    last_scope: u32,
}

impl<B: Base> Overlay<'_, B> {
    /// The changes that this transaction makes to the state.
    pub(crate) fn into_effect(self) -> Effect {
        let mut scopes = Vec::new();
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
        let dropped: Vec<Change> = dropped.map(|(id, _)| Change::ScopeDropped { scope: *id }).collect();
        let visible = self.changed_records.into_iter().filter(|(_, change)| change.visible);
        let mut changes: Vec<Change> =
            visible.map(|(key, change)| Change::Record { key, old: change.old, new: change.new }).collect();
        changes.extend(dropped);
        Effect {
            pairs: self.pairs.into_iter().collect(),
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
