//! Exact decimal numbers as in JSON: `0.1`, 2^64 + 1 and 1e400 keep their value, and equal nothing else.

use std::{cmp::Ordering, fmt};

/// Larger exponents are refused, so that sums of exponents cannot overflow.
const MAX_EXPONENT: i64 = 1 << 60;

/// Most digits of a sum.
const MAX_DIGITS: usize = 1_000;
/// Most digits of a divisor, so that ten times a remainder still fits into 128 bits.
const MAX_DIVISOR_DIGITS: usize = 37;
/// Whole numbers with more digits, and fractions with more zeros after the point, are written with an exponent.
const MAX_PLAIN_DIGITS: i64 = 40;
const MAX_PLAIN_ZEROS: i64 = 6;

/// The number `±0.digits * 10^exponent`. The representation is canonical, so equal numbers have equal fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decimal {
    negative: bool,
    exponent: i64,
    /// Digits from 0 to 9. The first and the last are not 0; zero has none.
    digits: Vec<u8>,
}

impl Decimal {
    /// Zero, which has no sign.
    pub const ZERO: Self = Self { negative: false, exponent: 0, digits: Vec::new() };

    /// The number `0.digits * 10^exponent`, for decoders of index keys. The parts are not checked: they must be those that
    /// [`is_negative`](Self::is_negative), [`exponent`](Self::exponent) and [`significand`](Self::significand) returned.
    pub fn from_parts(negative: bool, exponent: i64, digits: Vec<u8>) -> Self {
        Self { negative, exponent, digits }
    }

    /// Whether it is less than zero.
    pub fn is_negative(&self) -> bool {
        self.negative
    }

    /// The power of ten by which `0.digits` is multiplied.
    pub fn exponent(&self) -> i64 {
        self.exponent
    }

    /// The digits, from 0 to 9, without leading and trailing zeros.
    #[inline]
    pub fn significand(&self) -> &[u8] {
        &self.digits
    }

    /// Parses a JSON number; `None` if the text is not one, or its exponent is beyond 2^60.
    pub fn parse(text: &str) -> Option<Self> {
        let (negative, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
        let (mantissa, exponent) = match text.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, Some(exponent)),
            None => (text, None),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut digits = Vec::with_capacity(whole.len() + fraction.len());
        for byte in whole.bytes().chain(fraction.bytes()) {
            digits.push(byte.is_ascii_digit().then(|| byte - b'0')?);
        }
        if whole.is_empty() {
            return None;
        }
        let zeros = trim_zeros(&mut digits);
        if digits.is_empty() {
            return Some(Self::ZERO);
        }
        let exponent: i64 = exponent.map_or(Some(0), |exponent| exponent.parse().ok())?;
        let point = i64::try_from(whole.len()).ok()? - i64::try_from(zeros).ok()?;
        let exponent = exponent.checked_add(point).filter(|exponent| exponent.saturating_abs() < MAX_EXPONENT)?;
        Some(Self { negative, exponent, digits })
    }

    /// The exact sum; `None` if it has more than [`MAX_DIGITS`] digits.
    pub fn plus(&self, other: &Self) -> Option<Self> {
        let (low, high) = match (self.digits.is_empty(), other.digits.is_empty()) {
            (true, _) => return Some(other.clone()),
            (_, true) => return Some(self.clone()),
            _ => (self.lowest_place().min(other.lowest_place()), self.exponent.max(other.exponent)),
        };
        // Least significant digit first. An extra digit holds the carry.
        let places = usize::try_from(high - low).ok().filter(|places| *places <= MAX_DIGITS)? + 1;
        let mut sum = vec![0i8; places];
        for number in [self, other] {
            let from = usize::try_from(number.lowest_place() - low).ok()?;
            for (place, digit) in sum.iter_mut().skip(from).zip(number.digits.iter().rev()) {
                let digit = i8::try_from(*digit).ok()?;
                *place += if number.negative { -digit } else { digit };
            }
        }
        let negative = sum.iter().rev().find(|place| **place != 0).is_some_and(|place| *place < 0);
        let mut carry = 0;
        for place in &mut sum {
            let digit = if negative { -*place } else { *place } + carry;
            carry = digit.div_euclid(10);
            *place = digit.rem_euclid(10);
        }
        let mut digits: Vec<u8> = sum.iter().rev().filter_map(|digit| u8::try_from(*digit).ok()).collect();
        let zeros = trim_zeros(&mut digits);
        if digits.is_empty() {
            return Some(Self::ZERO);
        }
        let exponent = low + i64::try_from(places - zeros).ok()?;
        Some(Self { negative, exponent, digits })
    }

