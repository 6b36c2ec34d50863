//! Many calls over one stream: the service `Calls`.
//!
//! An HTTP/2 stream for each small call is most of what the call costs client and server. So small calls share one, and save its
//! tasks, frames and headers ([`direct`] saves more for some). Each call still goes through the same layers and handlers
//! as a separate one. A message type for each operation would have been an alternative, but then every new call would have to be
//! added twice.
//!
//! The calls of a stream are processed concurrently in the task of the stream, and all responses that are ready are sent in one
//! message. If nobody reads the responses, no calls are processed and no more are accepted.
//!
//! The caller is authenticated when the stream is opened, and again after a second or new tokens. A node that stops says so in
//! the stream and finishes the calls that still arrive until the client ends it. The client makes its next calls on another
//! connection.

pub mod direct;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::Future,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
    vec,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{
    Stream, StreamExt,
    future::{BoxFuture, Either, FutureExt, select},
    stream::FuturesUnordered,
};
use http::{Extensions, HeaderName, HeaderValue, Method, Uri, Version, header};
use http_body::Body as _;
use meshstore_api::{
    Error, limits,
    model::{Principal, identity::Identity},
    proto::v1::{
        self, CallStatus, MultiplexRequest, MultiplexResponse, MultiplexedAnswer, MultiplexedCall,
        calls_server::{self, Calls as _, CallsServer},
    },
};
use meshstore_platform::net::Connection;
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};
use tonic::{Code, Request, Response, Status, Streaming, body::Body, service::Routes};
use tower::{Service, util::BoxCloneSyncService};

use crate::{
    door::{authenticate::Credentials, drop_answers::HangUp},
    protocol::{DirectRequest, DirectResponse, FRAME_BYTES, frame_head, methods::MULTIPLEX_PATH},
    services::handlers,
};

/// Responses are sent when they have this many bytes together, or when no more are ready.
const BATCH_BYTES: usize = 64 << 10;
/// Maximum bytes of a call's method and headers, counted as HTTP/2 counts them for a separate call.
const HEAD_BYTES: usize = 16 << 10;
/// What HTTP/2 counts for each header besides its name and value.
const HEADER_BYTES: usize = 32;
/// How long an authentication is valid.
const AUTHENTICATION_TTL: Duration = Duration::from_secs(1);

/// Handles a call with all layers that a separate call passes.
pub type Handlers = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

/// The `Calls` service, which runs multiplexed calls.
pub struct Multiplex {
    handlers: Handlers,
    /// True once the node stops.
    drain: watch::Receiver<bool>,
}

impl Multiplex {
    /// Creates the service. Calls go to these handlers until the node stops.
    pub fn new(handlers: Handlers, drain: watch::Receiver<bool>) -> Self {
        Self { handlers, drain }
    }
}

#[tonic::async_trait]
#[deny(clippy::missing_trait_methods, reason = "a default method would refuse the call")]
impl calls_server::Calls for Multiplex {
    type MultiplexStream = Exchange;

    async fn multiplex(&self, request: Request<Streaming<MultiplexRequest>>) -> Result<Response<Exchange>, Status> {
        let (_, extensions, calls) = request.into_parts();
        let mut drain = self.drain.clone();
        let stopping = async move {
            // A dropped sender means that the node has ended, too.
            let _ = drain.wait_for(|drain| *drain).await;
        };
        Ok(Response::new(Exchange {
            caller: Caller::of(&extensions),
            handlers: self.handlers.clone(),
            calls: Some(calls),
            queued: Vec::new().into_iter(),
            last_number: 0,
            in_flight: FuturesUnordered::new(),
            cancel_handles: BTreeMap::new(),
            stopping: Some(stopping.boxed()),
            failure: None,
        }))
    }
}

/// The caller, as authenticated by the layers before this service.
struct Caller {
    principal: Option<Principal>,
    identity: Option<Arc<Identity>>,
    connection: Option<Connection>,
    hang_up: Option<HangUp>,
    credentials: Option<Credentials>,
    authenticated_at: Instant,
}

