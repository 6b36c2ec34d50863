//! Counts matching records by an index, without reading them.
//!
//! An index entry holds the fields of its record. So if an index has all fields of a filter, the filter is evaluated on the entries.
//! That takes time in proportion to the matches, and no memory. A record is read only if its entry does not hold a field as a whole,
//! such as a long text or a list.

use std::borrow::Cow;

use meshstore_api::Result;
use meshstore_core::{View, view::IndexEntry};

use super::{
    super::{
        list::successor,
        query::{
            Field,
            filter::{Matcher, Test},
            order::{self, Held},
            value::Value,
        },
    },
    SearchIndex, Searchable,
    execute::indexed,
    plan::{ENTRIES, Reach, Span, narrows_keys},
};

/// The number of records that match; `None` if no index is suited, and the records must be read. An index is suited if it has all
/// fields of the filter, and narrows the search as much as any other. If the filter narrows the keys, these may be the better way.
pub(crate) fn count<H: Searchable>(
    home: &H,
    view: &View,
    indexes: &[SearchIndex],
    matcher: &Matcher,
) -> Result<Option<u64>> {
    let tests = matcher.conjuncts();
    let fields = matcher.fields();
    if narrows_keys(&tests) {
        return Ok(None);
    }
    let reaches: Vec<_> = indexes.iter().map(|index| Reach::of(index, &tests, None)).collect();
    let best = reaches.iter().map(Reach::strength).max();
    let has = |index: &SearchIndex, field: &Field| *field == Field::Key || index.by.iter().any(|by| by.field == *field);
    let is_suited = |reach: &&Reach<'_>| {
        reach.narrows > 0
            && Some(reach.strength()) == best
            && !reach.index.several
            && fields.iter().all(|field| has(reach.index, field))
    };
    let Some(reach) = reaches.iter().find(is_suited) else { return Ok(None) };
    let mut counting = Counting { home, view, index: reach.index, matcher, fields, count: 0 };
    reach.spans.iter().try_for_each(|span| counting.add(span))?;
    Ok(Some(counting.count))
}

struct Counting<'c, H> {
    home: &'c H,
    view: &'c View,
    index: &'c SearchIndex,
    matcher: &'c Matcher,
    /// The fields of the filter.
    fields: Vec<&'c Field>,
    count: u64,
}

impl<H: Searchable> Counting<'_, H> {
    /// Counts the matches in a range of the index.
    fn add(&mut self, Span { start, end }: &Span) -> Result<()> {
        let mut start = start.clone();
        let asks_for_keys = self.fields.iter().any(|field| **field == Field::Key);
        // The last entry, and whether it matches. Many records may have the same one.
        let mut last: Option<(Vec<u8>, bool)> = None;
        loop {
            self.view.check()?;
            let page = self.view.entries(self.index.scope, &start, end.as_deref(), ENTRIES)?;
            let is_last = page.len() < ENTRIES;
            for entry in page {
                let known = last.as_ref().filter(|(key, _)| !asks_for_keys && *key == entry.entry_key);
                let matches = match known.map(|(_, matches)| *matches).or_else(|| self.told(&entry)) {
                    Some(matches) => {
                        last = Some((entry.entry_key, matches));
                        matches
                    }
                    None => self.read(&entry)?,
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
    fn told(&self, entry: &IndexEntry) -> Option<bool> {
        let held = order::held(&entry.entry_key, &self.index.by)?;
        let of =
            |field: &Field| self.index.by.iter().zip(&held).find(|(by, _)| by.field == *field).map(|(_, held)| held);
        if self.fields.iter().any(|field| matches!(of(field), Some(Held::InPart))) {
            return None;
        }
        let key = entry.record_key.user_bytes();
        Some(self.matcher.holds(&|Test { field, check }| match (field, of(field)) {
            (Field::Key, _) => check.holds(&Value::Text(Cow::Borrowed(&key))),
            (_, Some(Held::Whole(value))) => check.holds(value),
            _ => false,
        }))
    }

    /// Whether the record of an entry matches, from the record itself.
    fn read(&self, IndexEntry { record_key, .. }: &IndexEntry) -> Result<bool> {
        self.view.check()?;
        let record = indexed(self.view, record_key)?;
        self.home.sort_key_if_match(self.view, record_key, &record).map(|order| order.is_some())
    }
}
