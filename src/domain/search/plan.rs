//! The query planner. By fixed rules it chooses the access path of a search: a range of keys, or ranges of an index.
//!
//! A plan only narrows the search; every record found, or its entry, is checked against the whole filter. So an index may be less
//! exact than the filter (its strings are truncated, and its bounds inclusive), and a bad choice costs time but never a wrong result.
//!
//! A plan uses a prefix of an index's fields: the fields with an equality or `in` condition, followed by at most one
//! field with a range condition. In a multikey index only one bound of the range is used, since a different entry of
//! the record may satisfy the other.
//!
//! The first of these that applies is chosen:
//! 1. an index that narrows the search and has the requested order: reading stops as soon as the page is full;
//! 2. single keys, if the filter names them;
//! 3. the index that narrows the search most, unless its ranges hold more than [`limits::INDEX_PICKED`] entries, or the
//!    filter narrows the keys and the index's first field is not fixed to a single value;
//! 4. an index that has the requested order, if there are sort fields and the filter does not narrow the keys;
//! 5. the range of keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use meshstore_api::{
    Result, limits,
    model::{
        Key,
        key::{self, prefix_end},
        query::Access,
        transaction::Relation,
    },
};
use meshstore_core::View;

use super::{FIRST_ENTRY, SearchIndex};
use crate::{
    list::successor,
    query::{
        Field,
        filter::{Check, Test},
        order::{self, By},
        value::Value,
    },
};

/// How many index entries are read at once.
pub(crate) const ENTRY_BATCH: usize = 256;

/// A range of positions in an index, or of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Option<Bytes>,
}

impl Span {
    /// Whether it has no bounds.
    fn is_all(&self) -> bool {
        self.start.is_empty() && self.end.is_none()
    }

    pub(crate) fn has_entries(&self, view: &View, index: &SearchIndex) -> Result<bool> {
        Ok(!view.entries(index.scope, &self.start, self.end.as_deref(), 1)?.is_empty())
    }

    /// The positions of all records that have exactly this entry.
    pub(crate) fn exactly(entry: &[u8]) -> Self {
        let mut start = Vec::with_capacity(entry.len() + 8);
        key::escape(&mut start, entry);
        let end = prefix_end(&start);
        Self { start, end }
    }

    /// The positions of all records with an entry that has this prefix.
    pub(crate) fn beginning(entry: &[u8]) -> Self {
        let start = position_prefix(entry);
        let end = prefix_end(&start);
        Self { start, end }
    }
}

/// What a search reads.
pub(crate) enum Plan<'a> {
    /// Records in a range of keys.
    Keys(Span),
    /// The records with these keys, which are sorted, if they exist.
    KeyList(Vec<Bytes>),
    /// Records found by an index, in order of their keys.
    IndexLookup(IndexPath<'a>, Vec<Bytes>),
    /// Records in the order of an index, which is the requested one.
    Ordered(IndexPath<'a>),
    /// Records found in another way, such as a text index.
    Candidates(Candidates),
}

/// Records that were found before the search begins.
pub(crate) struct Candidates {
    /// The index in which they were found.
    pub(crate) index: String,
    /// How many ranges of it were read.
    pub(crate) ranges: usize,
    /// Their keys: in order of relevance if `ranked`, otherwise in key order.
    pub(crate) keys: Vec<Bytes>,
    pub(crate) ranked: bool,
}

/// An access path: the ranges of an index that a search would read, and the order that they give.
pub(crate) struct IndexPath<'a> {
    pub(super) index: &'a SearchIndex,
    /// How many of its fields narrow the search.
    pub(super) constrained_fields: usize,
    /// How many of its first fields must equal a single value.
    equality_fields: usize,
    /// The ranges to read.
    pub(super) spans: Vec<Span>,
    /// Whether reading them gives the requested order.
    ordered: bool,
    /// Whether the requested order is that of the index read backwards.
    pub(super) backward: bool,
    /// When reading backwards: the entry of records that lack the last field, if the ranges include it. These records come last
    /// in both directions.
    pub(super) missing_entry: Option<Vec<u8>>,
    /// The entry that all records in its ranges share, if every field is fixed to a single value.
    common_entry: Option<Vec<u8>>,
}

