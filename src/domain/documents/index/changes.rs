//! Which indexes of a collection are kept, dropped and created, for a declaration or a migration.

use meshstore_api::{
    Error, Result, limits,
    model::{document::IndexSpec, transaction::Operation},
};

use super::{Index, Making};
use crate::{
    check,
    documents::{collection::Declared, shape::Steps},
    scopes::Scopes,
};

/// Plans the indexes for a migration: the scopes of those that will be dropped, and those that are added. An index on a field
/// that the steps change has to be made anew. Errors: `InvalidArgument` if there are too many.
pub(in crate::documents) fn replaced(
    present: &[Index],
    wanted: Vec<IndexSpec>,
    steps: &Steps,
    making: &Making,
    scopes: &mut Scopes,
) -> Result<(Vec<u32>, Vec<Index>)> {
    check::check_count("indexes", wanted.len(), limits::INDEXES)?;
    let stays = |index: &&Index| {
        let untouched =
            steps.is_empty() || (index.filter.is_none() && !index.fields.iter().any(|(path, _)| steps.touch(path)));
        untouched && !index.definition.failed && making.leaves(index) && wanted.contains(&index.spec())
    };
    let dropped = present.iter().filter(|index| !stays(index)).map(Index::scope).collect();
    let stay: Vec<String> = present.iter().filter(stays).map(|index| index.definition.name.clone()).collect();
    let come = wanted.iter().filter(|spec| !stay.contains(&spec.name));
    Ok((dropped, come.map(|spec| Index::new(spec.clone(), scopes, making)).collect::<Result<_>>()?))
}

/// The change of a collection's indexes to those that are declared.
pub(in crate::documents) struct Plan<'p> {
    pub(in crate::documents) name: &'p str,
    pub(in crate::documents) scopes: &'p mut Scopes,
    pub(in crate::documents) declared: &'p mut Declared,
    /// Whether the collection has no documents, so that nothing needs to be built.
    pub(in crate::documents) empty: bool,
    pub(in crate::documents) making: Making,
}

impl Plan<'_> {
    /// The indexes afterwards, and the operations that this takes. Errors: `Refused` if there are too many.
    pub(in crate::documents) fn carry_out(
        &mut self,
        present: &[Index],
        wanted: Vec<IndexSpec>,
        exactly: bool,
    ) -> Result<(Vec<Index>, Vec<Operation>)> {
        let mut indexes = Vec::new();
        let mut operations = Vec::new();
        for index in present {
            let spec = wanted.iter().find(|spec| spec.name == index.definition.name);
            let keep = match spec {
                Some(spec) => *spec == index.spec() && !index.definition.failed && self.making.leaves(index),
                None => !exactly,
            };
            if keep {
                indexes.push(index.clone());
            } else {
                operations.extend(index.drop(self.scopes));
                self.declared.dropped_indexes.push(index.definition.name.clone());
            }
        }
        for spec in wanted {
            if indexes.iter().any(|index: &Index| index.definition.name == spec.name) {
                continue;
            }
            self.declared.added_indexes.push(spec.name.clone());
            let index = Index::new(spec, self.scopes, &self.making)?;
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
