//! The outermost layer of the client listener, for clients of etcd. All other requests pass as they are.
//!
//! gRPC, gRPC-Web and the JSON [`gateway`] are encodings of the same calls. All pass a call to a [`Caller`] as a stream
//! of encoded messages. The caller invokes the handlers through the middleware, with the credentials of the client, and
//! so can do nothing that the client may not.
//!
//! Requests from web pages are not served here: the gateway accepts any content type, so every page could send one.

mod caller;
mod gateway;
mod json;
mod keep_alives;
mod locks;
mod metrics;
mod probes;
mod watch;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, Either},
    stream::{self, BoxStream},
};
use http::{HeaderMap, Request, Response, header::ORIGIN};
use http_body_util::StreamBody;
use meshstore_api::limits;
use meshstore_etcd::{
    errors::TIMED_OUT,
    wire::{self, path},
};
use meshstore_node::Node;
use tokio::{
    sync::watch::Receiver,
    time::{Instant, timeout_at},
};
use tonic::{Code, Status, body::Body};
use tower::{Layer, Service, service_fn};

use self::caller::{CallResponse, Caller, to_etcd_status};
use super::web::{self, read_to_end};
use crate::{
    middleware::{
        Middleware,
        authenticate::Authenticate,
        load_limits::{
            Memory, Part,
            frames::{Frame, Frames},
        },
    },
    protocol::{
        etcd::check_size,
        frame_head,
        gzip::gunzip,
        timeout::Timeout,
        unary::{self, Framed},
    },
    services::etcd::EtcdState,
};

/// The maximum compression ratio of gzip.
const GZIP_RATIO_MAX: usize = 1_032;

/// Encoded messages.
type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The layer that serves clients of etcd.
#[derive(Clone)]
pub struct Edge(Arc<Shared>);

struct Shared {
    node: Node,
    state: EtcdState,
    middleware: Arc<Middleware>,
    authenticate: Authenticate,
    handled: metrics::Handled,
    started_at: Instant,
    /// Becomes true when the node stops.
    drain: Receiver<bool>,
}

impl Edge {
    /// `authenticate` must be that of the `middleware`.
    pub(crate) fn new(
        node: &Node,
        state: EtcdState,
        middleware: Arc<Middleware>,
        authenticate: Authenticate,
        drain: Receiver<bool>,
    ) -> Self {
        Self(Arc::new(Shared {
            node: node.clone(),
            state,
            middleware,
            authenticate,
            handled: metrics::zeroed_counters(),
            started_at: Instant::now(),
            drain,
        }))
    }
}

impl<S> Layer<S> for Edge {
    type Service = EdgeService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        EdgeService { shared: Arc::clone(&self.0), inner }
    }
}

/// A service that serves clients of etcd, and passes all other requests to the inner service.
#[derive(Clone)]
pub struct EdgeService<S> {
    shared: Arc<Shared>,
    inner: S,
}

impl<S: Service<Request<Body>, Response = Response<Body>, Error: 'static>> Service<Request<Body>> for EdgeService<S> {
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let headers = request.headers();
        let is_etcd = wire::is_etcd(path);
        if headers.contains_key(ORIGIN) {
            Either::Left(self.inner.call(request))
        } else if is_etcd && web::is_grpc(headers) {
            Either::Right(grpc(Arc::clone(&self.shared), request).map(Ok).boxed())
        } else if is_etcd && web::is_grpc_web(headers) {
            let shared = Arc::clone(&self.shared);
            let inner = service_fn(move |request| grpc(Arc::clone(&shared), request).map(Ok::<_, !>));
            let response = web::from_grpc_web(request.map(read_to_end), inner);
            Either::Right(response.map(|Ok(response)| Ok(response)).boxed())
        } else if probes::serves(path) {
            Either::Right(std::future::ready(probes::handle(&self.shared, request.uri())).map(Ok).boxed())
        } else if gateway::serves(path) {
            Either::Right(gateway::handle(Arc::clone(&self.shared), request.map(read_to_end)).map(Ok).boxed())
        } else {
            Either::Left(self.inner.call(request))
        }
    }
}

async fn grpc(shared: Arc<Shared>, request: Request<Body>) -> Response<Body> {
    let deadline = Timeout::start(request.headers()).deadline();
    let codes = shared.handled.get(request.uri().path());
    let response = timeout_at(deadline, grpc_call(Arc::clone(&shared), request)).await;
    let response = response.unwrap_or_else(|_| Err(TIMED_OUT.into()));
    if let Some(codes) = codes {
        codes.count(response.as_ref().map_or_else(Status::code, |_| Code::Ok));
    }
    response.unwrap_or_else(Status::into_http)
}

