//! The filters of `tests/notations/filters.json` select the same documents in a namespace as in a collection, with and
//! without indexes. The clients in other languages run the same table.

use std::{collections::BTreeMap, process::Command};

use meshstore::client::{Declaration, Filter, IndexSpec, Set, SortField, Value};
use meshstore_test_support::processes::{Cluster, Settings, binary};
use serde::Deserialize;
use serde_json::{Value as Json, json};

#[derive(Deserialize)]
struct Table {
    values: BTreeMap<String, Json>,
    cases: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    filter: Json,
    matches: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_means_the_same_in_namespaces_and_collections() {
    let Table { values, cases } = serde_json::from_str(include_str!("../../notations/filters.json")).unwrap();
    let cluster = Cluster::start(1, Settings::default()).await;
    let client = cluster.client();
    for (name, fields) in [("plain", vec![]), ("indexed", vec!["at", "name", "n", "tags", "items.sku"])] {
        let kv = client.kv(name);
        let documents = client.broker("filters").collection(name);
        let indexes = fields.iter().copied().map(IndexSpec::ascending);
        documents.declare_built(indexes.fold(Declaration::new(), Declaration::index)).await.unwrap();
        for field in fields {
            kv.create_index(field, vec![SortField::ascending(field)]).await.unwrap();
        }
        for (key, value) in &values {
            kv.set(Set::new(key, Value::Json(value.to_string()))).await.unwrap();
            let mut document = value.clone();
            document["_id"] = json!(key);
            documents.insert(&document).await.unwrap();
        }
        while !kv.indexes().await.unwrap().iter().all(|index| index.ready) {
            tokio::task::yield_now().await;
        }
        for Case { filter, matches } in &cases {
            let found = kv.query(Filter::default()).matching(filter.to_string()).all().await.unwrap();
            assert_eq!(Vec::from_iter(found.into_iter().map(|entry| entry.key)), *matches, "{name} values: {filter}");
            let found = documents.find(filter).unwrap().all().await.unwrap();
            assert_eq!(Vec::from_iter(found.into_iter().map(|found| found.id)), *matches, "{name} documents: {filter}");
        }
    }
    for Case { filter, matches } in &cases {
        for count in ["kv count -n plain", "doc count filters.plain"] {
            let mut command = Command::new(binary());
            command.args(count.split(' ')).arg(filter.to_string()).args(["--endpoints", &cluster.nodes[0].client]);
            let output = command.output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), matches.len().to_string(), "{count} {filter}");
        }
    }
}
