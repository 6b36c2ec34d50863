//! Migrations of the collections of a service.

use std::time::Duration;

use meshstore::{
    Client, Error,
    client::{Declaration, DocumentRetention, Documents, Event, IndexSpec, Migrations, Permission},
};
use meshstore_api::model::migration::{Migration, MigrationState, NewMigration, Steer};
use serde_json::{Value as Json, json};

use super::documents::service;
use crate::contract::cases::{cases, records::watch::event};

fn new(version: u64, up: &Json, down: &Json) -> NewMigration {
    let text = json!({ "up": up, "down": down }).to_string();
    NewMigration { version, name: format!("m{version}"), after: version - 1, text }
}

async fn migrated(migrations: &Migrations, version: u64, up: &Json, down: &Json) -> Migration {
    migrations.begin(new(version, up, down), false).await.unwrap();
    migrations.wait(version, |_| {}).await.unwrap()
}

async fn filled(client: &Client, owner: &str, count: usize) -> Documents {
    let users = client.broker(owner).collection("users");
    users.declare(Declaration::new().index(IndexSpec::ascending("n"))).await.unwrap();
    let documents: Vec<Json> = (0..count).map(|n| json!({"_id": format!("u{n:04}"), "n": n.to_string()})).collect();
    users.insert_many(&documents).await.unwrap();
    users
}

async fn all_documents_change_at_one_revision(client: &Client) {
    let owner = service();
    let users = filled(client, &owner, 600).await;
    let migrations = client.migrations(owner.as_str());
    let up = json!([
        {"changeField": {"collection": "users", "field": "n", "rules": {"type": "integer"}}},
        {"addIndex": {"collection": "users", "fields": ["n"], "name": "number", "unique": true}},
    ]);
    let down = json!([{"changeField": {"collection": "users", "field": "n", "rules": {"type": "string"}}}]);
    let planned = migrations.begin(new(1, &up, &down), true).await.unwrap();
    assert_eq!(planned.iter().map(|one| one.breaking).collect::<Vec<_>>(), [true, false]);
    assert!(migrations.all().await.unwrap().is_empty(), "it was only asked for");
    migrations.begin(new(1, &up, &down), false).await.unwrap();
    // During the migration, readers see either all old or all new documents, never a mixture.
    let texts = json!({"n": {"$gte": ""}});
    let numbers = json!({"n": {"$gte": 0}});
    loop {
        let texts = users.count(&texts).await.unwrap();
        let numbers = users.count(&numbers).await.unwrap();
        assert!([0, 600].contains(&texts) && [0, 600].contains(&numbers), "{texts} {numbers}");
        if numbers == 600 {
            break;
        }
    }
    let ended = migrations.wait(1, |_| {}).await.unwrap();
    assert_eq!((ended.state, ended.version, ended.name.as_str()), (MigrationState::Applied, 1, "m1"));
    let found = users.find(&json!({"n": 77})).unwrap().explain().await.unwrap();
    assert_eq!(found.explanation.keys_examined, 1, "{found:?}");
    assert!(matches!(users.insert(&json!({"n": 77})).await, Err(Error::AlreadyExists { .. })));
    // A conditional write needs the revision of the migrated document; one from before is refused.
    let seen = users.get("u0001").await.unwrap();
    assert_eq!(seen.parse::<Json>().unwrap()["n"], 1);
    users.replace_if("u0001", &json!({"n": 1001}), seen.revision).await.unwrap();
    migrations.undo(1, false).await.unwrap();
    assert_eq!(migrations.wait(1, |_| {}).await.unwrap().state, MigrationState::Withdrawn);
    assert_eq!(users.count(&texts).await.unwrap(), 600);
    let stale = users.replace_if("u0002", &json!({"n": "x"}), seen.revision).await;
    assert!(matches!(stale, Err(Error::ConditionFailed(_))), "{stale:?}");
}

async fn a_watch_is_reset_when_a_migration_takes_effect(client: &Client) {
    let owner = service();
    let users = filled(client, &owner, 3).await;
    let migrations = client.migrations(owner.as_str());
    let mut watch = users.watch(&json!({})).unwrap().current().start().await.unwrap();
    while !matches!(event(&mut watch).await, Event::Current { .. }) {}
    let up = json!([{"renameField": {"collection": "users", "from": "n", "to": "number"}}]);
    assert_eq!(migrated(&migrations, 1, &up, &json!([])).await.state, MigrationState::Applied);
    let mut reset = false;
    loop {
        match event(&mut watch).await {
            Event::Reset { .. } => reset = true,
            Event::Changes { changes, resynced: true, .. } => {
                assert!(reset && changes.len() == 3, "{changes:?}");
                assert!(changes.iter().all(|change| format!("{change:?}").contains("number")), "{changes:?}");
                return;
            }
            Event::Changes { changes, .. } => assert!(!reset, "{changes:?}"),
            _ => {}
        }
    }
}

