//! The document store, or *data broker*: collections of JSON documents, each owned by a service.
//!
//! [`Broker`] acts on behalf of one service, and [`Documents`] is its handle on one collection. This file declares collections,
//! and reads and writes documents. The other files add queries, grants, batches, retention, migrations and typed access.

mod access;
mod aggregate;
pub mod batches;
pub(crate) mod broker;
pub(crate) mod cache;
mod copy;
pub(crate) mod data_client;
pub(crate) mod find;
pub(crate) mod migrations;
pub(crate) mod retention;
mod statistics;
pub(crate) mod typed;

use std::{collections::BTreeSet, time::Duration};

use meshstore_api::{
    Error, Result,
    model::{
        document::{
            Collection, Declaration, Document, FindAndUpdate, IndexSpec, IndexState, Inserted, Modification, Modified,
        },
        schema::Misfit,
    },
    proto::{convert::expected, documents::projection, query::fields, v1},
};
use serde::Serialize;

use self::broker::Broker;
use crate::{Client, ReadMode, Target, WatchBuilder, Written, json};

/// How often [`Documents::until_built`] polls for progress.
const INDEX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The documents of a collection; see [`Broker::collection`]. Filters, updates and documents can be of any type that serializes
/// to JSON, such as `serde_json::json!({"type": "error"})`.
///
/// ```no_run
/// use meshstore::client::{Client, Declaration, IndexSpec};
/// use serde_json::json;
///
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let events = client.broker("billing").collection("events");
/// events.declare(Declaration::new().index(IndexSpec::descending("at"))).await?;
/// events.insert(&json!({"type": "error", "at": "2026-11-30T12:00:00Z"})).await?;
/// for event in events.find(&json!({"type": "error"}))?.sort_by_descending("at").limit(10).page().await?.items {
///     println!("{}", event.json);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Documents {
    broker: Broker,
    collection: String,
}

/// The two fields by which a request names a collection.
struct CollectionName {
    /// The calling service, which need not own the collection.
    service: String,
    collection: String,
}

impl Documents {
    fn new(broker: Broker, collection: String) -> Self {
        Self { broker, collection }
    }

    fn name(&self) -> CollectionName {
        CollectionName { service: self.broker.service().to_owned(), collection: self.collection.clone() }
    }

    pub(crate) fn names(&self) -> (&str, &str) {
        (self.broker.service(), &self.collection)
    }

    pub(crate) fn client(&self) -> &Client {
        self.broker.client()
    }

    /// Returns this handle with linearizable reads.
    pub(crate) fn linearizable(&self) -> Self {
        let broker = self.broker.clone().with_read(ReadMode::Linearizable);
        let collection = self.collection.clone();
        Self { broker, collection }
    }

    /// Creates the collection, or changes an existing one to match the declaration. What the declaration does not mention stays
    /// as it is. Returns the full name, `service.collection`. A declaration with a schema or a unique index waits until the unique
    /// indexes are built.
    ///
    /// Errors: `InvalidArgument`; `PermissionDenied` if the collection belongs to another service; `Refused` if there are too
    /// many collections, or if without [`allow_removal`](Declaration::allow_removal) a schema or index omits a rule, or the time
    /// to live is removed or extended while there are documents, which keep their expiry until they are written again;
    /// also `Refused` if existing documents violate a unique index, in which case the rest of the declaration remains in effect.
    pub async fn declare(&self, declaration: Declaration) -> Result<String> {
        let may_be_unique =
            declaration.schema.is_some() || declaration.indexes.iter().flatten().any(|index| index.unique);
        let declared = self.declare_as(declaration, false).await?;
        // A unique index whose build fails enforces nothing, and the caller would go on relying on it.
        // Another caller, or an earlier attempt, may have begun the build.
        if may_be_unique && !declared.created {
            self.until_selected_built(|spec| spec.unique, &declared.added_indexes, |_| {}).await?;
        }
        Ok(declared.collection_id)
    }

