//! The topology of meshes: their nodes, the regions where these are, and the routes between them.
//!
//! Field names, defaults and statuses are those of the tables `mesh`, `nodes`, `routes` and `regions` in the databases of
//! existing mesh engines. The serialized types are frozen (kind `TopologyItem`, version 1).

use std::fmt;

use serde::{Deserialize, Serialize};

/// A mesh.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Mesh {
    /// `mesh_` and a ULID.
    pub id: String,
    /// The name, which is unique.
    pub name: String,
    /// The purpose of the mesh.
    pub description: String,
    /// Who may join.
    pub join: JoinPolicy,
    /// The argon2 hash of the join key, if there is one. It is never returned to callers: they get `None`, or an empty text after
    /// an edit that [changes the key](Edit::changes_join_key).
    pub join_key_hash: Option<String>,
    /// The status.
    pub status: Status,
}

/// A region, in which nodes can be.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Region {
    /// `region_` and a ULID.
    pub id: String,
    /// The name, which is unique.
    pub name: String,
    /// A description.
    pub description: String,
    /// The provider, such as `AWS`.
    pub kind: String,
    /// A description of the location.
    pub location: String,
    /// The latitude in degrees; north is positive.
    pub latitude: Option<f64>,
    /// The longitude in degrees; east is positive.
    pub longitude: Option<f64>,
    /// Whether the region represents the whole world.
    pub global: bool,
    /// The status.
    pub status: Status,
}

/// A node of a mesh.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// `node_` and a ULID.
    pub id: String,
    /// The id of its mesh.
    pub mesh_id: String,
    /// The name, which is unique within its mesh.
    pub name: String,
    /// The purpose of the node.
    pub description: String,
    /// The platform, such as `linux-amd64`.
    pub platform: String,
    /// The version of its software.
    pub version: String,
    /// The id of its region.
    pub region_id: Option<String>,
    /// The public key, in the format that the mesh uses.
    pub public_key: String,
    /// The host name or IP address.
    pub ip_address: String,
    /// The port, from 1 to 65,535.
    pub port: u16,
    /// The status.
    pub status: Status,
}

/// A route between two nodes of the same mesh.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Route {
    /// `route_` and a ULID.
    pub id: String,
    /// The id of the node where it begins.
    pub source_node_id: String,
    /// The id of the node where it ends. There is at most one route from one node to another.
    pub target_node_id: String,
    /// Whether it can be used in both directions.
    pub bidirectional: bool,
    /// The latency in milliseconds; not negative.
    pub latency: f64,
    /// The bandwidth in megabits per second; not negative.
    pub bandwidth: f64,
    /// The cost of using it; not negative.
    pub cost: u32,
    /// The status.
    pub status: Status,
}

/// An item of the topology. Frozen: new variants go at the end, behind a feature level.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Item {
    /// A mesh.
    Mesh(Mesh),
    /// A region.
    Region(Region),
    /// A node.
    Node(Node),
    /// A route.
    Route(Route),
}

/// The kind of an item. The order matters: items refer only to items of earlier kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ItemKind {
    /// A mesh.
    Mesh,
    /// A region.
    Region,
    /// A node.
    Node,
    /// A route.
    Route,
}

impl ItemKind {
    /// All kinds, in order.
    pub const ALL: [Self; 4] = [Self::Mesh, Self::Region, Self::Node, Self::Route];

    /// The prefix of ids of this kind, without the underscore.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Mesh => "mesh",
            Self::Region => "region",
            Self::Node => "node",
            Self::Route => "route",
        }
    }
}

impl Item {
    /// Its kind.
    pub fn kind(&self) -> ItemKind {
        match self {
            Self::Mesh(_) => ItemKind::Mesh,
            Self::Region(_) => ItemKind::Region,
            Self::Node(_) => ItemKind::Node,
            Self::Route(_) => ItemKind::Route,
        }
    }

    /// Its id.
    pub fn id(&self) -> &str {
        match self {
            Self::Mesh(mesh) => &mesh.id,
            Self::Region(region) => &region.id,
            Self::Node(node) => &node.id,
            Self::Route(route) => &route.id,
        }
    }

    /// The name; `None` for routes.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Mesh(mesh) => Some(&mesh.name),
            Self::Region(region) => Some(&region.name),
            Self::Node(node) => Some(&node.name),
            Self::Route(_) => None,
        }
    }
}

/// The change of one item.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Edit {
    /// The item before the change; `None` if it was created.
    pub before: Option<Item>,
    /// The item after the change; `None` if it was deleted.
    pub after: Option<Item>,
}

impl Edit {
    /// The item before the change, or after it if it was created.
    pub fn item(&self) -> Option<&Item> {
        self.before.as_ref().or(self.after.as_ref())
    }

