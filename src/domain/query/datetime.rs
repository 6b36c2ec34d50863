//! Datetimes: points in time, written as strings in the format of RFC 3339, and compared by time instead of by spelling.
//!
//! They occur in fields that a schema declares as a `datetime`, and in the built-in fields `_created_at` and
//! `_updated_at`. Each datetime has one normal form, in UTC with nine fractional digits, so that string order is
//! chronological order. Other strings in such a field, or in a filter on it (`2026-12`), are compared as they are. That
//! is why `$lt` and the like accept only a datetime or a prefix of one, which sorts where one would expect
//! ([`is_bound`]).

use std::borrow::Cow;

use serde::Deserialize;
use time::{Duration, OffsetDateTime, UtcOffset, format_description::well_known::Rfc3339};

use super::value::Value;

/// Parses an RFC 3339 datetime and converts it to UTC; `None` if it is malformed or its year is not within 0 to 9999.
pub(crate) fn parse(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339)
        .ok()?
        .checked_to_offset(UtcOffset::UTC)
        .filter(|instant| (0..=9_999).contains(&instant.year()))
}

/// Like [`parse`], but the offset may have any form that [`parse_offset`] reads.
pub(crate) fn parse_any_offset(text: &str) -> Option<OffsetDateTime> {
    parse(text).or_else(|| {
        let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
        Some(parse(&format!("{local}Z"))?.replace_offset(parse_offset(offset)?))
    })
}

/// Parses the JSON inside `{"$date": ...}` to milliseconds since 1970.
pub(crate) fn parse_unix_ms(json: &str) -> Option<i64> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Long {
        #[serde(rename = "$numberLong")]
        digits: String,
    }
    match json.as_bytes().first()? {
        b'"' => {
            let instant = parse_any_offset(&serde_json::from_str::<String>(json).ok()?)?;
            i64::try_from(instant.unix_timestamp_nanos().div_euclid(1_000_000)).ok()
        }
        b'{' => serde_json::from_str::<Long>(json).ok()?.digits.parse().ok(),
        _ => json.parse().ok(),
    }
}

/// The error message for a `{"$date": ...}` that [`parse_unix_ms`] cannot read.
pub(crate) const EXPECTED_EXTENDED: &str =
    "must be a time with its zone (2025-11-22T00:00:00Z), or milliseconds since 1970";

/// Parses `+01:30`, `+0130` or `+01`.
pub(crate) fn parse_offset(text: &str) -> Option<UtcOffset> {
    let (hours, minutes) = text.split_at_checked(3)?;
    let minutes = if minutes.is_empty() { "00" } else { minutes.strip_prefix(':').unwrap_or(minutes) };
    Some(OffsetDateTime::parse(&format!("2000-01-01T00:00:00{hours}:{minutes}"), &Rfc3339).ok()?.offset())
}

/// The error message for a string that is not a datetime.
pub(crate) const EXPECTED_DATETIME: &str = "must be a time with its zone: 2026-09-01T10:00:00Z";
/// The error message for a string that is neither a datetime nor a prefix of one.
pub(crate) const EXPECTED_BOUND: &str = "must be a date, alone or with its time and zone, since the field holds these: 2026-09-01, 2026-09-01T10:00:00Z, \
                                2026-09-01T12:00:00+02:00";
/// Supplies the rest of a datetime for a prefix of one, so that the prefix can be parsed.
const PADDING: &str = "0000-01-01T00:00:00Z";

/// Whether a string can bound a range of datetimes: it is a datetime, or a prefix of one in UTC (`2026`, `2026-12-22T10:30`).
pub(crate) fn is_bound(text: &str) -> bool {
    // A prefix may end after the year, month, day, hour or minute.
    let rest = if matches!(text.len(), 4 | 7 | 10 | 13 | 16) { PADDING.get(text.len()..) } else { Some("Z") };
    let has_valid_separator = text.as_bytes().get(10).is_none_or(|separator| *separator == b'T');
    parse(text).is_some() || has_valid_separator && rest.is_some_and(|rest| parse(&format!("{text}{rest}")).is_some())
}

/// An error message that says what is missing from a string that is nearly a datetime.
pub(crate) fn format_hint(text: &str) -> Option<&'static str> {
    let parses_with = |rest: &str| parse(text).is_none() && parse(&format!("{text}{rest}")).is_some();
    if parses_with("Z") {
        return Some("must say its time zone: end with Z for UTC, or with an offset like +01:00");
    }
    // `date +%z` writes offsets like this.
    if let Some((prefix, minutes)) = text.split_at_checked(text.len().saturating_sub(2))
        && parse(&format!("{prefix}:{minutes}")).is_some()
    {
        return Some("must have a colon in the offset of its time zone: +02:00");
    }
    parses_with("T00:00:00Z").then_some("must have a time and its zone after the date: T00:00:00Z")
}

/// Formats a UTC datetime with `digits` fractional digits.
fn format_utc(instant: OffsetDateTime, digits: usize) -> String {
    let date = instant.date();
    let time = instant.time();
    let fraction = format!("{:09}", time.nanosecond());
    format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{}Z",
        date.year(),
        u8::from(date.month()),
        date.day(),
        time.hour(),
        time.minute(),
        time.second(),
        fraction.get(..digits).unwrap_or(&fraction)
    )
}

/// Formats milliseconds since 1970 as the store writes datetimes; `None` if the year is not within 0 to 9999.
pub(crate) fn from_unix_ms(ms: i64) -> Option<String> {
    let instant = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok()?;
    (0..=9_999).contains(&instant.year()).then(|| format_utc(instant, 3))
}

