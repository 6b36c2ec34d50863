//! Copies of data directories, and nodes that move to another address with their directory.

use std::fs;

use meshstore_test_support::processes::{Cluster, Node, Settings, copy, run, until};

use crate::cluster::support::{
    load::{Ledger, Load},
    verify::verify_data,
};

const BYTES: usize = 100;

/// Starts a cluster, and writes some data.
async fn filled(count: u64) -> (Cluster, Ledger) {
    let cluster = Cluster::start(count, Settings::default()).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let ledger = load.finish().await;
    (cluster, ledger)
}

/// Prepares a second cluster on other ports, with copies of the directories of the given nodes.
fn copied(cluster: &Cluster, nodes: &[u64]) -> Cluster {
    let copies = Cluster::new(cluster.nodes.len() as u64, Settings::default());
    for (original, created) in cluster.nodes.iter().zip(&copies.nodes).filter(|(node, _)| nodes.contains(&node.id)) {
        copy(&original.data, &created.data);
    }
    copies
}

/// Checks that the cluster accepts writes.
async fn writes(cluster: &Cluster) {
    let client = cluster.client();
    client.state().put("greeting", "hello").await.unwrap();
    client.state().delete("greeting").await.unwrap();
}

async fn is_a_copy(node: &mut Node, original: &str) {
    assert_eq!(node.exit().await.code(), Some(1), "{}", node.log());
    let message = node.log();
    let expected = format!("is a copy: node {} runs at {original} with the same data directory", node.id);
    assert!(message.contains(&expected) && message.contains("meshstore recover apply --data "), "{message}");
}

/// The peer address of a node in the membership.
async fn recorded(cluster: &Cluster, id: u64) -> Option<String> {
    let members = cluster.client().cluster().members().await.ok()?.members;
    members
        .into_iter()
        .filter_map(|status| status.member)
        .find(|member| member.node_id == id)
        .map(|member| member.peer_address)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_one_node_does_not_displace_the_original() {
    let (mut cluster, ledger) = filled(3).await;
    let leader = cluster.leader().await;
    let id = cluster.follower().await;
    assert!(cluster.node(id).terminate().await.success());
    let mut copies = copied(&cluster, &[id]);
    cluster.node(id).start();
    copies.node(id).start();
    is_a_copy(copies.node(id), &cluster.node(id).peer.clone()).await;
    cluster.node(id).ready().await;
    cluster.node(leader).kill();
    writes(&cluster).await;
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

/// A container is moved to another machine with its volume. If the original is started again later, it is refused as a copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_moved_node_is_reached_at_its_new_address_and_stays_a_member() {
    let (mut cluster, ledger) = filled(3).await;
    let id = cluster.follower().await;
    assert!(cluster.node(id).terminate().await.success());
    let mut moved = copied(&cluster, &[id]);
    moved.node(id).start();
    let peer = moved.node(id).peer.clone();
    until("the new address to be recorded", async || (recorded(&cluster, id).await? == peer).then_some(())).await;
    moved.node(id).ready().await;
    cluster.node(id).start();
    is_a_copy(cluster.node(id), &peer).await;
    // Without the old leader, the moved node is needed for a majority.
    let leader = cluster.leader().await;
    cluster.node(leader).kill();
    let at = cluster.nodes.iter().position(|node| node.id == id).unwrap();
    cluster.nodes[at] = moved.nodes.remove(at);
    writes(&cluster).await;
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_all_nodes_do_not_disturb_the_originals() {
    let (mut cluster, ledger) = filled(3).await;
    cluster.terminate_all().await;
    let mut copies = copied(&cluster, &[1, 2, 3]);
    for node in &mut copies.nodes {
        node.start();
    }
    cluster.start_all().await;
    for (node, original) in copies.nodes.iter_mut().zip(&cluster.nodes) {
        is_a_copy(node, &original.peer).await;
    }
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_cluster_moves() {
    let (mut cluster, ledger) = filled(3).await;
    cluster.terminate_all().await;
    let mut moved = copied(&cluster, &[1, 2, 3]);
    for node in &cluster.nodes {
        fs::remove_dir_all(&node.data).unwrap();
    }
    for node in &mut moved.nodes {
        node.flags = &["--moved"];
    }
    moved.start_all().await;
    for id in 1..=3 {
        let peer = moved.node(id).peer.clone();
        until("the new addresses to be recorded", async || (recorded(&moved, id).await? == peer).then_some(())).await;
    }
    moved.terminate_all().await;
    for node in &mut moved.nodes {
        node.flags = &[];
    }
    moved.start_all().await;
    verify_data(&moved, &ledger, BYTES).await;
}

/// One of two nodes moves while both are down, so there is no leader that could record the new address.
#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_nodes_moves() {
    let (mut cluster, ledger) = filled(2).await;
    cluster.terminate_all().await;
    let mut moved = copied(&cluster, &[2]);
    cluster.nodes[1] = moved.nodes.remove(1);
    cluster.start_all().await;
    let peer = cluster.node(2).peer.clone();
    until("the new address to be recorded", async || (recorded(&cluster, 2).await? == peer).then_some(())).await;
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_reports_a_missing_quorum() {
    let (mut cluster, _) = filled(3).await;
    let endpoints = cluster.endpoints().join(",");
    let status = ["--endpoints", &endpoints, "status"];
    assert_eq!(run(&status).0, 0);
    let leader = cluster.leader().await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.node(id).kill();
    }
    let message = until("the leader to miss its quorum", async || {
        let (code, _, error) = run(&status);
        (code == 4).then_some(error)
    })
    .await;
    assert!(message.contains("1 of 3 voters respond, 2 are needed"), "{message}");
    // After a restart, the stored vote still names this node as the leader, but it must not act as one without a quorum.
    cluster.node(leader).kill();
    cluster.node(leader).start();
    let status = until("the node to answer", async || cluster.node(leader).status(false).await).await;
    assert!(status.role != "leader" && status.leader_id == 0, "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_node_shows_the_hash_of_its_state() {
    let (cluster, _) = filled(1).await;
    let (code, out, error) = run(&["--endpoints", &cluster.nodes[0].client, "status", "--hash"]);
    assert_eq!(code, 0, "{error}");
    assert!(out.contains("the hash of its state is "), "{out}");
}
