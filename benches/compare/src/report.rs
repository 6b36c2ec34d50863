//! The results: a table in Markdown, plots, and the raw rows as JSON.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

use anyhow::Result;
use serde::Serialize;

use crate::{
    chart::{self, Line, Scale},
    load::{Op, Rate},
    processes::processors,
    systems::Kind,
};

/// Describes how rates and CPU times are measured.
pub const METHOD: &str = "Each measurement begins once the nodes have settled: nothing is left to flush or compact, and they are idle. \
    It lasts until they have settled again. Server CPU time includes this background work, and throughput is reduced by the time \
    that it would take on all cores. meshstore's `flush_after_s` is lowered to just outlast a load of less than 30 s. \
    PostgreSQL's next checkpoint is not waited for.";

/// One measurement.
#[derive(Clone, Serialize)]
pub struct Row {
    pub system: Kind,
    pub op: Op,
    pub clients: u32,
    pub value_bytes: usize,
    pub round: u32,
    #[serde(flatten)]
    pub rate: Rate,
    pub p50_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub errors: u64,
    /// Log syncs of all nodes, per call.
    pub syncs: f64,
    pub peak_mib: f64,
    pub disk_mib: f64,
}

impl Row {
    pub fn line(&self) -> String {
        format!(
            "{:<18} {:>5} clients {:>9.0}/s  p50 {:>7} us  p99 {:>7} us  servers {:>5.0} us  load {:>4.0} us  {:>5.3} syncs  {} errors",
            self.op.name(),
            self.clients,
            self.rate.per_second,
            self.p50_us,
            self.p99_us,
            self.rate.server_cpu_us,
            self.rate.client_cpu_us,
            self.syncs,
            self.errors
        )
    }
}

/// What the systems are compared by: value size, operation, number of clients.
type Case = (usize, Op, u32);

/// Medians over the rounds.
struct Median {
    per_second: f64,
    /// Minimum and maximum of `per_second` over the rounds.
    spread: (f64, f64),
    p50_us: f64,
    p99_us: f64,
    p999_us: f64,
    errors: u64,
    server_cpu_us: f64,
    client_cpu_us: f64,
    syncs: f64,
    peak_mib: f64,
    disk_mib: f64,
}

/// The median; `None` if there are no figures.
pub fn median(figures: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut figures: Vec<f64> = figures.into_iter().collect();
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied()
}

/// The minimum and the maximum.
pub fn spread(figures: impl IntoIterator<Item = f64>) -> (f64, f64) {
    figures.into_iter().fold((f64::INFINITY, 0.0), |(least, most), figure| (least.min(figure), most.max(figure)))
}

/// The median over several rounds, both as a number and as text with its unit and spread.
pub struct Figure {
    pub median: f64,
    pub text: String,
}

impl Figure {
    pub fn of(rounds: impl IntoIterator<Item = f64>, decimals: usize, unit: &str) -> Self {
        let rounds: Vec<f64> = rounds.into_iter().collect();
        let median = median(rounds.iter().copied()).unwrap_or_default();
        let mut text = format!("{median:.decimals$} {unit}").trim_end().to_owned();
        if rounds.len() > 1 {
            let (least, most) = spread(rounds);
            text += &format!(" ({least:.decimals$}..{most:.decimals$})");
        }
        Self { median, text }
    }
}

fn medians(rows: &[&Row]) -> Median {
    let of = |value: fn(&Row) -> f64| median(rows.iter().map(|row| value(row))).unwrap_or_default();
    Median {
        per_second: of(|row| row.rate.per_second),
        spread: spread(rows.iter().map(|row| row.rate.per_second)),
        p50_us: of(|row| row.p50_us as f64),
        p99_us: of(|row| row.p99_us as f64),
        p999_us: of(|row| row.p999_us as f64),
        errors: rows.iter().map(|row| row.errors).sum(),
        server_cpu_us: of(|row| row.rate.server_cpu_us),
        client_cpu_us: of(|row| row.rate.client_cpu_us),
        syncs: of(|row| row.syncs),
        peak_mib: of(|row| row.peak_mib),
        disk_mib: of(|row| row.disk_mib),
    }
}

