//! Reads: get by id, paginated find, count, and the distinct values of a field. The query planner, the executor and
//! cursor pagination are in [`crate::search`].
//!
//! A search's execution statistics (the index used, how much was examined) are reported to the view through
//! `View::searched` instead of being returned. A handler that wants them listens on its view. That way no function in
//! between has to pass them on, even if a search is restarted on another thread, or retried after a write conflict.

pub(super) mod projection;
pub mod query_shape;
pub mod related;
mod text_search;

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, ScopeId,
        document::{self, DocumentQuery, FoundDocuments, Permission},
        keyspace, kind,
        query::{Explanation, SortField},
        schema::{Misfit, TypedField},
        transaction::Compare,
    },
};
use meshstore_core::View;

use self::{projection::Projection, related::Related};
use super::{
    access::{
        self, Actor,
        row_level::{self, RestrictedFilter, RowFilter},
    },
    collection::{Collection, usage},
    filter::Matcher,
    index::{self, Index, key},
    json::path::{self, Document, Path, SortPath},
    text::TextQuery,
};
use crate::{
    check,
    list::{fingerprint, malformed_cursor, successor},
    query::{
        Field,
        filter::{Conditions, Test},
        order::By,
        value::{Segment, Value},
    },
    search::{self, Executor, IndexedFields, Paging, ResultPage, Scan, SearchIndex, Searchable, Wanted},
};

/// Limits on the result of [`distinct_values`]: the number of values, and their bytes.
const MAX_DISTINCT: usize = 10_000;
const MAX_DISTINCT_BYTES: usize = limits::PAGE_BYTES;

/// A request for a page of query results.
#[derive(Debug)]
pub struct Search {
    actor: Actor,
    collection: String,
    matcher: Matcher,
    order: Order,
    projection: Projection,
    /// The relations whose documents are returned with each document.
    related: Vec<String>,
    paging: Paging,
    /// See [`Searchable::cache_name`].
    cache_name: Option<String>,
}

/// Fields by which documents are ordered.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    by: Vec<SortPath>,
    /// Whether the caller specified an order. `by` cannot show this, since it is also empty for an explicit ascending
    /// order by id.
    is_explicit: bool,
}

impl Order {
    /// Parses the sort fields of a query. Errors: `InvalidArgument`.
    pub(super) fn parse(sort: &[SortField]) -> Result<Self> {
        check::check_count("sort", sort.len(), limits::SORT_FIELDS)?;
        let mut order: Vec<SortPath> = Vec::new();
        for (position, SortField { field, descending }) in sort.iter().enumerate() {
            let location = format!("sort[{position}]");
            let path = path::parse_requested(&location, field)?;
            if order.iter().any(|earlier| earlier.path == path) {
                return Err(Error::invalid(location, field, "must not appear twice"));
            }
            order.push(SortPath { path, descending: *descending });
        }
        // Ids are unique, so sort fields after the id have no effect. An ascending id can be dropped too, since ties
        // are broken by id anyway.
        if let Some(position) = order.iter().position(|SortPath { path, .. }| *path == Path::Id) {
            let descending = order.get(position).is_some_and(|SortPath { descending, .. }| *descending);
            order.truncate(if descending { position + 1 } else { position });
        }
        Ok(Self { by: order, is_explicit: !sort.is_empty() })
    }

    /// The order of the index with this scope, which a cursor names. Errors: `InvalidArgument`.
    fn of_index(collection: &Collection, scope: u32) -> Result<Self> {
        let index = collection.indexes.iter().find(|index| index.scope() == scope);
        Ok(Self { by: index.ok_or_else(malformed_cursor)?.fields().to_vec(), is_explicit: true })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by.is_empty()
    }

    /// A document's sort key: the concatenated keys of the sort fields.
    fn sort_key(&self, document: &Document<'_>) -> Vec<u8> {
        self.by.iter().flat_map(|SortPath { path, descending }| key::sort_key(document, path, *descending)).collect()
    }

    /// The order as index fields, where `datetimes` are the fields that hold datetimes; `None` if one of the fields
    /// cannot be indexed.
    fn index_order(&self, datetimes: &[Vec<Segment>]) -> Option<Vec<By>> {
        let by = |SortPath { path, descending }: &SortPath| {
            Some(By { field: path.index_field(datetimes)?, descending: *descending })
        };
        self.by.iter().map(by).collect()
    }
}

