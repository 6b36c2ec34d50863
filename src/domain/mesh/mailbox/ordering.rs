//! Ordering keys: of the messages with one key in a mailbox, only the earliest is delivered.
//!
//! Each such message has an entry in an index by mailbox, key and arrival, until it is deleted or dead-lettered. The
//! first entry of a key is its *head*. Order rests on one rule: a consumer claims only heads. Nothing ever gets in
//! front of a head, since a redriven dead letter goes to the end of the queue.
//!
//! A routed message stays the head of its key in its first mailbox until it has arrived, or has ended. So only one message of a key is
//! on its way at a time, and no change of the path can let another pass it.
//!
//! Blocking is only an optimisation. A message that follows the head is *blocked*: it is not in the ready index, so
//! consumers need not skip it. Its sender blocks it if that is safe, and otherwise the first consumer that encounters
//! it does. The write that removes a head unblocks its successor. [`Unblock`] finds the rest, such as a successor that arrived while
//! that write was on its way.

use std::{collections::BTreeSet, iter};

use meshstore_api::{
    Result, limits,
    model::{
        Key, ScopeId,
        keyspace::{self, INDEX_MESSAGE_BLOCKED, INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_IN_TRANSIT, INDEX_MESSAGE_ORDER},
        transaction::{Compare, Operation},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext, rescan_pause_ms},
    view::IndexEntry,
};

use super::{
    BATCH_BYTES,
    entry::{self, QueueEntry, QueuedMessage, State},
};
use crate::{
    Write,
    list::{self, Range},
    mesh::message::{self, index},
};

const ORDER: ScopeId = ScopeId::new(keyspace::ENTRIES, INDEX_MESSAGE_ORDER);
const IN_TRANSIT: ScopeId = ScopeId::new(keyspace::ENTRIES, INDEX_MESSAGE_IN_TRANSIT);
const BLOCKED: ScopeId = ScopeId::new(keyspace::ENTRIES, INDEX_MESSAGE_BLOCKED);
/// The shortest pause between two passes, in milliseconds.
const PAUSE_MS: u64 = 1_000;
/// If a head may be gone, the pause grows by only one millisecond per this many examined keys.
const KEYS_PER_PAUSE_MS: u64 = 5;
/// How many keys a step examines.
const STEP_KEYS: u64 = 200;

/// The index range of the messages with an ordering key, in order of arrival.
pub(super) fn with_key(mailbox: &str, ordering_key: &str) -> Range {
    index::with_prefix(&index::names_key(&[mailbox, ordering_key]))
}

/// The latest message with a key; `None` for the empty key.
pub(super) fn last(view: &View, mailbox: &str, ordering_key: &str) -> Result<Option<IndexEntry>> {
    if ordering_key.is_empty() {
        return Ok(None);
    }
    let Range { start, end } = with_key(mailbox, ordering_key);
    Ok(view.entries_back(INDEX_MESSAGE_ORDER, &start, end.as_deref(), 1)?.pop())
}

/// The head of a message's ordering key; `None` if the message is the head itself, or has no ordering key.
pub(super) fn head_before(view: &View, message: &QueuedMessage) -> Result<Option<IndexEntry>> {
    let QueueEntry { mailbox, ordering_key, first_mailbox, .. } = &message.entry;
    if ordering_key.is_empty() || first_mailbox.is_some() {
        return Ok(None);
    }
    let range = with_key(mailbox, ordering_key);
    if view.has_any(IN_TRANSIT, &[], None)?
        && let Some(on_its_way) = entry::read(view, INDEX_MESSAGE_IN_TRANSIT, &range, 1)?.pop()
    {
        return Ok(Some(on_its_way));
    }
    let head = entry::read(view, INDEX_MESSAGE_ORDER, &range, 1)?.pop();
    Ok(head.filter(|head| head.record_key != message.key))
}

