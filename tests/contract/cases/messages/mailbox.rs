//! Mailboxes: order, claims, redelivery, dead letters, hops, duplicates and limits.

use std::{collections::BTreeSet, time::Duration};

use meshstore::{
    Client, Error,
    client::{
        Change, Condition, Delivery, Event, Isolation, Message, RecordId, Retention, Target, Transaction, Watched,
        mailbox::{Claim, Mail, Mailbox, MailboxSettings, Nack, WhenFull},
    },
    proto::v1::{self, mailbox_client::MailboxClient},
};
use tokio::task::JoinSet;

use super::single::message;
use crate::contract::cases::{assert_missing, cases, invalid_field, leader, session, unique};

/// Longer than any case takes.
pub(super) const LONG: Duration = Duration::from_secs(600);
pub(super) const SHORTEST_CLAIM: Duration = Duration::from_millis(100);

pub(super) fn new_mailbox(client: &Client) -> Mailbox {
    client.mailbox(unique("mailbox")).with_claim_time(LONG)
}

pub(super) async fn send(client: &Client, to: &Mailbox, contents: &[&'static str]) {
    let messages = contents.iter().map(|content| Mail::new("sender", to.name(), *content));
    client.mailboxes().commit_mail(messages.collect::<Vec<_>>()).await.unwrap();
}

pub(super) async fn take_all(mailbox: &Mailbox) -> Vec<Delivery> {
    mailbox.receive(1_000, Duration::ZERO).await.unwrap()
}

pub(super) fn contents(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries.iter().map(|delivery| str::from_utf8(&delivery.message().content).unwrap()).collect()
}

/// The numbers of ready, claimed, delayed and dead messages.
pub(super) async fn counts(mailbox: &Mailbox) -> [u64; 4] {
    let status = mailbox.status().await.unwrap();
    [status.ready, status.claimed, status.delayed, status.dead_letters]
}

fn is_full<T>(result: Result<T, Error>) -> bool {
    result.is_err_and(|error| error.is_full())
}

async fn messages_come_in_the_order_of_their_arrival(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["1", "2", "3"]).await;
    // Ids and timestamps sort opposite to the order of arrival.
    let stored = |id: &str, content: &'static str, timestamp| Message {
        content: content.into(),
        ..message(&format!("{}-{id}", mailbox.name()), "a", mailbox.name(), timestamp)
    };
    client.messages().store(stored("z", "4", 9)).await.unwrap();
    let both = Transaction::default()
        .change(Change::StoreMessage(stored("y", "5", 8)))
        .change(Change::StoreMessage(stored("x", "6", 7)));
    assert!(client.commit(both).await.unwrap().succeeded);
    let open = client.begin_interactive(Isolation::ReadCommitted).await.unwrap();
    open.messages().store(stored("w", "7", 6)).await.unwrap();
    open.messages().store(stored("v", "8", 5)).await.unwrap();
    open.commit().await.unwrap();
    assert_eq!(counts(&mailbox).await, [8, 0, 0, 0]);
    let first = mailbox.receive(2, Duration::ZERO).await.unwrap();
    assert_eq!(contents(&first), ["1", "2"]);
    let rest = take_all(&mailbox).await;
    assert_eq!(contents(&rest), ["3", "4", "5", "6", "7", "8"]);
    assert_eq!(counts(&mailbox).await, [0, 8, 0, 0]);
    assert_eq!(client.messages().get(&rest[1].message().id).await.unwrap(), *rest[1].stored(), "a claim is no write");
    mailbox.ack(first.iter().chain(&rest).map(Delivery::claim)).await.unwrap();
    assert_eq!(mailbox.status().await.unwrap().depth(), 0);
    assert_missing(client.messages().get(&rest[1].message().id).await, "message", &rest[1].message().id);
}

