//! Topics: matching, fan-out, subscribers that are full, and publications in transactions.

use futures_util::future::join_all;
use meshstore::{
    Client, Error,
    client::{
        Condition, Event, Isolation, Keys, RecordId, Target, Transaction, Watched,
        mailbox::{Mail, MailTransaction, MailboxSettings, Subscription, WhenFull},
    },
};
use meshstore_api::limits::SUBSCRIPTIONS;

use super::mailbox::{LONG, contents, counts, new_mailbox, take_all};
use crate::contract::cases::{cases, invalid_field, unique};

/// A first subject token that no other case uses.
fn unique_token() -> String {
    unique("subject").replace('.', "-")
}

async fn each_subscriber_gets_matching_messages_once_and_in_order(client: &Client) {
    let root = unique_token();
    let [all, eu, exact, publisher] = [(); 4].map(|()| new_mailbox(client));
    publisher.publish(format!("{root}.eu.paid"), "too early").await.unwrap();
    for (mailbox, pattern) in [(&all, ">"), (&all, "*.paid"), (&eu, "eu.*"), (&exact, "us")] {
        mailbox.subscribe(format!("{root}.{pattern}")).await.unwrap();
    }
    let publication = |subject: &'static str| publisher.publication(format!("{root}.{subject}"), subject);
    let mail =
        ["eu.paid", "us", "eu.paid.late", "eu.new"].map(|subject| publication(subject).with_header("h", subject));
    let receipts = publisher.commit_mail(mail.to_vec()).await.unwrap().receipts;
    assert_eq!(receipts.iter().map(|receipt| receipt.subscribers).collect::<Vec<_>>(), [2, 2, 1, 2]);
    eu.unsubscribe(format!("{root}.eu.*")).await.unwrap();
    publisher.send_mail(publication("eu.last")).await.unwrap();

    assert_eq!(contents(&take_all(&all).await), ["eu.paid", "us", "eu.paid.late", "eu.new", "eu.last"]);
    assert_eq!(contents(&take_all(&eu).await), ["eu.paid", "eu.new"]);
    let copy = exact.next().await.unwrap();
    assert_eq!((&copy.envelope().subject, copy.envelope().headers["h"].as_str()), (&format!("{root}.us"), "us"));
    assert_eq!((copy.message().from.as_str(), copy.message().to.as_str()), (publisher.name(), exact.name()));
    assert_eq!(client.messages().get(&copy.message().id).await.unwrap(), *copy.stored());
    copy.relay(publisher.name()).await.unwrap();
    assert_eq!(contents(&take_all(&publisher).await), ["us"]);
    assert_eq!(all.all_subscriptions().await.unwrap().len(), 2);
    assert!(matches!(eu.unsubscribe(format!("{root}.eu.*")).await, Err(Error::NotFound { kind: "subscription", .. })));
}

async fn a_watch_shows_the_content_and_envelope_of_a_publication(client: &Client) {
    let subject = unique_token();
    let [subscriber, publisher] = [(); 2].map(|()| new_mailbox(client));
    subscriber.subscribe(subject.clone()).await.unwrap();
    let targets = [Target::Mailbox { to: Some(subscriber.name().into()), from: None }, Target::Messages(Keys::All)];
    let watches = join_all(targets.map(async |target| client.watch(target).start().await.unwrap())).await;
    publisher.send_mail(publisher.publication(subject, "news").with_header("h", "1")).await.unwrap();
    let copy = subscriber.next().await.unwrap();
    let is_copy = |change: &Watched| matches!(change, Watched::Message(changed) if changed.key == copy.message().id);
    for mut watch in watches {
        let seen = loop {
            if let Event::Changes { changes, .. } = watch.next().await.unwrap()
                && let Some(Watched::Message(changed)) = changes.into_iter().find(is_copy)
            {
                break changed.now.unwrap();
            }
        };
        assert_eq!(seen.value, *copy.message());
    }
}

