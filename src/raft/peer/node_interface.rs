//! The traits through which the peer service accesses its node.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use meshstore_api::{
    error::{Error, Fault},
    model::{features, transaction::Transaction},
};

use super::{Caller, Process};
use crate::{
    network::{member_addresses::ProcessRefusal, snapshot::SnapshotReader},
    types::{Member, NodeId},
    wire::SnapshotMeta,
};

/// A node's view of its own state and of the other members.
pub trait NodeInfo: Send + Sync + 'static {
    /// Whether its log, its vote and its state are all empty, as in a new directory.
    fn is_empty(&self) -> bool;
    /// The data directory of each member, according to the newest local membership.
    fn members(&self) -> BTreeMap<NodeId, u128>;
    /// Index of the last entry in its log.
    fn last_log_index(&self) -> u64 {
        0
    }
    /// Whether its current vote is still for this leader, which means that it has not voted for another since.
    fn follows(&self, _term: u64, _leader: NodeId) -> bool {
        false
    }
    /// Whether it syncs and applies its log promptly, so that it may take over from a leader that is stalled.
    fn is_fit_to_lead(&self) -> bool {
        true
    }
    /// Notes that a follower has failed to forward a call to it.
    fn note_forward_failure(&self) {}
    /// The highest feature level that its binary knows.
    fn feature_level(&self) -> u32 {
        features::LEVEL
    }
    /// The feature level that each other member supported when it last responded, by its data directory.
    fn member_levels(&self) -> BTreeMap<u128, u32> {
        BTreeMap::new()
    }
    /// The hash of the state at a log index, if it is known.
    fn state_hash(&self, _index: u64) -> Option<u128> {
        None
    }
    /// The data directories of the nodes that were removed from the cluster.
    fn removed(&self) -> BTreeMap<NodeId, u128> {
        BTreeMap::new()
    }
    /// Whether a node with this directory was removed from the cluster. Called for every request of a node that is not a
    /// member.
    fn is_removed(&self, node: NodeId, directory: u128) -> bool {
        self.removed().get(&node) == Some(&directory)
    }
    /// Whether a calling process is known to be the member that it claims to be. Called for every request of a peer.
    fn is_process_of(&self, _caller: Caller, _process: Process) -> bool {
        true
    }
    /// Finds out whether a calling process is the member that it claims to be, and runs a binary that this one works with.
    fn find_process(&self, _caller: Caller, _process: Process) -> BoxFuture<'_, Result<(), ProcessRefusal>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// The data directory of one member. Called for every request of a peer.
    fn directory_of(&self, node: NodeId) -> Option<u128> {
        self.members().get(&node).copied()
    }
}

/// The data directory, which remembers the cluster.
pub trait Adopt: Send + Sync + 'static {
    /// Makes the directory belong to a cluster, durably, unless it belongs to one already. Returns the cluster that it
    /// belongs to afterwards.
    ///
    /// Errors: it could not be written; the node is broken.
    fn adopt(&self, cluster: u128) -> Result<u128, Fault>;
}

/// A node that wants to become a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newcomer {
    /// Its id.
    pub node: NodeId,
    /// Its data directory and addresses.
    pub member: Member,
    /// Whether it is to stay a learner.
    pub learner: bool,
    /// The random id of its process.
    pub process: u64,
}

/// The response to a node that wants to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Joined {
    /// The node belongs to this cluster.
    Cluster(u128),
    /// Only the leader can decide. This is its peer address.
    AskAt(String),
    /// The node is a copy: the real member is another process with the same data directory, which runs at this address.
    IsCopyOf(String),
}

/// Decides whether a node may become a member.
pub trait Admission: Send + Sync + 'static {
    /// Makes a node a member, or notes a member's new address. May be repeated.
    ///
    /// Errors: they are returned to the node, which retries if they are retryable.
    fn join(&self, newcomer: Newcomer) -> BoxFuture<'_, Result<Joined, Error>>;
}

/// Proposes transactions for other nodes.
pub trait ProposalSink: Send + Sync + 'static {
    /// Proposes a transaction, and waits until it is applied.
    ///
    /// Errors: `Unavailable` if this node is not the leader; any error of a write.
    fn write(&self, transaction: Transaction) -> BoxFuture<'_, Result<(), Error>>;
}

/// Where the leader's read index comes from.
pub trait ReadIndexSource: Send + Sync + 'static {
    /// An index that covers every entry that any node had applied before this call.
    ///
    /// Errors: `Unavailable` if this node does not lead.
    fn read_index(&self) -> BoxFuture<'_, Result<u64, Error>>;
}

/// The description of a snapshot and a reader of its bytes; or why there is none.
pub type SnapshotResult = Result<(SnapshotMeta, Box<dyn SnapshotReader>), String>;

/// Where a peer that has lost its state gets a snapshot from.
pub trait SnapshotProvider: Send + Sync + 'static {
    /// The newest snapshot of this node. If it does not reach `min_index` the node makes a newer one, if it can.
    ///
    /// Errors: why there is none.
    fn newest(&self, min_index: u64) -> BoxFuture<'_, SnapshotResult>;
}
