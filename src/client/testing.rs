//! A cluster of real nodes for your tests, with faults: a fixture around `meshstore dev`.
//!
//! The documentation for users is that of `meshstore::testing`, in `src/lib.rs`.

use std::{
    env,
    ffi::{OsStr, OsString},
    fmt::Display,
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use serde::{Deserialize, de::DeserializeOwned};

use crate::{Builder, Client, Tls};

/// A running cluster. It ends when this is dropped or the process dies. If the test panics, it prints its timeline.
#[derive(Debug)]
pub struct Cluster {
    binary: OsString,
    directory: PathBuf,
    supervisor: Child,
}

/// Faults are injected by a schedule until this is dropped, which heals the cluster.
#[derive(Debug)]
#[must_use = "the faults end when this is dropped"]
pub struct Chaos<'a>(&'a Cluster);

#[derive(Deserialize)]
struct Status {
    directory: PathBuf,
    endpoints: Vec<String>,
    environment: Credentials,
}

#[derive(Deserialize)]
struct Credentials {
    #[serde(rename = "MESHSTORE_CA")]
    ca: Option<PathBuf>,
    #[serde(rename = "MESHSTORE_TOKEN_FILE")]
    token: Option<PathBuf>,
}

#[derive(Deserialize)]
struct OneNode {
    nodes: [u64; 1],
}

impl Cluster {
    /// Starts this many nodes, and waits until they are ready.
    #[track_caller]
    pub fn start(nodes: u8) -> Self {
        Self::start_with(["--nodes", &nodes.to_string()])
    }

    /// Starts a cluster with options of `meshstore dev`, such as `["--tls", "--load", "mesh.yaml"]`.
    #[track_caller]
    pub fn start_with(options: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        Self::start_binary(
            env::var_os("MESHSTORE_BINARY").filter(|path| !path.is_empty()).unwrap_or("meshstore".into()),
            options,
        )
    }

    /// Like [`start_with`](Self::start_with), with the binary at this path.
    #[track_caller]
    pub fn start_binary(binary: impl Into<OsString>, options: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        let binary = binary.into();
        let mut command = Command::new(&binary);
        command.args(["dev", "--json", "--until-stdin"]).args(options);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut supervisor =
            or_panic(spawned.map_err(|error| {
                format!("cannot run {}: {error}; install it, or set MESHSTORE_BINARY", binary.display())
            }));
        let Some(Ok(line)) = supervisor.stdout.take().and_then(|stdout| BufReader::new(stdout).lines().next()) else {
            panic!("meshstore dev: {}", message(&or_panic(supervisor.wait_with_output()).stderr));
        };
        let Status { directory, .. } = or_panic(serde_json::from_str(&line));
        Self { binary, directory, supervisor }
    }

    /// The directory with the nodes' data and logs.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The client addresses of the nodes, in the order of their ids.
    #[track_caller]
    pub fn endpoints(&self) -> Vec<String> {
        self.run_json::<Status>("status").endpoints
    }

    /// A client builder for this cluster. With `--tls`, the client authenticates as the administrator.
    #[track_caller]
    pub fn builder(&self) -> Builder {
        let Status { endpoints, environment, .. } = self.run_json("status");
        let builder = Client::builder().endpoints(endpoints);
        let Credentials { ca: Some(ca), token: Some(token) } = environment else { return builder };
        builder.tls(Tls::from_file(ca)).token_file(token)
    }

    /// A new client. Call it inside a tokio runtime.
    #[track_caller]
    pub fn client(&self) -> Client {
        or_panic(self.builder().connect_lazy())
    }

    /// Waits for a leader that has a majority, and returns its id.
    #[track_caller]
    pub fn leader(&self) -> u64 {
        let OneNode { nodes: [id] } = self.run_json("leader");
        id
    }

    /// Cuts nodes, or `"clients"`, off from all other nodes. Also takes the shapes `"halves"`, `"bridge"` and `"ring"`.
    #[track_caller]
    pub fn partition(&self, nodes: impl Display) {
        self.run(["partition", &nodes.to_string()]);
    }

    /// Cuts two groups off from each other. Either may be `"clients"`.
    #[track_caller]
    pub fn partition_between(&self, one: impl Display, other: impl Display) {
        self.run(["partition", &one.to_string(), &other.to_string()]);
    }

    /// Nothing that `from` sends reaches `to`. Either may be `"clients"`.
    #[track_caller]
    pub fn partition_one_way(&self, from: impl Display, to: impl Display) {
        self.run(["partition", "--one-way", &from.to_string(), &to.to_string()]);
    }

