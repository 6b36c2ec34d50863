//! Starting and stopping, persistent and preloaded data, who may inject faults, and invalid input.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use meshstore_test_support::processes::until;
use serde_json::Value;

use super::{Shell, faults::post, start, status};

fn detached(shell: &Shell, options: &str) -> Value {
    serde_json::from_str(&shell.run(&format!("meshstore dev --detach --json {options}"), 0)).unwrap()
}

/// Whether the supervisor and all nodes have exited, with all their threads. They may not have been reaped yet.
fn has_ended(status: &Value) -> bool {
    let is_gone = |pid: &Value| {
        let state = fs::read_to_string(format!("/proc/{pid}/status"));
        state.map_or(true, |state| state.contains("zombie") && state.contains("Threads:\t1\n"))
    };
    status["nodes"].as_array().unwrap().iter().chain([status]).all(|process| is_gone(&process["pid"]))
}

#[tokio::test]
async fn no_node_or_file_outlives_the_supervisor_however_it_ends() {
    let shell = Shell::new();
    for signal in ["INT", "TERM", "HUP", "KILL"] {
        let cluster = detached(&shell, "");
        assert!(!has_ended(&cluster));
        shell.run(&format!("meshstore dev pause 1; kill -{signal} {}", cluster["pid"]), 0);
        until("all processes have ended", async || has_ended(&cluster).then_some(())).await;
        if signal == "KILL" {
            shell.expect("meshstore dev status", 4, "no cluster runs");
        }
        assert_eq!(shell.temporary_files(), 0, "{signal}");
    }
}

#[test]
fn a_wrapped_program_gets_the_cluster_and_sets_the_exit_code() {
    let shell = Shell::new();
    let program =
        "meshstore state put a b >&2; meshstore dev kill leader >&2; meshstore state get a --raw --timeout 1m; exit 7";
    let output =
        shell.command(&format!("MESHSTORE_CA=elsewhere meshstore dev -- sh -ec '{program}'")).output().unwrap();
    let timeline = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(7), "{timeline}");
    assert_eq!(output.stdout.trim_ascii(), b"b");
    assert!(timeline.contains("kill leader"), "{timeline}");
    shell.expect("meshstore dev --nodes 1 --chaos --seed 7 -- true", 0, "chaos --seed 7");
    shell.expect("meshstore dev --nodes 1 -- no-such-program", 2, "cannot run no-such-program");
    assert_eq!(shell.temporary_files(), 0);
}

