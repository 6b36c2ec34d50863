//! Histories of calls and replies, and checkers for them. Pure: no clock, no network, no tokio.
//!
//! An [`Operation`] lasts from its invocation to its end. Each of these two moments gets a number when it is recorded, under one
//! lock: if the end of one operation has a lower number than the start of another, it really finished before the other began. An
//! operation that certainly was not executed has [`Outcome::Failed`]; one that may have been has [`Outcome::Unknown`], and may
//! take effect at any time after its start, or never.
//!
//! Each kind of history has its own file with its calls, its replies and a `check` function: `linearizable` (registers,
//! one key at a time), `set`, `append` (transactions over lists), `bank`, `counter`, `messages`, `mailbox` (claims and
//! hops), `session` (retried writes), `expiry` (session expiry), `freshness` (reads of all consistency modes),
//! `services` (instances that fail), `journal` (transactions over several kinds of records), `topology` (changes and
//! their stored history), `query` (index queries compared with full scans), `watch` (events of watchers), `lease` (leases
//! and their keys), `lock` (fencing tokens), `jobs` (a queue with unique numbers), `constraints` (references between documents), `past`
//! (historical reads), `presence` (processes that replace each other), `topics` (publications and ordering keys),
//! `meshes` (the fate of mail while meshes change), `orders` (transactions that acknowledge), `outboxes` (mail from the
//! disks of engines). A checker that gives up returns [`Verdict::Unknown`], which counts as a failure.

pub mod append;
pub mod bank;
pub mod constraints;
pub mod counter;
pub mod expiry;
pub mod freshness;
pub mod jobs;
pub mod journal;
pub mod lease;
pub mod linearizable;
pub mod lock;
pub mod mailbox;
pub mod meshes;
pub mod messages;
pub mod orders;
pub mod outboxes;
pub mod past;
pub mod presence;
pub mod query;
pub mod services;
pub mod session;
pub mod set;
pub mod topics;
pub mod topology;
pub mod watch;

use std::{
    fmt::{self, Debug, Write as _},
    sync::Mutex,
};

use serde::Serialize;

/// When something was recorded: its position among all records, and a timestamp for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    pub order: u64,
    pub ns: u64,
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<R> {
    /// It was executed, and this was the response.
    Ok(R),
    /// It certainly was not and will not be executed.
    Failed,
    /// It may have been executed, or may still be.
    Unknown,
}

/// One call of one client.
#[derive(Clone, Debug)]
pub struct Operation<C, R> {
    pub process: u64,
    pub call: C,
    pub outcome: Outcome<R>,
    /// The error, if there was one; for display only.
    pub error: Option<String>,
    pub start: Moment,
    /// When the client got a response, or gave up.
    pub end: Moment,
}

impl<C, R> Operation<C, R> {
    /// Its reply, if it has one.
    pub fn reply(&self) -> Option<&R> {
        match &self.outcome {
            Outcome::Ok(reply) => Some(reply),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }

    pub fn is_ok(&self) -> bool {
        self.reply().is_some()
    }

    /// Whether it may have had an effect.
    pub fn may_have_applied(&self) -> bool {
        !matches!(self.outcome, Outcome::Failed)
    }

    /// The earliest position at which it may have taken effect.
    pub fn earliest(&self) -> u64 {
        self.start.order
    }

    /// The latest position at which it may take effect; `u64::MAX` if the outcome is unknown.
    pub fn latest(&self) -> u64 {
        match self.outcome {
            Outcome::Unknown => u64::MAX,
            Outcome::Ok(_) | Outcome::Failed => self.end.order,
        }
    }
}

/// Records a history while it happens. The caller supplies the time.
pub struct Recorder<C, R>(Mutex<Records<C, R>>);

struct Records<C, R> {
    operations: Vec<Operation<C, R>>,
    next: u64,
}

impl<C, R> Default for Recorder<C, R> {
    fn default() -> Self {
        Self(Mutex::new(Records { operations: Vec::new(), next: 0 }))
    }
}

impl<C, R> Recorder<C, R> {
    /// Records that a call is about to be made. Returns the number under which its outcome is recorded.
    pub fn invoke(&self, process: u64, call: C, ns: u64) -> usize {
        let mut records = self.0.lock().unwrap();
        let start = Moment { order: records.tick(), ns };
        records.operations.push(Operation { process, call, outcome: Outcome::Unknown, error: None, start, end: start });
        records.operations.len() - 1
    }

    /// Records the outcome of a call.
    pub fn complete(&self, number: usize, outcome: Outcome<R>, ns: u64) {
        let mut records = self.0.lock().unwrap();
        let end = Moment { order: records.tick(), ns };
        let operation = &mut records.operations[number];
        (operation.outcome, operation.end) = (outcome, end);
    }

    /// Records why a call failed or has no response.
    pub fn explain(&self, number: usize, error: String) {
        self.0.lock().unwrap().operations[number].error = Some(error);
    }

