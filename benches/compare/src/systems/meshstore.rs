//! meshstore, through its own client.

use std::{
    collections::VecDeque,
    fs,
    io::{Cursor, Write},
    ops::Range,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures_util::{
    TryStreamExt,
    future::{BoxFuture, try_join_all},
    stream,
};
use meshstore::{
    Client as Store,
    client::{
        Declaration, Delivery, Documents, Filter, IndexSpec, Operator, Set, SortField, Tls, Transacted, Value,
        mailbox::{Mail, Mailbox},
        run::{HandlerError, RunOptions, StopReason},
    },
    contract::{
        Remote,
        transfer::{self, IfExists},
    },
};
use meshstore_api::{
    limits::{WATCH_PROGRESS_MAX_MS, WATCHES_PER_CONNECTION},
    model::{
        ReadMode,
        mesh::{Condition, Message, PageRequest, RecordId, Transaction},
        watch::{Change, Keys, Target},
    },
};
use serde_json::json;
use tokio::sync::Notify;

use super::{CONNECTIONS, Client, Consumer, Events, Kind, Producer, Topic, Worker, found, handle, invoice};
use crate::{
    callgrind,
    certificates::{Certificates, ClientFiles},
    load::{BATCH, Data, FOUND, Generator, Op, RANGE, TRANSACTION, document, group, key, parts, value, warm_up},
    processes::{Nodes, PATIENCE, free_port, metric, page},
};

/// Maximum staleness of the data that a stale read may return.
const STALE: Duration = Duration::from_secs(5);

/// The receiver of the messages of a work queue.
const MAILBOX: &str = "workers";
/// The sender of all messages.
const SENDER: &str = "producer";
/// The subject of all publications.
const SUBJECT: &str = "events";

/// The namespaces of [`Data::Namespace`] and of [`Data::Json`].
const BYTES_NAMESPACE: &str = "bytes";
const JSON_NAMESPACE: &str = "json";
/// Calls in flight while a cluster is filled, so that the cluster is not idle while the next batch is generated.
const FILL_CALLS: usize = 2;

/// The default of `flush_after_s`.
const FLUSH_AFTER_S: u64 = 30;
/// A memtable of at most this size counts as flushed: an idle cluster writes a little, too.
const IDLE_MEMTABLE_BYTES: u64 = 32 << 10;

pub struct Meshstore {
    clients: Vec<Store>,
    endpoints: Vec<String>,
    http: Vec<String>,
    directories: Vec<PathBuf>,
}

/// How a cluster is set up.
#[derive(Clone, Copy)]
pub struct Setup {
    pub nodes: u32,
    /// The age at which a memtable is flushed.
    pub flush_after_s: u64,
    /// Whether clients and nodes authenticate each other with certificates.
    pub tls: bool,
    pub under_callgrind: bool,
}

impl Default for Setup {
    fn default() -> Self {
        Self { nodes: 3, flush_after_s: FLUSH_AFTER_S, tls: false, under_callgrind: false }
    }
}

impl Setup {
    /// A setup for measurements of this length. Their writes are flushed just after they end, which avoids waiting for
    /// the default flush age.
    pub fn for_window(window: Duration) -> Self {
        let load = window + warm_up(window);
        Self { flush_after_s: FLUSH_AFTER_S.min(load.as_secs() + 1), ..Self::default() }
    }
}

pub async fn start(
    binary: &Path,
    home: &Path,
    kind: Kind,
    setup: Setup,
    tls: Option<&Certificates>,
) -> Result<(Nodes, Meshstore)> {
    let mut nodes = Nodes::new(home);
    let mut config = "[cluster]\nname = \"bench\"\n".to_owned();
    config += &format!("[storage]\nflush_after_s = {}\n", setup.flush_after_s);
    config += "[raft]\n";
    if kind == Kind::Lease {
        config += "lease_reads = true\n";
    }
    if setup.under_callgrind {
        // Callgrind slows the nodes down so much that default heartbeats would be a large part of their work.
        config += "heartbeat_ms = 2000\nelection_min_ms = 10000\nelection_max_ms = 20000\n";
    }
    if tls.is_some() {
        config += "[tls]\nca = \"tls/ca.crt\"\ncert = \"tls/node-{node}.crt\"\nkey = \"tls/node-{node}.key\"\n";
    }
    if kind == Kind::Encrypted {
        fs::write(home.join("keys"), STANDARD.encode([7; 32]))?;
        // `Meshstore::flush` reads a backup.
        config += "[encryption]\nkey_file = \"keys\"\nunencrypted_backups = true\n";
    }
    let mut endpoints = Vec::new();
    let mut http = Vec::new();
    for id in 1..=setup.nodes {
        let [client, peer, page] = [free_port()?, free_port()?, free_port()?];
        config += &format!(
            "[[node]]\nid = {id}\nclient = \"127.0.0.1:{client}\"\npeer = \"127.0.0.1:{peer}\"\nhttp = \"127.0.0.1:{page}\"\n"
        );
        endpoints.push(format!("127.0.0.1:{client}"));
        http.push(format!("127.0.0.1:{page}"));
    }
    let file = home.join("cluster.toml");
    fs::write(&file, config)?;
    let mut directories = Vec::new();
    for id in 1..=setup.nodes {
        let mut command = if setup.under_callgrind { callgrind::command(binary, home) } else { Command::new(binary) };
        command.arg("serve").arg("--config").arg(&file).args(["--node", &id.to_string(), "--data"]);
        let directory = home.join(format!("node-{id}"));
        command.arg(&directory);
        if setup.under_callgrind {
            command.args(["--slow-call", "60s"]);
        }
        directories.push(directory);
        nodes.spawn(&format!("node-{id}"), command)?;
    }
    let ready = || async {
        for address in &http {
            if !page(address, "/readyz").await.is_ok_and(|page| page.contains(" 200 ")) {
                return false;
            }
        }
        true
    };
    nodes.ready(ready).await?;
    let mut builder = Store::builder().endpoints(&endpoints).streaming(kind != Kind::Unary);
    if let Some(tls) = tls {
        tls.grant_clients(binary, &endpoints)?;
        let ClientFiles { ca, cert, key } = tls.of_clients()?;
        builder = builder.tls(Tls::new(ca).identity(cert, key));
    }
    if setup.under_callgrind {
        builder = builder.deadline(PATIENCE);
    }
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(builder.clone().connect().await?);
    }
    Ok((nodes, Meshstore { clients, endpoints, http, directories }))
}

