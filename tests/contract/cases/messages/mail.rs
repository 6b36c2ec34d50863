//! Envelopes, forwarding and ordering keys, and that no message can block a mailbox permanently.

use std::time::Duration;

use futures_util::future::join_all;
use meshstore::{
    Client, Error,
    client::{
        Change, Delivery, Event, Isolation, Message, MessageFilter, Target, Transaction, Watched,
        mailbox::{Mail, MailTransaction, Mailbox, MailboxSettings, Nack, WhenFull},
    },
    proto::v1::{self, mailbox_client::MailboxClient},
};
use meshstore_api::proto::{error_from_status, v1::CommitMailRequest};

use super::mailbox::{LONG, SHORTEST_CLAIM, contents, counts, new_mailbox, send, take_all};
use crate::contract::cases::{assert_missing, cases, invalid_field, leader, unique};

fn keyed(to: &Mailbox, key: &str, content: &'static str) -> Mail {
    Mail::new("sender", to.name(), content).with_ordering_key(key)
}

async fn commit(client: &Client, mail: Vec<Mail>) {
    client.mailboxes().commit_mail(mail).await.unwrap();
}

/// Waits until the leader's background work has made a condition true.
async fn eventually(condition: impl AsyncFn() -> bool) {
    while !condition().await {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn an_envelope_survives_forwarding_until_the_hop_limit(client: &Client) {
    let [a, b] = [(); 2].map(|()| new_mailbox(client));
    let mail = Mail::new("first", a.name(), "payload")
        .with_header("tenant", "7")
        .with_destination("far")
        .with_hop_limit(2)
        .with_reply_to("replies")
        .with_correlation_id("c")
        .with_ttl(LONG);
    let id = a.send_mail(mail).await.unwrap().id;
    let first = a.next().await.unwrap();
    let mut expected = first.envelope().clone();
    assert_eq!((expected.origin.as_str(), expected.destination.as_str(), expected.hops), ("first", "far", 0));
    assert_eq!((expected.reply_to.as_str(), expected.correlation_id.as_str()), ("replies", "c"));
    assert!(expected.expires_at_ms > first.stored().updated_at_ms);

    first.commit_mail(vec![first.relayed(b.name()).with_header("via", "a")]).await.unwrap();
    let second = b.next().await.unwrap();
    expected.hops = 1;
    expected.headers.insert("via".into(), "a".into());
    assert_eq!(second.envelope(), &expected);
    let Message { id: same_id, from, content, .. } = second.message();
    assert_eq!((same_id, from.as_str(), content.as_ref()), (&id, a.name(), &b"payload"[..]));

    second.forward(a.name(), "changed").await.unwrap();
    let third = a.next().await.unwrap();
    assert_eq!((third.envelope().hops, third.message().content.as_ref()), (2, &b"changed"[..]));
    third.relay(b.name()).await.unwrap();
    assert_eq!((counts(&a).await, counts(&b).await), ([0; 4], [0, 0, 0, 1]));
    let dead = b.all_dead_letters().await.unwrap().remove(0);
    assert_eq!((dead.reason.as_str(), dead.stored.value.envelope.hops), ("it exceeded its limit of 2 hops", 3));
}

async fn gets_lists_and_watches_show_the_envelope(client: &Client) {
    let mailbox = new_mailbox(client);
    let to = Some(mailbox.name().to_owned());
    let mut watch = client.watch(Target::Mailbox { to: to.clone(), from: None }).start().await.unwrap();
    let id = mailbox.send_mail(keyed(&mailbox, "k", "text").with_header("h", "v")).await.unwrap().id;
    let stored = client.messages().get(&id).await.unwrap();
    assert_eq!((&*stored.value.envelope.ordering_key, &*stored.value.envelope.headers["h"]), ("k", "v"));

    assert_eq!(client.messages().get_large(&id).await.unwrap().value.envelope, stored.value.envelope);
    let listed = client.messages().list_all(MessageFilter { to, ..MessageFilter::default() }).await.unwrap();
    assert_eq!(listed, std::slice::from_ref(&stored));
    let changes = loop {
        if let Event::Changes { changes, .. } = watch.next().await.unwrap() {
            break changes;
        }
    };
    let [Watched::Message(changed)] = changes.as_slice() else { panic!("{changes:?}") };
    assert_eq!(changed.now.as_ref(), Some(&stored));
    assert_eq!(mailbox.next().await.unwrap().message(), &stored.value);
}

async fn a_stored_message_past_its_hop_limit_is_a_dead_letter(client: &Client) {
    let mailbox = new_mailbox(client);
    let mut message =
        Message { id: unique("looping"), from: "a".into(), to: mailbox.name().into(), ..Message::default() };
    message.envelope.hops = 5;
    message.envelope.hop_limit = 1;
    client.messages().store(message).await.unwrap();
    let status = mailbox.status().await.unwrap();
    assert_eq!((status.ready, status.dead_letters), (0, 1));
}

async fn a_message_that_is_stored_again_keeps_its_envelope(client: &Client) {
    let mailbox = new_mailbox(client);
    let messages = client.messages();
    commit(client, vec![keyed(&mailbox, "k", "head")]).await;
    let id = mailbox.send_mail(keyed(&mailbox, "k", "draft").with_header("h", "v")).await.unwrap().id;
    let read = messages.get(&id).await.unwrap().value;
    messages.store_large(Message { content: vec![0; 2 << 20].into(), ..read.clone() }).await.unwrap();
    assert_eq!(messages.get(&id).await.unwrap().value.envelope, read.envelope);
    messages.store(Message { content: "final".into(), ..read.clone() }).await.unwrap();

    let mut expired = Mail::new("sender", mailbox.name(), "expired").with_id(unique("expired")).message;
    expired.envelope.expires_at_ms = 1;
    messages.store(expired).await.unwrap();
    let head = take_all(&mailbox).await;
    assert_eq!(contents(&head), ["head"]);
    head[0].ack().await.unwrap();
    let next = take_all(&mailbox).await;
    assert_eq!(contents(&next), ["final"]);
    assert_eq!(next[0].envelope(), &read.envelope);

    let invalid = Mail::from(read).with_header("", "v").message;
    assert_eq!(invalid_field(messages.store(invalid).await), "envelope.headers");
}

/// The permission to publish is checked for `Mail.envelope`, so a subject anywhere else must have no effect.
async fn only_a_publication_sets_the_subject(client: &Client) {
    let mailbox = new_mailbox(client);
    let copy = || {
        let message = Mail::publication("sender", "orders", "").with_header("h", "v").message;
        Message { id: unique("copy"), to: mailbox.name().into(), ..message }
    };
    client.messages().store(copy()).await.unwrap();
    commit(client, vec![copy().into()]).await;
    let mut grpc = MailboxClient::new(leader(client).await);
    let messages = vec![v1::OutgoingMessage { message: Some(copy().into()), dedup_key: String::new() }];
    grpc.send(v1::SendRequest { attempt: None, messages }).await.unwrap();
    let mail = vec![v1::Mail { message: Some(copy().into()), ..Default::default() }];
    grpc.commit(CommitMailRequest { mail, ..Default::default() }).await.unwrap();

    let arrived = take_all(&mailbox).await;
    let envelopes = arrived.iter().map(|delivery| (&*delivery.envelope().subject, &*delivery.envelope().headers["h"]));
    assert_eq!(envelopes.collect::<Vec<_>>(), [("", "v"); 4]);
}

async fn the_calls_send_and_ack_are_mail_transactions(client: &Client) {
    let [a, b] = [(); 2].map(|()| new_mailbox(client));
    let outgoing = |to: &str| v1::OutgoingMessage {
        message: Some(Mail::new("sender", to, "text").message.into()),
        dedup_key: "key".into(),
    };
    let mut grpc = MailboxClient::new(leader(client).await);
    let send = v1::SendRequest { attempt: None, messages: vec![outgoing(a.name()); 2] };
    let sent = grpc.send(send).await.unwrap().into_inner().sent;
    let delivery = a.next().await.unwrap();
    let id = &delivery.message().id;
    assert_eq!(sent, [false, true].map(|duplicate| v1::SentMessage { id: id.clone(), duplicate }));

    let ack = |to: &str| v1::AckRequest {
        mailbox: a.name().into(),
        claims: vec![delivery.claim().into()],
        send: vec![outgoing(to)],
        ..Default::default()
    };
    let refused = grpc.ack(ack("")).await.map_err(|status| error_from_status(&status));
    assert_eq!(invalid_field(refused), "send[0].to");
    let acknowledged = grpc.ack(ack(b.name())).await.unwrap().into_inner();
    assert_eq!(counts(&a).await, [0; 4]);
    assert_eq!(b.next().await.unwrap().message().id, acknowledged.sent[0].id);
}

async fn the_trace_context_of_a_sender_travels_with_its_message(client: &Client) {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let [a, b] = [(); 2].map(|()| new_mailbox(client));
    let mail = Mail::new("sender", a.name(), "").with_destination(b.name());
    let mut request = tonic::Request::new(CommitMailRequest::new(String::new(), String::new(), vec![mail].into()));
    request.metadata_mut().insert("traceparent", PARENT.parse().unwrap());
    MailboxClient::new(leader(client).await).commit(request).await.unwrap();
    a.next().await.unwrap().relay(b.name()).await.unwrap();
    assert_eq!(b.next().await.unwrap().envelope().headers["traceparent"], PARENT);
    b.send(b.name(), "outside of a span").await.unwrap();
    assert!(b.next().await.unwrap().envelope().is_empty());
}

async fn a_large_message_is_forwarded_without_its_content(client: &Client) {
    let [a, b] = [(); 2].map(|()| new_mailbox(client));
    let content: Vec<u8> = (0..5 << 20).map(|at: u32| at.to_le_bytes()[1]).collect();
    let large = Mail::new("sender", a.name(), content.clone()).with_id(unique("large")).message;
    client.messages().store_large(large).await.unwrap();
    a.next().await.unwrap().relay(b.name()).await.unwrap();
    let relayed = b.next().await.unwrap();
    relayed.forward(a.name(), relayed.content().await.unwrap()).await.unwrap();
    let back = a.next().await.unwrap();
    assert!(back.envelope().hops == 2 && back.content().await.unwrap() == content);
}

async fn an_equal_id_overwrites_only_a_message_between_the_same_parties(client: &Client) {
    let [east, west] = [(); 2].map(|()| new_mailbox(client));
    let id = unique("same");
    let message = |from: &str, to: &Mailbox| Mail::new(from, to.name(), from.to_owned()).with_id(&id);
    let mailboxes = client.mailboxes();
    mailboxes.commit_mail(vec![message("east", &east)]).await.unwrap();
    let refused = mailboxes.commit_mail(vec![Mail::new("west", west.name(), ""), message("west", &west)]).await;
    assert_eq!(refused, Err(Error::already_exists("message", id.clone())));
    assert_eq!((counts(&east).await, counts(&west).await), ([1, 0, 0, 0], [0; 4]));
    for other in [
        message("east", &west),
        message("west", &east),
        message(east.name(), &west),
        message("east", &east).with_destination("far"),
    ] {
        let exists = Err(Error::already_exists("message", id.clone()));
        let stored = other.message.clone();
        assert_eq!(mailboxes.commit_mail(vec![other]).await.map(drop), exists);
        assert_eq!(client.messages().store(stored.clone()).await.map(drop), exists);
        let large = Message { content: vec![0; 2 << 20].into(), ..stored.clone() };
        assert_eq!(client.messages().store_large(large).await.map(drop), exists);
        let change = Transaction::default().change(Change::StoreMessage(stored));
        assert_eq!(client.commit(change).await.map(drop), exists);
    }
    mailboxes.commit_mail(vec![message("east", &east).with_content("again")]).await.unwrap();
    assert_eq!(contents(&take_all(&east).await), ["again"]);

    let twice = unique("twice");
    let both = [&east, &west].map(|to| Mail::new("shop", to.name(), "").with_id(&twice));
    assert!(mailboxes.commit_mail(Vec::from(both)).await.is_err());
    assert_missing(client.messages().get(&twice).await, "message", &twice);
}

async fn a_transaction_that_took_a_used_id_from_stale_data_has_a_conflict(client: &Client) {
    let next = unique("next");
    let mailbox = new_mailbox(client);
    let transactions = [client.begin(), client.begin()];
    for (transaction, sender) in transactions.iter().zip(["east", "west"]) {
        assert_eq!(transaction.get_state(&next).await, Ok(None));
        transaction.store_message(Mail::new(sender, mailbox.name(), sender).with_id(&next).message).unwrap();
        transaction.put_state(&next, "taken").unwrap();
    }
    let [winner, loser] = transactions;
    winner.commit().await.unwrap();
    assert!(matches!(loser.commit().await, Err(Error::Conflict(_))));
    assert_eq!(contents(&take_all(&mailbox).await), ["east"]);
}

async fn of_concurrent_senders_with_one_id_only_one_succeeds(client: &Client) {
    let id = unique("contested");
    let mailbox = new_mailbox(client);
    let messages = client.messages();
    let store = |sender: usize| messages.store(Mail::new(sender.to_string(), mailbox.name(), "").with_id(&id).message);
    let results = join_all((0..16).map(store)).await;
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1, "{results:?}");
}

async fn messages_with_one_key_are_handled_in_order(client: &Client) {
    let mailbox = new_mailbox(client);
    commit(client, vec![keyed(&mailbox, "a", "a1"), keyed(&mailbox, "a", "a2"), keyed(&mailbox, "b", "b1")]).await;
    commit(client, vec![keyed(&mailbox, "a", "a3")]).await;
    send(client, &mailbox, &["free"]).await;
    let heads = take_all(&mailbox).await;
    assert_eq!(contents(&heads), ["a1", "b1", "free"]);
    // The predecessor of this message is claimed, so the message is stored as ready, and the consumer has to block it.
    commit(client, vec![keyed(&mailbox, "b", "b2")]).await;
    assert!(take_all(&mailbox).await.is_empty());
    let status = mailbox.status().await.unwrap();
    assert_eq!((status.blocked, status.delayed, status.depth()), (3, 3, 6));

    heads[0].nack(Duration::ZERO).await.unwrap();
    let again = take_all(&mailbox).await;
    assert_eq!(contents(&again), ["a1"]);
    again[0].reject("bad").await.unwrap();
    let second = take_all(&mailbox).await;
    assert_eq!(contents(&second), ["a2"]);
    // A redriven dead letter goes to the end of the queue.
    mailbox.redrive_all().await.unwrap();
    assert!(take_all(&mailbox).await.is_empty());
    mailbox.ack([second[0].claim(), heads[1].claim()]).await.unwrap();
    let third = take_all(&mailbox).await;
    assert_eq!(contents(&third), ["a3", "b2"]);
    // Deleting a message ignores ordering keys, so the leader unblocks the successor in the background.
    client.messages().delete(&third[0].message().id).await.unwrap();
    assert_eq!(mailbox.next().await.unwrap().message().content, "a1");
}

async fn dead_letters_with_one_key_are_requeued_in_order(client: &Client) {
    let mailbox = new_mailbox(client);
    let mut ids = Vec::new();
    for content in ["1", "2", "3", "4", "5", "6"] {
        ids.push(mailbox.send_mail(keyed(&mailbox, "k", content)).await.unwrap().id);
        mailbox.next().await.unwrap().reject("bad").await.unwrap();
    }
    assert_eq!(mailbox.redrive(ids.clone()).await, Ok(6));
    for id in ids {
        let delivery = mailbox.next().await.unwrap();
        assert_eq!(delivery.message().id, id);
        delivery.ack().await.unwrap();
    }
}

async fn a_key_keeps_its_order_across_delays_and_open_transactions(client: &Client) {
    let mailbox = new_mailbox(client);
    let open = client.begin_interactive(Isolation::ReadCommitted).await.unwrap();
    commit(open.client(), vec![keyed(&mailbox, "k", "1").with_delay(Duration::from_secs(2))]).await;
    for content in ["2", "3", "4"] {
        commit(open.client(), vec![keyed(&mailbox, "k", content)]).await;
    }
    open.commit().await.unwrap();
    for expected in ["1", "2", "3", "4"] {
        let batch = mailbox.receive(10, LONG).await.unwrap();
        assert_eq!(contents(&batch), [expected]);
        batch[0].ack().await.unwrap();
    }
}

async fn returning_messages_do_not_starve_later_ones(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["no path"; 100]).await;
    let briefly = Nack { delay_ms: 1, ..Nack::default() };
    mailbox.nack(take_all(&mailbox).await.iter().map(Delivery::claim), briefly).await.unwrap();
    eventually(async || {
        // A follower knows only the log time of the last write, so write to advance it.
        client.state().put(&unique("tick"), "").await.unwrap();
        counts(&mailbox).await == [100, 0, 0, 0]
    })
    .await;
    send(client, &mailbox, &["has a path"; 100]).await;
    let mut first_four = Vec::new();
    for _ in 0..4 {
        first_four.push(mailbox.next().await.unwrap());
    }
    let mut lanes = contents(&first_four);
    lanes.sort_unstable();
    assert_eq!(lanes, ["has a path", "has a path", "no path", "no path"]);
}

