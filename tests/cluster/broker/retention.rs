//! Expired documents are archived before they are deleted, even if the leader is killed in between.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use meshstore::client::{Declaration, DocumentRetention, Documents};
use meshstore_test_support::processes::{Cluster, Settings, json as answered, run, text, until};
use serde_json::{Value as Json, json, value::RawValue};

use crate::cluster::{backups::restore::key, support::bucket::Bucket};

/// A backup location next to `cluster.toml`, shared by all nodes.
const KEPT: Settings = Settings { storage: "", raft: "[backup]\nplace = \"kept\"\ntrial_every = 0\n" };
const DOCUMENTS: usize = 4_000;
const YEAR_MS: u64 = 365 * 86_400_000;

fn archives(cluster: &Cluster) -> PathBuf {
    cluster.nodes[0].toml.with_file_name("kept").join("archive")
}

/// The number of files below a directory.
fn files(directory: &Path) -> usize {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.map(|path| if path.is_dir() { files(&path) } else { 1 }).sum()
}

async fn insert(events: &Documents, from: usize, to: usize) {
    for part in (from..to).collect::<Vec<_>>().chunks(1_000) {
        events.insert_many(part.iter().map(|n| json!({ "_id": format!("{n:06}"), "at": "2020-05-01" }))).await.unwrap();
    }
}

fn id(document: &Json) -> String {
    document["_id"].as_str().unwrap().to_owned()
}

