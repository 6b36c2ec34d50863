//! `meshstore dev check` accepts a correct cluster, and rejects a faulty one.

use std::fs;

use serde_json::Value;

use super::Shell;

#[test]
fn a_correct_cluster_is_valid() {
    let shell = Shell::new();
    let output: Value =
        serde_json::from_str(&shell.run("meshstore dev check --seed 1 --duration 10s --json", 0)).unwrap();
    assert_eq!(output["verdict"], "valid");
    assert_ne!(output["faults"], 0);
    assert!(output["progress"]["writes"].as_u64().unwrap() > 0);
    let names: Vec<_> = output["workloads"].as_array().unwrap().iter().map(|workload| &workload["name"]).collect();
    assert_eq!(names, ["register", "append", "held", "lock", "mailbox"]);
    for (file, content) in [
        ("report.html", "<svg"),
        ("report.html", "Progress: writes stopped for at most"),
        ("history-lock.jsonl", "Acquired"),
        ("elle/append.edn", ":type :ok, :f :txn"),
        ("knossos/register-0.edn", ":type :ok, :f :read"),
        ("porcupine/register.json", "ClientId"),
    ] {
        let text = fs::read_to_string(shell.home.path().join("meshstore-check-1").join(file)).unwrap();
        assert!(text.contains(content), "{file}");
    }
    assert_eq!(shell.temporary_files(), 0);
}

#[test]
fn stale_reads_of_a_register_are_invalid() {
    let line = "meshstore dev check --seed 2 --duration 10s --faults partition,lag --workload register --read stale";
    Shell::new().expect(line, 5, "register: key ");
}

/// With these timeouts the followers need more than 15 s to replace their leader, which this seed pauses first.
#[test]
#[ignore = "second tier"]
fn a_healthy_majority_that_commits_nothing_is_invalid() {
    let line = "meshstore dev check --seed 1 --duration 13s --outage 1m --faults pause --workload register \
                --set raft.election_min_ms=15000 --set raft.election_max_ms=16000";
    Shell::new().expect(line, 5, "although a majority was healthy");
}

#[cfg(feature = "sabotage")]
#[test]
#[ignore = "second tier"]
fn a_cluster_that_executes_retries_again_is_invalid() {
    let line = "MESHSTORE_SABOTAGE=session-skipped meshstore dev check --seed 2 --duration 8s --faults drop-answers";
    Shell::new().expect(line, 5, "\ninvalid\n");
}
