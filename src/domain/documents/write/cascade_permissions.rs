//! Authorises cascading deletes: documents that refer to a deleted one are deleted as well or lose the reference, as the
//! `onDelete` of their schema says.
//!
//! Declaring such a reference requires `write` on the referenced collection, which that collection's administrators
//! grant. So an administrator's deletions cascade to everything that refers to the deleted documents. Anybody else's
//! deletion cascades only to documents that the caller could also delete or change directly; a reference from any other
//! document blocks the deletion.
//!
//! A phantom (a document that gains a reference to a deleted one in the meantime) would be deleted unchecked, and is
//! not known in time to be guarded individually. So every collection in which the caller may not delete everything is
//! guarded as a whole.
//!
//! The caller learns nothing of documents that are hidden by row filters or missing permissions: neither their ids nor their
//! number.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result,
    model::{Key, Principal, document::Permission, schema::OnDelete, transaction::Compare},
};
use meshstore_core::View;

use super::target::{document_id, still_referenced};
use crate::{
    AffectedCollection,
    documents::{
        access::{
            self, Actor,
            row_level::{self, RowFilter},
        },
        collection::Collection,
        schema::{self, DeletionEffects},
    },
    policy,
};

/// What the caller may do with the documents of a collection that a deletion can reach.
struct Permissions {
    /// Whether the caller may read the collection; `row_filter` may limit that to some documents.
    may_read: bool,
    may_write: bool,
    row_filter: Option<RowFilter>,
}

/// The number of documents that a deletion affects.
pub(super) struct AffectedCounts {
    /// The number of deleted or changed documents in each collection, beginning with the one that the request deletes
    /// from.
    pub(super) collections: Vec<AffectedCollection>,
    /// The number of deleted documents that are hidden from the caller.
    pub(super) hidden: u64,
}

/// What causes a deletion.
#[derive(Clone, Copy)]
pub(super) enum Initiator<'a> {
    /// A request, whose caller's permissions limit the cascade.
    Caller(&'a Actor),
    /// A retention policy. There is no caller, so no permissions are checked.
    Retention,
}

/// Authorises the effects of a deletion on the documents that refer to the deleted ones.
pub(super) struct Cascade<'a> {
    view: &'a View,
    initiator: Initiator<'a>,
    /// Whether the caller administers the collection from which it deletes. Always true for a retention policy.
    administers: bool,
    origin: &'a Collection,
    /// The collections that may be reached, by the scopes of their documents.
    collections: &'a BTreeMap<u32, Collection>,
    permissions: BTreeMap<u32, Permissions>,
    guards: Vec<Compare>,
}

impl<'a> Cascade<'a> {
    pub(super) fn new(
        view: &'a View,
        initiator: Initiator<'a>,
        origin: &'a Collection,
        collections: &'a BTreeMap<u32, Collection>,
    ) -> Result<Self> {
        let administers = match initiator {
            Initiator::Caller(actor) => access::administers(view, actor, origin.name())?,
            Initiator::Retention => true,
        };
        let mut permissions = BTreeMap::new();
        let mut guards = Vec::new();
        if let Initiator::Caller(actor) = initiator
            && !collections.is_empty()
        {
            for (scope, other) in collections {
                // `None` if the permission is denied; else the guard on the grant, if one is needed.
                let authorise = |needed| match access::check_indirect(view, actor, other.name(), needed) {
                    Err(Error::PermissionDenied(_)) => Ok(None),
                    checked => checked.map(Some),
                };
                let may_read = authorise(Permission::Read)?.is_some();
                let write_access = authorise(Permission::Write)?;
                let may_write = write_access.is_some();
                let grant_guard = write_access.flatten();
                guards.extend(grant_guard.filter(|_| !administers));
                permissions.insert(
                    *scope,
                    Permissions { may_read, may_write, row_filter: row_level::row_filter(view, actor, other)? },
                );
            }
            guards.push(policy::unchanged(view));
        }
        Ok(Self { view, initiator, administers, origin, collections, permissions, guards })
    }

    fn permissions(&self, key: &Key) -> Option<&Permissions> {
        self.permissions.get(&key.scope().scope)
    }