/// Prepares a query. Errors: `InvalidArgument` for an invalid name, filter, projection, sort field, limit or cursor, or a
/// cursor of another query.
pub fn search(actor: &Actor, collection: &str, query: &DocumentQuery) -> Result<Search> {
    let DocumentQuery { filter, include, exclude, related, sort, limit, skip, cursor } = query;
    let collection = actor.full_name(collection)?;
    let matcher = Matcher::parse(filter)?;
    let order = Order::parse(sort)?;
    let fields: Vec<(&str, bool)> = sort.iter().map(|by| (by.field.as_str(), by.descending)).collect();
    let cache_name = (!cursor.is_empty()).then(|| format!("{fields:?} {filter}"));
    let fingerprint = fingerprint(keyspace::DOCUMENTS, &(&collection, filter.trim(), fields));
    let paging = Paging::new(*limit, *skip, cursor, fingerprint, !order.is_empty()).map_err(|error| match error {
        Error::InvalidArgument { field, value, rule } if field == "offset" => {
            Error::InvalidArgument { field: "skip".into(), value, rule }
        }
        error => error,
    })?;
    let projection = Projection::parse(include, exclude)?;
    related::check_count(related)?;
    Ok(Search {
        actor: actor.clone(),
        collection,
        matcher,
        order,
        projection,
        related: related.clone(),
        paging,
        cache_name,
    })
}

impl Search {
    /// The revision at which the page must be read, which is that of the previous pages; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.paging.revision()
    }

    /// Reads the page. Errors: `NotFound` for the collection; `PermissionDenied`; `InvalidArgument` for a cursor from
    /// another store; `Refused` if the sort would exceed its memory limit.
    pub fn read(&self, view: &View) -> Result<FoundDocuments> {
        let collection = open_readable(view, &self.actor, &self.collection)?;
        self.paging.check(view)?;
        let restricted = row_level::restrict_for(view, &self.actor, &collection, &self.matcher)?;
        let related = Related::new(view, &self.actor, &collection, &self.related)?;
        let index_order = self.paging.index().map(|scope| Order::of_index(&collection, scope)).transpose()?;
        let order = index_order.as_ref().unwrap_or(&self.order);
        let documents = Documents {
            related: related.as_ref(),
            cache_name: self.cache_name.as_deref(),
            // In a transaction, documents could move between the pages. Under a row filter, the order would say something about other
            // callers' documents.
            accepts_any_order: !order.is_explicit
                && self.revision().is_none()
                && !view.is_uncommitted()
                && restricted.row_filter.is_none(),
            ..Documents::new(&collection, &restricted, order, &self.projection)
        };
        let ResultPage { items, next_cursor, mut explanation } = documents.page(view, &self.paging)?;
        if restricted.row_filter.is_some() {
            // How the search was executed would reveal something about other callers' documents.
            explanation = Explanation { returned: explanation.returned, ..Explanation::default() };
        }
        Ok(FoundDocuments { documents: items, next_cursor, explanation })
    }
}

/// The fields of a collection whose declared type has no JSON equivalent, including those in the documents of the
/// `related` relations. Errors: `InvalidArgument`; `NotFound`; `PermissionDenied`.
pub fn typed_fields(view: &View, actor: &Actor, name: &str, related: &[String]) -> Result<Vec<TypedField>> {
    let collection = open_readable(view, actor, &actor.full_name(name)?)?;
    let related = Related::new(view, actor, &collection, related)?;
    Ok(collection.typed_fields().iter().cloned().chain(related.iter().flat_map(Related::typed_fields)).collect())
}

/// Like [`typed_fields`], but only those nested in `field`, with paths relative to it.
pub fn typed_fields_within(view: &View, actor: &Actor, name: &str, field: &str) -> Result<Vec<TypedField>> {
    let path = path::segments("field", field)?;
    let within = |field: TypedField| path.iter().try_fold(field, |field, segment| field.within(segment.name()));
    Ok(typed_fields(view, actor, name, &[])?.into_iter().filter_map(within).collect())
}

/// A collection that the actor may read. Errors: `NotFound`; `PermissionDenied`.
pub(super) fn open_readable(view: &View, actor: &Actor, name: &str) -> Result<Arc<Collection>> {
    access::check(view, actor, name, Permission::Read)?;
    Collection::cached(view, name)
}

