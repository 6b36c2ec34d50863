//! Assembles and runs a node: runtimes, listeners, signals, shutdown.
//!
//! Raft and the connections between peers have a runtime of their own, so that heavy load from clients does not delay heartbeats.
//! Everything else runs on the caller's runtime.

// Futures of background work nest more than 128 deep.
#![recursion_limit = "256"]

pub mod backup;
pub mod door;
pub mod edges;
pub mod execution;
#[doc(hidden)]
pub mod operations;
pub mod protocol;
#[doc(hidden)]
pub mod rpc;
pub mod services;
mod supervisor;

use std::{
    future::Future,
    sync::{Arc, OnceLock},
    time::Duration,
};

use meshstore_api::{error::Fault, limits, model::audit::Rules, proto::status::status_from_error};
use meshstore_core::View;
use meshstore_domain::{audit, documents, kv, mesh, topology};
use meshstore_node::{self as node, Faults, Node, Running};
use meshstore_platform::{
    Environment,
    config::Config,
    net,
    security::{Callers, Security},
};
use meshstore_raft::{consensus::Leadership, state_machine::Observer};
use tokio::{
    runtime::Handle,
    sync::watch,
    task::{JoinHandle, JoinSet},
};
use tonic::service::Routes;
use tower::{Layer as _, ServiceBuilder, util::BoxCloneSyncService};

pub use self::supervisor::WhenReady;
use crate::{
    backup::{Archives, Backups, Retirement, Schedule},
    door::{
        authenticate::Authenticate,
        authorise::Authorise,
        call_metrics::{Calls, Count},
        forward::{self, Forward, ForwardLayer, LeaderView},
        load_limits::{Bound, Pressure},
        trace::Trace,
        transaction::Belongs,
    },
    edges::{
        Api,
        console::Console,
        grpc,
        http::Http,
        listener,
        multiplex::{self, direct::Direct},
        web::{Origins, Web},
    },
    execution::{audit::Trail, permissions::Authority, searches::Searches, transactions::Transactions},
    services::{documents::query_stats::Remembered, insight::size_samples},
};

/// How long open calls may continue after the node was told to stop.
const DRAIN: Duration = Duration::from_secs(5);

/// Runs a node until it is told to stop (SIGTERM, SIGINT) or is broken. After a fault that
/// [`asks_for_rebuild`](Fault::asks_for_rebuild), the caller should run the node again in a new process.
pub fn run(config: Config) -> Result<(), Fault> {
    run_in(Environment::real(), config, Box::new(|_| {}))
}

/// The same in any environment. `when_ready` is called when the node is ready for the first time.
pub fn run_in(environment: Environment, config: Config, when_ready: WhenReady) -> Result<(), Fault> {
    net::raise_file_limit();
    let runtime = |name: &str, threads: usize| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(name)
            .enable_all()
            .build()
            .map_err(|error| Fault::new(format!("cannot start the {name} threads: {error}")))
    };
    let raft = runtime("raft", 2)?;
    let clients = runtime("clients", std::thread::available_parallelism().map_or(2, usize::from))?;
    let http = Http::new();
    clients.spawn(supervisor::report(http.readiness(), raft.handle().clone(), when_ready));
    let stop = async {
        told_to_stop().await;
        supervisor::stops();
    };
    let ended = clients.block_on(serve_with(http, environment, config, None, raft.handle().clone(), stop));
    clients.shutdown_timeout(Duration::from_secs(1));
    raft.shutdown_timeout(Duration::from_secs(1));
    ended
}

async fn told_to_stop() {
    use tokio::signal::unix::{SignalKind, signal};
    let terminate = signal(SignalKind::terminate());
    let interrupt = signal(SignalKind::interrupt());
    match (terminate, interrupt) {
        (Ok(mut terminate), Ok(mut interrupt)) => {
            tokio::select! {
                _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
                _ = interrupt.recv() => tracing::info!("SIGINT: stopping"),
            }
        }
        // Without handlers the signals kill the process, which is safe, too.
        _ => std::future::pending().await,
    }
}

/// Runs a node on the current runtime, with Raft and peers on `raft`, until `stop` resolves or the node is broken.
pub async fn serve(
    environment: Environment,
    config: Config,
    observer: Option<Arc<dyn Observer>>,
    raft: Handle,
    stop: impl Future<Output = ()>,
) -> Result<(), Fault> {
    serve_with(Http::new(), environment, config, observer, raft, stop).await
}

