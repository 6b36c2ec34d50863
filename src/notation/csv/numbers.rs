//! Numbers as spreadsheets write them: `1234.5`, `1,234.5`, `1.234,5`, `1 234,5`, `1.2E+03`. All digits are kept.

use std::{borrow::Cow, str::FromStr};

use crate::syntax::pattern;

/// The decimal separator of numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DecimalMark {
    /// `1,234.5`
    #[default]
    Point,
    /// `1.234,5`
    Comma,
}

impl FromStr for DecimalMark {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "point" => Ok(Self::Point),
            "comma" => Ok(Self::Comma),
            _ => Err("must be point or comma"),
        }
    }
}

/// Whether a spreadsheet may interpret a text as a number. True for everything that [`parse`] accepts.
pub(super) fn looks_numeric(text: &str) -> bool {
    pattern!(r"^[-+−]?[.,]?[0-9][0-9.,'’ \u{a0}\u{202f}]*([eE][-+]?[0-9]+)?$").is_match(text)
}

/// Whether digits are more likely a code than an amount: `007`, `+4930123`, `555 123 456`, `10.100.200.250`.
pub(super) fn looks_like_code(text: &str) -> bool {
    pattern!(r"^(-?0[0-9].*|\+[0-9]+|\+?[0-9]+( [0-9]+)+|[0-9]+(\.[0-9]+){3})$").is_match(text)
}

/// Whether a text may be whole numbers with commas between them, like the ports `22,80`. A single number also counts.
pub(super) fn may_be_list(text: &str) -> bool {
    text.split(',').all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Whether a number may be a code with an E, like `12E345`, or a long one that a spreadsheet has rounded, like `4.00638E+12`.
pub(super) fn has_doubtful_exponent(text: &str) -> bool {
    pattern!(r"^([0-9]+[eE][0-9]+|[0-9][.,][0-9]+E\+1[1-9])$").is_match(text)
}

/// A JSON value, with a [doubtful](has_doubtful_exponent) exponent spelled so that it is not: `1e+21` for `1e21`.
pub(super) fn with_plain_exponent(json: &str) -> Cow<'_, str> {
    match json.split_once(['e', 'E']).filter(|_| has_doubtful_exponent(json)) {
        Some((mantissa, exponent)) => format!("{mantissa}e+{}", exponent.trim_start_matches('+')).into(),
        None => json.into(),
    }
}

/// Whether a text is a number with a currency, a percent sign or a short unit.
pub(super) fn looks_like_amount(text: &str) -> bool {
    pattern!(r"^-?([$€£¥]\s?-?[0-9][0-9.,]*|[0-9][0-9.,]*(\s?[$€£¥%]|\s[a-zA-Z]{1,3}))$").is_match(text)
}

/// Converts a number to JSON; `None` if the text is not a number with this decimal mark.
pub(super) fn parse(text: &str, mark: DecimalMark) -> Option<String> {
    if !looks_numeric(text) {
        return None;
    }
    let sign = if text.starts_with(['-', '−']) { "-" } else { "" };
    let unsigned = text.trim_start_matches(['-', '−', '+']);
    let (mantissa, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let (whole, fraction) = match mantissa.split_once(if mark == DecimalMark::Point { '.' } else { ',' }) {
        Some((_, fraction)) if fraction.is_empty() || !is_digits(fraction) => return None,
        Some((whole, fraction)) => (whole, format!(".{fraction}")),
        None => (mantissa, String::new()),
    };
    // In India the groups before the last have two digits.
    let grouped = pattern!(r"^[1-9][0-9]{0,2}(([^0-9][0-9]{3})+|(,[0-9]{2})+,[0-9]{3})$");
    let is_grouped = || exponent.is_empty() && grouped.is_match(whole);
    if !is_digits(whole) && !is_grouped() {
        return None;
    }
    let digits: String = whole.trim_start_matches('0').chars().filter(char::is_ascii_digit).collect();
    Some([sign, if digits.is_empty() { "0" } else { &digits }, &fraction, exponent].concat())
}

/// Whether a JSON number is whole. One with an exponent does not count: spreadsheets write it when they drop digits.
pub(super) fn is_whole(json: &str) -> bool {
    pattern!(r"^-?[0-9]+(\.0+)?$").is_match(json)
}
