//! Text searches in large collections, and what they read.

use std::{
    cmp::Reverse,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    model::{
        document::{DocumentQuery, FoundDocuments, IndexSpec, NewDocument, Permission},
        keyspace,
        query::SortField,
    },
};
use meshstore_core::{View, cache::Cache, view::Source};
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, Term, WORDS, found, query, scored_pages, scores, shop};
use crate::{
    documents::{
        access, index,
        read::{self, search},
        text::{HitRange, TextQuery},
        write,
    },
    testing::with_cache,
};

/// A store that counts what is read from it.
struct CountingSource {
    store: View,
    records: Arc<AtomicUsize>,
    pairs: Arc<AtomicUsize>,
}

impl Source for CountingSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.records.fetch_add(1, Relaxed);
        Source::get(&self.store, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let pairs = Source::range(&self.store, start, end, limit)?;
        self.pairs.fetch_add(pairs.len(), Relaxed);
        Ok(pairs)
    }

    fn fault(&self, fault: Fault) -> Error {
        panic!("{fault}")
    }
}

/// How many records and how many pairs of ranges a page reads.
fn reads(view: &View, query: &DocumentQuery) -> (usize, usize) {
    let records = Arc::new(AtomicUsize::new(0));
    let pairs = Arc::new(AtomicUsize::new(0));
    let counted = CountingSource { store: view.clone(), records: Arc::clone(&records), pairs: Arc::clone(&pairs) };
    search(&shop(), COLLECTION, query).unwrap().read(&View::new(view.revision(), Box::new(counted))).unwrap();
    (records.load(Relaxed), pairs.load(Relaxed))
}

const CORPUS_SIZE: usize = 4_000;

/// Many documents, with ids so long that a search keeps only some of them in memory.
struct Corpus {
    view: View,
    /// The words of each document.
    words: Vec<Vec<&'static str>>,
}

/// Searches for words, prefixes and phrases.
fn searches() -> [Vec<Term>; 4] {
    [
        vec![Term::Word("coffee")],
        vec![Term::Word("running"), Term::Word("milk"), Term::Without("cocoa")],
        vec![Term::Prefix("co"), Term::Word("milk")],
        vec![Term::Phrase(vec!["cot", "milk"]), Term::Word("run")],
    ]
}

fn id(at: usize) -> String {
    format!("{}{at:06}", "x".repeat(900))
}

impl Corpus {
    fn new() -> Self {
        let words = |at: usize| {
            let some = WORDS.iter().enumerate().filter(|(n, _)| (at * 7 + n * 3) % 11 < n + 2);
            let mut words = vec!["coffee"; 1 + at * at % 5];
            words.extend(some.map(|(_, (word, _))| *word));
            words.extend(["cot", "milk"].iter().filter(|_| at % 1_000 == 500));
            words
        };
        let words: Vec<_> = (0..CORPUS_SIZE).map(words).collect();
        let mut store = Store::new(&[IndexSpec::text(["t"])]);
        for first in (0..CORPUS_SIZE).step_by(1_000) {
            let one = |at| NewDocument { id: id(at), json: json!({ "t": words[at].join(" "), "n": at }).to_string() };
            let all: Vec<_> = (first..first + 1_000).map(one).collect();
            store.0.put(
                write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &all, false).unwrap().write.unwrap(),
            );
        }
        Self { view: store.0.view(9), words }
    }

    /// The hits of a search among the given documents, best first, each with its score.
    fn ranked(&self, terms: &[Term], candidates: &[usize]) -> Vec<(usize, u64)> {
        let words: Vec<_> = candidates.iter().map(|at| self.words[*at].clone()).collect();
        let scored = candidates.iter().copied().zip(scores(&words, terms));
        let mut ranked: Vec<_> = scored.filter(|(at, _)| found(&[self.words[*at].clone()], terms)).collect();
        ranked.sort_unstable_by_key(|(at, score)| (Reverse(*score), *at));
        ranked
    }
}

fn with_ids<'f>(found: impl IntoIterator<Item = &'f (usize, u64)>) -> Vec<(String, u64)> {
    found.into_iter().map(|(at, score)| (id(*at), *score)).collect()
}

