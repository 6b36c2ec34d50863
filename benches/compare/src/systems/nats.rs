//! NATS with JetStream, in files and with three replicas: a key-value bucket, a work queue, and a topic.
//!
//! All three sync every write. Any replica serves a get from the bucket, so gets are compared with stale reads.

use std::{fs, mem, path::Path, process::Command, time::Duration};

use anyhow::{Context, Result, bail};
use async_nats::{
    RequestErrorKind,
    jetstream::{
        self, AckKind,
        consumer::{AckPolicy, PullConsumer, pull},
        kv, stream,
    },
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream::ReadyChunks};
use tokio::{task::JoinSet, time::sleep};

use super::{CONNECTIONS, Client, Consumer, Events, Producer, Topic, Worker, handle};
use crate::{
    load::{Generator, Op, key, parts, value},
    processes::{Nodes, free_port},
};

const BUCKET: &str = "bench";
/// The name of the work queue's stream, subject and consumer.
const QUEUE: &str = "work";
/// The name of the topic's stream and subject.
const TOPIC: &str = "events";
const REPLICAS: usize = 3;
/// The pause before retrying acknowledgements that no leader received.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

pub struct Nats {
    /// Connections to the leader of the bucket, since another server would only forward the calls.
    buckets: Vec<kv::Store>,
}

pub async fn start(binary: &Path, home: &Path) -> Result<(Nodes, Nats)> {
    // The stream that backs a key-value bucket.
    let config = stream::Config {
        name: format!("KV_{BUCKET}"),
        subjects: vec![format!("$KV.{BUCKET}.>")],
        max_messages_per_subject: 1,
        allow_direct: true,
        ..stream::Config::default()
    };
    let (nodes, leader) = start_servers(binary, home, config).await?;
    let mut buckets = Vec::new();
    for _ in 0..CONNECTIONS {
        buckets.push(connect(&leader).await?.get_key_value(BUCKET).await?);
    }
    Ok((nodes, Nats { buckets }))
}

pub async fn start_work_queue(binary: &Path, home: &Path) -> Result<(Nodes, Stream)> {
    let config = stream::Config {
        name: QUEUE.into(),
        subjects: vec![QUEUE.into()],
        retention: stream::RetentionPolicy::WorkQueue,
        ..stream::Config::default()
    };
    let (nodes, leader) = start_servers(binary, home, config).await?;
    Ok((nodes, Stream::connect(QUEUE, &leader).await?))
}

/// Starts three servers, and creates a stream. Returns the port of its leader, too.
async fn start_servers(binary: &Path, home: &Path, stream: stream::Config) -> Result<(Nodes, String)> {
    let mut nodes = Nodes::new(home);
    let settings_file = home.join("nats.conf");
    fs::write(&settings_file, "max_payload: 1MB\njetstream { sync_interval: always }\n")?;
    let mut ports = Vec::new();
    let mut routes = Vec::new();
    for _ in 0..3 {
        ports.push(free_port()?.to_string());
        routes.push(format!("nats://127.0.0.1:{}", free_port()?));
    }
    for (port, route) in ports.iter().zip(&routes) {
        let name = format!("nats-{port}");
        let mut command = Command::new(binary);
        // Each server is named after its port, so the leader's name shows where it listens.
        command.args(["--server_name", port, "--addr", "127.0.0.1", "--port", port]);
        command.args(["--cluster_name", "bench", "--cluster", route, "--routes", &routes.join(",")]);
        command.args(["--jetstream", "--store_dir"]).arg(home.join(&name));
        command.arg("--config").arg(&settings_file);
        nodes.spawn(&name, command)?;
    }
    let stream = stream::Config { num_replicas: REPLICAS, ..stream };
    nodes.ready(|| async { leader(&ports[0], &stream).await.is_ok() }).await?;
    let leader = leader(&ports[0], &stream).await?;
    Ok((nodes, leader))
}

