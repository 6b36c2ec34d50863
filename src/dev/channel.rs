//! The protocol between the supervisor and a node, as JSON lines. The supervisor sends an `Order` with the complete set
//! of the node's faults, and the node sends a `Report` of its state.
//!
//! The supervisor and the node may be different versions, so missing fields have defaults.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

/// The faults injected inside one node's process.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct NodeFaults {
    /// The links to other nodes, by their peer address.
    pub peers: BTreeMap<String, Link>,
    /// The link to its clients.
    pub clients: Link,
    /// The links to single clients, by their process ids. They replace `clients`.
    pub processes: BTreeMap<u32, Link>,
    /// How far its wall clock is ahead.
    pub skew_ms: i64,
    /// The drift of its wall clock.
    pub drift: Option<Drift>,
    /// The delay added to each fsync.
    pub sync_delay: Duration,
    /// Whether its disk reports no free space.
    pub is_disk_full: bool,
    /// Whether every write and sync blocks.
    pub is_disk_hung: bool,
    /// The maximum size of its data directory.
    pub disk_bytes: Option<u64>,
    /// How long committed entries wait before they are applied.
    pub apply_delay: Duration,
    /// The percentage of writes whose response is dropped.
    pub dropped_answers_percent: u8,
}

/// A wall clock that runs at another rate.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Drift {
    /// When the drift began, in milliseconds since 1970.
    pub since_ms: u64,
    /// How many seconds it advances per real second.
    pub rate: f64,
}

/// The network link between a node and another party.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub struct Link {
    /// Whether all traffic from the node is blocked.
    pub cannot_send: bool,
    /// Whether all traffic to the node is blocked.
    pub cannot_receive: bool,
    /// The delay in each direction.
    pub delay: Duration,
    /// The bandwidth in each direction.
    pub bits_per_second: Option<u64>,
    /// The maximum packet size; larger packets are dropped.
    pub max_packet_bytes: Option<u64>,
}

/// A fault update from the supervisor to a node. It replaces all of the node's faults.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Order {
    /// The sequence number, which starts at 1 for each process.
    pub(crate) number: u64,
    pub(crate) faults: NodeFaults,
    pub(crate) supervisor_url: Option<String>,
}

/// A node's state, sent to the supervisor whenever it changes.
#[derive(Clone, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The number of the last order applied. 0 requests the current order: the node is starting, or has restarted
    /// itself.
    pub(crate) order: u64,
    /// Whether the node serves requests, and has recently heard from the leader or, if it is the leader, from a quorum.
    pub(crate) is_ready: bool,
    pub(crate) term: u64,
    /// The leader's id; `None` if unknown, or if this node is a leader that cannot reach a quorum.
    pub(crate) leader_id: Option<u64>,
    pub(crate) members: Vec<u64>,
    pub(crate) voters: Vec<u64>,
    /// Whether the node is short of disk space, or refuses writes because other nodes are.
    pub(crate) lacks_space: bool,
}

/// Encodes a message as a line of JSON.
pub(crate) fn line(message: &impl Serialize) -> Vec<u8> {
    // Serializing these types to JSON cannot fail.
    let mut line = serde_json::to_vec(message).unwrap_or_default();
    line.push(b'\n');
    line
}
