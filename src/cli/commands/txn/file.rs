//! What a file says of a transaction.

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
    /// With which goes what is written; not entries of logs, which stay.
    lease: Option<u64>,
    change: Vec<Step>,
}

/// A record by its kind, and what must be true of it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Requirement {
    message: Option<String>,
    state: Option<String>,
    node_state: Option<String>,
    route: Option<String>,
    config: Option<String>,
    log_entry: Option<Place>,
    value: Option<ValuePlace>,
    document: Option<DocumentPlace>,
    exists: Option<bool>,
    version: Option<u64>,
    mod_revision: Option<u64>,
}

/// JSON values are kept as they are written, however many digits their numbers have.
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

/// Deserializes a member that is present, even if it is `null`.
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
    LogEntry(Place),
    Value(ValuePlace),
}

/// A value of the storage contract.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct ValuePlace {
    #[serde(default)]
    pub(super) namespace: String,
    pub(super) key: String,
}

/// A document of a collection.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct DocumentPlace {
    pub(super) collection: String,
    pub(super) id: String,
}

/// Something that can be required.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Thing {
    Record(RecordId),
    Value(ValuePlace),
    Document(DocumentPlace),
}

/// What is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Change(Change),
    SetValue(String, Set),
    DeleteValue(ValuePlace),
    Insert { collection: String, document: String },
    Update { collection: String, modification: Modification },
    Replace { place: DocumentPlace, document: String },
    DeleteDocuments { collection: String, filter: String },
}

/// A transaction that the leader is to keep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Together {
    pub(super) required: Vec<(Thing, Condition)>,
    /// With which goes what is written; not entries of logs, which stay, nor documents.
    pub(super) lease: Option<u64>,
    pub(super) steps: Vec<Wanted>,
}

/// What a file asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    /// What one call can do.
    OneCall(Transaction),
    Held(Together),
}

/// An entry of a group's log.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Place {
    group: String,
    term: u64,
    index: u64,
}

impl From<Place> for RecordId {
    fn from(Place { group, term, index }: Place) -> Self {
        Self::LogEntry(EntryId { group, index, term })
    }
}

/// The transaction that a file describes. What is wrong is named with its place.
pub(super) fn read(text: &str) -> Result<Asked, Failure> {
    let file: File = input::described(FileKind::Transaction, text)?;
    let mut together = Together { lease: file.lease, ..Together::default() };
    for (index, requirement) in file.require.into_iter().enumerate() {
        together.required.push(required(requirement).ok_or_else(|| {
            Failure::usage(format!("require[{index}]: must have exactly one record and one condition"))
        })?);
    }
    for (index, step) in file.change.into_iter().enumerate() {
        let wrong = |wrong| Failure::usage(format!("change[{index}]: {wrong}"));
        together.steps.push(wanted(step).map_err(wrong)?);
    }
    Ok(together.one_call().map_or(Asked::Held(together), Asked::OneCall))
}

impl Together {
    /// The same as one call; `None` if values or documents are in it.
    fn one_call(&self) -> Option<Transaction> {
        let mut transaction = Transaction::default();
        for (thing, condition) in &self.required {
            let Thing::Record(record) = thing else { return None };
            transaction = transaction.require(record.clone(), *condition);
        }
        for step in &self.steps {
            let Wanted::Change(change) = step.clone() else { return None };
            transaction = transaction.change(match (self.lease, change) {
                (None, change) | (Some(_), change @ (Change::AppendEntry { .. } | Change::Delete(_))) => change,
                (Some(lease), change) => change.attached_to(lease),
            });
        }
        Some(transaction)
    }
}

fn required(requirement: Requirement) -> Option<(Thing, Condition)> {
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
    let records = records.into_iter().map(|record| record.map(Thing::Record));
    let things = records.chain([value.map(Thing::Value), document.map(Thing::Document)]);
    let exists = exists.map(|exists| if exists { Condition::Exists } else { Condition::Missing });
    let conditions = [exists, version.map(Condition::Version), mod_revision.map(Condition::ModRevision)];
    Some((only(things)?, only(conditions)?))
}

