//! Exports OpenTelemetry traces of a node or a command, if the standard environment variables name a collector.
//!
//! Traces never keep a program from its work: if the variables are wrong or the collector is down, spans are dropped.

use std::{env, time::Duration};

use meshstore_api::{model::trace::TraceParent, telemetry};
use opentelemetry::{
    Context, KeyValue, SpanId, TraceId, global,
    trace::{SpanBuilder, Status, TraceContextExt},
};
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::{
    Resource,
    trace::{IdGenerator, RandomIdGenerator, SdkTracerProvider},
};

use super::{failure::Failure, output::Output};

/// How long a program that ends waits for the collector to take its last spans.
const LAST_SPANS: Duration = Duration::from_secs(2);

/// The exporter. It sends the last spans when it is dropped.
pub(super) struct Traces {
    provider: SdkTracerProvider,
    /// Drives the connection of an exporter by gRPC.
    _runtime: tokio::runtime::Runtime,
}

impl Traces {
    /// Starts to export under a service name, unless `OTEL_SERVICE_NAME` gives another. `None` if no collector is named.
    pub(super) fn start(service: &'static str, attributes: Vec<KeyValue>) -> Option<Self> {
        let is = |name, value: &str| variable(name).is_some_and(|set| set.eq_ignore_ascii_case(value));
        if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
            return None;
        }
        of_traces("ENDPOINT")?;
        let started = Self::export(service, attributes);
        started.inspect_err(|why| Output::new(false).note(&format!("warning: no traces are sent: {why}"))).ok()
    }

    fn export(service: &'static str, attributes: Vec<KeyValue>) -> Result<Self, String> {
        if let Some(other) = of_traces("PROTOCOL").filter(|named| !["grpc", "http/protobuf"].contains(&named.as_str()))
        {
            return Err(format!(
                "the protocol {other:?} is not supported; set OTEL_EXPORTER_OTLP_PROTOCOL to http/protobuf or grpc"
            ));
        }
        // An error says that the implementation of TLS was chosen already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime =
            runtime.worker_threads(1).thread_name("traces").enable_all().build().map_err(|error| error.to_string())?;
        let exporter = {
            let _entered = runtime.enter();
            SpanExporter::builder().build().map_err(|error| error.to_string())?
        };
        let is_named = variable("OTEL_SERVICE_NAME").is_some()
            || variable("OTEL_RESOURCE_ATTRIBUTES").is_some_and(|all| all.contains("service.name="));
        let resource = Resource::builder()
            .with_attributes((!is_named).then(|| KeyValue::new("service.name", service)))
            .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
            .with_attributes(attributes);
        let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).with_id_generator(Ids::default());
        let provider = provider.with_resource(resource.build()).build();
        global::set_tracer_provider(provider.clone());
        Ok(Self { provider, _runtime: runtime })
    }

    /// Starts the span of a command, below the one that the variable `TRACEPARENT` names.
    pub(super) fn command(&self, name: String) -> Context {
        let parent = variable("TRACEPARENT").and_then(|header| TraceParent::parse(header.as_bytes()));
        telemetry::start(SpanBuilder::from_name(name), &parent.map(telemetry::context_of).unwrap_or_default())
    }
}

impl Drop for Traces {
    fn drop(&mut self) {
        // The work is done, whether or not the collector hears of it.
        let _ = self.provider.shutdown_with_timeout(LAST_SPANS);
    }
}

/// Ends the span of a command.
pub(super) fn end(command: &Context, done: &Result<(), Failure>) {
    if done.is_err() {
        command.span().set_status(Status::error("the command failed"));
    }
    command.span().end();
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// A setting of the exporter: the one for traces, or else the one for all signals.
fn of_traces(setting: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{setting}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{setting}")))
}

/// Random ids. But a trace that begins at a node takes the id that the call has already, and that the logs show.
#[derive(Debug, Default)]
struct Ids(RandomIdGenerator);

impl IdGenerator for Ids {
    fn new_trace_id(&self) -> TraceId {
        Context::map_current(|context| context.get::<TraceId>().copied()).unwrap_or_else(|| self.0.new_trace_id())
    }

    fn new_span_id(&self) -> SpanId {
        self.0.new_span_id()
    }
}
