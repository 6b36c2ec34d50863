//! An edit changes only what was edited, even while others edit the same settings.

use meshstore::{Client, client::Declaration};
use meshstore_test_support::processes::run;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cluster::support::fixture;

/// Commands that change different settings of the same object. `N` is a number that changes with each round.
struct Edits {
    commands: &'static [&'static str],
    show: &'static str,
    /// What the JSON of `show` must contain afterwards.
    expected: &'static [&'static str],
}

const EDITS: [Edits; 7] = [
    Edits {
        commands: &["registry settings --unique-names false", "registry settings --refuse-findings true"],
        show: "registry settings",
        expected: &[r#""unique_names":false"#, r#""refuse_findings":true"#],
    },
    Edits {
        commands: &[
            "broker declare shop.a --ttl Ns",
            "broker declare shop.a --max-documents N",
            "broker declare shop.a --max-bytes N",
        ],
        show: "broker show shop.a",
        expected: &[r#""ttl_ms":N000"#, r#""max_documents":N"#, r#""max_bytes":N"#],
    },
    Edits {
        commands: &[
            "mailbox configure a --max-messages N",
            "mailbox configure a --claim Ns",
            "message retention set a --max-age Ns",
        ],
        show: "mailbox show a",
        expected: &[r#""max_messages":N"#, r#""claim_ms":N000"#, r#""max_age_ms":N000"#],
    },
    Edits {
        commands: &["message retention set b --max-count N", "message retention set b --max-age Ns"],
        show: "message retention get b",
        expected: &[r#""max_count":N"#, r#""max_age_ms":N000"#],
    },
    Edits {
        commands: &["data retention set shop.a --after Ns --field atN", "data retention set shop.a --after Ns"],
        show: "data retention show shop.a",
        expected: &[r#""field":"atN""#],
    },
    Edits {
        commands: &[
            "policy quota put service/a --calls N",
            "policy quota put service/a --documents N",
            "policy quota put service/a --bytes N",
        ],
        show: "policy quota list",
        expected: &[r#""calls_per_second":N"#, r#""max_documents":N"#, r#""max_bytes":N"#],
    },
    Edits {
        commands: &["policy role put a read+config --description forN", "policy role put a read+config"],
        show: "policy role list",
        expected: &[r#""description":"forN""#],
    },
];

#[test]
fn concurrent_commands_lose_no_setting() {
    let cluster = fixture::start(1, &[]);
    let endpoints = cluster.endpoints().join(",");
    for number in ["1001", "1002"] {
        let meshstore = |command: &str| {
            let words: Vec<String> =
                command.split(' ').map(|word| word.replace('N', number).replace('+', " ")).collect();
            let arguments = ["--endpoints", &endpoints, "--json"].into_iter().chain(words.iter().map(String::as_str));
            let (code, output, error) = run(&arguments.collect::<Vec<_>>());
            assert_eq!(code, 0, "{command}: {error}");
            output
        };
        for Edits { commands, show, expected } in EDITS {
            std::thread::scope(|scope| {
                for command in commands {
                    scope.spawn(|| meshstore(command));
                }
            });
            let shown = meshstore(show);
            assert!(expected.iter().all(|setting| shown.contains(&setting.replace('N', number))), "{show}: {shown}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_change_only_what_they_edit() {
    let cluster = fixture::start(1, &[]);
    let client = cluster.client();
    concurrent_declarations_lose_no_limit(&client).await;
    a_typed_edit_keeps_the_other_fields(&client).await;
}

async fn concurrent_declarations_lose_no_limit(client: &Client) {
    let orders = client.broker("shop").collection("orders");
    let expiring = orders.declare(Declaration::new().ttl(std::time::Duration::from_secs(60)));
    let limited = orders.declare(Declaration::new().at_most(5, 9_000));
    tokio::try_join!(expiring, limited).unwrap();
    let settings = orders.show().await.unwrap().settings;
    assert_eq!((settings.ttl_ms, settings.max_documents, settings.max_bytes), (60_000, 5, 9_000));
}

async fn a_typed_edit_keeps_the_other_fields(client: &Client) {
    #[derive(Serialize, Deserialize)]
    struct Item {
        #[serde(alias = "amount")]
        count: u32,
        price: f64,
    }
    let items = client.broker("shop").collection("items");
    items.declare(Declaration::new()).await.unwrap();
    items.replace_json("a", r#"{"price":1.10,"note":"new","count":1}"#.into(), None, true).await.unwrap();
    items.insert(&json!({ "_id": "b", "amount": 1, "note": "old", "price": 2.5 })).await.unwrap();
    for id in ["a", "b"] {
        items.clone().typed::<Item>().modify(id, |item| item.count += 1).await.unwrap();
    }
    assert_eq!(items.get("a").await.unwrap().json, r#"{"_id":"a","price":1.10,"note":"new","count":2}"#);
    assert_eq!(items.get("b").await.unwrap().json, r#"{"_id":"b","note":"old","price":2.5,"count":2}"#);

    let typed = items.typed::<Item>();
    let read = typed.get("a").await.unwrap();
    typed.replace("a", &Item { count: 3, ..read }).await.unwrap();
    assert_eq!(items.get("a").await.unwrap().json, r#"{"_id":"a","price":1.10,"note":"new","count":3}"#);
}
