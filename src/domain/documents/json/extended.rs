//! Extended JSON: MongoDB's notation (in `mongoexport` and its drivers) for values that JSON has no type for.
//!
//! ```text
//! {"$oid": "5f2b..."}  {"$uuid": "..."}                                   the text
//! {"$date": "2025-11-22T00:00:00Z"}  {"$date": {"$numberLong": "17..."}}  "2025-11-22T00:00:00.000Z"
//! {"$numberInt": "5"}  {"$numberLong": "5"}  {"$numberDouble": "0.5"}  {"$numberDecimal": "0.50"}      the number, with all its digits
//! ```
//!
//! Such values are converted to plain JSON in incoming documents, filters and updates. Other objects with a `$` name,
//! like `{"$ref": ...}` in a JSON Schema, stay as they were sent. In a document, NaN, the infinities, and dates outside
//! the years 0 to 9999 also stay as they were sent.

use std::borrow::Cow;

use meshstore_api::{Error, Result};
use serde_json::value::RawValue;

use super::{
    datetime,
    tree::{Tree, write_name},
};
use crate::query::decimal::Decimal;

/// The name that marks a datetime.
const DATE: &str = "$date";
/// How Extended JSON writes `/^a/i`: `{"$regularExpression": {"pattern": "^a", "options": "i"}}`.
pub(crate) const REGEX_LITERAL: &str = "$regularExpression";

/// How stored migration steps write a number that does not fit into 64 bits: `{"$number": "12345678901234567890123"}`.
pub(crate) const EXACT_NUMBER: &str = "$number";

/// Serializes a value of a stored step, turning each `{"$number": ...}` into an ordinary number with all its digits.
pub(crate) fn unwrap_exact_numbers(value: &serde_json::Value) -> Result<String> {
    let unwrap = |_: &str, text: &str| {
        let digits = only_member(text).filter(|(name, _)| name == EXACT_NUMBER);
        Ok(digits.and_then(|(_, digits)| serde_json::from_str::<String>(digits).ok()).filter(|text| is_number(text)))
    };
    replace_values("using", &value.to_string(), unwrap).map(Cow::into_owned)
}

fn is_number(text: &str) -> bool {
    serde_json::from_str::<&RawValue>(text).is_ok() && Decimal::parse(text).is_some()
}

/// The only member of an object, if its name begins with `$`.
pub(crate) fn only_member(text: &str) -> Option<(String, &str)> {
    if !text.starts_with('{') || !text.get(1..)?.trim_start().starts_with("\"$") {
        return None;
    }
    let mut members = Tree::members(text).ok()?;
    let (name, value) = members.pop()?;
    members.is_empty().then_some((name, value))
}

/// Whether a value is written as `{"$date": ...}`, or is a list of such values.
pub(crate) fn is_date(text: &str) -> bool {
    if text.starts_with('[') {
        let elements: Vec<&RawValue> = serde_json::from_str(text).unwrap_or_default();
        return !elements.is_empty() && elements.iter().all(|element| is_date(element.get()));
    }
    only_member(text).is_some_and(|(name, _)| name == DATE)
}

/// The plain value of an object in this notation; `None` if it is an ordinary object. Errors: `InvalidArgument` naming
/// `location`.
pub(crate) fn convert_value(location: &str, text: &str) -> Result<Option<String>> {
    let Some((name, inner)) = only_member(text) else { return Ok(None) };
    let string = || serde_json::from_str::<String>(inner).ok();
    let invalid = |rule: &str| Err(Error::invalid(format!("{location}.{name}"), inner, rule));
    match name.as_str() {
        "$oid" | "$uuid" => match string() {
            Some(id) => Ok(Some(serde_json::Value::from(id).to_string())),
            None => invalid("must be a string"),
        },
        DATE => match datetime::parse_unix_ms(inner).and_then(datetime::from_unix_ms) {
            Some(date) => Ok(Some(format!("\"{date}\""))),
            None => invalid(datetime::EXPECTED_EXTENDED),
        },
        "$numberInt" | "$numberLong" | "$numberDouble" | "$numberDecimal" => {
            match string().filter(|text| is_number(text)) {
                Some(number) => Ok(Some(number)),
                None => invalid("must be a number in a string; JSON has neither NaN nor Infinity"),
            }
        }
        _ => Ok(None),
    }
}

/// Replaces every Extended JSON object in a text by its plain value, and leaves the rest unchanged. The text must be valid
/// JSON. Errors: `InvalidArgument` naming the location.
pub(crate) fn to_plain_json<'t>(location: &str, text: &'t str) -> Result<Cow<'t, str>> {
    replace_values(location, text, convert_value)
}

/// Like [`to_plain_json`], for a document. Values that have no plain form stay as they are.
pub(crate) fn to_plain_document(text: &str) -> Result<Cow<'_, str>> {
    replace_values("document", text, |location, text| match convert_value(location, text) {
        Err(_) if is_bson_only(text) => Ok(Some(text.into())),
        converted => converted,
    })
}

