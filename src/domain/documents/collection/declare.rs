//! Declaring collections: creates a collection, or updates it to match its owner's declaration.
//!
//! A part that a declaration omits is left unchanged, and a schema or index that omits a rule is refused unless its removal is
//! allowed ([`omissions`]). New indexes are built in the background; a new schema applies only to later writes. References to
//! other documents can only be declared while the collection is empty: the core has no record of the references in existing
//! documents, so it could not enforce them.

use std::collections::BTreeMap;

use meshstore_api::{
    Error, Result, limits,
    model::{
        document::{CollectionSettings, Declaration, IndexSpec, Permission},
        schema::OnDelete,
        transaction::{Compare, Operation},
        update_mask::Maskable,
    },
};
use meshstore_core::View;
use serde::{Deserialize, Serialize};

use super::{
    Collection, MAX_DESCRIPTION_BYTES, MAX_HINT_BYTES, StoredCollection, TTL_MAX_MS, TTL_MIN_MS, check_full_name,
    check_name_part, omissions, record_key,
};
use crate::{
    Write, check,
    documents::{
        access::{self, Actor, requests},
        index,
        schema::{ReferenceField, Schema, StoredRelation, direct_referrers, update_relation_records},
        shape::Shapes,
    },
    json,
    scopes::Scopes,
};

fn check_declaration(declaration: &Declaration) -> Result<()> {
    let Declaration { description, schema_hint, settings, indexes, .. } = declaration;
    check::check_length("description", description.len(), MAX_DESCRIPTION_BYTES)?;
    if !schema_hint.is_empty() {
        json::check_object("schema_hint", schema_hint, MAX_HINT_BYTES)?;
    }
    let ttl_ms = settings.ttl_ms.unwrap_or_default();
    if ttl_ms > TTL_MAX_MS || (1..TTL_MIN_MS).contains(&ttl_ms) {
        let rule = format!("must be 0, or {TTL_MIN_MS} to {TTL_MAX_MS}");
        return Err(Error::invalid("settings.ttl_ms", ttl_ms.to_string(), rule));
    }
    check::check_count("indexes", indexes.as_ref().map_or(0, Vec::len), limits::INDEXES)
}

/// Checks that a collection's time to live is neither removed nor extended. Each document stores its own expiry, so the existing
/// ones would be deleted earlier than the new setting says. Errors: `Refused`.
fn check_ttl_not_extended(before: &Collection, after: &Collection) -> Result<()> {
    let Some(old_ms) = before.ttl_ms() else { return Ok(()) };
    if after.ttl_ms().is_some_and(|new_ms| new_ms <= old_ms) {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "the documents in {} would still expire {old_ms} ms after their last write, because a new time to live applies \
         only to later writes: confirm the change (`--confirm`, or `allow_removal` in a client), then update the \
         documents that you want to keep (`meshstore doc update --in-batches`)",
        before.name
    )))
}

/// What a declaration changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declared {
    /// `service.collection`.
    pub name: String,
    /// Whether it was created.
    pub created: bool,
    /// Whether the description, schema hint, schema or settings were changed.
    pub changed: bool,
    /// The indexes that are added. Building them starts with this write.
    pub added_indexes: Vec<String>,
    /// Indexes that are dropped.
    pub dropped_indexes: Vec<String>,
}

/// Creates a collection, or updates the existing one to match the declaration. Missing indexes are added, and indexes
/// that are declared differently are rebuilt; with `exactly`, undeclared indexes are dropped. The write is `None` if
/// there is nothing to change.
///
/// Errors: `InvalidArgument`; `PermissionDenied` for a collection of another service; `Refused` if there are too many
/// indexes or collections, if references are declared for a collection that holds documents, or if the declaration does not
/// allow removals and omits a rule, or removes or extends the time to live of a collection that holds documents.
pub fn declare_collection(
    view: &View,
    actor: &Actor,
    name: &str,
    declaration: &Declaration,
    exactly: bool,
) -> Result<(Option<Write>, Declared)> {
    let mut batch = CollectionBatch::new(view, actor)?;
    let declared = batch.add(name, declaration, if exactly { OtherIndexes::Drop } else { OtherIndexes::Keep })?;
    Ok((batch.write(), declared))
}

/// What becomes of the existing indexes that a declaration with indexes does not list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OtherIndexes {
    Keep,
    Drop,
    /// They are dropped if the declaration allows removals. Otherwise it is refused.
    DropIfAllowed,
}

/// A batch of collections to create, change and drop in one transaction.
pub(crate) struct CollectionBatch<'v> {
    pub(super) view: &'v View,
    pub(super) actor: &'v Actor,
    pub(super) scopes: Scopes,
    pub(super) guards: Vec<Compare>,
    pub(super) operations: Vec<Operation>,
    /// The new state of the collections that the batch creates or changes.
    declared: BTreeMap<String, Collection>,
    dropped: Vec<String>,
}

