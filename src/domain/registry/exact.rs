//! Arbitrary-precision numbers in contracts, results and metadata.
//!
//! `serde_json` would round them: a [`Value`] holds 64-bit numbers. Its feature `arbitrary_precision` would avoid that, but it
//! would change the behaviour of every program that links this crate. So a number that would be rounded is represented as an
//! object with a single member. That member's name is a code point that Unicode reserves for internal use, and its value is the
//! number as it was written. All JSON of the registry is read and written by this module, so such objects never leave it. If
//! another member's name begins with that code point, the code point is escaped by doubling.

use std::borrow::Cow;

use meshstore_api::{
    Result,
    model::{
        json,
        numbers::{decimal::Decimal, digits::parse_lossless, tokens::split_token},
    },
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Number, Value};

/// The name of the member that contains the digits.
const DIGITS: &str = "\u{fdd0}";
/// Members that may contain any JSON. In all others the type of a number is known.
const UNTYPED_MEMBERS: [&str; 6] = ["document", "_written", "changes", "metadata", "set_metadata", "sample_errors"];
/// The member that may itself be a number.
const RESULT: &str = "result";
/// A depth that is never reached.
const NEVER: usize = usize::MAX;

/// Parses input from a caller. Errors: `InvalidArgument` naming `field`, with the location in it.
pub fn parsed<T: DeserializeOwned>(field: &str, text: &str) -> Result<T> {
    // On an error the original text is parsed, so that the message fits it.
    json::parsed(field, &wrap_numbers(text, NEVER)).or_else(|_| json::parsed(field, text))
}

/// Parses what the registry has stored.
pub(super) fn read<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_str(&wrap_numbers(text, NEVER))
}

/// Parses JSON and keeps the digits of all numbers.
pub(super) fn value(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(&wrap_numbers(text, 0))
}

/// Serialises an item. Errors: `Unexpected` for a type that JSON cannot represent.
pub fn written(item: &impl Serialize) -> Result<String> {
    json::written(item).map(|text| unwrap_numbers(&text).into_owned())
}

/// Formats a value for messages.
pub(super) fn display(value: &Value) -> String {
    unwrap_numbers(&value.to_string()).into_owned()
}

/// The text of a number; `None` for other values.
fn digits(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::Number(number) => Some(Cow::Owned(number.to_string())),
        Value::Object(members) if members.len() == 1 => members.get(DIGITS)?.as_str().map(Cow::Borrowed),
        _ => None,
    }
}

/// The exact number; `None` for other values.
pub(super) fn number(value: &Value) -> Option<Decimal> {
    Decimal::parse(&digits(value)?)
}

/// Normalises all numbers in a value, so that equal ones have the same form: `1.0` and `1e0` become `1`.
pub(super) fn normalize_numbers(value: &Value) -> Value {
    map_numbers(value, &|digits| match Decimal::parse(digits).map(|number| number.to_json()) {
        Some(text) => number_value(&text),
        None => number_value(digits),
    })
}

/// Rounds all numbers in a value to 64 bits, for code limited to those.
pub(super) fn round_numbers(value: &Value) -> Value {
    map_numbers(value, &|digits| digits.parse().map_or(Value::Null, Value::Number))
}

fn map_numbers(value: &Value, convert: &impl Fn(&str) -> Value) -> Value {
    match (digits(value), value) {
        (Some(digits), _) => convert(&digits),
        (None, Value::Array(elements)) => elements.iter().map(|element| map_numbers(element, convert)).collect(),
        (None, Value::Object(members)) => {
            members.iter().map(|(name, member)| (name.clone(), map_numbers(member, convert))).collect()
        }
        (None, other) => other.clone(),
    }
}

/// The representation of a number in a value.
fn number_value(digits: &str) -> Value {
    match parse_lossless(digits) {
        Ok(Some(number)) => number.into(),
        _ => Map::from_iter([(DIGITS.to_owned(), digits.into())]).into(),
    }
}

/// Replaces numbers that would be rounded by objects: those inside `min_depth` or more brackets, and those in members that may
/// contain any JSON.
fn wrap_numbers(text: &str, min_depth: usize) -> String {
    let mut output = String::with_capacity(text.len());
    let mut rest = text;
    let mut depth = 0usize;
    // Numbers keep their digits from this depth on.
    let mut exact_depth = min_depth;
    // The depth of the member that set `exact_depth`.
    let mut member_depth = 0;
    while let Some(first) = rest.chars().next() {
        let (token, after) = split_token(rest);
        rest = after;
        match first {
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            '"' if after.trim_start().starts_with(':') => {
                let name = name(token);
                if exact_depth == NEVER || depth <= member_depth {
                    member_depth = depth;
                    exact_depth = match &*name {
                        RESULT => depth,
                        name if UNTYPED_MEMBERS.contains(&name) => depth + 1,
                        _ => NEVER,
                    };
                }
                if name.starts_with(DIGITS) {
                    output.push_str(&Value::from(format!("{DIGITS}{name}")).to_string());
                    continue;
                }
            }
            // Malformed and excessively large numbers stay as they are, and the parser refuses them.
            '-' | '0'..='9' if depth >= exact_depth && token.parse::<Number>().is_ok() => {
                output.push_str(&number_value(token).to_string());
                continue;
            }
            _ => {}
        }
        output.push_str(token);
    }
    output
}

