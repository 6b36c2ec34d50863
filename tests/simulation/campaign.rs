//! A campaign: runs many seeds in parallel, with a progress bar. Started by `scripts/simulate`, with these variables:
//!
//! * `SIMULATION_SEEDS`: number of seeds; `SIMULATION_SEED`: the first one;
//! * `SIMULATION_SECONDS`: simulated time of faults in each run;
//! * `SIMULATION_LIVENESS`: each run has a [liveness phase](super::liveness);
//! * `SIMULATION_TWICE`: every n-th seed runs twice, and must give the same trace;
//! * `SIMULATION_VERBOSE`: prints the logs of the nodes;
//! * `SIMULATION_STOP`: stops after the first failure;
//! * `SIMULATION_WORKLOAD`: runs only this workload, instead of those that the seed chooses.
//!
//! The seeds are run by worker processes, one per CPU; `SIMULATION_EVERY` is the distance between the seeds of one worker.
//! Processes rather than threads, because some counters belong to the process, such as tokio's task ids, and must be the same in
//! every run of a seed.

use std::{
    cell::Cell,
    env,
    fmt::Write as _,
    io::{BufRead, BufReader, Write as _},
    panic::{AssertUnwindSafe, catch_unwind},
    process::{Child, Command, Stdio},
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use indicatif::{ProgressBar, ProgressStyle};
use meshstore_check::workloads;
use meshstore_test_support::faketime;
use serde::{Deserialize, Serialize};

use super::{number, world::Report};

/// Prefix of the lines that a worker prints for the campaign.
const MARK: &str = "campaign: ";

/// A message from a worker.
#[derive(Serialize, Deserialize)]
enum WorkerMessage {
    Begun(u64),
    Ended(Outcome),
}

/// The result of a seed.
#[derive(Serialize, Deserialize)]
struct Outcome {
    seed: u64,
    twice: bool,
    answered: usize,
    faults: usize,
    simulated: Duration,
    failed: Option<String>,
}

/// The sum of all results.
#[derive(Default)]
struct Totals {
    seeds: usize,
    twice: usize,
    answered: usize,
    faults: usize,
    simulated: Duration,
    failed: Vec<(u64, String)>,
}

impl Totals {
    fn add(&mut self, outcome: Outcome) {
        self.seeds += 1;
        self.twice += usize::from(outcome.twice);
        self.answered += outcome.answered;
        self.faults += outcome.faults;
        self.simulated += outcome.simulated;
        self.failed.extend(outcome.failed.map(|reason| (outcome.seed, reason)));
    }
}

fn length() -> Duration {
    Duration::from_secs(number("SIMULATION_SECONDS").unwrap_or(120))
}

/// The only workload to run, if `SIMULATION_WORKLOAD` names one.
///
/// # Panics
///
/// If there is no workload of this name.
pub fn workload() -> Option<&'static str> {
    let requested = env::var("SIMULATION_WORKLOAD").ok()?;
    let names: Vec<_> = workloads::all().iter().map(|workload| workload.name()).collect();
    let found = names.iter().copied().find(|name| *name == requested);
    Some(found.unwrap_or_else(|| panic!("no workload {requested:?}; there are: {}", names.join(", "))))
}

