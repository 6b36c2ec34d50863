//! The file that describes a whole mesh, in YAML or JSON. `mesh export` writes it, `mesh apply` reads it.

use meshstore_api::model::{file_kind::FileKind, json::plain};
use meshstore_client::topology::{
    KeepExisting, MeshChange, MeshTopology, NodeChange, NodeSpec, RegionChange, RouteChange, RouteSpec, Spec, Status,
};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, Error},
};
use serde_json::{Value, value::RawValue};

use crate::{failure::Failure, input};

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct File {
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
pub(super) struct MeshDefinition {
    pub(super) spec: Spec,
    /// The lists that the file omits; `mesh apply` leaves these unchanged.
    pub(super) omitted_lists: KeepExisting,
    pub(super) join_key: Option<String>,
}

/// Parses a mesh file. Errors name the field path, like `nodes[3].port`.
pub(super) fn read(text: &str) -> Result<MeshDefinition, Failure> {
    let file: File = input::deserialize(FileKind::Mesh, text)?;
    let File { mesh, regions, nodes, routes } = file;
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
            status: status(part.status, || format!("regions[{index}].status"))?,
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
            status: status(part.status, || format!("nodes[{index}].status"))?,
        };
        Ok(NodeSpec { name: part.name, region: part.region, change })
    };
    let route = |(index, part): (usize, RoutePart)| {
        let RoutePart { source, target, bidirectional, latency, bandwidth, cost, status: name } = part;
        let status = status(name, || format!("routes[{index}].status"))?;
        Ok(RouteSpec { source, target, change: RouteChange { bidirectional, latency, bandwidth, cost, status } })
    };
    let join = mesh.allow_join.map(|name| super::policy(&name).map_err(|rule| unknown("mesh.allow_join", &name, rule)));
    let mesh_change = MeshChange {
        name: None,
        description: mesh.description,
        join: join.transpose()?,
        join_key_hash: None,
        status: status(mesh.status, || "mesh.status".into())?,
    };
    let spec = Spec {
        mesh: mesh.name,
        mesh_change,
        regions: regions.into_iter().enumerate().map(region).collect::<Result<_, Failure>>()?,
        nodes: nodes.into_iter().flatten().enumerate().map(node).collect::<Result<_, Failure>>()?,
        routes: routes.into_iter().flatten().enumerate().map(route).collect::<Result<_, Failure>>()?,
    };
    Ok(MeshDefinition { spec, omitted_lists, join_key: mesh.join_key })
}

fn status(name: Option<String>, location: impl Fn() -> String) -> Result<Option<Status>, Failure> {
    name.map(|name| super::status(&name).map_err(|rule| unknown(&location(), &name, rule))).transpose()
}

fn unknown(location: &str, word: &str, rule: &str) -> Failure {
    Failure::usage(format!("{location} in the file: {rule}, is {word:?}"))
}

/// Serializes a mesh's current state as a mesh file. The join key is omitted, since only its hash is stored.
pub(super) fn write(topology: &MeshTopology) -> Result<String, Failure> {
    let MeshTopology { mesh, nodes, routes, regions, changed: _ } = topology;
    let name_of = |id: &str| nodes.iter().find(|node| node.id == id).map_or(id, |node| node.name.as_str()).to_owned();
    let region_of = |id: &String| regions.iter().find(|region| region.id == *id).map(|region| region.name.clone());
    // Empty fields are written, too, because fields that a file lacks stay unchanged when it is applied. (Coordinates are the
    // exception: they cannot be removed.)
    let some = |text: &String| Some(text.clone());
    let status = |status: Status| Some(status.name().to_owned());
    let file = File {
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
    };
    serde_json::to_string_pretty(&file).map_err(|error| Failure::Failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_message(text: &str) -> String {
        match read(text) {
            Err(Failure::Usage(text)) => text,
            Err(other) => panic!("{other:?}"),
            Ok(MeshDefinition { spec, .. }) => panic!("{spec:?}"),
        }
    }

    #[test]
    fn an_error_names_the_problem_and_its_location() {
        let mesh = "mesh: {name: m}\n";
        assert!(error_message("mesh: [").contains("not YAML or JSON"));
        assert!(error_message("{}").contains("missing field `mesh`"));
        let text = error_message(&format!("{mesh}nodes:\n- name: a\n- {{name: b, prot: 1}}\n"));
        assert!(text.starts_with("line 4, column 19: nodes[1].prot: unknown field"), "{text}");
        let text = error_message(&format!("{mesh}nodes: [{{name: a, port: x}}]"));
        assert!(text.starts_with("line 2, column 25: nodes[0].port: "), "{text}");
        let text = error_message(&format!("{mesh}routes: [{{source: a, target: b, status: FINE}}]"));
        assert!(text.starts_with("routes[0].status in the file: "), "{text}");
    }

    #[test]
    fn json_and_yaml_parse_to_the_same_definition() {
        let yaml = "mesh:\n  name: m\n  allow_join: OPEN\nnodes:\n- {name: a, ip_address: 10.0.0.1, port: 7}\nroutes:\n- {source: a, target: b, latency: 1.5}\n";
        let json = r#"{"mesh":{"name":"m","allow_join":"OPEN"},"nodes":[{"name":"a","ip_address":"10.0.0.1","port":7}],
            "routes":[{"source":"a","target":"b","latency":1.5}]}"#;
        let from_yaml = read(yaml).unwrap();
        let from_json = read(json).unwrap();
        assert_eq!(from_yaml, from_json);
        assert_eq!(from_yaml.spec.nodes[0].change.port, Some(7));
    }

    #[test]
    fn enum_values_and_numbers_are_parsed_leniently() {
        let exact = "mesh: {name: m, allow_join: KEY_REQUIRED}\nnodes: [{name: a, port: 9443, version: '1.10', status: HEALTHY}]\n\
                     routes: [{source: a, target: b, latency: 1.5, bidirectional: true}]";
        let lenient = "mesh: {name: m, allow_join: key-required}\nnodes: [{name: a, port: '9443', version: 1.10, status: healthy}]\n\
                     routes: [{source: a, target: b, latency: '1.5', bidirectional: 'true', cost: null}]";
        assert_eq!(read(lenient).unwrap(), read(exact).unwrap());
        let text = error_message("mesh: {name: m}\nroutes: [{source: a, target: b, latency: NaN}]");
        assert!(text.ends_with("routes[0].latency: must be a number, is the string \"NaN\""), "{text}");
    }

    #[test]
    fn an_omitted_list_differs_from_an_empty_one() {
        let omitted = |lists: &str| read(&format!("mesh: {{name: m}}\n{lists}")).unwrap().omitted_lists;
        assert_eq!(omitted(""), KeepExisting { nodes: true, routes: true });
        assert_eq!(omitted("nodes:\nroutes: []"), KeepExisting { nodes: true, routes: false });
        assert_eq!(omitted("nodes: []"), KeepExisting { nodes: false, routes: true });
    }
}
