//! Encoded messages, shared by the watchers who want the same.
//!
//! A thousand watchers of one namespace are told the same, so one of them encodes a message and leaves it here, and the others
//! take it ([`Shared::take`]). A message is kept only while several want the same, and the oldest are dropped first.
//!
//! Each message says after which revision it tells everything. So messages that follow each other without a gap are complete,
//! and are given out as one piece. Where there is a gap, a watcher reads the ring. The messages are therefore only a saving:
//! whatever is missing here, nobody misses anything.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
};

use bytes::{Bytes, BytesMut};

/// Most bytes of messages that are kept.
const KEPT_BYTES: usize = 4 << 20;
/// The memory that a message takes besides its bytes.
const MESSAGE_BYTES: usize = 128;
/// A piece that has this many bytes gets no further messages. Large enough that sending it costs more than asking for it, and
/// small enough for a watcher who reads slowly.
const PIECE_BYTES: usize = 32 << 10;

/// Consecutive messages to a watcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// After this revision it tells everything.
    pub after: u64,
    /// Up to this revision.
    pub until: u64,
    /// How many changes it tells.
    pub changes: usize,
    /// The encoded messages.
    pub bytes: Bytes,
}

/// See the module's text.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// By what is wanted.
    wanted: HashMap<Arc<str>, Wanted>,
    /// By the number of what is wanted, and their revision.
    messages: BTreeMap<(u64, u64), Message>,
    /// The keys of the messages, in the order in which they came.
    order: VecDeque<(u64, u64)>,
    bytes: usize,
    last_number: u64,
}

/// What several watchers may want.
#[derive(Debug)]
struct Wanted {
    number: u64,
    watchers: usize,
}

#[derive(Debug)]
struct Message {
    alone: Piece,
    /// The message with those that follow it, as it was given out last. The next watcher is likely to need the same piece.
    joined: Option<Piece>,
}

impl Message {
    /// The memory that it takes.
    fn bytes(&self) -> usize {
        MESSAGE_BYTES + self.alone.bytes.len() + self.joined.as_ref().map_or(0, |joined| joined.bytes.len())
    }
}

impl Shared {
    /// Counts one more watcher who wants this.
    pub(super) fn enter(&mut self, wanted: &Arc<str>) {
        let known = self.wanted.entry(Arc::clone(wanted)).or_insert_with(|| {
            self.last_number += 1;
            Wanted { number: self.last_number, watchers: 0 }
        });
        known.watchers += 1;
    }

    /// Counts one less.
    pub(super) fn leave(&mut self, wanted: &Arc<str>) {
        let Some(known) = self.wanted.get_mut(wanted) else { return };
        known.watchers -= 1;
        if known.watchers == 0 {
            self.wanted.remove(wanted);
        }
    }

    /// The number of what is wanted, if several want it.
    fn number(&self, wanted: &Arc<str>) -> Option<u64> {
        self.wanted.get(wanted).filter(|known| known.watchers > 1).map(|known| known.number)
    }

    /// Forgets all messages.
    pub(super) fn clear(&mut self) {
        (self.messages, self.order, self.bytes) = Default::default();
    }

    /// Keeps the message of one revision, if others want it, too.
    pub(super) fn put(&mut self, wanted: &Arc<str>, message: Piece) {
        let Some(number) = self.number(wanted) else { return };
        let key = (number, message.until);
        let message = Message { alone: message, joined: None };
        if message.bytes() <= KEPT_BYTES && !self.messages.contains_key(&key) {
            self.bytes += message.bytes();
            self.messages.insert(key, message);
            self.order.push_back(key);
            self.make_room();
        }
    }

    fn make_room(&mut self) {
        while self.bytes > KEPT_BYTES {
            let Some(oldest) = self.order.pop_front().and_then(|key| self.messages.remove(&key)) else { break };
            self.bytes -= oldest.bytes();
        }
    }

    /// The next messages for a watcher who was told everything up to a revision; `None` if he has to read the ring.
    pub(super) fn take(&mut self, wanted: &Arc<str>, after: u64) -> Option<Piece> {
        let number = self.number(wanted)?;
        let first = self.following(number, after)?;
        if let Some(joined) = &first.joined
            && (joined.bytes.len() >= PIECE_BYTES || self.following(number, joined.until).is_none())
        {
            return Some(joined.clone());
        }
        let key = (number, first.alone.until);
        let piece = self.join(number, &first.alone);
        if piece.until > key.1
            && let Some(first) = self.messages.get_mut(&key)
        {
            self.bytes -= first.bytes();
            first.joined = Some(piece.clone());
            self.bytes += first.bytes();
            self.make_room();
        }
        Some(piece)
    }

