//! A client of etcd, and its calls.
//!
//! etcd holds a call back while there is no leader, so a call that was certainly not applied is repeated here until its deadline.
//! A write whose outcome is unknown is never repeated: the client is told "request timed out", which means the same in etcd.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{OptionFuture, pending},
    stream::{self, select},
};
use http::{
    HeaderMap, HeaderValue, Method, Request, Uri, Version,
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
    proto::{error_from_status, status::speaks_tls},
};
use meshstore_etcd::{
    errors::{self, AUTH_FAILED, AUTH_NOT_ENABLED, NO_LEADER, STOPPED, TIMED_OUT, USER_EMPTY},
    wire::{self, path},
};
use meshstore_platform::net::{Connection, Proof};
use prost::Message;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Status, body::Body};
use tower::ServiceExt as _;

use super::{GRPC, Messages, Shared, locks, messages};
use crate::{
    door::{
        authenticate::Credentials,
        load_limits::{
            Memory, Part,
            frames::{Frame, Frames},
        },
    },
    edges::multiplex::{self, Framed},
    protocol::{
        DirectRequest, UnlimitedResponse, methods,
        timeout::{self, Timeout, time_allowed},
    },
    services::etcd::header,
};

/// The pause before a call is repeated. It is short beside an election, so that the call reaches a new leader soon.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The time for one attempt to keep a lease alive, so that a frozen leader does not make the lease expire.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// A stream that requires a leader ends after so many checks in a row, a second apart, have found none.
const LEADERLESS_CHECKS: u32 = 3;

/// The answer to a call.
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

fn bearer(token: &[u8]) -> Option<HeaderValue> {
    HeaderValue::from_bytes(&[b"Bearer ", token.strip_prefix(b"Bearer ").unwrap_or(token)].concat()).ok()
}

