//! Converts contracts of v2.2, which have another layout: `uuid`, `dataset` with tables and `columns`, `stakeholders`.
//!
//! They are stored as they were written. Whatever the registry derives from a contract (id, schemas, differences) is taken from
//! its conversion to the layout of v3. So a contract may also change from one layout to the other.

use std::borrow::Cow;

use serde_json::{Map, Value};

use super::text;

/// Old and new names of members: of the contract, of a table, and of a column.
const CONTRACT: [(&str, &str); 7] = [
    ("uuid", "id"),
    ("datasetName", "name"),
    ("quantumName", "dataProduct"),
    ("datasetDomain", "domain"),
    ("dataset", "schema"),
    ("stakeholders", "team"),
    ("slaDefaultColumn", "slaDefaultElement"),
];
const TABLE: [(&str, &str); 3] =
    [("table", "name"), ("columns", "properties"), ("dataGranularity", "dataGranularityDescription")];
const COLUMN: [(&str, &str); 9] = [
    ("column", "name"),
    ("isPrimaryKey", "primaryKey"),
    ("isPrimary", "primaryKey"),
    ("isUnique", "unique"),
    ("partitionStatus", "partitioned"),
    ("criticalDataElementStatus", "criticalDataElement"),
    ("encryptedColumnName", "encryptedName"),
    ("sampleValues", "examples"),
    ("transformSourceTables", "transformSourceObjects"),
];

/// Whether a contract has the layout of v2.2.
pub fn is_v2(document: &Value) -> bool {
    let has_member = |name: &str| document.get(name).is_some();
    (has_member("uuid") || has_member("dataset")) && !has_member("id") && !has_member("schema")
}

/// The id that the author chose.
pub fn id(document: &Value) -> &str {
    text(document, if is_v2(document) { "uuid" } else { "id" })
}

/// Converts a contract to the layout of v3, if necessary.
pub fn to_v3(document: &Value) -> Cow<'_, Value> {
    match document {
        Value::Object(members) if is_v2(document) => {
            let mut members = rename_members(members, &CONTRACT);
            map_objects(&mut members, "schema", |table| {
                let mut table = rename_members(table, &TABLE);
                map_objects(&mut table, "properties", column);
                table
            });
            Cow::Owned(members.into())
        }
        document => Cow::Borrowed(document),
    }
}

fn column(column: &Map<String, Value>) -> Map<String, Value> {
    let mut field = rename_members(column, &COLUMN);
    if let Some(nullable) = field.remove("isNullable").as_ref().and_then(Value::as_bool) {
        field.insert("required".into(), (!nullable).into());
    }
    field
}

fn rename_members(members: &Map<String, Value>, names: &[(&str, &str)]) -> Map<String, Value> {
    let new = |name: &String| {
        names.iter().find(|(old, _)| old == name).map_or_else(|| name.clone(), |(_, new)| (*new).into())
    };
    members.iter().map(|(name, value)| (new(name), value.clone())).collect()
}

fn map_objects(
    members: &mut Map<String, Value>,
    name: &str,
    change: impl Fn(&Map<String, Value>) -> Map<String, Value>,
) {
    let elements = members.get_mut(name).and_then(Value::as_array_mut);
    for element in elements.into_iter().flatten() {
        if let Some(members) = element.as_object() {
            *element = change(members).into();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_v2_contract_converts_to_v3() {
        let older = json!({
            "uuid": "u", "datasetName": "shop", "quantumName": "sales", "version": "1.0.0", "stakeholders": [{"username": "ada"}],
            "dataset": [{"table": "orders", "physicalName": "orders_1", "columns": [
                {"column": "number", "isPrimaryKey": true, "isNullable": false, "logicalType": "integer", "physicalType": "int"},
                {"column": "note", "isNullable": true, "sampleValues": ["x"], "tags": ["pii"]},
            ]}],
        });
        let expected = json!({
            "id": "u", "name": "shop", "dataProduct": "sales", "version": "1.0.0", "team": [{"username": "ada"}],
            "schema": [{"name": "orders", "physicalName": "orders_1", "properties": [
                {"name": "number", "primaryKey": true, "required": true, "logicalType": "integer", "physicalType": "int"},
                {"name": "note", "required": false, "examples": ["x"], "tags": ["pii"]},
            ]}],
        });
        assert_eq!((to_v3(&older).into_owned(), id(&older)), (expected.clone(), "u"));
        assert!(matches!(to_v3(&expected), Cow::Borrowed(same) if *same == expected));
    }
}
