//! Follows the runbooks of `docs/guides/runbooks` step by step.

use std::process::{Command, Stdio};

use meshstore::client::{Declaration, DocumentRetention, Documents, IndexState};
use meshstore_api::error::Cause;
use meshstore_test_support::processes::{Cluster, Settings, binary, http_get, json as answered, run, until};
use serde_json::json;

use crate::cluster::disks::full_disk::{self, short};

/// Runs a command from the documentation, or one that another command suggested, in a shell.
fn suggested(cluster: &Cluster, command: &str) {
    let path = format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).env("PATH", path).env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(","));
    let output = shell.stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

async fn insert(events: &Documents, count: usize, bytes: usize) {
    let text = "x".repeat(bytes);
    for part in (0..count).collect::<Vec<_>>().chunks(500) {
        events
            .insert_many(
                part.iter()
                    .map(|n| json!({"customer_id": format!("customer-{}", n / 3), "at": "2020-05-01", "text": text})),
            )
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_queries() {
    let mut cluster = Cluster::new(3, Settings::default());
    // With this limit, every call counts as slow.
    cluster.nodes.iter_mut().for_each(|node| node.flags = &["--slow-call", "0s"]);
    cluster.start_all().await;
    let orders = cluster.client().broker("shop").collection("orders");
    orders.declare(Declaration::new()).await.unwrap();
    insert(&orders, 3_000, 10).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let filter = json!({"customer_id": "customer-777"});
    let node = cluster.node(leader);
    assert_eq!(node.pinned().broker("shop").collection("orders").find(&filter).unwrap().all().await.unwrap().len(), 3);
    let passed_on = cluster.node(follower).pinned().broker("shop").collection("orders");
    passed_on.update(&filter, &json!({"$set": {"seen": true}})).await.unwrap();

    // Symptoms.
    let node = cluster.node(leader);
    let find = r#"query="find shop.orders {\"customer_id\":?} sort=: 3000 examined for 3, by all documents""#;
    until("the line of a slow call", async || {
        let log = node.log();
        log.lines().find(|line| line.contains("a slow call") && line.contains(find)).map(drop)
    })
    .await;
    let update = r#"query="update shop.orders {\"customer_id\":?}"#;
    let log = node.log();
    assert!(log.lines().any(|line| line.contains("a slow query for another node") && line.contains(update)), "{log}");
    assert!(!log.contains("customer-777"), "what was asked for is nobody's business");
    let (_, metrics) = http_get(&node.http, "/metrics").await.unwrap();
    assert!(metrics.contains("meshstore_call_seconds_count{method=\"Broker/Find\"}"), "{metrics}");

    // Remedy.
    let endpoints = cluster.endpoints().join(",");
    let analyze = || answered(&["--endpoints", &endpoints, "data", "analyze"]);
    let analysis = analyze();
    assert_eq!(analysis["nodes"], 3, "{analysis}");
    let suggestion = &analysis["suggestions"][0];
    assert_eq!(
        suggestion["what"],
        "declare an index on shop.orders.customer_id: 2 calls went through all 3,000 documents"
    );
    suggested(&cluster, suggestion["command"].as_str().unwrap());
    until("the index to be built", async || {
        let indexes = orders.show().await.ok()?.indexes;
        indexes.iter().all(|index| index.state == IndexState::Ready).then_some(())
    })
    .await;
    let explanation = orders.find(&filter).unwrap().explain().await.unwrap().explanation;
    assert_eq!(explanation.values_examined, 3, "{explanation:?}");
    let analysis = analyze();
    assert_eq!(analysis["suggestions"], json!([]), "{analysis}");
    assert_eq!(analysis["unused_indexes"], json!([]), "{analysis}");
}

#[tokio::test(flavor = "multi_thread")]
async fn out_of_space() {
    let Some((mounts, cluster)) = full_disk::cluster(1).await else { return };
    let broker = cluster.client().broker("shop");
    let events = broker.collection("events");
    events.declare(Declaration::new()).await.unwrap();
    insert(&events, 5_000, 1_000).await;
    let node = &cluster.nodes[0];
    // Uses the retention once before the disk is full, so that all members are known to support it.
    let year = DocumentRetention { after_ms: 365 * 86_400_000, ..DocumentRetention::default() };
    events.set_retention(year).await.unwrap();
    events.clear_retention().await.unwrap();
    mounts[0].leave(100);

    // Symptoms.
    full_disk::status_where(&cluster, 1, "the alarm", short).await;
    assert_eq!(events.insert(&json!({})).await.unwrap_err().cause(), Cause::DiskFull);
    assert_eq!(node.metric("disk_alarm").await, Some(1));
    let (code, body) = http_get(&node.http, "/readyz").await.unwrap();
    assert!(code == 200 && body.contains("refused"), "{body}");
    let endpoints = cluster.endpoints().join(",");
    let (_, out, _) = run(&["--endpoints", &endpoints, "status"]);
    assert!(out.contains("ALARM node 1: short of disk space"), "{out}");

    // Remedy.
    let analysis = answered(&["--endpoints", &endpoints, "data", "analyze"]);
    assert_eq!(analysis["collections"][0]["documents"], 5_000, "{analysis}");
    suggested(&cluster, "meshstore data retention set shop.events --after 90d --field at");
    until("the documents to go", async || events.retention().await.ok().filter(|after| after.deleted == 5_000)).await;
    assert_eq!(events.count(&json!({})).await.unwrap(), 0);
    mounts[0].relieve();
    until("writes to be taken again", async || events.insert(&json!({"at": "2999-01-01"})).await.ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_lost() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let client = cluster.client();
    let leader = cluster.leader().await;
    let other = leader % 3 + 1;
    let endpoints = cluster.endpoints().join(",");
    client.state().put("before", "1").await.unwrap();
    // One of three nodes is down: nothing is lost, and writes continue.
    cluster.node(leader).kill();
    client.state().put("meanwhile", "1").await.unwrap();
    let (_, out, _) = run(&["--endpoints", &endpoints, "status"]);
    assert!(out.lines().any(|line| line.contains("does not respond") || line.contains("unreachable")), "{out}");
    // Two of three nodes are down: writes wait, and their errors say whether they may have been executed.
    cluster.node(other).kill();
    let last = cluster.nodes.iter().map(|node| node.id).find(|id| ![leader, other].contains(id)).unwrap();
    let http = cluster.node(last).http.clone();
    let not_ready =
        async || http_get(&http, "/readyz").await.filter(|(code, body)| *code == 503 && body.contains("not ready"));
    until("the node to say that it is not ready", not_ready).await;
    assert_eq!(http_get(&http, "/livez").await.unwrap().0, 200);
    let (code, _, err) = run(&["--endpoints", &endpoints, "--timeout", "1s", "state", "put", "waits", "1"]);
    assert!(code != 0 && !err.is_empty(), "{err}");
    let (_, old, _) = run(&["--endpoints", &endpoints, "--read", "stale:5m", "state", "get", "before"]);
    assert!(old.contains("value    1"), "who may read what is old is answered: {old}");
    // When one node returns, everything works again.
    cluster.node(other).start();
    cluster.node(other).ready().await;
    client.state().put("after", "1").await.unwrap();
    for key in ["before", "meanwhile", "after"] {
        assert_eq!(client.state().get(key).await.unwrap().value, "1", "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupted_data() {
    let mut cluster = Cluster::start(1, Settings::default()).await;
    let orders = cluster.client().broker("shop").collection("orders");
    orders.declare(Declaration::new()).await.unwrap();
    orders.insert_many([json!({"_id": "good", "n": 1}), json!({"_id": "bad", "n": "one"})]).await.unwrap();
    let home = tempfile::tempdir().unwrap();
    let endpoints = cluster.endpoints().join(",");
    let backup = home.path().join("before.backup");
    let backup = backup.to_str().unwrap();
    assert_eq!(run(&["--endpoints", &endpoints, "backup", "create", backup]).0, 0);

    // Wrong data: `validate` names invalid documents, and the earlier ones can be extracted from the backup.
    orders.declare(Declaration::new().schema(&json!({"fields": {"n": {"type": "integer"}}}))).await.unwrap();
    let data = ["--endpoints", &endpoints, "data", "--service", "shop"];
    let (code, out, _) = run(&[&data[..], &["validate"]].concat());
    assert!(code == 5 && out.contains("bad") && !out.contains("good"), "{out}");
    orders.delete(&json!({"_id": "good"})).await.unwrap();
    let extract = ["--endpoints", &endpoints, "backup", "extract", backup, "--collection", "shop.orders"];
    let (_, out, _) = run(&[&extract[..], &["--diff"]].concat());
    assert!(out.contains("good"), "{out}");
    assert_eq!(run(&[&extract[..], &["--to", "shop.before"]].concat()).0, 0);
    assert_eq!(cluster.client().broker("shop").collection("before").count(&json!({})).await.unwrap(), 2);

    // A damaged file: `verify` finds it while the node is stopped, and the node names the file and the offset when it starts.
    assert!(cluster.node(1).terminate().await.success());
    let directory = cluster.nodes[0].data.to_str().unwrap().to_owned();
    assert_eq!(run(&["verify", &directory]).0, 0);
    let log = std::fs::read_dir(cluster.nodes[0].data.join("mesh_consensus_log")).unwrap();
    let segment = log.map(|entry| entry.unwrap().path()).min().unwrap();
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    let (code, out, err) = run(&["verify", &directory]);
    assert!(code != 0 && format!("{out}{err}").contains("damaged at offset"), "{out}{err}");
    assert!(cluster.nodes[0].refusal(1).await.contains("damaged at offset"));
}
