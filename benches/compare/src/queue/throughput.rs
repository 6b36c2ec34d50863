//! The rate of a work queue or a topic: producers send, workers receive and acknowledge, and every step is durable on two of three
//! nodes.
//!
//! In the other systems a message counts once its acknowledgement is confirmed. A runner of meshstore does not report that, so there
//! it counts when it is handled. The acknowledgements of a batch commit before the next is delivered, so the rate is the same.
//!
//! Producers wait while the backlog is long, so that they cannot starve the workers of CPU.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::{sync::Semaphore, task::JoinSet, time::sleep};

use crate::{
    Shared,
    load::{Generator, Rate, warm_up},
    systems::{Kind, Producer, Setup, System, Worker},
};

/// Maximum number of deliveries that producers have sent and workers have not yet acknowledged, unless the workers need
/// more.
const BACKLOG: usize = 4_000;
/// How many subscribers are created at once. In JetStream each waits for an election.
const CONCURRENT_SUBSCRIBES: usize = 20;

/// The most messages that a runner prefetches, and so the default for the other systems.
pub const PREFETCH: u32 = 256;

/// One measurement of the rate.
pub struct Load {
    pub pattern: Pattern,
    pub producers: u32,
    pub consumers: u32,
    /// Maximum number of messages that a consumer of another system prefetches. A runner decides that itself.
    pub batch: u32,
    pub value_bytes: usize,
    pub seconds: Duration,
}

/// How messages are consumed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pattern {
    /// The consumers share a queue. Each prefetches messages for a handler that takes one at a time.
    Queue,
    /// Each consumer is a durable subscriber that gets every message, and prefetches.
    FanOut,
}

impl Load {
    /// The number of deliveries that one message results in.
    fn copies(&self) -> u32 {
        if self.pattern == Pattern::FanOut { self.consumers } else { 1 }
    }

    /// The limit on unacknowledged deliveries. A worker may see a confirmation only with its next batch, so the limit
    /// must allow two batches per worker.
    fn backlog(&self) -> usize {
        BACKLOG.max(2 * self.consumers as usize * self.batch as usize)
    }
}

/// Measures acknowledged deliveries. Each measurement gets an empty system, since it leaves claimed messages behind.
pub async fn rate(shared: &Shared, kind: Kind, load: &Load) -> Result<Rate> {
    let home = shared.home()?;
    let system = System::start_with(kind, Setup::for_window(load.seconds), shared, home.path()).await?;
    let clients = Clients::connect(&system, load).await?;
    system.settle().await?;
    let (acknowledged, cost) = system.meter(clients.run(load)).await?;
    ensure!(!acknowledged.is_empty(), "no message was acknowledged in {:?}", load.seconds);
    let measured = acknowledged.end - acknowledged.start;
    Ok(cost.rate(measured as f64 / load.seconds.as_secs_f64(), acknowledged.end))
}

/// The producers and workers of a load.
pub struct Clients {
    producers: Vec<Box<dyn Producer>>,
    workers: Vec<Box<dyn Worker>>,
}

impl Clients {
    pub async fn connect(system: &System, load: &Load) -> Result<Self> {
        match load.pattern {
            Pattern::Queue => Self::of_queue(system, load).await,
            Pattern::FanOut => Self::of_topic(system, load).await,
        }
    }

    async fn of_queue(system: &System, load: &Load) -> Result<Self> {
        let mut workers = Vec::new();
        for number in 0..load.consumers {
            workers.push(system.worker(number, load.batch).await?);
        }
        let mut producers = Vec::new();
        for number in 0..load.producers {
            producers.push(system.producer(number).await?);
        }
        Ok(Self { producers, workers })
    }

    async fn of_topic(system: &System, load: &Load) -> Result<Self> {
        let topic = system.topic().await?;
        let subscribes = stream::iter(0..load.consumers).map(|number| topic.subscribe(number, load.batch));
        let workers = subscribes.buffered(CONCURRENT_SUBSCRIBES).try_collect().await?;
        let producers = (0..load.producers).map(|number| topic.publisher(number)).collect::<Result<_>>()?;
        Ok(Self { producers, workers })
    }

    /// Returns how many deliveries were acknowledged after the warm-up, and at the end.
    pub async fn run(self, load: &Load) -> Result<Range<u64>> {
        let room = Arc::new(Semaphore::new(load.backlog()));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let mut loops: JoinSet<Result<()>> = JoinSet::new();
        for mut worker in self.workers {
            let room = Arc::clone(&room);
            let acknowledged = Arc::clone(&acknowledged);
            loops.spawn(async move {
                loop {
                    let confirmed = worker.work().await?;
                    acknowledged.fetch_add(confirmed as u64, Relaxed);
                    room.add_permits(confirmed);
                }
            });
        }
        for (number, producer) in (0..).zip(self.producers) {
            let mut generator = Generator::new(1, load.value_bytes, 0, number);
            let copies = load.copies();
            let room = Arc::clone(&room);
            loops.spawn(async move {
                loop {
                    room.acquire_many(copies).await?.forget();
                    producer.send(generator.value()).await?;
                }
            });
        }
        let count = async {
            sleep(warm_up(load.seconds)).await;
            let before = acknowledged.load(Relaxed);
            sleep(load.seconds).await;
            before..acknowledged.load(Relaxed)
        };
        tokio::select! {
            count = count => Ok(count),
            Some(ended) = loops.join_next() => bail!("a client has failed: {:?}", ended?),
        }
    }
}
