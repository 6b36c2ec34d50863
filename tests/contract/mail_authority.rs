//! Who may say what in mail: origins, the store's own headers, replies, and subscriptions whose grants end.

use std::{collections::BTreeMap, time::Duration};

use meshstore::{
    Client, Error,
    client::{
        Change, Message, Role, Transaction,
        mailbox::{Mail, MailReceipt},
    },
};
use meshstore_test_support::{nodes::Nodes, processes::until};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{cases::invalid_field, mailboxes::assert_denied};

const MINUTE: Duration = Duration::from_secs(60);

/// A secured cluster, its administrator, and a service that has only some grants.
struct Site {
    nodes: Nodes,
    admin: Client,
    billing: Client,
}

impl Site {
    async fn with_grants(grants: &[&str]) -> Self {
        let nodes = Nodes::start_with_tls(1, "sled").await;
        let admin = nodes.client().connect().await.unwrap();
        let billing = nodes.client_of("service/billing").connect().await.unwrap();
        let site = Self { nodes, admin, billing };
        for granted in grants {
            site.grant(granted, None).await;
        }
        site
    }

    async fn grant(&self, granted: &str, ttl: Option<Duration>) {
        self.admin.policy().add_grant("service/billing", granted.parse().unwrap(), "a test", ttl).await.unwrap();
    }
}

/// How many subscribers got a publication to `payroll.march`, and how many missed it.
async fn publish(client: &Client) -> (u32, u32) {
    let MailReceipt { subscribers, missed, .. } = client.mailbox("hr").publish("payroll.march", "").await.unwrap();
    (subscribers, missed)
}

