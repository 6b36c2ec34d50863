//! Rolling upgrades, with nodes of two versions in one cluster. The tests that need the binary of an earlier release
//! are run by `scripts/upgrade`, which builds it.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::Retention,
    proto::v1::{PutStateRequest, mesh_client::MeshClient},
};
use meshstore_api::model::features;
use meshstore_etcd::wire::{PutRequest, PutResponse, path};
use meshstore_test_support::processes::{Cluster, EAGER, Settings, binary, run, until};
use tonic::{Request, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use crate::cluster::support::{load::Load, verify::verify_data};

/// Log message of a node after all members have reported their feature level.
const ALL_REPORTED: &str = "every member supports the features of this program";
/// The feature levels of 221b1da, 2c66961 and a2701bd.
const FIRST_RELEASE_LEVEL: u32 = features::DATA_LAYER;
const SECOND_RELEASE_LEVEL: u32 = features::ETCD;
const LAST_RELEASE_LEVEL: u32 = features::ERASURE;
const RULE: Retention = Retention { max_age_ms: None, max_count: Some(1_000_000) };

/// The binary of a release, from the variable that `scripts/upgrade` sets.
fn release(variable: &str) -> PathBuf {
    std::env::var_os(variable).unwrap_or_else(|| panic!("{variable} is not set; run scripts/upgrade")).into()
}

/// Writes through etcd's API at node 1, which needs a feature level that the first release lacks.
async fn put_through_etcd(cluster: &Cluster) -> Result<PutResponse, Status> {
    let endpoint = Channel::from_shared(format!("http://{}", cluster.nodes[0].client)).unwrap();
    let mut grpc = Grpc::new(endpoint.connect().await.unwrap());
    grpc.ready().await.unwrap();
    let request = Request::new(PutRequest { key: "key".into(), ..PutRequest::default() });
    Ok(grpc.unary(request, path::PUT.parse().unwrap(), ProstCodec::default()).await?.into_inner())
}

/// The first use of a new feature needs only a majority if all members have reported their feature level before, even to
/// another node, and before a restart.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_use_of_a_feature_needs_only_a_majority() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    for node in &cluster.nodes {
        until("all members to report their feature level", async || node.log().contains(ALL_REPORTED).then_some(()))
            .await;
    }
    // Node 2 must learn the feature levels from node 1, which must have persisted them.
    let saved = cluster.node(1).data.join("MEMBER_LEVELS");
    let has_both = async || std::fs::read_to_string(&saved).ok().filter(|levels| levels.matches(';').count() == 2);
    until("node 1 to save the levels", has_both).await;
    cluster.kill_all();
    cluster.node(2).forget_member_levels();
    cluster.node(1).start();
    cluster.node(2).start();
    cluster.node(2).ready().await;
    cluster.client().cluster().transfer_leadership(2).await.unwrap();
    cluster.client().retention().set(Some("n1"), RULE).await.unwrap();
}

