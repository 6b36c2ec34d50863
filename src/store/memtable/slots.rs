//! The keys of a memtable, each in a slot with its newest version, and the hash index that finds a slot.
//!
//! Slots and keys are stored in chunks, in the order of their arrival. So keys that are written together share cache lines, and
//! neither adding nor freeing a key calls the allocator.

use std::ops::Range;

use hashbrown::HashTable;
use meshstore_api::model::keyspace;
use xxhash_rust::xxh3::xxh3_64;

use super::versions::Versions;

const CHUNK_SLOTS: usize = 1_024;
/// The hash index is sharded, so that the writer blocks readers only for the rehash of one shard, never of the whole
/// index.
const SHARDS: usize = 64;

/// The number of a slot. Slots are never removed, so it stays valid.
#[derive(Clone, Copy)]
pub(super) struct SlotId(u32);

/// The hash of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct SlotHash(u32);

impl SlotHash {
    /// `None` for a key that the hash index leaves out: an entry of a secondary index, which is only ever read by range.
    pub(super) fn of(key: &[u8]) -> Option<Self> {
        (key.first() != Some(&keyspace::ENTRIES)).then(|| Self(xxh3_64(key) as u32))
    }

    fn shard(self) -> usize {
        self.0 as usize % SHARDS
    }

    /// The hash for a shard's table. The table uses the lowest bits and the highest seven, which must not be the bits
    /// that chose the shard.
    fn within_shard(self) -> u64 {
        let hash = u64::from(self.0);
        (hash << u32::BITS) | (hash / SHARDS as u64)
    }
}

/// All slots of a memtable.
pub(super) struct Slots {
    chunks: Vec<Chunk>,
    count: u32,
    shards: [HashTable<HashedSlot>; SHARDS],
}

struct Chunk {
    slots: Vec<Slot>,
    keys: Vec<u8>,
}

struct Slot {
    /// Its position among the keys of the chunk.
    key: Range<usize>,
    versions: Versions,
}

/// Stores the hash, so that a table can grow without reading its keys.
struct HashedSlot {
    hash: SlotHash,
    id: SlotId,
}

impl Default for Slots {
    fn default() -> Self {
        Self { chunks: Vec::new(), count: 0, shards: std::array::from_fn(|_| HashTable::new()) }
    }
}

#[expect(clippy::indexing_slicing, reason = "only `add` makes ids and positions, and nothing is removed")]
impl Slots {
    pub(super) fn len(&self) -> usize {
        self.count as usize
    }

    pub(super) fn find(&self, hash: SlotHash, key: &[u8]) -> Option<SlotId> {
        let has_key = |found: &HashedSlot| found.hash == hash && self.key(found.id) == key;
        self.shards[hash.shard()].find(hash.within_shard(), has_key).map(|found| found.id)
    }

    /// Adds a key that has no slot yet.
    pub(super) fn add(&mut self, hash: Option<SlotHash>, key: &[u8], versions: Versions) -> SlotId {
        let id = SlotId(self.count);
        self.count = self.count.strict_add(1);
        if id.offset() == 0 {
            self.begin_chunk();
        }
        let Chunk { slots, keys } = &mut self.chunks[id.chunk()];
        slots.push(Slot { key: keys.len()..keys.len() + key.len(), versions });
        keys.extend_from_slice(key);
        if let Some(hash) = hash {
            let rehash = |slot: &HashedSlot| slot.hash.within_shard();
            self.shards[hash.shard()].insert_unique(hash.within_shard(), HashedSlot { hash, id }, rehash);
        }
        id
    }

    /// The full chunk gets a copy of its keys without spare capacity, and the new one takes over the buffer.
    fn begin_chunk(&mut self) {
        let mut keys = Vec::new();
        if let Some(full) = self.chunks.last_mut() {
            keys = std::mem::take(&mut full.keys);
            full.keys = keys.clone();
            keys.clear();
        }
        self.chunks.push(Chunk { slots: Vec::with_capacity(CHUNK_SLOTS), keys });
    }

    pub(super) fn key(&self, id: SlotId) -> &[u8] {
        let chunk = &self.chunks[id.chunk()];
        &chunk.keys[chunk.slots[id.offset()].key.clone()]
    }

    pub(super) fn versions(&self, id: SlotId) -> &Versions {
        &self.chunks[id.chunk()].slots[id.offset()].versions
    }

    pub(super) fn versions_mut(&mut self, id: SlotId) -> &mut Versions {
        &mut self.chunks[id.chunk()].slots[id.offset()].versions
    }
}

impl SlotId {
    fn chunk(self) -> usize {
        self.0 as usize / CHUNK_SLOTS
    }

    fn offset(self) -> usize {
        self.0 as usize % CHUNK_SLOTS
    }
}
