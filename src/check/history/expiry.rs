//! Checks sessions that are kept alive or abandoned: none expires before its TTL has elapsed, and none comes back to life.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Open,
    Keep { session: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Opened { session: u64, ttl_ms: u64 },
    Kept,
    Expired,
}

type Op = Operation<Call, Reply>;

/// Log time counts whole milliseconds, so a lifetime may appear shorter by one.
const RESOLUTION_NS: u64 = 1_000_000;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut ttl_ms = BTreeMap::new();
    // The calls that kept each session alive, and those that found it expired.
    let mut keep_alives: BTreeMap<u64, Vec<&Op>> = BTreeMap::new();
    let mut ends: BTreeMap<u64, Vec<&Op>> = BTreeMap::new();
    for operation in history {
        match (operation.call, operation.reply().copied()) {
            (_, Some(Reply::Opened { session, ttl_ms: lifetime_ms })) => {
                ttl_ms.insert(session, lifetime_ms);
                keep_alives.entry(session).or_default().push(operation);
            }
            (Call::Keep { session }, Some(Reply::Kept)) => keep_alives.entry(session).or_default().push(operation),
            (Call::Keep { session }, Some(Reply::Expired)) => ends.entry(session).or_default().push(operation),
            _ => {}
        }
    }
    for (session, ends) in &ends {
        let Some(lifetime_ms) = ttl_ms.get(session) else {
            problems.add(|| format!("session {session} ended, and was never opened, {}", describe_timing(ends[0])));
            continue;
        };
        for keep_alive in &keep_alives[session] {
            for end in ends {
                let needed_ns = (lifetime_ms * 1_000_000).saturating_sub(RESOLUTION_NS);
                if keep_alive.end.order < end.start.order && end.end.ns - keep_alive.start.ns < needed_ns {
                    problems.add(|| {
                        let callers = format!("kept {}, ended {}", describe_timing(keep_alive), describe_timing(end));
                        format!("session {session} ended before its {lifetime_ms} ms were over: {callers}")
                    });
                }
                if end.end.order < keep_alive.start.order {
                    let callers = format!("ended {}, kept {}", describe_timing(end), describe_timing(keep_alive));
                    problems.add(|| format!("session {session} lived again after its end: {callers}"));
                }
            }
        }
    }
    problems.verdict()
}
