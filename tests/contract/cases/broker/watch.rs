//! Watches of collections: filters, the start revision, and permissions.

use std::time::Duration;

use meshstore::{
    Client, Error,
    client::{Declaration, Documents, Event, Permission, Watch, WatchBuilder, Watched},
};
use meshstore_api::limits;
use serde_json::{Value as Json, json};

use super::documents::{collection, denied, service};
use crate::contract::cases::{cases, invalid_field, records::watch::event};

/// A document after and before a change, as JSON.
type AfterAndBefore = (Option<Json>, Option<Json>);

async fn start_watch(watching: WatchBuilder) -> Watch {
    watching.progress(Duration::from_millis(limits::WATCH_PROGRESS_MIN_MS)).start().await.unwrap()
}

fn sides(changes: &[Watched]) -> Vec<(String, AfterAndBefore)> {
    let sides = |change: &Watched| {
        let Watched::Document { id, now, before } = change else { panic!("no document: {change:?}") };
        let side = |document: &Option<meshstore::client::Document>| document.as_ref().map(|it| it.parse().unwrap());
        (id.clone(), (side(now), side(before)))
    };
    changes.iter().map(sides).collect()
}

async fn changes(watch: &mut Watch) -> Vec<(String, AfterAndBefore)> {
    match event(watch).await {
        Event::Changes { changes, resynced: false, .. } => sides(&changes),
        other => panic!("no changes: {other:?}"),
    }
}

/// Waits until the watch ends, and returns its error. Fails if it reports a change before.
async fn end(mut watch: Watch) -> Error {
    loop {
        match tokio::time::timeout(Duration::from_secs(30), watch.next()).await.expect("an end") {
            Ok(Event::Progress { .. }) => {}
            Ok(other) => panic!("something is told: {other:?}"),
            Err(error) => return error,
        }
    }
}

async fn put(events: &Documents, id: &str, state: &str) {
    events.upsert(&json!({"_id": id}), &json!({"state": state})).await.unwrap();
}

fn document(id: &str, state: &str) -> Option<Json> {
    Some(json!({"_id": id, "state": state}))
}

async fn a_filtered_watch_sees_only_matching_documents(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    put(&events, "there", "new").await;
    put(&events, "other", "old").await;
    let mut watch = start_watch(events.watch(&json!({"state": "new"})).unwrap().current()).await;
    let Event::Content { records, .. } = event(&mut watch).await else { panic!("no content") };
    assert_eq!(sides(&records), [("there".into(), (document("there", "new"), None))]);
    assert!(matches!(event(&mut watch).await, Event::Current { .. }));
    put(&events, "a", "old").await;
    put(&events, "a", "new").await;
    events.update(&json!({"_id": "a"}), &json!({"n": 1})).await.unwrap();
    put(&events, "a", "old").await;
    events.insert_many([json!({"_id": "b", "state": "new"}), json!({"_id": "c", "state": "old"})]).await.unwrap();
    events.delete(&json!({})).await.unwrap();
    let counted = Some(json!({"_id": "a", "n": 1, "state": "new"}));
    for (id, now, before) in [
        ("a", document("a", "new"), None),
        ("a", counted.clone(), document("a", "new")),
        ("a", None, counted),
        ("b", document("b", "new"), None),
    ] {
        assert_eq!(changes(&mut watch).await, [(id.to_owned(), (now, before))]);
    }
    // Documents that are deleted with one call come in one event.
    let deleted = |id: &str| (id.to_owned(), (None, document(id, "new")));
    assert_eq!(changes(&mut watch).await, [deleted("b"), deleted("there")]);
    let mut quiet = start_watch(events.watch(&json!({"state": "new"})).unwrap().without_previous()).await;
    put(&events, "d", "new").await;
    put(&events, "d", "old").await;
    assert_eq!(changes(&mut quiet).await, [("d".into(), (document("d", "new"), None))]);
    assert_eq!(changes(&mut quiet).await, [("d".into(), (None, None))]);
}

async fn a_large_change_is_delivered_when_the_rest_of_its_transaction_is_filtered(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    // The document with its previous value fills a message of the watch. The next change in the transaction does not match the
    // filter.
    events.insert(&json!({"_id": "a", "state": "new", "text": "x".repeat(600 << 10)})).await.unwrap();
    put(&events, "b", "old").await;
    let mut watch = start_watch(events.watch(&json!({"state": "new"})).unwrap()).await;
    events.update(&json!({}), &json!({"n": 1})).await.unwrap();
    let received: Vec<String> = changes(&mut watch).await.into_iter().map(|(id, _)| id).collect();
    assert_eq!(received, ["a"]);
}

