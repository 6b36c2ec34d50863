//! Multiplexing and batching of small calls over one HTTP/2 stream of a connection: the client's side of the service `Calls`.
//!
//! A separate stream for each small call would be most of its cost, on both sides. So calls that wait to be sent go together in
//! one message, responses come back together, and each response is matched to its call by a number. The first call opens the
//! stream; after it broke, the next call opens another. An address without this service (a proxy may hide it) is called by
//! ordinary gRPC calls.
//!
//! A node that is about to stop announces this in the stream. It still completes the calls that it has received, and the next
//! call opens another stream.
//!
//! If the stream breaks, calls that were still waiting to be sent have certainly not been executed, and go into the next
//! stream. The outcome of those that were sent is unknown.
//!
//! If the node reads more slowly than calls are made, those that have waited too long are refused here. Sent so late they would time
//! out, and keep the next ones waiting until they are late, too.

use std::{
    collections::{BTreeMap, VecDeque},
    error, fmt,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    limits,
    model::presence::is_urgent_call,
    proto::v1::{
        CallHeader, CallStatus, MultiplexRequest, MultiplexResponse, MultiplexedAnswer, MultiplexedCall,
        calls_client::CallsClient,
    },
};
use prost::Message as _;
use tokio::{sync::oneshot, time::Instant};
use tonic::{
    Code, Request, Response, Status,
    client::Grpc,
    codegen::{http::uri::PathAndQuery, tokio_stream::Stream},
    metadata::{AsciiMetadataValue, KeyAndValueRef, MetadataMap},
    transport::Channel,
};

use super::{
    backoff::overloaded,
    codec::BytesCodec,
    endpoints::lock,
    frame_counter::{CountedChannel, FrameCounter},
};

/// No further call is added to a message that has this many bytes of requests.
const BATCH_BYTES: usize = 64 << 10;
/// How long ordinary calls are made to an address that lacks the service, before it is tried again.
const FALLBACK_PERIOD: Duration = Duration::from_secs(60);
/// A call falls back to an ordinary gRPC call after this many streams broke before it was sent.
const MAX_STREAM_ATTEMPTS: u32 = 3;
/// The header with the client's token.
pub(crate) const AUTHORIZATION: &str = "authorization";

/// A connection, and the stream for small calls on it.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) channel: Channel,
    /// A second connection, for large requests. On a slow link, small calls and liveness probes would queue behind them.
    pub(crate) bulk_channel: Arc<Channel>,
    pub(super) received: FrameCounter,
    /// `None` if every call is made as an ordinary call.
    slot: Option<Arc<Mutex<StreamSlot>>>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

/// The current stream, if there is one.
#[derive(Default)]
struct StreamSlot {
    open: Option<OpenStream>,
    /// Until when only ordinary calls are made.
    fallback_until: Option<Instant>,
}

/// The open stream. When this is dropped, the stream takes no more calls, and ends once all have completed.
struct OpenStream(Arc<Calls>);

impl Drop for OpenStream {
    fn drop(&mut self) {
        lock(&self.0.0).close();
    }
}

/// The outcome of a call in a stream.
enum Outcome {
    Responded(Bytes),
    Failed(Status),
    /// The stream broke before the call was sent.
    NotSent,
    /// The node does not know this service.
    Unsupported,
}

impl Connection {
    /// With `streaming`, small calls share a stream of the connection.
    pub(crate) fn new(channel: Channel, bulk_channel: Channel, streaming: bool) -> Self {
        Self {
            channel,
            bulk_channel: Arc::new(bulk_channel),
            received: FrameCounter::default(),
            slot: streaming.then(Arc::default),
        }
    }

    /// Makes a unary call, in the shared stream or as an ordinary call. After `send_by` a congested stream refuses it.
    pub(crate) async fn call(
        self,
        method: &'static str,
        request: Request<Bytes>,
        send_by: Option<Instant>,
    ) -> Result<Response<Bytes>, Status> {
        if let Some(response) = self.call_in_stream(method, &request, send_by).await {
            return response;
        }
        self.call_unmultiplexed(method, request).await
    }

