//! Deletes the trail up to an [erasure](crate::erasure), as retention would. The seals stay, so the rest can be verified.

use meshstore_api::{
    Result,
    model::{
        audit::{Entry, Reads, Rules},
        transaction::Operation,
    },
};
use meshstore_core::{View, sweep::Step};

use super::{RECORDS, record, seal::Seals};
use crate::erasure::{Erasure, Progress};

/// Nodes record reads about a second late. So what is recorded up to this long after the erasure began goes, too.
const LATE_MS: u64 = 3_000;

pub(crate) fn step(view: &View, erasure: &Erasure, wall_ms: u64) -> Result<Progress> {
    let begun = erasure.begun();
    let end_ms = begun.at_ms.saturating_add(LATE_MS);
    let oldest = view.records(RECORDS, &[], None, 1)?.pop();
    if oldest.is_none_or(|(_, oldest)| oldest.mod_revision > begun.revision && oldest.created_at_ms > end_ms) {
        return Ok(if wall_ms > end_ms { Progress::Done } else { Progress::Wait });
    }
    let keep_nothing = Rules { on: true, reads: Reads::Off, keep_ms: 0, keep_bytes: 0 };
    Ok(match Seals::new(keep_nothing).drop_oldest(view, u64::MAX, 0)? {
        Some(Step::Propose(guards, transaction)) => Progress::Write(guards, transaction.then),
        // It is not sealed yet.
        _ => Progress::Wait,
    })
}

/// Records who has had the trail deleted, since the record of that call went with it.
pub(crate) fn record_of(erasure: &Erasure) -> Operation {
    let principal = erasure.order().by.clone();
    let filter = r#"{"audit":true}"#.into();
    record(vec![Entry { operation: "erase".into(), principal, filter, count: 1, ..Entry::default() }])
}
