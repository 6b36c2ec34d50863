//! Collections: their names, owners, limits and indexes.
//!
//! A collection is a record under its full name, `service.collection`, and a scope of the core that holds its documents.
//! Dropping the scope drops all documents at once, however many there are, and the core enforces the scope's limits.
//! Every document write reads the collection's record first and is guarded by it, so no write relies on an outdated
//! definition.

mod cache;
mod declare;
pub mod growth;
pub(super) mod migrating;
pub(super) mod omissions;
mod rename;
mod stored;
mod swap;
pub mod usage;

use std::{collections::BTreeSet, sync::Arc};

use meshstore_api::{
    Error, Result,
    error::Fault,
    limits::{self, TTL_MAX_MS},
    model::{
        Key, Record, Reference, ReferenceMode, ScopeId,
        document::{self, CollectionSettings, IndexSpec, IndexState, Permission},
        key::prefix_end,
        keyspace::{self, NO_SCOPE},
        kind,
        mesh::{Page, PageRequest},
        schema::{Misfit, TypedField},
        transaction::{Compare, Operation, Put, ScopeSettings},
    },
};
use meshstore_core::View;

pub(crate) use self::declare::{CollectionBatch, OtherIndexes};
pub use self::{
    declare::{Declared, declare_collection},
    rename::{Renames, rename_references},
    swap::swap_names,
};
use self::{
    migrating::PendingMigration,
    stored::{CollectionV3, CollectionV4, StoredCollection},
};
use super::{
    DecodedDocument,
    access::{self, Actor, row_level},
    decode_document, encode_document,
    index::Index,
    json::path::Path,
    read,
    schema::{Schema, StoredRelation},
    shape::Shapes,
};
use crate::{
    Write, check,
    list::{Pager, Range, records},
    query::value::Segment,
};

pub(super) const SCOPE: ScopeId = ScopeId::new(keyspace::COLLECTIONS, NO_SCOPE);
/// Longest name of a service or of a collection within it, in bytes.
const MAX_NAME_PART_BYTES: usize = 128;
/// Longest description, in bytes.
const MAX_DESCRIPTION_BYTES: usize = 4 << 10;
/// Longest schema hint, in bytes of JSON.
const MAX_HINT_BYTES: usize = 64 << 10;
/// Shortest time to live of documents, in milliseconds.
const TTL_MIN_MS: u64 = 1_000;

/// A collection, as of one view.
#[derive(Clone, Debug)]
pub struct Collection {
    name: String,
    stored: StoredCollection,
    /// Its indexes, in the order in which they were created.
    pub(super) indexes: Vec<Index>,
    schema: Option<Arc<Schema>>,
    relations: Vec<StoredRelation>,
    shapes: Shapes,
    /// The migration that is running on it, if any.
    next: Option<Box<PendingMigration>>,
    /// `None` while the collection is being created.
    record: Option<Record>,
}

/// Checks the name of a service, or of a collection without its service. Errors: `InvalidArgument` naming `field`.
pub(super) fn check_name_part<'n>(field: &str, name: &'n str) -> Result<&'n str> {
    check::check_name(field, name, MAX_NAME_PART_BYTES)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    match name.bytes().all(is_allowed) {
        true => Ok(name),
        false => Err(Error::invalid(field, name, "must be letters, digits, _ and -")),
    }
}

/// Checks the full name of a collection. Errors: `InvalidArgument`.
pub(super) fn check_full_name(name: &str) -> Result<&str> {
    let (service, collection) = name.split_once('.').unwrap_or((name, ""));
    let is_valid = |part| check_name_part("collection", part).is_ok();
    match is_valid(service) && is_valid(collection) {
        true => Ok(name),
        false => {
            let rule = "must be SERVICE.COLLECTION, each of up to 128 letters, digits, _ and -";
            Err(Error::invalid("collection", name, rule))
        }
    }
}

/// The key of the record that defines a collection.
pub(crate) fn record_key(name: &str) -> Key {
    SCOPE.key(name.as_bytes())
}

fn missing(name: &str) -> Error {
    Error::NotFound { kind: kind::COLLECTION, name: name.into() }
}

impl Collection {
    /// The collection with this full name. Errors: `NotFound`.
    pub(super) fn existing(view: &View, name: &str) -> Result<Self> {
        Self::find(view, name)?.ok_or_else(|| missing(name))
    }

