//! `meshstore dev`, through the command line and through the fixture of the Rust client.

mod check;
mod clocks;
mod example;
mod faults;
mod lifecycle;
mod thin_links;

use std::{
    fs,
    process::{Command, Output},
};

use meshstore::testing::Cluster;
use meshstore_test_support::processes::{binary, run};
use serde_json::Value;
use tempfile::TempDir;

fn start(options: &[&str]) -> Cluster {
    Cluster::start_binary(binary(), options)
}

fn status(cluster: &Cluster) -> Value {
    serde_json::from_str(&cluster.run(["status", "--json"])).unwrap()
}

/// The output of `meshstore status`. Unlike the supervisor's status, it includes the alarms.
fn node_status(cluster: &Cluster) -> String {
    run(&["--endpoints", &cluster.endpoints().join(","), "status"]).1
}

/// A working directory, and a private temporary directory, so that no other test's cluster is discovered.
struct Shell {
    home: TempDir,
    temporary: TempDir,
}

impl Shell {
    fn new() -> Self {
        Self { home: tempfile::tempdir().unwrap(), temporary: tempfile::tempdir().unwrap() }
    }

    fn command(&self, line: &str) -> Command {
        let path = format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-ec", line]).current_dir(&self.home).env_clear();
        shell.env("PATH", path).env("TMPDIR", self.temporary.path()).env("PROJECT", env!("CARGO_MANIFEST_DIR"));
        shell
    }

    /// Runs a command line that must exit with this code. Returns standard output, followed by standard error.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        let Output { status, stdout, stderr } = self.command(line).output().unwrap();
        let output = String::from_utf8([stdout, stderr].concat()).unwrap();
        assert_eq!(status.code(), Some(code), "{line}\n{output}");
        output
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, text: &str) {
        let output = self.run(line, code);
        assert!(output.contains(text), "{line}\n{output}");
    }

    fn temporary_files(&self) -> usize {
        fs::read_dir(&self.temporary).unwrap().count()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self
            .command(r#"for cluster in "$TMPDIR"/*; do meshstore dev stop --cluster "$cluster" || true; done"#)
            .output();
    }
}
