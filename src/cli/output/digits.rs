//! Numbers of any length in the JSON output of commands.
//!
//! The output is built from [`Value`]s, whose numbers have 64 bits. A number that would change is therefore held as a string with a
//! random mark, which no stored string can have, and becomes a number again when the output is written.

use std::{borrow::Cow, sync::LazyLock};

use meshstore_api::model::digits::{is_changed, replaced};
use meshstore_platform::{Clock, clock::RealClock};
use serde_json::Value;

/// The mark at the start of such strings. It is different in each process.
static MARK: LazyLock<String> = LazyLock::new(|| format!("number-{:032x}:", RealClock.random()));

/// Parses JSON, and keeps all digits of its numbers. Errors: it is not JSON.
pub(crate) fn read(text: &str) -> Result<Value, serde_json::Error> {
    replaced(text, |number| is_changed(number).then(|| format!("\"{}{number}\"", *MARK))).parse()
}

/// Turns the marked strings in serialized output back into the original numbers.
pub(crate) fn restore_numbers(output: &str) -> Cow<'_, str> {
    if !output.contains(MARK.as_str()) {
        return Cow::Borrowed(output);
    }
    let quoted = format!("\"{}", *MARK);
    let mut result = String::with_capacity(output.len());
    let mut rest = output;
    while let Some((before, from)) = rest.split_once(&quoted) {
        let (number, after) = from.split_once('"').unwrap_or((from, ""));
        result.extend([before, number]);
        rest = after;
    }
    result.push_str(rest);
    // YAML, for example, writes such strings without quotes.
    Cow::Owned(result.replace(MARK.as_str(), ""))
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
            "\"é 1.00\"",
            "[]",
        ] {
            let value = json!({ "is": read(text).unwrap() });
            assert_eq!(restore_numbers(&value.to_string()), format!("{{\"is\":{text}}}"));
        }
        assert_eq!(read("{\"a\": 1}").unwrap(), json!({ "a": 1 }));
        assert!(read("1.2.3").is_err());
        assert!(read("{\"a").is_err());
    }
}
