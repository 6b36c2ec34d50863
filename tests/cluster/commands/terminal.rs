//! Stored names cannot control the terminal, or the shell into which a suggested command is pasted.

use meshstore_test_support::processes::{Cluster, Settings};

use super::pipes::shell;

/// Sets `$name` to a text that would clear the screen twice.
const NAME: &str = "name='a\u{1b}[2J\u{9b}2J'";

/// A script that runs the CLI with these arguments on a pseudo-terminal.
#[cfg(target_os = "linux")]
pub fn on_terminal(arguments: &str) -> String {
    format!("script -qec \"$0 {arguments}\" /dev/null")
}

fn assert_escaped(script: &str, printed: &str) {
    assert!(printed.contains("[2J") && !printed.contains(['\u{1b}', '\u{9b}']), "{script}: {printed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn text_and_errors_have_no_control_characters() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    for script in [
        r#"m mesh seed "$name" "$name" --address 10.0.0.1 --join open"#,
        r#"m mesh region add "$name" --type bare-metal; m mesh region list"#,
        "m mesh list",
        "m mesh history",
        r#"m mesh show "$name""#,
        r#"m mesh status "$name""#,
        r#"m mesh converged "$name" --within 100ms"#,
        r#"m txn "$name""#,
    ] {
        assert_escaped(script, &shell(&cluster, home.path(), &format!("{NAME}; {script}")).1);
    }
    let (_, usage_error) = shell(&cluster, home.path(), &format!(r#"{NAME}; m state get key "$name""#));
    assert!(!usage_error.contains(['\u{1b}', '\u{9b}']), "{usage_error:?}");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn output_for_programs_is_escaped_only_on_a_terminal() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let run = |script: &str| shell(&cluster, home.path(), script).1;
    run(&format!(r#"{NAME}; m state put "$name" 1; m state put raw "$name""#));
    for arguments in ["state list --keys", "state list --json", "state list --csv", "state get raw --raw"] {
        assert_escaped(arguments, &run(&on_terminal(arguments)));
        assert!(run(&format!("m {arguments}")).contains('\u{9b}'), "{arguments}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suggested_command_has_the_name_as_one_word() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let script = r#"
        suggested=$(m policy why-denied service/a read "state:it's \$(exit); *" | sed -n 's/^to allow it: //p')
        meshstore() { printf %s "$5"; }
        eval "$suggested""#;
    assert_eq!(shell(&cluster, home.path(), script).1, "state:it's $(exit); *");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pulled_contract_keeps_its_text() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let contract = "{apiVersion: v3.1.0, kind: DataContract, id: c, version: 1.0.0, status: draft, name: 'a\u{202b}b'}";
    std::fs::write(home.path().join("contract"), contract).unwrap();
    let script = "m registry push contract >/dev/null; m registry pull c | m registry push - --json";
    let (code, printed) = shell(&cluster, home.path(), script);
    assert!(code == 0 && printed.contains(r#""changed":false"#), "{printed}");
}
