//! Output for a file or a program has the whole list, unless the user gave a limit.

use std::fs;

use meshstore::registry::{Push, Registry, StorageBackend};
use meshstore_test_support::processes::{Cluster, Settings};
use serde_json::{Value, json};

use super::pipes::shell;

/// More than the largest page.
const COUNT: usize = 1_005;

#[tokio::test(flavor = "multi_thread")]
async fn a_list_for_a_program_is_complete() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let run = |script: &str| {
        let (code, printed) = shell(&cluster, home.path(), script);
        assert_eq!(code, 0, "{script}: {printed}");
        printed
    };
    let lines: String = (0..COUNT).map(|n| format!("{}\n", json!({ "key": format!("k{n:04}"), "value": n }))).collect();
    fs::write(home.path().join("lines"), lines).unwrap();
    run("m broker declare a.b; m doc insert a.b --lines @lines; m kv import default lines");
    run(&format!("m bench fill --records {COUNT} --value-bytes 0"));

    for list in ["state list", "kv list", "kv query --sort -value", "doc find a.b"] {
        let whole: Value = serde_json::from_str(&run(&format!("m {list} --json"))).unwrap();
        assert_eq!((whole["items"].as_array().unwrap().len(), &whole["next_cursor"]), (COUNT, &json!("")), "{list}");
        assert_eq!(run(&format!("m {list} --csv")).lines().count(), 1 + COUNT, "{list}");
        assert_eq!(run(&format!("m {list}")).lines().count(), 1 + COUNT, "{list}");

        let first: Value = serde_json::from_str(&run(&format!("m {list} --json --limit 2"))).unwrap();
        let cursor = first["next_cursor"].as_str().unwrap();
        let rest: Value = serde_json::from_str(&run(&format!("m {list} --json --cursor={cursor}"))).unwrap();
        assert_eq!(rest["items"].as_array().unwrap()[..], whole["items"].as_array().unwrap()[2..], "{list}");
    }
    for list in ["state list --keys", "kv list --keys", "doc find a.b --raw"] {
        assert_eq!(run(&format!("m {list}")).lines().count(), COUNT, "{list}");
    }
    for list in ["kv list --keys --offset 1", "kv query --csv --offset 2", "doc find a.b --skip 2"] {
        assert_eq!(run(&format!("m {list}")).lines().count(), COUNT - 1, "{list}");
    }
    #[cfg(target_os = "linux")]
    for (list, lines) in [("kv list", 1 + 100 + 2), ("kv list --all", 1 + COUNT), ("kv list --keys", COUNT)] {
        assert_eq!(run(&super::terminal::on_terminal(list)).lines().count(), lines, "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pattern_without_a_wildcard_lists_by_prefix() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let run = |script: &str| shell(&cluster, home.path(), script).1;
    run("for key in user:1 user:1:draft users; do m kv set $key 1 -n shop-eu; done");
    assert_eq!(run("m kv list user: -n shop-eu --keys"), "user:1\nuser:1:draft\n");
    assert_eq!(run("m kv list 'user*1' -n shop-eu --keys"), "user:1\n");
    assert!(run("m kv namespace list shop").contains("shop-eu"));
    assert_eq!(run("m kv namespace count shop"), "1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_the_registry_is_complete() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let run = |script: &str| shell(&cluster, home.path(), script);
    let client = cluster.client();
    for n in 0..105 {
        let contract = format!(
            "{{apiVersion: v3.1.0, kind: DataContract, id: c{n}, name: orders {n}, version: 1.0.0, status: draft}}"
        );
        Registry::new(client.clone()).contracts().push(&contract, Push::default()).await.unwrap();
    }
    assert_eq!(run("m registry list --csv").1.lines().count(), 1 + 105);
    assert_eq!(run("m registry list --csv --offset 2 2>/dev/null").1.lines().count(), 1 + 103);
    assert_eq!(run("m registry list --csv --limit 3 2>/dev/null").1.lines().count(), 1 + 3);
    assert_eq!(run("m registry search orders --csv").0, 5, "a search has no further pages");
    assert_eq!(run("m registry search orders --csv --limit 100").1.lines().count(), 1 + 100);
}