/// The documents of a collection, as a query sees them.
pub(super) struct Documents<'s> {
    collection: &'s Collection,
    matcher: &'s Matcher,
    /// Row filter of the caller; `None` if all rows are visible.
    row_filter: Option<&'s Matcher>,
    order: &'s Order,
    projection: &'s Projection,
    /// The `$text` query if the filter has one, and the collection's text index if there is one.
    text: Option<(&'s TextQuery, Option<&'s Index>)>,
    /// Whether a page may be in the order of an index, though there are no sort fields.
    accepts_any_order: bool,
    /// The related documents that are returned with each document.
    related: Option<&'s Related<'s>>,
    cache_name: Option<&'s str>,
}

impl<'s> Documents<'s> {
    pub(super) fn new(
        collection: &'s Collection,
        RestrictedFilter { matcher, row_filter }: &'s RestrictedFilter<'_>,
        order: &'s Order,
        projection: &'s Projection,
    ) -> Self {
        let text = matcher.text().map(|text_query| (text_query, index::text_index(collection)));
        Self {
            collection,
            matcher,
            row_filter: row_filter.as_ref(),
            order,
            projection,
            text,
            accepts_any_order: false,
            related: None,
            cache_name: None,
        }
    }

    /// Whether a document matches the filter, including the phrases of its `$text`.
    fn is_match(&self, document: &Document<'_>) -> bool {
        let has_phrases = |(text_query, index): (&TextQuery, Option<&Index>)| {
            index.is_some_and(|index| index.has_phrases(document, text_query))
        };
        self.matcher.matches(document) && self.text.is_none_or(has_phrases)
    }

    /// Whether the caller can see the document with this id.
    fn can_see(&self, view: &View, id: &[u8]) -> Result<bool> {
        let Some(row_filter) = self.row_filter else { return Ok(true) };
        let key = self.collection.documents().key(id);
        let Some(record) = view.record(&key)? else { return Ok(false) };
        Ok(row_filter.matches(&self.collection.decode(view, &key, &record)?.document(&record)))
    }

    /// A page of the documents that match.
    pub(super) fn page(&self, view: &View, paging: &Paging) -> Result<ResultPage<document::Document>> {
        self.matcher.check_dates(|path| self.collection.holds_dates(path))?;
        if let Some(found) = self.page_by_text(view, paging)? {
            return Ok(found);
        }
        let sort = self.order.index_order(self.collection.datetimes());
        let wanted = match self.order.is_empty() {
            true if self.accepts_any_order => Wanted::AnyOrder,
            true => Wanted::KeyOrder,
            false => Wanted::Sorted(sort.as_deref()),
        };
        self.execute(view, paging, wanted, |executor, scan| executor.fill(scan)).map(|((), page)| page)
    }

    /// Plans a search without `$text`, has `run` execute it, and reports its statistics to the view.
    fn execute<T>(
        &self,
        view: &View,
        paging: &Paging,
        wanted: Wanted<'_>,
        run: impl FnOnce(&mut Executor<'_, Self>, &Scan<'_>) -> Result<T>,
    ) -> Result<(T, ResultPage<document::Document>)> {
        self.with_plan(view, paging, wanted, |executor, scan, _| {
            let result = run(executor, scan);
            // Report the statistics even if the search failed, since they help to explain why.
            view.searched(self.collection.name(), executor.explanation());
            result
        })
    }

    /// Plans a search without `$text`, and hands the plan to `run`.
    fn with_plan<T>(
        &self,
        view: &View,
        paging: &Paging,
        wanted: Wanted<'_>,
        run: impl FnOnce(&mut Executor<'_, Self>, &Scan<'_>, &Conditions) -> Result<T>,
    ) -> Result<(T, ResultPage<document::Document>)> {
        let conditions = self.matcher.index_conditions(self.collection.datetimes());
        let is_useful = |field: &Field| match wanted {
            Wanted::Sorted(Some([By { field: leading, .. }, ..])) | Wanted::Distinct(leading) if leading == field => {
                true
            }
            _ => conditions.mentions(field),
        };
        let index::UsableIndexes { ready, building } =
            index::usable_indexes(view, self.collection, self.matcher, is_useful)?;
        let mut executor = Executor::new(self, view, paging, Explanation { building, ..Explanation::default() });
        let scan = executor.plan(&ready, &conditions, wanted)?;
        Ok((run(&mut executor, &scan, &conditions)?, executor.into_page()))
    }

