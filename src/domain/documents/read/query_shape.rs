//! Query shapes, which are the same for all queries that differ only in their values, and index suggestions for
//! queries.
//!
//! The shape of a filter is its text with a question mark for every value. Regex patterns and list lengths are left out
//! too, since they can be as sensitive as the values. Fields are sorted, and duplicate conditions appear once, so that
//! a query has the same shape however it was written.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    limits,
    model::{query::SortField, text::shortened},
};
use serde_json::value::RawValue;

use crate::{
    documents::{
        filter::Matcher,
        json::{path, tree::write_name},
    },
    query::{Field, filter::Check},
};

/// Longest shape, in bytes. Longer ones are truncated.
const MAX_SHAPE_BYTES: usize = 512;
/// Stands for a value.
const PLACEHOLDER: char = '?';
/// Operators that combine filters.
const LOGICAL_OPERATORS: [&str; 3] = ["$and", "$or", "$nor"];

/// The shape of a valid filter; empty if it matches everything.
pub fn of_filter(filter: &str) -> String {
    let mut shape = String::new();
    filter_shape(filter, &mut shape);
    if shape == "{}" { String::new() } else { shortened(&shape, MAX_SHAPE_BYTES) }
}

/// The shape of a sort order: its fields, with a minus for descending ones.
pub fn of_sort(sort: &[SortField]) -> String {
    let render = |SortField { field, descending }: &SortField| format!("{}{field}", if *descending { "-" } else { "" });
    shortened(&sort.iter().map(render).collect::<Vec<_>>().join(","), MAX_SHAPE_BYTES)
}

fn members(text: &str) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(text).unwrap_or_default()
}

fn write_object<'m>(
    members: impl IntoIterator<Item = (String, &'m RawValue)>,
    into: &mut String,
    member: impl Fn(&str, &str, &mut String),
) {
    let mut separator = '{';
    for (name, value) in members {
        into.push(separator);
        write_name(&name, into);
        member(&name, value.get(), into);
        separator = ',';
    }
    into.push_str(if separator == '{' { "{}" } else { "}" });
}

/// Writes the shape of a filter, recursing into logical operators.
fn filter_shape(text: &str, into: &mut String) {
    write_object(members(text), into, |name, value, into| match name {
        name if LOGICAL_OPERATORS.contains(&name) => {
            let items: Vec<&RawValue> = serde_json::from_str(value).unwrap_or_default();
            let shape = |item: &&RawValue| {
                let mut shape = String::new();
                filter_shape(item.get(), &mut shape);
                shape
            };
            let shapes: BTreeSet<String> = items.iter().map(shape).collect();
            into.push('[');
            into.push_str(&shapes.into_iter().collect::<Vec<_>>().join(","));
            into.push(']');
        }
        "$not" => filter_shape(value, into),
        name if name.starts_with('$') => into.push(PLACEHOLDER),
        _ => condition_shape(value, into),
    });
}

/// Writes the shape of the condition on a field: operators, or a value.
fn condition_shape(text: &str, into: &mut String) {
    let operators = if text.starts_with('{') { members(text) } else { BTreeMap::new() };
    if !operators.keys().any(|name| name.starts_with('$')) {
        return into.push(PLACEHOLDER);
    }
    let significant = operators.into_iter().filter(|(name, _)| name != "$options");
    write_object(significant, into, |name, value, into| match name {
        "$not" => condition_shape(value, into),
        "$elemMatch"
            if members(value)
                .keys()
                .any(|name| !name.starts_with('$') || LOGICAL_OPERATORS.contains(&name.as_str())) =>
        {
            filter_shape(value, into);
        }
        "$elemMatch" => condition_shape(value, into),
        _ => into.push(PLACEHOLDER),
    });
}

