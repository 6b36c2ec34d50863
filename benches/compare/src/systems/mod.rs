//! The systems under test, and how each implements the operations.

pub mod etcd;
mod meshstore;
mod nats;
mod postgres;

use std::{
    fmt,
    hint::black_box,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use clap::ValueEnum;
use serde::Serialize;
use tokio::time::{Instant, sleep};

pub use self::meshstore::{Setup, collection, export_file};
use crate::{
    Shared,
    certificates::Certificates,
    load::{Cost, Data, Generator, Op},
    processes::{Nodes, PATIENCE, Usage},
};

/// Number of connections that the clients of meshstore, etcd and NATS share.
const CONNECTIONS: u32 = 4;

/// Nodes count as idle if, for this long, they use little CPU time and their file sizes do not change.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// More CPU time than heartbeats use in [`IDLE_TIME`], and less than a throttled compaction, which uses a quarter of a
/// CPU.
const IDLE_CPU: Duration = Duration::from_millis(120);
const IDLE_DISK_BYTES: u64 = 256 << 10;
/// Timeout for the background work of a system.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// etcd with three nodes
    Etcd,
    /// meshstore with three nodes, each call as a gRPC call of its own
    Unary,
    /// meshstore with three nodes, calls sent through a stream
    Stream,
    /// Like `stream`, with `lease_reads`: the leader answers linearizable reads without asking a quorum
    Lease,
    /// Like `stream`, with encryption at rest
    Encrypted,
    /// meshstore with three nodes, called by the client of etcd
    #[value(name = "meshstore-etcd")]
    #[serde(rename = "meshstore-etcd")]
    AsEtcd,
    /// PostgreSQL with two standbys; each commit waits for one of them
    Postgres,
    /// Like `postgres`, and the table of its work queue has the four indexes by which meshstore lists messages
    #[value(name = "postgres-indexed")]
    #[serde(rename = "postgres-indexed")]
    IndexedPostgres,
    /// NATS JetStream with three replicas, for puts and stale gets. It syncs each write, which needs NATS 2.10 or newer
    Nats,
    /// A JetStream work queue with three replicas that syncs each write. It needs NATS 2.10 or newer
    #[value(name = "jetstream")]
    JetStream,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Unary => "meshstore, unary",
            Self::Stream => "meshstore",
            Self::Lease => "meshstore, lease reads",
            Self::Encrypted => "meshstore, encrypted",
            Self::AsEtcd => "meshstore, etcd's API",
            Self::Postgres => "PostgreSQL",
            Self::IndexedPostgres => "PostgreSQL, same indexes",
            Self::Nats => "NATS",
            Self::JetStream => "NATS JetStream",
        }
    }

    /// The system's server binary.
    pub fn program(self, options: &Shared) -> PathBuf {
        match self {
            Self::Etcd => options.etcd.clone(),
            Self::Unary | Self::Stream | Self::Lease | Self::Encrypted | Self::AsEtcd => options.meshstore.clone(),
            Self::Postgres | Self::IndexedPostgres => options.postgres.join("postgres"),
            Self::Nats | Self::JetStream => options.nats.clone(),
        }
    }

    /// Whether this operation is measured with this system.
    pub fn does(self, op: Op) -> bool {
        match self {
            Self::Etcd => op.data() == Some(Data::Keys),
            // A batch has more operations than the etcd API accepts by default.
            Self::AsEtcd => Self::Etcd.does(op) && op != Op::Batch,
            Self::Unary | Self::Stream | Self::Encrypted => true,
            Self::Lease => matches!(op, Op::Get | Op::Find),
            Self::Nats => matches!(op, Op::Put | Op::Stale),
            Self::JetStream | Self::IndexedPostgres => false,
            Self::Postgres => matches!(op, Op::Message | Op::Insert | Op::Find | Op::Scan),
        }
    }
}

