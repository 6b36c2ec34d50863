//! Requests.

use meshstore::{
    Error,
    client::{
        Delivery, Transaction,
        mailbox::{Mail, MailTransaction, Recipient},
        run::RunOptions,
    },
};
use meshstore_api::proto::v1::{RequestReplyRequest, mailbox_client::MailboxClient, request_reply_response::State};
use meshstore_test_support::nodes::Nodes;
use tokio::time::{sleep, timeout};

use super::{HOUR, MINUTE, SECOND, with_mesh};
use crate::contract::harness::wire_of;

#[test]
fn a_reply_is_one_transaction_with_the_acknowledgement_or_the_request_times_out() {
    with_mesh("a", async |lab| {
        let caller = lab.restricted_to("a").await.mailbox("a");
        for (work, is_in_time) in [(12 * SECOND, true), (25 * SECOND, false)] {
            let key = format!("{work:?}");
            let serve = async {
                let delivery = lab.client.mailbox("jobs").next().await.unwrap();
                sleep(work).await;
                let change = MailTransaction::from(Transaction::default().put_state(&key, "done"));
                delivery.commit_mail(change.send(delivery.reply_mail("pong").unwrap())).await
            };
            let request = async {
                sleep(SECOND).await;
                caller.request("jobs", "ping", 20 * SECOND).await
            };
            match tokio::join!(serve, request) {
                (Ok(_), Ok(reply)) if is_in_time => assert_eq!(reply.content, "pong"),
                (Err(Error::NotFound { .. }), Err(Error::DeadlineExceeded { may_have_applied: false, .. }))
                    if !is_in_time => {}
                other => panic!("{other:?}"),
            }
            assert_eq!(lab.client.state().get(&key).await.is_ok(), is_in_time);
            assert_eq!(lab.client.mailboxes().list_all("").await.unwrap(), []);
        }
    });
}

#[test]
fn a_forwarded_request_that_timed_out_has_no_effect_or_says_so() {
    with_mesh("a", async |lab| {
        for front_writes in [false, true] {
            let serve = async {
                let request = lab.client.mailbox("front").next().await.unwrap();
                let checked = Transaction::default().put_state("checked", "");
                let changes = if front_writes { checked } else { Transaction::default() };
                request.commit(vec![request.relayed("worker").with_content("checked")], changes).await.unwrap();
                let forwarded = lab.client.mailbox("worker").next().await.unwrap();
                // Just after the timeout, and again when the request's record has expired.
                for _ in 0..2 {
                    sleep(5 * SECOND).await;
                    let paid = Transaction::default().put_state("paid", "");
                    for mail in [vec![forwarded.reply_mail("").unwrap()], vec![]] {
                        assert!(matches!(forwarded.commit(mail, paid.clone()).await, Err(Error::NotFound { .. })));
                    }
                }
                forwarded.ack().await.unwrap();
            };
            let request = async {
                sleep(SECOND).await;
                lab.client.mailbox("a").request("front", "pay", 4 * SECOND).await.unwrap_err()
            };
            let ((), error) = tokio::join!(serve, request);
            assert!(matches!(error, Error::DeadlineExceeded { .. }), "{error}");
            assert_eq!(error.may_have_applied(), front_writes);
            assert!(lab.client.state().get("paid").await.is_err());
        }
    });
}

#[test]
fn a_request_that_fails_after_effects_or_loses_its_grant_has_an_unknown_outcome() {
    with_mesh("a", async |lab| {
        let caller = lab.restricted_to("a").await.mailbox("a");
        let request = async || {
            sleep(SECOND).await;
            caller.request("front", "pay", MINUTE).await.unwrap_err()
        };
        let fail_later = async {
            let first = lab.client.mailbox("front").next().await.unwrap();
            first.commit(vec![first.relayed("worker")], Transaction::default().put_state("checked", "")).await.unwrap();
            let second = lab.client.mailbox("worker").next().await.unwrap();
            second
                .commit_mail(vec![second.reply_mail("").unwrap().with_header("meshstore-error", "no")])
                .await
                .unwrap();
        };
        let ((), error) = tokio::join!(fail_later, request());
        assert!(matches!(error, Error::Unknown(_)), "{error}");

        let revoke = async {
            let _held = lab.client.mailbox("front").next().await.unwrap();
            lab.client.policy().revoke("service/billing", "write messages:a".parse().unwrap()).await.unwrap();
        };
        let ((), error) = tokio::join!(revoke, request());
        assert!(matches!(error, Error::Unknown(_)), "{error}");
    });
}

