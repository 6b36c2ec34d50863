//! Where pipelines are not quite MongoDB's: a `$sort` with a `$limit` may take its documents from an index, which has another order of
//! types, and sums refuse what they would get wrong.

use meshstore_api::model::{
    document::{AggregatedPage, IndexSpec},
    query::SortField,
};
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::{COLLECTION, Store, member_without_lists, shop, value};
use crate::documents::aggregate::Aggregation;

/// Runs a pipeline on a document for each of the values of `a`.
fn run(pipeline: &Json, values: &[Option<Json>], indexes: &[IndexSpec]) -> AggregatedPage {
    let mut store = Store::new(indexes);
    for (n, value) in values.iter().enumerate() {
        store
            .insert(&format!("d{n}"), &value.as_ref().map_or(json!({ "b": n % 2 }), |a| json!({ "a": a, "b": n % 2 })));
    }
    Aggregation::new(&shop(), COLLECTION, pipeline.to_string(), "").unwrap().read(&store.0.view(9)).unwrap()
}

#[test]
fn an_index_avoids_a_full_scan() {
    let values: Vec<_> = (0..100).map(|n| Some(json!(-n))).collect();
    let page = run(&json!([{ "$sort": { "a": 1 } }, { "$limit": 1 }]), &values, &[IndexSpec::ascending("a")]);
    assert_eq!(page.documents, [r#"{"_id":"d99","a":-99,"b":1}"#]);
    assert!(page.explanation.keys_examined < 10, "{:?}", page.explanation);
}

/// The one result of a pipeline on these documents, or its error.
fn result(pipeline: Json, documents: &[Json]) -> String {
    let mut store = Store::new(&[]);
    for (n, document) in documents.iter().enumerate() {
        store.insert(&format!("d{n}"), document);
    }
    let page = Aggregation::new(&shop(), COLLECTION, pipeline.to_string(), "").unwrap().read(&store.0.view(9));
    page.map_or_else(|error| error.to_string(), |page| page.documents.concat())
}

fn total(operand: Json) -> Json {
    json!([{ "$group": { "_id": null, "t": { "$sum": operand } } }])
}

#[test]
fn a_sum_skips_gaps_but_refuses_to_lose_amounts() {
    for (values, expected) in [
        (json!([4.5, "n/a", null, 2]), r#""t":6.5"#),
        (json!([null]), r#""t":0"#),
        (json!([4.5, "2"]), "cannot add text"),
        (json!(["$4.50"]), "cannot add text"),
        (json!(["tea", null]), "has no number to add"),
        (json!([true]), "has no number to add"),
        (json!([[1, 2]]), "has only lists to add"),
    ] {
        let documents: Vec<Json> = values.as_array().unwrap().iter().map(|a| json!({ "a": a })).collect();
        let grouped = result(total(json!("$a")), &documents);
        assert!(grouped.contains(expected), "{values}: {grouped}");
        let projected = result(json!([{ "$project": { "t": { "$sum": "$a" } } }]), &[json!({ "a": values })]);
        assert!(projected.contains(expected), "{values}: {projected}");
    }
    assert!(result(total(json!({ "$sum": "$a" })), &[json!({ "a": [1, 2] })]).contains(r#""t":3"#));
}

#[test]
fn a_dot_in_a_name_must_be_escaped() {
    let documents = [json!({ "Net (excl. tax)": 4, "v1.2": 5 })];
    assert!(result(total(json!(r"$Net (excl\. tax)")), &documents).contains(r#""t":4"#));
    assert!(result(total(json!("$v1.2")), &documents).contains(r"write v1\.2"));
    for pipeline in [
        total(json!("$Net (excl. tax)")),
        json!([{ "$match": { "$or": [{ "Net (excl. tax)": { "$ne": 4 } }] } }]),
        json!([{ "$sort": { "Net (excl. tax)": 1 } }]),
        json!([{ "$project": { "Net (excl. tax)": 1 } }]),
    ] {
        let refusal = result(pipeline, &documents);
        assert!(refusal.contains(r"write Net (excl\. tax)"), "{refusal}");
    }
}

proptest! {
    #[test]
    fn an_index_changes_no_result(
        values in prop::collection::vec(prop_oneof![9 => member_without_lists(), 1 => value().prop_map(Some)], 0..10),
        filter in prop::sample::select(vec![json!({}), json!({ "b": 1 })]),
        descending: bool,
        limit in 1..4,
    ) {
        let by = SortField { field: "a".into(), descending };
        let indexes = [IndexSpec::of([by.clone()]), IndexSpec::of([SortField::ascending("b"), by])];
        let direction = if descending { -1 } else { 1 };
        let pipeline = json!([{ "$match": filter }, { "$sort": { "a": direction } }, { "$limit": limit }]);
        prop_assert_eq!(run(&pipeline, &values, &indexes).documents, run(&pipeline, &values, &[]).documents);
    }
}
