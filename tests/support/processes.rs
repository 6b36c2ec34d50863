//! Clusters of real processes: each node is a `meshstore serve` with its own data directory and ports.
//!
//! The binary is `MESHSTORE_BINARY`, or the one that cargo built for the tests. Each node logs to a file; if the test fails, its
//! end is printed. The processes are killed when their cluster is dropped. Tests do not sleep for fixed times: [`until`] polls a
//! condition, and fails the test after a long timeout.

use std::{
    fs::{
        File, {self},
    },
    io::Write,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    time::Duration,
};

use meshstore::{Client, client::Status};
use meshstore_dev::Process;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout},
};

use crate::ports::{addresses, listed};

/// Includes openraft's warnings, which contain the responses of peers.
const LOG_LEVEL: &str = "info,openraft=warn";
/// Timeout of [`until`].
const LIMIT: Duration = Duration::from_secs(60);
/// Number of bytes of each log that are printed when a test fails.
const LOG_TAIL_BYTES: usize = 6_000;

/// Polls until `poll` returns a value. Fails the test after [`LIMIT`], and says what it waited for.
pub async fn until<T>(description: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    let limit = Instant::now() + LIMIT;
    loop {
        if let Some(value) = poll().await {
            return value;
        }
        assert!(Instant::now() < limit, "waited {LIMIT:?} in vain for: {description}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Additional lines for the test's `cluster.toml`.
#[derive(Clone, Copy, Default)]
pub struct Settings {
    /// Lines of `[storage]`.
    pub storage: &'static str,
    /// Lines of `[raft]`.
    pub raft: &'static str,
}

/// Flushes the memtable as often as possible.
pub const EAGER: Settings = Settings { storage: "flush_mib = 1\nflush_after_s = 1\n", raft: "" };

/// A cluster. Its processes are killed when it is dropped.
pub struct Cluster {
    pub nodes: Vec<Node>,
    _directory: TempDir,
}

/// A node of the cluster. Its process may be running or not.
pub struct Node {
    pub id: u64,
    pub client: String,
    pub peer: String,
    pub http: String,
    /// Its data directory.
    pub data: PathBuf,
    /// Its `cluster.toml`.
    pub toml: PathBuf,
    /// Limit of open files; `None` for the limit of the test.
    pub open_files: Option<u32>,
    /// The binary that the node runs.
    pub binary: PathBuf,
    /// Value for `--log-level`.
    pub log_level: &'static str,
    /// Flags in addition to those for its id and addresses.
    pub flags: &'static [&'static str],
    /// Additional environment variables.
    pub environment: Vec<(&'static str, &'static str)>,
    /// Addresses for `--join`, for a node that is not in `cluster.toml`.
    pub join: Vec<String>,
    /// Whether the node is in `cluster.toml`.
    listed: bool,
    log: PathBuf,
    /// Offset in the log at which the current run begins.
    began: usize,
    process: Option<Process>,
}

impl Cluster {
    /// Prepares a cluster of `count` nodes, without starting them. Unless the settings say otherwise, its log segments are as small
    /// as those of `meshstore dev`: a new node fills two of them with zeros.
    pub fn new(count: u64, settings: Settings) -> Self {
        let segments = if settings.raft.contains("segment_mib") { "" } else { "segment_mib = 4\n" };
        Self::configure(count, settings.storage, &[segments, settings.raft].concat())
    }

    /// Like [`new`](Self::new), with the segments of a node in production.
    pub fn with_default_segments(count: u64, settings: Settings) -> Self {
        Self::configure(count, settings.storage, settings.raft)
    }

    fn configure(count: u64, storage: &str, raft: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let toml = directory.path().join("cluster.toml");
        let mut text = format!(
            "[cluster]\nname = \"test\"\n[storage]\nengine = \"sled\"\n{storage}[raft]\nheartbeat_ms = 100\n{raft}"
        );
        let mut nodes = Vec::new();
        for id in 1..=count {
            let node = Node::new(id, directory.path());
            text += &listed(id, [&node.client, &node.peer, &node.http]);
            nodes.push(Node { listed: true, ..node });
        }
        fs::write(&toml, text).unwrap();
        Self { nodes, _directory: directory }
    }

    /// Starts a cluster, and waits until all its nodes are ready.
    pub async fn start(count: u64, settings: Settings) -> Self {
        let mut cluster = Self::new(count, settings);
        cluster.start_all().await;
        cluster
    }

    /// Starts the nodes that are not running, and waits until all are ready.
    pub async fn start_all(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.process.is_none()) {
            node.start();
        }
        for node in &mut self.nodes {
            node.ready().await;
        }
    }

    /// Kills all nodes at the same time with SIGKILL.
    pub fn kill_all(&mut self) {
        for node in &mut self.nodes {
            node.signal(Signal::KILL);
        }
        for node in &mut self.nodes {
            node.kill();
        }
    }

    /// Stops all nodes at the same time with SIGTERM. All must exit successfully.
    pub async fn terminate_all(&mut self) {
        for node in &mut self.nodes {
            node.signal(Signal::TERM);
        }
        for node in &mut self.nodes {
            assert!(node.exit().await.success(), "node {} stopped with an error", node.id);
        }
    }

    /// Prepares another node, which is not in `cluster.toml`. When it is started, it joins the cluster by the current addresses
    /// of the others.
    pub fn prepare_node(&mut self, id: u64) -> &mut Node {
        let join = self.nodes.iter().map(|node| node.peer.clone()).collect();
        self.nodes.push(Node { join, ..Node::new(id, self._directory.path()) });
        self.node(id)
    }

    /// Waits until the leader reports a node as a voter.
    pub async fn voter(&self, id: u64) {
        let client = self.client();
        until(&format!("node {id} to be a voter"), async || {
            let members = client.cluster().members().await.ok()?.members;
            members.into_iter().filter_map(|status| status.member).find(|member| member.node_id == id && member.voter)
        })
        .await;
    }

    /// Takes a node that was removed from the cluster out of this list. Its process must have stopped by itself, and must refuse
    /// to start again.
    pub async fn retired(&mut self, id: u64) -> Node {
        let at = self.nodes.iter().position(|node| node.id == id).unwrap();
        let mut node = self.nodes.remove(at);
        if node.process.is_some() {
            assert_eq!(node.exit().await.code(), Some(2), "{}", node.log());
        }
        let message = node.refusal(2).await;
        assert!(message.contains(&format!("node {id} was removed from cluster ")), "{message}");
        node
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }

    pub fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    /// A new client of the whole cluster, with its own session.
    pub fn client(&self) -> Client {
        Client::builder().endpoints(self.endpoints()).deadline(Duration::from_secs(40)).connect_lazy().unwrap()
    }

    /// Waits for a leader that a majority follows, and returns its id.
    pub async fn leader(&self) -> u64 {
        until("a leader that a majority follows", async || {
            let mut statuses = Vec::new();
            for node in
                self.nodes.iter().filter(|node| node.process.as_ref().is_some_and(|process| !process.is_paused()))
            {
                statuses.extend(node.status(false).await);
            }
            // Followers that were restarted may still name an earlier leader.
            let leader = statuses.iter().find(|status| status.role == "leader")?;
            let follows = |status: &&Status| (status.leader_id, status.term) == (leader.node_id, leader.term);
            let followers = statuses.iter().filter(follows).count();
            (followers > self.nodes.len() / 2).then_some(leader.node_id)
        })
        .await
    }

    /// The id of a follower.
    pub async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        self.nodes.iter().map(|node| node.id).find(|id| *id != leader).unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
        if std::thread::panicking() {
            for node in &self.nodes {
                let text = node.whole_log();
                let from = text.len().saturating_sub(LOG_TAIL_BYTES);
                let from = (from..).find(|at| text.is_char_boundary(*at)).unwrap_or(0);
                eprintln!("== the end of the log of node {} ==\n{}", node.id, &text[from..]);
            }
        }
    }
}

