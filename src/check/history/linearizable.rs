//! Checks registers for linearizability: for each key there must be an order of its operations that explains every reply, with
//! each operation between its start and its end. The algorithm is that of Wing and Gong, with Lowe's cache of visited states.
//!
//! Keys are checked one by one, since linearizability is a local property. The search builds the order step by step; an
//! operation can be next if it starts before the earliest end among the operations not yet linearized. Visited states
//! are cached as (set of linearized operations, value). Two rules keep the search small. First, if an operation has an
//! unknown outcome, but its value was read and nobody else writes that value, then it must have taken effect before
//! that read. Second, all other operations with an unknown outcome are tried last. The search ends when all operations
//! known to have taken effect are linearized.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
};

use serde::Serialize;

use super::{Operation, Problems, Verdict, describe_timing};

/// How many states are cached for one key before the search gives up.
const MAX_STATES: usize = 2_000_000;

/// Content of a register: nothing, or a number.
pub type Value = Option<u64>;

/// A call on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Call {
    pub key: u64,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Action {
    Read,
    Write(Value),
    /// Writes `to` if the value is `from`.
    Swap {
        from: Value,
        to: Value,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Reply {
    Read(Value),
    Written,
    /// Whether the value was `from`, and so was replaced.
    Swapped(bool),
}

/// Checks all keys.
pub fn check(history: &[Operation<Call, Reply>]) -> Verdict {
    let mut keys: BTreeMap<u64, Vec<&Operation<Call, Reply>>> = BTreeMap::new();
    for operation in history {
        keys.entry(operation.call.key).or_default().push(operation);
    }
    let mut problems = Problems::default();
    let mut undecided = Vec::new();
    for (key, operations) in keys {
        match check_key(&operations) {
            Verdict::Valid => {}
            Verdict::Invalid(reason) => problems.add(|| format!("key {key}: {reason}")),
            Verdict::Unknown(reason) => undecided.push(format!("key {key}: {reason}")),
        }
    }
    match problems.verdict() {
        Verdict::Valid if !undecided.is_empty() => Verdict::Unknown(undecided.join("\n")),
        verdict => verdict,
    }
}

/// An operation as the search sees it: `begin` and `end` limit when it took effect.
struct Step<'a> {
    operation: &'a Operation<Call, Reply>,
    /// Its reply; `None` if the outcome is unknown.
    reply: Option<Reply>,
    begin: u64,
    end: u64,
    /// Whether it certainly took effect, and so must be in the order.
    definite: bool,
}

impl Step<'_> {
    /// The value after this operation, if its reply reveals it.
    fn value_after(&self) -> Option<Value> {
        match self.reply? {
            Reply::Read(value) => Some(value),
            Reply::Written | Reply::Swapped(_) => writes(self.operation),
        }
    }

    /// The value after this operation; `None` if its reply contradicts the value before.
    fn apply(&self, value: Value) -> Option<Value> {
        match (self.operation.call.action, self.reply) {
            (Action::Read, Some(Reply::Read(seen))) => (seen == value).then_some(value),
            (Action::Write(written), Some(Reply::Written) | None) => Some(written),
            (Action::Swap { from, to }, Some(Reply::Swapped(swapped))) => {
                (swapped == (from == value)).then_some(if swapped { to } else { value })
            }
            (Action::Swap { from, to }, None) => Some(if from == value { to } else { value }),
            (Action::Read, _) | (Action::Write(_), _) | (Action::Swap { .. }, _) => None,
        }
    }
}

fn check_key(operations: &[&Operation<Call, Reply>]) -> Verdict {
    let mut steps: Vec<Step<'_>> = operations.iter().filter_map(|operation| step(operation, operations)).collect();
    steps.sort_by_key(|step| step.begin);
    Search::new(&steps).run()
}

fn step<'a>(operation: &'a Operation<Call, Reply>, all: &[&'a Operation<Call, Reply>]) -> Option<Step<'a>> {
    let mut step = Step {
        operation,
        reply: operation.reply().copied(),
        begin: operation.earliest(),
        end: operation.latest(),
        definite: operation.is_ok(),
    };
    if step.definite || !operation.may_have_applied() {
        return step.definite.then_some(step);
    }
    let written = match operation.call.action {
        Action::Read => return None,
        Action::Write(written) | Action::Swap { to: written, .. } => written,
    };
    let writers = all.iter().filter(|other| other.may_have_applied() && writes(other) == Some(written)).count();
    let seen = all.iter().filter(|other| observes(other, written)).map(|other| other.latest()).min();
    if let Some(seen) = seen
        && writers == 1
        && written.is_some()
    {
        (step.end, step.definite) = (seen, true);
        // Its value was read, so a swap must have succeeded.
        step.reply = Some(match operation.call.action {
            Action::Swap { .. } => Reply::Swapped(true),
            Action::Read | Action::Write(_) => Reply::Written,
        });
    }
    Some(step)
}

/// The value that an operation writes, or may have written.
fn writes(operation: &Operation<Call, Reply>) -> Option<Value> {
    match (operation.call.action, operation.reply()) {
        (Action::Write(written), _) => Some(written),
        (Action::Swap { to, .. }, None | Some(Reply::Swapped(true))) => Some(to),
        _ => None,
    }
}

/// Whether the reply proves that the register held this value.
fn observes(operation: &Operation<Call, Reply>, value: Value) -> bool {
    match (operation.call.action, operation.reply()) {
        (Action::Read, Some(Reply::Read(seen))) => *seen == value,
        (Action::Swap { from, .. }, Some(Reply::Swapped(true))) => from == value,
        _ => false,
    }
}

/// A node of the search tree: the current value, and the operations that can be next.
struct Frame {
    value: Value,
    candidates: Vec<usize>,
    next: usize,
    /// The operation that led to this node.
    taken: Option<usize>,
}

struct Search<'a> {
    steps: &'a [Step<'a>],
    taken: Vec<u64>,
    /// How many definite operations are not yet linearized.
    remaining: usize,
    visited: HashSet<(Box<[u64]>, Value)>,
    /// The deepest node reached, for the error message: the number of remaining definite operations, the value, and the
    /// candidates that did not fit.
    deepest: (usize, Value, Vec<usize>),
}

