//! Checks leases with attached keys. The keys disappear atomically with their lease, never before its TTL has elapsed
//! unless it is revoked, and neither the lease nor its keys reappear.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

/// How many keys are attached to each lease, in one transaction.
pub const KEYS: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Grant,
    Attach {
        lease: u64,
    },
    Keep {
        lease: u64,
    },
    Revoke {
        lease: u64,
    },
    /// Counts the keys of the lease, at one revision.
    Look {
        lease: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Granted {
        lease: u64,
        ttl_ms: u64,
    },
    Attached,
    Kept,
    Revoked,
    KeyCount {
        keys: u64,
    },
    /// There is no such lease.
    Gone,
}

type Op = Operation<Call, Reply>;

/// Log time counts whole milliseconds, so a lifetime may appear shorter by one.
const RESOLUTION_NS: u64 = 1_000_000;

/// The evidence about one lease.
#[derive(Default)]
struct Evidence<'a> {
    ttl_ms: Option<u64>,
    /// Calls that granted or renewed it for its full TTL.
    renewed: Vec<&'a Op>,
    /// Calls that show that it was alive.
    alive: Vec<&'a Op>,
    /// Calls that show that it was gone.
    gone: Vec<&'a Op>,
    /// Calls that may have revoked it.
    revokes: Vec<&'a Op>,
    attached: Option<&'a Op>,
    key_counts: Vec<(&'a Op, u64)>,
}

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut leases = BTreeMap::<u64, Evidence<'_>>::new();
    for operation in history {
        if let Call::Revoke { lease } = operation.call
            && operation.may_have_applied()
        {
            leases.entry(lease).or_default().revokes.push(operation);
        }
        match (operation.call, operation.reply().copied()) {
            (_, Some(Reply::Granted { lease, ttl_ms })) => {
                let evidence = leases.entry(lease).or_default();
                if evidence.ttl_ms.replace(ttl_ms).is_some() {
                    problems.add(|| format!("lease {lease} was granted twice, {}", describe_timing(operation)));
                }
                evidence.renewed.push(operation);
                evidence.alive.push(operation);
            }
            (Call::Attach { lease }, Some(Reply::Attached)) => {
                let evidence = leases.entry(lease).or_default();
                evidence.attached = Some(operation);
                evidence.alive.push(operation);
            }
            (Call::Keep { lease }, Some(Reply::Kept)) => {
                let evidence = leases.entry(lease).or_default();
                evidence.renewed.push(operation);
                evidence.alive.push(operation);
            }
            (Call::Look { lease }, Some(Reply::KeyCount { keys })) => {
                leases.entry(lease).or_default().key_counts.push((operation, keys));
            }
            (Call::Revoke { lease }, Some(Reply::Revoked))
            | (Call::Attach { lease } | Call::Keep { lease } | Call::Revoke { lease }, Some(Reply::Gone)) => {
                leases.entry(lease).or_default().gone.push(operation);
            }
            _ => {}
        }
    }
    for (lease, mut evidence) in leases {
        for (read, keys) in std::mem::take(&mut evidence.key_counts) {
            match keys {
                KEYS => evidence.alive.push(read),
                // No keys may also mean that they were not attached yet.
                0 if evidence.attached.is_some_and(|attached| attached.end.order < read.start.order) => {
                    evidence.gone.push(read)
                }
                0 => {}
                keys => {
                    problems.add(|| format!("lease {lease} had {keys} of its {KEYS} keys, {}", describe_timing(read)))
                }
            }
        }
        check_lease(lease, &evidence, &mut problems);
    }
    problems.verdict()
}

fn check_lease(lease: u64, evidence: &Evidence<'_>, problems: &mut Problems) {
    let ttl_ns = evidence.ttl_ms.unwrap_or(0) * 1_000_000;
    for gone in &evidence.gone {
        for alive in evidence.alive.iter().filter(|alive| gone.end.order < alive.start.order) {
            problems.add(|| {
                format!("lease {lease} was gone {}, and lived {}", describe_timing(gone), describe_timing(alive))
            });
        }
        if evidence.revokes.iter().any(|revoke| revoke.start.order < gone.end.order) {
            continue;
        }
        for renewed in evidence.renewed.iter().filter(|renewed| renewed.end.order < gone.start.order) {
            if gone.end.ns - renewed.start.ns < ttl_ns.saturating_sub(RESOLUTION_NS) {
                let callers = format!("renewed {}, gone {}", describe_timing(renewed), describe_timing(gone));
                problems
                    .add(|| format!("lease {lease} ended before its {} ms were over: {callers}", ttl_ns / 1_000_000));
            }
        }
    }
}
