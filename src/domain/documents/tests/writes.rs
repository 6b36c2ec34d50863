//! The results of single writes, and what is refused.

use meshstore_api::{
    Error,
    model::{
        document::{
            CollectionSettings, Declaration, DocumentQuery, FindAndUpdate, IndexSpec, IndexState, Modification,
            NewDocument,
        },
        query::SortField,
        transaction::Operation,
    },
};
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, search, shop, wrong_field};
use crate::documents::{collection, write};

fn inserted(store: &Store, text: &str) -> meshstore_api::Result<write::Inserts> {
    let document = NewDocument { json: text.into(), id: "new".into() };
    write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &[document], false)
}

#[test]
fn an_invalid_document_is_refused() {
    let store = Store::new(&[]);
    let deep = format!("{{\"a\":{}1{}}}", "[".repeat(64), "]".repeat(64));
    let large = format!("{{\"a\":\"{}\"}}", "x".repeat(1 << 20));
    // Valid JSON that many programs cannot read, so that a whole page would be lost to them.
    let unreadable = [r#"{"a":"\ud800"}"#, r#"{"n":[1e400]}"#];
    for text in ["[]", "1", "{", "", "{\"_owner\":1}", "{\"$set\":1}", &deep, &large].into_iter().chain(unreadable) {
        assert_eq!(wrong_field(inserted(&store, text)), "document", "{text:.40}");
    }
    for text in [r#"{"_id":[1]}"#, r#"{"_id":""}"#, r#"{"_id":" "}"#, &format!(r#"{{"_id":"{}"}}"#, "x".repeat(1_025))]
    {
        assert_eq!(wrong_field(inserted(&store, text)), "_id", "{text:.40}");
    }
    assert!(matches!(
        write::insert_documents(
            &store.0.view(9),
            &shop(),
            "nothing",
            &[NewDocument { json: "{}".into(), id: "a".into() }],
            false
        ),
        Err(Error::NotFound { kind: "collection", .. })
    ));
    let many = vec![NewDocument { json: "{}".into(), id: "a".into() }; 1_025];
    assert_eq!(wrong_field(write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &many, false)), "documents");
}

#[test]
fn a_number_or_object_id_is_converted_to_its_text() {
    let mut store = Store::new(&[]);
    store.insert("unused", &json!({"_id": {"$numberLong": "7"}}));
    store.insert("unused", &json!({"_id": {"day": 1}}));
    assert!(matches!(inserted(&store, r#"{"_id":7.0}"#), Err(Error::AlreadyExists { .. })));
    let query = |filter: &str| DocumentQuery { filter: filter.into(), ..DocumentQuery::default() };
    assert_eq!(store.pages(&query(r#"{"_id": {"$in": [7, { "day": 1 }]}}"#)).0, ["7", r#"{"day":1}"#]);
    assert_eq!(wrong_field(search(&shop(), COLLECTION, &query(r#"{"_id": {"$gt": 6}}"#))), "filter._id");
}

#[test]
fn lists_that_would_make_too_many_entries_are_refused() {
    let mut store = Store::new(&[IndexSpec::of([SortField::ascending("a"), SortField::ascending("b")])]);
    let list: Vec<i32> = (0..40).collect();
    let error = inserted(&store, &json!({"a": list, "b": list}).to_string()).unwrap_err().to_string();
    assert!(error.contains("more than 1000 entries in the index a_1_b_1 (document new)"), "{error}");
    store.insert("fits", &json!({"a": list, "b": 1}));
}

#[test]
fn the_index_entries_of_a_document_share_one_limit() {
    let list: Vec<String> = (0..300).map(|n| format!("{n:0256}")).collect();
    let text = json!({"a": list, "b": "b".repeat(256), "c": "c".repeat(256), "d": "d".repeat(256)});
    let asc = |fields: [&str; 4]| IndexSpec::of(fields.map(SortField::ascending));
    let indexes = [asc(["a", "b", "c", "d"]), asc(["b", "a", "c", "d"]), asc(["c", "b", "a", "d"])];
    let reason = inserted(&Store::new(&indexes), &text.to_string()).unwrap_err().to_string();
    assert!(reason.contains("262144 bytes of index entries with the index a_1_b_1_c_1_d_1"), "{reason}");
    // The build of an index that cannot hold an existing document is aborted. Other indexes are still built.
    let mut store = Store::new(&[]);
    store.insert("large", &text);
    store.declare(&[indexes[0].clone(), IndexSpec::ascending("b")]);
    store.build();
    let actual = collection::show(&store.0.view(9), &shop(), COLLECTION).unwrap().0;
    assert!(
        matches!(&actual.indexes[0].state, IndexState::Failed(reason) if reason.contains("bytes of index entries"))
    );
    assert_eq!(actual.indexes[1].state, IndexState::Ready);
}

#[test]
fn a_document_with_very_many_members_can_be_inserted() {
    let members = (0..60_000).map(|n| format!("\"m{n}\":1")).collect::<Vec<_>>().join(",");
    let store = Store::new(&[]);
    assert!(inserted(&store, &format!("{{\"_id\":\"x\",{members}}}")).is_ok());
}

#[test]
fn the_first_of_two_duplicates_in_a_call_is_inserted() {
    let store = Store::new(&[IndexSpec::ascending("e").unique()]);
    let documents: Vec<NewDocument> = ["a", "a", "b"]
        .iter()
        .enumerate()
        .map(|(at, e)| NewDocument { json: json!({"e": e}).to_string(), id: format!("d{at}") })
        .collect();
    let inserts = write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &documents, true).unwrap();
    let results = inserts.results();
    assert_eq!(results.iter().map(|one| one.error.is_empty()).collect::<Vec<_>>(), [true, false, true]);
    assert!(results[1].error.contains("d0, which has the same"), "{}", results[1].error);
    let lists = [json!({"e": ["x"]}), json!({"e": ["y"]}), json!({"e": {"a": 1}}), json!({"e": {"a": 2}})];
    let documents: Vec<NewDocument> = lists
        .iter()
        .enumerate()
        .map(|(at, json)| NewDocument { json: json.to_string(), id: format!("l{at}") })
        .collect();
    assert!(write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &documents, false).is_ok());
}

#[test]
fn an_upsert_takes_its_initial_fields_from_the_filter() {
    let mut store = Store::new(&[]);
    let modification = Modification {
        filter: json!({"sku": "t1", "stock.place": "A", "price": {"$gt": 1}, "$and": [{"kind": {"$eq": "tea"}}]})
            .to_string(),
        update: json!({"$inc": {"stock.count": 5}}).to_string(),
        upsert: true,
        new_id: "fresh".into(),
        ..Modification::default()
    };
    let (write, modified) = write::update(&store.0.view(9), &shop(), COLLECTION, &modification).unwrap();
    assert_eq!((modified.matched, modified.upserted_id.as_str()), (0, "fresh"));
    store.0.put(write.unwrap());
    let expected = json!({"_id": "fresh", "kind": "tea", "sku": "t1", "stock": {"place": "A", "count": 5}});
    assert_eq!(store.all(), [("fresh".to_owned(), expected)]);
    for id in [json!("x"), json!({"$in": ["x"]})] {
        let named = Modification { filter: json!({"_id": id}).to_string(), ..modification.clone() };
        let (_, modified) = write::update(&store.0.view(9), &shop(), COLLECTION, &named).unwrap();
        assert_eq!(modified.upserted_id, "x");
    }
}

#[test]
fn find_and_update_changes_only_the_first_match() {
    let mut store = Store::new(&[]);
    for (id, n) in [("a", 2), ("b", 1), ("c", 3)] {
        store.insert(id, &json!({"n": n}));
    }
    let modification =
        Modification { filter: "{}".into(), update: r#"{"taken":true}"#.into(), ..Modification::default() };
    let request = FindAndUpdate { modification, sort: vec![SortField::ascending("n")], before: false };
    let (write, modified) = write::find_and_update(&store.0.view(9), &shop(), COLLECTION, &request).unwrap();
    assert_eq!((modified.matched, modified.modified), (1, 1));
    let keys: Vec<String> = write
        .unwrap()
        .transaction
        .then
        .iter()
        .filter_map(|operation| match operation {
            Operation::Put { key, .. } => Some(String::from_utf8_lossy(&key.user_bytes()).into_owned()),
            _ => None,
        })
        .collect();
    assert_eq!(keys, ["b"]);
    let nothing = FindAndUpdate {
        modification: Modification { filter: r#"{"n":9}"#.into(), ..request.modification.clone() },
        ..request
    };
    assert!(write::find_and_update(&store.0.view(9), &shop(), COLLECTION, &nothing).unwrap().0.is_none());
}

#[test]
fn an_update_must_leave_a_valid_document() {
    let mut store = Store::new(&[]);
    store.insert("d", &json!({"a": 1}));
    let update = |update: Json, upsert: bool, if_revision: Option<u64>| {
        let filter = r#"{"n":9}"#.to_owned();
        let update = update.to_string();
        let filter = if upsert { filter } else { "{}".into() };
        let modification =
            Modification { filter, update, upsert, if_revision, new_id: "new".into(), ..Modification::default() };
        write::update(&store.0.view(9), &shop(), COLLECTION, &modification)
    };
    assert_eq!(wrong_field(update(json!({"$set": {"_id.x": 1}}), false, None)), "update.$set._id.x");
    assert_eq!(wrong_field(update(json!({"_owner.x": 1}), false, None)), "update._owner.x");
    let deep = (0..40).fold(json!(1), |inner, _| json!({ "a": inner }));
    let path = ["a"; 30].join(".");
    assert_eq!(wrong_field(update(json!({"$set": {path: deep}}), true, None)), "document");
    assert!(matches!(update(json!({"a": 1}), true, Some(7)), Err(Error::ConditionFailed(_))));
    assert!(update(json!({"a": 1}), true, Some(0)).is_ok());
}

/// Writing a document renews its time to live, even if no value changes.
#[test]
fn an_update_of_equal_values_renews_the_time_to_live() {
    let mut store = Store::new(&[]);
    store.insert("a", &json!({"n": 1}));
    let update = |store: &Store| {
        let modification = Modification { filter: "{}".into(), update: r#"{"n":1}"#.into(), ..Modification::default() };
        write::update(&store.0.view(9), &shop(), COLLECTION, &modification).unwrap()
    };
    let (write, modified) = update(&store);
    assert!(write.is_none() && (modified.matched, modified.modified) == (1, 0));
    let settings = CollectionSettings { ttl_ms: 60_000, ..Default::default() }.into();
    let declaration = Declaration { settings, ..Default::default() };
    let (declared, _) =
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
    store.0.put(declared.unwrap());
    let (write, modified) = update(&store);
    assert_eq!((modified.matched, modified.modified), (1, 0));
    let operations = write.unwrap().transaction.then;
    assert!(matches!(&operations[..], [Operation::Put { put, .. }] if put.ttl_ms == Some(60_000)), "{operations:?}");
}

#[test]
fn a_default_keeps_all_its_digits() {
    let mut store = Store::default();
    let schema = r#"{"fields":{"a.b":{"default":12345678901234567890.50},"c":{"default":{"d":1.0}}}}"#;
    let declaration = Declaration { schema: Some(schema.into()), ..Default::default() };
    let (declared, _) =
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
    store.0.put(declared.unwrap());
    store.insert("d", &json!({}));
    let document = super::read::get_document(&store.0.view(9), &shop(), COLLECTION, "d", &[], &[]).unwrap();
    assert_eq!(document.json, r#"{"_id":"d","a":{"b":12345678901234567890.50},"c":{"d":1.0}}"#);
}

#[test]
fn a_write_with_a_missing_filter_changes_nothing() {
    let mut store = Store::new(&[]);
    store.insert("d", &json!({"a": 1}));
    let view = store.0.view(9);
    let all = |filter: &str| {
        let filter = filter.to_owned();
        let update = r#"{"a":2}"#.to_owned();
        let modification =
            Modification { filter, update, upsert: true, new_id: "new".into(), ..Modification::default() };
        let deleted =
            write::delete_documents(&view, &shop(), COLLECTION, &modification.filter, 0, None).map(|(write, _)| write);
        let updated = write::update(&view, &shop(), COLLECTION, &modification).map(|(write, _)| write);
        let request = FindAndUpdate { modification, ..FindAndUpdate::default() };
        let first = write::find_and_update(&view, &shop(), COLLECTION, &request).map(|(write, _)| write);
        [deleted, updated, first]
    };
    for refused in ["", " \n", "null"].into_iter().flat_map(&all) {
        assert!(matches!(&refused, Err(Error::InvalidArgument { field, .. }) if field == "filter"), "{refused:?}");
    }
    assert!(all("{}").into_iter().all(|done| done.unwrap().is_some()));
}
