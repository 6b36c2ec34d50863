//! Assembles and runs a node: runtimes, listeners, signals, graceful shutdown.
//!
//! A call comes in through one of the [`edges`], passes the [`middleware`], and reaches one of the [`services`], which run it with
//! [`execution`]. Imports run downwards only: `edges`, `services`, `middleware`, [`protocol`], [`backup`], `execution`.
//!
//! Raft and the connections between peers have a runtime of their own, so that heavy load from clients does not delay heartbeats.
//! Everything else runs on the caller's runtime.

// Futures of background work nest more than 128 deep.
#![recursion_limit = "256"]

pub mod backup;
pub mod edges;
pub mod execution;
pub mod middleware;
pub mod protocol;
pub mod services;
mod standby;
mod supervisor;

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use meshstore_api::{error::Fault, model::audit::Rules};
use meshstore_core::sweep::{Step, SweepContext};
use meshstore_domain::{
    audit::{Chain, seal::Seals},
    documents, kv, mesh,
    presence::{
        degradation::Degradation,
        upkeep::{ReuseLinks, Upkeep},
    },
    topology,
};
use meshstore_etcd::dns;
use meshstore_node::{Faults, Node, Running};
use meshstore_platform::{
    Environment,
    config::Config,
    net, os,
    sabotage::Bug,
    security::{Callers, Security},
};
use meshstore_raft::{
    consensus::Leadership,
    state_machine::Observer,
    types::{Member, NodeId},
};
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
    task::{JoinHandle, JoinSet},
};
use tonic::service::Routes;
use tower::Layer as _;

pub use self::supervisor::WhenReady;
use crate::{
    backup::{Archives, Backups, DocumentExpiry, Schedule, start_age_marks},
    edges::{
        Api,
        console::Console,
        grpc::{self, Grpc},
        http::Http,
        listener, multiplex,
        web::{Origins, Web},
    },
    execution::{audit::Trail, permissions::Authority, searches::Searches, transactions::Transactions},
    middleware::{
        Middleware,
        authenticate::Authenticate,
        authorise::Authorise,
        call_metrics::{CallMetrics, Recorder},
        drop_answers::DropsAnswer,
        forward::{self, Forwarder, LeaderView},
        identity_audit::IdentityAudit,
        load_limits::LoadLimits,
        logins::Logins,
    },
    protocol::methods::HEALTH_PREFIX,
    services::documents::query_stats::QueryStats,
};

/// How long open calls may continue after the node was told to stop.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a runtime keeps a thread that has no work. Each blocking call moves a worker to another thread, and the allocator
/// cannot reuse the old thread's memory until that thread exits.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_millis(50);

/// Hooks through which `meshstore dev` and tests observe and control a node, in addition to its environment. A
/// production node has none.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Hooks {
    /// Observes applied entries, and may delay applying them.
    pub observer: Option<Arc<dyn Observer>>,
    /// Called after each client write to decide whether its response is dropped.
    pub drops_answer: Option<DropsAnswer>,
    /// The URL of the supervisor, which the console's fault-injection buttons call.
    pub supervisor_url: Option<String>,
}

/// Runs a node until it is told to stop (SIGTERM, SIGINT) or is broken. `when_ready` is called when the node is ready for the first
/// time. After a fault that [`asks_for_rebuild`](Fault::asks_for_rebuild), the caller should run the node again in a new process.
pub fn run(environment: Environment, config: Config, hooks: Hooks, when_ready: WhenReady) -> Result<(), Fault> {
    net::raise_file_limit();
    // Only a node that runs in its own process detects the machine's memory, so simulations do not depend on it.
    let config = config.with_detected_memory(os::memory_limit());
    let runtime = |name: &str, threads: usize| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(name)
            .on_thread_start(meshstore_platform::executor::mark_node_thread)
            .thread_keep_alive(IDLE_THREAD_TIMEOUT)
            .enable_all()
            .build()
            .map_err(|error| Fault::new(format!("cannot start the {name} threads: {error}")))
    };
    let raft = runtime("raft", 2)?;
    let clients = runtime("clients", std::thread::available_parallelism().map_or(2, usize::from))?;
    if config.cluster.raft.election_min >= 5 * standby::MAX_DELAY {
        clients.spawn(standby::supervise(raft.handle().clone()));
    }
    let http = Http::new();
    clients.spawn(supervisor::report(http.readiness(), raft.handle().clone(), when_ready));
    let stop = async {
        stop_signal().await;
        supervisor::notify_stopping();
    };
    let result = clients.block_on(serve_with(http, environment, config, hooks, raft.handle().clone(), stop));
    clients.shutdown_timeout(Duration::from_secs(1));
    raft.shutdown_timeout(Duration::from_secs(1));
    result
}

