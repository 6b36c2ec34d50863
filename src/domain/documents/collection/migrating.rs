//! A collection while it is being migrated. It keeps working as it is, but whatever is written must also fit what it will
//! become. So once all existing documents have been checked, it can become that in a single step. If writers did not have to
//! fit both, there would always be one more document to check.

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

use super::{Collection, Declaring, stored::StoredNext};
use crate::{
    documents::{
        Opened,
        index::{self, Index},
        json::path::{Document, Known},
        schema::{self, Link, Schema, StoredRelation, links},
        shape::{Step, Steps},
    },
    scopes::Scopes,
};

/// What a migration under way will make of a collection.
#[derive(Clone, Debug)]
pub(in crate::documents) struct Next {
    /// The version of the migration.
    pub(in crate::documents) migration: u64,
    steps: Arc<Steps>,
    schema: Option<Arc<Schema>>,
    relations: Vec<StoredRelation>,
    /// The indexes that will be dropped, by the scopes of their entries.
    dropped: Vec<u32>,
    /// The indexes that are added.
    pub(in crate::documents) indexes: Vec<Index>,
}

/// A document as it will be after the migration.
pub(in crate::documents) struct Future {
    text: String,
    links: Vec<Link>,
}

/// What a migration wants a collection to become.
#[derive(Clone, Debug)]
pub(in crate::documents) struct Wanted {
    /// JSON, or empty.
    pub(in crate::documents) schema: String,
    pub(in crate::documents) indexes: Vec<IndexSpec>,
    /// The changes to each of its documents.
    pub(in crate::documents) steps: Vec<Step>,
}

impl Future {
    /// The document, with the id and times of today's.
    pub(in crate::documents) fn document<'a>(&'a self, today: &Document<'a>) -> Document<'a> {
        Document { text: &self.text, ..*today }
    }
}

impl Next {
    pub(super) fn open(stored: StoredNext) -> Result<Self> {
        let StoredNext { migration, steps, schema, relations, dropped, indexes, texts } = stored;
        Ok(Self {
            migration,
            steps: Steps::parse(&steps)?,
            schema: Schema::parse_any(&schema)?,
            relations,
            dropped,
            indexes: indexes.into_iter().map(|index| Index::open(index, &texts)).collect::<Result<_>>()?,
        })
    }

    pub(super) fn stored(&self) -> StoredNext {
        StoredNext {
            migration: self.migration,
            steps: self.steps.text().into(),
            schema: text_of(self.schema.as_deref()),
            relations: self.relations.clone(),
            dropped: self.dropped.clone(),
            indexes: self.indexes.iter().map(|index| index.definition.clone()).collect(),
            texts: self.indexes.iter().filter_map(Index::stored_text).collect(),
        }
    }
}

fn text_of(schema: Option<&Schema>) -> String {
    schema.map(|schema| schema.text().to_owned()).unwrap_or_default()
}

fn all(before: &[StoredRelation], after: &[StoredRelation]) -> Vec<StoredRelation> {
    before.iter().chain(after).cloned().collect()
}

impl Collection {
    /// What a migration under way will make of it.
    pub(in crate::documents) fn next(&self) -> Option<&Next> {
        self.next.as_deref()
    }

    /// Decodes a document and brings it to its current shape.
    pub(in crate::documents) fn opened(&self, view: &View, key: &Key, record: &Record) -> Result<Opened> {
        self.read(key, record).map_err(|fault| view.fault(fault))?
    }

    /// What a document becomes by the migration under way; `None` if there is none. Errors: why it cannot become that.
    pub(in crate::documents) fn future(&self, document: &Document<'_>) -> Result<Option<Future>, Misfit> {
        let Some(next) = &self.next else { return Ok(None) };
        // The steps see no metadata of the document, as when it is read later. So they yield the same then, whatever the
        // schema says by that time.
        let text = next.steps.apply(&Document { known: Known::default(), ..*document })?;
        let links = match &next.schema {
            Some(schema) => schema.check(&self.name, &next.relations, &Document { text: &text, ..*document })?,
            None => vec![],
        };
        Ok(Some(Future { text, links }))
    }

    /// The references of an existing document.
    pub(in crate::documents) fn links_of(&self, text: &str) -> Vec<Link> {
        self.schema().map(|schema| schema.links_of(&self.relations, text)).unwrap_or_default()
    }

    /// Whether its documents refer to those of `other`, which may be the same collection, by references that do not cascade.
    pub(super) fn holds(&self, other: &Self) -> bool {
        let held = other.stored.documents;
        meanings(self.schema(), &self.relations).any(|(_, (scope, mode))| scope == held && mode != OnDelete::Cascade)
    }

    /// Checks that it is not being migrated. Errors: `Refused`.
    pub(in crate::documents) fn check_still(&self) -> Result<()> {
        let Some(next) = &self.next else { return Ok(()) };
        let name = &self.name;
        let migration = next.migration;
        Err(Error::Refused(format!(
            "migration {migration} is changing {name}: wait until it ends, or cancel it (`meshstore data status`)"
        )))
    }

