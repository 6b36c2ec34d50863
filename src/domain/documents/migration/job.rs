//! The backfill of a migration, which validates and reindexes the documents of its collections: see
//! [`search::backfill`](crate::search::backfill).

use std::cell::Cell;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Key, Record, Reference, ScopeId, keyspace,
        schema::Misfit,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::Kind;

use super::{HEAD_PREFIX, Head, SCOPE, StoredMigration, Task, Work, read_head, read_record};
use crate::{
    documents::{
        collection::{Collection, migrating, record_key},
        index::{self, build::checked_entries},
        schema::Link,
    },
    scopes::Scopes,
    search::backfill::{self, BackfillTarget, Checkpoint, Violation, reindexed},
};

/// The background job that validates and reindexes the documents of migrating collections.
pub type Migrate = backfill::Build<MigratingCollection>;

/// A collection whose documents the job scans.
pub struct MigratingCollection {
    service: String,
    head: Head,
    name: String,
    /// `None` if the collection was dropped after the migration had ended.
    collection: Option<Collection>,
    /// The oldest shape of the documents that this step has processed.
    oldest_shape: Cell<u32>,
}

/// The service whose [`Head`] has this key; `None` if the key belongs to another kind of record.
pub(super) fn service_of(key: &Key) -> Option<String> {
    let user = key.user_bytes();
    let (prefix, service) = user.split_first()?;
    (*prefix == HEAD_PREFIX).then(|| String::from_utf8_lossy(service).into_owned())
}

fn references(links: &[Link]) -> Vec<Reference> {
    links.iter().map(|link| link.reference.clone()).collect()
}

impl BackfillTarget for MigratingCollection {
    const PROGRESS: ScopeId = SCOPE;

    fn checkpoint(view: &View, key: &Key, _: &Record) -> Result<Option<Checkpoint>> {
        if service_of(key).is_none() {
            return Ok(None);
        }
        let Some((Head { work: Some(work), .. }, _)) = read_record::<Head>(view, key, Kind::MigrationHead)? else {
            return Ok(None);
        };
        let active = work.tasks.into_iter().filter(|_| !work.paused);
        let checkpoint = |Task { collection: name, done: processed, behind, .. }| {
            behind.map(|last_key| Checkpoint { target: name, processed, last_key })
        };
        Ok(active.filter_map(checkpoint).next())
    }

    fn find(view: &View, key: &Key, name: &str) -> Result<Option<Self>> {
        let Some(service) = service_of(key) else { return Ok(None) };
        let (head, _) = read_head(view, &service)?;
        let collection = Collection::find(view, name)?;
        Ok(Some(Self { service, head, name: name.into(), collection, oldest_shape: Cell::new(u32::MAX) }))
    }

    fn guard(&self) -> Compare {
        match &self.collection {
            Some(collection) => collection.guard(),
            None => Compare::written_at(record_key(&self.name), 0),
        }
    }

    fn records(&self) -> ScopeId {
        self.collection.as_ref().map_or(ScopeId::new(keyspace::DOCUMENTS, 0), Collection::documents)
    }

    fn process(
        &self,
        view: &View,
        key: &Key,
        record: &Record,
    ) -> Result<std::result::Result<Option<Operation>, Violation>> {
        let Some(collection) = &self.collection else { return Ok(Ok(None)) };
        let violation = |reason| Ok(Err(Violation { progress: key.clone(), reason }));
        self.oldest_shape.set(self.oldest_shape.get().min(collection.shape_of(view, key, record)?));
        let decoded = collection.decode(view, key, record)?;
        let document = decoded.document(record);
        let migrated = match collection.migrate_document(&document) {
            Ok(migrated) => migrated,
            Err(Misfit { id, field, rule }) => {
                return violation(format!("{field} {rule} (in document {id} of {})", self.name));
            }
        };
        let mut entries = match index::entries(&collection.indexes, &document) {
            Ok(entries) => entries,
            // The migration has already taken effect, and this pass only removes references, so the document keeps the
            // entries that it has.
            Err(_) if self.head.work.as_ref().is_some_and(|work| work.ends) => record.entries.clone(),
            Err(error) => return violation(format!("{error} (in document {} of {})", decoded.id, self.name)),
        };
        if let Some(migrated) = &migrated {
            let new = collection.pending_migration().into_iter().flat_map(|next| &next.indexes);
            match checked_entries(view, key, &decoded.id, new, &migrated.document(&document))? {
                Ok(new) => entries.extend(new),
                Err(Violation { reason, .. }) => return violation(format!("{reason} (in {})", self.name)),
            }
        }
        let links = migrating::all_links(collection.links_of(decoded.text()), migrated);
        for Link { reference, field, collection } in &links {
            if !record.references.contains(reference) && view.record(&reference.key)?.is_none() {
                let missing = String::from_utf8_lossy(&reference.key.user_bytes()).into_owned();
                let id = &decoded.id;
                let name = &self.name;
                return violation(format!(
                    "{field} refers to {missing}, which {collection} has not (in document {id} of {name})"
                ));
            }
        }
        let references = references(&links);
        if record.references == references {
            return Ok(Ok(reindexed(key, record, entries)));
        }
        // To callers the document has not changed, so it keeps the time of its last write.
        let updated_at_ms = decoded.updated_at_ms(record);
        let value = collection.encode(&decoded.owner, decoded.text(), updated_at_ms);
        let put = Put { entries, references, ..Put::value(value) };
        // A document keeps its expiry after its collection has lost its time to live.
        Ok(Ok(Some(match record.expires_at_ms {
            Some(expires_at_ms) => Operation::PutUntil { key: key.clone(), put, expires_at_ms },
            None => Operation::Put { key: key.clone(), put },
        })))
    }

