//! The indexes by which messages are listed.
//!
//! A message owns one entry in each of four indexes: by time, by sender and time, by receiver and time, and by both and time. So
//! whether a list names sender, receiver, both or neither, its messages are one contiguous range of one index, ordered by time,
//! then id. In the entry keys the names are escaped, and the timestamp is encoded so that its bytes keep the order (sign bit
//! flipped, big-endian).
//!
//! Most mail is consumed at once, and writing and deleting four entries would be much of its cost. So it starts with a single
//! *unlisted* entry, and gets the four only [if it stays](super::deferred). Readers merge the few unlisted messages into the range.
//!
//! The core escapes the entry key once more when it stores it (`escape(entry key) | record key`), and ranges are given in that
//! form. Escaping works byte by byte, apart from the terminator at the end. So the escaped prefix is a prefix of the escaped key,
//! and all bounds here are made that way.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{
        Entry, Key,
        key::{escape, prefix_end, unescape},
        keyspace::{
            INDEX_MESSAGE_FROM, INDEX_MESSAGE_PAIR, INDEX_MESSAGE_TIME, INDEX_MESSAGE_TO, INDEX_MESSAGE_UNLISTED,
        },
        mesh::MessageFilter,
    },
};
use meshstore_core::{View, view::IndexEntry};

use crate::list::{Range, successor};

/// How many index entries are read at once.
const READ_BATCH: usize = 1_000;

/// The sender and the receiver of a message.
pub struct Parties {
    /// The sender.
    pub from: String,
    /// The receiver.
    pub to: String,
}

impl Parties {
    /// Reads the parties from the index entries of a message, which is cheaper than decoding the message.
    pub(in crate::mesh) fn of(entries: &[Entry]) -> Option<Self> {
        let from = entries.iter().find_map(|entry| match entry.scope {
            INDEX_MESSAGE_FROM => first_name(&entry.key),
            INDEX_MESSAGE_UNLISTED => first_name(&entry.payload),
            _ => None,
        })?;
        Some(Self { from, to: receiver_of(entries)? })
    }
}

/// The receiver of a message, read from its index entries.
pub(in crate::mesh) fn receiver_of(entries: &[Entry]) -> Option<String> {
    first_name(&receiver_entry(entries)?.key)
}

/// The entry by receiver, among those of a message.
pub(in crate::mesh) fn receiver_entry(entries: &[Entry]) -> Option<&Entry> {
    entries.iter().find(|entry| matches!(entry.scope, INDEX_MESSAGE_TO | INDEX_MESSAGE_UNLISTED))
}

/// The name with which an entry key begins.
pub(in crate::mesh) fn first_name(entry_key: &[u8]) -> Option<String> {
    let (name, _) = unescape(entry_key)?;
    String::from_utf8(name).ok()
}

/// The four entries of a listed message.
pub(in crate::mesh) fn entries(from: &str, to: &str, timestamp: i64) -> Vec<Entry> {
    let entry = |scope, names: &[&str]| plain_entry(scope, entry_key(names, timestamp));
    vec![
        entry(INDEX_MESSAGE_TIME, &[]),
        entry(INDEX_MESSAGE_FROM, &[from]),
        entry(INDEX_MESSAGE_TO, &[to]),
        entry(INDEX_MESSAGE_PAIR, &[from, to]),
    ]
}

/// The single entry that substitutes for the four list entries until the message is listed.
pub(in crate::mesh) fn unlisted_entry(from: &str, to: &str, timestamp: i64) -> Entry {
    Entry { payload: names_key(&[from]).into(), ..plain_entry(INDEX_MESSAGE_UNLISTED, entry_key(&[to], timestamp)) }
}

/// An entry that is not unique, and has no payload.
pub(in crate::mesh) fn plain_entry(index: u32, key: Vec<u8>) -> Entry {
    Entry { scope: index, key: key.into(), payload: Bytes::new(), unique: false }
}

/// Replaces a message's list entries, or its unlisted entry, with the four list entries for these parties and this
/// timestamp.
pub(in crate::mesh) fn relist(entries_before: &[Entry], from: &str, to: &str, timestamp: i64) -> Vec<Entry> {
    let is_for_lists = |entry: &Entry| {
        (INDEX_MESSAGE_TIME..=INDEX_MESSAGE_PAIR).contains(&entry.scope) || entry.scope == INDEX_MESSAGE_UNLISTED
    };
    let others = entries_before.iter().filter(|entry| !is_for_lists(entry)).cloned();
    entries(from, to, timestamp).into_iter().chain(others).collect()
}

/// The positions of the entries of a receiver, in any index whose keys begin with the receiver.
pub(in crate::mesh) fn mailbox(to: &str) -> Range {
    with_prefix(&names_key(&[to]))
}

