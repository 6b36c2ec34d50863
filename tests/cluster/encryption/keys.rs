//! Encryption is turned on and off, and keys are rotated, missing or wrong.

use std::sync::Arc;

use meshstore_node::{self as node, Faults, Parts};
use meshstore_platform::{
    Disk as _, Environment,
    config::{Config, Engine, Flags},
    disk::OpenMode,
};
use meshstore_test_support::{
    keys::KeyFile,
    processes::{Cluster, EAGER, Settings, assert_unchanged, contents, until},
    sim_disk::{Loss, SimDisk},
};

use super::{
    configure, expect, home, key_file_line,
    marks::{Found, mark},
    start, succeed,
};
use crate::cluster::support::{load::Load, verify::verify_data};

const BYTES: usize = 200;

async fn restart_one_by_one(cluster: &mut Cluster) {
    for id in 1..=cluster.nodes.len() as u64 {
        assert!(cluster.node(id).terminate().await.success());
        cluster.start_all().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn encryption_is_enabled_and_rotated_without_a_failed_write() {
    let mut cluster = start(3, EAGER, None).await;
    succeed(&cluster, &format!("m config save c '\"{}\"'", mark("config")));
    expect(&cluster, "m encryption rotate", 5, "node 1 has no [encryption]");
    let mut load = Load::start(&cluster, BYTES);
    load.more(300).await;
    let keys = KeyFile::generate();
    configure(&cluster, Some(&format!("key_command = ['cat', {:?}]", keys.path())));
    restart_one_by_one(&mut cluster).await;
    expect(&cluster, "m status", 0, "B unencrypted");
    expect(&cluster, "m doctor || true", 0, "run `meshstore encryption rotate`");
    assert!(cluster.nodes[0].metric("unencrypted_bytes").await > Some(0));
    succeed(&cluster, "m encryption rotate");
    assert_eq!(cluster.nodes[0].metric("unencrypted_bytes").await, Some(0));
    let id = keys.add_key();
    expect(&cluster, "m encryption rotate", 0, &format!("node 3 has all its files under the key {id}"));
    let ledger = load.finish().await;
    assert_eq!(ledger.failures(), []);
    cluster.kill_all();
    keys.drop_old_keys();
    for node in &cluster.nodes {
        Found::within(&node.data, None).assert_none();
        Found::within(&node.data, Some(&keys)).assert_only(["config"]);
    }
    cluster.start_all().await;
    verify_data(&cluster, &ledger, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn kills_during_rotations_lose_nothing() {
    let keys = KeyFile::generate();
    let mut cluster = start(3, EAGER, Some(&keys)).await;
    let mut load = Load::start(&cluster, BYTES);
    let mut rotate_to_last = String::new();
    for writes_before_kill in [0, 20, 100] {
        load.more(200).await;
        rotate_to_last = format!("m encryption rotate --key-id {}", keys.add_key());
        for node in &cluster.nodes {
            node.pinned().cluster().rotate_key().await.unwrap();
        }
        load.more(writes_before_kill).await;
        cluster.kill_all();
        cluster.start_all().await;
    }
    succeed(&cluster, &rotate_to_last);
    cluster.kill_all();
    keys.drop_old_keys();
    cluster.start_all().await;
    verify_data(&cluster, &load.finish().await, BYTES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_wrong_key_is_reported_and_changes_nothing() {
    let keys = KeyFile::generate();
    // Three nodes, so that the node has peers from which it could repair itself.
    let mut cluster = start(3, EAGER, Some(&keys)).await;
    succeed(&cluster, "m state put s value");
    until("a flush", async || cluster.nodes[0].metric("flushed_index").await.filter(|index| *index > 0)).await;
    cluster.node(1).kill();
    let before = contents(&cluster.nodes[0].data);
    let wrong = KeyFile::generate();
    let failing = format!("key_command = ['sh', '-c', 'cat $0; cat $0 >&2; exit 3', {:?}]", keys.path());
    cluster.node(1).log_level = "trace";
    for (table, part) in [
        (None, "but no key is given"),
        (Some(key_file_line(&wrong)), "add the missing key there"),
        (Some("key_file = 'absent'".into()), "absent cannot be read"),
        (Some(failing), "the key command sh has failed"),
    ] {
        configure(&cluster, table.as_deref());
        let message = cluster.node(1).refusal(1).await;
        assert!(message.contains(part), "{message}");
        let log = cluster.node(1).log();
        assert!(["damage", &keys.read(), &wrong.read()].iter().all(|text| !log.contains(text)), "{log}");
        assert_unchanged(&before, &cluster.nodes[0].data);
    }
    for command in ["verify", "recover plan --data"] {
        assert!(!expect(&cluster, &format!("m {command} node-1"), 1, "but no key is given").contains("damage"));
    }
    succeed(&cluster, &format!("m verify node-1 --key-file - <{:?}", keys.path()));
    assert_unchanged(&before, &cluster.nodes[0].data);
    configure(&cluster, Some(&key_file_line(&keys)));
    cluster.start_all().await;
    assert!(!cluster.node(1).log().contains(&keys.read()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_reports_a_lost_key_and_moves_to_a_new_one() {
    let keys = KeyFile::generate();
    let mut cluster = start(1, Settings::default(), Some(&keys)).await;
    succeed(&cluster, "m state put s value");
    assert_eq!(cluster.nodes[0].metric("key_missing").await, Some(0));
    keys.write("");
    until("the alarm", async || cluster.nodes[0].metric("key_missing").await.filter(|missing| *missing == 1)).await;
    expect(&cluster, "m status", 0, "ALARM node 1 could not start again: its keys cannot be read");
    expect(&cluster, "m encryption rotate", 5, "node 1 keeps its keys");
    let id = keys.add_key();
    expect(&cluster, "m doctor || true", 0, "node 1 could not start again");
    expect(&cluster, "m status", 0, "which is missing");
    expect(&cluster, "m encryption rotate", 0, &format!("all its files under the key {id}"));
    assert!(!succeed(&cluster, "m status").contains("ALARM node 1 could not"));
    cluster.kill_all();
    cluster.start_all().await;
    expect(&cluster, "m state get s", 0, "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_fails_until_the_new_key_is_the_first_on_every_node() {
    let keys = KeyFile::generate();
    let old = keys.read();
    let mut cluster = Cluster::new(2, Settings::default());
    let home = home(&cluster).to_owned();
    let copy_to = |node: u64, text: &str| std::fs::write(home.join(format!("keys-{node}")), text).unwrap();
    copy_to(1, &old);
    copy_to(2, &old);
    configure(&cluster, Some("key_file = 'keys-{node}'"));
    cluster.start_all().await;
    let id = keys.add_key();
    let rotate_to_it = format!("m encryption rotate --key-id {id}");
    expect(&cluster, "m encryption rotate", 5, "node 1 found no new key");
    expect(&cluster, &rotate_to_it, 5, "is not the first key of node 1");
    copy_to(1, &format!("{old}\n{}", keys.read()));
    expect(&cluster, "m encryption rotate", 5, "put the new one first");
    copy_to(1, &keys.read());
    expect(&cluster, "m encryption rotate", 5, "node 2 found no new key");
    // On the second attempt, node 1 has nothing to rotate either.
    expect(&cluster, "m encryption rotate", 5, "found no new key");
    copy_to(2, &keys.read());
    for command in ["m encryption rotate", &rotate_to_it] {
        expect(&cluster, command, 0, &format!("node 2 has all its files under the key {id}"));
    }
    // A rotation that misses all nodes, or node 2, must fail even though the keys of the previous rotation are still there.
    keys.add_key();
    expect(&cluster, "m encryption rotate", 5, "node 1 found no new key");
    copy_to(1, &keys.read());
    expect(&cluster, "m encryption rotate", 5, "node 2 found no new key");
}

#[tokio::test(flavor = "multi_thread")]
async fn appended_entries_survive_a_rotation() {
    let keys = KeyFile::generate();
    let mut cluster = start(1, Settings::default(), Some(&keys)).await;
    succeed(&cluster, r#"m log append '"before the rotation"'"#);
    succeed(&cluster, &format!("m encryption rotate --key-id {}", keys.add_key()));
    expect(&cluster, "m log list --all", 0, "before the rotation");
    cluster.kill_all();
    keys.drop_old_keys();
    cluster.start_all().await;
    expect(&cluster, "m log list --appended", 0, "before the rotation");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_creates_a_key_each_time_is_refused() {
    let mut cluster = Cluster::new(1, Settings::default());
    configure(&cluster, Some(&format!("key_command = [{:?}, 'encryption', 'new-key', '-']", cluster.nodes[0].binary)));
    assert!(cluster.node(1).refusal(1).await.contains("gives another key each time"));
}

#[tokio::test(flavor = "multi_thread")]
async fn encryption_can_be_disabled_again() {
    let keys = KeyFile::generate();
    let mut cluster = start(1, Settings::default(), Some(&keys)).await;
    succeed(&cluster, "m state put s value");
    configure(&cluster, Some(&(key_file_line(&keys) + "\non = false")));
    restart_one_by_one(&mut cluster).await;
    expect(&cluster, "m status", 0, "under old keys");
    succeed(&cluster, "m encryption rotate");
    configure(&cluster, None);
    restart_one_by_one(&mut cluster).await;
    expect(&cluster, "m state get s", 0, "value");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_keys_cannot_dump_core() {
    let cluster = start(1, Settings::default(), Some(&KeyFile::generate())).await;
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", cluster.nodes[0].process_id())).unwrap();
    let core = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).unwrap();
    assert_eq!(core.split_whitespace().collect::<Vec<_>>(), ["0", "0", "bytes"]);
}

/// An ordinary compaction removes files without a sync, and may leave nothing for a rotation to rewrite.
#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_brings_back_no_file_that_a_rotation_has_not_counted() {
    let cluster = Cluster::new(1, Settings::default());
    let keys = KeyFile::generate();
    configure(&cluster, Some(&key_file_line(&keys)));
    let data = &cluster.nodes[0].data;
    let flags = Flags { data_dir: Some(data.clone()), engine: Some(Engine::Memory), ..Flags::default() };
    let disk = SimDisk::new(1);
    disk.set_loss(Loss::Everything);
    let environment = Environment { disk: Arc::new(disk.clone()), ..Environment::real() };
    let calls = Box::new(|_: &_| tonic::service::Routes::default());
    let parts = Parts { environment, observer: None, faults: Faults::default(), calls };
    let running = node::start(parts, Config::load(&cluster.nodes[0].toml, &flags).unwrap()).await.unwrap();
    running.node.can_be_read().await.unwrap();

    let removed = data.join("storage/old.run");
    disk.open(&removed, OpenMode::Create).unwrap().sync().unwrap();
    disk.sync_dir(removed.parent().unwrap()).unwrap();
    disk.remove_file(&removed).unwrap();
    assert_eq!(running.node.rotate_key().await.unwrap().rotation, None);
    let after_power_cut = disk.fork();
    after_power_cut.crash();
    assert!(!after_power_cut.exists(&removed).unwrap());
    running.stop().await.unwrap();
}