async fn each_message_goes_to_one_of_many_consumers(client: &Client) {
    const MESSAGES: usize = 400;
    let mailbox = new_mailbox(client);
    let (delivered, mut deliveries) = tokio::sync::mpsc::unbounded_channel();
    let mut consumers = JoinSet::new();
    for batch in 1..=8 {
        let mailbox = mailbox.clone();
        let delivered = delivered.clone();
        consumers.spawn(async move {
            loop {
                let batch = mailbox.receive(batch, LONG).await.unwrap();
                mailbox.ack(batch.iter().map(Delivery::claim)).await.unwrap();
                batch.into_iter().for_each(|delivery| delivered.send(delivery).unwrap());
            }
        });
    }
    for _ in 0..MESSAGES / 10 {
        send(client, &mailbox, &["m"; 10]).await;
    }
    let mut ids = BTreeSet::new();
    while ids.len() < MESSAGES {
        let delivery = tokio::select! {
            delivery = deliveries.recv() => delivery.unwrap(),
            ended = consumers.join_next() => panic!("a consumer has ended: {ended:?}"),
        };
        assert!(ids.insert(delivery.message().id.clone()) && delivery.delivery_count() == 1, "{delivery:?}");
    }
    assert_eq!(counts(&mailbox).await, [0; 4]);
}

async fn an_expired_claim_is_lost(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["slow"]).await;
    let first = mailbox.clone().with_claim_time(SHORTEST_CLAIM).next().await.unwrap();
    while counts(&mailbox).await != [1, 0, 0, 0] {
        // A follower knows only the log time of the last write, so write to advance it.
        client.state().put(&unique("tick"), "").await.unwrap();
    }
    let id = &first.message().id;
    assert_missing(first.ack().await, "claim", id);
    send(client, &mailbox, &["later"]).await;
    let again = take_all(&mailbox).await;
    assert_eq!(contents(&again), ["slow", "later"]);
    assert_eq!(again[0].delivery_count(), first.delivery_count() + 1);
    assert_missing(first.ack().await, "claim", id);
    assert_missing(first.nack(Duration::ZERO).await, "claim", id);
    assert_missing(first.extend(LONG).await, "claim", id);
    assert_missing(mailbox.ack([again[1].claim(), first.claim()]).await, "claim", id);
    assert_eq!(counts(&mailbox).await, [0, 2, 0, 0], "all or none");
    mailbox.ack(again.iter().map(Delivery::claim)).await.unwrap();
    assert_missing(again[0].ack().await, "claim", id);
}

async fn a_claim_can_be_extended_and_ends_with_its_lease(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["a", "b"]).await;
    let lease = client.leases().grant_only(LONG, None).await.unwrap();
    let leased = mailbox.clone().with_lease(lease);
    let held = take_all(&leased).await;
    held[0].extend(SHORTEST_CLAIM).await.unwrap();
    assert_eq!(mailbox.next().await.unwrap().message().content, "a");
    held[1].extend(2 * LONG).await.unwrap();
    client.leases().revoke(lease).await.unwrap();
    assert_missing(held[1].ack().await, "claim", &held[1].message().id);
    let again = mailbox.next().await.unwrap();
    assert_eq!((contents(std::slice::from_ref(&again)), again.delivery_count()), (vec!["b"], 2));
    assert_missing(leased.next().await, "lease", &lease.to_string());
}

async fn the_claims_of_an_ended_lease_come_before_later_messages(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["a", "b"]).await;
    for _ in 0..5 {
        let lease = client.leases().grant_only(LONG, None).await.unwrap();
        assert_eq!(mailbox.clone().with_lease(lease).next().await.unwrap().message().content, "a");
        client.leases().revoke(lease).await.unwrap();
        assert_eq!(counts(&mailbox).await, [2, 0, 0, 0]);
    }
}

async fn overwriting_or_deleting_a_message_ends_its_claim(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["old", "deleted", "kept"]).await;
    let held = mailbox.receive(2, Duration::ZERO).await.unwrap();
    client.messages().store(Message { content: "new".into(), ..held[0].message().clone() }).await.unwrap();
    client.messages().delete(&held[1].message().id).await.unwrap();
    for delivery in &held {
        assert_missing(delivery.ack().await, "claim", &delivery.message().id);
    }
    let next = take_all(&mailbox).await;
    assert_eq!((contents(&next), next[1].delivery_count()), (vec!["kept", "new"], 1));
    let other = new_mailbox(client);
    assert_missing(other.ack([next[0].claim()]).await, "claim", &next[0].message().id);
}