/// Extends `write` to block a message, with a guard that `head` is still queued.
pub(super) fn block(view: &View, write: &mut Write, message: &QueuedMessage, head: &IndexEntry) -> Result<()> {
    let QueuedMessage { key, entry, .. } = QueuedMessage::at(view, head)?;
    write.guards.extend(entry.order_entry().map(|entry| Compare::HasEntry { key, entry }));
    message.change_state(write, State::Blocked, message.entry.deliveries.clone());
    Ok(())
}

/// Whether a message can arrive blocked. If so, guards the write by the state of its predecessor.
///
/// That is safe if the predecessor is not claimed: whoever acknowledges the predecessor later will see the new message.
/// An acknowledgement that is already in flight would not.
pub(super) fn arrives_blocked(view: &View, write: &mut Write, key: &Key, arriving: &QueueEntry) -> Result<bool> {
    // An open transaction would depend on the predecessor until its commit.
    if view.is_uncommitted() {
        return Ok(false);
    }
    let last = last(view, &arriving.mailbox, &arriving.ordering_key)?;
    let Some(last) = last.filter(|last| last.record_key != *key) else { return Ok(false) };
    let predecessor = QueuedMessage::at(view, &last)?;
    if matches!(predecessor.entry.state, State::Claimed { .. }) {
        return Ok(false);
    }
    predecessor.guard(write);
    Ok(true)
}

/// Extends `write` to unblock the next message of each ordering key in `leaving`, the messages that the write deletes,
/// overwrites, moves away or dead-letters.
pub(super) fn unblock_successors(view: &View, write: &mut Write, leaving: &[QueuedMessage]) -> Result<()> {
    for successor in successors(view, write, leaving)? {
        match successor.entry.state {
            State::Blocked => unblock(write, &successor),
            // A consumer may be about to block it.
            State::Ready => successor.guard(write),
            _ => {}
        }
    }
    Ok(())
}

