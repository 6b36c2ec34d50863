//! The `checks` of a schema, on paths that lead through lists.

use meshstore_api::{
    Error,
    model::document::{Declaration, NewDocument},
};
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, shop};
use crate::documents::{collection, write};

/// Whether a document can be inserted into a collection with this check.
fn accepts(expression: &str, document: &Json) -> bool {
    let mut store = Store::default();
    let schema = json!({ "checks": [{ "that": expression }] }).to_string();
    let declaration = Declaration { schema: Some(schema), ..Declaration::default() };
    let (write, _) =
        collection::declare_collection(&store.0.view(9), &shop(), COLLECTION, &declaration, false).unwrap();
    store.0.put(write.unwrap());
    let document = NewDocument { json: document.to_string(), id: "a".into() };
    let inserts = write::insert_documents(&store.0.view(9), &shop(), COLLECTION, &[document], false);
    match inserts {
        Ok(_) => true,
        Err(Error::InvalidArgument { field, .. }) if field == "document.checks[0]" => false,
        Err(error) => panic!("{expression}: {error}"),
    }
}

/// A list of objects with these values in the member `n`.
fn list_of(values: &[Json]) -> Json {
    values.iter().map(|value| json!({ "n": value })).collect()
}

#[test]
fn a_single_value_is_compared_with_every_value_in_a_list() {
    for expression in ["items.price >= 0", "0 <= items.price", "items.price >= floor", "floor <= items.price"] {
        for (items, is_valid) in [
            (json!([{ "price": 1 }, { "price": 0 }]), true),
            (json!([{ "price": 1 }, { "price": -5 }]), false),
            (json!([{ "price": -5 }, { "price": 1 }]), false),
            (json!([{ "price": 1 }, { "price": "2" }]), false),
            (json!([{}, { "price": null }, { "price": 1 }]), true),
            (json!([{}, { "price": null }, { "price": -5 }]), false),
            (json!([]), true),
        ] {
            assert_eq!(accepts(expression, &json!({ "floor": 0, "items": items })), is_valid, "{expression}: {items}");
        }
    }
    assert!(accepts("items.price >= floor", &json!({ "floor": null, "items": [{ "price": -5 }] })));
}

#[test]
fn paths_through_the_same_list_are_compared_element_by_element() {
    for (items, is_valid) in [
        (json!([{ "min": 1, "max": 2 }, { "min": 5, "max": 6 }]), true),
        (json!([{ "min": 1, "max": 9 }, { "min": 5, "max": 4 }]), false),
        (json!([{ "min": 5 }, { "max": 1 }, { "min": 5, "max": null }, 7]), true),
    ] {
        assert_eq!(accepts("items.min <= items.max", &json!({ "items": items })), is_valid, "{items}");
        let orders = json!({ "orders": [{ "items": [] }, { "items": items }] });
        assert_eq!(accepts("orders.items.min <= orders.items.max", &orders), is_valid, "{items}");
    }
    let order = |limit: u32, last: u32| json!({ "limit": limit, "items": [{ "n": 1 }, { "n": last }] });
    let within_limit = "orders.items.n <= orders.limit";
    assert!(accepts(within_limit, &json!({ "orders": [order(2, 2), order(9, 8)] })));
    assert!(!accepts(within_limit, &json!({ "orders": [order(9, 8), order(2, 3)] })));
}

#[test]
fn a_position_selects_one_element() {
    assert!(accepts("range.0 <= range.1", &json!({ "range": [1, 2] })));
    assert!(!accepts("range.0 <= range.1", &json!({ "range": [2, 1] })));
    assert!(accepts("items.0.n <= items.n", &json!({ "items": [{ "n": 1 }, { "n": 2 }] })));
    assert!(!accepts("items.0.n <= items.n", &json!({ "items": [{ "n": 2 }, { "n": 1 }] })));
}

#[test]
fn different_lists_are_compared_in_all_pairs() {
    let values = [json!(1), json!(2), json!(3), json!("2")];
    let mut lists = Vec::new();
    for first in &values {
        for second in &values {
            lists.push([first.clone(), second.clone()]);
        }
    }
    for expression in ["a.n < b.n", "a.n <= b.n", "a.n > b.n", "a.n >= b.n", "a.n = b.n", "a.n != b.n"] {
        let accepts_pair =
            |left: &Json, right: &Json| accepts(expression, &json!({ "a": { "n": left }, "b": { "n": right } }));
        for left in &lists {
            for right in &lists {
                let expected = left.iter().all(|one| right.iter().all(|other| accepts_pair(one, other)));
                let document = json!({ "a": list_of(left), "b": list_of(right) });
                assert_eq!(accepts(expression, &document), expected, "{expression}: {document}");
            }
        }
    }
}