    /// Like [`existing`](Self::existing), but cached, for requests that do not change the collection's definition.
    pub(super) fn cached(view: &View, name: &str) -> Result<Arc<Self>> {
        view.setting(&record_key(name), |record| cache::open(view, name, &record))?.ok_or_else(|| missing(name))
    }

    /// The collection with this full name, if there is one.
    pub(crate) fn find(view: &View, name: &str) -> Result<Option<Self>> {
        view.record(&record_key(name))?.map(|record| Self::open(view, name, record)).transpose()
    }

    /// Decodes the record of a collection.
    pub(crate) fn open(view: &View, name: &str, record: Record) -> Result<Self> {
        let corrupt =
            |reason: String| view.fault(Fault::bug(format!("the collection {name:?} cannot be read: {reason}")));
        let CollectionV4 { collection, shape, shapes, next } =
            CollectionV4::decode(&record.value).map_err(|error| corrupt(error.to_string()))?;
        let CollectionV3 { collection: stored, texts, schema, relations } = collection;
        let open = || -> Result<Self> {
            let indexes = stored.indexes.iter().map(|definition| Index::open(definition.clone(), &texts));
            Ok(Self {
                name: name.into(),
                indexes: indexes.collect::<Result<_>>()?,
                schema: Schema::parse_optional(&schema)?,
                relations,
                shapes: Shapes::open(shape, shapes, record.mod_revision)?,
                next: next.map(|next| PendingMigration::open(next).map(Box::new)).transpose()?,
                record: Some(record),
                stored,
            })
        };
        open().map_err(|error| corrupt(error.to_string()))
    }

    /// Its full name.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The service that owns it.
    pub(super) fn owner(&self) -> &str {
        &self.stored.owner
    }

    /// The schema that its documents must fit.
    pub(super) fn schema(&self) -> Option<&Schema> {
        self.schema.as_deref()
    }

    /// Whether its schema has an owner field, so that some callers see only their own documents.
    pub(crate) fn has_owner_field(&self) -> bool {
        self.schema().is_some_and(|schema| schema.owner_field().is_some())
    }

    /// Whether a field holds dates, with a time or without.
    pub(super) fn holds_dates(&self, path: &Path) -> bool {
        self.schema().map_or_else(|| path.is_datetime(&[]), |schema| schema.holds_dates(path))
    }

    /// The fields that hold [datetimes](super::json::datetime).
    pub(super) fn datetimes(&self) -> &[Vec<Segment>] {
        self.schema().map_or(&[], Schema::datetimes)
    }

    /// The fields whose declared type has no JSON equivalent.
    pub(super) fn typed_fields(&self) -> &[TypedField] {
        self.schema().map_or(&[], Schema::typed_fields)
    }

    /// The fields that refer to documents.
    pub(super) fn relations(&self) -> &[StoredRelation] {
        &self.relations
    }

    /// A document's time to live after its last write, in milliseconds.
    pub(super) fn ttl_ms(&self) -> Option<u64> {
        Some(self.stored.ttl_ms).filter(|ttl_ms| *ttl_ms > 0)
    }

    /// The scope of its documents.
    pub(crate) fn documents(&self) -> ScopeId {
        ScopeId::new(keyspace::DOCUMENTS, self.stored.documents)
    }

    /// The key of a document.
    pub(super) fn key(&self, id: &str) -> Key {
        self.documents().key(id.as_bytes())
    }

