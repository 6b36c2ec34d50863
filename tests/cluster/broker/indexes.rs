//! Indexes are built correctly while documents are written and leaders are killed.

use meshstore::client::{CollectionIndex, Declaration, Documents, IndexSpec, IndexState};
use meshstore_check::run::compare_replicas;
use meshstore_test_support::processes::until;
use serde_json::{Value as Json, json};

use crate::cluster::support::fixture;

const DOCUMENTS: usize = 20_000;
/// Number of different values in the indexed field.
const VALUES: usize = 50;

async fn insert(things: &Documents, from: usize, to: usize) {
    for part in (from..to).collect::<Vec<_>>().chunks(500) {
        let documents = part.iter().map(|n| json!({ "_id": format!("{n:06}"), "n": n % VALUES, "number": n }));
        things.insert_many(documents).await.unwrap();
    }
}

async fn indexes(things: &Documents) -> Option<Vec<CollectionIndex>> {
    Some(things.show().await.ok()?.indexes)
}

/// The ids of the documents that match a filter, and how the query found them (its access path).
async fn found(things: &Documents, filter: Json) -> (Vec<String>, String) {
    let explanation = things.find(&filter).unwrap().explain().await.unwrap().explanation;
    let all = things.find(&filter).unwrap().all().await.unwrap();
    (all.into_iter().map(|document| document.id).collect(), format!("{:?}", explanation.access))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn an_index_is_complete_despite_leader_kills_during_its_build() {
    let cluster = fixture::start(3, &[]);
    let things = cluster.client().broker("shop").collection("things");
    things.declare(Declaration::new()).await.unwrap();
    insert(&things, 0, DOCUMENTS).await;
    let unique = IndexSpec::ascending("number").unique();
    things.declare_as(Declaration::new().index(IndexSpec::ascending("n")).index(unique), false).await.unwrap();
    for round in 0..2 {
        let begun = |index: &CollectionIndex| index.built > 0 || index.state == IndexState::Ready;
        until("the indexes to be begun", async || indexes(&things).await?.iter().any(begun).then_some(())).await;
        let leader = cluster.leader();
        cluster.kill(leader);
        // The new leader continues the build, while documents are inserted.
        insert(&things, DOCUMENTS + round * 500, DOCUMENTS + (round + 1) * 500).await;
        cluster.restart(leader);
    }
    let ready = |index: &CollectionIndex| index.state == IndexState::Ready;
    until("the indexes to be built", async || indexes(&things).await?.iter().all(ready).then_some(())).await;
    for n in [0, VALUES - 1] {
        let (by_index, explanation) = found(&things, json!({ "n": n })).await;
        // With `$or`, the query does not use an index.
        let (by_reading, _) = found(&things, json!({ "$or": [{ "n": n }] })).await;
        assert_eq!(by_index.len(), (DOCUMENTS + 1_000) / VALUES);
        assert_eq!(by_index, by_reading);
        assert!(explanation.contains("n_1"), "{explanation}");
    }
    assert!(things.insert(&json!({ "number": 7 })).await.is_err(), "another has that number");
    compare_replicas(&cluster.endpoints()).await.unwrap();
}
