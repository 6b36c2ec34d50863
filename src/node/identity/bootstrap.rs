//! Bootstrap: how a new cluster is formed from empty nodes.
//!
//! The cluster's id is needed before storage opens, since every file names it. So an empty node first serves only the `Peer`
//! service, without a Raft behind it, and the nodes agree on an id.
//!
//! The node with the lowest id in `cluster.toml` founds the cluster, the others wait to be adopted. The founder
//! proceeds only when *every* node reports that it is empty. A node that is not empty may belong to a cluster that has
//! already committed entries, without this node or with an earlier directory of it. The founder
//!
//! 1. sends `Identify` to all nodes, until all respond in one round, and all are empty;
//! 2. writes a new cluster id into its own identity;
//! 3. has every node write that id into its identity (`Adopt`), addressed to the same directory that responded;
//! 4. returns the members, with which its caller initialises Raft.
//!
//! A crash at any point leaves either nothing, or a cluster id and empty logs; then the founder repeats these steps
//! with the same id. Its identity says that it is the founder, so a node that was adopted by another cannot mistake
//! itself for the founder and initialise the cluster a second time. No step is undone: an adopted directory never
//! belongs to another cluster.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use futures_util::future::join_all;
use meshstore_api::{
    error::Fault,
    model::features,
    proto::{
        error_from_status,
        status::{at_http_address, speaks_tls},
        v1::{AdoptRequest, IdentifyRequest, IdentifyResponse, peer_client::PeerClient},
    },
};
use meshstore_platform::net::{self, ChannelOptions, Net};
use meshstore_raft::{
    network::{
        identity::{Identity, from_hex, hex},
        peers::{Client, status_text},
    },
    peer::report::Report,
    types::{Member, NodeId},
};
use tokio::{sync::watch, time::Instant};
use tonic::{Code, Status, transport::Channel};

use super::Directory;

/// Where a node of `cluster.toml` is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// `host:port` for peers.
    pub peer: String,
    /// `host:port` for clients.
    pub client: String,
}

/// What a node has to do after [`form_cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formed {
    /// Initialise Raft with these members: this node founded the cluster, and all have joined it.
    Initialise {
        /// The cluster.
        cluster: u128,
        /// All nodes, with the directories that joined.
        members: BTreeMap<NodeId, Member>,
    },
    /// Start: the directory belongs to a cluster that another node initialises, or that is initialised already.
    Adopted {
        /// The cluster.
        cluster: u128,
    },
}

/// The pause before peers are polled again, while a node waits for them to start or to respond as expected.
pub const PAUSE: Duration = Duration::from_millis(500);
/// Time limit of one `Identify` or `Adopt` call.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// The reason for waiting is logged when it changes, and again after this time.
const REPEAT_LOG_AFTER: Duration = Duration::from_secs(10);

/// Forms the cluster, joins it, or finds that this node belongs to one. The node's `Peer` service must be served
/// meanwhile, since the other nodes call this one, too. Waits for them indefinitely. May be dropped at any moment, and
/// called again.
///
/// `nodes` are all nodes of `cluster.toml`. A node that is not among them does not form the cluster, and waits to be added.
/// `empty`: whether log, vote and state are those of a new directory.
///
/// Errors: the node must not run, since its directory was wiped or replaced, the others belong to another cluster, two nodes
/// have one id, another node is too old, or the identity cannot be written.
pub async fn form_cluster(
    directory: &Directory,
    net: &Arc<dyn Net>,
    nodes: &BTreeMap<NodeId, Address>,
    empty: bool,
) -> Result<Formed, Fault> {
    let identity = directory.identity();
    let node = identity.node();
    if !empty {
        let Some(cluster) = identity.cluster() else {
            let path = directory.path().display();
            return Err(Fault::new(format!(
                "{path} has a log but belongs to no cluster: its IDENTITY file belongs to another directory"
            )));
        };
        directory.set_started()?;
        return Ok(Formed::Adopted { cluster });
    }
    let joined = identity.cluster();
    if directory.started() {
        return Err(lost_log(directory));
    }
    if let Some(cluster) = joined.filter(|_| !directory.is_founder()) {
        return Ok(Formed::Adopted { cluster });
    }
    let bootstrap = Bootstrap {
        directory,
        identity,
        node,
        nodes,
        clients: clients(net, nodes)?,
        waiting: WaitLogger::reporting(directory),
    };
    if joined.is_some() || nodes.keys().next() == Some(&node) {
        bootstrap.found_cluster(joined).await
    } else {
        bootstrap.join().await
    }
}

