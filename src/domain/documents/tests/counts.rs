//! How much counts and pages read, with and without a covering index.

use std::sync::{Arc, Mutex, mpsc};

use bytes::Bytes;
use meshstore_api::{Result, error::Fault, limits, model::keyspace};
use meshstore_core::{View, view::Source};

use super::*;
use crate::documents::aggregate::Aggregation;

/// Reports how many documents each search has read.
struct ReportingSource(View, mpsc::Sender<u64>);

impl Source for ReportingSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Source::get(&self.0, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        Source::range(&self.0, start, end, limit)
    }

    fn fault(&self, fault: Fault) -> Error {
        self.0.fault(fault)
    }

    fn searched(&self, _: &str, explanation: &Explanation) {
        self.1.send(explanation.values_examined).unwrap();
    }
}

#[test]
fn a_count_reads_only_candidates_that_the_index_cannot_decide() {
    let mut store = Store::new(&[IndexSpec::ascending("n")]);
    let many = 2 * limits::INDEX_PROBE as u64;
    let document = |n: u64| NewDocument { json: json!({"n": n, "odd": n % 2}).to_string(), id: n.to_string() };
    for documents in (0..many + 1_000).map(document).collect::<Vec<_>>().chunks(500) {
        store.0.put(
            write::insert_documents(&store.0.view(9), &shop(), COLLECTION, documents, false).unwrap().write.unwrap(),
        );
    }
    let count = |store: &Store, filter: Json| {
        let (report, examined) = mpsc::channel();
        let view = View::new(9, Box::new(ReportingSource(store.0.view(9), report)));
        (read::count_documents(&view, &shop(), COLLECTION, &filter.to_string()).unwrap(), examined.try_recv().unwrap())
    };
    assert_eq!(count(&store, json!({"n": {"$gte": 1_000}})), (many, 0));
    assert_eq!(count(&store, json!({"n": {"$gt": 10, "$lt": 20, "$ne": 15, "$mod": [2, 1]}})), (4, 0));
    store.insert("long", &json!({"n": "x".repeat(300)}));
    store.insert("short", &json!({"n": "xx"}));
    assert_eq!(count(&store, json!({"n": {"$startsWith": "x", "$regex": "^xx$"}})), (1, 1));
    store.insert("null", &json!({"n": null}));
    store.insert("missing", &json!({}));
    assert_eq!(count(&store, json!({"n": null})), (2, 0));
    assert_eq!(count(&store, json!({"n": {"$eq": null, "$exists": true}})), (1, 2));
    assert_eq!(count(&store, json!({"n": {"$gte": 1_000}, "odd": 1})), (many / 2, many));
    store.insert("list", &json!({"n": [2_000, 3_000]}));
    assert_eq!(count(&store, json!({"n": {"$gte": 1_000}})).0, many + 1);
}

