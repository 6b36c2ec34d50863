//! Measures the cost of encryption at rest: an unencrypted and an encrypted cluster take [turns](crate::turns).

use std::{collections::BTreeSet, fmt::Write as _, fs};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::{
    Shared,
    load::Op,
    report,
    systems::{Kind, Setup, System},
    turns::{self, Load, Sample},
};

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
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    turns: u32,
}

struct Cluster {
    system: System,
    _home: TempDir,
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

pub async fn run(shared: &Shared, plan: &Encryption) -> Result<()> {
    ensure!(!plan.ops.contains(&Op::Watch), "watches cannot take turns: use --systems stream,encrypted --ops watch");
    let plain = Cluster::start(shared, plan, Kind::Stream).await?;
    let encrypted = Cluster::start(shared, plan, Kind::Encrypted).await?;
    let mut text = format!(
        "`{}`. {}\n\n| encrypted / plain | requests per second | CPU time of the nodes per request, µs | p99, ms |\n|---|---:|---:|---:|\n",
        report::command(),
        shared.environment(&[Kind::Stream])?
    );
    for (run, &op) in (0..).zip(&plan.ops) {
        eprintln!("measuring {}", op.name());
        let Encryption { clients, keys, value_bytes, turns: rounds, .. } = *plan;
        let load = Load { op, clients, keys, value_bytes, run, rounds };
        let measured = turns::measure(&[&encrypted.system, &plain.system], load).await?;
        let [encrypted, plain] = measured.as_array().context("two clusters were measured")?;
        let rate = encrypted.saturated.compare(&plain.saturated, Sample::per_second, 0);
        let cpu = encrypted.saturated.compare(&plain.saturated, Sample::server_us, 0);
        let p99 = encrypted.paced.compare(&plain.paced, Sample::p99_ms, 1);
        writeln!(text, "| {} | {rate} | {cpu} | {p99} |", op.name())?;
    }
    tokio::join!(plain.system.stop(), encrypted.system.stop());
    println!("{text}");
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("encryption.md"), text).context("cannot write the results")
}
