//! The history stage of an [erasure](crate::erasure): compacts all histories, and waits until [`Trim`](super::Trim) has
//! dropped their changes.

use meshstore_api::{Result, limits, model::ScopeId};
use meshstore_core::{
    View,
    history::{self, History},
};

use super::{compact_in, holds_definitions, trim::oldest_start_defined_in};
use crate::{Write, erasure_state::Progress};

pub(crate) fn erase(view: &View, until: u64, is_retained: impl Fn(ScopeId) -> bool) -> Result<Progress> {
    let mut to_compact = Vec::new();
    let mut has_garbage = false;
    for (key, record) in view.records(history::SCOPE, &[], None, usize::MAX)? {
        let history = History::decode(view, &key, &record)?;
        let Some(oldest) = history.first_change_from(view, 0)?.filter(|oldest| oldest.revision <= until) else {
            continue;
        };
        let mut needed_after = history.start.revision;
        if holds_definitions(history.scope) {
            needed_after = needed_after.max(oldest_start_defined_in(view, history.scope)?.unwrap_or(until));
        }
        has_garbage |= oldest.revision <= needed_after;
    }
    for History { scope, start, .. } in History::all(view)? {
        if start.revision < until
            && !holds_definitions(scope)
            && !is_retained(scope)
            && to_compact.len() < limits::PAGE_DEFAULT
        {
            to_compact.push(scope);
        }
    }
    if to_compact.is_empty() {
        return Ok(if has_garbage { Progress::Wait } else { Progress::Done });
    }
    let mut write = Write::guarded(vec![], vec![]);
    compact_in(&mut write, view, &to_compact, until)?;
    Ok(Progress::Write(write.guards, write.transaction.then))
}
