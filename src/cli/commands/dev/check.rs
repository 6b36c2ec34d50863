//! `meshstore dev check`: runs workloads under a fault schedule, checks the recorded histories, and writes a report.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, builder::PossibleValuesParser};
use meshstore_api::model::millis;
use meshstore_check::{
    history::{Outcome, Verdict},
    liveness::{Probe, Progress, STALL_LIMIT},
    report::{Fault, History, PAGE, Report},
    run::{Run, now_ns},
    workloads,
};
use meshstore_client::{Client, ReadMode};
use meshstore_dev::{Cluster, Event, Request};
use serde_json::json;

use super::{NodesArgs, ScheduleArgs, start::print_events};
use crate::{
    failure::{CONFLICT, Failure},
    input::options::duration,
    output::{Output, shell_quote, table},
    signals::Signals,
};

/// Frequent flushes and a short log, so that a run has flushes, purges and snapshots.
const SETTINGS: [&str; 3] = ["storage.flush_mib=1", "storage.flush_after_s=2", "raft.keep_entries=200"];
/// The longest run. It is limited because histories are held in memory.
const MAX_DURATION: Duration = Duration::from_secs(30 * 60);

#[derive(Args, Debug)]
#[command(
    after_help = "Clients make calls while faults happen, and checkers decide whether one correct store could have given \
    all those responses. The run is also invalid if no write commits for 10s while a majority is healthy; faults last that \
    long only with --outage. The exit code is 0 for valid, 5 for invalid, and 1 if a checker cannot decide. With an odd seed, leaders read \
    under their lease.\n\nExamples:\n  meshstore dev check\n  meshstore dev check --nodes 5 --duration 2m --seed 7\n  \
    meshstore dev check --outage 20s --duration 7m\n  \
    meshstore dev check --workload register --read stale    # invalid"
)]
pub(super) struct Check {
    /// Workloads, which run at the same time; append and held are transactions
    #[arg(
        long, value_name = "NAME,...", value_delimiter = ',', default_value = "register,append,held,lock,mailbox",
        value_parser = PossibleValuesParser::new(workloads::all().iter().map(|workload| workload.name()))
    )]
    workload: Vec<String>,
    /// How long to inject faults, from 1s to 30m
    #[arg(long, value_name = "TIME", default_value = "35s", value_parser = duration)]
    duration: Duration,
    #[command(flatten)]
    schedule: ScheduleArgs,
    #[command(flatten)]
    nodes: NodesArgs,
    /// New or empty directory for the report and the histories [default: meshstore-check-SEED]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

impl Check {
    pub(super) async fn run(self, out: &Output, read: Option<ReadMode>) -> Result<(), Failure> {
        if !(Duration::from_secs(1)..=MAX_DURATION).contains(&self.duration) {
            return Err(Failure::usage("--duration must be from 1s to 30m; for more, make several runs"));
        }
        if let Some(ReadMode::AtLeast(_)) = read {
            return Err(Failure::usage(
                "--read must be linearizable or stale here: a new cluster has no revision to wait for",
            ));
        }
        let seed = self.schedule.choose_seed();
        let mut signals = Signals::listen()?;
        let directory = self.create_directory(seed)?;
        let run = self.run_cluster(out, seed, read.unwrap_or(ReadMode::Linearizable), &directory);
        let report = signals.interrupt(run).await.flatten();
        if report.is_err() && self.out.is_none() {
            // Removes the directory only if it is empty.
            let _ = fs::remove_dir(&directory);
        }
        print(out, &report?, seed, &directory)
    }

    /// Creates the report directory. An earlier run's directory is never reused, since its files would be mistaken for
    /// this run's.
    fn create_directory(&self, seed: u64) -> Result<PathBuf, Failure> {
        if let Some(directory) = &self.out {
            let mut entries =
                fs::create_dir_all(directory).and_then(|()| fs::read_dir(directory)).map_err(unwritable(directory))?;
            return match entries.next() {
                None => Ok(directory.clone()),
                Some(_) => {
                    Err(Failure::usage(format!("--out: {} is not empty; name a new directory", directory.display())))
                }
            };
        }
        let mut directory = PathBuf::from(format!("meshstore-check-{seed}"));
        let mut runs = 1;
        while let Err(error) = fs::create_dir(&directory) {
            if error.kind() != std::io::ErrorKind::AlreadyExists {
                return Err(unwritable(&directory)(error));
            }
            runs += 1;
            directory = format!("meshstore-check-{seed}-{runs}").into();
        }
        Ok(directory)
    }