impl Meshstore {
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The connection that the client with this number uses.
    pub fn connection(&self, number: u32) -> Result<Store> {
        self.clients.get((number % CONNECTIONS) as usize).cloned().context("no connection")
    }

    pub fn client(&self, number: u32) -> Result<Session> {
        self.connection(number).map(Session)
    }

    pub fn consumer(&self, number: u32) -> Result<MailboxConsumer> {
        Ok(MailboxConsumer { mailbox: self.connection(number)?.mailbox(MAILBOX), received: None })
    }

    pub fn runner(&self, number: u32) -> Result<Runner> {
        Runner::new(&self.connection(number)?.mailbox(MAILBOX), consume)
    }

    pub fn billing_runner(&self, number: u32) -> Result<Runner> {
        Runner::new(&self.connection(number)?.mailbox(MAILBOX), bill)
    }

    pub async fn fill_queue(&self, count: u64, value_bytes: usize) -> Result<()> {
        let client = self.connection(0)?.with_deadline(PATIENCE);
        invoices(&client).declare(Declaration::new()).await?;
        for numbers in parts(count, value_bytes) {
            let mail: Vec<Mail> =
                numbers.map(|number| Mail::new(SENDER, MAILBOX, value(number, value_bytes))).collect();
            client.mailboxes().commit_mail(mail).await?;
        }
        Ok(())
    }

