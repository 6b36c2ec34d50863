//! Conversions of services, and of the health of meshes.

use super::{
    expected, list,
    v1::{self, node_health::State, show_mesh_health_response},
};
use crate::{
    Error, Result,
    model::{
        health::{Backlog, Health, MeshHealth, NodeHealth, NodeState, ServiceHealth},
        service::{ChangedServices, NodeServices, Service},
    },
};

impl From<Service> for v1::ServiceInfo {
    fn from(Service { name, port, tags, ready, problem }: Service) -> Self {
        Self { name, port: port.into(), tags, ready, problem }
    }
}

impl TryFrom<v1::ServiceInfo> for Service {
    type Error = Error;

    fn try_from(v1::ServiceInfo { name, port, tags, ready, problem }: v1::ServiceInfo) -> Result<Self> {
        let port = port.try_into().map_err(|_| Error::invalid("port", port.to_string(), "must be at most 65535"))?;
        Ok(Self { name, port, tags, ready, problem })
    }
}

try_convert_struct!(NodeServices <=> NodeServices { node_id, token, services via list });
read_response!(ListServicesResponse, ChangedServices, |changed| Self {
    nodes: list::convert(changed.nodes),
    until_revision: changed.until_revision,
});

convert_struct!(Backlog <=> Backlog { messages, parked, dead_letters });
convert_enum!(Health <=> show_mesh_health_response::Health { Idle, Down, Split, Degraded, Healthy });

impl From<NodeState> for State {
    fn from(state: NodeState) -> Self {
        match state {
            NodeState::Present => Self::Present,
            NodeState::Left => Self::Left,
            NodeState::Failed => Self::Failed,
            NodeState::NeverJoined => Self::NeverJoined,
            NodeState::Absent => Self::Unspecified,
        }
    }
}

impl From<NodeHealth> for v1::NodeHealth {
    fn from(node: NodeHealth) -> Self {
        let NodeHealth { node_id, node_name, address, state, since_ms, drained, services, damped_peers, backlog } =
            node;
        let state = State::from(state).into();
        let services = list::convert(services);
        let backlog = backlog.map(Into::into);
        Self { node_id, node_name, address, state, since_ms, drained, services, damped_peers, backlog }
    }
}

impl TryFrom<v1::NodeHealth> for NodeHealth {
    type Error = Error;

    fn try_from(node: v1::NodeHealth) -> Result<Self> {
        let state = NodeState::ALL.into_iter().find(|state| State::from(*state) == node.state());
        let v1::NodeHealth {
            node_id,
            node_name,
            address,
            state: _,
            since_ms,
            drained,
            services,
            damped_peers,
            backlog,
        } = node;
        let state = expected("state", state)?;
        let services = list::try_convert("services", services)?;
        let backlog = backlog.map(Into::into);
        Ok(Self { node_id, node_name, address, state, since_ms, drained, services, damped_peers, backlog })
    }
}

impl From<ServiceHealth> for v1::ServiceHealth {
    fn from(ServiceHealth { name, address, instances, ready, degraded, backlog }: ServiceHealth) -> Self {
        Self { name, address, instances, ready, degraded, backlog: backlog.map(Into::into) }
    }
}

impl From<v1::ServiceHealth> for ServiceHealth {
    fn from(v1::ServiceHealth { name, address, instances, ready, degraded, backlog }: v1::ServiceHealth) -> Self {
        Self { name, address, instances, ready, degraded, backlog: backlog.map(Into::into) }
    }
}

read_response!(ShowMeshHealthResponse, MeshHealth, |mesh| Self {
    health: show_mesh_health_response::Health::from(mesh.health).into(),
    partitions: mesh.partitions,
    links_down: mesh.links_down,
    nodes: list::convert(mesh.nodes),
    services: list::convert(mesh.services),
});

impl TryFrom<v1::ShowMeshHealthResponse> for MeshHealth {
    type Error = Error;

    fn try_from(response: v1::ShowMeshHealthResponse) -> Result<Self> {
        let v1::ShowMeshHealthResponse { header: _, health, partitions, links_down, nodes, services } = response;
        let health = expected("health", Health::from_wire(health))?;
        Ok(Self {
            health,
            partitions,
            links_down,
            nodes: list::try_convert("nodes", nodes)?,
            services: list::convert(services),
        })
    }
}
