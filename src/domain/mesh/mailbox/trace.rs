//! Answers "where is my message?" from three sources: the message's queue entry, the [log of discards](super::discarded), and the
//! history of messages if one is kept. An acknowledged message leaves a trace only in the history.

use std::time::Duration;

use meshstore_api::{
    Result, limits,
    model::{
        Key,
        key::prefix_end,
        mailbox::{MessageFate, MessageHop, MessageTrace},
    },
};
use meshstore_core::{View, history::History};

use super::{
    Now,
    discarded::{self, Cause, Discard, Reason},
    entry::{QueuedMessage, State},
    ordering, routing, topics,
};
use crate::{
    lease,
    list::successor,
    mesh::message::{self, record::MessageRecord},
    topology::{
        PRESENCES,
        owners::{self, Member},
        tombstone::Tombstone,
    },
};

/// Most arrivals that a trace shows.
const MAX_HOPS: usize = 256;
/// Most copies of a publication that a trace shows.
const MAX_FATES: usize = limits::MAILBOX_BATCH;

/// Traces the message with this id, or the copies of the publication. It shows only what concerns a mailbox that `is_readable`.
///
/// Errors: `InvalidArgument`.
pub fn trace(view: &View, id: &str, now: Now, is_readable: impl Fn(&str) -> bool) -> Result<MessageTrace> {
    let key = message::key(id)?;
    let is_shown = |parties: [&str; 3]| parties.into_iter().any(&is_readable);
    let mut trace = MessageTrace::default();
    let deletion = read_history(view, &key, &mut trace.hops, is_shown)?;
    let discards = discarded::of_message(view, id)?;
    let is_discard = |revision| discards.iter().any(|(_, _, record)| record.mod_revision == revision);
    trace.fates.extend(deletion.filter(|(revision, _)| !is_discard(*revision)).map(|(_, fate)| fate));
    for (id, Discard { mailbox, sender, origin, hops, reason }, record) in discards {
        let (state, explanation) = describe_discard(&mailbox, &reason);
        let (state, at_ms) = (state.into(), record.updated_at_ms);
        trace.fates.push(MessageFate {
            id,
            mailbox,
            state,
            explanation,
            at_ms,
            sender,
            origin,
            hops,
            ..Default::default()
        });
    }
    for key in [key].into_iter().chain(copies(view, id)?) {
        if let Some(message) = QueuedMessage::read(view, key)? {
            trace.fates.push(whereabouts(view, &message, now)?);
        }
    }
    trace.fates.retain(|fate| is_shown([&fate.mailbox, &fate.sender, &fate.origin]));
    trace.fates.truncate(MAX_FATES);
    Ok(trace)
}

/// The keys of the copies of the publication with this id, if there is one.
fn copies(view: &View, id: &str) -> Result<Vec<Key>> {
    let mut keys = Vec::new();
    let mut start = format!("{id}-").into_bytes();
    let end = prefix_end(&start);
    // One at a time, since a copy that was forwarded has content of its own.
    while topics::is_id(id)
        && keys.len() < MAX_FATES
        && let Some((key, _)) = view.records_without_entries(message::TABLE.scope(), &start, end.as_deref(), 1)?.pop()
    {
        start = successor(&key.user_bytes());
        keys.push(key);
    }
    Ok(keys)
}

/// Collects the arrivals of a message. Returns its deletion with the revision, if that was its last change.
fn read_history(
    view: &View,
    key: &Key,
    hops: &mut Vec<MessageHop>,
    is_shown: impl Fn([&str; 3]) -> bool,
) -> Result<Option<(u64, MessageFate)>> {
    let Some(history) = History::of(view, key.scope())? else { return Ok(None) };
    let mut deletion = None;
    let mut until = view.revision();
    for position in 0..=MAX_HOPS {
        let Some(change) = history.last_change_of(view, key, until)? else { break };
        until = change.revision - 1;
        if let Some(record) = change.new_record(view)? {
            let stored = MessageRecord::decode(view, key, &record)?;
            if is_shown([&stored.to, &stored.from, stored.origin()]) {
                let (sender, mailbox) = (stored.from, stored.to);
                hops.push(MessageHop { sender, mailbox, revision: change.revision, at_ms: change.at_ms });
            }
        } else if let Some(record) = change.old.filter(|_| position == 0) {
            let explanation = format!("it was acknowledged or deleted by {}", change.principal);
            let fate = fate_of(key, &MessageRecord::read(view, key, &record)?, "deleted", explanation);
            deletion = Some((change.revision, MessageFate { at_ms: change.at_ms, ..fate }));
        }
    }
    hops.truncate(MAX_HOPS);
    hops.reverse();
    Ok(deletion)
}

