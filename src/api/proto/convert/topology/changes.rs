//! Conversions of desired topology: changes of single items, and specifications of whole meshes.

use super::{join_policy, status};
use crate::{
    Error, Result,
    model::topology::{MeshChange, NewNode, NodeChange, NodeSpec, RegionChange, RouteChange, RouteSpec, Spec, Status},
    proto::{convert::required, v1},
};

impl v1::MeshFields {
    /// The change in the message, and the join key, which must still be hashed. Errors: `InvalidArgument`.
    pub fn open(self) -> Result<(MeshChange, Option<String>)> {
        let Self { mesh_name, mesh_description, allow_join, join_key, status: status_name } = self;
        if join_key.as_deref() == Some("") {
            return Err(Error::invalid("join_key", "", "must not be empty"));
        }
        let change = MeshChange {
            name: mesh_name,
            description: mesh_description,
            join: allow_join.map(|name| join_policy(&name)).transpose()?,
            join_key_hash: None,
            status: status_name.map(|name| status("status", &name)).transpose()?,
        };
        Ok((change, join_key))
    }
}

/// Converts changes of a mesh, with the join key in plain text.
pub fn mesh_fields(change: MeshChange, join_key: Option<String>) -> v1::MeshFields {
    v1::MeshFields {
        mesh_name: change.name,
        mesh_description: change.description,
        allow_join: change.join.map(|policy| policy.name().into()),
        join_key,
        status: change.status.map(|status| status.name().into()),
    }
}

/// A new node needs certain fields, and cannot have a status yet. Errors: `InvalidArgument`.
impl TryFrom<v1::NodeFields> for NewNode {
    type Error = Error;

    fn try_from(fields: v1::NodeFields) -> Result<Self> {
        let NodeChange { name, description, platform, version, region_id, public_key, ip_address, port, status } =
            fields.try_into()?;
        if let Some(status) = status {
            return Err(Error::invalid(
                "status",
                status.name(),
                "must not be given for a new node, which is STATUS_PENDING",
            ));
        }
        Ok(Self {
            name: required("node_name", name)?,
            description: description.unwrap_or_default(),
            platform: platform.unwrap_or_default(),
            version: version.unwrap_or_default(),
            region_id: region_id.unwrap_or_default(),
            public_key: public_key.unwrap_or_default(),
            ip_address: required("ip_address", ip_address)?,
            port,
        })
    }
}

try_convert_struct!(NodeChange <=> NodeFields {
    name = node_name, description = node_description, platform = node_platform, version = node_version, region_id,
    public_key, ip_address, port, status via optional_status,
});

try_convert_struct!(RouteChange <=> RouteFields {
    bidirectional, latency, bandwidth, cost, status via optional_status,
});

try_convert_struct!(RegionChange <=> RegionFields {
    name = region_name, description = region_description, kind = region_type, location = region_location, latitude,
    longitude, global = global_region, status via optional_status,
});

/// Converts the specification of a mesh. Also returns the join key. Errors: `InvalidArgument`, which names the path in the
/// specification.
pub fn spec(spec: v1::TopologySpec) -> Result<(Spec, Option<String>)> {
    let v1::TopologySpec { mesh, regions, nodes, routes } = spec;
    let (mut mesh_change, join_key) =
        required("mesh", mesh).and_then(v1::MeshFields::open).map_err(|error| prefix_field("mesh", error))?;
    let mesh = required("mesh.name", mesh_change.name.take())?;
    let spec = Spec {
        mesh,
        mesh_change,
        regions: convert_each("regions", regions, |fields| {
            let mut change = RegionChange::try_from(fields)?;
            Ok((required("name", change.name.take())?, change))
        })?,
        nodes: convert_each("nodes", nodes, |node| {
            let mut change: NodeChange = node.fields.unwrap_or_default().try_into()?;
            Ok(NodeSpec { name: required("name", change.name.take())?, region: node.region, change })
        })?,
        routes: convert_each("routes", routes, |route| {
            let change = route.fields.unwrap_or_default().try_into()?;
            Ok(RouteSpec { source: route.source, target: route.target, change })
        })?,
    };
    Ok((spec, join_key))
}

fn convert_each<T, U>(list: &str, items: Vec<T>, convert: impl Fn(T) -> Result<U>) -> Result<Vec<U>> {
    let convert_at = |(index, item)| convert(item).map_err(|error| prefix_field(&format!("{list}[{index}]"), error));
    items.into_iter().enumerate().map(convert_at).collect()
}

fn prefix_field(path: &str, error: Error) -> Error {
    match error {
        Error::InvalidArgument { field, value, rule } if field != path => {
            Error::InvalidArgument { field: format!("{path}.{field}"), value, rule }
        }
        other => other,
    }
}

/// Converts the specification of a mesh to a message.
pub fn spec_message(spec: Spec, join_key: Option<String>) -> v1::TopologySpec {
    let Spec { mesh, mesh_change, regions, nodes, routes } = spec;
    let region = |(name, change)| v1::RegionFields { region_name: Some(name), ..v1::RegionFields::from(change) };
    let node = |NodeSpec { name, region, change }| v1::NodeSpec {
        fields: Some(v1::NodeFields { node_name: Some(name), ..v1::NodeFields::from(change) }),
        region,
    };
    let route = |RouteSpec { source, target, change }| v1::RouteSpec { source, target, fields: Some(change.into()) };
    v1::TopologySpec {
        mesh: Some(mesh_fields(MeshChange { name: Some(mesh), ..mesh_change }, join_key)),
        regions: regions.into_iter().map(region).collect(),
        nodes: nodes.into_iter().map(node).collect(),
        routes: routes.into_iter().map(route).collect(),
    }
}

/// A status that a request may leave out.
mod optional_status {
    use super::{Result, Status, status};

    pub(super) fn convert(value: Option<Status>) -> Option<String> {
        value.map(|status| status.name().into())
    }

    pub(super) fn try_convert(field: &str, value: Option<String>) -> Result<Option<Status>> {
        value.map(|name| status(field, &name)).transpose()
    }
}
