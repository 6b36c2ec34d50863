//! The checker of index queries, which are compared with full scans.

use std::collections::BTreeMap;

use meshstore_check::history::{
    Operation,
    query::{Call, Reply, Row, check},
};
use rand::{RngExt, rngs::StdRng};

use crate::{
    accepts_and_rejects,
    generate::{
        USUAL, choose, reply_mut, {self},
    },
};

type Op = Operation<Call, Reply>;

fn make(seed: u64) -> Vec<Op> {
    let mut store = BTreeMap::<String, Row>::new();
    let mut revision = 0;
    let next = |rng: &mut StdRng| {
        let key = rng.random_range(0..6u64);
        let group = rng.random_range(0..2);
        let number = rng.random_range(0..4);
        match rng.random_range(0..10) {
            0..4 => Call::Query { group, least: number },
            4..7 => Call::Scan,
            7 => Call::Change(format!("delete {key}")),
            _ => Call::Change(format!("set {key} {group} {number}")),
        }
    };
    let apply = |call: &Call| {
        match call {
            Call::Query { group, least: min } => {
                let mut rows: Vec<Row> = store.values().cloned().collect();
                rows.retain(|row| row.group == *group && row.number >= *min);
                rows.sort_by_key(|row| (std::cmp::Reverse(row.number), row.key.clone()));
                return Reply::Found { revision, rows };
            }
            Call::Scan => return Reply::Found { revision, rows: store.values().cloned().collect() },
            Call::Change(description) => {
                revision += 1;
                let words: Vec<&str> = description.split(' ').collect();
                let key = words[1].to_owned();
                if words[0] == "delete" {
                    store.remove(&key);
                } else {
                    let group = words[2].parse().unwrap();
                    let number = words[3].parse().unwrap();
                    store.insert(key.clone(), Row { key, written: revision, group, number });
                }
            }
        }
        Reply::Changed
    };
    generate::history(seed, &USUAL, next, apply)
}

#[test]
fn queries() {
    accepts_and_rejects(
        make,
        check,
        &[
            ("a value that was missed", missed),
            ("a value that is not there", phantom),
            ("a value as it was before", stale),
            ("a value that was not asked for", non_matching),
            ("the wrong order", disordered),
        ],
    );
}

/// Queries for which there is a scan at the same revision.
fn compared(history: &[Op]) -> Vec<usize> {
    let at = |operation: &Op, scan: bool| match (&operation.call, operation.reply()) {
        (Call::Scan, Some(Reply::Found { revision, .. })) if scan => Some(*revision),
        (Call::Query { .. }, Some(Reply::Found { revision, .. })) if !scan => Some(*revision),
        _ => None,
    };
    let scans: Vec<u64> = history.iter().filter_map(|operation| at(operation, true)).collect();
    (0..history.len())
        .filter(|index| at(&history[*index], false).is_some_and(|revision| scans.contains(&revision)))
        .collect()
}

fn rows(operation: &mut Op) -> &mut Vec<Row> {
    match reply_mut(operation) {
        Some(Reply::Found { rows, .. }) => rows,
        _ => unreachable!("an answer was chosen"),
    }
}

/// A random query that has a scan at the same revision, and at least `min` rows.
fn one(history: &mut Vec<Op>, rng: &mut StdRng, min: usize) -> Option<usize> {
    let mut candidates = compared(history);
    candidates.retain(|index| rows(&mut history[*index]).len() >= min);
    choose(&candidates, rng)
}

fn missed(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let index = one(history, rng, 1)?;
    rows(&mut history[index]).pop();
    Some(())
}

fn phantom(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let index = one(history, rng, 0)?;
    let Call::Query { group, .. } = history[index].call else { return None };
    rows(&mut history[index]).insert(0, Row { key: "x".into(), written: 0, group, number: 99 });
    Some(())
}

fn stale(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let index = one(history, rng, 1)?;
    rows(&mut history[index]).last_mut()?.written -= 1;
    Some(())
}

fn non_matching(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let index = one(history, rng, 1)?;
    rows(&mut history[index]).first_mut()?.group += 1;
    Some(())
}

fn disordered(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    let index = one(history, rng, 2)?;
    rows(&mut history[index]).reverse();
    Some(())
}
