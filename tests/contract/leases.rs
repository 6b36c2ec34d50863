//! A load test of leases, which prints how long it took.

use meshstore::Client;
use meshstore_test_support::nodes::Nodes;

use super::harness::with_nodes;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn ten_thousand_leases_are_kept_alive_together() {
    const LEASES: usize = 10_000;
    const AT_ONCE: usize = 1_000;
    let hour = std::time::Duration::from_secs(3_600);
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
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
