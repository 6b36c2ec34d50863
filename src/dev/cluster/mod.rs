//! The supervisor: starts and stops a cluster, and serves requests about it.
//!
//! Requests run concurrently, so that `heal` never waits for an `add` that is blocked by a partition. Each request
//! changes the [`State`] under a single lock, releases it, and then waits until the nodes report that the change has
//! taken effect.

mod chaos;
mod commands;
mod faults;
mod members;
mod selection;
mod state;
mod status;

use std::{
    net::Ipv4Addr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_platform::{Clock as _, clock::RealClock};
use tokio::{
    net::TcpListener,
    sync::{Notify, broadcast, oneshot},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::state::State;
use crate::{Error, Event, Options, Reply, Request, Result, Status, control, directory::Directory, layout::Layout};

/// How long nodes have to start, stop, join, or catch up.
const NODE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a waiting request polls the state. Polling is needed because no task is woken when a process exits.
const WAIT_INTERVAL: Duration = Duration::from_millis(5);
/// How often the nodes are polled between requests.
const IDLE_INTERVAL: Duration = Duration::from_millis(50);

/// A running cluster. Dropping it kills the nodes, and deletes temporary data.
pub struct Cluster {
    supervisor: Arc<Supervisor>,
    /// Stops the control server when dropped.
    server_shutdown: Option<oneshot::Sender<()>>,
    server: JoinSet<()>,
    is_persistent: bool,
    _directory: Directory,
}

pub(crate) struct Supervisor {
    pub(crate) key: String,
    url: String,
    binary: PathBuf,
    layout: Layout,
    state: Mutex<State>,
    stop_requested: Notify,
}

/// The result of a request: a description, and the nodes affected.
#[derive(Default)]
struct Outcome {
    description: String,
    nodes: Vec<u64>,
}

impl Cluster {
    /// Starts the nodes, and waits until all are ready. Requests from other processes are served only after that.
    pub async fn start(options: &Options) -> Result<Self> {
        let no_port = |error| Error::Failed(format!("cannot listen at 127.0.0.1: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(no_port)?;
        let url = format!("http://{}", listener.local_addr().map_err(no_port)?);
        let key = format!("{:032x}", RealClock.random());
        let directory = Directory::open(options.data.as_deref(), &url, &key)?;
        let mut claims = Vec::new();
        let layout = Layout::open(&directory.path, options, &mut claims)?;
        let state = Mutex::new(State::new(layout.members()?, claims));
        let binary = options.binary.clone();
        let supervisor = Arc::new(Supervisor { key, url, binary, layout, state, stop_requested: Notify::new() });
        let (server_shutdown, stopped) = oneshot::channel();
        let mut cluster = Self {
            supervisor: Arc::clone(&supervisor),
            server_shutdown: Some(server_shutdown),
            server: JoinSet::new(),
            is_persistent: options.data.is_some(),
            _directory: directory,
        };
        supervisor.start_cluster(options).await?;
        tokio::spawn(Arc::clone(&supervisor).poll_nodes());
        cluster.server.spawn(control::serve(listener, supervisor, async { drop(stopped.await) }));
        Ok(cluster)
    }

    /// Executes a request, and waits until it has taken effect.
    pub async fn ask(&self, request: Request) -> Result<Reply> {
        Arc::clone(&self.supervisor).handle(request).await
    }

    /// The current status of the cluster.
    pub fn status(&self) -> Status {
        self.supervisor.status()
    }

    /// Removes all events except problems from the timeline, and sets its clock to `now`.
    pub fn restart_timeline(&self, now: Duration) {
        self.supervisor.state().restart_timeline(now);
    }

    /// Subscribes to future timeline events.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.supervisor.state().events.subscribe()
    }

    /// Sets the environment variables that point a program at the cluster.
    pub fn connect(&self, program: &mut std::process::Command) {
        self.supervisor.connect(program);
    }

    /// Waits for [`Request::Stop`].
    pub async fn stop_requested(&self) {
        self.supervisor.stop_requested.notified().await;
    }

    /// Stops the cluster. If its data is persistent, the nodes are first shut down gracefully with SIGTERM.
    pub async fn stop(mut self) {
        self.server_shutdown = None;
        self.supervisor.state().begin_stop();
        if self.is_persistent {
            let ids = self.supervisor.state().ids();
            self.supervisor.terminate(&ids).await;
        }
        // Gives the control server time to respond to the stop request.
        let _ = timeout(Duration::from_secs(1), self.server.join_next()).await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let mut state = self.supervisor.state();
        state.begin_stop();
        let ids = state.ids();
        state.kill(&ids);
    }
}

impl Supervisor {
    pub(crate) async fn handle(self: Arc<Self>, request: Request) -> Result<Reply> {
        let Outcome { description, nodes } = match request {
            Request::Status => Outcome::default(),
            Request::Leader => {
                let id = self.leader().await?;
                Outcome { description: format!("node {id} leads"), nodes: vec![id] }
            }
            Request::Inject(fault) => self.inject(&fault).await?,
            Request::Resume { nodes } => self.resume(&nodes).await?,
            Request::Heal => {
                self.end_chaos().await;
                self.heal().await?
            }
            Request::Chaos { seed, faults, outage_ms } => self.begin_chaos(seed, faults, outage_ms)?,
            Request::Add { id } => self.add(id).await?,
            Request::Remove { node } => self.remove(&node).await?,
            Request::Stop => {
                self.stop_requested.notify_one();
                Outcome { description: "the cluster has stopped".into(), nodes: self.state().ids() }
            }
        };
        Ok(Reply { done: description, nodes, status: self.status() })
    }

    async fn start_cluster(&self, options: &Options) -> Result<()> {
        let ids = self.state().ids();
        let is_new = !ids.iter().any(|id| self.layout.has_data(*id));
        self.issue_certificates(&ids).await?;
        if let Some(backup) = &options.backup {
            self.restore(backup).await?;
        }
        self.start_nodes(&ids)?;
        let mut starting = ids;
        while let Err(error) = self.wait_until_ready(&starting).await {
            // An existing cluster starts without a broken node, which can then be replaced.
            let healthy: Vec<u64> = starting.iter().copied().filter(|id| self.state().reaches_majority(*id)).collect();
            if is_new || healthy.is_empty() || healthy == starting {
                return Err(error);
            }
            starting = healthy;
        }
        if options.backup.is_some() {
            for _ in 1..options.size() {
                self.add(None).await?;
            }
        }
        for mesh in &options.meshes {
            self.apply("mesh", mesh).await?;
        }
        for manifest in &options.manifests {
            self.apply("broker", manifest).await?;
        }
        Ok(())
    }

    /// Keeps the timeline current between requests: each call of [`Self::state`] observes the nodes.
    async fn poll_nodes(self: Arc<Self>) {
        while !self.state().is_stopping {
            sleep(IDLE_INTERVAL).await;
        }
    }

    /// Locks the state, and brings it up to date with the nodes.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.observe(&self.layout);
        state
    }

    /// Polls until `check` returns `Some`; `None` if `limit` passes first.
    async fn wait_for<T>(&self, limit: Duration, check: impl Fn(&State) -> Option<T>) -> Option<T> {
        let deadline = Instant::now() + limit;
        loop {
            let found = check(&self.state());
            if found.is_some() || Instant::now() > deadline {
                return found;
            }
            sleep(WAIT_INTERVAL).await;
        }
    }

    /// Waits until these nodes are ready, and follow the same leader. Errors: one has exited, or the wait timed out.
    async fn wait_until_ready(&self, ids: &[u64]) -> Result<()> {
        let outcome = self.wait_for(NODE_TIMEOUT, |state| match state.first_crash(ids) {
            Some(crash) => Some(Err(Error::Failed(crash))),
            None => state.not_ready(ids).is_empty().then_some(Ok(())),
        });
        outcome.await.unwrap_or_else(|| {
            let not_ready = selection::format_nodes(&self.state().not_ready(ids));
            let logs = self.layout.directory.display();
            Err(Error::Failed(format!(
                "not ready after {} s: {not_ready}; see the logs in {logs}, which stay only with --data",
                NODE_TIMEOUT.as_secs()
            )))
        })
    }
}
