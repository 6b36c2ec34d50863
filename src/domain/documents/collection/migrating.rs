//! A collection while it is being migrated. It keeps working with its current definition, but every write must also satisfy the
//! target definition. So once all existing documents have been checked, it can switch to the target in a single step. If writes
//! did not have to satisfy both, there would always be one more document to check.

use std::{collections::BTreeMap, sync::Arc};

use meshstore_api::{
    Error, Result,
    model::{
        Entry, Key, Record,
        document::{IndexSpec, Permission},
        schema::{Misfit, OnDelete},
        transaction::Operation,
    },
};
use meshstore_core::View;

use super::{Collection, CollectionBatch, stored::StoredPendingMigration};
use crate::{
    documents::{
        DecodedDocument, access,
        index::{self, Index},
        json::path::{Document, Metadata},
        schema::{self, Link, ReferenceField, Schema, StoredRelation, update_relation_records},
        shape::{Step, Steps},
    },
    scopes::Scopes,
};

/// The steps, schema and indexes that a collection gets when its running migration commits.
#[derive(Clone, Debug)]
pub(in crate::documents) struct PendingMigration {
    /// The version of the migration.
    pub(in crate::documents) migration: u64,
    pub(in crate::documents) steps: Arc<Steps>,
    schema: Option<Arc<Schema>>,
    relations: Vec<StoredRelation>,
    /// The indexes that will be dropped, by the scopes of their entries.
    dropped: Vec<u32>,
    /// The indexes that are added.
    pub(in crate::documents) indexes: Vec<Index>,
}

/// A document as it will be after the migration.
pub(in crate::documents) struct MigratedDocument {
    text: String,
    links: Vec<Link>,
}

/// The schema, indexes and document changes that a migration specifies for a collection.
#[derive(Clone, Debug)]
pub(in crate::documents) struct MigrationTarget {
    /// JSON, or empty.
    pub(in crate::documents) schema: String,
    pub(in crate::documents) indexes: Vec<IndexSpec>,
    /// The changes to each of its documents.
    pub(in crate::documents) steps: Vec<Step>,
}

impl MigratedDocument {
    /// The migrated JSON, with the id and metadata of `current`.
    pub(in crate::documents) fn document<'a>(&'a self, current: &Document<'a>) -> Document<'a> {
        Document { text: &self.text, ..*current }
    }
}

impl PendingMigration {
    pub(super) fn open(stored: StoredPendingMigration) -> Result<Self> {
        let StoredPendingMigration { migration, steps, schema, relations, dropped, indexes, texts } = stored;
        Ok(Self {
            migration,
            steps: Steps::parse(&steps)?,
            schema: Schema::parse_optional(&schema)?,
            relations,
            dropped,
            indexes: indexes.into_iter().map(|index| Index::open(index, &texts)).collect::<Result<_>>()?,
        })
    }

    pub(super) fn stored(&self) -> StoredPendingMigration {
        StoredPendingMigration {
            migration: self.migration,
            steps: self.steps.text().into(),
            schema: schema_text(self.schema.as_deref()),
            relations: self.relations.clone(),
            dropped: self.dropped.clone(),
            indexes: self.indexes.iter().map(|index| index.definition.clone()).collect(),
            texts: self.indexes.iter().filter_map(Index::stored_text).collect(),
        }
    }
}

fn schema_text(schema: Option<&Schema>) -> String {
    schema.map(|schema| schema.text().to_owned()).unwrap_or_default()
}

fn concat(before: &[StoredRelation], after: &[StoredRelation]) -> Vec<StoredRelation> {
    before.iter().chain(after).cloned().collect()
}

impl Collection {
    /// The migration that is running on the collection, if any.
    pub(in crate::documents) fn pending_migration(&self) -> Option<&PendingMigration> {
        self.next.as_deref()
    }

    /// Decodes a document and brings it to its current shape.
    pub(in crate::documents) fn decode(&self, view: &View, key: &Key, record: &Record) -> Result<DecodedDocument> {
        self.try_decode(key, record).map_err(|fault| view.fault(fault))?
    }