async fn stop_signal() {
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
    serve_with(Http::new(), environment, config, Hooks { observer, ..Hooks::default() }, raft, stop).await
}

async fn serve_with(
    http: Http,
    environment: Environment,
    config: Config,
    hooks: Hooks,
    raft: Handle,
    stop: impl Future<Output = ()>,
) -> Result<(), Fault> {
    let (keep_serving, stop_requested) = oneshot::channel();
    let mut serving = serve_boxed(http, environment, config, hooks, raft, stop_requested);
    tokio::select! {
        biased;
        () = stop => drop(keep_serving),
        result = &mut serving => return result,
    }
    serving.await
}

/// Not generic and boxed, so that the server is compiled here, and not again in each crate that starts one.
fn serve_boxed(
    http: Http,
    environment: Environment,
    config: Config,
    hooks: Hooks,
    raft: Handle,
    stop: oneshot::Receiver<()>,
) -> BoxFuture<'static, Result<(), Fault>> {
    Box::pin(serve_until(http, environment, config, hooks, raft, stop))
}

async fn serve_until(
    http: Http,
    environment: Environment,
    mut config: Config,
    hooks: Hooks,
    raft: Handle,
    mut stop: oneshot::Receiver<()>,
) -> Result<(), Fault> {
    let memory = config.fit_to_memory();
    let faults = Faults::default();
    let networks = Arc::new(Networks::open(&environment, &config)?);
    let backups = Backups::default();
    let schedule = Schedule::new(&environment, &config, backups.clone())?;
    // These tasks are cancelled when this function returns.
    let mut background = JoinSet::new();
    if let Some(security) = networks.security.clone() {
        background.spawn(security.watch());
    }
    let http = http.listen(&networks.http, &config.node.http.to_string()).await?;
    let transactions = Transactions::default();
    let trail = Trail::new(config.cluster.audit);
    let archives = Archives::new(&environment, &config)?;
    let queries = QueryStats::new(environment.clock.wall_ms(), config.log.slow_call);
    let insight = services::insight::InsightState { queries, archives: archives.clone() };
    let state = services::ServiceState {
        transactions: transactions.clone(),
        mailbox_owners: services::MailboxOwners::default(),
        trail: trail.clone(),
        insight,
        backups: backups.clone(),
        searches: Searches::default(),
        console_url: config.console_url(&config.node),
        etcd: services::etcd::EtcdState::new(&config),
    };
    let load_limits = LoadLimits::with_memory(config.cluster.limits.calls_per_principal, config.memory_bytes);
    let calls = Arc::new(CallMetrics::new(config.log.slow_call, load_limits));
    let forwarded = forwarded_calls(state.clone(), Arc::clone(&networks), Arc::clone(calls.load_limits()));
    let parts = meshstore_node::Parts {
        environment: networks.peers.clone(),
        observer: hooks.observer,
        faults: faults.clone(),
        calls: Box::new(forwarded),
    };
    let starting = raft.spawn(meshstore_node::start_with(parts, config.clone(), memory, http.waiting()));
    let client_address = config.node.client.to_string();
    let authenticate = Authenticate::new(networks.security.clone());
    let web = Web::new(Origins(config.origins.clone()), authenticate, Arc::clone(calls.load_limits()));
    let refusing = edges::waiting::refuse_calls(&networks.clients, &client_address, web, http.waiting().subscribe());
    let running = tokio::select! {
        started = starting => started.map_err(|error| Fault::new(format!("starting panicked: {error}")))??,
        _ = &mut stop => return Ok(()),
        never = refusing => match never {},
    };
    // Only now is the data directory known to be this node's.
    if let Some(security) = networks.security.clone() {
        background.spawn(security.follow_issuers(config.data_dir.clone()));
    }
    start_leader_jobs(&running.node, config.cluster.audit);
    let publish = match config.dns_zone.clone() {
        Some(zone) => Upkeep::of_services(move |view, meshes| dns::reconcile(view, meshes, Some(&zone))),
        // An earlier leader may have had a zone.
        None => Upkeep::once(|view, meshes| dns::reconcile(view, meshes, None)),
    };
    running.node.spawn_sweep("DNS records of services", publish);
    if let Some(schedule) = schedule {
        schedule.remove_trial_directories();
        background.spawn(running.node.clone().run_job("scheduled backups", schedule));
    }
    if config.retires {
        let expiry = DocumentExpiry { archives, audited: config.cluster.audit };
        background.spawn(running.node.clone().run_job("retention of documents", expiry.into_job(&running.node)));
    }
    background.spawn(services::erasure::run(running.node.clone()));
    running.node.spawn_sweep("samples of the sizes of collections", documents::collection::growth::sweep);
    background.spawn(transactions.run(running.node.clone()));
    background.spawn(trail.clone().run(running.node.clone()));
    let (drain, drained) = watch::channel(false);
    let (clients, api) =
        serve_clients(&networks, &config, &running.node, &calls, state, hooks.drops_answer, drained).await?;
    let secret = environment.clock.random();
    let load_limits = Arc::clone(calls.load_limits());
    let console = Console::new(&config, api, load_limits, networks.security.clone(), secret, hooks.supervisor_url)?;
    let console = Arc::new(console);
    background.spawn(Arc::clone(&console).follow_members(running.node.clone()));
    http.set_serving(&running.node, edges::http::MetricSources { calls, backups }, Some(console));
    let fault = tokio::select! {
        fault = faults.wait() => Some(fault),
        _ = &mut stop => None,
    };
    http.set_stopping();
    if let Some(fault) = fault.filter(|fault| !fault.asks_for_rebuild()) {
        // A broken node stops without responding, writing or handing over leadership. The others elect a new leader.
        return Err(fault);
    }
    shut_down(running, trail, raft, drain, clients).await
}

