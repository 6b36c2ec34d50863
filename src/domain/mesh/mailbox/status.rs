//! Mailbox statistics: message counts, and the age of the oldest message.
//!
//! The counts come from the queue lengths that the core maintains. Until the [backfill] is done these miss some
//! messages, so each mailbox is scanned in full instead. No message can be claimed before then.

use std::collections::BTreeSet;

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::{
        health::Backlog,
        key::prefix_end,
        keyspace::{
            self, INDEX_MESSAGE_BLOCKED, INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_DEAD, INDEX_MESSAGE_DELAYED,
            INDEX_MESSAGE_PARKED, INDEX_MESSAGE_READY, INDEX_MESSAGE_TO,
        },
        mailbox::{MailboxStatus, MailboxTotals},
        mesh::{Page, PageRequest},
    },
};
use meshstore_core::{View, view::IndexEntry};

pub use super::Now;
use super::{
    backfill, discarded,
    entry::{self, Deliveries, IndexKey},
    receive::has_ended,
};
use crate::{
    check::check_length,
    list::{Pager, Range, successor},
    mesh::{message::index, table},
};

/// Maximum number of mailboxes that [`totals`] counts.
const MAX_COUNTED_MAILBOXES: usize = 10_000;

/// The status of a mailbox. The empty name has no messages.
pub fn status(view: &View, mailbox: &str, now: Now) -> Result<MailboxStatus> {
    let mut status = count_by_state(view, mailbox, now)?;
    if !mailbox.is_empty() {
        status.discarded = discarded::read(view, mailbox)?;
    }
    Ok(status)
}

/// The backlog of a mailbox, computed from its queue lengths alone.
pub(crate) fn backlog(view: &View, mailbox: &str) -> Result<Backlog> {
    let lengths = view.queue_lengths(mailbox.as_bytes())?;
    let dead_letters = lengths.of(INDEX_MESSAGE_DEAD);
    Ok(Backlog { messages: lengths.total() - dead_letters, parked: lengths.of(INDEX_MESSAGE_PARKED), dead_letters })
}

/// The status of a mailbox, without its counters of discarded messages.
pub(super) fn count_by_state(view: &View, mailbox: &str, now: Now) -> Result<MailboxStatus> {
    let mut status = MailboxStatus { mailbox: mailbox.into(), ..MailboxStatus::default() };
    let mut oldest = Oldest::default();
    if !backfill::is_done(view)? {
        visit(view, INDEX_MESSAGE_TO, index::mailbox(mailbox), |found| {
            status.ready += 1;
            oldest.add(view.record(&found.record_key)?.map_or(u64::MAX, |record| record.mod_revision), found);
            Ok(())
        })?;
        return Ok(MailboxStatus { oldest_age_ms: oldest.age_ms(view, now)?, ..status });
    }
    let lengths = view.queue_lengths(mailbox.as_bytes())?;
    status.ready = lengths.of(INDEX_MESSAGE_READY);
    status.delayed = lengths.of(INDEX_MESSAGE_DELAYED);
    status.dead_letters = lengths.of(INDEX_MESSAGE_DEAD);
    if status.ready > 0 {
        for first in entry::read(view, INDEX_MESSAGE_READY, &entry::full_range(mailbox), 1)? {
            oldest.add(IndexKey::of(view, &first)?.revision, first);
        }
    }
    if lengths.of(INDEX_MESSAGE_CLAIMED) > 0 {
        visit(view, INDEX_MESSAGE_CLAIMED, entry::full_range(mailbox), |claim| {
            let IndexKey { until_ms, revision, .. } = IndexKey::of(view, &claim)?;
            if until_ms > now.log_time_ms && !has_ended(view, Deliveries::decode(view, &claim.payload)?.lease)? {
                status.claimed += 1;
            } else {
                status.ready += 1;
            }
            oldest.add(revision, claim);
            Ok(())
        })?;
    }
    for ended in entry::ended_delays(mailbox, now).into_iter().filter(|_| lengths.of(INDEX_MESSAGE_DELAYED) > 0) {
        visit(view, INDEX_MESSAGE_DELAYED, ended, |due| {
            status.delayed -= 1;
            status.ready += 1;
            oldest.add(IndexKey::of(view, &due)?.revision, due);
            Ok(())
        })?;
    }
    status.blocked = lengths.of(INDEX_MESSAGE_BLOCKED);
    status.delayed += status.blocked + lengths.of(INDEX_MESSAGE_PARKED);
    Ok(MailboxStatus { oldest_age_ms: oldest.age_ms(view, now)?, ..status })
}

/// Calls `on_entry` with all entries of an index in a range.
fn visit(view: &View, index: u32, range: Range, mut on_entry: impl FnMut(IndexEntry) -> Result<()>) -> Result<()> {
    index::scan(view, index, range, |found| on_entry(found).map(|()| true))
}

