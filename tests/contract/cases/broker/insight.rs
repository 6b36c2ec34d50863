//! Statistics on the queries and the growth of collections, and the retention of documents.

use std::{fmt::Debug, time::Duration};

use meshstore::{
    Client, Error,
    client::{
        ClusterWide, Declaration, DocumentRetention, Documents, IndexSpec, Permission, RetentionStatus, ShapeUse,
        SortField,
    },
};
use serde_json::json;

use super::documents::{built, collection, denied, service};
use crate::contract::cases::{assert_missing, cases, invalid_field};

const YEAR_MS: u64 = 365 * 86_400_000;

/// The statistics of all nodes for an operation with this filter shape.
async fn shape(client: &Client, owner: &str, operation: &str, filter: &str) -> Option<ShapeUse> {
    let ClusterWide { found, silent, .. } = client.broker(owner).queries("").await.unwrap();
    assert!(silent.is_empty(), "{silent:?}");
    found.shapes.into_iter().find(|one| one.shape.operation == operation && one.shape.filter == filter)
}

async fn queries_are_recorded_without_their_values(client: &Client) {
    let (owner, events) = collection(client, Declaration::new().index(IndexSpec::ascending("kind"))).await;
    built(&events).await;
    events.insert_many((0..200).map(|n| json!({"n": n, "who": format!("secret{n}"), "kind": n % 2}))).await.unwrap();
    for who in ["secret7", "secret8", "nobody-secret"] {
        events.find(&json!({"who": who, "n": {"$gte": 0}})).unwrap().sort_by_descending("n").all().await.unwrap();
    }
    events.count(&json!({"kind": 1})).await.unwrap();
    events.update(&json!({"who": "secret9"}), &json!({"$set": {"kind": 5}})).await.unwrap();
    events.distinct("kind", &json!({"who": {"$regex": "^secret1"}})).await.unwrap();
    events.delete(&json!({"$or": [{"who": "secret3"}, {"who": "secret4"}]})).await.unwrap();

    let by_who = shape(client, &owner, "find", r#"{"n":{"$gte":?},"who":?}"#).await.unwrap();
    assert_eq!((by_who.times.calls(), by_who.scans, by_who.returned, by_who.examined), (3, 3, 2, 600));
    assert_eq!((by_who.shape.sort.as_str(), by_who.shape.collection), ("-n", format!("{owner}.events")));
    assert_eq!(by_who.wanted, [SortField::ascending("who"), SortField::descending("n")]);
    let by_kind = shape(client, &owner, "count", r#"{"kind":?}"#).await.unwrap();
    assert_eq!((by_kind.scans, by_kind.index.as_str(), by_kind.returned), (0, "kind_1", 100));
    for (operation, filter) in
        [("update", r#"{"who":?}"#), ("distinct", r#"{"who":{"$regex":?}}"#), ("delete", r#"{"$or":[{"who":?}]}"#)]
    {
        assert!(shape(client, &owner, operation, filter).await.is_some(), "{operation} {filter}");
    }
    let all = client.broker(&owner).queries(&owner).await.unwrap().found;
    assert!(all.has_used(&format!("{owner}.events"), "kind_1"));
    assert!(!format!("{all:?}").contains("secret"), "{all:?}");
    // Refused queries are not counted, and a service cannot see the queries of others.
    events.find(&json!({"who": {"$like": 1}})).unwrap().page().await.unwrap_err();
    assert!(shape(client, &owner, "find", r#"{"who":{"$like":?}}"#).await.is_none());
    let guest = service();
    events.grant_access(&guest, Permission::Write, "", None).await.unwrap();
    assert!(client.broker(&guest).queries(&owner).await.unwrap().found.shapes.is_empty());
}

async fn collection_growth_is_recorded(client: &Client) {
    let (owner, events) = collection(client, Declaration::new().index(IndexSpec::ascending("n"))).await;
    events.insert_many((0..5).map(|n| json!({ "n": n }))).await.unwrap();
    keep(&events, YEAR_MS, "").await;
    let sizes = client.broker(&owner).all_sizes("").await.unwrap();
    let [size] = sizes.as_slice() else { panic!("{sizes:?}") };
    assert_eq!((size.collection.documents, size.kept_ms, size.indexed_at_ms.len()), (5, YEAR_MS, 1));
    assert!(size.indexed_at_ms[0] >= size.collection.created_at_ms);
    assert_eq!(size.day_ago, None, "nobody knows yet");
    // Today's sample is written as soon as all nodes are known to support it.
    for _ in 0..1_200 {
        let keyspaces = client.cluster().status(false).await.unwrap().keyspaces;
        if keyspaces.iter().any(|keyspace| keyspace.name == "broker_growth" && keyspace.records > 0) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("no sample is taken");
}

async fn keep(documents: &Documents, after_ms: u64, field: &str) {
    let retention = DocumentRetention { after_ms, field: field.into(), archive: false };
    documents.set_retention(retention).await.unwrap();
}

/// Waits until the retention of a collection reports this state, and returns it.
async fn wait_for_retention(documents: &Documents, predicate: impl Fn(&RetentionStatus) -> bool) -> RetentionStatus {
    let mut last = None;
    for _ in 0..1_200 {
        let retained = documents.retention().await.unwrap();
        if predicate(&retained) {
            return retained;
        }
        last = Some(retained);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("it never came to that: {last:?}");
}

async fn documents_past_their_retention_are_deleted(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    let old = (0..700).map(|n| json!({"_id": format!("old{n}"), "at": "2020-05-01"}));
    events.insert_many(old).await.unwrap();
    let others = [json!({"_id": "new", "at": "2999-01-01T00:00:00Z"}), json!({"_id": "undated"})];
    events.insert_many(others).await.unwrap();
    keep(&events, YEAR_MS, "at").await;
    let after = wait_for_retention(&events, |after| after.deleted == 700 && after.undated == 1).await;
    assert_eq!((after.archived, after.held, after.problem.as_str()), (0, 0, ""));
    let mut left: Vec<String> =
        events.find(&json!({})).unwrap().all().await.unwrap().into_iter().map(|one| one.id).collect();
    left.sort();
    assert_eq!(left, ["new", "undated"]);
    // Without a field, the time of insertion counts, which all documents have.
    keep(&events, 1_000, "").await;
    wait_for_retention(&events, |after| after.deleted == 702).await;
    assert_eq!(events.count(&json!({})).await.unwrap(), 0);
    events.clear_retention().await.unwrap();
    events.insert(&json!({"at": "2020-05-01"})).await.unwrap();
    assert!(matches!(events.retention().await, Err(Error::NotFound { .. })));
    assert_eq!(events.count(&json!({})).await.unwrap(), 1);
}

async fn retention_keeps_documents_with_a_restricting_reference(client: &Client) {
    let owner = service();
    let declared = async |name: &str, schema| {
        let documents = client.broker(&owner).collection(name);
        documents.declare(Declaration::new().schema(&schema)).await.unwrap();
        documents
    };
    let refers = |on_delete: &str| json!({"fields": {"order": {"references": "orders", "onDelete": on_delete}}});
    let orders = declared("orders", json!({})).await;
    let items = declared("items", refers("cascade")).await;
    let invoices = declared("invoices", refers("restrict")).await;
    let notes = declared("notes", refers("setNull")).await;
    orders.insert_many(["a", "b", "c"].map(|id| json!({"_id": id, "at": "2020-05-01"}))).await.unwrap();
    items.insert_many(["a", "a", "b"].map(|order| json!({ "order": order }))).await.unwrap();
    notes.insert(&json!({"_id": "n", "order": "a"})).await.unwrap();
    invoices.insert(&json!({"_id": "i", "order": "b"})).await.unwrap();
    keep(&orders, YEAR_MS, "at").await;
    // Deletes two orders, and the two items that refer to the first one (cascade).
    let after = wait_for_retention(&orders, |after| after.deleted == 4 && after.held == 1).await;
    assert_eq!(after.held_by, format!("i of {owner}.invoices refers to b"));
    assert_eq!((orders.count(&json!({})).await.unwrap(), items.count(&json!({})).await.unwrap()), (1, 1));
    assert_eq!(notes.get("n").await.unwrap().parse::<serde_json::Value>().unwrap()["order"], json!(null));
    // Once no invoice refers to it, the last order is deleted, too.
    invoices.delete(&json!({})).await.unwrap();
    keep(&orders, YEAR_MS - 1, "at").await;
    let after = wait_for_retention(&orders, |after| after.deleted == 6 && after.held == 0).await;
    assert_eq!(after.held_by, "");
}

async fn documents_that_refer_to_each_other_are_deleted_together(client: &Client) {
    let comments = client.broker(service()).collection("comments");
    let schema = json!({"fields": {"answers": {"references": "comments", "onDelete": "cascade"}}});
    comments.declare(Declaration::new().schema(&schema)).await.unwrap();
    comments.insert(&json!({"_id": "a", "at": "2020-05-01"})).await.unwrap();
    for (id, answers, at) in [("b", "a", "2020-05-02"), ("c", "b", "2020-05-03"), ("d", "c", "2999-01-01")] {
        comments.insert(&json!({"_id": id, "answers": answers, "at": at})).await.unwrap();
    }
    keep(&comments, YEAR_MS, "at").await;
    wait_for_retention(&comments, |after| after.deleted == 4).await;
    assert_eq!(comments.count(&json!({})).await.unwrap(), 0);
}

fn refused(result: meshstore::Result<impl Debug>) -> String {
    match result {
        Err(Error::Refused(reason)) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

async fn an_invalid_retention_rule_is_refused(client: &Client) {
    let (owner, events) = collection(client, Declaration::new()).await;
    events.insert(&json!({"_id": "old", "at": "2020-05-01"})).await.unwrap();
    let set = |after_ms, field: &str| {
        let events = events.clone();
        let field = field.to_owned();
        async move { events.set_retention(DocumentRetention { after_ms, field, archive: false }).await }
    };
    assert_eq!(invalid_field(set(0, "at").await), "after_ms");
    assert_eq!(invalid_field(set(u64::MAX, "at").await), "after_ms");
    assert_eq!(invalid_field(set(YEAR_MS, "_revision").await), "field");
    assert_eq!(invalid_field(set(YEAR_MS, "a..b").await), "field");
    let missing = client.broker(&owner).collection("none");
    let year = DocumentRetention { after_ms: YEAR_MS, ..DocumentRetention::default() };
    assert_missing(missing.set_retention(year.clone()).await, "collection", &format!("{owner}.none"));
    assert!(matches!(events.clear_retention().await, Err(Error::NotFound { .. })));
    let guest = service();
    events.grant_access(&guest, Permission::Write, "", None).await.unwrap();
    let foreign = client.broker(&guest).collection(format!("{owner}.events"));
    denied(foreign.set_retention(year.clone()).await);
    assert!(matches!(foreign.retention().await, Err(Error::NotFound { .. })), "who may read may ask");
    denied(foreign.archives("").await.map(|_| ()));
    // Only for clusters without an archive location; `tests/cluster` tests the others.
    if let Err(error) = events.archives("").await {
        let reason = refused(Err::<(), _>(error));
        assert!(reason.contains("[backup]"), "{reason}");
        let reason = refused(events.set_retention(DocumentRetention { archive: true, ..year }).await);
        assert!(reason.contains("[backup]"), "{reason}");
    }
    assert_eq!(events.count(&json!({})).await.unwrap(), 1, "nothing has happened");
}

cases! {
    real_time:
    queries_are_recorded_without_their_values,
    collection_growth_is_recorded,
    documents_past_their_retention_are_deleted,
    retention_keeps_documents_with_a_restricting_reference,
    documents_that_refer_to_each_other_are_deleted_together,
    an_invalid_retention_rule_is_refused,
}
