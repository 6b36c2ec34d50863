//! Tells the index builder how namespaces are stored; see [`search::backfill`](crate::search::backfill).

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Key, Record, ScopeId,
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

use super::{
    super::{
        super::search::backfill::{self, BackfillTarget, Checkpoint, Violation, reindexed},
        text,
    },
    Namespace, PROGRESS, Progress, entries_of,
};

/// The builder of indexes on namespaces.
pub type Build = backfill::Build<Namespace>;

/// Updates the progress records of a namespace's indexes after it was renamed. If an index is being built at the same time, a
/// part of it may be built twice.
pub(in crate::kv) fn moved(view: &View, namespace: &Namespace) -> Result<Vec<Operation>> {
    let noted = namespace.indexes.iter().map(|index| {
        let (Progress { built, behind, .. }, _) = index.progress(view)?;
        Ok(namespace.noted(&index.progress_key(), built, behind))
    });
    noted.collect()
}

impl BackfillTarget for Namespace {
    const PROGRESS: ScopeId = PROGRESS;

    fn checkpoint(view: &View, key: &Key, record: &Record) -> Result<Option<Checkpoint>> {
        let broken = |error| view.fault(Fault::bug(format!("the record {key} cannot be read: {error}")));
        let progress: Progress = codec::decode(Kind::NamespaceIndex, &record.value).map_err(broken)?;
        let Progress { namespace: home, built, behind } = progress;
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
        self.values()
    }

    fn process(
        &self,
        view: &View,
        key: &Key,
        record: &Record,
    ) -> Result<std::result::Result<Option<Operation>, Violation>> {
        let json = text(view, record)?;
        let entries = entries_of(self, json.as_deref().and_then(|json| std::str::from_utf8(json).ok()));
        Ok(Ok(reindexed(key, record, entries)))
    }

    fn give_up(&self, view: &View, unfit: Violation) -> Result<(Vec<Compare>, Vec<Operation>)> {
        let Violation { progress, why } = unfit;
        Err(view
            .fault(Fault::bug(format!("the index under {progress} should accept every value, but refused one: {why}"))))
    }

    fn save_progress(
        &self,
        _: &View,
        progress: &Key,
        built: u64,
        behind: Option<Bytes>,
    ) -> Result<(Vec<Compare>, Vec<Operation>)> {
        Ok((vec![], vec![self.noted(progress, built, behind)]))
    }
}

impl Namespace {
    fn noted(&self, progress: &Key, built: u64, behind: Option<Bytes>) -> Operation {
        let noted = Progress { namespace: self.name().into(), built, behind };
        Operation::Put { key: progress.clone(), put: Put::value(codec::encode(Kind::NamespaceIndex, &noted)) }
    }
}
