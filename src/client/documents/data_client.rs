//! A compatibility layer for services that were written for `AOLDataClient`, the client of AOL's data broker: it has the same
//! names and behavior.
//!
//! It is a thin layer over [`Broker`], with other names (`request_collection`, `filters`, `update_data`), documents and results
//! as JSON values, three kinds of errors, and the same timeouts. It needs no database connection, no prefixes for
//! collection names, and no retries of its own: the client's session makes retried writes safe.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use meshstore_api::{
    Error, limits,
    model::{
        document::{Declaration, IndexSpec, Inserted, Permission},
        kind,
        query::SortField,
    },
};
use serde::Serialize;
use serde_json::Value as Json;

use super::{
    Documents,
    batches::{is_too_large, parts},
};
use crate::{BatchError, Broker, Client, json};

/// The timeout of a call, including its retries.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of a query, including its retries.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The error of a [`DataClient`] call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataClientError {
    /// The collection does not exist. Create it with [`DataClient::request_collection`].
    #[error("Collection '{0}' not found")]
    CollectionNotFound(String),
    /// The collection belongs to another service, which has not granted this access.
    #[error("Permission denied for collection '{collection}': {why}")]
    PermissionDenied {
        /// The name of the collection, as the caller gave it.
        collection: String,
        /// What is allowed, and who can grant more.
        why: String,
    },
    /// There were too many documents for one transaction, and a batch failed, so not all were changed or deleted.
    #[error("Database operation failed: {0}")]
    Unfinished(Box<BatchError>),
    /// Any other error.
    #[error("Database operation failed: {0}")]
    Failed(Error),
}

impl From<BatchError> for DataClientError {
    fn from(error: BatchError) -> Self {
        Self::Unfinished(Box::new(error))
    }
}

/// A query of a [`DataClient`]. By default it returns 100 documents, in an order that depends on the indexes.
#[derive(Clone, Debug, Default)]
pub struct DataQuery {
    filters: Json,
    projection: Vec<String>,
    sort: Vec<SortField>,
    limit: Option<usize>,
    skip: u64,
}

impl DataQuery {
    /// Selects the documents that match these filters.
    pub fn filters(filters: Json) -> Self {
        Self { filters, ..Self::default() }
    }

    /// Returns only these fields of each document, and its id.
    #[must_use]
    pub fn projection<T: Into<String>>(mut self, fields: impl IntoIterator<Item = T>) -> Self {
        self.projection = fields.into_iter().map(Into::into).collect();
        self
    }

    /// Sorts by a field, in ascending order. Fields that are added later break ties.
    #[must_use]
    pub fn sort_asc(mut self, field: impl Into<String>) -> Self {
        self.sort.push(SortField::ascending(field));
        self
    }

    /// Sorts by a field, in descending order.
    #[must_use]
    pub fn sort_desc(mut self, field: impl Into<String>) -> Self {
        self.sort.push(SortField::descending(field));
        self
    }

    /// Limits the number of documents.
    #[must_use]
    pub fn limit(self, limit: usize) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Skips this many documents.
    #[must_use]
    pub fn skip(self, skip: u64) -> Self {
        Self { skip, ..self }
    }
}

/// The data of a service, with the API of `AOLDataClient`. Cheap to clone.
///
/// ```no_run
/// use meshstore::client::{Client, DataClient, DataQuery, IndexSpec};
/// use serde_json::json;
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let data = DataClient::new(client, "harbour");
/// data.request_collection("arrivals", None, Some(vec![IndexSpec::ascending("flag")])).await?;
/// data.insert("arrivals", &json!({"ship": "Curlew", "flag": "PT"})).await?;
/// let portuguese = data.query("arrivals", DataQuery::filters(json!({"flag": "PT"}))).await?;
/// assert_eq!(portuguese[0]["ship"], "Curlew");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct DataClient {
    broker: Broker,
    /// Like `broker`, with the longer deadline for queries.
    queries: Broker,
    /// The full names of the collections that were requested through this client.
    requested: Arc<Mutex<BTreeMap<String, String>>>,
}

type DataResult<T> = Result<T, DataClientError>;

/// Converts an error of a call about a collection.
fn convert_error<T>(collection: &str, result: meshstore_api::Result<T>) -> DataResult<T> {
    result.map_err(|error| match error {
        Error::NotFound { kind: kind::COLLECTION, .. } => DataClientError::CollectionNotFound(collection.to_owned()),
        Error::PermissionDenied(why) => DataClientError::PermissionDenied { collection: collection.to_owned(), why },
        error => DataClientError::Failed(error),
    })
}

impl DataClient {
    /// A data client for a service. Calls take up to 30 seconds and queries up to 60, whatever the client's own deadline is.
    pub fn new(client: Client, service_name: impl Into<String>) -> Self {
        let service = service_name.into();
        let broker = client.clone().with_deadline(TIMEOUT).broker(&service);
        let queries = client.with_deadline(QUERY_TIMEOUT).broker(&service);
        Self { broker, queries, requested: Arc::default() }
    }