    /// The message that follows a revision without a gap.
    fn following(&self, number: u64, revision: u64) -> Option<&Message> {
        let (_, next) = self.messages.range((number, revision + 1)..=(number, u64::MAX)).next()?;
        (next.alone.after <= revision).then_some(next)
    }

    /// A message with those that follow it without a gap, up to the size of a piece.
    fn join(&self, number: u64, first: &Piece) -> Piece {
        let mut piece = first.clone();
        let mut bytes = BytesMut::new();
        for (_, Message { alone: next, .. }) in self.messages.range((number, first.until + 1)..=(number, u64::MAX)) {
            if next.after > piece.until || bytes.len().max(first.bytes.len()) >= PIECE_BYTES {
                break;
            }
            if bytes.is_empty() {
                bytes.extend_from_slice(&first.bytes);
            }
            bytes.extend_from_slice(&next.bytes);
            (piece.until, piece.changes) = (next.until, piece.changes + next.changes);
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

    /// What two watchers share, and its name.
    fn shared() -> (Shared, Arc<str>) {
        let mut shared = Shared::default();
        let name = Arc::from("values");
        shared.enter(&name);
        shared.enter(&name);
        (shared, name)
    }

    #[test]
    fn messages_without_a_gap_are_one_piece_for_all() {
        let (mut shared, name) = shared();
        for (after, until) in [(3, 5), (5, 6), (6, 9), (10, 12)] {
            shared.put(&name, message(after, until, 1));
        }
        let piece = shared.take(&name, 4).unwrap();
        assert_eq!((piece.until, piece.changes, piece.bytes.as_ref()), (9, 3, b"fgj".as_slice()));
        assert_eq!(shared.take(&name, 3).unwrap().bytes.as_ptr(), piece.bytes.as_ptr(), "it is copied once");
        assert_eq!(shared.take(&name, 5).unwrap().bytes.as_ref(), b"gj");
        // Something may have happened between 9 and 10, and before 3.
        assert_eq!((shared.take(&name, 9), shared.take(&name, 2)), (None, None));
        assert_eq!(shared.take(&name, 10).unwrap(), message(10, 12, 1));
        shared.put(&name, message(9, 10, 1));
        assert_eq!(shared.take(&name, 3).unwrap().bytes.as_ref(), b"fgjkm", "what came since then is added");
        shared.clear();
        assert_eq!(shared.take(&name, 3), None);
    }

    #[test]
    fn a_piece_is_not_much_larger_than_a_watcher_can_take_at_once() {
        let (mut shared, name) = shared();
        (1..=9).for_each(|until| shared.put(&name, message(until - 1, until, PIECE_BYTES / 3)));
        let mut ends = vec![0];
        while let Some(piece) = shared.take(&name, ends[ends.len() - 1]) {
            ends.push(piece.until);
        }
        assert_eq!(ends, [0, 4, 8, 9]);
        assert_eq!(shared.take(&name, 0).unwrap().until, 4);
    }

    #[test]
    fn nothing_is_kept_for_one_and_only_so_much_for_many() {
        let (mut shared, name) = shared();
        shared.put(&name, message(0, 1, KEPT_BYTES));
        assert_eq!(shared.take(&name, 0), None, "it has no room");
        for until in 1..=100 {
            shared.put(&name, message(until - 1, until, KEPT_BYTES / 10));
            assert!(shared.take(&name, until - 1).is_some() && shared.bytes <= KEPT_BYTES);
        }
        assert_eq!(shared.take(&name, 0), None);
        let other = Arc::from("other");
        shared.enter(&other);
        shared.put(&other, message(0, 1, 1));
        shared.enter(&other);
        assert_eq!(shared.take(&other, 0), None);
        shared.leave(&name);
        assert_eq!(shared.take(&name, 99), None);
        shared.leave(&name);
        assert_eq!(shared.wanted.len(), 1);
        let bytes: usize = shared.messages.values().map(Message::bytes).sum();
        assert_eq!((bytes, shared.messages.len()), (shared.bytes, shared.order.len()));
    }
}
