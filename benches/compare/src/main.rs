//! Benchmarks meshstore, etcd, NATS and PostgreSQL, one after another, each as three processes on this machine. They get the same
//! load on the same disk. All have the same durability: a write is acknowledged after a quorum has synced it.
//! `scripts/bench` installs what is missing, and runs this program.

mod callgrind;
mod certificates;
mod chart;
mod encryption;
mod engines;
mod footprint;
mod growth;
mod instructions;
mod large;
mod load;
mod outages;
mod outbox;
mod overload;
mod processes;
mod queue;
mod report;
mod requests;
mod summary;
mod systems;
mod timeline;
mod training;
mod turns;

use std::{collections::BTreeSet, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, Result, anyhow, bail};
use clap::{Args, Parser, Subcommand};
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

use self::{
    encryption::Encryption,
    engines::Engines,
    footprint::Footprint,
    growth::Growth,
    instructions::Instructions,
    large::Large,
    load::{Cost, Measured, Op, Plan},
    outages::Outages,
    outbox::Outbox,
    overload::Overload,
    processes::mib,
    queue::Queue,
    report::Row,
    summary::Summary,
    systems::{Kind, Setup, System},
    timeline::Timeline,
};

/// Compare the speed of meshstore, etcd, NATS and PostgreSQL on this machine
#[derive(Debug, Parser)]
#[command(
    name = "scripts/bench",
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  scripts/bench --quick\n  scripts/bench --ops put,get --clients 256 --rounds 3\n  scripts/bench summary --only put,find\n  scripts/bench footprint\n  scripts/bench growth\n  scripts/bench timeline --minutes 30"
)]
struct Options {
    #[command(subcommand)]
    other: Option<Other>,
    #[command(flatten)]
    speed: Speed,
    #[command(flatten)]
    shared: Shared,
}

#[derive(Debug, Subcommand)]
enum Other {
    /// Count the instructions that the nodes execute for a request
    Instructions(Instructions),
    /// Measure the main figures for one table: calls beside etcd, NATS and PostgreSQL, bulk load, disk, memory and growth
    Summary(Summary),
    /// Measure memory, disk space, and the time of a restart
    Footprint(Footprint),
    /// Measure how the cost of puts and gets grows with value size, clients, nodes, records and watchers
    Growth(Growth),
    /// Time calls among a million documents, ten million audit records and 100,000 mailboxes, and among a tenth of them
    Large(Large),
    /// Measure mailboxes as work queues and subscribers, compared with JetStream and with PostgreSQL's SKIP LOCKED
    Queue(Queue),
    /// Keep thousands of engines present, with link reports and messages, and kill the leader meanwhile
    Engines(Engines),
    /// Run thousands of engines through outages and overload of the store, and compare a request with a put
    Outages(Outages),
    /// Compare an engine's outbox with sending directly, in an outage and after it
    Outbox(Outbox),
    /// Offer more writes than meshstore and etcd can take, and measure what waiting mail costs
    Overload(Overload),
    /// Measure what encryption at rest costs
    Encryption(Encryption),
    /// Run meshstore under load for a long time, and record speed, memory and disk space
    Timeline(Timeline),
    /// Send every kind of request without measuring, so that an instrumented binary records a profile
    Train,
}

/// Paths of programs, data and results.
#[derive(Clone, Debug, Args)]
struct Shared {
    /// Path of the meshstore binary
    #[arg(long, global = true, env = "MESHSTORE_BINARY", default_value = "target/release/meshstore")]
    meshstore: PathBuf,
    /// Path of the etcd binary
    #[arg(long, global = true, env = "ETCD_BINARY", default_value = "etcd")]
    etcd: PathBuf,
    /// Path of the NATS server
    #[arg(long, global = true, env = "NATS_BINARY", default_value = "nats-server")]
    nats: PathBuf,
    /// Directory with PostgreSQL's binaries
    #[arg(long, global = true, env = "POSTGRES_BIN", default_value = "/usr/lib/postgresql/15/bin")]
    postgres: PathBuf,
    /// Directory for the data of the systems. Each run uses a new directory in it, and removes that afterwards
    #[arg(long, global = true, env = "BENCH_DATA", default_value = "/var/tmp")]
    data: PathBuf,
    /// Directory for the results: tables, plots and raw figures
    #[arg(long, global = true, default_value = "benches/results")]
    out: PathBuf,
}