    /// Whether it sets, replaces or removes the join key of an existing mesh.
    pub fn changes_join_key(&self) -> bool {
        matches!(
            (&self.before, &self.after),
            (Some(Item::Mesh(before)), Some(Item::Mesh(after))) if before.join_key_hash != after.join_key_hash
        )
    }
}

/// The kind of a change of the topology. Frozen: new variants go at the end, behind a feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Single items were changed.
    Edit,
    /// A specification was applied, and needs no confirmation.
    Apply,
    /// A specification was applied, and is rolled back unless it is confirmed within this many milliseconds.
    ApplyUnconfirmed(u64),
    /// The change at this revision was confirmed.
    Confirm(u64),
    /// The topology of this revision was restored by a caller.
    Rollback(u64),
    /// The topology of this revision was restored, because a later change was not confirmed.
    Unconfirmed(u64),
}

/// An entry of the history. A very large change consists of several entries with the same revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// Who made the change: the authenticated caller, followed by `on behalf of` and the author that it named, if any.
    pub author: String,
    /// The reason, as the author gave it.
    pub reason: String,
    /// The kind of the change.
    pub cause: Cause,
    /// The changes of the individual items.
    pub edits: Vec<Edit>,
}

/// A change that has not been confirmed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The revision that is restored if the change is not confirmed.
    pub before: u64,
    /// Who made the change.
    pub author: String,
    /// The confirmation timeout, in milliseconds of log time.
    pub confirm_ms: u64,
}

/// An entry of the history, with its revision and time.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryEntry {
    /// The revision of the change.
    pub revision: u64,
    /// When the change was made, in milliseconds since 1970.
    pub at_ms: u64,
    /// The change, or a part of it.
    pub change: Change,
}

/// A mesh with its nodes, routes and regions.
#[derive(Clone, Debug, PartialEq)]
pub struct MeshTopology {
    /// The mesh.
    pub mesh: Mesh,
    /// Its nodes, in order of their names.
    pub nodes: Vec<Node>,
    /// The routes between them.
    pub routes: Vec<Route>,
    /// The regions of its nodes.
    pub regions: Vec<Region>,
    /// The revision of the last change of any mesh.
    pub changed: u64,
}

/// Selects nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// The nodes of this mesh.
    pub mesh_id: String,
    /// Only nodes with these ids; empty for all.
    pub node_ids: Vec<String>,
    /// Only nodes in this region; empty for all regions.
    pub region_id: String,
}

/// The revision that a node has applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// The node's id.
    pub node_id: String,
    /// The name of the node.
    pub node_name: String,
    /// The revision that it has applied; 0 if it has never reported one.
    pub revision: u64,
    /// When it reported that, in milliseconds since 1970; 0 if it never has.
    pub reported_at_ms: u64,
}

/// The author of a change, and the reason for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Note {
    /// The author.
    pub author: String,
    /// The reason.
    pub reason: String,
}

/// A node to be created. Fields that are empty or `None` get their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewNode {
    /// The name; see [`Node`] for this and the other fields.
    pub name: String,
    /// May be empty.
    pub description: String,
    /// `linux-amd64` if empty.
    pub platform: String,
    /// `1.0.0` if empty.
    pub version: String,
    /// Empty if the node is in no region.
    pub region_id: String,
    /// May be empty.
    pub public_key: String,
    /// Must not be empty.
    pub ip_address: String,
    /// 8443 if `None`.
    pub port: Option<u32>,
}

/// A change of a mesh. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshChange {
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// The join policy.
    pub join: Option<JoinPolicy>,
    /// The hash of a new join key.
    pub join_key_hash: Option<String>,
    /// The status.
    pub status: Option<Status>,
}

/// A change of a node. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeChange {
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// The platform.
    pub platform: Option<String>,
    /// The version.
    pub version: Option<String>,
    /// The region; empty for none.
    pub region_id: Option<String>,
    /// The public key.
    pub public_key: Option<String>,
    /// Host name or IP address.
    pub ip_address: Option<String>,
    /// The port.
    pub port: Option<u32>,
    /// The status.
    pub status: Option<Status>,
}

/// A change of a route, or the fields of a new one. Fields that are `None` stay as they are, or get their defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RouteChange {
    /// Whether it can be used in both directions.
    pub bidirectional: Option<bool>,
    /// The latency in milliseconds.
    pub latency: Option<f64>,
    /// The bandwidth in megabits per second.
    pub bandwidth: Option<f64>,
    /// The cost of using it.
    pub cost: Option<i64>,
    /// The status.
    pub status: Option<Status>,
}

