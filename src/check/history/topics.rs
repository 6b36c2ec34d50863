//! Checks topics and ordering keys. Numbered packets are published, each with a key, while mailboxes subscribe, consume
//! and unsubscribe.
//!
//! * *Fan-out*: a mailbox gets a packet if and only if it is subscribed at the revision of the publication, and then as one message
//!   at that position.
//! * *Order per key*: a message is not delivered before every earlier one with its key may have been acknowledged.
//! * *Progress*: once the faults are over, consumers can empty every mailbox.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

/// A message in a mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Delivered {
    pub id: String,
    pub packet: u64,
    pub key: String,
    pub position: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    /// Each mailbox subscribes once, and unsubscribes at most once.
    Subscribe {
        mailbox: u64,
    },
    Unsubscribe {
        mailbox: u64,
    },
    Publish {
        packet: u64,
    },
    Receive {
        mailbox: u64,
    },
    Ack {
        mailbox: u64,
        packets: Vec<u64>,
    },
    /// Counts the messages in a mailbox, after consumers have drained it as far as they can.
    Count {
        mailbox: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Done { revision: u64 },
    Received(Vec<Delivered>),
    Left(u64),
}

type Op = Operation<Call, Reply>;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mailboxes = history.iter().filter_map(|operation| match operation.call {
        Call::Subscribe { mailbox } => Some(mailbox),
        _ => None,
    });
    for mailbox in mailboxes.collect::<BTreeSet<_>>() {
        let left = history.iter().rev().find_map(|operation| match operation.reply() {
            Some(Reply::Left(left)) if operation.call == (Call::Count { mailbox }) => Some(*left),
            _ => None,
        });
        match left {
            None => return Verdict::Unknown(format!("the mailbox {mailbox} was never emptied")),
            Some(0) => check_fan_out(history, mailbox, &mut problems),
            Some(left) => problems.add(|| format!("{left} messages in the mailbox {mailbox} are never delivered")),
        }
        check_order(history, mailbox, &mut problems);
    }
    problems.verdict()
}

/// The deliveries from a mailbox, each with the call that got it.
fn deliveries(history: &[Op], mailbox: u64) -> impl Iterator<Item = (&Op, &Delivered)> {
    let receives = history.iter().filter(move |operation| operation.call == Call::Receive { mailbox });
    receives.flat_map(|operation| {
        let delivered = match operation.reply() {
            Some(Reply::Received(delivered)) => delivered.as_slice(),
            _ => &[],
        };
        delivered.iter().map(move |delivery| (operation, delivery))
    })
}

/// When a call took effect.
#[derive(Clone, Copy)]
enum Effect {
    Never,
    At(u64),
    Unknown,
}

impl Effect {
    fn of(operation: Option<&Op>) -> Self {
        match operation.filter(|operation| operation.may_have_applied()).map(Op::reply) {
            None => Self::Never,
            Some(Some(Reply::Done { revision })) => Self::At(*revision),
            Some(_) => Self::Unknown,
        }
    }

    /// Whether the call took effect at or before `revision`; `None` if that is unknown.
    fn took_effect_by(self, revision: u64) -> Option<bool> {
        match self {
            Self::Never => Some(false),
            Self::At(applied_at) => Some(applied_at <= revision),
            Self::Unknown => None,
        }
    }
}

fn check_fan_out(history: &[Op], mailbox: u64, problems: &mut Problems) {
    let effect_of = |call: Call| Effect::of(history.iter().find(|operation| operation.call == call));
    let subscribed = effect_of(Call::Subscribe { mailbox });
    let unsubscribed = effect_of(Call::Unsubscribe { mailbox });
    let mut messages: BTreeMap<u64, BTreeSet<(u64, &str)>> = BTreeMap::new();
    for (_, Delivered { id, packet, position, .. }) in deliveries(history, mailbox) {
        messages.entry(*packet).or_default().insert((*position, id));
    }
    for operation in history {
        let Call::Publish { packet } = operation.call else { continue };
        let arrivals = messages.remove(&packet).unwrap_or_default();
        let mut problem =
            |description: &str| problems.add(|| format!("packet {packet} {description} the mailbox {mailbox}"));
        if arrivals.len() > 1 {
            problem("arrived more than once in");
        }
        let position = arrivals.first().map(|(position, _)| *position);
        match (Effect::of(Some(operation)), position) {
            (Effect::Never, Some(_)) => problem("was never published, but reached"),
            (Effect::At(revision), Some(position)) if position != revision => problem("has a wrong position in"),
            (Effect::At(revision), None)
                if subscribed.took_effect_by(revision) == Some(true)
                    && unsubscribed.took_effect_by(revision) == Some(false) =>
            {
                problem("was published during the subscription, but did not reach");
            }
            (_, Some(position))
                if subscribed.took_effect_by(position) == Some(false)
                    || unsubscribed.took_effect_by(position) == Some(true) =>
            {
                problem("was published outside of the subscription, but reached");
            }
            _ => {}
        }
    }
    for packet in messages.keys() {
        problems.add(|| format!("packet {packet} was never published, but reached the mailbox {mailbox}"));
    }
}

fn check_order(history: &[Op], mailbox: u64, problems: &mut Problems) {
    let mut first_acks = BTreeMap::new();
    for operation in history.iter().filter(|operation| operation.may_have_applied()) {
        if let Call::Ack { mailbox: acked_mailbox, packets } = &operation.call
            && *acked_mailbox == mailbox
        {
            for packet in packets {
                first_acks.entry(*packet).or_insert(operation.start);
            }
        }
    }
    let mut by_key: BTreeMap<&str, BTreeMap<u64, u64>> = BTreeMap::new();
    for (_, Delivered { packet, key, position, .. }) in deliveries(history, mailbox) {
        by_key.entry(key).or_default().insert(*position, *packet);
    }
    for (receive, Delivered { packet, key, position, .. }) in deliveries(history, mailbox) {
        let is_unacknowledged = |earlier: &&u64| first_acks.get(*earlier).is_none_or(|start| *start > receive.end);
        if let Some(earlier) = by_key[key.as_str()].range(..position).map(|(_, packet)| packet).find(is_unacknowledged)
        {
            problems.add(|| {
                format!(
                    "{} got packet {packet} before {earlier}, which has its key, was acknowledged",
                    describe_timing(receive)
                )
            });
        }
    }
}
