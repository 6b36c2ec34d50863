//! What callers and operators see of an overloaded cluster. The simulation checks throughput and fairness.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use meshstore::Error;
use meshstore_etcd::wire::{PutRequest, PutResponse, path};
use meshstore_test_support::processes::{Cluster, Settings, http_get, run};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tonic::{Request, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use crate::cluster::support::fixture;

/// 16 KiB that do not compress.
fn random_value() -> Vec<u8> {
    let mut value = vec![0; 16 << 10];
    StdRng::seed_from_u64(0).fill_bytes(&mut value);
    value
}

async fn etcd_put(channel: Channel, timeout: Duration) -> Result<PutResponse, Status> {
    let mut request = Request::new(PutRequest { key: "k".into(), ..PutRequest::default() });
    request.set_timeout(timeout);
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.unwrap();
    Ok(grpc.unary(request, path::PUT.parse().unwrap(), ProstCodec::default()).await?.into_inner())
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_writes_are_not_applied_and_the_doctor_says_whose_they_were() {
    let cluster = fixture::start(3, &[]);
    let client = cluster.client();
    client.state().put("first", "").await.unwrap();
    cluster.run(["throttle", "all", "10mbit"]);
    let state = client.clone().with_deadline(Duration::from_secs(2)).state();
    let put = async |number: usize| {
        let key = format!("key/{number}");
        (state.put(&key, random_value()).await, key)
    };
    let outcomes = join_all((0..600).map(put)).await;
    cluster.heal();
    let refused = outcomes.iter().filter(|(outcome, _)| matches!(outcome, Err(Error::ResourceExhausted { .. })));
    assert!(refused.clone().count() > 0 && outcomes.iter().any(|(outcome, _)| outcome.is_ok()));
    for (_, key) in refused {
        assert!(matches!(client.state().get(key).await, Err(Error::NotFound { .. })), "{key} is stored");
    }
    let (_, findings, _) = run(&["--endpoints", &cluster.endpoints().join(","), "doctor"]);
    assert!(findings.contains("is overloaded, and has refused") && findings.contains(" of anonymous"), "{findings}");
    let leader = client.pin(&cluster.endpoints()[cluster.leader() as usize - 1]).unwrap();
    let http = leader.cluster().status(false).await.unwrap().console_url;
    let (_, metrics) = http_get(http.trim_start_matches("http://"), "/metrics").await.unwrap();
    assert!(metrics.contains(r#"meshstore_writes_shed_total{principal="anonymous"}"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_is_written_whole_although_the_disks_are_slow() {
    let cluster = fixture::start(1, &[]);
    let state = cluster.client().with_deadline(Duration::from_secs(60)).state();
    state.put("first", "").await.unwrap();
    cluster.slow_disk("all", Duration::from_millis(700));
    try_join_all((0..2_000).map(async |number| state.put(&format!("key/{number}"), "").await)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_time_out_do_not_end_their_connection() {
    let mut cluster = Cluster::start(1, Settings::default()).await;
    let channel = Channel::from_shared(format!("http://{}", cluster.endpoints()[0])).unwrap().connect().await.unwrap();
    let patience = Duration::from_secs(30);
    etcd_put(channel.clone(), patience).await.unwrap();
    cluster.node(1).pause();
    let patient = tokio::spawn(etcd_put(channel.clone(), patience));
    let hasty = join_all((0..100).map(|_| etcd_put(channel.clone(), Duration::from_millis(200)))).await;
    assert!(hasty.iter().all(Result::is_err));
    cluster.node(1).resume();
    patient.await.unwrap().unwrap();
}

/// The commit of such a transaction comes in one batch with its last writes, which stay in the transaction if it is refused.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_whose_commit_is_refused_and_retried_sends_its_mail_once() {
    let cluster = fixture::start(3, &[]);
    let client = cluster.client().with_deadline(Duration::from_secs(4));
    client.state().put("first", "").await.unwrap();
    cluster.run(["throttle", "all", "10mbit"]);
    let send = async |_| {
        let sending = client.transact(|transaction| async move {
            transaction.state().get("first").await?;
            transaction.mailbox("shop").send("billing", random_value()).await
        });
        sending.await.map(drop)
    };
    let outcomes = join_all((0..240).map(send)).await;
    cluster.heal();
    let may_be_sent =
        outcomes.iter().filter(|outcome| outcome.as_ref().err().is_none_or(Error::may_have_applied)).count();
    let sent = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
    let depth = client.mailbox("billing").status().await.unwrap().depth() as usize;
    assert!(sent > 0 && (sent..=may_be_sent).contains(&depth), "{depth} messages of {sent} transactions");
    let (_, findings, _) = run(&["--endpoints", &cluster.endpoints().join(","), "doctor"]);
    assert!(findings.contains("is overloaded"), "nothing was refused: {findings}");
}