    fn abort(&self, view: &View, Violation { reason, .. }: Violation) -> Result<(Vec<Compare>, Vec<Operation>)> {
        abort(view, &self.service, self.head.clone(), &reason)
    }

    fn save_progress(
        &self,
        view: &View,
        _: &Key,
        processed: u64,
        last_key: Option<Bytes>,
    ) -> Result<(Vec<Compare>, Vec<Operation>)> {
        let mut head = self.head.clone();
        let no_work = || view.fault(Fault::bug(format!("a migration of {} has no work", self.service)));
        let work = head.work.as_mut().ok_or_else(no_work)?;
        if let Some(task) = work.tasks.iter_mut().find(|task| task.collection == self.name) {
            task.done = processed;
            task.behind = last_key;
            task.oldest = task.oldest.min(self.oldest_shape.get());
        }
        if work.tasks.iter().any(|task| task.behind.is_some()) {
            return Ok((vec![], vec![head.put(&self.service)]));
        }
        let work = work.clone();
        if work.ends {
            return Ok((vec![], vec![Head { work: None, ..head }.put(&self.service)]));
        }
        commit(view, &self.service, work)
    }
}

/// Commits a migration: switches all of its collections to their new definitions in one transaction.
fn commit(view: &View, service: &str, work: Work) -> Result<(Vec<Compare>, Vec<Operation>)> {
    let (migration, _) = StoredMigration::find(view, service, work.version)?;
    let applied = if work.back { migration.after } else { work.version };
    tracing::info!(service, migration = work.version, undone = work.back, "a migration has taken effect");
    finish(view, service, applied, work, migration, |collection, scopes, task| {
        collection.commit_migration(scopes, task.done, task.oldest)
    })
}

/// Aborts a migration: the collections stay as they were.
pub(super) fn abort(view: &View, service: &str, head: Head, reason: &str) -> Result<(Vec<Compare>, Vec<Operation>)> {
    let Head { applied, work: Some(work) } = head else {
        return Err(Error::Unexpected(format!("no migration of {service} is under way")));
    };
    let (migration, _) = StoredMigration::find(view, service, work.version)?;
    tracing::warn!(service, migration = work.version, "a migration failed or was cancelled");
    let migration = StoredMigration { failed: reason.into(), ..migration };
    finish(view, service, applied, work, migration, |collection, scopes, _| Ok(collection.abort_migration(scopes)))
}

/// Ends a migration, after which version `applied` is in effect. `finalize` commits or aborts it for one collection.
/// Collections whose references differ get a cleanup pass, which removes the obsolete ones.
fn finish(
    view: &View,
    service: &str,
    applied: u64,
    work: Work,
    migration: StoredMigration,
    finalize: impl Fn(&Collection, &mut Scopes, &Task) -> Result<(Collection, Vec<Operation>)>,
) -> Result<(Vec<Compare>, Vec<Operation>)> {
    let mut scopes = Scopes::read(view)?;
    let mut guards = vec![scopes.guard()];
    let mut operations = vec![];
    let mut tasks = vec![];
    for task in &work.tasks {
        let collection = Collection::existing(view, &task.collection)?;
        guards.push(collection.guard());
        if collection.changes_references() {
            tasks.push(Task::new(&task.collection));
        }
        let (finalized, index_operations) = finalize(&collection, &mut scopes, task)?;
        operations.extend(index_operations);
        operations.push(finalized.put());
    }
    operations.push(migration.put(service, work.version));
    let cleanup = (!tasks.is_empty()).then_some(Work { ends: true, paused: false, tasks, ..work });
    operations.extend([Head { applied, work: cleanup }.put(service), scopes.operation()]);
    Ok((guards, operations))
}
