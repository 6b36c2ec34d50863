//! etcd's endpoints for probes and Prometheus: `/health`, `/livez`, `/readyz` and `/metrics`.
//!
//! They need no credentials, so nothing here waits for apply or for other nodes.

use http::{HeaderValue, Response, StatusCode, Uri, header::CONTENT_TYPE};
use meshstore_node::Node;
use serde_json::json;
use tonic::body::Body;

use super::{Shared, metrics};

const PLAIN: &str = "text/plain; charset=utf-8";

/// Whether a path belongs to a probe.
pub(super) fn serves(path: &str) -> bool {
    matches!(path, "/health" | "/metrics") || matches!(path.split('/').nth(1), Some("livez" | "readyz"))
}

pub(super) fn handle(shared: &Shared, uri: &Uri) -> Response<Body> {
    let node = &shared.node;
    let query = Query(uri.query().unwrap_or_default());
    let path = uri.path().trim_start_matches('/');
    let readable = Check { name: "serializable_read", failure: node.local_view().err().map(|error| error.to_string()) };
    match path.split_once('/').unwrap_or((path, "")) {
        ("health", _) => health(node, &query),
        ("metrics", _) => respond(StatusCode::OK, "text/plain; version=0.0.4", metrics::text(node, &shared.handled)),
        ("livez", selected) => report(vec![readable], selected, &query),
        (_, selected) => {
            let stopping = shared.drain.borrow().then(|| "the node is stopping".into());
            let intact =
                Check { name: "data_corruption", failure: node.check_state().err().map(|error| error.to_string()) };
            let current = Check { name: "linearizable_read", failure: node.check_ready().err().or(stopping) };
            report(vec![intact, readable, current], selected, &query)
        }
    }
}

struct Query<'q>(&'q str);

impl Query<'_> {
    fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let pairs = self.0.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.filter_map(move |(key, value)| (key == name).then_some(value))
    }

    fn excludes(&self, check: &str) -> bool {
        self.values("exclude").any(|excluded| excluded == check)
    }
}

fn health(node: &Node, query: &Query<'_>) -> Response<Body> {
    let vitals = node.vitals();
    let reason = if vitals.diverged && !query.excludes("CORRUPT") {
        "ALARM CORRUPT"
    } else if vitals.writes_refused.is_some() && !query.excludes("NOSPACE") {
        "ALARM NOSPACE"
    } else if !node.is_healthy() && !query.values("serializable").any(|value| value == "true") {
        "RAFT NO LEADER"
    } else {
        ""
    };
    let status = if reason.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    respond(
        status,
        "application/json",
        json!({ "health": reason.is_empty().to_string(), "reason": reason }).to_string(),
    )
}

struct Check {
    name: &'static str,
    failure: Option<String>,
}

/// Responds in the form of Kubernetes' own probes, for all checks or only the `selected` one.
fn report(mut checks: Vec<Check>, selected: &str, query: &Query<'_>) -> Response<Body> {
    checks.retain(|check| selected.is_empty() || check.name == selected);
    if checks.is_empty() {
        return respond(StatusCode::NOT_FOUND, PLAIN, "there is no such check; ?verbose lists them\n".into());
    }
    checks.retain(|check| !query.excludes(check.name));
    let line = |Check { name, failure }: &Check| match failure {
        None => format!("[+]{name} ok\n"),
        Some(reason) => format!("[-]{name} failed: {reason}\n"),
    };
    let lines: String = checks.iter().map(line).collect();
    if checks.iter().any(|check| check.failure.is_some()) {
        return respond(StatusCode::SERVICE_UNAVAILABLE, PLAIN, lines);
    }
    let is_verbose = query.values("verbose").next().is_some();
    respond(StatusCode::OK, PLAIN, if is_verbose { lines + "ok\n" } else { "ok\n".into() })
}

fn respond(status: StatusCode, content_type: &'static str, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
