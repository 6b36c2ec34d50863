//! The registry's collections, and the conversion between their documents and the types of the model.

use meshstore_api::{
    Error, Result,
    model::{
        document::{Declaration, IndexSpec, TextIndex},
        query::SortField,
        registry::{Defaults, Repository, Settings},
    },
};
use meshstore_core::View;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{SERVICE, exact, odcs::layout};
use crate::{
    Write,
    documents::{
        access::Actor,
        collection::{CollectionBatch, OtherIndexes},
        write::Batch,
    },
};

/// The collection with the registry's settings, and the id of the settings document in it.
const SETTINGS: &str = "settings";
/// The document in the same collection with the defaults for contracts.
const DEFAULTS: &str = "defaults";
/// The member by which lists are sorted: the revision of the view on which the write was prepared.
pub(super) const ORDER: &str = "_order";
/// The member with the name that no other contract may have.
pub(super) const UNIQUE_NAME: &str = "_unique_name";

/// The member that holds a contract as it was written, if it has the layout of an older standard. `document` then holds
/// its conversion to the current layout, which is what the indexes cover.
const ORIGINAL: &str = "_written";

/// An item with the members that the registry adds in storage.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredItem<T> {
    #[serde(flatten)]
    item: T,
    #[serde(rename = "_order")]
    order: u64,
    #[serde(rename = "_unique_name", skip_serializing_if = "Option::is_none", default)]
    unique_name: Option<String>,
}

/// An index on these fields; a minus stands for descending order.
fn index(fields: &[&str]) -> IndexSpec {
    let field =
        |field: &&str| SortField { field: field.trim_start_matches('-').into(), descending: field.starts_with('-') };
    IndexSpec { fields: fields.iter().map(field).collect(), ..IndexSpec::default() }
}

/// The fields of the full-text index, with their weights.
const TEXT_INDEX_FIELDS: [(&str, u32); 6] = [
    ("name", 10),
    ("document.description.purpose", 4),
    ("document.schema.name", 5),
    ("document.schema.description", 2),
    ("document.schema.properties.name", 3),
    ("document.schema.properties.description", 1),
];

fn indexes(repository: Repository) -> Vec<IndexSpec> {
    let order = "-_order";
    let with_common_indexes = |fields: &[&[&str]]| {
        let all = [&["contract_id", order][..], &[order]];
        all.into_iter().chain(fields.iter().copied()).map(index).collect::<Vec<_>>()
    };
    match repository {
        Repository::Contracts => {
            let names = IndexSpec {
                unique: true,
                filter: format!(r#"{{"{UNIQUE_NAME}":{{"$exists":true}}}}"#),
                ..index(&[UNIQUE_NAME])
            };
            let text =
                TextIndex { language: String::new(), weights: TEXT_INDEX_FIELDS.map(|(_, weight)| weight).to_vec() };
            let text = IndexSpec { text: Some(text), ..index(&TEXT_INDEX_FIELDS.map(|(field, _)| field)) };
            let fields = [&["status", order][..], &["owner", order], &["document.schema.name"], &[order]];
            fields.into_iter().map(index).chain([names, text]).collect()
        }
        Repository::Versions => with_common_indexes(&[]),
        Repository::Schemas => with_common_indexes(&[&["name"], &["field_names"], &["has_pii"]]),
        Repository::Validations | Repository::Issues => with_common_indexes(&[&["run_id"]]),
        Repository::Runs | Repository::Approvals => with_common_indexes(&[&["status", order]]),
        Repository::Comments => with_common_indexes(&[&["contract_id", ORDER]]),
    }
}

/// Creates missing collections and indexes. Returns `None` if nothing is missing.
pub fn prepare(view: &View) -> Result<Option<Write>> {
    let actor = Actor::internal(SERVICE);
    let mut batch = CollectionBatch::new(view, &actor)?;
    for repository in Repository::ALL {
        let description = format!("the contract registry keeps its {repository} here");
        let declaration = Declaration { description, indexes: Some(indexes(repository)), ..Declaration::default() };
        batch.add(repository.name(), &declaration, OtherIndexes::Keep)?;
    }
    let description = "the contract registry keeps its settings here".into();
    batch.add(SETTINGS, &Declaration { description, ..Declaration::default() }, OtherIndexes::Keep)?;
    Ok(batch.write())
}

/// The reads and writes of one call. All reads are guarded, and all writes go into one transaction.
pub(super) struct UnitOfWork<'v> {
    batch: Batch<'v>,
}

