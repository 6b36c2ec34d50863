//! A client of etcd, and its calls.
//!
//! etcd holds a call back while there is no leader, so a call that was certainly not applied is repeated here until its deadline.
//! A write whose outcome is unknown is never repeated: the client is told "request timed out", which means the same in etcd.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    future::{OptionFuture, pending},
    stream::{self, BoxStream, select},
};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, Uri, Version,
    header::{AUTHORIZATION, CONTENT_TYPE, TE},
    request::Parts,
};
use http_body_util::StreamBody;
use meshstore_api::{
    Error, limits,
    model::{
        Principal,
        trace::{TRACEPARENT, TRACESTATE},
    },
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
use tower::ServiceExt as _;

use super::{
    GRPC, Messages, Shared, locks, messages, single,
    watch::{Pieces, pieces},
};
use crate::{
    door::{
        authenticate::Credentials,
        drop_answers::HangUp,
        load_limits::{Memory, Part, frames::Frame},
    },
    edges::multiplex::{self, Framed},
    protocol::{
        DirectRequest, UnlimitedResponse, methods,
        timeout::{self, Timeout, time_allowed},
    },
    services::etcd::{InChunks, RANGE_BYTES, catch_up_to, header},
};

/// The pause before a call is repeated. It is short compared with an election, so that the call reaches a new leader soon.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The time for one attempt to keep a lease alive, so that a frozen leader does not make the lease expire.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// How many keep-alives of a stream are in flight at once, and so can share a log entry.
const CONCURRENT_KEEP_ALIVES: usize = 256;
/// A client that requires a leader is told that there is none only after this time, which outlasts an election.
const LEADERLESS_MS: u64 = 3_000;
/// And not for this long after the node's start, while it may still have to hear from the leader.
const START_GRACE: Duration = Duration::from_secs(10);
/// How often a stream checks that.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The response to a call.
pub(super) enum Answer {
    One(Bytes),
    /// A stream, or one message that may take longer than a call may.
    Many(Messages),
}

/// An admitted client of etcd, with what is needed to call the handlers on its behalf.
#[derive(Clone)]
pub(super) struct Caller {
    shared: Arc<Shared>,
    /// The headers that are sent with each call of a handler.
    headers: HeaderMap,
    connection: Connection,
    hang_up: Option<HangUp>,
    /// The time that the client allows.
    time_allowed: Duration,
    timeout: Timeout,
    /// For what the edge holds. Each call of a handler has its own.
    pub(super) memory: Memory,
    /// Whether the client wants an error if this node has no leader, and not to wait.
    requires_leader: bool,
}

/// The status for a client of etcd. One without details is not ours, or is translated already.
pub(super) fn to_etcd_status(status: Status) -> Status {
    if status.details().is_empty() { status } else { errors::status(&error_from_status(&status)) }
}

pub(super) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn answers_of(stream: Response<Body>) -> Messages {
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
    /// Authenticates the client and reserves memory for its call. After an error nothing of the request may be read.
    pub(super) async fn admit(shared: Arc<Shared>, head: &Parts, path: &str) -> Result<Self, Status> {
        let header = |names: [&str; 2]| names.into_iter().find_map(|name| head.headers.get(name));
        let mut headers = HeaderMap::with_capacity(6);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        let token = header(["token", AUTHORIZATION.as_str()]).filter(|token| !token.is_empty());
        headers.extend(token.and_then(|token| bearer(token.as_bytes())).map(|token| (AUTHORIZATION, token)));
        for name in [TRACEPARENT, TRACESTATE] {
            for field in head.headers.get_all(name) {
                headers.append(name, field.clone());
            }
        }
        let mut caller = Self {
            shared,
            headers,
            connection: head.extensions.get().cloned().unwrap_or_default(),
            hang_up: head.extensions.get().cloned(),
            time_allowed: time_allowed(&head.headers).map_err(|error| errors::status(&error))?,
            timeout: Timeout::start(&head.headers),
            memory: Memory::default(),
            requires_leader: header(["hasleader", "grpc-metadata-hasleader"]).is_some_and(|value| value == "true"),
        };
        let Shared { authenticate, node, .. } = &*caller.shared;
        authenticate.check_transport(&caller.connection.proof).map_err(|error| errors::status(&error))?;
        // The login may have been at another node, which is ahead of this one.
        if let Some(login) = bearer_token(&caller.headers).and_then(LoginToken::parse) {
            Box::pin(catch_up_to(node, login.claims.revision)).await;
        }
        authenticate.fetch_missing_key(&caller.headers).await;
        let principal = (path != path::AUTHENTICATE).then(|| caller.authenticate(&caller.headers));
        let principal = principal.transpose().map_err(|error| refusal(&error, token.is_some()))?;
        let memory = caller.shared.load_limits.admit_to_edge(principal, &head.extensions);
        caller.memory = memory.map_err(|error| errors::status(&error))?;
        if caller.lacks_leader() { Err(NO_LEADER.into()) } else { Ok(caller) }
    }

    /// Dispatches a call by its gRPC path. Watches go through [`Self::watch_in_pieces`].
    pub(super) async fn call(&self, path: &str, mut requests: Messages) -> Result<Answer, Status> {
        if path == path::KEEP_ALIVE {
            let caller = self.clone();
            let keep_alive = move |request: wire::LeaseKeepAliveRequest| {
                let caller = caller.clone();
                async move {
                    caller.unary(path::KEEP_ALIVE, request.encode_to_vec().into(), caller.time_allowed, None).await
                }
            };
            // Decoded first, so that those that wait hold nothing but an id.
            let answers =
                requests.map(|request| decode(request?)).map_ok(keep_alive).try_buffered(CONCURRENT_KEEP_ALIVES);
            return Ok(Answer::Many(self.with_stream_end(answers.boxed())));
        }
        let request = single(&mut requests).await?;
        match methods::method(path) {
            Some(method) if [path::RANGE_STREAM, path::SNAPSHOT].contains(&path) => {
                let answer = Box::pin(self.download(method.path, request, None)).await?;
                Ok(Answer::Many(self.with_stream_end(answers_of(answer))))
            }
            Some(method) => self.unary(method.path, request, self.time_allowed, None).await.map(Answer::One),
            None if path == path::AUTHENTICATE => Box::pin(self.log_in(decode(request)?)).await.map(Answer::One),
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
        decode(self.unary(path, request.encode_to_vec().into(), time, None).await?)
    }

    /// Opens a stream of watches whose messages are small.
    pub(super) async fn watch(&self, requests: Messages) -> Result<Messages, Status> {
        self.open_watch(requests).await.map(answers_of)
    }

    /// Opens a client's stream of watches.
    pub(super) async fn watch_in_pieces(&self, requests: Messages) -> Result<Pieces, Status> {
        Ok(self.with_stream_end(pieces(Box::pin(self.open_watch(requests)).await?.into_body())))
    }

    async fn open_watch(&self, requests: Messages) -> Result<Response<Body>, Status> {
        let frames = requests.map_ok(|request| http_body::Frame::data(Frame::of(request).encoded()));
        let request = self.request(path::WATCH, Body::new(StreamBody::new(frames)));
        self.open_stream(request).await.map_err(to_etcd_status)
    }

    /// The response to a range; `None` if it must be read by [`Self::large_range`] or [`Self::range_chunks`].
    pub(super) async fn small_range(&self, request: Bytes) -> Result<Option<Bytes>, Status> {
        let answer = self.unary(path::RANGE, request, self.time_allowed, Some(InChunks)).await?;
        Ok(Some(answer).filter(|answer| !answer.is_empty()))
    }

    /// The length of the encoded response to a range, and its parts.
    pub(super) async fn large_range(&self, request: Bytes) -> Result<(u32, Messages), Status> {
        let answer = self.download(path::RANGE_STREAM, request, Some(InChunks)).await?;
        let length = answer.headers().get(RANGE_BYTES).and_then(|length| length.to_str().ok()?.parse::<i32>().ok());
        let too_large = "the response would have more than the 2 GiB of a gRPC message; use a limit, or RangeStream";
        let length = length.ok_or_else(|| Status::resource_exhausted(too_large))?;
        Ok((length.cast_unsigned(), self.chunks_of(answer)))
    }

    /// Like [`Self::large_range`], but without the length, which costs a second read of the range.
    pub(super) async fn range_chunks(&self, request: Bytes) -> Result<Messages, Status> {
        Ok(self.chunks_of(self.download(path::RANGE_STREAM, request, None).await?))
    }

    fn chunks_of(&self, range_stream: Response<Body>) -> Messages {
        // As a message, `Bytes` stands for the content of field 1.
        let chunks = answers_of(range_stream).map(|wrapped| decode::<Bytes>(wrapped?));
        self.with_stream_end(chunks.boxed())
    }

    /// Makes a server-streaming call.
    async fn download(
        &self,
        path: &'static str,
        message: Bytes,
        in_chunks: Option<InChunks>,
    ) -> Result<Response<Body>, Status> {
        let attempt = |_| {
            let mut request = self.request(path, Body::new(Framed::new(message.clone())));
            if self.timeout.stream_deadline().is_some() {
                timeout::put(request.headers_mut(), self.time_allowed);
            }
            if let Some(in_chunks) = in_chunks {
                request.extensions_mut().insert(in_chunks);
            }
            self.open_stream(request)
        };
        self.repeat(path, self.time_allowed, attempt).await
    }

    async fn open_stream(&self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        // Whether the client reads too slowly is decided where the edge hands the response on.
        request.extensions_mut().insert(Connection { unread: Arc::default(), ..self.connection.clone() });
        let Ok(answer) = self.shared.api.clone().oneshot(request).await;
        Status::from_header_map(answer.headers()).map_or(Ok(answer), Err)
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

    /// Resolves when the caller's credentials are revoked, its time is over, or the node cannot go on.
    async fn end_of_stream(self) -> Status {
        let revoked = async {
            if self.shared.authenticate.ignores(&self.headers) {
                return pending().await;
            }
            Credentials::new(&self.shared.authenticate, self.connection.proof.clone(), &self.headers).revoked().await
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
    pub(super) fn in_pieces(&self, answer: Body) -> Body {
        self.shared.load_limits.in_pieces(answer, self.memory.clone(), Arc::clone(&self.connection.unread))
    }

    /// Like [`Self::in_pieces`], for a stream that shares its connection with others.
    pub(super) fn in_pieces_with_pauses(&self, answer: Body) -> Body {
        self.shared.load_limits.in_pieces_with_pauses(answer, self.memory.clone(), Arc::clone(&self.connection.unread))
    }

    fn lacks_leader(&self) -> bool {
        let Shared { node, started_at, drain, .. } = &*self.shared;
        let has_waited = || match node.age_ms() {
            u64::MAX => started_at.elapsed() > START_GRACE,
            age_ms => age_ms > LEADERLESS_MS,
        };
        self.requires_leader && !node.is_healthy() && !*drain.borrow() && has_waited()
    }

    fn authenticate(&self, headers: &HeaderMap) -> Result<Principal, Error> {
        self.shared.authenticate.principal(&self.connection.proof, headers)
    }

    async fn unary(
        &self,
        path: &'static str,
        message: Bytes,
        time: Duration,
        in_chunks: Option<InChunks>,
    ) -> Result<Bytes, Status> {
        let attempt = |left: Duration| {
            let allowed = if path == path::KEEP_ALIVE { left.min(KEEP_ALIVE_TIMEOUT) } else { left };
            let mut request = self.request(path, Body::new(Framed::new(message.clone())));
            timeout::put(request.headers_mut(), allowed.max(Duration::from_millis(1)));
            request.extensions_mut().insert(DirectRequest(message.clone()));
            request.extensions_mut().insert(UnlimitedResponse);
            if let Some(in_chunks) = in_chunks {
                request.extensions_mut().insert(in_chunks);
            }
            async {
                let Ok(answer) = self.shared.api.clone().oneshot(request).await;
                multiplex::read(answer).await
            }
        };
        let answer = self.repeat(path, time, attempt).await?;
        // The stream of keep-alives counts its responses itself.
        if path != path::KEEP_ALIVE {
            self.memory.count(Part::Answer, answer.len());
        }
        let answer = self.record_revision(path, answer);
        if path.starts_with("/etcdserverpb.Auth/") {
            // The next call is authenticated by this node's state.
            Box::pin(self.shared.state.catch_up(&self.shared.node)).await;
        }
        Ok(answer)
    }

    /// Makes attempts, each with the time that is left, until one gets a response or none may follow.
    async fn repeat<A, F: Future<Output = Result<A, Status>>>(
        &self,
        path: &str,
        time: Duration,
        attempt: impl Fn(Duration) -> F,
    ) -> Result<A, Status> {
        let deadline = Instant::now() + time;
        let is_repeatable =
            [path::RANGE, path::RANGE_STREAM, path::KEEP_ALIVE, path::TIME_TO_LIVE, path::ALARM].contains(&path);
        loop {
            let status = match attempt(deadline.saturating_duration_since(Instant::now())).await {
                Ok(answer) => return Ok(answer),
                Err(status) if status.details().is_empty() => return Err(status),
                Err(status) => status,
            };
            let error = error_from_status(&status);
            let is_transient = match error {
                Error::Unavailable { .. } => true,
                Error::Unknown(_) | Error::DeadlineExceeded { .. } => is_repeatable,
                _ => false,
            };
            if is_transient && *self.shared.drain.borrow() {
                return Err(STOPPED.into());
            }
            if !is_transient || Instant::now() + 2 * RETRY_PAUSE >= deadline || self.lacks_leader() {
                return Err(errors::status(&error));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Notes the revision of a response that may have come from the leader.
    fn record_revision(&self, path: &str, answer: Bytes) -> Bytes {
        if path != path::RANGE
            && let Ok(wire::Done { header: Some(header) }) = wire::Done::decode(answer.clone())
        {
            self.shared.state.record_acknowledged(header.revision.cast_unsigned());
        }
        answer
    }

    fn request(&self, path: &'static str, body: Body) -> Request<Body> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_static(path);
        *request.version_mut() = Version::HTTP_2;
        *request.headers_mut() = self.headers.clone();
        request.extensions_mut().insert(self.connection.clone());
        if let Some(hang_up) = &self.hang_up {
            request.extensions_mut().insert(hang_up.clone());
        }
        request
    }

    /// Handles `Authenticate`. A principal with a JWT or a token of `tokens.toml` gives that as its password.
    async fn log_in(&self, request: wire::AuthenticateRequest) -> Result<Bytes, Status> {
        let Shared { node, state, .. } = &*self.shared;
        let headers = bearer(request.password.as_bytes()).map(|token| (AUTHORIZATION, token)).into_iter().collect();
        self.shared.authenticate.fetch_missing_key(&headers).await;
        let verified = self.authenticate(&headers);
        let owner = verified.as_ref().ok().filter(|owner| owner.is_known()).map(ToString::to_string);
        let is_named = |owner: String| {
            owner == request.name || owner.split_once('/').is_some_and(|(_, name)| name == request.name)
        };
        let token = if owner.is_some_and(is_named) {
            request.password
        } else {
            let attempt = |left| state.log_in(node, request.clone(), Instant::now() + left).map_err(Status::from);
            self.repeat(path::AUTHENTICATE, self.time_allowed, attempt).await.map_err(|status| match verified {
                Err(refused) if is_jwt(&request.password) => refused.into(),
                _ => status,
            })?
        };
        Ok(wire::AuthenticateResponse { header: Some(header(node, node.revision())), token }.encode_to_vec().into())
    }
}
