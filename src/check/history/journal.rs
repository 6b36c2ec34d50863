//! Checks a journal that is stored three ways at once: in the log of a group, as messages, and in a state value with
//! the last number. Each append, each removal of old items and each read is one transaction over all three. So every
//! read must show the same items in the log and in the messages, without a gap, up to the number in the state value.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    /// Appends a value that is unique to this call.
    Append(u64),
    Read,
}

/// Numbers with their values, in order.
pub type Items = Vec<(u64, u64)>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Appended { number: u64, revision: u64 },
    Read { revision: u64, last: u64, log: Items, messages: Items },
}

type Op = Operation<Call, Reply>;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut values_by_number = BTreeMap::new();
    for operation in history {
        match (&operation.call, operation.reply()) {
            (Call::Append(value), Some(Reply::Appended { number, .. })) => {
                check_same_value(&mut values_by_number, *number, *value, operation, &mut problems);
            }
            (Call::Read, Some(Reply::Read { last, log, messages, .. })) => {
                check_atomic(operation, *last, log, messages, &mut problems);
                for (number, value) in log {
                    check_same_value(&mut values_by_number, *number, *value, operation, &mut problems);
                }
            }
            _ => {}
        }
    }
    check_origins(history, &values_by_number, &mut problems);
    check_revisions(history, &mut problems);
    problems.verdict()
}

/// Checks that a number always has the same value.
fn check_same_value(
    values_by_number: &mut BTreeMap<u64, u64>,
    number: u64,
    value: u64,
    operation: &Op,
    problems: &mut Problems,
) {
    let first = *values_by_number.entry(number).or_insert(value);
    if first != value {
        problems.add(|| format!("number {number} is {first} and {value}, {}", describe_timing(operation)));
    }
}

/// Checks that the log, the messages and the state value agree within one read.
fn check_atomic(operation: &Op, last: u64, log: &Items, messages: &Items, problems: &mut Problems) {
    if log != messages {
        problems
            .add(|| format!("half a transaction: log {log:?}, messages {messages:?}, {}", describe_timing(operation)));
    }
    if log.windows(2).any(|pair| pair[0].0 + 1 != pair[1].0) {
        problems.add(|| format!("gap: {log:?}, {}", describe_timing(operation)));
    }
    if log.last().map_or(0, |(number, _)| *number) != last {
        problems
            .add(|| format!("half a transaction: the last is {last}, the log {log:?}, {}", describe_timing(operation)));
    }
}

/// Checks that each value was appended by a call, and only once.
fn check_origins(history: &[Op], values_by_number: &BTreeMap<u64, u64>, problems: &mut Problems) {
    let appended = history.iter().filter(|operation| operation.may_have_applied());
    let appended: BTreeSet<u64> = appended
        .filter_map(|operation| match operation.call {
            Call::Append(value) => Some(value),
            Call::Read => None,
        })
        .collect();
    let mut seen = BTreeMap::new();
    for (number, value) in values_by_number {
        if !appended.contains(value) {
            problems.add(|| format!("nobody appended {value}, which is number {number}"));
        }
        if let Some(other) = seen.insert(value, number) {
            problems.add(|| format!("{value} is number {other} and {number}"));
        }
    }
}

/// Checks that a read shows exactly the appends up to its revision, and all that were acknowledged before it began.
fn check_revisions(history: &[Op], problems: &mut Problems) {
    let appends = || {
        history.iter().filter_map(|operation| match operation.reply() {
            Some(Reply::Appended { number, revision }) => Some((operation, *number, *revision)),
            _ => None,
        })
    };
    for read in history {
        let Some(Reply::Read { revision: read_revision, last, .. }) = read.reply() else { continue };
        for (append, number, revision) in appends() {
            if (number <= *last) != (revision <= *read_revision) {
                problems.add(|| {
                    format!(
                        "number {number} came at {revision}, but {last} is the last at {read_revision}, {}",
                        describe_timing(read)
                    )
                });
            }
            if append.latest() < read.earliest() && number > *last {
                problems.add(|| {
                    format!("stale: number {number}, {}, is not in {}", describe_timing(append), describe_timing(read))
                });
            }
        }
    }
}
