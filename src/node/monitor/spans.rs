//! The OpenTelemetry spans of a traced call within the node: its write on the way through the log, and its read's wait for a
//! quorum.

use meshstore_api::{Result, telemetry};
use meshstore_platform::timeline::Period;
use opentelemetry::{
    Context, KeyValue,
    trace::{SpanBuilder, Status, TraceContextExt},
};

use crate::{Shared, write::entry::Receipt};

/// Starts a span if the running call is traced. It ends when it is dropped.
pub(crate) fn start(name: &'static str) -> Option<Context> {
    let call = telemetry::current().filter(|call| call.span().is_recording())?;
    Some(telemetry::start(SpanBuilder::from_name(name), &call))
}

impl Shared {
    /// Adds to the span of a proposal what has happened to its log entry here.
    pub(crate) fn trace_proposal(&self, proposal: &Context, result: &Result<Receipt>) {
        let position = match result {
            Ok(receipt) => receipt.location.position,
            Err(error) => return proposal.span().set_status(Status::error(kind(error))),
        };
        proposal.span().set_attribute(KeyValue::new("meshstore.entry", position.to_string()));
        let stage = |name: &'static str, period: Period| {
            let span = telemetry::start(SpanBuilder::from_name(name).with_start_time(period.start), proposal);
            span.span().end_with_timestamp(period.end);
        };
        let Some(applied) = self.machine.timeline().of(position.index) else { return };
        // Missing if the followers formed a quorum before this node's own sync finished.
        if let Some(synced) = self.log.timeline().of(position.index) {
            stage("wait for a quorum", synced.start..applied.start);
            stage("write and sync the log", synced);
        }
        stage("apply", applied);
    }
}

/// The kind of failure, without the message, which may quote data.
fn kind(error: &meshstore_api::Error) -> &'static str {
    if error.may_have_applied() { "the outcome is unknown" } else { "not applied" }
}
