//! Random access to a data file, by its [map](super::map). Each block is verified by its checksum when it is read from disk.

use std::{ops, path::Path, sync::Arc};

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::{Disk, disk::File};

use super::{
    KeyHash, Map, Reader,
    block::Block,
    cache::{BlockCache, BlockId, ValueId},
    map::Entry,
    read::read_exactly,
};
use crate::{encryption, index::engine::Pair};

/// Size of the cache of a file that is opened on its own, in bytes.
const OWN_CACHE_BYTES: u64 = 2 << 20;

/// A data file that is open for point and range reads.
pub struct SortedFile {
    disk: Arc<dyn Disk>,
    file: Box<dyn File>,
    path: Box<Path>,
    /// Distinguishes its blocks from those of the other files in the cache.
    number: u64,
    cache: Arc<BlockCache>,
    pub(crate) map: Map,
}

/// Whether blocks read from disk are added to the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caching {
    Keep,
    /// For background work, which reads each block once.
    Bypass,
}

impl SortedFile {
    /// Opens a file with a small cache of its own. If it has no saved map, the file is scanned once to build one.
    pub fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, Fault> {
        let map = match Map::load(&**disk, path) {
            Some(map) => map,
            None => Map::read_through(Reader::open_any(disk, path)?)?,
        };
        Self::with_map(disk, path, map, 0, BlockCache::new(OWN_CACHE_BYTES)?)
    }

    /// Opens the file that `map` describes. `number` must be unique among the files that share `cache`.
    pub(crate) fn with_map(
        disk: &Arc<dyn Disk>,
        path: &Path,
        map: Map,
        number: u64,
        cache: Arc<BlockCache>,
    ) -> Result<Self, Fault> {
        let file = encryption::open(&**disk, path)?;
        Ok(Self { disk: Arc::clone(disk), file, path: path.into(), number, cache, map })
    }

    /// Looks up a key. Returns `Some(None)` for a tombstone, and `None` if the file does not contain the key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, Fault> {
        self.block_of(key, KeyHash::of(key)).map_or(Ok(None), |block| self.get_from(block, key))
    }

    /// The number of the only block that can have a key; `None` if the file certainly does not have it. Reads nothing.
    pub(crate) fn block_of(&self, key: &[u8], hash: KeyHash) -> Option<usize> {
        self.map.block_of(key, hash)
    }

    /// Like [`SortedFile::get`], with the result of [`SortedFile::block_of`].
    pub(crate) fn get_from(&self, block: usize, key: &[u8]) -> Result<Option<Option<Bytes>>, Fault> {
        Ok(self.block(block, Caching::Keep)?.get(key))
    }

    /// The value of a key as of this file (in it or else in an older one), from the cache or, on a miss, from `fetch`.
    pub(crate) fn cached_value(
        &self,
        key: &[u8],
        hash: KeyHash,
        fetch: impl FnOnce() -> Option<Bytes>,
    ) -> Option<Bytes> {
        let id = ValueId { file: self.number, key: hash };
        self.cache.value(id, key).or_else(|| fetch().inspect(|value| self.cache.insert_value(id, key, value)))
    }

    /// The pairs with `start <= key < end`, in order; with `reverse` in reverse order.
    pub fn range(self: &Arc<Self>, start: &[u8], end: Option<&[u8]>, reverse: bool) -> Range {
        self.range_of(&Bytes::copy_from_slice(start), end.map(Bytes::copy_from_slice).as_ref(), reverse, Caching::Keep)
    }

    /// Like [`SortedFile::range`], for bounds that several files share.
    pub(crate) fn range_of(
        self: &Arc<Self>,
        start: &Bytes,
        end: Option<&Bytes>,
        reverse: bool,
        caching: Caching,
    ) -> Range {
        let blocks = self.map.blocks_within(start, end.map(|end| &end[..]));
        Range {
            file: Arc::clone(self),
            start: start.clone(),
            end: end.cloned(),
            reverse,
            caching,
            blocks: blocks.clone(),
            unread_blocks: blocks,
            block: None,
            pairs: 0..0,
        }
    }

    fn block(&self, number: usize, caching: Caching) -> Result<Arc<Block>, Fault> {
        let (entry, first_key) = self.map.block(number).ok_or_else(|| Fault::bug("a block beyond the map was read"))?;
        let id = BlockId { file: self.number, offset: entry.offset };
        if let Some(block) = self.cache.get(id) {
            return Ok(block);
        }
        let block = self.read(entry, first_key).map_err(|fault| Map::invalidate(&*self.disk, &self.path, fault))?;
        let block = Arc::new(block);
        if caching == Caching::Keep {
            self.cache.insert(id, Arc::clone(&block));
        }
        Ok(block)
    }

    fn read(&self, entry: Entry, first_key: &[u8]) -> Result<Block, Fault> {
        let mut sealed = vec![0; entry.bytes as usize];
        read_exactly(&*self.file, &self.path, &mut sealed, entry.offset, entry.offset)?;
        // The file was intact when its map was built, so a version that is too new also means corruption.
        let block = Block::open(&sealed).map_err(|error| Fault::damaged(&self.path, entry.offset, error))?;
        if block.first_key() != Some(first_key) {
            return Err(Fault::damaged(&self.path, entry.offset, "another block was written here"));
        }
        Ok(block)
    }
}

/// An iterator over a part of a file.
pub struct Range {
    file: Arc<SortedFile>,
    start: Bytes,
    end: Option<Bytes>,
    reverse: bool,
    caching: Caching,
    /// The numbers of all blocks of the range.
    blocks: ops::Range<usize>,
    unread_blocks: ops::Range<usize>,
    block: Option<Arc<Block>>,
    /// The indexes of the pairs in `block` that have not been returned yet.
    pairs: ops::Range<usize>,
}

impl Range {
    /// Whether the map alone shows that no pairs remain.
    pub(crate) fn is_empty(&self) -> bool {
        self.unread_blocks.is_empty() && self.pairs.is_empty()
    }

    fn load_block(&mut self, number: usize) -> Result<(), Fault> {
        let block = self.file.block(number, self.caching)?;
        // Only the first and the last block can reach beyond the range.
        let first = if number == self.blocks.start { block.pairs_before(&self.start) } else { 0 };
        let end = self.end.as_ref().filter(|_| number + 1 == self.blocks.end);
        self.pairs = first..end.map_or(block.len(), |end| block.pairs_before(end));
        self.block = Some(block);
        Ok(())
    }
}

impl Iterator for Range {
    type Item = Result<Pair, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let reverse = self.reverse;
        let take = |numbers: &mut ops::Range<usize>| if reverse { numbers.next_back() } else { numbers.next() };
        loop {
            if let Some(number) = take(&mut self.pairs) {
                return self.block.as_ref()?.pair(number).map(Ok);
            }
            let number = take(&mut self.unread_blocks)?;
            if let Err(fault) = self.load_block(number) {
                self.unread_blocks = 0..0;
                return Some(Err(fault));
            }
        }
    }
}
