//! Arguments as JSON for the process, and its results from JSON. `$json`, `$bytes` and `$bigint` mark what JSON does not have.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use meshstore::{Cause, Error, client::Stored, contract::*};
use meshstore_api::model::kind;
use serde_json::{Value as Json, json};

pub(super) fn bigint(number: u64) -> Json {
    json!({ "$bigint": number.to_string() })
}

pub(super) fn milliseconds(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

pub(super) fn json_text(text: &str) -> Json {
    json!({ "$json": text })
}

pub(super) fn from_value(value: &Value) -> Json {
    match value {
        Value::Json(text) => json_text(text),
        Value::Bytes(bytes) => json!({ "$bytes": STANDARD.encode(bytes) }),
    }
}

pub(super) fn from_condition(condition: Condition) -> Json {
    match condition {
        Condition::Exists => json!({ "exists": true }),
        Condition::Missing => json!({ "exists": false }),
        Condition::Version(version) => json!({ "version": version }),
        Condition::ModRevision(revision) => json!({ "revision": bigint(revision) }),
    }
}

pub(super) fn from_set_entry(expiring: &Expiring<SetEntry>) -> Json {
    let entry = &expiring.write;
    json!({
        "key": entry.key, "value": from_value(&entry.value), "metadata": entry.metadata.as_deref().map(json_text),
        "overwrite": entry.overwrite, "condition": entry.condition.map(from_condition),
        "ttlMs": expiring.ttl.map(milliseconds),
    })
}

pub(super) fn from_filter(filter: Filter) -> Json {
    let each = |filters: Vec<Filter>| filters.into_iter().map(from_filter).collect::<Json>();
    match filter {
        Filter::All(filters) => json!({ "and": each(filters) }),
        Filter::Any(filters) => json!({ "or": each(filters) }),
        Filter::Not(filter) => json!({ "not": from_filter(*filter) }),
        Filter::Field(one) => {
            let (_, operator) = Operator::ALL.iter().find(|(operator, _)| *operator == one.operator).unwrap();
            json!({ "field": one.field, "operator": operator, "value": json_text(&one.operand) })
        }
    }
}

pub(super) fn from_sort(fields: &[SortField]) -> Json {
    fields.iter().map(|by| json!({ "field": by.field, "order": if by.descending { "desc" } else { "asc" } })).collect()
}

/// Empty if it is absent.
pub(super) fn text(json: &Json) -> String {
    json.as_str().unwrap_or_default().into()
}

pub(super) fn number(json: &Json) -> u64 {
    json.as_u64().unwrap_or_else(|| text(&json["$bigint"]).parse().unwrap())
}

pub(super) fn list<T>(json: &Json, item: impl Fn(&Json) -> T) -> Vec<T> {
    json.as_array().unwrap().iter().map(item).collect()
}

pub(super) fn page<T>(json: &Json, item: impl Fn(&Json) -> T) -> Page<T> {
    Page {
        items: list(&json["items"], item),
        next_cursor: text(&json["nextCursor"]),
        revision: number(&json["revision"]),
    }
}

pub(super) fn saved(json: &Json) -> Saved {
    Saved { revision: number(&json["revision"]), version: number(&json["version"]) }
}

pub(super) fn entry(json: &Json) -> Entry {
    let value = match json["value"]["$bytes"].as_str() {
        Some(bytes) => Value::Bytes(STANDARD.decode(bytes).unwrap().into()),
        None => Value::Json(text(&json["value"]["$json"])),
    };
    Entry { key: text(&json["key"]), value, metadata: metadata(json) }
}

fn stored<T>(value: T, info: &Json) -> Stored<T> {
    let [created_at_ms, updated_at_ms, create_revision, mod_revision, version] =
        ["createdAt", "updatedAt", "createRevision", "revision", "version"].map(|name| number(&info[name]));
    Stored { value, created_at_ms, updated_at_ms, create_revision, mod_revision, version }
}

pub(super) fn metadata(json: &Json) -> Metadata {
    let info = &json["info"];
    let Stored { value: attributes, created_at_ms, updated_at_ms, create_revision, mod_revision, version } =
        stored(json["metadata"].get("$json").map(text), info);
    let principal = text(&info["principal"]);
    let attributes_revision = number(&info["metadataRevision"]);
    Metadata {
        created_at_ms,
        updated_at_ms,
        create_revision,
        mod_revision,
        version,
        principal,
        lease: None,
        attributes,
        attributes_revision,
    }
}

pub(super) fn version(json: &Json) -> Version {
    match json.get("deletedAt") {
        Some(at) => Version::Deleted { revision: number(&json["revision"]), at_ms: number(at) },
        None => Version::Value(entry(json)),
    }
}

pub(super) fn index(json: &Json) -> Index {
    let fields = list(&json["fields"], |by| SortField { field: text(&by["field"]), descending: by["order"] == "desc" });
    Index { name: text(&json["name"]), fields, ready: json["ready"] == true, built: number(&json["built"]) }
}

pub(super) fn namespace(json: &Json) -> Namespace {
    let [history, max_entries, max_bytes, entries, bytes] =
        ["history", "maxEntries", "maxBytes", "entries", "bytes"].map(|name| number(&json[name]));
    let settings = NamespaceSettings { history: history.try_into().unwrap(), max_entries, max_bytes };
    let metadata = stored(text(&json["metadata"]["$json"]), &json["info"]);
    let indexes = list(&json["indexes"], index);
    Namespace { name: text(&json["name"]), settings, metadata, entries, bytes, indexes }
}

pub(super) fn found(json: &Json) -> Found {
    let plan = &json["explanation"];
    let entries = list(&json["items"], entry);
    let access = match plan.get("index") {
        Some(index) => {
            let [fields, ranges] = ["fields", "ranges"].map(|name| number(&index[name]).try_into().unwrap());
            Access::Index { name: text(&index["name"]), fields, ranges, ordered: index["ordered"] == true }
        }
        None if plan["access"] == "keys" => Access::Keys,
        None => Access::Scan,
    };
    let [keys_examined, values_examined] = ["keysExamined", "valuesExamined"].map(|name| number(&plan[name]));
    let sorted = plan["sorted"] == true;
    let returned = entries.len() as u64;
    let building = list(&plan["building"], text);
    let explanation = Explanation { access, sorted, keys_examined, values_examined, returned, building };
    Found { entries, next_cursor: text(&json["nextCursor"]), explanation }
}

pub(super) fn error(json: &Json) -> Error {
    let detail = |name: &str| text(&json[name]);
    match detail("class").as_str() {
        "InvalidArgument" => {
            let field = detail("field").replace("transactionId", "transaction").replace("ttlMs", "ttl_ms");
            Error::InvalidArgument { field, value: detail("value"), rule: detail("rule") }
        }
        "NotFound" => Error::NotFound { kind: kind::known(&detail("kind")), name: detail("name") },
        "AlreadyExists" => Error::already_exists(kind::known(&detail("kind")), detail("name")),
        "Refused" => Error::Refused(detail("text")),
        "ConditionFailed" => Error::ConditionFailed(detail("text")),
        "TransactionAborted" => Error::TransactionAborted(detail("text")),
        "QuotaExceeded" => Error::ResourceExhausted {
            cause: Cause::from_name(&detail("cause")),
            reason: detail("text"),
            retry_after_ms: detail("retry_after_ms").parse().unwrap(),
        },
        _ => Error::Unexpected(json.to_string()),
    }
}
