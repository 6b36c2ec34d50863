//! Rolling upgrades, with nodes of two versions in one cluster. `MESHSTORE_OTHER_BINARY` names an old build, which does not know
//! feature levels, and `MESHSTORE_RELEASED_BINARY` one of the first release.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use meshstore::{
    Client, Error,
    client::Retention,
    model::features,
    proto::v1::{PutStateRequest, mesh_client::MeshClient},
};

use super::{
    harness::{Cluster, EAGER, Settings, binary, run, until},
    load::Load,
    proof::prove,
};

/// Log message of a node after all members have reported their feature level.
const SAID: &str = "every member supports the features of this program";
const RULE: Retention = Retention { max_age_ms: None, max_count: Some(1_000_000) };

async fn refused(client: &Client) -> String {
    match client.retention().set(Some("n1"), RULE).await {
        Err(Error::Refused(why)) => why,
        other => panic!("{other:?}"),
    }
}

/// The first use of a new feature needs only a majority if all members have reported their feature level before.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_used_first_needs_a_majority() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    for node in &cluster.nodes {
        until("all to have said what they know", async || node.log().contains(SAID).then_some(())).await;
    }
    let leader = cluster.leader().await;
    cluster.node(leader).kill();
    cluster.client().retention().set(Some("n1"), RULE).await.unwrap();
}

