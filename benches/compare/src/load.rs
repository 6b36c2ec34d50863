//! The load generator: closed-loop clients, the same for every system.

use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Result, bail};
use bytes::Bytes;
use clap::ValueEnum;
use hdrhistogram::Histogram;
use rand::{
    Rng, RngExt, SeedableRng,
    distr::{Alphanumeric, SampleString},
    rngs::StdRng,
};
use serde::Serialize;
use tokio::{task::JoinSet, time::Instant};

use crate::{
    processes::{Usage, processors},
    systems::{Events, System},
};

/// Puts in one call of [`Op::Batch`].
pub const BATCH: usize = 256;
/// Puts in one transaction of [`Op::Txn8`].
pub const TRANSACTION: usize = 8;
/// Number of keys in a range. Their numbers differ only in the last two digits.
pub const RANGE: usize = 100;
/// Limits of one call while a system is filled: number of keys, and total value bytes. etcd accepts requests of up to 2
/// MiB.
const FILL: usize = 1_000;
const FILL_BYTES: usize = 1 << 20;
/// Number of clients that write while others watch.
const WATCH_WRITERS: u32 = 16;

/// The operation that a client repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    /// Overwrite one of the keys
    Put,
    /// Write a new key
    New,
    /// Read one of the keys, linearizable
    Get,
    /// Read one of the keys from any node
    Stale,
    /// Four gets and a put
    Mixed,
    /// Overwrite the client's own key if it still has the revision of the last write
    Cas,
    /// Eight puts in one transaction
    Txn8,
    /// Read 100 neighbouring keys
    Range,
    /// Write the client's own key, and delete it
    Delete,
    /// 256 puts in one call
    Batch,
    /// Write while others watch; measures the time until a watcher sees the write
    Watch,
    /// Store a message, with indexes on time, sender, receiver, and both
    Message,
    /// Insert a document into a collection with a unique index and an index on two fields
    Insert,
    /// Find the ten documents of a group with the greatest numbers below a limit, by an index on both fields
    Find,
    /// Count a fifth of the documents, by an index
    Count,
    /// Overwrite one of the values of a namespace
    Set,
    /// Read one of the values of a namespace, linearizable
    Lookup,
    /// Find a thousandth of the JSON values of a namespace by a field, without an index
    Scan,
}

/// The records that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    /// Keys with random bytes: meshstore's state, etcd's keys, a bucket of NATS.
    Keys,
    /// Keys with random bytes, in a namespace.
    Namespace,
    /// Documents as values of a namespace, or rows of a table, indexed only by key.
    Json,
    /// Documents in a collection with indexes.
    Documents,
}

impl Op {
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::New => "put of new keys",
            Self::Get => "get, linearizable",
            Self::Stale => "get, stale",
            Self::Mixed => "4 gets, 1 put",
            Self::Cas => "compare and set",
            Self::Txn8 => "transaction of 8",
            Self::Range => "range of 100",
            Self::Delete => "put and delete",
            Self::Batch => "batch of 256",
            Self::Watch => "watch delivery",
            Self::Message => "store message",
            Self::Insert => "insert document",
            Self::Find => "find 10 documents",
            Self::Count => "count documents",
            Self::Set => "put in a namespace",
            Self::Lookup => "get in a namespace",
            Self::Scan => "scan values",
        }
    }

    /// The data that a system must be filled with for this operation.
    pub fn data(self) -> Option<Data> {
        match self {
            Self::Message => None,
            Self::Insert | Self::Find | Self::Count => Some(Data::Documents),
            Self::Set | Self::Lookup => Some(Data::Namespace),
            Self::Scan => Some(Data::Json),
            _ => Some(Data::Keys),
        }
    }

    /// How many operations one call counts as.
    pub fn items(self) -> usize {
        if self == Self::Batch { BATCH } else { 1 }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One measurement.
pub struct Plan {
    pub op: Op,
    pub clients: u32,
    pub keys: u64,
    pub value_bytes: usize,
    pub seconds: Duration,
    /// Number of the measurement, different for each one on the same system. It is part of new keys, so that they are unique.
    pub run: u64,
}

/// The warm-up time before a measurement of this length.
pub fn warm_up(window: Duration) -> Duration {
    window / 5
}

/// The cost of a load, including its warm-up.
pub struct Cost {
    pub elapsed: Duration,
    /// CPU time of all nodes from the end of the load until they settled: flushes, merges and compactions.
    pub background_cpu: Duration,
    /// Resource usage, including the background work.
    pub used: Usage,
}

impl Cost {
    /// The results of a load of `calls` calls, for which the clients observed the rate `unpaid_per_second`.
    pub fn rate(&self, unpaid_per_second: f64, calls: u64) -> Rate {
        // Background work is throttled and waits for timers, so its duration is meaningless. Charge the minimum time in
        // which this machine could do it instead.
        let paid = self.elapsed + self.background_cpu.div_f64(processors() as f64);
        let us_per_call = |cpu: Duration| cpu.as_secs_f64() * 1e6 / calls.max(1) as f64;
        Rate {
            per_second: unpaid_per_second * self.elapsed.div_duration_f64(paid),
            unpaid_per_second,
            server_cpu_us: us_per_call(self.used.server_cpu),
            client_cpu_us: us_per_call(self.used.client_cpu),
        }
    }
}

/// How fast a load ran, and at what cost.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Rate {
    /// Calls per second, including the time charged for the background work that they caused; for batches, values per
    /// second.
    pub per_second: f64,
    /// The rate that the clients observed, without the charge for background work.
    pub unpaid_per_second: f64,
    /// CPU time of all nodes per call, including background work.
    pub server_cpu_us: f64,
    /// CPU time of the load generator per call, including its watchers.
    pub client_cpu_us: f64,
}

