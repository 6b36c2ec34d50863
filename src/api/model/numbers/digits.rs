//! Keeps all digits of numbers while JSON is processed as typed values.
//!
//! A [`Number`] has 64 bits, so 12345678901234567890123 would become 1.2345678901234568e22. Therefore each number that would
//! change is replaced by a placeholder before the text is parsed, and restored when the values are written. Equal numbers get
//! the same placeholder, so values can be compared.

use std::{borrow::Cow, collections::HashMap};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Number;

use super::tokens::split_token;
use crate::{Result, model::json};

/// The suffix of all placeholders. A number in the text that has this suffix is replaced by a placeholder, too.
const PLACEHOLDER_SUFFIX: &str = "e-290";

/// The original numbers that the placeholders stand for.
#[derive(Clone, Debug, Default)]
pub struct Digits {
    /// Indexed by the number that each placeholder encodes.
    numbers: Vec<String>,
    indexes: HashMap<String, usize>,
}

impl Digits {
    /// Parses a text that is known to fit this type, and keeps its digits. Errors: as for [`json::parsed`].
    pub fn read<T: DeserializeOwned>(&mut self, field: &str, text: &str) -> Result<T> {
        json::parsed(field, &self.insert_placeholders(text))
    }

    /// Serializes an item as JSON, with the original numbers in place of the placeholders. Errors: as for [`json::written`].
    pub fn written(&self, item: &impl Serialize) -> Result<String> {
        self.written_as(item, str::to_owned)
    }

    /// Like [`written`](Self::written), with each original number converted by `rewrite`.
    pub fn written_as(&self, item: &impl Serialize, mut rewrite: impl FnMut(&str) -> String) -> Result<String> {
        let text = json::written(item)?;
        Ok(replaced(&text, |number| self.original(number).map(&mut rewrite)).into_owned())
    }

    /// Replaces the placeholders in a JSON text by the original numbers.
    pub fn restored<'t>(&self, text: &'t str) -> Cow<'t, str> {
        replaced(text, |number| self.original(number).map(str::to_owned))
    }

    /// Replaces the numbers that parsing would change by placeholders.
    pub fn insert_placeholders(&mut self, text: &str) -> String {
        let with_placeholders = replaced(text, |number| {
            if !number.ends_with(PLACEHOLDER_SUFFIX) && !is_changed(number) {
                return None;
            }
            let at = *self.indexes.entry(number.into()).or_insert_with(|| {
                self.numbers.push(number.into());
                self.numbers.len() - 1
            });
            // The final 1 preserves trailing zeros of the index.
            Some(format!("1.{at:09}1{PLACEHOLDER_SUFFIX}"))
        });
        with_placeholders.into_owned()
    }

    fn original(&self, number: &str) -> Option<&str> {
        let at = number.strip_prefix("1.")?.strip_suffix(PLACEHOLDER_SUFFIX)?.strip_suffix('1')?;
        self.numbers.get(at.parse::<usize>().ok()?).map(String::as_str)
    }
}

/// Whether a number would change its value or its notation when it is parsed and written again.
pub fn is_changed(number: &str) -> bool {
    matches!(parse_lossless(number), Ok(None))
}

/// Parses a number; `None` if it would be written with another value or notation. Errors: not a number, or out of range.
pub fn parse_lossless(number: &str) -> serde_json::Result<Option<Number>> {
    let value: Number = number.parse()?;
    Ok((value.to_string() == number).then_some(value))
}

/// Replaces numbers in a JSON text, but not digits within strings.
pub fn replaced(text: &str, mut replacement: impl FnMut(&str) -> Option<String>) -> Cow<'_, str> {
    let mut replaced = String::new();
    let mut copied = 0;
    let mut at = 0;
    while let Some(begin) =
        text.get(at..).and_then(|rest| rest.find(|char: char| char == '"' || char == '-' || char.is_ascii_digit()))
    {
        let begin = at + begin;
        let (token, _) = split_token(text.get(begin..).unwrap_or_default());
        at = begin + token.len();
        if !token.starts_with('"')
            && let Some(number) = replacement(token)
        {
            replaced.push_str(text.get(copied..begin).unwrap_or_default());
            replaced.push_str(&number);
            copied = at;
        }
    }
    if copied == 0 {
        return Cow::Borrowed(text);
    }
    replaced.push_str(text.get(copied..).unwrap_or_default());
    Cow::Owned(replaced)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn values_are_written_with_the_digits_that_were_read() {
        let text = r#"{"a":[12345678901234567890123,0.10,-1.50E+3,1,-2.5],"b":"12345678901234567890123 \" 0.10","c":1.0000000001e-290,"d":5e-290}"#;
        let mut digits = Digits::default();
        let value: Value = digits.read("text", text).unwrap();
        assert_eq!(digits.written(&value).unwrap(), text);
        assert_eq!(value["a"][3], json!(1));
        let number = &value["a"][0];
        assert_eq!(digits.written_as(number, |number| format!("<{number}>")).unwrap(), "<12345678901234567890123>");
        let same: Value = digits.read("text", "[12345678901234567890123, 12345678901234567890124]").unwrap();
        assert!(same[0] == *number && same[1] != *number);
        let many = format!("[{}]", (0..2_000).map(|n| format!("{n}.10")).collect::<Vec<_>>().join(","));
        let all: Value = digits.read("text", &many).unwrap();
        assert_eq!(digits.written(&all).unwrap(), many);
    }
}
