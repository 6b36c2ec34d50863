//! The checker of registers. On small histories of every kind, its search must agree with one that tries all orders.

use std::collections::BTreeMap;

use meshstore_check::history::{
    Operation, Outcome,
    linearizable::{Action, Call, Reply, Value, check},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    accepts_and_rejects,
    generate::{
        Plan, USUAL, before, choose, reply_mut, {self},
    },
};

type Op = Operation<Call, Reply>;

/// Makes a history of two keys. Each value is written once, unless `values` limits how many there are.
fn make(seed: u64, plan: &Plan, values: Option<u64>) -> Vec<Op> {
    let mut fresh = 0;
    let mut store: BTreeMap<u64, Value> = BTreeMap::new();
    let next = |rng: &mut StdRng| {
        fresh += 1;
        let value = |rng: &mut StdRng| Some(values.map_or(fresh, |count| rng.random_range(1..=count)));
        let action = match rng.random_range(0..10) {
            0..4 => Action::Read,
            4..7 => Action::Write(value(rng)),
            _ => {
                let to = value(rng);
                // A guess that is often right.
                let from = to.map(|to| to.saturating_sub(rng.random_range(1..4))).filter(|from| *from > 0);
                Action::Swap { from, to }
            }
        };
        Call { key: u64::from(rng.random_bool(0.4)), action }
    };
    let apply = |call: &Call| {
        let value = store.entry(call.key).or_default();
        match call.action {
            Action::Read => Reply::Read(*value),
            Action::Write(written) => {
                *value = written;
                Reply::Written
            }
            Action::Swap { from, to } => {
                let swaps = *value == from;
                if swaps {
                    *value = to;
                }
                Reply::Swapped(swaps)
            }
        }
    };
    generate::history(seed, plan, next, apply)
}

#[test]
fn registers() {
    accepts_and_rejects(
        |seed| make(seed, &USUAL, None),
        check,
        &[
            ("a stale read", stale),
            ("a value from nowhere", phantom),
            ("an acknowledged write lost", lost),
            ("a swap that both won", doubled),
            ("reads in the wrong order", reordered),
        ],
    );
}

/// Finds reads after two successive writes of the same key: (read, older write, newer write).
fn reads_after_two_writes(history: &[Op]) -> Vec<(usize, usize, usize)> {
    let writes: Vec<usize> =
        (0..history.len()).filter(|at| matches!(history[*at].call.action, Action::Write(_))).collect();
    let reads = (0..history.len()).filter(|at| history[*at].is_ok() && history[*at].call.action == Action::Read);
    let mut found = Vec::new();
    for read in reads {
        for (older, newer) in writes.iter().flat_map(|older| writes.iter().map(move |newer| (*older, *newer))) {
            let same = [older, newer].iter().all(|write| history[*write].call.key == history[read].call.key);
            if same && before(&history[older], &history[newer]) && before(&history[newer], &history[read]) {
                found.push((read, older, newer));
            }
        }
    }
    found
}

fn written(operation: &Op) -> Value {
    match operation.call.action {
        Action::Write(written) => written,
        Action::Read | Action::Swap { .. } => unreachable!("a write was chosen"),
    }
}

fn stale(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let (read, older, _) = choose(&reads_after_two_writes(history), rng)?;
    let value = written(&history[older]);
    *reply_mut(&mut history[read])? = Reply::Read(value);
    Some(())
}

fn phantom(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let (read, ..) = choose(&reads_after_two_writes(history), rng)?;
    *reply_mut(&mut history[read])? = Reply::Read(Some(1_000_000));
    Some(())
}

/// From some moment on the key reads as if it had never been written.
fn lost(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let (read, ..) = choose(&reads_after_two_writes(history), rng)?;
    let key = history[read].call.key;
    let from = history[read].start.order;
    for operation in history.iter_mut().filter(|operation| operation.call.key == key && operation.start.order >= from) {
        if let Some(reply @ Reply::Read(_)) = reply_mut(operation) {
            *reply = Reply::Read(None);
        }
    }
    Some(())
}

