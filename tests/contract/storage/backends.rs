//! Runs the cases on a cluster, in memory and on an embedded node, and tests what is special about the last two.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, sync::Arc, time::Duration};

use meshstore::{
    Cause, Client, Error, Storage,
    backends::{Embedded, Memory},
    client::Value,
    contract::{CreateNamespaceOptions, ListOptions, NamespaceSettings, Remote, SetEntry, Version},
};
use meshstore_api::model::Principal;
use meshstore_platform::config::{Config, Flags};
use meshstore_test_support::nodes::Nodes;

use super::{Through, cases, storage_tests};
use crate::contract::harness::{Case, block_on, with_cluster, with_nodes};

fn json(text: &str) -> Value {
    Value::Json(text.into())
}

/// Asserts that only the owner can read the files below a directory. sled's settings and page table hold no data.
pub(super) fn assert_private(directory: &Path) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let metadata = entry.metadata().unwrap();
        let name = entry.file_name().into_string().unwrap();
        if metadata.is_dir() {
            assert_private(&entry.path());
        } else if name != "conf" && !name.starts_with("snap.") {
            assert_eq!(metadata.permissions().mode() & 0o777, 0o600, "{}", entry.path().display());
        }
    }
}

/// Writes the data that [`assert_preserved`] checks.
pub(super) async fn write(storage: &dyn Storage) {
    let settings = NamespaceSettings { history: 3, max_entries: 10, max_bytes: 0 };
    let options =
        CreateNamespaceOptions { metadata: Some("{\"owner\":\"ops\"}".into()), settings, ..Default::default() };
    storage.create_namespace("kept", options).await.unwrap();
    let entry = SetEntry { metadata: Some("{\"a\":1}".into()), ..SetEntry::new("k", json("1")) };
    storage.set_many(vec![entry, SetEntry::new("l", json("2"))], "kept".into()).await.unwrap();
    storage.set("k", json("2"), "kept".into()).await.unwrap();
    assert!(storage.delete("l", "kept".into()).await.unwrap());
    storage.set("gone", json("1"), "dropped".into()).await.unwrap();
    assert!(matches!(storage.clear("".into()).await, Err(Error::InvalidArgument { .. })));
    storage.clear("dropped".into()).await.unwrap();
}

/// Asserts that the data of [`write`] is unchanged: values, metadata, older versions, and limits.
pub(super) async fn assert_preserved(storage: &dyn Storage) {
    let shown = storage.show_namespace("kept").await.unwrap();
    assert_eq!((shown.settings.history, shown.settings.max_entries, shown.entries), (3, 10, 1));
    assert_eq!(shown.metadata.value, "{\"owner\":\"ops\"}");
    let metadata = storage.get_metadata("k", "kept".into()).await.unwrap();
    assert_eq!((metadata.version, metadata.attributes.as_deref()), (2, Some("{\"a\":1}")));
    assert_eq!(storage.history("k", "kept".into()).await.unwrap().len(), 2);
    let history = storage.history("l", "kept".into()).await.unwrap();
    assert!(matches!(history[..], [Version::Deleted { .. }, Version::Value(_)]), "{history:?}");
    assert_eq!(storage.count("dropped".into()).await.unwrap(), 0);
    let status = storage.get_status().await.unwrap();
    assert_eq!((status.healthy, status.entries, status.namespaces), (true, 1, 3));
}

fn unavailable(error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. })
}

/// Asserts that all calls on a closed store fail.
pub(super) async fn is_closed(storage: &dyn Storage) {
    assert!(unavailable(&storage.get("k", "kept".into()).await.unwrap_err()));
    assert!(unavailable(&storage.set("k", json("3"), "kept".into()).await.unwrap_err()));
    assert!(unavailable(&storage.count("kept".into()).await.unwrap_err()));
}

storage_tests!(memory, cases::all_namespaces_are_cleared_at_once);
storage_tests!(embedded, cases::all_namespaces_are_cleared_at_once);
storage_tests!(on_cluster);

fn memory(case: Case<Through>) {
    block_on(async { case(&Through(Arc::new(Memory::new().unwrap()))).await });
}

fn embedded(case: Case<Through>) {
    block_on(async {
        let home = tempfile::tempdir().unwrap();
        let node = Embedded::open(&home.path().join("data")).await.unwrap();
        case(&Through(Arc::new(node.clone()))).await;
        node.close().await.unwrap();
    });
}

fn on_cluster(case: Case<Through>) {
    block_on(with_cluster(async |client| case(&Through(Arc::new(Remote::new(client)))).await));
}

