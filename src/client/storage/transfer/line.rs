//! The format of export files: one JSON object per line.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use meshstore_api::{
    limits,
    model::json::{describe_error_in, locate_error_in},
};
use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;

use super::super::{
    Expiring, SetEntry, Value,
    walk::{Attachment, ValueCopy},
};

/// The version of the format that is written, and the latest that can be read.
const FORMAT: u32 = 1;

/// The first line of an export.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Head {
    meshstore_export: u32,
    namespace: String,
    revision: u64,
}

/// The last line of an export.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct End {
    end: bool,
    pub(super) values: u64,
}

/// The line of a value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    key: String,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    json: Option<String>,
    bytes: Option<String>,
    #[serde(borrow)]
    metadata: Option<&'a RawValue>,
    metadata_json: Option<String>,
    ttl_ms: Option<u64>,
    lease: Option<Attachment>,
}

/// Deserializes a member that is present, even if it is `null`.
fn present<'de: 'a, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'a RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

/// The kinds of lines.
pub(super) enum ParsedLine {
    Head,
    Value(ValueCopy),
    End(End),
}

/// Writes the first line of an export.
pub(super) fn head(namespace: &str, revision: u64) -> String {
    to_json(&Head { meshstore_export: FORMAT, namespace: namespace.into(), revision })
}

/// Writes the last line of an export.
pub(super) fn end(values: u64) -> String {
    to_json(&End { end: true, values })
}

/// Writes the line of a value.
pub(super) fn value(copy: &ValueCopy) -> String {
    let Expiring { write: entry, ttl } = &copy.entry;
    let mut line = format!("{{\"key\":{}", to_json(&entry.key));
    match &entry.value {
        Value::Json(json) => push_member(&mut line, "value", "json", json),
        Value::Bytes(bytes) => line.push_str(&format!(",\"bytes\":\"{}\"", STANDARD.encode(bytes))),
    }
    if let Some(attributes) = &entry.metadata {
        push_member(&mut line, "metadata", "metadata_json", attributes);
    }
    if let Some(ttl) = ttl {
        line.push_str(&format!(",\"ttl_ms\":{}", ttl.as_millis()));
    }
    if let Some(Attachment { id, at_ms }) = copy.lease {
        line.push_str(&format!(",\"lease\":{{\"id\":{id},\"at_ms\":{at_ms}}}"));
    }
    line.push('}');
    line
}

/// Adds a JSON text to a line exactly as it is, as the member `raw_name`. If it contains line breaks or surrounding spaces, it is
/// added as a string, as the member `quoted_name`.
fn push_member(line: &mut String, raw_name: &str, quoted_name: &str, json: &str) {
    match json.contains(['\n', '\r']) || json.trim() != json {
        false => line.push_str(&format!(",\"{raw_name}\":{json}")),
        true => line.push_str(&format!(",\"{quoted_name}\":{}", to_json(json))),
    }
}

/// Serializes strings, numbers and structs of these, for which serde_json cannot fail.
fn to_json(value: &(impl Serialize + ?Sized)) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// An error in the text of a value.
#[derive(Debug)]
pub(super) struct ParseError {
    /// The line within the text of the value, from 1.
    pub(super) line: u64,
    pub(super) problem: String,
}

impl<S: Into<String>> From<S> for ParseError {
    fn from(problem: S) -> Self {
        Self { line: 1, problem: problem.into() }
    }
}

/// Parses one JSON object of a file, which is usually one line.
pub(super) fn parse(line: &str) -> Result<ParsedLine, ParseError> {
    let parse_error = |error| {
        let (line, problem) = locate_error_in(line, &error);
        ParseError { line, problem }
    };
    // The first member decides which kind of line it is, so that errors are described in terms of that kind.
    let starts_with =
        |member: &str| line.trim_start().strip_prefix('{').is_some_and(|rest| rest.trim_start().starts_with(member));
    if starts_with("\"meshstore_export\"") {
        let head: Head = serde_json::from_str(line).map_err(parse_error)?;
        return match head.meshstore_export {
            1..=FORMAT => Ok(ParsedLine::Head),
            other => Err(format!(
                "the export has format {other}, but this program knows format {FORMAT}; use a newer meshstore"
            )
            .into()),
        };
    }
    if starts_with("\"end\"") {
        return serde_json::from_str(line).map(ParsedLine::End).map_err(parse_error);
    }
    let Line { key, value, json, bytes, metadata, metadata_json, ttl_ms, lease } =
        serde_json::from_str(line).map_err(parse_error)?;
    let value = match (value, json, bytes) {
        (Some(value), None, None) => Value::Json(value.get().to_owned()),
        (None, Some(json), None) => Value::Json(valid_json("json", json)?),
        (None, None, Some(bytes)) => {
            let bytes = STANDARD.decode(bytes).map_err(|error| format!("bytes must be base64: {error}"))?;
            Value::Bytes(bytes.into())
        }
        _ => return Err("a value must have exactly one of the members value, json and bytes".into()),
    };
    let metadata = match (metadata, metadata_json) {
        (Some(_), Some(_)) => return Err("metadata and metadata_json cannot be used together".into()),
        (metadata, json) => {
            let json = json.map(|json| valid_json("metadata_json", json)).transpose()?;
            metadata.map(|metadata| metadata.get().to_owned()).or(json)
        }
    };
    check(&key, &value, metadata.as_deref())?;
    if ttl_ms.is_some_and(|ttl_ms| !(1..=limits::TTL_MAX_MS).contains(&ttl_ms)) {
        return Err(format!("ttl_ms must be from 1 to {}", limits::TTL_MAX_MS).into());
    }
    if lease.is_some_and(|lease| lease.id == 0 || ttl_ms.is_none()) {
        return Err("lease needs the id of a lease, and ttl_ms, which applies if that lease has ended".into());
    }
    let write = SetEntry { metadata, ..SetEntry::new(key, value) };
    Ok(ParsedLine::Value(ValueCopy { entry: Expiring { write, ttl: ttl_ms.map(Duration::from_millis) }, lease }))
}

