//! Finds the types that the columns of a table must have: those of the schema, and those of the stored documents.

use meshstore_api::Result;
use meshstore_client::Documents;
use meshstore_notation::csv::{self, FieldPath, StoredTypes, Types};
use serde_json::{Value, json};

/// How many documents are read to see the type of a field.
const SAMPLE_DOCUMENTS: u32 = 20;
/// How many fields one filter asks for, well below the limit on its conditions.
const FIELDS_PER_FILTER: usize = 100;

pub(crate) struct TableTypes {
    documents: Documents,
    pub(super) declared: Types,
    pub(super) stored: StoredTypes,
}

impl TableTypes {
    /// `schema` is empty if the collection has none.
    pub(crate) fn new(documents: Documents, schema: &str) -> Self {
        Self { documents, declared: csv::declared_types(schema), stored: StoredTypes::new() }
    }

    /// Adds the stored types of these fields. Usually the first documents have all of them; the search goes on only for the others.
    pub(super) async fn look_up(&mut self, fields: Vec<FieldPath>) -> Result<()> {
        for fields in fields.chunks(FIELDS_PER_FILTER) {
            loop {
                let unknown: Vec<&FieldPath> =
                    fields.iter().filter(|field| !self.stored.contains_key(&field.name)).collect();
                if unknown.is_empty() {
                    break;
                }
                let has_value: Vec<Value> =
                    unknown.iter().map(|field| json!({ field.name.as_str(): { "$ne": null } })).collect();
                let query = self.documents.find(&json!({ "$or": has_value }))?;
                let sample = query.limit(SAMPLE_DOCUMENTS).page().await?.items;
                let known_before = self.stored.len();
                for field in unknown {
                    let kind = field.type_in(sample.iter().map(|document| document.json.as_str()));
                    self.stored.extend(kind.map(|kind| (field.name.clone(), kind)));
                }
                if self.stored.len() == known_before {
                    break;
                }
            }
        }
        Ok(())
    }
}
