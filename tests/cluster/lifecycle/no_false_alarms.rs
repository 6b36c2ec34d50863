//! Normal operation logs no message about damage or faults.

use std::fs;

use meshstore_test_support::processes::{Cluster, EAGER, Node, Settings, until};

use crate::cluster::support::load::Load;

/// Checks the log of the node's current or last run. Warnings of slowness are allowed, since the machine may be busy.
fn check(node: &Node) {
    let is_alarming =
        |line: &&str| ["ERROR", "damage", "fault", "broken", "corrupt"].iter().any(|word| line.contains(word));
    let log = node.log();
    let alarms: Vec<_> = log.lines().filter(is_alarming).collect();
    assert!(alarms.is_empty(), "node {}: {alarms:#?}", node.id);
}

async fn restart(node: &mut Node, while_stopped: impl FnOnce(&mut Node)) {
    assert!(node.terminate().await.success());
    check(node);
    while_stopped(node);
    node.start();
    node.ready().await;
    node.verified().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn restarts_kills_snapshots_and_membership_changes_raise_no_alarm() {
    let mut cluster = Cluster::new(3, Settings { raft: "keep_entries = 100\nsegment_mib = 1\n", ..EAGER });
    cluster.nodes.iter_mut().for_each(|node| node.log_level = "info,openraft=error");
    cluster.start_all().await;
    let mut load = Load::start(&cluster, 4_000);
    for id in [1, 2, 3] {
        load.more(100).await;
        restart(cluster.node(id), |_| {}).await;
    }
    let purged = async || cluster.nodes[0].metric("log_purged_index").await.filter(|purged| *purged > 0);
    until("a purge, so that a new node needs a snapshot", purged).await;
    load.finish().await;

    restart(cluster.node(1), |node| node.flags = &["--engine", "memory"]).await;
    restart(cluster.node(1), |node| node.flags = &[]).await;
    restart(cluster.node(2), |node| {
        let entries = fs::read_dir(node.data.join("storage")).unwrap().map(|entry| entry.unwrap().path());
        entries.filter(|path| path.is_dir()).for_each(|index| fs::remove_dir_all(index).unwrap());
    })
    .await;

    let newcomer = cluster.prepare_node(4);
    newcomer.log_level = "info,openraft=error";
    newcomer.start();
    cluster.voter(4).await;
    cluster.client().cluster().remove(4).await.unwrap();
    cluster.node(4).exit().await;
    check(&cluster.nodes.remove(3));

    cluster.kill_all();
    cluster.nodes.iter().for_each(check);
    cluster.start_all().await;
    for node in &cluster.nodes {
        node.verified().await;
    }
    cluster.terminate_all().await;
    cluster.nodes.iter().for_each(check);
}
