//! Checks a queue of jobs with unique numbers, each taken once.
//!
//! At most one call may report that it added a number, and an added job stays. At most one call takes a job, and every later read
//! names that taker. A call may report an empty queue only if each job in it may have been taken by then.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    /// Adds a job with this number.
    Add(u64),
    /// Takes any job. The number identifies the taker, and is unique to each call.
    Take(u64),
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Added,
    /// There already is a job with this number.
    Exists,
    /// The number of the job; `None` if there was none to take.
    Taken(Option<u64>),
    /// All jobs, each with its taker.
    Jobs(Vec<(u64, Option<u64>)>),
}

type Op = Operation<Call, Reply>;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut adds: BTreeMap<u64, Vec<&Op>> = BTreeMap::new();
    let mut takes: BTreeMap<u64, &Op> = BTreeMap::new();
    for operation in history.iter().filter(|operation| operation.may_have_applied()) {
        match operation.call {
            Call::Add(number) => adds.entry(number).or_default().push(operation),
            Call::Take(taker) => {
                let other = takes.insert(taker, operation);
                other.inspect(|_| problems.add(|| format!("{taker} took twice: not a history of this kind")));
            }
            Call::Read => {}
        }
    }
    check_adds(&adds, &mut problems);
    // The taker of each job, as far as the replies show.
    let mut takers: BTreeMap<u64, u64> = BTreeMap::new();
    for (taker, take) in &takes {
        if let Some(Reply::Taken(Some(number))) = take.reply() {
            if !adds.contains_key(number) {
                problems.add(|| format!("invented: job {number} was taken, {}", describe_timing(*take)));
            }
            if let Some(other) = takers.insert(*number, *taker) {
                problems.add(|| {
                    format!("doubled: job {number} was taken by {other} and by {taker}, {}", describe_timing(*take))
                });
            }
        }
    }
    for read in history {
        if let Some(Reply::Jobs(jobs)) = read.reply() {
            check_read(read, jobs, &adds, &takes, &mut takers, &mut problems);
        }
    }
    for take in takes.values() {
        if let Some(Reply::Taken(None)) = take.reply() {
            check_empty_take(take, &adds, &takes, &takers, &mut problems);
        }
    }
    problems.verdict()
}

fn check_adds(adds: &BTreeMap<u64, Vec<&Op>>, problems: &mut Problems) {
    for (number, attempts) in adds {
        let added = attempts.iter().filter(|add| add.reply() == Some(&Reply::Added)).count();
        if added > 1 {
            problems.add(|| format!("not unique: {added} calls have added {number}"));
        }
        for add in attempts.iter().filter(|add| add.reply() == Some(&Reply::Exists)) {
            let other = |other: &&&Op| other.reply() != Some(&Reply::Exists) && other.start < add.end;
            if attempts.iter().find(other).is_none() {
                problems.add(|| format!("refused: nobody had added {number}, {}", describe_timing(*add)));
            }
        }
    }
}

fn check_read(
    read: &Op,
    jobs: &[(u64, Option<u64>)],
    adds: &BTreeMap<u64, Vec<&Op>>,
    takes: &BTreeMap<u64, &Op>,
    takers: &mut BTreeMap<u64, u64>,
    problems: &mut Problems,
) {
    let listed: BTreeMap<u64, Option<u64>> = jobs.iter().copied().collect();
    if listed.len() < jobs.len() {
        problems.add(|| format!("not unique: a number is there twice, {}", describe_timing(read)));
    }
    for (number, taker) in &listed {
        if !adds.contains_key(number) {
            problems.add(|| format!("invented: job {number} is there, {}", describe_timing(read)));
        }
        let Some(taker) = taker else { continue };
        let taker_reply = takes.get(taker).map(|take| take.reply());
        match taker_reply {
            None => problems.add(|| format!("invented: {taker} has job {number}, {}", describe_timing(read))),
            Some(Some(reply)) if *reply != Reply::Taken(Some(*number)) => {
                problems.add(|| {
                    format!("wrong: {taker} has job {number}, but was told {reply:?}, {}", describe_timing(read))
                });
            }
            Some(_) => {}
        }
        if let Some(other) = takers.insert(*number, *taker).filter(|other| other != taker) {
            problems
                .add(|| format!("doubled: job {number} was {other}'s, and is {taker}'s, {}", describe_timing(read)));
        }
    }
    for (number, attempts) in adds {
        let added_before_read = |add: &&Op| add.reply() == Some(&Reply::Added) && add.end < read.start;
        if attempts.iter().any(added_before_read) && !listed.contains_key(number) {
            problems.add(|| format!("lost: job {number} is not there, {}", describe_timing(read)));
        }
    }
    for (taker, take) in takes {
        if let Some(Reply::Taken(Some(number))) = take.reply()
            && take.end < read.start
            && listed.get(number) != Some(&Some(*taker))
        {
            problems.add(|| format!("lost: {taker} had taken job {number}, {}", describe_timing(read)));
        }
    }
}

/// Checks a take that found no job: every job that was certainly added before it must possibly have been taken by its
/// end.
fn check_empty_take(
    empty_take: &Op,
    adds: &BTreeMap<u64, Vec<&Op>>,
    takes: &BTreeMap<u64, &Op>,
    takers: &BTreeMap<u64, u64>,
    problems: &mut Problems,
) {
    let has_unknown_take = takes.values().any(|take| take.reply().is_none() && take.start < empty_take.end);
    for (number, attempts) in adds {
        if !attempts.iter().any(|add| add.reply() == Some(&Reply::Added) && add.end < empty_take.start) {
            continue;
        }
        let may_be_taken = match takers.get(number).and_then(|taker| takes.get(taker)) {
            Some(take) => take.start < empty_take.end,
            None => has_unknown_take,
        };
        if !may_be_taken {
            problems.add(|| format!("overlooked: job {number} was there, {}", describe_timing(empty_take)));
        }
    }
}
