//! The edge for callers without gRPC: browsers, `curl`, and clients that were generated for Connect or gRPC-Web.
//!
//! This layer of the client listener sits behind the etcd edge, and in front of the middleware. It turns such a request
//! into a gRPC request, and the response back. So these calls pass the same checks and reach the same handlers as all
//! others, and nothing below this layer knows of them. The content type chooses the protocol: [`connect`] translates
//! Connect, `tonic-web` translates gRPC-Web, and gRPC passes as it is. [`cors`] decides which web pages may call at
//! all.
//!
//! The crate `connectrpc` is not used: it generates services and messages of its own, which would bypass the middleware.

mod connect;
mod cors;
mod drain;
mod errors;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::{BoxFuture, Either};
use http::{
    HeaderMap, Method, Request, Response, StatusCode,
    header::{ACCEPT, ALLOW, AUTHORIZATION, CONTENT_TYPE, HeaderValue, ORIGIN},
};
use meshstore_api::{
    Error,
    model::trace::{TRACEPARENT, TRACESTATE},
};
use meshstore_etcd::wire;
use tonic::{Status, body::Body};
use tonic_web::GrpcWebLayer;
use tower::{Layer, Service, ServiceExt as _};

use self::connect::Connect;
pub use self::cors::Origins;
pub(crate) use self::{
    connect::read_body,
    drain::read_to_end,
    errors::{http_status, refusal},
};
use crate::middleware::{
    authenticate::Authenticate,
    load_limits::{LoadLimits, Memory, Part},
    request::Origin,
};

const GRPC: &str = "application/grpc";
const GRPC_WEB: &str = "application/grpc-web";

/// The layer that translates calls.
#[derive(Clone)]
pub struct Web(Arc<Edge>);

struct Edge {
    origins: Origins,
    authenticate: Authenticate,
    load_limits: Arc<LoadLimits>,
}

impl Web {
    /// `authenticate` and `load_limits` must be those of the layers below this one.
    pub fn new(origins: Origins, authenticate: Authenticate, load_limits: Arc<LoadLimits>) -> Self {
        Self(Arc::new(Edge { origins, authenticate, load_limits }))
    }
}

impl<S> Layer<S> for Web {
    type Service = Translated<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Translated { edge: Arc::clone(&self.0), inner }
    }
}

/// A gRPC service that also takes calls of the other protocols.
#[derive(Clone)]
pub struct Translated<S> {
    edge: Arc<Edge>,
    inner: S,
}

/// The services behind this layer.
pub(crate) trait Grpc:
    Service<Request<Body>, Response = Response<Body>, Error: Send, Future: Send> + Clone + Send + 'static
{
}

impl<S> Grpc for S where
    S: Service<Request<Body>, Response = Response<Body>, Error: Send, Future: Send> + Clone + Send + 'static
{
}

impl<S> Service<Request<Body>> for Translated<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error: Send, Future: Send> + Clone + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if is_grpc(request.headers()) && !request.headers().contains_key(ORIGIN) {
            return Either::Left(self.inner.call(request));
        }
        let edge = Arc::clone(&self.edge);
        let inner = self.inner.clone();
        Either::Right(Box::pin(async move { edge.handle(request.map(read_to_end), inner).await }))
    }
}

impl Edge {
    async fn handle<S: Grpc>(&self, request: Request<Body>, inner: S) -> Result<Response<Body>, S::Error> {
        let page = match self.origins.admit(request.headers()) {
            Ok(page) => page,
            Err(error) => return Ok(refusal(None, &error.into())),
        };
        let mut response = match (request.method(), &page) {
            (&Method::POST, Some(_)) if wire::is_etcd(request.uri().path()) => refusal(None, &browser_refusal().into()),
            (&Method::POST, _) => self.translate(request, inner).await?,
            (&Method::OPTIONS, Some(page)) => page.preflight(request.headers()),
            (method, _) => {
                let rule = "must be POST; this address takes calls like POST /meshstore.v1.Storage/Get. The console \
                            and all metrics are at the node's HTTP address";
                let invalid_method = Error::invalid("method", method.as_str(), rule);
                let mut response = refusal(Some(StatusCode::METHOD_NOT_ALLOWED), &invalid_method.into());
                response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
                response
            }
        };
        // A browser must not interpret user content as HTML.
        response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
        if let Some(page) = page {
            page.allow(response.headers_mut());
        }
        Ok(response)
    }

    async fn translate<S: Grpc>(&self, request: Request<Body>, inner: S) -> Result<Response<Body>, S::Error> {
        if is_grpc_web(request.headers()) {
            return from_grpc_web(request, inner).await;
        }
        let connect = match Connect::of(&request) {
            Ok(connect) => connect,
            Err(refused) => return Ok(*refused),
        };
        let mut origin = Origin::of(request.extensions());
        // The body of an unauthenticated request is neither read nor parsed. The middleware refuses and counts the
        // call.
        let is_known = self.authenticate.check_origin(&mut origin, request.headers()).is_ok();
        let principal = is_known.then(|| origin.principal().clone());
        let memory = match self.load_limits.admit_to_edge(principal, origin.link.as_ref()) {
            Ok(memory) => memory,
            Err(error) => {
                return Ok(connect.convert_response(Status::from(error).into_http(), Memory::default()).await);
            }
        };
        let response = match connect.request(request, is_known, &memory).await {
            Ok(request) => inner.oneshot(request).await?,
            Err(status) => status.into_http(),
        };
        memory.count(Part::Request, 0);
        let response = connect.convert_response(response, memory.clone()).await;
        Ok(response.map(|body| self.load_limits.in_pieces(body, memory, origin.unread())))
    }
}

/// Serves a gRPC-Web call by translating it to gRPC.
pub(crate) async fn from_grpc_web<S: Grpc>(mut request: Request<Body>, inner: S) -> Result<Response<Body>, S::Error> {
    *request.headers_mut() = call_headers(request.headers(), &[CONTENT_TYPE.as_str(), ACCEPT.as_str()]);
    GrpcWebLayer::new().layer(inner).oneshot(request).await
}

/// The refusal of a call of etcd's API from a web page.
pub(crate) fn browser_refusal() -> Error {
    Error::PermissionDenied("web pages may not call etcd's API; its keys are in the namespace `etcd` of our own".into())
}

/// The content type without its parameters; empty if there is none.
fn content_type(headers: &HeaderMap) -> &str {
    let whole = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    whole.split(';').next().unwrap_or_default().trim()
}

/// Whether a request is plain gRPC.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = content_type(headers);
    kind.starts_with(GRPC) && !kind.starts_with(GRPC_WEB)
}

/// Whether a request is gRPC-Web.
pub(crate) fn is_grpc_web(headers: &HeaderMap) -> bool {
    matches!(content_type(headers).strip_prefix(GRPC_WEB), Some("" | "+proto" | "-text" | "-text+proto"))
}

/// The headers that belong to the call, and those named in `extra_names`. The others describe the HTTP request (its length, cookies,
/// the connection), and must not be forwarded to the leader.
fn call_headers(headers: &HeaderMap, extra_names: &[&str]) -> HeaderMap {
    let is_call_header = |name: &str| {
        ["meshstore-", "grpc-"].iter().any(|prefix| name.starts_with(prefix))
            || [AUTHORIZATION.as_str(), TRACEPARENT, TRACESTATE].contains(&name)
            || extra_names.contains(&name)
    };
    let selected = headers.iter().filter(|(name, _)| is_call_header(name.as_str()));
    selected.map(|(name, value)| (name.clone(), value.clone())).collect()
}
