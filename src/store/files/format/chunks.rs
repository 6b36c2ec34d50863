//! Random access to a data file, by its [map](super::map). Each chunk is verified by its checksum when it is read.

use std::{
    ops,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};

use super::{
    CHUNK_BYTES, Map, Reader,
    map::Entry,
    read::{RawPair, open_chunk, read_envelope},
};
use crate::index::engine::Pair;

/// How many chunks of a file stay in memory after they were read.
const CACHED_CHUNKS: usize = 32;

/// A data file that is open for point and range reads, with a small cache of decompressed chunks.
pub struct Chunks {
    disk: Arc<dyn Disk>,
    file: Box<dyn File>,
    path: Box<Path>,
    length: u64,
    map: Map,
    /// Direct-mapped: a chunk's slot is its number modulo the size of the cache.
    cache: Mutex<[Option<Arc<Chunk>>; CACHED_CHUNKS]>,
}

/// A decompressed chunk.
#[derive(Default)]
struct Chunk {
    number: usize,
    pairs: Bytes,
    /// Where each pair begins.
    starts: Vec<usize>,
}

impl Chunks {
    /// Opens a file. If it has no saved map, it is read through once.
    pub fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, Fault> {
        let map = match Map::load(&**disk, path) {
            Some(map) => map,
            None => Map::read_through(Reader::open_any(disk, path)?)?,
        };
        Self::with_map(disk, path, map)
    }

    /// Opens the file of this map.
    pub(crate) fn with_map(disk: &Arc<dyn Disk>, path: &Path, map: Map) -> Result<Self, Fault> {
        let opened = disk.open(path, OpenMode::Read).and_then(|file| Ok((file.len()?, file)));
        let (length, file) = opened.map_err(|error| Fault::io("opening", path, &error))?;
        Ok(Self { disk: Arc::clone(disk), file, path: path.into(), length, map, cache: Mutex::default() })
    }

    /// The file's value of a key (`Some(None)`: deleted); `None` if the file does not have the key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, Fault> {
        let chunks = self.map.chunks();
        let number = chunks.partition_point(|entry| entry.first_key.as_ref() <= key).checked_sub(1);
        let may_have = |number: &usize| chunks.get(*number).is_some_and(|entry| entry.may_have(key));
        let Some(number) = number.filter(may_have) else { return Ok(None) };
        let chunk = self.chunk(number)?;
        Ok(chunk.pair(chunk.pairs_before(key)).filter(|(found, _)| found == key).map(|(_, value)| value))
    }

    /// The pairs with `start <= key < end`, in order; with `back` in reverse order.
    pub fn range(self: &Arc<Self>, start: &[u8], end: Option<&[u8]>, back: bool) -> Range {
        let first = self.chunks_before(start).saturating_sub(1);
        let chunks = first..end.map_or(self.count(), |end| self.chunks_before(end)).max(first);
        let start = Bytes::copy_from_slice(start);
        let end = end.map(Bytes::copy_from_slice);
        Range { file: Arc::clone(self), chunks, start, end, back, chunk: Arc::default(), pairs: 0..0 }
    }

    /// The number of chunks.
    pub(crate) fn count(&self) -> usize {
        self.map.chunks().len()
    }

    /// The number of chunks whose first key is less than `key`.
    pub(crate) fn chunks_before(&self, key: &[u8]) -> usize {
        self.map.chunks().partition_point(|entry| entry.first_key.as_ref() < key)
    }

    fn chunk(&self, number: usize) -> Result<Arc<Chunk>, Fault> {
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = cache().get(number % CACHED_CHUNKS).cloned().flatten();
        if let Some(chunk) = cached.filter(|chunk| chunk.number == number) {
            return Ok(chunk);
        }
        let entry = self.map.chunks().get(number).ok_or_else(|| Fault::bug("a chunk beyond the map was read"))?;
        let chunk = self.read(number, entry).map_err(|fault| Map::invalidate(&*self.disk, &self.path, fault))?;
        let chunk = Arc::new(chunk);
        // A larger chunk is a single value of up to many megabytes.
        if chunk.pairs.len() <= CHUNK_BYTES
            && let Some(slot) = cache().get_mut(number % CACHED_CHUNKS)
        {
            *slot = Some(Arc::clone(&chunk));
        }
        Ok(chunk)
    }

    fn read(&self, number: usize, entry: &Entry) -> Result<Chunk, Fault> {
        let damaged = |what| Fault::damaged(&self.path, entry.offset, what);
        let sealed = read_envelope(&*self.file, &self.path, entry.offset, self.length)?;
        let pairs = open_chunk(&sealed).map_err(|error| error.at(&self.path, entry.offset))?;
        let mut chunk = Chunk { number, pairs, starts: Vec::new() };
        let mut start = 0;
        while start < chunk.pairs.len() {
            chunk.starts.push(start);
            start += chunk.pair_at(start).ok_or_else(|| damaged("a pair is cut short"))?.bytes;
        }
        if chunk.pair_at(0).is_none_or(|first| first.key != entry.first_key) {
            return Err(damaged("another chunk was written here"));
        }
        Ok(chunk)
    }
}

impl Chunk {
    fn pair_at(&self, start: usize) -> Option<RawPair<'_>> {
        RawPair::first_of(self.pairs.get(start..)?)
    }

    fn pair(&self, number: usize) -> Option<Pair> {
        Some(self.pair_at(*self.starts.get(number)?)?.share(&self.pairs))
    }

    /// The number of pairs whose key is less than `key`.
    fn pairs_before(&self, key: &[u8]) -> usize {
        self.starts.partition_point(|start| self.pair_at(*start).is_some_and(|pair| pair.key < key))
    }
}

/// An iterator over a part of a file.
pub struct Range {
    file: Arc<Chunks>,
    /// The chunks that were not read yet.
    chunks: ops::Range<usize>,
    start: Bytes,
    end: Option<Bytes>,
    back: bool,
    chunk: Arc<Chunk>,
    /// The pairs of `chunk` that are still to come.
    pairs: ops::Range<usize>,
}

impl Iterator for Range {
    type Item = Result<Pair, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let take = if self.back { ops::Range::next_back } else { ops::Range::next };
        loop {
            if let Some(number) = take(&mut self.pairs) {
                return self.chunk.pair(number).map(Ok);
            }
            match self.file.chunk(take(&mut self.chunks)?) {
                Ok(chunk) => self.chunk = chunk,
                Err(fault) => {
                    self.chunks = 0..0;
                    return Some(Err(fault));
                }
            }
            let end = self.end.as_ref().map_or(self.chunk.starts.len(), |end| self.chunk.pairs_before(end));
            self.pairs = self.chunk.pairs_before(&self.start)..end;
        }
    }
}
