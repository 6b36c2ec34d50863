//! Contract tests: the behaviour that users rely on. The cases in `cases` use only the public client, and run against every kind
//! of cluster. Those in `storage` use the trait `Storage`, and also run against every other backend.
//!
//! A case is an `async fn(&Client)`. The cases of a run share one cluster, to save the time of starting it, and several run at
//! the same time. So each case uses names of its own (`cases::unique`), and makes no assertions about data that others wrote.
//! Cases that cannot share the cluster are listed in [`ALONE`]. A failed case does not stop the run; all failures are reported at
//! the end. `MESHSTORE_CASE=text` runs only the cases whose names contain the text.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    missing_docs,
    unreachable_pub,
    reason = "a test"
)]

mod cases;
mod conflict_privacy;
mod etcd;
mod harness;
mod history;
mod mailboxes;
mod patterns;
mod policy;
mod presence;
mod registry;
mod rows;
mod storage;
mod web;

use std::{pin::Pin, sync::Arc};

use harness::{Kind, with_cluster};
use meshstore::{Client, contract::Remote};
use storage::Through;
use tokio::task::JoinSet;

/// Number of cases that run at the same time. Most of the time they wait for the cluster.
const AT_ONCE: usize = 4;
/// Cases whose names contain one of these texts run alone. They check the state or the counters of the whole cluster; or hold a
/// transaction open that would be aborted if another case created a namespace; or change the leader, which would fail the calls
/// that other cases make without retries; or keep a slow node busy for seconds; or need an answer within a second.
const ALONE: &[&str] = &[
    "a_lease_that_is_kept_outlives_its_time",
    "a_namespace_is_watched_by_its_name",
    "an_index_that_is_created_while_others_write",
    "insight",
    "interactive",
    "keys_are_attached_in_transactions",
    "large_documents_are_changed_in_smaller_batches",
    "locks_and_queues_outlive_a_change_of_the_leader",
    "members",
    "messages::large::",
    "records::presence::",
    "retention",
    "status",
    "topology",
    "transactions::group_logs::",
    "transactions::one_call::",
    "transactions::open::",
];

/// A test case; `T` is what it runs against.
type Case<T> = for<'a> fn(&'a T) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Runs all cases against a cluster: those of the client, of the storage contract, and of the registry.
async fn run_all(client: Client) {
    let (alone, together) =
        cases::all().into_iter().partition(|(name, _)| ALONE.iter().any(|part| name.contains(part)));
    let mut failed = run_at_once(&client, together, AT_ONCE).await;
    failed.extend(run(&client, alone).await);
    failed.extend(run(&Through(Arc::new(Remote::new(client.clone()))), storage::all()).await);
    failed.extend(registry::run(client).await);
    assert!(failed.is_empty(), "{} cases failed:\n{}", failed.len(), failed.join("\n"));
}

/// Runs cases one after another. Returns the failed ones with their errors.
async fn run<T: Clone + Send + Sync + 'static>(over: &T, cases: Vec<(&'static str, Case<T>)>) -> Vec<String> {
    run_at_once(over, cases, 1).await
}

/// Runs cases, at most `at_once` at the same time. Returns the failed ones with their errors.
async fn run_at_once<T: Clone + Send + Sync + 'static>(
    over: &T,
    cases: Vec<(&'static str, Case<T>)>,
    at_once: usize,
) -> Vec<String> {
    let only = std::env::var("MESHSTORE_CASE").unwrap_or_default();
    if !only.is_empty() {
        meshstore_test_support::skip(&format!("MESHSTORE_CASE leaves out the cases whose names lack {only:?}"));
    }
    let mut running = JoinSet::new();
    let mut failed = Vec::new();
    for (name, case) in cases.into_iter().filter(|(name, _)| name.contains(&only)) {
        if running.len() == at_once {
            failed.extend(running.join_next().await.unwrap().unwrap());
        }
        let over = over.clone();
        running.spawn(async move {
            let begun = tokio::time::Instant::now();
            // In its own task, so that a failed assertion ends only this case.
            let outcome = tokio::spawn(async move { case(&over).await }).await;
            println!("{name}: {} after {:?}", if outcome.is_ok() { "ok" } else { "FAILED" }, begun.elapsed());
            outcome.err().map(|error| format!("{name}: {error}"))
        });
    }
    failed.extend(running.join_all().await.into_iter().flatten());
    failed
}

/// Runs the cases against the cluster at `MESHSTORE_ENDPOINTS` (comma-separated `host:port`).
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a running cluster"]
async fn running() {
    let endpoints = std::env::var("MESHSTORE_ENDPOINTS").expect("MESHSTORE_ENDPOINTS must name the cluster");
    with_cluster(Kind::Running(endpoints), run_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_engine() {
    with_cluster(Kind::Embedded(1, "memory"), run_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node() {
    with_cluster(Kind::Embedded(1, "sled"), run_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes() {
    with_cluster(Kind::Embedded(3, "sled"), run_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_tls() {
    with_cluster(Kind::EmbeddedTls(3, "sled"), run_all).await;
}

/// Not one of the common cases, since those may run against a cluster with data that somebody needs.
#[tokio::test(flavor = "multi_thread")]
async fn all_namespaces_are_cleared_at_once() {
    with_cluster(Kind::Embedded(1, "memory"), async |client: Client| {
        let storage = Through(Arc::new(Remote::new(client)));
        storage::cases::all_namespaces_are_cleared_at_once(&storage).await;
    })
    .await;
}

/// Not one of the common cases: a load test, which prints how long it took.
#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_leases_are_kept_alive_together() {
    const LEASES: usize = 10_000;
    const AT_ONCE: usize = 1_000;
    let hour = std::time::Duration::from_secs(3_600);
    with_cluster(Kind::Embedded(1, "memory"), async |client: Client| {
        let begun = tokio::time::Instant::now();
        let mut grants = tokio::task::JoinSet::new();
        for _ in 0..100 {
            let leases = client.leases();
            grants.spawn(async move {
                let mut ids = Vec::new();
                for _ in 0..LEASES / 100 {
                    ids.push(leases.grant_only(hour, None).await.unwrap());
                }
                ids
            });
        }
        let ids: Vec<u64> = grants.join_all().await.into_iter().flatten().collect();
        let granted = begun.elapsed();
        for round in 0..3 {
            let begun = tokio::time::Instant::now();
            for some in ids.chunks(AT_ONCE) {
                let kept = client.leases().keep_all_alive(some.to_vec()).await.unwrap();
                assert_eq!((kept.kept.len(), kept.missing.len()), (AT_ONCE, 0));
            }
            println!("round {round}: {LEASES} leases kept alive in {:?} (granted in {granted:?})", begun.elapsed());
        }
        let all = client.leases().list_all().await.unwrap();
        assert_eq!(all.len(), LEASES);
        // At least 4 rather than exactly 4, since calls that timed out were repeated.
        assert!(all.iter().all(|lease| lease.version >= 4), "granted, and kept alive three times");
        let revisions: std::collections::BTreeSet<u64> = all.iter().map(|lease| lease.mod_revision).collect();
        assert_eq!(revisions.len(), LEASES / AT_ONCE, "those of one call at one revision");
    })
    .await;
}
