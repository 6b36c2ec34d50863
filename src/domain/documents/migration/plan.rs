//! Applies the changes of a migration to drafts of the collections, one after the other.

use meshstore_api::{
    Error, Result,
    model::{
        migration::{Change, NewCollection, Planned, Using},
        schema::Rule,
    },
};
use meshstore_core::View;

use super::draft::{Basis, Draft, specified};
use crate::documents::{access::Actor, collection::Collection};

/// The result of all changes.
#[derive(Default)]
pub(super) struct Plan {
    /// The changed collections, in the order in which they were first named.
    pub(super) drafts: Vec<Draft>,
    /// Full names of the collections that are dropped.
    pub(super) dropped: Vec<String>,
    pub(super) planned: Vec<Planned>,
    pub(super) basis: Basis,
}

impl Plan {
    pub(super) fn new(view: &View, actor: &Actor, changes: &[Change], basis: Basis) -> Result<Self> {
        let mut plan = Self { basis, ..Self::default() };
        for (at, change) in changes.iter().enumerate() {
            let planned = plan.add(view, actor, change).map_err(|error| match error {
                Error::Refused(why) => Error::Refused(format!("change {}: {why}", at + 1)),
                Error::InvalidArgument { field, value, rule } => {
                    Error::InvalidArgument { field: format!("change {}: {field}", at + 1), value, rule }
                }
                error => error,
            })?;
            plan.planned.push(planned);
        }
        Ok(plan)
    }

    fn draft(&mut self, view: &View, actor: &Actor, name: &str) -> Result<&mut Draft> {
        let at = self.position(view, actor, name)?;
        self.drafts.get_mut(at).ok_or_else(|| Error::Unexpected("a draft that is not there".into()))
    }

    /// The index of a collection's draft.
    fn position(&mut self, view: &View, actor: &Actor, name: &str) -> Result<usize> {
        let full = own_name(actor, name)?;
        if self.dropped.contains(&full) {
            return Err(Error::Refused(format!("{full} is dropped by an earlier change")));
        }
        if let Some(at) = self.drafts.iter().position(|draft| draft.name == full) {
            return Ok(at);
        }
        self.drafts.push(Draft::of(Collection::existing(view, &full)?, &mut self.basis)?);
        Ok(self.drafts.len() - 1)
    }

    /// The draft of a collection. Checks that it has the field that is changed, and those from which a new value is made.
    /// Errors: also `Refused`.
    fn with(
        &mut self,
        view: &View,
        actor: &Actor,
        name: &str,
        field: Option<&String>,
        using: Option<&Using>,
    ) -> Result<&mut Draft> {
        let is_undone = self.basis.is_undone;
        let draft = self.draft(view, actor, name)?;
        if !is_undone {
            field.map_or(Ok(()), |field| draft.check_there(view, field))?;
            draft.check_sources(view, using)?;
        }
        Ok(draft)
    }

    fn create(&mut self, view: &View, actor: &Actor, new: &NewCollection) -> Result<()> {
        let name = own_name(actor, &new.name)?;
        if self.drafts.iter().any(|draft| draft.name == name) || Collection::find(view, &name)?.is_some() {
            return Err(Error::AlreadyExists { kind: meshstore_api::model::kind::COLLECTION, name });
        }
        if let Some(index) = new.indexes.iter().find(|index| !index.collection.is_empty()) {
            let rule = "must not be named: an index of createCollection belongs to the new collection";
            return Err(Error::invalid("createCollection.indexes", &index.collection, rule));
        }
        self.drafts.push(Draft::created(name, new, &self.basis)?);
        Ok(())
    }

    /// Applies a change. Answers a description, and whether it may break programs that use the collection.
    fn add(&mut self, view: &View, actor: &Actor, change: &Change) -> Result<Planned> {
        Ok(match change {
            Change::CreateCollection(new) => {
                self.create(view, actor, new)?;
                Planned { change: format!("creates the collection {}", new.name), breaking: false }
            }
            Change::DropCollection(name) => {
                let full = own_name(actor, name)?;
                if self.drafts.iter().any(|draft| draft.name == full) {
                    return Err(Error::Refused(format!("{full} is changed by an earlier change")));
                }
                self.dropped.push(full);
                Planned { change: format!("drops the collection {name} with its documents"), breaking: true }
            }
            Change::SetSchema { collection, schema } => {
                self.draft(view, actor, collection)?.set_schema(schema);
                Planned { change: format!("{collection}: gets another schema"), breaking: true }
            }
            Change::AddField { collection, field, rules, using } => {
                let draft = self.with(view, actor, collection, None, using.as_ref())?;
                let breaking = draft.add_field(field, rules, using.as_ref())?;
                Planned { change: format!("{collection}: gets the field {field}"), breaking }
            }
            Change::RenameField { collection, from, to } => {
                self.with(view, actor, collection, Some(from), None)?.rename(from, to)?;
                Planned { change: format!("{collection}: {from} is called {to}"), breaking: true }
            }
            Change::ChangeField { collection, field, rules, using } => {
                let draft = self.with(view, actor, collection, Some(field), using.as_ref())?;
                draft.change_field(field, rules.as_ref(), using.as_ref())?;
                Planned { change: format!("{collection}: {field} has other rules or values"), breaking: true }
            }
            Change::DropField { collection, field } => {
                self.with(view, actor, collection, Some(field), None)?.drop_field(field)?;
                Planned {
                    change: format!("{collection}: {field} goes, with the indexes that it is in"),
                    breaking: true,
                }
            }
            Change::AddIndex(index) => {
                let spec = specified(index, &self.basis)?;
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
                let at = self.position(view, actor, collection)?;
                self.drafts.get_mut(at).map_or(Ok(()), |draft| draft.update(filter, update, &self.basis))?;
                Planned { change: format!("{collection}: documents are updated"), breaking: false }
            }
        })
    }
}

/// The full name of a collection of the service that is migrated. Errors: `InvalidArgument` for another service's.
fn own_name(actor: &Actor, name: &str) -> Result<String> {
    let full = actor.full_name(name)?;
    match (actor.named(), full.split_once('.')) {
        (Some(service), Some((owner, _))) if owner == service => Ok(full),
        _ => {
            Err(Error::invalid("collection", name, "must be a collection of the service that the migration belongs to"))
        }
    }
}