    /// Makes a unary call as an ordinary call, which does not wait for the others on this connection.
    pub(crate) async fn call_unmultiplexed(
        self,
        method: &'static str,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        // Boxed, since every call's future would otherwise reserve space for it, and be copied with that space several times.
        Box::pin(async move {
            let is_large = request.get_ref().len() > limits::MULTIPLEXED_BYTES;
            let channel = if is_large { Arc::unwrap_or_clone(self.bulk_channel) } else { self.channel };
            let mut client =
                Grpc::new(self.received.count(channel)).max_decoding_message_size(limits::PEER_DECODE_BYTES);
            client.ready().await.map_err(|error| Status::unknown(format!("the connection is not ready: {error}")))?;
            client.unary(request, PathAndQuery::from_static(method), BytesCodec).await
        })
        .await
    }

    /// Makes a call in the shared stream. Returns `None` if it must be made as an ordinary call.
    async fn call_in_stream(
        &self,
        method: &'static str,
        request: &Request<Bytes>,
        send_by: Option<Instant>,
    ) -> Option<Result<Response<Bytes>, Status>> {
        let slot = self.slot.as_ref()?;
        if request.get_ref().len() > limits::MULTIPLEXED_BYTES {
            return None;
        }
        for _ in 0..MAX_STREAM_ATTEMPTS {
            let waiting = self.send(slot, method, request, send_by)?;
            match waiting.outcome().await {
                Outcome::Responded(response) => return Some(Ok(Response::new(response))),
                Outcome::Failed(status) => return Some(Err(status)),
                Outcome::NotSent => {}
                Outcome::Unsupported => {
                    lock(slot).fallback_until = Some(Instant::now() + FALLBACK_PERIOD);
                    return None;
                }
            }
        }
        None
    }

    /// Puts a call into the stream, and opens one if necessary. Returns `None` if the call must be made as an ordinary call.
    fn send(
        &self,
        slot: &Mutex<StreamSlot>,
        method: &str,
        request: &Request<Bytes>,
        send_by: Option<Instant>,
    ) -> Option<PendingCall> {
        let metadata = request.metadata();
        let request = request.get_ref().clone();
        let mut call = MultiplexedCall { number: 0, method: method.to_owned(), request, headers: headers(metadata) };
        let mut slot = lock(slot);
        if slot.fallback_until.is_some_and(|until| until > Instant::now()) {
            return None;
        }
        if let Some(OpenStream(calls)) = &slot.open {
            // The node stops reading from a stream with too many pending calls, so urgent calls bypass a busy stream.
            if is_urgent_call(method) && lock(&calls.0).waiting.len() >= limits::MULTIPLEXED_CALLS / 2 {
                return None;
            }
            match Calls::add(calls, call, send_by) {
                Ok(waiting) => return Some(waiting),
                Err(unsent_call) => call = unsent_call,
            }
        }
        let calls = Arc::<Calls>::default();
        let waiting = Calls::add(&calls, call, send_by).ok();
        slot.open = Some(OpenStream(calls.clone()));
        tokio::spawn(calls.run(self.received.count(self.channel.clone()), metadata.get(AUTHORIZATION).cloned()));
        waiting
    }
}

/// The metadata of a call, without the token, which is sent once for the whole stream.
fn headers(metadata: &MetadataMap) -> Vec<CallHeader> {
    let header = |pair: KeyAndValueRef<'_>| match pair {
        KeyAndValueRef::Ascii(name, _) if name == AUTHORIZATION => None,
        KeyAndValueRef::Ascii(name, value) => {
            Some(CallHeader { name: name.as_str().into(), value: Bytes::copy_from_slice(value.as_bytes()) })
        }
        // Only this client adds binary headers, so each of them can be decoded.
        KeyAndValueRef::Binary(name, value) => {
            Some(CallHeader { name: name.as_str().into(), value: value.to_bytes().ok()? })
        }
    };
    metadata.iter().filter_map(header).collect()
}

/// The calls of one stream.
#[derive(Default)]
struct Calls(Mutex<State>);

#[derive(Default)]
struct State {
    /// The number of the last call.
    last_number: u64,
    /// The calls that have not been sent yet, in the order of their numbers.
    queue: VecDeque<QueuedCall>,
    /// The numbers of sent calls that their callers have cancelled, and whose cancellation has not been sent to the
    /// node yet.
    cancellations: Vec<u64>,
    /// The callers that wait for a response, by the number of their call.
    waiting: BTreeMap<u64, oneshot::Sender<Outcome>>,
    /// The number of callers that have been woken with their outcome, and have not run yet.
    resuming: usize,
    /// Whether the stream has just yielded to those callers.
    has_yielded: bool,
    /// Wakes the stream when there is something to send.
    waker: Option<Waker>,
    /// No more calls are accepted.
    closed: bool,
    /// The stream has ended.
    ended: bool,
}

