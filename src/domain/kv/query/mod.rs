//! Queries over the values of a namespace.
//!
//! [`crate::query`] defines what a filter means, and [`crate::search`] plans and executes the query. This module
//! describes to them how the values of a namespace are stored. Values of different types are ordered as in [`order`];
//! values that lack the sort field come last in both directions.

#[cfg(test)]
mod tests;

use std::{borrow::Cow, fmt};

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
        filter::{Check, Test},
        order::{self, By},
        value::Value,
    },
    search::{Executor, IndexedFields, Paging, ResultPage, Scan, SearchIndex, Searchable, Span, Wanted},
};

/// A request for a page of a query.
#[derive(Debug)]
pub struct Search {
    namespace: String,
    filter: ValueFilter,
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
    let (filter, filter_text) = compile_filter(filter, filter_json)?;
    let fields: Vec<(&str, bool)> = sort.iter().map(|by| (by.field.as_str(), by.descending)).collect();
    let cache_name = (!cursor.is_empty()).then(|| format!("{fields:?} {filter_text} {filter_json}"));
    let fingerprint = fingerprint(keyspace::VALUES, &(&namespace, "query", filter_text + filter_json, fields));
    let sort = parse_sort(sort)?;
    let paging = Paging::new(*limit, *offset, cursor, fingerprint, !sort.is_empty())?;
    Ok(Search { namespace, filter, sort, paging, cache_name, attributes: *attributes })
}

/// Checks a filter. Also returns the text of its condition tree.
fn compile_filter(filter: &Filter, filter_json: &str) -> Result<(ValueFilter, String)> {
    let compiled = ValueFilter::new(filter, filter_json)?;
    let text = filter.to_json();
    check::check_length("filter", text.len(), limits::FILTER_BYTES)?;
    Ok((compiled, text))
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

    /// Reads the page. Errors: `InvalidArgument` for a cursor that this store did not issue; `Refused` if sorting would
    /// take too much memory.
    pub fn read(&self, view: &View) -> Result<Found> {
        let Some(namespace) = Namespace::find(view, &self.namespace)? else {
            return Ok(Found { entries: vec![], next_cursor: String::new(), explanation: Explanation::default() });
        };
        self.paging.check(view)?;
        let wanted = if self.sort.is_empty() { Wanted::KeyOrder } else { Wanted::Sorted(Some(&self.sort)) };
        let ResultPage { items: entries, next_cursor, explanation } =
            self.execute(view, &namespace, wanted, |executor, scan| executor.fill(scan))?;
        Ok(Found { entries, next_cursor, explanation })
    }

    /// Plans the search, and has `run` execute it.
    fn execute(
        &self,
        view: &View,
        namespace: &Namespace,
        wanted: Wanted<'_>,
        run: impl FnOnce(&mut Executor<'_, Values<'_>>, &Scan<'_>) -> Result<()>,
    ) -> Result<ResultPage<Entry>> {
        let index::SearchIndexes { ready, building } = index::for_search(view, namespace)?;
        let conditions = self.filter.index_conditions()?.weaken(&|test| allow_for_lists(view, &ready, test))?;
        let values = Values::new(self, namespace);
        let mut executor =
            Executor::new(&values, view, &self.paging, Explanation { building, ..Explanation::default() });
        let scan = executor.plan(&ready, &conditions, wanted)?;
        run(&mut executor, &scan)?;
        Ok(executor.into_page())
    }
}

/// Counts the values that match a filter. Errors: `InvalidArgument`.
///
/// `filter_json` is as for [`search`].
pub fn count(view: &View, namespace: &str, filter: &Filter, filter_json: &str) -> Result<u64> {
    let search = Search {
        namespace: String::new(),
        filter: compile_filter(filter, filter_json)?.0,
        sort: vec![],
        paging: Paging::all(),
        cache_name: None,
        attributes: false,
    };
    let Some(namespace) = Namespace::find(view, namespace)? else { return Ok(0) };
    let counted = search.execute(view, &namespace, Wanted::Count, |executor, scan| executor.count(scan).map(drop))?;
    Ok(counted.explanation.returned)
}

/// An index stores all lists under one key, and does not index their elements. So it can serve a test that list elements meet, too,
/// only if the field holds no lists, or if the index key for lists is scanned as well.
fn allow_for_lists(view: &View, indexes: &[SearchIndex], test: Test) -> Result<Option<Test>> {
    const ANY_LIST: Value<'static> = Value::List(Cow::Borrowed("[]"));
    let Test { field: Field::Value(path), expands_lists: true, .. } = &test else { return Ok(Some(test)) };
    let may_have = |value: Option<&Value<'_>>| {
        let found =
            indexes.iter().find_map(|index| Some((index, index.by.first().filter(|by| by.field == test.field)?)));
        let Some((index, by)) = found else { return Ok(true) };
        Span::beginning(&order::component(value, by.descending, None).0).has_entries(view, index)
    };
    // An index treats a path through a list as missing, unless the path selects an element by its position.
    if path.len() > 1 && (path.iter().any(|segment| segment.element().is_some()) || may_have(None)?) {
        return Ok(None);
    }
    let values = match &test.check {
        _ if !may_have(Some(&ANY_LIST))? => return Ok(Some(test)),
        Check::Equal(value) => vec![value.clone(), ANY_LIST],
        Check::In(values) => [values.as_slice(), &[ANY_LIST]].concat(),
        _ => return Ok(None),
    };
    Ok(Some(Test { check: Check::In(values), ..test }))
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
        Self { search, namespace, attributes: by_attributes || search.filter.asks_for_attributes() }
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
        self.search.filter.cost()
    }

    fn fields_for_filter<'i>(&'i self, _: &View, index: &'i SearchIndex) -> Option<Vec<&'i Field>> {
        self.search.filter.fields_in(index)
    }

    fn matches_fields(&self, fields: &IndexedFields<'_>) -> Option<bool> {
        self.search.filter.matches_fields(fields)
    }

    fn matches(&self, view: &View, key: &Key, record: &Record) -> Result<bool> {
        self.with_document(view, key, record, |document| self.search.filter.matches(document))
    }

    fn sort_key_if_match(&self, view: &View, key: &Key, record: &Record) -> Result<Option<Vec<u8>>> {
        self.with_document(view, key, record, |document| {
            self.search.filter.matches(document).then(|| order::key(document, &self.search.sort, None).0)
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
