//! A long run with mixed load, measured every few seconds, to see whether latency, memory or disk space get worse over time. The
//! run includes background work of the nodes (memtable flushes, log purges), and one backup.

use std::{
    fmt::Write as _,
    fs,
    path::Path,
    process::Stdio,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use hdrhistogram::Histogram;
use serde::Serialize;
use tokio::{
    process::{Child, Command},
    task::JoinSet,
    time::{Instant, interval},
};

use crate::{
    Shared,
    chart::{self, Line, Scale},
    load::{Data, Generator, Op, histogram},
    report,
    systems::{Kind, System},
};

/// Time between two measurements.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// How long, and of what.
#[derive(Debug, clap::Args)]
pub struct Timeline {
    /// Duration in minutes
    #[arg(long, default_value_t = 30)]
    minutes: u64,
    /// Number of clients; every fourth writes, the others read
    #[arg(long, default_value_t = 64)]
    clients: u32,
    /// Number of keys
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Size of a value, in bytes
    #[arg(long, default_value_t = 1_024)]
    value_bytes: usize,
}

#[derive(Clone, Copy, Serialize)]
struct Sample {
    second: u64,
    puts: f64,
    gets: f64,
    put_p50_ms: f64,
    put_p99_ms: f64,
    get_p99_ms: f64,
    /// Highest resident memory of any node.
    resident_mib: f64,
    /// Disk space of all nodes.
    disk_mib: f64,
    /// Whether a backup was in progress.
    backup: bool,
}

/// Latencies of a client since the last measurement, in microseconds.
struct Latencies {
    puts: Mutex<Histogram<u64>>,
    gets: Mutex<Histogram<u64>>,
}

/// Returns the histogram, and resets it.
fn taken(histogram: &Mutex<Histogram<u64>>) -> Histogram<u64> {
    let mut held = histogram.lock().unwrap_or_else(PoisonError::into_inner);
    let taken = held.clone();
    held.reset();
    taken
}

pub async fn run(shared: &Shared, plan: &Timeline) -> Result<()> {
    let home = shared.home()?;
    let system = System::start(Kind::Stream, shared, home.path()).await?;
    eprintln!("writing {} records", plan.keys);
    system.fill(Data::Keys, plan.keys, plan.value_bytes).await?;
    let end = Instant::now() + Duration::from_secs(plan.minutes * 60);
    let mut loops = JoinSet::new();
    let mut all = Vec::new();
    for number in 0..plan.clients {
        let client = system.client(number).await?;
        let mut generator = Generator::new(plan.keys, plan.value_bytes, 1, number);
        let latencies = Arc::new(Latencies { puts: Mutex::new(histogram()?), gets: Mutex::new(histogram()?) });
        all.push(latencies.clone());
        let is_writer = number % 4 == 0;
        let op = if is_writer { Op::Put } else { Op::Get };
        loops.spawn(async move {
            while Instant::now() < end {
                let began = Instant::now();
                client.call(op, &mut generator).await?;
                let us = began.elapsed().as_micros().max(1) as u64;
                let histogram = if is_writer { &latencies.puts } else { &latencies.gets };
                histogram.lock().unwrap_or_else(PoisonError::into_inner).saturating_record(us);
            }
            anyhow::Ok(())
        });
    }
    let samples = collect_samples(shared, &system, &all, end, home.path()).await?;
    while let Some(ended) = loops.join_next().await {
        ended??;
    }
    system.stop().await;
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("timeline.json"), serde_json::to_string_pretty(&samples)?)?;
    fs::write(shared.out.join("timeline.svg"), plot(plan, &samples))?;
    fs::write(shared.out.join("timeline.md"), markdown(plan, &samples))?;
    eprintln!("written: {}", shared.out.join("timeline.md").display());
    Ok(())
}

