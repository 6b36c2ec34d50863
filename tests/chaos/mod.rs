//! Chaos tests with real processes: `meshstore serve` in network namespaces and on volumes of its own, under every fault that can
//! be caused on one machine, while the histories of workloads are recorded and checked.
//!
//! `run` executes one run: a cluster (`cluster`, `node`, `network`, `volume`), faults chosen by a seed (`nemesis`), and
//! the workloads, checkers and report of `meshstore dev check` (`src/check`). `cycles` runs many short cycles that end
//! in a kill, a power cut or damaged files; `soak`, `failover`, `greedy` and `joining` take measurements. Most tests
//! here are short versions of these. Tests named `driven_*` are started by `scripts/chaos`, `scripts/failover` and
//! others, which pass their options in `CHAOS_*`.
//!
//! Tests that need root, or a program that is not installed, are reported as skipped.

mod campaign;
mod cluster;
mod cycles;
mod damage;
mod failover;
mod greedy;
mod joining;
mod liveness;
mod memory_group;
mod nemesis;
mod network;
mod node;
mod run;
mod soak;
mod tools;
mod volume;
mod writers;

use std::time::Duration;

use campaign::{number, out};
use meshstore_test_support::{
    lasting::{Lasting, Scenario},
    skip, strace_unavailable,
};
use run::Plan;

/// A short run has faults for at least this many seconds.
const SHORT: u64 = 8;