    /// The scopes whose documents must not be named to the caller.
    pub(super) fn hidden_scopes(&self) -> Vec<u32> {
        let hidden = self
            .permissions
            .iter()
            .filter(|(_, Permissions { may_read, row_filter, .. })| !may_read || row_filter.is_some());
        hidden.map(|(scope, _)| *scope).collect()
    }

    /// Checks that a document (`referrer`) may be deleted or changed because the one it refers to (`target`) is deleted.
    /// Errors: `PermissionDenied`; `Refused` if the caller does not see the referrer.
    pub(super) fn check(&self, source: &Collection, target: &Key, referrer: &Key) -> Result<()> {
        if self.administers {
            return Ok(());
        }
        let Initiator::Caller(actor) = self.initiator else { return Ok(()) };
        let Some(Permissions { may_read, may_write, row_filter }) = self.permissions(referrer) else { return Ok(()) };
        let is_visible = match (row_filter, self.view.record(referrer)?) {
            _ if !may_read => false,
            (Some(row_filter), Some(record)) => {
                row_filter.can_see(&source.decode(self.view, referrer, &record)?.document(&record))
            }
            _ => true,
        };
        if is_visible && *may_write {
            return Ok(());
        }
        let target = (target.scope() == self.origin.documents()).then(|| document_id(target));
        if !is_visible {
            return Err(still_referenced(target.as_deref(), None));
        }
        let caller = actor.name();
        let referrer_id = document_id(referrer);
        let source = source.name();
        Err(Error::PermissionDenied(format!(
            "{caller} may not delete {}: {referrer_id} of {source} refers to it and would be deleted or changed too, which \
             needs `write` on {source}",
            target.as_deref().unwrap_or("the documents that would be deleted with it")
        )))
    }

    /// Guards that the caller's permissions are unchanged, and that no new referrer appears in a collection where the caller
    /// may not delete everything.
    pub(super) fn take_guards(&mut self) -> Vec<Compare> {
        let mut guards = std::mem::take(&mut self.guards);
        if self.administers {
            return guards;
        }
        let revision = self.view.revision();
        guards.push(Compare::unchanged_since(schema::relations_scope(), revision));
        for (scope, source) in self.collections {
            let cascades =
                |schema: &schema::Schema| schema.references().any(|field| field.on_delete == OnDelete::Cascade);
            let is_restricted = |Permissions { may_read, may_write, row_filter }: &Permissions| {
                !may_read || !may_write || row_filter.is_some()
            };
            if source.schema().is_some_and(cascades) && self.permissions.get(scope).is_some_and(is_restricted) {
                guards.push(Compare::unchanged_since(source.documents(), revision));
            }
        }
        guards
    }

    /// Counts the documents that are deleted or changed.
    pub(super) fn count_affected(&self, DeletionEffects { deleted, rewritten }: &DeletionEffects) -> AffectedCounts {
        let mut counts: BTreeMap<u32, u64> = BTreeMap::new();
        for key in deleted.iter().chain(rewritten.iter().map(|other| &other.key)) {
            *counts.entry(key.scope().scope).or_default() += 1;
        }
        let origin_scope = self.origin.documents().scope;
        let first = AffectedCollection {
            collection: self.origin.name().into(),
            count: counts.remove(&origin_scope).unwrap_or_default(),
            allowed_by: "",
        };
        let others = counts.into_iter().filter_map(|(scope, count)| {
            let collection = self.collections.get(&scope)?.name().to_owned();
            Some(AffectedCollection { allowed_by: self.allowed_by(&collection), collection, count })
        });
        let hidden = deleted.iter().filter(|key| {
            key.scope().scope != origin_scope
                && self
                    .permissions(key)
                    .is_some_and(|Permissions { may_read, row_filter, .. }| !may_read || row_filter.is_some())
        });
        AffectedCounts { collections: std::iter::once(first).chain(others).collect(), hidden: hidden.count() as u64 }
    }

    /// Why the deletion may cascade into a collection, as recorded in the audit trail.
    fn allowed_by(&self, collection: &str) -> &'static str {
        let Initiator::Caller(actor) = self.initiator else { return "reference" };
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
