//! Deletes the messages that the retention rules do not keep.
//!
//! A *pass* finds the mailboxes that are due, without reading a message: by the lengths that the core counts, and by the cached time
//! of each mailbox's oldest message. These mailboxes then take turns, one transaction each, until their [excess](super::excess) is
//! gone. Passes go on meanwhile, so a mailbox that is never done holds up no other.
//!
//! A pass begins only if messages or rules have changed since the previous one, or if a message has become too old. A message that is
//! stored later also expires later. So if no rule limits a count, new messages trigger no pass before they can be due. The cached
//! times can only delay a deletion, and are discarded when the clock is set back.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
};

use meshstore_api::{
    Result,
    model::{keyspace::INDEX_MESSAGE_CLAIMED, mesh::Retention},
};
use meshstore_core::{
    View,
    queue::QueueLengths,
    sweep::{Step, Sweep, SweepContext},
};

use super::{
    TABLE,
    excess::{Batch, MAX_BATCH_MESSAGES, Mailbox},
    rules::{self, Rules},
};
use crate::{
    ages::{AgeMarks, Ages},
    mesh::{
        mailbox::oldest::{self, Arrival, MAX_ARRIVALS},
        message,
    },
};

/// The shortest pause between two passes, and between checks whether one is needed, in milliseconds.
const PAUSE_MS: u64 = 1_000;
/// The pause grows by one millisecond per this many mailboxes.
const MAILBOXES_PER_PAUSE_MS: u64 = 20;
/// How many mailboxes a step screens, and how many that are due it examines.
const SCREENED_PER_STEP: usize = 1_000;
const EXAMINED_PER_STEP: usize = 250;
/// How long a write may take from being timestamped to being applied, in milliseconds. The message of a slower write
/// may be deleted late.
const IN_FLIGHT_MS: u64 = 5_000;
/// Max mailboxes for which the time of the oldest message is cached.
const MAX_CACHED_MAILBOXES: usize = 200_000;

/// Applies the retention rules.
#[derive(Default)]
pub struct Trim {
    pass: Option<Pass>,
    /// The pause after the last pass, and the wall time at which it ends, unless the sweep has rested since.
    pause_ms: u64,
    paused_until_ms: u64,
    /// The revisions of the latest changes, as of the start of the last pass.
    last_changes: Option<LastChanges>,
    /// When the next of the remaining messages becomes too old, by wall time.
    due_ms: Option<u64>,
    /// The earliest wall time at which a message that the last pass has not seen can be due for deletion.
    unseen_due_ms: u64,
    /// The wall time of the last step.
    wall_ms: u64,
    /// The mailboxes that wait for their turn, in order and as a set.
    turns: VecDeque<String>,
    waiting: BTreeSet<String>,
    /// The results of expensive searches for the oldest messages, by mailbox.
    arrivals: BTreeMap<String, VecDeque<Arrival>>,
    /// For each mailbox, a lower bound on the wall time at which its messages were stored.
    oldest_ms: BTreeMap<String, u64>,
    marks: AgeMarks,
}

/// The revisions of the last change to any message and to any rule.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LastChanges {
    messages: u64,
    rules: u64,
}

/// One pass through all mailboxes that have a limit.
struct Pass {
    rules: Rules,
    /// The first mailbox name that was not screened yet.
    from: String,
    screened: u64,
}

impl Sweep for Trim {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        if (context.account)(TABLE.scope()).count == 0 {
            self.begin_anew();
            return Ok(Step::Rest(PAUSE_MS));
        }
        if context.wall_ms < self.wall_ms {
            self.begin_anew();
        }
        self.wall_ms = context.wall_ms;
        let view = (context.view)()?;
        if self.pass.is_none() && self.paused_until_ms <= context.wall_ms {
            self.begin_pass_if_needed(context, &view)?;
        }
        self.screen(&view)?;
        let batch = self.take_turns(&view)?;
        if batch.len() > 0 {
            tracing::debug!(messages = batch.len(), "messages that are no longer kept");
            return batch.into_write(&view).map(Step::from);
        }
        if self.pass.is_some() || !self.turns.is_empty() {
            return Ok(Step::Next);
        }
        self.paused_until_ms = 0;
        Ok(Step::Rest(PAUSE_MS.max(mem::take(&mut self.pause_ms))))
    }

    fn after_failure(&mut self) {
        self.last_changes = None;
    }

    fn begin_anew(&mut self) {
        *self = Self::with_marks(self.marks.clone());
    }
}

