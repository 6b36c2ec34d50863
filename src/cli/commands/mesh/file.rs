//! Reads and writes the file that describes a whole mesh, in YAML or JSON.

use meshstore_api::model::file_kind::FileKind;
pub(super) use meshstore_client::mesh_file::MeshDefinition;
use meshstore_client::{mesh_file::MeshFile, topology::MeshTopology};

use crate::{failure::Failure, input};

/// Parses a mesh file. Errors name the field path, like `nodes[3].port`.
pub(super) fn read(text: &str) -> Result<MeshDefinition, Failure> {
    input::deserialize::<MeshFile>(FileKind::Mesh, text)?.definition().map_err(Failure::usage)
}

/// A mesh's current state as a mesh file.
pub(super) fn write(topology: &MeshTopology) -> Result<String, Failure> {
    serde_json::to_string_pretty(&MeshFile::from(topology)).map_err(|error| Failure::Failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use meshstore_client::topology::KeepExisting;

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
        assert!(text.starts_with("routes[0].status: "), "{text}");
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
