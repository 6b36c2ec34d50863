//! The outermost layer of the client listener, for clients of etcd. All other requests pass as they are.
//!
//! gRPC, gRPC-Web and the JSON [`gateway`] are ways to write a call. All give it to a [`Caller`] as a stream of encoded messages. That
//! calls the handlers through the node's checks, with the credentials of the client, and so can do nothing that the client may not.
//!
//! A request from a web page is not taken: the gateway accepts any content type, so every page could send one.

mod caller;
mod gateway;
mod json;
mod locks;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, Either},
    stream::{self, BoxStream},
};
use http::{
    HeaderMap, HeaderValue, Request, Response,
    header::{CONTENT_TYPE, ORIGIN},
};
use http_body_util::StreamBody;
use meshstore_api::limits;
use meshstore_etcd::{errors::TIMED_OUT, wire};
use meshstore_node::Node;
use meshstore_platform::security::Security;
use tokio::{sync::watch, time::timeout_at};
use tonic::{Status, body::Body};
use tower::{Layer, Service, service_fn};

use self::caller::{Answer, Caller, to_etcd_status};
use super::{
    Api,
    web::{self, read_to_end},
};
use crate::{
    door::load_limits::{
        LoadLimits, Memory, Part,
        frames::{Frame, Frames},
    },
    protocol::{etcd::check_request_size, timeout::Timeout},
    services::etcd::EtcdState,
};

const GRPC: &str = "application/grpc";

/// Encoded messages.
type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The layer that serves clients of etcd.
#[derive(Clone)]
pub struct Edge(Arc<Shared>);

struct Shared {
    node: Node,
    state: EtcdState,
    api: Api,
    security: Option<Arc<Security>>,
    load_limits: Arc<LoadLimits>,
    /// Becomes true when the node stops.
    drain: watch::Receiver<bool>,
}

impl Edge {
    /// `api` must begin with authentication by `security`.
    pub(crate) fn new(
        node: &Node,
        state: EtcdState,
        api: Api,
        security: Option<Arc<Security>>,
        load_limits: &Arc<LoadLimits>,
        drain: watch::Receiver<bool>,
    ) -> Self {
        Self(Arc::new(Shared { node: node.clone(), state, api, security, load_limits: Arc::clone(load_limits), drain }))
    }
}

impl<S> Layer<S> for Edge {
    type Service = EdgeService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        EdgeService { shared: Arc::clone(&self.0), inner }
    }
}

/// A service in front of which clients of etcd are served.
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
            let inner = service_fn(move |request| grpc(Arc::clone(&shared), request).map(Ok::<_, Infallible>));
            let answer = web::from_grpc_web(request.map(read_to_end), inner);
            Either::Right(answer.map(|Ok(answer)| Ok(answer)).boxed())
        } else if gateway::serves(path) {
            Either::Right(gateway::answer(Arc::clone(&self.shared), request.map(read_to_end)).map(Ok).boxed())
        } else {
            Either::Left(self.inner.call(request))
        }
    }
}

async fn grpc(shared: Arc<Shared>, request: Request<Body>) -> Response<Body> {
    let deadline = Timeout::start(request.headers()).deadline();
    let answer = timeout_at(deadline, grpc_call(shared, request)).await;
    answer.unwrap_or_else(|_| Err(TIMED_OUT.into())).unwrap_or_else(Status::into_http)
}

async fn grpc_call(shared: Arc<Shared>, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let caller = Caller::admit(shared, &head, head.uri.path())?;
    let frames = Frames::of_request(body, check_request_size, caller.memory.clone());
    let body = match caller.call(head.uri.path(), messages(frames, caller.memory.clone())).await? {
        Answer::One(message) => {
            let is_short = message.len() < limits::PIECE_BYTES;
            let frames = [
                Ok::<_, Status>(http_body::Frame::data(Frame::of(message).encoded())),
                Ok(http_body::Frame::trailers(trailers(&Status::ok("")))),
            ];
            let body = Body::new(StreamBody::new(stream::iter(frames)));
            if is_short { body } else { caller.in_pieces(body) }
        }
        Answer::Many(messages) => caller.in_pieces(framed(messages)),
    };
    let mut answer = Response::new(body);
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
    Ok(answer)
}

/// The messages of a gRPC body. Each is counted in `memory` until the next is asked for.
fn messages(frames: Frames, memory: Memory) -> Messages {
    let next = |(mut frames, memory): (Frames, Memory)| async move {
        memory.count(Part::Request, 0);
        match frames.next().await? {
            Some(Frame { flags: 0, message }) => Ok(Some((message, (frames, memory)))),
            Some(_) => Err(Status::unimplemented("compressed messages are not supported")),
            None => Ok(None),
        }
    };
    stream::try_unfold((frames, memory), next).map_err(to_etcd_status).boxed()
}

/// A gRPC body with these messages, and their first error or success as its status.
fn framed(messages: Messages) -> Body {
    let next = |open: Option<Messages>| async move {
        let mut messages = open?;
        let (frame, open) = match messages.next().await.unwrap_or_else(|| Err(Status::ok(""))) {
            Ok(message) => (http_body::Frame::data(Frame::of(message).encoded()), Some(messages)),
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
