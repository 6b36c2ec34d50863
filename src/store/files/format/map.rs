//! The map of a data file, its sparse index: where each chunk begins, its first key, and a Bloom filter of its keys.
//!
//! With its map a file can be [read at random](super::chunks) without being read through first. The map of `7.run` is kept in
//! `7.map`. It can be made again from the file, so one that is missing, damaged or of another file only costs time.

use std::{
    io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_platform::{Disk, disk::OpenMode};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::Reader;
use crate::codec::{self, Kind};

/// Files of at least this many bytes have a saved map. Smaller ones are read through in a moment.
pub(crate) const MAPPED_BYTES: u64 = 64 << 10;
/// A map repeats this many of the last bytes of its file. They hold the hash of the whole content.
const END_BYTES: usize = 32;
/// The size of a filter, and the bits that a key sets in it. About one absent key in a hundred passes.
const BITS_PER_KEY: usize = 10;
const PROBES: u64 = 6;

/// The chunks of a file, in order.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Map(Vec<Entry>);

/// A chunk in the map. Frozen: version 1 of the format.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) first_key: Bytes,
    /// Where its envelope begins.
    pub(super) offset: u64,
    filter: Bytes,
}

/// Identifies the data file that a map belongs to. Frozen: version 1 of the format.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    bytes: u64,
    end: [u8; END_BYTES],
}

impl Map {
    /// Where the map of a data file is kept.
    pub(crate) fn path(file: &Path) -> PathBuf {
        file.with_extension("map")
    }

    /// Makes the map of a file by reading and verifying all of it.
    pub(crate) fn read_through(mut reader: Reader) -> Result<Self, Fault> {
        let mut mapper = MapBuilder::default();
        while mapper.read(&mut reader)? {}
        Ok(mapper.finish())
    }

    /// The saved map of a data file, if there is one that is intact and belongs to this file.
    pub(crate) fn load(disk: &dyn Disk, file: &Path) -> Option<Self> {
        let saved = disk.open(&Self::path(file), OpenMode::Read).ok()?;
        let mut sealed = vec![0; usize::try_from(saved.len().ok()?).ok()?];
        saved.read_at(&mut sealed, 0).ok()?;
        let (fingerprint, map): (Fingerprint, Self) = codec::decode(Kind::FileMap, &sealed).ok()?;
        (fingerprint == Fingerprint::read(disk, file).ok()?).then_some(map)
    }

    /// Saves the map beside its data file, unless that is small or the disk is full.
    pub(crate) fn save(&self, disk: &dyn Disk, file: &Path) -> Result<(), Fault> {
        let path = Self::path(file);
        let save = || {
            let fingerprint = Fingerprint::read(disk, file)?;
            if fingerprint.bytes < MAPPED_BYTES {
                return Ok(());
            }
            let saved = disk.open(&path, OpenMode::Create)?;
            saved.write_all_at(&codec::encode(Kind::FileMap, &(fingerprint, self)), 0)?;
            saved.sync()
        };
        let saved = save().map_err(|error| Fault::io("writing", &path, &error));
        saved.or_else(|fault| if fault.is_full() { Ok(()) } else { Err(fault) })
    }

    /// To be called with a fault of a data file that the start has not verified. If it is damage, the map is removed and the fault
    /// asks for a restart: a start that misses a map verifies everything before it serves, and so has the damage repaired.
    pub(crate) fn invalidate(disk: &dyn Disk, file: &Path, fault: Fault) -> Fault {
        if !fault.is_damage() || fault.asks_for_rebuild() {
            return fault;
        }
        match disk.remove_file(&Self::path(file)) {
            // With its map the node would find the damage too late again, and restart for ever.
            Err(error) if error.kind() != io::ErrorKind::NotFound => fault,
            _ => Fault::rebuild(format!("{fault}; the node restarts to repair it")),
        }
    }

    pub(super) fn chunks(&self) -> &[Entry] {
        &self.0
    }
}

impl Entry {
    /// False if the chunk certainly does not have the key.
    pub(super) fn may_have(&self, key: &[u8]) -> bool {
        let is_set = |(at, bit): (usize, u8)| self.filter.get(at).is_none_or(|byte| byte & bit != 0);
        bits(xxh3_64(key), self.filter.len()).all(is_set)
    }
}

/// The bits of a key in a filter of this length: for each its byte and its mask.
fn bits(hash: u64, filter_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    (0..PROBES).map(move |probe| {
        let point = hash.wrapping_add(probe.wrapping_mul(hash.rotate_left(32))) >> 32;
        let bit = point.wrapping_mul(filter_bytes as u64 * 8) >> 32;
        ((bit / 8) as usize, 1 << (bit % 8))
    })
}

impl Fingerprint {
    fn read(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        let file = disk.open(path, OpenMode::Read)?;
        let bytes = file.len()?;
        let mut end = [0; END_BYTES];
        file.read_at(&mut end, bytes.saturating_sub(END_BYTES as u64))?;
        Ok(Self { bytes, end })
    }
}

/// Makes a map while a file is written or read.
#[derive(Default)]
pub(crate) struct MapBuilder {
    chunks: Vec<Entry>,
    /// The hashes of the keys of the last chunk.
    hashes: Vec<u64>,
}

impl MapBuilder {
    /// Adds the next key, which is in the chunk at `offset`.
    pub(super) fn push(&mut self, key: &[u8], offset: u64) {
        if self.chunks.last().is_none_or(|last| last.offset != offset) {
            self.close_chunk();
            self.chunks.push(Entry { first_key: Bytes::copy_from_slice(key), offset, filter: Bytes::new() });
        }
        self.hashes.push(xxh3_64(key));
    }

    /// Adds the next key of a file; false at its end.
    pub(crate) fn read(&mut self, reader: &mut Reader) -> Result<bool, Fault> {
        let Some((key, _)) = reader.next().transpose()? else { return Ok(false) };
        self.push(&key, reader.chunk_offset());
        Ok(true)
    }

    /// The number of chunks so far.
    pub(crate) fn chunks(&self) -> usize {
        self.chunks.len()
    }

    pub(crate) fn finish(mut self) -> Map {
        self.close_chunk();
        Map(self.chunks)
    }

    fn close_chunk(&mut self) {
        let Some(last) = self.chunks.last_mut() else { return };
        let bytes = (self.hashes.len() * BITS_PER_KEY).div_ceil(8);
        let mut filter = vec![0; bytes];
        for (at, bit) in self.hashes.drain(..).flat_map(|hash| bits(hash, bytes)) {
            if let Some(byte) = filter.get_mut(at) {
                *byte |= bit;
            }
        }
        last.filter = filter.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_passes_its_keys_and_few_others() {
        let mut mapper = MapBuilder::default();
        (0..200_u32).for_each(|key| mapper.push(&key.to_be_bytes(), 40));
        let map = mapper.finish();
        let passed = |keys: std::ops::Range<u32>| keys.filter(|key| map.0[0].may_have(&key.to_be_bytes())).count();
        assert_eq!(passed(0..200), 200);
        assert!(passed(200..10_200) < 200);
    }

    /// A saved filter whose bits were looked up elsewhere would hide keys.
    #[test]
    fn a_map_has_exactly_these_bytes() {
        let mut mapper = MapBuilder::default();
        [(b"a", 40), (b"b", 40), (b"c", 90)].into_iter().for_each(|(key, offset)| mapper.push(key, offset));
        assert_eq!(codec::encode_payload(&mapper.finish()), [2, 1, 97, 40, 3, 73, 79, 33, 1, 99, 90, 2, 66, 101]);
    }
}
