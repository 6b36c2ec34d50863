//! The tracer provider as configured by the `OTEL_*` environment variables: resource, sampler, batches and limits.

use std::time::Duration;

use opentelemetry::{Context, KeyValue, SpanId, TraceId};
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::{
    Resource,
    resource::TelemetryResourceDetector,
    trace::{
        BatchConfig, BatchConfigBuilder, BatchSpanProcessor, IdGenerator, RandomIdGenerator, Sampler, SdkTracerProvider,
    },
};
use tracing::subscriber::{NoSubscriber, with_default};

use super::variables::Variables;

const SAMPLERS: [&str; 6] = [
    "always_on",
    "always_off",
    "traceidratio",
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
];
/// Maximum length of the span queue. Its memory is allocated up front.
const QUEUE_MAX: usize = 1 << 20;

pub(super) fn build(variables: &mut Variables, exporter: SpanExporter, resource: Resource) -> SdkTracerProvider {
    let processor = BatchSpanProcessor::builder(exporter).with_batch_config(batch_config(variables)).build();
    // The builder reads the sampler's variables, too, and warns of values that are valid.
    let mut provider = with_default(NoSubscriber::new(), SdkTracerProvider::builder);
    let limit = variables.number("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", 0..=u32::MAX);
    if let Some(limit) = limit.or_else(|| variables.number("OTEL_ATTRIBUTE_COUNT_LIMIT", 0..=u32::MAX)) {
        provider = provider.with_max_attributes_per_span(limit);
    }
    let provider = provider.with_sampler(sampler(variables)).with_id_generator(Ids::default());
    provider.with_span_processor(processor).with_resource(resource).build()
}

/// The binary's own attributes, overridden by `OTEL_RESOURCE_ATTRIBUTES`, and then by `OTEL_SERVICE_NAME`.
pub(super) fn resource(variables: &mut Variables, service: &'static str, attributes: Vec<KeyValue>) -> Resource {
    let attributes_from_env: Option<Vec<_>> = variables.pairs("OTEL_RESOURCE_ATTRIBUTES").into_iter().collect();
    if attributes_from_env.is_none() {
        variables.ignore("OTEL_RESOURCE_ATTRIBUTES", "it must have the form key=value,key=value; write a comma as %2C");
    }
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_service_name(service)
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attributes(attributes)
        .with_attributes(attributes_from_env.into_iter().flatten().map(|(key, value)| KeyValue::new(key, value)))
        .with_attributes(variables.get("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name.to_owned())))
        .build()
}

fn sampler(variables: &mut Variables) -> Sampler {
    let name = variables.choice("OTEL_TRACES_SAMPLER", &SAMPLERS).unwrap_or("parentbased_always_on");
    let root_sampler = name.strip_prefix("parentbased_");
    let sampler = match root_sampler.unwrap_or(name) {
        "traceidratio" => {
            Sampler::TraceIdRatioBased(variables.number("OTEL_TRACES_SAMPLER_ARG", 0.0..=1.0).unwrap_or(1.0))
        }
        always => {
            variables.ignore_if_set("OTEL_TRACES_SAMPLER_ARG", &format!("the sampler {name} takes no argument"));
            if always == "always_on" { Sampler::AlwaysOn } else { Sampler::AlwaysOff }
        }
    };
    if root_sampler.is_some() { Sampler::ParentBased(Box::new(sampler)) } else { sampler }
}

/// The batch processor's configuration. The defaults are those of the OpenTelemetry specification.
fn batch_config(variables: &mut Variables) -> BatchConfig {
    let delay_ms = variables.number("OTEL_BSP_SCHEDULE_DELAY", 0..=u32::MAX).unwrap_or(5_000);
    let queue = variables.number("OTEL_BSP_MAX_QUEUE_SIZE", 1..=QUEUE_MAX).unwrap_or(2_048);
    let batch = variables.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 1..=queue).unwrap_or(512);
    BatchConfigBuilder::default()
        // Without any delay the exporter's thread would spin.
        .with_scheduled_delay(Duration::from_millis(delay_ms.max(1).into()))
        .with_max_queue_size(queue)
        .with_max_export_batch_size(batch)
        .build()
}

/// Generates random ids, except that a trace rooted at a node reuses the request's existing id, which appears in the
/// logs.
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

#[cfg(test)]
mod tests {
    use super::*;

    const ATTRIBUTES: &str = "OTEL_RESOURCE_ATTRIBUTES";

    #[test]
    fn attributes_are_decoded_and_the_most_specific_variable_wins() {
        for (set, key, expected) in [
            (vec![], "service.name", "ours"),
            (vec![(ATTRIBUTES, "my.service.name=x")], "service.name", "ours"),
            (vec![(ATTRIBUTES, "a=b, service.name = listed")], "service.name", "listed"),
            (vec![(ATTRIBUTES, "service.name=listed"), ("OTEL_SERVICE_NAME", "named")], "service.name", "named"),
            (vec![(ATTRIBUTES, "service.name=listed"), ("OTEL_SERVICE_NAME", "")], "service.name", "listed"),
            (vec![(ATTRIBUTES, "site=K%C3%B6ln%2C%20Nord")], "site", "K\u{f6}ln, Nord"),
            (vec![(ATTRIBUTES, "service.instance.id=pod-0")], "service.instance.id", "pod-0"),
        ] {
            let mut variables = Variables::of(&set);
            let resource = resource(&mut variables, "ours", vec![KeyValue::new("service.instance.id", "1")]);
            assert_eq!(resource.get(&key.into()), Some(expected.into()), "{set:?}");
            assert_eq!(variables.warnings, [""; 0]);
        }
    }

    #[test]
    fn a_malformed_list_of_attributes_is_ignored_as_a_whole() {
        let mut variables = Variables::of(&[(ATTRIBUTES, "site=Bonn,Nord")]);
        assert_eq!(resource(&mut variables, "ours", Vec::new()).get(&"site".into()), None);
        assert!(variables.warnings[0].starts_with("OTEL_RESOURCE_ATTRIBUTES is ignored"));
    }

    #[test]
    fn a_sampler_that_cannot_be_used_falls_back_with_a_warning() {
        for (name, argument, expected, warnings) in [
            ("", "", "ParentBased(AlwaysOn)", 0),
            ("ALWAYS_OFF", "", "AlwaysOff", 0),
            ("ParentBased_TraceIdRatio", "0.25", "ParentBased(TraceIdRatioBased(0.25))", 0),
            ("traceidratio", "", "TraceIdRatioBased(1.0)", 0),
            ("traceidratio", "25", "TraceIdRatioBased(1.0)", 1),
            ("traceidratio", "NaN", "TraceIdRatioBased(1.0)", 1),
            ("", "0.25", "ParentBased(AlwaysOn)", 1),
            ("xray", "", "ParentBased(AlwaysOn)", 1),
        ] {
            let mut variables = Variables::of(&[("OTEL_TRACES_SAMPLER", name), ("OTEL_TRACES_SAMPLER_ARG", argument)]);
            assert_eq!(format!("{:?}", sampler(&mut variables)), expected);
            assert_eq!(variables.warnings.len(), warnings, "{name} {argument}");
        }
    }
}
