//! The latency of single messages in an idle system.

use std::time::Duration;

use anyhow::{Result, bail};
use meshstore::client::{Delivery, run::RunOptions};
use tokio::time::{Instant, sleep};

use crate::{
    Shared,
    load::{Generator, Op},
    report::median,
    systems::{Kind, System},
};

/// How many single messages are timed.
const PINGS: usize = 500;

/// The pause before each call, in which a consumer starts to wait again.
const PAUSE: Duration = Duration::from_millis(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Medians, in milliseconds.
#[derive(Debug)]
pub struct Latencies {
    /// The latency of a put; measured for meshstore only.
    pub put_ms: Option<f64>,
    /// From the start of a send until a waiting consumer receives the message.
    pub delivery_ms: f64,
}

/// Medians, in milliseconds.
#[derive(Debug)]
pub struct RequestLatencies {
    /// From the start of a request until its sender has the reply of a runner.
    pub request_ms: f64,
    pub put_ms: f64,
}

pub async fn measure(shared: &Shared, kind: Kind, value_bytes: usize) -> Result<Latencies> {
    let home = shared.home()?;
    let system = System::start(kind, shared, home.path()).await?;
    let mut generator = Generator::new(1, value_bytes, 0, 0);
    let producer = system.producer(0).await?;
    let mut consumer = system.consumer(1).await?;
    let mut puts = Vec::new();
    let mut deliveries = Vec::new();
    for _ in 0..PINGS {
        let content = generator.value();
        let send = async {
            sleep(PAUSE).await;
            let began = Instant::now();
            producer.send(content).await.map(|()| began)
        };
        let receive = async { consumer.receive().await.map(|_| Instant::now()) };
        let (sent_at, received_at) = tokio::try_join!(send, receive)?;
        deliveries.push((received_at - sent_at).as_secs_f64() * 1e3);
        consumer.ack().await?;
        if kind.does(Op::Put) {
            let client = system.client(0).await?;
            sleep(PAUSE).await;
            let began = Instant::now();
            client.call(Op::Put, &mut generator).await?;
            puts.push(ms_since(began));
        }
    }
    Ok(Latencies { put_ms: median(puts), delivery_ms: median(deliveries).unwrap_or_default() })
}

/// Times requests to a runner of meshstore and puts, in turns.
pub async fn measure_requests(shared: &Shared, value_bytes: usize) -> Result<RequestLatencies> {
    let home = shared.home()?;
    let system = System::start(Kind::Stream, shared, home.path()).await?;
    let mut generator = Generator::new(1, value_bytes, 0, 0);
    let client = system.client(0).await?;
    let caller = system.meshstore()?.connection(0)?.mailbox("caller");
    let runner = system.meshstore()?.connection(1)?.mailbox("echo").runner(RunOptions::default())?;
    let echo = |delivery: Delivery| async move {
        delivery.reply(delivery.message().content.clone()).await?;
        Ok(())
    };
    let calls = async {
        runner.ready().await?;
        let mut requests = Vec::new();
        let mut puts = Vec::new();
        for _ in 0..PINGS {
            sleep(PAUSE).await;
            let began = Instant::now();
            caller.request("echo", generator.value(), REQUEST_TIMEOUT).await?;
            requests.push(ms_since(began));
            sleep(PAUSE).await;
            let began = Instant::now();
            client.call(Op::Put, &mut generator).await?;
            puts.push(ms_since(began));
        }
        Ok(RequestLatencies {
            request_ms: median(requests).unwrap_or_default(),
            put_ms: median(puts).unwrap_or_default(),
        })
    };
    tokio::select! {
        latencies = calls => latencies,
        ended = runner.run(echo) => bail!("the runner has ended: {:?}", ended?),
    }
}

fn ms_since(began: Instant) -> f64 {
    began.elapsed().as_secs_f64() * 1e3
}