async fn connect(port: &str) -> Result<jetstream::Context> {
    Ok(jetstream::new(async_nats::connect(format!("127.0.0.1:{port}")).await?))
}

/// Like [`create_stream`], in a cluster that is starting.
async fn leader(port: &str, config: &stream::Config) -> Result<String> {
    let mut context = connect(port).await?;
    // A cluster that has not elected a leader yet does not respond at all.
    context.set_timeout(Duration::from_secs(2));
    create_stream(&context, config.clone()).await
}

/// Creates a stream unless it exists. Returns the port of its leader.
async fn create_stream(context: &jetstream::Context, config: stream::Config) -> Result<String> {
    let cluster = context.create_stream(config).await?.cached_info().cluster.clone();
    cluster.and_then(|cluster| cluster.leader).context("no leader")
}

impl Nats {
    pub fn client(&self, number: u32) -> Result<Session> {
        self.buckets.get((number % CONNECTIONS) as usize).cloned().map(Session).context("no connection")
    }

    pub async fn fill(&self, keys: u64, value_bytes: usize) -> Result<()> {
        for part in parts(keys, value_bytes) {
            let mut puts = JoinSet::new();
            for number in part {
                let Session(bucket) = self.client(0)?;
                let value = value(number, value_bytes);
                puts.spawn(async move { bucket.put(key(number), value).await });
            }
            puts.join_all().await.into_iter().try_for_each(|put| put.map(drop))?;
        }
        Ok(())
    }
}

pub struct Session(kv::Store);

#[async_trait]
impl Client for Session {
    async fn call(&self, op: Op, generator: &mut Generator) -> Result<()> {
        match op {
            Op::Put => drop(self.0.put(generator.key(), generator.value()).await?),
            Op::Stale => drop(self.0.get(generator.key()).await?),
            _ => bail!("not a call of NATS"),
        }
        Ok(())
    }

    async fn watch(&self) -> Result<Box<dyn Events>> {
        bail!("watches of NATS are not measured")
    }
}

/// The work queue, whose messages are deleted when they are acknowledged, or the topic.
pub struct Stream {
    /// The name of the stream, which is also its subject.
    name: &'static str,
    /// Connections to its leader.
    contexts: Vec<jetstream::Context>,
}

impl Stream {
    async fn connect(name: &'static str, leader: &str) -> Result<Self> {
        let mut contexts = Vec::new();
        for _ in 0..CONNECTIONS {
            contexts.push(connect(leader).await?);
        }
        Ok(Self { name, contexts })
    }

    /// Creates the topic in the same cluster. It uses limits-based retention with no limits set, which spares NATS the
    /// work of deleting messages.
    pub async fn create_topic(&self) -> Result<Self> {
        let config = stream::Config {
            name: TOPIC.into(),
            subjects: vec![TOPIC.into()],
            retention: stream::RetentionPolicy::Limits,
            num_replicas: REPLICAS,
            ..stream::Config::default()
        };
        Self::connect(TOPIC, &create_stream(self.context(0)?, config).await?).await
    }

    pub fn producer(&self, number: u32) -> Result<Publisher> {
        Ok(Publisher { context: self.context(number)?.clone(), subject: self.name })
    }

    /// All consumers of the work queue pull from one durable consumer of the stream.
    pub async fn queue_consumer(&self, number: u32, batch: u32) -> Result<Puller> {
        self.puller(QUEUE, number, batch).await
    }

    /// Pulls from a durable consumer, which it creates unless it exists.
    async fn puller(&self, durable_name: &str, number: u32, batch: u32) -> Result<Puller> {
        let config = pull::Config {
            durable_name: Some(durable_name.into()),
            ack_policy: AckPolicy::Explicit,
            max_ack_pending: 10_000,
            num_replicas: REPLICAS,
            ..pull::Config::default()
        };
        let stream = self.context(number)?.get_stream(self.name).await?;
        let consumer = stream.get_or_create_consumer(durable_name, config).await?;
        let messages = pull_from(&consumer, batch).await?;
        Ok(Puller { consumer, batch, messages, received: Vec::new() })
    }

