//! A block: some pairs of a file, compressed and checksummed together.

use std::iter;

use bytes::Bytes;

use super::{BLOCK_BYTES_MAX, decompress, open_envelope};
use crate::{
    codec::{DecodeError, Kind},
    index::engine::Pair,
};

/// The decompressed pairs of a block.
pub(super) fn open_block(sealed: &[u8]) -> Result<Bytes, DecodeError> {
    let payload = open_envelope(sealed, Kind::FileChunk)?;
    let malformed = |reason: &dyn std::fmt::Display| DecodeError::Payload(format!("block: {reason}"));
    let (raw_len, compressed) = payload.split_first_chunk::<4>().ok_or(DecodeError::Short)?;
    let raw_len = u32::from_le_bytes(*raw_len) as usize;
    if raw_len == 0 || raw_len > BLOCK_BYTES_MAX {
        return Err(malformed(&format!("{raw_len} bytes of pairs")));
    }
    decompress(compressed, raw_len).map(Bytes::from).map_err(|error| malformed(&error))
}

/// A pair as it is stored in a block.
pub(super) struct RawPair<'b> {
    pub(super) key: &'b [u8],
    pub(super) value: Option<&'b [u8]>,
    /// Its length in the block.
    pub(super) bytes: usize,
}

impl<'b> RawPair<'b> {
    /// Parses the first pair in `pairs`; `None` if it is truncated.
    pub(super) fn first_of(pairs: &'b [u8]) -> Option<Self> {
        let (key_len, rest) = pairs.split_first_chunk::<4>()?;
        let (value_field, rest) = rest.split_first_chunk::<4>()?;
        let value_field = u32::from_le_bytes(*value_field) as usize;
        let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_len) as usize)?;
        let (value, rest) = rest.split_at_checked(value_field.saturating_sub(1))?;
        Some(Self { key, value: (value_field > 0).then_some(value), bytes: pairs.len() - rest.len() })
    }

    /// Parses all pairs in `pairs`, and stops at a truncated one.
    pub(super) fn all_of(mut pairs: &'b [u8]) -> impl Iterator<Item = Self> {
        iter::from_fn(move || {
            let pair = Self::first_of(pairs)?;
            pairs = pairs.get(pair.bytes..)?;
            Some(pair)
        })
    }

    /// Key and value as slices of their block.
    pub(super) fn share(&self, block: &Bytes) -> Pair {
        (block.slice_ref(self.key), self.value.map(|value| block.slice_ref(value)))
    }
}

/// A decompressed block, ready to be searched.
pub(super) struct Block {
    pairs: Bytes,
    /// Where each pair begins.
    starts: Vec<u32>,
}

impl Block {
    /// Verifies and decompresses the envelope of a block.
    pub(super) fn open(sealed: &[u8]) -> Result<Self, DecodeError> {
        let pairs = open_block(sealed)?;
        let mut starts = Vec::with_capacity(16);
        let mut end = 0;
        for pair in RawPair::all_of(&pairs) {
            starts.push(end as u32);
            end += pair.bytes;
        }
        if end != pairs.len() {
            return Err(DecodeError::Payload("a pair is cut short".into()));
        }
        Ok(Self { pairs, starts })
    }

    /// The number of pairs.
    pub(super) fn len(&self) -> usize {
        self.starts.len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.pairs.len() + self.starts.capacity() * size_of::<u32>()
    }

    fn pair_at(&self, start: u32) -> Option<RawPair<'_>> {
        RawPair::first_of(self.pairs.get(start as usize..)?)
    }

    pub(super) fn first_key(&self) -> Option<&[u8]> {
        self.pair_at(0).map(|pair| pair.key)
    }

    /// The pair with this number, as slices of the block.
    pub(super) fn pair(&self, number: usize) -> Option<Pair> {
        Some(self.pair_at(*self.starts.get(number)?)?.share(&self.pairs))
    }

    /// The number of pairs whose key is less than `key`.
    pub(super) fn pairs_before(&self, key: &[u8]) -> usize {
        self.starts.partition_point(|start| self.pair_at(*start).is_some_and(|pair| pair.key < key))
    }

    /// The value of a key (`Some(None)`: deleted). A small one is copied, so that it does not keep the block in memory.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let pair = self.pair_at(*self.starts.get(self.pairs_before(key))?).filter(|pair| pair.key == key)?;
        Some(pair.value.map(|value| match value.len() < self.pairs.len() / 2 {
            true => Bytes::copy_from_slice(value),
            false => self.pairs.slice_ref(value),
        }))
    }
}
