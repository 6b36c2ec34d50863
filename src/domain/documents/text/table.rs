//! What a search remembers of its candidates: some five bytes for each, in the order of their keys.
//!
//! Scores can only be computed after all candidates were found, so a million of them must fit in memory. But few of their keys
//! are needed in the end, those of a page. So if there are many, the table keeps only one in two, four, eight and so on. The
//! others are found by reading the index again from the last key before them.

use bytes::Bytes;
use meshstore_api::{Result, limits};

use super::rank::{OVERHEAD, too_much};

/// Most bytes of keys in a table.
const KEYS_BYTES: usize = limits::SORT_BYTES / 8;
/// The row of a candidate that the caller does not see. Other rows begin with a greater number.
const UNSEEN: u64 = 0;

/// See the module's text.
#[derive(Debug, Default)]
pub(super) struct Table {
    rows: Vec<u8>,
    /// The number of rows.
    count: usize,
    /// How many bits the number of a term takes.
    term_bits: u32,
    /// The complete keys of some candidates: of the first, and of every `1 << apart`th one from there.
    keys: Vec<Bytes>,
    keys_bytes: usize,
    apart: u32,
}

/// A candidate that the caller sees.
#[derive(Clone, Copy)]
pub(super) struct Row {
    /// The number of its entries in the index.
    pub(super) entries: u32,
    /// Whether it has an excluded word. It is no result then, but influences the scores of others.
    pub(super) is_left_out: bool,
}

impl Table {
    pub(super) fn new(terms: usize) -> Self {
        Self { term_bits: usize::BITS - terms.saturating_sub(1).leading_zeros(), ..Self::default() }
    }

    /// Adds the next candidate, with its terms and how often it has each. `None`: the caller does not see it.
    ///
    /// Errors: `Refused` if the table is full.
    pub(super) fn push(&mut self, key: &Bytes, seen: Option<(Row, &[(usize, u32)])>) -> Result<()> {
        if self.count.trailing_zeros() >= self.apart {
            self.keep(key);
        }
        self.count += 1;
        match seen {
            None => write(&mut self.rows, UNSEEN),
            Some((Row { entries, is_left_out }, occurs)) => {
                write(&mut self.rows, ((u64::from(entries) + 1) << 1) | u64::from(is_left_out));
                write(&mut self.rows, occurs.len() as u64);
                for (term, occurs) in occurs {
                    write(&mut self.rows, (u64::from(*occurs) << self.term_bits) | *term as u64);
                }
            }
        }
        if self.rows.len() > limits::SORT_BYTES { Err(too_much()) } else { Ok(()) }
    }

    /// Approximate memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.rows.capacity() + self.keys_bytes
    }

    fn keep(&mut self, key: &Bytes) {
        let weight = |key: &Bytes| key.len() + OVERHEAD;
        self.keys.push(key.clone());
        self.keys_bytes += weight(key);
        if self.keys_bytes > KEYS_BYTES {
            self.apart += 1;
            let mut is_kept = false;
            self.keys.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
            self.keys_bytes = self.keys.iter().map(weight).sum();
        }
    }

    /// Calls `show` with the number of each candidate that the caller sees, its row, and its terms.
    pub(super) fn each(&self, mut show: impl FnMut(usize, Row, &mut dyn Iterator<Item = (usize, u32)>)) {
        let mut rest = self.rows.as_slice();
        let terms = (1u64 << self.term_bits) - 1;
        for at in 0..self.count {
            let first = read(&mut rest);
            if first == UNSEEN {
                continue;
            }
            let row = Row { entries: ((first >> 1) - 1) as u32, is_left_out: first & 1 == 1 };
            let mut occurs = (0..read(&mut rest)).map(|_| {
                let occurs = read(&mut rest);
                ((occurs & terms) as usize, (occurs >> self.term_bits) as u32)
            });
            show(at, row, &mut occurs);
            occurs.for_each(drop);
        }
    }

    /// The last kept key of a candidate up to number `at`, and its number.
    pub(super) fn before(&self, at: usize) -> Option<(usize, &Bytes)> {
        let kept = at >> self.apart;
        self.keys.get(kept).map(|key| (kept << self.apart, key))
    }

    /// The last kept key up to the document with this id, and its number.
    pub(super) fn before_id(&self, id: &[u8]) -> Option<(usize, &Bytes)> {
        let kept = self.keys.partition_point(|key| super::id(key) <= id).checked_sub(1)?;
        self.before(kept << self.apart)
    }
}

/// Writes a number, seven bits in a byte.
fn write(into: &mut Vec<u8>, mut number: u64) {
    while number > 0x7F {
        into.push((number & 0x7F) as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

fn read(from: &mut &[u8]) -> u64 {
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
