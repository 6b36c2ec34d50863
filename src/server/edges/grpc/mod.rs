//! Plain gRPC, for clients and for the calls that other nodes forward; and the standard services for [`health`] and [`reflection`].

pub mod health;
pub mod reflection;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshstore_node::Node;
use tonic::{Status, body::Body, service::Routes};
use tower::{BoxError, Layer as _, Service};

use crate::{
    execution::permissions::Authority,
    middleware::{Middleware, authorise::Authorise, forward::AcceptForwarded, load_limits::LoadLimits, request::Head},
    services::{ServiceState, handlers},
};

/// Gives gRPC requests to the middleware.
#[derive(Clone)]
pub(crate) struct Grpc(pub(crate) Arc<Middleware>);

impl<B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static> Service<http::Request<B>> for Grpc {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<http::Response<Body>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let (head, body) = request.into_parts();
        serve(Arc::clone(&self.0), Head::from_http(head), Body::new(body))
    }
}

/// Not generic, so that the middleware is compiled once.
fn serve(
    middleware: Arc<Middleware>,
    head: Box<Head>,
    body: Body,
) -> BoxFuture<'static, Result<http::Response<Body>, !>> {
    Box::pin(async move { Ok(middleware.serve(head, body).await.unwrap_or_else(Status::into_http)) })
}

/// The peer listener's routes for forwarded calls, which share their limits with the node's other calls.
pub(crate) fn forwarded_routes(
    node: &Arc<Node>,
    state: ServiceState,
    authority: Option<Arc<Authority>>,
    load_limits: &Arc<LoadLimits>,
) -> Routes {
    let authorise = Authorise::new(authority);
    let middleware = Middleware {
        metrics: None,
        authenticate: None,
        authorise: authorise.clone(),
        load_limits: Arc::clone(load_limits),
        transactions: state.transactions.clone(),
        forwarder: None,
        drops_answer: None,
        handlers: handlers(node, state, authorise),
    };
    Routes::from(axum::Router::new().fallback_service(AcceptForwarded.layer(Grpc(Arc::new(middleware)))))
}