impl Shared {
    /// A new directory for one run of a system, deleted when the returned value is dropped.
    fn home(&self) -> Result<TempDir> {
        Ok(tempfile::Builder::new().prefix("meshstore-bench-").tempdir_in(&self.data)?)
    }

    /// Describes the machine, and the versions that these systems' binaries report.
    fn environment(&self, kinds: &[Kind]) -> Result<String> {
        let programs: BTreeSet<PathBuf> = kinds.iter().map(|kind| kind.program(self)).collect();
        let versions = programs.iter().map(|program| processes::version(program)).collect::<Result<Vec<_>>>()?;
        Ok(format!("{}. {}", report::machine(), versions.join("; ")))
    }
}

/// The options of the comparison.
#[derive(Debug, Args)]
struct Speed {
    /// Systems to measure
    #[arg(long, value_delimiter = ',', default_value = "etcd,unary,stream,postgres,nats")]
    systems: Vec<Kind>,
    /// Operations to measure
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "put,get,stale,mixed,cas,txn8,range,delete,batch,watch,message"
    )]
    ops: Vec<Op>,
    /// Numbers of clients, each with one call in flight
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1024")]
    clients: Vec<u32>,
    /// Sizes of a value, in bytes
    #[arg(long, value_delimiter = ',', default_value = "256")]
    value_bytes: Vec<usize>,
    /// Number of keys
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Duration of each measurement in seconds, after a warm-up of a fifth of it
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Additional pause before the measurements, in seconds, after a system was filled and has settled
    #[arg(long, default_value_t = 0)]
    rest: u64,
    /// Number of rounds. Each round measures everything again, with newly started systems in another order
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Run one short round: put and get with 64 and 256 clients, 3 s each. Overrides --ops, --clients, --rounds and
    /// --seconds
    #[arg(long)]
    quick: bool,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> ExitCode {
    let Options { other, speed, shared } = Options::parse();
    let measured = async {
        match &other {
            None => measure(&shared, speed).await,
            Some(Other::Instructions(plan)) => instructions::run(&shared, plan).await,
            Some(Other::Summary(plan)) => summary::run(&shared, plan).await,
            Some(Other::Footprint(plan)) => footprint::run(&shared, plan).await,
            Some(Other::Growth(plan)) => growth::run(&shared, plan).await,
            Some(Other::Large(plan)) => large::run(&shared, plan).await,
            Some(Other::Queue(plan)) => queue::run(&shared, plan).await,
            Some(Other::Engines(plan)) => engines::run(&shared, plan).await,
            Some(Other::Outages(plan)) => outages::run(&shared, plan).await,
            Some(Other::Overload(plan)) => overload::run(&shared, plan).await,
            Some(Other::Outbox(plan)) => outbox::run(&shared, plan).await,
            Some(Other::Encryption(plan)) => encryption::run(&shared, plan).await,
            Some(Other::Timeline(plan)) => timeline::run(&shared, plan).await,
            Some(Other::Train) => training::run(&shared).await,
        }
    };
    let ended = tokio::select! {
        ended = measured => ended,
        ended = interrupted() => ended,
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("scripts/bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Waits for SIGINT or SIGTERM, and returns an error then, so that `main` returns normally and the nodes are stopped.
async fn interrupted() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
    Err(anyhow!("interrupted"))
}

async fn measure(shared: &Shared, mut speed: Speed) -> Result<()> {
    if speed.quick {
        speed.ops = vec![Op::Put, Op::Get];
        speed.clients = vec![64, 256];
        speed.rounds = 1;
        speed.seconds = 3;
    }
    if speed.rounds == 0 || speed.seconds == 0 || speed.clients.contains(&0) || speed.keys == 0 {
        bail!("rounds, seconds, clients and keys must be at least 1");
    }
    let is_measured = |kind: &Kind| speed.ops.iter().any(|op| kind.does(*op));
    let environment = shared.environment(&speed.systems.iter().copied().filter(is_measured).collect::<Vec<_>>())?;
    let mut rows = Vec::new();
    for round in 0..speed.rounds {
        let mut order = speed.systems.clone();
        order.rotate_left(round as usize % speed.systems.len().max(1));
        for kind in order {
            for bytes in &speed.value_bytes {
                rows.extend(system(shared, &speed, kind, *bytes, round).await?);
            }
        }
    }
    report::write(&shared.out, &environment, &rows).context("cannot write the results")
}

/// Starts a system with empty data, fills it, runs all operations, and stops it.
async fn system(shared: &Shared, speed: &Speed, kind: Kind, value_bytes: usize, round: u32) -> Result<Vec<Row>> {
    let ops: Vec<Op> = speed.ops.iter().copied().filter(|op| kind.does(*op)).collect();
    if ops.is_empty() {
        return Ok(Vec::new());
    }
    let home = shared.home()?;
    let seconds = Duration::from_secs(speed.seconds);
    eprintln!("starting {kind}");
    let system = System::start_with(kind, Setup::for_window(seconds), shared, home.path()).await;
    let system = system.with_context(|| format!("cannot start {kind}"))?;
    for data in ops.iter().filter_map(|op| op.data()).collect::<BTreeSet<_>>() {
        system.fill(data, speed.keys, value_bytes).await.with_context(|| format!("cannot fill {kind}"))?;
    }
    system.settle().await?;
    tokio::time::sleep(Duration::from_secs(speed.rest)).await;
    // `scripts/flame` uses this line to detect the start of the load.
    eprintln!("round {}: {kind}, values of {value_bytes} bytes", round + 1);
    let mut rows = Vec::new();
    for op in ops {
        for clients in &speed.clients {
            let plan = Plan {
                op,
                clients: *clients,
                keys: speed.keys,
                value_bytes,
                seconds,
                run: u64::from(round) << 32 | rows.len() as u64,
            };
            rows.push(one(&system, &plan, kind, round).await?);
        }
    }
    system.stop().await;
    Ok(rows)
}

/// Runs one measurement on a settled system, and leaves it settled.
async fn one(system: &System, plan: &Plan, kind: Kind, round: u32) -> Result<Row> {
    let metered = system.meter(load::run(system, plan)).await;
    let (measured, cost) = metered.with_context(|| format!("{kind}, {}", plan.op.name()))?;
    let row = row(kind, plan, round, &measured, &cost);
    eprintln!("  {}", row.line());
    Ok(row)
}

fn row(kind: Kind, plan: &Plan, round: u32, measured: &Measured, cost: &Cost) -> Row {
    let us = |quantile| measured.latency_us.value_at_quantile(quantile);
    let per_second = measured.latency_us.len() as f64 * plan.op.items() as f64 / plan.seconds.as_secs_f64();
    // The cost includes the warm-up, so it is divided by all calls, not only by the measured ones.
    let calls = measured.all_calls.max(1);
    Row {
        system: kind,
        op: plan.op,
        clients: plan.clients,
        value_bytes: plan.value_bytes,
        round,
        rate: cost.rate(per_second, calls),
        p50_us: us(0.5),
        p99_us: us(0.99),
        p999_us: us(0.999),
        errors: measured.errors,
        syncs: cost.used.syncs as f64 / calls as f64,
        peak_mib: mib(cost.used.peak_bytes),
        disk_mib: mib(cost.used.disk_bytes),
    }
}
