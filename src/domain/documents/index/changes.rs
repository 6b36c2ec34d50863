//! Which indexes of a collection are kept, dropped and created, for a declaration or a migration.

use meshstore_api::{
    Error, Result, limits,
    model::{document::IndexSpec, transaction::Operation},
};

use super::{Index, IndexRules};
use crate::{
    check,
    documents::{collection::Declared, shape::Steps},
    scopes::Scopes,
};

/// How a migration changes the indexes of a collection.
pub(in crate::documents) struct MigrationIndexes {
    /// The indexes that will be dropped, by the scopes of their entries.
    pub(in crate::documents) dropped: Vec<u32>,
    pub(in crate::documents) added: Vec<Index>,
}

/// Plans the indexes for a migration. An index on a field that the steps change has to be rebuilt. Errors: `InvalidArgument`
/// if there are too many.
pub(in crate::documents) fn plan_migration(
    existing: &[Index],
    specs: Vec<IndexSpec>,
    steps: &Steps,
    index_rules: &IndexRules,
    scopes: &mut Scopes,
) -> Result<MigrationIndexes> {
    check::check_count("indexes", specs.len(), limits::INDEXES)?;
    let is_retained = |index: &&Index| {
        let untouched = steps.is_empty()
            || (index.filter.is_none() && !index.fields.iter().any(|field| steps.may_change(&field.path)));
        untouched && !index.definition.failed && index_rules.can_keep(index) && specs.contains(&index.spec())
    };
    let dropped = existing.iter().filter(|index| !is_retained(index)).map(Index::scope).collect();
    let retained: Vec<String> =
        existing.iter().filter(is_retained).map(|index| index.definition.name.clone()).collect();
    let new_specs = specs.iter().filter(|spec| !retained.contains(&spec.name));
    let added = new_specs.map(|spec| Index::new(spec.clone(), scopes, index_rules)).collect::<Result<_>>()?;
    Ok(MigrationIndexes { dropped, added })
}

/// Plans the change from a collection's current indexes to the declared ones.
pub(in crate::documents) struct Plan<'p> {
    pub(in crate::documents) name: &'p str,
    pub(in crate::documents) scopes: &'p mut Scopes,
    pub(in crate::documents) declared: &'p mut Declared,
    /// Whether the collection has no documents, so that nothing needs to be built.
    pub(in crate::documents) empty: bool,
    pub(in crate::documents) index_rules: IndexRules,
}

impl Plan<'_> {
    /// Returns the resulting indexes, and the operations that create and drop indexes. With `drop_others`, those not in
    /// `specs` are dropped. Errors: `Refused` if there are too many.
    pub(in crate::documents) fn apply(
        &mut self,
        existing: &[Index],
        specs: Vec<IndexSpec>,
        drop_others: bool,
    ) -> Result<(Vec<Index>, Vec<Operation>)> {
        let mut indexes = Vec::new();
        let mut operations = Vec::new();
        for index in existing {
            let spec = specs.iter().find(|spec| spec.name == index.definition.name);
            let keep = match spec {
                Some(spec) => *spec == index.spec() && !index.definition.failed && self.index_rules.can_keep(index),
                None => !drop_others,
            };
            if keep {
                indexes.push(index.clone());
            } else {
                operations.extend(index.drop(self.scopes));
                self.declared.dropped_indexes.push(index.definition.name.clone());
            }
        }
        for spec in specs {
            if indexes.iter().any(|index: &Index| index.definition.name == spec.name) {
                continue;
            }
            self.declared.added_indexes.push(spec.name.clone());
            let index = Index::new(spec, self.scopes, &self.index_rules)?;
            operations.extend(index.create(self.name, self.empty));
            indexes.push(index);
        }
        if indexes.iter().filter(|index| index.text.is_some()).count() > 1 {
            let rule =
                format!("collection {} already has a text index; drop it, or declare its indexes exactly", self.name);
            return Err(Error::Refused(rule));
        }
        if indexes.len() > limits::INDEXES {
            let rule = format!("collection {} would have more than {} indexes", self.name, limits::INDEXES);
            return Err(Error::Refused(rule));
        }
        Ok((indexes, operations))
    }
}