/// The ids of all archived documents, read with the CLI, which must exit with `expected_code`.
fn archived(endpoints: &str, expected_code: i32) -> Vec<String> {
    let (code, documents, error) = run(&["--endpoints", endpoints, "data", "archive", "read", "shop.events", "--json"]);
    assert_eq!(code, expected_code, "{error}");
    serde_json::from_str::<Vec<Json>>(&documents).unwrap().iter().map(id).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn an_archived_document_is_never_lost_though_leaders_are_killed() {
    let mut cluster = Cluster::start(3, KEPT).await;
    let events = cluster.client().broker("shop").collection("events");
    events.declare(Declaration::new()).await.unwrap();
    insert(&events, 0, DOCUMENTS).await;
    let retention = DocumentRetention { after_ms: YEAR_MS, field: "at".into(), archive: true };
    events.set_retention(retention).await.unwrap();
    let endpoints = cluster.endpoints().join(",");
    for round in 0..3 {
        // Kills the leader as soon as it has written another archive, before or while it deletes the archived documents.
        let directory = archives(&cluster);
        let before = files(&archives(&cluster));
        let leader = cluster.leader().await;
        until("another archive", async || (files(&directory) > before).then_some(())).await;
        cluster.node(leader).kill();
        let left: BTreeSet<String> = until("the rest to be read", async || {
            let found = events.find(&json!({})).unwrap().all().await.ok()?;
            Some(found.into_iter().map(|document| document.id).collect())
        })
        .await;
        // The command cannot know that the killed node has no archives of its own.
        let archived = archived(&endpoints, 4);
        let somewhere: BTreeSet<&String> = archived.iter().chain(&left).collect();
        assert_eq!(somewhere.len(), DOCUMENTS + round * 1_000, "{} archived, {} left", archived.len(), left.len());
        cluster.node(leader).start();
        cluster.node(leader).ready().await;
        let from = DOCUMENTS + round * 1_000;
        insert(&events, from, from + 1_000).await;
        // Changing the rule starts the next search for expired documents immediately.
        let after_ms = YEAR_MS + round as u64 + 1;
        let retention = DocumentRetention { after_ms, field: "at".into(), archive: true };
        events.set_retention(retention).await.unwrap();
    }
    until("all to be deleted", async || (events.count(&json!({})).await.ok()? == 0).then_some(())).await;
    let archived = archived(&endpoints, 0);
    assert_eq!(archived.iter().collect::<BTreeSet<_>>().len(), DOCUMENTS + 3_000);
    let after = events.retention().await.unwrap();
    assert_eq!((after.deleted, after.archived), (DOCUMENTS as u64 + 3_000, DOCUMENTS as u64 + 3_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn referrers_are_archived_too_and_a_blocked_location_is_reported() {
    let mut cluster = Cluster::new(1, KEPT);
    // A file with this name prevents the node from creating the directory.
    let location = cluster.nodes[0].toml.with_file_name("kept");
    fs::write(&location, "in the way").unwrap();
    cluster.start_all().await;
    let broker = cluster.client().broker("shop");
    let orders = broker.collection("orders");
    let items = broker.collection("items");
    orders.declare(Declaration::new()).await.unwrap();
    let refers = json!({"fields": {"order": {"references": "orders", "onDelete": "cascade"}}});
    items.declare(Declaration::new().schema(&refers)).await.unwrap();
    orders.insert(&json!({"_id": "o", "at": "2020-05-01"})).await.unwrap();
    items.insert_many([json!({"_id": "i", "order": "o"}), json!({"_id": "free"})]).await.unwrap();
    let retention = DocumentRetention { after_ms: YEAR_MS, field: "at".into(), archive: true };
    orders.set_retention(retention).await.unwrap();
    let problem = until("a problem", async || {
        orders.retention().await.ok().map(|after| after.problem).filter(|problem| !problem.is_empty())
    })
    .await;
    assert!(problem.contains("cannot archive them") && problem.contains("kept"), "{problem}");
    assert_eq!((orders.count(&json!({})).await.unwrap(), items.count(&json!({})).await.unwrap()), (1, 2));

    fs::remove_file(&location).unwrap();
    until("both to be deleted", async || {
        orders.retention().await.ok().filter(|after| after.deleted == 2 && after.problem.is_empty())
    })
    .await;
    let endpoints = cluster.endpoints().join(",");
    for (collection, expected) in [
        ("shop.orders", json!([{"_id": "o", "at": "2020-05-01"}])),
        ("shop.items", json!([{"_id": "i", "order": "o"}])),
    ] {
        assert_eq!(answered(&["--endpoints", &endpoints, "data", "archive", "read", collection]), expected);
    }
    // Archives can be read after the collection was deleted. A damaged file causes an error.
    items.drop().await.unwrap();
    let listed = answered(&["--endpoints", &endpoints, "data", "archive", "list", "shop.items"]);
    let name = listed["items"][0]["name"].as_str().unwrap();
    let file = archives(&cluster);
    let file = fs::read_dir(&file).unwrap().next().unwrap().unwrap().path().join("shop.items");
    let file = file.join(format!("{name}.jsonl.zst"));
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    let (code, _, error) = run(&["--endpoints", &endpoints, "data", "archive", "read", "shop.items"]);
    assert!(code == 1 && error.contains(name) && error.contains("damaged"), "{code} {error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn archives_are_encrypted_in_an_object_store() {
    let bucket = Bucket::start().await;
    let home = tempfile::tempdir().unwrap();
    let own = home.path().join("own");
    let location = bucket.location("of/the/mesh");
    let recipient = key(&own);
    let backup = format!("[backup]\nplace = \"{location}\"\ntrial_every = 0\nrecipients = [\"{recipient}\"]\n");
    let mut cluster = Cluster::new(1, Settings { storage: "", raft: backup.leak() });
    cluster.nodes[0].environment = Bucket::credentials().into();
    cluster.start_all().await;
    let events = cluster.client().broker("shop").collection("events");
    events.declare(Declaration::new()).await.unwrap();
    // Documents that do not fit into one response, even compressed.
    let chance =
        |n: u64| (0..40_000u64).map(move |at| format!("{:x}", (at + n).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 33));
    let documents =
        |n: u64| json!({"_id": format!("{n:03}"), "at": "2020-05-01", "text": chance(n << 20).collect::<String>()});
    for n in 0..12 {
        events.insert(&documents(n)).await.unwrap();
    }
    let text_of_lines = "{\n  \"_id\": \"laid out\",\n  \"at\": 1577836800\n}";
    events.insert(&RawValue::from_string(text_of_lines.into()).unwrap()).await.unwrap();
    let retention = DocumentRetention { after_ms: YEAR_MS, field: "at".into(), archive: true };
    events.set_retention(retention).await.unwrap();
    until("all to be deleted", async || events.retention().await.ok().filter(|after| after.archived == 13)).await;

    let endpoints = cluster.endpoints().join(",");
    let read = ["--endpoints", &endpoints, "data", "archive", "read", "shop.events"];
    let listed = answered(&["--endpoints", &endpoints, "data", "archive", "list", "shop.events"]);
    assert!(listed["items"].as_array().unwrap().iter().any(|one| one["bytes"].as_u64() > Some(1 << 20)), "{listed}");
    let (code, _, error) = run(&read);
    assert!(code == 1 && error.contains("name the file that holds its private key with --identity"), "{code} {error}");
    let found = answered(&[&read[..], &["--identity", text(&own)]].concat());
    let mut expected: Vec<Json> = (0..12).map(documents).collect();
    expected.push(json!({"_id": "laid out", "at": 1577836800}));
    assert!(found.as_array().unwrap() == &expected, "{} documents", found.as_array().unwrap().len());
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_deletes_documents_despite_writes_to_their_referrers() {
    let cluster = Cluster::start(1, KEPT).await;
    let broker = cluster.client().broker("shop");
    let orders = broker.collection("orders");
    let items = broker.collection("items");
    orders.declare(Declaration::new()).await.unwrap();
    let refers = json!({"fields": {"order": {"references": "orders", "onDelete": "cascade"}}});
    items.declare(Declaration::new().schema(&refers)).await.unwrap();
    orders.insert_many((0..20).map(|n| json!({"_id": format!("o{n}"), "at": "2020-05-01"}))).await.unwrap();
    orders.insert(&json!({"_id": "new", "at": "2999-01-01"})).await.unwrap();
    items.insert_many((0..20).map(|n| json!({"_id": format!("i{n}"), "order": format!("o{n}")}))).await.unwrap();
    let retention = DocumentRetention { after_ms: YEAR_MS, field: "at".into(), archive: true };
    orders.set_retention(retention).await.unwrap();
    let mut written = 0;
    until("the old ones to go", async || {
        for _ in 0..20 {
            items.insert(&json!({"order": "new"})).await.unwrap();
            written += 1;
        }
        orders.retention().await.ok().filter(|after| after.deleted == 40)
    })
    .await;
    assert_eq!((orders.count(&json!({})).await.unwrap(), items.count(&json!({})).await.unwrap()), (1, written));
    let endpoints = cluster.endpoints().join(",");
    let archived = answered(&["--endpoints", &endpoints, "data", "archive", "read", "shop.items"]);
    assert_eq!(archived.as_array().unwrap().iter().map(id).collect::<BTreeSet<_>>().len(), 20);
}