#[test]
fn distinct_reads_one_document_for_each_value() {
    let mut store = Store::new(&[IndexSpec::of([SortField::ascending("kind"), SortField::descending("group")])]);
    (0..300).for_each(|n| store.insert(&n.to_string(), &json!({"kind": n % 3, "group": n % 10})));
    let distinct = |field: &str, filter: &str| {
        let (report, examined) = mpsc::channel();
        let view = View::new(9, Box::new(ReportingSource(store.0.view(9), report)));
        (read::distinct_values(&view, &shop(), COLLECTION, field, filter).unwrap().len(), examined.try_recv().unwrap())
    };
    assert_eq!(distinct("kind", "{}"), (3, 3));
    assert_eq!(distinct("group", r#"{"kind": 1, "group": {"$gt": 5}}"#), (4, 4));
    assert_eq!(distinct("group", "{}"), (10, 300));
}

#[test]
fn a_pipeline_is_reported_as_one_search_whether_or_not_an_index_gives_its_order() {
    let mut store = Store::new(&[IndexSpec::ascending("indexed")]);
    (0..10).for_each(|n| store.insert(&n.to_string(), &json!({"indexed": n, "unindexed": n})));
    for (field, examined) in [("indexed", 3), ("unindexed", 10)] {
        let (report, reports) = mpsc::channel();
        let view = View::new(9, Box::new(ReportingSource(store.0.view(9), report)));
        let pipeline = json!([{"$sort": {field: 1}}, {"$limit": 2}]).to_string();
        Aggregation::new(&shop(), COLLECTION, pipeline, "").unwrap().read(&view).unwrap();
        assert_eq!(Vec::from_iter(reports.try_iter()), [examined], "{field}");
    }
}

/// Records the keyspace of each read.
struct LoggingSource(View, Arc<Mutex<Vec<u8>>>);

impl Source for LoggingSource {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.1.lock().unwrap().push(key[0]);
        Source::get(&self.0, key)
    }

    fn range(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>> {
        self.1.lock().unwrap().push(start[0]);
        Source::range(&self.0, start, end, limit)
    }

    fn fault(&self, fault: Fault) -> Error {
        self.0.fault(fault)
    }
}

#[test]
fn a_page_by_a_covering_index_reads_only_the_documents_that_it_returns() {
    let both = IndexSpec::of([SortField::ascending("group"), SortField::ascending("n")]);
    let mut store = Store::new(&[IndexSpec::ascending("other"), both]);
    (0..100).for_each(|n| store.insert(&n.to_string(), &json!({"group": n % 2, "n": n, "other": n})));
    let page = |skip| {
        let filter = json!({"group": 0, "n": {"$lt": 80}}).to_string();
        let sort = vec![SortField::descending("n")];
        let query = DocumentQuery { filter, sort, limit: Some(10), skip, ..DocumentQuery::default() };
        let log = Arc::new(Mutex::new(Vec::new()));
        let view = View::new(9, Box::new(LoggingSource(store.0.view(9), Arc::clone(&log))));
        let found = search(&shop(), COLLECTION, &query).unwrap().read(&view).unwrap();
        let reads = |keyspace| log.lock().unwrap().iter().filter(|read| **read == keyspace).count();
        (found.documents[0].id.clone(), reads(keyspace::DOCUMENTS), reads(keyspace::ENTRIES))
    };
    assert_eq!(page(0), ("78".into(), 10, 2), "one look for marks, and one range of entries");
    let (first, documents, _) = page(20);
    assert_eq!((first.as_str(), documents), ("38", 10));
}

#[test]
fn a_collection_is_decoded_again_only_if_its_record_has_changed() {
    let mut store = Store::default();
    let mut declare = |description: &str| {
        let declaration = Declaration { description: description.into(), ..Declaration::default() };
        let (write, _) =
            collection::declare_collection(&store.0.view(9), &shop(), "cached", &declaration, true).unwrap();
        store.0.put(write.unwrap());
        store.0.view(9)
    };
    let open = |view: &View| collection::Collection::cached(view, "shop.cached").unwrap();
    let (before, after) = (declare("before"), declare("after"));
    let first = open(&before);
    // Other tests of this process may fill the cache, and so clear it.
    assert!((0..3).any(|_| Arc::ptr_eq(&open(&before), &open(&before))));
    assert!(open(&after).put() != first.put() && open(&before).put() == first.put());
}

#[test]
fn a_count_by_an_index_shows_only_the_rows_of_the_caller() {
    let mut store = Store::default();
    let schema = json!({"ownerField": "by", "fields": {"by": {"type": "string"}, "n": {"type": "integer"}}});
    let indexes =
        vec![IndexSpec::ascending("n"), IndexSpec::of([SortField::ascending("by"), SortField::ascending("n")])];
    let declaration =
        Declaration { schema: Some(schema.to_string()), indexes: Some(indexes), ..Declaration::default() };
    let (write, _) = collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, true).unwrap();
    store.0.put(write.unwrap());
    for (n, by) in ["person/a.b", "person/bob", "bob", "a.b", "person/a.b"].into_iter().enumerate() {
        store.insert(&n.to_string(), &json!({"by": by, "n": n}));
    }
    let count = |person: &str| {
        let actor = Actor::new(&Principal::Person(person.into()), "").unwrap();
        read::count_documents(&store.0.view(9), &actor, "shop.things", r#"{"n": {"$gte": 1}}"#).unwrap()
    };
    assert_eq!([count("a.b"), count("bob"), count("eve")], [2, 1, 0]);
}
