//! The format that describes a whole mesh. `mesh export` writes it; `mesh apply` and Python's `topology.apply` read it.

use meshstore_api::model::json::plain;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, Error},
};
use serde_json::{Value, value::RawValue};

use crate::topology::{
    JoinPolicy, KeepExisting, MeshChange, MeshTopology, NodeChange, NodeSpec, RegionChange, RouteChange, RouteSpec,
    Spec, Status,
};

/// A mesh file.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct MeshFile {
    mesh: MeshPart,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    regions: Vec<RegionPart>,
    /// `None` if the file has no such list; the nodes are then left unchanged.
    nodes: Option<Vec<NodePart>>,
    routes: Option<Vec<RoutePart>>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct MeshPart {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    allow_join: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    join_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct RegionPart {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<String>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    location: Option<String>,
    #[serde(default, deserialize_with = "quoted_or_not", skip_serializing_if = "Option::is_none")]
    latitude: Option<f64>,
    #[serde(default, deserialize_with = "quoted_or_not", skip_serializing_if = "Option::is_none")]
    longitude: Option<f64>,
    #[serde(default, deserialize_with = "quoted_or_not", skip_serializing_if = "Option::is_none")]
    global: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct NodePart {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    ip_address: Option<String>,
    #[serde(default, deserialize_with = "quoted_or_not", skip_serializing_if = "Option::is_none")]
    port: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    platform: Option<String>,
    #[serde(default, deserialize_with = "version", skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    public_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct RoutePart {
    source: String,
    target: String,
    #[serde(default, deserialize_with = "quoted_or_not", skip_serializing_if = "Option::is_none")]
    bidirectional: Option<bool>,
    #[serde(default, deserialize_with = "quoted_or_not", skip_serializing_if = "Option::is_none")]
    latency: Option<f64>,
    #[serde(default, deserialize_with = "quoted_or_not", skip_serializing_if = "Option::is_none")]
    bandwidth: Option<f64>,
    #[serde(default, deserialize_with = "quoted_or_not", skip_serializing_if = "Option::is_none")]
    cost: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
}

/// Deserializes a number, `true` or `false`, even if quoted, as templates write them.
fn quoted_or_not<'de, D: Deserializer<'de>, T: DeserializeOwned>(deserializer: D) -> Result<Option<T>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    if let Some(unquoted) = value.as_str().and_then(|text| serde_json::from_str(text).ok()) {
        return Ok(Some(unquoted));
    }
    serde_json::from_value(value).map_err(|error| D::Error::custom(plain(&error.to_string())))
}

/// Deserializes a version as it was written: YAML parses `1.10` as a number.
fn version<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let written = Box::<RawValue>::deserialize(deserializer)?;
    match written.get().parse() {
        Ok(Value::Number(_)) => Ok(Some(written.get().into())),
        parsed => parsed.and_then(serde_json::from_value).map_err(|error| D::Error::custom(plain(&error.to_string()))),
    }
}

/// The content of a mesh file.
#[derive(Debug, PartialEq)]
pub struct MeshDefinition {
    /// The mesh.
    pub spec: Spec,
    /// The lists that the file omits; `mesh apply` leaves these unchanged.
    pub omitted_lists: KeepExisting,
    /// The key that joining nodes must know.
    pub join_key: Option<String>,
}

impl MeshFile {
    /// What the file defines. Errors: the path of a field with an unknown word, like `nodes[3].status`, and its rule.
    pub fn definition(self) -> Result<MeshDefinition, String> {
        let Self { mesh, regions, nodes, routes } = self;
        let omitted_lists = KeepExisting { nodes: nodes.is_none(), routes: routes.is_none() };
        let region = |(index, part): (usize, RegionPart)| {
            let change = RegionChange {
                name: None,
                description: part.description,
                kind: part.kind,
                location: part.location,
                latitude: part.latitude,
                longitude: part.longitude,
                global: part.global,
                status: status_at(part.status, || format!("regions[{index}].status"))?,
            };
            Ok((part.name, change))
        };
        let node = |(index, part): (usize, NodePart)| {
            let change = NodeChange {
                name: None,
                region_id: None,
                description: part.description,
                platform: part.platform,
                version: part.version,
                public_key: part.public_key,
                ip_address: part.ip_address,
                port: part.port,
                status: status_at(part.status, || format!("nodes[{index}].status"))?,
            };
            Ok(NodeSpec { name: part.name, region: part.region, change })
        };
        let route = |(index, part): (usize, RoutePart)| {
            let RoutePart { source, target, bidirectional, latency, bandwidth, cost, status: name } = part;
            let status = status_at(name, || format!("routes[{index}].status"))?;
            Ok(RouteSpec { source, target, change: RouteChange { bidirectional, latency, bandwidth, cost, status } })
        };
        let join = mesh.allow_join.map(|name| policy(&name).map_err(|rule| unknown("mesh.allow_join", &name, rule)));
        let mesh_change = MeshChange {
            name: None,
            description: mesh.description,
            join: join.transpose()?,
            join_key_hash: None,
            status: status_at(mesh.status, || "mesh.status".into())?,
        };
        let spec = Spec {
            mesh: mesh.name,
            mesh_change,
            regions: regions.into_iter().enumerate().map(region).collect::<Result<_, String>>()?,
            nodes: nodes.into_iter().flatten().enumerate().map(node).collect::<Result<_, String>>()?,
            routes: routes.into_iter().flatten().enumerate().map(route).collect::<Result<_, String>>()?,
        };
        Ok(MeshDefinition { spec, omitted_lists, join_key: mesh.join_key })
    }
}

