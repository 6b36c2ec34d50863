//! How each fault appears to a client. Faults that only add a delay use a delay of one hour, so that no test measures
//! time.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::TcpStream,
    process::Stdio,
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::{Declaration, ReadMode},
    proto::v1,
    testing::Cluster,
};
use meshstore_api::model::document::{FindAndUpdate, Modification};
use meshstore_platform::{Clock, clock::RealClock};
use meshstore_test_support::processes::{binary, run, until};
use prost::Message as _;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use serde_json::json;

use super::{node_status, start, status};

const HOUR: Duration = Duration::from_secs(3_600);

fn patient(cluster: &Cluster) -> Client {
    cluster.client().with_deadline(Duration::from_secs(60))
}

fn hasty(client: &Client) -> Client {
    client.clone().with_deadline(Duration::from_secs(1))
}

fn at(cluster: &Cluster, node: u64) -> Client {
    patient(cluster).pin(&cluster.endpoints()[node as usize - 1]).unwrap()
}

/// Sends a POST, and returns the raw response.
pub fn post(address: &str, path: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    let head = format!(
        "Host: {address}\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}",
        body.len()
    );
    stream.write_all(format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_paused_or_killed_is_replaced() {
    let cluster = start(&[]);
    let faults: [fn(&Cluster, u64); 3] = [Cluster::partition, Cluster::pause, Cluster::kill];
    for (round, fault) in faults.into_iter().enumerate() {
        let old = cluster.leader();
        fault(&cluster, old);
        assert_ne!(cluster.leader(), old);
        patient(&cluster).state().put("round", round.to_string()).await.unwrap();
        assert!(hasty(&at(&cluster, old)).state().get("round").await.is_err());
        cluster.heal();
        assert_eq!(at(&cluster, old).state().get("round").await.unwrap().value, round.to_string());
    }
}

/// A batch that begins and commits asks no quorum at first, and one that writes nothing has no commit that would.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_does_not_report_what_a_batch_has_found() {
    let cluster = start(&[]);
    let leader = cluster.leader();
    let client = at(&cluster, leader);
    let request = v1::DeleteStateRequest { key: "missing".into(), ..Default::default() }.encode_to_vec().into();
    let delete = v1::BatchCall { method: "/meshstore.v1.Mesh/DeleteState".into(), request, deferred: false };
    let batch = v1::BatchRequest { calls: vec![delete], commit: true, ..Default::default() }.encode_to_vec();
    let send =
        async |client: Client| client.call_encoded("/meshstore.v1.Transactions/Batch", batch.clone().into()).await;
    let response = v1::BatchResponse::decode(send(client.clone()).await.unwrap()).unwrap();
    assert!(response.failure.unwrap().message.contains("not found"));
    cluster.partition(leader);
    send(hasty(&client)).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_outlasts_a_restart() {
    let cluster = start(&[]);
    patient(&cluster).state().put("key", "value").await.unwrap();
    let before = status(&cluster)["nodes"][2]["pid"].clone();
    cluster.partition(3);
    cluster.restart(3);
    assert_ne!(status(&cluster)["nodes"][2]["pid"], before);
    let alone = at(&cluster, 3);
    alone.cluster().status(false).await.unwrap();
    assert!(hasty(&alone).state().get("key").await.is_err());
    cluster.heal();
    alone.state().get("key").await.unwrap();
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_cuts_off_a_single_client() {
    let cluster = start(&[]);
    let state = patient(&cluster).state();
    // A shell's child makes the connection, and only once it has been cut off.
    let mut site = std::process::Command::new("sh");
    site.args(["-c", r#"read go; "$0" --timeout 60s state put site back; exit $?"#]).arg(binary());
    site.env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(",")).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut site = site.spawn().unwrap();
    cluster.partition(format!("pid:{}", site.id()));
    assert_eq!(status(&cluster)["nodes"][0]["faults"], json!([format!("cut off from process {}", site.id())]));
    writeln!(site.stdin.take().unwrap()).unwrap();

    for number in 0..200 {
        state.put("others", number.to_string()).await.unwrap();
    }
    assert!(matches!(state.get("site").await, Err(Error::NotFound { .. })));
    cluster.heal();
    assert!(site.wait().unwrap().success());
    assert_eq!(state.get("site").await.unwrap().value, "back");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_responses_are_lost_still_executes_writes() {
    let cluster = start(&[]);
    let state = at(&cluster, 1).state();
    state.put("session", "is open").await.unwrap();
    cluster.partition_one_way(1, "clients");
    let write = tokio::spawn(async move { state.put("key", "value").await });
    let other = at(&cluster, 2).state();
    until("the write is executed", async || other.get("key").await.ok()).await;
    assert!(!write.is_finished());
    cluster.heal();
    write.await.unwrap().unwrap();
    assert_eq!(other.get("key").await.unwrap().version, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_links_disks_and_apply_delay_writes_until_healed() {
    let cluster = start(&["--nodes", "1"]);
    let client = patient(&cluster);
    let faults: [fn(&Cluster, u64, Duration); 3] = [Cluster::delay, Cluster::slow_disk, Cluster::lag];
    for fault in faults {
        client.state().put("key", "before").await.unwrap();
        fault(&cluster, 1, HOUR);
        assert!(hasty(&client).state().put("other", "during").await.is_err());
        cluster.heal();
    }
    client.state().put("key", "after").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn thin_or_lossy_links_and_a_hung_disk_delay_a_large_write_until_healed() {
    let cluster = start(&["--nodes", "1"]);
    for (command, shown) in [
        ("throttle clients 64kbit", "bandwidth 64kbit to clients"),
        ("drop-packets clients --larger-than 9000", "drops packets over 9000 bytes to clients"),
        ("hang-disk 1", "hung disk"),
    ] {
        let client = patient(&cluster);
        client.state().put("key", "before").await.unwrap();
        cluster.run(command.split(' '));
        assert_eq!(status(&cluster)["nodes"][0]["faults"], json!([shown]));
        assert_eq!(client.state().get("key").await.unwrap().value, "before");
        assert!(hasty(&client).state().put("large", vec![0; 500_000]).await.is_err(), "{command}");
        cluster.heal();
        client.state().put("large", vec![0; 500_000]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_cannot_catch_up_sends_readers_to_another_node() {
    let cluster = start(&[]);
    let leader = cluster.leader();
    let follower = leader % 3 + 1;
    cluster.run(["drop-packets", &follower.to_string(), "--larger-than", "1200"]);
    let written = at(&cluster, leader).state().put("large", vec![0; 5_000]).await.unwrap();
    let endpoint = &cluster.endpoints()[follower as usize - 1];
    for mode in [json!({"linearizable": true}), json!({"atLeastRevision": written.revision})] {
        let request = json!({"key": "large", "read": mode}).to_string();
        let read = || post(endpoint, "/meshstore.v1.Mesh/GetState", &request);
        until("the refusal", async || read().contains("has applied nothing for 4 s; try another node").then_some(()))
            .await;
    }
}

/// A client that knows only one follower, which forwards its writes.
async fn through_a_follower(cluster: &Cluster) -> Client {
    let client = at(cluster, cluster.leader() % 3 + 1);
    client.state().put("small", "value").await.unwrap();
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_leader_that_large_writes_do_not_reach_is_replaced() {
    let cluster = start(&[]);
    let client = through_a_follower(&cluster).await;
    let leader = cluster.leader();
    cluster.run(["drop-packets", "leader", "--larger-than", "1200"]);
    assert_ne!(client.state().put("large", vec![0; 5_000]).await.unwrap().leader_id, leader);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_leader_that_commits_but_does_not_apply_is_replaced() {
    let cluster = start(&[]);
    let state = patient(&cluster).state();
    let leader = state.put("before", "value").await.unwrap().leader_id;
    cluster.lag(leader, HOUR);
    assert_ne!(state.put("key", "value").await.unwrap().leader_id, leader);
    assert_eq!(state.get("key").await.unwrap().version, 1, "the retry was applied a second time");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn an_idle_leader_stays_if_all_nodes_lose_large_packets() {
    let cluster = start(&[]);
    let client = through_a_follower(&cluster).await.with_deadline(Duration::from_secs(15));
    let leader = cluster.leader();
    cluster.run(["drop-packets", "all", "--larger-than", "1200"]);
    client.state().put("large", vec![0; 5_000]).await.unwrap_err();
    assert_eq!(cluster.leader(), leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_disk_is_filled_by_writes() {
    let cluster = start(&["--nodes", "1"]);
    let client = patient(&cluster);
    cluster.run(["shrink-disk", "1", "--free-mib", "10"]);
    let free_bytes = async || client.cluster().status(false).await.unwrap().disk.unwrap().free_bytes;
    until("the node to see its disk", async || (free_bytes().await <= 26 << 20).then_some(())).await;
    let mut value = vec![0; 500_000];
    let mut rng = StdRng::seed_from_u64(1);
    let mut refusal = None;
    for key in 0..100 {
        rng.fill_bytes(&mut value);
        refusal = client.state().put(&key.to_string(), value.clone()).await.err();
        if refusal.is_some() {
            break;
        }
        // The reserve must last until free space is measured again.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(matches!(refusal, Some(Error::ResourceExhausted { .. })), "{refusal:?}");
    cluster.heal();
    client.state().put("more", value).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_node_serves_stale_reads() {
    let cluster = start(&[]);
    let alone = at(&cluster, 3);
    alone.state().put("key", "old").await.unwrap();
    alone.state().get("key").await.unwrap();
    let stale = alone.with_read(ReadMode::Stale(Duration::from_secs(300))).state();
    stale.get("key").await.unwrap();
    cluster.partition_between(3, "1,2");
    at(&cluster, 1).state().put("key", "new").await.unwrap();
    assert_eq!(stale.get("key").await.unwrap().value, "old");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_writes_but_not_deletes() {
    let cluster = start(&[]);
    let state = patient(&cluster).state();
    state.put("key", "value").await.unwrap();
    cluster.fill_disk("all");
    assert!(matches!(state.put("more", "value").await, Err(Error::ResourceExhausted { .. })));
    state.delete("key").await.unwrap();
    cluster.heal();
    state.put("more", "value").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn status_and_doctor_name_a_follower_whose_disk_hangs() {
    let cluster = start(&[]);
    let follower = cluster.leader() % 3 + 1;
    cluster.slow_disk(follower, HOUR);
    patient(&cluster).state().put("key", "value").await.unwrap();
    let behind = format!("node {follower} does not catch up");
    let report =
        until("the leader's alarm", async || Some(node_status(&cluster)).filter(|text| text.contains(&behind))).await;
    assert!(report.contains(&format!("node {follower} makes no progress: the disk does not respond")), "{report}");
    let (code, findings, _) = run(&["--endpoints", &cluster.endpoints().join(","), "doctor"]);
    assert!(code == 5 && findings.contains(&behind), "{findings}");
    cluster.heal();
    until("the alarms to end", async || (!node_status(&cluster).contains("ALARM")).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skewed_leader_stamps_its_time() {
    let cluster = start(&["--nodes", "1"]);
    cluster.skew("leader", 2 * 86_400_000);
    let state = patient(&cluster).state();
    state.put("key", "value").await.unwrap();
    assert!(state.get("key").await.unwrap().updated_at_ms > RealClock.wall_ms() + 86_400_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_dropped_at_every_edge() {
    let cluster = start(&["--nodes", "1"]);
    let node = &cluster.endpoints()[0];
    cluster.drop_answers("all", 100);
    assert_eq!(post(node, "/meshstore.v1.Mesh/PutState", r#"{"key": "a", "value": "MQ=="}"#), "");
    assert!(post(node, "/meshstore.v1.Mesh/GetState", r#"{"key": "a"}"#).contains("MQ=="));
    assert!(post(node, "/meshstore.v1.Mesh/PutState", r#"{"key": ""}"#).contains("invalid_argument"));
    assert_eq!(post(node, "/v3/kv/put", r#"{"key": "YQ==", "value": "Mg=="}"#), "");
    assert!(post(node, "/v3/kv/range", r#"{"key": "YQ=="}"#).contains("Mg=="));

    cluster.drop_answers("all", 30);
    for (key, streaming) in [("multiplexed", true), ("plain", false)] {
        let state =
            cluster.builder().streaming(streaming).deadline(Duration::from_secs(60)).connect_lazy().unwrap().state();
        for _ in 0..20 {
            state.put(key, "value").await.unwrap();
        }
        assert_eq!(state.get(key).await.unwrap().version, 20);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sums_and_random_ids_are_those_of_the_attempt_that_was_applied() {
    let cluster = start(&[]);
    let client = patient(&cluster);
    let counters = client.kv("counters");
    let tickets = client.broker("shop").collection("tickets");
    let schema = r#"{"primaryKey": "id", "fields": {"id": {"type": "uuid", "default": "random"}}}"#;
    tickets.declare(Declaration { schema: Some(schema.into()), ..Declaration::default() }).await.unwrap();
    counters.increment("sold", 0, Some(HOUR)).await.unwrap();

    cluster.drop_answers("all", 30);
    for sum in 1..=20 {
        if sum == 10 {
            cluster.kill("leader");
        }
        assert_eq!(counters.increment("sold", 1, Some(9 * HOUR)).await.unwrap(), sum);
        let id = tickets.insert(&json!({ "number": sum })).await.unwrap();
        assert_eq!(tickets.count(&json!({ "id": id, "number": sum })).await.unwrap(), 1);
    }
    cluster.kill("all");
    cluster.heal();
    assert_eq!(tickets.count(&json!({})).await.unwrap(), 20);
    assert!(counters.time_to_live("sold").await.unwrap().is_some_and(|ttl| ttl <= HOUR));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_results_survive_lost_responses_and_are_deleted_once_confirmed() {
    let cluster = start(&["--nodes", "1"]);
    let client = patient(&cluster);
    let jobs = client.broker("shop").collection("jobs");
    jobs.declare(Declaration::default()).await.unwrap();
    jobs.insert_many(&vec![json!({ "taken": 0, "text": "x".repeat(5_000) }); 10]).await.unwrap();
    let stored_results = async || {
        let keyspaces = client.cluster().status(false).await.unwrap().keyspaces;
        keyspaces.iter().find(|keyspace| keyspace.name == "session_results").map_or(0, |keyspace| keyspace.records)
    };

    cluster.drop_answers("all", 50);
    let filter = json!({ "taken": 0 }).to_string();
    let update = json!({ "$inc": { "taken": 1 } }).to_string();
    let modification = Modification { filter, update, ..Modification::default() };
    let take = FindAndUpdate { modification, ..FindAndUpdate::default() };
    let mut ids = BTreeSet::new();
    while let Some(job) = jobs.find_and_update(take.clone()).await.unwrap() {
        assert!(ids.insert(job.id));
        assert!(stored_results().await > 0);
    }
    assert_eq!((ids.len(), jobs.count(&json!({ "taken": 1 })).await.unwrap()), (10, 10));
    // A no-op write does not reach the log, so only a real write confirms the stored results.
    client.state().put("key", "value").await.unwrap();
    until("the results to be deleted", async || (stored_results().await == 0).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_added_and_removed_under_tls() {
    let cluster = start(&["--tls"]);
    patient(&cluster).state().put("key", "value").await.unwrap();
    let plain = Client::builder().endpoints(cluster.endpoints()).connect_lazy().unwrap();
    assert!(hasty(&plain).state().get("key").await.is_err());
    assert_eq!(cluster.add(), 4);
    cluster.remove("leader");
    assert_eq!(cluster.endpoints().len(), 3);
    cluster.kill("all");
    cluster.heal();
    assert_eq!(patient(&cluster).state().get("key").await.unwrap().value, "value");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_is_applied_once_under_chaos() {
    let cluster = start(&[]);
    let state = patient(&cluster).state();
    let chaos = cluster.chaos(7);
    let mut writes = 0;
    while cluster.run(["timeline"]).matches("ended all faults").count() < 3 {
        state.put("key", "value").await.unwrap();
        writes += 1;
    }
    drop(chaos);
    assert!(status(&cluster)["chaos_seed"].is_null());
    assert_eq!(state.get("key").await.unwrap().version, writes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_is_enough_for_the_first_use_of_a_feature() {
    let cluster = start(&[]);
    cluster.kill("all");
    cluster.restart("1,2");
    let mailbox = patient(&cluster).mailbox("a");
    mailbox.send("a", "hello").await.unwrap();
    assert_eq!(mailbox.next().await.unwrap().message().content, "hello");
}

#[test]
fn a_new_node_joins_the_partition_of_the_leader() {
    let cluster = start(&["--nodes", "1"]);
    cluster.partition("clients");
    cluster.add();
    assert_eq!(status(&cluster)["nodes"][1]["faults"][0], "cut off from the clients");
}
