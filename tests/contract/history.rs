//! Histories of namespaces, collections and tables. A restart clears past revisions from memory, so they are then read
//! from disk.

use std::time::Duration;

use futures_util::future::try_join_all;
use meshstore::{
    Client, Error,
    client::{
        Declaration, Event, History, HistoryLimits, HistoryTarget, IndexSpec, Keys, PageRequest, Permission, Target,
        Watched,
    },
};
use meshstore_test_support::nodes::Nodes;
use serde_json::json;

async fn keep(client: &Client, target: &str) -> History {
    let history = client.history(&target.parse().unwrap());
    history.keep(HistoryLimits::default()).await.unwrap();
    history
}

async fn wait_for_changes(history: &History, changes: u64) {
    while history.show().await.unwrap().changes != changes {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The first changes after a revision.
async fn watched(client: &Client, target: Target, after: u64, count: usize) -> Vec<Watched> {
    let mut watch = client.watch(target).after(after).start().await.unwrap();
    let mut all = Vec::new();
    while all.len() < count {
        match watch.next().await.unwrap() {
            Event::Changes { changes, resynced: false, .. } => all.extend(changes),
            Event::Progress { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reads_and_watches_namespace_history_after_a_restart() {
    let nodes = Nodes::start(3, "sled").await;
    let client = nodes.ready().await;
    let kv = client.kv("shop");
    kv.set_json("a", &1).await.unwrap();
    let start = keep(&client, "namespace:shop").await.show().await.unwrap().oldest_revision;
    kv.set_json("a", &2).await.unwrap();
    kv.set_json("b", &3).await.unwrap();
    kv.delete("a").await.unwrap();
    client.kv("other").set_json("c", &4).await.unwrap();
    let target = Target::Values { namespace: "shop".into(), keys: Keys::All, attributes: true };
    let live = watched(&client, target.clone(), start, 3).await;

    let nodes = nodes.restart(client).await;
    for endpoint in &nodes.endpoints {
        let client = nodes.ready().await.pin(endpoint).unwrap();
        let past = client.clone().at_revision(start).kv("shop");
        assert_eq!(past.get("a").await.unwrap().value.parse::<u8>().unwrap(), 1);
        assert_eq!(past.list_all("*").await.unwrap(), ["a"]);
        assert_eq!(past.count().await.unwrap(), 1);
        assert_eq!(watched(&client, target.clone(), start, 3).await, live);
    }
    let client = nodes.ready().await;
    client.kv("shop").clear().await.unwrap();
    let cleared = client.history(&"namespace:shop".parse().unwrap()).show().await.unwrap();
    assert!(cleared.oldest_revision > start);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn historical_reads_use_the_current_grants() {
    let nodes = Nodes::start_with_tls(1, "sled").await;
    let admin = nodes.ready().await;
    let billing = nodes.client_of("service/billing").connect().await.unwrap();
    let bills = |client: &Client| client.broker("").collection("billing.bills");
    bills(&billing).declare(Declaration::new().index(IndexSpec::ascending("state"))).await.unwrap();
    bills(&billing).insert(&json!({"_id": "b1", "state": "open"})).await.unwrap();
    let start = keep(&billing, "collection:bills").await.show().await.unwrap().oldest_revision;
    bills(&admin).update(&json!({}), &json!({"$set": {"state": "paid"}})).await.unwrap();
    bills(&billing).grant_access("stranger", Permission::Read, "", None).await.unwrap();
    let stranger = nodes.client_of("service/stranger").connect().await.unwrap();
    bills(&stranger.at_revision(start)).get("b1").await.unwrap();

    let nodes = nodes.restart(admin).await;
    let admin = nodes.ready().await;
    let stranger = nodes.client_of("service/stranger").connect().await.unwrap();
    let past = bills(&stranger.clone().at_revision(start));
    let history = stranger.history(&HistoryTarget::Collection("billing.bills".into()));
    assert_eq!(past.count(&json!({"state": "open"})).await.unwrap(), 1);
    assert_eq!(past.count(&json!({"state": "paid"})).await.unwrap(), 0);
    let changes = history.all_changes("b1").await.unwrap();
    assert_eq!(changes.iter().map(|change| change.principal.as_str()).collect::<Vec<_>>(), ["person/admin"]);
    let target =
        Target::Documents { service: String::new(), collection: "billing.bills".into(), filter: String::new() };
    assert_eq!(watched(&stranger, target, start, 1).await, [changes[0].change.clone()]);
    assert!(matches!(history.compact(start).await, Err(Error::PermissionDenied(_))));

    let revoked = bills(&admin).revoke("stranger").await.unwrap().revision;
    let while_granted = bills(&stranger.at_revision(revoked - 1)).get("b1").await;
    assert!(matches!(while_granted, Err(Error::PermissionDenied(_))));
    assert!(matches!(past.get("b1").await, Err(Error::PermissionDenied(_))));
    assert!(matches!(history.all_changes("b1").await, Err(Error::PermissionDenied(_))));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn historical_reads_use_the_current_owners() {
    let nodes = Nodes::start_with_tls(1, "sled").await;
    let admin = nodes.ready().await;
    let bills = |client: &Client| client.broker("").collection("shop.bills");
    let owned_by = |field: &str| Declaration::new().schema(&json!({ "ownerField": field }));
    bills(&admin).declare(owned_by("courier")).await.unwrap();
    keep(&admin, "collection:shop.bills").await;
    bills(&admin).insert(&json!({"_id": "b1", "courier": "stranger", "payer": "billing"})).await.unwrap();
    for service in ["stranger", "billing"] {
        bills(&admin).grant_access(service, Permission::Read, "", None).await.unwrap();
    }
    let before = admin.state().put("clock", "tick").await.unwrap().revision;
    bills(&admin).declare(owned_by("payer")).await.unwrap();
    let check = async |nodes: &Nodes| {
        for (principal, expected) in [("service/stranger", 0), ("service/billing", 1)] {
            let past = bills(&nodes.client_of(principal).connect().await.unwrap().at_revision(before));
            assert_eq!(past.find(&json!({})).unwrap().all().await.unwrap().len() as u64, expected, "{principal}");
            assert_eq!(past.count(&json!({})).await.unwrap(), expected, "{principal}");
            assert_eq!(u64::from(past.get("b1").await.is_ok()), expected, "{principal}");
        }
    };
    // Checks the changes as read from memory, and then from the history.
    check(&nodes).await;
    let nodes = nodes.restart(admin).await;
    let admin = nodes.ready().await;
    check(&nodes).await;

    // The documents keep their access control when another collection takes their collection's name.
    let stranger = nodes.client_of("service/stranger").connect().await.unwrap();
    let before = admin.state().put("clock", "tock").await.unwrap().revision;
    bills(&admin).insert(&json!({"_id": "b2", "payer": "billing"})).await.unwrap();
    bills(&admin).drop().await.unwrap();
    bills(&admin).declare(Declaration::new()).await.unwrap();
    bills(&admin).grant_access("stranger", Permission::Read, "", None).await.unwrap();
    assert!(bills(&stranger.clone().at_revision(before)).get("b1").await.is_err());
    let target = Target::Documents { service: String::new(), collection: "shop.bills".into(), filter: String::new() };
    assert!(matches!(stranger.watch(target).after(before).start().await.err(), Some(Error::PermissionDenied(_))));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_with_a_dot_in_its_name_can_use_its_grants() {
    let nodes = Nodes::start_with_tls(1, "memory").await;
    let admin = nodes.ready().await;
    let engine = nodes.client_of("service/de1.de").connect().await.unwrap();
    admin.policy().add_grant("service/de1.de", "write state".parse().unwrap(), "", None).await.unwrap();
    keep(&admin, "state").await;
    let written = engine.state().put("key", "value").await.unwrap().revision;
    assert_eq!(watched(&engine, Target::State(Keys::All), written - 1, 1).await.len(), 1);
    assert_eq!(engine.history(&HistoryTarget::State).all_changes("key").await.unwrap().len(), 1);

    let notes = |client: &Client| client.broker("").collection("shop.notes");
    notes(&admin).declare(Declaration::new().schema(&json!({"ownerField": "by"}))).await.unwrap();
    // Without a kind prefix, this name refers to a person.
    notes(&admin).insert(&json!({"_id": "of a person", "by": "de1.de"})).await.unwrap();
    assert!(matches!(notes(&engine).count(&json!({})).await, Err(Error::PermissionDenied(_))));
    notes(&admin).grant_access("de1.de", Permission::Write, "", None).await.unwrap();
    notes(&engine).insert(&json!({"_id": "own"})).await.unwrap();
    assert_eq!(notes(&engine).count(&json!({})).await.unwrap(), 1);
    assert_eq!(notes(&admin).count(&json!({"by": "service/de1.de"})).await.unwrap(), 1);
    let own = engine.broker("").collection("notes").declare(Declaration::new()).await;
    assert!(own.unwrap_err().to_string().contains("de1.de can own no collections"));
    notes(&admin).revoke("de1.de").await.unwrap();
    assert!(matches!(notes(&engine).get("own").await, Err(Error::PermissionDenied(_))));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_listed_in_pages_and_dropped_by_each_limit() {
    let nodes = Nodes::start(1, "memory").await;
    let client = nodes.ready().await;
    let history = keep(&client, "config").await;
    let mut revisions = Vec::new();
    for n in 0..10 {
        revisions.insert(0, client.config().save("k", &n).await.unwrap().revision);
    }
    let first = history.changes("k", PageRequest { limit: 4, ..Default::default() }).await.unwrap();
    let rest = history.changes("k", PageRequest { limit: 6, cursor: first.next_cursor }).await.unwrap();
    assert_eq!(first.items.iter().chain(&rest.items).map(|change| change.revision).collect::<Vec<_>>(), revisions);
    assert_eq!(rest.next_cursor, "");
    assert!(matches!(history.revision_at(1).await, Err(Error::InvalidArgument { .. })));
    assert!(matches!(history.compact(u64::MAX).await, Err(Error::InvalidArgument { .. })));

    history.compact(revisions[8]).await.unwrap();
    wait_for_changes(&history, 8).await;
    let max_bytes = history.show().await.unwrap().bytes / 2;
    history.keep(HistoryLimits { max_bytes, ..Default::default() }).await.unwrap();
    wait_for_changes(&history, 4).await;
    history.keep(HistoryLimits { max_revisions: 1, ..Default::default() }).await.unwrap();
    wait_for_changes(&history, 0).await;
    history.keep(HistoryLimits { max_age_ms: 1_000, ..Default::default() }).await.unwrap();
    client.config().save("k", &10).await.unwrap();
    wait_for_changes(&history, 0).await;
    history.drop().await.unwrap();
    assert!(matches!(history.show().await, Err(Error::NotFound { .. })));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_history_a_list_continues_until_its_table_changes() {
    let nodes = Nodes::start(1, "sled").await;
    let client = nodes.ready().await;
    for destination in ["a", "b"] {
        client.routes().save_json(destination, "1").await.unwrap();
    }
    let cursor = client.routes().list("", PageRequest { limit: 1, ..Default::default() }).await.unwrap().next_cursor;
    let next = PageRequest { limit: 1, cursor };
    client.config().save("elsewhere", &1).await.unwrap();

    let nodes = nodes.restart(client).await;
    let routes = nodes.ready().await.routes();
    assert_eq!(routes.list("", next.clone()).await.unwrap().items[0].0, "b");
    routes.delete("b").await.unwrap();
    assert!(matches!(routes.list("", next).await, Err(Error::ViewTooOld { .. })));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_history_any_node_serves_the_next_page_whatever_others_list() {
    let nodes = Nodes::start(3, "sled").await;
    let client = nodes.ready().await;
    for key in ["a", "b"] {
        client.config().save(key, &0).await.unwrap();
    }
    let page = |cursor: &str| PageRequest { limit: 1, cursor: cursor.into() };
    let origin = client.clone().pin(&nodes.endpoints[0]).unwrap().config();
    let first = origin.list_keys("", page("")).await.unwrap();
    let second = origin.list_keys("", page(&first.next_cursor)).await.unwrap();
    let other = client.clone().pin(&nodes.endpoints[1]).unwrap();
    let mut rounds = 0;
    // Writes until the other node can no longer read that revision on its own.
    while rounds < 100 || other.clone().at_revision(first.revision).config().get("b").await.is_ok() {
        client.config().save("b", &"x".repeat(300_000)).await.unwrap();
        origin.list_keys("", page("")).await.unwrap();
        rounds += 1;
    }
    assert_eq!(other.config().list_keys("", page(&first.next_cursor)).await.unwrap(), second);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_log_of_a_group_is_deleted_at_one_revision() {
    let nodes = Nodes::start(1, "memory").await;
    let client = nodes.ready().await;
    let log = client.group_log("group");
    for first in (0..5_000).step_by(500) {
        try_join_all((first..first + 500).map(|index| log.append(1, index, "null"))).await.unwrap();
    }
    let revision = log.delete(1..).await.unwrap().revision;
    let entries_at =
        async |revision| client.clone().at_revision(revision).group_log("group").list_all(..).await.unwrap().len();
    assert_eq!([entries_at(revision - 1).await, entries_at(revision).await], [5_000, 1]);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_before_a_swap_is_not_looked_up_in_the_other_history() {
    let nodes = Nodes::start(1, "memory").await;
    let client = nodes.ready().await;
    client.kv("other").set_json("k", &1).await.unwrap();
    keep(&client, "namespace:other").await;
    // Unlike other namespaces, `etcd` need not exist yet.
    let history = keep(&client, "namespace:etcd").await;
    client.kv("etcd").set_json("k", &2).await.unwrap();
    let written = history.all_changes("k").await.unwrap().remove(0);
    // The swap must fall into a later millisecond of the leader's clock.
    while history.all_changes("k").await.unwrap()[0].at_ms <= written.at_ms {
        client.kv("etcd").set_json("k", &3).await.unwrap();
    }
    client.namespaces().swap("etcd", "other").await.unwrap();
    assert!(history.show().await.unwrap().oldest_revision > written.revision);
    assert!(matches!(history.revision_at(written.at_ms).await, Err(Error::InvalidArgument { .. })));

    let shop = client.broker("shop");
    for name in ["old", "new"] {
        shop.collection(name).declare(Declaration::new()).await.unwrap();
    }
    let history = |name: &str| client.history(&HistoryTarget::Collection(format!("shop.{name}")));
    history("old").keep(HistoryLimits::default()).await.unwrap();
    let swapped = shop.collection("old").swap("new").await.unwrap().revision;
    assert_eq!(history("new").show().await.unwrap().oldest_revision, swapped);
    nodes.stop().await;
}
