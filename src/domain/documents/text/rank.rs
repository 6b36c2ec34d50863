//! Ranks the documents of a text search by BM25.
//!
//! A rare word counts more than a frequent one, and a word in a long document counts less. Both are measured among the
//! documents that were found, not in the whole collection: nobody knows how many documents that had at an older revision.
//! This way the ranking only depends on the view, so all pages of one revision have the same order on every node. The number
//! of documents that were not found is only estimated; it merely weighs the words against each other.
//!
//! So each search reads all entries of its words once, to measure them, and keeps a few bytes of each document ([`Table`]).
//! Then it computes the scores, and looks up the keys of the documents that are asked for. The tables of frequent words stay in
//! the node's cache until the index changes; later pages, and searches with other filters, use them, too.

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
    Wanted,
    analyzer::Language,
    candidates::{Candidates, Terms},
    id,
    table::{Row, Table},
};

/// BM25's k1: how quickly further occurrences of a word count less.
const SATURATION: f64 = 1.2;
/// BM25's b: how much the length of a document counts, from 0 to 1.
const LENGTH: f64 = 0.75;
/// The estimate of how many documents do not match for each one that does.
const OTHERS: f64 = 100.0;
/// Bytes that a document in memory counts beside its key.
pub(super) const OVERHEAD: usize = 64;
/// Most documents of which a search returns the keys at once.
const KEYS: usize = limits::SORT_BYTES / OVERHEAD;
/// A search that reads at least so many entries is worth its place in the cache.
const FREQUENT: u64 = 256;

/// Whether the caller sees the document with this key; `None` if all are visible. Others must not influence the scores either.
pub(in crate::documents) type Seen<'v> = Option<&'v dyn Fn(&Bytes) -> Result<bool>>;

/// The result of a search. It must only be asked with the view in which it was found.
#[derive(Debug, Default)]
pub(in crate::documents) struct Ranked {
    matches: Arc<Matches>,
    examined: Cell<u64>,
}

/// All documents that a search finds.
#[derive(Debug, Default)]
struct Matches {
    terms: Terms,
    table: Table,
    scale: Scale,
}

/// What scores are measured by.
#[derive(Debug, Default)]
struct Scale {
    /// The number of documents, and of their entries.
    found: usize,
    entries: f64,
    /// The number of documents that have each term.
    with: Vec<usize>,
    /// The usual number of entries of a document.
    usual: f64,
    /// The weight of each term.
    rarities: Vec<f64>,
}

/// Which documents of a result are asked for.
#[derive(Clone, Copy, Debug)]
pub(in crate::documents) struct Part<'p> {
    /// Whether they are wanted in order of relevance. Otherwise they are in the order of their keys.
    pub(in crate::documents) ranked: bool,
    /// The key of the last document before them. If they are ranked they begin with this document itself, since a page that
    /// continues there looks for it; without it there are none.
    pub(in crate::documents) after: Option<&'p Bytes>,
    /// How many are wanted. `None`: all.
    pub(in crate::documents) most: Option<usize>,
}

/// A document of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::documents) struct Scored {
    pub(in crate::documents) key: Bytes,
    pub(in crate::documents) score_millionths: u64,
}

/// The place of a document in the requested order, beginning with the lowest: its score, if that decides, and its number.
type Place = (Reverse<u64>, usize);

impl Ranked {
    /// Searches an index. Phrases are not checked yet, only that all of their words occur.
    ///
    /// Errors: `Refused` if the documents that are found need too much memory.
    pub(super) fn find(view: &View, scope: u32, language: Language, wanted: &Wanted, seen: Seen<'_>) -> Result<Self> {
        let examined = Cell::new(0);
        // What a caller with a row filter finds depends on the documents, too.
        let cache = seen.is_none().then(|| view.cache(ScopeId::new(keyspace::ENTRIES, scope))).flatten();
        let name = format!("{wanted:?}");
        if let Some(matches) = cache.as_ref().and_then(|cache| cache.get(&name)) {
            return Ok(Self { matches, examined });
        }
        let matches = Arc::new(Matches::read(view, &examined, scope, language, wanted, seen)?);
        if let Some(cache) = cache.filter(|_| examined.get() >= FREQUENT) {
            cache.put(name, Arc::clone(&matches), matches.terms.bytes() + matches.table.bytes());
        }
        Ok(Self { matches, examined })
    }

