//! Searches of text indexes against an evaluator that reads all documents.

mod large;

use std::{cmp::Reverse, collections::BTreeSet};

use meshstore_api::{
    Error,
    model::{
        document::{Declaration, DocumentQuery, IndexSpec, Modification, TextIndex},
        query::{Access, SortField},
    },
};
use meshstore_core::View;
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, shop};
use crate::documents::{
    collection,
    read::{self, search},
    watch::DocumentWatch,
    write,
};

/// Words, each with its stem.
const WORDS: [(&str, &str); 7] = [
    ("run", "run"),
    ("running", "run"),
    ("coffee", "coffe"),
    ("coffees", "coffe"),
    ("cot", "cot"),
    ("milk", "milk"),
    ("cocoa", "cocoa"),
];

fn stem(word: &str) -> &str {
    WORDS.iter().find(|(listed, _)| *listed == word).unwrap().1
}

/// The parts of a search.
#[derive(Clone, Debug)]
enum Term {
    Word(&'static str),
    Without(&'static str),
    Prefix(&'static str),
    Phrase(Vec<&'static str>),
    WithoutPhrase(Vec<&'static str>),
}

impl Term {
    fn text(&self) -> String {
        match self {
            Self::Word(word) => (*word).into(),
            Self::Without(word) => format!("-{word}"),
            Self::Prefix(prefix) => format!("{prefix}*"),
            Self::Phrase(words) => format!("\"{}\"", words.join(" ")),
            Self::WithoutPhrase(words) => format!("-\"{}\"", words.join(" ")),
        }
    }
}

fn found(texts: &[Vec<&str>], terms: &[Term]) -> bool {
    let any = |holds: &dyn Fn(&str) -> bool| texts.iter().flatten().any(|word| holds(word));
    let phrase = |words: &[&str]| texts.iter().any(|text| text.windows(words.len()).any(|part| part == words));
    let phrases = terms.iter().any(|term| matches!(term, Term::Phrase(_)));
    let matches_any = terms.iter().any(|term| match term {
        Term::Word(word) => any(&|other| stem(other) == stem(word)),
        Term::Prefix(prefix) => any(&|other| other.starts_with(prefix)),
        _ => false,
    });
    let passes_filters = terms.iter().all(|term| match term {
        Term::Without(word) => !any(&|other| stem(other) == stem(word)),
        Term::Phrase(words) => phrase(words),
        Term::WithoutPhrase(words) => !phrase(words),
        _ => true,
    });
    passes_filters && (phrases || matches_any)
}

/// The score that each document would have by the formula of BM25; 0 for those without the words. `documents`: their words.
fn scores(documents: &[Vec<&str>], terms: &[Term]) -> Vec<u64> {
    let mut stems = BTreeSet::new();
    let mut prefixes = BTreeSet::new();
    let mut exact = BTreeSet::new();
    for term in terms {
        match term {
            Term::Word(word) => drop(stems.insert(stem(word))),
            Term::Prefix(prefix) => drop(prefixes.insert(*prefix)),
            Term::Phrase(words) => exact.extend(words.iter().copied()),
            Term::Without(_) | Term::WithoutPhrase(_) => {}
        }
    }
    let count =
        |document: &[&str], holds: &dyn Fn(&str) -> bool| document.iter().filter(|word| holds(word)).count() as f64;
    let frequencies = |document: &Vec<&str>| -> Vec<f64> {
        let by_stem = stems.iter().map(|query_stem| count(document, &|word| stem(word) == *query_stem));
        let by_prefix = prefixes.iter().map(|prefix| count(document, &|word| word.starts_with(*prefix)));
        let by_word = exact.iter().map(|exact_word| count(document, &|word| word == *exact_word));
        by_stem.chain(by_prefix).chain(by_word).collect()
    };
    let length = |document: &Vec<&str>| {
        document.iter().flat_map(|word| [*word, stem(word)]).collect::<BTreeSet<&str>>().len() as f64
    };
    let all: Vec<(Vec<f64>, f64)> =
        documents.iter().map(|document| (frequencies(document), length(document))).collect();
    let first_exact = stems.len() + prefixes.len();
    let is_found = |frequencies: &[f64]| match exact.is_empty() {
        true => frequencies.iter().any(|frequency| *frequency > 0.0),
        false => frequencies[first_exact..].iter().all(|frequency| *frequency > 0.0),
    };
    let found: Vec<&(Vec<f64>, f64)> = all.iter().filter(|(frequencies, _)| is_found(frequencies)).collect();
    let average_length = found.iter().map(|(_, length)| length).sum::<f64>() / found.len() as f64;
    let rarity = |term: usize| {
        let document_frequency = found.iter().filter(|(frequencies, _)| frequencies[term] > 0.0).count() as f64;
        ((found.len() as f64 * 101.0 - document_frequency + 0.5) / (document_frequency + 0.5)).ln_1p()
    };
    let rarities: Vec<f64> = (0..first_exact + exact.len()).map(rarity).collect();
    let score = |(frequencies, length): &(Vec<f64>, f64)| {
        let mut score = 0.0;
        for (frequency, rarity) in frequencies.iter().zip(&rarities).filter(|(frequency, _)| **frequency > 0.0) {
            score += rarity * frequency * 2.2 / (frequency + 1.2 * (1.0 - 0.75 + 0.75 * length / average_length));
        }
        if is_found(frequencies) { (score * 1e6).round() as u64 } else { 0 }
    };
    all.iter().map(score).collect()
}

fn word() -> impl Strategy<Value = &'static str> {
    prop::sample::select(WORDS.map(|(word, _)| word).to_vec())
}

fn term() -> impl Strategy<Value = Term> {
    let phrase = || prop::collection::vec(word(), 1..3);
    prop_oneof![
        4 => word().prop_map(Term::Word),
        1 => word().prop_map(Term::Without),
        1 => prop::sample::select(vec!["co", "cof", "ru", "x"]).prop_map(Term::Prefix),
        1 => phrase().prop_map(Term::Phrase),
        1 => phrase().prop_map(Term::WithoutPhrase),
    ]
}

fn query(terms: &[Term], extra: Json) -> String {
    let text: Vec<String> = terms.iter().map(Term::text).collect();
    let mut filter = json!({ "$text": { "$search": text.join(" ") } });
    filter.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    filter.to_string()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn a_search_finds_what_an_evaluator_finds(
        documents in prop::collection::vec((prop::collection::vec(word(), 0..6), prop::collection::vec(word(), 0..3), 0..3), 0..20),
        is_backfilled in any::<bool>(),
        searches in prop::collection::vec((prop::collection::vec(term(), 1..4), 1..5u32, 0..3u64), 1..6),
    ) {
        let index = IndexSpec::text(["title", "notes"]);
        let mut store = Store::new(if is_backfilled { &[] } else { std::slice::from_ref(&index) });
        for (at, (title, notes, n)) in documents.iter().enumerate() {
            store.insert(&format!("d{at:02}"), &json!({ "title": title.join(" "), "notes": notes, "n": n }));
        }
        if is_backfilled {
            store.declare(&[index]);
        }
        store.build();
        for (terms, limit, skip) in searches {
            let wanted = |term: &Term| matches!(term, Term::Word(_) | Term::Prefix(_) | Term::Phrase(_));
            if !terms.iter().any(wanted) {
                continue;
            }
            let expected = |n: Option<i32>| {
                let all = documents.iter().enumerate().filter(|(_, (title, notes, own))| {
                    let mut texts: Vec<Vec<&str>> = notes.iter().map(|note| vec![*note]).collect();
                    texts.push(title.clone());
                    n.is_none_or(|n| n == *own) && found(&texts, &terms)
                });
                all.map(|(at, _)| format!("d{at:02}")).collect::<Vec<_>>()
            };
            let request = |more, sort: &[SortField]| DocumentQuery {
                filter: query(&terms, more), sort: sort.to_vec(), limit: Some(limit), ..DocumentQuery::default()
            };
            let (mut ids, explanation) = store.pages(&request(json!({}), &[]));
            let words: Vec<Vec<&str>> =
                documents.iter().map(|(title, notes, _)| title.iter().chain(notes).copied().collect()).collect();
            let scores = scores(&words, &terms);
            let mut ranked: Vec<_> =
                expected(None).into_iter().map(|id| (Reverse(scores[id[1..].parse::<usize>().unwrap()]), id)).collect();
            ranked.sort_unstable();
            let ranked: Vec<_> = ranked.into_iter().map(|(Reverse(score), id)| (id, score)).collect();
            prop_assert_eq!(&scored_pages(&store.0.view(9), &request(json!({}), &[])), &ranked, "{:?}", terms);
            let by_words = matches!(&explanation.access, Access::Index { name, .. } if name == "title_text_notes_text");
            prop_assert!(by_words, "{:?}", explanation.access);
            let skipped = store.pages(&DocumentQuery { skip, ..request(json!({}), &[]) }).0;
            prop_assert_eq!(&skipped, &ids[ids.len().min(skip as usize)..]);
            ids.sort_unstable();
            prop_assert_eq!(&ids, &expected(None), "{:?}", terms);
            prop_assert_eq!(store.pages(&request(json!({}), &[SortField::ascending("_id")])).0, expected(None));
            prop_assert_eq!(store.pages(&request(json!({ "n": 1 }), &[SortField::ascending("_id")])).0, expected(Some(1)));
            let counted = read::count_documents(&store.0.view(9), &shop(), COLLECTION, &query(&terms, json!({ "n": 1 }))).unwrap();
            prop_assert_eq!(counted, expected(Some(1)).len() as u64);
        }
    }
}

/// The ids and scores on all pages of a query.
fn scored_pages(view: &View, query: &DocumentQuery) -> Vec<(String, u64)> {
    let mut query = query.clone();
    let mut all = Vec::new();
    loop {
        let found = search(&shop(), COLLECTION, &query).unwrap().read(view).unwrap();
        all.extend(found.documents.into_iter().map(|document| (document.id, document.score_millionths)));
        if found.next_cursor.is_empty() {
            return all;
        }
        query.cursor = found.next_cursor;
        query.skip = 0;
    }
}

fn searched(store: &Store, search: &str) -> Vec<(String, u64)> {
    let filter = json!({ "$text": { "$search": search } }).to_string();
    let query = DocumentQuery { filter, ..DocumentQuery::default() };
    let found = super::search(&shop(), COLLECTION, &query).unwrap().read(&store.0.view(9)).unwrap();
    found.documents.into_iter().map(|document| (document.id, document.score_millionths)).collect()
}

fn ids(store: &Store, search: &str) -> Vec<String> {
    searched(store, search).into_iter().map(|(id, _)| id).collect()
}

#[test]
fn the_most_relevant_document_comes_first() {
    let text = TextIndex { weights: vec![3, 1], ..TextIndex::default() };
    let mut store = Store::new(&[IndexSpec { text: Some(text), ..IndexSpec::text(["title", "body"]) }]);
    for (id, title, body) in [
        ("both", "Coffee", "A dark roast."),
        (
            "long",
            "Tea",
            "Tea and coffee and water and bread and butter and jam and honey and so much else, each morning.",
        ),
        ("short", "Tea", "Not coffee."),
        ("title", "Coffee", "Black."),
        ("none", "Tea", "Green."),
    ] {
        store.insert(id, &json!({ "title": title, "body": body }));
    }
    assert_eq!(ids(&store, "coffee"), ["title", "both", "short", "long"]);
    assert_eq!(ids(&store, "coffee roasts"), ["both", "title", "short", "long"]);
    assert_eq!(ids(&store, "COFFÉES -black"), ["both", "short", "long"]);
    assert_eq!(ids(&store, "\"dark roast\" tea"), ["both"]);
    assert_eq!(ids(&store, "gree*"), ["none"]);
    assert!(ids(&store, "absent").is_empty());
    let scores: Vec<u64> = searched(&store, "coffee").into_iter().map(|(_, score)| score).collect();
    assert!(scores.iter().all(|score| *score > 0) && scores.is_sorted_by(|one, next| one >= next), "{scores:?}");
}

#[test]
fn repeating_a_phrase_of_common_words_raises_the_score() {
    let mut store = Store::new(&[IndexSpec::text(["t"])]);
    (0..150).for_each(|at| store.insert(&format!("a{at}"), &json!({ "t": "dark night" })));
    (0..150).for_each(|at| store.insert(&format!("b{at}"), &json!({ "t": "roast beef" })));
    store.insert("c", &json!({ "t": "dark roast" }));
    store.insert("d", &json!({ "t": "dark roast, dark roast" }));
    let found = searched(&store, "\"dark roast\"");
    assert_eq!(found.iter().map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["d", "c"]);
    assert!(found[0].1 > found[1].1 && found[1].1 > 0, "{found:?}");
}

#[test]
fn a_write_can_select_documents_by_text_search() {
    let mut store = Store::new(&[IndexSpec::text(["t"])]);
    (0..3).for_each(|at| store.insert(&format!("d{at}"), &json!({ "t": if at == 1 { "tea" } else { "coffee" } })));
    let modification = Modification {
        filter: r#"{"$text":{"$search":"coffee"}}"#.into(),
        update: r#"{"$set":{"t":"water"}}"#.into(),
        ..Modification::default()
    };
    let (write, modified) = write::update(&store.0.view(9), &shop(), COLLECTION, &modification).unwrap();
    store.0.put(write.unwrap());
    assert_eq!((modified.matched, modified.modified), (2, 2));
    assert_eq!((ids(&store, "coffee"), ids(&store, "water")), (vec![], vec!["d0".to_owned(), "d2".to_owned()]));
    let all = r#"{"$text":{"$search":"water"}}"#;
    let (write, hidden) = write::delete_documents(&store.0.view(9), &shop(), COLLECTION, all, 0, None).unwrap();
    store.0.put(write.unwrap());
    assert_eq!((hidden, ids(&store, "water tea")), (0, vec!["d1".to_owned()]));
}

#[test]
fn invalid_text_indexes_and_searches_are_refused() {
    let declare = |store: &Store, indexes: Vec<IndexSpec>, exactly| {
        let declaration = Declaration { indexes: Some(indexes), ..Declaration::default() };
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, exactly)
    };
    let store = Store::new(&[IndexSpec::text(["t"])]);
    let text = |language: &str, weights: &[u32]| IndexSpec {
        text: Some(TextIndex { language: language.into(), weights: weights.to_vec() }),
        ..IndexSpec::text(["t"])
    };
    for (index, location) in [
        (IndexSpec::text(["t"]).unique(), "indexes[0].text"),
        (IndexSpec::text(["t"]).only(r#"{"a":1}"#), "indexes[0].text"),
        (IndexSpec::ascending("t").only(r#"{"$text":{"$search":"a"}}"#), "indexes[0].filter"),
        (IndexSpec { fields: vec![SortField::descending("t")], ..IndexSpec::text(["t"]) }, "indexes[0].text"),
        (IndexSpec::text((0..17).map(|at| format!("f{at}"))), "indexes[0].fields"),
        (text("klingon", &[]), "indexes[0].text.language"),
        (text("", &[1, 2]), "indexes[0].text.weights"),
        (text("", &[0]), "indexes[0].text.weights"),
        (text("", &[1_001]), "indexes[0].text.weights"),
    ] {
        match declare(&store, vec![index], false) {
            Err(Error::InvalidArgument { field, .. }) => assert_eq!(field, location),
            other => panic!("{location}: {other:?}"),
        }
    }
    let two = vec![IndexSpec::text(["a"]), IndexSpec::text(["b"])];
    assert!(matches!(declare(&store, two, true), Err(Error::InvalidArgument { .. })));
    assert!(matches!(declare(&store, vec![IndexSpec::text(["a"])], false), Err(Error::Refused(_))));
    let request = DocumentQuery { filter: r#"{"$text":{"$search":"x"}}"#.into(), ..DocumentQuery::default() };
    let unindexed = Store::new(&[IndexSpec::ascending("t")]);
    let refused = search(&shop(), COLLECTION, &request).unwrap().read(&unindexed.0.view(9)).unwrap_err();
    assert!(matches!(&refused, Error::Refused(reason) if reason.contains("text index")), "{refused}");
    for inside in [r#"{"$or":[{"$text":{"$search":"x"}}]}"#, r#"{"l":{"$elemMatch":{"$text":{"$search":"x"}}}}"#] {
        let request = DocumentQuery { filter: inside.into(), ..DocumentQuery::default() };
        assert!(matches!(search(&shop(), COLLECTION, &request), Err(Error::InvalidArgument { .. })), "{inside}");
    }
    assert!(matches!(DocumentWatch::open(shop(), COLLECTION, &request.filter), Err(Error::InvalidArgument { .. })));
}

#[test]
fn a_search_waits_for_its_index() {
    let mut store = Store::new(&[]);
    store.insert("d", &json!({ "t": "coffee" }));
    store.declare(&[IndexSpec::text(["t"])]);
    let request = DocumentQuery { filter: r#"{"$text":{"$search":"coffee"}}"#.into(), ..DocumentQuery::default() };
    let building = search(&shop(), COLLECTION, &request).unwrap().read(&store.0.view(9)).unwrap_err();
    assert!(matches!(building, Error::ResourceExhausted { .. }), "{building}");
    store.build();
    assert_eq!(ids(&store, "coffee"), ["d"]);
}
