//! The slots of a memtable in the order of their keys: a B-tree behind a lock, which nobody holds for more than a few hundred keys.
//!
//! The tree has the first bytes of each key in its own nodes. So a search rarely has to follow a pointer to compare two keys, which
//! would be a cache miss each time.

use std::{
    cmp::Ordering,
    collections::BTreeSet,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard},
};

use super::{Slot, versions::Version};

/// So many words of eight bytes of a key are in the tree.
const HEAD_WORDS: usize = 5;

/// A slot, ordered by its key.
#[derive(Clone)]
pub(super) struct OrderedSlot {
    /// The beginning of the key, padded with zeros. Where two heads differ, they have the order of their keys.
    head: [u64; HEAD_WORDS],
    pub(super) slot: Arc<Slot>,
}

impl OrderedSlot {
    fn new(slot: Arc<Slot>) -> Self {
        let mut padded = [[0; 8]; HEAD_WORDS];
        padded.as_flattened_mut().iter_mut().zip(slot.key.as_slice()).for_each(|(into, byte)| *into = *byte);
        Self { head: padded.map(u64::from_be_bytes), slot }
    }

    /// Stands for a key in a search.
    pub(super) fn probe(key: &[u8]) -> Self {
        Self::new(Arc::new(Slot::new(key, Version { revision: 0, value: None })))
    }

    fn key(&self) -> &[u8] {
        self.slot.key.as_slice()
    }
}

impl Ord for OrderedSlot {
    fn cmp(&self, other: &Self) -> Ordering {
        self.head.cmp(&other.head).then_with(|| self.key().cmp(other.key()))
    }
}

impl PartialOrd for OrderedSlot {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for OrderedSlot {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for OrderedSlot {}

/// All slots of a memtable.
#[derive(Default)]
pub(super) struct KeyOrder(RwLock<BTreeSet<OrderedSlot>>);

impl KeyOrder {
    pub(super) fn add(&self, slot: Arc<Slot>) {
        let ordered = OrderedSlot::new(slot);
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(ordered);
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, BTreeSet<OrderedSlot>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}
