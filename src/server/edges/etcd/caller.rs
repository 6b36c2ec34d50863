//! A client of etcd, and its calls.
//!
//! etcd blocks a call while there is no leader, so a call that was certainly not applied is retried here until its
//! deadline. A write whose outcome is unknown is never retried: the client gets "request timed out", which means the
//! same in etcd.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    future::{OptionFuture, pending},
    stream::{self, BoxStream, select},
};
use http::{HeaderMap, HeaderValue, Response, header::AUTHORIZATION, request::Parts};
use http_body_util::StreamBody;
use meshstore_api::{
    Error, limits,
    model::trace::{TRACESTATE, TraceParent},
    proto::error_from_status,
};
use meshstore_etcd::{
    errors::{self, NO_LEADER, STOPPED, TIMED_OUT, USER_EMPTY},
    wire::{self, path},
};
use meshstore_platform::{
    net::Connection,
    security::{bearer_token, jwt::is_jwt, login::LoginToken},
};
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status, body::Body};

use super::{
    Messages, Shared, keep_alives, locks, messages, single,
    watch::{Pieces, pieces},
};
use crate::{
    middleware::{
        authenticate::RECHECK_AFTER,
        load_limits::{Memory, Part},
        request::{Head, Origin, trace_of},
    },
    protocol::{
        methods,
        timeout::{Timeout, time_allowed},
        unary::Framed,
    },
    services::etcd::{RANGE_BYTES, catch_up_to, header},
};

/// The pause before a retry. It is short compared with an election, so that the call reaches a new leader soon.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The timeout of one keep-alive attempt, so that a frozen leader does not make the lease expire.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// A client that requires a leader gets the "no leader" error only after this time, which outlasts an election.
const LEADERLESS_MS: u64 = 3_000;
/// That error is also withheld during this grace period after startup, while the node may not have heard from the
/// leader yet.
const START_GRACE: Duration = Duration::from_secs(10);
/// How often a stream checks whether there is a leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The response to a call.
pub(super) enum CallResponse {
    One(Framed),
    /// A stream, or a single message that may take longer than the timeout of a unary call.
    Many(Messages),
}

/// An admitted client of etcd, with what is needed to call the handlers on its behalf.
#[derive(Clone)]
pub(super) struct Caller {
    shared: Arc<Shared>,
    /// The headers that are sent with each call of a handler.
    headers: HeaderMap,
    trace: Option<TraceParent>,
    /// The caller and connection, as authenticated when the call arrived.
    origin: Origin,
    /// The client's timeout, or the default.
    time_allowed: Duration,
    timeout: Timeout,
    /// The reservation for the edge's buffers, and for the handler of a unary call. Other handler calls have their own.
    pub(super) memory: Memory,
    /// Whether the client wants an error instead of waiting if this node has no leader.
    requires_leader: bool,
}

/// Why the edge calls a unary handler.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The client's own call, which was admitted when it arrived.
    Call,
    /// One of several steps of the client's call. Steps may run much later, or concurrently.
    Step,
}

/// One attempt of a call.
#[derive(Clone, Copy)]
struct Attempt {
    /// The time until the deadline.
    left: Duration,
    is_first: bool,
}

/// Translates a status for a client of etcd. A status without details is not ours, or is already translated.
pub(super) fn to_etcd_status(status: Status) -> Status {
    if status.details().is_empty() { status } else { errors::status(&error_from_status(&status)) }
}

pub(super) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn response_messages(stream: Response<Body>) -> Messages {
    messages(stream.into_body(), usize::MAX, Memory::default())
}

/// etcd's status for a caller who is not admitted. Its clients compare the text, so our reason goes into the metadata.
fn refusal(error: &Error, has_token: bool) -> Status {
    let Error::Unauthenticated(reason) = error else { return errors::status(error) };
    let mut status = if has_token { errors::status(error) } else { USER_EMPTY.into() };
    if let Ok(reason) = reason.replace(|char: char| !char.is_ascii(), "?").parse() {
        status.metadata_mut().insert("meshstore-reason", reason);
    }
    status
}

