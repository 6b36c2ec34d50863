//! Scans of a memtable at one revision, in both directions.
//!
//! A scan reads a batch of keys at a time, and holds no lock in between. Keys that are added meanwhile are newer than its revision.

use std::{collections::VecDeque, ops::Bound};

use super::order::{KeyOrder, OrderedSlot};
use crate::{index::engine::Pair, merge::Next};

/// Batches begin small, since many scans want one pair, and grow up to a size that does not hold up the writer.
const FIRST_BATCH_KEYS: usize = 2;
const MAX_BATCH_KEYS: usize = 128;

/// An iterator over a key range of a memtable at one revision.
pub struct Scan<'a> {
    order: &'a KeyOrder,
    /// Where the next batch begins; `None` after the last one.
    from: Option<Bound<OrderedSlot>>,
    direction: Direction,
    revision: u64,
    batch: VecDeque<Next>,
    batch_keys: usize,
}

/// A [`Scan`] in descending order.
pub type ScanBack<'a> = Scan<'a>;

/// Which way a scan goes, and how far.
pub(super) enum Direction {
    /// Up to this key, without it; `None`: to the last key.
    Ascending { end: Option<OrderedSlot> },
    /// Down to this key, with it.
    Descending { start: OrderedSlot },
}

impl<'a> Scan<'a> {
    pub(super) fn new(order: &'a KeyOrder, from: Bound<&[u8]>, direction: Direction, revision: u64) -> Self {
        let from = Some(from.map(OrderedSlot::probe));
        Self { order, from, direction, revision, batch: VecDeque::new(), batch_keys: FIRST_BATCH_KEYS }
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
        let Some(from) = self.from.take() else { return };
        let order = self.order.read();
        let slots: &mut dyn Iterator<Item = &OrderedSlot> = match &self.direction {
            Direction::Ascending { end } => &mut order
                .range((from, Bound::Unbounded))
                .take_while(move |slot| end.as_ref().is_none_or(|end| *slot < end)),
            Direction::Descending { start } => {
                &mut order.range((Bound::Unbounded, from)).rev().take_while(move |slot| *slot >= start)
            }
        };
        for (count, ordered) in (1..=self.batch_keys).zip(slots) {
            let slot = &ordered.slot;
            self.batch.extend(slot.at(self.revision).map(|value| Next::Pair((slot.key.to_bytes(), value))));
            if count == self.batch_keys {
                self.from = Some(Bound::Excluded(ordered.clone()));
                if self.batch.is_empty() {
                    self.batch.push_back(Next::Gap(slot.key.to_bytes()));
                }
            }
        }
        self.batch_keys = (2 * self.batch_keys).min(MAX_BATCH_KEYS);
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
