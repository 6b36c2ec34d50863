//! Scans of a memtable at one revision, in both directions.

use std::sync::Arc;

use bytes::Bytes;
use crossbeam_skiplist::map::Entry;

use super::{Slot, SlotKey};
use crate::{index::engine::Pair, merge::Next};

/// A scan yields a gap after skipping this many keys that have no version at its revision.
const MAX_SKIPPED_KEYS: usize = 256;

/// An iterator over a key range of a memtable at one revision, in ascending order.
pub struct Scan<'a> {
    next: Option<Entry<'a, SlotKey, Arc<Slot>>>,
    end: Option<Bytes>,
    revision: u64,
}

impl<'a> Scan<'a> {
    pub(super) fn new(next: Option<Entry<'a, SlotKey, Arc<Slot>>>, end: Option<&[u8]>, revision: u64) -> Self {
        Self { next, end: end.map(Bytes::copy_from_slice), revision }
    }

    /// The next pair, or a gap after so many keys without one.
    fn advance(&mut self, max_skipped: usize) -> Option<Next> {
        for skipped in 1.. {
            let entry = self.next.take()?;
            let key = entry.key();
            if self.end.as_ref().is_some_and(|end| key.as_slice() >= &end[..]) {
                return None;
            }
            let next = next_of(&entry, self.revision, skipped >= max_skipped);
            self.next = entry.next();
            if next.is_some() {
                return next;
            }
        }
        None
    }

    /// The pairs, and a gap wherever many keys have none.
    pub(crate) fn with_gaps(mut self) -> impl Iterator<Item = Next> {
        std::iter::from_fn(move || self.advance(MAX_SKIPPED_KEYS))
    }
}

impl Iterator for Scan<'_> {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        match self.advance(usize::MAX)? {
            Next::Pair(pair) => Some(pair),
            Next::Gap(_) => None,
        }
    }
}

/// The pair of an entry at a revision. If it has none: a gap, if one is wanted.
fn next_of(entry: &Entry<'_, SlotKey, Arc<Slot>>, revision: u64, gap: bool) -> Option<Next> {
    match entry.value().at(revision) {
        Some(value) => Some(Next::Pair((entry.key().to_bytes(), value))),
        None => gap.then(|| Next::Gap(entry.key().to_bytes())),
    }
}

/// An iterator over a key range of a memtable at one revision, in descending order.
pub struct ScanBack<'a> {
    next: Option<Entry<'a, SlotKey, Arc<Slot>>>,
    start: Bytes,
    revision: u64,
}

impl<'a> ScanBack<'a> {
    pub(super) fn new(next: Option<Entry<'a, SlotKey, Arc<Slot>>>, start: &[u8], revision: u64) -> Self {
        Self { next, start: Bytes::copy_from_slice(start), revision }
    }

    /// The next pair, or a gap after so many keys without one.
    fn advance(&mut self, max_skipped: usize) -> Option<Next> {
        for skipped in 1.. {
            let entry = self.next.take().filter(|entry| entry.key().as_slice() >= &self.start[..])?;
            let next = next_of(&entry, self.revision, skipped >= max_skipped);
            self.next = entry.prev();
            if next.is_some() {
                return next;
            }
        }
        None
    }

    /// The pairs, and a gap wherever many keys have none.
    pub(crate) fn with_gaps(mut self) -> impl Iterator<Item = Next> {
        std::iter::from_fn(move || self.advance(MAX_SKIPPED_KEYS))
    }
}

impl Iterator for ScanBack<'_> {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        match self.advance(usize::MAX)? {
            Next::Pair(pair) => Some(pair),
            Next::Gap(_) => None,
        }
    }
}
