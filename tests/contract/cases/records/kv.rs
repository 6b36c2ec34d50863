//! The storage contract without the client: repeated attempts, and requests that the client does not make. The meaning of the
//! calls is tested in `storage`, for every backend.

use meshstore::{
    Client,
    client::{KeyFilter, Kv, PageRequest, Set, Value},
    proto::v1::{
        Attempt, ReadOptions, SetValue, StorageCountRequest, StorageDeleteManyRequest, StorageSetManyRequest,
        StorageSetRequest, StorageValue, WriteCondition, storage_client::StorageClient, storage_value, write_condition,
    },
};
use meshstore_api::proto::error_from_status;

use crate::contract::cases::{cases, invalid_field, leader, session, unique};

fn json(text: &str) -> Value {
    Value::Json(text.into())
}

/// Creates a namespace with one value.
async fn namespace(client: &Client) -> (String, Kv) {
    let name = unique("namespace");
    let kv = client.kv(&name);
    kv.set(Set::new("first", json("1"))).await.unwrap();
    (name, kv)
}

async fn keys(kv: &Kv, pattern: &str) -> Vec<String> {
    kv.list_all(pattern).await.unwrap()
}

async fn a_repeated_write_returns_the_first_result(client: &Client) {
    let (name, kv) = namespace(client).await;
    let wire = leader(client).await;
    let session = session(&wire).await;
    let mut storage = StorageClient::new(wire);
    let attempt_id = |sequence, attempt| Some(Attempt { session, sequence, answered_below: 1, attempt });
    let set = |key: &str, text: &str| SetValue {
        key: key.into(),
        value: Some(StorageValue { value: Some(storage_value::Value::Json(text.into())) }),
        metadata_json: None,
        overwrite: Some(false),
        condition: None,
        lease: 0,
        ttl_ms: 0,
    };
    let create = |attempt| StorageSetRequest {
        attempt: attempt_id(1, attempt),
        namespace: name.clone(),
        set: Some(set("k", "1")),
    };
    let first = storage.set(create(1)).await.unwrap().into_inner();
    let again = storage.set(create(2)).await.unwrap().into_inner();
    assert_eq!((first.revision, first.version), (again.revision, again.version));
    let several = |attempt| StorageSetManyRequest {
        attempt: attempt_id(2, attempt),
        namespace: name.clone(),
        sets: vec![set("k", "2"), set("l", "2")],
        per_key: true,
    };
    let first = storage.set_many(several(1)).await.unwrap().into_inner();
    assert_eq!(first.results.iter().map(|result| result.version).collect::<Vec<_>>(), [0, 1]);
    assert_eq!(storage.set_many(several(2)).await.unwrap().into_inner(), first);
    let deletion = |attempt| StorageDeleteManyRequest {
        attempt: attempt_id(3, attempt),
        namespace: name.clone(),
        keys: vec!["k".into(), "no".into()],
        ..Default::default()
    };
    let first = storage.delete_many(deletion(1)).await.unwrap().into_inner();
    assert_eq!(first.results.iter().map(|result| result.deleted).collect::<Vec<_>>(), [true, false]);
    assert_eq!(storage.delete_many(deletion(2)).await.unwrap().into_inner(), first);
    assert_eq!(keys(&kv, "").await, ["first", "l"]);
    // The second attempt gets the first response, although its conditions would fail now.
    let version = |version| WriteCondition { condition: Some(write_condition::Condition::Version(version)) };
    let each = |attempt| StorageDeleteManyRequest {
        attempt: attempt_id(4, attempt),
        namespace: name.clone(),
        keys: vec!["first".into(), "l".into(), "no".into()],
        conditions: vec![version(7), version(1), WriteCondition::default()],
        per_key: true,
    };
    let first = storage.delete_many(each(1)).await.unwrap().into_inner();
    assert_eq!(first.results.iter().map(|result| result.deleted).collect::<Vec<_>>(), [false, true, false]);
    assert!(first.results[0].error.contains("first") && first.results[1].error.is_empty(), "{first:?}");
    assert_eq!(storage.delete_many(each(2)).await.unwrap().into_inner(), first);
    let nothing = StorageSetRequest { attempt: None, namespace: name, set: None };
    let error = error_from_status(&storage.set(nothing).await.unwrap_err());
    assert_eq!(invalid_field(Err::<(), _>(error)), "set");
}

