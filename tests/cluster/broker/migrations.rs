//! Migrations of collections while documents are written and leaders are killed.

use std::path::Path;

use meshstore::{
    Error,
    client::{Declaration, Documents, IndexSpec},
};
use meshstore_api::model::migration::{Migration, MigrationState, NewMigration};
use meshstore_check::run::compare_replicas;
use meshstore_test_support::processes::{run, text, until};
use serde_json::{Value as Json, json};

use crate::cluster::support::fixture;

const DOCUMENTS: usize = 12_000;

async fn insert(users: &Documents, from: usize, to: usize) {
    for part in (from..to).collect::<Vec<_>>().chunks(500) {
        // Documents in the layout from before the migration.
        let documents: Vec<Json> = part
            .iter()
            .map(|n| json!({ "_id": format!("{n:06}"), "mail": format!("{n}@x"), "n": n.to_string() }))
            .collect();
        if let Err(error) = users.insert_many(&documents).await {
            // The migration has taken effect meanwhile, so the documents need the new layout. If the first attempt went to the
            // killed leader, the client cannot know that it had no effect, and reports the refusal as an unknown outcome.
            let after_a_loss =
                matches!(&error, Error::Unknown(reason) if reason.contains("was refused: invalid document"));
            assert!(after_a_loss || matches!(error, Error::InvalidArgument { .. }), "{error}");
            let numbers = part.iter().map(|n| json!({ "_id": format!("{n:06}"), "email": format!("{n}@x"), "n": n }));
            users.insert_many(numbers).await.unwrap();
        }
    }
}

/// The numbers of documents in the old and in the new layout, at one revision.
async fn kinds(users: &Documents) -> (usize, usize) {
    let all = users.find(&json!({})).unwrap().only(["n", "mail", "email"]).all().await.unwrap();
    let documents: Vec<Json> = all.iter().map(|document| document.parse().unwrap()).collect();
    let old = |document: &&Json| document["n"].is_string() && document["mail"].is_string();
    let new = |document: &&Json| document["n"].is_u64() && document["email"].is_string();
    (documents.iter().filter(old).count(), documents.iter().filter(new).count())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_migration_is_atomic_despite_leader_kills() {
    let cluster = fixture::start(3, &[]);
    let client = cluster.client();
    let users = client.broker("shop").collection("users");
    let migrations = client.migrations("shop");
    users.declare(Declaration::new().index(IndexSpec::ascending("mail").unique())).await.unwrap();
    insert(&users, 0, DOCUMENTS).await;
    let up = json!([
        { "renameField": { "collection": "users", "from": "mail", "to": "email" } },
        { "changeField": { "collection": "users", "field": "n", "rules": { "type": "integer" } } },
        { "addIndex": { "collection": "users", "fields": ["n"] } },
    ]);
    let text = json!({ "up": up, "down": "irreversible" }).to_string();
    let migration = NewMigration { version: 1, name: "email".into(), after: 0, text };
    migrations.begin(migration, false).await.unwrap();
    let mut total = DOCUMENTS;
    for round in 0..2 {
        let moved = |one: &Migration| {
            one.state == MigrationState::Applied || one.work.iter().any(|work| work.done > round * 3_000)
        };
        until("the migration to go on", async || migrations.all().await.ok()?.iter().any(moved).then_some(())).await;
        let leader = cluster.leader();
        cluster.kill(leader);
        insert(&users, total, total + 500).await;
        total += 500;
        let (old, new) = kinds(&users).await;
        assert!((old, new) == (total, 0) || (old, new) == (0, total), "{old} and {new} of {total}");
        cluster.restart(leader);
    }
    let ended = migrations.wait(1, |_| {}).await.unwrap();
    assert_eq!((ended.state, ended.failed.as_str()), (MigrationState::Applied, ""));
    assert_eq!(kinds(&users).await, (0, total));
    // The indexes of the migration find all documents.
    for filter in [json!({ "email": "7@x" }), json!({ "n": 7 }), json!({ "email": format!("{}@x", total - 1) })] {
        let found = users.find(&filter).unwrap().explain().await.unwrap();
        assert_eq!(
            (found.documents.len(), found.explanation.keys_examined),
            (1, 1),
            "{filter}: {:?}",
            found.explanation
        );
    }
    assert!(matches!(users.insert(&json!({ "email": "7@x", "n": 1 })).await, Err(Error::AlreadyExists { .. })));
    compare_replicas(&cluster.endpoints()).await.unwrap();
}

/// `examples/accounts/types.rs` must be what `meshstore data rust` prints after the migrations of the example.
#[tokio::test(flavor = "multi_thread")]
async fn the_types_of_the_example_match_the_cli_output() {
    let cluster = fixture::start(1, &[]);
    let endpoints = cluster.endpoints().join(",");
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/accounts");
    let data = |arguments: &[&str]| {
        let (code, out, err) =
            run(&[&["--endpoints", &endpoints, "data", "--service", "accounts"], arguments].concat());
        assert_eq!(code, 0, "{err}");
        out
    };
    data(&["migrate", "--dir", text(&home.join("migrations"))]);
    assert_eq!(data(&["rust"]), std::fs::read_to_string(home.join("types.rs")).unwrap());
}
