//! A node's peer side for tests: the real service on a real socket, around a Raft that only records the requests that
//! it gets.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
};

use futures_util::future::BoxFuture;
use meshstore_api::{
    error::{Cause, Error, Fault},
    model::{features, transaction::Transaction},
};
use meshstore_platform::net::{Net, RealNet, incoming};
use openraft::{errors::Fatal, raft::TransferLeaderError};
use tokio::{sync::watch, task::JoinHandle};
use tonic::transport::{Server, server::Router};

use super::*;
use crate::wire::SnapshotHead;

/// The description of a snapshot, and its bytes.
pub type FakeSnapshot = (SnapshotMeta, Vec<u8>);

/// A Raft that records the requests that it gets. Its log has the entries up to index 2, and all that it is sent.
#[derive(Clone)]
pub struct Fake {
    pub seen: Arc<Mutex<Vec<String>>>,
    pub stopped: Arc<AtomicBool>,
    pub installed: Arc<Mutex<Vec<FakeSnapshot>>>,
    pub receiver: FakeReceiver,
    /// How many streamed appends were received, and how many of them may be responded to.
    pub taken: watch::Sender<usize>,
    pub released: watch::Sender<usize>,
    /// Whether the listener is closed.
    pub closed: watch::Sender<bool>,
    /// Whether its log has another entry at index 2.
    pub differs: Arc<AtomicBool>,
}

impl Default for Fake {
    fn default() -> Self {
        Self {
            seen: Arc::default(),
            stopped: Arc::default(),
            installed: Arc::default(),
            receiver: FakeReceiver::default(),
            taken: watch::Sender::new(0),
            released: watch::Sender::new(usize::MAX),
            closed: watch::Sender::new(false),
            differs: Arc::default(),
        }
    }
}

impl Fake {
    #[expect(clippy::result_large_err, reason = "it is openraft's own error")]
    fn note(&self, event: impl ToString) -> Result<(), Fatal<TypeConfig>> {
        if self.stopped.load(Ordering::SeqCst) {
            return Err(Fatal::Stopped);
        }
        self.seen.lock().unwrap().push(event.to_string());
        Ok(())
    }

    pub fn seen(&self) -> Vec<String> {
        self.seen.lock().unwrap().clone()
    }
}

impl Consensus for Fake {
    type Receiver = FakeReceiver;

    async fn append(&self, request: Append) -> Result<Appended, Fatal<TypeConfig>> {
        self.note(format!("append {request}"))?;
        let last = request.entries.last().map(openraft::entry::RaftEntry::log_id);
        Ok(Appended::PartialSuccess(last.or(request.prev_log_id)))
    }

    fn append_all(
        &self,
        requests: BoxStream<'static, Append>,
    ) -> BoxStream<'static, Result<Appended, Fatal<TypeConfig>>> {
        let raft = self.clone();
        let appended = move |request: Append| {
            let raft = raft.clone();
            async move {
                let differs = request.prev_log_id.is_none() || raft.differs.load(Ordering::SeqCst);
                let response = if differs { Ok(Appended::Conflict) } else { raft.append(request).await };
                let mut number = 0;
                raft.taken.send_modify(|taken| {
                    *taken += 1;
                    number = *taken;
                });
                let _ = raft.released.subscribe().wait_for(|released| number <= *released).await;
                response
            }
        };
        requests.map(appended).buffered(64).boxed()
    }

    async fn vote(&self, request: VoteRequest) -> Result<VoteResponse, Fatal<TypeConfig>> {
        self.note(format!("vote {request}"))?;
        Ok(VoteResponse::new(request.vote, request.last_log_id, true))
    }

    async fn pre_vote(&self, request: VoteRequest) -> Result<VoteResponse, Fatal<TypeConfig>> {
        self.note(format!("pre-vote {request}"))?;
        Ok(VoteResponse::new(request.vote, None, false))
    }

    async fn transfer(&self, request: Transfer) -> Result<Transferred, Fatal<TypeConfig>> {
        self.note(format!("transfer {request}"))?;
        Ok(Err(TransferLeaderError::VoteChanged { expected: *request.from_leader(), actual: *request.from_leader() }))
    }

    fn receiver(&self) -> &FakeReceiver {
        &self.receiver
    }

    async fn install(&self, vote: Vote, meta: SnapshotMeta, data: Vec<u8>) -> Result<Installed, Fatal<TypeConfig>> {
        self.note(format!("install {vote}"))?;
        self.installed.lock().unwrap().push((meta, data));
        Ok(Installed { vote })
    }
}

