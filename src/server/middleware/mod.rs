//! The middleware: the checks that every call passes before its handler, whichever edge it came through.
//!
//! An edge makes the [`Head`] of a call, and gives it to the [`Middleware`]. The steps are plain functions of that head:
//!
//! 1. [`call_metrics`] counts the call and gives it a trace id.
//! 2. [`authenticate`] finds the principal, and the roles of its groups.
//! 3. [`authorise`] checks that the principal may call the method at all.
//! 4. [`load_limits`] reserves memory and enforces the timeout.
//! 5. [`trace`] opens a span.
//! 6. [`transaction`] finds the interactive transaction that the call belongs to.
//! 7. [`forward`] sends the call to the leader if only the leader can serve it. There the call passes steps 3 to 6
//!    again, as the principal that the first node verified.
//! 8. [`dispatch`] calls the handler.
//!
//! Two checks need the decoded request, and so run with the handler: [`audit`] records the call, and opening it as a [`call`] checks
//! its [`required_permissions`].

pub(crate) mod addresses;
pub(crate) mod audit;
pub mod authenticate;
pub mod authorise;
pub(crate) mod batched;
pub(crate) mod call;
pub mod call_metrics;
pub mod dispatch;
pub(crate) mod drop_answers;
pub mod forward;
pub(crate) mod identity_audit;
pub mod load_limits;
pub(crate) mod logins;
pub mod request;
pub(crate) mod required_permissions;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub(crate) mod trace;
pub(crate) mod transaction;

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use tonic::{Status, body::Body};

use self::{
    authenticate::{Authenticate, CredentialsGuard},
    authorise::Authorise,
    call_metrics::{CallTimer, Recorder},
    dispatch::Handlers,
    drop_answers::{DroppedResponse, DropsAnswer},
    forward::Forwarder,
    load_limits::{LoadLimits, reserve_request},
    request::{Head, Payload, Reply},
    trace::CallSpan,
};
use crate::{execution::transactions::Transactions, protocol::unary::Framed};

/// The middleware of a listener, and the handlers behind it.
#[derive(Clone)]
pub(crate) struct Middleware {
    /// `None` on the peer listener, whose calls were counted where they came in.
    pub(crate) metrics: Option<Recorder>,
    /// `None` on the peer listener, whose callers were authenticated where they came in.
    pub(crate) authenticate: Option<Authenticate>,
    pub(crate) authorise: Authorise,
    pub(crate) load_limits: Arc<LoadLimits>,
    pub(crate) transactions: Transactions,
    /// `None` on the peer listener: a call is never forwarded twice.
    pub(crate) forwarder: Option<Arc<Forwarder>>,
    pub(crate) drops_answer: Option<DropsAnswer>,
    pub(crate) handlers: Handlers,
}

impl Middleware {
    /// Serves a call whose request the edge has already read. The edge must count the response against the limits. The call is admitted
    /// and memory for its request is reserved before this returns, since the future may not be polled for a long time.
    pub(crate) fn call(
        self: &Arc<Self>,
        mut head: Box<Head>,
        message: Bytes,
    ) -> BoxFuture<'static, Result<Framed, Status>> {
        let timer = self.start_timer(&mut head);
        let admitted = self.admit(&mut head).and_then(|guard| reserve_request(&head, &message).map(|()| guard));
        let guard = match admitted {
            Ok(guard) => guard,
            Err(refusal) => return ready(CallTimer::stop(timer, Err(refusal))).boxed(),
        };
        let middleware = Arc::clone(self);
        if !head.rpc.is_unary() {
            return Box::pin(async move {
                let response = middleware.serve_admitted(head, Payload::Message(message).into_body(), guard).await;
                Reply::Stream(Box::new(CallTimer::stop(timer, response)?)).into_message().await
            });
        }
        Box::pin(async move {
            // The handler may drop the head long before it is done.
            let _memory = head.memory.clone();
            let response = match guard.run(pin!(middleware.execute(head, Payload::Message(message)))).await {
                Ok(reply) => reply.into_message().await,
                Err(status) => Err(status),
            };
            CallTimer::stop(timer, response)
        })
    }

    /// Serves a gRPC request.
    pub(crate) async fn serve(&self, mut head: Box<Head>, body: Body) -> Result<http::Response<Body>, Status> {
        let timer = self.start_timer(&mut head);
        let response = match self.admit(&mut head) {
            Ok(guard) => self.serve_admitted(head, body, guard).await,
            Err(refusal) => Err(refusal),
        };
        CallTimer::stop(timer, response)
    }

    async fn serve_admitted(
        &self,
        head: Box<Head>,
        body: Body,
        guard: CredentialsGuard,
    ) -> Result<http::Response<Body>, Status> {
        guard.run(pin!(self.load_limits.serve(head, body, |head, payload| self.execute(head, payload)))).await
    }

    fn start_timer(&self, head: &mut Head) -> Option<CallTimer> {
        self.metrics.as_ref().map(|metrics| metrics.start(head))
    }

    /// Runs the checks that precede reading the request body.
    fn admit(&self, head: &mut Head) -> Result<CredentialsGuard, Status> {
        if let Some(authenticate) = &self.authenticate {
            authenticate.check_call(head)?;
        }
        self.authorise.check_call(head)?;
        self.load_limits.admit(head)?;
        Ok(CredentialsGuard::of(head))
    }

    async fn execute(&self, mut head: Box<Head>, payload: Payload) -> Result<Reply, Status> {
        let span = CallSpan::start(&mut head);
        let dropped = DroppedResponse::of(self.drops_answer.as_ref(), &head);
        let reply = async {
            let write = transaction::join(&self.transactions, &mut head)?;
            let reply = self.route(head, payload).await;
            if let Some(write) = write
                && let Err(status) = &reply
            {
                write.report_refusal(status);
            }
            reply
        };
        let reply = span.run(pin!(reply)).await?;
        if let Some(dropped) = dropped {
            dropped.hang_up_if_due().await;
        }
        Ok(reply)
    }

    /// Chooses the node that serves a call.
    fn route(&self, head: Box<Head>, payload: Payload) -> BoxFuture<'_, Result<Reply, Status>> {
        match (&self.forwarder, &payload) {
            (Some(forwarder), Payload::Message(message)) if head.rpc.is_paged && head.transaction.is_none() => {
                let page = forwarder.copy_page_request(&head, message);
                page.or_from_peers(self.call_or_forward(head, payload)).boxed()
            }
            _ => self.call_or_forward(head, payload),
        }
    }

    fn call_or_forward(&self, head: Box<Head>, payload: Payload) -> BoxFuture<'_, Result<Reply, Status>> {
        match self.forwarder.as_ref().and_then(|forwarder| forwarder.leader_for(&head)) {
            Some(leader) => async move { leader.call(&head, payload).await }.boxed(),
            None => self.handlers.call(head, payload),
        }
    }
}
