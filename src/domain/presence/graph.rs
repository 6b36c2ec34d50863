//! The graph of a mesh: its nodes and routes, with presence and link reports. This module reads it, computes paths in
//! it, and translates changed records for its watchers.
//!
//! A watch translates each record by itself, without a view, so that all watchers of a mesh can share one encoded message. The
//! record of a route does not name its mesh. So the changes of all routes are sent, and [`Graph::apply`] drops those of other meshes.

use std::collections::BTreeSet;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, ScopeId,
        paths::{FoundPaths, PathOptions},
        presence::{Graph, GraphChange, GraphItem, LINKS_KEY_PREFIX, PRESENCE_KEY_PREFIX},
        topology::{Item, ItemKind},
        watch::{Change, Keys},
    },
};
use meshstore_core::View;
use meshstore_store::codec::Kind;

use super::{StoredPresence, links};
use crate::{
    topology::{PRESENCES, item},
    watch_filter::{Filter, Part},
};

/// Allowance for the tags, lengths and numbers around a name in a response, in bytes.
const NAME_OVERHEAD_BYTES: usize = 8;

/// The records of one kind of item.
struct Section {
    scope: ScopeId,
    /// Prepended to the key of a record to form the key of its item.
    label: &'static str,
    /// The common prefix of the records' keys.
    prefix: &'static str,
}

/// The sections, ordered by the keys of their items, which is the order in which a watch must send them.
const SECTIONS: [Section; 4] = [
    Section { scope: links::SCOPE, label: LINKS_KEY_PREFIX, prefix: "node_" },
    Section { scope: item::SCOPE, label: "", prefix: "node_" },
    Section { scope: PRESENCES, label: PRESENCE_KEY_PREFIX, prefix: "node_" },
    Section { scope: item::SCOPE, label: "", prefix: "route_" },
];

/// Reads the graph of a mesh. It is empty if there is no such mesh. Errors: `InvalidArgument`.
pub fn read(view: &View, mesh_id: &str) -> Result<Graph> {
    let watched = WatchedGraph::open(mesh_id)?;
    let mut graph = Graph { mesh_id: mesh_id.into(), revision: view.revision(), ..Graph::default() };
    let mut position = Some(Vec::new());
    while let Some(from) = position {
        // `Graph::apply` drops the routes of other meshes, which saves a read per route.
        let Part { changes, next } = watched.part_with_all_routes(view, &from)?;
        for change in changes {
            if let Change::Graph(change) = change {
                graph.apply(change);
            }
        }
        position = next;
    }
    Ok(graph)
}

/// The shortest paths from a node to these others; to all others of its mesh if `to` is empty.
///
/// Errors: `InvalidArgument`, also if the paths do not fit into a response; `NotFound`.
pub fn paths(view: &View, from: &str, to: &[String], options: &PathOptions) -> Result<FoundPaths> {
    let origin = super::node_at(view, "from", from)?.value;
    let from = origin.name.as_str();
    let tree = read(view, &origin.mesh_id)?.paths(from, options)?;
    let destinations: BTreeSet<&String> = match to {
        [] => tree.nodes().iter().filter(|name| *name != from).collect(),
        named => named.iter().collect(),
    };
    let mut found = FoundPaths { revision: view.revision(), ..FoundPaths::default() };
    let mut bytes = 0;
    for name in destinations {
        bytes += name.len() + 2 * NAME_OVERHEAD_BYTES;
        match tree.path(name) {
            Some(path) => {
                bytes +=
                    path.nodes.iter().chain(&path.next_hops).map(|hop| hop.len() + NAME_OVERHEAD_BYTES).sum::<usize>();
                found.paths.push(path);
            }
            None if tree.nodes().binary_search(name).is_ok() => found.unreachable.push(name.clone()),
            None => return Err(item::missing(ItemKind::Node, name)),
        }
        if bytes > limits::ANSWER_BYTES {
            let rule = "must name fewer destinations: their paths do not fit into one response";
            return Err(Error::invalid("to", "", rule));
        }
    }
    Ok(found)
}

