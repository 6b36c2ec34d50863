//! Measures the latency of a message that is queued behind many others that cannot be handled. Only meshstore is
//! measured.
//!
//! One cluster has a mailbox for each kind of backlog. The mailboxes are filled once, and take turns round by round.
//! All have the same consumer: it receives one message at a time, and nacks backlog messages with a delay.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use meshstore::{
    Client,
    client::{
        Delivery,
        mailbox::{Mail, Mailbox},
    },
};
use meshstore_api::limits::CLAIM_MAX_MS;
use rand::RngExt;
use tokio::time::{Instant, sleep, timeout};

use super::Queue;
use crate::{
    Shared,
    load::{Generator, parts, value},
    processes::PATIENCE,
    report::median,
    systems::{Kind, Setup, System},
};

/// How many messages are timed in each round.
const PROBES: usize = 200;
/// The senders of the timed messages and of the backlog.
const PROBE_SENDER: &str = "probe";
const BACKLOG_SENDER: &str = "backlog";
/// Outlasts any run.
const LONG_DELAY: Duration = Duration::from_secs(24 * 3_600);
/// Elapses before the consumer's next receive.
const SHORT_DELAY: Duration = Duration::from_millis(1);

/// What is in a mailbox ahead of the timed messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backlog {
    Empty,
    Delayed,
    Blocked,
    Due,
}

impl Backlog {
    const ALL: [Self; 4] = [Self::Empty, Self::Delayed, Self::Blocked, Self::Due];

    pub fn describe(self, count: u64) -> String {
        match self {
            Self::Empty => "empty mailbox".into(),
            Self::Delayed => format!("behind {count} delayed messages"),
            Self::Blocked => format!("behind {count} messages blocked by one ordering key"),
            Self::Due => format!("behind {count} delayed messages that are due, and that the consumer gives back"),
        }
    }

    fn mailbox(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Delayed => "delayed",
            Self::Blocked => "blocked",
            Self::Due => "due",
        }
    }

    fn mail(self, content: Bytes) -> Mail {
        let mail = Mail::new(BACKLOG_SENDER, self.mailbox(), content);
        match self {
            Self::Empty => mail,
            Self::Delayed => mail.with_delay(LONG_DELAY),
            Self::Blocked => mail.with_ordering_key("key"),
            Self::Due => mail.with_delay(SHORT_DELAY),
        }
    }
}

/// Latencies from the start of a send until the consumer receives the message.
pub struct Measured {
    pub backlog: Backlog,
    /// The median of each round.
    pub medians_ms: Vec<f64>,
    pub max_ms: f64,
}

/// Measures each kind of backlog, the empty one first.
pub async fn measure(shared: &Shared, plan: &Queue) -> Result<Vec<Measured>> {
    let home = shared.home()?;
    let setup = Setup::for_window(Duration::from_secs(plan.seconds));
    let system = System::start_with(Kind::Stream, setup, shared, home.path()).await?;
    let sender = system.meshstore()?.connection(0)?;
    let receiver = system.meshstore()?.connection(1)?;
    for backlog in Backlog::ALL {
        fill(&sender, backlog, plan).await.with_context(|| format!("cannot fill the mailbox {}", backlog.mailbox()))?;
    }
    system.settle().await?;
    let mut probe =
        Probe { sender: sender.mailbox(PROBE_SENDER), receiver, generator: Generator::new(1, plan.value_bytes, 0, 0) };
    let mut all = Backlog::ALL.map(|backlog| Measured { backlog, medians_ms: Vec::new(), max_ms: 0.0 });
    for _ in 0..plan.rounds {
        for measured in &mut all {
            let case = measured.backlog.describe(plan.backlog);
            let times_ms = probe.round(measured.backlog).await.with_context(|| case.clone())?;
            measured.max_ms = times_ms.iter().copied().fold(measured.max_ms, f64::max);
            let median_ms = median(times_ms).unwrap_or_default();
            eprintln!("  {case}: {median_ms:.2} ms");
            measured.medians_ms.push(median_ms);
        }
    }
    Ok(all.into())
}

async fn fill(client: &Client, backlog: Backlog, plan: &Queue) -> Result<()> {
    if backlog == Backlog::Empty {
        return Ok(());
    }
    let client = client.clone().with_deadline(PATIENCE);
    let mailbox = client.mailbox(backlog.mailbox());
    if backlog == Backlog::Blocked {
        // The first message with the ordering key stays claimed.
        mailbox.send_mail(backlog.mail(Bytes::new())).await?;
        let _held = mailbox.clone().with_claim_time(Duration::from_millis(CLAIM_MAX_MS)).next().await?;
    }
    for numbers in parts(plan.backlog, plan.value_bytes) {
        let mail: Vec<Mail> = numbers.map(|number| backlog.mail(value(number, plan.value_bytes))).collect();
        client.mailboxes().commit_mail(mail).await?;
    }
    let status = mailbox.status().await?;
    let waiting = status.ready + status.delayed;
    ensure!(waiting == plan.backlog, "it has {waiting} waiting messages instead of {}", plan.backlog);
    Ok(())
}

/// Sends single messages, and receives them.
struct Probe {
    sender: Mailbox,
    receiver: Client,
    generator: Generator,
}

impl Probe {
    /// Returns the latency of each message, in milliseconds.
    async fn round(&mut self, backlog: Backlog) -> Result<Vec<f64>> {
        let mailbox = self.receiver.mailbox(backlog.mailbox());
        let mut times_ms = Vec::new();
        let mut given_back = 0;
        for _ in 0..PROBES {
            let content = self.generator.value();
            // Gives the consumer time to start waiting. The pause varies, so that a busy consumer is sampled at every
            // point of its loop.
            let pause = Duration::from_millis(self.generator.rng.random_range(3..10));
            let send = async {
                sleep(pause).await;
                let began = Instant::now();
                self.sender.send(backlog.mailbox(), content).await?;
                anyhow::Ok(began)
            };
            let receive = async {
                let delivery = timeout(PATIENCE, next_probe(&mailbox, &mut given_back)).await;
                let delivery =
                    delivery.with_context(|| format!("a message was not delivered within {PATIENCE:?}"))??;
                anyhow::Ok((delivery, Instant::now()))
            };
            let (sent_at, (delivery, received_at)) = tokio::try_join!(send, receive)?;
            times_ms.push((received_at - sent_at).as_secs_f64() * 1e3);
            delivery.ack().await?;
        }
        ensure!((given_back > 0) == (backlog == Backlog::Due), "{given_back} messages of the backlog were delivered");
        Ok(times_ms)
    }
}

/// Waits for a timed message. Nacks all other messages, and counts them in `given_back`.
async fn next_probe(mailbox: &Mailbox, given_back: &mut u64) -> Result<Delivery> {
    loop {
        let delivery = mailbox.next().await?;
        if delivery.message().from == PROBE_SENDER {
            return Ok(delivery);
        }
        delivery.nack(SHORT_DELAY).await?;
        *given_back += 1;
    }
}
