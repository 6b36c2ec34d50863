//! Nodes that are stopped gracefully and started again.

use meshstore::client::{NamespaceSettings, Set, Value};
use meshstore_test_support::processes::{Cluster, EAGER, Settings, http_get, http_post, until};

use crate::cluster::support::{load::Load, verify::verify_data};

/// Bytes of each value.
const BYTES: usize = 200;
/// Log messages of a start: the index was reused, the node had been killed, the index was rebuilt.
const SCANNED: &str = "scanned the index";
const KILLED: &str = "the node was not shut down cleanly";
const BUILT: &str = "built the index";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_rolling_restart_loses_and_refuses_nothing() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    let mut handed_over = 0;
    for id in [1, 2, 3, 0] {
        load.more(300).await;
        let leader = cluster.leader().await;
        // In the last round (0), stops the current leader.
        let id = if id == 0 { leader } else { id };
        assert!(cluster.node(id).terminate().await.success());
        let log = cluster.node(id).log();
        assert!(!log.contains("were still"), "calls or writes were cut off: {log}");
        if id == leader {
            handed_over += 1;
            assert!(log.contains("transferring leadership"), "{log}");
            assert_ne!(cluster.leader().await, id);
        }
        load.more(300).await;
        cluster.node(id).start();
        cluster.node(id).ready().await;
    }
    assert!(handed_over > 0);
    let ledger = load.finish().await;
    assert!(ledger.failures().is_empty(), "{:?}", ledger.failures());
    verify_data(&cluster, &ledger, BYTES).await;
}

/// A new leader does not yet know its followers' log positions, but must still transfer leadership when it is stopped.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_stopped_right_after_its_election_transfers_leadership() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let client = cluster.client();
    for _ in 0..4 {
        let next = cluster.follower().await;
        client.cluster().transfer_leadership(next).await.unwrap();
        assert!(cluster.node(next).terminate().await.success());
        let log = cluster.node(next).log();
        assert!(log.contains("transferring leadership"), "{log}");
        cluster.node(next).start();
        cluster.node(next).ready().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_is_scanned_and_reused_after_a_clean_stop_and_after_a_kill() {
    let mut cluster = Cluster::start(3, EAGER).await;
    let client = cluster.client();
    client.namespaces().create("dropped", "{}", NamespaceSettings::default()).await.unwrap();
    client.kv("dropped").set(Set::new("key", Value::Json("1".into()))).await.unwrap();
    let mut load = Load::start(&cluster, BYTES);
    load.more(1_000).await;
    let ledger = load.finish().await;
    for node in &cluster.nodes {
        until("a flush", async || node.metric("flushed_index").await.filter(|index| *index > 0)).await;
    }
    // Unfinished removals from the index must not be mistaken for the result of a kill.
    client.namespaces().delete("dropped", true).await.unwrap();
    cluster.terminate_all().await;
    cluster.start_all().await;
    for node in &cluster.nodes {
        node.verified().await;
        let log = node.log();
        assert!(log.contains(SCANNED) && !log.contains(KILLED) && !log.contains(BUILT), "node {}: {log}", node.id);
    }
    verify_data(&cluster, &ledger, BYTES).await;
    cluster.kill_all();
    cluster.start_all().await;
    for node in &cluster.nodes {
        node.verified().await;
        let log = node.log();
        assert!(
            log.contains(SCANNED) && log.contains(KILLED) && !log.contains("is damaged"),
            "node {}: {log}",
            node.id
        );
    }
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_clients_do_not_see_the_state_from_before_a_restart() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let id = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|other| *other != id).collect();
    let address = cluster.node(id).client.clone();
    let keys = cluster.client().kv("etcd");
    let read = async || {
        let response = http_post(&address, "/v3/kv/range", r#"{"key": "aw==", "serializable": true}"#).await;
        response.filter(|(code, _)| *code == 200).map(|(_, body)| body)
    };
    keys.set_json("k", &1).await.unwrap();
    cluster.node(id).kill();
    keys.set_json("k", &2).await.unwrap();

    others.iter().for_each(|other| cluster.node(*other).kill());
    cluster.node(id).start();
    until("the client address", async || http_get(&address, "/livez").await).await;
    assert_eq!(read().await, None);
    others.iter().for_each(|other| cluster.node(*other).start());
    assert!(until("an answer", read).await.contains(r#""version":"2""#));

    // Once the node has caught up, it serves this read without a quorum.
    cluster.node(id).ready().await;
    others.iter().for_each(|other| cluster.node(*other).kill());
    assert!(until("an answer without a quorum", read).await.contains(r#""version":"2""#));
}
