//! How mailboxes inherit their settings. These tests change the common settings, and so need clusters of their own.

use std::time::Duration;

use meshstore::{
    Client,
    client::{
        Retention, RetentionChange,
        mailbox::{Mail, MailboxSettings, MailboxSettingsChange, WhenFull},
    },
    proto::v1::{self, mailbox_client::MailboxClient},
};
use meshstore_test_support::{nodes::Nodes, processes::until};

use super::{
    cases::{invalid_field, leader},
    harness::with_nodes,
};

const HOUR: Duration = Duration::from_secs(3_600);

fn limit(max_messages: Option<u64>) -> MailboxSettingsChange {
    MailboxSettingsChange { max_messages: Some(max_messages), ..MailboxSettingsChange::default() }
}

fn max_age(max_age_ms: Option<u64>) -> MailboxSettingsChange {
    MailboxSettingsChange { max_age_ms: Some(max_age_ms), ..MailboxSettingsChange::default() }
}

/// Sends five messages, and returns how many the mailbox has accepted.
async fn flood(client: &Client, mailbox: &str) -> usize {
    let mut accepted = 0;
    for _ in 0..5 {
        match client.mailbox("shop").send(mailbox, "order").await {
            Ok(_) => accepted += 1,
            Err(error) => assert!(error.is_full(), "{error}"),
        }
    }
    accepted
}

async fn wait_for_depth(client: &Client, mailbox: &str, depth: u64) {
    let has_depth = async || (client.mailbox(mailbox).status().await.unwrap().depth() == depth).then_some(());
    until(&format!("{mailbox} to have {depth} messages"), has_depth).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_alone_refuses_senders_however_it_was_set() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        client.mailbox("changed").configure(limit(Some(2))).await.unwrap();
        let read = client.mailbox("written-back").settings().await.unwrap();
        client.mailbox("written-back").configure(MailboxSettings { max_messages: Some(2), ..read }).await.unwrap();
        let settings = Some(v1::MailboxSettings { max_messages: Some(2), ..Default::default() });
        let request = v1::ConfigureMailboxRequest { mailbox: "grpc".into(), settings, ..Default::default() };
        MailboxClient::new(leader(&client).await).configure(request).await.unwrap();
        client.mailboxes().configure(limit(Some(2))).await.unwrap();
        for mailbox in ["changed", "written-back", "grpc", "inherited"] {
            assert_eq!(flood(&client, mailbox).await, 2, "{mailbox}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_setting_is_inherited_and_changed_separately() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        let billing = client.mailbox("billing");
        billing.configure(limit(Some(3))).await.unwrap();
        client.mailbox("unlimited").configure(limit(None)).await.unwrap();
        let common = MailboxSettings {
            max_messages: Some(1),
            when_full: WhenFull::DropOldest,
            max_deliveries: Some(5),
            ..MailboxSettings::default()
        };
        client.mailboxes().configure(common).await.unwrap();
        assert_eq!(billing.settings().await, Ok(MailboxSettings { max_messages: Some(3), ..common }));
        for (mailbox, kept) in [("unlimited", 5), ("billing", 3), ("other", 1)] {
            assert_eq!(flood(&client, mailbox).await, 5);
            wait_for_depth(&client, mailbox, kept).await;
        }
        assert_eq!(client.mailbox("unlimited").status().await.unwrap().depth(), 5);

        client.mailbox("unlimited").configure(max_age(None)).await.unwrap();
        client.mailboxes().configure(max_age(Some(1_000))).await.unwrap();
        wait_for_depth(&client, "billing", 0).await;
        assert_eq!(client.mailbox("unlimited").status().await.unwrap().depth(), 5);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_rule_changes_only_the_limits() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        let two = Retention { max_age_ms: None, max_count: Some(2) };
        let common = MailboxSettingsChange { max_deliveries: Some(Some(5)), ..limit(Some(1_000)) };
        client.mailboxes().configure(common).await.unwrap();
        let billing = client.mailbox("billing");
        billing.configure(MailboxSettingsChange { claim_ms: Some(Some(700)), ..Default::default() }).await.unwrap();
        let before = billing.settings().await.unwrap();

        client.retention().set(Some("billing"), two).await.unwrap();
        assert_eq!(billing.settings().await, Ok(MailboxSettings { max_messages: Some(2), ..before }));
        assert_eq!(flood(&client, "billing").await, 2);
        client.retention().delete(Some("billing")).await.unwrap();
        assert_eq!(billing.settings().await, Ok(before));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_common_retention_rule_drops_nothing_from_a_mailbox_with_its_own_limit() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        client.mailbox("earlier").configure(limit(Some(2))).await.unwrap();
        client.retention().set(None, Retention { max_age_ms: None, max_count: Some(3) }).await.unwrap();
        client.mailbox("later").configure(limit(Some(2))).await.unwrap();
        for (mailbox, accepted, kept) in [("earlier", 2, 2), ("later", 2, 2), ("other", 5, 3)] {
            assert_eq!(flood(&client, mailbox).await, accepted, "{mailbox}");
            wait_for_depth(&client, mailbox, kept).await;
        }

        let lifted = RetentionChange { max_count: Some(None), ..RetentionChange::default() };
        client.retention().set(Some("exempt"), lifted).await.unwrap();
        assert_eq!(client.mailbox("exempt").settings().await, Ok(MailboxSettings::default()));
        client.retention().set(Some("ruled"), Retention { max_age_ms: None, max_count: Some(1) }).await.unwrap();
        client.mailbox("ruled").configure(limit(Some(2))).await.unwrap();
        assert_eq!(flood(&client, "ruled").await, 2);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_could_never_be_delivered_is_refused() {
    with_nodes(Nodes::start(1, "memory").await, async |client: Client| {
        client.mailbox("brief").configure(max_age(Some(60_000))).await.unwrap();
        for mailbox in ["brief", "patient"] {
            client.mailbox(mailbox).subscribe("news").await.unwrap();
        }
        let late = |mail: Mail| vec![mail.with_delay(HOUR)];
        let mailboxes = client.mailboxes();
        for mail in [
            Mail::new("shop", "brief", ""),
            Mail::new("shop", "patient", "").with_ttl(HOUR),
            Mail::publication("shop", "news", "").with_ttl(HOUR),
        ] {
            assert_eq!(invalid_field(mailboxes.commit_mail(late(mail)).await), "mail[0].delay_ms");
        }
        assert_eq!(mailboxes.list_all("").await.unwrap(), []);

        mailboxes.commit_mail(late(Mail::new("shop", "patient", "").with_ttl(2 * HOUR))).await.unwrap();
        let published = mailboxes.commit_mail(late(Mail::publication("shop", "news", ""))).await.unwrap();
        assert_eq!((published.receipts[0].subscribers, published.receipts[0].missed), (1, 1));
    })
    .await;
}
