//! The messages between a supervisor and a node, as JSON lines: the complete set of the node's faults, and the node's state.
//!
//! The two may be of different versions, so missing fields have defaults.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

/// The faults inside one node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct NodeFaults {
    /// The links to other nodes, by their peer address.
    pub peers: BTreeMap<String, Link>,
    /// The link to its clients.
    pub clients: Link,
    /// How far its wall clock is ahead.
    pub skew_ms: i64,
    /// How its wall clock drifts.
    pub drift: Option<Drift>,
    /// How much longer each sync takes.
    pub sync_delay: Duration,
    /// Whether its disk reports no free space.
    pub is_disk_full: bool,
    /// Whether every write and sync blocks.
    pub is_disk_hung: bool,
    /// How large its data directory may get.
    pub disk_bytes: Option<u64>,
    /// How long committed entries wait before they are applied.
    pub apply_delay: Duration,
    /// The share of writes whose response is lost.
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
    /// Whether nothing that the node sends arrives.
    pub cannot_send: bool,
    /// Whether nothing that the other party sends arrives.
    pub cannot_receive: bool,
    /// The delay in each direction.
    pub delay: Duration,
    /// The bandwidth in each direction.
    pub bits_per_second: Option<u64>,
    /// Larger packets are lost.
    pub max_packet_bytes: Option<u64>,
}

/// From the supervisor to a node.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Order {
    /// The sequence number among the orders to one process, from 1.
    pub(crate) number: u64,
    pub(crate) faults: NodeFaults,
    pub(crate) supervisor_url: Option<String>,
}

/// From a node to the supervisor, whenever something in it changes.
#[derive(Clone, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The number of the order that is in force. 0 requests the current order: the node is starting, or has restarted itself.
    pub(crate) order: u64,
    /// Whether it serves calls, and has recently heard from a leader, or as the leader from a quorum.
    pub(crate) is_ready: bool,
    pub(crate) term: u64,
    /// `None` also from a leader that reaches no quorum.
    pub(crate) leader_id: Option<u64>,
    pub(crate) members: Vec<u64>,
    pub(crate) voters: Vec<u64>,
    /// Whether it is short of disk space, or refuses writes because others are.
    pub(crate) lacks_space: bool,
}

/// Encodes a message as a line of JSON.
pub(crate) fn line(message: &impl Serialize) -> Vec<u8> {
    // Serializing these types to JSON cannot fail.
    let mut line = serde_json::to_vec(message).unwrap_or_default();
    line.push(b'\n');
    line
}
