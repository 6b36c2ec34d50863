//! Renders a contract as YAML, with its fields in the order of the standard's examples.

use meshstore_api::model::numbers::placeholder;
use meshstore_domain::yaml;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_json::Value;

use crate::failure::Failure;

/// The keys that come first, in this order; the others follow, sorted by name.
const FIRST: [&str; 27] = [
    "apiVersion",
    "kind",
    "id",
    "uuid",
    "name",
    "table",
    "column",
    "version",
    "status",
    "domain",
    "tenant",
    "dataProduct",
    "description",
    "purpose",
    "usage",
    "limitations",
    "physicalName",
    "physicalType",
    "businessName",
    "logicalType",
    "logicalTypeOptions",
    "primaryKey",
    "primaryKeyPosition",
    "required",
    "unique",
    "property",
    "value",
];
/// The keys that come last, because their values are long.
const LAST: [&str; 5] = ["schema", "items", "properties", "dataset", "columns"];

/// Serializes a value with its object keys ordered by `FIRST` and `LAST`.
struct Ordered<'v>(&'v Value);

impl Serialize for Ordered<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Object(members) => {
                let rank = |name: &str| {
                    let first = FIRST.iter().position(|known| *known == name);
                    let last = LAST.iter().position(|known| *known == name).map(|at| FIRST.len() + 1 + at);
                    first.or(last).unwrap_or(FIRST.len())
                };
                let mut names: Vec<&String> = members.keys().collect();
                names.sort_by_key(|name| (rank(name), *name));
                let mut map = to.serialize_map(Some(members.len()))?;
                for name in names {
                    map.serialize_entry(name, &Ordered(members.get(name).unwrap_or(&Value::Null)))?;
                }
                map.end()
            }
            Value::Array(elements) => to.collect_seq(elements.iter().map(Ordered)),
            other => other.serialize(to),
        }
    }
}

/// The text of a contract file.
pub(super) fn render(contract: &Value) -> Result<String, Failure> {
    placeholder::write_unquoted(contract, |contract| yaml::to_string(&Ordered(contract))).map_err(Failure::Failed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn important_keys_come_first_and_the_yaml_round_trips() {
        let contract = json!({
            "schema": [{"properties": [{"required": true, "name": "a", "tags": ["x: y", "- z", "1.0"]}], "name": "t"}],
            "version": "1.0.0", "id": "c", "apiVersion": "v3.1.0", "contractCreatedTs": "2026-01-01", "status": "yes",
        });
        let text = render(&contract).unwrap();
        let names: Vec<&str> = text
            .lines()
            .filter(|line| !line.starts_with([' ', '-']))
            .map(|line| line.split(':').next().unwrap())
            .collect();
        assert_eq!(names, ["apiVersion", "id", "version", "status", "contractCreatedTs", "schema"]);
        assert_eq!(yaml::read(&text).unwrap(), contract, "{text}");
    }
}
