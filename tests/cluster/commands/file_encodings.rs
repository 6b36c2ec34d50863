//! Input files in the encodings of various editors, Windows and spreadsheets. All commands must read them the same way.

use std::{fs, path::Path, process::Command};

use meshstore::testing::Cluster;
use meshstore_test_support::processes::{binary, text};

use crate::cluster::support::fixture;

const MANIFEST: &str = "\
# What the service needs
kind: AOLAgent
apiVersion: v1
metadata: {name: billing, version: 1.0.0}
spec:
  dataRequirements:
    enabled: true
    collections:
      - name: events
        description: Was geschah in Zürich
        indexes:
          - fields: [at]
";
const TXN: &str = "\
change:
- save_config: { key: serial, value: [12345678901234567890123, 0.10, 007] }
- put_state: { key: greeting, value: Grüße 🎈 }
";
const MESH: &str = "\
mesh: {name: lab, description: Übung, allow_join: OPEN}
nodes:
- {name: first, ip_address: 192.0.2.1}
";
const SCHEMA: &str = "\
level: strict
fields:
  name: {type: string, description: the café's name}
";
const MIGRATION: &str = "\
up:
- createCollection: {name: notes}
down:
- dropCollection: notes
";
const LINES: &str = "{\"key\": \"a\", \"value\": {\"name\": \"Åsa\", \"n\": 1.50}}\n{\"key\": \"b\", \"value\": 2}\n";
const DOCUMENTS: &str = "{\"_id\": \"a\", \"name\": \"Åsa\", \"n\": 1.50}\n{\"_id\": \"b\"}\n";

/// Commands that read `FILE`, the content of the file, and a command that shows the result.
const READERS: [(&str, &str, &str); 10] = [
    (
        "meshstore txn FILE && meshstore txn - < FILE",
        TXN,
        "meshstore config get serial --raw; meshstore state get greeting --raw",
    ),
    ("meshstore mesh apply FILE && meshstore mesh apply - < FILE", MESH, "meshstore mesh export lab"),
    ("meshstore broker apply FILE", MANIFEST, "meshstore broker show billing.events | grep Zürich"),
    (
        "meshstore broker declare shop.cafes --schema @FILE",
        SCHEMA,
        "meshstore broker show shop.cafes --json | tr ',' '\\n' | grep café",
    ),
    ("meshstore kv import people FILE --if-exists overwrite", LINES, "meshstore kv get a -n people --raw"),
    ("meshstore kv import people - --if-exists overwrite < FILE", LINES, "meshstore kv get a -n people --raw"),
    ("meshstore kv set-many FILE -n people", LINES, "meshstore kv get a -n people --raw"),
    (
        "meshstore doc insert shop.people --lines @FILE",
        DOCUMENTS,
        "meshstore doc find shop.people --raw; meshstore broker drop shop.people > dropped",
    ),
    (
        "meshstore doc insert shop.people --lines - < FILE",
        DOCUMENTS,
        "meshstore doc find shop.people --raw; meshstore broker drop shop.people > dropped",
    ),
    (
        "mkdir -p m && cp FILE m/0001_notes.yaml && meshstore data migrate --dir m --service notes --dry-run",
        MIGRATION,
        "meshstore data migrate --dir m --service notes --dry-run",
    ),
];

/// The text in various encodings and with various line ends, each with its description.
fn encodings(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let windows = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{text}");
    let utf16 = |text: &str, to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>();
    vec![
        ("as it is", text.into()),
        ("with a byte order mark", marked.clone().into()),
        ("with Windows' line ends", windows.clone().into()),
        ("with both and blank lines", format!("\u{feff}{windows}\r\n\r\n").into()),
        ("without the last line end", text.trim_end().into()),
        ("as UTF-16", utf16(&marked, u16::to_le_bytes)),
        ("as UTF-16 the other way round", utf16(&marked, u16::to_be_bytes)),
    ]
}

/// Runs a command in a shell. Returns its exit code and output.
fn run_shell(cluster: &Cluster, home: &Path, command: &str) -> (Option<i32>, String) {
    let path = format!("{}:{}", text(binary().parent().unwrap()), std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).current_dir(home).env("PATH", path);
    let output = shell.env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(",")).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    (output.status.code(), printed)
}

#[test]
fn a_file_is_read_the_same_in_every_encoding() {
    let cluster = fixture::start(1, &[]);
    let home = tempfile::tempdir().unwrap();
    for (command, content, look) in READERS {
        let mut first = None;
        for (encoding, bytes) in encodings(content) {
            if command.contains("shop.people") {
                run_shell(&cluster, home.path(), "meshstore broker declare shop.people");
            }
            let file = home.path().join("file");
            fs::write(&file, bytes).unwrap();
            let (code, printed) = run_shell(&cluster, home.path(), &command.replace("FILE", "file"));
            assert_eq!(code, Some(0), "{command} {encoding}: {printed}");
            let looked = run_shell(&cluster, home.path(), look);
            assert!(!looked.1.is_empty(), "{command} {encoding}");
            assert_eq!(*first.get_or_insert_with(|| looked.clone()), looked, "{command} {encoding}");
        }
    }
}