    /// The revision at which it was last declared or migrated; 0 if it is being created.
    pub(super) fn revision(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.mod_revision)
    }

    /// The revision that created its name. A swap does not change that.
    fn create_revision(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.create_revision)
    }

    /// Guards a write: it is refused if the collection's record changed since it was read.
    pub(crate) fn guard(&self) -> Compare {
        Compare::written_at(record_key(&self.name), self.revision())
    }

    /// A reference that makes a record be deleted together with the collection.
    pub(super) fn reference(&self) -> Reference {
        Reference { key: record_key(&self.name), mode: ReferenceMode::Cascade }
    }

    /// The error for a write that would exceed its limits.
    pub(crate) fn full(&self) -> Error {
        let bounds = [(self.stored.max_documents, "documents"), (self.stored.max_bytes, "bytes")];
        check::full(
            &format!("collection {}", self.name),
            bounds,
            "delete documents, or declare the collection with a higher limit",
        )
    }

    /// Its indexes, and those that a migration in progress is adding.
    pub(super) fn all_indexes(&self) -> impl Iterator<Item = &Index> {
        self.indexes.iter().chain(self.next.iter().flat_map(|next| &next.indexes))
    }

    /// A copy with these indexes.
    pub(super) fn with_indexes(&self, indexes: Vec<Index>) -> Self {
        Self { indexes, ..self.clone() }
    }

    /// Encodes a document. `updated_at_ms` is 0, unless the store itself rewrites a document and must preserve the time of
    /// the last write by a caller.
    pub(super) fn encode(&self, owner: &str, json: &str, updated_at_ms: u64) -> bytes::Bytes {
        encode_document(owner, json, self.shapes.current(), updated_at_ms)
    }

    /// The shape in which documents are written now.
    pub(super) fn shape(&self) -> u32 {
        self.shapes.current()
    }

    /// Whether a document stored in this shape may contain data that later migrations have removed or changed.
    pub(super) fn discards_since(&self, shape: u32) -> bool {
        self.shapes.may_discard_since(shape)
    }

    /// Decodes a document and brings it to its current shape. Errors: `Unexpected` if it cannot be migrated.
    pub(super) fn try_decode(&self, key: &Key, record: &Record) -> Result<Result<DecodedDocument>, Fault> {
        let mut decoded = decode_document(key, record)?;
        decoded.schema.clone_from(&self.schema);
        let upgraded = self.shapes.upgrade(&mut decoded);
        Ok(upgraded.map(|()| decoded).map_err(|Misfit { id, field, rule }| {
            let name = &self.name;
            Error::Unexpected(format!("the document {id} of {name} cannot be migrated: {field} {rule}"))
        }))
    }

    /// The shape in which a document was written.
    pub(super) fn shape_of(&self, view: &View, key: &Key, record: &Record) -> Result<u32> {
        decode_document(key, record).map(|decoded| decoded.shape).map_err(|fault| view.fault(fault))
    }

    /// The operation that stores the collection's record.
    pub(super) fn put(&self) -> Operation {
        let indexes = self.indexes.iter().map(|index| index.definition.clone()).collect();
        let collection = CollectionV3 {
            collection: StoredCollection { indexes, ..self.stored.clone() },
            texts: self.indexes.iter().filter_map(Index::stored_text).collect(),
            schema: self.schema().map(|schema| schema.text().to_owned()).unwrap_or_default(),
            relations: self.relations.clone(),
        };
        let next = self.next.as_ref().map(|next| next.stored());
        let stored = CollectionV4 { collection, shape: self.shapes.current(), shapes: self.shapes.stored(), next };
        Operation::Put { key: record_key(&self.name), put: Put::value(stored.encode()) }
    }

    /// The operation that creates the scope of its documents, or updates the scope's limits.
    fn set_scope(&self) -> Operation {
        let StoredCollection { max_documents: max_keys, max_bytes, .. } = self.stored;
        let settings = ScopeSettings { max_keys, max_bytes, ..ScopeSettings::default() };
        Operation::SetScope { scope: self.documents(), settings }
    }

    pub(super) fn settings(&self) -> CollectionSettings {
        let StoredCollection { ttl_ms, max_documents, max_bytes, .. } = self.stored;
        CollectionSettings { ttl_ms, max_documents, max_bytes }
    }

    /// Describes the collection without revealing documents that the actor may not see. See [`show`] for the result.
    fn describe_for(&self, view: &View, actor: &Actor) -> Result<(document::Collection, Option<ScopeId>)> {
        let mut info = self.describe(view)?;
        let Some(row_filter) = row_level::row_filter(view, actor, self)? else {
            return Ok((info, Some(self.documents())));
        };
        let size = read::visible_size(view, self, &row_filter)?;
        info.documents = size.documents;
        info.bytes = size.bytes;
        // An index's build progress and failure reason would leak information about other callers' documents.
        for index in &mut info.indexes {
            index.state = IndexState::Ready;
            index.built = 0;
        }
        Ok((info, None))
    }

    /// The collection as callers see it, without the number and size of its documents.
    fn describe(&self, view: &View) -> Result<document::Collection> {
        let StoredCollection { owner, description, schema_hint, .. } = self.stored.clone();
        let created_at_ms = self.record.as_ref().map_or(0, |record| record.created_at_ms);
        let create_revision = self.create_revision();
        Ok(document::Collection {
            name: self.name.clone(),
            owner,
            description,
            schema_hint,
            schema: self.schema().map(|schema| schema.text().to_owned()).unwrap_or_default(),
            settings: self.settings(),
            indexes: self.indexes.iter().map(|index| index.describe(view)).collect::<Result<_>>()?,
            created_at_ms,
            create_revision,
            documents: 0,
            bytes: 0,
        })
    }
}

