//! Compares the limits on the values of a field, and finds out whether they became tighter.

use std::cmp::Ordering;

use serde_json::Value;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::field::Field;
use crate::{query::decimal::Decimal, registry::exact::number};

/// Limits that become tighter when they grow, and those that become tighter when they shrink.
const LOWER_LIMITS: [&str; 3] = ["minLength", "minItems", "minProperties"];
const UPPER_LIMITS: [&str; 3] = ["maxLength", "maxItems", "maxProperties"];
/// Rules that cannot be compared with each other.
const UNORDERED_RULES: [&str; 2] = ["pattern", "format"];

static TRUE: Value = Value::Bool(true);
static FALSE: Value = Value::Bool(false);

/// A changed rule for the values of a field.
pub(super) struct ConstraintChange<'d> {
    /// Its name in the standard.
    pub(super) name: &'static str,
    pub(super) from: &'d Value,
    pub(super) to: &'d Value,
    /// Whether values that were valid may be invalid now.
    pub(super) is_tighter: bool,
}

/// The lower or upper limit of values. If `is_exclusive` is set, the limit itself is not allowed.
struct Bound<'d> {
    name: &'static str,
    value: &'d Value,
    is_exclusive: bool,
}

impl Bound<'_> {
    /// Whether it allows fewer values than another limit; `None` if they cannot be compared.
    fn is_tighter(&self, other: &Self, is_lower: bool) -> Option<bool> {
        let order = order(self.value, other.value)?;
        Some(match (order, is_lower) {
            (Ordering::Equal, _) => self.is_exclusive && !other.is_exclusive,
            (order, true) => order == Ordering::Greater,
            (order, false) => order == Ordering::Less,
        })
    }
}

/// The limit of a field. Up to v3.0 `exclusiveMaximum` says whether `maximum` is excluded; since v3.1 it is a limit of its own.
fn bound<'d>(field: &Field<'d>, inclusive: &'static str, exclusive: &'static str, is_lower: bool) -> Option<Bound<'d>> {
    let value = field.option(inclusive);
    let other = field.option(exclusive);
    let included =
        (!value.is_null()).then(|| Bound { name: inclusive, value, is_exclusive: other == &Value::Bool(true) });
    let excluded = (!other.is_null() && !other.is_boolean()).then_some(Bound {
        name: exclusive,
        value: other,
        is_exclusive: true,
    });
    match (included, excluded) {
        (Some(one), Some(other)) => Some(if other.is_tighter(&one, is_lower) == Some(false) { one } else { other }),
        (one, other) => one.or(other),
    }
}

/// Parses a date, a time of day, or both, into nanoseconds.
fn parse_time(text: &str) -> Option<i128> {
    let text = text.trim().replacen(' ', "T", 1);
    let full = match text.len() {
        5 => format!("1970-01-01T{text}:00Z"),
        8 if text.contains(':') => format!("1970-01-01T{text}Z"),
        10 => format!("{text}T00:00:00Z"),
        _ => text,
    };
    let parsed = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    parsed(&full).or_else(|| parsed(&format!("{full}Z"))).map(OffsetDateTime::unix_timestamp_nanos)
}

fn order(one: &Value, other: &Value) -> Option<Ordering> {
    if one == other {
        return Some(Ordering::Equal);
    }
    match (one, other) {
        (Value::String(one), Value::String(other)) => Some(parse_time(one)?.cmp(&parse_time(other)?)),
        _ => Some(number(one)?.cmp(&number(other)?)),
    }
}

/// Compares the `multipleOf` rules of a field. Multiples of 10 are also multiples of 5, and integers are multiples of
/// 1.
fn multiple_of_change<'d>(before: &Field<'d>, after: &Field<'d>) -> Option<ConstraintChange<'d>> {
    let name = "multipleOf";
    let from = before.option(name);
    let to = after.option(name);
    // If only the type has changed, that is reported as a change of the type.
    if from == to {
        return None;
    }
    let one = Decimal::from(1);
    let step = |field: &Field<'_>, value| match field.kind() {
        "integer" => number(value).filter(|step| one.is_multiple_of(step) != Some(true)).or_else(|| Some(one.clone())),
        _ => number(value),
    };
    let is_tighter = match (step(before, from), step(after, to)) {
        (old, new) if old == new => return None,
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(old), Some(new)) => old.is_multiple_of(&new) != Some(true),
    };
    Some(ConstraintChange { name, from, to, is_tighter })
}

