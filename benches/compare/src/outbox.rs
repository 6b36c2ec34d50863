//! Compares an engine's outbox with sending directly: how fast it accepts messages in an outage, and how long it then takes to deliver
//! them. Each way has a new cluster, so that both meet the same compactions.

use std::{fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use meshstore::{
    Client,
    client::{
        mailbox::Mail,
        run::{EngineOptions, EngineRunner},
    },
    testing::Cluster,
};
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};

use crate::{
    Shared,
    engines::{MESH, name, ring},
    load, report,
};

const NODES: u32 = 100;
const RECEIVER: &str = "archive";
const SENDERS: u64 = 16;
const BATCH: u64 = 1_000;
const CONTENT_BYTES: usize = 256;
const DELIVERY_TARGET: f64 = 1.5;
const PATIENCE: Duration = Duration::from_secs(180);

/// The load.
#[derive(Debug, clap::Args)]
pub struct Outbox {
    /// Number of messages, in thousands
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=500))]
    thousands: u64,
}

/// What one way of sending achieves.
struct Measured {
    /// Messages per second, of concurrent senders.
    rate: f64,
    /// The time until the store has all of them, in batches.
    delivery: Duration,
}

pub async fn run(shared: &Shared, plan: &Outbox) -> Result<()> {
    let count = plan.thousands * BATCH;
    let Measured { rate: direct_rate, delivery: batches } = send_directly(shared, count).await?;
    let Measured { rate: outbox_rate, delivery } = send_through_outbox(shared, count).await?;

    let ratio = delivery.div_duration_f64(batches);
    let are_met = [outbox_rate >= direct_rate, ratio <= DELIVERY_TARGET];
    let [accepting, delivering] = are_met.map(|is_met| if is_met { "met" } else { "missed" });
    let text = format!(
        "# Outbox\n\n`{}`\n\n{}\n\n{count} messages of {CONTENT_BYTES} bytes, and three nodes.\n\n| | measured | target |\n|---|---|---|\n\
         | accepted in an outage, {SENDERS} senders | {outbox_rate:.0}/s; with the store {direct_rate:.0}/s | {accepting} |\n\
         | delivered after the outage | {delivery:.1?}, {ratio:.2}× batches of {BATCH} ({batches:.1?}) | {delivering} |\n",
        report::command(),
        report::machine(),
    );
    eprint!("{text}");
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("outbox.md"), text)?;
    ensure!(are_met == [true; 2], "a target was missed");
    Ok(())
}

async fn start_cluster(shared: &Shared, home: &Path) -> Result<(Cluster, Client)> {
    let cluster = Cluster::start_binary(&shared.meshstore, ["--data".into(), home.join("cluster")]);
    let client = cluster.client().with_deadline(PATIENCE);
    client.topology().apply(ring(NODES), None).await?;
    Ok((cluster, client))
}

async fn send_directly(shared: &Shared, count: u64) -> Result<Measured> {
    let home = shared.home()?;
    let (_cluster, client) = start_cluster(shared, home.path()).await?;
    let delivery = send_in_batches(&client, count).await?;
    let engine = client.engine(MESH, name(0)).runner(EngineOptions::default())?;
    start(&engine).await?;
    let rate = send_concurrently(&engine, count).await?;
    engine.stop();
    Ok(Measured { rate, delivery })
}

async fn send_through_outbox(shared: &Shared, count: u64) -> Result<Measured> {
    let home = shared.home()?;
    let (cluster, client) = start_cluster(shared, home.path()).await?;
    block_in_place(|| cluster.run(["kill", "all"]));
    let engine = client.engine(MESH, name(0)).runner(EngineOptions::default().outbox(home.path().join("outbox")))?;
    let rate = send_concurrently(&engine, count).await?;
    block_in_place(|| cluster.heal());
    wait_for_leader(&client).await?;
    let delivery = deliver(&engine).await?;
    ensure!(client.mailbox(RECEIVER).status().await?.depth() == count, "the outbox has lost or repeated messages");
    Ok(Measured { rate, delivery })
}

async fn wait_for_leader(client: &Client) -> Result<()> {
    client.mailbox(name(0)).send("first", "").await?;
    Ok(())
}

async fn start(engine: &EngineRunner) -> Result<()> {
    let running = engine.clone();
    tokio::spawn(async move { running.run(async |_| Ok(())).await });
    Ok(engine.ready().await?)
}

/// Returns the messages per second.
async fn send_concurrently(engine: &EngineRunner, count: u64) -> Result<f64> {
    let send_share = async |sender: u64| {
        for number in (sender..count).step_by(SENDERS as usize) {
            engine.send(RECEIVER, load::value(number, CONTENT_BYTES)).await?;
        }
        anyhow::Ok(())
    };
    let began = Instant::now();
    try_join_all((0..SENDERS).map(send_share)).await?;
    Ok(count as f64 / began.elapsed().as_secs_f64())
}

/// One batch after the other, since they must stay in order.
async fn send_in_batches(client: &Client, count: u64) -> Result<Duration> {
    let mail = |number| Mail::new(name(0), RECEIVER, load::value(number, CONTENT_BYTES));
    wait_for_leader(client).await?;
    let began = Instant::now();
    for first in (0..count).step_by(BATCH as usize) {
        client.mailboxes().commit_mail((first..first + BATCH).map(mail).collect::<Vec<_>>()).await?;
    }
    Ok(began.elapsed())
}

async fn deliver(engine: &EngineRunner) -> Result<Duration> {
    let began = Instant::now();
    start(engine).await?;
    while let Some(status) = engine.outbox_status().filter(|status| status.messages > 0) {
        ensure!(began.elapsed() < PATIENCE, "the outbox is not empty: {status:?}");
        sleep(Duration::from_millis(5)).await;
    }
    Ok(began.elapsed())
}
