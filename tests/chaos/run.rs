//! One run: a cluster, workloads, faults chosen by a seed, and the verdicts of the checkers.

use std::{fs, path::PathBuf, time::Duration};

use meshstore::client::ReadMode;
use meshstore_check::{
    report::{Fault, Report},
    run::{Run, now_ns},
    workloads,
};
use meshstore_test_support::lasting::Scenario;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    cluster::{Cluster, Settings, fresh},
    liveness,
    nemesis::{self, ALL, Nemesis, World},
};

/// The histories of passing runs are deleted if they exceed this size.
const KEPT_BYTES: u64 = 16 << 20;

/// The plan of a run. The same plan makes the same choices, but not the same run, since processes and the kernel are not
/// deterministic.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub seconds: u64,
    pub nodes: u64,
    /// Names of the workloads, which run concurrently.
    pub workloads: Vec<String>,
    pub nemeses: Vec<Nemesis>,
    /// Injects the faults in order instead of at random, and continues until each has been injected.
    pub injects_all: bool,
    /// The lasting faults of a liveness phase, which follows the history.
    pub liveness: Option<Scenario>,
    /// Another build, for upgrades.
    pub other_binary: Option<PathBuf>,
    /// The parent of the run's output directory.
    pub out: PathBuf,
}

impl Plan {
    pub fn name(&self) -> String {
        format!("seed-{}-{}", self.seed, self.workloads.join("+"))
    }

    fn settings(&self, rng: &mut StdRng) -> Settings {
        let mut settings = Settings::plain(self.nodes);
        settings.seed = self.seed;
        let lease_reads = self.seed % 2 == 1;
        settings.raft = match (rng.random_bool(0.5), lease_reads) {
            (true, false) => "keep_entries = 200\n",
            (false, false) => "keep_entries = 5000\n",
            (true, true) => "keep_entries = 200\nlease_reads = true\n",
            (false, true) => "keep_entries = 5000\nlease_reads = true\n",
        };
        settings.inner_faults = self.liveness.is_some();
        settings.retains_little = self.liveness.is_some();
        for nemesis in &self.nemeses {
            nemesis.ask(&mut settings);
        }
        if settings.volumes.is_some() && !self.nemeses.contains(&Nemesis::ReadOnly) && rng.random_bool(0.3) {
            settings.volumes = Some(super::volume::FileSystem::Xfs);
        }
        settings
    }

    /// The command line that replays this plan.
    fn command(&self) -> String {
        let Self { seed, seconds, nodes, .. } = self;
        let workloads = self.workloads.join(",");
        let nemeses = self.nemeses.iter().map(|nemesis| nemesis.name()).collect::<Vec<_>>().join(",");
        let liveness = if self.liveness.is_some() { " --liveness" } else { "" };
        format!(
            "scripts/chaos --seed {seed} --seconds {seconds} --nodes {nodes} --workload {workloads} --nemesis {nemeses}{liveness}"
        )
    }

    /// Describes the run in one line.
    pub fn line(&self, report: &Report) -> String {
        format!(
            "seed {}, {} nodes, {}: {} answered, {} faults, longest silence {:.1} s: {}",
            self.seed,
            self.nodes,
            self.workloads.join("+"),
            report.answered(),
            report.faults.len(),
            report.longest_silence_s(),
            if report.verdict().is_valid() { "valid" } else { "FAILED" }
        )
    }

    /// Describes why the run failed, if it did.
    pub fn failure(&self, report: &Report) -> Option<String> {
        report
            .verdict()
            .why()
            .map(|reason| format!("seed {}: {reason}\nsee {}", self.seed, self.out.join(self.name()).display()))
    }
}

