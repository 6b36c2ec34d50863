//! A `$sort` with a `$limit` may take its documents from an index, whose order of types is not quite MongoDB's.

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
