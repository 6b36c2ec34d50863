//! Dates and times as spreadsheets write them: `2026-01-31`, `31.01.2026`, `1/31/2026 2:05 PM`.

use std::str::FromStr;

use time::{Date, Month};

use crate::syntax::{group, pattern};

/// The order of day and month in a date that ends with the year.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    /// `31/01/2026`
    DayFirst,
    /// `01/31/2026`
    MonthFirst,
}

impl FromStr for DateOrder {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "day-first" => Ok(Self::DayFirst),
            "month-first" => Ok(Self::MonthFirst),
            _ => Err("must be day-first or month-first"),
        }
    }
}

/// A date and a time of day, each as RFC 3339 writes it.
#[derive(PartialEq)]
pub(super) struct DateTime {
    pub(super) date: String,
    pub(super) time: String,
    pub(super) offset: Option<String>,
}

pub(super) const MIDNIGHT: &str = "00:00:00";

/// Whether a text begins like a date that filters do not recognise as one: its year is at the end, or a space precedes its time.
pub(super) fn looks_local(text: &str) -> bool {
    pattern!(r"^([0-9]{1,2}[-./][0-9]{1,2}[-./][0-9]{4}( |$)|[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9]{2}:)").is_match(text)
}

/// Whether a text begins like a date or a time of RFC 3339, as stored dates do.
pub(super) fn looks_standard(text: &str) -> bool {
    pattern!(r"^[0-9]{4}-[0-9]{2}-[0-9]{2}(T|$)").is_match(text)
}

/// Like [`parse`], for an order that the user has not chosen: a date with dots always has the day first, regardless of the other
/// cells.
pub(super) fn parse_detected(text: &str, order: DateOrder) -> Option<DateTime> {
    let has_points = pattern!(r"^[-/0-9]+\.").is_match(text);
    parse(text, if has_points { DateOrder::DayFirst } else { order })
}

/// Parses a date with an optional time and offset. `order` applies only to dates that end with the year.
pub(super) fn parse(text: &str, order: DateOrder) -> Option<DateTime> {
    let (date, clock) = text.split_once(['T', 't', ' ']).unwrap_or((text, MIDNIGHT));
    let parts = pattern!(r"^([0-9]{1,2}):([0-5][0-9])(:(?:[0-5][0-9]|60)(?:\.[0-9]+)?)?(?:\s?([AaPp])[Mm])? ?(.*)$")
        .captures(clock)?;
    let hour: u8 = group(&parts, 1).parse().ok()?;
    let hour = match group(&parts, 4) {
        "" if hour < 24 => hour,
        "A" | "a" if hour <= 12 => hour % 12,
        "P" | "p" if hour <= 12 => hour % 12 + 12,
        _ => return None,
    };
    let seconds = parts.get(3).map_or(":00", |seconds| seconds.as_str());
    let offset = match group(&parts, 5) {
        "" => None,
        zone => Some(offset(zone)?),
    };
    Some(DateTime {
        date: calendar_date(date, order)?,
        time: format!("{hour:02}:{}{seconds}", group(&parts, 2)),
        offset,
    })
}

fn calendar_date(text: &str, order: DateOrder) -> Option<String> {
    let (_, [first, second, third]) = pattern!(r"^([0-9]+)[-./]([0-9]{1,2})[-./]([0-9]+)$").captures(text)?.extract();
    let [year, month, day] = match [first.len(), third.len()] {
        [4, 1 | 2] => [first, second, third],
        [1 | 2, 4] if order == DateOrder::DayFirst => [third, second, first],
        [1 | 2, 4] => [third, first, second],
        _ => return None,
    };
    let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
    Some(Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()?.to_string())
}

/// An offset from UTC as RFC 3339 writes it.
pub(super) fn offset(text: &str) -> Option<String> {
    if ["Z", "z", "UTC"].contains(&text) {
        return Some("Z".into());
    }
    let parts = pattern!(r"^([-+](?:[01][0-9]|2[0-3]))(?::?([0-5][0-9]))?$").captures(text)?;
    Some(format!("{}:{:0>2}", group(&parts, 1), group(&parts, 2)))
}
