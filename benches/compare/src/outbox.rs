//! Compares an engine's outbox with sending directly: how fast it accepts messages in an outage, and how long it then takes to deliver
//! them.

use std::{fs, time::Duration};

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

pub async fn run(shared: &Shared, plan: &Outbox) -> Result<()> {
    let home = shared.home()?;
    let cluster = Cluster::start_binary(&shared.meshstore, ["--data".into(), home.path().join("cluster")]);
    let client = cluster.client().with_deadline(PATIENCE);
    client.topology().apply(ring(NODES), None).await?;
    let count = plan.thousands * BATCH;

    let direct = client.engine(MESH, name(0)).runner(EngineOptions::default())?;
    start(&direct).await?;
    let direct_rate = send_concurrently(&direct, "direct", count).await?;
    direct.stop();

    block_in_place(|| cluster.run(["kill", "all"]));
    let site = client.engine(MESH, name(1)).runner(EngineOptions::default().outbox(home.path().join("outbox")))?;
    let outbox_rate = send_concurrently(&site, "delivered", count).await?;
    block_in_place(|| cluster.heal());

    let batches = send_in_batches(&client, count).await?;
    let delivery = deliver(&site).await?;
    ensure!(client.mailbox("delivered").status().await?.depth() == count, "the outbox has lost or repeated messages");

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

async fn start(engine: &EngineRunner) -> Result<()> {
    let running = engine.clone();
    tokio::spawn(async move { running.run(async |_| Ok(())).await });
    Ok(engine.ready().await?)
}

/// Returns the messages per second.
async fn send_concurrently(engine: &EngineRunner, to: &str, count: u64) -> Result<f64> {
    let send_share = async |sender: u64| {
        for number in (sender..count).step_by(SENDERS as usize) {
            engine.send(to, load::value(number, CONTENT_BYTES)).await?;
        }
        anyhow::Ok(())
    };
    let began = Instant::now();
    try_join_all((0..SENDERS).map(send_share)).await?;
    Ok(count as f64 / began.elapsed().as_secs_f64())
}

/// One batch after the other, since they must stay in order.
async fn send_in_batches(client: &Client, count: u64) -> Result<Duration> {
    let mail = |number| Mail::new(name(2), "batched", load::value(number, CONTENT_BYTES));
    // Not timed: it waits for a leader.
    client.mailbox(name(2)).send("first", "").await?;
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
