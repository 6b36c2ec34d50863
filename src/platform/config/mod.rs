//! `cluster.toml`, environment and flags, read once into one validated [`Config`], which is passed down by value.
//!
//! What must be equal on all nodes ([`Cluster`]: storage, Raft timing, the nodes and their addresses) is separate from
//! what differs (which node this process is, and where its data is). The file describes the whole cluster, so every
//! node gets the same file. Flags override environment variables, which override the file.
//!
//! Invariant: a `Config` from [`Config::load`] or [`Config::parse`] is valid, and needs no further check. Every error
//! is reported before a directory or socket is touched, and an error in the file is reported with its line.

mod address;
mod backup;
mod console;
mod cors;
mod encryption;
mod etcd;
mod file;
mod identities;
mod mapping;
mod memory;
pub(crate) mod syntax;
mod tls;

use std::{
    fmt,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

pub use address::Address;
pub use backup::Backup;
pub use console::{Console, Oidc};
pub use encryption::{Encryption, MasterKeySource};
pub use etcd::Etcd;
pub use identities::{ClaimRule, JwtIssuer, KeySource, RequiredClaim, TrustDomain};
pub use mapping::Mapping;
pub use memory::{MemoryShares, MemorySizing};
use meshstore_api::model::{audit::Rules, settings_file, text_file};
pub use tls::Tls;

/// The default log filter. openraft warns of every heartbeat to a node that is down; the status already reports that.
const LOG_FILTER: &str = "info,openraft=error";

/// Calls that take this long are logged as slow, unless configured otherwise.
const SLOW_CALL: Duration = Duration::from_secs(1);

/// The configuration of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The settings that are equal on all nodes.
    pub cluster: Cluster,
    /// The node that this process is: one of `cluster.nodes`, or one that was or is to be added to them.
    pub node: Node,
    /// The members to which a new node sends its join request; if empty, it sends none.
    pub join: Vec<Address>,
    /// Whether a new node is to stay a learner.
    pub learner: bool,
    /// Whether the addresses in the file override those in the Raft membership. Needed if so many nodes have changed
    /// their addresses that no leader can be elected.
    pub moved: bool,
    /// Whether this node, as the leader, deletes documents whose retention period has expired. Off for a node that
    /// serves old data.
    pub retires: bool,
    /// This node's data directory.
    pub data_dir: PathBuf,
    /// Encryption at rest; `None` if files are not encrypted.
    pub encryption: Option<Encryption>,
    /// The TLS files. If `None`, callers are not authenticated, and anyone who can reach the node has full access.
    pub tls: Option<Tls>,
    /// The origins of the web pages that may call this node, as browsers send them.
    pub origins: Vec<String>,
    /// Whether the audit trail records calls on etcd's keys.
    pub audits_etcd: bool,
    /// Settings of etcd's API.
    pub etcd: Etcd,
    /// The DNS zone in which the services of meshes are published, if they are.
    pub dns_zone: Option<String>,
    /// The memory that all calls on this node may hold, in bytes.
    pub memory_bytes: usize,
    /// Which sizes [`Config::fit_to_memory`] derives, and from which limit.
    pub memory: MemorySizing,
    /// What the console may do.
    pub console: Console,
    /// What is logged, and how.
    pub log: Log,
}

/// The settings that must be equal on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Shown in logs.
    pub name: String,
    /// The storage settings.
    pub storage: Storage,
    /// Raft's timing and log retention.
    pub raft: Raft,
    /// Limits for callers.
    pub limits: Limits,
    /// What is written to the audit trail.
    pub audit: Rules,
    /// The scheduled backups; `None` if there are none.
    pub backup: Option<Backup>,
    /// All nodes, in order of their ids; never empty.
    pub nodes: Vec<Node>,
}

/// The storage settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Storage {
    /// The engine of the index.
    pub engine: Engine,
    /// Memory for the caches of data files and index together, in bytes.
    pub cache_bytes: u64,
    /// The memtable is flushed when it holds this many bytes.
    pub flush_bytes: u64,
    /// The memtable is also flushed when its oldest write is this old.
    pub flush_after: Duration,
    /// The size of the disk reserve (a ballast file), which is released when the disk is full, in bytes.
    pub reserve_bytes: u64,
}

