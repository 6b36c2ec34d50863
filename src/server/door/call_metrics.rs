//! Metrics of calls: for each RPC the number of calls, their status codes and durations. Slow calls are logged.
//!
//! This is the outermost layer of the client listener, so it measures what callers see, including calls that the other layers
//! refuse. A call that is forwarded to the leader is counted where it came in. Methods that were never called are not shown.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::{HeaderValue, Request, Response};
use meshstore_platform::{
    Clock,
    metrics::{Histogram, Text},
    security::Access,
};
use tokio::time::Instant;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::{load_limits::LoadLimits, trace};
use crate::protocol::{etcd, methods};

/// gRPC's codes are 0 to 16.
const CODES: usize = 17;
/// The label for calls of unknown methods.
const OTHER: &str = "other";

/// Calls of this service search documents. If they are slow, their handlers describe the query for the log.
const BROKER_PREFIX: &str = "/meshstore.v1.Broker/";

/// A description of the call for the log, should it be slow. The layer adds it to the request's extensions, and the handler fills
/// it in.
#[derive(Clone, Default)]
pub(crate) struct SlowQuery(Arc<OnceLock<String>>);

impl SlowQuery {
    /// Sets the description.
    pub(crate) fn set(&self, slow_query: String) {
        // Only the first description counts.
        let _ = self.0.set(slow_query);
    }
}

/// The metrics of a node's calls.
pub struct CallMetrics {
    by_method: BTreeMap<&'static str, Counters>,
    other: Counters,
    reads: Histogram,
    writes: Histogram,
    slow_threshold: Duration,
    load_limits: Arc<LoadLimits>,
}

#[derive(Default)]
struct Counters {
    /// Whether the call writes; `None` if it neither reads nor writes data, or waits for an event.
    writes: Option<bool>,
    times: Histogram,
    codes: [AtomicU64; CODES],
}

impl CallMetrics {
    /// Starts with empty metrics. Calls that take `slow` or longer are logged.
    pub fn new(slow: Duration, load_limits: LoadLimits) -> Self {
        let writes =
            |method: &methods::Method| (method.access != Access::Known && !method.waits).then_some(method.is_leaders);
        let by_method = counted_methods()
            .map(|method| (method.path, Counters { writes: writes(method), ..Counters::default() }))
            .collect();

        Self {
            by_method,
            other: Counters::default(),
            reads: Histogram::default(),
            writes: Histogram::default(),
            slow_threshold: slow,
            load_limits: Arc::new(load_limits),
        }
    }

    /// The limits whose use the metrics show.
    pub fn load_limits(&self) -> &Arc<LoadLimits> {
        &self.load_limits
    }

    fn record_call(
        &self,
        path: &str,
        code: Code,
        took: Duration,
        trace_header: Option<&HeaderValue>,
        slow_query: Option<&SlowQuery>,
    ) {
        let counters = self.by_method.get(path).unwrap_or(&self.other);
        if let Some(counter) = counters.codes.get(code as usize) {
            counter.fetch_add(1, Relaxed);
        }
        counters.times.note(took);
        if let Some(writes) = counters.writes.filter(|_| code != Code::Unavailable) {
            (if writes { &self.writes } else { &self.reads }).note(took);
        }
        if took >= self.slow_threshold && !methods::method(path).is_some_and(|method| method.waits) {
            let query = slow_query.and_then(|slow_query| slow_query.0.get()).map(String::as_str);
            tracing::warn!(path, ?code, ms = took.as_millis(), trace = trace::id(trace_header), query, "a slow call");
        }
        match code {
            Code::Ok => {}
            // These codes are not expected from a healthy node.
            Code::Internal | Code::DataLoss => {
                tracing::error!(path, ?code, trace = trace::id(trace_header), "a call failed")
            }
            code => tracing::debug!(path, ?code, trace = trace::id(trace_header), "a call failed"),
        }
    }

    /// Appends the metrics of calls.
    pub(crate) fn write(&self, text: &mut Text) {
        let by_method =
            || self.by_method.iter().map(|(path, counters)| (method(path), counters)).chain([(OTHER, &self.other)]);
        text.head("calls_total", "counter", "Client requests, by method and status code.");
        for (method, counters) in by_method() {
            for (code, counter) in counters.codes.iter().enumerate() {
                let count = counter.load(Relaxed);
                let code = Code::from(i32::try_from(code).unwrap_or(i32::MAX));
                if count > 0 {
                    text.value("calls_total", &format!("method=\"{method}\",code=\"{code:?}\""), count);
                }
            }
        }
        let calls = self.load_limits.calls() as u64;
        let unread = self.load_limits.unread_bytes() as u64;
        text.metric(
            "calls_under_way",
            "gauge",
            "Client requests whose responses are not yet produced or not yet read.",
            calls,
        );
        text.metric("unread_bytes", "gauge", "Bytes of responses that clients have not read yet.", unread);
        let reserved = self.load_limits.reserved_bytes() as u64;
        text.metric("reserved_bytes", "gauge", "Memory reserved by requests in flight.", reserved);
        text.head("call_seconds", "histogram", "Latency of client requests.");
        for (method, counters) in by_method().filter(|(_, counters)| counters.times.count() > 0) {
            text.histogram("call_seconds", &format!("method=\"{method}\""), &counters.times);
        }
        text.head("access_seconds", "histogram", "Latency of client reads and writes while the cluster was available.");
        text.histogram("access_seconds", "access=\"read\"", &self.reads);
        text.histogram("access_seconds", "access=\"write\"", &self.writes);
    }
}

fn counted_methods() -> impl Iterator<Item = &'static methods::Method> {
    methods::of_clients().chain(etcd::METHODS)
}

