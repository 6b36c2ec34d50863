//! Checks mailboxes. Numbered packets are sent to a first mailbox, forwarded from there to a last one, and
//! acknowledged.
//!
//! * *None lost*: a packet that was sent is acknowledged in the last mailbox, or is still in one of the mailboxes.
//! * *Exactly one hop*: the last mailbox gets at most one message for a packet, and then the first no longer has it.
//! * *Exclusive claims*: each delivery of a message has its own delivery count, and only the last delivery can be
//!   acknowledged.
//! * *Order*: a message's position is the revision that sent it. A response is in that order, and no first delivery overtakes a
//!   waiting message, unless another consumer was about to claim it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

/// A receive that took longer may have been attempted several times, in nanoseconds.
const ONE_ATTEMPT_NS: u64 = 400_000_000;
/// How long a node may still work on a receive that its client has abandoned, in nanoseconds.
const ABANDONED_NS: u64 = 10_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Stage {
    First,
    Last,
}

/// A message in a mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Letter {
    pub stage: Stage,
    pub packet: u64,
    pub position: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Delivered {
    pub letter: Letter,
    pub count: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Send {
        packet: u64,
    },
    Receive(Stage),
    /// Acknowledges a message. In the first mailbox this also forwards its packet.
    Ack(Delivered),
    Nack(Delivered),
    /// Lists both mailboxes, after all other calls.
    List,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Done { revision: u64 },
    Received(Vec<Delivered>),
    Remaining(Vec<Letter>),
}

type Op = Operation<Call, Reply>;

pub fn check(history: &[Op]) -> Verdict {
    let Some(remaining) = history.iter().rev().find_map(|operation| match operation.reply() {
        Some(Reply::Remaining(letters)) => Some(letters),
        _ => None,
    }) else {
        return Verdict::Unknown("the mailboxes were never listed".into());
    };
    let mut problems = Problems::default();
    check_claims(history, &mut problems);
    check_packets(history, remaining, &mut problems);
    for stage in [Stage::First, Stage::Last] {
        check_order(history, stage, &mut problems);
    }
    problems.verdict()
}

fn delivered(operation: &Op) -> &[Delivered] {
    match operation.reply() {
        Some(Reply::Received(deliveries)) => deliveries,
        _ => &[],
    }
}

fn check_claims(history: &[Op], problems: &mut Problems) {
    let mut counts: BTreeMap<(Stage, u64), BTreeSet<u32>> = BTreeMap::new();
    for operation in history {
        for delivery @ Delivered { letter, count } in delivered(operation) {
            if !counts.entry((letter.stage, letter.packet)).or_default().insert(*count) {
                problems
                    .add(|| format!("held by two: {delivery:?}, the second time by {}", describe_timing(operation)));
            }
        }
    }
    let mut acknowledged = BTreeSet::new();
    for operation in history.iter().filter(|operation| operation.is_ok()) {
        let Call::Ack(delivery @ Delivered { letter, count }) = &operation.call else { continue };
        let last = counts.get(&(letter.stage, letter.packet)).and_then(BTreeSet::last);
        if last != Some(count) || !acknowledged.insert((letter.stage, letter.packet)) {
            problems.add(|| {
                format!("{} acknowledged {delivery:?}, whose last delivery is {last:?}", describe_timing(operation))
            });
        }
    }
}

/// What is known of the message of a packet in one mailbox.
#[derive(Default)]
struct PacketState {
    /// Whether a call may have delivered it to the mailbox. If one certainly did, `arrived_at` is its revision.
    may_have_arrived: bool,
    arrived_at: Option<u64>,
    /// The positions at which it was seen.
    positions: BTreeSet<u64>,
    may_be_acknowledged: bool,
    is_acknowledged: bool,
    remains: bool,
}

fn check_packets(history: &[Op], remaining: &[Letter], problems: &mut Problems) {
    let mut states: BTreeMap<(u64, Stage), PacketState> = BTreeMap::new();
    for operation in history.iter().filter(|operation| operation.may_have_applied()) {
        let arrival = match &operation.call {
            Call::Send { packet } => Some((*packet, Stage::First)),
            Call::Ack(Delivered { letter, .. }) => {
                let state = states.entry((letter.packet, letter.stage)).or_default();
                state.may_be_acknowledged = true;
                state.is_acknowledged |= operation.is_ok();
                (letter.stage == Stage::First).then_some((letter.packet, Stage::Last))
            }
            _ => None,
        };
        if let Some(arrival) = arrival {
            let state = states.entry(arrival).or_default();
            state.may_have_arrived = true;
            if let Some(Reply::Done { revision }) = operation.reply() {
                state.arrived_at = Some(*revision);
            }
        }
    }
    let seen = history.iter().flat_map(delivered).map(|delivery| &delivery.letter);
    for letter in seen.chain(remaining) {
        states.entry((letter.packet, letter.stage)).or_default().positions.insert(letter.position);
    }
    for letter in remaining {
        states.entry((letter.packet, letter.stage)).or_default().remains = true;
    }
    for ((packet, stage), state) in &states {
        let mut problem =
            |description: &str| problems.add(|| format!("packet {packet} in the mailbox {stage:?} {description}"));
        let was_present = state.arrived_at.is_some() || !state.positions.is_empty();
        let was_forwarded = states.get(&(*packet, Stage::Last)).is_some_and(|last| !last.positions.is_empty());
        let is_settled = if *stage == Stage::First { was_forwarded } else { state.may_be_acknowledged };
        if was_present && !state.may_have_arrived {
            problem("was never sent there");
        }
        if state.positions.len() > 1 {
            problem(&format!("arrived more than once, at {:?}", state.positions));
        }
        if state.arrived_at.is_some_and(|revision| state.positions.iter().any(|position| *position != revision)) {
            problem(&format!("was sent at {:?}, but stands at {:?}", state.arrived_at, state.positions));
        }
        if was_present && !state.remains && !is_settled {
            problem("is lost");
        }
        if state.remains && (state.is_acknowledged || (*stage == Stage::First && was_forwarded)) {
            problem("is still there, although it was acknowledged");
        }
    }
}

fn check_order(history: &[Op], stage: Stage, problems: &mut Problems) {
    let receives: Vec<&Op> = history.iter().filter(|operation| operation.call == Call::Receive(stage)).collect();
    let first_positions = |operation: &Op| -> Vec<u64> {
        delivered(operation).iter().filter(|delivery| delivery.count == 1).map(|first| first.letter.position).collect()
    };
    for (at, receive) in receives.iter().enumerate() {
        if !delivered(receive).is_sorted_by_key(|delivery| delivery.letter.position) {
            problems
                .add(|| format!("{} got messages out of order: {:?}", describe_timing(receive), delivered(receive)));
        }
        let overlaps = |other: &Op| {
            let ended_before =
                other.end < receive.start && (other.is_ok() || other.end.ns + ABANDONED_NS < receive.start.ns);
            other.start < receive.end && !ended_before
        };
        let is_uncontended = receive.end.ns - receive.start.ns < ONE_ATTEMPT_NS
            && !receives.iter().enumerate().any(|(other_at, other)| other_at != at && overlaps(other));
        let Some(highest) = first_positions(receive).pop().filter(|_| is_uncontended) else { continue };
        for later in receives.iter().filter(|later| later.start > receive.end) {
            if let Some(passed) = first_positions(later).first().filter(|position| **position < highest) {
                problems.add(|| format!("{} got position {highest}, and passed {passed}", describe_timing(receive)));
            }
        }
    }
}
