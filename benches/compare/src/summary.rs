//! The main figures: [requests](crate::requests) compared with etcd and PostgreSQL, their [instructions](crate::instructions),
//! queues, bulk load, disk, memory, and what makes a put cost more.
//!
//! Each row starts the systems that it compares, so it can be measured alone. They are filled once, and take turns round by round:
//! the speed of a machine drifts, and filling takes longer than measuring.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use tempfile::TempDir;

use crate::{
    Shared, instructions,
    load::{self, GROUP, Op, Plan, Rate},
    one,
    processes::{self, mib},
    queue::{self, Pattern},
    report::{self, Figure, Row, median},
    requests::{self, Comparison},
    systems::{Kind, Setup, System, export_file},
    turns::TURN,
};

const VALUE_BYTES: usize = 256;
/// Size of the text in the documents that are scanned and counted. With its other fields, a document has about 110
/// bytes.
const SHORT_TEXT_BYTES: usize = 32;
/// The usual number of records.
const RECORDS: u64 = 100_000;
const MILLION: u64 = 1_000_000;
/// Number of clients where it does not vary.
const CLIENTS: u32 = 64;
const CONSUMERS: u32 = 8;
const WATCHERS: u64 = 5_000;

const HEAD: &str = "| row | case | meshstore | reference | ratio | notes |\n|---|---|---:|---:|---:|---|";

/// Which rows, and how long.
#[derive(Debug, clap::Args)]
pub struct Summary {
    /// Rows to measure [default: all]
    #[arg(long, value_delimiter = ',', value_name = "ROW")]
    only: Vec<Topic>,
    /// Number of rounds; the table has the medians. The rows from put to find divide that time into short turns
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Duration of each measurement of writes in seconds, after a warm-up of a fifth of it. Reads take half as long
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Percentage of the usual numbers of records and watchers, to try the rows quickly
    #[arg(long, default_value_t = 100, value_name = "PERCENT", value_parser = clap::value_parser!(u64).range(1..=100))]
    scale: u64,
    /// Numbers of clients for the rows from put to find [default: those of each row]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    clients: Vec<u32>,
    /// Compare the rows from put to find with this meshstore binary, instead of etcd and PostgreSQL
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
}

/// A row of the table. It has a line for each of its cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Topic {
    /// Puts of 1, 64 and 256 clients by the Rust client, plain gRPC and etcd's API, compared with etcd
    #[value(alias = "put-grpc")]
    Put,
    /// The same for linearizable gets
    #[value(alias = "get-grpc")]
    Get,
    /// Puts of 64 clients with mutual TLS between all processes, compared with etcd
    PutTls,
    /// The same for linearizable gets
    GetTls,
    /// 1 and 64 clients store messages, compared with PostgreSQL
    Message,
    /// 1 and 64 clients insert documents, compared with PostgreSQL
    Insert,
    /// 1 and 64 clients find 10 of 100,000 documents, also with lease reads, compared with PostgreSQL
    Find,
    /// The instructions that the nodes execute for these requests
    Instructions,
    /// 64 clients send, and 8 receive and acknowledge, compared with the better of NATS and PostgreSQL
    Queue,
    /// The time of a scan of 100,000 values, compared with PostgreSQL
    Scan,
    /// The time of a count of 200,000 among a million documents by an index, on a single node
    Count,
    /// An import of a million values into a namespace
    Bulk,
    /// Disk space of a node after that import, without the reserve
    Disk,
    /// Memory of a single node with ten million values in a namespace, after random reads; one round
    Memory,
    /// CPU time of a put among a million values of a namespace, compared with one among 100,000
    RecordsNamespace,
    /// The same in the state
    RecordsState,
    /// CPU time of a put with 5,000 watchers, each on its own key that is never written, and without them
    Watchers,
}

impl Topic {
    fn name(self) -> String {
        report::argument_name(&self)
    }

    /// The request comparison for this row; `None` for rows that are not measured in short turns.
    fn requests(self) -> Option<requests::Row> {
        Some(match self {
            Self::Put => requests::Row::against_etcd(Op::Put),
            Self::Get => requests::Row::against_etcd(Op::Get),
            Self::PutTls => requests::Row::against_etcd(Op::Put).with_tls(),
            Self::GetTls => requests::Row::against_etcd(Op::Get).with_tls(),
            Self::Message => requests::Row::against_postgres(Op::Message, &[Kind::Stream]),
            Self::Insert => requests::Row::against_postgres(Op::Insert, &[Kind::Stream]),
            Self::Find => requests::Row::against_postgres(Op::Find, &[Kind::Stream, Kind::Lease]),
            _ => return None,
        })
    }