/// For example `Mesh/PutState` for `/meshstore.v1.Mesh/PutState`.
fn method(path: &'static str) -> &'static str {
    path.trim_start_matches("/meshstore.v1.").trim_start_matches('/')
}

/// The layer that measures calls.
#[derive(Clone)]
pub struct MetricsLayer {
    calls: Arc<CallMetrics>,
    clock: Arc<dyn Clock>,
}

impl MetricsLayer {
    /// Creates the layer. `clock` provides trace ids for calls without one.
    pub fn new(calls: Arc<CallMetrics>, clock: Arc<dyn Clock>) -> Self {
        Self { calls, clock }
    }
}

/// A service whose calls are measured.
#[derive(Clone)]
pub struct MetricsService<S> {
    layer: MetricsLayer,
    inner: S,
}

impl<S> Layer<S> for MetricsLayer {
    type Service = MetricsService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        MetricsService { layer: self.clone(), inner }
    }
}

/// A call in flight, measured when dropped. If the caller gives up, it counts as cancelled.
struct CallTimer {
    calls: Arc<CallMetrics>,
    path: String,
    trace_header: Option<HeaderValue>,
    slow_query: Option<SlowQuery>,
    since: Instant,
    code: Code,
}

impl Drop for CallTimer {
    fn drop(&mut self) {
        self.calls.record_call(
            &self.path,
            self.code,
            self.since.elapsed(),
            self.trace_header.as_ref(),
            self.slow_query.as_ref(),
        );
    }
}

impl<S, B, R> Service<Request<B>> for MetricsService<S>
where
    S: Service<Request<B>, Response = Response<R>>,
    S::Future: Send + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<R>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let path = request.uri().path().to_owned();
        let calls = Arc::clone(&self.layer.calls);
        let trace_header = trace::ensure_header(request.headers_mut(), || self.layer.clock.random());
        let slow_query = path.starts_with(BROKER_PREFIX).then(SlowQuery::default);
        if let Some(slow_query) = &slow_query {
            request.extensions_mut().insert(slow_query.clone());
        }
        let call = CallTimer { calls, path, trace_header, slow_query, since: Instant::now(), code: Code::Cancelled };
        let answer = self.inner.call(request);
        Box::pin(async move {
            // Moves the whole guard into the block. Otherwise the block would capture only the field that it sets, and the guard
            // would be dropped too early.
            let mut call = call;
            let answer = answer.await;
            call.code = match &answer {
                // An error is in the headers already; without one, the body follows.
                Ok(answer) => Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code()),
                Err(_) => Code::Unknown,
            };
            answer
        })
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use meshstore_platform::clock::RealClock;
    use tonic::body::Body;

    use super::*;

    fn text(calls: &CallMetrics) -> String {
        let mut text = Text::default();
        calls.write(&mut text);
        text.into_text()
    }

    #[test]
    fn calls_are_counted_by_method_code_and_time() {
        let calls = CallMetrics::new(Duration::from_secs(1), LoadLimits::new(100));
        let put = "/meshstore.v1.Mesh/PutState";
        for (path, code, ms) in [
            (put, Code::Ok, 1),
            (put, Code::Ok, 3),
            (put, Code::NotFound, 60_000),
            ("/meshstore.v1.Mesh/DropEverything", Code::Unimplemented, 0),
        ] {
            calls.record_call(path, code, Duration::from_millis(ms), None, None);
        }
        let text = text(&calls);
        for line in [
            "meshstore_calls_total{method=\"Mesh/PutState\",code=\"Ok\"} 2",
            "meshstore_calls_total{method=\"Mesh/PutState\",code=\"NotFound\"} 1",
            "meshstore_calls_total{method=\"other\",code=\"Unimplemented\"} 1",
            "meshstore_call_seconds_bucket{method=\"Mesh/PutState\",le=\"0.001\"} 1",
            "meshstore_call_seconds_bucket{method=\"Mesh/PutState\",le=\"0.005\"} 2",
            "meshstore_call_seconds_bucket{method=\"Mesh/PutState\",le=\"10\"} 2",
            "meshstore_call_seconds_bucket{method=\"Mesh/PutState\",le=\"+Inf\"} 3",
            "meshstore_call_seconds_sum{method=\"Mesh/PutState\"} 60.004",
            "meshstore_call_seconds_count{method=\"Mesh/PutState\"} 3",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
        assert!(!text.contains("GetState"), "what nobody calls is not shown");
    }

    #[tokio::test]
    async fn a_call_is_counted_when_it_ends_or_is_given_up() {
        let calls = Arc::new(CallMetrics::new(Duration::from_secs(1), LoadLimits::new(100)));
        let answer = async |path: &'static str| match path {
            "/meshstore.v1.Mesh/GetState" => Ok::<_, Infallible>(Response::new(Body::empty())),
            "/meshstore.v1.Mesh/PutState" => Ok(Status::not_found("no").into_http()),
            _ => std::future::pending().await,
        };
        let service = tower::service_fn(move |request: Request<&'static str>| answer(request.into_body()));
        let mut counted = MetricsLayer::new(Arc::clone(&calls), Arc::new(RealClock)).layer(service);
        let mut call =
            |path: &'static str| counted.call(Request::builder().uri(format!("http://node{path}")).body(path).unwrap());
        call("/meshstore.v1.Mesh/GetState").await.unwrap();
        call("/meshstore.v1.Mesh/PutState").await.unwrap();
        let given_up = call("/meshstore.v1.Mesh/ListState");
        assert!(!text(&calls).contains("ListState"), "it is under way");
        drop(given_up);
        let text = text(&calls);
        for (method, code) in [("GetState", "Ok"), ("PutState", "NotFound"), ("ListState", "Cancelled")] {
            let line = format!("meshstore_calls_total{{method=\"Mesh/{method}\",code=\"{code}\"}} 1");
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
