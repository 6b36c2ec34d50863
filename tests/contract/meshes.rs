//! Nodes of different meshes with the same name, and the mail of nodes that are renamed or removed.

use std::time::Duration;

use meshstore::{
    Client, Error,
    client::{
        mailbox::{Mail, Mailbox},
        presence::Link,
        topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, Spec},
    },
};
use meshstore_test_support::nodes::Nodes;

use super::harness::with_nodes;

/// Returns the revision of the change.
async fn apply(client: &Client, mesh: &str, names: &[&str]) -> u64 {
    let change = NodeChange { ip_address: Some("192.0.2.1".into()), ..NodeChange::default() };
    let node = |name: &&str| NodeSpec { name: (*name).into(), region: None, change: change.clone() };
    let spec = Spec {
        mesh: mesh.into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Closed), ..MeshChange::default() },
        nodes: names.iter().map(node).collect(),
        ..Spec::default()
    };
    client.topology().apply(spec, None).await.unwrap().revision
}

async fn rename(client: &Client, address: &str, name: &str) {
    let node = client.topology().node_by_name(address).await.unwrap().value;
    let change = NodeChange { name: Some(name.into()), ..NodeChange::default() };
    client.topology().modify_node(&node.mesh_id, &node.id, change).await.unwrap();
}

/// Receives and acknowledges everything that a mailbox delivers now.
async fn drain(mailbox: &Mailbox) -> Vec<String> {
    let mut contents = Vec::new();
    while let Some(delivery) = mailbox.receive(1, Duration::ZERO).await.unwrap().pop() {
        contents.push(String::from_utf8(delivery.message().content.to_vec()).unwrap());
        delivery.ack().await.unwrap();
    }
    contents
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_the_same_name_have_their_own_mailbox_state_presence_and_grants() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    apply(&admin, "production", &["gateway", "edge"]).await;
    apply(&admin, "staging", &["gateway", "probe"]).await;
    for rule in ["write lease", "read topology", "write node-state:staging/*", "write messages:staging/*"] {
        admin.policy().add_grant("service/billing", rule.parse().unwrap(), "a test", None).await.unwrap();
    }
    let tester = nodes.client_of("service/billing").connect().await.unwrap();
    let production = admin.engine("production", "gateway").state_json("1").join().await.unwrap();
    let staging = tester.engine("staging", "gateway").state_json("2").join().await.unwrap();
    assert_eq!((production.address(), staging.address(), staging.name()), ("gateway", "staging/gateway", "gateway"));
    assert!(matches!(tester.engine("production", "gateway").join().await, Err(Error::PermissionDenied(_))));
    production.presence().check().await.unwrap();
    for (address, state) in [("gateway", "1"), ("staging/gateway", "2")] {
        assert_eq!(admin.node_state().get(address).await.unwrap().value.raw(), state);
    }

    let probe = admin.engine("staging", "probe").join().await.unwrap();
    probe.report_link("gateway", Link::up()).await.unwrap();
    staging.report_link("probe", Link::up()).await.unwrap();
    staging.paths().await.unwrap();
    probe.send("gateway", "within staging").await.unwrap();
    admin.mailbox("anybody").send("gateway", "to the bare name").await.unwrap();
    assert_eq!(drain(staging.mailbox()).await, ["within staging"]);
    assert_eq!(drain(production.mailbox()).await, ["to the bare name"]);

    // When the production node is removed, the staging node of the same name does not inherit its address.
    apply(&admin, "production", &["edge"]).await;
    assert!(matches!(admin.topology().node_by_name("gateway").await, Err(Error::NotFound { .. })));
    staging.presence().check().await.unwrap();
    assert_eq!(admin.topology().node_by_name("production/edge").await.unwrap().value.name, "edge");
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_for_a_node_does_not_reach_its_namesake_after_a_change() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        apply(&client, "production", &["gateway"]).await;
        apply(&client, "staging", &["gateway", "probe"]).await;
        let probe = client.engine("staging", "probe").join().await.unwrap();
        let mesh = client.topology().mesh_by_name("staging").await.unwrap().value.id;
        let change = MeshChange { name: Some("qa".into()), ..MeshChange::default() };
        client.topology().modify_mesh(&mesh, change, None).await.unwrap();
        probe.send("gateway", "after the rename").await.unwrap();
        assert_eq!(drain(&client.mailbox("qa/gateway")).await, ["after the rename"]);

        apply(&client, "qa", &["probe"]).await;
        probe.send("gateway", "after the removal").await.unwrap();
        assert_eq!(drain(&client.mailbox("qa/gateway")).await, ["after the removal"]);
        assert!(drain(&client.mailbox("gateway")).await.is_empty());

        // A successor has the address of the removed node, although its name has become free.
        apply(&client, "production", &["spare"]).await;
        apply(&client, "qa", &["gateway", "probe"]).await;
        probe.send("gateway", "for the successor").await.unwrap();
        assert_eq!(drain(&client.mailbox("staging/gateway")).await, ["for the successor"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_and_order_outlast_a_rename() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        apply(&client, "m", &["old"]).await;
        let [old, new] = ["old", "new"].map(|name| client.mailbox(name));
        old.subscribe("news").await.unwrap();
        let keyed = |to: &str, content: &'static str| Mail::new("sender", to, content).with_ordering_key("k");
        old.commit_mail(vec![keyed("old", "claimed"), keyed("old", "blocked")]).await.unwrap();
        let held = old.next().await.unwrap();

        rename(&client, "old", "new").await;
        old.commit_mail(vec![keyed("new", "later")]).await.unwrap();
        old.publish("news", "published").await.unwrap();
        held.ack().await.unwrap();
        assert_eq!(drain(&new).await, ["blocked", "later", "published"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mail_of_a_removed_node_reaches_no_other_and_returns_with_a_rollback() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        let with_node = apply(&client, "m", &["a"]).await;
        let a = client.mailbox("a");
        a.send("a", "for the first").await.unwrap();
        apply(&client, "m", &["spare"]).await;
        client.topology().rollback(with_node).await.unwrap();
        assert_eq!(drain(&a).await, ["for the first"]);

        a.send("a", "left behind").await.unwrap();
        apply(&client, "m", &["spare"]).await;
        apply(&client, "other", &["a"]).await;
        a.send("other/a", "for the second").await.unwrap();
        assert_eq!(drain(&client.mailbox("other/a")).await, ["for the second"]);
        assert_eq!(drain(&a).await, ["left behind"]);
    })
    .await;
}