impl Trim {
    /// Creates a sweep that uses `marks`, so that it also deletes messages whose timestamps are in the future.
    pub fn with_marks(marks: AgeMarks) -> Self {
        Self { marks, ..Self::default() }
    }

    fn begin_pass_if_needed(&mut self, context: &SweepContext<'_>, view: &View) -> Result<()> {
        // A change that this view does not show yet leads to another pass.
        let last_change = |scope| (context.account)(scope).last_revision.min(view.revision());
        let last_changes =
            LastChanges { messages: last_change(message::TABLE.scope()), rules: last_change(TABLE.scope()) };
        let can_ignore_changes = self.last_changes.is_some_and(|seen| {
            seen.rules == last_changes.rules
                && (seen.messages == last_changes.messages || self.unseen_due_ms > context.wall_ms)
        });
        if can_ignore_changes && self.due_ms.is_none_or(|due_ms| due_ms > context.wall_ms) {
            return Ok(());
        }
        let rules = Rules::read(view)?;
        self.unseen_due_ms = context.wall_ms.saturating_add(rules.min_lifetime_ms()).saturating_sub(IN_FLIGHT_MS);
        self.last_changes = Some(last_changes);
        self.due_ms = None;
        if self.oldest_ms.len() >= MAX_CACHED_MAILBOXES {
            // Some of these mailboxes may no longer exist.
            self.oldest_ms.clear();
        }
        self.pass = Some(Pass { rules, from: String::new(), screened: 0 });
        Ok(())
    }

    /// Continues the pass, if there is one, and queues the mailboxes that may have an excess.
    fn screen(&mut self, view: &View) -> Result<()> {
        let Some(mut pass) = self.pass.take() else { return Ok(()) };
        let mailboxes = pass.next_mailboxes(view)?;
        let is_last_page = mailboxes.len() < SCREENED_PER_STEP;
        for (mailbox, length) in mailboxes {
            let retention = pass.rules.of(&mailbox);
            let expiry_ms =
                expiry_ms(retention, self.oldest_ms.get(&mailbox).copied().unwrap_or(0)).filter(|_| length > 0);
            if retention.max_count.is_some_and(|count| length > count) || expiry_ms.is_some_and(|ms| ms <= self.wall_ms)
            {
                self.queue(mailbox);
            } else {
                self.expect(expiry_ms);
            }
        }
        if is_last_page {
            self.pause_ms = PAUSE_MS + pass.screened / MAILBOXES_PER_PAUSE_MS;
            self.paused_until_ms = self.wall_ms.saturating_add(self.pause_ms);
        } else {
            self.pass = Some(pass);
        }
        Ok(())
    }

    fn queue(&mut self, mailbox: String) {
        if self.waiting.insert(mailbox.clone()) {
            self.turns.push_back(mailbox);
        }
    }

    /// Makes sure that there is a pass at this wall time.
    fn expect(&mut self, due_ms: Option<u64>) {
        self.due_ms = self.due_ms.into_iter().chain(due_ms).min();
    }