/// The fault of a directory that has lost its log.
pub fn lost_log(directory: &Directory) -> Fault {
    let node = directory.identity().node();
    Fault::new(format!(
        "{} has lost its log, and with it what node {node} has voted for and acknowledged; with this id it could undo \
         decisions of the cluster; {}",
        directory.path().display(),
        new_node_advice(node)
    ))
}

struct Bootstrap<'a> {
    directory: &'a Directory,
    identity: Identity,
    node: NodeId,
    nodes: &'a BTreeMap<NodeId, Address>,
    clients: BTreeMap<NodeId, Channel>,
    waiting: WaitLogger,
}

/// A node's response to `Identify`.
struct PeerIdentity {
    directory: u128,
    cluster: Option<u128>,
    empty: bool,
    /// The directory that its membership names for this node.
    recorded_directory: Option<u128>,
}

impl Bootstrap<'_> {
    /// Founds the cluster. `pending_cluster` is the id that an interrupted attempt has already stored, if any.
    async fn found_cluster(mut self, pending_cluster: Option<u128>) -> Result<Formed, Fault> {
        let mut responses = loop {
            let (responses, unreachable) = self.round().await?;
            for (node, response) in &responses {
                self.check_can_found(*node, response)?;
            }
            if unreachable.is_empty() {
                break responses;
            }
            self.waiting.log(format_args!(
                "all nodes to respond, which is needed to form the cluster; {}",
                unreachable.join("; ")
            ));
            tokio::time::sleep(PAUSE).await;
        };
        let cluster = pending_cluster.unwrap_or_else(|| self.directory.environment.clock.random());
        // After a crash from here on the same id is used, so no node can have joined a cluster that is forgotten.
        self.directory.found_cluster(cluster)?;
        for (node, response) in &responses {
            self.adopt(*node, response.directory, cluster).await?;
        }
        let own = PeerIdentity {
            directory: self.identity.directory(),
            cluster: Some(cluster),
            empty: true,
            recorded_directory: None,
        };
        responses.insert(self.node, own);
        let members = self.nodes.iter().filter_map(|(node, address)| {
            let directory = responses.get(node)?.directory;
            let peer_address = address.peer.clone();
            let client_address = address.client.clone();
            Some((*node, Member { peer_address, client_address, directory }))
        });
        let members: BTreeMap<_, _> = members.collect();
        tracing::info!(cluster = hex(cluster), nodes = ?members.keys().collect::<Vec<_>>(), "formed the cluster");
        Ok(Formed::Initialise { cluster, members })
    }

    async fn join(mut self) -> Result<Formed, Fault> {
        let founder = self.nodes.keys().next().copied().unwrap_or_default();
        let identity = self.identity.clone();
        let mut joined = std::pin::pin!(identity.joined());
        loop {
            tokio::select! {
                biased;
                cluster = &mut joined => return Ok(Formed::Adopted { cluster }),
                round = self.round() => {
                    let (responses, unreachable) = round?;
                    let mut existing_cluster = None;
                    for (node, response) in &responses {
                        self.check_not_listed(*node, response)?;
                        existing_cluster = existing_cluster.or(response.cluster.filter(|_| !response.empty));
                    }
                    match existing_cluster {
                        Some(cluster) => self.waiting.log(format_args!(
                            "cluster {}, which exists already and does not know this node, to add it", hex(cluster)
                        )),
                        None if unreachable.is_empty() => self.waiting.log(format_args!("node {founder} to form the cluster")),
                        None => self.waiting.log(format_args!("node {founder} to form the cluster; {}", unreachable.join("; "))),
                    }
                }
            }
            // If an adoption could not be persisted it was refused, and the write failure must stop this node.
            self.directory.check()?;
            tokio::select! {
                cluster = &mut joined => return Ok(Formed::Adopted { cluster }),
                () = tokio::time::sleep(PAUSE) => {}
            }
        }
    }

    /// Sends `Identify` to all other nodes. Returns their responses, and an error message for each unreachable node.
    async fn round(&mut self) -> Result<(BTreeMap<NodeId, PeerIdentity>, Vec<String>), Fault> {
        let mut responses = BTreeMap::new();
        let mut unreachable = Vec::new();
        for (node, response) in identify_all(&self.clients).await {
            match response {
                Ok(response) => {
                    let level = response.feature_level;
                    if let Some(response) = self.parse_response(node, response)? {
                        self.directory.member_levels().record(response.directory, level);
                        responses.insert(node, response);
                    }
                }
                // This node need not reach its own address. That address is probed only to detect a second process with
                // this id.
                Err(_) if node == self.node => {}
                Err(problem) => unreachable.push(format!("{} {problem}", self.describe(node))),
            }
        }
        Ok((responses, unreachable))
    }

    /// Checks that a response comes from the right node. `None`: it comes from this node itself.
    fn parse_response(&self, node: NodeId, response: IdentifyResponse) -> Result<Option<PeerIdentity>, Fault> {
        let peer_name = self.describe(node);
        if response.node_id != node {
            return Err(Fault::new(format!(
                "{peer_name} says that it is node {}: correct the addresses in cluster.toml, or that node's id",
                response.node_id
            )));
        }
        check_level(&response).map_err(|problem| Fault::new(format!("{peer_name} {problem}")))?;
        let malformed = || Fault::new(format!("{peer_name} responded with a malformed id; is it a meshstore node?"));
        let directory = from_hex(&response.directory).ok_or_else(malformed)?;
        if node == self.node {
            return match directory == self.identity.directory() {
                true => Ok(None),
                false => Err(Fault::new(format!(
                    "{peer_name} is already running with directory {}, but this process has {}: two nodes are configured with one id",
                    hex(directory),
                    hex(self.identity.directory())
                ))),
            };
        }
        if directory == self.identity.directory() {
            let text = format!("{peer_name} has a copy of this node's data directory; each node needs its own");
            return Err(Fault::new(text));
        }
        let cluster = match response.cluster.as_str() {
            "" => None,
            cluster => Some(from_hex(cluster).ok_or_else(malformed)?),
        };
        let recorded_directory = match response.members.get(&self.node) {
            Some(directory) => Some(from_hex(directory).ok_or_else(malformed)?),
            None => None,
        };
        Ok(Some(PeerIdentity { directory, cluster, empty: response.empty, recorded_directory }))
    }

    /// Checks that the peer does not list this empty node as a member: if it does, this node has lost its data.
    fn check_not_listed(&self, node: NodeId, response: &PeerIdentity) -> Result<(), Fault> {
        let own = self.identity.directory();
        match response.recorded_directory {
            Some(known) if known != own => Err(replaced_fault(self.node, known, own)),
            Some(_) => Err(Fault::new(format!(
                "{} knows this node and its data directory, but the log there is empty: it was lost, or an old copy \
                 was put back; {}",
                self.describe(node),
                new_node_advice(self.node)
            ))),
            None => Ok(()),
        }
    }

    /// Checks that this node may found a cluster with a node that sent this response.
    fn check_can_found(&self, node: NodeId, response: &PeerIdentity) -> Result<(), Fault> {
        self.check_not_listed(node, response)?;
        let peer_name = self.describe(node);
        match (response.cluster, response.empty) {
            (None, true) => Ok(()),
            // An earlier, interrupted attempt of this node has already adopted it.
            (Some(cluster), true) if Some(cluster) == self.identity.cluster() => Ok(()),
            (Some(cluster), true) => Err(Fault::new(format!(
                "{peer_name} has joined cluster {}, which has no data yet, and cannot join another; if you do not want \
                 that cluster, remove the data directories of the nodes that joined it and start again",
                hex(cluster)
            ))),
            (Some(cluster), false) => Err(Fault::new(format!(
                "{peer_name} belongs to cluster {}, which has data; node {}, the lowest in cluster.toml, is empty and will \
                 not form a second one: if its data were lost {}; if it is new, give it an id that is not the lowest",
                hex(cluster),
                self.node,
                new_node_advice(self.node)
            ))),
            (None, false) => Err(Fault::new(format!(
                "{peer_name} has data but belongs to no cluster: its data directory is damaged; replace it with an empty one"
            ))),
        }
    }

    /// Makes a node join the cluster, retrying until it is reached.
    async fn adopt(&mut self, node: NodeId, directory: u128, cluster: u128) -> Result<(), Fault> {
        let Some(channel) = self.clients.get(&node).cloned() else { return Ok(()) };
        loop {
            let introduction = self.identity.introduce(node, Some(directory));
            let mut client: Client = PeerClient::with_interceptor(channel.clone(), introduction);
            let request = AdoptRequest { cluster: hex(cluster), initialiser: self.node };
            let problem = match tokio::time::timeout(RPC_TIMEOUT, client.adopt(request)).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                    let text = format!("{} refuses to join the cluster: {}", self.describe(node), status.message());
                    return Err(Fault::new(text));
                }
                Ok(Err(status)) => format!("returned {}", status_text(&status)),
                Err(_) => "does not respond".into(),
            };
            self.waiting.log(format_args!("{} to join the cluster; it {problem}", self.describe(node)));
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn describe(&self, node: NodeId) -> String {
        let address = self.nodes.get(&node).map_or("", |address| &address.peer);
        format!("node {node} at {address}")
    }
}

