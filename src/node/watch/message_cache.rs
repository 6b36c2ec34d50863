//! A cache of encoded messages, shared by the watchers of one *topic*: those whose requests yield identical messages.
//!
//! A thousand watchers of one namespace receive the same bytes, so one of them encodes a message and the others
//! [get](MessageCache::get) it from here. Only topics with several watchers are cached, and the oldest messages are evicted
//! first.
//!
//! Each message names the range of revisions that it covers. Messages without a gap between them are returned as one piece. At
//! a gap the watcher reads the ring, so a cache miss never loses a change.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
};

use bytes::{Bytes, BytesMut};

/// Maximum bytes of messages that are kept.
const MAX_BYTES: usize = 4 << 20;
/// The memory that a message takes besides its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 128;
/// The size at which no more messages are joined to a piece. Large enough that sending a piece costs more than fetching
/// it from the cache, and small enough for a slow watcher.
const PIECE_BYTES: usize = 32 << 10;

/// Consecutive messages to a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// It covers the revisions after this one.
    pub after: u64,
    /// The last revision that it covers.
    pub until: u64,
    /// The number of changes in it.
    pub changes: usize,
    /// The encoded messages.
    pub bytes: Bytes,
}

/// Encoded messages by topic and revision, up to [`MAX_BYTES`].
#[derive(Debug, Default)]
pub(super) struct MessageCache {
    /// The topics that have watchers, by name.
    topics: HashMap<Arc<str>, Topic>,
    /// Keyed by topic number and last covered revision.
    messages: BTreeMap<(u64, u64), Message>,
    /// The keys of the messages, in the order in which they came.
    order: VecDeque<(u64, u64)>,
    bytes: usize,
    last_number: u64,
}

/// A set of watchers that receive identical messages.
#[derive(Debug)]
struct Topic {
    number: u64,
    watchers: usize,
}

#[derive(Debug)]
struct Message {
    single: Piece,
    /// The message with those that follow it, as it was last returned. The next watcher is likely to need the same piece.
    joined: Option<Piece>,
}

impl Message {
    /// The memory that it takes.
    fn bytes(&self) -> usize {
        MESSAGE_OVERHEAD_BYTES + self.single.bytes.len() + self.joined.as_ref().map_or(0, |joined| joined.bytes.len())
    }
}

impl MessageCache {
    /// Adds a watcher to a topic.
    pub(super) fn subscribe(&mut self, name: &Arc<str>) {
        let topic = self.topics.entry(Arc::clone(name)).or_insert_with(|| {
            self.last_number += 1;
            Topic { number: self.last_number, watchers: 0 }
        });
        topic.watchers += 1;
    }

    /// Removes a watcher from a topic.
    pub(super) fn unsubscribe(&mut self, name: &Arc<str>) {
        let Some(topic) = self.topics.get_mut(name) else { return };
        topic.watchers -= 1;
        if topic.watchers == 0 {
            self.topics.remove(name);
        }
    }

    /// The number of a topic, if it has more than one watcher.
    fn number(&self, name: &Arc<str>) -> Option<u64> {
        self.topics.get(name).filter(|topic| topic.watchers > 1).map(|topic| topic.number)
    }

    /// Forgets all messages.
    pub(super) fn clear(&mut self) {
        self.messages = BTreeMap::new();
        self.order = VecDeque::new();
        self.bytes = 0;
    }

    /// Caches the message of one revision, if the topic has other watchers.
    pub(super) fn put(&mut self, name: &Arc<str>, message: Piece) {
        let Some(number) = self.number(name) else { return };
        let key = (number, message.until);
        let message = Message { single: message, joined: None };
        if message.bytes() <= MAX_BYTES && !self.messages.contains_key(&key) {
            self.bytes += message.bytes();
            self.messages.insert(key, message);
            self.order.push_back(key);
            self.evict();
        }
    }

    fn evict(&mut self) {
        while self.bytes > MAX_BYTES {
            let Some(oldest) = self.order.pop_front().and_then(|key| self.messages.remove(&key)) else { break };
            self.bytes -= oldest.bytes();
        }
    }

    /// The messages that follow revision `after`; `None` if the watcher has to read the ring.
    pub(super) fn get(&mut self, name: &Arc<str>, after: u64) -> Option<Piece> {
        let number = self.number(name)?;
        let first = self.following(number, after)?;
        if let Some(joined) = &first.joined
            && (joined.bytes.len() >= PIECE_BYTES || self.following(number, joined.until).is_none())
        {
            return Some(joined.clone());
        }
        let key = (number, first.single.until);
        let piece = self.join(number, &first.single);
        if piece.until > key.1
            && let Some(first) = self.messages.get_mut(&key)
        {
            self.bytes -= first.bytes();
            first.joined = Some(piece.clone());
            self.bytes += first.bytes();
            self.evict();
        }
        Some(piece)
    }