#[tokio::test(flavor = "multi_thread")]
async fn naming_an_origin_needs_the_right_to_send_as_it() {
    let site = Site::with_grants(&["write messages:kiosk"]).await;
    let client = &site.billing;
    let mut forged = Mail::new("kiosk", "vault", "open").with_id("forged").message;
    forged.envelope.origin = "boss".into();
    assert_denied(client.mailboxes().commit_mail(vec![forged.clone().into()]).await);
    assert_denied(client.messages().store(forged.clone()).await);
    assert_denied(client.messages().store_large(Message { content: vec![0; 2 << 20].into(), ..forged.clone() }).await);
    assert_denied(client.commit(Transaction::default().change(Change::StoreMessage(forged.clone()))).await);
    assert_eq!(site.admin.mailbox("vault").status().await.unwrap().depth(), 0);

    site.grant("write messages:boss", None).await;
    client.messages().store(forged).await.unwrap();
    assert_eq!(site.admin.mailbox("vault").next().await.unwrap().envelope().origin, "boss");
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_changes_the_content_of_a_message_becomes_its_origin() {
    let site = Site::with_grants(&["write messages:kiosk"]).await;
    for (content, origin) in [("pay 5", "boss"), ("pay 500", "kiosk")] {
        let order = Mail::new("boss", "kiosk", "pay 5").with_header("tenant", "acme");
        site.admin.mailboxes().commit_mail(vec![order]).await.unwrap();
        site.billing.mailbox("kiosk").next().await.unwrap().forward("vault", content).await.unwrap();
        let arrived = site.admin.mailbox("vault").next().await.unwrap();
        assert_eq!((&*arrived.envelope().origin, &*arrived.envelope().headers["tenant"]), (origin, "acme"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_store_sets_its_headers() {
    let site = Site::with_grants(&[]).await;
    let client = &site.admin;
    client.mailbox("shop").send("relay", "").await.unwrap();
    let held = client.mailbox("relay").next().await.unwrap();
    for name in ["meshstore-undeliverable", "meshstore-service", "meshstore-error", "Meshstore-Service"] {
        let mail = Mail::new("shop", "support", "").with_id("m").with_header(name, "x");
        assert_eq!(invalid_field(client.messages().store(mail.message.clone()).await), "envelope.headers");
        assert_eq!(invalid_field(client.mailboxes().commit_mail(vec![mail]).await), "mail[0].envelope.headers");
        let relayed = held.relayed("support").with_header(name, "x");
        assert_eq!(invalid_field(held.commit_mail(vec![relayed]).await), "mail[0].envelope.headers");
    }
    assert_eq!(client.mailbox("support").status().await.unwrap().depth(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_holder_of_its_claim_replies_to_a_request() {
    let site = Site::with_grants(&["read messages:prices", "write messages:monitor"]).await;
    let prices = site.admin.mailbox("prices");
    let monitor = site.billing.mailbox("monitor");
    // A mailbox with a claim has a consumer.
    prices.send("prices", "").await.unwrap();
    let _held = prices.next().await.unwrap();
    let serve = async {
        let request = prices.next().await.unwrap();
        let address = site.billing.messages().get(&request.message().id).await.unwrap().value.envelope.reply_to;
        assert!(matches!(monitor.send(&address, "0.01").await, Err(Error::Refused(_))));
        let stored = monitor.mail_to(&address, "0.01").with_id("reply").message;
        assert_eq!(invalid_field(site.billing.messages().store(stored).await), "to");
        // Neither a copy of the request nor the claim on another message helps.
        let copy = monitor.mail_to("monitor", "").with_reply_to(&address).with_ttl(MINUTE);
        assert_eq!(invalid_field(monitor.commit_mail(vec![copy]).await), "mail[0].envelope.reply_to");
        monitor.send_mail(monitor.mail_to("monitor", "").with_ttl(MINUTE)).await.unwrap();
        let other = monitor.next().await.unwrap();
        assert!(matches!(other.commit_mail(vec![monitor.mail_to(&address, "0.01")]).await, Err(Error::Refused(_))));

        request.forward("monitor", "checked").await.unwrap();
        monitor.next().await.unwrap().reply("4.50").await.unwrap();
    };
    let shop = site.admin.mailbox("shop");
    let (reply, ()) = tokio::join!(shop.request("prices", "tea", MINUTE), serve);
    assert_eq!(reply.unwrap().content, "4.50");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_delivers_only_while_its_principal_may_read_the_subject() {
    const READ: &str = "read messages:subject/payroll.*";
    let site = Site::with_grants(&["write messages:partner", READ]).await;
    site.billing.mailbox("partner").subscribe("payroll.>").await.unwrap();
    site.admin.mailbox("archive").subscribe("payroll.>").await.unwrap();
    assert_eq!(publish(&site.admin).await, (2, 0));

    site.admin.policy().revoke("service/billing", READ.parse().unwrap()).await.unwrap();
    assert_eq!(publish(&site.admin).await, (1, 1));
    let status = site.admin.mailbox("partner").status().await.unwrap();
    assert_eq!((status.depth(), status.discarded.missed), (1, 1));

    site.grant("read messages:subject/payroll.march", None).await;
    assert_eq!(publish(&site.admin).await, (2, 0));
    site.grant("read messages:subject/payroll.march", Some(Duration::from_secs(1))).await;
    until("the grant to expire", async || (publish(&site.admin).await == (1, 1)).then_some(())).await;

    let Site { nodes, admin, billing } = site;
    drop(billing);
    let nodes = nodes.restart(admin).await;
    assert_eq!(publish(&nodes.ready().await).await, (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_of_mailboxes_gives_no_access_to_subjects() {
    let site = Site::with_grants(&["write messages:s*"]).await;
    let shop = site.billing.mailbox("shop");
    assert_denied(shop.subscribe("payroll.>").await);
    assert_denied(shop.publish("payroll.march", "").await);
    shop.send("anybody", "").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_role_gives_each_site_its_own_mailbox() {
    let site = Site::with_grants(&[]).await;
    let rules = ["write messages:{name}", "read messages:subject/{name}.*"].map(|rule| rule.parse().unwrap()).into();
    site.admin.policy().put_role(Role { name: "site".into(), rules, ..Role::default() }).await.unwrap();
    site.admin.policy().add_grant("service/*", "role site".parse().unwrap(), "a test", None).await.unwrap();
    let shop = site.nodes.client_of("service/shop").connect().await.unwrap();

    site.billing.mailbox("billing").subscribe("billing.>").await.unwrap();
    shop.mailbox("shop").send("billing", "order").await.unwrap();
    assert_eq!(site.admin.mailbox("hr").publish("billing.due", "").await.unwrap().subscribers, 1);
    for name in ["billing", "{name}"] {
        assert_denied(shop.mailbox(name).next().await);
    }
    assert_denied(shop.mailbox("shop").subscribe("billing.>").await);
    assert_eq!(site.billing.mailbox("billing").next().await.unwrap().message().content, "order");
}

/// The workload `meshes` runs without grants. This is its ledger for them: each call succeeds exactly if the grants of that moment allow it.
#[tokio::test(flavor = "multi_thread")]
async fn no_mail_moves_without_a_grant_while_grants_come_and_go() {
    const RULES: [&str; 3] = ["read messages:subject/payroll.*", "write messages:boss", "write messages:kiosk"];
    let site = Site::with_grants(&RULES).await;
    site.billing.mailbox("kiosk").subscribe("payroll.>").await.unwrap();
    let mut rng = StdRng::seed_from_u64(1);
    let mut granted = [true; 3];
    let mut ledger = BTreeMap::from([("kiosk", Vec::new()), ("vault", Vec::new())]);
    for number in 0..300 {
        let [may_read, may_be_boss, may_be_kiosk] = granted;
        let content = number.to_string();
        match rng.random_range(0..6) {
            at @ 0..3 if granted[at] => {
                site.admin.policy().revoke("service/billing", RULES[at].parse().unwrap()).await.unwrap();
                granted[at] = false;
            }
            at @ 0..3 => {
                site.grant(RULES[at], None).await;
                granted[at] = true;
            }
            3 => {
                site.admin.mailbox("hr").publish("payroll.march", content.clone()).await.unwrap();
                ledger.get_mut("kiosk").unwrap().extend(may_read.then_some(content));
            }
            _ => {
                let mut mail = Mail::new("kiosk", "vault", content.clone());
                mail.message.envelope.origin = "boss".into();
                let is_accepted = site.billing.mailboxes().commit_mail(vec![mail]).await.is_ok();
                assert_eq!(is_accepted, may_be_boss && may_be_kiosk, "step {number}");
                ledger.get_mut("vault").unwrap().extend(is_accepted.then_some(content));
            }
        }
    }
    for (mailbox, expected) in ledger {
        let arrived = site.admin.mailbox(mailbox).receive(1_000, Duration::ZERO).await.unwrap();
        assert_eq!(
            arrived.iter().map(|delivery| &delivery.message().content).collect::<Vec<_>>(),
            Vec::from_iter(&expected)
        );
    }
}
