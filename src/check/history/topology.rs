//! Checks the history that the store keeps of topology changes. Each change has a unique reason. Every acknowledged change is in
//! the history once, at its revision; no refused change is; and each change of an item follows from the previous one.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Outcome, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    /// A change with this reason, which is unique.
    Change { reason: String },
    /// Reads the whole history and the topology.
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Changed {
        revision: u64,
    },
    /// Revisions and reasons, in order; and a contradiction within what was read, if there is one.
    Read {
        changes: Vec<(u64, String)>,
        problem: Option<String>,
    },
}

type Op = Operation<Call, Reply>;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let changes: BTreeMap<&str, &Op> = history
        .iter()
        .filter_map(|operation| match &operation.call {
            Call::Change { reason } => Some((reason.as_str(), operation)),
            Call::Read => None,
        })
        .collect();
    for read in history {
        let Some(Reply::Read { changes: recorded, problem }) = read.reply() else { continue };
        if let Some(problem) = problem {
            problems.add(|| format!("{problem}, {}", describe_timing(read)));
        }
        let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
        for (revision, reason) in recorded {
            if let Some(first) = seen.insert(reason, *revision) {
                problems.add(|| {
                    format!("{reason:?} was done twice, at revisions {first} and {revision}, {}", describe_timing(read))
                });
            }
            match changes.get(reason.as_str()).map(|change| (&change.outcome, *change)) {
                Some((Outcome::Failed, change)) => {
                    problems.add(|| format!("{reason:?} was refused ({}), and is there", describe_timing(change)));
                }
                Some((Outcome::Ok(Reply::Changed { revision: reported }), change)) if reported != revision => {
                    problems.add(|| {
                        format!("{reason:?} is at revision {revision}, not {reported}, {}", describe_timing(change))
                    });
                }
                _ => {}
            }
        }
        for (reason, change) in &changes {
            if change.is_ok() && change.end.order < read.start.order && !seen.contains_key(reason) {
                problems.add(|| {
                    format!("{reason:?} is lost: {}, not there {}", describe_timing(change), describe_timing(read))
                });
            }
        }
    }
    problems.verdict()
}
