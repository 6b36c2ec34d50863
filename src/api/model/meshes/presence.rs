//! What is observed in a mesh: which nodes are present, what they report about their links, and the graph that joins this with
//! the configured nodes and routes.

use std::{collections::BTreeMap, time::Duration};

use crate::model::{
    lease::Fence,
    topology::{Node, Route, Status},
};

/// The status of a drained node, which carries no transit traffic, or of a drained route, which carries no traffic.
pub const DRAINED: Status = Status::Stopping;
/// In a graph, the key of a node's presence is this prefix followed by the node id.
pub const PRESENCE_KEY_PREFIX: &str = "presence/";
/// In a graph, the key of a node's link reports is this prefix followed by the node id.
pub const LINKS_KEY_PREFIX: &str = "links/";

/// The lock name in the fence of a presence is this prefix followed by the node id.
const FENCE_PREFIX: &str = "presence:";
/// The length of `node_` and a ULID.
const NODE_ID_BYTES: usize = 31;

/// The fence that holds while a node is present with a token.
pub fn fence(node_id: &str, token: u64) -> Fence {
    Fence { lock: format!("{FENCE_PREFIX}{node_id}"), token }
}

/// The node id, if `lock` is the lock name in the fence of a presence. Only a full-length node id is recognised, so
/// that a name like `presence:alice` remains an ordinary lock.
pub fn fenced_node(lock: &str) -> Option<&str> {
    lock.strip_prefix(FENCE_PREFIX).filter(|id| id.starts_with("node_") && id.len() == NODE_ID_BYTES)
}

/// Whether the call with this path keeps leases, sessions, presences or links current, and so has priority over bulk traffic.
pub fn is_urgent_call(path: &str) -> bool {
    matches!(
        path,
        "/meshstore.v1.Lease/KeepAlive"
            | "/meshstore.v1.Session/OpenSession"
            | "/meshstore.v1.Session/KeepSession"
            | "/meshstore.v1.Presence/Join"
            | "/meshstore.v1.Presence/StartEngine"
            | "/meshstore.v1.Presence/ReportLinks"
            | "/meshstore.v1.Presence/Advertise"
    )
}

/// A node that is present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresenceInfo {
    /// The id of the node.
    pub node_id: String,
    /// Its name.
    pub node_name: String,
    /// The fencing token: the revision at which it joined.
    pub token: u64,
    /// The lease that keeps it present.
    pub lease: u64,
    /// The principal that joined.
    pub principal: String,
    /// When it joined, in milliseconds since 1970.
    pub since_ms: u64,
}

/// What a node observes about its link to another.
///
/// ```
/// use std::time::Duration;
///
/// use meshstore::client::presence::Link;
///
/// let link = Link::up().latency(Duration::from_millis(7)).loss(0.02);
/// assert_eq!(link.latency_us, Some(7_000));
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Link {
    /// Whether the link works.
    pub up: bool,
    /// The latency in microseconds; `None` if it was not measured.
    pub latency_us: Option<u32>,
    /// The packet loss rate, from 0 to 1.
    pub loss: f64,
}

impl Link {
    /// A link that works.
    pub fn up() -> Self {
        Self { up: true, latency_us: None, loss: 0.0 }
    }

    /// A link that does not work.
    pub fn down() -> Self {
        Self { up: false, ..Self::up() }
    }

    /// Sets the measured latency. It is capped at 71 minutes.
    #[must_use]
    pub fn latency(self, latency: Duration) -> Self {
        Self { latency_us: Some(u32::try_from(latency.as_micros()).unwrap_or(u32::MAX)), ..self }
    }

    /// Sets the packet loss rate, from 0 to 1.
    #[must_use]
    pub fn loss(self, loss: f64) -> Self {
        Self { loss, ..self }
    }
}

/// Link reports, by the name of the peer.
pub type Links = BTreeMap<String, Link>;

/// Whether a node is present, and what it reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observation {
    /// `None` if the node is not present.
    pub presence: Option<PresenceInfo>,
    /// Its link reports.
    pub links: Links,
}

/// A revision of the topology that a node could not apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyFailure {
    /// The id of the node.
    pub node_id: String,
    /// Its name.
    pub node_name: String,
    /// The revision.
    pub revision: u64,
    /// Why it could not be applied, as the node reported.
    pub reason: String,
    /// When the node reported that, in milliseconds since 1970.
    pub reported_at_ms: u64,
}

/// An item of a [`Graph`].
#[derive(Clone, Debug, PartialEq)]
pub enum GraphItem {
    /// A configured node.
    Node(Node),
    /// A configured route.
    Route(Route),
    /// The presence of a node.
    Presence(PresenceInfo),
    /// All link reports of a node.
    Links {
        /// The id of the node.
        node_id: String,
        /// Its reports.
        links: Links,
    },
}