    /// The message that follows a revision without a gap.
    fn following(&self, number: u64, revision: u64) -> Option<&Message> {
        let (_, next) = self.messages.range((number, revision + 1)..=(number, u64::MAX)).next()?;
        (next.single.after <= revision).then_some(next)
    }

    /// A message with those that follow it without a gap, up to the size of a piece.
    fn join(&self, number: u64, first: &Piece) -> Piece {
        let mut piece = first.clone();
        let mut bytes = BytesMut::new();
        for (_, Message { single: next, .. }) in self.messages.range((number, first.until + 1)..=(number, u64::MAX)) {
            if next.after > piece.until || bytes.len().max(first.bytes.len()) >= PIECE_BYTES {
                break;
            }
            if bytes.is_empty() {
                bytes.extend_from_slice(&first.bytes);
            }
            bytes.extend_from_slice(&next.bytes);
            piece.until = next.until;
            piece.changes += next.changes;
        }
        if !bytes.is_empty() {
            piece.bytes = bytes.freeze();
        }
        piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(after: u64, until: u64, bytes: usize) -> Piece {
        let letter = b'a' + u8::try_from(until % 26).unwrap();
        Piece { after, until, changes: 1, bytes: vec![letter; bytes].into() }
    }

    /// A cache with a topic of two watchers, and the topic's name.
    fn cache() -> (MessageCache, Arc<str>) {
        let mut cache = MessageCache::default();
        let name = Arc::from("values");
        cache.subscribe(&name);
        cache.subscribe(&name);
        (cache, name)
    }

    #[test]
    fn contiguous_messages_are_joined_into_one_shared_piece() {
        let (mut cache, name) = cache();
        for (after, until) in [(3, 5), (5, 6), (6, 9), (10, 12)] {
            cache.put(&name, message(after, until, 1));
        }
        let piece = cache.get(&name, 4).unwrap();
        assert_eq!((piece.until, piece.changes, piece.bytes.as_ref()), (9, 3, b"fgj".as_slice()));
        assert_eq!(cache.get(&name, 3).unwrap().bytes.as_ptr(), piece.bytes.as_ptr(), "it is copied once");
        assert_eq!(cache.get(&name, 5).unwrap().bytes.as_ref(), b"gj");
        // Something may have happened between 9 and 10, and before 3.
        assert_eq!((cache.get(&name, 9), cache.get(&name, 2)), (None, None));
        assert_eq!(cache.get(&name, 10).unwrap(), message(10, 12, 1));
        cache.put(&name, message(9, 10, 1));
        assert_eq!(cache.get(&name, 3).unwrap().bytes.as_ref(), b"fgjkm", "what came since then is added");
        cache.clear();
        assert_eq!(cache.get(&name, 3), None);
    }

    #[test]
    fn a_joined_piece_exceeds_the_piece_size_by_at_most_one_message() {
        let (mut cache, name) = cache();
        (1..=9).for_each(|until| cache.put(&name, message(until - 1, until, PIECE_BYTES / 3)));
        let mut ends = vec![0];
        while let Some(piece) = cache.get(&name, ends[ends.len() - 1]) {
            ends.push(piece.until);
        }
        assert_eq!(ends, [0, 4, 8, 9]);
        assert_eq!(cache.get(&name, 0).unwrap().until, 4);
    }

    #[test]
    fn the_cache_is_bounded_and_holds_nothing_for_a_single_watcher() {
        let (mut cache, name) = cache();
        cache.put(&name, message(0, 1, MAX_BYTES));
        assert_eq!(cache.get(&name, 0), None, "it has no room");
        for until in 1..=100 {
            cache.put(&name, message(until - 1, until, MAX_BYTES / 10));
            assert!(cache.get(&name, until - 1).is_some() && cache.bytes <= MAX_BYTES);
        }
        assert_eq!(cache.get(&name, 0), None);
        let other = Arc::from("other");
        cache.subscribe(&other);
        cache.put(&other, message(0, 1, 1));
        cache.subscribe(&other);
        assert_eq!(cache.get(&other, 0), None);
        cache.unsubscribe(&name);
        assert_eq!(cache.get(&name, 99), None);
        cache.unsubscribe(&name);
        assert_eq!(cache.topics.len(), 1);
        let bytes: usize = cache.messages.values().map(Message::bytes).sum();
        assert_eq!((bytes, cache.messages.len()), (cache.bytes, cache.order.len()));
    }
}
