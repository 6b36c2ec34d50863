//! The outermost layer of the client listener, for clients of etcd. All other requests pass as they are.
//!
//! gRPC and the JSON [`gateway`] are two ways to write a call. Both give it to a [`Caller`] as a stream of encoded messages. That
//! calls the handlers through the node's checks, with the credentials of the client, and so can do nothing that the client may not.
//!
//! A request from a web page is not taken: the gateway accepts any content type, so every page could send one.

mod caller;
mod gateway;
mod locks;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, Either, ready},
    stream::{self, BoxStream},
};
use http::{
    HeaderMap, HeaderValue, Request, Response,
    header::{CONTENT_TYPE, ORIGIN},
};
use http_body_util::{BodyExt as _, Full, StreamBody};
use meshstore_api::{Error, limits};
use meshstore_etcd::{errors::TOO_LARGE, wire};
use meshstore_node::Node;
use meshstore_platform::security::Security;
use tokio::sync::watch;
use tonic::{Status, body::Body};
use tower::{Layer, Service};

use self::caller::{Answer, Caller, translated};
use super::Kept;
use crate::rpc::{
    Api,
    load_limits::Pressure,
    web::{
        frames::{Frame, Frames},
        read_to_end,
    },
};

const GRPC: &str = "application/grpc";

/// Encoded messages.
type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// The layer that serves clients of etcd.
#[derive(Clone)]
pub struct Edge(Arc<Shared>);

struct Shared {
    node: Node,
    kept: Kept,
    api: Api,
    security: Option<Arc<Security>>,
    pressure: Arc<Pressure>,
    /// Becomes true when the node stops.
    drain: watch::Receiver<bool>,
}

impl Edge {
    /// `api` must begin with authentication by `security`.
    pub(crate) fn new(
        node: &Node,
        kept: Kept,
        api: Api,
        security: Option<Arc<Security>>,
        pressure: &Arc<Pressure>,
        drain: watch::Receiver<bool>,
    ) -> Self {
        Self(Arc::new(Shared { node: node.clone(), kept, api, security, pressure: Arc::clone(pressure), drain }))
    }
}

impl<S> Layer<S> for Edge {
    type Service = Edged<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Edged { shared: Arc::clone(&self.0), inner }
    }
}

/// A service in front of which clients of etcd are served.
#[derive(Clone)]
pub struct Edged<S> {
    shared: Arc<Shared>,
    inner: S,
}

impl<S: Service<Request<Body>, Response = Response<Body>, Error: 'static>> Service<Request<Body>> for Edged<S> {
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (path, headers) = (request.uri().path(), request.headers());
        let is_grpc = |kind: &HeaderValue| kind == GRPC || kind == "application/grpc+proto";
        if wire::is_etcd(path) && headers.get(CONTENT_TYPE).is_some_and(is_grpc) && !headers.contains_key(ORIGIN) {
            let answer = grpc(Arc::clone(&self.shared), request);
            Either::Right(answer.map(|answer| Ok(answer.unwrap_or_else(Status::into_http))).boxed())
        } else if gateway::serves(path) && !headers.contains_key(ORIGIN) {
            Either::Right(gateway::answer(Arc::clone(&self.shared), request.map(read_to_end)).map(Ok).boxed())
        } else {
            Either::Left(self.inner.call(request))
        }
    }
}

async fn grpc(shared: Arc<Shared>, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let caller = Caller::of(shared, &head, head.uri.path())?;
    let requests = messages(Frames::checked_by(body, check_request));
    let body = match caller.call(head.uri.path(), requests).await? {
        Answer::One(message) if message.len() < limits::PIECE_BYTES => {
            Body::new(Full::new(Frame::of(message).encoded()).with_trailers(ready(Some(Ok(trailers(&Status::ok("")))))))
        }
        Answer::One(message) => caller.in_pieces(framed(stream::once(ready(Ok(message))).boxed())),
        Answer::Many(messages) => caller.in_pieces(framed(messages)),
    };
    let mut answer = Response::new(body);
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
    Ok(answer)
}

fn check_request(bytes: u64) -> Result<usize, Error> {
    Ok(usize::try_from(bytes).ok().filter(|bytes| *bytes <= limits::ETCD_REQUEST_BYTES).ok_or(TOO_LARGE)?)
}

/// The messages of a gRPC body.
fn messages(frames: Frames) -> Messages {
    let next = |mut frames: Frames| async move {
        match frames.next().await? {
            Some(Frame { flags: 0, message }) => Ok(Some((message, frames))),
            Some(_) => Err(Status::unimplemented("compressed messages are not supported")),
            None => Ok(None),
        }
    };
    stream::try_unfold(frames, next).map_err(translated).boxed()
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