#[test]
fn a_persistent_cluster_restarts_with_its_members_and_ports() {
    let shell = Shell::new();
    // A directory that is merely named like a temporary one must not be cleaned up.
    let data = r#"--data "$TMPDIR/meshstore-dev-it's mine""#;
    detached(&shell, &format!("{data} --nodes 2"));
    shell.expect(&format!("meshstore dev {data}"), 1, "already");
    shell.run(
        r#"eval "$(meshstore dev env)"; meshstore state put a kept; meshstore dev add; meshstore dev remove 1"#,
        0,
    );
    let environment = shell.run("meshstore dev env", 0);
    shell.run("meshstore dev stop", 0);

    shell.expect(&format!("meshstore dev {data} --nodes 3"), 2, "has size 2");
    detached(&shell, data);
    assert_eq!(shell.run("meshstore dev env", 0), environment);
    shell.expect(r#"eval "$(meshstore dev env)"; meshstore state get a"#, 0, "kept");
    shell.expect("meshstore dev add 1", 2, "no id is used twice");

    detached(&shell, "--nodes 1");
    shell.expect("meshstore dev heal", 2, "2 clusters run");
}

#[test]
fn a_persistent_cluster_starts_without_a_broken_node() {
    let shell = Shell::new();
    shell.run("meshstore dev --data kept -- true; echo garbage > kept/node-2/IDENTITY", 0);
    shell.expect("meshstore dev --data kept --detach", 0, "warning: node 2 has ended");
    shell.expect("meshstore dev heal", 1, "IDENTITY");
    shell.run("meshstore dev remove 2; meshstore dev add; meshstore dev heal", 0);
}

#[test]
fn a_mesh_a_manifest_and_a_backup_are_loaded() {
    let shell = Shell::new();
    let files = r#"--load "$PROJECT/examples/data/geant-mesh.yaml" --load "$PROJECT/examples/manifest.yaml""#;
    shell.run(&format!("meshstore dev --nodes 1 {files} -- meshstore backup create all.backup"), 0);
    shell.run("head -c 300 all.backup > cut.backup", 0);
    shell.expect("meshstore dev --data kept --load cut.backup", 1, "cut.backup");

    assert_eq!(detached(&shell, "--data kept --tls --load all.backup")["nodes"].as_array().unwrap().len(), 3);
    let lists = shell.run(r#"eval "$(meshstore dev env)"; meshstore mesh list; meshstore broker list"#, 0);
    assert!(lists.contains("geant") && lists.contains("reports.monthly"), "{lists}");
}

#[test]
fn only_the_user_of_the_supervisor_injects_faults() {
    let cluster = start(&["--nodes", "1"]);
    let contact = cluster.directory().join("dev.json");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!([mode(cluster.directory()), mode(&contact)], [0o700, 0o600]);
    let contact: Value = serde_json::from_slice(&fs::read(contact).unwrap()).unwrap();
    let supervisor = contact["url"].as_str().unwrap().trim_start_matches("http://");
    let kill = |key: &str| {
        post(supervisor, "/", &format!(r#"{{"key": "{key}", "request": {{"inject": {{"kill": {{"nodes": "1"}}}}}}}}"#))
    };
    for wrong in [String::new(), "0".repeat(32)] {
        assert!(kill(&wrong).starts_with("HTTP/1.1 403"));
    }
    assert!(post(supervisor, "/", "garbage").starts_with("HTTP/1.1 400"));
    assert_ne!(status(&cluster)["nodes"][0]["state"], "down");
    assert!(kill(contact["key"].as_str().unwrap()).contains("killed node 1"));

    let serve = format!(
        "echo '{{}}' | meshstore serve --supervised --config {}/dev.toml --data data",
        cluster.directory().display()
    );
    Shell::new().expect(&serve, 2, "only `meshstore dev` can start a node with faults");
}

#[test]
fn invalid_input_is_refused_and_changes_nothing() {
    let shell = Shell::new();
    detached(&shell, "");
    shell.run("echo mine > dev.json", 0);
    for (line, reason) in [
        ("kill 1,4", r#""4" names no node"#),
        ("kill ''", "must not be empty"),
        ("resume leader", "not paused"),
        ("--data .", "dev.json is not a file of"),
        ("pause clients", "only a partition"),
        ("throttle all 4", "write a bandwidth like"),
        ("throttle all 1kbit", "at least 64kbit"),
        ("drop-packets all --larger-than 10", "from 256 to 9000"),
        ("shrink-disk all --free-mib 99999999999999999", "at most 1048576 MiB"),
        ("chaos --outage 2h", "from 1s to 1h"),
        ("partition pid:0", "names no process"),
        ("partition all", "nobody is on the other side"),
        ("partition 1,2 2,3", "overlap"),
        ("partition 1 2 3 --one-way", "at most two groups"),
        ("partition ring --one-way", "cannot be one-way"),
        ("delay 1 2h", "at most 1h"),
        ("skew 1 -9999d", "at most 3650d"),
        ("drop-answers --percent 101", "at most 100"),
        ("remove 1,2", "one at a time"),
        ("add 100", "from 1 to 99"),
        ("chaos --faults flood", "possible values"),
        ("--nodes 5 heal", "for starting a cluster"),
        ("heal --read stale", "only to `meshstore dev check`"),
        ("--chaos pytest", "put '--' before it"),
        ("--seed 7", "pass --chaos"),
        ("--set raft.heartbeat=1", "heartbeat"),
        ("--set nonsense", "like raft.lease_reads=true"),
        ("--detach --load nowhere.yaml", "no such file"),
        (r#"--load "$PROJECT/examples/data/geant.json""#, "neither a mesh file"),
        ("check --duration 0", "from 1s to 30m"),
        (r#"check --out "$TMPDIR""#, "not empty"),
    ] {
        shell.expect(&format!("meshstore dev {line}"), 2, reason);
    }
    shell.expect("cat dev.json", 0, "mine");
    shell.expect("meshstore dev --detach --binary false", 1, "has ended");
    assert_eq!(shell.temporary_files(), 1);
    let timeline = shell.run("meshstore dev timeline", 0);
    assert!(timeline.lines().all(|line| line.contains("leads in term")), "{timeline}");
    shell.expect("meshstore dev kill 1,2; meshstore dev kill leader", 4, "no majority");
}
