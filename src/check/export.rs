//! Exports histories for independent verification by other checkers: Elle and Knossos (EDN), and Porcupine (JSON).
//!
//! A register without a value holds 0 here, which no client writes: Knossos accepts a read of `nil` in every state.

use std::{collections::BTreeMap, fmt::Write as _};

use serde_json::json;

use crate::history::{
    Event, Moment, Operation, Outcome, append, events,
    linearizable::{Action, Call, Reply},
};

/// Added to a process id after an unknown outcome, since Jepsen considers that process's call pending forever.
const PROCESS_ID_STEP: u64 = 1_000;

/// An exported file, with its path relative to the report directory.
pub struct Export {
    pub path: String,
    pub text: String,
}

/// Exports a history for Elle's `list-append` model.
pub fn elle(workload: &str, history: &[Operation<append::Call, append::Reply>]) -> Export {
    let text = edn(history, |event| {
        let actions = event.operation.call.iter().enumerate().map(|(position, action)| match action {
            append::Action::Append { key, element } => format!("[:append {key} {element}]"),
            append::Action::Read { key } => {
                let list = event.reply.and_then(|reply| reply[position].as_ref()).filter(|list| !list.is_empty());
                format!("[:r {key} {}]", list.map_or("nil".into(), |list| vector(list.iter().map(u64::to_string))))
            }
        });
        format!(":f :txn, :value {}", vector(actions))
    });
    Export { path: format!("elle/{workload}.edn"), text }
}

/// Exports a history for Knossos' `cas-register` model, with one file per key.
pub fn knossos(workload: &str, history: &[Operation<Call, Reply>]) -> Vec<Export> {
    let mut keys = BTreeMap::new();
    for mut operation in history.iter().cloned() {
        // The model has no failed compare-and-set, so it is exported as a failed operation.
        if operation.outcome == Outcome::Ok(Reply::Swapped(false)) {
            operation.outcome = Outcome::Failed;
        }
        keys.entry(operation.call.key).or_insert_with_key(|key| vec![initial_write(*key)]).push(operation);
    }
    let fields = |event: &Event<'_, Call, Reply>| match (event.operation.call.action, event.reply) {
        (Action::Read, Some(Reply::Read(value))) => format!(":f :read, :value {}", value.unwrap_or(0)),
        (Action::Read, _) => ":f :read, :value nil".into(),
        (Action::Write(value), _) => format!(":f :write, :value {}", value.unwrap_or(0)),
        (Action::Swap { from, to }, _) => format!(":f :cas, :value [{} {}]", from.unwrap_or(0), to.unwrap_or(0)),
    };
    keys.iter()
        .map(|(key, history)| Export { path: format!("knossos/{workload}-{key}.edn"), text: edn(history, fields) })
        .collect()
}

/// Initializes a register to 0, before all recorded operations.
fn initial_write(key: u64) -> Operation<Call, Reply> {
    Operation {
        process: 0,
        call: Call { key, action: Action::Write(None) },
        outcome: Outcome::Ok(Reply::Written),
        error: None,
        start: Moment { order: 0, ns: 0 },
        end: Moment { order: 0, ns: 1 },
    }
}

/// Exports a history as a `[][]porcupine.Operation`, with one list per key. Times are positions in the history. A write
/// with an unknown outcome has no output, and returns last.
pub fn porcupine(workload: &str, history: &[Operation<Call, Reply>]) -> Export {
    let last = history.iter().map(|operation| operation.end.order + 1).max().unwrap_or_default();
    let mut keys = BTreeMap::<u64, Vec<_>>::new();
    for operation in history.iter().filter(|operation| operation.may_have_applied()) {
        let input = match operation.call.action {
            Action::Read if !operation.is_ok() => continue,
            Action::Read => json!({ "f": "read" }),
            Action::Write(to) => json!({ "f": "write", "to": to.unwrap_or(0) }),
            Action::Swap { from, to } => json!({ "f": "cas", "from": from.unwrap_or(0), "to": to.unwrap_or(0) }),
        };
        let output = operation.reply().map(|reply| match reply {
            Reply::Read(value) => json!(value.unwrap_or(0)),
            Reply::Written => json!(true),
            Reply::Swapped(swapped) => json!(swapped),
        });
        keys.entry(operation.call.key).or_default().push(json!({
            "ClientId": operation.process, "Input": input, "Call": operation.earliest(),
            "Output": output, "Return": operation.latest().min(last),
        }));
    }
    let lists: serde_json::Value = keys.into_values().collect();
    Export { path: format!("porcupine/{workload}.json"), text: format!("{lists}\n") }
}

/// A history in Jepsen's format: one vector, with a line for each event. `fields` writes its `:f` and `:value`.
fn edn<C, R>(history: &[Operation<C, R>], fields: impl Fn(&Event<'_, C, R>) -> String) -> String {
    let mut processes = BTreeMap::new();
    let mut text = String::from("[\n");
    for (index, event) in events(history).iter().enumerate() {
        let Event { kind, moment, operation, .. } = event;
        let process = processes.entry(operation.process).or_insert(operation.process);
        let _ = writeln!(
            text,
            "{{:index {index}, :time {}, :process {process}, :type :{kind}, {}}}",
            moment.ns,
            fields(event)
        );
        if *kind == "info" {
            *process += PROCESS_ID_STEP;
        }
    }
    text + "]\n"
}

fn vector(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(" "))
}