struct QueuedCall {
    call: MultiplexedCall,
    send_by: Option<Instant>,
}

impl State {
    /// Hands a caller its outcome, unless it has given up.
    fn complete(&mut self, number: u64, outcome: Outcome) {
        if let Some(waiting) = self.waiting.remove(&number) {
            self.resuming += 1;
            // The caller may be giving up right now.
            let _ = waiting.send(outcome);
        }
    }

    /// How many of the queued calls fit into the next message.
    fn batch_len(&self) -> usize {
        let mut bytes = 0;
        let fits = |queued: &&QueuedCall| {
            let fits = bytes < BATCH_BYTES;
            bytes += queued.call.encoded_len();
            fits
        };
        self.queue.iter().take(limits::MULTIPLEXED_CALLS).take_while(fits).count()
    }

    /// Refuses the oldest calls, as long as they are late and the queue holds more than one message.
    fn refuse_late_calls(&mut self) {
        while self.queue.front().is_some_and(|first| first.send_by.is_some_and(|send_by| send_by < Instant::now()))
            && self.batch_len() < self.queue.len()
            && let Some(late) = self.queue.pop_front()
        {
            let refusal = overloaded("this client makes calls faster than the node reads them".into());
            self.complete(late.call.number, Outcome::Failed(refusal.into()));
        }
    }

    fn close(&mut self) {
        self.closed = true;
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Calls {
    /// Assigns a number to a call and queues it. Returns the call as the error if the stream accepts no more calls.
    fn add(calls: &Arc<Self>, call: MultiplexedCall, send_by: Option<Instant>) -> Result<PendingCall, MultiplexedCall> {
        let mut state = lock(&calls.0);
        if state.ended || state.closed {
            return Err(call);
        }
        state.last_number += 1;
        let number = state.last_number;
        state.queue.push_back(QueuedCall { call: MultiplexedCall { number, ..call }, send_by });
        let (sender, outcome) = oneshot::channel();
        state.waiting.insert(number, sender);
        state.wake();
        Ok(PendingCall { number, outcome, calls: calls.clone() })
    }

    /// Opens the stream and passes responses to the callers, until the stream ends.
    async fn run(self: Arc<Self>, channel: CountedChannel, authorization: Option<AsciiMetadataValue>) {
        let mut request = Request::new(Outgoing(self.clone()));
        if let Some(authorization) = authorization {
            request.metadata_mut().insert(AUTHORIZATION, authorization);
        }
        let mut client = CallsClient::new(channel).max_decoding_message_size(limits::PEER_DECODE_BYTES);
        let mut responses = match client.multiplex(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => return self.end(&status, false),
        };
        loop {
            match responses.message().await {
                Ok(Some(message)) => self.dispatch(message),
                Ok(None) => return self.end(&stream_closed(), true),
                Err(status) => return self.end(&status, true),
            }
        }
    }

    /// Hands each response to its caller.
    fn dispatch(&self, MultiplexResponse { answers: responses, closing }: MultiplexResponse) {
        let mut state = lock(&self.0);
        if closing {
            state.close();
        }
        for MultiplexedAnswer { number, response, status } in responses {
            let outcome = status.map_or(Outcome::Responded(response), |status| Outcome::Failed(to_status(status)));
            state.complete(number, outcome);
        }
    }

    /// Ends all calls of the stream with this status. If the stream was never opened (`opened` is false), none of them counts
    /// as "not sent": the status is their outcome.
    fn end(&self, status: &Status, opened: bool) {
        let mut state = lock(&self.0);
        state.ended = true;
        let first_unsent = match state.queue.front() {
            Some(first) if opened => first.call.number,
            _ => u64::MAX,
        };
        state.queue.clear();
        for (number, waiting) in std::mem::take(&mut state.waiting) {
            let _ = waiting.send(match status.code() {
                Code::Unimplemented => Outcome::Unsupported,
                _ if number >= first_unsent => Outcome::NotSent,
                _ => Outcome::Failed(status.clone()),
            });
        }
    }
}

/// Converts the status in a response.
pub(crate) fn to_status(CallStatus { code, message, details }: CallStatus) -> Status {
    Status::with_details(Code::from(code), message, details)
}

/// The source of the status when the node ended the stream, as it does before it stops.
#[derive(Debug)]
struct StreamClosed;

impl fmt::Display for StreamClosed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the node closed the stream of calls")
    }
}

impl error::Error for StreamClosed {}