impl<'a> Search<'a> {
    fn new(steps: &'a [Step<'a>]) -> Self {
        let remaining = steps.iter().filter(|step| step.definite).count();
        let taken = vec![0; steps.len().div_ceil(64)];
        Self { steps, taken, remaining, visited: HashSet::new(), deepest: (usize::MAX, None, Vec::new()) }
    }

    fn run(mut self) -> Verdict {
        let mut path = vec![self.frame(None, None)];
        while self.remaining > 0 {
            let Some(frame) = path.last_mut() else { return Verdict::Invalid(self.explain()) };
            let Some(candidate) = frame.candidates.get(frame.next).copied() else {
                if let Some(taken) = path.pop().and_then(|frame| frame.taken) {
                    self.undo(taken);
                }
                continue;
            };
            frame.next += 1;
            let Some(value) = self.steps[candidate].apply(frame.value) else { continue };
            self.take(candidate);
            if self.visited.len() >= MAX_STATES {
                return Verdict::Unknown(format!("{} operations, gave up after {MAX_STATES} states", self.steps.len()));
            }
            if self.visited.insert((self.taken.clone().into(), value)) {
                path.push(self.frame(Some(candidate), value));
            } else {
                self.undo(candidate);
            }
        }
        Verdict::Valid
    }

    fn take(&mut self, step: usize) {
        self.taken[step / 64] |= 1 << (step % 64);
        self.remaining -= usize::from(self.steps[step].definite);
    }

    fn undo(&mut self, step: usize) {
        self.taken[step / 64] &= !(1 << (step % 64));
        self.remaining += usize::from(self.steps[step].definite);
    }

    /// Builds the search node for the current state. Candidates start before the earliest end among the operations not
    /// yet linearized. Definite operations come first, and ties are ordered by their end.
    fn frame(&mut self, taken: Option<usize>, value: Value) -> Frame {
        let mut candidates = Vec::new();
        let mut first_end = u64::MAX;
        for (number, step) in self.steps.iter().enumerate() {
            if self.taken[number / 64] & (1 << (number % 64)) != 0 {
                continue;
            }
            if step.begin > first_end {
                break;
            }
            first_end = first_end.min(step.end);
            candidates.push(number);
        }
        candidates.retain(|candidate| self.steps[*candidate].begin <= first_end);
        candidates.sort_by_key(|candidate| (!self.steps[*candidate].definite, self.steps[*candidate].end));
        if self.remaining < self.deepest.0 {
            self.deepest = (self.remaining, value, candidates.clone());
        }
        Frame { value, candidates, next: 0, taken }
    }

    fn explain(&self) -> String {
        if let Some(steps) = stale_read(self.steps) {
            let lines: String = steps.iter().map(|step| format!("\n    {step}")).collect();
            return format!("a read returned a value that had been replaced. These ran one after the other:{lines}");
        }
        let (remaining, value, candidates) = &self.deepest;
        let all = self.steps.iter().filter(|step| step.definite).count();
        let mut text = format!("no order explains its {all} operations; at best {} of them, ", all - remaining);
        text += &format!("after which the value is {} and none of these can be next:", format_value(*value));
        for step in candidates.iter().take(12).map(|candidate| &self.steps[*candidate]) {
            text += &format!("\n    {step}");
        }
        text
    }
}

/// Finds a minimal counterexample: three sequential operations that show a value, another value, and the first value
/// again, although that was written only once.
fn stale_read<'a>(steps: &'a [Step<'a>]) -> Option<[&'a Step<'a>; 3]> {
    let succeeded = || steps.iter().filter(|step| step.operation.is_ok());
    succeeded().find_map(|read| {
        let Some(Reply::Read(value @ Some(_))) = read.reply else { return None };
        let writers = steps.iter().filter(|step| writes(step.operation) == Some(value)).count();
        let first = succeeded().filter(|step| step.value_after() == Some(value)).min_by_key(|step| step.end)?;
        let is_between = |step: &&Step<'_>| first.end < step.begin && step.end < read.begin;
        let other =
            succeeded().filter(is_between).find(|step| step.value_after().is_some_and(|after| after != value))?;
        (writers == 1).then_some([first, other, read])
    })
}

fn format_value(value: Value) -> String {
    value.map_or("nothing".into(), |value| value.to_string())
}

impl fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let call = match self.operation.call.action {
            Action::Read => "read".into(),
            Action::Write(None) => "delete".into(),
            Action::Write(Some(value)) => format!("write {value}"),
            Action::Swap { from, to } => format!("swap {} for {}", format_value(from), format_value(to)),
        };
        let reply = match self.operation.reply() {
            Some(Reply::Read(value)) => format_value(*value),
            Some(Reply::Written | Reply::Swapped(true)) => "done".into(),
            Some(Reply::Swapped(false)) => "refused".into(),
            None => "no answer".into(),
        };
        write!(f, "{}: {call} -> {reply}", describe_timing(self.operation))
    }
}
