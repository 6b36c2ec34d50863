//! A service whose instances fail. Each client runs one instance after the other on its node, and sends jobs to the service.
//!
//! An instance is frozen by not polling its run, killed by dropping it, or stopped. Some handlers hang. The faults of the cluster cut
//! instances off.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::Result;
use meshstore_client::{
    Client, Delivery, MessageFilter, ReadMode,
    mailbox::{Mail, Recipient},
    run::{EngineRunner, HandlerError, RunOptions, Service},
    topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, RouteChange, RouteSpec, Spec},
};
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::{Worker, Workload, number, presence::AUTHOR};
use crate::history::{
    Recorded, Recorder, Verdict,
    services::{self, Call, Entry, Job, Reply},
};

const MESH: &str = "workshops";
const SERVICE: &str = "repair";
const TAG: &str = "heavy";
const LEDGER: &str = "workshop-ledger";
/// The node of the last instance. The nodes of the clients come before it.
const RESERVE: u64 = 8;
const TTL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest time for which an instance is frozen or absent, or a handler hangs.
const MAX_STALL: Duration = Duration::from_secs(3);
/// The first delivery of one in this many jobs hangs.
const HANG_EVERY: u64 = 41;
const MAX_JOBS_IN_A_ROW: u32 = 20;
const POLL: Duration = Duration::from_millis(100);
/// Mail that does not move for this long is considered stranded.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Services {
    recorder: Recorder<Call, Reply>,
    numbers: AtomicU64,
}

fn node(at: u64) -> String {
    format!("workshop-{at}")
}

fn has_tag(at: u64) -> bool {
    at.is_multiple_of(2)
}

/// All nodes are neighbours of the first, at two different distances.
fn star() -> Spec {
    let change = NodeChange { ip_address: Some("10.0.0.1".into()), ..NodeChange::default() };
    let route = |at| RouteSpec {
        source: node(0),
        target: node(at),
        change: RouteChange {
            bidirectional: Some(true),
            cost: Some(if at < 3 { 1 } else { 2 }),
            ..RouteChange::default()
        },
    };
    Spec {
        mesh: MESH.into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Open), ..MeshChange::default() },
        nodes: (0..=RESERVE).map(|at| NodeSpec { name: node(at), region: None, change: change.clone() }).collect(),
        routes: (1..=RESERVE).map(route).collect(),
        ..Spec::default()
    }
}

fn instance(client: &Client, at: u64) -> EngineRunner {
    let options = RunOptions::default().max_attempts(u32::MAX).retry_delay(POLL).shutdown_timeout(TTL);
    let engine = client.engine(MESH, node(at)).ttl(TTL).runner(options).unwrap();
    let service = Service::new(SERVICE);
    engine.advertise(if has_tag(at) { service.tag(TAG) } else { service }).unwrap();
    engine
}

async fn handle(delivery: Delivery) -> Result<(), HandlerError> {
    let job = delivery.message();
    if number(&job.content).is_multiple_of(HANG_EVERY) && delivery.delivery_count() == 1 {
        sleep(MAX_STALL).await;
    }
    let entry = Mail::new(&job.to, LEDGER, job.content.clone());
    let reply = delivery.is_request().then(|| delivery.reply_mail("")).transpose()?;
    delivery.commit([entry].into_iter().chain(reply).collect(), Default::default()).await?;
    Ok(())
}

async fn waiting_jobs(client: &Client) -> Result<u64> {
    let services = client.topology().health(MESH).await?.services;
    Ok(services.iter().filter_map(|service| service.backlog).map(|backlog| backlog.messages).sum())
}

/// Returns once no jobs wait, or their number has stopped falling.
async fn wait_for_jobs(client: &Client) {
    let (mut fewest, mut since) = (u64::MAX, Instant::now());
    while fewest > 0 && since.elapsed() < IDLE_TIMEOUT {
        sleep(POLL).await;
        match waiting_jobs(client).await {
            Ok(waiting) if waiting >= fewest => {}
            waiting => (fewest, since) = (waiting.unwrap_or(fewest), Instant::now()),
        }
    }
}

async fn read_ledger(client: &Client) -> Result<Option<Reply>> {
    let filter = MessageFilter { to: Some(LEDGER.into()), ..MessageFilter::default() };
    let mut stored = client.messages().list_all(filter).await?;
    stored.sort_by_key(|stored| stored.mod_revision);
    let entries = stored.iter().map(|stored| Entry {
        number: number(&stored.value.content),
        has_tag: (0..=RESERVE).any(|at| node(at) == stored.value.from && has_tag(at)),
    });
    Ok(Some(Reply::Ledger(entries.collect())))
}

impl Services {
    /// Runs an instance until it is killed or stopped. Returns false once the stage has closed.
    async fn live(&self, worker: &mut Worker) -> bool {
        let engine = instance(&worker.client, worker.process % RESERVE);
        let mut run = pin!(engine.run(handle));
        loop {
            tokio::select! {
                biased;
                _ = &mut run => return worker.next().await,
                is_open = self.send_some(worker, &engine) => if !is_open {
                    return false;
                },
            }
            match worker.rng.random_range(0..12) {
                0 => return true,
                1 => sleep(MAX_STALL.mul_f64(worker.rng.random())).await,
                2 => engine.stop(),
                _ => {}
            }
        }
    }

    /// Returns false once the stage has closed.
    async fn send_some(&self, worker: &mut Worker, engine: &EngineRunner) -> bool {
        for _ in 0..worker.rng.random_range(1..=MAX_JOBS_IN_A_ROW) {
            if !worker.next().await {
                return false;
            }
            let is_request = worker.rng.random_ratio(1, 4);
            let needs_tag = worker.rng.random_ratio(1, 3);
            let key = (!is_request && worker.rng.random_bool(0.5)).then_some(2 * worker.process + u64::from(needs_tag));
            let job = Job { number: self.numbers.fetch_add(1, Ordering::SeqCst), needs_tag, key };
            let to = Recipient::service(if needs_tag { format!("{TAG}.{SERVICE}") } else { SERVICE.into() });
            let mail =
                Mail::of(job.number.to_string()).with_ordering_key(key.map(|key| key.to_string()).unwrap_or_default());
            let call = async {
                match is_request {
                    true => drop(engine.request(to, mail, REQUEST_TIMEOUT).await?),
                    false => drop(engine.send(to, mail).await?),
                }
                Ok(Some(Reply::Done))
            };
            worker.record(&self.recorder, if is_request { Call::Request(job) } else { Call::Send(job) }, call).await;
        }
        true
    }
}

impl Workload for Services {
    fn name(&self) -> &'static str {
        "services"
    }

    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { client.topology().by(AUTHOR, "").apply(star(), None).await.map(drop) })
    }

    fn work(self: Arc<Self>, mut worker: Worker) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while self.live(&mut worker).await {
                sleep(MAX_STALL.mul_f64(worker.rng.random::<f64>().powi(3))).await;
            }
        })
    }

    fn conclude(self: Arc<Self>, worker: Worker) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let client = worker.client.clone().with_read(ReadMode::Linearizable);
            let reserve = instance(&client, RESERVE);
            tokio::select! {
                biased;
                ended = reserve.run(handle) => drop(ended?),
                () = wait_for_jobs(&client) => {}
            }
            while worker.record(&self.recorder, Call::ReadLedger, read_ledger(&client)).await.is_none() {}
            Ok(())
        })
    }

    fn verdict(&self) -> Verdict {
        services::check(&self.recorder.history())
    }

    fn histories(&self) -> Vec<&dyn Recorded> {
        vec![&self.recorder]
    }
}
