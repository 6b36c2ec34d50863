//! Handlers: what a runner costs, and the transaction of a delivery. The clock is simulated.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::{
        Condition, Declaration, Delivery, Documents, Isolation, RecordId, Set, Transaction, Value,
        mailbox::{Mail, Mailbox, MailboxSettings},
        run::{HandlerError, MailboxRunner, RunOptions},
    },
};
use meshstore_test_support::processes::until;
use serde_json::json;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::consumers::{number, until_counts, with_messages};

const SECOND: Duration = Duration::from_secs(1);

async fn start<F>(
    mailbox: &Mailbox,
    options: RunOptions,
    handler: impl Fn(Delivery) -> F + Send + Sync + 'static,
) -> MailboxRunner
where
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let runner = mailbox.runner(options).unwrap();
    let running = runner.clone();
    tokio::spawn(async move { running.run(handler).await });
    runner.ready().await.unwrap();
    runner
}

async fn revision(client: &Client) -> u64 {
    client.state().list("", Default::default()).await.unwrap().revision
}

fn invoices(client: &Client) -> Documents {
    client.broker("billing").collection("invoices")
}

#[test]
fn a_runner_takes_a_backlog_in_few_writes() {
    with_messages(1_000, async |client, mailbox| {
        let before = revision(&client).await;
        start(&mailbox, RunOptions::default(), async |_| Ok(())).await;
        until_counts(&mailbox, [0, 0]).await;
        let writes = revision(&client).await - before;
        assert!(writes <= 10, "{writes} writes");
    });
}

#[test]
fn a_message_or_a_request_for_a_waiting_runner_takes_two_writes() {
    with_messages(0, async |client, mailbox| {
        start(&mailbox, RunOptions::default(), async |_| Ok(())).await;
        let sender = client.mailbox("sender");
        client.state().put("opens the session", "").await.unwrap();
        sleep(SECOND).await;
        let before = revision(&client).await;
        sender.send("inbox", Mail::of("").with_ordering_key("k")).await.unwrap();
        until_counts(&mailbox, [0, 0]).await;
        assert_eq!(revision(&client).await, before + 2);
        sender.request("inbox", Mail::of("").with_header("a", "b"), SECOND).await.unwrap();
        assert_eq!(revision(&client).await, before + 4);
    });
}

#[test]
fn a_message_that_arrives_claimed_does_not_pass_the_head_of_its_key() {
    with_messages(0, async |client, mailbox| {
        let send =
            async |content| client.mailbox("sender").send("inbox", Mail::of(content).with_ordering_key("k")).await;
        send("1").await.unwrap();
        let head = mailbox.next().await.unwrap();
        let (second, ()) = tokio::join!(mailbox.next(), async {
            sleep(SECOND).await;
            send("2").await.unwrap();
            sleep(SECOND).await;
            assert_eq!(mailbox.status().await.unwrap().blocked, 1);
            head.ack().await.unwrap();
        });
        let second = second.unwrap();
        assert_eq!((number(&second), second.delivery_count()), (2, 1));
    });
}

#[test]
fn messages_that_were_prefetched_with_a_poison_message_lose_no_attempt() {
    with_messages(9, async |client, mailbox| {
        mailbox.configure(MailboxSettings { max_deliveries: Some(2), ..MailboxSettings::default() }).await.unwrap();
        let mut attempts = Vec::new();
        while mailbox.status().await.unwrap().depth() > 0 {
            let lease = client.leases().grant(60 * SECOND).await.unwrap();
            let consumer = mailbox.clone().with_lease(lease.id()).consumer(8).unwrap();
            while let Some(delivery) = consumer.next_within(2 * SECOND).await.unwrap() {
                if number(&delivery) == 1 {
                    break;
                }
                attempts.push(delivery.attempt());
                delivery.ack().await.unwrap();
            }
            lease.revoke().await.unwrap();
        }
        assert_eq!(attempts, [1; 8]);
        assert_eq!(mailbox.status().await.unwrap().dead_letters, 1);
    });
}

