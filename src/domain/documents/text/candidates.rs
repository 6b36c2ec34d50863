//! Finds the documents that contain the words of a search, in key order.
//!
//! The posting lists of all words are merged in one pass, so no state is kept for earlier documents. Prefixes are the
//! exception: the entries of the words that share a prefix are not in document order, so they are first collected in
//! memory.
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
    Counts, Phrase, TextQuery,
    analyzer::Language,
    postings::Postings,
    rank::{KEY_OVERHEAD, Visibility, too_many_matches},
};
use crate::{
    list::successor,
    search::{ENTRY_BATCH, Span},
};

/// What a search looks up in the index. Repeated words count once. Its terms are numbered: first the stems, then the prefixes,
/// then the words of phrases.
#[derive(Debug, Default)]
pub(super) struct Terms {
    scope: u32,
    stems: BTreeSet<String>,
    prefixes: BTreeSet<String>,
    /// The words of phrases.
    phrase_words: BTreeSet<String>,
    excluded: BTreeSet<String>,
    /// The documents that have a word with one of the prefixes, by their complete keys.
    prefix_matches: BTreeMap<Bytes, PrefixMatch>,
    /// Approximate memory use of the prefix matches, in bytes.
    bytes: usize,
}

/// A document that has words with some of the prefixes.
#[derive(Debug)]
struct PrefixMatch {
    entries: u32,
    /// For each matching prefix: its term number, and how often it occurs.
    occurrences: Vec<(usize, u32)>,
}

/// A document that contains the search's words.
pub(super) struct Candidate {
    /// Its complete key.
    pub(super) key: Bytes,
    /// The number of its entries.
    pub(super) entries: u32,
    /// Whether it is already known to be visible to the caller.
    pub(super) is_visible: bool,
}

impl Terms {
    /// Prepares the terms of a query, and collects the visible documents that match its prefixes. `examined` counts the
    /// entries read.
    ///
    /// Errors: `Refused` if the prefix matches need too much memory.
    pub(super) fn new(
        view: &View,
        examined: &Cell<u64>,
        scope: u32,
        language: Language,
        query: &TextQuery,
        visibility: Visibility<'_>,
    ) -> Result<Self> {
        let mut terms = Self {
            scope,
            stems: query.words.iter().map(|word| language.stem(word)).collect(),
            prefixes: query.prefixes.iter().cloned().collect(),
            phrase_words: query.phrases.iter().flat_map(|Phrase(words)| words).cloned().collect(),
            excluded: query.excluded.iter().map(|word| language.stem(word)).collect(),
            prefix_matches: BTreeMap::new(),
            bytes: 0,
        };
        for (term, prefix) in (terms.stems.len()..).zip(&terms.prefixes) {
            let Span { mut start, end } = Span::beginning(prefix.as_bytes());
            loop {
                let page = view.entries(scope, &start, end.as_deref(), ENTRY_BATCH)?;
                examined.set(examined.get() + page.len() as u64);
                let is_last_page = page.len() < ENTRY_BATCH;
                for entry in page {
                    start = successor(&entry.position);
                    let corrupt =
                        |error| view.fault(Fault::bug(format!("a text index holds a malformed entry: {error}")));
                    let counts: Counts = codec::decode_payload(&entry.payload).map_err(corrupt)?;
                    if counts.word > 0 {
                        terms.bytes +=
                            add_prefix_match(&mut terms.prefix_matches, &entry.record_key, term, counts, visibility)?;
                    }
                }
                if terms.bytes > limits::SORT_BYTES {
                    return Err(too_many_matches());
                }
                if is_last_page {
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
        self.stems.len() + self.prefixes.len() + self.phrase_words.len()
    }

    /// How many words and prefixes are looked up, including excluded words.
    pub(super) fn lookup_count(&self) -> usize {
        self.count() + self.excluded.len()
    }

    /// A cursor over the candidates, starting at the complete key `from`, or at the beginning if that is empty.
    pub(super) fn candidates<'t>(&'t self, view: &'t View, examined: &'t Cell<u64>, from: &[u8]) -> Candidates<'t> {
        let open_postings = |words: &BTreeSet<String>, count: fn(&Counts) -> u32| {
            let open_postings = |word: &String| Postings::new(view, examined, self.scope, word.as_str(), count, from);
            words.iter().map(open_postings).collect()
        };
        Candidates {
            stems: open_postings(&self.stems, |counts| counts.stem),
            prefix_matches: self.prefix_matches.range::<[u8], _>((Bound::Included(from), Bound::Unbounded)).peekable(),
            phrase_words: open_postings(&self.phrase_words, |counts| counts.word),
            first_phrase_term: self.stems.len() + self.prefixes.len(),
            excluded: open_postings(&self.excluded, |counts| counts.stem),
        }
    }
}

/// Records that a document has a word with the prefix numbered `term`. Returns the bytes of memory that this adds.
fn add_prefix_match(
    prefix_matches: &mut BTreeMap<Bytes, PrefixMatch>,
    document: &Key,
    term: usize,
    counts: Counts,
    visibility: Visibility<'_>,
) -> Result<usize> {
    let mut bytes = KEY_OVERHEAD;
    let existing = match prefix_matches.entry(document.as_bytes().clone()) {
        btree_map::Entry::Occupied(existing) => existing.into_mut(),
        btree_map::Entry::Vacant(new) => {
            let id = document.user_bytes();
            if let Some(visibility) = visibility
                && !visibility(&id)?
            {
                return Ok(0);
            }
            bytes += id.len() + KEY_OVERHEAD;
            new.insert(PrefixMatch { entries: counts.entries, occurrences: Vec::new() })
        }
    };
    match existing.occurrences.last_mut() {
        Some((last, occurrences)) if *last == term => *occurrences = occurrences.saturating_add(counts.word),
        _ => existing.occurrences.push((term, counts.word)),
    }
    Ok(bytes)
}

/// A cursor that merges the posting lists of all terms, and yields candidates in key order.
pub(super) struct Candidates<'t> {
    stems: Vec<Postings<'t>>,
    prefix_matches: Peekable<btree_map::Range<'t, Bytes, PrefixMatch>>,
    phrase_words: Vec<Postings<'t>>,
    /// The number of the first term of `phrase_words`.
    first_phrase_term: usize,
    excluded: Vec<Postings<'t>>,
}