/// Sends `Identify` to all nodes. Returns each one's response or error message.
pub(super) async fn identify_all(
    clients: &BTreeMap<NodeId, Channel>,
) -> Vec<(NodeId, Result<IdentifyResponse, String>)> {
    let requests = clients.iter().map(|(node, channel)| async { (*node, identify(channel.clone()).await) });
    join_all(requests).await
}

/// Sends `Identify` to a node. Returns its response or an error message.
pub async fn identify(channel: Channel) -> Result<IdentifyResponse, String> {
    identify_with_report(channel).await.map(|(response, _)| response)
}

/// As [`identify`], with the report that comes with the response.
pub(crate) async fn identify_with_report(channel: Channel) -> Result<(IdentifyResponse, Report), String> {
    match tokio::time::timeout(RPC_TIMEOUT, PeerClient::new(channel).identify(IdentifyRequest {})).await {
        Ok(Ok(response)) => {
            let report = Report::read(response.metadata());
            Ok((response.into_inner(), report))
        }
        Ok(Err(status)) => Err(describe_failure(&status)),
        Err(_) => Err("does not respond".into()),
    }
}

/// Checks that the node which sent a response is not too old to be called. Errors: why it is, worded to follow its name.
pub(crate) fn check_level(response: &IdentifyResponse) -> Result<(), String> {
    features::check_peer(&response.version, response.feature_level)
}

