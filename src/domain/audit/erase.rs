//! Deletes the audit trail up to the start of an [erasure](crate::erasure), as retention would. The seals stay, so the
//! rest can be verified.

use meshstore_api::{
    Result,
    model::{
        Record,
        audit::{Entry, Reads, Rules},
        transaction::Operation,
    },
};
use meshstore_core::{View, sweep::Step};

use super::{Chain, seal::Seals};
use crate::{
    ages::Ages,
    erasure_state::{Erasure, Progress},
};

/// Nodes audit reads about a second late, so records written up to this long after the erasure began are deleted too.
const RECORDING_DELAY_MS: u64 = 3_000;

pub(crate) fn step(view: &View, erasure: &Erasure, ages: &Ages) -> Result<Progress> {
    match erase_chain(view, Chain::Changes, erasure, ages)? {
        Progress::Done => erase_chain(view, Chain::Reads, erasure, ages),
        progress => Ok(progress),
    }
}

fn erase_chain(view: &View, chain: Chain, erasure: &Erasure, ages: &Ages) -> Result<Progress> {
    let begun = erasure.begun();
    let delay_has_passed = ages.age_ms(begun.revision, begun.at_ms) > RECORDING_DELAY_MS;
    // The difference is absolute, since a clock may have been set back after the erasure began.
    let is_later = |record: &Record| {
        record.mod_revision > begun.revision && record.created_at_ms.abs_diff(begun.at_ms) > RECORDING_DELAY_MS
    };
    let oldest = view.records(chain.records(), &[], None, 1)?.pop();
    if oldest.is_none_or(|(_, oldest)| is_later(&oldest)) {
        return Ok(if delay_has_passed { Progress::Done } else { Progress::Wait });
    }
    let keep_nothing = Rules { on: true, reads: Reads::Off, keep_ms: 0, keep_bytes: 0 };
    Ok(match Seals::new(chain, keep_nothing).drop_oldest(view, &Ages::at(u64::MAX), 0)? {
        Some(Step::Propose(guards, transaction)) => Progress::Write(guards, transaction.then),
        // The oldest record is not sealed yet.
        _ => Progress::Wait,
    })
}

/// Records who requested the deletion of the trail, since the record of that call was deleted with it.
pub(crate) fn record_of(erasure: &Erasure) -> Operation {
    let principal = erasure.order().by.clone();
    let filter = r#"{"audit":true}"#.into();
    Chain::Changes.record(vec![Entry { operation: "erase".into(), principal, filter, count: 1, ..Entry::default() }])
}

/// Removes the filters of calls that preceded the erasure of the trail from entries that a node could not record in time.
pub fn redact_late(view: &View, entries: &mut [Entry]) -> Result<()> {
    let Some(erasure) = Erasure::last(view)?.filter(|erasure| erasure.order().audit) else { return Ok(()) };
    let erased_until_ms = erasure.begun().at_ms + RECORDING_DELAY_MS;
    for entry in entries.iter_mut().filter(|entry| entry.at_ms <= erased_until_ms) {
        entry.filter.clear();
    }
    Ok(())
}
