//! The fault `drop-answers` of `meshstore dev`: a write is executed, and the node disconnects instead of responding.
//!
//! Closing, rather than staying silent, ends the call also for a client without a timeout. Other nodes pay one branch for this layer.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Either},
};
use http::{Request, Response};
use meshstore_api::model::document::Permission;
use meshstore_platform::security::Access;
use tokio::sync::Notify;
use tonic::{Status, body::Body};
use tower::{Layer, Service};

use crate::protocol::methods;

/// Decides whether the response to a write is lost.
pub(crate) type DropsAnswer = Arc<dyn Fn() -> bool + Send + Sync>;

/// Closes a connection. An extension of its requests, where responses can be dropped.
#[derive(Clone, Default)]
pub(crate) struct HangUp(Arc<Notify>);

impl HangUp {
    /// Waits until the connection is to be closed.
    pub(crate) async fn requested(&self) {
        self.0.notified().await;
    }
}

#[derive(Clone)]
pub(crate) struct DropAnswersLayer(pub(crate) Option<DropsAnswer>);

impl<S> Layer<S> for DropAnswersLayer {
    type Service = DropAnswers<S>;

    fn layer(&self, inner: S) -> Self::Service {
        DropAnswers { drops_answer: self.0.clone(), inner }
    }
}

#[derive(Clone)]
pub(crate) struct DropAnswers<S> {
    drops_answer: Option<DropsAnswer>,
    inner: S,
}

impl<S> Service<Request<Body>> for DropAnswers<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error: Send, Future: Send + 'static>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if let Some(drops_answer) = &self.drops_answer
            && is_write(request.uri().path())
            && let Some(hang_up) = request.extensions().get::<HangUp>().cloned()
        {
            let drops_answer = Arc::clone(drops_answer);
            let answer = self.inner.call(request);
            let answer = async move {
                let answer = answer.await?;
                let is_refusal = answer.headers().contains_key(Status::GRPC_STATUS);
                if is_refusal || !drops_answer() {
                    return Ok(answer);
                }
                hang_up.0.notify_one();
                std::future::pending().await
            };
            return Either::Right(answer.boxed());
        }
        Either::Left(self.inner.call(request))
    }
}

/// Opening a session is no write here: a client that cannot open one would never get to its write.
fn is_write(path: &str) -> bool {
    methods::method(path).is_some_and(|method| match method.access {
        Access::Of(permission, _) | Access::Each(permission) => method.is_leaders && permission > Permission::Read,
        Access::Known | Access::Peer => false,
    })
}
