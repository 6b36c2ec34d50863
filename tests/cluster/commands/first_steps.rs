//! A new user's first steps: a single node without a configuration file that grows to five nodes, `init`, and
//! `config check`.

use std::{
    fs::{
        File, {self},
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use meshstore_test_support::{
    ports::addresses,
    processes::{binary, http_get, json, run, text, until},
    skip,
};
use rustix::process::{Pid, Signal, kill_process};

use super::doctor::doctor;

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

    /// Starts a node without a configuration file at these addresses, and returns what it prints when it is ready.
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

#[tokio::test(flavor = "multi_thread")]
async fn one_node_without_a_config_file_grows_to_three_and_to_five() {
    let home = tempfile::tempdir().unwrap();
    let all_addresses = [(); 5].map(|()| addresses());
    let [client, peer, http] = &all_addresses[0];
    let (first, welcome) = Served::ready(home.path(), &all_addresses[0], &[]).await;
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
    for (id, node_addresses) in (2..).zip(&all_addresses[1..]) {
        let (node, welcome) =
            Served::ready(home.path(), node_addresses, &["--node", &id.to_string(), "--join", peer]).await;
        assert!(welcome.contains(&format!("its data in meshstore-data-{id}.")), "{welcome}");
        others.push(node);
        let voters = format!("members: voters: {id},");
        until(&voters, async || doctor(&["--endpoints", client]).1.contains(&voters).then_some(())).await;
    }
    drop(first);
    assert_eq!(
        json(&["state", "get", "greeting", "--timeout", "60s", "--endpoints", &all_addresses[4][0]])["value"],
        "hello"
    );
    let (_first, welcome) = Served::ready(home.path(), &all_addresses[0], &[]).await;
    assert!(!welcome.contains("alone"), "{welcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_ran_with_a_config_file_refuses_to_start_without_one() {
    let home = tempfile::tempdir().unwrap();
    let node_addresses = addresses();
    let [client, peer, http] = &node_addresses;
    drop(Served::ready(home.path(), &node_addresses, &[]).await);
    let node = format!("[[node]]\nid = 1\nclient = {client:?}\npeer = {peer:?}\nhttp = {http:?}\n");
    fs::write(home.path().join("own.toml"), format!("[cluster]\nname = \"own\"\n{node}")).unwrap();
    let with_file = Served::start(home.path(), "file", &["--config", "own.toml", "--data", "meshstore-data"]);
    json(&["state", "put", "greeting", "hello", "--timeout", "60s", "--endpoints", client]);
    drop(with_file);

    let mut refused = Served::start(home.path(), "refused", &["--client", client, "--peer", peer, "--http", http]);
    let code = until("its end", async || refused.process.try_wait().unwrap()).await.code();
    let output = fs::read_to_string(&refused.log).unwrap();
    assert!(code == Some(2) && output.contains("create the empty file meshstore-data/NO_CONFIG"), "{output}");

    File::create(home.path().join("meshstore-data/NO_CONFIG")).unwrap();
    let _node = Served::ready(home.path(), &node_addresses, &[]).await;
    assert_eq!(json(&["state", "get", "greeting", "--endpoints", client])["value"], "hello");
}

/// Uses the default ports, so it runs in its own network and PID namespaces. The nodes are killed when those end.
#[test]
fn the_first_node_without_its_data_forms_no_second_cluster() {
    let home = tempfile::tempdir().unwrap();
    let apart = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--pid", "--fork", "--kill-child", "sh", "-ec", script]);
        command.arg(binary()).current_dir(home.path()).output()
    };
    if !apart("ip link set lo up").is_ok_and(|output| output.status.success()) {
        return skip("this user cannot make a network namespace");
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
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && printed.contains("the cluster at 127.0.0.1:7502 has a node 1"),
        "{printed}"
    );
    assert!(!home.path().join("elsewhere/meshstore-data").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_listens_on_the_configured_addresses() {
    let home = tempfile::tempdir().unwrap();
    let node_addresses = addresses();
    let _node = Served::ready(home.path(), &node_addresses, &["--listen", "127.0.0.2"]).await;
    assert_eq!(http_get(&node_addresses[2].replace("127.0.0.1", "127.0.0.2"), "/livez").await.unwrap().0, 200);
    assert_eq!(http_get(&node_addresses[2], "/livez").await, None);

    for (arguments, reason) in [
        (&["--listen", "0.0.0.0"][..], "pass --insecure"),
        (&["--join", "127.0.0.1:1"], "--join needs an id"),
        (&["--join", "127.0.0.1:1", "--node", "100"], "pass --client"),
        (&["--node", "2"], "leave out --node for the first node"),
    ] {
        let mut refused = Served::start(home.path(), "refused", arguments);
        let code = until("its end", async || refused.process.try_wait().unwrap()).await.code();
        let output = fs::read_to_string(&refused.log).unwrap();
        assert!(code == Some(2) && output.contains(reason), "{arguments:?}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_config_from_init_passes_check_start_and_doctor() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("cluster.toml");
    let tls = |name| home.path().join("tls").join(name);
    json(&["init", text(home.path()), "--tls", "--name", "a \"b\""]);
    let mut written = fs::read_to_string(&file).unwrap();
    let all_addresses = [(); 3].map(|()| addresses());
    for (id, node_addresses) in (1..).zip(&all_addresses) {
        for (port, free) in [7400, 7500, 7600].into_iter().zip(node_addresses) {
            written = written.replace(&format!("\"127.0.0.1:{}\"", port + id), &format!("\"{free}\""));
        }
    }
    fs::write(&file, written.replace(&all_addresses[1][1], "localhost:1")).unwrap();
    let (code, _, output) = run(&["config", "check", text(&file)]);
    assert!(code == 2 && output.contains("node-2.crt is not valid for localhost"), "{output}");
    fs::write(&file, &written).unwrap();
    assert_eq!(json(&["config", "check", text(&file)])["nodes"], serde_json::json!([1, 2, 3]));
    assert_eq!(run(&["config", "check", text(&file), "--config", "other.toml"]).0, 2);
    fs::rename(tls("ca.crt"), tls("away")).unwrap();
    assert!(run(&["config", "check", text(&file)]).2.contains("ca.crt does not exist"));
    fs::rename(tls("away"), tls("ca.crt")).unwrap();
    assert_eq!(run(&["init", text(home.path())]).0, 1);
    assert_eq!(fs::read_to_string(&file).unwrap(), written);

    let _nodes = ["1", "2", "3"].map(|id| Served::start(home.path(), id, &["--node", id]));
    for [.., http] in &all_addresses {
        until("a ready node", async || http_get(http, "/readyz").await.filter(|(code, _)| *code == 200)).await;
    }
    let ca = tls("ca.crt");
    let token = tls("admin.token");
    let nobody = ["--endpoints", &all_addresses[0][0], "--ca", text(&ca)];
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
    let metrics = http_get(&all_addresses[0][2], "/metrics").await.unwrap().1;
    assert!(metrics.contains("\nmeshstore_certificate_expiry_seconds 315"), "{metrics}");
}

/// Runs the CLI in a directory, and returns its output. It must succeed.
fn run_in(home: &Path, arguments: &[&str]) -> String {
    let output = Command::new(binary()).args(arguments).current_dir(home).stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_tls_logs_sighup_and_keeps_running() {
    let home = tempfile::tempdir().unwrap();
    let node_addresses = addresses();
    let (node, _) = Served::ready(home.path(), &node_addresses, &[]).await;
    kill_process(Pid::from_child(&node.process), Signal::HUP).unwrap();
    until("the line in the log", async || fs::read_to_string(&node.log).unwrap().contains("SIGHUP: ").then_some(()))
        .await;
    json(&["state", "put", "greeting", "hello", "--endpoints", &node_addresses[0]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_config_file_is_restored_without_one() {
    let home = tempfile::tempdir().unwrap();
    let node_addresses = addresses();
    let [client, peer, http] = &node_addresses;
    let node = Served::ready(home.path(), &node_addresses, &[]).await;
    json(&["state", "put", "greeting", "hello", "--endpoints", client]);
    run_in(home.path(), &["backup", "create", "one.backup", "--endpoints", client]);
    drop(node);
    fs::remove_dir_all(home.path().join("meshstore-data")).unwrap();

    let output =
        run_in(home.path(), &["backup", "restore", "one.backup", "--client", client, "--peer", peer, "--http", http]);
    let next = format!("Next: meshstore serve --data meshstore-data --client {client} --peer {peer} --http {http}\n");
    assert!(output.contains(&next), "{output}");
    let _node = Served::ready(home.path(), &node_addresses, &[]).await;
    assert_eq!(json(&["state", "get", "greeting", "--endpoints", client])["value"], "hello");
}

#[tokio::test(flavor = "multi_thread")]
async fn init_with_existing_data_prints_commands_that_keep_it() {
    let home = tempfile::tempdir().unwrap();
    let all_addresses = [(); 2].map(|()| addresses());
    let node = Served::ready(home.path(), &all_addresses[0], &[]).await;
    json(&["state", "put", "greeting", "hello", "--endpoints", &all_addresses[0][0]]);
    drop(node);

    let mut output = run_in(home.path(), &["init", "--nodes", "2"]);
    let file = home.path().join("cluster.toml");
    let mut written = fs::read_to_string(&file).unwrap();
    for (id, node_addresses) in (1..).zip(&all_addresses) {
        for (port, free) in [7400, 7500, 7600].into_iter().zip(node_addresses) {
            written = written.replace(&format!("\"127.0.0.1:{}\"", port + id), &format!("\"{free}\""));
        }
    }
    fs::write(&file, written).unwrap();
    output = output.replace("--join 127.0.0.1:7501", &format!("--join {}", all_addresses[0][1]));
    let (_, warning) = output.split_once("warning: the commands above start an empty cluster").expect(&output);
    let commands = warning.lines().filter_map(|line| line.strip_prefix("  meshstore serve "));
    let start = |(number, line): (usize, &str)| {
        Served::start(home.path(), &number.to_string(), &line.split(' ').collect::<Vec<_>>())
    };
    let _nodes: Vec<_> = commands.enumerate().map(start).collect();
    assert_eq!(
        json(&["state", "get", "greeting", "--timeout", "60s", "--endpoints", &all_addresses[1][0]])["value"],
        "hello"
    );
}
