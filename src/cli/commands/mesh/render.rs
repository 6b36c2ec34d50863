//! Renders meshes, nodes, routes and changes as text and JSON.

use std::collections::{BTreeMap, BTreeSet};

use meshstore_client::{
    Stored,
    topology::{Cause, Edit, HistoryEntry, Item, Mesh, MeshTopology, Node, Region, Route, Status},
};
use serde_json::{Value, json};

use super::address;
use crate::output;

pub(super) fn mesh_json(mesh: &Mesh) -> Value {
    json!({
        "mesh_id": mesh.id, "mesh_name": mesh.name, "mesh_description": mesh.description,
        "allow_join": mesh.join.name(), "status": mesh.status.name(),
    })
}

pub(super) fn node_json(node: &Node) -> Value {
    json!({
        "node_id": node.id, "mesh_id": node.mesh_id, "node_name": node.name, "node_description": node.description,
        "node_platform": node.platform, "node_version": node.version, "region_id": node.region_id,
        "public_key": node.public_key, "ip_address": node.ip_address, "port": node.port, "status": node.status.name(),
    })
}

pub(super) fn route_json(route: &Route) -> Value {
    json!({
        "route_id": route.id, "source_node_id": route.source_node_id, "target_node_id": route.target_node_id,
        "bidirectional": route.bidirectional, "latency": route.latency, "bandwidth": route.bandwidth,
        "cost": route.cost, "status": route.status.name(),
    })
}

pub(super) fn region_json(region: &Region) -> Value {
    json!({
        "region_id": region.id, "region_name": region.name, "region_description": region.description,
        "region_type": region.kind, "region_location": region.location, "latitude": region.latitude,
        "longitude": region.longitude, "global_region": region.global, "status": region.status.name(),
    })
}

fn item_json(item: &Item) -> Value {
    match item {
        Item::Mesh(mesh) => mesh_json(mesh),
        Item::Node(node) => node_json(node),
        Item::Route(route) => route_json(route),
        Item::Region(region) => region_json(region),
    }
}

pub(super) fn edit_json(edit: &Edit) -> Value {
    json!({
        "before": edit.before.as_ref().map(item_json), "after": edit.after.as_ref().map(item_json),
        "join_key_changed": edit.changes_join_key(),
    })
}

/// A status that somebody has set; pending is the one that items begin with. What the store observes is in `mesh status`.
fn declared(status: Status) -> String {
    if status == Status::Pending { "-" } else { status.name() }.into()
}

pub(super) fn mesh_row(stored: &Stored<Mesh>) -> Vec<String> {
    let mesh = &stored.value;
    vec![
        output::cell(&mesh.name),
        mesh.id.clone(),
        mesh.join.name().into(),
        declared(mesh.status),
        output::time(stored.updated_at_ms),
    ]
}

pub(super) fn node_row(stored: &Stored<Node>, address: &str) -> Vec<String> {
    let node = &stored.value;
    vec![
        output::cell(&address::label(&node.name, address)),
        node.id.clone(),
        output::cell(&format!("{}:{}", node.ip_address, node.port)),
        declared(node.status),
        output::time(stored.updated_at_ms),
    ]
}

/// The columns for routes.
pub(super) const ROUTE_COLUMNS: [&str; 5] = ["route", "cost", "latency ms", "Mbit/s", "declared"];

/// The table row of a route; `from` and `to` are the names of its nodes.
pub(super) fn route_row(route: &Route, from: &str, to: &str) -> Vec<String> {
    let arrow = if route.bidirectional { "<->" } else { "->" };
    vec![
        output::cell(&format!("{from} {arrow} {to}")),
        route.cost.to_string(),
        route.latency.to_string(),
        route.bandwidth.to_string(),
        declared(route.status),
    ]
}

pub(super) fn region_row(region: &Region) -> Vec<String> {
    vec![
        output::cell(&region.name),
        region.id.clone(),
        output::cell(&region.kind),
        output::cell(&region.location),
        declared(region.status),
    ]
}