#[test]
fn messages_that_are_handled_beside_a_poison_message_do_not_become_dead_letters() {
    with_messages(4, async |client, mailbox| {
        mailbox.configure(MailboxSettings { max_deliveries: Some(3), ..MailboxSettings::default() }).await.unwrap();
        let handled = Arc::new(AtomicU32::new(0));
        while mailbox.status().await.unwrap().depth() > 0 {
            let lease = client.leases().grant(60 * SECOND).await.unwrap();
            let runner = mailbox.clone().with_lease(lease.id()).runner(RunOptions::default().concurrency(4)).unwrap();
            let crash = Arc::new(Notify::new());
            let (handled, crashed) = (Arc::clone(&handled), Arc::clone(&crash));
            let run = runner.run(move |delivery: Delivery| {
                let (handled, crash) = (Arc::clone(&handled), Arc::clone(&crash));
                async move {
                    sleep(SECOND).await;
                    if number(&delivery) == 1 {
                        crash.notify_one();
                    }
                    sleep(SECOND).await;
                    handled.fetch_add(1, Relaxed);
                    Ok(())
                }
            });
            tokio::select! {
                ended = run => panic!("{ended:?}"),
                () = crashed.notified() => {}
                () = until_counts(&mailbox, [0, 0]) => {}
            }
            lease.revoke().await.unwrap();
        }
        assert_eq!((handled.load(Relaxed), mailbox.status().await.unwrap().dead_letters), (3, 1));
    });
}

#[test]
fn concurrent_handlers_commit_each_order_once_and_conflicts_cost_no_attempt() {
    with_messages(100, async |client, mailbox| {
        invoices(&client).declare(Declaration::new()).await.unwrap();
        client.mailbox("audit").subscribe("billed").await.unwrap();
        let bill = async |delivery: Delivery| {
            let order = number(&delivery);
            let billing = delivery.transaction(async |tx| {
                invoices(tx).insert(&json!({ "order": order })).await?;
                tx.kv("stock").increment("apples", -1, None).await?;
                tx.put_state("last", order.to_string())?;
                tx.send("mailer", "invoice");
                tx.publish("billed", "");
                Ok(())
            });
            Ok(billing.await?)
        };
        start(&mailbox, RunOptions::default().concurrency(8).max_attempts(1), bill).await;
        until_counts(&mailbox, [0, 0]).await;
        assert_eq!(mailbox.status().await.unwrap().dead_letters, 0);
        assert_eq!(invoices(&client).count(&json!({})).await.unwrap(), 100);
        assert_eq!(client.kv("stock").increment("apples", 0, None).await.unwrap(), -100);
        for name in ["mailer", "audit"] {
            assert_eq!(client.mailbox(name).status().await.unwrap().ready, 100);
        }
    });
}

#[test]
fn a_condition_that_never_holds_is_a_failure_not_a_conflict() {
    with_messages(1, async |_, mailbox| {
        let calls = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&calls);
        let handler = move |delivery: Delivery| {
            counted.fetch_add(1, Relaxed);
            let never = Transaction::default().require(RecordId::State("k".into()), Condition::ModRevision(7));
            async move { Ok(delivery.commit(Vec::new(), never).await.map(drop)?) }
        };
        start(&mailbox, RunOptions::default().max_attempts(1), handler).await;
        until("a dead letter", async || (mailbox.status().await.unwrap().dead_letters == 1).then_some(())).await;
        assert_eq!(calls.load(Relaxed), 2);
    });
}

#[test]
fn a_transaction_survives_an_extension_of_its_claim_and_unblocks_the_next_message() {
    with_messages(0, async |client, mailbox| {
        for content in ["1", "2"] {
            client.mailbox("sender").send("inbox", Mail::of(content).with_ordering_key("k")).await.unwrap();
        }
        let first = mailbox.next().await.unwrap();
        let committing = first.transaction(async |tx| {
            tx.get_state("k").await?;
            first.extend(60 * SECOND).await?;
            tx.mailbox("sender").send("inbox", Mail::of("3").with_ordering_key("k")).await.map(drop)
        });
        committing.await.unwrap();
        for expected in [2, 3] {
            let started_at = Instant::now();
            let next = mailbox.next().await.unwrap();
            assert_eq!(number(&next), expected);
            assert!(started_at.elapsed() < SECOND / 10);
            next.transaction(async |_| Ok(())).await.unwrap();
        }
    });
}

