//! A work queue: producers send, consumers receive and acknowledge, and every step is durable on two of three nodes.
//!
//! What counts is messages that were acknowledged. Producers wait while the backlog is long, so that they cannot take the processors
//! from the consumers.

use std::{
    fmt::Write as _,
    fs,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    Shared,
    load::{Op, Rate, Turn, warm_up},
    report::{self, median},
    systems::{Kind, Setup, System},
};

/// The most messages that are sent and not yet acknowledged.
const BACKLOG: usize = 4_000;
/// How many single messages are timed.
const PINGS: usize = 500;

/// The load.
#[derive(Debug, clap::Args)]
pub struct Queue {
    /// Systems to measure
    #[arg(long, value_delimiter = ',', default_value = "stream,jetstream,postgres,postgres-indexed")]
    systems: Vec<Kind>,
    /// Number of producers, each with one message in flight
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    producers: u32,
    /// Number of consumers
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    consumers: u32,
    /// Most messages that a consumer takes at once; each number is measured
    #[arg(long, value_delimiter = ',', default_value = "1,100", value_parser = clap::value_parser!(u32).range(1..=1000))]
    batches: Vec<u32>,
    /// Size of a message, in bytes
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Duration of each measurement in seconds, after a warm-up of a fifth of it
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Number of rounds, each with newly started systems; the table has the medians
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// One measurement of the rate.
pub struct Load {
    pub producers: u32,
    pub consumers: u32,
    /// Most messages that a consumer takes at once.
    pub batch: u32,
    pub value_bytes: usize,
    pub seconds: Duration,
}

/// The figures of one system in one round.
#[derive(Debug)]
struct Round {
    /// For each size of batch, the messages that were acknowledged in a second.
    per_second: Vec<f64>,
    latencies: Latencies,
}

/// Medians on an idle system, in milliseconds.
#[derive(Debug)]
struct Latencies {
    /// Of meshstore only.
    put_ms: Option<f64>,
    /// From the beginning of a send until a waiting consumer has the message.
    delivery_ms: f64,
}

pub async fn run(shared: &Shared, plan: &Queue) -> Result<()> {
    let environment = shared.environment(&plan.systems)?;
    let mut rounds: Vec<Vec<Round>> = plan.systems.iter().map(|_| Vec::new()).collect();
    for _ in 0..plan.rounds {
        for (kind, rounds) in plan.systems.iter().zip(&mut rounds) {
            let round = measure(shared, plan, *kind).await.with_context(|| format!("{kind}"))?;
            eprintln!("{kind}: {round:.2?}");
            rounds.push(round);
        }
    }
    fs::create_dir_all(&shared.out)?;
    let path = shared.out.join("queue.md");
    fs::write(&path, markdown(plan, &environment, &rounds))?;
    eprintln!("written: {}", path.display());
    Ok(())
}

async fn measure(shared: &Shared, plan: &Queue, kind: Kind) -> Result<Round> {
    let mut per_second = Vec::new();
    for batch in &plan.batches {
        let load = Load {
            producers: plan.producers,
            consumers: plan.consumers,
            batch: *batch,
            value_bytes: plan.value_bytes,
            seconds: Duration::from_secs(plan.seconds),
        };
        per_second.push(rate(shared, kind, &load).await?.per_second);
    }
    let home = shared.home()?;
    let system = System::start(kind, shared, home.path()).await?;
    Ok(Round { per_second, latencies: latencies(&system, plan, kind).await? })
}

/// Measures acknowledged messages. Each measurement gets an empty system, since it leaves claimed messages behind.
pub async fn rate(shared: &Shared, kind: Kind, load: &Load) -> Result<Rate> {
    let home = shared.home()?;
    let system = System::start_with(kind, Setup::for_window(load.seconds), shared, home.path()).await?;
    system.settle().await?;
    let (acknowledged, cost) = system.meter(throughput(&system, load)).await?;
    let measured = acknowledged.end - acknowledged.start;
    Ok(cost.rate(measured as f64 / load.seconds.as_secs_f64(), acknowledged.end))
}

/// Returns how many messages were acknowledged after the warm-up, and at the end.
async fn throughput(system: &System, plan: &Load) -> Result<Range<u64>> {
    let room = Arc::new(Semaphore::new(BACKLOG));
    let acknowledged = Arc::new(AtomicU64::new(0));
    let mut loops: JoinSet<Result<()>> = JoinSet::new();
    for number in 0..plan.consumers {
        let mut consumer = system.consumer(number, plan.batch).await?;
        let room = Arc::clone(&room);
        let acknowledged = Arc::clone(&acknowledged);
        loops.spawn(async move {
            let mut held = consumer.receive().await?.len();
            loop {
                let next = consumer.ack_and_receive().await?.len();
                acknowledged.fetch_add(held as u64, Relaxed);
                room.add_permits(held);
                held = next;
            }
        });
    }
    for number in 0..plan.producers {
        let producer = system.producer(number).await?;
        let mut turn = Turn::new(1, plan.value_bytes, 0, number);
        let room = Arc::clone(&room);
        loops.spawn(async move {
            loop {
                room.acquire().await?.forget();
                producer.send(turn.value()).await?;
            }
        });
    }
    let count = async {
        sleep(warm_up(plan.seconds)).await;
        let before = acknowledged.load(Relaxed);
        sleep(plan.seconds).await;
        before..acknowledged.load(Relaxed)
    };
    tokio::select! {
        count = count => Ok(count),
        Some(ended) = loops.join_next() => bail!("a client has failed: {:?}", ended?),
    }
}

async fn latencies(system: &System, plan: &Queue, kind: Kind) -> Result<Latencies> {
    let mut turn = Turn::new(1, plan.value_bytes, 0, 0);
    let producer = system.producer(0).await?;
    let mut consumer = system.consumer(1, 1).await?;
    let mut puts = Vec::new();
    let mut deliveries = Vec::new();
    let ms_since = |began: Instant| began.elapsed().as_secs_f64() * 1e3;
    for _ in 0..PINGS {
        let content = turn.value();
        let send = async {
            // Lets the consumer begin to wait.
            sleep(Duration::from_millis(3)).await;
            let began = Instant::now();
            producer.send(content).await.map(|()| began)
        };
        let receive = async { consumer.receive().await.map(|_| Instant::now()) };
        let (sent_at, received_at) = tokio::try_join!(send, receive)?;
        deliveries.push((received_at - sent_at).as_secs_f64() * 1e3);
        consumer.ack().await?;
        if kind.does(Op::Put) {
            let client = system.client(0).await?;
            sleep(Duration::from_millis(3)).await;
            let began = Instant::now();
            client.call(Op::Put, &mut turn).await?;
            puts.push(ms_since(began));
        }
    }
    Ok(Latencies { put_ms: median(puts), delivery_ms: median(deliveries).unwrap_or_default() })
}

fn markdown(plan: &Queue, environment: &str, rounds: &[Vec<Round>]) -> String {
    let mut text = format!(
        "# Work queue\n\n`{}`\n\n{}\n\n{} producers, {} consumers, messages of {} bytes. Medians of {} rounds.\n\n{}\n\n| | {} |\n|---|{}\n",
        report::command(),
        environment,
        plan.producers,
        plan.consumers,
        plan.value_bytes,
        plan.rounds,
        report::METHOD,
        plan.systems.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(" | "),
        "---:|".repeat(plan.systems.len())
    );
    let mut row = |name: &str, decimals: usize, figure: &dyn Fn(&Round) -> Option<f64>| {
        let cell = |rounds: &Vec<Round>| {
            median(rounds.iter().filter_map(figure)).map_or_else(String::new, |median| format!("{median:.decimals$}"))
        };
        let _ = writeln!(text, "| {name} | {} |", rounds.iter().map(cell).collect::<Vec<_>>().join(" | "));
    };
    for (at, batch) in plan.batches.iter().enumerate() {
        row(&format!("acknowledged a second, up to {batch} at once"), 0, &|round| round.per_second.get(at).copied());
    }
    row("from a send to a waiting consumer, ms", 2, &|round| Some(round.latencies.delivery_ms));
    row("a put, ms", 2, &|round| round.latencies.put_ms);
    text
}