fn valid_json(member: &str, json: String) -> Result<String, String> {
    let parsed = serde_json::from_str::<IgnoredAny>(&json);
    parsed.map_err(|error| format!("{member} must hold one JSON value: {}", describe_error_in(&json, &error)))?;
    Ok(json)
}

/// Checks the limits of the contract, so that an invalid file is refused before anything is written.
fn check(key: &str, value: &Value, metadata: Option<&str>) -> Result<(), String> {
    if key.trim().is_empty() {
        return Err("key must not be empty or blank".into());
    }
    let sizes = [
        ("key", key.len(), limits::KEY_BYTES),
        ("the value", value.len(), limits::VALUE_BYTES),
        ("metadata", metadata.map_or(0, str::len), limits::ATTRIBUTES_BYTES),
    ];
    if let Some((subject, bytes, max)) = sizes.into_iter().find(|(_, bytes, max)| bytes > max) {
        return Err(format!("{subject} must be at most {max} bytes (given: {bytes})"));
    }
    match metadata {
        Some(metadata) if !metadata.trim_start().starts_with('{') => Err("metadata must be a JSON object".into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(value: Value, attributes: Option<&str>) -> ValueCopy {
        let write = SetEntry { metadata: attributes.map(str::to_owned), ..SetEntry::new("k\"\n", value) };
        ValueCopy { entry: Expiring::never(write), lease: None }
    }

    #[test]
    fn a_value_line_round_trips_exactly() {
        for (value, attributes) in [
            (Value::Json("null".into()), None),
            (Value::Json("{ \"a\": 90071992547409931, \"a\":1.0}".into()), Some("{\"x\": 1.0}")),
            (Value::Json(" 1 ".into()), None),
            (Value::Json("{\r\n\t\"a\": 1\n}".into()), Some("{\n}")),
            (Value::Json("\"end\"".into()), Some("{}")),
            (Value::Bytes(vec![0, 255, b'\n'].into()), None),
            (Value::Bytes(Default::default()), None),
        ] {
            let line = super::value(&entry(value.clone(), attributes));
            assert!(!line.contains('\n'), "{line}");
            let Ok(ParsedLine::Value(read)) = parse(&line) else { panic!("{line}") };
            assert_eq!(read, entry(value, attributes));
        }
    }

    #[test]
    fn the_lines_have_exactly_this_form() {
        assert_eq!(head("users", 42), r#"{"meshstore_export":1,"namespace":"users","revision":42}"#);
        assert_eq!(end(3), r#"{"end":true,"values":3}"#);
        let line = super::value(&entry(Value::Json("{\"a\": 1}".into()), Some("{\"b\": 2}")));
        assert_eq!(line, r#"{"key":"k\"\n","value":{"a": 1},"metadata":{"b": 2}}"#);
        assert_eq!(super::value(&entry(Value::Bytes("hello".into()), None)), r#"{"key":"k\"\n","bytes":"aGVsbG8="}"#);
    }

    #[test]
    fn an_invalid_line_is_refused_with_the_reason() {
        let long = format!("{{\"key\":\"{}\",\"value\":1}}", "k".repeat(limits::KEY_BYTES + 1));
        for (line, expected) in [
            ("", "EOF"),
            ("[]", "expected"),
            ("{\"key\":\"a\"}", "one of the members"),
            ("{\"key\":\"a\",\"value\":1,\"bytes\":\"\"}", "one of the members"),
            ("{\"key\":\"a\",\"valeu\":1}", "unknown field"),
            ("{\"key\":\"a\",\"json\":\"{\"}", "json must hold one JSON value"),
            ("{\"key\":\"a\",\"bytes\":\"?\"}", "base64"),
            ("{\"key\":\" \",\"value\":1}", "must not be empty"),
            ("{\"key\":\"a\",\"value\":1,\"metadata\":[]}", "JSON object"),
            ("{\"key\":\"a\",\"value\":1,\"metadata\":{},\"metadata_json\":\"{}\"}", "used together"),
            ("{\"meshstore_export\":2,\"namespace\":\"a\",\"revision\":1}", "newer"),
            (r#"{"key":"a","value":1,"lease":{"id":7,"at_ms":1}}"#, "and ttl_ms"),
            (r#"{"key":"a","value":1,"lease":{"id":0,"at_ms":1},"ttl_ms":5}"#, "id of a lease"),
            (long.as_str(), "at most 1024 bytes"),
        ] {
            match parse(line) {
                Err(ParseError { problem, .. }) => assert!(problem.contains(expected), "{line}: {problem}"),
                Ok(_) => panic!("{line} is a line"),
            }
        }
    }
}
