//! The map of a data file, its sparse index: where each block begins, its first key, and Bloom filters of all keys.
//!
//! With its map a file can be [read at random](super::SortedFile) without being scanned first. The map of `7.run` is
//! kept in `7.map`. A map can be rebuilt from the file, so one that is missing, damaged, of another file or of another
//! version only costs time.

use std::{
    io, mem,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use meshstore_api::{error::Fault, model::key::PREFIX_BYTES};
use meshstore_platform::Disk;
use serde::{Deserialize, Serialize};

use super::{
    BLOCK_BYTES, Reader,
    block::RawPair,
    filter::{Filter, KeyHash},
};
use crate::{
    codec::{self, Kind},
    encryption,
};

/// Files of at least this many bytes have a saved map. Smaller ones are quick to scan.
pub(crate) const MAPPED_BYTES: u64 = 64 << 10;
/// The version of the saved form.
const VERSION: u8 = 2;
/// A map repeats this many of the last bytes of its file. They hold the hash of the whole content.
const END_BYTES: usize = 32;
/// The number of blocks in a section. They share one filter and one buffer of first keys.
const SECTION_BLOCKS: usize = 128;
/// A block of several pairs is too large for random reads from this size on.
const COARSE_BLOCK_BYTES: usize = 4 * BLOCK_BYTES;

/// The blocks of a file, in order. Frozen: version 2 of the map.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Map {
    /// All but the last have [`SECTION_BLOCKS`] blocks.
    sections: Vec<Section>,
    last_key: Bytes,
    /// The size of each scope in the file, in key order.
    pub(crate) scopes: Vec<ScopeSize>,
    /// Size of all pairs before compression.
    pub(crate) raw_bytes: u64,
    /// Whether the file has blocks that are too large for random reads, as snapshots and backups do.
    pub(crate) is_coarse: bool,
}

/// The pairs of one scope in a file. Frozen: version 2 of the map.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct ScopeSize {
    /// The beginning of its keys.
    pub(crate) prefix: Bytes,
    /// Pairs with a value, and their size before compression.
    pub(crate) pairs: u64,
    pub(crate) raw_bytes: u64,
    pub(crate) deletions: u64,
}

/// Consecutive blocks. Frozen: version 2 of the map.
#[derive(Serialize, Deserialize)]
struct Section {
    /// The first key of each block, one after the other.
    first_keys: Bytes,
    blocks: Vec<Entry>,
    filter: Filter,
}

/// A block in the map. Frozen: version 2 of the map.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The offset and the length of its envelope.
    pub(super) offset: u64,
    pub(super) bytes: u32,
    /// Where its first key begins and ends in [`Section::first_keys`].
    key_start: u32,
    key_end: u32,
    /// Whether its first key is its only one. Such a block may be very large, and is not read for other keys.
    is_single: bool,
}

/// Identifies the data file that a map belongs to. Frozen: version 2 of the map.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    bytes: u64,
    end: [u8; END_BYTES],
}

impl Section {
    fn first_key_of(&self, block: &Entry) -> &[u8] {
        self.first_keys.get(block.key_start as usize..block.key_end as usize).unwrap_or_default()
    }

    fn first_key(&self) -> &[u8] {
        self.blocks.first().map_or(&[], |block| self.first_key_of(block))
    }
}

/// Finding blocks.
impl Map {
    /// The block with this number, and its first key.
    pub(super) fn block(&self, number: usize) -> Option<(Entry, &[u8])> {
        let section = self.sections.get(number / SECTION_BLOCKS)?;
        let block = section.blocks.get(number % SECTION_BLOCKS)?;
        Some((*block, section.first_key_of(block)))
    }

    /// The number of the only block that can have a key; `None` if the file certainly does not have it.
    pub(super) fn block_of(&self, key: &[u8], hash: KeyHash) -> Option<usize> {
        if *key > *self.last_key {
            return None;
        }
        let number = self.sections.partition_point(|section| section.first_key() <= key).checked_sub(1)?;
        let section = self.sections.get(number).filter(|section| section.filter.may_contain(hash))?;
        let within = section.blocks.partition_point(|block| section.first_key_of(block) <= key).checked_sub(1)?;
        let block = section.blocks.get(within)?;
        (!block.is_single || section.first_key_of(block) == key).then_some(number * SECTION_BLOCKS + within)
    }

