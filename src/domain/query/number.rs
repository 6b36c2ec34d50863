//! The arithmetic of updates, counters and aggregations, and how its results are written.
//!
//! JSON has a single number type, but parsers choose a type from the notation: `2` is an integer and `2.0` a float, and
//! the Python package reads `2.50E-0` as a `Decimal`. So a result is written in the notation of its operands:
//!
//! * It has at least as many decimal places as either of them: 10.10 + 0.2 = 10.30.
//! * It is a decimal if one of them is.
//! * Otherwise an integer stays an integer as long as the result is whole, however many digits it has.
//!
//! Arithmetic is exact, but a result that is computed from floats is [rounded](Number::rounded_like) before it is stored. Otherwise a
//! client would read it with fewer digits, and a filter for that value would match nothing.

use crate::query::decimal::Decimal;

/// The exponent that marks a decimal. It does not change the value.
const DECIMAL_MARK: &str = "E-0";
/// The digits of a decimal quotient, as in IEEE 754's decimal128.
const QUOTIENT_DIGITS: usize = 34;

/// A number, together with the notation in which it was written.
#[derive(Clone, Debug)]
pub(crate) struct Number {
    pub(crate) value: Decimal,
    kind: Kind,
    /// The number of digits after the point.
    places: usize,
    /// Whether it is known to be a decimal, although it is not spelled as one.
    is_exact: bool,
}

/// The type that a JSON parser gives to a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Integer,
    Float,
    Decimal,
}

/// How the results of arithmetic are written.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Spelling {
    /// Like the operands.
    LikeOperands,
    /// With as few characters as possible.
    Shortest,
}

impl Number {
    /// Parses a JSON number; `None` if the text is not one.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let value = Decimal::parse(text)?;
        let (kind, digits) = match text.strip_suffix(DECIMAL_MARK) {
            Some(digits) => (Kind::Decimal, digits),
            None if text.contains(['.', 'e', 'E']) => (Kind::Float, text),
            None => (Kind::Integer, text),
        };
        let fraction = digits.split_once('.').map_or("", |(_, fraction)| fraction);
        // The digits before an exponent do not give the scale.
        let places = if fraction.contains(['e', 'E']) { 0 } else { fraction.len() };
        Some(Self { value, kind, places, is_exact: false })
    }

    /// The same number, marked so that results computed from it are never rounded.
    pub(crate) fn exact(&self) -> Self {
        Self { is_exact: true, ..self.clone() }
    }

    /// Rounds a result to the nearest float. Integers and decimals stay exact, and so does a result with an operand
    /// that is marked exact or that no float can represent.
    pub(crate) fn rounded_like(self, operands: [&Self; 2]) -> Self {
        let may_round = |operand: &Self| {
            let is_float = || operand.nearest_float().is_some_and(|float| float == operand.value);
            !operand.is_exact && (operand.kind == Kind::Integer || is_float())
        };
        if self.kind != Kind::Float || !operands.into_iter().all(may_round) {
            return self;
        }
        match self.nearest_float() {
            Some(value) if value != self.value => Self { value, places: 0, ..self },
            _ => self,
        }
    }

    /// The nearest float, with the fewest digits that identify it; `None` if the number is too large.
    fn nearest_float(&self) -> Option<Decimal> {
        Decimal::parse(&serde_json::Number::from_f64(self.value.to_json().parse().ok()?)?.to_string())
    }

    /// Zero, spelled like this number. It stands in for a field that is missing.
    pub(crate) fn zero(&self) -> Self {
        Self { value: Decimal::ZERO, ..*self }
    }

    /// The exact sum; `None` if it has too many digits.
    pub(crate) fn plus(&self, operand: &Self) -> Option<Self> {
        Some(self.result(self.value.plus(&operand.value)?, operand))
    }

    /// The exact product; `None` if it has too many digits.
    pub(crate) fn times(&self, operand: &Self) -> Option<Self> {
        Some(self.result(self.value.times(&operand.value)?, operand))
    }

    /// The quotient as JSON: with 34 digits if the number is a decimal or `as_decimal` is set, otherwise the nearest float. `None` if
    /// the divisor is 0, or the result has too many digits.
    pub(crate) fn quotient_json(&self, divisor: u64, as_decimal: bool) -> Option<String> {
        let value = self.value.divided_by(divisor, QUOTIENT_DIGITS)?;
        if as_decimal || self.kind == Kind::Decimal {
            return self.result(value, self).to_json(Spelling::LikeOperands);
        }
        let text = value.to_json();
        Some(text.parse().ok().and_then(serde_json::Number::from_f64).map_or(text, |float| float.to_string()))
    }

    fn result(&self, value: Decimal, operand: &Self) -> Self {
        let kind = match (self.kind, operand.kind) {
            (Kind::Decimal, _) | (_, Kind::Decimal) => Kind::Decimal,
            (Kind::Integer, _) if value.is_whole() => Kind::Integer,
            _ => Kind::Float,
        };
        Self { value, kind, places: self.places.max(operand.places), is_exact: self.is_exact || operand.is_exact }
    }

    /// The number as JSON; `None` if it has too many digits.
    pub(crate) fn to_json(&self, spelling: Spelling) -> Option<String> {
        let shortest = self.value.to_json();
        match (spelling, self.kind) {
            (Spelling::Shortest, _) => Some(shortest),
            (Spelling::LikeOperands, Kind::Float) if shortest.contains('e') => Some(shortest),
            (Spelling::LikeOperands, Kind::Float) => self.value.to_fixed_point(self.places.max(1)),
            (Spelling::LikeOperands, Kind::Integer) => self.value.to_fixed_point(0),
            (Spelling::LikeOperands, Kind::Decimal) => Some(self.value.to_fixed_point(self.places)? + DECIMAL_MARK),
        }
    }
}
