//! Extracting a part of a backup into a running cluster.

use std::{collections::BTreeMap, fs, time::Duration};

use meshstore::client::{
    Declaration, DocumentRetention, Event, HistoryLimits, IndexSpec, Keys, NewMigration, Permission, Set, SortField,
    Target, Value, Watch, Watched,
};
use meshstore_test_support::processes::{json, run, text, until};
use serde_json::json;

use crate::cluster::support::fixture;

fn target(namespace: &str) -> Target {
    Target::Values { namespace: namespace.into(), keys: Keys::All, attributes: false }
}

/// Reads a watch until it has shown the current content. Returns whether it was reset, and for each reported key whether it
/// exists.
async fn read_initial_state(watch: &mut Watch) -> (bool, BTreeMap<String, bool>) {
    let mut reset = false;
    let mut found = BTreeMap::new();
    loop {
        match watch.next().await.unwrap() {
            Event::Reset { .. } => reset = true,
            Event::Content { records: changes, .. } | Event::Changes { changes, .. } => {
                for change in changes {
                    let Watched::Value { key, now, .. } = change else { panic!("{change:?}") };
                    found.insert(key, now.is_some());
                }
            }
            Event::Current { .. } => return (reset, found),
            Event::Progress { .. } => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_is_extracted_next_to_the_live_one_and_swapped_in() {
    let cluster = fixture::start(3, fixture::EAGER);
    let client = cluster.client();
    let home = tempfile::tempdir().unwrap();
    let users = client.kv("users");
    let value = |number: u32| Value::json(&json!({ "number": number })).unwrap();
    let sets = (0..600).map(|number| Set::new(format!("user-{number:04}"), value(number)));
    users.set_many(sets.collect()).await.unwrap();
    users.create_index("by-number", vec![SortField::ascending("number")]).await.unwrap();
    let endpoints = cluster.endpoints().join(",");
    let file = home.path().join("backup");
    json(&["--endpoints", &endpoints, "backup", "create", text(&file)]);
    // Accidental changes after the backup.
    users.delete("user-0007").await.unwrap();
    users.set_json("user-0008", &json!("spoilt")).await.unwrap();
    users.set_json("user-9999", &json!("new")).await.unwrap();

    let arguments = ["--endpoints", &endpoints, "backup", "extract", text(&file), "--temp-dir", text(home.path())];
    let command = [&arguments[..], &["--namespace", "users"]].concat();
    let differs = json(&[&command[..], &["--diff"]].concat());
    let one = |key: &str| json!({ "count": 1, "first": [key] });
    assert_eq!([&differs["added"], &differs["changed"]], [&one("user-0007"), &one("user-0008")], "{differs}");
    assert_eq!([&differs["removed"], &differs["equal"]], [&one("user-9999"), &json!(598)], "{differs}");
    let take = [&command[..], &["--to", "users-before"]].concat();
    assert_eq!(json(&take)["written"], 600);
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1, "nothing is left beside the backup");
    let (code, _, error) = run(&take);
    assert!(code == 2 && error.contains("users-before already exists"), "{error}");

    // The swap of the two namespaces happens at one revision, and watchers are shown only the difference.
    let mut watch = client.watch(target("users")).current().start().await.unwrap();
    assert_eq!(read_initial_state(&mut watch).await.1.len(), 600);
    json(&["--endpoints", &endpoints, "kv", "namespace", "swap", "users", "users-before"]);
    let expected = [("user-0007", true), ("user-0008", true), ("user-9999", false)];
    let (reset, changed) = read_initial_state(&mut watch).await;
    for (key, is_there) in expected {
        assert_eq!(changed.get(key), Some(&is_there), "{changed:?}");
        assert_eq!(users.has(key).await.unwrap(), is_there);
    }
    assert!(reset);
    assert!(client.kv("users-before").has("user-9999").await.unwrap());
    // Index builds continue under the swapped names, and the namespaces accept writes.
    users.set_json("user-0600", &json!({ "number": 600 })).await.unwrap();
    until("both indexes to be ready", async || {
        let mut ready = true;
        for name in ["users", "users-before"] {
            let shown = client.namespaces().show(name).await.ok()?;
            ready &= shown.indexes.len() == 1 && shown.indexes[0].ready;
        }
        ready.then_some(())
    })
    .await;
    let (code, _, error) = run(&["--endpoints", &endpoints, "kv", "namespace", "swap", "users", "nobody"]);
    assert!(code == 3 && error.contains("nobody"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_is_extracted_under_another_name() {
    let cluster = fixture::start(1, fixture::EAGER);
    let client = cluster.client();
    let home = tempfile::tempdir().unwrap();
    let orders = client.broker("shop").collection("orders");
    let indexes = Some(vec![IndexSpec::ascending("number")]);
    orders.declare(Declaration { indexes, ..Declaration::default() }).await.unwrap();
    for part in 0..3 {
        let documents =
            (0..400).map(|number| json!({ "_id": format!("{:04}", part * 400 + number), "number": number }));
        orders.insert_many(documents).await.unwrap();
    }
    // A document that is older than the schema, and violates it, must be restored, too.
    orders.insert(&json!({ "_id": "old", "number": "seven" })).await.unwrap();
    let schema =
        json!({ "ownerField": "_owner", "fields": { "number": { "type": "integer" }, "state": { "default": "new" } } });
    orders.declare(Declaration::new().schema(&schema)).await.unwrap();
    let endpoints = cluster.endpoints().join(",");
    let file = home.path().join("backup");
    json(&["--endpoints", &endpoints, "backup", "create", text(&file)]);
    orders.delete(&json!({ "number": 7 })).await.unwrap();
    let command = ["--endpoints", &endpoints, "backup", "extract", text(&file), "--collection", "shop.orders"];
    let differs = json(&[&command[..], &["--diff"]].concat());
    assert_eq!(differs["added"], json!({ "count": 3, "first": ["0007", "0407", "0807"] }), "{differs}");
    let (code, out, error) = run(&[&command[..], &["--to", "shop.before"]].concat());
    assert!(code == 0 && out.contains("copied 1201 from"), "{out} {error}");
    let before = client.broker("shop").collection("before");
    assert_eq!(before.get("old").await.unwrap().json, r#"{"_id":"old","number":"seven"}"#);
    assert!(before.insert(&json!({ "number": "eight" })).await.is_err());
    assert_eq!(before.show().await.unwrap().indexes.len(), 1);
    json(&["--endpoints", &endpoints, "broker", "swap", "shop.orders", "shop.before"]);
    assert_eq!((orders.count(&json!({})).await.unwrap(), before.count(&json!({})).await.unwrap()), (1_201, 1_198));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extract_keeps_leases_owners_and_the_limits_of_the_history() {
    let cluster = fixture::start(1, fixture::EAGER);
    let client = cluster.client();
    let home = tempfile::tempdir().unwrap();
    let hour = Duration::from_secs(3_600);
    let lease = client.leases().grant_only(hour, None).await.unwrap();
    let set = |key: &str| Set::new(key, Value::Json("1".into()));
    client.kv("live").set(set("leader").attached_to(lease)).await.unwrap();
    client.kv("live").set_expiring(set("session"), hour).await.unwrap();
    let notes = client.broker("shop").collection("notes");
    notes.declare(Declaration::new()).await.unwrap();
    notes.grant_access("mail", Permission::Write, "", None).await.unwrap();
    client.broker("mail").collection("shop.notes").insert(&json!({ "_id": "a" })).await.unwrap();
    let limits = HistoryLimits { max_bytes: 1 << 20, ..HistoryLimits::default() };
    for target in ["namespace:live", "collection:shop.notes"] {
        client.history(&target.parse().unwrap()).keep(limits).await.unwrap();
    }
    let endpoints = cluster.endpoints().join(",");
    let file = home.path().join("backup");
    json(&["--endpoints", &endpoints, "backup", "create", text(&file)]);

    let extract = ["--endpoints", &endpoints, "backup", "extract", text(&file)];
    json(&[&extract[..], &["--namespace", "live", "--to", "copy"]].concat());
    json(&[&extract[..], &["--collection", "shop.notes", "--to", "shop.copy"]].concat());
    client.leases().revoke(lease).await.unwrap();
    assert_eq!(client.kv("copy").list_all("").await.unwrap(), ["session"]);
    assert!(client.kv("copy").time_to_live("session").await.unwrap().is_some_and(|ttl| ttl < hour));
    assert_eq!(client.broker("shop").collection("copy").get("a").await.unwrap().owner, "mail");
    for target in ["namespace:copy", "collection:shop.copy"] {
        assert_eq!(client.history(&target.parse().unwrap()).show().await.unwrap().limits, limits);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_documents_return_to_a_referenced_collection_with_their_owners() {
    let cluster = fixture::start(1, fixture::EAGER);
    let client = cluster.client();
    let home = tempfile::tempdir().unwrap();
    let staff = client.broker("shop").collection("staff");
    let fields = json!({ "boss": { "type": "string", "references": "staff" }, "desk": { "unique": true } });
    let schema = json!({ "ownerField": "_owner", "fields": fields });
    staff.declare(Declaration::new().schema(&schema)).await.unwrap();
    staff.grant_access("mail", Permission::Write, "", None).await.unwrap();
    let of_mail = client.broker("mail").collection("shop.staff");
    // In the order of the ids, each of the first two refers to the next.
    for document in [
        json!({ "_id": "c", "desk": 3 }),
        json!({ "_id": "b", "desk": 2, "boss": "c" }),
        json!({ "_id": "a", "desk": 1, "boss": "b" }),
        json!({ "_id": "displaced", "desk": 4 }),
        json!({ "_id": "edited", "desk": 5 }),
    ] {
        of_mail.insert(&document).await.unwrap();
    }
    let endpoints = cluster.endpoints().join(",");
    let file = home.path().join("backup");
    json(&["--endpoints", &endpoints, "backup", "create", text(&file)]);
    for id in ["a", "b", "c", "displaced"] {
        staff.delete(&json!({ "_id": id })).await.unwrap();
    }
    staff.replace("edited", &json!({ "desk": 4 })).await.unwrap();

    let restore =
        ["--endpoints", &endpoints, "backup", "extract", text(&file), "--collection", "shop.staff", "--missing"];
    let (code, _, error) = run(&restore);
    assert!(code == 5 && error.contains("restores the rest"), "{error}");
    assert_eq!(of_mail.count(&json!({})).await.unwrap(), 4, "all but the one whose desk is taken");
    staff.replace("edited", &json!({ "desk": 6 })).await.unwrap();
    assert_eq!(json(&restore)["written"], 1);
    assert_eq!(staff.count(&json!({ "_owner": "mail" })).await.unwrap(), 5);
    assert_eq!(of_mail.count(&json!({ "_id": "edited", "desk": 6 })).await.unwrap(), 1);

    let change = json!({ "renameField": { "collection": "staff", "from": "desk", "to": "seat" } });
    let back = json!({ "renameField": { "collection": "staff", "from": "seat", "to": "desk" } });
    let migration = json!({ "up": [change], "down": [back] }).to_string();
    let migrations = client.migrations("shop");
    migrations.begin(NewMigration { version: 1, name: "seat".into(), after: 0, text: migration }, false).await.unwrap();
    assert_eq!(migrations.wait(1, |_| ()).await.unwrap().failed, "");
    let (code, _, error) = run(&restore);
    assert!(code == 5 && error.contains("is not at the same migration"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extract_restarts_the_ages_for_retention_only_on_request() {
    let cluster = fixture::start(1, fixture::EAGER);
    let broker = cluster.client().broker("shop");
    let home = tempfile::tempdir().unwrap();
    let orders = broker.collection("orders");
    orders.declare(Declaration::new()).await.unwrap();
    orders.insert(&json!({ "_id": "a" })).await.unwrap();
    let rule = |field: &str| DocumentRetention { after_ms: 86_400_000, field: field.into(), archive: false };
    orders.set_retention(rule("closed_at")).await.unwrap();
    let endpoints = cluster.endpoints().join(",");
    let file = home.path().join("backup");
    json(&["--endpoints", &endpoints, "backup", "create", text(&file)]);
    let extract = ["--endpoints", &endpoints, "backup", "extract", text(&file), "--collection", "shop.orders"];
    assert_eq!(json(&[&extract[..], &["--to", "shop.dated"]].concat())["written"], 1);

    orders.delete(&json!({ "_id": "a" })).await.unwrap();
    for (field, options) in [("", &["--to", "shop.before"][..]), ("_updated_at", &["--missing"][..])] {
        orders.clear_retention().await.unwrap();
        orders.set_retention(rule(field)).await.unwrap();
        let (code, _, error) = run(&[&extract[..], options].concat());
        assert!(code == 5 && error.contains("a whole period again"), "{error}");
    }
    assert!(broker.collection("before").show().await.is_err());
    assert_eq!(orders.count(&json!({})).await.unwrap(), 0);
    assert_eq!(json(&[&extract[..], &["--missing", "--confirm"]].concat())["written"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_before_a_migration_needs_a_confirmation() {
    let cluster = fixture::start(1, fixture::EAGER);
    let client = cluster.client();
    let home = tempfile::tempdir().unwrap();
    let users = client.broker("shop").collection("users");
    users.declare(Declaration::new()).await.unwrap();
    users.insert(&json!({ "_id": "a", "mail": "ada@example.com" })).await.unwrap();
    let endpoints = cluster.endpoints().join(",");
    let file = home.path().join("backup");
    json(&["--endpoints", &endpoints, "backup", "create", text(&file)]);
    let rename = |from: &str, to: &str| json!({ "renameField": { "collection": "users", "from": from, "to": to } });
    let migration = json!({ "up": [rename("mail", "email")], "down": [rename("email", "mail")] }).to_string();
    let migrations = client.migrations("shop");
    migrations
        .begin(NewMigration { version: 1, name: "email".into(), after: 0, text: migration }, false)
        .await
        .unwrap();
    assert_eq!(migrations.wait(1, |_| ()).await.unwrap().failed, "");

    let extract = ["--endpoints", &endpoints, "backup", "extract", text(&file), "--collection", "shop.users"];
    let copy = [&extract[..], &["--to", "shop.before"]].concat();
    let (code, _, error) = run(&copy);
    assert!(code == 5 && error.contains("is not at the same migration") && error.contains("--confirm"), "{error}");
    users.set_retention(DocumentRetention { after_ms: 86_400_000, ..DocumentRetention::default() }).await.unwrap();
    let (code, _, error) = run(&copy);
    assert!(code == 5 && error.contains("same migration") && error.contains("a whole period again"), "{error}");
    let before = client.broker("shop").collection("before");
    assert!(before.show().await.is_err());
    assert_eq!(json(&[&copy[..], &["--confirm"]].concat())["written"], 1);
    assert_eq!(before.count(&json!({ "mail": "ada@example.com" })).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_gets_the_retention_rule_of_its_original() {
    let cluster = fixture::start(1, fixture::EAGER);
    let broker = cluster.client().broker("shop");
    let home = tempfile::tempdir().unwrap();
    let orders = broker.collection("orders");
    orders.declare(Declaration::new()).await.unwrap();
    orders.insert(&json!({ "_id": "a" })).await.unwrap();
    let rule = |days: u64| DocumentRetention { after_ms: days * 86_400_000, field: "closed_at".into(), archive: false };
    orders.set_retention(rule(1)).await.unwrap();
    let endpoints = cluster.endpoints().join(",");
    let file = home.path().join("backup");
    json(&["--endpoints", &endpoints, "backup", "create", text(&file)]);
    let extract = ["--endpoints", &endpoints, "backup", "extract", text(&file), "--collection", "shop.orders"];

    // After a swap, the shorter rule of the backup would delete documents that were live.
    orders.set_retention(rule(30)).await.unwrap();
    json(&[&extract[..], &["--to", "shop.before"]].concat());
    assert_eq!(broker.collection("before").retention().await.unwrap().retention, rule(30));

    orders.clear_retention().await.unwrap();
    for options in [&["--to", "shop.forever"][..], &["--missing"][..]] {
        let (code, _, error) = run(&[&extract[..], options].concat());
        assert!(code == 5 && error.contains("would be kept forever"), "{error}");
    }

    json(&["--endpoints", &endpoints, "broker", "drop", "shop.orders"]);
    let (code, _, error) = run(&[&extract[..], &["--missing"]].concat());
    assert!(code == 3 && error.contains("--to shop.orders") && !error.contains("restores the rest"), "{error}");
    for name in ["other", "orders"] {
        let to = format!("shop.{name}");
        assert_eq!(json(&[&extract[..], &["--to", to.as_str()]].concat())["written"], 1);
        assert_eq!(broker.collection(name).retention().await.unwrap().retention, rule(1));
    }
}
