//! An engine's outbox. `tests/engines/test_outbox.py` has real crashes, outages and restores, and what depends on the engine's clock.

use std::{fs, path::Path};

use futures_util::future::try_join_all;
use meshstore::{
    Cause, Client, Error, Result,
    client::{
        mailbox::{Mail, MailboxSettings, WhenFull},
        run::{EngineOptions, EngineRunner, RefusedMail, RunStatus, StopReason},
        topology::NodeChange,
    },
};
use meshstore_test_support::processes::{copy, until};
use tempfile::tempdir;
use tokio::sync::mpsc::{self, UnboundedReceiver};

use super::{Lab, MESH, Running, drain, with_mesh};

/// An engine that does not run.
fn offline(client: &Client, name: &str, directory: &Path) -> Result<EngineRunner> {
    client.engine(MESH, name).runner(EngineOptions::default().outbox(directory))
}

async fn accept(lab: &Lab, name: &str, directory: &Path, mail: impl IntoIterator<Item = impl Into<Mail>>) {
    let engine = offline(&lab.client, name, directory).unwrap();
    for mail in mail {
        engine.send("inbox", mail).await.unwrap();
    }
}

async fn start(client: &Client, name: &str, directory: &Path) -> (Running, UnboundedReceiver<RefusedMail>) {
    let (refuse, refused) = mpsc::unbounded_channel();
    let configure = |options: EngineOptions| {
        let refuse = refuse.clone();
        options.outbox(directory).on_refused(move |mail| refuse.send(mail).unwrap())
    };
    (Running::start(client, name, configure).await, refused)
}

async fn until_sent(running: &Running) {
    until("the outbox is empty", async || (running.engine.outbox_status()?.messages == 0).then_some(())).await;
}

async fn until_failing(running: &Running) -> String {
    until("the outbox fails", async || running.engine.outbox_status()?.error).await
}

/// Runs an engine until its outbox is empty.
async fn deliver(lab: &Lab, name: &str, directory: &Path) {
    let (running, refused) = start(&lab.client, name, directory).await;
    until_sent(&running).await;
    running.stop().await;
    assert!(refused.is_empty());
}

