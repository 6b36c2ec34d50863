//! Queries over the values of a namespace, and its indexes.

use meshstore_api::{
    Result,
    model::{
        filter::Filter,
        kv::Entry,
        query::{Found, Index, Query, SortField},
    },
    proto::{
        query::{fields, with_notation},
        v1,
    },
};

use super::Kv;
use crate::{
    Page, PageRequest, Written, pages,
    storage::{
        CountOptions, Storage,
        transport::{Transport, explain, query_full_page},
    },
};

/// The pages of a query; see [`KvQuery::pages`].
#[derive(Clone, Debug)]
pub struct QueryPages {
    next: Option<KvQuery>,
}

impl QueryPages {
    /// The next page; `None` after the last. After an error, the same page can be requested again.
    ///
    /// Errors: as for [`page`](KvQuery::page); `ViewTooOld` if too much time passed between two pages.
    pub async fn next(&mut self) -> Result<Option<Page<Entry>>> {
        let Some(query) = self.next.clone() else { return Ok(None) };
        let page = query.clone().fetch().await?;
        let has_more = !page.next_cursor.is_empty();
        self.next = has_more.then(|| query.offset(0).cursor(page.next_cursor.clone()));
        Ok(Some(page))
    }
}

/// A query that has not run yet; see [`Kv::query`].
#[derive(Clone, Debug)]
#[must_use = "a query does nothing until it is run"]
pub struct KvQuery {
    kv: Kv,
    query: Query,
    /// A filter in MongoDB's notation; empty if there is none.
    filter_json: String,
}

impl Kv {
    /// Queries the values that match a filter; [`Filter::default`] matches all. The results are in the order of their keys,
    /// unless the query is sorted.
    ///
    /// ```no_run
    /// use meshstore::client::{Client, Filter, Operator};
    ///
    /// # async fn example(client: Client) -> meshstore::Result<()> {
    /// let adults = Filter::of("age", Operator::Gte, &18)?;
    /// for entry in client.kv("users").query(adults).sort_by("name").all().await? {
    ///     println!("{}", entry.key);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn query(&self, filter: Filter) -> KvQuery {
        KvQuery {
            kv: self.clone(),
            query: Query { filter, attributes: true, ..Query::default() },
            filter_json: String::new(),
        }
    }

    /// Counts the values that match a filter. If no index can be used, all values are read.
    ///
    /// Errors: `InvalidArgument` if the filter is invalid.
    pub async fn count_where(&self, filter: Filter) -> Result<u64> {
        self.storage.count(CountOptions { filter: Some(filter), ..self.name().into() }).await
    }

    /// Creates an index on fields of the values. It is built in the background, and queries use it once it is complete; see
    /// [`indexes`](Self::indexes).
    ///
    /// Errors: `InvalidArgument` if a field is invalid, or there are more than 4; `AlreadyExists`;
    /// `Refused` if it already has 16 indexes.
    pub async fn create_index(&self, name: &str, index_fields: Vec<SortField>) -> Result<Written> {
        let namespace = self.name().to_owned();
        let name = name.to_owned();
        self.client()
            .write(v1::CreateIndexRequest { attempt: None, namespace, name, fields: fields(index_fields) })
            .await
    }

    /// Drops an index. Queries no longer use it from then on.
    ///
    /// Errors: `NotFound`.
    pub async fn drop_index(&self, name: &str) -> Result<Written> {
        let namespace = self.name().to_owned();
        let name = name.to_owned();
        self.client().write(v1::DropIndexRequest { attempt: None, namespace, name }).await
    }

    /// The indexes of the namespace, in the order in which they were created.
    pub async fn indexes(&self) -> Result<Vec<Index>> {
        self.storage.list_indexes(self.name()).await
    }
}

impl KvQuery {
    /// Selects only the values that also match a filter in MongoDB's notation, such as `{"age": {"$gte": 18}}`. It means the same
    /// as a filter of documents, and can also name `$key`, `$value` and `$metadata`.
    pub fn matching(self, filter_json: impl Into<String>) -> Self {
        Self { filter_json: filter_json.into(), ..self }
    }

