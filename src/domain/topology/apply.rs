//! Declarative apply: compares the specification of a whole mesh with the current mesh, and applies the difference as one change.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_api::{
    Error, Result,
    model::{
        presence::DRAINED,
        topology::{
            Cause, Item, ItemKind, JoinPolicy, KeepExisting, MeshChange, NewNode, Node, NodeChange, NodeSpec,
            RouteSpec, Spec, Status,
        },
    },
};
use meshstore_core::View;

use super::{
    change::{
        Ids, {self},
    },
    draft::Draft,
    history,
};

/// Makes a mesh match its specification. `keep` says whether to keep the nodes and routes that the specification does
/// not mention. Errors: `InvalidArgument` with the location in the specification, like `nodes[3].port`.
pub fn apply(draft: &mut Draft<'_>, ids: &mut dyn Ids, spec: Spec, keep: KeepExisting) -> Result<()> {
    let Spec { mesh, mesh_change, regions, nodes, routes } = spec;
    let mesh_id = match draft.find_by_name(ItemKind::Mesh, &mesh)? {
        Some(existing) => {
            let id = existing.id().to_owned();
            change::modify_mesh(draft, &id, mesh_change).map_err(|error| locate_error("mesh", None, error))?;
            id
        }
        None => {
            // Without a key nobody may join: the specification itself lists the nodes.
            let default_join = mesh_change.join_key_hash.is_none().then_some(JoinPolicy::Closed);
            let mesh_change = MeshChange { join: mesh_change.join.or(default_join), ..mesh_change };
            change::create_mesh(draft, ids, mesh, mesh_change).map_err(|error| locate_error("mesh", None, error))?
        }
    };
    let mut seen = BTreeMap::new();
    for (index, (name, region_change)) in regions.into_iter().enumerate() {
        let locate = |error| locate_error("regions", Some(index), error);
        check_unique(&mut seen, "region", name.clone(), index).map_err(locate)?;
        match draft.find_by_name(ItemKind::Region, &name)? {
            Some(existing) => change::modify_region(draft, existing.id(), region_change).map_err(locate)?,
            None => drop(change::add_region(draft, ids, name, region_change).map_err(locate)?),
        }
    }
    // Removed nodes are deleted first, so that their names become free.
    let names: BTreeSet<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    for node in draft.nodes_of(&mesh_id)? {
        if keep.nodes || names.contains(node.name.as_str()) {
            continue;
        }
        if names.is_empty() {
            let rule = "must not be empty, which would remove every node: list or keep the nodes, or delete the mesh";
            return Err(Error::invalid("nodes", "", rule));
        }
        draft.delete_node(&node)?;
    }
    for (index, node) in nodes.into_iter().enumerate() {
        let locate = |error| locate_error("nodes", Some(index), error);
        check_unique(&mut seen, "node", node.name.clone(), index).map_err(locate)?;
        put_node(draft, ids, &mesh_id, node).map_err(locate)?;
    }
    put_routes(draft, ids, &mesh_id, routes, keep.routes)
}

fn put_node(draft: &mut Draft<'_>, ids: &mut dyn Ids, mesh_id: &str, spec: NodeSpec) -> Result<()> {
    let NodeSpec { name, region, change } = spec;
    let region_id = match region.as_deref() {
        // Without a region the node keeps the one that it has.
        None => None,
        Some("") => Some(String::new()),
        Some(region) => match draft.find_by_name(ItemKind::Region, region)? {
            Some(existing) => Some(existing.id().to_owned()),
            None => {
                return Err(Error::invalid(
                    "region",
                    region,
                    "must be the name of a region in this file or in the store",
                ));
            }
        },
    };
    let mut change = NodeChange { name: None, region_id, ..change };
    let node = match draft.node_named(mesh_id, &name)? {
        Some(node) => node,
        None => {
            let ip_address = change.ip_address.clone().unwrap_or_default();
            let id = change::create_node(draft, ids, mesh_id, NewNode { name, ip_address, ..NewNode::default() })?;
            draft.node("node_id", &id)?
        }
    };
    if node.status == DRAINED
        && let Some(status) = change.status.filter(|status| *status != DRAINED)
        && predates_drain(draft.view, &node.id, status)?
    {
        change.status = None;
    }
    let node = change::apply_node_change(draft, node, change)?;
    draft.put(Item::Node(node))
}

