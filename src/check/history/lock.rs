//! Checks locks with fencing tokens: each token belongs to one holder, tokens grow from holder to holder, and after a write under
//! one token no write succeeds under an older one.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Acquire {
        lock: u64,
    },
    /// Writes a number that is unique to this call, under a token.
    Write {
        lock: u64,
        token: u64,
        number: u64,
    },
    Read {
        lock: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Acquired {
        token: u64,
    },
    Written {
        revision: u64,
    },
    /// The write was refused: the lock is held with the token `newest`, or by nobody (0).
    Fenced {
        newest: u64,
    },
    /// The number that is stored, the token under which it was written, and the revision that wrote it.
    Found {
        token: u64,
        number: u64,
        revision: u64,
    },
    Nothing,
}

type Op = Operation<Call, Reply>;

/// Evidence that a number was written under a token at some revision.
struct Evidence<'a> {
    token: u64,
    number: u64,
    of: &'a Op,
}

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut acquired = BTreeMap::<u64, Vec<(u64, &Op)>>::new();
    let mut written = BTreeMap::<u64, BTreeMap<u64, Vec<Evidence<'_>>>>::new();
    // Writes that certainly did not happen.
    let mut refused = BTreeMap::new();
    for operation in history {
        if let Call::Write { number, .. } = operation.call
            && (!operation.may_have_applied() || matches!(operation.reply(), Some(Reply::Fenced { .. })))
        {
            refused.insert(number, operation);
        }
    }
    for operation in history {
        let mut add_evidence = |lock, revision, token, number| {
            let observed = written.entry(lock).or_default().entry(revision).or_default();
            observed.push(Evidence { token, number, of: operation });
        };
        match (operation.call, operation.reply().copied()) {
            (Call::Acquire { lock }, Some(Reply::Acquired { token })) => {
                acquired.entry(lock).or_default().push((token, operation));
            }
            (Call::Write { lock, token, number }, Some(Reply::Written { revision })) => {
                add_evidence(lock, revision, token, number);
            }
            (Call::Write { token, .. }, Some(Reply::Fenced { newest })) if newest > 0 && newest <= token => {
                problems.add(|| format!("token {token} was refused for {newest}, {}", describe_timing(operation)));
            }
            (Call::Read { lock }, Some(Reply::Found { token, number, revision })) => {
                add_evidence(lock, revision, token, number);
                if let Some(refused) = refused.get(&number) {
                    let callers = format!("refused {}, read {}", describe_timing(refused), describe_timing(operation));
                    problems.add(|| format!("number {number} was written though it was refused: {callers}"));
                }
            }
            _ => {}
        }
    }
    for (lock, mut holders) in acquired {
        holders.sort_by_key(|(token, _)| *token);
        for pair in holders.windows(2) {
            let [(before, earlier), (after, later)] = pair else { continue };
            if before == after {
                problems.add(|| {
                    format!(
                        "lock {lock}: token {before} {}, and again {}",
                        describe_timing(earlier),
                        describe_timing(later)
                    )
                });
            }
            if later.end.order < earlier.start.order {
                let callers = format!("{before} {}, {after} {}", describe_timing(earlier), describe_timing(later));
                problems.add(|| format!("lock {lock}: a token is smaller than an earlier one: {callers}"));
            }
        }
    }
    for (lock, revisions) in written {
        let mut last: Option<&Evidence<'_>> = None;
        for (revision, observed) in &revisions {
            for evidence in observed {
                if let Some(last) = last.filter(|last| last.token > evidence.token) {
                    let callers = format!(
                        "{} {}, {} {}",
                        last.token,
                        describe_timing(last.of),
                        evidence.token,
                        describe_timing(evidence.of)
                    );
                    problems
                        .add(|| format!("lock {lock}: written under an older token at revision {revision}: {callers}"));
                }
                if observed.iter().any(|other| (other.token, other.number) != (evidence.token, evidence.number)) {
                    problems.add(|| {
                        format!(
                            "lock {lock}: revision {revision} shows several things, {}",
                            describe_timing(evidence.of)
                        )
                    });
                }
            }
            last = observed.first();
        }
    }
    problems.verdict()
}
