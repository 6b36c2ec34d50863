//! Mailboxes, compared with NATS JetStream and PostgreSQL: the options, and the tables of the results.
//!
//! Each row starts the systems that it compares, so it can be measured alone. They take turns round by round, since the speed of a
//! machine drifts.

mod backlog;
mod billing;
mod latency;
mod throughput;

use std::{collections::BTreeMap, fmt, fs, time::Duration};

use anyhow::{Context, Result, bail};
use clap::{ValueEnum, value_parser};

pub use self::{
    billing::Billing,
    throughput::{Clients, Load, PREFETCH, Pattern, rate},
};
use crate::{
    Shared,
    load::Rate,
    report::{self, Figure},
    systems::{Kind, Setup},
};

/// The systems that meshstore's rate is divided by.
const PEERS: [Kind; 3] = [Kind::JetStream, Kind::Postgres, Kind::IndexedPostgres];

/// The rows, and their load.
#[derive(Debug, clap::Args)]
pub struct Queue {
    /// Rows to measure [default: all]
    #[arg(long, value_delimiter = ',', value_name = "ROW")]
    only: Vec<Row>,
    /// Systems to measure
    #[arg(long, value_delimiter = ',', default_value = "stream,jetstream,postgres,postgres-indexed")]
    systems: Vec<Kind>,
    /// Number of producers, each with one message in flight
    #[arg(long, default_value_t = 64, value_parser = value_parser!(u32).range(1..))]
    producers: u32,
    /// Number of runners or workers of a queue
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u32).range(1..))]
    consumers: u32,
    /// Number of subscribers in the row `fan-out`
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=10_000))]
    subscribers: u32,
    /// Most messages that a consumer of NATS or PostgreSQL prefetches; a runner of meshstore has its default options
    #[arg(long, default_value_t = PREFETCH, value_parser = value_parser!(u32).range(1..=1_000))]
    batch: u32,
    /// Number of delayed or blocked messages in the row `backlog`
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    backlog: u64,
    /// Number of messages in the row `ack-and-insert`
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u32).range(1..))]
    orders: u32,
    /// Size of a message, in bytes
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Duration of each measurement of a rate in seconds, after a warm-up of a fifth of it
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Number of rounds; the tables have the medians
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    /// Deliveries per second to runners that share a queue
    Runners,
    /// Deliveries per second to durable subscribers; not PostgreSQL
    FanOut,
    /// The latency of a request to a runner, and of a put; only meshstore (`stream`)
    Request,
    /// Transactions per second that acknowledge a message of a backlog and insert a document; not JetStream
    AckAndInsert,
    /// The latency of a message behind delayed or blocked ones; only meshstore (`stream`)
    Backlog,
    /// The latency of a message in an idle system
    Latency,
}

