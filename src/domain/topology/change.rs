//! Single changes of meshes, nodes, routes and regions. Each works on a [`Draft`], which becomes one transaction.

use std::net::{IpAddr, Ipv6Addr};

use meshstore_api::{
    Error, Result, limits,
    model::topology::{
        Item, ItemKind, JoinPolicy, Mesh, MeshChange, NewNode, Node, NodeChange, Region, RegionChange, Route,
        RouteChange, Status,
    },
};

use super::{draft::Draft, item};
use crate::check::{check_length, check_name};

/// Longest free text, such as a description, public key or location, in bytes. Names and addresses have [`limits::ID_BYTES`].
const TEXT_BYTES: usize = 4 << 10;
const DEFAULT_PLATFORM: &str = "linux-amd64";
const DEFAULT_VERSION: &str = "1.0.0";
const DEFAULT_PORT: u32 = 8443;
const DEFAULT_COST: u32 = 100;
const DEFAULT_REGION_KIND: &str = "AWS";

/// Generates ids: a prefix for the kind, `_`, and a ULID.
pub trait Ids {
    /// A new unique id.
    fn next(&mut self, kind: ItemKind) -> String;
}

/// Checks the length of a text.
fn check_text(field: &str, text: String) -> Result<String> {
    check_length(field, text.len(), TEXT_BYTES)?;
    Ok(text)
}

fn check_item_name(field: &str, name: String) -> Result<String> {
    check_name(field, &name, limits::ID_BYTES)?;
    Ok(name)
}

fn check_port(field: &str, port: u32) -> Result<u16> {
    match u16::try_from(port) {
        Ok(port) if port > 0 => Ok(port),
        _ => Err(Error::invalid(field, port.to_string(), "must be a port, 1 to 65535")),
    }
}

pub(super) fn check_address(field: &str, address: String) -> Result<String> {
    check_name(field, &address, limits::ID_BYTES)?;
    if address.parse::<IpAddr>().is_ok() {
        return Ok(address);
    }
    let host = address.trim_start_matches('[').trim_end_matches(']');
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let rule = if host.parse::<Ipv6Addr>().is_ok() {
        "must be an IP address without brackets"
    } else if has_port {
        "must be a host name or an IP address without a port; the port has its own field"
    } else if address.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        "is not an IP address, which has four numbers up to 255"
    } else if address.chars().any(|c| c.is_whitespace() || c.is_control() || ":/[]@,;?#\"'".contains(c)) {
        "must be a host name or an IP address"
    } else {
        return Ok(address);
    };
    Err(Error::invalid(field, address, rule))
}

fn check_amount(field: &str, amount: f64) -> Result<f64> {
    if amount.is_finite() && amount >= 0.0 {
        return Ok(amount);
    }
    Err(Error::invalid(field, amount.to_string(), "must be a finite number, 0 or more"))
}

fn check_cost(field: &str, cost: i64) -> Result<u32> {
    u32::try_from(cost).map_err(|_| Error::invalid(field, cost.to_string(), format!("must be from 0 to {}", u32::MAX)))
}

fn check_degrees(field: &str, degrees: f64, max: f64) -> Result<f64> {
    if degrees.is_finite() && degrees.abs() <= max {
        return Ok(degrees);
    }
    Err(Error::invalid(field, degrees.to_string(), format!("must be from -{max} to {max} degrees")))
}

/// `text` or its default.
fn or_default(text: String, default: &str) -> String {
    if text.is_empty() { default.to_owned() } else { text }
}

/// Creates a mesh with its first node, and returns both ids. Errors: `InvalidArgument`; `Refused` if a name is taken.
pub fn seed_mesh(
    draft: &mut Draft<'_>,
    ids: &mut dyn Ids,
    mesh_name: String,
    change: MeshChange,
    node: NewNode,
) -> Result<(String, String)> {
    let mesh_id = create_mesh(draft, ids, mesh_name, change)?;
    let node_id = create_node(draft, ids, &mesh_id, node)?;
    Ok((mesh_id, node_id))
}