    /// Calls `visit` with each document that matches, in id order, until it returns false.
    pub(super) fn visit(&self, view: &View, mut visit: impl FnMut(Key, Record) -> Result<bool>) -> Result<()> {
        self.matcher.check_dates(|path| self.collection.holds_dates(path))?;
        if self.visit_by_text(view, &mut visit)?.is_none() {
            self.execute(view, &Paging::all(), Wanted::KeyOrder, |executor, scan| executor.visit(scan, visit))?;
        }
        Ok(())
    }

    /// Like [`visit`](Self::visit), for a caller that changes nothing: the records may lack their index entries.
    pub(super) fn scan(&self, view: &View, mut visit: impl FnMut(Key, Record) -> Result<bool>) -> Result<Explanation> {
        if let Some(explanation) = self.visit_by_text(view, &mut visit)? {
            return Ok(explanation);
        }
        let ((), page) =
            self.execute(view, &Paging::all(), Wanted::KeyOrder, |executor, scan| executor.scan(scan, visit))?;
        Ok(page.explanation)
    }

    /// Calls `visit` with at least one matching document for each value under a path. It returns whether the document has a value.
    fn visit_distinct(
        &self,
        view: &View,
        path: &Path,
        mut visit: impl FnMut(&Key, &Record) -> Result<bool>,
    ) -> Result<()> {
        // An index does not have the spelling of a datetime. A transaction would have to guard a range and a document for each value.
        let can_skip = self.text.is_none() && !path.is_datetime(self.collection.datetimes()) && !view.is_uncommitted();
        let Some(field) = path.field().filter(|_| can_skip) else {
            return self.visit(view, |key, record| visit(&key, &record).map(|_| true));
        };
        self.matcher.check_dates(|path| self.collection.holds_dates(path))?;
        self.execute(view, &Paging::all(), Wanted::Distinct(&field), |executor, scan| {
            executor.visit_distinct(scan, &field, &mut visit)
        })?;
        Ok(())
    }

    /// Calls `visit` with the first `count` documents in MongoDB's order, if an index provides that order. Otherwise
    /// returns `None` without calling it.
    pub(super) fn visit_first(
        &self,
        view: &View,
        count: u64,
        mut visit: impl FnMut(Key, Record) -> Result<bool>,
    ) -> Result<Option<Explanation>> {
        if self.text.is_some() || self.order.by.len() != 1 || count > limits::PAGE_MAX as u64 {
            return Ok(None);
        }
        let sort = self.order.index_order(self.collection.datetimes());
        let only_ids = Projection::parse(&[path::ID.into()], &[])?;
        let paging = Paging::new(count.try_into().ok(), 0, "", 0, true)?;
        let ids = Documents { projection: &only_ids, ..*self };
        let (is_served, page) =
            ids.with_plan(view, &paging, Wanted::Sorted(sort.as_deref()), |executor, scan, conditions| {
                // Indexes order booleans and objects differently from MongoDB.
                let differently_ordered = vec![Value::Bool(false), Value::Bool(true), Value::Object("{}".into())];
                let tests: Vec<&Test> = conditions.tests.iter().collect();
                match scan {
                    Scan::Index(path) if !path.may_end_with(view, &tests, differently_ordered)? => {
                        executor.fill(scan).map(|()| true)
                    }
                    _ => Ok(false),
                }
            })?;
        if !is_served || ((page.items.len() as u64) < count && !page.next_cursor.is_empty()) {
            return Ok(None);
        }
        view.searched(self.collection.name(), &page.explanation);
        for document in page.items {
            let key = self.collection.key(&document.id);
            let record = view.record(&key)?.ok_or_else(|| not_found(self.collection, &document.id))?;
            if !visit(key, record)? {
                break;
            }
        }
        Ok(Some(page.explanation))
    }

    /// Guards that fail if a concurrent write makes a document match.
    pub(super) fn phantom_guards(&self, view: &View) -> Result<Vec<Compare>> {
        let conditions = self.matcher.index_conditions(self.collection.datetimes());
        let conjuncts: Vec<&Test> = conditions.tests.iter().collect();
        let indexes =
            index::usable_indexes(view, self.collection, self.matcher, |field| conditions.mentions(field))?.ready;
        let whole_collection = || vec![Compare::unchanged_since(self.collection.documents(), view.revision())];
        Ok(search::phantom_guards(view, indexes, &conjuncts)?.unwrap_or_else(whole_collection))
    }

