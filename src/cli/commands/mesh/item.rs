//! `meshstore mesh change`, `change-node`, `route`, `region` and `identity`: commands on single items of the topology.

use clap::{Args, Subcommand};
use meshstore_api::{Error, Result, model::kind};
use meshstore_client::topology::{
    self, JoinPolicy, MeshChange, Node, NodeChange, RegionChange, RouteChange, Status, Topology,
};
use serde_json::json;

use super::{
    Attribution, address,
    cut_off::{Guard, removal},
    policy, port, render, status, writer,
};
use crate::{failure::Failure, output::List, session::Session};

/// The options for a changed node.
#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// New name
    #[arg(long)]
    name: Option<String>,
    /// Host name or IP address, without a port
    #[arg(long)]
    address: Option<String>,
    /// Port
    #[arg(long, value_parser = port, allow_negative_numbers = true)]
    port: Option<u32>,
    /// Name of the region of the node, which must exist; '' takes the node out of its region
    #[arg(long)]
    region: Option<String>,
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Platform, such as linux-arm64
    #[arg(long)]
    platform: Option<String>,
    /// Version of the software that the node runs
    #[arg(long, value_name = "VERSION")]
    node_version: Option<String>,
    /// Public key of the node
    #[arg(long, value_name = "KEY")]
    public_key: Option<String>,
    /// Status, such as healthy or disconnected
    #[arg(long, value_parser = status)]
    status: Option<Status>,
}

/// The options for a new or changed route.
#[derive(Args, Debug)]
pub(crate) struct RouteFields {
    /// Whether the route can be used in both directions; --both-ways alone means true
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    both_ways: Option<bool>,
    /// Latency in milliseconds
    #[arg(long, value_name = "MS")]
    latency: Option<f64>,
    /// Bandwidth in megabits per second
    #[arg(long, value_name = "MBIT")]
    bandwidth: Option<f64>,
    /// Cost of the route [default for a new route: 100]
    #[arg(long, allow_negative_numbers = true)]
    cost: Option<i64>,
    /// Status, such as healthy or disconnected
    #[arg(long, value_parser = status)]
    status: Option<Status>,
}

/// A route that is added or changed.
#[derive(Args, Debug)]
pub(crate) struct RouteArgs {
    /// Name of the node where the route begins, or MESH/NAME
    source: String,
    /// Name of the node where the route ends
    target: String,
    #[command(flatten)]
    fields: RouteFields,
    #[command(flatten)]
    attribution: Attribution,
}

impl From<RouteFields> for RouteChange {
    fn from(RouteFields { both_ways: bidirectional, latency, bandwidth, cost, status }: RouteFields) -> Self {
        Self { bidirectional, latency, bandwidth, cost, status }
    }
}

/// The options for a new or changed region.
#[derive(Args, Debug)]
pub(crate) struct RegionArgs {
    /// Description
    #[arg(long)]
    description: Option<String>,
    /// Provider [default for a new region: AWS]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Location, such as Dublin
    #[arg(long)]
    location: Option<String>,
    /// Latitude in degrees; north is positive
    #[arg(long, allow_negative_numbers = true)]
    latitude: Option<f64>,
    /// Longitude in degrees; east is positive
    #[arg(long, allow_negative_numbers = true)]
    longitude: Option<f64>,
    /// Whether the region stands for the whole world; --global alone means true
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    global: Option<bool>,
    /// Status, such as healthy or disconnected
    #[arg(long, value_parser = status)]
    status: Option<Status>,
}

