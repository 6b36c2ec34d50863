//! Watches (change streams) on the documents of a collection that match a filter.
//!
//! A document that begins to match is reported as created, and one that no longer matches as deleted. That way the
//! initial snapshot, the change events, and what a client merges after a reset all describe the same set of documents.
//!
//! A watch ends when its collection is dropped, since a new collection with the same name may have another owner. It
//! also ends when the watcher loses read permission. The permission is checked whenever the watcher's grant changes,
//! and on the newest view before each message, so nothing written after a revocation is sent. A caller who has read
//! permission now may start a watch at a revision from before the grant.

use meshstore_api::{
    Error, Result,
    model::{
        Key, Record, ScopeId,
        document::{self, Permission},
        kind,
        watch::Change,
    },
};
use meshstore_core::{Commit, Interest, View};

use super::{
    access::{self, Actor, row_level},
    collection::{self, Collection},
    filter::Matcher,
    is_internal_rewrite,
    read::projection::Projection,
};
use crate::watch_filter::{Filter, Part};

/// The documents that are watched, at the revision that the watch has reached.
#[derive(Debug)]
pub(crate) struct DocumentWatch {
    actor: Actor,
    /// `service.collection`.
    name: String,
    /// The key of the collection's record.
    record: Key,
    /// The key of the grant; `None` if the watcher needs none.
    grant: Option<Key>,
    matcher: Matcher,
    /// The collection at that revision; `None` before the watch has been positioned, and once the collection is gone.
    collection: Option<Collection>,
}

impl DocumentWatch {
    /// Prepares a watch on the documents that match a filter. Errors: `InvalidArgument`; `PermissionDenied` for a service
    /// that names another.
    pub(crate) fn open(actor: Actor, name: &str, filter: &str) -> Result<Self> {
        let name = actor.full_name(name)?;
        let record = collection::record_key(&name);
        let grant = actor.service().map(|service| access::grant_key(&name, service));
        Ok(Self { matcher: Matcher::parse(filter)?.without_text()?, actor, name, record, grant, collection: None })
    }

    /// Checks that the actor may read what it watches. Errors: `NotFound`; `PermissionDenied`.
    pub(crate) fn check(&self, view: &View) -> Result<()> {
        let (collection, _) = access::open_for(view, &self.actor, &self.name, Permission::Read)?;
        self.matcher.check_dates(|path| collection.holds_dates(path))?;
        let mut row_filter = row_level::row_filter(view, &self.actor, &collection)?;
        // A watch from an older revision may be reading another collection, which had this name then.
        if let Some(earlier) = self.collection.as_ref().filter(|earlier| earlier.documents() != collection.documents())
        {
            row_filter = row_filter.or(row_level::row_filter(view, &self.actor, earlier)?);
        }
        match row_filter {
            None => Ok(()),
            Some(_) => {
                let actor = self.actor.name();
                let name = &self.name;
                Err(Error::PermissionDenied(format!(
                    "{actor} may see only the documents of {name} that it owns, so it cannot watch the collection"
                )))
            }
        }
    }

    /// The scope of the record that defines the collection.
    pub(crate) fn definition_scope(&self) -> ScopeId {
        self.record.scope()
    }

    /// Whether this is the record of the collection or of the grant, on which the watch depends.
    pub(crate) fn depends_on(&self, key: &Key) -> bool {
        *key == self.record || self.grant.as_ref() == Some(key)
    }

    /// The scopes whose changes concern this watch.
    pub(crate) fn scopes(&self) -> Vec<ScopeId> {
        let mut scopes = vec![self.definition_scope()];
        scopes.extend(self.grant.as_ref().map(Key::scope));
        scopes.extend(self.documents());
        scopes
    }

    /// The records whose changes concern this watch.
    pub(crate) fn interests(&self) -> Vec<Interest> {
        let records = [&self.record].into_iter().chain(&self.grant).cloned().map(Interest::Key);
        records.chain(self.documents().map(Interest::all_of)).collect()
    }

