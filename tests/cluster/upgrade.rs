//! Feature levels, the refusal of peers that are too old, and rolling upgrades from the previous release. The ignored tests need
//! the binary of that release, and are run by `scripts/upgrade`, which builds it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::Message,
    proto::v1::{AlarmKind, Frame, IdentifyRequest, IdentifyResponse, JoinRequest, peer_client::PeerClient},
};
use meshstore_api::model::features;
use meshstore_node::{Faults, Parts, Running};
use meshstore_platform::{
    Environment, Net,
    config::{Config, Flags},
    net::RealNet,
};
use meshstore_raft::{
    network::{
        Identity,
        identity::{from_hex, hex},
        peers::Client as Peer,
    },
    peer::testing::{FakeNode, FakeStanding, NoDirectory},
};
use meshstore_test_support::processes::{Cluster, EAGER, Node, Settings, binary, run, until};
use tokio::time::Instant;
use tonic::{Code, service::Routes, transport::Channel};

use crate::cluster::support::{
    load::Load,
    verify::{settle, verify_data},
};

/// A claim time and time to live that no test outlasts.
const HOUR: Duration = Duration::from_secs(3_600);
/// The level of a cluster of the previous release that has had writes in sessions, but no mailbox.
const LEVEL_WITHOUT_QUEUES: u32 = 15;
/// What the refusal of a peer tells the operator to do.
const ADVICE: &str = "upgrade all nodes to 0.1.6 first, or stop all nodes";
/// The size of the load's values.
const BYTES: usize = 256;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_every_feature_from_its_first_revision() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let status = settle(&cluster).await.remove(0);
    assert_eq!((status.feature_level, status.revision), (features::LEVEL, 1));

    // Neither `finish-upgrade` nor another leader has anything to add.
    cluster.client().cluster().finish_upgrade().await.unwrap();
    cluster.terminate_all().await;
    cluster.start_all().await;
    assert_eq!(settle(&cluster).await[0].revision, 1);
}

/// Runs node 1 in this process, where a test can ask it for a level that no binary supports yet.
async fn start_in_process(cluster: &Cluster) -> Running {
    let node = &cluster.nodes[0];
    let flags = Flags { node: Some(1), data_dir: Some(node.data.clone()), ..Flags::default() };
    let calls = Box::new(|_: &_| Routes::default());
    let parts = Parts { environment: Environment::real(), observer: None, faults: Faults::default(), calls };
    let running = meshstore_node::start(parts, Config::load(&node.toml, &flags).unwrap()).await.unwrap();
    running.node.can_be_read().await.unwrap();
    running
}

/// Waits until a node has saved the levels of this many nodes.
async fn saved_levels(node: &Node, count: usize) {
    let has_all =
        async || fs::read_to_string(node.member_levels()).ok().filter(|text| text.matches(';').count() >= count);
    until("the levels of the members to be saved", has_all).await;
}

