//! Resolves node names, which are unique only within a mesh.
//!
//! The *address* of a node is its name, or `MESH/NAME` if a node of another mesh had that name first. A command that is
//! given the mesh accepts the plain name. Other commands accept the address, or `MESH/NAME` for any node.

use futures_util::{StreamExt, TryStreamExt, stream};
use meshstore_api::{Error, Result, model::mail::qualified_address};
use meshstore_client::topology::{Node, Topology};
use serde_json::Value;

/// Maximum number of concurrent address lookups.
const CONCURRENT_LOOKUPS: usize = 32;

/// Looks up a node by its name in a mesh. If the mesh has no such node, falls back to the node with that address in
/// another mesh, so that the cluster can reject the request with a specific reason.
pub(super) async fn node_in(topology: &Topology, mesh_id: &str, name: &str) -> Result<Node> {
    let by_address = topology.node_by_name(name).await.map(|node| node.value);
    match &by_address {
        Ok(node) if node.mesh_id != mesh_id => {}
        Err(Error::NotFound { .. }) => {}
        _ => return by_address,
    }
    let mesh = topology.mesh(mesh_id).await?.value.name;
    topology.node_by_name(&qualified_address(&mesh, name)).await.map(|node| node.value).or(by_address)
}

/// The address of the node with this id and name in a mesh.
pub(super) async fn of(topology: &Topology, mesh: &str, node_id: &str, name: &str) -> Result<String> {
    match topology.node_by_name(name).await {
        Ok(owner) if owner.value.id == node_id => Ok(name.into()),
        Ok(_) | Err(Error::NotFound { .. }) => Ok(qualified_address(mesh, name)),
        Err(error) => Err(error),
    }
}

/// The addresses of nodes of a mesh, in the same order.
pub(super) async fn of_all<'a>(
    topology: &Topology,
    mesh: &str,
    nodes: impl Iterator<Item = &'a Node>,
) -> Result<Vec<String>> {
    let lookups = stream::iter(nodes).map(|node| of(topology, mesh, &node.id, &node.name));
    lookups.buffered(CONCURRENT_LOOKUPS).try_collect().await
}

/// Resolves a `MESH/NAME` argument to the node's address. Returns the argument unchanged if the lookup fails, since the
/// caller may lack permission to read the topology.
pub(super) async fn resolve(topology: &Topology, argument: String) -> String {
    if !argument.contains('/') {
        return argument;
    }
    let lookup = async {
        let node = topology.node_by_name(&argument).await?.value;
        let mesh = topology.mesh(&node.mesh_id).await?.value.name;
        of(topology, &mesh, &node.id, &node.name).await
    };
    lookup.await.unwrap_or(argument)
}

/// The display name of a node, with its address if that differs.
pub(super) fn label(name: &str, address: &str) -> String {
    if name == address { name.into() } else { format!("{name} ({address})") }
}

/// Adds the address to the JSON of a node.
pub(super) fn put(node: &mut Value, address: &str) {
    if let Some(members) = node.as_object_mut() {
        members.insert("address".into(), address.into());
    }
}