async fn serve_with(
    http: Http,
    environment: Environment,
    config: Config,
    observer: Option<Arc<dyn Observer>>,
    raft: Handle,
    stop: impl Future<Output = ()>,
) -> Result<(), Fault> {
    let faults = Faults::default();
    let doors = Arc::new(Doors::open(&environment, &config)?);
    let backups = Backups::default();
    let schedule = Schedule::new(&environment, &config, backups.clone())?;
    // These tasks are cancelled when this function returns.
    let mut watching = JoinSet::new();
    if let Some(security) = doors.security.clone() {
        watching.spawn(security.watch());
    }
    let http = http.listen(&doors.watchers, &config.node.http.to_string()).await?;
    tokio::pin!(stop);
    let transactions = Transactions::default();
    let trail = Trail::new(config.cluster.audit);
    let archives = Archives::new(&environment, &config)?;
    let queries = Remembered::new(environment.clock.wall_ms(), config.log.slow_call);
    let insight = services::insight::Kept { queries, archives: archives.clone() };
    let kept = services::Kept {
        transactions: transactions.clone(),
        trail: trail.clone(),
        insight,
        backups: backups.clone(),
        searches: Searches::default(),
        console_url: config.console_url(&config.node),
        etcd: services::etcd::Kept::new(&config),
    };
    let pressure = Pressure::with_memory(config.cluster.limits.calls_per_principal, config.memory_bytes);
    let calls = Arc::new(Calls::new(config.log.slow_call, pressure));
    let forwarded = forwarded_calls(kept.clone(), Arc::clone(&doors), Arc::clone(calls.pressure()));
    let parts =
        node::Parts { environment: doors.peers.clone(), observer, faults: faults.clone(), calls: Box::new(forwarded) };
    let starting = raft.spawn(node::start(parts, config.clone()));
    let running = tokio::select! {
        started = starting => started.map_err(|error| Fault::new(format!("starting panicked: {error}")))??,
        () = &mut stop => return Ok(()),
    };
    keep_house(&running.node, config.cluster.audit);
    if let Some(schedule) = schedule {
        watching.spawn(schedule.keep(running.node.clone()));
    }
    if config.retires {
        let retirement = Retirement { archives, audited: config.cluster.audit };
        watching.spawn(retirement.keep(running.node.clone()));
    }
    watching.spawn(size_samples::keep(running.node.clone()));
    watching.spawn(transactions.keep(running.node.clone()));
    watching.spawn(trail.clone().keep(running.node.clone()));
    let (drain, drained) = watch::channel(false);
    let (clients, api) = serve_clients(&doors, &config, (&running.node, &calls, kept), drained).await?;
    let console = Arc::new(Console::new(&config, api, doors.security.clone(), environment.clock.random()));
    watching.spawn(Arc::clone(&console).follow_members(running.node.clone()));
    http.serves(&running.node, edges::http::Shown { calls, backups }, console);
    let broken = tokio::select! {
        fault = faults.wait() => Some(fault),
        () = &mut stop => None,
    };
    http.stops();
    if let Some(fault) = broken.filter(|fault| !fault.asks_for_rebuild()) {
        // A broken node stops without answering, writing or handing over leadership. The others elect a new leader.
        return Err(fault);
    }
    shut_down((running, trail), raft, drain, clients).await
}

/// Makes the services for the calls that other nodes forward, once there is a node.
fn forwarded_calls(kept: services::Kept, doors: Arc<Doors>, pressure: Arc<Pressure>) -> impl Fn(&Node) -> Routes {
    move |node| grpc::forwarded_routes_within(&Arc::new(node.clone()), kept.clone(), doors.authority(node), &pressure)
}

/// Registers the background work of the layers, which the node does while it leads.
pub fn keep_house(node: &Node, audited: Rules) {
    let overdue = |view: &View| {
        let back = topology::confirm::overdue(view)?;
        Ok(back.map(|write| (write.guards, write.transaction)))
    };
    node.keep_doing("rollback of unconfirmed changes", Arc::new(overdue));
    node.keep_sweeping("reclaim of large messages", mesh::large::Reclaim::default());
    node.keep_sweeping("retention of messages", mesh::retention::Trim::default());
    node.keep_sweeping("building of indexes", kv::index::build::Build::default());
    node.keep_sweeping("building of indexes of documents", documents::index::Build::default());
    node.keep_sweeping("migrations of collections", documents::migration::Migrate::default());
    node.keep_sweeping("seals of the audit trail", audit::seal::Seals::new(audited));
}

async fn shut_down(
    (running, trail): (Running, Trail),
    raft: Handle,
    drain: watch::Sender<bool>,
    clients: JoinHandle<()>,
) -> Result<(), Fault> {
    // Leadership goes first, so that new calls are forwarded to the next leader.
    running.hand_over().await;
    // Watches have no end of their own. Their clients continue them on other nodes.
    running.node.watches().close();
    drain.send_replace(true);
    if tokio::time::timeout(DRAIN, clients).await.is_err() {
        tracing::warn!("some calls were still running when the node stopped");
    }
    trail.finish(&running.node).await;
    raft.spawn(running.stop()).await.map_err(|error| Fault::new(format!("stopping panicked: {error}")))?
}