    /// The scope of the documents.
    fn documents(&self) -> Option<ScopeId> {
        self.collection.as_ref().map(Collection::documents)
    }

    /// Moves the watch to the revision of a view.
    pub(crate) fn seek(&mut self, view: &View) -> Result<()> {
        self.collection = Some(Collection::existing(view, &self.name)?);
        Ok(())
    }

    /// If the transaction changes the collection's record, moves the watch to just before the transaction and returns
    /// true.
    pub(crate) fn seek_before(&mut self, view: &View, commit: &Commit) -> Result<bool> {
        for change in &commit.changes {
            if let meshstore_core::Change::Record { key, old, .. } = change
                && *key == self.record
            {
                self.collection = self.decode_collection(view, old)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn decode_collection(&self, view: &View, record: &Option<Record>) -> Result<Option<Collection>> {
        record.as_ref().map(|record| Collection::open(view, &self.name, record.clone())).transpose()
    }

    /// Whether a changed record concerns this watch: it is one of the collection's documents, or a record that the
    /// watch depends on.
    pub(crate) fn selects(&self, key: &Key) -> bool {
        Some(key.scope()) == self.documents() || self.depends_on(key)
    }

    /// Translates a transaction's change to one record into a watch event, if any, and advances the watch past it.
    ///
    /// Errors: `NotFound` when the collection is dropped; `NoLongerCovered` when a migration takes effect or the collection
    /// is swapped with another, since these change documents without writing them.
    pub(crate) fn translate_change(
        &mut self,
        view: &View,
        key: &Key,
        old: &Option<Record>,
        new: &Option<Record>,
        commit: &Commit,
        with_previous: bool,
    ) -> Result<Option<Change>> {
        if *key == self.record {
            let now = self.decode_collection(view, new)?;
            if let Some(before) = &self.collection {
                let is_dropped =
                    commit.changes.contains(&meshstore_core::Change::ScopeDropped { scope: before.documents() });
                let Some(now) = now.as_ref().filter(|_| !is_dropped) else {
                    return Err(Error::NotFound { kind: kind::COLLECTION, name: self.name.clone() });
                };
                if (now.documents(), now.shape()) != (before.documents(), before.shape()) {
                    let revision = commit.revision;
                    return Err(Error::NoLongerCovered { revision: revision.saturating_sub(1), oldest: revision });
                }
            }
            self.collection = now;
            return Ok(None);
        }
        if self.grant.as_ref() == Some(key) {
            return Ok(None);
        }
        // The store itself has rewritten the document, without changing it.
        if old.is_some()
            && let Some(new) = new
            && is_internal_rewrite(key, new)
        {
            return Ok(None);
        }
        let matching = |record: &Option<Record>| {
            record.as_ref().map_or(Ok(None), |record| self.matching_document(view, key, record))
        };
        let now = matching(new)?;
        let before = matching(old)?;
        let Some(id) = now.as_ref().or(before.as_ref()).map(|document| document.id.clone()) else { return Ok(None) };
        Ok(Some(Change::Document { id, now, before: before.filter(|_| with_previous) }))
    }

    /// The document, if it matches the filter.
    fn matching_document(&self, view: &View, key: &Key, record: &Record) -> Result<Option<document::Document>> {
        let Some(collection) = &self.collection else { return Ok(None) };
        let decoded = collection.decode(view, key, record)?;
        let matches = self.matcher.matches(&decoded.document(record));
        Ok(matches.then(|| decoded.into_response(record, &Projection::default())))
    }

    /// Reads one chunk of the currently matching documents, starting at `from`.
    pub(crate) fn part(&self, view: &View, filter: &Filter, from: &[u8]) -> Result<Part> {
        let Some(documents) = self.documents() else { return Ok(Part::default()) };
        filter.part(view, documents, from, |key, record| {
            let document = self.matching_document(view, &key, &record)?;
            Ok(document.map(|now| Change::Document { id: now.id.clone(), now: Some(now), before: None }))
        })
    }
}
