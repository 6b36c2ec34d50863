//! Queries over the documents of a collection.

use meshstore_api::{
    Result, limits,
    model::{
        document::{Document, DocumentQuery, FoundDocuments},
        query::SortField,
    },
    proto::v1,
};
use serde::Serialize;

use super::Documents;
use crate::{Page, PageRequest, json, pages};

impl Documents {
    /// Queries the documents that match a filter. Unless the query is sorted, the order depends on the indexes.
    ///
    /// Errors: `InvalidArgument` if the filter cannot be serialized as JSON.
    pub fn find(&self, filter: &(impl Serialize + ?Sized)) -> Result<Find> {
        Ok(self.find_text(json::text("filter", filter)?))
    }

    /// Like [`find`](Self::find), with the filter as JSON text.
    pub fn find_text(&self, filter: String) -> Find {
        Find { documents: self.clone(), query: DocumentQuery { filter, ..DocumentQuery::default() } }
    }
}

/// A query that has not run yet; see [`Documents::find`].
#[derive(Clone, Debug)]
#[must_use = "a query does nothing until it is run"]
pub struct Find {
    documents: Documents,
    query: DocumentQuery,
}

/// The pages of a query; see [`Find::pages`].
#[derive(Clone, Debug)]
pub struct FindPages {
    next: Option<Find>,
}

impl FindPages {
    /// The next page; `None` after the last. After an error, the same page can be requested again.
    ///
    /// Errors: as for [`page`](Find::page); `ViewTooOld` if too much time passed between two pages.
    pub async fn next(&mut self) -> Result<Option<Page<Document>>> {
        let Some(query) = self.next.clone() else { return Ok(None) };
        let page = query.clone().fetch().await?;
        let has_more = !page.next_cursor.is_empty();
        self.next = has_more.then(|| query.skip(0).cursor(page.next_cursor.clone()));
        Ok(Some(page))
    }
}

impl Find {
    /// Returns only these fields of each document, and its id.
    pub fn only<T: Into<String>>(mut self, fields: impl IntoIterator<Item = T>) -> Self {
        self.query.include.extend(fields.into_iter().map(Into::into));
        self
    }

    /// Leaves out these fields of each document.
    pub fn without<T: Into<String>>(mut self, fields: impl IntoIterator<Item = T>) -> Self {
        self.query.exclude.extend(fields.into_iter().map(Into::into));
        self
    }

    /// Adds related documents to each result, in its member `_related`. A relation is a field that refers to other documents,
    /// or `collection.field` for documents of another collection that refer to this one.
    pub fn with_related<T: Into<String>>(mut self, relations: impl IntoIterator<Item = T>) -> Self {
        self.query.related.extend(relations.into_iter().map(Into::into));
        self
    }

    /// Sorts by a field, in ascending order. Fields that are added later break ties.
    pub fn sort_by(self, field: impl Into<String>) -> Self {
        self.sort([SortField::ascending(field)])
    }

    /// Sorts by a field, in descending order.
    pub fn sort_by_descending(self, field: impl Into<String>) -> Self {
        self.sort([SortField::descending(field)])
    }

    /// Sorts by several fields, after those that were already given.
    pub fn sort(mut self, by: impl IntoIterator<Item = SortField>) -> Self {
        self.query.sort.extend(by);
        self
    }

    /// Sets the size of a page, up to 1,000 documents. Default: 100.
    pub fn limit(mut self, limit: u32) -> Self {
        self.query.limit = Some(limit);
        self
    }

    /// Skips this many documents.
    pub fn skip(mut self, skip: u64) -> Self {
        self.query.skip = skip;
        self
    }

    /// Continues after an earlier page; `cursor` is its `next_cursor`.
    pub fn cursor(mut self, cursor: impl Into<String>) -> Self {
        self.query.cursor = cursor.into();
        self
    }

    /// Runs the query and returns a page. The page is filled up to its limit if there are enough documents. Later pages are
    /// read at the revision of the first.
    ///
    /// Errors: `NotFound` if the collection does not exist; `PermissionDenied`; `InvalidArgument` if the filter, a field, the
    /// limit or the cursor is invalid; `Refused` if the documents to be sorted need too much memory; `ViewTooOld` if the
    /// revision of an earlier page can no longer be read.
    pub async fn page(self) -> Result<Page<Document>> {
        if self.query.limit == Some(0) {
            return self.fetch().await;
        }
        let default = u32::try_from(limits::PAGE_DEFAULT).unwrap_or(u32::MAX);
        let limit = self.query.limit.unwrap_or(default);
        let cursor = self.query.cursor.clone();
        pages::fill(PageRequest { limit, cursor }, |request| self.for_page(request).fetch()).await
    }

    /// Makes one request, whose response may hold fewer documents than the limit.
    async fn fetch(self) -> Result<Page<Document>> {
        let Self { documents, query } = self;
        let (service, collection) = documents.names();
        documents.client().read(v1::FindRequest::new(service, collection, query, false)).await?.try_into()
    }

    /// Returns all results from the cursor on, at one revision, whatever the page size. They must fit into memory.
    ///
    /// Errors: as for [`page`](Self::page).
    pub async fn all(self) -> Result<Vec<Document>> {
        self.first(usize::MAX).await
    }

    /// Returns the first results, at most `limit`, at one revision. They must fit into memory.
    ///
    /// Errors: as for [`page`](Self::page).
    pub async fn first(self, limit: usize) -> Result<Vec<Document>> {
        pages::collect(self.query.cursor.clone(), limit, |request| self.for_page(request).fetch()).await
    }

    /// Returns the results page by page, all at one revision, for results that do not fit into memory. A page may have fewer
    /// documents than its limit if they are large.
    ///
    /// ```no_run
    /// # async fn example(orders: meshstore::client::Documents) -> meshstore::Result<()> {
    /// let mut pages = orders.find(&serde_json::json!({}))?.limit(1_000).pages();
    /// while let Some(page) = pages.next().await? {
    ///     println!("{} more", page.items.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn pages(self) -> FindPages {
        FindPages { next: Some(self) }
    }

    /// This query with the limit and cursor of one page request.
    fn for_page(&self, PageRequest { limit, cursor }: PageRequest) -> Self {
        let query = self.clone().limit(limit);
        // `skip` applies only before the first page. With a cursor from the caller it is kept, so that the server refuses the
        // combination.
        if cursor == self.query.cursor { query } else { query.skip(0).cursor(cursor) }
    }

    /// Runs the query, and returns a page and the query plan.
    ///
    /// Errors: as for [`page`](Self::page).
    pub async fn explain(self) -> Result<FoundDocuments> {
        let Self { documents, query } = self;
        let (service, collection) = documents.names();
        documents.client().read(v1::FindRequest::new(service, collection, query, true)).await?.try_into()
    }
}