    /// The exact product; `None` if it may have more than [`MAX_DIGITS`] digits.
    pub fn times(&self, other: &Self) -> Option<Self> {
        if self.digits.is_empty() || other.digits.is_empty() {
            return Some(Self::ZERO);
        }
        let places = self.digits.len() + other.digits.len();
        if places > MAX_DIGITS {
            return None;
        }
        // Least significant digit first.
        let mut product = vec![0u32; places];
        for (at, digit) in self.digits.iter().rev().enumerate() {
            for (place, other) in product.iter_mut().skip(at).zip(other.digits.iter().rev()) {
                *place += u32::from(*digit) * u32::from(*other);
            }
        }
        let mut carry = 0;
        let mut digits = Vec::with_capacity(places);
        for place in product {
            let sum = place + carry;
            carry = sum / 10;
            digits.push(u8::try_from(sum % 10).ok()?);
        }
        digits.reverse();
        let zeros = trim_zeros(&mut digits);
        let exponent = self.exponent.checked_add(other.exponent)?.checked_sub(i64::try_from(zeros).ok()?)?;
        (exponent.abs() < MAX_EXPONENT).then_some(Self { negative: self.negative != other.negative, exponent, digits })
    }

    /// The quotient, rounded half away from zero to at most this many digits; `None` if the divisor is 0.
    pub fn divided_by(&self, divisor: u64, precision: usize) -> Option<Self> {
        let mut remainder = 0u128;
        let mut digits = Vec::new();
        // A quotient begins with at most as many zeros as the divisor has digits.
        let places = divisor.checked_ilog10()? as usize + 1 + precision + 1;
        for digit in self.digits.iter().copied().chain(std::iter::repeat(0)).take(places) {
            remainder = remainder * 10 + u128::from(digit);
            digits.push(u8::try_from(remainder / u128::from(divisor)).ok()?);
            remainder %= u128::from(divisor);
        }
        let exponent = self.exponent - i64::try_from(trim_zeros(&mut digits)).ok()?;
        if digits.is_empty() {
            return Some(Self::ZERO);
        }
        let rounds_up = digits.get(precision).is_some_and(|next| *next >= 5);
        digits.truncate(precision);
        trim_zeros(&mut digits);
        let truncated = Self { negative: self.negative, exponent, digits };
        let last_place =
            Self { negative: self.negative, exponent: exponent + 1 - i64::try_from(precision).ok()?, digits: vec![1] };
        if rounds_up { truncated.plus(&last_place) } else { Some(truncated) }
    }

    /// Whether it has no fraction.
    pub fn is_whole(&self) -> bool {
        self.exponent >= self.digits.len() as i64
    }

    /// Whether it is a whole multiple of another number; `None` if that takes too many digits to compute.
    pub fn is_multiple_of(&self, other: &Self) -> Option<bool> {
        if self.digits.is_empty() || other.digits.is_empty() {
            return Some(self.digits.is_empty());
        }
        let low = self.lowest_place().min(other.lowest_place());
        // Scales both numbers to integers by the lowest decimal place. For `self` only the remainder is computed.
        let divisor = other.scaled_digits(low, MAX_DIVISOR_DIGITS)?.fold(0u128, |integer, digit| integer * 10 + digit);
        let dividend_digits = self.scaled_digits(low, MAX_DIGITS)?;
        let remainder = dividend_digits.fold(0u128, |remainder, digit| (remainder * 10 + digit) % divisor);
        Some(remainder == 0)
    }

