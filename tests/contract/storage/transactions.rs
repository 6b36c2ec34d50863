//! Transactions of the trait `Storage`.

use std::time::Duration;

use meshstore::{
    Error, Storage,
    contract::{
        BeginTransactionOptions, CountOptions, CreateNamespaceOptions, DeleteOptions, Filter, GetManyOptions,
        GetOptions, HasOptions, Isolation, ListOptions, Operator, QueryOptions, SetEntry, SetManyOptions,
        SetMetadataOptions, SetOptions, Value,
    },
};

use super::{
    super::cases::{assert_missing, invalid_field, unique},
    Through,
};

fn json(text: &str) -> Value {
    Value::Json(text.into())
}

async fn begin(storage: &dyn Storage, isolation: Isolation) -> String {
    storage.begin_transaction(BeginTransactionOptions { isolation, timeout: None }).await.unwrap().id
}

fn set(namespace: &str, id: &str) -> SetOptions {
    SetOptions { transaction: Some(id.into()), ..SetOptions::from(namespace) }
}

fn get(namespace: &str, id: &str) -> GetOptions {
    GetOptions { transaction: Some(id.into()), ..GetOptions::from(namespace) }
}

fn aborted(result: meshstore::Result<u64>) -> String {
    match result {
        Err(Error::TransactionAborted(reason)) => reason,
        other => panic!("it is not aborted: {other:?}"),
    }
}

pub async fn uncommitted_writes_are_visible_only_in_their_transaction(Through(storage): &Through) {
    let storage = storage.as_ref();
    let namespace = unique("transactions");
    let target = || namespace.as_str();
    for key in ["a", "b"] {
        storage.set(key, json("{\"n\":1}"), target().into()).await.unwrap();
    }
    let id = begin(storage, Isolation::Serializable).await;
    let transaction = || Some(id.clone());
    storage.set("a", json("{\"n\":2}"), set(target(), &id)).await.unwrap();
    let delete = DeleteOptions { transaction: transaction(), ..DeleteOptions::from(target()) };
    assert!(storage.delete("b", delete).await.unwrap());
    let many = SetManyOptions { transaction: transaction(), ..SetManyOptions::from(target()) };
    storage.set_many(vec![SetEntry::new("c", json("{\"n\":2}"))], many).await.unwrap();
    let metadata = SetMetadataOptions { transaction: transaction(), ..SetMetadataOptions::from(target()) };
    storage.set_metadata("a", "{\"x\":1}", metadata).await.unwrap();
    let other = unique("transactions");
    let create = CreateNamespaceOptions { transaction: transaction(), ..CreateNamespaceOptions::default() };
    storage.create_namespace(&other, create).await.unwrap();

    assert_eq!(storage.get("a", get(target(), &id)).await.unwrap().value, json("{\"n\":2}"));
    let has = HasOptions { transaction: transaction(), ..HasOptions::from(target()) };
    assert!(!storage.has("b", has).await.unwrap());
    let many = GetManyOptions { transaction: transaction(), ..GetManyOptions::from(target()) };
    let (found, missing) = storage.get_many(vec!["a".into(), "b".into(), "c".into()], many).await.unwrap();
    assert_eq!((found.len(), missing), (2, vec!["b".to_owned()]));
    let list = ListOptions { transaction: transaction(), ..ListOptions::from(target()) };
    assert_eq!(storage.list(list).await.unwrap().items, ["a", "c"]);
    let two = Filter::of("n", Operator::Eq, &2).unwrap();
    let query = QueryOptions { transaction: transaction(), ..QueryOptions::from(target()) };
    assert_eq!(storage.query(two.clone(), query).await.unwrap().items.len(), 2);
    let count = |filter| CountOptions { filter, transaction: transaction(), ..CountOptions::from(target()) };
    assert_eq!(storage.count(count(Some(two))).await.unwrap(), 2);
    assert_eq!(storage.count(count(None)).await.unwrap(), 2);

    assert_eq!(storage.get("a", target().into()).await.unwrap().value, json("{\"n\":1}"));
    assert_eq!(storage.list(target().into()).await.unwrap().items, ["a", "b"]);
    assert_missing(storage.show_namespace(&other).await, "namespace", &other);
    let revision = storage.commit(&id).await.unwrap();
    let metadata = storage.get_metadata("a", target().into()).await.unwrap();
    assert_eq!((metadata.mod_revision, metadata.attributes_revision), (revision, revision), "all at one revision");
    assert_eq!(storage.list(target().into()).await.unwrap().items, ["a", "c"]);
    assert_eq!(storage.show_namespace(&other).await.unwrap().metadata.mod_revision, revision);
}

