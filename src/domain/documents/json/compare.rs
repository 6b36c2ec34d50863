//! The order of values as in MongoDB: first by type, then by value.
//!
//! ```text
//! null < numbers < texts < objects < lists < booleans
//! ```
//!
//! Filters, `$min`, `$max` and sorting within a list use it, also for nested values. Objects are compared member by member in
//! their order, so objects with the same members in different orders are not equal.
//!
//! Documents, however, are sorted in the order of their indexes ([`order`](crate::query::order)), in which booleans come
//! before numbers, and lists before objects.

use std::cmp::Ordering;

use serde_json::value::RawValue;

use super::tree::Tree;
use crate::query::value::Value;

/// The position of a value's type in the order.
pub(crate) fn type_rank(value: &Value<'_>) -> u8 {
    match value {
        Value::Null => 0,
        Value::Number(_) => 1,
        Value::Text(_) => 2,
        Value::Object(_) => 3,
        Value::List(_) => 4,
        Value::Bool(_) => 5,
    }
}

/// Whether two values have the same type, as far as comparisons are concerned.
pub(crate) fn same_type(left: &Value<'_>, right: &Value<'_>) -> bool {
    type_rank(left) == type_rank(right)
}

/// The order of two values.
pub(crate) fn order(left: &Value<'_>, right: &Value<'_>) -> Ordering {
    match (left, right) {
        (Value::Bool(left), Value::Bool(right)) => left.cmp(right),
        (Value::Number(left), Value::Number(right)) => left.cmp(right),
        (Value::Text(left), Value::Text(right)) => left.cmp(right),
        (Value::List(left), Value::List(right)) => order_lists(left, right),
        (Value::Object(left), Value::Object(right)) => order_objects(left, right),
        _ => type_rank(left).cmp(&type_rank(right)),
    }
}

/// Whether two values are equal.
pub(crate) fn equal(left: &Value<'_>, right: &Value<'_>) -> bool {
    order(left, right).is_eq()
}

/// The order of two JSON texts. A number whose exponent is too large to be compared comes before everything else.
pub(crate) fn order_json(left: &str, right: &str) -> Ordering {
    match (Value::read(left), Value::read(right)) {
        (Some(left), Some(right)) => order(&left, &right),
        (left, right) => left.is_some().cmp(&right.is_some()),
    }
}

fn order_lists(left: &str, right: &str) -> Ordering {
    let elements = |text| serde_json::from_str::<Vec<&RawValue>>(text).unwrap_or_default();
    let left = elements(left);
    let right = elements(right);
    let pairs = left.iter().zip(&right).map(|(left, right)| order_json(left.get(), right.get()));
    pairs.into_iter().find(|order| order.is_ne()).unwrap_or_else(|| left.len().cmp(&right.len()))
}

fn order_objects(left: &str, right: &str) -> Ordering {
    let Ok(left_members) = Tree::members(left) else { return left.cmp(right) };
    let Ok(right_members) = Tree::members(right) else { return left.cmp(right) };
    let rank = |text: &str| Value::read(text).as_ref().map(type_rank);
    let pairs = left_members.iter().zip(&right_members).map(|((left_name, left), (right_name, right))| {
        rank(left).cmp(&rank(right)).then_with(|| left_name.cmp(right_name)).then_with(|| order_json(left, right))
    });
    pairs.into_iter().find(|order| order.is_ne()).unwrap_or_else(|| left_members.len().cmp(&right_members.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_ordered_as_mongodb_orders_them() {
        let ascending = [
            "null",
            "-1",
            "1",
            "\"\"",
            "\"a\"",
            "{}",
            r#"{"b":1}"#,
            r#"{"a":"x"}"#,
            r#"{"a":"x","b":1}"#,
            "[]",
            "[1]",
            "[1,2]",
            "[[]]",
            "false",
            "true",
        ];
        for (position, low) in ascending.iter().enumerate() {
            assert!(order_json(low, low).is_eq(), "{low}");
            for high in &ascending[position + 1..] {
                assert!(order_json(low, high).is_lt() && order_json(high, low).is_gt(), "{low} {high}");
            }
        }
    }

    #[test]
    fn member_order_matters_when_objects_are_compared() {
        assert!(order_json(r#"{"a":1,"b":[2]}"#, r#" {"a": 1.0, "b":[2.0]}"#).is_eq());
        assert!(order_json(r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#).is_ne());
        assert!(order_json(r#"{"a":1,"a":2}"#, r#"{"a":2}"#).is_eq());
    }
}
