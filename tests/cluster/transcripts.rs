//! Runs every command that the tutorials, `tests/transcripts/*.md` and `docs/guides/http.md` show, on a new cluster for each page,
//! and compares the output with the page.
//!
//! In a `console` block, a line that begins with `$ ` is given to a shell (`> ` continues it). The lines after it are the
//! expected output of stdout and stderr, and `(exit code N)` if it fails. Values that differ from run to run are replaced by
//! words in capitals. Comments control the cluster: `<!-- nodes: 3 -->` sets the number of nodes, `<!-- stop -->` stops them,
//! `<!-- backups -->` gives them a backup location, and `<!-- scripts/cluster -->` or `<!-- meshstore dev -->` leaves
//! starting them to the page. Each command has a new shell; with `<!-- one shell -->` it inherits the variables of the last.
//!
//! After changing the output of a command, run the test with `MESHSTORE_NEW_TRANSCRIPTS=1` to update the pages, and review the
//! diff.

use std::{
    collections::BTreeSet,
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use meshstore_test_support::{
    has_program,
    processes::{Cluster, Settings, binary},
    profile_directory, skip,
};
use regex::Regex;

use crate::cli::reference::Help;

/// Patterns for values that differ from run to run, and the words that replace them.
const DIFFERENT: [(&str, &str); 33] = [
    (r"\bkey [0-9a-f]{16}\b", "key ID"),
    (r"--key-id [0-9a-f]{16}\b", "--key-id ID"),
    (r"\b\d{8}T\d{6}\.\d{3}Z-r\d+-[0-9a-f]{8}\b", "NAME"),
    (r"\b[0-9a-f]{64}\b", "SHA256"),
    (r"\b[0-9a-f]{32}\b", "HEX"),
    (r"\b(mesh|node|region|route)_[0-9A-HJKMNP-TV-Z]{26}\b", "${1}_ULID"),
    (r"\b01[0-9A-HJKMNP-TV-Z]{24}\b", "ULID"),
    (r"\b\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z| UTC)?", "TIME"),
    (r"\b\d{4}-\d\d-\d\d\b", "DATE"),
    (r#"("[a-z_]+_at_ms"|"[a-z_]*timestamp_ms"):\s*\d+"#, "$1:MS"),
    (r"(holds it since TIME, with lease) \d+", "$1 ID"),
    (r"--lease \d+ --fence (\S+):\d+", "--lease ID --fence $1:N"),
    (r"127\.0\.0\.1:\d+", "HOST:PORT"),
    (r#"("?revision"?:?) (\d+)"#, "$1 N"),
    (r#"("[a-z_]*revision"):\d+"#, "$1:N"),
    (r#"("[a-zA-Z]*[rR]evision"):"\d+""#, r#"$1:"N""#),
    (r#"("[a-z]+AtMs"):"\d+""#, r#"$1:"MS""#),
    (r"\b\d+ MiB", "N MiB"),
    (r"\b\d+ ms left", "MS ms left"),
    (r#"("remaining_ms"):\d+"#, "$1:MS"),
    (r"\btoken \d+", "token N"),
    (r"(claim +[\w-]+):\d+", "$1:TOKEN"),
    (r"(?m)(oldest +)[\d.]+[mn]?s$", "${1}AGE"),
    (r"(\d  {9,})[\d.]+[mn]?s  +", "${1}AGE     "),
    (r" at \d{13}:", " at MS:"),
    (r"after \d+ ms", "after N ms"),
    (r"at offset \d+", "at offset N"),
    (r"holds \d+ to \d+", "holds N to N"),
    (r"entry \d+\.\d+", "entry TERM.INDEX"),
    (r"up to \d+\.\d+", "up to TERM.INDEX"),
    (r"cursor [0-9A-Za-z_-]{20,}", "cursor CURSOR"),
    (r#""record":"\d+\.\d+\.\d+""#, r#""record":"PLACE""#),
    (r"\d+ operations sealed by \d+ seals, \d+ not", "N operations sealed by N seals, N not"),
];

/// How long a command may take, in the notation of `timeout`.
const COMMAND_TIMEOUT: &str = "3m";
/// The exit code of `timeout` when the command took longer.
const TIMED_OUT: i32 = 124;

/// Has a shell read the exported variables of the last one, and save its own.
const KEEP_VARIABLES: &str = "[ ! -f .variables ] || . ./.variables; trap 'export -p > .variables' EXIT";

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn transcripts() -> Vec<PathBuf> {
    let mut found: Vec<_> =
        fs::read_dir(in_repository("tests/transcripts")).unwrap().map(|entry| entry.unwrap().path()).collect();
    found.sort();
    if has_program("curl") {
        found.push(in_repository("docs/guides/http.md"));
    }
    found
}

/// One run of a page, with its cluster.
struct Run {
    cluster: Cluster,
    /// The command that stops the nodes, if the page starts them itself.
    stop: Option<&'static str>,
    home: tempfile::TempDir,
    /// What each shell runs before its command.
    prelude: &'static str,
    different: Vec<(Regex, &'static str)>,
}

impl Run {
    async fn start(text: &str) -> Self {
        let nodes = text.split_once("<!-- nodes: ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        let backup_config = "[backup]\nplace = \"kept\"\ntrial_every = 0\n";
        let raft = if text.contains("<!-- backups -->") { backup_config } else { "" };
        let mut cluster = Cluster::new(nodes.unwrap_or(1), Settings { storage: "", raft });
        let home = tempfile::tempdir().unwrap();
        for directory in ["scripts", "examples"].into_iter().filter(|name| text.contains(&format!(" {name}/"))) {
            symlink(in_repository(directory), home.path().join(directory)).unwrap();
        }
        let stop = if text.contains("<!-- scripts/cluster -->") {
            Some("scripts/cluster down")
        } else if text.contains("<!-- meshstore dev -->") {
            Some("meshstore dev stop")
        } else {
            cluster.start_all().await;
            None
        };
        let different = DIFFERENT.iter().map(|(pattern, word)| (Regex::new(pattern).unwrap(), *word)).collect();
        let prelude = if text.contains("<!-- one shell -->") { KEEP_VARIABLES } else { "" };
        Self { cluster, stop, home, prelude, different }
    }

    /// Puts the Python package where the page's commands import it from.
    fn install_python_package(&self, native_module: &Path) {
        let package = self.home.path().join("meshstore");
        fs::create_dir(&package).unwrap();
        symlink(native_module, package.join("_native.abi3.so")).unwrap();
        for file in fs::read_dir(in_repository("clients/python/meshstore")).unwrap().map(Result::unwrap) {
            if file.path().extension().is_some_and(|extension| extension == "py") {
                symlink(file.path(), package.join(file.file_name())).unwrap();
            }
        }
    }

    /// Runs a command in a shell. Returns its output, and the exit code if it fails.
    fn run_shell(&self, command: &str) -> String {
        let path = format!("{}:{}", binary().parent().unwrap().display(), env::var("PATH").unwrap_or_default());
        let mut shell = Command::new("timeout");
        shell.args([COMMAND_TIMEOUT, "sh"]);
        shell
            .args(["-c", &format!("exec 2>&1\n{}\n{command}", self.prelude)])
            .current_dir(self.home.path())
            .stdin(Stdio::null());
        shell.env("PATH", path).env("MESHSTORE_ENDPOINTS", self.cluster.endpoints().join(","));
        shell.env("NODE", &self.cluster.endpoints()[0]).env("no_proxy", "*").env("MESHSTORE_BINARY", binary());
        shell.env("PYTHONPATH", self.home.path()).env("PYTHONDONTWRITEBYTECODE", "1");
        shell.env("MESHSTORE_CLUSTER_TOML", &self.cluster.nodes[0].toml);
        shell.env("MESHSTORE_CLUSTER_DIR", self.home.path().join(".cluster"));
        // With this `TMPDIR`, `meshstore dev` finds only the page's own cluster.
        shell.env("TMPDIR", self.home.path()).env_remove("MESHSTORE_DEV_CLUSTER");
        for node in &self.cluster.nodes {
            shell.env(format!("DATA_{}", node.id), &node.data).env(format!("PEER_{}", node.id), &node.peer);
        }
        let output = shell.output().unwrap();
        assert!(output.status.code() != Some(TIMED_OUT), "{command} did not end:\n{}", self.run_shell("tail *.log"));
        let mut printed = String::from_utf8_lossy(&output.stdout).trim_end().to_owned();
        for node in &self.cluster.nodes {
            printed = printed.replace(node.data.to_str().unwrap(), &format!("DATA_{}", node.id));
        }
        printed = printed.replace(self.home.path().to_str().unwrap(), "HOME");
        for (pattern, word) in &self.different {
            printed = pattern.replace_all(&printed, *word).into_owned();
        }
        if self.stop.is_some() {
            // Any node may win an election.
            printed = Regex::new(r"leader: node \d").unwrap().replace_all(&printed, "leader: node N").into_owned();
        }
        let lines: Vec<&str> = printed.lines().map(str::trim_end).collect();
        printed = lines.join("\n");
        if !printed.is_empty() {
            printed.push('\n');
        }
        match output.status.code() {
            Some(0) => printed,
            code => format!("{printed}(exit code {})\n", code.unwrap_or(-1)),
        }
    }

    /// Runs all commands of a page, and returns the page with the actual output.
    async fn write(&mut self, text: &str) -> String {
        let mut now = String::new();
        let mut lines = text.lines().peekable();
        let mut inside = false;
        while let Some(line) = lines.next() {
            let command = line.strip_prefix("$ ").filter(|_| inside).map(str::to_owned);
            now.push_str(line);
            now.push('\n');
            match line {
                "```console" => inside = true,
                "```" => inside = false,
                "<!-- stop -->" => self.cluster.terminate_all().await,
                _ => {}
            }
            let Some(mut command) = command else { continue };
            while let Some(more) = lines.next_if(|line| line.starts_with("> ") || *line == ">") {
                command.push('\n');
                command.push_str(more.strip_prefix("> ").unwrap_or_default());
                now.push_str(more);
                now.push('\n');
            }
            now.push_str(&self.run_shell(&command));
            while lines.next_if(|line| !line.starts_with("$ ") && *line != "```").is_some() {}
        }
        now
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if let Some(stop) = self.stop {
            self.run_shell(&format!("kill -9 $(cat *.pid); {stop}"));
        }
    }
}

async fn check_page(path: &Path) {
    let text = fs::read_to_string(path).unwrap();
    assert!(text.contains("```console\n$ "), "{} has no command to run", path.display());
    let native_module = profile_directory().join("libmeshstore_python.so");
    let uses_python = text.contains(" python3 examples/");
    if uses_python && !native_module.exists() {
        return skip("the Python module is not built: cargo build --profile checked -p meshstore-python");
    }
    if uses_python && !has_program("python3") {
        return;
    }
    let mut run = Run::start(&text).await;
    if uses_python {
        run.install_python_package(&native_module);
    }
    let actual = run.write(&text).await;
    if env::var_os("MESHSTORE_NEW_TRANSCRIPTS").is_some() {
        skip("MESHSTORE_NEW_TRANSCRIPTS rewrites the pages, and compares nothing");
        return fs::write(path, actual).unwrap();
    }
    for (number, (actual, expected)) in actual.lines().zip(text.lines()).enumerate() {
        assert_eq!(actual, expected, "{}:{}: the output (left) differs from the page", path.display(), number + 1);
    }
    assert_eq!(actual, text, "{}", path.display());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_output_matches_the_transcripts() {
    for path in transcripts() {
        check_page(&path).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quick_start_works() {
    check_page(&in_repository("docs/start/tutorial.md")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tutorial_that_secures_it_works() {
    check_page(&in_repository("docs/start/secure.md")).await;
}

#[test]
fn every_command_is_in_a_transcript() {
    let mut missing: BTreeSet<String> = Help::of("").leaves().into_iter().map(|help| help.path).collect();
    assert!(missing.len() > 40, "{missing:?}");
    for path in transcripts() {
        let text = fs::read_to_string(&path).unwrap();
        missing.retain(|command| !text.contains(&format!("meshstore {command}")));
    }
    assert!(missing.is_empty(), "no transcript in tests/transcripts shows: {missing:?}");
}