/// Creates a mesh without nodes, and returns its id.
pub(super) fn create_mesh(
    draft: &mut Draft<'_>,
    ids: &mut dyn Ids,
    mesh_name: String,
    change: MeshChange,
) -> Result<String> {
    let mesh = Mesh {
        id: ids.next(ItemKind::Mesh),
        name: check_item_name("mesh_name", mesh_name)?,
        description: String::new(),
        join: JoinPolicy::default(),
        join_key_hash: None,
        status: Status::Pending,
    };
    let mesh = apply_mesh_change(mesh, MeshChange { name: None, ..change })?;
    let id = mesh.id.clone();
    draft.put(Item::Mesh(mesh))?;
    Ok(id)
}

fn apply_mesh_change(mesh: Mesh, change: MeshChange) -> Result<Mesh> {
    let MeshChange { name: new_name, description, join, join_key_hash, status } = change;
    let mesh = Mesh {
        name: new_name.map_or(Ok(mesh.name), |new| check_item_name("mesh_name", new))?,
        description: description.map_or(Ok(mesh.description), |new| check_text("mesh_description", new))?,
        join: join.unwrap_or(mesh.join),
        join_key_hash: join_key_hash.or(mesh.join_key_hash),
        status: status.unwrap_or(mesh.status),
        id: mesh.id,
    };
    if mesh.join == JoinPolicy::KeyRequired && mesh.join_key_hash.is_none() {
        let rule = "is required while allow_join is KEY_REQUIRED, as it is by default: give a key, or set allow_join \
                    to OPEN or CLOSED";
        return Err(Error::invalid("join_key", "", rule));
    }
    Ok(mesh)
}

/// Changes a mesh. Errors: `InvalidArgument`; `NotFound`; `Refused` if the name is taken.
pub fn modify_mesh(draft: &mut Draft<'_>, mesh_id: &str, change: MeshChange) -> Result<()> {
    let mesh = apply_mesh_change(draft.mesh(mesh_id)?, change)?;
    draft.put(Item::Mesh(mesh))
}

/// Deletes a mesh, its nodes and their routes. Errors: `InvalidArgument`; `NotFound`.
pub fn delete_mesh(draft: &mut Draft<'_>, mesh_id: &str) -> Result<()> {
    let mesh = draft.mesh(mesh_id)?;
    draft.delete_mesh(&mesh)
}

/// The hash that the key of a joining node must match; `None` if no key is needed.
///
/// Errors: `NotFound`; `PermissionDenied` for a closed mesh.
pub fn join_key_hash(draft: &Draft<'_>, mesh_id: &str) -> Result<Option<String>> {
    let mesh = draft.mesh(mesh_id)?;
    match mesh.join {
        JoinPolicy::Open => Ok(None),
        JoinPolicy::KeyRequired => Ok(mesh.join_key_hash),
        JoinPolicy::Closed => {
            Err(Error::PermissionDenied(format!("the mesh {:?} is closed: no node may join", mesh.name)))
        }
    }
}

/// Adds a node to a mesh, and returns its id. The caller has checked whether it may join ([`join_key_hash`]). Errors:
/// `InvalidArgument`; `NotFound`; `Refused` if the name is taken.
pub fn join_mesh(draft: &mut Draft<'_>, ids: &mut dyn Ids, mesh_id: &str, node: NewNode) -> Result<String> {
    draft.check_mesh_exists(mesh_id)?;
    create_node(draft, ids, mesh_id, node)
}

pub(super) fn create_node(draft: &mut Draft<'_>, ids: &mut dyn Ids, mesh_id: &str, new: NewNode) -> Result<String> {
    let NewNode { name: node_name, description, platform, version, region_id, public_key, ip_address, port } = new;
    if !region_id.is_empty() {
        draft.check_region_exists(&region_id)?;
    }
    let node = Node {
        id: ids.next(ItemKind::Node),
        mesh_id: mesh_id.to_owned(),
        name: check_item_name("node_name", node_name)?,
        description: check_text("node_description", description)?,
        platform: or_default(check_text("node_platform", platform)?, DEFAULT_PLATFORM),
        version: or_default(check_text("node_version", version)?, DEFAULT_VERSION),
        region_id: Some(region_id).filter(|id| !id.is_empty()),
        public_key: check_text("public_key", public_key)?,
        ip_address: check_address("ip_address", ip_address)?,
        port: check_port("port", port.unwrap_or(DEFAULT_PORT))?,
        status: Status::Pending,
    };
    let id = node.id.clone();
    draft.put(Item::Node(node))?;
    Ok(id)
}