    /// The other systems that this row runs.
    fn peers(self, plan: &Summary) -> Vec<Kind> {
        match (self, self.requests()) {
            (_, Some(row)) if plan.baseline.is_none() => vec![row.peer],
            (Self::Scan, _) => vec![Kind::Postgres],
            (Self::Queue, _) => vec![Kind::JetStream, Kind::Postgres],
            _ => vec![],
        }
    }

    /// The header of the section that contains this row.
    fn section(self, plan: &Summary) -> String {
        match self {
            _ if self.requests().is_some() => format!("## Requests\n\n{}", requests::head()),
            Self::Instructions => format!("## Instructions\n\n{}", instructions::head()),
            _ => format!(
                "## Queues, scans and size\n\nA scan and a count read documents of about 110 bytes. Medians of {} rounds; the \
                 range is in brackets. The ratio is meshstore's figure divided by the reference. In the notes, \
                 *unpaid* is the rate without the background work, *servers* the CPU time of all nodes per request, and *load* that \
                 of the clients and watchers. {}\n\n{HEAD}",
                plan.rounds,
                report::METHOD
            ),
        }
    }
}

pub async fn run(shared: &Shared, plan: &Summary) -> Result<()> {
    let topics = if plan.only.is_empty() { Topic::value_variants() } else { &plan.only };
    let topics: BTreeSet<Topic> = topics.iter().copied().collect();
    let kinds: Vec<Kind> = topics.iter().flat_map(|topic| topic.peers(plan)).chain([Kind::Stream]).collect();
    let head = format!(
        "# Summary\n\n`{}`\n\n{}\n\nThree nodes of each system unless a case says otherwise. Distinct random values of \
         {VALUE_BYTES} bytes.",
        report::command(),
        shared.environment(&kinds)?,
    );
    processes::allow_most_files()?;
    fs::create_dir_all(&shared.out)?;
    let mut table = Table { shared, plan, text: String::new(), topic: Topic::Put, runs: 0, imports: Vec::new() };
    table.print(&head)?;
    let mut failed = Vec::new();
    let mut section = String::new();
    for topic in topics {
        if section != topic.section(plan) {
            section = topic.section(plan);
            table.print(&format!("\n{section}"))?;
        }
        eprintln!("{}", topic.name());
        // One failure must not lose the other rows of a long run.
        if let Err(error) = table.measure(topic).await {
            eprintln!("{}: {error:#}", topic.name());
            table.line(Line { case: "failed".into(), ..Line::default() })?;
            failed.push(topic.name());
        }
    }
    eprintln!("written: {}", shared.out.join("summary.md").display());
    if !failed.is_empty() {
        bail!("these rows have failed: {}", failed.join(", "));
    }
    Ok(())
}

/// The result table, filled in as the measurements finish.
struct Table<'a> {
    shared: &'a Shared,
    plan: &'a Summary,
    text: String,
    /// The row that is being measured.
    topic: Topic,
    /// Measurements so far; see [`Plan::run`].
    runs: u64,
    /// The imports so far, which two rows share.
    imports: Vec<Import>,
}

/// A running system with its records.
struct Cluster {
    kind: Kind,
    records: u64,
    value_bytes: usize,
    system: System,
    /// Declared after `system`, so that the nodes are killed before their files are deleted.
    _home: TempDir,
}

struct Import {
    rate: Rate,
    /// Disk usage of one node, excluding its reserve.
    disk_mib: f64,
}

