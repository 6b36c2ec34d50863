//! Forwards calls that only the leader can serve from a follower to the leader: the whole call, as it came, without decoding it.
//!
//! On the client listener, the [`Forwarder`] comes before the handlers. On the peer listener, the same handlers come after the
//! identity gate and [`AcceptForwarded`], which passes them the principal that the first node verified. A forwarded call is never
//! forwarded again: a node that is no longer the leader says so and names the leader that it knows.
//!
//! Nothing is retried here, since only the client knows whether its call may be repeated. But the error says what is certain: if
//! no byte of the message was handed to the connection, the call was not applied. If some was and there is no response, the
//! outcome is unknown.
//!
//! Nothing of a forwarded call or its response is decoded before its [checksum] is verified. Otherwise a decoding error caused by
//! corrupted bytes would be mistaken for the response. A large message is the exception: it is read as it comes, and takes effect
//! only once all of it was verified.

mod body;
mod checksum;
mod pages;
mod roles;

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{
    TryFutureExt,
    future::{BoxFuture, Either, MapOk, ready},
};
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Request, Response, Version, header};
use meshstore_api::{
    error::{Cause, Error},
    limits,
    model::Principal,
};
use meshstore_raft::{
    network::{Lane, Link, Peers, identity},
    peer::Caller,
    types::{Member, NodeId},
};
use tokio::time::Instant;
use tonic::{Status, body::Body};
use tower::{Layer, Service, ServiceExt};

pub(crate) use self::roles::ForwardedRoles;
use self::{
    body::{RequestBody, ResponseBody, SendProgress},
    checksum::{
        CALL, Checksum, ChecksummedBody, DETAILS, VerifiedBody, damaged, has_status, seal_headers, verify_headers,
        was_damaged,
    },
};
use super::{
    request::{Head, Origin, Payload, Reply},
    transaction::TRANSACTION,
};
use crate::protocol::{
    FRAME_BYTES,
    timeout::{TIMEOUT, time_allowed},
};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The caller, as verified by the node that received the call. An extension of calls on the peer listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarded {
    /// The principal.
    pub principal: Principal,
}

/// An anonymous caller's connection to the node that received the call, unique within the cluster. An extension of forwarded calls.
#[derive(Clone, Copy)]
pub(crate) struct ForwardedConnection(pub(crate) u64);

/// The header with that connection's number on its node. It only selects a queue, so it needs no checksum.
const CONNECTION: HeaderName = HeaderName::from_static("x-meshstore-connection");
/// The header of a forwarded call with its principal.
const FORWARDED: HeaderName = HeaderName::from_static("x-meshstore-forwarded");

/// The only streaming call that is forwarded. Its data is passed on as it arrives.
const LARGE_MESSAGE_PATH: &str = "/meshstore.v1.Mesh/StoreLargeMessage";
/// Maximum bytes in a call of [`LARGE_MESSAGE_PATH`]: the content, and for each chunk its number, checksum and lengths.
const LARGE_BYTES: usize = limits::LARGE_MESSAGE_BYTES + limits::MESSAGE_CHUNKS * 64 + limits::CLIENT_DECODE_BYTES;

/// Maximum bytes in a call with this path.
fn max_bytes(path: &str) -> usize {
    if path == LARGE_MESSAGE_PATH { LARGE_BYTES } else { limits::CLIENT_DECODE_BYTES + FRAME_BYTES }
}

/// The status for a request above the limit. It has the same code as without forwarding.
fn too_large(max: usize) -> Status {
    Status::out_of_range(format!("the request has more than {} bytes", max - FRAME_BYTES))
}

/// The leader, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderView {
    /// This node.
    Me,
    /// Another node.
    Other {
        /// The leader's id.
        id: NodeId,
        /// Its addresses.
        member: Member,
    },
    /// There is no leader, or it is not known.
    Unknown,
}

/// Knows the leader.
pub trait Leadership: Send + Sync + 'static {
    /// The current leader. Called for every write.
    fn leader(&self) -> LeaderView;

    /// The other members, which are asked for pages that this node cannot serve.
    fn others(&self) -> BTreeMap<NodeId, Member> {
        BTreeMap::new()
    }
}

/// Forwards calls to other nodes.
pub(crate) struct Forwarder {
    pub(crate) leadership: Arc<dyn Leadership>,
    pub(crate) peers: Arc<Peers>,
}

/// The node to which a call is forwarded.
pub(crate) struct Peer<'f> {
    pub(crate) forwarder: &'f Forwarder,
    pub(crate) id: NodeId,
    pub(crate) member: Member,
}

impl Peer<'_> {
    pub(crate) async fn call(self, head: &Head, payload: Payload) -> Result<Reply, Status> {
        let Self { forwarder, id, member } = self;
        let response = forwarder.send(id, &member, &head.origin, head.to_http(payload.into_body())).await;
        Reply::from_http(response?)
    }
}