/// A page of the collections of all services, in name order, beginning at the name `start`.
pub(super) fn page(view: &View, start: &[u8]) -> Result<Vec<Collection>> {
    let open =
        |(key, record): (Key, Record)| Collection::open(view, &String::from_utf8_lossy(&key.user_bytes()), record);
    view.records(SCOPE, start, None, limits::PAGE_DEFAULT)?.into_iter().map(open).collect()
}

/// Drops a collection with all its documents at once. Errors: `InvalidArgument`; `NotFound`; `PermissionDenied`; `Refused` if
/// other collections refer to it, or if it is being migrated.
pub fn drop(view: &View, actor: &Actor, name: &str) -> Result<Write> {
    let mut batch = CollectionBatch::new(view, actor)?;
    batch.drop(name)?;
    batch.write().ok_or_else(|| Error::Unexpected("dropping the collection produced no write".into()))
}

/// Describes a collection. Also returns the scope of its documents, for which the core counts their number and size. If the
/// actor sees only its own documents, the scope is `None` and their number and size are already filled in.
///
/// Errors: `InvalidArgument`; `NotFound`; `PermissionDenied`.
pub fn show(view: &View, actor: &Actor, name: &str) -> Result<(document::Collection, Option<ScopeId>)> {
    let (collection, _) = access::open_for(view, actor, &actor.full_name(name)?, Permission::Read)?;
    collection.describe_for(view, actor)
}

/// A request for a page of collections, ordered by name: either one service's, or all. A service sees only the
/// collections that it may read.
#[derive(Debug)]
pub struct List {
    actor: Actor,
    pager: Pager,
}

/// Prepares a page of the collections of `service`, or of all services if it is empty. Errors: `InvalidArgument`.
pub fn list(actor: &Actor, service: &str, page: &PageRequest) -> Result<List> {
    let start = match service {
        "" => Vec::new(),
        service => format!("{}.", check_name_part("service", service)?).into_bytes(),
    };
    let end = prefix_end(&start);
    let query = (service, actor.service());
    let pager = Pager::open(keyspace::COLLECTIONS, &query, Range { start, end }, page)?;
    Ok(List { actor: actor.clone(), pager })
}

impl List {
    /// The revision at which the page must be read, which is that of the previous pages; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Each item is what [`show`] returns for a collection.
    pub fn read(&self, view: &View) -> Result<Page<(document::Collection, Option<ScopeId>)>> {
        self.pager.read_filtered(view, records(view, SCOPE), |_, (key, record)| {
            let name = String::from_utf8_lossy(&key.user_bytes()).into_owned();
            let collection = Collection::open(view, &name, record)?;
            if !access::is_listed(view, &self.actor, &name, Permission::Read)? {
                return Ok(None);
            }
            let (info, documents) = collection.describe_for(view, &self.actor)?;
            let index_bytes = |index: &document::CollectionIndex| {
                let fields: usize = index.spec.fields.iter().map(|field| field.field.len()).sum();
                let failed = if let IndexState::Failed(reason) = &index.state { reason.len() } else { 0 };
                index.spec.name.len() + index.spec.filter.len() + fields + failed
            };
            let indexes: usize = info.indexes.iter().map(index_bytes).sum();
            let bytes = info.description.len() + info.schema_hint.len() + indexes + name.len();
            Ok(Some(((info, documents), bytes)))
        })
    }
}

/// Checks that no two specs have the same name. Errors: `InvalidArgument`.
pub(super) fn check_names(specs: &[IndexSpec]) -> Result<()> {
    let mut seen = BTreeSet::new();
    match specs.iter().find(|spec| !seen.insert(spec.name.as_str())) {
        Some(duplicate) => Err(Error::invalid("indexes", &duplicate.name, "must not appear twice")),
        None => Ok(()),
    }
}
