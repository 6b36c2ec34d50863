//! The accounts of discarded messages, which no consumer will receive: counters for each mailbox, and a log of the latest discards
//! with their reasons. The transaction that discards a message writes both.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    limits,
    model::{
        Key, Record, ScopeId,
        keyspace::{self, INDEX_DISCARD_MESSAGE},
        mailbox::DiscardedMail,
        transaction::{Compare, Operation, Put, Transaction},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use super::{entry, topics};
use crate::{
    Write,
    erasure_state::{Erasure, Progress},
    list::successor,
    mesh::message::{self, index, record::MessageRecord},
};

const SCOPE: ScopeId = ScopeId::new(keyspace::DISCARDED_MAIL, keyspace::NO_SCOPE);
const LOG: ScopeId = ScopeId::new(keyspace::DISCARDED_MAIL, 1);
/// The name under which all mailboxes are counted together.
const ALL_MAILBOXES: &str = "";
/// Most missed copies of publications that one transaction logs. All are counted.
const LOGGED_MISSES: usize = 256;
/// The pause between two checks of the log's length, in milliseconds.
const PAUSE_MS: u64 = 1_000;

/// The counters. The numbers are frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Dropped = 1,
    Expired = 2,
    Missed = 3,
}

const CAUSES: [Cause; 3] = [Cause::Dropped, Cause::Expired, Cause::Missed];

/// The rule by which a message was discarded. Frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::mesh) enum Reason {
    /// Its own expiry.
    TimeToLive,
    /// The mailbox's `max_age_ms`.
    MaxAge(u64),
    /// The mailbox's `max_messages`.
    MaxMessages(u64),
    /// A purge by this principal.
    Purge(String),
    /// The remaining reasons are why a subscriber has missed a publication.
    Full,
    DelayOutlastsMaxAge,
    Denied,
    Suspended,
}

impl Reason {
    /// `None` for a purge, which is no loss.
    pub(super) fn cause(&self) -> Option<Cause> {
        match self {
            Self::TimeToLive | Self::MaxAge(_) => Some(Cause::Expired),
            Self::MaxMessages(_) => Some(Cause::Dropped),
            Self::Purge(_) => None,
            Self::Full | Self::DelayOutlastsMaxAge | Self::Denied | Self::Suspended => Some(Cause::Missed),
        }
    }
}

/// A record of the log. Frozen.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Discard {
    pub(super) mailbox: String,
    pub(super) sender: String,
    pub(super) origin: String,
    pub(super) hops: u32,
    pub(super) reason: Reason,
}

fn key(cause: Cause, mailbox: &str) -> Key {
    SCOPE.key(&[&[cause as u8], mailbox.as_bytes()].concat())
}

/// The discards of one transaction.
#[derive(Debug, Default)]
pub(in crate::mesh) struct Discards {
    increments: BTreeMap<Key, i64>,
    log: Vec<Operation>,
}

impl Discards {
    /// Accounts for a stored message that the transaction deletes from a mailbox.
    pub(in crate::mesh) fn add(
        &mut self,
        view: &View,
        (key, record): (&Key, &Record),
        mailbox: &str,
        reason: Reason,
    ) -> Result<()> {
        let id = String::from_utf8_lossy(&key.user_bytes()).into_owned();
        self.add_message(&id, &MessageRecord::decode(view, key, record)?, mailbox, reason);
        Ok(())
    }

    /// Accounts for a message that will not be delivered from a mailbox.
    pub(super) fn add_message(&mut self, id: &str, message: &MessageRecord, mailbox: &str, reason: Reason) {
        let cause = reason.cause();
        for key in cause.into_iter().flat_map(|cause| [key(cause, mailbox), key(cause, ALL_MAILBOXES)]) {
            *self.increments.entry(key).or_default() += 1;
        }
        if cause == Some(Cause::Missed) && self.log.len() >= LOGGED_MISSES {
            return;
        }
        let (sender, origin) = (message.from.clone(), message.origin().into());
        let discard = Discard { mailbox: mailbox.into(), sender, origin, hops: message.envelope.hops, reason };
        let entries = vec![index::plain_entry(INDEX_DISCARD_MESSAGE, index::names_key(&[id]))];
        let put = Put { entries, ..Put::value(codec::encode_payload(&discard)) };
        self.log.push(Operation::PutStamped { prefix: LOG.key(&[]), put });
    }