/// The state of a client between its calls.
pub struct Generator {
    pub rng: StdRng,
    pub keys: u64,
    pub value_bytes: usize,
    /// If set, it replaces the first eight bytes of the values.
    pub stamp: Option<u64>,
    pub client: u32,
    pub run: u64,
    /// Calls so far.
    pub calls: u64,
    /// Revision of the last write of the client's own key; `None` before the first.
    pub revision: Option<u64>,
}

impl Generator {
    /// The state before the first call of a client in a run.
    pub fn new(keys: u64, value_bytes: usize, run: u64, client: u32) -> Self {
        let rng = StdRng::seed_from_u64(run << 20 | u64::from(client));
        Self { rng, keys, value_bytes, stamp: None, client, run, calls: 0, revision: None }
    }

    /// A new random value.
    pub fn value(&mut self) -> Bytes {
        let mut value = random_bytes(&mut self.rng, self.value_bytes);
        if let Some((stamp, front)) = self.stamp.zip(value.first_chunk_mut::<8>()) {
            *front = stamp.to_le_bytes();
        }
        value.into()
    }

    /// A random existing key.
    pub fn key(&mut self) -> String {
        key(self.rng.random_range(0..self.keys))
    }

    /// The common prefix of a random range of [`RANGE`] keys.
    pub fn range(&mut self) -> String {
        let mut first = self.key();
        first.truncate(first.len() - 2);
        first
    }

    /// A key that only this client writes.
    pub fn own(&self) -> String {
        format!("own/{:x}/{:06}", self.run, self.client)
    }

    /// A number that no document has yet.
    pub fn new_number(&self) -> u64 {
        (self.run + 1) << 40 | u64::from(self.client) << 24 | self.calls
    }

    /// A random group of documents, and a bound below which it has at least [`FOUND`] documents.
    pub fn place(&mut self) -> (String, u64) {
        let number = self.rng.random_range(0..self.keys);
        (group(number), (number % GROUP).max(FOUND as u64))
    }

    /// A random value of the field `n`, and how many documents have it.
    pub fn field_value(&mut self) -> (u64, usize) {
        let n = self.rng.random_range(0..GROUP.min(self.keys));
        (n, (self.keys - n).div_ceil(GROUP) as usize)
    }

    /// A key that was never written.
    pub fn new_key(&self) -> String {
        format!("new/{:x}/{:06}/{:09}", self.run, self.client, self.calls)
    }
}

/// Number of documents in each group that exists before the measurements.
pub const GROUP: u64 = 1_000;
/// Number of documents that a query returns.
pub const FOUND: usize = 10;

/// The document with this number, with `text` random letters and digits.
pub fn document(number: u64, group: &str, text: usize) -> serde_json::Value {
    let text = Alphanumeric.sample_string(&mut record_rng(number), text);
    serde_json::json!({
        "number": number, "group": group, "n": number % GROUP, "tags": ["new", "gift"], "text": text,
    })
}

/// The group of the document with this number.
pub fn group(number: u64) -> String {
    format!("group-{:05}", number / GROUP)
}

/// The key with this number.
pub fn key(number: u64) -> String {
    format!("bench/{number:08}")
}

/// Splits the numbers below `count` into ranges. When a system is filled, each range is written in one call.
pub fn parts(count: u64, bytes_of_each: usize) -> impl Iterator<Item = Range<u64>> {
    let part = (FILL_BYTES / bytes_of_each.max(1)).clamp(1, FILL) as u64;
    (0..count).step_by(part as usize).map(move |first| first..count.min(first + part))
}

/// The initial value of the key with this number. Values are random, so they compress neither individually nor in
/// blocks.
pub fn value(number: u64, bytes: usize) -> Bytes {
    random_bytes(&mut record_rng(number), bytes).into()
}

/// The RNG for a record. Seeds count down from the maximum, so that no record repeats what a [`Generator`] writes.
fn record_rng(number: u64) -> StdRng {
    StdRng::seed_from_u64(!number)
}

fn random_bytes(rng: &mut StdRng, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    rng.fill_bytes(&mut bytes);
    bytes
}

