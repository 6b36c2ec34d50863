//! Keeps the queues in step with the messages that a write stores or deletes. Every such write passes through here.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Cause,
    model::{
        Key,
        isolation::UNCOMMITTED,
        keyspace::INDEX_MESSAGE_READY,
        transaction::{Compare, Operation},
    },
};
use meshstore_core::View;

use super::{
    entry::{self, IndexKey, QueueEntry},
    ordering, settings,
};
use crate::{
    Write,
    check::FULL_RETRY_AFTER_MS,
    mesh::message::{self, index},
};

fn is_message(key: &Key) -> bool {
    key.scope() == message::TABLE.scope()
}

pub(super) fn stores_messages(write: &Write) -> bool {
    write.transaction.then.iter().any(|operation| matches!(operation, Operation::Put { key, .. } if is_message(key)))
}

/// Gives each message that a write stores its position in the queue. A message starts out ready, unless the write has
/// chosen another state. Unblocks the successors of the messages that it deletes.
///
/// Errors: `ResourceExhausted` if a mailbox is full and refuses senders.
pub fn enqueue(view: &View, mut write: Write) -> Result<Write> {
    ordering::unblock_after_deletions(view, &mut write)?;
    if !stores_messages(&write) {
        return Ok(write);
    }
    let mut arrivals: BTreeMap<String, u32> = BTreeMap::new();
    for operation in &mut write.transaction.then {
        let Operation::Put { key, put } = operation else { continue };
        let Some(to) = is_message(key).then(|| index::receiver_of(&put.entries)).flatten() else { continue };
        let queue_entry = QueueEntry::among(view, &put.entries)?.unwrap_or_else(|| QueueEntry::new(to.clone(), 0));
        let earlier = arrivals.entry(to).or_default();
        let ordinal = first_ordinal(view, &queue_entry)? + *earlier;
        *earlier += 1;
        put.entries = entry::with_state(&put.entries, &QueueEntry { ordinal, ..queue_entry });
    }
    let mut capacities = BTreeMap::new();
    for mailbox in arrivals.keys() {
        capacities.extend(settings::capacity(view, mailbox)?.map(|max| (mailbox.as_str(), max)));
    }
    let departures = count_departures(view, &mut write, &capacities)?;
    for (mailbox, max) in capacities {
        let count = |counts: &BTreeMap<String, u32>| counts.get(mailbox).copied().unwrap_or_default();
        check_capacity(view, &mut write, mailbox, count(&arrivals).saturating_sub(count(&departures)).into(), max)?;
    }
    Ok(write)
}

/// The ordinal of the next message to a mailbox: 0, unless the open transaction has already stored messages there.
fn first_ordinal(view: &View, arriving: &QueueEntry) -> Result<u32> {
    if !view.is_uncommitted() {
        return Ok(0);
    }
    let QueueEntry { mailbox, ordering_key, .. } = arriving;
    let start = entry::position_at(mailbox, UNCOMMITTED);
    let last_ready =
        view.entries_back(INDEX_MESSAGE_READY, &start, entry::full_range(mailbox).end.as_deref(), 1)?.pop();
    let mut next = 0;
    for last in last_ready.into_iter().chain(ordering::last(view, mailbox, ordering_key)?) {
        let IndexKey { revision, ordinal, .. } = IndexKey::of(view, &last)?;
        if revision == UNCOMMITTED {
            next = next.max(ordinal + 1);
        }
    }
    Ok(next)
}

/// Counts the messages that a write removes from each mailbox that has a capacity limit, and adds a guard for each of
/// them.
fn count_departures(view: &View, write: &mut Write, capacities: &BTreeMap<&str, u64>) -> Result<BTreeMap<String, u32>> {
    let mut departures = BTreeMap::new();
    if capacities.is_empty() {
        return Ok(departures);
    }
    for operation in &write.transaction.then {
        if let Operation::Put { key, .. } | Operation::Delete { key } = operation
            && is_message(key)
            && let Some(record) = view.record(key)?
            && let Some(QueueEntry { mailbox, .. }) = QueueEntry::among(view, &record.entries)?
            && capacities.contains_key(mailbox.as_str())
        {
            *departures.entry(mailbox).or_default() += 1;
            write.guards.push(Compare::written_at(key.clone(), record.mod_revision));
        }
    }
    Ok(departures)
}

/// Checks that a mailbox has capacity for `growth` more messages, and adds a guard on its length. Concurrent senders
/// conflict only when the mailbox is nearly full.
fn check_capacity(view: &View, write: &mut Write, mailbox: &str, growth: u64, max: u64) -> Result<()> {
    if growth == 0 {
        return Ok(());
    }
    let length = view.queue_lengths(mailbox.as_bytes())?.total();
    if length + growth > max {
        let reason = format!(
            "the mailbox {mailbox} is full: it has {length} of at most {max} messages, and {growth} more were sent; send \
             again when its receiver has caught up"
        );
        return Err(Error::ResourceExhausted {
            cause: Cause::MailboxFull,
            reason,
            retry_after_ms: FULL_RETRY_AFTER_MS,
        });
    }
    let queue = Bytes::copy_from_slice(mailbox.as_bytes());
    write.guards.push(Compare::QueueLength { queue, at_most: max - growth });
    Ok(())
}