impl Caller {
    fn of(extensions: &Extensions) -> Self {
        Self {
            principal: extensions.get().cloned(),
            identity: extensions.get().cloned(),
            connection: extensions.get().cloned(),
            hang_up: extensions.get().cloned(),
            credentials: extensions.get().cloned(),
            authenticated_at: Instant::now(),
        }
    }

    /// Authenticates the caller again if the result may have changed. Errors: `Unauthenticated`.
    fn check(&mut self) -> Result<(), Error> {
        if let Some(credentials) = &mut self.credentials
            && (credentials.take_token_change() || self.authenticated_at.elapsed() >= AUTHENTICATION_TTL)
        {
            let identity = credentials.authenticate()?;
            self.principal = Some(identity.principal.clone());
            self.identity = Some(identity);
            self.authenticated_at = Instant::now();
        }
        Ok(())
    }

    /// Makes the HTTP request that gRPC would have received. Errors: `InvalidArgument`.
    fn request(&self, call: MultiplexedCall) -> Result<http::Request<Body>, Error> {
        let MultiplexedCall { method, request, headers, .. } = call;
        if method == MULTIPLEX_PATH {
            return Err(Error::invalid("method", method, "must not be a stream itself"));
        }
        let header_bytes = headers.iter().map(|header| header.name.len() + header.value.len() + HEADER_BYTES);
        if method.len() + header_bytes.sum::<usize>() > HEAD_BYTES {
            return Err(Error::invalid("headers", "", format!("must have at most {} KiB", HEAD_BYTES >> 10)));
        }
        // Request and values are copied. As parts of the stream's message they would keep all of it in memory, uncounted.
        let request = Bytes::copy_from_slice(&request);
        let invalid_path = |_| Error::invalid("method", "", "must be like /meshstore.v1.Mesh/PutState");
        let mut http_request = http::Request::new(Body::new(Framed::new(request.clone())));
        http_request.extensions_mut().insert(DirectRequest(request));
        *http_request.uri_mut() = Uri::try_from(method).map_err(invalid_path)?;
        *http_request.method_mut() = Method::POST;
        *http_request.version_mut() = Version::HTTP_2;
        self.add_extensions(http_request.extensions_mut());
        let metadata = http_request.headers_mut();
        metadata.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        metadata.insert(header::TE, HeaderValue::from_static("trailers"));
        for v1::CallHeader { name, value } in headers {
            let invalid = || Error::invalid("headers", &name, "must be valid gRPC metadata");
            let header_name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
            let value = match name.ends_with("-bin") {
                true => tonic::metadata::BinaryMetadataValue::from_bytes(&value).as_encoded_bytes().to_vec().into(),
                false => Bytes::copy_from_slice(&value),
            };
            metadata.append(header_name, HeaderValue::from_maybe_shared(value).map_err(|_| invalid())?);
        }
        // The caller is authenticated for the whole stream.
        metadata.remove(header::AUTHORIZATION);
        Ok(http_request)
    }

    fn add_extensions(&self, extensions: &mut Extensions) {
        if let Some(principal) = &self.principal {
            extensions.insert(principal.clone());
        }
        if let Some(identity) = &self.identity {
            extensions.insert(Arc::clone(identity));
        }
        if let Some(credentials) = &self.credentials {
            extensions.insert(credentials.clone());
        }
        if let Some(connection) = &self.connection {
            extensions.insert(connection.clone());
        }
        if let Some(hang_up) = &self.hang_up {
            extensions.insert(hang_up.clone());
        }
    }
}

/// One stream: reads calls and yields responses when polled.
pub struct Exchange {
    caller: Caller,
    handlers: Handlers,
    /// The incoming messages; `None` once they have ended.
    calls: Option<Streaming<MultiplexRequest>>,
    /// Calls of the last message that wait for capacity.
    queued: vec::IntoIter<MultiplexedCall>,
    /// The number of the last call.
    last_number: u64,
    in_flight: FuturesUnordered<BoxFuture<'static, MultiplexedAnswer>>,
    /// By the number of each call in flight: dropping the sender cancels the call.
    cancel_handles: BTreeMap<u64, oneshot::Sender<Infallible>>,
    /// Completes when the node stops; `None` once the client was told that the stream closes.
    stopping: Option<BoxFuture<'static, ()>>,
    /// The status with which the stream ends once all calls have completed.
    failure: Option<Status>,
}