fn stream_closed() -> Status {
    let mut status = Status::unknown(StreamClosed.to_string());
    // With a source the status counts as a broken connection, and not as a response of the node.
    status.set_source(Arc::new(StreamClosed));
    status
}

/// A call that waits for its response. Dropping it cancels the call.
struct PendingCall {
    number: u64,
    outcome: oneshot::Receiver<Outcome>,
    calls: Arc<Calls>,
}

impl PendingCall {
    async fn outcome(mut self) -> Outcome {
        // Whoever ends the stream completes all its calls, except when the runtime is shut down.
        (&mut self.outcome).await.unwrap_or_else(|_| Outcome::Failed(stream_closed()))
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        let mut state = lock(&self.calls.0);
        if state.waiting.remove(&self.number).is_none() {
            state.resuming = state.resuming.saturating_sub(1);
            return;
        }
        match state.queue.binary_search_by_key(&self.number, |queued| queued.call.number) {
            Ok(index) => drop(state.queue.remove(index)),
            Err(_) => {
                state.cancellations.push(self.number);
                state.wake();
            }
        }
    }
}

/// The outgoing side of the stream: each poll sends the waiting calls, as many as fit into a message.
struct Outgoing(Arc<Calls>);

impl Stream for Outgoing {
    type Item = MultiplexRequest;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<MultiplexRequest>> {
        let mut state = lock(&self.0.0);
        if state.queue.is_empty() && state.cancellations.is_empty() {
            if state.closed {
                return Poll::Ready(None);
            }
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        // tokio runs a task that was just woken before all others, so each call would be sent alone. Callers that got
        // their responses together are about to make their next calls, so the stream yields once in order to batch
        // them.
        state.has_yielded = !state.has_yielded && state.resuming > 0;
        if state.has_yielded {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        state.refuse_late_calls();
        let batch_len = state.batch_len();
        let calls = state.queue.drain(..batch_len).map(|queued| queued.call).collect();
        Poll::Ready(Some(MultiplexRequest { calls, given_up: std::mem::take(&mut state.cancellations) }))
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::{Error, error::Cause};

    use super::*;

    fn call(calls: &Arc<Calls>) -> PendingCall {
        Calls::add(calls, MultiplexedCall::default(), None).unwrap()
    }

    fn respond(calls: &Calls, callers: &[PendingCall]) {
        let response = |caller: &PendingCall| MultiplexedAnswer { number: caller.number, ..Default::default() };
        calls.dispatch(MultiplexResponse { answers: callers.iter().map(response).collect(), closing: false });
    }

    /// The number of calls that one poll sends.
    fn poll(calls: &Arc<Calls>) -> usize {
        match Pin::new(&mut Outgoing(Arc::clone(calls))).poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(message) => message.unwrap().calls.len(),
            Poll::Pending => 0,
        }
    }

    #[test]
    fn the_stream_yields_once_and_only_to_callers_that_just_got_responses() {
        let calls = Arc::default();
        let single = [call(&calls)];
        assert_eq!(poll(&calls), 1);
        respond(&calls, &single);
        drop(single);
        let completed = [call(&calls), call(&calls)];
        assert_eq!(poll(&calls), 2, "nobody else is about to call");
        respond(&calls, &completed);
        let _next = call(&calls);
        assert_eq!([poll(&calls), poll(&calls)], [0, 1], "callers that do not run hold up no other");
    }

    #[tokio::test(start_paused = true)]
    async fn late_calls_are_refused_only_while_more_than_a_message_is_queued() {
        let calls = Arc::default();
        let add = |patience_ms| {
            let call = MultiplexedCall { request: vec![0; BATCH_BYTES / 2].into(), ..MultiplexedCall::default() };
            Calls::add(&calls, call, Some(Instant::now() + Duration::from_millis(patience_ms))).unwrap()
        };
        let _after_a_pause = [add(10), add(10)];
        tokio::time::advance(Duration::from_millis(20)).await;
        assert_eq!(poll(&calls), 2);

        let late = add(10);
        let _in_time = [add(50), add(50), add(50)];
        tokio::time::advance(Duration::from_millis(20)).await;
        assert_eq!(poll(&calls), 2);
        let Outcome::Failed(refusal) = late.outcome().await else { panic!("the late call was not refused") };
        let refusal = Error::from(refusal);
        assert!(refusal.cause() == Cause::Overloaded && !refusal.may_have_applied(), "{refusal}");
        assert_eq!(poll(&calls), 1);
    }
}
