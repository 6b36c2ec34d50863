//! Changes that are rolled back unless somebody confirms them (like `commit confirmed` on routers).
//!
//! A change that awaits confirmation creates a timer, a record that expires in log time, so the deadline survives a
//! change of leader. If the timer has expired and the head record still lists the change, the leader proposes the
//! rollback ([`overdue`]). No state is kept in memory, so any leader can do that. Each mesh can have one such pending
//! change, and its rollback undoes only its own edits.

use meshstore_api::{
    Error, Result,
    model::{
        topology::{Cause, Note, Pending, Selector},
        transaction::Compare,
    },
};
use meshstore_core::View;

use super::{
    applied,
    draft::{Draft, HeadState, Waiting, corrupt},
    history::{self, Resolution},
    holds::Footprint,
    rollback,
};
use crate::Write;

/// The longest confirmation timeout, in milliseconds: one day.
pub const CONFIRM_MAX_MS: u64 = 86_400_000;
/// The shortest confirmation timeout, in milliseconds.
pub const CONFIRM_MIN_MS: u64 = 1_000;
/// Max failed nodes that the error lists when a confirmation is refused.
const MAX_LISTED_FAILURES: usize = 3;

/// Checks the time allowed for a confirmation. Errors: `InvalidArgument`.
pub fn check_time(confirm_ms: u64) -> Result<()> {
    if (CONFIRM_MIN_MS..=CONFIRM_MAX_MS).contains(&confirm_ms) {
        return Ok(());
    }
    let rule = format!("must be from {CONFIRM_MIN_MS} to {CONFIRM_MAX_MS} ms");
    Err(Error::invalid("confirm_within_ms", confirm_ms.to_string(), rule))
}

/// The oldest change that waits for a confirmation, and its revision.
pub fn pending(view: &View) -> Result<Option<(u64, Pending)>> {
    Ok(HeadState::read(view)?.waiting.into_iter().next().map(|waiting| (waiting.revision, waiting.pending)))
}

/// Like [`pending`], but prefers the change of this mesh.
pub fn pending_for(view: &View, mesh_id: &str) -> Result<Option<(u64, Pending)>> {
    // The oldest change is the fallback, so only the others need to be checked.
    for waiting in HeadState::read(view)?.waiting.into_iter().skip(1) {
        if Footprint::of_change(view, waiting.revision)?.meshes.contains(mesh_id) {
            return Ok(Some((waiting.revision, waiting.pending)));
        }
    }
    pending(view)
}

/// Confirms the change at `revision`; 0 selects the only pending change. Errors: `Refused` if that change is not
/// pending, or if its deadline has passed.
pub fn confirm(view: &View, revision: u64, note: Note) -> Result<Write> {
    let waiting = find_waiting(view, revision)?;
    if view.record(&waiting.timer_key())?.is_none() {
        return Err(Error::Refused(format!("{}, and is being rolled back", too_late_message(waiting.revision))));
    }
    let write = Draft::open_anyway(view)?.finish(note, Cause::Confirm(waiting.revision))?;
    let mut write = write.ok_or_else(|| corrupt(view, &waiting.timer_key(), &"its change does not wait"))?;
    write.guards.push(Compare::Exists { key: waiting.timer_key(), exists: true });
    Ok(write)
}

/// Checks that no node of the change's mesh has reported a failure to apply `revision` or a later revision. A
/// `revision` of 0 selects the only pending change. Errors: `Refused`.
pub fn check_no_failures(view: &View, revision: u64) -> Result<()> {
    let revision = find_waiting(view, revision)?.revision;
    let mut failures = Vec::new();
    for mesh_id in Footprint::of_change(view, revision)?.meshes {
        let reports = applied::reports(view, &Selector { mesh_id, ..Selector::default() })?;
        failures.extend(reports.into_iter().filter_map(|report| report.failure));
    }
    failures.retain(|failure| failure.revision >= revision);
    if failures.is_empty() {
        return Ok(());
    }
    let described = failures.iter().map(|failure| format!("{} ({})", failure.node_name, failure.reason));
    let mut nodes = described.take(MAX_LISTED_FAILURES).collect::<Vec<_>>().join(", ");
    if failures.len() > MAX_LISTED_FAILURES {
        nodes = format!("{nodes} and {} more", failures.len() - MAX_LISTED_FAILURES);
    }
    Err(Error::Refused(format!(
        "the change at revision {revision} could not be applied by {nodes}: reject it, or confirm it despite the failures"
    )))
}

