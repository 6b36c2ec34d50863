//! The leader's sweep that drops recorded changes that precede the start of their history or exceed its limits.

use std::collections::BTreeMap;

use meshstore_api::{
    Result, limits,
    model::{
        ScopeId,
        history::HistoryLimits,
        key::successor,
        transaction::{Compare, Operation, Transaction},
    },
};
use meshstore_core::{
    View,
    constants::{DELETES, DROPPED_CHANGES_BYTES},
    epoch,
    history::{self, History, Start},
    sweep::{Step, Sweep, SweepContext},
};

use super::{definitions_of, holds_definitions};
use crate::ages::{AgeMarks, Ages};

/// The pause after a pass that found nothing to drop.
const IDLE_PAUSE_MS: u64 = 1_000;

/// Visits the histories in turn, with at most one proposal for each in a pass.
#[derive(Default)]
pub struct Trim {
    /// The key of the next history.
    next: Vec<u8>,
    /// Whether this pass has left work for the next pass.
    has_backlog: bool,
    /// For each history, a revision before which it has no changes. Searching from there skips over few tombstones.
    first_revisions: BTreeMap<ScopeId, u64>,
    marks: AgeMarks,
}

impl Sweep for Trim {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let view = (context.view)()?;
        let records = view.records(history::SCOPE, &self.next, None, limits::PAGE_DEFAULT)?;
        for (key, record) in &records {
            self.next = successor(&key.user_bytes());
            let history = History::decode(&view, key, record)?;
            let operations = self.operations(context, &view, history)?;
            if !operations.is_empty() {
                let guard = match holds_definitions(history.scope) {
                    true => Compare::unchanged_since(history::SCOPE, view.revision()),
                    false => Compare::written_at(key.clone(), record.mod_revision),
                };
                return Ok(Step::Propose(vec![guard], Transaction::blind(operations)));
            }
        }
        if records.len() == limits::PAGE_DEFAULT {
            return Ok(Step::Next);
        }
        self.next.clear();
        if self.first_revisions.len() > limits::SCOPES as usize {
            self.first_revisions.clear();
        }
        Ok(if std::mem::take(&mut self.has_backlog) { Step::Next } else { Step::Rest(IDLE_PAUSE_MS) })
    }

    fn begin_anew(&mut self) {
        self.next.clear();
    }
}

impl Trim {
    /// Creates a sweep that uses `marks`, so that it also drops changes whose timestamps are in the future.
    pub fn with_marks(marks: AgeMarks) -> Self {
        Self { marks, ..Self::default() }
    }

    fn operations(&mut self, context: &SweepContext<'_>, view: &View, history: History) -> Result<Vec<Operation>> {
        let scope = history.scope;
        let mut unneeded_until = history.start.revision;
        if holds_definitions(scope) && !history.is_stopped() {
            let Some(oldest) = oldest_start_defined_in(view, scope)? else { return Ok(history.stop().into()) };
            unneeded_until = unneeded_until.max(oldest);
        }
        let known_empty_before = self.first_revisions.entry(scope).or_default();
        let first = history.first_change_from(view, *known_empty_before)?.map(|first| first.revision);
        *known_empty_before = first.unwrap_or(view.revision() + 1);
        let Some(from) = first else {
            let forget = Operation::Delete { key: history::record_key(scope) };
            return Ok(history.is_stopped().then_some(forget).into_iter().collect());
        };
        let ages = self.marks.ages(view, context.wall_ms)?;
        let Some(last) = self.last_due(context, view, &ages, history, from, unneeded_until)? else { return Ok(vec![]) };
        let until = last.revision;
        let mut operations = vec![Operation::DropChanges { scope, from, until }];
        if until > history.start.revision {
            let mut compacted = history.compacted(view, until)?;
            // Compaction never moves the start time back, so a start time in the future would make all reads by time
            // fail until then.
            if ages.now_ms() > 0 && ages.is_future(compacted.start.at_ms) {
                compacted.start.at_ms = ages.written_at_ms(until, last.at_ms);
            }
            operations.push(compacted.put());
        }
        Ok(operations)
    }

    /// The last change to drop in one step; `None` if none is due.
    fn last_due(
        &mut self,
        context: &SweepContext<'_>,
        view: &View,
        ages: &Ages,
        history: History,
        from: u64,
        unneeded_until: u64,
    ) -> Result<Option<Start>> {
        let HistoryLimits { max_age_ms, max_bytes, max_revisions } = history.limits;
        let oldest_revision = if max_revisions > 0 { epoch::revision_before(view, max_revisions)? } else { 0 };
        let stored_bytes = (context.account)(history::changes_scope(history.scope)).bytes;
        let mut last = None;
        let mut count = 0;
        let mut bytes = 0;
        history.scan(view, from, |change| {
            let is_due = change.revision <= unneeded_until
                || (max_age_ms > 0 && ages.age_ms(change.revision, change.at_ms) > max_age_ms)
                || (max_bytes > 0 && stored_bytes.saturating_sub(bytes) > max_bytes)
                || change.revision < oldest_revision;
            if !is_due {
                return Ok(false);
            }
            last = Some(Start { revision: change.revision, at_ms: change.at_ms });
            count += 1;
            bytes += change.bytes;
            let is_full = count == DELETES || bytes >= DROPPED_CHANGES_BYTES as u64;
            self.has_backlog |= is_full;
            Ok(!is_full)
        })?;
        Ok(last)
    }
}

/// The earliest start of the histories that need these definitions; `None` if there is none.
pub(super) fn oldest_start_defined_in(view: &View, definitions: ScopeId) -> Result<Option<u64>> {
    let dependents =
        History::all(view)?.into_iter().filter(|history| definitions_of(history.scope) == Some(definitions));
    Ok(dependents.map(|history| history.start.revision).min())
}
