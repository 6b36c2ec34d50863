//! Ranks the documents of a text search by BM25.
//!
//! A rare word counts more than a frequent one, and a word in a long document counts less. Both are measured among the
//! documents that were found, not in the whole collection: its size at an older revision is not known.
//! This way the ranking only depends on the view, so all pages of one revision have the same order on every node. The number
//! of documents that were not found is only estimated; it merely weighs the words against each other.
//!
//! So each search reads all entries of its words once to gather these statistics, and keeps a few bytes per document
//! ([`CandidateTable`]). Then it computes the scores, and looks up the keys of the requested hits. The tables for
//! frequent words stay in the node's cache until the index changes, and are reused by later pages and by searches with
//! other filters.

use std::{cell::Cell, cmp::Reverse, collections::BinaryHeap, sync::Arc};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{ScopeId, keyspace},
};
use meshstore_core::{View, view::Source as _};

use super::{
    TextQuery,
    analyzer::Language,
    candidates::{Candidates, Terms},
    id,
    table::{CandidateTable, Row},
};

/// BM25's k1: how quickly the score saturates with repeated occurrences of a word.
const K1: f64 = 1.2;
/// BM25's b: how much the length of a document counts, from 0 to 1.
const B: f64 = 0.75;
/// The estimate of how many documents do not match for each one that does.
const NON_MATCHES_PER_MATCH: f64 = 100.0;
/// Bytes of memory that are charged for a document in addition to its key.
pub(super) const KEY_OVERHEAD: usize = 64;
/// Maximum number of keys that a search returns at once.
const MAX_KEYS: usize = limits::SORT_BYTES / KEY_OVERHEAD;
/// A result is cached if the search read at least this many entries.
const MIN_ENTRIES_TO_CACHE: u64 = 256;

/// Tests whether the caller may see the document with an id; `None` if all are visible. Hidden documents must not influence
/// the scores either.
pub(in crate::documents) type Visibility<'v> = Option<&'v dyn Fn(&Bytes) -> Result<bool>>;

/// The result of a search. Use it only with the view that was searched.
#[derive(Debug, Default)]
pub(in crate::documents) struct Ranking {
    matches: Arc<Matches>,
    examined: Cell<u64>,
}

/// All documents that a search finds.
#[derive(Debug, Default)]
struct Matches {
    terms: Terms,
    table: CandidateTable,
    bm25: Bm25,
}

/// The statistics from which BM25 scores are computed.
#[derive(Debug, Default)]
struct Bm25 {
    /// The number of candidates.
    documents: usize,
    /// Their total number of index entries.
    entries: f64,
    /// The number of documents that have each term.
    document_frequencies: Vec<usize>,
    /// The average document length, in index entries.
    average_entries: f64,
    /// The inverse document frequency of each term.
    idfs: Vec<f64>,
}

/// A range of the hits of a search.
#[derive(Clone, Copy, Debug)]
pub(in crate::documents) struct HitRange<'p> {
    /// Whether hits are ordered by relevance, instead of by key.
    pub(in crate::documents) ranked: bool,
    /// The key of the last document of the previous page. A ranked range starts with that document itself, since the next
    /// page locates its cursor by it, and is empty if the document is not a hit.
    pub(in crate::documents) after: Option<&'p Bytes>,
    /// Maximum number of hits; `None` for all.
    pub(in crate::documents) limit: Option<usize>,
}

/// A document of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::documents) struct Hit {
    pub(in crate::documents) key: Bytes,
    pub(in crate::documents) score_millionths: u64,
}

/// The sort key of a hit: its score if hits are ranked, then its ordinal among the candidates.
type SortKey = (Reverse<u64>, usize);

impl Ranking {
    /// Searches an index. Phrases are not checked yet, only that all of their words occur.
    ///
    /// Errors: `Refused` if the documents that are found need too much memory.
    pub(super) fn find(
        view: &View,
        scope: u32,
        language: Language,
        query: &TextQuery,
        visibility: Visibility<'_>,
    ) -> Result<Self> {
        let examined = Cell::new(0);
        // Results under a row filter are not cached: they depend on the documents, not just on the index.
        let cache = visibility.is_none().then(|| view.cache(ScopeId::new(keyspace::ENTRIES, scope))).flatten();
        let cache_key = format!("{query:?}");
        if let Some(matches) = cache.as_ref().and_then(|cache| cache.get(&cache_key)) {
            return Ok(Self { matches, examined });
        }
        let matches = Arc::new(Matches::read(view, &examined, scope, language, query, visibility)?);
        if let Some(cache) = cache.filter(|_| examined.get() >= MIN_ENTRIES_TO_CACHE) {
            cache.put(cache_key, Arc::clone(&matches), matches.terms.bytes() + matches.table.bytes());
        }
        Ok(Self { matches, examined })
    }