/// If a member has not reported its feature level yet, the first use of a new feature waits for it, and the error of the client
/// names that member, even if its last attempt got no answer.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_used_first_waits_for_who_has_not_said_what_it_knows() {
    let mut cluster = Cluster::start(3, Settings::default()).await;
    let silent = cluster.follower().await;
    cluster.node(silent).pause();
    for id in (1..=3).filter(|id| *id != silent) {
        cluster.node(id).kill();
        cluster.node(id).start();
    }
    cluster.leader().await;
    let client = Client::builder().endpoints(cluster.endpoints()).deadline(Duration::from_secs(8)).connect_lazy();
    let error = client.unwrap().retention().set(Some("n1"), RULE).await.unwrap_err();
    let Error::DeadlineExceeded { waiting_for, .. } = error else { panic!("{error:?}") };
    let said = format!(
        "cannot tell whether every member supports feature level 2 (large messages and retention): node {silent}"
    );
    assert!(waiting_for.contains(&said), "{waiting_for}");
    cluster.node(silent).resume();
    cluster.client().retention().set(Some("n1"), RULE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_only_newer_builds_can_read_waits_for_all_of_them() {
    let Some(older) = std::env::var_os("MESHSTORE_OTHER_BINARY") else {
        println!("skipped: MESHSTORE_OTHER_BINARY names no older build");
        return;
    };
    let mut cluster = Cluster::new(3, Settings::default());
    for id in [2, 3] {
        cluster.node(id).binary = older.clone().into();
    }
    cluster.start_all().await;
    let mut load = Load::start(&cluster, 256);
    load.more(100).await;
    let client = cluster.client();
    client.cluster().transfer_leadership(1).await.unwrap();
    let said = refused(&client).await;
    assert!(said.starts_with("large messages and retention cannot be used until every member"), "{said}");
    assert!(said.contains("node 2 runs meshstore ") && said.contains("node 3 runs"), "{said}");
    for id in [2, 3] {
        load.more(100).await;
        let node = cluster.node(id);
        assert!(node.terminate().await.success());
        node.binary = binary();
        node.start();
        node.ready().await;
        client.cluster().transfer_leadership(1).await.unwrap();
        if id == 2 {
            let said = refused(&client).await;
            assert!(!said.contains("node 2") && said.contains("node 3 runs"), "{said}");
        }
    }
    client.retention().set(Some("n1"), RULE).await.unwrap();
    // From now on, a node of the old version cannot join.
    let late = cluster.lay_out(4);
    late.binary = older.into();
    let said = late.refusal(1).await;
    assert!(said.contains("node 4 runs meshstore") && said.contains("has reached level 2"), "{said}");
    cluster.nodes.retain(|node| node.id != 4);
    prove(&cluster, &load.finish().await, 256).await;
}

/// Restarts the nodes with a program as `docs/operations.md` says: one by one, the leader last.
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

/// Runs a program's command, which must succeed, and returns its output.
fn ask(program: &Path, cluster: &Cluster, line: &str) -> String {
    let mut command = Command::new(program);
    command.env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(",")).args(["--timeout", "60s"]);
    let output = command.args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Writes to the parts of the store that the load leaves out. Returns the commands that read them.
fn fill(program: &Path, cluster: &Cluster, name: &str) -> Vec<String> {
    let lease = ask(program, cluster, "lease grant 1h");
    for line in [
        format!("state put {name} up --lease {}", lease.trim()),
        format!("lock {name} -- true"),
        format!("kv set one {{\"a\":1}} -n {name}"),
        format!("kv index create by-a a -n {name}"),
        format!("broker declare shop.{name} --index item"),
        format!("doc insert shop.{name} {{\"item\":\"tea\"}}"),
        format!("mesh seed {name} {name}-1 --address 10.0.0.{} --join open", name.len()),
    ] {
        ask(program, cluster, &line);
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

/// `scripts/upgrade` builds the release, and runs this.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_release_is_upgraded_under_load_and_comes_back() {
    let Some(old) = std::env::var_os("MESHSTORE_RELEASED_BINARY").map(PathBuf::from) else {
        println!("skipped: MESHSTORE_RELEASED_BINARY names no build of 221b1da; scripts/upgrade makes one");
        return;
    };
    let new = binary();
    let mut cluster = Cluster::new(3, EAGER);
    cluster.nodes.iter_mut().for_each(|node| node.binary = old.clone());
    cluster.start_all().await;
    let mut load = Load::start(&cluster, 256);
    let mut reads = fill(&old, &cluster, "before");
    let said = run(&["member", "finish-upgrade", "--endpoints", &cluster.endpoints().join(",")]);
    assert_ne!(said.0, 0, "{said:?}");

    roll(&mut cluster, &mut load, &new).await;
    for node in &cluster.nodes {
        until("all to have said what they know", async || node.log().contains(SAID).then_some(())).await;
    }
    reads.extend(fill(&new, &cluster, "between"));
    let answers = |cluster: &Cluster| reads.iter().map(|read| ask(&old, cluster, read)).collect::<Vec<_>>();
    let upgraded = answers(&cluster);
    assert!(run(&["doctor", "--endpoints", &cluster.nodes[0].client]).1.contains("meshstore member finish-upgrade"));

    roll(&mut cluster, &mut load, &old).await;
    assert_eq!(answers(&cluster), upgraded);

    roll(&mut cluster, &mut load, &new).await;
    ask(&new, &cluster, "member finish-upgrade");
    load.more(200).await;
    assert_eq!(answers(&cluster), upgraded);
    let ledger = load.finish().await;
    assert!(ledger.failures().is_empty(), "{:?}", ledger.failures());
    for name in ["before", "between"] {
        ask(&new, &cluster, &format!("state delete {name}"));
    }
    prove(&cluster, &ledger, 256).await;

    // Now the old program refuses the data, and leaves it to the new one.
    let node = cluster.node(3);
    assert!(node.terminate().await.success());
    node.binary = old;
    node.refusal(1).await;
    node.binary = new;
    cluster.start_all().await;
    prove(&cluster, &ledger, 256).await;
}

/// A cluster with data that was restarted may come from the first release. The test above needs that program, this one does not.
#[tokio::test(flavor = "multi_thread")]
async fn only_the_operator_ends_the_way_back() {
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
    let added = cluster.lay_out(2);
    added.join.clear();
    added.start();
    until("node 2 to be added", async || client.cluster().add(2, &added.peer, false).await.ok()).await;
    cluster.voter(2).await;
    client.cluster().transfer_leadership(2).await.unwrap();
    // `examine` also makes node 2 ask for node 1's level. Until it knows that, the put below could not raise the level.
    let second = cluster.node(2).pinned();
    until("node 2 to keep the way back", async || {
        second.cluster().examine().await.ok().filter(|it| it.session_checks_off)
    })
    .await;
    cluster.client().state().put("key", "in another session").await.unwrap();
    assert!(cluster.node(2).status(false).await.unwrap().feature_level < features::MOMENTS);

    client.cluster().finish_upgrade().await.unwrap();
    // Each node answers with what it has applied.
    let is_finished =
        async || level().await == features::LEVEL && !client.cluster().examine().await.unwrap().session_checks_off;
    until("the highest level", async || is_finished().await.then_some(())).await;
}
