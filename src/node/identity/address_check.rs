//! Checks that this node runs at its recorded address: distinguishes a node that has moved from a clone of its data
//! directory.
//!
//! A data directory may appear at another address because the machine was replaced, a volume was mounted on another
//! machine, or `cluster.toml` was changed. Or it is a copy, and the original still runs. Only one of the two may take
//! part, since otherwise the node could vote twice in a term. So a node that is started at another address than the
//! recorded one does not stand for election, and nobody dials it, until this is settled:
//!
//! 1. It probes the recorded address. If another process responds with the same data directory, this one is the copy,
//!    and stops. If its own process responds, the address is translated (NAT), and it continues.
//! 2. If nobody responds there for a while the node has moved, and asks a member to record its new address
//!    (`members::moved`). If the original comes back later, at its old address, the original is treated as the copy.
//! 3. A node that is the only voter needs no approval. With an even number of voters the node may stand for election,
//!    too: a majority that includes it contains at least half of the voters besides it, so the remaining voters cannot
//!    form a majority, even with a copy of this node.
//!
//! A node at its recorded address starts without contacting any peer. If it then hears from no leader, it asks the
//! members whether another process has taken over its identity in the meantime.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::PoisonError,
    time::Duration,
};

use meshstore_api::{
    error::Fault,
    proto::v1::{JoinRequest, JoinResponse, peer_client::PeerClient},
};
use meshstore_platform::{
    config::Config,
    net::{self, ChannelOptions},
};
use meshstore_raft::{
    consensus::members::Members,
    network::{
        identity::{from_hex, hex},
        member_addresses::{Moved, process_at},
        peers::Client,
    },
    types::{Member, NodeId},
};
use tokio::time::Instant;

use super::{Address, PAUSE, WaitLogger};
use crate::{
    Node, identity,
    members::{self, SILENCE_MS},
};

/// If nobody responds at the recorded address for this long, the node has moved. An original that is started at the same time
/// as its copy needs a while before it responds.
const MOVED_AFTER: Duration = Duration::from_secs(3);
/// How often a node at its recorded address checks whether it has contact with a leader. Polled, because silence causes no event.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a leader may take to record an address.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The state of the address check: this node's addresses, and the configured addresses of all nodes.
struct AddressCheck {
    /// The addresses that this process was started with.
    own: Address,
    /// The nodes of `cluster.toml`.
    configured: BTreeMap<NodeId, Address>,
    /// Whether the operator has declared (`--moved`) that all nodes are at the addresses of `cluster.toml`, whatever
    /// the log says.
    all_moved: bool,
}

/// The members' response to this node's address.
enum JoinReply {
    /// The members reach this process at the node's recorded address.
    Reached,
    /// Another process runs at this address with the same data directory.
    CopyOf(String),
    /// No member gave a decisive response; holds the reasons.
    Retry(String),
}

/// Lets a node stand for election: at once if it runs at its recorded address, otherwise as soon as that is settled. Raft
/// must be running, and must have been told not to stand for election.
///
/// Errors: Raft has stopped.
pub(crate) async fn begin(node: &Node, config: &Config, configured: BTreeMap<NodeId, Address>) -> Result<(), Fault> {
    let shared = &node.shared;
    let own = Address { peer: config.node.peer.to_string(), client: config.node.client.to_string() };
    let recorded = shared.consensus.recovered_members().await?;
    let settled = recorded.all.get(&shared.node_id).is_none_or(|recorded| recorded.peer_address == own.peer);
    let check = AddressCheck { own, configured, all_moved: config.moved };
    if check.all_moved {
        shared.network.set_moved(check.moved_members(&recorded.all));
    }
    // From now on, callers are compared with these members.
    shared.network.set_members(recorded);
    shared.consensus.set_stands_for_election(settled && shared.consensus.hold().is_over());
    let task = tokio::spawn(check.run(node.clone(), settled));
    shared.tasks.lock().unwrap_or_else(PoisonError::into_inner).push(task);
    Ok(())
}

impl AddressCheck {
    async fn run(self, node: Node, mut settled: bool) {
        let mut waiting = WaitLogger::default();
        let began = Instant::now();
        let consensus = &node.shared.consensus;
        if !consensus.hold().is_over() {
            // While the vote hold lasts, the node may not vote for itself either.
            consensus.hold().ended().await;
            consensus.set_stands_for_election(settled);
        }
        loop {
            let result = if settled {
                tokio::time::sleep(POLL_INTERVAL).await;
                if node.age_ms() <= SILENCE_MS {
                    continue;
                }
                self.check_replaced(&node).await
            } else {
                self.settle(&node, began, &mut waiting).await
            };
            match result {
                Ok(true) if !settled => {
                    settled = true;
                    node.shared.consensus.set_stands_for_election(true);
                    tracing::info!(address = self.own.peer, "the cluster has accepted this node at its address");
                }
                Ok(true) => {}
                Ok(false) => tokio::time::sleep(PAUSE).await,
                Err(fault) => return node.shared.faults.report(fault),
            }
        }
    }

