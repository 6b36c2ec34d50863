//! The catalog: a small document for each schema of each contract, so that schemas can be found.

use std::collections::BTreeSet;

use meshstore_api::{
    Result,
    model::registry::{Contract, Repository, SchemaEntry},
};
use meshstore_core::View;
use serde_json::Value;

use super::{
    odcs::{layout, list, personal, text},
    read,
    store::UnitOfWork,
};
use crate::Write;

/// The id of a schema's entry. A `#` in the contract's id is escaped, so that ids are unique.
fn id(contract: &str, schema: &str) -> String {
    format!("{}#{schema}", contract.replace('~', "~0").replace('#', "~1"))
}

/// The entry of a schema. `is_personal` is set if the contract as a whole is marked as containing personal data.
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
        has_pii: is_personal || personal::contains_personal_data(schema),
        primary_key_field: fields.iter().find(is_key).map_or("", |field| text(field, "name")).into(),
        updated_at_ms: contract.updated_at_ms,
    }
}

/// Writes the entries of a contract, and deletes those of `before` that it no longer has.
pub(super) fn update_entries(work: &mut UnitOfWork<'_>, contract: &Contract, before: BTreeSet<String>) -> Result<u64> {
    let mut obsolete = before;
    let document = layout::to_v3(&contract.document);
    let schemas = list(&document, "schema");
    let is_personal = personal::is_marked_personal(&document);
    for schema in schemas {
        let id = id(&contract.id, text(schema, "name"));
        obsolete.remove(&id);
        work.put(Repository::Schemas, &id, &entry(contract, schema, is_personal))?;
    }
    for id in obsolete {
        work.delete(Repository::Schemas, &id)?;
    }
    Ok(schemas.len() as u64)
}

/// The ids of the entries that a contract has.
pub(super) fn ids(contract: &Contract) -> BTreeSet<String> {
    list(&layout::to_v3(&contract.document), "schema")
        .iter()
        .map(|schema| id(&contract.id, text(schema, "name")))
        .collect()
}

/// Rebuilds the entries of a contract, regardless of which exist. Returns the number of entries. Errors: `NotFound`.
pub fn rebuild(view: &View, contract: &str) -> Result<(Option<Write>, u64)> {
    let existing = read::catalog_entry_ids(view, contract)?;
    UnitOfWork::run(view, |work| {
        let contract: Contract = work.existing(Repository::Contracts, contract)?;
        update_entries(work, &contract, existing)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{registry::prepare, testing::Pairs};

    #[test]
    fn each_schema_has_an_entry_of_its_own() {
        assert_eq!(id("urn:shop", "orders"), "urn:shop#orders");
        assert_ne!(id("shop#a", "b"), id("shop", "a#b"));
        assert_ne!(id("shop#a", "b"), id("shop~1a", "b"));
    }

    #[test]
    fn rebuilding_removes_obsolete_entries() {
        let mut store = Pairs::default();
        store.put(prepare(&store.view(1)).unwrap().unwrap());
        let document = json!({ "schema": [{ "name": "orders" }] });
        let contract = Contract { id: "shop#1".into(), document, ..Contract::default() };
        let schema = &contract.document["schema"][0];
        let (write, ()) = UnitOfWork::run(&store.view(2), |work| {
            work.put_first(Repository::Contracts, &contract.id, None, &contract)?;
            // An id without escaping, as it may still be stored.
            work.put(Repository::Schemas, "shop#1#orders", &entry(&contract, schema, false))
        })
        .unwrap();
        store.put(write.unwrap());
        let (write, count) = rebuild(&store.view(3), &contract.id).unwrap();
        store.put(write.unwrap());
        let entries = read::catalog_entry_ids(&store.view(4), &contract.id).unwrap();
        assert_eq!((count, entries), (1, [id("shop#1", "orders")].into()));
    }
}