async fn a_released_message_is_redelivered_after_its_delay(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["now", "soon", "much later", "untouched"]).await;
    let held = mailbox.receive(3, Duration::ZERO).await.unwrap();
    held[2].nack(LONG).await.unwrap();
    held[0].nack(Duration::ZERO).await.unwrap();
    assert_eq!(counts(&mailbox).await, [2, 1, 1, 0]);
    assert_eq!(contents(&take_all(&mailbox).await), ["now", "untouched"]);
    held[1].nack(Duration::from_millis(200)).await.unwrap();
    let soon = mailbox.next().await.unwrap();
    assert_eq!((soon.message(), soon.delivery_count()), (held[1].message(), 2));
    assert_eq!(counts(&mailbox).await, [0, 3, 1, 0]);
}

async fn dead_letters_are_listed_and_requeued(client: &Client) {
    let mailbox = new_mailbox(client);
    mailbox.configure(MailboxSettings { max_deliveries: Some(2), ..MailboxSettings::default() }).await.unwrap();
    send(client, &mailbox, &["nacked", "abandoned", "rejected"]).await;
    let first = take_all(&mailbox).await;
    first[2].reject("unreadable").await.unwrap();
    mailbox.nack(first[..2].iter().map(Delivery::claim), Nack::default()).await.unwrap();
    let second = take_all(&mailbox).await;
    mailbox.nack([second[0].claim()], Nack { reason: "busy".into(), delay_ms: 5, dead_letter: false }).await.unwrap();
    second[1].extend(SHORTEST_CLAIM).await.unwrap();
    while counts(&mailbox).await != [0, 0, 0, 3] {
        assert!(mailbox.receive(1, SHORTEST_CLAIM).await.unwrap().is_empty());
    }
    let dead = mailbox.all_dead_letters().await.unwrap();
    let listed: Vec<_> = dead.iter().map(|letter| (letter.delivery_count, letter.reason.as_str())).collect();
    assert_eq!(listed, [(2, "busy"), (2, "its last claim ran out, or ended with its lease"), (1, "unreadable")]);
    assert_missing(mailbox.redrive(vec![dead[2].stored.value.id.clone(), "?".into()]).await, "dead letter", "?");
    assert_eq!(mailbox.redrive(vec![dead[2].stored.value.id.clone()]).await, Ok(1));
    assert_eq!(mailbox.redrive_all().await, Ok(2));
    let again = take_all(&mailbox).await;
    assert_eq!((contents(&again), again[0].delivery_count()), (contents(&first), 1));
}

async fn a_hop_is_one_transaction(client: &Client) {
    let mailbox = new_mailbox(client);
    let next = new_mailbox(client);
    let key = unique("hops");
    send(client, &mailbox, &["packet"]).await;
    let delivery = mailbox.next().await.unwrap();
    let onward = || vec![mailbox.mail_to(next.name(), "packet").with_id(&delivery.message().id)];
    let count =
        |condition| Transaction::default().require(RecordId::State(key.clone()), condition).put_state(&key, "1");
    assert!(matches!(delivery.commit(onward(), count(Condition::Exists)).await, Err(Error::ConditionFailed(_))));
    assert_eq!([counts(&mailbox).await, counts(&next).await], [[0, 1, 0, 0], [0; 4]]);
    let sent = delivery.commit(onward(), count(Condition::Missing)).await.unwrap();
    assert_missing(delivery.commit(onward(), count(Condition::Exists)).await, "claim", &delivery.message().id);
    let arrived = take_all(&next).await;
    assert_eq!(arrived.len(), 1);
    assert_eq!((arrived[0].stored().mod_revision, arrived[0].message().from.as_str()), (sent.revision, mailbox.name()));
    assert_eq!(client.state().get(&key).await.unwrap().mod_revision, sent.revision);
    assert_eq!(counts(&mailbox).await, [0; 4]);
}

