//! Applies the changes of a migration to drafts of the collections, one after the other.

use meshstore_api::{
    Error, Result,
    model::{
        migration::{Change, NewCollection, Planned, Using},
        schema::Rule,
    },
};
use meshstore_core::View;

use super::{
    draft::{Context, Draft, index_spec},
    object_filters,
};
use crate::documents::{
    access::Actor,
    collection::{Collection, Renames},
};

/// The result of applying all of a migration's changes.
#[derive(Default)]
pub(super) struct Plan {
    /// The changed collections, in the order in which they were first named.
    pub(super) drafts: Vec<Draft>,
    /// Full names of the collections that are dropped.
    pub(super) dropped: Vec<String>,
    pub(super) renames: Renames,
    pub(super) planned: Vec<Planned>,
    pub(super) context: Context,
}

impl Plan {
    pub(super) fn new(view: &View, actor: &Actor, changes: &[Change], context: Context) -> Result<Self> {
        let is_rename = |change: &Change| matches!(change, Change::RenameCollection { .. });
        if changes.iter().any(is_rename) && !changes.iter().all(is_rename) {
            let rule = "a migration that renames collections cannot make other changes: make those in a migration of their own";
            return Err(Error::Refused(rule.into()));
        }
        let mut plan = Self { context, ..Self::default() };
        for (index, change) in changes.iter().enumerate() {
            let planned = plan.add(view, actor, change).map_err(|error| match error {
                Error::Refused(reason) => Error::Refused(format!("change {}: {reason}", index + 1)),
                Error::InvalidArgument { field, value, rule } => {
                    Error::InvalidArgument { field: format!("change {}: {field}", index + 1), value, rule }
                }
                error => error,
            })?;
            plan.planned.push(planned);
        }
        plan.drafts.iter().try_for_each(|draft| object_filters::check_kept(draft, &plan.context.digits))?;
        Ok(plan)
    }

    fn draft(&mut self, view: &View, actor: &Actor, name: &str) -> Result<&mut Draft> {
        let index = self.draft_index(view, actor, name)?;
        self.drafts.get_mut(index).ok_or_else(|| Error::Unexpected("a draft that is not there".into()))
    }

    /// The index of a collection's draft, which is created on first use.
    fn draft_index(&mut self, view: &View, actor: &Actor, name: &str) -> Result<usize> {
        let full_name = own_name(actor, name)?;
        if self.dropped.contains(&full_name) {
            return Err(Error::Refused(format!("{full_name} is dropped by an earlier change")));
        }
        if let Some(index) = self.drafts.iter().position(|draft| draft.name == full_name) {
            return Ok(index);
        }
        self.drafts.push(Draft::for_existing(Collection::existing(view, &full_name)?, &mut self.context)?);
        Ok(self.drafts.len() - 1)
    }

    /// The draft of a collection. Unless the migration is being undone, checks that `field` and the fields that `using`
    /// refers to exist. Errors: those of opening the draft, and `Refused` for a missing field.
    fn checked_draft(
        &mut self,
        view: &View,
        actor: &Actor,
        name: &str,
        field: Option<&String>,
        using: Option<&Using>,
    ) -> Result<&mut Draft> {
        let is_undo = self.context.is_undo;
        let draft = self.draft(view, actor, name)?;
        if !is_undo {
            field.map_or(Ok(()), |field| draft.check_field_exists(view, field))?;
            draft.check_sources(view, using)?;
        }
        Ok(draft)
    }

    fn create(&mut self, view: &View, actor: &Actor, new: &NewCollection) -> Result<()> {
        let name = own_name(actor, &new.name)?;
        if self.drafts.iter().any(|draft| draft.name == name) || Collection::find(view, &name)?.is_some() {
            return Err(Error::already_exists(meshstore_api::model::kind::COLLECTION, name));
        }
        if let Some(index) = new.indexes.iter().find(|index| !index.collection.is_empty()) {
            let rule = "must not be named: an index of createCollection belongs to the new collection";
            return Err(Error::invalid("createCollection.indexes", &index.collection, rule));
        }
        self.drafts.push(Draft::for_new_collection(name, new, &self.context)?);
        Ok(())
    }