impl Exchange {
    /// Accepts calls while there are some and there is capacity.
    fn accept_calls(&mut self, cx: &mut Context<'_>) {
        while self.in_flight.len() < limits::MULTIPLEXED_CALLS {
            let result = match (self.queued.next(), &mut self.calls) {
                (Some(call), _) => self.start_call(call),
                (None, None) => return,
                (None, Some(calls)) => match calls.poll_next_unpin(cx) {
                    Poll::Ready(Some(Ok(request))) => self.enqueue(request),
                    Poll::Ready(Some(Err(status))) => Err(status),
                    Poll::Ready(None) => {
                        self.calls = None;
                        Ok(())
                    }
                    Poll::Pending => return,
                },
            };
            if let Err(status) = result {
                self.calls = None;
                self.queued = Vec::new().into_iter();
                self.failure = Some(status);
            }
        }
    }

    fn enqueue(&mut self, request: MultiplexRequest) -> Result<(), Status> {
        for number in request.given_up {
            self.cancel_handles.remove(&number);
        }
        // All numbers are checked first, so that no call of an invalid message is started.
        for MultiplexedCall { number, .. } in &request.calls {
            if *number <= self.last_number {
                let rule = format!("must be greater than that of the previous call ({})", self.last_number);
                return Err(Error::invalid("number", number.to_string(), rule).into());
            }
            self.last_number = *number;
        }
        self.queued = request.calls.into_iter();
        Ok(())
    }

    fn start_call(&mut self, call: MultiplexedCall) -> Result<(), Status> {
        self.caller.check()?;
        let number = call.number;
        let (handle, given_up) = oneshot::channel();
        self.cancel_handles.insert(number, handle);
        match self.caller.request(call) {
            Ok(request) => {
                let answer = self.handlers.call(request);
                self.in_flight.push(await_answer(number, answer, given_up).boxed());
            }
            Err(error) => {
                let status = Some(call_status(&error.into()));
                let answer = MultiplexedAnswer { number, response: Bytes::new(), status };
                self.in_flight.push(std::future::ready(answer).boxed());
            }
        }
        Ok(())
    }

    fn drain_ready_answers(&mut self, cx: &mut Context<'_>) -> Vec<MultiplexedAnswer> {
        let mut answers = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Poll::Ready(Some(answer)) = self.in_flight.poll_next_unpin(cx)
        {
            bytes += answer.response.len();
            // Cancelled calls get no response.
            if self.cancel_handles.remove(&answer.number).is_some() {
                answers.push(answer);
            }
        }
        answers
    }
}

impl Stream for Exchange {
    type Item = Result<MultiplexResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            this.accept_calls(cx);
            let in_flight_before = this.in_flight.len();
            let answers = this.drain_ready_answers(cx);
            // A failure is reported only after the last response. Until then the client must not send further calls here.
            let fails_later = this.failure.is_some() && !this.in_flight.is_empty();
            let closing =
                this.stopping.as_mut().is_some_and(|stopping| fails_later || stopping.poll_unpin(cx).is_ready());
            if closing {
                this.stopping = None;
            }
            if closing || !answers.is_empty() {
                return Poll::Ready(Some(Ok(MultiplexResponse { answers, closing })));
            }
            if this.calls.is_none() && this.in_flight.is_empty() {
                return Poll::Ready(this.failure.take().map(Err));
            }
            // Cancelled calls have freed capacity, and no other event would wake this task to use it.
            if this.in_flight.len() == in_flight_before {
                return Poll::Pending;
            }
        }
    }
}

/// Waits for the response to a call, or until it is cancelled.
async fn await_answer(
    number: u64,
    answer: impl Future<Output = Result<http::Response<Body>, Infallible>> + Send,
    given_up: oneshot::Receiver<Infallible>,
) -> MultiplexedAnswer {
    let read = pin!(async {
        match answer.await {
            Ok(answer) => read(answer).await,
            Err(never) => match never {},
        }
    });
    let read = match select(read, given_up).await {
        Either::Left((read, _)) => read,
        Either::Right(_) => Err(Status::cancelled("the caller cancelled it")),
    };
    match read {
        Ok(response) => MultiplexedAnswer { number, response, status: None },
        Err(status) => MultiplexedAnswer { number, response: Bytes::new(), status: Some(call_status(&status)) },
    }
}

