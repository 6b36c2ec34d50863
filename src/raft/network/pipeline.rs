//! Pipelined replication: keeps several appends to one follower in flight, in a stream that preserves their order.
//!
//! With one at a time, a batch of entries would wait until the previous batch is on the follower's disk. Answers come in the
//! order of the requests, and repeat the number of the call.
//!
//! *Some answers are held back.* From an answer openraft concludes that the follower still followed this leader when the
//! append was made. It finds that append by the position of its last entry. If several appends end at the same position it
//! takes the newest, even if that one is not answered yet. The leader would then seem to have had a quorum later than it had,
//! and a read that relied on this could miss what another leader has written. So the answer to an append is held back while a
//! later one with the same end is under way, and when an answer was handed to openraft no append is made until openraft asks
//! for the next answer.

use std::{
    collections::VecDeque,
    convert::Infallible,
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker, ready},
    time::Duration,
};

use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use meshstore_api::proto::v1::{AppendRequest, AppendResponse};
use openraft::{RPCTypes, entry::RaftEntry, network::RPCOption, raft::StreamAppendResult};
use tokio::{
    sync::{Semaphore, oneshot, watch},
    time::Instant,
};
use tonic::{Code, Response, Streaming};

use super::{
    Peers,
    adapter::{AppendState, PeerConnection, Result, append_limit, unreachable},
    pacing::{self, Pacing},
};
use crate::{
    types::{LogId, NodeId, TypeConfig},
    wire::{Append, Appended},
};

/// The most appends under way.
const WINDOW: u32 = 4;
/// How long a node that does not know the stream is sent one append at a time. It may be upgraded in the meantime.
const UNARY_FALLBACK: Duration = Duration::from_secs(60);

/// The answers for openraft, one by one.
pub(super) type Answers<'s> = BoxStream<'s, Result<StreamAppendResult<TypeConfig>>>;

/// An append that was sent.
#[derive(Clone, Copy)]
pub(super) struct SentAppend {
    pub(super) call: u64,
    pub(super) bytes: u64,
    pub(super) at: Instant,
    /// When it was made, on the clock of [`Followers`](crate::monitor::followers::Followers).
    pub(super) created_at: Duration,
    previous: Option<LogId>,
    last: Option<LogId>,
    /// How many places of the window it takes.
    permits: u32,
}

impl SentAppend {
    /// An append that is being made; its size is not known yet.
    pub(super) fn new(peers: &Peers, call: u64, append: &Append, permits: u32) -> Self {
        let previous = append.prev_log_id;
        let last = append.entries.last().map(RaftEntry::log_id).or(previous);
        Self { call, bytes: 0, at: Instant::now(), created_at: peers.followers().now(), previous, last, permits }
    }
}

/// The appends of one stream.
struct Pipeline {
    peers: Arc<Peers>,
    node: NodeId,
    append_state: Arc<AppendState>,
    window: Semaphore,
    in_flight: Mutex<InFlight>,
    /// Whether the follower's last answer has helped to commit its entries.
    is_needed: watch::Sender<bool>,
}

#[derive(Default)]
struct InFlight {
    /// In the order in which they were made.
    sent: VecDeque<SentAppend>,
    /// Whether openraft has an answer that it may not have processed yet. Until it has, no append is made.
    answer_unprocessed: bool,
    /// The task that waits to make the next append.
    waker: Option<Waker>,
}