    /// Like [`declare`](Self::declare), but never waits. With `drop_other_indexes`, indexes that are not declared are dropped.
    pub async fn declare_as(
        &self,
        declaration: Declaration,
        drop_other_indexes: bool,
    ) -> Result<v1::RequestCollectionResponse> {
        let (service, collection) = self.names();
        self.client()
            .execute(v1::RequestCollectionRequest::new(service, collection, declaration, drop_other_indexes))
            .await
    }

    /// Like [`declare`](Self::declare), but waits for all new indexes, so that queries use them.
    ///
    /// Errors: as for [`declare`](Self::declare); `Refused`, with the reason, if an index cannot be built. The rest of the
    /// declaration remains in effect.
    pub async fn declare_built(&self, declaration: Declaration) -> Result<String> {
        let declared = self.declare_as(declaration, false).await?;
        self.until_built(&declared.added_indexes, |_| {}).await?;
        Ok(declared.collection_id)
    }

    /// Waits until no index of the collection is being built, however long that takes. `progress` is called with the current
    /// state of the collection.
    ///
    /// Errors: `Refused`, with the reason, if the build of an index failed, including those in `added`, which may have failed
    /// before this call; others as for [`show`](Self::show).
    pub async fn until_built(&self, added: &[String], progress: impl FnMut(&Collection)) -> Result<()> {
        self.until_selected_built(|_| true, added, progress).await
    }

    /// Like [`until_built`](Self::until_built), but ignores the indexes that are not selected.
    async fn until_selected_built(
        &self,
        is_selected: fn(&IndexSpec) -> bool,
        added: &[String],
        mut progress: impl FnMut(&Collection),
    ) -> Result<()> {
        let linearizable = self.linearizable();
        let mut pending = added.iter().cloned().collect::<BTreeSet<_>>();
        loop {
            let mut collection = linearizable.show().await?;
            collection.indexes.retain(|index| is_selected(&index.spec));
            let building = collection.indexes.iter().filter(|index| index.state == IndexState::Building);
            let building: Vec<String> = building.map(|index| index.spec.name.clone()).collect();
            for index in collection.indexes.iter().filter(|index| pending.contains(&index.spec.name)) {
                if let IndexState::Failed(reason) = &index.state {
                    let name = &index.spec.name;
                    let collection = &collection.name;
                    return Err(Error::Refused(format!(
                        "the index {name} of {collection} could not be built: {reason}"
                    )));
                }
            }
            if building.is_empty() {
                return Ok(());
            }
            progress(&collection);
            pending.extend(building);
            tokio::time::sleep(INDEX_POLL_INTERVAL).await;
        }
    }

    /// Drops the collection and all its documents at once.
    ///
    /// Errors: `NotFound`; `PermissionDenied`.
    pub async fn drop(&self) -> Result<Written> {
        let CollectionName { service, collection } = self.name();
        self.client().write(v1::DropCollectionRequest { attempt: None, service, collection }).await
    }

    /// Swaps the names of this collection and another of the same service at one revision, including their documents, schemas
    /// and indexes. Grants and retention stay with the names. Watches of either collection receive the differences.
    ///
    /// Errors: `NotFound` if one of them does not exist; `PermissionDenied` if the caller may not administer both;
    /// `InvalidArgument` if both names are the same, or belong to two services; `Refused` if documents refer to those of one of
    /// the collections, if a migration of the service is running, or if the older name would lose a schema rule, a unique index, or a
    /// migration or rollback since the other collection was created.
    pub async fn swap(&self, other: &str) -> Result<Written> {
        let CollectionName { service, collection } = self.name();
        let other = other.to_owned();
        self.client().write(v1::SwapCollectionsRequest { attempt: None, service, collection, other }).await
    }

