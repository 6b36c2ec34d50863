//! `meshstore bench`: a closed-loop benchmark of the throughput and latency of a running cluster.
//!
//! Each of N clients has one request in flight, and sends the next when the response arrives. Results are end-to-end:
//! retries count toward a request's latency, and failed requests are counted separately. A warm-up before each
//! measurement is discarded.

mod fill;
mod keys;

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use futures_util::future::join_all;
use hdrhistogram::Histogram;
use indicatif::ProgressBar;
use meshstore_api::{
    Error,
    model::{glob, millis},
};
use meshstore_client::Client;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    task::JoinSet,
    time::{Instant, sleep_until},
};

use self::{fill::Fill, keys::Keys};
use crate::{
    failure::Failure,
    input::options::duration,
    output::{self, progress},
    session::Session,
};

/// The longest latency that is recorded, in microseconds.
const MAX_LATENCY_US: u64 = 600_000_000;

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
            Each run has keys of its own, below meshstore-bench/ in the shared state. Before reads are measured, they are \
            written. In the end they are deleted, also after Ctrl-C or a failure.\n\n\
            Examples:\n  \
            meshstore bench\n  \
            meshstore bench --clients 64 --op get --read stale:1s\n  \
            meshstore bench --clients 1,64,256 --op mixed --seconds 30 \\\n    --value-bytes 1024 --json\n  \
            meshstore bench fill --records 1000000"
)]
pub(crate) struct Bench {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: Run,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write many small records as fast as possible
    Fill(Fill),
}

#[derive(Args, Debug)]
struct Run {
    /// Number of concurrent clients; each number in the list is measured separately
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "1,64,256",
          value_parser = clap::value_parser!(u32).range(1..=100_000))]
    clients: Vec<u32>,
    /// Operation to measure; mixed is half put, half get
    #[arg(long, value_enum, default_value_t = Op::Put)]
    op: Op,
    /// Size of each value in bytes, up to 1048576
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
    value_bytes: u32,
    /// Number of keys; each call picks one at random
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    keys: u64,
    /// Duration of each measurement in seconds
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// How long the clients run before each measurement starts
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration)]
    warm_up: Duration,
    /// Connections to each node, shared by the clients
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=64))]
    connections: u32,
    /// Random seed
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Leave the keys in the shared state, so that the next run with --keep need not write them again
    #[arg(long)]
    keep: bool,
}

/// What a client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Op {
    Put,
    Get,
    Mixed,
}

/// The result of one measurement.
struct Measurement {
    clients: u32,
    seconds: f64,
    latency_us: Histogram<u64>,
    errors: BTreeMap<String, u64>,
}

/// The state shared by all clients of a measurement.
struct Workload {
    op: Op,
    keys: Keys,
    key_count: u64,
    value: Bytes,
    measure_from: Instant,
    end: Instant,
    /// Completed calls, including those of the warm-up; only for the progress bar.
    calls: AtomicU64,
}

impl Bench {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self.command {
            Some(Command::Fill(fill)) => fill.run(session).await,
            None => self.run.run(session).await,
        }
    }
}

