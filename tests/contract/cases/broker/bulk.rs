//! Bulk operations on more documents than fit on a page or into a transaction.

use std::time::Duration;

use meshstore::{
    Client, Error,
    client::{BatchError, BatchProgress, DataClient, DataQuery, Declaration, Documents, IndexSpec},
};
use meshstore_api::limits;
use serde_json::{Value as Json, json};

use super::documents::{collection, service};
use crate::contract::cases::{cases, invalid_field};

/// More documents than one transaction can change.
const MANY: usize = 4_100;

async fn filled(documents: &Documents, many: impl Iterator<Item = Json>) {
    let many: Vec<Json> = many.collect();
    for some in many.chunks(1_000) {
        documents.insert_many(some).await.unwrap();
    }
}

/// The documents do not fit into one response, so the client must make several calls to return as many as requested.
async fn large_documents_are_inserted_and_found_across_several_calls(client: &Client) {
    let service = service();
    let data = DataClient::new(client.clone(), &service);
    data.request_collection("files", None, None).await.unwrap();
    let text = "x".repeat(200 << 10);
    let files: Vec<Json> = (0..30).map(|n| json!({"_id": format!("f{n:02}"), "n": n, "text": text})).collect();
    let results = data.bulk_insert("files", &files).await.unwrap();
    assert!(results.len() == 30 && results.iter().all(Result::is_ok), "{results:?}");
    let ids = async |query: DataQuery| {
        let found = data.query("files", query).await.unwrap();
        found.iter().map(|file| file["n"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(ids(DataQuery::default()).await, (0..30).collect::<Vec<_>>());
    assert_eq!(ids(DataQuery::default().skip(3).limit(20)).await, (3..23).collect::<Vec<_>>());
    assert_eq!(ids(DataQuery::default().sort_desc("n").limit(12)).await, (18..30).rev().collect::<Vec<_>>());
    assert!(ids(DataQuery::default().limit(0)).await.is_empty());
    let all = client.broker(&service).collection("files");
    assert_eq!(all.find(&json!({})).unwrap().limit(20).page().await.unwrap().items.len(), 20);
    // One document is invalid; the others are only too large for a single call, and must be inserted.
    let mixed: Vec<Json> =
        (0..12).map(|n| if n == 7 { json!({"_id": "f01"}) } else { json!({"text": text}) }).collect();
    let refused: Vec<bool> = data.bulk_insert("files", &mixed).await.unwrap().iter().map(Result::is_err).collect();
    assert_eq!(refused.iter().position(|is| *is), Some(7));
    assert_eq!(refused.iter().filter(|is| **is).count(), 1);
}

async fn documents_of_one_insert_keep_their_order(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    let mut ids = Vec::new();
    for part in 0..3 {
        ids.extend(events.insert_many((0..500).map(|n| json!({"n": part * 500 + n}))).await.unwrap());
    }
    assert!(ids.is_sorted() && ids.len() == 1_500);
    let found = events.find(&json!({})).unwrap().all().await.unwrap();
    let numbers: Vec<u64> = found.iter().map(|event| event.parse::<Json>().unwrap()["n"].as_u64().unwrap()).collect();
    assert!(numbers.is_sorted());
}

/// Batches can update and delete any number of documents, each exactly once. A failed update reports its position, and can be
/// resumed there.
async fn many_documents_are_updated_and_deleted_in_batches(client: &Client) {
    let (service, events) = collection(client, Declaration::new().index(IndexSpec::ascending("n"))).await;
    filled(&events, (0..MANY).map(|n| json!({"_id": format!("e{n:05}"), "n": 0, "even": n % 2 == 0}))).await;
    let add = json!({"$inc": {"n": 1}});
    assert_eq!(invalid_field(events.update(&json!({}), &add).await), "documents");
    assert_eq!(invalid_field(events.delete(&json!({})).await), "documents");
    let mut reported = Vec::new();
    let all = events.in_batches(&json!({"n": {"$gte": 0}})).unwrap();
    let done = all.update(&add, |so_far| reported.push(so_far.matched)).await.unwrap();
    let many = MANY as u64;
    assert_eq!(done, BatchProgress { matched: many, modified: many, behind: format!("e{:05}", MANY - 1) });
    assert!(reported.len() > 4 && reported.is_sorted() && reported.last() == Some(&many), "{reported:?}");
    assert_eq!(events.count(&json!({"n": 1})).await.unwrap(), many, "each once");

    // The update fails for one document in the middle.
    events.replace("e02500", &json!({"n": "text", "even": true})).await.unwrap();
    let even = || events.in_batches(&json!({"even": true})).unwrap();
    let BatchError { done, until, error } = even().update(&add, |_| {}).await.unwrap_err();
    assert!(matches!(&error, Error::InvalidArgument { field, .. } if field == "update.n"), "{error:?}");
    assert!(done.behind.as_str() < "e02500" && until.as_str() >= "e02500", "{done:?} {until}");
    assert_eq!(events.count(&json!({"n": 2})).await.unwrap(), done.modified);
    events.replace("e02500", &json!({"n": 1, "even": true})).await.unwrap();
    let rest = even().after(done.behind).update(&add, |_| {}).await.unwrap();
    assert_eq!(done.modified + rest.modified, many / 2);
    assert_eq!(events.count(&json!({"n": 2, "even": true})).await.unwrap(), many / 2);

    // The data client uses such batches by itself.
    let data = DataClient::new(client.clone(), &service);
    assert_eq!(data.update("events", &json!({}), &add).await.unwrap(), many);
    assert_eq!(events.count(&json!({"n": {"$in": [2, 3]}})).await.unwrap(), many);
    assert_eq!(data.delete("events", &json!({})).await.unwrap(), many);
    assert_eq!(events.count(&json!({})).await.unwrap(), 0);
}

/// The size of the batches adapts to large documents.
async fn large_documents_are_changed_in_smaller_batches(client: &Client) {
    let (_, files) = collection(client, Declaration::new()).await;
    let text = "x".repeat(limits::VALUE_BYTES / 2);
    for n in 0..12 {
        files.insert(&json!({"_id": format!("f{n:02}"), "text": text})).await.unwrap();
    }
    assert_eq!(invalid_field(files.update(&json!({}), &json!({"seen": true})).await), "documents");
    let done = files.in_batches(&json!({})).unwrap().update(&json!({"$inc": {"seen": 1}}), |_| {}).await.unwrap();
    assert_eq!((done.matched, done.modified), (12, 12));
    assert_eq!(files.count(&json!({"seen": 1})).await.unwrap(), 12);
}

/// `declare_built` waits until the indexes are built, and returns an error if that fails.
async fn declare_built_waits_for_an_index_and_reports_its_failure(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    filled(&events, (0..1_500).map(|n| json!({"_id": format!("e{n:04}"), "n": n / 2, "one": n}))).await;
    let unique = |field: &str| Declaration::new().index(IndexSpec::ascending(field).unique());
    events.declare_built(unique("one")).await.unwrap();
    let twice = events.insert(&json!({"one": 7})).await;
    assert!(matches!(twice, Err(Error::AlreadyExists { .. })), "{twice:?}");
    match events.declare_built(unique("n")).await {
        Err(Error::Refused(reason)) => {
            assert!(reason.contains("n_1") && reason.contains("e0000 and e0001 have the same"), "{reason}")
        }
        other => panic!("{other:?}"),
    }
    // An index that failed earlier does not affect the wait for another one.
    events
        .declare_built(Declaration::new().index(IndexSpec::descending("one")).ttl(Duration::from_secs(3_600)))
        .await
        .unwrap();
}

/// A node caches the matches of a frequent word. The cache must never affect the results.
async fn a_frequent_word_is_looked_up_once_until_its_index_changes(client: &Client) {
    let (service, notes) = collection(client, Declaration::new().index(IndexSpec::text(["body"]))).await;
    filled(&notes, (0..600).map(|n| json!({"_id": format!("n{n:03}"), "body": "on coffee"}))).await;
    let filter = json!({"$text": {"$search": "coffee"}});
    let search = async |notes: &Documents| {
        let found = notes.find(&filter).unwrap().limit(1).explain().await.unwrap();
        (found.documents[0].id.clone(), found.documents[0].score_millionths, found.explanation.keys_examined)
    };
    let member = client.cluster().members().await.unwrap().members.remove(0).member.unwrap();
    let one_node = client.clone().pin(&member.client_address).unwrap();
    let notes = one_node.broker(&service).collection("events");
    let (best, score, examined) = search(&notes).await;
    assert_eq!((best.as_str(), examined), ("n000", 600));
    assert_eq!(search(&notes).await, (best, score, 0));
    notes.insert(&json!({"_id": "new", "body": "coffee, coffee"})).await.unwrap();
    let (best, _, examined) = search(&notes).await;
    assert_eq!((best.as_str(), examined), ("new", 601));
}

cases! {
    real_time:
    large_documents_are_inserted_and_found_across_several_calls,
    documents_of_one_insert_keep_their_order,
    a_frequent_word_is_looked_up_once_until_its_index_changes,
    many_documents_are_updated_and_deleted_in_batches,
    large_documents_are_changed_in_smaller_batches,
    declare_built_waits_for_an_index_and_reports_its_failure,
}
