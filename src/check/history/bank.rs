//! Checks transfers between bank accounts: every read shows all accounts, no negative balance, and an unchanged total. Each
//! balance must also lie within the range that the acknowledged and the attempted transfers allow.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Call {
    Transfer { from: u64, to: u64, amount: i64 },
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Transferred,
    /// The account held too little money.
    Refused,
    Read(BTreeMap<u64, i64>),
}

type Op = Operation<Call, Reply>;

/// Checks a history that began with the balances `initial`.
pub fn check(history: &[Op], initial: &BTreeMap<u64, i64>) -> Verdict {
    let mut problems = Problems::default();
    let total: i64 = initial.values().sum();
    for operation in history {
        let Some(Reply::Read(balances)) = operation.reply() else { continue };
        if !balances.keys().eq(initial.keys()) {
            problems
                .add(|| format!("gap: the accounts read are {:?}, {}", balances.keys(), describe_timing(operation)));
            continue;
        }
        let sum: i64 = balances.values().sum();
        if sum != total {
            problems.add(|| {
                format!("half a transfer: the total read is {sum}, not {total}, {}", describe_timing(operation))
            });
        }
        for (account, balance) in balances {
            if *balance < 0 {
                problems.add(|| format!("negative: account {account} holds {balance}, {}", describe_timing(operation)));
            }
            let (min, max) = bounds(history, operation, *account, initial[account]);
            if *balance < min || *balance > max {
                problems.add(|| {
                    let allowed = format!("from {min} to {max}");
                    format!("account {account} holds {balance}, but may hold {allowed}, {}", describe_timing(operation))
                });
            }
        }
    }
    problems.verdict()
}

/// The lowest and highest balance that `read` may show for the account.
fn bounds(history: &[Op], read: &Op, account: u64, initial: i64) -> (i64, i64) {
    let mut min = initial;
    let mut max = initial;
    for operation in history {
        let Call::Transfer { from, to, amount } = operation.call else { continue };
        let refused = matches!(operation.reply(), Some(Reply::Refused));
        if from == to || refused || !operation.may_have_applied() {
            continue;
        }
        let is_certain = operation.is_ok() && operation.latest() < read.earliest();
        let is_possible = operation.earliest() < read.latest();
        if to == account {
            min += if is_certain { amount } else { 0 };
            max += if is_possible { amount } else { 0 };
        }
        if from == account {
            min -= if is_possible { amount } else { 0 };
            max -= if is_certain { amount } else { 0 };
        }
    }
    (min, max)
}
