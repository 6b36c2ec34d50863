//! Admission control and backpressure. Limits the load that callers can put on a node: the calls that one principal has under
//! way, the memory that calls hold, and the time that they take. A call beyond a limit waits, or is refused at little cost, with
//! a time after which to retry.
//!
//! Every call passes [`LimitLayer`], whichever edge it came through, and gets its `Memory` from the node's one `budget`. The layer
//! reserves for the `request`, by an `estimate` of its decoded size, and counts the `answer` until it is read. A handler reserves
//! for what it builds. An edge has a `Memory` of its own from the same budget, for what it converts.
//!
//! The layer also limits a call to the lifetime of its credentials.

mod answer;
mod budget;
pub(crate) mod estimate;
pub(crate) mod frames;
pub(crate) mod link;
mod request;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, pending, ready},
};
use http::{Extensions, Request, Response};
use meshstore_api::{
    Result, limits,
    model::{Principal, presence::is_urgent_call},
};
use meshstore_platform::{
    net::{Connection, unread::Unread},
    security::Access,
};
use tokio::time::{sleep_until, timeout_at};
use tonic::{Status, body::Body};
use tower::{BoxError, Layer, Service};

pub(crate) use self::budget::{Memory, Part};
use self::{
    answer::{ChunkedBody, MeteredStream},
    budget::{Budget, Owner, Stage},
    link::Link,
};
use super::{authenticate::Credentials, forward::Forwarded, principal_of};
use crate::protocol::{
    DirectRequest, DirectResponse,
    methods::{
        HEALTH_PREFIX, MULTIPLEX_PATH, is_endless, {self},
    },
    signature::Signature,
    timeout::Timeout,
};

/// The limits on the calls of a node, and what those in progress use of them.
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

    /// The memory for what an edge converts of a call. `principal` is `None` if the caller is not authenticated.
    ///
    /// Errors: `ResourceExhausted`.
    pub(crate) fn admit_to_edge(&self, principal: Option<Principal>, extensions: &Extensions) -> Result<Memory> {
        self.budget.admit(owner(principal, extensions), Stage::Edge)
    }

    /// Hands out a response in pieces, and counts what is not read of it.
    pub(crate) fn in_pieces(self: &Arc<Self>, answer: Body, memory: Memory, unread: Arc<Unread>) -> Body {
        Body::new(ChunkedBody::new(answer, Arc::clone(self), memory, unread))
    }

    /// Like [`Self::in_pieces`], for a stream whose pauses should not end the other calls of its connection.
    pub(crate) fn in_pieces_with_pauses(self: &Arc<Self>, answer: Body, memory: Memory, unread: Arc<Unread>) -> Body {
        Body::new(ChunkedBody::new(answer, Arc::clone(self), memory, unread).tolerating_pauses())
    }
}

/// The owner of a call's memory. Marks the connection as authenticated if there is a principal.
fn owner(principal: Option<Principal>, extensions: &Extensions) -> Owner {
    let link = extensions.get::<Link>();
    let Some(principal) = principal else { return Owner::Stranger(link.map_or(0, Link::number)) };
    if let Some(link) = link {
        link.mark_authenticated();
    }
    Owner::Principal(principal)
}

/// The layer that enforces the limits. It must come after the layers that authenticate the caller.
#[derive(Clone)]
pub struct LimitLayer(pub Arc<LoadLimits>);

impl<S> Layer<S> for LimitLayer {
    type Service = LimitService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        LimitService { load_limits: Arc::clone(&self.0), inner }
    }
}

/// A service whose calls are limited.
#[derive(Clone)]
pub struct LimitService<S> {
    load_limits: Arc<LoadLimits>,
    inner: S,
}

impl<S, B, R> Service<Request<B>> for LimitService<S>
where
    S: Service<Request<Body>, Response = Response<R>, Future: Send + 'static, Error: Send> + Clone + Send + 'static,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    R: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let mut request = request.map(Body::new);
        let method = methods::method(request.uri().path());
        if method.is_some_and(|method| method.access == Access::Peer) {
            // Raft must never wait for clients.
            return self.inner.call(request).map(|answer| Ok(answer?.map(Body::new))).boxed();
        }
        let call = match AdmittedCall::new(&self.load_limits, &mut request) {
            Ok(call) => call,
            Err(status) => return ready(Ok(status.into_http())).boxed(),
        };
        // Streams end with their credentials anyway, and the outcome of a write must reach its caller.
        let is_unary = !call.signature.is_client_streaming && !call.signature.is_server_streaming;
        let guarded = method.filter(|method| is_unary && (method.waits || !method.is_leaders));
        let credentials = guarded.and_then(|_| request.extensions_mut().remove::<Credentials>());
        let answer = if request.extensions().get::<DirectRequest>().is_some() {
            self.inner.call(request).map(move |answer| Ok(call.answer(answer?.map(Body::new)))).boxed()
        } else {
            let clone = self.inner.clone();
            call.serve(request, std::mem::replace(&mut self.inner, clone)).boxed()
        };
        let Some((method, credentials)) = guarded.zip(credentials) else { return answer };
        let answer = credentials.guard(method.waits, answer);
        answer.map(|answer| answer.unwrap_or_else(|refusal| Ok(Status::from(refusal).into_http()))).boxed()
    }
}

