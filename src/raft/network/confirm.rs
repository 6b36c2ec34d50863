//! Leadership confirmation for ReadIndex: asks members whether they still follow this leader, in streams that stay open.
//!
//! Each linearizable read of a single caller waits for one such request. In a stream it costs no headers and no new tasks. Each
//! calling runtime has its own connections, so that request and response do not hop between threads.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::stream;
use meshstore_api::proto::v1::{FollowsRequest, FollowsResponse};
use tokio::{
    runtime::{self, Handle},
    sync::mpsc,
    time::Instant,
};
use tonic::Streaming;

use super::{Peers, peers::Lane};
use crate::{
    consensus::runtime::MIN_RPC_TIMEOUT,
    types::{Member, NodeId},
    wire,
};

/// The shortest time between two attempts to open a stream to a member.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);

/// A pool of open streams over which a leader has its leadership confirmed.
pub struct ConfirmStreams {
    peers: Arc<Peers>,
    pool: Mutex<Pool>,
}

#[derive(Default)]
struct Pool {
    /// Streams without a request in flight. A stream whose request timed out or was cancelled is dropped instead of
    /// being returned here.
    idle: Vec<MemberStream>,
    /// When a stream to each member was last attempted.
    last_open_attempt: BTreeMap<NodeId, Instant>,
}

/// An open stream.
struct MemberStream {
    node: NodeId,
    member: Member,
    runtime: runtime::Id,
    requests: mpsc::Sender<FollowsRequest>,
    responses: Streaming<FollowsResponse>,
}

impl ConfirmStreams {
    /// Creates an empty pool.
    pub fn new(peers: Arc<Peers>) -> Arc<Self> {
        Arc::new(Self { peers, pool: Mutex::default() })
    }

    /// Like [`Peers::confirm_leadership`], which it falls back to while no stream is open.
    pub async fn ask(self: &Arc<Self>, node: NodeId, term: u64, timeout: Duration) -> Option<bool> {
        let peers = &self.peers;
        if let Some(mut stream) = self.take(node) {
            let request = FollowsRequest { term, leader: peers.identity().node(), call: peers.next_call() };
            let sent_at = peers.followers().now();
            // A stream that has ended says nothing about the member, which may have restarted.
            if let Some(follows) = tokio::time::timeout(timeout, stream.ask(request)).await.ok()? {
                peers.followers().answered(node, sent_at);
                self.pool().idle.push(stream);
                return Some(follows);
            }
        }
        peers.confirm_leadership(node, term, timeout).await
    }

    /// Takes the stream to a member. If there is none, one is opened for later requests.
    fn take(self: &Arc<Self>, node: NodeId) -> Option<MemberStream> {
        let members = self.peers.members();
        let runtime = Handle::current().id();
        let mut pool = self.pool();
        pool.idle.retain(|stream| members.all.get(&stream.node) == Some(&stream.member));
        if let Some(at) = pool.idle.iter().position(|stream| (stream.node, stream.runtime) == (node, runtime)) {
            return Some(pool.idle.swap_remove(at));
        }
        if pool.last_open_attempt.get(&node).is_none_or(|opened| opened.elapsed() >= REOPEN_INTERVAL) {
            pool.last_open_attempt.insert(node, Instant::now());
            tokio::spawn(Arc::clone(self).open(node, members.all.get(&node)?.clone()));
        }
        None
    }

    async fn open(self: Arc<Self>, node: NodeId, member: Member) {
        let Ok(mut client) = self.peers.dedicated_client(node, &member, Lane::Liveness) else { return };
        let (requests, mut outgoing) = mpsc::channel(1);
        let opening = client.keeps_following(stream::poll_fn(move |cx| outgoing.poll_recv(cx)));
        if let Ok(Ok(responses)) = tokio::time::timeout(MIN_RPC_TIMEOUT, opening).await {
            let runtime = Handle::current().id();
            let responses = responses.into_inner();
            self.pool().idle.push(MemberStream { node, member, runtime, requests, responses });
        }
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        // Nothing panics while it is held.
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MemberStream {
    /// Sends a request and returns whether the member still follows this leader; `None` if the stream has ended, or its
    /// response is not for this request.
    async fn ask(&mut self, request: FollowsRequest) -> Option<bool> {
        self.requests.try_send(request).ok()?;
        wire::open_follows(&request, &self.responses.message().await.ok()??).ok()
    }
}