/// What one declaration adds to the transaction.
#[derive(Default)]
struct Changes {
    guards: Vec<Compare>,
    operations: Vec<Operation>,
}

impl<'v> CollectionBatch<'v> {
    pub(crate) fn new(view: &'v View, actor: &'v Actor) -> Result<Self> {
        let scopes = Scopes::read(view)?;
        let declared = BTreeMap::new();
        let guards = vec![scopes.guard()];
        Ok(Self { view, actor, guards, scopes, operations: vec![], declared, dropped: vec![] })
    }

    /// Adds a declaration. Errors: see [`declare_collection`]; an error leaves the batch unchanged.
    pub(crate) fn add(&mut self, name: &str, declaration: &Declaration, others: OtherIndexes) -> Result<Declared> {
        check_declaration(declaration)?;
        let mut scopes = self.scopes.clone();
        let name = self.actor.full_name(name)?;
        let (mut collection, empty) = self.find_or_create(&mut scopes, &name)?;
        let mut declared = Declared { name, created: collection.record.is_none(), ..Declared::default() };
        let before = collection.clone();
        let exactly = others != OtherIndexes::Keep;
        let changes = self.plan_changes(&mut scopes, &mut collection, empty, declaration, exactly, &mut declared);
        // `PermissionDenied` takes precedence, so that other errors reveal nothing to unauthorised callers.
        let check_admin_first =
            |error| access::check(self.view, self.actor, &declared.name, Permission::Admin).and(Err(error));
        let changes = changes.or_else(check_admin_first)?;
        if !changes.operations.is_empty() {
            if !declaration.allow_removal {
                let mut omitted = omissions::rules(&before, &collection)?;
                if others != OtherIndexes::Drop {
                    omitted.extend(omissions::indexes(&before, &collection));
                }
                omissions::check_none(&declared.name, &omitted)?;
                if !empty {
                    check_ttl_not_extended(&before, &collection)?;
                }
            }
            self.scopes = scopes;
            self.guards.extend(changes.guards);
            self.operations.extend(changes.operations);
            self.declared.insert(declared.name.clone(), collection);
        }
        Ok(declared)
    }

    /// Drops a collection with all its documents. Errors: see [`drop`](super::drop).
    pub(in crate::documents) fn drop(&mut self, name: &str) -> Result<()> {
        let name = self.actor.full_name(name)?;
        let (found, grant_guard) = access::open_for(self.view, self.actor, &name, Permission::Admin)?;
        found.check_not_migrating()?;
        let mut referrers = direct_referrers(self.view, found.name())?;
        referrers.retain(|other| !self.dropped.contains(other));
        if !referrers.is_empty() {
            let name = found.name();
            let referrers = referrers.join(", ");
            return Err(Error::Refused(format!(
                "documents of {referrers} refer to those of {name}; drop {referrers} first"
            )));
        }
        self.guards.push(found.guard());
        self.guards.extend(grant_guard);
        self.dropped.push(found.name().into());
        self.scopes.drop();
        self.operations.push(Operation::DropScope { scope: found.documents() });
        for index in &found.indexes {
            self.operations.extend(index.drop(&mut self.scopes));
        }
        self.operations
            .extend([requests::delete_all(found.name()), Operation::Delete { key: record_key(found.name()) }]);
        Ok(())
    }

    /// The existing collection, or a new one, and whether it is empty.
    fn find_or_create(&self, scopes: &mut Scopes, name: &str) -> Result<(Collection, bool)> {
        // Do not reveal whether it exists to callers who may not read it.
        let may_read = access::check(self.view, self.actor, name, Permission::Read).is_ok();
        if let Some(found) = Collection::find(self.view, name)?.filter(|_| may_read) {
            let empty = self.view.records(found.documents(), &[], None, 1)?.is_empty();
            return Ok((found, empty));
        }
        access::check(self.view, self.actor, name, Permission::Admin)?;
        Ok((create(name, access::owner(name).to_owned(), scopes)?, true))
    }

