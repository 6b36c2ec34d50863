//! The pool of connections to other nodes. The calls on them are in [`super::adapter`] (those of Raft) and `rpc` (the others).
//!
//! To each node there is one connection for each [`Lane`], so that a snapshot cannot hold up entries, nor
//! entries a heartbeat: calls on one connection share its flow control and its lost packets.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use meshstore_api::{
    limits,
    proto::v1::{IdentifyRequest, peer_client::PeerClient},
};
use meshstore_platform::net::{ChannelOptions, Net};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};
use tonic::{Code, Status, body::Body, service::interceptor::InterceptedService, transport::Channel};
use tower::Service;

use super::{
    attempts::Attempts,
    identity::{Identity, Introduction},
    link::Link,
    member_addresses::AddressBook,
    outdated::OutdatedPeers,
};
use crate::{
    consensus::members::Members,
    monitor::{followers::Followers, freshness::Freshness, space::Space},
    types::{Member, NodeId},
};

/// A connection is replaced when this many calls in a row have failed on it, over at least this time.
const MAX_FAILED_CALLS: u32 = 3;
const MAX_FAILING_TIME: Duration = Duration::from_secs(5);

/// A client of another node's `Peer` service that identifies the caller.
pub type Client = PeerClient<InterceptedService<Channel, Introduction>>;

/// A [`Client`] whose requests are limited by the congestion window of a link.
pub(super) type LinkClient = PeerClient<InterceptedService<Link, Introduction>>;

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Heartbeats, votes, read indexes: small, and must not wait.
    Liveness,
    /// Entries.
    Log,
    /// Snapshots.
    Snapshot,
    /// Calls of clients, on their way to the leader.
    Forward,
}

/// The connections of this node to others. They are opened when first used, and again when they broke.
pub struct Peers {
    net: Arc<dyn Net>,
    identity: Identity,
    freshness: Arc<Freshness>,
    followers: Arc<Followers>,
    space: Arc<Space>,
    connections: Mutex<BTreeMap<(NodeId, Lane), Connection>>,
    /// The members as last given to [`Peers::set_members`], with the addresses that the address book had then.
    members: ArcSwap<Members>,
    /// Why a node last refused this one.
    refusals: Mutex<BTreeMap<NodeId, String>>,
    /// Attempts to send snapshots to members.
    pub(super) snapshots: Attempts,
    /// Notified when a call that was forwarded by or to this node has failed.
    pub(crate) forward_failed: Notify,
    /// The last call id that was issued.
    calls: AtomicU64,
    /// How many [`InstallGuard`]s there are.
    snapshot_installs: AtomicUsize,
    pub(super) address_book: AddressBook,
    pub(super) outdated: Arc<OutdatedPeers>,
    /// The common epoch of the congestion windows of all links.
    created_at: Instant,
}

/// A connection in the pool.
struct Connection {
    /// The address that it was opened to.
    address: String,
    /// The generation of this node's certificates when it was opened.
    generation: Option<u64>,
    /// A connection with newer certificates. It takes over only once it works, and calls in flight end on the old one.
    successor: Option<oneshot::Receiver<Channel>>,
    link: Link,
    failures: Option<Failures>,
}

/// The calls that have failed on a connection since its last response.
struct Failures {
    count: u32,
    since: Instant,
}

/// Exists from when a member is sent a snapshot until it is sent the entries that follow it.
pub(super) struct InstallGuard(Arc<Peers>);

impl InstallGuard {
    pub(super) fn begin(peers: &Arc<Peers>) -> Self {
        peers.snapshot_installs.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(peers))
    }
}

