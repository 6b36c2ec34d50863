//! Fetches the next page of a list from the node that keeps its revision.
//!
//! The node that serves a page keeps that revision readable. Another can serve the next page only until it flushes a change of
//! that table, unless the table has a history. Cursors name no node, so after that it asks all others.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Either, ready},
    stream::FuturesUnordered,
};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full};
use meshstore_api::Error;
use tonic::{Status, body::Body};
use tower::{Layer, Service};

use super::{Forward, TRANSACTION, has_status};
use crate::protocol::{signature::Signature, timeout::time_allowed};

/// The layer. It must come after the limits, which have read the whole request.
#[derive(Clone)]
pub(crate) struct PagesLayer(pub(super) Arc<Forward>);

impl<S> Layer<S> for PagesLayer {
    type Service = PagesService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        PagesService { forward: Arc::clone(&self.0), inner }
    }
}

#[derive(Clone)]
pub(crate) struct PagesService<S> {
    forward: Arc<Forward>,
    inner: S,
}

impl<S> Service<Request<Body>> for PagesService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Future: Send, Error: Send> + Clone + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if !Signature::of(request.uri().path()).is_paged || request.headers().contains_key(TRANSACTION) {
            return Either::Left(self.inner.call(request));
        }
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let forward = Arc::clone(&self.forward);
        Either::Right(Box::pin(async move {
            let (head, body) = request.into_parts();
            let request = match body.collect().await {
                Ok(body) => Request::from_parts(head, Full::new(body.to_bytes())),
                Err(status) => return Ok(status.into_http()),
            };
            let own = inner.call(request.clone().map(Body::new)).await?;
            Ok(if is_too_old(own.headers()) { forward.ask_others(request).boxed().await.unwrap_or(own) } else { own })
        }))
    }
}

fn is_too_old(headers: &HeaderMap) -> bool {
    Status::from_header_map(headers).is_some_and(|status| matches!(Error::from(status), Error::ViewTooOld { .. }))
}

impl Forward {
    /// The first successful response. A silent node must leave time to tell the caller that there is none.
    async fn ask_others(&self, request: Request<Full<Bytes>>) -> Option<Response<Body>> {
        let time = time_allowed(request.headers()).ok()? / 2;
        let others = self.leadership.others();
        let calls: FuturesUnordered<_> =
            others.iter().map(|(id, member)| self.send(*id, member, request.clone())).collect();
        let mut pages = calls.filter_map(|answer| ready(answer.ok().filter(|answer| !has_status(answer.headers()))));
        tokio::time::timeout(time, pages.next()).await.ok()?
    }
}
