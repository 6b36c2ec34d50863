//! Checks historical reads and resumed watches: until a revision is compacted, it must show the same values as when it
//! was current.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Outcome, Verdict};

/// The value of each key.
pub type Values = BTreeMap<String, String>;

#[derive(Clone, Debug, Serialize)]
pub enum Call {
    Write,
    Compact(u64),
    ReadPresent,
    /// A read of this revision, or a watch after it.
    Recall(u64),
}

#[derive(Clone, Debug, Serialize)]
pub enum Reply {
    Done,
    State {
        revision: u64,
        values: Values,
    },
    TooOld,
    /// The previous value in a watch event did not match the key's last known value.
    Gap {
        revision: u64,
    },
}

pub fn check(history: &[Operation<Call, Reply>]) -> Verdict {
    let compactions = history.iter().filter_map(|operation| match operation.call {
        Call::Compact(revision) => Some((operation.start, revision)),
        _ => None,
    });
    let compactions: Vec<_> = compactions.collect();
    let mut states = BTreeMap::new();
    for operation in history {
        let Outcome::Ok(reply) = &operation.outcome else { continue };
        match (&operation.call, reply) {
            (call, Reply::State { revision, values }) => {
                let first = *states.entry(*revision).or_insert(values);
                if first != values {
                    return Verdict::Invalid(format!(
                        "revision {revision} was {first:?}, but {call:?} shows {values:?}"
                    ));
                }
            }
            (Call::Recall(revision), Reply::TooOld)
                if !compactions.iter().any(|(started, until)| until > revision && *started <= operation.end) =>
            {
                return Verdict::Invalid(format!("revision {revision} is gone, although nobody has compacted it"));
            }
            (call, Reply::Gap { revision }) => {
                return Verdict::Invalid(format!(
                    "{call:?} has missed or repeated a change before revision {revision}"
                ));
            }
            _ => {}
        }
    }
    Verdict::Valid
}
