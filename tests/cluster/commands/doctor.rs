//! `meshstore doctor`: what it finds in clusters and on machines, in which order, and what it advises.

use std::{
    fs,
    net::TcpListener,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use meshstore_platform::security::issue::Authority;
use meshstore_test_support::processes::{Cluster, Settings, json, run, text, until};
use serde_json::Value;

use crate::cluster::security::tls::Secured;

/// Runs the doctor. Returns its exit code, and each finding as `level topic: seen`.
pub fn doctor(arguments: &[&str]) -> (i32, String) {
    let (code, out, error) = run(&[&["doctor", "--json"], arguments].concat());
    let output: Value = serde_json::from_str(&out).unwrap_or_else(|_| panic!("{out}{error}"));
    let line = |one: &Value| format!("{} {}: {}\n", one["level"], one["topic"], one["seen"]).replace('"', "");
    (code, output["findings"].as_array().unwrap().iter().map(line).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_distinguishes_two_clusters_with_the_same_node_id() {
    let (one, other) = tokio::join!(Cluster::start(1, Settings::default()), Cluster::start(1, Settings::default()));
    let (code, found) = doctor(&["--endpoints", &[one.endpoints(), other.endpoints()].concat().join(",")]);
    assert!(code == 5 && found.contains("belong to different clusters"), "{found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_finds_problems_in_a_cluster() {
    let mut cluster = Cluster::new(3, Settings::default());
    let node = cluster.node(2);
    let other = node.toml.with_file_name("other.toml");
    fs::write(&other, fs::read_to_string(&node.toml).unwrap().replace("heartbeat_ms = 100", "heartbeat_ms = 90"))
        .unwrap();
    (node.toml, node.open_files) = (other, Some(1_024));
    cluster.start_all().await;
    cluster.node(3).kill();
    let (code, found) = doctor(&["--endpoints", &cluster.nodes[0].client]);
    assert_eq!(code, 5);
    for line in [
        "problem ports: node 3 does not respond to clients at",
        "problem settings: heartbeat_ms is 100 on node 1; 90 on node 2\n",
        "warning limits: node 2: 1024 open files",
    ] {
        assert!(found.contains(line), "{line}: {found}");
    }
    cluster.node(1).kill();
    cluster.node(2).kill();
    assert_eq!(run(&["doctor", "--endpoints", &cluster.nodes[0].client]).0, 4);
}

#[test]
fn the_doctor_finds_problems_that_prevent_startup() {
    let cluster = Cluster::new(2, Settings::default());
    let node = &cluster.nodes[0];
    let machine = |data: &Path| doctor(&["machine", "--config", text(&node.toml), "--node", "1", "--data", text(data)]);
    let (_, found) = machine(&node.data);
    for line in
        [&format!("ok ports: {} is free for peers", node.peer), "which does not run yet", "half of the syncs take"]
    {
        assert!(found.contains(line), "{line}: {found}");
    }
    assert!(!node.data.exists());
    let nobody = &cluster.nodes[1].peer;
    let joining =
        ["machine", "--config", text(&node.toml), "--node", "1", "--data", text(&node.data), "--join", nobody];
    assert!(doctor(&joining).1.contains(&format!("problem ports: cannot reach the member at {nobody}")));
    let _taken = TcpListener::bind(&node.client).unwrap();
    let (code, found) = machine(&node.toml.join("below-a-file"));
    assert_eq!(code, 5);
    assert!(
        found.contains("problem ports: cannot listen for clients") && found.contains("problem disks: cannot write"),
        "{found}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_reports_a_lost_quorum_first_and_gives_only_feasible_advice() {
    let mut cluster = Cluster::new(3, Settings::default());
    cluster.node(1).open_files = Some(1_024);
    cluster.start_all().await;
    let client = cluster.nodes[0].client.clone();
    let beginning_with = async |first: &str| {
        until(first, async || {
            let (code, out, _) = run(&["doctor", "--endpoints", &client]);
            (code == 5 && out.starts_with(first)).then_some(out)
        })
        .await
    };
    cluster.node(3).kill();
    let message =
        beginning_with("problem  members      voters: 3, of which 2 can be reached: one more failure loses").await;
    assert!(message.contains("`meshstore member remove 3`"), "{message}");
    assert!(
        message.contains("node 1: 1024 open files") && !message.contains("raise the hard limit"),
        "a restart: {message}"
    );

    cluster.node(2).kill();
    let message = beginning_with("problem  members      the quorum is lost: 1 of 3 voters").await;
    assert!(
        message.contains("start node 2, 3") && !message.contains("member remove") && !message.contains("may fail"),
        "{message}"
    );
    let mut levels: Vec<_> = message.lines().filter_map(|line| line.split(' ').next()).collect();
    levels.retain(|level| ["problem", "warning", "ok"].contains(level));
    levels.dedup();
    assert_eq!(levels, ["problem", "warning", "ok"], "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_checks_what_new_connections_depend_on() {
    let secured = Secured::start(3).await;
    let tls = &secured.tls;
    let nodes = &secured.cluster.nodes;
    let ca = secured.ca();
    let cert = tls.join("person-admin.crt");
    let key = tls.join("person-admin.key");
    json(&["security", "cert", text(tls), "--person", "admin"]);
    let asking = ["--endpoints", &nodes[0].client, "--ca", &ca, "--cert", text(&cert), "--key", text(&key)];
    // This also opens the connections between all nodes.
    let (_, before) = doctor(&asking);
    assert!(!before.contains("problem certificates") && before.contains("ok tokens: 1 valid"), "{before}");

    json(&["security", "cert", text(tls), "--person", "admin", "--days", "3", "--replace"]);
    json(&["security", "token", "add", text(tls), "--service", "billing", "--days", "20"]);
    json(&["security", "cert", text(tls), "--node", "3=elsewhere.example", "--replace"]);
    fs::write(tls.join("node-2.key"), "broken").unwrap();
    // A CA is valid for ten years; this one expires in ten days.
    let founded = UNIX_EPOCH.elapsed().unwrap() - Duration::from_secs(3_640 * 86_400);
    let (_, old) = Authority::found("old", founded.as_millis().try_into().unwrap()).unwrap();
    fs::write(tls.join("ca.crt"), fs::read_to_string(tls.join("ca.crt")).unwrap() + &old.cert).unwrap();

    let expected = [
        "problem certificates: this client: expires in 2 days",
        "problem certificates: node 2 could not start again: the key is not PEM",
        "cannot open a new connection to node 3",
        "the node's certificate is not for the host that was called, but for elsewhere.example",
        "authority of old, used by node 1, this client: expires in 9 days",
        "of service/billing expires in 19 days",
    ];
    let found = until("all findings", async || {
        let (_, found) = doctor(&asking);
        println!("{found}");
        expected.iter().all(|line| found.contains(line)).then_some(found)
    })
    .await;
    assert!(found.contains("ok members: voters: 3, of which 1 may fail"), "the open connections still work: {found}");

    let machine =
        |id| doctor(&["machine", "--config", text(&nodes[0].toml), "--node", id, "--data", text(&nodes[0].data)]).1;
    for (id, line) in [
        ("1", "is not for the host that was called"),
        ("2", "problem certificates: TLS cannot be used: the key is not PEM"),
        ("3", "problem certificates: node 3: its certificate is not valid for 127.0.0.1:"),
    ] {
        let found = machine(id);
        assert!(found.contains(line), "{line}: {found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_finds_a_node_with_other_tokens() {
    let mut secured = Secured::new(2);
    let tls = secured.tls.clone();
    let ca = secured.ca();
    let node = secured.cluster.node(2);
    let other = node.toml.with_file_name("other.toml");
    fs::copy(tls.join("tokens.toml"), tls.join("old.toml")).unwrap();
    fs::write(&other, fs::read_to_string(&node.toml).unwrap().replace("tokens.toml", "old.toml")).unwrap();
    node.toml = other;
    json(&["security", "token", "add", text(&tls), "--service", "billing"]);
    secured.cluster.start_all().await;
    let token = tls.join("admin.token");
    let (code, found) =
        doctor(&["--endpoints", &secured.cluster.nodes[0].client, "--ca", &ca, "--token-file", text(&token)]);
    assert!(
        code == 5 && found.starts_with("problem") && found.contains("problem tokens: node 2 does not know token "),
        "{found}"
    );
}
