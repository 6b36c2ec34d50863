//! Nodes on different continents elect a leader with the default settings, keep it, and replace it if it is lost.

use std::time::Duration;

use meshstore_test_support::sim_disk::Loss;

use super::{
    faults::Fault,
    invariants,
    world::{Script, run_script},
};

/// Length of a run.
const LENGTH: Duration = Duration::from_secs(30);

/// Runs three nodes with this round-trip time and these faults. Returns the number of completed calls and of elections.
fn run(seed: u64, distance_ms: u64, faults: Vec<(Duration, Fault)>) -> (usize, usize) {
    let mut all = vec![(Duration::ZERO, Fault::Distance(Duration::from_millis(distance_ms)))];
    all.extend(faults);
    let script = Script { nodes: Some(3), faults: Some(all), workload: Some("freshness"), ..Script::default() };
    let report = run_script(seed, LENGTH, script);
    invariants::check(&report).unwrap_or_else(|broken| panic!("seed {seed}: {broken}\n{}", report.ledger.history()));
    println!("{distance_ms} ms apart: {} calls answered, {} elections", report.answered, report.ledger.elections());
    (report.answered, report.ledger.elections())
}

#[test]
#[ignore = "second tier"]
fn distant_nodes_elect_one_leader_and_keep_it() {
    for (seed, distance_ms) in [(40, 60), (41, 120), (42, 250), (43, 250)] {
        let (answered, elections) = run(seed, distance_ms, vec![]);
        assert!(answered > 100, "{distance_ms} ms apart only {answered} calls were answered");
        assert_eq!(elections, 1, "{distance_ms} ms apart");
    }
}

#[test]
fn distant_nodes_replace_a_leader_that_is_lost() {
    for (seed, distance_ms) in [(50, 120), (51, 250)] {
        let crash = (Duration::from_secs(10), Fault::CrashLeader(Loss::Nothing));
        let (answered, elections) = run(seed, distance_ms, vec![crash]);
        assert!(answered > 100 && elections >= 2, "{distance_ms} ms apart: {answered} calls, {elections} elections");
    }
}
