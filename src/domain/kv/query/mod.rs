//! Queries over the values of a namespace.
//!
//! [`crate::query`] defines what a filter means, and [`crate::search`] plans and executes the query. This module
//! describes to them how the values of a namespace are stored. Values of different types are ordered as in [`order`];
//! values that lack the sort field come last in both directions.

#[cfg(test)]
mod tests;

use std::{borrow::Cow, cell::Cell, fmt};

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    error::Fault,
    limits,
    model::{
        Key, Record, ScopeId,
        filter::Filter,
        key::PREFIX_BYTES,
        keyspace,
        kv::Entry,
        query::{Explanation, Found, Query, SortField},
    },
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Deserializer, de::Visitor};

use super::{
    Format, decode, index,
    namespace::{Namespace, check_name},
    with_attributes,
};
use crate::{
    check,
    documents::ValueFilter,
    list::fingerprint,
    query::{
        Document, Field,
        filter::{Check, Matcher, Test},
        order::{self, By, IndexedValue},
        value::Value,
    },
    search::{self, Executor, IndexedFields, Paging, SearchIndex, Searchable, Span, plan},
};

/// A request for a page of a query.
#[derive(Debug)]
pub struct Search {
    namespace: String,
    matcher: Matcher,
    /// A filter in MongoDB's notation that must match, too.
    notation: ValueFilter,
    sort: Vec<By>,
    paging: Paging,
    /// See [`Searchable::cache_name`].
    cache_name: Option<String>,
    /// Whether the results include attributes.
    attributes: bool,
}

/// Requests a page of a query. Errors: `InvalidArgument` for a filter, sort field, limit or cursor that is malformed or belongs
/// to another query.
///
/// The values must also match `filter_json`, a filter in MongoDB's notation, unless that is empty.
pub fn search(namespace: &str, query: &Query, filter_json: &str) -> Result<Search> {
    let Query { filter, sort, limit, offset, cursor, attributes } = query;
    let namespace = check_name(namespace)?.to_owned();
    let (matcher, filter_text) = compile_filter(filter)?;
    let notation = ValueFilter::parse(filter_json)?;
    let fields: Vec<(&str, bool)> = sort.iter().map(|by| (by.field.as_str(), by.descending)).collect();
    let cache_name = (!cursor.is_empty()).then(|| format!("{fields:?} {filter_text} {filter_json}"));
    let fingerprint = fingerprint(keyspace::VALUES, &(&namespace, "query", filter_text + filter_json, fields));
    let sort = parse_sort(sort)?;
    let paging = Paging::new(*limit, *offset, cursor, fingerprint, !sort.is_empty())?;
    Ok(Search { namespace, matcher, notation, sort, paging, cache_name, attributes: *attributes })
}

/// Checks a filter. Also returns its text.
fn compile_filter(filter: &Filter) -> Result<(Matcher, String)> {
    let matcher = Matcher::compile(filter)?;
    let text = filter.to_json();
    check::check_length("filter", text.len(), limits::FILTER_BYTES)?;
    Ok((matcher, text))
}

fn parse_sort(sort: &[SortField]) -> Result<Vec<By>> {
    check::check_count("sort", sort.len(), limits::SORT_FIELDS)?;
    let mut order = Vec::new();
    for (position, SortField { field, descending }) in sort.iter().enumerate() {
        let by = By { field: Field::parse(&format!("sort[{position}]"), field)?, descending: *descending };
        if order.iter().any(|before: &By| before.field == by.field) {
            return Err(Error::invalid(format!("sort[{position}]"), field, "must not appear twice"));
        }
        order.push(by);
    }
    // Keys are unique, so further sort fields have no effect. Ties are broken by ascending key anyway, so that field
    // can be dropped too.
    if let Some(position) = order.iter().position(|by| by.field == Field::Key) {
        let descending = order.get(position).is_some_and(|by| by.descending);
        order.truncate(if descending { position + 1 } else { position });
    }
    Ok(order)
}

impl Search {
    /// The revision at which the page must be read, if it continues a query; `None` for the first page.
    pub fn revision(&self) -> Option<u64> {
        self.paging.revision()
    }

    fn matches(&self, document: &Document<'_>) -> bool {
        self.matcher.matches(document) && self.notation.matches(document)
    }

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not issue; `Refused` if sorting would
    /// take too much memory.
    pub fn read(&self, view: &View) -> Result<Found> {
        let namespace = Namespace::find(view, &self.namespace)?;
        let Some(namespace) = namespace else { return Ok(empty_page(Explanation::default())) };
        self.paging.check(view)?;
        let index::SearchIndexes { ready: indexes, building } = index::for_search(view, &namespace)?;
        let conjuncts = conjuncts(view, self, &indexes)?;
        let conjuncts: Vec<&Test> = conjuncts.iter().map(AsRef::as_ref).collect();
        let (plan, keys_examined) = plan(view, &indexes, &conjuncts, Some(&self.sort))?;
        let explanation = Explanation { access: plan.access(), keys_examined, building, ..Explanation::default() };
        if self.paging.has_zero_limit() {
            return Ok(empty_page(explanation));
        }
        let values = Values::new(self, &namespace);
        let mut executor = Executor::new(&values, view, &self.paging, explanation);
        executor.fill(&plan)?;
        let search::ResultPage { items: entries, next_cursor, explanation } = executor.into_page();
        Ok(Found { entries, next_cursor, explanation })
    }
}

