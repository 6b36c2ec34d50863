//! Metrics of calls: for each RPC the number of calls, their status codes and durations. Slow calls are logged.
//!
//! This is the first step of the middleware, so it measures what callers see, including calls that the other steps
//! refuse. A call that is forwarded to the leader is counted where it came in. Methods that were never called are not shown.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore_api::model::trace::TraceParent;
use meshstore_platform::{
    Clock,
    metrics::{Histogram, Text},
    security::Access,
};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::{load_limits::LoadLimits, request::Head, trace};
use crate::protocol::{methods::Method, rpc::Rpc};

/// gRPC's codes are 0 to 16.
const CODES: usize = 17;
/// The label for calls of unknown methods.
const OTHER: &str = "other";

/// Calls of this service search documents. If they are slow, their handlers describe the query for the log.
const BROKER_PREFIX: &str = "/meshstore.v1.Broker/";

/// A description of the call for the log, should it be slow. The handler fills it in.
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
    /// Indexed by method; `None` for methods that are counted under `other`.
    by_method: Vec<Option<Counters>>,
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
        let counters = |method: &Method| Counters {
            writes: (method.access != Access::Known && !method.waits).then_some(method.is_leaders),
            ..Counters::default()
        };
        let client_methods = Rpc::all().iter().map(|rpc| rpc.method.filter(|method| method.access != Access::Peer));
        let by_method = client_methods.map(|method| method.map(counters)).collect();
        Self {
            by_method,
            other: Counters::default(),
            reads: Histogram::default(),
            writes: Histogram::default(),
            slow_threshold: slow,
            load_limits: Arc::new(load_limits),
        }
    }

    /// The load limits whose usage the metrics report.
    pub fn load_limits(&self) -> &Arc<LoadLimits> {
        &self.load_limits
    }

    fn record_call(&self, call: &TimedCall, took: Duration) {
        let TimedCall { rpc, trace, code, .. } = *call;
        let counters = self.by_method.get(rpc.index).and_then(Option::as_ref).unwrap_or(&self.other);
        if let Some(counter) = counters.codes.get(code as usize) {
            counter.fetch_add(1, Relaxed);
        }
        counters.times.note(took);
        if let Some(writes) = counters.writes.filter(|_| code != Code::Unavailable) {
            (if writes { &self.writes } else { &self.reads }).note(took);
        }
        let path = call.unknown_path.as_deref().unwrap_or(&rpc.path);
        if took >= self.slow_threshold && !rpc.waits() {
            let query = call.slow_query.as_ref().and_then(|slow_query| slow_query.0.get()).map(String::as_str);
            tracing::warn!(path, ?code, ms = took.as_millis(), trace = trace::id(trace), query, "a slow call");
        }
        match code {
            Code::Ok => {}
            // These codes are not expected from a healthy node.
            Code::Internal | Code::DataLoss => tracing::error!(path, ?code, trace = trace::id(trace), "a call failed"),
            code => tracing::debug!(path, ?code, trace = trace::id(trace), "a call failed"),
        }
    }

    /// Appends the metrics of calls.
    pub(crate) fn write(&self, text: &mut Text) {
        let by_method = || {
            let all = Rpc::all().iter().zip(&self.by_method);
            let counted = all.filter_map(|(rpc, counters)| Some((method(&rpc.path), counters.as_ref()?)));
            counted.chain([(OTHER, &self.other)])
        };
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

/// For example `Mesh/PutState` for `/meshstore.v1.Mesh/PutState`.
fn method(path: &'static str) -> &'static str {
    path.trim_start_matches("/meshstore.v1.").trim_start_matches('/')
}

/// Measures calls.
#[derive(Clone)]
pub(crate) struct Recorder {
    pub(crate) calls: Arc<CallMetrics>,
    /// Provides trace ids for calls without one.
    pub(crate) clock: Arc<dyn Clock>,
}

impl Recorder {
    pub(crate) fn start(&self, head: &mut Head) -> CallTimer {
        head.ensure_trace(|| self.clock.random());
        head.slow_query = head.rpc.path.starts_with(BROKER_PREFIX).then(SlowQuery::default);
        let call = TimedCall {
            rpc: head.rpc,
            unknown_path: head.rpc.access.is_none().then(|| head.path().to_owned()),
            trace: head.trace,
            slow_query: head.slow_query.clone(),
            code: Code::Cancelled,
        };
        CallTimer { calls: Arc::clone(&self.calls), call, since: head.timeout.began() }
    }
}

struct TimedCall {
    rpc: &'static Rpc,
    unknown_path: Option<String>,
    trace: Option<TraceParent>,
    slow_query: Option<SlowQuery>,
    code: Code,
}

/// A call in flight, measured when dropped. If the caller gives up, it counts as cancelled.
pub(crate) struct CallTimer {
    calls: Arc<CallMetrics>,
    call: TimedCall,
    since: Instant,
}

impl CallTimer {
    /// Records how a call has ended, if it is measured.
    pub(crate) fn stop<T>(timer: Option<Self>, response: Result<T, Status>) -> Result<T, Status> {
        if let Some(timer) = timer {
            timer.stop_with(response.as_ref().map_or_else(Status::code, |_| Code::Ok));
        }
        response
    }

    pub(crate) fn stop_with(mut self, code: Code) {
        self.call.code = code;
    }
}

impl Drop for CallTimer {
    fn drop(&mut self) {
        self.calls.record_call(&self.call, self.since.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use meshstore_platform::clock::RealClock;

    use super::*;
    use crate::middleware::request::Origin;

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
            let call = TimedCall { rpc: Rpc::of(path), unknown_path: None, trace: None, slow_query: None, code };
            calls.record_call(&call, Duration::from_millis(ms));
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
    async fn a_call_is_counted_when_it_ends_or_is_cancelled() {
        let calls = Arc::new(CallMetrics::new(Duration::from_secs(1), LoadLimits::new(100)));
        let recorder = Recorder { calls: Arc::clone(&calls), clock: Arc::new(RealClock) };
        let start = |method| recorder.start(&mut Head::new(&format!("/meshstore.v1.Mesh/{method}"), Origin::default()));
        CallTimer::stop(Some(start("GetState")), Ok(())).unwrap();
        CallTimer::stop(Some(start("PutState")), Err::<(), _>(Status::not_found("no"))).unwrap_err();
        let cancelled = start("ListState");
        assert!(!text(&calls).contains("ListState"), "it is under way");
        drop(cancelled);
        let text = text(&calls);
        for (method, code) in [("GetState", "Ok"), ("PutState", "NotFound"), ("ListState", "Cancelled")] {
            let line = format!("meshstore_calls_total{{method=\"Mesh/{method}\",code=\"{code}\"}} 1");
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
