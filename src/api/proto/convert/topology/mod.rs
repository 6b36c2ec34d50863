//! Conversions of the topology: its items, its history, and the progress of nodes. Desired changes are in `changes.rs`.

mod changes;
mod responses;

pub use changes::{mesh_fields, spec, spec_message};
pub use responses::for_wire;

use super::{expected, list, optional, stored, v1, version_of};
use crate::{
    Error, Result,
    model::{
        mesh::{Page, Stored},
        topology::{
            Cause, Change, Edit, HistoryEntry, Item, JoinPolicy, Mesh, MeshTopology, Node, Note, Pending, Region,
            Route, Selector, Status,
        },
    },
};

/// Parses a status. Errors: `InvalidArgument`, which names `field`.
fn status(field: &str, name: &str) -> Result<Status> {
    Status::named(name).ok_or_else(|| Error::invalid(field, name, "must be a status, like STATUS_HEALTHY"))
}

fn join_policy(name: &str) -> Result<JoinPolicy> {
    JoinPolicy::named(name).ok_or_else(|| Error::invalid("allow_join", name, "must be OPEN, KEY_REQUIRED or CLOSED"))
}

/// Turns a parser's `InvalidArgument` into `Unexpected`: a malformed response is not the caller's mistake.
fn in_response<T>(result: Result<T>) -> Result<T> {
    result.map_err(|error| Error::Unexpected(format!("the response is malformed: {error}")))
}

convert_struct!(Note <=> Note { author, reason });

impl From<Mesh> for v1::MeshInfo {
    fn from(mesh: Mesh) -> Self {
        Self {
            mesh_id: mesh.id,
            mesh_name: mesh.name,
            mesh_description: mesh.description,
            allow_join: mesh.join.name().into(),
            status: mesh.status.name().into(),
            version: None,
        }
    }
}

impl TryFrom<v1::MeshInfo> for Mesh {
    type Error = Error;

    /// The result has no hash of the join key, which is never sent.
    fn try_from(mesh: v1::MeshInfo) -> Result<Self> {
        Ok(Self {
            id: mesh.mesh_id,
            name: mesh.mesh_name,
            description: mesh.mesh_description,
            join: in_response(join_policy(&mesh.allow_join))?,
            join_key_hash: None,
            status: in_response(status("status", &mesh.status))?,
        })
    }
}

impl From<Node> for v1::NodeInfo {
    fn from(node: Node) -> Self {
        Self {
            node_id: node.id,
            mesh_id: node.mesh_id,
            node_name: node.name,
            node_description: node.description,
            node_platform: node.platform,
            node_version: node.version,
            region_id: node.region_id.unwrap_or_default(),
            public_key: node.public_key,
            ip_address: node.ip_address,
            port: node.port.into(),
            status: node.status.name().into(),
            version: None,
        }
    }
}

impl TryFrom<v1::NodeInfo> for Node {
    type Error = Error;

    fn try_from(node: v1::NodeInfo) -> Result<Self> {
        let port = u16::try_from(node.port);
        Ok(Self {
            id: node.node_id,
            mesh_id: node.mesh_id,
            name: node.node_name,
            description: node.node_description,
            platform: node.node_platform,
            version: node.node_version,
            region_id: Some(node.region_id).filter(|id| !id.is_empty()),
            public_key: node.public_key,
            ip_address: node.ip_address,
            port: port.map_err(|_| Error::Unexpected(format!("the response has the port {}", node.port)))?,
            status: in_response(status("status", &node.status))?,
        })
    }
}

try_convert_struct!(Route <=> RouteInfo {
    id = route_id, source_node_id, target_node_id, bidirectional, latency, bandwidth, cost, status via status_name,
} without version);

try_convert_struct!(Region <=> RegionInfo {
    id = region_id, name = region_name, description = region_description, kind = region_type,
    location = region_location, latitude, longitude, global = global_region, status via status_name,
} without version);

impl From<Item> for v1::TopologyItem {
    fn from(item: Item) -> Self {
        use v1::topology_item::Item as Wire;
        let item = match item {
            Item::Mesh(mesh) => Wire::Mesh(mesh.into()),
            Item::Node(node) => Wire::Node(node.into()),
            Item::Route(route) => Wire::Route(route.into()),
            Item::Region(region) => Wire::Region(region.into()),
        };
        Self { item: Some(item) }
    }
}

impl TryFrom<v1::TopologyItem> for Item {
    type Error = Error;

    fn try_from(item: v1::TopologyItem) -> Result<Self> {
        use v1::topology_item::Item as Wire;
        Ok(match expected("item", item.item)? {
            Wire::Mesh(mesh) => Self::Mesh(mesh.try_into()?),
            Wire::Node(node) => Self::Node(node.try_into()?),
            Wire::Route(route) => Self::Route(route.try_into()?),
            Wire::Region(region) => Self::Region(region.try_into()?),
        })
    }
}

impl From<Edit> for v1::Edit {
    fn from(edit: Edit) -> Self {
        let join_key_changed = edit.changes_join_key();
        Self { before: edit.before.map(Into::into), after: edit.after.map(Into::into), join_key_changed }
    }
}

impl TryFrom<v1::Edit> for Edit {
    type Error = Error;