fn status_at(name: Option<String>, location: impl Fn() -> String) -> Result<Option<Status>, String> {
    name.map(|name| status(&name).map_err(|rule| unknown(&location(), &name, rule))).transpose()
}

fn unknown(location: &str, word: &str, rule: &str) -> String {
    format!("{location}: {rule}, is {word:?}")
}

impl From<&MeshTopology> for MeshFile {
    /// The join key is omitted, since only its hash is stored.
    fn from(topology: &MeshTopology) -> Self {
        let MeshTopology { mesh, nodes, routes, regions, changed: _ } = topology;
        let name_of =
            |id: &str| nodes.iter().find(|node| node.id == id).map_or(id, |node| node.name.as_str()).to_owned();
        let region_of = |id: &String| regions.iter().find(|region| region.id == *id).map(|region| region.name.clone());
        // Empty fields are written, too, because fields that a file lacks stay unchanged when it is applied. (Coordinates are the
        // exception: they cannot be removed.)
        let some = |text: &String| Some(text.clone());
        let status = |status: Status| Some(status.name().to_owned());
        Self {
            mesh: MeshPart {
                name: mesh.name.clone(),
                description: some(&mesh.description),
                allow_join: Some(mesh.join.name().into()),
                join_key: None,
                status: status(mesh.status),
            },
            regions: regions
                .iter()
                .map(|region| RegionPart {
                    name: region.name.clone(),
                    description: some(&region.description),
                    kind: some(&region.kind),
                    location: some(&region.location),
                    latitude: region.latitude,
                    longitude: region.longitude,
                    global: Some(region.global),
                    status: status(region.status),
                })
                .collect(),
            nodes: Some(
                nodes
                    .iter()
                    .map(|node| NodePart {
                        name: node.name.clone(),
                        ip_address: some(&node.ip_address),
                        port: Some(node.port.into()),
                        region: Some(node.region_id.as_ref().and_then(region_of).unwrap_or_default()),
                        description: some(&node.description),
                        platform: some(&node.platform),
                        version: some(&node.version),
                        public_key: some(&node.public_key),
                        status: status(node.status),
                    })
                    .collect(),
            ),
            routes: Some(
                routes
                    .iter()
                    .map(|route| RoutePart {
                        source: name_of(&route.source_node_id),
                        target: name_of(&route.target_node_id),
                        bidirectional: Some(route.bidirectional),
                        latency: Some(route.latency),
                        bandwidth: Some(route.bandwidth),
                        cost: Some(route.cost.into()),
                        status: status(route.status),
                    })
                    .collect(),
            ),
        }
    }
}

/// Parses who may join a mesh, in any case. Errors: the rule that the text breaks.
pub fn policy(text: &str) -> Result<JoinPolicy, &'static str> {
    JoinPolicy::named(&to_constant_case(text)).ok_or("must be open, key-required or closed")
}

/// Parses a status, in any case. Errors: the rule that the text breaks.
pub fn status(text: &str) -> Result<Status, &'static str> {
    Status::named(&to_constant_case(text)).ok_or("must be a status like pending, healthy or disconnected")
}

/// Converts a word to the API's spelling: `key-required` becomes `KEY_REQUIRED`.
fn to_constant_case(word: &str) -> String {
    word.trim().to_uppercase().replace(['-', ' '], "_")
}