impl Pipeline {
    fn in_flight(&self) -> MutexGuard<'_, InFlight> {
        // Nothing panics while it is held.
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next append, once the window has room for it. A learner has only one under way.
    async fn next(
        &self,
        input: &mut (impl Stream<Item = Append> + Unpin),
        pacing: &mut Option<Pacing>,
    ) -> Option<AppendRequest> {
        if let Some(pacing) = pacing {
            pacing.due().await;
        }
        let is_learner = self.peers.members().is_learner(self.node);
        let needed_permits = if is_learner { WINDOW } else { 1 };
        let permits = self.window.acquire_many(needed_permits).await.ok()?;
        let call = self.peers.next_call();
        let append = poll_fn(|cx| {
            let mut in_flight = self.in_flight();
            if in_flight.answer_unprocessed {
                in_flight.waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
            let next = input.poll_next_unpin(cx);
            if let Poll::Ready(Some(append)) = &next {
                in_flight.sent.push_back(SentAppend::new(&self.peers, call, append, needed_permits));
            }
            next
        });
        let append = append.await?;
        if is_learner && !append.entries.is_empty() {
            self.append_state.wait_out_pause().await;
        }
        if let Some(pacing) = pacing
            && let Some(last) = append.entries.last()
        {
            pacing.sent(last.log_id().index);
        }
        permits.forget();
        let (request, bytes) = self.append_state.request(&self.peers, call, append);
        if let Some(sent) = self.in_flight().sent.back_mut() {
            sent.bytes = bytes;
            sent.at = Instant::now();
        }
        Some(request)
    }

    /// Allows the next append, now that openraft has processed the last answer.
    fn resume(&self) {
        let mut in_flight = self.in_flight();
        in_flight.answer_unprocessed = false;
        if let Some(waker) = in_flight.waker.take() {
            waker.wake();
        }
    }

    /// Decides whether the answer to an append may be handed to openraft: not while another append with the same end is under
    /// way.
    fn try_deliver(&self, last: Option<LogId>) -> bool {
        let mut in_flight = self.in_flight();
        in_flight.answer_unprocessed = !in_flight.sent.iter().any(|later| later.last == last);
        in_flight.answer_unprocessed
    }
}

/// Ends `input` after an append that has no entries, although committed ones follow. These were purged, and openraft has made another
/// plan for the follower. But it looks at that only when the stream ends, and would send such appends for ever.
fn until_purged(mut input: impl Stream<Item = Append> + Unpin) -> impl Stream<Item = Append> + Unpin {
    let mut has_ended = false;
    stream::poll_fn(move |cx| {
        let next = if has_ended { None } else { ready!(input.poll_next_unpin(cx)) };
        has_ended =
            next.as_ref().is_none_or(|append| append.entries.is_empty() && append.leader_commit > append.prev_log_id);
        Poll::Ready(next)
    })
}

/// Owns openraft's stream of appends, which may hold a lock that the next such stream needs. The request body only borrows it, since
/// HTTP/2 keeps an abandoned body alive while flow control blocks it.
struct Input(Arc<Mutex<BoxStream<'static, Append>>>);

impl Input {
    fn new(appends: impl Stream<Item = Append> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(appends.boxed())))
    }

    /// The appends, until this is dropped.
    fn lend(&self) -> impl Stream<Item = Append> + Send + Unpin + use<> {
        let appends = Arc::downgrade(&self.0);
        stream::poll_fn(move |cx| match appends.upgrade() {
            Some(appends) => appends.lock().unwrap_or_else(PoisonError::into_inner).poll_next_unpin(cx),
            None => Poll::Ready(None),
        })
    }
}

/// Sends the appends of `input`, and returns their answers. The stream is opened only when there is an append to send, since
/// openraft delays the next one after a failure.
pub(super) fn answers<'s, D: 'static>(
    connection: &'s mut PeerConnection<D>,
    input: impl Stream<Item = Append> + Send + Unpin + 'static,
    option: RPCOption,
) -> Answers<'s> {
    let opening = Some(Stage::Opening(connection, until_purged(input), option));
    let answers = stream::unfold(opening, |stage| async move {
        let mut incoming = match stage? {
            Stage::Opening(connection, mut input, option) => {
                let first = input.next().await?;
                connection.install = None;
                match open(connection, Input::new(stream::iter([first]).chain(input)), option).await {
                    Ok(incoming) => Box::new(incoming),
                    Err(error) => return Some((Err(error), None)),
                }
            }
            Stage::Open(incoming) => incoming,
        };
        let (answer, has_more) = incoming.next_answer().await?;
        Some((answer, has_more.then_some(Stage::Open(incoming))))
    });
    answers.boxed()
}

enum Stage<'s, D, S> {
    Opening(&'s mut PeerConnection<D>, S, RPCOption),
    Open(Box<Incoming<'s, D>>),
}

/// Opens the stream.
///
/// Errors: the node is not reached, or its program is too old for streams, which the connection remembers.
async fn open<D>(connection: &mut PeerConnection<D>, input: Input, option: RPCOption) -> Result<Incoming<'_, D>> {
    let lane = connection.append_lane;
    let mut client = connection.client(lane).map_err(unreachable)?;
    let pipeline = Arc::new(Pipeline {
        peers: connection.peers.clone(),
        node: connection.node,
        append_state: connection.append_state.clone(),
        window: Semaphore::new(WINDOW as usize),
        in_flight: Mutex::default(),
        is_needed: watch::Sender::new(true),
    });
    let (open, ended) = oneshot::channel();
    let pacing = connection.log.as_ref().map(|log| Pacing::new(log.appended_index(), pipeline.is_needed.subscribe()));
    let outgoing =
        stream::unfold((input.lend(), pacing, pipeline.clone()), |(mut input, mut pacing, pipeline)| async move {
            let request = pipeline.next(&mut input, &mut pacing).await?;
            Some((request, (input, pacing, pipeline)))
        });
    let outgoing = outgoing.take_until(ended);
    let opening = async {
        match client.replicate(outgoing).await {
            Ok(opened) => Ok(opened.map(Some)),
            Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
            Err(status) => Err(status),
        }
    };
    let opened =
        connection.await_response(lane, RPCTypes::AppendEntries, append_limit(option.soft_ttl(), 0), opening).await?;
    let Some(answers) = opened else {
        connection.unary_until = Some(Instant::now() + UNARY_FALLBACK);
        return Err(unreachable("it runs an older version, which accepts one append at a time"));
    };
    Ok(Incoming {
        connection,
        pipeline,
        answers,
        last_response_at: Instant::now(),
        ttl: option.soft_ttl(),
        open,
        _input: input,
    })
}

