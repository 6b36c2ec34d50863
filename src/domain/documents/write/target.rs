//! The target of a write: a collection, with the guards and operations that are collected for the transaction.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result, limits,
    model::{
        Entry, Key, Record,
        document::Permission,
        duplicate::Duplicate,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;

use crate::{
    Meaning, Write, check,
    documents::{
        access::{
            self, Actor,
            row_level::{self, RestrictedFilter, RowFilter},
        },
        collection::{Collection, migrating},
        filter::Matcher,
        index,
        json::path::{Document, ID, Metadata},
        schema::{DocumentWithDefaults, Link, generated::Stamp, violation_error},
    },
    json, policy,
    write::UniqueIndex,
};

/// Bytes that a guard, deletion or index entry adds to a transaction in addition to its key.
pub(super) const KEY_OVERHEAD: usize = 24;

/// The stored version of a document that is being overwritten.
struct Existing<'a> {
    record: &'a Record,
    owner: &'a str,
}

/// A document, ready to be written.
struct PreparedDocument {
    put: Put,
    /// The documents that it refers to.
    links: Vec<Link>,
    /// Its share of the transaction's size, in bytes.
    bytes: usize,
}

/// A collection that is open for writing, and the transaction built so far.
pub(super) struct Target {
    pub(super) collection: Arc<Collection>,
    /// The principal that is recorded as the owner of new documents.
    owner: String,
    stamp: Option<Stamp>,
    /// Row filter of the caller; `None` if all rows are visible.
    row_filter: Option<RowFilter>,
    pub(super) guards: Vec<Compare>,
    pub(super) operations: Vec<Operation>,
    /// The documents that the transaction writes so far.
    written_keys: HashSet<Key>,
    /// The unique entries of documents inserted by this call, with the ids of these documents.
    unique_entries: HashMap<(u32, Bytes), String>,
    /// The size of the transaction so far.
    bytes: usize,
}

impl Target {
    /// Opens a collection for writing. Errors: `InvalidArgument`; `NotFound` for the collection; `PermissionDenied`.
    pub(super) fn open(view: &View, actor: &Actor, name: &str) -> Result<Self> {
        let name = actor.full_name(name)?;
        let grant_guard = access::check(view, actor, &name, Permission::Write)?;
        let collection = Collection::cached(view, &name)?;
        let mut guards = vec![collection.guard()];
        guards.extend(grant_guard);
        let owner = actor.name().to_owned();
        let row_filter = row_level::row_filter(view, actor, &collection)?;
        if row_filter.is_none() && collection.has_owner_field() {
            // The caller may be exempt from the row filter by the cluster's rules, so these must not change.
            guards.push(policy::unchanged(view));
        }
        Ok(Self {
            collection,
            owner,
            stamp: actor.stamp(),
            row_filter,
            guards,
            operations: vec![],
            written_keys: HashSet::new(),
            unique_entries: HashMap::new(),
            bytes: 0,
        })
    }

    /// A target that checks no permissions, for documents that expire or that are rewritten because a document they
    /// refer to is deleted.
    pub(super) fn without_access_check(collection: Collection, owner: &str) -> Self {
        let guards = vec![collection.guard()];
        Self {
            collection: Arc::new(collection),
            owner: owner.into(),
            stamp: None,
            row_filter: None,
            guards,
            operations: vec![],
            written_keys: HashSet::new(),
            unique_entries: HashMap::new(),
            bytes: 0,
        }
    }

    /// Guards a document: the transaction is refused if it has changed since it was read. Errors: `InvalidArgument` if the
    /// transaction becomes too large.
    pub(super) fn guard(&mut self, key: &Key, record: Option<&Record>) -> Result<()> {
        self.reserve_bytes(key.as_bytes().len() + KEY_OVERHEAD)?;
        self.guards.push(Compare::written_at(key.clone(), record.map_or(0, |record| record.mod_revision)));
        Ok(())
    }

