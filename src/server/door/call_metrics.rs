//! Metrics of calls: for each RPC the number of calls, their status codes and durations. Slow calls are logged.
//!
//! This is the outermost layer of the client listener, so it measures what callers see, including calls that the gate refuses. A
//! call that is forwarded to the leader is counted where it came in. Methods that were never called are not shown.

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

use super::{load_limits::Pressure, trace};
use crate::protocol::{etcd, methods};

/// gRPC's codes are 0 to 16.
const CODES: usize = 17;
/// The label for calls of unknown methods.
const OTHER: &str = "other";

/// Calls of this service search documents. If they are slow, their handlers describe the query for the log.
const SEARCHES: &str = "/meshstore.v1.Broker/";

/// A description of the call for the log, should it be slow. The layer adds it to the request's extensions, and the handler fills
/// it in.
#[derive(Clone, Default)]
pub(crate) struct About(Arc<OnceLock<String>>);

impl About {
    /// Sets the description.
    pub(crate) fn say(&self, about: String) {
        // Only the first description counts.
        let _ = self.0.set(about);
    }
}

/// The metrics of a node's calls.
pub struct Calls {
    of: BTreeMap<&'static str, Counters>,
    other: Counters,
    reads: Histogram,
    writes: Histogram,
    slow: Duration,
    pressure: Arc<Pressure>,
}

#[derive(Default)]
struct Counters {
    /// Whether the call writes; `None` if it neither reads nor writes data, or waits for an event.
    writes: Option<bool>,
    times: Histogram,
    codes: [AtomicU64; CODES],
}

impl Calls {
    /// Starts with empty metrics. Calls that take `slow` or longer are logged.
    pub fn new(slow: Duration, pressure: Pressure) -> Self {
        let writes =
            |method: &methods::Method| (method.access != Access::Known && !method.waits).then_some(method.is_leaders);
        let of =
            counted().map(|method| (method.path, Counters { writes: writes(method), ..Counters::default() })).collect();
        let (reads, writes) = Default::default();
        Self { of, other: Counters::default(), reads, writes, slow, pressure: Arc::new(pressure) }
    }

    /// The calls under way.
    pub fn pressure(&self) -> &Arc<Pressure> {
        &self.pressure
    }

    fn note(&self, path: &str, code: Code, took: Duration, (name, about): (Option<&HeaderValue>, Option<&About>)) {
        let counters = self.of.get(path).unwrap_or(&self.other);
        if let Some(counter) = counters.codes.get(code as usize) {
            counter.fetch_add(1, Relaxed);
        }
        counters.times.note(took);
        if let Some(writes) = counters.writes.filter(|_| code != Code::Unavailable) {
            (if writes { &self.writes } else { &self.reads }).note(took);
        }
        if took >= self.slow && !methods::method(path).is_some_and(|method| method.waits) {
            let query = about.and_then(|about| about.0.get()).map(String::as_str);
            tracing::warn!(path, ?code, ms = took.as_millis(), trace = trace::id(name), query, "a slow call");
        }
        match code {
            Code::Ok => {}
            // These codes are not expected from a healthy node.
            Code::Internal | Code::DataLoss => tracing::error!(path, ?code, trace = trace::id(name), "a call failed"),
            code => tracing::debug!(path, ?code, trace = trace::id(name), "a call failed"),
        }
    }

