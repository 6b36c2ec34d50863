//! Reads: documents by id, pages of those that a filter matches, their number, and the distinct values of a field.
//!
//! How a search was executed (its index, how much it examined) is reported to the view by `View::searched`, and not
//! returned. A handler that wants to know listens on its view. So nothing between the two has to pass it on, even if a search
//! is restarted on another thread, or decided anew because another write was faster.

pub(super) mod projection;
pub mod query_shape;
pub mod related;
mod text_search;

use std::{borrow::Cow, collections::BTreeMap};

use meshstore_api::{
    Error, Result, limits,
    model::{
        Key, Record, ScopeId,
        document::{self, DocumentQuery, FoundDocuments, Permission},
        keyspace, kind,
        query::{Explanation, SortField},
        schema::Misfit,
    },
};
use meshstore_core::View;

use self::{projection::Projection, related::Related, text_search::Window};
#[expect(deprecated, reason = "keeps the released paths")]
#[doc(hidden)] // Released name.
pub use super::compat::{check_still, count, distinct, get};
use super::{
    access::{
        self, Actor,
        row_level::{self, Among, Rows},
    },
    collection::{Collection, usage},
    filter::Matcher,
    index::{self, Index, key},
    json::path::{self, Document, Path},
    text::Wanted,
};
use crate::{
    check,
    list::{fingerprint, successor},
    query::{filter::Test, order::By, value::Segment},
    search::{Executor, Paging, Plan, ResultPage, SearchIndex, Searchable, plan, plan_count},
};

/// Most different values that are answered at once, and most bytes of them.
const DISTINCT: usize = 10_000;
const DISTINCT_BYTES: usize = limits::PAGE_BYTES;

/// A page of a query.
#[derive(Debug)]
pub struct Search {
    actor: Actor,
    collection: String,
    matcher: Matcher,
    order: Order,
    projection: Projection,
    /// The relations whose documents are shown along with each document.
    related: Vec<String>,
    terms: Paging,
    /// The same terms for a text index.
    window: Window,
}

/// Fields by which documents are ordered.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    by: Vec<(Path, bool)>,
    /// Whether the caller asks for an order, be it only that of the ids, for which `by` may be empty.
    is_asked: bool,
}