/// A datetime in its normal form (UTC, nine fractional digits); `None` for any other value.
pub(crate) fn try_normalize(value: &Value<'_>) -> Option<Value<'static>> {
    let Value::Text(text) = value else { return None };
    let instant = parse(std::str::from_utf8(text).ok()?)?;
    Some(Value::Text(Cow::Owned(format_utc(instant, 9).into_bytes())))
}

/// Whether a JSON string has the type mark with which the clients write a Python `datetime` or a JavaScript `Date`: its
/// first hyphen is escaped, which no other encoder does.
pub(crate) fn has_type_mark(json: &str) -> bool {
    json.starts_with('"') && json.get(5..11).is_some_and(|hyphen| hyphen.eq_ignore_ascii_case(r"\u002d"))
}

/// Whether a value is a string that begins with a date, as `2026-01-31` and `2026-01-31 08:15` do.
pub(crate) fn begins_with_day(value: &Value<'_>) -> bool {
    let Value::Text(text) = value else { return false };
    text.get(.."2026-01-31".len()).and_then(|day| std::str::from_utf8(day).ok()).is_some_and(is_bound)
}

/// The value, in its normal form if it is a datetime.
pub(crate) fn normalized(value: Value<'_>) -> Value<'_> {
    try_normalize(&value).unwrap_or(value)
}

/// A half-open range of strings that contains every spelling of a datetime. A spelling begins with the local date, which
/// differs from the UTC date by at most one day. `None` if the value is neither a datetime nor a date.
pub(crate) fn string_bounds(value: &Value<'_>) -> Option<(Value<'static>, Value<'static>)> {
    let Value::Text(text) = value else { return None };
    let text = std::str::from_utf8(text).ok()?;
    let instant = parse(text).or_else(|| parse(&format!("{text}T00:00:00Z")))?;
    let day = |days| {
        let date = instant.checked_add(Duration::days(days))?.date();
        let text = format!("{:04}-{:02}-{:02}", date.year(), u8::from(date.month()), date.day());
        (0..=9_999).contains(&date.year()).then(|| Value::Text(Cow::Owned(text.into_bytes())))
    };
    Some((day(-1)?, day(2)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Value<'_> {
        Value::Text(Cow::Borrowed(text.as_bytes()))
    }

    fn into_string(value: Value<'_>) -> String {
        match value {
            Value::Text(text) => String::from_utf8(text.into_owned()).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_datetime_has_one_normalized_form() {
        for spelling in [
            "2025-11-22T00:00:00Z",
            "2025-11-22t00:00:00z",
            "2025-11-22T00:00:00.000Z",
            "2025-11-21T20:00:00-04:00",
            "2025-11-22T05:30:00+05:30",
        ] {
            assert_eq!(
                try_normalize(&text(spelling)).map(into_string).unwrap(),
                "2025-11-22T00:00:00.000000000Z",
                "{spelling}"
            );
        }
        for none in
            ["2025-11-22", "2025-11-22T00:00:00", "", "yesterday", "0000-01-01T00:00:00+01:00", "2025-13-01T00:00:00Z"]
        {
            assert!(try_normalize(&text(none)).is_none(), "{none}");
            assert_eq!(into_string(normalized(text(none))), none);
        }
        assert_eq!(from_unix_ms(1_764_523_520_123).unwrap(), "2025-11-30T17:25:20.123Z");
        assert_eq!(from_unix_ms(-1).unwrap(), "1969-12-31T23:59:59.999Z");
        assert_eq!(from_unix_ms(i64::MAX), None);
    }

    #[test]
    fn a_hint_names_the_missing_part() {
        assert!(format_hint("2025-11-22T00:00:00.123456").unwrap().contains("zone"));
        assert!(format_hint("2025-11-22").unwrap().contains("after the date"));
        assert!(format_hint("2025-11-22T00:00:00+0200").unwrap().contains("colon"));
        assert_eq!([format_hint("yesterday"), format_hint("2025-11-22T00:00:00Z"), format_hint("é")], [None; 3]);
    }

    #[test]
    fn a_bound_is_a_datetime_or_a_prefix_of_one() {
        let datetime = "2025-11-22T10:30:05.125+02:00";
        for bound in
            ["2025", "2025-11", "2025-11-22", "2025-11-22T10", "2025-11-22T10:30", "2025-11-22T10:30:05", datetime]
        {
            assert!(is_bound(bound), "{bound}");
        }
        for none in [
            "",
            "now",
            "2025-",
            "2025-9-1",
            "2025-1",
            "31.12.2023",
            "2025-02-30",
            "2025-11-22 10:30",
            "2025-11-22T10:30:05+0200",
            "1e10",
        ] {
            assert!(!is_bound(none), "{none}");
        }
    }

    #[test]
    fn string_bounds_enclose_a_datetime_in_any_offset() {
        let (low, high) = string_bounds(&text("2025-11-22T00:00:00Z")).unwrap();
        let low = into_string(low);
        let high = into_string(high);
        for spelling in ["2025-11-21T00:01:00-23:59", "2025-11-22T23:59:00+23:59", "2025-11-22T00:00:00Z"] {
            assert!(parse(spelling).unwrap() == parse("2025-11-22T00:00:00Z").unwrap());
            assert!(low.as_str() <= spelling && spelling < high.as_str(), "{low} {spelling} {high}");
        }
        assert!(string_bounds(&text("2025-11-22")).is_some() && string_bounds(&text("2025-11")).is_none());
    }
}
