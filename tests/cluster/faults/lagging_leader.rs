//! A leader that applies later than its follower must not serve reads or evaluate writes on older state than the
//! follower has already served.

use std::{sync::Arc, time::Duration};

use meshstore::{
    Error,
    client::{Declaration, ReadMode},
};
use meshstore_api::model::transaction::Transaction;
use meshstore_node::{self as node, Faults, Parts, Request};
use meshstore_platform::{
    Environment,
    config::{Config, Flags},
};
use meshstore_test_support::{
    lag::Lag,
    processes::{Cluster, Settings, until},
};
use serde_json::json;
use tokio::time::Instant;

use super::stalls::InProcess;

/// Deadline of the calls that wait for the leader to apply.
const PATIENT: Duration = Duration::from_secs(60);
/// Deadline of the read that must not be served.
const IMPATIENT: Duration = Duration::from_secs(1);

async fn assert_monotonic_reads(lease_reads: bool) {
    // Long timeouts, so that a busy machine neither ends the lease nor causes an election.
    let raft = match lease_reads {
        true => "election_min_ms = 2000\nelection_max_ms = 3000\nlease_reads = true\n",
        false => "election_min_ms = 2000\nelection_max_ms = 3000\n",
    };
    let mut cluster = Cluster::new(2, Settings { storage: "", raft });
    cluster.node(2).start();
    let lag = Arc::new(Lag::default());
    let inside = InProcess::start_in(cluster, Environment::real(), Some(lag.clone())).await;
    let nodes = &inside.cluster.nodes;
    until("node 1 to lead", async || inside.cluster.client().cluster().transfer_leadership(1).await.ok()).await;
    let leader = nodes[0].pinned().with_deadline(PATIENT);
    let follower = nodes[1].pinned();
    let jobs = leader.broker("shop").collection("jobs");
    jobs.declare(Declaration::new()).await.unwrap();
    jobs.insert(&json!({"_id": "first"})).await.unwrap();
    leader.state().put("counter", "162").await.unwrap();
    if lease_reads {
        until("a read under the lease", async || {
            let rounds = async || nodes[0].metric("read_index_seconds_count").await;
            let before = rounds().await?;
            leader.state().get("counter").await.ok()?;
            (rounds().await? == before).then_some(())
        })
        .await;
    }

    lag.begin();
    let meanwhile = async {
        let shown = follower.broker("shop").collection("jobs");
        until("the follower to show the second job", async || shown.get("second").await.ok()).await;
        let at_the_leader = async {
            let counted = leader.clone().with_deadline(IMPATIENT).broker("shop").collection("jobs");
            let counted = counted.count(&json!({})).await;
            let stale = leader.clone().with_deadline(IMPATIENT).with_read(ReadMode::Stale(IMPATIENT / 2));
            let stale = stale.state().get("counter").await;
            lag.end();
            (counted, stale)
        };
        let all = json!({});
        tokio::join!(at_the_leader, jobs.delete(&all))
    };
    let second = json!({"_id": "second"});
    let (inserted, ((counted, stale), deleted)) = tokio::join!(jobs.insert(&second), meanwhile);

    inserted.unwrap();
    assert!(matches!(counted, Err(Error::DeadlineExceeded { .. })), "the leader has only one job yet: {counted:?}");
    assert!(matches!(stale, Err(Error::TooStale { .. })), "the leader's data is older than that: {stale:?}");
    assert_eq!(deleted.unwrap(), 2, "both jobs were shown before the deletion began");
    drop((leader, follower, jobs));
    inside.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_read_on_the_leader_is_never_older_than_a_follower_read() {
    assert_monotonic_reads(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_read_on_the_leader_is_never_older_than_a_follower_read() {
    assert_monotonic_reads(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_was_decided_in_an_earlier_term_is_refused() {
    let cluster = Cluster::new(1, Settings::default());
    let flags = Flags { node: Some(1), data_dir: Some(cluster.nodes[0].data.clone()), ..Flags::default() };
    let config = Config::load(&cluster.nodes[0].toml, &flags).unwrap();
    let calls = Box::new(|_: &_| tonic::service::Routes::default());
    let parts = Parts { environment: Environment::real(), observer: None, faults: Faults::default(), calls };
    let running = node::start(parts, config).await.unwrap();
    running.node.can_be_read().await.unwrap();
    let deadline = Instant::now() + PATIENT;
    let term = running.node.catch_up(deadline).await.unwrap().expect("it leads");
    let propose = |term| {
        running.node.propose(Request { term: Some(term), ..Request::own(Vec::new(), Transaction::default()) }, deadline)
    };
    let refused = propose(term - 1).await.unwrap_err();
    assert!(refused.is_retryable() && !refused.may_have_applied(), "{refused}");
    propose(term).await.unwrap();
    running.stop().await.unwrap();
}