/// Turns the objects in compact JSON back into numbers.
fn unwrap_numbers(text: &str) -> Cow<'_, str> {
    if !text.contains(DIGITS) {
        return Cow::Borrowed(text);
    }
    let number = format!("{{\"{DIGITS}\":\"");
    let mut output = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        if let Some((digits, after)) = rest.strip_prefix(&number).and_then(|rest| rest.split_once("\"}")) {
            output.push_str(digits);
            rest = after;
            continue;
        }
        let (token, after) = split_token(rest);
        let is_name = first == '"' && after.starts_with(':');
        match token.strip_prefix('"').and_then(|name| name.strip_prefix(DIGITS)).filter(|_| is_name) {
            Some(name) => output.extend(["\"", name]),
            None => output.push_str(token),
        }
        rest = after;
    }
    Cow::Owned(output)
}

/// The name of a member, without quotes.
fn name(token: &str) -> Cow<'_, str> {
    match token.contains('\\') {
        true => serde_json::from_str(token).map_or(Cow::Borrowed(token), Cow::Owned),
        false => Cow::Borrowed(token.trim_matches('"')),
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::model::registry::{Issue, Run, ValidationRecord};
    use serde_json::json;

    use super::*;

    const LONG: &str = "12345678901234567890.123456789";

    #[test]
    fn all_json_is_written_as_it_was_read() {
        for text in [
            r#"{"a":[12345678901234567890123,0.10,-1.50E+3,1,-2.5],"b":"0.10 \" 1.0","c\\":1.0}"#.to_owned(),
            LONG.into(),
            "[{},[],\"é 1.00\",null]".into(),
            format!("{{\"{DIGITS}\":\"1.00\",\"{DIGITS}{DIGITS}a\":\"{DIGITS}{DIGITS}\"}}"),
        ] {
            assert_eq!(written(&value(&text).unwrap()).unwrap(), text);
        }
        let escaped = value(r#"{"\ufdd0":"1}"}"#).unwrap();
        assert_eq!((number(&escaped), written(&escaped).unwrap()), (None, format!("{{\"{DIGITS}\":\"1}}\"}}")));
        for wrong in ["{\"a", "1.2.3", "01", "[1e400]", "-"] {
            assert!(value(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn equal_numbers_are_equal_and_others_are_not() {
        let is_same = |one: &str, other: &str| {
            normalize_numbers(&value(one).unwrap()) == normalize_numbers(&value(other).unwrap())
        };
        assert!(is_same(r#"{"a":[1.10,1e2,0]}"#, r#"{"a":[1.1,100.0,-0.0]}"#));
        assert!(!is_same(LONG, "12345678901234567890.123456788") && !is_same("1", "\"1\""));
        assert_eq!(round_numbers(&value(&format!("[{LONG},1]")).unwrap()), json!([1.2345678901234567e19, 1]));
    }

    #[test]
    fn members_of_a_type_are_read_as_ever() {
        let sent =
            format!(r#"{{"duration_ms":1.50,"row_count":7,"sample_errors":[{{"value":{LONG}}}],"error_rate":0.10}}"#);
        let record: ValidationRecord = parsed("validations", &sent).unwrap();
        assert_eq!((record.duration_ms, record.error_rate), (Some(1.5), 0.1));
        assert!(written(&record).unwrap().contains(&format!(r#"[{{"value":{LONG}}}]"#)));
        for result in [LONG.to_owned(), format!("{{\"revenue\":{LONG}}}")] {
            let run: Run = parsed("runs", &format!(r#"{{"result":{result},"completed_at_ms":5}}"#)).unwrap();
            assert!(written(&run).unwrap().contains(&format!("\"result\":{result},")));
        }
        for wrong in [r#"{"metadata":1.10}"#, r#"{"detected_at_ms":1.10}"#, r#"{"metadata":{"a":1.10},"title":1.10}"#] {
            let message = parsed::<Issue>("issues", wrong).unwrap_err().to_string();
            assert!(message.contains("is the number 1.1"), "{wrong}: {message}");
        }
    }
}