pub struct Measured {
    pub latency_us: Histogram<u64>,
    /// Number of calls, including those of the warm-up.
    pub all_calls: u64,
    pub errors: u64,
}

pub fn histogram() -> Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1, 600_000_000, 3)?)
}

/// Runs a measurement. Errors: all calls failed, or a client could not connect.
pub async fn run(system: &System, plan: &Plan) -> Result<Measured> {
    if plan.op == Op::Watch {
        return watch(system, plan).await;
    }
    let measured = run_clients(system, plan).await?;
    if measured.latency_us.is_empty() {
        bail!("no call succeeded");
    }
    Ok(measured)
}

/// Runs the loops of the clients. If the system stalls, it is possible that no call begins within the measured time.
pub async fn run_clients(system: &System, plan: &Plan) -> Result<Measured> {
    let from = Instant::now() + warm_up(plan.seconds);
    let end = from + plan.seconds;
    let calls = Arc::new(AtomicU64::new(0));
    let mut loops = JoinSet::new();
    for number in 0..plan.clients {
        let client = system.client(number).await?;
        let mut generator = generator(plan, number);
        let op = plan.op;
        let is_alone = plan.clients == 1;
        let calls = calls.clone();
        loops.spawn(async move {
            let mut latency_us = histogram()?;
            let mut errors = BTreeMap::<String, u64>::new();
            loop {
                let began = Instant::now();
                // A single call of a single client, such as a count, can outlast the warm-up and the measurement.
                let has_no_sample = is_alone && latency_us.is_empty() && errors.is_empty();
                if began >= end && !has_no_sample {
                    return anyhow::Ok((latency_us, errors));
                }
                let done = client.call(op, &mut generator).await;
                generator.calls += 1;
                calls.fetch_add(1, Relaxed);
                match done {
                    _ if began < from => {}
                    Ok(()) => latency_us.saturating_record(began.elapsed().as_micros().max(1) as u64),
                    Err(error) => *errors.entry(format!("{error:#}")).or_default() += 1,
                }
            }
        });
    }
    let mut all = Measured { latency_us: histogram()?, all_calls: 0, errors: 0 };
    let mut said = BTreeMap::<String, u64>::new();
    while let Some(ended) = loops.join_next().await {
        let (latencies, errors) = ended??;
        all.latency_us.add(latencies)?;
        all.errors += errors.values().sum::<u64>();
        for (text, times) in errors {
            *said.entry(text).or_default() += times;
        }
    }
    all.all_calls = calls.load(Relaxed);
    for (text, times) in &said {
        eprintln!("    {times} times: {text}");
    }
    Ok(all)
}

/// Receives and discards the events of these watches, until the returned set is dropped.
pub fn drain(watches: Vec<Box<dyn Events>>) -> JoinSet<()> {
    watches.into_iter().map(|mut events| async move { while let Ok(Some(_)) = events.next().await {} }).collect()
}

fn generator(plan: &Plan, client: u32) -> Generator {
    Generator::new(plan.keys, plan.value_bytes, plan.run, client)
}

/// Runs `clients` watchers and a few writers. The latency is the time from the start of a write until a watcher receives the
/// change: the value begins with the time of its write.
async fn watch(system: &System, plan: &Plan) -> Result<Measured> {
    let from = Instant::now() + warm_up(plan.seconds);
    let end = from + plan.seconds;
    let mut watchers = JoinSet::new();
    for number in 0..plan.clients {
        let mut events = system.client(number).await?.watch().await?;
        watchers.spawn(async move {
            let mut latency_us = histogram()?;
            while let Ok(Some(value)) = tokio::time::timeout_at(end, events.next()).await.unwrap_or(Ok(None)) {
                let stamp = value.first_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes));
                if Instant::now() >= from {
                    latency_us.saturating_record(now_us().saturating_sub(stamp).max(1));
                }
            }
            anyhow::Ok(latency_us)
        });
    }
    let mut writers = JoinSet::new();
    for number in 0..WATCH_WRITERS {
        let client = system.client(number).await?;
        let mut generator = generator(plan, number);
        writers.spawn(async move {
            let mut calls = 0_u64;
            while Instant::now() < end {
                generator.stamp = Some(now_us());
                client.call(Op::Put, &mut generator).await?;
                calls += 1;
            }
            anyhow::Ok(calls)
        });
    }
    let mut all = Measured { latency_us: histogram()?, all_calls: 0, errors: 0 };
    while let Some(ended) = writers.join_next().await {
        all.all_calls += ended??;
    }
    while let Some(ended) = watchers.join_next().await {
        all.latency_us.add(ended??)?;
    }
    if all.latency_us.is_empty() {
        bail!("no watcher saw anything");
    }
    Ok(all)
}

/// Microseconds since the first call of this function.
fn now_us() -> u64 {
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    FIRST.elapsed().as_micros() as u64
}
