//! A new user's way: one node without a file that grows to five, `init`, `config check` and `doctor`.

use std::{
    fs::{self, File},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use serde_json::Value;

use crate::harness::{Cluster, Settings, addresses, binary, http_get, json, run, text, until};

/// A `meshstore serve` in a directory. It is killed when it is dropped.
struct Served {
    process: Child,
    log: PathBuf,
}

impl Served {
    fn start(home: &Path, name: &str, arguments: &[&str]) -> Self {
        let log = home.join(format!("{name}.log"));
        let mut command = Command::new(binary());
        command.arg("serve").args(arguments).current_dir(home).stdin(Stdio::null());
        Self { process: command.stderr(File::create(&log).unwrap()).spawn().unwrap(), log }
    }

    /// Starts a node without a file at these addresses, and returns what it prints when it is ready.
    async fn ready(home: &Path, [client, peer, http]: &[String; 3], more: &[&str]) -> (Self, String) {
        let mut served =
            Self::start(home, client, &[&["--client", client, "--peer", peer, "--http", http], more].concat());
        let welcome = until("the first commands", async || {
            let log = fs::read_to_string(&served.log).unwrap();
            assert!(served.process.try_wait().unwrap().is_none(), "{log}");
            Some(log.split_once("\nNode ")?.1.to_owned()).filter(|welcome| welcome.contains("The console"))
        })
        .await;
        (served, welcome)
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Runs the doctor. Returns its exit code, and each finding as `level topic: seen`.
fn doctor(arguments: &[&str]) -> (i32, String) {
    let (code, out, error) = run(&[&["doctor", "--json"], arguments].concat());
    let answer: Value = serde_json::from_str(&out).unwrap_or_else(|_| panic!("{out}{error}"));
    let line = |one: &Value| format!("{} {}: {}\n", one["level"], one["topic"], one["seen"]).replace('"', "");
    (code, answer["findings"].as_array().unwrap().iter().map(line).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_without_a_file_grows_to_three_and_to_five() {
    let (home, places) = (tempfile::tempdir().unwrap(), [(); 5].map(|()| addresses()));
    let [client, peer, http] = &places[0];
    let (first, welcome) = Served::ready(home.path(), &places[0], &[]).await;
    for line in [
        format!("  export MESHSTORE_ENDPOINTS={client}\n"),
        format!("The console: http://{http}\n"),
        format!("  meshstore serve --node 2 --join {peer}\n"),
    ] {
        assert!(welcome.contains(&line), "{welcome}");
    }
    json(&["state", "put", "greeting", "hello", "--endpoints", client]);
    assert!(doctor(&["--endpoints", client]).1.contains("warning members: voters: 1,"));

    let mut others = Vec::new();
    for (id, place) in (2..).zip(&places[1..]) {
        let (node, welcome) = Served::ready(home.path(), place, &["--node", &id.to_string(), "--join", peer]).await;
        assert!(welcome.contains(&format!("its data in meshstore-data-{id}.")), "{welcome}");
        others.push(node);
        let voters = format!("members: voters: {id},");
        until(&voters, async || doctor(&["--endpoints", client]).1.contains(&voters).then_some(())).await;
    }
    drop(first);
    assert_eq!(json(&["state", "get", "greeting", "--timeout", "60s", "--endpoints", &places[4][0]])["value"], "hello");
    let (_first, welcome) = Served::ready(home.path(), &places[0], &[]).await;
    assert!(!welcome.contains("alone"), "{welcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_run_with_a_file_does_not_run_without_one() {
    let (home, place) = (tempfile::tempdir().unwrap(), addresses());
    let [client, peer, http] = &place;
    drop(Served::ready(home.path(), &place, &[]).await);
    let node = format!("[[node]]\nid = 1\nclient = {client:?}\npeer = {peer:?}\nhttp = {http:?}\n");
    fs::write(home.path().join("own.toml"), format!("[cluster]\nname = \"own\"\n{node}")).unwrap();
    let with_file = Served::start(home.path(), "file", &["--config", "own.toml", "--data", "meshstore-data"]);
    json(&["state", "put", "greeting", "hello", "--timeout", "60s", "--endpoints", client]);
    drop(with_file);

    let mut refused = Served::start(home.path(), "refused", &["--client", client, "--peer", peer, "--http", http]);
    let code = until("its end", async || refused.process.try_wait().unwrap()).await.code();
    let said = fs::read_to_string(&refused.log).unwrap();
    assert!(code == Some(2) && said.contains("create the empty file meshstore-data/NO_CONFIG"), "{said}");

    File::create(home.path().join("meshstore-data/NO_CONFIG")).unwrap();
    let _node = Served::ready(home.path(), &place, &[]).await;
    assert_eq!(json(&["state", "get", "greeting", "--endpoints", client])["value"], "hello");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_tells_two_clusters_apart_whose_nodes_have_the_same_id() {
    let (one, other) = tokio::join!(Cluster::start(1, Settings::default()), Cluster::start(1, Settings::default()));
    let (code, found) = doctor(&["--endpoints", &[one.endpoints(), other.endpoints()].concat().join(",")]);
    assert!(code == 5 && found.contains("belong to different clusters"), "{found}");
}

/// At the default ports, so in namespaces of its own, whose end also ends the nodes.
#[test]
fn the_first_node_without_its_data_forms_no_second_cluster() {
    let home = tempfile::tempdir().unwrap();
    let apart = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--pid", "--fork", "--kill-child", "sh", "-ec", script]);
        command.arg(binary()).current_dir(home.path()).output()
    };
    if !apart("ip link set lo up").is_ok_and(|output| output.status.success()) {
        return println!("skipped: this user cannot make a network namespace");
    }
    let output = apart(
        r#"ip link set lo up
        "$0" serve 2>1.log & first=$!
        "$0" serve --node 2 --join 127.0.0.1:7501 2>2.log &
        timeout 60 sh -c 'until grep -q "is ready" 2.log; do sleep 0.1; done'
        kill -9 $first; mkdir elsewhere; cd elsewhere
        timeout 60 "$0" serve"#,
    );
    let output = output.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && said.contains("the cluster at 127.0.0.1:7502 has a node 1"), "{said}");
    assert!(!home.path().join("elsewhere/meshstore-data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_listens_where_it_is_told() {
    let (home, place) = (tempfile::tempdir().unwrap(), addresses());
    let _node = Served::ready(home.path(), &place, &["--listen", "127.0.0.2"]).await;
    assert_eq!(http_get(&place[2].replace("127.0.0.1", "127.0.0.2"), "/livez").await.unwrap().0, 200);
    assert_eq!(http_get(&place[2], "/livez").await, None);

    for (arguments, reason) in [
        (&["--listen", "0.0.0.0"][..], "pass --insecure"),
        (&["--join", "127.0.0.1:1"], "--join needs an id"),
        (&["--join", "127.0.0.1:1", "--node", "100"], "pass --client"),
        (&["--node", "2"], "leave out --node for the first node"),
    ] {
        let mut refused = Served::start(home.path(), "refused", arguments);
        let code = until("its end", async || refused.process.try_wait().unwrap()).await.code();
        let said = fs::read_to_string(&refused.log).unwrap();
        assert!(code == Some(2) && said.contains(reason), "{arguments:?}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_init_writes_is_checked_started_and_examined() {
    let home = tempfile::tempdir().unwrap();
    let (file, tls) = (home.path().join("cluster.toml"), |name| home.path().join("tls").join(name));
    json(&["init", text(home.path()), "--tls", "--name", "a \"b\""]);
    let (mut written, places) = (fs::read_to_string(&file).unwrap(), [(); 3].map(|()| addresses()));
    for (id, place) in (1..).zip(&places) {
        for (port, free) in [7400, 7500, 7600].into_iter().zip(place) {
            written = written.replace(&format!("\"127.0.0.1:{}\"", port + id), &format!("\"{free}\""));
        }
    }
    fs::write(&file, written.replace(&places[1][1], "localhost:1")).unwrap();
    let (code, _, said) = run(&["config", "check", text(&file)]);
    assert!(code == 2 && said.contains("node-2.crt is not valid for localhost"), "{said}");
    fs::write(&file, &written).unwrap();
    assert_eq!(json(&["config", "check", text(&file)])["nodes"], serde_json::json!([1, 2, 3]));
    assert_eq!(run(&["config", "check", text(&file), "--config", "other.toml"]).0, 2);
    fs::rename(tls("ca.crt"), tls("away")).unwrap();
    assert!(run(&["config", "check", text(&file)]).2.contains("ca.crt does not exist"));
    fs::rename(tls("away"), tls("ca.crt")).unwrap();
    assert_eq!(run(&["init", text(home.path())]).0, 1);
    assert_eq!(fs::read_to_string(&file).unwrap(), written);

    let _nodes = ["1", "2", "3"].map(|id| Served::start(home.path(), id, &["--node", id]));
    for [.., http] in &places {
        until("a ready node", async || http_get(http, "/readyz").await.filter(|(code, _)| *code == 200)).await;
    }
    let (ca, token) = (tls("ca.crt"), tls("admin.token"));
    let nobody = ["--endpoints", &places[0][0], "--ca", text(&ca)];
    let (_, found) = doctor(&[&nobody[..], &["--token-file", text(&token)]].concat());
    for line in [
        "ok members: voters: 3, of which 1",
        "ok certificates: node 3: expires in 364 days",
        "ok settings",
        "ok clocks",
        "disks: node 2",
    ] {
        assert!(found.contains(line), "{line}: {found}");
    }
    assert_eq!(run(&[&["doctor"], &nobody[..]].concat()).0, 5);
    let metrics = http_get(&places[0][2], "/metrics").await.unwrap().1;
    assert!(metrics.contains("\nmeshstore_certificate_expiry_seconds 315"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_finds_what_is_wrong_in_a_cluster() {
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
        "problem ports: node 3 does not answer clients at",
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
fn the_doctor_finds_what_would_keep_a_node_from_starting() {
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
