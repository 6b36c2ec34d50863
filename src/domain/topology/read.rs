//! Reads the topology: single items, lists, and everything that belongs to a mesh.

use meshstore_api::{
    Result,
    model::{
        Key,
        key::{escape, prefix_end},
        keyspace::{self, INDEX_NODE_MESH, INDEX_ROUTE_SOURCE, INDEX_ROUTE_TARGET},
        mesh::{Page, PageRequest, Stored},
        topology::{Item, ItemKind, MeshTopology, Node, Region},
    },
};
use meshstore_core::View;

use super::{
    draft::{Draft, HeadState, READ_BATCH, SCOPE},
    item,
    owners::{self, Member},
};
use crate::{
    check::stored,
    list::{Pager, Range},
};

/// Reads an item with its metadata. Errors: `InvalidArgument`; `NotFound`.
pub fn get(view: &View, field: &str, kind: ItemKind, id: &str) -> Result<Stored<Item>> {
    let key = item::key(item::check_id(field, id, kind)?);
    let record = view.record(&key)?.ok_or_else(|| item::missing(kind, id))?;
    Ok(stored(&record, item::decode(view, &key, &record)?))
}

/// Reads an item by its name; a node by its address, its alias, or `MESH/NAME`. Errors: `InvalidArgument`; `NotFound`.
pub fn by_name(view: &View, kind: ItemKind, name: &str) -> Result<Stored<Item>> {
    let draft = Draft::open_anyway(view)?;
    let id = match kind {
        ItemKind::Node => match owners::named(view, name)? {
            Some(Member::Node(owner)) => Some(owner.node_id.clone()),
            Some(Member::Removed(_)) | None => None,
        },
        _ => draft.find_by_name(kind, name)?.map(|existing| existing.id().to_owned()),
    };
    get(view, "name", kind, &id.ok_or_else(|| item::missing(kind, name))?)
}

/// The id of the node of a mesh that has this name, if there is one.
pub(crate) fn node_id_in_mesh(view: &View, mesh_id: &str, name: &str) -> Result<Option<String>> {
    let mut start = Vec::new();
    escape(&mut start, &item::compound_key(mesh_id, name));
    let found = view.entries(INDEX_NODE_MESH, &start, prefix_end(&start).as_deref(), 1)?.pop();
    Ok(found.map(|entry| item::id_of(&entry.record_key)))
}

/// The node with this [address](super::address), if there is one.
pub(crate) fn node_at(view: &View, address: &str) -> Result<Option<Stored<Node>>> {
    let Some(key) = view.owner(keyspace::UNIQUE_NODE_NAME, address.as_bytes())? else { return Ok(None) };
    let record = view.record(&key)?.ok_or_else(|| item::dangling_entry(view, &key))?;
    match item::decode(view, &key, &record)? {
        Item::Node(node) => Ok(Some(stored(&record, node))),
        _ => Err(super::draft::corrupt(view, &key, &"it has a node's address, but is not a node")),
    }
}

/// A request for a page of items.
#[derive(Debug)]
pub struct List {
    pager: Pager,
    /// The index to scan; `None` scans the item records directly.
    index: Option<u32>,
}

/// Requests a page of all meshes or regions, ordered by id, which is the order of their creation. Errors: `InvalidArgument`.
pub fn list(kind: ItemKind, page: &PageRequest) -> Result<List> {
    let prefix = format!("{}_", kind.prefix()).into_bytes();
    let range = Range { end: prefix_end(&prefix), start: prefix };
    Ok(List { pager: Pager::open(keyspace::TOPOLOGY, &kind.prefix(), range, page)?, index: None })
}

