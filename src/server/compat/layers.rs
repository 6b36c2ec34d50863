//! The steps of the middleware as tower layers, kept because they are part of the released API. A node does not use
//! them.
//!
//! Each layer makes a [`Head`] of the request, runs its step, and leaves the result in the request's extensions for the next layer.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, Either, MapOk, Ready, ready},
};
use http::{Extensions, Request, Response};
use meshstore_api::{
    Error,
    model::{Principal, identity::Identity, trace::TRACEPARENT},
};
use meshstore_platform::{Clock, security::Access};
use meshstore_raft::network::Peers;
use opentelemetry::trace::FutureExt as _;
use tokio::time::Instant;
use tonic::{Code, Status, body::Body, service::Routes};
use tower::{BoxError, Layer, Service};
use tracing::{Instrument as _, instrument::Instrumented};

use crate::{
    execution::{permissions::Grantee, transactions::Transactions},
    middleware::{
        authenticate::{Authenticate, CredentialsGuard},
        authorise::Authorise,
        call_metrics::{CallMetrics, Recorder},
        dispatch::Handlers,
        forward::{Forwarded, Forwarder, Leadership, Peer},
        load_limits::{LoadLimits, read_request},
        request::{Head, Origin, Reply},
        trace::{CallSpan, end_otel_span},
        transaction::{self, TransactionWrite},
    },
};

type Responding<R, E> = BoxFuture<'static, Result<Response<R>, E>>;

/// The caller, as the node that received the call has verified it: this node, or the one that forwarded the call.
pub fn principal_of(extensions: &Extensions) -> Principal {
    origin_of(extensions).principal().clone()
}

/// When the handler must respond: the caller's deadline minus a margin, or the default timeout, capped at the node's
/// maximum timeout. Errors: `InvalidArgument` if the header is malformed.
pub fn deadline<T>(request: &tonic::Request<T>) -> meshstore_api::Result<Instant> {
    let mut plain = Request::new(());
    plain.headers_mut().clone_from(request.metadata().as_ref());
    head_of(&plain).deadline()
}

/// Like `Origin::of`, but also accepts a principal that another layer has put into the extensions, which a node's
/// listeners never do.
pub(super) fn origin_of(extensions: &Extensions) -> Origin {
    let mut origin = Origin::of(extensions);
    if extensions.get::<Forwarded>().is_none() {
        let mut identity = extensions.get::<Arc<Identity>>().map_or_else(Identity::anonymous, |own| (**own).clone());
        identity.principal = extensions.get().cloned().unwrap_or(Principal::Anonymous);
        origin.identity = Some(Arc::new(identity));
        origin.credentials = extensions.get().cloned();
    }
    origin
}

/// The head of a request, including the results that earlier layers stored in its extensions.
fn head_of<B>(request: &Request<B>) -> Box<Head> {
    let mut plain = Request::new(());
    plain.uri_mut().clone_from(request.uri());
    plain.headers_mut().clone_from(request.headers());
    let mut head = Head::from_http(plain.into_parts().0);
    let extensions = request.extensions();
    head.origin = origin_of(extensions);
    head.access_check = extensions.get().cloned();
    head.memory = extensions.get().cloned().unwrap_or_default();
    head.transaction = extensions.get().cloned();
    head.slow_query = extensions.get().cloned();
    head
}

fn insert_extension<T: Clone + Send + Sync + 'static>(extensions: &mut Extensions, found: Option<T>) {
    if let Some(found) = found {
        extensions.insert(found);
    }
}

pub(super) fn insert_origin(extensions: &mut Extensions, origin: Origin) {
    insert_extension(extensions, origin.identity.as_ref().map(|identity| identity.principal.clone()));
    insert_extension(extensions, origin.identity);
    insert_extension(extensions, origin.credentials);
    insert_extension(extensions, origin.connection);
}

fn insert_trace<B>(request: &mut Request<B>, head: &Head) {
    request.headers_mut().clone_from(&head.headers);
    if let Some(Ok(trace)) = head.trace.map(|trace| trace.to_string().try_into()) {
        request.headers_mut().insert(TRACEPARENT, trace);
    }
}

/// The status code in the response headers. If there is none, the call has not failed so far, and the body follows.
fn code_of<R, E>(response: &Result<Response<R>, E>) -> Code {
    let code =
        |response: &Response<R>| Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    response.as_ref().map_or(Code::Unknown, code)
}

/// A check that every call must pass.
pub trait Gate {
    /// Lets a call pass, after adding the check's results to its extensions; or returns the status for the caller.
    fn check<B>(&self, request: &mut Request<B>) -> Result<(), Status>;
}

/// A service behind a gate.
#[derive(Clone)]
pub struct Gated<G, S> {
    gate: G,
    inner: S,
}

