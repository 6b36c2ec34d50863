//! The queue entry of a message: its state and its delivery metadata.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    limits,
    model::{
        Entry, Key, Record,
        key::{prefix_end, unescape},
        keyspace::{
            INDEX_MESSAGE_BLOCKED, INDEX_MESSAGE_CLAIMED, INDEX_MESSAGE_DEAD, INDEX_MESSAGE_DELAYED,
            INDEX_MESSAGE_IN_TRANSIT, INDEX_MESSAGE_ORDER, INDEX_MESSAGE_PARKED, INDEX_MESSAGE_READY,
        },
        mesh::{Message, Stored},
        transaction::{Compare, Operation},
    },
    redact,
};
use meshstore_core::{View, view::IndexEntry};
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use super::{BATCH_BYTES, MIN_WALL_MS, Now};
use crate::{
    Write,
    list::Range,
    mesh::message::{self, index},
};

/// The indexes of all states.
pub(super) const ALL_STATES: [u32; 6] = [
    INDEX_MESSAGE_BLOCKED,
    INDEX_MESSAGE_PARKED,
    INDEX_MESSAGE_READY,
    INDEX_MESSAGE_DELAYED,
    INDEX_MESSAGE_CLAIMED,
    INDEX_MESSAGE_DEAD,
];

/// The state of a message. A claim ends in log time, and a delay on [either clock](MIN_WALL_MS).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Ready,
    Claimed { until_ms: u64 },
    Delayed { until_ms: u64 },
    Blocked,
    Parked,
    Dead,
}

/// The payload of a queue entry. Frozen. For a message that was never delivered it is stored as an empty payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deliveries {
    /// How often the message was delivered.
    pub(super) count: u32,
    /// The claim's token, its lease, and the id of the request that took it. Each is 0 if there is none.
    pub(super) token: u64,
    pub(super) lease: u64,
    pub(super) request_id: u64,
    /// Why its last delivery failed, or why it was dead-lettered.
    pub(super) reason: String,
    /// The principal that holds the claim; empty if it is not known. A payload with one begins with [`WITH_CONSUMER`].
    #[serde(skip)]
    pub(super) consumer: String,
    /// How many deliveries were prefetched and lost. A payload with any begins with [`WITH_PREFETCH`].
    #[serde(skip)]
    pub(super) excused: u32,
    /// Whether the claim is one of several that wait in a consumer's buffer. Then the payload begins with [`WITH_PREFETCH`].
    #[serde(skip)]
    pub(super) is_prefetched: bool,
}

/// Marks a payload that ends with the consumer. No encoded number begins with this byte.
const WITH_CONSUMER: &[u8] = b"\xFF";
/// Marks a payload that ends with the consumer, `excused` and `is_prefetched`. No encoded `u32` begins with this byte.
const WITH_PREFETCH: &[u8] = b"\xFE";

/// The `reason` stored when a message's last consumer did not respond. Frozen, since it decides whether the message is
/// delivered alone.
pub(super) const LOST_CLAIM: &str = "its last claim ran out, or ended with its lease";

impl Deliveries {
    /// The payload of a message that is not claimed.
    pub(super) fn counted(count: u32) -> Self {
        Self { count, ..Self::default() }
    }

    /// The payload as it was before this claim. Used when a delivery must not be counted.
    pub(super) fn undone(&self) -> Self {
        Self { reason: self.reason.clone(), excused: self.excused, ..Self::counted(self.count.saturating_sub(1)) }
    }

    /// The payload after this claim has ended without an acknowledgement.
    pub(super) fn failed(&self, reason: &str) -> Self {
        let excused = self.excused + u32::from(self.is_prefetched && reason == LOST_CLAIM);
        Self { reason: reason.into(), excused, ..Self::counted(self.count) }
    }

    /// The deliveries that count towards a limit.
    pub(super) fn attempts(&self) -> u32 {
        self.count.saturating_sub(self.excused)
    }

    /// Whether the next delivery may crash its consumer. A message that was nacked did not crash its last consumer.
    pub(super) fn may_be_poison(&self) -> bool {
        self.count == 0 || self.reason == LOST_CLAIM
    }

    /// Whether this claim is the last attempt, and follows a lost one. Nothing else may then crash its consumer.
    pub(super) fn is_exclusive(&self, max_deliveries: Option<u32>) -> bool {
        self.reason == LOST_CLAIM && max_deliveries.is_some_and(|max| self.attempts() >= max)
    }

