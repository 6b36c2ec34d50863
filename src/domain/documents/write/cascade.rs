//! How far a deletion reaches: documents that refer to a deleted one are deleted as well or lose the reference, as the
//! `onDelete` of their schema says.
//!
//! The right to declare such a reference (`write` on the collection that is referred to) is granted by those who administer
//! that collection. So their deletions reach everything that refers to their documents. Anybody else's deletion only reaches
//! documents that the caller could also delete or change directly. Any other reference protects the document that it refers
//! to from being deleted.
//!
//! A document that comes to refer to a deleted one in the meantime would be deleted along with it unchecked. It has no record
//! yet on which the deletion could be guarded. So the deletion is guarded by the last change of each whole collection in
//! which the caller may not delete everything.
//!
//! The caller learns nothing of documents that are hidden by row filters or missing permissions: neither their ids nor their
//! number.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result,
    model::{Key, Principal, document::Permission, schema::OnDelete, transaction::Compare},
};
use meshstore_core::View;

use super::target::{document_id, held};
use crate::{
    AffectedCollection,
    documents::{
        access::{
            self, Actor,
            row_level::{self, Rows},
        },
        collection::Collection,
        schema::{self, Released},
    },
    policy,
};

/// What the caller may do with the documents of a collection that a deletion can reach.
struct Rights {
    /// Whether the caller may read the collection; `rows` may limit that to some documents.
    reads: bool,
    writes: bool,
    rows: Option<Rows>,
}

/// See the module's text.
pub(super) struct Reach<'a> {
    view: &'a View,
    /// `None`: the documents have expired by a retention policy, and there is no caller.
    actor: Option<&'a Actor>,
    /// Whether the actor administers the collection from which it deletes.
    administers: bool,
    from: &'a Collection,
    /// The collections that may be reached, by the scopes of their documents.
    around: &'a BTreeMap<u32, Collection>,
    rights: BTreeMap<u32, Rights>,
    guards: Vec<Compare>,
}

impl<'a> Reach<'a> {
    pub(super) fn new(
        view: &'a View,
        actor: Option<&'a Actor>,
        from: &'a Collection,
        around: &'a BTreeMap<u32, Collection>,
    ) -> Result<Self> {
        let administers = actor.map_or(Ok(true), |actor| access::administers(view, actor, from.name()))?;
        let mut rights = BTreeMap::new();
        let mut guards = Vec::new();
        if let Some(actor) = actor.filter(|_| !around.is_empty()) {
            for (scope, one) in around {
                let may = |needed| match access::check_other(view, actor, one.name(), needed) {
                    Err(Error::PermissionDenied(_)) => Ok(None),
                    checked => checked.map(Some),
                };
                let reads = may(Permission::Read)?.is_some();
                let writes = may(Permission::Write)?;
                let granted = writes.clone().flatten();
                let writes = writes.is_some();
                guards.extend(granted.filter(|_| !administers));
                rights.insert(*scope, Rights { reads, writes, rows: row_level::of(view, actor, one)? });
            }
            guards.push(policy::unchanged(view));
        }
        Ok(Self { view, actor, administers, from, around, rights, guards })
    }

    fn rights(&self, key: &Key) -> Option<&Rights> {
        self.rights.get(&key.scope().scope)
    }

    /// The scopes whose documents must not be named to the caller.
    pub(super) fn hidden(&self) -> Vec<u32> {
        let hidden = self.rights.iter().filter(|(_, Rights { reads, rows, .. })| !reads || rows.is_some());
        hidden.map(|(scope, _)| *scope).collect()
    }

    /// Checks that a document (`referrer`) may be deleted or changed because the one it refers to (`target`) is deleted.
    /// Errors: `PermissionDenied`; `Refused` if the caller does not see the referrer.
    pub(super) fn check(&self, source: &Collection, target: &Key, referrer: &Key) -> Result<()> {
        if self.administers {
            return Ok(());
        }
        let Some(actor) = self.actor else { return Ok(()) };
        let Some(Rights { reads, writes, rows }) = self.rights(referrer) else { return Ok(()) };
        let is_seen = match (rows, self.view.record(referrer)?) {
            _ if !reads => false,
            (Some(rows), Some(record)) => rows.sees(&source.opened(self.view, referrer, &record)?.document(&record)),
            _ => true,
        };
        if is_seen && *writes {
            return Ok(());
        }
        let target = (target.scope() == self.from.documents()).then(|| document_id(target));
        if !is_seen {
            return Err(held(target.as_deref(), None));
        }
        let who = actor.name();
        let what = document_id(referrer);
        let source = source.name();
        Err(Error::PermissionDenied(format!(
            "{who} may not delete {}: {what} of {source} refers to it and would be deleted or changed too, which \
             needs `write` on {source}",
            target.as_deref().unwrap_or("the documents that would be deleted with it")
        )))
    }

    /// The guards of the deletion: the caller's permissions, and that no document has come to refer to a deleted one which
    /// the caller may not delete.
    pub(super) fn guards(&mut self) -> Vec<Compare> {
        let mut guards = std::mem::take(&mut self.guards);
        if self.administers {
            return guards;
        }
        let revision = self.view.revision();
        guards.push(Compare::unchanged_since(schema::relations(), revision));
        for (scope, source) in self.around {
            let cascades = |schema: &schema::Schema| schema.references().any(|(.., mode)| mode == OnDelete::Cascade);
            let is_bound = |Rights { reads, writes, rows }: &Rights| !reads || !writes || rows.is_some();
            if source.schema().is_some_and(cascades) && self.rights.get(scope).is_some_and(is_bound) {
                guards.push(Compare::unchanged_since(source.documents(), revision));
            }
        }
        guards
    }

    /// How many documents are deleted or changed in each collection, beginning with the one from which the call deletes; and
    /// how many of the deleted ones are hidden from the caller.
    pub(super) fn counted(&self, Released { gone, changed }: &Released) -> (Vec<AffectedCollection>, u64) {
        let mut counts: BTreeMap<u32, u64> = BTreeMap::new();
        for key in gone.iter().chain(changed.iter().map(|one| &one.key)) {
            *counts.entry(key.scope().scope).or_default() += 1;
        }
        let own = self.from.documents().scope;
        let first = AffectedCollection {
            collection: self.from.name().into(),
            count: counts.remove(&own).unwrap_or_default(),
            allowed_by: "",
        };
        let others = counts.into_iter().filter_map(|(scope, count)| {
            let collection = self.around.get(&scope)?.name().to_owned();
            Some(AffectedCollection { allowed_by: self.allowed_by(&collection), collection, count })
        });
        let hidden = gone.iter().filter(|key| {
            key.scope().scope != own
                && self.rights(key).is_some_and(|Rights { reads, rows, .. }| !reads || rows.is_some())
        });
        (std::iter::once(first).chain(others).collect(), hidden.count() as u64)
    }

    /// What allows the deletion to reach a collection, in the words of the audit trail.
    fn allowed_by(&self, collection: &str) -> &'static str {
        let Some(actor) = self.actor else { return "reference" };
        let principal = actor.principal();
        match actor.allowed_by(collection) {
            "owner" => "owner",
            "operator" if principal == Principal::Anonymous || policy::is_operator(&principal) => "operator",
            _ if self.administers => "reference",
            "operator" => "role",
            other => other,
        }
    }
}
