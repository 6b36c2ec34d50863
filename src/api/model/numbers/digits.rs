//! Keeps all digits of numbers while JSON is processed as typed values.
//!
//! A [`Number`] has 64 bits, so 12345678901234567890123 would become 1.2345678901234568e22. Therefore each number that would
//! change is replaced by a placeholder before the text is parsed, and restored when the values are written. Equal numbers get
//! the same placeholder, so values can be compared.

use std::{borrow::Cow, collections::HashMap};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Number;

use crate::{Result, model::json};

/// The suffix of all placeholders. A number in the text that has this suffix is replaced by a placeholder, too.
const HELD: &str = "e-290";

/// The original numbers behind the placeholders.
#[derive(Clone, Debug, Default)]
pub struct Digits {
    /// By the index that is part of the placeholder.
    numbers: Vec<String>,
    places: HashMap<String, usize>,
}

impl Digits {
    /// Parses a text that is known to fit this type, and keeps its digits. Errors: as for [`json::parsed`].
    pub fn read<T: DeserializeOwned>(&mut self, field: &str, text: &str) -> Result<T> {
        json::parsed(field, &self.insert_placeholders(text))
    }

    /// Serializes an item with the original digits. Errors: as for [`json::written`].
    pub fn written(&self, item: &impl Serialize) -> Result<String> {
        self.written_as(item, str::to_owned)
    }

    /// Like [`written`](Self::written), with each original number converted by `way`.
    pub fn written_as(&self, item: &impl Serialize, mut way: impl FnMut(&str) -> String) -> Result<String> {
        let text = json::written(item)?;
        Ok(replaced(&text, |number| self.stood_for(number).map(&mut way)).into_owned())
    }

    /// Replaces the placeholders in a JSON text by the original numbers.
    pub fn restored<'t>(&self, text: &'t str) -> Cow<'t, str> {
        replaced(text, |number| self.stood_for(number).map(str::to_owned))
    }

    /// Replaces the numbers that parsing would change by placeholders.
    pub fn insert_placeholders(&mut self, text: &str) -> String {
        let held = replaced(text, |number| {
            if !number.ends_with(HELD) && !is_changed(number) {
                return None;
            }
            let at = *self.places.entry(number.into()).or_insert_with(|| {
                self.numbers.push(number.into());
                self.numbers.len() - 1
            });
            // The final 1 preserves trailing zeros of the index.
            Some(format!("1.{at:09}1{HELD}"))
        });
        held.into_owned()
    }

    fn stood_for(&self, number: &str) -> Option<&str> {
        let at = number.strip_prefix("1.")?.strip_suffix(HELD)?.strip_suffix('1')?;
        self.numbers.get(at.parse::<usize>().ok()?).map(String::as_str)
    }
}

/// Whether a number would change its value or its notation when it is parsed and written again.
pub fn is_changed(number: &str) -> bool {
    number.parse::<Number>().is_ok_and(|value| value.to_string() != number)
}

/// Replaces numbers in a JSON text, but not digits within strings.
pub fn replaced(text: &str, mut by: impl FnMut(&str) -> Option<String>) -> Cow<'_, str> {
    let mut replaced = String::new();
    let mut kept = 0;
    let mut at = 0;
    while let Some(begin) =
        text.get(at..).and_then(|rest| rest.find(|one: char| one == '"' || one == '-' || one.is_ascii_digit()))
    {
        let begin = at + begin;
        let from = text.get(begin..).unwrap_or_default();
        let is_text = from.starts_with('"');
        let length = if is_text { text_length(from) } else { number_length(from) };
        at = begin + length;
        if let Some(number) = from.get(..length).filter(|_| !is_text).and_then(&mut by) {
            replaced.push_str(text.get(kept..begin).unwrap_or_default());
            replaced.push_str(&number);
            kept = at;
        }
    }
    if kept == 0 {
        return Cow::Borrowed(text);
    }
    replaced.push_str(text.get(kept..).unwrap_or_default());
    Cow::Owned(replaced)
}

/// The length of the string at the beginning of `from`, including its quotes.
fn text_length(from: &str) -> usize {
    let mut escaped = false;
    let end = from.bytes().enumerate().skip(1).find(|(_, byte)| {
        let ends = *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        ends
    });
    end.map_or(from.len(), |(at, _)| at + 1)
}

fn number_length(from: &str) -> usize {
    let end = from.find(|char: char| !(char.is_ascii_digit() || matches!(char, '-' | '+' | '.' | 'e' | 'E')));
    end.unwrap_or(from.len())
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
