//! Aggregation through a node: permissions, plans, pages and limits. The domain's tests compare the results with MongoDB's.

use meshstore::{
    Client, Error,
    client::{Declaration, Documents, IndexSpec, Permission},
};
use serde_json::{Value as Json, json};

use super::documents::{built, collection, denied, service};
use crate::contract::cases::{cases, invalid_field};

async fn texts(documents: &Documents, pipeline: &Json) -> Vec<String> {
    documents.aggregate(pipeline).await.unwrap().iter().map(|result| result.raw().to_owned()).collect()
}

async fn a_pipeline_sees_what_a_find_sees(client: &Client) {
    let (owner, sales) = collection(client, Declaration::new().schema(&json!({"ownerField": "by"}))).await;
    let guest = service();
    sales.insert_many(&[json!({"by": guest, "price": 0.1}), json!({"by": "other", "price": 0.2})]).await.unwrap();
    let total = json!([{"$group": {"_id": null, "total": {"$sum": "$price"}}}]);
    assert_eq!(texts(&sales, &total).await, [r#"{"_id":null,"total":0.3}"#]);
    let foreign = client.broker(&guest).collection(format!("{owner}.events"));
    denied(foreign.aggregate(&total).await);
    sales.grant_access(&guest, Permission::Read, "", None).await.unwrap();
    assert_eq!(texts(&foreign, &total).await, [r#"{"_id":null,"total":0.1}"#]);
    assert_eq!(foreign.explain_aggregate(&total.to_string()).await.unwrap().keys_examined, 0);
}

async fn the_first_stages_use_indexes(client: &Client) {
    let (_, events) = collection(client, Declaration::new().index(IndexSpec::ascending("n"))).await;
    let documents: Vec<Json> = (0..200).map(|n| json!({"_id": format!("{n:03}"), "n": n})).collect();
    events.insert_many(&documents).await.unwrap();
    built(&events).await;
    for pipeline in [
        json!([{"$match": {"n": {"$gte": 198}}}, {"$count": "n"}]),
        json!([{"$match": {"_id": {"$in": ["199", "000", "none", "000"]}}}, {"$count": "n"}]),
        json!([{"$sort": {"n": -1}}, {"$limit": 2}, {"$count": "n"}]),
    ] {
        assert_eq!(texts(&events, &pipeline).await, [r#"{"n":2}"#]);
        let explanation = events.explain_aggregate(&pipeline.to_string()).await.unwrap();
        assert!(explanation.keys_examined < 10, "{pipeline}: {explanation:?}");
    }
}

async fn large_results_come_in_pages_and_memory_is_bounded(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    events.insert(&json!({"text": "x".repeat(200_000), "n": (0..300).collect::<Vec<_>>()})).await.unwrap();
    let results = events.aggregate(&json!([{"$unwind": "$n"}, {"$limit": 25}])).await.unwrap();
    let numbers: Vec<Json> = results.iter().map(|result| result.parse::<Json>().unwrap()["n"].take()).collect();
    assert_eq!(numbers, (0..25).collect::<Vec<_>>());
    for stage in [json!({"$sort": {"n": -1}}), json!({"$group": {"_id": "$n", "text": {"$first": "$text"}}})] {
        let refused = events.aggregate(&json!([{"$unwind": "$n"}, stage, {"$count": "n"}])).await;
        assert!(matches!(&refused, Err(Error::Refused(reason)) if reason.contains("48 MiB")), "{refused:?}");
    }
}

async fn an_invalid_stage_is_named_in_the_error(client: &Client) {
    let (_, events) = collection(client, Declaration::new()).await;
    for (pipeline, field) in [
        ("[", "pipeline"),
        (r#"{"$count": "n"}"#, "pipeline"),
        (r#"[{"$limit": 1, "$skip": 1}]"#, "pipeline[0]"),
        (r#"[{"$limit": 1}, {"$lookup": {}}]"#, "pipeline[1].$lookup"),
        (r#"[{"$limit": 0}]"#, "pipeline[0].$limit"),
        (r#"[{"$match": {"$where": "1"}}]"#, "pipeline[0].$match.$where"),
        (r#"[{"$count": "$n"}]"#, "pipeline[0].$count"),
    ] {
        assert_eq!(invalid_field(events.aggregate_text(pipeline).await), field);
    }
}

cases! {
    real_time:
    a_pipeline_sees_what_a_find_sees,
    the_first_stages_use_indexes,
    large_results_come_in_pages_and_memory_is_bounded,
    an_invalid_stage_is_named_in_the_error,
}