fn bearer(token: &[u8]) -> Option<HeaderValue> {
    HeaderValue::from_bytes(&[b"Bearer ", token.strip_prefix(b"Bearer ").unwrap_or(token)].concat()).ok()
}

impl Caller {
    /// Authenticates the client and reserves memory for its call. After an error the request body must not be read.
    pub(super) async fn admit(shared: Arc<Shared>, head: &Parts, path: &str) -> Result<Self, Status> {
        let mut token = None;
        let mut requires_leader = false;
        let mut headers = HeaderMap::new();
        for (name, value) in &head.headers {
            match name.as_str() {
                "token" => token = token.or(Some(value)),
                "hasleader" | "grpc-metadata-hasleader" => requires_leader |= value == "true",
                TRACESTATE => _ = headers.append(name, value.clone()),
                _ => {}
            }
        }
        let token = token.or_else(|| head.headers.get(AUTHORIZATION)).filter(|token| !token.is_empty());
        if let Some(token) = token.and_then(|token| bearer(token.as_bytes())) {
            headers.insert(AUTHORIZATION, token);
        }
        let timeout = Timeout::start(&head.headers);
        let time_allowed = match timeout.allowed {
            Some(_) => timeout.duration(),
            None => time_allowed(&head.headers).map_err(|error| errors::status(&error))?,
        };
        let mut origin = Origin::of(&head.extensions);
        let Shared { authenticate, node, middleware, .. } = &*shared;
        authenticate.check_transport(origin.proof()).map_err(|error| errors::status(&error))?;
        if token.is_some() {
            // The login may have been at another node, which is ahead of this one.
            if let Some(login) = bearer_token(&headers).and_then(LoginToken::parse) {
                Box::pin(catch_up_to(node, login.claims.revision)).await;
            }
            Box::pin(authenticate.fetch_missing_key(&headers)).await;
        }
        if path != path::AUTHENTICATE {
            authenticate.check_origin(&mut origin, &headers).map_err(|error| refusal(&error, token.is_some()))?;
        }
        let principal = origin.is_authenticated.then(|| origin.principal().clone());
        let memory = middleware.load_limits.admit_to_edge(principal, origin.link.as_ref());
        let memory = memory.map_err(|error| errors::status(&error))?;
        let trace = trace_of(&head.headers);
        let caller = Self { shared, headers, trace, origin, time_allowed, timeout, memory, requires_leader };
        if caller.lacks_leader() { Err(NO_LEADER.into()) } else { Ok(caller) }
    }

    /// Dispatches a call by its gRPC path. Watches go through [`Self::watch_in_pieces`].
    pub(super) async fn call(&self, path: &str, mut requests: Messages) -> Result<CallResponse, Status> {
        if path == path::KEEP_ALIVE {
            let caller = self.clone();
            let keep_alive = move |request: wire::LeaseKeepAliveRequest| {
                let caller = caller.clone();
                async move {
                    let request = request.encode_to_vec().into();
                    let response = caller.unary(path::KEEP_ALIVE, request, caller.time_allowed, Purpose::Step).await;
                    response.map(Framed::into_message)
                }
            };
            // Requests are decoded first, so that a waiting keep-alive holds only a lease id.
            let responses = keep_alives::in_rounds(requests.map(|request| decode(request?)).map_ok(keep_alive));
            return Ok(CallResponse::Many(self.with_stream_end(responses.boxed())));
        }
        let request = single(&mut requests).await?;
        match methods::method(path) {
            Some(method) if [path::RANGE_STREAM, path::SNAPSHOT].contains(&path) => {
                let response = Box::pin(self.download(self.head(method.path), request)).await?;
                Ok(CallResponse::Many(self.with_stream_end(response_messages(response))))
            }
            Some(method) => {
                self.unary(method.path, request, self.time_allowed, Purpose::Call).await.map(CallResponse::One)
            }
            None if path == path::AUTHENTICATE => Box::pin(self.log_in(decode(request)?)).await.map(CallResponse::One),
            None => Box::pin(locks::call(self, path, request)).await,
        }
    }