impl Run {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.op == Op::Put && session.options.read.is_some() {
            return Err(Failure::usage("--read works only with commands that read, and --op put only writes"));
        }
        let clients = connect(session, self.connections).await?;
        let keys = if self.keep { Keys::kept(self.keys, self.value_bytes) } else { Keys::temporary() };
        let mut signals = Signals::catch()?;
        let measured = signals.until_next(self.measure_all(session, &clients, &keys)).await;
        let cleaned = signals.until_next(self.clean_up(session, &clients, &keys)).await;
        if cleaned.is_err() || self.keep {
            session.out.note(&format!("keys may remain in the shared state; {}", keys.deletion_hint()));
        }
        measured.and(cleaned)
    }

    /// Measures with each number of clients, and prints the results.
    async fn measure_all(&self, session: &Session, clients: &[Client], keys: &Keys) -> Result<(), Failure> {
        let value = value(self.value_bytes, self.seed);
        if self.op != Op::Put {
            fill::ensure_keys(clients, keys, self.keys, &value).await?;
        }
        let mut results = Vec::new();
        for count in &self.clients {
            results.push(self.measure(*count, clients, keys, value.clone()).await?);
        }
        let json = Value::Array(results.iter().map(|result| self.json(result)).collect());
        session.out.print(&json, || self.text(&results))
    }

    async fn clean_up(&self, session: &Session, clients: &[Client], keys: &Keys) -> Result<(), Failure> {
        // The sessions end first: writes that were interrupted and are still in flight are then refused, instead of landing
        // after the deletion. A session that cannot be closed expires on its own.
        join_all(clients.iter().map(Client::close_session)).await;
        if self.keep {
            return Ok(());
        }
        session.plain_client()?.state().delete_matching(&glob::pattern_of_prefix(&keys.prefix)).await?;
        Ok(())
    }

    async fn measure(&self, count: u32, clients: &[Client], keys: &Keys, value: Bytes) -> Result<Measurement, Failure> {
        let measure_from = Instant::now() + self.warm_up;
        let end = measure_from + Duration::from_secs(self.seconds);
        let workload = Arc::new(Workload {
            op: self.op,
            keys: keys.clone(),
            key_count: self.keys,
            value,
            measure_from,
            end,
            calls: AtomicU64::new(0),
        });
        let mut loops = JoinSet::new();
        for (number, client) in (0..count).zip(clients.iter().cycle()) {
            let rng = StdRng::seed_from_u64(self.seed.wrapping_add(u64::from(number)));
            loops.spawn(closed_loop(client.clone(), workload.clone(), rng));
        }
        show_progress(&workload, format!("{count} clients")).await;
        let mut latency_us = histogram()?;
        let mut errors = BTreeMap::new();
        while let Some(joined) = loops.join_next().await {
            let stats = joined.map_err(|error| Failure::Failed(error.to_string()))??;
            latency_us.add(stats.latency_us).map_err(|error| Failure::Failed(error.to_string()))?;
            for (kind, times) in stats.errors {
                *errors.entry(kind).or_insert(0) += times;
            }
        }
        #[expect(clippy::cast_precision_loss, reason = "seconds of a measurement are few")]
        let seconds = self.seconds as f64;
        Ok(Measurement { clients: count, seconds, latency_us, errors })
    }

    fn op_name(&self) -> &'static str {
        match self.op {
            Op::Put => "put",
            Op::Get => "get",
            Op::Mixed => "mixed",
        }
    }

    fn json(&self, result: &Measurement) -> Value {
        let us = |quantile| result.latency_us.value_at_quantile(quantile);
        json!({
            "clients": result.clients, "op": self.op_name(), "value_bytes": self.value_bytes, "keys": self.keys,
            "seconds": result.seconds, "operations": result.latency_us.len(),
            "operations_per_second": result.rate(), "p50_us": us(0.5), "p99_us": us(0.99), "p999_us": us(0.999),
            "max_us": result.latency_us.max(), "errors": result.errors.values().sum::<u64>(),
            "errors_by_kind": result.errors,
        })
    }

    fn text(&self, results: &[Measurement]) -> String {
        let columns = ["clients", "op", "ops/s", "p50 ms", "p99 ms", "p99.9 ms", "max ms", "errors"];
        let rows = results.iter().map(|result| {
            let quantiles = [0.5, 0.99, 0.999].map(|at| milliseconds(result.latency_us.value_at_quantile(at)));
            let mut row = vec![result.clients.to_string(), self.op_name().into(), format!("{:.0}", result.rate())];
            row.extend(quantiles);
            row.extend([milliseconds(result.latency_us.max()), result.errors.values().sum::<u64>().to_string()]);
            row
        });
        let mut text = output::table(&columns, rows);
        for result in results {
            for (kind, times) in &result.errors {
                text.push_str(&format!("\n{} clients: {times} times {}", result.clients, kind));
            }
        }
        text
    }
}

