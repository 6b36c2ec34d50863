//! Offers meshstore and etcd more writes than they can take, and measures what they still achieve. The load is an open loop: a write
//! begins on schedule, whatever has become of the earlier ones.

mod bottleneck;
mod waiting;
mod writer;

use std::{fmt::Write as _, fs, time::Duration};

use anyhow::Result;
use bytes::Bytes;
use clap::ValueEnum;
use futures_util::future::join_all;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use self::{
    bottleneck::Bottleneck,
    writer::{Fate, Writer},
};
use crate::{
    Shared, load, report,
    systems::{Kind, System},
};

const DEADLINE: Duration = Duration::from_secs(2);
/// The start of each load is not counted.
const WARM_UP: Duration = Duration::from_secs(3);
/// The capacity is measured by as many callers as have this many bytes of values together, and at most by this many.
const CALLER_BYTES: usize = 512 << 10;
const MAX_CALLERS: usize = 256;
const KEYS: u64 = 1_000;
/// Coprime with [`KEYS`], so that each write changes its key's value.
const VALUES: u64 = 1_001;
/// A store has recovered once it acknowledges every probe within this time.
const HEALTHY_LATENCY: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// For how long recovery is observed.
const RECOVERY_LIMIT: Duration = Duration::from_secs(15);
const UPLOADERS: u64 = 64;
const UPLOAD_BYTES: usize = 1_000_000;
const UPLOAD_DEADLINE: Duration = Duration::from_secs(10);

/// The load.
#[derive(Debug, clap::Args)]
pub struct Overload {
    /// Parts to measure
    #[arg(long, value_delimiter = ',', default_value = "link,cpu,tenants,waiting")]
    only: Vec<Part>,
    /// Systems to measure
    #[arg(long, value_delimiter = ',', default_value = "etcd,stream,meshstore-etcd")]
    systems: Vec<Kind>,
    /// Offered loads, as multiples of the capacity
    #[arg(long, value_delimiter = ',', default_value = "3,10")]
    times: Vec<f64>,
    /// Sizes of the values when the CPU is the limit
    #[arg(long, value_delimiter = ',', default_value = "256,16384", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    value_bytes: Vec<u32>,
    /// Measured seconds of each load
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Values of 16 KiB over links of 10 Mbit/s
    Link,
    /// All nodes on one core
    Cpu,
    /// A small write beside 64 uploads of 1 MB, over links of 50 Mbit/s
    Tenants,
    /// The CPU time of a node with 200,000 waiting messages
    Waiting,
}

pub async fn run(shared: &Shared, plan: &Overload) -> Result<()> {
    let mut text = format!("# Overload\n\n`{}`\n\n{}\n", report::command(), shared.environment(&plan.systems)?);
    for part in &plan.only {
        let table = match part {
            Part::Link => plan.overload(shared, Bottleneck::Links { mbit: 10 }, 16 << 10).await?,
            Part::Cpu => {
                let mut tables = Vec::new();
                for value_bytes in &plan.value_bytes {
                    tables.push(plan.overload(shared, Bottleneck::OneCore, *value_bytes as usize).await?);
                }
                tables.join("\n")
            }
            Part::Tenants => plan.tenants(shared).await?,
            Part::Waiting => waiting::measure(shared, plan.window()).await?,
        };
        eprint!("\n{table}");
        write!(text, "\n{table}")?;
    }
    fs::create_dir_all(&shared.out)?;
    Ok(fs::write(shared.out.join("overload.md"), text)?)
}