/// Describes a failed `Identify` for the operator, including what it reveals about the address.
fn describe_failure(status: &Status) -> String {
    let advice = "use the node's peer address, which `meshstore member list` shows (by default port 7501 of node 1)";
    match error_from_status(status) {
        error if error == at_http_address() => format!("is a node's HTTP address: {advice}"),
        error if error == speaks_tls() => {
            "speaks TLS, but this node does not: give it a [tls] section, and name only peer addresses".into()
        }
        _ if status.code() == Code::Unimplemented => {
            format!("is a node's client address, or no meshstore node: {advice}")
        }
        _ => format!("returned {}", status_text(status)),
    }
}

pub(super) fn clients(
    net: &Arc<dyn Net>,
    nodes: &BTreeMap<NodeId, Address>,
) -> Result<BTreeMap<NodeId, Channel>, Fault> {
    let channel = |(node, address): (&NodeId, &Address)| {
        let channel = net::channel(net, &address.peer, &ChannelOptions::default());
        Ok((*node, channel.map_err(|error| Fault::new(format!("node {node} in cluster.toml: {error}")))?))
    };
    nodes.iter().map(channel).collect()
}

/// Checks that this node may keep using its directory, given a member's response.
///
/// Errors: the cluster knows another directory under this id.
pub fn check_membership(directory: &Directory, response: &IdentifyResponse) -> Result<(), Fault> {
    let node = directory.identity().node();
    let own = directory.identity().directory();
    match response.members.get(&node).and_then(|known| from_hex(known)) {
        Some(known) if known != own => Err(replaced_fault(node, known, own)),
        _ => Ok(()),
    }
}

