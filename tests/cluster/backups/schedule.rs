//! Scheduled backups, which the cluster makes by itself.

use std::{fs, path::PathBuf};

use meshstore::proto::v1::ScheduledBackups;
use meshstore_test_support::processes::{Cluster, EAGER, Settings, json, run, text, until};

use super::restore::key;

/// Makes a backup every second, next to `cluster.toml`, and test-restores every second one.
const FREQUENT_BACKUPS: Settings = Settings {
    storage: "flush_mib = 1\nflush_after_s = 1\nreserve_mib = 16\n",
    raft: "[backup]\nplace = \"kept\"\nevery_s = 1\ntrial_every = 2\n",
};

fn location(cluster: &Cluster) -> PathBuf {
    cluster.nodes[0].toml.with_file_name("kept")
}

/// Waits until the leader reports this state of the backups, and returns it.
async fn wait_for_backups(
    cluster: &Cluster,
    description: &str,
    predicate: impl Fn(&ScheduledBackups) -> bool,
) -> ScheduledBackups {
    let client = cluster.client();
    until(description, async || client.cluster().status(false).await.ok()?.backups.filter(&predicate)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_backups_continue_under_a_new_leader() {
    let mut cluster = Cluster::start(3, FREQUENT_BACKUPS).await;
    let seen =
        wait_for_backups(&cluster, "two backups and a trial", |backups| backups.made >= 2 && backups.trial.is_some())
            .await;
    let trial = seen.trial.unwrap();
    assert!(trial.restored && trial.problem.is_empty(), "{trial:?}");
    let leader = cluster.leader().await;
    assert_eq!(seen.last.unwrap().node_id, leader);
    cluster.node(leader).kill();
    let next = wait_for_backups(&cluster, "a backup by another node", |backups| {
        backups.last.as_ref().is_some_and(|last| last.node_id != leader) && backups.failure.is_none()
    })
    .await;
    // All counted backups are complete, and there are no incomplete ones.
    let location = location(&cluster);
    let endpoints = cluster.endpoints().join(",");
    let listed = json(&["backup", "list", text(&location)]);
    assert!(listed.as_array().unwrap().len() as u64 >= next.made.min(2), "{listed}");
    json(&["backup", "verify", text(&location), "--restore"]);
    // A backup that takes two seconds raises the alarm until it is complete.
    let shown: serde_json::Value = until("a status without an alarm", async || {
        let (code, out, _) = run(&["--json", "--endpoints", &endpoints, "backup", "status"]);
        (code == 0).then(|| serde_json::from_str(&out).unwrap())
    })
    .await;
    assert!(shown["made"].as_u64().unwrap() >= next.made && shown["alarm"].is_null(), "{shown}");
    let leader = cluster.leader().await;
    assert_eq!(cluster.node(leader).metric("backup_failures").await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_backup_raises_an_alarm_and_is_retried() {
    let mut cluster = Cluster::new(1, FREQUENT_BACKUPS);
    // A file with this name prevents the node from creating the directory.
    fs::write(location(&cluster), "in the way").unwrap();
    cluster.start_all().await;
    let seen = wait_for_backups(&cluster, "a failure", |backups| {
        backups.failure.as_ref().is_some_and(|failure| failure.times > 1)
    })
    .await;
    assert!(seen.last.is_none() && seen.failure.unwrap().reason.contains("kept"));
    let seen = wait_for_backups(&cluster, "an alarm", |backups| !backups.alarm.is_empty()).await;
    assert!(seen.alarm.contains("one should be made every"), "{}", seen.alarm);
    let endpoints = cluster.endpoints().join(",");
    let (code, out, _) = run(&["--endpoints", &endpoints, "status"]);
    assert!(code == 0 && out.contains("ALARM no backup was made in"), "{out}");
    let (code, _, error) = run(&["--endpoints", &endpoints, "backup", "status"]);
    assert!(code == 1 && error.contains("no backup was made in"), "{error}");
    fs::remove_file(location(&cluster)).unwrap();
    wait_for_backups(&cluster, "a backup", |backups| backups.last.is_some() && backups.failure.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_backup_needs_only_a_majority() {
    let mut cluster = Cluster::start(3, EAGER).await;
    cluster.kill_all();
    let toml = cluster.nodes[0].toml.clone();
    let own = fs::read_to_string(&toml).unwrap();
    fs::write(&toml, own + "[backup]\nplace = \"kept\"\nevery_s = 1\ntrial_every = 0\n").unwrap();
    for id in [1, 2] {
        cluster.node(id).start();
    }
    wait_for_backups(&cluster, "a backup", |backups| backups.last.is_some() && backups.alarm.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_restore_that_cannot_run_does_not_mark_the_backup_as_failed() {
    let home = tempfile::tempdir().unwrap();
    let own = home.path().join("own");
    let other = home.path().join("other");
    let recipient = key(&own);
    key(&other);
    let backup = format!(
        "[backup]\nplace = \"kept\"\nevery_s = 1\ntrial_every = 1\nrecipients = [\"{recipient}\"]\nidentity = \"{}\"\n",
        text(&other)
    );
    let mut cluster = Cluster::start(1, Settings { storage: "", raft: backup.leak() }).await;
    let trial = wait_for_backups(&cluster, "a trial", |backups| backups.trial.is_some()).await.trial.unwrap();
    assert!(trial.hindered && !trial.restored && trial.problem.contains("for another key"), "{trial:?}");
    let endpoints = cluster.endpoints().join(",");
    let (code, out, error) = run(&["--endpoints", &endpoints, "backup", "status"]);
    assert!(code == 1 && out.contains("could not be tried: ") && error.contains("could not be tried"), "{out} {error}");
    let node = cluster.node(1);
    assert_eq!(node.metric("backup_trial_failed").await, Some(0));
    assert_eq!(node.metric("backup_trial_hindered").await, Some(1));
}
