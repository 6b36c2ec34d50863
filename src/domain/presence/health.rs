//! Computes the observed health of a mesh and of each of its nodes.

use std::collections::BTreeMap;

use meshstore_api::{
    Result,
    model::{
        health::{MeshHealth, NodeHealth, NodeState, ServiceHealth},
        presence::DRAINED,
        service::{Selector, prefer_healthy},
        topology::Node,
    },
};
use meshstore_core::View;

use super::{
    damping::Flaps,
    engine::StoredEngine,
    last_presence::{End, LastPresence},
    meshes::Mesh,
};
use crate::{
    mesh::mailbox::services::filled_mailboxes,
    mesh::mailbox::status,
    topology::{address, item},
};

/// What the observing node knows beyond the replicated state.
#[derive(Clone, Copy, Debug)]
pub struct Observer {
    /// Milliseconds since 1970.
    pub wall_ms: u64,
}

impl Observer {
    /// The health of a mesh that was read from this view.
    pub fn health(&self, view: &View, mesh: &Mesh) -> Result<MeshHealth> {
        let mut nodes: Vec<_> =
            mesh.graph.nodes.values().map(|node| self.node(view, mesh, node)).collect::<Result<_>>()?;
        nodes.sort_by(|a, b| a.node_name.cmp(&b.node_name));
        let services = services(view, &mesh.id, &nodes)?;
        Ok(MeshHealth::assess(&mesh.graph, nodes, services))
    }

    fn node(&self, view: &View, mesh: &Mesh, node: &Node) -> Result<NodeHealth> {
        let address = address::stored(view, &node.id)?.unwrap_or_default();
        let (state, since_ms) = match mesh.graph.presences.get(&node.id) {
            Some(presence) => (NodeState::Present, presence.since_ms),
            None => self.absence(view, node, &address)?,
        };
        Ok(NodeHealth {
            node_id: node.id.clone(),
            node_name: node.name.clone(),
            state,
            since_ms,
            drained: node.status == DRAINED,
            services: mesh.engines.get(&node.id).map(StoredEngine::services).unwrap_or_default(),
            damped_peers: Flaps::read(view, &node.id)?.damped_peers(),
            backlog: Some(status::backlog(view, &address)?),
            address,
        })
    }

    /// Why a node is absent, and since when.
    fn absence(&self, view: &View, node: &Node, address: &str) -> Result<(NodeState, u64)> {
        let Some(last) = LastPresence::read(view, &node.id)? else {
            let created_at_ms = view.record(&item::key(&node.id))?.map_or(0, |record| record.created_at_ms);
            return Ok((NodeState::NeverJoined, created_at_ms));
        };
        // The leader takes a moment to record an end.
        let since_ms = if last.end().is_some() { last.updated_at_ms } else { self.wall_ms };
        Ok(match last.end().unwrap_or_else(|| last.unrecorded_end(node, address)) {
            End::Left => (NodeState::Left, since_ms),
            End::Failed => (NodeState::Failed, since_ms),
        })
    }
}

/// The services that nodes advertise, and the selectors for which there is mail.
fn services(view: &View, mesh_id: &str, nodes: &[NodeHealth]) -> Result<Vec<ServiceHealth>> {
    let mut by_name: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for node in nodes {
        node.services.iter().for_each(|service| by_name.entry(&service.name).or_default().push((node, service)));
    }
    let mut addresses = filled_mailboxes(view, mesh_id)?;
    addresses.extend(by_name.keys().map(|name| Selector { name, tag: None }.mailbox(mesh_id)));
    addresses.sort_unstable();
    addresses.dedup();
    let mut services = Vec::new();
    for address in &addresses {
        let Some((_, selector)) = Selector::of_mailbox(address) else { continue };
        let named = by_name.get(selector.name).into_iter().flatten();
        let mut instances: Vec<_> = named.copied().filter(|(_, service)| selector.matches(service)).collect();
        let advertised = instances.len();
        let degraded = instances.iter().filter(|(_, service)| service.is_degraded()).count();
        instances.retain(|(node, service)| service.ready && !node.drained);
        prefer_healthy(&mut instances);
        let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        services.push(ServiceHealth {
            name: selector.to_string(),
            address: address.clone(),
            instances: number(advertised),
            ready: number(instances.len()),
            degraded: number(degraded),
            backlog: Some(status::backlog(view, address)?),
        });
    }
    Ok(services)
}