impl Table<'_> {
    async fn measure(&mut self, topic: Topic) -> Result<()> {
        self.topic = topic;
        match topic {
            Topic::Put | Topic::Get | Topic::PutTls | Topic::GetTls | Topic::Message | Topic::Insert | Topic::Find => {
                self.requests().await
            }
            Topic::Instructions => self.print(&instructions::lines(self.shared).await?),
            Topic::Queue => self.queue().await,
            Topic::Scan => self.scan().await,
            Topic::Count => self.count().await,
            Topic::Bulk => self.bulk().await,
            Topic::Disk => self.disk().await,
            Topic::Memory => self.memory().await,
            Topic::RecordsNamespace => self.records(Op::Set).await,
            Topic::RecordsState => self.records(Op::Put).await,
            Topic::Watchers => self.watchers().await,
        }
    }

    async fn requests(&mut self) -> Result<()> {
        let time = Duration::from_secs(self.plan.seconds) * self.plan.rounds;
        let comparison = Comparison {
            shared: self.shared,
            keys: self.scaled(RECORDS),
            rounds: time.div_duration_f64(TURN) as u32,
            clients: &self.plan.clients,
            baseline: self.plan.baseline.as_ref(),
        };
        let lines = comparison.measure(&self.topic.requests().context("not a row of requests")?).await?;
        self.print(&lines.join("\n"))
    }

    async fn queue(&mut self) -> Result<()> {
        let seconds = Duration::from_secs(self.plan.seconds);
        let load = queue::Load {
            pattern: Pattern::Queue,
            producers: CLIENTS,
            consumers: CONSUMERS,
            batch: queue::PREFETCH,
            value_bytes: VALUE_BYTES,
            seconds,
        };
        let mut all = [Kind::Stream, Kind::JetStream, Kind::Postgres].map(|kind| (kind, Vec::new()));
        for _ in 0..self.plan.rounds {
            for (kind, rates) in &mut all {
                let rate = queue::rate(self.shared, *kind, &load).await.with_context(|| format!("{kind}"))?;
                eprintln!("  {kind}: {rate:.0?}");
                rates.push(rate);
            }
        }
        let [(_, ours), mut peers @ ..] = all;
        peers.sort_by(|(_, a), (_, b)| per_second(a).median.total_cmp(&per_second(b).median));
        let [(worse_kind, worse), (better_kind, better)] = peers;
        let case = format!("{CLIENTS} senders, {CONSUMERS} runners");
        let mut line = Line::of_rates(case, &ours, better_kind, &better);
        line.notes += &format!("; {worse_kind} {}", per_second(&worse).text);
        self.line(line)
    }

    async fn scan(&mut self) -> Result<()> {
        let clusters = [
            self.cluster(Kind::Stream, 3, Op::Scan, RECORDS).await?,
            self.cluster(Kind::Postgres, 3, Op::Scan, RECORDS).await?,
        ];
        let [ours, peer] = pair(self.rounds(&clusters, Op::Scan, 1).await?)?;
        self.line(Line {
            case: format!("{} values", self.scaled(RECORDS)),
            figure: Some(latency(&ours)),
            reference: Some((Kind::Postgres.to_string(), latency(&peer))),
            notes: format!("servers {} against {}", servers(&rates(&ours)).text, servers(&rates(&peer)).text),
        })
    }

    async fn count(&mut self) -> Result<()> {
        let clusters = [self.cluster(Kind::Stream, 1, Op::Count, MILLION).await?];
        let rows = self.rounds(&clusters, Op::Count, 1).await?.concat();
        let documents = self.scaled(MILLION);
        let case = format!("{} of {documents} documents, one node", documents / 5);
        self.line(Line { case, figure: Some(latency(&rows)), ..Line::default() })
    }

    async fn bulk(&mut self) -> Result<()> {
        self.import().await?;
        let rates: Vec<Rate> = self.imports.iter().map(|import| import.rate).collect();
        let case = format!("import of {} values", self.scaled(MILLION));
        self.line(Line { case, figure: Some(per_second(&rates)), reference: None, notes: costs(&rates) })
    }

    async fn disk(&mut self) -> Result<()> {
        self.import().await?;
        let figure = Figure::of(self.imports.iter().map(|import| import.disk_mib), 0, "MiB");
        let case = format!("a node with {} values, without the reserve", self.scaled(MILLION));
        self.line(Line { case, figure: Some(figure), ..Line::default() })
    }

    /// Imports into a new cluster for each round, unless that was done before.
    async fn import(&mut self) -> Result<()> {
        let count = self.scaled(MILLION);
        while self.imports.len() < self.plan.rounds as usize {
            let file = export_file(count, VALUE_BYTES)?;
            let home = self.shared.home()?;
            let setup = self.setup();
            let system = System::start_with(Kind::Stream, setup, self.shared, home.path()).await?;
            system.settle().await?;
            let meshstore = system.meshstore()?;
            let ((), cost) = system.meter(meshstore.import(&file)).await?;
            let rate = cost.rate(count as f64 / cost.elapsed.as_secs_f64(), count);
            let disk_mib = mib(cost.used.disk_bytes - meshstore.reserve_bytes()?) / f64::from(setup.nodes);
            eprintln!("  {rate:.0?}, {disk_mib:.0} MiB");
            self.imports.push(Import { rate, disk_mib });
        }
        Ok(())
    }

    /// Uses one node and one round, since filling three nodes even once would take a third of the whole run.
    async fn memory(&mut self) -> Result<()> {
        let cluster = self.cluster(Kind::Stream, 1, Op::Lookup, 10 * MILLION).await?;
        let filled = cluster.system.usage().await?;
        // The reads warm the caches.
        self.once(&cluster, Op::Lookup, CLIENTS, 0).await?;
        let read = cluster.system.usage().await?;
        self.line(Line {
            case: format!("{} values, one node", cluster.records),
            figure: Some(Figure::of([mib(read.resident_bytes)], 0, "MiB")),
            reference: None,
            notes: format!(
                "before the reads {:.0} MiB, peak {:.0} MiB",
                mib(filled.resident_bytes),
                mib(read.peak_bytes)
            ),
        })
    }

    async fn records(&mut self, op: Op) -> Result<()> {
        let clusters =
            [self.cluster(Kind::Stream, 3, op, MILLION).await?, self.cluster(Kind::Stream, 3, op, RECORDS).await?];
        let [many, few] = pair(self.rounds(&clusters, op, CLIENTS).await?)?;
        let case = format!("a put among {} records", self.scaled(MILLION));
        self.line(Line::of_costs(case, &rates(&many), format!("among {}:", self.scaled(RECORDS)), &rates(&few)))
    }

    async fn watchers(&mut self) -> Result<()> {
        let count = WATCHERS * self.plan.scale / 100;
        let clusters = [
            self.cluster(Kind::Stream, 3, Op::Put, RECORDS).await?,
            self.cluster(Kind::Stream, 3, Op::Put, RECORDS).await?,
        ];
        let [Cluster { system, .. }, _] = &clusters;
        let _watchers = load::drain(system.meshstore()?.watch_other_keys(count).await?);
        system.settle().await?;
        let [watched, alone] = pair(self.rounds(&clusters, Op::Put, CLIENTS).await?)?;
        let served = system.meshstore()?.watchers().await?;
        ensure!(served >= count, "only {served} of {count} watches have lasted");
        let case = format!("a put with {count} watchers, each on a different key");
        self.line(Line::of_costs(case, &rates(&watched), "without:".into(), &rates(&alone)))
    }

    /// Starts a system, fills it for an operation, and lets it settle.
    async fn cluster(&self, kind: Kind, nodes: u32, op: Op, records: u64) -> Result<Cluster> {
        let home = self.shared.home()?;
        let records = self.scaled(records);
        let value_bytes = if matches!(op, Op::Scan | Op::Count) { SHORT_TEXT_BYTES } else { VALUE_BYTES };
        eprintln!("  starting {kind}");
        let system = System::start_with(kind, Setup { nodes, ..self.setup() }, self.shared, home.path()).await;
        let system = system.with_context(|| format!("cannot start {kind}"))?;
        if let Some(data) = op.data() {
            system.fill(data, records, value_bytes).await.with_context(|| format!("cannot fill {kind}"))?;
        }
        system.settle().await?;
        Ok(Cluster { kind, records, value_bytes, system, _home: home })
    }

    fn setup(&self) -> Setup {
        Setup::for_window(Duration::from_secs(self.plan.seconds))
    }

    /// Measures the clusters in turns. Returns each cluster's results per round.
    async fn rounds(&mut self, clusters: &[Cluster], op: Op, clients: u32) -> Result<Vec<Vec<Row>>> {
        let mut all = vec![Vec::new(); clusters.len()];
        for round in 0..self.plan.rounds {
            for (cluster, rows) in clusters.iter().zip(&mut all) {
                rows.push(self.once(cluster, op, clients, round).await?);
            }
        }
        Ok(all)
    }

    /// Runs one measurement. Errors: even a single failed call, since the table has no column for failures.
    async fn once(&mut self, cluster: &Cluster, op: Op, clients: u32, round: u32) -> Result<Row> {
        let is_read = matches!(op, Op::Get | Op::Lookup | Op::Find | Op::Scan | Op::Count);
        let seconds = Duration::from_secs(self.plan.seconds) / if is_read { 2 } else { 1 };
        self.runs += 1;
        let plan =
            Plan { op, clients, keys: cluster.records, value_bytes: cluster.value_bytes, seconds, run: self.runs };
        eprint!("  {:<22}", cluster.kind.name());
        let row = one(&cluster.system, &plan, cluster.kind, round).await?;
        ensure!(row.errors == 0, "{} calls of {} have failed", row.errors, cluster.kind);
        Ok(row)
    }

    /// A number of records at the scale of this run, in whole groups.
    fn scaled(&self, records: u64) -> u64 {
        (records * self.plan.scale / 100).next_multiple_of(GROUP)
    }

    fn line(&mut self, line: Line) -> Result<()> {
        let Line { case, figure, reference, notes } = line;
        let ratio = figure.as_ref().zip(reference.as_ref()).map(|(ours, (_, other))| ours.median / other.median);
        let ratio = ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default();
        let figure = figure.map(|figure| figure.text).unwrap_or_default();
        let reference = reference.map(|(name, other)| format!("{name} {}", other.text)).unwrap_or_default();
        self.print(&format!("| {} | {case} | {figure} | {reference} | {ratio} | {notes} |", self.topic.name()))
    }

    /// Prints at once, and keeps the file up to date, so that an interrupted run loses nothing.
    fn print(&mut self, text: &str) -> Result<()> {
        println!("{text}");
        self.text += text;
        self.text += "\n";
        fs::write(self.shared.out.join("summary.md"), &self.text).context("cannot write the results")
    }
}

