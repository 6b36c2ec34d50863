//! Parses the transaction file of `meshstore txn` into preconditions and operations.
//!
//! serde includes type names in some parse errors. Those messages must stay stable, so the `...Address` types pin them
//! with `expecting`.

use meshstore_api::model::file_kind::FileKind;
use meshstore_client::{
    Change, Condition, EntryId, LogEntry, Message, Modification, RecordId, Set, Transaction, Value,
};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::{failure::Failure, input};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    require: Vec<Requirement>,
    /// The lease to which writes are attached, except log entries and documents.
    lease: Option<u64>,
    change: Vec<Step>,
}

/// A precondition: exactly one record field and one condition field must be set.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Requirement {
    message: Option<String>,
    state: Option<String>,
    node_state: Option<String>,
    route: Option<String>,
    config: Option<String>,
    log_entry: Option<LogEntryAddress>,
    value: Option<ValueAddress>,
    document: Option<DocumentAddress>,
    exists: Option<bool>,
    version: Option<u64>,
    mod_revision: Option<u64>,
}

/// One entry of `change`. JSON values are kept as raw text, so that numbers keep all their digits.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Step {
    PutState {
        key: String,
        value: Option<String>,
        value_base64: Option<String>,
    },
    SaveNodeState {
        node_id: String,
        state: Box<RawValue>,
    },
    SaveRoute {
        destination: String,
        route: Box<RawValue>,
    },
    SaveConfig {
        key: String,
        value: Box<RawValue>,
    },
    StoreMessage {
        id: String,
        from: String,
        to: String,
        content: Option<String>,
        content_base64: Option<String>,
        timestamp: i64,
    },
    AppendEntry {
        group: String,
        term: u64,
        index: u64,
        entry: Box<RawValue>,
    },
    SetValue {
        #[serde(default)]
        namespace: String,
        key: String,
        #[serde(default, deserialize_with = "even_null")]
        value: Option<Box<RawValue>>,
        value_base64: Option<String>,
    },
    InsertDocument {
        collection: String,
        document: Box<RawValue>,
    },
    UpdateDocuments {
        collection: String,
        filter: Box<RawValue>,
        update: Box<RawValue>,
        #[serde(default)]
        upsert: bool,
    },
    ReplaceDocument {
        collection: String,
        id: String,
        document: Box<RawValue>,
    },
    DeleteDocuments {
        collection: String,
        filter: Box<RawValue>,
    },
    Delete(Record),
}

/// Deserializes a field that is present as `Some`, even if it is `null`.
fn even_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Record {
    Message(String),
    State(String),
    NodeState(String),
    Route(String),
    Config(String),
    LogEntry(LogEntryAddress),
    Value(ValueAddress),
}

/// Identifies a value of the storage contract.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, expecting = "struct ValuePlace with 2 elements")]
pub(super) struct ValueAddress {
    #[serde(default)]
    pub(super) namespace: String,
    pub(super) key: String,
}

/// Identifies a document of a collection.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, expecting = "struct DocumentPlace with 2 elements")]
pub(super) struct DocumentAddress {
    pub(super) collection: String,
    pub(super) id: String,
}

/// What a precondition refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Record(RecordId),
    Value(ValueAddress),
    Document(DocumentAddress),
}

/// One write of the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Change(Change),
    SetValue(String, Set),
    DeleteValue(ValueAddress),
    Insert { collection: String, document: String },
    Update { collection: String, modification: Modification },
    Replace { address: DocumentAddress, document: String },
    DeleteDocuments { collection: String, filter: String },
}

/// The preconditions and operations of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) required: Vec<(Target, Condition)>,
    /// The lease to which writes are attached, except log entries and documents.
    pub(super) lease: Option<u64>,
    pub(super) steps: Vec<Operation>,
}

/// How a transaction file is executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// Only mesh records are involved, so a single commit call suffices.
    OneCall(Transaction),
    Interactive(Plan),
}

/// Identifies an entry of a group's log.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "struct Place with 3 elements")]
struct LogEntryAddress {
    group: String,
    term: u64,
    index: u64,
}

impl From<LogEntryAddress> for RecordId {
    fn from(LogEntryAddress { group, term, index }: LogEntryAddress) -> Self {
        Self::LogEntry(EntryId { group, index, term })
    }
}

/// The transaction that a file describes. Errors name the field path, like `change[2]`.
pub(super) fn read(text: &str) -> Result<Request, Failure> {
    let file: File = input::deserialize(FileKind::Transaction, text)?;
    let mut plan = Plan { lease: file.lease, ..Plan::default() };
    for (index, requirement) in file.require.into_iter().enumerate() {
        plan.required.push(precondition(requirement).ok_or_else(|| {
            Failure::usage(format!("require[{index}]: must have exactly one record and one condition"))
        })?);
    }
    for (index, step) in file.change.into_iter().enumerate() {
        let usage_error = |reason| Failure::usage(format!("change[{index}]: {reason}"));
        plan.steps.push(operation(step).map_err(usage_error)?);
    }
    Ok(plan.one_call().map_or(Request::Interactive(plan), Request::OneCall))
}