async fn a_full_subscriber_does_not_block_the_others(client: &Client) {
    let subject = unique_token();
    let [refusing, behind, healthy] = [(); 3].map(|()| new_mailbox(client));
    let settings = MailboxSettings { max_messages: Some(1), when_full: WhenFull::Refuse, ..MailboxSettings::default() };
    refusing.configure(settings).await.unwrap();
    refusing.subscribe(&subject).await.unwrap();
    client.mailboxes().subscribe(Subscription::new(behind.name(), &subject).with_max_pending(2)).await.unwrap();
    healthy.subscribe(&subject).await.unwrap();
    let mail = ["1", "2", "3"].map(|content| Mail::publication("publisher", &subject, content));
    let receipts = client.mailboxes().commit_mail(mail.to_vec()).await.unwrap().receipts;
    assert_eq!(receipts.iter().map(|receipt| receipt.missed).collect::<Vec<_>>(), [0, 1, 2]);
    let open = client.begin_interactive(Isolation::Serializable).await.unwrap();
    open.client().mailbox("publisher").publish(&subject, "4").await.unwrap();
    open.commit().await.unwrap();
    for (mailbox, retained, missed) in [(refusing, 1, 3), (behind, 2, 2), (healthy, 4, 0)] {
        assert_eq!(contents(&take_all(&mailbox).await), ["1", "2", "3", "4"][..retained]);
        assert_eq!(mailbox.status().await.unwrap().discarded.missed, missed);
    }
}

async fn a_publication_is_part_of_its_transaction(client: &Client) {
    let subject = unique_token();
    let key = unique("outbox");
    let [early, late] = [(); 2].map(|()| new_mailbox(client));
    let publication = || Mail::publication("publisher", &subject, "event");
    // The commit would miss a mailbox that has subscribed in the meantime.
    let open = client.begin_interactive(Isolation::ReadCommitted).await.unwrap();
    open.state().put(&key, "in an open transaction").await.unwrap();
    open.client().mailboxes().commit_mail(vec![publication()]).await.unwrap();
    early.subscribe(&subject).await.unwrap();
    assert!(matches!(open.commit().await, Err(Error::TransactionAborted(_))));

    let once = Transaction::default().require(RecordId::State(key.clone()), Condition::Missing).put_state(&key, "1");
    let transaction = || MailTransaction::from(once.clone()).send(publication());
    let committed = client.mailboxes().commit_mail(transaction()).await.unwrap();
    late.subscribe(&subject).await.unwrap();
    assert!(matches!(client.mailboxes().commit_mail(transaction()).await, Err(Error::ConditionFailed(_))));
    assert_eq!(early.next().await.unwrap().stored().mod_revision, committed.revision);
    assert_eq!((counts(&early).await, counts(&late).await), ([0, 1, 0, 0], [0; 4]));

    let deduplicated = || late.send_mail(publication().with_dedup_key("k"));
    assert!(!deduplicated().await.unwrap().duplicate && deduplicated().await.unwrap().duplicate);
    assert_eq!(counts(&late).await, [1, 0, 0, 0]);
}

async fn a_subscription_can_end_with_a_lease(client: &Client) {
    let subject = unique_token();
    let mailbox = new_mailbox(client);
    let lease = client.leases().grant_only(LONG, None).await.unwrap();
    let subscription = Subscription::new(mailbox.name(), &subject).with_lease(lease);
    client.mailboxes().subscribe(subscription.clone()).await.unwrap();
    assert_eq!(mailbox.all_subscriptions().await.unwrap(), std::slice::from_ref(&subscription));
    client.leases().show(lease).await.unwrap();
    assert_eq!(mailbox.publish(&subject, "").await.unwrap().subscribers, 1);
    client.leases().revoke(lease).await.unwrap();
    assert_eq!(mailbox.publish(&subject, "").await.unwrap().subscribers, 0);
    assert!(matches!(client.mailboxes().subscribe(subscription).await, Err(Error::NotFound { kind: "lease", .. })));
    assert_eq!(invalid_field(mailbox.subscribe("a.>.b").await), "subject");
}

async fn concurrent_subscriptions_stop_at_the_limit(client: &Client) {
    let root = unique_token();
    let mailbox = new_mailbox(client);
    let results = join_all((0..SUBSCRIPTIONS + 50).map(|number| mailbox.subscribe(format!("{root}.{number}")))).await;
    assert_eq!(results.iter().filter(|result| matches!(result, Err(Error::Refused(_)))).count(), 50);
    assert_eq!(mailbox.all_subscriptions().await.unwrap().len(), SUBSCRIPTIONS);
}

cases! {
    real_time:
    each_subscriber_gets_matching_messages_once_and_in_order,
    a_watch_shows_the_content_and_envelope_of_a_publication,
    a_full_subscriber_does_not_block_the_others,
    a_publication_is_part_of_its_transaction,
    a_subscription_can_end_with_a_lease,
    concurrent_subscriptions_stop_at_the_limit,
}