/// Where the index is kept: the copy of the mesh's keyspaces for reads by key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Engine {
    /// sled, on disk.
    #[default]
    Sled,
    /// A map in memory, for tests.
    Memory,
}

/// Raft's timing and log retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raft {
    /// The leader sends a heartbeat at least this often.
    pub heartbeat: Duration,
    /// Lower bound of the random part of the election timeout. A follower waits for `election_max` plus that part.
    pub election_min: Duration,
    /// Upper bound of that random part. For this long after hearing from a leader, a node votes for no other candidate.
    pub election_max: Duration,
    /// Whether the leader serves linearizable reads without contacting a quorum while no other node can have been
    /// elected. That relies on clocks that run at about the same rate.
    pub lease_reads: bool,
    /// How many flushed entries stay in the log for followers that lag. A follower that lags further gets a snapshot.
    pub keep_entries: u64,
    /// Upper bound on the bytes of log that `keep_entries` retains. A start reads the whole log.
    pub keep_bytes: u64,
    /// Size of a log segment file, in bytes. The next segment is always prepared in advance, so the log takes at least
    /// two on disk.
    pub segment_bytes: u64,
    /// The replicas compare their states at every log index divisible by this.
    pub check_entries: u64,
}

/// Limits for callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Max concurrent calls per principal on each node.
    pub calls_per_principal: usize,
    /// The size of the recent changes that a node keeps in memory for watchers, in bytes.
    pub watch_bytes: usize,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its id, from 1; never reused for another data directory.
    pub id: u64,
    /// Where it listens for clients.
    pub client: Address,
    /// Where it listens for the other nodes.
    pub peer: Address,
    /// Where it serves health checks, metrics and the console.
    pub http: Address,
    /// The node's data directory, if the file sets one.
    pub data_dir: Option<PathBuf>,
}

/// What is logged, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// A level (`info`), or directives (`info,meshstore=debug`).
    pub filter: String,
    /// One JSON object per line instead of text.
    pub json: bool,
    /// Calls that take this long or longer are logged.
    pub slow_call: Duration,
}

/// The values of flags and environment variables; `None` if unset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// The id of this node. Not needed if the file has only one node.
    pub node: Option<u64>,
    /// The data directory.
    pub data_dir: Option<PathBuf>,
    /// Overrides the engine in the file.
    pub engine: Option<Engine>,
    /// Whether to listen in plain text on addresses that other machines can reach.
    pub insecure: bool,
    /// The log filter. The default is `info`, with only errors from openraft.
    pub log_filter: Option<String>,
    /// Whether to log JSON.
    pub log_json: bool,
    /// Calls that take at least this long are logged as slow; one second by default.
    pub slow_call: Option<Duration>,
    /// The peer addresses of members, to which a new node sends its join request.
    pub join: Vec<String>,
    /// Whether the joining node is to stay a learner.
    pub learner: bool,
    /// Whether all nodes have moved to the addresses in the file, although the log has other addresses.
    pub moved: bool,
    /// The peer address of a node that is not in the file.
    pub peer: Option<String>,
    /// The client address of a node that is not in the file.
    pub client: Option<String>,
    /// The address for health checks and metrics of a node that is not in the file.
    pub http: Option<String>,
}

/// Why a configuration cannot be used: one sentence, with file and line if they are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    file: Option<PathBuf>,
    line: Option<usize>,
    rule: String,
}

impl Config {
    /// Reads the file and merges it with the flags.
    ///
    /// Errors: as for [`parse`](Self::parse).
    pub fn load(path: &Path, flags: &Flags) -> Result<Self, Invalid> {
        Self::parse(&read_text(path)?, path, flags)
    }

    /// The addresses at which this node is called with TLS, and for which its certificate must therefore be valid.
    pub fn tls_addresses(&self) -> Vec<Address> {
        let Some(tls) = &self.tls else { return Vec::new() };
        let node = &self.node;
        [Some(&node.client), Some(&node.peer), tls.http.then_some(&node.http)].into_iter().flatten().cloned().collect()
    }

