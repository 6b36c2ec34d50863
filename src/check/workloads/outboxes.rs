//! Engines with outboxes. Each client runs one engine after the other on one directory, and sends and publishes to a common inbox.
//!
//! An engine is frozen by not polling its run, and killed by dropping it, with whatever call is in flight. The faults of the cluster
//! cut it off. Sometimes its directory is replaced with the copy from an earlier kill, whose messages have been sent since.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    pin::pin,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, Result, limits};
use meshstore_client::{
    Client,
    mailbox::{Mail, Subscription},
    run::{EngineOptions, EngineRunner, RefusedMail},
    topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, Spec},
};
use rand::RngExt;
use tempfile::TempDir;
use tokio::time::sleep;

use super::{Worker, Workload, number};
use crate::history::{
    Recorded, Recorder, Verdict,
    outboxes::{self, Arrival, Call, Fates, Reply},
};

const MESH: &str = "outposts";
const INBOX: &str = "headquarters";
const SUBJECT: &str = "outpost-report";
/// At least the number of clients.
const NODES: u64 = 8;
const TTL: Duration = Duration::from_secs(1);
const MAX_FREEZE: Duration = Duration::from_secs(2);
const MAX_IDLE: Duration = Duration::from_millis(300);
const MAX_SENDS_IN_A_ROW: u32 = 30;
const POLL: Duration = Duration::from_millis(20);
/// A copy is dropped after this many engines, well before the store would forget the cursors of its messages.
const COPY_LIFETIME: usize = limits::OUTBOX_CURSORS / 4;
/// The store refuses a message with this header, which only it may set.
const FORBIDDEN_HEADER: &str = "meshstore-forbidden";

#[derive(Default)]
pub(super) struct Outboxes {
    recorder: Recorder<Call, Reply>,
    numbers: AtomicU64,
    refused: Arc<Mutex<BTreeSet<u64>>>,
    home: OnceLock<TempDir>,
}

fn node(process: u64) -> String {
    format!("outpost-{process}")
}

fn waiting(engine: &EngineRunner) -> u64 {
    engine.outbox_status().expect("it has an outbox").messages
}

impl Outboxes {
    fn directory(&self, process: u64) -> PathBuf {
        self.home
            .get_or_init(|| TempDir::new().expect("a temporary directory can be created"))
            .path()
            .join(node(process))
    }

    /// Waits until the previous engine has released the directory: its last commit may outlast it.
    async fn open(&self, client: &Client, process: u64) -> EngineRunner {
        let refused = Arc::clone(&self.refused);
        let note = move |RefusedMail { mail, reason, .. }| {
            let mail = mail.unwrap_or_else(|| panic!("{reason}"));
            refused.lock().unwrap().insert(number(&mail.message.content));
        };
        let options = EngineOptions::default().outbox(self.directory(process)).on_refused(note);
        loop {
            match client.engine(MESH, node(process)).ttl(TTL).runner(options.clone()) {
                Ok(engine) => return engine,
                Err(_) => sleep(POLL).await,
            }
        }
    }

    /// Runs an engine until it is killed. Returns false once the stage has closed.
    async fn live(&self, worker: &mut Worker, engine: &EngineRunner) -> bool {
        let mut run = pin!(engine.run(async |_| Ok(())));
        loop {
            tokio::select! {
                // A late join of its predecessor has replaced it.
                _ = &mut run => return true,
                is_open = self.send_some(worker, engine) => if !is_open {
                    return false;
                },
            }
            match worker.rng.random_range(0..10) {
                0..5 => return true,
                5 => sleep(MAX_FREEZE.mul_f64(worker.rng.random())).await,
                _ => {}
            }
        }
    }

