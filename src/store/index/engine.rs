//! The interface of the index: an ordered map of bytes.
//!
//! An index can be deleted and rebuilt from base and runs at any time. Implementations: [`sled`](super::sled) on disk, and
//! [`memory`](super::memory).

use bytes::Bytes;
use meshstore_api::error::Fault;

/// A key with its value, or `None` if the key is deleted (a tombstone).
pub type Pair = (Bytes, Option<Bytes>);

/// Part of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Pairs in the order of the read.
    pub pairs: Vec<(Bytes, Bytes)>,
    /// Whether the end of the range was reached.
    pub complete: bool,
}

impl Page {
    /// Fills a page with as many of the `found` entries as fit. `to_pair` converts an entry to a pair, or returns
    /// `None` if the entry was removed meanwhile.
    pub(crate) fn fill<T>(
        found: impl Iterator<Item = T>,
        limit: usize,
        mut to_pair: impl FnMut(T) -> Result<Option<(Bytes, Bytes)>, Fault>,
    ) -> Result<Self, Fault> {
        let mut page = Self::default();
        let mut bytes = 0;
        for pair in found {
            if page.pairs.len() >= limit || bytes >= PAGE_BYTES {
                return Ok(page);
            }
            if let Some((key, value)) = to_pair(pair)? {
                bytes += key.len() + value.len();
                page.pairs.push((key, value));
            }
        }
        page.complete = true;
        Ok(page)
    }
}

/// A page is closed early when its keys and values have this many bytes.
pub const PAGE_BYTES: usize = 1 << 20;

/// The most disk space that one write to an engine on disk may need, in bytes.
pub const ROOM_BYTES: u64 = 2 << 20;

/// An ordered map of bytes. Readers run concurrently with one writer. There are no snapshots ([`crate::View`] provides them): a
/// page shows each key as it was at some moment during the read. Errors are faults of the index; the caller decides whether to
/// rebuild it.
pub trait Engine: Send + Sync + 'static {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault>;
    /// The first pairs with `start <= key < end` (`None`: to the last key), in order: up to `limit`, or fewer once they have
    /// [`PAGE_BYTES`], but at least one if there is one.
    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault>;
    /// Like [`Engine::range`], but the last pairs, in reverse order.
    fn range_back(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Page, Fault>;
    /// Writes (`Some`) or removes (`None`) pairs. Neither atomic, nor durable before `sync`.
    ///
    /// Errors: if [there was no space](Fault::is_full), nothing was written, and the call may be repeated. The same holds for
    /// `sync`.
    fn write(&self, pairs: &[Pair]) -> Result<(), Fault>;
    /// Makes all writes so far durable, with a real fsync.
    fn sync(&self) -> Result<(), Fault>;
    /// Whether the engine has files that it can remove only after the next `sync`.
    fn sync_frees_space(&self) -> bool {
        false
    }
    /// Makes all writes durable and closes the files.
    fn close(self: Box<Self>) -> Result<(), Fault>;
    /// Whether a full disk has broken the engine permanently, reads included, and not only made one write fail.
    fn ran_out(&self) -> bool {
        false
    }
    /// Whether the engine has found its files damaged or gone. This distinguishes such a failure of `sync` from a disk failure.
    fn is_damaged(&self) -> bool {
        false
    }
    /// Gives up a broken engine without waiting for its threads, which may have died.
    fn abandon(self: Box<Self>) {}
}