/// Waits until the background work of the first migration is done.
async fn idle(migrations: &Migrations) {
    while !migrations.all().await.unwrap()[0].work.is_empty() {}
}

async fn references_are_those_of_the_new_values(client: &Client) {
    let owner = service();
    let users = filled(client, &owner, 3).await;
    let migrations = client.migrations(owner.as_str());
    let notes = client.broker(owner.as_str()).collection("notes");
    let schema = json!({"fields": {"user": {"references": "users", "onDelete": "cascade"}}});
    notes.declare(Declaration::new().schema(&schema)).await.unwrap();
    notes.insert(&json!({"user": "u0001"})).await.unwrap();
    let up =
        json!([{"changeField": {"collection": "notes", "field": "user", "using": {"values": {"u0001": "u0002"}}}}]);
    assert_eq!(migrated(&migrations, 1, &up, &json!("irreversible")).await.state, MigrationState::Applied);
    idle(&migrations).await;
    assert_eq!(users.delete(&json!({"_id": "u0001"})).await.unwrap(), 1);
    assert_eq!(notes.count(&json!({})).await.unwrap(), 1);
    assert_eq!(users.delete(&json!({"_id": "u0002"})).await.unwrap(), 2, "with the note");
    assert_eq!(notes.count(&json!({})).await.unwrap(), 0);
}

async fn references_are_added_and_removed(client: &Client) {
    let owner = service();
    let users = filled(client, &owner, 3).await;
    let migrations = client.migrations(owner.as_str());
    let notes = client.broker(owner.as_str()).collection("notes");
    notes.declare(Declaration::new()).await.unwrap();
    for (id, user) in [("a", "u0001"), ("b", "u0001"), ("c", "nobody")] {
        notes.insert(&json!({"_id": id, "user": user})).await.unwrap();
    }
    let refer = json!([{"addField": {"collection": "notes", "field": "user", "rules": {"references": "users", "onDelete": "restrict"}}}]);
    let stay = json!([{"changeField": {"collection": "notes", "field": "user", "rules": {}}}]);
    let failed = migrated(&migrations, 1, &refer, &stay).await;
    assert_eq!(failed.state, MigrationState::Withdrawn);
    assert!(failed.failed.contains("user refers to nobody") && failed.failed.contains("document c"), "{failed:?}");
    // The failed migration leaves no references, so the users can be deleted.
    idle(&migrations).await;
    users.delete(&json!({"_id": "u0002"})).await.unwrap();
    notes.delete(&json!({"_id": "c"})).await.unwrap();
    assert_eq!(migrated(&migrations, 1, &refer, &stay).await.state, MigrationState::Applied);
    assert!(matches!(users.delete(&json!({"_id": "u0001"})).await, Err(Error::Refused(_))));
    assert!(matches!(notes.insert(&json!({"user": "nobody"})).await, Err(Error::InvalidArgument { .. })));
    idle(&migrations).await;
    migrations.undo(1, false).await.unwrap();
    assert_eq!(migrations.wait(1, |_| {}).await.unwrap().state, MigrationState::Withdrawn);
    idle(&migrations).await;
    assert_eq!(users.delete(&json!({"_id": "u0001"})).await.unwrap(), 1);
    assert_eq!(notes.count(&json!({})).await.unwrap(), 2);
}

