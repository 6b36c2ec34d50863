//! Topology changes that wait for confirmation while leaders are killed.

use std::time::Duration;

use meshstore::{
    Client,
    client::topology::{Cause, JoinPolicy, MeshChange, MeshTopology, NodeChange, NodeSpec, Spec},
    testing::Cluster,
};
use meshstore_check::run::compare_replicas;
use meshstore_test_support::processes::until;

use crate::cluster::support::fixture;

/// The confirmation timeout: long enough to kill and replace a leader.
const WITHIN: Duration = Duration::from_secs(5);

fn lab(nodes: &[&str]) -> Spec {
    let node = |name: &&str| NodeSpec {
        name: (*name).into(),
        region: None,
        change: NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() },
    };
    Spec {
        mesh: "lab".into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
        regions: Vec::new(),
        nodes: nodes.iter().map(node).collect(),
        routes: Vec::new(),
    }
}

/// The mesh, without the revision of its last change.
async fn lab_topology(client: &Client) -> Option<MeshTopology> {
    let mesh = client.topology().mesh_by_name("lab").await.ok()?;
    let shown = client.topology().show(&mesh.value.id).await.ok()?;
    Some(MeshTopology { changed: 0, ..shown })
}

/// Creates a mesh with one node, and adds a second node with a change that waits for confirmation. Returns the leader, the
/// revision of the change, and the mesh before it.
async fn waiting(cluster: &Cluster) -> (u64, u64, MeshTopology) {
    let client = cluster.client();
    client.topology().apply(lab(&["first"]), None).await.unwrap();
    let before = lab_topology(&client).await.unwrap();
    let leader = cluster.leader();
    let changed = client.topology().apply_to_confirm(lab(&["first", "second"]), None, WITHIN).await.unwrap();
    (leader, changed.revision, before)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unconfirmed_change_is_rolled_back_after_its_leader_died() {
    let cluster = fixture::start(3, fixture::EAGER);
    let (leader, revision, before) = waiting(&cluster).await;
    cluster.kill(leader);
    let client = cluster.client();
    let back = until("the way back", async || {
        let entries = client.topology().history(revision, Default::default()).await.ok()?.items;
        entries.into_iter().next()
    })
    .await;
    assert!(matches!(back.change.cause, Cause::Unconfirmed(_)), "{back:?}");
    assert_eq!(lab_topology(&client).await, Some(before), "exactly as it was");
    // The next change is accepted, since no change is waiting any more.
    client.topology().apply(lab(&["first", "third"]), None).await.unwrap();
    cluster.restart(leader);
    compare_replicas(&cluster.endpoints()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_is_confirmed_by_the_next_leader_stays() {
    let cluster = fixture::start(3, fixture::EAGER);
    let (leader, revision, _) = waiting(&cluster).await;
    cluster.kill(leader);
    let client = cluster.client();
    client.topology().confirm(revision).await.unwrap();
    let with_two = lab_topology(&client).await.unwrap();
    assert_eq!(with_two.nodes.len(), 2);
    cluster.restart(leader);
    // The confirmation timeout passes without a rollback: the next entry of the history is the later change.
    let from = client.cluster().status(false).await.unwrap().log_time_ms;
    until("the time to pass in which it was to be confirmed", async || {
        client.state().put("time", "passes").await.ok()?;
        let now = client.cluster().status(false).await.ok()?.log_time_ms;
        (now > from + WITHIN.as_millis() as u64).then_some(())
    })
    .await;
    client.topology().apply(lab(&["first", "second", "third"]), None).await.unwrap();
    let entries = client.topology().history(revision, Default::default()).await.unwrap().items;
    assert!(!entries.iter().any(|entry| matches!(entry.change.cause, Cause::Unconfirmed(_))), "{entries:?}");
    compare_replicas(&cluster.endpoints()).await.unwrap();
}
