//! Message envelopes: validates what a sender may set, and updates them when a message is forwarded.

use meshstore_api::{
    Error, Result, limits,
    model::{
        Entry,
        mail::{ERROR_HEADER, Envelope, is_store_header, request_of},
        mesh::Message,
        trace::{TRACEPARENT, TRACESTATE},
    },
};

use super::{
    entry::{QueueEntry, State},
    expiry,
    send::TraceContext,
    topics,
};
use crate::check::{check_count, check_length};

/// Checks the envelope of a new message. Errors: `InvalidArgument`.
pub(in crate::mesh) fn check(envelope: &Envelope) -> Result<()> {
    let texts = [
        ("envelope.origin", &envelope.origin),
        ("envelope.destination", &envelope.destination),
        ("envelope.reply_to", &envelope.reply_to),
        ("envelope.correlation_id", &envelope.correlation_id),
        ("envelope.ordering_key", &envelope.ordering_key),
    ];
    for (field, text) in texts {
        check_length(field, text.len(), limits::ID_BYTES)?;
    }
    if !envelope.subject.is_empty() {
        topics::subject::check("envelope.subject", &envelope.subject)?;
    }
    check_headers(envelope)
}

/// Checks that a sender has set nothing by which receivers recognise the store's own mail. Errors: `InvalidArgument`.
pub(in crate::mesh) fn check_reserved(message: &Message) -> Result<()> {
    let Envelope { headers, reply_to, .. } = &message.envelope;
    let reports_failure = |name: &str| name == ERROR_HEADER && request_of(&message.to).is_some();
    if let Some(name) = headers.keys().find(|name| is_store_header(name) && !reports_failure(name)) {
        let rule = "must not have a name that begins with meshstore-, since only the store sets those";
        return Err(Error::invalid("envelope.headers", name, rule));
    }
    // Otherwise anybody could reply to a request, by sending themselves a message with its address.
    if request_of(reply_to).is_some() {
        let rule = "must not be the reply address of a request; to pass a request on, forward it";
        return Err(Error::invalid("envelope.reply_to", reply_to, rule));
    }
    Ok(())
}

/// Checks the envelope with which a message is forwarded. Errors: `InvalidArgument`.
pub(super) fn check_for_forwarding(envelope: &Envelope) -> Result<()> {
    let mut rest = envelope.clone();
    rest.headers.clear();
    if !rest.is_empty() {
        return Err(Error::invalid("envelope", "", "may only have headers, since forwarded mail keeps its envelope"));
    }
    check_headers(envelope)
}

pub(super) fn check_headers(envelope: &Envelope) -> Result<()> {
    check_count("envelope.headers", envelope.headers.len(), limits::MESSAGE_HEADERS)?;
    if envelope.headers.contains_key("") {
        return Err(Error::invalid("envelope.headers", "", "must not have an empty name"));
    }
    let bytes = envelope.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    check_length("envelope.headers", bytes, limits::MESSAGE_HEADER_BYTES)
}

/// Fills in the defaults of a new message from `sender`.
pub(in crate::mesh) fn complete(envelope: &mut Envelope, sender: &str) {
    if envelope.destination.is_empty() {
        return;
    }
    if envelope.origin.is_empty() {
        envelope.origin = sender.into();
    }
    if envelope.hop_limit == 0 {
        envelope.hop_limit = limits::HOP_LIMIT_DEFAULT;
    }
}

/// The index entries that put the expiry, hop limit and ordering key of a stored message into effect. A message with a key
/// starts out ready; a consumer blocks it if an earlier one has its key.
pub(in crate::mesh) fn entries(envelope: &Envelope, mailbox: &str) -> Vec<Entry> {
    let mut entries = Vec::from_iter(expiry::entry(envelope.expires_at_ms));
    let mut queued = QueueEntry::new(mailbox.into(), 0);
    if let Some(reason) = exceeded_hop_limit(envelope) {
        queued.state = State::Dead;
        queued.deliveries.reason = reason;
        entries.extend(queued.entries());
    } else if !envelope.ordering_key.is_empty() {
        queued.ordering_key.clone_from(&envelope.ordering_key);
        entries.extend(queued.entries());
    }
    entries
}

/// The envelope of a message from `sender` after one more hop, with the headers of `added`. Errors: `InvalidArgument`.
pub(super) fn forward(mut envelope: Envelope, sender: &str, added: &Envelope) -> Result<Envelope> {
    if envelope.origin.is_empty() {
        envelope.origin = sender.into();
    }
    envelope.hops = envelope.hops.saturating_add(1);
    envelope.headers.extend(added.headers.clone());
    check_headers(&envelope)?;
    Ok(envelope)
}

/// Adds the trace context of a request, unless the envelope already has one or would exceed the header limits.
pub(super) fn add_trace(envelope: &mut Envelope, trace: &TraceContext) {
    if envelope.headers.contains_key(TRACEPARENT) {
        return;
    }
    let mut traced = envelope.clone();
    traced.headers.insert(TRACEPARENT.into(), trace.parent.to_string());
    traced.headers.extend(trace.state.clone().map(|state| (TRACESTATE.into(), state)));
    if check_headers(&traced).is_ok() {
        *envelope = traced;
    }
}

/// The reason for not delivering a message, if it has exceeded its hop limit.
pub(super) fn exceeded_hop_limit(envelope: &Envelope) -> Option<String> {
    let Envelope { hop_limit, hops, .. } = *envelope;
    (hop_limit > 0 && hops > hop_limit).then(|| format!("it exceeded its limit of {hop_limit} hops"))
}
