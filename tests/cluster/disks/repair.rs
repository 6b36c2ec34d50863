//! A node whose storage is damaged or lost, but whose log is intact, copies the storage from a peer before Raft starts, and keeps
//! its id.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use meshstore_test_support::{
    processes::{Cluster, EAGER, Node, Settings, until},
    skip, strace_unavailable,
};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::support::{load::Load, verify::verify_data};

const BYTES: usize = 500;
/// Flushes often, and purges the log after each flush, so that the storage cannot be rebuilt from the log.
const PURGED: Settings = Settings { storage: EAGER.storage, raft: "keep_entries = 0\n" };

async fn purged() -> (Cluster, Load) {
    let cluster = Cluster::start(3, PURGED).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(600).await;
    for node in &cluster.nodes {
        until("a purge", async || node.metric("log_purged_index").await.filter(|purged| *purged > 100)).await;
    }
    (cluster, load)
}

fn files(directory: &Path, ends: &str) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.to_str().unwrap().ends_with(ends));
    paths.sort();
    paths
}

/// The base files, then the runs.
fn data_files(storage: &Path) -> Vec<PathBuf> {
    [files(storage, ".base"), files(storage, ".run")].concat()
}

fn data_file(storage: &Path) -> PathBuf {
    data_files(storage).first().unwrap_or_else(|| panic!("no file in {}", storage.display())).clone()
}

fn flip(path: &Path, at: impl FnOnce(usize) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 4;
    fs::write(path, bytes).unwrap();
}

