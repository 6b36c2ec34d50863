//! The audit trail stays complete when nodes are killed during writes.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use meshstore::{
    client::{AuditFilter, AuditOutcome, AuditVerification, Declaration, Documents},
    testing::Cluster,
};
use meshstore_check::run::compare_replicas;
use meshstore_test_support::processes::until;
use serde_json::json;
use tokio::task::JoinSet;

use crate::cluster::support::fixture;

const WRITERS: usize = 8;

/// Writers that insert documents continuously, and remember the acknowledged ones.
struct Writers {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    running: JoinSet<Vec<String>>,
}

impl Writers {
    fn start(cluster: &Cluster) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let acknowledged = Arc::<AtomicUsize>::default();
        let mut running = JoinSet::new();
        for writer in 0..WRITERS {
            let orders = orders(cluster);
            let stop = Arc::clone(&stop);
            let acknowledged = Arc::clone(&acknowledged);
            running.spawn(async move {
                let mut inserted = Vec::new();
                while !stop.load(Relaxed) {
                    // A failed insert may still have been executed; then it must be in the trail, too.
                    if let Ok(id) = orders.insert(&json!({ "writer": writer })).await {
                        inserted.push(id);
                        acknowledged.fetch_add(1, Relaxed);
                    }
                }
                inserted
            });
        }
        Self { stop, acknowledged, running }
    }

    async fn more(&self, count: usize) {
        let enough = self.acknowledged.load(Relaxed) + count;
        until("documents to be inserted", async || (self.acknowledged.load(Relaxed) >= enough).then_some(())).await;
    }

    async fn finish(self) -> Vec<String> {
        self.stop.store(true, Relaxed);
        self.running.join_all().await.concat()
    }
}

fn orders(cluster: &Cluster) -> Documents {
    cluster.client().broker("shop").collection("orders")
}

/// Waits until all entries of the trail are sealed, and returns the result of the verification.
async fn sealed(cluster: &Cluster, known_seal: &str) -> AuditVerification {
    let client = cluster.client();
    until("the trail to be sealed", async || {
        let found = client.audit().verify(known_seal, |_| ()).await.ok()?;
        assert_eq!(found.flaws, []);
        (found.unsealed == 0).then_some(found)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn the_trail_is_complete_and_its_seals_hold_after_nodes_were_killed() {
    let cluster = fixture::start(3, &[]);
    orders(&cluster).declare(Declaration::new()).await.unwrap();
    let before = sealed(&cluster, "").await.last_seal;
    let writers = Writers::start(&cluster);
    for _ in 0..2 {
        writers.more(300).await;
        let leader = cluster.leader();
        cluster.kill(leader);
        writers.more(300).await;
        cluster.restart(leader);
    }
    cluster.kill("all");
    cluster.heal();
    writers.more(300).await;
    let acknowledged = writers.finish().await;

    let found = sealed(&cluster, &before).await;
    assert!(found.known && found.seals > 3, "{found:?}");
    let documents = orders(&cluster).find(&json!({})).unwrap().all().await.unwrap();
    let stored: BTreeSet<&str> = documents.iter().map(|document| document.id.as_str()).collect();
    assert!(acknowledged.iter().all(|id| stored.contains(id.as_str())));
    // The trail has exactly one insert for each document, at the revision of the document.
    let inserts = AuditFilter {
        collection: "shop.orders".into(),
        operation: "insert".into(),
        outcome: Some(AuditOutcome::Done),
        ..AuditFilter::default()
    };
    let inserts = cluster.client().audit().list_all(&inserts).await.unwrap();
    let written: Vec<u64> = inserts.iter().map(|insert| insert.entry.revision).collect();
    let mut revisions: Vec<u64> = documents.iter().map(|document| document.revision).collect();
    revisions.sort_unstable();
    assert_eq!(written, revisions);
    compare_replicas(&cluster.endpoints()).await.unwrap();
}
