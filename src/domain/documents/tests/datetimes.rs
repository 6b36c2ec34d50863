//! Fields that hold datetimes, in indexes that order them by time, and in older ones that order them as strings.

use meshstore_api::{
    Error,
    model::{
        document::{Declaration, DocumentQuery, IndexSpec, Modification, NewDocument},
        query::{Access, SortField},
    },
};
use serde_json::json;

use super::{COLLECTION, Store, explain, search, shop, unmark};
use crate::documents::{collection, read, write};

/// In the order of time, which is not that of the texts.
const DATETIMES: [(&str, &str); 6] = [
    ("f", "2025-11-21T12:00:00Z"),
    ("b", "2025-11-22T05:00:00+14:00"),
    ("e", "2025-11-21T20:00:00-04:00"),
    ("a", "2025-11-22T00:00:00.5Z"),
    ("d", "2025-11-22T00:00:01Z"),
    ("c", "2025-11-21T23:00:00-12:00"),
];

fn declare(store: &mut Store, schema: bool) -> collection::Declared {
    let schema = schema.then(|| json!({ "fields": { "at": { "type": "datetime" } } }).to_string());
    let indexes =
        vec![IndexSpec::ascending("at"), IndexSpec::of([SortField::ascending("kind"), SortField::descending("at")])];
    let declaration = Declaration { schema, indexes: Some(indexes), ..Declaration::default() };
    let (write, declared) =
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
    write.into_iter().for_each(|write| store.0.put(write));
    store.build();
    declared
}

fn found(store: &Store, filter: serde_json::Value, sort: &[SortField]) -> String {
    let query =
        DocumentQuery { filter: filter.to_string(), sort: sort.to_vec(), limit: Some(2), ..DocumentQuery::default() };
    store.pages(&query).0.concat()
}

fn check(store: &Store, ordered: bool) {
    let up = [SortField::ascending("at")];
    let down = [SortField::descending("at")];
    assert_eq!((found(store, json!({}), &up), found(store, json!({}), &down)), ("fbeadc".into(), "cdaebf".into()));
    for (bounds, ids) in [
        (json!({ "$gte": "2025-11-22T00:00:00Z" }), "eadc"),
        (json!({ "$gte": "2025-11-22T01:00:00+01:00", "$lt": "2025-11-22T00:00:01.000Z" }), "ea"),
        (json!({ "$lte": "2025-11-21T15:00:00Z" }), "fb"),
        (json!("2025-11-22T11:00:00Z"), "c"),
        (json!({ "$in": ["2025-11-21T15:00:00Z", "2025-11-22T00:00:01Z"] }), "bd"),
        (json!({ "$gt": { "$date": "2025-11-22T00:00:00Z" } }), "adc"),
        (json!({ "$gte": "2025-11-22" }), "eadc"),
        (json!({ "$startsWith": "2025-11-21" }), "fec"),
        (json!({ "$ne": "2025-11-22T00:00:00Z" }), "fbadc"),
    ] {
        assert_eq!(found(store, json!({ "at": bounds }), &up), ids, "{bounds}");
        let filter = json!({ "kind": "x", "at": bounds }).to_string();
        assert_eq!(read::count_documents(&store.0.view(9), &shop(), COLLECTION, &filter), Ok(ids.len() as u64));
        assert_eq!(found(store, json!({ "kind": "x", "at": bounds }), &up), ids, "{bounds}");
    }
    let explanation = explain(store, &json!({}), &["at"]);
    assert_eq!(matches!(explanation.access, Access::Index { ordered: true, .. }), ordered, "{explanation:?}");
    let explanation = explain(store, &json!({ "kind": "x", "at": { "$gt": "2025-11-22T00:00:00Z" } }), &["-at"]);
    assert!(matches!(explanation.access, Access::Index { fields: 2, .. }), "{explanation:?}");
    assert_eq!(explanation.sorted, !ordered);
}

#[test]
fn a_string_index_finds_datetimes_and_a_datetime_index_also_sorts_them() {
    let mut store = Store::default();
    declare(&mut store, true);
    unmark(&mut store, "$date.", "at");
    for (id, at) in DATETIMES {
        store.insert(id, &json!({ "at": at, "kind": "x" }));
    }
    check(&store, false);
    assert_eq!(declare(&mut store, true).added_indexes.len(), 2);
    check(&store, true);
    assert!(declare(&mut store, true).added_indexes.is_empty());
    // A document that is written afterwards sorts correctly, too.
    store.insert("g", &json!({ "at": "2025-11-22T00:00:00.4Z", "kind": "x" }));
    assert_eq!(
        found(&store, json!({ "at": { "$gte": "2025-11-22T00:00:00Z" } }), &[SortField::ascending("at")]),
        "egadc"
    );
}