/// A node verifies its files in the background. The others are paused meanwhile, since a snapshot from them would
/// replace the damaged files before they are read.
async fn start_until_damage_is_found(cluster: &mut Cluster, id: u64) {
    cluster.nodes.iter_mut().filter(|node| node.id != id).for_each(Node::pause);
    let node = cluster.node(id);
    node.start();
    until("the damage to be found", async || node.log().contains("is damaged at offset").then_some(())).await;
    cluster.nodes.iter_mut().filter(|node| node.id != id).for_each(Node::resume);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn damaged_storage_is_repaired_from_a_peer_and_the_node_keeps_its_id() {
    let (mut cluster, mut load) = purged().await;
    type Damage = fn(&Path) -> Vec<PathBuf>;
    let damages: [(&str, bool, Damage); 6] = [
        ("the front of a file", true, |storage| {
            let path = data_file(storage);
            flip(&path, |_| 20);
            vec![path]
        }),
        ("the middle of each file", false, |storage| {
            // After a kill, any single file may be unfinished work that the node deletes unread at startup, so damage
            // all of them.
            let mut paths = data_files(storage);
            paths.retain(|path| path.metadata().unwrap().len() > 0);
            paths.iter().for_each(|path| flip(path, |length| length / 2));
            paths
        }),
        ("a file that is cut short", true, |storage| {
            let path = data_file(storage);
            let bytes = fs::read(&path).unwrap();
            fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
            vec![path]
        }),
        ("a file that is gone", true, |storage| {
            let path = data_file(storage);
            fs::remove_file(&path).unwrap();
            vec![path]
        }),
        ("the manifest", true, |storage| {
            flip(&storage.join("manifest"), |length| length - 1);
            vec![storage.join("manifest")]
        }),
        ("a manifest that is gone", true, |storage| {
            fs::remove_file(storage.join("manifest")).unwrap();
            vec![storage.join("manifest")]
        }),
    ];
    for (count, (description, clean, damage)) in (1..).zip(damages) {
        // Works for leaders and followers: if the leader stops, another node takes over.
        let id = count % 3 + 1;
        let node = cluster.node(id);
        if clean {
            assert!(node.terminate().await.success())
        } else {
            node.kill()
        }
        let identity = fs::read(node.data.join("IDENTITY")).unwrap();
        let paths = damage(&node.data.join("storage"));
        load.more(100).await;
        start_until_damage_is_found(&mut cluster, id).await;
        let node = cluster.node(id);
        until(description, async || node.log().contains("the damaged files are set aside").then_some(())).await;
        node.verified().await;
        node.ready().await;
        let log = node.log();
        let is_named = paths.iter().any(|path| log.contains(&format!("{} is damaged at offset ", path.display())));
        assert!(is_named, "{description}: {log}");
        assert_eq!(fs::read(node.data.join("IDENTITY")).unwrap(), identity, "{description}");
        let aside = (count - 1) / 3 + 1;
        assert!(node.data.join(format!("storage.damaged-{aside}")).is_dir(), "{description}");
        assert!(!node.data.join("storage.new").exists(), "{description}");
    }
    let ledger = load.finish().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_also_uses_members_that_are_not_in_the_config_file() {
    let mut cluster = Cluster::start(1, EAGER).await;
    let mut load = Load::start(&cluster, BYTES);
    for id in [2, 3] {
        cluster.prepare_node(id).start();
        cluster.voter(id).await;
    }
    load.more(300).await;
    let node = cluster.node(1);
    node.flushed().await;
    assert!(node.terminate().await.success());
    flip(&data_file(&node.data.join("storage")), |_| 20);
    node.start();
    node.ready().await;
    assert!(node.log().contains("the damaged files are set aside"), "{}", node.log());
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_without_a_peer_waits_and_changes_nothing() {
    let (mut cluster, load) = purged().await;
    let ledger = load.finish().await;
    cluster.terminate_all().await;
    let storage = cluster.nodes[2].data.join("storage");
    let path = data_file(&storage);
    flip(&path, |_| 20);
    let damaged = fs::read(&path).unwrap();
    cluster.nodes[2].start();
    until("the node to wait", async || cluster.nodes[2].log().contains("waiting for a peer").then_some(())).await;
    // If the waiting node is killed and restarted, it still knows that its storage is damaged.
    cluster.nodes[2].kill();
    assert!(fs::read(&path).unwrap() == damaged);
    cluster.nodes[2].start();
    until("the node to wait", async || cluster.nodes[2].log().contains("waiting for a peer").then_some(())).await;
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
    let log = cluster.nodes[2].log();
    assert!(log.contains("is damaged at offset 0") && log.contains("set aside"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_storage_is_fetched_from_a_peer() {
    let (mut cluster, load) = purged().await;
    let ledger = load.finish().await;
    let node = cluster.node(2);
    assert!(node.terminate().await.success());
    // Simulates a kill between the two renames of a repair, plus the incomplete files of another one.
    let storage = node.data.join("storage");
    fs::rename(&storage, node.data.join("storage.damaged-1")).unwrap();
    fs::create_dir(node.data.join("storage.new")).unwrap();
    fs::write(node.data.join("storage.new/00000001.base"), b"half of one").unwrap();
    node.start();
    node.ready().await;
    assert!(node.log().contains("where the log begins"), "{}", node.log());
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_explains_that_no_peer_has_the_data() {
    let (mut cluster, load) = purged().await;
    load.finish().await;
    cluster.terminate_all().await;
    for node in &cluster.nodes[..2] {
        fs::remove_dir_all(&node.data).unwrap();
    }
    let path = data_file(&cluster.nodes[2].data.join("storage"));
    flip(&path, |_| 20);
    // The two nodes without data wait for each other, and for the third.
    cluster.nodes[0].start();
    cluster.nodes[1].start();
    let message = cluster.nodes[2].refusal(1).await;
    assert!(message.starts_with(&format!("{} is damaged at offset 0: ", path.display())), "{message}");
    let [one, two] = [0, 1].map(|at| &cluster.nodes[at].peer);
    let reason =
        format!("no peer can provide the data (node 1 at {one} is empty itself; node 2 at {two} is empty itself)");
    assert!(message.contains(&reason), "{message}");
    assert!(message.contains("meshstore recover node"), "{message}");
}

/// strace, attached to a running process, and stopped when this is dropped.
struct Strace(Child);

impl Strace {
    /// Makes all system calls of this name on this file fail.
    fn fail(process: u32, call: &str, path: &Path) -> Self {
        let inject = format!("inject={call}:error=EIO");
        let mut strace = Command::new("strace");
        strace.args(["-f", "-q", "-e", &format!("trace={call}"), "-e", &inject, "-P"]).arg(path);
        strace.args(["-p", &process.to_string()]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Self(strace.spawn().unwrap())
    }
}

impl Drop for Strace {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::INT);
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_real_sync_failure_ends_the_process_and_the_other_nodes_continue() {
    if let Some(reason) = strace_unavailable() {
        return skip(&reason);
    }
    let mut cluster = Cluster::start(3, EAGER).await;
    let mut load = Load::start(&cluster, BYTES);
    load.more(100).await;
    for index in [false, true] {
        let id = cluster.follower().await;
        let node = cluster.node(id);
        until("an index", async || node.metric("flushed_index").await.filter(|flushed| *flushed > 0)).await;
        node.verified().await;
        let (path, call) = if index {
            let directory = fs::read_dir(node.data.join("storage")).unwrap().map(|entry| entry.unwrap().path());
            let mut found: Vec<_> = directory.filter(|path| path.is_dir()).collect();
            (found.pop().unwrap().join("db"), "fsync")
        } else {
            (files(&node.data.join("mesh_consensus_log"), ".log").pop().unwrap(), "fdatasync")
        };
        let strace = Strace::fail(node.process_id(), call, &path);
        assert_eq!(node.exit().await.code(), Some(1));
        drop(strace);
        let log = node.log();
        let message =
            log.lines().rev().find_map(|line| line.strip_prefix("error: ")).unwrap_or_else(|| panic!("{log}"));
        assert!(message.contains(path.to_str().unwrap()) && message.contains("sync"), "{message}");
        load.more(100).await;
        let node = cluster.node(id);
        node.start();
        node.ready().await;
    }
    let ledger = load.finish().await;
    verify_data(&cluster, &ledger, BYTES).await;
}
