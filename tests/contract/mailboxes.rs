//! Mailboxes on clusters of their own: the order of stored messages, grants, engines, and the storage of publications.

use std::time::Duration;

use futures_util::future::try_join_all;
use meshstore::{
    Client, Error,
    client::{
        Change, Delivery, Message, MessageFilter, Target, Transaction,
        mailbox::{Mail, MailboxSettings, Subscription},
    },
};
use meshstore_test_support::{nodes::Nodes, simulated};

use super::harness::with_nodes;

fn message(id: impl Into<String>, from: &str, to: &str) -> Message {
    Message { id: id.into(), from: from.into(), to: to.into(), ..Message::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_messages_are_delivered_in_the_order_of_their_transactions() {
    const TRANSACTIONS: usize = 30;
    const EACH: usize = 100;
    with_nodes(Nodes::start(1, "sled").await, async |client: Client| {
        let mut expected = Vec::new();
        for transaction in (0..TRANSACTIONS).rev() {
            let ids: Vec<String> = (0..EACH).map(|number| format!("{transaction:02}-{number:03}")).collect();
            let changes = ids.iter().map(|id| Change::StoreMessage(message(id, "a", "b"))).collect();
            assert!(client.commit(Transaction { changes, ..Transaction::default() }).await.unwrap().succeeded);
            expected.extend(ids);
        }
        client.messages().store(message("other", "a", "c")).await.unwrap();
        let statuses = client.mailboxes().list_all("").await.unwrap();
        let depths: Vec<_> = statuses.iter().map(|status| (status.mailbox.as_str(), status.ready)).collect();
        assert_eq!(depths, [("b", expected.len() as u64), ("c", 1)]);

        let mut delivered = Vec::new();
        while delivered.len() < expected.len() {
            let batch = client.mailbox("b").receive(1_000, Duration::ZERO).await.unwrap();
            client.mailbox("b").ack(batch.iter().map(Delivery::claim)).await.unwrap();
            delivered.extend(batch.iter().map(|delivery| delivery.message().id.clone()));
        }
        assert_eq!(delivered, expected);
    })
    .await;
}

#[track_caller]
pub(super) fn assert_denied<T>(result: Result<T, Error>) {
    assert!(matches!(result.as_ref().err(), Some(Error::PermissionDenied(_))), "{:?}", result.err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_reads_only_its_own_mailbox_and_sends_only_in_its_own_name() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    for (to, rule) in [("service/billing", "write messages:de"), ("service/shop", "write messages")] {
        admin.policy().add_grant(to, rule.parse().unwrap(), "a test", None).await.unwrap();
    }
    let de = nodes.client_of("service/billing").connect().await.unwrap();
    let old = nodes.client_of("service/shop").connect().await.unwrap();
    old.messages().store(message("theirs", "nl", "pt")).await.unwrap();
    old.messages().store(message("mine", "nl", "de")).await.unwrap();

    assert_denied(de.mailbox("pt").next().await);
    assert_denied(de.mailbox("pt").status().await);
    assert_denied(de.mailbox("pt").configure(MailboxSettings::default()).await);
    assert_denied(de.mailboxes().configure(MailboxSettings::default()).await);
    assert_denied(de.mailboxes().list_all("p").await);
    assert_denied(de.messages().get("theirs").await);
    assert_denied(de.messages().get_large("theirs").await);
    assert_denied(de.messages().delete("theirs").await);
    assert_denied(de.messages().list_all(MessageFilter::default()).await);
    assert_denied(de.messages().list_all(MessageFilter { to: Some("pt".into()), ..MessageFilter::default() }).await);
    assert_denied(de.watch(Target::Mailbox { to: Some("pt".into()), from: None }).start().await);
    // No call may send under another sender's name, or overwrite another sender's message.
    let delivery = de.mailbox("de").next().await.unwrap();
    for forged in [message("new", "nl", "pt"), message("theirs", "de", "pt")] {
        let large = Message { content: vec![0; 2 << 20].into(), ..forged.clone() };
        for result in [
            de.messages().store(forged.clone()).await.map(drop),
            de.messages().store_large(large).await.map(drop),
            de.commit(Transaction::default().change(Change::StoreMessage(forged.clone()))).await.map(drop),
            de.mailboxes().commit_mail(vec![forged.clone().into()]).await.map(drop),
            delivery.commit(vec![forged.clone().into()], Transaction::default()).await.map(drop),
        ] {
            match forged.id.as_str() {
                "new" => assert_denied(result),
                taken => assert_eq!(result, Err(Error::already_exists("message", taken))),
            }
        }
    }
    assert_denied(delivery.commit(vec![], Transaction::default().put_state("k", "v")).await);
    assert_eq!(old.messages().get("theirs").await.unwrap().version, 1);

    assert_eq!(de.messages().get("mine").await.unwrap().value, *delivery.message());
    let onward = Mail::new("de", "pt", "passed on").with_id("mine");
    delivery.commit(vec![onward], Transaction::default()).await.unwrap();
    let sent = de.messages().list_all(MessageFilter { from: Some("de".into()), ..MessageFilter::default() }).await;
    assert_eq!(sent.unwrap().len(), 1);
    de.messages().delete("mine").await.unwrap();
    assert!(matches!(de.messages().get("mine").await, Err(Error::NotFound { .. })));
    assert_eq!(old.mailbox("pt").next().await.unwrap().message().id, "theirs");
}

/// Uses the grants that the manual gives to an engine.
#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_engine_is_fenced_and_its_successor_gets_its_messages() {
    use meshstore::client::topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, Spec};

    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    let change = NodeChange { ip_address: Some("192.0.2.1".into()), ..NodeChange::default() };
    let spec = |node: &str| Spec {
        mesh: "m".into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Closed), ..MeshChange::default() },
        nodes: vec![NodeSpec { name: node.into(), region: None, change: change.clone() }],
        ..Spec::default()
    };
    admin.topology().apply(spec("de"), None).await.unwrap();
    for rule in ["write lease", "read topology", "write node-state:de", "write messages:de"] {
        admin.policy().add_grant("service/billing", rule.parse().unwrap(), "a test", None).await.unwrap();
    }
    let client = nodes.client_of("service/billing").connect().await.unwrap();
    let hour = Duration::from_secs(3_600);
    let join = || client.engine("m", "de").ttl(hour).claim_time(hour).join();

    let first = join().await.unwrap();
    first.send("de", "work").await.unwrap();
    let held = first.receive().await.unwrap().unwrap();
    let second = join().await.unwrap();
    assert!(matches!(held.forward("pt", "work").await, Err(Error::Fenced { .. })));
    assert!(matches!(first.send("pt", "late").await, Err(Error::Fenced { .. })));
    assert!(matches!(first.receive().await, Err(Error::Fenced { newest, .. }) if newest == second.presence().token()));
    let again = second.receive().await.unwrap().unwrap();
    assert_eq!((again.message(), again.delivery_count()), (held.message(), 2));
    again.forward("pt", "work").await.unwrap();
    assert_eq!(admin.mailbox("pt").status().await.unwrap().ready, 1);

    let evict = async { admin.topology().apply(spec("spare"), None).await.unwrap() };
    assert!(tokio::join!(second.receive(), evict).0.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_cover_subjects() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    for rule in ["write messages:de", "read messages:subject/orders.*", "write messages:subject/orders.de"] {
        admin.policy().add_grant("service/billing", rule.parse().unwrap(), "a test", None).await.unwrap();
    }
    let client = nodes.client_of("service/billing").connect().await.unwrap();
    let de = client.mailbox("de");
    for pattern in [">", "*.de", "salaries.de", "orders"] {
        assert_denied(de.subscribe(pattern).await);
    }
    assert_denied(client.mailbox("pt").subscribe("orders.>").await);
    assert_denied(client.mailbox("pt").purge().await);
    assert_denied(client.mailbox("pt").publish("orders.de", "").await);
    assert_denied(client.mailbox("pt").all_subscriptions().await);
    assert_denied(de.publish("orders.pt", "").await);
    de.subscribe("orders.>").await.unwrap();
    admin.mailbox("pt").subscribe("orders.de").await.unwrap();
    assert_eq!(de.publish("orders.de", "").await.unwrap().subscribers, 2);
    assert_eq!(de.all_subscriptions().await.unwrap().len(), 1);
    assert_eq!(client.mailboxes().all_subscriptions().await.unwrap(), de.all_subscriptions().await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_totals_show_only_the_mailboxes_that_the_caller_may_read() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.client().connect().await.unwrap();
    for rule in ["write messages:billing", "read messages:till/*"] {
        admin.policy().add_grant("service/billing", rule.parse().unwrap(), "a test", None).await.unwrap();
    }
    // Each mailbox misses one of the two publications, and has one message claimed.
    for name in ["audit", "billing", "billing-secret", "till/1"] {
        let subscription = Subscription::new(name, "news").with_max_pending(1);
        admin.mailboxes().subscribe(subscription).await.unwrap();
    }
    for _ in 0..2 {
        admin.mailbox("press").publish("news", "").await.unwrap();
    }
    let mut claimed = Vec::new();
    for name in ["audit", "billing", "billing-secret", "till/1"] {
        claimed.push(admin.mailbox(name).next().await.unwrap());
    }

    let billing = nodes.client_of("service/billing").connect().await.unwrap();
    for (prefix, expected) in [("", vec!["billing", "till/1"]), ("billing", vec!["billing"])] {
        let listed = billing.mailboxes().list_all(prefix).await.unwrap();
        assert_eq!(listed.iter().map(|status| status.mailbox.as_str()).collect::<Vec<_>>(), expected);
        let active = billing.mailboxes().activity(prefix).await.unwrap();
        assert_eq!(active.iter().map(|activity| activity.mailbox.as_str()).collect::<Vec<_>>(), expected);
    }
    for (client, expected) in [(&billing, 2), (&admin, 4)] {
        let totals = client.mailboxes().totals().await.unwrap().unwrap();
        assert_eq!([totals.mailboxes, totals.ready + totals.claimed, totals.discarded.missed], [expected; 3]);
    }
    let stranger = nodes.client_of("service/stranger").connect().await.unwrap();
    assert_denied(stranger.mailboxes().totals().await);

    assert!(billing.cluster().status(false).await.unwrap().keyspaces.is_empty());
    admin.policy().add_grant("service/billing", "read cluster".parse().unwrap(), "a test", None).await.unwrap();
    assert!(!billing.cluster().status(false).await.unwrap().keyspaces.is_empty());
    drop(claimed);
    nodes.stop().await;
}

#[test]
fn a_publication_is_stored_once_for_as_long_as_it_has_copies() {
    const SUBSCRIBERS: usize = 1_001;
    simulated::run(async {
        with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
            let subscribers: Vec<_> = (0..SUBSCRIBERS).map(|number| client.mailbox(number.to_string())).collect();
            try_join_all(subscribers.iter().map(|mailbox| mailbox.subscribe("all"))).await.unwrap();
            let content = vec![7; 64 << 10];
            let receipt = client.mailbox("publisher").publish("all", content.clone()).await.unwrap();
            assert_eq!(receipt.subscribers as usize, SUBSCRIBERS);
            let stored = async |name: &str| {
                let keyspaces = client.cluster().status(false).await.unwrap().keyspaces;
                keyspaces.into_iter().find(|keyspace| keyspace.name == name).unwrap_or_default()
            };
            assert!(stored("mesh_messages").await.bytes < 500 * SUBSCRIBERS as u64);

            try_join_all(subscribers[1..].iter().map(|mailbox| mailbox.purge())).await.unwrap();
            tokio::time::sleep(Duration::from_secs(10)).await;
            assert_eq!(stored("mesh_publications").await.records, 1);
            let last = subscribers[0].next().await.unwrap();
            assert!(last.message().content == content);
            last.ack().await.unwrap();
            while stored("mesh_publications").await.records > 0 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        })
        .await;
    });
}
