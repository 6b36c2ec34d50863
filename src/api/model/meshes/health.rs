//! The health of a mesh as it is observed. `ShowMeshHealthResponse` in `presence.proto` has the definitions.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::unionfind::UnionFind;

use crate::model::{
    presence::{DRAINED, Graph},
    service::Service,
    topology::Node,
};

/// The state of a whole mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// No node is known to have joined.
    Idle,
    /// No node is present.
    Down,
    /// Some present nodes cannot reach each other.
    Split,
    /// A node is absent, a link is down, an instance of a service is degraded, or mail waits for a service without one.
    Degraded,
    /// None of the above.
    Healthy,
}

impl Health {
    /// All variants.
    pub const ALL: [Self; 5] = [Self::Idle, Self::Down, Self::Split, Self::Degraded, Self::Healthy];

    /// Its name in metrics and in the CLI.
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Down => "down",
            Self::Split => "split",
            Self::Degraded => "degraded",
            Self::Healthy => "healthy",
        }
    }
}

/// Whether a node is present, or why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// It is present.
    Present,
    /// Its lease was revoked, or a rename has ended its presence.
    Left,
    /// Its lease expired.
    Failed,
    /// No process has joined as this node.
    NeverJoined,
    /// It is absent, and the reason was not recorded.
    Absent,
}

impl NodeState {
    /// All variants.
    pub const ALL: [Self; 5] = [Self::Present, Self::Left, Self::Failed, Self::NeverJoined, Self::Absent];

    /// Its name in metrics and in the CLI.
    pub fn name(self) -> &'static str {
        match self {
            Self::Present => "present",
            Self::Left => "left",
            Self::Failed => "failed",
            Self::NeverJoined => "never_joined",
            Self::Absent => "absent",
        }
    }
}

/// The messages in the mailbox of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The number of messages, excluding dead letters.
    pub messages: u64,
    /// How many of these messages are waiting for a path to their destination.
    pub parked: u64,
    /// The dead letters.
    pub dead_letters: u64,
}

/// What is observed about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeHealth {
    /// Its id.
    pub node_id: String,
    /// Its name.
    pub node_name: String,
    /// The name of its mailbox.
    pub address: String,
    /// Whether it is present.
    pub state: NodeState,
    /// Since when it is in that state, in milliseconds since 1970; 0: not known.
    pub since_ms: u64,
    /// Whether it is drained.
    pub drained: bool,
    /// Its services.
    pub services: Vec<Service>,
    /// The peers whose links it reports as up, but which flap damping keeps down.
    pub damped_peers: Vec<String>,
    /// `None` if the caller may not read its mailbox.
    pub backlog: Option<Backlog>,
}

/// What is observed about a service, or about its instances with one tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceHealth {
    /// `NAME`, or `TAG.NAME`.
    pub name: String,
    /// The name of its mailbox.
    pub address: String,
    /// The instances that are advertised.
    pub instances: u32,
    /// How many of them are in use: ready, and not on drained nodes. Degraded ones count only if there are no others.
    pub ready: u32,
    /// How many of them are degraded.
    pub degraded: u32,
    /// `None` if the caller may not read its mailbox.
    pub backlog: Option<Backlog>,
}

impl ServiceHealth {
    /// Whether mail waits for it, and no instance is ready.
    pub fn is_unserved(&self) -> bool {
        self.ready == 0 && self.backlog.is_some_and(|backlog| backlog.messages > 0)
    }
}

/// What is observed about a mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshHealth {
    /// The summary.
    pub health: Health,
    /// The number of connected groups of nodes that are present and not drained.
    pub partitions: u32,
    /// The number of routes between present nodes that are reported as down, and are not drained.
    pub links_down: u32,
    /// The nodes, sorted by name.
    pub nodes: Vec<NodeHealth>,
    /// The services that are advertised or have mail, sorted by name.
    pub services: Vec<ServiceHealth>,
}

impl MeshHealth {
    /// Assesses a mesh by its graph, its nodes and its services.
    pub fn assess(graph: &Graph, nodes: Vec<NodeHealth>, services: Vec<ServiceHealth>) -> Self {
        let positions: BTreeMap<&String, (usize, &Node)> =
            graph.nodes.iter().enumerate().map(|(position, (id, node))| (id, (position, node))).collect();
        let is_in_service = |node: &Node| node.status != DRAINED && graph.presences.contains_key(&node.id);
        let mut configured = UnionFind::new(positions.len());
        let mut observed = configured.clone();
        let mut links_down = 0;
        for route in graph.routes.values() {
            let Some(&(start, source)) = positions.get(&route.source_node_id) else { continue };
            let Some(&(end, target)) = positions.get(&route.target_node_id) else { continue };
            configured.union(start, end);
            if route.status == DRAINED || !is_in_service(source) || !is_in_service(target) {
                continue;
            }
            if graph.link(source, target).is_some_and(|link| !link.up) {
                links_down += 1;
            } else {
                observed.union(start, end);
            }
        }
        let count_groups = |groups: &UnionFind<usize>| {
            let in_service = positions.values().filter(|(_, node)| is_in_service(node));
            in_service.map(|(position, _)| groups.find(*position)).collect::<BTreeSet<_>>().len()
        };
        let partitions = count_groups(&observed);
        let health = if nodes.iter().all(|node| matches!(node.state, NodeState::NeverJoined | NodeState::Absent)) {
            Health::Idle
        } else if graph.presences.is_empty() {
            Health::Down
        } else if partitions > count_groups(&configured) {
            Health::Split
        } else if links_down > 0
            || nodes.iter().any(|node| node.state != NodeState::Present && !node.drained)
            || services.iter().any(|service| service.degraded > 0 || service.is_unserved())
        {
            Health::Degraded
        } else {
            Health::Healthy
        };
        Self { health, partitions: u32::try_from(partitions).unwrap_or(u32::MAX), links_down, nodes, services }
    }
}
