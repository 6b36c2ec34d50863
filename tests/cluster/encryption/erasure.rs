//! After an erasure, no file contains the deleted data, and all other data is unchanged.

use std::fs;

use meshstore_test_support::{
    keys::KeyFile,
    processes::{Cluster, EAGER, Node, Settings, http_get, until},
};
use serde_json::Value;

use super::{
    configure, expect, key_file_line,
    marks::{self, Found, mark},
    start, succeed,
};
use crate::cluster::support::{
    load::Load,
    verify::{settle, verify_data},
};

async fn revision(cluster: &Cluster) -> u64 {
    cluster.client().state().put("tick", "").await.unwrap().revision
}

async fn erase_every_surface(keys: Option<&KeyFile>) {
    let mut cluster = Cluster::new(3, EAGER);
    configure(&cluster, keys.map(key_file_line).as_deref());
    cluster.nodes.iter_mut().for_each(|node| node.log_level = "meshstore=trace,info");
    cluster.start_all().await;
    marks::write_all(&cluster).await;
    succeed(&cluster, &format!("m state put {} {}; m state put live {1}", mark("key"), mark("live")));
    settle(&cluster).await;
    assert!(cluster.node(3).terminate().await.success());
    let all = marks::all_names().into_iter().chain(["key".into(), "live".into()]);
    Found::within(&cluster.nodes[2].data, keys).assert_only(all);
    marks::delete_all(&cluster);
    succeed(&cluster, &format!("m state delete {}; m erase --confirm --audit --no-wait", mark("key")));
    let client = cluster.client();
    let only_3_is_left = async || client.cluster().erasure().await.ok().filter(|erasure| erasure.pending_nodes == [3]);
    until("the running nodes to finish", only_3_is_left).await;
    expect(&cluster, "m erase --status", 5, "node 3 does not respond");
    cluster.start_all().await;
    wait_until_complete(&cluster).await;
    cluster.kill_all();
    for node in &cluster.nodes {
        Found::within(&node.data, keys).assert_only(["live"]);
        assert_no_mark_in_log(node);
    }
    cluster.start_all().await;
    settle(&cluster).await;
    expect(&cluster, "m erase --status", 0, "is gone from every node");
    expect(&cluster, "m doc get hr.staff s --raw", 0, r#"{"_id":"s","name":"Ada"}"#);
    expect(&cluster, "m kv get k -n v --raw", 0, "2");
    expect(&cluster, "m mesh nodes lab", 0, "first");
    expect(&cluster, "m audit verify; m audit list --operation erase", 0, "erase");
}

#[track_caller]
fn assert_no_mark_in_log(node: &Node) {
    let log = node.log();
    // Searches for the prefix of a marker, both as text and as a list of bytes.
    assert_eq!(log.lines().find(|line| line.contains("zqx") || line.contains("122, 113, 120")), None);
}

async fn wait_until_complete(cluster: &Cluster) {
    let client = cluster.client();
    until("the erasure", async || client.cluster().erasure().await.ok().filter(|erasure| erasure.stage.is_empty()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_file_contains_erased_data() {
    erase_every_surface(None).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn erased_data_cannot_be_recovered_with_the_encryption_keys() {
    erase_every_surface(Some(&KeyFile::generate())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn erasure_resumes_after_a_kill_and_loses_no_write() {
    let mut cluster = start(3, EAGER, None).await;
    let mut load = Load::start(&cluster, 200);
    succeed(&cluster, &format!("m config save c '\"{}\"'; m config delete c", mark("config")));
    succeed(&cluster, "m erase --confirm --keep audit --no-wait");
    for _ in 0..2 {
        load.more(300).await;
        cluster.kill_all();
        cluster.start_all().await;
    }
    wait_until_complete(&cluster).await;
    verify_data(&cluster, &load.finish().await, 200).await;
    cluster.kill_all();
    cluster.nodes.iter().for_each(|node| Found::within(&node.data, None).assert_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_of_erased_history_fail_and_reads_of_retained_history_succeed() {
    let cluster = start(1, Settings::default(), None).await;
    let prepare = "m history keep config --max-age 1d; m history keep route --max-age 1d
        m kv namespace create erased --history 5; m kv namespace create kept --history 5
        m mesh seed lab first --address 10.0.0.1 --join open";
    let write = |value: u32| {
        let script = "m config save c $V; m route save r $V; m kv set k $V -n erased; m kv set k $V -n kept
            m mesh change-node first --address 10.0.0.$V";
        succeed(&cluster, &format!("V={value}; {script}"));
    };
    succeed(&cluster, prepare);
    write(111);
    let before = revision(&cluster).await;
    write(122);
    expect(&cluster, "m erase --confirm --keep namespace:absent", 3, "absent");
    expect(
        &cluster,
        "m erase --confirm --audit --keep route --keep namespace:kept",
        0,
        "the past of route, which was kept",
    );
    let after = revision(&cluster).await;
    write(133);
    for (read, reason) in [
        ("config get c --at", "no longer readable"),
        ("kv get k -n erased --as-of", "was erased"),
        ("mesh diff", "was erased"),
    ] {
        expect(&cluster, &format!("! m {read} {before}"), 0, reason);
        expect(&cluster, &format!("m {read} {after}"), 0, "122");
    }
    for read in ["route get r --at", "kv get k -n kept --as-of"] {
        expect(&cluster, &format!("m {read} {before}"), 0, "111");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_deletes_the_audit_trail_or_was_told_to_keep_it() {
    let cluster = start(1, Settings::default(), None).await;
    let script = r#"m broker declare shop.users; m doc insert shop.users '{"mail": "ada@example.org"}'
        m doc find shop.users '{"mail": "ada@example.org"}'; m doc delete shop.users '{"mail": "ada@example.org"}'"#;
    succeed(&cluster, script);
    for undecided in ["", "--audit --keep audit"] {
        expect(&cluster, &format!("m erase --confirm {undecided}"), 2, "--keep audit");
    }
    expect(&cluster, "m erase --status", 5, "has had no erasure");
    expect(&cluster, "m erase --confirm --keep audit", 0, "the audit trail, which was kept");
    assert_eq!(succeed(&cluster, "m audit list --all").matches("ada@example.org").count(), 2);
    succeed(&cluster, "m erase --confirm --audit");
    assert!(!succeed(&cluster, "m audit list --all").contains("ada@example.org"));
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_lists_the_backups_that_still_have_the_data() {
    let cluster =
        start(1, Settings { storage: "", raft: "[backup]\nplace = 'scheduled'\ntrial_every = 0\n" }, None).await;
    succeed(
        &cluster,
        "m state put s value; mkdir -p scheduled manual
        for to in scheduled manual manual/own.backup; do m backup create $to; done; m state delete s",
    );
    let named = |script: &str| serde_json::from_str::<Value>(&succeed(&cluster, script)).unwrap()["backups"].clone();
    let before = named("m erase --confirm --keep audit --backups manual --json 2>/dev/null");
    assert!(
        ["scheduled/2", "manual/2", "manual/own.backup"].iter().all(|place| before.to_string().contains(place)),
        "{before}"
    );
    succeed(&cluster, "m backup create scheduled; m backup create manual");
    assert_eq!(named("m erase --status --backups manual --json"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_is_incomplete_while_data_is_set_aside() {
    let cluster = start(1, Settings::default(), None).await;
    let set_aside = cluster.nodes[0].data.join("set-aside-1");
    fs::create_dir(&set_aside).unwrap();
    succeed(&cluster, "m erase --confirm --keep audit --no-wait");
    until("the rewrite", async || cluster.nodes[0].log().contains("rewrote all files").then_some(())).await;
    expect(&cluster, "m erase --status", 5, "waiting for you to remove");
    expect(&cluster, "m doctor --json || true", 0, "is not erased yet");
    expect(&cluster, "m status", 0, "an erasure is not complete: waiting for node 1");
    let is_pending = async || {
        let (_, metrics) = http_get(&cluster.nodes[0].http, "/metrics").await.unwrap();
        !metrics.contains("\nmeshstore_erasure_pending_seconds 0\n")
    };
    assert!(is_pending().await);
    fs::remove_dir(set_aside).unwrap();
    wait_until_complete(&cluster).await;
    assert!(!expect(&cluster, "m doctor --json || true", 0, "members").contains("erasure"));
    assert!(!succeed(&cluster, "m status").contains("an erasure") && !is_pending().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_waits_for_a_transaction_that_can_still_read_the_data() {
    let cluster = start(1, Settings::default(), None).await;
    succeed(&cluster, "m kv set k 1; m kv begin --open 2m >open; m kv get k --transaction $(cat open); m kv delete k");
    succeed(&cluster, "m erase --confirm --keep audit --no-wait");
    let client = cluster.client();
    let waits = async || {
        client.cluster().erasure().await.ok().filter(|erasure| erasure.node_stage.contains("transactions are open for"))
    };
    until("the erasure to wait", waits).await;
    succeed(&cluster, "m kv rollback $(cat open)");
    wait_until_complete(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mesh_still_has_to_converge_and_is_replayed_in_order() {
    let cluster = start(1, Settings::default(), None).await;
    let prepare = "m mesh seed lab first --address 10.0.0.1 --join open; m mesh join lab second --address 10.0.0.2
        m mesh change lab --description new";
    succeed(&cluster, prepare);
    succeed(
        &cluster,
        &format!("m mesh report first {}; m mesh evict lab second --reason broken", revision(&cluster).await),
    );
    let behind =
        || expect(&cluster, "m mesh converged lab --within 1s 2>&1 | grep -o 'not applied revision [0-9]*'", 0, "");
    let before = behind();
    succeed(&cluster, "m erase --confirm --keep audit");
    assert_eq!(behind(), before);
    let replayed = succeed(&cluster, "m watch topology --after 0 --count 1");
    assert!(replayed.find("mesh lab").unwrap() < replayed.find("node first").unwrap(), "{replayed}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_cursor_in_continuous_use_does_not_block_erasure() {
    let cluster = start(1, Settings::default(), None).await;
    let first = succeed(&cluster, "m kv set a 1 >/dev/null; m kv set b 1 >/dev/null; m kv list --limit 1 --json");
    let next =
        format!("m kv list --limit 1 --cursor {}", serde_json::from_str::<Value>(&first).unwrap()["next_cursor"]);
    succeed(&cluster, "m kv delete b; m erase --confirm --keep audit --no-wait");
    let client = cluster.client();
    let waits = async || client.cluster().erasure().await.ok().filter(|erasure| erasure.node_stage.contains("cursors"));
    until("the erasure to wait", waits).await;
    succeed(&cluster, &next);
    expect(
        &cluster,
        &format!("for _ in $(seq 150); do {next} || exit 0; sleep 1; done; exit 9"),
        0,
        "no longer readable",
    );
    wait_until_complete(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn errors_are_logged_without_the_data() {
    let mut cluster = Cluster::new(1, Settings::default());
    cluster.node(1).log_level = "trace";
    cluster.start_all().await;
    let script = r#"m broker declare shop.loose --schema '{"level": "warn", "fields": {"n": {"type": "integer"}}}'
        m doc insert shop.loose '{"_id": "MARK", "n": "MARK"}'
        m broker declare shop.users; m doc insert shop.users '{"_id": "MARK", "n": 1}'; m doc insert shop.users '{"n": 1}'
        m broker declare shop.users --index 'n unique' || true
        mkdir migrations; echo '{up: [{createCollection: {name: staff}}], down: []}' >migrations/0001_staff.yaml
        m data migrate --service hr; m doc insert hr.staff '{"_id": "MARK", "n": 1}'; m doc insert hr.staff '{"n": 1}'
        echo '{up: [{addIndex: {collection: staff, fields: [n], name: n, unique: true}}], down: []}' >migrations/0002_n.yaml
        m data migrate --service hr || true
        m message retention set MARK --max-count 1; m message store --from a --to MARK 1; m message store --from a --to MARK 2
        m state put MARK MARK; m state get MARK-absent || true; m doc insert shop.users '{"_id": "MARK"}' || true"#;
    succeed(&cluster, &script.replace("MARK", &mark("log")));
    let node = &cluster.nodes[0];
    for line in ["does not match the schema", "an index cannot be built", "a migration failed", "no longer kept"] {
        until(line, async || node.log().contains(line).then_some(())).await;
    }
    // A backup forces a flush, so that the key reaches the index.
    succeed(&cluster, "m backup create flushed");
    assert!(cluster.node(1).terminate().await.success());
    cluster.start_all().await;
    cluster.nodes[0].verified().await;
    assert_no_mark_in_log(&cluster.nodes[0]);
}