    /// The number of digits, without leading and trailing zeros.
    pub fn digits(&self) -> usize {
        self.digits.len()
    }

    /// The whole part; `None` if it does not fit into 64 bits.
    pub fn truncated(&self) -> Option<i64> {
        let places = usize::try_from(self.exponent.max(0)).ok().filter(|places| *places < 20)?;
        let digits = self.digits.iter().copied().chain(std::iter::repeat(0)).take(places);
        let magnitude = digits.fold(0i128, |number, digit| number * 10 + i128::from(digit));
        i64::try_from(if self.negative { -magnitude } else { magnitude }).ok()
    }

    /// The number as JSON: whole numbers without a point, very large and very small ones with an exponent.
    pub fn to_json(&self) -> String {
        let digits: String = self.digits.iter().map(|digit| char::from(b'0' + digit)).collect();
        let sign = if self.negative { "-" } else { "" };
        let count = digits.len() as i64;
        match self.exponent {
            _ if digits.is_empty() => "0".into(),
            exponent if (count..=MAX_PLAIN_DIGITS).contains(&exponent) => {
                format!("{sign}{digits}{}", "0".repeat(usize::try_from(exponent - count).unwrap_or_default()))
            }
            exponent if (1..count).contains(&exponent) => {
                let (whole, fraction) = digits.split_at(usize::try_from(exponent).unwrap_or_default());
                format!("{sign}{whole}.{fraction}")
            }
            exponent if (-MAX_PLAIN_ZEROS..=0).contains(&exponent) => {
                format!("{sign}0.{}{digits}", "0".repeat(usize::try_from(-exponent).unwrap_or_default()))
            }
            exponent => {
                let (first, rest) = digits.split_at(1);
                let point = if rest.is_empty() { "" } else { "." };
                format!("{sign}{first}{point}{rest}e{}", exponent - 1)
            }
        }
    }

    /// The number without an exponent, with at least `places` digits after the point; `None` if that takes more than
    /// [`MAX_DIGITS`] digits on one side of the point.
    pub fn to_fixed_point(&self, places: usize) -> Option<String> {
        let bounded = |count: i64| usize::try_from(count.max(0)).ok().filter(|count| *count <= MAX_DIGITS);
        let whole_places = bounded(self.exponent)?;
        let places = bounded(self.digits.len() as i64 - self.exponent)?.max(places.min(MAX_DIGITS));
        let leading_zeros = std::iter::repeat_n(0, bounded(-self.exponent)?);
        let digits = leading_zeros.chain(self.digits.iter().copied()).chain(std::iter::repeat(0));
        let mut digits = digits.map(|digit| char::from(b'0' + digit));
        let mut text = String::from(if self.negative { "-" } else { "" });
        match whole_places {
            0 => text.push('0'),
            count => text.extend(digits.by_ref().take(count)),
        }
        if places > 0 {
            text.push('.');
            text.extend(digits.take(places));
        }
        Some(text)
    }

    /// The digits of the integer `|self| / 10^low`, most significant first; `None` if there are more than `max_digits`.
    fn scaled_digits(&self, low: i64, max_digits: usize) -> Option<impl Iterator<Item = u128>> {
        let places = usize::try_from(self.exponent - low).ok().filter(|places| *places <= max_digits)?;
        Some(self.digits.iter().copied().chain(std::iter::repeat(0)).take(places).map(u128::from))
    }

    /// The power of ten of the last digit.
    fn lowest_place(&self) -> i64 {
        self.exponent - self.digits.len() as i64
    }

    fn sign(&self) -> i8 {
        match (self.digits.is_empty(), self.negative) {
            (true, _) => 0,
            (false, true) => -1,
            (false, false) => 1,
        }
    }
}

/// Removes leading and trailing zeros, and returns the number of leading ones.
fn trim_zeros(digits: &mut Vec<u8>) -> usize {
    let leading = digits.iter().take_while(|digit| **digit == 0).count();
    digits.drain(..leading);
    while digits.last() == Some(&0) {
        digits.pop();
    }
    leading
}

