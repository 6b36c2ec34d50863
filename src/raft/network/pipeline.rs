//! Pipelined replication: keeps several appends to one follower in flight, in a stream that preserves their order.
//!
//! With one at a time, a batch of entries would wait until the previous batch is on the follower's disk. Responses come
//! in the order of the requests, and echo the call id.
//!
//! An append is split if it is larger than what the link carries in a round trip. So on a slow link entries are committed steadily,
//! and little is sent again after a failure.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{
    FutureExt, Stream, StreamExt,
    stream::{self, BoxStream},
};
use meshstore_api::proto::v1::{AppendRequest, AppendResponse};
use openraft::{RPCTypes, network::RPCOption, raft::AppendResult};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch},
    time::Instant,
};
use tonic::Streaming;

use super::{
    Lane, Link, Peers,
    adapter::{AppendState, PeerConnection, Result, SentAppend, append_limit, unreachable},
    pacing::{self, Pacing},
};
use crate::{
    log::Log,
    types::{LogId, NodeId, TypeConfig},
    wire::Append,
};

/// Maximum appends in flight.
const MAX_IN_FLIGHT: u32 = 4;
/// Smaller appends are never split.
const MIN_SPLIT_BYTES: usize = 64 << 10;

/// A response for openraft.
type AppendOutcome = Result<AppendResult<TypeConfig>>;
/// The responses for openraft, one by one.
pub(super) type AppendOutcomes<'s> = BoxStream<'s, AppendOutcome>;

/// The appends of one stream that have no response yet, oldest first.
#[derive(Clone, Default)]
struct InFlight(Arc<Mutex<VecDeque<PendingAppend>>>);

struct PendingAppend {
    sent: SentAppend,
    _permits: OwnedSemaphorePermit,
}

impl InFlight {
    fn lock(&self) -> MutexGuard<'_, VecDeque<PendingAppend>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The requests of one stream.
struct Outgoing {
    peers: Arc<Peers>,
    node: NodeId,
    link: Link,
    append_state: Arc<AppendState>,
    input: BoxStream<'static, Append>,
    /// What was taken from `input`, and is not sent yet.
    unsent: Option<Append>,
    pacing: Option<Pacing>,
    /// One for each append that may be in flight.
    permits: Arc<Semaphore>,
    in_flight: InFlight,
}

impl Outgoing {
    /// The next append, once another may be in flight.
    async fn next(&mut self) -> Option<AppendRequest> {
        if let Some(pacing) = &mut self.pacing {
            pacing.due().await;
        }
        let is_throttled = self.append_state.is_throttled(&self.peers, self.node);
        let needed = if is_throttled { MAX_IN_FLIGHT } else { 1 };
        let permits = Arc::clone(&self.permits).acquire_many_owned(needed).await.ok()?;
        let mut append = match self.unsent.take() {
            Some(unsent) => unsent,
            None => self.input.next().await?,
        };
        self.unsent = split_off(&mut append, self.link.window_bytes().max(MIN_SPLIT_BYTES));
        if is_throttled && !append.entries.is_empty() {
            self.append_state.wait_out_pause().await;
        }
        let (request, sent) = self.append_state.request(&self.peers, append);
        if let Some(pacing) = &mut self.pacing
            && let Some(last) = sent.last.filter(|_| sent.bytes > 0)
        {
            pacing.sent(last.index, sent.bytes);
        }
        self.in_flight.lock().push_back(PendingAppend { sent, _permits: permits });
        Some(request)
    }
}

/// Shortens an append to `max_bytes` of entries, or to its first entry. Returns the rest, if there is one.
fn split_off(append: &mut Append, max_bytes: usize) -> Option<Append> {
    let mut bytes = 0;
    let first_beyond = append.entries.iter_mut().position(|entry| {
        bytes += entry.sealed().len();
        bytes > max_bytes
    });
    let split_at = first_beyond.map(|at| at.max(1)).filter(|split_at| *split_at < append.entries.len())?;
    let entries = append.entries.split_off(split_at);
    Some(Append { vote: append.vote, prev_log_id: append.last_log_id(), entries, leader_commit: append.leader_commit })
}

/// Sends the appends of `input`, and returns their responses. The stream is opened only when there is an append to send.
pub(super) fn responses<'s, D: 'static>(
    connection: &'s mut PeerConnection<D>,
    input: impl Stream<Item = Append> + Send + Unpin + 'static,
    option: RPCOption,
) -> AppendOutcomes<'s> {
    let opening = Some(Stage::Opening(connection, input.boxed(), option));
    let responses = stream::unfold(opening, |stage| async move {
        let mut incoming = match stage? {
            Stage::Opening(connection, mut input, option) => {
                let first = input.next().await?;
                connection.install = None;
                let log = replicated_log(connection);
                match unless_overdue(log, first.prev_log_id, open(connection, first, input, option)).await {
                    Ok(incoming) => Box::new(incoming),
                    Err(error) => return Some((Err(error), None)),
                }
            }
            Stage::Open(incoming) => incoming,
        };
        let log = replicated_log(incoming.connection);
        let response = unless_overdue(log, incoming.matched, incoming.next_response().map(Option::transpose));
        let response = response.await.transpose()?;
        let has_more = matches!(response, Ok(Ok(_)));
        Some((response, has_more.then_some(Stage::Open(incoming))))
    });
    responses.boxed()
}