impl Order {
    /// Errors: `InvalidArgument`.
    pub(super) fn parse(sort: &[SortField]) -> Result<Self> {
        check::check_count("sort", sort.len(), limits::SORT_FIELDS)?;
        let mut order: Vec<(Path, bool)> = Vec::new();
        for (at, SortField { field, descending }) in sort.iter().enumerate() {
            let place = format!("sort[{at}]");
            let path = path::parse(&place, field)?;
            if order.iter().any(|(before, _)| *before == path) {
                return Err(Error::invalid(place, field, "must not appear twice"));
            }
            order.push((path, *descending));
        }
        // Ids are unique, so whatever follows them does not matter; and documents with equal fields are in the order of their
        // ids anyway.
        if let Some(at) = order.iter().position(|(path, _)| *path == Path::Id) {
            let descending = order.get(at).is_some_and(|(_, descending)| *descending);
            order.truncate(if descending { at + 1 } else { at });
        }
        Ok(Self { by: order, is_asked: !sort.is_empty() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by.is_empty()
    }

    /// The sort key of a document: that of each field, concatenated.
    fn of(&self, document: &Document<'_>) -> Vec<u8> {
        self.by.iter().flat_map(|(path, descending)| key::by_order(document, path, *descending)).collect()
    }

    /// The order in the terms of an index, where `moments` are the fields that hold moments; `None` if no index can hold one
    /// of the fields.
    fn by(&self, moments: &[Vec<Segment>]) -> Option<Vec<By>> {
        let by =
            |(path, descending): &(Path, bool)| Some(By { field: path.indexed(moments)?, descending: *descending });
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
    let fingerprint = fingerprint(keyspace::DOCUMENTS, &(&collection, filter.trim(), fields));
    let terms = Paging::new(*limit, *skip, cursor, fingerprint, !order.is_empty()).map_err(|error| match error {
        Error::InvalidArgument { field, value, rule } if field == "offset" => {
            Error::InvalidArgument { field: "skip".into(), value, rule }
        }
        error => error,
    })?;
    let projection = Projection::parse(include, exclude)?;
    related::check_count(related)?;
    let window = Window::new(*limit, *skip, cursor, fingerprint, !order.is_empty())?;
    Ok(Search { actor: actor.clone(), collection, matcher, order, projection, related: related.clone(), terms, window })
}

impl Search {
    /// The revision at which the page must be read: that of the pages before it.
    pub fn revision(&self) -> Option<u64> {
        self.terms.revision()
    }

    /// The page. Errors: `NotFound` for the collection; `PermissionDenied`; `InvalidArgument` for a cursor of another store;
    /// `Refused` if more would have to be sorted than there is room for.
    pub fn read(&self, view: &View) -> Result<FoundDocuments> {
        let collection = readable(view, &self.actor, &self.collection)?;
        self.terms.check(view)?;
        let among = row_level::among(view, &self.actor, &collection, &self.matcher)?;
        let related = Related::new(view, &self.actor, &collection, &self.related)?;
        let documents = Documents {
            related: related.as_ref(),
            window: self.window.clone(),
            ..Documents::new(&collection, &among, &self.order, &self.projection)
        };
        let ResultPage { items, next_cursor, mut explanation } = documents.page(view, &self.terms)?;
        if among.seen.is_some() {
            // How the search was executed would reveal something about other callers' documents.
            explanation = Explanation { returned: explanation.returned, ..Explanation::default() };
        }
        Ok(FoundDocuments { documents: items, next_cursor, explanation })
    }
}

/// A collection that the actor may read. Errors: `NotFound`; `PermissionDenied`.
fn readable(view: &View, actor: &Actor, name: &str) -> Result<Collection> {
    access::open_for(view, actor, name, Permission::Read).map(|(collection, _)| collection)
}

/// The documents of a collection, as a query sees them.
pub(super) struct Documents<'s> {
    collection: &'s Collection,
    matcher: &'s Matcher,
    /// Row filter of the caller; `None` if all rows are visible.
    seen: Option<&'s Matcher>,
    order: &'s Order,
    projection: &'s Projection,
    /// The text that is searched for, and the text index.
    text: Option<(&'s Wanted, Option<&'s Index>)>,
    /// Which of the documents that the text index finds the page probably needs.
    window: Window,
    /// The related documents that are shown along with each document.
    related: Option<&'s Related<'s>>,
}

impl<'s> Documents<'s> {
    pub(super) fn new(
        collection: &'s Collection,
        Among { wanted: matcher, seen }: &'s Among<'_>,
        order: &'s Order,
        projection: &'s Projection,
    ) -> Self {
        let text = matcher.text().map(|wanted| (wanted, index::of_text(collection)));
        Self {
            collection,
            matcher,
            seen: seen.as_ref(),
            order,
            projection,
            text,
            window: Window::default(),
            related: None,
        }
    }

    /// Whether the caller sees the document with this id.
    fn sees(&self, view: &View, id: &[u8]) -> Result<bool> {
        let Some(seen) = self.seen else { return Ok(true) };
        let key = self.collection.documents().key(id);
        let Some(record) = view.record(&key)? else { return Ok(false) };
        Ok(seen.matches(&self.collection.opened(view, &key, &record)?.document(&record)))
    }

    /// A page of the documents that match.
    pub(super) fn page(&self, view: &View, terms: &Paging) -> Result<ResultPage<document::Document>> {
        self.matcher.check_dates(|path| self.collection.holds_dates(path))?;
        if let Some(found) = self.page_by_text(view, terms)? {
            return Ok(found);
        }
        let moments = self.collection.moments();
        let tests = self.matcher.conjuncts(moments);
        let tests: Vec<_> = tests.iter().collect();
        let (indexes, building) = index::usable(view, self.collection, self.matcher)?;
        let (plan, keys_examined) = plan(view, &indexes, &tests, self.order.by(moments).as_deref())?;
        let explanation = Explanation { access: plan.access(), keys_examined, building, ..Explanation::default() };
        self.run(view, terms, explanation, &plan)
    }

    fn run(
        &self,
        view: &View,
        terms: &Paging,
        explanation: Explanation,
        plan: &Plan<'_>,
    ) -> Result<ResultPage<document::Document>> {
        if terms.has_zero_limit() {
            return Ok(ResultPage { items: vec![], next_cursor: String::new(), explanation });
        }
        let mut run = Executor::new(self, view, terms, explanation);
        let filled = run.fill(plan);
        // Reported even if the search failed: that is when somebody will want to know.
        view.searched(self.collection.name(), run.explanation());
        filled.map(|()| run.into_page())
    }

    /// Calls `visit` with each document that matches, in any order, until it answers false.
    pub(super) fn visit(&self, view: &View, visit: impl FnMut(Key, Record) -> Result<bool>) -> Result<()> {
        self.visit_by(view, |indexes, tests| plan(view, indexes, tests, Some(&[])), visit)
    }

    /// The number of documents that match.
    fn count(&self, view: &View) -> Result<u64> {
        let mut count = 0;
        let visit = |_, _| {
            count += 1;
            Ok(true)
        };
        self.visit_by(view, |indexes, tests| plan_count(view, indexes, tests), visit)?;
        Ok(count)
    }

    fn visit_by(
        &self,
        view: &View,
        plan: impl for<'i> FnOnce(&'i [SearchIndex], &[&Test]) -> Result<(Plan<'i>, u64)>,
        mut visit: impl FnMut(Key, Record) -> Result<bool>,
    ) -> Result<()> {
        self.matcher.check_dates(|path| self.collection.holds_dates(path))?;
        if self.visit_by_text(view, &mut visit)? {
            return Ok(());
        }
        let tests = self.matcher.conjuncts(self.collection.moments());
        let tests: Vec<_> = tests.iter().collect();
        let (indexes, _) = index::usable(view, self.collection, self.matcher)?;
        let (plan, keys_examined) = plan(&indexes, &tests)?;
        let terms = Paging::all();
        let access = plan.access();
        let mut run =
            Executor::new(self, view, &terms, Explanation { access, keys_examined, ..Explanation::default() });
        let visited = run.visit(&plan, visit);
        view.searched(self.collection.name(), run.explanation());
        visited
    }
}

impl Searchable for Documents<'_> {
    type Item = document::Document;

    fn records(&self) -> ScopeId {
        self.collection.documents()
    }

    fn sort_key_if_match(&self, view: &View, key: &Key, record: &Record) -> Result<Option<Vec<u8>>> {
        let opened = self.collection.opened(view, key, record)?;
        let document = opened.document(record);
        let has_phrases = |(wanted, index): (&Wanted, Option<&Index>)| {
            index.is_some_and(|index| index.has_phrases(&document, wanted))
        };
        let matches = self.matcher.matches(&document) && self.text.is_none_or(has_phrases);
        Ok(matches.then(|| self.order.of(&document)))
    }

    fn sort_key(&self, view: &View, key: &Key, record: &Record) -> Result<Vec<u8>> {
        Ok(self.order.of(&self.collection.opened(view, key, record)?.document(record)))
    }

    fn entry(&self, view: &View, index: &SearchIndex, key: &Key, record: &Record) -> Result<Vec<u8>> {
        Ok(Index::entry(index, &self.collection.opened(view, key, record)?.document(record)))
    }

    fn item(&self, view: &View, key: &Key, record: &Record) -> Result<(document::Document, usize)> {
        let opened = self.collection.opened(view, key, record)?;
        let related = self.related.map(|related| related.of(view, key, opened.text())).transpose()?;
        let mut shown = opened.shown(record, self.projection);
        if let Some(related) = related {
            related::join(&mut shown, &related)?;
        }
        let bytes = shown.id.len() + shown.json.len() + shown.owner.len();
        Ok((shown, bytes))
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
    let collection = readable(view, actor, &actor.full_name(name)?)?;
    let key = collection.key(id);
    let rows = row_level::of(view, actor, &collection)?;
    let Some(record) = view.record(&key)? else { return Err(missing(&collection, id)) };
    let opened = collection.opened(view, &key, &record)?;
    match rows {
        Some(rows) if !rows.sees(&opened.document(&record)) => Err(missing(&collection, id)),
        _ => Ok(opened.shown(&record, &projection)),
    }
}

pub(super) fn missing(collection: &Collection, id: &str) -> Error {
    Error::NotFound { kind: kind::DOCUMENT, name: format!("{id} in {}", collection.name()) }
}

/// The number of documents that a filter matches.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection; `PermissionDenied`.
pub fn count_documents(view: &View, actor: &Actor, name: &str, filter: &str) -> Result<u64> {
    let matcher = Matcher::parse(filter)?;
    let collection = readable(view, actor, &actor.full_name(name)?)?;
    let among = row_level::among(view, actor, &collection, &matcher)?;
    Documents::new(&collection, &among, &Order::default(), &Projection::default()).count(view)
}

/// The number of documents that a row filter lets through, and their bytes as the core's accounts count them.
pub(super) fn held(view: &View, collection: &Collection, rows: &Rows) -> Result<(u64, u64)> {
    let order = Order::default();
    let projection = Projection::default();
    let mut count = 0;
    let mut bytes = 0;
    let own = Among { wanted: Cow::Borrowed(rows.own()), seen: None };
    Documents::new(collection, &own, &order, &projection).visit(view, |key, record| {
        count += 1;
        bytes += (key.as_bytes().len() + record.value.len()) as u64 + usage::AROUND;
        Ok(true)
    })?;
    Ok((count, bytes))
}

/// The scope of the documents of a collection; `None` if the actor sees only its own. Errors: as of [`count_documents`].
pub fn documents_of(view: &View, actor: &Actor, name: &str) -> Result<Option<ScopeId>> {
    let collection = readable(view, actor, &actor.full_name(name)?)?;
    let rows = row_level::of(view, actor, &collection)?;
    Ok(rows.is_none().then(|| collection.documents()))
}

/// Checks access again before an answer is sent: what is shown is of an older state (`views.1`), and the actor's rights may
/// have been revoked in the newest one (`views.0`). This covers the collection and the documents that are shown along by the
/// relations that are followed. Errors: `NotFound`, `PermissionDenied`.
pub fn recheck_access(newest: &View, snapshot: &View, actor: &Actor, name: &str, followed: &[String]) -> Result<()> {
    let collection = readable(newest, actor, &actor.full_name(name)?)?;
    row_level::recheck_access(newest, snapshot, actor, &collection)?;
    related::recheck_access(newest, snapshot, actor, &collection, followed)
}

/// Finds documents that do not fit the schema of their collection, in the part of it that begins behind the id `behind`.
/// Answers how many documents were examined, those that do not fit, and the last id, behind which the next part begins; it is
/// empty after the last part.
///
/// Errors: `NotFound` for the collection; `PermissionDenied` without the right to administer it.
pub fn misfits(view: &View, actor: &Actor, name: &str, behind: &str) -> Result<(u64, Vec<Misfit>, String)> {
    let (collection, _) = access::open_for(view, actor, &actor.full_name(name)?, Permission::Admin)?;
    let Some(schema) = collection.schema() else { return Ok((0, vec![], String::new())) };
    let start = if behind.is_empty() { Vec::new() } else { successor(behind.as_bytes()) };
    let records = view.records(collection.documents(), &start, None, limits::PAGE_MAX)?;
    let mut found = Vec::new();
    let count = records.len();
    let mut last = String::new();
    for (key, record) in records {
        let opened = collection.opened(view, &key, &record)?;
        found.extend(schema.misfit(&opened.document(&record)));
        last = opened.id;
    }
    let next = if count == limits::PAGE_MAX { last } else { String::new() };
    Ok((count as u64, found, next))
}

/// The distinct values of a field in the documents that a filter matches, as JSON texts, in sort order. Each element of a
/// list is a value of its own; documents without the field contribute none.
///
/// Errors: `InvalidArgument`; `NotFound` for the collection; `PermissionDenied`; `Refused` if they are too many.
pub fn distinct_values(view: &View, actor: &Actor, name: &str, field: &str, filter: &str) -> Result<Vec<String>> {
    let matcher = Matcher::parse(filter)?;
    let path = path::parse("field", field)?;
    let collection = readable(view, actor, &actor.full_name(name)?)?;
    let among = row_level::among(view, actor, &collection, &matcher)?;
    let order = Order::default();
    let projection = Projection::default();
    let mut found = BTreeMap::new();
    let mut bytes = 0;
    Documents::new(&collection, &among, &order, &projection).visit(view, |key, record| {
        let opened = collection.opened(view, &key, &record)?;
        for (place, text) in key::distinct(&opened.document(&record), &path) {
            let length = text.len();
            if found.insert(place, text).is_none() {
                bytes += length;
            }
            if found.len() > DISTINCT || bytes > DISTINCT_BYTES {
                return Err(Error::Refused(format!(
                    "there are more than {DISTINCT} distinct values, or more than {DISTINCT_BYTES} bytes of them; \
                     narrow the filter"
                )));
            }
        }
        Ok(true)
    })?;
    Ok(found.into_values().collect())
}