/// The fault of a directory if the cluster knows another one under this id.
fn replaced_fault(node: NodeId, known: u128, own: u128) -> Fault {
    Fault::new(format!(
        "node {node}'s data directory was wiped or replaced (the cluster knows directory {}, this one is {}): if its data is \
         elsewhere, pass that directory with --data; otherwise {}",
        hex(known),
        hex(own),
        new_node_advice(node)
    ))
}

fn new_node_advice(node: NodeId) -> String {
    format!(
        "start it as a new node, with an empty data directory and an id that the cluster has never had; add the new \
         node to the cluster, and remove node {node} from it"
    )
}

/// Logs what the node is waiting for: when that changes, and again after [`REPEAT_LOG_AFTER`].
#[derive(Default)]
pub(crate) struct WaitLogger {
    last: Option<(String, Instant)>,
    /// Where the wait is also reported, for as long as this logger exists.
    report: Option<WaitReport>,
}

struct WaitReport {
    node: NodeId,
    waiting: watch::Sender<Option<String>>,
}

impl Drop for WaitReport {
    fn drop(&mut self) {
        self.waiting.send_replace(None);
    }
}

impl WaitLogger {
    /// A logger for a wait that keeps the node from starting, so that it is also reported to probes and clients.
    pub(super) fn reporting(directory: &Directory) -> Self {
        let report = WaitReport { node: directory.identity().node(), waiting: directory.waiting.clone() };
        Self { last: None, report: Some(report) }
    }

    pub(crate) fn log(&mut self, message: fmt::Arguments<'_>) {
        let message = message.to_string();
        if let Some(WaitReport { node, waiting }) = &self.report {
            waiting.send_replace(Some(format!("node {node} is waiting for {message}")));
        }
        let now = Instant::now();
        let should_log =
            self.last.as_ref().is_none_or(|(logged, at)| *logged != message || now - *at >= REPEAT_LOG_AFTER);
        if should_log {
            tracing::info!("waiting for {message}");
            self.last = Some((message, now));
        }
    }
}

#[cfg(test)]
mod tests {
    //! Whole clusters of nodes that have nothing but their identity, on real sockets.

    use std::sync::atomic::Ordering;

    use meshstore_platform::{
        Environment,
        net::{Listener, RealNet},
    };
    use meshstore_raft::peer::{
        Adopt,
        testing::{FakeNode, FakeStanding, bind},
    };
    use tempfile::TempDir;
    use tonic::Status;

    use super::*;

    /// The addresses of nodes, whose listeners are bound and not yet served.
    struct TestNetwork {
        nodes: BTreeMap<NodeId, Address>,
        listeners: BTreeMap<NodeId, Box<dyn Listener>>,
    }

    impl TestNetwork {
        async fn new(nodes: impl IntoIterator<Item = NodeId>) -> Self {
            let mut network = Self { nodes: BTreeMap::new(), listeners: BTreeMap::new() };
            for node in nodes {
                let (listener, peer) = bind().await;
                network.nodes.insert(node, Address { peer, client: format!("client-of-{node}:1") });
                network.listeners.insert(node, listener);
            }
            network
        }

        /// Starts a node with an empty directory.
        fn start(&mut self, node: NodeId) -> Host {
            self.start_with(node, |_| {})
        }