    /// Changes `collection` to match a declaration, records the differences in `declared`, and returns the guards and
    /// operations that store the result. `empty` means that the collection has no documents.
    fn plan_changes(
        &self,
        scopes: &mut Scopes,
        collection: &mut Collection,
        empty: bool,
        declaration: &Declaration,
        exactly: bool,
        declared: &mut Declared,
    ) -> Result<Changes> {
        let Self { view, actor, .. } = *self;
        let mut changes = Changes { guards: vec![collection.guard()], ..Changes::default() };
        let old_ttl_ms = collection.ttl_ms();
        let old_schema_indexes = schema_indexes(collection);
        let mut changed = collection.apply_settings(declaration);
        if collection.ttl_ms() != old_ttl_ms {
            // The time to live cannot change during a migration, which rewrites documents without giving them an expiry.
            collection.check_not_migrating()?;
        }
        let is_referenced = || self.declared.values().any(|other| other.blocks_deletes_in(collection));
        if collection.ttl_ms().is_some()
            && old_ttl_ms.is_none()
            && (is_referenced() || !direct_referrers(view, &collection.name)?.is_empty())
        {
            let rule = "must be 0: documents that others refer to must not expire";
            return Err(Error::invalid("settings.ttl_ms", "", rule));
        }
        let was_self_referencing = collection.blocks_deletes_in(collection);
        let schema_changed = self.apply_schema(collection, empty, declaration.schema.as_deref(), &mut changes)?;
        if (!was_self_referencing || old_ttl_ms.is_none())
            && collection.ttl_ms().is_some()
            && collection.blocks_deletes_in(collection)
        {
            let rule = "must be 0: its documents refer to each other, which would prevent them from expiring";
            return Err(Error::invalid("settings.ttl_ms", "", rule));
        }
        changed |= schema_changed;
        declared.changed = changed && !declared.created;
        if declared.created || changed {
            changes.operations.push(collection.set_scope());
        }
        let schema_change = match schema_changed {
            true => SchemaChange::Changed { old_indexes: old_schema_indexes },
            false => SchemaChange::Unchanged,
        };
        if let Some(TargetIndexes { specs, drop_others }) =
            target_indexes(collection, declaration, exactly, &schema_change)?
        {
            let name = collection.name.clone();
            let index_rules = index::IndexRules::for_schema(collection.schema());
            let mut plan = index::Plan { name: &name, scopes, declared, empty, index_rules };
            let (indexes, operations) = plan.apply(&collection.indexes, specs, drop_others)?;
            if !operations.is_empty() {
                collection.check_not_migrating()?;
            }
            collection.indexes = indexes;
            changes.operations.extend(operations);
        }
        if changes.operations.is_empty() {
            return Ok(Changes::default());
        }
        changes.guards.extend(access::check(view, actor, &collection.name, Permission::Admin)?);
        // An empty collection needs no index build and has no document with an old expiry, provided that it is still empty
        // when this is applied.
        if empty && !declared.created {
            changes.guards.push(Compare::unchanged_since(collection.documents(), view.revision()));
        }
        changes.operations.push(collection.put());
        Ok(changes)
    }

    /// Applies the declared schema, and returns whether it differs from the current one.
    fn apply_schema(
        &self,
        collection: &mut Collection,
        empty: bool,
        declared: Option<&str>,
        changes: &mut Changes,
    ) -> Result<bool> {
        let existing = collection.schema().map_or("", Schema::text);
        let Some(text) = declared.map(str::trim).filter(|text| *text != existing) else { return Ok(false) };
        let schema = Schema::parse_optional(text)?;
        if Schema::is_same(schema.as_deref(), collection.schema()) {
            return Ok(false);
        }
        collection.check_not_migrating()?;
        schema.iter().try_for_each(|schema| schema.check_consistent(collection.schema()))?;
        let mut relations = Vec::new();
        for ReferenceField { name: field, target, on_delete } in schema.iter().flat_map(|schema| schema.references()) {
            relations.push(self.resolve_relation(collection, field, target, on_delete, &mut changes.guards)?);
        }
        let modes = |schema: Option<&Schema>| -> Vec<OnDelete> {
            schema.into_iter().flat_map(Schema::references).map(|field| field.on_delete).collect()
        };
        let same_references =
            relations == collection.relations && modes(schema.as_deref()) == modes(collection.schema());
        if !same_references && !empty {
            let name = &collection.name;
            return Err(Error::Refused(format!(
                "{name} holds documents: fields that refer to other documents can only be declared or changed while it is empty"
            )));
        }
        changes.operations.extend(update_relation_records(&collection.name, &collection.relations, &relations));
        collection.schema = schema;
        collection.relations = relations;
        Ok(true)
    }

