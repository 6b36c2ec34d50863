//! Leases on clusters of their own: who may use one, and a load test, which prints how long it took.

use std::time::Duration;

use meshstore::{
    Client,
    proto::v1::{self, lock_client::LockClient, mailbox_client::MailboxClient},
};
use meshstore_etcd::wire;
use meshstore_test_support::nodes::Nodes;
use tonic::{Code, Request, client::Grpc};
use tonic_prost::ProstCodec;

use super::harness::{wire_of, with_nodes};

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_wait_refuse_the_lease_of_another_principal() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.ready().await;
    for rule in ["write lease", "write lock", "write messages", "write namespace:etcd"] {
        admin.policy().add_grant("service/*", rule.parse().unwrap(), "", None).await.unwrap();
    }
    let owner = nodes.client_of("service/billing").connect().await.unwrap();
    let lease = owner.leases().grant_only(Duration::from_secs(3_600), None).await.unwrap();
    // The owner comes first, so the lease already holds the locks, and the stranger's calls have nothing to write.
    for (principal, refusal) in [("service/billing", None), ("service/stranger", Some(Code::PermissionDenied))] {
        let wire = wire_of(&nodes, principal).await;
        let acquire = v1::AcquireLockRequest { name: "lock".into(), lease, ..Default::default() };
        let acquired = LockClient::new(wire.clone()).acquire(acquire).await.map(drop);
        let receive = v1::ReceiveRequest { mailbox: "jobs".into(), lease, ..Default::default() };
        let received = MailboxClient::new(wire.clone()).receive(receive).await.map(drop);
        let mut etcd = Grpc::new(wire);
        etcd.ready().await.unwrap();
        let lock = Request::new(wire::LockRequest { name: "lock".into(), lease: lease.cast_signed() });
        let codec = ProstCodec::<_, wire::LockResponse>::default();
        let locked = etcd.unary(lock, wire::path::LOCK.parse().unwrap(), codec).await.map(drop);
        let refusals = [acquired, received, locked].map(|outcome| outcome.err().map(|status| status.code()));
        assert_eq!(refusals, [refusal; 3], "{principal}");
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn ten_thousand_leases_are_kept_alive_together() {
    const LEASES: usize = 10_000;
    const CONCURRENCY: usize = 1_000;
    let hour = Duration::from_secs(3_600);
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        let started = tokio::time::Instant::now();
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
        let granted = started.elapsed();
        for round in 0..3 {
            let started = tokio::time::Instant::now();
            for some in ids.chunks(CONCURRENCY) {
                let renewed = client.leases().keep_all_alive(some.to_vec()).await.unwrap();
                assert_eq!((renewed.kept.len(), renewed.missing.len()), (CONCURRENCY, 0));
            }
            println!("round {round}: {LEASES} leases kept alive in {:?} (granted in {granted:?})", started.elapsed());
        }
        let all = client.leases().list_all().await.unwrap();
        assert_eq!(all.len(), LEASES);
        // At least 4 rather than exactly 4, since calls that timed out were repeated.
        assert!(all.iter().all(|lease| lease.version >= 4), "granted, and kept alive three times");
        let revisions: std::collections::BTreeSet<u64> = all.iter().map(|lease| lease.mod_revision).collect();
        assert_eq!(revisions.len(), LEASES / CONCURRENCY, "those of one call at one revision");
    })
    .await;
}
