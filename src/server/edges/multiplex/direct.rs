//! Calls the handlers of multiplexed calls directly, without gRPC around them.
//!
//! A multiplexed call has its whole message, and needs its whole response, in one piece. So tonic's routing, bodies and frames
//! can be left out. The layers before the handlers (authentication, limits, forwarding) are the same for all calls.

use std::{
    convert::Infallible,
    task::{Context, Poll},
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Either},
};
use tonic::{Request, Status, body::Body, metadata::MetadataMap, service::Routes};
use tower::Service;

use crate::{
    protocol::{DirectRequest, DirectResponse, UnlimitedResponse, signature::check_message_size},
    services::handlers::{Handlers, Reply},
};

type Answer = Result<http::Response<Body>, Infallible>;

/// The handlers. Multiplexed calls are made directly where possible.
#[derive(Clone)]
pub struct Direct {
    handlers: Handlers,
    routes: Routes,
}

impl Direct {
    /// `routes` must lead to the same handlers.
    pub fn new(handlers: Handlers, routes: Routes) -> Self {
        Self { handlers, routes }
    }
}

fn encoded(answer: &dyn Reply, unlimited: Option<UnlimitedResponse>) -> Result<http::Response<Body>, Status> {
    if unlimited.is_none() {
        check_message_size("answer", answer.bytes())?;
    }
    let mut response = http::Response::new(Body::empty());
    response.extensions_mut().insert(DirectResponse(answer.to_bytes()));
    Ok(response)
}

impl Service<http::Request<Body>> for Direct {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Either<BoxFuture<'static, Answer>, <Routes as Service<http::Request<Body>>>::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<Body>>::poll_ready(&mut self.routes, cx)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if self.handlers.is_unary(request.uri().path())
            && let Some(DirectRequest(message)) = request.extensions_mut().remove()
        {
            let (mut parts, _) = request.into_parts();
            let unlimited = parts.extensions.remove();
            let path = parts.uri;
            let metadata = MetadataMap::from_headers(parts.headers);
            let answer = self.handlers.call(path.path(), Request::from_parts(metadata, parts.extensions, message));
            let answer = answer.map(|answer| {
                let answer = answer.and_then(|answer| encoded(answer.into_inner().as_ref(), unlimited));
                Ok(answer.unwrap_or_else(Status::into_http))
            });
            return Either::Left(answer.boxed());
        }
        Either::Right(self.routes.call(request))
    }
}