impl From<i64> for Decimal {
    fn from(number: i64) -> Self {
        Self::parse(&number.to_string()).unwrap_or(Self::ZERO)
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Decimal {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // If one digit sequence is a prefix of the other, the shorter one is less, since the last digit is never 0.
        let by_magnitude = || self.exponent.cmp(&other.exponent).then_with(|| self.digits.cmp(&other.digits));
        self.sign().cmp(&other.sign()).then_with(|| match self.sign() {
            0 => Ordering::Equal,
            1 => by_magnitude(),
            _ => by_magnitude().reverse(),
        })
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.digits.is_empty() {
            return f.write_str("0");
        }
        if self.negative {
            f.write_str("-")?;
        }
        let digits: String = self.digits.iter().map(|digit| char::from(b'0' + digit)).collect();
        match usize::try_from(self.exponent) {
            Ok(exponent) if exponent == digits.len() => f.write_str(&digits),
            _ => write!(f, "0.{digits}e{}", self.exponent),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decimal(text: &str) -> Decimal {
        Decimal::parse(text).unwrap()
    }

    #[test]
    fn numbers_are_ordered_exactly() {
        let ascending = [
            "-1e400",
            "-9007199254740993",
            "-9007199254740992",
            "-1.5",
            "-1",
            "-0.1",
            "-1e-400",
            "0",
            "1e-400",
            "0.1",
            "0.10000000000000000000000001",
            "0.2",
            "1",
            "1.5",
            "2",
            "10",
            "9007199254740992",
            "9007199254740993",
            "18446744073709551615",
            "18446744073709551616",
            "1e400",
            "1e1000000000000000000",
        ];
        for (at, low) in ascending.iter().enumerate() {
            assert_eq!(decimal(low).cmp(&decimal(low)), Ordering::Equal);
            for high in &ascending[at + 1..] {
                assert_eq!(decimal(low).cmp(&decimal(high)), Ordering::Less, "{low} {high}");
                assert_eq!(decimal(high).cmp(&decimal(low)), Ordering::Greater, "{low} {high}");
            }
        }
        for (left, right) in [("1", "1.0"), ("100", "1e2"), ("1E+2", "100.00"), ("-0", "0.0e7"), ("0.001", "1e-3")] {
            assert_eq!(decimal(left), decimal(right), "{left} {right}");
        }
        assert_eq!(decimal("0e99999999999999999999"), decimal("0"));
        for invalid in ["", "-", ".5", "a", "1e99999999999999999999", "1e", "1.x", "+1", "1e2000000000000000000"] {
            assert_eq!(Decimal::parse(invalid), None, "{invalid}");
        }
        assert_eq!(decimal("-1200").to_string(), "-0.12e4");
        assert_eq!(decimal("12").to_string(), "12");
    }

    #[test]
    fn sums_are_exact() {
        for (left, right, sum) in [
            ("1", "1", "2"),
            ("0", "-0.50", "-0.5"),
            ("0.1", "0.2", "0.3"),
            ("9007199254740993", "1", "9007199254740994"),
            ("18446744073709551615", "1", "18446744073709551616"),
            ("-1", "1", "0"),
            ("5", "-7.25", "-2.25"),
            ("99", "1", "100"),
            ("-1000", "1", "-999"),
            ("1e50", "0", "1e50"),
            ("1.5e-9", "0", "1.5e-9"),
            ("1e3", "-0.001", "999.999"),
        ] {
            assert_eq!(decimal(left).plus(&decimal(right)).unwrap().to_json(), sum, "{left} + {right}");
        }
        assert_eq!(decimal("1e2000").plus(&decimal("1")), None);
    }

    #[test]
    fn products_are_exact() {
        for (left, right, product) in [
            ("3", "4", "12"),
            ("0", "-5", "0"),
            ("0.1", "0.2", "0.02"),
            ("-2.5", "4", "-10"),
            ("9007199254740993", "3", "27021597764222979"),
            ("99", "99", "9801"),
            ("1e30", "-1e-30", "-1"),
        ] {
            assert_eq!(decimal(left).times(&decimal(right)).unwrap().to_json(), product, "{left} * {right}");
        }
        let long = decimal(&"7".repeat(600));
        assert_eq!(long.times(&long), None);
    }

    #[test]
    fn quotients_are_rounded_half_away_from_zero() {
        for (number, divisor, quotient) in [
            ("0", 7, "0"),
            ("1", 3, "0.333"),
            ("-2", 3, "-0.667"),
            ("-1.005", 1, "-1.01"),
            ("19.99", 2, "10"),
            ("1200", 4, "300"),
            ("1", u64::MAX, "5.42e-20"),
        ] {
            assert_eq!(decimal(number).divided_by(divisor, 3), Some(decimal(quotient)), "{number} / {divisor}");
        }
        assert_eq!(decimal("1").divided_by(0, 3), None);
    }

    #[test]
    fn multiples_are_detected_exactly() {
        for (number, divisor, is_multiple) in [
            ("10", "5", Some(true)),
            ("5", "10", Some(false)),
            ("0.3", "0.1", Some(true)),
            ("1", "0.3", Some(false)),
            ("-1e30", "25", Some(true)),
            ("0", "7", Some(true)),
            ("7", "0", Some(false)),
            ("12345678901234567890123", "12345678901234567890122", Some(false)),
            ("1e2000", "3", None),
            ("1", "1e-40", Some(true)),
            ("1e-40", "1", None),
        ] {
            assert_eq!(decimal(number).is_multiple_of(&decimal(divisor)), is_multiple, "{number} of {divisor}");
        }
    }

    #[test]
    fn the_lowest_exponent_is_refused() {
        assert!(Decimal::parse("0.1e-9223372036854775808").is_none());
    }

    #[test]
    fn fractions_are_truncated() {
        for (text, whole, is_whole) in [
            ("0", Some(0), true),
            ("0.9", Some(0), false),
            ("-7.9", Some(-7), false),
            ("1200", Some(1200), true),
            ("9223372036854775807", Some(i64::MAX), true),
            ("-9223372036854775808", Some(i64::MIN), true),
            ("9223372036854775808", None, true),
            ("1e400", None, true),
        ] {
            assert_eq!((decimal(text).truncated(), decimal(text).is_whole()), (whole, is_whole), "{text}");
        }
    }

    proptest! {
        #[test]
        fn products_are_those_of_the_machine(a in -1_000_000i64..1_000_000, b in -1_000_000i64..1_000_000) {
            prop_assert_eq!(decimal(&a.to_string()).times(&decimal(&b.to_string())).unwrap(), decimal(&(a * b).to_string()));
        }

        #[test]
        fn sums_are_those_of_the_machine(a in -1_000_000i64..1_000_000, b in -1_000_000i64..1_000_000, places in 0u8..4) {
            let scaled = |n: i64| decimal(&format!("{n}e-{places}"));
            let sum = scaled(a).plus(&scaled(b)).unwrap();
            prop_assert_eq!(&sum, &scaled(a + b));
            prop_assert_eq!(decimal(&sum.to_json()), sum);
        }

        #[test]
        fn integers_are_ordered_as_the_machine_does(a in any::<i128>(), b in any::<i128>(), c in any::<i16>(), d in any::<i16>()) {
            prop_assert_eq!(decimal(&a.to_string()).cmp(&decimal(&b.to_string())), a.cmp(&b));
            prop_assert_eq!(decimal(&c.to_string()).cmp(&decimal(&d.to_string())), c.cmp(&d));
        }

        #[test]
        fn short_decimals_are_ordered_as_the_machine_does(a in -9_999i32..9_999, b in -9_999i32..9_999) {
            let text = |n: i32| format!("{}{}.{:02}", if n < 0 { "-" } else { "" }, n.abs() / 100, n.abs() % 100);
            prop_assert_eq!(decimal(&text(a)).cmp(&decimal(&text(b))), a.cmp(&b));
            let exponent = |n: i32| format!("{n}e-2");
            prop_assert_eq!(decimal(&exponent(a)), decimal(&text(a)));
        }
    }
}
