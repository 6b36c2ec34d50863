//! Adapts namespaces to the generic index builder; see [`search::backfill`](crate::search::backfill).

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

use super::{Namespace, PROGRESS, Progress, entries_of};
use crate::{
    kv::text,
    search::backfill::{self, BackfillTarget, Checkpoint, Violation, reindexed},
};

/// The builder of indexes on namespaces.
pub type Build = backfill::Build<Namespace>;

/// Updates the progress records of a namespace's indexes after it was renamed. If an index is being built at the same time, a
/// part of it may be built twice.
pub(in crate::kv) fn rename_progress(view: &View, namespace: &Namespace) -> Result<Vec<Operation>> {
    let operations = namespace.indexes.iter().map(|index| {
        let (Progress { built, last_key, .. }, _) = index.progress(view)?;
        Ok(namespace.put_progress(&index.progress_key(), built, last_key))
    });
    operations.collect()
}

impl BackfillTarget for Namespace {
    const PROGRESS: ScopeId = PROGRESS;

    fn checkpoint(view: &View, key: &Key, record: &Record) -> Result<Option<Checkpoint>> {
        let corrupt = |error| view.fault(Fault::bug(format!("the record {key} cannot be read: {error}")));
        let progress: Progress = codec::decode(Kind::NamespaceIndex, &record.value).map_err(corrupt)?;
        let Progress { namespace: name, built, last_key } = progress;
        Ok(last_key.map(|last_key| Checkpoint { target: name, processed: built, last_key }))
    }

    fn find(view: &View, key: &Key, name: &str) -> Result<Option<Self>> {
        let found = Self::find(view, name)?;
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

    fn abort(&self, view: &View, violation: Violation) -> Result<(Vec<Compare>, Vec<Operation>)> {
        let Violation { progress, reason } = violation;
        Err(view.fault(Fault::bug(format!(
            "the index under {progress} should accept every value, but refused one: {reason}"
        ))))
    }

    fn save_progress(
        &self,
        _: &View,
        progress: &Key,
        built: u64,
        last_key: Option<Bytes>,
    ) -> Result<(Vec<Compare>, Vec<Operation>)> {
        Ok((vec![], vec![self.put_progress(progress, built, last_key)]))
    }
}

impl Namespace {
    fn put_progress(&self, progress: &Key, built: u64, last_key: Option<Bytes>) -> Operation {
        let stored = Progress { namespace: self.name().into(), built, last_key };
        Operation::Put { key: progress.clone(), put: Put::value(codec::encode(Kind::NamespaceIndex, &stored)) }
    }
}
