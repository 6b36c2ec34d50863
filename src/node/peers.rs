//! The listener for other nodes, with the middleware that checks their identity, and the node's side of the peer
//! service's traits.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use meshstore_api::{
    error::{Cause, Error, Fault, Result as ApiResult},
    limits,
    model::{Position, transaction::Transaction},
};
use meshstore_platform::{Environment, net};
use meshstore_raft::{
    consensus::Leadership,
    monitor::{freshness::Freshness, space::Space},
    network::{Peers, member_addresses::ProcessRefusal},
    peer::{
        Addresses, Admission, Caller, Group, IdentityLayer, Joined, Newcomer, NodeInfo, PeerParts, PeerService,
        Process, ProposalSink, ReadIndexSource, SnapshotProvider, SnapshotResult, Unformed,
    },
    state_machine::{Machine, snapshot::Receiver},
    types::{Member, NodeId},
};
use tokio::{sync::watch, task::JoinHandle, time::Instant};
use tonic::{service::Routes, transport::Server};

use crate::{INTERNAL_TIMEOUT, Node, Shared, identity::Directory, lifecycle::fault::Faults};

/// A silent peer connection is probed this often.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// How long a flush may take while a peer waits for it.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// A running peer listener.
pub(crate) struct PeerListener {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl PeerListener {
    /// Serves these routes to peers that pass the identity check. `stop` is signalled when the listener is closed.
    pub(crate) async fn start(
        environment: &Environment,
        address: &str,
        identity_layer: IdentityLayer,
        routes: Routes,
        stop: watch::Sender<bool>,
        faults: Faults,
    ) -> Result<Self, Fault> {
        let listener = environment.net.listen(address).await;
        let listener =
            listener.map_err(|error| Fault::new(format!("cannot listen for peers on {address}: {error}")))?;
        let mut stopped = stop.subscribe();
        let server = Server::builder()
            .http2_keepalive_interval(Some(KEEP_ALIVE))
            .http2_keepalive_timeout(Some(KEEP_ALIVE))
            .initial_stream_window_size(Some(1 << 20))
            .initial_connection_window_size(Some(8 << 20))
            // A follower forwards the calls of all its clients on one connection, which their timeouts must not close.
            .http2_max_pending_accept_reset_streams(Some(usize::MAX))
            .layer(identity_layer)
            .add_routes(routes)
            .serve_with_incoming_shutdown(net::incoming(listener), async move {
                // A dropped sender means that the node is gone.
                let _ = stopped.wait_for(|stop| *stop).await;
            });
        let task = tokio::spawn(async move {
            if let Err(error) = server.await {
                faults.report(Fault::new(format!("the peer listener failed: {error}")));
            }
        });
        Ok(Self { stop, task })
    }

    /// Closes the listener. Does not wait for connections to end, since peers keep them open.
    pub(crate) async fn stop(self) {
        self.stop.send_replace(true);
        self.task.abort();
        // The error says that the task was cancelled.
        let _ = self.task.await;
    }
}

/// The `NodeInfo` of a new directory, which is empty and knows no members.
struct EmptyNodeInfo;

impl NodeInfo for EmptyNodeInfo {
    fn is_empty(&self) -> bool {
        true
    }

    fn members(&self) -> BTreeMap<NodeId, u128> {
        BTreeMap::new()
    }
}

/// The `NodeInfo` of a running node.
struct RunningNodeInfo(Arc<Shared>);

impl NodeInfo for RunningNodeInfo {
    fn is_empty(&self) -> bool {
        let Shared { log, machine, .. } = &*self.0;
        log.last().is_none() && log.vote().is_none() && machine.progress().borrow().position.index == 0
    }

    fn members(&self) -> BTreeMap<NodeId, u128> {
        self.0.consensus.directories()
    }

    fn last_log_index(&self) -> u64 {
        self.0.log.last().map_or(0, |last| last.index)
    }

