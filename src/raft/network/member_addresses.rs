//! Tracks the current address of each member, and which process is that member.
//!
//! A data directory can be copied, and then two processes claim to be the same node. Nothing on disk could tell them
//! apart, since it would be copied, too. So the member's recorded address decides: the node is the process that
//! responds there. Each process has a random id, which it sends with every call. When a process calls for the first
//! time, the receiver queries the process id at the member's address, and refuses the caller if the ids differ. The same response
//! shows whether its binary is [too old](super::outdated).
//!
//! If nobody responds there the caller is admitted: it may be starting, or only some members may reach it. That is safe, since a
//! candidate is judged by its log, and a leader was elected.
//!
//! Some members have moved to an address that is not in the log yet ([`Moved`]). Connections use the new one.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use meshstore_api::proto::v1::{IdentifyRequest, IdentifyResponse, peer_client::PeerClient};
use meshstore_platform::net::{self, ChannelOptions, Net};
use tokio::time::Instant;

use super::{
    identity::{from_hex, hex},
    peers::Peers,
};
use crate::{
    consensus::members::Members,
    types::{Member, NodeId},
};

/// How long the process at an address may take to identify itself.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);
/// If nobody responded at a node's address, the calling process is admitted for this long before the address is probed again.
const UNVERIFIED_TTL: Duration = Duration::from_secs(10);

/// A member whose address is not the one in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    /// The peer address in the log. Once the log has another one, that takes precedence over `to`.
    pub from: String,
    /// The member's current addresses.
    pub to: Member,
}

/// Why a calling process is refused. The text says what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessRefusal {
    /// Another process is the member that it claims to be.
    Copy(String),
    /// Its binary is too old.
    Outdated(String),
}

/// Addresses and processes of members, beyond what the log says.
#[derive(Default)]
pub(super) struct AddressBook {
    moved: Mutex<BTreeMap<NodeId, Moved>>,
    known: Mutex<BTreeMap<NodeId, KnownProcess>>,
    /// One lock for each node, held while its address is probed.
    probe_locks: Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<()>>>>,
}

/// The process that was found to be a member.
struct KnownProcess {
    /// The member's address at that time.
    address: String,
    process: u64,
    /// When this entry expires; if `None`, it is valid as long as the address stays the same.
    until: Option<Instant>,
    /// Remembered so that each refused process is logged only once.
    last_refused_process: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while one of these is held.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AddressBook {
    /// The current address of a member. `member` is what the log says.
    pub(super) fn resolve(&self, node: NodeId, member: &Member) -> Member {
        let moved = lock(&self.moved);
        let moved = moved.get(&node).filter(|moved| moved.from == member.peer_address);
        moved.map_or_else(|| member.clone(), |moved| Member { directory: member.directory, ..moved.to.clone() })
    }
}

impl Peers {
    /// Sets current addresses of members that differ from those in the log. Replaces earlier ones of the same members.
    pub fn set_moved(&self, moved: BTreeMap<NodeId, Moved>) {
        lock(&self.address_book.moved).extend(moved);
    }

    /// Reverts to the address in the log for a member.
    pub fn forget_moved(&self, node: NodeId) {
        lock(&self.address_book.moved).remove(&node);
    }

    /// The members whose addresses differ from those in the log, with their current addresses.
    pub fn moved_members(&self, logged: &Members) -> BTreeMap<NodeId, Member> {
        let current = logged.all.iter().map(|(id, member)| (*id, self.address_book.resolve(*id, member)));
        current.filter(|(id, current)| logged.all.get(id) != Some(current)).collect()
    }

    /// Whether a calling process is known to be the member that it claims to be. True for callers that are not members, since
    /// nothing is known of them.
    pub fn is_process_of(&self, node: NodeId, directory: u128, process: u64) -> bool {
        let members = self.members();
        let Some(member) = members.all.get(&node).filter(|member| member.directory == directory) else { return true };
        let known = lock(&self.address_book.known);
        known.get(&node).is_some_and(|known| {
            let is_valid = known.until.is_none_or(|until| Instant::now() < until);
            is_valid && known.process == process && known.address == member.peer_address
        })
    }

    /// Finds out whether a calling process is the member that it claims to be, and runs a binary that this one works with.
    pub async fn find_process(
        self: &Arc<Self>,
        node: NodeId,
        directory: u128,
        process: u64,
    ) -> Result<(), ProcessRefusal> {
        let peers = Arc::clone(self);
        // Runs in its own task, which continues if the caller gives up. Otherwise a caller with a short timeout would
        // never be verified.
        let probe = tokio::spawn(async move {
            let probe_lock = Arc::clone(lock(&peers.address_book.probe_locks).entry(node).or_default());
            let _guard = probe_lock.lock().await;
            if peers.is_process_of(node, directory, process) {
                return Ok(());
            }
            peers.probe_process(node, directory, process).await
        });
        // The task fails only when the runtime ends.
        probe.await.unwrap_or(Ok(()))
    }