    /// The numbers of the blocks that can have keys in `start..end`.
    pub(super) fn blocks_within(&self, start: &[u8], end: Option<&[u8]>) -> std::ops::Range<usize> {
        if *start > *self.last_key {
            return 0..0;
        }
        let mut first = self.blocks_before(|key| key <= start).saturating_sub(1);
        if self.block(first).is_some_and(|(block, key)| block.is_single && key < start) {
            first += 1;
        }
        first..self.blocks_before(|key| end.is_none_or(|end| key < end)).max(first)
    }

    /// The number of blocks whose first key is before some position.
    fn blocks_before(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let number = self.sections.partition_point(|section| is_before(section.first_key())).saturating_sub(1);
        let Some(section) = self.sections.get(number) else { return 0 };
        number * SECTION_BLOCKS + section.blocks.partition_point(|block| is_before(section.first_key_of(block)))
    }

    /// The lowest key; empty if the file has none.
    pub(crate) fn first_key(&self) -> &[u8] {
        self.sections.first().map_or(&[], Section::first_key)
    }

    /// The highest key; empty if the file has none.
    pub(crate) fn last_key(&self) -> &[u8] {
        &self.last_key
    }

    /// Size of the blocks that can have keys in `start..end`.
    pub(crate) fn bytes_within(&self, start: &[u8], end: Option<&[u8]>) -> u64 {
        let blocks = self.blocks_within(start, end);
        let entry = |number: Option<usize>| Some(self.block(number?)?.0);
        match (entry(blocks.clone().next()), entry(blocks.clone().next_back())) {
            (Some(first), Some(last)) => last.offset - first.offset + u64::from(last.bytes),
            _ => 0,
        }
    }

    /// Size of all blocks but the last, which may be a single pair of any size.
    pub(crate) fn bytes_before_last_block(&self) -> u64 {
        let first = self.sections.first().and_then(|section| section.blocks.first());
        let last = self.sections.last().and_then(|section| section.blocks.last());
        first.zip(last).map_or(0, |(first, last)| last.offset - first.offset)
    }

    /// The number of pairs with a value.
    pub(crate) fn pairs(&self) -> u64 {
        self.scopes.iter().map(|scope| scope.pairs).sum()
    }
}

/// Making, saving and loading.
impl Map {
    /// Where the map of a data file is kept.
    pub(crate) fn path(file: &Path) -> PathBuf {
        file.with_extension("map")
    }

    /// Makes the map of a file by reading and verifying all of it.
    pub(crate) fn read_through(reader: Reader) -> Result<Self, Fault> {
        let mut reader = reader.mapping();
        reader.try_for_each(|pair| pair.map(drop))?;
        reader.into_map()
    }

    /// The saved map of a data file, if there is one that is intact and belongs to this file.
    pub(crate) fn load(disk: &dyn Disk, file: &Path) -> Option<Self> {
        let saved = encryption::open(disk, &Self::path(file)).ok()?;
        let mut sealed = vec![0; usize::try_from(saved.len().ok()?).ok()?];
        saved.read_at(&mut sealed, 0).ok()?;
        let envelope = codec::open(&sealed, Kind::FileMap, VERSION).ok().filter(|opened| opened.version == VERSION)?;
        let (fingerprint, map): (Fingerprint, Self) = codec::decode_payload(envelope.payload).ok()?;
        (fingerprint == Fingerprint::read(disk, file).ok()?).then_some(map)
    }

    /// Saves the map next to its data file, unless that is small or the disk is full.
    pub(crate) fn save(&self, disk: &dyn Disk, file: &Path) -> Result<(), Fault> {
        let path = Self::path(file);
        let failed = |error| Fault::io("writing", &path, &error);
        let fingerprint = Fingerprint::read(disk, file)?;
        if fingerprint.bytes < MAPPED_BYTES {
            return Ok(());
        }
        let sealed = codec::seal(Kind::FileMap, VERSION, 0, &codec::encode_payload(&(fingerprint, self)));
        let saved = encryption::create(disk, &path)
            .and_then(|saved| saved.write_all_at(&sealed, 0).and_then(|()| saved.sync()).map_err(failed));
        saved.or_else(|fault| if fault.is_full() { Ok(()) } else { Err(fault) })
    }

