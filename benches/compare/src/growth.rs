//! How the cost of a put and of a get grows with value size, clients, nodes, records and watchers. One parameter varies at a
//! time; the others stay as in `USUAL`.

use std::{fmt::Write as _, fs, time::Duration};

use anyhow::{Context, Result};
use serde::Serialize;

use crate::{
    Shared,
    load::{self, Data, Op, Plan, Rate},
    one,
    report::{self, Row},
    systems::{Kind, Setup, System},
};

/// How far each thing goes.
#[derive(Debug, clap::Args)]
pub struct Growth {
    /// Sizes of a value, in bytes
    #[arg(long, value_delimiter = ',', default_value = "64,256,1024,4096")]
    value_bytes: Vec<u32>,
    /// Numbers of clients, each with one call in flight
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1024")]
    clients: Vec<u32>,
    /// Numbers of nodes, all of them voters
    #[arg(long, value_delimiter = ',', default_value = "1,3,5")]
    nodes: Vec<u32>,
    /// Numbers of records
    #[arg(long, value_delimiter = ',', default_value = "10000,100000,1000000")]
    records: Vec<u64>,
    /// Numbers of clients that watch all writes
    #[arg(long, value_delimiter = ',', default_value = "0,1,10,100")]
    watchers: Vec<u32>,
    /// Duration of each measurement in seconds, after a warm-up of a fifth of it
    #[arg(long, default_value_t = 5)]
    seconds: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
struct Point {
    value_bytes: u32,
    clients: u32,
    nodes: u32,
    records: u64,
    watchers: u32,
}

/// A parameter that varies: its name, a function that reads it from a point, and the points to measure.
type Thing = (&'static str, fn(&Point) -> u64, Vec<Point>);

/// Values of the parameters that do not vary.
const USUAL: Point = Point { value_bytes: 256, clients: 64, nodes: 3, records: 100_000, watchers: 0 };

#[derive(Clone, Serialize)]
struct Found {
    point: Point,
    put: Row,
    get: Row,
}

pub async fn run(shared: &Shared, plan: &Growth) -> Result<()> {
    let numbers = |numbers: &[u32], point: fn(u32) -> Point| numbers.iter().copied().map(point).collect::<Vec<_>>();
    let records = plan.records.iter().map(|records| Point { records: *records, ..USUAL });
    let things: [Thing; 5] = [
        (
            "value size, bytes",
            |point| point.value_bytes.into(),
            numbers(&plan.value_bytes, |value_bytes| Point { value_bytes, ..USUAL }),
        ),
        ("clients", |point| point.clients.into(), numbers(&plan.clients, |clients| Point { clients, ..USUAL })),
        ("nodes", |point| point.nodes.into(), numbers(&plan.nodes, |nodes| Point { nodes, ..USUAL })),
        ("records", |point| point.records, records.collect()),
        ("watchers", |point| point.watchers.into(), numbers(&plan.watchers, |watchers| Point { watchers, ..USUAL })),
    ];
    let mut all = Vec::<Found>::new();
    let mut tables = String::new();
    for (thing, number, points) in things {
        let _ = write!(
            tables,
            "\n| {thing} | puts per second | p50 ms | p99 ms | server CPU µs | client CPU µs | gets per second | p50 ms | p99 ms | server CPU µs | client CPU µs |\n{}\n",
            "|---:".repeat(11) + "|"
        );
        for point in points {
            let found = match all.iter().find(|found| found.point == point) {
                Some(found) => found.clone(),
                None => {
                    eprintln!("{thing}: {}", number(&point));
                    let found = measure(shared, point, plan.seconds).await;
                    all.push(found.with_context(|| format!("{thing}: {}", number(&point)))?);
                    all[all.len() - 1].clone()
                }
            };
            let _ = writeln!(tables, "| {} | {} | {} |", number(&point), columns(&found.put), columns(&found.get));
        }
    }
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("growth.json"), serde_json::to_string_pretty(&all)?)?;
    let text = format!(
        "# Scaling\n\n`{}`\n\n{}\n\nmeshstore only, with multiplexed requests and linearizable gets. The baseline is {} bytes, {} \
         clients, {} nodes, {} records, and no watchers. Each row uses a new cluster. CPU time is per request, summed over all \
         nodes (server) or over the clients and watchers (client).\n\n{}\n{tables}",
        report::command(),
        report::machine(),
        USUAL.value_bytes,
        USUAL.clients,
        USUAL.nodes,
        USUAL.records,
        report::METHOD,
    );
    fs::write(shared.out.join("growth.md"), text)?;
    eprintln!("written: {}", shared.out.join("growth.md").display());
    Ok(())
}

async fn measure(shared: &Shared, point: Point, seconds: u64) -> Result<Found> {
    let home = shared.home()?;
    let seconds = Duration::from_secs(seconds);
    let setup = Setup { nodes: point.nodes, ..Setup::for_window(seconds) };
    let system = System::start_with(Kind::Stream, setup, shared, home.path()).await?;
    let value_bytes = point.value_bytes as usize;
    system.fill(Data::Keys, point.records, value_bytes).await?;
    let mut watches = Vec::new();
    for number in 0..point.watchers {
        watches.push(system.client(number).await?.watch().await?);
    }
    let watchers = load::drain(watches);
    system.settle().await?;
    let mut rows = Vec::new();
    for op in [Op::Put, Op::Get] {
        let plan =
            Plan { op, clients: point.clients, keys: point.records, value_bytes, seconds, run: rows.len() as u64 };
        rows.push(one(&system, &plan, Kind::Stream, 0).await?);
    }
    drop(watchers);
    system.stop().await;
    let [put, get] = <[Row; 2]>::try_from(rows).ok().context("two were measured")?;
    Ok(Found { point, put, get })
}

fn columns(row: &Row) -> String {
    let ms = |us: u64| us as f64 / 1_000.0;
    let Rate { per_second, server_cpu_us, client_cpu_us, .. } = row.rate;
    format!("{per_second:.0} | {:.2} | {:.2} | {server_cpu_us:.0} | {client_cpu_us:.0}", ms(row.p50_us), ms(row.p99_us))
}