/// This node's log, if the connection carries its entries.
fn replicated_log<D>(connection: &PeerConnection<D>) -> Option<Log> {
    connection.log.clone().filter(|_| connection.append_lane == Lane::Log)
}

/// Runs `work`, but fails as soon as the entry after `matched` must be purged. The disk may be full before an
/// unacknowledged append times out.
async fn unless_overdue<T>(
    log: Option<Log>,
    matched: Option<LogId>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Some(log) = log else { return work.await };
    tokio::select! {
        biased;
        () = log.until_overdue(matched.map_or(0, |matched| matched.index) + 1) => {
            Err(unreachable("it lags by more log than this node has disk space for, and will get a snapshot"))
        }
        result = work => result,
    }
}

enum Stage<'s, D> {
    Opening(&'s mut PeerConnection<D>, BoxStream<'static, Append>, RPCOption),
    Open(Box<Incoming<'s, D>>),
}

/// Opens the stream.
///
/// Errors: the node is not reached.
async fn open<'s, D>(
    connection: &'s mut PeerConnection<D>,
    first: Append,
    input: BoxStream<'static, Append>,
    option: RPCOption,
) -> Result<Incoming<'s, D>> {
    let lane = connection.append_lane;
    let link = connection.link(lane).map_err(unreachable)?;
    let mut client = connection.client(lane).map_err(unreachable)?;
    let matched = first.prev_log_id;
    let in_flight = InFlight::default();
    let is_needed = watch::Sender::new(true);
    let outgoing = Outgoing {
        peers: connection.peers.clone(),
        node: connection.node,
        link: link.clone(),
        append_state: connection.append_state.clone(),
        input,
        unsent: Some(first),
        pacing: connection.log.as_ref().map(|log| Pacing::new(log.appended_index(), is_needed.subscribe())),
        permits: Arc::new(Semaphore::new(MAX_IN_FLIGHT as usize)),
        in_flight: in_flight.clone(),
    };
    let (open, ended) = oneshot::channel();
    let requests = stream::unfold(outgoing, |mut outgoing| async move { Some((outgoing.next().await?, outgoing)) });
    let opening = client.replicate(requests.take_until(ended));
    let ttl = option.soft_ttl();
    let responses = connection.await_response(lane, RPCTypes::AppendEntries, append_limit(ttl, 0), opening).await?;
    Ok(Incoming {
        connection,
        link,
        matched,
        in_flight,
        is_needed,
        responses,
        last_response_at: Instant::now(),
        ttl,
        open,
    })
}

/// The responses of one stream.
struct Incoming<'s, D> {
    connection: &'s mut PeerConnection<D>,
    link: Link,
    /// The last entry before those that the follower has yet to acknowledge.
    matched: Option<LogId>,
    in_flight: InFlight,
    /// Whether the follower's last response has helped to commit its entries.
    is_needed: watch::Sender<bool>,
    responses: Streaming<AppendResponse>,
    last_response_at: Instant,
    ttl: Duration,
    /// Dropping this ends the request stream. Conversely, it is closed once the request stream has ended.
    open: oneshot::Sender<!>,
}

impl<D> Incoming<'_, D> {
    /// The next response; `None` after the last.
    async fn next_response(&mut self) -> Option<AppendOutcome> {
        loop {
            let lane = self.connection.append_lane;
            // Read before `oldest`: otherwise a last append could be sent between the two, and be overlooked.
            let has_sent_all = self.open.is_closed();
            let oldest = self.in_flight.lock().front().map(|oldest| oldest.sent);
            let limit = append_limit(self.ttl, oldest.map_or(0, |sent| sent.bytes));
            // An append's timeout starts when the previous one is acknowledged.
            let started = oldest.map_or_else(Instant::now, |sent| sent.at.max(self.last_response_at));
            return match self.link.timeout(started, limit, self.responses.message()).await {
                Some(Ok(Some(response))) => Some(self.on_response(&response)),
                Some(Ok(None)) => oldest.map(|_| Err(unreachable("the stream of appends ended before its responses"))),
                Some(Err(status)) => Some(Err(self.connection.on_error_status(lane, &status))),
                None if oldest.is_some() => Some(Err(self.connection.on_timeout(lane, RPCTypes::AppendEntries, limit))),
                // The end of the request or of the responses was lost. Keep-alives do not notice that.
                None if has_sent_all => None,
                // No append was waiting for a response.
                None => continue,
            };
        }
    }

    /// Matches a response with the oldest append that has none.
    fn on_response(&mut self, response: &AppendResponse) -> AppendOutcome {
        let oldest = self.in_flight.lock().pop_front().ok_or_else(|| unreachable("a response without a request"))?;
        self.last_response_at = Instant::now();
        let result = self.connection.on_append_response(&oldest.sent, response)?;
        if result.as_ref().is_ok_and(|matched| *matched != oldest.sent.last) {
            return Err(unreachable("the node has accepted only a part of an append"));
        }
        self.matched = oldest.sent.last;
        if let Some(log) = &self.connection.log
            && let Ok(Some(matched)) = &result
            && oldest.sent.bytes > 0
        {
            let is_needed = pacing::is_needed(log, matched.index);
            self.is_needed.send_if_modified(|was_needed| std::mem::replace(was_needed, is_needed) != is_needed);
        }
        Ok(result)
    }
}