fn fate_of(key: &Key, message: &MessageRecord, state: &str, explanation: String) -> MessageFate {
    MessageFate {
        id: String::from_utf8_lossy(&key.user_bytes()).into_owned(),
        mailbox: message.to.clone(),
        state: state.into(),
        explanation,
        sender: message.from.clone(),
        origin: message.origin().into(),
        hops: message.envelope.hops,
        ..MessageFate::default()
    }
}

fn describe_discard(mailbox: &str, reason: &Reason) -> (&'static str, String) {
    let state = match reason.cause() {
        Some(Cause::Dropped) => "dropped",
        Some(Cause::Expired) => "expired",
        Some(Cause::Missed) => "missed",
        None => "purged",
    };
    let explanation = match reason {
        Reason::TimeToLive => "its TTL passed before a consumer acknowledged it".into(),
        Reason::MaxAge(age_ms) => {
            format!("it was older than the max_age of {mailbox}, {:?}", Duration::from_millis(*age_ms))
        }
        Reason::MaxMessages(max) => {
            format!("{mailbox} had more than its max_messages, {max}, and is set to drop the oldest")
        }
        Reason::Purge(principal) => format!("{principal} purged {mailbox}"),
        Reason::Full => format!("{mailbox} was full, or had as many messages as its subscription allows"),
        Reason::DelayOutlastsMaxAge => format!("its delay was longer than the max_age of {mailbox}"),
        Reason::Denied => format!("the subscriber of {mailbox} may no longer read its subject"),
        Reason::Suspended => format!("the node of {mailbox} was removed"),
    };
    (state, explanation)
}

/// The fate of a message that is in a mailbox.
fn whereabouts(view: &View, message: &QueuedMessage, now: Now) -> Result<MessageFate> {
    let stored = MessageRecord::read(view, &message.key, &message.record)?;
    let deliveries = &message.entry.deliveries;
    let remaining = |end_ms| Duration::from_secs(now.until(end_ms).div_ceil(1_000));
    let lease = if deliveries.lease == 0 { None } else { Some(lease::find(view, deliveries.lease, 0)?) };
    let (state, explanation) = match (message.entry.state, ordering::head_before(view, message)?) {
        (State::Dead, _) => {
            ("dead", "it is a dead letter, which stays until it is redriven, deleted or expires".into())
        }
        (State::Claimed { until_ms }, _) if now.until(until_ms) > 0 && !matches!(lease, Some(None)) => {
            let holder = match (deliveries.consumer.as_str(), lease.flatten()) {
                ("", None) => "a consumer".into(),
                (consumer, None) => consumer.into(),
                (_, Some(lease)) => format!("{} with lease {}", lease.principal, deliveries.lease),
            };
            ("claimed", format!("{holder} has claimed it for another {:?}", remaining(until_ms)))
        }
        (State::Delayed { until_ms }, _) if now.until(until_ms) > 0 => {
            ("delayed", format!("it is delayed for another {:?}", remaining(until_ms)))
        }
        (State::Parked, _) => ("parked", why_parked(view, &stored)?),
        (_, Some(head)) => {
            let head = QueuedMessage::at(view, &head)?;
            ("blocked", format!("{} in {} has the same ordering key, and comes first", head.id(), head.entry.mailbox))
        }
        (_, None) => ("waiting", why_waiting(view, &stored)?),
    };
    Ok(MessageFate {
        at_ms: message.record.updated_at_ms,
        delivery_count: deliveries.count,
        last_error: deliveries.reason.clone(),
        ..fate_of(&message.key, &stored, state, explanation)
    })
}

fn is_present(view: &View, node_id: &str) -> Result<bool> {
    Ok(view.record(&PRESENCES.key(node_id.as_bytes()))?.is_some())
}

fn why_parked(view: &View, MessageRecord { to, envelope, .. }: &MessageRecord) -> Result<String> {
    Ok(match owners::destination(view, to, &envelope.destination)? {
        Some(Member::Node(node)) if is_present(view, &node.node_id)? => {
            format!("no path of present nodes that forward leads to {}", node.name)
        }
        Some(Member::Node(node)) => format!("its destination {} is not present", node.name),
        Some(Member::Removed(_)) | None => format!("its destination {} was removed", envelope.destination),
    })
}

fn why_waiting(view: &View, MessageRecord { to, envelope, .. }: &MessageRecord) -> Result<String> {
    Ok(match owners::at(view, to)? {
        Some(node) if !is_present(view, &node.node_id)? => format!("the node {} is not present", node.name),
        Some(node) if routing::is_for_another_node(view, to, &envelope.destination)? => {
            let destination = owners::destination_name(view, to, envelope.destination.clone())?;
            format!("the node {} has yet to forward it towards {destination}", node.name)
        }
        None if Tombstone::at(view, to)?.is_some() => format!("the node {to} was removed"),
        Some(_) | None => "no consumer has received it yet".into(),
    })
}