/// A line of the table.
#[derive(Default)]
struct Line {
    case: String,
    figure: Option<Figure>,
    /// The name and figure of the reference that `figure` is compared with.
    reference: Option<(String, Figure)>,
    notes: String,
}

impl Line {
    /// Compares requests per second.
    fn of_rates(case: String, ours: &[Rate], peer_kind: Kind, peer: &[Rate]) -> Self {
        Self {
            case,
            figure: Some(per_second(ours)),
            reference: Some((peer_kind.to_string(), per_second(peer))),
            notes: format!("{}; {peer_kind}: {}", costs(ours), costs(peer)),
        }
    }

    /// Compares the CPU time of the servers.
    fn of_costs(case: String, ours: &[Rate], other_name: String, other: &[Rate]) -> Self {
        let note = |rates: &[Rate]| {
            format!("{:.0}/s, load {:.0} µs", per_second(rates).median, middle(rates, |rate| rate.client_cpu_us))
        };
        Self {
            case,
            figure: Some(servers(ours)),
            notes: format!("{}; {other_name} {}", note(ours), note(other)),
            reference: Some((other_name, servers(other))),
        }
    }
}

fn per_second(rates: &[Rate]) -> Figure {
    Figure::of(rates.iter().map(|rate| rate.per_second), 0, "per second")
}

fn servers(rates: &[Rate]) -> Figure {
    Figure::of(rates.iter().map(|rate| rate.server_cpu_us), 0, "µs")
}

fn latency(rows: &[Row]) -> Figure {
    Figure::of(rows.iter().map(|row| row.p50_us as f64 / 1_000.0), 1, "ms")
}

fn costs(rates: &[Rate]) -> String {
    format!(
        "unpaid {:.0}/s, servers {:.0} µs, load {:.0} µs",
        middle(rates, |rate| rate.unpaid_per_second),
        middle(rates, |rate| rate.server_cpu_us),
        middle(rates, |rate| rate.client_cpu_us)
    )
}

fn middle(rates: &[Rate], figure: fn(&Rate) -> f64) -> f64 {
    median(rates.iter().map(figure)).unwrap_or_default()
}

fn rates(rows: &[Row]) -> Vec<Rate> {
    rows.iter().map(|row| row.rate).collect()
}

fn pair(rounds: Vec<Vec<Row>>) -> Result<[Vec<Row>; 2]> {
    rounds.try_into().ok().context("two clusters were measured")
}
