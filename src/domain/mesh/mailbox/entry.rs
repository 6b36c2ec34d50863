//! The queue entry of a message: its state, and what is known of its deliveries.

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Entry, Key, Record,
        key::{prefix_end, unescape},
        keyspace::{INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_DEAD, INDEX_MESSAGE_DELAYED, INDEX_MESSAGE_READY},
        mesh::{Message, Stored},
        transaction::{Compare, Operation},
    },
    redact,
};
use meshstore_core::{View, view::IndexEntry};
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use crate::{Write, list::Range, mesh::message};

/// The state of a message. Times are log time, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Ready,
    Claimed { until_ms: u64 },
    Delayed { until_ms: u64 },
    Dead,
}

/// The payload of a queue entry. Frozen. That of a message that was never delivered is stored as no bytes at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deliveries {
    /// How often the message was delivered.
    pub(super) count: u32,
    /// Of a claim: its token, its lease, and the call that took it; 0 for none.
    pub(super) token: u64,
    pub(super) lease: u64,
    pub(super) request_id: u64,
    /// Of a dead letter: why it was given up.
    pub(super) reason: String,
}

impl Deliveries {
    /// The payload of a message that is not claimed.
    pub(super) fn counted(count: u32) -> Self {
        Self { count, ..Self::default() }
    }

    pub(super) fn decode(view: &View, payload: &[u8]) -> Result<Self> {
        if payload.is_empty() {
            return Ok(Self::default());
        }
        let damaged = |error| view.fault(Fault::new(format!("a queue entry is damaged: {error}")));
        codec::decode_payload(payload).map_err(damaged)
    }
}

/// A queue entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct QueueEntry {
    pub(super) mailbox: String,
    pub(super) state: State,
    /// Orders the messages that one transaction has stored.
    pub(super) ordinal: u32,
    pub(super) deliveries: Deliveries,
}

impl QueueEntry {
    /// The entry of a message that has just arrived.
    pub(super) fn new(mailbox: String, ordinal: u32) -> Self {
        Self { mailbox, state: State::Ready, ordinal, deliveries: Deliveries::default() }
    }

    pub(super) fn encode(&self) -> Entry {
        let (scope, until_ms) = match self.state {
            State::Ready => (INDEX_MESSAGE_READY, None),
            State::Claimed { until_ms } => (INDEX_MESSAGE_CLAIMED, Some(until_ms)),
            State::Delayed { until_ms } => (INDEX_MESSAGE_DELAYED, Some(until_ms)),
            State::Dead => (INDEX_MESSAGE_DEAD, None),
        };
        let mut key = message::names_key(&[&self.mailbox]);
        key.extend(until_ms.into_iter().flat_map(u64::to_be_bytes));
        key.extend(self.ordinal.to_be_bytes());
        let payload = match self.deliveries == Deliveries::default() {
            true => Bytes::new(),
            false => codec::encode_payload(&self.deliveries).into(),
        };
        Entry { scope, key: key.into(), payload, unique: false }
    }

    fn decode(view: &View, entry: &Entry) -> Result<Self> {
        let deliveries = Deliveries::decode(view, &entry.payload)?;
        let decode_key = || {
            let (mailbox, rest) = unescape(&entry.key)?;
            let (until, ordinal) = rest.split_last_chunk()?;
            let until_ms = || until.try_into().ok().map(u64::from_be_bytes);
            let state = match entry.scope {
                INDEX_MESSAGE_READY => State::Ready,
                INDEX_MESSAGE_CLAIMED => State::Claimed { until_ms: until_ms()? },
                INDEX_MESSAGE_DELAYED => State::Delayed { until_ms: until_ms()? },
                INDEX_MESSAGE_DEAD => State::Dead,
                _ => return None,
            };
            let mailbox = String::from_utf8(mailbox).ok()?;
            Some(Self { mailbox, state, ordinal: u32::from_be_bytes(*ordinal), deliveries })
        };
        decode_key().ok_or_else(|| view.fault(Fault::new("the key of a queue entry is damaged")))
    }

    /// The queue entry of a message; `None` if it has none yet.
    pub(super) fn of(view: &View, record: &Record) -> Result<Option<Self>> {
        record.entries.iter().find(|entry| entry.is_queued()).map(|entry| Self::decode(view, entry)).transpose()
    }
}

/// A message in a queue.
pub(super) struct QueuedMessage {
    pub(super) key: Key,
    pub(super) record: Record,
    pub(super) entry: QueueEntry,
}

impl QueuedMessage {
    /// The message with this key, if it exists and is in the queue of this mailbox.
    pub(super) fn find(view: &View, mailbox: &str, key: Key) -> Result<Option<Self>> {
        let Some(record) = view.record(&key)? else { return Ok(None) };
        let entry = QueueEntry::of(view, &record)?.filter(|entry| entry.mailbox == mailbox);
        Ok(entry.map(|entry| Self { key, record, entry }))
    }