#[track_caller]
fn assert_unusable<T: std::fmt::Debug>(result: Result<T>, expected: &str) {
    let error = result.unwrap_err();
    assert!(matches!(&error, Error::InvalidArgument { field, .. } if field == "outbox"), "{error}");
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn mail_from_before_the_first_join_arrives_in_order_with_the_least_permissions() {
    with_mesh("a-b b-c", async |lab| {
        let directory = tempdir().unwrap();
        let client = lab.restricted_to("a").await;
        let engine = offline(&client, "a", directory.path()).unwrap();
        let numbers: Vec<String> = (0..2_500).map(|number| number.to_string()).collect();
        try_join_all(numbers.iter().map(|number| engine.send("inbox", number.clone()))).await.unwrap();
        let id = engine.route("c", "routed", None).await.unwrap();
        let status = engine.outbox_status().unwrap();
        assert!(status.messages == 2_501 && status.bytes > 0 && status.since.is_some(), "{status:?}");
        drop(engine);

        let [_b, mut c] = lab.start_all(["b", "c"]).await;
        let (a, _) = start(&client, "a", directory.path()).await;
        let routed = c.next().await;
        assert_eq!((&routed.message().id, &*routed.envelope().origin, routed.envelope().hops), (&id, "a", 2));
        assert_eq!(drain(lab, "inbox").await, numbers);
        until_sent(&a).await;
        let status = a.engine.outbox_status().unwrap();
        assert_eq!((status.bytes, status.since, status.error), (0, None, None));
    });
}

#[test]
fn refused_messages_go_to_the_program_and_block_no_others() {
    with_mesh("a-b", async |lab| {
        let directory = tempdir().unwrap();
        let client = lab.restricted_to("a").await;
        let engine = offline(&client, "a", directory.path()).unwrap();
        engine.send("inbox", "first").await.unwrap();
        engine.publish("secrets", "denied").await.unwrap();
        engine.send("inbox", "second").await.unwrap();
        let id = engine.send("x".repeat(300), "invalid").await.unwrap();
        engine.send("inbox", "third").await.unwrap();
        drop(engine);

        let (a, mut refused) = start(&client, "a", directory.path()).await;
        until_sent(&a).await;
        assert_eq!(drain(lab, "inbox").await, ["first", "second", "third"]);
        let denied = refused.try_recv().unwrap();
        assert!(denied.reason.starts_with("permission denied") && denied.accepted_at.is_some(), "{denied:?}");
        assert_eq!(denied.mail.unwrap().message.content, "denied");
        assert_eq!(refused.try_recv().unwrap().mail.unwrap().message.id, id);
        assert!(refused.is_empty());
    });
}

#[test]
fn a_full_receiver_holds_the_outbox_back_and_refuses_nothing() {
    with_mesh("a-b", async |lab| {
        let settings = MailboxSettings { max_messages: Some(3), when_full: WhenFull::Refuse, ..Default::default() };
        lab.client.mailbox("inbox").configure(settings).await.unwrap();
        let directory = tempdir().unwrap();
        accept(lab, "a", directory.path(), ["1", "2", "3", "4", "5"]).await;

        let (a, refused) = start(&lab.client, "a", directory.path()).await;
        assert!(until_failing(&a).await.contains("is full"));
        assert_eq!((a.engine.outbox_status().unwrap().messages, a.engine.status()), (2, RunStatus::Connected));
        let mut arrived = drain(lab, "inbox").await;
        until_sent(&a).await;
        arrived.extend(drain(lab, "inbox").await);
        assert_eq!(arrived, ["1", "2", "3", "4", "5"]);
        assert!(refused.is_empty());
    });
}

#[test]
fn an_engine_that_has_lost_its_grant_keeps_its_mail() {
    with_mesh("a-b", async |lab| {
        let directory = tempdir().unwrap();
        let (a, refused) = start(&lab.restricted_to("a").await, "a", directory.path()).await;
        let rule = || "write messages:a".parse().unwrap();
        lab.client.policy().revoke("service/billing", rule()).await.unwrap();
        a.engine.send("inbox", "kept").await.unwrap();
        assert!(until_failing(&a).await.starts_with("permission denied"));

        lab.client.policy().add_grant("service/billing", rule(), "a test", None).await.unwrap();
        until_sent(&a).await;
        assert_eq!(drain(lab, "inbox").await, ["kept"]);
        assert!(refused.is_empty());
    });
}

#[test]
fn a_restored_or_deleted_directory_neither_repeats_old_mail_nor_loses_new_mail() {
    with_mesh("a-b", async |lab| {
        let home = tempdir().unwrap();
        let [original, backup, fresh] = ["original", "backup", "fresh"].map(|name| home.path().join(name));
        accept(lab, "a", &original, ["1", "2"]).await;
        copy(&original, &backup);
        accept(lab, "a", &original, ["3", "4"]).await;
        deliver(lab, "a", &original).await;
        assert_eq!(drain(lab, "inbox").await, ["1", "2", "3", "4"]);

        accept(lab, "a", &backup, ["5"]).await;
        deliver(lab, "a", &backup).await;
        accept(lab, "a", &fresh, ["6"]).await;
        deliver(lab, "a", &fresh).await;
        assert_eq!(drain(lab, "inbox").await, ["5", "6"]);
    });
}

#[test]
fn a_directory_serves_one_engine_until_its_run_ends() {
    with_mesh("a-b", async |lab| {
        let directory = tempdir().unwrap();
        let (a, _) = start(&lab.client, "a", directory.path()).await;
        assert_unusable(offline(&lab.client, "a", directory.path()), "in use");

        let engine = a.engine.clone();
        engine.send("inbox", "last").await.unwrap();
        a.stop().await;
        assert_eq!(drain(lab, "inbox").await, ["last"]);
        assert!(matches!(engine.send("inbox", "late").await, Err(Error::Refused(_))));
        // It is empty, so any node may have it.
        offline(&lab.client, "b", directory.path()).unwrap();
    });
}

#[test]
fn unsent_mail_follows_a_rename_but_never_goes_out_as_another_node() {
    with_mesh("a-b", async |lab| {
        let directory = tempdir().unwrap();
        accept(lab, "a", directory.path(), ["1"]).await;
        assert_unusable(offline(&lab.client, "b", directory.path()), "unsent mail of node a");

        deliver(lab, "a", directory.path()).await;
        accept(lab, "a", directory.path(), ["2"]).await;
        let b = offline(&lab.client, "b", directory.path()).unwrap();
        let (sent, run) = tokio::join!(b.send("inbox", "of b"), b.run(async |_| Ok(())));
        assert_unusable(sent, "unsent mail of node a");
        assert_unusable(run, "unsent mail of node a");
        assert_eq!(drain(lab, "inbox").await, ["1"]);

        let node = lab.client.topology().node_by_name("a").await.unwrap().value;
        let change = NodeChange { name: Some("z".into()), ..NodeChange::default() };
        lab.client.topology().modify_node(&node.mesh_id, &node.id, change).await.unwrap();
        deliver(lab, "z", directory.path()).await;
        assert_eq!(drain(lab, "inbox").await, ["2"]);
    });
}

#[test]
fn a_replaced_engine_leaves_its_mail_to_the_next_with_its_directory() {
    with_mesh("a-b", async |lab| {
        let directory = tempdir().unwrap();
        let (old, refused) = start(&lab.client, "a", directory.path()).await;
        let successor = lab.start("a").await;
        old.engine.send("inbox", "kept").await.unwrap();
        assert_eq!(old.ended().await, StopReason::Replaced);
        assert!(drain(lab, "inbox").await.is_empty() && refused.is_empty());

        successor.stop().await;
        deliver(lab, "a", directory.path()).await;
        assert_eq!(drain(lab, "inbox").await, ["kept"]);
    });
}

#[test]
fn an_outbox_refuses_what_exceeds_its_limits() {
    with_mesh("a-b", async |lab| {
        let directory = tempdir().unwrap();
        let options = EngineOptions::default().outbox(directory.path()).outbox_limit(6 << 20);
        let engine = lab.client.engine(MESH, "a").runner(options).unwrap();
        let too_large = engine.send("inbox", vec![b'x'; (1 << 20) + 1]).await;
        assert!(matches!(too_large, Err(Error::InvalidArgument { field, .. }) if field == "content"));
        assert!(matches!(engine.publish("", "nowhere").await, Err(Error::InvalidArgument { .. })));
        for _ in 0..5 {
            engine.send("inbox", vec![b'x'; 1 << 20]).await.unwrap();
        }
        let full = engine.send("inbox", vec![b'x'; 1 << 20]).await.unwrap_err();
        assert!(full.is_full() && full.cause() == Cause::OutboxFull, "{full}");
        drop(engine);

        deliver(lab, "a", directory.path()).await;
        assert_eq!(drain(lab, "inbox").await.len(), 5);
    });
}

#[test]
fn a_damaged_outbox_is_reported_and_left_as_it_is() {
    with_mesh("a-b", async |lab| {
        let directory = tempdir().unwrap();
        accept(lab, "a", directory.path(), ["precious"]).await;
        let file = directory.path().join("outbox.redb");
        let intact = fs::read(&file).unwrap();
        let mut altered = intact.clone();
        for (at, _) in intact.windows(8).enumerate().filter(|(_, window)| window == b"precious") {
            altered[at] ^= 1;
        }
        for damaged in [altered, intact[..intact.len() / 2].to_vec(), Vec::new(), vec![7; 10_000]] {
            fs::write(&file, &damaged).unwrap();
            for _ in 0..2 {
                assert_unusable(offline(&lab.client, "a", directory.path()), "is damaged");
            }
            assert_eq!(fs::metadata(&file).unwrap().len(), damaged.len() as u64);
        }
    });
}