/// If a member has not reported its feature level yet, the first use of a new feature waits for it, and the error of the client
/// names that member, even if its last attempt got no response.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_use_of_a_feature_waits_for_a_member_of_unknown_level() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let silent = cluster.follower().await;
    cluster.node(silent).pause();
    for id in (1..=3).filter(|id| *id != silent) {
        cluster.node(id).kill();
        cluster.node(id).forget_member_levels();
    }
    for id in (1..=3).filter(|id| *id != silent) {
        cluster.node(id).start();
    }
    cluster.leader().await;
    let client = Client::builder().endpoints(cluster.endpoints()).deadline(Duration::from_secs(8)).connect_lazy();
    let error = client.unwrap().retention().set(Some("n1"), RULE).await.unwrap_err();
    let Error::DeadlineExceeded { waiting_for, .. } = error else { panic!("{error:?}") };
    let message = format!(
        "cannot tell whether every member supports feature level 2 (large messages and retention): node {silent}"
    );
    assert!(waiting_for.contains(&message), "{waiting_for}");
    cluster.node(silent).resume();
    cluster.client().retention().set(Some("n1"), RULE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn a_new_feature_waits_until_all_nodes_are_upgraded() {
    let older = release("MESHSTORE_RELEASED_BINARY");
    let mut cluster = Cluster::with_default_segments(3, Settings::default());
    for id in [2, 3] {
        cluster.node(id).binary = older.clone();
    }
    cluster.start_all().await;
    let mut load = Load::start(&cluster, 256);
    load.more(100).await;
    let client = cluster.client();
    client.cluster().transfer_leadership(1).await.unwrap();
    let message = put_through_etcd(&cluster).await.unwrap_err().message().to_owned();
    assert!(message.contains("etcd's API cannot be used until every member"), "{message}");
    assert!(message.contains("node 2 runs meshstore ") && message.contains("node 3 runs"), "{message}");
    for id in [2, 3] {
        load.more(100).await;
        let node = cluster.node(id);
        assert!(node.terminate().await.success());
        node.binary = binary();
        node.start();
        node.ready().await;
        client.cluster().transfer_leadership(1).await.unwrap();
        if id == 2 {
            let message = put_through_etcd(&cluster).await.unwrap_err().message().to_owned();
            assert!(!message.contains("node 2") && message.contains("node 3 runs"), "{message}");
        }
    }
    put_through_etcd(&cluster).await.unwrap();
    // From now on, a node of the old version cannot join.
    let late = cluster.prepare_node(4);
    late.binary = older;
    let message = late.refusal(1).await;
    assert!(message.contains("node 4 runs meshstore") && message.contains("has reached level 19"), "{message}");
    cluster.nodes.retain(|node| node.id != 4);
    verify_data(&cluster, &load.finish().await, 256).await;
}

/// Restarts the nodes with this binary as `docs/guides/upgrading.md` says: one by one, the leader last.
async fn roll(cluster: &mut Cluster, load: &mut Load, program: &Path) {
    let leader = cluster.leader().await;
    for id in (1..=3).filter(|id| *id != leader).chain([leader]) {
        let node = cluster.node(id);
        assert!(node.terminate().await.success(), "{}", node.log());
        node.binary = program.into();
        node.start();
        node.ready().await;
        load.more(200).await;
    }
}

/// Runs a CLI command with this binary, and returns its output. The command must succeed.
fn run_program(program: &Path, cluster: &Cluster, line: &str) -> String {
    let mut command = Command::new(program);
    command.env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(",")).args(["--timeout", "60s"]);
    let output = command.args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Writes to the parts of the store that the load leaves out. Returns the commands that read them.
fn fill(program: &Path, cluster: &Cluster, name: &str) -> Vec<String> {
    let lease = run_program(program, cluster, "lease grant 1h");
    for line in [
        format!("state put {name} up --lease {}", lease.trim()),
        format!("lock {name} -- true"),
        format!("message store --id {name} --from shop --to billing hello"),
        format!("kv set one {{\"a\":1}} -n {name}"),
        format!("kv index create by-a a -n {name}"),
        format!("broker declare shop.{name} --index item"),
        format!("doc insert shop.{name} {{\"item\":\"tea\"}}"),
        format!("mesh seed {name} {name}-1 --address 10.0.0.{} --join open", name.len()),
    ] {
        run_program(program, cluster, &line);
    }
    [
        "state get NAME --raw",
        "kv get one -n NAME --raw",
        "doc find shop.NAME {\"item\":\"tea\"} --raw",
        "mesh export NAME",
    ]
    .map(|read| read.replace("NAME", name))
    .into()
}

/// Upgrades a cluster from a release under load, rolls it back, and upgrades it permanently. `level` is the release's
/// feature level.
async fn upgrade_and_roll_back(old: &Path, level: u32) {
    let new = binary();
    let mut cluster = Cluster::with_default_segments(3, EAGER);
    cluster.nodes.iter_mut().for_each(|node| node.binary = old.into());
    cluster.start_all().await;
    let mut load = Load::start(&cluster, 256);
    let mut reads = fill(old, &cluster, "before");
    let raises_level = level < features::LEVEL;
    if level == FIRST_RELEASE_LEVEL {
        let message = run(&["member", "finish-upgrade", "--endpoints", &cluster.endpoints().join(",")]);
        assert_ne!(message.0, 0, "{message:?}");
    }

    roll(&mut cluster, &mut load, &new).await;
    for node in &cluster.nodes {
        until("all members to report their feature level", async || node.log().contains(ALL_REPORTED).then_some(()))
            .await;
    }
    reads.extend(fill(&new, &cluster, "between"));
    let outputs = |cluster: &Cluster| reads.iter().map(|read| run_program(old, cluster, read)).collect::<Vec<_>>();
    let upgraded = outputs(&cluster);
    // Until the upgrade is finished, sessions keep only small results, so `doctor` prints a reminder.
    if raises_level {
        assert!(
            run(&["doctor", "--endpoints", &cluster.nodes[0].client]).1.contains("meshstore member finish-upgrade")
        );
    }

    roll(&mut cluster, &mut load, old).await;
    assert_eq!(outputs(&cluster), upgraded);

    roll(&mut cluster, &mut load, &new).await;
    run_program(&new, &cluster, "member finish-upgrade");
    load.more(200).await;
    assert_eq!(outputs(&cluster), upgraded);
    let ledger = load.finish().await;
    assert!(ledger.failures().is_empty(), "{:?}", ledger.failures());
    for name in ["before", "between"] {
        let delivery = run_program(&new, &cluster, "mailbox receive billing --ack");
        assert!(delivery.contains(&format!(" {name}:")), "{delivery}");
        run_program(&new, &cluster, &format!("state delete {name}"));
    }
    verify_data(&cluster, &ledger, 256).await;
    if !raises_level {
        return;
    }

    // Now the old binary refuses the data, and leaves it intact for the new one.
    let node = cluster.node(3);
    assert!(node.terminate().await.success());
    node.binary = old.into();
    node.refusal(1).await;
    node.binary = new;
    cluster.start_all().await;
    verify_data(&cluster, &ledger, 256).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn the_first_release_is_upgraded_under_load_and_rolled_back() {
    upgrade_and_roll_back(&release("MESHSTORE_RELEASED_BINARY"), FIRST_RELEASE_LEVEL).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn the_second_release_is_upgraded_under_load_and_rolled_back() {
    upgrade_and_roll_back(&release("MESHSTORE_SECOND_RELEASED_BINARY"), SECOND_RELEASE_LEVEL).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn the_last_release_is_upgraded_under_load_and_rolled_back() {
    upgrade_and_roll_back(&release("MESHSTORE_LAST_RELEASED_BINARY"), LAST_RELEASE_LEVEL).await;
}

/// An engine sends numbered messages and a second consumer forwards them, while the nodes are replaced and the level is raised.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn mail_is_neither_lost_nor_duplicated_by_an_upgrade() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let old = release("MESHSTORE_LAST_RELEASED_BINARY");
    let mut cluster = Cluster::with_default_segments(3, EAGER);
    cluster.nodes.iter_mut().for_each(|node| node.binary = old.clone());
    cluster.start_all().await;
    run_program(&old, &cluster, "mesh seed m sender --address 10.0.0.1 --join open");
    let client = cluster.client().with_deadline(Duration::from_secs(120));
    let engine = client.engine("m", "sender").ttl(HOUR).join().await.unwrap();
    let kept = client.mailbox("kept").with_claim_time(HOUR);
    engine.send("kept", "claimed").await.unwrap();
    engine.send("kept", "delayed").await.unwrap();
    let claimed = kept.next().await.unwrap();
    kept.next().await.unwrap().nack(HOUR).await.unwrap();

    let is_over = AtomicBool::new(false);
    let sent = AtomicUsize::new(0);
    let send = async {
        while !is_over.load(Relaxed) {
            engine.send("first", sent.load(Relaxed).to_string()).await.unwrap();
            sent.fetch_add(1, Relaxed);
        }
        engine.send("first", "end").await.unwrap();
    };
    let forward = async {
        let first = client.mailbox("first").with_claim_time(HOUR);
        loop {
            let delivery = first.next().await.unwrap();
            delivery.forward("last", delivery.message().content.clone()).await.unwrap();
            if delivery.message().content == "end" {
                return;
            }
        }
    };
    let upgrade = async {
        let mut load = Load::start(&cluster, 256);
        roll(&mut cluster, &mut load, &binary()).await;
        load.finish().await;
        client.cluster().finish_upgrade().await.unwrap();
        let sent_before = sent.load(Relaxed);
        until("mail at the new level", async || (sent.load(Relaxed) > sent_before + 50).then_some(())).await;
        is_over.store(true, Relaxed);
    };
    tokio::join!(send, forward, upgrade);

    let last = client.mailbox("last").with_claim_time(HOUR);
    let mut arrived = Vec::new();
    while let batch @ [_, ..] = last.receive(1_000, Duration::ZERO).await.unwrap().as_slice() {
        arrived.extend(batch.iter().map(|delivery| String::from_utf8(delivery.message().content.to_vec()).unwrap()));
        last.ack(batch.iter().map(|delivery| delivery.claim())).await.unwrap();
    }
    let expected: Vec<_> = (0..sent.load(Relaxed)).map(|number| number.to_string()).chain(["end".into()]).collect();
    assert_eq!(arrived, expected);
    let status = kept.status().await.unwrap();
    assert_eq!((status.ready, status.claimed, status.delayed), (0, 1, 1));
    claimed.relay("last").await.unwrap();
}

/// A restarted cluster that has data may come from the first release, so it does not raise its feature level by itself.
#[tokio::test(flavor = "multi_thread")]
async fn only_finish_upgrade_raises_the_feature_level_after_a_restart() {
    let mut cluster = Cluster::start(1, Settings::default()).await;
    let mut mesh = MeshClient::connect(format!("http://{}", cluster.nodes[0].client)).await.unwrap();
    let without_session = PutStateRequest { key: "key".into(), ..PutStateRequest::default() };
    mesh.put_state(without_session).await.unwrap();
    cluster.terminate_all().await;
    cluster.start_all().await;
    let client = cluster.client();
    let level = async || client.cluster().status(false).await.unwrap().feature_level;
    client.state().put("key", "in a session").await.unwrap();
    assert!(level().await < features::MOMENTS && client.cluster().examine().await.unwrap().session_checks_off);

    // A node that was added has started empty, but has not formed the cluster.
    let added = cluster.prepare_node(2);
    added.join.clear();
    added.start();
    until("node 2 to be added", async || client.cluster().add(2, &added.peer, false).await.ok()).await;
    cluster.voter(2).await;
    client.cluster().transfer_leadership(2).await.unwrap();
    // `examine` also makes node 2 request node 1's feature level. Until node 2 has it, the put below could not raise
    // the level.
    let second = cluster.node(2).pinned();
    until("node 2 to keep the way back", async || {
        second.cluster().examine().await.ok().filter(|it| it.session_checks_off)
    })
    .await;
    cluster.client().state().put("key", "in another session").await.unwrap();
    assert!(cluster.node(2).status(false).await.unwrap().feature_level < features::MOMENTS);

    client.cluster().finish_upgrade().await.unwrap();
    // Each node responds from its own applied state, so poll.
    let is_finished =
        async || level().await == features::LEVEL && !client.cluster().examine().await.unwrap().session_checks_off;
    until("the highest level", async || is_finished().await.then_some(())).await;
}
