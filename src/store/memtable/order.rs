//! The slots of a memtable in the order of their keys: a B+ tree of two levels, whose leaves hold slot numbers instead of keys.
//!
//! The keys of a leaf share a prefix. Each entry stores the four key bytes that follow the prefix, so a search rarely
//! has to read a key, which would be a cache miss. A leaf is split where its keys differ earliest. That keeps the
//! prefixes long, and tends to put the tail of a queue at the end of a leaf.

use std::iter;

use super::slots::{SlotId, Slots};

/// A leaf is split when it has this many entries.
const LEAF_ENTRIES: usize = 256;
/// Each half of a split leaf keeps at least this many entries, whatever the keys are.
const MIN_LEAF_ENTRIES: usize = 32;

/// All slots of a memtable.
pub(super) struct KeyOrder {
    /// In key order. The first begins with the empty key.
    leaves: Vec<Leaf>,
    /// The leaves that the writer has used last. A batch of claims or acknowledgements alternates between two indexes.
    recent: [usize; 2],
}

#[derive(Default)]
struct Leaf {
    /// The lowest key that belongs here.
    start: Box<[u8]>,
    /// All keys here begin with this many bytes of `start`.
    prefix_bytes: usize,
    entries: Vec<Entry>,
}

struct Entry {
    /// The bytes after the prefix, padded with zeros. If two heads differ, they compare like their keys.
    head: u32,
    slot: SlotId,
}

/// The position of an entry, or the end of a leaf.
#[derive(Clone, Copy)]
pub(super) struct Position {
    leaf: usize,
    entry: usize,
}

impl Default for KeyOrder {
    fn default() -> Self {
        Self { leaves: vec![Leaf::default()], recent: [0; 2] }
    }
}

#[expect(clippy::indexing_slicing, reason = "every key has a leaf, and positions are used before the tree changes")]
impl KeyOrder {
    /// The slot of a key.
    pub(super) fn get(&self, slots: &Slots, key: &[u8]) -> Option<SlotId> {
        let leaf = &self.leaves[self.leaf_of(key)];
        leaf.search(slots, key).ok().map(|entry| leaf.entries[entry].slot)
    }

    /// The slot of a key, or else the position at which to [insert](Self::insert) one. Only the writer calls this.
    pub(super) fn find(&mut self, slots: &Slots, key: &[u8]) -> Result<SlotId, Position> {
        let has_key = |leaf: &usize| {
            *self.leaves[*leaf].start <= *key && self.leaves.get(leaf + 1).is_none_or(|next| *key < *next.start)
        };
        let leaf = self.recent.into_iter().find(has_key).unwrap_or_else(|| self.leaf_of(key));
        self.recent = [self.recent[1], leaf];
        match self.leaves[leaf].search(slots, key) {
            Ok(entry) => Ok(self.leaves[leaf].entries[entry].slot),
            Err(entry) => Err(Position { leaf, entry }),
        }
    }

    /// Adds a slot at the position that [`find`](Self::find) has just returned for its key.
    pub(super) fn insert(&mut self, slots: &Slots, position: Position, slot: SlotId) {
        let key = slots.key(slot);
        let leaf = &mut self.leaves[position.leaf];
        if !key.starts_with(leaf.prefix()) {
            leaf.set_prefix(slots, key);
        }
        leaf.entries.insert(position.entry, Entry { head: head(key, leaf.prefix_bytes), slot });
        if leaf.entries.len() == LEAF_ENTRIES {
            self.split(slots, position.leaf);
        }
    }