/// Returns a factory that, given the started node, builds the services for calls that other nodes forward.
fn forwarded_calls(
    state: services::ServiceState,
    networks: Arc<Networks>,
    load_limits: Arc<LoadLimits>,
) -> impl Fn(&Node) -> Routes {
    move |node| {
        grpc::forwarded_routes(&Arc::new(node.clone()), state.clone(), Some(networks.authority(node)), &load_limits)
    }
}

/// Registers the background jobs of the layers, which run while the node is the leader.
pub fn start_leader_jobs(node: &Node, audited: Rules) {
    let marks = start_age_marks(node);
    node.spawn_sweep("rollback of unconfirmed changes", roll_back_overdue);
    node.spawn_sweep("reclaim of large messages", mesh::large::Reclaim::default());
    node.spawn_sweep("retention of messages", mesh::retention::Trim::with_marks(marks.clone()));
    node.spawn_sweep("listing of messages", mesh::message::CompleteIndexes::default());
    node.spawn_sweep("expiry of messages", mesh::mailbox::Expire::default());
    if !Bug::NeverUnblocked.is_on() {
        node.spawn_sweep("unblocking of messages", mesh::mailbox::Unblock::default());
    }
    node.spawn_sweep("reclaim of publications", mesh::mailbox::topics::ReclaimPublications::default());
    node.spawn_sweep("queueing of stored messages", mesh::mailbox::backfill::Backfill);
    node.spawn_sweep("unfinished moves of mail", mesh::mailbox::moves::sweep);
    node.spawn_sweep("suspensions of removed nodes", mesh::mailbox::suspension::EndSuspensions::default());
    node.spawn_sweep("trimming of discards", mesh::mailbox::discarded::TrimDiscards);
    node.spawn_sweep("upkeep of meshes", Upkeep::of_meshes());
    node.spawn_sweep("degraded instances", Degradation::new(services::ObservedConsumers(node.clone())));
    let log_clock = node.clone();
    node.spawn_sweep("reuse of damped links", ReuseLinks(move || log_clock.log_time_ms()));
    node.spawn_sweep("building of indexes", kv::index::build::Build::default());
    node.spawn_sweep("building of indexes of documents", documents::index::Build::default());
    node.spawn_sweep("migrations of collections", documents::migration::Migrate::default());
    node.spawn_sweep("trimming of histories", meshstore_domain::history::Trim::with_marks(marks.clone()));
    node.spawn_result_sweep();
    node.spawn_sweep("erasure", meshstore_domain::erasure::Erase::with_marks(marks.clone()));
    node.spawn_sweep("seals of audited changes", Seals::with_marks(Chain::Changes, audited, marks.clone()));
    node.spawn_sweep("seals of audited reads", Seals::with_marks(Chain::Reads, audited, marks));
}

