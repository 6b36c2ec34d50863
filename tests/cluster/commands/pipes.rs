//! `-` as a file name means a pipe, and never creates a file or a directory.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use meshstore_test_support::processes::{Cluster, Settings, binary};

use crate::cluster::{backups::restore::key, security::tls::Secured};

/// Runs a shell script in a directory, with `m` as an alias for the CLI. Returns its exit code and all its output.
pub fn shell(cluster: &Cluster, home: &Path, script: &str) -> (i32, String) {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("exec 2>&1; m() {{ \"$0\" \"$@\"; }}; {script}")]).arg(binary());
    command.env("MESHSTORE_ENDPOINTS", cluster.endpoints().join(",")).env("TOML", &cluster.nodes[0].toml);
    let output = command.current_dir(home).stdin(Stdio::null()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(!home.join("-").exists(), "{script}: {printed}");
    (output.status.code().unwrap(), printed)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dash_is_a_pipe_or_is_refused() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("public"), key(&home.path().join("private"))).unwrap();
    for (script, code, part) in [
        ("m message store --id m --from a --to b content >/dev/null; m message get m --output -", 0, "content"),
        ("m broker declare a.b; m doc insert a.b '{}'; m audit export -", 0, "\"operation\":"),
        ("m backup create - | m backup verify - --restore", 0, "standard input: intact, and test-restored"),
        (
            "m backup create - --recipient $(cat public) >sealed; cat sealed | m backup inspect - --identity private",
            0,
            "intact",
        ),
        ("m backup verify sealed --identity - <private", 0, "sealed: intact"),
        ("m backup create - | m backup restore - --config $TOML --data new", 0, "from standard input"),
        ("m backup create - | m backup extract - --collection a.b --diff", 0, "1 are the same"),
        ("m backup create - | m backup verify /dev/stdin", 0, "/dev/stdin: intact"),
        ("echo nonsense | m backup verify -", 1, "standard input"),
        ("m backup create - | head -c 300 | m backup verify -", 1, "standard input is damaged"),
        ("m backup verify -", 1, "standard input is empty"),
        ("m backup create - --json", 2, "leave out --json"),
        ("cat $TOML | m config check -", 0, "standard input is valid for node 1"),
        ("cat $TOML | m security init tls --config -; ls tls", 0, "node-1.crt"),
        ("m serve --config - <$TOML", 2, "name a file"),
        ("m backup verify - --identity -", 2, "only one argument can be a pipe"),
        ("m state put a - --ca=-", 2, "only one argument can be a pipe"),
        ("m init -", 2, "DIR cannot be a pipe"),
        ("m manual -", 2, "DIR cannot be a pipe"),
        ("m security init - --node 1=localhost", 2, "DIR cannot be a pipe"),
        ("m backup list -", 2, "LOCATION cannot be a pipe"),
        ("m backup restore sealed --data -", 2, "--data cannot be a pipe"),
        ("echo dash | m state put - -; m state get - --raw", 0, "dash"),
    ] {
        let output = shell(&cluster, home.path(), script);
        assert!(output.0 == code && output.1.contains(part), "{script}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_into_a_pipe_that_is_closed_early_fails() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(binary());
    let output = command
        .args(["backup", "create", "-", "--endpoints", &cluster.nodes[0].client])
        .stdout(writer)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("before the backup was complete"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_may_come_from_a_pipe() {
    let secured = Secured::start(1).await;
    for script in [
        "cat admin.token | m state put a b --ca ca.crt --token-file -",
        "cat admin.key | m state put a b --ca ca.crt --cert admin.crt --key -",
        // This command creates several clients.
        "cat ca.crt | m bench fill --records 1 --ca - --token-file admin.token",
        "cat admin.token | m bench fill --records 1 --ca ca.crt --token-file /dev/stdin",
    ] {
        let output = shell(&secured.cluster, &secured.tls, script);
        assert_eq!(output.0, 0, "{script}: {output:?}");
    }
}
