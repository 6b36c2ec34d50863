//! Swapping two collections.

use std::collections::BTreeMap;

use meshstore::{
    Client, Error,
    client::{Declaration, Event, IndexSpec, Permission, Watched},
};
use meshstore_api::model::migration::NewMigration;
use serde_json::{Value as Json, json};

use super::documents::service;
use crate::contract::cases::{cases, invalid_field, records::watch::event};

async fn two_collections_are_swapped_at_one_revision(client: &Client) {
    let owner = service();
    let guest = service();
    let broker = client.broker(&owner);
    let other = client.broker(&guest);
    let orders = broker.collection("orders");
    let before = broker.collection("before");
    orders.declare(Declaration::new().index(IndexSpec::ascending("n").unique())).await.unwrap();
    let typed = Declaration::new().schema(&json!({"fields": {"n": {"type": "integer"}}}));
    before.declare(typed.index(IndexSpec::ascending("n").unique())).await.unwrap();
    orders.grant_access(&guest, Permission::Read, "", None).await.unwrap();
    orders.insert_many([json!({"_id": "a", "n": "1"}), json!({"_id": "b", "n": "2"})]).await.unwrap();
    before.insert_many([json!({"_id": "b", "n": 3}), json!({"_id": "c", "n": 4})]).await.unwrap();
    let seen = other.collection(format!("{owner}.orders"));
    let mut watch = seen.watch(&json!({})).unwrap().current().start().await.unwrap();
    while !matches!(event(&mut watch).await, Event::Current { .. }) {}

    orders.swap("before").await.unwrap();
    let mut reset = false;
    let mut shown = BTreeMap::new();
    while shown.len() < 3 {
        match event(&mut watch).await {
            Event::Reset { .. } => reset = true,
            Event::Changes { changes, .. } => shown.extend(changes.into_iter().map(|change| match change {
                Watched::Document { id, now, .. } => (id, now.map(|now| now.parse::<Json>().unwrap()["n"].clone())),
                other => panic!("{other:?}"),
            })),
            _ => {}
        }
    }
    let expected = [("a", None), ("b", Some(json!(3))), ("c", Some(json!(4)))];
    assert_eq!(shown, expected.map(|(id, n)| (id.to_owned(), n)).into());
    assert!(reset);
    // Grants stay with the names; schemas and indexes move with the documents.
    assert_eq!(seen.count(&json!({})).await.unwrap(), 2);
    let gone = other.collection(format!("{owner}.before")).count(&json!({})).await;
    assert!(matches!(gone, Err(Error::PermissionDenied(_))), "{gone:?}");
    assert_eq!(invalid_field(orders.insert(&json!({"n": "5"})).await), "document.n");
    assert!(matches!(before.insert(&json!({"n": "1"})).await, Err(Error::AlreadyExists { .. })));
    before.declare_built(Declaration::new().index(IndexSpec::ascending("m"))).await.unwrap();
    assert_eq!((orders.show().await.unwrap().indexes.len(), before.show().await.unwrap().indexes.len()), (1, 2));
    orders.declare(Declaration::new().schema(&json!({})).allow_removal()).await.unwrap();
    before.swap("orders").await.unwrap();
    assert_eq!(orders.get("a").await.unwrap().parse::<Json>().unwrap(), json!({"_id": "a", "n": "1"}));
}

