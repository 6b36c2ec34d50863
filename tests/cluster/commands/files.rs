//! Files with users' data are private, and a file that an option names by mistake is neither overwritten nor read whole.

use std::fs;

use meshstore_test_support::processes::{Cluster, Settings};

use super::pipes::shell;

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_can_read_files_with_data() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let script = "
        umask 022; mkdir backups restored
        { m kv set a 1; m message store --id m --from a --to b text; m message get m --output message
          m kv export default values; m audit export audit; m backup create file; m backup create backups
          m backup restore file --config $TOML --data restored; } >/dev/null 2>&1
        find . -type f ! -perm 600";
    assert_eq!(shell(&cluster, home.path(), script), (0, String::new()));
    let node = format!("find '{}' -type f ! -perm 600", cluster.nodes[0].data.display());
    assert_eq!(shell(&cluster, home.path(), &node), (0, String::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_named_by_mistake_is_left_alone() {
    let cluster = Cluster::start(1, Settings::default()).await;
    let home = tempfile::tempdir().unwrap();
    let run = |script: &str| shell(&cluster, home.path(), script);
    fs::write(home.path().join("notes"), "mine").unwrap();
    assert_eq!(run("m kv set a 1; m message store --id m --from a --to b text").0, 0);
    for command in
        ["message get m --output", "kv export default", "audit export", "backup create", "encryption new-key"]
    {
        assert_ne!(run(&format!("m {command} notes")).0, 0, "{command}");
        assert_eq!(fs::read_to_string(home.path().join("notes")).unwrap(), "mine", "{command}");
    }
    fs::File::create(home.path().join("large")).unwrap().set_len(64 << 20).unwrap();
    for command in [
        "status --ca large",
        "status --ca notes --token-file large",
        "status --ca notes --cert large --key notes",
        "config check large",
        "serve --config large",
        "backup inspect notes --identity large",
        "txn large",
    ] {
        let (code, printed) = run(&format!("m {command}"));
        assert!(code != 0 && printed.contains("has more than"), "{command}: {printed}");
    }
}
