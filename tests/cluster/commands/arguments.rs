//! Arguments as scripts pass them: empty because a variable is unset, or with any text after `--`.

use std::fs;

use meshstore_test_support::processes::{Cluster, Settings};

use super::pipes::shell;
use crate::cluster::security::tls::Secured;

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_argument_or_filter_changes_nothing() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let run = |script: &str| shell(&cluster, home.path(), script);
    assert_eq!(run("m broker declare a.b; m doc insert a.b '{}' '{}'; touch empty").0, 0);
    for script in [
        "m doc delete a.b \"$unset\"",
        "m doc delete a.b ' '",
        "m doc delete a.b @empty",
        "m doc delete a.b - <empty",
        "m doc delete a.b null",
        "m doc delete a.b '{}' --limit 0",
        "m doc delete a.b '' --in-batches",
        "m doc update a.b @empty '{\"n\": 1}'",
        "echo '{change: [{delete_documents: {collection: a.b, filter: }}]}' | m txn -",
        "m watch documents a.b --current --count 1 -- ''",
        "export MESHSTORE_TRANSACTION=; m doc delete a.b '{}'",
    ] {
        let (code, printed) = run(script);
        assert_eq!(code, 2, "{script}: {printed}");
    }
    assert_eq!(run("m doc count a.b '{\"n\": null}'").1, "2\n");
    assert_eq!(run("export MESHSTORE_TRANSACTION=; m kv begin").0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_after_the_separator_is_literal() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let run = |script: &str| shell(&cluster, home.path(), script);
    fs::write(home.path().join("secret"), r#"{"password": 1}"#).unwrap();
    for text in ["@secret", "@@ada", "@", "-", "--json"] {
        for (write, read) in [
            ("state put -- key", "state get key --raw"),
            ("kv set --bytes key --", "kv get key --raw"),
            ("message store --id m --from a --to b --", "message get m --raw"),
            ("mailbox send --id n --from a --to b --", "message get n --raw"),
        ] {
            let script = format!("echo piped | m {write} {text} >/dev/null; m {read}");
            assert_eq!(run(&script), (0, text.into()), "{script}");
        }
    }
    assert_eq!(run("m broker declare a.b").0, 0);
    for write in
        ["kv set -- k", "config save -- k", "doc insert -- a.b", "doc replace --upsert -- a.b k", "log append --"]
    {
        let (code, printed) = run(&format!("m {write} @secret"));
        assert!(code == 2 && !printed.contains("password"), "{write}: {printed}");
    }
    // An omitted value still comes from standard input, whatever the key.
    assert_eq!(run("printf piped | m state put -- - >/dev/null; m state get --raw -- -").1, "piped");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pipes_in_the_help_take_any_key() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let run = |script: &str| shell(&cluster, home.path(), script);
    assert_eq!(run("m kv set -n users -- --help 7; m state put -- --help 7").0, 0);
    for (command, keys, expected) in [
        ("state list", "state list", "value    7"),
        ("kv list", "kv list -n users", "--help  7"),
        ("kv delete-many", "kv list -n users", "--help  deleted"),
    ] {
        let help = run(&format!("m {command} --help")).1;
        let pipe = help.lines().find_map(|line| line.split_once("| xargs ")).unwrap().1;
        let (code, printed) = run(&format!("m {keys} --null | xargs {}", pipe.replace("meshstore", "\"$0\"")));
        assert!(code == 0 && printed.contains(expected), "{pipe}: {printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_on_the_command_line_wins_over_a_token_in_the_environment() {
    let secured = Secured::start(1).await;
    let run = |script: &str| shell(&secured.cluster, &secured.tls, script).1;
    run("m security cert . --person ro");
    let whoami = "m whoami --ca ca.crt --cert person-ro.crt --key person-ro.key";
    for variable in ["MESHSTORE_TOKEN=$(cat admin.token)", "MESHSTORE_TOKEN_FILE=admin.token"] {
        let printed = run(&format!("export {variable}; {whoami}"));
        assert!(printed.starts_with("principal  person/ro"), "{variable}: {printed}");
    }
    let printed = run(&format!("{whoami} --token-file admin.token"));
    assert!(printed.starts_with("principal  person/admin"), "{printed}");
}
