//! Presence tests that need their own cluster: with permissions, and with more nodes than one transaction can remove.

use std::time::Duration;

use meshstore::{
    Client, Error, Result,
    client::{
        Change, Transaction,
        presence::{Link, PathOptions, Presence},
        topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, RouteChange, RouteSpec, Spec},
    },
};
use meshstore_test_support::{nodes::Nodes, processes::until, simulated};
use tokio::task::JoinSet;

const MESH: &str = "ring";
const HOUR: Duration = Duration::from_secs(3_600);

fn name(number: usize) -> String {
    format!("n{number}")
}

fn ring(count: usize) -> Spec {
    let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
    let node = |number| NodeSpec { name: name(number), region: None, change: change.clone() };
    let route =
        |number| RouteSpec { source: name(number), target: name((number + 1) % count), change: RouteChange::default() };
    Spec {
        mesh: MESH.into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
        nodes: (0..count).map(node).collect(),
        routes: (0..count).map(route).collect(),
        ..Spec::default()
    }
}

#[track_caller]
fn assert_needs<T: std::fmt::Debug>(result: Result<T>, resource: &str) {
    assert!(matches!(&result, Err(Error::PermissionDenied(reason)) if reason.contains(resource)), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_acts_only_for_its_own_node() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    let grant = async |to: &str, rule: &str| {
        admin.policy().add_grant(to, rule.parse().unwrap(), "a test", None).await.unwrap();
    };
    admin.topology().apply(ring(2), None).await.unwrap();
    let neighbour = admin.presence(MESH, "n1").ttl(HOUR).join().await.unwrap();
    let engine = nodes.client_of("service/billing").connect().await.unwrap();
    assert_needs(engine.presence(MESH, "n0").join().await, "node-state:n0");
    grant("service/billing", "write node-state:n0").await;
    assert_needs(engine.presence(MESH, "n0").join().await, "lease");
    grant("service/billing", "write lease").await;

    let presence = engine.presence(MESH, "n0").ttl(HOUR).state_json("1").join().await.unwrap();
    engine.leases().keep_alive(presence.lease()).await.unwrap();
    presence.report_link("n1", Link::up()).await.unwrap();
    presence.report_applied(1).await.unwrap();
    presence.report_failure(1, "a test").await.unwrap();
    presence.set_state(&2).await.unwrap();
    presence.check().await.unwrap();
    assert_needs(presence.paths().await, "topology");
    assert_needs(engine.topology().graph(MESH).await, "topology");
    assert_needs(engine.topology().paths("n0", &[], PathOptions::default()).await, "topology");
    grant("service/billing", "read topology").await;
    assert_eq!(presence.paths().await.unwrap().next_hop("n1").as_deref(), Some("n1"));

    assert_needs(engine.presence(MESH, "n1").join().await, "node-state:n1");
    assert_needs(engine.topology().report_links("n1", [(name(0), Link::down())].into()).await, "node-state:n1");
    assert_needs(engine.topology().report_failure("n1", 1, "slander").await, "node-state:n1");
    assert_needs(engine.leases().revoke(neighbour.lease()).await, "admin lease");
    assert_needs(presence.client().state().put("key", "a fence allows nothing").await, "state:key");

    // Neither a successor with another identity nor an operator needs permission on the engine's lease.
    grant("service/shop", "write node-state:n0").await;
    grant("service/shop", "write lease").await;
    let standby = nodes.client_of("service/shop").connect().await.unwrap();
    let successor = standby.presence(MESH, "n0").ttl(HOUR).join().await.unwrap();
    assert!(matches!(presence.check().await, Err(Error::Fenced { .. })));
    grant("person/ada", "write topology").await;
    grant("person/ada", "write messages:other").await;
    let operator = nodes.client_of("person/ada").connect().await.unwrap().topology();
    let renamed = NodeChange { name: Some("other".into()), ..NodeChange::default() };
    operator.modify_node(neighbour.mesh_id(), neighbour.node_id(), renamed).await.unwrap();
    operator.leave_mesh(successor.mesh_id(), successor.node_id()).await.unwrap();
    assert!(admin.leases().list_all().await.unwrap().is_empty());
    nodes.stop().await;
}

/// Makes all nodes of a ring present, each with a state and a link report.
async fn bring_up(client: &Client, count: usize) -> Vec<Presence> {
    let mut joins = JoinSet::new();
    for number in 0..count {
        let builder = client.presence(MESH, name(number)).ttl(HOUR).state_json("1");
        joins.spawn(async move {
            let presence = builder.join().await.unwrap();
            presence.report_link(&name((number + 1) % count), Link::up()).await.unwrap();
            presence
        });
    }
    joins.join_all().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_mesh_is_removed_although_its_nodes_are_present() {
    // With its presence and route each node is seven records, and a transaction deletes at most 4,096.
    const COUNT: usize = 1_100;
    let nodes = Nodes::start(1, "memory").await;
    let client = nodes.client().connect().await.unwrap().with_deadline(Duration::from_mins(2));
    let topology = client.topology();
    topology.apply(ring(COUNT), None).await.unwrap();
    let presences = bring_up(&client, COUNT).await;

    // The graph comes in several parts for each kind of item.
    let paths = presences[0].paths().await.unwrap();
    let graph = paths.graph();
    assert_eq!([graph.nodes.len(), graph.routes.len(), graph.presences.len(), graph.links.len()], [COUNT; 4]);
    assert_eq!(topology.graph(MESH).await.unwrap().links, graph.links);
    let farthest = topology.paths("n1", &["n0"], PathOptions::default()).await.unwrap();
    assert_eq!(farthest.paths[0].nodes.len(), COUNT);
    let all = topology.paths("n1", &[], PathOptions::default()).await;
    assert!(matches!(&all, Err(Error::InvalidArgument { field, .. }) if field == "to"), "they have more than 4 MiB");

    topology.delete_mesh(presences[0].mesh_id()).await.unwrap();
    assert!(client.leases().list_all().await.unwrap().is_empty());
    until("an empty copy", async || (paths.graph().nodes.is_empty() && paths.graph().links.is_empty()).then_some(()))
        .await;
    nodes.stop().await;
}

#[test]
fn an_unconfirmed_change_is_rolled_back_however_much_its_nodes_have_attached() {
    const COUNT: usize = 12;
    simulated::run(async {
        let nodes = Nodes::start(1, "memory").await;
        let client = nodes.ready().await;
        let topology = client.topology();
        topology.apply_to_confirm(ring(COUNT), None, Duration::from_secs(1)).await.unwrap();
        for number in 0..COUNT {
            let presence = client.presence(MESH, name(number)).ttl(HOUR).join().await.unwrap();
            let put = |key| Change::PutState { key: format!("{number}/{key}"), value: "1".into() };
            let changes = (0..400).map(|key| put(key).attached_to(presence.lease())).collect();
            let keys = Transaction { changes, ..Transaction::default() };
            assert!(client.commit(keys).await.unwrap().succeeded);
        }
        until("the rollback", async || topology.meshes().await.unwrap().is_empty().then_some(())).await;
        assert!(client.state().list_all("").await.unwrap().is_empty());
        nodes.stop().await;
    });
}