        /// Starts a node whose directory was used before.
        fn start_with(&mut self, node: NodeId, before: impl FnOnce(&Directory)) -> Host {
            let temp_dir = tempfile::tempdir().unwrap();
            before(&Directory::open(&Environment::real(), temp_dir.path(), node).unwrap());
            let directory = Arc::new(Directory::open(&Environment::real(), temp_dir.path(), node).unwrap());
            let standing = Arc::<FakeStanding>::default();
            let listener = self.listeners.remove(&node).unwrap();
            let served = FakeNode::new(listener, directory.identity(), directory.clone(), standing.clone());
            Host { nodes: self.nodes.clone(), directory, standing, _served: served, _temp_dir: temp_dir }
        }

        fn start_all(&mut self) -> Vec<Host> {
            self.nodes.clone().into_keys().map(|node| self.start(node)).collect()
        }
    }

    struct Host {
        nodes: BTreeMap<NodeId, Address>,
        directory: Arc<Directory>,
        standing: Arc<FakeStanding>,
        _served: FakeNode,
        _temp_dir: TempDir,
    }

    impl Host {
        async fn form(&self) -> Result<Formed, Fault> {
            let net: Arc<dyn Net> = Arc::new(RealNet);
            form_cluster(&self.directory, &net, &self.nodes, self.standing_is_empty()).await
        }

        fn standing_is_empty(&self) -> bool {
            !self.standing.filled.load(Ordering::SeqCst)
        }

        async fn refusal(&self) -> String {
            self.form().await.unwrap_err().to_string()
        }

        /// This node runs in a cluster with data, and knows these members.
        fn run_in_cluster(&self, cluster: u128, members: &[(NodeId, u128)]) {
            self.directory.set_cluster(cluster).unwrap();
            self.standing.filled.store(true, Ordering::SeqCst);
            self.standing.members.lock().unwrap().extend(members.iter().copied());
        }

        fn cluster(&self) -> Option<u128> {
            self.directory.identity().cluster()
        }

        fn id(&self) -> u128 {
            self.directory.identity().directory()
        }
    }

    /// All three form; the first is the founder.
    async fn form_all(hosts: &[Host]) -> u128 {
        let formed = join_all(hosts.iter().map(Host::form)).await;
        let Formed::Initialise { cluster, members } = formed[0].clone().unwrap() else { panic!("{formed:?}") };
        for (host, formed) in hosts.iter().zip(&formed).skip(1) {
            assert_eq!(formed.clone().unwrap(), Formed::Adopted { cluster });
            assert_eq!(host.cluster(), Some(cluster));
        }
        let expected = hosts.iter().map(|host| {
            let node = host.directory.identity().node();
            let Address { peer, client } = host.nodes[&node].clone();
            (node, Member { peer_address: peer, client_address: client, directory: host.id() })
        });
        assert_eq!(members, expected.collect());
        cluster
    }

    #[tokio::test]
    async fn three_empty_nodes_form_a_cluster() {
        let hosts = TestNetwork::new([1, 2, 3]).await.start_all();
        form_all(&hosts).await;
    }

    #[tokio::test]
    async fn one_node_forms_a_cluster_at_once() {
        let hosts = TestNetwork::new([4]).await.start_all();
        form_all(&hosts).await;
    }

    #[tokio::test]
    async fn no_cluster_forms_until_every_node_has_responded() {
        let mut network = TestNetwork::new([1, 2, 3]).await;
        let mut hosts = vec![network.start(1), network.start(2)];
        // Node 3's machine is up, its process is not: it accepts two connections, and responds on neither.
        let mut unreachable = network.listeners.remove(&3).unwrap();
        {
            let first = hosts[0].form();
            let second = hosts[1].form();
            let polled = async {
                for _ in 0..2 {
                    drop(unreachable.accept().await.unwrap());
                }
            };
            tokio::select! {
                formed = first => panic!("{formed:?}"),
                formed = second => panic!("{formed:?}"),
                () = polled => {}
            }
        }
        assert!(hosts.iter().all(|host| host.cluster().is_none()));
        // The futures were dropped, as in a crash. New calls resume the bootstrap.
        network.listeners.insert(3, unreachable);
        hosts.push(network.start(3));
        form_all(&hosts).await;
    }