impl<'v> UnitOfWork<'v> {
    /// Calls `decide` with a new unit of work. Returns the write that results, and what `decide` returned.
    pub(super) fn run<T>(
        view: &'v View,
        decide: impl FnOnce(&mut UnitOfWork<'_>) -> Result<T>,
    ) -> Result<(Option<Write>, T)> {
        let actor = Actor::internal(SERVICE);
        let mut work = UnitOfWork { batch: Batch::new(view, &actor) };
        let result = decide(&mut work)?;
        Ok((work.batch.write(), result))
    }

    pub(super) fn view(&self) -> &View {
        self.batch.view()
    }

    fn load<T: DeserializeOwned>(&mut self, collection: &'static str, id: &str) -> Result<Option<StoredItem<T>>> {
        self.batch.get(collection, id)?.map(|json| read(&json)).transpose()
    }

    fn save<T: Serialize>(&mut self, collection: &'static str, id: &str, stored: &StoredItem<T>) -> Result<()> {
        let json = exact::written(stored)?;
        let json = if collection == Repository::Contracts.name() { add_v3_layout(json)? } else { json };
        self.batch.put(collection, id, &json)
    }

    /// Reads an item. Errors: `InvalidArgument` for an impossible id.
    pub(super) fn get<T: DeserializeOwned>(&mut self, repository: Repository, id: &str) -> Result<Option<T>> {
        Ok(self.load(repository.name(), id)?.map(|stored| stored.item))
    }

    /// Reads an item that must exist. Errors: `NotFound`.
    pub(super) fn existing<T: DeserializeOwned>(&mut self, repository: Repository, id: &str) -> Result<T> {
        self.get(repository, id)?.ok_or_else(|| super::missing(repository, id))
    }

    /// Writes an item. It keeps its position in lists, and its unique name. Errors: those of writing a document.
    pub(super) fn put<T: Serialize + DeserializeOwned>(
        &mut self,
        repository: Repository,
        id: &str,
        item: &T,
    ) -> Result<()> {
        let before = self.load::<T>(repository.name(), id)?.map(|before| (before.order, before.unique_name));
        let (order, unique_name) = before.unwrap_or_else(|| (self.view().revision(), None));
        self.save(repository.name(), id, &StoredItem { item, order, unique_name })
    }

    /// Writes an item and frees its unique name.
    pub(super) fn free_name<T: Serialize + DeserializeOwned>(
        &mut self,
        repository: Repository,
        id: &str,
        item: &T,
    ) -> Result<()> {
        let before = self.load::<T>(repository.name(), id)?;
        let order = before.map_or_else(|| self.view().revision(), |before| before.order);
        self.save(repository.name(), id, &StoredItem { item, order, unique_name: None })
    }

    /// Writes an item and moves it to the top of lists. `unique_name` is a name that no other item may have.
    pub(super) fn put_first<T: Serialize>(
        &mut self,
        repository: Repository,
        id: &str,
        unique_name: Option<String>,
        item: &T,
    ) -> Result<()> {
        let order = self.view().revision();
        self.save(repository.name(), id, &StoredItem { item, order, unique_name })
    }

    /// Deletes an item. Returns whether it existed.
    pub(super) fn delete(&mut self, repository: Repository, id: &str) -> Result<bool> {
        self.batch.delete(repository.name(), id)
    }

    /// The registry's settings.
    pub(super) fn settings(&mut self) -> Result<Settings> {
        Ok(self.load(SETTINGS, SETTINGS)?.map(|stored| stored.item).unwrap_or_default())
    }

    /// The defaults for contracts that state no settings of their own.
    pub(super) fn defaults(&mut self) -> Result<Defaults> {
        Ok(self.load(SETTINGS, DEFAULTS)?.map(|stored| stored.item).unwrap_or_default())
    }

    pub(super) fn set_defaults(&mut self, defaults: &Defaults) -> Result<()> {
        self.save(SETTINGS, DEFAULTS, &StoredItem { item: defaults, order: 0, unique_name: None })
    }

    pub(super) fn set_settings(&mut self, settings: &Settings) -> Result<()> {
        self.save(SETTINGS, SETTINGS, &StoredItem { item: settings, order: 0, unique_name: None })
    }
}

/// Parses a document of the registry. Errors: `Unexpected` if somebody else has made it invalid.
pub(super) fn read<T: DeserializeOwned>(json: &str) -> Result<T> {
    let found = match json.contains(ORIGINAL) {
        true => exact::read(json).and_then(|item| serde_json::from_value(restore_original_layout(item))),
        false => exact::read(json),
    };
    found.map_err(|error| Error::Unexpected(format!("a document of the registry is malformed: {error}")))
}

/// Adds the conversion to the current layout, if a contract has an older one.
fn add_v3_layout(json: String) -> Result<String> {
    // Every contract with the old layout has this member.
    if !json.contains("\"uuid\"") {
        return Ok(json);
    }
    let mut contract: Value = read(&json)?;
    if let Some(document) = contract.get_mut("document").filter(|document| layout::is_v2(document)) {
        let converted = layout::to_v3(document).into_owned();
        let written = std::mem::replace(document, converted);
        contract.as_object_mut().and_then(|members| members.insert(ORIGINAL.into(), written));
    }
    exact::written(&contract)
}

/// Restores the document of a contract as its author wrote it.
fn restore_original_layout(mut contract: Value) -> Value {
    if let Some(members) = contract.as_object_mut()
        && let Some(written) = members.remove(ORIGINAL)
    {
        members.insert("document".into(), written);
    }
    contract
}
