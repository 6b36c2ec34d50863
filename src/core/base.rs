//! The interface to the stored pairs on which apply works.

use std::sync::Arc;

use bytes::Bytes;
use meshstore_api::error::Fault;
use meshstore_store::Spill;

/// An ordered map of bytes in which every write is visible immediately.
pub trait Base {
    /// The stored value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault>;
    /// Up to `limit` pairs with `start <= key < end` (`None`: to the last key), in order.
    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Fault>;
    /// Writes the pairs of one revision, which are in no particular order; `None` removes a key.
    fn write(&mut self, revision: u64, pairs: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Fault>;
    /// Like [`Base::write`], for pairs that apply has spilled. By default they are read into memory.
    fn write_spill(&mut self, revision: u64, pairs: Arc<Spill>) -> Result<(), Fault> {
        self.write(revision, pairs.range(&[], None, false).collect::<Result<_, _>>()?)
    }
}
