//! A k-way merge of sorted sources. If several hold a key, the newest source wins.

use bytes::Bytes;
use meshstore_api::error::Fault;

use crate::index::engine::Pair;

/// The next item of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Pair(Pair),
    /// No pair up to and including this key. A source that must skip many keys yields this periodically, so that the others can
    /// continue meanwhile.
    Gap(Bytes),
}

/// The item type of a source: a pair, or [`Next`] if the source can have gaps.
pub(crate) trait Head {
    fn key(&self) -> &Bytes;
    /// The pair; `None` for a gap.
    fn into_pair(self) -> Option<Pair>;
}

impl Head for Pair {
    fn key(&self) -> &Bytes {
        &self.0
    }

    fn into_pair(self) -> Option<Pair> {
        Some(self)
    }
}

impl Head for Next {
    fn key(&self) -> &Bytes {
        match self {
            Self::Pair((key, _)) | Self::Gap(key) => key,
        }
    }

    fn into_pair(self) -> Option<Pair> {
        match self {
            Self::Pair(pair) => Some(pair),
            Self::Gap(_) => None,
        }
    }
}

/// Merges sorted sources, in each of which a key occurs once. Deletions are passed on, since only the caller knows whether older
/// data lies below. Ends after an error.
///
/// A source is not read ahead: after the last pair that the caller wants, a file would read a whole block for nothing.
pub(crate) struct Merge<S, H = Pair> {
    /// Newest first.
    sources: Vec<S>,
    /// The next item of each source, sorted in reverse merge order, so that the next item to yield is last.
    heads: Vec<SourceHead<H>>,
    /// The indexes of the sources whose head was consumed and must be read again.
    unread: Vec<usize>,
    /// Whether keys come in descending order.
    reverse: bool,
}

struct SourceHead<H> {
    source: usize,
    head: H,
}

impl<H: Head, S: Iterator<Item = Result<H, Fault>>> Merge<S, H> {
    /// Merges sources that are given newest first.
    pub(crate) fn new(sources: impl IntoIterator<Item = S>) -> Self {
        let sources: Vec<S> = sources.into_iter().collect();
        Self { heads: Vec::with_capacity(sources.len()), unread: (0..sources.len()).collect(), sources, reverse: false }
    }

    /// Like [`Merge::new`], for sources in descending order of keys.
    pub(crate) fn reversed(sources: impl IntoIterator<Item = S>) -> Self {
        Self { reverse: true, ..Self::new(sources) }
    }

    /// Inserts a head in order. The search begins at the front, since the next key often comes from the same source again.
    fn insert(&mut self, source: usize, head: H) {
        let comes_later = |other: &SourceHead<H>| {
            let by_key = other.head.key().cmp(head.key());
            let by_key = if self.reverse { by_key.reverse() } else { by_key };
            by_key.then(other.source.cmp(&source)).is_gt()
        };
        let position = self.heads.iter().rposition(comes_later).map_or(0, |later| later + 1);
        self.heads.insert(position, SourceHead { source, head });
    }

    fn next_pair(&mut self) -> Result<Option<Pair>, Fault> {
        loop {
            while let Some(source) = self.unread.pop() {
                if let Some(head) = self.sources.get_mut(source).and_then(Iterator::next).transpose()? {
                    self.insert(source, head);
                }
            }
            let Some(SourceHead { source, head }) = self.heads.pop() else { return Ok(None) };
            self.unread.push(source);
            let Some(pair) = head.into_pair() else { continue };
            while let Some(older) = self.heads.pop_if(|older| *older.head.key() == pair.0) {
                self.unread.push(older.source);
            }
            return Ok(Some(pair));
        }
    }
}

impl<H: Head, S: Iterator<Item = Result<H, Fault>>> Iterator for Merge<S, H> {
    type Item = Result<Pair, Fault>;

    fn next(&mut self) -> Option<Self::Item> {
        let pair = self.next_pair();
        if pair.is_err() {
            self.heads.clear();
            self.unread.clear();
        }
        pair.transpose()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    type Source<'a> = Box<dyn Iterator<Item = Result<Pair, Fault>> + 'a>;

    fn source(pairs: &'static [(&'static str, Option<&'static str>)]) -> Source<'static> {
        Box::new(pairs.iter().map(|(key, value)| Ok((Bytes::from_static(key.as_bytes()), value.map(Bytes::from)))))
    }

    #[test]
    fn the_newest_source_wins() {
        let newest = source(&[("b", None), ("d", Some("new"))]);
        let oldest = source(&[("a", Some("1")), ("b", Some("2")), ("d", Some("old")), ("e", Some("5"))]);
        let merged: Vec<String> = Merge::new([newest, oldest])
            .map(|pair| pair.map(|(key, value)| format!("{key:?} {value:?}")).unwrap())
            .collect();
        assert_eq!(merged, [r#"b"a" Some(b"1")"#, r#"b"b" None"#, r#"b"d" Some(b"new")"#, r#"b"e" Some(b"5")"#]);
    }

    #[test]
    fn a_gap_hides_nothing() {
        let pair = |key: &'static str| Next::Pair((Bytes::from(key), Some(Bytes::from(key))));
        let gap = |key: &'static str| Next::Gap(Bytes::from(key));
        let merged = |reverse, newest: Vec<Next>, oldest: Vec<Next>| {
            let sources = [newest, oldest].map(|source| source.into_iter().map(Ok));
            let merge = if reverse { Merge::reversed(sources) } else { Merge::new(sources) };
            merge.map(|pair| pair.unwrap().0).collect::<Vec<_>>()
        };
        let newest = vec![gap("b"), gap("c"), pair("d"), gap("f")];
        let oldest = vec![pair("a"), pair("b"), gap("d"), pair("e")];
        assert_eq!(merged(false, newest.clone(), oldest.clone()), ["a", "b", "d", "e"]);
        let reversed = |source: Vec<Next>| source.into_iter().rev().collect();
        assert_eq!(merged(true, reversed(newest), reversed(oldest)), ["e", "d", "b", "a"]);
    }

    #[test]
    fn an_error_ends_the_merge() {
        let broken: Source<'static> = Box::new(std::iter::once(Err(Fault::new("broken"))));
        let mut merged = Merge::new([broken, source(&[("a", Some("1"))])]);
        assert!(merged.next().unwrap().is_err());
        assert!(merged.next().is_none());
    }
}
