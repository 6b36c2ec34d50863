//! The messages that one mailbox has beyond its limits, and the transaction that deletes them.
//!
//! Messages are examined in order of arrival, up to the first that may stay. All are read from one view, so those that are deleted
//! were over a limit at one revision, even if the receiver deletes others in the meantime.

use std::collections::VecDeque;

use meshstore_api::{
    Result,
    model::{
        Key, Record,
        keyspace::INDEX_MESSAGE_CLAIMED,
        mesh::Retention,
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;

use crate::{
    Write,
    ages::Ages,
    mesh::{
        mailbox::{
            discarded::{Discards, Reason},
            enqueue,
            oldest::Arrival,
        },
        message::index,
    },
};

/// Limits for one transaction: messages, and their size in bytes. The last message may exceed it.
pub(super) const MAX_BATCH_MESSAGES: usize = 500;
const MAX_BATCH_BYTES: usize = 8 << 20;

/// The messages to delete in one transaction.
#[derive(Default)]
pub(super) struct Batch {
    write: Write,
    bytes: usize,
    discards: Discards,
}

/// What the examination of a mailbox has found.
#[derive(Default)]
pub(super) struct Findings {
    /// When the first of its messages was stored.
    pub(super) oldest_ms: Option<u64>,
    /// Whether it has reached a message that may stay.
    pub(super) is_complete: bool,
    /// The excess messages that consumers hold. They are likely to be acknowledged, which would fail a transaction that deletes them.
    pub(super) claimed: Batch,
}

/// A mailbox at one revision.
pub(super) struct Mailbox<'m> {
    pub(super) view: &'m View,
    pub(super) ages: &'m Ages,
    pub(super) name: &'m str,
    pub(super) retention: Retention,
    pub(super) length: u64,
}

impl Mailbox<'_> {
    /// Adds the unclaimed excess among the `oldest` messages to `batch`. Drops the arrivals of messages that are gone.
    pub(super) fn examine(&self, oldest: &mut VecDeque<Arrival>, batch: &mut Batch) -> Result<Findings> {
        let mut findings = Findings::default();
        let mut position = 0;
        while !batch.is_full()
            && let Some(arrival) = oldest.get(position)
        {
            let Some(record) = arrival.record(self.view, self.name)? else {
                oldest.remove(position);
                continue;
            };
            let stored_ms = self.ages.written_at_ms(record.mod_revision, record.updated_at_ms);
            findings.oldest_ms.get_or_insert(stored_ms);
            let Some(reason) = self.reason_to_delete(stored_ms, self.length.saturating_sub(position as u64)) else {
                findings.is_complete = true;
                return Ok(findings);
            };
            let is_claimed = record.entries.iter().any(|entry| entry.scope == INDEX_MESSAGE_CLAIMED);
            let target = if is_claimed { &mut findings.claimed } else { &mut *batch };
            if !target.is_full() {
                target.add(self, &arrival.key, &record, reason)?;
            }
            position += 1;
        }
        findings.is_complete = position as u64 >= self.length;
        Ok(findings)
    }

    /// `remaining` counts the message and those that arrived after it.
    fn reason_to_delete(&self, stored_ms: u64, remaining: u64) -> Option<Reason> {
        let Retention { max_age_ms, max_count } = self.retention;
        let too_old = max_age_ms.filter(|age_ms| stored_ms.saturating_add(*age_ms) <= self.ages.now_ms());
        too_old.map(Reason::MaxAge).or(max_count.filter(|count| remaining > *count).map(Reason::MaxMessages))
    }
}

impl Batch {
    fn add(&mut self, mailbox: &Mailbox<'_>, key: &Key, record: &Record, reason: Reason) -> Result<()> {
        self.discards.add(mailbox.view, (key, record), mailbox.name, reason)?;
        self.write.guards.push(Compare::written_at(key.clone(), record.mod_revision));
        let receiver = index::receiver_entry(&record.entries).cloned();
        self.write.guards.extend(receiver.map(|entry| Compare::HasEntry { key: key.clone(), entry }));
        self.write.transaction.then.push(Operation::Delete { key: key.clone() });
        self.bytes += record.value.len();
        Ok(())
    }

    pub(super) fn guard(&mut self, guards: impl IntoIterator<Item = Compare>) {
        self.write.guards.extend(guards);
    }

    pub(super) fn len(&self) -> usize {
        self.write.transaction.then.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.len() >= MAX_BATCH_MESSAGES || self.bytes >= MAX_BATCH_BYTES
    }

    pub(super) fn into_write(mut self, view: &View) -> Result<Write> {
        self.discards.add_to(view, &mut self.write)?;
        enqueue(view, self.write)
    }
}
