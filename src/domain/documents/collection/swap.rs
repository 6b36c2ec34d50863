//! Swaps the names of two collections at one revision, so that a restored one can take the place of the one in use.
//!
//! The record of a collection says where its documents are, and has its schema, indexes and shapes. So only the two records
//! are exchanged, and no document is written. What belongs to the name stays with it: grants, requests for access, and how
//! long documents are kept. Watchers stay with the name, too, and are told that the content is another
//! ([`watch`](crate::documents::watch)).
//!
//! A collection to which others refer cannot be swapped: references name documents, not collections. They would go on to
//! refer to the old documents, which have another name then, and no reference to the new ones could be written.

use meshstore_api::{
    Error, Result,
    model::{document::Permission, transaction::Compare},
};
use meshstore_core::View;

use super::Collection;
use crate::{
    Write,
    documents::{
        access::{self, Actor},
        migration,
        schema::{links, relations, sources},
    },
};

/// Errors: `InvalidArgument` if both are the same collection, or belong to two services; `NotFound`; `PermissionDenied`
/// without the right to administer both; `Refused` if documents refer to those of one of them, or a migration of the service
/// is under way.
pub fn swap_names(view: &View, actor: &Actor, name: &str, other: &str) -> Result<Write> {
    let (one, granted) = access::open_for(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let mut guards = vec![one.guard()];
    guards.extend(granted);
    let second = actor.full_name(other)?;
    if one.name() == second || one.owner() != access::owner(&second) {
        return Err(Error::invalid("other", other, "must be another collection of the same service"));
    }
    let (two, granted) = access::open_for(view, actor, &second, Permission::Admin)?;
    guards.push(two.guard());
    guards.extend(granted);
    // A collection that begins to refer to one of these does not change that one's record, so the guards above would not
    // notice.
    guards.push(Compare::unchanged_since(relations(), view.revision()));
    guards.push(migration::check_none(view, one.owner())?);
    check_alone(view, &one, &two)?;
    check_alone(view, &two, &one)?;
    let mut operations = links(one.name(), &one.relations, &two.relations);
    operations.extend(links(two.name(), &two.relations, &one.relations));
    for swapped in [two.called(one.name()), one.called(two.name())] {
        operations.push(swapped.put());
        for index in &swapped.indexes {
            operations.push(index.moved(view, swapped.name())?);
        }
    }
    Ok(Write::guarded(guards, operations))
}

/// Checks that no documents refer to those of `of`, its own included.
fn check_alone(view: &View, of: &Collection, with: &Collection) -> Result<()> {
    let mut others = sources(view, of.name())?;
    let own = [of, with].into_iter().filter(|one| one.relations().iter().any(|to| to.collection == of.name()));
    others.extend(own.map(|one| one.name().to_owned()));
    match others.first() {
        None => Ok(()),
        Some(other) => Err(Error::Refused(format!(
            "documents of {other} refer to those of {name}, and would not follow the swap: copy the missing documents \
             into {name} instead",
            name = of.name()
        ))),
    }
}

impl Collection {
    /// The same under another name.
    fn called(&self, name: &str) -> Self {
        Self { name: name.into(), ..self.clone() }
    }
}