/// Chooses a plan. `tests` are conditions that hold for all matching records. `sort` is the requested order, or `None`
/// if no index can provide it. Also returns how many index entries were read while planning.
pub(crate) fn plan<'a>(
    view: &View,
    indexes: &'a [SearchIndex],
    tests: &[&Test],
    sort: Option<&[By]>,
) -> Result<(Plan<'a>, u64)> {
    let mut paths = Vec::new();
    for index in indexes {
        let mut path = IndexPath::new(index, tests, sort);
        path.ordered = path.ordered
            && !index.multikey
            // A transaction records its range reads from the beginning of the range, which does not fit reading backwards.
            && !(path.backward && view.is_uncommitted())
            // A mark means that some entry is truncated or otherwise out of order.
            && index.is_unmarked(view)?;
        paths.push(path);
    }
    // The sort is stable: of equally good indexes the first one is taken.
    paths.sort_by_key(|path| std::cmp::Reverse(path.selectivity()));
    let take_first = |paths: &mut Vec<IndexPath<'a>>, accepts: &dyn Fn(&IndexPath<'a>) -> bool| {
        paths.iter().position(accepts).map(|position| paths.remove(position))
    };
    if let Some(path) = take_first(&mut paths, &|path| path.ordered && path.constrained_fields > 0) {
        return Ok((Plan::Ordered(path), 0));
    }
    if let Some(keys) = listed_keys(tests) {
        return Ok((Plan::KeyList(keys), 0));
    }
    let keys = key_range(tests);
    let is_single_key = keys.end.as_ref().is_some_and(|end| *end == successor(&keys.start));
    let has_key_bounds = !keys.is_all();
    let mut examined = 0;
    if !is_single_key
        && let Some(path) =
            take_first(&mut paths, &|path| path.constrained_fields > 0 && (path.equality_fields > 0 || !has_key_bounds))
    {
        let found_keys = path.collect_keys(view, &mut examined)?;
        if let Some(found_keys) = found_keys {
            return Ok((Plan::IndexLookup(path, found_keys), examined));
        }
    }
    match take_first(&mut paths, &|path| path.ordered) {
        Some(path) if !has_key_bounds && sort.is_some_and(|sort| !sort.is_empty()) => {
            Ok((Plan::Ordered(path), examined))
        }
        _ => Ok((Plan::Keys(keys), examined)),
    }
}

/// Chooses a plan for a count. Since the order does not matter, an index is read in its own order if it has too many keys to sort.
pub(crate) fn plan_count<'a>(view: &View, indexes: &'a [SearchIndex], tests: &[&Test]) -> Result<(Plan<'a>, u64)> {
    let (plan, examined) = plan(view, indexes, tests, Some(&[]))?;
    if !matches!(&plan, Plan::Keys(keys) if keys.is_all()) {
        return Ok((plan, examined));
    }
    // A record with several entries would be counted several times.
    let paths = indexes.iter().filter(|index| !index.multikey).map(|index| IndexPath::new(index, tests, None));
    let best = paths.filter(|path| path.constrained_fields > 0).max_by_key(IndexPath::selectivity);
    Ok((best.map_or(plan, Plan::Ordered), examined))
}

impl Plan<'_> {
    /// The plan as an explanation for the caller.
    pub(crate) fn access(&self) -> Access {
        match self {
            Self::Keys(span) if span.is_all() => Access::Scan,
            Self::Keys(_) | Self::KeyList(_) => Access::Keys,
            Self::IndexLookup(path, _) => path.access(false),
            Self::Ordered(path) => path.access(path.ordered),
            Self::Candidates(candidates) => Access::Index {
                name: candidates.index.clone(),
                fields: 1,
                ranges: u32::try_from(candidates.ranges).unwrap_or(u32::MAX),
                ordered: candidates.ranked,
            },
        }
    }
}