    fn context(&self, number: u32) -> Result<&jetstream::Context> {
        self.contexts.get((number % CONNECTIONS) as usize).context("no connection")
    }
}

#[async_trait]
impl Topic for Stream {
    fn publisher(&self, number: u32) -> Result<Box<dyn Producer>> {
        Ok(Box::new(self.producer(number)?))
    }

    async fn subscribe(&self, number: u32, prefetch: u32) -> Result<Box<dyn Worker>> {
        Ok(Box::new(self.puller(&format!("subscriber-{number}"), number, prefetch).await?.into_prefetcher()))
    }
}

/// The client requests another batch whenever half a batch is left, so it buffers up to one and a half batches.
async fn pull_from(consumer: &PullConsumer, batch: u32) -> Result<ReadyChunks<pull::Stream>> {
    let messages = consumer.stream().max_messages_per_batch(batch as usize).messages().await?;
    Ok(messages.ready_chunks(batch as usize))
}

pub struct Publisher {
    context: jetstream::Context,
    subject: &'static str,
}

#[async_trait]
impl Producer for Publisher {
    async fn send(&self, content: Bytes) -> Result<()> {
        self.context.publish(self.subject, content).await?.await?;
        Ok(())
    }
}

pub struct Puller {
    consumer: PullConsumer,
    batch: u32,
    messages: ReadyChunks<pull::Stream>,
    /// The messages that are not yet acknowledged.
    received: Vec<jetstream::Message>,
}

impl Puller {
    pub fn into_prefetcher(self) -> Prefetcher {
        Prefetcher { puller: self, acks: JoinSet::new() }
    }

    /// Waits until messages were received.
    async fn pull(&mut self) -> Result<()> {
        while self.received.is_empty() {
            for message in self.messages.next().await.context("the stream of messages has ended")? {
                match message {
                    Ok(message) => self.received.push(message),
                    // The consumer has no leader at the moment, and the client would keep waiting for the lost pull.
                    Err(error) if error.kind() == pull::MessagesErrorKind::NoResponders => {
                        self.messages = pull_from(&self.consumer, self.batch).await?;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Consumer for Puller {
    async fn receive(&mut self) -> Result<()> {
        self.pull().await
    }

    async fn ack(&mut self) -> Result<()> {
        acknowledge(mem::take(&mut self.received)).await.map(drop)
    }
}

/// Processes the next messages while the previous ones are being acknowledged.
pub struct Prefetcher {
    puller: Puller,
    acks: JoinSet<Result<usize>>,
}

#[async_trait]
impl Worker for Prefetcher {
    async fn work(&mut self) -> Result<usize> {
        loop {
            tokio::select! {
                biased;
                Some(confirmed) = self.acks.join_next() => return confirmed?,
                pulled = self.puller.pull() => pulled?,
            }
            let messages = mem::take(&mut self.puller.received);
            messages.iter().for_each(|message| handle(&message.payload));
            self.acks.spawn(acknowledge(messages));
        }
    }
}

/// Acknowledges each message, and returns their number once the server has confirmed that.
///
/// A consumer's leader processes the acknowledgements of a connection in order, so only the last one requests a reply.
/// It is a plain request, since `double_ack` would create and remove a subscription, which is propagated to all
/// servers.
async fn acknowledge(messages: Vec<jetstream::Message>) -> Result<usize> {
    let Some((last, others)) = messages.split_last() else { return Ok(0) };
    let ack_subject = last.reply.as_ref().context("a message cannot be acknowledged")?;
    loop {
        for message in others {
            message.ack().await.map_err(anyhow::Error::from_boxed)?;
        }
        match last.context.client().request(ack_subject.clone(), AckKind::Ack.into()).await {
            Ok(_) => return Ok(messages.len()),
            Err(error) if error.kind() == RequestErrorKind::NoResponders => sleep(RETRY_INTERVAL).await,
            Err(error) => return Err(error.into()),
        }
    }
}