    /// The history so far. Calls that have not ended have an unknown outcome.
    pub fn history(&self) -> Vec<Operation<C, R>>
    where
        C: Clone,
        R: Clone,
    {
        self.0.lock().unwrap().operations.clone()
    }
}

impl<C, R> Records<C, R> {
    fn tick(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Valid,
    /// The contradictions found, in a few lines.
    Invalid(String),
    /// Why the checker could not decide.
    Unknown(String),
}

impl Verdict {
    /// The verdict as one word.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Invalid(_) => "invalid",
            Self::Unknown(_) => "undecided",
        }
    }

    /// Why it is not valid.
    pub fn why(&self) -> Option<&str> {
        match self {
            Self::Valid => None,
            Self::Invalid(reason) | Self::Unknown(reason) => Some(reason),
        }
    }

    pub fn is_valid(&self) -> bool {
        matches!(self, Self::Valid)
    }

    pub fn is_invalid(&self) -> bool {
        matches!(self, Self::Invalid(_))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Valid => f.write_str("valid"),
            Self::Invalid(reason) => write!(f, "INVALID: {reason}"),
            Self::Unknown(reason) => write!(f, "UNKNOWN: {reason}"),
        }
    }
}

/// How many problems a verdict describes; it only counts the rest.
const MAX_REPORTED: usize = 8;

/// Collects problems, and describes the first few.
#[derive(Default)]
pub struct Problems {
    reported: Vec<String>,
    count: usize,
}

impl Problems {
    pub fn add(&mut self, problem: impl FnOnce() -> String) {
        self.count += 1;
        if self.reported.len() < MAX_REPORTED {
            self.reported.push(problem());
        }
    }

    pub fn verdict(self) -> Verdict {
        if self.count == 0 {
            return Verdict::Valid;
        }
        let more = self.count - self.reported.len();
        let rest = if more == 0 { String::new() } else { format!("\nand {more} more") };
        Verdict::Invalid(self.reported.join("\n") + &rest)
    }
}

/// Describes the process and time span of an operation, for error messages.
pub fn describe_timing<C, R>(operation: &Operation<C, R>) -> String {
    let ms = |moment: Moment| moment.ns as f64 / 1e6;
    format!("process {} from {:.1} to {:.1} ms", operation.process, ms(operation.start), ms(operation.end))
}

/// The start time, end time and outcome of a call.
#[derive(Clone, Debug)]
pub struct Timing {
    pub start_ns: u64,
    pub end_ns: u64,
    pub outcome: Outcome<()>,
}

impl Timing {
    pub fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok(())
    }
}

/// A type-erased history.
pub trait Recorded {
    fn timings(&self) -> Vec<Timing>;
    /// See [`json_lines`].
    fn json_lines(&self) -> String;
}

impl<C: Clone + Serialize, R: Clone + Serialize> Recorded for Recorder<C, R> {
    fn timings(&self) -> Vec<Timing> {
        let timing = |operation: &Operation<C, R>| Timing {
            start_ns: operation.start.ns,
            end_ns: operation.end.ns,
            outcome: match operation.outcome {
                Outcome::Ok(_) => Outcome::Ok(()),
                Outcome::Failed => Outcome::Failed,
                Outcome::Unknown => Outcome::Unknown,
            },
        };
        self.0.lock().unwrap().operations.iter().map(timing).collect()
    }

    fn json_lines(&self) -> String {
        json_lines(&self.history())
    }
}

/// The start or the end of an operation.
pub(crate) struct Event<'a, C, R> {
    pub(crate) moment: Moment,
    /// As Jepsen names it: `invoke`, `ok`, `fail` or `info`.
    pub(crate) kind: &'static str,
    pub(crate) operation: &'a Operation<C, R>,
    /// Only at the end of an operation that succeeded.
    pub(crate) reply: Option<&'a R>,
}

/// The events of a history, in the order in which they were recorded.
pub(crate) fn events<C, R>(history: &[Operation<C, R>]) -> Vec<Event<'_, C, R>> {
    let mut events = Vec::new();
    for operation in history {
        let kind = match operation.outcome {
            Outcome::Ok(_) => "ok",
            Outcome::Failed => "fail",
            Outcome::Unknown => "info",
        };
        events.push(Event { moment: operation.start, kind: "invoke", operation, reply: None });
        if operation.end > operation.start {
            events.push(Event { moment: operation.end, kind, operation, reply: operation.reply() });
        }
    }
    events.sort_by_key(|event| event.moment);
    events
}

/// The history as lines of JSON, one for each event.
pub fn json_lines<C: Serialize, R: Serialize>(history: &[Operation<C, R>]) -> String {
    let mut text = String::new();
    for Event { moment, kind, operation, reply } in events(history) {
        let mut line = serde_json::json!({
            "type": kind, "process": operation.process, "time": moment.ns, "call": operation.call, "reply": reply,
        });
        if let Some(error) = operation.error.as_ref().filter(|_| kind != "invoke") {
            line["error"] = error.as_str().into();
        }
        writeln!(text, "{line}").unwrap();
    }
    text
}
