//! Full disks. Each node has its own small file system, which the tests fill with a ballast file.
//!
//! Mounting needs root. Without it, these tests are skipped, and say so.

use std::{
    fs::{
        File, {self},
    },
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use meshstore::{Error, client::Status};
use meshstore_api::error::Cause;
use meshstore_test_support::{
    processes::{Cluster, Node, Settings, http_get, http_post, until},
    skip,
};
use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, renameat_with, statvfs};
use tempfile::TempDir;

use crate::cluster::support::{
    load::{Load, content},
    verify::verify_data,
};

/// Settings for a small disk: it needs space for two log segments (128 MiB) and the reserve. A node counts as full when half of
/// the reserve is used.
const SMALL: Settings = Settings { storage: "flush_mib = 1\nflush_after_s = 1\nreserve_mib = 64\n", raft: "" };
const BYTES: usize = 500;
const DISK_MIB: u64 = 384;

/// A mounted file system, unmounted when this is dropped. Must be dropped after the processes that use it.
pub struct Mount(TempDir);

impl Mount {
    /// Mounts a file system of this size; `None` if this process may not mount.
    pub fn new(mib: u64) -> Option<Self> {
        let directory = TempDir::new().unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "meshstore-test"]).arg(directory.path());
        let problem = match mount.output() {
            Ok(output) if output.status.success() => return Some(Self(directory)),
            Ok(output) => String::from_utf8_lossy(&output.stderr).lines().take(1).collect(),
            Err(error) => error.to_string(),
        };
        skip(&format!("this user cannot mount a file system: {problem}"));
        None
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }

    fn free_mib(&self) -> u64 {
        let stat = statvfs(self.path()).unwrap();
        (stat.f_bavail * stat.f_frsize) >> 20
    }

    /// Fills the disk until only `mib` MiB are free.
    pub fn leave(&self, mib: u64) {
        let file = File::options().create(true).append(true).open(self.ballast()).unwrap();
        assert!(self.free_mib() >= mib, "only {} MiB are free", self.free_mib());
        // A node that runs low on space removes its index immediately, which frees more space.
        while let more @ 1.. = self.free_mib().saturating_sub(mib) {
            fallocate(&file, FallocateFlags::empty(), file.metadata().unwrap().len(), more << 20).unwrap();
        }
    }

    /// Fills the disk completely.
    pub fn fill(&self) {
        let mut file = File::options().create(true).append(true).open(self.ballast()).unwrap();
        let mut piece = vec![7; 1 << 20];
        while !piece.is_empty() {
            if file.write_all(&piece).is_err() {
                piece.truncate(piece.len() / 2);
            }
        }
    }

    /// Permanently takes away a node's reserve, as if it had been used up: the reserve file becomes the ballast, and a
    /// directory replaces it. If the file were deleted instead, the node could be recreating it, and that space would
    /// become free at an unknown time.
    pub fn spend_reserve(&self, node: &Node) {
        fs::create_dir(self.ballast()).unwrap();
        renameat_with(CWD, self.ballast(), CWD, node.data.join("reserve"), RenameFlags::EXCHANGE).unwrap();
    }

    pub fn relieve(&self) {
        fs::remove_file(self.ballast()).unwrap();
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

/// Starts a cluster whose nodes have small disks; `None` if this process may not mount.
pub async fn cluster(count: u64) -> Option<(Vec<Mount>, Cluster)> {
    cluster_on(DISK_MIB, count, SMALL).await
}

/// Starts a cluster whose nodes have disks of this size; `None` if this process may not mount.
pub async fn cluster_on(mib: u64, count: u64, settings: Settings) -> Option<(Vec<Mount>, Cluster)> {
    let mut cluster = Cluster::with_default_segments(count, settings);
    let mut mounts = Vec::new();
    for node in &mut cluster.nodes {
        let mount = Mount::new(mib)?;
        node.data = mount.path().join("data");
        mounts.push(mount);
    }
    cluster.start_all().await;
    Some((mounts, cluster))
}

pub async fn status_where(cluster: &Cluster, id: u64, description: &str, is: impl Fn(&Status) -> bool) -> Status {
    let node = cluster.nodes.iter().find(|node| node.id == id).unwrap();
    until(description, async || node.status(false).await.filter(&is)).await
}

pub fn short(status: &Status) -> bool {
    status.disk.is_some_and(|disk| disk.short)
}

async fn is_ready(cluster: &Cluster) {
    for node in &cluster.nodes {
        until("a node to be ready", async || http_get(&node.http, "/readyz").await.filter(|(code, _)| *code == 200))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_leader_without_free_space_hands_over_and_writes_continue() {
    let Some((mounts, cluster)) = cluster(3).await else { return };
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let first = cluster.leader().await;
    let mount = &mounts[first as usize - 1];
    mount.leave(100);
    let seen = status_where(&cluster, first, "the alarm", |status| short(status) && status.role == "follower").await;
    let disk = seen.disk.unwrap();
    assert!(disk.free_bytes < disk.needed_bytes && disk.needed_bytes >= 192 << 20 && !disk.full, "{disk:?}");
    load.more(300).await;
    let leader = cluster.leader().await;
    assert_ne!(leader, first);
    // The new leader knows that the old one is short of disk space, but accepts writes.
    let reported = status_where(&cluster, leader, "the report of a follower", |status| {
        status.members.iter().any(|member| member.node_id == first && member.disk.is_some_and(|disk| disk.short))
    })
    .await;
    assert_eq!((reported.writes_refused.as_str(), short(&reported)), ("", false));
    let node = &cluster.nodes[first as usize - 1];
    assert_eq!(node.metric("disk_alarm").await, Some(1));
    assert!(node.metric("disk_free_bytes").await < node.metric("disk_needed_bytes").await);
    assert!(node.log().contains("short of disk space: transferring leadership"), "{}", node.log());
    is_ready(&cluster).await;

    mount.relieve();
    status_where(&cluster, first, "the end of the alarm", |status| !short(status)).await;
    assert!(node.log().contains("the disk has free space again"), "{}", node.log());
    assert_eq!(node.metric("disk_alarm").await, Some(0));
    let ledger = load.finish().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_a_quorum_lacks_free_space_only_deletes_and_reads_succeed() {
    let Some((mounts, cluster)) = cluster(3).await else { return };
    let client = cluster.client();
    for number in 0..20 {
        client.state().put(&format!("key-{number}"), content("before", BYTES)).await.unwrap();
    }
    let mailbox = client.mailbox("billing");
    mailbox.send("billing", "before").await.unwrap();
    let leader = cluster.leader().await;
    for (mount, node) in mounts.iter().zip(&cluster.nodes).filter(|(_, node)| node.id != leader) {
        mount.leave(100);
        status_where(&cluster, node.id, "the alarm", short).await;
    }
    let stopped = status_where(&cluster, leader, "the refusal", |status| !status.writes_refused.is_empty()).await;
    assert!(stopped.writes_refused.contains("only 1 of 3 voters"), "{}", stopped.writes_refused);
    let body = http_get(&cluster.nodes[leader as usize - 1].http, "/readyz").await.unwrap();
    assert!(body.0 == 200 && body.1.contains("but writes that grow the data are refused: "), "{body:?}");
    let error = client.state().put("more", content("more", BYTES)).await.unwrap_err();
    let Error::ResourceExhausted { cause: Cause::DiskFull, reason, .. } = &error else { panic!("{error}") };
    assert!(reason.contains("MiB free") && reason.contains("deletes are accepted"), "{reason}");
    client.state().delete("key-0").await.unwrap();
    assert!(client.state().get("key-1").await.is_ok());
    // A mailbox rejects new messages, but can be drained.
    assert!(matches!(mailbox.send("billing", "more").await, Err(Error::ResourceExhausted { .. })));
    mailbox.next().await.unwrap().nack(Duration::ZERO).await.unwrap();
    mailbox.next().await.unwrap().ack().await.unwrap();
    // If the leader's own disk is low on space as well, the error names the leader's disk.
    mounts[leader as usize - 1].leave(100);
    status_where(&cluster, leader, "the leader's own alarm", short).await;
    let error = client.state().put("more", content("more", BYTES)).await.unwrap_err();
    let path = cluster.nodes[leader as usize - 1].data.display().to_string();
    assert!(error.to_string().contains(&path), "{error}");
    client.state().delete("key-1").await.unwrap();
    is_ready(&cluster).await;
    for node in &cluster.nodes {
        assert!(node.pinned().state().get("key-2").await.is_ok());
    }
    for mount in &mounts {
        mount.relieve();
    }
    until("writes to be taken again", async || client.state().put("more", content("more", BYTES)).await.ok()).await;
    let log = cluster.nodes[leader as usize - 1].log();
    // The leadership may have moved to the first node that had space again.
    assert!(log.contains("writes that grow the data are refused"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_follower_whose_disk_is_full_lags_and_catches_up() {
    let Some((mounts, cluster)) = cluster(3).await else { return };
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    let follower = cluster.follower().await;
    let mount = &mounts[follower as usize - 1];
    mount.spend_reserve(&cluster.nodes[follower as usize - 1]);
    mount.leave(28);
    let full = |status: &Status| status.disk.is_some_and(|disk| disk.full);
    let seen = status_where(&cluster, follower, "a full disk", full).await;
    load.more(2_000).await;
    let later = status_where(&cluster, follower, "a full disk", full).await;
    let leader = cluster.leader().await;
    let ahead = status_where(&cluster, leader, "the leader", |status| status.role == "leader").await;
    // The follower may have accepted some entries before it noticed that the disk is full.
    assert!(later.last_log_index < ahead.last_log_index, "{seen:?} {later:?} {ahead:?}");
    let node = &cluster.nodes[follower as usize - 1];
    assert!(node.log().contains("the disk is full"), "{}", node.log());
    mount.relieve();
    let ledger = load.finish().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_without_its_reserve_refuses_all_writes_and_survives() {
    let Some((mounts, mut cluster)) = cluster(1).await else { return };
    let client = cluster.client();
    client.state().put("key", content("key", BYTES)).await.unwrap();
    mounts[0].spend_reserve(&cluster.nodes[0]);
    mounts[0].leave(28);
    status_where(&cluster, 1, "a full disk", |status| status.disk.is_some_and(|disk| disk.full)).await;
    for error in [
        client.state().put("more", content("more", BYTES)).await.unwrap_err(),
        client.state().delete("key").await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("no writes are accepted"), "{error}");
        assert!(!error.may_have_applied());
    }
    assert!(client.state().get("key").await.is_ok());
    assert_eq!(cluster.nodes[0].metric("disk_alarm").await, Some(2));
    let (code, body) = http_get(&cluster.nodes[0].http, "/readyz").await.unwrap();
    assert!(
        code == 200 && body.contains("but the disk of this node is full, so the node accepts no more entries"),
        "{body}"
    );
    // The node can be stopped gracefully and restarted although its disk is full.
    drop(client);
    cluster.terminate_all().await;
    cluster.start_all().await;
    let client = cluster.client();
    assert!(client.state().get("key").await.is_ok());
    mounts[0].relieve();
    until("writes to be taken again", async || {
        client.clone().with_deadline(Duration::from_secs(5)).state().delete("key").await.ok()
    })
    .await;
    cluster.terminate_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_client_gets_a_no_space_error_and_can_compact() {
    let Some((mounts, cluster)) = cluster(2).await else { return };
    let expect = async |call: &str, body: &str, text: &str| {
        let post = async || http_post(&cluster.nodes[0].client, &format!("/v3/kv/{call}"), body).await;
        until(&format!("{call} to say {text}"), async || post().await.filter(|(_, message)| message.contains(text)))
            .await;
    };
    let key = r#"{"key": "aw=="}"#;
    expect("put", key, "header").await;
    // First the leader lacks a quorum with free space, and then free space of its own.
    for id in [cluster.follower().await, cluster.leader().await] {
        mounts[id as usize - 1].leave(100);
        status_where(&cluster, id, "the alarm", short).await;
        expect("put", key, "etcdserver: mvcc: database space exceeded").await;
    }
    expect("deleterange", key, "header").await;
    let revision = cluster.client().state().list("", Default::default()).await.unwrap().revision;
    // The first call compacts, and the second reports that the revision is already compacted.
    expect("compaction", &format!(r#"{{"revision": {revision}}}"#), "has been compacted").await;
    mounts.iter().for_each(Mount::relieve);
    expect("put", key, "header").await;
}
