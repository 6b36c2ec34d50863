//! The filter of a namespace: a tree of conditions, or MongoDB's notation, which is translated to one.

use meshstore_api::{Error, Result, limits};
use meshstore_client::{Comparison, Filter, Operator};
use serde_json::value::RawValue;
use time::{OffsetDateTime, UtcOffset, format_description::well_known::Rfc3339, macros::format_description};

use meshstore_notation::syntax::{members, pattern};

/// An object with one of these members is a tree of conditions.
const TREE_MEMBERS: [&str; 5] = ["field", "operator", "and", "or", "not"];
const OPERATORS: &str = "$eq $ne $gt $gte $lt $lte $in $nin $contains $startsWith $endsWith $not";

/// Errors: `InvalidArgument`.
pub(crate) fn parse(json: &str) -> Result<Filter> {
    match members(json) {
        Some(members) if members.iter().all(|(name, _)| !TREE_MEMBERS.contains(&name.as_str())) => translate(json, 1),
        _ => Filter::parse(json),
    }
}

fn invalid(given: &str, rule: &str) -> Error {
    Error::invalid("filter", given, rule)
}

fn deeper(depth: usize) -> Result<usize> {
    let max = limits::FILTER_DEPTH;
    if depth > max { Err(invalid("", &format!("must not be nested deeper than {max} levels"))) } else { Ok(depth + 1) }
}

fn all_of(filters: impl Iterator<Item = Result<Filter>>) -> Result<Filter> {
    Ok(<[Filter; 1]>::try_from(filters.collect::<Result<Vec<_>>>()?).map_or_else(Filter::All, |[only]| only))
}

fn translate(json: &str, depth: usize) -> Result<Filter> {
    let depth = deeper(depth)?;
    let list = |json: &str| {
        let filters: Vec<&RawValue> =
            serde_json::from_str(json).map_err(|_| invalid(json, "must be a list of filters"))?;
        filters.iter().map(|filter| translate(filter.get(), depth)).collect::<Result<Vec<_>>>()
    };
    let members = members(json).ok_or_else(|| invalid(json, "must be an object, such as {age: {$gte: 18}}"))?;
    all_of(members.into_iter().map(|(name, json)| match name.as_str() {
        "$and" => list(json).map(Filter::All),
        "$or" => list(json).map(Filter::Any),
        "$nor" => Ok(Filter::Not(Box::new(Filter::Any(list(json)?)))),
        "$not" => Ok(Filter::Not(Box::new(translate(json, depth)?))),
        field => on_field(field, json, depth),
    }))
}

fn on_field(field: &str, json: &str, depth: usize) -> Result<Filter> {
    if pattern!(r#"\{\s*"\$(regex|regularExpression)""#).is_match(json) {
        return Err(invalid("", "values have no regular expressions; use $contains, $startsWith or $endsWith"));
    }
    let conditions = members(json).unwrap_or_default();
    if !conditions.iter().any(|(name, _)| name.starts_with('$') && name != "$date") {
        return comparison(field, Operator::Eq, json);
    }
    all_of(conditions.into_iter().map(|(name, operand)| match name.strip_prefix('$').map(str::parse) {
        _ if name == "$not" => Ok(Filter::Not(Box::new(on_field(field, operand, deeper(depth)?)?))),
        Some(Ok(operator)) => comparison(field, operator, operand),
        _ => Err(invalid(&name, &format!("the operators for values are {OPERATORS}"))),
    }))
}

/// Values have no types, so a time is compared as text. The clients write it with microseconds, and most other programs with
/// milliseconds. For the same instant, the text with microseconds sorts first.
fn comparison(field: &str, operator: Operator, operand: &str) -> Result<Filter> {
    let with_times = |suffix| -> Result<Filter> {
        Ok(Filter::Field(
            Comparison { field: field.into(), operator, operand: times_as_text(operand, suffix)? }.like_mongodb(),
        ))
    };
    let in_microseconds = with_times("000Z")?;
    let in_milliseconds = with_times("Z")?;
    Ok(match operator {
        _ if in_microseconds == in_milliseconds => in_microseconds,
        Operator::Gte | Operator::Lt => in_microseconds,
        Operator::Gt | Operator::Lte => in_milliseconds,
        Operator::Ne | Operator::Nin => Filter::All(vec![in_microseconds, in_milliseconds]),
        _ => Filter::Any(vec![in_microseconds, in_milliseconds]),
    })
}

/// Replaces each `{"$date": …}` by a string in UTC, in which `suffix` follows the milliseconds.
fn times_as_text(json: &str, suffix: &str) -> Result<String> {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]");
    let mut replaced = json.to_owned();
    for found in pattern!(r#"\{\s*"\$date"\s*:([^}]*)\}"#).captures_iter(json) {
        let (whole, [instant]) = found.extract();
        let text = parse_instant(instant).and_then(|instant| instant.format(format).ok());
        let text = text.ok_or_else(|| invalid(instant, "a date must exist, and have its zone"))?;
        replaced = replaced.replace(whole, &format!("\"{text}{suffix}\""));
    }
    Ok(replaced)
}

fn parse_instant(json: &str) -> Option<OffsetDateTime> {
    match serde_json::from_str::<i64>(json) {
        Ok(unix_ms) => OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000).ok(),
        Err(_) => {
            OffsetDateTime::parse(serde_json::from_str(json).ok()?, &Rfc3339).ok()?.checked_to_offset(UtcOffset::UTC)
        }
    }
}
