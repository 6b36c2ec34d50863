//! The catalog: a small document for each schema of each contract, so that schemas can be found.

use std::collections::BTreeSet;

use meshstore_api::{
    Result,
    model::registry::{Contract, Repository, SchemaEntry},
};
use meshstore_core::View;
use serde_json::Value;

use super::{
    super::Write,
    odcs::{layout, list, personal, text},
    read,
    store::Desk,
};

/// The id of a schema's entry. A `#` in the contract's id is escaped, so that ids are unique.
fn id(contract: &str, schema: &str) -> String {
    format!("{}#{schema}", contract.replace('~', "~0").replace('#', "~1"))
}

/// The entry of a schema. `is_personal`: the contract as a whole is marked as containing personal data.
fn entry(contract: &Contract, schema: &Value, is_personal: bool) -> SchemaEntry {
    let fields = list(schema, "properties");
    let is_key = |field: &&Value| field.get("primaryKey") == Some(&Value::Bool(true));
    SchemaEntry {
        schema_id: text(schema, "id").into(),
        name: text(schema, "name").into(),
        physical_name: text(schema, "physicalName").into(),
        logical_type: text(schema, "logicalType").into(),
        physical_type: text(schema, "physicalType").into(),
        description: text(schema, "description").into(),
        business_name: text(schema, "businessName").into(),
        contract_id: contract.id.clone(),
        contract_name: contract.name.clone(),
        contract_version: contract.version.clone(),
        contract_status: contract.status,
        field_names: fields.iter().map(|field| text(field, "name").into()).collect(),
        field_count: fields.len() as u64,
        has_pii: is_personal || personal::is_in(schema),
        primary_key_field: fields.iter().find(is_key).map_or("", |field| text(field, "name")).into(),
        updated_at_ms: contract.updated_at_ms,
    }
}

/// Writes the entries of a contract, and deletes those of `before` that it no longer has.
pub(super) fn enter(desk: &mut Desk<'_>, contract: &Contract, before: BTreeSet<String>) -> Result<u64> {
    let mut gone = before;
    let document = layout::today(&contract.document);
    let schemas = list(&document, "schema");
    let is_personal = personal::is_said(&document);
    for schema in schemas {
        let id = id(&contract.id, text(schema, "name"));
        gone.remove(&id);
        desk.put(Repository::Schemas, &id, &entry(contract, schema, is_personal))?;
    }
    for id in gone {
        desk.delete(Repository::Schemas, &id)?;
    }
    Ok(schemas.len() as u64)
}

/// The ids of the entries that a contract has.
pub(super) fn ids(contract: &Contract) -> BTreeSet<String> {
    list(&layout::today(&contract.document), "schema")
        .iter()
        .map(|schema| id(&contract.id, text(schema, "name")))
        .collect()
}

/// Rebuilds the entries of a contract, whatever is there. Returns how many it has. Errors: `NotFound`.
pub fn rebuild(view: &View, contract: &str) -> Result<(Option<Write>, u64)> {
    let there = read::entries(view, contract)?;
    Desk::with(view, |desk| {
        let contract: Contract = desk.existing(Repository::Contracts, contract)?;
        enter(desk, &contract, there)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{mesh::testing::Pairs, registry::prepare};

    #[test]
    fn each_schema_has_an_entry_of_its_own() {
        assert_eq!(id("urn:shop", "orders"), "urn:shop#orders");
        assert_ne!(id("shop#a", "b"), id("shop", "a#b"));
        assert_ne!(id("shop#a", "b"), id("shop~1a", "b"));
    }

    #[test]
    fn of_a_catalog_made_anew_nothing_older_is_left() {
        let mut store = Pairs::default();
        store.put(prepare(&store.view(1)).unwrap().unwrap());
        let document = json!({ "schema": [{ "name": "orders" }] });
        let contract = Contract { id: "shop#1".into(), document, ..Contract::default() };
        let schema = &contract.document["schema"][0];
        let (write, ()) = Desk::with(&store.view(2), |desk| {
            desk.put_first(Repository::Contracts, (&contract.id, None), &contract)?;
            // An id without escaping, as it may still be stored.
            desk.put(Repository::Schemas, "shop#1#orders", &entry(&contract, schema, false))
        })
        .unwrap();
        store.put(write.unwrap());
        let (write, made) = rebuild(&store.view(3), &contract.id).unwrap();
        store.put(write.unwrap());
        let entries = read::entries(&store.view(4), &contract.id).unwrap();
        assert_eq!((made, entries), (1, [id("shop#1", "orders")].into()));
    }
}
