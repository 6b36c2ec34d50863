//! The edges: each turns one protocol into calls, and sends them through the [middleware](crate::middleware).
//!
//! [`listener`] accepts connections. At the client address [`etcd`] takes the calls of etcd's clients, [`web`] translates Connect
//! and gRPC-Web, [`multiplex`] unpacks many calls from one stream, and [`grpc`] takes the rest. At the HTTP
//! address [`http`] serves probes and metrics, and passes all else to the [`console`]. Until a new node has found
//! its cluster, [`waiting`] serves the client address.
//!
//! An edge grants nothing: it calls with the credentials of its client, and reserves the memory for its conversions
//! from the node's budget.

pub(crate) mod console;
pub mod etcd;
pub mod grpc;
pub mod http;
pub mod listener;
pub mod multiplex;
pub(crate) mod waiting;
pub mod web;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use ::http::{Request, Response};
use futures_util::{FutureExt as _, future::BoxFuture};
use tonic::body::Body;
use tower::Service;

type Responding = BoxFuture<'static, Result<Response<Body>, !>>;

/// The service behind a listener. Cheap to clone, since the HTTP library clones it for each request.
#[derive(Clone)]
pub(crate) struct Api(Arc<dyn Fn(Request<Body>) -> Responding + Send + Sync>);

impl Api {
    /// The service must always be ready.
    pub(crate) fn new<S>(service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = !, Future: Send + 'static>,
        S: Clone + Send + Sync + 'static,
    {
        Self(Arc::new(move |request| service.clone().call(request).boxed()))
    }
}

impl Service<Request<Body>> for Api {
    type Response = Response<Body>;
    type Error = !;
    type Future = Responding;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Responding {
        self.0(request)
    }
}
