//! Changes that are rolled back unless somebody confirms them (like `commit confirmed` on routers), and rollback in general.
//!
//! A change that waits for a confirmation leaves the record `pending`, which expires in log time. So the deadline survives a
//! change of leader. If the record has expired and the head still names the change, the leader proposes the rollback
//! ([`overdue`]). Nothing of this is kept in memory, so any leader can do it.

use meshstore_api::{
    Error, Result,
    model::{
        topology::{Cause, Note, Pending},
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;

use super::{
    draft::{Draft, Head, HeadState, pending_key, put_head},
    history::{self, Resolution},
};
use crate::Write;

/// The longest time that a confirmation may take, in milliseconds: a day.
pub const CONFIRM_MAX_MS: u64 = 86_400_000;
/// The shortest time that a confirmation may take, in milliseconds.
pub const CONFIRM_MIN_MS: u64 = 1_000;

/// Checks the time allowed for a confirmation. Errors: `InvalidArgument`.
pub fn check_time(confirm_ms: u64) -> Result<()> {
    if (CONFIRM_MIN_MS..=CONFIRM_MAX_MS).contains(&confirm_ms) {
        return Ok(());
    }
    let rule = format!("must be from {CONFIRM_MIN_MS} to {CONFIRM_MAX_MS} ms");
    Err(Error::invalid("confirm_within_ms", confirm_ms.to_string(), rule))
}

/// The change that waits for a confirmation, and its revision.
pub fn pending(view: &View) -> Result<Option<(u64, Pending)>> {
    let state = HeadState::read(view)?;
    Ok(state.head.pending.map(|pending| (state.revision, pending)))
}

/// Confirms the change at `revision`; 0: whichever waits. Errors: `Refused` if no change waits, if another one does, or if it is
/// too late.
pub fn confirm(view: &View, revision: u64, note: Note) -> Result<Write> {
    let state = HeadState::read(view)?;
    let too_late = |revision: u64| format!("the change at revision {revision} was not confirmed in time");
    let Some(_) = &state.head.pending else {
        if revision == 0 {
            return Err(Error::Refused("no change of the topology is waiting to be confirmed".into()));
        }
        return Err(Error::Refused(match history::resolution(view, revision)? {
            None => format!("no change of the topology was made at revision {revision}"),
            Some(Resolution { change: Cause::ApplyUnconfirmed(_), next: Some((at, next)) }) => match next {
                Cause::Confirm(_) => format!("the change at revision {revision} was confirmed at revision {at}"),
                Cause::Unconfirmed(_) => format!("{}, and was rolled back at revision {at}", too_late(revision)),
                _ => format!("the change at revision {revision} was undone at revision {at}, before it was confirmed"),
            },
            Some(_) => format!("the change at revision {revision} needs no confirmation"),
        }));
    };
    if revision != 0 && revision != state.revision {
        let text = format!(
            "the change that is waiting to be confirmed is the one at revision {}, not {revision}",
            state.revision
        );
        return Err(Error::Refused(text));
    }
    if view.record(&pending_key())?.is_none() {
        return Err(Error::Refused(format!("{}, and is being rolled back", too_late(state.revision))));
    }
    let mut guards = vec![state.guard()];
    guards.push(Compare::Exists { key: pending_key(), exists: true });
    let mut operations = vec![put_head(&Head::default()), Operation::Delete { key: pending_key() }];
    operations.extend(history::entries(&note, &Cause::Confirm(state.revision), vec![]));
    Ok(Write::guarded(guards, operations))
}

/// Restores the topology of an earlier revision; `None` if nothing differs and no change waits. A change that waits for a
/// confirmation ends with this, whatever the revision. Errors: `InvalidArgument` for a future revision.
pub fn rollback(view: &View, revision: u64, note: Note) -> Result<Option<Write>> {
    let mut draft = Draft::open_anyway(view)?;
    history::revert_to(&mut draft, view, revision)?;
    finish_rollback(draft, view, note, Cause::Rollback(revision))
}

/// The rollback of a change that was not confirmed in time; `None` if there is none.
pub fn overdue(view: &View) -> Result<Option<Write>> {
    let Some((revision, pending)) = pending(view)? else { return Ok(None) };
    if view.record(&pending_key())?.is_some() {
        return Ok(None);
    }
    let mut draft = Draft::open_anyway(view)?;
    history::revert_to(&mut draft, view, pending.before)?;
    let reason = format!("the change at revision {revision} was not confirmed within {} ms", pending.confirm_ms);
    finish_rollback(draft, view, Note { author: "meshstore".into(), reason }, Cause::Unconfirmed(pending.before))
}

fn finish_rollback(draft: Draft<'_>, view: &View, note: Note, cause: Cause) -> Result<Option<Write>> {
    let is_pending = draft.state().head.pending.is_some();
    let guard = draft.state().guard();
    let has_timer = view.record(&pending_key())?.is_some();
    let write = draft.finish(note.clone(), cause.clone())?;
    // A change that waits must end even if the topology does not differ.
    let mut write = match write {
        Some(write) => write,
        None if is_pending => {
            let mut operations = vec![put_head(&Head::default())];
            operations.extend(history::entries(&note, &cause, vec![]));
            Write::guarded(vec![guard], operations)
        }
        None => return Ok(None),
    };
    if has_timer {
        write.transaction.then.push(Operation::Delete { key: pending_key() });
    }
    Ok(Some(write))
}