    /// Entries that were read so far.
    pub(in crate::documents) fn examined(&self) -> u64 {
        self.examined.get()
    }

    /// How many words and prefixes of words were looked up.
    pub(in crate::documents) fn looked_up(&self) -> usize {
        self.matches.terms.looked_up()
    }

    /// A part of the documents that were found, in the requested order.
    ///
    /// Errors: `Refused` if they need too much memory.
    pub(in crate::documents) fn part(&self, view: &View, part: Part<'_>) -> Result<Vec<Scored>> {
        let place = |at, score| (Reverse(if part.ranked { score } else { 0 }), at);
        let mut begin = None;
        if let Some(after) = part.after {
            let (count, is_candidate) = self.up_to(view, after)?;
            begin = Some(place(count, 0));
            if part.ranked {
                let last = count.checked_sub(1).filter(|_| is_candidate);
                let found = last.and_then(|last| Some(place(last, self.score(last)?)));
                let Some(found) = found else { return Ok(Vec::new()) };
                begin = Some(found);
            }
        }
        let most = part.most.unwrap_or(usize::MAX).min(KEYS + 1);
        let mut first: BinaryHeap<(Place, u64)> = BinaryHeap::new();
        self.each_score(|at, score| {
            let place = place(at, score);
            if begin.is_some_and(|begin| place < begin)
                || first.len() >= most && first.peek().is_none_or(|(last, _)| place > *last)
            {
                return;
            }
            first.push((place, score));
            if first.len() > most {
                first.pop();
            }
        });
        if first.len() > KEYS {
            return Err(too_much());
        }
        self.named(view, &first.into_sorted_vec())
    }

    /// Looks up the keys of documents.
    fn named(&self, view: &View, places: &[(Place, u64)]) -> Result<Vec<Scored>> {
        // Neighbours in the index are read together.
        let mut numbers: Vec<(usize, usize)> = (0..).zip(places).map(|(to, ((_, at), _))| (*at, to)).collect();
        numbers.sort_unstable();
        let blank = |(_, score): &(Place, u64)| Scored { key: Bytes::new(), score_millionths: *score };
        let mut named: Vec<Scored> = places.iter().map(blank).collect();
        let mut walk: Option<Walk<'_>> = None;
        let mut bytes = 0;
        for (at, to) in numbers {
            let key = match self.matches.table.before(at) {
                Some((kept, key)) if kept == at => key.clone(),
                Some((kept, from)) => {
                    let near = walk.take().filter(|walk| walk.next >= kept);
                    walk.insert(near.unwrap_or_else(|| self.walk(view, kept, from))).to(at)?
                }
                None => return Err(lost(view)),
            };
            bytes += key.len() + OVERHEAD;
            if bytes > limits::SORT_BYTES {
                return Err(too_much());
            }
            if let Some(named) = named.get_mut(to) {
                named.key = key.slice_ref(id(&key));
            }
        }
        Ok(named)
    }

    fn walk<'r>(&'r self, view: &'r View, next: usize, from: &Bytes) -> Walk<'r> {
        Walk { view, candidates: self.matches.terms.candidates(view, &self.examined, from), next, occurs: Vec::new() }
    }

    /// The number of candidates up to the one with this key, and whether there is such a one.
    fn up_to(&self, view: &View, last: &Bytes) -> Result<(usize, bool)> {
        let Some((kept, from)) = self.matches.table.before_id(last) else { return Ok((0, false)) };
        if id(from) == last {
            return Ok((kept + 1, true));
        }
        let mut walk = self.walk(view, kept, from);
        let mut is_candidate = false;
        while let Some(candidate) = walk.candidates.next(&mut walk.occurs)?
            && id(&candidate.key) <= last.as_ref()
        {
            walk.next += 1;
            is_candidate = id(&candidate.key) == last;
        }
        Ok((walk.next, is_candidate))
    }

    /// The score of the candidate with this number, if it was found.
    fn score(&self, wanted: usize) -> Option<u64> {
        let mut found = None;
        self.each_score(|at, score| {
            if at == wanted {
                found = Some(score);
            }
        });
        found
    }

