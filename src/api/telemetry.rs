//! OpenTelemetry support that the client, the node and the CLI share to record the spans of a call.
//!
//! Only the OpenTelemetry API is used here. The application installs the exporter, as the CLI does. A span is recorded
//! only within a trace: [`current`] is `None` unless the client's caller has opened a span, or the node has opened one
//! for the call, which it does once [`turn_on`] was called. So without tracing a call costs only one read of a
//! thread-local variable.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use opentelemetry::{
    Context, global,
    trace::{FutureExt, SpanBuilder, SpanContext, TraceContextExt, TraceFlags, TraceState, Tracer},
};

use crate::model::trace::TraceParent;

/// The maximum length of a `tracestate` header, and the length from which entries are dropped first when it is truncated. Both
/// come from W3C Trace Context.
const MAX_TRACESTATE_BYTES: usize = 512;
const LONG_ENTRY_BYTES: usize = 129;

static ENABLED: AtomicBool = AtomicBool::new(false);

/// Makes the nodes of this process record spans with OpenTelemetry's global tracer provider.
pub fn turn_on() {
    ENABLED.store(true, Relaxed);
}

/// Whether the nodes of this process record spans.
pub fn is_on() -> bool {
    ENABLED.load(Relaxed)
}

/// The context of the running task, if it is within a trace.
pub fn current() -> Option<Context> {
    Context::map_current(|context| context.span().span_context().is_valid().then(|| context.clone()))
}

/// Starts a span, and returns its context. The span ends when the context is dropped.
pub fn start(span: SpanBuilder, parent: &Context) -> Context {
    parent.with_span(global::tracer("meshstore").build_with_context(span, parent))
}

/// A context whose parent is the remote span that the header names.
pub fn context_of(header: TraceParent) -> Context {
    context_with_state(header, "")
}

/// Like [`context_of`], with a `tracestate` header. An invalid `tracestate` is ignored, and the span is still the
/// parent.
pub fn context_with_state(header: TraceParent, tracestate: &str) -> Context {
    let state = parse_state(tracestate).unwrap_or_default();
    let trace = header.trace_id().number().into();
    let span = header.parent_id().into();
    let flags = TraceFlags::default().with_sampled(header.is_sampled());
    Context::new().with_remote_span_context(SpanContext::new(trace, span, flags, true, state))
}

fn parse_state(header: &str) -> Option<TraceState> {
    let entries = header.split(',').map(|entry| entry.trim_matches([' ', '\t'])).filter(|entry| !entry.is_empty());
    let is_printable = |text: &str| !text.is_empty() && text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    let pair = |entry| str::split_once(entry, '=').filter(|(key, value)| is_printable(key) && is_printable(value));
    TraceState::from_key_value(entries.map(pair).collect::<Option<Vec<_>>>()?).ok()
}

/// The context that the two headers of a caller describe; an empty one if `traceparent` is missing or invalid.
pub fn context_of_headers(traceparent: Option<&str>, tracestate: Option<&str>) -> Context {
    let parent = traceparent.and_then(|header| TraceParent::parse(header.as_bytes()));
    parent.map(|parent| context_with_state(parent, tracestate.unwrap_or_default())).unwrap_or_default()
}

/// Runs work within the span that a header `traceparent` names, for callers in other languages. An invalid header is ignored.
pub fn within<F: Future>(header: Option<&str>, work: F) -> impl Future<Output = F::Output> + use<F> {
    within_headers(header, None, work)
}

/// Like [`within`], with the header `tracestate`.
pub fn within_headers<F: Future>(
    traceparent: Option<&str>,
    tracestate: Option<&str>,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    work.with_context(context_of_headers(traceparent, tracestate))
}

/// The header that names the span of a context as the parent; `None` if there is no span.
pub fn header_of(context: &Context) -> Option<TraceParent> {
    let span = context.span();
    let span = Some(span.span_context()).filter(|span| span.is_valid())?;
    let trace = span.trace_id().to_bytes();
    let parent = span.span_id().to_bytes();
    Some(TraceParent::new(u128::from_be_bytes(trace), u64::from_be_bytes(parent)).sampled(span.is_sampled()))
}

/// The header `tracestate` for the span of a context; `None` if it would be empty. Whole entries are left out if it is too long.
pub fn state_of(context: &Context) -> Option<String> {
    let header = context.span().span_context().trace_state().header();
    let mut entries: Vec<&str> = header.split_terminator(',').collect();
    while entries.join(",").len() > MAX_TRACESTATE_BYTES {
        let long_entry = entries.iter().rposition(|entry| entry.len() >= LONG_ENTRY_BYTES);
        entries.remove(long_entry.unwrap_or(entries.len() - 1));
    }
    (!entries.is_empty()).then(|| entries.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_round_trips_through_a_context() {
        for header in [TraceParent::new(7 << 70, 9), TraceParent::new(7, 9).sampled(true)] {
            assert_eq!(header_of(&context_of(header)), Some(header));
        }
        assert_eq!(header_of(&Context::new()), None);
        assert!(current().is_none());
    }

    /// The header `tracestate` that is passed on after this one was received.
    fn propagated(tracestate: &str) -> Option<String> {
        let header = TraceParent::new(7, 9);
        let context = context_with_state(header, tracestate);
        assert_eq!(header_of(&context), Some(header), "{tracestate}");
        state_of(&context)
    }

    #[test]
    fn a_valid_tracestate_is_propagated_in_order() {
        assert_eq!(propagated("z=1 ,, \ta@b= x,").as_deref(), Some("z=1,a@b= x"));
        for invalid in ["", " , ", "a", "a=", "=1", "A=1", "a=1=2", "a=1,b=\u{e9}", "a=\n1"] {
            assert_eq!(propagated(invalid), None, "{invalid:?}");
        }
        assert_eq!(state_of(&context_of_headers(Some("nonsense"), Some("a=1"))), None);
    }

    #[test]
    fn an_oversized_tracestate_drops_long_entries_then_trailing_ones() {
        let entry = |key: &str, bytes: usize| format!("{key}={}", "x".repeat(bytes - 2));
        let short = ["b", "c", "d", "e", "f"].map(|key| entry(key, 120));
        assert_eq!(propagated(&format!("{},{}", entry("a", 200), short.join(","))), Some(short[..4].join(",")));
    }
}
