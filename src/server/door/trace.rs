//! Distributed tracing: opens a span for each call, with trace id, method and caller.
//!
//! The span has level debug, and costs one branch if that is not logged. Everything logged within it carries the trace id, for
//! example which log entry a proposal became. So a call can be followed from the client through the node that it called to the
//! leader. Followers replicate entries, which contain many calls, so they only log the entry.
//!
//! If [traces are on](telemetry), the call also gets an OpenTelemetry span, which ends when its response begins. Its header then
//! names that span as the parent, for the leader to which it may be forwarded.

use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either};
use http::{HeaderMap, HeaderValue, Request, Response};
use meshstore_api::{
    model::trace::{TRACEPARENT, TRACESTATE, TraceParent},
    telemetry,
};
use opentelemetry::{
    KeyValue,
    trace::{self, FutureExt, SpanBuilder, SpanKind, TraceContextExt},
};
use tonic::{Code, Status};
use tower::{Layer, Service};
use tracing::{Instrument, Span, instrument::Instrumented};

use super::principal_of;
use crate::protocol::methods::{self, MULTIPLEX_PATH};

/// Returns the trace header of a call. If it has none that is valid, adds one with an id from `new_trace_id`.
pub(crate) fn ensure_header(headers: &mut HeaderMap, new_trace_id: impl FnOnce() -> u128) -> Option<HeaderValue> {
    let mut given = headers.get_all(TRACEPARENT).iter();
    if let Some(only) = given.next()
        && let None = given.next()
        && TraceParent::parse(only.as_bytes()).is_some()
    {
        return Some(only.clone());
    }
    let header = HeaderValue::try_from(TraceParent::without_span(new_trace_id()).to_string()).ok()?;
    headers.remove(TRACESTATE);
    headers.insert(TRACEPARENT, header.clone());
    Some(header)
}

/// The trace id for the log.
pub(crate) fn id(header: Option<&HeaderValue>) -> String {
    let parent = header.and_then(|header| TraceParent::parse(header.as_bytes()));
    parent.map(|parent| parent.trace_id().to_string()).unwrap_or_default()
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
    S: Service<Request<B>, Response = Response<R>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<Instrumented<S::Future>, BoxFuture<'static, Result<Response<R>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let span = span(&request);
        // Anything done before the first poll belongs to the span, too.
        let _within = span.enter();
        let otel_context = telemetry::is_on().then(|| start_otel_span(&mut request)).flatten();
        let answer = self.0.call(request).instrument(span.clone());
        let Some(otel_context) = otel_context else { return Either::Left(answer) };
        Either::Right(Box::pin(async move {
            let answer = answer.with_context(otel_context.clone()).await;
            let code = |answer: &Response<R>| {
                Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code())
            };
            end_otel_span(&otel_context, answer.as_ref().map_or(Code::Unknown, code));
            answer
        }))
    }
}

/// Starts the OpenTelemetry span of a call of our API or etcd's. It has no keys and no values.
fn start_otel_span<B>(request: &mut Request<B>) -> Option<opentelemetry::Context> {
    let method = methods::method(request.uri().path()).filter(|method| method.path != MULTIPLEX_PATH)?;
    let header = TraceParent::parse(request.headers().get(TRACEPARENT)?.as_bytes())?;
    let span =
        SpanBuilder::from_name(method.path.trim_start_matches('/')).with_kind(SpanKind::Server).with_attributes([
            KeyValue::new("rpc.system", "grpc"),
            KeyValue::new("meshstore.principal", principal_of(request.extensions()).to_string()),
        ]);
    let span = if header.has_span() {
        telemetry::start(span, &telemetry::context_with_state(header, &state(request.headers())))
    } else {
        // The trace begins here, under the id that the logs show. The CLI's id generator looks for it.
        let root = opentelemetry::Context::new().with_value(trace::TraceId::from(header.trace_id().number()));
        let _attached = root.clone().attach();
        telemetry::start(span, &root)
    };
    request.headers_mut().insert(TRACEPARENT, telemetry::header_of(&span)?.to_string().try_into().ok()?);
    Some(span)
}

/// The header `tracestate`, which may come in several fields. Empty if one of them is no text.
fn state(headers: &HeaderMap) -> String {
    let fields: Result<Vec<_>, _> = headers.get_all(TRACESTATE).iter().map(HeaderValue::to_str).collect();
    fields.unwrap_or_default().join(",")
}

/// Records how a call has ended. A caller's mistake is not an error of the node, as OpenTelemetry's conventions have it.
fn end_otel_span(call: &opentelemetry::Context, code: Code) {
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

fn span<B>(request: &Request<B>) -> Span {
    // The fields are computed only if the span is enabled.
    tracing::debug_span!(
        "call",
        trace = id(request.headers().get(TRACEPARENT)),
        method = request.uri().path(),
        principal = %principal_of(request.extensions()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIVEN: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    const MADE: &str = "00-00000000000000000000000000000007-0000000000000007-00";

    #[test]
    fn a_call_keeps_its_name_and_gets_one_if_it_has_none() {
        for (given, named_then) in
            [(vec![GIVEN], GIVEN), (vec![], MADE), (vec!["nonsense"], MADE), (vec![GIVEN, GIVEN], MADE)]
        {
            let mut headers = HeaderMap::new();
            headers.insert(TRACESTATE, HeaderValue::from_static("a=b"));
            for given in &given {
                headers.append(TRACEPARENT, HeaderValue::from_static(given));
            }
            let name = ensure_header(&mut headers, || 7);
            assert_eq!(name.as_ref().unwrap(), named_then, "{given:?}");
            let all: Vec<_> = headers.get_all(TRACEPARENT).iter().collect();
            assert_eq!(all, [named_then], "{given:?}");
            assert_eq!(headers.contains_key(TRACESTATE), named_then == GIVEN);
            assert_eq!(id(name.as_ref()).len(), 32);
        }
        assert_eq!(id(None), "");
    }

    #[test]
    fn the_fields_of_a_state_are_joined_in_order() {
        let mut headers = HeaderMap::new();
        headers.append(TRACESTATE, HeaderValue::from_static("b=1"));
        headers.append(TRACESTATE, HeaderValue::from_static("a=2,c=3"));
        assert_eq!(state(&headers), "b=1,a=2,c=3");
    }
}