/// Not one of the common cases, which may run against a cluster with data that somebody needs.
#[tokio::test(flavor = "multi_thread")]
async fn all_namespaces_of_a_cluster_are_cleared_at_once() {
    with_nodes(Nodes::start(1, "memory").await, async |client| {
        cases::all_namespaces_are_cleared_at_once(&Through(Arc::new(Remote::new(client)))).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_record_their_writer() {
    let storage = Memory::new().unwrap();
    storage.set("k", json("1"), Default::default()).await.unwrap();
    assert_eq!(storage.get_metadata("k", Default::default()).await.unwrap().principal, "anonymous");
    let billing = storage.clone().with_principal(Principal::Service("billing".into()));
    billing.set("k", json("2"), Default::default()).await.unwrap();
    assert_eq!(storage.get_metadata("k", Default::default()).await.unwrap().principal, "service/billing");
    assert!(!storage.properties().is_durable);
}

/// All pages of a list show one revision, although its values are overwritten meanwhile and old versions are freed.
#[tokio::test(flavor = "multi_thread")]
async fn a_list_in_memory_shows_one_revision_under_writes() {
    let storage = Memory::new().unwrap();
    let sets = |text: &'static str| (0..1_000).map(move |n| SetEntry::new(format!("{n:04}"), json(text))).collect();
    storage.set_many(sets("0"), "n".into()).await.unwrap();
    let mut keys = Vec::new();
    let mut cursor = String::new();
    let mut revision = 0;
    loop {
        let options = ListOptions { limit: Some(100), cursor, ..ListOptions::from("n") };
        let page = storage.list(options).await.unwrap();
        assert!(revision == 0 || revision == page.revision);
        revision = page.revision;
        keys.extend(page.items);
        cursor = page.next_cursor;
        if cursor.is_empty() {
            break;
        }
        for _ in 0..3 {
            storage.set_many(sets("1"), "n".into()).await.unwrap();
        }
        storage.delete_many(keys.iter().map(|key| key.as_str().into()).collect(), "n".into()).await.unwrap();
    }
    assert_eq!(keys.len(), 1_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_node_persists_everything_and_is_exclusive() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    let node = Embedded::open(&data).await.unwrap();
    write(&node).await;
    let Err(fault) = Embedded::open(&data).await else { panic!("two nodes have one directory") };
    assert!(fault.to_string().contains("another process"), "{fault}");
    node.close().await.unwrap();
    is_closed(&node).await;
    node.close().await.unwrap();
    assert_private(&data);
    let again = Embedded::open(&data).await.unwrap();
    assert_preserved(&again).await;
    again.close().await.unwrap();
    let text = "[cluster]\nname = \"test\"\n[[node]]\nid = 1\nclient = \"127.0.0.1:1\"\npeer = \"127.0.0.1:2\"\nhttp = \
                \"127.0.0.1:3\"\n[[node]]\nid = 2\nclient = \"127.0.0.1:4\"\npeer = \"127.0.0.1:5\"\nhttp = \"127.0.0.1:6\"\n";
    let flags = Flags { node: Some(1), data_dir: Some(data), ..Flags::default() };
    let two = Config::parse(text, "two.toml".as_ref(), &flags).unwrap();
    let Err(fault) = Embedded::start(two).await else { panic!("it is not alone") };
    assert!(fault.to_string().contains("2 nodes"), "{fault}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_peers_cannot_be_embedded() {
    let nodes = Nodes::start(3, "sled").await;
    // Waits until all nodes are ready: one that is stopped while it starts may keep its directory locked for a moment.
    for endpoint in &nodes.endpoints {
        Client::builder().endpoints([endpoint]).deadline(Duration::from_secs(30)).connect().await.unwrap();
    }
    let home = nodes.stop_and_keep().await;
    let Err(fault) = Embedded::open(&home.path().join("node-1")).await else { panic!("it is not alone") };
    assert!(fault.to_string().contains("has other nodes ([2, 3])"), "{fault}");
    let Err(fault) = Embedded::open(&home.path().join("node-2")).await else { panic!("it is another node's") };
    assert!(fault.to_string().contains("belongs to node 2, not 1"), "{fault}");
}

/// An embedded node and `meshstore serve` use the same files, so each can open the data of the other.
#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_node_can_be_served_and_the_other_way_round() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    let node = Embedded::open(&data).await.unwrap();
    write(&node).await;
    node.close().await.unwrap();
    let served = Nodes::serve(&data).await;
    let client = served.client().deadline(Duration::from_secs(30)).connect().await.unwrap();
    let remote = Remote::new(client);
    assert_preserved(&remote).await;
    remote.set("served", json("1"), "kept".into()).await.unwrap();
    drop(remote);
    served.stop().await;
    let node = Embedded::open(&data).await.unwrap();
    assert_eq!(node.get("served", "kept".into()).await.unwrap().value, json("1"));
    node.close().await.unwrap();
}

#[tokio::test]
async fn the_capacity_of_a_memory_store_counts_the_values_of_all_namespaces() {
    let storage = Memory::with_capacity(2).unwrap();
    let set = async |namespace: &str| storage.set("k", json("1"), namespace.into()).await;
    for namespace in ["a", "b", "b"] {
        set(namespace).await.unwrap();
    }
    assert_eq!(set("c").await.unwrap_err().cause(), Cause::Quota);
    storage.delete("k", "a".into()).await.unwrap();
    set("c").await.unwrap();
}