    /// The number of documents that match.
    fn count(&self, view: &View) -> Result<u64> {
        self.matcher.check_dates(|path| self.collection.holds_dates(path))?;
        let mut count = 0;
        let mut add = |_, _| {
            count += 1;
            Ok(true)
        };
        if self.visit_by_text(view, &mut add)?.is_some() {
            return Ok(count);
        }
        self.execute(view, &Paging::all(), Wanted::Count, |executor, scan| executor.count(scan)).map(|(count, _)| count)
    }
}

impl Searchable for Documents<'_> {
    type Item = document::Document;

    fn records(&self) -> ScopeId {
        self.collection.documents()
    }

    fn cache_name(&self) -> Option<&str> {
        self.cache_name.filter(|_| self.row_filter.is_none())
    }

    fn filter_cost(&self) -> usize {
        self.matcher.cost()
    }

    fn fields_for_filter<'i>(&'i self, view: &View, index: &'i SearchIndex) -> Option<Vec<&'i Field>> {
        // Only the index's marks show that no document has a list in its fields, and a transaction must not depend on
        // the marks.
        if view.is_uncommitted() { None } else { self.matcher.fields_in(index) }
    }

    fn matches_fields(&self, fields: &IndexedFields<'_>) -> Option<bool> {
        self.matcher.matches_fields(fields, self.collection.datetimes())
    }

    fn matches(&self, view: &View, key: &Key, record: &Record) -> Result<bool> {
        Ok(self.matcher.is_empty() || self.is_match(&self.collection.decode(view, key, record)?.document(record)))
    }

    fn sort_key_if_match(&self, view: &View, key: &Key, record: &Record) -> Result<Option<Vec<u8>>> {
        let decoded = self.collection.decode(view, key, record)?;
        let document = decoded.document(record);
        Ok(self.is_match(&document).then(|| self.order.sort_key(&document)))
    }

    fn sort_key(&self, view: &View, key: &Key, record: &Record) -> Result<Vec<u8>> {
        Ok(self.order.sort_key(&self.collection.decode(view, key, record)?.document(record)))
    }

    fn entry(&self, view: &View, index: &SearchIndex, key: &Key, record: &Record) -> Result<Vec<u8>> {
        Ok(Index::entry(index, &self.collection.decode(view, key, record)?.document(record)))
    }

    fn item(&self, view: &View, key: &Key, record: &Record) -> Result<(document::Document, usize)> {
        let decoded = self.collection.decode(view, key, record)?;
        let related = self.related.map(|related| related.fetch(view, key, decoded.text())).transpose()?;
        let mut document = decoded.into_response(record, self.projection);
        if let Some(related) = related {
            related::attach(&mut document, &related)?;
        }
        let bytes = document.id.len() + document.json.len() + document.owner.len();
        Ok((document, bytes))
    }
}

/// One document by its id. Errors: `InvalidArgument`; `NotFound` for the collection or the document; `PermissionDenied`.
pub fn get_document(
    view: &View,
    actor: &Actor,
    name: &str,
    id: &str,
    include: &[String],
    exclude: &[String],
) -> Result<document::Document> {
    let projection = Projection::parse(include, exclude)?;
    check::check_name("id", id, limits::KEY_BYTES)?;
    let collection = open_readable(view, actor, &actor.full_name(name)?)?;
    let key = collection.key(id);
    let row_filter = row_level::row_filter(view, actor, &collection)?;
    let Some(record) = view.record(&key)? else { return Err(not_found(&collection, id)) };
    let decoded = collection.decode(view, &key, &record)?;
    match row_filter {
        Some(row_filter) if !row_filter.can_see(&decoded.document(&record)) => Err(not_found(&collection, id)),
        _ => Ok(decoded.into_response(&record, &projection)),
    }
}

pub(super) fn not_found(collection: &Collection, id: &str) -> Error {
    Error::NotFound { kind: kind::DOCUMENT, name: format!("{id} in {}", collection.name()) }
}

/// The number of documents that a filter matches.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection; `PermissionDenied`.
pub fn count_documents(view: &View, actor: &Actor, name: &str, filter: &str) -> Result<u64> {
    let matcher = Matcher::parse(filter)?;
    let collection = open_readable(view, actor, &actor.full_name(name)?)?;
    let restricted = row_level::restrict_for(view, actor, &collection, &matcher)?;
    Documents::new(&collection, &restricted, &Order::default(), &Projection::default()).count(view)
}

