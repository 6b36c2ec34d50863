//! A compact table of a search's candidates: about five bytes for each, in key order.
//!
//! Scores can only be computed after all candidates were found, so a million of them must fit in memory. But only the keys of
//! one page are needed in the end. So if there are many, the table keeps only every second, fourth or eighth key, and so on.
//! The others are found by reading the index again from the last key before them.

use bytes::Bytes;
use meshstore_api::{Result, limits};

use super::rank::{KEY_OVERHEAD, too_many_matches};

/// Maximum bytes of keys in a table.
const MAX_KEYS_BYTES: usize = limits::SORT_BYTES / 8;
/// The encoded row of a candidate that is hidden from the caller. Other rows begin with a greater number.
const INVISIBLE: u64 = 0;

/// The term counts of all candidates, encoded as varints, and a sample of their keys.
#[derive(Debug, Default)]
pub(super) struct CandidateTable {
    rows: Vec<u8>,
    /// The number of rows.
    count: usize,
    /// How many bits the number of a term takes.
    term_bits: u32,
    /// The complete keys of some candidates: of the first, and of every `1 << sample_shift`th one from there.
    keys: Vec<Bytes>,
    keys_bytes: usize,
    sample_shift: u32,
}

/// A candidate that the caller sees.
#[derive(Clone, Copy)]
pub(super) struct Row {
    /// The number of its entries in the index.
    pub(super) entries: u32,
    /// Whether it has an excluded word. It is then not a hit, but still influences the scores of others.
    pub(super) is_excluded: bool,
}

impl CandidateTable {
    pub(super) fn new(terms: usize) -> Self {
        Self { term_bits: usize::BITS - terms.saturating_sub(1).leading_zeros(), ..Self::default() }
    }

    /// Adds the next candidate, with its terms and their counts. `row` is `None` if the candidate is hidden from the
    /// caller.
    ///
    /// Errors: `Refused` if the table is full.
    pub(super) fn push(&mut self, key: &Bytes, row: Option<(Row, &[(usize, u32)])>) -> Result<()> {
        if self.count.trailing_zeros() >= self.sample_shift {
            self.sample(key);
        }
        self.count += 1;
        match row {
            None => write_varint(&mut self.rows, INVISIBLE),
            Some((Row { entries, is_excluded }, occurrences)) => {
                write_varint(&mut self.rows, ((u64::from(entries) + 1) << 1) | u64::from(is_excluded));
                write_varint(&mut self.rows, occurrences.len() as u64);
                for (term, occurrences) in occurrences {
                    write_varint(&mut self.rows, (u64::from(*occurrences) << self.term_bits) | *term as u64);
                }
            }
        }
        if self.rows.len() > limits::SORT_BYTES { Err(too_many_matches()) } else { Ok(()) }
    }

    /// Approximate memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.rows.capacity() + self.keys_bytes
    }

    /// Keeps a key. If the sample outgrows its memory, every second key is dropped.
    fn sample(&mut self, key: &Bytes) {
        let size = |key: &Bytes| key.len() + KEY_OVERHEAD;
        self.keys.push(key.clone());
        self.keys_bytes += size(key);
        if self.keys_bytes > MAX_KEYS_BYTES {
            self.sample_shift += 1;
            let mut is_sampled = false;
            self.keys.retain(|_| {
                is_sampled = !is_sampled;
                is_sampled
            });
            self.keys_bytes = self.keys.iter().map(size).sum();
        }
    }

    /// Calls `visit` with the ordinal, the row and the terms of each candidate that is visible to the caller.
    pub(super) fn for_each_row(&self, mut visit: impl FnMut(usize, Row, &mut dyn Iterator<Item = (usize, u32)>)) {
        let mut rest = self.rows.as_slice();
        let term_mask = (1u64 << self.term_bits) - 1;
        for ordinal in 0..self.count {
            let first = read_varint(&mut rest);
            if first == INVISIBLE {
                continue;
            }
            let row = Row { entries: ((first >> 1) - 1) as u32, is_excluded: first & 1 == 1 };
            let mut occurrences = (0..read_varint(&mut rest)).map(|_| {
                let term_and_count = read_varint(&mut rest);
                ((term_and_count & term_mask) as usize, (term_and_count >> self.term_bits) as u32)
            });
            visit(ordinal, row, &mut occurrences);
            occurrences.for_each(drop);
        }
    }

    /// The ordinal and key of the last sampled candidate at or before `ordinal`.
    pub(super) fn sample_before(&self, ordinal: usize) -> Option<(usize, &Bytes)> {
        let sampled = ordinal >> self.sample_shift;
        self.keys.get(sampled).map(|key| (sampled << self.sample_shift, key))
    }

    /// The ordinal and key of the last sampled candidate at or before the document `id`.
    pub(super) fn sample_before_id(&self, id: &[u8]) -> Option<(usize, &Bytes)> {
        let sampled = self.keys.partition_point(|key| super::id(key) <= id).checked_sub(1)?;
        self.sample_before(sampled << self.sample_shift)
    }
}

/// Writes a number, seven bits in a byte.
fn write_varint(into: &mut Vec<u8>, mut number: u64) {
    while number > 0x7F {
        into.push((number & 0x7F) as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

fn read_varint(from: &mut &[u8]) -> u64 {
    let mut number = 0;
    let mut shift = 0;
    while let Some((byte, rest)) = from.split_first() {
        *from = rest;
        number |= u64::from(byte & 0x7F) << shift;
        if *byte < 0x80 {
            break;
        }
        shift += 7;
    }
    number
}
