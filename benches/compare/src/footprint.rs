//! Measures a system's resource usage: memory with many records, disk space while a few keys are overwritten many
//! times, and the time until it serves requests again after a restart.

use std::{
    fmt::Write as _,
    fs,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::{task::JoinSet, time::sleep};

use crate::{
    Shared,
    load::{Data, Generator, Op},
    processes::mib,
    report,
    systems::{Kind, System},
};

/// Number of clients that overwrite keys.
const CLIENTS: u32 = 64;
/// How many times the disk space is measured while keys are overwritten.
const SAMPLES: u64 = 4;
/// Pause after filling and after a restart, so that background work can finish.
const REST: Duration = Duration::from_secs(10);

/// How much.
#[derive(Debug, clap::Args)]
pub struct Footprint {
    /// Systems to measure
    #[arg(long, value_delimiter = ',', default_value = "etcd,stream")]
    systems: Vec<Kind>,
    /// Number of records when memory and the restart are measured
    #[arg(long, default_value_t = 1_000_000)]
    records: u64,
    /// Number of keys that are overwritten when disk space is measured
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Number of overwrites
    #[arg(long, default_value_t = 1_000_000)]
    overwrites: u64,
    /// Size of a value, in bytes
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
}

#[derive(Serialize)]
struct Found {
    system: Kind,
    /// Number of overwrites so far, and disk space of all nodes in MiB.
    disk_mib: Vec<(u64, f64)>,
    /// Highest resident memory of any node, with all records loaded.
    resident_mib: f64,
    peak_mib: f64,
    /// Disk space of all nodes, with all records loaded.
    filled_mib: f64,
    /// Seconds from the start of the processes until they serve a linearizable read.
    after_stop: f64,
    after_kill: f64,
}

pub async fn run(shared: &Shared, plan: &Footprint) -> Result<()> {
    let environment = shared.environment(&plan.systems)?;
    let mut found = Vec::new();
    for kind in &plan.systems {
        let one = measure(shared, plan, *kind).await.with_context(|| format!("{kind}"))?;
        eprintln!("  {}", serde_json::to_string(&one)?);
        found.push(one);
    }
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("footprint.json"), serde_json::to_string_pretty(&found)?)?;
    fs::write(shared.out.join("footprint.md"), markdown(plan, &environment, &found))?;
    eprintln!("written: {}", shared.out.join("footprint.md").display());
    Ok(())
}

async fn measure(shared: &Shared, plan: &Footprint, kind: Kind) -> Result<Found> {
    let home = shared.home()?;
    eprintln!("{kind}: {} keys are overwritten {} times", plan.keys, plan.overwrites);
    let system = System::start(kind, shared, home.path()).await?;
    system.fill(Data::Keys, plan.keys, plan.value_bytes).await?;
    let mut disk_mib = Vec::new();
    for sample in 1..=SAMPLES {
        overwrite(&system, plan, sample, plan.overwrites / SAMPLES).await?;
        disk_mib.push((sample * plan.overwrites / SAMPLES, mib(system.usage().await?.disk_bytes)));
    }
    system.stop().await;

    let home = shared.home()?;
    eprintln!("{kind}: {} records", plan.records);
    let mut system = System::start(kind, shared, home.path()).await?;
    system.fill(Data::Keys, plan.records, plan.value_bytes).await?;
    sleep(REST).await;
    let used = system.usage().await?;
    let mut generator = Generator::new(plan.records, plan.value_bytes, 0, 0);
    let after_stop = system.restart(true, &mut generator).await?.as_secs_f64();
    sleep(REST).await;
    let after_kill = system.restart(false, &mut generator).await?.as_secs_f64();
    system.stop().await;
    Ok(Found {
        system: kind,
        disk_mib,
        resident_mib: mib(used.resident_bytes),
        peak_mib: mib(used.peak_bytes),
        filled_mib: mib(used.disk_bytes),
        after_stop,
        after_kill,
    })
}

async fn overwrite(system: &System, plan: &Footprint, sample: u64, times: u64) -> Result<()> {
    let left = Arc::new(AtomicI64::new(times.try_into()?));
    let mut loops = JoinSet::new();
    for number in 0..CLIENTS {
        let client = system.client(number).await?;
        let left = left.clone();
        let mut generator = Generator::new(plan.keys, plan.value_bytes, sample, number);
        loops.spawn(async move {
            while left.fetch_sub(1, Relaxed) > 0 {
                client.call(Op::Put, &mut generator).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = loops.join_next().await {
        ended??;
    }
    Ok(())
}

fn markdown(plan: &Footprint, environment: &str, found: &[Found]) -> String {
    let mut text = format!(
        "# Memory and disk footprint\n\n`{}`\n\n{}\n\nValues of {} bytes. Memory is that of the largest node, {} s after it was \
         filled with {} records; disk usage is the total of all three nodes. Restart time runs from the start of all three \
         processes until a linearizable read succeeds.\n\n| | {} |\n|---|{}\n",
        report::command(),
        environment,
        plan.value_bytes,
        REST.as_secs(),
        plan.records,
        found.iter().map(|one| one.system.name()).collect::<Vec<_>>().join(" | "),
        "---:|".repeat(found.len())
    );
    let mut row = |name: String, value: &dyn Fn(&Found) -> String| {
        let values: Vec<String> = found.iter().map(value).collect();
        let _ = writeln!(text, "| {name} | {} |", values.join(" | "));
    };
    row("memory, MiB".into(), &|one| format!("{:.0}", one.resident_mib));
    row("peak memory, MiB".into(), &|one| format!("{:.0}", one.peak_mib));
    row("disk with all records, MiB".into(), &|one| format!("{:.0}", one.filled_mib));
    row("restart after a shutdown, s".into(), &|one| format!("{:.2}", one.after_stop));
    row("restart after SIGKILL, s".into(), &|one| format!("{:.2}", one.after_kill));
    let samples = found.first().map(|one| one.disk_mib.len()).unwrap_or_default();
    for sample in 0..samples {
        let times = found.first().and_then(|one| one.disk_mib.get(sample)).map_or(0, |(times, _)| *times);
        let name = format!("disk after {times} overwrites of {} keys, MiB", plan.keys);
        row(name, &|one| one.disk_mib.get(sample).map_or(String::new(), |(_, mib)| format!("{mib:.0}")));
    }
    text
}
