//! Checks writes that are retried: each is attempted several times under one sequence number of a session, at several nodes, also
//! concurrently and after a change of leader. Each must be executed once, and every attempt that succeeds must get the same
//! response.
//!
//! Every write increments the version of its key, so the version tells how many were executed.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    /// An attempt at the write with this sequence number. Each session writes to a key of its own.
    Attempt { session: u64, sequence: u64 },
    /// Reads the key of the session.
    Read { session: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Written {
        revision: u64,
    },
    /// Version of the key, and the revision that last wrote it; both 0 if the key does not exist.
    Read {
        version: u64,
        revision: u64,
    },
}

type Op = Operation<Call, Reply>;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut replies: BTreeMap<(u64, u64), (u64, &Op)> = BTreeMap::new();
    let mut revisions: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for operation in history {
        let (Call::Attempt { session, sequence }, Some(Reply::Written { revision })) =
            (&operation.call, operation.reply())
        else {
            continue;
        };
        let (first, other) = *replies.entry((*session, *sequence)).or_insert((*revision, operation));
        if first != *revision {
            problems.add(|| {
                let callers = format!("{} and {}", describe_timing(other), describe_timing(operation));
                format!(
                    "executed twice: {sequence} of session {session} at revisions {first} and {revision}, {callers}"
                )
            });
        }
        let owner = *revisions.entry(*revision).or_insert((*session, *sequence));
        if owner != (*session, *sequence) {
            problems.add(|| format!("revision {revision} is of {owner:?} and of {:?}", (session, sequence)));
        }
    }
    for operation in history {
        if let (Call::Read { session }, Some(Reply::Read { version, .. })) = (&operation.call, operation.reply()) {
            let attempts = |predicate: &dyn Fn(&Op) -> bool| {
                let attempts_of_session = history.iter().filter(|attempt| predicate(attempt));
                let sequences: BTreeSet<u64> = attempts_of_session
                    .filter_map(|attempt| match attempt.call {
                        Call::Attempt { session: attempt_session, sequence } if attempt_session == *session => {
                            Some(sequence)
                        }
                        _ => None,
                    })
                    .collect();
                sequences.len() as u64
            };
            let min = attempts(&|attempt| attempt.is_ok() && attempt.latest() < operation.earliest());
            let max = attempts(&|attempt| attempt.may_have_applied() && attempt.earliest() < operation.latest());
            if !(min..=max).contains(version) {
                problems.add(|| {
                    let allowed = format!("from {min} to {max}");
                    format!("session {session} wrote {version} times, not {allowed}, {}", describe_timing(operation))
                });
            }
        }
    }
    problems.verdict()
}
