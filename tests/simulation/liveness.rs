//! The liveness phase: a majority is healed, the other faults become permanent, and the cluster must make progress
//! under load (`meshstore_check::liveness`). Only then is everything healed for the usual final checks.
//!
//! The tests here are one scenario for each kind of permanent fault, and seeds that choose their scenario after the
//! usual faults.

use std::{cell::RefCell, rc::Rc, time::Duration};

use meshstore_check::liveness::{AgeLimits, Load, Phase, Tenants, Usage};
use meshstore_raft::log;
use meshstore_test_support::{
    lasting::{Lasting, Scenario, gauge},
    sim_disk::SimDisk,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{sleep, timeout},
};

use super::{
    clients::{self, Ended, Plan},
    invariants,
    ledger::Event,
    world::{self, Report, Script, run_script},
};

/// The free space of a size-limited disk when the phase begins.
pub const FREE_BYTES: u64 = 16 << 20;
/// The longest that a phase can take in simulated time, with a follower that catches up over a low-bandwidth link.
pub const MAX_LENGTH: Duration = Duration::from_mins(15);
/// How long a healed majority may take for its first write. turmoil does not retransmit, so a connection that has lost a packet
/// stays dead until its keepalive fails.
const RECOVERY: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(10);
/// The gauges of all memory that a node holds for writes. The nodes share one heap, so they have no resident size of
/// their own.
const BUFFERS: [&str; 5] =
    ["memtable_bytes", "frozen_bytes", "undo_bytes", "proposals_waiting_bytes", "watch_ring_bytes"];

/// The faults and the load of a phase.
#[derive(Clone)]
pub struct Liveness {
    pub scenario: Scenario,
    pub load: Load,
    /// Whether the load is followed by an overload.
    pub overloads: bool,
}

impl Liveness {
    /// A phase whose load exceeds the size of a disk. On an unlimited disk, each half of the load spans a compaction
    /// cycle.
    pub fn of(scenario: Scenario) -> Self {
        let overwritten_bytes = if scenario.small_disks { 4 << 20 } else { 1 << 20 };
        let total_bytes = if scenario.limits_disks() { 24 << 20 } else { 64 << 20 };
        let load = Load { overwritten_bytes, deleted_keys: 1_024, total_bytes, bytes_per_second: 2 << 20 };
        Self { scenario, load, overloads: false }
    }
}

/// How far a run has come. The world and the client of the phase take turns to advance it.
#[derive(Clone, Default)]
pub enum Stage {
    #[default]
    Preparing,
    /// The data with age limits is written, so faults may begin.
    Prepared,
    /// The permanent faults are active.
    Begun {
        victims: Vec<(u64, Lasting)>,
        had_faults: bool,
    },
    Passed,
}

/// The client of the phase. Errors: a violation.
pub async fn check(plan: Plan, liveness: Liveness, disks: Vec<SimDisk>, stage: Rc<RefCell<Stage>>, seed: u64) -> Ended {
    let client = plan.client(seed)?;
    let ages = AgeLimits::prepare(&client.clone().with_deadline(Duration::from_secs(60))).await?;
    stage.replace(Stage::Prepared);
    let (victims, had_faults) = loop {
        if let Stage::Begun { victims, had_faults } = stage.borrow().clone() {
            break (victims, had_faults);
        }
        sleep(POLL).await;
    };
    let is_healthy = |id: &u64| victims.iter().all(|(victim, _)| victim != id);
    let endpoint = |id: u64| format!("n{id}:7401");
    let phase = Phase {
        client,
        now_ns: clients::now_ns,
        channel: clients::channel,
        healthy: (1..=disks.len() as u64).filter(is_healthy).map(endpoint).collect(),
        reachable: victims.iter().filter(|(_, fault)| fault.is_reachable()).map(|(id, _)| endpoint(*id)).collect(),
        partly_connected: victims.iter().filter(|(_, fault)| *fault == Lasting::Unhealed).map(|(id, _)| *id).collect(),
        bits_per_second: liveness.scenario.thinnest(),
        recovery: if had_faults { RECOVERY } else { Duration::ZERO },
        has_small_disks: liveness.scenario.small_disks,
        load: liveness.load,
    };
    let measure = async || {
        let mut usage = Vec::new();
        for (node, disk) in (1..).zip(&disks) {
            disk.discard_removed_files();
            if std::env::var_os("SIMULATION_VERBOSE").is_some() {
                eprintln!("files of node {node} at {} ms: {:?}", clients::now_ns() / 1_000_000, disk.file_sizes());
            }
            // Usage of a size-limited disk cannot grow without bound, so it is not tracked. If the disk fills up, its
            // node runs low on space.
            usage.extend((!liveness.scenario.limits_disks()).then(|| Usage {
                node,
                resource: "disk",
                bytes: disk.used(),
            }));
            usage.extend(buffered_bytes(node).await.map(|bytes| Usage { node, resource: "memory", bytes }));
        }
        usage
    };
    let mut summary = phase.run(&ages, measure).await;
    if liveness.overloads && summary.is_ok() {
        summary = Tenants { noisy: plan.client(seed + 1)?, quiet: phase.client }.check().await;
    }
    let summary = summary.map_err(|violation| format!("liveness: {violation}\n{:?}", liveness.scenario))?;
    plan.ledger.record(Event::Live(summary));
    stage.replace(Stage::Passed);
    Ok(())
}