    /// Adds to the size of the transaction. Errors: `InvalidArgument` if it becomes too large.
    pub(super) fn reserve_bytes(&mut self, bytes: usize) -> Result<()> {
        if self.bytes + bytes > limits::TRANSACTION_BYTES {
            let max = limits::TRANSACTION_BYTES;
            let rule = format!(
                "would have more than {max} bytes in one transaction, with ids and index entries; split the call"
            );
            return Err(Error::invalid("documents", "", rule));
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Checks and encodes a document. Errors: `InvalidArgument` if it is too large, nested too deeply, does not fit the
    /// schema, or has too many index entries.
    fn prepare(&self, id: &str, json: &str, before: Option<Existing<'_>>) -> Result<PreparedDocument> {
        check::check_size("document", json.len())?;
        json::check_depth("document", json)?;
        let metadata = match before {
            Some(Existing { record, owner }) => record_metadata(record, owner),
            None => Metadata { owner: &self.owner, ..Metadata::default() },
        };
        let metadata = Metadata { datetimes: self.collection.datetimes(), ..metadata };
        let document = Document { id, text: json, metadata };
        self.row_filter.iter().try_for_each(|row_filter| row_filter.check(&document))?;
        let collection = &self.collection;
        let links = match collection.schema() {
            Some(schema) => schema
                .check(collection.name(), collection.relations(), &document)
                .map_err(|violation| violation_error(collection.name(), violation, None))?,
            None => vec![],
        };
        let migration = collection.pending_migration().map(|next| next.migration);
        let migrated = collection
            .migrate_document(&document)
            .map_err(|violation| violation_error(collection.name(), violation, migration))?;
        let entries = migrating::entries(collection, &document, migrated.as_ref())?;
        let links = migrating::all_links(links, migrated);
        Ok(self.encode(&document, entries, links, collection.ttl_ms()))
    }

    fn encode(
        &self,
        document: &Document<'_>,
        entries: Vec<Entry>,
        links: Vec<Link>,
        ttl_ms: Option<u64>,
    ) -> PreparedDocument {
        let value = self.collection.encode(document.metadata.owner, document.text, 0);
        let entry_bytes: usize = entries.iter().map(|entry| entry.key.len() + KEY_OVERHEAD).sum();
        let bytes = value.len() + document.id.len() + entry_bytes;
        let references = links.iter().map(|link| link.reference.clone()).collect();
        PreparedDocument { put: Put { entries, references, ttl_ms, ..Put::value(value) }, links, bytes }
    }

    /// Overwrites an existing document. Unique violations are left to the core, which checks for them after the
    /// transaction's last operation.
    pub(super) fn put(&mut self, view: &View, id: &str, json: &str, record: &Record, owner: &str) -> Result<()> {
        let PreparedDocument { put, links, bytes } = self.prepare(id, json, Some(Existing { record, owner }))?;
        self.check_references(view, id, &links)?;
        self.reserve_bytes(bytes)?;
        let key = self.collection.key(id);
        self.written_keys.insert(key.clone());
        self.operations.push(Operation::Put { key, put });
        Ok(())
    }

    /// Restricts a filter to the rows that the caller sees.
    pub(super) fn restrict<'m>(&self, matcher: &'m Matcher) -> RestrictedFilter<'m> {
        row_level::restrict(self.row_filter.as_ref(), matcher)
    }

    /// Whether the caller can see a document.
    pub(super) fn can_see(&self, document: &Document<'_>) -> bool {
        self.row_filter.as_ref().is_none_or(|row_filter| row_filter.can_see(document))
    }

    /// The id of a new document, and its text with the owner and default values filled in. The id is the value of the primary
    /// key if the schema has one, else `explicit_id`, else `generated_id`.
    fn new_document(&self, explicit_id: Option<&str>, generated_id: &str, text: &str) -> Result<(String, String)> {
        let text =
            self.row_filter.as_ref().map_or_else(|| Ok(text.to_owned()), |row_filter| row_filter.fill_owner(text))?;
        let Some(schema) = self.collection.schema() else {
            return Ok((explicit_id.unwrap_or(generated_id).into(), text));
        };
        let DocumentWithDefaults { text, id: key } = schema.apply_defaults(&text, self.stamp, generated_id)?;
        match key {
            Some(key) if explicit_id.is_some_and(|explicit_id| explicit_id != key) => Err(Error::invalid(
                ID,
                explicit_id.unwrap_or_default(),
                format!("must be {key}, the value of the primary key, or be left out"),
            )),
            Some(key) => Ok((key, text)),
            None => Ok((explicit_id.unwrap_or(generated_id).into(), text)),
        }
    }

    /// Inserts a document, and returns its id. If it fails nothing was added to the transaction. Errors: see
    /// [`prepare`](Self::prepare); `AlreadyExists` for the id or a duplicate in a unique index; `InvalidArgument` if it
    /// refers to a document that does not exist.
    pub(super) fn insert(
        &mut self,
        view: &View,
        explicit_id: Option<&str>,
        generated_id: &str,
        text: &str,
    ) -> Result<String> {
        let (id, text) = self.new_document(explicit_id, generated_id, text)?;
        self.check_unused(view, &id)?;
        self.add(view, &id, self.prepare(&id, &text, None)?)?;
        Ok(id)
    }

    /// Inserts a document of another collection as it is. It may be older than the schema, so only the references are
    /// checked. Errors: as for [`insert`](Self::insert).
    pub(super) fn insert_copy(
        &mut self,
        view: &View,
        id: &str,
        text: &str,
        owner: &str,
        ttl_ms: Option<u64>,
    ) -> Result<()> {
        self.check_unused(view, id)?;
        let metadata = Metadata { owner, datetimes: self.collection.datetimes(), ..Metadata::default() };
        let document = Document { id, text, metadata };
        let entries = migrating::entries(&self.collection, &document, None)?;
        self.add(view, id, self.encode(&document, entries, self.collection.links_of(text), ttl_ms))
    }