/// The string in `{"$date": ...}`, if that has a [type mark](datetime::has_type_mark). It is how a client writes its own date type
/// in a query.
pub(crate) fn marked_date(text: &str) -> Option<&str> {
    only_member(text).filter(|(name, inner)| name == DATE && datetime::has_type_mark(inner)).map(|(_, inner)| inner)
}

/// Replaces each [`marked_date`] in a text by its string, with its mark and all of its digits.
pub(crate) fn unwrap_marked_dates<'t>(location: &str, text: &'t str) -> Result<Cow<'t, str>> {
    replace_values(location, text, |_, text| Ok(marked_date(text).map(Into::into)))
}

/// Whether a value that cannot be converted is valid in MongoDB, rather than malformed.
fn is_bson_only(text: &str) -> bool {
    only_member(text).is_some_and(|(name, inner)| match name.as_str() {
        "$numberDouble" | "$numberDecimal" => [r#""NaN""#, r#""Infinity""#, r#""-Infinity""#].contains(&inner),
        DATE => datetime::parse_unix_ms(inner).is_some(),
        _ => false,
    })
}

fn replace_values<'t>(
    location: &str,
    text: &'t str,
    convert: fn(&str, &str) -> Result<Option<String>>,
) -> Result<Cow<'t, str>> {
    if !text.contains("\"$") {
        return Ok(Cow::Borrowed(text));
    }
    let text = text.trim();
    if let Some(value) = convert(location, text)? {
        return Ok(Cow::Owned(value));
    }
    let mut changed = false;
    let mut append = |location: &str, value: &'t str, into: &mut String| -> Result<()> {
        let value = replace_values(location, value, convert)?;
        changed |= matches!(value, Cow::Owned(_));
        into.push_str(&value);
        Ok(())
    };
    let mut output = String::with_capacity(text.len());
    match text.as_bytes().first() {
        Some(b'{') => {
            // Names that are not valid UTF-8 are refused later, when the text is used.
            let Ok(members) = Tree::members(text) else { return Ok(Cow::Borrowed(text)) };
            for (name, value) in members {
                output.push(if output.is_empty() { '{' } else { ',' });
                write_name(&name, &mut output);
                append(&format!("{location}.{name}"), value, &mut output)?;
            }
            output.push('}');
        }
        Some(b'[') => {
            let elements: Vec<&'t RawValue> = serde_json::from_str(text).unwrap_or_default();
            for (position, element) in elements.into_iter().enumerate() {
                output.push(if position == 0 { '[' } else { ',' });
                append(&format!("{location}[{position}]"), element.get(), &mut output)?;
            }
            output.push(']');
        }
        _ => {}
    }
    Ok(if changed { Cow::Owned(output) } else { Cow::Borrowed(text) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extended_json_types_become_plain_values() {
        for (text, expected) in [
            (
                r#"{"_id":{"$oid":"5f2b"},"n":{"$numberLong":"9007199254740993"}}"#,
                r#"{"_id":"5f2b","n":9007199254740993}"#,
            ),
            (r#"{"at":{"$date":"2025-11-22T01:00:00+01:00"}}"#, r#"{"at":"2025-11-22T00:00:00.000Z"}"#),
            (
                r#"[{"$date":{"$numberLong":"-1"}},{"$date":0}]"#,
                r#"["1969-12-31T23:59:59.999Z","1970-01-01T00:00:00.000Z"]"#,
            ),
            (r#"{"p":[{ "$numberDecimal" : "0.50" }], "q": 1.0}"#, r#"{"p":[0.50],"q":1.0}"#),
            (r#"{"a": {"$ref": "x"}, "$set": {"b": 1}}"#, r#"{"a": {"$ref": "x"}, "$set": {"b": 1}}"#),
            (r#"{"a":{"$date":"2025-11-22T00:00:00Z","b":1}}"#, r#"{"a":{"$date":"2025-11-22T00:00:00Z","b":1}}"#),
            (r#"{"a":"$oid"}"#, r#"{"a":"$oid"}"#),
        ] {
            assert_eq!(to_plain_json("document", text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn exact_numbers_are_unwrapped_with_all_digits() {
        let value = serde_json::json!({ "a": [{ "$number": "1.10" }, { "$number": "x" }, { "$number": "1", "b": 2 }], "$number": "\"}" });
        let json = unwrap_exact_numbers(&value).unwrap();
        assert!(json.contains(r#"[1.10,{"$number":"x"},{"$number":"1","b":2}]"#), "{json}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["$number"], "\"}");
    }

    #[test]
    fn invalid_extended_json_is_refused_with_its_location() {
        for (text, location) in [
            (r#"{"at":{"$date":"2025-11-22"}}"#, "document.at.$date"),
            (r#"{"l":[{"$numberDouble":"NaN"}]}"#, "document.l[0].$numberDouble"),
            (r#"{"n":{"$numberLong":5}}"#, "document.n.$numberLong"),
            (r#"{"n":{"$numberLong":"[5]"}}"#, "document.n.$numberLong"),
            (r#"{"_id":{"$oid":5}}"#, "document._id.$oid"),
        ] {
            match to_plain_json("document", text) {
                Err(Error::InvalidArgument { field, .. }) => assert_eq!(field, location, "{text}"),
                other => panic!("{text}: {other:?}"),
            }
        }
    }
}