/// Requests a page of the nodes of a mesh, ordered by name. Errors: `InvalidArgument`.
pub fn list_nodes(mesh_id: &str, page: &PageRequest) -> Result<List> {
    let start = item::index_prefix(item::check_id("mesh_id", mesh_id, ItemKind::Mesh)?);
    let range = Range { end: prefix_end(&start), start };
    Ok(List { pager: Pager::open(keyspace::TOPOLOGY, &("nodes", mesh_id), range, page)?, index: Some(INDEX_NODE_MESH) })
}

impl List {
    /// The revision at which the page must be read, if it continues a list; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.pager.revision()
    }

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not issue.
    pub fn read(&self, view: &View) -> Result<Page<Stored<Item>>> {
        let fetch = |start: &[u8], end: Option<&[u8]>, limit| match self.index {
            None => {
                let records = view.records(SCOPE, start, end, limit)?;
                Ok(records.into_iter().map(|(key, _)| (key.user_bytes(), key)).collect())
            }
            Some(index) => {
                let entries = view.entries(index, start, end, limit)?;
                Ok(entries.into_iter().map(|entry| (entry.position, entry.record_key)).collect())
            }
        };
        self.pager.read(view, fetch, |_, key: Key| {
            let record = view.record(&key)?.ok_or_else(|| item::dangling_entry(view, &key))?;
            Ok((stored(&record, item::decode(view, &key, &record)?), record.value.len()))
        })
    }
}

/// Reads a mesh with all its nodes and routes, and the regions of its nodes. Errors: `InvalidArgument`; `NotFound`.
pub fn topology(view: &View, mesh_id: &str) -> Result<MeshTopology> {
    let draft = Draft::open_anyway(view)?;
    let mesh = draft.mesh(mesh_id)?;
    let mut nodes = draft.nodes_of(mesh_id)?;
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let mut routes = Vec::new();
    let mut regions = Vec::<Region>::new();
    for node in &nodes {
        routes.extend(draft.routes_from(&node.id)?);
        if let Some(region_id) = &node.region_id
            && regions.iter().all(|region| region.id != *region_id)
        {
            regions.push(draft.region(region_id)?);
        }
    }
    Ok(MeshTopology { mesh, nodes, routes, regions, changed: draft.state().revision })
}

/// The revision of the last change of any mesh; 0 before the first.
pub fn changed_revision(view: &View) -> Result<u64> {
    Ok(HeadState::read(view)?.revision)
}

/// The routes by which a node reaches others: those that begin at it, and bidirectional ones that end at it, in the order of
/// their creation. Empty if there is no such node.
///
/// Errors: `InvalidArgument`.
pub fn routes_for_node(view: &View, node_id: &str) -> Result<Vec<Stored<Item>>> {
    item::check_id("node_id", node_id, ItemKind::Node)?;
    let route = |id: &String| get(view, "route_id", ItemKind::Route, id);
    let mut routes: Vec<Stored<Item>> =
        item::ids_under(view, INDEX_ROUTE_SOURCE, node_id, READ_BATCH)?.iter().map(route).collect::<Result<_>>()?;
    for id in item::ids_under(view, INDEX_ROUTE_TARGET, node_id, READ_BATCH)? {
        let other = route(&id)?;
        if matches!(&other.value, Item::Route(route) if route.bidirectional) {
            routes.push(other);
        }
    }
    routes.sort_by(|a, b| a.value.id().cmp(b.value.id()));
    Ok(routes)
}

/// The key of the record that says to which node of a mesh a storage node belongs.
pub(super) fn identity_key(storage_node: u64) -> Key {
    let mut key = b"identity/".to_vec();
    escape(&mut key, &storage_node.to_be_bytes());
    SCOPE.key(&key)
}

/// The node of a mesh to which a storage node belongs, if any.
pub fn local_identity(view: &View, storage_node: u64) -> Result<Option<String>> {
    let Some(record) = view.record(&identity_key(storage_node))? else { return Ok(None) };
    let text = String::from_utf8(record.value.into());
    text.map(Some).map_err(|error| super::draft::corrupt(view, &identity_key(storage_node), &error))
}
