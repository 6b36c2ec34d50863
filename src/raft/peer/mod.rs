//! The gRPC service that the other nodes of the cluster call. The calling side is [`crate::network`].
//!
//! Every call has passed the identity check ([`check`]) when it gets here. A handler decodes the request, hands it to
//! openraft, and encodes the response. A node whose Raft has stopped returns `UNAVAILABLE`, after which the caller
//! retries.

mod append;
pub mod check;
mod group;
mod node_interface;
pub mod receive;
pub mod report;
mod unformed;

use std::{collections::BTreeMap, future::Future, sync::Arc};

pub use check::{Caller, IdentityLayer, Process};
use futures_util::{StreamExt, TryStreamExt, stream::BoxStream};
pub use group::Group;
use meshstore_api::{
    limits,
    proto::v1::{
        AdoptRequest, AdoptResponse, AppendRequest, AppendResponse, FetchSnapshotRequest, FollowsRequest,
        FollowsResponse, Frame, IdentifyRequest, IdentifyResponse, JoinRequest, JoinResponse, ReadIndexRequest,
        ReadIndexResponse, SnapshotChunk, StateHashRequest, StateHashResponse,
        peer_server::{Peer, PeerServer},
    },
};
use meshstore_platform::{Clock, Environment, Executor};
use meshstore_store::codec::DecodeError;
pub use node_interface::{
    Admission, Adopt, Joined, Newcomer, NodeInfo, ProposalSink, ReadIndexSource, SnapshotProvider, SnapshotResult,
};
use openraft::errors::Fatal;
pub use receive::{SnapshotReceiver, SnapshotSink};
use tokio::sync::{Semaphore, watch};
use tonic::{Request, Response, Status, Streaming};
pub use unformed::Unformed;

use crate::{
    monitor::{freshness::Freshness, space::Space},
    network::{
        attempts::Attempts,
        black_hole::{FORWARD_FAILED, PADDING},
        identity::{Identity, from_hex, hex},
        snapshot::served,
    },
    types::{Member, NodeId, TypeConfig, Vote, position_of},
    wire::{self, Append, Appended, Installed, SnapshotMeta, Transfer, Transferred, VoteRequest, VoteResponse},
};

/// How many snapshots may be sent concurrently to peers that fetch one.
const MAX_CONCURRENT_FETCHES: usize = 2;

/// Where a node listens.
#[derive(Default)]
pub struct Addresses {
    /// For other nodes, as `host:port`.
    pub peer: String,
    /// For clients, as `host:port`.
    pub client: String,
    /// `None` if it serves no console.
    pub console_url: Option<String>,
}

/// The Raft operations that the service depends on. Implemented for openraft ([`Group`]), for a node without a cluster
/// ([`Unformed`]), and by tests.
pub trait Consensus: Send + Sync + 'static {
    /// What snapshots are received into.
    type Receiver: SnapshotReceiver;

    /// Appends entries, or handles a heartbeat.
    fn append(&self, request: Append) -> impl Future<Output = Result<Appended, Fatal<TypeConfig>>> + Send;
    /// Appends a stream of requests in order, several at a time. The responses end after the first request that is not
    /// accepted.
    fn append_all(
        &self,
        requests: BoxStream<'static, Append>,
    ) -> BoxStream<'static, Result<Appended, Fatal<TypeConfig>>>;
    /// Handles a request for a vote.
    fn vote(&self, request: VoteRequest) -> impl Future<Output = Result<VoteResponse, Fatal<TypeConfig>>> + Send;
    /// Handles a pre-vote: says how this node would vote, without changing its state.
    fn pre_vote(&self, request: VoteRequest) -> impl Future<Output = Result<VoteResponse, Fatal<TypeConfig>>> + Send;
    /// Handles a leadership transfer, to this node or to another.
    fn transfer(&self, request: Transfer) -> impl Future<Output = Result<Transferred, Fatal<TypeConfig>>> + Send;
    /// Where a snapshot is received.
    fn receiver(&self) -> &Self::Receiver;
    /// Installs a snapshot that was received completely.
    fn install(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        data: <Self::Receiver as SnapshotReceiver>::Data,
    ) -> impl Future<Output = Result<Installed, Fatal<TypeConfig>>> + Send;
}

