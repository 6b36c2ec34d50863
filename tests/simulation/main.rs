//! Deterministic simulation: complete nodes (the real Raft, log, memtable, flush and gRPC code) on turmoil's network and clock,
//! with disks that lose unsynced data. A seed chooses topology, settings, workloads and faults, and gives the same trace every
//! time. `docs/internals/testing.md` explains how to extend it.
//!
//! The tests here run a few fixed seeds and some that are derived from the current commit; `scripts/simulate` runs as
//! many as you like ([`campaign`]). A failure prints the seed, the faults and the events of the nodes, and writes the
//! histories to a file.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::disallowed_methods,
    missing_docs,
    unreachable_pub,
    reason = "a test"
)]

/// The same allocator as the `meshstore` binary. A run allocates a lot.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod campaign;
mod churn;
mod clients;
mod distance;
mod divergence;
mod encryption;
mod environment;
mod faults;
mod invariants;
mod ledger;
mod liveness;
mod world;

use std::{ops::Range, process::Command, time::Duration};

use world::{Report, Script};

/// Simulated time of faults in each run of these tests.
const LENGTH: Duration = Duration::from_secs(15);
/// Number of tests that share the seeds that once found a bug, so that a test runner can run them in parallel.
const SHARES: usize = 4;
/// Number of seeds that are derived from the commit.
const SEEDS_OF_COMMIT: u64 = 40;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs one seed and checks every invariant. Panics with the seed and a description of the failure.
fn run(seed: u64, length: Duration) -> Report {
    let workload = campaign::workload();
    let script = match number("SIMULATION_LIVENESS") {
        Some(_) => world::script_with_liveness(seed, workload),
        None => Script { workload, ..Script::default() },
    };
    run_with_script(seed, length, script)
}

fn run_with_script(seed: u64, length: Duration, script: Script) -> Report {
    let replay = world::replay(seed, length, &script);
    let report = world::run_script(seed, length, script);
    if let Err(broken) = invariants::check(&report) {
        let history = report.ledger.history();
        let kept = campaign::keep_histories(seed, &report);
        panic!("{broken}\n{replay}\nhistories: {kept}\n{history}");
    }
    report
}

/// A number derived from the checked-out commit, so that its seeds pass for everybody or for nobody. 0 outside a
/// repository.
fn number_of_commit() -> u64 {
    let output = Command::new("git").args(["rev-parse", "--short=8", "HEAD"]).output().ok();
    let name = output.filter(|output| output.status.success()).and_then(|output| String::from_utf8(output.stdout).ok());
    name.and_then(|name| u64::from_str_radix(name.trim().get(..8)?, 16).ok()).unwrap_or(0)
}

fn run_seeds(seeds: Range<u64>) {
    let mut answered = 0;
    let mut faults = 0;
    for seed in seeds {
        println!("seed {seed}");
        let report = run(seed, LENGTH);
        answered += report.answered;
        faults += report.faults;
    }
    println!("{faults} faults, {answered} answered calls");
    assert!(answered > 100, "a simulation in which nothing is answered proves nothing");
}

#[test]
#[ignore = "second tier"]
fn all_invariants_hold_for_seeds_0_to_9() {
    run_seeds(0..10);
}

#[test]
#[ignore = "second tier"]
fn all_invariants_hold_for_seeds_10_to_19() {
    run_seeds(10..20);
}

#[test]
#[ignore = "second tier"]
fn all_invariants_hold_for_seeds_20_to_29() {
    run_seeds(20..30);
}

#[test]
fn all_invariants_hold_for_seeds_30_to_39() {
    run_seeds(30..40);
}

#[test]
#[ignore = "second tier"]
fn all_invariants_hold_for_fresh_seeds() {
    let first = 1_000_000 + number_of_commit() * SEEDS_OF_COMMIT;
    run_seeds(first..first + SEEDS_OF_COMMIT);
}

/// Uses two of the fixed seeds: in one the leader confirms reads with a quorum, in the other it uses lease reads.
#[cfg(feature = "sabotage")]
#[test]
fn the_fixed_seeds_catch_a_non_monotonic_read() {
    let bug = meshstore_platform::sabotage::Bug::AppliedReadIndex;
    for (seed, under_lease) in [(25_u64, false), (32, true)] {
        assert_eq!(seed.is_multiple_of(world::LEASE_READS), under_lease);
        let reason = campaign::run_with(bug, seed, LENGTH).unwrap_or_else(|| panic!("seed {seed} notices nothing"));
        assert!(reason.contains("went back: Linearizable"), "{reason}");
    }
}

/// Runs seeds that once found a bug. One of them takes longer than all other tests; the tests are named so that they start first,
/// and the long one does not delay the end.
fn run_found(share: usize) {
    let found = include_str!("../regress/simulation.txt").lines().filter(|line| !line.starts_with('#'));
    for line in found.skip(share).step_by(SHARES) {
        let (seed, found) = line.split_once(": ").expect("a seed and what it found");
        let (seed, seconds) = seed.split_once(' ').expect("a seed and its length");
        println!("seed {seed}: {found}");
        let seconds = Duration::from_secs(seconds.parse().unwrap());
        campaign::run_twice(seed.parse().unwrap(), seconds).unwrap();
    }
}

#[test]
#[ignore = "second tier"]
fn regression_seeds_pass_in_shard_1() {
    run_found(0);
}

#[test]
#[ignore = "second tier"]
fn regression_seeds_pass_in_shard_2() {
    run_found(1);
}

#[test]
#[ignore = "second tier"]
fn regression_seeds_pass_in_shard_3() {
    run_found(2);
}

#[test]
#[ignore = "second tier"]
fn regression_seeds_pass_in_shard_4() {
    run_found(3);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in [3, 11] {
        campaign::run_twice(seed, LENGTH).unwrap();
    }
}

/// Runs a campaign, for `scripts/simulate`.
#[test]
#[ignore = "run by scripts/simulate"]
fn driven_campaign() {
    campaign::run();
}

/// Runs a worker of a campaign.
#[test]
#[ignore = "run by other tests, as a process"]
fn driven_worker() {
    campaign::work();
}