    fn follows(&self, term: u64, leader: NodeId) -> bool {
        self.0.log.vote().is_some_and(|vote| (vote.term, vote.node) == (term, leader))
    }

    fn is_fit_to_lead(&self) -> bool {
        self.0.watchdog.is_fit_to_lead()
    }

    fn note_forward_failure(&self) {
        self.0.watchdog.note_forward_failure();
    }

    fn member_levels(&self) -> BTreeMap<u128, u32> {
        let levels = self.0.directory.member_levels();
        self.members().into_values().filter_map(|directory| Some((directory, levels.get(directory)?))).collect()
    }

    fn state_hash(&self, index: u64) -> Option<u128> {
        self.0.machine.checks().noted(index)
    }

    fn is_process_of(&self, Caller { node, directory }: Caller, Process(process): Process) -> bool {
        self.0.network.is_process_of(node, directory, process)
    }

    fn find_process(
        &self,
        Caller { node, directory }: Caller,
        Process(process): Process,
    ) -> BoxFuture<'_, Result<(), ProcessRefusal>> {
        Box::pin(self.0.network.find_process(node, directory, process))
    }

    fn directory_of(&self, node: NodeId) -> Option<u128> {
        self.0.consensus.directory_of(node)
    }

    fn removed(&self) -> BTreeMap<NodeId, u128> {
        (*self.0.membership.removed()).clone()
    }

    fn is_removed(&self, node: NodeId, directory: u128) -> bool {
        self.0.membership.removed().get(&node) == Some(&directory)
    }
}

/// Serves followers' ReadIndex calls on the leader. They share rounds with the leader's own reads.
struct LeaderReads(Node);

impl ReadIndexSource for LeaderReads {
    fn read_index(&self) -> BoxFuture<'_, ApiResult<u64, Error>> {
        Box::pin(async move {
            let Self(node) = self;
            match node.leadership() {
                Leadership::Me { .. } => {
                    node.reach_floor(Instant::now() + INTERNAL_TIMEOUT).await?;
                    node.shared.read_index.get().await
                }
                _ => Err(Error::unavailable(Cause::NotLeader, "this node is not the leader")),
            }
        })
    }
}

/// The identity layer and the peer service of a directory that belongs to no cluster yet.
pub(crate) fn bootstrap_service(
    environment: &Environment,
    directory: &Arc<Directory>,
    freshness: &Arc<Freshness>,
    addresses: Addresses,
    closed: watch::Receiver<bool>,
) -> (IdentityLayer, Routes) {
    let identity = directory.identity();
    let node_info: Arc<dyn NodeInfo> = Arc::new(EmptyNodeInfo);
    let parts = PeerParts {
        identity: identity.clone(),
        consensus: Unformed,
        standing: Arc::clone(&node_info),
        directory: Arc::clone(directory) as _,
        reads: Arc::new(NoCluster),
        snapshots: Arc::new(NoCluster),
        freshness: Arc::clone(freshness),
        space: Arc::new(Space::new(Arc::clone(&environment.clock), directory.path())),
        admission: Arc::new(NoCluster),
        scribe: Arc::new(NoCluster),
        addresses,
        closed,
    };
    let service = PeerService::new(environment, parts).into_server();
    (IdentityLayer::new(identity, node_info), Routes::new(service))
}

/// Refuses every peer call that needs a cluster, while this node belongs to none.
struct NoCluster;

impl ReadIndexSource for NoCluster {
    fn read_index(&self) -> BoxFuture<'_, ApiResult<u64, Error>> {
        let reason = "this node belongs to no cluster yet";
        Box::pin(async move { Err(Error::unavailable(Cause::Starting, reason)) })
    }
}

impl Admission for NoCluster {
    fn join(&self, _: Newcomer) -> BoxFuture<'_, ApiResult<Joined>> {
        let reason = "this node belongs to no cluster yet";
        Box::pin(async move { Err(Error::unavailable(Cause::Starting, reason)) })
    }
}