pub async fn a_rolled_back_transaction_leaves_nothing(Through(storage): &Through) {
    let storage = storage.as_ref();
    let namespace = unique("transactions");
    let id = begin(storage, Isolation::Serializable).await;
    storage.set("k", json("1"), set(&namespace, &id)).await.unwrap();
    storage.rollback(&id).await.unwrap();
    storage.rollback(&id).await.unwrap();
    assert_missing(storage.show_namespace(&namespace).await, "namespace", &namespace);
    for finished in [id.as_str(), "nonsense", ""] {
        assert_eq!(invalid_field(storage.commit(finished).await), "transaction", "{finished}");
        let written = storage.set("k", json("1"), set(&namespace, finished)).await;
        assert_eq!(invalid_field(written), "transaction", "{finished}");
    }
    let long = BeginTransactionOptions { timeout: Some(Duration::from_secs(301)), ..Default::default() };
    assert_eq!(invalid_field(storage.begin_transaction(long).await), "timeout_ms");
    let id = begin(storage, Isolation::Serializable).await;
    storage.commit(&id).await.unwrap();
    assert_eq!(invalid_field(storage.rollback(&id).await), "transaction");
}

pub async fn after_a_failed_write_the_rest_is_committed_only_on_demand(Through(storage): &Through) {
    let storage = storage.as_ref();
    let namespace = unique("transactions");
    let half_written = async || {
        let id = begin(storage, Isolation::Serializable).await;
        storage.set("debit", json("-30"), set(&namespace, &id)).await.unwrap();
        assert_eq!(invalid_field(storage.set("", json("30"), set(&namespace, &id)).await), "key");
        id
    };
    let id = half_written().await;
    let refused = storage.commit(&id).await;
    assert!(
        matches!(&refused, Err(Error::Refused(reason)) if reason.contains("one of its writes has failed")),
        "{refused:?}"
    );
    assert_eq!(invalid_field(storage.commit_despite_failures(&id).await), "transaction", "it was rolled back");
    assert_missing(storage.show_namespace(&namespace).await, "namespace", &namespace);

    storage.commit_despite_failures(&half_written().await).await.unwrap();
    assert_eq!(storage.list(namespace.as_str().into()).await.unwrap().items, ["debit"]);
}

pub async fn an_unmet_condition_does_not_prevent_the_commit(Through(storage): &Through) {
    let storage = storage.as_ref();
    let namespace = unique("transactions");
    let id = begin(storage, Isolation::Serializable).await;
    storage.set("seat", json("1"), set(&namespace, &id)).await.unwrap();
    let taken = storage.set("seat", json("2"), SetOptions { overwrite: false, ..set(&namespace, &id) }).await;
    assert!(matches!(taken, Err(Error::AlreadyExists { .. })), "{taken:?}");
    storage.set("waiting", json("2"), set(&namespace, &id)).await.unwrap();
    storage.commit(&id).await.unwrap();
    assert_eq!(storage.list(namespace.as_str().into()).await.unwrap().items, ["seat", "waiting"]);
}

pub async fn a_concurrent_change_aborts_a_serializable_transaction(Through(storage): &Through) {
    let storage = storage.as_ref();
    let namespace = unique("transactions");
    let target = || namespace.as_str();
    storage.set("read", json("1"), target().into()).await.unwrap();
    let id = begin(storage, Isolation::Serializable).await;
    storage.get("read", get(target(), &id)).await.unwrap();
    storage.set("written", json("1"), set(target(), &id)).await.unwrap();
    storage.set("read", json("2"), target().into()).await.unwrap();
    assert_eq!(storage.get("read", get(target(), &id)).await.unwrap().value, json("1"), "it reads one revision");
    let reason = aborted(storage.commit(&id).await);
    assert!(reason.contains("read"), "{reason}");
    assert!(!storage.has("written", target().into()).await.unwrap());

    let id = begin(storage, Isolation::ReadCommitted).await;
    storage.get("read", get(target(), &id)).await.unwrap();
    storage.set("written", json("1"), set(target(), &id)).await.unwrap();
    storage.set("read", json("3"), target().into()).await.unwrap();
    assert_eq!(storage.get("read", get(target(), &id)).await.unwrap().value, json("3"), "it reads the newest");
    storage.commit(&id).await.unwrap();
    assert!(storage.has("written", target().into()).await.unwrap());
}