/// Whether a manually drained node has had `status` at any time since a specification last set its status. A
/// specification with such a status predates the drain, and must not undo it.
fn predates_drain(view: &View, node_id: &str, status: Status) -> Result<bool> {
    let status_in = |item: &Option<Item>| match item {
        Some(Item::Node(node)) if node.id == node_id => Some(node.status),
        _ => None,
    };
    let found = history::find_last(view, |change| {
        let edit = change.edits.iter().find(|edit| status_in(&edit.before) != status_in(&edit.after))?;
        match (&change.cause, status_in(&edit.before)) {
            (Cause::Apply | Cause::ApplyUnconfirmed(_), _) | (_, None) => Some(false),
            (_, Some(before)) => (before == status).then_some(true),
        }
    })?;
    Ok(found.unwrap_or_default())
}

fn put_routes(
    draft: &mut Draft<'_>,
    ids: &mut dyn Ids,
    mesh_id: &str,
    routes: Vec<RouteSpec>,
    keep_others: bool,
) -> Result<()> {
    let nodes: BTreeMap<String, Node> =
        draft.nodes_of(mesh_id)?.into_iter().map(|node| (node.name.clone(), node)).collect();
    let mut unmentioned = BTreeMap::new();
    for node in nodes.values() {
        for route in draft.routes_from(&node.id)? {
            unmentioned.insert((route.source_node_id.clone(), route.target_node_id.clone()), route);
        }
    }
    let mut seen = BTreeMap::new();
    for (index, RouteSpec { source, target, change }) in routes.into_iter().enumerate() {
        let locate = |error| locate_error("routes", Some(index), error);
        let endpoint_id = |field: &str, name: &str| {
            let node = nodes.get(name).map(|node| node.id.clone());
            node.ok_or_else(|| Error::invalid(field, name, "must be the name of a node of this mesh"))
        };
        let from = endpoint_id("source", &source).map_err(locate)?;
        let to = endpoint_id("target", &target).map_err(locate)?;
        if from == to {
            return Err(locate(Error::invalid("target", target, "must be another node than the source")));
        }
        check_unique(&mut seen, "route", format!("{source} -> {target}"), index).map_err(locate)?;
        let existing = unmentioned.remove(&(from.clone(), to.clone()));
        let route = existing.unwrap_or_else(|| change::new_route(ids.next(ItemKind::Route), &from, &to));
        draft.put(Item::Route(change::apply_route_change(route, change).map_err(locate)?))?;
    }
    if !keep_others {
        unmentioned.values().for_each(|route| draft.delete_route(route));
    }
    Ok(())
}

/// The position in its list at which each kind and name was first seen.
type FirstPositions = BTreeMap<(&'static str, String), usize>;

/// Checks that a name occurs only once.
fn check_unique(seen: &mut FirstPositions, kind: &'static str, name: String, index: usize) -> Result<()> {
    match seen.insert((kind, name.clone()), index) {
        None => Ok(()),
        Some(first) => Err(Error::invalid("name", name, format!("must differ from that of {kind} number {first}"))),
    }
}

/// Adds to an error where in the specification it occurred.
fn locate_error(list: &str, index: Option<usize>, error: Error) -> Error {
    let location = index.map_or_else(|| list.to_owned(), |index| format!("{list}[{index}]"));
    match error {
        Error::InvalidArgument { field, value, rule } => {
            // For example, `node_name` becomes `name` in a list of nodes.
            let field = field
                .rsplit_once('_')
                .filter(|(kind, _)| location.starts_with(kind))
                .map_or(field.as_str(), |(_, field)| field);
            Error::InvalidArgument { field: format!("{location}.{field}"), value, rule }
        }
        Error::Refused(text) => Error::Refused(format!("{location}: {text}")),
        other => other,
    }
}