/// The sweep that rolls back the changes of a topology that were not confirmed in time.
fn roll_back_overdue(context: &SweepContext<'_>) -> meshstore_api::Result<Step> {
    const PAUSE_MS: u64 = 500;
    let view = (context.view)()?;
    let Some(rollback) = topology::confirm::overdue(&view)? else { return Ok(Step::Rest(PAUSE_MS)) };
    tracing::info!("rolling back a change of a topology that was not confirmed");
    let write = meshstore_domain::presence::end_before(&view, &rollback)?.unwrap_or(rollback);
    Ok(write.into())
}

async fn shut_down(
    running: Running,
    trail: Trail,
    raft: Handle,
    drain: watch::Sender<bool>,
    clients: JoinHandle<()>,
) -> Result<(), Fault> {
    // Leadership is transferred first, so that new calls are forwarded to the next leader.
    running.hand_over().await;
    // Watches never end by themselves. Their clients resume them on other nodes.
    running.node.watches().close();
    drain.send_replace(true);
    if tokio::time::timeout(DRAIN_TIMEOUT, clients).await.is_err() {
        tracing::warn!("some calls were still running when the node stopped");
    }
    trail.finish(&running.node).await;
    raft.spawn(running.stop()).await.map_err(|error| Fault::new(format!("stopping panicked: {error}")))?
}

/// The environment of each listener, with TLS around its network if configured.
struct Networks {
    security: Option<Arc<Security>>,
    /// Checks what callers may do. Created once there is a node.
    authority: OnceLock<Arc<Authority>>,
    clients: Environment,
    peers: Environment,
    http: Environment,
}

impl Networks {
    fn open(environment: &Environment, config: &Config) -> Result<Self, Fault> {
        let plain = || environment.clone();
        let Some(security) = Security::from_config(config, &environment.clock)? else {
            return Ok(Self {
                security: None,
                authority: OnceLock::new(),
                clients: plain(),
                peers: plain(),
                http: plain(),
            });
        };
        let is_https = config.tls.as_ref().is_some_and(|tls| tls.http);
        let with_tls = |callers| Environment { net: security.net(&environment.net, callers), ..plain() };
        Ok(Self {
            clients: with_tls(Callers::Clients),
            peers: with_tls(Callers::Peers),
            http: if is_https { with_tls(Callers::Watchers) } else { plain() },
            security: Some(security),
            authority: OnceLock::new(),
        })
    }

    fn authority(&self, node: &Node) -> Arc<Authority> {
        let new = if self.security.is_some() { Authority::new } else { Authority::without_tls };
        Arc::clone(self.authority.get_or_init(|| Arc::new(new(node.clone()))))
    }
}

