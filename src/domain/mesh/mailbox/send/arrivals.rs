//! Stores the messages that one call sends: chooses the state in which each arrives, and its index entries.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use meshstore_api::{
    Result,
    model::{
        Key,
        mail::Envelope,
        transaction::{Operation, Put},
    },
};
use meshstore_core::View;

use crate::{
    Write,
    mesh::{
        large,
        mailbox::{
            Now,
            entry::{QueueEntry, State},
            envelope, expiry, ordering, settings,
        },
        message::{
            index,
            record::{Body, MessageRecord},
        },
    },
};

/// Beyond this queue depth a message will not be consumed at once, so it gets its list index entries from the start.
const UNLISTED_DEPTH: u64 = 1_024;

/// The messages that a write has stored so far.
pub(in crate::mesh::mailbox) struct Arrivals<'v> {
    view: &'v View,
    now: Now,
    may_be_unlisted: bool,
    mailboxes: BTreeMap<String, PendingMailbox>,
}

/// The state of a mailbox, including the messages that the write has added so far.
struct PendingMailbox {
    length: u64,
    ordering_keys: BTreeSet<String>,
}

impl<'v> Arrivals<'v> {
    pub(in crate::mesh::mailbox) fn new(view: &'v View, now: Now, may_be_unlisted: bool) -> Self {
        Self { view, now, may_be_unlisted, mailboxes: BTreeMap::new() }
    }

    fn mailbox(&mut self, name: &str) -> Result<&mut PendingMailbox> {
        Ok(match self.mailboxes.entry(name.into()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let length = self.view.queue_lengths(name.as_bytes())?.total();
                new.insert(PendingMailbox { length, ordering_keys: BTreeSet::new() })
            }
        })
    }

    /// Whether a mailbox has fewer than `max` messages, and would not refuse another.
    pub(in crate::mesh::mailbox) fn has_capacity(&mut self, mailbox: &str, max: u64) -> Result<bool> {
        let capacity = settings::capacity(self.view, mailbox)?.unwrap_or(u64::MAX);
        Ok(self.mailbox(mailbox)?.length < capacity.min(max))
    }

    /// Adds a message to a write. `envelope` is passed separately, since a copy of a publication does not store its
    /// own.
    pub(in crate::mesh::mailbox) fn add(
        &mut self,
        write: &mut Write,
        key: Key,
        message: MessageRecord,
        envelope: &Envelope,
        delay_ms: u64,
    ) -> Result<()> {
        let queued = self.queue_entry(write, &key, &message, envelope, delay_ms)?;
        self.store(write, key, message, envelope.expires_at_ms, queued)
    }

    /// Adds a message with this queue entry to a write.
    pub(in crate::mesh::mailbox) fn store(
        &mut self,
        write: &mut Write,
        key: Key,
        message: MessageRecord,
        expires_at_ms: u64,
        queued: QueueEntry,
    ) -> Result<()> {
        let MessageRecord { from, to, timestamp, body, .. } = &message;
        let mailbox = self.mailbox(to)?;
        mailbox.length += 1;
        let is_shallow = mailbox.length <= UNLISTED_DEPTH;
        let mut entries = match self.may_be_unlisted && is_shallow && queued.state == State::Ready {
            true => vec![index::unlisted_entry(from, to, *timestamp)],
            false => index::entries(from, to, *timestamp),
        };
        if let Body::Upload(upload) = body {
            entries.push(large::reference(upload));
        }
        entries.extend(expiry::entry(expires_at_ms));
        // The default queue entry is left to `enqueue`.
        if queued != QueueEntry::new(to.clone(), 0) {
            entries.extend(queued.entries());
        }
        write.transaction.then.push(Operation::Put { key, put: Put { entries, ..Put::value(message.encode()) } });
        Ok(())
    }

    /// The state in which a message arrives. Its ordinal is set later, by [`enqueue`](crate::mesh::mailbox::enqueue()).
    fn queue_entry(
        &mut self,
        write: &mut Write,
        key: &Key,
        MessageRecord { to, body, .. }: &MessageRecord,
        envelope: &Envelope,
        delay_ms: u64,
    ) -> Result<QueueEntry> {
        let mut entry = QueueEntry::new(to.clone(), 0);
        if let Some(reason) = envelope::exceeded_hop_limit(envelope) {
            entry.state = State::Dead;
            entry.deliveries.reason = reason;
            return Ok(entry);
        }
        entry.ordering_key.clone_from(&envelope.ordering_key);
        let follows_in_same_write =
            !entry.ordering_key.is_empty() && !self.mailbox(to)?.ordering_keys.insert(entry.ordering_key.clone());
        // A publication must not race with the consumers of its subscribers, so its copies arrive unblocked, and the
        // consumers block them.
        let may_guard = !matches!(body, Body::Published(_));
        if delay_ms > 0 {
            entry.state = State::Delayed { until_ms: self.now.after(delay_ms) };
        } else if follows_in_same_write || (may_guard && ordering::arrives_blocked(self.view, write, key, &entry)?) {
            entry.state = State::Blocked;
        }
        Ok(entry)
    }
}