async fn an_invalid_swap_is_refused_and_changes_nothing(client: &Client) {
    let owner = service();
    let guest = service();
    let broker = client.broker(&owner);
    let [teams, people, spare] = ["teams", "people", "spare"].map(|name| broker.collection(name));
    spare.declare(Declaration::new()).await.unwrap();
    teams.declare(Declaration::new()).await.unwrap();
    people.declare(Declaration::new().schema(&json!({"fields": {"team": {"references": "teams"}}}))).await.unwrap();
    for (one, other) in [(&teams, "spare"), (&spare, "teams"), (&people, "teams")] {
        let refused = one.swap(other).await;
        assert!(
            matches!(&refused, Err(Error::Refused(reason)) if reason.contains(".people refer to those of")),
            "{refused:?}"
        );
    }
    assert_eq!(invalid_field(teams.swap("teams").await), "other");
    client.broker(&guest).collection("own").declare(Declaration::new()).await.unwrap();
    assert_eq!(invalid_field(spare.swap(&format!("{guest}.own")).await), "other");
    assert!(matches!(spare.swap("nothing").await, Err(Error::NotFound { .. })));
    people.grant_access(&guest, Permission::Admin, "", None).await.unwrap();
    let half = client.broker(&guest).collection(format!("{owner}.people")).swap(&format!("{owner}.spare")).await;
    assert!(matches!(half, Err(Error::PermissionDenied(_))), "{half:?}");
    // A collection with references to others can be swapped. The references then belong to its new name.
    teams.insert(&json!({"_id": "red"})).await.unwrap();
    people.insert(&json!({"_id": "ada", "team": "red"})).await.unwrap();
    people.swap("spare").await.unwrap();
    assert!(matches!(teams.delete(&json!({})).await, Err(Error::Refused(_))));
    people.drop().await.unwrap();
    assert!(matches!(teams.drop().await, Err(Error::Refused(reason)) if reason.contains("spare")));
    assert!(matches!(spare.insert(&json!({"team": "blue"})).await, Err(Error::InvalidArgument { .. })));
    spare.drop().await.unwrap();
    teams.drop().await.unwrap();
}

async fn a_swap_removes_no_rule_of_the_original(client: &Client) {
    let broker = client.broker(service());
    let [users, copy] = ["users", "copy"].map(|name| broker.collection(name));
    users.declare(Declaration::new()).await.unwrap();
    copy.declare(Declaration::new()).await.unwrap();
    let schema = json!({"ownerField": "by", "fields": {"n": {"type": "integer"}}});
    let protected = || Declaration::new().schema(&schema).index(IndexSpec::ascending("mail").unique());
    users.declare(protected()).await.unwrap();
    for (one, other) in [(&users, "copy"), (&copy, "users")] {
        let refused = one.swap(other).await.unwrap_err().to_string();
        assert!(refused.contains(".users would lose `ownerField`, `type` of n, the unique index mail_1:"), "{refused}");
    }
    copy.declare(protected()).await.unwrap();
    users.swap("copy").await.unwrap();
}

async fn a_swap_undoes_no_migration_and_no_rollback(client: &Client) {
    let owner = service();
    let broker = client.broker(&owner);
    let [users, early, late] = ["users", "early", "late"].map(|name| broker.collection(name));
    users.declare(Declaration::new()).await.unwrap();
    users.insert(&json!({"_id": "a", "mail": "ada@example.com"})).await.unwrap();
    early.declare(Declaration::new()).await.unwrap();
    let rename = |from: &str, to: &str| json!([{"renameField": {"collection": "users", "from": from, "to": to}}]);
    let text = json!({"up": rename("mail", "email"), "down": rename("email", "mail")}).to_string();
    let migrations = client.migrations(&owner);
    migrations.begin(NewMigration { version: 1, name: "email".into(), after: 0, text }, false).await.unwrap();
    migrations.wait(1, |_| {}).await.unwrap();
    let refused = users.swap("early").await.unwrap_err().to_string();
    assert!(refused.contains("migration 1 changed"), "{refused}");
    assert_eq!(users.count(&json!({"email": "ada@example.com"})).await.unwrap(), 1);
    late.declare(Declaration::new()).await.unwrap();
    users.swap("late").await.unwrap();
    users.swap("late").await.unwrap();

    migrations.undo(1, false).await.unwrap();
    migrations.wait(1, |_| {}).await.unwrap();
    let refused = users.swap("late").await.unwrap_err().to_string();
    assert!(refused.contains("migration 1 changed"), "{refused}");
    users.swap("early").await.unwrap();
}

cases! {
    real_time:
    two_collections_are_swapped_at_one_revision,
    an_invalid_swap_is_refused_and_changes_nothing,
    a_swap_removes_no_rule_of_the_original,
    a_swap_undoes_no_migration_and_no_rollback,
}
