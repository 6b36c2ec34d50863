//! Where a message is, and how it has ended.

use meshstore::{
    Error,
    client::mailbox::{Mail, MailboxSettings, MessageFate, WhenFull},
};
use meshstore_test_support::processes::until;

use super::{HOUR, Lab, MINUTE, SECOND, with_mesh};

impl Lab {
    async fn send(&self, mail: Mail) -> String {
        self.client.mailboxes().commit_mail(vec![mail]).await.unwrap().receipts.remove(0).id
    }

    /// Waits until a message has this state, and returns its fate.
    async fn fate(&self, id: &str, state: &str) -> MessageFate {
        let find =
            async || self.client.messages().trace(id).await.unwrap().fates.into_iter().find(|one| one.state == state);
        until(state, find).await
    }
}

fn order() -> Mail {
    Mail::new("shop", "billing", "order")
}

#[test]
fn a_trace_follows_a_message_through_its_mailbox() {
    with_mesh("a", async |lab| {
        let billing = lab.client.mailbox("billing");
        let first = lab.send(order().with_ordering_key("key")).await;
        let second = lab.send(order().with_ordering_key("key")).await;
        assert_eq!(lab.fate(&first, "waiting").await.origin, "shop");
        assert!(lab.fate(&second, "blocked").await.explanation.starts_with(&first));

        let delivery = billing.next().await.unwrap();
        assert!(lab.fate(&first, "claimed").await.explanation.starts_with("person/admin has claimed it"));
        delivery.nack(MINUTE).await.unwrap();
        assert_eq!(lab.fate(&first, "delayed").await.delivery_count, 1);
        billing.next().await.unwrap().reject("no such customer").await.unwrap();
        assert_eq!(lab.fate(&first, "dead").await.last_error, "no such customer");

        assert_eq!(billing.redrive_all_to("review").await.unwrap(), 1);
        assert_eq!(lab.fate(&first, "waiting").await.mailbox, "review");
        lab.client.mailbox("review").next().await.unwrap().ack().await.unwrap();
        assert_eq!(lab.client.messages().trace(&first).await.unwrap(), Default::default());
    });
}

#[test]
fn a_trace_names_the_rule_that_has_discarded_a_message() {
    with_mesh("a", async |lab| {
        let billing = lab.client.mailbox("billing");
        let short_lived = lab.send(order().with_ttl(SECOND)).await;
        assert!(lab.fate(&short_lived, "expired").await.explanation.contains("TTL"));

        let limit = MailboxSettings { max_messages: Some(1), when_full: WhenFull::DropOldest, ..Default::default() };
        billing.configure(limit).await.unwrap();
        let (oldest, newest) = (lab.send(order()).await, lab.send(order()).await);
        assert!(lab.fate(&oldest, "dropped").await.explanation.contains("max_messages, 1"));
        billing.purge().await.unwrap();
        assert_eq!(lab.fate(&newest, "purged").await.explanation, "person/admin purged billing");

        let listed = lab.client.mailboxes().list_all("").await.unwrap();
        assert_eq!((listed[0].depth(), listed[0].discarded.dropped, listed[0].discarded.expired), (0, 1, 1));
    });
}

#[test]
fn a_trace_shows_each_copy_of_a_publication_that_the_caller_may_read() {
    with_mesh("a", async |lab| {
        for name in ["full", "mine"] {
            lab.client.mailbox(name).subscribe("news").await.unwrap();
        }
        lab.client
            .mailbox("full")
            .configure(MailboxSettings { max_messages: Some(1), ..Default::default() })
            .await
            .unwrap();
        lab.send(Mail::new("shop", "full", "")).await;
        let id = lab.send(Mail::publication("shop", "news", "")).await;
        assert_eq!(lab.fate(&id, "missed").await.mailbox, "full");

        let stranger = lab.nodes.client_of("service/billing").connect().await.unwrap();
        assert!(matches!(stranger.messages().trace(&id).await, Err(Error::PermissionDenied(_))));
        let fates = lab.restricted_to("mine").await.messages().trace(&id).await.unwrap().fates;
        assert_eq!(fates.iter().map(|fate| [&fate.mailbox, &fate.state]).collect::<Vec<_>>(), [["mine", "waiting"]]);
    });
}

#[test]
fn a_history_shows_each_hop_of_acknowledged_mail() {
    with_mesh("a-b b-c", async |lab| {
        lab.client.history(&"messages".parse().unwrap()).keep(Default::default()).await.unwrap();
        let [a, _b] = lab.start_all(["a", "b"]).await;
        let id = a.engine.route("c", "", None).await.unwrap();
        assert_eq!(lab.fate(&id, "parked").await.explanation, "its destination c is not present");
        let _c = lab.start("c").await;
        assert_eq!(lab.fate(&id, "deleted").await.hops, 2);
        let hops = lab.client.messages().trace(&id).await.unwrap().hops;
        assert_eq!(hops.iter().map(|hop| &hop.mailbox).collect::<Vec<_>>(), ["a", "b", "c"]);
    });
}

#[test]
fn the_origin_is_told_when_its_routed_mail_is_rejected() {
    with_mesh("a-b", async |lab| {
        let mut a = lab.start("a").await;
        let b = lab.client.engine(super::MESH, "b").join().await.unwrap();
        let id = a.engine.route("b", "", None).await.unwrap();
        b.receive().await.unwrap().unwrap().reject("unreadable").await.unwrap();
        let notice = a.next_notice().await;
        assert_eq!([notice.message_id, notice.reason, notice.node], [&id, "dead-letter", "b"]);
    });
}

#[test]
fn a_handler_gets_the_whole_of_a_large_message() {
    with_mesh("a-b", async |lab| {
        let [a, mut b] = lab.start_all(["a", "b"]).await;
        let content: Vec<u8> = (0..3_000_000u32).map(|at| (at % 251) as u8).collect();
        a.engine.send("b", content.clone()).await.unwrap();
        a.engine.route("b", content.clone(), Some(HOUR)).await.unwrap();
        for _ in 0..2 {
            assert!(b.next().await.message().content == content);
        }
        let mailboxes = lab.client.mailboxes();
        until("all mail is acknowledged", async || mailboxes.list_all("").await.unwrap().is_empty().then_some(()))
            .await;
    });
}
