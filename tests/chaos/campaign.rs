//! Campaigns of many runs, for `scripts/chaos`.
//!
//! Variables: `CHAOS_RUNS` (number of runs), `CHAOS_SECONDS` (length of each), `CHAOS_SEED` (the first seed), `CHAOS_NODES`,
//! `CHAOS_WORKLOAD` and `CHAOS_NEMESIS` (names separated by commas), `CHAOS_OUT` (directory for reports), `CHAOS_CYCLES`,
//! `CHAOS_LIVENESS` (each run has a liveness phase);
//! `MESHSTORE_OTHER_BINARY` is another build, for upgrades.

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use meshstore_check::workloads;
use meshstore_test_support::lasting::Scenario;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    nemesis::{self, Nemesis},
    run::{
        Plan, available, {self},
    },
};

fn text(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

pub fn number(name: &str) -> Option<u64> {
    text(name).map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

fn names(name: &str) -> Vec<String> {
    text(name).map(|text| text.split(',').map(str::to_owned).collect()).unwrap_or_default()
}

/// The first seed.
pub fn seed() -> u64 {
    number("CHAOS_SEED").unwrap_or(1)
}

/// Directory for the reports.
pub fn out() -> PathBuf {
    text("CHAOS_OUT").map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("target/chaos"), PathBuf::from)
}

/// How many kinds of faults a run has, unless `CHAOS_NEMESIS` names them.
const MIX: std::ops::Range<usize> = 4..9;

fn plan(seed: u64, nemeses: &[Nemesis], chosen: bool) -> Plan {
    let mut rng = StdRng::seed_from_u64(seed);
    let has_liveness = number("CHAOS_LIVENESS").is_some();
    let mut mix = nemeses.to_vec();
    if !chosen {
        mix.retain(|nemesis| has_liveness || !nemesis::LASTING.contains(nemesis));
        mix.shuffle(&mut rng);
        mix.truncate(rng.random_range(MIX));
    }
    let mut kinds = names("CHAOS_WORKLOAD");
    if kinds.is_empty() {
        // Two random workloads, which run concurrently.
        kinds = workloads::all().iter().map(|workload| workload.name().to_owned()).collect();
        kinds.shuffle(&mut rng);
        kinds.truncate(2);
    }
    let nodes = number("CHAOS_NODES").unwrap_or(if rng.random_bool(0.3) { 5 } else { 3 });
    Plan {
        seed,
        seconds: number("CHAOS_SECONDS").unwrap_or(60),
        nodes,
        // Uses a separate RNG, so that replaying a run with explicit workloads and faults gives the same scenario.
        liveness: has_liveness.then(|| Scenario::choose(&mut StdRng::seed_from_u64(!seed), nodes)),
        workloads: kinds,
        nemeses: mix,
        other_binary: text("MESHSTORE_OTHER_BINARY").map(PathBuf::from),
        injects_all: false,
        out: out(),
    }
}

/// Executes the runs sequentially, and lists the failures with their seeds at the end.
pub async fn run() {
    super::tools::sweep();
    let requested = names("CHAOS_NEMESIS");
    let (nemeses, skipped) = available(&requested, text("MESHSTORE_OTHER_BINARY").is_some());
    for reason in &skipped {
        eprintln!("left out: {reason}");
    }
    assert!(!nemeses.is_empty(), "this machine can inject none of these faults");
    let runs = number("CHAOS_RUNS").unwrap_or(1);
    let first = seed();
    let mut failures = Vec::new();
    let mut answered = 0;
    let mut faults = 0;
    let mut summary = String::from("# Runs\n\n");
    for number in 0..runs {
        let plan = plan(first + number, &nemeses, !requested.is_empty());
        let report = run::run(&plan).await;
        answered += report.answered();
        faults += report.faults.len();
        eprintln!("{} of {runs}: {}", number + 1, plan.line(&report));
        let _ = writeln!(summary, "- [{}]({}/report.html)", plan.line(&report), plan.name());
        fs::write(out().join("summary.md"), &summary).unwrap();
        failures.extend(plan.failure(&report));
    }
    println!("{runs} runs, {faults} faults, {answered} answered calls, {} failed", failures.len());
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Repeats the runs that once found a bug.
pub async fn regress() {
    super::tools::sweep();
    let mut failures = Vec::new();
    let mut runs = 0;
    for line in include_str!("../regress/chaos.txt").lines().filter(|line| !line.starts_with('#')) {
        let (schedule, found) = line.split_once(": ").expect("a schedule and what it found");
        let [seed, seconds, nodes, kinds, faults] = schedule.split(' ').collect::<Vec<_>>()[..] else {
            panic!("not five words: {schedule}")
        };
        let split = |names: &str| names.split(',').map(str::to_owned).collect::<Vec<_>>();
        let (nemeses, skipped) = available(&split(faults), false);
        if !skipped.is_empty() {
            meshstore_test_support::skip(&format!("schedule {seed}: the fault {}", skipped.join("; ")));
            continue;
        }
        let plan = Plan {
            seed: seed.parse().unwrap(),
            seconds: seconds.parse().unwrap(),
            nodes: nodes.parse().unwrap(),
            workloads: split(kinds),
            nemeses,
            injects_all: false,
            liveness: None,
            other_binary: None,
            out: out(),
        };
        let report = run::run(&plan).await;
        runs += 1;
        println!("{}: {found}", plan.line(&report));
        // Printed at once, since a run that takes too long is killed.
        failures.extend(plan.failure(&report).inspect(|failure| println!("{failure}")));
    }
    println!("{runs} schedules that once found a bug, {} failed", failures.len());
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Prints the workloads and faults to choose from.
pub fn list() {
    let kinds: Vec<&str> = workloads::all().iter().map(|workload| workload.name()).collect();
    println!("workloads: {}\nnemeses:\n{}", kinds.join(", "), nemesis::list());
    let (_, skipped) = available(&[], text("MESHSTORE_OTHER_BINARY").is_some());
    for reason in skipped {
        println!("not here: {reason}");
    }
}
