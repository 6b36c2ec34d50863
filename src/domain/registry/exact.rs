//! Arbitrary-precision numbers in contracts, results and metadata.
//!
//! All JSON of the registry is read and written by this module. Numbers that `serde_json` would round become [`placeholder`]s, which
//! never leave the registry. Typed fields, such as a duration, get no placeholders, and are parsed according to their type.

use std::borrow::Cow;

use meshstore_api::{
    Error, Result,
    model::{
        json,
        numbers::{
            decimal::Decimal,
            placeholder::{self, map_numbers, number_value},
            tokens::split_token,
        },
    },
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// Members that may contain any JSON. In all others the type of a number is known.
const UNTYPED_MEMBERS: [&str; 6] = ["document", "_written", "changes", "metadata", "set_metadata", "sample_errors"];
/// The member that may itself be a number.
const RESULT: &str = "result";
/// A depth that is never reached.
const NEVER: usize = usize::MAX;
/// `serde_json` replaces an object that has this member by the JSON in that member, or fails to parse it.
const RESERVED_MEMBER: &str = "$serde_json::private::RawValue";

/// Parses input from a caller. Errors: `InvalidArgument` naming `field`, with the location in it.
pub fn parsed<T: DeserializeOwned>(field: &str, text: &str) -> Result<T> {
    check_member_names(text).map_err(|reason| Error::invalid(field, "", reason))?;
    // On an error, parse the original text instead, so that the message describes what the caller sent.
    json::parsed(field, &with_placeholders(text)).or_else(|_| json::parsed(field, text))
}

/// Errors: the JSON has a member that [`read`] would not return as it was stored.
pub(super) fn check_member_names(text: &str) -> std::result::Result<(), String> {
    let mut rest = text;
    while !rest.is_empty() {
        let (token, after) = split_token(rest);
        if token.starts_with('"') && after.trim_start().starts_with(':') && name(token) == RESERVED_MEMBER {
            return Err(format!("the member name {RESERVED_MEMBER} is reserved: choose another"));
        }
        rest = after;
    }
    Ok(())
}

/// Parses what the registry has stored.
pub(super) fn read<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_str(&with_placeholders(text))
}

/// Serialises an item. Errors: `Unexpected` for a type that JSON cannot represent.
pub fn written(item: &impl Serialize) -> Result<String> {
    json::written(item).map(|text| placeholder::restore(&text).into_owned())
}

/// Formats a value for messages.
pub(super) fn display(value: &Value) -> String {
    placeholder::restore(&value.to_string()).into_owned()
}

/// The exact number; `None` for other values.
pub(super) fn number(value: &Value) -> Option<Decimal> {
    Decimal::parse(&placeholder::number_text(value)?)
}

/// Normalises all numbers in a value, so that equal ones have the same form: `1.0` and `1e0` become `1`.
pub(super) fn normalize_numbers(value: &Value) -> Value {
    map_numbers(value, &|digits| match Decimal::parse(digits).map(|number| number.to_json()) {
        Some(text) => number_value(&text),
        None => number_value(digits),
    })
}

/// Rounds all numbers in a value to 64 bits, for code that cannot handle arbitrary precision.
pub(super) fn round_numbers(value: &Value) -> Value {
    map_numbers(value, &|digits| digits.parse().map_or(Value::Null, Value::Number))
}

/// In members that may contain any JSON, replaces the numbers that would be rounded with placeholders.
fn with_placeholders(text: &str) -> String {
    let mut output = String::with_capacity(text.len());
    let mut rest = text;
    let mut depth = 0usize;
    // Numbers keep their digits from this depth on.
    let mut exact_depth = NEVER;
    // The depth of the member that set `exact_depth`.
    let mut member_depth = 0;
    while let Some(first) = rest.chars().next() {
        let (token, after) = split_token(rest);
        rest = after;
        match first {
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            '"' if after.trim_start().starts_with(':') && (exact_depth == NEVER || depth <= member_depth) => {
                member_depth = depth;
                exact_depth = match &*name(token) {
                    RESULT => depth,
                    name if UNTYPED_MEMBERS.contains(&name) => depth + 1,
                    _ => NEVER,
                };
            }
            '-' | '0'..='9' if depth >= exact_depth => {
                output.push_str(placeholder::for_number(token).as_deref().unwrap_or(token));
                continue;
            }
            _ => {}
        }
        output.push_str(token);
    }
    output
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
    fn equal_numbers_are_equal_and_others_are_not() {
        let is_same = |one: &str, other: &str| {
            normalize_numbers(&placeholder::parse(one).unwrap())
                == normalize_numbers(&placeholder::parse(other).unwrap())
        };
        assert!(is_same(r#"{"a":[1.10,1e2,0]}"#, r#"{"a":[1.1,100.0,-0.0]}"#));
        assert!(!is_same(LONG, "12345678901234567890.123456788") && !is_same("1", "\"1\""));
        assert_eq!(
            round_numbers(&placeholder::parse(&format!("[{LONG},1]")).unwrap()),
            json!([1.2345678901234567e19, 1])
        );
    }

    #[test]
    fn a_member_that_could_not_be_read_back_is_refused() {
        let record = |sample: &str| {
            parsed::<ValidationRecord>("validations", &format!(r#"{{"sample_errors":[{{"value":{sample}}}]}}"#))
        };
        for name in [RESERVED_MEMBER, r"\u0024serde_json::private::RawValue"] {
            let refused = record(&format!(r#"{{"a":1,"{name}":"1"}}"#));
            assert!(matches!(refused, Err(Error::InvalidArgument { .. })), "{refused:?}");
        }
        assert!(record(&format!(r#"{{"a":"{RESERVED_MEMBER}"}}"#)).is_ok());
    }

    #[test]
    fn typed_members_parse_normally_and_untyped_ones_keep_their_digits() {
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