/// Writes `results.md`, `results.json` and a plot for each operation.
pub fn write(out: &Path, environment: &str, rows: &[Row]) -> Result<()> {
    fs::create_dir_all(out)?;
    let mut cases: BTreeMap<Case, BTreeMap<Kind, Vec<&Row>>> = BTreeMap::new();
    for row in rows {
        cases.entry((row.value_bytes, row.op, row.clients)).or_default().entry(row.system).or_default().push(row);
    }
    let cases: BTreeMap<Case, BTreeMap<Kind, Median>> = cases
        .into_iter()
        .map(|(case, systems)| (case, systems.into_iter().map(|(kind, rows)| (kind, medians(&rows))).collect()))
        .collect();
    fs::write(out.join("results.json"), serde_json::to_string_pretty(rows)?)?;
    fs::write(out.join("results.md"), markdown(environment, &cases))?;
    let drawn: BTreeMap<(usize, Op), ()> = cases.keys().map(|(bytes, op, _)| ((*bytes, *op), ())).collect();
    for (bytes, op) in drawn.into_keys() {
        let name = format!("{}-{bytes}.svg", op.name().replace([' ', ','], "-").replace("--", "-"));
        fs::write(out.join(name), plot(&cases, bytes, op))?;
    }
    eprintln!("written: {}", out.join("results.md").display());
    Ok(())
}

fn plot(cases: &BTreeMap<Case, BTreeMap<Kind, Median>>, bytes: usize, op: Op) -> String {
    let mut rates: BTreeMap<Kind, Vec<(f64, f64)>> = BTreeMap::new();
    let mut tails = rates.clone();
    for ((case_bytes, case_op, clients), systems) in cases {
        if (*case_bytes, *case_op) == (bytes, op) {
            for (kind, median) in systems {
                rates.entry(*kind).or_default().push((f64::from(*clients), median.per_second));
                tails.entry(*kind).or_default().push((f64::from(*clients), median.p99_us / 1_000.0));
            }
        }
    }
    let lines = |all: BTreeMap<Kind, Vec<(f64, f64)>>| {
        all.into_iter().map(|(kind, points)| Line { name: kind.name(), points }).collect::<Vec<_>>()
    };
    let title = format!("{}, values of {bytes} bytes", op.name());
    chart::draw(&title, Scale::Logarithmic, &[("per second", lines(rates)), ("p99, ms", lines(tails))], "clients")
}

fn markdown(environment: &str, cases: &BTreeMap<Case, BTreeMap<Kind, Median>>) -> String {
    let mut text = format!(
        "# meshstore compared with other systems\n\n`{}`\n\n{}\n\nEach system runs alone as three processes, which share the CPUs \
         and the disk with the load generator. Figures are medians of the rounds, with the range in brackets. *Ratio* is relative \
         to etcd, or to PostgreSQL if etcd is not measured. CPU time and syncs are per request, summed over all nodes. Memory is \
         the peak of any node so far, and disk usage is the total of all nodes.\n\n{METHOD}\n",
        command(),
        environment
    );
    let mut before = None;
    for ((bytes, op, clients), systems) in cases {
        if before != Some((*bytes, *op)) {
            let _ = write!(
                text,
                "\n## {op}, {bytes} bytes\n\n| clients | system | per second | ratio | p50 ms | p99 ms | p99.9 ms | server CPU µs | client CPU µs | syncs | memory MiB | disk MiB | errors |\n|---:|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n"
            );
            before = Some((*bytes, *op));
        }
        let other = systems.get(&Kind::Etcd).or_else(|| systems.get(&Kind::Postgres)).map(|other| other.per_second);
        for (kind, m) in systems {
            let times = other
                .filter(|other| *other > 0.0)
                .map_or(String::new(), |other| format!("{:.2}", m.per_second / other));
            let ms = |us: f64| format!("{:.2}", us / 1_000.0);
            let _ = writeln!(
                text,
                "| {clients} | {kind} | {:.0} ({:.0}..{:.0}) | {times} | {} | {} | {} | {:.0} | {:.0} | {:.3} | {:.0} | {:.0} | {} |",
                m.per_second,
                m.spread.0,
                m.spread.1,
                ms(m.p50_us),
                ms(m.p99_us),
                ms(m.p999_us),
                m.server_cpu_us,
                m.client_cpu_us,
                m.syncs,
                m.peak_mib,
                m.disk_mib,
                m.errors
            );
        }
    }
    text
}

/// A value as it is written on the command line.
pub fn argument_name(value: &impl clap::ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// The command line of this run.
pub fn command() -> String {
    let rest: Vec<String> = std::env::args().skip(1).collect();
    format!("scripts/bench {}", rest.join(" ")).trim_end().to_owned()
}

/// Describes this machine's CPUs and kernel.
pub fn machine() -> String {
    let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model =
        cpu.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": ")).map_or("", |(_, model)| model);
    let processors = processors();
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{processors} processors ({model}), Linux {}", kernel.trim())
}
