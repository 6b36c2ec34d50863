//! Exact sums and averages.

use std::cmp::Ordering;

use meshstore_api::{Error, Result};

use crate::query::number::{Number, Spelling};

/// Longest number that is added as an integer, in characters. Its digits fit into 64 bits.
const SHORT_NUMBER: usize = 19;
/// The memory that the sum of long numbers uses besides its digits.
const LONG_SUM_BYTES: usize = 64;

/// A running sum. Nearly all numbers are short and have no exponent; these are added without allocating.
#[derive(Default)]
pub(super) struct Sum {
    short: Scaled,
    long: Option<Box<Number>>,
    count: u64,
}

/// `units / 10^places`.
#[derive(Clone, Copy, Default)]
struct Scaled {
    units: i128,
    places: u32,
}

impl Sum {
    /// Adds a value if it is a number. Errors: `Refused` if the sum would have too many digits.
    pub(super) fn add(&mut self, text: &str) -> Result<()> {
        if !matches!(text.as_bytes().first(), Some(b'-' | b'0'..=b'9')) {
            return Ok(());
        }
        self.count += 1;
        match Scaled::parse(text).and_then(|number| self.short.plus(number)) {
            Some(sum) => self.short = sum,
            None => self.long = Some(Box::new(self.long_plus(text)?)),
        }
        Ok(())
    }

    /// Its heap usage, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.long.as_ref().map_or(0, |long| LONG_SUM_BYTES + long.value.digits())
    }

    pub(super) fn total(&self) -> Result<String> {
        match self.long {
            None => Ok(self.short.to_json()),
            Some(_) => self.long_plus(&self.short.to_json())?.to_json(Spelling::LikeOperands).ok_or_else(too_long),
        }
    }

    /// The average; `None` if no numbers were added. `is_decimal` is set if the field is declared as a decimal.
    pub(super) fn average(&self, is_decimal: bool) -> Result<Option<String>> {
        if self.count == 0 {
            return Ok(None);
        }
        self.long_plus(&self.short.to_json())?.quotient_json(self.count, is_decimal).map(Some).ok_or_else(too_long)
    }

    fn long_plus(&self, text: &str) -> Result<Number> {
        let number = Number::parse(text).ok_or_else(too_long)?;
        match &self.long {
            Some(long) => long.plus(&number).ok_or_else(too_long),
            None => Ok(number),
        }
    }
}

/// The order of two short numbers, found without allocating; `None` for other values.
pub(super) fn compare_short(left: &str, right: &str) -> Option<Ordering> {
    let left = Scaled::parse(left)?;
    let right = Scaled::parse(right)?;
    let places = left.places.max(right.places);
    Some(left.units_at(places)?.cmp(&right.units_at(places)?))
}

fn too_long() -> Error {
    Error::Refused("a sum would have more than 1,000 digits; leave out the extreme numbers by $match".into())
}

impl Scaled {
    fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix('-').unwrap_or(text);
        if digits.is_empty() || digits.len() > SHORT_NUMBER {
            return None;
        }
        let mut units = 0u64;
        let mut places = None;
        for byte in digits.bytes() {
            match byte {
                b'0'..=b'9' => {
                    units = units * 10 + u64::from(byte - b'0');
                    places = places.map(|places| places + 1);
                }
                b'.' => places = Some(0),
                _ => return None,
            }
        }
        let units = i128::from(units);
        Some(Self { units: if digits.len() < text.len() { -units } else { units }, places: places.unwrap_or(0) })
    }

    fn plus(self, other: Self) -> Option<Self> {
        let places = self.places.max(other.places);
        Some(Self { units: self.units_at(places)?.checked_add(other.units_at(places)?)?, places })
    }

    fn units_at(self, places: u32) -> Option<i128> {
        if places == self.places { Some(self.units) } else { self.units.checked_mul(10i128.pow(places - self.places)) }
    }

    fn to_json(self) -> String {
        if self.places == 0 {
            return self.units.to_string();
        }
        let sign = if self.units < 0 { "-" } else { "" };
        let magnitude = self.units.unsigned_abs();
        let scale = 10u128.pow(self.places);
        format!("{sign}{}.{:0places$}", magnitude / scale, magnitude % scale, places = self.places as usize)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::query::decimal::Decimal;

    proptest! {
        #[test]
        fn short_and_long_numbers_add_up_exactly(
            numbers in prop::collection::vec("-?(0|[1-9][0-9]{0,20})(\\.[0-9]{1,18})?(e-?[0-9])?", 0..40),
        ) {
            let mut sum = Sum::default();
            let mut expected = Decimal::ZERO;
            for number in &numbers {
                sum.add(number).unwrap();
                expected = expected.plus(&Decimal::parse(number).unwrap()).unwrap();
            }
            prop_assert_eq!(Decimal::parse(&sum.total().unwrap()), Some(expected));
        }
    }
}