    /// Whether the node may take part in elections from this address. Errors: its data directory is a copy.
    async fn settle(&self, node: &Node, began: Instant, waiting: &mut WaitLogger) -> Result<bool, Fault> {
        let shared = &node.shared;
        let members = shared.consensus.members();
        let Some(recorded) = members.all.get(&shared.node_id) else { return Ok(true) };
        // If a leader has made contact, it has dialled this very process.
        let reached = shared.network.freshness().has_heard() || node.leads().is_some();
        if reached || recorded.peer_address == self.own.peer {
            return Ok(true);
        }
        let identity = shared.directory.identity();
        let net = &shared.environment.net;
        match process_at(net, &recorded.peer_address, shared.node_id, identity.directory()).await {
            Some(process) if process == identity.process() => return Ok(true),
            Some(_) => return Err(copy_fault(node, &recorded.peer_address)),
            None => {}
        }
        let is_sole_voter = members.voters.len() == 1 && members.voters.contains(&shared.node_id);
        if is_sole_voter || self.all_moved {
            self.use_new_address(node, recorded);
            return Ok(true);
        }
        if began.elapsed() < MOVED_AFTER {
            return Ok(false);
        }
        let problem = match self.ask_members(node, &members).await {
            JoinReply::Reached => return Ok(true),
            JoinReply::CopyOf(address) => return Err(copy_fault(node, &address)),
            JoinReply::Retry(problem) => problem,
        };
        if members.voters.len().is_multiple_of(2) {
            self.use_new_address(node, recorded);
            shared.consensus.set_stands_for_election(true);
        }
        waiting.log(format_args!(
            "the members to record that node {} has moved to {} from {}; {problem}. If there is a leader, run: {}. If \
             so many nodes have moved that there is no leader, start each once with --moved",
            shared.node_id,
            self.own.peer,
            recorded.peer_address,
            members::update_command(shared.node_id, &self.own.peer, &self.own.client)
        ));
        Ok(false)
    }

    /// Asks the members whether another process has taken over this node's identity. Never `Ok(false)`. Errors: another
    /// process has taken over.
    async fn check_replaced(&self, node: &Node) -> Result<bool, Fault> {
        let members = node.shared.consensus.members();
        if !members.all.contains_key(&node.shared.node_id) {
            return Ok(true);
        }
        match self.ask_members(node, &members).await {
            JoinReply::CopyOf(address) => Err(copy_fault(node, &address)),
            JoinReply::Reached | JoinReply::Retry(_) => Ok(true),
        }
    }

    /// Uses this node's new address from now on. If it becomes leader, it has the address recorded.
    fn use_new_address(&self, node: &Node, recorded: &Member) {
        let moved = Moved { from: recorded.peer_address.clone(), to: member_at(&self.own, recorded) };
        node.shared.network.set_moved(BTreeMap::from([(node.shared.node_id, moved)]));
    }

    /// The members that have another address in `cluster.toml` than in the log.
    fn moved_members(&self, recorded: &BTreeMap<NodeId, Member>) -> BTreeMap<NodeId, Moved> {
        let moved = recorded.iter().filter_map(|(id, before)| {
            let to = member_at(self.configured.get(id)?, before);
            (to.peer_address != before.peer_address).then(|| (*id, Moved { from: before.peer_address.clone(), to }))
        });
        moved.collect()
    }

    /// Reports this node's address to the members, following their redirects to the leader.
    async fn ask_members(&self, node: &Node, members: &Members) -> JoinReply {
        let own = node.shared.node_id;
        let recorded = members.all.iter().map(|(id, member)| (*id, member.peer_address.clone()));
        let configured = self.configured.iter().map(|(id, address)| (*id, address.peer.clone()));
        let others = configured.chain(recorded).filter(|(id, _)| *id != own);
        let mut to_visit: Vec<String> = others.map(|(_, address)| address).collect();
        let mut visited = BTreeSet::new();
        let mut problems = Vec::new();
        while let Some(address) = to_visit.pop() {
            if !visited.insert(address.clone()) {
                continue;
            }
            match self.request_join(node, &address).await {
                Ok(JoinResponse { runs_at, .. }) if !runs_at.is_empty() => return JoinReply::CopyOf(runs_at),
                Ok(JoinResponse { cluster, .. }) if !cluster.is_empty() => return JoinReply::Reached,
                Ok(JoinResponse { leader_peer_address, .. }) => to_visit.push(leader_peer_address),
                Err(problem) => problems.push(format!("{address}: {problem}")),
            }
        }
        JoinReply::Retry(problems.join("; "))
    }

    async fn request_join(&self, node: &Node, address: &str) -> Result<JoinResponse, String> {
        let identity = node.shared.directory.identity();
        let net = &node.shared.environment.net;
        let channel = net::channel(net, address, &ChannelOptions::default()).map_err(|error| error.to_string())?;
        let response = identity::identify(channel.clone()).await?;
        identity::check_level(&response)?;
        let directory = from_hex(&response.directory).filter(|_| from_hex(&response.cluster) == identity.cluster());
        let directory = directory.ok_or("belongs to another cluster")?;
        let introduction = identity.introduce(response.node_id, Some(directory));
        let mut client: Client = PeerClient::with_interceptor(channel, introduction);
        let request = JoinRequest {
            node_id: identity.node(),
            directory: hex(identity.directory()),
            peer_address: self.own.peer.clone(),
            client_address: self.own.client.clone(),
            learner: false,
        };
        match tokio::time::timeout(JOIN_TIMEOUT, client.join(request)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("does not respond".into()),
        }
    }
}

fn member_at(address: &Address, before: &Member) -> Member {
    Member { peer_address: address.peer.clone(), client_address: address.client.clone(), directory: before.directory }
}

/// The fault of a process that runs with a copy of a node's data directory.
fn copy_fault(node: &Node, address: &str) -> Fault {
    let directory = node.shared.directory.path().display();
    let id = node.shared.node_id;
    Fault::new(format!(
        "{directory} is a copy: node {id} runs at {address} with the same data directory, but only one of the two may \
         run; to turn the copy into a separate cluster with all its data, run: meshstore recover apply --data \
         {directory} --config NEW-CLUSTER.toml --confirm {}",
        node.shared.cluster().map(hex).unwrap_or_default()
    ))
}
