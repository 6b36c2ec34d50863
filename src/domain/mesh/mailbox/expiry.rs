//! Message expiry. An expired message is never delivered: it is deleted by the receive that finds it, or else by
//! [`Expire`].
//!
//! The core's TTL mechanism would be simpler, but it could neither count expired messages nor unblock their successors.

use meshstore_api::{
    Result, limits,
    model::{
        Entry, Record, ScopeId,
        keyspace::{self, INDEX_MESSAGE_EXPIRY},
    },
};
use meshstore_core::{
    View,
    sweep::{Step, Sweep, SweepContext},
};

use super::{
    BATCH_BYTES, Now,
    discarded::{Discards, Reason},
    enqueue,
    entry::{QueuedMessage, State},
    ordering,
    receive::has_ended,
    routing::{self, Undeliverable},
    send::Arrivals,
};
use crate::{Write, list::successor, mesh::message::index};

const EXPIRING: ScopeId = ScopeId::new(keyspace::ENTRIES, INDEX_MESSAGE_EXPIRY);
/// The pause between two passes, in milliseconds.
const PAUSE_MS: u64 = 1_000;
/// The bytes reserved in a batch for each notice. This keeps a batch within the size of a transaction, even with the
/// longest names.
const NOTICE_WEIGHT: usize = 32 << 10;

/// The expiry index entry of a message; `None` if `expires_at_ms` is 0, which means never.
pub(super) fn entry(expires_at_ms: u64) -> Option<Entry> {
    (expires_at_ms > 0).then(|| index::plain_entry(INDEX_MESSAGE_EXPIRY, expires_at_ms.to_be_bytes().into()))
}

/// Whether a message has expired by this time.
pub(super) fn is_due(record: &Record, wall_ms: u64) -> bool {
    let now = wall_ms.to_be_bytes();
    record.entries.iter().any(|entry| entry.scope == INDEX_MESSAGE_EXPIRY && entry.key.as_ref() <= now.as_slice())
}

/// How many bytes a message that expires or becomes a dead letter counts towards the size limit of a batch.
pub(super) fn weight(message: &QueuedMessage) -> usize {
    message.record.value.len()
        + if routing::is_routed(message) || has_ordering_key(message) { NOTICE_WEIGHT } else { 0 }
}

fn has_ordering_key(message: &QueuedMessage) -> bool {
    !message.entry.ordering_key.is_empty()
}

/// Extends `write` to delete and count expired messages, and to notify the origins of routed ones.
pub(super) fn discard(view: &View, write: &mut Write, expired: &[QueuedMessage], now: Now) -> Result<()> {
    let mut discards = Discards::default();
    let mut arrivals = Arrivals::new(view, now, false);
    for message in expired {
        message.delete(write);
        discards.add(view, (&message.key, &message.record), &message.entry.mailbox, Reason::TimeToLive)?;
        if routing::is_routed(message) || (has_ordering_key(message) && routing::awaits_routing(view, message)?) {
            routing::notify(view, write, &mut arrivals, message, Undeliverable::Expired, now.wall_ms)?;
        }
    }
    ordering::unblock_successors(view, write, expired)?;
    discards.add_to(view, write)
}

/// Deletes expired messages, except those that a consumer has claimed.
#[derive(Debug, Default)]
pub struct Expire {
    /// The first position that was not examined yet.
    from: Vec<u8>,
}

impl Sweep for Expire {
    fn step(&mut self, context: &SweepContext<'_>) -> Result<Step> {
        if (context.account)(EXPIRING).count == 0 {
            self.from.clear();
            return Ok(Step::Rest(PAUSE_MS));
        }
        let view = (context.view)()?;
        let end = index::with_prefix(&context.wall_ms.to_be_bytes()).end;
        let due = view.entries(INDEX_MESSAGE_EXPIRY, &self.from, end.as_deref(), limits::MAILBOX_BATCH)?;
        if due.is_empty() {
            self.from.clear();
            return Ok(Step::Rest(PAUSE_MS));
        }
        let mut expired = Vec::new();
        let mut bytes = 0;
        for found in due {
            self.from = successor(&found.position);
            let message = QueuedMessage::at(&view, &found)?;
            bytes += weight(&message);
            let is_claimed = matches!(message.entry.state, State::Claimed { .. });
            if !is_claimed || has_ended(&view, message.entry.deliveries.lease)? {
                expired.push(message);
            }
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        let mut write = Write::default();
        discard(&view, &mut write, &expired, Now { wall_ms: context.wall_ms, ..Now::default() })?;
        let write = enqueue(&view, write)?;
        Ok(if expired.is_empty() { Step::Next } else { write.into() })
    }
}