#[test]
fn a_forwarded_message_loses_the_headers_of_the_store() {
    with_mesh("a", async |lab| {
        let _running = lab.start("a").await;
        lab.client.mailbox("shop").send_mail(Mail::new("shop", "a", "").with_destination("nowhere")).await.unwrap();
        let notice = lab.client.mailbox("shop").next().await.unwrap();
        assert_eq!(notice.envelope().headers["meshstore-undeliverable"], "no-such-node");
        notice.relay("victim").await.unwrap();
        assert!(lab.client.mailbox("victim").next().await.unwrap().envelope().headers.is_empty());
    });
}

#[test]
fn a_reply_wakes_its_call_and_a_repeated_call_sends_nothing() {
    with_mesh("a-b", async |lab| {
        lab.restricted_to("a").await;
        let b = lab.start("b").await;
        let mut wire = MailboxClient::new(wire_of(&lab.nodes, "service/billing").await);
        let request_id = vec![7; 16].into();
        let request = RequestReplyRequest {
            request_id,
            from: "a".into(),
            to: "b".into(),
            timeout_ms: 60_000,
            ..Default::default()
        };
        for _ in 0..3 {
            // The timeout is in simulated time, and shorter than the call's polling interval.
            let response = timeout(SECOND * 2 / 5, wire.request(request.clone())).await.unwrap().unwrap();
            assert_eq!(response.get_ref().state(), State::Replied);
            sleep(20 * SECOND).await;
        }
        assert_eq!(b.handled.len(), 1);
    });
}

#[test]
fn an_abandoned_request_and_a_late_reply_leave_nothing() {
    with_mesh("a", async |lab| {
        let jobs = lab.client.mailbox("jobs");
        let request = async {
            sleep(SECOND).await;
            lab.client.mailbox("a").request("jobs", "ping", 10 * SECOND).await
        };
        let delivery = tokio::select! {
            delivery = jobs.next() => delivery.unwrap(),
            outcome = request => panic!("{outcome:?}"),
        };
        delivery.nack(HOUR).await.unwrap();
        sleep(15 * SECOND).await;
        assert!(matches!(delivery.reply("late").await, Err(Error::NotFound { .. })));
        assert_eq!(jobs.status().await.unwrap().depth(), 0);
    });
}

#[test]
fn a_request_that_cannot_be_served_fails_and_is_not_stored() {
    with_mesh("a-b", async |lab| {
        let a = lab.start("a").await;
        for (to, expected) in [
            (Recipient::from("b"), "consumer not found: b"),
            (Recipient::service("billing"), "service not found: billing"),
            (Recipient::service("No Label"), "invalid service"),
            (Recipient::from(""), "invalid to"),
        ] {
            let error = a.engine.request(to, "", MINUTE).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let plain = lab.client.mailbox("shop");
        for outcome in [
            plain.request(Recipient::service("billing"), "", MINUTE).await,
            plain.request("a", "", HOUR).await,
            plain.request("a", vec![0; 2 << 20], MINUTE).await,
        ] {
            assert!(matches!(outcome, Err(Error::InvalidArgument { .. })), "{outcome:?}");
        }
        assert_eq!(lab.client.mailboxes().list_all("").await.unwrap(), []);
    });
}

#[test]
fn a_failing_handler_fails_a_request_and_makes_a_message_a_dead_letter() {
    with_mesh("a", async |lab| {
        let runner = lab.client.mailbox("a").runner(RunOptions::default()).unwrap();
        let use_it = async {
            runner.ready().await.unwrap();
            let error = lab.client.mailbox("shop").request("a", "", MINUTE).await.unwrap_err();
            assert!(matches!(&error, Error::Refused(reason) if reason.contains("äää")), "{error}");
            lab.client.mailbox("shop").send("a", "").await.unwrap();
            // The delays add up to 15 seconds.
            for dead_letters in [0, 1] {
                sleep(12 * SECOND).await;
                assert_eq!(lab.node("a").await.backlog.unwrap().dead_letters, dead_letters);
            }
            runner.stop();
        };
        let handler = |_: Delivery| async { Err("ä".repeat(500).into()) };
        tokio::join!(runner.run(handler), use_it).0.unwrap();
    });
}

// Runs in real time, since a simulation ends at the first panic.
#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_the_handler_is_a_failure() {
    let nodes = Nodes::start(1, "memory").await;
    let client = nodes.ready().await;
    let runner = client.mailbox("jobs").runner(RunOptions::default()).unwrap();
    let request = async {
        runner.ready().await.unwrap();
        let error = client.mailbox("shop").request("jobs", "", MINUTE).await.unwrap_err();
        assert!(matches!(&error, Error::Refused(reason) if reason.contains("on purpose")), "{error}");
        runner.stop();
    };
    tokio::join!(runner.run(|_| async { panic!("on purpose") }), request).0.unwrap();
    nodes.discard().await;
}