/// Removes a node from its mesh, with all its routes. Errors: `InvalidArgument`; `NotFound`.
pub fn remove_node(draft: &mut Draft<'_>, mesh_id: &str, node_id: &str) -> Result<()> {
    draft.check_mesh_exists(mesh_id)?;
    let node = draft.member("node_id", mesh_id, node_id)?;
    draft.delete_node(&node)
}

/// Changes a node. Errors: `InvalidArgument`; `NotFound`; `Refused` if the name is taken.
pub fn modify_node(draft: &mut Draft<'_>, mesh_id: &str, node_id: &str, change: NodeChange) -> Result<()> {
    draft.check_mesh_exists(mesh_id)?;
    let node = draft.member("node_id", mesh_id, node_id)?;
    let node = apply_node_change(draft, node, change)?;
    draft.put(Item::Node(node))
}

pub(super) fn apply_node_change(draft: &Draft<'_>, node: Node, change: NodeChange) -> Result<Node> {
    let NodeChange { name: new_name, description, platform, version, region_id, public_key, ip_address, port, status } =
        change;
    if let Some(region_id) = region_id.as_ref().filter(|id| !id.is_empty()) {
        draft.check_region_exists(region_id)?;
    }
    Ok(Node {
        name: new_name.map_or(Ok(node.name), |new| check_item_name("node_name", new))?,
        description: description.map_or(Ok(node.description), |new| check_text("node_description", new))?,
        platform: platform.map_or(Ok(node.platform), |new| check_text("node_platform", new))?,
        version: version.map_or(Ok(node.version), |new| check_text("node_version", new))?,
        region_id: region_id.map_or(node.region_id, |id| Some(id).filter(|id| !id.is_empty())),
        public_key: public_key.map_or(Ok(node.public_key), |new| check_text("public_key", new))?,
        ip_address: match ip_address {
            Some(new) if new != node.ip_address => check_address("ip_address", new)?,
            _ => node.ip_address,
        },
        port: port.map_or(Ok(node.port), |new| check_port("port", new))?,
        status: status.unwrap_or(node.status),
        id: node.id,
        mesh_id: node.mesh_id,
    })
}

/// Adds a route between two nodes of a mesh, and returns its id. Errors: `InvalidArgument`; `NotFound`; `Refused` if there is one
/// already.
pub fn create_route(
    draft: &mut Draft<'_>,
    ids: &mut dyn Ids,
    mesh_id: &str,
    source: &str,
    target: &str,
    change: RouteChange,
) -> Result<String> {
    draft.check_mesh_exists(mesh_id)?;
    let from = draft.member("source_node_id", mesh_id, source)?;
    let to = draft.member("target_node_id", mesh_id, target)?;
    if source == target {
        return Err(Error::invalid("target_node_id", target, "must be another node than the source"));
    }
    if let Some(route) = draft.route(source, target)? {
        let text = format!("a route from {:?} to {:?} already exists ({})", from.name, to.name, route.id);
        return Err(Error::Refused(text));
    }
    let id = ids.next(ItemKind::Route);
    let route = apply_route_change(new_route(id.clone(), source, target), change)?;
    draft.put(Item::Route(route))?;
    Ok(id)
}

pub(super) fn new_route(id: String, source: &str, target: &str) -> Route {
    Route {
        id,
        source_node_id: source.to_owned(),
        target_node_id: target.to_owned(),
        bidirectional: false,
        latency: 0.0,
        bandwidth: 0.0,
        cost: DEFAULT_COST,
        status: Status::Pending,
    }
}

pub(super) fn apply_route_change(route: Route, change: RouteChange) -> Result<Route> {
    let RouteChange { bidirectional, latency, bandwidth, cost: new_cost, status } = change;
    Ok(Route {
        bidirectional: bidirectional.unwrap_or(route.bidirectional),
        latency: latency.map_or(Ok(route.latency), |new| check_amount("latency", new))?,
        bandwidth: bandwidth.map_or(Ok(route.bandwidth), |new| check_amount("bandwidth", new))?,
        cost: new_cost.map_or(Ok(route.cost), |new| check_cost("cost", new))?,
        status: status.unwrap_or(route.status),
        ..route
    })
}

