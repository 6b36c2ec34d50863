//! The middleware of a node without authentication, in front of handlers that a test provides.

use std::sync::Arc;

use futures_util::{StreamExt as _, future::ready, stream};
use meshstore_api::{
    model::Principal,
    proto::v1::{PutStateRequest, WatchRequest, WatchResponse},
};
use prost::Message as _;
use tonic::{Response, Status, body::Body, service::Routes};

use super::{
    Middleware,
    authorise::Authorise,
    dispatch::Handlers,
    forward::Forwarded,
    load_limits::{LoadLimits, frames::Frame},
    request::{Head, Request},
};
use crate::{execution::transactions::Transactions, protocol::FRAME_BYTES};

pub(crate) const PUT: &str = "/meshstore.v1.Mesh/PutState";
pub(crate) const WATCH: &str = "/meshstore.v1.Watch/Watch";

impl Middleware {
    pub(crate) fn plain(load_limits: LoadLimits, handlers: Handlers) -> Self {
        Self {
            metrics: None,
            authenticate: None,
            authorise: Authorise::new(None),
            load_limits: Arc::new(load_limits),
            transactions: Transactions::default(),
            forwarder: None,
            drops_answer: None,
            handlers,
        }
    }

    /// Routes for a tonic server, whose callers are all this principal.
    pub(crate) fn routes(self: Arc<Self>, principal: Principal) -> Routes {
        let serve = async move |mut request: axum::extract::Request| {
            request.extensions_mut().insert(Forwarded { principal });
            self.respond(request.map(Body::new)).await
        };
        axum::Router::new().fallback(serve).into()
    }

    /// Serves a gRPC request, as the edge does.
    pub(crate) async fn respond(&self, request: http::Request<Body>) -> http::Response<Body> {
        let (head, body) = request.into_parts();
        self.serve(Head::from_http(head), body).await.unwrap_or_else(Status::into_http)
    }
}

/// Handlers for [`PUT`], whose response has about `response_bytes` on the wire, and for a [`WATCH`] that stays silent. Returns them
/// with the exact size.
pub(crate) fn handlers(response_bytes: usize) -> (Handlers, usize) {
    let response = Arc::new(PutStateRequest { value: vec![7; response_bytes].into(), ..Default::default() });
    let mut handlers = Handlers::default();
    handlers.unary(PUT, &response, |response, _: Request<PutStateRequest>| {
        ready(Ok(Response::new(PutStateRequest::clone(&response))))
    });
    handlers.download(WATCH, &Arc::new(()), |_, _: Request<WatchRequest>| {
        ready(Ok(Response::new(stream::pending::<Result<WatchResponse, Status>>().boxed())))
    });
    (handlers, FRAME_BYTES + response.encoded_len())
}

/// A request with an empty message.
pub(crate) fn request(path: &str) -> http::Request<Body> {
    let message = Frame { flags: 0, message: bytes::Bytes::new() }.encoded();
    http::Request::post(path).body(Body::new(http_body_util::Full::new(message))).unwrap()
}

/// Marks a request as one of an authenticated service.
pub(crate) fn from_service<B>(name: &str, mut request: http::Request<B>) -> http::Request<B> {
    request.extensions_mut().insert(Forwarded { principal: Principal::Service(name.into()) });
    request
}
