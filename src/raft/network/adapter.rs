//! The network adapter through which openraft reaches other nodes.
//!
//! Every failure becomes `Unreachable` (openraft waits a moment, then tries again) or `Timeout`. What exactly went wrong
//! makes no difference: the node may come back, so openraft has to try again.

use std::{
    collections::BTreeMap,
    fmt,
    future::{Future, ready},
    io,
    marker::PhantomData,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, future::BoxFuture};
use meshstore_api::proto::v1::{AppendRequest, AppendResponse, Frame, Pulse};
use meshstore_platform::{Environment, Executor};
use meshstore_store::codec::DecodeError;
use openraft::{
    RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption},
    raft::AppendResult,
};
use tokio::time::Instant;
use tonic::{Response, Status};

use super::{
    link::Link,
    peers::{InstallGuard, Lane, LinkClient, Peers, status_text},
    pipeline::{self, AppendOutcomes},
    snapshot::{Outgoing, STALL_TIMEOUT, SnapshotSource},
};
use crate::{
    consensus::runtime::MIN_RPC_TIMEOUT,
    log::Log,
    monitor::followers::Followers,
    types::{LogId, Member, NodeId, TypeConfig, Vote},
    wire::{self, Append, Appended, Installed, Snapshot, Transfer, Transferred, VoteRequest, VoteResponse},
};

pub(super) type Result<T, E = RPCError<TypeConfig>> = std::result::Result<T, E>;

/// How long an append with entries may make no progress. The follower must sync them, and TCP may have to send them again.
const ENTRIES_TIMEOUT: Duration = Duration::from_secs(3);
/// After an append with entries, replication to a learner pauses for this multiple of the append's duration, so that a
/// joining node takes only a fraction of the leader's time away from writers. Only learners are slowed down, since no
/// write waits for them; a voter that lags may be the one whose acknowledgement is needed.
const LEARNER_PAUSE_FACTOR: u32 = 6;
/// The longest pause between two appends to a learner. If an append itself takes longer than this, no pause follows it.
const LEARNER_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Makes connections for openraft. `D` is the state machine's snapshot data.
pub struct PeerNetwork<D> {
    peers: Arc<Peers>,
    executor: Arc<dyn Executor>,
    log: Option<Log>,
    /// How many connections were made. Each numbers its snapshot transfers in a range of its own.
    connections_created: u64,
    data: PhantomData<fn() -> D>,
}

impl<D> PeerNetwork<D> {
    /// Uses these connections. Snapshots are read by a worker of the environment's executor.
    pub fn new(environment: &Environment, peers: Arc<Peers>) -> Self {
        Self { peers, executor: environment.executor.clone(), log: None, connections_created: 0, data: PhantomData }
    }

    /// [Paces](super::pacing) appends according to the activity of this node's log.
    pub fn paced_by(self, log: Log) -> Self {
        Self { log: Some(log), ..self }
    }

    /// What is known of the other nodes from their responses.
    pub(crate) fn followers(&self) -> &Arc<Followers> {
        self.peers.followers()
    }

    fn connection(&mut self, node: NodeId, member: &Member, append_lane: Lane) -> PeerConnection<D> {
        self.connections_created += 1;
        PeerConnection {
            peers: self.peers.clone(),
            executor: self.executor.clone(),
            node,
            member: member.clone(),
            append_lane,
            log: self.log.clone(),
            links: BTreeMap::new(),
            transfer: self.connections_created << 16,
            append_state: Arc::default(),
            install: None,
            data: PhantomData,
        }
    }
}