async fn a_repeated_write_of_many_keys_returns_its_first_result(client: &Client) {
    let (name, _) = namespace(client).await;
    let wire = leader(client).await;
    let session = session(&wire).await;
    let mut storage = StorageClient::new(wire);
    let several = |attempt, per_key| StorageSetManyRequest {
        attempt: Some(Attempt { session, sequence: 1 + u64::from(per_key), answered_below: 1, attempt }),
        namespace: name.clone(),
        sets: (0..400)
            .map(|n| SetValue {
                key: format!("{per_key}/{n:060}"),
                value: Some(StorageValue { value: Some(storage_value::Value::Json("1".into())) }),
                metadata_json: None,
                overwrite: Some(false),
                condition: None,
                lease: 0,
                ttl_ms: 0,
            })
            .collect(),
        per_key,
    };
    for per_key in [false, true] {
        let first = storage.set_many(several(1, per_key)).await.unwrap().into_inner();
        assert!(first.results.iter().all(|result| result.version == 1 && result.error.is_empty()));
        assert_eq!(storage.set_many(several(2, per_key)).await.unwrap().into_inner(), first);
    }
    let twice = |attempt| StorageDeleteManyRequest {
        attempt: Some(Attempt { session, sequence: 3, answered_below: 1, attempt }),
        namespace: name.clone(),
        keys: vec!["no".into(), "no".into(), "first".into()],
        ..Default::default()
    };
    let first = storage.delete_many(twice(1)).await.unwrap().into_inner();
    client.namespaces().delete(&name, true).await.unwrap();
    assert_eq!(storage.delete_many(twice(2)).await.unwrap().into_inner(), first);
}

async fn a_count_uses_the_requested_revision(client: &Client) {
    let (name, kv) = namespace(client).await;
    let mut storage = StorageClient::new(leader(client).await);
    let mut count = async |revision| {
        let read = Some(ReadOptions { revision, ..ReadOptions::default() });
        storage
            .count(StorageCountRequest { read, namespace: name.clone(), filter: None })
            .await
            .map(|response| response.into_inner())
    };
    let list = KeyFilter { limit: Some(1), ..KeyFilter::default() };
    kv.set_many((0..200).map(|n| Set::new(n.to_string(), json("1"))).collect()).await.unwrap();
    let before = kv.list(list).await.unwrap().revision;
    kv.delete_many((0..150).map(|n| n.to_string()).collect()).await.unwrap();
    assert_eq!(count(Some(before)).await.unwrap().count, 201);
    assert_eq!(count(None).await.unwrap().count, 51);
}

async fn namespaces_are_found_by_a_pattern(client: &Client) {
    let name = unique("pattern");
    let namespaces = client.namespaces();
    for part in ["a", "b/x", "b/y", "c"] {
        client.kv(format!("{name}-{part}").replace('/', "-")).set(Set::new("first", json("1"))).await.unwrap();
    }
    let (first, count) =
        namespaces.matching(&format!("{name}-b*"), PageRequest { limit: 1, ..Default::default() }).await.unwrap();
    assert_eq!((first.items[0].name.as_str(), first.items[0].entries, count), (&*format!("{name}-b-x"), 1, 2));
    let next = PageRequest { limit: 5, cursor: first.next_cursor };
    let (second, count) = namespaces.matching(&format!("{name}-b*"), next.clone()).await.unwrap();
    let names: Vec<_> = second.items.into_iter().map(|namespace| namespace.name).collect();
    assert_eq!((names, second.next_cursor.as_str(), count), (vec![format!("{name}-b-y")], "", 2));
    assert_eq!(invalid_field(namespaces.matching(&format!("{name}-*"), next).await), "cursor");
    assert_eq!(invalid_field(namespaces.matching("\\x", PageRequest::default()).await), "pattern");
    let ends = namespaces.all_matching(&format!("{name}*-*y")).await.unwrap();
    assert_eq!(ends.len(), 1);
    assert_eq!(namespaces.matching(&format!("{name}x*"), PageRequest::default()).await.unwrap().1, 0);
    // The default namespace exists before anything is written to it.
    assert_eq!(namespaces.all_matching("default").await.unwrap().len(), 1);
    assert_eq!(namespaces.matching("defaul*", PageRequest::default()).await.unwrap().1, 1);
}

async fn an_empty_name_does_not_clear_or_swap_the_default_namespace(client: &Client) {
    let (name, _) = namespace(client).await;
    let default = client.kv("default");
    default.set(Set::new(&name, json("1"))).await.unwrap();
    assert_eq!(invalid_field(client.kv("").clear().await), "namespace");
    assert_eq!(invalid_field(client.namespaces().swap("", &name).await), "name");
    assert_eq!(invalid_field(client.namespaces().swap(&name, "").await), "other");
    assert!(default.delete(&name).await.unwrap());
}

cases! {
    real_time:
    a_repeated_write_returns_the_first_result,
    a_repeated_write_of_many_keys_returns_its_first_result,
    a_count_uses_the_requested_revision,
    namespaces_are_found_by_a_pattern,
    an_empty_name_does_not_clear_or_swap_the_default_namespace,
}
