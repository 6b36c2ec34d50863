//! Distributed tracing: opens a span for each call, with trace id, method and caller.
//!
//! The span has level debug, and costs one branch if that is not logged. Everything logged within it carries the trace id, for
//! example which log entry a proposal became. So a call can be followed from the client through the node that it called to the
//! leader. Followers replicate entries, which contain many calls, so they only log the entry.
//!
//! If [traces are on](telemetry), the call also gets an OpenTelemetry span, which ends when its response begins. Its header then
//! names that span as the parent, for the leader to which it may be forwarded.

use futures_util::FutureExt as _;
use http::HeaderMap;
use meshstore_api::{
    model::trace::{TRACESTATE, TraceParent},
    telemetry,
};
use opentelemetry::{
    KeyValue,
    trace::{self, FutureExt as _, SpanBuilder, SpanKind, TraceContextExt},
};
use tonic::{Code, Status};
use tracing::{Instrument, Span};

use super::request::Head;
use crate::protocol::methods::MULTIPLEX_PATH;

/// The trace id for the log.
pub(crate) fn id(trace: Option<TraceParent>) -> String {
    trace.map(|trace| trace.trace_id().to_string()).unwrap_or_default()
}

/// The spans of a call whose caller is authenticated.
pub(crate) struct CallSpan {
    pub(crate) log: Span,
    pub(crate) otel: Option<opentelemetry::Context>,
}

impl CallSpan {
    pub(crate) fn start(head: &mut Head) -> Self {
        // The fields are computed only if the span is enabled.
        let log =
            tracing::debug_span!("call", trace = id(head.trace), method = head.path(), principal = %head.principal());
        Self { log, otel: telemetry::is_on().then(|| start_otel_span(head)).flatten() }
    }

    /// Makes the call within its spans.
    pub(crate) async fn run<T>(self, reply: impl Future<Output = Result<T, Status>> + Unpin) -> Result<T, Status> {
        let reply = reply.instrument(self.log);
        let Some(otel) = self.otel else { return reply.await };
        let end =
            |reply: &Result<T, Status>| end_otel_span(&otel, reply.as_ref().map_or_else(Status::code, |_| Code::Ok));
        reply.with_context(otel.clone()).inspect(end).await
    }
}

/// Starts the OpenTelemetry span of a call of our API or etcd's. It has no keys and no values.
fn start_otel_span(head: &mut Head) -> Option<opentelemetry::Context> {
    let method = head.rpc.method.filter(|method| method.path != MULTIPLEX_PATH)?;
    let parent = head.trace?;
    let span =
        SpanBuilder::from_name(method.path.trim_start_matches('/')).with_kind(SpanKind::Server).with_attributes([
            KeyValue::new("rpc.system", "grpc"),
            KeyValue::new("meshstore.principal", head.principal().to_string()),
        ]);
    let span = if parent.has_span() {
        telemetry::start(span, &telemetry::context_with_state(parent, &state(&head.headers)))
    } else {
        // The trace begins here, under the id that the logs show. The CLI's id generator looks for it.
        let root = opentelemetry::Context::new().with_value(trace::TraceId::from(parent.trace_id().number()));
        let _attached = root.clone().attach();
        telemetry::start(span, &root)
    };
    head.trace = Some(telemetry::header_of(&span)?);
    Some(span)
}

/// The header `tracestate`, which may come in several fields. Empty if one of them is not text.
fn state(headers: &HeaderMap) -> String {
    crate::protocol::list_header(headers, TRACESTATE).unwrap_or_default()
}

/// Records how a call has ended. Following OpenTelemetry's conventions, a client error does not mark the server span as
/// failed.
pub(crate) fn end_otel_span(call: &opentelemetry::Context, code: Code) {
    let span = call.span();
    span.set_attribute(KeyValue::new("rpc.grpc.status_code", code as i64));
    if matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    ) {
        span.set_status(trace::Status::error(code.description()));
    }
    span.end();
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn the_fields_of_a_state_are_joined_in_order() {
        let mut headers = HeaderMap::new();
        headers.append(TRACESTATE, HeaderValue::from_static("b=1"));
        headers.append(TRACESTATE, HeaderValue::from_static("a=2,c=3"));
        assert_eq!(state(&headers), "b=1,a=2,c=3");
    }
}
