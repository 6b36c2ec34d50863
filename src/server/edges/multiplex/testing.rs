//! The real streams of multiplexed calls in front of handlers that a test has scripted.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use meshstore_api::proto::v1::{MultiplexRequest, calls_server};
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming, body::Body};
use tower::{ServiceExt as _, util::BoxCloneSyncService};

use super::{Exchange, Multiplex};
use crate::middleware::request::{Head, Origin, Payload, Reply};

/// Serves each call of a stream as a gRPC request.
pub type Handlers = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, !>;

impl Multiplex {
    /// Calls go to these handlers until `drain` is true.
    pub fn scripted(handlers: Handlers, drain: watch::Receiver<bool>) -> Self {
        let dispatch = move |head: Box<Head>, message: Bytes| {
            let response = handlers.clone().oneshot(head.to_http(Payload::Message(message).into_body()));
            async move {
                let Ok(response) = response.await;
                Reply::from_http(response)?.into_message().await
            }
            .boxed()
        };
        Self { dispatch: Arc::new(dispatch), drain }
    }
}

#[tonic::async_trait]
impl calls_server::Calls for Multiplex {
    type MultiplexStream = Exchange;

    async fn multiplex(&self, request: Request<Streaming<MultiplexRequest>>) -> Result<Response<Exchange>, Status> {
        Ok(Response::new(self.open(Origin::of(request.extensions()), request.into_inner())))
    }
}
