//! Checks outboxes. Each engine sends numbered messages to one inbox, one after the other. The store refuses some of them for good.
//!
//! * *Exactly once*: a valid message that an outbox has accepted arrives once. None arrives that was not sent.
//! * *In order*: the messages of an engine arrive in the order of their numbers.
//! * *Refusals*: an invalid message that an outbox has accepted is handed to its program, and never arrives. No valid one is refused.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Operation, Problems, Verdict};

/// A message in the inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Arrival {
    pub number: u64,
    /// How often it was stored under its id. A repeated send overwrites the message, whereas a repeated publication adds one.
    pub writes: u64,
}

/// The state after all outboxes were emptied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fates {
    /// In the order of the inbox.
    pub arrived: Vec<Arrival>,
    pub refused: BTreeSet<u64>,
}

/// The process of a send identifies its engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Send { number: u64, is_valid: bool },
    ReadFates,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Accepted,
    Fates(Fates),
}

pub fn check(history: &[Operation<Call, Reply>]) -> Verdict {
    let fates = history.iter().rev().find_map(|operation| match operation.reply() {
        Some(Reply::Fates(fates)) => Some(fates),
        _ => None,
    });
    let Some(Fates { arrived, refused }) = fates else { return Verdict::Unknown("the inbox was never read".into()) };
    let mut writes: BTreeMap<u64, u64> = BTreeMap::new();
    for arrival in arrived {
        *writes.entry(arrival.number).or_default() += arrival.writes;
    }
    let mut problems = Problems::default();
    let mut engines = BTreeMap::new();
    for operation in history.iter().filter(|operation| operation.may_have_applied()) {
        let Call::Send { number, is_valid } = operation.call else { continue };
        engines.insert(number, operation.process);
        let problem = match (writes.get(&number).copied().unwrap_or(0), refused.contains(&number)) {
            (2.., _) => "has arrived more than once",
            (1, _) if !is_valid => "is invalid, but has arrived",
            (_, true) if is_valid => "is valid, but was handed back as refused",
            (0, false) if operation.is_ok() => "is lost: it has neither arrived nor been handed back",
            _ => continue,
        };
        problems.add(|| format!("message {number} {problem}"));
    }
    let mut latest = BTreeMap::new();
    for Arrival { number, .. } in arrived {
        let Some(engine) = engines.get(number) else {
            problems.add(|| format!("message {number} has arrived, but was never accepted"));
            continue;
        };
        if let Some(previous) = latest.insert(engine, number).filter(|previous| *previous > number) {
            problems.add(|| format!("message {number} has arrived after {previous}, which its engine sent later"));
        }
    }
    problems.verdict()
}
