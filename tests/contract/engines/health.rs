//! Mesh health as operators see it, link damping, and drains.

use meshstore::client::{
    Quota,
    presence::{DRAINED, Link},
    topology::{NodeChange, Status},
};
use meshstore_api::model::health::{Health, NodeState};
use tokio::time::sleep;

use super::{HOUR, MESH, SECOND, SQUARE, spec, with_mesh};

#[test]
fn health_follows_the_engines_and_explains_absent_nodes() {
    with_mesh(SQUARE, async |lab| {
        let assert_health = async |expected| assert_eq!(lab.health().await.health, expected);
        assert_health(Health::Idle).await;
        let [a, b, d] = lab.start_all(["a", "b", "d"]).await;
        assert_health(Health::Degraded).await;
        assert_eq!(lab.node("c").await.state, NodeState::NeverJoined);
        let c = lab.client.presence(MESH, "c").join().await.unwrap();
        assert_health(Health::Healthy).await;
        c.report_link("a", Link::down()).await.unwrap();
        assert_health(Health::Degraded).await;
        c.leave().await.unwrap();
        assert_eq!(lab.node("c").await.state, NodeState::Left);
        lab.set_status("c", DRAINED).await;
        assert_health(Health::Healthy).await;

        let joined_at_ms = lab.node("b").await.since_ms;
        drop(b);
        sleep(15 * SECOND).await;
        assert_health(Health::Split).await;
        let failed = lab.node("b").await;
        assert!(failed.state == NodeState::Failed && failed.since_ms > joined_at_ms, "{failed:?}");
        sleep(5 * SECOND).await;
        assert_eq!(lab.node("b").await, failed);
        a.stop().await;
        d.stop().await;
        assert_health(Health::Down).await;
        assert_eq!(lab.node("a").await.state, NodeState::Left);
    });
}

#[test]
fn a_node_whose_presence_a_rename_has_ended_has_left() {
    with_mesh("a-b", async |lab| {
        let a = lab.client.presence(MESH, "a").join().await.unwrap();
        let joined_at_ms = lab.node("a").await.since_ms;
        sleep(SECOND).await;
        let rename = NodeChange { name: Some("z".into()), ..NodeChange::default() };
        lab.client.topology().modify_node(a.mesh_id(), a.node_id(), rename).await.unwrap();
        // Before and after the leader has recorded the end.
        for _ in 0..2 {
            let renamed = lab.node("z").await;
            assert!(renamed.state == NodeState::Left && renamed.since_ms > joined_at_ms, "{renamed:?}");
            assert_eq!(lab.health().await.health, Health::Down);
            sleep(5 * SECOND).await;
        }
    });
}

#[test]
fn backlogs_are_visible_only_with_read_permission() {
    with_mesh("a-b", async |lab| {
        let health = lab.restricted_to("a").await.topology().health(MESH).await.unwrap();
        assert_eq!(health.nodes.iter().map(|node| node.backlog.is_some()).collect::<Vec<_>>(), [true, false]);
    });
}

#[test]
fn a_link_that_flaps_stays_down_until_it_is_stable() {
    with_mesh("a-b", async |lab| {
        let a = lab.client.presence(MESH, "a").ttl(HOUR).join().await.unwrap();
        let is_up = async || lab.client.topology().observe("a").await.unwrap().links["b"].up;
        let mut times_up = 0;
        for _ in 0..100 {
            a.report_link("b", Link::down()).await.unwrap();
            assert!(!is_up().await);
            a.report_link("b", Link::up()).await.unwrap();
            times_up += usize::from(is_up().await);
        }
        assert_eq!(times_up, 5);
        sleep(25 * SECOND).await;
        assert_eq!(lab.node("a").await.damped_peers, ["b"]);
        sleep(10 * SECOND).await;
        assert!(is_up().await && lab.node("a").await.damped_peers.is_empty());
    });
}

#[test]
fn only_a_changed_file_undrains_a_node() {
    with_mesh("a-b", async |lab| {
        let apply_with = async |status| {
            let mut file = spec("a-b");
            file.nodes[0].change.status = Some(status);
            lab.client.topology().apply(file, None).await.unwrap();
            lab.client.topology().node_by_name("a").await.unwrap().value.status
        };
        for status in [DRAINED, Status::Active, DRAINED] {
            lab.set_status("a", status).await;
        }
        assert_eq!(apply_with(Status::Healthy).await, DRAINED);
        assert_eq!(apply_with(Status::Pending).await, Status::Pending);
        assert_eq!(apply_with(DRAINED).await, DRAINED);
        assert_eq!(apply_with(Status::Pending).await, Status::Pending, "what a file has drained, a file undrains");
    });
}

#[test]
fn link_reports_do_not_use_up_the_quota_for_renewals() {
    with_mesh("a-b", async |lab| {
        let client = lab.restricted_to("a").await;
        let presence = client.presence(MESH, "a").join().await.unwrap();
        let quota = Quota { of: "service/billing".into(), calls_per_second: 2, max_documents: 0, max_bytes: 0 };
        lab.client.policy().put_quota(quota).await.unwrap();
        let flood = futures_util::future::join_all((0..64).map(|_| async {
            loop {
                let _ = presence.report_link("b", Link::up()).await;
            }
        }));
        tokio::select! {
            _ = flood => {}
            () = presence.lost() => panic!("the presence has ended"),
            () = sleep(60 * SECOND) => {}
        }
    });
}