pub(super) fn topology_json(topology: &MeshTopology) -> Value {
    json!({
        "mesh": mesh_json(&topology.mesh),
        "nodes": topology.nodes.iter().map(node_json).collect::<Vec<_>>(),
        "routes": topology.routes.iter().map(route_json).collect::<Vec<_>>(),
        "regions": topology.regions.iter().map(region_json).collect::<Vec<_>>(),
        "changed_revision": topology.changed,
    })
}

pub(super) fn topology_text(topology: &MeshTopology) -> String {
    let MeshTopology { mesh, nodes, routes, regions, changed } = topology;
    let mut text = output::fields(&[
        ("mesh", mesh.name.clone()),
        ("id", mesh.id.clone()),
        ("description", mesh.description.clone()),
        ("allow join", mesh.join.name().into()),
        ("declared", declared(mesh.status)),
        ("changed", format!("at revision {changed} (last change of any mesh)")),
    ]);
    let region_of = |id: &Option<String>| {
        let region = id.as_ref().and_then(|id| regions.iter().find(|region| region.id == *id));
        region.map_or_else(String::new, |region| region.name.clone())
    };
    let name_of = |id: &str| nodes.iter().find(|node| node.id == id).map_or(id, |node| node.name.as_str()).to_owned();
    let node = |node: &Node| {
        let address = format!("{}:{}", node.ip_address, node.port);
        let region = region_of(&node.region_id);
        vec![output::cell(&node.name), output::cell(&address), output::cell(&region), declared(node.status)]
    };
    let route = |route: &Route| route_row(route, &name_of(&route.source_node_id), &name_of(&route.target_node_id));
    text.push_str("\n\n");
    text.push_str(&output::table(&["node", "address", "region", "declared"], nodes.iter().map(node)));
    if !routes.is_empty() {
        text.push_str("\n\n");
        text.push_str(&output::table(&ROUTE_COLUMNS, routes.iter().map(route)));
    }
    text
}

/// Names of nodes by id, to show routes with names.
pub(super) type Names = BTreeMap<String, String>;

/// The ids of nodes at the ends of changed routes whose names the edits do not contain.
pub(super) fn unnamed_nodes(edits: &[Edit]) -> BTreeSet<String> {
    let items = || edits.iter().flat_map(|edit| [&edit.before, &edit.after]).flatten();
    let mut ends = BTreeSet::new();
    for item in items() {
        if let Item::Route(route) = item {
            ends.extend([route.source_node_id.clone(), route.target_node_id.clone()]);
        }
    }
    for item in items() {
        ends.remove(item.id());
    }
    ends
}

/// The names of all nodes that occur in entries of the history.
pub(crate) fn names(entries: &[HistoryEntry]) -> Names {
    let edits = entries.iter().flat_map(|entry| &entry.change.edits);
    let nodes = edits.flat_map(|edit| [&edit.before, &edit.after]).flatten();
    nodes.filter_map(|item| Some((item.id().to_owned(), item.name()?.to_owned()))).collect()
}

/// Edits as lines: `+` for a new item, `-` for a deleted one, `~` for a changed one with the differences.
pub(super) fn edits_text(edits: &[Edit], names: &Names) -> String {
    if edits.is_empty() {
        return "nothing to change".into();
    }
    let mut known = names.clone();
    for item in edits.iter().flat_map(|edit| [&edit.before, &edit.after]).flatten() {
        if let Some(name) = item.name() {
            known.entry(item.id().to_owned()).or_insert_with(|| name.to_owned());
        }
    }
    let mut lines = edit_lines(edits, &known);
    lines.extend(removal_summary(edits));
    lines.join("\n")
}