/// Receives into memory. A snapshot is whole if it ends with `END`.
#[derive(Clone)]
pub struct FakeReceiver {
    /// Snapshots that are being received.
    pub open: watch::Sender<usize>,
    /// Bytes received by all.
    pub bytes: watch::Sender<usize>,
    /// If set, each push waits for an item of this channel.
    pub hold: Arc<Mutex<Option<mpsc::Receiver<()>>>>,
}

impl Default for FakeReceiver {
    fn default() -> Self {
        Self { open: watch::Sender::new(0), bytes: watch::Sender::new(0), hold: Arc::default() }
    }
}

pub struct FakeSink(FakeReceiver, Vec<u8>);

impl SnapshotReceiver for FakeReceiver {
    type Data = Vec<u8>;
    type Sink = FakeSink;

    fn receive(&self) -> Result<FakeSink, Fault> {
        self.open.send_modify(|open| *open += 1);
        Ok(FakeSink(self.clone(), Vec::new()))
    }
}

impl SnapshotSink for FakeSink {
    type Data = Vec<u8>;

    fn push(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        if let Some(hold) = self.0.hold.lock().unwrap().as_ref() {
            let _ = hold.recv();
        }
        if bytes.starts_with(b"bad") {
            return Err(Fault::new("chunk 3 is damaged"));
        }
        self.1.extend_from_slice(bytes);
        self.0.bytes.send_modify(|sum| *sum += bytes.len());
        Ok(())
    }

    fn finish(mut self, _: &SnapshotHead) -> Result<Vec<u8>, Fault> {
        let bytes = std::mem::take(&mut self.1);
        if bytes.ends_with(b"END") { Ok(bytes) } else { Err(Fault::new("the trailer is missing")) }
    }
}

impl Drop for FakeSink {
    fn drop(&mut self) {
        self.0.open.send_modify(|open| *open -= 1);
    }
}

/// A fake `NodeInfo`, whose fields the test sets.
#[derive(Default)]
pub struct FakeStanding {
    pub filled: AtomicBool,
    pub members: Mutex<BTreeMap<NodeId, u128>>,
    /// The read index; 0: not the leader.
    pub index: AtomicU64,
    pub removed: Mutex<BTreeMap<NodeId, u128>>,
    /// The responses to nodes that want to join, the last one first. When there are none left, `Unavailable`.
    pub joins: Mutex<Vec<Result<Joined, Error>>>,
    /// The nodes that wanted to join.
    pub newcomers: Mutex<Vec<Newcomer>>,
    /// The highest feature level that it reports, if not that of this binary.
    level: Mutex<Option<u32>>,
}

impl FakeStanding {
    pub fn report_level(&self, level: u32) {
        *self.level.lock().unwrap() = Some(level);
    }
}

impl Admission for FakeStanding {
    fn join(&self, newcomer: Newcomer) -> BoxFuture<'_, Result<Joined, Error>> {
        self.newcomers.lock().unwrap().push(newcomer);
        let response = self.joins.lock().unwrap().pop();
        let later = || Err(Error::unavailable(Cause::Other, "not now"));
        Box::pin(async move { response.unwrap_or_else(later) })
    }
}

impl ProposalSink for FakeStanding {
    fn write(&self, _: Transaction) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Err(Error::unavailable(Cause::NotLeader, "not the leader")) })
    }
}

impl NodeInfo for FakeStanding {
    fn is_empty(&self) -> bool {
        !self.filled.load(Ordering::SeqCst)
    }

    fn members(&self) -> BTreeMap<NodeId, u128> {
        self.members.lock().unwrap().clone()
    }

