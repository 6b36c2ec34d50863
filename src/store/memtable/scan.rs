//! Scans of a memtable at one revision, in both directions.
//!
//! A scan reads a batch of keys at a time, and holds no lock in between. Keys that are added meanwhile are newer than its revision.

use std::collections::VecDeque;

use bytes::Bytes;
use meshstore_api::model::key::successor;

use super::Memtable;
use crate::{index::engine::Pair, merge::Next};

/// Batches begin small, since many scans want one pair, and grow up to a size that does not hold up the writer.
const FIRST_BATCH_KEYS: usize = 2;
const MAX_BATCH_KEYS: usize = 128;

/// An iterator over a key range of a memtable at one revision.
pub struct Scan<'a> {
    table: &'a Memtable,
    /// `None` after the last batch.
    unread: Option<KeyRange>,
    direction: Direction,
    revision: u64,
    batch: VecDeque<Next>,
    batch_keys: usize,
}

/// A [`Scan`] in descending order.
pub type ScanBack<'a> = Scan<'a>;

/// The keys with `start <= key < end`.
pub(super) struct KeyRange {
    pub(super) start: Vec<u8>,
    /// `None`: to the last key.
    pub(super) end: Option<Vec<u8>>,
}

#[derive(Clone, Copy)]
pub(super) enum Direction {
    Ascending,
    Descending,
}

impl<'a> Scan<'a> {
    pub(super) fn new(table: &'a Memtable, range: KeyRange, direction: Direction, revision: u64) -> Self {
        Self { table, unread: Some(range), direction, revision, batch: VecDeque::new(), batch_keys: FIRST_BATCH_KEYS }
    }

    /// The pairs, and a gap for each batch of keys that have no version at the revision.
    pub(crate) fn with_gaps(mut self) -> impl Iterator<Item = Next> {
        std::iter::from_fn(move || self.advance())
    }

    fn advance(&mut self) -> Option<Next> {
        if self.batch.is_empty() {
            self.read_batch();
        }
        self.batch.pop_front()
    }

    fn read_batch(&mut self) {
        let Some(KeyRange { start, end }) = self.unread.take() else { return };
        let contents = self.table.read();
        let mut slots = contents.order.range(&contents.slots, &start, end.as_deref());
        let mut last_key: &[u8] = &[];
        for _ in 0..self.batch_keys {
            let next = match self.direction {
                Direction::Ascending => slots.next(),
                Direction::Descending => slots.next_back(),
            };
            let Some(slot) = next else { return };
            last_key = contents.slots.key(slot);
            if let Some(value) = contents.value_at(slot, self.revision) {
                self.batch.push_back(Next::Pair((Bytes::copy_from_slice(last_key), value)));
            }
        }
        drop(slots);
        if self.batch.is_empty() {
            self.batch.push_back(Next::Gap(Bytes::copy_from_slice(last_key)));
        }
        self.unread = Some(match self.direction {
            Direction::Ascending => KeyRange { start: successor(last_key), end },
            Direction::Descending => KeyRange { start, end: Some(last_key.into()) },
        });
        self.batch_keys = (4 * self.batch_keys).min(MAX_BATCH_KEYS);
    }
}

impl Iterator for Scan<'_> {
    type Item = Pair;

    fn next(&mut self) -> Option<Pair> {
        loop {
            if let Next::Pair(pair) = self.advance()? {
                return Some(pair);
            }
        }
    }
}