fn request(terms: &[Term], extra: Json, limit: u32) -> DocumentQuery {
    DocumentQuery { filter: query(terms, extra), limit: Some(limit), ..DocumentQuery::default() }
}

#[test]
fn a_search_reads_only_the_documents_of_its_page() {
    let corpus = Corpus::new();
    for terms in searches() {
        let mut ranked = corpus.ranked(&terms, &(0..CORPUS_SIZE).collect::<Vec<_>>());
        assert!(scored_pages(&corpus.view, &request(&terms, json!({}), 700)) == with_ids(&ranked), "{terms:?}");
        let few: Vec<_> = (3..CORPUS_SIZE).step_by(500).collect();
        let expected = with_ids(ranked.iter().filter(|(at, _)| few.contains(at)));
        assert!(
            scored_pages(&corpus.view, &request(&terms, json!({ "n": { "$in": few } }), 3)) == expected,
            "{terms:?}"
        );
        ranked.sort_unstable();
        let by_id = DocumentQuery { sort: vec![SortField::ascending("_id")], ..request(&terms, json!({}), 700) };
        assert!(scored_pages(&corpus.view, &by_id) == with_ids(&ranked), "{terms:?}");
        let counted = read::count_documents(&corpus.view, &shop(), COLLECTION, &query(&terms, json!({}))).unwrap();
        assert_eq!(counted, ranked.len() as u64);
    }
    let (records, pairs) = reads(&corpus.view, &request(&[Term::Word("coffee")], json!({}), 20));
    assert!(records < 30 && pairs < CORPUS_SIZE + 1_000, "{records} records, {pairs} entries");
}

#[test]
fn hidden_documents_do_not_affect_scores() {
    let corpus = Corpus::new();
    let own: Vec<_> = (0..CORPUS_SIZE).filter(|at| at % 3 == 1).collect();
    let seen = |key: &Bytes| Ok(std::str::from_utf8(&key[900..]).unwrap().parse::<usize>().unwrap() % 3 == 1);
    let name = shop().full_name(COLLECTION).unwrap();
    let collection = access::open_for(&corpus.view, &shop(), &name, Permission::Read).unwrap().0;
    for terms in searches() {
        let text: Vec<String> = terms.iter().map(Term::text).collect();
        let text_query = TextQuery::parse(&json!({ "$search": text.join(" ") }).to_string(), "").unwrap();
        let ranked = index::text_index(&collection).unwrap().search(&corpus.view, &text_query, Some(&seen)).unwrap();
        let hits = |after: Option<&Bytes>| {
            ranked.hits(&corpus.view, HitRange { ranked: true, after, limit: Some(100) }).unwrap()
        };
        let mut all = Vec::new();
        let mut next = hits(None);
        while let Some(last) = next.pop() {
            all.append(&mut next);
            next = hits(Some(&last.key));
            assert_eq!(next.first(), Some(&last));
            if next.len() == 1 {
                all.append(&mut next);
            }
        }
        // The index does not know whether the words of a phrase follow each other.
        let of_index = |term: &Term| -> Vec<Term> {
            match term {
                Term::Phrase(words) => words.iter().map(|word| Term::Phrase(vec![*word])).collect(),
                term => vec![term.clone()],
            }
        };
        let expected = corpus.ranked(&terms.iter().flat_map(of_index).collect::<Vec<_>>(), &own);
        let expected: Vec<_> = with_ids(&expected).into_iter().map(|(id, score)| (Bytes::from(id), score)).collect();
        let all: Vec<_> = all.into_iter().map(|found| (found.key, found.score_millionths)).collect();
        assert!(all == expected, "{terms:?}");
    }
}

