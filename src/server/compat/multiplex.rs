//! Multiplexed calls as a tonic service in front of a tower service, kept because it is part of the released API. A
//! node does not use it.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use futures_util::FutureExt as _;
use meshstore_api::{
    limits,
    proto::v1::{
        MultiplexRequest,
        calls_server::{self, CallsServer},
    },
};
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming, body::Body};
use tower::{ServiceExt as _, util::BoxCloneSyncService};

use super::layers::{insert_origin, origin_of};
use crate::{
    edges::multiplex::{Exchange, Multiplex},
    middleware::request::{Head, Payload, Reply},
};

/// Handles a call with all layers that a separate call passes.
pub type Handlers = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

impl Multiplex {
    /// Creates the service. Calls go to these handlers until the node stops.
    pub fn new(handlers: Handlers, drain: watch::Receiver<bool>) -> Self {
        let dispatch = move |head: Box<Head>, message: Bytes| {
            let mut request = head.to_http(Payload::Message(message).into_body());
            insert_origin(request.extensions_mut(), head.origin);
            let response = handlers.clone().oneshot(request);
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
#[deny(clippy::missing_trait_methods, reason = "a default method would refuse the call")]
impl calls_server::Calls for Multiplex {
    type MultiplexStream = Exchange;

    async fn multiplex(&self, request: Request<Streaming<MultiplexRequest>>) -> Result<Response<Exchange>, Status> {
        let origin = origin_of(request.extensions());
        Ok(Response::new(self.open(origin, request.into_inner())))
    }
}

/// The `Calls` service for a tonic server.
pub fn multiplexed(handlers: Handlers, drain: watch::Receiver<bool>) -> CallsServer<Multiplex> {
    CallsServer::new(Multiplex::new(handlers, drain))
        .max_decoding_message_size(limits::CLIENT_DECODE_BYTES)
        .max_encoding_message_size(limits::PEER_DECODE_BYTES)
}