/// A call that has its memory.
struct AdmittedCall {
    load_limits: Arc<LoadLimits>,
    memory: Memory,
    signature: &'static Signature,
    /// Whether it lasts for as long as the caller wants.
    is_endless: bool,
    unread: Arc<Unread>,
    /// Resolves with the status that ends its stream of responses early; `None` if this layer neither ends nor holds back its
    /// responses.
    early_end: Option<BoxFuture<'static, Status>>,
}

impl AdmittedCall {
    fn new(load_limits: &Arc<LoadLimits>, request: &mut Request<Body>) -> Result<Self, Status> {
        let path = request.uri().path();
        let extensions = request.extensions();
        // Health is not authenticated, and must be served whatever the principals hold.
        let principal = (!path.starts_with(HEALTH_PREFIX)).then(|| principal_of(extensions));
        let owner = match owner(principal, extensions) {
            Owner::Principal(principal) if is_urgent_call(path) => Owner::Urgent(principal),
            owner => owner,
        };
        let memory = load_limits.budget.admit(owner, Stage::Handler)?;
        let signature = Signature::of(path);
        if let Some(DirectRequest(message)) = extensions.get() {
            request::reserve(&memory, signature, message)?;
        }
        // The connection from another node is shared by its callers, so one slow reader must not get it closed.
        let connection = extensions.get::<Connection>().filter(|_| extensions.get::<Forwarded>().is_none());
        let unread = connection.map(|connection| Arc::clone(&connection.unread)).unwrap_or_default();
        // The calls in a multiplexed stream have limits of their own, and must complete before it ends.
        let early_end = (signature.is_server_streaming && path != MULTIPLEX_PATH).then(|| end_of_stream(request));
        let is_endless = is_endless(path);
        request.extensions_mut().insert(memory.clone());
        Ok(Self { load_limits: Arc::clone(load_limits), memory, signature, is_endless, unread, early_end })
    }

    /// Reads the request and makes the call, within the caller's timeout.
    async fn serve<S, R>(self, request: Request<Body>, mut inner: S) -> Result<Response<Body>, S::Error>
    where
        S: Service<Request<Body>, Response = Response<R>>,
        R: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let (mut head, body) = request.into_parts();
        let timeout = Timeout::start(&head.headers);
        let body = if self.signature.is_client_streaming {
            request::stream(body, self.memory.clone(), self.signature, revoked(&head.extensions))
        } else {
            let memory = self.memory.clone();
            match timeout.receive(request::single(body, &memory, self.signature)).await {
                Ok(body) => body,
                Err(status) => return Ok(status.into_http()),
            }
        };
        timeout.put_remaining(&mut head.headers);
        let writes = methods::method(head.uri.path()).is_some_and(|method| method.is_leaders);
        // Handlers respond by the deadline themselves, with a more specific error. This timeout is for one that hangs.
        Ok(match timeout_at(timeout.deadline(), inner.call(Request::from_parts(head, body))).await {
            Ok(answer) => self.answer(answer?.map(Body::new)),
            Err(_) => Status::from(timeout.exceeded("the answer", writes)).into_http(),
        })
    }

    fn answer(self, answer: Response<Body>) -> Response<Body> {
        let Self { load_limits, memory, signature, is_endless, unread, early_end } = self;
        if answer.extensions().get::<DirectResponse>().is_some() {
            // It becomes part of another response, which is counted itself.
            return answer;
        }
        if is_endless {
            // Watches and streams of calls have limits of their own.
            memory.stop_counting_call();
        }
        if !signature.is_client_streaming && !signature.is_server_streaming {
            memory.count(Part::Request, 0);
        }
        answer.map(|body| {
            let body = match early_end {
                // A response without a body has its status in the headers.
                Some(early_end) if !http_body::Body::is_end_stream(&body) => {
                    Body::new(MeteredStream::new(body, memory.clone(), early_end))
                }
                _ => body,
            };
            load_limits.in_pieces(body, memory, unread)
        })
    }
}

/// Resolves when the caller's credentials are no longer valid.
fn revoked(extensions: &Extensions) -> BoxFuture<'static, Status> {
    match extensions.get::<Credentials>() {
        Some(credentials) => credentials.clone().revoked().map(Status::from).boxed(),
        None => pending().boxed(),
    }
}

/// Resolves when the credentials are revoked, or when a watch has lasted as long as its caller has allowed. For the other streams,
/// which end by themselves, our clients send the timeout of the opening.
fn end_of_stream(request: &Request<Body>) -> BoxFuture<'static, Status> {
    let revoked = revoked(request.extensions());
    let timeout = Timeout::start(request.headers());
    let Some(deadline) = timeout.stream_deadline().filter(|_| is_endless(request.uri().path())) else { return revoked };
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