    /// Makes a unary call as a step of another.
    pub(super) async fn subcall<A: Message + Default>(
        &self,
        path: &'static str,
        request: impl Message,
    ) -> Result<A, Status> {
        let time = Duration::from_millis(limits::DEADLINE_DEFAULT_MS);
        decode(self.unary(path, request.encode_to_vec().into(), time, Purpose::Step).await?.into_message())
    }

    /// Opens a stream of watches whose messages are small.
    pub(super) async fn watch(&self, requests: Messages) -> Result<Messages, Status> {
        self.open_watch(requests).await.map(response_messages)
    }

    /// Opens a client's stream of watches.
    pub(super) async fn watch_in_pieces(&self, requests: Messages) -> Result<Pieces, Status> {
        Ok(self.with_stream_end(pieces(Box::pin(self.open_watch(requests)).await?.into_body())))
    }

    async fn open_watch(&self, requests: Messages) -> Result<Response<Body>, Status> {
        let frames = requests.map_ok(|request| http_body::Frame::data(Framed::copy_of(&request).into_bytes()));
        let opened = self.open_stream(self.head(path::WATCH), Body::new(StreamBody::new(frames))).await;
        opened.map_err(|status| match status.details().is_empty() {
            true => status,
            false => errors::status_for(&error_from_status(&status), self.origin.principal()),
        })
    }

    /// The response to a range; `None` if it must be read by [`Self::large_range`] or [`Self::range_chunks`].
    pub(super) async fn small_range(&self, request: Bytes) -> Result<Option<Framed>, Status> {
        let response = self.unary(path::RANGE, request, self.time_allowed, Purpose::Call).await?;
        Ok(Some(response).filter(|response| !response.message().is_empty()))
    }

    /// The length of the encoded response to a range, and its parts.
    pub(super) async fn large_range(&self, request: Bytes) -> Result<(u32, Messages), Status> {
        let mut head = self.head(path::RANGE_STREAM);
        head.accepts_chunks = true;
        let response = self.download(head, request).await?;
        let length = response.headers().get(RANGE_BYTES).and_then(|length| length.to_str().ok()?.parse::<i32>().ok());
        let too_large = "the response would have more than the 2 GiB of a gRPC message; use a limit, or RangeStream";
        let length = length.ok_or_else(|| Status::resource_exhausted(too_large))?;
        Ok((length.cast_unsigned(), self.chunks_of(response)))
    }

    /// Like [`Self::large_range`], but without the length, which costs a second read of the range.
    pub(super) async fn range_chunks(&self, request: Bytes) -> Result<Messages, Status> {
        Ok(self.chunks_of(self.download(self.head(path::RANGE_STREAM), request).await?))
    }

    fn chunks_of(&self, range_stream: Response<Body>) -> Messages {
        // Decoding as `Bytes` extracts field 1 of the wrapper message, which is the encoded range response.
        let chunks = response_messages(range_stream).map(|wrapped| decode::<Bytes>(wrapped?));
        self.with_stream_end(chunks.boxed())
    }

    /// Makes a server-streaming call.
    async fn download(&self, head: Box<Head>, message: Bytes) -> Result<Response<Body>, Status> {
        let attempt = |_| {
            let mut head = head.clone();
            head.timeout = Timeout::new(self.timeout.allowed.map(|_| self.time_allowed));
            self.open_stream(head, Framed::copy_of(&message).into_request_body())
        };
        self.with_retries(head.path(), self.time_allowed, attempt).await
    }

    async fn open_stream(&self, mut head: Box<Head>, body: Body) -> Result<Response<Body>, Status> {
        // Slow readers are detected where the edge passes the response to the connection, not in this inner call.
        head.origin.connection = head.origin.connection.take().map(|own| Connection { unread: Arc::default(), ..own });
        Box::pin(self.shared.middleware.serve(head, body)).await
    }