async fn short_history(seed: u64, nodes: u64, workloads: &[&str], nemeses: &[&str]) {
    if volume::rerun_with_private_mounts() {
        return;
    }
    let names: Vec<String> = nemeses.iter().map(|name| (*name).to_owned()).collect();
    let (nemeses, skipped) = run::available(&names, false);
    for reason in skipped {
        skip(&format!("the fault {reason}"));
    }
    let workloads = workloads.iter().map(|name| (*name).to_owned()).collect();
    let out = out().join("slice");
    let plan = Plan {
        seed,
        seconds: SHORT,
        nodes,
        workloads,
        nemeses,
        injects_all: true,
        liveness: None,
        other_binary: None,
        out,
    };
    let report = run::run(&plan).await;
    println!("{}", plan.line(&report));
    if let Some(failure) = plan.failure(&report) {
        panic!("{failure}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn short_history_of_registers_in_a_cut_network() {
    let nemeses = ["isolate-leader", "halves", "one-way-in", "one-way-out", "bridge", "kill-leader", "pause-leader"];
    short_history(1, 3, &["register", "freshness"], &nemeses).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn short_history_of_reads_under_a_leader_that_lags() {
    short_history(6, 3, &["freshness", "register", "etcd"], &["lag-leader"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn short_history_of_sets_and_messages_on_bad_disks() {
    let nemeses = ["power", "power-all", "failing-sync", "slow-sync", "read-only", "flip", "kill-at-sync"];
    short_history(2, 3, &["set", "messages"], &nemeses).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn short_history_of_transactions_in_a_bad_network() {
    let nemeses = ["delay", "loss", "duplicates", "reorder", "pause", "kill-majority", "ring"];
    short_history(3, 5, &["append", "bank"], &nemeses).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn short_history_of_sessions_and_counters_with_process_faults() {
    let nemeses = ["kill", "kill-all", "restart", "pause-majority", "wipe", "truncate", "starve", "clock-jump"];
    short_history(4, 3, &["session", "counter", "expiry"], &nemeses).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn short_history_on_thin_links_and_hung_and_small_disks() {
    short_history(5, 3, &["register", "set"], &["throttle", "large-packets", "hung-disk", "small-disk", "clock-year"])
        .await;
}

/// Runs a liveness phase on three nodes. Their links are real where the machine allows it.
async fn liveness_under(seed: u64, scenario: Scenario) {
    let plan = Plan {
        seed,
        seconds: 1,
        nodes: 3,
        workloads: vec!["register".into()],
        nemeses: vec![nemesis::Nemesis::Throttle],
        injects_all: false,
        liveness: Some(scenario),
        other_binary: None,
        out: out().join("slice"),
    };
    let report = run::run(&plan).await;
    println!("{}", report.setup);
    assert_eq!(plan.failure(&report), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn writes_stay_live_with_a_hung_leader_and_a_wrong_clock() {
    let minority = vec![Lasting::HungDisk];
    liveness_under(7, Scenario { minority, hits_leader: true, clock_excursion: true, ..Scenario::default() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn writes_stay_live_on_thin_links_with_a_leader_that_loses_large_packets() {
    let minority = vec![Lasting::LargePacketsLost];
    let bits_per_second = Some(4_000_000);
    liveness_under(8, Scenario { minority, hits_leader: true, bits_per_second, ..Scenario::default() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn writes_stay_live_on_small_disks_of_which_one_is_full() {
    liveness_under(9, Scenario { minority: vec![Lasting::FullDisk], small_disks: true, ..Scenario::default() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn memory_and_disk_level_off_while_a_node_is_down() {
    liveness_under(10, Scenario { minority: vec![Lasting::Down], hits_leader: true, ..Scenario::default() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_a_quarter_of_a_second_apart_form_a_cluster() {
    if let Some(reason) = network::Network::missing() {
        return skip(&reason);
    }
    let cluster = failover::apart(Duration::from_millis(250), &cluster::fresh(out().join("slice/apart"))).await;
    let client = cluster.client(cluster::LIMIT);
    for number in 0..10u64 {
        client.state().put("number", number.to_string()).await.unwrap();
        assert_eq!(client.state().get("number").await.unwrap().value, number.to_string());
    }
}

fn judge(totals: &cycles::Totals) {
    println!("{}", totals.line());
    assert!(totals.wrong.is_empty(), "{}", totals.wrong.join("\n"));
    assert!(totals.acknowledged > 0, "cycles in which nothing is acknowledged prove nothing");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn twenty_kills_lose_nothing() {
    judge(&cycles::kills(20, 1, &out().join("slice")).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn twenty_power_cuts_lose_nothing() {
    if volume::rerun_with_private_mounts() {
        return;
    }
    if let Some(reason) = volume::Volume::missing() {
        return skip(&reason);
    }
    judge(&cycles::power_cuts(14, false, 1, &out().join("slice/one")).await);
    judge(&cycles::power_cuts(6, true, 1, &out().join("slice/all")).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_disk_that_lies_loses_acknowledged_writes() {
    if volume::rerun_with_private_mounts() {
        return;
    }
    if let Some(reason) = volume::Volume::missing().or(strace_unavailable()) {
        return skip(&reason);
    }
    let lost = cycles::control(&out().join("slice")).await;
    println!("{lost} acknowledged writes were lost on a disk that lies");
    assert!(lost > 0, "power cuts are not what they are meant to be here");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/chaos runs it"]
async fn driven_histories() {
    if volume::rerun_with_private_mounts() {
        return;
    }
    campaign::run().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn what_once_found_a_bug() {
    if volume::rerun_with_private_mounts() {
        return;
    }
    campaign::regress().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/chaos runs it"]
async fn driven_kills() {
    judge(&cycles::kills(number("CHAOS_CYCLES").unwrap_or(500), campaign::seed(), &out()).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/chaos runs it"]
async fn driven_power_cuts() {
    if volume::rerun_with_private_mounts() {
        return;
    }
    assert_eq!(volume::Volume::missing(), None, "this cannot be run here");
    let cycles = number("CHAOS_CYCLES").unwrap_or(200);
    let all = number("CHAOS_ALL").is_some();
    judge(&cycles::power_cuts(cycles, all, campaign::seed(), &out()).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/chaos runs it"]
async fn driven_damages() {
    judge(&cycles::damages(number("CHAOS_CYCLES").unwrap_or(200), campaign::seed(), &out()).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/chaos runs it"]
async fn driven_soak() {
    if volume::rerun_with_private_mounts() {
        return;
    }
    assert_eq!(volume::Volume::missing().or(memory_group::MemoryGroup::missing()), None, "this cannot be run here");
    let length = Duration::from_mins(number("CHAOS_CYCLES").unwrap_or(60));
    soak::run(length, &out()).await.unwrap_or_else(|violation| panic!("{violation}"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/failover runs it"]
async fn driven_failover() {
    let distance = Duration::from_millis(number("CHAOS_DISTANCE").unwrap_or(0));
    failover::measure(number("CHAOS_CYCLES").unwrap_or(50), distance, &out()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/greedy runs it"]
async fn driven_greedy() {
    greedy::measure(number("CHAOS_NODES").unwrap_or(1), &out()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/join runs it"]
async fn driven_joining() {
    joining::measure(number("CHAOS_RECORDS").unwrap_or(1_000_000), &out()).await;
}

#[test]
#[ignore = "scripts/chaos runs it"]
fn driven_list() {
    campaign::list();
}