/// The fields of the index that would serve a query best: first the fields with equality conditions, then the sort
/// fields, or else one field with a range condition. Empty if no index would serve the query.
pub fn suggested_index(filter: &str, sort: &[SortField]) -> Vec<SortField> {
    let Ok(matcher) = Matcher::parse(filter) else { return vec![] };
    if matcher.text().is_some() {
        return vec![];
    }
    let mut equal = Vec::new();
    let mut bounded = Vec::new();
    for test in matcher.index_conditions(&[]).tests {
        let Field::Value(path) = &test.field else { return vec![] };
        match test.check {
            Check::Equal(_) | Check::In(_) => equal.push(path::to_dotted(path)),
            _ => bounded.push(path::to_dotted(path)),
        }
    }
    let ascending = |field: String| SortField { field, descending: false };
    let sorted = sort.iter().filter(|by| !by.field.starts_with('_')).cloned();
    let mut fields: Vec<SortField> = equal.into_iter().map(ascending).chain(sorted).collect();
    if sort.is_empty() || fields.is_empty() {
        fields.extend(bounded.into_iter().take(1).map(ascending));
    }
    let mut unique = BTreeSet::new();
    fields.retain(|by| unique.insert(by.field.clone()));
    fields.truncate(limits::INDEX_FIELDS);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shape_of_a_filter_does_not_depend_on_its_operands() {
        for (filter, shape) in [
            ("", ""),
            (" {} ", ""),
            (r#"{"item":"tea","at":{"$gte":1,"$lt":2}}"#, r#"{"at":{"$gte":?,"$lt":?},"item":?}"#),
            (
                r#"{ "at": {"$lt": "x", "$gte": null}, "item": {"name": "ada"} }"#,
                r#"{"at":{"$gte":?,"$lt":?},"item":?}"#,
            ),
            (r#"{"a":{"$in":[1,2,3]},"b":[1]}"#, r#"{"a":{"$in":?},"b":?}"#),
            (r#"{"a":{"$regex":"secret","$options":"i"}}"#, r#"{"a":{"$regex":?}}"#),
            (r#"{"$or":[{"a":1},{"b":{"$not":{"$gt":4}}},{"a":2}]}"#, r#"{"$or":[{"a":?},{"b":{"$not":{"$gt":?}}}]}"#),
            (r#"{"$not":{"a":1},"$text":{"$search":"secret"}}"#, r#"{"$not":{"a":?},"$text":?}"#),
            (r#"{"l":{"$elemMatch":{"sku":"a","n":{"$gt":1}}}}"#, r#"{"l":{"$elemMatch":{"n":{"$gt":?},"sku":?}}}"#),
            (r#"{"l":{"$elemMatch":{"$gt":1}}}"#, r#"{"l":{"$elemMatch":{"$gt":?}}}"#),
            (r#"{"l":{"$elemMatch":{"$or":[{"a":1}]}}}"#, r#"{"l":{"$elemMatch":{"$or":[{"a":?}]}}}"#),
        ] {
            assert_eq!(of_filter(filter), shape, "{filter}");
        }
        let long = format!("{{\"{}\":1}}", "x".repeat(2_000));
        assert!(of_filter(&long).len() <= MAX_SHAPE_BYTES);
        assert_eq!(of_sort(&[SortField::descending("at"), SortField::ascending("item")]), "-at,item");
    }

    #[test]
    fn the_suggested_index_puts_equality_fields_first() {
        let suggested_index = |filter: &str, sort: &[SortField]| of_sort(&suggested_index(filter, sort));
        let by_time = [SortField::descending("at")];
        assert_eq!(suggested_index(r#"{"customer_id":7}"#, &[]), "customer_id");
        assert_eq!(suggested_index(r#"{"total":{"$gt":1},"customer_id":{"$in":[7]}}"#, &[]), "customer_id,total");
        assert_eq!(suggested_index(r#"{"total":{"$gt":1},"customer_id":7}"#, &by_time), "customer_id,-at");
        assert_eq!(suggested_index(r#"{"at":{"$gt":1}}"#, &by_time), "-at");
        assert_eq!(suggested_index("", &by_time), "-at");
        for none in ["", r#"{"_id":"x","a":1}"#, r#"{"a":{"$regex":"x"}}"#, r#"{"$or":[{"a":1}]}"#, "nonsense"] {
            assert_eq!(suggested_index(none, &[]), "", "{none}");
        }
    }
}
