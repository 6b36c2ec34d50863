//! The latency of single messages in an idle system.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep};

use crate::{
    Shared,
    load::{Generator, Op},
    report::median,
    systems::{Kind, System},
};

/// How many single messages are timed.
const PINGS: usize = 500;

/// Medians, in milliseconds.
#[derive(Debug)]
pub struct Latencies {
    /// The latency of a put; measured for meshstore only.
    pub put_ms: Option<f64>,
    /// From the start of a send until a waiting consumer receives the message.
    pub delivery_ms: f64,
}

pub async fn measure(shared: &Shared, kind: Kind, value_bytes: usize) -> Result<Latencies> {
    let home = shared.home()?;
    let system = System::start(kind, shared, home.path()).await?;
    let mut generator = Generator::new(1, value_bytes, 0, 0);
    let producer = system.producer(0).await?;
    let mut consumer = system.consumer(1, 1).await?;
    let mut puts = Vec::new();
    let mut deliveries = Vec::new();
    let ms_since = |began: Instant| began.elapsed().as_secs_f64() * 1e3;
    for _ in 0..PINGS {
        let content = generator.value();
        let send = async {
            // Gives the consumer time to start waiting.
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
            client.call(Op::Put, &mut generator).await?;
            puts.push(ms_since(began));
        }
    }
    Ok(Latencies { put_ms: median(puts), delivery_ms: median(deliveries).unwrap_or_default() })
}