/// A line that counts the deleted items by kind; `None` if there are none.
fn removal_summary(edits: &[Edit]) -> Option<String> {
    let mut removed = BTreeMap::<&str, usize>::new();
    for item in edits.iter().filter(|edit| edit.after.is_none()).filter_map(|edit| edit.before.as_ref()) {
        *removed.entry(item.kind().prefix()).or_default() += 1;
    }
    let counts = removed.iter().map(|(kind, count)| match (*kind, count) {
        (kind, 1) => format!("1 {kind}"),
        ("mesh", count) => format!("{count} meshes"),
        (kind, count) => format!("{count} {kind}s"),
    });
    let counts = counts.collect::<Vec<_>>().join(", ");
    (!counts.is_empty()).then(|| format!("removed: {counts}"))
}

fn label(item: &Item, names: &Names) -> String {
    let kind = item.kind().prefix();
    match item {
        Item::Route(route) => {
            let name = |id: &str| names.get(id).map_or(id, String::as_str).to_owned();
            format!("{kind} {} -> {}", name(&route.source_node_id), name(&route.target_node_id))
        }
        _ => format!("{kind} {}", item.name().unwrap_or_default()),
    }
}

/// A line for each edit, sorted by kind and name. The store sorts by id, which is random among the items of one change.
fn edit_lines(edits: &[Edit], names: &Names) -> Vec<String> {
    let mut sorted: Vec<&Edit> = edits.iter().collect();
    sorted.sort_by_cached_key(|edit| edit.item().map(|item| (item.kind(), label(item, names))));
    sorted.into_iter().map(|edit| edit_line(edit, names)).collect()
}

fn edit_line(edit: &Edit, names: &Names) -> String {
    match (&edit.before, &edit.after) {
        (None, Some(item)) => format!("+ {}", label(item, names)),
        (Some(item), None) => format!("- {}", label(item, names)),
        (Some(before), Some(after)) => {
            let old = item_json(before);
            let new = item_json(after);
            let Some(old) = old.as_object() else { return String::new() };
            let Some(new) = new.as_object() else { return String::new() };
            let different: Vec<String> = new
                .iter()
                .filter(|(field, value)| old.get(*field) != Some(value))
                .map(|(field, value)| format!("{field}: {} -> {value}", old.get(field).unwrap_or(&Value::Null)))
                .chain(edit.changes_join_key().then(|| "join key".to_owned()))
                .collect();
            format!("~ {}: {}", label(before, names), different.join(", "))
        }
        (None, None) => String::new(),
    }
}

pub(super) fn cause_text(cause: &Cause) -> String {
    match cause {
        Cause::Edit => "edit".into(),
        Cause::Apply => "apply".into(),
        Cause::ApplyUnconfirmed(ms) => format!("apply, to be confirmed within {ms} ms"),
        Cause::Confirm(revision) => format!("confirmation of revision {revision}"),
        Cause::Rollback(to) => format!("rollback to revision {to}"),
        Cause::Unconfirmed(to) => format!("not confirmed: back to revision {to}"),
    }
}

pub(crate) fn entry_json(entry: &HistoryEntry) -> Value {
    let HistoryEntry { revision, at_ms, change } = entry;
    json!({
        "revision": revision, "at_ms": at_ms, "author": change.author, "reason": change.reason,
        "cause": cause_text(&change.cause), "edits": change.edits.iter().map(edit_json).collect::<Vec<_>>(),
    })
}

pub(crate) fn entry_text(entry: &HistoryEntry, names: &Names) -> String {
    let HistoryEntry { revision, at_ms, change } = entry;
    let mut text = format!(
        "revision {revision}  {}  {}  ({})",
        output::time(*at_ms),
        output::key(&change.author),
        cause_text(&change.cause)
    );
    if !change.reason.is_empty() {
        text.push_str(&format!("\n    {}", change.reason.replace('\n', "\n    ")));
    }
    for line in edit_lines(&change.edits, names) {
        text.push_str(&format!("\n    {line}"));
    }
    text
}
