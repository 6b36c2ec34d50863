//! Shows the envelope of a message.

use meshstore_client::mailbox::Envelope;
use serde_json::{Value, json};

use crate::output;

pub(super) fn object(envelope: &Envelope) -> Value {
    json!({
        "subject": envelope.subject, "origin": envelope.origin, "destination": envelope.destination,
        "hops": envelope.hops, "hop_limit": envelope.hop_limit, "expires_at_ms": envelope.expires_at_ms,
        "reply_to": envelope.reply_to, "correlation_id": envelope.correlation_id,
        "ordering_key": envelope.ordering_key, "headers": envelope.headers,
    })
}

/// The parts of the envelope that are set, for [`output::fields`].
pub(crate) fn fields(envelope: &Envelope) -> Vec<(&'static str, String)> {
    let hops = match (envelope.hops, envelope.hop_limit) {
        (0, 0) => String::new(),
        (hops, 0) => hops.to_string(),
        (hops, limit) => format!("{hops} of at most {limit}"),
    };
    let expires = if envelope.expires_at_ms == 0 { String::new() } else { output::time(envelope.expires_at_ms) };
    let mut fields = vec![
        ("subject", output::key(&envelope.subject)),
        ("origin", output::key(&envelope.origin)),
        ("destination", output::key(&envelope.destination)),
        ("hops", hops),
        ("expires", expires),
        ("reply to", output::key(&envelope.reply_to)),
        ("correlation id", output::key(&envelope.correlation_id)),
        ("ordering key", output::key(&envelope.ordering_key)),
    ];
    fields.retain(|(_, value)| !value.is_empty());
    fields.extend(envelope.headers.iter().map(|(name, value)| ("header", output::key(&format!("{name}={value}")))));
    fields
}

/// Like [`fields`], but on one line, for a table cell.
pub(crate) fn cell(envelope: &Envelope) -> String {
    let fields: Vec<String> = fields(envelope).iter().map(|(name, value)| format!("{name} {value}")).collect();
    output::cell(&fields.join(", "))
}

/// Adds a column with the envelope of each row, unless all envelopes are empty.
pub(crate) fn add_column<'a>(
    columns: &mut Vec<&str>,
    rows: &mut [Vec<String>],
    envelopes: impl Iterator<Item = &'a Envelope> + Clone,
) {
    if envelopes.clone().all(Envelope::is_empty) {
        return;
    }
    columns.push("envelope");
    for (row, envelope) in rows.iter_mut().zip(envelopes) {
        row.push(cell(envelope));
    }
}
