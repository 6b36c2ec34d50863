//! Age-based retention while clocks are wrong, and after they are corrected.

use std::time::Duration;

use meshstore::{
    Client,
    client::{AuditFilter, Declaration, DocumentRetention, Documents},
    testing::Cluster,
};
use meshstore_api::model::{
    history::{HistoryLimits, HistoryTarget},
    mesh::{Message, Retention},
};
use meshstore_platform::{Clock, clock::RealClock};
use meshstore_test_support::processes::{run, until};
use serde_json::json;

use super::{node_status, start};

const DAY_MS: u64 = 86_400_000;
const YEAR_MS: i64 = 365 * 86_400_000;

/// Sets a retention of one week for the mailbox and collection `week` and for the state history, and of one second for
/// the mailbox and collection `moment` and for the configuration history.
async fn set_limits(cluster: &Cluster) -> Client {
    let client = cluster.client().with_deadline(Duration::from_secs(60));
    for (mailbox, target, max_age_ms) in
        [("week", HistoryTarget::State, 7 * DAY_MS), ("moment", HistoryTarget::Config, 1_000)]
    {
        client
            .retention()
            .set(Some(mailbox), Retention { max_age_ms: Some(max_age_ms), max_count: None })
            .await
            .unwrap();
        client.history(&target).keep(HistoryLimits { max_age_ms, ..HistoryLimits::default() }).await.unwrap();
        collection(&client, mailbox).declare(Declaration::new()).await.unwrap();
        let retention = DocumentRetention { after_ms: max_age_ms, field: String::new(), archive: false };
        collection(&client, mailbox).set_retention(retention).await.unwrap();
    }
    client
}

fn collection(client: &Client, name: &str) -> Documents {
    client.broker("shop").collection(name)
}

async fn documents(client: &Client, name: &str) -> usize {
    collection(client, name).find(&json!({})).unwrap().all().await.unwrap().len()
}

/// The number of inserts into `week` in the audit trail, which retains them for 90 days.
async fn audited_inserts(client: &Client) -> usize {
    let filter = AuditFilter { operation: "insert".into(), collection: "shop.week".into(), ..AuditFilter::default() };
    client.audit().list_all(&filter).await.unwrap().len()
}

/// Writes data under both retention limits, and waits until the sweeps have deleted the short-lived data. Returns the
/// timestamp.
async fn write_and_sweep(client: &Client, id: &str) -> u64 {
    client.state().put(id, "value").await.unwrap();
    for to in ["week", "moment"] {
        let message = Message { id: format!("{to}-{id}"), from: "a".into(), to: to.into(), ..Message::default() };
        client.messages().store(message).await.unwrap();
        collection(client, to).insert_many([json!({ "_id": id })]).await.unwrap();
    }
    client.config().save(id, &1).await.unwrap();
    until("the short limits to take effect", async || {
        let changes = client.history(&HistoryTarget::Config).show().await.ok()?.changes;
        let has_message = client.messages().get(&format!("moment-{id}")).await.is_ok();
        (changes == 0 && !has_message && documents(client, "moment").await == 0).then_some(())
    })
    .await;
    client.state().get(id).await.unwrap().updated_at_ms
}

async fn assert_kept(client: &Client, ids: &[&str]) {
    assert_eq!(documents(client, "week").await, ids.len());
    assert_eq!(audited_inserts(client).await, ids.len());
    for id in ids {
        client.messages().get(&format!("week-{id}")).await.unwrap();
    }
    assert_eq!(client.history(&HistoryTarget::State).show().await.unwrap().changes, ids.len() as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_wrong_clock_stamps_the_time_of_the_majority() {
    let cluster = start(&[]);
    let state = cluster.client().with_deadline(Duration::from_secs(60)).state();
    let leader = cluster.leader();
    for by_ms in [YEAR_MS, -YEAR_MS] {
        cluster.skew(leader, by_ms);
        until("the alarm", async || node_status(&cluster).contains("the majority's").then_some(())).await;
        state.put("key", "value").await.unwrap();
        assert!(state.get("key").await.unwrap().updated_at_ms.abs_diff(RealClock.wall_ms()) < DAY_MS);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn only_a_majority_of_clocks_ages_data() {
    let cluster = start(&[]);
    let client = set_limits(&cluster).await;
    write_and_sweep(&client, "before").await;
    let leader = cluster.leader();
    for (id, by_ms, words) in [("ahead", YEAR_MS, "365 days ahead of"), ("behind", -YEAR_MS, "365 days behind")] {
        cluster.skew(leader, by_ms);
        // A new rule starts a pass through the collection at once.
        let retention =
            DocumentRetention { after_ms: 7 * DAY_MS + id.len() as u64, field: String::new(), archive: false };
        collection(&client, "week").set_retention(retention).await.unwrap();
        assert!(write_and_sweep(&client, id).await.abs_diff(RealClock.wall_ms()) < DAY_MS);
        let alarm = format!("the clock of node {leader} is {words} the majority's");
        assert!(node_status(&cluster).contains(&alarm));
        let (code, findings, _) = run(&["--endpoints", &cluster.endpoints().join(","), "doctor"]);
        assert!(code == 5 && findings.contains(&alarm), "{findings}");
    }
    cluster.heal();
    write_and_sweep(&client, "after").await;
    assert_kept(&client, &["before", "ahead", "behind", "after"]).await;

    cluster.skew("all", YEAR_MS);
    until("the long limits to take effect", async || {
        let changes = client.history(&HistoryTarget::State).show().await.ok()?.changes;
        let has_message = client.messages().get("week-after").await.is_ok();
        (changes == 0 && !has_message && audited_inserts(&client).await < 4).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_single_node_ages_data_by_its_log_while_its_clock_is_ahead() {
    let cluster = start(&["--nodes", "1"]);
    let client = set_limits(&cluster).await;
    write_and_sweep(&client, "before").await;
    cluster.skew(1, YEAR_MS);
    assert!(write_and_sweep(&client, "ahead").await > RealClock.wall_ms() + DAY_MS);
    assert!(node_status(&cluster).contains("no other clock confirms"));
    cluster.restart(1);
    assert!(write_and_sweep(&client, "restarted").await > RealClock.wall_ms() + DAY_MS);
    cluster.heal();
    assert_kept(&client, &["before", "ahead", "restarted"]).await;
    // The history does not begin in the future.
    client.history(&HistoryTarget::Config).revision_at(RealClock.wall_ms()).await.unwrap();
}
