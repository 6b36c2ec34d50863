//! Values with a time to live, and counters.

use std::{io::Cursor, time::Duration};

use meshstore::{
    client::Set,
    contract::{
        BeginTransactionOptions, IncrementOptions,
        transfer::{IfExists, export, import},
    },
};
use meshstore_test_support::processes::until;
use tokio::task::JoinSet;

use super::{
    Through,
    cases::{json, refused},
};
use crate::contract::cases::{invalid_field, unique};

const MOMENT: Duration = Duration::from_millis(50);
const HOUR: Duration = Duration::from_secs(3_600);

pub async fn an_expired_value_is_deleted_with_its_attributes(storage: &Through) {
    let kv = storage.kv(unique("expiry"));
    kv.set_expiring(Set::new("stays", json("1")), HOUR).await.unwrap();
    kv.set_expiring(Set::new("goes", json("1")).attributes(r#"{"a":1}"#), MOMENT).await.unwrap();
    let polled = kv.clone();
    until("the value has expired", async move || (polled.count().await.unwrap() == 1).then_some(())).await;
    assert!(kv.has("stays").await.unwrap());
    assert_eq!(kv.set(Set::new("goes", json("2")).create()).await.unwrap().version, 1);
    assert_eq!(kv.metadata("goes").await.unwrap().attributes_revision, 0);
}

pub async fn a_write_replaces_the_time_to_live(storage: &Through) {
    let kv = storage.kv(unique("expiry"));
    let set = || Set::new("k", json("1"));
    assert_eq!(kv.time_to_live("k").await.unwrap(), None);
    kv.set_expiring(set(), HOUR).await.unwrap();
    kv.set_metadata("k", "{}", true).await.unwrap();
    assert!(kv.time_to_live("k").await.unwrap().is_some_and(|ttl| ttl <= HOUR));
    kv.set(set()).await.unwrap();
    assert!(invalid_field(kv.set_expiring(set(), HOUR * 100_000).await).contains("ttl"));
    assert_eq!(kv.time_to_live("k").await.unwrap(), None);
}

pub async fn an_export_keeps_the_time_to_live(storage: &Through) {
    let from = unique("expiry");
    let to = unique("expiry");
    storage.kv(&from).set_expiring(Set::new("session", json("1")), HOUR).await.unwrap();
    storage.kv(&from).set(Set::new("user", json("1"))).await.unwrap();
    let mut file = Vec::new();
    export(storage.0.as_ref(), &from, &mut file, &mut |_| ()).await.unwrap();
    import(storage.0.as_ref(), &to, &mut Cursor::new(file), IfExists::Overwrite, &mut |_| ()).await.unwrap();
    assert!(storage.kv(&to).time_to_live("session").await.unwrap().is_some_and(|ttl| ttl <= HOUR));
    assert_eq!(storage.kv(&to).time_to_live("user").await.unwrap(), None);
}

pub async fn concurrent_increments_each_get_their_own_sum(storage: &Through) {
    let kv = storage.kv(unique("counters"));
    let mut callers = JoinSet::new();
    for _ in 0..20 {
        let kv = kv.clone();
        callers.spawn(async move { kv.increment("visits", "1", None).await.unwrap().parse::<i32>().unwrap() });
    }
    let mut sums = callers.join_all().await;
    sums.sort_unstable();
    assert_eq!(sums, (1..=20).collect::<Vec<i32>>());
}

pub async fn an_increment_is_exact_and_needs_numbers(storage: &Through) {
    let kv = storage.kv(unique("counters"));
    kv.set(Set::new("large", json("9007199254740992"))).await.unwrap();
    assert_eq!(kv.increment("large", "1", None).await.unwrap(), json("9007199254740993"));
    for by in ["0.1", "0.2"] {
        kv.increment("money", by, None).await.unwrap();
    }
    assert_eq!(invalid_field(kv.increment("money", "true", None).await), "by");
    assert_eq!(kv.get("money").await.unwrap().value, json("0.3"));
    kv.set(Set::new("text", json(r#""1""#))).await.unwrap();
    assert!(refused(kv.increment("text", "1", None).await).contains("not a number"));
}

pub async fn only_the_first_increment_sets_the_time_to_live(storage: &Through) {
    let name = unique("counters");
    let kv = storage.kv(&name);
    kv.increment("old", "1", Some(HOUR)).await.unwrap();
    kv.increment("old", "1", Some(HOUR * 9)).await.unwrap();
    let id = storage.0.begin_transaction(BeginTransactionOptions::default()).await.unwrap().id;
    for key in ["old", "new"] {
        for ttl in [HOUR, HOUR * 9] {
            let options = IncrementOptions { namespace: name.clone(), ttl: Some(ttl), transaction: Some(id.clone()) };
            storage.0.increment(key, "1", options).await.unwrap();
        }
    }
    storage.0.commit(&id).await.unwrap();
    for (key, sum) in [("old", "4"), ("new", "2")] {
        assert_eq!(kv.get(key).await.unwrap().value, json(sum));
        assert!(kv.time_to_live(key).await.unwrap().is_some_and(|ttl| ttl <= HOUR), "{key}");
    }
    // However often it is incremented, the counter expires and begins again.
    kv.increment("window", "10", Some(MOMENT)).await.unwrap();
    until("it has expired", async move || {
        (kv.increment("window", "1", None).await.unwrap() == json("1")).then_some(())
    })
    .await;
}
