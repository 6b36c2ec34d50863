//! Runs many engines at once. Each has its own client, holds a presence, waits on its mailbox, and at every interval
//! reports four links and sends a message to a neighbour. The reported latencies vary enough to be stored. The leader
//! is killed halfway through.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Result, bail};
use meshstore::{
    Client,
    client::{
        Engine,
        presence::Link,
        topology::{JoinPolicy, MeshChange, NodeChange, NodeSpec, RouteChange, RouteSpec, Spec},
    },
};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep},
};

use crate::{
    Shared, load, processes, report,
    systems::{Kind, System},
};

pub const MESH: &str = "bench";
/// The nodes form a ring, and each has routes to the nodes this many positions ahead.
const STRIDES: [u32; 2] = [1, 45];
const INTERVAL: Duration = Duration::from_secs(10);

/// The load.
#[derive(Debug, clap::Args)]
pub struct Engines {
    /// Number of engines
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(100..))]
    engines: u32,
    /// Duration of the run, once all have joined
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
}

#[derive(Default)]
struct Counts {
    reports: AtomicU64,
    sent: AtomicU64,
    acknowledged: AtomicU64,
    failed_calls: AtomicU64,
    lost_presences: AtomicU64,
}

pub fn name(number: u32) -> String {
    format!("node-{number:05}")
}

pub fn ring(size: u32) -> Spec {
    let node = |number| {
        let change = NodeChange { ip_address: Some("192.0.2.1".into()), ..NodeChange::default() };
        NodeSpec { name: name(number), region: None, change }
    };
    let route = |number, stride| RouteSpec {
        source: name(number),
        target: name((number + stride) % size),
        change: RouteChange { bidirectional: Some(true), ..RouteChange::default() },
    };
    Spec {
        mesh: MESH.into(),
        mesh_change: MeshChange { join: Some(JoinPolicy::Closed), ..MeshChange::default() },
        nodes: (0..size).map(node).collect(),
        routes: (0..size).flat_map(|number| STRIDES.map(|stride| route(number, stride))).collect(),
        ..Spec::default()
    }
}

pub async fn run(shared: &Shared, plan: &Engines) -> Result<()> {
    // Each engine connects to every node.
    processes::allow_most_files()?;
    let home = shared.home()?;
    let mut system = System::start(Kind::Stream, shared, home.path()).await?;
    let admin = Client::builder().endpoints(system.endpoints()).deadline(Duration::from_secs(60)).connect().await?;
    admin.topology().apply(ring(plan.engines), None).await?;
    let counts = Arc::new(Counts::default());
    let mut engines = JoinSet::new();
    let mut starts = interval(INTERVAL / plan.engines);
    for number in 0..plan.engines {
        starts.tick().await;
        let engine = Client::connect(system.endpoints()).await?.engine(MESH, name(number)).join().await?;
        let peers = STRIDES.iter().flat_map(|stride| [number + stride, number + plan.engines - stride]);
        let peers = peers.map(|peer| name(peer % plan.engines)).collect();
        engines.spawn(work(engine, peers, Arc::clone(&counts)));
    }
    let tokens = async || -> Result<Vec<u64>> {
        Ok(admin.topology().graph(MESH).await?.presences.values().map(|presence| presence.token).collect())
    };
    let joined = tokens().await?;
    eprintln!("{} engines are present", joined.len());

    let half = Duration::from_secs(plan.minutes * 30);
    let before = system.usage().await?;
    sleep(half).await;
    let first_half = system.usage().await?.since(&before);
    let leader = admin.cluster().status(false).await?.leader_id;
    eprintln!("node {leader}, the leader, is killed");
    system.crash(leader, Duration::from_secs(10)).await?;
    sleep(half).await;
    let peak_bytes = first_half.peak_bytes.max(system.usage().await?.peak_bytes);
    let present = tokens().await?;
    let deaths = plan.engines as usize - joined.iter().filter(|token| present.contains(token)).count();
    let lost = counts.lost_presences.load(Relaxed);

    let text = format!(
        "# Engines\n\n`{}`\n\n{}\n\n{} engines for {} minutes, each with its own client. The leader is killed halfway through.\n\n\
         | | |\n|---|---:|\n\
         | presences expired by the store | {deaths} |\n\
         | presences reported as lost by their engine | {lost} |\n\
         | reports of four links | {} |\n\
         | messages sent; acknowledged | {}; {} |\n\
         | failed requests | {} |\n\
         | peak memory of a node, MiB | {} |\n\
         | CPU cores used by the three nodes in the first half | {:.2} |\n",
        report::command(),
        report::machine(),
        plan.engines,
        plan.minutes,
        counts.reports.load(Relaxed),
        counts.sent.load(Relaxed),
        counts.acknowledged.load(Relaxed),
        counts.failed_calls.load(Relaxed),
        peak_bytes >> 20,
        first_half.server_cpu.as_secs_f64() / half.as_secs_f64(),
    );
    fs::create_dir_all(&shared.out)?;
    fs::write(shared.out.join("engines.md"), &text)?;
    eprint!("{text}");
    if deaths > 0 || lost > 0 {
        bail!("engines that were alive have lost their presence");
    }
    Ok(())
}

async fn work(engine: Engine, peers: Vec<String>, counts: Arc<Counts>) {
    static NEXT_MESSAGE: AtomicU64 = AtomicU64::new(0);
    let count = |succeeded: bool, counter: &AtomicU64| {
        if succeeded { counter } else { &counts.failed_calls }.fetch_add(1, Relaxed);
    };
    let consume = async {
        while let Ok(Some(delivery)) = engine.receive().await {
            count(delivery.ack().await.is_ok(), &counts.acknowledged);
        }
        counts.lost_presences.fetch_add(1, Relaxed);
    };
    let report = async {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        for (round, neighbour) in (0..).zip(peers.iter().cycle()) {
            ticks.tick().await;
            let link = Link::up().latency(Duration::from_millis(5 + 5 * (round % 2)));
            count(engine.presence().report_links(peers.iter().map(|peer| (peer, link))).await.is_ok(), &counts.reports);
            let content = load::value(NEXT_MESSAGE.fetch_add(1, Relaxed), 256);
            count(engine.send(neighbour, content).await.is_ok(), &counts.sent);
        }
    };
    tokio::select! {
        () = consume => {}
        () = report => {}
    }
}