async fn a_deduplication_key_outlives_its_message(client: &Client) {
    let mailbox = new_mailbox(client);
    let keyed = |from: &str| Mail::new(from, mailbox.name(), "order").with_dedup_key("17");
    let mailboxes = client.mailboxes();
    let sent = mailboxes.commit_mail(vec![keyed("a"), keyed("a"), keyed("b")]).await.unwrap().receipts;
    assert_eq!(sent.iter().map(|sent| sent.duplicate).collect::<Vec<_>>(), [false, true, false]);
    assert_eq!(sent[0].id, sent[1].id);
    mailbox.ack(take_all(&mailbox).await.iter().map(Delivery::claim)).await.unwrap();
    assert_eq!(mailboxes.commit_mail(vec![keyed("a")]).await.unwrap().receipts, [sent[1].clone()]);
    assert_eq!(counts(&mailbox).await, [0; 4]);
    mailbox.configure(MailboxSettings { dedup_window_ms: Some(1_000), ..MailboxSettings::default() }).await.unwrap();
    mailboxes.commit_mail(vec![keyed("c")]).await.unwrap();
    while mailboxes.commit_mail(vec![keyed("c")]).await.unwrap().receipts[0].duplicate {
        tokio::time::sleep(SHORTEST_CLAIM).await;
    }
    assert_eq!(counts(&mailbox).await, [2, 0, 0, 0]);
}

async fn a_full_mailbox_refuses_senders(client: &Client) {
    let mailbox = new_mailbox(client);
    let settings = MailboxSettings { max_messages: Some(5), ..MailboxSettings::default() };
    mailbox.configure(settings).await.unwrap();
    let mut senders = JoinSet::new();
    for _ in 0..20 {
        let sender = client.mailbox("sender");
        let to = mailbox.name().to_owned();
        senders.spawn(async move { sender.send(to, "m").await });
    }
    let (taken, refused): (Vec<_>, Vec<_>) = senders.join_all().await.into_iter().partition(Result::is_ok);
    assert!(taken.len() == 5 && refused.into_iter().all(is_full), "{taken:?}");
    assert!(is_full(client.messages().store(message(&unique("m"), "a", mailbox.name(), 0)).await));
    let delivery = mailbox.next().await.unwrap();
    delivery.forward(mailbox.name(), "takes the place of the first").await.unwrap();
    client.retention().set(Some(mailbox.name()), Retention { max_age_ms: None, max_count: Some(6) }).await.unwrap();
    assert_eq!(mailbox.settings().await, Ok(MailboxSettings { max_messages: Some(6), ..settings }));
    send(client, &mailbox, &["fits"]).await;
    assert!(is_full(client.mailbox("sender").send(mailbox.name(), "m").await));
    assert_eq!(counts(&mailbox).await, [6, 0, 0, 0]);
}

async fn a_retry_gets_the_result_of_its_lost_attempt(client: &Client) {
    let mailbox = new_mailbox(client);
    let wire = leader(client).await;
    let session = session(&wire).await;
    let mut calls = MailboxClient::new(wire);
    let attempt = |sequence, attempt| Some(v1::Attempt { session, sequence, answered_below: 0, attempt });
    let keyed = |key: &str| v1::OutgoingMessage {
        message: Some(Mail::new("a", mailbox.name(), "m").message.into()),
        dedup_key: key.into(),
    };
    let send = |number| v1::SendRequest { attempt: attempt(1, number), messages: vec![keyed(""), keyed("1")] };
    let sent = calls.send(send(1)).await.unwrap().into_inner();
    assert_eq!(calls.send(send(2)).await.unwrap().into_inner(), sent);
    let receive =
        v1::ReceiveRequest { mailbox: mailbox.name().into(), claim_ms: 600_000, request_id: 7, ..Default::default() };
    let first = calls.receive(receive.clone()).await.unwrap().into_inner().deliveries.remove(0);
    let again = calls.receive(receive).await.unwrap().into_inner().deliveries.remove(0);
    assert_eq!((&again.message, again.token, again.delivery_count), (&first.message, first.token, 1));
    let ack = |number| v1::AckRequest {
        attempt: attempt(2, number),
        mailbox: mailbox.name().into(),
        claims: vec![v1::Claim { id: sent.sent[0].id.clone(), token: first.token }],
        send: vec![keyed("1"), keyed("2"), keyed("")],
        ..Default::default()
    };
    let acked = calls.ack(ack(1)).await.unwrap().into_inner();
    assert_eq!(acked.sent.iter().map(|sent| sent.duplicate).collect::<Vec<_>>(), [true, false, false]);
    assert_eq!(calls.ack(ack(2)).await.unwrap().into_inner(), acked);
    assert_eq!(counts(&mailbox).await, [3, 0, 0, 0]);
}

