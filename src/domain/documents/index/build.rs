//! Adapts collections to [`search::backfill`](crate::search::backfill), which builds their indexes.

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        Entry, Key, Record, ScopeId,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

use super::{Document, Index, PROGRESS, Progress};
use crate::{
    documents::collection::{Collection, migrating},
    erasure_state::{self, ERASED_REASON, Erasure},
    scopes::Scopes,
    search::backfill::{self, BackfillTarget, Checkpoint, Violation, reindexed},
};

/// Builds the indexes of collections.
pub type Build = backfill::Build<Collection>;

/// A document's entries in the given indexes, or a violation that says which index cannot hold the document, and why.
pub(in crate::documents) fn checked_entries<'i>(
    view: &View,
    key: &Key,
    id: &str,
    indexes: impl Iterator<Item = &'i Index>,
    document: &Document<'_>,
) -> Result<std::result::Result<Vec<Entry>, Violation>> {
    let mut entries = Vec::new();
    for index in indexes {
        let violation = |reason| Ok(Err(Violation { progress: index.progress_key(), reason }));
        let first_new = entries.len();
        match index.add_entries(document, &mut entries) {
            Err(Error::InvalidArgument { rule, .. }) => return violation(format!("a document {rule}")),
            result => result?,
        }
        // Unique indexes that are still being built are checked, too: the entries of all indexes are written together.
        for entry in entries.iter().skip(first_new).filter(|entry| entry.unique) {
            if let Some(owner) = view.owner(entry.scope, &entry.key)?.filter(|owner| owner != key) {
                let owner = String::from_utf8_lossy(&owner.user_bytes()).into_owned();
                return violation(format!("the documents {owner} and {id} have the same values in its fields"));
            }
        }
    }
    Ok(Ok(entries))
}

/// An erasure step that removes one trace of deleted documents from the progress records: a cursor, or the reason why a build
/// failed, which names documents.
pub(crate) fn erase_traces(view: &View, erasure: &Erasure) -> Result<erasure_state::Progress> {
    for (key, record) in view.records(PROGRESS, &[], None, usize::MAX)? {
        let progress = decode_progress(view, &key, &record)?;
        if !matches!(progress.failed.as_str(), "" | ERASED_REASON) {
            let erased = Progress { failed: ERASED_REASON.into(), ..progress };
            let put = Put::value(codec::encode(Kind::CollectionIndex, &erased));
            let guard = Compare::written_at(key.clone(), record.mod_revision);
            return Ok(erasure_state::Progress::Write(vec![guard], vec![Operation::Put { key, put }]));
        }
    }
    backfill::erase_cursors::<Collection>(view, erasure)
}

fn decode_progress(view: &View, key: &Key, record: &Record) -> Result<Progress> {
    let corrupt = |error| view.fault(Fault::bug(format!("the record {key} cannot be read: {error}")));
    codec::decode(Kind::CollectionIndex, &record.value).map_err(corrupt)
}

impl BackfillTarget for Collection {
    const PROGRESS: ScopeId = PROGRESS;

    fn checkpoint(view: &View, key: &Key, record: &Record) -> Result<Option<Checkpoint>> {
        let Progress { collection: name, built, behind, .. } = decode_progress(view, key, record)?;
        Ok(behind.map(|last_key| Checkpoint { target: name, processed: built, last_key }))
    }

    fn find(view: &View, key: &Key, name: &str) -> Result<Option<Self>> {
        let found = Self::find(view, name)?;
        Ok(found.filter(|found| found.indexes.iter().any(|index| index.progress_key() == *key)))
    }

    fn guard(&self) -> Compare {
        self.guard()
    }

    fn records(&self) -> ScopeId {
        self.documents()
    }

    fn process(
        &self,
        view: &View,
        key: &Key,
        record: &Record,
    ) -> Result<std::result::Result<Option<Operation>, Violation>> {
        let decoded = self.decode(view, key, record)?;
        let document = decoded.document(record);
        let mut entries = match checked_entries(view, key, &decoded.id, self.indexes.iter(), &document)? {
            Ok(entries) => entries,
            Err(violation) => return Ok(Err(violation)),
        };
        // Preserve the entries in the indexes that a pending migration adds. If the document does not fit the migration, the
        // migration's own job reports that.
        let migrated = self.migrate_document(&document).ok().flatten();
        entries.extend(migrating::pending_entries(self, &document, migrated.as_ref())?);
        Ok(Ok(reindexed(key, record, entries)))
    }

    fn abort(&self, view: &View, violation: Violation) -> Result<(Vec<Compare>, Vec<Operation>)> {
        let Violation { progress, reason: failed } = violation;
        let missing = || view.fault(Fault::bug(format!("the record {progress} belongs to no index")));
        let index = self.indexes.iter().find(|index| index.progress_key() == progress).ok_or_else(missing)?;
        tracing::warn!(collection = self.name(), index = index.definition.name, "an index cannot be built");
        let mut scopes = Scopes::read(view)?;
        let guards = vec![scopes.guard()];
        let mut operations = index.drop_scopes(&mut scopes);
        let indexes = self.indexes.iter().cloned().map(|mut index| {
            index.definition.failed |= index.progress_key() == progress;
            index
        });
        let collection = self.name().to_owned();
        let built = index.progress(view)?.built;
        operations.extend([
            index.put_progress(&Progress { collection, built, behind: None, failed }),
            self.with_indexes(indexes.collect()).put(),
            scopes.operation(),
        ]);
        Ok((guards, operations))
    }

    fn save_progress(
        &self,
        _: &View,
        progress: &Key,
        built: u64,
        last_key: Option<Bytes>,
    ) -> Result<(Vec<Compare>, Vec<Operation>)> {
        let updated = Progress { collection: self.name().into(), built, behind: last_key, failed: String::new() };
        let put = Put::value(codec::encode(Kind::CollectionIndex, &updated));
        Ok((vec![], vec![Operation::Put { key: progress.clone(), put }]))
    }
}
