//! Reads and writes YAML: contracts, manifests, migrations, and input of the command line. JSON is a subset of it.
//!
//! Input is read as YAML 1.2, in which `y`, `no` and `on` are strings and `1_000` is not a number. By default the
//! library follows YAML 1.1, in which a contract could not say `unit: y`, nor a schema use the country code `no`. `007`
//! is read as a string too, because a number would lose the zeros. This module exists so that no caller can forget
//! these options.
//!
//! [`document()`] keeps all digits of numbers, and the line of each node for error messages. [`json`] builds on it, and
//! is used for documents and schemas, because numbers in a parsed value have only 64 bits.

mod document;
mod spaces;

use serde_saphyr::{Error, Options};

pub use self::document::document;

fn options() -> Options {
    serde_saphyr::options! {
        strict_booleans: true, allow_numeric_underscores: false, leading_zero_numbers_as_strings: true, with_snippet: false,
    }
}

/// Parses a text to a value with 64-bit numbers. Errors: why it is not valid YAML, with the position.
pub fn read(text: &str) -> Result<serde_json::Value, String> {
    serde_saphyr::from_str_with_options(text, options()).map_err(|error| describe_error(&error))
}

/// Converts a text to JSON, with all digits of its numbers. Errors: why it is not valid YAML, with the position.
pub fn json(text: &str) -> Result<String, String> {
    document::document(text).map(|document| document.json(text))
}

/// Describes to the author why a text is not valid YAML.
fn describe_error(error: &Error) -> String {
    let problem = match error {
        Error::DuplicateMappingKey { key: Some(key), .. } => format!("{key} appears twice"),
        Error::MultipleDocuments { .. } => "a second document begins after ---, but only one is allowed".into(),
        Error::NonFiniteFloat { value, .. } => {
            format!("{value} is not a finite number, so it cannot be stored: write null, or put it in quotes")
        }
        _ => return error.render_with_formatter(&serde_saphyr::UserMessageFormatter),
    };
    match error.location() {
        Some(location) => format!("{problem}, at line {}, column {}", location.line(), location.column()),
        None => problem,
    }
}

/// Formats a value as YAML. Errors: it cannot be represented.
pub fn to_string(value: &impl serde::Serialize) -> Result<String, String> {
    serde_saphyr::to_string(value).map_err(|error| format!("cannot be written as YAML: {error}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_1_1_booleans_stay_strings() {
        let text = "{unit: y, countries: [no, yes, on, off], is: true, not: False, count: 1_000, size: 1000, none: ~}";
        let value = json!({
            "unit": "y", "countries": ["no", "yes", "on", "off"], "is": true, "not": false, "count": "1_000", "size": 1000, "none": null,
        });
        assert_eq!(read(text).unwrap(), value);
        assert_eq!(read(&to_string(&value).unwrap()).unwrap(), value);
        assert_eq!(read(&value.to_string()).unwrap(), value, "JSON is YAML");
    }

    #[test]
    fn leading_zeros_are_kept() {
        let text = "{mode: 007, zip: 01234, zero: 0, half: 0.5, small: -07}";
        let value = json!({ "mode": "007", "zip": "01234", "zero": 0, "half": 0.5, "small": "-07" });
        assert_eq!(read(text).unwrap(), value);
        assert_eq!(read(&to_string(&value).unwrap()).unwrap(), value);
    }

    #[test]
    fn syntax_errors_give_their_position_in_one_line() {
        for (text, part) in [("a: 1\nb: [c\n", "line"), ("a: 1\na: 2\n", "a appears twice, at line 2, column 1")] {
            let reason = read(text).unwrap_err();
            assert!(reason.contains(part) && !reason.contains('\n'), "{reason}");
        }
    }
}