async fn a_poison_message_does_not_dead_letter_others(client: &Client) {
    let mailbox = new_mailbox(client).with_claim_time(Duration::from_secs(5));
    mailbox.configure(MailboxSettings { max_deliveries: Some(2), ..MailboxSettings::default() }).await.unwrap();
    send(client, &mailbox, &["before", "poison", "after"]).await;
    let mut handled = Vec::new();
    while counts(&mailbox).await[..3] != [0; 3] {
        let batch = mailbox.receive(10, Duration::from_secs(1)).await.unwrap();
        if !contents(&batch).contains(&"poison") {
            mailbox.ack(batch.iter().map(Delivery::claim)).await.unwrap();
            handled.extend(batch);
        }
    }
    assert_eq!((contents(&handled), counts(&mailbox).await), (vec!["before", "after"], [0, 0, 0, 1]));
}

async fn a_released_last_delivery_still_comes_alone(client: &Client) {
    let mailbox = new_mailbox(client).with_claim_time(Duration::from_secs(5));
    mailbox.configure(MailboxSettings { max_deliveries: Some(2), ..MailboxSettings::default() }).await.unwrap();
    send(client, &mailbox, &["poison"]).await;
    let _lost = mailbox.next().await.unwrap();
    let last = mailbox.receive(10, LONG).await.unwrap();
    assert_eq!(contents(&last), ["poison"]);
    mailbox.release(last.iter().map(Delivery::claim)).await.unwrap();
    send(client, &mailbox, &["new"]).await;
    assert_eq!(contents(&mailbox.receive(10, Duration::ZERO).await.unwrap()), ["poison"]);
}