impl<'a> IndexPath<'a> {
    pub(super) fn new(index: &'a SearchIndex, tests: &[&Test], sort: Option<&[By]>) -> Self {
        let mut prefixes = vec![Vec::new()];
        let mut constrained_fields = 0;
        let mut equality_fields = 0;
        let mut spans = None;
        for by in &index.by {
            let checks = || tests.iter().filter(|test| test.field == by.field).map(|test| &test.check);
            if let Some(points) = equality_values(checks(), by.descending)
                && prefixes.len() * points.len() <= limits::INDEX_RANGES
            {
                if points.len() == 1 && equality_fields == constrained_fields {
                    equality_fields += 1;
                }
                constrained_fields += 1;
                prefixes =
                    prefixes.iter().flat_map(|prefix| points.iter().map(move |point| concat(prefix, point))).collect();
                continue;
            }
            if let Some((low, high)) = bounds(checks(), by.descending, index.multikey) {
                constrained_fields += 1;
                let span = |prefix: &Vec<u8>| Span {
                    start: position_prefix(&concat(prefix, &low)),
                    end: prefix_end(&position_prefix(&concat(prefix, &high))),
                };
                spans = Some(prefixes.iter().map(span).collect());
            }
            break;
        }
        let common_entry = (equality_fields == index.by.len()).then(|| prefixes.first().cloned().unwrap_or_default());
        let spans = spans.unwrap_or_else(|| {
            let prefix_span = |prefix: &Vec<u8>| match prefix.is_empty() {
                true => Span { start: FIRST_ENTRY.to_vec(), end: None },
                false => Span { start: position_prefix(prefix), end: prefix_end(&position_prefix(prefix)) },
            };
            prefixes.iter().map(prefix_span).collect()
        });
        // After the fields with a single value, the index is ordered by the remaining fields, then by key.
        let forward = sort.is_some() && (0..=equality_fields).any(|from| index.by.get(from..) == sort);
        // Read backwards, it has the reverse order of its last field.
        let backward = !forward
            && equality_fields + 1 >= index.by.len()
            && matches!((sort, index.by.last()), (Some([requested]), Some(by)) if by.field == requested.field);
        let includes_missing = backward && constrained_fields < index.by.len();
        let missing_entry =
            || concat(prefixes.first().map_or(&[], Vec::as_slice), &order::component(None, false, None).0);
        let missing_entry = includes_missing.then(missing_entry);
        Self {
            index,
            constrained_fields,
            equality_fields,
            spans,
            ordered: forward || backward,
            backward,
            missing_entry,
            common_entry,
        }
    }

    /// The path as an explanation for the caller. `ordered` says whether it provides the order of the result.
    pub(super) fn access(&self, ordered: bool) -> Access {
        Access::Index {
            name: self.index.name.clone(),
            fields: u32::try_from(self.constrained_fields).unwrap_or(u32::MAX),
            ranges: u32::try_from(self.spans.len()).unwrap_or(u32::MAX),
            ordered,
        }
    }

    /// A rank for comparing indexes, not a fraction: the greater, the more the index narrows the search.
    pub(super) fn selectivity(&self) -> (usize, usize) {
        (self.constrained_fields, self.equality_fields)
    }

    /// The keys of all records in its ranges, sorted and without duplicates; `None` if there are too many.
    fn collect_keys(&self, view: &View, examined: &mut u64) -> Result<Option<Vec<Bytes>>> {
        let mut keys = Vec::new();
        for Span { start, end } in &self.spans {
            let mut start = start.clone();
            loop {
                let page = view.entries(self.index.scope, &start, end.as_deref(), ENTRY_BATCH)?;
                *examined += page.len() as u64;
                let is_last_batch = page.len() < ENTRY_BATCH;
                if let Some(last) = page.last() {
                    start = successor(&last.position);
                }
                keys.extend(page.iter().map(|entry| entry.record_key.user_bytes()));
                if keys.len() > limits::INDEX_PICKED {
                    return Ok(None);
                }
                if is_last_batch {
                    break;
                }
            }
        }
        keys.sort_unstable();
        keys.dedup();
        Ok(Some(keys))
    }