/// The `Peer` service of one node. Cheap to clone.
pub struct PeerService<C> {
    parts: Arc<PeerParts<C>>,
    executor: Arc<dyn Executor>,
    clock: Arc<dyn Clock>,
    /// Has one permit, so that one snapshot is received at a time.
    receive_permits: Arc<Semaphore>,
    /// Attempts to receive a snapshot.
    receive_attempts: Arc<Attempts>,
    /// Permits for sending snapshots to peers that have asked for one.
    fetch_permits: Arc<Semaphore>,
}

/// The dependencies of a [`PeerService`].
pub struct PeerParts<C> {
    /// This node's identity.
    pub identity: Identity,
    /// Raft.
    pub consensus: C,
    /// What the node knows of itself and of the other members.
    pub standing: Arc<dyn NodeInfo>,
    /// The data directory, which remembers the cluster.
    pub directory: Arc<dyn Adopt>,
    /// The leader's read index.
    pub reads: Arc<dyn ReadIndexSource>,
    /// Snapshots for peers that fetch one.
    pub snapshots: Arc<dyn SnapshotProvider>,
    /// The age of this node's data.
    pub freshness: Arc<Freshness>,
    /// The disk space of the nodes.
    pub space: Arc<Space>,
    /// Decides on new members.
    pub admission: Arc<dyn Admission>,
    /// Proposes transactions for other nodes.
    pub scribe: Arc<dyn ProposalSink>,
    /// The configured addresses.
    pub addresses: Addresses,
    /// Becomes true when the listener is closed: then streams end.
    pub closed: watch::Receiver<bool>,
}

impl<C: Consensus> PeerService<C> {
    /// The service of this node.
    pub fn new(environment: &Environment, parts: PeerParts<C>) -> Self {
        let receive_permits = Arc::new(Semaphore::new(1));
        let fetch_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_FETCHES));
        let receive_attempts = Arc::default();
        Self {
            parts: Arc::new(parts),
            executor: environment.executor.clone(),
            clock: Arc::clone(&environment.clock),
            receive_permits,
            receive_attempts,
            fetch_permits,
        }
    }

    /// Wraps the service in a gRPC server. The listener must have an [`IdentityLayer`].
    pub fn into_server(self) -> PeerServer<Self> {
        PeerServer::new(self).max_decoding_message_size(limits::PEER_DECODE_BYTES)
    }
}

#[tonic::async_trait]
#[deny(clippy::missing_trait_methods, reason = "a default method would refuse the call")]
impl<C: Consensus> Peer for PeerService<C> {
    async fn identify(&self, _: Request<IdentifyRequest>) -> Result<Response<IdentifyResponse>, Status> {
        let PeerParts { identity, standing, addresses, .. } = &*self.parts;
        let directories =
            |by_node: BTreeMap<NodeId, u128>| by_node.into_iter().map(|(node, id)| (node, hex(id))).collect();
        let mut response = Response::new(IdentifyResponse {
            node_id: identity.node(),
            directory: hex(identity.directory()),
            cluster: identity.cluster().map(hex).unwrap_or_default(),
            empty: standing.is_empty(),
            members: directories(standing.members()),
            removed: directories(standing.removed()),
            peer_address: addresses.peer.clone(),
            client_address: addresses.client.clone(),
            console_url: addresses.console_url.clone().unwrap_or_default(),
            version: env!("CARGO_PKG_VERSION").into(),
            feature_level: standing.feature_level(),
            process: identity.process(),
            last_log_index: standing.last_log_index(),
        });
        let report = report::Report { wall_ms: Some(self.clock.wall_ms()), levels: standing.member_levels() };
        report.write(response.metadata_mut());
        Ok(response)
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let caller = request.extensions().get::<Caller>().copied();
        let Process(process) = request.extensions().get().copied().unwrap_or_default();
        let JoinRequest { node_id, directory, peer_address, client_address, learner } = request.into_inner();
        let directory =
            from_hex(&directory).ok_or_else(|| Status::invalid_argument("directory must be 32 hex digits"))?;
        if caller != Some(Caller { node: node_id, directory }) {
            return Err(Status::permission_denied("a node can join only itself, with its own id"));
        }
        let member = Member { peer_address, client_address, directory };
        let joined = self.parts.admission.join(Newcomer { node: node_id, member, learner, process }).await;
        Ok(Response::new(match joined? {
            Joined::Cluster(cluster) => JoinResponse { cluster: hex(cluster), ..JoinResponse::default() },
            Joined::AskAt(address) => JoinResponse { leader_peer_address: address, ..JoinResponse::default() },
            Joined::IsCopyOf(address) => JoinResponse { runs_at: address, ..JoinResponse::default() },
        }))
    }

