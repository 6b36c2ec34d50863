//! Scheduled backups, which the cluster makes by itself.

use std::{fs, path::PathBuf};

use meshstore::client::ScheduledBackups;
use meshstore_test_support::processes::{Cluster, EAGER, Settings, json, run, text, until};

use super::restore::key;

/// Makes a backup every second, next to `cluster.toml`, and restores every second one on trial.
const OFTEN: Settings = Settings {
    storage: "flush_mib = 1\nflush_after_s = 1\nreserve_mib = 16\n",
    raft: "[backup]\nplace = \"kept\"\nevery_s = 1\ntrial_every = 2\n",
};

fn place(cluster: &Cluster) -> PathBuf {
    cluster.nodes[0].toml.with_file_name("kept")
}

/// Waits until the leader reports this state of the backups, and returns it.
async fn once(cluster: &Cluster, what: &str, is_so: impl Fn(&ScheduledBackups) -> bool) -> ScheduledBackups {
    let client = cluster.client();
    until(what, async || client.cluster().status(false).await.ok()?.backups.filter(&is_so)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_backs_itself_up_and_a_new_leader_goes_on() {
    let mut cluster = Cluster::start(3, OFTEN).await;
    let seen = once(&cluster, "two backups and a trial", |backups| backups.made >= 2 && backups.trial.is_some()).await;
    let trial = seen.trial.unwrap();
    assert!(trial.restored && trial.problem.is_empty(), "{trial:?}");
    let leader = cluster.leader().await;
    assert_eq!(seen.last.unwrap().node_id, leader);
    cluster.node(leader).kill();
    let next = once(&cluster, "a backup by another node", |backups| {
        backups.last.as_ref().is_some_and(|last| last.node_id != leader) && backups.failure.is_none()
    })
    .await;
    // All counted backups are complete, and there are no incomplete ones.
    let place = place(&cluster);
    let endpoints = cluster.endpoints().join(",");
    let listed = json(&["backup", "list", text(&place)]);
    assert!(listed.as_array().unwrap().len() as u64 >= next.made.min(2), "{listed}");
    json(&["backup", "verify", text(&place), "--restore"]);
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
async fn what_fails_is_told_and_tried_again() {
    let mut cluster = Cluster::new(1, OFTEN);
    // A file with this name prevents the node from creating the directory.
    fs::write(place(&cluster), "in the way").unwrap();
    cluster.start_all().await;
    let seen =
        once(&cluster, "a failure", |backups| backups.failure.as_ref().is_some_and(|failure| failure.times > 1)).await;
    assert!(seen.last.is_none() && seen.failure.unwrap().reason.contains("kept"));
    let seen = once(&cluster, "an alarm", |backups| !backups.alarm.is_empty()).await;
    assert!(seen.alarm.contains("one should be made every"), "{}", seen.alarm);
    let endpoints = cluster.endpoints().join(",");
    let (code, out, _) = run(&["--endpoints", &endpoints, "status"]);
    assert!(code == 0 && out.contains("ALARM no backup was made in"), "{out}");
    let (code, _, error) = run(&["--endpoints", &endpoints, "backup", "status"]);
    assert!(code == 1 && error.contains("no backup was made in"), "{error}");
    fs::remove_file(place(&cluster)).unwrap();
    once(&cluster, "a backup", |backups| backups.last.is_some() && backups.failure.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_down_before_the_first_backup_is_named() {
    let mut cluster = Cluster::start(3, EAGER).await;
    cluster.kill_all();
    // As after an upgrade that node 3 has missed.
    cluster.nodes.iter().for_each(|node| node.forget_member_levels());
    let toml = cluster.nodes[0].toml.clone();
    let own = fs::read_to_string(&toml).unwrap();
    fs::write(&toml, own + "[backup]\nplace = \"kept\"\nevery_s = 1\ntrial_every = 0\n").unwrap();
    for id in [1, 2] {
        cluster.node(id).start();
    }
    let seen = once(&cluster, "an alarm", |backups| !backups.alarm.is_empty()).await;
    assert!(seen.alarm.starts_with("no backup was made in") && seen.alarm.contains("node 3"), "{}", seen.alarm);
    let leader = cluster.leader().await;
    assert_eq!(cluster.node(leader).metric("backup_failures").await, Some(1));
    cluster.start_all().await;
    once(&cluster, "a backup", |backups| backups.last.is_some() && backups.alarm.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trial_that_cannot_be_made_says_nothing_of_the_backup() {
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
    let trial = once(&cluster, "a trial", |backups| backups.trial.is_some()).await.trial.unwrap();
    assert!(trial.hindered && !trial.restored && trial.problem.contains("for another key"), "{trial:?}");
    let endpoints = cluster.endpoints().join(",");
    let (code, out, error) = run(&["--endpoints", &endpoints, "backup", "status"]);
    assert!(code == 1 && out.contains("could not be tried: ") && error.contains("could not be tried"), "{out} {error}");
    let node = cluster.node(1);
    assert_eq!(node.metric("backup_trial_failed").await, Some(0));
    assert_eq!(node.metric("backup_trial_hindered").await, Some(1));
}