    /// Entries that were read so far.
    pub(in crate::documents) fn examined(&self) -> u64 {
        self.examined.get()
    }

    /// How many words and prefixes of words were looked up.
    pub(in crate::documents) fn lookup_count(&self) -> usize {
        self.matches.terms.lookup_count()
    }

    /// A range of the hits, in the requested order.
    ///
    /// Errors: `Refused` if they need too much memory.
    pub(in crate::documents) fn hits(&self, view: &View, range: HitRange<'_>) -> Result<Vec<Hit>> {
        let sort_key = |ordinal, score| (Reverse(if range.ranked { score } else { 0 }), ordinal);
        let mut begin = None;
        if let Some(after) = range.after {
            let (count, is_candidate) = self.count_up_to(view, after)?;
            begin = Some(sort_key(count, 0));
            if range.ranked {
                let last = count.checked_sub(1).filter(|_| is_candidate);
                let found = last.and_then(|last| Some(sort_key(last, self.score(last)?)));
                let Some(found) = found else { return Ok(Vec::new()) };
                begin = Some(found);
            }
        }
        let limit = range.limit.unwrap_or(usize::MAX).min(MAX_KEYS + 1);
        let mut top: BinaryHeap<(SortKey, u64)> = BinaryHeap::new();
        self.for_each_score(|ordinal, score| {
            let sort_key = sort_key(ordinal, score);
            if begin.is_some_and(|begin| sort_key < begin)
                || top.len() >= limit && top.peek().is_none_or(|(last, _)| sort_key > *last)
            {
                return;
            }
            top.push((sort_key, score));
            if top.len() > limit {
                top.pop();
            }
        });
        if top.len() > MAX_KEYS {
            return Err(too_many_matches());
        }
        self.resolve_keys(view, &top.into_sorted_vec())
    }

    /// Looks up the keys of documents.
    fn resolve_keys(&self, view: &View, sort_keys: &[(SortKey, u64)]) -> Result<Vec<Hit>> {
        // Neighbours in the index are read together.
        let mut ordinals: Vec<(usize, usize)> =
            (0..).zip(sort_keys).map(|(slot, ((_, ordinal), _))| (*ordinal, slot)).collect();
        ordinals.sort_unstable();
        let blank = |(_, score): &(SortKey, u64)| Hit { key: Bytes::new(), score_millionths: *score };
        let mut results: Vec<Hit> = sort_keys.iter().map(blank).collect();
        let mut scan: Option<KeyScan<'_>> = None;
        let mut bytes = 0;
        for (ordinal, slot) in ordinals {
            let key = match self.matches.table.sample_before(ordinal) {
                Some((sampled, key)) if sampled == ordinal => key.clone(),
                Some((sampled, from)) => {
                    // The previous scan continues, unless the sampled key is closer to the candidate.
                    let previous = scan.take().filter(|scan| scan.next >= sampled);
                    let current = previous.unwrap_or_else(|| self.scan(view, sampled, from));
                    scan.insert(current).advance_to(ordinal)?
                }
                None => return Err(missing_entries_fault(view)),
            };
            bytes += key.len() + KEY_OVERHEAD;
            if bytes > limits::SORT_BYTES {
                return Err(too_many_matches());
            }
            if let Some(hit) = results.get_mut(slot) {
                hit.key = key.slice_ref(id(&key));
            }
        }
        Ok(results)
    }

    fn scan<'r>(&'r self, view: &'r View, next: usize, from: &Bytes) -> KeyScan<'r> {
        KeyScan {
            view,
            candidates: self.matches.terms.candidates(view, &self.examined, from),
            next,
            occurrences: Vec::new(),
        }
    }

    /// The number of candidates with ids up to and including `last`, and whether `last` is one of them.
    fn count_up_to(&self, view: &View, last: &Bytes) -> Result<(usize, bool)> {
        let Some((sampled, from)) = self.matches.table.sample_before_id(last) else { return Ok((0, false)) };
        if id(from) == last {
            return Ok((sampled + 1, true));
        }
        let mut scan = self.scan(view, sampled, from);
        let mut is_candidate = false;
        while let Some(candidate) = scan.candidates.next(&mut scan.occurrences)?
            && id(&candidate.key) <= last.as_ref()
        {
            scan.next += 1;
            is_candidate = id(&candidate.key) == last;
        }
        Ok((scan.next, is_candidate))
    }

