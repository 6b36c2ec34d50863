//! The prefetching consumer, and receives that are cancelled. The clock is simulated, so a handler takes no time unless it sleeps.

use std::{pin::pin, time::Duration};

use futures_util::poll;
use meshstore::{
    Client, Error,
    client::{
        Delivery,
        mailbox::{Claim, Consumer, Mail, Mailbox, MailboxSettings},
    },
};
use meshstore_test_support::{nodes::Nodes, processes::until, simulated};
use tokio::time::{sleep, timeout};

use super::harness::with_nodes;

/// Longer than any test takes.
const LONG: Duration = Duration::from_secs(3_600);

/// Runs a test with a mailbox of `count` messages, each containing its own number.
pub(super) fn with_messages(count: usize, test: impl AsyncFnOnce(Client, Mailbox) + 'static) {
    simulated::run(async move {
        let nodes = Nodes::start(1, "memory").await;
        with_nodes(nodes, async |client: Client| {
            let messages = (0..count).map(|number| Mail::new("sender", "inbox", number.to_string()));
            if count > 0 {
                client.mailboxes().commit_mail(messages.collect::<Vec<_>>()).await.unwrap();
            }
            let mailbox = client.mailbox("inbox").with_claim_time(LONG);
            test(client, mailbox).await;
        })
        .await;
    });
}

pub(super) fn number(delivery: &Delivery) -> usize {
    str::from_utf8(&delivery.message().content).unwrap().parse().unwrap()
}

async fn next(consumer: &Consumer) -> Delivery {
    consumer.next().await.unwrap().unwrap()
}

/// Receives and acknowledges messages.
async fn handle(consumer: &Consumer, count: usize) {
    for _ in 0..count {
        consumer.ack(next(consumer).await.claim());
    }
}

/// The numbers of ready and claimed messages.
async fn counts(mailbox: &Mailbox) -> [u64; 2] {
    let status = mailbox.status().await.unwrap();
    [status.ready, status.claimed]
}

pub(super) async fn until_counts(mailbox: &Mailbox, expected: [u64; 2]) {
    until("the counts of the mailbox", async || (counts(mailbox).await == expected).then_some(())).await;
}

#[test]
fn batches_grow_up_to_the_bound_and_carry_the_acknowledgements() {
    with_messages(31, async |client, mailbox| {
        let consumer = mailbox.consumer(8).unwrap();
        let mut revisions = Vec::new();
        for expected in 0..31 {
            let delivery = next(&consumer).await;
            assert_eq!(number(&delivery), expected);
            consumer.ack(delivery.claim());
            revisions.push(client.last_seen_revision());
        }
        let batches: Vec<usize> = revisions.chunk_by(PartialEq::eq).map(<[u64]>::len).collect();
        assert_eq!(batches, [1, 8, 8, 8, 6]);
        assert_eq!(counts(&mailbox).await, [0, 6]);
        consumer.close().await.unwrap();
        assert_eq!(counts(&mailbox).await, [0, 0]);
        assert_eq!(consumer.lost(), 0);
    });
}

#[test]
fn acknowledgements_of_more_bytes_than_one_transaction_may_delete_are_sent_together() {
    with_messages(0, async |client, mailbox| {
        for _ in 0..70 {
            client.mailbox("sender").send("inbox", vec![0; 1_000_000]).await.unwrap();
        }
        let consumer = mailbox.consumer(1).unwrap();
        let mut claims = Vec::new();
        for _ in 0..70 {
            claims.push(next(&consumer).await.claim());
        }
        claims.into_iter().for_each(|claim| consumer.ack(claim));
        consumer.close().await.unwrap();
        assert_eq!(counts(&mailbox).await, [0, 0]);
    });
}

#[test]
fn a_slow_handler_holds_only_its_own_message_and_gets_smaller_batches() {
    with_messages(30, async |_, mailbox| {
        let consumer = mailbox.consumer(8).unwrap();
        handle(&consumer, 9).await;
        let slow = next(&consumer).await;
        assert_eq!(counts(&mailbox).await, [13, 8]);
        until_counts(&mailbox, [20, 1]).await;
        consumer.ack(slow.claim());
        until_counts(&mailbox, [20, 0]).await;

        let following = next(&consumer).await;
        assert_eq!((number(&following), following.delivery_count()), (10, 1));
        assert_eq!(counts(&mailbox).await, [19, 1]);
    });
}

#[test]
fn a_short_claim_is_acknowledged_before_it_expires_and_a_late_one_is_counted() {
    with_messages(2, async |_, mailbox| {
        let consumer = mailbox.clone().with_claim_time(Duration::from_millis(200)).consumer(1).unwrap();
        handle(&consumer, 1).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!((counts(&mailbox).await, consumer.lost()), ([1, 0], 0));

        let late = next(&consumer).await;
        let again = mailbox.next().await.unwrap();
        consumer.ack(late.claim());
        consumer.close().await.unwrap();
        assert_eq!(consumer.lost(), 1);
        again.ack().await.unwrap();
    });
}