    pub(super) fn decode(view: &View, payload: &[u8]) -> Result<Self> {
        if payload.is_empty() {
            return Ok(Self::default());
        }
        let damaged = |error| view.fault(Fault::new(format!("a queue entry is damaged: {error}")));
        if let Some(payload) = payload.strip_prefix(WITH_PREFETCH) {
            let (deliveries, consumer, excused, is_prefetched) = codec::decode_payload(payload).map_err(damaged)?;
            return Ok(Self { consumer, excused, is_prefetched, ..deliveries });
        }
        let Some(payload) = payload.strip_prefix(WITH_CONSUMER) else {
            return codec::decode_payload(payload).map_err(damaged);
        };
        let (deliveries, consumer) = codec::decode_payload(payload).map_err(damaged)?;
        Ok(Self { consumer, ..deliveries })
    }

    pub(super) fn encode(&self) -> Bytes {
        if *self == Self::default() {
            Bytes::new()
        } else if self.excused > 0 || self.is_prefetched {
            let fields = (self, &self.consumer, self.excused, self.is_prefetched);
            [WITH_PREFETCH, &codec::encode_payload(&fields)].concat().into()
        } else if self.consumer.is_empty() {
            codec::encode_payload(self).into()
        } else {
            [WITH_CONSUMER, &codec::encode_payload(&(self, &self.consumer))].concat().into()
        }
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
    /// Empty if the message has no ordering key, or is a dead letter.
    pub(super) ordering_key: String,
    /// For a routed message with an ordering key that is on its way: the mailbox in which it began, and in which it keeps the head
    /// of its key.
    pub(super) first_mailbox: Option<String>,
    /// The destination for which a parked message awaits a path. Not stored in any other state.
    pub(super) destination: String,
}

impl QueueEntry {
    /// The entry of a message that has just arrived.
    pub(super) fn new(mailbox: String, ordinal: u32) -> Self {
        Self {
            mailbox,
            state: State::Ready,
            ordinal,
            deliveries: Deliveries::default(),
            ordering_key: String::new(),
            first_mailbox: None,
            destination: String::new(),
        }
    }

    /// All index entries that make up the state.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry> {
        self.order_entry().into_iter().chain([self.encode()])
    }

    /// The mailbox in which the message takes its turn among those with its ordering key.
    pub(super) fn ordering_mailbox(&self) -> &str {
        self.first_mailbox.as_ref().unwrap_or(&self.mailbox)
    }

    /// The message's entry in an index by ordering key; `None` if it has no ordering key or is a dead letter.
    pub(super) fn order_entry(&self) -> Option<Entry> {
        (!self.ordering_key.is_empty() && self.state != State::Dead).then(|| {
            let mut key = index::names_key(&[self.ordering_mailbox(), &self.ordering_key]);
            key.extend(self.ordinal.to_be_bytes());
            index::plain_entry(
                if self.first_mailbox.is_some() { INDEX_MESSAGE_IN_TRANSIT } else { INDEX_MESSAGE_ORDER },
                key,
            )
        })
    }

    pub(super) fn encode(&self) -> Entry {
        let (scope, until_ms) = match self.state {
            State::Ready => (INDEX_MESSAGE_READY, None),
            State::Claimed { until_ms } => (INDEX_MESSAGE_CLAIMED, Some(until_ms)),
            State::Delayed { until_ms } => (INDEX_MESSAGE_DELAYED, Some(until_ms)),
            State::Blocked => (INDEX_MESSAGE_BLOCKED, None),
            State::Parked => (INDEX_MESSAGE_PARKED, None),
            State::Dead => (INDEX_MESSAGE_DEAD, None),
        };
        let mut key = match self.state {
            State::Blocked => index::names_key(&[&self.mailbox, &self.ordering_key]),
            State::Parked => index::names_key(&[&self.mailbox, &self.destination]),
            _ => index::names_key(&[&self.mailbox]),
        };
        key.extend(until_ms.into_iter().flat_map(u64::to_be_bytes));
        key.extend(self.ordinal.to_be_bytes());
        Entry { scope, key: key.into(), payload: self.deliveries.encode(), unique: false }
    }

