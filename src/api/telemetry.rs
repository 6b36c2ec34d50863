//! OpenTelemetry: what client, node and command share to record the spans of a call.
//!
//! Only OpenTelemetry's interface is used here. The program installs the exporter, as the command does. A span is recorded only
//! within a trace: [`current`] is `None` unless the client's caller has opened a span, or the node has opened one for the call,
//! which it does once [`turn_on`] was called. So without traces a call pays for one look at a thread-local variable.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use opentelemetry::{
    Context, global,
    trace::{FutureExt, SpanBuilder, SpanContext, TraceContextExt, TraceFlags, TraceState, Tracer},
};

use crate::model::trace::TraceParent;

static ON: AtomicBool = AtomicBool::new(false);

/// Makes the nodes of this process record spans with OpenTelemetry's global tracer provider.
pub fn turn_on() {
    ON.store(true, Relaxed);
}

/// Whether the nodes of this process record spans.
pub fn is_on() -> bool {
    ON.load(Relaxed)
}

/// The context of the running task, if it is within a trace.
pub fn current() -> Option<Context> {
    Context::map_current(|context| context.span().span_context().is_valid().then(|| context.clone()))
}

/// Starts a span, and returns its context. The span ends when that is dropped.
pub fn start(span: SpanBuilder, parent: &Context) -> Context {
    parent.with_span(global::tracer("meshstore").build_with_context(span, parent))
}

/// The context in which the span of a header is the parent.
pub fn context_of(header: TraceParent) -> Context {
    let (trace, span) = (header.trace_id().number().into(), header.parent_id().into());
    let flags = TraceFlags::default().with_sampled(header.is_sampled());
    Context::new().with_remote_span_context(SpanContext::new(trace, span, flags, true, TraceState::NONE))
}

/// Runs work within the span that a header `traceparent` names, for callers in other languages. An invalid header is ignored.
pub fn within<F: Future>(header: Option<&str>, work: F) -> impl Future<Output = F::Output> + use<F> {
    let header = header.and_then(|header| TraceParent::parse(header.as_bytes()));
    work.with_context(header.map(context_of).unwrap_or_default())
}

/// The header that names the span of a context as the parent; `None` if there is no span.
pub fn header_of(context: &Context) -> Option<TraceParent> {
    let span = context.span();
    let span = Some(span.span_context()).filter(|span| span.is_valid())?;
    let (trace, parent) = (span.trace_id().to_bytes(), span.span_id().to_bytes());
    Some(TraceParent::new(u128::from_be_bytes(trace), u64::from_be_bytes(parent)).sampled(span.is_sampled()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_survives_its_context() {
        for header in [TraceParent::new(7 << 70, 9), TraceParent::new(7, 9).sampled(true)] {
            assert_eq!(header_of(&context_of(header)), Some(header));
        }
        assert_eq!(header_of(&Context::new()), None);
        assert!(current().is_none());
    }
}
