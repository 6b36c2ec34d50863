//! What encryption at rest costs. A plain and an encrypted cluster take short turns, since the difference is smaller than the
//! changes of a machine's speed from second to second. The background work of one also slows the other, so only the processor time
//! shows that part of the cost.

use std::{collections::BTreeSet, fmt::Write as _, fs, time::Duration};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::{
    Shared,
    load::{self, Cost, Op, Plan},
    report,
    systems::{Kind, Setup, System},
};

const TURN: Duration = Duration::from_millis(100);
/// Short, so that a measurement has several flushes and compactions.
const FLUSH_AFTER_S: u64 = 5;

/// The load.
#[derive(Debug, clap::Args)]
pub struct Encryption {
    /// Operations to measure
    #[arg(long, value_delimiter = ',', default_value = "put,get,find")]
    ops: Vec<Op>,
    /// Number of clients, each with one call in flight
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// Number of keys and of documents
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Size of a value, in bytes
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Number of turns of each cluster
    #[arg(long, default_value_t = 250, value_parser = clap::value_parser!(u64).range(1..))]
    turns: u64,
}

struct Cluster {
    system: System,
    _home: TempDir,
}

#[derive(Clone, Copy, Default)]
struct Calls {
    count: u64,
    elapsed: Duration,
}

impl Cluster {
    async fn start(shared: &Shared, load: &Encryption, kind: Kind) -> Result<Self> {
        let home = shared.home()?;
        let setup = Setup { flush_after_s: FLUSH_AFTER_S, ..Setup::default() };
        let system = System::start_with(kind, setup, shared, home.path()).await?;
        for data in load.ops.iter().filter_map(|op| op.data()).collect::<BTreeSet<_>>() {
            system.fill(data, load.keys, load.value_bytes).await?;
        }
        system.settle().await?;
        Ok(Self { system, _home: home })
    }
}

pub async fn run(shared: &Shared, load: &Encryption) -> Result<()> {
    ensure!(!load.ops.contains(&Op::Watch), "watches cannot take turns: use --systems stream,encrypted --ops watch");
    let plain = Cluster::start(shared, load, Kind::Stream).await?;
    let encrypted = Cluster::start(shared, load, Kind::Encrypted).await?;
    let mut text = format!(
        "`{}`. {}\n\n| encrypted / plain (ratio) | calls a second | µs of the nodes' processors for a call |\n|---|---:|---:|\n",
        report::command(),
        shared.environment(&[Kind::Stream])?
    );
    for &op in &load.ops {
        eprintln!("measuring {}", op.name());
        writeln!(text, "| {} | {} |", op.name(), compare(load, op, &encrypted.system, &plain.system).await?)?;
    }
    tokio::join!(plain.system.stop(), encrypted.system.stop());
    println!("{text}");
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("encryption.md"), text).context("cannot write the results")
}

async fn compare(load: &Encryption, op: Op, encrypted: &System, plain: &System) -> Result<String> {
    let turns = take_turns(load, op, [encrypted, plain]);
    let (([encrypted_calls, plain_calls], plain_cost), encrypted_cost) = encrypted.meter(plain.meter(turns)).await?;
    let per_second = |calls: Calls| calls.count as f64 / calls.elapsed.as_secs_f64();
    let cpu_us = |cost: &Cost, calls: Calls| cost.used.server_cpu.as_secs_f64() * 1e6 / calls.count as f64;
    let cell = |encrypted: f64, plain: f64| format!("{encrypted:.0} / {plain:.0} ({:.2})", encrypted / plain);
    Ok(format!(
        "{} | {}",
        cell(per_second(encrypted_calls), per_second(plain_calls)),
        cell(cpu_us(&encrypted_cost, encrypted_calls), cpu_us(&plain_cost, plain_calls))
    ))
}

async fn take_turns(load: &Encryption, op: Op, systems: [&System; 2]) -> Result<[Calls; 2]> {
    let Encryption { clients, keys, value_bytes, turns, .. } = *load;
    let mut totals = [Calls::default(); 2];
    for run in 0..turns {
        for (system, total) in systems.iter().zip(&mut totals) {
            let began = Instant::now();
            let turn = load::run_clients(system, &Plan { op, clients, keys, value_bytes, seconds: TURN, run }).await?;
            ensure!(turn.errors == 0, "{} calls have failed", turn.errors);
            total.elapsed += began.elapsed();
            total.count += turn.all_calls;
        }
    }
    Ok(totals)
}
