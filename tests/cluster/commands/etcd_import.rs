//! `meshstore etcd import`, with a second cluster as the source. `tests/etcd` has a real etcd.

use std::time::Duration;

use meshstore::client::{Set, Value};
use meshstore_test_support::processes::run;

use crate::cluster::support::fixture;

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_leases_and_undoes_later_writes_only_on_demand() {
    let old = fixture::start(1, &[]);
    let new = fixture::start(1, &[]);
    let source = old.endpoints().join(",");
    let target = new.endpoints().join(",");
    let import = ["--endpoints", &target, "etcd", "import", &source];
    let set = |key: &str, value: &'static str| Set::new(key, Value::Bytes(value.into()));
    let lease = old.client().leases().grant_only(Duration::from_secs(3_600), None).await.unwrap();
    old.client().kv("etcd").set_many(vec![set("leader", "a").attached_to(lease), set("k", "old")]).await.unwrap();
    let (code, _, error) = run(&import);
    assert_eq!(code, 0, "{error}");
    let keys = new.client().kv("etcd");
    assert_eq!(keys.metadata("leader").await.unwrap().lease, Some(lease));

    keys.set(set("k", "new")).await.unwrap();
    let (code, _, error) = run(&import);
    assert!(code == 5 && error.contains("newer"), "{error}");
    assert_eq!(keys.get("k").await.unwrap().value, Value::Bytes("new".into()));
    let (code, _, error) = run(&[&import[..], &["--delete"]].concat());
    assert_eq!(code, 0, "{error}");
    assert_eq!(keys.get("k").await.unwrap().value, Value::Bytes("old".into()));
}
