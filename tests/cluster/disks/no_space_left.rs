//! Disks that another program fills completely: reads and deletes must still work, also after a kill, without any repair.

use meshstore::{Client, Error};
use meshstore_test_support::processes::{Cluster, Settings, until};

use super::full_disk::{cluster_on, short, status_where};
use crate::cluster::support::{
    load::{Load, content},
    verify::verify_data,
};

/// The smallest allowed reserve, with small log segments.
const SMALLEST: Settings =
    Settings { storage: "flush_mib = 1\nflush_after_s = 1\nreserve_mib = 16\n", raft: "segment_mib = 4\n" };
const DISK_MIB: u64 = 96;
const BYTES: usize = 500;
const KEYS: usize = 200;

fn key(number: usize) -> String {
    format!("key-{number}")
}

/// Checks a node with a full disk: it serves reads, accepts and flushes deletes, and refuses all other writes.
async fn check_full(cluster: &Cluster, client: &Client, deletes: std::ops::Range<usize>) {
    status_where(cluster, 1, "the alarm", short).await;
    for number in deletes {
        client.state().delete(&key(number)).await.unwrap();
    }
    assert_eq!(client.state().get(&key(KEYS - 1)).await.unwrap().value, content(&key(KEYS - 1), BYTES));
    let error = client.state().put("more", content("more", BYTES)).await.unwrap_err();
    assert!(matches!(error, Error::ResourceExhausted { .. }), "{error}");
    let node = &cluster.nodes[0];
    node.flushed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_and_starts_on_a_disk_that_is_full_to_the_last_byte() {
    let Some((mounts, mut cluster)) = cluster_on(DISK_MIB, 1, SMALLEST).await else { return };
    let client = cluster.client();
    for number in 0..KEYS {
        client.state().put(&key(number), content(&key(number), BYTES)).await.unwrap();
    }
    mounts[0].fill();
    check_full(&cluster, &client, 0..20).await;
    for (round, kill) in [true, false, true].into_iter().enumerate() {
        if kill {
            cluster.kill_all();
        } else {
            cluster.terminate_all().await;
        }
        // Fills the space that the node has freed when it stopped.
        mounts[0].fill();
        cluster.start_all().await;
        mounts[0].fill();
        let begin = 20 * (round + 1);
        check_full(&cluster, &client, begin..begin + 20).await;
    }
    let process = cluster.nodes[0].process_id();
    mounts[0].relieve();
    until("writes to be taken again", async || client.state().put("more", content("more", BYTES)).await.ok()).await;
    assert_eq!(cluster.nodes[0].process_id(), process);
    let found = client.state().list_all("key-").await.unwrap();
    let mut expected: Vec<String> = (80..KEYS).map(key).collect();
    expected.sort();
    assert_eq!(found.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), expected);
    cluster.terminate_all().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn filling_the_disk_while_a_node_writes_loses_nothing() {
    let Some((mounts, cluster)) = cluster_on(DISK_MIB, 1, SMALLEST).await else { return };
    let mut load = Load::start(&cluster, BYTES);
    for _ in 0..3 {
        load.more(500).await;
        mounts[0].fill();
        status_where(&cluster, 1, "the alarm", short).await;
        mounts[0].relieve();
        status_where(&cluster, 1, "the end of the alarm", |status| !short(status)).await;
    }
    load.more(500).await;
    verify_data(&cluster, &load.finish().await, BYTES).await;
}