    fn decode(view: &View, entry: &Entry, order_entry: Option<&Entry>) -> Result<Self> {
        let deliveries = Deliveries::decode(view, &entry.payload)?;
        let decode_key = || {
            let (mailbox, rest) = unescape(&entry.key)?;
            let (until, ordinal) = rest.split_last_chunk()?;
            let until_ms = || until.try_into().ok().map(u64::from_be_bytes);
            let state = match entry.scope {
                INDEX_MESSAGE_READY => State::Ready,
                INDEX_MESSAGE_CLAIMED => State::Claimed { until_ms: until_ms()? },
                INDEX_MESSAGE_DELAYED => State::Delayed { until_ms: until_ms()? },
                INDEX_MESSAGE_BLOCKED => State::Blocked,
                INDEX_MESSAGE_PARKED => State::Parked,
                INDEX_MESSAGE_DEAD => State::Dead,
                _ => return None,
            };
            let mailbox = String::from_utf8(mailbox).ok()?;
            let ordering_key = match order_entry {
                Some(order_entry) => index::first_name(unescape(&order_entry.key)?.1)?,
                None => String::new(),
            };
            let destination = if state == State::Parked { index::first_name(rest)? } else { String::new() };
            let in_transit = order_entry.filter(|order_entry| order_entry.scope == INDEX_MESSAGE_IN_TRANSIT);
            let first_mailbox = in_transit.and_then(|order_entry| index::first_name(&order_entry.key));
            let ordinal = u32::from_be_bytes(*ordinal);
            Some(Self { mailbox, state, ordinal, deliveries, ordering_key, first_mailbox, destination })
        };
        decode_key().ok_or_else(|| view.fault(Fault::new("the key of a queue entry is damaged")))
    }

    /// The queue entry among the index entries of a message; `None` if it has none yet.
    pub(super) fn among(view: &View, entries: &[Entry]) -> Result<Option<Self>> {
        let order_entry =
            entries.iter().find(|entry| matches!(entry.scope, INDEX_MESSAGE_ORDER | INDEX_MESSAGE_IN_TRANSIT));
        let entry = entries.iter().find(|entry| entry.is_queued());
        entry.map(|entry| Self::decode(view, entry, order_entry)).transpose()
    }
}

/// A message in a queue.
pub(super) struct QueuedMessage {
    pub(super) key: Key,
    pub(super) record: Record,
    pub(super) entry: QueueEntry,
}

impl QueuedMessage {
    /// The message with this key, if it exists and is in a queue.
    pub(super) fn read(view: &View, key: Key) -> Result<Option<Self>> {
        let Some(record) = view.record(&key)? else { return Ok(None) };
        Ok(QueueEntry::among(view, &record.entries)?.map(|entry| Self { key, record, entry }))
    }

    /// The message with this key, if it exists and is in the queue of this mailbox.
    pub(super) fn find(view: &View, mailbox: &str, key: Key) -> Result<Option<Self>> {
        Ok(Self::read(view, key)?.filter(|message| message.entry.mailbox == mailbox))
    }

    /// The message that an index entry points to.
    pub(super) fn at(view: &View, found: &IndexEntry) -> Result<Self> {
        let missing = || {
            view.fault(Fault::bug(format!(
                "a queue entry names {}, which lacks it",
                redact::key(found.record_key.as_bytes())
            )))
        };
        Self::read(view, found.record_key.clone())?.ok_or_else(missing)
    }

    pub(super) fn id(&self) -> String {
        String::from_utf8_lossy(&self.key.user_bytes()).into_owned()
    }

    pub(super) fn decode(&self, view: &View) -> Result<Stored<Message>> {
        message::decode(view, &self.key, &self.record)
    }

    /// The position of the message in its queue.
    pub(super) fn position(&self) -> (u64, u32) {
        (self.record.mod_revision, self.entry.ordinal)
    }

    /// Adds a guard that the message still has this queue entry. Its revision is guarded too, since a message that
    /// overwrites it may have an equal entry. A claimed message needs no revision guard, since its token is random.
    pub(super) fn guard(&self, write: &mut Write) {
        write.guards.push(Compare::HasEntry { key: self.key.clone(), entry: self.entry.encode() });
        if !matches!(self.entry.state, State::Claimed { .. }) {
            write.guards.push(Compare::written_at(self.key.clone(), self.record.mod_revision));
        }
    }