#[test]
fn an_error_in_a_file_is_reported_with_file_and_line() {
    let cluster = fixture::start(1, &[]);
    let home = tempfile::tempdir().unwrap();
    run_shell(
        &cluster,
        home.path(),
        "meshstore broker declare shop.orders --schema '{\"level\":\"strict\",\"fields\":{\"n\":{\"type\":\"number\"}}}'",
    );
    let many: String =
        (1..=2_500).map(|n| if n == 1_800 { "{\"n\":\"x\"}\n".into() } else { format!("{{\"n\":{n}}}\n") }).collect();
    for (command, content, parts) in [
        (
            "meshstore txn FILE",
            "change:\n- put_state:\n    key: a\n    value: 7\n",
            &["file: line 4, column 12: change[0].put_state.value", "in quotes"][..],
        ),
        (
            "meshstore mesh apply FILE",
            "mesh: {name: lab}\nnodes:\n- {name: a, prot: 7}\n",
            &["line 3, column 19: nodes[0].prot", "`port`"],
        ),
        (
            "meshstore kv import a FILE",
            "{\"key\":\"a\",\"value\":1}\n\n{\"key\":\"b\",\"valeu\":1}\n",
            &["file: line 3: unknown field `valeu`"],
        ),
        (
            "meshstore kv set-many FILE",
            "[\n{\"key\":\"a\",\"value\":1},\n{\"key\":7}]",
            &["file: line 3: must be a string, is the number 7"],
        ),
        (
            "meshstore doc insert shop.orders --lines @FILE",
            &many,
            &["file: line 1800: ", "of the first 1000 documents, 1000 were inserted"],
        ),
    ] {
        fs::write(home.path().join("file"), content).unwrap();
        let (code, printed) = run_shell(&cluster, home.path(), &command.replace("FILE", "file"));
        assert_ne!(code, Some(0), "{command}");
        assert!(parts.iter().all(|part| printed.contains(part)), "{command}: {printed}");
    }
    fs::write(home.path().join("file"), b"key: M\xfcller\n").unwrap();
    let (_, printed) = run_shell(&cluster, home.path(), "meshstore txn file");
    assert!(printed.contains("file: line 1 is not UTF-8: save the file as UTF-8"), "{printed}");
}

#[test]
fn every_command_that_reads_a_file_explains_why_it_is_unusable() {
    let cluster = fixture::start(1, &[]);
    let home = tempfile::tempdir().unwrap();
    run_shell(&cluster, home.path(), "meshstore broker declare shop.orders");
    for command in [
        "meshstore txn file",
        "meshstore mesh apply file",
        "meshstore broker apply file",
        "meshstore broker declare shop.cafes --schema @file",
        "meshstore registry push file",
        "meshstore registry check file",
        "meshstore kv import people file",
        "meshstore kv set-many file",
        "meshstore doc insert shop.orders @file",
        "meshstore doc insert shop.orders --lines - < file",
        "mkdir -p m && cp file m/0001_notes.yaml && meshstore data migrate --dir m --service notes",
    ] {
        for (content, part) in [
            ("", "is empty"),
            ("{\"value\": NaN}", "found NaN"),
            ("{\"value\":\u{a0}1}", "found a no-break space (U+00A0"),
            ("apiVersion: apps/v1\nkind: Deployment\n", "looks like a Kubernetes manifest"),
            ("dataContractSpecification: 1.2.1\nid: orders\n", "Data Contract Specification"),
            ("[cluster]\nname = \"a\"\n[[node]]\n", "`meshstore serve --config` reads it"),
        ] {
            fs::write(home.path().join("file"), content).unwrap();
            let (code, printed) = run_shell(&cluster, home.path(), command);
            assert!(code == Some(2) && printed.contains(part), "{command} of {content:?}: {code:?}, {printed}");
        }
    }
}

#[test]
fn user_input_is_preserved_or_refused_in_the_terms_of_the_cli() {
    let cluster = fixture::start(1, &[]);
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("manifest"), MANIFEST.replace("1.0.0", "1.10")).unwrap();
    for (command, part) in [
        ("meshstore broker apply manifest", "should look like 1.0.0, but is \"1.10\""),
        (
            "echo '{apiVersion: v3.1.0, kind: DataContract, id: o, status: draft, version: 1.10}' | meshstore registry push -",
            "must be three numbers, like 1.2.0 (given: 1.10)",
        ),
        (
            "meshstore kv set a 1 -n from && meshstore kv export from - | meshstore kv import into - && test ! -e ./- && echo piped",
            "1 values written\npiped",
        ),
        (r#"echo '[{"key":"a","flags":0,"value":"MQ=="}]' | meshstore kv import into -"#, "`consul kv export`"),
        (
            "meshstore log append --group g --term 1 --index 1 12345678901234567890123 && meshstore log list --group g --json",
            "\"entry\":12345678901234567890123",
        ),
        ("meshstore mesh seed lab first --address 192.0.2.1", "pass --join-key KEY, or --join open"),
        ("echo 'mesh: {name: lab, allow_join: key-required}' | meshstore mesh apply -", "set allow_join to OPEN"),
        ("meshstore state list --limit\u{a0}5", "the command line has a no-break space"),
    ] {
        let (_, printed) = run_shell(&cluster, home.path(), command);
        assert!(printed.contains(part), "{command}: {printed}");
    }
}