/// Extends `write` to unblock what follows the messages that it deletes without holding their claims.
pub(super) fn unblock_after_deletions(view: &View, write: &mut Write) -> Result<()> {
    let mut deleted = write.transaction.then.iter().filter_map(|operation| match operation {
        Operation::Delete { key } if key.scope() == message::TABLE.scope() => Some(key),
        _ => None,
    });
    let Some(first) = deleted.next() else { return Ok(()) };
    let is_claim =
        |guard: &Compare| matches!(guard, Compare::HasEntry { entry, .. } if entry.scope == INDEX_MESSAGE_CLAIMED);
    let is_acknowledgement = write.guards.iter().any(is_claim);
    // Within a transaction, this read would conflict with all keyed mail.
    if is_acknowledgement || !view.committed().has_any(BLOCKED, &[], None)? {
        return Ok(());
    }
    let mut leaving = Vec::new();
    let mut bytes = 0;
    for key in iter::once(first).chain(deleted).take(limits::MAILBOX_BATCH) {
        let Some(message) = QueuedMessage::read(view, key.clone())? else { continue };
        bytes += message.record.value.len();
        leaving.push(message);
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    let successors = successors(view, write, &leaving)?;
    successors.iter().filter(|next| next.entry.state == State::Blocked).for_each(|next| unblock(write, next));
    Ok(())
}

/// The first message of each ordering key in `leaving` that stays, except blocked ones that `write` changes already.
fn successors(view: &View, write: &Write, leaving: &[QueuedMessage]) -> Result<Vec<QueuedMessage>> {
    let keyed = || leaving.iter().filter(|message| !message.entry.ordering_key.is_empty());
    let leaving_keys: BTreeSet<&Key> = keyed().map(|message| &message.key).collect();
    let groups: BTreeSet<_> =
        keyed().map(|message| (message.entry.ordering_mailbox(), &message.entry.ordering_key)).collect();
    let mut successors = Vec::new();
    if groups.is_empty() {
        return Ok(successors);
    }
    let reindexed = write.transaction.then.iter().filter_map(|operation| match operation {
        Operation::Reindex { key, .. } => Some(key),
        _ => None,
    });
    let written: BTreeSet<&Key> = write.written_keys().chain(reindexed).collect();
    let mut bytes = 0;
    for (mailbox, ordering_key) in groups {
        let mut range = with_key(mailbox, ordering_key);
        let successor = loop {
            match entry::read(view, INDEX_MESSAGE_ORDER, &range, 1)?.pop() {
                Some(found) if leaving_keys.contains(&found.record_key) => {
                    range.start = list::successor(&found.position);
                }
                next => break next,
            }
        };
        let Some(successor) = successor else { continue };
        let successor = QueuedMessage::at(view, &successor)?;
        bytes += successor.record.value.len();
        if successor.entry.state != State::Blocked || !written.contains(&successor.key) {
            successors.push(successor);
        }
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    Ok(successors)
}

fn unblock(write: &mut Write, message: &QueuedMessage) {
    message.change_state(write, State::Ready, message.entry.deliveries.clone());
}

/// Unblocks the messages that have become heads without being unblocked.
#[derive(Debug, Default)]
pub struct Unblock {
    /// The first position that was not examined yet.
    from: Vec<u8>,
    examined_keys: u64,
    /// How long it has rested since the last pass, in milliseconds.
    rested_ms: u64,
    /// The state at the start of the last pass; `None` if that has left something undone.
    seen: Option<KeyedMail>,
}

/// What the core knows of all messages with an ordering key.
#[derive(Clone, Copy, Debug)]
struct KeyedMail {
    count: u64,
    /// The revisions of the last change to any of them, and to the blocked ones.
    last_change: u64,
    last_blocked_change: u64,
}

impl Unblock {
    /// A pass reads all blocked keys. While they only wait, and other keyed mail merely passes through, it is rare.
    fn is_pass_due(&self, now: KeyedMail) -> bool {
        let may_have_lost_head =
            |seen: KeyedMail| now.count < seen.count || now.last_blocked_change != seen.last_blocked_change;
        match self.seen {
            Some(seen) if seen.last_change == now.last_change => false,
            Some(seen) if !may_have_lost_head(seen) => self.rested_ms >= rescan_pause_ms(self.examined_keys),
            _ => self.rested_ms >= self.examined_keys / KEYS_PER_PAUSE_MS,
        }
    }

    fn rest(&mut self) -> Step {
        self.rested_ms += PAUSE_MS;
        Step::Rest(PAUSE_MS)
    }
}

impl Sweep for Unblock {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        if self.from.is_empty() {
            let [queued, in_transit, blocked] = [ORDER, IN_TRANSIT, BLOCKED].map(context.account);
            let now = KeyedMail {
                count: queued.count + in_transit.count,
                last_change: queued.last_revision.max(in_transit.last_revision).max(blocked.last_revision),
                last_blocked_change: blocked.last_revision,
            };
            if blocked.count == 0 || !self.is_pass_due(now) {
                return Ok(self.rest());
            }
            *self = Self { seen: Some(now), ..Self::default() };
        }
        let view = (context.view)()?;
        let mut write = Write::default();
        let mut bytes = 0;
        for _ in 0..STEP_KEYS {
            let Some(found) = view.entries(INDEX_MESSAGE_BLOCKED, &self.from, None, 1)?.pop() else { break };
            let first_blocked = QueuedMessage::at(&view, &found)?;
            let next_key = with_key(&first_blocked.entry.mailbox, &first_blocked.entry.ordering_key).end;
            self.from = next_key.unwrap_or_default().into();
            self.examined_keys += 1;
            if head_before(&view, &first_blocked)?.is_none() {
                unblock(&mut write, &first_blocked);
            }
            bytes += first_blocked.record.value.len();
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        if !write.transaction.then.is_empty() {
            return Ok(write.into());
        }
        if bytes > 0 {
            return Ok(Step::Next);
        }
        self.from.clear();
        Ok(self.rest())
    }

    fn after_failure(&mut self) {
        self.seen = None;
    }

    fn begin_anew(&mut self) {
        *self = Self::default();
    }
}