    fn try_from(edit: v1::Edit) -> Result<Self> {
        let before = optional::try_convert("before", edit.before)?;
        let mut after: Option<Item> = optional::try_convert("after", edit.after)?;
        // `Edit` is frozen, so an empty hash carries the fact.
        if let Some(Item::Mesh(mesh)) = &mut after {
            mesh.join_key_hash = edit.join_key_changed.then(String::new);
        }
        Ok(Self { before, after })
    }
}

/// Converts the edits in a response.
pub fn edits(edits: Vec<v1::Edit>) -> Result<Vec<Edit>> {
    edits.into_iter().map(TryInto::try_into).collect()
}

macro_rules! stored_item {
    ($($kind:ident $info:ident $one:ident;)*) => {
        $(
            impl TryFrom<Stored<Item>> for v1::$info {
                type Error = Error;

                fn try_from(stored: Stored<Item>) -> Result<Self> {
                    let version = Some(version_of(&stored));
                    match stored.value {
                        Item::$kind(item) => Ok(Self { version, ..item.into() }),
                        other => Err(Error::Unexpected(format!("{} has another kind", other.id()))),
                    }
                }
            }

            /// Converts an item in a response, with its timestamps, revisions and version.
            pub fn $one(mut info: v1::$info) -> Result<Stored<$kind>> {
                let version = info.version.take();
                stored(info.try_into()?, version)
            }
        )*
    };
}

stored_item! {
    Mesh MeshInfo stored_mesh;
    Node NodeInfo stored_node;
    Route RouteInfo stored_route;
    Region RegionInfo stored_region;
}

impl From<HistoryEntry> for v1::HistoryEntry {
    fn from(HistoryEntry { revision, at_ms, change }: HistoryEntry) -> Self {
        use v1::history_entry::Cause as Wire;
        let Change { author, reason, cause, edits } = change;
        let cause = match cause {
            Cause::Edit => Wire::Edit(true),
            Cause::Apply => Wire::Apply(true),
            Cause::ApplyUnconfirmed(ms) => Wire::ApplyToConfirmMs(ms),
            Cause::Confirm(revision) => Wire::ConfirmOf(revision),
            Cause::Rollback(revision) => Wire::RollbackTo(revision),
            Cause::Unconfirmed(revision) => Wire::UnconfirmedTo(revision),
        };
        let edits = list::convert(edits);
        Self { revision, at_ms, author, reason, cause: Some(cause), edits }
    }
}

impl TryFrom<v1::HistoryEntry> for HistoryEntry {
    type Error = Error;

    fn try_from(entry: v1::HistoryEntry) -> Result<Self> {
        use v1::history_entry::Cause as Wire;
        let v1::HistoryEntry { revision, at_ms, author, reason, cause, edits: edited } = entry;
        let cause = match expected("cause", cause)? {
            Wire::Edit(_) => Cause::Edit,
            Wire::Apply(_) => Cause::Apply,
            Wire::ApplyToConfirmMs(ms) => Cause::ApplyUnconfirmed(ms),
            Wire::ConfirmOf(revision) => Cause::Confirm(revision),
            Wire::RollbackTo(revision) => Cause::Rollback(revision),
            Wire::UnconfirmedTo(revision) => Cause::Unconfirmed(revision),
        };
        Ok(Self { revision, at_ms, change: Change { author, reason, cause, edits: edits(edited)? } })
    }
}

impl v1::PendingChange {
    /// Describes the unconfirmed change that was made at `revision`.
    pub fn new(revision: u64, pending: Pending) -> Self {
        let Pending { before, author, confirm_ms } = pending;
        Self { revision, author, confirm_within_ms: confirm_ms, before }
    }
}

impl From<v1::PendingChange> for (u64, Pending) {
    fn from(pending: v1::PendingChange) -> Self {
        let v1::PendingChange { revision, author, confirm_within_ms: confirm_ms, before } = pending;
        (revision, Pending { before, author, confirm_ms })
    }
}

convert_struct!(Selector <=> NodeSelector { mesh_id, node_ids, region_id });

read_response!(ShowTopologyResponse, MeshTopology, |topology| Self {
    mesh: Some(topology.mesh.into()),
    nodes: list::convert(topology.nodes),
    routes: list::convert(topology.routes),
    regions: list::convert(topology.regions),
    changed_revision: topology.changed,
});

impl TryFrom<v1::ShowTopologyResponse> for MeshTopology {
    type Error = Error;

    fn try_from(response: v1::ShowTopologyResponse) -> Result<Self> {
        Ok(Self {
            mesh: expected("mesh", response.mesh)?.try_into()?,
            nodes: response.nodes.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            routes: response.routes.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            regions: response.regions.into_iter().map(TryInto::try_into).collect::<Result<_>>()?,
            changed: response.changed_revision,
        })
    }
}

/// Makes a page of the items in a response.
pub fn page<T>(items: Vec<T>, next_cursor: String, header: Option<v1::ReadHeader>) -> Result<Page<T>> {
    Ok(Page { items, next_cursor, revision: expected("header", header)?.revision })
}

/// A status in a response.
mod status_name {
    use super::{Result, Status, in_response, status};

    pub(super) fn convert(value: Status) -> String {
        value.name().into()
    }

    pub(super) fn try_convert(field: &str, value: String) -> Result<Status> {
        in_response(status(field, &value))
    }
}
