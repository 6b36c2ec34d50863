//! The store's side of outboxes: `Mailbox.SendFromOutbox`.

use futures_util::future::join_all;
use meshstore::{Client, Error, Result, client::mailbox::Mail, proto::v1};
use meshstore_api::limits;
use prost::Message as _;
use tokio::time::sleep;

use super::{MESH, MINUTE, drain, with_mesh};

/// Each message has its number as its content.
fn batch(run: u64, first_sequence: u64, count: u64) -> v1::SendFromOutboxRequest {
    let mail = (first_sequence..first_sequence + count).map(|number| Mail::new("a", "b", number.to_string()).into());
    let mesh = MESH.into();
    v1::SendFromOutboxRequest { sender: "a".into(), mesh, run, first_sequence, mail: mail.collect(), give_up: None }
}

fn give_up(first_sequence: u64, count: u32) -> v1::SendFromOutboxRequest {
    let give_up = Some(v1::send_from_outbox_request::GiveUp { count, reason: "a test".into() });
    v1::SendFromOutboxRequest { give_up, ..batch(1, first_sequence, 0) }
}

async fn call(client: &Client, request: v1::SendFromOutboxRequest) -> Result<v1::SendFromOutboxResponse> {
    let response = client.call_encoded("/meshstore.v1.Mailbox/SendFromOutbox", request.encode_to_vec().into()).await?;
    Ok(v1::SendFromOutboxResponse::decode(response).unwrap())
}

#[test]
fn a_batch_is_sent_once_however_often_and_late_it_is_repeated() {
    with_mesh("a-b", async |lab| {
        for response in join_all((0..8).map(|_| call(&lab.client, batch(1, 1, 3)))).await {
            assert_eq!(response.unwrap().sequence, 3);
        }
        assert_eq!(drain(lab, "b").await, ["1", "2", "3"]);

        // Beyond the deduplication window, and the life of a session.
        sleep(5 * MINUTE).await;
        assert_eq!(call(&lab.client, batch(1, 1, 3)).await.unwrap().sequence, 3);
        assert_eq!(call(&lab.client, batch(1, 3, 3)).await.unwrap().sequence, 3);
        assert_eq!(call(&lab.client, batch(1, 4, 1)).await.unwrap().sequence, 4);
        assert_eq!(call(&lab.client, batch(2, 1, 1)).await.unwrap().sequence, 1);
        assert_eq!(drain(lab, "b").await, ["4", "1"]);
    });
}

#[test]
fn a_message_is_either_sent_or_given_up() {
    with_mesh("a-b", async |lab| {
        call(&lab.client, batch(1, 1, 1)).await.unwrap();
        assert_eq!(call(&lab.client, give_up(1, 1)).await.unwrap().given_up, None);

        let given_up = call(&lab.client, give_up(2, 2)).await.unwrap().given_up.unwrap();
        assert_eq!((given_up.first_sequence, given_up.last_sequence, &*given_up.reason), (2, 3, "a test"));
        for (late, cursor) in [(batch(1, 2, 3), 3), (batch(1, 4, 1), 4)] {
            let response = call(&lab.client, late).await.unwrap();
            assert_eq!((response.sequence, response.given_up.as_ref()), (cursor, Some(&given_up)));
        }
        assert_eq!(drain(lab, "b").await, ["1", "4"]);
    });
}

#[test]
fn a_sender_keeps_the_cursors_that_were_moved_last() {
    with_mesh("a-b", async |lab| {
        let runs = limits::OUTBOX_CURSORS as u64;
        for run in 1..=runs {
            call(&lab.client, batch(run, 1, 2)).await.unwrap();
        }
        call(&lab.client, batch(1, 3, 1)).await.unwrap();
        call(&lab.client, batch(runs + 1, 1, 2)).await.unwrap();

        let keyspaces = lab.client.cluster().status(false).await.unwrap().keyspaces;
        assert_eq!(keyspaces.iter().find(|keyspace| keyspace.name == "mesh_outbox_cursors").unwrap().records, runs);
        for (run, cursor) in [(1, 3), (3, 2), (2, 1)] {
            assert_eq!(call(&lab.client, batch(run, 1, 1)).await.unwrap().sequence, cursor, "run {run}");
        }
    });
}

#[test]
fn a_bad_request_changes_nothing() {
    with_mesh("a-b", async |lab| {
        let foreign = vec![Mail::new("b", "a", "").into()];
        for (expected, request) in [
            ("run", batch(0, 1, 1)),
            ("first_sequence", batch(1, 0, 1)),
            ("first_sequence", v1::SendFromOutboxRequest { first_sequence: u64::MAX, ..batch(1, 1, 2) }),
            ("mail", batch(1, 1, 0)),
            ("mail", batch(1, 1, 1_001)),
            ("give_up.count", give_up(1, 0)),
            ("give_up", v1::SendFromOutboxRequest { mail: batch(1, 1, 1).mail, ..give_up(1, 1) }),
            ("from", v1::SendFromOutboxRequest { mail: foreign, ..batch(1, 1, 0) }),
        ] {
            let error = call(&lab.client, request).await.unwrap_err();
            assert!(matches!(&error, Error::InvalidArgument { field, .. } if field == expected), "{expected}: {error}");
        }
        let neighbour = lab.restricted_to("b").await;
        assert!(matches!(call(&neighbour, give_up(1, 9)).await, Err(Error::PermissionDenied(_))));

        call(&lab.client, batch(1, 1, 1)).await.unwrap();
        assert_eq!(drain(lab, "b").await, ["1"]);
    });
}