    /// Applies the pending migration to a document, without storing it; `None` if none is pending. Errors: the step or
    /// rule that the document violates.
    pub(in crate::documents) fn migrate_document(
        &self,
        document: &Document<'_>,
    ) -> Result<Option<MigratedDocument>, Misfit> {
        let Some(next) = &self.next else { return Ok(None) };
        // Hide the metadata from the steps, as later reads do, so that the steps give the same result even if the
        // schema has changed by then.
        let text = next.steps.apply(&Document { metadata: Metadata::default(), ..*document })?;
        let links = match &next.schema {
            Some(schema) => schema.check(&self.name, &next.relations, &Document { text: &text, ..*document })?,
            None => vec![],
        };
        Ok(Some(MigratedDocument { text, links }))
    }

    /// The references of an existing document.
    pub(in crate::documents) fn links_of(&self, text: &str) -> Vec<Link> {
        self.schema().map(|schema| schema.links_of(&self.relations, text)).unwrap_or_default()
    }

    /// Whether its documents have non-cascading references to documents of `other`, which may be the same collection.
    pub(super) fn blocks_deletes_in(&self, other: &Self) -> bool {
        let target_scope = other.stored.documents;
        reference_targets(self.schema(), &self.relations)
            .any(|(_, (scope, mode))| scope == target_scope && mode != OnDelete::Cascade)
    }

    /// Checks that it is not being migrated. Errors: `Refused`.
    pub(in crate::documents) fn check_not_migrating(&self) -> Result<()> {
        let Some(next) = &self.next else { return Ok(()) };
        let name = &self.name;
        let migration = next.migration;
        Err(Error::Refused(format!(
            "migration {migration} is changing {name}: wait until it ends, or cancel it (`meshstore data status`)"
        )))
    }

    /// The collection after its migration, and the operations needed besides writing its record. All documents must have been
    /// checked.
    pub(in crate::documents) fn commit_migration(
        &self,
        scopes: &mut Scopes,
        document_count: u64,
        oldest_shape: u32,
    ) -> Result<(Self, Vec<Operation>)> {
        let next = self.next.as_deref().cloned();
        let next = next.ok_or_else(|| Error::Unexpected(format!("{} is not being migrated", self.name)))?;
        let is_dropped = |index: &&Index| next.dropped.contains(&index.scope());
        let mut operations: Vec<Operation> =
            self.indexes.iter().filter(is_dropped).flat_map(|index| index.drop(scopes)).collect();
        operations.extend(next.indexes.iter().map(|index| index.mark_built(&self.name, document_count)));
        operations.extend(update_relation_records(
            &self.name,
            &concat(&self.relations, &next.relations),
            &next.relations,
        ));
        let retained = self.indexes.iter().filter(|index| !is_dropped(index)).cloned();
        let migrated = Self {
            indexes: retained.chain(next.indexes).collect(),
            schema: next.schema,
            relations: next.relations,
            shapes: self.shapes.after(&next.steps, oldest_shape),
            next: None,
            ..self.clone()
        };
        Ok((migrated, operations))
    }

    /// The collection with its migration abandoned, and the operations needed besides writing its record.
    pub(in crate::documents) fn abort_migration(&self, scopes: &mut Scopes) -> (Self, Vec<Operation>) {
        let Some(next) = &self.next else { return (self.clone(), vec![]) };
        let mut operations: Vec<Operation> = next.indexes.iter().flat_map(|index| index.drop(scopes)).collect();
        operations.extend(update_relation_records(
            &self.name,
            &concat(&self.relations, &next.relations),
            &self.relations,
        ));
        (Self { next: None, ..self.clone() }, operations)
    }

    /// Whether the migration adds or removes a reference field, or changes the target collection or `onDelete` mode of
    /// one.
    pub(in crate::documents) fn changes_references(&self) -> bool {
        let Some(next) = &self.next else { return false };
        let before = reference_targets(self.schema(), &self.relations)
            .map(|(field, target)| Some((next.steps.name_after(field)?, target)));
        let after = reference_targets(next.schema.as_deref(), &next.relations)
            .map(|(field, target)| (field.to_owned(), target));
        before.collect::<Option<BTreeMap<_, _>>>() != Some(after.collect())
    }
}

