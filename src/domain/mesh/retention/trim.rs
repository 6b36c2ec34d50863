//! Deletes the messages that the retention rules do not keep.
//!
//! A *pass* goes through the mailboxes that have a rule, in order of their names. For each it reads the index by receiver, to
//! count the messages and find those that are too old. If too many are left, it deletes [the oldest](super::oldest).
//! Each step reads a limited part, and each transaction deletes a limited number of messages. Its guards make sure that the
//! messages and the rule have not changed since they were read. A mailbox is read from a single view, so the deleted messages
//! were over the limit at one revision, even if the receiver deletes others in the meantime.
//!
//! A pass begins only if messages or rules have changed since the previous one, or if a message has become too old. After a pass
//! there is a pause, which is longer the more entries were read. So idle stores cause no work, and large ones use a small part of
//! one core.
//!
//! A message that is stored later also expires later. So a mailbox's records are not checked for age again until the
//! oldest one seen is due, and if no rule limits a count, new messages trigger no pass before they can be due. The
//! timestamps cached for this purpose can only delay a deletion. They are discarded when the clock is set back.

use std::{collections::BTreeMap, mem};

use meshstore_api::{
    Result,
    model::{
        Key, Record,
        mailbox::WhenFull,
        mesh::Retention,
        transaction::{Compare, Operation},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
    view::IndexEntry,
};

use super::{
    TABLE,
    oldest::{Arrival, MAX_QUEUED, Queue, Search},
};
use crate::{
    Write,
    ages::{AgeMarks, Ages},
    list::{Range, successor},
    mesh::{
        mailbox::{
            discarded::{Discards, Reason},
            settings,
        },
        message::{self, index},
    },
};

/// The shortest pause after a pass, and between checks whether a pass is needed, in milliseconds.
const PAUSE_MS: u64 = 1_000;
/// The pause grows by one millisecond per this many entries that were read.
const ENTRIES_PER_PAUSE_MS: u64 = 20;
/// Finding and opening a mailbox costs about as much as reading this many entries.
const ENTRIES_PER_MAILBOX: u64 = 4;
/// A step ends when it has read this many index entries.
const ENTRIES_PER_STEP: usize = 1_000;
/// How many index entries are read at once if their records are needed, too.
const RECORDS_PER_READ: usize = 100;
/// Limits for one transaction: messages, and their size in bytes. The last message may exceed it.
const MAX_BATCH_MESSAGES: usize = 500;
const MAX_BATCH_BYTES: usize = 8 << 20;
/// How long a write may take from being timestamped to being applied, in milliseconds. The message of a slower write
/// may be deleted late.
const IN_FLIGHT_MS: u64 = 5_000;
/// Max mailboxes for which the time of the oldest message is cached.
const MAX_CACHED_MAILBOXES: usize = 200_000;
/// How many rules are read at once.
const RULES_BATCH: usize = 500;

/// Applies the retention rules, pass by pass.
#[derive(Default)]
pub struct Trim {
    pass: Option<Pass>,
    /// The revisions of the latest changes, as of the start of the last pass.
    last_changes: Option<LastChanges>,
    /// When the next of the remaining messages becomes too old, by wall time.
    due_ms: Option<u64>,
    /// The earliest wall time at which a message that the last pass has not seen can be due for deletion.
    unseen_due_ms: u64,
    /// The wall time of the last step.
    wall_ms: u64,
    /// The cached queues of oldest messages that the last pass left, by mailbox.
    queues: BTreeMap<String, Queue>,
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

/// The limits that apply to a mailbox, and the revisions at which its own and the common settings were set; 0 if there are none.
#[derive(Clone, Copy)]
struct Rule {
    retention: Retention,
    own_revision: u64,
    common_revision: u64,
}

/// One pass through all mailboxes.
struct Pass {
    rules: BTreeMap<String, Rule>,
    marks: AgeMarks,
    /// The first mailbox name that was not examined yet.
    from: String,
    mailbox: Option<Mailbox>,
    examined: u64,
    due_ms: Option<u64>,
    /// The cached queues of the mailboxes that were not examined yet. Queues of mailboxes that no longer exist are
    /// dropped with the pass.
    earlier_queues: BTreeMap<String, Queue>,
    /// The queues for the next pass, and their total length.
    queues: BTreeMap<String, Queue>,
    queued: usize,
    /// The times of the oldest messages, by mailbox: as cached by the last pass, and as collected for the next.
    earlier_oldest_ms: BTreeMap<String, u64>,
    oldest_ms: BTreeMap<String, u64>,
}

/// A mailbox that is being examined.
struct Mailbox {
    name: String,
    /// The view from which it is read, and the ages when the view was opened.
    view: View,
    ages: Ages,
    /// Guards that fail if the rule has changed.
    guards: Vec<Compare>,
    retention: Retention,
    range: Range,
    /// The number of unexpired messages counted so far.
    unexpired: u64,
    /// Whether messages may be too old, so that the records must be read.
    checks_age: bool,
    /// When the oldest message that is not too old was stored, or an earlier time.
    oldest_ms: Option<u64>,
    phase: Phase,
    queue: Queue,
    /// The last arrival that was taken from the queue.
    last_dequeued: Option<Arrival>,
    /// The search that will refill the queue.
    search: Option<Search>,
}

/// How far the examination of a mailbox has progressed.
#[derive(Clone, Copy)]
enum Phase {
    /// Counting the messages, and deleting the expired ones.
    Counting,
    /// Deleting the oldest messages, of which `excess` are still above the limit.
    Trimming { excess: u64 },
}

/// Messages to delete in one transaction.
#[derive(Default)]
struct Batch {
    compares: Vec<Compare>,
    operations: Vec<Operation>,
    bytes: usize,
    discards: Discards,
}

impl Trim {
    /// Creates a sweep that uses `marks`, so that it also deletes messages whose timestamps are in the future.
    pub fn with_marks(marks: AgeMarks) -> Self {
        Self { marks, ..Self::default() }
    }
}

impl Sweep for Trim {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        if context.wall_ms < self.wall_ms {
            self.begin_anew();
        }
        self.wall_ms = context.wall_ms;
        if let Some(pass) = &mut self.pass {
            if let Some(step) = pass.step(context)? {
                return Ok(step);
            }
            let pause_ms = PAUSE_MS + pass.examined / ENTRIES_PER_PAUSE_MS;
            self.due_ms = pass.due_ms;
            self.queues = mem::take(&mut pass.queues);
            self.oldest_ms = mem::take(&mut pass.oldest_ms);
            self.pass = None;
            return Ok(Step::Rest(pause_ms));
        }
        if (context.account)(TABLE.scope()).count == 0 {
            self.begin_anew();
            return Ok(Step::Rest(PAUSE_MS));
        }
        let view = (context.view)()?;
        // A change that this view does not show yet leads to another pass.
        let last_change = |scope| (context.account)(scope).last_revision.min(view.revision());
        let last_changes =
            LastChanges { messages: last_change(message::TABLE.scope()), rules: last_change(TABLE.scope()) };
        let can_ignore_changes = self.last_changes.is_some_and(|seen| {
            seen.rules == last_changes.rules
                && (seen.messages == last_changes.messages || self.unseen_due_ms > context.wall_ms)
        });
        if can_ignore_changes && self.due_ms.is_none_or(|due_ms| due_ms > context.wall_ms) {
            return Ok(Step::Rest(PAUSE_MS));
        }
        let pass = Pass::begin(&view, self.marks.clone(), mem::take(&mut self.queues), mem::take(&mut self.oldest_ms))?;
        self.unseen_due_ms = context.wall_ms.saturating_add(pass.min_lifetime_ms()).saturating_sub(IN_FLIGHT_MS);
        self.pass = Some(pass);
        self.last_changes = Some(last_changes);
        Ok(Step::Next)
    }

    fn begin_anew(&mut self) {
        *self = Self::with_marks(self.marks.clone());
    }
}

impl Pass {
    fn begin(
        view: &View,
        marks: AgeMarks,
        earlier_queues: BTreeMap<String, Queue>,
        earlier_oldest_ms: BTreeMap<String, u64>,
    ) -> Result<Self> {
        let mut rules = BTreeMap::new();
        let mut start = Vec::new();
        let mut common = settings::Layer::default();
        let mut common_revision = 0;
        loop {
            let page = view.records(TABLE.scope(), &start, None, RULES_BATCH)?;
            let ended = page.len() < RULES_BATCH;
            for (key, record) in page {
                start = successor(&key.user_bytes());
                let name = String::from_utf8_lossy(&key.user_bytes()).into_owned();
                let own = settings::decode(view, &record)?;
                // The empty name comes first.
                if name.is_empty() {
                    common = own.clone();
                    common_revision = record.mod_revision;
                }
                let settings = settings::inherit(&common, &own);
                // A mailbox that refuses senders drops nothing, even if its limit was lowered.
                let max_count = settings.max_messages.filter(|_| settings.when_full == WhenFull::DropOldest);
                let retention = Retention { max_age_ms: settings.max_age_ms, max_count };
                rules.insert(name, Rule { retention, own_revision: record.mod_revision, common_revision });
            }
            if ended {
                return Ok(Self {
                    rules,
                    marks,
                    from: String::new(),
                    mailbox: None,
                    examined: 0,
                    due_ms: None,
                    earlier_queues,
                    queues: BTreeMap::new(),
                    queued: 0,
                    earlier_oldest_ms,
                    oldest_ms: BTreeMap::new(),
                });
            }
        }
    }

    /// The minimum time for which any rule keeps a new message, in milliseconds. It is 0 if a rule limits the count.
    fn min_lifetime_ms(&self) -> u64 {
        let lifetime_ms = |Rule { retention, .. }: &Rule| match retention.max_count {
            Some(_) => 0,
            None => retention.max_age_ms.unwrap_or(u64::MAX),
        };
        self.rules.values().map(lifetime_ms).min().unwrap_or(u64::MAX)
    }

    /// The next step; `None` if the pass is complete. A step costs a thread and a log entry, so small mailboxes share one.
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Option<Step>> {
        let max_examined = self.examined + ENTRIES_PER_STEP as u64;
        let mut batch = Batch::default();
        while self.examined < max_examined && !batch.is_full() {
            if self.mailbox.is_none() && !self.open_next(context)? {
                return batch.into_proposal(context);
            }
            self.advance(context, &mut batch)?;
        }
        Ok(batch.into_proposal(context)?.or(Some(Step::Next)))
    }

    /// Opens the next mailbox. Returns whether there is one.
    fn open_next(&mut self, context: &SweepContext<'_>) -> Result<bool> {
        self.mailbox = self.next_mailbox((context.view)()?, context.wall_ms)?;
        let Some(mailbox) = &mut self.mailbox else { return Ok(false) };
        self.examined += ENTRIES_PER_MAILBOX;
        mailbox.queue = self.earlier_queues.remove(&mailbox.name).unwrap_or_default();
        if let Some(oldest_ms) = self.earlier_oldest_ms.remove(&mailbox.name) {
            mailbox.use_cached_oldest(oldest_ms);
        }
        Ok(true)
    }

    /// Examines a part of the open mailbox, and closes it if nothing is left.
    fn advance(&mut self, context: &SweepContext<'_>, batch: &mut Batch) -> Result<()> {
        let Some(mailbox) = &mut self.mailbox else { return Ok(()) };
        let before = batch.operations.len();
        let is_done = match mailbox.phase {
            Phase::Counting => mailbox.count_and_expire(batch, &mut self.examined)?,
            Phase::Trimming { excess } => mailbox.trim(excess, &(context.view)()?, batch, &mut self.examined)?,
        };
        let messages = batch.operations.len() - before;
        if messages > 0 {
            tracing::debug!(messages, "messages that are no longer kept");
            batch.compares.extend_from_slice(&mailbox.guards);
        }
        if let Some(mailbox) = self.mailbox.take_if(|_| is_done) {
            let due_ms = mailbox.oldest_ms.and_then(|oldest_ms| mailbox.expiry_ms(oldest_ms));
            self.due_ms = self.due_ms.into_iter().chain(due_ms).min();
            let Mailbox { name, queue, oldest_ms, .. } = mailbox;
            self.from = format!("{name}\0");
            if let Some(oldest_ms) = oldest_ms.filter(|_| self.oldest_ms.len() < MAX_CACHED_MAILBOXES) {
                self.oldest_ms.insert(name.clone(), oldest_ms);
            }
            self.save_queue(name, queue);
        }
        Ok(())
    }

    /// Keeps as much of a queue for the next pass as fits.
    fn save_queue(&mut self, mailbox: String, mut queue: Queue) {
        queue.truncate(MAX_QUEUED - self.queued);
        if !queue.is_empty() {
            queue.shrink_to_fit();
            self.queued += queue.len();
            self.queues.insert(mailbox, queue);
        }
    }

    /// The next mailbox to examine. If there is a common rule, that is the next one with messages, otherwise the next one with a
    /// rule.
    fn next_mailbox(&self, view: View, wall_ms: u64) -> Result<Option<Mailbox>> {
        let ages = self.marks.ages(&view, wall_ms)?;
        let Some(common) = self.rules.get("") else {
            let next = self.rules.range(self.from.clone()..).next();
            return Ok(next.map(|(name, rule)| Mailbox::open(name.clone(), *rule, view, ages)));
        };
        let first = index::by_receiver(&view, &index::mailbox(&self.from).start, None, 1)?;
        let name = first.first().and_then(|entry| index::first_name(&entry.entry_key));
        Ok(name.map(|name| {
            let rule = self.rules.get(&name).copied().unwrap_or(Rule { own_revision: 0, ..*common });
            Mailbox::open(name, rule, view, ages)
        }))
    }
}

impl Mailbox {
    /// Opens a mailbox for examination.
    fn open(name: String, rule: Rule, view: View, ages: Ages) -> Self {
        let guards = vec![
            Compare::written_at(TABLE.scope().key(name.as_bytes()), rule.own_revision),
            Compare::written_at(TABLE.scope().key(b""), rule.common_revision),
        ];
        let range = index::mailbox(&name);
        Self {
            name,
            view,
            ages,
            guards,
            retention: rule.retention,
            range,
            unexpired: 0,
            checks_age: rule.retention.max_age_ms.is_some(),
            oldest_ms: None,
            phase: Phase::Counting,
            queue: Queue::new(),
            last_dequeued: None,
            search: None,
        }
    }

    /// When a message that was stored at `stored_ms` becomes too old; `None` if never.
    fn expiry_ms(&self, stored_ms: u64) -> Option<u64> {
        self.retention.max_age_ms.map(|age_ms| stored_ms.saturating_add(age_ms))
    }

    /// Uses the result of an earlier pass: no message was stored before `oldest_ms`. If that is recent enough, the age
    /// check is skipped.
    fn use_cached_oldest(&mut self, oldest_ms: u64) {
        if self.expiry_ms(oldest_ms).is_some_and(|expiry_ms| expiry_ms > self.ages.now_ms()) {
            self.checks_age = false;
            self.oldest_ms = Some(oldest_ms);
        }
    }

    /// Whether a message is too old. Such a message is deleted during the counting phase, although the view still shows
    /// it.
    fn has_expired(&self, record: &Record) -> bool {
        self.retention
            .max_age_ms
            .is_some_and(|age_ms| self.stored_ms(record).saturating_add(age_ms) <= self.ages.now_ms())
    }

    /// The time from which the age of a message counts.
    fn stored_ms(&self, record: &Record) -> u64 {
        self.ages.written_at_ms(record.mod_revision, record.updated_at_ms)
    }

    /// The next index entries, and whether these are the last.
    fn page(&self, batch_size: usize) -> Result<(Vec<IndexEntry>, bool)> {
        let page = index::by_receiver(&self.view, &self.range.start, self.range.end.as_deref(), batch_size)?;
        let is_last_page = page.len() < batch_size;
        Ok((page, is_last_page))
    }

    /// Counts the next page of messages, and adds the expired ones to `batch`. Returns whether this pass has finished
    /// the mailbox.
    fn count_and_expire(&mut self, batch: &mut Batch, examined: &mut u64) -> Result<bool> {
        if !self.checks_age && self.retention.max_count.is_none() {
            return Ok(true);
        }
        let page_size = if self.checks_age { RECORDS_PER_READ } else { ENTRIES_PER_STEP };
        let (page, is_last_page) = self.page(page_size)?;
        for entry in page {
            *examined += 1;
            self.range.start = successor(&entry.position);
            if !self.checks_age {
                self.unexpired += 1;
                continue;
            }
            let Some(record) = self.view.record_without_entries(&entry.record_key)? else { continue };
            if !self.has_expired(&record) {
                self.oldest_ms = self.oldest_ms.into_iter().chain([self.stored_ms(&record)]).min();
                self.unexpired += 1;
                continue;
            }
            let reason = Reason::MaxAge(self.retention.max_age_ms.unwrap_or_default());
            batch.discards.add(&self.view, (&entry.record_key, &record), &self.name, reason)?;
            batch.add(entry.record_key, &record);
            if batch.is_full() {
                return Ok(false);
            }
        }
        let excess = self.retention.max_count.map_or(0, |count| self.unexpired.saturating_sub(count));
        if is_last_page && excess > 0 {
            self.phase = Phase::Trimming { excess };
        }
        Ok(is_last_page && excess == 0)
    }

    /// Adds some of the oldest messages above the limit to `batch`, skipping any that have changed in the view
    /// `newest`. Returns whether this pass has finished the mailbox.
    fn trim(&mut self, mut excess: u64, newest: &View, batch: &mut Batch, examined: &mut u64) -> Result<bool> {
        if self.queue.is_empty() && !self.refill(examined)? {
            return Ok(false);
        }
        let is_exhausted = self.queue.is_empty();
        for _ in 0..RECORDS_PER_READ {
            let Some(arrival) = self.queue.pop_front() else { break };
            *examined += 1;
            self.last_dequeued = Some(arrival.clone());
            let record = self.view.record(&arrival.key)?.filter(|record| record.mod_revision == arrival.revision);
            let Some(record) = record.filter(|record| !self.has_expired(record)) else { continue };
            excess -= 1;
            // Receivers also delete the oldest messages. Skip those that have changed: their guards would fail, and every pass
            // could lose that race and restart.
            let is_unchanged = newest.revision() == self.view.revision()
                || newest.record(&arrival.key)?.is_some_and(|record| record.mod_revision == arrival.revision);
            if is_unchanged {
                let reason = Reason::MaxMessages(self.retention.max_count.unwrap_or_default());
                batch.discards.add(&self.view, (&arrival.key, &record), &self.name, reason)?;
                batch.add(arrival.key, &record);
            }
            if batch.is_full() || excess == 0 {
                break;
            }
        }
        self.phase = Phase::Trimming { excess };
        Ok(excess == 0 || is_exhausted)
    }

    /// Reads some records in search of the next arrivals. Returns true once the search is complete and has refilled the queue.
    fn refill(&mut self, examined: &mut u64) -> Result<bool> {
        let mut search = self.search.take().unwrap_or_else(|| {
            self.range = index::mailbox(&self.name);
            Search::new(self.last_dequeued.clone(), MAX_QUEUED)
        });
        let (page, is_last_page) = self.page(RECORDS_PER_READ)?;
        for entry in page {
            *examined += 1;
            self.range.start = successor(&entry.position);
            if let Some(record) = self.view.record(&entry.record_key)? {
                search.add(&entry.record_key, &record);
            }
        }
        if is_last_page {
            self.queue = search.finish();
        } else {
            self.search = Some(search);
        }
        Ok(is_last_page)
    }
}

impl Batch {
    /// Adds the deletion of a message.
    fn add(&mut self, key: Key, record: &Record) {
        self.compares.push(Compare::written_at(key.clone(), record.mod_revision));
        self.operations.push(Operation::Delete { key });
        self.bytes += record.value.len();
    }

    fn is_full(&self) -> bool {
        self.operations.len() >= MAX_BATCH_MESSAGES || self.bytes >= MAX_BATCH_BYTES
    }

    fn into_proposal(self, context: &SweepContext<'_>) -> Result<Option<Step>> {
        if self.operations.is_empty() {
            return Ok(None);
        }
        let mut write = Write::guarded(self.compares, self.operations);
        self.discards.add_to(&(context.view)()?, &mut write)?;
        Ok(Some(Step::Propose(write.guards, write.transaction)))
    }
}