    #[tokio::test]
    async fn a_founder_that_crashed_resumes_with_the_same_cluster() {
        for adopted in 0..=2 {
            let mut network = TestNetwork::new([1, 2, 3]).await;
            let join = |joins: bool| {
                move |directory: &Directory| {
                    if joins {
                        directory.set_cluster(0xC).unwrap()
                    }
                }
            };
            let hosts = vec![
                network.start_with(1, |directory| directory.found_cluster(0xC).unwrap()),
                network.start_with(2, join(adopted >= 1)),
                network.start_with(3, join(adopted >= 2)),
            ];
            assert_eq!(form_all(&hosts).await, 0xC, "{adopted} had joined");
        }
    }

    #[tokio::test]
    async fn a_wiped_data_directory_is_detected_and_refused() {
        for wiped in [1, 2] {
            let mut network = TestNetwork::new([1, 2, 3]).await;
            let host = network.start(wiped);
            let other = network.start(3);
            other.run_in_cluster(0xC, &[(1, 0xDEAD), (2, 0xDEAD), (3, other.id())]);
            let refusal = host.refusal().await;
            let expected = format!(
                "node {wiped}'s data directory was wiped or replaced (the cluster knows directory \
             0000000000000000000000000000dead, this one is {}): if its data is elsewhere",
                hex(host.id())
            );
            assert!(refusal.starts_with(&expected), "{refusal}");
            assert_eq!(host.cluster(), None);
        }
    }

    #[tokio::test]
    async fn a_node_that_lost_its_log_is_refused() {
        // Its identity is still there, and says that the log once held something.
        let mut network = TestNetwork::new([1, 2]).await;
        let host = network.start_with(1, |directory| {
            directory.found_cluster(0xC).unwrap();
            directory.set_started().unwrap();
        });
        assert!(host.refusal().await.contains("has lost its log"));
        // Its identity does not say so, but the other nodes do.
        let mut network = TestNetwork::new([1, 2]).await;
        let host = network.start_with(1, |directory| directory.found_cluster(0xC).unwrap());
        let other = network.start(2);
        other.run_in_cluster(0xC, &[(1, host.id()), (2, other.id())]);
        let refusal = host.refusal().await;
        assert!(refusal.contains("the log there is empty: it was lost"), "{refusal}");
    }