    /// Extends `write` to change the state of the message, guarded by its current state.
    pub(super) fn change_state(&self, write: &mut Write, state: State, deliveries: Deliveries) {
        self.reindex(write, &self.record.entries, &QueueEntry { state, deliveries, ..self.entry.clone() });
    }

    /// Like [`change_state`](Self::change_state), but takes the index entries that are unrelated to the state from
    /// `others`.
    pub(super) fn reindex(&self, write: &mut Write, others: &[Entry], next: &QueueEntry) {
        self.guard(write);
        write.transaction.then.push(Operation::Reindex { key: self.key.clone(), entries: with_state(others, next) });
    }

    /// Extends `write` to delete the message, if it is still in this state.
    pub(super) fn delete(&self, write: &mut Write) {
        self.guard(write);
        write.transaction.then.push(Operation::Delete { key: self.key.clone() });
    }
}

/// A message's index entries, with its queue state replaced by `state`.
pub(super) fn with_state(entries: &[Entry], state: &QueueEntry) -> Vec<Entry> {
    entries.iter().filter(|entry| !entry.is_ordered_by_arrival()).cloned().chain(state.entries()).collect()
}

/// The mailboxes in which operations make stored messages ready or delayed. That emits no event, so apply wakes no consumer.
pub fn requeued(operations: &[Operation]) -> BTreeSet<Vec<u8>> {
    let entries = operations.iter().flat_map(|operation| match operation {
        Operation::Reindex { entries, .. } => entries.as_slice(),
        _ => &[],
    });
    entries
        .filter(|entry| matches!(entry.scope, INDEX_MESSAGE_READY | INDEX_MESSAGE_DELAYED))
        .filter_map(Entry::queue)
        .collect()
}

/// How many claimed messages a transaction takes out of each mailbox.
pub fn acknowledged(guards: &[Compare], operations: &[Operation]) -> BTreeMap<Vec<u8>, usize> {
    let reindexed = OnceCell::new();
    let stays = |key| {
        let keys = operations.iter().filter_map(|operation| match operation {
            Operation::Reindex { key, .. } => Some(key),
            _ => None,
        });
        reindexed.get_or_init(|| keys.collect::<BTreeSet<_>>()).contains(key)
    };
    let mut counts = BTreeMap::new();
    for guard in guards {
        if let Compare::HasEntry { key, entry } = guard
            && entry.scope == INDEX_MESSAGE_CLAIMED
            && !stays(key)
            && let Some(mailbox) = entry.queue()
        {
            *counts.entry(mailbox).or_default() += 1;
        }
    }
    counts
}

/// Max total size of the index entries of the messages in a batch. A write that changes their states contains these
/// entries again, possibly with longer names.
const BATCH_ENTRY_BYTES: usize = 256 << 10;

/// The messages in one of `states` that arrived at or before `revision` and that `selects` accepts, as many as fit into
/// a transaction.
pub(super) fn arrived_until(
    view: &View,
    mailbox: &str,
    states: &[u32],
    revision: u64,
    selects: impl Fn(&Deliveries) -> bool,
) -> Result<Vec<QueuedMessage>> {
    let lengths = view.queue_lengths(mailbox.as_bytes())?;
    let mut messages = Vec::new();
    let mut bytes = 0;
    let mut entry_bytes = 0;
    for &state in states.iter().filter(|state| lengths.of(**state) > 0) {
        let mut range = full_range(mailbox);
        if matches!(state, INDEX_MESSAGE_READY | INDEX_MESSAGE_DEAD) {
            range.end = prefix_end(&position_at(mailbox, revision));
        }
        index::scan(view, state, range, |found| {
            if messages.len() == limits::MAILBOX_BATCH || bytes >= BATCH_BYTES || entry_bytes >= BATCH_ENTRY_BYTES {
                return Ok(false);
            }
            if IndexKey::of(view, &found)?.revision <= revision && selects(&Deliveries::decode(view, &found.payload)?) {
                let message = QueuedMessage::at(view, &found)?;
                bytes += message.record.value.len();
                entry_bytes +=
                    message.record.entries.iter().map(|entry| entry.key.len() + entry.payload.len()).sum::<usize>();
                messages.push(message);
            }
            Ok(true)
        })?;
    }
    Ok(messages)
}

/// The positions of a mailbox's entries in any of the queue indexes.
pub(super) fn full_range(mailbox: &str) -> Range {
    index::mailbox(mailbox)
}