#[test]
fn nothing_commits_with_a_lost_claim() {
    with_messages(1, async |client, mailbox| {
        let delivery = mailbox.next().await.unwrap();
        delivery.nack(Duration::ZERO).await.unwrap();
        let lost = delivery.transaction(async |tx| tx.put_state("k", "")).await;
        assert!(matches!(lost, Err(Error::NotFound { kind: "claim", .. })), "{lost:?}");

        let transaction = client.begin_interactive(Isolation::Serializable).await.unwrap();
        transaction.state().put("k", "").await.unwrap();
        transaction.mailbox("inbox").ack([delivery.claim()]).await.unwrap_err();
        assert!(matches!(transaction.commit_despite_failures().await, Err(Error::TransactionAborted(_))));
        assert!(matches!(client.state().get("k").await, Err(Error::NotFound { .. })));
    });
}

#[test]
fn a_request_is_answered_by_its_transaction_and_a_duplicate_is_refused() {
    with_messages(0, async |client, mailbox| {
        let handler = async |delivery: Delivery| {
            let name = delivery.envelope().headers.get("name").cloned();
            Ok(delivery.transaction(async |tx| name.map_or(Ok(()), |name| tx.reply(name))).await?)
        };
        start(&mailbox, RunOptions::default(), handler).await;
        let ask = async |mail: Mail| client.mailbox("sender").request("inbox", mail, SECOND).await;
        let named = Mail::of("").with_header("name", "Ada").with_dedup_key("once");
        assert_eq!(ask(named.clone()).await.unwrap().content, "Ada");
        assert!(matches!(ask(named).await, Err(Error::AlreadyExists { .. })));
        assert_eq!(ask(Mail::of("")).await.unwrap().content, "");
        assert!(matches!(ask(Mail::of("").with_reply_to("other")).await, Err(Error::InvalidArgument { .. })));
    });
}

#[test]
fn a_request_waits_for_a_runner_that_is_busy_with_one_that_has_timed_out() {
    with_messages(0, async |client, mailbox| {
        let handler = async |delivery: Delivery| {
            sleep(SECOND * u32::try_from(number(&delivery))?).await;
            Ok(())
        };
        start(&mailbox, RunOptions::default(), handler).await;
        let sender = client.mailbox("sender");
        sender.request("inbox", "20", SECOND).await.unwrap_err();
        sleep(8 * SECOND).await;
        sender.request("inbox", "0", 60 * SECOND).await.unwrap();
    });
}

#[test]
fn the_failure_of_a_deferred_write_is_not_taken_for_the_result_of_a_read() {
    with_messages(0, async |client, _| {
        let transaction = client.begin();
        transaction.state().put("kept", "").await.unwrap();
        transaction.with_lease(7).state().put("leased", "").await.unwrap();
        assert!(
            matches!(transaction.get_state("other").await, Err(Error::Refused(reason)) if reason.contains("PutState"))
        );
        assert!(matches!(transaction.commit().await, Err(Error::Refused(_))));
        assert_eq!(client.state().list_all("").await.unwrap(), []);
    });
}

#[test]
fn more_writes_than_fit_into_one_batch_commit_at_one_revision() {
    with_messages(0, async |client, _| {
        let transaction = client.begin();
        for key in 0..3_000 {
            transaction.kv("many").set(Set::new(key.to_string(), Value::Json("1".into()))).await.unwrap();
        }
        let revision = transaction.commit().await.unwrap();
        for key in ["0", "2999"] {
            assert_eq!(client.kv("many").get(key).await.unwrap().metadata.mod_revision, revision);
        }
    });
}