impl Caller {
    /// Authenticates the client and reserves memory for its call. After an error nothing of the request may be read.
    pub(super) fn admit(shared: Arc<Shared>, head: &Parts, path: &str) -> Result<Self, Status> {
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
            time_allowed: time_allowed(&head.headers).map_err(|error| errors::status(&error))?,
            timeout: Timeout::start(&head.headers),
            memory: Memory::default(),
            requires_leader: header(["hasleader", "grpc-metadata-hasleader"]).is_some_and(|value| value == "true"),
        };
        let principal = (path != path::AUTHENTICATE).then(|| caller.authenticate(&caller.headers));
        let principal = principal.transpose().map_err(|error| match error {
            Error::Unauthenticated(_) if token.is_none() => USER_EMPTY.into(),
            error => errors::status(&error),
        })?;
        let memory = caller.shared.load_limits.admit_to_edge(principal, &head.extensions);
        caller.memory = memory.map_err(|error| errors::status(&error))?;
        if caller.lacks_leader() { Err(NO_LEADER.into()) } else { Ok(caller) }
    }

    /// Dispatches a call by its gRPC path.
    pub(super) async fn call(&self, path: &str, mut requests: Messages) -> Result<Answer, Status> {
        if path == path::WATCH {
            return Ok(Answer::Many(self.with_stream_end(Box::pin(self.watch(requests)).await?)));
        }
        if path == path::KEEP_ALIVE {
            let caller = self.clone();
            let keep_alive = move |request| {
                let caller = caller.clone();
                async move { caller.unary(path::KEEP_ALIVE, request, caller.time_allowed).await }
            };
            return Ok(Answer::Many(self.with_stream_end(requests.and_then(keep_alive).boxed())));
        }
        let request =
            requests.try_next().await?.ok_or_else(|| Status::invalid_argument("the request has no message"))?;
        match methods::method(path) {
            Some(method) => self.unary(method.path, request, self.time_allowed).await.map(Answer::One),
            None if path.starts_with("/etcdserverpb.") => {
                self.answer_locally(path, request).map(|one| Answer::One(one.into()))
            }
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
        decode(self.unary(path, request.encode_to_vec().into(), time).await?)
    }

    /// Opens a stream of watches.
    pub(super) async fn watch(&self, requests: Messages) -> Result<Messages, Status> {
        let frames = requests.map_ok(|request| http_body::Frame::data(Frame::of(request).encoded()));
        let request = self.request(path::WATCH, Body::new(StreamBody::new(frames)));
        let Ok(answer) = self.shared.api.clone().oneshot(request).await;
        match Status::from_header_map(answer.headers()) {
            Some(refused) => Err(to_etcd_status(refused)),
            None => Ok(messages(Frames::of_answer(answer.into_body()), Memory::default())),
        }
    }

    /// Ends a stream with an error when the credentials are revoked, the timeout passes, or the node cannot go on.
    pub(super) fn with_stream_end(&self, messages: Messages) -> Messages {
        let ended = self.clone().end_of_stream().map(|status| Some(Err(status)));
        // `None` marks the end of the messages.
        let both = select(messages.map(Some).chain(stream::iter([None])), stream::once(ended));
        both.scan((), |(), next| std::future::ready(next)).boxed()
    }

    /// Resolves when the caller's credentials are revoked, its time is over, or the node cannot go on.
    async fn end_of_stream(self) -> Status {
        let revoked = async {
            let Some(security) = &self.shared.security else { return pending().await };
            Credentials::new(security, self.connection.proof.clone(), &self.headers).revoked().await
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
        let mut leaderless_checks = 0;
        while leaderless_checks < LEADERLESS_CHECKS {
            if tokio::time::timeout(Duration::from_secs(1), drain.wait_for(|drain| *drain)).await.is_ok() {
                return STOPPED.into();
            }
            leaderless_checks = if self.lacks_leader() { leaderless_checks + 1 } else { 0 };
        }
        NO_LEADER.into()
    }

    /// Counts the unread parts of an answer against the node's limit.
    pub(super) fn in_pieces(&self, answer: Body) -> Body {
        self.shared.load_limits.in_pieces(answer, self.memory.clone(), Arc::clone(&self.connection.unread))
    }

    fn lacks_leader(&self) -> bool {
        self.requires_leader && !self.shared.node.is_healthy()
    }

    fn authenticate(&self, headers: &HeaderMap) -> Result<Principal, Error> {
        match &self.shared.security {
            None => Ok(Principal::Anonymous),
            Some(_) if self.connection.proof == Proof::Plain => Err(speaks_tls()),
            Some(security) => security.authenticate(&self.connection.proof, headers),
        }
    }

    async fn unary(&self, path: &'static str, message: Bytes, time: Duration) -> Result<Bytes, Status> {
        let deadline = Instant::now() + time;
        let is_repeatable = [path::RANGE, path::KEEP_ALIVE, path::TIME_TO_LIVE, path::ALARM].contains(&path);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let allowed = if path == path::KEEP_ALIVE { left.min(KEEP_ALIVE_TIMEOUT) } else { left };
            let mut request = self.request(path, Body::new(Framed::new(message.clone())));
            timeout::put(request.headers_mut(), allowed.max(Duration::from_millis(1)));
            request.extensions_mut().insert(DirectRequest(message.clone()));
            request.extensions_mut().insert(UnlimitedResponse);
            let Ok(answer) = self.shared.api.clone().oneshot(request).await;
            let status = match multiplex::read(answer).await {
                Ok(answer) => {
                    self.memory.count(Part::Answer, answer.len());
                    return Ok(self.record_revision(path, answer));
                }
                Err(status) if status.details().is_empty() => return Err(status),
                Err(status) => status,
            };
            let error = error_from_status(&status);
            let is_transient = match error {
                Error::Unavailable { .. } => true,
                Error::Unknown(_) | Error::DeadlineExceeded { .. } => is_repeatable,
                _ => false,
            };
            if !is_transient
                || Instant::now() + 2 * RETRY_PAUSE >= deadline
                || *self.shared.drain.borrow()
                || self.lacks_leader()
            {
                return Err(errors::status(&error));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Notes the revision of an answer that may have come from the leader.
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
        request
    }

    /// Answers the calls that have no handler. A principal logs in with its name, and with its token as the password.
    fn answer_locally(&self, path: &str, request: Bytes) -> Result<Vec<u8>, Status> {
        let header = Some(header(&self.shared.node, self.shared.node.revision()));
        let enabled = self.shared.security.is_some();
        match path {
            path::AUTH_STATUS => Ok(wire::AuthStatusResponse { header, enabled, auth_revision: 1 }.encode_to_vec()),
            path::AUTH_DISABLE if !enabled => Ok(wire::Done { header }.encode_to_vec()),
            path::AUTHENTICATE if enabled => {
                let wire::AuthenticateRequest { name, password } = decode(request)?;
                let headers = HeaderMap::from_iter([(AUTHORIZATION, bearer(password.as_bytes()).ok_or(AUTH_FAILED)?)]);
                let principal = self.authenticate(&headers).map_err(|_| AUTH_FAILED)?.to_string();
                if principal != name && principal.split_once('/').is_none_or(|(_, short)| short != name) {
                    return Err(AUTH_FAILED.into());
                }
                Ok(wire::AuthenticateResponse { header, token: password }.encode_to_vec())
            }
            _ if path.starts_with("/etcdserverpb.Auth/") && !enabled => Err(AUTH_NOT_ENABLED.into()),
            _ if path.starts_with("/etcdserverpb.Auth/") => Err(Status::unimplemented(
                "users and roles are those of meshstore: use `meshstore security token` and `meshstore policy`",
            )),
            path::SNAPSHOT => Err(Status::unimplemented(
                "etcd's tools could not restore a snapshot of meshstore: use `meshstore backup create`, or `meshstore etcd export`",
            )),
            _ => Err(Status::unimplemented(format!("meshstore does not serve {path}"))),
        }
    }
}
