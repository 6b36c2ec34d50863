//! Checks services. Callers send numbered jobs to a service, or to its instances with a tag. An instance handles a job with one
//! transaction, which acknowledges it and adds an entry to a ledger. At the end, only a new instance is left to do what remains.
//!
//! * *Exactly once*: an accepted job has one entry. A job whose call has certainly failed has none.
//! * *In order*: jobs with one ordering key are handled in the order in which they were accepted.
//! * *Tags*: a job for a tag is handled by an instance that has it.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Job {
    pub number: u64,
    pub needs_tag: bool,
    /// Only one caller uses a key, and only for jobs with the same `needs_tag`.
    pub key: Option<u64>,
}

/// A job that was handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Entry {
    pub number: u64,
    /// Whether its instance has the tag.
    pub has_tag: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Send(Job),
    Request(Job),
    ReadLedger,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Done,
    /// In the order of their commits.
    Ledger(Vec<Entry>),
}

pub fn check(history: &[Operation<Call, Reply>]) -> Verdict {
    let ledger = history.iter().rev().find_map(|operation| match operation.reply() {
        Some(Reply::Ledger(ledger)) => Some(ledger),
        _ => None,
    });
    let Some(ledger) = ledger else { return Verdict::Unknown("the ledger was never read".into()) };
    let mut jobs = BTreeMap::new();
    for operation in history.iter().filter(|operation| operation.may_have_applied()) {
        if let Call::Send(job) | Call::Request(job) = operation.call {
            jobs.insert(job.number, (job, operation.is_ok()));
        }
    }
    let mut problems = Problems::default();
    let mut latest = BTreeMap::new();
    for Entry { number, has_tag } in ledger {
        let Some((job, is_accepted)) = jobs.remove(number) else {
            problems.add(|| format!("job {number} was handled more often than it was sent"));
            continue;
        };
        if job.needs_tag && !has_tag {
            problems.add(|| format!("job {number} was handled by an instance without its tag"));
        }
        // A send with an unknown outcome can arrive after the next one.
        let key = job.key.filter(|_| is_accepted);
        if let Some(later) = key.and_then(|key| latest.insert(key, number)).filter(|later| *later > number) {
            problems.add(|| format!("job {number} was handled after {later}, which has its key and was sent later"));
        }
    }
    for (number, _) in jobs.iter().filter(|(_, (_, is_accepted))| *is_accepted) {
        problems.add(|| format!("job {number} is lost or stranded: an idle instance does not get it"));
    }
    problems.verdict()
}