    async fn adopt(&self, request: Request<AdoptRequest>) -> Result<Response<AdoptResponse>, Status> {
        let AdoptRequest { cluster, initialiser } = request.into_inner();
        let cluster = from_hex(&cluster).ok_or_else(|| Status::invalid_argument("cluster must be 32 hex digits"))?;
        let PeerParts { identity, standing, directory, .. } = &*self.parts;
        let node = identity.node();
        if identity.cluster().is_none() && !standing.is_empty() {
            return Err(Status::failed_precondition(format!(
                "node {node} is not empty, and cannot join a new cluster"
            )));
        }
        let actual = directory.adopt(cluster).map_err(|fault| {
            tracing::error!(%fault, "cannot join a cluster");
            Status::internal(format!("node {node} cannot save its cluster: {fault}"))
        })?;
        if actual != cluster {
            let text = format!("node {node} already belongs to cluster {}, not {}", hex(actual), hex(cluster));
            return Err(Status::failed_precondition(text));
        }
        tracing::info!(cluster = hex(cluster), initialiser, "joined the cluster");
        Ok(Response::new(AdoptResponse {}))
    }

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let (append, meta) = self.parts.decode_append(request.into_inner())?;
        let response = self.parts.consensus.append(append).await.map_err(|fatal| self.parts.stopped_status(&fatal))?;
        Ok(Response::new(self.parts.append_response(&response, meta)))
    }

    type ReplicateStream = BoxStream<'static, Result<AppendResponse, Status>>;

    async fn replicate(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        Ok(Response::new(self.parts.append_responses(request)))
    }

    async fn vote(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let Frame { envelope, call } = request.into_inner();
        let request = wire::open_vote(&envelope).map_err(malformed)?;
        let response = self.parts.consensus.vote(request).await.map_err(|fatal| self.parts.stopped_status(&fatal))?;
        Ok(Response::new(Frame { envelope: wire::voted(&response), call }))
    }

    async fn pre_vote(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let Frame { envelope, call } = request.into_inner();
        let request = wire::open_vote(&envelope).map_err(malformed)?;
        let response =
            self.parts.consensus.pre_vote(request).await.map_err(|fatal| self.parts.stopped_status(&fatal))?;
        Ok(Response::new(Frame { envelope: wire::voted(&response), call }))
    }

    async fn transfer_leader(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let Frame { envelope, call } = request.into_inner();
        let request = wire::open_transfer(&envelope).map_err(malformed)?;
        // A transfer request without a last log id comes only from a stalled leader.
        if request.last_log_id().is_none() && !self.parts.standing.is_fit_to_lead() {
            let node = self.parts.identity.node();
            return Err(Status::unavailable(format!("node {node} is slow to sync or apply its log, too")));
        }
        let response =
            self.parts.consensus.transfer(request).await.map_err(|fatal| self.parts.stopped_status(&fatal))?;
        Ok(Response::new(Frame { envelope: wire::transferred(&response), call }))
    }

    async fn install_snapshot(&self, request: Request<Streaming<SnapshotChunk>>) -> Result<Response<Frame>, Status> {
        let Ok(permit) = self.receive_permits.clone().try_acquire_owned() else {
            return Err(Status::unavailable("another snapshot is being received"));
        };
        let consensus = &self.parts.consensus;
        let receiver = consensus.receiver();
        let executor = self.executor.as_ref();
        let (head, data) = receive::receive(request, receiver, executor, permit, &self.receive_attempts).await?;
        let response =
            consensus.install(head.vote, head.meta, data).await.map_err(|fatal| self.parts.stopped_status(&fatal))?;
        Ok(Response::new(Frame { envelope: wire::installed(&response), call: head.transfer }))
    }

    async fn write(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let Frame { envelope, call } = request.into_inner();
        // Not reported as an invalid argument, since the caller would then drop the transaction instead of retrying.
        let damaged = |error| Status::unavailable(format!("the transaction was damaged in transit: {error}"));
        self.parts.scribe.write(wire::open_write(&envelope).map_err(damaged)?).await?;
        Ok(Response::new(Frame { envelope: wire::written(), call }))
    }

    type FetchSnapshotStream = BoxStream<'static, Result<SnapshotChunk, Status>>;

    async fn fetch_snapshot(
        &self,
        request: Request<FetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let Ok(permit) = self.fetch_permits.clone().try_acquire_owned() else {
            return Err(Status::unavailable("other nodes are fetching snapshots"));
        };
        let caller = request.extensions().get::<Caller>().map(|caller| caller.node);
        let (meta, reader) =
            self.parts.snapshots.newest(request.into_inner().least_index).await.map_err(Status::unavailable)?;
        let position = meta.last_log_id.map(position_of).unwrap_or_default();
        tracing::warn!(caller, %position, "sending a snapshot to a peer that has lost its state");
        let chunks = served(wire::fetched(0, &meta), reader, self.executor.as_ref());
        Ok(Response::new(Box::pin(chunks.inspect(move |_| {
            // The permit is released with the stream.
            let _ = &permit;
        }))))
    }

    async fn state_hash(&self, request: Request<StateHashRequest>) -> Result<Response<StateHashResponse>, Status> {
        let StateHashRequest { index } = request.into_inner();
        let hash = self.parts.standing.state_hash(index).map(hex).unwrap_or_default();
        let crc32c = wire::state_hash_sum(index, &hash);
        Ok(Response::new(StateHashResponse { hash, crc32c }))
    }

    async fn follows(&self, request: Request<FollowsRequest>) -> Result<Response<FollowsResponse>, Status> {
        if request.metadata().contains_key(FORWARD_FAILED) {
            self.parts.standing.note_forward_failure();
        }
        let mut response = Response::new(self.parts.follows_response(request.get_ref()));
        if let Some(padding) = request.metadata().get(PADDING) {
            response.metadata_mut().insert(PADDING, padding.clone());
        }
        Ok(response)
    }

    type KeepsFollowingStream = BoxStream<'static, Result<FollowsResponse, Status>>;

    async fn keeps_following(
        &self,
        request: Request<Streaming<FollowsRequest>>,
    ) -> Result<Response<Self::KeepsFollowingStream>, Status> {
        let parts = Arc::clone(&self.parts);
        Ok(Response::new(
            self.parts.checked_messages(request).map_ok(move |request| parts.follows_response(&request)).boxed(),
        ))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        let call = request.into_inner().call;
        match self.parts.reads.read_index().await {
            Ok(index) => {
                Ok(Response::new(ReadIndexResponse { index, call, crc32c: wire::read_index_sum(index, call) }))
            }
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}

fn malformed(error: DecodeError) -> Status {
    Status::invalid_argument(format!("malformed request: {error}"))
}

#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs, clippy::unwrap_used, reason = "it is for tests")]
pub mod testing;
