//! Situations in which a node must refuse to start. Its error must explain the problem in one sentence, and its data must not
//! change.

use std::{fs, net::TcpListener};

use meshstore_test_support::processes::{Cluster, Settings, assert_unchanged, contents, copy};

use crate::cluster::support::{load::Load, verify::verify_data};

const BYTES: usize = 100;

/// Starts a cluster with one node, writes some data, and stops it gracefully.
pub async fn stopped(settings: Settings) -> (Cluster, crate::cluster::support::load::Ledger) {
    let mut cluster = Cluster::start(1, settings).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let ledger = load.finish().await;
    cluster.terminate_all().await;
    (cluster, ledger)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_another_process_uses() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(50).await;
    // On other ports, so that only the lock of the data directory can keep the second process out.
    let mut second = Cluster::new(1, Settings::default());
    second.nodes[0].data = cluster.nodes[0].data.clone();
    let message = second.nodes[0].refusal(1).await;
    assert_eq!(message, format!("data directory {} is in use by another process", cluster.nodes[0].data.display()));
    load.more(50).await;
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_another_node() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(50).await;
    let ledger = load.finish().await;
    cluster.terminate_all().await;
    let own = cluster.nodes[1].data.clone();
    let other = cluster.nodes[0].data.clone();
    cluster.nodes[1].data = other.clone();
    let before = contents(&other);
    assert_eq!(
        cluster.nodes[1].refusal(1).await,
        format!(
            "this directory belongs to node 1, not 2: {}; give node 2 a data directory of its own",
            other.display()
        )
    );
    assert_unchanged(&before, &other);
    cluster.nodes[1].data = own;
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

/// Also tests node 1, since the node with the lowest id forms new clusters: it must not form a second one.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_directory_under_an_old_id() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    for id in [3, 1] {
        load.more(100).await;
        cluster.node(id).kill();
        let data = cluster.node(id).data.clone();
        let away = data.with_extension("away");
        fs::rename(&data, &away).unwrap();
        for attempt in 0..2 {
            let message = cluster.node(id).refusal(1).await;
            let begin = format!("node {id}'s data directory was wiped or replaced (the cluster knows directory ");
            let end = format!(
                "start it as a new node, with an empty data directory and an id that the cluster has never had; add \
                 the new node to the cluster, and remove node {id} from it"
            );
            assert!(message.starts_with(&begin) && message.ends_with(&end), "attempt {attempt}: {message}");
            load.more(100).await;
        }
        fs::remove_dir_all(&data).unwrap();
        fs::rename(&away, &data).unwrap();
        cluster.node(id).start();
        cluster.node(id).ready().await;
    }
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_without_its_log() {
    let (mut cluster, ledger) = stopped(Settings::default()).await;
    let data = cluster.nodes[0].data.clone();
    let log = data.join("mesh_consensus_log");
    let away = data.with_extension("away");
    fs::rename(&log, &away).unwrap();
    let message = cluster.nodes[0].refusal(1).await;
    assert!(message.starts_with(&format!("{} has lost its log, ", data.display())), "{message}");
    fs::remove_dir_all(&log).unwrap();
    fs::rename(&away, &log).unwrap();
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_with_foreign_files() {
    let mut cluster = Cluster::new(1, Settings::default());
    let data = cluster.nodes[0].data.clone();
    fs::create_dir(&data).unwrap();
    fs::write(data.join("thesis.txt"), "dear to somebody").unwrap();
    let before = contents(&data);
    let message = cluster.nodes[0].refusal(1).await;
    let begin = format!("{} is not empty (1 names, one is \"thesis.txt\") and has no IDENTITY file", data.display());
    assert!(message.starts_with(&begin), "{message}");
    assert_unchanged(&before, &data);
}

/// A node with the data of another cluster starts, but the members refuse it, and it stops with an error.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let mut others = Cluster::start(3, Settings::default()).await;
    others.terminate_all().await;
    cluster.node(2).kill();
    let data = cluster.node(2).data.clone();
    let away = data.with_extension("away");
    fs::rename(&data, &away).unwrap();
    copy(&others.nodes[1].data, &data);
    let message = cluster.node(2).refusal(1).await;
    let begin = format!("{} belongs to cluster ", data.display());
    let end = "start node 2 with the data directory that it had in that cluster, or with the cluster.toml of its own";
    assert!(
        message.starts_with(&begin) && message.contains("of the nodes in cluster.toml [1, 3] belong to cluster "),
        "{message}"
    );
    assert!(message.ends_with(end), "{message}");
    load.more(100).await;
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&away, &data).unwrap();
    cluster.start_all().await;
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_configuration() {
    let mut cluster = Cluster::new(1, Settings { storage: "flush_mib = 0\n", raft: "" });
    let toml = cluster.nodes[0].toml.clone();
    assert_eq!(
        cluster.nodes[0].refusal(2).await,
        format!("{}:5: flush_mib must be from 1 to 16384 (given: 0)", toml.display())
    );
    assert!(!cluster.nodes[0].data.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_that_is_taken() {
    let (mut cluster, ledger) = stopped(Settings::default()).await;
    let node = &cluster.nodes[0];
    let ports =
        [("for HTTP", node.http.clone()), ("for peers", node.peer.clone()), ("for clients", node.client.clone())];
    for (description, address) in ports {
        let taken = TcpListener::bind(&address).unwrap();
        let message = cluster.nodes[0].refusal(1).await;
        assert!(
            message.starts_with(&format!("cannot listen {description} on {address}: Address already in use")),
            "{message}"
        );
        drop(taken);
    }
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}