#[test]
fn a_partial_index_built_by_legacy_rules_is_not_used() {
    let mut store = Store::default();
    let filter = json!({ "a.b": { "$ne": null } });
    let index = || [IndexSpec::ascending("n").only(filter.to_string())];
    let uses = |store: &Store| {
        let mut query_filter = filter.clone();
        query_filter["n"] = json!(1);
        matches!(explain(store, &query_filter, &[]).access, Access::Index { .. })
    };
    store.declare(&index());
    unmark(&mut store, " ", &filter.to_string());
    store.insert("d", &json!({ "a": [], "n": 1 }));
    assert!(!uses(&store));
    store.declare(&index());
    store.build();
    assert!(uses(&store));
    assert_eq!(found(&store, json!({ "n": 1, "a.b": { "$ne": null } }), &[]), "d");
}

#[test]
fn comparing_a_date_field_with_a_malformed_date_is_refused() {
    let mut store = Store::default();
    let schema =
        json!({ "fields": { "at": { "type": "datetime" }, "day": { "type": "date" }, "note": {} } }).to_string();
    let declaration = Declaration { schema: Some(schema), ..Declaration::default() };
    let (write, _) =
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
    store.0.put(write.unwrap());
    store.insert("a", &json!({ "at": "2024-10-05T10:00:00Z", "day": "2024-10-05", "note": "2024-10-05" }));
    store.insert("b", &json!({ "at": "2026-12-20T10:00:00Z", "day": "2026-12-20", "note": "2026-12-20" }));
    let view = store.0.view(9);
    let field = |result: Result<(), Error>| match result {
        Err(Error::InvalidArgument { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    for text in ["2024-9-1", "31.12.2023", "now", "", "2024-09-01T00:00:00+0200", "2024-09-01 10:00"] {
        for name in ["at", "day", "_created_at"] {
            for filter in [
                json!({ name: { "$lt": text } }),
                json!({ name: { "$not": { "$gte": text } } }),
                json!({ "$or": [{ "note": 1 }, { name: { "$gt": text } }] }),
            ] {
                let filter = filter.to_string();
                let location = format!("filter.{name}");
                let query = DocumentQuery { filter: filter.clone(), ..DocumentQuery::default() };
                let modification = Modification {
                    filter: filter.clone(),
                    update: json!({ "note": 1 }).to_string(),
                    ..Modification::default()
                };
                assert_eq!(
                    field(search(&shop(), COLLECTION, &query).unwrap().read(&view).map(drop)),
                    location,
                    "{filter}"
                );
                assert_eq!(
                    field(read::count_documents(&view, &shop(), COLLECTION, &filter).map(drop)),
                    location,
                    "{filter}"
                );
                assert_eq!(field(read::distinct_values(&view, &shop(), COLLECTION, "at", &filter).map(drop)), location);
                assert_eq!(field(write::update(&view, &shop(), COLLECTION, &modification).map(drop)), location);
                assert_eq!(
                    field(write::delete_documents(&view, &shop(), COLLECTION, &filter, 0, None).map(drop)),
                    location
                );
            }
        }
        // In a field without dates, the text is compared as a text.
        assert!(
            read::count_documents(&view, &shop(), COLLECTION, &json!({ "note": { "$lt": text } }).to_string()).is_ok()
        );
    }
    for (filter, ids) in [
        (json!({ "at": { "$lt": "2024-09-01" } }), ""),
        (json!({ "at": { "$gte": "2024-10" }, "day": { "$lt": "2025" } }), "a"),
        (json!({ "at": { "$lte": "2026-12-20T12:00:00+02:00" } }), "ab"),
        (json!({ "at": { "$ne": "yesterday" }, "day": "2026-12-20" }), "b"),
    ] {
        assert_eq!(found(&store, filter, &[]), ids);
    }
}

#[test]
fn documents_without_the_unique_fields_are_not_duplicates() {
    let store = Store::new(&[
        IndexSpec::ascending("email").unique(),
        IndexSpec::of([SortField::ascending("a"), SortField::descending("b")]).unique(),
    ]);
    let insert = |documents: &[serde_json::Value]| {
        let document =
            |(at, json): (usize, &serde_json::Value)| NewDocument { json: json.to_string(), id: at.to_string() };
        let documents: Vec<NewDocument> = documents.iter().enumerate().map(document).collect();
        super::write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &documents, false)
    };
    let incomplete = [json!({}), json!({}), json!({ "email": null, "a": null }), json!({ "a": 1 })];
    assert!(insert(&incomplete).is_ok());
    let duplicate = insert(&[json!({ "a": 1 }), json!({ "a": 1, "b": null })]);
    assert!(matches!(duplicate, Err(meshstore_api::Error::AlreadyExists { .. })), "{duplicate:?}");
}
