//! Collections whose documents are values of a Rust type.

use std::{fmt, marker::PhantomData};

use meshstore_api::{Error, Result};
use serde::{Serialize, de::DeserializeOwned};

use super::Documents;
use crate::{
    Cached, Find, Page, Written,
    transport::backoff::Jitter,
    write_back::{Defaults, round_trip, write_back},
};

/// How many conflicts an edit tolerates before it gives up.
const MAX_ATTEMPTS: u32 = 64;

/// A collection whose documents have the type `T`; see [`Documents::typed`]. The field `_id` of `T`, if any, is the id of the
/// document.
///
/// ```no_run
/// use meshstore::client::Client;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Order { item: String, count: u32 }
///
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let orders = client.broker("shop").collection("orders").typed::<Order>();
/// let id = orders.insert(&Order { item: "tea".into(), count: 1 }).await?;
/// let order = orders.modify(&id, |order| order.count += 1).await?;
/// assert_eq!((order.count, orders.get(&id).await?.item.as_str()), (2, "tea"));
/// # Ok(())
/// # }
/// ```
pub struct TypedDocuments<T> {
    documents: Documents,
    document_type: PhantomData<fn(T) -> T>,
}

impl<T> Clone for TypedDocuments<T> {
    fn clone(&self) -> Self {
        Self { documents: self.documents.clone(), document_type: PhantomData }
    }
}

impl<T> fmt::Debug for TypedDocuments<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TypedDocuments").field(&self.documents).finish()
    }
}

impl Documents {
    /// This collection with documents of the type `T`.
    pub fn typed<T>(&self) -> TypedDocuments<T> {
        TypedDocuments { documents: self.clone(), document_type: PhantomData }
    }
}

impl<T: Serialize + DeserializeOwned> TypedDocuments<T> {
    /// The untyped collection.
    pub fn documents(&self) -> &Documents {
        &self.documents
    }

    /// Inserts a document, and returns its id.
    ///
    /// Errors: as for [`Documents::insert`].
    pub async fn insert(&self, document: &T) -> Result<String> {
        self.documents.insert(document).await
    }

    /// Inserts several documents, all or none, and returns their ids.
    ///
    /// Errors: as for [`Documents::insert_many`].
    pub async fn insert_many(&self, documents: impl IntoIterator<Item = T>) -> Result<Vec<String>> {
        self.documents.insert_many(documents).await
    }

    /// Reads a document.
    ///
    /// Errors: as for [`Documents::get`]; `Unexpected` if it does not have the shape of a `T`.
    pub async fn get(&self, id: &str) -> Result<T> {
        self.documents.get(id).await?.parse()
    }

    /// Runs a query of this collection, and returns a page.
    ///
    /// Errors: as for [`Find::page`]; `Unexpected` if a document does not have the shape of a `T`.
    pub async fn page(&self, query: Find) -> Result<Page<T>> {
        let Page { items, next_cursor, revision } = query.page().await?;
        let items = items.iter().map(|document| document.parse()).collect::<Result<_>>()?;
        Ok(Page { items, next_cursor, revision })
    }

    /// All documents that match a filter, at one revision, in the order of their ids.
    ///
    /// Errors: as for [`page`](Self::page).
    pub async fn all(&self, filter: &(impl Serialize + ?Sized)) -> Result<Vec<T>> {
        self.documents.find(filter)?.sort_by("_id").all().await?.iter().map(|document| document.parse()).collect()
    }

    /// Replaces the fields of a document that `T` has. Its other fields stay; [`Documents::replace`] removes them.
    ///
    /// Errors: as for [`Documents::get`] and [`Documents::replace`]; `Conflict` after 64 conflicts with other writers;
    /// `Refused` if a list element with fields that `T` lacks cannot be matched with certainty.
    pub async fn replace(&self, id: &str, document: &T) -> Result<Written> {
        let after = self.documents.client().serialize_for_write("document", document)?;
        let jitter = Jitter::new(None);
        let replace = async {
            for attempt in 1..=MAX_ATTEMPTS {
                let found = self.documents.linearizable().get(id).await?;
                let json = write_back(&found.json, &after, Defaults::Write, round_trip::<T>)?;
                // A write that takes nothing from the stored document need not be guarded.
                let if_revision = (json != after).then_some(found.revision);
                match self.documents.replace_json(id, json, if_revision, false).await {
                    Err(Error::ConditionFailed(_)) => tokio::time::sleep(jitter.backoff(attempt)).await,
                    result => return result,
                }
            }
            Err(Error::Conflict(format!("the document {id}")))
        };
        self.documents.client().begin_write("Broker/Replace").finish(replace.await)
    }

    /// Reads a document, applies `change` to it, writes it back, and returns the result. If the document was changed in the
    /// meantime, it is read and `change` is called again. What `change` does not touch stays as it is stored, including the
    /// fields that `T` does not have.
    ///
    /// Errors: as for [`Documents::get`] and [`Documents::replace`]; `Conflict` after 64 conflicts with other writers;
    /// `Refused` if a list element with fields that `T` lacks cannot be matched with certainty.
    pub async fn modify(&self, id: &str, mut change: impl FnMut(&mut T)) -> Result<T> {
        let jitter = Jitter::new(None);
        let modify = async {
            for attempt in 1..=MAX_ATTEMPTS {
                let found = self.documents.get(id).await?;
                let mut document: T = found.parse()?;
                change(&mut document);
                let after = self.documents.client().serialize_for_write("document", &document)?;
                let json = write_back(&found.json, &after, Defaults::Omit, round_trip::<T>)?;
                match self.documents.replace_json(id, json, Some(found.revision), false).await {
                    Err(Error::ConditionFailed(_)) => tokio::time::sleep(jitter.backoff(attempt)).await,
                    result => return result.map(|_| document),
                }
            }
            Err(Error::Conflict(format!("the document {id}")))
        };
        self.documents.client().begin_write("Broker/Replace").finish(modify.await)
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> TypedDocuments<T> {
    /// Keeps all documents that match a filter in memory, and up to date; see [`Cached`].
    ///
    /// Errors: `InvalidArgument`, also if the filter contains `$text`; `NotFound` if the collection does not exist;
    /// `PermissionDenied`; `Unexpected` if a document does not have the shape of a `T`.
    pub async fn cached(&self, filter: &(impl Serialize + ?Sized)) -> Result<Cached<T>> {
        Cached::start(self.documents.watch(filter)?).await
    }
}