    #[tokio::test]
    async fn no_second_cluster_is_founded_if_one_exists() {
        type Case = (&'static str, fn(&Host));
        let cases: [Case; 3] = [
            ("has data; node 1, the lowest in cluster.toml, is empty", |host| {
                host.run_in_cluster(0xC, &[(2, host.id())])
            }),
            ("which has no data yet, and cannot join another", |host| host.directory.set_cluster(0xC).unwrap()),
            ("has data but belongs to no cluster", |host| host.standing.filled.store(true, Ordering::SeqCst)),
        ];
        for (expected, other_state) in cases {
            // Node 3 is not there, and need not be.
            let mut network = TestNetwork::new([1, 2, 3]).await;
            let host = network.start(1);
            let other = network.start(2);
            network.listeners.clear();
            other_state(&other);
            let refusal = host.refusal().await;
            assert!(refusal.contains(expected), "{refusal}");
            assert_eq!(host.cluster(), None);
        }
    }

    #[tokio::test]
    async fn a_new_node_waits_to_be_added_to_a_cluster_that_exists() {
        let mut network = TestNetwork::new([1, 2]).await;
        let other = network.start(1);
        let host = network.start(2);
        other.run_in_cluster(0xC, &[(1, other.id())]);
        let other_node = other.directory.identity();
        let added = async {
            let client = adopter(&other_node, &host, host.id());
            adopt(client, 0xC).await.unwrap();
        };
        let (formed, ()) = tokio::join!(host.form(), added);
        assert_eq!(formed.unwrap(), Formed::Adopted { cluster: 0xC });
    }

    #[tokio::test]
    async fn mismatched_addresses_and_ids_are_detected() {
        // Node 1's file has node 3's address for node 2.
        let mut network = TestNetwork::new([1, 2, 3]).await;
        let mut host = network.start(1);
        let _third = network.start(3);
        let third = host.nodes[&3].clone();
        host.nodes.insert(2, third);
        let refusal = host.refusal().await;
        assert!(refusal.starts_with("node 2 at ") && refusal.contains("says that it is node 3"), "{refusal}");

        // Two processes are node 2, and one of them has the address.
        let mut network = TestNetwork::new([1, 2]).await;
        let _second = network.start(2);
        let (listener, _) = bind().await;
        network.listeners.insert(2, listener);
        let double = network.start(2);
        let refusal = double.refusal().await;
        assert!(refusal.contains("two nodes are configured with one id"), "{refusal}");
    }

    /// This holds even if its id is the lowest.
    #[tokio::test]
    async fn an_unlisted_node_founds_no_cluster_and_waits_to_be_added() {
        let mut host = TestNetwork::new([1]).await.start(1);
        host.nodes = TestNetwork::new([2]).await.nodes;
        let added = async { host.directory.adopt(0xC).unwrap() };
        let (formed, cluster) = tokio::join!(host.form(), added);
        assert_eq!(formed.unwrap(), Formed::Adopted { cluster });
    }

    #[tokio::test]
    async fn a_node_with_data_resumes_its_cluster_and_is_marked_as_started() {
        let mut network = TestNetwork::new([1, 2]).await;
        let host = network.start_with(1, |directory| directory.set_cluster(0xC).unwrap());
        host.standing.filled.store(true, Ordering::SeqCst);
        assert_eq!(host.form().await.unwrap(), Formed::Adopted { cluster: 0xC });
        assert!(host.directory.started());
        // A node that has joined, and got no entries yet, does the same.
        let host = network.start_with(2, |directory| directory.set_cluster(0xC).unwrap());
        assert_eq!(host.form().await.unwrap(), Formed::Adopted { cluster: 0xC });
        // A directory with data but without a cluster id is refused.
        let host = TestNetwork::new([1]).await.start(1);
        host.standing.filled.store(true, Ordering::SeqCst);
        assert!(host.refusal().await.contains("belongs to no cluster"));
    }

    fn adopter(from: &Identity, to: &Host, directory: u128) -> Client {
        let net: Arc<dyn Net> = Arc::new(RealNet);
        let node = to.directory.identity().node();
        let channel = net::channel(&net, &to.nodes[&node].peer, &ChannelOptions::default()).unwrap();
        PeerClient::with_interceptor(channel, from.introduce(node, Some(directory)))
    }

    async fn adopt(mut client: Client, cluster: u128) -> Result<(), Status> {
        client.adopt(AdoptRequest { cluster: hex(cluster), initialiser: 1 }).await.map(drop)
    }

    #[tokio::test]
    async fn a_node_joins_one_cluster_once_and_only_while_it_is_empty() {
        let mut network = TestNetwork::new([2, 3]).await;
        let host = network.start(2);
        let filled = network.start(3);
        let founder = Identity::new(1, 0xD1, None);
        // The adoption names a directory that has been replaced.
        let status = adopt(adopter(&founder, &host, 0xDD), 0xC).await.unwrap_err();
        assert!(status.message().contains("this is node 2 of no cluster"), "{status}");
        for _ in 0..2 {
            adopt(adopter(&founder, &host, host.id()), 0xC).await.unwrap();
        }
        let status = adopt(adopter(&founder, &host, host.id()), 0xE).await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert!(status.message().contains("already belongs to cluster 0000000000000000000000000000000c"), "{status}");

        filled.standing.filled.store(true, Ordering::SeqCst);
        let status = adopt(adopter(&founder, &filled, filled.id()), 0xC).await.unwrap_err();
        assert!(status.message().contains("is not empty"), "{status}");
        assert_eq!(filled.cluster(), None);
    }
}