    /// Appends the metrics of calls.
    pub(crate) fn write(&self, text: &mut Text) {
        let of = || self.of.iter().map(|(path, counters)| (method(path), counters)).chain([(OTHER, &self.other)]);
        text.head("calls_total", "counter", "Calls of clients, by method and how they ended.");
        for (method, counters) in of() {
            for (code, counter) in counters.codes.iter().enumerate() {
                let count = counter.load(Relaxed);
                let code = Code::from(i32::try_from(code).unwrap_or(i32::MAX));
                if count > 0 {
                    text.value("calls_total", &format!("method=\"{method}\",code=\"{code:?}\""), count);
                }
            }
        }
        let calls = self.pressure.calls() as u64;
        let unread = self.pressure.unread_bytes() as u64;
        text.metric("calls_under_way", "gauge", "Calls of clients whose answers are not made or not read.", calls);
        text.metric("unread_bytes", "gauge", "Bytes of answers that are made and not read.", unread);
        let reserved = self.pressure.reserved_bytes() as u64;
        text.metric("reserved_bytes", "gauge", "Memory that calls have reserved from their budget.", reserved);
        text.head("call_seconds", "histogram", "How long calls of clients took.");
        for (method, counters) in of().filter(|(_, counters)| counters.times.count() > 0) {
            text.histogram("call_seconds", &format!("method=\"{method}\""), &counters.times);
        }
        text.head(
            "access_seconds",
            "histogram",
            "How long reads and writes of clients took, if the cluster was available.",
        );
        text.histogram("access_seconds", "access=\"read\"", &self.reads);
        text.histogram("access_seconds", "access=\"write\"", &self.writes);
    }
}

fn counted() -> impl Iterator<Item = &'static methods::Method> {
    methods::of_clients().chain(etcd::METHODS)
}

/// For example `Mesh/PutState` for `/meshstore.v1.Mesh/PutState`.
fn method(path: &'static str) -> &'static str {
    path.trim_start_matches("/meshstore.v1.").trim_start_matches('/')
}

/// The layer that measures calls.
#[derive(Clone)]
pub struct Count {
    calls: Arc<Calls>,
    clock: Arc<dyn Clock>,
}

impl Count {
    /// Creates the layer. `clock` provides trace ids for calls without one.
    pub fn new(calls: Arc<Calls>, clock: Arc<dyn Clock>) -> Self {
        Self { calls, clock }
    }
}

/// A service whose calls are measured.
#[derive(Clone)]
pub struct Counted<S> {
    count: Count,
    inner: S,
}

impl<S> Layer<S> for Count {
    type Service = Counted<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Counted { count: self.clone(), inner }
    }
}

/// A call under way, measured when dropped. If the caller gives up, it counts as cancelled.
struct UnderWay {
    calls: Arc<Calls>,
    path: String,
    name: Option<HeaderValue>,
    about: Option<About>,
    since: Instant,
    code: Code,
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.calls.note(&self.path, self.code, self.since.elapsed(), (self.name.as_ref(), self.about.as_ref()));
    }
}

impl<S, B, R> Service<Request<B>> for Counted<S>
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
        let calls = Arc::clone(&self.count.calls);
        let name = trace::named(request.headers_mut(), || self.count.clock.random());
        let about = path.starts_with(SEARCHES).then(About::default);
        if let Some(about) = &about {
            request.extensions_mut().insert(about.clone());
        }
        let call = UnderWay { calls, path, name, about, since: Instant::now(), code: Code::Cancelled };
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

    fn text(calls: &Calls) -> String {
        let mut text = Text::default();
        calls.write(&mut text);
        text.into_text()
    }

    #[test]
    fn calls_are_counted_by_method_code_and_time() {
        let calls = Calls::new(Duration::from_secs(1), Pressure::new(100));
        let put = "/meshstore.v1.Mesh/PutState";
        for (path, code, ms) in [
            (put, Code::Ok, 1),
            (put, Code::Ok, 3),
            (put, Code::NotFound, 60_000),
            ("/meshstore.v1.Mesh/DropEverything", Code::Unimplemented, 0),
        ] {
            calls.note(path, code, Duration::from_millis(ms), (None, None));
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
        let calls = Arc::new(Calls::new(Duration::from_secs(1), Pressure::new(100)));
        let answer = async |path: &'static str| match path {
            "/meshstore.v1.Mesh/GetState" => Ok::<_, Infallible>(Response::new(Body::empty())),
            "/meshstore.v1.Mesh/PutState" => Ok(Status::not_found("no").into_http()),
            _ => std::future::pending().await,
        };
        let service = tower::service_fn(move |request: Request<&'static str>| answer(request.into_body()));
        let mut counted = Count::new(Arc::clone(&calls), Arc::new(RealClock)).layer(service);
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