    /// The score of the candidate with this ordinal; `None` if it is not a hit.
    fn score(&self, target: usize) -> Option<u64> {
        let mut found = None;
        self.for_each_score(|ordinal, score| {
            if ordinal == target {
                found = Some(score);
            }
        });
        found
    }

    /// Calls `visit` with the ordinal and the score of each hit.
    fn for_each_score(&self, mut visit: impl FnMut(usize, u64)) {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a score is some ten at most")]
        let millionths = |score: f64| (score * 1e6).round() as u64;
        self.matches.table.for_each_row(|ordinal, row, occurrences| {
            if !row.is_excluded {
                visit(ordinal, millionths(self.matches.bm25.score(row.entries, occurrences)));
            }
        });
    }
}

impl Matches {
    /// Reads the posting lists of all terms.
    fn read(
        view: &View,
        examined: &Cell<u64>,
        scope: u32,
        language: Language,
        query: &TextQuery,
        visibility: Visibility<'_>,
    ) -> Result<Self> {
        let terms = Terms::new(view, examined, scope, language, query, visibility)?;
        let mut table = CandidateTable::new(terms.count());
        let mut bm25 = Bm25::new(terms.count());
        let mut candidates = terms.candidates(view, examined, &[]);
        let mut occurrences = Vec::new();
        while let Some(candidate) = candidates.next(&mut occurrences)? {
            let key = &candidate.key;
            if let Some(visibility) = visibility
                && !candidate.is_visible
                && !visibility(&key.slice_ref(id(key)))?
            {
                table.push(key, None)?;
                continue;
            }
            bm25.add(candidate.entries, &occurrences);
            let row = Row { entries: candidate.entries, is_excluded: candidates.is_excluded(key)? };
            table.push(key, Some((row, occurrences.as_slice())))?;
        }
        drop(candidates);
        bm25.finish();
        Ok(Self { terms, table, bm25 })
    }
}

impl Bm25 {
    fn new(terms: usize) -> Self {
        Self { document_frequencies: vec![0; terms], ..Self::default() }
    }

    /// Adds a document.
    fn add(&mut self, entries: u32, occurrences: &[(usize, u32)]) {
        self.documents += 1;
        self.entries += f64::from(entries);
        for (term, _) in occurrences {
            if let Some(frequency) = self.document_frequencies.get_mut(*term) {
                *frequency += 1;
            }
        }
    }

    /// Computes the average length and the inverse document frequencies, once all documents are added.
    fn finish(&mut self) {
        #[expect(clippy::cast_precision_loss, reason = "a weight")]
        let number = |count: usize| count as f64;
        self.average_entries = (self.entries / number(self.documents).max(1.0)).max(1.0);
        let all = number(self.documents) * (1.0 + NON_MATCHES_PER_MATCH);
        let idf = |frequency: &usize| ((all - number(*frequency) + 0.5) / (number(*frequency) + 0.5)).ln_1p();
        self.idfs = self.document_frequencies.iter().map(idf).collect();
    }

    /// The score of a document with this many entries. The terms are added in order, since sums of floats depend on it.
    fn score(&self, entries: u32, occurrences: &mut dyn Iterator<Item = (usize, u32)>) -> f64 {
        let length = 1.0 - B + B * f64::from(entries) / self.average_entries;
        let mut score = 0.0;
        for (term, occurrences) in occurrences {
            let idf = self.idfs.get(term).copied().unwrap_or_default();
            let occurrences = f64::from(occurrences);
            score += idf * occurrences * (K1 + 1.0) / (occurrences + K1 * length);
        }
        score
    }
}

/// Rereads the index from a sampled key, to find the keys of the candidates after it.
struct KeyScan<'r> {
    view: &'r View,
    candidates: Candidates<'r>,
    /// The ordinal of the next candidate.
    next: usize,
    occurrences: Vec<(usize, u32)>,
}

impl KeyScan<'_> {
    /// The key of the candidate with this ordinal, which the scan must not have passed yet.
    fn advance_to(&mut self, ordinal: usize) -> Result<Bytes> {
        loop {
            let candidate =
                self.candidates.next(&mut self.occurrences)?.ok_or_else(|| missing_entries_fault(self.view))?;
            self.next += 1;
            if self.next > ordinal {
                return Ok(candidate.key);
            }
        }
    }
}

fn missing_entries_fault(view: &View) -> Error {
    view.fault(Fault::bug("a text index has lost entries while a view of it was read"))
}

pub(super) fn too_many_matches() -> Error {
    Error::Refused(format!(
        "too many documents contain these words (more than {} MiB of keys); search for rarer words, or for a phrase",
        limits::SORT_BYTES >> 20
    ))
}