    /// Merges the text of a file with the flags. `path` is for messages, and relative data directories in
    /// the file are relative to its directory.
    ///
    /// Errors: the first rule that is broken, with file and line.
    pub fn parse(text: &str, path: &Path, flags: &Flags) -> Result<Self, Invalid> {
        let file = file::read(text, path)?;
        let mut cluster = file.cluster;
        let node = select_node(&cluster.nodes, path, flags)?;
        let join = join_addresses(flags)?;
        let tls = file.tls.map(|tls| tls.for_node(node.id));
        if !flags.insecure {
            file::require_loopback(text, path, &node, tls.as_ref(), &file.address_spans)?;
        }
        let Some(data_dir) = flags.data_dir.clone().or_else(|| node.data_dir.clone()) else {
            let rule = format!(
                "node {} has no data directory: pass --data DIR, set MESHSTORE_DATA, or put data_dir under its [[node]] in {}",
                node.id,
                path.display()
            );
            return Err(Invalid::without_location(rule));
        };
        if data_dir.as_os_str().is_empty() {
            return Err(Invalid::without_location("the data directory must not be an empty path"));
        }
        let encryption = file.encryption.map(|encryption| encryption.for_node(node.id));
        if let Some(Encryption { keys: keys @ MasterKeySource::File(key_file), .. }) = &encryption
            && key_file.starts_with(&data_dir)
        {
            let rule = format!("{keys} is inside the data directory, where it protects nothing: keep it elsewhere");
            return Err(Invalid::at(path, None, rule));
        }
        if let Some(engine) = flags.engine {
            cluster.storage.engine = engine;
        }
        let slow_call = flags.slow_call.unwrap_or(SLOW_CALL);
        let filter = flags.log_filter.clone().unwrap_or_else(|| LOG_FILTER.into());
        if let Err(error) = tracing_subscriber::EnvFilter::builder().parse(&filter) {
            return Err(Invalid::without_location(format!(
                "--log-level {filter}: {error}; try info, or info,meshstore=debug"
            )));
        }
        Ok(Self {
            cluster,
            node,
            join,
            learner: flags.learner,
            moved: flags.moved,
            origins: file.origins,
            console: file.console,
            audits_etcd: file.audits_etcd,
            etcd: file.etcd,
            dns_zone: file.dns_zone,
            memory_bytes: file.memory_bytes,
            memory: file.memory,
            retires: true,
            encryption,
            data_dir,
            tls,
            log: Log { filter, json: flags.log_json, slow_call },
        })
    }
}

impl Cluster {
    /// Reads the cluster's part of the file, for programs that are not one of its nodes.
    ///
    /// Errors: the first rule that is broken, with file and line.
    pub fn load(path: &Path) -> Result<Self, Invalid> {
        Self::parse(&read_text(path)?, path)
    }

    /// Parses the cluster's part from the text of a file. `path` is as for [`Config::parse`].
    pub fn parse(text: &str, path: &Path) -> Result<Self, Invalid> {
        Ok(file::read(text, path)?.cluster)
    }
}

fn read_text(path: &Path) -> Result<String, Invalid> {
    let unreadable = |reason: &dyn fmt::Display| {
        Invalid::without_location(format!("cannot read the configuration {}: {reason}", path.display()))
    };
    let bytes = std::fs::File::open(path).and_then(settings_file::read).map_err(|error| unreadable(&error))?;
    text_file::text(bytes).map_err(|reason| unreadable(&reason))
}

