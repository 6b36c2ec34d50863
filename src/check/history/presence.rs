//! Checks presence. A token is the revision of its join, so revisions alone determine when each presence must have
//! ended: at the next join of its node, or when it left. From then on no write succeeds under its token, its lease is
//! not renewed, and no graph shows the presence or its link report. Nor may a graph show a presence before it began.
//!
//! That a lease does not expire early is checked by [`lease`](super::lease).

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Join {
        node: u64,
    },
    /// A fenced write, or a link report that is stored.
    Write {
        node: u64,
        token: u64,
    },
    Renew {
        node: u64,
        token: u64,
    },
    Leave {
        node: u64,
        token: u64,
    },
    /// Observes a node in a graph, either freshly read or a local copy.
    Observe {
        node: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Joined {
        token: u64,
    },
    Written {
        revision: u64,
    },
    /// The write was refused: the node is present with the token `newest`, or not at all (0).
    Fenced {
        newest: u64,
    },
    Renewed,
    Left {
        revision: u64,
    },
    /// The lease no longer exists.
    Gone,
    /// The token with which the node is present, and the low 32 bits of the token under which its link was reported.
    Observed {
        revision: u64,
        token: Option<u64>,
        reported_by: Option<u32>,
    },
}

type Op = Operation<Call, Reply>;

/// The calls that are known to have ended presences of one node.
#[derive(Default)]
struct Ends<'a> {
    /// The successful joins, by token.
    joins: BTreeMap<u64, &'a Op>,
    /// The successful leaves with their revisions, by token.
    leaves: BTreeMap<u64, (u64, &'a Op)>,
}

impl Ends<'_> {
    /// The calls that show that the presence with this token has ended, each with its revision.
    fn of(&self, token: u64) -> impl Iterator<Item = (u64, &Op)> {
        let later_joins = self.joins.range(token + 1..).map(|(revision, join)| (*revision, *join));
        self.leaves.get(&token).copied().into_iter().chain(later_joins)
    }
}

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut ends = BTreeMap::<u64, Ends<'_>>::new();
    for operation in history {
        match (operation.call, operation.reply().copied()) {
            (Call::Join { node }, Some(Reply::Joined { token })) => {
                if let Some(other) = ends.entry(node).or_default().joins.insert(token, operation) {
                    problems.add(|| {
                        format!(
                            "token {token} was given {}, and {}",
                            describe_timing(other),
                            describe_timing(operation)
                        )
                    });
                }
            }
            (Call::Leave { node, token }, Some(Reply::Left { revision })) => {
                ends.entry(node).or_default().leaves.insert(token, (revision, operation));
            }
            _ => {}
        }
    }
    for operation in history {
        let (Call::Join { node }
        | Call::Write { node, .. }
        | Call::Renew { node, .. }
        | Call::Leave { node, .. }
        | Call::Observe { node }) = operation.call;
        if let Some(problem) = contradiction(ends.entry(node).or_default(), operation) {
            problems.add(|| format!("node {node}: {problem}, {}", describe_timing(operation)));
        }
    }
    problems.verdict()
}

fn contradiction(ends: &Ends<'_>, operation: &Op) -> Option<String> {
    let ended_by = |token, revision, description: &str| {
        let (at, end) = ends.of(token).find(|(at, _)| *at <= revision)?;
        Some(format!(
            "token {token} ended at revision {at} ({}), and {description} at {revision}",
            describe_timing(end)
        ))
    };
    let ended_before = |token, description: &str| {
        let (at, end) = ends.of(token).find(|(_, end)| end.end.order < operation.start.order)?;
        Some(format!("token {token} ended at revision {at} ({}), and {description} afterwards", describe_timing(end)))
    };
    match (operation.call, *operation.reply()?) {
        (Call::Join { .. }, Reply::Joined { token }) => ended_before(token, "was given"),
        (Call::Write { token, .. }, Reply::Written { revision }) => ended_by(token, revision, "wrote"),
        (Call::Write { token, .. }, Reply::Fenced { newest }) if newest > 0 && newest <= token => {
            Some(format!("token {token} was refused for {newest}"))
        }
        (Call::Renew { token, .. }, Reply::Renewed) => ended_before(token, "its lease was renewed"),
        (Call::Leave { token, .. }, Reply::Left { revision }) => ended_by(token, revision - 1, "still had its lease"),
        (_, Reply::Observed { token, reported_by: Some(reporter), .. }) if token.map(low_bits) != Some(reporter) => {
            Some(format!("the report of token {reporter} is shown with the presence {token:?}"))
        }
        (_, Reply::Observed { revision, token: Some(token), .. }) if token > revision => {
            Some(format!("token {token} is shown at the earlier revision {revision}"))
        }
        (_, Reply::Observed { revision, token: Some(token), .. }) => ended_by(token, revision, "is shown"),
        _ => None,
    }
}

/// The low 32 bits of a token, which fit into the latency field of a link report.
pub fn low_bits(token: u64) -> u32 {
    token as u32
}