/// Changes what a stopped node remembers of all other members.
fn remember_level(node: &Node, known: u32, level: u32) {
    let saved = fs::read_to_string(node.member_levels()).unwrap();
    let changed = saved.replace(&format!("={known};"), &format!("={level};"));
    assert_ne!(changed, saved);
    fs::write(node.member_levels(), changed).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_level_above_the_floor_needs_the_support_of_every_member() {
    const NEXT: u32 = features::LEVEL + 1;
    let deadline = || Instant::now() + Duration::from_secs(30);
    let mut cluster = Cluster::new(1, Settings::default());
    let leader = start_in_process(&cluster).await;
    let learner = cluster.prepare_node(2);
    learner.flags = &["--learner"];
    learner.start();
    learner.ready().await;
    let error = leader.node.require(NEXT, deadline()).await.unwrap_err();
    assert!(matches!(&error, Error::Refused(reason) if reason.contains("node 2 runs meshstore")), "{error}");

    // A member that is down may have been upgraded, or not.
    saved_levels(&cluster.nodes[0], 1).await;
    cluster.node(2).kill();
    let error = leader.node.require(NEXT, deadline()).await.unwrap_err();
    assert!(matches!(&error, Error::Unavailable { reason, .. } if reason.contains("node 2 ")), "{error}");
    assert_eq!(leader.node.status(false).feature_level, Some(features::LEVEL));
    leader.stop().await.unwrap();

    // If it has reported the level before, it is not waited for. This binary then stops at the record, as any that is too old.
    remember_level(&cluster.nodes[0], features::LEVEL, NEXT);
    let leader = start_in_process(&cluster).await;
    let error = leader.node.require(NEXT, Instant::now() + Duration::from_secs(5)).await.err();
    let fault = leader.node.faults().first().unwrap_or_else(|| panic!("the level was not recorded: {error:?}"));
    assert!(fault.to_string().contains(&format!("has reached feature level {NEXT}")), "{fault}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_level_of_a_member_that_is_down_is_passed_on() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    saved_levels(&cluster.nodes[0], 2).await;
    saved_levels(&cluster.nodes[1], 2).await;
    let third = identify(&cluster.nodes[2].peer).await.directory;
    cluster.kill_all();
    let file = cluster.node(2).member_levels();
    fs::remove_file(&file).unwrap();
    cluster.node(1).start();
    cluster.node(2).start();
    let entry = format!("{third}={};", features::LEVEL);
    let has_entry = async || fs::read_to_string(&file).ok().filter(|text| text.contains(&entry));
    until("node 2 to learn the level of node 3", has_entry).await;
}

async fn channel(address: &str) -> Channel {
    Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

async fn identify(address: &str) -> IdentifyResponse {
    PeerClient::new(channel(address).await).identify(IdentifyRequest {}).await.unwrap().into_inner()
}

/// Serves the peer service at a node's address, as a binary that is one level short of the floor.
async fn outdated_peer(address: &str, identity: Identity) -> FakeNode {
    identity.run_as(7);
    let standing: Arc<FakeStanding> = Arc::default();
    standing.report_level(features::FLOOR - 1);
    FakeNode::new(RealNet.listen(address).await.unwrap(), identity.clone(), Arc::new(NoDirectory(identity)), standing)
}

/// A client with which a peer calls a node.
async fn client_of(peer: &FakeNode, node: &Node) -> Peer {
    let directory = from_hex(&identify(&node.peer).await.directory);
    PeerClient::with_interceptor(channel(&node.peer).await, peer.identity.introduce(node.id, directory))
}

fn join_request(peer: &FakeNode) -> JoinRequest {
    JoinRequest {
        node_id: peer.identity.node(),
        directory: hex(peer.identity.directory()),
        peer_address: peer.address.clone(),
        client_address: "127.0.0.1:1".into(),
        learner: false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_below_the_floor_is_refused_in_both_directions() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let third = identify(&cluster.nodes[2].peer).await;
    cluster.node(3).kill();
    let identity = Identity::new(3, from_hex(&third.directory).unwrap(), from_hex(&third.cluster));
    let outdated = outdated_peer(&cluster.nodes[2].peer, identity).await;
    let has_alarm = async |node: &Node| {
        node.status(false)
            .await
            .is_some_and(|status| status.alarm_kinds().any(|kind| kind == AlarmKind::MemberOutdated))
    };
    for node in &cluster.nodes[..2] {
        until("the alarm", async || has_alarm(node).await.then_some(())).await;
        assert!(node.log().contains(ADVICE), "{}", node.log());
        let mut calls = client_of(&outdated, node).await;
        for status in [
            calls.vote(Frame::default()).await.unwrap_err(),
            calls.write(Frame::default()).await.unwrap_err(),
            calls.join(join_request(&outdated)).await.unwrap_err(),
        ] {
            assert!(status.code() == Code::FailedPrecondition && status.message().contains(ADVICE), "{status}");
        }
    }
    let (_, findings, _) = run(&["doctor", "--endpoints", &cluster.nodes[0].client]);
    assert!(findings.lines().any(|line| line.contains("versions") && line.contains(ADVICE)), "{findings}");

    // The others elect a leader and write without it.
    let leader = cluster.leader().await;
    cluster.node(leader).kill();
    cluster.node(leader).start();
    cluster.client().state().put("key", "value").await.unwrap();
    assert_eq!(outdated.raft.seen(), [""; 0]);

    drop(outdated);
    cluster.start_all().await;
    settle(&cluster).await;
    for node in &cluster.nodes {
        until("the end of the alarm", async || (!has_alarm(node).await).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_below_the_floor_neither_forms_a_cluster_nor_joins_one() {
    let mut forming = Cluster::new(2, Settings::default());
    let _second = outdated_peer(&forming.nodes[1].peer, Identity::new(2, 0xD2, None)).await;
    let message = forming.node(1).refusal(1).await;
    assert!(message.starts_with("node 2 at ") && message.contains(ADVICE), "{message}");

    let mut cluster = Cluster::start(1, Settings::default()).await;
    let client = cluster.client();
    let address = cluster.prepare_node(2).peer.clone();
    let newcomer = outdated_peer(&address, Identity::new(2, 0xD2, None)).await;
    let asked = client_of(&newcomer, &cluster.nodes[0]).await.join(join_request(&newcomer)).await.unwrap_err();
    let added = client.cluster().add(2, &address, false).await.unwrap_err();
    for error in [Error::from(asked), added] {
        assert!(matches!(&error, Error::Refused(reason) if reason.contains(ADVICE)), "{error}");
    }
    assert_eq!(client.cluster().members().await.unwrap().members.len(), 1);
}

/// The binary of the previous release.
fn released() -> PathBuf {
    std::env::var_os("MESHSTORE_RELEASED_BINARY").expect("MESHSTORE_RELEASED_BINARY is set; run scripts/upgrade").into()
}

async fn start_released_cluster() -> Cluster {
    let mut cluster = Cluster::new(3, EAGER);
    cluster.nodes.iter_mut().for_each(|node| node.binary = released());
    cluster.start_all().await;
    cluster
}

async fn level(client: &Client) -> u32 {
    client.cluster().status(false).await.unwrap().feature_level
}

/// Restarts the nodes with a binary as `docs/guides/upgrading.md` says: one by one, the leader last. `work` runs after each.
async fn roll(cluster: &mut Cluster, program: &Path, mut work: impl AsyncFnMut()) {
    let leader = cluster.leader().await;
    for id in (1..=3).filter(|id| *id != leader).chain([leader]) {
        restart(cluster.node(id), program).await;
        work().await;
    }
}

async fn restart(node: &mut Node, program: &Path) {
    assert!(node.terminate().await.success(), "{}", node.log());
    node.binary = program.into();
    node.start();
    node.ready().await;
}

/// Stores a numbered message without using a mailbox, which leaves the level of the previous release as it is.
async fn store(client: &Client, to: &str, number: usize) {
    // The ids sort differently from the numbers, so the order of delivery cannot come from them.
    let id = format!("{to}-{number}");
    let message =
        Message { id, from: "shop".into(), to: to.into(), content: number.to_string().into(), ..Message::default() };
    client.messages().store(message).await.unwrap();
}

/// Empties a mailbox, which must have held exactly the numbers below `count`, in order.
async fn assert_delivers(client: &Client, name: &str, count: usize) {
    let mailbox = client.mailbox(name).with_claim_time(HOUR);
    let mut arrived: Vec<usize> = Vec::new();
    while let batch @ [_, ..] = mailbox.receive(1_000, Duration::ZERO).await.unwrap().as_slice() {
        for delivery in batch {
            arrived.push(str::from_utf8(&delivery.message().content).unwrap().parse().unwrap());
        }
        mailbox.ack(batch.iter().map(|delivery| delivery.claim())).await.unwrap();
    }
    let lost: Vec<usize> = (0..count).filter(|number| !arrived.contains(number)).collect();
    assert!(lost.is_empty(), "{name}: {} of {count} messages were never delivered: {lost:?}", lost.len());
    assert_eq!(arrived, (0..count).collect::<Vec<usize>>(), "{name}: messages are doubled or out of order");
}

/// Mail in transit: one program stores numbered messages for `first`, and another forwards them to `last`.
#[derive(Default)]
struct Traffic {
    stored: AtomicUsize,
    forwarded: AtomicUsize,
    /// Whether the forwarding has begun. Its first call makes the previous release create the queues.
    is_forwarding: AtomicBool,
    is_over: AtomicBool,
}

impl Traffic {
    async fn store(&self, client: &Client) {
        while !self.is_over.load(Relaxed) {
            store(client, "first", self.stored.load(Relaxed)).await;
            self.stored.fetch_add(1, Relaxed);
            // Paced, so that the forwarding keeps up.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Forwards until the traffic is over.
    async fn forward(&self, client: &Client) {
        while !self.is_over.load(Relaxed) {
            match self.is_forwarding.load(Relaxed) {
                true => drop(self.forward_some(client, Duration::from_millis(200)).await),
                false => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Forwards the messages that are ready, and returns whether there were any.
    async fn forward_some(&self, client: &Client, wait: Duration) -> bool {
        let batch = client.mailbox("first").with_claim_time(HOUR).receive(16, wait).await.unwrap();
        for delivery in &batch {
            delivery.forward("last", delivery.message().content.clone()).await.unwrap();
            self.forwarded.fetch_add(1, Relaxed);
        }
        !batch.is_empty()
    }

    /// Waits until some more messages are stored.
    async fn more(&self) {
        let goal = self.stored.load(Relaxed) + 50;
        until("more messages", async || (self.stored.load(Relaxed) >= goal).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn mail_is_neither_lost_nor_doubled_by_an_upgrade_from_level_15_and_a_rollback() {
    const WAITING: usize = 200;
    let mut cluster = start_released_cluster().await;
    let client = cluster.client().with_deadline(Duration::from_secs(120));
    for number in 0..WAITING {
        store(&client, "waiting", number).await;
    }
    let traffic = Traffic::default();
    let upgrade = async {
        // Followers raise no level, so the first leader of this release finds messages, and no queues.
        let leader = cluster.leader().await;
        let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
        traffic.more().await;
        assert_eq!(level(&client).await, LEVEL_WITHOUT_QUEUES);
        for id in &followers {
            restart(cluster.node(*id), &binary()).await;
            traffic.more().await;
        }
        client.cluster().transfer_leadership(followers[0]).await.unwrap();
        traffic.more().await;
        assert_eq!(level(&cluster.node(followers[0]).pinned()).await, features::FLOOR);
        traffic.is_forwarding.store(true, Relaxed);
        until("forwarded mail", async || (traffic.forwarded.load(Relaxed) > 0).then_some(())).await;

        // The previous release leads again, with followers of this one.
        client.cluster().transfer_leadership(leader).await.unwrap();
        traffic.more().await;
        restart(cluster.node(leader), &binary()).await;
        traffic.more().await;

        roll(&mut cluster, &released(), async || traffic.more().await).await;
        traffic.is_over.store(true, Relaxed);
    };
    tokio::join!(traffic.store(&client), traffic.forward(&client), upgrade);

    while traffic.forward_some(&client, Duration::ZERO).await {}
    assert_delivers(&client, "last", traffic.stored.load(Relaxed)).await;
    assert_delivers(&client, "waiting", WAITING).await;
    settle(&cluster).await;
}

/// Runs a CLI command with a binary, and returns its output. The command must succeed.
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
        format!("message retention set {name} --max-count 7"),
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
        "--json message retention get NAME",
        "kv get one -n NAME --raw",
        "doc find shop.NAME {\"item\":\"tea\"} --raw",
        "mesh export NAME",
    ]
    .map(|read| read.replace("NAME", name))
    .into()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn every_kind_of_data_survives_an_upgrade_under_load_a_rollback_and_another_upgrade() {
    let old = released();
    let new = binary();
    let mut cluster = start_released_cluster().await;
    let mut load = Load::start(&cluster, BYTES);
    let mut reads = fill(&old, &cluster, "before");
    let client = cluster.client();
    let kept = client.mailbox("kept").with_claim_time(HOUR);
    store(&client, "kept", 0).await;
    store(&client, "kept", 1).await;
    let claimed = kept.next().await.unwrap();
    let delayed = kept.next().await.unwrap();
    delayed.nack(HOUR).await.unwrap();

    roll(&mut cluster, &new, async || load.more(200).await).await;
    reads.extend(fill(&new, &cluster, "between"));
    let outputs = |cluster: &Cluster| reads.iter().map(|read| run_program(&old, cluster, read)).collect::<Vec<_>>();
    let upgraded = outputs(&cluster);

    roll(&mut cluster, &old, async || load.more(200).await).await;
    assert_eq!(outputs(&cluster), upgraded);

    roll(&mut cluster, &new, async || load.more(200).await).await;
    run_program(&new, &cluster, "member finish-upgrade");
    assert_eq!(outputs(&cluster), upgraded);
    let ledger = load.finish().await;
    assert!(ledger.failures().is_empty(), "{:?}", ledger.failures());
    let status = kept.status().await.unwrap();
    assert_eq!((status.ready, status.claimed, status.delayed), (0, 1, 1));

    // The ledger knows only the writes of the load.
    claimed.ack().await.unwrap();
    run_program(&new, &cluster, "message delete kept-1");
    for name in ["before", "between"] {
        let delivery = run_program(&new, &cluster, "mailbox receive billing --ack");
        assert!(delivery.contains(&format!(" {name}:")), "{delivery}");
        run_program(&new, &cluster, &format!("state delete {name}"));
    }
    verify_data(&cluster, &ledger, BYTES).await;
}

/// Counts documents with a binary, and waits until that binary lists the read among the audited calls.
async fn audited_read(program: &Path, cluster: &Cluster, item: &str) {
    run_program(program, cluster, &format!("doc count shop.orders {{\"item\":\"{item}\"}}"));
    let is_listed = async || run_program(program, cluster, "audit list --json").contains(item).then_some(());
    until("the read to be audited", is_listed).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn the_previous_release_sees_the_whole_audit_trail_until_the_upgrade_is_finished() {
    let (old, new) = (released(), binary());
    let mut cluster = start_released_cluster().await;
    run_program(&old, &cluster, "broker declare shop.orders --index item");
    audited_read(&old, &cluster, "read-before").await;
    roll(&mut cluster, &new, async || {}).await;
    audited_read(&new, &cluster, "read-between").await;
    roll(&mut cluster, &old, async || {}).await;
    assert!(run_program(&old, &cluster, "audit list --json").contains("read-between"));

    roll(&mut cluster, &new, async || {}).await;
    run_program(&new, &cluster, "member finish-upgrade");
    audited_read(&new, &cluster, "read-after").await;
    assert_eq!(level(&cluster.client()).await, features::LEVEL);
    assert!(run_program(&new, &cluster, "audit list --json").contains("read-before"));
    run_program(&new, &cluster, "audit verify");
}

/// The way from any release: what the nodes remember of each other's levels is out of date then, and one of them may be late.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn after_a_full_stop_a_majority_serves_whatever_levels_it_remembers() {
    const STORED: usize = 50;
    let mut cluster = start_released_cluster().await;
    let client = cluster.client();
    for number in 0..STORED {
        store(&client, "waiting", number).await;
    }
    for node in &cluster.nodes {
        saved_levels(node, 2).await;
    }
    assert_eq!(level(&client).await, LEVEL_WITHOUT_QUEUES);
    cluster.terminate_all().await;
    for node in &mut cluster.nodes {
        remember_level(node, features::FLOOR, 21);
        node.binary = binary();
    }
    cluster.node(1).start();
    cluster.node(2).start();
    assert_delivers(&client, "waiting", STORED).await;
    cluster.start_all().await;
    assert_eq!(settle(&cluster).await[0].feature_level, features::FLOOR);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/upgrade runs it"]
async fn nodes_of_both_releases_join_each_other() {
    for (founder, newcomer) in [(released(), binary()), (binary(), released())] {
        let mut cluster = Cluster::new(1, Settings::default());
        cluster.node(1).binary = released();
        cluster.start_all().await;
        cluster.client().state().put("key", "first").await.unwrap();
        restart(cluster.node(1), &founder).await;
        cluster.prepare_node(2).binary = newcomer;
        cluster.start_all().await;
        cluster.voter(2).await;
        cluster.client().cluster().transfer_leadership(2).await.unwrap();
        // Node 1 forwards this write.
        cluster.node(1).pinned().state().put("key", "second").await.unwrap();
        settle(&cluster).await;
    }
}