/// Checks the number of records that a call returned. Errors: it differs from `wanted`.
fn found(count: usize, wanted: usize) -> Result<()> {
    if count != wanted {
        bail!("{count} records instead of {wanted}");
    }
    Ok(())
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A client of a system.
#[async_trait]
pub trait Client: Send + Sync {
    /// Executes the operation once. Errors: it failed.
    async fn call(&self, op: Op, generator: &mut Generator) -> Result<()>;

    /// Watches all keys that [`Op::Put`] writes.
    async fn watch(&self) -> Result<Box<dyn Events>>;
}

/// The changes that a watcher receives.
#[async_trait]
pub trait Events: Send {
    /// Waits for the next written value; `None` if the watch has ended.
    async fn next(&mut self) -> Result<Option<Bytes>>;
}

/// Sends messages to a work queue, or publishes them.
#[async_trait]
pub trait Producer: Send + Sync {
    /// Returns when the message is synced on two of three nodes.
    async fn send(&self, content: Bytes) -> Result<()>;
}

/// Receives single messages from a work queue.
#[async_trait]
pub trait Consumer: Send {
    /// Waits for a message that no other consumer receives.
    async fn receive(&mut self) -> Result<()>;

    /// Acknowledges that message, and waits for the system's confirmation.
    async fn ack(&mut self) -> Result<()>;
}

/// Passes messages to the [handler](handle), and acknowledges them.
#[async_trait]
pub trait Worker: Send {
    /// Works for a while. Returns how many more messages are done.
    async fn work(&mut self) -> Result<usize>;
}

/// The handler of all workers. It does nothing, so that only the systems are measured.
fn handle(content: &Bytes) {
    black_box(content);
}

/// The document that a billing worker inserts for an order.
fn invoice(order: &[u8]) -> serde_json::Value {
    serde_json::json!({ "amount": order.len(), "currency": "EUR", "state": "open" })
}

/// A subject whose subscribers each get every message.
#[async_trait]
pub trait Topic: Sync {
    /// Creates the publisher with this number.
    fn publisher(&self, number: u32) -> Result<Box<dyn Producer>>;

    /// Creates the durable subscriber with this number, which prefetches up to `prefetch` messages unless it is a runner.
    async fn subscribe(&self, number: u32, prefetch: u32) -> Result<Box<dyn Worker>>;
}

enum Target {
    Etcd(etcd::Etcd),
    Meshstore(meshstore::Meshstore),
    AsEtcd(etcd::Etcd, meshstore::Meshstore),
    Nats(nats::Nats),
    JetStream(nats::Stream),
    Postgres(postgres::Postgres),
}

/// A running system.
pub struct System {
    nodes: Nodes,
    target: Target,
}

impl System {
    /// Starts three nodes of a system, and waits until they respond.
    pub async fn start(kind: Kind, options: &Shared, home: &Path) -> Result<Self> {
        Self::start_with(kind, Setup::default(), options, home).await
    }

    /// Like [`start`](Self::start), with a `setup`. etcd uses only its TLS setting; NATS and PostgreSQL ignore it.
    pub async fn start_with(kind: Kind, setup: Setup, options: &Shared, home: &Path) -> Result<Self> {
        let certificates = setup.tls.then(|| Certificates::create(&options.meshstore, home)).transpose()?;
        let tls = certificates.as_ref();
        let (nodes, target) = match kind {
            Kind::Etcd => {
                let (nodes, etcd) = etcd::start(&options.etcd, home, tls).await?;
                (nodes, Target::Etcd(etcd))
            }
            Kind::Unary | Kind::Stream | Kind::Lease | Kind::Encrypted => {
                let (nodes, meshstore) = meshstore::start(&options.meshstore, home, kind, setup, tls).await?;
                (nodes, Target::Meshstore(meshstore))
            }
            Kind::AsEtcd => {
                let (nodes, meshstore) = meshstore::start(&options.meshstore, home, kind, setup, tls).await?;
                (nodes, Target::AsEtcd(etcd::connect(meshstore.endpoints().to_vec(), tls).await?, meshstore))
            }
            Kind::Nats => {
                let (nodes, nats) = nats::start(&options.nats, home).await?;
                (nodes, Target::Nats(nats))
            }
            Kind::JetStream => {
                let (nodes, queue) = nats::start_work_queue(&options.nats, home).await?;
                (nodes, Target::JetStream(queue))
            }
            Kind::Postgres | Kind::IndexedPostgres => {
                let (nodes, postgres) = postgres::start(&options.postgres, home).await?;
                if kind == Kind::IndexedPostgres {
                    postgres.index_queue().await?;
                }
                (nodes, Target::Postgres(postgres))
            }
        };
        Ok(Self { nodes, target })
    }

    /// Creates the client with this number. Clients may share connections.
    pub async fn client(&self, number: u32) -> Result<Box<dyn Client>> {
        Ok(match &self.target {
            Target::Etcd(etcd) | Target::AsEtcd(etcd, _) => Box::new(etcd.client(number)?),
            Target::Meshstore(meshstore) => Box::new(meshstore.client(number)?),
            Target::Nats(nats) => Box::new(nats.client(number)?),
            Target::Postgres(postgres) => Box::new(postgres.client(number).await?),
            Target::JetStream(_) => bail!("a work queue has only producers and consumers"),
        })
    }

    /// Creates the producer with this number.
    pub async fn producer(&self, number: u32) -> Result<Box<dyn Producer>> {
        Ok(match &self.target {
            Target::Meshstore(meshstore) => Box::new(meshstore.client(number)?),
            Target::JetStream(queue) => Box::new(queue.producer(number)?),
            Target::Postgres(postgres) => Box::new(postgres.client(number).await?),
            Target::Etcd(_) | Target::AsEtcd(..) | Target::Nats(_) => bail!("this system has no work queue"),
        })
    }

    /// Creates the consumer with this number.
    pub async fn consumer(&self, number: u32) -> Result<Box<dyn Consumer>> {
        Ok(match &self.target {
            Target::Meshstore(meshstore) => Box::new(meshstore.consumer(number)?),
            Target::JetStream(queue) => Box::new(queue.queue_consumer(number, 1).await?),
            Target::Postgres(postgres) => Box::new(postgres.consumer(1).await?),
            Target::Etcd(_) | Target::AsEtcd(..) | Target::Nats(_) => bail!("this system has no work queue"),
        })
    }

    /// Creates the worker with this number: a runner of meshstore, or a consumer that prefetches up to `prefetch` messages.
    pub async fn worker(&self, number: u32, prefetch: u32) -> Result<Box<dyn Worker>> {
        Ok(match &self.target {
            Target::Meshstore(meshstore) => Box::new(meshstore.runner(number)?),
            Target::JetStream(queue) => Box::new(queue.queue_consumer(number, prefetch).await?.into_prefetcher()),
            Target::Postgres(postgres) => Box::new(postgres.consumer(prefetch).await?),
            Target::Etcd(_) | Target::AsEtcd(..) | Target::Nats(_) => bail!("this system has no work queue"),
        })
    }

    /// Creates the worker with this number that acknowledges each message in a transaction, which also inserts its [`invoice`].
    pub async fn billing_worker(&self, number: u32) -> Result<Box<dyn Worker>> {
        Ok(match &self.target {
            Target::Meshstore(meshstore) => Box::new(meshstore.billing_runner(number)?),
            Target::Postgres(postgres) => Box::new(postgres.billing_worker().await?),
            _ => bail!("this system has no transactions over messages and documents"),
        })
    }

    /// Adds `count` messages to the work queue, in batches.
    pub async fn fill_queue(&self, count: u64, value_bytes: usize) -> Result<()> {
        match &self.target {
            Target::Meshstore(meshstore) => meshstore.fill_queue(count, value_bytes).await,
            Target::Postgres(postgres) => postgres.fill_queue(count, value_bytes).await,
            _ => bail!("the queue of this system cannot be filled"),
        }
    }

    /// Creates the topic, which has no subscribers yet.
    pub async fn topic(&self) -> Result<Box<dyn Topic + '_>> {
        Ok(match &self.target {
            Target::Meshstore(meshstore) => Box::new(meshstore.subject()),
            Target::JetStream(queue) => Box::new(queue.create_topic().await?),
            _ => bail!("this system has no topics"),
        })
    }

    /// Writes `count` records in batches. `value_bytes` is the size of a value, or of the text in a document.
    pub async fn fill(&self, data: Data, count: u64, value_bytes: usize) -> Result<()> {
        match (&self.target, data) {
            (Target::Meshstore(meshstore), _) => meshstore.fill(data, count, value_bytes).await,
            (Target::Etcd(etcd) | Target::AsEtcd(etcd, _), Data::Keys) => etcd.fill(count, value_bytes).await,
            (Target::Nats(nats), Data::Keys) => nats.fill(count, value_bytes).await,
            (Target::Postgres(postgres), Data::Documents) => postgres.fill("documents", count, value_bytes).await,
            (Target::Postgres(postgres), Data::Json) => postgres.fill("unindexed", count, value_bytes).await,
            _ => bail!("this system cannot be filled with {data:?}"),
        }
    }

    /// The meshstore cluster, for operations that only meshstore supports.
    pub fn meshstore(&self) -> Result<&meshstore::Meshstore> {
        match &self.target {
            Target::Meshstore(meshstore) | Target::AsEtcd(_, meshstore) => Ok(meshstore),
            _ => bail!("this system is not meshstore"),
        }
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.pids()
    }

    /// CPU time of all nodes so far.
    pub fn cpu(&self) -> Result<Duration> {
        self.nodes.cpu()
    }

    /// Waits for the system to settle. Returns the CPU time of the remaining background work, excluding idle overhead.
    pub async fn leftover_cpu(&self) -> Result<Duration> {
        let before = self.cpu()?;
        let began = Instant::now();
        self.settle().await?;
        let settled = self.cpu()?;
        let elapsed = began.elapsed();
        sleep(2 * IDLE_TIME).await;
        let idle = self.cpu()?.saturating_sub(settled).mul_f64(elapsed.div_duration_f64(2 * IDLE_TIME));
        Ok(settled.saturating_sub(before + idle))
    }

    /// The resources used so far.
    pub async fn usage(&self) -> Result<Usage> {
        let syncs = match &self.target {
            Target::Etcd(etcd) => etcd.syncs().await?,
            Target::Meshstore(meshstore) | Target::AsEtcd(_, meshstore) => meshstore.syncs().await?,
            Target::Nats(_) | Target::JetStream(_) => 0,
            Target::Postgres(postgres) => postgres.syncs().await?,
        };
        self.nodes.usage(syncs)
    }

    /// Like [`System::settle`], but has meshstore flush at once, which takes extra CPU time.
    pub async fn settle_now(&self) -> Result<()> {
        if let Ok(meshstore) = self.meshstore() {
            meshstore.flush().await?;
        }
        self.settle().await
    }

    /// Waits until all writes are flushed and merged, and the nodes are idle.
    pub async fn settle(&self) -> Result<()> {
        let until = Instant::now() + SETTLE_TIMEOUT;
        let mut was_flushed = self.is_flushed().await?;
        while Instant::now() < until {
            // Scraping metrics costs a node CPU time, so it happens outside this interval.
            let before = self.nodes.usage(0)?;
            sleep(IDLE_TIME).await;
            let now = self.nodes.usage(0)?;
            let is_idle = now.server_cpu.saturating_sub(before.server_cpu) <= IDLE_CPU
                && now.disk_bytes.abs_diff(before.disk_bytes) <= IDLE_DISK_BYTES;
            // No metric reports compactions. A compaction follows a flush, so the idle interval must begin after the
            // flush.
            let is_flushed = self.is_flushed().await?;
            if was_flushed && is_flushed && is_idle {
                return Ok(());
            }
            was_flushed = is_flushed;
        }
        bail!("the nodes are still busy after {SETTLE_TIMEOUT:?} without load")
    }

    async fn is_flushed(&self) -> Result<bool> {
        match &self.target {
            Target::Meshstore(meshstore) | Target::AsEtcd(_, meshstore) => meshstore.is_flushed().await,
            Target::Etcd(_) | Target::Nats(_) | Target::JetStream(_) | Target::Postgres(_) => Ok(true),
        }
    }

    /// Runs a load on a settled system, and lets it settle again. Returns the result of the load, and what it has cost.
    pub async fn meter<T>(&self, load: impl Future<Output = Result<T>>) -> Result<(T, Cost)> {
        let before = self.usage().await?;
        let began = Instant::now();
        let result = load.await?;
        let elapsed = began.elapsed();
        let loaded = self.nodes.usage(0)?.since(&before);
        self.settle().await?;
        let settled = self.usage().await?.since(&before);
        let background_cpu = settled.server_cpu.saturating_sub(loaded.server_cpu);
        Ok((result, Cost { elapsed, background_cpu, used: Usage { client_cpu: loaded.client_cpu, ..settled } }))
    }

    /// Stops all nodes at the same time, with SIGTERM if `in_order` and otherwise with SIGKILL, and starts them again.
    /// Returns the time from the start until a read succeeds.
    pub async fn restart(&mut self, in_order: bool, generator: &mut Generator) -> Result<Duration> {
        self.nodes.end(in_order).await;
        let began = Instant::now();
        self.nodes.start_again()?;
        let client = self.client(0).await?;
        while client.call(Op::Get, generator).await.is_err() {
            if began.elapsed() > PATIENCE {
                bail!("no answer within {PATIENCE:?} of the start");
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(began.elapsed())
    }

    /// Kills the node with this id (starting at 1), and restarts it after a pause.
    pub async fn crash(&mut self, node_id: u64, pause: Duration) -> Result<()> {
        self.nodes.crash(usize::try_from(node_id)?.saturating_sub(1), pause).await
    }

    /// The addresses for clients.
    pub fn endpoints(&self) -> &[String] {
        match &self.target {
            Target::Etcd(etcd) | Target::AsEtcd(etcd, _) => etcd.endpoints(),
            Target::Meshstore(meshstore) => meshstore.endpoints(),
            Target::Nats(_) | Target::JetStream(_) | Target::Postgres(_) => &[],
        }
    }

    /// Stops all nodes gracefully.
    pub async fn stop(mut self) {
        self.nodes.end(true).await;
    }
}