/// The answers of one stream.
struct Incoming<'s, D> {
    connection: &'s mut PeerConnection<D>,
    pipeline: Arc<Pipeline>,
    answers: Streaming<AppendResponse>,
    /// When the last answer came.
    last_response_at: Instant,
    ttl: Duration,
    /// When this is dropped nothing more is sent. It is closed when the request has ended.
    open: oneshot::Sender<Infallible>,
    _input: Input,
}

impl<D> Incoming<'_, D> {
    /// The next answer, and whether others may follow.
    async fn next_answer(&mut self) -> Option<(Result<StreamAppendResult<TypeConfig>>, bool)> {
        self.pipeline.resume();
        loop {
            let lane = self.connection.append_lane;
            // Read before `oldest`: otherwise a last append could be sent between the two, and be overlooked.
            let has_sent_all = self.open.is_closed();
            let oldest = self.pipeline.in_flight().sent.front().copied();
            let limit = append_limit(self.ttl, oldest.map_or(0, |sent| sent.bytes));
            // The time for an append starts when the previous one is answered.
            let begun = oldest.map_or_else(Instant::now, |sent| sent.at.max(self.last_response_at));
            match tokio::time::timeout_at(begun + limit, self.answers.message()).await {
                Ok(Ok(Some(answer))) => match self.on_response(&answer) {
                    Ok(Some((result, fully_accepted))) => return Some((Ok(result), fully_accepted)),
                    Ok(None) => {}
                    Err(error) => return Some((Err(error), false)),
                },
                Ok(Ok(None)) if oldest.is_none() => return None,
                Ok(Ok(None)) => {
                    return Some((Err(unreachable("the stream of appends ended before its answers")), false));
                }
                Ok(Err(status)) => return Some((Err(self.connection.on_error_status(lane, &status)), false)),
                Err(_) if oldest.is_some() => {
                    return Some((Err(self.connection.on_timeout(lane, RPCTypes::AppendEntries, limit)), false));
                }
                // The end of the request or of the answers was lost. Keep-alives do not notice that.
                Err(_) if has_sent_all => return None,
                // No append was waiting for an answer.
                Err(_) => {}
            }
        }
    }

    /// Matches an answer with the oldest append that has none. Returns the result, and whether the append was accepted
    /// wholly; `None` if the answer is held back, because that to a later append says the same.
    fn on_response(&mut self, answer: &AppendResponse) -> Result<Option<(StreamAppendResult<TypeConfig>, bool)>> {
        let sent =
            self.pipeline.in_flight().sent.pop_front().ok_or_else(|| unreachable("an answer without a request"))?;
        self.last_response_at = Instant::now();
        let appended = self.connection.on_append_response(&sent, answer)?;
        self.pipeline.window.add_permits(sent.permits as usize);
        let last = match appended {
            Appended::Success => sent.last,
            // Only up to this append's own end: the follower may have later entries already.
            Appended::PartialSuccess(last) => last.min(sent.last),
            Appended::Conflict if sent.previous.is_none() => {
                return Err(unreachable("the node says that its log differs where there is none"));
            }
            rejection => return Ok(Some((rejection.into_stream_result(sent.previous, sent.last), false))),
        };
        if let Some(log) = &self.connection.log
            && let Some(last) = last.filter(|_| sent.bytes > 0)
        {
            if log.is_overdue(last.index + 1) {
                return Err(unreachable("it lags by more log than this node has room for, and will get a snapshot"));
            }
            let is_needed = pacing::is_needed(log, last.index);
            self.pipeline
                .is_needed
                .send_if_modified(|was_needed| std::mem::replace(was_needed, is_needed) != is_needed);
        }
        let fully_accepted = last == sent.last;
        let delivered = !fully_accepted || self.pipeline.try_deliver(last);
        Ok(delivered.then_some((Ok(last), fully_accepted)))
    }
}