async fn attempts_of_one_receive_that_overlap_get_the_same_message(client: &Client) {
    let mailbox = new_mailbox(client);
    let calls = MailboxClient::new(leader(client).await);
    send(client, &mailbox, &["a", "b", "c", "d"]).await;
    let receive =
        v1::ReceiveRequest { mailbox: mailbox.name().into(), claim_ms: 600_000, request_id: 7, ..Default::default() };
    let mut attempts = JoinSet::new();
    for _ in 0..4 {
        let mut calls = calls.clone();
        let receive = receive.clone();
        attempts.spawn(async move { calls.receive(receive).await.unwrap().into_inner().deliveries[0].token });
    }
    assert_eq!(BTreeSet::from_iter(attempts.join_all().await).len(), 1);
    assert_eq!(counts(&mailbox).await, [3, 1, 0, 0]);
}

async fn a_full_mailbox_drops_the_first_messages_of_a_batch(client: &Client) {
    let mailbox = new_mailbox(client);
    let keep_two = MailboxSettings { max_messages: Some(2), when_full: WhenFull::DropOldest, ..Default::default() };
    mailbox.configure(keep_two).await.unwrap();
    let numbered = |number| Mail::new("a", mailbox.name(), number).with_id(format!("{}-{number}", mailbox.name()));
    client.mailboxes().commit_mail(["8", "9", "10", "11"].map(numbered).to_vec()).await.unwrap();
    while counts(&mailbox).await[0] > 2 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(contents(&take_all(&mailbox).await), ["10", "11"]);
}

async fn a_large_message_is_delivered_like_any_other(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["first"]).await;
    let large = Message { content: vec![7; 2 << 20].into(), ..message(&unique("m"), "a", mailbox.name(), 0) };
    client.messages().store_large(large.clone()).await.unwrap();
    let deliveries = take_all(&mailbox).await;
    assert_eq!(deliveries[1].content().await, Ok(large.content));
    deliveries[1].ack().await.unwrap();
    assert_eq!(counts(&mailbox).await, [0, 1, 0, 0]);
}

async fn mailboxes_are_listed_and_watched(client: &Client) {
    let prefix = unique("listed");
    let [a, b] = ["a", "b"].map(|name| client.mailbox(format!("{prefix}/{name}")));
    let id = a.send(b.name(), "before").await.unwrap();
    let to_b = Target::Mailbox { to: Some(b.name().into()), from: None };
    let from_b = Target::Mailbox { to: None, from: Some(b.name().into()) };
    let mut received = client.watch(to_b).current().start().await.unwrap();
    let mut sent = client.watch(from_b).start().await.unwrap();
    a.send(a.name(), "of neither").await.unwrap();
    let onward = b.next().await.unwrap().forward(a.name(), "answer").await.unwrap().receipts.remove(0).id;
    let next_change = async |watch: &mut meshstore::client::Watch| loop {
        if let Event::Content { records: changes, .. } | Event::Changes { changes, .. } = watch.next().await.unwrap()
            && let [Watched::Message(changed)] = changes.as_slice()
        {
            return (changed.key.clone(), changed.now.is_some());
        }
    };
    assert_eq!(next_change(&mut received).await, (id.clone(), true));
    assert_eq!(next_change(&mut received).await, (id, false));
    assert_eq!(next_change(&mut sent).await, (onward, true));
    let listed = client.mailboxes().list_all(&prefix).await.unwrap();
    assert_eq!(
        listed.iter().map(|status| (status.mailbox.as_str(), status.ready)).collect::<Vec<_>>(),
        [(a.name(), 2)]
    );
    assert!(
        client.mailboxes().totals().await.unwrap().is_some_and(|totals| totals.ready >= 2 && totals.max_depth >= 2)
    );
}

