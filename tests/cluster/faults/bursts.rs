//! Back-to-back writes: the leader's optimisations for such bursts must cost neither durability nor freshness.

use meshstore_test_support::processes::{Cluster, Settings};

const PUTS: u64 = 500;

async fn syncs(cluster: &Cluster) -> u64 {
    let mut syncs = 0;
    for node in &cluster.nodes {
        syncs += node.metric("log_syncs_total").await.unwrap();
    }
    syncs
}

#[tokio::test(flavor = "multi_thread")]
async fn each_put_of_a_single_caller_is_synced_by_two_of_three_nodes() {
    let cluster = Cluster::start(3, Settings { storage: "", raft: "" }).await;
    let state = cluster.client().state();
    let before = syncs(&cluster).await;
    for number in 1..=PUTS {
        state.put("key", number.to_string()).await.unwrap();
        for node in cluster.nodes.iter().filter(|_| number % 100 == 0) {
            assert_eq!(node.pinned().state().get("key").await.unwrap().value, number.to_string());
        }
    }
    // Each put begins after the previous one was acknowledged, so no sync can count towards the quorum of two different
    // puts.
    let created = syncs(&cluster).await - before;
    assert!(created >= 2 * PUTS, "{created} syncs for {PUTS} puts");
}

#[tokio::test(flavor = "multi_thread")]
async fn either_follower_may_stall_during_a_burst() {
    let mut cluster = Cluster::start(3, Settings { storage: "", raft: "" }).await;
    let state = cluster.client().state();
    let leader = cluster.leader().await;
    for follower in (1..=3).filter(|id| *id != leader) {
        for number in 0..100 {
            if number == 50 {
                cluster.node(follower).pause();
            }
            state.put("key", number.to_string()).await.unwrap();
            assert_eq!(state.get("key").await.unwrap().value, number.to_string());
        }
        cluster.node(follower).resume();
    }
}
