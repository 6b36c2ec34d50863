//! `meshstore bench fill`: bulk-loads small records. Also writes the keys that `bench` reads.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use indicatif::ProgressBar;
use meshstore_api::Error;
use meshstore_client::Client;
use serde_json::json;
use tokio::{task::JoinSet, time::Instant};

use super::keys::Keys;
use crate::{commands::bench, failure::Failure, output::progress, session::Session};

#[derive(Args, Debug)]
#[command(after_help = "\
            The keys are meshstore-bench/fill/0000000000 and so on. They stay until you delete them.\n\n\
            Example:\n  \
            meshstore bench fill --records 1000000 --value-bytes 100")]
pub(super) struct Fill {
    /// Number of records to write
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    records: u64,
    /// Number in the key of the first record
    #[arg(long, value_name = "N", default_value_t = 0)]
    first: u64,
    /// Size of each value in bytes, up to 1048576
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
    value_bytes: u32,
    /// Number of concurrent writes
    #[arg(long, value_name = "N", default_value_t = 1_024, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    writers: u32,
    /// Connections to each node, shared by the writes
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=64))]
    connections: u32,
}

impl Fill {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        if session.options.read.is_some() {
            return Err(Failure::usage("--read works only with commands that read, and fill only writes"));
        }
        let clients = bench::connect(session, self.connections).await?;
        let value = bench::value(self.value_bytes, 1);
        let started = Instant::now();
        let keys = Keys::filled();
        let last = self.first.saturating_add(self.records);
        write(&clients, self.first..last, self.writers, &keys, &value).await?;
        let seconds = started.elapsed().as_secs_f64();
        #[expect(clippy::cast_precision_loss, reason = "a rate is shown in few digits")]
        let rate = self.records as f64 / seconds;
        for client in clients {
            // Best effort: a session that is not closed expires.
            let _ = client.with_deadline(Duration::from_secs(1)).close_session().await;
        }
        let json = json!({ "records": self.records, "seconds": seconds, "records_per_second": rate });
        session.out.print(&json, || {
            let cleanup_hint = format!("they stay in the shared state; {}", keys.deletion_hint());
            format!("{} records in {seconds:.1} s: {rate:.0} per second\n{cleanup_hint}", self.records)
        })
    }
}

/// Writes the keys that a benchmark reads, unless a marker key shows that an earlier run has written them.
pub(super) async fn ensure_keys(clients: &[Client], keys: &Keys, count: u64, value: &Bytes) -> Result<(), Failure> {
    let Some(client) = clients.first() else { return Ok(()) };
    let state = client.clone().with_read(meshstore_client::ReadMode::Linearizable).state();
    match state.get(keys.marker()).await {
        Ok(_) => return Ok(()),
        Err(Error::NotFound { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    write(clients, 0..count, 1_024, keys, value).await?;
    state.put(keys.marker(), Bytes::new()).await?;
    Ok(())
}

async fn write(
    clients: &[Client],
    numbers: std::ops::Range<u64>,
    writers: u32,
    keys: &Keys,
    value: &Bytes,
) -> Result<(), Failure> {
    let bar = ProgressBar::new(numbers.end.saturating_sub(numbers.start)).with_prefix("records");
    bar.set_style(progress::style("{prefix:>14} [{bar:30}] {human_pos}/{human_len} {per_sec} {eta}"));
    let next = Arc::new(AtomicU64::new(numbers.start));
    let mut tasks = JoinSet::new();
    for (_, client) in (0..writers).zip(clients.iter().cycle()) {
        let state = client.state();
        let keys = keys.clone();
        let value = value.clone();
        let next = next.clone();
        let bar = bar.clone();
        let end = numbers.end;
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= end {
                    return Ok::<(), Error>(());
                }
                state.put(&keys.key(number), value.clone()).await?;
                bar.inc(1);
            }
        });
    }
    // The first failure ends all writers, which are dropped with the set.
    while let Some(joined) = tasks.join_next().await {
        joined.map_err(|error| Failure::Failed(error.to_string()))??;
    }
    bar.finish_and_clear();
    Ok(())
}
