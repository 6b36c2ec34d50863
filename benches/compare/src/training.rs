//! The workload for profile-guided optimisation (`packaging/binary/train`). The compiler optimises for size whatever does not run
//! here, so a new kind of request that must be fast belongs in it.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde_json::json;

use crate::{
    Shared,
    load::{self, Op, Plan},
    queue::{self, Pattern},
    systems::{Kind, Setup, System, collection, export_file},
};

const RECORDS: u64 = 30_000;
const VALUE_BYTES: usize = 256;
const CLIENTS: u32 = 64;
/// How many messages are received one by one, and how many are acknowledged in transactions.
const MESSAGES: u32 = 500;
/// How long each load runs.
const DURATION: Duration = Duration::from_secs(1);
/// Short, so that the profile covers flushes and compactions.
const FLUSH_AFTER_S: u64 = 5;

pub async fn run(shared: &Shared) -> Result<()> {
    let plain = Setup { flush_after_s: FLUSH_AFTER_S, ..Setup::default() };
    let tls = Setup { tls: true, ..plain };
    let put_and_get = [Op::Put, Op::Get];
    train(shared, Kind::Stream, plain, Op::value_variants()).await?;
    train(shared, Kind::Unary, plain, &[Op::Put, Op::Get, Op::Stale, Op::Range, Op::Insert, Op::Find]).await?;
    train(shared, Kind::AsEtcd, plain, &[Op::Put, Op::Get, Op::New, Op::Cas, Op::Range, Op::Delete, Op::Watch]).await?;
    train(shared, Kind::Encrypted, tls, &put_and_get).await?;
    train(shared, Kind::AsEtcd, tls, &put_and_get).await
}

/// Starts a cluster, runs the loads, and stops it gracefully: a process writes its profile when it exits.
async fn train(shared: &Shared, kind: Kind, setup: Setup, ops: &[Op]) -> Result<()> {
    eprintln!("training {kind}{}", if setup.tls { ", TLS" } else { "" });
    let home = shared.home()?;
    let system = System::start_with(kind, setup, shared, home.path()).await?;
    if kind == Kind::Stream {
        system.meshstore()?.import(&export_file(RECORDS, VALUE_BYTES)?).await?;
        deliver_messages(&system).await?;
    }
    for data in ops.iter().filter_map(|op| op.data()).collect::<BTreeSet<_>>() {
        system.fill(data, RECORDS, VALUE_BYTES).await?;
    }
    if ops.contains(&Op::Find) {
        aggregate(&system).await?;
    }
    for (run, (op, clients)) in (0..).zip(ops.iter().flat_map(|op| [(*op, 1), (*op, concurrency(*op))])) {
        let plan = Plan { op, clients, keys: RECORDS, value_bytes: VALUE_BYTES, seconds: DURATION, run };
        let measured = load::run(&system, &plan).await.with_context(|| format!("{kind}, {op}"))?;
        ensure!(measured.errors == 0, "{kind}, {op}: {} requests have failed", measured.errors);
    }
    if kind == Kind::Stream {
        // This reads a backup from each node, so that the profile covers backups too.
        system.meshstore()?.flush().await?;
    }
    system.stop().await;
    Ok(())
}

/// The number of clients for an operation; slow operations get few.
fn concurrency(op: Op) -> u32 {
    if matches!(op, Op::Batch | Op::Count | Op::Scan) { 2 } else { CLIENTS }
}

async fn deliver_messages(system: &System) -> Result<()> {
    // These two come first, since the loads below leave messages behind.
    let producer = system.producer(0).await?;
    let mut consumer = system.consumer(1).await?;
    for number in 0..MESSAGES {
        tokio::try_join!(producer.send(load::value(number.into(), VALUE_BYTES)), consumer.receive())?;
        consumer.ack().await?;
    }
    system.fill_queue(MESSAGES.into(), VALUE_BYTES).await?;
    queue::Billing { orders: MESSAGES, workers: 8, value_bytes: VALUE_BYTES }.run(system).await?;
    for pattern in [Pattern::Queue, Pattern::FanOut] {
        let seconds = 2 * DURATION;
        let load = queue::Load {
            pattern,
            producers: CLIENTS,
            consumers: 8,
            batch: queue::PREFETCH,
            value_bytes: VALUE_BYTES,
            seconds,
        };
        queue::Clients::connect(system, &load).await?.run(&load).await?;
    }
    Ok(())
}

async fn aggregate(system: &System) -> Result<()> {
    let documents = collection(&system.meshstore()?.connection(0)?);
    let group =
        json!({"$group": {"_id": "$n", "count": {"$sum": 1}, "sum": {"$sum": "$n"}, "last": {"$max": "$number"}}});
    documents.aggregate(&json!([{"$match": {"n": {"$lt": 500}}}, group])).await?;
    documents.aggregate(&json!([{"$unwind": "$tags"}, group, {"$sort": {"sum": -1}}])).await?;
    Ok(())
}