/// Each reference field, with the scope of its target collection and its `onDelete` mode.
fn reference_targets<'a>(
    schema: Option<&'a Schema>,
    relations: &'a [StoredRelation],
) -> impl Iterator<Item = (&'a str, (u32, OnDelete))> {
    let modes = schema.into_iter().flat_map(|schema| schema.references().map(|field| field.on_delete));
    relations.iter().zip(modes).map(|(relation, on_delete)| (relation.field.as_str(), (relation.scope, on_delete)))
}

/// The entries of a document in all indexes of its collection, including those that a migration adds. Errors:
/// `InvalidArgument` if they are too many, or too large together.
pub(in crate::documents) fn entries(
    collection: &Collection,
    document: &Document<'_>,
    migrated: Option<&MigratedDocument>,
) -> Result<Vec<Entry>> {
    let mut entries = index::entries(&collection.indexes, document)?;
    entries.extend(pending_entries(collection, document, migrated)?);
    Ok(entries)
}

/// The entries of a document in the indexes that a migration adds. Errors: see [`entries`].
pub(in crate::documents) fn pending_entries(
    collection: &Collection,
    document: &Document<'_>,
    migrated: Option<&MigratedDocument>,
) -> Result<Vec<Entry>> {
    match (&collection.next, migrated) {
        (Some(next), Some(migrated)) => index::entries(&next.indexes, &migrated.document(document)),
        _ => Ok(vec![]),
    }
}

/// The references of a document, including those that it has after the migration.
pub(in crate::documents) fn all_links(links: Vec<Link>, migrated: Option<MigratedDocument>) -> Vec<Link> {
    match migrated {
        Some(migrated) => schema::merge_links(links, migrated.links),
        None => links,
    }
}

impl CollectionBatch<'_> {
    /// Begins to migrate a collection to `target`, which takes effect once all documents have been checked.
    ///
    /// Errors: `NotFound`; `PermissionDenied`; `InvalidArgument`; `Refused` if it is being migrated already.
    pub(in crate::documents) fn begin_migration(
        &mut self,
        name: &str,
        migration: u64,
        target: &MigrationTarget,
    ) -> Result<()> {
        let (mut collection, grant_guard) = access::open_for(self.view, self.actor, name, Permission::Admin)?;
        collection.check_not_migrating()?;
        let mut guards = vec![collection.guard()];
        guards.extend(grant_guard);
        let schema = Schema::parse_optional(&target.schema)?;
        schema.iter().try_for_each(|schema| schema.check_consistent(collection.schema()))?;
        let mut relations = Vec::new();
        for ReferenceField { name: field, target: referenced, on_delete } in
            schema.iter().flat_map(|schema| schema.references())
        {
            relations.push(self.resolve_relation(&collection, field, referenced, on_delete, &mut guards)?);
        }
        let steps = Steps::new(&target.steps)?;
        collection.shapes.check_capacity(name, &steps)?;
        let required = schema.as_deref().map(Schema::indexes).unwrap_or_default();
        let is_missing = |spec: &IndexSpec| !target.indexes.iter().any(|declared| declared.name == spec.name);
        let specs: Vec<IndexSpec> =
            target.indexes.iter().cloned().chain(required.into_iter().filter(is_missing)).collect();
        let specs = index::check_all(&specs)?;
        let index_rules = index::IndexRules::for_schema(schema.as_deref());
        let index::MigrationIndexes { dropped, added: indexes } =
            index::plan_migration(&collection.indexes, specs, &steps, &index_rules, &mut self.scopes)?;
        let mut operations: Vec<Operation> = indexes.iter().flat_map(|index| index.create(name, true)).collect();
        operations.extend(update_relation_records(
            name,
            &collection.relations,
            &concat(&collection.relations, &relations),
        ));
        collection.next = Some(Box::new(PendingMigration { migration, steps, schema, relations, dropped, indexes }));
        if collection.changes_references() && collection.ttl_ms().is_some() {
            let rule = format!(
                "{name} has documents that expire: their references can only be declared, or changed by a migration, \
                 while it is empty"
            );
            return Err(Error::Refused(rule));
        }
        operations.push(collection.put());
        self.guards.extend(guards);
        self.operations.extend(operations);
        Ok(())
    }
}