impl GraphItem {
    /// The approximate size in a message, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        const FIXED_BYTES: usize = 128;
        const LINK_BYTES: usize = 32;
        let variable_bytes = match self {
            Self::Node(Node { name, description, platform, version, public_key, ip_address, .. }) => {
                [name, description, platform, version, public_key, ip_address].map(String::len).iter().sum()
            }
            Self::Route(_) => 0,
            Self::Presence(presence) => presence.node_name.len() + presence.principal.len(),
            Self::Links { links, .. } => links.keys().map(|peer| peer.len() + LINK_BYTES).sum(),
        };
        FIXED_BYTES + variable_bytes
    }
}

/// A change of one item of a [`Graph`], as a watch reports it.
#[derive(Clone, Debug, PartialEq)]
pub struct GraphChange {
    /// The id of a node or route; or [`PRESENCE_KEY_PREFIX`] or [`LINKS_KEY_PREFIX`] and the id of a node.
    pub key: String,
    /// The revision that last wrote the item; 0 if it was removed.
    pub mod_revision: u64,
    /// The whole item as it is now; `None` if it was removed.
    pub item: Option<GraphItem>,
}

impl GraphChange {
    /// The removal of an item.
    pub fn removed(key: String) -> Self {
        Self { key, mod_revision: 0, item: None }
    }
}

/// A mesh as it is configured and as it is observed, at one revision. [`Graph::paths`] finds the shortest paths in it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Graph {
    /// The id of the mesh.
    pub mesh_id: String,
    /// The revision that the graph shows.
    pub revision: u64,
    /// The nodes, by id.
    pub nodes: BTreeMap<String, Node>,
    /// The routes, by id.
    pub routes: BTreeMap<String, Route>,
    /// The nodes that are present, by id.
    pub presences: BTreeMap<String, PresenceInfo>,
    /// The link reports, by the id of the node that made them.
    pub links: BTreeMap<String, Links>,
}

impl Graph {
    /// Applies a change from a watch. Returns whether it concerned this graph: a watch also reports the routes of other meshes.
    /// A route must come after its two nodes, as it does in a watch.
    pub fn apply(&mut self, GraphChange { key, item, .. }: GraphChange) -> bool {
        match item {
            Some(GraphItem::Node(node)) => drop(self.nodes.insert(key, node)),
            Some(GraphItem::Route(route)) if !self.nodes.contains_key(&route.source_node_id) => return false,
            Some(GraphItem::Route(route)) => drop(self.routes.insert(key, route)),
            Some(GraphItem::Presence(presence)) => drop(self.presences.insert(presence.node_id.clone(), presence)),
            Some(GraphItem::Links { node_id, links }) => drop(self.links.insert(node_id, links)),
            None => return self.remove(&key),
        }
        true
    }

    fn remove(&mut self, key: &str) -> bool {
        if let Some(node_id) = key.strip_prefix(PRESENCE_KEY_PREFIX) {
            self.presences.remove(node_id).is_some()
        } else if let Some(node_id) = key.strip_prefix(LINKS_KEY_PREFIX) {
            self.links.remove(node_id).is_some()
        } else {
            self.nodes.remove(key).is_some() || self.routes.remove(key).is_some()
        }
    }

    /// The node with this name.
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.values().find(|node| node.name == name)
    }

    /// Whether the node with this name is present.
    pub fn is_present(&self, name: &str) -> bool {
        self.presences.values().any(|presence| presence.node_name == name)
    }

    /// The names of the nodes that a route connects with this one, in either direction, whether they are up or not. Sorted.
    pub fn neighbours(&self, name: &str) -> Vec<&str> {
        let Some(node) = self.node(name) else { return Vec::new() };
        let mut names = Vec::new();
        for route in self.routes.values() {
            if route.source_node_id == node.id {
                names.extend(self.nodes.get(&route.target_node_id).map(|other| other.name.as_str()));
            } else if route.target_node_id == node.id {
                names.extend(self.nodes.get(&route.source_node_id).map(|other| other.name.as_str()));
            }
        }
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The state of the link from one node to another, combined from the reports of both ends; `None` if either node is
    /// absent, or neither has reported the link. The link is down if either end reports it down, since the end that
    /// cannot receive may be the only one to notice. The latency is the one that `from` measured, if any, and the loss
    /// is the higher of the two.
    pub fn link(&self, from: &Node, to: &Node) -> Option<Link> {
        if !self.presences.contains_key(&from.id) || !self.presences.contains_key(&to.id) {
            return None;
        }
        let report = |reporter: &Node, peer: &Node| self.links.get(&reporter.id)?.get(&peer.name).copied();
        match (report(from, to), report(to, from)) {
            (Some(own), Some(other)) => Some(Link {
                up: own.up && other.up,
                latency_us: own.latency_us.or(other.latency_us),
                loss: own.loss.max(other.loss),
            }),
            (own, other) => own.or(other),
        }
    }
}