    /// Sorts by a field, in ascending order. Fields that are added later break ties.
    pub fn sort_by(self, field: impl Into<String>) -> Self {
        self.sort(vec![SortField::ascending(field)])
    }

    /// Sorts by a field, in descending order. Values without the field come last in either order.
    pub fn sort_by_descending(self, field: impl Into<String>) -> Self {
        self.sort(vec![SortField::descending(field)])
    }

    /// Sorts by several fields, after those that were already given.
    pub fn sort(mut self, by: Vec<SortField>) -> Self {
        self.query.sort.extend(by);
        self
    }

    /// Sets the size of a page, up to 1,000 values. Default: 100.
    pub fn limit(mut self, limit: u32) -> Self {
        self.query.limit = Some(limit);
        self
    }

    /// Skips this many values.
    pub fn offset(mut self, offset: u64) -> Self {
        self.query.offset = offset;
        self
    }

    /// Continues after an earlier page; `cursor` is its `next_cursor`.
    pub fn cursor(mut self, cursor: impl Into<String>) -> Self {
        self.query.cursor = cursor.into();
        self
    }

    /// Runs the query and returns a page of values with their attributes. The page is filled up to its limit if there are
    /// enough values. Later pages are read at the revision of the first.
    ///
    /// Errors: `InvalidArgument` if the filter, a field, the limit or the cursor is
    /// invalid; `Refused` if the values to be sorted need too much memory; `ViewTooOld` if the revision of an earlier page can
    /// no longer be read.
    pub async fn page(self) -> Result<Page<Entry>> {
        query_full_page(&self.kv.storage, None, self.request()?).await?.try_into()
    }

    /// Counts all values that the query selects, whatever its limit and offset.
    ///
    /// Errors: `InvalidArgument` if a filter is invalid.
    pub async fn count(self) -> Result<u64> {
        let v1::StorageQueryRequest { namespace, filter, .. } = self.request()?;
        Ok(self.kv.storage.call(None, v1::StorageCountRequest { read: None, namespace, filter }).await?.count)
    }

    fn request(&self) -> Result<v1::StorageQueryRequest> {
        // Checked before the conversion, which recurses as deep as the filter is nested.
        self.query.filter.check()?;
        let request = v1::StorageQueryRequest::of(self.kv.name(), self.query.clone(), false);
        Ok(v1::StorageQueryRequest { filter: with_notation(request.filter, &self.filter_json), ..request })
    }

    /// This query with the limit and cursor of one page request.
    fn for_page(&self, PageRequest { limit, cursor }: PageRequest) -> Self {
        let query = self.clone().limit(limit);
        // The offset applies only before the first page. With a cursor from the caller it is kept, so that the server refuses
        // the combination.
        if cursor == self.query.cursor { query } else { query.offset(0).cursor(cursor) }
    }

    /// Makes one request, whose response may hold fewer values than the limit.
    async fn fetch(self) -> Result<Page<Entry>> {
        self.kv.storage.call(None, self.request()?).await?.try_into()
    }

    /// Returns the results page by page, all at one revision, for results that do not fit into memory. A page may have fewer
    /// values than its limit if they are large.
    ///
    /// ```no_run
    /// use meshstore::client::{Client, Filter};
    ///
    /// # async fn example(client: Client) -> meshstore::Result<()> {
    /// let mut pages = client.kv("users").query(Filter::default()).limit(1_000).pages();
    /// while let Some(page) = pages.next().await? {
    ///     println!("{} more", page.items.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn pages(self) -> QueryPages {
        QueryPages { next: Some(self) }
    }

    /// Returns all results from the cursor on, at one revision, whatever the page size. They must fit into memory.
    ///
    /// Errors: as for [`page`](Self::page); `ViewTooOld` if the query continues after an earlier page whose revision can no
    /// longer be read.
    pub async fn all(self) -> Result<Vec<Entry>> {
        pages::collect(self.query.cursor.clone(), usize::MAX, |request| self.for_page(request).fetch()).await
    }

    /// Runs the query, and returns a page and the query plan.
    ///
    /// Errors: as for [`page`](Self::page).
    pub async fn explain(self) -> Result<Found> {
        explain(&self.kv.storage, None, self.request()?).await
    }
}