    /// Calls `show` with the number and the score of each document that was found.
    fn each_score(&self, mut show: impl FnMut(usize, u64)) {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a score is some ten at most")]
        let millionths = |score: f64| (score * 1e6).round() as u64;
        self.matches.table.each(|at, row, occurs| {
            if !row.is_left_out {
                show(at, millionths(self.matches.scale.score(row.entries, occurs)));
            }
        });
    }
}

impl Matches {
    /// Reads all entries of the words.
    fn read(
        view: &View,
        examined: &Cell<u64>,
        scope: u32,
        language: Language,
        wanted: &Wanted,
        seen: Seen<'_>,
    ) -> Result<Self> {
        let terms = Terms::new(view, examined, scope, language, wanted, seen)?;
        let mut table = Table::new(terms.count());
        let mut scale = Scale::new(terms.count());
        let mut candidates = terms.candidates(view, examined, &[]);
        let mut occurs = Vec::new();
        while let Some(candidate) = candidates.next(&mut occurs)? {
            let key = &candidate.key;
            if let Some(seen) = seen
                && !candidate.is_seen
                && !seen(&key.slice_ref(id(key)))?
            {
                table.push(key, None)?;
                continue;
            }
            scale.add(candidate.entries, &occurs);
            let row = Row { entries: candidate.entries, is_left_out: candidates.is_left_out(key)? };
            table.push(key, Some((row, occurs.as_slice())))?;
        }
        drop(candidates);
        scale.finish();
        Ok(Self { terms, table, scale })
    }
}

impl Scale {
    fn new(terms: usize) -> Self {
        Self { with: vec![0; terms], ..Self::default() }
    }

    /// Adds a document.
    fn add(&mut self, entries: u32, occurs: &[(usize, u32)]) {
        self.found += 1;
        self.entries += f64::from(entries);
        for (term, _) in occurs {
            if let Some(with) = self.with.get_mut(*term) {
                *with += 1;
            }
        }
    }

    /// To be called when all documents are added.
    fn finish(&mut self) {
        #[expect(clippy::cast_precision_loss, reason = "a weight")]
        let number = |count: usize| count as f64;
        self.usual = (self.entries / number(self.found).max(1.0)).max(1.0);
        let all = number(self.found) * (1.0 + OTHERS);
        let rarity = |with: &usize| ((all - number(*with) + 0.5) / (number(*with) + 0.5)).ln_1p();
        self.rarities = self.with.iter().map(rarity).collect();
    }

    /// The score of a document with this many entries. The terms are added in order, since sums of floats depend on it.
    fn score(&self, entries: u32, occurs: &mut dyn Iterator<Item = (usize, u32)>) -> f64 {
        let length = 1.0 - LENGTH + LENGTH * f64::from(entries) / self.usual;
        let mut score = 0.0;
        for (term, occurs) in occurs {
            let rarity = self.rarities.get(term).copied().unwrap_or_default();
            let occurs = f64::from(occurs);
            score += rarity * occurs * (SATURATION + 1.0) / (occurs + SATURATION * length);
        }
        score
    }
}

/// Reads the index again from a kept key on, to find the keys of candidates behind it.
struct Walk<'r> {
    view: &'r View,
    candidates: Candidates<'r>,
    /// The number of the next candidate.
    next: usize,
    occurs: Vec<(usize, u32)>,
}

impl Walk<'_> {
    /// The key of the candidate with this number, which must not be passed yet.
    fn to(&mut self, at: usize) -> Result<Bytes> {
        loop {
            let candidate = self.candidates.next(&mut self.occurs)?.ok_or_else(|| lost(self.view))?;
            self.next += 1;
            if self.next > at {
                return Ok(candidate.key);
            }
        }
    }
}

fn lost(view: &View) -> Error {
    view.fault(Fault::bug("a text index has lost entries while a view of it was read"))
}

pub(super) fn too_much() -> Error {
    Error::Refused(format!(
        "too many documents contain these words (more than {} MiB of keys); search for rarer words, or for a phrase",
        limits::SORT_BYTES >> 20
    ))
}