/// Selects the node that this process runs: one listed in the file, or one whose addresses are given by flags.
fn select_node(nodes: &[Node], path: &Path, flags: &Flags) -> Result<Node, Invalid> {
    let address_flags = [("--peer", &flags.peer), ("--client", &flags.client), ("--http", &flags.http)];
    let provided_flags: Vec<&str> =
        address_flags.iter().filter(|(_, address)| address.is_some()).map(|(name, _)| *name).collect();
    let is_listed = |id: u64| nodes.iter().any(|node| node.id == id);
    let id = match flags.node {
        Some(id) if !provided_flags.is_empty() && !is_listed(id) => id,
        id => {
            let node = listed_node(nodes, path, id)?;
            return match provided_flags.first() {
                None => Ok(node),
                Some(name) => Err(Invalid::without_location(format!(
                    "{name}: the addresses of node {} are in {}; change them there",
                    node.id,
                    path.display()
                ))),
            };
        }
    };
    let address = |(name, text): (&str, &Option<String>)| {
        let Some(text) = text else {
            return Err(Invalid::without_location(format!(
                "node {id} is not in {}, so it needs --peer, --client and --http; {name} is missing",
                path.display()
            )));
        };
        let address: Address = text.parse().map_err(|rule| Invalid::without_location(format!("{name}: {rule}")))?;
        let has_address = |node: &&Node| [&node.peer, &node.client, &node.http].contains(&&address);
        match nodes.iter().find(has_address) {
            Some(Node { id: other, .. }) => Err(Invalid::without_location(format!(
                "{name} {address} is an address of node {other} in {}: choose another, or take node {other} out of the file if \
                 it is gone",
                path.display()
            ))),
            None => Ok(address),
        }
    };
    let [peer, client, http] = address_flags.map(address);
    let peer = peer?;
    let client = client?;
    let http = http?;
    if id == 0 {
        return Err(Invalid::without_location("--node 0: a node id must be at least 1"));
    }
    if peer == client || peer == http || client == http {
        return Err(Invalid::without_location("--peer, --client and --http must be three different addresses"));
    }
    Ok(Node { id, client, peer, http, data_dir: None })
}

/// The members to which a join request is sent. Errors: an invalid address; conflicting flags.
fn join_addresses(flags: &Flags) -> Result<Vec<Address>, Invalid> {
    if flags.learner && flags.join.is_empty() {
        return Err(Invalid::without_location("--learner needs --join: it is for a node that joins a cluster"));
    }
    let parse = |text: &String| text.parse().map_err(|rule| Invalid::without_location(format!("--join: {rule}")));
    flags.join.iter().map(parse).collect()
}

fn listed_node(nodes: &[Node], path: &Path, id: Option<u64>) -> Result<Node, Invalid> {
    let ids = nodes.iter().map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ");
    match (id, nodes) {
        (None, [only]) => Ok(only.clone()),
        (None, _) => Err(Invalid::without_location(format!(
            "name the node with --node, as one of {ids} ({} has several)",
            path.display()
        ))),
        (Some(id), _) => nodes.iter().find(|node| node.id == id).cloned().ok_or_else(|| {
            Invalid::without_location(format!(
                "--node {id}: {} has no such node, only {ids}; to start another node, pass --peer, --client and --http",
                path.display()
            ))
        }),
    }
}

impl FromStr for Engine {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match name {
            "sled" => Ok(Self::Sled),
            "memory" => Ok(Self::Memory),
            other => Err(format!("unknown engine \"{other}\"; use \"sled\" or \"memory\"")),
        }
    }
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sled => "sled",
            Self::Memory => "memory",
        })
    }
}

impl Invalid {
    fn without_location(rule: impl Into<String>) -> Self {
        Self { file: None, line: None, rule: rule.into() }
    }

    fn at(file: &Path, line: Option<usize>, rule: impl Into<String>) -> Self {
        Self { file: Some(file.into()), line, rule: rule.into() }
    }

    /// The line of the file that is wrong, from 1; `None` if the error is not tied to one line.
    pub fn line(&self) -> Option<usize> {
        self.line
    }

    /// The rule that is broken, without file and line.
    pub fn rule(&self) -> &str {
        &self.rule
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.file, self.line) {
            (Some(file), Some(line)) => write!(f, "{}:{line}: {}", file.display(), self.rule),
            (Some(file), None) => write!(f, "{}: {}", file.display(), self.rule),
            (None, _) => f.write_str(&self.rule),
        }
    }
}

impl std::error::Error for Invalid {}
