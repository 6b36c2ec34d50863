//! `meshstore message trace`: where a message is, or how it has ended.

use meshstore_api::{
    Error,
    model::{
        kind,
        mailbox::{MessageFate, MessageHop},
    },
};
use serde_json::{Value, json};

use crate::{failure::Failure, output, session::Session};

pub(super) async fn run(session: &Session, id: &str) -> Result<(), Failure> {
    let trace = session.reader()?.messages().trace(id).await?;
    if trace.fates.is_empty() {
        let message = format!(
            "no mailbox that you may read has the message {id:?}, and no discard of it is on record: it was acknowledged, deleted or \
             never sent; `meshstore history keep messages` records acknowledgements from now on"
        );
        return Err(Failure::WithMessage { error: Error::NotFound { kind: kind::MESSAGE, name: id.into() }, message });
    }
    let json = json!({
        "fates": trace.fates.iter().map(fate_json).collect::<Value>(),
        "hops": trace.hops.iter().map(hop_json).collect::<Value>(),
    });
    session.out.print(&json, || {
        let mut blocks: Vec<String> = trace.fates.iter().map(fate_text).collect();
        if !trace.hops.is_empty() {
            blocks.push(output::table(&["arrived", "from", "in", "revision"], trace.hops.iter().map(hop_row)));
        }
        blocks.join("\n\n")
    })
}

fn fate_json(fate: &MessageFate) -> Value {
    let MessageFate { id, mailbox, state, explanation, at_ms, sender, origin, hops, delivery_count, last_error } = fate;
    json!({
        "id": id, "mailbox": mailbox, "state": state, "explanation": explanation, "at_ms": at_ms, "sender": sender, "origin": origin,
        "hops": hops, "delivery_count": delivery_count, "last_error": last_error,
    })
}

fn hop_json(MessageHop { sender, mailbox, revision, at_ms }: &MessageHop) -> Value {
    json!({ "sender": sender, "mailbox": mailbox, "revision": revision, "at_ms": at_ms })
}

fn fate_text(fate: &MessageFate) -> String {
    let mut lines = vec![
        ("id", output::key(&fate.id)),
        ("state", format!("{}: {}", fate.state, output::key(&fate.explanation))),
        ("mailbox", output::key(&fate.mailbox)),
        ("since", output::time(fate.at_ms)),
        ("origin", output::key(&fate.origin)),
    ];
    if fate.hops > 0 {
        lines.push(("hops", format!("{}, the last from {}", fate.hops, output::key(&fate.sender))));
    }
    if fate.delivery_count > 0 {
        lines.push(("deliveries", fate.delivery_count.to_string()));
    }
    if !fate.last_error.is_empty() {
        lines.push(("last error", output::key(&fate.last_error)));
    }
    output::fields(&lines)
}

fn hop_row(hop: &MessageHop) -> Vec<String> {
    vec![output::time(hop.at_ms), output::cell(&hop.sender), output::cell(&hop.mailbox), hop.revision.to_string()]
}