impl Plan {
    /// Converts the plan to a single call; `None` if it involves values or documents.
    fn one_call(&self) -> Option<Transaction> {
        let mut transaction = Transaction::default();
        for (target, condition) in &self.required {
            let Target::Record(record) = target else { return None };
            transaction = transaction.require(record.clone(), *condition);
        }
        for step in &self.steps {
            let Operation::Change(change) = step.clone() else { return None };
            transaction = transaction.change(match (self.lease, change) {
                (None, change) | (Some(_), change @ (Change::AppendEntry { .. } | Change::Delete(_))) => change,
                (Some(lease), change) => change.attached_to(lease),
            });
        }
        Some(transaction)
    }
}

fn precondition(requirement: Requirement) -> Option<(Target, Condition)> {
    let Requirement {
        message,
        state,
        node_state,
        route,
        config,
        log_entry,
        value,
        document,
        exists,
        version,
        mod_revision,
    } = requirement;
    let records = [
        message.map(RecordId::Message),
        state.map(RecordId::State),
        node_state.map(RecordId::NodeState),
        route.map(RecordId::Route),
        config.map(RecordId::Config),
        log_entry.map(RecordId::from),
    ];
    let records = records.into_iter().map(|record| record.map(Target::Record));
    let targets = records.chain([value.map(Target::Value), document.map(Target::Document)]);
    let exists = exists.map(|exists| if exists { Condition::Exists } else { Condition::Missing });
    let conditions = [exists, version.map(Condition::Version), mod_revision.map(Condition::ModRevision)];
    Some((exactly_one(targets)?, exactly_one(conditions)?))
}

/// The only `Some` among the options; `None` if there are none or several.
fn exactly_one<T>(options: impl IntoIterator<Item = Option<T>>) -> Option<T> {
    let mut options = options.into_iter().flatten();
    options.next().filter(|_| options.next().is_none())
}

fn operation(step: Step) -> Result<Operation, String> {
    let text = |json: Box<RawValue>| json.get().to_owned();
    Ok(match step {
        Step::SetValue { namespace, key, value, value_base64 } => {
            let value = match (value, value_base64) {
                (Some(json), None) => Value::Json(text(json)),
                (None, Some(base64)) => Value::Bytes(bytes("value", None, Some(base64))?),
                _ => return Err("must have either value or value_base64".into()),
            };
            Operation::SetValue(namespace, Set::new(key, value))
        }
        Step::InsertDocument { collection, document } => Operation::Insert { collection, document: text(document) },
        Step::UpdateDocuments { collection, filter, update, upsert } => {
            let filter = text(filter);
            let update = text(update);
            Operation::Update {
                collection,
                modification: Modification { filter, update, upsert, ..Default::default() },
            }
        }
        Step::ReplaceDocument { collection, id, document } => {
            Operation::Replace { address: DocumentAddress { collection, id }, document: text(document) }
        }
        Step::DeleteDocuments { collection, filter } => Operation::DeleteDocuments { collection, filter: text(filter) },
        Step::Delete(Record::Value(address)) => Operation::DeleteValue(address),
        step => Operation::Change(change(step)?),
    })
}

fn change(step: Step) -> Result<Change, String> {
    Ok(match step {
        Step::PutState { key, value, value_base64 } => {
            Change::PutState { key, value: bytes("value", value, value_base64)? }
        }
        Step::SaveNodeState { node_id, state } => Change::SaveNodeState { node_id, state_json: state.get().into() },
        Step::SaveRoute { destination, route } => Change::SaveRoute { destination, route_json: route.get().into() },
        Step::SaveConfig { key, value } => Change::SaveConfig { key, value_json: value.get().into() },
        Step::StoreMessage { id, from, to, content, content_base64, timestamp } => {
            let content = bytes("content", content, content_base64)?;
            Change::StoreMessage(Message { id, from, to, content, timestamp, ..Message::default() })
        }
        Step::AppendEntry { group, term, index, entry } => {
            Change::AppendEntry { group, entry: LogEntry { term, index, entry_json: entry.get().into() } }
        }
        Step::Delete(Record::Message(id)) => Change::Delete(RecordId::Message(id)),
        Step::Delete(Record::State(key)) => Change::Delete(RecordId::State(key)),
        Step::Delete(Record::NodeState(node_id)) => Change::Delete(RecordId::NodeState(node_id)),
        Step::Delete(Record::Route(destination)) => Change::Delete(RecordId::Route(destination)),
        Step::Delete(Record::Config(key)) => Change::Delete(RecordId::Config(key)),
        Step::Delete(Record::LogEntry(address)) => Change::Delete(address.into()),
        _ => return Err("belongs to values or documents".into()),
    })
}

