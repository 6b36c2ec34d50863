//! Checks a set that only grows: no acknowledged element is missing, none is invented or listed twice, and the reads can be
//! ordered so that each contains everything that the one before contained.
//!
//! Each element is added only once, which makes the check exact. Reads are sorted by size, and each must contain the one before.
//! A read must also contain every element acknowledged before it started, or before the start of any smaller read or of any add
//! that it shows.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Add(u64),
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Added,
    /// All elements, as the store lists them.
    Read(Vec<u64>),
}

type Op = Operation<Call, Reply>;

struct Read<'a> {
    operation: &'a Op,
    elements: BTreeSet<u64>,
}

pub fn check(history: &[Op]) -> Verdict {
    let mut problems = Problems::default();
    let mut adds: BTreeMap<u64, &Op> = BTreeMap::new();
    let mut reads = Vec::new();
    for operation in history {
        match (&operation.call, operation.reply()) {
            (Call::Add(element), _) => {
                let other = adds.insert(*element, operation);
                other.inspect(|_| problems.add(|| format!("{element} was added twice: not a history of this kind")));
            }
            (Call::Read, Some(Reply::Read(elements))) => {
                let set: BTreeSet<u64> = elements.iter().copied().collect();
                if set.len() < elements.len() {
                    let twice = elements
                        .iter()
                        .find(|candidate| elements.iter().filter(|other| other == candidate).count() > 1);
                    problems.add(|| format!("duplicate: {twice:?} is listed twice, {}", describe_timing(operation)));
                }
                reads.push(Read { operation, elements: set });
            }
            _ => {}
        }
    }
    // Reads of equal size may be in any order; ordering them by start time is always valid.
    reads.sort_by_key(|read| (read.elements.len(), read.operation.start.order));
    check_no_phantoms(&reads, &adds, &mut problems);
    check_no_losses(&reads, &adds, &mut problems);
    problems.verdict()
}

fn check_no_phantoms(reads: &[Read<'_>], adds: &BTreeMap<u64, &Op>, problems: &mut Problems) {
    // A read, and the adds that it shows, must start before this read or any larger one has ended.
    let mut first_end = u64::MAX;
    for read in reads.iter().rev() {
        if read.operation.earliest() > first_end {
            problems
                .add(|| format!("vanished: less was read than by a read before, {}", describe_timing(read.operation)));
        }
        first_end = first_end.min(read.operation.latest());
        for element in &read.elements {
            let reason = match adds.get(element) {
                None => "nobody added it",
                Some(add) if !add.may_have_applied() => "its add had failed",
                Some(add) if add.earliest() > first_end => "its add had not begun",
                Some(_) => continue,
            };
            problems.add(|| format!("phantom: {element} was read, but {reason}, {}", describe_timing(read.operation)));
        }
    }
}

fn check_no_losses(reads: &[Read<'_>], adds: &BTreeMap<u64, &Op>, problems: &mut Problems) {
    let mut acknowledged: Vec<(u64, u64)> =
        adds.iter().filter(|(_, add)| add.is_ok()).map(|(element, add)| (add.latest(), *element)).collect();
    acknowledged.sort_unstable();
    let mut last_start = 0;
    let mut before: Option<&Read<'_>> = None;
    for read in reads {
        if let Some(before) = before
            && let Some(missing) = before.elements.difference(&read.elements).next()
        {
            problems.add(|| {
                let read = describe_timing(read.operation);
                let before = describe_timing(before.operation);
                format!("vanished: {missing} was read by {before}, but not in the larger answer to {read}")
            });
        }
        let latest_add_start =
            read.elements.iter().filter_map(|element| adds.get(element)).map(|add| add.earliest()).max();
        last_start = last_start.max(read.operation.earliest()).max(latest_add_start.unwrap_or(0));
        for (end, element) in acknowledged.iter().take_while(|(end, _)| *end < last_start) {
            if !read.elements.contains(element) {
                problems.add(|| {
                    let when = if *end < read.operation.earliest() { "before" } else { "before what it shows" };
                    format!(
                        "lost: {element} was acknowledged {when}, but not read, {}",
                        describe_timing(read.operation)
                    )
                });
            }
        }
        before = Some(read);
    }
}