    /// Creates a collection of the service, or adds missing `indexes` to the existing one, and returns its id, which is its
    /// full name. If this client has already requested it, and no hint or indexes are given, the id is returned without a call.
    pub async fn request_collection(
        &self,
        name: &str,
        schema_hint: Option<&Json>,
        indexes: Option<Vec<IndexSpec>>,
    ) -> DataResult<String> {
        let has_options = schema_hint.is_some() || indexes.is_some();
        let cached_id = || self.requested.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned();
        if let Some(id) = cached_id().filter(|_| !has_options) {
            return Ok(id);
        }
        let schema_hint = schema_hint.map(Json::to_string).unwrap_or_default();
        let declaration = Declaration { schema_hint, indexes, ..Declaration::default() };
        let id = convert_error(name, self.collection(name).declare(declaration).await)?;
        self.requested.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), id.clone());
        Ok(id)
    }

    /// The collection with the full API: typed documents, caches, watches, upserts, cursors and operators.
    pub fn collection(&self, name: &str) -> Documents {
        self.broker.collection(name)
    }

    /// Inserts a document, and returns its id.
    pub async fn insert(&self, collection: &str, document: &(impl Serialize + ?Sized)) -> DataResult<String> {
        convert_error(collection, self.collection(collection).insert(document).await)
    }

    /// Inserts those documents that can be inserted, and returns an id or an error for each. Any number is possible; they are
    /// sent in several parts.
    pub async fn bulk_insert<T: Serialize>(
        &self,
        collection: &str,
        documents: &[T],
    ) -> DataResult<Vec<Result<String, String>>> {
        let texts = documents
            .iter()
            .map(|document| json::text("documents", document))
            .collect::<meshstore_api::Result<Vec<_>>>();
        let texts = convert_error(collection, texts)?;
        let target = self.collection(collection);
        let mut inserted = Vec::with_capacity(texts.len());
        for part in parts(&texts) {
            match convert_error(collection, target.insert_part(part, true, &mut inserted).await) {
                Ok(()) => {}
                Err(error) if inserted.is_empty() => return Err(error),
                // Some documents have been inserted, so their ids must be returned. The others get this error.
                Err(error) => {
                    inserted.resize(texts.len(), Inserted { id: String::new(), error: error.to_string() });
                    break;
                }
            }
        }
        let result = |outcome: Inserted| if outcome.error.is_empty() { Ok(outcome.id) } else { Err(outcome.error) };
        Ok(inserted.into_iter().map(result).collect())
    }

    /// Finds documents. Each has its id in `_id`.
    pub async fn query(&self, collection: &str, query: DataQuery) -> DataResult<Vec<Json>> {
        let DataQuery { filters, projection, sort, limit, skip } = query;
        let filters = if filters.is_null() { Json::Object(Default::default()) } else { filters };
        let find = convert_error(collection, self.queries.collection(collection).find(&filters))?;
        let find = find.only(projection).sort(sort).skip(skip);
        let found = convert_error(collection, find.first(limit.unwrap_or(limits::PAGE_DEFAULT)).await)?;
        found.iter().map(|document| convert_error(collection, document.parse())).collect()
    }

    /// Sets fields of all documents that match the filters, or changes them by operators (`$inc` and others), and returns how
    /// many matched. If there are too many for one transaction they are updated [in batches](Documents::in_batches): each once,
    /// but not atomically.
    pub async fn update(&self, collection: &str, filters: &Json, update_data: &Json) -> DataResult<u64> {
        let documents = self.collection(collection);
        match documents.update(filters, update_data).await {
            Err(error) if is_too_large(&error) => {
                let batches = convert_error(collection, documents.in_batches(filters))?;
                Ok(batches.update(update_data, |_| {}).await?.matched)
            }
            updated => Ok(convert_error(collection, updated)?.matched),
        }
    }

    /// Deletes all documents that match the filters, and returns how many there were. If there are too many for one transaction
    /// they are deleted in batches.
    pub async fn delete(&self, collection: &str, filters: &Json) -> DataResult<u64> {
        let documents = self.collection(collection);
        match documents.delete(filters).await {
            Err(error) if is_too_large(&error) => {
                Ok(convert_error(collection, documents.in_batches(filters))?.delete(|_| {}).await?.modified)
            }
            deleted => convert_error(collection, deleted),
        }
    }

    /// Grants another service access to a collection. Replaces an earlier grant to it.
    pub async fn grant_access(&self, collection: &str, target_service: &str, permission: Permission) -> DataResult<()> {
        let granted = self.collection(collection).grant_access(target_service, permission, "", None).await;
        convert_error(collection, granted).map(drop)
    }

    /// Revokes another service's access to a collection. It is not an error if it had none.
    pub async fn revoke_access(&self, collection: &str, target_service: &str) -> DataResult<()> {
        match self.collection(collection).revoke(target_service).await {
            Err(Error::NotFound { kind: kind::GRANT, .. }) => Ok(()),
            revoked => convert_error(collection, revoked).map(drop),
        }
    }
}
