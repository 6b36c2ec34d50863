//! A cluster of real processes. Optionally, each node has a network namespace and a volume of its own.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use meshstore::{Client, client::Status};
use meshstore_test_support::ports::addresses;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::time::Instant;

use super::{
    network::Network,
    node::Node,
    volume::{FileSystem, Volume},
};

/// Anything that takes longer counts as a failure.
pub const LIMIT: Duration = Duration::from_secs(60);

/// Prefix of the clusters' directories; the process id follows.
pub const DIRECTORY: &str = "meshstore-chaos-";

/// Repeats `poll` until it returns a value, or `limit` elapses.
pub async fn within<T>(limit: Duration, mut poll: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    let end = Instant::now() + limit;
    loop {
        if let Some(value) = poll().await {
            return Some(value);
        }
        if Instant::now() > end {
            return None;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// How a cluster is set up.
#[derive(Clone, Debug)]
pub struct Settings {
    pub nodes: u64,
    /// Gives each node a network namespace, with a switch between them.
    pub network: bool,
    /// Gives each node a volume.
    pub volumes: Option<FileSystem>,
    pub volume_mib: u64,
    /// Starts the nodes as `meshstore dev` does, with in-process fault injection.
    pub inner_faults: bool,
    /// Additional lines for the sections `[storage]` and `[raft]`.
    pub storage: &'static str,
    pub raft: &'static str,
    /// Retains only a short log and few recent changes, so that memory and disk usage level off quickly.
    pub retains_little: bool,
    pub seed: u64,
}

impl Settings {
    /// Plain processes, which need no root. They flush often.
    pub fn plain(nodes: u64) -> Self {
        let storage = "flush_mib = 1\nflush_after_s = 2\nreserve_mib = 16\n";
        let raft = "keep_entries = 2000\n";
        Self {
            nodes,
            network: false,
            volumes: None,
            volume_mib: 1_024,
            inner_faults: false,
            storage,
            raft,
            retains_little: false,
            seed: 0,
        }
    }
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub network: Option<Network>,
    /// How long a node may take to become ready.
    pub ready_limit: Duration,
    /// The highest node id ever used.
    youngest: u64,
    /// The beginning of every configuration, before the list of nodes.
    common: String,
    /// Holds all files of the cluster.
    _directory: TempDir,
}

impl Cluster {
    /// Prepares a cluster without starting it. The nodes write their logs to `logs`.
    pub fn new(settings: &Settings, logs: &Path) -> Self {
        let prefix = format!("{DIRECTORY}{}-", std::process::id());
        let directory = tempfile::Builder::new().prefix(&prefix).tempdir().unwrap();
        let network = settings.network.then(|| Network::create(settings.nodes as usize, settings.seed));
        let toml = directory.path().join("cluster.toml");
        let mut text = format!(
            "[cluster]\nname = \"chaos\"\n[storage]\nengine = \"sled\"\n{}[raft]\n{}",
            settings.storage, settings.raft
        );
        if settings.retains_little {
            text += "keep_mib = 4\nsegment_mib = 2\n[limits]\nwatch_mib = 2\n";
        }
        let common = text.clone();
        let mut nodes = Vec::new();
        for id in 1..=settings.nodes {
            let addresses = match &network {
                Some(network) => [7_401, 7_402, 7_403].map(|port| format!("{}:{port}", network.address(id as usize))),
                None => addresses(),
            };
            let volume = settings
                .volumes
                .map(|kind| Volume::create(directory.path(), &format!("node-{id}"), kind, settings.volume_mib));
            let data = match &volume {
                Some(volume) => volume.path().join("data"),
                None => directory.path().join(format!("node-{id}")),
            };
            let log = logs.join(format!("node-{id}.log"));
            let mut node = Node::new(id, addresses, toml.clone(), data, log);
            text += &node.listed();
            node.volume = volume;
            node.enter = network.as_ref().map(|network| network.enter(id as usize)).unwrap_or_default();
            node.faults = settings.inner_faults.then(Default::default);
            nodes.push(node);
        }
        fs::write(&toml, text).unwrap();
        Self { nodes, network, ready_limit: LIMIT, youngest: settings.nodes, common, _directory: directory }
    }

    /// Starts a cluster and waits until it is ready.
    pub async fn start(settings: &Settings, logs: &Path) -> Self {
        let mut cluster = Self::new(settings, logs);
        cluster.start_all().await.unwrap_or_else(|error| panic!("{error}"));
        cluster
    }

    /// Starts the nodes that are not running, and waits until all are ready.
    pub async fn start_all(&mut self) -> Result<(), String> {
        for node in self.nodes.iter_mut().filter(|node| !node.runs()) {
            node.start();
        }
        self.ready().await
    }

    /// Waits until all nodes are ready.
    pub async fn ready(&mut self) -> Result<(), String> {
        for node in &mut self.nodes {
            let ready = within(self.ready_limit, async || match node.has_ended() {
                true => Some(false),
                false => node.is_ready().await.then_some(true),
            });
            match ready.await {
                Some(true) => {}
                Some(false) => return Err(format!("node {} ended while it started: {}", node.id, node.last_error())),
                None => return Err(format!("node {} is not ready after {:?}", node.id, self.ready_limit)),
            }
        }
        Ok(())
    }

    /// Sends SIGKILL to these nodes at once.
    pub fn kill(&mut self, ids: &[u64]) {
        for node in self.nodes.iter_mut().filter(|node| ids.contains(&node.id)) {
            node.signal(Signal::KILL);
        }
        for node in self.nodes.iter_mut().filter(|node| ids.contains(&node.id)) {
            node.kill();
        }
    }

    /// Cuts the power of these nodes: unsynced data is lost. The nodes stay down.
    pub fn cut_power(&mut self, ids: &[u64], frozen: bool) -> Result<(), String> {
        for node in self.nodes.iter_mut().filter(|node| ids.contains(&node.id)) {
            // Freezing the nodes first keeps them from responding between the individual power cuts.
            if frozen {
                node.signal(Signal::STOP);
            }
        }
        for node in self.nodes.iter().filter(|node| ids.contains(&node.id)) {
            node.volume.as_ref().ok_or("it has no volume")?.cut()?;
        }
        self.kill(ids);
        for node in self.nodes.iter_mut().filter(|node| ids.contains(&node.id)) {
            node.volume.as_mut().ok_or("it has no volume")?.remount();
        }
        Ok(())
    }

    /// Prepares a node with a copy of another's directory; the original must not be running. The copy has addresses of
    /// its own, which only its own configuration contains.
    pub fn copy_of(&self, id: u64) -> Node {
        let others: String = self.nodes.iter().filter(|node| node.id != id).map(Node::listed).collect();
        let original = self.nodes.iter().find(|node| node.id == id).unwrap();
        let addresses = match &self.network {
            Some(network) => {
                let address = network.address(original.slot as usize);
                [7_411, 7_412, 7_413].map(|port| format!("{address}:{port}"))
            }
            None => addresses(),
        };
        // The copy does not go on the node's own volume, which may be full.
        let [toml, data, log] = ["copy.toml", "copy", "copy.log"].map(|name| original.toml.with_file_name(name));
        let mut created = Node::new(id, addresses, toml, data, log);
        created.binary = original.binary.clone();
        created.enter = original.enter.clone();
        copy(&original.data, &created.data);
        fs::write(&created.toml, format!("{}{others}{}", self.common, created.listed())).unwrap();
        created
    }

    /// Replaces a removed node by a new one with a new id, which has no data yet and will join. Returns that id.
    pub fn renew(&mut self, id: u64) -> u64 {
        self.youngest += 1;
        let common = self.common.clone();
        let new = self.youngest;
        let join = self.nodes.iter().filter(|node| node.id != id);
        let join = join.map(|node| node.peer.clone()).collect();
        let node = self.node(id);
        node.kill();
        // A node that was removed before it began to join has no directory.
        if node.data.exists() {
            fs::remove_dir_all(&node.data).unwrap();
        }
        (node.id, node.join) = (new, join);
        // `cluster.toml` lists only the founding members, so the new node needs its own file.
        node.toml = node.toml.with_file_name(format!("node-{new}.toml"));
        fs::write(&node.toml, format!("{common}{}", node.listed())).unwrap();
        new
    }

    pub fn ids(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    pub fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }

    /// A client of the whole cluster, with a session of its own.
    pub fn client(&self, deadline: Duration) -> Client {
        Client::builder().endpoints(self.endpoints()).deadline(deadline).connect_lazy().unwrap()
    }

    /// The leader with the highest term, if any node claims to be leader.
    pub async fn leader(&self) -> Option<u64> {
        let mut leader: Option<(u64, u64)> = None;
        for node in self.nodes.iter().filter(|node| node.serves()) {
            if let Some(status) = node.status(false).await
                && status.role == "leader"
            {
                leader = leader.max(Some((status.term, node.id)));
            }
        }
        leader.map(|(_, id)| id)
    }

    /// Waits until all nodes have applied the whole log, and compares their states by hash.
    pub async fn settle(&self) -> Result<Vec<Status>, String> {
        meshstore_check::run::compare_replicas(&self.endpoints()).await
    }

    /// Lines in the nodes' logs that no fault can explain.
    pub fn complaints(&self) -> Vec<String> {
        let mut found = Vec::new();
        for node in &self.nodes {
            for line in node.whole_log().lines() {
                // sled panics on a damaged index. The node catches that and rebuilds the index.
                let caught = line.contains("/sled-");
                if (line.contains("panicked at") && !caught) || line.contains("internal invariant broken") {
                    found.push(format!("node {}: {line}", node.id));
                }
            }
        }
        found
    }
}

/// Copies a directory with everything in it.
pub fn copy(from: &Path, to: &Path) {
    meshstore_test_support::processes::copy(from, to);
}

/// Creates an empty directory for the results of a run.
pub fn fresh(path: PathBuf) -> PathBuf {
    let _ = fs::remove_dir_all(&path);
    fs::create_dir_all(&path).unwrap();
    path
}