    /// Kills nodes with SIGKILL.
    #[track_caller]
    pub fn kill(&self, nodes: impl Display) {
        self.run(["kill", &nodes.to_string()]);
    }

    /// Freezes nodes with SIGSTOP.
    #[track_caller]
    pub fn pause(&self, nodes: impl Display) {
        self.run(["pause", &nodes.to_string()]);
    }

    /// Resumes paused nodes.
    #[track_caller]
    pub fn resume(&self, nodes: impl Display) {
        self.run(["resume", &nodes.to_string()]);
    }

    /// Restarts nodes one by one. Running nodes are stopped first.
    #[track_caller]
    pub fn restart(&self, nodes: impl Display) {
        self.run(["restart", &nodes.to_string()]);
    }

    /// Delays all traffic to and from nodes.
    #[track_caller]
    pub fn delay(&self, nodes: impl Display, by: Duration) {
        self.run(["delay", &nodes.to_string(), &time(by)]);
    }

    /// Sets the wall clock of nodes ahead, or back if `by_ms` is negative.
    #[track_caller]
    pub fn skew(&self, nodes: impl Display, by_ms: i64) {
        self.run(["skew", &nodes.to_string(), &format!("{by_ms}ms")]);
    }

    /// Adds latency to each disk sync on nodes.
    #[track_caller]
    pub fn slow_disk(&self, nodes: impl Display, by: Duration) {
        self.run(["slow-disk", &nodes.to_string(), &time(by)]);
    }

    /// Simulates a full disk on nodes.
    #[track_caller]
    pub fn fill_disk(&self, nodes: impl Display) {
        self.run(["fill-disk", &nodes.to_string()]);
    }

    /// Delays the applying of committed writes on nodes by up to `by`.
    #[track_caller]
    pub fn lag(&self, nodes: impl Display, by: Duration) {
        self.run(["lag", &nodes.to_string(), &time(by)]);
    }

    /// Makes nodes execute writes, and drop this percentage of responses.
    #[track_caller]
    pub fn drop_answers(&self, nodes: impl Display, percent: u8) {
        self.run(["drop-answers", &nodes.to_string(), "--percent", &percent.to_string()]);
    }

    /// Adds a voter, and returns its id.
    #[track_caller]
    pub fn add(&self) -> u64 {
        let OneNode { nodes: [id] } = self.run_json("add");
        id
    }

    /// Removes a node permanently.
    #[track_caller]
    pub fn remove(&self, node: impl Display) {
        self.run(["remove", &node.to_string()]);
    }

    /// Ends all faults, starts the nodes that are down, and waits until all are ready.
    #[track_caller]
    pub fn heal(&self) {
        self.run(["heal"]);
    }

    /// Injects faults on a schedule derived from `seed`, until the returned guard is dropped.
    #[track_caller]
    pub fn chaos(&self, seed: u64) -> Chaos<'_> {
        self.run(["chaos", "--seed", &seed.to_string()]);
        Chaos(self)
    }

    /// Runs any command of `meshstore dev` on this cluster, such as `["timeline"]`, and returns its output.
    #[track_caller]
    pub fn run<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> String {
        or_panic(self.try_run(words))
    }

    fn try_run<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Result<String, String> {
        let output =
            Command::new(&self.binary).args(["dev", "--cluster"]).arg(&self.directory).args(arguments).output();
        let output = output.map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(message(&output.stderr))
        }
    }

    #[track_caller]
    fn run_json<T: DeserializeOwned>(&self, command: &str) -> T {
        or_panic(serde_json::from_str(&self.run([command, "--json"])))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(Ok(timeline)) = thread::panicking().then(|| self.try_run(["timeline"])) {
            eprintln!("The timeline of the cluster:\n{timeline}");
        }
        // Both calls fail only if the supervisor has already exited.
        let _ = self.supervisor.stdin.take().map(|mut input| input.write_all(b"\n"));
        let _ = self.supervisor.wait();
    }
}

impl Drop for Chaos<'_> {
    fn drop(&mut self) {
        let healed = self.0.try_run(["heal"]);
        if !thread::panicking() {
            or_panic(healed);
        }
    }
}

#[track_caller]
fn or_panic<T>(result: Result<T, impl Display>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("meshstore dev: {error}"),
    }
}

fn time(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

/// The message of a failed command, in JSON or as text.
fn message(stderr: &[u8]) -> String {
    let json: serde_json::Value = serde_json::from_slice(stderr).unwrap_or_default();
    let text = String::from_utf8_lossy(stderr);
    json.pointer("/error/message")
        .and_then(|message| message.as_str())
        .unwrap_or(text.trim().trim_start_matches("error: "))
        .to_owned()
}
