//! The HTTP listener: `/livez`, `/readyz` (liveness and readiness probes) and `/metrics` for monitoring. All other paths belong
//! to the [console](super::console).
//!
//! `/livez` says that the process serves; `/readyz` whether calls will be served, and if not, why; `/metrics` uses Prometheus'
//! text format. All of them are in plain text unless configured otherwise: they expose no data, and monitoring seldom has
//! certificates.
//!
//! Health must not depend on anything that can hang with the node. Metrics do, since they wait for apply, so they are collected
//! on a thread of their own.

mod metrics;

use std::{future::pending, sync::Arc};

use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{StatusCode, header::ORIGIN},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse as _, Response},
    routing::get,
};
use meshstore_api::{error::Fault, proto::status::at_http_address};
use meshstore_node::{Node, Vitals};
use meshstore_platform::{Environment, net::Connection};
use tokio::sync::{Semaphore, watch};
use tonic::body::Body;
use tower::ServiceExt;

use super::{Api, console::Console, listener};
use crate::{backup::Backups, middleware::call_metrics::CallMetrics};

/// Maximum number of concurrent scrapes.
const MAX_SCRAPES: usize = 4;

/// Sources of metrics besides the node.
#[derive(Clone)]
pub struct MetricSources {
    /// The calls of clients.
    pub calls: Arc<CallMetrics>,
    /// The results of scheduled backups.
    pub backups: Backups,
}

/// The phase of the node's life.
#[derive(Clone)]
enum Phase {
    /// Holds the reason if the node is waiting for other nodes.
    Starting(watch::Receiver<Option<String>>),
    Serving {
        node: Node,
        sources: MetricSources,
        /// Limits the number of concurrent scrapes.
        scrapes: Arc<Semaphore>,
        console: Option<Arc<Console>>,
    },
    Stopping,
}

/// The HTTP listener of a node. It ends with its runtime.
pub struct Http {
    phase: watch::Sender<Phase>,
    waiting: watch::Sender<Option<String>>,
}

/// Reports whether the node of an HTTP listener is ready.
pub(crate) struct Readiness(watch::Receiver<Phase>);

impl Readiness {
    /// Whether calls will be served. Errors: the reason why the node is not ready.
    pub(crate) fn check(&self) -> Result<Vitals, String> {
        let phase = self.0.borrow().clone();
        match phase {
            Phase::Starting(waiting) => {
                Err(format!("starting: {}", waiting.borrow().as_deref().unwrap_or("opening the data directory")))
            }
            Phase::Stopping => Err("stopping".into()),
            Phase::Serving { node, .. } => node.check_ready(),
        }
    }

    /// The node, while it serves.
    pub(crate) fn node(&self) -> Option<Node> {
        match &*self.0.borrow() {
            Phase::Serving { node, .. } => Some(node.clone()),
            Phase::Starting(_) | Phase::Stopping => None,
        }
    }
}

impl Http {
    /// A listener that does not listen yet.
    pub(crate) fn new() -> Self {
        let waiting = watch::Sender::new(None);
        Self { phase: watch::Sender::new(Phase::Starting(waiting.subscribe())), waiting }
    }

    /// The channel on which a starting node reports which other nodes it is waiting for.
    pub(crate) fn waiting(&self) -> watch::Sender<Option<String>> {
        self.waiting.clone()
    }

    /// A handle through which other tasks in this process run the `/readyz` check.
    pub(crate) fn readiness(&self) -> Readiness {
        Readiness(self.phase.subscribe())
    }

    /// Listens on `address`. Until told otherwise, it reports that the node is starting.
    ///
    /// Errors: cannot listen on the address.
    pub async fn start(environment: &Environment, address: &str) -> Result<Self, Fault> {
        Self::new().listen(environment, address).await
    }

    pub(crate) async fn listen(self, environment: &Environment, address: &str) -> Result<Self, Fault> {
        let listener = environment.net.listen(address).await;
        let listener = listener.map_err(|error| Fault::new(format!("cannot listen for HTTP on {address}: {error}")))?;
        let watch = self.phase.subscribe();
        let router = Router::new()
            .route("/livez", get(|| async { "ok\n" }))
            .route("/readyz", get(ready))
            .route("/metrics", get(serve_metrics))
            .route_layer(from_fn_with_state(watch.clone(), allow_consoles))
            .fallback(console)
            .with_state(watch);
        let api = ServiceExt::<Request<Body>>::map_response(router, |response: Response| response.map(Body::new));
        let options = listener::Options { max_unauthenticated: listener::unauthenticated_limit(), can_hang_up: false };
        // Runs until the end of the runtime.
        tokio::spawn(listener::serve(listener, Api::new(api), options, pending::<()>()));
        Ok(self)
    }

    /// Switches to the state of a node that serves calls.
    pub(crate) fn set_serving(&self, node: &Node, sources: MetricSources, console: Option<Arc<Console>>) {
        let scrapes = Arc::new(Semaphore::new(MAX_SCRAPES));
        self.phase.send_replace(Phase::Serving { node: node.clone(), sources, scrapes, console });
    }

    /// Switches to the state of a node that is stopping.
    pub fn set_stopping(&self) {
        self.phase.send_replace(Phase::Stopping);
    }
}

async fn ready(State(phase): State<watch::Receiver<Phase>>) -> (StatusCode, String) {
    match Readiness(phase).check() {
        Ok(vitals) => {
            let warnings = vitals.warnings().map(|warning| format!("but {warning}\n")).collect::<String>();
            (StatusCode::OK, format!("ready\n{warnings}"))
        }
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    }
}

async fn serve_metrics(State(phase): State<watch::Receiver<Phase>>) -> (StatusCode, String) {
    let phase = phase.borrow().clone();
    let unavailable = |reason: &str| (StatusCode::SERVICE_UNAVAILABLE, format!("# {reason}\n"));
    let Phase::Serving { node, sources, scrapes, .. } = phase else { return unavailable("the node does not serve") };
    // Metrics wait for the log entry that is being applied. If that hangs, the threads that serve `/livez` and `/readyz` must
    // not hang, too, and the number of threads that do must be limited.
    let Ok(permit) = scrapes.try_acquire_owned() else { return unavailable("earlier requests have not finished") };
    let scraped_node = node.clone();
    let text = move || {
        let _permit = permit;
        metrics::text(&scraped_node, &sources)
    };
    match node.run_blocking("metrics", text).await {
        Ok(text) => (StatusCode::OK, text),
        Err(error) => unavailable(&error.to_string()),
    }
}

async fn console(
    State(phase): State<watch::Receiver<Phase>>,
    Extension(connection): Extension<Connection>,
    request: Request,
) -> Response {
    let content_type = request.headers().get("content-type");
    if content_type.is_some_and(|value| value == "application/grpc" || value == "application/grpc+proto") {
        return tonic::Status::from(at_http_address()).into_http();
    }
    let current = phase.borrow().clone();
    match current {
        Phase::Serving { console: Some(console), .. } => console.handle(request, connection).await,
        Phase::Serving { console: None, .. } => StatusCode::NOT_FOUND.into_response(),
        _ => ([("refresh", "2")], ready(State(phase)).await).into_response(),
    }
}

/// Lets the consoles of other members read health and metrics.
async fn allow_consoles(State(phase): State<watch::Receiver<Phase>>, request: Request, next: Next) -> Response {
    let origin = request.headers().get(ORIGIN).cloned();
    let mut response = next.run(request).await;
    if let Some(origin) = origin
        && let Phase::Serving { console: Some(console), .. } = &*phase.borrow()
    {
        console.add_cors_headers(origin, response.headers_mut());
    }
    response
}