fn existing_route(draft: &Draft<'_>, mesh_id: &str, source: &str, target: &str) -> Result<Route> {
    draft.check_mesh_exists(mesh_id)?;
    draft.check_member("source_node_id", mesh_id, source)?;
    draft.check_member("target_node_id", mesh_id, target)?;
    draft.route(source, target)?.ok_or_else(|| item::missing(ItemKind::Route, &format!("{source} -> {target}")))
}

/// Changes the route between two nodes. Errors: `InvalidArgument`; `NotFound`.
pub fn update_route(
    draft: &mut Draft<'_>,
    mesh_id: &str,
    source: &str,
    target: &str,
    change: RouteChange,
) -> Result<()> {
    let route = apply_route_change(existing_route(draft, mesh_id, source, target)?, change)?;
    draft.put(Item::Route(route))
}

/// Deletes the route between two nodes. Errors: `InvalidArgument`; `NotFound`.
pub fn remove_route(draft: &mut Draft<'_>, mesh_id: &str, source: &str, target: &str) -> Result<()> {
    let route = existing_route(draft, mesh_id, source, target)?;
    draft.delete_route(&route);
    Ok(())
}

/// Adds a region, and returns its id. Errors: `InvalidArgument`; `Refused` if the name is taken.
pub fn add_region(
    draft: &mut Draft<'_>,
    ids: &mut dyn Ids,
    region_name: String,
    change: RegionChange,
) -> Result<String> {
    let region = Region {
        id: ids.next(ItemKind::Region),
        name: check_item_name("region_name", region_name)?,
        description: String::new(),
        kind: DEFAULT_REGION_KIND.to_owned(),
        location: String::new(),
        latitude: None,
        longitude: None,
        global: false,
        status: Status::Empty,
    };
    let region = apply_region_change(region, RegionChange { name: None, ..change })?;
    let id = region.id.clone();
    draft.put(Item::Region(region))?;
    Ok(id)
}

pub(super) fn apply_region_change(region: Region, change: RegionChange) -> Result<Region> {
    let RegionChange { name: new_name, description, kind, location, latitude, longitude, global, status } = change;
    Ok(Region {
        name: new_name.map_or(Ok(region.name), |new| check_item_name("region_name", new))?,
        description: description.map_or(Ok(region.description), |new| check_text("region_description", new))?,
        kind: kind.map_or(Ok(region.kind), |new| check_text("region_type", new))?,
        location: location.map_or(Ok(region.location), |new| check_text("region_location", new))?,
        latitude: latitude.map(|new| check_degrees("latitude", new, 90.0)).transpose()?.or(region.latitude),
        longitude: longitude.map(|new| check_degrees("longitude", new, 180.0)).transpose()?.or(region.longitude),
        global: global.unwrap_or(region.global),
        status: status.unwrap_or(region.status),
        id: region.id,
    })
}

/// Changes a region. Errors: `InvalidArgument`; `NotFound`; `Refused` if the name is taken.
pub fn modify_region(draft: &mut Draft<'_>, region_id: &str, change: RegionChange) -> Result<()> {
    let region = apply_region_change(draft.region(region_id)?, change)?;
    draft.put(Item::Region(region))
}

/// Deletes a region. Its nodes stay, without a region. Errors: `InvalidArgument`; `NotFound`.
pub fn delete_region(draft: &mut Draft<'_>, region_id: &str) -> Result<()> {
    let region = draft.region(region_id)?;
    draft.delete_region(&region)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_without_a_port() {
        for right in ["192.0.2.2", "::1", "2001:db8::2", "node-1", "node-1.example", "amsterdam_1"] {
            assert_eq!(check_address("ip_address", right.into()).unwrap(), right);
        }
        for (wrong, part) in [
            ("192.0.2.2:9000", "without a port"),
            ("node-1:9000", "without a port"),
            ("[::1]:9000", "without a port"),
            ("[::1]", "without brackets"),
            ("192.0.2.300", "is not an IP address"),
            ("http://node-1", "must be a host name"),
            ("a b", "must be a host name"),
            ("", "empty"),
        ] {
            let message = check_address("ip_address", wrong.into()).unwrap_err().to_string();
            assert!(message.contains(part), "{wrong}: {message}");
        }
    }
}
