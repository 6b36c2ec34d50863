//! Which of several engine processes may act as a node.

use meshstore::client::run::{Service, StopReason};
use meshstore_api::proto::v1::{StartEngineRequest, presence_client::PresenceClient};
use tokio::time::sleep;
use tonic::Code;

use super::{MESH, SECOND, spec, with_mesh};
use crate::contract::harness::wire_of;

#[test]
fn no_join_displaces_a_successor() {
    with_mesh("a", async |lab| {
        lab.restricted_to("a").await;
        let mut wire = PresenceClient::new(wire_of(&lab.nodes, "service/billing").await);
        let first =
            |instance| StartEngineRequest { mesh: MESH.into(), node: "a".into(), instance, ..Default::default() };
        let mut start = async |request| {
            wire.start_engine(request).await.map(|joined| joined.into_inner().revision).map_err(|status| status.code())
        };
        assert_eq!(start(first(0)).await, Err(Code::InvalidArgument));
        let rejoin = StartEngineRequest { previous_token: start(first(1)).await.unwrap(), ..first(1) };
        // The second call simulates a retry after a lost response.
        for _ in 0..2 {
            start(rejoin.clone()).await.unwrap();
        }
        let token = start(first(2)).await.unwrap();
        assert_eq!(start(rejoin.clone()).await, Err(Code::FailedPrecondition));
        let started_earlier = StartEngineRequest { running_ms: 60_000, ..first(3) };
        assert_eq!(start(started_earlier).await, Err(Code::FailedPrecondition));

        sleep(15 * SECOND).await;
        assert_eq!(start(rejoin).await, Err(Code::FailedPrecondition), "the successor may only be cut off");
        start(StartEngineRequest { previous_token: token, ..first(2) }).await.unwrap();
    });
}

#[test]
fn an_engine_is_evicted_even_if_a_new_node_takes_its_name() {
    with_mesh("a-b", async |lab| {
        let b = lab.start("b").await;
        for routes in ["a", "a-b"] {
            lab.client.topology().apply(spec(routes), None).await.unwrap();
        }
        assert_eq!(b.ended().await, StopReason::Evicted);
    });
}

#[test]
fn a_plain_join_replaces_an_engine_and_its_services() {
    with_mesh("a", async |lab| {
        let a = lab.start("a").await;
        a.engine.advertise(Service::new("billing")).unwrap();
        a.engine.ready().await.unwrap();
        let successor = lab.client.presence(MESH, "a").join().await.unwrap();
        assert_eq!(a.ended().await, StopReason::Replaced);
        successor.check().await.unwrap();
        assert_eq!(lab.node("a").await.services, []);
    });
}