#[test]
fn cached_scores_are_not_shared_with_other_searches_or_restricted_callers() {
    let plain = Corpus::new().view;
    let cached = with_cache(&plain, &Cache::new(1 << 30));
    let name = shop().full_name(COLLECTION).unwrap();
    let collection = access::open_for(&plain, &shop(), &name, Permission::Read).unwrap().0;
    let index = index::text_index(&collection).unwrap();
    let is_own = |key: &Bytes| Ok(key.ends_with(b"7"));
    // Each differs from the first in one part of a search.
    let texts = ["milk", "milk cot", "milk cof*", "milk \"cot milk\"", "milk -cocoa", "milk -\"cot milk\""];
    for round in 0..2 {
        for (text, sees_all) in texts.into_iter().flat_map(|text| [(text, false), (text, true)]) {
            let text_query = TextQuery::parse(&json!({ "$search": text }).to_string(), "").unwrap();
            let search = |view: &View| {
                let ranked = index.search(view, &text_query, if sees_all { None } else { Some(&is_own) }).unwrap();
                let read_index = ranked.examined() > 0;
                (ranked.hits(view, HitRange { ranked: true, after: None, limit: Some(200) }).unwrap(), read_index)
            };
            let (found, read_index) = search(&cached);
            assert!(found == search(&plain).0, "{text}, round {round}, sees all: {sees_all}");
            assert_eq!(read_index, round == 0 || !sees_all, "{text}, round {round}, sees all: {sees_all}");
        }
    }
}

/// A simulated collection in which a huge number of documents have the same text. The first documents come from a real
/// collection, and the others are generated when they are read.
struct SyntheticSource {
    store: View,
    /// The complete keys of a document, and of its entry for the word, without the number at their ends; and what is stored there.
    document: (Vec<u8>, Bytes),
    entry: (Vec<u8>, Bytes),
}

const SYNTHETIC_DOCUMENTS: usize = 1_000_000;

impl Source for SyntheticSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match key.starts_with(&self.document.0) {
            true => Ok(Some(self.document.1.clone())),
            false => Source::get(&self.store, key),
        }
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let (before, payload) = &self.entry;
        if !before.starts_with(&start[..before.len().min(start.len())]) || start.len() < 6 {
            return Source::range(&self.store, start, end, limit);
        }
        let digits = start.get(before.len()..).unwrap_or_default();
        let number = std::str::from_utf8(digits.get(..7).unwrap_or(b"0")).unwrap().parse::<usize>().unwrap();
        let first = number + usize::from(digits.len() > 7);
        let pair =
            |at: usize| (Bytes::from([before.as_slice(), format!("{at:07}").as_bytes()].concat()), payload.clone());
        Ok((first..SYNTHETIC_DOCUMENTS).take(limit).map(pair).collect())
    }

    fn fault(&self, fault: Fault) -> Error {
        panic!("{fault}")
    }
}

#[test]
fn a_word_in_a_million_documents_is_found() {
    let mut store = Store::new(&[IndexSpec::text(["t"])]);
    store.insert("d0000000", &json!({ "t": "coffee" }));
    let real = store.0.view(9);
    let pairs = Source::range(&real, &[], None, usize::MAX).unwrap();
    let ending = |skip: &dyn Fn(&[u8]) -> bool| {
        let (key, value) = pairs.iter().find(|(key, _)| key.ends_with(b"d0000000") && !skip(key)).unwrap();
        (key[..key.len() - 7].to_vec(), value.clone())
    };
    let is_entry = |key: &[u8]| key[0] == keyspace::ENTRIES;
    let document = ending(&is_entry);
    let entry = ending(&|key| !is_entry(key) || !key.windows(7).any(|part| part == b"coffe\0\x01"));
    let view = View::new(9, Box::new(SyntheticSource { store: real, document, entry }));
    let request = |cursor: String| DocumentQuery {
        filter: query(&[Term::Word("coffee")], json!({})),
        limit: Some(3),
        cursor,
        ..DocumentQuery::default()
    };
    let page = |cursor| search(&shop(), COLLECTION, &request(cursor)).unwrap().read(&view).unwrap();
    let ids = |found: &FoundDocuments| found.documents.iter().map(|document| document.id.clone()).collect::<Vec<_>>();
    let first = page(String::new());
    assert_eq!(ids(&first), ["d0000000", "d0000001", "d0000002"]);
    assert_eq!(ids(&page(first.next_cursor)), ["d0000003", "d0000004", "d0000005"]);
}