async fn expired_and_dropped_mail_is_counted(client: &Client) {
    let [unread, read, full] = [(); 3].map(|()| new_mailbox(client));
    let expiring = |to: &Mailbox| keyed(to, "k", "stale").with_ttl(SHORTEST_CLAIM);
    commit(client, vec![expiring(&unread), expiring(&unread), keyed(&unread, "k", "fresh")]).await;
    eventually(async || unread.status().await.unwrap().discarded.expired == 2).await;
    assert_eq!(contents(&take_all(&unread).await), ["fresh"]);

    let mut expired = keyed(&read, "k", "stale");
    expired.message.envelope.expires_at_ms = 1;
    commit(client, vec![expired, keyed(&read, "k", "fresh")]).await;
    assert_eq!(contents(&take_all(&read).await), ["fresh"]);
    assert_eq!(read.status().await.unwrap().discarded.expired, 1);

    send(client, &full, &["1", "2", "3", "4", "5"]).await;
    let keep_two = MailboxSettings { max_messages: Some(2), when_full: WhenFull::DropOldest, ..Default::default() };
    full.configure(keep_two).await.unwrap();
    eventually(async || full.status().await.unwrap().discarded.dropped == 3).await;
    assert_eq!(contents(&take_all(&full).await), ["4", "5"]);
    let totals = client.mailboxes().totals().await.unwrap().unwrap().discarded;
    assert!(totals.dropped >= 3 && totals.expired >= 3, "{totals:?}");
}