    /// Ends a stream with an error when the credentials are revoked, the timeout passes, or the node cannot go on.
    pub(super) fn with_stream_end<T: Send + 'static>(
        &self,
        messages: BoxStream<'static, Result<T, Status>>,
    ) -> BoxStream<'static, Result<T, Status>> {
        let ended = self.clone().end_of_stream().map(|status| Some(Err(status)));
        // `None` marks the end of the messages.
        let both = select(messages.map(Some).chain(stream::iter([None])), stream::once(ended));
        let has_token = self.headers.contains_key(AUTHORIZATION);
        // With this code clients of etcd resume the stream on a new connection, and so with their renewed certificate.
        let resumable = move |status: Status| match status.code() {
            Code::Unauthenticated if !has_token => Status::unavailable("the client's certificate has expired"),
            _ => status,
        };
        both.scan((), |(), next| std::future::ready(next)).map_err(resumable).boxed()
    }

    /// Resolves when the caller's credentials are revoked, its timeout passes, or the node cannot go on.
    async fn end_of_stream(self) -> Status {
        let revoked = async {
            match &self.origin.credentials {
                Some(credentials) => credentials.clone().revoked().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            refusal = revoked => errors::status(&refusal),
            Some(()) = OptionFuture::from(self.timeout.stream_deadline().map(sleep_until)) => TIMED_OUT.into(),
            status = self.until_node_fails() => status,
        }
    }

    /// Resolves when the node stops, or lacks a leader that the client requires.
    async fn until_node_fails(&self) -> Status {
        let mut drain = self.shared.drain.clone();
        while !self.lacks_leader() {
            if tokio::time::timeout(LEADER_CHECK_INTERVAL, drain.wait_for(|drain| *drain)).await.is_ok() {
                return STOPPED.into();
            }
        }
        NO_LEADER.into()
    }

    /// Counts the unread parts of a response against the node's limit.
    pub(super) fn in_pieces(&self, response: Body) -> Body {
        self.shared.middleware.load_limits.in_pieces(response, self.memory.clone(), self.origin.unread())
    }

    /// Like [`Self::in_pieces`], for a stream that shares its connection with others.
    pub(super) fn in_pieces_with_pauses(&self, response: Body) -> Body {
        self.shared.middleware.load_limits.in_pieces_with_pauses(response, self.memory.clone(), self.origin.unread())
    }

    fn lacks_leader(&self) -> bool {
        let Shared { node, started_at, drain, .. } = &*self.shared;
        let has_waited = || match node.age_ms() {
            u64::MAX => started_at.elapsed() > START_GRACE,
            age_ms => age_ms > LEADERLESS_MS,
        };
        self.requires_leader && !node.is_healthy() && !*drain.borrow() && has_waited()
    }

    async fn unary(
        &self,
        path: &'static str,
        message: Bytes,
        time: Duration,
        purpose: Purpose,
    ) -> Result<Framed, Status> {
        let attempt = |Attempt { left, is_first }| {
            let allowed = if path == path::KEEP_ALIVE { left.min(KEEP_ALIVE_TIMEOUT) } else { left };
            let mut head = self.head(path);
            head.timeout.allowed = Some(allowed.max(Duration::from_millis(1)));
            head.is_response_unlimited = true;
            if purpose == Purpose::Call {
                head.accepts_chunks = true;
                head.memory = self.memory.clone();
                // After a slow request or a pause the caller is authenticated again.
                if is_first && self.timeout.began().elapsed() < RECHECK_AFTER {
                    head.origin.clone_from(&self.origin);
                }
            }
            self.shared.middleware.call(head, message.clone()).inspect(move |response| {
                if purpose == Purpose::Call {
                    self.end_attempt(response.is_ok());
                }
            })
        };
        let reply = self.with_retries(path, time, attempt).await?;
        // The stream of keep-alives counts its responses itself.
        if path != path::KEEP_ALIVE {
            self.memory.count(Part::Response, reply.len());
        }
        self.record_revision(path, reply.message());
        if path.starts_with("/etcdserverpb.Auth/") {
            // The next call is authenticated by this node's state.
            Box::pin(self.shared.state.catch_up(&self.shared.node)).await;
        }
        Ok(reply)
    }

    /// Stops counting the call as in flight. After a success the request's memory is released. After a failure the
    /// response's memory is released instead, since the request is needed for the next attempt.
    fn end_attempt(&self, has_response: bool) {
        self.memory.stop_counting_call();
        if has_response {
            self.memory.count(Part::Request, 0);
        } else {
            self.memory.count(Part::Response, 0);
        }
    }

    /// Retries until an attempt succeeds, the error is not retryable, or the deadline is near.
    async fn with_retries<A, F: Future<Output = Result<A, Status>>>(
        &self,
        path: &str,
        time: Duration,
        make_attempt: impl Fn(Attempt) -> F,
    ) -> Result<A, Status> {
        let deadline = Instant::now() + time;
        let mut attempt = Attempt { left: time, is_first: true };
        let is_idempotent =
            [path::RANGE, path::RANGE_STREAM, path::KEEP_ALIVE, path::TIME_TO_LIVE, path::ALARM].contains(&path);
        loop {
            let status = match make_attempt(attempt).await {
                Ok(response) => return Ok(response),
                Err(status) if status.details().is_empty() => return Err(status),
                Err(status) => status,
            };
            let error = error_from_status(&status);
            let is_transient = match error {
                Error::Unavailable { .. } => true,
                Error::Unknown(_) | Error::DeadlineExceeded { .. } => is_idempotent,
                _ => false,
            };
            if is_transient && *self.shared.drain.borrow() {
                return Err(STOPPED.into());
            }
            if !is_transient || Instant::now() + 2 * RETRY_PAUSE >= deadline || self.lacks_leader() {
                return Err(errors::status_for(&error, self.origin.principal()));
            }
            sleep(RETRY_PAUSE).await;
            attempt = Attempt { left: deadline.saturating_duration_since(Instant::now()), is_first: false };
        }
    }

    /// Records the revision of a response as acknowledged. The response may have come from the leader, ahead of this
    /// node's state.
    fn record_revision(&self, path: &str, response: &[u8]) {
        if path != path::RANGE
            && let Ok(wire::Done { header: Some(header) }) = wire::Done::decode(response)
        {
            self.shared.state.record_acknowledged(header.revision.cast_unsigned());
        }
    }

    /// The head of a call that is still to be authenticated.
    fn head(&self, path: &str) -> Box<Head> {
        let Origin { connection, hang_up, .. } = &self.origin;
        let origin = Origin { connection: connection.clone(), hang_up: hang_up.clone(), ..Origin::default() };
        let mut head = Head::new(path, origin);
        head.headers.clone_from(&self.headers);
        head.trace = self.trace;
        head
    }

    /// Handles `Authenticate`. A principal with a JWT or a token of `tokens.toml` sends that token as its password.
    async fn log_in(&self, request: wire::AuthenticateRequest) -> Result<Framed, Status> {
        let Shared { node, state, .. } = &*self.shared;
        let headers = bearer(request.password.as_bytes()).map(|token| (AUTHORIZATION, token)).into_iter().collect();
        self.shared.authenticate.fetch_missing_key(&headers).await;
        let verified = self.shared.authenticate.principal(self.origin.proof(), &headers);
        let owner = verified.as_ref().ok().filter(|owner| owner.is_known()).map(ToString::to_string);
        let is_named = |owner: String| {
            owner == request.name || owner.split_once('/').is_some_and(|(_, name)| name == request.name)
        };
        let token = if owner.is_some_and(is_named) {
            request.password
        } else {
            let attempt =
                |Attempt { left, .. }| state.log_in(node, request.clone(), Instant::now() + left).map_err(Status::from);
            self.with_retries(path::AUTHENTICATE, self.time_allowed, attempt).await.map_err(
                |status| match verified {
                    Err(refused) if is_jwt(&request.password) => refused.into(),
                    _ => status,
                },
            )?
        };
        let response = wire::AuthenticateResponse { header: Some(header(node, node.revision())), token };
        Ok(Framed::copy_of(&response.encode_to_vec()))
    }
}