/// Carries out a plan, and writes the report to files.
pub async fn run(plan: &Plan) -> Report {
    let mut rng = StdRng::seed_from_u64(plan.seed);
    let directory = fresh(plan.out.join(plan.name()));
    let settings = plan.settings(&mut rng);
    let cluster = Cluster::start(&settings, &directory).await;
    let chosen =
        plan.workloads.iter().map(|name| workloads::named(name).unwrap_or_else(|| panic!("no workload {name}")));
    let run = Run::start(chosen.collect(), cluster.endpoints(), ReadMode::Linearizable, plan.seed).await.unwrap();
    let mut world = World::new(cluster, rng, plan.other_binary.clone());
    let faults = inject_faults(plan, &mut world).await;

    let volumes = settings.volumes.map_or("none".into(), |kind| format!("{kind:?}"));
    let setup = format!("{} nodes. Namespaces: {}. Volumes: {volumes}.", plan.nodes, settings.network);
    let mut report = Report { setup, command: plan.command(), faults, ..run.finish().await.unwrap() };
    if let Some(scenario) = &plan.liveness {
        match liveness::run(&mut world, scenario).await {
            Ok(summary) => report.setup += &format!(" Under {scenario:?} it {summary}."),
            Err(violation) => report.violations.push(format!("liveness: {violation}\n{scenario:?}")),
        }
        report.violations.extend(world.cluster.settle().await.err());
    }
    report.violations.extend(world.violations.drain(..).chain(world.cluster.complaints()));
    report.write(&directory).unwrap();
    if report.verdict().is_valid() {
        // Logs of nodes and large histories are kept only for failed runs.
        for entry in fs::read_dir(directory).unwrap().flatten() {
            let is_log = entry.path().extension().is_some_and(|extension| extension == "log");
            if is_log || entry.metadata().is_ok_and(|metadata| metadata.len() > KEPT_BYTES) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
    report
}

/// Injects faults one after the other, sometimes two at a time, until the time is up. At the end everything is healed.
async fn inject_faults(plan: &Plan, world: &mut World) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    let end_ns = now_ns() + plan.seconds * 1_000_000_000;
    // Longer runs have longer faults.
    let (rest, hold) = if plan.seconds < 20 { (400..1_200, 600..2_000) } else { (1_000..3_000, 1_500..6_000) };
    while now_ns() < end_ns || plan.injects_all && faults.len() < plan.nemeses.len() {
        tokio::time::sleep(Duration::from_millis(world.rng.random_range(rest.clone()))).await;
        if plan.nemeses.is_empty() {
            continue;
        }
        let count = if world.rng.random_bool(0.25) { 2 } else { 1 };
        let first = faults.len();
        for _ in 0..count {
            let nemesis = match plan.injects_all {
                true => plan.nemeses[faults.len() % plan.nemeses.len()],
                false => plan.nemeses[world.rng.random_range(0..plan.nemeses.len())],
            };
            world.watch();
            let from_ns = now_ns();
            let description = nemesis.inject(world).await;
            // The short runs print each fault, since one that hangs is killed before it writes its report.
            if plan.injects_all {
                println!("{description}");
            }
            faults.push(Fault {
                name: nemesis.name().into(),
                what: description,
                from_ns,
                until_ns: from_ns,
                ..Fault::default()
            });
        }
        tokio::time::sleep(Duration::from_millis(world.rng.random_range(hold.clone()))).await;
        world.heal().await;
        for fault in &mut faults[first..] {
            fault.until_ns = now_ns();
        }
    }
    world.heal().await;
    faults
}

/// Splits the faults with these names (or all, if there are none) into those that this machine supports, and the
/// reasons why it does not support the rest.
pub fn available(names: &[String], other_binary: bool) -> (Vec<Nemesis>, Vec<String>) {
    if let Some(unknown) = names.iter().find(|name| Nemesis::by_name(name).is_none()) {
        panic!("there is no nemesis {unknown}; there are:\n{}", nemesis::list());
    }
    let mut available = Vec::new();
    let mut skipped = Vec::new();
    for (nemesis, name, ..) in ALL {
        if !names.is_empty() && !names.iter().any(|requested| requested == name) {
            continue;
        }
        match nemesis.missing(other_binary) {
            None => available.push(*nemesis),
            Some(reason) => skipped.push(format!("{name}: {reason}")),
        }
    }
    (available, skipped)
}
