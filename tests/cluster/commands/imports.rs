//! `doc insert` with the documents that a collection has already, and after a lost response.

use std::{
    fs,
    io::Write as _,
    process::{Command, Stdio},
    time::Duration,
};

use meshstore::testing::Cluster;
use meshstore_test_support::processes::binary;

use crate::cluster::support::fixture;

fn command(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments).env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(","));
    command
}

/// Returns the output, or the error.
fn run(cluster: &Cluster, arguments: &[&str]) -> Result<String, String> {
    let output = command(cluster, arguments).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap().trim_end().to_owned();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn insert(cluster: &Cluster, content: impl AsRef<[u8]>, options: &[&str]) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    let argument = format!("@{}", file.path().display());
    run(cluster, &[&["doc", "insert", "shop.items", argument.as_str()][..], options].concat())
}

fn count(cluster: &Cluster, filter: &str) -> usize {
    run(cluster, &["doc", "count", "shop.items", filter]).unwrap().parse().unwrap()
}

fn start() -> Cluster {
    let cluster = fixture::start(1, &[]);
    run(&cluster, &["broker", "declare", "shop.items"]).unwrap();
    cluster
}

fn resume_position(error: &str) -> &str {
    error.split_once("--resume ").and_then(|(_, rest)| rest.split_whitespace().next()).expect(error)
}

#[test]
fn a_later_file_keeps_the_types_of_the_stored_fields() {
    let cluster = start();
    // The first documents do not show the type of the shelf.
    insert(&cluster, format!("item,stock,shelf\n{}pot,2,0815\n", "tea,1,\n".repeat(60)), &[]).unwrap();
    insert(&cluster, "item,stock,shelf\ncup,3,4711\n", &[]).unwrap();
    assert_eq!(count(&cluster, r#"{"shelf": "4711", "stock": 3}"#), 1);
    let refusal = insert(&cluster, "item,stock\njug,none\n", &[]).unwrap_err();
    assert!(refusal.contains(r#"line 2, column "stock": "none" would change the type"#), "{refusal}");
    assert_eq!(count(&cluster, "{}"), 62);
}

#[test]
fn a_code_page_is_refused_until_it_is_named() {
    let cluster = start();
    for (content, options) in [
        (&b"city,n\n\xa3\xf3d\x9f,1\n"[..], &[][..]),
        (&b"{\"city\": \"\xa3\xf3d\x9f\"}"[..], &[][..]),
        (&b"{\"city\": \"\xa3\xf3d\x9f\"}"[..], &["--lines"][..]),
    ] {
        let refusal = insert(&cluster, content, options).unwrap_err();
        assert!(refusal.contains("name its encoding with --encoding"), "{refusal}");
        insert(&cluster, content, &[options, &["--encoding", "windows-1250"][..]].concat()).unwrap();
    }
    assert_eq!([count(&cluster, r#"{"city": "Łódź"}"#), count(&cluster, "{}")], [3, 3]);
}

#[test]
fn an_insert_that_is_resumed_after_a_lost_response_stores_each_document_once() {
    let cluster = start();
    let lines: Vec<String> =
        (0..2_500).map(|n| format!("{{\"n\":{n},\"text\":\"{}\"}}\n", "x".repeat(1_000))).collect();
    let mut inserting = command(&cluster, &["doc", "insert", "shop.items", "--lines", "-", "--timeout", "8s"]);
    let mut inserting = inserting.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = inserting.stdin.take().unwrap();
    input.write_all(lines[..1_050].concat().as_bytes()).unwrap();
    while count(&cluster, "{}") <= 1_000 {
        assert_eq!(inserting.try_wait().unwrap(), None);
        std::thread::sleep(Duration::from_millis(50));
    }
    cluster.drop_answers(1, 100);
    // The command may fail before it has read everything.
    let _ = input.write_all(lines[1_050..].concat().as_bytes());
    drop(input);
    let error = String::from_utf8(inserting.wait_with_output().unwrap().stderr).unwrap();
    cluster.heal();
    let position = resume_position(&error);
    let confirmed: usize = position.split_once(':').expect(&error).0.parse().unwrap();
    assert!(count(&cluster, "{}") > confirmed, "the batch was stored: {error}");

    let other_file = lines.concat().replace('x', "y");
    let refusal = insert(&cluster, other_file, &["--lines", "--resume", position]).unwrap_err();
    assert!(refusal.contains("other documents") && !refusal.contains("repeat the command"), "{refusal}");
    insert(&cluster, lines.concat(), &["--lines", "--resume", position]).unwrap();
    assert_eq!(count(&cluster, "{}"), 2_500);
    assert_eq!(run(&cluster, &["doc", "distinct", "shop.items", "n"]).unwrap().lines().count(), 2_500);
    let again = insert(&cluster, lines.concat(), &["--lines", "--resume", position]).unwrap_err();
    assert!(again.contains("were inserted together or not at all"), "{again}");
    assert_eq!(count(&cluster, "{}"), 2_500);
}

#[test]
fn an_insert_is_resumed_after_a_refused_document_was_corrected() {
    let cluster = start();
    let file = |last: &str| "{}\n".repeat(1_200) + last;
    let error = insert(&cluster, file("{\"$a\": 1}"), &["--lines"]).unwrap_err();
    assert_eq!(resume_position(&error), "1000");
    insert(&cluster, file("{\"a\": 1}"), &["--lines", "--resume", "1000"]).unwrap();
    assert_eq!(count(&cluster, "{}"), 1_201);
}

#[test]
fn a_position_beyond_the_input_is_not_suggested_again() {
    let cluster = start();
    let error = insert(&cluster, "item,stock\ntea,1\npot,2\n", &["--resume", "9999"]).unwrap_err();
    assert!(error.contains("the input ends before") && !error.contains("--resume 9999"), "{error}");
    assert_eq!(count(&cluster, "{}"), 0);
}

#[test]
fn an_export_gets_new_owners_and_times_to_live_only_on_request() {
    for rule in [["--schema", "{ownerField: _owner}"], ["--schema", "{ownerField: by}"], ["--ttl", "1h"]] {
        let cluster = start();
        run(&cluster, &[&["broker", "declare", "shop.items"][..], &rule[..]].concat()).unwrap();
        insert(&cluster, r#"{"by": "ada"}"#, &[]).expect("a file without IDs is no export");
        let lines = run(&cluster, &["doc", "find", "shop.items", "--raw"]).unwrap();
        let table = run(&cluster, &["doc", "find", "shop.items", "--csv"]).unwrap();
        run(&cluster, &["doc", "delete", "shop.items", r#"{"by": "ada"}"#]).unwrap();
        for (export, options) in [(&lines, &[][..]), (&lines, &["--lines"][..]), (&table, &[][..])] {
            let refusal = insert(&cluster, export, options).unwrap_err();
            assert!(refusal.contains("--as-new"), "{rule:?}: {refusal}");
        }
        assert_eq!(count(&cluster, "{}"), 0);
        insert(&cluster, &lines, &["--lines", "--as-new"]).unwrap();
        assert_eq!(count(&cluster, "{}"), 1);
    }
}