impl Forwarder {
    /// The leader, if it is another node and must serve this call.
    pub(crate) fn leader_for(&self, head: &Head) -> Option<Peer<'_>> {
        // The leader keeps open transactions, so it serves all their calls, including reads.
        if (head.rpc.needs_leader() || head.headers.contains_key(&TRANSACTION))
            && let LeaderView::Other { id, member } = self.leadership.leader()
        {
            return Some(Peer { forwarder: self, id, member });
        }
        None
    }

    /// Forwards a call and its response. An `Err` is this node's own response.
    async fn send(
        &self,
        id: NodeId,
        member: &Member,
        origin: &Origin,
        request: Request<Body>,
    ) -> Result<Response<Body>, Error> {
        tracing::debug!(leader = id, "passed on to the leader");
        let unavailable = |reason: String| Error::Unavailable {
            cause: Cause::Unreachable,
            reason,
            leader: Some(member.client_address.clone()),
        };
        let (mut parts, body) = request.into_parts();
        let timeout = time_allowed(&parts.headers)?;
        let deadline = Instant::now() + timeout;
        let caller = origin.grantee();
        let principal = caller.principal.to_string();
        // The extensions describe the connection to this node, and mean nothing on the next one.
        parts.extensions = Extensions::new();
        parts.version = Version::HTTP_2;
        self.rewrite_headers(&mut parts.headers, id, member, &principal, timeout)?;
        roles::put(&mut parts.headers, &principal, caller.roles);
        seal_headers(parts.uri.path(), &mut parts.headers);
        parts.headers.insert(CONNECTION, origin.anonymous_connection().into());
        let number = HeaderValue::from(self.peers.next_call());
        parts.headers.insert(CALL, number.clone());
        let sent = SendProgress::default();
        let sum = Checksum::of_call(parts.uri.path(), principal.as_bytes());
        let max = max_bytes(parts.uri.path());
        let body = RequestBody::new(body, max, sum, sent.clone());
        let request = Request::from_parts(parts, Body::new(body));

        let link = Link::to(&self.peers, id, member, Lane::Forward).map_err(|error| unavailable(error.to_string()))?;
        let result = tokio::time::timeout_at(deadline, link.oneshot(request)).await;
        if sent.exceeded_limit() {
            return Ok(too_large(max).into_http());
        }
        match &result {
            Ok(Ok(_)) => self.peers.note_answer(id, Lane::Forward),
            _ => self.peers.note_failure(id, Lane::Forward),
        }
        let error = match result {
            Ok(Ok(mut response)) => {
                let lost = Error::Unknown(format!("the response of the leader, node {id}, was interrupted or damaged"));
                if !has_status(response.headers()) {
                    let lost = Status::from(lost);
                    let peers = self.peers.clone();
                    let discard = Box::new(move || peers.discard_connection(id, Lane::Forward));
                    return Ok(response.map(|body| Body::new(ResponseBody::new(body, number, lost, discard))));
                }
                let is_intact = Checksum::default().take(response.headers_mut(), Some(&number));
                if is_intact == Some(true) {
                    if was_damaged(response.headers_mut()) {
                        self.peers.discard_connection(id, Lane::Forward);
                    }
                    return Ok(response);
                }
                self.peers.discard_connection(id, Lane::Forward);
                if is_intact == Some(false) {
                    return Err(lost);
                }
                // There is no checksum. Either the leader refused the call before `AcceptForwarded` saw it, or the checksum
                // was lost, perhaps from a response to another call.
                response.headers_mut().remove(DETAILS);
                let refused = Status::from_header_map(response.headers());
                let refused = refused.as_ref().map_or("", Status::message);
                let text = format!("the response of the leader, node {id}, cannot be checked: {refused}");
                return Err(Error::Unknown(text));
            }
            Ok(Err(error)) if !is_timeout(&error) => error,
            _ => {
                return Err(Error::DeadlineExceeded {
                    cause: Cause::Other,
                    deadline_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
                    waiting_for: format!("the leader, node {id}"),
                    may_have_applied: sent.any(),
                });
            }
        };
        let text = format!("the leader, node {id}, did not respond: {}", error_chain(&error));
        Err(if sent.any() { Error::Unknown(text) } else { unavailable(text) })
    }

    /// Replaces headers that only nodes may set by those of this node, and adds the principal.
    fn rewrite_headers(
        &self,
        headers: &mut HeaderMap,
        id: NodeId,
        member: &Member,
        principal: &str,
        timeout: Duration,
    ) -> Result<(), Error> {
        let reserved: Vec<_> =
            headers.keys().filter(|name| name.as_str().starts_with(identity::PREFIX)).cloned().collect();
        // The caller's credentials are only for this node. The leader gets the principal instead.
        for name in reserved.iter().chain(&[header::AUTHORIZATION, header::HOST, header::CONNECTION]) {
            headers.remove(name);
        }
        self.peers.identity().introduce(id, Some(member.directory)).put(headers);
        let principal = HeaderValue::from_bytes(principal.as_bytes())
            .map_err(|_| Error::PermissionDenied("the caller's name contains control characters".into()))?;
        headers.insert(FORWARDED, principal);
        let timeout = format!("{}m", timeout.as_millis().max(1));
        headers.insert(
            TIMEOUT,
            HeaderValue::from_str(&timeout).map_err(|_| Error::invalid(TIMEOUT, timeout, "a number"))?,
        );
        Ok(())
    }
}