fn call_status(status: &Status) -> CallStatus {
    CallStatus {
        code: status.code().into(),
        message: status.message().to_owned(),
        details: Bytes::copy_from_slice(status.details()),
    }
}

/// Reads the single message of a response. Errors: its status.
pub(crate) async fn read(answer: http::Response<Body>) -> Result<Bytes, Status> {
    let (mut head, mut body) = answer.into_parts();
    if let Some(DirectResponse(message)) = head.extensions.remove() {
        return Ok(message);
    }
    // An error without a body has its status in the headers.
    if let Some(status) = Status::from_header_map(&head.headers) {
        return Err(status);
    }
    let mut message = Bytes::new();
    let mut status = None;
    while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        match frame?.into_data() {
            Ok(data) if message.is_empty() => message = data,
            Ok(data) => {
                // The buffer has only one owner, so this does not copy it.
                let mut whole = BytesMut::from(message);
                whole.put(data);
                message = whole.freeze();
            }
            Err(frame) => status = frame.trailers_ref().and_then(Status::from_header_map),
        }
        if has_more(&message) {
            return Err(Status::invalid_argument("the response of this method is a stream: call it by itself"));
        }
    }
    match status {
        Some(status) if status.code() != Code::Ok => Err(status),
        Some(_) if message.len() >= FRAME_BYTES => {
            message.advance(FRAME_BYTES);
            Ok(message)
        }
        _ => Err(Status::internal("the response was truncated")),
    }
}

/// Whether the response has more than one message.
fn has_more(answer: &[u8]) -> bool {
    let length = answer.get(1..).and_then(<[u8]>::first_chunk).map(|length| u32::from_be_bytes(*length));
    length.is_some_and(|length| answer.len() - FRAME_BYTES > usize::try_from(length).unwrap_or(usize::MAX))
}

/// The body of a unary call: the header of the message, then the message.
pub(crate) struct Framed {
    is_head_sent: bool,
    message: Bytes,
}

impl Framed {
    pub(crate) fn new(message: Bytes) -> Self {
        Self { is_head_sent: false, message }
    }

    fn head(&self) -> Bytes {
        // The message is part of a larger one, whose size is limited.
        Bytes::copy_from_slice(&frame_head(u32::try_from(self.message.len()).unwrap_or(u32::MAX)))
    }
}

impl http_body::Body for Framed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Status>>> {
        let next = if self.is_head_sent { std::mem::take(&mut self.message) } else { self.head() };
        self.is_head_sent = true;
        Poll::Ready((!next.is_empty()).then(|| Ok(http_body::Frame::data(next))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_head_sent && self.message.is_empty()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        let head = if self.is_head_sent { 0 } else { FRAME_BYTES };
        http_body::SizeHint::with_exact((head + self.message.len()) as u64)
    }
}

/// Adds the stream of multiplexed calls, which go to `handlers`.
pub(crate) fn with_multiplexed(routes: Routes, handlers: Handlers, drain: watch::Receiver<bool>) -> Routes {
    let mut stream = handlers::Handlers::default();
    stream.exchange(MULTIPLEX_PATH, &Arc::new(Multiplex::new(handlers, drain)), |calls, request| async move {
        Ok(calls.multiplex(request).await?.map(|answers| answers.boxed()))
    });
    Routes::from(routes.into_axum_router().route_service(MULTIPLEX_PATH, stream))
}

/// The `Calls` service for a tonic server.
pub fn multiplexed(handlers: Handlers, drain: watch::Receiver<bool>) -> CallsServer<Multiplex> {
    CallsServer::new(Multiplex::new(handlers, drain))
        .max_decoding_message_size(limits::CLIENT_DECODE_BYTES)
        .max_encoding_message_size(limits::PEER_DECODE_BYTES)
}
