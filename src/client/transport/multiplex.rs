//! Many small calls over one HTTP/2 stream of a connection: the client's side of the gRPC service `Calls`.
//!
//! A separate stream for each small call would be most of its cost, on both sides. So calls that wait to be sent go together in
//! one message, answers come back together, and each answer is matched to its call by a number. The first call opens the
//! stream; after it broke, the next call opens another. A node that does not know this service (an older one) is called by
//! ordinary gRPC calls.
//!
//! A node that is about to stop announces this in the stream. It still answers the calls that it has received, and the next
//! call opens another stream.
//!
//! If the stream breaks, calls that were still waiting to be sent have certainly not been executed, and go into the next
//! stream. The outcome of those that were sent is unknown.

use std::{
    collections::BTreeMap,
    error, fmt,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use meshstore_api::{
    limits,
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

use super::{codec::Encoded, endpoints::lock};

/// No further call is added to a message that has this many bytes of requests.
const MESSAGE_BYTES: usize = 64 << 10;
/// How long ordinary calls are made to a node that does not know the service. It may be upgraded in the meantime.
const ORDINARY: Duration = Duration::from_secs(60);
/// How many streams may break before a call was sent, until it is made as an ordinary call.
const MOST_STREAMS: u32 = 3;
/// The header with the client's token.
pub(crate) const AUTHORIZATION: &str = "authorization";

/// A connection, and the stream for small calls on it.
#[derive(Clone)]
pub(crate) struct Line {
    pub(crate) channel: Channel,
    /// `None` if every call is made as an ordinary call.
    place: Option<Arc<Mutex<Place>>>,
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Line").finish_non_exhaustive()
    }
}

/// The current stream, if there is one.
#[derive(Default)]
struct Place {
    open: Option<Open>,
    /// Until when only ordinary calls are made.
    ordinary: Option<Instant>,
}

/// The open stream. When this is dropped, the stream takes no more calls, and ends once all of them are answered.
struct Open(Arc<Calls>);

impl Drop for Open {
    fn drop(&mut self) {
        lock(&self.0.0).close();
    }
}

/// The outcome of a call in a stream.
enum Outcome {
    Answered(Bytes),
    Failed(Status),
    /// The stream broke before the call was sent.
    NotSent,
    /// The node does not know this service.
    Unknown,
}

impl Line {
    /// With `streaming`, small calls share a stream of the connection.
    pub(crate) fn new(channel: Channel, streaming: bool) -> Self {
        Self { channel, place: streaming.then(Arc::default) }
    }

    /// Makes a unary call, in the shared stream or as an ordinary call.
    pub(crate) async fn call(self, method: &'static str, request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        if let Some(answer) = self.call_in_stream(method, &request).await {
            return answer;
        }
        self.call_apart(method, request).await
    }

    /// Makes a unary call as an ordinary call, which does not wait for the others on this connection.
    pub(crate) async fn call_apart(
        self,
        method: &'static str,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        // Boxed, since the future of every call would otherwise have room for it, and be copied with that room several times.
        Box::pin(async move {
            let mut client = Grpc::new(self.channel).max_decoding_message_size(limits::PEER_DECODE_BYTES);
            client.ready().await.map_err(|error| Status::unknown(format!("the connection is not ready: {error}")))?;
            client.unary(request, PathAndQuery::from_static(method), Encoded).await
        })
        .await
    }

    /// Makes a call in the shared stream. Returns `None` if it must be made as an ordinary call.
    async fn call_in_stream(
        &self,
        method: &'static str,
        request: &Request<Bytes>,
    ) -> Option<Result<Response<Bytes>, Status>> {
        let place = self.place.as_ref()?;
        if request.get_ref().len() > limits::MULTIPLEXED_BYTES {
            return None;
        }
        for _ in 0..MOST_STREAMS {
            let waiting = self.send(place, method, request)?;
            match waiting.outcome().await {
                Outcome::Answered(answer) => return Some(Ok(Response::new(answer))),
                Outcome::Failed(status) => return Some(Err(status)),
                Outcome::NotSent => {}
                Outcome::Unknown => {
                    lock(place).ordinary = Some(Instant::now() + ORDINARY);
                    return None;
                }
            }
        }
        None
    }

    /// Puts a call into the stream, and opens one if necessary. Returns `None` if the call must be made as an ordinary call.
    fn send(&self, place: &Mutex<Place>, method: &str, request: &Request<Bytes>) -> Option<Waiting> {
        let (request, metadata) = (request.get_ref().clone(), request.metadata());
        let mut call = MultiplexedCall { number: 0, method: method.to_owned(), request, headers: headers(metadata) };
        let mut place = lock(place);
        if place.ordinary.is_some_and(|until| until > Instant::now()) {
            return None;
        }
        if let Some(Open(calls)) = &place.open {
            match Calls::add(calls, call) {
                Ok(waiting) => return Some(waiting),
                Err(refused) => call = refused,
            }
        }
        let calls = Arc::<Calls>::default();
        let waiting = Calls::add(&calls, call).ok();
        place.open = Some(Open(calls.clone()));
        tokio::spawn(calls.run(self.channel.clone(), metadata.get(AUTHORIZATION).cloned()));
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
    last: u64,
    /// The calls that have not been sent yet, in the order of their numbers.
    queue: Vec<MultiplexedCall>,
    given_up: Vec<u64>,
    /// The callers that wait for an answer, by the number of their call.
    waiting: BTreeMap<u64, oneshot::Sender<Outcome>>,
    /// Wakes the stream when there is something to send.
    sender: Option<Waker>,
    /// No more calls are accepted.
    closed: bool,
    /// The stream has ended.
    ended: bool,
}

impl State {
    fn close(&mut self) {
        self.closed = true;
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }
}

impl Calls {
    /// Numbers a call and adds it. Gives it back if the stream takes no more.
    fn add(calls: &Arc<Self>, call: MultiplexedCall) -> Result<Waiting, MultiplexedCall> {
        let mut state = lock(&calls.0);
        if state.ended || state.closed {
            return Err(call);
        }
        state.last += 1;
        let number = state.last;
        state.queue.push(MultiplexedCall { number, ..call });
        let (sender, outcome) = oneshot::channel();
        state.waiting.insert(number, sender);
        state.wake();
        Ok(Waiting { number, outcome, calls: calls.clone() })
    }

    /// Opens the stream and passes answers to the callers, until the stream ends.
    async fn run(self: Arc<Self>, channel: Channel, authorization: Option<AsciiMetadataValue>) {
        let mut request = Request::new(Outgoing(self.clone()));
        if let Some(authorization) = authorization {
            request.metadata_mut().insert(AUTHORIZATION, authorization);
        }
        let mut client = CallsClient::new(channel).max_decoding_message_size(limits::PEER_DECODE_BYTES);
        let mut answers = match client.multiplex(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => return self.end(&status, false),
        };
        loop {
            match answers.message().await {
                Ok(Some(message)) => self.answer(message),
                Ok(None) => return self.end(&ended(), true),
                Err(status) => return self.end(&status, true),
            }
        }
    }

    fn answer(&self, MultiplexResponse { answers, closing }: MultiplexResponse) {
        let mut state = lock(&self.0);
        if closing {
            state.close();
        }
        for MultiplexedAnswer { number, response, status } in answers {
            if let Some(waiting) = state.waiting.remove(&number) {
                // The caller may have given up in the meantime.
                let _ = waiting.send(match status {
                    None => Outcome::Answered(response),
                    Some(status) => Outcome::Failed(told(status)),
                });
            }
        }
    }

    /// Ends all calls of the stream with this status. If the stream was never opened (`opened` is false), none of them counts
    /// as "not sent": the status is their answer.
    fn end(&self, status: &Status, opened: bool) {
        let mut state = lock(&self.0);
        state.ended = true;
        let unsent = state.queue.first().map(|call| call.number).filter(|_| opened).unwrap_or(u64::MAX);
        state.queue.clear();
        for (number, waiting) in std::mem::take(&mut state.waiting) {
            let _ = waiting.send(match status.code() {
                Code::Unimplemented => Outcome::Unknown,
                _ if number >= unsent => Outcome::NotSent,
                _ => Outcome::Failed(status.clone()),
            });
        }
    }
}

/// Converts the status in an answer.
fn told(CallStatus { code, message, details }: CallStatus) -> Status {
    Status::with_details(Code::from(code), message, details)
}

/// The source of the status when the node ended the stream, as it does before it stops.
#[derive(Debug)]
struct Ended;

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the node closed the stream of calls")
    }
}