    /// The deletions of the next mailboxes. Small ones share a transaction. One with consumers has its own, since it may lose a race.
    fn take_turns(&mut self, view: &View) -> Result<Batch> {
        let mut batch = Batch::default();
        if self.turns.is_empty() {
            return Ok(batch);
        }
        let ages = self.marks.ages(view, self.wall_ms)?;
        for _ in 0..self.turns.len().min(EXAMINED_PER_STEP) {
            let Some(next) = self.turns.front() else { break };
            let lengths = view.queue_lengths(next.as_bytes())?;
            let has_consumers = lengths.of(INDEX_MESSAGE_CLAIMED) > 0;
            if has_consumers && batch.len() > 0 {
                break;
            }
            let Some(mailbox) = self.turns.pop_front() else { break };
            self.waiting.remove(&mailbox);
            self.take_turn(view, &ages, mailbox, &lengths, &mut batch)?;
            if batch.is_full() || (has_consumers && batch.len() > 0) {
                break;
            }
        }
        Ok(batch)
    }

    /// Adds a mailbox's excess to `batch`, and queues the mailbox again if more is left.
    fn take_turn(
        &mut self,
        view: &View,
        ages: &Ages,
        name: String,
        lengths: &QueueLengths,
        batch: &mut Batch,
    ) -> Result<()> {
        let (retention, guards) = rules::guarded(view, &name)?;
        let mut oldest = match self.arrivals.remove(&name) {
            Some(cached) => cached,
            None => oldest::find(view, &name, lengths, MAX_BATCH_MESSAGES)?,
        };
        let before = batch.len();
        let findings =
            Mailbox { view, ages, name: &name, retention, length: lengths.total() }.examine(&mut oldest, batch)?;
        let has_claimed = findings.claimed.len() > 0;
        let has_unclaimed = batch.len() > before;
        if has_claimed && !has_unclaimed {
            *batch = findings.claimed;
        }
        if batch.len() > before {
            batch.guard(guards);
        }
        if let Some(oldest_ms) = findings.oldest_ms {
            self.expect(expiry_ms(retention, oldest_ms));
            if self.oldest_ms.len() < MAX_CACHED_MAILBOXES {
                self.oldest_ms.insert(name.clone(), oldest_ms);
            }
        }
        let is_used_up = !findings.is_complete && !batch.is_full();
        if !is_used_up {
            self.cache_arrivals(&name, oldest);
        }
        // Claimed messages get one attempt, after all others.
        let has_more = if has_claimed { has_unclaimed } else { !findings.is_complete };
        if has_more {
            self.queue(name);
        }
        Ok(())
    }

    /// Keeps the result of a search, if it would be expensive to repeat.
    fn cache_arrivals(&mut self, mailbox: &str, oldest: VecDeque<Arrival>) {
        if oldest.len() <= 2 * MAX_BATCH_MESSAGES {
            return;
        }
        if self.arrivals.values().map(VecDeque::len).sum::<usize>() > 2 * MAX_ARRIVALS {
            self.arrivals.clear();
        }
        self.arrivals.insert(mailbox.to_owned(), oldest);
    }
}

impl Pass {
    /// The next mailboxes with their lengths: of all that have mail if there is a common limit, otherwise of those with settings.
    fn next_mailboxes(&mut self, view: &View) -> Result<Vec<(String, u64)>> {
        let mut mailboxes = Vec::new();
        if self.rules.common == Retention::default() {
            for name in self.rules.own.range(self.from.clone()..).map(|(name, _)| name).take(SCREENED_PER_STEP) {
                mailboxes.push((name.clone(), view.queue_lengths(name.as_bytes())?.total()));
            }
        } else {
            let queues = view.queues(self.from.as_bytes(), None, SCREENED_PER_STEP)?;
            mailboxes.extend(
                queues.iter().map(|(name, lengths)| (String::from_utf8_lossy(name).into_owned(), lengths.total())),
            );
        }
        if let Some((last, _)) = mailboxes.last() {
            self.from = format!("{last}\0");
        }
        self.screened += mailboxes.len() as u64;
        Ok(mailboxes)
    }
}

/// When a message that was stored at `stored_ms` becomes too old; `None` if never.
fn expiry_ms(retention: Retention, stored_ms: u64) -> Option<u64> {
    retention.max_age_ms.map(|age_ms| stored_ms.saturating_add(age_ms))
}
