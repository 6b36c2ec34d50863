//! Spills: sorted pairs in a temporary file, for a revision that is too large for memory.
//!
//! Apply moves the pairs of such a transaction into a [`Spill`] as it makes them. On commit the spill becomes a part of the
//! memtable, and is flushed with it. Only the first and last key of each block stay in memory.
//!
//! The file is unlinked as soon as it is created, and never synced: after a crash the log entry is applied again. It is encrypted
//! like the data files. On a full disk the blocks stay in memory instead, so that a deletion can still free space.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    ops::{Bound, Range},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::{BufMut as _, Bytes};
use meshstore_api::{error::Fault, model::key::PREFIX_BYTES};
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};

use crate::{
    encryption::{FileKey, KEY_HEADER_BYTES},
    index::engine::Pair,
    merge::Merge,
};

/// A block is closed at this size.
const BLOCK_BYTES: usize = 16 << 10;
/// How many blocks a spill keeps decoded.
const CACHED_BLOCKS: usize = 4;
/// The length that stands for a deletion in a block.
const TOMBSTONE: u32 = u32::MAX;

/// Where spills are written.
#[derive(Clone)]
pub struct SpillSpace {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// A directory in which only one thread creates spill files.
    pub directory: PathBuf,
    /// Free space that spills must leave on the disk, in bytes.
    pub floor_bytes: u64,
}

/// A temporary file with the blocks of any number of spills. It is created by the first block, and freed with the last spill.
pub struct SpillFile {
    space: SpillSpace,
    state: Mutex<FileState>,
}

#[derive(Default)]
struct FileState {
    file: Option<Arc<OpenFile>>,
    /// The end of the last block, after the key header.
    end: u64,
    /// Set when there was no space. Nothing is written after that, so no offset is used twice as a nonce.
    is_full: bool,
}

struct OpenFile {
    file: Box<dyn File>,
    key: Option<FileKey>,
}

/// Where the bytes of a block are.
enum Location {
    File { file: Arc<OpenFile>, offset: u64, bytes: usize, checksum: u32 },
    Memory(Bytes),
}

impl SpillFile {
    /// A file in this space.
    pub fn new(space: SpillSpace) -> Arc<Self> {
        Arc::new(Self { space, state: Mutex::default() })
    }

    fn path(&self) -> PathBuf {
        self.space.directory.join("spill")
    }

    fn append(&self, block: &[u8]) -> Result<Location, Fault> {
        let mut state = lock(&self.state);
        if !state.is_full {
            match self.write(&mut state, block) {
                Err(fault) if fault.is_full() => {
                    tracing::warn!(%fault, "a large transaction is kept in memory");
                    state.is_full = true;
                }
                written => return written,
            }
        }
        Ok(Location::Memory(Bytes::copy_from_slice(block)))
    }

    fn write(&self, state: &mut FileState, block: &[u8]) -> Result<Location, Fault> {
        let SpillSpace { disk, directory, floor_bytes } = &self.space;
        let free = disk.unreserved_bytes(directory).map_err(|error| Fault::io("measuring", directory, &error))?;
        if free < floor_bytes.saturating_add(block.len() as u64) {
            return Err(Fault::full(format!("{} has no space for a temporary file", directory.display())));
        }
        let file = match &state.file {
            Some(file) => Arc::clone(file),
            None => Arc::clone(state.file.insert(Arc::new(self.create()?))),
        };
        let offset = KEY_HEADER_BYTES as u64 + state.end;
        let mut encrypted = Vec::new();
        let stored = match &file.key {
            Some(key) => key.data.encrypt_numbered(offset, &[], block, &mut encrypted).map(|()| &encrypted[..])?,
            None => block,
        };
        file.file.write_all_at(stored, offset).map_err(|error| Fault::io("writing", &self.path(), &error))?;
        state.end += stored.len() as u64;
        Ok(Location::File { file, offset, bytes: stored.len(), checksum: crc32c::crc32c(stored) })
    }

    fn create(&self) -> Result<OpenFile, Fault> {
        let disk = &*self.space.disk;
        let path = self.path();
        let file = disk.open(&path, OpenMode::Create).map_err(|error| Fault::io("creating", &path, &error))?;
        disk.remove_file(&path).map_err(|error| Fault::io("removing", &path, &error))?;
        Ok(OpenFile { key: FileKey::write_new(disk, &*file, &path)?, file })
    }