async fn an_invalid_migration_is_refused_and_changes_nothing(client: &Client) {
    let owner = service();
    let users = filled(client, &owner, 2).await;
    let migrations = client.migrations(owner.as_str());
    let rename = json!([{"renameField": {"collection": "users", "from": "n", "to": "m"}}]);
    let text = |text: &str| NewMigration { text: text.into(), ..new(1, &rename, &json!([])) };
    for (new, expected) in [
        (text("{"), "migration"),
        (text(r#"{"up": []}"#), "missing field `down`"),
        (text(r#"{"up": [], "down": "never"}"#), "irreversible"),
        (text(r#"{"up": [{"melt": {}}], "down": []}"#), "`melt` is unknown"),
        (text(r#"{"up": [{"dropIndex": {"collection": "users", "name": "x"}}], "down": []}"#), "has no index x"),
        (text(r#"{"up": [{"dropField": {"collection": "else.users", "field": "x"}}], "down": []}"#), "of the service"),
        (text(r#"{"up": [{"dropField": {"collection": "nothing", "field": "x"}}], "down": []}"#), "not found"),
        (NewMigration { after: 4, version: 5, ..new(1, &rename, &json!([])) }, "4"),
        (NewMigration { version: 0, ..new(1, &rename, &json!([])) }, "greater than 0"),
    ] {
        let error = migrations.begin(new.clone(), false).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{new:?}: {error}");
    }
    assert!(matches!(migrations.undo(1, false).await, Err(Error::Refused(_))));
    assert!(matches!(migrations.steer(Steer::Pause).await, Err(Error::Refused(_))));
    assert!(matches!(migrations.wait(1, |_| {}).await, Err(Error::NotFound { .. })));
    let up = json!([{"addField": {"collection": "users", "field": "n", "rules": {"unique": true}}}]);
    users.update(&json!({}), &json!({"$set": {"n": "same"}})).await.unwrap();
    let failed = migrated(&migrations, 1, &up, &json!("irreversible")).await;
    assert!(failed.failed.contains("have the same values in its fields"), "{failed:?}");
    users.update(&json!({"_id": "u0000"}), &json!({"$set": {"n": "other"}})).await.unwrap();
    assert_eq!(migrated(&migrations, 1, &up, &json!("irreversible")).await.state, MigrationState::Applied);
    let never = migrations.undo(1, false).await.unwrap_err().to_string();
    assert!(never.contains("irreversible"), "{never}");
    let edited = migrations.begin(new(1, &rename, &json!([])), false).await.unwrap_err().to_string();
    assert!(edited.contains("was changed since"), "{edited}");
}

async fn collections_are_created_and_dropped(client: &Client) {
    let owner = service();
    let broker = client.broker(owner.as_str());
    let migrations = client.migrations(owner.as_str());
    let up = json!([
        {"createCollection": {"name": "teams", "schema": {"fields": {"name": {"type": "string", "unique": true}}}}},
        {"createCollection": {"name": "people", "schema": {"fields": {"team": {"references": "teams"}}}, "indexes": [{"fields": ["-born"]}]}},
        {"addField": {"collection": "people", "field": "role", "rules": {"default": "user"}}},
    ]);
    let down = json!([{"dropCollection": "people"}, {"dropCollection": "teams"}]);
    assert_eq!(migrated(&migrations, 1, &up, &down).await.state, MigrationState::Applied);
    let people = broker.collection("people");
    assert!(people.insert(&json!({"team": "none"})).await.is_err());
    let id = people.insert(&json!({"name": "ada"})).await.unwrap();
    assert_eq!(people.get(&id).await.unwrap().parse::<Json>().unwrap()["role"], "user");
    let indexes = people.show().await.unwrap().indexes;
    assert_eq!(indexes.iter().map(|index| index.spec.name.as_str()).collect::<Vec<_>>(), ["born_-1"]);
    migrations.undo(1, false).await.unwrap();
    assert!(broker.all_collections(&owner).await.unwrap().is_empty());
}

async fn a_renamed_collection_keeps_what_belongs_to_it(client: &Client) {
    let owner = service();
    let broker = client.broker(owner.as_str());
    let migrations = client.migrations(owner.as_str());
    let refers = |to: &str| json!({"references": to, "onDelete": "cascade"});
    let up = json!([
        {"createCollection": {"name": "teams", "indexes": [{"fields": ["name"], "unique": true}]}},
        {"createCollection": {"name": "people", "schema": {"fields": {"team": refers("teams"), "boss": refers("people")}}}},
        {"createCollection": {"name": "badges", "schema": {"fields": {"of": refers(&format!("{owner}.people"))}}}},
    ]);
    migrated(&migrations, 1, &up, &json!([])).await;
    let teams = broker.collection("teams");
    teams.insert(&json!({"_id": "t", "name": "red"})).await.unwrap();
    broker.collection("people").insert(&json!({"_id": "p", "team": "t"})).await.unwrap();
    broker.collection("badges").insert(&json!({"of": "p"})).await.unwrap();
    let retention = DocumentRetention { after_ms: 360_000_000_000, ..DocumentRetention::default() };
    teams.set_retention(retention.clone()).await.unwrap();
    teams.grant_access("reports", Permission::Read, "", Some(Duration::from_secs(3_600))).await.unwrap();

    let rename = |from: &str, to: &str| json!({"renameCollection": {"from": from, "to": to}});
    let refusal = async |up: Json| migrations.begin(new(2, &up, &json!([])), false).await.unwrap_err();
    assert!(matches!(refusal(json!([rename("teams", "people")])).await, Error::AlreadyExists { .. }));
    assert!(matches!(refusal(json!([rename("none", "some")])).await, Error::NotFound { .. }));
    assert!(matches!(refusal(json!([rename("teams", "other.teams")])).await, Error::InvalidArgument { .. }));
    assert!(matches!(refusal(json!([rename("teams", "a"), rename("teams", "b")])).await, Error::Refused(_)));
    assert!(matches!(refusal(json!([rename("teams", "a"), {"dropCollection": "badges"}])).await, Error::Refused(_)));

    let check = async |teams: &str, people: &str| {
        let names: Vec<String> =
            broker.all_collections(&owner).await.unwrap().into_iter().map(|one| one.name).collect();
        assert_eq!(names, ["badges", people, teams].map(|name| format!("{owner}.{name}")));
        let shared = client.broker("reports").collection(format!("{owner}.{teams}"));
        assert_eq!(shared.count(&json!({"name": "red"})).await.unwrap(), 1);
        let teams = broker.collection(teams);
        let people = broker.collection(people);
        assert_eq!(teams.retention().await.unwrap().retention, retention);
        assert!((1..=3_600_000).contains(&teams.all_grants().await.unwrap()[0].ttl_ms));
        assert!(matches!(teams.insert(&json!({"name": "red"})).await, Err(Error::AlreadyExists { .. })));
        assert!(matches!(teams.drop().await, Err(Error::Refused(_))));
        assert!(people.insert(&json!({"team": "none"})).await.is_err());
        // A deletion cascades through all three collections.
        teams.insert(&json!({"_id": "u"})).await.unwrap();
        people.insert(&json!({"_id": "q", "team": "u", "boss": "p"})).await.unwrap();
        broker.collection("badges").insert(&json!({"of": "q"})).await.unwrap();
        teams.delete(&json!({"_id": "u"})).await.unwrap();
        assert_eq!(broker.collection("badges").count(&json!({"of": {"$exists": true}})).await.unwrap(), 1);
        assert!(broker.collection("badges").show().await.unwrap().schema.contains(&people.show().await.unwrap().name));
    };
    let up = json!([rename("teams", "squads"), rename("people", "members")]);
    let down = json!([rename("members", "people"), rename("squads", "teams")]);
    assert_eq!(migrated(&migrations, 2, &up, &down).await.state, MigrationState::Applied);
    check("squads", "members").await;
    migrations.undo(2, false).await.unwrap();
    check("teams", "people").await;

    teams.grant_access("reports", Permission::Write, "", None).await.unwrap();
    let schema = json!({"fields": {"team": refers(&format!("{owner}.teams"))}}).to_string();
    let foreign = client.broker("reports").collection(owner.as_str());
    foreign.declare(Declaration { schema: Some(schema), ..Declaration::default() }).await.unwrap();
    assert!(refusal(up).await.to_string().contains("of another service refers to it"));
}

async fn a_renamed_field_keeps_its_null(client: &Client) {
    let owner = service();
    let users = filled(client, &owner, 1).await;
    users.insert(&json!({"_id": "null", "n": null})).await.unwrap();
    let up = json!([{"renameField": {"collection": "users", "from": "n", "to": "number"}}]);
    migrated(&client.migrations(owner.as_str()), 1, &up, &json!([])).await;
    assert_eq!(users.get("null").await.unwrap().json, r#"{"_id":"null","number":null}"#);
}

cases! {
    real_time:
    all_documents_change_at_one_revision,
    a_watch_is_reset_when_a_migration_takes_effect,
    references_are_added_and_removed,
    references_are_those_of_the_new_values,
    an_invalid_migration_is_refused_and_changes_nothing,
    collections_are_created_and_dropped,
    a_renamed_collection_keeps_what_belongs_to_it,
    a_renamed_field_keeps_its_null,
}
