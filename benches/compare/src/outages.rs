//! Measures running engines while their store is killed, partitioned from them, or saturated with writes. Also measures
//! request latency.
//!
//! Each engine has its own client, four links and a service, and some follow the graph. `meshstore dev` injects the
//! faults.

use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Result, ensure};
use meshstore::{
    Client,
    client::{
        Delivery,
        mailbox::Recipient,
        run::{EngineOptions, EngineRunner, HandlerError, RunStatus, Service, StopReason},
        topology::{NodeChange, Selector},
    },
    testing::Cluster,
};
use tokio::{
    runtime::Runtime,
    task::{JoinSet, block_in_place},
    time::{Instant, sleep},
};

use crate::{
    Shared,
    engines::{MESH, name, ring},
    load, processes, report,
};

const RECOVERY_TARGET: Duration = Duration::from_secs(30);
const REQUEST_TARGET: f64 = 5.0;
const PATIENCE: Duration = Duration::from_secs(180);
const START_INTERVAL: Duration = Duration::from_millis(10);
const LATENCY_SAMPLES: usize = 2_000;
/// The number of writers that saturate the store, for each size of values.
const WRITERS: [(u64, usize); 2] = [(2_048, 1 << 10), (96, 1 << 20)];
const WRITERS_PER_CLIENT: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Phase {
    Requests,
    Converge,
    Killed,
    CutOff,
    Overload,
}

/// The load.
#[derive(Debug, clap::Args)]
pub struct Outages {
    /// Number of engines
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(100..))]
    engines: u32,
    /// One in this many engines has a cache file, and therefore a copy of the graph and the services
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    engines_per_cache: u32,
    /// Duration of each outage; the overload lasts twice as long
    #[arg(long, default_value_t = 300)]
    seconds: u64,
    /// The phases to run
    #[arg(long, value_delimiter = ',', default_value = "requests,converge,killed,cut-off,overload")]
    only: Vec<Phase>,
}

/// A row of the results table.
struct Finding {
    what: String,
    measured: String,
    is_met: bool,
}

struct Mesh {
    home: PathBuf,
    cluster: Cluster,
    admin: Client,
    engines: Vec<EngineRunner>,
    runs: JoinSet<meshstore::Result<StopReason>>,
}

pub async fn run(shared: &Shared, plan: &Outages) -> Result<()> {
    processes::allow_most_files()?;
    let home = shared.home()?;
    let cluster = Cluster::start_binary(&shared.meshstore, ["--data".into(), home.path().join("cluster")]);
    let admin = cluster.client().with_deadline(PATIENCE);
    admin.topology().apply(ring(plan.engines), None).await?;
    let mut mesh = Mesh { home: home.path().into(), cluster, admin, engines: Vec::new(), runs: JoinSet::new() };
    let outage = Duration::from_secs(plan.seconds);
    let mut text = format!(
        "# Outages\n\n`{}`\n\n{}\n\n{} running engines, each with its own client, and three nodes. One in {} has a cache file.\n\n| | measured | target |\n|---|---|---|\n",
        report::command(),
        report::machine(),
        plan.engines,
        plan.engines_per_cache
    );
    let mut is_met = true;
    for phase in &plan.only {
        mesh.grow_to(if *phase == Phase::Requests { 2 } else { plan.engines }, plan.engines_per_cache).await?;
        let finding = match phase {
            Phase::Requests => mesh.requests().await?,
            Phase::Converge => mesh.converge().await?,
            Phase::Killed => mesh.outage("all nodes are killed", &["kill", "all"], outage).await?,
            Phase::CutOff => mesh.outage("the engines are cut off", &["partition", "clients", "all"], outage).await?,
            Phase::Overload => mesh.overload(2 * outage).await?,
        };
        let line = format!(
            "| {} | {} | {} |\n",
            finding.what,
            finding.measured,
            if finding.is_met { "met" } else { "missed" }
        );
        eprint!("{line}");
        text += &line;
        is_met &= finding.is_met;
    }
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("outages.md"), text)?;
    ensure!(is_met, "a target was missed");
    Ok(())
}

async fn echo(delivery: Delivery) -> Result<(), HandlerError> {
    delivery.reply(delivery.message().content.clone()).await?;
    Ok(())
}

fn service(number: usize) -> String {
    format!("service-{}", number % 100)
}

impl Mesh {
    async fn grow_to(&mut self, count: u32, engines_per_cache: u32) -> Result<()> {
        let endpoints = self.cluster.endpoints();
        for number in self.engines.len()..count as usize {
            let client = Client::builder().endpoints(&endpoints).connect_lazy()?;
            let mut options = EngineOptions::default();
            if (number + 1).is_multiple_of(engines_per_cache as usize) {
                options = options.cache(self.home.join(format!("{number}.graph")));
            }
            let engine = client.engine(MESH, name(number.try_into()?)).runner(options)?;
            engine.advertise(Service::new(service(number)).port(8443))?;
            self.engines.push(engine.clone());
            self.runs.spawn(async move { engine.run(echo).await });
            sleep(START_INTERVAL).await;
        }
        self.wait_until_all_are_present().await
    }

    /// Waits until every engine is connected and the store lists it as present. Fails if an engine has exited.
    async fn wait_until_all_are_present(&mut self) -> Result<()> {
        let began = Instant::now();
        loop {
            let ended = self.runs.try_join_next();
            ensure!(ended.is_none(), "an engine has ended: {ended:?}");
            let lagging = self.engines.iter().map(EngineRunner::status).find(|status| *status != RunStatus::Connected);
            if lagging.is_none() && self.tokens().await?.len() == self.engines.len() {
                return Ok(());
            }
            ensure!(began.elapsed() < PATIENCE, "not all engines are present; one is {lagging:?}");
            sleep(Duration::from_millis(200)).await;
        }
    }

