//! Moments: points in time, written as texts in the format of RFC 3339, and compared by time instead of by spelling.
//!
//! They are in fields that a schema declares as a `datetime`, and in the built-in fields `_created_at` and `_updated_at`.
//! Each moment has one normal spelling, in UTC with nine digits behind the second, so that the order of the texts is the
//! order in time. Other texts in such a field, or in a filter on it (`2026-12`), are compared as they are. So `$lt` and the
//! like only accept the beginning of a moment, which sorts where one expects it ([`is_bound`]).

use std::borrow::Cow;

use time::{Duration, OffsetDateTime, UtcOffset, format_description::well_known::Rfc3339};

use crate::query::value::Value;

/// Parses a moment; `None` if the text is none.
pub(crate) fn read(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339)
        .ok()?
        .checked_to_offset(UtcOffset::UTC)
        .filter(|at| (0..=9_999).contains(&at.year()))
}

/// The message for a text that is no moment.
pub(crate) const WHOLE: &str = "must be a time with its zone: 2026-09-01T10:00:00Z";
/// The message for a text that is not even the beginning of one.
pub(crate) const BOUND: &str = "must be a date, alone or with its time and zone, since the field holds these: 2026-09-01, 2026-09-01T10:00:00Z, \
                                2026-09-01T12:00:00+02:00";
/// Completes a text that is only the beginning of a moment.
const BEGINNING: &str = "0000-01-01T00:00:00Z";

/// Whether moments can be compared with a text: it is a moment, or the beginning of one in UTC (`2026`, `2026-12-22T10:30`).
pub(crate) fn is_bound(text: &str) -> bool {
    // A beginning may end behind the year, month, day, hour or minute.
    let rest = if matches!(text.len(), 4 | 7 | 10 | 13 | 16) { BEGINNING.get(text.len()..) } else { Some("Z") };
    let is_spelled_so = text.as_bytes().get(10).is_none_or(|between| *between == b'T');
    read(text).is_some() || is_spelled_so && rest.is_some_and(|rest| read(&format!("{text}{rest}")).is_some())
}

/// What must be added to a text to make it a moment, if it is nearly one.
pub(crate) fn lacking(text: &str) -> Option<&'static str> {
    let is = |rest: &str| read(text).is_none() && read(&format!("{text}{rest}")).is_some();
    if is("Z") {
        return Some("must say its time zone: end with Z for UTC, or with an offset like +01:00");
    }
    // `date +%z` writes offsets like this.
    if let Some((front, minutes)) = text.split_at_checked(text.len().saturating_sub(2))
        && read(&format!("{front}:{minutes}")).is_some()
    {
        return Some("must have a colon in the offset of its time zone: +02:00");
    }
    is("T00:00:00Z").then_some("must have a time and its zone after the date: T00:00:00Z")
}

/// The text of a moment in UTC, with this many digits behind the second.
fn written(at: OffsetDateTime, digits: usize) -> String {
    let date = at.date();
    let time = at.time();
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

/// The text of a time in milliseconds since 1970, as the store writes it; `None` if the year is not within 0 to 9999.
pub(crate) fn of_ms(ms: i64) -> Option<String> {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok()?;
    (0..=9_999).contains(&at.year()).then(|| written(at, 3))
}

/// The normal spelling of a value; `None` if it is no moment.
pub(crate) fn normal(value: &Value<'_>) -> Option<Value<'static>> {
    let Value::Text(text) = value else { return None };
    let at = read(std::str::from_utf8(text).ok()?)?;
    Some(Value::Text(Cow::Owned(written(at, 9).into_bytes())))
}

/// The value, in its normal spelling if it is a moment.
pub(crate) fn normalized(value: Value<'_>) -> Value<'_> {
    normal(&value).unwrap_or(value)
}

/// Two texts between which all spellings of a moment sort: the first is not behind any of them, the second is behind all. A
/// spelling begins with the local date, which differs from that in UTC by at most one day. `None`: the value is neither a
/// moment nor a date.
pub(crate) fn around(value: &Value<'_>) -> Option<(Value<'static>, Value<'static>)> {
    let Value::Text(text) = value else { return None };
    let text = std::str::from_utf8(text).ok()?;
    let at = read(text).or_else(|| read(&format!("{text}T00:00:00Z")))?;
    let day = |days| {
        let date = at.checked_add(Duration::days(days))?.date();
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

    fn shown(value: Value<'_>) -> String {
        match value {
            Value::Text(text) => String::from_utf8(text.into_owned()).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_moment_has_one_spelling() {
        for spelling in [
            "2025-11-22T00:00:00Z",
            "2025-11-22t00:00:00z",
            "2025-11-22T00:00:00.000Z",
            "2025-11-21T20:00:00-04:00",
            "2025-11-22T05:30:00+05:30",
        ] {
            assert_eq!(normal(&text(spelling)).map(shown).unwrap(), "2025-11-22T00:00:00.000000000Z", "{spelling}");
        }
        for none in
            ["2025-11-22", "2025-11-22T00:00:00", "", "yesterday", "0000-01-01T00:00:00+01:00", "2025-13-01T00:00:00Z"]
        {
            assert!(normal(&text(none)).is_none(), "{none}");
            assert_eq!(shown(normalized(text(none))), none);
        }
        assert_eq!(of_ms(1_764_523_520_123).unwrap(), "2025-11-30T17:25:20.123Z");
        assert_eq!(of_ms(-1).unwrap(), "1969-12-31T23:59:59.999Z");
        assert_eq!(of_ms(i64::MAX), None);
    }

    #[test]
    fn what_is_missing_is_told() {
        assert!(lacking("2025-11-22T00:00:00.123456").unwrap().contains("zone"));
        assert!(lacking("2025-11-22").unwrap().contains("after the date"));
        assert!(lacking("2025-11-22T00:00:00+0200").unwrap().contains("colon"));
        assert_eq!([lacking("yesterday"), lacking("2025-11-22T00:00:00Z"), lacking("é")], [None; 3]);
    }

    #[test]
    fn a_bound_is_a_moment_or_its_beginning() {
        let moment = "2025-11-22T10:30:05.125+02:00";
        for bound in
            ["2025", "2025-11", "2025-11-22", "2025-11-22T10", "2025-11-22T10:30", "2025-11-22T10:30:05", moment]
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
    fn every_spelling_of_a_moment_is_around_it() {
        let (low, high) = around(&text("2025-11-22T00:00:00Z")).unwrap();
        let low = shown(low);
        let high = shown(high);
        for spelling in ["2025-11-21T00:01:00-23:59", "2025-11-22T23:59:00+23:59", "2025-11-22T00:00:00Z"] {
            assert!(read(spelling).unwrap() == read("2025-11-22T00:00:00Z").unwrap());
            assert!(low.as_str() <= spelling && spelling < high.as_str(), "{low} {spelling} {high}");
        }
        assert!(around(&text("2025-11-22")).is_some() && around(&text("2025-11")).is_none());
    }
}
