//! Nodes with a lot of data serve before they have read all of it, and keep their log short.

use std::fs;

use meshstore_test_support::processes::{Cluster, EAGER, Settings, until};
use rand::{Rng, SeedableRng, rngs::StdRng};

use crate::cluster::support::verify::settle;

const KEYS: u64 = 200;
const VALUE_BYTES: usize = 40_000;

fn value(key: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    StdRng::seed_from_u64(key).fill_bytes(&mut value);
    value
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_found_while_a_node_serves_is_repaired_automatically() {
    let mut cluster = Cluster::start(3, Settings { raft: "keep_mib = 1\nsegment_mib = 1\n", ..EAGER }).await;
    let state = cluster.client().state();
    for key in 0..KEYS {
        state.put(&key.to_string(), value(key)).await.unwrap();
    }
    for node in &cluster.nodes {
        until("a purge of far fewer entries than keep_entries", async || {
            state.put("another flush", "").await.unwrap();
            node.metric("log_purged_index").await.filter(|purged| *purged > KEYS / 2)
        })
        .await;
    }
    cluster.terminate_all().await;
    // Any single file may be a run that an interrupted compaction has merged already, and that is then removed without
    // reading it again. Small files stay intact: they have no map, so the node reads them before it serves.
    let files = fs::read_dir(cluster.nodes[0].data.join("storage")).unwrap().map(|entry| entry.unwrap().path());
    for path in files.filter(|path| *path != path.with_extension("map") && path.with_extension("map").exists()) {
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 4;
        fs::write(&path, bytes).unwrap();
    }
    cluster.start_all().await;
    for node in &cluster.nodes {
        node.verified().await;
        assert!(node.log().contains("reading directly from the files until the index is verified"), "{}", node.log());
        let state = node.pinned().state();
        for key in 0..KEYS {
            assert!(state.get(&key.to_string()).await.unwrap().value == value(key), "{key}");
        }
    }
    let log = cluster.nodes[0].log();
    assert!(log.contains("the node restarts to repair it") && log.contains("the damaged files are set aside"), "{log}");
    settle(&cluster).await;
}