/// The bytes that a node buffers in memory; `None` if it is not serving.
async fn buffered_bytes(node: u64) -> Option<u64> {
    let scrape = async {
        let mut stream = turmoil::net::TcpStream::connect(format!("n{node}:7601")).await.ok()?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.ok()?;
        response.starts_with("HTTP/1.0 200").then_some(response)
    };
    let metrics = timeout(Duration::from_millis(200), scrape).await.ok()??;
    let value = |name: &str| gauge(&metrics, name).unwrap_or_else(|| panic!("there is no gauge {name}"));
    // Up to its size limit, which is close to the whole load, the log tail is only a cache, so count just the excess.
    let unsynced = value("log_tail_bytes").saturating_sub(log::Options::default().tail_bytes as u64);
    Some(BUFFERS.into_iter().map(value).sum::<u64>() + unsynced)
}

/// Runs a scenario on three nodes that had no faults before, with `total_mib` of load.
fn run(seed: u64, scenario: Scenario, total_mib: u64) -> Report {
    let mut liveness = Liveness::of(scenario);
    liveness.load.total_bytes = total_mib << 20;
    run_phase(seed, liveness)
}

fn run_phase(seed: u64, liveness: Liveness) -> Report {
    let script = Script {
        nodes: Some(3),
        faults: Some(Vec::new()),
        workload: Some("freshness"),
        liveness: Some(liveness),
        ..Script::default()
    };
    let report = run_script(seed, Duration::from_millis(500), script);
    let history = report.ledger.history();
    invariants::check(&report).unwrap_or_else(|broken| panic!("{broken}\n{history}"));
    println!("{history}");
    report
}

fn leader(fault: Lasting) -> Scenario {
    Scenario { minority: vec![fault], hits_leader: true, ..Scenario::default() }
}

fn follower(fault: Lasting) -> Scenario {
    Scenario { minority: vec![fault], ..Scenario::default() }
}

fn thin_links(mbit: u64) -> Scenario {
    Scenario { bits_per_second: Some(mbit * 1_000_000), ..Scenario::default() }
}

#[test]
fn writes_continue_over_links_of_4_mbit() {
    run(1, thin_links(4), 2);
}

#[test]
fn overload_is_refused_and_stops_no_other_tenant() {
    let mut liveness = Liveness { overloads: true, ..Liveness::of(thin_links(10)) };
    liveness.load.total_bytes = 0;
    run_phase(20, liveness);
}

#[test]
fn writes_continue_when_the_disk_of_the_leader_hangs() {
    run(2, leader(Lasting::HungDisk), 7);
}

#[test]
fn the_leader_stays_when_the_disk_of_a_follower_hangs() {
    assert_eq!(run(4, follower(Lasting::HungDisk), 2).ledger.elections(), 1);
}

#[test]
fn writes_continue_when_the_leader_loses_large_packets() {
    run(3, leader(Lasting::LargePacketsLost), 2);
}

#[test]
fn age_limits_hold_when_the_clock_of_the_leader_is_a_year_ahead_for_seconds() {
    run(5, Scenario { clock_excursion: true, ..Scenario::default() }, 0);
}

#[test]
#[ignore = "second tier"]
fn overwrites_continue_on_small_disks() {
    run(6, Scenario { small_disks: true, ..Scenario::default() }, 32);
}

#[test]
#[ignore = "second tier"]
fn a_follower_with_a_full_disk_does_not_fill_the_others() {
    run(7, follower(Lasting::FullDisk), 24);
}

#[test]
#[ignore = "second tier"]
fn a_follower_with_a_hung_disk_does_not_fill_the_others() {
    run(9, follower(Lasting::HungDisk), 24);
}

#[test]
#[ignore = "second tier"]
fn memory_and_disk_level_off_while_a_follower_is_down() {
    run(10, follower(Lasting::Down), 64);
}

#[test]
#[ignore = "second tier"]
fn a_follower_catches_up_over_a_link_of_1_mbit() {
    run(11, follower(Lasting::ThinLinks(1_000_000)), 4);
}

#[test]
#[ignore = "second tier"]
fn writes_continue_over_links_of_1_mbit() {
    run(13, thin_links(1), 2);
}

#[test]
#[ignore = "second tier"]
fn writes_continue_over_links_of_20_mbit() {
    run(14, thin_links(20), 7);
}

#[test]
#[ignore = "second tier"]
fn writes_continue_when_the_leader_is_isolated_deaf_or_mute() {
    for (seed, fault) in [(15, Lasting::Isolated), (17, Lasting::Deaf), (18, Lasting::Mute)] {
        run(seed, leader(fault), 2);
    }
}

#[test]
#[ignore = "second tier"]
fn age_limits_hold_while_the_clock_of_the_leader_stays_a_year_ahead() {
    run(19, leader(Lasting::ClockAhead), 0);
}

#[test]
#[ignore = "second tier"]
fn a_seed_with_a_liveness_phase_gives_the_same_trace() {
    super::campaign::run_twice_with_liveness(3, Duration::from_secs(10)).unwrap();
}

/// In these seeds, old views, a member that accepts no entries, or a snapshot put pressure on disk space.
#[test]
#[ignore = "second tier"]
fn no_disk_fills_for_seeds_that_once_failed() {
    for seed in [15, 31, 49, 82, 119, 162] {
        super::run_with_script(seed, super::LENGTH, world::script_with_liveness(seed, None));
    }
}

#[test]
#[ignore = "second tier"]
fn a_healed_majority_makes_progress_for_seeds_0_to_7() {
    for seed in 0..8 {
        super::run_with_script(seed, super::LENGTH, world::script_with_liveness(seed, None));
    }
}
