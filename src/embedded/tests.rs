//! Strict namespaces mean the same on a client and on a store in the process.

use meshstore_api::{
    Error, Result,
    model::{kind, mesh::Condition},
};
use meshstore_client::{
    Client,
    storage::{DeleteOptions, Deletion, Filter, HasOptions, Remote, SetOptions, SortField, Storage, Value},
};

use crate::{Loopback, Memory};

#[tokio::test(flavor = "multi_thread")]
async fn strict_namespaces_in_memory() {
    let lenient = Memory::new().unwrap();
    assert_strict(&lenient.clone().with_strict_namespaces(true)).await;
    assert!(!lenient.has("key", "missing".into()).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_namespaces_on_a_client() {
    let directory = tempfile::tempdir().unwrap();
    let node = Loopback::open(directory.path()).await.unwrap();
    let client = Client::builder().endpoints([node.endpoint()]).strict_namespaces(true).connect().await.unwrap();
    assert!(lacks_namespace(&client.kv("missing").get("key").await));
    assert!(lacks_namespace(&client.kv("missing").query(Filter::default()).all().await));
    assert_strict(&Remote::new(client)).await;
    node.close().await.unwrap();
}

async fn assert_strict(storage: &dyn Storage) {
    storage.create_namespace("empty", Default::default()).await.unwrap();
    for namespace in ["missing", "empty", "default"] {
        for (call, outcome) in checked_calls(storage, namespace).await {
            assert_eq!(lacks_namespace(&outcome), namespace == "missing", "{call} in {namespace}: {outcome:?}");
        }
    }
    assert!(lacks_namespace(&storage.show_namespace("missing").await));

    let id = storage.begin_transaction(Default::default()).await.unwrap().id;
    let has = HasOptions { namespace: "new".into(), transaction: Some(id.clone()) };
    assert!(lacks_namespace(&storage.has("other", has.clone()).await));
    let set = SetOptions { transaction: Some(id.clone()), .."new".into() };
    storage.set("key", Value::Json("1".into()), set).await.unwrap();
    assert!(!storage.has("other", has).await.unwrap());
    storage.commit(&id).await.unwrap();
}

async fn checked_calls(storage: &dyn Storage, namespace: &str) -> Vec<(&'static str, Result<()>)> {
    let conditional = DeleteOptions { condition: Some(Condition::ModRevision(1)), ..namespace.into() };
    let deletions = vec![Deletion { key: "key".into(), condition: None }];
    vec![
        ("get", storage.get("key", namespace.into()).await.map(drop)),
        ("get_metadata", storage.get_metadata("key", namespace.into()).await.map(drop)),
        ("history", storage.history("key", namespace.into()).await.map(drop)),
        ("has", storage.has("key", namespace.into()).await.map(drop)),
        ("get_many", storage.get_many(vec!["key".into()], namespace.into()).await.map(drop)),
        ("count", storage.count(namespace.into()).await.map(drop)),
        ("list_indexes", storage.list_indexes(namespace).await.map(drop)),
        ("list", storage.list(namespace.into()).await.map(drop)),
        ("query", storage.query(Filter::default(), namespace.into()).await.map(drop)),
        ("set_metadata", storage.set_metadata("key", "{}", namespace.into()).await.map(drop)),
        ("restore", storage.restore("key", 1, namespace.into()).await.map(drop)),
        ("delete", storage.delete("key", namespace.into()).await.map(drop)),
        ("conditional delete", storage.delete("key", conditional).await.map(drop)),
        ("delete_many", storage.delete_many(deletions, namespace.into()).await.map(drop)),
        ("create_index", storage.create_index(namespace, "by-age", vec![SortField::ascending("age")]).await.map(drop)),
    ]
}

fn lacks_namespace<T>(outcome: &Result<T>) -> bool {
    matches!(outcome, Err(Error::NotFound { kind: kind::NAMESPACE, .. }))
}