async fn requests_are_checked(client: &Client) {
    let mailbox = new_mailbox(client);
    let claim = || Claim { id: "m".into(), token: 1 };
    let valid = || mailbox.mail_to(mailbox.name(), "");
    let mailboxes = client.mailboxes();
    assert_eq!(mailboxes.commit_mail(vec![]).await.unwrap().receipts, []);
    assert_eq!(invalid_field(mailboxes.commit_mail(vec![valid(); 1_001]).await), "mail");
    assert_eq!(invalid_field(mailboxes.commit_mail(vec![valid(), mailbox.mail_to("", "")]).await), "mail[1].to");
    let long_key = valid().with_dedup_key("k".repeat(256));
    assert_eq!(invalid_field(mailboxes.commit_mail(vec![long_key]).await), "mail[0].dedup_key");
    assert_eq!(invalid_field(client.mailbox("").next().await), "mailbox");
    assert_eq!(invalid_field(client.mailbox("").configure(MailboxSettings::default()).await), "mailbox");
    assert_eq!(invalid_field(client.mailbox("").all_subscriptions().await), "mailbox");
    let keep_many = Retention { max_age_ms: None, max_count: Some(1_000_000) };
    assert_eq!(invalid_field(client.retention().set(Some(""), keep_many).await), "mailbox");
    assert_eq!(invalid_field(mailbox.receive(1_001, LONG).await), "max_messages");
    assert_eq!(invalid_field(mailbox.clone().with_claim_time(Duration::ZERO).next().await), "claim_ms");
    mailbox.ack([]).await.unwrap();
    assert_eq!(invalid_field(mailbox.ack([claim(), claim()]).await), "claims[1].id");
    assert_eq!(
        invalid_field(mailbox.nack([claim()], Nack { delay_ms: u64::MAX, ..Nack::default() }).await),
        "delay_ms"
    );
    assert_eq!(invalid_field(mailbox.extend([claim()], Some(Duration::MAX)).await), "claim_ms");
    let none = MailboxSettings::default();
    for (settings, field) in [
        (MailboxSettings { max_messages: Some(0), ..none }, "settings.max_messages"),
        (MailboxSettings { max_age_ms: Some(999), ..none }, "settings.max_age_ms"),
        (MailboxSettings { max_deliveries: Some(0), ..none }, "settings.max_deliveries"),
        (MailboxSettings { claim_ms: Some(u64::MAX), ..none }, "settings.claim_ms"),
        (MailboxSettings { dedup_window_ms: Some(0), ..none }, "settings.dedup_window_ms"),
    ] {
        assert_eq!(invalid_field(mailbox.configure(settings).await), field);
    }
    let nobody = Target::Mailbox { to: None, from: None };
    assert_eq!(invalid_field(client.watch(nobody).start().await.map(drop)), "mailbox");
    assert_eq!((counts(&mailbox).await, mailbox.settings().await), ([0; 4], Ok(none)));
}

cases! {
    real_time:
    messages_come_in_the_order_of_their_arrival,
    each_message_goes_to_one_of_many_consumers,
    overwriting_or_deleting_a_message_ends_its_claim,
    a_hop_is_one_transaction,
    a_full_mailbox_refuses_senders,
    a_retry_gets_the_result_of_its_lost_attempt,
    attempts_of_one_receive_that_overlap_get_the_same_message,
    a_full_mailbox_drops_the_first_messages_of_a_batch,
    the_claims_of_an_ended_lease_come_before_later_messages,
    a_large_message_is_delivered_like_any_other,
    mailboxes_are_listed_and_watched,
    requests_are_checked,
}

cases! {
    simulated_time:
    an_expired_claim_is_lost,
    a_claim_can_be_extended_and_ends_with_its_lease,
    a_released_message_is_redelivered_after_its_delay,
    dead_letters_are_listed_and_requeued,
    a_deduplication_key_outlives_its_message,
}
