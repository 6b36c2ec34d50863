//! OpenTelemetry spans of calls.
//!
//! Your program installs the exporter. A span is recorded only within a trace: [`current`] is `None` unless the client's caller has
//! opened a span, or the node has opened one for the call, which it does after [`turn_on`].

pub use meshstore_api::telemetry::{
    context_of, context_of_headers, context_with_state, current, header_of, is_on, start, state_of, turn_on, within,
    within_headers,
};