    /// The settings, schema, indexes and size of the collection.
    ///
    /// Errors: `NotFound`; `PermissionDenied`.
    pub async fn show(&self) -> Result<Collection> {
        let CollectionName { service, collection } = self.name();
        let request = v1::ShowCollectionRequest { read: None, service, collection };
        expected("collection", self.client().read(request).await?.collection)?.try_into()
    }

    /// Finds the documents that do not conform to the schema of the collection: the schema may have been declared after they
    /// were written. `progress` is called with the number of documents that were checked.
    ///
    /// Errors: `NotFound`; `PermissionDenied` if the caller may not administer the collection.
    pub async fn misfits(&self, mut progress: impl FnMut(u64)) -> Result<Vec<Misfit>> {
        let mut violations = Vec::new();
        let mut checked = 0;
        let mut cursor = String::new();
        loop {
            let CollectionName { service, collection } = self.name();
            let request = v1::ValidateCollectionRequest { read: None, service, collection, behind: cursor };
            let (count, misfits, next) = self.client().read(request).await?.into();
            checked += count;
            violations.extend(misfits);
            progress(checked);
            if next.is_empty() {
                return Ok(violations);
            }
            cursor = next;
        }
    }

    /// Inserts a document, and returns its id: its field `_id`, or a new one if it has none.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the collection does not exist; `PermissionDenied`; `AlreadyExists` if the id or
    /// the value of a unique index is taken; `ResourceExhausted` if the collection is full or its owner's quota is used up.
    pub async fn insert(&self, document: &(impl Serialize + ?Sized)) -> Result<String> {
        let response = self.insert_texts(vec![self.client().serialize_for_write("document", document)?], false).await?;
        Ok(response.into_iter().next().map(|inserted| inserted.id).unwrap_or_default())
    }

    /// Inserts several documents, all or none, and returns their ids.
    ///
    /// Errors: as for [`insert`](Self::insert).
    pub async fn insert_many<T: Serialize>(&self, documents: impl IntoIterator<Item = T>) -> Result<Vec<String>> {
        let texts = self.serialize_all(documents)?;
        Ok(self.insert_texts(texts, false).await?.into_iter().map(|inserted| inserted.id).collect())
    }

    /// Inserts those documents that can be inserted, and returns an id or an error for each.
    ///
    /// Errors: `InvalidArgument` if there are more than 1,024 documents; `NotFound` if the collection does not exist;
    /// `PermissionDenied`; `ResourceExhausted` if the collection is full; `Refused` if another write took a unique value at the
    /// same time. Nothing was inserted in these cases.
    pub async fn insert_each<T: Serialize>(&self, documents: impl IntoIterator<Item = T>) -> Result<Vec<Inserted>> {
        self.insert_texts(self.serialize_all(documents)?, true).await
    }

    /// Inserts documents given as JSON texts. With `each` they succeed or fail individually, as in
    /// [`insert_each`](Self::insert_each); otherwise all or none are inserted.
    pub async fn insert_texts(&self, documents_json: Vec<String>, each: bool) -> Result<Vec<Inserted>> {
        let CollectionName { service, collection } = self.name();
        let request = v1::InsertRequest { attempt: None, service, collection, documents_json, each };
        Ok(fields(self.client().execute(request).await?.results))
    }

    /// Reads a document.
    ///
    /// Errors: `NotFound` if the document or the collection does not exist; `PermissionDenied`.
    pub async fn get(&self, id: &str) -> Result<Document> {
        self.get_fields(id, vec![], vec![]).await
    }

    /// Reads a projection of a document: only the fields in `include`, or all except those in `exclude`.
    ///
    /// Errors: as for [`get`](Self::get).
    pub async fn get_fields(&self, id: &str, include: Vec<String>, exclude: Vec<String>) -> Result<Document> {
        let CollectionName { service, collection } = self.name();
        let projection = projection(include, exclude);
        let request = v1::GetDocumentRequest { read: None, service, collection, id: id.to_owned(), projection };
        Ok(expected("document", self.client().read(request).await?.document)?.into())
    }