    async fn tokens(&self) -> Result<Vec<u64>> {
        Ok(self.admin.topology().graph(MESH).await?.presences.values().map(|presence| presence.token).collect())
    }

    /// How many of these presences have ended.
    async fn count_ended(&self, before: &[u64]) -> Result<usize> {
        let now = self.tokens().await?;
        Ok(before.iter().filter(|token| !now.contains(token)).count())
    }

    /// Puts and requests alternate, so that noise affects both equally.
    async fn requests(&self) -> Result<Finding> {
        let payload = load::value(0, 256);
        let mut puts = Vec::new();
        let mut requests = Vec::new();
        for _ in 0..LATENCY_SAMPLES {
            let began = Instant::now();
            self.admin.state().put("key", payload.clone()).await?;
            puts.push(began.elapsed().as_secs_f64() * 1e3);
            let began = Instant::now();
            let reply = self.engines[0].request(Recipient::service(service(1)), payload.clone(), PATIENCE).await?;
            requests.push(began.elapsed().as_secs_f64() * 1e3);
            ensure!(reply.content == payload, "a reply differs from its request");
        }
        let [put, request] = [puts, requests].map(|times| report::median(times).unwrap_or(f64::NAN));
        Ok(Finding {
            what: format!("a request to a service, with {} engines running", self.engines.len()),
            measured: format!("median {request:.2} ms, {:.1}× a put ({put:.2} ms)", request / put),
            is_met: request / put <= REQUEST_TARGET,
        })
    }

    /// The time from a change of the topology until all engines have applied it.
    async fn converge(&self) -> Result<Finding> {
        let topology = self.admin.topology();
        let node = topology.node_by_name(&name(0)).await?.value;
        let all = Selector { mesh_id: node.mesh_id.clone(), ..Selector::default() };
        let has_started = topology.wait_until_applied(all.clone(), 0, PATIENCE).await?.converged;
        let began = Instant::now();
        let change = NodeChange { ip_address: Some("10.9.9.9".into()), ..NodeChange::default() };
        topology.modify_node(&node.mesh_id, &node.id, change).await?;
        let has_converged = topology.wait_until_applied(all, 0, PATIENCE).await?.converged;
        Ok(Finding {
            what: "a node's address changes".into(),
            measured: format!("all engines have applied it after {:.1?}", began.elapsed()),
            is_met: has_started && has_converged && began.elapsed() <= RECOVERY_TARGET,
        })
    }

    /// The time to recover includes the start of the nodes, and their election.
    async fn outage(&mut self, what: &str, fault: &[&str], duration: Duration) -> Result<Finding> {
        let before = self.tokens().await?;
        block_in_place(|| self.cluster.run(fault.iter().copied()));
        sleep(duration).await;
        ensure!(
            self.engines.iter().all(|engine| engine.status() != RunStatus::Connected),
            "an engine has not noticed the outage"
        );
        let healed_at = Instant::now();
        block_in_place(|| self.cluster.heal());
        self.wait_until_all_are_present().await?;
        let recovery = healed_at.elapsed();
        let rejoined = self.count_ended(&before).await?;
        Ok(Finding {
            what: format!("{what} for {duration:?}"),
            measured: format!("no engine ended; all were present after {recovery:.1?}, {rejoined} by rejoining"),
            is_met: recovery <= RECOVERY_TARGET,
        })
    }

    async fn overload(&mut self, duration: Duration) -> Result<Finding> {
        let before = self.tokens().await?;
        let written_bytes = Arc::new(AtomicU64::new(0));
        let failures = Arc::new(AtomicU64::new(0));
        // The writers stand for another program, so they get their own runtime. On the engines' threads, they would
        // delay lease renewals before those are even sent.
        let runtime = Runtime::new()?;
        let entered = runtime.enter();
        let mut writers = JoinSet::new();
        for (count, bytes) in WRITERS {
            let clients: Vec<Client> = (0..count.div_ceil(WRITERS_PER_CLIENT)).map(|_| self.cluster.client()).collect();
            for (number, client) in (0..count).zip(clients.iter().cycle()) {
                let state = client.state();
                let value = load::value(number, bytes);
                let written_bytes = Arc::clone(&written_bytes);
                let failures = Arc::clone(&failures);
                writers.spawn(async move {
                    loop {
                        match state.put(&format!("{bytes}/{number}"), value.clone()).await {
                            Ok(_) => written_bytes.fetch_add(bytes as u64, Relaxed),
                            Err(_) => failures.fetch_add(1, Relaxed),
                        };
                    }
                });
            }
        }
        drop(entered);
        sleep(duration).await;
        let what = format!("{} writers of 1 KiB and 1 MiB for {duration:?}", writers.len());
        writers.shutdown().await;
        runtime.shutdown_background();
        self.wait_until_all_are_present().await?;
        let deaths = self.count_ended(&before).await?;
        let rate = processes::mib(written_bytes.load(Relaxed)) / duration.as_secs_f64();
        let measured = format!(
            "{deaths} presences ended; {rate:.0} MiB/s were written, and {} puts failed",
            failures.load(Relaxed)
        );
        Ok(Finding { what, measured, is_met: deaths == 0 })
    }
}
