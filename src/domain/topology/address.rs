//! The address of a node: the name of its mailbox, state, presence and grants, which is unique among all meshes.
//!
//! It is the node's name, unless another node already has that name as its address; then it is `MESH/NAME`. The address
//! is chosen when the node is created or renamed, and is stored as the key of its unique index entry. So a node keeps
//! its address when another node with the same name is removed, and never inherits a mailbox.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Error, Result, limits,
    model::{
        keyspace::{UNIQUE_MESH_NAME, UNIQUE_NODE_NAME},
        mail::qualified_address,
        topology::{Edit, Item, ItemKind, Node},
    },
};
use meshstore_core::View;

use super::{Draft, item, mail_moves, read};

/// A node whose address a change of the topology may affect.
pub(super) struct AddressChange {
    pub(super) id: String,
    /// `None` for a new node.
    pub(super) before: Option<String>,
    /// `None` for a node that is removed.
    pub(super) after: Option<String>,
    /// Set if only the node's mesh is renamed, in which case the node itself is not among the edits.
    pub(super) unedited: Option<Node>,
}

/// A node that needs a new address.
struct NeedsAddress {
    node: Node,
    /// False if only its mesh is renamed: its address stays qualified.
    may_use_name: bool,
}

/// The address that `name` stands for in the mesh of `sender`. If that mesh has never had such a node, it is the name itself.
pub(crate) fn resolve(view: &View, mesh: &str, sender: &str, name: &str) -> Result<String> {
    if mesh.is_empty() || name.is_empty() {
        return Ok(name.into());
    }
    let mesh = current_name(view, mesh, sender)?;
    let qualified = qualified_address(&mesh, name);
    let is_qualified = match read::node_at(view, &qualified)? {
        // A node of another mesh may have exactly this text as its name.
        Some(node) => node.value.name == name,
        // Mail for a removed node must not reach a node with the same name in another mesh.
        None => mail_moves::is_vacated(view, &qualified)? && !is_in_mesh(view, name, &mesh)?,
    };
    Ok(if is_qualified { qualified } else { name.into() })
}

/// The current name of a mesh. After a rename, an engine keeps sending the name under which it joined.
fn current_name(view: &View, mesh: &str, sender: &str) -> Result<String> {
    if view.owner(UNIQUE_MESH_NAME, mesh.as_bytes())?.is_none()
        && let Some(node) = read::node_at(view, sender)?
    {
        let renamed = read::get(view, "mesh", ItemKind::Mesh, &node.value.mesh_id)?.value;
        return Ok(renamed.name().unwrap_or(mesh).into());
    }
    Ok(mesh.into())
}

/// Whether the node at an address belongs to the mesh with this name.
fn is_in_mesh(view: &View, address: &str, mesh: &str) -> Result<bool> {
    let Some(node) = read::node_at(view, address)? else { return Ok(false) };
    Ok(view.owner(UNIQUE_MESH_NAME, mesh.as_bytes())? == Some(item::key(&node.value.mesh_id)))
}

/// The address of a node, if it exists.
pub(crate) fn stored(view: &View, node_id: &str) -> Result<Option<String>> {
    let entries = view.record(&item::key(node_id))?.map(|record| record.entries).unwrap_or_default();
    let entry = entries.iter().find(|entry| entry.unique && entry.scope == UNIQUE_NODE_NAME);
    Ok(entry.map(|entry| String::from_utf8_lossy(&entry.key).into_owned()))
}

/// Assigns addresses to the nodes that the edits affect. Returns the changes by node id. Errors: `Refused` if no
/// address is available for a node.
pub(super) fn assign(view: &View, draft: &Draft<'_>, edits: &[Edit]) -> Result<BTreeMap<String, AddressChange>> {
    let mut affected = BTreeMap::new();
    let mut unaddressed = BTreeMap::new();
    for Edit { before, after } in edits {
        let Some(Item::Node(Node { id, .. })) = after.as_ref().or(before.as_ref()) else { continue };
        let address = stored(view, id)?;
        let keeps_name = before.as_ref().map(Item::name) == after.as_ref().map(Item::name);
        if !keeps_name && let Some(Item::Node(node)) = after {
            unaddressed.insert(id.clone(), NeedsAddress { node: node.clone(), may_use_name: true });
        }
        let after = address.clone().filter(|_| keeps_name);
        affected.insert(id.clone(), AddressChange { id: id.clone(), before: address, after, unedited: None });
    }
    for edit in edits {
        let (Some(Item::Mesh(before)), Some(Item::Mesh(mesh))) = (&edit.before, &edit.after) else { continue };
        if before.name == mesh.name {
            continue;
        }
        for node in draft.nodes_of(&mesh.id)? {
            let address = stored(view, &node.id)?;
            if unaddressed.contains_key(&node.id) || address.as_ref() == Some(&node.name) {
                continue;
            }
            let unedited =
                AddressChange { id: node.id.clone(), before: address, after: None, unedited: Some(node.clone()) };
            affected.entry(node.id.clone()).or_insert(unedited).after = None;
            unaddressed.insert(node.id.clone(), NeedsAddress { node, may_use_name: false });
        }
    }
    let released = affected.values().filter(|node| node.after.is_none());
    let mut space = AddressSpace {
        view,
        released: released.filter_map(|node| node.before.clone()).collect(),
        taken: BTreeSet::new(),
    };
    for (id, NeedsAddress { node, may_use_name }) in unaddressed {
        let address = match may_use_name && space.take(&node.name)? {
            true => node.name,
            false => space.take_qualified(&draft.mesh(&node.mesh_id)?.name, &node.name)?,
        };
        affected.entry(id).and_modify(|affected| affected.after = Some(address));
    }
    Ok(affected)
}

/// The addresses that are in use, with the changes so far.
struct AddressSpace<'v> {
    view: &'v View,
    released: BTreeSet<String>,
    taken: BTreeSet<String>,
}

impl AddressSpace<'_> {
    /// Takes an address if it is free. Returns whether it was.
    fn take(&mut self, address: &str) -> Result<bool> {
        let was_free =
            self.released.contains(address) || self.view.owner(UNIQUE_NODE_NAME, address.as_bytes())?.is_none();
        Ok(was_free && self.taken.insert(address.into()))
    }

    /// Errors: `Refused`.
    fn take_qualified(&mut self, mesh: &str, name: &str) -> Result<String> {
        let address = qualified_address(mesh, name);
        let problem = if address.len() > limits::ID_BYTES {
            format!("is longer than {} bytes", limits::ID_BYTES)
        } else if self.take(&address)? {
            return Ok(address);
        } else {
            "is taken as well".into()
        };
        Err(Error::Refused(format!(
            "a node of another mesh has the name {name:?}, and the address {address:?} {problem}; choose another name"
        )))
    }
}