    /// Handles a fault in a data file of a running store. If the fault is damage, removes the map and returns a fault
    /// that asks for a restart: with a map missing, the next start verifies all files before it serves, so the damage
    /// is found and repaired.
    pub(crate) fn invalidate(disk: &dyn Disk, file: &Path, fault: Fault) -> Fault {
        if !fault.is_damage() || fault.asks_for_rebuild() {
            return fault;
        }
        match disk.remove_file(&Self::path(file)) {
            // If the map stays, the next start would again find the damage too late, and the node would restart
            // forever.
            Err(error) if error.kind() != io::ErrorKind::NotFound => fault,
            _ => Fault::rebuild(format!("{fault}; the node restarts to repair it")),
        }
    }
}

impl Fingerprint {
    fn read(disk: &dyn Disk, path: &Path) -> Result<Self, Fault> {
        let failed = |error| Fault::io("reading", path, &error);
        let file = encryption::open(disk, path)?;
        let bytes = file.len().map_err(failed)?;
        let mut end = [0; END_BYTES];
        file.read_at(&mut end, bytes.saturating_sub(END_BYTES as u64)).map_err(failed)?;
        Ok(Self { bytes, end })
    }
}

/// Makes a map while a file is written or read.
#[derive(Default)]
pub(super) struct MapBuilder {
    map: Map,
    /// The parts of the section that is still open.
    first_keys: Vec<u8>,
    blocks: Vec<Entry>,
    hashes: Vec<KeyHash>,
}

impl MapBuilder {
    /// Adds the next block: the offset and length of its envelope, and its decompressed pairs.
    pub(super) fn add_block(&mut self, offset: u64, bytes: usize, pairs: &[u8]) {
        let Some(first) = RawPair::first_of(pairs) else { return };
        let is_single = first.bytes == pairs.len();
        let key_start = self.first_keys.len() as u32;
        self.first_keys.extend_from_slice(first.key);
        let key_end = self.first_keys.len() as u32;
        self.blocks.push(Entry { offset, bytes: bytes as u32, key_start, key_end, is_single });
        let mut last_key = first.key;
        for pair in RawPair::all_of(pairs) {
            self.hashes.push(KeyHash::of(pair.key));
            self.count(&pair);
            last_key = pair.key;
        }
        self.map.last_key = Bytes::copy_from_slice(last_key);
        self.map.raw_bytes += pairs.len() as u64;
        self.map.is_coarse |= !is_single && pairs.len() >= COARSE_BLOCK_BYTES;
        if self.blocks.len() == SECTION_BLOCKS {
            self.close_section();
        }
    }

    fn count(&mut self, pair: &RawPair<'_>) {
        let prefix = pair.key.get(..PREFIX_BYTES).unwrap_or_default();
        let scopes = &mut self.map.scopes;
        if scopes.last().is_none_or(|scope| scope.prefix != prefix) {
            scopes.push(ScopeSize { prefix: Bytes::copy_from_slice(prefix), ..ScopeSize::default() });
        }
        let Some(scope) = scopes.last_mut() else { return };
        if pair.value.is_some() {
            scope.pairs += 1;
            scope.raw_bytes += pair.bytes as u64;
        } else {
            scope.deletions += 1;
        }
    }

    pub(super) fn finish(mut self) -> Map {
        if !self.blocks.is_empty() {
            self.close_section();
        }
        self.map
    }

    fn close_section(&mut self) {
        self.map.sections.push(Section {
            first_keys: Bytes::copy_from_slice(&self.first_keys),
            blocks: mem::take(&mut self.blocks),
            filter: Filter::of(&self.hashes),
        });
        self.first_keys.clear();
        self.hashes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If the bit positions of keys changed, saved filters would wrongly report keys as absent.
    #[test]
    fn a_map_has_exactly_these_bytes() {
        let mut builder = MapBuilder::default();
        builder.add_block(40, 50, b"\x01\0\0\0\x02\0\0\0a1\x01\0\0\0\0\0\0\0b");
        builder.add_block(90, 30, b"\x01\0\0\0\x01\0\0\0c");
        let payload = codec::encode_payload(&builder.finish());
        let (front, rest) = payload.split_at(16);
        let (filter, back) = rest.split_at(64);
        assert_eq!(front, [1, 2, b'a', b'c', 2, 40, 50, 0, 1, 0, 90, 30, 1, 2, 1, 64]);
        let set_bits: Vec<usize> = (0..512).filter(|bit| filter[bit / 8] & (1 << (bit % 8)) != 0).collect();
        assert_eq!(set_bits, [1, 27, 32, 48, 63, 91, 105, 184, 196, 205, 282, 283, 351, 407, 452, 455, 471, 498]);
        assert_eq!(back, [1, b'c', 1, 0, 2, 19, 1, 28, 0]);
    }
}