impl error::Error for Ended {}

fn ended() -> Status {
    let mut status = Status::unknown(Ended.to_string());
    // With a source the status counts as a broken connection, and not as an answer of the node.
    status.set_source(Arc::new(Ended));
    status
}

/// A call that waits for its answer. Dropping it gives the call up.
struct Waiting {
    number: u64,
    outcome: oneshot::Receiver<Outcome>,
    calls: Arc<Calls>,
}

impl Waiting {
    async fn outcome(mut self) -> Outcome {
        // Whoever ends the stream answers all its calls, except when the runtime is shut down.
        (&mut self.outcome).await.unwrap_or_else(|_| Outcome::Failed(ended()))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut state = lock(&self.calls.0);
        if state.waiting.remove(&self.number).is_none() {
            return;
        }
        match state.queue.iter().position(|call| call.number == self.number) {
            Some(place) => drop(state.queue.remove(place)),
            None => {
                state.given_up.push(self.number);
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
        if state.queue.is_empty() && state.given_up.is_empty() {
            if state.closed {
                return Poll::Ready(None);
            }
            state.sender = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let mut bytes = 0;
        let fit = state.queue.iter().take(limits::MULTIPLEXED_CALLS).take_while(|call| {
            let fits = bytes < MESSAGE_BYTES;
            bytes += call.encoded_len();
            fits
        });
        let fit = fit.count();
        let calls = state.queue.drain(..fit).collect();
        Poll::Ready(Some(MultiplexRequest { calls, given_up: std::mem::take(&mut state.given_up) }))
    }
}
