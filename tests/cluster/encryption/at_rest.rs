//! No file of an encrypted node contains a plaintext value.

use meshstore_test_support::{
    keys::KeyFile,
    processes::{Cluster, EAGER, Settings, until},
};

use super::{
    configure, expect, home, key_file_line,
    marks::{self, Found},
    start, succeed,
};
use crate::cluster::{backups::restore::key, support::verify::settle};

/// Writes all marker values, has them flushed and sent to node 3 in a snapshot, and kills the nodes.
async fn crashed_cluster(keys: Option<&KeyFile>) -> Cluster {
    // The segment is large enough to keep the purged entries.
    let mut cluster = start(3, Settings { raft: "keep_entries = 100\nsegment_mib = 64\n", ..EAGER }, keys).await;
    succeed(&cluster, "m history keep route --max-age 1d");
    cluster.node(3).kill();
    marks::write_all(&cluster).await;
    let client = cluster.client();
    let written = cluster.nodes[0].status(false).await.unwrap().applied_index;
    for node in &cluster.nodes[..2] {
        until("a purge of the log", async || {
            client.state().put("filler", vec![7; 100_000]).await.unwrap();
            node.status(false).await.filter(|status| status.purged_index > written)
        })
        .await;
    }
    cluster.start_all().await;
    settle(&cluster).await;
    assert!(cluster.node(3).log().contains("receiving a snapshot"));
    // Only a graceful stop guarantees that sled has written its values.
    assert!(cluster.node(2).terminate().await.success());
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn without_encryption_the_search_finds_every_mark() {
    let cluster = crashed_cluster(None).await;
    let found: Vec<Found> = cluster.nodes.iter().map(|node| Found::within(&node.data, None)).collect();
    found.iter().for_each(|found| found.assert_only(marks::all_names()));
    for part in [".log", ".base", "index-"] {
        assert!(found.iter().any(|found| found.is_in(part)), "{part}: {found:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_encryption_only_the_keys_find_a_mark() {
    let keys = KeyFile::generate();
    let mut cluster = crashed_cluster(Some(&keys)).await;
    for node in &cluster.nodes {
        Found::within(&node.data, None).assert_none();
        Found::within(&node.data, Some(&keys)).assert_only(marks::all_names());
    }
    assert!(Found::within(&cluster.nodes[0].data, Some(&keys)).is_in(".log"));
    cluster.start_all().await;
    settle(&cluster).await;
    for node in &cluster.nodes {
        expect(&cluster, &format!("m state get s --endpoints {}", node.client), 0, &marks::mark("state"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_encrypted_unless_plaintext_is_requested() {
    let keys = KeyFile::generate();
    let mut cluster = start(1, Settings::default(), Some(&keys)).await;
    succeed(&cluster, &format!("m state put s {}", marks::mark("state")));
    expect(&cluster, "m backup create refused", 5, "--recipient or --unencrypted");
    let recipient = key(&home(&cluster).join("identity"));
    succeed(&cluster, &format!("m backup create sealed --recipient {recipient}"));
    // Restores under a different key: a backup does not depend on the node's keys.
    let other_keys = KeyFile::generate();
    configure(&cluster, Some(&key_file_line(&other_keys)));
    succeed(&cluster, "m backup restore sealed --identity identity --config $TOML --data restored");
    succeed(&cluster, "m backup verify sealed --identity identity --restore; m backup create plain --unencrypted");
    cluster.kill_all();
    for directory in ["sealed", "restored", "node-1"] {
        Found::within(&home(&cluster).join(directory), None).assert_none();
    }
    Found::within(&home(&cluster).join("plain"), None).assert_only(["state"]);
    cluster.node(1).data = home(&cluster).join("restored");
    cluster.start_all().await;
    expect(&cluster, "m state get s", 0, &marks::mark("state"));
}
