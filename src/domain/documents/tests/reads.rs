//! The results of single queries, and the indexes that they use.

use meshstore_api::{
    Error, limits,
    model::{
        document::{Declaration, DocumentQuery, FoundDocuments, IndexSpec},
        query::{Access, SortField},
    },
};
use meshstore_core::{View, cache::Cache};
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, explain, naive, shop};
use crate::{
    documents::{
        collection,
        filter::Matcher,
        json::path::{Document, Metadata},
        read,
    },
    testing::with_cache,
};

fn cars() -> Store {
    let text = include_str!("data/cars.json");
    let cars: Vec<Json> = serde_json::from_str(text).unwrap();
    let indexes = [
        IndexSpec::ascending("Cylinders"),
        IndexSpec::of([SortField::ascending("Origin"), SortField::descending("Horsepower")]),
        IndexSpec::ascending("Name").only(r#"{"Origin":"Japan"}"#),
    ];
    let mut store = Store::new(&indexes);
    for (at, car) in cars.iter().enumerate() {
        store.insert(&format!("car{at:03}"), car);
    }
    store
}

#[test]
fn queries_on_the_cars_data_agree_with_a_naive_evaluator() {
    let store = cars();
    let documents: Vec<(String, Json)> = store.all();
    assert_eq!(documents.len(), 406);
    for filter in [
        json!({"Cylinders": 8}),
        json!({"Cylinders": {"$in": [3, 5]}}),
        json!({"Origin": "Japan", "Horsepower": {"$gte": 90, "$lt": 120}}),
        json!({"Horsepower": null}),
        json!({"Name": {"$regex": "^toyota"}, "Origin": "Japan"}),
        json!({"Miles_per_Gallon": {"$gt": 40}}),
        json!({"$or": [{"Cylinders": 3}, {"Acceleration": {"$gt": 24}}]}),
        json!({"Year": {"$startsWith": "1982"}, "Origin": {"$ne": "USA"}}),
    ] {
        for sort in [
            vec![],
            vec![SortField::descending("Horsepower")],
            vec![SortField::ascending("Year"), SortField::ascending("Name")],
        ] {
            let expected = naive::found(&documents, &filter, &sort);
            assert!(!expected.is_empty(), "{filter}");
            let query = DocumentQuery { filter: filter.to_string(), sort, limit: Some(7), ..DocumentQuery::default() };
            assert_eq!(store.pages(&query).0, expected, "{query:?}");
        }
    }
}

#[test]
fn an_index_is_used_where_it_helps() {
    let store = cars();
    let by = |name: &str, fields, ordered| Access::Index { name: name.into(), fields, ranges: 1, ordered };
    let eight = explain(&store, &json!({"Cylinders": 8}), &[]);
    assert_eq!((eight.access, eight.values_examined, eight.sorted), (by("Cylinders_1", 1, true), 101, false));
    let strong = explain(&store, &json!({"Origin": "Europe"}), &["-Horsepower"]);
    assert_eq!((strong.access, strong.sorted), (by("Origin_1_Horsepower_-1", 1, true), false));
    let range = explain(&store, &json!({"Origin": "USA", "Horsepower": {"$gt": 200}}), &["Name"]);
    assert_eq!((range.access, range.sorted), (by("Origin_1_Horsepower_-1", 2, false), true));
    // A partial index serves only queries that repeat its filter.
    let partial = explain(&store, &json!({"Name": "mazda rx2 coupe", "Origin": "Japan"}), &[]);
    assert_eq!(partial.access, by("Name_1", 1, true));
    assert_eq!(explain(&store, &json!({"Name": "mazda rx2 coupe"}), &[]).access, Access::Scan);
    assert_eq!(explain(&store, &json!({"_id": {"$gte": "car400"}}), &[]).access, Access::Keys);
}

#[test]
fn distinct_returns_each_value_once() {
    let mut store = Store::new(&[]);
    for (id, value) in
        [("a", json!([1, "x"])), ("b", json!(1.0)), ("c", json!({"o": 1})), ("d", json!("x")), ("e", Json::Null)]
    {
        store.insert(id, &json!({"v": value}));
    }
    store.insert("f", &json!({}));
    let values = read::distinct_values(&store.0.view(9), &shop(), COLLECTION, "v", "{}").unwrap();
    assert_eq!(values, ["null", "1", "\"x\"", "{\"o\":1}"]);
}

#[test]
fn no_index_sorts_by_a_builtin_field() {
    let mut store = Store::new(&[IndexSpec::ascending("type")]);
    for id in ["a", "b", "c"] {
        store.insert(id, &json!({"type": "error"}));
    }
    let found = explain(&store, &json!({"type": "error"}), &["-_created_at"]);
    assert!(found.sorted && matches!(found.access, Access::Index { ordered: false, .. }), "{found:?}");
}

#[test]
fn elem_match_with_an_index_finds_elements_that_lack_the_field() {
    let mut store = Store::new(&[IndexSpec::ascending("items.a.b")]);
    store.insert("d", &json!({ "items": [{ "a": 5 }, { "a": { "b": 1 } }] }));
    let filter = json!({ "items": { "$elemMatch": { "a.b": null } } }).to_string();
    assert_eq!(store.pages(&DocumentQuery { filter, ..DocumentQuery::default() }).0, ["d"]);
}

#[test]
fn a_datetime_matches_in_any_notation() {
    let holds = |filter: Json| {
        let metadata = Metadata { created_at_ms: 1_767_225_600_500, ..Metadata::default() };
        Matcher::parse(&filter.to_string()).unwrap().matches(&Document { id: "d", text: "{}", metadata })
    };
    // The document was inserted half a second after the year began.
    assert!(!holds(json!({ "_created_at": { "$lt": "2026-01-01T00:00:00Z" } })));
    assert!(holds(json!({ "_created_at": { "$gte": "2026-01-01T01:00:00+01:00", "$lt": "2026-01-01T00:00:01Z" } })));
    assert!(holds(json!({ "_created_at": { "$gt": "2026-01-01", "$not": { "$in": ["2026-01-01T00:00:00Z"] } } })));
}

#[test]
fn related_documents_are_found_whatever_else_a_document_has() {
    let mut store = Store::default();
    let schema = json!({ "fields": { "next": { "references": COLLECTION } } }).to_string();
    let declaration = Declaration { schema: Some(schema), ..Declaration::default() };
    let (write, _) =
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
    store.0.put(write.unwrap());
    store.insert("a", &json!({}));
    store.insert("b", &json!({ "next": "a", "odd": { "$serde_json::private::RawValue": "no JSON" } }));
    let query = DocumentQuery { related: vec!["next".to_owned()], ..DocumentQuery::default() };
    let found = read::search(&shop(), COLLECTION, &query).unwrap().read(&store.0.view(9)).unwrap();
    let document = &found.documents[1].json;
    assert!(document.contains(r#""_related":{"next":{"_id":"a""#), "{document}");
}

#[test]
fn related_documents_count_towards_the_page_size() {
    let mut store = Store::default();
    let refers = json!({ "references": COLLECTION });
    let schema = json!({ "fields": { "next": refers, "all": refers } }).to_string();
    let declaration = Declaration { schema: Some(schema), ..Declaration::default() };
    let (write, _) =
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
    store.0.put(write.unwrap());
    let text = "x".repeat(limits::LIST_BYTES / 5);
    store.insert("a", &json!({ "text": text }));
    for id in ["b", "c", "d", "e", "f"] {
        store.insert(id, &json!({ "text": text, "next": "a" }));
    }
    let page = |store: &Store, related: &str, cursor: &str| -> Result<FoundDocuments, Error> {
        let related = vec![related.to_owned()];
        let cursor = cursor.to_owned();
        let query = DocumentQuery { related, cursor, limit: Some(100), ..DocumentQuery::default() };
        read::search(&shop(), COLLECTION, &query)?.read(&store.0.view(9))
    };
    let mut pages = Vec::new();
    let mut cursor = String::new();
    while pages.is_empty() || !cursor.is_empty() {
        let found = page(&store, "next", &cursor).unwrap();
        let bytes: usize = found.documents.iter().map(|document| document.json.len()).sum();
        assert!(bytes <= limits::LIST_BYTES, "{bytes}");
        pages.push(found.documents.iter().map(|document| document.id.as_str()).collect::<String>());
        cursor = found.next_cursor;
    }
    assert_eq!(pages, ["ab", "cd", "ef"]);
    // The five documents related to `A` do not fit in a page. The page ends before `A`, and going on from there is
    // refused.
    store.insert("A", &json!({ "all": ["b", "c", "d", "e", "f"] }));
    let assert_refused = |page: Result<FoundDocuments, Error>| match page {
        Err(Error::Refused(reason)) => assert!(reason.contains("the document A and its related documents"), "{reason}"),
        other => panic!("{other:?}"),
    };
    assert_refused(page(&store, "all", ""));
    store.insert("0", &json!({}));
    let found = page(&store, "all", "").unwrap();
    assert_eq!(found.documents.iter().map(|document| document.id.as_str()).collect::<String>(), "0");
    assert_refused(page(&store, "all", &found.next_cursor));
}

/// The ids on all pages of a sorted query, and how many pages have read the collection.
fn sorted_pages(view: &View, filter: &str, sort: SortField) -> (Vec<String>, usize) {
    let mut query =
        DocumentQuery { filter: filter.into(), sort: vec![sort], limit: Some(7), ..DocumentQuery::default() };
    let mut ids = Vec::new();
    let mut scans = 0;
    loop {
        let page = read::search(&shop(), COLLECTION, &query).unwrap().read(view).unwrap();
        ids.extend(page.documents.into_iter().map(|document| document.id));
        scans += usize::from(page.explanation.values_examined > 0);
        if page.next_cursor.is_empty() {
            return (ids, scans);
        }
        query.cursor = page.next_cursor;
    }
}

#[test]
fn an_unindexed_sort_caches_two_pages_of_keys_per_query_and_revision() {
    let mut store = Store::new(&[]);
    for number in 0..60 {
        store.insert(&format!("d{number}"), &json!({"a": number * 7 % 10, "b": number % 3}));
    }
    let cache = Cache::new(1 << 20);
    for revision in [9, 10] {
        let plain = store.0.view(revision);
        for filter in ["{}", r#"{"b": {"$gt": 0}}"#] {
            for sort in [SortField::ascending("a"), SortField::descending("a"), SortField::ascending("b")] {
                let (expected, pages) = sorted_pages(&plain, filter, sort.clone());
                assert!(pages > 4);
                assert_eq!(sorted_pages(&with_cache(&plain, &cache), filter, sort), (expected, 2));
            }
        }
        store.insert(&format!("later{revision}"), &json!({"a": 5, "b": 1}));
    }
}

#[test]
fn an_unindexed_sort_reads_ahead_as_far_as_a_small_cache_allows() {
    let mut store = Store::new(&[]);
    for number in 0..200 {
        store.insert(&format!("{number:03}"), &json!({"a": -number}));
    }
    let view = with_cache(&store.0.view(9), &Cache::new(8_000));
    let mut query = DocumentQuery { sort: vec![SortField::ascending("a")], limit: Some(5), ..DocumentQuery::default() };
    let mut ids = Vec::new();
    let mut scans = 0;
    for _ in 0..40 {
        let page = read::search(&shop(), COLLECTION, &query).unwrap().read(&view).unwrap();
        ids.extend(page.documents.into_iter().map(|document| document.id));
        scans += usize::from(page.explanation.values_examined > 0);
        query.cursor = page.next_cursor;
    }
    assert!(query.cursor.is_empty());
    assert_eq!(ids, (0..200).rev().map(|number| format!("{number:03}")).collect::<Vec<_>>());
    assert!((3..10).contains(&scans), "{scans}");
}