    async fn run_cluster(&self, out: &Output, seed: u64, read: ReadMode, directory: &Path) -> Result<Report, Failure> {
        let mut options = self.nodes.options()?;
        let lease_reads = format!("raft.lease_reads={}", seed % 2 == 1);
        options.settings.splice(..0, SETTINGS.map(String::from).into_iter().chain([lease_reads]));
        let cluster = Cluster::start(&options).await?;
        let started = cluster.status();
        if started.environment.get("MESHSTORE_CA").is_some_and(Option::is_some) {
            return Err(Failure::usage("--set: the workloads do not speak TLS"));
        }
        let mut chosen = workloads::all();
        chosen.retain(|workload| self.workload.iter().any(|name| name == workload.name()));
        let run = Run::start(chosen, started.endpoints.clone(), read, seed).await?;
        let client = Client::builder().endpoints(&started.endpoints).connect_lazy()?;
        let probe = Probe::start(&client, &started.endpoints, STALL_LIMIT, now_ns)?;
        cluster.restart_timeline(Duration::from_nanos(now_ns()));
        let faults = async {
            cluster.ask(self.schedule.request(seed)).await?;
            tokio::time::sleep(self.duration).await;
            cluster.ask(Request::Heal).await.map(drop)
        };
        let healed = tokio::select! {
            biased;
            () = print_events(out, &cluster), if !out.json => Ok(()),
            healed = faults => healed,
        };
        let commits_ns = probe.stop();

        let mut report = if healed.is_ok() { run.finish().await? } else { run.abandon().await };
        let ended = cluster.status();
        report
            .violations
            .extend(ended.timeline.iter().filter(|event| event.is_problem).map(|event| event.what.clone()));
        report.violations.extend(healed.err().map(|error| format!("the cluster has not recovered: {error}")));
        report.faults = faults_of(&ended.timeline);
        report.progress = Some(Progress::of(commits_ns, &report));
        report.setup = format!("A cluster of size {}, under {} faults.", ended.nodes.len(), report.faults.len());
        report.command = self.command_line(seed, read);
        report.write(directory).map_err(unwritable(directory))?;
        if !report.verdict().is_valid() {
            for node in &ended.nodes {
                fs::copy(&node.log, directory.join(format!("node-{}.log", node.id))).map_err(unwritable(directory))?;
            }
        }
        Ok(report)
    }

    /// The command line that repeats this run with the same seed and options.
    fn command_line(&self, seed: u64, read: ReadMode) -> String {
        let seconds = self.duration.as_secs_f64().ceil();
        let mut words = vec![format!(
            "meshstore dev check --seed {seed} --duration {seconds}s --workload {}",
            self.workload.join(",")
        )];
        let NodesArgs { nodes, set, binary } = &self.nodes;
        let faults = &self.schedule.faults;
        words.extend((!faults.is_empty()).then(|| format!("--faults {}", faults.join(","))));
        words.extend(self.schedule.outage.map(|outage| format!("--outage {}ms", outage.as_millis())));
        words.extend(nodes.map(|nodes| format!("--nodes {nodes}")));
        words.extend(set.iter().map(|setting| format!("--set {}", shell_quote(setting))));
        words.extend(binary.iter().map(|binary| format!("--binary {}", shell_quote(binary))));
        if let ReadMode::Stale(age) = read {
            words.push(format!("--read stale:{}ms", age.as_millis()));
        }
        words.join(" ")
    }
}

fn unwritable(directory: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |error| {
        Failure::Failed(format!("cannot write to {}: {error}; name another directory with --out", directory.display()))
    }
}

/// The faults in a timeline, each lasting until the next `heal`.
fn faults_of(timeline: &[Event]) -> Vec<Fault> {
    let mut healed = Vec::new();
    let mut active = Vec::new();
    for Event { at_ms, command, what, has_healthy_majority, .. } in timeline {
        let ns = at_ms * 1_000_000;
        match command.as_deref().and_then(|command| command.split(' ').next()) {
            None | Some("chaos") => {}
            Some("heal") => healed.extend(active.drain(..).map(|fault| Fault { until_ns: ns, ..fault })),
            Some(name) => {
                active.push(Fault { name: name.into(), what: what.clone(), from_ns: ns, ..Fault::default() });
                // Faults accumulate, so the latest event decides for all active faults whether a majority is healthy.
                active.iter_mut().for_each(|fault| fault.spares_majority = *has_healthy_majority);
            }
        }
    }
    healed
}

fn print(out: &Output, report: &Report, seed: u64, directory: &Path) -> Result<(), Failure> {
    let verdict = report.verdict();
    let page = directory.join(PAGE).display().to_string();
    let counts =
        |history: &History| [Outcome::Ok(()), Outcome::Failed, Outcome::Unknown].map(|outcome| history.count(&outcome));
    let object = |history: &History| {
        let [succeeded, failed, unknown] = counts(history);
        json!({
            "name": history.workload.name(), "verdict": history.verdict.word(), "why": history.verdict.why(),
            "succeeded": succeeded, "failed": failed, "unknown": unknown,
        })
    };
    let row = |history: &History| {
        let words = [history.workload.name(), history.verdict.word()].map(String::from);
        words.into_iter().chain(counts(history).map(|count| count.to_string())).collect()
    };
    let json = json!({
        "verdict": verdict.word(), "seed": seed, "report": page, "faults": report.faults.len(), "violations": report.violations,
        "workloads": report.histories.iter().map(object).collect::<Vec<_>>(),
        "progress": report.progress.as_ref().map(|progress| json!({
            "writes": progress.writes, "longest_stall_ms": millis(progress.longest_stall),
            "longest_stall_with_majority_ms": millis(progress.longest_stall_with_majority),
        })),
    });
    out.print(&json, || {
        let workloads =
            table(&["workload", "verdict", "succeeded", "failed", "unknown"], report.histories.iter().map(row));
        let reason = verdict.why().map(|reason| format!("{reason}\n\n")).unwrap_or_default();
        let progress = report.progress.as_ref().map(|progress| format!("progress: {progress}\n")).unwrap_or_default();
        format!("\n{workloads}\n\n{reason}{progress}report: {page}\n{}", verdict.word())
    })?;
    match verdict {
        Verdict::Valid => Ok(()),
        Verdict::Invalid(_) => Err(Failure::Exit(CONFLICT)),
        Verdict::Unknown(_) => Err(Failure::Exit(1)),
    }
}
