//! A node inside the process, without a network.
//!
//! It is the same node that `meshstore serve` runs, with the same log and files, but it is alone: it is its own quorum, and it
//! opens no port. Calls go directly to the handlers, not through gRPC. The data directory can later be served by
//! `meshstore serve`, and the other way round, as long as the cluster has a single node.

use std::{future, io, path::Path, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use meshstore_api::{Error, error::Fault};
use meshstore_node::{Faults, Node, Parts, Running, start};
use meshstore_platform::{
    Environment, Net,
    config::{Config, Flags},
    net::{Io, Listener},
};
use tokio::{sync::watch, time::timeout};

use super::storage::{Backend, Store};

/// The configuration of an embedded node. It can elect itself quickly, since there are no other nodes to wait for, and needs
/// only a short log, since there are no followers that could lag. The addresses are recorded in the Raft membership, in case
/// the directory is served later; nothing listens on them.
const CONFIG: &str = r#"
[cluster]
name = "embedded"
[storage]
reserve_mib = 64
[raft]
heartbeat_ms = 50
election_min_ms = 110
election_max_ms = 150
keep_entries = 1000
segment_mib = 8
[[node]]
id = 1
client = "127.0.0.1:7401"
peer = "127.0.0.1:7501"
http = "127.0.0.1:7601"
"#;

/// How long the node may take to become the leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// One node inside this process. Clones are handles on the same node. It stops when the last handle is dropped, or at
/// [`close`](Self::close).
///
/// ```no_run
/// use std::sync::Arc;
///
/// use meshstore::{
///     backends::Embedded,
///     contract::{Storage, Value},
/// };
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Embedded::open("data".as_ref()).await?;
/// let storage: Arc<dyn Storage> = Arc::new(node.clone());
/// storage.set("greeting", Value::json("hello")?, "notes".into()).await?;
/// node.close().await?;
/// # Ok(())
/// # }
/// ```
pub type Embedded = Store<EmbeddedNode>;

/// The node of an [`Embedded`].
#[derive(Clone)]
pub struct EmbeddedNode(Arc<RunningNode>);

struct RunningNode {
    node: Node,
    /// Stops the node when `true` is sent, or when this is dropped.
    stop: watch::Sender<bool>,
    /// The result of the shutdown; `None` while the node is running.
    stopped: watch::Receiver<Option<Result<(), Fault>>>,
}

impl Embedded {
    /// Starts a single-node cluster on a data directory, which is created if it does not exist. The node uses the current
    /// runtime and threads of its own.
    ///
    /// Errors: another process has the directory open; it belongs to another node or to a cluster with several nodes; it is
    /// damaged or not writable.
    pub async fn open(directory: &Path) -> Result<Self, Fault> {
        let flags = Flags { data_dir: Some(directory.into()), ..Flags::default() };
        let config = Config::parse(CONFIG, Path::new("(embedded)"), &flags);
        let config = config.map_err(|error| Fault::bug(format!("the built-in configuration is invalid: {error}")))?;
        Self::start(config).await
    }

    /// Like [`open`](Self::open), with a configuration, which must contain a single node. Its addresses and TLS settings are
    /// ignored.
    ///
    /// Errors: as for `open`; also if the configuration contains several nodes.
    pub async fn start(config: Config) -> Result<Self, Fault> {
        let nodes = config.cluster.nodes.len();
        if nodes != 1 || !config.join.is_empty() {
            let reason =
                format!("an embedded node runs alone, but this configuration has {nodes} nodes or joins a cluster");
            return Err(Fault::new(reason));
        }
        let environment = Environment { net: Arc::new(NoNetwork), ..Environment::real() };
        let faults = Faults::default();
        let parts =
            Parts { environment, observer: None, faults: faults.clone(), calls: Box::new(|_| Default::default()) };
        let audit_rules = config.cluster.audit;
        let running = start(parts, config).await?;
        let node = running.node.clone();
        let (stop, stop_requested) = watch::channel(false);
        let (report_stop, stopped) = watch::channel(None);
        tokio::spawn(async move {
            report_stop.send_replace(Some(run_until_stopped(running, stop_requested, faults).await));
        });
        // From here on the node stops when this is dropped, also if the caller cancels the start.
        let embedded = Self::from_backend(EmbeddedNode(Arc::new(RunningNode { node: node.clone(), stop, stopped })));
        if let Err(fault) = check_sole_member(&node).await {
            embedded.close().await?;
            return Err(fault);
        }
        meshstore_server::start_leader_jobs(&node, audit_rules);
        Ok(embedded)
    }

    /// Finishes the calls in progress, stops the node and closes its files. Later calls fail.
    ///
    /// Errors: the fault that had stopped the node before, if there was one.
    pub async fn close(&self) -> Result<(), Fault> {
        self.transactions.end_all();
        self.backend.0.stop.send_replace(true);
        let mut stopped = self.backend.0.stopped.clone();
        match stopped.wait_for(Option::is_some).await {
            Ok(result) => result.clone().unwrap_or(Ok(())),
            Err(_) => Err(Fault::new("the runtime of the node ended before the node did")),
        }
    }
}

/// Checks that the node is the only member of its cluster, and waits until it is the leader.
async fn check_sole_member(node: &Node) -> Result<(), Fault> {
    let failed = |error: Error| Fault::new(format!("the node cannot become leader: {error}"));
    let timed_out = |_| Fault::new(format!("the node has not become leader within {} s", ELECTION_TIMEOUT.as_secs()));
    let members = timeout(ELECTION_TIMEOUT, node.member_ids()).await.map_err(timed_out)?.map_err(failed)?;
    let others: Vec<u64> = members.into_iter().filter(|id| *id != node.id()).collect();
    if !others.is_empty() {
        return Err(Fault::new(format!(
            "this directory belongs to a cluster that has other nodes ({others:?}), and an embedded node runs alone: \
             run it together with them (`meshstore serve`), or remove them from the cluster first"
        )));
    }
    timeout(ELECTION_TIMEOUT, node.can_be_read()).await.map_err(timed_out)?.map_err(failed)
}

async fn run_until_stopped(
    running: Running,
    mut stop_requested: watch::Receiver<bool>,
    faults: Faults,
) -> Result<(), Fault> {
    let fault = tokio::select! {
        fault = faults.wait() => Some(fault),
        // An error means that the last handle was dropped.
        _ = stop_requested.wait_for(|stop_requested| *stop_requested) => None,
    };
    let stopped = running.stop().await;
    fault.map_or(stopped, Err)
}

impl Backend for EmbeddedNode {
    type Core = Node;
    type Handle = Box<Node>;

    fn core(&self) -> &Node {
        &self.0.node
    }

    fn handle(&self) -> Box<Node> {
        Box::new(self.0.node.clone())
    }

    fn is_durable(&self) -> bool {
        true
    }
}

/// A network that reaches no other node and accepts no connections.
struct NoNetwork;

impl Net for NoNetwork {
    fn listen<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(future::ready(Ok(Box::new(IdleListener) as Box<dyn Listener>)))
    }

    fn connect<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(future::ready(Err(no_network())))
    }
}

/// A listener to which nobody connects.
struct IdleListener;

impl Listener for IdleListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Io>> {
        Box::pin(future::pending())
    }

    fn local_address(&self) -> io::Result<std::net::SocketAddr> {
        Err(no_network())
    }
}

fn no_network() -> io::Error {
    io::Error::new(io::ErrorKind::NetworkUnreachable, "an embedded node has no network")
}