impl Node {
    /// Prepares a node with a data directory in `home` and free ports, without adding it to `cluster.toml`.
    fn new(id: u64, home: &Path) -> Self {
        let [client, peer, http] = addresses();
        Self {
            id,
            client,
            peer,
            http,
            data: home.join(format!("node-{id}")),
            toml: home.join("cluster.toml"),
            open_files: None,
            binary: binary(),
            log_level: LOG_LEVEL,
            flags: &[],
            environment: Vec::new(),
            join: Vec::new(),
            listed: false,
            log: home.join(format!("node-{id}.log")),
            began: 0,
            process: None,
        }
    }

    /// Starts the process, without waiting until it is ready.
    pub fn start(&mut self) {
        assert!(self.process.is_none(), "node {} runs already", self.id);
        self.began = self.whole_log().len();
        let log = File::options().create(true).append(true).open(&self.log).unwrap();
        let mut command = match self.open_files {
            None => Command::new(&self.binary),
            Some(files) => {
                let mut shell = Command::new("sh");
                shell.args(["-c", "ulimit -n $0; exec \"$@\"", &files.to_string()]).arg(&self.binary);
                shell
            }
        };
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("MESHSTORE_")) {
            command.env_remove(name);
        }
        command
            .args(["serve", "--log-level", self.log_level, "--node", &self.id.to_string(), "--config"])
            .arg(&self.toml)
            .arg("--data")
            .arg(&self.data)
            .args(self.flags)
            .envs(self.environment.iter().copied());
        if !self.listed {
            command.args(["--client", &self.client, "--peer", &self.peer, "--http", &self.http]);
        }
        if !self.join.is_empty() {
            command.args(["--join", &self.join.join(",")]);
        }
        command.stdout(Stdio::null()).stderr(log);
        self.process = Some(Process::spawn(command).unwrap());
    }

    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the node runs").id()
    }

    pub fn signal(&mut self, signal: Signal) {
        self.process.as_mut().expect("the node runs").signal(signal);
    }

    /// Sends SIGHUP, on which it reloads its certificates and tokens.
    pub fn reload(&self) {
        kill_process(Pid::from_raw(self.process_id().cast_signed()).unwrap(), Signal::HUP).unwrap();
    }

    /// Kills the process with SIGKILL, if it is running.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Stops the process with SIGTERM, and returns its exit status.
    pub async fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.exit().await
    }

    /// Pauses the process with SIGSTOP. Its connections stay open.
    pub fn pause(&mut self) {
        self.signal(Signal::STOP);
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
    }

    /// Waits until the process has ended, and returns its exit status.
    pub async fn exit(&mut self) -> ExitStatus {
        let process = self.process.as_mut().unwrap();
        let status = until("the end of a process", async || process.exit_status()).await;
        self.process = None;
        status
    }

    /// Waits until the node is ready, which includes that it knows a leader.
    pub async fn ready(&mut self) {
        let id = self.id;
        let http = self.http.clone();
        until(&format!("node {id} to be ready"), async || {
            let ended = self.process.as_mut().unwrap().exit_status();
            assert!(ended.is_none(), "node {id} has ended: {}", self.log());
            http_get(&http, "/readyz").await.filter(|(code, _)| *code == 200).map(drop)
        })
        .await;
    }

    /// Starts the process, which must refuse to run, with this exit code. Returns its error message.
    pub async fn refusal(&mut self, code: i32) -> String {
        self.start();
        let status = self.exit().await;
        let log = self.log();
        assert_eq!(status.code(), Some(code), "{log}");
        let message = log.lines().rev().find_map(|line| line.strip_prefix("error: "));
        message.unwrap_or_else(|| panic!("no error was said: {log}")).to_owned()
    }

    fn whole_log(&self) -> String {
        fs::read(&self.log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// The file in which it saves the feature levels of the other members.
    pub fn member_levels(&self) -> PathBuf {
        self.data.join("MEMBER_LEVELS")
    }

    /// The log since the last start.
    pub fn log(&self) -> String {
        self.whole_log()[self.began..].to_owned()
    }

    /// A client that calls only this node.
    pub fn pinned(&self) -> Client {
        let client = Client::builder().endpoints([&self.client]).deadline(Duration::from_secs(20));
        client.connect_lazy().unwrap().pin(&self.client).unwrap()
    }

    /// The status of the node; `None` if it does not respond.
    pub async fn status(&self, with_hash: bool) -> Option<Status> {
        self.pinned().with_deadline(Duration::from_secs(2)).cluster().status(with_hash).await.ok()
    }

    /// Waits until it has verified all of its storage.
    pub async fn verified(&self) {
        let verified = async || self.status(false).await.filter(|status| status.verifying_percent.is_none());
        until("the verification of the storage", verified).await;
    }

    /// Waits until everything that the node has applied so far is flushed.
    pub async fn flushed(&self) {
        let applied = self.status(false).await.unwrap().applied_index;
        until("a flush", async || self.metric("flushed_index").await.filter(|flushed| *flushed >= applied)).await;
    }

    /// A value of `/metrics`.
    pub async fn metric(&self, name: &str) -> Option<u64> {
        let (_, text) = http_get(&self.http, "/metrics").await?;
        text.lines().find_map(|line| line.strip_prefix("meshstore_")?.strip_prefix(name)?.trim().parse().ok())
    }
}

/// Makes an HTTP request. Returns the status code and the body, or `None` without a response in time.
pub async fn http_get(address: &str, path: &str) -> Option<(u16, String)> {
    http(address, &format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")).await
}

/// Like [`http_get`], for a POST.
pub async fn http_post(address: &str, path: &str, body: &str) -> Option<(u16, String)> {
    http(address, &format!("POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await
}

async fn http(address: &str, request: &str) -> Option<(u16, String)> {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await.ok()?;
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    };
    timeout(Duration::from_secs(2), exchange).await.ok().flatten()
}

/// The binary named by `MESHSTORE_BINARY`, or else the one that cargo built for the tests.
pub fn binary() -> PathBuf {
    std::env::var_os("MESHSTORE_BINARY").map_or_else(|| crate::profile_directory().join("meshstore"), Into::into)
}

/// Runs the `meshstore` CLI. Returns the exit code, standard output and standard error.
pub fn run(arguments: &[&str]) -> (i32, String, String) {
    let output = Command::new(binary()).args(arguments).stdin(Stdio::null()).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

/// Runs the CLI with `--json`, and returns its output. It must succeed.
pub fn json(arguments: &[&str]) -> Value {
    let (code, out, error) = run(&[arguments, &["--json"]].concat());
    assert_eq!(code, 0, "{out}{error}");
    serde_json::from_str(&out).unwrap()
}

/// A path as an argument.
pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The path and the bytes of each file in a directory, except the file `reserve`, which only reserves disk space.
pub fn contents(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    let mut open = vec![directory.to_owned()];
    while let Some(next) = open.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else if !path.ends_with("reserve") {
                let bytes = fs::read(&path).unwrap();
                found.push((path, bytes));
            }
        }
    }
    found.sort();
    found
}

/// Asserts that a directory did not change. The failure names the first file that differs.
pub fn assert_unchanged(before: &[(PathBuf, Vec<u8>)], directory: &Path) {
    let after = contents(directory);
    let names = |files: &[(PathBuf, Vec<u8>)]| files.iter().map(|(path, _)| path.clone()).collect::<Vec<_>>();
    assert_eq!(names(before), names(&after), "files came or went");
    for ((path, before), (_, after)) in before.iter().zip(&after) {
        assert!(before == after, "{} was changed", path.display());
    }
}

/// Copies a directory recursively.
pub fn copy(from: &Path, to: &Path) {
    for (path, bytes) in contents(from) {
        let target = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        File::create(target).unwrap().write_all(&bytes).unwrap();
    }
}