/// A change of a region, or the fields of a new one. Fields that are `None` stay as they are, or get their defaults.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RegionChange {
    /// The name.
    pub name: Option<String>,
    /// The description.
    pub description: Option<String>,
    /// The provider; `AWS` by default.
    pub kind: Option<String>,
    /// A description of the location.
    pub location: Option<String>,
    /// The latitude in degrees; north is positive.
    pub latitude: Option<f64>,
    /// The longitude in degrees; east is positive.
    pub longitude: Option<f64>,
    /// Whether the region represents the whole world.
    pub global: Option<bool>,
    /// The status.
    pub status: Option<Status>,
}

/// The specification of a whole mesh. It refers to nodes and regions by their names.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spec {
    /// The name of the mesh, which is created if it does not exist.
    pub mesh: String,
    /// The other fields of the mesh.
    pub mesh_change: MeshChange,
    /// Regions to create or change. Others are kept, since other meshes may use them.
    pub regions: Vec<(String, RegionChange)>,
    /// The nodes of the mesh. Existing nodes that are not in this list are deleted.
    pub nodes: Vec<NodeSpec>,
    /// The routes of the mesh. Existing routes between its nodes that are not in this list are deleted.
    pub routes: Vec<RouteSpec>,
}

/// What to keep even if a [`Spec`] does not contain it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeepExisting {
    /// Existing nodes of the mesh.
    pub nodes: bool,
    /// Existing routes between them.
    pub routes: bool,
}

/// A node in a [`Spec`]. Fields that are `None` stay as they are, or get their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSpec {
    /// The name.
    pub name: String,
    /// The name of the region; `None` if the node is in no region.
    pub region: Option<String>,
    /// The other fields. `name` and `region_id` are ignored.
    pub change: NodeChange,
}

/// A route of a [`Spec`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RouteSpec {
    /// The name of the node where it begins.
    pub source: String,
    /// The name of the node where it ends.
    pub target: String,
    /// The other fields.
    pub change: RouteChange,
}

/// Defines the statuses and their names. The order of the variants never changes.
macro_rules! statuses {
    ($($variant:ident $name:literal,)*) => {
        /// The status of a mesh, node, route or region. Frozen: new variants go at the end, behind a feature level.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "the names say it")]
        pub enum Status {
            $($variant,)*
        }

        impl Status {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name as it is printed and parsed.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!("STATUS_", $name),)*
                }
            }
        }
    };
}

statuses! {
    Healthy "HEALTHY",
    Degraded "DEGRADED",
    Unhealthy "UNHEALTHY",
    Pending "PENDING",
    Unknown "UNKNOWN",
    Success "SUCCESS",
    Failure "FAILURE",
    Starting "STARTING",
    Stopping "STOPPING",
    Stopped "STOPPED",
    Started "STARTED",
    Created "CREATED",
    Deleted "DELETED",
    Updated "UPDATED",
    Connected "CONNECTED",
    Disconnected "DISCONNECTED",
    Connecting "CONNECTING",
    Disconnecting "DISCONNECTING",
    Reconnecting "RECONNECTING",
    Error "ERROR",
    Warning "WARNING",
    Info "INFO",
    Debug "DEBUG",
    Trace "TRACE",
    Empty "EMPTY",
    Joining "JOINING",
    Leaving "LEAVING",
    Seeding "SEEDING",
    Orphaned "ORPHANED",
    Sent "SENT",
    Cancelled "CANCELLED",
    Processing "PROCESSING",
    Done "DONE",
    Received "RECEIVED",
    Active "ACTIVE",
    Clean "CLEAN",
    Inconsistent "INCONSISTENT",
}

impl Status {
    /// Finds a status by its name, with or without `STATUS_`.
    pub fn named(name: &str) -> Option<Self> {
        let has_name = |status: &&Self| status.name() == name || status.name().strip_prefix("STATUS_") == Some(name);
        Self::ALL.iter().find(has_name).copied()
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Who may join a mesh. Frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinPolicy {
    /// Everybody.
    Open,
    /// Everybody who has the join key.
    #[default]
    KeyRequired,
    /// Nobody.
    Closed,
}

impl JoinPolicy {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Open, Self::KeyRequired, Self::Closed];

    /// The name as it is printed and parsed.
    pub fn name(self) -> &'static str {
        match self {
            Self::Open => "OPEN",
            Self::KeyRequired => "KEY_REQUIRED",
            Self::Closed => "CLOSED",
        }
    }

    /// Finds a policy by its name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name() == name)
    }
}

impl fmt::Display for JoinPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_and_join_policy_names_round_trip() {
        assert_eq!(Status::ALL.len(), 37);
        for status in Status::ALL {
            assert_eq!(Status::named(status.name()), Some(*status));
        }
        assert_eq!(Status::named("PENDING"), Some(Status::Pending));
        assert_eq!(Status::named("pending"), None);
        for policy in JoinPolicy::ALL {
            assert_eq!(JoinPolicy::named(policy.name()), Some(policy));
        }
    }
}
