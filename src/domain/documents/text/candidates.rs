//! Finds the documents that have the words of a search, in the order of their keys.
//!
//! The entries of all words are read side by side, so that nothing has to be remembered of a document that was passed. Only
//! prefixes are different: the entries of the words that begin with one are not in the order of the documents. These are
//! collected first, in memory.
//!
//! If the search has phrases, only documents with all of their words are candidates, and the entries between them are skipped.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, btree_map},
    iter::Peekable,
    ops::Bound,
};

use bytes::Bytes;
use meshstore_api::{Result, error::Fault, limits, model::Key};
use meshstore_core::View;
use meshstore_store::codec;

use super::{
    Counts, Phrase, Wanted,
    analyzer::Language,
    postings::Entries,
    rank::{OVERHEAD, Seen, too_much},
};
use crate::{
    list::successor,
    search::{ENTRIES, Span},
};

/// What a search looks up in the index. Repeated words count once. Its terms are numbered: first the stems, then the prefixes,
/// then the words of phrases.
#[derive(Debug, Default)]
pub(super) struct Terms {
    scope: u32,
    stems: BTreeSet<String>,
    beginnings: BTreeSet<String>,
    /// The words of phrases.
    exact: BTreeSet<String>,
    without: BTreeSet<String>,
    /// The documents that have a word with one of the prefixes, by their complete keys.
    begun: BTreeMap<Bytes, Begun>,
    /// The memory that they take.
    bytes: usize,
}

/// A document that has words with some of the prefixes.
#[derive(Debug)]
struct Begun {
    entries: u32,
    /// How often it has words with each of them.
    occurs: Vec<(usize, u32)>,
}

/// A document that has the words.
pub(super) struct Candidate {
    /// Its complete key.
    pub(super) key: Bytes,
    /// The number of its entries.
    pub(super) entries: u32,
    /// Whether the caller is known to see it.
    pub(super) is_seen: bool,
}

impl Terms {
    /// Collects the documents of the prefixes, of those that the caller sees.
    ///
    /// Errors: `Refused` if they need too much memory.
    pub(super) fn new(
        view: &View,
        examined: &Cell<u64>,
        scope: u32,
        language: Language,
        wanted: &Wanted,
        seen: Seen<'_>,
    ) -> Result<Self> {
        let mut terms = Self {
            scope,
            stems: wanted.words.iter().map(|word| language.stem(word)).collect(),
            beginnings: wanted.beginnings.iter().cloned().collect(),
            exact: wanted.phrases.iter().flat_map(|Phrase(words)| words).cloned().collect(),
            without: wanted.without.iter().map(|word| language.stem(word)).collect(),
            begun: BTreeMap::new(),
            bytes: 0,
        };
        for (term, beginning) in (terms.stems.len()..).zip(&terms.beginnings) {
            let Span { mut start, end } = Span::beginning(beginning.as_bytes());
            loop {
                let page = view.entries(scope, &start, end.as_deref(), ENTRIES)?;
                examined.set(examined.get() + page.len() as u64);
                let last = page.len() < ENTRIES;
                for entry in page {
                    start = successor(&entry.position);
                    let broken =
                        |error| view.fault(Fault::bug(format!("a text index holds a malformed entry: {error}")));
                    let counts: Counts = codec::decode_payload(&entry.payload).map_err(broken)?;
                    if counts.word > 0 {
                        terms.bytes += begin(&mut terms.begun, &entry.record_key, term, counts, seen)?;
                    }
                }
                if terms.bytes > limits::SORT_BYTES {
                    return Err(too_much());
                }
                if last {
                    break;
                }
            }
        }
        Ok(terms)
    }

    /// Approximate memory use, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many terms there are.
    pub(super) fn count(&self) -> usize {
        self.stems.len() + self.beginnings.len() + self.exact.len()
    }

    /// How many words and prefixes are looked up, including excluded words.
    pub(super) fn looked_up(&self) -> usize {
        self.count() + self.without.len()
    }