impl Overload {
    fn window(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    async fn overload(&self, shared: &Shared, bottleneck: Bottleneck, value_bytes: usize) -> Result<String> {
        let mut table = format!(
            "| {bottleneck}, {value_bytes} bytes | capacity | offered | acknowledged; share of capacity | unknown | recovery |\n\
             |---|---:|---:|---:|---:|---:|\n"
        );
        // Made in advance, since that costs more than a refused call.
        let values: Vec<Bytes> = (0..VALUES).map(|number| load::value(number, value_bytes)).collect();
        for (kind, times) in self.systems.iter().flat_map(|kind| self.times.iter().map(move |times| (*kind, times))) {
            let home = shared.home()?;
            let system = System::start(kind, shared, home.path()).await?;
            let _limit = bottleneck.impose(&system)?;
            let writer = Writer::connect(&system, kind, DEADLINE).await?;
            let capacity = self.capacity(&writer, &values).await;
            let fates = self.offer(&writer, times * capacity, &values).await;
            let recovery = recovery(&writer).await;
            let fates = fates.join_all().await;
            let rate = |fate| fates.iter().filter(|other| **other == Some(fate)).count() as f64 / self.seconds as f64;
            let offered = rate(Fate::Acknowledged) + rate(Fate::Refused) + rate(Fate::Unknown);
            writeln!(
                table,
                "| {} | {capacity:.0}/s | {:.1}× | {:.0} % | {:.1} % | {} |",
                kind.name(),
                offered / capacity,
                100.0 * rate(Fate::Acknowledged) / capacity,
                100.0 * rate(Fate::Unknown) / offered,
                recovery
                    .map_or_else(|| format!("over {RECOVERY_LIMIT:?}"), |time| format!("{:.1} s", time.as_secs_f64())),
            )?;
        }
        Ok(table)
    }

    /// The writes per second of a closed loop.
    async fn capacity(&self, writer: &Writer, values: &[Bytes]) -> f64 {
        let counted_from = Instant::now() + WARM_UP;
        let callers = MAX_CALLERS.min(CALLER_BYTES / values[0].len());
        let write = async |caller: u64| {
            let mut acknowledged = 0_u32;
            for number in (caller..).step_by(callers) {
                let fate = writer.put(load::key(number % KEYS), nth(values, number)).await;
                if Instant::now() > counted_from + self.window() {
                    break;
                }
                acknowledged += u32::from(fate == Fate::Acknowledged && Instant::now() > counted_from);
            }
            acknowledged
        };
        f64::from(join_all((0..callers as u64).map(write)).await.into_iter().sum::<u32>()) / self.seconds as f64
    }

    /// Begins writes at a fixed rate, as far as this process keeps up. Those of the warm-up end with `None`.
    async fn offer(&self, writer: &Writer, rate: f64, values: &[Bytes]) -> JoinSet<Option<Fate>> {
        let mut writes = JoinSet::new();
        let began = Instant::now();
        for number in 0.. {
            let due = began + Duration::from_secs_f64(number as f64 / rate);
            if due > Instant::now() {
                sleep_until(due).await;
            }
            if began.elapsed() > WARM_UP + self.window() {
                break;
            }
            let is_counted = began.elapsed() > WARM_UP;
            let writer = writer.clone();
            let value = nth(values, number);
            writes.spawn(async move {
                let fate = writer.put(load::key(number % KEYS), value).await;
                is_counted.then_some(fate)
            });
        }
        writes
    }

    async fn tenants(&self, shared: &Shared) -> Result<String> {
        let bottleneck = Bottleneck::Links { mbit: 50 };
        let mut table =
            format!("| {bottleneck}, beside {UPLOADERS} uploads | p99 of a small put | failed |\n|---|---:|---:|\n");
        for kind in &self.systems {
            let home = shared.home()?;
            let system = System::start(*kind, shared, home.path()).await?;
            let _limit = bottleneck.impose(&system)?;
            let noisy = Writer::connect(&system, *kind, UPLOAD_DEADLINE).await?;
            let quiet = Writer::connect(&system, *kind, UPLOAD_DEADLINE).await?;
            let _uploads: JoinSet<()> = (0..UPLOADERS).map(|uploader| upload(noisy.clone(), uploader)).collect();
            sleep(WARM_UP).await;
            let probes = probe(&quiet, self.window()).await;
            let mut latencies: Vec<Duration> = probes.iter().map(|probe| probe.latency).collect();
            latencies.sort();
            let p99 = latencies.get(latencies.len().saturating_sub(1) * 99 / 100).copied().unwrap_or_default();
            let failed = probes.iter().filter(|probe| probe.fate != Fate::Acknowledged).count();
            writeln!(table, "| {} | {:.2} s | {failed} of {} |", kind.name(), p99.as_secs_f64(), probes.len())?;
        }
        Ok(table)
    }
}

fn nth(values: &[Bytes], number: u64) -> Bytes {
    values[(number % VALUES) as usize].clone()
}

async fn upload(writer: Writer, uploader: u64) {
    loop {
        if writer.put(load::key(uploader), load::value(uploader, UPLOAD_BYTES)).await != Fate::Acknowledged {
            sleep(Duration::from_secs(1)).await;
        }
    }
}

/// A small write.
struct Probe {
    /// When it began, counted from the first.
    offset: Duration,
    latency: Duration,
    fate: Fate,
}

/// Begins a small write every [`PROBE_INTERVAL`].
async fn probe(writer: &Writer, length: Duration) -> Vec<Probe> {
    let began = Instant::now();
    let one = async |number: u32| {
        let offset = PROBE_INTERVAL * number;
        sleep_until(began + offset).await;
        let fate = writer.put("probe".into(), "0123456789".into()).await;
        Probe { offset, latency: began.elapsed() - offset, fate }
    };
    join_all((0..length.div_duration_f64(PROBE_INTERVAL) as u32).map(one)).await
}

/// The time until the first of the probes that all succeed promptly is acknowledged.
async fn recovery(writer: &Writer) -> Option<Duration> {
    let probes = probe(writer, RECOVERY_LIMIT).await;
    let is_healthy = |probe: &&Probe| probe.fate == Fate::Acknowledged && probe.latency <= HEALTHY_LATENCY;
    probes.iter().rev().take_while(is_healthy).last().map(|first| first.offset + first.latency)
}