/// The one that is there; `None` if there is none, or more than one.
fn only<T>(of: impl IntoIterator<Item = Option<T>>) -> Option<T> {
    let mut of = of.into_iter().flatten();
    of.next().filter(|_| of.next().is_none())
}

fn wanted(step: Step) -> Result<Wanted, String> {
    let text = |json: Box<RawValue>| json.get().to_owned();
    Ok(match step {
        Step::SetValue { namespace, key, value, value_base64 } => {
            let value = match (value, value_base64) {
                (Some(json), None) => Value::Json(text(json)),
                (None, Some(base64)) => Value::Bytes(bytes("value", None, Some(base64))?),
                _ => return Err("must have either value or value_base64".into()),
            };
            Wanted::SetValue(namespace, Set::new(key, value))
        }
        Step::InsertDocument { collection, document } => Wanted::Insert { collection, document: text(document) },
        Step::UpdateDocuments { collection, filter, update, upsert } => {
            let filter = text(filter);
            let update = text(update);
            Wanted::Update { collection, modification: Modification { filter, update, upsert, ..Default::default() } }
        }
        Step::ReplaceDocument { collection, id, document } => {
            Wanted::Replace { place: DocumentPlace { collection, id }, document: text(document) }
        }
        Step::DeleteDocuments { collection, filter } => Wanted::DeleteDocuments { collection, filter: text(filter) },
        Step::Delete(Record::Value(place)) => Wanted::DeleteValue(place),
        step => Wanted::Change(change(step)?),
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
            Change::StoreMessage(Message { id, from, to, content, timestamp, large: None })
        }
        Step::AppendEntry { group, term, index, entry } => {
            Change::AppendEntry { group, entry: LogEntry { term, index, entry_json: entry.get().into() } }
        }
        Step::Delete(Record::Message(id)) => Change::Delete(RecordId::Message(id)),
        Step::Delete(Record::State(key)) => Change::Delete(RecordId::State(key)),
        Step::Delete(Record::NodeState(node_id)) => Change::Delete(RecordId::NodeState(node_id)),
        Step::Delete(Record::Route(destination)) => Change::Delete(RecordId::Route(destination)),
        Step::Delete(Record::Config(key)) => Change::Delete(RecordId::Config(key)),
        Step::Delete(Record::LogEntry(place)) => Change::Delete(place.into()),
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

    /// What is done by one call.
    fn one_call(text: &str) -> Transaction {
        match read(text).unwrap() {
            Asked::OneCall(transaction) => transaction,
            Asked::Held(together) => panic!("{together:?}"),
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
        let kept = Change::SaveConfig { key: "k".into(), value_json: "[123456789012345678901234, 0.10]".into() };
        assert_eq!(one_call(text).changes, [kept]);
    }

    #[test]
    fn null_is_a_value() {
        let Asked::Held(together) = read("change: [{set_value: {key: k, value: null}}]").unwrap() else { panic!() };
        assert_eq!(together.steps, [Wanted::SetValue(String::new(), Set::new("k", Value::Json("null".into())))]);
    }

    #[test]
    fn a_file_is_a_transaction() {
        let text = EXAMPLE.split("\n\n").nth(1).unwrap();
        let Asked::Held(together) = read(text).unwrap() else { panic!("values and documents are in it") };
        let counts = (together.required.len(), together.steps.len());
        assert_eq!(counts, (2, 12));
        let collection = "shop.orders".to_owned();
        let document = r#"{"item":"tea"}"#.to_owned();
        assert_eq!(together.steps[7], Wanted::Insert { collection, document });
        let item = "\n    - ";
        let of_one_call = |step: &&str| !step.contains("set_value") && !step.contains("_document");
        let steps: Vec<&str> = text.split(item).filter(of_one_call).collect();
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
    fn what_is_wrong_is_named_with_its_place() {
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
