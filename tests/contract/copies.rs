//! A copy keeps what protects or ends its original: leases, times to live, and the owners of documents.

use std::{io::Cursor, time::Duration};

use meshstore::{
    Client, Error,
    client::{Declaration, NamespaceSettings, Set, Value},
    contract::{
        Remote,
        transfer::{self, IfExists, Imported},
    },
};
use meshstore_api::limits;
use meshstore_test_support::{nodes::Nodes, simulated};
use serde_json::json;

use super::lost_responses::send;

const HOUR: Duration = Duration::from_secs(3_600);
const SECOND: Duration = Duration::from_secs(1);

fn set(key: &str) -> Set {
    Set::new(key, Value::Json("1".into()))
}

async fn export(client: &Client, namespace: &str) -> Vec<u8> {
    let mut file = Vec::new();
    transfer::export(&Remote::new(client.clone()), namespace, &mut file, &mut |_| ()).await.unwrap();
    file
}

async fn import(client: &Client, namespace: &str, file: &[u8]) -> Imported {
    let storage = Remote::new(client.clone());
    transfer::import(&storage, namespace, &mut Cursor::new(file), IfExists::Skip, &mut |_| ()).await.unwrap()
}

/// Asserts that a value has no lease, and most of an hour to live.
async fn assert_expires(client: &Client, namespace: &str, key: &str) {
    let kv = client.kv(namespace);
    assert_eq!(kv.metadata(key).await.unwrap().lease, None);
    let ttl = kv.time_to_live(key).await.unwrap();
    assert!(ttl.is_some_and(|ttl| HOUR / 2 < ttl && ttl <= HOUR), "{ttl:?}");
}

#[test]
fn an_imported_value_ends_with_its_lease_or_when_that_would_have_ended() {
    simulated::run(async {
        let nodes = Nodes::start_with_tls(1, "memory").await;
        let admin = nodes.ready().await;
        let lease = admin.leases().grant_only(HOUR, None).await.unwrap();
        admin.kv("live").set_many(vec![set("leader").attached_to(lease), set("name")]).await.unwrap();
        // Neither the export nor the import needs a permission for the lease.
        admin.policy().add_grant("service/*", "write namespace".parse().unwrap(), "", None).await.unwrap();
        let stranger = nodes.client_of("service/stranger").connect().await.unwrap();
        let file = export(&stranger, "live").await;
        assert_eq!(import(&stranger, "foreign", &file).await, Imported { written: 2, skipped: 0 });
        assert_expires(&admin, "foreign", "leader").await;

        assert_eq!(import(&admin, "copy", &file).await, Imported { written: 2, skipped: 0 });
        assert_eq!(import(&admin, "copy", &file).await, Imported { written: 0, skipped: 2 });
        admin.leases().revoke(lease).await.unwrap();
        assert_eq!(admin.kv("copy").list_all("").await.unwrap(), ["name"]);

        assert_eq!(import(&admin, "late", &file).await.written, 2);
        assert_expires(&admin, "late", "leader").await;
        assert_eq!(admin.kv("late").time_to_live("name").await.unwrap(), None);

        tokio::time::sleep(SECOND).await;
        admin.leases().grant_only(HOUR, Some(lease)).await.unwrap();
        import(&admin, "reused", &file).await;
        assert_expires(&admin, "reused", "leader").await;
        nodes.stop().await;
    });
}

#[test]
fn the_copies_of_a_full_lease_expire_by_themselves() {
    simulated::run(async {
        let nodes = Nodes::start(1, "memory").await;
        let client = nodes.ready().await;
        let lease = client.leases().grant_only(HOUR, None).await.unwrap();
        let sets = (0..limits::LEASE_KEYS).map(|number| set(&number.to_string()).attached_to(lease));
        client.kv("live").set_many(sets.collect()).await.unwrap();
        let file = export(&client, "live").await;
        assert_eq!(import(&client, "copy", &file).await.written, limits::LEASE_KEYS as u64);
        assert_expires(&client, "copy", "7").await;
        nodes.stop().await;
    });
}

#[test]
fn a_restored_version_ends_when_it_would_have_ended() {
    simulated::run(async {
        let nodes = Nodes::start(1, "memory").await;
        let client = nodes.ready().await;
        // The past is kept in two ways: as older versions, and as a history of changes.
        let versions = NamespaceSettings { history: 8, ..NamespaceSettings::default() };
        client.namespaces().create("versions", "{}", versions).await.unwrap();
        client.namespaces().create("changes", "{}", NamespaceSettings::default()).await.unwrap();
        client.history(&"namespace:changes".parse().unwrap()).keep(Default::default()).await.unwrap();
        for name in ["versions", "changes"] {
            let kv = client.kv(name);
            client.leases().grant_only(HOUR, Some(7)).await.unwrap();
            kv.set(set("leader").attached_to(7)).await.unwrap();
            kv.set_expiring(set("code"), SECOND).await.unwrap();
            let revision = kv.set_expiring(set("session"), HOUR).await.unwrap().revision;
            kv.set_many(vec![set("leader"), set("code"), set("session")]).await.unwrap();
            tokio::time::sleep(SECOND * 5).await;

            kv.restore("session", revision).await.unwrap();
            let ttl = kv.time_to_live("session").await.unwrap().unwrap();
            assert!(HOUR / 2 < ttl && ttl < HOUR - SECOND, "{name}: {ttl:?}");
            assert!(matches!(kv.restore("code", revision).await, Err(Error::Refused(_))), "{name}");

            kv.restore("leader", revision).await.unwrap();
            assert!(kv.time_to_live("leader").await.unwrap().is_some(), "{name}");
            client.leases().revoke(7).await.unwrap();
            assert!(matches!(kv.restore("leader", revision).await, Err(Error::Refused(_))), "{name}");
            client.leases().grant_only(HOUR, Some(7)).await.unwrap();
            assert!(matches!(kv.restore("leader", revision).await, Err(Error::Refused(_))), "another lease 7");
            client.leases().revoke(7).await.unwrap();
            assert_eq!(kv.list_all("").await.unwrap(), ["code", "session"], "{name}");
        }
        nodes.stop().await;
    });
}

