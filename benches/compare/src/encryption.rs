//! What encryption at rest costs. A plain and an encrypted cluster take turns in short measurements, since the difference is smaller
//! than the changes of a machine's speed from minute to minute.

use std::{collections::BTreeSet, fmt::Write as _, fs, time::Duration};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::{
    Shared,
    load::{Op, Plan, Rate},
    one,
    report::{self, median, spread},
    systems::{Kind, Setup, System},
};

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
    /// Duration of each measurement in seconds, after a warm-up of a fifth of it
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Number of turns of each cluster; the table has the medians
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

struct Cluster {
    kind: Kind,
    system: System,
    _home: TempDir,
}

struct Round {
    plain: Rate,
    encrypted: Rate,
}

impl Cluster {
    async fn start(shared: &Shared, load: &Encryption, kind: Kind) -> Result<Self> {
        let home = shared.home()?;
        let setup = Setup::for_window(Duration::from_secs(load.seconds));
        let system = System::start_with(kind, setup, shared, home.path()).await?;
        for data in load.ops.iter().filter_map(|op| op.data()).collect::<BTreeSet<_>>() {
            system.fill(data, load.keys, load.value_bytes).await?;
        }
        system.settle().await?;
        Ok(Self { kind, system, _home: home })
    }

    async fn measure(&self, load: &Encryption, op: Op, round: u32) -> Result<Rate> {
        let Encryption { clients, keys, value_bytes, seconds, .. } = *load;
        let plan = Plan { op, clients, keys, value_bytes, seconds: Duration::from_secs(seconds), run: round.into() };
        Ok(one(&self.system, &plan, self.kind, round).await?.rate)
    }
}

pub async fn run(shared: &Shared, load: &Encryption) -> Result<()> {
    let plain = Cluster::start(shared, load, Kind::Stream).await?;
    let encrypted = Cluster::start(shared, load, Kind::Encrypted).await?;
    let mut text = format!(
        "`{}`. {}\n\n| operation | plain, calls/s | encrypted, calls/s | ratio (of all rounds) | ratio of processor time |\n\
         |---|---|---|---|---|\n",
        report::command(),
        shared.environment(&[Kind::Stream])?
    );
    for &op in &load.ops {
        let mut rounds = Vec::new();
        for round in 0..load.rounds {
            let [plain, encrypted] = [&plain, &encrypted].map(|cluster| cluster.measure(load, op, round));
            // Each goes first in every other round.
            rounds.push(match round % 2 {
                0 => Round { plain: plain.await?, encrypted: encrypted.await? },
                _ => Round { encrypted: encrypted.await?, plain: plain.await? },
            });
        }
        writeln!(text, "| {} | {} |", op.name(), cells(&rounds).context("nothing was measured")?)?;
    }
    tokio::join!(plain.system.stop(), encrypted.system.stop());
    println!("{text}");
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("encryption.md"), text).context("cannot write the results")
}

fn cells(rounds: &[Round]) -> Option<String> {
    let ratios = rounds.iter().map(|round| round.encrypted.per_second / round.plain.per_second);
    let (lowest, highest) = spread(ratios.clone());
    Some(format!(
        "{:.0} | {:.0} | {:.2} ({lowest:.2} to {highest:.2}) | {:.2}",
        median(rounds.iter().map(|round| round.plain.per_second))?,
        median(rounds.iter().map(|round| round.encrypted.per_second))?,
        median(ratios)?,
        median(rounds.iter().map(|round| round.encrypted.server_cpu_us / round.plain.server_cpu_us))?,
    ))
}
