//! Exports OpenTelemetry traces of a node or a command, if the standard environment variables name a collector.
//!
//! Tracing never blocks or fails a program: if the variables are wrong or the collector is down, spans are dropped.
//!
//! The variables are parsed here rather than by the OpenTelemetry libraries, which ignore some variables altogether and
//! silently accept most invalid values.

mod exporter;
mod provider;
mod variables;

use std::time::Duration;

use meshstore_api::telemetry;
use opentelemetry::{
    Context, KeyValue, global,
    trace::{SpanBuilder, Status, TraceContextExt},
};
use opentelemetry_sdk::trace::SdkTracerProvider;

use self::variables::Variables;
use crate::{failure::Failure, output::Output};

/// How long an exiting program waits for the collector to accept its last spans.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// The exporter. It sends the last spans when it is dropped.
pub(super) struct Traces {
    provider: SdkTracerProvider,
    /// Drives the connection of a gRPC exporter.
    _runtime: tokio::runtime::Runtime,
}

impl Traces {
    /// Starts exporting with the given service name and attributes, which environment variables may override. Returns
    /// `None` if tracing is disabled or the exporter cannot be set up. `warn` is called with the setup error, and for
    /// each ignored variable.
    pub(super) fn start(service: &'static str, attributes: Vec<KeyValue>, warn: fn(&str)) -> Option<Self> {
        let mut variables = Variables::from_env();
        let started = is_enabled(&mut variables).then(|| Self::export(&mut variables, service, attributes));
        variables.warnings.iter().for_each(|warning| warn(warning));
        started?.inspect_err(|reason| warn(&format!("no traces are sent: {reason}"))).ok()
    }

    fn export(variables: &mut Variables, service: &'static str, attributes: Vec<KeyValue>) -> Result<Self, String> {
        warn_of_unsupported(variables);
        meshstore_api::tls::install_provider();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime =
            runtime.worker_threads(1).thread_name("traces").enable_all().build().map_err(|error| error.to_string())?;
        let exporter = exporter::build(variables, &runtime)?;
        let resource = provider::resource(variables, service, attributes);
        let provider = provider::build(variables, exporter, resource);
        global::set_tracer_provider(provider.clone());
        Ok(Self { provider, _runtime: runtime })
    }
}

impl Drop for Traces {
    fn drop(&mut self) {
        // Losing the last spans must not fail the command.
        let _ = self.provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT);
    }
}

/// Starts the span of a command, as a child of the one that `TRACEPARENT` and `TRACESTATE` name. Without an exporter nothing is
/// recorded, but that parent is still propagated to the nodes.
pub(super) fn command(name: String) -> Context {
    let variables = Variables::from_env();
    let parent = telemetry::context_of_headers(variables.get("TRACEPARENT"), variables.get("TRACESTATE"));
    telemetry::start(SpanBuilder::from_name(name), &parent)
}

/// Ends the span of a command.
pub(super) fn end(command: &Context, result: &Result<(), Failure>) {
    if result.is_err() {
        command.span().set_status(Status::error("the command failed"));
    }
    command.span().end();
}

/// Prints a warning of a command.
pub(super) fn print_warning(warning: &str) {
    Output::new(false).note(&format!("warning: {warning}"));
}

/// Whether spans are exported: either an endpoint is set, or the `otlp` exporter is selected, which implies the default
/// OTLP endpoint.
fn is_enabled(variables: &mut Variables) -> bool {
    for file in ["OTEL_CONFIG_FILE", "OTEL_EXPERIMENTAL_CONFIG_FILE"] {
        variables.ignore_if_set(file, "use the other OTEL_ variables instead of a file");
    }
    if variables.flag("OTEL_SDK_DISABLED") {
        return false;
    }
    let exporters = variables.choices("OTEL_TRACES_EXPORTER", &["otlp", "none"]);
    let has_endpoint = variables.get(&variables.exporter_variable("ENDPOINT")).is_some();
    !exporters.contains(&"none") && (has_endpoint || exporters.contains(&"otlp"))
}

fn warn_of_unsupported(variables: &mut Variables) {
    // Baggage is for the calls that a program makes to others, and we make none.
    variables.choices("OTEL_PROPAGATORS", &["tracecontext", "baggage"]);
    for signal in ["METRICS", "LOGS"] {
        variables.choices(&format!("OTEL_{signal}_EXPORTER"), &["none"]);
        variables.ignore_if_set(&format!("OTEL_EXPORTER_OTLP_{signal}_ENDPOINT"), "only traces are exported");
    }
    for limit in ["OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT", "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT"] {
        variables.ignore_if_set(limit, "attributes are never cut; they hold no keys or values");
    }
    variables.ignore_if_set("OTEL_LOG_LEVEL", "a node takes it from --log-level, such as info,opentelemetry=debug");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_are_on_if_an_endpoint_or_the_exporter_is_named() {
        let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4318");
        for (set, expected, warnings) in [
            (vec![], false, 0),
            (vec![endpoint], true, 0),
            (vec![("OTEL_EXPORTER_OTLP_ENDPOINT", "")], false, 0),
            (vec![endpoint, ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "")], true, 0),
            (vec![("OTEL_TRACES_EXPORTER", "zipkin, OTLP")], true, 1),
            (vec![("OTEL_TRACES_EXPORTER", "console")], false, 1),
            (vec![endpoint, ("OTEL_TRACES_EXPORTER", "None")], false, 0),
            (vec![endpoint, ("OTEL_SDK_DISABLED", "TRUE")], false, 0),
            (vec![endpoint, ("OTEL_SDK_DISABLED", "1")], true, 1),
            (vec![("OTEL_CONFIG_FILE", "otel.yaml")], false, 1),
        ] {
            let mut variables = Variables::of(&set);
            assert_eq!(is_enabled(&mut variables), expected, "{set:?}");
            assert_eq!(variables.warnings.len(), warnings, "{set:?}: {:?}", variables.warnings);
        }
    }
}