/// The positions of the entries whose keys have a prefix.
pub(in crate::mesh) fn with_prefix(entry_key: &[u8]) -> Range {
    let start = position_prefix(entry_key);
    let end = prefix_end(&start);
    Range { start, end }
}

/// Calls `visit` with the entries of an index in a range, until it returns false.
pub(in crate::mesh) fn scan(
    view: &View,
    index: u32,
    mut range: Range,
    mut visit: impl FnMut(IndexEntry) -> Result<bool>,
) -> Result<()> {
    loop {
        view.check()?;
        let entries = view.entries(index, &range.start, range.end.as_deref(), READ_BATCH)?;
        let next = entries.last().filter(|_| entries.len() == READ_BATCH).map(|last| successor(&last.position));
        for found in entries {
            if !visit(found)? {
                return Ok(());
            }
        }
        let Some(next) = next else { return Ok(()) };
        range.start = next;
    }
}

/// The messages that a filter selects.
pub(in crate::mesh) struct Selection {
    index: u32,
    /// The selected messages that are unlisted, keyed by the position that they will have in the index.
    unlisted: BTreeMap<Bytes, Key>,
}

impl Selection {
    pub(in crate::mesh) fn open(view: &View, filter: &MessageFilter) -> Result<Self> {
        let (index, names) = index_for(filter);
        let sender = filter.from.as_ref().map(|from| names_key(&[from]));
        let candidates = filter.to.as_deref().map_or(Range { start: Vec::new(), end: None }, mailbox);
        let mut unlisted = BTreeMap::new();
        scan(view, INDEX_MESSAGE_UNLISTED, candidates, |found| {
            if sender.as_ref().is_none_or(|sender| *sender == found.payload) {
                let damaged = || view.fault(Fault::new("the key of an unlisted message is damaged"));
                let time: &[u8; 8] = found.entry_key.last_chunk().ok_or_else(damaged)?;
                let mut position = Vec::new();
                escape(&mut position, &[names.as_slice(), time].concat());
                position.extend_from_slice(found.record_key.as_bytes());
                unlisted.insert(position.into(), found.record_key);
            }
            Ok(true)
        })?;
        Ok(Self { index, unlisted })
    }

    /// The positions and keys of up to `limit` messages in `start..end`, which must be within the filter's [`range`].
    pub(in crate::mesh) fn read(
        &self,
        view: &View,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Key)>> {
        let listed = view.entries(self.index, start, end, limit)?;
        let mut found: Vec<_> = listed.into_iter().map(|entry| (entry.position, entry.record_key)).collect();
        let unlisted = self.unlisted.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        let unlisted = unlisted.take_while(|(position, _)| end.is_none_or(|end| position.as_ref() < end)).take(limit);
        found.extend(unlisted.map(|(position, key)| (position.clone(), key.clone())));
        found.sort();
        found.truncate(limit);
        Ok(found)
    }
}

/// The index in which the selected messages are contiguous, and the names with which their keys begin.
fn index_for(filter: &MessageFilter) -> (u32, Vec<u8>) {
    match (&filter.from, &filter.to) {
        (None, None) => (INDEX_MESSAGE_TIME, names_key(&[])),
        (Some(from), None) => (INDEX_MESSAGE_FROM, names_key(&[from])),
        (None, Some(to)) => (INDEX_MESSAGE_TO, names_key(&[to])),
        (Some(from), Some(to)) => (INDEX_MESSAGE_PAIR, names_key(&[from, to])),
    }
}

/// The positions of the selected messages.
pub(in crate::mesh) fn range(filter: &MessageFilter) -> Range {
    let (_, names) = index_for(filter);
    let at = |time: i64| position_prefix(&[names.as_slice(), &time_key(time)].concat());
    let whole = with_prefix(&names);
    Range { start: filter.since.map_or(whole.start, at), end: filter.until.map(|until| at(until).into()).or(whole.end) }
}

pub(in crate::mesh) fn names_key(names: &[&str]) -> Vec<u8> {
    /// Capacity for the terminators, and for the numbers that callers append.
    const SPARE_BYTES: usize = 16;
    let mut key = Vec::with_capacity(names.iter().map(|name| name.len()).sum::<usize>() + SPARE_BYTES);
    for name in names {
        escape(&mut key, name.as_bytes());
    }
    key
}

fn entry_key(names: &[&str], timestamp: i64) -> Vec<u8> {
    let mut key = names_key(names);
    key.extend(time_key(timestamp));
    key
}

/// The timestamp as bytes that have the same order.
fn time_key(timestamp: i64) -> [u8; 8] {
    (timestamp.cast_unsigned() ^ (1 << 63)).to_be_bytes()
}

/// The common prefix of the positions of all entries whose key begins with `entry_key`: its escaped form without the terminator.
pub(in crate::mesh) fn position_prefix(entry_key: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(entry_key.len() + 2);
    escape(&mut escaped, entry_key);
    escaped.truncate(escaped.len().saturating_sub(2));
    escaped
}