async fn a_mailbox_is_purged_in_every_state(client: &Client) {
    let [mailbox, other] = [(); 2].map(|()| new_mailbox(client));
    commit(
        client,
        vec![keyed(&mailbox, "k", "dead"), keyed(&mailbox, "k", "claimed"), keyed(&mailbox, "k", "blocked")],
    )
    .await;
    mailbox.next().await.unwrap().reject("bad").await.unwrap();
    let claimed = mailbox.next().await.unwrap();
    commit(client, vec![Mail::new("sender", mailbox.name(), "delayed").with_delay(LONG)]).await;
    send(client, &mailbox, &["ready"; 1_000]).await;
    send(client, &other, &["stays"]).await;
    assert_eq!(mailbox.purge_dead_letters().await, Ok(1));
    assert_eq!(mailbox.purge().await, Ok(1_003));
    assert_eq!((counts(&mailbox).await, counts(&other).await), ([0; 4], [1, 0, 0, 0]));
    assert_missing(claimed.ack().await, "claim", &claimed.message().id);
}

async fn lists_are_the_same_before_and_after_mail_gets_its_indexes(client: &Client) {
    let mailbox = new_mailbox(client);
    let sender = unique("sender");
    let message = |timestamp: i64| Message {
        id: format!("{sender}-{timestamp}"),
        timestamp,
        ..Mail::new(&sender, mailbox.name(), "").message
    };
    client.messages().store(message(2)).await.unwrap();
    let sent = client.mailboxes().commit_mail(vec![message(3).into(), message(1).into()]).await.unwrap();
    let held = mailbox.receive(2, Duration::ZERO).await.unwrap();
    let check_lists = async || {
        let (from, to) = (Some(sender.clone()), Some(mailbox.name().to_owned()));
        for (from, to) in [(from.clone(), None), (None, to.clone()), (from, to)] {
            let listed =
                client.messages().list_all(MessageFilter { from, to, ..MessageFilter::default() }).await.unwrap();
            assert_eq!(listed.iter().map(|stored| stored.value.timestamp).collect::<Vec<_>>(), [1, 2, 3]);
            assert_eq!(listed[0].mod_revision, sent.revision);
        }
    };
    check_lists().await;
    tokio::time::sleep(Duration::from_secs(25)).await;
    check_lists().await;
    mailbox.ack(held.iter().map(Delivery::claim)).await.unwrap();
}