/// The environment of each listener, with TLS around its network if configured.
struct Doors {
    security: Option<Arc<Security>>,
    /// Checks what callers may do. Created once there is a node.
    authority: OnceLock<Arc<Authority>>,
    clients: Environment,
    peers: Environment,
    watchers: Environment,
}

impl Doors {
    fn open(environment: &Environment, config: &Config) -> Result<Self, Fault> {
        let plain = || environment.clone();
        let Some(files) = &config.tls else {
            return Ok(Self {
                security: None,
                authority: OnceLock::new(),
                clients: plain(),
                peers: plain(),
                watchers: plain(),
            });
        };
        let security = Security::open(files, config.node.id, &environment.clock)?;
        let over = |callers| Environment { net: security.net(&environment.net, callers), ..plain() };
        Ok(Self {
            clients: over(Callers::Clients),
            peers: over(Callers::Peers),
            watchers: if files.http { over(Callers::Watchers) } else { plain() },
            security: Some(security),
            authority: OnceLock::new(),
        })
    }

    /// `None` if callers are not authenticated; then everybody may do everything.
    fn authority(&self, node: &Node) -> Option<Arc<Authority>> {
        self.security.as_ref()?;
        Some(Arc::clone(self.authority.get_or_init(|| Arc::new(Authority::new(node.clone())))))
    }
}

/// Listens for clients. Returns the task that serves them, and the same checks and services for the console.
async fn serve_clients(
    doors: &Doors,
    config: &Config,
    (node, calls, kept): (&Node, &Arc<Calls>, services::Kept),
    mut drain: watch::Receiver<bool>,
) -> Result<(JoinHandle<()>, Api), Fault> {
    let address = config.node.client.to_string();
    let listener = doors.clients.net.listen(&address).await;
    let listener = listener.map_err(|error| Fault::new(format!("cannot listen for clients on {address}: {error}")))?;
    let (health, keep_health) = grpc::health::service(node.clone());
    let called = services::handlers(&Arc::new(node.clone()), kept.clone());
    let routes = called.clone().routes();
    let count = Count::new(Arc::clone(calls), Arc::clone(&doors.clients.clock));
    // The layers for every call, whether separate or multiplexed.
    let rules = ServiceBuilder::new()
        .layer(Authorise::new(doors.authority(node)))
        .layer(Bound(Arc::clone(calls.pressure())))
        .layer(Trace)
        .layer(Belongs::to(kept.transactions))
        .layer(forwarding(node))
        .into_inner();
    let authenticate = Authenticate::new(doors.security.clone());
    let ruled = rules.layer(Direct::new(called, routes.clone()));
    let handlers = count.layer(ruled.clone());
    let door = BoxCloneSyncService::new(count.layer(authenticate.layer(ruled)));
    let etcd = edges::etcd::Edge::new(node, kept.etcd, door, doors.security.clone(), calls.pressure(), drain.clone());
    let routes = multiplex::with_multiplexed(routes, BoxCloneSyncService::new(handlers), drain.clone());
    let routes = routes.add_service(health);
    let routes = routes.add_service(grpc::reflection::service()?).add_service(grpc::reflection::first_service()?);
    let web = Web::new(Origins(config.origins.clone()), authenticate.clone(), Arc::clone(calls.pressure()));
    let checks = ServiceBuilder::new().layer(web).layer(count).layer(authenticate).layer(rules).into_inner();
    let api = Api::new(checks.layer(routes.prepare()));
    // Without TLS nobody authenticates.
    let most_strangers = if doors.security.is_some() { limits::STRANGERS } else { usize::MAX };
    let stop = async move {
        // A dropped sender means that the node has ended, too.
        let _ = drain.wait_for(|drain| *drain).await;
    };
    let server = listener::serve(listener, Api::new(etcd.layer(api.clone())), most_strangers, stop);
    tracing::info!(%address, tls = doors.security.is_some(), "serving clients");
    let serving = tokio::spawn(async move {
        tokio::select! {
            () = server => {}
            () = keep_health => {}
        }
    });
    Ok((serving, api))
}

fn forwarding(node: &Node) -> ForwardLayer {
    ForwardLayer::new(Forward {
        leadership: Arc::new(Led(node.clone())),
        peers: Arc::clone(node.network()),
        status: status_from_error,
        principal: door::principal_of,
    })
}

/// Tells the forwarding layer who leads.
struct Led(Node);

impl forward::Leadership for Led {
    fn leader(&self) -> LeaderView {
        match self.0.leadership() {
            Leadership::Me { .. } => LeaderView::Me,
            Leadership::Other { id, member } => LeaderView::Other { id, member },
            Leadership::Unknown => LeaderView::Unknown,
        }
    }
}