/// The graph of one mesh, as the target of a watch.
#[derive(Debug)]
pub(crate) struct WatchedGraph {
    mesh_id: String,
}

impl WatchedGraph {
    /// Errors: `InvalidArgument`.
    pub(crate) fn open(mesh_id: &str) -> Result<Self> {
        Ok(Self { mesh_id: item::check_id("mesh_id", mesh_id, ItemKind::Mesh)?.into() })
    }

    pub(crate) fn scopes() -> Vec<ScopeId> {
        vec![item::SCOPE, PRESENCES, links::SCOPE]
    }

    /// Whether a record may belong to a graph.
    pub(crate) fn selects(key: &Key) -> bool {
        section_of(key).is_some()
    }

    /// Turns a changed record into a change; `None` if it belongs to another mesh.
    pub(crate) fn decode_change(
        &self,
        view: &View,
        key: &Key,
        old: Option<&Record>,
        new: Option<&Record>,
    ) -> Result<Option<Change>> {
        let Some(section) = section_of(key) else { return Ok(None) };
        let Some(record) = new.or(old) else { return Ok(None) };
        let Some(item) = self.decode_item(view, key, record)? else { return Ok(None) };
        let key = format!("{}{}", section.label, item::id_of(key));
        Ok(Some(Change::Graph(match new {
            Some(record) => GraphChange { key, mod_revision: record.mod_revision, item: Some(item) },
            None => GraphChange::removed(key),
        })))
    }

    fn decode_item(&self, view: &View, key: &Key, record: &Record) -> Result<Option<GraphItem>> {
        let node_id = item::id_of(key);
        if key.scope() == links::SCOPE {
            let reports = links::decode(view, key, record)?;
            return Ok((reports.mesh_id == self.mesh_id).then_some(GraphItem::Links { node_id, links: reports.links }));
        }
        if key.scope() == PRESENCES {
            let stored: StoredPresence = super::decode(view, Kind::Presence, key, record)?;
            return Ok((stored.mesh_id == self.mesh_id).then(|| GraphItem::Presence(stored.into_info(node_id, record))));
        }
        Ok(match item::decode(view, key, record)? {
            Item::Node(node) if node.mesh_id == self.mesh_id => Some(GraphItem::Node(node)),
            Item::Route(route) => Some(GraphItem::Route(route)),
            Item::Node(_) | Item::Mesh(_) | Item::Region(_) => None,
        })
    }

    /// Reads a part of the current items, beginning at a position.
    pub(crate) fn part(&self, view: &View, from: &[u8]) -> Result<Part> {
        let Part { changes, next } = self.part_with_all_routes(view, from)?;
        let mut in_mesh = Vec::with_capacity(changes.len());
        for change in changes {
            if let Change::Graph(GraphChange { item: Some(GraphItem::Route(route)), .. }) = &change
                && !matches!(item::read(view, &route.source_node_id)?, Some(Item::Node(node)) if node.mesh_id == self.mesh_id)
            {
                continue;
            }
            in_mesh.push(change);
        }
        Ok(Part { changes: in_mesh, next })
    }

    /// Like `part`, but includes the routes of all meshes. A position is a section number followed by a key in that
    /// section's scope.
    fn part_with_all_routes(&self, view: &View, from: &[u8]) -> Result<Part> {
        let (number, start) = from.split_first().unwrap_or((&0, &[]));
        let Some(section) = SECTIONS.get(usize::from(*number)) else { return Ok(Part::default()) };
        let filter = Filter::new(Keys::Prefix(section.prefix.into()));
        let Part { changes, next } = filter
            .part(view, section.scope, start, |key, record| self.decode_change(view, &key, None, Some(&record)))?;
        let next = match next {
            Some(key) => Some([&[*number], key.as_slice()].concat()),
            None => (usize::from(*number) + 1 < SECTIONS.len()).then(|| vec![number + 1]),
        };
        Ok(Part { changes, next })
    }
}

fn section_of(key: &Key) -> Option<&'static Section> {
    SECTIONS
        .iter()
        .find(|section| key.scope() == section.scope && key.user_bytes().starts_with(section.prefix.as_bytes()))
}
