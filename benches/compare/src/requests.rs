//! The rate, CPU time and latency of requests as ratios to etcd's or PostgreSQL's, measured in [turns](crate::turns).

use std::path::PathBuf;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::{
    Shared,
    load::Op,
    systems::{Kind, Setup, System},
    turns::{self, Load, Sample},
};

const VALUE_BYTES: usize = 256;

/// The table's introduction and header row.
pub fn head() -> String {
    format!(
        "Each cell has meshstore's figure, that of the other system, and their ratio. {} meshstore's `flush_after_s` just \
         outlasts the turns, so that it pays for a flush with each measurement. PostgreSQL's next checkpoint is not waited for.\n\n\
         | request | compared | clients | requests per second | servers' CPU time, µs | p99, ms | clients' CPU time, µs |\n\
         |---|---|---:|---:|---:|---:|---:|",
        turns::METHOD
    )
}

/// A request type, and the systems that it is measured on.
pub struct Row {
    op: Op,
    ours: &'static [Kind],
    pub peer: Kind,
    clients: &'static [u32],
    tls: bool,
}

impl Row {
    /// Compares etcd with meshstore, called through the Rust client, plain gRPC and the etcd API.
    pub fn against_etcd(op: Op) -> Self {
        Self {
            op,
            ours: &[Kind::Stream, Kind::Unary, Kind::AsEtcd],
            peer: Kind::Etcd,
            clients: &[1, 64, 256],
            tls: false,
        }
    }

    pub fn against_postgres(op: Op, ours: &'static [Kind]) -> Self {
        Self { op, ours, peer: Kind::Postgres, clients: &[1, 64], tls: false }
    }

    /// With mutual TLS between all processes.
    pub fn with_tls(self) -> Self {
        Self { clients: &[64], tls: true, ..self }
    }
}

/// How rows are measured.
pub struct Comparison<'a> {
    pub shared: &'a Shared,
    pub keys: u64,
    /// Number of turns of each system.
    pub rounds: u32,
    /// The client counts to measure; if empty, the row's defaults.
    pub clients: &'a [u32],
    /// Another meshstore binary to compare with, instead of the peer.
    pub baseline: Option<&'a PathBuf>,
}

struct Cluster {
    kind: Kind,
    system: System,
    /// Declared after `system`, so that the nodes are killed before their files are deleted.
    _home: TempDir,
}

impl Comparison<'_> {
    /// Returns a line for each kind of meshstore and each number of clients.
    pub async fn measure(&self, row: &Row) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        if let Some(binary) = self.baseline {
            let baseline = Shared { meshstore: binary.clone(), ..self.shared.clone() };
            for kind in row.ours {
                let pair = [self.start(self.shared, row, *kind).await?, self.start(&baseline, row, *kind).await?];
                lines.extend(self.compare_with_last(row, &pair, "baseline").await?);
            }
            return Ok(lines);
        }
        let mut clusters = Vec::new();
        for kind in row.ours.iter().chain([&row.peer]) {
            clusters.push(self.start(self.shared, row, *kind).await?);
        }
        self.compare_with_last(row, &clusters, row.peer.name()).await
    }

    async fn start(&self, programs: &Shared, row: &Row, kind: Kind) -> Result<Cluster> {
        eprintln!("  starting {kind}");
        let home = programs.home()?;
        let systems = if self.baseline.is_some() { 2 } else { row.ours.len() + 1 };
        let flush_after_s = turns::duration(systems, self.rounds).as_secs() + 2;
        let setup = Setup { flush_after_s, tls: row.tls, ..Setup::default() };
        let system = System::start_with(kind, setup, programs, home.path()).await;
        let system = system.with_context(|| format!("cannot start {kind}"))?;
        if let Some(data) = row.op.data() {
            system.fill(data, self.keys, VALUE_BYTES).await.with_context(|| format!("cannot fill {kind}"))?;
        }
        Ok(Cluster { kind, system, _home: home })
    }

    async fn compare_with_last(&self, row: &Row, clusters: &[Cluster], name_of_last: &str) -> Result<Vec<String>> {
        let systems: Vec<&System> = clusters.iter().map(|cluster| &cluster.system).collect();
        let request = format!("{}{}", row.op, if row.tls { ", TLS" } else { "" });
        let mut lines = Vec::new();
        for (run, &clients) in (0..).zip(if self.clients.is_empty() { row.clients } else { self.clients }) {
            let load =
                Load { op: row.op, clients, keys: self.keys, value_bytes: VALUE_BYTES, run, rounds: self.rounds };
            let measured = turns::measure(&systems, load).await.with_context(|| format!("{clients} clients"))?;
            let (last, measured) = measured.split_last().context("no system was measured")?;
            for (cluster, own) in clusters.iter().zip(measured) {
                let line = format!(
                    "| {request} | {} / {name_of_last} | {clients} | {} | {} | {} | {:.0} / {:.0} |",
                    cluster.kind,
                    own.saturated.compare(&last.saturated, Sample::per_second, 0),
                    own.saturated.compare(&last.saturated, Sample::server_us, 0),
                    own.paced.compare(&last.paced, Sample::p99_ms, 1),
                    own.saturated.total.client_us(),
                    last.saturated.total.client_us(),
                );
                eprintln!("  {line}");
                lines.push(line);
            }
        }
        Ok(lines)
    }
}
