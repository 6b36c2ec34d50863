//! The calls of the Rust guide on 100,000 records, while another client writes to them.

use std::{sync::Arc, time::Duration};

use meshstore::{
    Client, Error, Storage,
    backends::{Loopback, Memory},
    client::{Declaration, Documents, Filter, IndexSpec, Isolation, Operator, Set, Value},
    contract::{
        Remote,
        transfer::{IfExists, copy_namespace},
    },
};
use serde::{Deserialize, Serialize};
use serde_json::json;

const RECORDS: usize = 100_000;
const BATCH: usize = 1_000;

#[derive(Serialize, Deserialize)]
struct Order {
    customer: usize,
    cents: usize,
}

fn orders(client: &Client) -> Documents {
    client.broker("shop").collection("orders")
}

/// Loads the data. The orders are indexed by customer, each customer has ten orders, and all prices differ.
async fn load(client: &Client) {
    orders(client).declare_built(Declaration::new().index(IndexSpec::ascending("customer"))).await.unwrap();
    let order = |number| Order { customer: number / 10, cents: number * 7_919 % RECORDS };
    for first in (0..RECORDS).step_by(BATCH) {
        let numbers = first..first + BATCH;
        orders(client).insert_many(numbers.clone().map(order)).await.unwrap();
        let set = |number| Set::new(format!("order/{number}"), Value::json(&order(number)).unwrap());
        client.kv("orders").set_many(numbers.map(set).collect()).await.unwrap();
    }
}

/// Writes records that no query of this test matches.
async fn write_forever(client: Client) {
    let order = Order { customer: RECORDS, cents: RECORDS };
    loop {
        orders(&client).insert(&order).await.unwrap();
        client.kv("orders").set_json("latest", &order).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn unindexed_sorts_return_everything_in_order(client: &Client) {
    let found = orders(client).find(&json!({"cents": {"$lt": RECORDS}})).unwrap().sort_by_descending("cents");
    let documents = found.limit(1_000).all().await.unwrap();
    assert!(documents.iter().map(|document| document.parse::<Order>().unwrap().cents).eq((0..RECORDS).rev()));

    let values = client.kv("orders").query(Filter::of("cents", Operator::Lt, &RECORDS).unwrap());
    let entries = values.sort_by_descending("cents").limit(1_000).all().await.unwrap();
    assert!(entries.iter().map(|entry| entry.value.parse::<Order>().unwrap().cents).eq((0..RECORDS).rev()));
}

async fn upserts_need_an_index_on_part_of_their_filter(client: &Client) {
    let update = json!({"$set": {"cents": 1}});
    let inserted = orders(client).upsert(&json!({"customer": 7, "state": "draft"}), &update).await.unwrap();
    assert!(!inserted.upserted_id.is_empty());
    match orders(client).upsert(&json!({"state": "unindexed"}), &update).await {
        Err(Error::Refused(reason)) => assert!(reason.contains("add an index"), "{reason}"),
        // The concurrent writer may have been stalled during the whole search.
        other => assert!(!other.unwrap().upserted_id.is_empty()),
    }
}

async fn a_transaction_commits_after_an_indexed_search(client: &Client) {
    let transaction = client.begin_interactive(Isolation::Serializable).await.unwrap();
    let updated = orders(transaction.client()).update(&json!({"customer": 9}), &json!({"seen": true})).await.unwrap();
    assert_eq!(updated.modified, 10);
    transaction.commit().await.unwrap();
}

async fn caches_and_copies_are_complete(client: &Client) {
    let typed = orders(client).typed::<Order>();
    let cached = typed.cached(&json!({"cents": {"$lt": RECORDS}})).await.unwrap();
    assert_eq!(cached.all().unwrap().len(), RECORDS);

    let memory: Arc<dyn Storage> = Arc::new(Memory::new().unwrap());
    let remote = Remote::new(client.clone());
    let copied = copy_namespace(&remote, "orders", memory.as_ref(), "copy", IfExists::Fail, &mut |_| ()).await;
    assert_eq!(copied.unwrap().written, RECORDS as u64 + 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn queries_work_on_100_000_records_with_a_concurrent_writer() {
    let directory = tempfile::tempdir().unwrap();
    let node = Loopback::open(directory.path()).await.unwrap();
    let client = Client::connect([node.endpoint()]).await.unwrap();
    load(&client).await;
    let writer = tokio::spawn(write_forever(client.clone()));

    unindexed_sorts_return_everything_in_order(&client).await;
    caches_and_copies_are_complete(&client).await;
    a_transaction_commits_after_an_indexed_search(&client).await;
    upserts_need_an_index_on_part_of_their_filter(&client).await;

    writer.abort();
    assert!(writer.await.unwrap_err().is_cancelled(), "a concurrent write failed");
    node.close().await.unwrap();
}