/// The number of documents that a caller sees, and their bytes including the overhead of each record.
pub(super) struct VisibleSize {
    pub(super) documents: u64,
    pub(super) bytes: u64,
}

/// Measures the documents that a row filter matches.
pub(super) fn visible_size(view: &View, collection: &Collection, row_filter: &RowFilter) -> Result<VisibleSize> {
    let order = Order::default();
    let projection = Projection::default();
    let mut count = 0;
    let mut bytes = 0;
    let own = RestrictedFilter { matcher: Cow::Borrowed(row_filter.matcher()), row_filter: None };
    Documents::new(collection, &own, &order, &projection).visit(view, |key, record| {
        count += 1;
        bytes += (key.as_bytes().len() + record.value.len()) as u64 + usage::RECORD_OVERHEAD;
        Ok(true)
    })?;
    Ok(VisibleSize { documents: count, bytes })
}

/// The scope of a collection's documents; `None` if the actor sees only its own documents. Errors: see
/// [`count_documents`].
pub fn documents_of(view: &View, actor: &Actor, name: &str) -> Result<Option<ScopeId>> {
    let collection = open_readable(view, actor, &actor.full_name(name)?)?;
    let row_filter = row_level::row_filter(view, actor, &collection)?;
    Ok(row_filter.is_none().then(|| collection.documents()))
}

/// Checks access again before a response that was read from the older `snapshot` is sent, since the actor's permissions may
/// have been revoked in `newest`. This covers the collection, and those of the `followed` relations.
///
/// Errors: `NotFound`; `PermissionDenied`.
pub fn recheck_access(newest: &View, snapshot: &View, actor: &Actor, name: &str, followed: &[String]) -> Result<()> {
    let collection = open_readable(newest, actor, &actor.full_name(name)?)?;
    row_level::recheck_access(newest, snapshot, actor, &collection)?;
    related::recheck_access(newest, snapshot, actor, &collection, followed)
}

/// Validates one page of documents, starting after the id `after`, against the schema of their collection. Returns the number
/// examined, the violations, and the cursor for the next page, which is empty after the last.
///
/// Errors: `NotFound` for the collection; `PermissionDenied` without admin permission on it.
pub fn misfits(view: &View, actor: &Actor, name: &str, after: &str) -> Result<(u64, Vec<Misfit>, String)> {
    let (collection, _) = access::open_for(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let Some(schema) = collection.schema() else { return Ok((0, vec![], String::new())) };
    let start = if after.is_empty() { Vec::new() } else { successor(after.as_bytes()) };
    let records = view.records(collection.documents(), &start, None, limits::PAGE_MAX)?;
    let mut found = Vec::new();
    let count = records.len();
    let mut last = String::new();
    for (key, record) in records {
        let decoded = collection.decode(view, &key, &record)?;
        found.extend(schema.first_violation(&decoded.document(&record)));
        last = decoded.id;
    }
    let next = if count == limits::PAGE_MAX { last } else { String::new() };
    Ok((count as u64, found, next))
}

/// The distinct values of a field in the documents that a filter matches, as JSON texts, in sort order. Each element of a
/// list is a value of its own; documents without the field contribute none.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection; `PermissionDenied`; `Refused` if there are too many
/// values.
pub fn distinct_values(view: &View, actor: &Actor, name: &str, field: &str, filter: &str) -> Result<Vec<String>> {
    let matcher = Matcher::parse(filter)?;
    let path = path::parse_requested("field", field)?;
    let collection = open_readable(view, actor, &actor.full_name(name)?)?;
    let restricted = row_level::restrict_for(view, actor, &collection, &matcher)?;
    let order = Order::default();
    let projection = Projection::default();
    let mut found = BTreeMap::new();
    let mut bytes = 0;
    Documents::new(&collection, &restricted, &order, &projection).visit_distinct(view, &path, |key, record| {
        let values = key::distinct(&collection.decode(view, key, record)?.document(record), &path);
        let has_value = !values.is_empty();
        for (sort_key, text) in values {
            let length = text.len();
            if found.insert(sort_key, text).is_none() {
                bytes += length;
            }
            if found.len() > MAX_DISTINCT || bytes > MAX_DISTINCT_BYTES {
                return Err(Error::Refused(format!(
                    "there are more than {MAX_DISTINCT} distinct values, or more than {MAX_DISTINCT_BYTES} bytes of them; \
                     narrow the filter"
                )));
            }
        }
        Ok(has_value)
    })?;
    Ok(found.into_values().collect())
}
