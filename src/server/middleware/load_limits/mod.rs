//! Admission control and backpressure. Limits the load that callers can put on a node: the number of in-flight calls
//! per principal, the memory that calls hold, and the time that they take. A call beyond a limit waits, or is refused
//! at little cost, with a retry-after delay.
//!
//! Every call is [admitted](LoadLimits::admit), whichever edge it came through, and gets its `Memory` from the node's
//! one `budget`. Memory for the `request` is reserved according to an `estimate` of its decoded size, and the
//! `response` is counted until it is read. A handler reserves memory for what it builds. An edge reserves from the same
//! budget for what it converts.
//!
//! A stream also ends when its credentials become invalid.

mod budget;
pub(crate) mod estimate;
pub(crate) mod frames;
pub(crate) mod link;
mod request;
mod response;

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, pending},
};
use meshstore_api::{Result, limits, model::Principal};
use meshstore_platform::net::unread::Unread;
use tokio::time::{sleep_until, timeout_at};
use tonic::{Status, body::Body};

use self::{
    budget::{Budget, Owner, Stage},
    link::Link,
    response::{ChunkedBody, MeteredStream},
};
pub(crate) use self::{
    budget::{Memory, Part},
    request::{read_request, reserve_request},
};
use super::request::{Head, Payload, Reply};
use crate::protocol::{methods::MULTIPLEX_PATH, unary};

/// The limits on a node's calls, and their current usage.
pub struct LoadLimits {
    budget: Arc<Budget>,
    /// Bytes of responses that were not read yet.
    unread: AtomicUsize,
}

impl LoadLimits {
    /// Creates the limits with the default memory budget.
    pub fn new(calls_per_principal: usize) -> Self {
        Self::with_memory(calls_per_principal, limits::MEMORY_BYTES)
    }

    /// Creates the limits with a budget of `memory_bytes` for all calls together.
    pub fn with_memory(calls_per_principal: usize, memory_bytes: usize) -> Self {
        Self { budget: Arc::new(Budget::new(memory_bytes, calls_per_principal)), unread: AtomicUsize::new(0) }
    }

    /// The number of calls in flight.
    pub(crate) fn calls(&self) -> usize {
        self.budget.calls()
    }

    /// Bytes that calls have reserved.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.budget.reserved()
    }

    /// Bytes of responses that were not read yet.
    pub(crate) fn unread_bytes(&self) -> usize {
        self.unread.load(Relaxed)
    }

    /// Reserves memory for an edge to convert a call. `principal` is `None` if the caller is not authenticated.
    ///
    /// Errors: `ResourceExhausted`.
    pub(crate) fn admit_to_edge(&self, principal: Option<Principal>, link: Option<&Link>) -> Result<Memory> {
        self.budget.admit(owner(principal, link), Stage::Edge)
    }

    /// Counts a call as in flight, and gives it its memory, unless it already has a reservation from its edge.
    ///
    /// Errors: `ResourceExhausted`.
    pub(crate) fn admit(&self, head: &mut Head) -> Result<()> {
        if head.memory.is_budgeted() {
            return head.memory.start_counting_call();
        }
        // Health checks are not authenticated, and must be served however much memory the principals hold.
        let principal = (!head.rpc.is_health()).then(|| head.principal().clone());
        let owner = match owner(principal, head.origin.link.as_ref()) {
            Owner::Principal(principal) if head.rpc.is_urgent => Owner::Urgent(principal),
            owner => owner,
        };
        head.memory = self.budget.admit(owner, Stage::Handler)?;
        Ok(())
    }

    /// Reads the request of an admitted call and executes it, within the caller's timeout. Counts the response until it is read.
    pub(crate) async fn serve<F: Future<Output = Result<Reply, Status>>>(
        self: &Arc<Self>,
        head: Box<Head>,
        body: Body,
        execute: impl FnOnce(Box<Head>, Payload) -> F,
    ) -> Result<http::Response<Body>, Status> {
        let Head { rpc, timeout, .. } = *head;
        let memory = head.memory.clone();
        let unread = head.origin.unread();
        // The calls in a multiplexed stream have limits of their own, and must complete before it ends.
        let early_end = (rpc.is_server_streaming && rpc.path != MULTIPLEX_PATH).then(|| end_of_stream(&head));
        let payload = read_request(&head, body).await?;
        // Handlers respond by the deadline themselves, with a more specific error. This timeout is for one that hangs.
        let reply = timeout_at(timeout.deadline(), execute(head, payload)).await;
        let reply = reply.map_err(|_| timeout.exceeded("the response", rpc.needs_leader()))??;
        if rpc.is_endless {
            // Watches and streams of calls have limits of their own.
            memory.stop_counting_call();
        }
        if rpc.is_unary() {
            memory.count(Part::Request, 0);
        }
        Ok(match reply {
            Reply::Message(message) => {
                // The caller may put off reading it.
                memory.count(Part::Response, message.len());
                unary::response(self.in_pieces(message.into_response_body(), memory, unread))
            }
            Reply::Stream(response) => response.map(|body| match early_end {
                Some(early_end) if !http_body::Body::is_end_stream(&body) => {
                    self.in_pieces(MeteredStream::new(body, memory.clone(), early_end), memory, unread)
                }
                _ => self.in_pieces(body, memory, unread),
            }),
        })
    }

    /// Passes a response to the connection in chunks, and counts the bytes that the caller has not read yet.
    pub(crate) fn in_pieces<B>(self: &Arc<Self>, response: B, memory: Memory, unread: Arc<Unread>) -> Body
    where
        B: http_body::Body<Data = Bytes, Error = Status> + Send + Unpin + 'static,
    {
        Body::new(ChunkedBody::new(response, Arc::clone(self), memory, unread))
    }

    /// Like [`Self::in_pieces`], for a stream whose reader may pause without the connection, and so its other calls,
    /// being closed.
    pub(crate) fn in_pieces_with_pauses(self: &Arc<Self>, response: Body, memory: Memory, unread: Arc<Unread>) -> Body {
        Body::new(ChunkedBody::new(response, Arc::clone(self), memory, unread).tolerating_pauses())
    }
}

/// The owner of a call's memory. Marks the connection as authenticated if there is a principal.
fn owner(principal: Option<Principal>, link: Option<&Link>) -> Owner {
    let Some(principal) = principal else { return Owner::Unauthenticated(link.map_or(0, Link::number)) };
    if let Some(link) = link {
        link.mark_authenticated();
    }
    Owner::Principal(principal)
}

/// Resolves when the caller's credentials are no longer valid.
fn revoked(head: &Head) -> BoxFuture<'static, Status> {
    match &head.origin.credentials {
        Some(credentials) => credentials.clone().revoked().map(Status::from).boxed(),
        None => pending().boxed(),
    }
}

/// Resolves when the credentials are revoked, or when a watch has lasted as long as its caller has allowed. For the other
/// streams, which end by themselves, the timeout that our clients send covers only opening the stream.
fn end_of_stream(head: &Head) -> BoxFuture<'static, Status> {
    let revoked = revoked(head);
    let timeout = head.timeout;
    let Some(deadline) = timeout.stream_deadline().filter(|_| head.rpc.is_endless) else { return revoked };
    let end = async move {
        tokio::select! {
            biased;
            status = revoked => status,
            () = sleep_until(deadline) => timeout.stream_ended().into(),
        }
    };
    end.boxed()
}

#[cfg(test)]
mod tests;