#[test]
fn a_repeated_or_impossible_acknowledgement_stops_nothing() {
    with_messages(2, async |_, mailbox| {
        let consumer = mailbox.consumer(1).unwrap();
        for _ in 0..2 {
            let claim = next(&consumer).await.claim();
            consumer.ack(Claim { id: String::new(), token: 1 });
            consumer.ack(claim.clone());
            consumer.ack(claim);
        }
        consumer.close().await.unwrap();
        assert_eq!((counts(&mailbox).await, consumer.lost()), ([0, 0], 0));
    });
}

#[test]
fn closing_or_dropping_acknowledges_and_releases() {
    with_messages(20, async |client, mailbox| {
        let consumer = mailbox.consumer(8).unwrap();
        handle(&consumer, 4).await;
        let current = next(&consumer).await;
        consumer.close().await.unwrap();
        assert_eq!(counts(&mailbox).await, [15, 1]);
        assert!(consumer.next().await.unwrap().is_none());
        consumer.ack(current.claim());
        until_counts(&mailbox, [15, 0]).await;

        let consumer = mailbox.consumer(8).unwrap();
        handle(&consumer, 4).await;
        drop(consumer);
        client.close_session().await.unwrap();
        assert_eq!(counts(&mailbox).await, [11, 0]);
    });
}

#[test]
fn acknowledgements_survive_a_call_that_is_cancelled_or_suspended() {
    with_messages(2, async |_, mailbox| {
        let consumer = mailbox.consumer(1).unwrap();
        handle(&consumer, 1).await;
        assert!(poll!(pin!(consumer.next())).is_pending());
        until_counts(&mailbox, [1, 0]).await;

        handle(&consumer, 1).await;
        let mut suspended = pin!(consumer.next());
        assert!(poll!(&mut suspended).is_pending());
        consumer.close().await.unwrap();
        assert_eq!(counts(&mailbox).await, [0, 0]);
        assert!(suspended.await.unwrap().is_none());
    });
}

#[test]
fn closing_confirms_acknowledgements_that_another_call_is_sending() {
    with_messages(1, async |_, mailbox| {
        let consumer = mailbox.consumer(1).unwrap();
        let claim = next(&consumer).await.claim();
        mailbox.release([claim.clone()]).await.unwrap();
        consumer.ack(claim);
        let mut first = pin!(consumer.close());
        let mut second = pin!(consumer.close());
        assert!(poll!(&mut first).is_pending());
        assert!(poll!(&mut second).is_pending());
        first.await.unwrap();
        assert_eq!(consumer.lost(), 1);
        second.await.unwrap();
        assert_eq!(consumer.lost(), 1);
    });
}

#[test]
fn a_cancelled_receive_releases_its_claims() {
    with_messages(0, async |client, mailbox| {
        mailbox.configure(MailboxSettings { max_deliveries: Some(1), ..MailboxSettings::default() }).await.unwrap();
        let consumer = mailbox.consumer(8).unwrap();
        mailbox.send("inbox", "0").await.unwrap();
        let receive = async { mailbox.next().await.map(drop) };
        let consume = async { consumer.next().await.map(drop) };
        cancel_once_claimed(&mailbox, receive).await;
        client.close_session().await.unwrap();
        assert_eq!(counts(&mailbox).await, [1, 0]);
        cancel_once_claimed(&mailbox, consume).await;
        assert_eq!(timeout(LONG / 2, mailbox.next()).await.unwrap().unwrap().delivery_count(), 1);
    });
}

/// Starts a call, and drops it after the node has claimed the only message for it.
async fn cancel_once_claimed(mailbox: &Mailbox, call: impl Future) {
    let mut call = pin!(call);
    assert!(poll!(&mut call).is_pending());
    until_counts(mailbox, [0, 1]).await;
}

#[test]
fn a_wait_times_out_and_the_prefetch_is_validated() {
    with_messages(1, async |_, mailbox| {
        let consumer = mailbox.consumer(Consumer::DEFAULT_PREFETCH).unwrap();
        assert!(consumer.next_within(Duration::ZERO).await.unwrap().is_some());
        assert!(consumer.next_within(Duration::from_secs(7)).await.unwrap().is_none());
        for prefetch in [0, 1_001] {
            let refused = mailbox.consumer(prefetch);
            assert!(matches!(refused, Err(Error::InvalidArgument { field, .. }) if field == "prefetch"));
        }
    });
}