#[test]
fn copied_documents_keep_their_owners_and_expire_with_the_originals() {
    simulated::run(async {
        let nodes = Nodes::start_with_tls(1, "memory").await;
        let admin = nodes.ready().await;
        admin.policy().add_grant("person/ada", "write collection".parse().unwrap(), "", None).await.unwrap();
        let ada = nodes.client_of("person/ada").connect().await.unwrap();
        let of = |client: &Client, name: &str| client.broker("").collection(name);
        let private = || Declaration::new().schema(&json!({ "ownerField": "_owner" }));
        of(&admin, "shop.notes").declare(private()).await.unwrap();
        of(&ada, "shop.notes").insert(&json!({ "_id": "lasting" })).await.unwrap();
        of(&admin, "shop.notes").insert(&json!({ "_id": "secret" })).await.unwrap();
        of(&admin, "shop.notes").declare(private().ttl(SECOND * 20)).await.unwrap();
        of(&ada, "shop.notes").insert(&json!({ "_id": "passing" })).await.unwrap();
        of(&admin, "shop.copy").declare(private().ttl(SECOND * 20)).await.unwrap();
        tokio::time::sleep(SECOND * 15).await;

        for (reader, writer) in [(&ada, &admin), (&admin, &ada)] {
            let copied = of(reader, "shop.notes").copy_to(&of(writer, "shop.copy"), |_| ()).await;
            assert!(matches!(copied, Err(Error::PermissionDenied(_))), "{copied:?}");
        }
        assert_eq!(of(&admin, "shop.notes").copy_to(&of(&admin, "shop.copy"), |_| ()).await.unwrap(), 3);
        assert_eq!(of(&ada, "shop.copy").count(&json!({})).await.unwrap(), 2);
        tokio::time::sleep(SECOND * 10).await;
        assert_eq!(of(&ada, "shop.copy").count(&json!({})).await.unwrap(), 1);
        tokio::time::sleep(SECOND * 20).await;
        assert_eq!(of(&ada, "shop.copy").get("lasting").await.unwrap().owner, "person/ada");
        nodes.stop().await;
    });
}

#[test]
fn an_update_of_equal_values_ends_an_expiry_that_the_collection_no_longer_has() {
    simulated::run(async {
        let nodes = Nodes::start(1, "memory").await;
        let client = nodes.ready().await;
        let carts = client.broker("shop").collection("carts");
        carts.declare(Declaration::new().ttl(SECOND * 30)).await.unwrap();
        carts.insert(&json!({ "_id": "kept", "n": 1 })).await.unwrap();
        carts.insert(&json!({ "_id": "left", "n": 2 })).await.unwrap();
        let forever = || Declaration::new().ttl(Duration::ZERO);
        assert!(carts.declare(forever()).await.is_err());
        carts.declare(forever().allow_removal()).await.unwrap();
        carts.update(&json!({ "n": 1 }), &json!({ "$unset": { "no_such_field": 1 } })).await.unwrap();
        tokio::time::sleep(SECOND * 40).await;
        assert_eq!(carts.count(&json!({})).await.unwrap(), 1);
        carts.get("kept").await.unwrap();
        nodes.stop().await;
    });
}

#[test]
fn a_document_that_a_migration_rewrites_still_expires() {
    simulated::run(async {
        let nodes = Nodes::start(1, "memory").await;
        let client = nodes.ready().await;
        let users = client.broker("shop").collection("users");
        users.declare(Declaration::new()).await.unwrap();
        users.insert(&json!({ "_id": "ada" })).await.unwrap();
        let carts = client.broker("shop").collection("carts");
        carts.declare(Declaration::new().ttl(SECOND * 30)).await.unwrap();
        carts.insert(&json!({ "user": "ada" })).await.unwrap();
        carts.declare(Declaration::new().ttl(Duration::ZERO).allow_removal()).await.unwrap();

        let change = |rules| json!([{ "changeField": { "collection": "carts", "field": "user", "rules": rules } }]);
        let up = change(json!({ "type": "string", "references": "users" }));
        let migration = json!({ "up": up, "down": change(json!({ "type": "string" })) });
        let begin = json!({ "service": "shop", "version": 1, "name": "refer", "migration": migration.to_string() });
        send(&client, "Migrations/BeginMigration", &begin).await.unwrap();
        client.migrations("shop").wait(1, |_| {}).await.unwrap();
        assert_eq!(carts.count(&json!({})).await.unwrap(), 1);
        tokio::time::sleep(SECOND * 40).await;
        assert_eq!(carts.count(&json!({})).await.unwrap(), 0);
        nodes.stop().await;
    });
}