    /// Adds the records and the counter updates to a write.
    pub(in crate::mesh) fn add_to(self, view: &View, write: &mut Write) -> Result<()> {
        write.transaction.then.extend(self.log);
        for (key, delta) in self.increments {
            if !view.is_uncommitted() {
                write.transaction.then.push(Operation::Add { key, delta, min: 0, max: i64::MAX });
                continue;
            }
            // An interactive transaction cannot buffer `Add`, so it reads the counter and guards it.
            let record = view.record(&key)?;
            let sum = value(view, record.as_ref())?.saturating_add_signed(delta);
            write.guards.push(Compare::written_at(key.clone(), record.map_or(0, |record| record.mod_revision)));
            write.transaction.then.push(Operation::Put { key, put: Put::value(sum.to_be_bytes().to_vec()) });
        }
        Ok(())
    }
}

/// The logged discards of the message with this id, and of the copies of a publication, each with its id and its record.
pub(super) fn of_message(view: &View, id: &str) -> Result<Vec<(String, Discard, Record)>> {
    let mut prefixes = vec![index::names_key(&[id])];
    prefixes.extend(topics::is_id(id).then(|| format!("{id}-").into_bytes()));
    let mut discards = Vec::new();
    for prefix in prefixes {
        for found in entry::read(view, INDEX_DISCARD_MESSAGE, &index::with_prefix(&prefix), limits::MAILBOX_BATCH)? {
            let record = message::indexed(view, &found.record_key)?;
            let damaged = |error| view.fault(Fault::new(format!("the record of a discard is damaged: {error}")));
            let discard = codec::decode_payload(&record.value).map_err(damaged)?;
            discards.push((index::first_name(&found.entry_key).unwrap_or_default(), discard, record));
        }
    }
    Ok(discards)
}

/// Deletes the oldest records of the log, down to its limit.
pub struct TrimDiscards;

impl Sweep for TrimDiscards {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        let excess = (context.account)(LOG).count.saturating_sub(limits::DISCARD_RECORDS);
        if excess == 0 {
            return Ok(Step::Rest(PAUSE_MS));
        }
        let limit = usize::try_from(excess).unwrap_or(usize::MAX).min(limits::MAILBOX_BATCH);
        let oldest = (context.view)()?.records_without_entries(LOG, &[], None, limit)?;
        let deletions = oldest.into_iter().map(|(key, _)| Operation::Delete { key }).collect();
        Ok(Step::Propose(Vec::new(), Transaction::blind(deletions)))
    }
}

fn value(view: &View, counter: Option<&Record>) -> Result<u64> {
    let Some(counter) = counter else { return Ok(0) };
    let bytes = counter.value.as_ref().try_into();
    bytes.map(u64::from_be_bytes).map_err(|_| view.fault(Fault::new("a counter of discarded mail is damaged")))
}

/// The counters of a mailbox.
pub(super) fn read(view: &View, mailbox: &str) -> Result<DiscardedMail> {
    let counter = |cause| value(view, view.record(&key(cause, mailbox))?.as_ref());
    Ok(DiscardedMail {
        dropped: counter(Cause::Dropped)?,
        expired: counter(Cause::Expired)?,
        missed: counter(Cause::Missed)?,
    })
}