impl<G, S, B, R> Service<Request<B>> for Gated<G, S>
where
    G: Gate,
    S: Service<Request<B>, Response = Response<R>>,
    R: Default,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<R>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        match self.gate.check(&mut request) {
            Ok(()) => Either::Left(self.inner.call(request)),
            Err(status) => Either::Right(ready(Ok(status.into_http()))),
        }
    }
}

impl Gate for Authenticate {
    fn check<B>(&self, request: &mut Request<B>) -> Result<(), Status> {
        let mut head = head_of(request);
        head.origin.identity = None;
        self.check_call(&mut head)?;
        insert_origin(request.extensions_mut(), head.origin);
        Ok(())
    }
}

impl<S> Layer<S> for Authenticate {
    type Service = Gated<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated { gate: self.clone(), inner }
    }
}

impl Gate for Authorise {
    fn check<B>(&self, request: &mut Request<B>) -> Result<(), Status> {
        let mut head = head_of(request);
        self.check_call(&mut head)?;
        insert_extension(request.extensions_mut(), head.access_check);
        Ok(())
    }
}

impl<S> Layer<S> for Authorise {
    type Service = Gated<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated { gate: self.clone(), inner }
    }
}

/// The layer that measures calls.
#[derive(Clone)]
pub struct MetricsLayer(Recorder);

impl MetricsLayer {
    /// Creates the layer. `clock` provides trace ids for calls without one.
    pub fn new(calls: Arc<CallMetrics>, clock: Arc<dyn Clock>) -> Self {
        Self(Recorder { calls, clock })
    }
}

impl<S> Layer<S> for MetricsLayer {
    type Service = MetricsService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        MetricsService { recorder: self.0.clone(), inner }
    }
}

/// A service whose calls are measured.
#[derive(Clone)]
pub struct MetricsService<S> {
    recorder: Recorder,
    inner: S,
}

impl<S, B, R> Service<Request<B>> for MetricsService<S>
where
    S: Service<Request<B>, Response = Response<R>, Future: Send + 'static>,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Responding<R, S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let mut head = head_of(&request);
        let timer = self.recorder.start(&mut head);
        insert_trace(&mut request, &head);
        insert_extension(request.extensions_mut(), head.slow_query);
        self.inner.call(request).inspect(|response| timer.stop_with(code_of(response))).boxed()
    }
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
    type Future = Responding<Body, S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let mut head = head_of(&request);
        let (mut parts, body) = request.map(Body::new).into_parts();
        if head.rpc.access == Some(Access::Peer) {
            // Raft must never wait for clients.
            return self
                .inner
                .call(Request::from_parts(parts, body))
                .map_ok(|response| response.map(Body::new))
                .boxed();
        }
        head.memory = Default::default();
        if let Err(error) = self.load_limits.admit(&mut head) {
            return ready(Ok(Status::from(error).into_http())).boxed();
        }
        let load_limits = Arc::clone(&self.load_limits);
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        Box::pin(async move {
            let guard = CredentialsGuard::of(&mut head);
            let mut failure = None;
            let inner_failure = &mut failure;
            let response = load_limits.serve(head, body, move |head, payload| async move {
                head.timeout.put_remaining(&mut parts.headers);
                parts.extensions.insert(head.memory.clone());
                match inner.call(Request::from_parts(parts, payload.into_body())).await {
                    Ok(response) => Ok(Reply::Stream(Box::new(response.map(Body::new)))),
                    Err(error) => {
                        *inner_failure = Some(error);
                        Err(Status::unknown("the service has failed"))
                    }
                }
            });
            let response = guard.run(response.boxed()).await;
            failure.map_or_else(|| Ok(response.unwrap_or_else(Status::into_http)), Err)
        })
    }
}

/// The layer that opens the spans. It must come after the layers that authenticate the caller.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trace;

impl<S> Layer<S> for Trace {
    type Service = Traced<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Traced(inner)
    }
}

/// A service whose calls have spans.
#[derive(Clone)]
pub struct Traced<S>(S);

impl<S, B, R> Service<Request<B>> for Traced<S>
where
    S: Service<Request<B>, Response = Response<R>, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<Instrumented<S::Future>, Responding<R, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let mut head = head_of(&request);
        let CallSpan { log, otel } = CallSpan::start(&mut head);
        insert_trace(&mut request, &head);
        let response = log.in_scope(|| self.0.call(request)).instrument(log);
        let Some(otel) = otel else { return Either::Left(response) };
        let response = response.with_context(otel.clone());
        Either::Right(response.inspect(move |response| end_otel_span(&otel, code_of(response))).boxed())
    }
}

/// The layer that finds the transaction of a call, and refuses calls that cannot be part of one. It comes before the layer that
/// forwards calls.
#[derive(Clone)]
pub struct TransactionLayer(Transactions);

impl TransactionLayer {
    /// Uses the transactions that this node keeps.
    pub fn new(transactions: Transactions) -> Self {
        Self(transactions)
    }