fn bytes(name: &str, text: Option<String>, base64: Option<String>) -> Result<bytes::Bytes, String> {
    use base64::{Engine, prelude::BASE64_STANDARD};
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => {
            let decoded = BASE64_STANDARD.decode(base64).map_err(|error| format!("{name}_base64: {error}"))?;
            Ok(decoded.into())
        }
        _ => Err(format!("must have either {name} or {name}_base64")),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::EXAMPLE, *};

    /// Parses a file that needs no interactive transaction.
    fn one_call(text: &str) -> Transaction {
        match read(text).unwrap() {
            Request::OneCall(transaction) => transaction,
            Request::Interactive(plan) => panic!("{plan:?}"),
        }
    }

    fn refused(text: &str) -> String {
        match read(text) {
            Err(Failure::Usage(message)) => message,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn numbers_in_json_keep_all_their_digits() {
        let text = r#"{"change":[{"save_config":{"key":"k","value":[123456789012345678901234, 0.10]}}]}"#;
        let expected = Change::SaveConfig { key: "k".into(), value_json: "[123456789012345678901234, 0.10]".into() };
        assert_eq!(one_call(text).changes, [expected]);
    }

    #[test]
    fn null_is_a_value() {
        let Request::Interactive(plan) = read("change: [{set_value: {key: k, value: null}}]").unwrap() else {
            panic!()
        };
        assert_eq!(plan.steps, [Operation::SetValue(String::new(), Set::new("k", Value::Json("null".into())))]);
    }

    #[test]
    fn the_example_file_parses_to_a_transaction() {
        let text = EXAMPLE.split("\n\n").nth(1).unwrap();
        let Request::Interactive(plan) = read(text).unwrap() else { panic!("values and documents are in it") };
        let counts = (plan.required.len(), plan.steps.len());
        assert_eq!(counts, (2, 12));
        let collection = "shop.orders".to_owned();
        let document = r#"{"item":"tea"}"#.to_owned();
        assert_eq!(plan.steps[7], Operation::Insert { collection, document });
        let item = "\n    - ";
        let fits_one_call = |step: &&str| !step.contains("set_value") && !step.contains("_document");
        let steps: Vec<&str> = text.split(item).filter(fits_one_call).collect();
        let transaction = one_call(&steps.join(item));
        assert_eq!(
            transaction.preconditions,
            [
                (RecordId::State("leader".into()), Condition::ModRevision(12)),
                (RecordId::Route("10.0.0.0/8".into()), Condition::Missing),
            ]
        );
        assert_eq!(transaction.changes.len(), 7);
        assert_eq!(transaction.changes[0], Change::PutState { key: "leader".into(), value: "node-2".into() });
        assert_eq!(
            transaction.changes[2],
            Change::SaveRoute { destination: "10.0.0.0/8".into(), route_json: r#"{"via":"node-2"}"#.into() }
        );
        let entry = LogEntry { term: 3, index: 7, entry_json: r#"{"set":"x"}"#.into() };
        assert_eq!(transaction.changes[5], Change::AppendEntry { group: "orders".into(), entry });
        assert_eq!(transaction.changes[6], Change::Delete(RecordId::State("candidate".into())));
        let json = r#"{"change": [{"put_state": {"key": "k", "value_base64": "AP8="}}]}"#;
        let binary = Change::PutState { key: "k".into(), value: bytes::Bytes::from_static(&[0, 255]) };
        assert_eq!(one_call(json).changes, [binary]);
    }

    #[test]
    fn an_error_names_the_problem_and_its_location() {
        for (text, part) in [
            ("{", "not YAML or JSON"),
            ("", "is empty"),
            ("# nothing\n", "is empty"),
            ("{}", "change"),
            ("{change: [{drop_table: {}}]}", "change[0]"),
            ("{change: [{put_state: {key: a, value: b, ttl: 5}}]}", "ttl"),
            ("{change: [{put_state: {key: a}}]}", "value or value_base64"),
            ("{change: [{put_state: {key: a, value_base64: '?'}}]}", "value_base64"),
            ("{change: [], require: [{state: a}]}", "require[0]"),
            ("{change: [], require: [{state: a, route: b, exists: true}]}", "one record and one condition"),
            ("{change: [{delete: {table: a}}]}", "change[0]"),
        ] {
            assert!(refused(text).contains(part), "{text}: {}", refused(text));
        }
    }
}