    fn read(&self, location: &Location) -> Result<Bytes, Fault> {
        let (file, offset, bytes, checksum) = match location {
            Location::File { file, offset, bytes, checksum } => (file, *offset, *bytes, *checksum),
            Location::Memory(block) => return Ok(block.clone()),
        };
        let mut stored = vec![0; bytes];
        file.file.read_at(&mut stored, offset).map_err(|error| Fault::io("reading", &self.path(), &error))?;
        if crc32c::crc32c(&stored) != checksum {
            return Err(self.altered());
        }
        if let Some(key) = &file.key {
            let plain_bytes = key.data.decrypt_numbered(offset, &[], &mut stored).ok_or_else(|| self.altered())?.len();
            stored.truncate(plain_bytes);
        }
        Ok(stored.into())
    }

    /// The fault for a corrupt spill file. It needs no repair, since the next start recreates the file.
    fn altered(&self) -> Fault {
        let directory = self.space.directory.display();
        Fault::new(format!("a temporary file in {directory} does not hold what was written; check the disk"))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while it holds one of these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A block of sorted pairs, all of one scope.
struct Block {
    /// Its number in the spill.
    number: usize,
    first_key: Bytes,
    last_key: Bytes,
    location: Location,
}

/// Blocks in order of their keys, without overlap.
type Run = Vec<Block>;

/// An ordered map of pairs, with deletions, in a temporary file.
pub struct Spill {
    file: Arc<SpillFile>,
    /// The runs of each scope, oldest first. Most scopes are written in order of their keys, and so have one.
    runs: BTreeMap<Bytes, Vec<Run>>,
    blocks: usize,
    bytes: usize,
    /// The blocks that were read last, by number.
    cache: Mutex<VecDeque<(usize, Arc<[Pair]>)>>,
}

fn scope_of(key: &[u8]) -> &[u8] {
    key.get(..PREFIX_BYTES).unwrap_or(key)
}

impl Spill {
    /// An empty spill.
    pub fn new(file: Arc<SpillFile>) -> Self {
        Self { file, runs: BTreeMap::new(), blocks: 0, bytes: 0, cache: Mutex::default() }
    }

    /// The size of all pairs that were added.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds pairs in ascending order of their keys. They replace those with the same keys.
    pub fn add(&mut self, pairs: impl IntoIterator<Item = Pair>) -> Result<(), Fault> {
        let mut pairs = pairs.into_iter().peekable();
        let mut block = Vec::new();
        let mut first_key = None;
        while let Some((key, value)) = pairs.next() {
            block.put_u32_le(key.len() as u32);
            block.put_u32_le(value.as_ref().map_or(TOMBSTONE, |value| value.len() as u32));
            block.put_slice(&key);
            block.put_slice(value.as_deref().unwrap_or_default());
            // Copied, since keys may be slices of large buffers.
            let first = first_key.take().unwrap_or_else(|| Bytes::copy_from_slice(&key));
            if block.len() < BLOCK_BYTES && pairs.peek().is_some_and(|(next, _)| scope_of(next) == scope_of(&key)) {
                first_key = Some(first);
            } else {
                self.add_block(first, Bytes::copy_from_slice(&key), &block)?;
                block.clear();
            }
        }
        Ok(())
    }

    fn add_block(&mut self, first_key: Bytes, last_key: Bytes, encoded: &[u8]) -> Result<(), Fault> {
        let block = Block { number: self.blocks, first_key, last_key, location: self.file.append(encoded)? };
        self.blocks += 1;
        self.bytes += encoded.len();
        let runs = self.runs.entry(block.first_key.slice_ref(scope_of(&block.first_key))).or_default();
        match runs.last_mut().filter(|run| run.last().is_some_and(|last| last.last_key < block.first_key)) {
            Some(run) => run.push(block),
            None => runs.push(vec![block]),
        }
        Ok(())
    }

    /// The value of a key (`Some(None)`: deleted); `None` if the spill does not have the key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, Fault> {
        for run in self.runs.get(scope_of(key)).into_iter().flatten().rev() {
            let block = run.get(run.partition_point(|block| *block.last_key < *key));
            let Some(block) = block.filter(|block| *block.first_key <= *key) else { continue };
            let pairs = self.pairs_of(block)?;
            let found = pairs.binary_search_by(|(other, _)| other[..].cmp(key)).ok().and_then(|at| pairs.get(at));
            if let Some((_, value)) = found {
                return Ok(Some(value.clone()));
            }
        }
        Ok(None)
    }

    /// The pairs and deletions with `start <= key < end` (`None`: to the last key), in order; with `reverse` in reverse order. They
    /// are slices of their blocks.
    pub fn range(self: &Arc<Self>, start: &[u8], end: Option<&[u8]>, reverse: bool) -> SpillRange {
        let mut sources = Vec::new();
        let scopes = self.runs.range::<[u8], _>((Bound::Included(scope_of(start)), Bound::Unbounded));
        for (scope, runs) in scopes.take_while(|(scope, _)| end.is_none_or(|end| scope[..] < *end)) {
            for (position, run) in runs.iter().enumerate().rev() {
                let first = run.partition_point(|block| *block.last_key < *start);
                let blocks = first..run.partition_point(|block| end.is_none_or(|end| *block.first_key < *end));
                if !blocks.is_empty() {
                    sources.push(RunRange {
                        spill: Arc::clone(self),
                        scope: scope.clone(),
                        run: position,
                        blocks,
                        start: Bytes::copy_from_slice(start),
                        end: end.map(Bytes::copy_from_slice),
                        reverse,
                        block: Arc::default(),
                        pairs: 0..0,
                    });
                }
            }
        }
        SpillRange(if reverse { Merge::reversed(sources) } else { Merge::new(sources) })
    }

    fn pairs_of(&self, block: &Block) -> Result<Arc<[Pair]>, Fault> {
        if let Some((_, pairs)) = lock(&self.cache).iter().find(|(number, _)| *number == block.number) {
            return Ok(Arc::clone(pairs));
        }
        let encoded = self.file.read(&block.location)?;
        // A block with a large value is not cached: there may be hundreds of spills.
        let is_small = encoded.len() <= 2 * BLOCK_BYTES;
        let pairs: Arc<[Pair]> = decode(encoded).ok_or_else(|| self.file.altered())?.into();
        if is_small {
            let mut cache = lock(&self.cache);
            cache.truncate(CACHED_BLOCKS - 1);
            cache.push_front((block.number, Arc::clone(&pairs)));
        }
        Ok(pairs)
    }
}

impl fmt::Debug for Spill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spill").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

fn decode(mut block: Bytes) -> Option<Vec<Pair>> {
    let take = |block: &mut Bytes, bytes: u32| (bytes as usize <= block.len()).then(|| block.split_to(bytes as usize));
    let length = |block: &mut Bytes| Some(u32::from_le_bytes(*take(block, 4)?.first_chunk()?));
    let mut pairs = Vec::new();
    while !block.is_empty() {
        let key_bytes = length(&mut block)?;
        let value_bytes = length(&mut block)?;
        let key = take(&mut block, key_bytes)?;
        let value = if value_bytes == TOMBSTONE { None } else { Some(take(&mut block, value_bytes)?) };
        pairs.push((key, value));
    }
    Some(pairs)
}

/// An iterator over a part of a spill.
pub struct SpillRange(Merge<RunRange>);

impl Iterator for SpillRange {
    type Item = Result<Pair, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }
}

/// An iterator over a part of one run.
struct RunRange {
    spill: Arc<Spill>,
    scope: Bytes,
    /// The position of the run among those of its scope.
    run: usize,
    /// The positions of the blocks that are still to be read.
    blocks: Range<usize>,
    start: Bytes,
    end: Option<Bytes>,
    reverse: bool,
    block: Arc<[Pair]>,
    /// The pairs of `block` that are still to come.
    pairs: Range<usize>,
}

impl Iterator for RunRange {
    type Item = Result<Pair, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let reverse = self.reverse;
        let take = |positions: &mut Range<usize>| if reverse { positions.next_back() } else { positions.next() };
        loop {
            if let Some(position) = take(&mut self.pairs) {
                return self.block.get(position).cloned().map(Ok);
            }
            let block = self.spill.runs.get(&self.scope)?.get(self.run)?.get(take(&mut self.blocks)?)?;
            self.block = match self.spill.pairs_of(block) {
                Ok(pairs) => pairs,
                Err(fault) => return Some(Err(fault)),
            };
            let before = |bound: &Bytes| self.block.partition_point(|(key, _)| key < bound);
            self.pairs = before(&self.start)..self.end.as_ref().map_or(self.block.len(), before);
        }
    }
}