    fn feature_level(&self) -> u32 {
        self.level.lock().unwrap().unwrap_or(features::LEVEL)
    }

    fn removed(&self) -> BTreeMap<NodeId, u128> {
        self.removed.lock().unwrap().clone()
    }
}

impl ReadIndexSource for FakeStanding {
    fn read_index(&self) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async {
            match self.index.load(Ordering::SeqCst) {
                0 => Err(Error::unavailable(Cause::NotLeader, "not the leader")),
                index => Ok(index),
            }
        })
    }
}

/// Nothing to fetch.
pub struct NoSnapshots;

impl super::SnapshotProvider for NoSnapshots {
    fn newest(&self, _: u64) -> BoxFuture<'_, super::SnapshotResult> {
        Box::pin(async { Err("there is no snapshot".into()) })
    }
}

/// A data directory that exists in memory only.
pub struct NoDirectory(pub Identity);

impl Adopt for NoDirectory {
    fn adopt(&self, cluster: u128) -> Result<u128, Fault> {
        if self.0.cluster().is_none() {
            self.0.join(cluster);
        }
        Ok(self.0.cluster().unwrap())
    }
}

/// A listener whose port is known before anything is served on it.
pub async fn bind() -> (Box<dyn meshstore_platform::net::Listener>, String) {
    let listener = RealNet.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    (listener, address)
}

/// A peer listener that is served until this is dropped.
pub struct Served(JoinHandle<()>);

impl Drop for Served {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub fn serve<L>(router: Router<L>, listener: Box<dyn meshstore_platform::net::Listener>) -> Served
where
    L: tower::Layer<tonic::service::Routes> + Send + 'static,
    L::Service: tower::Service<http::Request<tonic::body::Body>, Response = http::Response<tonic::body::Body>>
        + Clone
        + Send
        + 'static,
    <L::Service as tower::Service<http::Request<tonic::body::Body>>>::Future: Send,
    <L::Service as tower::Service<http::Request<tonic::body::Body>>>::Error:
        Into<Box<dyn std::error::Error + Send + Sync>> + Send,
{
    Served(tokio::spawn(async move {
        router.serve_with_incoming(incoming(listener)).await.unwrap();
    }))
}

/// A node: its service is served as long as this lives.
pub struct FakeNode {
    pub identity: Identity,
    pub address: String,
    pub raft: Fake,
    pub standing: Arc<FakeStanding>,
    pub _served: Served,
}

impl FakeNode {
    pub fn new(
        listener: Box<dyn meshstore_platform::net::Listener>,
        identity: Identity,
        directory: Arc<dyn Adopt>,
        standing: Arc<FakeStanding>,
    ) -> Self {
        let address = listener.local_address().unwrap().to_string();
        let raft = Fake::default();
        let parts = PeerParts {
            freshness: Arc::new(crate::monitor::freshness::Freshness::new(Environment::real().clock)),
            space: Arc::new(crate::monitor::space::Space::new(Environment::real().clock, "data".as_ref())),
            identity: identity.clone(),
            consensus: raft.clone(),
            standing: standing.clone(),
            directory,
            reads: standing.clone(),
            snapshots: Arc::new(NoSnapshots),
            admission: standing.clone(),
            scribe: standing.clone(),
            addresses: super::Addresses { peer: address.clone(), ..Default::default() },
            closed: raft.closed.subscribe(),
        };
        let service = PeerService::new(&Environment::real(), parts).into_server();
        let gate = IdentityLayer::new(identity.clone(), standing.clone());
        let router = Server::builder().layer(gate).add_service(service);
        Self { identity, address, raft, standing, _served: serve(router, listener) }
    }

    /// Node 2 of cluster 0xC, with directory 0xD2.
    pub async fn second() -> Self {
        let identity = Identity::new(2, 0xD2, Some(0xC));
        let (listener, _) = bind().await;
        Self::new(listener, identity.clone(), Arc::new(NoDirectory(identity)), Arc::default())
    }

    pub fn member(&self) -> crate::types::Member {
        crate::types::Member {
            peer_address: self.address.clone(),
            client_address: String::new(),
            directory: self.identity.directory(),
        }
    }
}