    fn rename(&mut self, view: &View, actor: &Actor, from: &str, to: &str) -> Result<()> {
        let from = own_name(actor, from)?;
        let to = own_name(actor, to)?;
        if self.renames.iter().any(|(old, new)| *old == from || *new == from) {
            return Err(Error::Refused(format!("{from} is renamed by an earlier change")));
        }
        Collection::existing(view, &from)?;
        if self.renames.values().any(|new| *new == to) || Collection::find(view, &to)?.is_some() {
            return Err(Error::already_exists(meshstore_api::model::kind::COLLECTION, to));
        }
        self.renames.insert(from, to);
        Ok(())
    }

    /// Applies a change. Returns a description, and whether it may break programs that use the collection.
    fn add(&mut self, view: &View, actor: &Actor, change: &Change) -> Result<Planned> {
        Ok(match change {
            Change::CreateCollection(new) => {
                self.create(view, actor, new)?;
                Planned { change: format!("creates the collection {}", new.name), breaking: false }
            }
            Change::DropCollection(name) => {
                let full_name = own_name(actor, name)?;
                if self.drafts.iter().any(|draft| draft.name == full_name) {
                    return Err(Error::Refused(format!("{full_name} is changed by an earlier change")));
                }
                self.dropped.push(full_name);
                Planned { change: format!("drops the collection {name} with its documents"), breaking: true }
            }
            Change::RenameCollection { from, to } => {
                self.rename(view, actor, from, to)?;
                Planned { change: format!("renames the collection {from} to {to}"), breaking: true }
            }
            Change::SetSchema { collection, schema } => {
                self.draft(view, actor, collection)?.set_schema(schema);
                Planned { change: format!("{collection}: gets another schema"), breaking: true }
            }
            Change::AddField { collection, field, rules, using } => {
                let draft = self.checked_draft(view, actor, collection, None, using.as_ref())?;
                let breaking = draft.add_field(field, rules, using.as_ref(), actor.stamp())?;
                Planned { change: format!("{collection}: gets the field {field}"), breaking }
            }
            Change::RenameField { collection, from, to } => {
                self.checked_draft(view, actor, collection, Some(from), None)?.rename(from, to)?;
                Planned { change: format!("{collection}: {from} is called {to}"), breaking: true }
            }
            Change::ChangeField { collection, field, rules, using } => {
                let draft = self.checked_draft(view, actor, collection, Some(field), using.as_ref())?;
                draft.change_field(field, rules.as_ref(), using.as_ref())?;
                Planned { change: format!("{collection}: {field} has other rules or values"), breaking: true }
            }
            Change::DropField { collection, field } => {
                self.checked_draft(view, actor, collection, Some(field), None)?.drop_field(field)?;
                Planned {
                    change: format!("{collection}: {field} goes, with the indexes that it is in"),
                    breaking: true,
                }
            }
            Change::AddIndex(index) => {
                let spec = index_spec(index, &self.context)?;
                Planned {
                    change: self.draft(view, actor, &index.collection)?.add_index(&index.collection, spec)?,
                    breaking: false,
                }
            }
            Change::DropIndex { collection, name } => {
                self.draft(view, actor, collection)?.drop_index(collection, name)?
            }
            Change::AddCheck { collection, name, that, filter } => {
                let rule = Rule { name: name.clone(), that: that.clone(), filter: filter.clone() };
                self.draft(view, actor, collection)?.add_check(rule)?;
                Planned { change: format!("{collection}: gets the check {name:?}"), breaking: false }
            }
            Change::DropCheck { collection, name } => {
                self.draft(view, actor, collection)?.drop_check(name)?;
                Planned { change: format!("{collection}: loses the check {name:?}"), breaking: true }
            }
            Change::Update { collection, filter, update } => {
                let index = self.draft_index(view, actor, collection)?;
                self.drafts.get_mut(index).map_or(Ok(()), |draft| draft.update(filter, update, &self.context))?;
                Planned { change: format!("{collection}: documents are updated"), breaking: false }
            }
        })
    }
}

/// The full name of a collection of the service that is migrated. Errors: `InvalidArgument` for another service's.
fn own_name(actor: &Actor, name: &str) -> Result<String> {
    let full_name = actor.full_name(name)?;
    match (actor.default_service(), full_name.split_once('.')) {
        (Some(service), Some((owner, _))) if owner == service => Ok(full_name),
        _ => {
            Err(Error::invalid("collection", name, "must be a collection of the service that the migration belongs to"))
        }
    }
}
