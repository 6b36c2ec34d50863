//! Runs `examples/data_patterns.rs` (twice on one node) and `examples/accounts`, and tests the client's in-memory copy of a
//! collection.

use meshstore::{
    Client, Error,
    backends::Loopback,
    client::{Declaration, Permission},
};
use serde_json::{Value, json};

#[allow(dead_code, reason = "its main is of no use here")]
#[path = "../../examples/data_patterns.rs"]
mod data_patterns;

#[allow(dead_code, reason = "its main is of no use here")]
#[path = "../../examples/accounts/main.rs"]
mod accounts;

const ACCOUNTS: &str = "\
ada has 4 fields
ada is a User: Hello Ada
a twin: document exists already: ada, which has the same in the unique index unique_email of accounts.users: {\"email\":\"ada@example.org\"}
a session of nobody: invalid document.user: does not exist in accounts.users
web sees [\"from the web\"]
phone sees [\"from the phone\"]
dates: invalid document.dates: must be true: starts_at <= ends_at
1 user before the commit, 2 after
2 documents of \"Ada\"
without ada: 1 documents, 0 sessions
";

const PRINTED: &str = "\
time series: 10 readings since 12:50, 18 degrees on average; 10 were read
event log: replayed 2, then followed: [\"ordered\",\"paid\",\"sent\"]
cache: [100,101,100] for 3 questions, 2 of them expensive
\x20 in memory: tea is 90 now
sharing: reports sees 1 sale of shop; to add one: Permission denied for collection 'shop.sales': reports may not change the collection shop.sales: its grant allows only read; shop can grant write
bulk: 1001 users; one was refused: document exists already: u0007, which has the same in the unique index email_1 of accounts.users: {\"email\":\"7@example.org\"}
pages: [50, 50, 12], though one was deleted behind the first
versions: [2, 1], then all are 2; Ada speaks [\"en\"]
";

async fn on_a_node(test: impl AsyncFnOnce(Client)) {
    let directory = tempfile::tempdir().unwrap();
    let node = Loopback::open(directory.path()).await.unwrap();
    test(Client::connect([node.endpoint()]).await.unwrap()).await;
    node.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_patterns_example_prints_the_expected_output() {
    on_a_node(async |client| {
        for _ in 0..2 {
            let mut out = Vec::new();
            data_patterns::run(&client, &mut out).await.unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), PRINTED);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_layer_example_prints_the_expected_output() {
    on_a_node(async |client| {
        let mut out = Vec::new();
        accounts::run(&client, &mut out).await.unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), ACCOUNTS);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_serves_reads_only_while_its_collection_is_readable() {
    on_a_node(async |client| {
        let prices = client.broker("shop").collection("prices");
        prices.declare(Declaration::new()).await.unwrap();
        for part in 0..2 {
            let some = (0..750).map(|n| json!({"_id": format!("p{part}{n:03}"), "n": n}));
            prices.insert_many(some).await.unwrap();
        }
        prices.grant_access("reports", Permission::Read, "", None).await.unwrap();
        let of_reports = client.broker("reports").collection("shop.prices").typed::<Value>();
        let cached = of_reports.cached(&json!({"n": {"$lt": 700}})).await.unwrap();
        assert_eq!(cached.all().unwrap().len(), 1_400);
        assert!(cached.get("p0700").unwrap().is_none());
        // The copy gets documents that now match the filter, and drops those that do not match any more.
        let mut written = prices.replace("p0700", &json!({"n": 1})).await.unwrap();
        prices.delete(&json!({"_id": "p0001"})).await.unwrap();
        for n in 0..50 {
            written = prices.replace("p0002", &json!({"n": n, "round": n})).await.unwrap();
        }
        cached.at_least(written.revision).await.unwrap();
        assert_eq!(cached.get("p0002").unwrap().unwrap()["round"], 49);
        assert!(cached.get("p0700").unwrap().is_some() && cached.get("p0001").unwrap().is_none());
        // `at_least` also works for revisions that changed nothing in the copy.
        client.state().put("other", "x").await.unwrap();
        cached.at_least(client.last_seen_revision()).await.unwrap();
        prices.revoke("reports").await.unwrap();
        let written = prices.replace("p0002", &json!({"n": 0})).await.unwrap();
        let ended = cached.clone().at_least(written.revision + 1).await;
        assert!(matches!(ended, Err(Error::PermissionDenied(_))), "{ended:?}");
        assert!(matches!(cached.get("p0002"), Err(Error::PermissionDenied(_))));
    })
    .await;
}
