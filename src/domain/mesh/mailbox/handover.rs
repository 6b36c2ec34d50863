//! Handover: a message for a waiting consumer is claimed in the transaction that stores it, which saves a log write.
//!
//! That claim has no guard, so it can never make a sender fail or race. Instead it is [checked](is_out_of_turn) after it was applied
//! and before the consumer sees it, also by a later leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::{
        Entry, Key,
        keyspace::{INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_READY},
        transaction::Operation,
    },
};
use meshstore_core::View;

use super::{
    Now,
    entry::{self, Deliveries, IndexKey, QueuedMessage},
    expiry, ordering,
    receive::{self, Claiming},
};
use crate::mesh::message::record::MessageRecord;

/// A larger transaction hands nothing over, since the claims could take it past its size limit.
const MAX_OPERATIONS: usize = 256;
const MAX_VALUE_BYTES: usize = 2 * limits::VALUE_BYTES;

/// The only message that a transaction stores in a mailbox.
pub struct Arrival<'a> {
    /// The key of the message.
    pub key: &'a Key,
    /// Its record's value.
    pub value: &'a Bytes,
    entry: &'a mut Entry,
}

/// The ready messages that operations store, by mailbox. A mailbox that gets several is left out: one call claims them as a batch.
pub fn arrivals(operations: &mut [Operation]) -> impl Iterator<Item = (Vec<u8>, Arrival<'_>)> {
    let mut by_mailbox = BTreeMap::new();
    let is_small = operations.len() <= MAX_OPERATIONS;
    let mut bytes = 0;
    for operation in operations.iter_mut().take_while(|_| is_small) {
        let Operation::Put { key, put } = operation else { continue };
        bytes += put.value.len();
        if let Some(entry) = put.entries.iter_mut().find(|entry| entry.is_queued())
            && let Some(mailbox) = entry.queue()
        {
            let is_new = entry.scope == INDEX_MESSAGE_READY && entry.payload.is_empty();
            let arrival = is_new.then_some(Arrival { key, value: &put.value, entry });
            by_mailbox.entry(mailbox).and_modify(|earlier| *earlier = None).or_insert(arrival);
        }
    }
    by_mailbox.into_iter().filter(move |_| bytes <= MAX_VALUE_BYTES).filter_map(|(name, only)| Some((name, only?)))
}

impl Arrival<'_> {
    /// Makes the message arrive claimed until a log time. `payload` is from [`Claiming::offer`].
    pub fn claim(self, payload: Bytes, until_ms: u64) {
        if let Some((mailbox, ordinal)) = self.entry.key.split_last_chunk::<4>() {
            let key = [mailbox, &until_ms.to_be_bytes(), ordinal].concat().into();
            *self.entry = Entry { scope: INDEX_MESSAGE_CLAIMED, key, payload, unique: false };
        }
    }
}

impl Claiming<'_> {
    /// The payload and the duration of this call's claim on a message that has yet to arrive; `None` if the mailbox has no capacity for
    /// another claim.
    pub fn offer(&self, view: &View) -> Result<Option<(Bytes, u64)>> {
        let claims = view.queue_lengths(self.request.mailbox.as_bytes())?.of(INDEX_MESSAGE_CLAIMED);
        if claims + self.reserved.len() as u64 >= limits::MAILBOX_CLAIMS as u64 {
            return Ok(None);
        }
        Ok(Some((self.claim_after(&Deliveries::default()).encode(), receive::claim_ms(view, self.request)?)))
    }
}

/// The sender of a message that is about to arrive in a mailbox; `None` if others wait there, or it has no capacity for another claim.
pub fn sender_if_next(view: &View, mailbox: &str, key: &Key, value: &Bytes) -> Result<Option<String>> {
    let lengths = view.queue_lengths(mailbox.as_bytes())?;
    if lengths.of(INDEX_MESSAGE_READY) > 0 || lengths.of(INDEX_MESSAGE_CLAIMED) >= limits::MAILBOX_CLAIMS as u64 {
        return Ok(None);
    }
    Ok(Some(MessageRecord::of_put(view, key, value)?.from))
}

/// Whether a claimed message may have been handed over although a consumer would not have claimed it: it has expired, or another must
/// come first.
pub(super) fn is_out_of_turn(view: &View, message: &QueuedMessage, now: Now) -> Result<bool> {
    if message.entry.deliveries.count > 1 {
        return Ok(false);
    }
    if expiry::is_due(&message.record, now.wall_ms) || ordering::head_before(view, message)?.is_some() {
        return Ok(true);
    }
    let mailbox = &message.entry.mailbox;
    if view.queue_lengths(mailbox.as_bytes())?.of(INDEX_MESSAGE_READY) == 0 {
        return Ok(false);
    }
    let first_ready = entry::read(view, INDEX_MESSAGE_READY, &entry::full_range(mailbox), 1)?.pop();
    let first_ready = first_ready.map(|found| IndexKey::of(view, &found)).transpose()?;
    Ok(first_ready.is_some_and(|first| (first.revision, first.ordinal) < message.position()))
}