async fn collect_samples(
    shared: &Shared,
    system: &System,
    all: &[Arc<Latencies>],
    end: Instant,
    home: &Path,
) -> Result<Vec<Sample>> {
    let began = Instant::now();
    let mut samples = Vec::<Sample>::new();
    let mut ticks = interval(SAMPLE_INTERVAL);
    let mut backup = None;
    let mut last = Instant::now();
    ticks.tick().await;
    loop {
        let was_made = backup.is_some();
        ticks.tick().await;
        let took = last.elapsed().as_secs_f64();
        last = Instant::now();
        let mut puts = histogram()?;
        let mut gets = histogram()?;
        for latencies in all {
            puts.add(taken(&latencies.puts))?;
            gets.add(taken(&latencies.gets))?;
        }
        let used = system.usage().await?;
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let ms = |histogram: &Histogram<u64>, quantile| histogram.value_at_quantile(quantile) as f64 / 1_000.0;
        let now = Sample {
            second: began.elapsed().as_secs(),
            puts: puts.len() as f64 / took,
            gets: gets.len() as f64 / took,
            put_p50_ms: ms(&puts, 0.5),
            put_p99_ms: ms(&puts, 0.99),
            get_p99_ms: ms(&gets, 0.99),
            resident_mib: mib(used.resident_bytes),
            disk_mib: mib(used.disk_bytes),
            backup: was_made,
        };
        eprintln!("  {}", serde_json::to_string(&now)?);
        samples.push(now);
        if last + SAMPLE_INTERVAL > end {
            return Ok(samples);
        }
        if let Some(status) = backup.as_mut().map(Child::try_wait).transpose()?.flatten() {
            if !status.success() {
                bail!("the backup failed with {status}");
            }
            backup = None;
        } else if backup.is_none() && !samples.iter().any(|sample| sample.backup) && last >= end - (end - began) / 2 {
            backup = Some(begin_backup(shared, system, home).context("cannot make a backup")?);
        }
    }
}

fn begin_backup(shared: &Shared, system: &System, home: &Path) -> Result<Child> {
    let mut command = Command::new(&shared.meshstore);
    command.args(["backup", "create", "--endpoints", &system.endpoints().join(",")]).arg(home.join("backup"));
    Ok(command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).spawn()?)
}

fn plot(plan: &Timeline, samples: &[Sample]) -> String {
    let line = |name, value: fn(&Sample) -> f64| Line {
        name,
        points: samples.iter().map(|sample| (sample.second as f64 / 60.0, value(sample))).collect(),
    };
    let panels = [
        ("requests per second", vec![line("puts", |sample| sample.puts), line("gets", |sample| sample.gets)]),
        ("p99, ms", vec![line("puts", |sample| sample.put_p99_ms), line("gets", |sample| sample.get_p99_ms)]),
        (
            "MiB",
            vec![line("memory of a node", |sample| sample.resident_mib), line("all disks", |sample| sample.disk_mib)],
        ),
    ];
    let title = format!("{} clients, {} records of {} bytes", plan.clients, plan.keys, plan.value_bytes);
    chart::draw(&title, Scale::Even, &panels, "minutes")
}

fn markdown(plan: &Timeline, samples: &[Sample]) -> String {
    let mut text = format!(
        "# A long run\n\n`{}`\n\n{}\n\n{} clients, a quarter of which overwrite while the rest do linearizable reads; {} records of {} \
         bytes on three nodes. Medians of samples taken every {} s; memory is that of the largest node, and disk usage is the \
         total of all three.\n\n\
         ![over time](timeline.svg)\n\n| | puts per second | gets per second | put p50 ms | put p99 ms | get p99 ms | memory MiB | disk MiB |\n\
         |---|---:|---:|---:|---:|---:|---:|---:|\n",
        report::command(),
        report::machine(),
        plan.clients,
        plan.keys,
        plan.value_bytes,
        SAMPLE_INTERVAL.as_secs()
    );
    let plain: Vec<&Sample> = samples.iter().filter(|sample| !sample.backup).collect();
    let third = plain.len() / 3;
    let parts: [(&str, Vec<&Sample>); 4] = [
        ("the first third", plain.iter().take(third).copied().collect()),
        ("the second", plain.iter().skip(third).take(third).copied().collect()),
        ("the last", plain.iter().skip(2 * third).copied().collect()),
        ("during a backup", samples.iter().filter(|sample| sample.backup).collect()),
    ];
    for (name, part) in parts {
        let of =
            |value: fn(&Sample) -> f64| report::median(part.iter().map(|sample| value(sample))).unwrap_or_default();
        let _ = writeln!(
            text,
            "| {name} ({} samples) | {:.0} | {:.0} | {:.2} | {:.2} | {:.2} | {:.0} | {:.0} |",
            part.len(),
            of(|sample| sample.puts),
            of(|sample| sample.gets),
            of(|sample| sample.put_p50_ms),
            of(|sample| sample.put_p99_ms),
            of(|sample| sample.get_p99_ms),
            of(|sample| sample.resident_mib),
            of(|sample| sample.disk_mib)
        );
    }
    text
}
