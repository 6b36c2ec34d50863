//! Checks a counter that only grows: each value read lies between the sum acknowledged before the read and the sum attempted
//! until its end, and reads never go backwards.

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Add(u64),
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    /// The value after the addition, if the store returns it.
    Added(Option<u64>),
    Read(u64),
}

type Op = Operation<Call, Reply>;

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut reads = Vec::<(&Op, u64)>::new();
    let mut additions = Vec::<(&Op, u64)>::new();
    for operation in history {
        match (&operation.call, operation.reply()) {
            (_, Some(Reply::Read(value) | Reply::Added(Some(value)))) => reads.push((operation, *value)),
            (Call::Add(_) | Call::Read, _) => {}
        }
        if let Call::Add(amount) = operation.call
            && operation.may_have_applied()
        {
            additions.push((operation, amount));
        }
    }
    for (read, value) in &reads {
        let sum = |predicate: &dyn Fn(&Op) -> bool| -> u64 {
            additions.iter().filter(|(add, _)| predicate(add)).map(|(_, amount)| amount).sum()
        };
        // The value that an addition returns includes the addition itself, which its timestamps alone would not imply.
        let is_same_call = |add: &Op| std::ptr::eq(add, *read);
        let min = sum(&|add| is_same_call(add) || (add.is_ok() && add.latest() < read.earliest()));
        let max = sum(&|add| add.earliest() < read.latest());
        if *value < min {
            problems.add(|| format!("lost: {value} was read, but {min} was acknowledged, {}", describe_timing(read)));
        }
        if *value > max {
            problems
                .add(|| format!("too much: {value} was read, but only {max} was attempted, {}", describe_timing(read)));
        }
    }
    reads.sort_by_key(|(read, _)| read.earliest());
    check_monotonic(&reads, &mut problems);
    problems.verdict()
}

fn check_monotonic(by_start: &[(&Op, u64)], problems: &mut Problems) {
    let mut by_end = by_start.to_vec();
    by_end.sort_by_key(|(read, _)| read.latest());
    let mut ended = by_end.into_iter().peekable();
    let mut highest: Option<(&Op, u64)> = None;
    for (read, value) in by_start {
        while let Some((before, seen)) = ended.next_if(|(before, _)| before.latest() < read.earliest()) {
            if highest.is_none_or(|(_, highest)| seen > highest) {
                highest = Some((before, seen));
            }
        }
        if let Some((before, seen)) = highest
            && *value < seen
        {
            problems.add(|| {
                format!(
                    "backwards: {value} was read by {}, after {seen} by {}",
                    describe_timing(read),
                    describe_timing(before)
                )
            });
        }
    }
}
