//! Engines of two meshes whose nodes have the same names.

use meshstore::{
    Client, Error,
    client::{
        presence::Link,
        topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, RouteChange, RouteSpec, Spec},
    },
};
use meshstore_test_support::nodes::Nodes;

use super::harness::with_nodes;

/// Creates the meshes `production` and then `staging`, each with a route from `gateway` to `worker`.
async fn create_meshes(client: &Client) {
    let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
    let node = |name: &str| NodeSpec { name: name.into(), region: None, change: change.clone() };
    for mesh in ["production", "staging"] {
        let spec = Spec {
            mesh: mesh.into(),
            mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
            nodes: vec![node("gateway"), node("worker")],
            routes: vec![RouteSpec {
                source: "gateway".into(),
                target: "worker".into(),
                change: RouteChange::default(),
            }],
            ..Spec::default()
        };
        client.topology().apply(spec, None).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_stays_within_its_mesh() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        create_meshes(&client).await;
        let other = client.engine("production", "gateway").join().await.unwrap();
        let gateway = client.engine("staging", "gateway").join().await.unwrap();
        let worker = client.engine("staging", "worker").join().await.unwrap();
        assert_eq!([other.address(), gateway.address(), gateway.name()], ["gateway", "staging/gateway", "gateway"]);

        gateway.report_link("worker", Link::up()).await.unwrap();
        gateway.presence().report_applied(client.last_seen_revision()).await.unwrap();
        gateway.presence().set_state(&1).await.unwrap();
        client.node_state().get("staging/gateway").await.unwrap();
        other.presence().check().await.unwrap();
        gateway.presence().check().await.unwrap();
        assert_eq!(gateway.paths().await.unwrap().next_hop("worker").unwrap(), "worker");
        let followed = client.topology().follow_paths("staging/gateway").await.unwrap();
        assert_eq!(followed.next_hop("worker").unwrap(), "worker");

        gateway.send("worker", "there").await.unwrap();
        worker.receive().await.unwrap().unwrap().forward("gateway", "and back").await.unwrap();
        gateway.receive().await.unwrap().unwrap().relay("worker").await.unwrap();
        let mailboxes = client.mailboxes().list_all("").await.unwrap();
        assert_eq!(mailboxes.iter().map(|status| &status.mailbox).collect::<Vec<_>>(), ["staging/worker"]);

        worker.subscribe("news").await.unwrap();
        assert_eq!(other.publish("news", "hello").await.unwrap().subscribers, 0);
        assert_eq!(gateway.publish("news", "hello").await.unwrap().subscribers, 1);
        worker.leave().await.unwrap();
        assert_eq!(gateway.publish("news", "hello").await.unwrap().subscribers, 0);

        let missing = client.engine("staging", "nobody").join().await.unwrap_err();
        assert!(matches!(&missing, Error::NotFound { name, .. } if name == "nobody"), "{missing}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_needs_grants_only_for_its_address() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    create_meshes(&admin).await;
    for rule in ["write node-state:staging/gateway", "write messages:staging/gateway", "write lease"] {
        admin.policy().add_grant("service/billing", rule.parse().unwrap(), "a test", None).await.unwrap();
    }
    let client = nodes.client_of("service/billing").connect().await.unwrap();
    let engine = client.engine("staging", "gateway").join().await.unwrap();
    engine.send("worker", "hello").await.unwrap();
    assert_eq!(admin.mailbox("staging/worker").next().await.unwrap().message().from, "staging/gateway");

    let denied = client.engine("production", "gateway").join().await.unwrap_err();
    assert!(matches!(&denied, Error::PermissionDenied(reason) if reason.contains("node-state:gateway")), "{denied}");
    nodes.discard().await;
}