/// Undoes the pending change at `revision`; 0 selects the only pending change. Errors: `Refused` if that change is not
/// pending.
pub fn reject(view: &View, revision: u64, note: Note) -> Result<Option<Write>> {
    undo(view, &find_waiting(view, revision)?, note)
}

/// The rollback of a change that was not confirmed in time; `None` if there is none.
pub fn overdue(view: &View) -> Result<Option<Write>> {
    for waiting in HeadState::read(view)?.waiting {
        if view.record(&waiting.timer_key())?.is_none() {
            let Waiting { revision, pending, .. } = &waiting;
            let reason =
                format!("the change at revision {revision} was not confirmed within {} ms", pending.confirm_ms);
            return undo(view, &waiting, Note { author: "meshstore".into(), reason });
        }
    }
    Ok(None)
}

/// Undoes the edits of one change. Nothing that they touched has changed since ([`holds`](super::holds)).
fn undo(view: &View, waiting: &Waiting, note: Note) -> Result<Option<Write>> {
    let mut draft = Draft::open_anyway(view)?;
    rollback::undo(&mut draft, history::edits_at(view, waiting.revision)?)?;
    draft.finish(note, Cause::Unconfirmed(waiting.pending.before))
}

fn too_late_message(revision: u64) -> String {
    format!("the change at revision {revision} was not confirmed in time")
}

/// The pending change at `revision`; 0 selects the only pending change. Errors: `Refused`, which says why the change is
/// not pending.
fn find_waiting(view: &View, revision: u64) -> Result<Waiting> {
    let waiting = HeadState::read(view)?.waiting;
    if let Some(found) = waiting.iter().find(|change| change.revision == revision) {
        return Ok(found.clone());
    }
    let revisions = waiting.iter().map(|change| change.revision.to_string()).collect::<Vec<_>>().join(", ");
    Err(Error::Refused(match (waiting.as_slice(), revision) {
        ([only], 0) => return Ok(only.clone()),
        ([], 0) => "no change of the topology is waiting to be confirmed".into(),
        (_, 0) => format!("the changes at revisions {revisions} are waiting to be confirmed: name one"),
        ([], _) => describe_resolution(view, revision)?,
        ([_], _) => format!(
            "the change that is waiting to be confirmed is the one at revision {revisions}, not {revision}: {}",
            describe_resolution(view, revision)?
        ),
        (_, _) => format!("{}; those at revisions {revisions} are waiting", describe_resolution(view, revision)?),
    }))
}

/// Explains why the change at a revision is not waiting for a confirmation.
fn describe_resolution(view: &View, revision: u64) -> Result<String> {
    if history::erased_up_to(view, revision.saturating_sub(1))?.is_some() {
        return Ok(format!("nothing waits at revision {revision}, whose past was erased"));
    }
    Ok(match history::resolution(view, revision)? {
        None => format!("no change of the topology was made at revision {revision}"),
        Some(Resolution { change: Cause::ApplyUnconfirmed(_), end: Some((at, end)) }) => match end {
            Cause::Confirm(_) => format!("the change at revision {revision} was confirmed at revision {at}"),
            Cause::Unconfirmed(_) => format!("{}, and was rolled back at revision {at}", too_late_message(revision)),
            _ => format!("the change at revision {revision} was undone at revision {at}, before it was confirmed"),
        },
        Some(_) => format!("the change at revision {revision} needs no confirmation"),
    })
}