/// Runs a campaign and prints a summary.
///
/// # Panics
///
/// If a seed failed.
pub fn run() {
    let first = number("SIMULATION_SEED").unwrap_or(0);
    let seeds = number("SIMULATION_SEEDS").unwrap_or(100);
    let stop = number("SIMULATION_STOP").is_some();
    let style = "{prefix} [{bar:30}] {pos}/{len} seeds, {msg}, {eta} left";
    let bar = ProgressBar::new(seeds).with_prefix("simulating");
    bar.set_style(ProgressStyle::with_template(style).unwrap().progress_chars("=> "));
    let totals = Mutex::new(Totals::default());
    let began = Instant::now();
    let workers = thread::available_parallelism().map_or(1, usize::from) as u64;
    thread::scope(|scope| {
        for worker in 0..workers.min(seeds) {
            let count = (seeds - worker).div_ceil(workers);
            let totals = &totals;
            let bar = &bar;
            scope.spawn(move || {
                follow(start(first + worker, count, workers), |outcome| {
                    let mut totals = totals.lock().unwrap();
                    totals.add(outcome);
                    bar.set_message(format!("{} failed", totals.failed.len()));
                    bar.inc(1);
                    !stop || totals.failed.is_empty()
                });
            });
        }
    });
    bar.finish_and_clear();
    let totals = totals.into_inner().unwrap();
    println!(
        "{} seeds of {} s ({} run twice), {:.1} simulated hours in {:.0} s: {} faults, {} answered calls, {} failed",
        totals.seeds,
        length().as_secs(),
        totals.twice,
        totals.simulated.as_secs_f64() / 3_600.0,
        began.elapsed().as_secs_f64(),
        totals.faults,
        totals.answered,
        totals.failed.len()
    );
    for (seed, reason) in totals.failed.iter().take(3) {
        println!("\nseed {seed}: {reason}");
    }
    for (seed, reason) in totals.failed.iter().skip(3) {
        println!("seed {seed}: {}", reason.lines().next().unwrap_or_default());
    }
    let seeds: Vec<u64> = totals.failed.iter().map(|(seed, _)| *seed).collect();
    assert!(seeds.is_empty(), "failed seeds: {seeds:?}");
}

/// Runs one seed twice, in a process of its own. Returns why it failed, if it did.
pub fn run_twice(seed: u64, length: Duration) -> Result<(), String> {
    verdict_of_twice(run_in_subprocess(seed, length, &[("SIMULATION_TWICE", "1")]))
}

/// Like [`run_twice`], with a liveness phase.
pub fn run_twice_with_liveness(seed: u64, length: Duration) -> Result<(), String> {
    verdict_of_twice(run_in_subprocess(seed, length, &[("SIMULATION_TWICE", "1"), ("SIMULATION_LIVENESS", "1")]))
}

fn verdict_of_twice(outcome: Outcome) -> Result<(), String> {
    assert!(outcome.twice || outcome.failed.is_some());
    outcome.failed.map_or(Ok(()), Err)
}

/// Runs one seed with a deliberate bug, in a process of its own. Returns why it failed, if it did.
#[cfg(feature = "sabotage")]
pub fn run_with(bug: meshstore_platform::sabotage::Bug, seed: u64, length: Duration) -> Option<String> {
    run_in_subprocess(seed, length, &[("MESHSTORE_SABOTAGE", bug.name())]).failed
}

/// Runs one seed in a process of its own, with these environment variables.
fn run_in_subprocess(seed: u64, length: Duration, variables: &[(&str, &str)]) -> Outcome {
    let mut command = worker(seed, 1, 1);
    command.env("SIMULATION_SECONDS", length.as_secs().to_string()).envs(variables.iter().copied());
    let mut ended = None;
    follow(command.spawn().unwrap(), |outcome| {
        ended = Some(outcome);
        true
    });
    ended.expect("the worker did nothing")
}

fn worker(first: u64, count: u64, every: u64) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "driven_worker", "--nocapture", "--test-threads=1"]).stdout(Stdio::piped());
    // The crate `h2` forgets a reset stream after a second of the machine's time. With that clock stopped, the course of a run
    // does not depend on how fast the machine is.
    if let Some(library) = faketime::library() {
        command.env("LD_PRELOAD", library).env("FAKETIME", "+0 x0.000001");
    }
    for (name, number) in [("SEED", first), ("SEEDS", count), ("EVERY", every)] {
        command.env(format!("SIMULATION_{name}"), number.to_string());
    }
    command
}

fn start(first: u64, count: u64, every: u64) -> Child {
    worker(first, count, every).spawn().unwrap()
}