    /// The collection after the migration, once all documents have been checked, and the operations that this takes beside
    /// writing its record. `gone_through` is the number of documents, `oldest` the oldest shape among them.
    pub(in crate::documents) fn turned(
        &self,
        scopes: &mut Scopes,
        gone_through: u64,
        oldest: u32,
    ) -> Result<(Self, Vec<Operation>)> {
        let next = self.next.as_deref().cloned();
        let next = next.ok_or_else(|| Error::Unexpected(format!("{} is not being migrated", self.name)))?;
        let goes = |index: &&Index| next.dropped.contains(&index.scope());
        let mut operations: Vec<Operation> =
            self.indexes.iter().filter(goes).flat_map(|index| index.drop(scopes)).collect();
        operations.extend(next.indexes.iter().map(|index| index.built(&self.name, gone_through)));
        operations.extend(links(&self.name, &all(&self.relations, &next.relations), &next.relations));
        let stay = self.indexes.iter().filter(|index| !goes(index)).cloned();
        let turned = Self {
            indexes: stay.chain(next.indexes).collect(),
            schema: next.schema,
            relations: next.relations,
            shapes: self.shapes.after(&next.steps, oldest),
            next: None,
            ..self.clone()
        };
        Ok((turned, operations))
    }

    /// The collection without the migration, and the operations that this takes beside writing its record.
    pub(in crate::documents) fn stayed(&self, scopes: &mut Scopes) -> (Self, Vec<Operation>) {
        let Some(next) = &self.next else { return (self.clone(), vec![]) };
        let mut operations: Vec<Operation> = next.indexes.iter().flat_map(|index| index.drop(scopes)).collect();
        operations.extend(links(&self.name, &all(&self.relations, &next.relations), &self.relations));
        (Self { next: None, ..self.clone() }, operations)
    }

    /// Whether the migration changes to which documents others refer, or what happens to these references when a document is
    /// deleted.
    pub(in crate::documents) fn refers_otherwise(&self) -> bool {
        let Some(next) = &self.next else { return false };
        let now = meanings(self.schema(), &self.relations)
            .map(|(field, meaning)| Some((next.steps.renamed(field)?, meaning)));
        let then =
            meanings(next.schema.as_deref(), &next.relations).map(|(field, meaning)| (field.to_owned(), meaning));
        now.collect::<Option<BTreeMap<_, _>>>() != Some(then.collect())
    }
}

/// For each field that refers to documents: the scope of these, and what happens to the reference when one is deleted.
fn meanings<'a>(
    schema: Option<&'a Schema>,
    relations: &'a [StoredRelation],
) -> impl Iterator<Item = (&'a str, (u32, OnDelete))> {
    let modes = schema.into_iter().flat_map(|schema| schema.references().map(|(_, _, on_delete)| on_delete));
    relations.iter().zip(modes).map(|(relation, on_delete)| (relation.field.as_str(), (relation.scope, on_delete)))
}

/// The entries of a document in all indexes of its collection, including those that a migration adds. Errors:
/// `InvalidArgument` if they are too many, or too large together.
pub(in crate::documents) fn entries(
    collection: &Collection,
    document: &Document<'_>,
    future: Option<&Future>,
) -> Result<Vec<Entry>> {
    let mut entries = index::entries(&collection.indexes, document)?;
    entries.extend(coming(collection, document, future)?);
    Ok(entries)
}

/// The entries of a document in the indexes that a migration adds. Errors: as of [`entries`].
pub(in crate::documents) fn coming(
    collection: &Collection,
    document: &Document<'_>,
    future: Option<&Future>,
) -> Result<Vec<Entry>> {
    match (&collection.next, future) {
        (Some(next), Some(future)) => index::entries(&next.indexes, &future.document(document)),
        _ => Ok(vec![]),
    }
}

/// The references of a document, including those that it has after the migration.
pub(in crate::documents) fn linked(links: Vec<Link>, future: Option<Future>) -> Vec<Link> {
    match future {
        Some(future) => schema::joined(links, future.links),
        None => links,
    }
}

impl Declaring<'_> {
    /// Begins the migration of a collection: once all documents have been checked, it becomes what is wanted.
    ///
    /// Errors: `NotFound`; `PermissionDenied`; `InvalidArgument`; `Refused` if it is being migrated already.
    pub(in crate::documents) fn prepare(&mut self, name: &str, migration: u64, wanted: &Wanted) -> Result<()> {
        let (mut collection, granted) = super::access::open_for(self.view, self.actor, name, Permission::Admin)?;
        collection.check_still()?;
        let mut guards = vec![collection.guard()];
        guards.extend(granted);
        let schema = Schema::parse_any(&wanted.schema)?;
        schema.iter().try_for_each(|schema| schema.check_sense(collection.schema()))?;
        let mut relations = Vec::new();
        for (field, target, on_delete) in schema.iter().flat_map(|schema| schema.references()) {
            relations.push(self.relation(&collection, field, target, on_delete, &mut guards)?);
        }
        let steps = Steps::new(&wanted.steps)?;
        collection.shapes.check_room(name, &steps)?;
        let own = schema.as_deref().map(Schema::indexes).unwrap_or_default();
        let lacks = |spec: &IndexSpec| !wanted.indexes.iter().any(|one| one.name == spec.name);
        let specs: Vec<IndexSpec> = wanted.indexes.iter().cloned().chain(own.into_iter().filter(lacks)).collect();
        let specs = index::check_all(&specs)?;
        let making = index::Making::of(self.view, schema.as_deref())?;
        let (dropped, indexes) = index::replaced(&collection.indexes, specs, &steps, &making, &mut self.scopes)?;
        let mut operations: Vec<Operation> = indexes.iter().flat_map(|index| index.create(name, true)).collect();
        operations.extend(links(name, &collection.relations, &all(&collection.relations, &relations)));
        collection.next = Some(Box::new(Next { migration, steps, schema, relations, dropped, indexes }));
        if collection.refers_otherwise() && collection.ttl_ms().is_some() {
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
