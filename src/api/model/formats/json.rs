//! Deserializes and serializes JSON. The wording of parse errors is in `json_errors.rs`, and re-exported here.

use std::borrow::Cow;

use serde::{Serialize, de::DeserializeOwned};

pub use super::json_errors::{
    almost_json, describe_error, describe_error_in, locate_error, locate_error_in, plain, plain_as_written,
};
use crate::{Error, Result};

/// Deserializes a `T` from the JSON text in the request field `field`. A blank text counts as `{}`.
///
/// Errors: `InvalidArgument` for `field`; its rule has the path of the offending member, such as `tags[0]`.
pub fn parsed<T: DeserializeOwned>(field: &str, json: &str) -> Result<T> {
    let json = if json.trim().is_empty() { "{}" } else { json };
    let mut deserializer = serde_json::Deserializer::from_str(json);
    let value = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| {
        let location = error.path().to_string();
        let location = if location == "." { String::new() } else { format!("{location}: ") };
        Error::invalid(field, "", format!("is malformed: {location}{}", describe_error_in(json, error.inner())))
    })?;
    deserializer.end().map_err(|error| {
        Error::invalid(field, "", format!("must be one JSON value: {}", describe_error_in(json, &error)))
    })?;
    Ok(value)
}

/// Serializes an item to a compact JSON text; the inverse of [`parsed`]. Errors: `Unexpected` if JSON cannot represent the type.
pub fn written(item: &impl Serialize) -> Result<String> {
    serde_json::to_string(item).map_err(|error| Error::Unexpected(error.to_string()))
}

/// Puts a JSON text on one line. This is safe, because strings contain line breaks only in the escaped form `\n`.
pub fn one_line(text: &str) -> Cow<'_, str> {
    if text.contains('\n') || text.contains('\r') { text.replace(['\n', '\r'], " ").into() } else { text.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only the errors are tested")]
    struct Example {
        port: Option<u16>,
        cost: Option<f64>,
        name: Option<String>,
        tags: Option<Vec<Kind>>,
        open: Option<bool>,
    }

    #[derive(Debug, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Kind {
        Big,
    }

    #[test]
    fn errors_are_described_without_rust_type_names() {
        for (text, expected) in [
            (r#"{"port": "x"}"#, "port: must be a whole number from 0 to 65535, is the string \"x\""),
            (r#"{"port": 70000}"#, "port: must be a whole number from 0 to 65535, is the number 70000"),
            (r#"{"cost": true}"#, "cost: must be a number, is true"),
            (r#"{"name": 1.5}"#, "name: must be a string, is the number 1.5: write it in quotes"),
            (r#"{"name": 1.10}"#, "name: must be a string, is the number 1.10: write it in quotes"),
            (r#"{"name": -1e3, "port": 1}"#, "is the number -1e3: "),
            (r#"{"port": "9443"}"#, "is the string \"9443\": write it without quotes"),
            (r#"{"open": "true"}"#, "write it without quotes"),
            ("{\n\"cost\": NaN}", "found NaN (JSON has no such number: write null, or a string) at line 2 column 9"),
            (r#"{"cost": -Infinity}"#, "found -Infinity ("),
            (r#"{"cost": nan}"#, "found nan ("),
            (
                "{\"name\": \"é\",\u{a0}\"port\": 1}",
                "found a no-break space (U+00A0: replace it with a plain space) at",
            ),
            ("{\"port\": 1\u{a0}}", "found a no-break space"),
            ("{}\u{200b}", "found an invisible character (U+200B: remove it)"),
            ("{“port”: 1}", "found a typographic quote (“: "),
            ("{\n// why\n}", "found a comment"),
            ("{\"name\": \"a\u{a0}NaN\",}", "trailing comma"),
            (r#"{"name": []}"#, "name: must be a string, is a list"),
            (r#"{"tags": {}}"#, "tags: must be a list, is an object"),
            (r#"{"tags": ["red"]}"#, "tags[0]: `red` is unknown, expected `big`"),
            (r#"{"open": null, "nam": 1}"#, "nam: unknown field `nam`, expected one of"),
            ("[1, 2, 3, 4, 5, 6]", "is malformed: "),
            ("{\"port\"", "EOF while parsing an object at line 1 column 7"),
            (
                "{'port': 1}",
                "in double quotes (in Python use json.dumps, not str; remove a comma before a }) at line 1 column 2",
            ),
            ("{\"open\": True}", "true, false, null"),
        ] {
            let message = parsed::<Example>("example", text).unwrap_err().to_string();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}