    /// Forwards to `new`.
    #[deprecated(note = "use `new`")]
    pub fn to(transactions: Transactions) -> Self {
        Self::new(transactions)
    }
}

impl Gate for TransactionLayer {
    fn check<B>(&self, request: &mut Request<B>) -> Result<(), Status> {
        let mut head = head_of(request);
        insert_extension(request.extensions_mut(), transaction::join(&self.0, &mut head)?);
        insert_extension(request.extensions_mut(), head.transaction);
        Ok(())
    }
}

impl<S> Layer<S> for TransactionLayer {
    type Service = Gated<Self, ReportRefusals<S>>;

    fn layer(&self, inner: S) -> Self::Service {
        Gated { gate: self.clone(), inner: ReportRefusals(inner) }
    }
}

/// A service that reports refused calls to their transactions.
#[derive(Clone)]
pub struct ReportRefusals<S>(S);

impl<S, B, R> Service<Request<B>> for ReportRefusals<S>
where
    S: Service<Request<B>, Response = Response<R>, Future: Send + 'static>,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Either<S::Future, Responding<R, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let Some(write) = request.extensions_mut().remove::<TransactionWrite>() else {
            return Either::Left(self.0.call(request));
        };
        let report = |response: &Response<R>| {
            if let Some(status) = Status::from_header_map(response.headers()) {
                write.report_refusal(&status);
            }
        };
        Either::Right(self.0.call(request).inspect_ok(report).boxed())
    }
}

/// The dependencies of forwarding.
pub struct Forward {
    /// The source of the current leader.
    pub leadership: Arc<dyn Leadership>,
    /// The connections to the other nodes.
    pub peers: Arc<Peers>,
    /// Maps errors to statuses.
    pub status: fn(&Error) -> Status,
    /// The principal of a call, as this node has verified it.
    pub principal: fn(&Extensions) -> Principal,
}

/// The layer that forwards calls to the leader if that is another node.
#[derive(Clone)]
pub struct ForwardLayer {
    forwarder: Arc<Forwarder>,
    principal: fn(&Extensions) -> Principal,
}

impl ForwardLayer {
    /// Creates the layer. It must come after the one that verifies the principal.
    pub fn new(forward: Forward) -> Self {
        let Forward { leadership, peers, status, principal } = forward;
        Self { forwarder: Arc::new(Forwarder { leadership, peers, status }), principal }
    }
}

impl<S> Layer<S> for ForwardLayer {
    type Service = ForwardService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        ForwardService { layer: self.clone(), inner }
    }
}

/// A service that forwards calls to the leader if necessary, and passes the others to the inner service.
#[derive(Clone)]
pub struct ForwardService<S> {
    layer: ForwardLayer,
    inner: S,
}

impl<S, B, R> Service<Request<B>> for ForwardService<S>
where
    S: Service<Request<B>, Response = Response<R>, Error: Send + 'static>,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
    R: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<MapOk<S::Future, fn(Response<R>) -> Response<Body>>, Responding<Body, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let head = head_of(&request);
        let Some(Peer { id, member, .. }) = self.layer.forwarder.leader_for(&head) else {
            let erase: fn(Response<R>) -> Response<Body> = |response| response.map(Body::new);
            return Either::Left(self.inner.call(request).map_ok(erase));
        };
        let caller = Grantee { principal: (self.layer.principal)(request.extensions()), ..head.origin.grantee() };
        let forwarder = Arc::clone(&self.layer.forwarder);
        Either::Right(Box::pin(async move {
            let response = forwarder.send(id, &member, caller, request.map(Body::new)).await;
            Ok(response.unwrap_or_else(|error| (forwarder.status)(&error).into_http()))
        }))
    }
}

impl Handlers {
    /// Serves the handlers through gRPC, without any middleware.
    pub fn routes(self) -> Routes {
        Routes::from(axum::Router::new().fallback_service(self)).prepare()
    }
}

impl Service<Request<axum::body::Body>> for Handlers {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Responding<Body, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<axum::body::Body>) -> Self::Future {
        let handlers = self.clone();
        let head = head_of(&request);
        let reply = async move {
            let payload = read_request(&head, Body::new(request.into_body())).await?;
            Handlers::call(&handlers, head, payload).await
        };
        reply.map(|reply| Ok(reply.map_or_else(Status::into_http, Reply::into_http))).boxed()
    }
}

/// The handlers of multiplexed calls.
#[derive(Clone)]
pub struct Direct(Routes);

impl Direct {
    /// `routes` must lead to the same handlers.
    pub fn new(_handlers: Handlers, routes: Routes) -> Self {
        Self(routes)
    }
}

impl Service<Request<Body>> for Direct {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<Responding<Body, Infallible>, <Routes as Service<Request<Body>>>::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.0, cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Either::Right(self.0.call(request))
    }
}
