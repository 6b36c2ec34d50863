//! The [erasure](crate::erasure) step for migrations. A cursor is a document id, and it persists for as long as the migration
//! is paused. The reason why a migration failed names a document, and may quote a value.

use meshstore_api::{
    Result,
    error::Fault,
    limits,
    model::{
        key::{prefix_end, successor},
        transaction::{Compare, Operation, Put},
    },
};
use meshstore_core::View;
use meshstore_store::codec::{self, Kind};

use super::{CANCELLED, HEAD_PREFIX, MIGRATION_PREFIX, SCOPE, StoredMigration, job::service_of, read_head};
use crate::{
    documents::collection::Collection,
    erasure_state::{ERASED_REASON, Erasure, Progress},
    search::backfill::moved_cursor,
};

/// Removes one trace of deleted documents from the records of migrations.
pub(crate) fn erase_traces(view: &View, _: &Erasure) -> Result<Progress> {
    match erase_cursor(view)? {
        Progress::Done => erase_reason(view),
        progress => Ok(progress),
    }
}

/// Replaces the reason why one migration failed.
fn erase_reason(view: &View) -> Result<Progress> {
    let end = prefix_end(&[MIGRATION_PREFIX]);
    let mut start = vec![MIGRATION_PREFIX];
    loop {
        let records = view.records(SCOPE, &start, end.as_deref(), limits::PAGE_DEFAULT)?;
        let Some((last, _)) = records.last() else { return Ok(Progress::Done) };
        start = successor(&last.user_bytes());
        for (key, record) in records {
            let migration: StoredMigration = codec::decode(Kind::Migration, &record.value)
                .map_err(|error| view.fault(Fault::bug(format!("the record {key} cannot be read: {error}"))))?;
            if !matches!(migration.failed.as_str(), "" | CANCELLED | ERASED_REASON) {
                let erased = StoredMigration { failed: ERASED_REASON.into(), ..migration };
                let put = Put::value(codec::encode(Kind::Migration, &erased));
                let guard = Compare::written_at(key.clone(), record.mod_revision);
                return Ok(Progress::Write(vec![guard], vec![Operation::Put { key, put }]));
            }
        }
    }
}

/// Moves one cursor that is the id of a deleted document, so that the id is no longer stored.
fn erase_cursor(view: &View) -> Result<Progress> {
    let heads = view.records(SCOPE, &[HEAD_PREFIX], prefix_end(&[HEAD_PREFIX]).as_deref(), usize::MAX)?;
    for service in heads.iter().filter_map(|(key, _)| service_of(key)) {
        let (mut head, guard) = read_head(view, &service)?;
        for task in head.work.iter_mut().flat_map(|work| &mut work.tasks) {
            if let Some(cursor) = &task.behind
                && let Some(collection) = Collection::find(view, &task.collection)?
                && let Some(moved) = moved_cursor(view, collection.documents(), cursor)?
            {
                task.behind = Some(moved);
                return Ok(Progress::Write(vec![guard], vec![head.put(&service)]));
            }
        }
    }
    Ok(Progress::Done)
}
