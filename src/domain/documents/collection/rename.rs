//! Renames collections of one service, in one transaction.
//!
//! As in a [swap](super::swap), no document is written: a collection's record points to its documents, and only that
//! record moves to the new name. The grants and the retention policy move with it, and the schemas that refer to the
//! collection are rewritten. References between documents use scopes, so they stay valid. The cluster's policy rules,
//! access requests and archives are tied to the name, and do not move.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Error, Result,
    model::{
        digits::Digits,
        document::Permission,
        schema::CollectionSchema,
        transaction::{Compare, Operation},
    },
};

use super::{Collection, CollectionBatch, record_key};
use crate::documents::{
    access, retention,
    schema::{Schema, direct_referrers, relations_scope, update_relation_records},
};

/// Maps old collection names to new ones. Both are full names.
pub type Renames = BTreeMap<String, String>;

/// Makes the references in a schema of the service `owner` follow renamed collections. Returns whether any has changed.
pub fn rename_references(schema: &mut CollectionSchema, owner: &str, renames: &Renames) -> bool {
    let prefix = format!("{owner}.");
    let mut has_changed = false;
    for target in schema.fields.values_mut().map(|rules| &mut rules.references) {
        let new_target = match target.contains('.') {
            true => renames.get(target.as_str()).map(String::as_str),
            false => renames.get(&format!("{prefix}{target}")).and_then(|name| name.strip_prefix(&prefix)),
        };
        if let Some(new_target) = new_target {
            *target = new_target.into();
            has_changed = true;
        }
    }
    has_changed
}

impl Collection {
    /// A copy with the renames applied to its own name and to the collections that it refers to.
    fn after_renames(&self, renames: &Renames) -> Result<Self> {
        let new_name = |name: &String| renames.get(name).unwrap_or(name).clone();
        let mut renamed = Self { name: new_name(&self.name), ..self.clone() };
        for relation in &mut renamed.relations {
            relation.collection = new_name(&relation.collection);
        }
        if let Some(schema) = self.schema() {
            let mut digits = Digits::default();
            let mut declared: CollectionSchema = digits.read("schema", schema.text())?;
            if rename_references(&mut declared, self.owner(), renames) {
                renamed.schema = Schema::parse_optional(&digits.written(&declared)?)?;
            }
        }
        Ok(renamed)
    }
}

impl CollectionBatch<'_> {
    /// Renames collections. The new names must be unused, and the batch must not change other collections.
    ///
    /// Errors: `NotFound`; `PermissionDenied`; `Refused` if a collection of another service refers to one of them.
    pub(in crate::documents) fn rename(&mut self, renames: &Renames) -> Result<()> {
        let view = self.view;
        let mut affected: BTreeSet<String> = renames.keys().cloned().collect();
        for name in renames.keys() {
            let referrers = direct_referrers(view, name)?;
            // The other service's manifest or table definitions would still declare the old name.
            if let Some(foreign) = referrers.iter().find(|other| access::owner(other) != access::owner(name)) {
                return Err(Error::Refused(format!(
                    "{name} cannot be renamed, because {foreign} of another service refers to it: remove that reference first"
                )));
            }
            affected.extend(referrers);
        }
        // Declaring a new reference to one of these collections does not change its record, so guard the relations too.
        self.guards.push(Compare::unchanged_since(relations_scope(), view.revision()));
        let mut puts = Vec::new();
        for name in &affected {
            let (before, grant_guard) = access::open_for(view, self.actor, name, Permission::Admin)?;
            before.check_not_migrating()?;
            self.guards.extend(grant_guard.into_iter().chain([before.guard()]));
            let after = before.after_renames(renames)?;
            puts.push(after.put());
            if after.name == before.name {
                puts.extend(update_relation_records(name, &before.relations, &after.relations));
                continue;
            }
            self.guards.push(Compare::written_at(record_key(&after.name), 0));
            // This cascades to the grants, the retention policy and the relation records under the old name.
            self.operations.push(Operation::Delete { key: record_key(name) });
            puts.extend(update_relation_records(&after.name, &[], &after.relations));
            for index in &after.indexes {
                puts.push(index.record_rename(view, &after.name)?);
            }
            for copy in
                [access::copy_grants(view, self.actor, name, &after)?, retention::copy_policy(view, name, &after)?]
            {
                self.guards.extend(copy.guards);
                puts.extend(copy.transaction.then);
            }
        }
        self.operations.extend(puts);
        Ok(())
    }
}
