//! Linearizable reads that the leader serves without contacting a quorum (`lease_reads`).

use std::time::Duration;

use meshstore::Error;
use meshstore_test_support::processes::{Cluster, Settings, until};

/// The metric that counts a node's quorum round trips for reads.
const ROUNDS: &str = "read_index_seconds_count";
const READS: usize = 20;

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_reads_locally_while_a_quorum_follows_it() {
    let mut cluster = Cluster::start(3, Settings { raft: "lease_reads = true\n", storage: "" }).await;
    let leader = cluster.leader().await;
    let state = cluster.node(leader).pinned().state();
    state.put("key", "value").await.unwrap();
    let rounds =
        async |cluster: &Cluster| cluster.nodes.iter().find(|node| node.id == leader).unwrap().metric(ROUNDS).await;
    until("reads without a round", async || {
        let before = rounds(&cluster).await?;
        for _ in 0..READS {
            assert_eq!(state.get("key").await.unwrap().value, "value");
        }
        (rounds(&cluster).await? == before).then_some(())
    })
    .await;
    for id in (1..=3).filter(|id| *id != leader) {
        assert_eq!(cluster.node(id).pinned().state().get("key").await.unwrap().value, "value", "a follower");
        cluster.node(id).pause();
    }
    // The lease expires, and then the leader has no quorum to confirm reads.
    let state = cluster.node(leader).pinned().with_deadline(Duration::from_secs(2)).state();
    until("the end of the lease", async || match state.get("key").await {
        Ok(_) => None,
        Err(Error::Unavailable { .. } | Error::DeadlineExceeded { .. }) => Some(()),
        Err(other) => panic!("{other}"),
    })
    .await;
}