/// Passes the results of a worker to `ended`, until that returns `false`. A worker that dies counts as a failure of its seed.
fn follow(mut worker: Child, mut ended: impl FnMut(Outcome) -> bool) {
    let mut running = None;
    for line in BufReader::new(worker.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        // The test runner may have printed something on the same line.
        let Some((_, message)) = line.split_once(MARK) else { continue };
        match serde_json::from_str(message).unwrap() {
            WorkerMessage::Begun(seed) => running = Some(seed),
            WorkerMessage::Ended(outcome) => {
                running = None;
                if !ended(outcome) {
                    // The worker may have ended already.
                    let _ = worker.kill();
                    break;
                }
            }
        }
    }
    let status = worker.wait().unwrap();
    if let Some(seed) = running {
        let reason = format!("its process ended: {status}");
        let nothing = Duration::ZERO;
        ended(Outcome { seed, twice: false, answered: 0, faults: 0, simulated: nothing, failed: Some(reason) });
    }
}

/// Runs a worker's share of the seeds, one after the other.
pub fn work() {
    let first = number("SIMULATION_SEED").unwrap_or(0);
    let seeds = number("SIMULATION_SEEDS").unwrap_or(1);
    let every = number("SIMULATION_EVERY").unwrap_or(1);
    let again = number("SIMULATION_TWICE").unwrap_or(50).max(1);
    if number("SIMULATION_VERBOSE").is_some() {
        let filter = "info,turmoil=warn,openraft=warn";
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    }
    // Prints a short line at once, since the panic may end the whole process. The full message follows with the outcome.
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.payload_as_str().unwrap_or("a panic without words");
        let line = message.lines().next().unwrap_or_default();
        let at =
            panic.location().map_or(String::new(), |location| format!(" ({}:{})", location.file(), location.line()));
        eprintln!("seed {}: {line}{at}", SEED.get());
    }));
    for seed in (0..seeds).map(|number| first + number * every) {
        send_to_parent(&WorkerMessage::Begun(seed));
        // A failed seed may leave state behind in its thread, so each seed gets a new one.
        let ran = thread::spawn(move || one(seed, length(), seed % again == 0)).join();
        send_to_parent(&WorkerMessage::Ended(ran.unwrap()));
    }
}

fn send_to_parent(message: &WorkerMessage) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{MARK}{}", serde_json::to_string(message).unwrap()).unwrap();
}

thread_local! {
    /// The seed that this thread runs.
    static SEED: Cell<u64> = const { Cell::new(0) };
}

fn one(seed: u64, length: Duration, twice: bool) -> Outcome {
    SEED.set(seed);
    let mut outcome = Outcome { seed, twice, answered: 0, faults: 0, simulated: Duration::ZERO, failed: None };
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let report = super::run(seed, length);
        if twice {
            same_trace(&report, &super::run(seed, length))?;
        }
        Ok(report)
    }));
    match ended {
        Ok(Ok(report)) => {
            (outcome.answered, outcome.faults) = (report.answered, report.faults);
            outcome.simulated = report.simulated;
        }
        Ok(Err(reason)) => outcome.failed = Some(reason),
        Err(panic) => {
            outcome.failed = Some(match (panic.downcast_ref::<String>(), panic.downcast_ref::<&str>()) {
                (Some(text), _) => text.clone(),
                (None, Some(text)) => (*text).to_owned(),
                (None, None) => "a panic without words".into(),
            });
        }
    }
    outcome
}

/// Compares two runs of a seed, event by event and call by call.
fn same_trace(first: &Report, second: &Report) -> Result<(), String> {
    let a = first.ledger.events();
    let b = second.ledger.events();
    for (number, (a, b)) in a.iter().zip(&b).enumerate() {
        if a != b {
            return Err(format!("not deterministic: event {number} was\n{a:?}\nand then\n{b:?}"));
        }
    }
    if a.len() != b.len() || first.lines != second.lines {
        return Err(format!("not deterministic: {} and {} events, or other calls", a.len(), b.len()));
    }
    Ok(())
}

/// Writes the histories of a failed seed to a file, and returns its path.
pub fn keep_histories(seed: u64, report: &Report) -> String {
    let mut text = String::new();
    for (workload, lines) in &report.lines {
        let _ = writeln!(text, "# {workload}\n{lines}");
    }
    let path = env::temp_dir().join(format!("meshstore-seed-{seed}.jsonl"));
    match std::fs::write(&path, text) {
        Ok(()) => path.display().to_string(),
        Err(error) => format!("not kept: {error}"),
    }
}