async fn bad_mail_is_refused_and_changes_nothing(client: &Client) {
    let mailbox = new_mailbox(client);
    send(client, &mailbox, &["held"]).await;
    let held = mailbox.next().await.unwrap();
    let valid = || Mail::new("sender", mailbox.name(), "");
    let relayed = || held.relayed(mailbox.name());
    let long = "x".repeat(256);
    for (mail, field) in [
        (valid().with_header("", "v"), "envelope.headers"),
        (valid().with_header("h", "v".repeat(8 << 10)), "envelope.headers"),
        ((0..65).fold(valid(), |mail, number| mail.with_header(number.to_string(), "")), "envelope.headers"),
        (valid().with_ordering_key(&long), "envelope.ordering_key"),
        (valid().with_destination(&long), "envelope.destination"),
        (valid().with_delay(Duration::MAX), "delay_ms"),
        (Mail::publication("sender", "orders.*", ""), "envelope.subject"),
        (Mail::publication("sender", "orders", "").with_id("i"), "id"),
        (relayed().with_hop_limit(100), "envelope"),
        (relayed().with_ttl(LONG), "ttl_ms"),
        (Mail::forwarding(&Message { id: "other".into(), ..held.message().clone() }, "b"), "forwards"),
    ] {
        assert_eq!(invalid_field(held.commit_mail(vec![valid(), mail]).await), format!("mail[1].{field}"));
    }
    let twice = MailTransaction::default().send(relayed()).send(relayed().with_id(unique("copy")));
    assert_eq!(invalid_field(held.commit_mail(twice).await), "mail[1].forwards");
    assert_eq!(counts(&mailbox).await, [0, 1, 0, 0]);
}

