//! Checks that concurrent transactions which read and append to lists are strictly serializable: their dependencies
//! (who read or overwrote whose data) and their real-time order must together form no cycle.
//!
//! The crate `adya` (Elle in Rust) searches for cycles. Every element is appended only once, so each read of a list reveals the
//! order of all appends to it so far.

use std::time::Duration;

use adya::{
    Opts, Valid, Workload,
    history::{History, Interner, Mop, Op, OpType, ReadValue, Scalar},
};
use serde::Serialize;

use super::{Operation, Outcome, Verdict};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Action {
    Append { key: u64, element: u64 },
    Read { key: u64 },
}

/// The actions of one transaction, in their order.
pub type Call = Vec<Action>;

/// For each action the list that it read; `None` for appends.
pub type Reply = Vec<Option<Vec<u64>>>;

/// Time limit of the search, for each set of transactions that depend on each other.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

pub fn check(history: &[Operation<Call, Reply>]) -> Verdict {
    let options = Opts { timeout: SEARCH_TIMEOUT, ..Opts::default() };
    let report = adya::check(&translate(history), Workload::ListAppend, &options);
    let describe_anomalies = || {
        let anomalies = report.anomalies.iter().flat_map(|(kind, all)| all.iter().take(2).map(move |one| (kind, one)));
        let lines: Vec<String> = anomalies.map(|(kind, one)| format!("{kind}: {}", one.explanation)).collect();
        format!("{:?}\n{}", report.anomaly_types, lines.join("\n"))
    };
    match report.valid {
        Valid::True => Verdict::Valid,
        // Fewer than two transactions succeeded, so none can contradict another.
        Valid::Unknown if history.iter().filter(|operation| operation.is_ok()).count() < 2 => Verdict::Valid,
        Valid::False => Verdict::Invalid(describe_anomalies()),
        Valid::Unknown => Verdict::Unknown(describe_anomalies()),
    }
}

/// Converts the history to the format of `adya`. Each operation becomes a process of its own: the real-time order already
/// contains the order within a process. Operations with an unknown outcome end last.
fn translate(history: &[Operation<Call, Reply>]) -> History {
    let mut interner = Interner::default();
    let mut events = Vec::new();
    for (number, operation) in history.iter().enumerate() {
        let (kind, end) = match operation.outcome {
            Outcome::Ok(_) => (OpType::Ok, operation.end.order),
            Outcome::Failed => (OpType::Fail, operation.end.order),
            Outcome::Unknown => (OpType::Info, u64::MAX),
        };
        let invocation = actions(operation, false, &mut interner);
        let completion = actions(operation, true, &mut interner);
        events.push((operation.start.order, number, OpType::Invoke, invocation, operation.start.ns));
        events.push((end, number, kind, completion, operation.end.ns));
    }
    events.sort_by_key(|(order, number, ..)| (*order, *number));
    let ops = events.into_iter().zip(0..).map(|((_, number, kind, value, ns), index)| Op {
        index,
        kind,
        process: Some(number as i64),
        value,
        time: Some(ns as i64),
    });
    History::from_ops(ops.collect(), interner)
}

fn actions(operation: &Operation<Call, Reply>, with_reply: bool, interner: &mut Interner) -> Vec<Mop> {
    let mut id = |number: u64| interner.intern(Scalar::Int(number as i64));
    let reply = operation.reply().filter(|_| with_reply);
    let actions = operation.call.iter().enumerate().map(|(index, action)| match *action {
        Action::Append { key, element } => Mop::Append { key: id(key), value: id(element) },
        Action::Read { key } => {
            let read = reply.and_then(|reply| reply[index].as_ref());
            let list = read.map(|list| list.iter().map(|element| id(*element)).collect());
            Mop::Read { key: id(key), value: list.map_or(ReadValue::Nil, ReadValue::List) }
        }
    });
    actions.collect()
}