/// The message with the lowest revision so far.
#[derive(Default)]
struct Oldest(Option<(u64, IndexEntry)>);

impl Oldest {
    fn add(&mut self, revision: u64, found: IndexEntry) {
        if self.0.as_ref().is_none_or(|(lowest, _)| revision < *lowest) {
            self.0 = Some((revision, found));
        }
    }

    fn age_ms(&self, view: &View, now: Now) -> Result<u64> {
        let Some((_, found)) = &self.0 else { return Ok(0) };
        Ok(view.record(&found.record_key)?.map_or(0, |record| now.wall_ms.saturating_sub(record.updated_at_ms)))
    }
}

/// The names of up to `limit` mailboxes with messages in `start..end`.
fn names(view: &View, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<Bytes>> {
    if backfill::is_done(view)? {
        return Ok(view.queues(start, end, limit)?.into_iter().map(|(name, _)| name).collect());
    }
    let mut names = Vec::new();
    let mut from = index::mailbox(&String::from_utf8_lossy(start)).start;
    while names.len() < limit {
        let first = view.entries(INDEX_MESSAGE_TO, &from, None, 1)?;
        let name = first.first().and_then(|found| index::first_name(&found.entry_key));
        let Some(name) = name.filter(|name| end.is_none_or(|end| name.as_bytes() < end)) else { break };
        from = index::mailbox(&format!("{name}\0")).start;
        names.push(name.into());
    }
    Ok(names)
}

/// A request for a page of the mailboxes that have messages, in order of their names.
#[derive(Debug)]
pub struct List {
    pager: Pager,
    with_discards: bool,
}

/// Requests a page of the mailboxes whose names have a prefix. `with_discards` adds the empty ones that have discarded mail.
///
/// Errors: `InvalidArgument`.
pub fn list(prefix: &str, with_discards: bool, page: &PageRequest) -> Result<List> {
    check_length("prefix", prefix.len(), limits::ID_BYTES)?;
    let range = Range { start: prefix.into(), end: prefix_end(prefix.as_bytes()) };
    Ok(List { pager: Pager::open(keyspace::QUEUE_LENGTHS, &prefix, range, page)?, with_discards })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page of the readable mailboxes. Errors: `InvalidArgument` for a cursor that this store did not issue.
    pub fn read(&self, view: &View, now: Now, is_readable: impl Fn(&str) -> bool) -> Result<Page<MailboxStatus>> {
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| {
            let mut found = BTreeSet::from_iter(names(view, start, end, limit)?);
            if self.with_discards {
                found.extend(discarded::names(view, start, end, limit)?);
            }
            Ok(found.into_iter().take(limit).map(|name| (name, ())).collect())
        };
        self.pager.read_filtered(view, fetch, |name, ()| {
            let mailbox = table::text(view, "mailbox", name.clone())?;
            if !is_readable(&mailbox) {
                return Ok(None);
            }
            Ok(Some((status(view, &mailbox, now)?, name.len())))
        })
    }
}

/// The names of the readable mailboxes with messages. The search stops once it has more than [`totals`] counts.
pub(super) fn readable_names(view: &View, is_readable: impl Fn(&str) -> bool) -> Result<Vec<String>> {
    let mut readable = Vec::new();
    let mut start = Vec::new();
    while readable.len() <= MAX_COUNTED_MAILBOXES {
        let batch = names(view, &start, None, limits::MAILBOX_BATCH)?;
        let Some(last) = batch.last() else { break };
        start = successor(last);
        for name in batch {
            readable.extend(Some(table::text(view, "mailbox", name)?).filter(|mailbox| is_readable(mailbox)));
        }
    }
    Ok(readable)
}

/// The totals over the readable mailboxes; `None` before the backfill is done, when counting would read every message. The empty
/// name must be readable only if all are.
pub fn totals(view: &View, now: Now, is_readable: impl Fn(&str) -> bool) -> Result<Option<MailboxTotals>> {
    if !backfill::is_done(view)? {
        return Ok(None);
    }
    let names = readable_names(view, &is_readable)?;
    let mut totals = MailboxTotals {
        partial: names.len() > MAX_COUNTED_MAILBOXES,
        discarded: discarded::totals(view, &is_readable)?,
        ..MailboxTotals::default()
    };
    for name in names.into_iter().take(MAX_COUNTED_MAILBOXES) {
        let status = count_by_state(view, &name, now)?;
        totals.mailboxes += 1;
        totals.ready += status.ready;
        totals.claimed += status.claimed;
        totals.delayed += status.delayed;
        totals.dead_letters += status.dead_letters;
        totals.max_depth = totals.max_depth.max(status.depth());
        totals.oldest_age_ms = totals.oldest_age_ms.max(status.oldest_age_ms);
    }
    Ok(Some(totals))
}