impl Candidates<'_> {
    /// The next candidate; `None` after the last one. `occurrences` receives the term numbers that it contains, in
    /// order, each with its count.
    pub(super) fn next(&mut self, occurrences: &mut Vec<(usize, u32)>) -> Result<Option<Candidate>> {
        let key = if self.phrase_words.is_empty() { self.next_in_union()? } else { self.next_in_intersection()? };
        let Some(key) = key else { return Ok(None) };
        let mut candidate = Candidate { key, entries: 0, is_visible: false };
        occurrences.clear();
        for (term, postings) in self.stems.iter_mut().enumerate() {
            if let Some(posting) = postings.take(&candidate.key)? {
                candidate.entries = posting.entries;
                occurrences.push((term, posting.occurrences));
            }
        }
        while let Some((key, prefix_match)) = self.prefix_matches.next_if(|(key, _)| **key <= candidate.key) {
            if *key == candidate.key {
                candidate.entries = prefix_match.entries;
                candidate.is_visible = true;
                occurrences.extend_from_slice(&prefix_match.occurrences);
            }
        }
        for (term, postings) in (self.first_phrase_term..).zip(&mut self.phrase_words) {
            if let Some(posting) = postings.take(&candidate.key)? {
                candidate.entries = posting.entries;
                occurrences.push((term, posting.occurrences));
            }
        }
        Ok(Some(candidate))
    }

    /// Whether a document has one of the excluded words. Must be called with ascending keys.
    pub(super) fn is_excluded(&mut self, key: &[u8]) -> Result<bool> {
        for postings in &mut self.excluded {
            postings.seek(key)?;
            if postings.head()?.is_some_and(|head| head.key == key) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The next document that has any of the terms.
    fn next_in_union(&mut self) -> Result<Option<Bytes>> {
        let mut min_key = self.prefix_matches.peek().map(|(key, _)| *key);
        for postings in &mut self.stems {
            let head = postings.head()?.map(|head| &head.key);
            min_key = [min_key, head].into_iter().flatten().min();
        }
        Ok(min_key.cloned())
    }

    /// The next document that has all words of the phrases.
    fn next_in_intersection(&mut self) -> Result<Option<Bytes>> {
        let mut key = Bytes::new();
        loop {
            let mut max_key = key.clone();
            for postings in &mut self.phrase_words {
                postings.seek(&max_key)?;
                let Some(head) = postings.head()? else { return Ok(None) };
                max_key = head.key.clone();
            }
            if max_key == key {
                return Ok(Some(key));
            }
            key = max_key;
        }
    }
}
