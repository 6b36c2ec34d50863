//! Indexes on fields of the values of a namespace.

use std::{collections::BTreeSet, time::Duration};

use meshstore::{
    Error, Storage,
    contract::{Access, Filter, Found, Operator, QueryOptions, SetEntry, SortField, Value},
};
use tokio::task::JoinSet;

use super::{
    super::cases::{assert_missing, invalid_field, unique},
    Through,
};

fn value(n: usize) -> Value {
    Value::Json(format!("{{\"n\":{n}}}"))
}

/// Writes `count` values with the keys `k0000`, `k0001` and so on, each with its number.
pub(super) async fn numbers(storage: &dyn Storage, namespace: &str, count: usize) {
    for start in (0..count).step_by(500) {
        let entries = (start..count.min(start + 500)).map(|n| SetEntry::new(format!("k{n:04}"), value(n)));
        storage.set_many(entries.collect(), namespace.into()).await.unwrap();
    }
}

/// Waits until all indexes are built.
pub(super) async fn ready(storage: &dyn Storage, namespace: &str) {
    for _ in 0..6_000 {
        if storage.list_indexes(namespace).await.unwrap().iter().all(|index| index.ready) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("an index is never built");
}

/// Queries the first thousand values by number, and returns them with the explanation of the query.
pub(super) async fn in_order(storage: &dyn Storage, namespace: &str) -> Found {
    let options = QueryOptions { sort: vec![SortField::ascending("n")], limit: Some(1_000), ..namespace.into() };
    storage.explain(Filter::of("n", Operator::Gte, &0).unwrap(), options).await.unwrap()
}

pub(super) fn uses_index(found: &Found, index: &str) -> bool {
    matches!(&found.explanation.access, Access::Index { name, ordered: true, .. } if name == index)
}

pub async fn an_index_is_created_used_shown_and_dropped(Through(storage): &Through) {
    let name = unique("indexed");
    numbers(&**storage, &name, 700).await;
    let scanned = in_order(&**storage, &name).await;
    assert_eq!((&scanned.explanation.access, scanned.entries.len()), (&Access::Scan, 700));
    let fields = vec![SortField::ascending("n")];
    let created = storage.create_index(&name, "by n", fields.clone()).await.unwrap();
    assert!(created > 0);
    match storage.create_index(&name, "by n", vec![SortField::descending("n")]).await {
        Err(Error::AlreadyExists { kind: "index", .. }) => {}
        other => panic!("{other:?}"),
    }
    ready(&**storage, &name).await;
    let indexes = storage.list_indexes(&name).await.unwrap();
    assert_eq!(indexes.len(), 1);
    assert_eq!((&indexes[0].name[..], &indexes[0].fields, indexes[0].built), ("by n", &fields, 700));
    assert_eq!(storage.show_namespace(&name).await.unwrap().indexes, indexes);
    let found = in_order(&**storage, &name).await;
    assert!(uses_index(&found, "by n"), "{:?}", found.explanation);
    assert_eq!(found.entries, scanned.entries);
    assert!(storage.drop_index(&name, "by n").await.unwrap() > created);
    assert_missing(storage.drop_index(&name, "by n").await, "index", &format!("by n of namespace {name}"));
    assert_eq!(storage.list_indexes(&name).await.unwrap(), []);
    assert_eq!(in_order(&**storage, &name).await, scanned);
}

pub async fn an_invalid_index_is_refused(Through(storage): &Through) {
    let name = unique("indexed");
    numbers(&**storage, &name, 1).await;
    let create =
        async |name: &str, field: &str| storage.create_index(name, "i", vec![SortField::ascending(field)]).await;
    assert_eq!(invalid_field(create(&name, "$key").await), "fields[0]");
    assert_eq!(invalid_field(storage.create_index(&name, "i", vec![]).await), "fields");
    assert_eq!(invalid_field(storage.create_index(&name, "", vec![SortField::ascending("n")]).await), "name");
    let missing = unique("missing");
    assert_eq!(storage.list_indexes(&missing).await.unwrap(), []);
    create(&missing, "n").await.unwrap();
    assert_eq!(storage.list_indexes(&missing).await.unwrap().len(), 1, "an index creates its namespace");
    assert_eq!(storage.list_indexes(&name).await.unwrap(), []);
}

pub async fn an_index_that_is_built_while_others_write_misses_nothing(Through(storage): &Through) {
    let name = unique("busy");
    numbers(&**storage, &name, 800).await;
    let mut writers = JoinSet::new();
    for writer in 0..4 {
        let storage = storage.clone();
        let name = name.clone();
        writers.spawn(async move {
            for n in 0..40 {
                let old = format!("k{:04}", n * 4 + writer);
                storage.set(&old, value(2_000 + n), name.as_str().into()).await.unwrap();
                storage.delete(&format!("k{:04}", 799 - n), name.as_str().into()).await.unwrap();
                storage.set(&format!("new {writer} {n}"), value(n), name.as_str().into()).await.unwrap();
            }
        });
    }
    storage.create_index(&name, "n", vec![SortField::ascending("n")]).await.unwrap();
    while writers.join_next().await.transpose().unwrap().is_some() {}
    ready(&**storage, &name).await;
    let found = in_order(&**storage, &name).await;
    assert!(uses_index(&found, "n") && found.next_cursor.is_empty(), "{:?}", found.explanation);
    let options = QueryOptions { limit: Some(1_000), ..name.as_str().into() };
    let scanned = storage.query(Filter::default(), options).await.unwrap().items;
    let keys = |entries: Vec<_>| entries.into_iter().map(|entry: meshstore::contract::Entry| entry.key).collect();
    let found: BTreeSet<_> = keys(found.entries);
    let scanned: BTreeSet<_> = keys(scanned);
    assert_eq!(found, scanned);
    assert_eq!(found.len(), 800 - 40 + 160);
}