impl<D: SnapshotSource> RaftNetworkFactory<TypeConfig> for PeerNetwork<D> {
    type Network = PeerConnection<D>;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> Self::Network {
        self.connection(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Member) -> Self::Network {
        self.connection(target, node, Lane::Liveness)
    }
}

/// openraft's connection to one node.
pub struct PeerConnection<D> {
    pub(super) peers: Arc<Peers>,
    executor: Arc<dyn Executor>,
    pub(super) node: NodeId,
    member: Member,
    pub(super) append_lane: Lane,
    /// This node's log, if appends are [paced](super::pacing) by it.
    pub(super) log: Option<Log>,
    /// Connections cached from the pool. A connection is evicted after a failed call, since the pool may have replaced
    /// it.
    links: BTreeMap<Lane, Link>,
    /// The number of the last snapshot transfer.
    transfer: u64,
    pub(super) append_state: Arc<AppendState>,
    /// Set when a snapshot was sent, until entries follow it. While it exists the log after the snapshot is kept.
    pub(super) install: Option<InstallGuard>,
    data: PhantomData<fn() -> D>,
}

/// An append that was sent.
#[derive(Clone, Copy)]
pub(super) struct SentAppend {
    call: u64,
    /// The total size of its entries.
    pub(super) bytes: u64,
    pub(super) at: Instant,
    /// When it was made, on the clock of [`Followers`].
    created_at: Duration,
    previous: Option<LogId>,
    pub(super) last: Option<LogId>,
}

/// The state kept between appends to a node.
#[derive(Default)]
pub(super) struct AppendState {
    /// The pulse of the last response, which the next append echoes.
    pulse: Mutex<Option<Pulse>>,
    /// Until this moment the node is sent no entries.
    paused_until: Mutex<Option<Instant>>,
    /// Whether its last append with entries took longer than [`LEARNER_PAUSE_MAX`].
    is_slow: AtomicBool,
}

impl AppendState {
    /// Whether the node is sent one append at a time, with pauses: it is a learner, and would otherwise keep this node busy.
    pub(super) fn is_throttled(&self, peers: &Peers, node: NodeId) -> bool {
        peers.members().is_learner(node) && !self.is_slow.load(Relaxed)
    }

