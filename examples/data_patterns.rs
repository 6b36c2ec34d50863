//! Common uses of the data broker, a function for each:
//!
//! ```text
//! cargo run --example data_patterns                                     # starts a node for the example
//! cargo run --example data_patterns -- 127.0.0.1:7401                   # uses a running cluster
//! ```
//!
//! A time series, an event log with replay, a cache with expiring entries, a collection shared by two services, bulk inserts,
//! pagination, and documents of several schema versions.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs, unreachable_pub, reason = "an example")]

use std::{
    error::Error as Problem,
    io::Write,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use meshstore::{
    Client,
    backends::Loopback,
    client::{DataClient, DataClientError, DataQuery, Declaration, Event, IndexSpec, Permission, SortField, Watched},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

type Done = Result<(), Box<dyn Problem + Send + Sync>>;

#[tokio::main]
async fn main() -> Done {
    if let Some(endpoint) = std::env::args().nth(1) {
        return run(&Client::connect([endpoint]).await?, &mut std::io::stdout()).await;
    }
    let directory = tempfile::tempdir()?;
    let node = Loopback::open(directory.path()).await?;
    run(&Client::connect([node.endpoint()]).await?, &mut std::io::stdout()).await?;
    Ok(node.close().await?)
}

pub async fn run(client: &Client, out: &mut (dyn Write + Send)) -> Done {
    time_series(client, out).await?;
    event_log(client, out).await?;
    cache(client, out).await?;
    sharing(client, out).await?;
    bulk(client, out).await?;
    pages(client, out).await?;
    versions(client, out).await
}

/// Readings indexed by sensor and time: one index serves the query "the last minutes of this sensor", already sorted.
/// Each reading is deleted 30 days after it was written.
async fn time_series(client: &Client, out: &mut (dyn Write + Send)) -> Done {
    let readings = client.broker("weather").collection("readings");
    let by_sensor = IndexSpec::of([SortField::ascending("sensor"), SortField::descending("at")]);
    readings.declare(Declaration::new().index(by_sensor).ttl(Duration::from_secs(30 * 24 * 3_600))).await?;
    readings.delete(&json!({})).await?;
    let all = (0..120).map(|minute| {
        json!({ "sensor": if minute % 2 == 0 { "roof" } else { "cellar" }, "at": format!("12:{:02}:{:02}", minute / 2, minute % 2), "celsius": 10 + minute / 12 })
    });
    readings.insert_many(all).await?;
    let last = readings.find(&json!({ "sensor": "roof", "at": { "$gte": "12:50" } }))?.sort_by_descending("at");
    let found = last.clone().page().await?.items;
    let sum: u64 = found.iter().map(|reading| reading.parse::<Value>().unwrap()["celsius"].as_u64().unwrap()).sum();
    let read = last.explain().await?.explanation.values_examined;
    writeln!(
        out,
        "time series: {} readings since 12:50, {} degrees on average; {read} were read",
        found.len(),
        sum / found.len() as u64
    )?;
    Ok(())
}

/// An append-only collection of events. A consumer first reads all events, then watches for changes after the revision of that
/// read, so it misses no event and sees none twice.
async fn event_log(client: &Client, out: &mut (dyn Write + Send)) -> Done {
    let data = DataClient::new(client.clone(), "orders");
    data.request_collection("events", None, Some(vec![IndexSpec::ascending("number")])).await?;
    data.delete("events", &json!({})).await?;
    let happened =
        async |number: u32, what: &str| data.insert("events", &json!({ "number": number, "what": what })).await;
    happened(1, "ordered").await?;
    happened(2, "paid").await?;
    let mut state = Vec::new();
    let events = data.collection("events");
    let replayed = events.find(&json!({}))?.sort_by("number").page().await?;
    state.extend(replayed.items.iter().map(|event| event.parse::<Value>().unwrap()["what"].clone()));
    happened(3, "sent").await?;
    let mut watch = events.watch(&json!({}))?.after(replayed.revision).start().await?;
    while state.len() < 3 {
        if let Event::Changes { changes, .. } = watch.next().await? {
            for change in changes {
                let Watched::Document { now: Some(event), .. } = change else { continue };
                state.push(event.parse::<Value>()?["what"].clone());
            }
        }
    }
    writeln!(out, "event log: replayed {}, then followed: {}", replayed.items.len(), Value::from(state))?;
    Ok(())
}

/// Caches the results of expensive calls. Entries expire an hour after they were written.
async fn cache(client: &Client, out: &mut (dyn Write + Send)) -> Done {
    let cache = client.broker("prices").collection("cache");
    cache.declare(Declaration::new().ttl(Duration::from_secs(3_600))).await?;
    cache.delete(&json!({})).await?;
    let asked = AtomicU32::new(0);
    let get = async |key: &str| {
        match cache.get(key).await {
            Ok(known) => return Ok::<Value, meshstore::Error>(known.parse::<Value>()?["value"].clone()),
            Err(meshstore::Error::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
        let value = json!(100 + asked.fetch_add(1, Ordering::Relaxed));
        // `upsert`, because another caller may have stored the same entry meanwhile.
        cache.upsert(&json!({ "_id": key }), &json!({ "$set": { "value": value } })).await?;
        Ok(value)
    };
    let prices = [get("tea").await?, get("coffee").await?, get("tea").await?];
    writeln!(out, "cache: {} for 3 questions, {} of them expensive", json!(prices), asked.into_inner())?;
    // For frequent reads, the client can keep a copy in memory, which follows the changes of the collection.
    let nearby = cache.typed::<Value>().cached(&json!({})).await?;
    let written = cache.replace("tea", &json!({ "value": 90 })).await?;
    nearby.at_least(written.revision).await?;
    writeln!(out, "  in memory: tea is {} now", nearby.get("tea")?.unwrap()["value"])?;
    Ok(())
}

/// A collection belongs to the service that created it. Other services need a grant from the owner to read or write it.
async fn sharing(client: &Client, out: &mut (dyn Write + Send)) -> Done {
    let shop = DataClient::new(client.clone(), "shop");
    let reports = DataClient::new(client.clone(), "reports");
    shop.request_collection("sales", None, None).await?;
    shop.delete("sales", &json!({})).await?;
    shop.revoke_access("sales", "reports").await?;
    shop.insert("sales", &json!({ "item": "tea", "cents": 250 })).await?;
    let denied = reports.query("shop.sales", DataQuery::default()).await;
    assert!(matches!(denied, Err(DataClientError::PermissionDenied { .. })));
    shop.grant_access("sales", "reports", Permission::Read).await?;
    let sales = reports.query("shop.sales", DataQuery::default()).await?;
    let denied = reports.insert("shop.sales", &json!({})).await.unwrap_err();
    writeln!(out, "sharing: reports sees {} sale of shop; to add one: {denied}", sales.len())?;
    Ok(())
}

/// Inserts many documents with one call: `insert_many` inserts all or none; `insert_each` inserts those that it can, and returns
/// an error for each of the others.
async fn bulk(client: &Client, out: &mut (dyn Write + Send)) -> Done {
    let users = client.broker("accounts").collection("users");
    users.declare(Declaration::new().index(IndexSpec::ascending("email").unique())).await?;
    users.delete(&json!({})).await?;
    users
        .insert_many((0..1_000).map(|n| json!({ "_id": format!("u{n:04}"), "email": format!("{n}@example.org") })))
        .await?;
    let more = [json!({ "email": "new@example.org" }), json!({ "email": "7@example.org" })];
    let results = users.insert_each(&more).await?;
    let refused = results.iter().find(|one| !one.error.is_empty()).unwrap();
    writeln!(out, "bulk: {} users; one was refused: {}", users.count(&json!({})).await?, refused.error)?;
    Ok(())
}

/// Reads a result page by page. All pages show the revision of the first one, even if documents change in between.
async fn pages(client: &Client, out: &mut (dyn Write + Send)) -> Done {
    let users = client.broker("accounts").collection("users");
    let mut cursor = String::new();
    let mut sizes = Vec::new();
    loop {
        let page =
            users.find(&json!({ "email": { "$gte": "9" } }))?.sort_by("email").limit(50).cursor(cursor).page().await?;
        sizes.push(page.items.len());
        users.delete(&json!({ "_id": "u0999" })).await?;
        cursor = page.next_cursor;
        if cursor.is_empty() {
            break;
        }
    }
    writeln!(out, "pages: {sizes:?}, though one was deleted behind the first")?;
    Ok(())
}

/// Each document names its schema version. Old documents stay readable, since missing fields get defaults, and can be upgraded
/// later.
#[derive(Debug, Serialize, Deserialize)]
struct Profile {
    #[serde(default = "first")]
    schema_version: u32,
    name: String,
    /// Since version 2.
    #[serde(default)]
    languages: Vec<String>,
}

fn first() -> u32 {
    1
}

async fn versions(client: &Client, out: &mut (dyn Write + Send)) -> Done {
    let profiles = client.broker("accounts").collection("profiles");
    profiles.declare(Declaration::new()).await?;
    profiles.delete(&json!({})).await?;
    profiles.insert(&json!({ "_id": "ada", "name": "Ada" })).await?;
    let typed = profiles.typed::<Profile>();
    typed.insert(&Profile { schema_version: 2, name: "Bob".into(), languages: vec!["de".into()] }).await?;
    let before: Vec<u32> = typed.all(&json!({})).await?.iter().map(|profile| profile.schema_version).collect();
    let old = json!({ "schema_version": { "$exists": false } });
    profiles.update(&old, &json!({ "$set": { "schema_version": 2, "languages": [] } })).await?;
    let ada = typed.modify("ada", |ada| ada.languages.push("en".into())).await?;
    writeln!(out, "versions: {before:?}, then all are {}; Ada speaks {:?}", ada.schema_version, ada.languages)?;
    Ok(())
}