/// All changed rules for the values of a field.
pub(super) fn changed_constraints<'d>(before: &Field<'d>, after: &Field<'d>) -> Vec<ConstraintChange<'d>> {
    let mut changes = Vec::new();
    let ends = [("minimum", "exclusiveMinimum", true), ("maximum", "exclusiveMaximum", false)];
    for (inclusive, exclusive, is_lower) in ends {
        let old = bound(before, inclusive, exclusive, is_lower);
        let new = bound(after, inclusive, exclusive, is_lower);
        changes.extend(match (old, new) {
            (None, None) => None,
            (None, Some(new)) => {
                Some(ConstraintChange { name: new.name, from: &Value::Null, to: new.value, is_tighter: true })
            }
            (Some(old), None) => {
                Some(ConstraintChange { name: old.name, from: old.value, to: &Value::Null, is_tighter: false })
            }
            (Some(old), Some(new)) => {
                // Limits that cannot be compared may exclude values that were allowed.
                let is_tighter = new.is_tighter(&old, is_lower).unwrap_or(true);
                match order(old.value, new.value) {
                    Some(Ordering::Equal) if old.is_exclusive == new.is_exclusive => None,
                    Some(Ordering::Equal) => {
                        let (from, to) = if is_tighter { (&FALSE, &TRUE) } else { (&TRUE, &FALSE) };
                        Some(ConstraintChange { name: exclusive, from, to, is_tighter })
                    }
                    _ => Some(ConstraintChange { name: new.name, from: old.value, to: new.value, is_tighter }),
                }
            }
        });
    }
    let counts = LOWER_LIMITS
        .map(|name| (name, Ordering::Greater))
        .into_iter()
        .chain(UPPER_LIMITS.map(|name| (name, Ordering::Less)));
    for (name, tighter) in counts {
        let from = before.option(name);
        let to = after.option(name);
        // A minimum of 0 restricts nothing.
        let is_none = |value: &Value| value.is_null() || (tighter == Ordering::Greater && *value == 0);
        if from != to && !(is_none(from) && is_none(to)) {
            let is_tighter = from.is_null() || order(to, from) == Some(tighter);
            changes.push(ConstraintChange { name, from, to, is_tighter });
        }
    }
    changes.extend(multiple_of_change(before, after));
    for name in UNORDERED_RULES {
        let from = before.option(name);
        let to = after.option(name);
        if from != to {
            // Another pattern may refuse what the old one accepted.
            changes.push(ConstraintChange { name, from, to, is_tighter: !to.is_null() });
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::registry::exact;

    /// The changed rules of a field, and whether each became tighter.
    fn compare(kind: &str, before: &str, after: &str) -> Vec<(&'static str, bool)> {
        let field = |options: &str| {
            let options = meshstore_api::model::numbers::placeholder::parse(options).unwrap();
            exact::normalize_numbers(&json!({"logicalType": kind, "logicalTypeOptions": options}))
        };
        let old = field(before);
        let new = field(after);
        let field = |value| Field { path: String::new(), parent: String::new(), value, is_required: false };
        changed_constraints(&field(&old), &field(&new)).iter().map(|one| (one.name, one.is_tighter)).collect()
    }

    #[test]
    fn a_constraint_is_tighter_only_if_it_excludes_values() {
        for (kind, before, after, expected) in [
            ("number", r#"{"multipleOf":10}"#, r#"{"multipleOf":5}"#, vec![("multipleOf", false)]),
            ("number", r#"{"multipleOf":5}"#, r#"{"multipleOf":10}"#, vec![("multipleOf", true)]),
            ("number", r#"{"multipleOf":10}"#, r#"{"multipleOf":4}"#, vec![("multipleOf", true)]),
            ("number", r#"{"multipleOf":0.3}"#, r#"{"multipleOf":0.1}"#, vec![("multipleOf", false)]),
            ("number", r#"{"multipleOf":10}"#, "{}", vec![("multipleOf", false)]),
            ("number", "{}", r#"{"multipleOf":1}"#, vec![("multipleOf", true)]),
            ("integer", "{}", r#"{"multipleOf":1}"#, vec![]),
            ("integer", r#"{"multipleOf":2}"#, "{}", vec![("multipleOf", false)]),
            ("integer", "{}", r#"{"multipleOf":2}"#, vec![("multipleOf", true)]),
            ("integer", "{}", r#"{"multipleOf":0.5}"#, vec![]),
            ("string", "{}", r#"{"minLength":0}"#, vec![]),
            ("string", r#"{"minLength":2}"#, r#"{"minLength":0}"#, vec![("minLength", false)]),
            ("string", "{}", r#"{"maxLength":0}"#, vec![("maxLength", true)]),
        ] {
            assert_eq!(compare(kind, before, after), expected, "{kind}: {before} -> {after}");
        }
    }

    #[test]
    fn bounds_are_compared_with_all_their_digits() {
        let maximum = |last: &str| format!(r#"{{"maximum":12345678901234567890.12345678{last}}}"#);
        assert_eq!(compare("number", &maximum("9"), &maximum("8")), [("maximum", true)]);
        assert_eq!(compare("number", &maximum("8"), &maximum("9")), [("maximum", false)]);
        assert!(compare("number", &maximum("9"), &maximum("90")).is_empty());
    }
}
