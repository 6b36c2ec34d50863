//! Refuses sums and averages that would be silently wrong.
//!
//! As in MongoDB, they skip what is not a number, such as `"n/a"`. But a skipped `"4.50"` falsifies the result, and a field without
//! any number has none.

use std::cell::{Cell, OnceCell};

use meshstore_api::{Error, Result};

use super::accumulator::Function;

const ADVICE: &str =
    "convert the field to numbers, or select the documents that have one with {\"$type\": \"number\"} in a $match";
/// How much of a skipped value is kept for the error.
const SHOWN_CHARACTERS: usize = 100;

/// What one `$sum` or `$avg` of a pipeline has been given, in all documents and groups.
pub(super) struct Addends {
    location: String,
    has_number: Cell<bool>,
    first_skipped: OnceCell<String>,
}

impl Addends {
    /// `None` if the function does not add.
    pub(super) fn of(function: Function, location: &str) -> Option<Self> {
        matches!(function, Function::Sum | Function::Average).then(|| Self {
            location: location.into(),
            has_number: Cell::new(false),
            first_skipped: OnceCell::new(),
        })
    }

    /// Errors: `InvalidArgument` for a text with digits.
    pub(super) fn observe(&self, value: &str) -> Result<()> {
        match value.as_bytes().first() {
            Some(b'-' | b'0'..=b'9') => self.has_number.set(true),
            Some(b'n') | None => {}
            Some(b'"') if has_digits(value) => {
                return Err(Error::invalid(self.location.as_str(), value, format!("cannot add text: {ADVICE}")));
            }
            Some(_) => {
                self.first_skipped.get_or_init(|| value.chars().take(SHOWN_CHARACTERS).collect());
            }
        }
        Ok(())
    }

    /// Errors: `InvalidArgument` if there were values, but none was a number.
    pub(super) fn finish(&self) -> Result<()> {
        let Some(skipped) = self.first_skipped.get().filter(|_| !self.has_number.get()) else { return Ok(()) };
        let rule = match skipped.starts_with('[') {
            true => "has only lists to add: $unwind them first, or add their elements with a nested $sum".into(),
            false => format!("has no number to add: {ADVICE}"),
        };
        Err(Error::invalid(self.location.as_str(), skipped.as_str(), rule))
    }
}

/// Whether a JSON string has a digit that is not part of an escape.
fn has_digits(json: &str) -> bool {
    let has_digit = |text: &str| text.contains(|char: char| char.is_ascii_digit());
    has_digit(json) && serde_json::from_str::<String>(json).is_ok_and(|text| has_digit(&text))
}