    /// Waits until entries may be sent.
    pub(super) async fn wait_out_pause(&self) {
        let until = lock(&self.paused_until).take();
        if let Some(until) = until {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Encodes an append; every append passes through here. Also returns the record that its response is matched with.
    pub(super) fn request(&self, peers: &Peers, append: Append) -> (AppendRequest, SentAppend) {
        let call = peers.next_call();
        let created_at = peers.followers().now();
        let previous = append.prev_log_id;
        let last = append.last_log_id();
        let committed = append.leader_commit.map_or(0, |committed| committed.index);
        let mut request = wire::append(append);
        // The order matters: the leader state in the request must be newer than the pulse that it echoes.
        request.echo = *lock(&self.pulse);
        wire::set_lead(&mut request, peers.freshness().lead());
        peers.followers().announce(committed);
        request.call = call;
        request.sum = wire::append_sum(&request);
        let bytes = request.entries.iter().map(|entry| entry.len() as u64).sum();
        (request, SentAppend { call, bytes, at: Instant::now(), created_at, previous, last })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while one of these is held.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<D> PeerConnection<D> {
    pub(super) fn link(&mut self, lane: Lane) -> io::Result<Link> {
        if let Some(member) = self.peers.member_if_moved(self.node, &self.member) {
            self.member = member;
            self.links.clear();
        }
        if let Some(link) = self.links.get(&lane) {
            return Ok(link.clone());
        }
        let link = self.peers.link(self.node, &self.member, lane)?;
        self.links.insert(lane, link.clone());
        Ok(link)
    }

    pub(super) fn client(&mut self, lane: Lane) -> io::Result<LinkClient> {
        let link = self.link(lane)?;
        Ok(self.peers.client_over(link, self.node, &self.member))
    }

    fn timeout(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        Timeout { action, id: self.peers.identity().node(), target: self.node, timeout }
    }

    /// Waits for a response, until the call has made no progress for `limit`.
    pub(super) async fn await_response<T>(
        &mut self,
        lane: Lane,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T> {
        let link = self.link(lane).map_err(unreachable)?;
        match link.timeout(Instant::now(), limit, call).await {
            Some(Ok(response)) => Ok(response.into_inner()),
            Some(Err(status)) => Err(self.on_error_status(lane, &status)),
            None => Err(self.on_timeout(lane, action, limit)),
        }
    }

    /// Handles a call that got no response within `limit`.
    pub(super) fn on_timeout(&mut self, lane: Lane, action: RPCTypes, limit: Duration) -> RPCError<TypeConfig> {
        self.peers.note_failure(self.node, lane);
        self.note_failed_append(lane);
        self.links.remove(&lane);
        self.timeout(action, limit).into()
    }

    /// Handles an error status: logs why the node refused, and drops the connection if the status shows that it is unhealthy.
    pub(super) fn on_error_status(&mut self, lane: Lane, status: &Status) -> RPCError<TypeConfig> {
        self.peers.log_refusal(self.node, &self.member, status);
        self.peers.note_status(self.node, lane, status);
        self.note_failed_append(lane);
        self.links.remove(&lane);
        unreachable(status_text(status))
    }

    fn note_failed_append(&self, lane: Lane) {
        if lane == Lane::Log {
            self.peers.followers().append_failed(self.node);
        }
    }

    /// Decodes the response to a call. If it belongs to another call, or cannot be decoded, the connection is dropped.
    fn decode<A: ?Sized, T>(
        &mut self,
        lane: Lane,
        call: u64,
        echoed_call: u64,
        response: &A,
        decode: fn(&A) -> Result<T, DecodeError>,
    ) -> Result<T> {
        self.peers.note_answer(self.node, lane);
        let decoded = wire::answers(call, echoed_call).and_then(|()| decode(response));
        decoded.map_err(|error| {
            self.discard_connection(lane);
            self.note_failed_append(lane);
            unreachable(format_args!("malformed response: {error}"))
        })
    }

    #[cfg(test)]
    pub(super) fn is_paused(&self) -> bool {
        lock(&self.append_state.paused_until).is_some()
    }

    /// Delays the next entries if the node is a learner.
    fn pause_if_learner(&mut self, elapsed: Duration) {
        self.append_state.is_slow.store(elapsed > LEARNER_PAUSE_MAX, Relaxed);
        let is_throttled = self.append_state.is_throttled(&self.peers, self.node);
        let pause = is_throttled.then(|| (elapsed * LEARNER_PAUSE_FACTOR).min(LEARNER_PAUSE_MAX));
        *lock(&self.append_state.paused_until) = pause.map(|pause| Instant::now() + pause);
    }

    /// Decodes the response to an append, and records what it reports about the node.
    pub(super) fn on_append_response(
        &mut self,
        sent: &SentAppend,
        response: &AppendResponse,
    ) -> Result<AppendResult<TypeConfig>> {
        let appended = self.decode(self.append_lane, sent.call, response.call, response, wire::open_append_answer)?;
        if appended.is_conflict() && sent.previous.is_none() {
            return Err(unreachable("the node says that its log differs where there is none"));
        }
        if sent.bytes > 0 {
            self.peers.followers().entries_accepted(self.node);
            self.pause_if_learner(sent.at.elapsed());
        }
        if !matches!(appended, Appended::HigherVote(_)) {
            self.peers.followers().followed(self.node, sent.created_at);
        }
        if self.append_lane == Lane::Liveness {
            self.peers.followers().answered(self.node, sent.created_at);
        }
        *lock(&self.append_state.pulse) = response.pulse;
        if let Some(disk) = response.disk {
            self.peers.space().reported(self.node, disk.into());
        }
        Ok(appended.into_stream_result(sent.previous, sent.last).map_err(Into::into))
    }

    fn discard_connection(&mut self, lane: Lane) {
        self.peers.discard_connection(self.node, lane);
        self.links.remove(&lane);
    }

    /// Sends a small request.
    async fn call_unary<T, F>(
        &mut self,
        action: RPCTypes,
        option: &RPCOption,
        envelope: Bytes,
        send: impl FnOnce(LinkClient, Frame) -> F,
        decode: fn(&[u8]) -> Result<T, DecodeError>,
    ) -> Result<T>
    where
        F: Future<Output = Result<Response<Frame>, Status>>,
    {
        let client = self.client(Lane::Liveness).map_err(unreachable)?;
        let call = self.peers.next_call();
        let sent_at = self.peers.followers().now();
        let response = send(client, Frame { envelope, call });
        let response =
            self.await_response(Lane::Liveness, action, option.soft_ttl().max(MIN_RPC_TIMEOUT), response).await?;
        self.peers.followers().answered(self.node, sent_at);
        self.decode(Lane::Liveness, call, response.call, response.envelope.as_ref(), decode)
    }
}

impl<D: SnapshotSource> RaftNetworkV2<TypeConfig> for PeerConnection<D> {
    type SnapshotData = D;

    async fn append_entries(&mut self, rpc: Append, option: RPCOption) -> Result<AppendResult<TypeConfig>> {
        self.install = None;
        if !rpc.entries.is_empty() {
            self.append_state.wait_out_pause().await;
        }
        let mut client = self.client(self.append_lane).map_err(unreachable)?;
        let (request, sent) = self.append_state.request(&self.peers, rpc);
        let limit = append_limit(option.soft_ttl(), sent.bytes);
        let response =
            self.await_response(self.append_lane, RPCTypes::AppendEntries, limit, client.append(request)).await?;
        self.on_append_response(&sent, &response)
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> BoxFuture<'s, Result<AppendOutcomes<'s>>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        Box::pin(ready(Ok(pipeline::responses(self, input, option))))
    }

    async fn vote(&mut self, rpc: openraft::raft::VoteRequest<TypeConfig>, option: RPCOption) -> Result<VoteResponse> {
        let send = |mut client: LinkClient, frame| async move { client.vote(frame).await };
        self.call_unary(RPCTypes::Vote, &option, wire::vote(&VoteRequest::of(&rpc)), send, wire::open_voted).await
    }

    async fn pre_vote(
        &mut self,
        rpc: openraft::raft::VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse> {
        let send = |mut client: LinkClient, frame| async move { client.pre_vote(frame).await };
        self.call_unary(RPCTypes::Vote, &option, wire::vote(&VoteRequest::of(&rpc)), send, wire::open_voted).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<D>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<Installed, StreamingError<TypeConfig>> {
        let client = self.client(Lane::Snapshot).map_err(unreachable)?;
        let install = InstallGuard::begin(&self.peers);
        self.transfer += 1;
        // openraft's limit is meant for the whole transfer, this one for the time without progress.
        let timeout = self.timeout(RPCTypes::InstallSnapshot, option.hard_ttl().min(STALL_TIMEOUT));
        let outgoing = Outgoing { vote, transfer: self.transfer, meta: snapshot.meta, timeout };
        let executor = self.executor.as_ref();
        let attempts = &self.peers.snapshots;
        let sent = outgoing.send(client, snapshot.snapshot, executor, cancel, attempts).await;
        match &sent {
            Ok(_) => self.install = Some(install),
            Err(_) => self.discard_connection(Lane::Snapshot),
        }
        sent
    }

    async fn transfer_leader(&mut self, req: Transfer, option: RPCOption) -> Result<Transferred> {
        let send = |mut client: LinkClient, frame| async move { client.transfer_leader(frame).await };
        self.call_unary(RPCTypes::TransferLeader, &option, wire::transfer(&req), send, wire::open_transferred).await
    }

    /// Short delays first, since a node that restarts is back within a second; then longer ones.
    fn backoff(&self) -> Option<Backoff> {
        let delays = [50, 100, 200, 400].into_iter().chain(std::iter::repeat(500));
        Some(Backoff::new(delays.map(Duration::from_millis)))
    }
}

/// How long an append with this many bytes of entries may make no progress, once the earlier ones are acknowledged.
pub(super) fn append_limit(soft_ttl: Duration, bytes: u64) -> Duration {
    soft_ttl.max(if bytes == 0 { MIN_RPC_TIMEOUT } else { ENTRIES_TIMEOUT })
}

pub(super) fn unreachable(error: impl fmt::Display) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(error))
}