    async fn probe_process(&self, node: NodeId, directory: u128, process: u64) -> Result<(), ProcessRefusal> {
        let members = self.members();
        let Some(member) = members.all.get(&node) else { return Ok(()) };
        let address = member.peer_address.clone();
        let response = identify_at(self.net(), &address, node, directory).await;
        if let Some(response) = response.as_ref().filter(|response| response.process == process) {
            self.outdated.check(response).map_err(ProcessRefusal::Outdated)?;
        }
        let probe_result = response.map(|response| response.process);
        let until = probe_result.is_none().then(|| Instant::now() + UNVERIFIED_TTL);
        let member_process = probe_result.unwrap_or(process);
        let mut known = lock(&self.address_book.known);
        let before = known.get(&node).map_or(0, |known| known.last_refused_process);
        let last_refused_process = if member_process == process { before } else { process };
        known.insert(
            node,
            KnownProcess { address: address.clone(), process: member_process, until, last_refused_process },
        );
        drop(known);
        if member_process == process {
            return Ok(());
        }
        if last_refused_process != before {
            tracing::warn!(
                node,
                address,
                directory = hex(directory),
                "two processes run with the data directory of one node: accepting the one at this address, refusing the other"
            );
        }
        Err(ProcessRefusal::Copy(format!(
            "node {node} runs at {address}, and the caller is another process with a copy of its data directory: stop one of \
             the two"
        )))
    }
}

/// The random id of the process that runs at an address with this node's data directory. `None` if nobody responds there, or another
/// node does.
pub async fn process_at(net: &Arc<dyn Net>, address: &str, node: NodeId, directory: u128) -> Option<u64> {
    identify_at(net, address, node, directory).await.map(|response| response.process)
}

async fn identify_at(net: &Arc<dyn Net>, address: &str, node: NodeId, directory: u128) -> Option<IdentifyResponse> {
    let channel = net::channel(net, address, &ChannelOptions::default()).ok()?;
    let response = tokio::time::timeout(IDENTIFY_TIMEOUT, PeerClient::new(channel).identify(IdentifyRequest {})).await;
    let response = response.ok()?.ok()?.into_inner();
    (response.node_id == node && from_hex(&response.directory) == Some(directory)).then_some(response)
}

#[cfg(test)]
mod tests {
    //! Processes with one data directory, and members whose address differs from the one in the log.

    use meshstore_api::model::features;
    use meshstore_platform::{Environment, net::RealNet};

    use super::*;
    use crate::{
        monitor::{freshness::Freshness, space::Space},
        network::Identity,
        peer::testing::{FakeNode, bind},
    };

    fn peers(second: &Member) -> Arc<Peers> {
        let clock = Environment::real().clock;
        let space = Space::new(Arc::clone(&clock), "data".as_ref());
        let identity = Identity::new(1, 0xD1, Some(0xC));
        let peers = Peers::new(Arc::new(RealNet), identity, Arc::new(Freshness::new(clock)), Arc::new(space));
        peers.set_members(members(second));
        peers
    }

    fn members(second: &Member) -> Members {
        Members { voters: [1, 2].into(), all: BTreeMap::from([(2, second.clone())]), joint: false }
    }

    #[tokio::test]
    async fn the_process_at_the_recorded_address_is_the_node() {
        let node = FakeNode::second().await;
        node.identity.run_as(7);
        let peers = peers(&node.member());
        assert!(!peers.is_process_of(2, 0xD2, 7), "nobody has asked");
        let Err(ProcessRefusal::Copy(message)) = peers.find_process(2, 0xD2, 8).await else { panic!("it is a copy") };
        assert!(message.starts_with(&format!("node 2 runs at {}", node.address)), "{message}");
        peers.find_process(2, 0xD2, 7).await.unwrap();
        assert!(peers.is_process_of(2, 0xD2, 7) && !peers.is_process_of(2, 0xD2, 8));
        assert!(peers.is_process_of(3, 0xD3, 9), "nothing is known of others than members");
        // At another address another process may be the node.
        peers.set_members(members(&Member { peer_address: "elsewhere:1".into(), ..node.member() }));
        assert!(!peers.is_process_of(2, 0xD2, 7));
    }

    #[tokio::test]
    async fn a_caller_below_the_floor_is_refused_until_it_is_upgraded() {
        let node = FakeNode::second().await;
        node.identity.run_as(7);
        node.standing.report_level(features::FLOOR - 1);
        let peers = peers(&node.member());
        assert!(matches!(peers.find_process(2, 0xD2, 7).await, Err(ProcessRefusal::Outdated(_))));
        assert!(!peers.is_process_of(2, 0xD2, 7));
        assert_eq!(peers.outdated_members().len(), 1);
        node.standing.report_level(features::FLOOR);
        peers.find_process(2, 0xD2, 7).await.unwrap();
        assert!(peers.outdated_members().is_empty());
    }

    #[tokio::test]
    async fn a_node_whose_recorded_address_does_not_respond_is_admitted() {
        let (listener, address) = bind().await;
        drop(listener);
        let peers = peers(&Member { peer_address: address, client_address: String::new(), directory: 0xD2 });
        peers.find_process(2, 0xD2, 7).await.unwrap();
        assert!(peers.is_process_of(2, 0xD2, 7));
    }

    #[test]
    fn a_moved_member_is_dialled_at_its_new_address_until_the_log_has_another() {
        let at = |address: &str| Member { peer_address: address.into(), client_address: "c:1".into(), directory: 0xD2 };
        let address_book = AddressBook::default();
        lock(&address_book.moved).insert(2, Moved { from: "old:1".into(), to: Member { directory: 0, ..at("new:1") } });
        assert_eq!(address_book.resolve(2, &at("old:1")), at("new:1"));
        assert_eq!(address_book.resolve(2, &at("newer:1")), at("newer:1"));
        assert_eq!(address_book.resolve(3, &at("old:1")), at("old:1"));
    }
}