/// The position of the first entry of a mailbox whose leading number is at least `number`. That number is the revision
/// in the index of ready messages, and the deadline in the indexes of claimed and delayed messages.
pub(super) fn position_at(mailbox: &str, number: u64) -> Vec<u8> {
    index::position_prefix(&[index::names_key(&[mailbox]).as_slice(), &number.to_be_bytes()].concat())
}

/// The positions of a mailbox's claims that have expired at a log time.
pub(super) fn due(mailbox: &str, now_ms: u64) -> Range {
    Range { start: full_range(mailbox).start, end: prefix_end(&position_at(mailbox, now_ms)) }
}

/// The positions of a mailbox's delays that have ended: in log time, and in wall time.
pub(super) fn ended_delays(mailbox: &str, now: Now) -> [Range; 2] {
    let in_wall_time = Range { start: position_at(mailbox, MIN_WALL_MS), ..due(mailbox, now.wall_ms.max(MIN_WALL_MS)) };
    [due(mailbox, now.log_time_ms), in_wall_time]
}

/// Up to `limit` of the messages whose delay has ended.
pub(super) fn read_ended_delays(view: &View, mailbox: &str, now: Now, limit: usize) -> Result<Vec<IndexEntry>> {
    let mut found = Vec::new();
    for range in ended_delays(mailbox, now) {
        found.extend(read(view, INDEX_MESSAGE_DELAYED, &range, limit - found.len())?);
    }
    Ok(found)
}

/// The numbers in an entry's key, as stored in its index.
pub(super) struct IndexKey {
    /// The end of the claim or delay; meaningless in the other indexes.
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
        let deliveries =
            Deliveries { count: 1, token: 2, lease: 3, request_id: 4, reason: "r".into(), ..Deliveries::default() };
        let with_consumer = Deliveries { consumer: "c".into(), ..deliveries.clone() };
        let named = QueueEntry { state: State::Claimed { until_ms: 258 }, deliveries: with_consumer, ..new.clone() };
        let excused = Deliveries { excused: 5, is_prefetched: true, ..named.deliveries.clone() };
        let prefetched = QueueEntry { deliveries: excused, ..named.clone() };
        let in_transit = QueueEntry { ordering_key: "k".into(), first_mailbox: Some("f".into()), ..new.clone() };
        let order_entry = in_transit.order_entry().unwrap();
        assert_eq!((order_entry.scope, order_entry.key.as_ref()), (257, &b"f\0\x01k\0\x01\0\0\0\x02"[..]));
        let claimed = QueueEntry { state: State::Claimed { until_ms: 258 }, deliveries, ..new.clone() };
        let blocked = QueueEntry { state: State::Blocked, ordering_key: "k".into(), ..new.clone() };
        let parked = QueueEntry { state: State::Parked, destination: "d".into(), ..new.clone() };
        let order_entry = blocked.order_entry().unwrap();
        assert_eq!((order_entry.scope, order_entry.key.as_ref()), (256, &b"m\0\x01k\0\x01\0\0\0\x02"[..]));
        for (entry, scope, key, payload) in [
            (new, 512, &b"m\0\x01\0\0\0\x02"[..], &b""[..]),
            (claimed, 513, b"m\0\x01\0\0\0\0\0\0\x01\x02\0\0\0\x02", b"\x01\x02\x03\x04\x01r"),
            (named, 513, b"m\0\x01\0\0\0\0\0\0\x01\x02\0\0\0\x02", b"\xFF\x01\x02\x03\x04\x01r\x01c"),
            (prefetched, 513, b"m\0\x01\0\0\0\0\0\0\x01\x02\0\0\0\x02", b"\xFE\x01\x02\x03\x04\x01r\x01c\x05\x01"),
            (in_transit, 512, b"m\0\x01\0\0\0\x02", b""),
            (parked, 517, b"m\0\x01d\0\x01\0\0\0\x02", b""),
            (blocked, 516, b"m\0\x01k\0\x01\0\0\0\x02", b""),
        ] {
            let encoded = entry.encode();
            assert_eq!((encoded.scope, encoded.key.as_ref(), encoded.payload.as_ref()), (scope, key, payload));
            assert_eq!(
                QueueEntry::decode(&Pairs::default().view(1), &encoded, entry.order_entry().as_ref()),
                Ok(entry)
            );
        }
    }
}