/// Counts the values that match a filter. Errors: `InvalidArgument`.
///
/// `filter_json` is as for [`search`].
pub fn count(view: &View, namespace: &str, filter: &Filter, filter_json: &str) -> Result<u64> {
    let (matcher, _) = compile_filter(filter)?;
    let notation = ValueFilter::parse(filter_json)?;
    let search = Search {
        namespace: String::new(),
        matcher,
        notation,
        sort: vec![],
        paging: Paging::all(),
        cache_name: None,
        attributes: false,
    };
    let Some(namespace) = Namespace::find(view, namespace)? else { return Ok(0) };
    let indexes = index::for_search(view, &namespace)?.ready;
    let values = Values::new(&search, &namespace);
    let conjuncts = conjuncts(view, &search, &indexes)?;
    let conjuncts: Vec<&Test> = conjuncts.iter().map(AsRef::as_ref).collect();
    if let Some(count) = search::count(&values, view, &indexes, &conjuncts, |_| ())? {
        return Ok(count);
    }
    let (plan, _) = plan(view, &indexes, &conjuncts, Some(&[]))?;
    Executor::new(&values, view, &search.paging, Explanation::default()).count(&plan)
}

/// The conditions that an index can use to narrow a search. An index stores all lists under one key, and does not index
/// their elements. So a condition with MongoDB's semantics, which also matches list elements, is usable only if the
/// field holds no lists, or if the index key for lists is scanned as well.
fn conjuncts<'m>(view: &View, search: &'m Search, indexes: &[SearchIndex]) -> Result<Vec<Cow<'m, Test>>> {
    let Search { matcher, notation, .. } = search;
    const ANY_LIST: Value<'static> = Value::List(Cow::Borrowed("[]"));
    let mut conjuncts: Vec<_> = matcher.conjuncts().into_iter().map(Cow::Borrowed).collect();
    let without_lists = matcher.conjuncts_without_lists().into_iter().map(Cow::Borrowed);
    for test in without_lists.chain(notation.conjuncts_without_lists().into_iter().map(Cow::Owned)) {
        let path = match &test.field {
            Field::Value(path) => path,
            Field::Attributes(_) => continue,
            Field::Key => {
                conjuncts.push(test);
                continue;
            }
        };
        let is_nested = path.len() > 1;
        let may_have = |value: Option<&Value<'_>>| {
            let found =
                indexes.iter().find_map(|index| Some((index, index.by.first().filter(|by| by.field == test.field)?)));
            let Some((index, by)) = found else { return Ok(true) };
            Span::beginning(&order::component(value, by.descending, None).0).has_entries(view, index)
        };
        // An index treats a path through a list as missing, unless the path selects an element by its position.
        if is_nested && (path.iter().any(|segment| segment.element().is_some()) || may_have(None)?) {
            continue;
        }
        let values = match &test.check {
            _ if !may_have(Some(&ANY_LIST))? => {
                conjuncts.push(test);
                continue;
            }
            Check::Equal(value) => vec![value.clone(), ANY_LIST],
            Check::In(values) => [values.as_slice(), &[ANY_LIST]].concat(),
            _ => continue,
        };
        conjuncts.push(Cow::Owned(Test { field: test.field.clone(), check: Check::In(values) }));
    }
    Ok(conjuncts)
}

fn empty_page(explanation: Explanation) -> Found {
    Found { entries: vec![], next_cursor: String::new(), explanation }
}

/// The layout of a stored value, which lets filters find its data without copying it. It has the same encoding as
/// [`StoredValue`](super::StoredValue).
#[derive(Deserialize)]
struct ValueLayout {
    format: Format,
    _principal: Length,
    data: Length,
}

/// The length of a byte string. Nothing is copied.
struct Length(usize);

impl<'de> Deserialize<'de> for Length {
    fn deserialize<D: Deserializer<'de>>(bytes: D) -> std::result::Result<Self, D::Error> {
        bytes.deserialize_bytes(LengthVisitor)
    }
}

struct LengthVisitor;

impl Visitor<'_> for LengthVisitor {
    type Value = Length;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> std::result::Result<Length, E> {
        Ok(Length(bytes.len()))
    }
}