    /// Watches the documents that match a filter. A document that starts to match is reported as created, and one that no
    /// longer matches as deleted. The watch ends with `NotFound` when the collection is dropped, and with `PermissionDenied`
    /// when the service loses the permission to read it.
    ///
    /// Errors: `InvalidArgument` if the filter cannot be serialized as JSON. [`WatchBuilder::start`] reports all other errors.
    pub fn watch(&self, filter: &(impl Serialize + ?Sized)) -> Result<WatchBuilder> {
        let CollectionName { service, collection } = self.name();
        let filter = json::text("filter", filter)?;
        Ok(self.client().watch(Target::Documents { service, collection, filter }))
    }

    /// Counts the documents that match a filter.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the collection does not exist; `PermissionDenied`.
    pub async fn count(&self, filter: &(impl Serialize + ?Sized)) -> Result<u64> {
        let filter = json::text("filter", filter)?;
        // Without a filter the server uses its statistics, without reading documents.
        self.count_text(if filter == "{}" { String::new() } else { filter }).await
    }

    /// Like [`count`](Self::count), with the filter as JSON text.
    pub async fn count_text(&self, filter_json: String) -> Result<u64> {
        let CollectionName { service, collection } = self.name();
        let request = v1::CountDocumentsRequest { read: None, service, collection, filter_json };
        Ok(self.client().read(request).await?.count)
    }

    /// The distinct values of a field in the documents that match a filter, as JSON texts, in ascending order. The elements of
    /// a list count as separate values.
    ///
    /// Errors: as for [`count`](Self::count); `Refused` if there are more than 10,000 values.
    pub async fn distinct(&self, field: &str, filter: &(impl Serialize + ?Sized)) -> Result<Vec<String>> {
        self.distinct_text(field, json::text("filter", filter)?).await
    }

    /// Like [`distinct`](Self::distinct), with the filter and the values as JSON texts.
    pub async fn distinct_text(&self, field: &str, filter_json: String) -> Result<Vec<String>> {
        let CollectionName { service, collection } = self.name();
        let field = field.to_owned();
        let request = v1::DistinctRequest { read: None, service, collection, field, filter_json };
        Ok(self.client().read(request).await?.values_json)
    }

    /// Updates all documents that match a filter, in one transaction. The update contains fields to set, or operators such as
    /// `json!({"$inc": {"seen": 1}})`. For more than 4,000 documents see [`in_batches`](Self::in_batches).
    ///
    /// Errors: `InvalidArgument`, also if the update is not possible for one of the documents, or (with the field `documents`)
    /// if there are too many for one transaction; `NotFound` if the collection does not exist; `PermissionDenied`;
    /// `AlreadyExists` if the value of a unique index is taken.
    pub async fn update(
        &self,
        filter: &(impl Serialize + ?Sized),
        update: &(impl Serialize + ?Sized),
    ) -> Result<Modified> {
        self.modify(self.modification(filter, update)?).await
    }

    /// Like [`update`](Self::update), but inserts a document if none matches.
    ///
    /// Errors: as for [`update`](Self::update).
    pub async fn upsert(
        &self,
        filter: &(impl Serialize + ?Sized),
        update: &(impl Serialize + ?Sized),
    ) -> Result<Modified> {
        self.modify(Modification { upsert: true, ..self.modification(filter, update)? }).await
    }

    /// Updates documents, with all options.
    ///
    /// Errors: as for [`update`](Self::update); `ConditionFailed` if a document does not have the revision that the options
    /// demand.
    pub async fn modify(&self, modification: Modification) -> Result<Modified> {
        let (service, collection) = self.names();
        let request = v1::UpdateRequest::new(service, collection, modification);
        let response = self.client().execute(request).await?;
        let v1::UpdateResponse { matched, modified, upserted_id, .. } = response;
        Ok(Modified { matched, modified, upserted_id })
    }