    /// The slots with `start <= key < end` (`None`: to the last key).
    pub(super) fn range(
        &self,
        slots: &Slots,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = SlotId> {
        let from = self.seek(slots, start);
        let to = end.map_or_else(|| self.end(), |end| self.seek(slots, end.max(start)));
        (from.leaf..=to.leaf).flat_map(move |leaf| {
            let entries = &self.leaves[leaf].entries;
            let first = if leaf == from.leaf { from.entry } else { 0 };
            let end = if leaf == to.leaf { to.entry } else { entries.len() };
            entries[first..end].iter().map(|entry| entry.slot)
        })
    }

    /// Where a key is, or would be inserted.
    fn seek(&self, slots: &Slots, key: &[u8]) -> Position {
        let leaf = self.leaf_of(key);
        let (Ok(entry) | Err(entry)) = self.leaves[leaf].search(slots, key);
        Position { leaf, entry }
    }

    fn leaf_of(&self, key: &[u8]) -> usize {
        self.leaves.partition_point(|leaf| *leaf.start <= *key) - 1
    }

    fn end(&self) -> Position {
        let leaf = self.leaves.len() - 1;
        Position { leaf, entry: self.leaves[leaf].entries.len() }
    }

    fn split(&mut self, slots: &Slots, leaf: usize) {
        let lower = &mut self.leaves[leaf];
        let entries = lower.entries.split_off(lower.split_point());
        lower.entries.shrink_to_fit();
        let mut upper = Leaf { start: slots.key(entries[0].slot).into(), prefix_bytes: lower.prefix_bytes, entries };
        for half in [lower, &mut upper] {
            half.set_prefix(slots, slots.key(half.entries[half.entries.len() - 1].slot));
        }
        self.leaves.insert(leaf + 1, upper);
    }
}

impl Leaf {
    fn prefix(&self) -> &[u8] {
        self.start.get(..self.prefix_bytes).unwrap_or_default()
    }

    /// A binary search for a key that is not below `start`.
    fn search(&self, slots: &Slots, key: &[u8]) -> Result<usize, usize> {
        let head = head(key, self.prefix_bytes);
        // Most new keys of a queue come last.
        if !key.starts_with(self.prefix()) || self.entries.last().is_some_and(|last| last.head < head) {
            return Err(self.entries.len());
        }
        self.entries.binary_search_by(|entry| entry.head.cmp(&head).then_with(|| slots.key(entry.slot).cmp(key)))
    }

    /// Of the entries that share the fewest bytes with their predecessors, the one nearest to the middle.
    fn split_point(&self) -> usize {
        let middle = self.entries.len() / 2;
        let shared_bytes = self.entries.array_windows().map(|[a, b]| (a.head ^ b.head).leading_zeros() / u8::BITS);
        let allowed = (1..).zip(shared_bytes).filter(|(entry, _)| middle.abs_diff(*entry) <= middle - MIN_LEAF_ENTRIES);
        let best = allowed.min_by_key(|&(entry, shared_bytes)| (shared_bytes, middle.abs_diff(entry)));
        best.map_or(middle, |(entry, _)| entry)
    }

    /// Adapts prefix and heads to a new greatest key.
    fn set_prefix(&mut self, slots: &Slots, last_key: &[u8]) {
        let prefix_bytes = iter::zip(&self.start, last_key).take_while(|(first, last)| first == last).count();
        if prefix_bytes != self.prefix_bytes {
            self.prefix_bytes = prefix_bytes;
            for entry in &mut self.entries {
                entry.head = head(slots.key(entry.slot), prefix_bytes);
            }
        }
    }
}

fn head(key: &[u8], prefix_bytes: usize) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|offset| key.get(prefix_bytes + offset).copied().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memtable::Memtable;

    #[test]
    fn descending_keys_after_a_full_leaf_do_not_get_a_leaf_each() {
        let table = Memtable::default();
        let almost_a_leaf = (1..LEAF_ENTRIES).map(|number| format!("a/{number}"));
        let descending = (1_000..5_000).rev().map(|number| format!("b/{number}"));
        almost_a_leaf.chain(descending).for_each(|key| table.insert(1, key.into(), None));
        assert!(table.read().order.leaves.iter().all(|leaf| leaf.entries.len() >= MIN_LEAF_ENTRIES));
    }
}
