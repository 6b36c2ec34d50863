//! Operands of condition trees that are dates. They select the same values as in a document filter.

use std::borrow::Cow;

use meshstore_api::{Error, Result, model::transaction::Relation};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{datetime, value::Value};

/// A point in time to compare values with: a client's date type, which is a string with a type mark, or `{"$date": ...}`.
#[derive(Clone, Debug)]
pub struct DateOperand {
    /// The normal form.
    time: Value<'static>,
    /// Whether it is a client's date type, which is also compared with days and local times, as a string.
    is_marked: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Extended {
    #[serde(rename = "$date")]
    date: Box<RawValue>,
}

impl DateOperand {
    /// `None` if the JSON is another kind of value. Errors: `InvalidArgument` naming `location`.
    pub(crate) fn parse(json: &str, location: &str) -> Result<Option<Self>> {
        let json = json.trim();
        let extended = if json.starts_with('{') { serde_json::from_str::<Extended>(json).ok() } else { None };
        let inner = extended.as_ref().map_or(json, |extended| extended.date.get());
        if datetime::has_type_mark(inner) {
            let time = Value::read(inner).and_then(|value| datetime::try_normalize(&value));
            return Ok(time.map(|time| Self { time, is_marked: true }));
        }
        if extended.is_none() {
            return Ok(None);
        }
        let text = datetime::parse_unix_ms(inner).and_then(datetime::from_unix_ms);
        let text =
            text.ok_or_else(|| Error::invalid(format!("{location}.$date"), inner, datetime::EXPECTED_EXTENDED))?;
        Ok(Some(Self { time: datetime::normalized(Value::Text(Cow::Owned(text.into_bytes()))), is_marked: false }))
    }

    /// Whether a value stands in this relation to one of the dates.
    pub(super) fn any_relates(dates: &[Self], relation: Relation, found: &Value<'_>) -> bool {
        let time = datetime::try_normalize(found);
        let is_comparable = |date: &Self| time.is_some() || date.is_marked && datetime::begins_with_day(found);
        dates.iter().filter(|date| is_comparable(date)).any(|date| match (time.as_ref().unwrap_or(found), &date.time) {
            (Value::Text(found), Value::Text(date)) => relation.holds::<[u8]>(found, date),
            _ => false,
        })
    }

    /// Bounds for strings, which an index can serve. Every value with this relation to one of the dates is within them.
    pub(super) fn string_bounds(dates: &[Self], relation: Relation) -> Vec<(Relation, Value<'static>)> {
        let text = |date: &&Self| match &date.time {
            Value::Text(text) => text.to_vec(),
            _ => Vec::new(),
        };
        let mut bounds = Vec::new();
        if !matches!(relation, Relation::Less | Relation::LessOrEqual) {
            let earliest = dates.iter().min_by_key(text).and_then(|date| datetime::string_bounds(&date.time));
            bounds.extend(earliest.map(|(low, _)| (Relation::GreaterOrEqual, low)));
        }
        if !matches!(relation, Relation::Greater | Relation::GreaterOrEqual) {
            let latest = dates.iter().max_by_key(text).and_then(|date| datetime::string_bounds(&date.time));
            bounds.extend(latest.map(|(_, high)| (Relation::Less, high)));
        }
        bounds
    }
}