    /// Resolves a reference field. Its target collection must exist, or be created earlier in this transaction.
    pub(super) fn resolve_relation(
        &self,
        source: &Collection,
        field: &str,
        target: &str,
        on_delete: OnDelete,
        guards: &mut Vec<Compare>,
    ) -> Result<StoredRelation> {
        let location = format!("schema.fields.{field}.references");
        let name = match target.contains('.') {
            true => check_full_name(target)?.to_owned(),
            false => format!("{}.{}", source.owner(), check_name_part(&location, target)?),
        };
        let relation = |scope| Ok(StoredRelation { field: field.into(), collection: name.clone(), scope });
        if name == source.name {
            return relation(source.stored.documents);
        }
        let existing = Collection::find(self.view, &name)?;
        let declared = self.declared.get(&name);
        if existing.is_some() || declared.is_none() {
            // A reference can block the deletion of a document, so it needs write permission on the target.
            guards.extend(access::check_indirect(self.view, self.actor, &name, Permission::Write)?);
            guards.extend(existing.as_ref().map(Collection::guard));
        }
        let Some(found) = declared.or(existing.as_ref()) else {
            return Err(Error::invalid(location, name, "must be an existing collection: declare it first"));
        };
        if found.ttl_ms().is_some() && on_delete != OnDelete::Cascade {
            return Err(Error::invalid(
                location,
                name,
                "has documents that expire, so references to them need onDelete: cascade",
            ));
        }
        relation(found.stored.documents)
    }

    /// Adds operations, with the guards that they rely on.
    pub(in crate::documents) fn extend(&mut self, guards: Vec<Compare>, operations: Vec<Operation>) {
        self.guards.extend(guards);
        self.operations.extend(operations);
    }

    /// The transaction; `None` if there is nothing to change.
    pub(crate) fn write(mut self) -> Option<Write> {
        if self.operations.is_empty() {
            return None;
        }
        self.operations.push(self.scopes.operation());
        Some(Write::guarded(self.guards, self.operations))
    }
}

/// The indexes that a collection has because of its schema.
pub(super) fn schema_indexes(collection: &Collection) -> Vec<IndexSpec> {
    collection.schema().map(Schema::indexes).unwrap_or_default()
}

/// The indexes that a collection is to have.
struct TargetIndexes {
    specs: Vec<IndexSpec>,
    /// Whether existing indexes that are not in `specs` are dropped.
    drop_others: bool,
}

/// Whether a declaration changes a collection's schema.
enum SchemaChange {
    Unchanged,
    /// `old_indexes` are the indexes that the previous schema required.
    Changed {
        old_indexes: Vec<IndexSpec>,
    },
}

/// The indexes that a declaration calls for; `None` if they stay unchanged.
fn target_indexes(
    collection: &Collection,
    declaration: &Declaration,
    exactly: bool,
    schema_change: &SchemaChange,
) -> Result<Option<TargetIndexes>> {
    let required = schema_indexes(collection);
    let has_failed_index = required
        .iter()
        .any(|spec| collection.indexes.iter().any(|index| index.is_failed() && index.definition.name() == spec.name));
    let schema_changed = matches!(schema_change, SchemaChange::Changed { .. });
    if declaration.indexes.is_none() && !schema_changed && !has_failed_index {
        return Ok(None);
    }
    let mut specs = index::check_all(declaration.indexes.as_deref().unwrap_or_default())?;
    let is_missing = |specs: &[IndexSpec], name: &str| !specs.iter().any(|spec| spec.name == name);
    if let SchemaChange::Changed { old_indexes } = schema_change
        && (!exactly || declaration.indexes.is_none())
    {
        // Existing indexes stay, except those that only the previous schema required.
        for spec in collection.indexes.iter().map(index::Index::spec) {
            if is_missing(&specs, &spec.name) && is_missing(old_indexes, &spec.name) {
                specs.push(spec);
            }
        }
    }
    for spec in required {
        if is_missing(&specs, &spec.name) {
            specs.push(spec);
        }
    }
    let drop_others = schema_changed || (exactly && declaration.indexes.is_some());
    Ok(Some(TargetIndexes { specs: index::check_all(&specs)?, drop_others }))
}

fn create(name: &str, owner: String, scopes: &mut Scopes) -> Result<Collection> {
    let stored = StoredCollection {
        documents: scopes.create()?,
        owner,
        description: String::new(),
        schema_hint: String::new(),
        ttl_ms: 0,
        max_documents: 0,
        max_bytes: 0,
        indexes: vec![],
    };
    Ok(Collection {
        name: name.into(),
        stored,
        indexes: vec![],
        schema: None,
        relations: vec![],
        shapes: Shapes::default(),
        next: None,
        record: None,
    })
}

impl Collection {
    /// Applies the description, hint and settings of a declaration, and returns whether anything changed. Omitted ones stay
    /// unchanged.
    fn apply_settings(&mut self, declaration: &Declaration) -> bool {
        let Declaration { description, schema_hint, settings, .. } = declaration;
        let before = self.stored.clone();
        if !description.is_empty() {
            self.stored.description.clone_from(description);
        }
        if !schema_hint.is_empty() {
            self.stored.schema_hint.clone_from(schema_hint);
        }
        let CollectionSettings { ttl_ms, max_documents, max_bytes } = self.settings().changed(settings.clone());
        self.stored = StoredCollection { ttl_ms, max_documents, max_bytes, ..self.stored.clone() };
        self.stored != before
    }
}