    /// Returns false once the stage has closed.
    async fn send_some(&self, worker: &mut Worker, engine: &EngineRunner) -> bool {
        for _ in 0..worker.rng.random_range(1..=MAX_SENDS_IN_A_ROW) {
            if !worker.next().await {
                return false;
            }
            let number = self.numbers.fetch_add(1, Ordering::SeqCst);
            let is_valid = !worker.rng.random_ratio(1, 20);
            let is_published = worker.rng.random_bool(0.5);
            let mut mail = Mail::of(number.to_string());
            if !is_valid {
                mail.message.envelope.headers.insert(FORBIDDEN_HEADER.into(), String::new());
            }
            let send = async {
                match is_published {
                    true => drop(engine.publish(SUBJECT, mail).await?),
                    false => drop(engine.send(INBOX, mail).await?),
                }
                Ok(Some(Reply::Accepted))
            };
            worker.record(&self.recorder, Call::Send { number, is_valid }, send).await;
        }
        // Otherwise a kill would never find the outbox empty.
        sleep(MAX_IDLE.mul_f64(worker.rng.random::<f64>().powi(3))).await;
        true
    }

    async fn empty_outbox(&self, client: &Client, process: u64) {
        loop {
            let engine = self.open(client, process).await;
            let emptied = async {
                while waiting(&engine) > 0 {
                    sleep(POLL).await;
                }
            };
            tokio::select! {
                biased;
                () = emptied => return,
                _ = engine.run(async |_| Ok(())) => {}
            }
        }
    }

    async fn read_fates(&self, client: &Client) -> Result<Option<Reply>> {
        let inbox = client.mailbox(INBOX);
        let mut arrived = Vec::new();
        loop {
            let deliveries = inbox.receive(limits::MAILBOX_BATCH as u32, Duration::ZERO).await?;
            if deliveries.is_empty() {
                return Ok(Some(Reply::Fates(Fates { arrived, refused: self.refused.lock().unwrap().clone() })));
            }
            for stored in deliveries.iter().map(|delivery| delivery.stored()) {
                arrived.push(Arrival { number: number(&stored.value.content), writes: stored.version });
            }
            inbox.ack(deliveries.iter().map(|delivery| delivery.claim())).await?;
        }
    }
}

impl Workload for Outboxes {
    fn name(&self) -> &'static str {
        "outboxes"
    }

    fn is_deterministic(&self) -> bool {
        false
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
            let spec = Spec {
                mesh: MESH.into(),
                mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
                nodes: (0..NODES).map(|at| NodeSpec { name: node(at), region: None, change: change.clone() }).collect(),
                ..Spec::default()
            };
            client.topology().apply(spec, None).await?;
            let subscription = Subscription { max_pending: u32::MAX.into(), ..Subscription::new(INBOX, SUBJECT) };
            client.mailboxes().subscribe(subscription).await.map(drop)
        })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let database = self.directory(worker.process).join("outbox.redb");
            let mut copy = None;
            for generation in 0.. {
                let engine = self.open(&worker.client, worker.process).await;
                if !self.live(&mut worker, &engine).await {
                    return;
                }
                drop(engine);
                // An engine that does not run makes no commits, and proves that the killed one has finished its last.
                let idle = self.open(&worker.client, worker.process).await;
                let is_empty = waiting(&idle) == 0;
                drop(idle);
                if generation % COPY_LIFETIME == 0 {
                    copy = None;
                }
                if !is_empty {
                    copy.get_or_insert_with(|| fs::read(&database).expect("the outbox can be read"));
                } else if let Some(copy) = copy.take() {
                    fs::write(&database, copy).expect("the outbox can be written");
                }
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            for process in 0..NODES {
                self.empty_outbox(&worker.client, process).await;
            }
            // Reading empties the inbox, so it cannot be repeated.
            let fates = worker.record(&self.recorder, Call::ReadFates, self.read_fates(&worker.client)).await;
            fates.map(drop).ok_or_else(|| Error::Unexpected("the inbox could not be read".into()))
        })
    }

    fn verdict(&self) -> Verdict {
        outboxes::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