/// A compare-and-set that came too late succeeds, although another one had replaced the expected value before.
fn doubled(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let swaps = |at: &usize| matches!(history[*at].call.action, Action::Swap { .. });
    let all: Vec<usize> = (0..history.len()).filter(swaps).collect();
    let mut found = Vec::new();
    for (won, late) in all.iter().flat_map(|won| all.iter().map(move |late| (*won, *late))) {
        let a = &history[won];
        let b = &history[late];
        let Action::Swap { from, to } = a.call.action else { continue };
        let same = a.call.key == b.call.key && from.is_some() && from != to;
        let expects_same = matches!(b.call.action, Action::Swap { from: wanted, .. } if wanted == from);
        let one_succeeded = a.reply() == Some(&Reply::Swapped(true)) && b.reply() == Some(&Reply::Swapped(false));
        if same && expects_same && one_succeeded {
            found.push(late);
        }
    }
    if found.is_empty() {
        // If there is none, adds a second compare-and-set from the same value.
        let won = choose(
            &all.into_iter().filter(|at| history[*at].reply() == Some(&Reply::Swapped(true))).collect::<Vec<_>>(),
            rng,
        )?;
        let Action::Swap { from: Some(from), .. } = history[won].call.action else { return None };
        let mut again = history[won].clone();
        let end = history.iter().map(|operation| operation.end.order.max(operation.start.order)).max()?;
        (again.start.order, again.end.order) = (end + 1, end + 2);
        again.call.action = Action::Swap { from: Some(from), to: Some(2_000_000) };
        history.push(again);
        return Some(());
    }
    let late = choose(&found, rng)?;
    *reply_mut(&mut history[late])? = Reply::Swapped(true);
    Some(())
}

/// Swaps the results of two successive reads, which saw two successive writes.
fn reordered(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let all = reads_after_two_writes(history);
    let value = |at: usize| match history[at].reply() {
        Some(Reply::Read(value)) => *value,
        _ => None,
    };
    let mut found = Vec::new();
    for (second, older, newer) in all {
        let sees = |at: usize, write: usize| value(at) == written(&history[write]);
        let first = (0..history.len()).find(|first| {
            let same = history[*first].call.key == history[second].call.key;
            same && history[*first].call.action == Action::Read
                && before(&history[*first], &history[second])
                && sees(*first, older)
                && sees(second, newer)
        });
        found.extend(first.map(|first| (first, second)));
    }
    let (first, second) = choose(&found, rng)?;
    let outcomes = (history[first].outcome.clone(), history[second].outcome.clone());
    (history[second].outcome, history[first].outcome) = outcomes;
    Some(())
}

/// Whether any order explains the history, by trying all of them.
fn all_orders(history: &[Op]) -> bool {
    let open: Vec<&Op> = history.iter().filter(|operation| operation.may_have_applied()).collect();
    (0..2).all(|key| extend(&open.iter().copied().filter(|op| op.call.key == key).collect::<Vec<_>>(), None))
}

fn extend(open: &[&Op], value: Value) -> bool {
    if open.iter().all(|operation| !operation.is_ok()) {
        return true;
    }
    open.iter().enumerate().any(|(at, operation)| {
        let first = open.iter().all(|other| other.latest() >= operation.earliest());
        let after = match (operation.call.action, operation.reply()) {
            (Action::Read, Some(Reply::Read(seen))) if *seen != value => None,
            (Action::Read, _) => Some(value),
            (Action::Write(written), _) => Some(written),
            (Action::Swap { from, .. }, Some(Reply::Swapped(swapped))) if *swapped != (from == value) => None,
            (Action::Swap { from, to }, _) => Some(if from == value { to } else { value }),
        };
        let mut rest = open.to_vec();
        rest.remove(at);
        first && after.is_some_and(|after| extend(&rest, after))
    })
}

#[test]
fn the_search_agrees_with_trying_all_orders() {
    let mut valid = 0;
    let mut invalid = 0;
    for seed in 0..crate::seeds().end * 40 {
        let mut rng = StdRng::seed_from_u64(seed);
        let plan = Plan { processes: rng.random_range(2..5), operations: 8, unknown: 150, failed: 50 };
        // Uses either few values, so that a value does not identify its writer, or unique ones.
        let mut history = make(seed, &plan, rng.random_bool(0.5).then_some(3));
        if rng.random_bool(0.6) {
            let reads: Vec<usize> =
                (0..history.len()).filter(|at| matches!(history[*at].reply(), Some(Reply::Read(_)))).collect();
            if let Some(read) = choose(&reads, &mut rng) {
                history[read].outcome = Outcome::Ok(Reply::Read(Some(rng.random_range(1..5))));
            }
        }
        let found = check(&history);
        let expected = all_orders(&history);
        assert_eq!(found.is_valid(), expected, "seed {seed}: {found}\n{history:#?}");
        assert_eq!(found.is_invalid(), !expected, "seed {seed}: {found}");
        *(if expected { &mut valid } else { &mut invalid }) += 1;
    }
    println!("{valid} valid, {invalid} invalid: no disagreement");
    assert!(valid > invalid / 4 && invalid > valid / 8);
}

#[test]
fn a_key_with_a_few_hundred_operations_of_ten_processes_is_quickly_decided() {
    let plan = Plan { processes: 10, operations: 600, unknown: 30, failed: 10 };
    for seed in 0..10 {
        assert!(check(&make(seed, &plan, None)).is_valid());
    }
}