/// Listens for clients. Returns the task that serves them, and the API (middleware and services) for the console to
/// share.
async fn serve_clients(
    networks: &Networks,
    config: &Config,
    node: &Node,
    calls: &Arc<CallMetrics>,
    state: services::ServiceState,
    drops_answer: Option<DropsAnswer>,
    mut drain: watch::Receiver<bool>,
) -> Result<(JoinHandle<()>, Api), Fault> {
    let address = config.node.client.to_string();
    let listener = networks.clients.net.listen(&address).await;
    let listener = listener.map_err(|error| Fault::new(format!("cannot listen for clients on {address}: {error}")))?;
    let (health, update_health) = grpc::health::service(node.clone());
    let logins = Logins::new(node.clone(), config.etcd.token_ttl_ms);
    let audit = IdentityAudit::new(node.clone(), state.trail.clone());
    let authenticate = Authenticate::new(networks.security.clone()).with_logins(logins).with_audit(audit);
    let forwarder = Forwarder { leadership: Arc::new(NodeLeadership(node.clone())), peers: Arc::clone(node.network()) };
    let authorise = Authorise::new(Some(networks.authority(node)));
    let mut middleware = Middleware {
        metrics: Some(Recorder { calls: Arc::clone(calls), clock: Arc::clone(&networks.clients.clock) }),
        authenticate: Some(authenticate.clone()),
        authorise: authorise.clone(),
        load_limits: Arc::clone(calls.load_limits()),
        transactions: state.transactions.clone(),
        forwarder: Some(Arc::new(forwarder)),
        drops_answer: drops_answer.clone(),
        handlers: services::handlers(&Arc::new(node.clone()), state.clone(), authorise),
    };
    // The services that follow cannot be called from within a multiplexed stream.
    let inner_middleware = Arc::new(middleware.clone());
    multiplex::register(&mut middleware.handlers, Arc::clone(&inner_middleware), drain.clone());
    grpc::reflection::register(&mut middleware.handlers);
    middleware.handlers.service(HEALTH_PREFIX, health);
    let etcd = edges::etcd::Edge::new(node, state.etcd, inner_middleware, authenticate.clone(), drain.clone());
    let web = Web::new(Origins(config.origins.clone()), authenticate.clone(), Arc::clone(calls.load_limits()));
    let mut api = Api::new(web.layer(Grpc(Arc::new(middleware))));
    if config.tls.as_ref().is_some_and(|tls| !tls.jwt.is_empty()) {
        api = fetching_missing_keys(api, authenticate);
    }
    // Without TLS nobody has to authenticate.
    let max_unauthenticated = if networks.security.is_some() { listener::unauthenticated_limit() } else { usize::MAX };
    let stop = async move {
        // A dropped sender means that the node has ended, too.
        let _ = drain.wait_for(|drain| *drain).await;
    };
    let options = listener::Options { max_unauthenticated, can_hang_up: drops_answer.is_some() };
    let server = listener::serve(listener, Api::new(etcd.layer(api.clone())), options, stop);
    tracing::info!(%address, tls = networks.security.is_some(), "serving clients");
    let serving = tokio::spawn(async move {
        tokio::select! {
            () = server => {}
            () = update_health => {}
        }
    });
    Ok((serving, api))
}

/// Delays a call whose JWT is signed with an unknown key until the node has tried to fetch that key from the issuer.
fn fetching_missing_keys(api: Api, authenticate: Authenticate) -> Api {
    Api::new(tower::service_fn(move |request: ::http::Request<tonic::body::Body>| {
        let api = api.clone();
        let authenticate = authenticate.clone();
        async move {
            authenticate.fetch_missing_key(request.headers()).await;
            tower::ServiceExt::oneshot(api, request).await
        }
    }))
}

/// Gives the forwarder the current leader.
struct NodeLeadership(Node);

impl forward::Leadership for NodeLeadership {
    fn others(&self) -> BTreeMap<NodeId, Member> {
        self.0.other_members()
    }

    fn leader(&self) -> LeaderView {
        match self.0.leadership() {
            Leadership::Me { .. } => LeaderView::Me,
            Leadership::Other { id, member } => LeaderView::Other { id, member },
            Leadership::Unknown => LeaderView::Unknown,
        }
    }
}