/// Whether the channel's own timer, which reads the same header, has ended the call before ours.
fn is_timeout(error: &tonic::transport::Error) -> bool {
    sources(error).any(|source| source.is::<tonic::TimeoutExpired>())
}

fn error_chain(error: &tonic::transport::Error) -> String {
    sources(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

fn sources<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| error.source())
}

/// The layer that passes the caller's identity to the services of the peer listener. It runs after the identity gate,
/// and does not change calls of the `Peer` service.
#[derive(Clone, Copy, Debug, Default)]
pub struct AcceptForwarded;

impl<S> Layer<S> for AcceptForwarded {
    type Service = AcceptService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        AcceptService(inner)
    }
}

/// A service that verifies a forwarded call, and passes the identity of its caller to the inner service.
#[derive(Clone)]
pub struct AcceptService<S>(S);

impl<S, B, R> Service<Request<B>> for AcceptService<S>
where
    S: Service<Request<VerifiedBody<B>>, Response = Response<R>>,
    S::Error: Send + 'static,
    S::Future: Send + 'static,
    R: Default + Send + 'static,
{
    type Response = Response<ChecksummedBody<R>>;
    type Error = S::Error;
    type Future = Either<
        MapOk<S::Future, fn(Response<R>) -> Response<ChecksummedBody<R>>>,
        BoxFuture<'static, Result<Self::Response, S::Error>>,
    >;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        if request.uri().path().starts_with("/meshstore.v1.Peer/") {
            let plain: fn(Response<R>) -> Response<ChecksummedBody<R>> =
                |response| response.map(ChecksummedBody::plain);
            return Either::Left(self.0.call(request.map(VerifiedBody::plain)).map_ok(plain));
        }
        let number = request.headers_mut().remove(CALL);
        match accept(&mut request) {
            Ok(forwarded) => {
                let sum = Checksum::of_call(request.uri().path(), forwarded.principal.to_string().as_bytes());
                request.extensions_mut().insert(forwarded);
                let max = max_bytes(request.uri().path());
                let streamed = request.uri().path() == LARGE_MESSAGE_PATH;
                let responding = self.0.call(request.map(|body| VerifiedBody::new(body, sum, max, streamed)));
                Either::Right(Box::pin(responding.map_ok(move |response| with_checksum(response, number))))
            }
            Err(status) => Either::Right(Box::pin(ready(Ok(with_checksum(status.into_http(), number))))),
        }
    }
}

/// Adds a checksum to the response of a forwarded call with this number.
fn with_checksum<R>(response: Response<R>, number: Option<HeaderValue>) -> Response<ChecksummedBody<R>> {
    let (mut parts, body) = response.into_parts();
    if has_status(&parts.headers) {
        Checksum::default().put(&mut parts.headers, number);
        return Response::from_parts(parts, ChecksummedBody::plain(body));
    }
    Response::from_parts(parts, ChecksummedBody::new(body, number))
}

fn accept<B>(request: &mut Request<B>) -> Result<Forwarded, Status> {
    let Some(&Caller { node, .. }) = request.extensions().get() else {
        return Err(Status::permission_denied("only nodes of this cluster may forward calls"));
    };
    if let Some(number) =
        request.headers_mut().remove(CONNECTION).and_then(|value| value.to_str().ok()?.parse::<u64>().ok())
    {
        // Each node counts its connections from 1, so the node's id goes into the upper bits.
        request.extensions_mut().insert(ForwardedConnection(node.reverse_bits() ^ number));
    }
    let path = request.uri().path().to_owned();
    // Proxies may shorten the remaining time, so the checksum does not cover it. But no node sends a malformed one.
    if !verify_headers(&path, request.headers_mut()) || time_allowed(request.headers()).is_err() {
        return Err(damaged());
    }
    let Some(value) = request.headers_mut().remove(FORWARDED) else {
        return Err(Status::permission_denied("clients call the client address of a node, not its peer address"));
    };
    let principal = value.to_str().ok().and_then(|text| text.parse().ok());
    let principal = principal.ok_or_else(|| Status::permission_denied(format!("{FORWARDED} is malformed")))?;
    if let Some(roles) = roles::take(request.headers_mut(), &principal)? {
        request.extensions_mut().insert(roles);
    }
    Ok(Forwarded { principal })
}

#[cfg(test)]
mod tests;
