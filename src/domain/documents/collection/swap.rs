//! Swaps the names of two collections at one revision, so that a restored one can replace the one in use.
//!
//! A collection's record points to its documents, and holds its schema, indexes and shapes. So only the two records are
//! exchanged, and no document is written. Grants, access requests and the retention policy stay with the name. Watches
//! stay with the name too, but must start over, since all of the content changes ([`watch`](crate::documents::watch)).
//!
//! A collection that is referenced cannot be swapped, because references point to documents, not to collection names.
//! They would keep pointing to the old documents, now under the other name, and no reference to the new documents could
//! be written.
//!
//! Of the two names, the one that has existed longer counts as the original, which programs use, and the other as its copy. The
//! original must lose neither a rule nor a migration. The copy's name may, so that a backup can bring back a rule that was removed.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result,
    model::{
        document::{IndexSpec, Permission},
        transaction::Compare,
    },
};
use meshstore_core::View;

use super::{Collection, omissions};
use crate::{
    Write,
    documents::{
        access::{self, Actor},
        migration,
        schema::{direct_referrers, relations_scope, update_relation_records},
    },
};

/// Exchanges the names of two collections in one transaction.
///
/// Errors: `InvalidArgument` if both are the same collection, or belong to different services; `NotFound`;
/// `PermissionDenied` without admin permission on both; `Refused` if either is referenced by documents, if a migration
/// of the service is in progress, or if the original would lose a rule or a migration.
pub fn swap_names(view: &View, actor: &Actor, name: &str, other: &str) -> Result<Write> {
    let (first, grant_guard) = access::open_for(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let mut guards = vec![first.guard()];
    guards.extend(grant_guard);
    let other_name = actor.full_name(other)?;
    if first.name() == other_name || first.owner() != access::owner(&other_name) {
        return Err(Error::invalid("other", other, "must be another collection of the same service"));
    }
    let (second, grant_guard) = access::open_for(view, actor, &other_name, Permission::Admin)?;
    guards.push(second.guard());
    guards.extend(grant_guard);
    // Declaring a new reference to one of these collections does not change its record, so the guards above would not
    // detect it.
    guards.push(Compare::unchanged_since(relations_scope(), view.revision()));
    guards.push(migration::check_none_running(view, first.owner())?);
    check_unreferenced(view, &first, &second)?;
    check_unreferenced(view, &second, &first)?;
    let is_first_older = first.create_revision() <= second.create_revision();
    let (original, copy) = if is_first_older { (&first, &second) } else { (&second, &first) };
    check_migrations_kept(view, original, copy)?;
    check_rules_kept(original, copy)?;
    let mut operations = update_relation_records(first.name(), &first.relations, &second.relations);
    operations.extend(update_relation_records(second.name(), &second.relations, &first.relations));
    for swapped in [second.renamed(first.name()), first.renamed(second.name())] {
        operations.push(swapped.put());
        for index in &swapped.indexes {
            operations.push(index.record_rename(view, swapped.name())?);
        }
    }
    Ok(Write::guarded(guards, operations))
}

/// Checks that no collection has a reference field that targets `collection`. Self-references count too.
fn check_unreferenced(view: &View, collection: &Collection, partner: &Collection) -> Result<()> {
    let mut referrers = direct_referrers(view, collection.name())?;
    let own = [collection, partner]
        .into_iter()
        .filter(|source| source.relations().iter().any(|to| to.collection == collection.name()));
    referrers.extend(own.map(|source| source.name().to_owned()));
    match referrers.first() {
        None => Ok(()),
        Some(other) => Err(Error::Refused(format!(
            "documents of {other} refer to those of {name}, and would not follow the swap: restore the missing \
             documents of {name} instead, with `meshstore backup extract --missing`",
            name = collection.name()
        ))),
    }
}

/// Checks that no migration has changed the original, but not the copy, since the copy was created.
fn check_migrations_kept(view: &View, original: &Collection, copy: &Collection) -> Result<()> {
    let changed = migration::changed_since(view, original.owner(), copy.create_revision())?;
    let original = original.name();
    let copy = copy.name();
    let is_missed = |names: &BTreeSet<String>| names.contains(original) && !names.contains(copy);
    match changed.iter().find(|(_, names)| is_missed(names)) {
        None => Ok(()),
        Some((version, _)) => Err(Error::Refused(format!(
            "migration {version} changed {original} after {copy} was created, and a swap would undo that: drop {copy} \
             and make the copy again (`meshstore backup extract`)"
        ))),
    }
}

/// Checks that the copy has every schema rule and unique index of the original.
fn check_rules_kept(original: &Collection, copy: &Collection) -> Result<()> {
    let mut lost = omissions::rules(original, copy)?;
    let kept = unique_indexes(copy);
    for old in unique_indexes(original) {
        if !kept.iter().any(|new| new.fields == old.fields && new.filter == old.filter) {
            lost.push(format!("the unique index {}", old.name));
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "{original} would lose {}: declare that for {copy} too, or remove it from {original} first (`meshstore broker \
         declare --confirm`)",
        omissions::list(&lost),
        original = original.name(),
        copy = copy.name()
    )))
}

fn unique_indexes(collection: &Collection) -> Vec<IndexSpec> {
    let working = collection.indexes.iter().filter(|index| !index.is_failed());
    working.map(|index| index.spec()).filter(|spec| spec.unique).collect()
}

impl Collection {
    /// A copy with another name.
    fn renamed(&self, name: &str) -> Self {
        Self { name: name.into(), ..self.clone() }
    }
}
