//! Carries numbers of any length through a [`Value`], whose own numbers have 64 bits.
//!
//! A number that would change is replaced by an object with one member before the text is parsed, and restored when the value has
//! been written. The member's value is the number as it was written. Its name is random and different in each process, so it
//! cannot collide with user data, and placeholders must never be stored or sent.
//!
//! The feature `arbitrary_precision` of `serde_json` would do the same, but change the behaviour of every program that links this
//! crate.

use std::{
    borrow::Cow,
    hash::{BuildHasher as _, RandomState},
    sync::LazyLock,
};

use serde_json::{Map, Value};

use super::digits::{is_changed, parse_lossless, replaced};
use crate::model::json_value;

/// The name of a placeholder's member.
static MARK: LazyLock<String> = LazyLock::new(|| {
    let random = RandomState::new();
    format!("number-{:016x}{:016x}", random.hash_one(0), random.hash_one(1))
});

/// Parses JSON, and keeps all digits of its numbers. Errors: it is not JSON.
pub fn parse(text: &str) -> serde_json::Result<Value> {
    json_value::read(&replaced(text, for_number))
}

/// The JSON of the placeholder for a number; `None` if it needs none, or is malformed or out of range.
pub fn for_number(number: &str) -> Option<String> {
    is_changed(number).then(|| format!(r#"{{"{}":"{number}"}}"#, *MARK))
}

/// A number as a value: a placeholder if it needs one.
pub fn number_value(number: &str) -> Value {
    match parse_lossless(number) {
        Ok(Some(number)) => number.into(),
        _ => Map::from_iter([(MARK.clone(), number.into())]).into(),
    }
}

/// The text of a number or a placeholder; `None` for other values.
pub fn number_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::Number(number) => Some(number.to_string().into()),
        Value::Object(members) if members.len() == 1 => members.get(&*MARK)?.as_str().map(Cow::Borrowed),
        _ => None,
    }
}

/// Replaces each number and placeholder in a value by the result of calling `convert` on its text.
pub fn map_numbers(value: &Value, convert: &impl Fn(&str) -> Value) -> Value {
    match (number_text(value), value) {
        (Some(number), _) => convert(&number),
        (None, Value::Array(elements)) => elements.iter().map(|element| map_numbers(element, convert)).collect(),
        (None, Value::Object(members)) => {
            members.iter().map(|(name, member)| (name.clone(), map_numbers(member, convert))).collect()
        }
        (None, other) => other.clone(),
    }
}

/// Turns the placeholders in a text back into numbers. They must have been written as compact JSON.
pub fn restore(text: &str) -> Cow<'_, str> {
    if !text.contains(&*MARK) {
        return text.into();
    }
    let opening = format!(r#"{{"{}":""#, *MARK);
    let mut parts = text.split(&opening);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |restored, part| restored + &part.replacen("\"}", "", 1)).into()
}

/// Serializes a value without losing digits, in a format that leaves plain strings unquoted, such as YAML. Errors:
/// those of `write`.
pub fn write_unquoted<E>(value: &Value, write: impl FnOnce(&Value) -> Result<String, E>) -> Result<String, E> {
    let with_marks = map_numbers(value, &|number| format!("{}{number}", *MARK).into());
    Ok(write(&with_marks)?.replace(&*MARK, ""))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_keep_their_digits() {
        for text in [
            r#"{"a":[12345678901234567890123,0.10,-1.50E+3,1,-2.5],"b":"12345678901234567890123 \" 0.10","c\\":1.0}"#,
            "12345678901234567890123",
            "-0",
            r#"{"o":{"$serde_json::private::RawValue":"1"}}"#,
            r#"[{},[],"é 1.00",null,0.10,"}"]"#,
        ] {
            let value = json!({ "is": parse(text).unwrap() });
            assert_eq!(restore(&value.to_string()), format!("{{\"is\":{text}}}"));
        }
        assert_eq!(parse("{\"a\": 1}").unwrap(), json!({ "a": 1 }));
        for invalid in ["{\"a", "1.2.3", "01", "[1e400]", "-"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