    /// The candidates. `from`: the complete key of the first one; empty for all.
    pub(super) fn candidates<'t>(&'t self, view: &'t View, examined: &'t Cell<u64>, from: &[u8]) -> Candidates<'t> {
        let entries = |words: &BTreeSet<String>, count: fn(&Counts) -> u32| {
            let entries = |word: &String| Entries::new(view, examined, self.scope, word.as_str(), count, from);
            words.iter().map(entries).collect()
        };
        Candidates {
            stems: entries(&self.stems, |counts| counts.stem),
            begun: self.begun.range::<[u8], _>((Bound::Included(from), Bound::Unbounded)).peekable(),
            exact: entries(&self.exact, |counts| counts.word),
            exact_from: self.stems.len() + self.beginnings.len(),
            without: entries(&self.without, |counts| counts.stem),
        }
    }
}

/// Notes that a document has a word with the prefix `term`. Returns how many bytes that takes.
fn begin(
    begun: &mut BTreeMap<Bytes, Begun>,
    document: &Key,
    term: usize,
    counts: Counts,
    seen: Seen<'_>,
) -> Result<usize> {
    let mut bytes = OVERHEAD;
    let known = match begun.entry(document.as_bytes().clone()) {
        btree_map::Entry::Occupied(known) => known.into_mut(),
        btree_map::Entry::Vacant(new) => {
            let id = document.user_bytes();
            if let Some(seen) = seen
                && !seen(&id)?
            {
                return Ok(0);
            }
            bytes += id.len() + OVERHEAD;
            new.insert(Begun { entries: counts.entries, occurs: Vec::new() })
        }
    };
    match known.occurs.last_mut() {
        Some((last, occurs)) if *last == term => *occurs = occurs.saturating_add(counts.word),
        _ => known.occurs.push((term, counts.word)),
    }
    Ok(bytes)
}

/// See [`Terms::candidates`].
pub(super) struct Candidates<'t> {
    stems: Vec<Entries<'t>>,
    begun: Peekable<btree_map::Range<'t, Bytes, Begun>>,
    exact: Vec<Entries<'t>>,
    /// The number of the first term of `exact`.
    exact_from: usize,
    without: Vec<Entries<'t>>,
}

impl Candidates<'_> {
    /// The next candidate; `None` after the last one. `occurs` receives its terms, in order, and how often it has each.
    pub(super) fn next(&mut self, occurs: &mut Vec<(usize, u32)>) -> Result<Option<Candidate>> {
        let key = if self.exact.is_empty() { self.nearest()? } else { self.common()? };
        let Some(key) = key else { return Ok(None) };
        let mut candidate = Candidate { key, entries: 0, is_seen: false };
        occurs.clear();
        for (term, list) in self.stems.iter_mut().enumerate() {
            if let Some(found) = list.take(&candidate.key)? {
                candidate.entries = found.entries;
                occurs.push((term, found.occurs));
            }
        }
        while let Some((key, begun)) = self.begun.next_if(|(key, _)| **key <= candidate.key) {
            if *key == candidate.key {
                candidate.entries = begun.entries;
                candidate.is_seen = true;
                occurs.extend_from_slice(&begun.occurs);
            }
        }
        for (term, list) in (self.exact_from..).zip(&mut self.exact) {
            if let Some(found) = list.take(&candidate.key)? {
                candidate.entries = found.entries;
                occurs.push((term, found.occurs));
            }
        }
        Ok(Some(candidate))
    }

    /// Whether a document has one of the excluded words. To be asked in the order of the keys.
    pub(super) fn is_left_out(&mut self, key: &[u8]) -> Result<bool> {
        for list in &mut self.without {
            list.seek(key)?;
            if list.head()?.is_some_and(|head| head.key == key) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The next document that has any of the terms.
    fn nearest(&mut self) -> Result<Option<Bytes>> {
        let mut nearest = self.begun.peek().map(|(key, _)| *key);
        for list in &mut self.stems {
            let head = list.head()?.map(|head| &head.key);
            nearest = [nearest, head].into_iter().flatten().min();
        }
        Ok(nearest.cloned())
    }

    /// The next document that has all words of the phrases.
    fn common(&mut self) -> Result<Option<Bytes>> {
        let mut key = Bytes::new();
        loop {
            let mut farthest = key.clone();
            for list in &mut self.exact {
                list.seek(&farthest)?;
                let Some(head) = list.head()? else { return Ok(None) };
                farthest = head.key.clone();
            }
            if farthest == key {
                return Ok(Some(key));
            }
            key = farthest;
        }
    }
}
