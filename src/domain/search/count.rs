//! Index-only scan: counts matching records by a covering index, without reading them.
//!
//! An index entry holds the fields of its record. So if an index has all fields of a filter, the filter is evaluated on the entries.
//! That takes time in proportion to the matches, and no memory. A record is read only if its entry does not hold a field as a whole,
//! such as a long text or a list.

use std::borrow::Cow;

use meshstore_api::Result;
use meshstore_core::{View, view::IndexEntry};

use super::{
    SearchIndex, Searchable,
    execute::read_indexed,
    plan::{ENTRIES, IndexPath, Span, narrows_keys},
};
use crate::{
    list::successor,
    query::{
        Field,
        filter::{Matcher, Test},
        order::{self, IndexedValue},
        value::Value,
    },
};

/// The number of records that match; `None` if no index is suited, and the records must be read. An index is suited if it has all
/// fields of the filter, and narrows the search as much as any other.
/// Also `None` if the filter narrows the range of keys, since scanning that range may be cheaper.
pub(crate) fn count<S: Searchable>(
    source: &S,
    view: &View,
    indexes: &[SearchIndex],
    matcher: &Matcher,
) -> Result<Option<u64>> {
    let conjuncts = matcher.conjuncts();
    let fields = matcher.fields();
    if narrows_keys(&conjuncts) {
        return Ok(None);
    }
    let paths: Vec<_> = indexes.iter().map(|index| IndexPath::new(index, &conjuncts, None)).collect();
    let best = paths.iter().map(IndexPath::selectivity).max();
    let covers =
        |index: &SearchIndex, field: &Field| *field == Field::Key || index.by.iter().any(|by| by.field == *field);
    let is_suited = |path: &&IndexPath<'_>| {
        path.constrained_fields > 0
            && Some(path.selectivity()) == best
            && !path.index.multikey
            && fields.iter().all(|field| covers(path.index, field))
    };
    let Some(path) = paths.iter().find(is_suited) else { return Ok(None) };
    let mut counter = Counter { source, view, index: path.index, matcher, fields, count: 0 };
    path.spans.iter().try_for_each(|span| counter.add(span))?;
    Ok(Some(counter.count))
}

struct Counter<'c, S> {
    source: &'c S,
    view: &'c View,
    index: &'c SearchIndex,
    matcher: &'c Matcher,
    /// The fields of the filter.
    fields: Vec<&'c Field>,
    count: u64,
}

impl<S: Searchable> Counter<'_, S> {
    /// Counts the matches in a range of the index.
    fn add(&mut self, Span { start, end }: &Span) -> Result<()> {
        let mut start = start.clone();
        let filters_on_key = self.fields.iter().any(|field| **field == Field::Key);
        // Caches the verdict on the previous entry key, since consecutive records often have the same indexed values.
        let mut last: Option<(Vec<u8>, bool)> = None;
        loop {
            self.view.check()?;
            let page = self.view.entries(self.index.scope, &start, end.as_deref(), ENTRIES)?;
            let is_last = page.len() < ENTRIES;
            for entry in page {
                let cached = last.as_ref().filter(|(key, _)| !filters_on_key && *key == entry.entry_key);
                let matches = match cached.map(|(_, matches)| *matches).or_else(|| self.match_entry(&entry)) {
                    Some(matches) => {
                        last = Some((entry.entry_key, matches));
                        matches
                    }
                    None => self.match_record(&entry)?,
                };
                self.count += u64::from(matches);
                start = successor(&entry.position);
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Whether the record of an entry matches; `None` if the entry does not tell.
    fn match_entry(&self, entry: &IndexEntry) -> Option<bool> {
        let values = order::decode_entry(&entry.entry_key, &self.index.by)?;
        let value_of = |field: &Field| {
            self.index.by.iter().zip(&values).find(|(by, _)| by.field == *field).map(|(_, value)| value)
        };
        if self.fields.iter().any(|field| matches!(value_of(field), Some(IndexedValue::InPart))) {
            return None;
        }
        let key = entry.record_key.user_bytes();
        Some(self.matcher.holds(&|Test { field, check }| match (field, value_of(field)) {
            (Field::Key, _) => check.holds(&Value::Text(Cow::Borrowed(&key))),
            (_, Some(IndexedValue::Whole(value))) => check.holds(value),
            _ => false,
        }))
    }

    /// Whether the record of an entry matches, from the record itself.
    fn match_record(&self, IndexEntry { record_key, .. }: &IndexEntry) -> Result<bool> {
        self.view.check()?;
        let record = read_indexed(self.view, record_key)?;
        self.source.sort_key_if_match(self.view, record_key, &record).map(|order| order.is_some())
    }
}