impl ProposalSink for NoCluster {
    fn write(&self, _: Transaction) -> BoxFuture<'_, ApiResult<()>> {
        let reason = "this node belongs to no cluster yet";
        Box::pin(async move { Err(Error::unavailable(Cause::Starting, reason)) })
    }
}

impl SnapshotProvider for NoCluster {
    fn newest(&self, _: u64) -> BoxFuture<'_, SnapshotResult> {
        Box::pin(async { Err("this node belongs to no cluster yet".into()) })
    }
}

/// The newest files here, as a snapshot for a peer.
struct OwnSnapshots(Machine);

impl SnapshotProvider for OwnSnapshots {
    fn newest(&self, min_index: u64) -> BoxFuture<'_, SnapshotResult> {
        Box::pin(async move {
            flush_up_to(&self.0, min_index).await?;
            self.0.own_snapshot().map_err(|fault| fault.to_string())
        })
    }
}

/// Waits until all entries up to an index are flushed, and starts a flush if necessary. Errors: the reason, worded to follow a
/// node's name, such as "is stopping".
pub(crate) async fn flush_up_to(machine: &Machine, index: u64) -> std::result::Result<(), String> {
    let mut flushed = machine.store().flushed();
    let reaches = |position: &Option<Position>| position.is_some_and(|position| position.index >= index);
    if !reaches(&flushed.borrow()) {
        let applied = machine.progress().borrow().position;
        if applied.index < index {
            return Err(format!("has applied {applied} only"));
        }
        machine.freeze_now();
        let flushed = tokio::time::timeout(FLUSH_TIMEOUT, flushed.wait_for(reaches)).await;
        flushed.map_err(|_| "is still flushing")?.map_err(|_| "is stopping")?;
    }
    Ok(())
}

/// The identity layer and the peer service of a running node; `calls` are the client services, for the calls that other
/// nodes forward.
pub(crate) fn running_service(
    node: &Node,
    calls: Routes,
    addresses: Addresses,
    closed: watch::Receiver<bool>,
) -> (IdentityLayer, Routes) {
    let shared = &node.shared;
    let peers = &node.shared.network;
    let identity = shared.directory.identity();
    let node_info: Arc<dyn NodeInfo> = Arc::new(RunningNodeInfo(Arc::clone(shared)));
    let faults = shared.faults.clone();
    let receiver = Receiver::new(shared.machine.store().clone(), Arc::new(move |fault| faults.report(fault)));
    let parts = PeerParts {
        identity: identity.clone(),
        consensus: Group::new(shared.consensus.raft().clone(), receiver, shared.consensus.hold()),
        standing: Arc::clone(&node_info),
        directory: Arc::clone(&shared.directory) as _,
        snapshots: Arc::new(OwnSnapshots(shared.machine.clone())),
        reads: Arc::new(LeaderReads(node.clone())),
        freshness: Arc::clone(peers.freshness()),
        space: Arc::clone(peers.space()),
        admission: Arc::new(node.clone()),
        scribe: Arc::new(node.clone()),
        addresses,
        closed,
    };
    let service = PeerService::new(&shared.environment, parts).into_server();
    let service = service.max_encoding_message_size(limits::PEER_DECODE_BYTES);
    (IdentityLayer::new(identity, node_info), calls.add_service(service))
}

/// Requests read indexes from the leader over the peer network.
pub(crate) struct PeerReadIndexClient {
    pub(crate) peers: Arc<Peers>,
    pub(crate) timeout: Duration,
}

impl crate::read::read_index::ReadIndexClient for PeerReadIndexClient {
    fn read_index(&self, leader: NodeId, member: Member) -> BoxFuture<'static, ApiResult<u64>> {
        let peers = Arc::clone(&self.peers);
        let timeout = self.timeout;
        Box::pin(async move { peers.read_index(leader, &member, timeout).await })
    }
}
