//! A blocked Bloom filter: all bits of a key are in one 64-byte cache line, so a lookup costs one memory access.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The filter bits per key, and the number of bits that each key sets. The false positive rate is about 1%.
const BITS_PER_KEY: usize = 10;
const PROBES: u32 = 6;
const LINE_BYTES: usize = 64;
const LINE_BITS: usize = LINE_BYTES * 8;

/// The hash of a key, computed once for the filters of all files.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct KeyHash(u64);

impl KeyHash {
    pub(crate) fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }

    /// The key's bit positions in a filter of this length.
    fn bits(self, filter_bytes: usize) -> impl Iterator<Item = usize> {
        let line = (((self.0 >> 32) * (filter_bytes / LINE_BYTES) as u64) >> 32) as usize;
        // Multiplied by an odd number, so that keys of the same line do not share the bits that selected the line.
        let mixed = self.0.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (1..=PROBES).map(move |probe| {
            let within_line = (mixed >> (u64::BITS - probe * LINE_BITS.ilog2())) as usize % LINE_BITS;
            line * LINE_BITS + within_line
        })
    }
}

/// A Bloom filter of a set of keys. Frozen: version 2 of the map.
#[derive(Serialize, Deserialize)]
pub(super) struct Filter(Bytes);

impl Filter {
    pub(super) fn of(keys: &[KeyHash]) -> Self {
        let bytes = (keys.len() * BITS_PER_KEY).div_ceil(LINE_BITS) * LINE_BYTES;
        let mut filter = vec![0_u8; bytes];
        for bit in keys.iter().flat_map(|key| key.bits(bytes)) {
            if let Some(byte) = filter.get_mut(bit / 8) {
                *byte |= 1 << (bit % 8);
            }
        }
        Self(filter.into())
    }

    /// False if the key is definitely not in the filter.
    pub(super) fn may_contain(&self, key: KeyHash) -> bool {
        key.bits(self.0.len()).all(|bit| self.0.get(bit / 8).is_none_or(|byte| byte & (1 << (bit % 8)) != 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes(keys: std::ops::Range<u32>) -> Vec<KeyHash> {
        keys.map(|key| KeyHash::of(&key.to_be_bytes())).collect()
    }

    #[test]
    fn a_filter_passes_its_keys_and_few_others() {
        let filter = Filter::of(&hashes(0..2_000));
        let passed = |keys| hashes(keys).into_iter().filter(|key| filter.may_contain(*key)).count();
        assert_eq!(passed(0..2_000), 2_000);
        assert!(passed(2_000..102_000) < 1_500);
    }
}