    pub fn subject(&self) -> Subject<'_> {
        Subject(self)
    }

    pub async fn fill(&self, data: Data, count: u64, value_bytes: usize) -> Result<()> {
        let client = self.client(0)?.0.with_deadline(PATIENCE);
        if data == Data::Documents {
            let both = [SortField::ascending("group"), SortField::ascending("n")];
            let indexes = Declaration::new().index(IndexSpec::ascending("number").unique()).index(IndexSpec::of(both));
            collection(&client).declare(indexes).await?;
        }
        let write = |numbers| write_records(&client, data, numbers, value_bytes);
        stream::iter(parts(count, value_bytes).map(Ok)).try_for_each_concurrent(FILL_CALLS, write).await
    }

    /// Imports an [`export_file`], as the CLI does.
    pub async fn import(&self, file: &[u8]) -> Result<()> {
        let storage = Remote::new(self.client(0)?.0.with_deadline(PATIENCE));
        transfer::import(&storage, BYTES_NAMESPACE, &mut Cursor::new(file), IfExists::Fail, &mut |_| {}).await?;
        Ok(())
    }

    /// Starts `count` watches, each on one state key that is never written. They share connections only with each
    /// other.
    pub async fn watch_other_keys(&self, count: u64) -> Result<Vec<Box<dyn Events>>> {
        let numbers: Vec<u64> = (0..count).collect();
        let mut watches: Vec<Box<dyn Events>> = Vec::new();
        for numbers in numbers.chunks(WATCHES_PER_CONNECTION) {
            let client = Store::connect(&self.endpoints).await?;
            for number in numbers {
                let watch = client.watch(Target::State(Keys::One(format!("watched/{number:08}"))));
                // Progress events cost per second rather than per put, and would keep the nodes from ever being idle.
                let watch = watch.progress(Duration::from_millis(WATCH_PROGRESS_MAX_MS));
                watches.push(Box::new(WatchEvents(watch.start().await?, VecDeque::new())));
            }
        }
        Ok(watches)
    }

    /// The index of the leader among the nodes.
    pub async fn leader(&self) -> Result<usize> {
        self.metrics().await?.iter().position(|page| metric(page, "meshstore_is_leader") == 1).context("no leader")
    }

    /// Has every node flush its memtable now, as a backup does.
    pub async fn flush(&self) -> Result<()> {
        for endpoint in &self.endpoints {
            let mut backup = self.connection(0)?.pin(endpoint)?.cluster().backup().await?;
            while backup.next().await?.is_some() {}
        }
        Ok(())
    }

    /// Number of watches that the nodes serve.
    pub async fn watchers(&self) -> Result<u64> {
        Ok(self.metrics().await?.iter().map(|page| metric(page, "meshstore_watchers")).sum())
    }

    /// Disk space that all nodes hold in reserve, in bytes.
    pub fn reserve_bytes(&self) -> Result<u64> {
        let size = |directory: &PathBuf| Ok(fs::metadata(directory.join("reserve"))?.blocks() * 512);
        self.directories.iter().map(size).sum()
    }

    pub async fn syncs(&self) -> Result<u64> {
        Ok(self.metrics().await?.iter().map(|page| metric(page, "meshstore_log_syncs_total")).sum())
    }

    /// Whether every node has applied, flushed and merged all writes.
    pub async fn is_flushed(&self) -> Result<bool> {
        Ok(self.metrics().await?.iter().all(|page| {
            metric(page, "meshstore_apply_lag_entries") == 0
                && metric(page, "meshstore_frozen_tables") == 0
                && metric(page, "meshstore_memtable_bytes") <= IDLE_MEMTABLE_BYTES
        }))
    }

    /// The metrics page of each node.
    async fn metrics(&self) -> Result<Vec<String>> {
        try_join_all(self.http.iter().map(|address| page(address, "/metrics"))).await
    }
}