impl Row {
    fn measures(self, kind: Kind) -> bool {
        match self {
            Self::Runners | Self::Latency => true,
            Self::FanOut => !matches!(kind, Kind::Postgres | Kind::IndexedPostgres),
            Self::AckAndInsert => kind != Kind::JetStream,
            Self::Request | Self::Backlog => kind == Kind::Stream,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl Queue {
    /// The selected rows that include a selected system. Errors: an explicitly requested row includes none.
    fn rows(&self) -> Result<Vec<Row>> {
        if self.only.is_empty() {
            return Ok(Row::value_variants().iter().copied().filter(|row| !self.kinds(*row).is_empty()).collect());
        }
        if let Some(row) = self.only.iter().find(|row| self.kinds(**row).is_empty()) {
            bail!("the row {row} measures none of the selected systems; see --help");
        }
        Ok(self.only.clone())
    }

    fn kinds(&self, row: Row) -> Vec<Kind> {
        self.systems.iter().copied().filter(|kind| row.measures(*kind)).collect()
    }

    /// The selected systems that meshstore is compared with.
    fn peers(&self) -> impl Iterator<Item = &Kind> {
        self.systems.iter().filter(|kind| PEERS.contains(kind))
    }

    fn load(&self, pattern: Pattern) -> Load {
        Load {
            pattern,
            producers: self.producers,
            consumers: if pattern == Pattern::FanOut { self.subscribers } else { self.consumers },
            batch: self.batch,
            value_bytes: self.value_bytes,
            seconds: Duration::from_secs(self.seconds),
        }
    }
}

pub async fn run(shared: &Shared, plan: &Queue) -> Result<()> {
    let rows = plan.rows()?;
    let kinds: Vec<Kind> = rows.iter().flat_map(|row| plan.kinds(*row)).collect();
    let environment = shared.environment(&kinds)?;
    fs::create_dir_all(&shared.out)?;
    let path = shared.out.join("queue.md");
    let mut results = Results::new(shared, plan);
    let mut failed = Vec::new();
    for row in rows {
        eprintln!("{row}");
        // A failure or an interruption must not lose the other rows of a long run.
        if let Err(error) = results.measure(row).await {
            eprintln!("{row}: {error:#}");
            failed.push(row.to_string());
        }
        fs::write(&path, results.markdown(&environment)).context("cannot write the results")?;
    }
    print!("{}", results.markdown(&environment));
    eprintln!("written: {}", path.display());
    if !failed.is_empty() {
        bail!("these rows have failed: {}", failed.join(", "));
    }
    Ok(())
}

/// The result tables, filled in as the measurements finish.
struct Results<'a> {
    shared: &'a Shared,
    plan: &'a Queue,
    rates: Table,
    server_cpu: Table,
    requests: Table,
    backlogs: Table,
    latencies: Table,
}

impl<'a> Results<'a> {
    fn new(shared: &'a Shared, plan: &'a Queue) -> Self {
        let systems: Vec<&str> = plan.systems.iter().map(|kind| kind.name()).collect();
        let ratios: Vec<String> = plan.peers().map(|peer| format!("meshstore / {peer}")).collect();
        let with_ratio: Vec<&str> = systems.iter().copied().chain(ratios.iter().map(String::as_str)).collect();
        Self {
            shared,
            plan,
            rates: Table::new("Acknowledged deliveries per second", &with_ratio),
            server_cpu: Table::new("CPU time of all nodes per delivery", &systems),
            requests: Table::new("meshstore, median latency", &["request", "put", "request / put"]),
            backlogs: Table::new("meshstore, from send to delivery", &["median", "maximum", "median / empty mailbox"]),
            latencies: Table::new("Median latency when idle", &systems),
        }
    }

    async fn measure(&mut self, row: Row) -> Result<()> {
        let plan = self.plan;
        match row {
            Row::Runners => self.rates(row, &plan.load(Pattern::Queue)).await,
            Row::FanOut => self.rates(row, &plan.load(Pattern::FanOut)).await,
            Row::Request => self.requests().await,
            Row::AckAndInsert => self.billing().await,
            Row::Backlog => self.backlogs().await,
            Row::Latency => self.latencies().await,
        }
    }

    async fn rates(&mut self, row: Row, load: &Load) -> Result<()> {
        let rounds = self.rounds(row, async |kind| rate(self.shared, kind, load).await).await?;
        self.push_rates(&describe(load), &rounds);
        Ok(())
    }

    async fn billing(&mut self) -> Result<()> {
        let Queue { orders, consumers: workers, value_bytes, seconds, .. } = *self.plan;
        let billing = Billing { orders, workers, value_bytes };
        let setup = Setup::for_window(Duration::from_secs(seconds));
        let rounds = self.rounds(Row::AckAndInsert, async |kind| billing.rate(self.shared, kind, setup).await).await?;
        self.push_rates(&format!("acknowledge and insert, {workers} workers, backlog of {orders}"), &rounds);
        Ok(())
    }

    fn push_rates(&mut self, case: &str, rounds: &BTreeMap<Kind, Vec<Rate>>) {
        let per_second = figures(rounds, 0, "", |rate| Some(rate.per_second));
        let ratio = |peer| Some(format!("{:.2}", per_second.get(&Kind::Stream)?.median / per_second.get(peer)?.median));
        let mut cells = self.cells(&per_second);
        cells.extend(self.plan.peers().map(|peer| ratio(peer).unwrap_or_default()));
        self.rates.push(case, &cells);
        let server_cpu = self.cells(&figures(rounds, 0, "µs", |rate| Some(rate.server_cpu_us)));
        self.server_cpu.push(case, &server_cpu);
    }

    async fn requests(&mut self) -> Result<()> {
        let measure = async |_| latency::measure_requests(self.shared, self.plan.value_bytes).await;
        let rounds: Vec<_> = self.rounds(Row::Request, measure).await?.into_values().flatten().collect();
        let request = Figure::of(rounds.iter().map(|round| round.request_ms), 2, "ms");
        let put = Figure::of(rounds.iter().map(|round| round.put_ms), 2, "ms");
        let ratio = format!("{:.2}", request.median / put.median);
        self.requests.push("a runner that replies with the request's content", &[request.text, put.text, ratio]);
        Ok(())
    }

    async fn backlogs(&mut self) -> Result<()> {
        let mut empty_ms = None;
        for measured in backlog::measure(self.shared, self.plan).await? {
            let figure = Figure::of(measured.medians_ms, 2, "ms");
            let ratio = figure.median / *empty_ms.get_or_insert(figure.median);
            let cells = [figure.text, format!("{:.1} ms", measured.max_ms), format!("{ratio:.2}")];
            self.backlogs.push(&measured.backlog.describe(self.plan.backlog), &cells);
        }
        Ok(())
    }

    async fn latencies(&mut self) -> Result<()> {
        let measure = async |kind| latency::measure(self.shared, kind, self.plan.value_bytes).await;
        let rounds = self.rounds(Row::Latency, measure).await?;
        let deliveries = self.cells(&figures(&rounds, 2, "ms", |round| Some(round.delivery_ms)));
        self.latencies.push("from a send to a waiting consumer", &deliveries);
        let puts = self.cells(&figures(&rounds, 2, "ms", |round| round.put_ms));
        self.latencies.push("a put", &puts);
        Ok(())
    }

    /// Measures the systems of a row in turns, in a different order each round. Returns each system's results per
    /// round.
    async fn rounds<T: fmt::Debug>(
        &self,
        row: Row,
        measure: impl AsyncFn(Kind) -> Result<T>,
    ) -> Result<BTreeMap<Kind, Vec<T>>> {
        let mut kinds = self.plan.kinds(row);
        let mut rounds: BTreeMap<Kind, Vec<T>> = BTreeMap::new();
        for _ in 0..self.plan.rounds {
            for kind in &kinds {
                let round = measure(*kind).await.context(*kind)?;
                eprintln!("  {kind}: {round:.2?}");
                rounds.entry(*kind).or_default().push(round);
            }
            kinds.rotate_left(1);
        }
        Ok(rounds)
    }

    /// A cell for each system; an empty one if it has no figure.
    fn cells(&self, figures: &BTreeMap<Kind, Figure>) -> Vec<String> {
        let cell = |kind| figures.get(kind).map(|figure| figure.text.clone()).unwrap_or_default();
        self.plan.systems.iter().map(cell).collect()
    }

    fn markdown(&self, environment: &str) -> String {
        let Queue { producers, value_bytes, rounds, .. } = self.plan;
        let tables = [&self.rates, &self.server_cpu, &self.requests, &self.backlogs, &self.latencies]
            .map(Table::markdown)
            .concat();
        format!(
            "# Mailboxes\n\n`{}`\n\n{environment}\n\nThree nodes of each system, which sync every write. {producers} producers, \
             messages of {value_bytes} bytes. meshstore's consumers are runners with default options. Medians of \
             {rounds} rounds; in brackets the minimum and the maximum.\n\n{}\n{tables}",
            report::command(),
            report::METHOD,
        )
    }
}

fn describe(load: &Load) -> String {
    let Load { pattern, consumers, batch, .. } = load;
    match pattern {
        Pattern::Queue => format!("{consumers} runners; peers prefetch up to {batch}"),
        Pattern::FanOut => format!("{consumers} durable subscribers; peers prefetch up to {batch}"),
    }
}

/// The median of one value of the rounds, for each system that has this value.
fn figures<T>(
    rounds: &BTreeMap<Kind, Vec<T>>,
    decimals: usize,
    unit: &str,
    value: impl Fn(&T) -> Option<f64>,
) -> BTreeMap<Kind, Figure> {
    let figure = |(kind, rounds): (&Kind, &Vec<T>)| {
        let values: Vec<f64> = rounds.iter().map(&value).collect::<Option<_>>()?;
        Some((*kind, Figure::of(values, decimals, unit)))
    };
    rounds.iter().filter_map(figure).collect()
}

/// A table in Markdown.
struct Table {
    head: String,
    lines: String,
}

impl Table {
    fn new(title: &str, columns: &[&str]) -> Self {
        let head = format!("| {title} | {} |\n|---|{}\n", columns.join(" | "), "---:|".repeat(columns.len()));
        Self { head, lines: String::new() }
    }

    fn push(&mut self, case: &str, cells: &[String]) {
        self.lines += &format!("| {case} | {} |\n", cells.join(" | "));
    }

    /// Renders the table; empty if it has no rows.
    fn markdown(&self) -> String {
        if self.lines.is_empty() { String::new() } else { format!("\n{}{}", self.head, self.lines) }
    }
}
