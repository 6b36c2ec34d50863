//! What [`search::backfill`](crate::search::backfill) must know of a collection to build its indexes.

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
    scopes::Scopes,
    search::backfill::{self, BackfillTarget, Checkpoint, Violation, reindexed},
};

/// Builds the indexes of collections.
pub type Build = backfill::Build<Collection>;

/// The entries of a document in some indexes; or which of these indexes cannot hold it, and why.
pub(in crate::documents) fn entered<'i>(
    view: &View,
    key: &Key,
    id: &str,
    indexes: impl Iterator<Item = &'i Index>,
    document: &Document<'_>,
) -> Result<std::result::Result<Vec<Entry>, Violation>> {
    let mut entries = Vec::new();
    for index in indexes {
        let unfit = |why| Ok(Err(Violation { progress: index.progress_key(), why }));
        let from = entries.len();
        match index.enter(document, &mut entries) {
            Err(Error::InvalidArgument { rule, .. }) => return unfit(format!("a document {rule}")),
            entered => entered?,
        }
        // Unique indexes that are still being built are checked, too: the entries of all indexes are written together.
        for entry in entries.iter().skip(from).filter(|entry| entry.unique) {
            if let Some(owner) = view.owner(entry.scope, &entry.key)?.filter(|owner| owner != key) {
                let owner = String::from_utf8_lossy(&owner.user_bytes()).into_owned();
                return unfit(format!("the documents {owner} and {id} have the same in its fields"));
            }
        }
    }
    Ok(Ok(entries))
}

impl BackfillTarget for Collection {
    const PROGRESS: ScopeId = PROGRESS;

    fn checkpoint(view: &View, key: &Key, record: &Record) -> Result<Option<Checkpoint>> {
        let broken = |error| view.fault(Fault::bug(format!("the record {key} cannot be read: {error}")));
        let progress: Progress = codec::decode(Kind::CollectionIndex, &record.value).map_err(broken)?;
        let Progress { collection: home, built, behind, .. } = progress;
        Ok(behind.map(|behind| Checkpoint { target: home, processed: built, last_key: behind }))
    }

    fn find(view: &View, key: &Key, home: &str) -> Result<Option<Self>> {
        let found = Self::find(view, home)?;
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
        let opened = self.opened(view, key, record)?;
        let document = opened.document(record);
        let mut entries = match entered(view, key, &opened.id, self.indexes.iter(), &document)? {
            Ok(entries) => entries,
            Err(unfit) => return Ok(Err(unfit)),
        };
        // The indexes that a migration adds have entries, too, which must be kept. Whether the document fits the migration is
        // for that to find out.
        let future = self.future(&document).ok().flatten();
        entries.extend(migrating::coming(self, &document, future.as_ref())?);
        Ok(Ok(reindexed(key, record, entries)))
    }

    fn give_up(&self, view: &View, unfit: Violation) -> Result<(Vec<Compare>, Vec<Operation>)> {
        let Violation { progress, why: failed } = unfit;
        let missing = || view.fault(Fault::bug(format!("the record {progress} is of no index")));
        let index = self.indexes.iter().find(|index| index.progress_key() == progress).ok_or_else(missing)?;
        tracing::warn!(collection = self.name(), index = index.definition.name, failed, "an index cannot be built");
        let mut scopes = Scopes::read(view)?;
        let guards = vec![scopes.guard()];
        let mut operations = index.drop_scopes(&mut scopes);
        let indexes = self.indexes.iter().cloned().map(|mut one| {
            one.definition.failed |= one.progress_key() == progress;
            one
        });
        let collection = self.name().to_owned();
        let built = index.progress(view)?.built;
        operations.extend([
            index.note(&Progress { collection, built, behind: None, failed }),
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
        behind: Option<Bytes>,
    ) -> Result<(Vec<Compare>, Vec<Operation>)> {
        let noted = Progress { collection: self.name().into(), built, behind, failed: String::new() };
        let put = Put::value(codec::encode(Kind::CollectionIndex, &noted));
        Ok((vec![], vec![Operation::Put { key: progress.clone(), put }]))
    }
}
