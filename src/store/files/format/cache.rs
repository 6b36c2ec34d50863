//! The cache of decompressed blocks, and of the values that readers got from the index instead of a block.
//!
//! Everything is cached under the number of a file. Files never change and numbers are not reused, so nothing is ever invalidated.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use meshstore_api::error::Fault;
use quick_cache::{
    OptionsBuilder, Weighter,
    sync::{Cache, DefaultLifecycle},
};
use xxhash_rust::xxh3::Xxh3DefaultBuilder;

use super::{BLOCK_BYTES, KeyHash, block::Block};

/// Memory overhead of a cached block, excluding its pairs and their offsets, in bytes.
const BLOCK_OVERHEAD_BYTES: usize = 192;
/// Memory overhead of a cached value, excluding the value and its key, in bytes.
const VALUE_OVERHEAD_BYTES: usize = 128;
/// A larger value is not cached: the system call is a small part of the cost of serving it.
const MAX_VALUE_BYTES: usize = 4 * BLOCK_BYTES;
/// The number of shards, each with its own lock. It is fixed, so that eviction does not depend on the machine.
const SHARDS: usize = 8;

/// Identifies a block among all files of a store.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct BlockId {
    pub(super) file: u64,
    pub(super) offset: u64,
}

/// Identifies the value of a key as of one file: in that file or an older one.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ValueId {
    pub(super) file: u64,
    pub(super) key: KeyHash,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Id {
    Block(BlockId),
    Value(ValueId),
}

#[derive(Clone)]
enum Item {
    Block(Arc<Block>),
    /// The key followed by the value, since two keys may have the same hash.
    Value {
        pair: Bytes,
        key_bytes: u32,
    },
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<Id, Item> for ByMemory {
    fn weight(&self, _: &Id, item: &Item) -> u64 {
        let bytes = match item {
            Item::Block(block) => block.memory_bytes() + BLOCK_OVERHEAD_BYTES,
            Item::Value { pair, .. } => pair.len() + VALUE_OVERHEAD_BYTES,
        };
        bytes as u64
    }
}

/// The cache for all files of a store, up to a total size. It is scan-resistant: items that are read once do not evict those that
/// are read often.
pub(crate) struct BlockCache(Cache<Id, Item, ByMemory, Xxh3DefaultBuilder>);

impl BlockCache {
    /// An empty cache that uses at most `bytes` of memory.
    pub(crate) fn new(bytes: u64) -> Result<Arc<Self>, Fault> {
        let options = OptionsBuilder::new()
            .shards(SHARDS)
            .weight_capacity(bytes)
            .estimated_items_capacity(usize::try_from(bytes).unwrap_or(usize::MAX) / BLOCK_BYTES)
            .build()
            .map_err(|error| Fault::bug(format!("a block cache of {bytes} bytes: {error}")))?;
        let cache = Cache::with_options(options, ByMemory, Xxh3DefaultBuilder, DefaultLifecycle::default());
        Ok(Arc::new(Self(cache)))
    }

    pub(super) fn get(&self, id: BlockId) -> Option<Arc<Block>> {
        match self.0.get(&Id::Block(id))? {
            Item::Block(block) => Some(block),
            Item::Value { .. } => None,
        }
    }

    pub(super) fn insert(&self, id: BlockId, block: Arc<Block>) {
        self.0.insert(Id::Block(id), Item::Block(block));
    }

    pub(super) fn value(&self, id: ValueId, key: &[u8]) -> Option<Bytes> {
        let Item::Value { mut pair, key_bytes } = self.0.get(&Id::Value(id))? else { return None };
        (key_bytes as usize == key.len() && pair.starts_with(key)).then(|| {
            pair.advance(key.len());
            pair
        })
    }

    pub(super) fn insert_value(&self, id: ValueId, key: &[u8], value: &[u8]) {
        if value.len() <= MAX_VALUE_BYTES
            && let Ok(key_bytes) = u32::try_from(key.len())
        {
            self.0.insert(Id::Value(id), Item::Value { pair: [key, value].concat().into(), key_bytes });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_only_under_its_own_file_and_key() {
        let cache = BlockCache::new(1 << 20).unwrap();
        let id = ValueId { file: 1, key: KeyHash::of(b"key") };
        cache.insert_value(id, b"key", b"value");
        assert_eq!(cache.value(id, b"key").unwrap(), "value");
        assert_eq!(cache.value(ValueId { file: 2, ..id }, b"key"), None);
        for same_hash in ["ke", "kez", "keyv"] {
            assert_eq!(cache.value(id, same_hash.as_bytes()), None, "{same_hash}");
        }
    }
}