    /// Checks that a new document may have this id. Errors: `InvalidArgument`, `AlreadyExists`.
    fn check_unused(&self, view: &View, id: &str) -> Result<()> {
        check_id(id)?;
        let key = self.collection.key(id);
        if self.written_keys.contains(&key) || view.record(&key)?.is_some() {
            return Err(Duplicate::id_error(self.collection.name(), id));
        }
        Ok(())
    }

    /// Adds a new document to the transaction, unless it violates a reference or a unique index.
    fn add(&mut self, view: &View, id: &str, document: PreparedDocument) -> Result<()> {
        let PreparedDocument { put, links, bytes } = document;
        let key = self.collection.key(id);
        self.check_references(view, id, &links)?;
        let unique: Vec<(u32, Bytes)> =
            put.entries.iter().filter(|entry| entry.unique).map(|entry| (entry.scope, entry.key.clone())).collect();
        for (scope, entry) in &unique {
            let existing =
                view.owner(*scope, entry)?.map(|owner| String::from_utf8_lossy(&owner.user_bytes()).into_owned());
            // Do not reveal to a caller with a row filter which document has the entry.
            let existing = existing.map(|id| if self.row_filter.is_some() { HIDDEN_DOCUMENT.into() } else { id });
            if let Some(owner) = existing.or_else(|| self.unique_entries.get(&(*scope, entry.clone())).cloned()) {
                let indexes = UniqueIndex::all_of(&self.collection);
                return Err(index::duplicate_error(&indexes, *scope, Some(entry), &owner));
            }
        }
        self.reserve_bytes(bytes + key.as_bytes().len() + KEY_OVERHEAD)?;
        self.unique_entries.extend(unique.into_iter().map(|entry| (entry, id.to_owned())));
        self.guards.push(Compare::written_at(key.clone(), 0));
        self.written_keys.insert(key.clone());
        self.operations.push(Operation::Put { key, put });
        Ok(())
    }

    /// Checks that the documents to which a document refers exist. If one is deleted before this is applied, the core refuses
    /// the write. A document may refer to itself.
    fn check_references(&self, view: &View, id: &str, links: &[Link]) -> Result<()> {
        let is_to_other = |link: &&Link| link.reference.key != self.collection.key(id);
        for Link { reference, field, collection } in links.iter().filter(is_to_other) {
            if !self.written_keys.contains(&reference.key) && view.record(&reference.key)?.is_none() {
                let missing = String::from_utf8_lossy(&reference.key.user_bytes()).into_owned();
                let name = self.collection.name();
                let rule = format!("does not exist in {collection} (in document {id} of {name})");
                return Err(Error::invalid(format!("document.{field}"), missing, rule));
            }
        }
        Ok(())
    }

    /// The transaction; `None` if there is nothing to write.
    pub(super) fn write(self) -> Option<Write> {
        (!self.operations.is_empty()).then(|| self.into_write())
    }

    /// The transaction, even if it has only guards.
    pub(super) fn into_write(self) -> Write {
        let Self { collection, guards, operations, row_filter, .. } = self;
        let unique_indexes = UniqueIndex::all_of(&collection);
        let hidden = row_filter.map(|_| collection.documents().scope).into_iter().collect();
        let write = Write::guarded(guards, operations).if_full(collection.full());
        Write { meaning: Meaning { unique_indexes, hidden, ..write.meaning }, ..write }
    }
}

fn record_metadata<'a>(record: &Record, owner: &'a str) -> Metadata<'a> {
    Metadata {
        created_at_ms: record.created_at_ms,
        updated_at_ms: record.updated_at_ms,
        revision: record.mod_revision,
        owner,
        datetimes: &[],
    }
}

/// Stands in for a document's id in messages if the caller may not see it.
pub(crate) const HIDDEN_DOCUMENT: &str = "another document";

/// The id of the document with this key.
pub(crate) fn document_id(key: &Key) -> String {
    String::from_utf8_lossy(&key.user_bytes()).into_owned()
}

/// The error for the document `id`, which cannot be deleted because the document `referrer` refers to it. Either id is
/// `None` if it must not be revealed to the caller.
pub(crate) fn still_referenced(id: Option<&str>, referrer: Option<&str>) -> Error {
    let subject = id.map_or("a document that would be deleted with it".into(), |id| format!("the document {id}"));
    Error::Refused(format!("{subject} cannot be deleted: {} refers to it", referrer.unwrap_or(HIDDEN_DOCUMENT)))
}

/// Checks an id. Errors: `InvalidArgument`.
pub(super) fn check_id(id: &str) -> Result<()> {
    check::check_name(ID, id, limits::KEY_BYTES)?;
    if id.trim().is_empty() {
        return Err(Error::invalid(ID, id, "must not be blank"));
    }
    Ok(())
}