/// SIGINT and SIGTERM, with which a user or a supervisor stops the command.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the handlers, after which these signals no longer terminate the process.
    fn catch() -> io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Runs `work` until the next signal. Errors: also `Exit`, with the exit code that shells use for that signal.
    async fn until_next(&mut self, work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        tokio::select! {
            done = work => done,
            _ = self.interrupt.recv() => Err(Failure::Exit(130)),
            _ = self.terminate.recv() => Err(Failure::Exit(143)),
        }
    }
}

impl Measurement {
    #[expect(clippy::cast_precision_loss, reason = "a rate is shown in few digits")]
    fn rate(&self) -> f64 {
        self.latency_us.len() as f64 / self.seconds
    }
}

#[expect(clippy::cast_precision_loss, reason = "latencies are shown in few digits")]
fn milliseconds(us: u64) -> String {
    format!("{:.2}", us as f64 / 1_000.0)
}

fn histogram() -> Result<Histogram<u64>, Failure> {
    Histogram::new_with_bounds(1, MAX_LATENCY_US, 3).map_err(|error| Failure::Failed(error.to_string()))
}

/// Creates `connections` clients, each with its own connection to each node.
pub(crate) async fn connect(session: &Session, connections: u32) -> Result<Vec<Client>, Failure> {
    let mut clients = Vec::new();
    for _ in 0..connections {
        clients.push(session.options.client()?.connect().await?);
    }
    Ok(clients)
}

/// Random bytes, which do not compress.
pub(crate) fn value(bytes: u32, seed: u64) -> Bytes {
    let mut rng = StdRng::seed_from_u64(seed);
    (0..bytes).map(|_| rng.random::<u8>()).collect::<Vec<_>>().into()
}

/// The latencies and errors recorded by one client.
struct ClientStats {
    latency_us: Histogram<u64>,
    errors: BTreeMap<String, u64>,
}

async fn closed_loop(client: Client, workload: Arc<Workload>, mut rng: StdRng) -> Result<ClientStats, Failure> {
    let state = client.state();
    let mut latency_us = histogram()?;
    let mut errors = BTreeMap::new();
    loop {
        let started = Instant::now();
        if started >= workload.end {
            return Ok(ClientStats { latency_us, errors });
        }
        let key = workload.keys.key(rng.random_range(0..workload.key_count));
        let put = workload.op == Op::Put || (workload.op == Op::Mixed && rng.random());
        let result =
            if put { state.put(&key, workload.value.clone()).await.map(drop) } else { state.get(&key).await.map(drop) };
        workload.calls.fetch_add(1, Ordering::Relaxed);
        if started < workload.measure_from {
            continue;
        }
        match result {
            Ok(()) => {
                let us = u64::try_from(started.elapsed().as_micros()).unwrap_or(MAX_LATENCY_US);
                latency_us.saturating_record(us.clamp(1, MAX_LATENCY_US));
            }
            Err(error) => *errors.entry(kind(&error)).or_insert(0) += 1,
        }
    }
}

/// The kind of an error: its message without the details that vary between calls.
fn kind(error: &Error) -> String {
    match error {
        Error::DeadlineExceeded { deadline_ms, .. } => format!("deadline of {deadline_ms} ms passed"),
        Error::NotFound { kind, .. } => format!("{kind} not found"),
        error => error.to_string(),
    }
}

/// Draws a bar until the measurement ends.
async fn show_progress(workload: &Workload, label: String) {
    let total = workload.end.saturating_duration_since(Instant::now());
    let bar = ProgressBar::new(millis(total)).with_prefix(label);
    bar.set_style(progress::style("{prefix:>14} [{bar:30}] {msg}"));
    let started = Instant::now();
    while Instant::now() < workload.end {
        bar.set_position(millis(started.elapsed()));
        let phase = if Instant::now() < workload.measure_from { "warming up" } else { "measuring" };
        bar.set_message(format!("{phase}, {} calls", workload.calls.load(Ordering::Relaxed)));
        sleep_until(workload.end.min(Instant::now() + Duration::from_millis(200))).await;
    }
    bar.finish_and_clear();
}
