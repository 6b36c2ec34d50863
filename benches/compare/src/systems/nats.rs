//! NATS with JetStream, in files and with three replicas: a key-value bucket, and a work queue.
//!
//! Both sync each write. Any replica answers a get from the bucket, so gets are compared with stale reads.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context, Result, bail};
use async_nats::jetstream::{
    self,
    consumer::{PullConsumer, pull},
    kv, stream,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, future::try_join_all, stream::ReadyChunks};
use tokio::task::JoinSet;

use super::{CONNECTIONS, Client, Consumer, Events, Producer};
use crate::{
    load::{Op, Turn, key, parts, value},
    processes::{Nodes, free_port},
};

const BUCKET: &str = "bench";
/// The name of the work queue's stream, subject and consumer.
const QUEUE: &str = "work";

pub struct Nats {
    /// Connections to the leader of the bucket, since another server would only forward the calls.
    buckets: Vec<kv::Store>,
}

pub async fn start(binary: &Path, home: &Path) -> Result<(Nodes, Nats)> {
    // The stream of a bucket.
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

pub async fn start_work_queue(binary: &Path, home: &Path) -> Result<(Nodes, WorkQueue)> {
    let config = stream::Config {
        name: QUEUE.into(),
        subjects: vec![QUEUE.into()],
        retention: stream::RetentionPolicy::WorkQueue,
        ..stream::Config::default()
    };
    let (nodes, leader) = start_servers(binary, home, config).await?;
    let mut contexts = Vec::new();
    for _ in 0..CONNECTIONS {
        contexts.push(connect(&leader).await?);
    }
    Ok((nodes, WorkQueue { contexts }))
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
        // The name of a server is its port, so the name of the leader tells where it listens.
        command.args(["--server_name", port, "--addr", "127.0.0.1", "--port", port]);
        command.args(["--cluster_name", "bench", "--cluster", route, "--routes", &routes.join(",")]);
        command.args(["--jetstream", "--store_dir"]).arg(home.join(&name));
        command.arg("--config").arg(&settings_file);
        nodes.spawn(&name, command)?;
    }
    let stream = stream::Config { num_replicas: 3, ..stream };
    nodes.ready(|| async { leader(&ports[0], &stream).await.is_ok() }).await?;
    let leader = leader(&ports[0], &stream).await?;
    Ok((nodes, leader))
}

async fn connect(port: &str) -> Result<jetstream::Context> {
    Ok(jetstream::new(async_nats::connect(format!("127.0.0.1:{port}")).await?))
}

/// Creates a stream unless it exists. Returns the port of its leader.
async fn leader(port: &str, config: &stream::Config) -> Result<String> {
    let mut context = connect(port).await?;
    // A cluster that has not elected yet does not answer at all.
    context.set_timeout(Duration::from_secs(2));
    let cluster = context.create_stream(config.clone()).await?.cached_info().cluster.clone();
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
    async fn call(&self, op: Op, turn: &mut Turn) -> Result<()> {
        match op {
            Op::Put => drop(self.0.put(turn.key(), turn.value()).await?),
            Op::Stale => drop(self.0.get(turn.key()).await?),
            _ => bail!("not a call of NATS"),
        }
        Ok(())
    }

    async fn watch(&self) -> Result<Box<dyn Events>> {
        bail!("watches of NATS are not measured")
    }
}

/// A stream whose messages are deleted when they are acknowledged.
pub struct WorkQueue {
    /// Connections to the leader of the stream.
    contexts: Vec<jetstream::Context>,
}

impl WorkQueue {
    pub fn producer(&self, number: u32) -> Result<Publisher> {
        self.contexts.get((number % CONNECTIONS) as usize).cloned().map(Publisher).context("no connection")
    }

    /// All consumers pull from one durable consumer of the stream. The client asks for more while the last are being acknowledged.
    pub async fn consumer(&self, number: u32, batch: u32) -> Result<Puller> {
        let Publisher(context) = self.producer(number)?;
        let config =
            pull::Config { durable_name: Some(QUEUE.into()), max_ack_pending: 10_000, ..pull::Config::default() };
        let consumer = context.get_stream(QUEUE).await?.get_or_create_consumer(QUEUE, config).await?;
        let messages = pull_from(&consumer, batch).await?;
        Ok(Puller { consumer, batch, messages, received: Vec::new() })
    }
}

async fn pull_from(consumer: &PullConsumer, batch: u32) -> Result<ReadyChunks<pull::Stream>> {
    let messages = consumer.stream().max_messages_per_batch(batch as usize).messages().await?;
    Ok(messages.ready_chunks(batch as usize))
}

pub struct Publisher(jetstream::Context);

#[async_trait]
impl Producer for Publisher {
    async fn send(&self, content: Bytes) -> Result<()> {
        self.0.publish(QUEUE, content).await?.await?;
        Ok(())
    }
}

pub struct Puller {
    consumer: PullConsumer,
    batch: u32,
    messages: ReadyChunks<pull::Stream>,
    received: Vec<jetstream::Message>,
}

#[async_trait]
impl Consumer for Puller {
    async fn receive(&mut self) -> Result<Vec<Bytes>> {
        self.received.clear();
        while self.received.is_empty() {
            for message in self.messages.next().await.context("the stream of messages has ended")? {
                match message {
                    Ok(message) => self.received.push(message),
                    // The consumer has no leader at the moment, and the client would go on waiting for the lost pull.
                    Err(error) if error.kind() == pull::MessagesErrorKind::NoResponders => {
                        self.messages = pull_from(&self.consumer, self.batch).await?;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(self.received.iter().map(|message| message.payload.clone()).collect())
    }

    async fn ack(&mut self) -> Result<()> {
        try_join_all(self.received.iter().map(jetstream::Message::double_ack))
            .await
            .map_err(anyhow::Error::from_boxed)?;
        Ok(())
    }
}