async fn the_initial_state_is_sent_in_parts_however_selective_the_filter(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    let many = limits::PAGE_MAX * 2 + 10;
    for first in (0..many).step_by(1_000) {
        let numbers = first..many.min(first + 1_000);
        let documents = numbers.map(|n| json!({"_id": format!("{n:05}"), "last": n + 1 == many}));
        events.insert_many(documents).await.unwrap();
    }
    let mut watch = start_watch(events.watch(&json!({"last": true})).unwrap().current()).await;
    let Event::Content { records, .. } = event(&mut watch).await else { panic!("no content") };
    assert_eq!(sides(&records).len(), 1);
    assert!(matches!(event(&mut watch).await, Event::Current { .. }));
    let mut all = start_watch(events.watch(&json!({})).unwrap().current()).await;
    let mut received = 0;
    while let Event::Content { records, .. } = event(&mut all).await {
        received += records.len();
    }
    assert_eq!(received, many);
}

async fn a_watch_begins_before_its_collection_and_ends_with_it(client: &Client) {
    let before = client.state().put(&crate::contract::cases::unique("before"), "1").await.unwrap().revision;
    let (service, events) = collection(client, Declaration::new()).await;
    put(&events, "a", "new").await;
    // Declaring an existing collection again does not replace it, so the watch reports the changes before and after that.
    events.declare(Declaration::new().description("events")).await.unwrap();
    put(&events, "b", "new").await;
    let mut watch = start_watch(events.watch(&json!({})).unwrap().after(before)).await;
    assert_eq!(changes(&mut watch).await, [("a".into(), (document("a", "new"), None))]);
    assert_eq!(changes(&mut watch).await, [("b".into(), (document("b", "new"), None))]);
    events.drop().await.unwrap();
    let name = format!("{service}.events");
    let missing = |error: Error| matches!(error, Error::NotFound { name: of, .. } if of == name);
    assert!(missing(end(watch).await));
    assert!(missing(events.watch(&json!({})).unwrap().start().await.unwrap_err()));
    // A watch from an old revision follows the collection that had the name then, and ends where it was dropped.
    let other = recreate_and_watch(client, &service, before).await;
    assert!(missing(end(other).await));
}

/// Creates the collection again, and watches it from a revision at which a dropped collection had the same name.
async fn recreate_and_watch(client: &Client, service: &str, before: u64) -> Watch {
    let events = client.broker(service).collection("events");
    events.declare(Declaration::new()).await.unwrap();
    let mut watch = start_watch(events.watch(&json!({})).unwrap().after(before)).await;
    assert_eq!(changes(&mut watch).await.len(), 1);
    assert_eq!(changes(&mut watch).await.len(), 1);
    watch
}

async fn a_watch_ends_when_its_grant_is_revoked(client: &Client) {
    let (owner, events) = collection(client, Declaration::new()).await;
    let reader = service();
    let foreign = client.broker(&reader).collection(format!("{owner}.events"));
    denied(foreign.watch(&json!({})).unwrap().start().await.map(|_| ()));
    events.grant_access(&reader, Permission::Write, "to test", None).await.unwrap();
    // Progress events are so rare here that only the revocation itself can end the watch in time.
    let rarely = Duration::from_millis(limits::WATCH_PROGRESS_MAX_MS);
    let mut watch = foreign.watch(&json!({})).unwrap().progress(rarely).start().await.unwrap();
    put(&events, "a", "new").await;
    assert_eq!(changes(&mut watch).await.len(), 1);
    // Reducing the grant to `Read` does not end the watch.
    events.grant_access(&reader, Permission::Read, "to test", None).await.unwrap();
    put(&events, "b", "new").await;
    assert_eq!(changes(&mut watch).await.len(), 1);
    let mut own = start_watch(events.watch(&json!({})).unwrap()).await;
    events.revoke(&reader).await.unwrap();
    let revoked = end(watch).await;
    assert!(matches!(&revoked, Error::PermissionDenied(reason) if reason.contains(&reader)), "{revoked}");
    put(&events, "c", "new").await;
    assert_eq!(changes(&mut own).await.len(), 1);
    denied(foreign.watch(&json!({})).unwrap().start().await.map(|_| ()));
}

async fn an_invalid_document_watch_is_refused(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    for (filter, named) in [(json!({"a": {"$near": 1}}), "filter.a"), (json!([]), "filter")] {
        let field = invalid_field(events.watch(&filter).unwrap().start().await.map(|_| ()));
        assert!(field.starts_with(named), "{field}");
    }
    let nameless = client.broker(service()).collection("a/b");
    assert_eq!(invalid_field(nameless.watch(&json!({})).unwrap().start().await.map(|_| ())), "collection");
    let future = events.watch(&json!({})).unwrap().after(u64::MAX);
    assert_eq!(invalid_field(future.start().await.map(|_| ())), "after_revision");
}

cases! {
    real_time:
    a_filtered_watch_sees_only_matching_documents,
    a_large_change_is_delivered_when_the_rest_of_its_transaction_is_filtered,
    the_initial_state_is_sent_in_parts_however_selective_the_filter,
    a_watch_begins_before_its_collection_and_ends_with_it,
    a_watch_ends_when_its_grant_is_revoked,
    an_invalid_document_watch_is_refused,
}