impl RegionArgs {
    fn change(self, name: Option<String>) -> RegionChange {
        let Self { description, kind, location, latitude, longitude, global, status } = self;
        RegionChange { name, description, kind, location, latitude, longitude, global, status }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Item {
    /// Change a mesh: its name, description or status, who may join it, or its join key
    #[command(
        after_help = "Options that you omit change nothing. Pass the join key as text, @FILE to read a file, or - to read standard input. Only its hash is stored.\n\nExamples:\n  meshstore mesh change geant --join-key @new-key.txt\n  meshstore mesh change lab --join closed --reason 'it is full'"
    )]
    Change {
        /// Name of the mesh
        mesh: String,
        /// New name
        #[arg(long)]
        name: Option<String>,
        /// Description
        #[arg(long)]
        description: Option<String>,
        /// Who may join: open (every node), key-required (nodes with the join key) or closed (none)
        #[arg(long, value_parser = policy)]
        join: Option<JoinPolicy>,
        /// New join key, which joining nodes need from now on
        #[arg(long, value_name = "KEY")]
        join_key: Option<String>,
        /// Status, such as healthy or disconnected
        #[arg(long, value_parser = status)]
        status: Option<Status>,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Change a node of a mesh; `join` adds one
    #[command(
        after_help = "Options that you omit change nothing.\n\nExample:\n  meshstore mesh change-node paris --address 10.0.0.7 --region eu-west"
    )]
    ChangeNode {
        /// Name of the node, or MESH/NAME
        node: String,
        #[command(flatten)]
        fields: NodeArgs,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Manage routes between nodes
    #[command(subcommand)]
    Route(Routes),
    /// Manage regions, which nodes of all meshes can belong to
    #[command(subcommand)]
    Region(Regions),
    /// Show or set which node of a mesh a storage node represents
    #[command(after_help = "Examples:\n  meshstore mesh identity\n  meshstore mesh identity paris --storage-node 2")]
    Identity {
        /// Name of the mesh node that the storage node represents [default: only show it]
        node: Option<String>,
        /// Id of the storage node [default: the one that answers]
        #[arg(long, value_name = "ID", default_value_t = 0, hide_default_value = true)]
        storage_node: u64,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Routes {
    /// List the routes that a node can use: those that begin at it, and two-way routes that end at it
    #[command(after_help = "Example:\n  meshstore mesh route list paris")]
    List {
        /// Name of the node, or MESH/NAME
        node: String,
    },
    /// Add a route between two nodes of a mesh
    #[command(after_help = "Example:\n  meshstore mesh route add paris amsterdam --both-ways --cost 5")]
    Add(RouteArgs),
    /// Change a route; options that you omit change nothing
    #[command(after_help = "Example:\n  meshstore mesh route change paris amsterdam --status disconnected")]
    Change(RouteArgs),
    /// Delete a route
    #[command(after_help = "Example:\n  meshstore mesh route delete paris amsterdam")]
    Delete {
        /// Name of the node where the route begins, or MESH/NAME
        source: String,
        /// Name of the node where the route ends
        target: String,
        #[command(flatten)]
        guard: Guard,
        #[command(flatten)]
        attribution: Attribution,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Regions {
    /// List all regions, in the order of their creation
    #[command(after_help = "Example:\n  meshstore mesh region list")]
    List,
    /// Add a region
    #[command(after_help = "Example:\n  meshstore mesh region add eu-west --type AWS --location Dublin")]
    Add {
        /// Name of the region
        region: String,
        #[command(flatten)]
        fields: RegionArgs,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Change a region; options that you omit change nothing
    #[command(after_help = "Example:\n  meshstore mesh region change eu-west --name eu-west-1")]
    Change {
        /// Name of the region
        region: String,
        /// New name
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        fields: RegionArgs,
        #[command(flatten)]
        attribution: Attribution,
    },
    /// Delete a region; its nodes stay, without a region
    #[command(after_help = "Example:\n  meshstore mesh region delete eu-west")]
    Delete {
        /// Name of the region
        region: String,
        #[command(flatten)]
        attribution: Attribution,
    },
}

/// The id of a region, by its name. Errors: `NotFound`.
pub(super) async fn region_id(topology: &Topology, name: &str) -> Result<String> {
    let regions = topology.regions().await?;
    let named = regions.into_iter().find(|region| region.value.name == name);
    named.map(|region| region.value.id).ok_or_else(|| Error::NotFound { kind: kind::REGION, name: name.into() })
}

async fn node(topology: &Topology, name: &str) -> Result<Node> {
    topology.node_by_name(name).await.map(|node| node.value)
}

impl Item {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Change { mesh, name, description, join, join_key, status, attribution } => {
                let topology = writer(session, attribution)?;
                let join_key = super::read_join_key(join_key)?;
                let mesh_id = topology.mesh_by_name(&mesh).await?.value.id;
                let change = MeshChange { name, description, join, join_key_hash: None, status };
                session.out.written(topology.modify_mesh(&mesh_id, change, join_key).await?)
            }
            Self::ChangeNode { node: name, fields, attribution } => {
                let topology = writer(session, attribution)?;
                let node = node(&topology, &name).await?;
                let NodeArgs { name, address, port, region, description, platform, node_version, public_key, status } =
                    fields;
                let region_id = match region.as_deref() {
                    None | Some("") => region,
                    Some(region) => Some(region_id(&topology, region).await?),
                };
                let ip_address = address;
                let version = node_version;
                let change = NodeChange {
                    name,
                    description,
                    platform,
                    version,
                    region_id,
                    public_key,
                    ip_address,
                    port,
                    status,
                };
                session.out.written(topology.modify_node(&node.mesh_id, &node.id, change).await?)
            }
            Self::Route(routes) => routes.run(session).await,
            Self::Region(regions) => regions.run(session).await,
            Self::Identity { node: None, storage_node } => {
                let topology = session.reader()?.topology();
                let (storage_node, id) = topology.local_identity(storage_node).await?;
                let name = match &id {
                    Some(id) => Some(topology.node(id).await?.value.name),
                    None => None,
                };
                let json = json!({ "storage_node": storage_node, "node_id": id, "node": name });
                session.out.print(&json, || match &name {
                    Some(name) => format!("storage node {storage_node} belongs to {name}"),
                    None => format!("storage node {storage_node} does not belong to a node of a mesh"),
                })
            }
            Self::Identity { node: Some(name), storage_node } => {
                let topology = session.writer()?.topology();
                let storage_node = match storage_node {
                    0 => topology.local_identity(0).await?.0,
                    named => named,
                };
                let node = node(&topology, &name).await?;
                session.out.written(topology.set_local_identity(storage_node, &node.id).await?)
            }
        }
    }
}

impl Routes {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let ends = async |topology: &Topology, source: &str, target: &str| {
            let from = node(topology, source).await?;
            let to = address::node_in(topology, &topology.mesh(&from.mesh_id).await?.value.name, target).await?;
            Ok::<_, Error>((from.mesh_id, from.id, to.id))
        };
        match self {
            Self::List { node: name } => {
                let topology = session.reader()?.topology();
                let routes = topology.routes_for_node(&node(&topology, &name).await?.id).await?;
                let mut items = Vec::new();
                let mut rows = Vec::new();
                for route in routes.iter().map(|route| &route.value) {
                    let from = topology.node(&route.source_node_id).await?.value.name;
                    let to = topology.node(&route.target_node_id).await?.value.name;
                    items.push(render::route_json(route));
                    rows.push(render::route_row(route, &from, &to));
                }
                session.out.list(&render::ROUTE_COLUMNS, List { items, rows, ..List::default() })
            }
            Self::Add(RouteArgs { source, target, fields, attribution }) => {
                let topology = writer(session, attribution)?;
                let (mesh, from, to) = ends(&topology, &source, &target).await?;
                let id = topology.add_route(&mesh, &from, &to, fields.into()).await?;
                session.out.print(&json!({ "route_id": id }), || format!("route {source} -> {target} has ID {id}"))
            }
            Self::Change(RouteArgs { source, target, fields, attribution }) => {
                let topology = writer(session, attribution)?;
                let (mesh, from, to) = ends(&topology, &source, &target).await?;
                session.out.written(topology.modify_route(&mesh, &from, &to, fields.into()).await?)
            }
            Self::Delete { source, target, guard, attribution } => {
                let topology = writer(session, attribution)?;
                let (mesh, from, to) = ends(&topology, &source, &target).await?;
                let routes = topology.routes_for_node(&from).await?;
                let route = routes.into_iter().map(|route| route.value).find(|route| route.target_node_id == to);
                let route = route
                    .ok_or_else(|| Error::NotFound { kind: kind::MESH_ROUTE, name: format!("{source} -> {target}") })?;
                let mesh_name = topology.mesh(&mesh).await?.value.name;
                if !guard.admits(session, &mesh_name, removal(topology::Item::Route(route))).await? {
                    return Ok(());
                }
                session.out.written(topology.delete_route(&mesh, &from, &to).await?)
            }
        }
    }
}

impl Regions {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::List => {
                let regions = session.reader()?.topology().regions().await?;
                let items = regions.iter().map(|region| render::region_json(&region.value)).collect();
                let rows = regions.iter().map(|region| render::region_row(&region.value)).collect();
                session
                    .out
                    .list(&["region", "id", "type", "location", "declared"], List { items, rows, ..List::default() })
            }
            Self::Add { region, fields, attribution } => {
                let id = writer(session, attribution)?.add_region(&region, fields.change(None)).await?;
                session.out.print(&json!({ "region_id": id }), || format!("region {region} has ID {id}"))
            }
            Self::Change { region, name, fields, attribution } => {
                let topology = writer(session, attribution)?;
                let id = region_id(&topology, &region).await?;
                session.out.written(topology.modify_region(&id, fields.change(name)).await?)
            }
            Self::Delete { region, attribution } => {
                let topology = writer(session, attribution)?;
                let id = region_id(&topology, &region).await?;
                session.out.written(topology.delete_region(&id).await?)
            }
        }
    }
}
