//! The [erasure](crate::erasure) step for migration cursors. A cursor is a document id, and it persists for as long as
//! the migration is paused.

use meshstore_api::{Result, model::key::prefix_end};
use meshstore_core::View;

use super::{HEAD_PREFIX, SCOPE, job::service_of, read_head};
use crate::{
    documents::collection::Collection,
    erasure_state::{Erasure, Progress},
    search::backfill::moved_cursor,
};

/// Moves one cursor that is the id of a deleted document, so that the id is no longer stored.
pub(crate) fn erase_cursors(view: &View, _: &Erasure) -> Result<Progress> {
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