cases! {
    real_time:
    an_envelope_survives_forwarding_until_the_hop_limit,
    gets_lists_and_watches_show_the_envelope,
    a_stored_message_past_its_hop_limit_is_a_dead_letter,
    a_message_that_is_stored_again_keeps_its_envelope,
    only_a_publication_sets_the_subject,
    the_calls_send_and_ack_are_mail_transactions,
    the_trace_context_of_a_sender_travels_with_its_message,
    a_large_message_is_forwarded_without_its_content,
    an_equal_id_overwrites_only_a_message_between_the_same_parties,
    of_concurrent_senders_with_one_id_only_one_succeeds,
    a_transaction_that_took_a_used_id_from_stale_data_has_a_conflict,
    a_mailbox_is_purged_in_every_state,
    bad_mail_is_refused_and_changes_nothing,
}

cases! {
    simulated_time:
    messages_with_one_key_are_handled_in_order,
    dead_letters_with_one_key_are_requeued_in_order,
    a_key_keeps_its_order_across_delays_and_open_transactions,
    returning_messages_do_not_starve_later_ones,
    a_poison_message_does_not_dead_letter_others,
    a_released_last_delivery_still_comes_alone,
    expired_and_dropped_mail_is_counted,
    lists_are_the_same_before_and_after_mail_gets_its_indexes,
}