/// The JSON text of a stored value; `None` if the value is bytes.
fn text<'r>(view: &View, record: &'r Record) -> Result<Option<&'r str>> {
    let corrupt = |error| view.fault(Fault::bug(format!("a stored value is broken: {error}")));
    // The record's checksum, which was just verified, covers the value. The value's own checksum is verified only if it is
    // returned.
    let payload = record.value.get(codec::HEADER_BYTES..).unwrap_or_default();
    let ValueLayout { format, data, .. } = codec::decode_payload(payload).map_err(corrupt)?;
    // The data is the last field.
    let data = record.value.len().checked_sub(data.0).and_then(|begin| record.value.get(begin..));
    Ok(data.filter(|_| matches!(format, Format::Json)).and_then(as_utf8))
}

/// The values of a namespace as the source of a search.
struct Values<'s> {
    search: &'s Search,
    namespace: &'s Namespace,
    /// Whether the filter or the sort fields need attributes.
    attributes: bool,
}

impl<'s> Values<'s> {
    fn new(search: &'s Search, namespace: &'s Namespace) -> Self {
        let by_attributes = search.sort.iter().any(|by| matches!(by.field, Field::Attributes(_)));
        let filters_by_attributes = search.matcher.asks_for_attributes() || search.notation.asks_for_attributes();
        Self { search, namespace, attributes: by_attributes || filters_by_attributes }
    }

    /// Calls `visit` with the value as the `Document` that filters evaluate.
    fn with_document<T>(
        &self,
        view: &View,
        key: &Key,
        record: &Record,
        visit: impl FnOnce(&Document<'_>) -> T,
    ) -> Result<T> {
        let name = key.as_bytes().get(PREFIX_BYTES..).unwrap_or_default();
        let value = text(view, record)?;
        let attributes = match self.attributes {
            true => {
                let record = view.record(&self.namespace.attributes().key(name))?;
                // A value without a record of attributes has the attributes `{}`, here as in every response.
                Some(record.map_or(Bytes::from_static(b"{}"), |record| record.value))
            }
            false => None,
        };
        Ok(visit(&Document {
            key: as_utf8(name).unwrap_or_default(),
            value,
            attributes: attributes.as_deref().and_then(as_utf8),
        }))
    }
}

impl Searchable for Values<'_> {
    type Item = Entry;

    fn records(&self) -> ScopeId {
        self.namespace.values()
    }

    fn cache_name(&self) -> Option<&str> {
        self.search.cache_name.as_deref()
    }

    fn filter_cost(&self) -> usize {
        self.search.matcher.cost() + self.search.notation.cost()
    }

    fn fields_for_filter<'i>(&'i self, _: &View, index: &'i SearchIndex) -> Option<Vec<&'i Field>> {
        let fields = self.search.matcher.fields();
        let is_covered = |field: &&Field| **field == Field::Key || index.by.iter().any(|by| by.field == **field);
        (self.search.notation.is_empty() && fields.iter().all(is_covered)).then_some(fields)
    }

    fn matches_fields(&self, fields: &IndexedFields<'_>) -> Option<bool> {
        let is_decided = Cell::new(true);
        let undecided = |_: &Test| {
            is_decided.set(false);
            false
        };
        let is_true =
            |test @ Test { field, check }: &Test| match (field, fields.iter().find(|(indexed, _)| *indexed == field)) {
                (Field::Key, _) => check.holds(&Value::Text(Cow::Borrowed(fields.key))),
                (_, Some((_, IndexedValue::Whole(value)))) => check.holds(value),
                (_, Some((_, IndexedValue::Missing))) => false,
                (_, Some((_, IndexedValue::InPart)) | None) => undecided(test),
            };
        let matches = self.search.matcher.holds_with(&is_true, &undecided);
        is_decided.get().then_some(matches)
    }

    fn matches(&self, view: &View, key: &Key, record: &Record) -> Result<bool> {
        self.with_document(view, key, record, |document| self.search.matches(document))
    }

    fn sort_key_if_match(&self, view: &View, key: &Key, record: &Record) -> Result<Option<Vec<u8>>> {
        self.with_document(view, key, record, |document| {
            self.search.matches(document).then(|| order::key(document, &self.search.sort, None).0)
        })
    }

    fn sort_key(&self, view: &View, key: &Key, record: &Record) -> Result<Vec<u8>> {
        self.with_document(view, key, record, |document| order::key(document, &self.search.sort, None).0)
    }

    fn entry(&self, view: &View, index: &SearchIndex, key: &Key, record: &Record) -> Result<Vec<u8>> {
        self.with_document(view, key, record, |document| order::key(document, &index.by, Some(order::INDEXED_LENGTH)).0)
    }

    fn item(&self, view: &View, key: &Key, record: &Record) -> Result<(Entry, usize)> {
        let mut entry = decode(view, super::key_text(key), record)?;
        if self.search.attributes {
            let attributes = view.record(&self.namespace.attributes_key(&entry.key))?;
            entry = with_attributes(view, entry, attributes.as_ref())?;
        }
        let attributes = entry.metadata.attributes.as_ref().map_or(0, String::len);
        let bytes = entry.key.len() + entry.value.len() + attributes;
        Ok((entry, bytes))
    }
}

fn as_utf8(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}