/// The counters of the readable mailboxes together.
pub(super) fn totals(view: &View, is_readable: impl Fn(&str) -> bool) -> Result<DiscardedMail> {
    if is_readable(ALL_MAILBOXES) {
        return read(view, ALL_MAILBOXES);
    }
    Ok(DiscardedMail {
        dropped: sum(view, Cause::Dropped, &is_readable)?,
        expired: sum(view, Cause::Expired, &is_readable)?,
        missed: sum(view, Cause::Missed, &is_readable)?,
    })
}

/// The sum of one counter over the readable mailboxes.
fn sum(view: &View, cause: Cause, is_readable: impl Fn(&str) -> bool) -> Result<u64> {
    let mut sum = 0;
    for_each_counter(view, cause, |mailbox, record| {
        sum += if is_readable(mailbox) { value(view, Some(record))? } else { 0 };
        Ok(())
    })?;
    Ok(sum)
}

/// Calls `visit` with each mailbox that has this counter.
pub(super) fn for_each_counter(
    view: &View,
    cause: Cause,
    mut visit: impl FnMut(&str, &Record) -> Result<()>,
) -> Result<()> {
    let mut start = successor(&[cause as u8]);
    let end = [cause as u8 + 1];
    loop {
        let counters = view.records(SCOPE, &start, Some(end.as_slice()), limits::MAILBOX_BATCH)?;
        let Some((last, _)) = counters.last() else { return Ok(()) };
        start = successor(&last.user_bytes());
        for (key, record) in counters {
            visit(&String::from_utf8_lossy(&key.user_bytes().slice(1..)), &record)?;
        }
    }
}

/// For each counter, the names of up to `limit` mailboxes in `start..end` that have it.
pub(super) fn names(view: &View, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<Bytes>> {
    let mut names = Vec::new();
    for cause in CAUSES {
        let position = |name: &[u8]| [&[cause as u8], name].concat();
        let end = end.map_or_else(|| vec![cause as u8 + 1], position);
        let start = if start.is_empty() { successor(&position(start)) } else { position(start) };
        let counters = view.records(SCOPE, &start, Some(&end), limit)?;
        names.extend(counters.into_iter().map(|(key, _)| key.user_bytes().slice(1..)));
    }
    Ok(names)
}

/// Erasure cleanup: deletes the log, and the counters of empty mailboxes, since their keys may be the last trace of a mailbox's
/// name.
pub(crate) fn erase_unused(view: &View, erasure: &Erasure) -> Result<Progress> {
    let end = (erasure.until() + 1).to_be_bytes();
    let logged = view.records_without_entries(LOG, &[], Some(&end), limits::MAILBOX_BATCH)?;
    if !logged.is_empty() {
        return Ok(Progress::Write(Vec::new(), logged.into_iter().map(|(key, _)| Operation::Delete { key }).collect()));
    }
    let mut start = Vec::new();
    loop {
        let counters = view.records(SCOPE, &start, None, limits::MAILBOX_BATCH)?;
        let Some((last, _)) = counters.last() else { return Ok(Progress::Done) };
        start = successor(&last.user_bytes());
        let mut deletions = Vec::new();
        for (key, record) in counters {
            let name = key.user_bytes().slice(1..);
            if !name.is_empty() && record.create_revision <= erasure.until() && view.queue_lengths(&name)?.total() == 0
            {
                deletions.push(Operation::Delete { key });
            }
        }
        if !deletions.is_empty() {
            return Ok(Progress::Write(Vec::new(), deletions));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_discard_has_exactly_these_bytes() {
        let bytes = |reason| {
            codec::encode_payload(&Discard {
                mailbox: "m".into(),
                sender: "s".into(),
                origin: "o".into(),
                hops: 2,
                reason,
            })
        };
        assert_eq!(bytes(Reason::MaxMessages(9)), b"\x01m\x01s\x01o\x02\x02\x09");
        assert_eq!(bytes(Reason::Purge("p".into())), b"\x01m\x01s\x01o\x02\x03\x01p");
        assert_eq!(bytes(Reason::Suspended), b"\x01m\x01s\x01o\x02\x07");
    }
}