    /// The message that an entry of a queue index names.
    pub(super) fn at(view: &View, mailbox: &str, found: &IndexEntry) -> Result<Self> {
        let missing = || {
            view.fault(Fault::bug(format!(
                "a queue entry names {}, which lacks it",
                redact::key(found.record_key.as_bytes())
            )))
        };
        Self::find(view, mailbox, found.record_key.clone())?.ok_or_else(missing)
    }

    pub(super) fn decode(&self, view: &View) -> Result<Stored<Message>> {
        message::decode(view, &self.key, &self.record)
    }

    /// Where the message stands in its queue.
    pub(super) fn position(&self) -> (u64, u32) {
        (self.record.mod_revision, self.entry.ordinal)
    }

    /// Guards that the message still has this queue entry. Its revision is guarded too, since a message that overwrites it may have
    /// an equal entry. A claim needs no such guard: its token is random.
    pub(super) fn guard(&self, write: &mut Write) {
        write.guards.push(Compare::HasEntry { key: self.key.clone(), entry: self.entry.encode() });
        if !matches!(self.entry.state, State::Claimed { .. }) {
            write.guards.push(Compare::written_at(self.key.clone(), self.record.mod_revision));
        }
    }

    /// Adds to a write that the message gets another state, if it is still in this one.
    pub(super) fn change_state(&self, write: &mut Write, state: State, deliveries: Deliveries) {
        self.guard(write);
        let next = QueueEntry { state, deliveries, ..self.entry.clone() }.encode();
        let others = self.record.entries.iter().filter(|entry| !entry.is_queued()).cloned();
        let entries = others.chain([next]).collect();
        write.transaction.then.push(Operation::Reindex { key: self.key.clone(), entries });
    }
}

/// The positions of a mailbox's entries in any of the queue indexes.
pub(super) fn whole(mailbox: &str) -> Range {
    message::mailbox(mailbox)
}

/// The first position of a mailbox's entries whose keys continue with this number or a higher one: the revision in the index of
/// ready messages, the end of the claim or delay in the others.
pub(super) fn position_at(mailbox: &str, number: u64) -> Vec<u8> {
    message::position_prefix(&[message::names_key(&[mailbox]).as_slice(), &number.to_be_bytes()].concat())
}

/// The positions of a mailbox's claims or delays that have run out at a log time.
pub(super) fn due(mailbox: &str, now_ms: u64) -> Range {
    Range { start: whole(mailbox).start, end: prefix_end(&position_at(mailbox, now_ms)) }
}

/// The numbers in the key of an entry as its index has it.
pub(super) struct IndexKey {
    /// The end of the claim or delay; 0 in the other indexes.
    pub(super) until_ms: u64,
    pub(super) revision: u64,
    pub(super) ordinal: u32,
}

impl IndexKey {
    pub(super) fn of(view: &View, found: &IndexEntry) -> Result<Self> {
        let decode = || {
            let (_, numbers) = unescape(&found.entry_key)?;
            let (numbers, ordinal) = numbers.split_last_chunk()?;
            let (until, revision) = numbers.split_last_chunk()?;
            let until_ms = until.try_into().map_or(0, u64::from_be_bytes);
            Some(Self { until_ms, revision: u64::from_be_bytes(*revision), ordinal: u32::from_be_bytes(*ordinal) })
        };
        decode().ok_or_else(|| view.fault(Fault::new("the key of a queue entry is damaged")))
    }
}

/// Up to `limit` entries of an index in a range.
pub(super) fn read(view: &View, index: u32, range: &Range, limit: usize) -> Result<Vec<IndexEntry>> {
    view.entries(index, &range.start, range.end.as_deref(), limit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Pairs;

    #[test]
    fn queue_entries_have_exactly_these_bytes() {
        let new = QueueEntry::new("m".into(), 2);
        let deliveries = Deliveries { count: 1, token: 2, lease: 3, request_id: 4, reason: "r".into() };
        let claimed = QueueEntry { state: State::Claimed { until_ms: 258 }, deliveries, ..new.clone() };
        for (entry, scope, key, payload) in [
            (new, 512, &b"m\0\x01\0\0\0\x02"[..], &b""[..]),
            (claimed, 513, b"m\0\x01\0\0\0\0\0\0\x01\x02\0\0\0\x02", b"\x01\x02\x03\x04\x01r"),
        ] {
            let encoded = entry.encode();
            assert_eq!((encoded.scope, encoded.key.as_ref(), encoded.payload.as_ref()), (scope, key, payload));
            assert_eq!(QueueEntry::decode(&Pairs::default().view(1), &encoded), Ok(entry));
        }
    }
}