    /// Whether a record found by this path may have one of these values in the last field of the index.
    pub(crate) fn may_end_with(&self, view: &View, tests: &[&Test], values: Vec<Value<'static>>) -> Result<bool> {
        let Some(last) = self.index.by.last() else { return Ok(false) };
        let probe = Test { field: last.field.clone(), check: Check::In(values) };
        let others = tests.iter().copied().filter(|test| test.field != last.field);
        for span in Self::new(self.index, &others.chain([&probe]).collect::<Vec<_>>(), None).spans {
            if span.has_entries(view, self.index)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The position of a record's entry, if all records in the ranges have the same entry.
    pub(super) fn position(&self, key: &Key) -> Option<Vec<u8>> {
        let entry = self.common_entry.as_ref()?;
        Some(position_of(entry, key))
    }
}

fn concat(prefix: &[u8], rest: &[u8]) -> Vec<u8> {
    [prefix, rest].concat()
}

/// The position of a record's entry in the index.
pub(super) fn position_of(entry: &[u8], key: &Key) -> Vec<u8> {
    let mut position = Vec::with_capacity(entry.len() + key.as_bytes().len() + 8);
    key::escape(&mut position, entry);
    position.extend_from_slice(key.as_bytes());
    position
}

/// The common prefix of the positions of all entries that begin with `entry`.
fn position_prefix(entry: &[u8]) -> Vec<u8> {
    let mut position = Vec::with_capacity(entry.len() + 8);
    key::escape(&mut position, entry);
    // The entry continues, so the end marker is removed.
    position.truncate(position.len() - 2);
    position
}

fn encode(value: &Value<'_>) -> Vec<u8> {
    order::component(Some(value), false, Some(order::INDEXED_LENGTH)).0
}

/// The allowed values of a field, in index order; `None` if the filter does not list any.
fn equality_values<'t>(checks: impl Iterator<Item = &'t Check>, descending: bool) -> Option<Vec<Vec<u8>>> {
    let allowed_values = |check: &Check| match check {
        Check::Equal(value) => Some(vec![encode(value)]),
        Check::In(values) => Some(values.iter().map(encode).collect()),
        _ => None,
    };
    // One condition is enough, since the whole filter is checked later. The one with the fewest values is best.
    let mut points: Vec<Vec<u8>> = checks.filter_map(allowed_values).min_by_key(Vec::len)?;
    points = points.into_iter().map(|point| order::directed(point, descending)).collect();
    points.sort_unstable();
    points.dedup();
    Some(points)
}

/// The bounds of a field in the order of the index. Everything that begins with a bound is included. With `only_first` just the
/// first condition is used.
fn bounds<'t>(
    checks: impl Iterator<Item = &'t Check>,
    descending: bool,
    only_first: bool,
) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut found: Option<(Vec<u8>, Vec<u8>)> = None;
    for check in checks {
        if only_first && found.is_some() {
            break;
        }
        let (low, high) = match check {
            Check::Relates(relation, value) => {
                let Some((first, last)) = order::type_bounds(value) else { continue };
                match relation {
                    Relation::Greater | Relation::GreaterOrEqual => (encode(value), vec![last]),
                    Relation::Less | Relation::LessOrEqual => (vec![first], encode(value)),
                    Relation::Equal | Relation::NotEqual => continue,
                }
            }
            Check::StartsWith(text) => {
                let prefix = order::text_prefix(text, false, order::INDEXED_LENGTH);
                (prefix.clone(), prefix)
            }
            _ => continue,
        };
        found = Some(match found {
            None => (low, high),
            Some((lowest, highest)) => {
                // A bound includes everything that begins with it. So if one upper bound is a prefix of the other, the longer one
                // is narrower.
                let narrower = if high.starts_with(&highest) || highest.starts_with(&high) {
                    if high.len() > highest.len() { high } else { highest }
                } else {
                    high.min(highest)
                };
                (low.max(lowest), narrower)
            }
        });
    }
    let (low, high) = found?;
    Some(if descending { (order::directed(high, true), order::directed(low, true)) } else { (low, high) })
}

/// Whether the conditions restrict the range of keys.
pub(super) fn narrows_keys(tests: &[&Test]) -> bool {
    !key_range(tests).is_all() || listed_keys(tests).is_some()
}

/// The keys that a matching record may have, sorted; `None` if the filter has no such list.
fn listed_keys(tests: &[&Test]) -> Option<Vec<Bytes>> {
    let values = tests.iter().find_map(|test| match test {
        Test { field: Field::Key, check: Check::In(values) } => Some(values),
        _ => None,
    })?;
    let key = |value: &Value<'_>| if let Value::Text(key) = value { Some(Bytes::copy_from_slice(key)) } else { None };
    Some(values.iter().filter_map(key).collect::<BTreeSet<_>>().into_iter().collect())
}

/// The range of keys that contains all matching records.
fn key_range(tests: &[&Test]) -> Span {
    let mut span = Span { start: vec![], end: None };
    for Test { field, check } in tests {
        if *field != Field::Key {
            continue;
        }
        let (start, end) = match check {
            Check::Equal(Value::Text(key)) => (key.to_vec(), Some(successor(key))),
            Check::Relates(Relation::Greater, Value::Text(key)) => (successor(key), None),
            Check::Relates(Relation::GreaterOrEqual, Value::Text(key)) => (key.to_vec(), None),
            Check::Relates(Relation::Less, Value::Text(key)) => (vec![], Some(key.to_vec())),
            Check::Relates(Relation::LessOrEqual, Value::Text(key)) => (vec![], Some(successor(key))),
            Check::StartsWith(prefix) => (prefix.clone(), prefix_end(prefix).map(Vec::from)),
            _ => continue,
        };
        span.start = span.start.max(start);
        if let Some(end) = end.map(Bytes::from) {
            span.end = Some(span.end.map_or_else(|| end.clone(), |before| before.min(end.clone())));
        }
    }
    span
}
