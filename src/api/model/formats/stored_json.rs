//! JSON texts as callers write and read them, kept exactly as they were stored.

use std::fmt;

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    Error, Result,
    model::numbers::{finite, tokens::split_token},
};

/// A JSON text, byte for byte as it was stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Json(String);

impl Json {
    /// Wraps a text without validating it: the server has checked it, or will.
    pub fn of(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text.
    pub fn raw(&self) -> &str {
        &self.0
    }

    /// The text, owned.
    pub fn into_raw(self) -> String {
        self.0
    }

    /// Deserializes the value. Two things that JSON allows, but Rust cannot represent, are replaced: half of a surrogate pair
    /// by `\u{FFFD}`, and a number beyond the range of a double by the nearest double.
    ///
    /// Errors: `Unexpected` if it does not have the shape of a `T`.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        let parsed = serde_json::from_str(&self.0).or_else(|error| match replace_unrepresentable(&self.0) {
            text if text == self.0 => Err(error),
            text => serde_json::from_str(&text),
        });
        parsed.map_err(|error| {
            Error::Unexpected(format!("the stored JSON is not a valid {}: {error}", std::any::type_name::<T>()))
        })
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Replaces what JSON allows but Rust types cannot represent; see [`Json::parse`].
fn replace_unrepresentable(text: &str) -> String {
    let mut repaired = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '"' => repair_string(rest, &mut repaired),
            '-' | '0'..='9' => {
                let (number, _) = split_token(rest);
                match number.parse() {
                    Ok(f64::INFINITY) => repaired.push_str(&format!("{:e}", f64::MAX)),
                    Ok(f64::NEG_INFINITY) => repaired.push_str(&format!("{:e}", f64::MIN)),
                    _ => repaired.push_str(number),
                }
                number.len()
            }
            other => {
                repaired.push(other);
                other.len_utf8()
            }
        };
        rest = rest.get(length.max(1)..).unwrap_or_default();
    }
    repaired
}

/// Copies the string at the beginning of `text`, including its quotes, and returns its length in `text`.
fn repair_string(text: &str, repaired: &mut String) -> usize {
    let unit = |at: usize| {
        let digits = text.get(at..)?.strip_prefix("\\u")?.get(..4)?;
        u16::from_str_radix(digits, 16).ok()
    };
    let mut at = 1;
    let mut chars = text.char_indices().skip(1);
    repaired.push('"');
    while let Some((offset, char)) = chars.next() {
        at = offset + char.len_utf8();
        if char != '\\' {
            repaired.push(char);
            if char == '"' {
                break;
            }
            continue;
        }
        let (length, is_valid) = match (unit(offset), unit(offset + 6)) {
            (Some(0xD800..0xDC00), Some(0xDC00..0xE000)) => (12, true),
            (Some(0xD800..0xE000), _) => (6, false),
            (Some(_), _) => (6, true),
            (None, _) => (2, true),
        };
        repaired.push_str(if is_valid { text.get(offset..offset + length).unwrap_or_default() } else { "\\ufffd" });
        // Skips the rest of the escape. The index is right because an escape is ASCII, except possibly for a single character
        // after the backslash.
        let _ = chars.nth(length - 2);
        at = offset + length;
    }
    at
}

/// Serializes a value as JSON for storage. Errors name the request field `field`.
pub fn text(field: &str, value: &(impl Serialize + ?Sized)) -> Result<String> {
    finite::check(value).map_err(|error| Error::invalid(field, "", format!("must be writable as JSON: {error}")))?;
    serde_json::to_string(value)
        .map_err(|error| Error::invalid(field, "", format!("must be writable as JSON: {error}")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn unrepresentable_json_is_replaced_and_the_rest_is_parsed() {
        let text = r#"{"a":"x\ud800\n\ud83d\ude00\udc00\"1e999","\udfff":[1e400,-1e400,1e2],"é":"\u00e9\\ud800"}"#;
        let read: Value = Json::of(text).parse().unwrap();
        let expected = json!({
            "a": "x\u{fffd}\n\u{1f600}\u{fffd}\"1e999", "\u{fffd}": [f64::MAX, f64::MIN, 100.0], "é": "é\\ud800",
        });
        assert_eq!(read, expected);
        assert!(Json::of(r#"{"a":1}"#).parse::<Vec<u8>>().is_err());
        assert_eq!(replace_unrepresentable(r#" {"a\\":-0.5e+10, "b":["",{}]} "#), r#" {"a\\":-0.5e+10, "b":["",{}]} "#);
    }
}