/// The contents of an export of `count` records of [`Data::Namespace`].
pub fn export_file(count: u64, value_bytes: usize) -> Result<Vec<u8>> {
    let mut file = Vec::new();
    writeln!(file, r#"{{"meshstore_export":1,"namespace":"{BYTES_NAMESPACE}","revision":1}}"#)?;
    for number in 0..count {
        writeln!(file, r#"{{"key":"{}","bytes":"{}"}}"#, key(number), STANDARD.encode(value(number, value_bytes)))?;
    }
    writeln!(file, r#"{{"end":true,"values":{count}}}"#)?;
    Ok(file)
}

/// Writes the records with these numbers in one call.
async fn write_records(client: &Store, data: Data, numbers: Range<u64>, value_bytes: usize) -> Result<()> {
    let json = |number| document(number, &group(number), value_bytes);
    match data {
        Data::Keys => {
            let put = |transaction: Transaction, n| transaction.put_state(key(n), value(n, value_bytes));
            done(client.commit(numbers.fold(Transaction::default(), put)).await?)?;
        }
        Data::Namespace => {
            let sets = numbers.map(|n| Set::new(key(n), Value::Bytes(value(n, value_bytes))));
            client.kv(BYTES_NAMESPACE).set_many(sets.collect()).await?;
        }
        Data::Json => {
            let sets = numbers.map(|n| Set::new(key(n), Value::Json(json(n).to_string())));
            client.kv(JSON_NAMESPACE).set_many(sets.collect()).await?;
        }
        Data::Documents => drop(collection(client).insert_many(numbers.map(json)).await?),
    }
    Ok(())
}

/// The collection of the benchmarks' documents.
pub fn collection(client: &Store) -> Documents {
    client.broker("bench").collection("documents")
}

fn invoices(client: &Store) -> Documents {
    client.broker("bench").collection("invoices")
}

pub struct Session(Store);

#[async_trait]
impl Client for Session {
    async fn call(&self, op: Op, generator: &mut Generator) -> Result<()> {
        let state = self.0.state();
        match op {
            Op::Put => drop(state.put(&generator.key(), generator.value()).await?),
            Op::New => drop(state.put(&generator.new_key(), generator.value()).await?),
            Op::Mixed if generator.calls % 5 == 4 => drop(state.put(&generator.key(), generator.value()).await?),
            Op::Get | Op::Mixed => drop(state.get(&generator.key()).await?),
            Op::Stale => drop(state.with_read(ReadMode::Stale(STALE)).get(&generator.key()).await?),
            Op::Cas => {
                let own = generator.own();
                let condition = Condition::ModRevision(generator.revision.unwrap_or(0));
                let change = Transaction::default().require(RecordId::State(own.clone()), condition);
                generator.revision = Some(done(self.0.commit(change.put_state(own, generator.value())).await?)?);
            }
            Op::Txn8 | Op::Batch => {
                let count = if op == Op::Txn8 { TRANSACTION } else { BATCH };
                let mut keys: Vec<String> = (0..count).map(|_| generator.key()).collect();
                keys.sort_unstable();
                keys.dedup();
                let put = |transaction: Transaction, key| transaction.put_state(key, generator.value());
                done(self.0.commit(keys.into_iter().fold(Transaction::default(), put)).await?)?;
            }
            Op::Range => {
                let page = PageRequest { limit: RANGE as u32, ..PageRequest::default() };
                found(state.list(&generator.range(), page).await?.items.len(), RANGE)?;
            }
            Op::Delete => {
                state.put(&generator.own(), generator.value()).await?;
                state.delete(&generator.own()).await?;
            }
            Op::Message => {
                let message = Message {
                    id: generator.new_key(),
                    from: format!("node-{}", generator.client % 100),
                    to: format!("node-{}", generator.calls % 100),
                    content: generator.value(),
                    timestamp: generator.calls as i64,
                    ..Message::default()
                };
                self.0.messages().store(message).await?;
            }
            Op::Insert => {
                let new = document(generator.new_number(), "new", generator.value_bytes);
                collection(&self.0).insert(&new).await?;
            }
            Op::Find => {
                let (group, bound) = generator.place();
                let find = collection(&self.0).find(&json!({"group": group, "n": {"$lt": bound}}))?;
                found(find.sort_by_descending("n").limit(FOUND as u32).page().await?.items.len(), FOUND)?;
            }
            Op::Count => {
                let bound = generator.keys / 5;
                let documents = collection(&self.0.clone().with_deadline(PATIENCE));
                found(documents.count(&json!({"number": {"$lt": bound}})).await? as usize, bound as usize)?;
            }
            Op::Set => {
                self.0.kv(BYTES_NAMESPACE).set(Set::new(generator.key(), Value::Bytes(generator.value()))).await?;
            }
            Op::Lookup => drop(self.0.kv(BYTES_NAMESPACE).get(&generator.key()).await?),
            Op::Scan => {
                let (n, wanted) = generator.field_value();
                let query = self.0.kv(JSON_NAMESPACE).query(Filter::of("n", Operator::Eq, &n)?);
                found(query.all().await?.len(), wanted)?;
            }
            Op::Watch => bail!("not a call"),
        }
        Ok(())
    }

    async fn watch(&self) -> Result<Box<dyn Events>> {
        let target = Target::State(Keys::Prefix("bench/".into()));
        Ok(Box::new(WatchEvents(self.0.watch(target).without_previous().start().await?, VecDeque::new())))
    }
}

#[async_trait]
impl Producer for Session {
    async fn send(&self, content: Bytes) -> Result<()> {
        self.0.mailbox(SENDER).send(MAILBOX, content).await?;
        Ok(())
    }
}

pub struct MailboxConsumer {
    mailbox: Mailbox,
    received: Option<Delivery>,
}

#[async_trait]
impl Consumer for MailboxConsumer {
    async fn receive(&mut self) -> Result<()> {
        self.received = Some(self.mailbox.next().await?);
        Ok(())
    }

    async fn ack(&mut self) -> Result<()> {
        self.received.take().context("no message was received")?.ack().await?;
        Ok(())
    }
}

async fn consume(delivery: Delivery) -> Result<(), HandlerError> {
    handle(&delivery.message().content);
    Ok(())
}

async fn bill(delivery: Delivery) -> Result<(), HandlerError> {
    let document = invoice(&delivery.message().content);
    delivery.transaction(async move |transaction| invoices(transaction).insert(&document).await).await?;
    Ok(())
}

/// A runner with default options. It runs while [`work`](Worker::work) is awaited.
pub struct Runner {
    run: BoxFuture<'static, meshstore::Result<StopReason>>,
    progress: Arc<Progress>,
}

/// What the handler has done since [`work`](Worker::work) last returned.
#[derive(Default)]
struct Progress {
    handled: AtomicUsize,
    has_handled: Notify,
}

impl Runner {
    fn new<F>(mailbox: &Mailbox, handler: fn(Delivery) -> F) -> Result<Self>
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let runner = mailbox.runner(RunOptions::default())?;
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let counting = move |delivery| {
            let progress = Arc::clone(&shared);
            async move {
                handler(delivery).await?;
                if progress.handled.fetch_add(1, Relaxed) == 0 {
                    progress.has_handled.notify_one();
                }
                Ok(())
            }
        };
        Ok(Self { run: Box::pin(async move { runner.run(counting).await }), progress })
    }
}

#[async_trait]
impl Worker for Runner {
    async fn work(&mut self) -> Result<usize> {
        tokio::select! {
            biased;
            ended = &mut self.run => bail!("a runner has ended: {:?}", ended?),
            () = self.progress.has_handled.notified() => Ok(self.progress.handled.swap(0, Relaxed)),
        }
    }
}

/// Each subscriber of [`SUBJECT`] is a mailbox.
pub struct Subject<'a>(&'a Meshstore);

#[async_trait]
impl Topic for Subject<'_> {
    fn publisher(&self, number: u32) -> Result<Box<dyn Producer>> {
        Ok(Box::new(Publisher(self.0.connection(number)?.mailbox(SENDER))))
    }

    async fn subscribe(&self, number: u32, _prefetch: u32) -> Result<Box<dyn Worker>> {
        let mailbox = self.0.connection(number)?.mailbox(format!("subscriber-{number}"));
        mailbox.subscribe(SUBJECT).await?;
        Ok(Box::new(Runner::new(&mailbox, consume)?))
    }
}

struct Publisher(Mailbox);

#[async_trait]
impl Producer for Publisher {
    async fn send(&self, content: Bytes) -> Result<()> {
        let receipt = self.0.publish(SUBJECT, content).await?;
        ensure!(receipt.missed == 0, "{} subscribers have missed a publication", receipt.missed);
        Ok(())
    }
}

/// The revision of a transaction. Errors: it was refused.
fn done(transacted: Transacted) -> Result<u64> {
    if !transacted.succeeded {
        bail!("another has written the key");
    }
    Ok(transacted.revision)
}

struct WatchEvents(meshstore::client::Watch, VecDeque<Bytes>);

#[async_trait]
impl Events for WatchEvents {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        loop {
            if let Some(value) = self.1.pop_front() {
                return Ok(Some(value));
            }
            if let meshstore::client::Event::Changes { changes, .. } = self.0.next().await? {
                self.1.extend(changes.into_iter().filter_map(|change| match change {
                    Change::State(changed) => Some(changed.now?.value),
                    _ => None,
                }));
            }
        }
    }
}