impl Drop for InstallGuard {
    fn drop(&mut self) {
        self.0.snapshot_installs.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Peers {
    /// Creates an empty pool.
    pub fn new(net: Arc<dyn Net>, identity: Identity, freshness: Arc<Freshness>, space: Arc<Space>) -> Arc<Self> {
        let followers = Arc::new(Followers::new(Arc::clone(freshness.clock())));
        Arc::new(Self {
            net,
            identity,
            freshness,
            followers,
            space,
            connections: Mutex::default(),
            members: ArcSwap::default(),
            refusals: Mutex::default(),
            snapshots: Attempts::default(),
            forward_failed: Notify::new(),
            calls: AtomicU64::default(),
            snapshot_installs: AtomicUsize::default(),
            address_book: AddressBook::default(),
            outdated: Arc::default(),
            created_at: Instant::now(),
        })
    }

    /// Whether a snapshot install is in progress on some member. Until that member is sent the entries that follow the snapshot,
    /// they must not be purged from the log.
    pub fn installs(&self) -> bool {
        self.snapshot_installs.load(Ordering::SeqCst) > 0
    }

    /// Returns a new call id, which the response has to echo. Unique within this process; the first is 1.
    pub fn next_call(&self) -> u64 {
        self.calls.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Sets the members and their addresses from the log. Connections to nodes that are not members are closed.
    pub fn set_members(&self, mut members: Members) {
        members.all.iter_mut().for_each(|(node, member)| *member = self.address_book.resolve(*node, member));
        if **self.members.load() == members {
            return;
        }
        if !members.all.is_empty() {
            self.connections().retain(|(node, _), _| members.all.contains_key(node));
        }
        self.members.store(Arc::new(members));
    }

    /// The members, as they were last set.
    pub fn members(&self) -> Arc<Members> {
        self.members.load_full()
    }

    /// A node's current entry, if its address differs from the one in `before`. openraft keeps its connection to a node
    /// when the address changes, so the adapter checks this before each call.
    pub(super) fn member_if_moved(&self, node: NodeId, before: &Member) -> Option<Member> {
        let members = self.members.load();
        members
            .all
            .get(&node)
            .filter(|current| current.directory == before.directory && current.peer_address != before.peer_address)
            .cloned()
    }

    /// For each member that is refused because its binary is too old: why, and what to do.
    pub fn outdated_members(&self) -> Vec<String> {
        let members = self.members();
        let refusals = self.outdated.refusals();
        members.all.keys().filter_map(|node| refusals.get(node).cloned()).collect()
    }

    /// The network.
    pub(super) fn net(&self) -> &Arc<dyn Net> {
        &self.net
    }

    /// This node's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The age of this node's data.
    pub fn freshness(&self) -> &Arc<Freshness> {
        &self.freshness
    }

    /// What is known of the other nodes from their responses.
    pub fn followers(&self) -> &Arc<Followers> {
        &self.followers
    }

    /// The disk space of all nodes.
    pub fn space(&self) -> &Arc<Space> {
        &self.space
    }

    /// The connection to a node.
    ///
    /// Errors: its address is not `host:port`.
    pub fn channel(&self, node: NodeId, member: &Member, lane: Lane) -> io::Result<Channel> {
        self.link(node, member, lane).map(|link| link.channel)
    }

    pub(super) fn link(&self, node: NodeId, member: &Member, lane: Lane) -> io::Result<Link> {
        let address = self.address_book.resolve(node, member).peer_address;
        let generation = self.net.security().map(|security| security.generation());
        let open = || self.outdated.channel(&self.net, node, &address, options(lane));
        let mut connections = self.connections();
        if let Some(connection) = connections.get_mut(&(node, lane))
            && connection.address == address
        {
            if let Some(successor) = connection.successor.as_mut().and_then(|pending| pending.try_recv().ok()) {
                connection.link.channel = successor;
            }
            if connection.generation != generation {
                connection.generation = generation;
                connection.successor = Some(when_reachable(open()?));
            }
            return Ok(connection.link.clone());
        }
        let link = match lane {
            Lane::Liveness => Link::unlimited(open()?),
            Lane::Log | Lane::Snapshot | Lane::Forward => Link::new(open()?, self.created_at),
        };
        connections.insert(
            (node, lane),
            Connection { address, generation, successor: None, link: link.clone(), failures: None },
        );
        Ok(link)
    }

    /// Whether entries are on their way to a node, and some of their bytes have arrived within the last `within`. Entries that are
    /// sent again after a failure do not count, since they may fail again.
    pub(crate) fn is_delivering(&self, node: NodeId, within: Duration) -> bool {
        let delivered_at = self.connections().get(&(node, Lane::Log)).and_then(|open| open.link.delivered_at());
        delivered_at.is_some_and(|at| at.elapsed() <= within) && !self.followers.is_failing(node)
    }

    /// Notes that a call has timed out or failed, and drops the connection if all calls have failed for some time.
    ///
    /// Keep-alives do not find every useless connection: one whose flow control was damaged acks pings, but carries no data.
    pub fn note_failure(&self, node: NodeId, lane: Lane) {
        if lane == Lane::Forward {
            self.forward_failed.notify_one();
        }
        let mut connections = self.connections();
        let Some(connection) = connections.get_mut(&(node, lane)) else { return };
        let failures = connection.failures.get_or_insert_with(|| Failures { count: 0, since: Instant::now() });
        failures.count += 1;
        if failures.count >= MAX_FAILED_CALLS && failures.since.elapsed() >= MAX_FAILING_TIME {
            tracing::debug!(node, ?lane, "replacing a connection on which all calls fail");
            connections.remove(&(node, lane));
        }
    }

    /// Notes that a call got a response, so that earlier failures no longer count against its connection.
    pub fn note_answer(&self, node: NodeId, lane: Lane) {
        if let Some(connection) = self.connections().get_mut(&(node, lane)) {
            connection.failures = None;
        }
    }

    /// Notes a call that has ended with an error status. If the status suggests damage, the connection is dropped at once.
    pub(super) fn note_status(&self, node: NodeId, lane: Lane, status: &Status) {
        match status.code() {
            Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded | Code::Cancelled => {
                self.note_failure(node, lane);
            }
            _ => self.discard_connection(node, lane),
        }
    }

    /// Drops a connection that delivered a response which a healthy one would not: the next call opens another.
    ///
    /// Both ends of an HTTP/2 connection keep a table of headers. If a damaged packet gets past TCP's checksum the tables may
    /// differ from then on, and all later calls on that connection would arrive with wrong headers, and be refused.
    pub fn discard_connection(&self, node: NodeId, lane: Lane) {
        self.connections().remove(&(node, lane));
    }

    fn connections(&self) -> MutexGuard<'_, BTreeMap<(NodeId, Lane), Connection>> {
        // A panic cannot leave the map half changed.
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A client of a node's `Peer` service.
    ///
    /// Errors: its address is not `host:port`.
    pub fn client(&self, node: NodeId, member: &Member, lane: Lane) -> io::Result<Client> {
        Ok(self.client_over(self.channel(node, member, lane)?, node, member))
    }

    /// Like [`Peers::client`], on a connection of its own, which runs on the current runtime.
    pub(super) fn dedicated_client(&self, node: NodeId, member: &Member, lane: Lane) -> io::Result<Client> {
        let address = self.address_book.resolve(node, member).peer_address;
        let channel = self.outdated.channel(&self.net, node, &address, options(lane))?;
        Ok(self.client_over(channel, node, member))
    }

    pub(super) fn client_over<C>(
        &self,
        channel: C,
        node: NodeId,
        member: &Member,
    ) -> PeerClient<InterceptedService<C, Introduction>>
    where
        C: Service<http::Request<Body>, Response = http::Response<Body>, Error = tonic::transport::Error>,
    {
        let introduction = self.identity.introduce(node, Some(member.directory));
        PeerClient::with_interceptor(channel, introduction).max_decoding_message_size(limits::PEER_DECODE_BYTES)
    }

    /// Logs why a node refuses this one, when the reason changes.
    pub(super) fn log_refusal(&self, node: NodeId, member: &Member, status: &Status) {
        if !matches!(status.code(), Code::FailedPrecondition | Code::PermissionDenied) {
            return;
        }
        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        if refusals.get(&node).is_none_or(|before| before != status.message()) {
            tracing::warn!(node, address = member.peer_address, "refused by a peer: {}", status.message());
            refusals.insert(node, status.message().into());
        }
    }
}

/// The pause between attempts to connect with new certificates.
const SUCCESSOR_RETRY: Duration = Duration::from_secs(2);

/// Returns a receiver that yields the channel once the node has responded on it.
fn when_reachable(channel: Channel) -> oneshot::Receiver<Channel> {
    let (sender, receiver) = oneshot::channel();
    tokio::spawn(async move {
        let mut client = PeerClient::new(channel.clone());
        // The other node may get a new CA later than this one.
        while !sender.is_closed() && client.identify(IdentifyRequest {}).await.is_err() {
            tokio::time::sleep(SUCCESSOR_RETRY).await;
        }
        // Fails if it is no longer needed.
        let _ = sender.send(channel);
    });
    receiver
}

fn options(lane: Lane) -> ChannelOptions {
    let defaults = ChannelOptions::default();
    match lane {
        Lane::Liveness | Lane::Log | Lane::Forward => {
            ChannelOptions {
                // Raft detects a partitioned node within an election timeout. The connection should fail soon after,
                // since TCP's retransmission backoff keeps growing.
                keep_alive_interval: Duration::from_secs(1),
                keep_alive_timeout: Duration::from_secs(2),
                ..defaults
            }
        }
        Lane::Snapshot => defaults,
    }
}

/// The text of a status, for logs and for other errors.
pub fn status_text(status: &Status) -> String {
    let mut text = format!("{:?}: {}", status.code(), status.message());
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        let error_text = error.to_string();
        if !text.contains(&error_text) {
            text = format!("{text}: {error_text}");
        }
        source = error.source();
    }
    text
}