    /// Updates the first document that matches a filter, and returns it as it was before or is after the update. `None` if no
    /// document matches.
    ///
    /// Errors: as for [`modify`](Self::modify).
    pub async fn find_and_update(&self, options: FindAndUpdate) -> Result<Option<Document>> {
        let (service, collection) = self.names();
        let response = self.client().execute(v1::FindAndUpdateRequest::new(service, collection, options)).await?;
        Ok(response.document.map(Into::into))
    }

    /// Replaces a whole document.
    ///
    /// Errors: `InvalidArgument`; `NotFound` if the document or the collection does not exist; `PermissionDenied`;
    /// `AlreadyExists` if the value of a unique index is taken.
    pub async fn replace(&self, id: &str, document: &(impl Serialize + ?Sized)) -> Result<Written> {
        self.replace_json(id, self.client().serialize_for_write("document", document)?, None, false).await
    }

    /// Replaces a document if it was last written at this revision. With revision 0 the document must not exist, and is
    /// inserted.
    ///
    /// Errors: as for [`replace`](Self::replace); `ConditionFailed` if the document has another revision.
    pub async fn replace_if(&self, id: &str, document: &(impl Serialize + ?Sized), revision: u64) -> Result<Written> {
        let document = self.client().serialize_for_write("document", document)?;
        self.replace_json(id, document, Some(revision), revision == 0).await
    }

    /// Like [`replace`](Self::replace), with the document as JSON text. With `if_revision`, it must have been last written at
    /// that revision. With `upsert`, it is inserted if it does not exist.
    ///
    /// Errors: as for [`replace_if`](Self::replace_if).
    pub async fn replace_json(
        &self,
        id: &str,
        document_json: String,
        if_revision: Option<u64>,
        upsert: bool,
    ) -> Result<Written> {
        let CollectionName { service, collection } = self.name();
        let id = id.to_owned();
        let request = v1::ReplaceRequest { attempt: None, service, collection, id, document_json, upsert, if_revision };
        self.client().write(request).await
    }

    /// Deletes all documents that match a filter, in one transaction, and returns how many there were. For more than 4,000
    /// documents see [`in_batches`](Self::in_batches).
    ///
    /// Errors: `InvalidArgument`, also (with the field `documents`) if there are too many for one transaction; `NotFound` if
    /// the collection does not exist; `PermissionDenied`; `Refused` if other documents refer to them, or too many others would
    /// be deleted along with them.
    pub async fn delete(&self, filter: &(impl Serialize + ?Sized)) -> Result<u64> {
        self.delete_json(self.client().serialize_for_write("filter", filter)?, 0, None).await
    }

    /// Like [`delete`](Self::delete), with the filter as JSON text. Deletes at most `limit` documents, in the order of their
    /// ids; 0 means all. With `if_revision`, each must have been last written at that revision.
    ///
    /// Errors: as for [`delete`](Self::delete); `ConditionFailed` if a document has another revision.
    pub async fn delete_json(&self, filter_json: String, limit: u64, if_revision: Option<u64>) -> Result<u64> {
        let CollectionName { service, collection } = self.name();
        let request =
            v1::DeleteDocumentsRequest { attempt: None, service, collection, filter_json, limit, if_revision };
        Ok(self.client().execute(request).await?.deleted)
    }

    fn serialize_all<T: Serialize>(&self, documents: impl IntoIterator<Item = T>) -> Result<Vec<String>> {
        documents.into_iter().map(|document| self.client().serialize_for_write("documents", &document)).collect()
    }

    /// The options of an update, with filter and update serialized as JSON.
    fn modification(
        &self,
        filter: &(impl Serialize + ?Sized),
        update: &(impl Serialize + ?Sized),
    ) -> Result<Modification> {
        let filter = self.client().serialize_for_write("filter", filter)?;
        let update = self.client().serialize_for_write("update", update)?;
        Ok(Modification { filter, update, ..Modification::default() })
    }
}
