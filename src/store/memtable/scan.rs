//! Scans of a memtable at one revision, in both directions.

use std::sync::Arc;

use bytes::Bytes;
use crossbeam_skiplist::map::Entry;

use super::{Name, Slot};
use crate::{index::engine::Pair, merge::Next};

/// How many keys that have no version for its revision a scan passes over at once.
const PASSED_OVER: usize = 256;

/// See [`Memtable::scan`](super::Memtable::scan).
pub struct Scan<'a> {
    next: Option<Entry<'a, Name, Arc<Slot>>>,
    end: Option<Bytes>,
    revision: u64,
}

impl<'a> Scan<'a> {
    pub(super) fn new(next: Option<Entry<'a, Name, Arc<Slot>>>, end: Option<&[u8]>, revision: u64) -> Self {
        Self { next, end: end.map(Bytes::copy_from_slice), revision }
    }

    /// The next pair, or a gap after so many keys without one.
    fn within(&mut self, most: usize) -> Option<Next> {
        for passed in 1.. {
            let entry = self.next.take()?;
            let name = entry.key();
            if self.end.as_ref().is_some_and(|end| name.as_slice() >= &end[..]) {
                return None;
            }
            let next = next_of(&entry, self.revision, passed >= most);
            self.next = entry.next();
            if next.is_some() {
                return next;
            }
        }
        None
    }

    /// The pairs, and a gap wherever many keys have none.
    pub(crate) fn with_gaps(mut self) -> impl Iterator<Item = Next> {
        std::iter::from_fn(move || self.within(PASSED_OVER))
    }
}

impl Iterator for Scan<'_> {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        match self.within(usize::MAX)? {
            Next::Pair(pair) => Some(pair),
            Next::Gap(_) => None,
        }
    }
}

/// The pair of an entry at a revision. If it has none: a gap, if one is wanted.
fn next_of(entry: &Entry<'_, Name, Arc<Slot>>, revision: u64, gap: bool) -> Option<Next> {
    match entry.value().at(revision) {
        Some(value) => Some(Next::Pair((entry.key().to_bytes(), value))),
        None => gap.then(|| Next::Gap(entry.key().to_bytes())),
    }
}

/// See [`Memtable::scan_back`](super::Memtable::scan_back).
pub struct ScanBack<'a> {
    next: Option<Entry<'a, Name, Arc<Slot>>>,
    start: Bytes,
    revision: u64,
}

impl<'a> ScanBack<'a> {
    pub(super) fn new(next: Option<Entry<'a, Name, Arc<Slot>>>, start: &[u8], revision: u64) -> Self {
        Self { next, start: Bytes::copy_from_slice(start), revision }
    }

    /// The next pair, or a gap after so many keys without one.
    fn within(&mut self, most: usize) -> Option<Next> {
        for passed in 1.. {
            let entry = self.next.take().filter(|entry| entry.key().as_slice() >= &self.start[..])?;
            let next = next_of(&entry, self.revision, passed >= most);
            self.next = entry.prev();
            if next.is_some() {
                return next;
            }
        }
        None
    }

    /// The pairs, and a gap wherever many keys have none.
    pub(crate) fn with_gaps(mut self) -> impl Iterator<Item = Next> {
        std::iter::from_fn(move || self.within(PASSED_OVER))
    }
}

impl Iterator for ScanBack<'_> {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        match self.within(usize::MAX)? {
            Next::Pair(pair) => Some(pair),
            Next::Gap(_) => None,
        }
    }
}