async fn grpc_call(shared: Arc<Shared>, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let max_bytes = shared.state.settings.request_bytes;
    let caller = Caller::admit(shared, &head, head.uri.path()).await?;
    if let Some(encoding) = head.headers.get("grpc-encoding").filter(|name| *name != "gzip" && *name != "identity") {
        return Err(Status::unimplemented(format!("the encoding {encoding:?} is not supported; use gzip")));
    }
    let mut requests = messages(body, max_bytes, caller.memory.clone());
    let body = if head.uri.path() == path::RANGE {
        range(&caller, single(&mut requests).await?).await?
    } else if head.uri.path() == path::WATCH {
        let pieces = caller.watch_in_pieces(requests).await?;
        caller.in_pieces_with_pauses(with_status(pieces.map_ok(watch::Piece::into_grpc).boxed()))
    } else {
        match caller.call(head.uri.path(), requests).await? {
            CallResponse::One(message) => whole(&caller, message),
            CallResponse::Many(messages) => {
                let frames = messages.map_ok(|message| Framed::copy_of(&message).into_bytes());
                caller.in_pieces_with_pauses(with_status(frames.boxed()))
            }
        }
    };
    Ok(unary::response(body))
}

/// The response to a range. A large one is a single message, too, but is read while it is sent.
async fn range(caller: &Caller, request: Bytes) -> Result<Body, Status> {
    if let Some(message) = caller.small_range(request.clone()).await? {
        return Ok(whole(caller, message));
    }
    let (length, chunks) = Box::pin(caller.large_range(request)).await?;
    let head = Bytes::copy_from_slice(&frame_head(length));
    // No status can be sent in the middle of a message, so an error resets the stream.
    let data = stream::iter([Ok(head)]).chain(chunks).map_ok(http_body::Frame::data);
    let frames = data.chain(stream::iter([Ok(http_body::Frame::trailers(trailers(&Status::ok(""))))]));
    Ok(caller.in_pieces(Body::new(StreamBody::new(frames))))
}

/// A gRPC body with one message.
fn whole(caller: &Caller, message: Framed) -> Body {
    let is_short = message.len() < limits::PIECE_BYTES;
    let body = Body::new(message.into_response_body());
    if is_short { body } else { caller.in_pieces(body) }
}

/// The single message of a request that is not a stream.
async fn single(requests: &mut Messages) -> Result<Bytes, Status> {
    requests.try_next().await?.ok_or_else(|| Status::invalid_argument("the request has no message"))
}

fn decompress(message: &[u8], max_bytes: usize, memory: &Memory) -> Result<Bytes, Status> {
    memory.reserve(Part::Request, message.len() + message.len().saturating_mul(GZIP_RATIO_MAX).min(max_bytes))?;
    let plain = gunzip(message, max_bytes)?;
    memory.count(Part::Request, plain.len());
    check_size(plain.len(), max_bytes).map(|()| plain)
}

/// The messages of a gRPC body. Each is counted in `memory` until the next is asked for.
fn messages(body: Body, max_bytes: usize, memory: Memory) -> Messages {
    let frames = Frames::of_request(body, move |bytes| check_size(bytes, max_bytes), memory.clone());
    let next = move |(mut frames, memory): (Frames, Memory)| async move {
        memory.count(Part::Request, 0);
        match frames.next().await? {
            Some(Frame { flags: 0, message }) => Ok(Some((message, (frames, memory)))),
            Some(Frame { message, .. }) => Ok(Some((decompress(&message, max_bytes, &memory)?, (frames, memory)))),
            None => Ok(None),
        }
    };
    stream::try_unfold((frames, memory), next).map_err(to_etcd_status).boxed()
}

/// A gRPC body with these bytes. Its status is the stream's first error, or OK if there is none.
fn with_status(messages: Messages) -> Body {
    let next = |open: Option<Messages>| async move {
        let mut messages = open?;
        let (frame, open) = match messages.next().await.unwrap_or_else(|| Err(Status::ok(""))) {
            Ok(bytes) => (http_body::Frame::data(bytes), Some(messages)),
            Err(status) => (http_body::Frame::trailers(trailers(&status)), None),
        };
        Some((Ok::<_, Status>(frame), open))
    };
    Body::new(StreamBody::new(stream::unfold(Some(messages), next)))
}

fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    // Only metadata can be malformed, and these have none.
    let _ = status.add_header(&mut trailers);
    trailers
}
