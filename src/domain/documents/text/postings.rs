//! Posting lists: reads the entries of one word in a text index, in the order of the documents' keys.
//!
//! The entries of a word are adjacent, sorted by document. So the lists of several words can be merged
//! ([`super::candidates`]), and a reader that only needs certain documents can seek past the entries between them.

use std::{cell::Cell, vec};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{
        ScopeId,
        key::{prefix_end, successor},
        keyspace,
    },
};
use meshstore_core::{View, view::Source};
use meshstore_store::codec;

use super::Counts;
use crate::search::Span;

/// Bounds on the entries that are read at once. The page size doubles while nothing is skipped.
const MIN_PAGE_SIZE: usize = 16;
const MAX_PAGE_SIZE: usize = 1_024;

/// How often a word occurs in a document.
pub(super) struct Posting {
    /// The complete key of the document.
    pub(super) key: Bytes,
    pub(super) occurrences: u32,
    /// The number of entries that the document has.
    pub(super) entries: u32,
}

/// A cursor over the posting list of a word: the documents in which it occurs.
pub(super) struct Postings<'v> {
    view: &'v View,
    /// Counts the entries that are read.
    examined: &'v Cell<u64>,
    /// Selects the count to use: occurrences as a stem, or as the exact word.
    count: fn(&Counts) -> u32,
    /// The common prefix of the stored keys of all its entries. The key of the document follows.
    word_prefix: Vec<u8>,
    end: Option<Bytes>,
    page: vec::IntoIter<(Bytes, Bytes)>,
    /// Where the next page begins; `None` after the last one.
    next_start: Option<Vec<u8>>,
    page_size: usize,
    head: Option<Posting>,
}

impl<'v> Postings<'v> {
    /// Opens the posting list of `word` in the index `scope`, starting at the complete document key `from`, or at the
    /// beginning if that is empty.
    pub(super) fn new(
        view: &'v View,
        examined: &'v Cell<u64>,
        scope: u32,
        word: &str,
        count: fn(&Counts) -> u32,
        from: &[u8],
    ) -> Self {
        let prefix = ScopeId::new(keyspace::ENTRIES, scope).prefix();
        let word_prefix = [prefix.as_slice(), &Span::exactly(word.as_bytes()).start].concat();
        let end = prefix_end(&word_prefix);
        let next_start = Some([word_prefix.as_slice(), from].concat());
        // A scan that starts in the middle usually needs only a few documents.
        let page_size = if from.is_empty() { MAX_PAGE_SIZE } else { MIN_PAGE_SIZE };
        Self {
            view,
            examined,
            count,
            word_prefix,
            end,
            page: Vec::new().into_iter(),
            next_start,
            page_size,
            head: None,
        }
    }

    /// Peeks at the next posting; `None` after the last one.
    pub(super) fn head(&mut self) -> Result<Option<&Posting>> {
        while self.head.is_none() {
            let Some((position, payload)) = self.page.next() else {
                if self.read_page()? {
                    continue;
                }
                break;
            };
            let corrupt = |error| self.view.fault(Fault::bug(format!("a text index holds a malformed entry: {error}")));
            let counts: Counts = codec::decode_payload(&payload).map_err(corrupt)?;
            let occurrences = (self.count)(&counts);
            if occurrences > 0 {
                let key = position.slice(self.word_prefix.len()..);
                self.head = Some(Posting { key, occurrences, entries: counts.entries });
            }
        }
        Ok(self.head.as_ref())
    }

    /// Skips the documents before `key`.
    pub(super) fn seek(&mut self, key: &[u8]) -> Result<()> {
        while self.head()?.is_some_and(|head| head.key.as_ref() < key) {
            self.head = None;
            let page = self.page.as_slice();
            let is_before = |position: &Bytes| position.get(self.word_prefix.len()..).is_some_and(|other| other < key);
            let before = page.partition_point(|(position, _)| is_before(position));
            if before == page.len() && self.next_start.is_some() {
                self.next_start = Some([self.word_prefix.as_slice(), key].concat());
                if before > MIN_PAGE_SIZE {
                    self.page_size = MIN_PAGE_SIZE;
                }
            }
            self.page.by_ref().take(before).for_each(drop);
        }
        Ok(())
    }

    /// Skips the documents before `key`, and consumes the posting for `key` if there is one.
    pub(super) fn take(&mut self, key: &[u8]) -> Result<Option<Posting>> {
        self.seek(key)?;
        Ok(self.head.take_if(|head| head.key == key))
    }

    /// Reads the next page. Returns whether there was one.
    fn read_page(&mut self) -> Result<bool> {
        let Some(start) = self.next_start.take() else { return Ok(false) };
        // Read raw key-value pairs: decoding each entry's word would take longer than all the other work.
        let page = Source::range(self.view, &start, self.end.as_deref(), self.page_size)?;
        self.examined.set(self.examined.get() + page.len() as u64);
        if page.len() >= self.page_size {
            self.next_start = page.last().map(|(last, _)| successor(last));
        }
        self.page_size = (self.page_size * 2).min(MAX_PAGE_SIZE);
        self.page = page.into_iter();
        Ok(true)
    }
}
