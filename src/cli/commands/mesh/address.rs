//! Shows the *addresses* of nodes, which differ from their names after a rename, or if another mailbox had the name first.

use std::collections::BTreeMap;

use meshstore_api::{Error, Result, model::mail::qualified_address};
use meshstore_client::topology::{Edit, Item, Node, Topology};
use serde_json::Value;

/// Looks up a node by its name in a mesh. If the mesh has no such node, falls back to the node with that address, so that the
/// cluster can reject the request with a specific reason.
pub(super) async fn node_in(topology: &Topology, mesh: &str, name: &str) -> Result<Node> {
    match topology.node_by_name(&qualified_address(mesh, name)).await {
        Err(Error::NotFound { .. }) => topology.node_by_name(name).await,
        found => found,
    }
    .map(|node| node.value)
}

/// The address of a node that has just been created.
pub(super) async fn of_new(topology: &Topology, mesh: &str, node_id: &str, name: &str) -> Result<String> {
    match topology.node_by_name(name).await {
        Ok(owner) if owner.value.id == node_id => Ok(name.into()),
        Ok(_) | Err(Error::NotFound { .. }) => Ok(qualified_address(mesh, name)),
        Err(error) => Err(error),
    }
}

/// The addresses of the nodes of a mesh, by their ids.
pub(super) async fn of_all(topology: &Topology, mesh: &str) -> Result<BTreeMap<String, String>> {
    Ok(topology.health(mesh).await?.nodes.into_iter().map(|node| (node.node_id, node.address)).collect())
}

/// A note for each node that the edits have created with an address other than its name.
pub(super) async fn notes(topology: &Topology, mesh: &str, edits: &[Edit]) -> Result<Vec<String>> {
    let created = edits.iter().filter_map(|edit| match edit {
        Edit { before: None, after: Some(Item::Node(node)) } => Some(node),
        _ => None,
    });
    let created: Vec<&Node> = created.collect();
    let addresses = if created.is_empty() { BTreeMap::new() } else { of_all(topology, mesh).await? };
    let note = |node: &Node| {
        let address = addresses.get(&node.id).filter(|address| **address != node.name)?;
        Some(format!("another mailbox has the name {}, so the node's address is {address}", node.name))
    };
    Ok(created.into_iter().filter_map(note).collect())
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
